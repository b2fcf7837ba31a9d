//! Selects the table columns to import, by standard name or by `--map`.

use rookery_engine::input::table::{self, DeviceTable, Field, NoHeader, TableOptions};

use crate::error::CliError;
use crate::import::errors::{FileLine, ImportErrors};
use crate::import::labels;

/// `user_id` is not mapped automatically, because it can also be the ID of a device's owner.
const NO_ID_COLUMN: &str = "no column is called id or name: choose the MQTT usernames with --map id=COLUMN (for \
    EMQX, --map id=user_id --map name=user_id), or get generated usernames with --map name=COLUMN";

/// The `--map` arguments. One column may fill several fields.
pub struct Mapping {
    columns: Vec<(Field, String)>,
    reads_salt: bool,
}

impl Mapping {
    /// Reads `FIELD=COLUMN` texts. The field `salt` exists only if the import `reads_salt`.
    pub fn parse(texts: &[String], reads_salt: bool) -> Result<Self, CliError> {
        let mut mapping = Self { columns: Vec::new(), reads_salt };
        for text in texts {
            let error = |rule: String| CliError::Argument { flag: "--map", rule, value: text.clone() };
            let (field, column) =
                text.split_once('=').ok_or_else(|| error("must be FIELD=COLUMN".to_owned()))?;
            let field = Field::parse(field.trim()).and_then(imported).ok_or_else(|| {
                let names = mapping.options().names().join(", ");
                error(format!("must begin with one of {names}, label.KEY or alias.ALIAS"))
            })?;
            if field == Field::Salt && !reads_salt {
                return Err(error("can name salt only with --hash-algorithm".to_owned()));
            }
            if mapping.columns.iter().any(|(other, _)| *other == field) {
                return Err(error("must name each field once".to_owned()));
            }
            mapping.columns.push((field, column.trim().to_owned()));
        }
        Ok(mapping)
    }

    fn options(&self) -> TableOptions<'_> {
        let accept =
            if self.reads_salt { imported } else { |field| imported(field).filter(|it| *it != Field::Salt) };
        TableOptions { mapping: &self.columns, accept, has_many_credentials: true }
    }
}

/// Filters out the fields that imports do not support, and normalizes label keys.
fn imported(field: Field) -> Option<Field> {
    match field {
        Field::CertificateFingerprint | Field::PasswordEnv | Field::PasswordGenerate => None,
        Field::Label(key) => labels::key(&key).map(Field::Label),
        field => Some(field),
    }
}

/// Parses a table. Reports an error and returns `None` if there is no usable header.
pub fn read<'a>(
    text: &'a str,
    mapping: &Mapping,
    location: &FileLine,
    errors: &mut ImportErrors,
) -> Option<DeviceTable<'a>> {
    let mut add = |line: usize, rule: &str| errors.add(&location.at(line as u64), rule);
    let table = table::read(text, &mapping.options());
    match &table {
        Ok(table) => table.errors.iter().for_each(|(line, rule)| add(*line, rule)),
        Err(NoHeader::Empty) => add(0, "is empty"),
        Err(NoHeader::Broken(line, error)) => add(*line, &error.to_string()),
        Err(NoHeader::Unknown(line, names)) => {
            let asked: Vec<&str> = mapping.columns.iter().map(|(_, column)| column.as_str()).collect();
            let missing = match asked.is_empty() {
                true => NO_ID_COLUMN.to_owned(),
                false => {
                    format!(
                        "no header row has an id or name column and the columns in --map ({})",
                        asked.join(", ")
                    )
                }
            };
            add(*line, &format!("{missing}; the first line has {names:?}"));
        }
    }
    table.ok()
}

//! Which column of a table holds what: by its own name, or as it was asked for.

use csv::{ReaderBuilder, StringRecord};

use crate::error::CliError;
use crate::import::labels;
use crate::import::mistakes::{FileLine, ImportMistakes};

/// Cell delimiters, in the order in which they are tried.
const DELIMITERS: [u8; 3] = *b",;\t";

/// Most lines above the header.
const LINES_ABOVE_MAX: usize = 20;

/// What a column says of a device.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Field {
    Id,
    Name,
    Description,
    CreatedAt,
    Label(String),
    Alias(String),
    CertificateFile,
    CertificatePem,
    CertificateSha256,
    Password,
    PasswordFile,
    PasswordHash,
}

const FIELDS: [(&str, Field); 10] = [
    ("id", Field::Id),
    ("name", Field::Name),
    ("description", Field::Description),
    ("created_at", Field::CreatedAt),
    ("certificate_file", Field::CertificateFile),
    ("certificate_pem", Field::CertificatePem),
    ("certificate_sha256", Field::CertificateSha256),
    ("password", Field::Password),
    ("password_file", Field::PasswordFile),
    ("password_hash", Field::PasswordHash),
];

impl Field {
    fn parse(text: &str) -> Option<Self> {
        let lower = text.to_lowercase();
        if let Some((_, field)) = FIELDS.iter().find(|(name, _)| *name == lower) {
            return Some(field.clone());
        }
        if let Some(key) = lower.strip_prefix("label.") {
            return labels::key(key).map(Self::Label);
        }
        // An alias keeps its capitals.
        text.split_once('.')
            .filter(|(word, alias)| word.eq_ignore_ascii_case("alias") && !alias.is_empty())
            .map(|(_, alias)| Self::Alias(alias.to_owned()))
    }
}

/// The columns that were asked for by name.
pub struct Mapping(Vec<(Field, String)>);

impl Mapping {
    /// Reads `FIELD=COLUMN` texts.
    pub fn parse(texts: &[String]) -> Result<Self, CliError> {
        let mut mapping = Vec::new();
        for text in texts {
            let error = |rule: String| CliError::Argument { flag: "--map", rule, value: text.clone() };
            let (field, column) =
                text.split_once('=').ok_or_else(|| error("must be FIELD=COLUMN".to_owned()))?;
            let field = Field::parse(field.trim()).ok_or_else(|| {
                let names: Vec<&str> = FIELDS.iter().map(|(name, _)| *name).collect();
                error(format!("must begin with one of {}, label.KEY or alias.ALIAS", names.join(", ")))
            })?;
            if mapping.iter().any(|(other, _)| *other == field) {
                return Err(error("must name each field once".to_owned()));
            }
            mapping.push((field, column.trim().to_lowercase()));
        }
        Ok(Self(mapping))
    }

    /// What the columns of a line hold, if it is the one with their names: it has all that were asked for, and one for
    /// the device.
    fn columns(&self, record: &StringRecord) -> Option<Vec<Option<Field>>> {
        let names: Vec<String> = record.iter().map(|name| name.trim().to_lowercase()).collect();
        if !self.0.iter().all(|(_, column)| names.contains(column)) {
            return None;
        }
        let is_mapped = |field: &Field| self.0.iter().any(|(mapped, _)| mapped == field);
        let columns = record.iter().zip(&names).map(|(written, name)| {
            match self.0.iter().find(|(_, column)| column == name) {
                Some((field, _)) => Some(field.clone()),
                None => Field::parse(written.trim()).filter(|field| !is_mapped(field)),
            }
        });
        let columns: Vec<Option<Field>> = columns.collect();
        columns.iter().flatten().any(|field| matches!(field, Field::Id | Field::Name)).then_some(columns)
    }
}

/// A table whose columns are known.
pub struct Table {
    /// What each column holds.
    pub columns: Vec<Option<Field>>,
    /// Names of columns that hold nothing known.
    pub others: Vec<String>,
    /// The lines below, each with its number.
    pub rows: Vec<(u64, StringRecord)>,
}

/// Reads a table however it is separated.
pub fn read(
    text: &str,
    mapping: &Mapping,
    location: &FileLine,
    mistakes: &mut ImportMistakes,
) -> Option<Table> {
    // With Windows line endings, the library's line numbers are one too low.
    let text = text.replace("\r\n", "\n");
    let text = text.as_str();
    // A spreadsheet may declare the delimiter in its first line.
    let (delimiters, text, above) = match text.split_once('\n') {
        Some((first, rest)) if first.trim_end().len() == 5 && first.to_lowercase().starts_with("sep=") => {
            (vec![first.as_bytes()[4]], rest, 1)
        }
        _ => (DELIMITERS.to_vec(), text, 0),
    };
    let found = delimiters.iter().find_map(|delimiter| {
        let mut records = records(text, *delimiter).take(LINES_ABOVE_MAX);
        records.find_map(|(line, record)| Some((*delimiter, line, mapping.columns(&record)?, record)))
    });
    let Some((delimiter, header_line, columns, header)) = found else {
        let first = delimiters.iter().filter_map(|delimiter| records(text, *delimiter).next());
        let first =
            first.max_by_key(|(_, record)| record.len()).map(|(_, record)| record).unwrap_or_default();
        let names: Vec<&str> = first.iter().take(LINES_ABOVE_MAX).collect();
        let asked: Vec<&str> = mapping.0.iter().map(|(_, column)| column.as_str()).collect();
        let missing = match asked.is_empty() {
            true => "no column is called name or id: say which one it is with --map name=COLUMN".to_owned(),
            false => format!("no line has columns for id or name and those of --map ({})", asked.join(", ")),
        };
        mistakes.add(&location.at(1), format!("{missing}; the first line has {names:?}"));
        return None;
    };
    let rows: Vec<_> = records(text, delimiter).filter(|(line, _)| *line > header_line).collect();
    // Whatever follows a quote that is never closed is one cell.
    let last = rows.last().filter(|(_, record)| record.iter().any(|cell| cell.contains('\n')));
    if let Some((line, _)) = last.filter(|_| !text.matches('"').count().is_multiple_of(2)) {
        mistakes.add(&location.at(line + above), "a quotation mark here is never closed");
    }
    for (line, record) in &rows {
        if record.iter().skip(columns.len()).any(|cell| !cell.trim().is_empty()) {
            let rule = format!(
                "has {} cells, and the line with the names of the columns {}",
                record.len(),
                columns.len()
            );
            mistakes.add(&location.at(line + above), rule);
        }
    }
    let others =
        columns.iter().zip(&header).filter(|(field, name)| field.is_none() && !name.trim().is_empty());
    let others = others.map(|(_, name)| name.trim().to_owned()).collect();
    let rows = rows.into_iter().map(|(line, record)| (line + above, record)).collect();
    Some(Table { columns, others, rows })
}

/// The lines that are not empty. The text was decoded before, so there is nothing that cannot be read.
fn records(text: &str, delimiter: u8) -> impl Iterator<Item = (u64, StringRecord)> {
    let mut builder = ReaderBuilder::new();
    let reader = builder.delimiter(delimiter).has_headers(false).flexible(true).from_reader(text.as_bytes());
    let records = reader.into_records().filter_map(Result::ok);
    let records = records.filter(|record| record.iter().any(|cell| !cell.trim().is_empty()));
    records.map(|record| (record.position().map_or(0, csv::Position::line), record))
}

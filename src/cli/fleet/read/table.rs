//! Converts table rows to the same device nodes that YAML and JSON files produce.

use rookery_engine::input::table::{
    self, DeviceRow, DeviceTable, Field, NoHeader, TableColumn, TableOptions,
};
use rookery_proto::rookery::fleet::v1 as pb;

use crate::tree::location::{FileErrors, Location, Path};
use crate::tree::node::{Content, Key, Node};

/// The password ID for a password from a table.
const PASSWORD: &str = "password";

/// Excludes the `password` column: fleet files never contain plaintext passwords. Nor do they need a `salt`.
const OPTIONS: TableOptions<'static> = TableOptions {
    mapping: &[],
    accept: |field| (!matches!(field, Field::Password | Field::Salt)).then_some(field),
    has_many_credentials: false,
};

/// An unknown column with one of these prefixes is treated as a misspelling.
const KNOWN_PREFIXES: [&str; 5] = ["label", "lable", "alias", "cert", "pass"];

/// Spellings of booleans, including those of localized spreadsheets.
const YES: [&str; 6] = ["true", "yes", "1", "wahr", "vrai", "истина"];
const NO: [&str; 6] = ["false", "no", "0", "falsch", "faux", "ложь"];

/// The kinds of credentials that a table has columns for, and its devices; `None` if the table has no valid header.
pub(super) fn read<'a>(
    text: &'a str,
    file: u32,
    errors: &mut FileErrors,
) -> Option<(pb::PruneScope, impl Iterator<Item = Node> + use<'a>)> {
    let at = move |line: usize| Location::new(file, line, 0);
    let mut table = match table::read(text, &OPTIONS) {
        Ok(table) => table,
        Err(error) => {
            let (line, rule) = match error {
                NoHeader::Empty => (0, "is empty".to_owned()),
                NoHeader::Broken(line, error) => (line, error.to_string()),
                NoHeader::Unknown(line, _) => {
                    (line, "needs a header row with a `name` or `id` column".to_owned())
                }
            };
            errors.add(at(line), &Path::Root, rule);
            return None;
        }
    };
    for (number, column) in (1..).zip(&table.columns).filter(|(_, column)| column.fields.is_empty()) {
        unknown_column(number, column, at(table.header_line), errors);
    }
    table.errors.iter().for_each(|(line, rule)| errors.add(at(*line), &Path::Root, rule));
    table.unread_restrictions().iter().for_each(|(line, rule)| errors.add(at(*line), &Path::Root, rule));
    table.notes.iter().for_each(|(line, remark)| errors.note(at(*line), &Path::Root, remark));
    // A label or alias column sets the whole map for every device, even if the device's cells are empty.
    let fields = || table.columns.iter().flat_map(|column| &column.fields);
    let has_labels = fields().any(|field| matches!(field, Field::Label(_)));
    let has_aliases = fields().any(|field| matches!(field, Field::Alias(_)));
    let scope = pb::PruneScope {
        certificates: fields().any(|it| {
            matches!(it, Field::CertificateFile | Field::CertificatePem | Field::CertificateSha256)
        }),
        passwords: fields().any(|it| {
            matches!(
                it,
                Field::PasswordFile | Field::PasswordEnv | Field::PasswordHash | Field::PasswordGenerate
            )
        }),
        ..pb::PruneScope::default()
    };
    let rows = std::mem::take(&mut table.rows).into_iter();
    Some((scope, rows.map(move |row| device(&table, &row, at(row.line), [has_labels, has_aliases]))))
}

/// Ignores an unknown column with a note. A likely misspelling is an error, as it would drop labels or credentials.
fn unknown_column(number: usize, column: &TableColumn, header: Location, errors: &mut FileErrors) {
    let (written, name) = (&column.name, column.name.to_lowercase());
    if name.is_empty() {
        let Some(line) = column.first_line else { return };
        let location = Location::new(header.file, line, 0);
        return match number {
            // Tools write row numbers in an unnamed first column.
            1 => errors.note(location, &Path::Root, "the first column has no name and is ignored"),
            _ => errors.add(location, &Path::Root, format!("cell {number} has no name in the header")),
        };
    }
    // The table reader has already reported duplicate columns.
    if Field::parse(written).and_then(OPTIONS.accept).is_some() {
        return;
    }
    let known = OPTIONS.names();
    // Scale the edit distance with the word length: `ip` is not a misspelled `id`.
    let is_misspelt = known.iter().any(|word| strsim::osa_distance(word, &name) <= word.len() / 4);
    let has_key = name.split_once('.').is_some_and(|(_, key)| key.starts_with(char::is_alphabetic));
    if is_misspelt || has_key || KNOWN_PREFIXES.iter().any(|beginning| name.starts_with(beginning)) {
        let rule =
            format!("{written}: unknown column; expected {}, label.KEY, alias.ALIAS", known.join(", "));
        errors.add(header, &Path::Root, rule);
    } else {
        let remark = format!("{written}: unknown column, ignored; name a label column label.KEY");
        errors.note(header, &Path::Root, remark);
    }
}

fn device<'a>(table: &DeviceTable<'a>, row: &DeviceRow<'a>, location: Location, has_maps: [bool; 2]) -> Node {
    let node = |content| Node { location, content };
    let entry = |key: &str, content| (Key { text: key.to_owned(), location }, node(content));
    let [mut device, mut labels, mut aliases, mut certificate, mut password] = [const { Vec::new() }; 5];
    for (field, cell) in table.cells(row) {
        let is_one_of = |words: &[&str]| words.contains(&cell.to_lowercase().as_str());
        let (entries, key, cell) = match field {
            Field::Id => (&mut device, "id", cell),
            Field::Name => (&mut device, "name", cell),
            Field::Description => (&mut device, "description", cell),
            Field::Type => (&mut device, "type", cell),
            Field::CreatedAt => (&mut device, "created_at", cell),
            Field::Label(key) => (&mut labels, key.as_str(), cell),
            Field::Alias(alias) => (&mut aliases, alias.as_str(), cell),
            Field::CertificateFile => (&mut certificate, "file", cell),
            Field::CertificatePem => (&mut certificate, "pem", cell),
            Field::CertificateSha256 => (&mut certificate, "sha256", cell),
            Field::CertificateFingerprint => (&mut certificate, "fingerprint", cell),
            Field::PasswordFile => (&mut password, "file", cell),
            Field::PasswordEnv => (&mut password, "env", cell),
            Field::PasswordHash => (&mut password, "hash", cell),
            Field::PasswordGenerate if is_one_of(&NO) => continue,
            Field::PasswordGenerate => {
                (&mut password, "generate", if is_one_of(&YES) { "true" } else { cell })
            }
            Field::Password | Field::Salt | Field::Enabled | Field::Disabled => continue,
        };
        entries.push(entry(key, Content::Word(cell.to_owned())));
    }
    let is_disabled = table.states_access().then(|| table.is_disabled(row));
    device.extend(is_disabled.map(|it| entry("disabled", Content::Word(it.to_string()))));
    let maps = [("labels", labels), ("topic_aliases", aliases)].into_iter().zip(has_maps);
    device.extend(maps.filter(|(_, has)| *has).map(|((key, map), _)| entry(key, Content::Map(map))));
    if !certificate.is_empty() {
        device.push(entry("certificates", Content::List(vec![node(Content::Map(certificate))])));
    }
    if !password.is_empty() {
        device.push(entry("passwords", Content::Map(vec![entry(PASSWORD, Content::Map(password))])));
    }
    node(Content::Map(device))
}

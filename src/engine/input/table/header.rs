//! Finds a table's header row, detects the delimiter, and maps columns to device fields.

use std::collections::HashMap;

use super::records::{BrokenLine, Cells, Records};

/// Cell delimiters, the likeliest first.
const DELIMITERS: [char; 4] = [',', ';', '\t', '|'];

/// Maximum number of non-empty lines to search for the header.
const LINES_MAX: usize = 20;

/// Limits both the number of cells quoted in an error and the length of each.
const QUOTED_MAX: usize = 40;

/// The device field that a column holds.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Field {
    Id,
    Name,
    Description,
    /// The column [`TYPE_COLUMN`].
    Type,
    CreatedAt,
    /// Whether the device may connect. [`super::DeviceTable::is_disabled`] reads this field and the next.
    Enabled,
    Disabled,
    Label(String),
    Alias(String),
    CertificateFile,
    CertificatePem,
    CertificateSha256,
    CertificateFingerprint,
    Password,
    PasswordFile,
    PasswordEnv,
    PasswordHash,
    PasswordGenerate,
    /// The salt of an imported [`Self::PasswordHash`].
    Salt,
}

/// The column with a device's type. Many inventories have a column `type` or `Device Type` that means something else,
/// so those names are neither accepted nor treated as misspellings.
const TYPE_COLUMN: &str = "device.type";

/// Column names of all fields except the type, labels and aliases.
const FIELDS: [(&str, Field); 16] = [
    ("id", Field::Id),
    ("name", Field::Name),
    ("description", Field::Description),
    ("created_at", Field::CreatedAt),
    ("enabled", Field::Enabled),
    ("disabled", Field::Disabled),
    ("certificate_file", Field::CertificateFile),
    ("certificate_pem", Field::CertificatePem),
    ("certificate_sha256", Field::CertificateSha256),
    ("certificate_fingerprint", Field::CertificateFingerprint),
    ("password", Field::Password),
    ("password_file", Field::PasswordFile),
    ("password_env", Field::PasswordEnv),
    ("password_hash", Field::PasswordHash),
    ("password_generate", Field::PasswordGenerate),
    ("salt", Field::Salt),
];

impl Field {
    /// Parses a column name such as `created_at`, `Created At` or `label.site`. Only alias names are case-sensitive.
    pub fn parse(name: &str) -> Option<Self> {
        match name.split_once('.') {
            Some((_, "")) => None,
            _ if name.eq_ignore_ascii_case(TYPE_COLUMN) => Some(Self::Type),
            Some((word, key)) if word.eq_ignore_ascii_case("label") => Some(Self::Label(key.to_lowercase())),
            Some((word, alias)) if word.eq_ignore_ascii_case("alias") => Some(Self::Alias(alias.to_owned())),
            _ => {
                let word = name.to_lowercase().replace([' ', '\u{a0}', '-'], "_");
                FIELDS.into_iter().find(|(known, _)| *known == word).map(|(_, field)| field)
            }
        }
    }

    /// Whether the field holds or refers to a certificate or password.
    pub fn is_credential(&self) -> bool {
        !matches!(
            self,
            Self::Id
                | Self::Name
                | Self::Description
                | Self::Type
                | Self::CreatedAt
                | Self::Enabled
                | Self::Disabled
                | Self::Label(_)
                | Self::Alias(_)
        )
    }
}

/// The options in which the parser's callers differ.
pub struct TableOptions<'a> {
    /// Explicit column names for fields, which override the standard names.
    pub mapping: &'a [(Field, String)],
    /// Normalizes a field, or returns `None` if the caller does not support it.
    pub accept: fn(Field) -> Option<Field>,
    /// Whether several columns may have the same kind of credential.
    pub has_many_credentials: bool,
}

impl TableOptions<'_> {
    /// The accepted column names, except labels and aliases.
    pub fn names(&self) -> Vec<&'static str> {
        FIELDS.into_iter().filter_map(|(name, field)| (self.accept)(field).map(|_| name)).collect()
    }
}

#[derive(Debug)]
pub struct TableColumn {
    /// The name in the header row; may be empty.
    pub name: String,
    /// The fields that the column fills; empty for an unknown column.
    pub fields: Vec<Field>,
    /// The first line with a non-empty cell in this column.
    pub first_line: Option<usize>,
}

impl TableColumn {
    /// Whether the column holds only IDs, names or labels, whose exact spelling matters.
    pub(super) fn is_identifying(&self) -> bool {
        let identifies = |field: &Field| matches!(field, Field::Id | Field::Name | Field::Label(_));
        !self.fields.is_empty() && self.fields.iter().all(identifies)
    }
}

/// Why no header row was found.
#[derive(Debug, PartialEq, Eq)]
pub enum NoHeader {
    /// The table has no non-empty lines.
    Empty,
    /// The first line is malformed. Includes its line number.
    Broken(usize, BrokenLine),
    /// No line has the required columns. Includes the first line's number and leading cells.
    Unknown(usize, Vec<String>),
}

/// The parsed header row.
pub(super) struct TableHeader {
    pub(super) line: usize,
    pub(super) delimiter: char,
    pub(super) columns: Vec<TableColumn>,
    pub(super) errors: Vec<String>,
    /// The indices of the columns by their names in lower case.
    indices: HashMap<String, Vec<usize>>,
}

/// Whether a line repeats the header, as happens in concatenated or paginated tables.
pub(super) enum Repetition {
    None,
    Same,
    Reordered,
}

/// Finds the header by trying each delimiter, and returns it with the records below it.
pub(super) fn find<'a>(
    text: &'a str,
    options: &TableOptions<'_>,
) -> Result<(TableHeader, Records<'a>), NoHeader> {
    let delimiters = declared_delimiter(text).map_or(DELIMITERS.to_vec(), |delimiter| vec![delimiter]);
    let mut best: Option<(TableHeader, Records<'a>)> = None;
    for delimiter in delimiters.iter().copied() {
        let mut records = Records::new(text, delimiter);
        for _ in 0..LINES_MAX {
            let Some((line, Ok(cells))) = records.next() else { continue };
            let Some(header) = TableHeader::of(line, &cells, delimiter, options) else { continue };
            if best.as_ref().is_none_or(|(best, _)| header.rank() < best.rank()) {
                let mut below = records.clone();
                below.is_spaced = is_spaced(&cells);
                best = Some((header, below));
            }
        }
    }
    best.ok_or_else(|| no_header(text, &delimiters))
}

/// A spreadsheet may name the delimiter in the first line: `sep=;`.
fn declared_delimiter(text: &str) -> Option<char> {
    match text.lines().next()?.trim_end().as_bytes() {
        [word @ .., delimiter] if word.eq_ignore_ascii_case(b"sep=") => Some(char::from(*delimiter)),
        _ => None,
    }
}

/// Whether every delimiter is followed by a space: `name, password`.
fn is_spaced(cells: &Cells<'_>) -> bool {
    let mut named = cells.iter().skip(1).filter(|cell| !cell.is_empty()).peekable();
    named.peek().is_some() && named.all(|cell| cell.starts_with(' '))
}

fn no_header(text: &str, delimiters: &[char]) -> NoHeader {
    let first_lines = delimiters.iter().filter_map(|delimiter| Records::new(text, *delimiter).next());
    // Report the most informative parse. A syntax error ranks above one cell but below two.
    match first_lines.max_by_key(|(_, cells)| cells.as_ref().map_or(3, |cells| 2 * cells.len())) {
        None => NoHeader::Empty,
        Some((line, Err(error))) => NoHeader::Broken(line, error),
        Some((line, Ok(cells))) => {
            let cells = cells.iter().take(QUOTED_MAX);
            NoHeader::Unknown(
                line,
                cells.map(|cell| cell.trim().chars().take(QUOTED_MAX).collect()).collect(),
            )
        }
    }
}

impl TableHeader {
    /// Parses a line as the header. `None` unless it has all mapped columns and a name or ID column.
    fn of(line: usize, cells: &Cells<'_>, delimiter: char, options: &TableOptions<'_>) -> Option<Self> {
        let mut header =
            Self { line, delimiter, columns: Vec::new(), errors: Vec::new(), indices: HashMap::new() };
        for (index, name) in cells.iter().map(|cell| cell.trim()).enumerate() {
            header.indices.entry(name.to_lowercase()).or_default().push(index);
            header.columns.push(TableColumn { name: name.to_owned(), fields: Vec::new(), first_line: None });
        }
        for (field, name) in options.mapping {
            header.map(field, name)?;
        }
        let is_free = |field: &Field| options.mapping.iter().all(|(mapped, _)| mapped != field);
        let mut taken = HashMap::new();
        for (number, column) in (1_usize..).zip(&mut header.columns).filter(|(_, it)| it.fields.is_empty()) {
            let Some(field) = Field::parse(&column.name).and_then(options.accept).filter(is_free) else {
                continue;
            };
            let first = *taken.entry(field.clone()).or_insert(number);
            let may_repeat = options.has_many_credentials && field.is_credential() && field != Field::Salt;
            if first == number || may_repeat {
                column.fields.push(field);
            } else {
                header
                    .errors
                    .push(format!("{}: appears twice, as columns {first} and {number}", column.name));
            }
        }
        let names_devices = header.fields().any(|field| matches!(field, Field::Id | Field::Name));
        names_devices.then_some(header)
    }

    /// Assigns a field to the named column. Prefers an exact match, and otherwise ignores case.
    fn map(&mut self, field: &Field, name: &str) -> Option<()> {
        let alike = self.indices.get(&name.to_lowercase())?;
        let equal: Vec<usize> =
            alike.iter().copied().filter(|index| self.columns[*index].name == name).collect();
        let found = if equal.is_empty() { alike } else { &equal };
        if let [first, second, ..] = found[..] {
            self.errors.push(format!("{name}: appears twice, as columns {} and {}", first + 1, second + 1));
        }
        self.columns[found[0]].fields.push(field.clone());
        Some(())
    }

    fn fields(&self) -> impl Iterator<Item = &Field> {
        self.columns.iter().flat_map(|column| &column.fields)
    }

    /// Ranks header candidates; the lowest wins. A line with only one known column may be a title: `Name;Plant 7`.
    fn rank(&self) -> (bool, usize) {
        (self.fields().count() < 2, self.line)
    }

    /// Checks whether a line's non-empty cells repeat the header.
    pub(super) fn repetition<'c>(&self, cells: impl Iterator<Item = (usize, &'c str)>) -> Repetition {
        let (mut count, mut is_same) = (0, true);
        for (index, cell) in cells {
            let Some(indices) = self.indices.get(&cell.to_lowercase()) else { return Repetition::None };
            count += 1;
            is_same &= indices.binary_search(&index).is_ok();
        }
        // A single match is not enough in a multi-column table: a device could have the same name as a column.
        let names = self.indices.len() - usize::from(self.indices.contains_key(""));
        match is_same {
            _ if count < names.min(2) => Repetition::None,
            true => Repetition::Same,
            false => Repetition::Reordered,
        }
    }
}

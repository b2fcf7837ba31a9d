//! File positions, and the collection of errors found while parsing.

use std::fmt;

/// Maximum number of errors to report. Further errors are only counted.
const ERRORS_MAX: usize = 100;

/// Maximum number of notes to keep.
const NOTES_MAX: usize = 20;

/// Length limit for an error's key path and for its message, either of which may quote arbitrarily long input.
const PART_BYTES_MAX: usize = 1500;

/// A position in a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Location {
    /// Number of the file, in the order in which they were read.
    pub file: u32,
    /// 1-based; 0 means the whole file.
    pub line: u32,
    /// 1-based; 0 if only the line is known, as in tables.
    pub column: u32,
}

impl Location {
    /// `line` and `column` are 1-based.
    pub fn new(file: u32, line: usize, column: usize) -> Self {
        let number = |number: usize| u32::try_from(number).unwrap_or(u32::MAX);
        Self { file, line: number(line), column: number(column) }
    }
}

/// The key path of a value, such as `registries[0].name`.
#[derive(Debug, Clone, Copy)]
pub enum Path<'a> {
    /// The document root.
    Root,
    /// A key of a map.
    Key(&'a Path<'a>, &'a str),
    /// An entry of a list.
    Index(&'a Path<'a>, usize),
}

impl fmt::Display for Path<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Root => Ok(()),
            Self::Key(Self::Root, key) => f.write_str(key),
            Self::Key(outer, key) => write!(f, "{outer}.{key}"),
            Self::Index(outer, index) => write!(f, "{outer}[{index}]"),
        }
    }
}

/// An error or note about a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileError {
    pub location: Location,
    /// The message, prefixed with the key path.
    pub message: String,
}

impl FileError {
    fn new(location: Location, path: &Path<'_>, rule: &dyn fmt::Display) -> Self {
        let (path, rule) = (shortened(path), shortened(rule));
        let path = if location.column == 0 { column_of(&path) } else { path };
        Self { location, message: if path.is_empty() { rule } else { format!("{path}: {rule}") } }
    }
}

fn shortened(part: &dyn fmt::Display) -> String {
    let text = part.to_string();
    match text.len() > PART_BYTES_MAX {
        true => format!("{}…", &text[..text.floor_char_boundary(PART_BYTES_MAX)]),
        false => text,
    }
}

/// Collects errors and notes, and the names of the files that they refer to.
#[derive(Debug, Default)]
pub struct FileErrors {
    files: Vec<String>,
    found: Vec<FileError>,
    omitted: usize,
    notes: Vec<FileError>,
}

impl FileErrors {
    /// Records an error and quotes the value, shortened, unless `rule` already does. Never pass a secret.
    pub fn add_value(&mut self, location: Location, path: &Path<'_>, rule: impl fmt::Display, value: &str) {
        const CHARACTERS_MAX: usize = 60;
        let mut text = rule.to_string();
        if !text.contains(&format!("{value:?}")) {
            let start: String = value.chars().take(CHARACTERS_MAX).collect();
            let more = if start.len() < value.len() { "…" } else { "" };
            text += &format!(": {start:?}{more}");
        }
        self.add(location, path, text);
    }

    /// Registers a file name, and returns its index for [`Location::file`].
    pub fn open(&mut self, name: String) -> u32 {
        self.files.push(name);
        u32::try_from(self.files.len() - 1).unwrap_or(u32::MAX)
    }

    /// Records an error. `rule` must not quote anything that may be secret.
    pub fn add(&mut self, location: Location, path: &Path<'_>, rule: impl fmt::Display) {
        match self.is_full() {
            true => self.omitted += 1,
            false => self.found.push(FileError::new(location, path, &rule)),
        }
    }

    /// Records a note about input that is valid but may be unintended.
    pub fn note(&mut self, location: Location, path: &Path<'_>, remark: impl fmt::Display) {
        if self.notes.len() < NOTES_MAX {
            self.notes.push(FileError::new(location, path, &remark));
        }
    }

    /// The recorded notes, up to [`NOTES_MAX`].
    pub fn notes(&self) -> &[FileError] {
        &self.notes
    }

    /// Whether the error limit is reached, so that further errors are only counted.
    pub fn is_full(&self) -> bool {
        self.found.len() >= ERRORS_MAX
    }

    /// The total number of errors, including those beyond the limit.
    pub fn count(&self) -> usize {
        self.found.len() + self.omitted
    }

    /// The recorded errors, sorted by position.
    pub fn sorted(&self) -> Vec<&FileError> {
        let mut found: Vec<_> = self.found.iter().collect();
        found.sort_by_key(|error| error.location);
        found
    }

    /// The name of the file of a position.
    pub fn file(&self, location: Location) -> &str {
        self.files.get(location.file as usize).map_or("", String::as_str)
    }

    /// Formats a position as `file:line:column`.
    pub fn show(&self, location: Location) -> String {
        let file = self.file(location);
        match (location.line, location.column) {
            (0, _) => file.to_owned(),
            (line, 0) => format!("{file}:{line}"),
            (line, column) => format!("{file}:{line}:{column}"),
        }
    }
}

/// Translates a key path to the corresponding table column name.
fn column_of(path: &str) -> String {
    const BEGINNINGS: [(&str, &str); 4] = [
        ("certificates[0].", "certificate_"),
        ("passwords.password.", "password_"),
        ("labels.", "label."),
        ("topic_aliases.", "alias."),
    ];
    let found = BEGINNINGS.iter().find_map(|(begin, column)| Some((column, path.strip_prefix(begin)?)));
    found.map_or_else(|| path.to_owned(), |(column, rest)| format!("{column}{rest}"))
}

//! The format-independent syntax tree, with conversions that report type errors at their file positions.

use super::location::{FileErrors, Location, Path};

/// Least similarity at which a known key is suggested for an unknown one.
const LIKENESS_MIN: f64 = 0.8;

/// Looks like a space, and is common in text copied from web pages.
pub const NO_BREAK_SPACE: char = '\u{a0}';

/// Deepest nesting of maps and lists. A fleet needs seven levels.
pub const DEPTH_MAX: usize = 64;

/// A text is nested deeper than [`DEPTH_MAX`].
#[derive(Debug, thiserror::Error)]
#[error("maps and lists are nested more than {DEPTH_MAX} levels deep")]
pub struct TooDeep;

/// The known word that an unknown one may be a misspelling of.
fn similar<'a>(known: impl IntoIterator<Item = &'a str>, unknown: &str) -> Option<&'a str> {
    let unknown = unknown.to_lowercase();
    let rated = known.into_iter().map(|word| (word, strsim::jaro_winkler(word, &unknown)));
    let best = rated.max_by(|(_, one), (_, other)| one.total_cmp(other));
    best.filter(|(_, likeness)| *likeness >= LIKENESS_MIN).map(|(word, _)| word)
}

/// A value and its start position.
#[derive(Debug, Clone, PartialEq)]
pub struct Node {
    pub location: Location,
    pub content: Content,
}

/// The value of a node.
#[derive(Debug, Clone, PartialEq)]
pub enum Content {
    /// Null, or a key without a value.
    Nothing,
    /// An unquoted scalar. Its type is not inferred, so `0012` and `no` can be names.
    Word(String),
    /// A quoted or block string.
    Text(String),
    List(Vec<Node>),
    /// Entries in file order.
    Map(Vec<(Key, Node)>),
}

/// A map key and its position.
#[derive(Debug, Clone, PartialEq)]
pub struct Key {
    pub text: String,
    pub location: Location,
}

/// A map from which the parser removes fields as it reads them.
#[derive(Debug)]
pub struct Fields {
    /// The map's start position.
    pub location: Location,
    entries: Vec<(Key, Node)>,
}

impl Fields {
    /// Removes and returns a key's value; `None` if it is absent or null.
    pub fn take(&mut self, key: &str) -> Option<Node> {
        let found = self.entries.iter().position(|(known, _)| known.text == key)?;
        let (_, node) = self.entries.swap_remove(found);
        (node.content != Content::Nothing).then_some(node)
    }

    /// The position of a key whose value is null, for example because its lines were all commented out.
    pub fn without_value(&self, key: &str) -> Option<Location> {
        let (key, node) = self.entries.iter().find(|(known, _)| known.text == key)?;
        (node.content == Content::Nothing).then_some(key.location)
    }

    /// The positions of the given keys, if present and not yet taken.
    pub fn locations(&self, keys: &'static [&'static str]) -> Vec<(&'static str, Location)> {
        let location = |key: &&'static str| {
            self.entries
                .iter()
                .find(|(known, _)| known.text == **key)
                .map(|(known, _)| (*key, known.location))
        };
        keys.iter().filter_map(location).collect()
    }
}

impl Node {
    /// Returns a map's entries. Reports duplicate keys, and any value other than a map or null.
    pub fn into_entries(self, path: &Path<'_>, errors: &mut FileErrors) -> Vec<(Key, Node)> {
        let entries = match self.content {
            Content::Map(entries) => entries,
            Content::Nothing => return Vec::new(),
            Content::Word(text) if text.contains(NO_BREAK_SPACE) => {
                errors.add(
                    self.location,
                    path,
                    "must be a map: key, colon, space, value (it has a no-break space)",
                );
                return Vec::new();
            }
            _ => {
                errors.add(self.location, path, "must be a map: key, colon, value");
                return Vec::new();
            }
        };
        let mut known = std::collections::HashSet::new();
        let twice: Vec<_> = entries.iter().filter(|(key, _)| !known.insert(key.text.as_str())).collect();
        for (key, _) in twice {
            errors.add(key.location, &Path::Key(path, &key.text), "appears twice");
        }
        entries
    }

    /// Like [`Self::into_entries`], and also reports keys that are not in `known`.
    pub fn into_fields(self, known: &[&str], path: &Path<'_>, errors: &mut FileErrors) -> Fields {
        let location = self.location;
        let entries = self.into_entries(path, errors);
        for (key, _) in entries.iter().filter(|(key, _)| !known.contains(&key.text.as_str())) {
            let rule = match similar(known.iter().copied(), &key.text) {
                _ if key.text.contains(NO_BREAK_SPACE) => {
                    "unknown key, with a no-break space in it".to_owned()
                }
                Some(word) => format!("unknown key; did you mean {word}?"),
                None => format!("unknown key; expected {}", known.join(", ")),
            };
            errors.add(key.location, &Path::Key(path, &key.text), rule);
        }
        Fields { location, entries }
    }

    /// Returns a list's items. Reports any value other than a list or null.
    pub fn into_list(self, path: &Path<'_>, errors: &mut FileErrors) -> Vec<Node> {
        match self.content {
            Content::List(nodes) => nodes,
            Content::Nothing => Vec::new(),
            _ => {
                errors.add(self.location, path, "must be a list");
                Vec::new()
            }
        }
    }

    /// Returns a scalar's text, or reports an error.
    pub fn into_text(self, path: &Path<'_>, errors: &mut FileErrors) -> Option<String> {
        let rule = match self.content {
            Content::Word(text) | Content::Text(text) => return Some(text),
            Content::Nothing => "must be a string; quote a value that starts with #",
            Content::Map(_) => "must be a string; quote a value that starts with { or contains a colon",
            Content::List(_) => "must be a string, not a list",
        };
        errors.add(self.location, path, rule);
        None
    }

    /// Parses `true` or `false`, or reports an error.
    pub fn into_flag(self, path: &Path<'_>, errors: &mut FileErrors) -> Option<bool> {
        let word = match &self.content {
            Content::Word(word) | Content::Text(word) => word.to_ascii_lowercase(),
            _ => String::new(),
        };
        match word.as_str() {
            "true" => Some(true),
            "false" => Some(false),
            _ => {
                errors.add(self.location, path, "must be true or false");
                None
            }
        }
    }
}

//! What a file holds, whatever its form: a tree in which every value knows its position.

use super::location::{Location, Mistakes, Path};

/// Least similarity at which a known key is suggested for an unknown one.
const LIKENESS_MIN: f64 = 0.8;

/// A value.
#[derive(Debug, Clone, PartialEq)]
pub struct Node {
    /// Where it begins.
    pub location: Location,
    /// What it is.
    pub content: Content,
}

/// What a value is.
#[derive(Debug, Clone, PartialEq)]
pub enum Content {
    /// Nothing: a key without a value.
    Nothing,
    /// Without quotes: a word, number or boolean. It is taken as it is written, so `0012` and `no` can be names.
    Word(String),
    /// A text.
    Text(String),
    /// A list.
    List(Vec<Node>),
    /// A map in its order.
    Map(Vec<(Key, Node)>),
}

/// The name of an entry of a map.
#[derive(Debug, Clone, PartialEq)]
pub struct Key {
    /// The name.
    pub text: String,
    /// Where it is.
    pub location: Location,
}

/// A map that is taken apart.
#[derive(Debug)]
pub struct Fields {
    /// Where it begins.
    pub location: Location,
    entries: Vec<(Key, Node)>,
}

impl Fields {
    /// Takes the value of a key out, unless it is absent or nothing.
    pub fn take(&mut self, key: &str) -> Option<Node> {
        let found = self.entries.iter().position(|(known, _)| known.text == key)?;
        let (_, node) = self.entries.swap_remove(found);
        (node.content != Content::Nothing).then_some(node)
    }

    /// Where the keys are, of those that are still there.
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
    /// The entries of a map, each key once.
    pub fn into_entries(self, path: &Path<'_>, mistakes: &mut Mistakes) -> Vec<(Key, Node)> {
        let entries = match self.content {
            Content::Map(entries) => entries,
            Content::Nothing => return Vec::new(),
            _ => {
                mistakes.add(self.location, path, "must be a map: key, colon, value");
                return Vec::new();
            }
        };
        let mut known = std::collections::HashSet::new();
        let twice: Vec<_> = entries.iter().filter(|(key, _)| !known.insert(key.text.as_str())).collect();
        for (key, _) in twice {
            mistakes.add(key.location, &Path::Key(path, &key.text), "is there twice");
        }
        entries
    }

    /// The fields of a map that has certain keys only.
    pub fn into_fields(self, known: &[&str], path: &Path<'_>, mistakes: &mut Mistakes) -> Fields {
        let location = self.location;
        let entries = self.into_entries(path, mistakes);
        for (key, _) in entries.iter().filter(|(key, _)| !known.contains(&key.text.as_str())) {
            let likeness = |word: &&str| strsim::jaro_winkler(word, &key.text);
            let alike = known.iter().copied().max_by(|one, other| likeness(one).total_cmp(&likeness(other)));
            let rule = match alike.filter(|word| likeness(word) >= LIKENESS_MIN) {
                Some(word) => format!("unknown key; is it {word}?"),
                None => format!("unknown key; known are {}", known.join(", ")),
            };
            mistakes.add(key.location, &Path::Key(path, &key.text), rule);
        }
        Fields { location, entries }
    }

    /// The values of a list.
    pub fn into_list(self, path: &Path<'_>, mistakes: &mut Mistakes) -> Vec<Node> {
        match self.content {
            Content::List(nodes) => nodes,
            Content::Nothing => Vec::new(),
            _ => {
                mistakes.add(self.location, path, "must be a list");
                Vec::new()
            }
        }
    }

    /// A text.
    pub fn into_text(self, path: &Path<'_>, mistakes: &mut Mistakes) -> Option<String> {
        match self.content {
            Content::Word(text) | Content::Text(text) => Some(text),
            _ => {
                mistakes.add(self.location, path, "must be a text");
                None
            }
        }
    }

    /// A boolean.
    pub fn into_flag(self, path: &Path<'_>, mistakes: &mut Mistakes) -> Option<bool> {
        let word = match &self.content {
            Content::Word(word) | Content::Text(word) => word.to_ascii_lowercase(),
            _ => String::new(),
        };
        match word.as_str() {
            "true" => Some(true),
            "false" => Some(false),
            _ => {
                mistakes.add(self.location, path, "must be true or false");
                None
            }
        }
    }
}

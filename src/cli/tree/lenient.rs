//! Lenient access to JSON and YAML with a partly known schema, such as exports of other products.

use std::collections::HashSet;

use super::location::{FileErrors, Path};
use super::node::{Content, Key, Node};
use super::{json, yaml};

/// Invalid JSON or YAML.
#[derive(Debug, PartialEq, Eq)]
pub struct SyntaxError {
    /// 1-based.
    pub line: u64,
    pub message: String,
}

/// Reads a JSON value, or the documents of a YAML text.
///
/// # Errors
/// The first [`SyntaxError`].
pub fn parse(text: &str) -> Result<Vec<Node>, SyntaxError> {
    let nodes = read(text, |text, file, errors| match text.trim_start().starts_with(['[', '{']) {
        true => json::read(text, file, errors).into_iter().collect(),
        false => yaml::read(text, file, errors),
    });
    nodes.map_err(|mut errors| errors.swap_remove(0))
}

/// Reads a JSON value in each line.
///
/// # Errors
/// All syntax errors, in order.
pub fn parse_lines(text: &str) -> Result<Vec<Node>, Vec<SyntaxError>> {
    read(text, json::read_lines)
}

fn read(
    text: &str,
    read: impl FnOnce(&str, u32, &mut FileErrors) -> Vec<Node>,
) -> Result<Vec<Node>, Vec<SyntaxError>> {
    let mut errors = FileErrors::default();
    let file = errors.open(String::new());
    let nodes = read(text, file, &mut errors);
    nodes.iter().for_each(|node| check_keys(node, &mut errors));
    let found = errors.sorted().into_iter();
    let found: Vec<_> =
        found.map(|it| SyntaxError { line: it.location.line.into(), message: it.message.clone() }).collect();
    if found.is_empty() { Ok(nodes) } else { Err(found) }
}

/// Reports duplicate keys, because lookups would see only one of the values.
fn check_keys(node: &Node, errors: &mut FileErrors) {
    let mut known = HashSet::new();
    for (key, value) in node.fields() {
        if !known.insert(key.text.as_str()) {
            errors.add(key.location, &Path::Key(&Path::Root, &key.text), "appears twice in one object");
        }
        check_keys(value, errors);
    }
    node.items().iter().for_each(|item| check_keys(item, errors));
}

impl Node {
    /// The 1-based line on which the node starts.
    pub fn line(&self) -> u64 {
        self.location.line.into()
    }

    /// Looks up a key in either snake_case or camelCase. `null` counts as absent.
    pub fn get(&self, key: &str) -> Option<&Self> {
        let found = self.fields().iter().find(|(name, _)| is_key(&name.text, key));
        found.map(|(_, value)| value).filter(|value| value.content != Content::Nothing)
    }

    /// Whether there is a value for one of these keys.
    pub fn has_any(&self, keys: &[&str]) -> bool {
        keys.iter().any(|key| self.get(key).is_some())
    }

    /// The text of a key; empty if there is none.
    pub fn text(&self, key: &str) -> &str {
        self.get(key).and_then(Self::as_text).unwrap_or_default()
    }

    /// A scalar's text. Numbers and booleans are returned as written.
    pub fn as_text(&self) -> Option<&str> {
        match &self.content {
            Content::Word(text) | Content::Text(text) => Some(text),
            _ => None,
        }
    }

    /// Whether a key has the value `true`.
    pub fn is_true(&self, key: &str) -> bool {
        self.text(key) == "true"
    }

    /// An object's fields; empty for other nodes.
    pub fn fields(&self) -> &[(Key, Self)] {
        match &self.content {
            Content::Map(fields) => fields,
            _ => &[],
        }
    }

    /// A list's items; empty for other nodes.
    pub fn items(&self) -> &[Self] {
        match &self.content {
            Content::List(items) => items,
            _ => &[],
        }
    }

    /// The values of the list with this key.
    pub fn list(&self, key: &str) -> &[Self] {
        self.get(key).map_or(&[], Self::items)
    }

    /// The scalar entries of the map under `key`, such as labels.
    pub fn texts(&self, key: &str) -> impl Iterator<Item = (&str, &str)> {
        let fields = self.get(key).map_or(&[][..], Self::fields);
        fields.iter().filter_map(|(name, value)| Some((name.text.as_str(), value.as_text()?)))
    }
}

/// Whether `name` is the snake_case `key` or its camelCase form.
fn is_key(name: &str, key: &str) -> bool {
    let mut rest = name.chars();
    let mut begins_word = false;
    for character in key.chars() {
        if character == '_' {
            begins_word = true;
            if rest.clone().next() == Some('_') {
                rest.next();
                begins_word = false;
            }
            continue;
        }
        let expected = if begins_word { character.to_ascii_uppercase() } else { character };
        if rest.next() != Some(expected) {
            return false;
        }
        begins_word = false;
    }
    rest.next().is_none()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_and_yaml_are_read_alike_and_know_their_lines() {
        let json = "[\n\t{\"id\": \"are1\", \"createdAt\": \"2019\",\n\"labels\": {\"a\": \"\\ud83d\\ude00\"}, \"name\": null}\n]";
        let yaml = "- id: are1\n  created_at: \"2019\"\n  labels:\n    a: 😀\n  name: ~\n";
        for (text, line) in [(json, 3), (yaml, 4)] {
            let nodes = parse(text).unwrap();
            let [device] = nodes[0].items() else { panic!("{nodes:?}") };
            assert_eq!((device.text("id"), device.text("created_at")), ("are1", "2019"));
            assert_eq!(device.texts("labels").collect::<Vec<_>>(), [("a", "😀")]);
            assert_eq!(device.get("labels").unwrap().get("a").unwrap().line(), line);
            assert!(!device.has_any(&["name", "status"]));
        }
        assert_eq!(parse("id: a\n---\nid: b\n").unwrap().len(), 2);
    }

    #[test]
    fn a_broken_text_is_refused_with_line_and_cause() {
        let error = parse("[{\"id\": \"a\",\n \"id\": \"b\"}]").unwrap_err();
        assert_eq!((error.line, error.message.as_str()), (2, "id: appears twice in one object"));
        assert_eq!(parse("{\"id\": \"a\"\n \"x\": 1}").unwrap_err().line, 2);
        assert!(parse(&"[".repeat(100_000)).is_err());
    }

    #[test]
    fn surrogate_pairs_are_decoded() {
        for (text, expected) in [
            (r#"["\ud83d\ude00x\u0041"]"#, "😀xA"),
            (r#"["\\ud83d\\ude00"]"#, r"\ud83d\ude00"),
            (r#"["ж\\"]"#, r"ж\"),
        ] {
            assert_eq!(parse(text).unwrap()[0].items()[0].as_text(), Some(expected), "{text}");
        }
        assert!(parse(r#"["\ud83d"]"#).is_err());
    }

    #[test]
    fn keys_are_known_in_both_spellings() {
        for name in ["topic_aliases", "topicAliases"] {
            assert!(is_key(name, "topic_aliases"), "{name}");
        }
        for name in ["topicaliases", "topic_alias", "TopicAliases", "topic_aliases_"] {
            assert!(!is_key(name, "topic_aliases"), "{name}");
        }
    }
}

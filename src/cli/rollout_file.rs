//! Reads a rollout file. The server validates the values; this module finds the line that an error refers to.

use std::collections::HashMap;
use std::io;
use std::path::Path as FilePath;

use rookery_engine::domain::rollout::spec::FILE_BYTES_MAX;
use rookery_engine::input::document::{self, TextEncoding};
use serde::de::IgnoredAny;
use serde_json::{Map, Value as Json, json};

use crate::error::CliError;
use crate::tree::location::{FileErrors, Location, Path};
use crate::tree::node::{Content, Node};
use crate::tree::{json as json_tree, yaml};

/// The type of a key's value.
#[derive(Clone, Copy, PartialEq, Eq)]
enum KeyType {
    /// A string that must not be empty, because the server would take that for the default.
    Text,
    TextOrEmpty,
    Number,
    Flag,
    Waves,
    Patch,
    Command,
}

const KEYS: [(&str, KeyType); 16] = [
    ("name", KeyType::Text),
    ("registry", KeyType::Text),
    ("where", KeyType::Text),
    ("config", KeyType::Patch),
    ("part", KeyType::TextOrEmpty),
    ("command", KeyType::Command),
    ("done_when", KeyType::TextOrEmpty),
    ("failed_when", KeyType::TextOrEmpty),
    ("waves", KeyType::Waves),
    ("parallel", KeyType::Number),
    ("timeout", KeyType::Text),
    ("watch", KeyType::Text),
    ("failures_max", KeyType::Text),
    ("expires", KeyType::Text),
    ("keep_open", KeyType::Flag),
    ("immediate", KeyType::Flag),
];

const COMMAND_KEYS: [(&str, KeyType); 5] = [
    ("payload", KeyType::TextOrEmpty),
    ("subtopic", KeyType::TextOrEmpty),
    ("reply", KeyType::Flag),
    ("max_attempts", KeyType::Number),
    ("key", KeyType::TextOrEmpty),
];

/// A parsed rollout file.
#[derive(Default)]
pub struct RolloutFile {
    pub name: String,
    /// A name or ID.
    pub registry: String,
    /// The `RolloutSpec` of the request.
    pub spec: Map<String, Json>,
    /// The position of each key's value, and its text if it is a scalar.
    values: HashMap<String, (Location, Option<String>)>,
    errors: FileErrors,
}

impl RolloutFile {
    /// Reads a file, or standard input for `-`.
    pub fn read(path: &FilePath, encoding: Option<TextEncoding>) -> Result<Self, CliError> {
        if path == FilePath::new("-") {
            let text = document::read_stream(io::stdin(), FILE_BYTES_MAX as u64, encoding);
            let text = text.map_err(|error| CliError::Stream { stream: "standard input", error })?;
            return Self::parse("standard input", &text);
        }
        let text = document::read(path, FILE_BYTES_MAX as u64, encoding).map_err(CliError::reading(path))?;
        Self::parse(&path.display().to_string(), &text)
    }

    fn parse(file_name: &str, text: &str) -> Result<Self, CliError> {
        let mut this = Self::default();
        let file = this.errors.open(file_name.to_owned());
        let is_json = serde_json::from_str::<IgnoredAny>(text).is_ok();
        let mut documents = match is_json {
            true => json_tree::read(text, file, &mut this.errors).into_iter().collect(),
            false => yaml::read(text, file, &mut this.errors),
        };
        if this.errors.count() == 0 && documents.len() != 1 {
            this.errors.add(Location::new(file, 0, 0), &Path::Root, "must contain exactly one rollout");
        }
        let Some(root) = documents.pop().filter(|_| this.errors.count() == 0) else {
            return Err(this.failure());
        };
        if let Content::Map(entries) = &root.content
            && let Some((_, patch)) = entries.iter().find(|(key, _)| key.text == "config")
            && !is_json
        {
            let lines: Vec<_> = text.lines().collect();
            note_missing_values(patch, &Path::Key(&Path::Root, "config"), &lines, &mut this.errors);
        }
        this.spec = this.map(root, &Path::Root, &KEYS, &["name", "registry"]);
        let mut take =
            |key| this.spec.remove(key).and_then(|it| it.as_str().map(str::to_owned)).unwrap_or_default();
        (this.name, this.registry) = (take("name"), take("registry"));
        if this.errors.count() == 0 { Ok(this) } else { Err(this.failure()) }
    }

    /// The lines to print about content that is valid, but probably unintended.
    pub fn warnings(&self) -> impl Iterator<Item = String> {
        self.errors
            .notes()
            .iter()
            .map(|it| format!("{}: warning: {}", self.errors.show(it.location), it.message))
    }

    /// Adds the position and the value to an error that is about one of the file's keys.
    pub fn locate(mut self, error: CliError) -> CliError {
        let (key, rule) = match &error {
            CliError::NotFound { other_folders, .. } if other_folders.is_empty() => {
                ("registry", error.to_string())
            }
            CliError::Refused { message, fields, .. } if fields.len() == 1 => {
                let rule = message.trim_prefix(&format!("{}: ", fields[0]));
                (fields[0].trim_start_matches("spec."), rule.to_owned())
            }
            _ => return error,
        };
        let (location, value) = self.values.remove(key).unwrap_or((Location::new(0, 0, 0), None));
        let path = Path::Key(&Path::Root, key);
        match value.filter(|_| !rule.contains("(got ")) {
            Some(value) => self.errors.add_value(location, &path, rule, &value),
            None => self.errors.add(location, &path, rule),
        }
        self.failure()
    }

    fn failure(&self) -> CliError {
        let lines = self
            .errors
            .sorted()
            .into_iter()
            .map(|it| format!("{}: {}", self.errors.show(it.location), it.message));
        CliError::NotDone(lines.collect::<Vec<_>>().join("\n"))
    }

    fn map(
        &mut self,
        node: Node,
        path: &Path<'_>,
        keys: &[(&str, KeyType)],
        required: &[&str],
    ) -> Map<String, Json> {
        let names: Vec<_> = keys.iter().map(|(key, _)| *key).collect();
        let is_map = matches!(node.content, Content::Map(_) | Content::Nothing);
        let mut fields = node.into_fields(&names, path, &mut self.errors);
        let mut map = Map::new();
        for (key, kind) in keys {
            let path = Path::Key(path, key);
            // A `where` whose value was commented out must not select every device.
            if let Some(location) = fields.without_value(key) {
                self.errors.add(location, &path, "has no value");
            } else if let Some(node) = fields.take(key) {
                map.extend(self.value(node, &path, *kind).map(|value| ((*key).to_owned(), value)));
            } else if is_map && required.contains(key) {
                self.errors.add(fields.location, &path, "is required");
            }
        }
        map
    }

    fn value(&mut self, node: Node, path: &Path<'_>, kind: KeyType) -> Option<Json> {
        let (location, text) = (node.location, node.as_text().map(str::to_owned));
        self.values.insert(path.to_string(), (location, text.clone()));
        let (value, rule) = match (kind, &node.content) {
            (KeyType::Command, _) => return Some(self.map(node, path, &COMMAND_KEYS, &["payload"]).into()),
            (KeyType::Text | KeyType::TextOrEmpty, _) => {
                let text = node.into_text(path, &mut self.errors)?;
                ((kind == KeyType::TextOrEmpty || !text.is_empty()).then(|| json!(text)), "must not be empty")
            }
            (KeyType::Number, _) => (
                text.as_ref().and_then(|it| it.parse::<u32>().ok()).map(Json::from),
                "must be a whole number",
            ),
            (KeyType::Flag, _) => (
                text.as_ref().and_then(|it| it.to_ascii_lowercase().parse::<bool>().ok()).map(Json::from),
                "must be true or false",
            ),
            (KeyType::Waves, Content::List(entries)) if !entries.is_empty() => {
                let entries = node.into_list(path, &mut self.errors).into_iter().enumerate();
                let entries = entries
                    .filter_map(|(index, it)| self.value(it, &Path::Index(path, index), KeyType::Text));
                return Some(Json::Array(entries.collect()));
            }
            (KeyType::Waves, _) => (None, "must be a list of waves, such as [5, pause, 10%, 100%]"),
            (KeyType::Patch, Content::Map(_)) => return Some(json!(json_text(node, path, &mut self.errors))),
            (KeyType::Patch, _) => (None, "must be a map, such as {interval: 30}"),
        };
        match text {
            _ if value.is_some() => {}
            Some(text) => self.errors.add_value(location, path, rule, &text),
            None => self.errors.add(location, path, rule),
        }
        value
    }
}

/// Notes the keys of a YAML patch that are removed although the file does not say `null`. YAML reads `{a:1}` as the key
/// `a:1` without a value.
fn note_missing_values(node: &Node, path: &Path<'_>, lines: &[&str], errors: &mut FileErrors) {
    let Content::Map(entries) = &node.content else { return };
    for (key, value) in entries {
        let path = Path::Key(path, &key.text);
        if value.content == Content::Nothing && !is_null_at(value.location, lines) {
            let advice = match key.text.contains(':') {
                true => "put a space after the colon",
                false => "write null if you mean that",
            };
            errors.note(
                key.location,
                &path,
                format!("has no value, so the patch removes this key; {advice}"),
            );
        }
        note_missing_values(value, &path, lines, errors);
    }
}

fn is_null_at(location: Location, lines: &[&str]) -> bool {
    let line = lines.get((location.line as usize).saturating_sub(1)).copied().unwrap_or_default();
    let rest: String = line.chars().skip((location.column as usize).saturating_sub(1)).collect();
    let value = rest.split([',', '}', ']']).next().unwrap_or_default();
    // A value's position is that of its anchor or tag.
    let word = value.split_whitespace().find(|word| !word.starts_with(['&', '!'])).unwrap_or_default();
    word == "~" || word.eq_ignore_ascii_case("null")
}

/// Writes a patch as JSON. An unquoted value is a number or a Boolean if it looks like one, and keeps all its digits.
fn json_text(node: Node, path: &Path<'_>, errors: &mut FileErrors) -> String {
    let is_number = |word: &str| {
        word.starts_with(|first: char| first == '-' || first.is_ascii_digit())
            && serde_json::from_str::<IgnoredAny>(word).is_ok()
    };
    match &node.content {
        Content::Nothing => "null".to_owned(),
        Content::Word(word) if is_number(word) => word.clone(),
        Content::Word(word) if ["true", "false"].iter().any(|it| word.eq_ignore_ascii_case(it)) => {
            word.to_ascii_lowercase()
        }
        Content::Word(text) | Content::Text(text) => json!(text).to_string(),
        Content::List(_) => {
            let items = node.into_list(path, errors).into_iter().enumerate();
            let items: Vec<_> =
                items.map(|(index, item)| json_text(item, &Path::Index(path, index), errors)).collect();
            format!("[{}]", items.join(","))
        }
        Content::Map(_) => {
            let entries = node.into_entries(path, errors).into_iter().map(|(key, value)| {
                format!("{}:{}", json!(key.text), json_text(value, &Path::Key(path, &key.text), errors))
            });
            format!("{{{}}}", entries.collect::<Vec<_>>().join(","))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_patch_keeps_its_types_and_digits() {
        let text =
            "name: a\nregistry: r\nconfig: {a: 2.10, b: '2.10', c: [True, no, 0012, 1.2.3], d: null}\n";
        let file = RolloutFile::parse("f", text).unwrap();
        assert_eq!(file.spec["config"], r#"{"a":2.10,"b":"2.10","c":[true,"no","0012","1.2.3"],"d":null}"#);
    }

    #[test]
    fn a_key_without_a_written_value_gets_a_warning() {
        // `{version:"2.1"}` silently became the removal of a key that no device has.
        for (config, expected) in [
            (r#"{version:"2.1"}"#, 1),
            ("{é: {b:1, c: }, d: 1}", 2),
            ("\n  a:\n  nullable: 1\n  b: # 5", 2),
            ("{é: null, b: ~, c: {d: NULL}}", 0),
            ("\r\n  a: &gone null\r\n  b: *gone\r\n  c:\r\n    null", 0),
        ] {
            let file = RolloutFile::parse("f", &format!("name: a\nregistry: r\nconfig: {config}\n")).unwrap();
            assert_eq!(file.warnings().count(), expected, "{config}");
        }
    }

    #[test]
    fn all_errors_are_listed_with_their_lines() {
        let text = "name: a\nwhere:\nparallel: many\nwavs: [1]\n";
        let error = RolloutFile::parse("f", text).err().unwrap().to_string();
        let expected = [
            "f:1:1: registry: is required",
            "f:2:1: where: has no value",
            "f:3:11: parallel: must be a whole number: \"many\"",
            "f:4:1: wavs: unknown key; did you mean waves?",
        ];
        assert_eq!(error.lines().collect::<Vec<_>>(), expected);
    }
}

//! JSON: a whole text, or one value per line.

use std::fmt;

use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;

use super::location::{Location, Mistakes, Path};
use super::node::{Content, Key, Node};

/// The value of a text. What cannot be read is noted as a mistake.
pub fn read(text: &str, file: u32, mistakes: &mut Mistakes) -> Option<Node> {
    let lines: Vec<usize> =
        std::iter::once(0).chain(text.match_indices('\n').map(|(at, _)| at + 1)).collect();
    Text { text, lines: &lines, file, first_line: 1 }.read(mistakes)
}

/// The values of a text that has one on each line.
pub fn read_lines(text: &str, file: u32, mistakes: &mut Mistakes) -> Vec<Node> {
    let lines = text.lines().zip(1..).filter(|(line, _)| !line.trim().is_empty());
    lines
        .filter_map(|(text, first_line)| Text { text, lines: &[0], file, first_line }.read(mistakes))
        .collect()
}

#[derive(Clone, Copy)]
struct Text<'a> {
    text: &'a str,
    /// Where each line begins.
    lines: &'a [usize],
    file: u32,
    first_line: usize,
}

/// The entries of an object, as they are written.
struct JsonEntries<'a>(Vec<(&'a RawValue, &'a RawValue)>);
/// The values of an array, as they are written.
struct Values<'a>(Vec<&'a RawValue>);

impl<'a> Text<'a> {
    fn read(self, mistakes: &mut Mistakes) -> Option<Node> {
        let parsed = serde_json::from_str::<&'a RawValue>(self.text).and_then(|raw| self.node(raw));
        match parsed {
            Ok(node) => Some(node),
            Err(error) => {
                let location = self.location(error.line().max(1) - 1, error.column().max(1) - 1);
                // The rest of the message only repeats the position.
                let reason = error.to_string();
                let reason = reason.split(" at line ").next().unwrap_or_default().to_owned();
                mistakes.add(location, &Path::Root, format!("is no JSON: {reason}"));
                None
            }
        }
    }

    /// The position of a raw value in the text.
    fn location_of(self, raw: &RawValue) -> Location {
        let offset = raw.get().as_ptr().addr() - self.text.as_ptr().addr();
        let line = self.lines.partition_point(|start| *start <= offset) - 1;
        self.location(line, offset - self.lines[line])
    }

    fn location(self, line: usize, column: usize) -> Location {
        let number = |number: usize| u32::try_from(number).unwrap_or(u32::MAX);
        Location { file: self.file, line: number(line + self.first_line), column: number(column + 1) }
    }

    /// The parser has gone through the whole text before, so nothing is nested deeper than it allows.
    fn node(self, raw: &'a RawValue) -> Result<Node, serde_json::Error> {
        let text = raw.get();
        let content = match text.as_bytes().first() {
            Some(b'{') => {
                let JsonEntries(entries) = serde_json::from_str(text)?;
                let entries = entries.into_iter().map(|(key, value)| {
                    let key = Key { text: serde_json::from_str(key.get())?, location: self.location_of(key) };
                    Ok((key, self.node(value)?))
                });
                Content::Map(entries.collect::<Result<_, serde_json::Error>>()?)
            }
            Some(b'[') => {
                let Values(values) = serde_json::from_str(text)?;
                Content::List(values.into_iter().map(|value| self.node(value)).collect::<Result<_, _>>()?)
            }
            Some(b'"') => Content::Text(serde_json::from_str(text)?),
            _ if text == "null" => Content::Nothing,
            _ => Content::Word(text.to_owned()),
        };
        Ok(Node { location: self.location_of(raw), content })
    }
}

impl<'de> Deserialize<'de> for JsonEntries<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct JsonObjectVisitor;
        impl<'de> Visitor<'de> for JsonObjectVisitor {
            type Value = JsonEntries<'de>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<JsonEntries<'de>, A::Error> {
                let mut entries = Vec::new();
                while let Some(entry) = map.next_entry()? {
                    entries.push(entry);
                }
                Ok(JsonEntries(entries))
            }
        }
        deserializer.deserialize_map(JsonObjectVisitor)
    }
}

impl<'de> Deserialize<'de> for Values<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Array;
        impl<'de> Visitor<'de> for Array {
            type Value = Values<'de>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an array")
            }

            fn visit_seq<A: SeqAccess<'de>>(self, mut sequence: A) -> Result<Values<'de>, A::Error> {
                let mut values = Vec::new();
                while let Some(value) = sequence.next_element()? {
                    values.push(value);
                }
                Ok(Values(values))
            }
        }
        deserializer.deserialize_seq(Array)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn everything_knows_its_place() {
        let mut mistakes = Mistakes::default();
        let file = mistakes.open("f.json".to_owned());
        let node =
            read("{\n  \"a\": [1, \"\\ud83d\\ude00\"],\n  \"b\\n\": null\n}\n", file, &mut mistakes).unwrap();
        let Content::Map(entries) = node.content else { panic!("a map") };
        let Content::List(values) = &entries[0].1.content else { panic!("a list") };
        assert_eq!(values[0].content, Content::Word("1".to_owned()));
        assert_eq!(
            values[1],
            Node { location: Location { file, line: 2, column: 12 }, content: Content::Text("😀".into()) }
        );
        assert_eq!(
            entries[1].0,
            Key { text: "b\n".to_owned(), location: Location { file, line: 3, column: 3 } }
        );
        assert_eq!(entries[1].1.content, Content::Nothing);
    }

    #[test]
    fn a_broken_line_is_named_and_the_others_are_read() {
        let mut mistakes = Mistakes::default();
        let file = mistakes.open("d.jsonl".to_owned());
        let nodes = read_lines("{\"a\":1}\r\n\r\n{\"a\":}\n{\"a\":2}\n", file, &mut mistakes);
        assert_eq!(nodes.iter().map(|node| node.location.line).collect::<Vec<_>>(), [1, 4]);
        let mistake = mistakes.sorted()[0];
        assert_eq!(mistakes.show(mistake.location), "d.jsonl:3:6");
        assert_eq!(mistake.message, "is no JSON: expected value");
        assert!(read(&"[".repeat(100_000), file, &mut mistakes).is_none(), "too deep for any stack");
    }
}

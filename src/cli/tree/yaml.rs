//! YAML, and JSON with it: texts as they are written, and no more than a file can say.
//!
//! `saphyr-parser` reads it, because it reports the position of everything and brings one further package; its wrapper
//! for serde brings nine, and guesses types that we know.

use std::collections::HashMap;

use saphyr_parser::{Event, Parser, ScalarStyle, Span};

use super::location::{Location, Mistakes, Path};
use super::node::{Content, Key, Node};

/// Deepest nesting of maps and lists. A fleet needs seven levels.
const DEPTH_MAX: usize = 64;

/// Values that references (`*name`) may add. A few lines of them can stand for more than any memory holds.
const REFERRED_MAX: usize = 100_000;

/// A map or list whose end is still to come.
struct Open {
    anchor: usize,
    location: Location,
    content: Content,
    /// Of a map: the key whose value comes next.
    key: Option<Key>,
    /// Values in it, and itself.
    size: usize,
}

struct Builder {
    file: u32,
    open: Vec<Open>,
    anchors: HashMap<usize, (Node, usize)>,
    referred: usize,
    documents: Vec<Node>,
}

/// The documents of a text. What cannot be read is noted as a mistake, and ends it.
pub fn read(text: &str, file: u32, mistakes: &mut Mistakes) -> Vec<Node> {
    let mut builder =
        Builder { file, open: Vec::new(), anchors: HashMap::new(), referred: 0, documents: Vec::new() };
    for event in Parser::new_from_str(text) {
        let result = match event {
            Ok((event, span)) => builder.take(event, span),
            Err(error) => {
                let marker = error.marker();
                // An error at the end of the text is reported after the last line; move it back to that line.
                let location = location(file, marker.line().min(text.lines().count()), marker.col());
                // A no-break space looks like a space, and often comes with text copied from a web page.
                let line = text.lines().nth(marker.line().saturating_sub(1)).unwrap_or_default();
                let hint = if line.contains('\u{a0}') { " (the line has a no-break space)" } else { "" };
                Err((location, format!("is no YAML: {}{hint}", error.info())))
            }
        };
        if let Err((location, rule)) = result {
            mistakes.add(location, &Path::Root, rule);
            return Vec::new();
        }
    }
    builder.documents
}

fn location(file: u32, line: usize, column: usize) -> Location {
    let number = |number: usize| u32::try_from(number).unwrap_or(u32::MAX);
    Location { file, line: number(line), column: number(column.saturating_add(1)) }
}

impl Builder {
    fn take(&mut self, event: Event<'_>, span: Span) -> Result<(), (Location, String)> {
        let location = location(self.file, span.start.line(), span.start.col());
        let tag = match &event {
            Event::Scalar(_, _, _, tag) | Event::SequenceStart(_, tag) | Event::MappingStart(_, tag) => {
                tag.as_ref()
            }
            _ => None,
        };
        if tag.is_some_and(|tag| !tag.is_yaml_core_schema()) {
            return Err((location, "tags such as !this mean nothing here".to_owned()));
        }
        match event {
            Event::Scalar(text, style, anchor, _) => {
                let content = match style {
                    ScalarStyle::Plain if matches!(&*text, "" | "~" | "null" | "Null" | "NULL") => {
                        Content::Nothing
                    }
                    ScalarStyle::Plain => Content::Word(text.into_owned()),
                    _ => Content::Text(text.into_owned()),
                };
                self.put(Node { location, content }, anchor, 1)
            }
            Event::SequenceStart(anchor, _) => self.begin(location, anchor, Content::List(Vec::new())),
            Event::MappingStart(anchor, _) => self.begin(location, anchor, Content::Map(Vec::new())),
            Event::SequenceEnd | Event::MappingEnd => {
                let Some(done) = self.open.pop() else { return Ok(()) };
                self.put(Node { location: done.location, content: done.content }, done.anchor, done.size)
            }
            Event::Alias(anchor) => {
                let missing = || (location, "refers to what is not whole yet".to_owned());
                let (node, size) = self.anchors.get(&anchor).ok_or_else(missing)?;
                self.referred = self.referred.saturating_add(*size);
                if self.referred > REFERRED_MAX {
                    return Err((
                        location,
                        format!("references (*name) stand for more than {REFERRED_MAX} values"),
                    ));
                }
                let (node, size) = (node.clone(), *size);
                self.put(node, 0, size)
            }
            _ => Ok(()),
        }
    }

    fn begin(
        &mut self,
        location: Location,
        anchor: usize,
        content: Content,
    ) -> Result<(), (Location, String)> {
        if self.open.len() >= DEPTH_MAX {
            return Err((location, format!("more than {DEPTH_MAX} maps and lists are within each other")));
        }
        self.open.push(Open { anchor, location, content, key: None, size: 1 });
        Ok(())
    }

    fn put(&mut self, node: Node, anchor: usize, size: usize) -> Result<(), (Location, String)> {
        if anchor > 0 {
            self.anchors.insert(anchor, (node.clone(), size));
        }
        let Some(open) = self.open.last_mut() else {
            self.documents.push(node);
            return Ok(());
        };
        open.size = open.size.saturating_add(size);
        match (&mut open.content, open.key.take()) {
            (Content::List(nodes), _) => nodes.push(node),
            (Content::Map(entries), Some(key)) => entries.push((key, node)),
            (_, _) => {
                let location = node.location;
                let text = match node.content {
                    Content::Word(text) | Content::Text(text) => text,
                    // A key that is spelled `null` or `~`.
                    Content::Nothing => "null".to_owned(),
                    _ => return Err((location, "a key must be a text".to_owned())),
                };
                open.key = Some(Key { text, location });
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mistakes_of(text: &str) -> Vec<String> {
        let mut mistakes = Mistakes::default();
        let file = mistakes.open("f.yaml".to_owned());
        read(text, file, &mut mistakes);
        mistakes.sorted().iter().map(|it| format!("{}: {}", mistakes.show(it.location), it.message)).collect()
    }

    #[test]
    fn texts_are_taken_as_they_are_written() {
        let mut mistakes = Mistakes::default();
        let file = mistakes.open("f.yaml".to_owned());
        let documents = read("a: 0012\nb: no\nc: 'x'\nd:\ne: 1e3 # note\n", file, &mut mistakes);
        let Content::Map(entries) = &documents[0].content else { panic!("a map: {documents:?}") };
        let contents: Vec<_> = entries.iter().map(|(_, node)| node.content.clone()).collect();
        let word = |text: &str| Content::Word(text.to_owned());
        let expected =
            [word("0012"), word("no"), Content::Text("x".to_owned()), Content::Nothing, word("1e3")];
        assert_eq!(contents, expected);
        assert_eq!(entries[4].1.location, Location { file, line: 5, column: 4 });
    }

    #[test]
    fn a_bomb_is_refused() {
        let mut bomb = "a0: &a0 [x, x, x, x, x, x, x, x, x, x]\n".to_owned();
        for level in 1..30 {
            let before = vec![format!("*a{}", level - 1); 10].join(", ");
            bomb.push_str(&format!("a{level}: &a{level} [{before}]\n"));
        }
        let said = mistakes_of(&bomb);
        assert!(said[0].starts_with("f.yaml:5:") && said[0].contains("stand for more than"), "{said:?}");
        let said = mistakes_of(&format!("{}{}", "[".repeat(100), "]".repeat(100)));
        assert!(said[0].contains("within each other"), "{said:?}");
        assert_eq!(mistakes_of(&"[".repeat(100_000)).len(), 1, "too deep for any stack");
    }

    #[test]
    fn what_is_no_yaml_is_told_with_its_place() {
        let said = mistakes_of("a: 1\nb: [1, 2\nc: 3\n");
        assert!(
            said.len() == 1 && said[0].starts_with("f.yaml:3:") && said[0].contains("is no YAML"),
            "{said:?}"
        );
        assert_eq!(mistakes_of("a: !secret x\n"), ["f.yaml:1:4: tags such as !this mean nothing here"]);
    }
}

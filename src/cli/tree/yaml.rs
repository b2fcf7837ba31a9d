//! Parses YAML into nodes with positions, without inferring the types of scalars.
//!
//! Uses `saphyr-parser`, which reports all positions and has one dependency. Its serde wrapper has nine, and guesses
//! types that the schema already defines.

use std::collections::{HashMap, HashSet};

use saphyr_parser::{Event, Marker, Parser, ScalarStyle, ScanError, Tag};

use super::location::{FileErrors, Location, Path};
use super::node::{Content, DEPTH_MAX, Key, NO_BREAK_SPACE, Node, TooDeep};
use super::references;

/// The YAML merge key. It has no special meaning when quoted.
const MERGE: &str = "<<";

/// An error that stops parsing.
type Fatal = (Location, String);

/// A map or list that is still being parsed.
struct Open {
    anchor: usize,
    location: Location,
    content: Content,
    /// For a map: the key that awaits its value, and whether that key is [`MERGE`].
    key: Option<(Key, bool)>,
    /// For a map: the values of its merge key.
    merged: Option<Vec<Node>>,
}

struct Builder<'a> {
    file: u32,
    /// Upper bound for line numbers. The parser places a missing final value after the last line.
    last_line: usize,
    open: Vec<Open>,
    /// Only the values of these anchors are kept.
    anchors_in_use: HashSet<usize>,
    anchors: HashMap<usize, Node>,
    documents: Vec<Node>,
    errors: &'a mut FileErrors,
}

/// Parses all YAML documents. Records a syntax error in `errors` and stops there.
pub fn read(text: &str, file: u32, errors: &mut FileErrors) -> Vec<Node> {
    let mut builder = Builder {
        file,
        last_line: text.split(['\r', '\n']).count() - text.matches("\r\n").count(),
        open: Vec::new(),
        anchors_in_use: HashSet::new(),
        anchors: HashMap::new(),
        documents: Vec::new(),
        errors,
    };
    if let Err((location, rule)) = builder.read(text) {
        builder.errors.add(location, &Path::Root, rule);
    }
    builder.documents
}

fn syntax_error(text: &str, file: u32, error: &ScanError) -> Fatal {
    // An error at the end of the text is reported after the last line; move it back to that line.
    let number = error.marker().line().min(text.lines().count()).max(1);
    // The parser may detect an error one line late.
    let lines: Vec<&str> = text.lines().take(number).skip(number.saturating_sub(2)).collect();
    let line = lines.last().copied().unwrap_or_default();
    let is_unquoted = |word: &str| !word.contains(['"', '\'']);
    let has_placeholder = |word: &str| ["/{", "}/", "[#", "[*"].iter().any(|part| word.contains(part));
    let hint = if lines.iter().any(|line| line.contains(NO_BREAK_SPACE)) {
        " (this line or the one above has a no-break space)"
    } else if line.split(' ').any(|word| is_unquoted(word) && has_placeholder(word)) {
        " (a topic with {…} or # needs quotes: \"dt/{name}/#\")"
    } else {
        ""
    };
    (
        Location::new(file, number, error.marker().col() + 1),
        format!("is not valid YAML: {}{hint}", error.info()),
    )
}

impl Builder<'_> {
    fn read(&mut self, text: &str) -> Result<(), Fatal> {
        // The parser treats NUL as the end of input, and would silently drop the rest.
        if let Some(offset) = text.find('\0') {
            let location = Location::new(self.file, text[..offset].split('\n').count(), 0);
            return Err((
                location,
                "is not valid YAML: it contains a NUL character and may be corrupt".to_owned(),
            ));
        }
        let anchors = references::anchors_in_use(text);
        self.anchors_in_use =
            anchors.map_err(|(marker, excess)| (self.location(marker), excess.to_string()))?;
        for event in Parser::new_from_str(text) {
            let (event, span) = event.map_err(|error| syntax_error(text, self.file, &error))?;
            self.take(event, self.location(span.start))?;
        }
        Ok(())
    }

    fn location(&self, marker: Marker) -> Location {
        Location::new(self.file, marker.line().min(self.last_line), marker.col() + 1)
    }

    fn take(&mut self, event: Event<'_>, location: Location) -> Result<(), Fatal> {
        let tag: Option<&Tag> = match &event {
            Event::Scalar(_, _, _, tag) | Event::SequenceStart(_, tag) | Event::MappingStart(_, tag) => {
                tag.as_deref()
            }
            _ => None,
        };
        if tag.is_some_and(|tag| !tag.is_yaml_core_schema()) {
            self.errors.add(location, &Path::Root, "tags such as !this are not supported");
        }
        let is_text = tag.is_some_and(|tag| tag.suffix == "str");
        match event {
            Event::Scalar(text, style, anchor, _) => {
                // The parser's strings have up to twice the capacity that they need, so they are copied.
                let content = match &*text {
                    _ if is_text || style != ScalarStyle::Plain => Content::Text(String::from(&*text)),
                    "" | "~" | "null" | "Null" | "NULL" => Content::Nothing,
                    _ => Content::Word(String::from(&*text)),
                };
                self.put(Node { location, content }, anchor)
            }
            Event::SequenceStart(anchor, _) => self.begin(location, anchor, Content::List(Vec::new())),
            Event::MappingStart(anchor, _) => self.begin(location, anchor, Content::Map(Vec::new())),
            Event::SequenceEnd | Event::MappingEnd => {
                let Some(mut done) = self.open.pop() else { return Ok(()) };
                if let (Content::Map(entries), Some(maps)) = (&mut done.content, done.merged) {
                    merge(entries, maps, self.errors);
                }
                match &mut done.content {
                    Content::Map(entries) => entries.shrink_to_fit(),
                    Content::List(nodes) => nodes.shrink_to_fit(),
                    _ => {}
                }
                self.put(Node { location: done.location, content: done.content }, done.anchor)
            }
            Event::Alias(anchor) => {
                let missing = || (location, "is a recursive reference".to_owned());
                let node = self.anchors.get(&anchor).ok_or_else(missing)?.clone();
                self.put(node, 0)
            }
            _ => Ok(()),
        }
    }

    fn begin(&mut self, location: Location, anchor: usize, content: Content) -> Result<(), Fatal> {
        if self.open.len() >= DEPTH_MAX {
            return Err((location, TooDeep.to_string()));
        }
        self.open.push(Open { anchor, location, content, key: None, merged: None });
        Ok(())
    }

    fn put(&mut self, node: Node, anchor: usize) -> Result<(), Fatal> {
        if self.anchors_in_use.contains(&anchor) {
            self.anchors.insert(anchor, node.clone());
        }
        let Some(open) = self.open.last_mut() else {
            self.documents.push(node);
            return Ok(());
        };
        match (&mut open.content, open.key.take()) {
            (Content::List(nodes), _) => nodes.push(node),
            // With a scalar value, `<<` is an ordinary key, because a topic alias may have this name.
            (_, Some((key, true))) if matches!(node.content, Content::Map(_) | Content::List(_)) => {
                let maps = match node.content {
                    Content::List(maps) => maps,
                    _ => vec![node],
                };
                if open.merged.replace(maps).is_some() {
                    let rule = "appears twice; merge several maps as a list: [*one, *other]";
                    self.errors.add(key.location, &Path::Key(&Path::Root, MERGE), rule);
                }
            }
            (Content::Map(entries), Some((key, _))) => entries.push((key, node)),
            (_, _) => open.key = Some(key_of(node)?),
        }
        Ok(())
    }
}

/// Converts a scalar to a map key, and returns whether it is [`MERGE`].
fn key_of(Node { location, content }: Node) -> Result<(Key, bool), Fatal> {
    let is_merge = matches!(&content, Content::Word(word) if word == MERGE);
    let text = match content {
        Content::Word(text) | Content::Text(text) => text,
        // A key that is spelled `null` or `~`.
        Content::Nothing => "null".to_owned(),
        _ => {
            return Err((location, "a key must be a string; quote a key that starts with { or [".to_owned()));
        }
    };
    Ok((Key { text, location }, is_merge))
}

/// Adds the entries of other maps. A map's own keys win, and then those of the earlier map.
fn merge(entries: &mut Vec<(Key, Node)>, maps: Vec<Node>, errors: &mut FileErrors) {
    let mut known: HashSet<String> = entries.iter().map(|(key, _)| key.text.clone()).collect();
    for map in maps {
        let Content::Map(more) = map.content else {
            errors.add(map.location, &Path::Key(&Path::Root, MERGE), "must be a map or a list of maps");
            continue;
        };
        // Keep duplicate keys within one map, so that they are reported later.
        let first = entries.len();
        entries.extend(more.into_iter().filter(|(key, _)| !known.contains(&key.text)));
        known.extend(entries[first..].iter().map(|(key, _)| key.text.clone()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn errors_of(text: &str) -> Vec<String> {
        let mut errors = FileErrors::default();
        let file = errors.open("f.yaml".to_owned());
        read(text, file, &mut errors);
        errors.sorted().iter().map(|it| format!("{}: {}", errors.show(it.location), it.message)).collect()
    }

    #[test]
    fn texts_are_taken_as_they_are_written() {
        let mut errors = FileErrors::default();
        let file = errors.open("f.yaml".to_owned());
        let documents = read("a: 0012\nb: no\nc: 'x'\nd:\ne: 1e3 # note\n", file, &mut errors);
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
        let said = errors_of(&bomb);
        assert!(said[0].starts_with("f.yaml:6:") && said[0].contains("expand to more than"), "{said:?}");
        // Regression: each alias counted as one value, regardless of the string's length.
        let said = errors_of(&format!("- &a {}\n{}", "x".repeat(100_000), "- *a\n".repeat(1000)));
        assert!(said[0].contains("expand to more than 44 MiB"), "{said:?}");
        let nested = |inner: &str| format!("{}{inner}{}", "[".repeat(40), "]".repeat(40));
        let said = errors_of(&format!("a: &a {}\nb: {}\n", nested("x"), nested("*a")));
        assert_eq!(said, ["f.yaml:2:44: maps and lists are nested more than 64 levels deep"]);
        let said = errors_of(&format!("{}{}", "[".repeat(100), "]".repeat(100)));
        assert!(said[0].contains("levels deep"), "{said:?}");
        assert_eq!(errors_of(&"[".repeat(100_000)).len(), 1, "too deep for any stack");
    }

    #[test]
    fn invalid_yaml_is_reported_with_its_position() {
        let said = errors_of("a: 1\nb: [1, 2\nc: 3\n");
        assert!(
            said.len() == 1 && said[0].starts_with("f.yaml:3:") && said[0].contains("is not valid YAML"),
            "{said:?}"
        );
        let tags =
            ["f.yaml:1:4", "f.yaml:2:4"].map(|at| format!("{at}: tags such as !this are not supported"));
        assert_eq!(errors_of("a: !secret x\nb: !env y\n"), tags);
        assert!(errors_of("publish: [dt/{name}/#]\n")[0].contains("needs quotes"));
        assert!(errors_of("publish:\n  - {name}/up\n")[0].contains("needs quotes"));
        // Regression: everything after a NUL was silently dropped.
        assert!(errors_of("- a\n\0\n- b\n")[0].starts_with("f.yaml:2: is not valid YAML: it contains a NUL"));
    }

    #[test]
    fn positions_never_exceed_the_last_line() {
        let documents = read("a: 1\n? ", 0, &mut FileErrors::default());
        assert_eq!(documents[0].fields()[1].0.location.line, 2);
    }

    #[test]
    fn every_device_of_a_large_fleet_may_refer_to_its_labels() {
        let text = format!("- &l {{a: b, c: d}}\n{}", "- *l\n".repeat(25_000));
        assert_eq!(read(&text, 0, &mut FileErrors::default())[0].items().len(), 25_001);
    }

    #[test]
    fn maps_are_merged_with_own_keys_first_and_then_earlier_maps() {
        let text = "- &a {x: a, y: a}\n- &b {<<: *a, y: b, z: b}\n- {w: own, <<: [*b, {w: c, x: c, v: c}], z: own}\n\
                    - {'<<': *a}\n- {<<: text}\n";
        let mut errors = FileErrors::default();
        let documents = read(text, 0, &mut errors);
        let shown = |map: &Node| {
            let entries = map
                .fields()
                .iter()
                .map(|(key, node)| format!("{}={}", key.text, node.as_text().unwrap_or("…")));
            entries.collect::<Vec<_>>().join(" ")
        };
        let maps: Vec<_> = documents[0].items().iter().map(shown).collect();
        assert_eq!(maps, ["x=a y=a", "y=b z=b x=a", "w=own z=own y=b x=a v=c", "<<=…", "<<=text"]);
        assert_eq!(errors.count(), 0);
        assert!(errors_of("{<<: {a: 1}, <<: {b: 1}}")[0].starts_with("f.yaml:1:14: <<: appears twice"));
        assert_eq!(errors_of("<<: [x]"), ["f.yaml:1:6: <<: must be a map or a list of maps"]);
    }
}

//! Parses JSON and JSON Lines into nodes with positions.

use serde::de::IgnoredAny;

use super::location::{FileErrors, Location, Path};
use super::node::{Content, DEPTH_MAX, Key, NO_BREAK_SPACE, Node, TooDeep};

/// Parses one JSON value. Returns `None` after recording a syntax error.
pub fn read(text: &str, file: u32, errors: &mut FileErrors) -> Option<Node> {
    read_from(text, file, 1, errors)
}

/// Parses JSON Lines, reporting and skipping invalid lines.
pub fn read_lines(text: &str, file: u32, errors: &mut FileErrors) -> Vec<Node> {
    lines(text).filter_map(|(text, line)| read_from(text, file, line, errors)).collect()
}

/// The lines of a JSON Lines file that are not blank, with their numbers.
pub fn lines(text: &str) -> impl Iterator<Item = (&str, usize)> {
    // Concatenated files can have a byte-order mark at the start of any line.
    let lines = text.lines().map(|line| line.trim_start_matches('\u{feff}')).zip(1..);
    lines.filter(|(line, _)| !line.trim().is_empty())
}

/// Validates with `serde_json`, which reports positions only for errors, then finds value positions with a `Cursor`.
pub fn read_from(text: &str, file: u32, line: usize, errors: &mut FileErrors) -> Option<Node> {
    let mut cursor = Cursor { rest: text, file, line, column: 1 };
    let node = match serde_json::from_str::<IgnoredAny>(text) {
        Ok(_) => cursor.node(0),
        Err(error) => Err(cursor.blame(&error)),
    };
    node.map_err(|rule| errors.add(cursor.location(), &Path::Root, rule)).ok()
}

/// A position in the input. After a failure, it points at the error.
struct Cursor<'a> {
    rest: &'a str,
    file: u32,
    line: usize,
    /// In characters.
    column: usize,
}

impl<'a> Cursor<'a> {
    fn location(&self) -> Location {
        Location::new(self.file, self.line, self.column)
    }

    fn advance(&mut self, bytes: usize) -> &'a str {
        let (passed, rest) = self.rest.split_at(self.rest.floor_char_boundary(bytes));
        for character in passed.chars() {
            match character {
                '\n' => (self.line, self.column) = (self.line + 1, 1),
                _ => self.column += 1,
            }
        }
        self.rest = rest;
        passed
    }

    /// Goes to the next value, key or closing bracket, and returns its first byte.
    fn next_token(&mut self) -> Option<u8> {
        let token = self.rest.trim_start_matches([' ', '\t', '\r', '\n', ',', ':']);
        self.advance(self.rest.len() - token.len());
        token.bytes().next()
    }

    /// Parses the next value of validated JSON, at nesting level `depth`.
    fn node(&mut self, depth: usize) -> Result<Node, String> {
        let first = self.next_token();
        let location = self.location();
        let content = match first {
            Some(b'{' | b'[') if depth >= DEPTH_MAX => return Err(TooDeep.to_string()),
            Some(b'{') => Content::Map(self.elements(|cursor| {
                let key = Key { location: cursor.location(), text: cursor.text()? };
                Ok((key, cursor.node(depth + 1)?))
            })?),
            Some(b'[') => Content::List(self.elements(|cursor| cursor.node(depth + 1))?),
            Some(b'"') => Content::Text(self.text()?),
            _ => {
                let end = self.rest.find([' ', '\t', '\r', '\n', ',', ']', '}']);
                match self.advance(end.unwrap_or(self.rest.len())) {
                    "null" => Content::Nothing,
                    word => Content::Word(word.to_owned()),
                }
            }
        };
        Ok(Node { location, content })
    }

    /// Parses the elements up to the closing bracket.
    fn elements<T>(&mut self, element: impl Fn(&mut Self) -> Result<T, String>) -> Result<Vec<T>, String> {
        let mut elements = Vec::new();
        self.advance(1);
        while !matches!(self.next_token(), None | Some(b']' | b'}')) {
            elements.push(element(self)?);
        }
        self.advance(1);
        elements.shrink_to_fit();
        Ok(elements)
    }

    /// Parses a string. Unpaired surrogates (`\ud83d`) are first detected here, not during validation.
    fn text(&mut self) -> Result<String, String> {
        let mut texts = serde_json::Deserializer::from_str(self.rest).into_iter::<String>();
        let text = texts.next().transpose().map_err(|error| self.blame(&error))?;
        self.advance(texts.byte_offset());
        Ok(text.unwrap_or_default())
    }

    /// Advances to an error, whose position is relative to the cursor, and returns its message with a hint.
    fn blame(&mut self, error: &serde_json::Error) -> String {
        let text = self.rest;
        let lines = text.split_inclusive('\n').take(error.line().saturating_sub(1));
        let offset = lines.map(str::len).sum::<usize>() + error.column().saturating_sub(1);
        // An error at the end of the text belongs to its last line.
        let before = self.advance(offset.min(text.trim_end().len()));
        let hint = match self.rest.chars().next() {
            Some('/' | '#') => " (JSON does not allow comments; use YAML)",
            Some(']' | '}') if before.trim_end().ends_with(',') => " (trailing commas are not allowed)",
            Some('\'' | '“' | '”' | '„') => " (strings and keys need straight double quotes)",
            Some(NO_BREAK_SPACE) => " (this is a no-break space)",
            _ => "",
        };
        // The rest of the message only repeats the position.
        let reason = error.to_string();
        format!("is not valid JSON: {}{hint}", reason.split(" at line ").next().unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_and_values_have_positions() {
        let mut errors = FileErrors::default();
        let file = errors.open("f.json".to_owned());
        let node =
            read("{\n  \"a\": [1, \"\\ud83d\\ude00\"],\n  \"b\\n\": null\n}\n", file, &mut errors).unwrap();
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
        let mut errors = FileErrors::default();
        let file = errors.open("d.jsonl".to_owned());
        let nodes = read_lines("{\"a\":1}\r\n\r\n{\"a\":}\n{\"a\":2}\n", file, &mut errors);
        assert_eq!(nodes.iter().map(|node| node.location.line).collect::<Vec<_>>(), [1, 4]);
        let error = errors.sorted()[0];
        assert_eq!(errors.show(error.location), "d.jsonl:3:6");
        assert_eq!(error.message, "is not valid JSON: expected value");
    }

    fn error_of(text: &str) -> String {
        let mut errors = FileErrors::default();
        let file = errors.open("f".to_owned());
        assert_eq!(read(text, file, &mut errors), None);
        let error = errors.sorted()[0];
        format!("{}: {}", errors.show(error.location), error.message)
    }

    #[test]
    fn nesting_is_limited() {
        // Regression: deeply nested brackets overflowed the stack.
        let nested = |depth: usize| "[".repeat(depth) + &"]".repeat(depth);
        assert!(read(&nested(DEPTH_MAX), 0, &mut FileErrors::default()).is_some());
        for depth in [DEPTH_MAX + 1, 200_000] {
            assert_eq!(
                error_of(&nested(depth)),
                "f:1:65: maps and lists are nested more than 64 levels deep"
            );
        }
        assert!(error_of(&"[".repeat(200_000)).contains("is not valid JSON"));
    }

    #[test]
    fn errors_have_their_line_their_column_in_characters_and_their_cause() {
        for (text, place, cause) in [
            ("{\"жж\": 1,\r\n \"я\": [1,]}", "f:2:10:", "trailing commas"),
            ("// fleet\n{}", "f:1:1:", "does not allow comments"),
            ("{\n'a': 1}", "f:2:1:", "double quotes"),
            ("[\n1,\n\"\\ud83d\"]", "f:3:", "is not valid JSON"),
            ("{\"a\": [\n\n", "f:1:", "EOF"),
        ] {
            let said = error_of(text);
            assert!(said.starts_with(place) && said.contains(cause), "{text}: {said}");
        }
    }
}

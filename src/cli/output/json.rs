//! JSON that is safe for terminals: dangerous characters are written as `\uXXXX`, which reads back as the same text.

use rookery_engine::domain::plain_text::{escaped, is_plain};
use serde::Serialize;

/// Indented JSON with a trailing newline.
pub fn pretty(value: &impl Serialize) -> String {
    safe(&serde_json::to_string_pretty(value).expect(WRITABLE))
}

/// Single-line JSON with a trailing newline.
pub fn line(value: &impl Serialize) -> String {
    safe(&serde_json::to_string(value).expect(WRITABLE))
}

const WRITABLE: &str = "values have text keys and can always be written";

/// Escapes unsafe characters. No parsing is needed: they occur only inside strings, and raw newlines only outside.
fn safe(json: &str) -> String {
    let escape = |character: char, out: &mut String| {
        for unit in character.encode_utf16(&mut [0; 2]) {
            out.push_str(&format!("\\u{unit:04x}"));
        }
    };
    escaped(json, |character| character == '\n' || is_plain(character), escape).into_owned() + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_escaped_and_round_trip() {
        let text = "a\u{1b}\u{7f}\u{9b}2J\u{202e}\u{feff}\\\u{2028}\u{e0041}\n😀";
        for json in [line(&[text]), pretty(&[text])] {
            assert!(json.lines().all(|line| line.chars().all(is_plain)), "{json:?}");
            assert_eq!(serde_json::from_str::<Vec<String>>(&json).unwrap(), [text]);
        }
        assert_eq!(line(&["\u{9b}\u{e0041}"]), "[\"\\u009b\\udb40\\udc41\"]\n");
    }
}

//! Converts IDs and names from other products to valid Rookery ones.

use std::collections::{BTreeMap, HashSet};

use rookery_engine::domain::name::NAME_CHARACTERS_MAX;
use sha2::{Digest as _, Sha256};

/// Whether text is a valid ID or name: `[A-Za-z0-9._:@-]`, starting with a letter or digit. These characters cannot
/// inject a topic level.
pub fn fits(text: &str) -> bool {
    text.len() <= NAME_CHARACTERS_MAX
        && text.starts_with(|first: char| first.is_ascii_alphanumeric())
        && text.chars().all(is_allowed)
}

/// The first `digits` (up to 64) hex digits of the text's SHA-256.
pub fn digest(text: &str, digits: usize) -> String {
    let bytes = Sha256::digest(text);
    let nibbles = bytes.iter().flat_map(|byte| [byte >> 4, byte & 0xf]).take(digits);
    nibbles.filter_map(|nibble| char::from_digit(nibble.into(), 16)).collect()
}

fn is_allowed(character: char) -> bool {
    character.is_ascii_alphanumeric() || "._:@-".contains(character)
}

/// Maps each text to a unique valid form.
#[derive(Debug, Default)]
pub struct NameMapper {
    given: HashSet<String>,
    /// Maps each invalid text to its replacement.
    pub changed: BTreeMap<String, String>,
}

impl NameMapper {
    /// Reserves the texts that are already valid, so that no replacement can collide with them.
    pub fn among<'a>(texts: impl IntoIterator<Item = &'a str>) -> Self {
        let given = texts.into_iter().filter(|text| fits(text)).map(str::to_owned).collect();
        Self { given, changed: BTreeMap::new() }
    }

    /// Returns the text if it is valid, or else a replacement with a hash suffix. The hash depends only on the text, so
    /// later imports give the same result even if other names were added or removed.
    pub fn form(&mut self, text: &str) -> String {
        const DIGITS: usize = 8;
        if fits(text) {
            return text.to_owned();
        }
        if let Some(form) = self.changed.get(text) {
            return form.clone();
        }
        let readable: String =
            text.chars().map(|character| if is_allowed(character) { character } else { '-' }).collect();
        let readable = readable.trim_matches(|character: char| !character.is_ascii_alphanumeric());
        let mut digits = DIGITS;
        let form = loop {
            let end = digest(text, digits);
            let beginning = &readable[..readable.len().min(NAME_CHARACTERS_MAX - 1 - digits)];
            let form = if beginning.is_empty() { format!("x-{end}") } else { format!("{beginning}-{end}") };
            if self.given.insert(form.clone()) {
                break form;
            }
            digits += 1;
        };
        self.changed.insert(text.to_owned(), form.clone());
        form
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn valid_names_are_kept_and_invalid_ones_get_unique_replacements() {
        let texts = [
            "AA:BB:CC",
            "zigbee2mqtt",
            "pump 1",
            "pump/1",
            "насос",
            "",
            "+",
            "a@b.c",
            "_x",
            &"ж".repeat(90),
            &"y".repeat(90),
        ];
        let mut names = NameMapper::among(texts);
        let forms: Vec<String> = texts.iter().map(|text| names.form(text)).collect();
        assert_eq!(forms[..2], texts[..2]);
        assert!(forms[2].starts_with("pump-1-") && forms[3].starts_with("pump-1-"), "{forms:?}");
        assert!(forms.iter().all(|form| fits(form)), "{forms:?}");
        assert_eq!(forms.iter().collect::<HashSet<_>>().len(), texts.len());
        assert_eq!(names.changed.len(), 8);
        assert_eq!(names.form("pump 1"), forms[2]);
        assert_eq!(NameMapper::default().form("pump 1"), forms[2], "whatever else there is");
        let mut taken = NameMapper::among([forms[2].as_str()]);
        assert_ne!(taken.form("pump 1"), forms[2]);
    }
}

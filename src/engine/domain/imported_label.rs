//! The label that an import produces for a text that is not a valid label. Search uses the same mapping.
//!
//! The results must never change: topic rules select devices by label, and imports are repeated.

use sha2::{Digest as _, Sha256};

use super::hex;
use super::id::is_value_character;
use super::labels::LABEL_CHARACTERS_MAX;

/// The replacement for an invalid label value; `None` if the text is valid. The mapping is one-to-one.
pub fn replacement(text: &str) -> Option<String> {
    let is_valid = text.len() <= LABEL_CHARACTERS_MAX && text.chars().all(is_value_character);
    (!is_valid).then(|| distinct(&plain(text), text))
}

/// Joins a readable ASCII prefix and a hash of the full text.
pub fn distinct(readable: &str, text: &str) -> String {
    /// Enough hex digits to make a collision among a million values unlikely.
    const DIGITS: usize = 16;
    let readable = readable.trim_matches(['-', '_']);
    let beginning = &readable[..readable.len().min(LABEL_CHARACTERS_MAX - 1 - DIGITS)];
    let hash = hex::encode(&Sha256::digest(text));
    format!("{}-{}", if beginning.is_empty() { "x" } else { beginning }, &hash[..DIGITS])
}

/// The text in lower case and shortened, with a dash for each character that a label key cannot contain.
pub fn plain(text: &str) -> String {
    let is_allowed = |character: char| character.is_ascii_alphanumeric() || "-_".contains(character);
    let plain = text
        .trim()
        .chars()
        .map(|character| if is_allowed(character) { character.to_ascii_lowercase() } else { '-' });
    plain.take(LABEL_CHARACTERS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replacements_are_those_of_earlier_releases() {
        assert_eq!(replacement("Malmö").as_deref(), Some("malm-b2878c30134a04eb"));
        assert_eq!(replacement("Riga.Nord"), None);
    }
}

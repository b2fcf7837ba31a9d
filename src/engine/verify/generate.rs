//! Generates random passwords (`--generate-password`).

use rand::RngExt as _;
use zeroize::Zeroizing;

/// Characters of generated passwords: no look-alikes (`0O1lI`), and only specials that need no quoting
/// in shells, URLs, YAML and C strings.
const ALPHABET: &[u8] = b"abcdefghijkmnopqrstuvwxyzABCDEFGHJKLMNPQRSTUVWXYZ23456789-_.";

/// 24 characters from an alphabet of 60 give about 141 bits of entropy. [`super::hash::fast_hash`] relies on that.
const CHARACTERS: usize = 24;

/// A random password that satisfies the password policy with all four character groups. It starts with a letter, so
/// that YAML output prints it without quotes.
pub fn password() -> Zeroizing<String> {
    let mut random = rand::rng();
    loop {
        let mut text = Zeroizing::new(String::with_capacity(CHARACTERS));
        for _ in 0..CHARACTERS {
            text.push(char::from(ALPHABET[random.random_range(0..ALPHABET.len())]));
        }
        // About half of all candidates pass.
        if text.starts_with(|first: char| first.is_ascii_alphabetic()) && has_generated_form(&text) {
            return text;
        }
    }
}

/// Whether [`password`] of any release could have returned this text. A person can choose such a text too, so this
/// check alone does not show that a password is random.
pub fn has_generated_form(text: &str) -> bool {
    let groups =
        [u8::is_ascii_lowercase, u8::is_ascii_uppercase, u8::is_ascii_digit, u8::is_ascii_punctuation];
    text.len() == CHARACTERS
        && text.bytes().all(|byte| ALPHABET.contains(&byte))
        && groups.iter().all(|is_in_group| text.as_bytes().iter().any(is_in_group))
        // A leading '-' looks like a flag.
        && !text.starts_with('-')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generated_passwords_differ_and_use_all_groups() {
        let (first, second) = (password(), password());
        assert_ne!(first, second);
        assert_eq!(first.len(), CHARACTERS);
        assert!(first.bytes().any(|byte| byte.is_ascii_punctuation()));
    }

    #[test]
    fn other_passwords_do_not_have_the_generated_form() {
        assert!(has_generated_form("aB3-aB3-aB3-aB3-aB3-aB3-"));
        for text in ["aB3-aB3-aB3-aB3-", "Correct-Horse-Battery-10", "abc-abc-abc-abc-abc-abc-", ""] {
            assert!(!has_generated_form(text), "{text}");
        }
    }
}

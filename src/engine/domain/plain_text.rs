//! Escapes client-supplied text so that it is safe to display.
//!
//! A client ID, topic or payload may contain characters that control a terminal, reverse the text direction, break the
//! line, or are invisible and make two names look alike. Code that displays such text must escape these characters.

use std::borrow::Cow;

/// Whether a character is safe to display. Unsafe are control characters (C0, DEL, C1), line and paragraph separators,
/// direction marks, and Unicode's default ignorables: zero-width characters, fillers, variation selectors and tags.
pub fn is_plain(character: char) -> bool {
    let hides = matches!(character,
        '\u{ad}' | '\u{34f}' | '\u{61c}' | '\u{115f}'..='\u{1160}' | '\u{17b4}'..='\u{17b5}' | '\u{180b}'..='\u{180f}'
        | '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{206f}' | '\u{3164}'
        | '\u{fe00}'..='\u{fe0f}' | '\u{feff}' | '\u{ffa0}' | '\u{fff0}'..='\u{fffb}' | '\u{fffe}'..='\u{ffff}'
        | '\u{1bca0}'..='\u{1bca3}' | '\u{1d173}'..='\u{1d17a}' | '\u{e0000}'..='\u{e0fff}');
    !character.is_control() && !hides
}

/// Replaces all unsafe characters, including line breaks, with escapes such as `\n` or `\u{202e}`.
pub fn one_line(text: &str) -> Cow<'_, str> {
    escaped(text, is_plain, |character, out| out.extend(character.escape_default()))
}

/// Like [`one_line`], but keeps line feeds. Use this for Rookery's own multi-line text.
pub fn lines(text: &str) -> Cow<'_, str> {
    let stays = |character| character == '\n' || is_plain(character);
    escaped(text, stays, |character, out| out.extend(character.escape_default()))
}

/// Applies `escape` to every character for which `stays` returns false.
pub fn escaped(text: &str, stays: impl Fn(char) -> bool, escape: impl Fn(char, &mut String)) -> Cow<'_, str> {
    if text.chars().all(&stays) {
        return Cow::Borrowed(text);
    }
    let mut out = String::with_capacity(text.len() + 16);
    for character in text.chars() {
        match stays(character) {
            true => out.push(character),
            false => escape(character, &mut out),
        }
    }
    Cow::Owned(out)
}

/// The first characters of a text.
pub fn prefix(text: &str, characters_max: usize) -> &str {
    text.char_indices().nth(characters_max).map_or(text, |(end, _)| &text[..end])
}

/// As [`prefix`], and appends `ellipsis` if the text is longer.
pub fn abridged(text: &str, characters_max: usize, ellipsis: &str) -> String {
    let shown = prefix(text, characters_max);
    [shown, if shown.len() < text.len() { ellipsis } else { "" }].concat()
}

/// The start of user input, for an error message.
pub fn excerpt(text: &str) -> String {
    prefix(text, 100).to_owned()
}

/// Quotes a word for a POSIX shell, if necessary.
pub fn shell_word(word: &str) -> String {
    let is_plain = |character: char| character.is_ascii_alphanumeric() || "-_./:,=@%+".contains(character);
    match !word.is_empty() && word.chars().all(is_plain) {
        true => word.to_owned(),
        false => format!("'{}'", word.replace('\'', r"'\''")),
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn control_direction_and_invisible_characters_are_escaped() {
        let hidden = "\0\u{7}\t\r\u{1b}\u{7f}\u{85}\u{9b}\u{200b}\u{200e}\u{200f}\u{2028}\u{2029}\u{202a}\u{202e}\u{2066}\
                      \u{2069}\u{61c}\u{feff}\u{ad}\u{2060}\u{3164}\u{fe0f}\u{e0041}";
        for character in hidden.chars() {
            assert!(!is_plain(character), "{character:?}");
        }
        assert_eq!(one_line("a\u{9b}2J\nb\u{202e}c\u{e0041}"), "a\\u{9b}2J\\nb\\u{202e}c\\u{e0041}");
        assert_eq!(lines("one\ntwo\u{1b}[2J"), "one\ntwo\\u{1b}[2J");
    }

    #[test]
    fn a_text_is_shortened_by_characters() {
        assert_eq!([prefix("день", 2), prefix("день", 4), prefix("день", 0)], ["де", "день", ""]);
        assert_eq!([abridged("день", 3, "…"), abridged("день", 4, "…")], ["ден…", "день"]);
    }

    #[test]
    fn text_in_any_language_is_unchanged() {
        for text in ["Test_Device_Client", "день", "温度 21.5 °C", "a\\n", "שלום", "😀", "и\u{306}"]
        {
            assert_matches!(one_line(text), Cow::Borrowed(_), "{text}");
        }
    }
}

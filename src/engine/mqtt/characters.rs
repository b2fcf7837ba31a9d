//! The characters that a server should not send (MQTT 5, 1.5.4): controls and non-characters.
//!
//! A receiver may treat them as a malformed packet. libmosquitto and Paho for Java do, and disconnect; if the message
//! is retained, they disconnect again after every reconnect.

/// Whether every client accepts this character in a topic or property.
pub fn is_sendable_character(character: char) -> bool {
    let is_non_character =
        matches!(character, '\u{fdd0}'..='\u{fdef}') || u32::from(character) & 0xfffe == 0xfffe;
    !character.is_control() && !is_non_character
}

/// Whether every client accepts this string.
#[inline]
pub fn is_sendable(text: &str) -> bool {
    is_printable_ascii(text.as_bytes()) || text.chars().all(is_sendable_character)
}

/// The fast path for the common case: one pass without branches.
#[inline]
pub(super) fn is_printable_ascii(bytes: &[u8]) -> bool {
    !bytes.iter().fold(false, |found, byte| found | !(0x20..0x7f).contains(byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn controls_and_non_characters_are_not_sent() {
        let refused = "\0\t\n\r\u{1f}\u{7f}\u{80}\u{9f}\u{fdd0}\u{fdef}\u{fffe}\u{ffff}\u{1fffe}\u{10ffff}";
        for character in refused.chars() {
            assert!(!is_sendable(&format!("a/{character}/b")), "{character:?}");
        }
        assert!(is_sendable(" ~\u{a0}ж\u{fdcf}\u{fdf0}\u{feff}\u{fffd}\u{10000}\u{1f600}\u{10fffd}"));
    }
}

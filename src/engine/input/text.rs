//! Decodes text that an editor or shell may have saved with a byte-order mark, or as UTF-16.

use std::io::{self, BufRead, Read as _};

use encoding_rs::{Encoding, UTF_8};
use thiserror::Error;
use zeroize::Zeroizing;

/// The UTF-8 byte-order mark.
pub const UTF_8_MARK: &[u8] = b"\xef\xbb\xbf";
const UTF_16_LITTLE_MARK: &[u8] = b"\xff\xfe";

/// Maximum line length, far above the longest password.
const LINE_BYTES_MAX: u64 = 4096;

/// The bytes are not readable text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum NotText {
    /// A legacy encoding, or binary data. `line` is the first invalid line, counted from 1.
    #[error("must be UTF-8 text (it is in another encoding, or no text at all); save it as UTF-8")]
    NotUtf8 { line: usize },
    /// Binary data, or UTF-16 without a byte-order mark, which can also be valid UTF-8.
    #[error(
        "must be UTF-8 text (it has a NUL byte, like UTF-16 without a byte-order mark); save it as UTF-8"
    )]
    NulByte,
    /// The content is not valid in the encoding that was detected or specified.
    #[error("is not valid {encoding} text: it is damaged, or in another encoding")]
    Damaged { encoding: &'static str },
}

/// Whether a text begins with a byte-order mark.
pub fn has_mark(bytes: &[u8]) -> bool {
    Encoding::for_bom(bytes).is_some()
}

/// Decodes UTF-8, or UTF-16 with a byte-order mark. Strips any mark.
///
/// # Errors
/// [`NotText`].
pub fn decode(bytes: &[u8]) -> Result<Zeroizing<String>, NotText> {
    decode_with(Zeroizing::new(bytes.to_vec()), None)
}

/// As [`decode`]. `given` is the encoding of a text that has no byte-order mark and is not UTF-8.
pub(super) fn decode_with(
    mut bytes: Zeroizing<Vec<u8>>,
    given: Option<&'static Encoding>,
) -> Result<Zeroizing<String>, NotText> {
    let (encoding, mark) = match Encoding::for_bom(&bytes) {
        Some(marked) => marked,
        None => (unmarked_encoding(&bytes, given)?, 0),
    };
    bytes.drain(..mark);
    if encoding != UTF_8 {
        let text = encoding.decode_without_bom_handling_and_without_replacement(&bytes);
        return Ok(text.ok_or(NotText::Damaged { encoding: encoding.name() })?.into_owned().into());
    }
    // Without a copy: a file may have hundreds of megabytes.
    String::from_utf8(std::mem::take(&mut *bytes)).map(Zeroizing::new).map_err(|error| {
        let valid = error.utf8_error().valid_up_to();
        let bytes = Zeroizing::new(error.into_bytes());
        NotText::NotUtf8 { line: bytes[..valid].split(|byte| *byte == b'\n').count() }
    })
}

fn unmarked_encoding(bytes: &[u8], given: Option<&'static Encoding>) -> Result<&'static Encoding, NotText> {
    const ESCAPE: u8 = 0x1b;
    let has_nul = bytes.contains(&0);
    match given {
        // UTF-16 and ISO-2022-JP can also be valid UTF-8, but then they contain NUL or ESC bytes.
        Some(given) if !given.is_ascii_compatible() && (has_nul || bytes.contains(&ESCAPE)) => Ok(given),
        _ if has_nul => Err(NotText::NulByte),
        Some(given) if std::str::from_utf8(bytes).is_err() => Ok(given),
        _ => Ok(UTF_8),
    }
}

/// Reads one line and leaves the rest unread, for a password that precedes other input.
///
/// # Errors
/// An I/O error, or `InvalidData` if the line is not text.
pub fn first_line(mut source: impl BufRead) -> io::Result<Zeroizing<String>> {
    let mut line = Zeroizing::new(Vec::with_capacity(256));
    source.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut line)?;
    if line.ends_with(b"\n") && line.len() % 2 == 1 && line.starts_with(UTF_16_LITTLE_MARK) {
        source.take(1).read_to_end(&mut line)?;
    }
    let text = decode(&line).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
    Ok(Zeroizing::new(text.trim_end_matches(['\r', '\n']).to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const UTF_16_BIG_MARK: &[u8] = b"\xfe\xff";

    fn encoded(text: &str, unit: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(unit).collect()
    }

    #[test]
    fn a_text_is_the_same_however_it_was_saved() {
        for text in ["Another-Horse-8\r\n", "пароль и 🐎\n"] {
            let (little, big) = (encoded(text, u16::to_le_bytes), encoded(text, u16::to_be_bytes));
            let marked = [
                text.as_bytes().to_vec(),
                [UTF_8_MARK, text.as_bytes()].concat(),
                [UTF_16_LITTLE_MARK, &little].concat(),
                [UTF_16_BIG_MARK, &big].concat(),
            ];
            for bytes in marked {
                assert_eq!(decode(&bytes).as_deref().map(String::as_str), Ok(text));
            }
            // Read as UTF-8, a password would silently be wrong.
            assert_eq!([decode(&little), decode(&big)], [Err(NotText::NulByte), Err(NotText::NulByte)]);
        }
        assert_eq!(decode(b"").as_deref().map(String::as_str), Ok(""));
    }

    #[test]
    fn a_line_is_read_and_the_rest_is_left() {
        // Notepad's byte-order mark must not become part of the password.
        let text = "Another-Horse-8\r\nnext\n";
        let marked = [
            (text.as_bytes().to_vec(), b"next\n".to_vec()),
            ([UTF_8_MARK, text.as_bytes()].concat(), b"next\n".to_vec()),
            (
                [UTF_16_LITTLE_MARK, &encoded(text, u16::to_le_bytes)].concat(),
                encoded("next\n", u16::to_le_bytes),
            ),
            (
                [UTF_16_BIG_MARK, &encoded(text, u16::to_be_bytes)].concat(),
                encoded("next\n", u16::to_be_bytes),
            ),
        ];
        for (bytes, rest) in marked {
            let mut source = bytes.as_slice();
            assert_eq!(*first_line(&mut source).unwrap(), "Another-Horse-8");
            assert_eq!(source, rest);
        }
        for text in ["", "\n", "a"] {
            assert_eq!(*first_line(text.as_bytes()).unwrap(), text.trim_end());
        }
    }

    #[test]
    fn invalid_text_is_rejected() {
        assert_eq!(decode(b"caf\xe9"), Err(NotText::NotUtf8 { line: 1 }));
        assert_eq!(decode(b"\xff\xfea\0b"), Err(NotText::Damaged { encoding: "UTF-16LE" }));
        assert_eq!(decode(b"\xff\xfe\0\xd8a\0"), Err(NotText::Damaged { encoding: "UTF-16LE" }));
    }
}

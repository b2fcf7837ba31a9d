//! Decodes text that an editor or shell may have saved with a byte-order mark, or as UTF-16.

use std::io::{self, BufRead, Read as _};

use thiserror::Error;
use zeroize::Zeroizing;

/// The UTF-8 byte-order mark.
pub const UTF_8_MARK: &[u8] = b"\xef\xbb\xbf";
const UTF_16_LITTLE_MARK: &[u8] = b"\xff\xfe";
const UTF_16_BIG_MARK: &[u8] = b"\xfe\xff";

/// Maximum line length, far above the longest password.
const LINE_BYTES_MAX: u64 = 4096;

/// The bytes are not readable text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum NotText {
    /// A legacy encoding, or binary data.
    #[error("must be UTF-8 text (it is in another encoding, or no text at all); save it as UTF-8")]
    Encoding,
    /// The text starts as UTF-16, but the rest is invalid.
    #[error("must be UTF-8 text (it is damaged UTF-16); save it as UTF-8")]
    DamagedUtf16,
}

/// Whether a text begins with a byte-order mark.
pub fn has_mark(bytes: &[u8]) -> bool {
    [UTF_8_MARK, UTF_16_LITTLE_MARK, UTF_16_BIG_MARK].iter().any(|mark| bytes.starts_with(mark))
}

/// Decodes UTF-8 or UTF-16, and strips any byte-order mark. UTF-16 without a mark is detected only if it is all ASCII,
/// because then every second byte is zero.
///
/// # Errors
/// [`NotText`].
pub fn decode(bytes: &[u8]) -> Result<Zeroizing<String>, NotText> {
    if let Some(rest) = bytes.strip_prefix(UTF_8_MARK) {
        return utf_8(rest);
    }
    if let Some(rest) = bytes.strip_prefix(UTF_16_LITTLE_MARK) {
        return utf_16(rest, u16::from_le_bytes);
    }
    if let Some(rest) = bytes.strip_prefix(UTF_16_BIG_MARK) {
        return utf_16(rest, u16::from_be_bytes);
    }
    let (pairs, rest) = bytes.as_chunks::<2>();
    if !pairs.is_empty() && rest.is_empty() {
        if pairs.iter().all(|[low, high]| *low != 0 && *high == 0) {
            return utf_16(bytes, u16::from_le_bytes);
        }
        if pairs.iter().all(|[high, low]| *low != 0 && *high == 0) {
            return utf_16(bytes, u16::from_be_bytes);
        }
    }
    utf_8(bytes)
}

/// Reads one line and leaves the rest unread, for a password that precedes other input.
///
/// # Errors
/// An I/O error, or `InvalidData` if the line is not text.
pub fn first_line(mut source: impl BufRead) -> io::Result<Zeroizing<String>> {
    let mut line = Zeroizing::new(Vec::with_capacity(256));
    source.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut line)?;
    // In UTF-16LE, the second byte of the newline is still unread.
    let is_low_first = line.starts_with(UTF_16_LITTLE_MARK) || line.get(1) == Some(&0);
    if line.ends_with(b"\n") && line.len() % 2 == 1 && is_low_first {
        source.take(1).read_to_end(&mut line)?;
    }
    let text = decode(&line).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
    Ok(Zeroizing::new(text.trim_end_matches(['\r', '\n']).to_owned()))
}

fn utf_8(bytes: &[u8]) -> Result<Zeroizing<String>, NotText> {
    let text = std::str::from_utf8(bytes).map_err(|_| NotText::Encoding)?;
    Ok(Zeroizing::new(text.to_owned()))
}

fn utf_16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<Zeroizing<String>, NotText> {
    let (pairs, rest) = bytes.as_chunks::<2>();
    let units = Zeroizing::new(pairs.iter().map(|pair| unit(*pair)).collect::<Vec<_>>());
    let text = String::from_utf16(&units).map(Zeroizing::new).map_err(|_| NotText::DamagedUtf16)?;
    if rest.is_empty() { Ok(text) } else { Err(NotText::DamagedUtf16) }
}

#[cfg(test)]
mod tests {
    use super::*;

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
            if text.is_ascii() {
                assert_eq!(decode(&little).as_deref().map(String::as_str), Ok(text));
                assert_eq!(decode(&big).as_deref().map(String::as_str), Ok(text));
            }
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
            (encoded(text, u16::to_le_bytes), encoded("next\n", u16::to_le_bytes)),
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
        assert_eq!(decode(b"caf\xe9"), Err(NotText::Encoding));
        assert_eq!(decode(b"\xff\xfea\0b"), Err(NotText::DamagedUtf16));
        assert_eq!(decode(b"\xff\xfe\0\xd8a\0"), Err(NotText::DamagedUtf16));
    }
}

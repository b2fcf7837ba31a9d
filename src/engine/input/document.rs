//! Reads user-written or exported files, such as fleet files, tables and the configuration. Accepts any named encoding
//! and any line endings.

use std::io::{self, Read};
use std::path::Path;
use std::str::FromStr;

use encoding_rs::Encoding;
use thiserror::Error;
use zeroize::Zeroizing;

use super::file;
use super::text::{NotText, decode_with};

/// The magic bytes of common binary formats, with the error for each.
const SIGNATURES: [(&[u8], NoDocument); 3] = [
    (b"PK\x03\x04", NoDocument::Workbook),
    (b"\xd0\xcf\x11\xe0", NoDocument::Workbook),
    (b"\x1f\x8b", NoDocument::Compressed),
];

/// Windows code page names that the WHATWG Encoding Standard lacks, with their standard labels.
const CODE_PAGES: [(&str, &str); 5] = [
    ("cp874", "windows-874"),
    ("cp932", "shift_jis"),
    ("cp936", "gbk"),
    ("cp949", "euc-kr"),
    ("cp950", "big5"),
];

/// An encoding, by one of its names in the WHATWG Encoding Standard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TextEncoding(&'static Encoding);

/// No encoding has this name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("must name an encoding, such as windows-1252, windows-1251, koi8-r, shift_jis, gbk or utf-16le")]
pub struct UnknownEncoding;

impl FromStr for TextEncoding {
    type Err = UnknownEncoding;

    fn from_str(name: &str) -> Result<Self, UnknownEncoding> {
        let code_page = CODE_PAGES.iter().find(|(page, _)| page.eq_ignore_ascii_case(name));
        let label = code_page.map_or(name, |(_, label)| label);
        Encoding::for_label_no_replacement(label.as_bytes()).map(Self).ok_or(UnknownEncoding)
    }
}

/// Why a file cannot be decoded as text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum NoDocument {
    /// A legacy encoding. It is not guessed, because a wrong guess would silently corrupt text and passwords.
    #[error(
        "must be UTF-8 text (line {line} is not): save it as UTF-8, or name its encoding, such as \
         --encoding windows-1252 (Western) or --encoding windows-1251 (Cyrillic)"
    )]
    NotUtf8 {
        /// The first invalid line, counted from 1.
        line: usize,
    },
    /// Any other problem with the encoding.
    #[error(transparent)]
    Text(NotText),
    /// A spreadsheet workbook or a ZIP archive.
    #[error("is a workbook (.xlsx, .xls, .ods) or an archive, not a text file: save the sheet as CSV")]
    Workbook,
    /// Gzip.
    #[error("is compressed with gzip: unpack it")]
    Compressed,
    /// Text that was copied from Markdown. In a table, the closing fence would become a row.
    #[error("begins with a Markdown code fence: remove the lines with ```")]
    Fenced,
}

/// Reads and decodes a file. `encoding` applies only if the file is not UTF-8 and has no byte-order mark, so one fleet
/// can mix UTF-8 files with spreadsheet exports.
///
/// # Errors
/// An I/O error, or `InvalidData` for a [`NoDocument`] or a file larger than `bytes_max`, which is not read at all.
pub fn read(path: &Path, bytes_max: u64, encoding: Option<TextEncoding>) -> io::Result<Zeroizing<String>> {
    decode(file::content(path, bytes_max)?, encoding).map_err(file::invalid)
}

/// Like [`read`], for a stream of unknown length.
///
/// # Errors
/// As [`read`].
pub fn read_stream(
    source: impl Read,
    bytes_max: u64,
    encoding: Option<TextEncoding>,
) -> io::Result<Zeroizing<String>> {
    decode(file::read_up_to(source, bytes_max, 0)?, encoding).map_err(file::invalid)
}

/// Like [`read`], for content that is already in memory.
///
/// # Errors
/// [`NoDocument`].
pub fn decode(
    bytes: Zeroizing<Vec<u8>>,
    given: Option<TextEncoding>,
) -> Result<Zeroizing<String>, NoDocument> {
    if let Some((_, kind)) = SIGNATURES.iter().find(|(signature, _)| bytes.starts_with(signature)) {
        return Err(*kind);
    }
    let mut text = decode_with(bytes, given.map(|it| it.0)).map_err(|error| match error {
        NotText::NotUtf8 { line } => NoDocument::NotUtf8 { line },
        error => NoDocument::Text(error),
    })?;
    if text.trim_start().starts_with("```") {
        return Err(NoDocument::Fenced);
    }
    // Spreadsheets on a Mac may end lines with CR alone.
    if !text.contains('\n') && text.contains('\r') {
        text = Zeroizing::new(text.replace('\r', "\n"));
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decoded(bytes: &[u8], encoding: Option<&str>) -> Result<String, NoDocument> {
        let encoding = encoding.map(|name| name.parse().unwrap());
        decode(Zeroizing::new(bytes.to_vec()), encoding).map(|text| text.to_string())
    }

    #[test]
    fn the_named_encoding_is_that_of_files_which_are_not_unicode() {
        assert_eq!(decoded(b"\xcc\xee\xf1\xea\xe2\xe0", Some("cp1251")).unwrap(), "Москва");
        assert_eq!(decoded(b"caf\xe9 \x80", Some("Windows-1252")).unwrap(), "café €");
        assert_eq!(decoded(b"\x95\x5c", Some("CP932")).unwrap(), "表");
        assert_eq!(decoded(b"\x1c\x04\n\0", Some("utf-16le")).unwrap(), "М\n");
        for encoding in [None, Some("windows-1251"), Some("utf-16le")] {
            for bytes in ["a,ж".as_bytes(), "\u{feff}a,ж".as_bytes(), b"\xfe\xff\0a\0,\x04\x36"] {
                assert_eq!(decoded(bytes, encoding).unwrap(), "a,ж", "{bytes:?} {encoding:?}");
            }
        }
        assert_eq!(decoded(b"a\0,\0\x36\x04", Some("utf-16le")).unwrap(), "a,ж");
        for encoding in [None, Some("windows-1251")] {
            assert_eq!(decoded(b"a\0,\0\x36\x04", encoding), Err(NoDocument::Text(NotText::NulByte)));
        }
        assert_eq!("ansi".parse::<TextEncoding>(), Err(UnknownEncoding));
    }

    #[test]
    fn binary_formats_are_named_in_the_error() {
        assert_eq!(decoded(b"name\r\na\r\ncaf\xe9\r\n", None), Err(NoDocument::NotUtf8 { line: 3 }));
        assert_eq!(
            decoded(b"a\x81", Some("shift_jis")),
            Err(NoDocument::Text(NotText::Damaged { encoding: "Shift_JIS" }))
        );
        assert_eq!(
            decoded(b"\xff\xfea\0b", None),
            Err(NoDocument::Text(NotText::Damaged { encoding: "UTF-16LE" }))
        );
        assert_eq!(decoded(b"PK\x03\x04\x14\0", Some("cp1252")), Err(NoDocument::Workbook));
    }

    #[test]
    fn a_code_fence_is_rejected() {
        assert_eq!(decoded(b"```csv\nname\npump-1\n```\n", None), Err(NoDocument::Fenced));
    }

    #[test]
    fn line_ends_keep_the_numbers_of_lines() {
        assert_eq!(decoded(b"a\rb\r", None).unwrap(), "a\nb\n");
    }

    #[test]
    fn a_file_over_the_limit_is_refused_by_its_length() {
        let file = tempfile::NamedTempFile::new().unwrap();
        // The file is far too large to fit in memory.
        file.as_file().set_len(1 << 40).unwrap();
        let error = read(file.path(), 1 << 39, None).unwrap_err();
        assert_eq!(error.to_string(), "must have at most 524288 MiB");
        std::fs::write(file.path(), "x".repeat(20_000)).unwrap();
        assert_eq!(read(file.path(), 20_000, None).unwrap().len(), 20_000);
        assert_eq!(read_stream(io::repeat(b'x').take(20_000), 20_000, None).unwrap().len(), 20_000);
        assert!(read_stream(io::repeat(b'x'), 20_000, None).is_err());
    }
}

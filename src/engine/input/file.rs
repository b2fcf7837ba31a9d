//! Reads secrets, certificates and keys from user-supplied paths.

use std::error::Error;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use zeroize::Zeroizing;

use super::{key, text};

/// Maximum size of a text, certificate or key file: about four times the size of a bundle of all public CAs.
const BYTES_MAX: u64 = 1024 * 1024;

/// Expands `~` and removes carriage returns. Shells do not expand `~` after `=`, nothing expands it in a configuration
/// file, and a shell profile with CRLF line endings appends a carriage return to each value. If the literal path
/// exists, it is used unchanged.
pub fn expand(path: &Path) -> PathBuf {
    let written = path.to_string_lossy();
    if written.contains('\r') && !path.exists() {
        return expand(Path::new(&written.replace('\r', "")));
    }
    let Ok(inside) = path.strip_prefix("~") else { return path.to_owned() };
    match std::env::home_dir().filter(|home| !home.as_os_str().is_empty()) {
        Some(home) if !Path::new("~").exists() => home.join(inside),
        _ => path.to_owned(),
    }
}

/// The text of a file, in UTF-8 or UTF-16, without a byte-order mark.
///
/// # Errors
/// An I/O error, or `InvalidData` with the reason.
pub fn text(path: &Path) -> io::Result<Zeroizing<String>> {
    text::decode(&open(path)?).map_err(invalid)
}

/// Reads a PEM or DER certificate file, and returns it as PEM.
///
/// # Errors
/// An I/O error, or `InvalidData` that says what the file contains instead.
pub fn certificates(path: &Path) -> io::Result<Zeroizing<String>> {
    key::certificates(&open(path)?).map_err(invalid)
}

/// Like [`certificates`], but returns only the certificate sections, ready for use with TLS.
///
/// # Errors
/// An I/O error, or `InvalidData` with the reason.
pub fn chain(path: &Path) -> io::Result<String> {
    key::chain(&open(path)?).map_err(invalid)
}

/// The private key of a file as PEM.
///
/// # Errors
/// An I/O error, or `InvalidData` that says what the file contains instead.
pub fn private_key(path: &Path) -> io::Result<Zeroizing<String>> {
    key::private_key(&open(path)?).map_err(invalid)
}

/// The whole content of a file, or of another source.
///
/// # Errors
/// An I/O error, or `InvalidData` if the content is too long.
pub fn read(source: impl Read) -> io::Result<Zeroizing<Vec<u8>>> {
    read_up_to(source, BYTES_MAX, 0)
}

fn open(path: &Path) -> io::Result<Zeroizing<Vec<u8>>> {
    content(path, BYTES_MAX)
}

/// Reads a file. An oversized regular file is rejected before any of it is read.
pub(super) fn content(path: &Path, bytes_max: u64) -> io::Result<Zeroizing<Vec<u8>>> {
    let file = std::fs::File::open(expand(path))?;
    let metadata = file.metadata()?;
    match metadata.is_file().then_some(metadata.len()) {
        Some(bytes) if bytes > bytes_max => Err(too_long(bytes_max)),
        bytes => read_up_to(file, bytes_max, bytes.unwrap_or_default()),
    }
}

/// Reads a source to its end. `bytes_expected` is a size hint, and `bytes_max` bounds the buffer.
///
/// # Errors
/// An I/O error, or `InvalidData` if the content is too long.
pub fn read_up_to(
    mut source: impl Read,
    bytes_max: u64,
    bytes_expected: u64,
) -> io::Result<Zeroizing<Vec<u8>>> {
    const STEP_BYTES_MIN: u64 = 8192;
    let mut content = Zeroizing::new(Vec::new());
    while content.len() as u64 <= bytes_max {
        let read = content.len() as u64;
        // One byte more than is expected or allowed shows whether the source ends there.
        let step = (bytes_expected + 1).max(read).max(STEP_BYTES_MIN).min(bytes_max + 1 - read);
        content.try_reserve_exact(usize::try_from(step).unwrap_or(usize::MAX))?;
        if (source.by_ref().take(step).read_to_end(&mut content)? as u64) < step {
            return Ok(content);
        }
    }
    Err(too_long(bytes_max))
}

fn too_long(bytes_max: u64) -> io::Error {
    const MIB: u64 = 1024 * 1024;
    match bytes_max.is_multiple_of(MIB) {
        true => invalid(format!("must have at most {} MiB", bytes_max / MIB)),
        false => invalid(format!("must have at most {bytes_max} bytes")),
    }
}

/// An `InvalidData` error with the given cause.
pub fn invalid(rule: impl Into<Box<dyn Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, rule)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_expand_a_tilde_and_drop_carriage_returns() {
        let home = std::env::home_dir().expect("whoever runs tests has a home");
        assert_eq!(expand(Path::new("~/rookery")), home.join("rookery"));
        assert_eq!(expand(Path::new("~rookery")), Path::new("~rookery"), "another user's");
        assert_eq!(expand(Path::new("data\r/admin.token")), Path::new("data/admin.token"));
        let directory = tempfile::tempdir().unwrap();
        let odd = directory.path().join("odd\r");
        std::fs::write(&odd, "x").unwrap();
        assert_eq!(expand(&odd), odd, "it exists");
    }

    #[test]
    fn a_file_that_is_too_long_is_refused_before_it_is_read_whole() {
        let error = read(io::repeat(b'x')).unwrap_err();
        assert!(error.to_string().contains("at most"), "{error}");
    }
}

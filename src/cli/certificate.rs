//! Reads certificate files for API requests.

use std::borrow::Cow;
use std::io;
use std::path::Path;

use rookery_engine::input::{file, key, pem};
use rookery_engine::verify::certificate::{is_authority, parse_pem};

use super::error::CliError;
use super::output::note;

/// Reads a file's certificates as PEM; `-` is standard input. Other content, such as a private key, is dropped so that
/// it never reaches the server.
///
/// # Errors
/// [`CliError`] if the file is unreadable or has no valid certificate.
pub fn read(path: &Path) -> Result<String, CliError> {
    let is_stream = path.to_str() == Some("-");
    let text = match is_stream {
        true => {
            file::read(io::stdin()).and_then(|content| key::certificates(&content).map_err(file::invalid))
        }
        false => file::certificates(path),
    };
    let failed = |error| match is_stream {
        true => CliError::Stream { stream: "standard input", error },
        false => CliError::reading(path)(error),
    };
    let text = text.map_err(failed)?;
    let found = pem::certificates(&text).map_err(|error| failed(file::invalid(error)))?;
    if let Cow::Owned(_) = found.text {
        let name = if is_stream { "standard input".into() } else { path.display().to_string() };
        note(&format!("{name} holds more than certificates; only the certificates are sent"));
    }
    Ok(found.text.into_owned())
}

/// As [`read`], for a client's certificate. Moves the leaf of a chain to the front, and warns if the file seems to
/// start with the wrong certificate.
///
/// # Errors
/// As [`read`]. Other problems are left to the server.
pub fn read_client(path: &Path) -> Result<String, CliError> {
    let text = read(path)?;
    let Ok((parsed, sorted)) = parse_pem(&text) else { return Ok(text) };
    let has_leaf = || pem::certificates(&text).is_ok_and(|all| all.ders.iter().any(|der| !is_authority(der)));
    if sorted == text && is_authority(&parsed.der) && has_leaf() {
        note(
            "warning: the first certificate is a CA that issued no other certificate in the file, so that CA is \
             registered; put the client's certificate first",
        );
    }
    Ok(sorted.into_owned())
}

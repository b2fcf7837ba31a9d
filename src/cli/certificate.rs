//! Certificates in files, for a request.

use std::borrow::Cow;
use std::io;
use std::path::Path;

use rookery_engine::input::{file, key, pem};

use super::error::CliError;
use super::output::note;

/// The certificates of a file; `-` is standard input. Whatever else the file holds, such as the private key, does not
/// leave this program.
///
/// # Errors
/// [`CliError`], which names the file and what it is instead.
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

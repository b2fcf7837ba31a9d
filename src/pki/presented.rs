//! The copy of the operator's server certificate that the local CLI pins.
//!
//! The copy omits the rest of the chain. With a public CA's certificate, the CLI would trust that CA's other customers.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;

use rookery_engine::input::pem;
use rustix::fs::{Mode, OFlags};

use super::{ServerIdentity, ServerPkiError, files};

const FILE: &str = "presented.pem";

/// Saves the leaf certificates of `identity` in the PKI directory, unless the copy is current.
pub fn save(directory: &Path, identity: &ServerIdentity) -> Result<(), ServerPkiError> {
    let leaf = |it: &ServerIdentity| it.key().cert.first().map(|leaf| pem::encode(pem::CERTIFICATE, leaf));
    let text: String = std::iter::once(identity).chain(identity.rsa()).filter_map(leaf).collect();
    let path = directory.join(FILE);
    if fs::read(&path).is_ok_and(|saved| saved == text.as_bytes()) {
        return Ok(());
    }
    files::create_directory(directory)?;
    files::write(&path, text.as_bytes(), files::PUBLIC)
        .or_else(|error| overwrite(&path, text.as_bytes()).map_err(|_| error))
}

/// Reuses the file's blocks, so that the CLI keeps working after a renewal on a full disk.
fn overwrite(path: &Path, content: &[u8]) -> io::Result<()> {
    let flags = OFlags::WRONLY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let mut file = File::from(rustix::fs::open(path, flags, Mode::empty())?);
    file.write_all(content)?;
    file.set_len(content.len() as u64)
}

/// Removes the copy, if there is one.
pub fn remove(directory: &Path) -> Result<(), ServerPkiError> {
    let path = directory.join(FILE);
    if !path.exists() {
        return Ok(());
    }
    fs::remove_file(&path).map_err(|error| ServerPkiError::File { action: "remove", path, error })
}

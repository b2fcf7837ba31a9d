//! Reads and atomically replaces small files, such as those in the PKI directory.

use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use super::ServerPkiError;

/// Mode of files that hold a private key.
pub const SECRET: u32 = 0o600;

/// Mode of files that hold certificates only.
pub const PUBLIC: u32 = 0o644;

/// Creates the directory (mode 0700) and its parents unless it exists.
pub fn create_directory(path: &Path) -> Result<(), ServerPkiError> {
    if path.is_dir() {
        return Ok(());
    }
    let created = fs::DirBuilder::new().recursive(true).mode(0o700).create(path);
    created.and_then(|()| sync_directory(&path.join(".."))).map_err(|error| ServerPkiError::File {
        action: "create",
        path: path.to_owned(),
        error,
    })
}

/// Makes the creation, renaming and removal of a directory's files durable.
pub fn sync_directory(path: &Path) -> io::Result<()> {
    fs::File::open(path)?.sync_all()
}

/// Renames a key that is about to be replaced to `NAME.unusable`, or to a numbered name if that file exists.
pub fn keep_unusable_key(path: &Path) -> Result<PathBuf, ServerPkiError> {
    let (mut kept, mut number) = (path.with_extension("key.unusable"), 1);
    while kept.exists() {
        number += 1;
        kept = path.with_extension(format!("key.unusable-{number}"));
    }
    let failed = |error| ServerPkiError::File { action: "rename", path: path.to_owned(), error };
    fs::rename(path, &kept).map_err(failed)?;
    Ok(kept)
}

/// Reads a whole file.
pub fn read(path: &Path) -> Result<Vec<u8>, ServerPkiError> {
    fs::read(path).map_err(|error| ServerPkiError::File { action: "read", path: path.to_owned(), error })
}

/// As [`replace`], with the path in its error.
pub fn write(path: &Path, content: &[u8], mode: u32) -> Result<(), ServerPkiError> {
    replace(path, content, mode).map_err(|error| ServerPkiError::File {
        action: "write",
        path: path.to_owned(),
        error,
    })
}

/// Writes a file so that after a crash it has the old content or the new one, never a part. It has `mode` from its
/// creation, so a key is never readable by others.
pub fn replace(path: &Path, content: &[u8], mode: u32) -> io::Result<()> {
    // The extension is appended, because a certificate and its key may be written at the same time.
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(".new");
    // A temporary file left by a crash may have a different mode.
    let _ = fs::remove_file(&temporary);
    let mut file = fs::OpenOptions::new().write(true).create_new(true).mode(mode).open(&temporary)?;
    let written = file.write_all(content).and_then(|()| file.sync_all());
    written.and_then(|()| fs::rename(&temporary, path)).inspect_err(|_| drop(fs::remove_file(&temporary)))?;
    path.parent().map_or(Ok(()), sync_directory)
}

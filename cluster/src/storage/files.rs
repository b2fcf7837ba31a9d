//! File helpers: crash-safe writes, and errors that include the file's path.

use std::fmt::Display;
use std::fs::{DirBuilder, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use rustix::io::Errno;
use tokio::runtime::{Handle, RuntimeFlavor};

use crate::interface::error::ClusterStartError;

/// Runs rare disk I/O from synchronous code that a task may call. The runtime's other tasks move to another thread
/// meanwhile, so a hanging disk stops only the caller. A single-threaded runtime cannot do that, so connection threads
/// must not call this.
pub fn block_in_place<T>(work: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(work),
        _ => work(),
    }
}

/// Writes `bytes` to a temporary file next to `path`, syncs, renames, syncs the directory.
///
/// # Errors
/// If the file cannot be written or synced.
pub fn write_atomically(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let temporary = path.with_extension("tmp");
    let mut file = File::create(&temporary)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    std::fs::rename(&temporary, path)?;
    sync_parent(path)
}

/// Makes the directory entry of `path` durable.
///
/// # Errors
/// If the parent cannot be opened or synced.
pub fn sync_parent(path: &Path) -> io::Result<()> {
    match path.parent() {
        Some(parent) => File::open(Path::new(".").join(parent))?.sync_all(),
        None => Ok(()),
    }
}

/// Durably creates a directory and its missing parents, with mode 0700.
///
/// # Errors
/// If a directory cannot be created or synced.
pub fn create_directory(path: &Path) -> io::Result<()> {
    let is_missing = |place: &&Path| !place.as_os_str().is_empty() && !place.exists();
    let missing: Vec<&Path> = path.ancestors().take_while(is_missing).collect();
    DirBuilder::new().recursive(true).mode(0o700).create(path)?;
    missing.into_iter().try_for_each(|created| match sync_parent(created) {
        // The parent of a data directory may be unreadable, or on a file system that cannot sync directories.
        Err(error)
            if matches!(error.kind(), io::ErrorKind::PermissionDenied | io::ErrorKind::InvalidInput) =>
        {
            Ok(())
        }
        synced => synced,
    })
}

/// The first of `<stem>-1`, `<stem>-2` and so on that does not exist in `directory`.
///
/// # Errors
/// If the directory cannot be searched.
pub fn unused_path(directory: &Path, stem: &str) -> io::Result<PathBuf> {
    let mut number = 1_u64;
    loop {
        let path = directory.join(format!("{stem}-{number}"));
        if !path.try_exists()? {
            return Ok(path);
        }
        number += 1;
    }
}

/// Builds a [`ClusterStartError::Io`].
pub(crate) fn io_error(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> ClusterStartError {
    let path = path.to_owned();
    move |source| ClusterStartError::Io { action, path, source }
}

/// The error for a file that does not hold what was written to it.
pub(crate) fn damaged_file(path: &Path, problem: impl Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("file {} is damaged: {problem}", path.display()))
}

/// Adds the path to an error about a file that must exist. A missing or short file counts as damaged.
pub(crate) fn file_error(path: &Path) -> impl FnOnce(io::Error) -> io::Error {
    move |error| match error.kind() {
        io::ErrorKind::NotFound => damaged_file(path, "missing"),
        io::ErrorKind::UnexpectedEof => damaged_file(path, "truncated"),
        kind => io::Error::new(kind, PathError { path: path.to_owned(), cause: error }),
    }
}

/// Makes the next read come from the device, because a cached copy would hide damage. Best effort.
pub(crate) fn evict_from_page_cache(file: &File) {
    #[cfg(target_os = "linux")]
    let _unsupported = rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed);
    #[cfg(not(target_os = "linux"))]
    let _unsupported = file;
}

pub(crate) fn read_array<const N: usize>(source: &mut impl Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    source.read_exact(&mut bytes)?;
    Ok(bytes)
}

/// Whether a read failed because of the file itself, and not for a reason such as a lack of file descriptors.
pub(crate) fn is_damage_or_bad_sector(error: &io::Error) -> bool {
    let cause = error.get_ref().and_then(|it| it.downcast_ref::<PathError>());
    error.kind() == io::ErrorKind::InvalidData
        || cause.is_some_and(|it| Errno::from_io_error(&it.cause) == Some(Errno::IO))
}

#[derive(Debug, thiserror::Error)]
#[error("{}: {cause}", path.display())]
struct PathError {
    path: PathBuf,
    cause: io::Error,
}

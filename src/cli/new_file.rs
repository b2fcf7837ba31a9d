//! Creates files that get their name only when they are complete, and never replace another file.

use std::fs::{File, Permissions};
use std::io::{self, ErrorKind};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, CWD};
use rustix::io::Errno;
use tempfile::TempPath;

use crate::durable::{parent_of, sync_parent};

/// The mode of a file that only its owner can read.
pub(crate) const PRIVATE_MODE: u32 = 0o600;

/// An unprivileged process can link an unnamed file only through this directory.
const OPEN_FILES: &str = "/proc/self/fd";

/// A file that is being written. Dropping the value discards the file.
pub(crate) struct NewFile {
    file: File,
    path: PathBuf,
    /// `None` if the file has no name yet, so that even SIGKILL leaves nothing behind.
    temporary: Option<TempPath>,
}

impl NewFile {
    /// Opens the future `path` for reading and writing. Fails if `path` exists.
    pub(crate) fn create(path: &Path, mode: u32) -> io::Result<Self> {
        require_absent(path)?;
        match open_unnamed(parent_of(path), mode) {
            Ok(file) if Path::new(OPEN_FILES).is_dir() => {
                Ok(Self { file, path: path.to_owned(), temporary: None })
            }
            Err(error @ (Errno::NOENT | Errno::ACCESS | Errno::ROFS)) => Err(error.into()),
            _ => Self::with_temporary_name(path, mode),
        }
    }

    /// The fallback for file systems without `O_TMPFILE`, such as NFS.
    fn with_temporary_name(path: &Path, mode: u32) -> io::Result<Self> {
        let mut builder = tempfile::Builder::new();
        builder.prefix("rookery-").suffix(".unfinished").permissions(Permissions::from_mode(mode));
        let (file, temporary) = builder.tempfile_in(parent_of(path))?.into_parts();
        Ok(Self { file, path: path.to_owned(), temporary: Some(temporary) })
    }

    pub(crate) fn file(&self) -> &File {
        &self.file
    }

    /// Syncs the file and gives it its name. Fails if another file has taken the name meanwhile.
    pub(crate) fn finish(self) -> io::Result<()> {
        let Self { file, path, temporary } = self;
        file.sync_all()?;
        if let Some(temporary) = temporary {
            if let Err(failure) = temporary.persist_noclobber(&path) {
                // Mounted object stores support only a plain rename.
                require_absent(&path)?;
                failure.path.persist(&path)?;
            }
        } else {
            let source = format!("{OPEN_FILES}/{}", file.as_raw_fd());
            rustix::fs::linkat(CWD, source, CWD, &path, AtFlags::SYMLINK_FOLLOW)?;
            // Makes the new link count durable.
            file.sync_all()?;
        }
        sync_parent(&path)
    }
}

#[cfg(target_os = "linux")]
fn open_unnamed(directory: &Path, mode: u32) -> Result<File, Errno> {
    use rustix::fs::{Mode, OFlags};
    let flags = OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC;
    rustix::fs::open(directory, flags, Mode::from_raw_mode(mode)).map(File::from)
}

#[cfg(not(target_os = "linux"))]
fn open_unnamed(_directory: &Path, _mode: u32) -> Result<File, Errno> {
    Err(Errno::NOTSUP)
}

fn require_absent(path: &Path) -> io::Result<()> {
    match path.symlink_metadata() {
        Ok(_) => Err(Errno::EXIST.into()),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::io::Write as _;

    use super::*;

    #[test]
    fn only_the_first_finished_file_gets_the_name() {
        for create in [NewFile::create, NewFile::with_temporary_name] {
            let directory = tempfile::tempdir().unwrap();
            let path = directory.path().join("fleet.yaml");
            let [first, second, dropped] = ["first", "second", "dropped"].map(|text| {
                let new = create(&path, PRIVATE_MODE).unwrap();
                new.file().write_all(text.as_bytes()).unwrap();
                new
            });
            drop(dropped);
            assert!(!path.exists());
            first.finish().unwrap();
            assert_eq!(second.finish().unwrap_err().kind(), ErrorKind::AlreadyExists);
            assert_eq!(fs::read_to_string(&path).unwrap(), "first");
            assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, PRIVATE_MODE);
            assert_eq!(directory.path().read_dir().unwrap().count(), 1);
        }
    }
}

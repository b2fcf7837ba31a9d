//! Creates files that get their name only when they are complete, and never replace another file.

use std::fs::{self, File, Permissions};
use std::io::{self, ErrorKind, Write as _};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, CWD, Mode, OFlags};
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
        Self::open(path, mode)
    }

    fn open(path: &Path, mode: u32) -> io::Result<Self> {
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
        let mut builder = temporary_names();
        builder.permissions(Permissions::from_mode(mode));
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
            // Mounted object stores cannot read a file that is open for writing.
            drop(file);
            move_into_place(temporary, &path)?;
        } else {
            link_into_place(&file, &path)?;
        }
        sync_parent(&path)
    }
}

fn temporary_names() -> tempfile::Builder<'static, 'static> {
    let mut builder = tempfile::Builder::new();
    builder.prefix("rookery-").suffix(".unfinished");
    builder
}

/// Names an unnamed file. File watchers wait for `IN_MOVED_TO` or `IN_CLOSE_WRITE`, and a link alone raises neither.
fn link_into_place(file: &File, path: &Path) -> io::Result<()> {
    let source = format!("{OPEN_FILES}/{}", file.as_raw_fd());
    let link = |name: &Path| Ok(rustix::fs::linkat(CWD, &source, CWD, name, AtFlags::SYMLINK_FOLLOW)?);
    if is_append_only(parent_of(path)) {
        // A temporary name could never be removed.
        link(path)?;
    } else {
        move_into_place(temporary_names().make_in(parent_of(path), link)?.into_temp_path(), path)?;
    }
    // Best effort: a watcher may already have moved the file away.
    let flags = OFlags::WRONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    drop(rustix::fs::open(path, flags, Mode::empty()));
    // Makes the new link count durable.
    file.sync_all()
}

/// Whether a file in `directory` can be read while it is open for writing. Some mounted object stores cannot.
pub(crate) fn can_read_back(directory: &Path) -> io::Result<bool> {
    let probe = NewFile::open(&directory.join("probe"), PRIVATE_MODE)?;
    probe.file().write_all(b"?")?;
    Ok(probe.file().read_exact_at(&mut [0], 0).is_ok())
}

/// Uses the safest operation that the file system has. Mounted object stores have no links, and some cannot rename.
fn move_into_place(temporary: TempPath, path: &Path) -> io::Result<()> {
    let Err(failure) = temporary.persist_noclobber(path) else { return Ok(()) };
    require_absent(path)?;
    let Err(failure) = failure.path.persist(path) else { return Ok(()) };
    match failure.error.kind() {
        ErrorKind::Unsupported | ErrorKind::PermissionDenied | ErrorKind::CrossesDevices => {
            copy_to_new_file(&failure.path, path)
        }
        _ => Err(failure.error),
    }
}

/// Not atomic: if the process is killed meanwhile, `to` can be incomplete.
fn copy_to_new_file(from: &Path, to: &Path) -> io::Result<()> {
    let mut source = File::open(from)?;
    let mode = source.metadata()?.permissions().mode();
    let mut target = File::options().write(true).create_new(true).mode(mode).open(to)?;
    io::copy(&mut source, &mut target).and_then(|_| target.sync_all()).inspect_err(|_| {
        // The copy's error is the one to report.
        let _ = fs::remove_file(to);
    })
}

#[cfg(target_os = "linux")]
fn open_unnamed(directory: &Path, mode: u32) -> Result<File, Errno> {
    let flags = OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC;
    rustix::fs::open(directory, flags, Mode::from_raw_mode(mode)).map(File::from)
}

#[cfg(not(target_os = "linux"))]
fn open_unnamed(_directory: &Path, _mode: u32) -> Result<File, Errno> {
    Err(Errno::NOTSUP)
}

/// Whether the directory has the attribute of `chattr +a`.
#[cfg(target_os = "linux")]
fn is_append_only(directory: &Path) -> bool {
    rustix::fs::statx(CWD, directory, AtFlags::empty(), rustix::fs::StatxFlags::empty())
        .is_ok_and(|found| found.stx_attributes.contains(rustix::fs::StatxAttributes::APPEND))
}

#[cfg(not(target_os = "linux"))]
fn is_append_only(_directory: &Path) -> bool {
    false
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
    use super::*;

    #[test]
    fn the_probe_passes_on_a_local_disk_and_leaves_no_file() {
        let directory = tempfile::tempdir().unwrap();
        assert!(can_read_back(directory.path()).unwrap());
        assert_eq!(directory.path().read_dir().unwrap().count(), 0);
    }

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

    /// A temporary file on another file system can be neither linked nor renamed, as on some mounted object stores.
    #[cfg(target_os = "linux")]
    #[test]
    fn a_file_that_cannot_be_renamed_is_copied() {
        let (elsewhere, directory) =
            (tempfile::tempdir_in("/dev/shm").unwrap(), tempfile::tempdir().unwrap());
        let path = directory.path().join("fleet.yaml");
        let new = NewFile::with_temporary_name(&elsewhere.path().join("fleet.yaml"), PRIVATE_MODE).unwrap();
        new.file().write_all(b"complete").unwrap();
        NewFile { path: path.clone(), ..new }.finish().unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "complete");
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, PRIVATE_MODE);
        assert_eq!(elsewhere.path().read_dir().unwrap().count(), 0);
    }

    #[test]
    fn a_failed_copy_leaves_no_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("fleet.yaml");
        assert_eq!(copy_to_new_file(directory.path(), &path).unwrap_err().kind(), ErrorKind::IsADirectory);
        assert!(!path.exists());
    }
}

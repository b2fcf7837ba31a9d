//! The owners of files. A service has a user of its own, and its commands are often run by root: what root writes into
//! the service's directory must be the service's, or its next start cannot read it.

use std::fs;
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, lchown};
use std::path::Path;

/// A user and a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileOwner {
    user: u32,
    group: u32,
}

impl FileOwner {
    /// The owner of a directory, or of the nearest one above it that exists.
    ///
    /// # Errors
    /// Those of the file system.
    pub fn of(directory: &Path) -> io::Result<FileOwner> {
        let absolute = std::path::absolute(directory)?;
        for place in absolute.ancestors() {
            match fs::metadata(place) {
                Ok(found) => return Ok(FileOwner { user: found.uid(), group: found.gid() }),
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }
        Err(io::ErrorKind::NotFound.into())
    }

    /// As [`Self::of`], of a data directory with a storage in it. The top of a volume often belongs to root while the
    /// node gets in by its group; then the storage shows which user the node runs as.
    ///
    /// # Errors
    /// Those of the file system.
    pub fn of_node(data_dir: &Path, storage: &Path) -> io::Result<FileOwner> {
        let owner = Self::of(data_dir)?;
        match owner.user {
            0 => Self::of(storage),
            _ => Ok(owner),
        }
    }

    /// Gives a file, or a directory with all that is in it, to the owner. Follows no links. Only root writes for
    /// others, so for other users it does nothing.
    ///
    /// # Errors
    /// Those of the file system.
    pub fn take(self, path: &Path) -> io::Result<()> {
        if !rustix::process::geteuid().is_root() {
            return Ok(());
        }
        let found = match fs::symlink_metadata(path) {
            // A node that runs removes files of its own.
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            found => found?,
        };
        if found.is_dir() {
            for entry in fs::read_dir(path)? {
                self.take(&entry?.path())?;
            }
        } else if found.nlink() > 1 {
            // None of our files has a second hard link; a file that has one may be a trap for root.
            return Ok(());
        }
        match (found.uid(), found.gid()) == (self.user, self.group) {
            true => Ok(()),
            false => lchown(path, Some(self.user), Some(self.group)),
        }
    }

    /// Makes a directory for the owner only, with those above it that are missing.
    ///
    /// # Errors
    /// Those of the file system.
    pub fn make_directory(self, path: &Path) -> io::Result<()> {
        match fs::metadata(path) {
            Ok(found) if found.is_dir() => return Ok(()),
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        if let Some(parent) = path.parent().filter(|parent| !parent.as_os_str().is_empty()) {
            self.make_directory(parent)?;
        }
        fs::DirBuilder::new().mode(0o700).create(path)?;
        self.take(path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn owner(path: &Path) -> (u32, u32) {
        let found = fs::symlink_metadata(path).unwrap();
        (found.uid(), found.gid())
    }

    #[test]
    fn what_root_writes_is_given_to_whose_directory_it_is() {
        if !rustix::process::geteuid().is_root() {
            // The line of `tests/harness/src/skip.rs`, which this package does not depend on.
            let line = b"\nnot checked: storage::ownership, because only root writes for others\n";
            return io::Write::write_all(&mut io::stderr(), line).unwrap();
        }
        let dir = tempfile::tempdir().unwrap();
        let (data_dir, outside) = (dir.path().join("data"), dir.path().join("outside"));
        fs::create_dir(&data_dir).unwrap();
        fs::write(&outside, "").unwrap();
        lchown(&data_dir, Some(10_001), Some(10_002)).unwrap();
        let service = FileOwner::of_node(&data_dir, &data_dir.join("raft")).unwrap();
        let inner = data_dir.join("raft/log");
        assert_eq!(FileOwner::of(&inner).unwrap(), service, "nothing of it is there yet");
        service.make_directory(&inner).unwrap();
        assert_eq!((owner(&data_dir.join("raft")), owner(&inner)), ((10_001, 10_002), (10_001, 10_002)));
        fs::write(inner.join("file"), "").unwrap();
        std::os::unix::fs::symlink(&outside, inner.join("link")).unwrap();
        fs::hard_link(&outside, inner.join("second")).unwrap();
        service.take(&data_dir).unwrap();
        assert_eq!(
            (owner(&inner.join("file")), owner(&inner.join("link"))),
            ((10_001, 10_002), (10_001, 10_002))
        );
        assert_eq!(owner(&outside), (0, 0), "neither by a link nor by a second name");
        // A volume of Kubernetes: its top belongs to root.
        lchown(&data_dir, Some(0), Some(10_002)).unwrap();
        assert_eq!(FileOwner::of_node(&data_dir, &data_dir.join("raft")).unwrap(), service);
    }
}

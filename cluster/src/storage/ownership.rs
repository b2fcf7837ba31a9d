//! File ownership. The service runs as its own user, but operators often run commands as root. Files that root writes
//! into the data directory must belong to the service's user, or the node cannot read them at its next start.

use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt as _, lchown};
use std::path::Path;

/// A user and a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileOwner {
    user: u32,
    group: u32,
}

impl FileOwner {
    /// The owner of a directory, or of its nearest existing ancestor.
    ///
    /// # Errors
    /// If the metadata cannot be read.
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

    /// The user that a node runs as: the owner of `data_dir`, or of `storage` if root owns `data_dir`. The mount point
    /// of a volume often belongs to root, and the node has access through its group.
    ///
    /// # Errors
    /// If the metadata cannot be read.
    pub fn of_node(data_dir: &Path, storage: &Path) -> io::Result<FileOwner> {
        let owner = Self::of(data_dir)?;
        match owner.user {
            0 => Self::of(storage),
            _ => Ok(owner),
        }
    }

    /// Recursively changes the owner of `path`, without following symlinks. Does nothing unless run as root.
    ///
    /// # Errors
    /// If a directory cannot be read, or an owner cannot be changed.
    pub fn take(self, path: &Path) -> io::Result<()> {
        if !rustix::process::geteuid().is_root() {
            return Ok(());
        }
        let found = match fs::symlink_metadata(path) {
            // A running node may delete files concurrently.
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            found => found?,
        };
        if found.is_dir() {
            for entry in fs::read_dir(path)? {
                self.take(&entry?.path())?;
            }
        } else if found.nlink() > 1 {
            // Our files have no extra hard links. Such a link could trick root into giving away another file.
            return Ok(());
        }
        match (found.uid(), found.gid()) == (self.user, self.group) {
            true => Ok(()),
            false => lchown(path, Some(self.user), Some(self.group)),
        }
    }

    /// Creates a directory and its missing parents, with mode 0700 and this owner.
    ///
    /// # Errors
    /// If a directory cannot be created, or its owner cannot be changed.
    pub fn make_directory(self, path: &Path) -> io::Result<()> {
        match fs::metadata(path) {
            Ok(found) if found.is_dir() => return Ok(()),
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        if let Some(parent) = path.parent().filter(|parent| !parent.as_os_str().is_empty()) {
            self.make_directory(parent)?;
        }
        super::files::create_directory(path)?;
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
    fn files_written_by_root_get_the_owner_of_the_directory() {
        if !rustix::process::geteuid().is_root() {
            // Prints the same line as `tests/harness/src/skip.rs`, which this package does not depend on.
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
        // Root owns the mount point of a Kubernetes volume.
        lchown(&data_dir, Some(0), Some(10_002)).unwrap();
        assert_eq!(FileOwner::of_node(&data_dir, &data_dir.join("raft")).unwrap(), service);
    }
}

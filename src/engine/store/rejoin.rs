//! The `rejoin` marker file, which makes a node whose data conflicts with its cluster join again as a new node.
//!
//! The old storage is moved aside rather than deleted, because it holds changes that no other node has.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use rookery_cluster::{StoppedNode, sync_parent, unused_path};

use super::STORAGE_DIRECTORY;
use super::error::OpenError;
use super::markers::{self, StartMarker};

const MARKER: StartMarker = StartMarker::Rejoin;

/// Marks the directory of a node, which may be running.
///
/// # Errors
/// If the marker cannot be written. `NotFound` if this is not the data directory of a node.
pub fn mark(data_dir: &Path) -> io::Result<()> {
    if !data_dir.join(STORAGE_DIRECTORY).is_dir() {
        let reason = format!("it holds no {STORAGE_DIRECTORY}/, so it is not the data directory of a node");
        return Err(io::Error::new(io::ErrorKind::NotFound, reason));
    }
    MARKER.write(
        data_dir,
        &format!("the next start keeps {STORAGE_DIRECTORY}/ aside and joins as a new node\n"),
    )
}

/// Whether the marker exists.
///
/// # Errors
/// If the directory cannot be read.
pub fn is_marked(data_dir: &Path) -> io::Result<bool> {
    MARKER.exists(data_dir)
}

/// Moves the storage aside, then removes the marker. Returns the storage's new path, or `None` if an interrupted
/// attempt has already moved it.
///
/// # Errors
/// If a node runs in the directory, or disk I/O fails. The next start tries again.
pub fn set_aside(data_dir: &Path) -> io::Result<Option<PathBuf>> {
    let storage = data_dir.join(STORAGE_DIRECTORY);
    let mut moved = None;
    let lock = storage.try_exists()?.then(|| StoppedNode::lock(&storage)).transpose();
    let lock = lock.map_err(|error| io::Error::other(OpenError::with_remedy(error, &storage)))?;
    if lock.is_some() && is_marked(data_dir)? {
        let aside = unused_path(data_dir, &format!("{STORAGE_DIRECTORY}.aside"))?;
        // A symlink must keep leading to its disk, and a mount point cannot be renamed.
        let stays = storage.is_symlink() || markers::is_half_moved(&storage)?;
        moved = match stays || fs::rename(&storage, &aside).is_err() {
            true => MARKER.set_aside_within(&storage)?,
            false => Some(aside),
        };
    }
    sync_parent(&storage)?;
    MARKER.remove(data_dir)?;
    Ok(moved)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_storage_of_a_marked_directory_is_kept() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(mark(dir.path()).unwrap_err().kind(), io::ErrorKind::NotFound);
        for round in 1..=2 {
            let storage = dir.path().join(STORAGE_DIRECTORY);
            fs::create_dir(&storage).unwrap();
            fs::write(storage.join("identity.json"), round.to_string()).unwrap();
            assert!(!is_marked(dir.path()).unwrap());
            mark(dir.path()).unwrap();
            assert!(is_marked(dir.path()).unwrap());
            let aside = set_aside(dir.path()).unwrap().unwrap();
            assert_eq!(fs::read_to_string(aside.join("identity.json")).unwrap(), round.to_string());
            assert!(!storage.exists() && !is_marked(dir.path()).unwrap());
        }
        fs::write(dir.path().join("rejoin"), "").unwrap();
        assert_eq!(set_aside(dir.path()).unwrap(), None, "cut off before the mark was taken away");
        assert!(!is_marked(dir.path()).unwrap());
    }
}

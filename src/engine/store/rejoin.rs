//! The `rejoin` marker file, which makes a node whose data conflicts with its cluster join again as a new node.
//!
//! The old storage is moved aside rather than deleted, because it holds changes that no other node has.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use super::STORAGE_DIRECTORY;

/// The file, in the data directory.
const FILE: &str = "rejoin";

/// Marks the directory of a node, which may be running.
///
/// # Errors
/// If the marker cannot be written. `NotFound` if this is not the data directory of a node.
pub fn mark(data_dir: &Path) -> io::Result<()> {
    if !data_dir.join(STORAGE_DIRECTORY).is_dir() {
        let reason = format!("it holds no {STORAGE_DIRECTORY}/, so it is not the data directory of a node");
        return Err(io::Error::new(io::ErrorKind::NotFound, reason));
    }
    let file = data_dir.join(FILE);
    fs::write(&file, format!("the next start keeps {STORAGE_DIRECTORY}/ aside and joins as a new node\n"))?;
    fs::File::open(&file)?.sync_all()?;
    fs::File::open(data_dir)?.sync_all()
}

/// Whether the marker exists.
///
/// # Errors
/// If the directory cannot be read.
pub fn is_marked(data_dir: &Path) -> io::Result<bool> {
    data_dir.join(FILE).try_exists()
}

/// Moves the storage aside, then removes the marker. Returns the storage's new path, or `None` if an interrupted
/// attempt has already moved it.
///
/// # Errors
/// If disk I/O fails. The next start tries again.
pub fn set_aside(data_dir: &Path) -> io::Result<Option<PathBuf>> {
    let storage = data_dir.join(STORAGE_DIRECTORY);
    let mut moved = None;
    if storage.try_exists()? {
        let mut number = 1;
        let mut aside = data_dir.join(format!("{STORAGE_DIRECTORY}.aside-{number}"));
        while aside.try_exists()? {
            number += 1;
            aside = data_dir.join(format!("{STORAGE_DIRECTORY}.aside-{number}"));
        }
        fs::rename(&storage, &aside)?;
        moved = Some(aside);
    }
    fs::File::open(data_dir)?.sync_all()?;
    fs::remove_file(data_dir.join(FILE))?;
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
        fs::write(dir.path().join(FILE), "").unwrap();
        assert_eq!(set_aside(dir.path()).unwrap(), None, "cut off before the mark was taken away");
        assert!(!is_marked(dir.path()).unwrap());
    }
}

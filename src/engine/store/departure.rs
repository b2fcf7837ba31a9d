//! The `departed` marker file, which records that a node has permanently left its cluster.
//!
//! A removed node's ID is never accepted again, so its data is useless. The marker makes the next start wipe the
//! storage and join as a new node. Without the marker, the node would wait forever.

use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use rookery_cluster::FileOwner;

use super::STORAGE_DIRECTORY;

/// The file, in the data directory.
const FILE: &str = "departed";

fn path(data_dir: &Path) -> PathBuf {
    data_dir.join(FILE)
}

/// Creates the marker. The node's name is only used in the file's explanatory text.
///
/// # Errors
/// If the marker cannot be written.
pub fn mark(data_dir: &Path, node: &str) -> io::Result<()> {
    let text = format!(
        "node {node} left its cluster; its next start empties {STORAGE_DIRECTORY}/ and joins as a new node\n"
    );
    write(data_dir, text.as_bytes())
}

fn write(data_dir: &Path, text: &[u8]) -> io::Result<()> {
    let file = path(data_dir);
    remove(&file)?;
    // `create_new` keeps root from following a symlink that the service's user has planted.
    let mut new = fs::File::create_new(&file)?;
    new.write_all(text)?;
    new.sync_all()?;
    FileOwner::of_node(data_dir, &data_dir.join(STORAGE_DIRECTORY))?.take(&file)?;
    fs::File::open(data_dir)?.sync_all()
}

fn remove(file: &Path) -> io::Result<()> {
    match fs::remove_file(file) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// A removed marker, which can be put back.
#[must_use]
pub(super) struct RemovedMarker {
    data_dir: PathBuf,
    text: Option<Vec<u8>>,
}

/// Removes the marker, if there is one, before a restore or recovery replaces the node's state.
pub(super) fn lift(data_dir: &Path) -> io::Result<RemovedMarker> {
    let file = path(data_dir);
    let text = match fs::read(&file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        text => Some(text?),
    };
    if text.is_some() {
        remove(&file)?;
        fs::File::open(data_dir)?.sync_all()?;
    }
    Ok(RemovedMarker { data_dir: data_dir.to_owned(), text })
}

impl RemovedMarker {
    /// Restores the marker after a failure that left the old state in place.
    pub(super) fn put_back(self) -> io::Result<()> {
        self.text.map_or(Ok(()), |text| write(&self.data_dir, &text))
    }
}

/// If the marker exists, wipes the storage and then removes the marker. Returns whether it existed.
///
/// # Errors
/// If a file cannot be removed. The next start tries again.
pub fn clean(data_dir: &Path) -> io::Result<bool> {
    let file = path(data_dir);
    if !file.try_exists()? {
        return Ok(false);
    }
    // Keep the directory itself, which may be a mount point or a symlink.
    let storage = data_dir.join(STORAGE_DIRECTORY);
    if storage.try_exists()? {
        for entry in fs::read_dir(&storage)? {
            let entry = entry?;
            match entry.file_type()?.is_dir() {
                true => fs::remove_dir_all(entry.path())?,
                false => fs::remove_file(entry.path())?,
            }
        }
        fs::File::open(&storage)?.sync_all()?;
    }
    fs::remove_file(&file)?;
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_storage_of_a_marked_directory_is_wiped() {
        let dir = tempfile::tempdir().unwrap();
        let storage = dir.path().join(STORAGE_DIRECTORY);
        fs::create_dir(&storage).unwrap();
        fs::write(storage.join("identity.json"), "{}").unwrap();
        fs::write(dir.path().join("admin.token"), "secret").unwrap();
        assert!(!clean(dir.path()).unwrap());
        assert!(storage.exists());
        mark(dir.path(), "n4").unwrap();
        assert!(clean(dir.path()).unwrap());
        assert_eq!(storage.read_dir().unwrap().count(), 0);
        assert!(dir.path().join("admin.token").exists());
        assert!(!clean(dir.path()).unwrap());
        mark(dir.path(), "n4").unwrap();
        lift(dir.path()).unwrap().put_back().unwrap();
        assert!(path(dir.path()).exists());
        let _stays_away = lift(dir.path()).unwrap();
        assert!(!clean(dir.path()).unwrap());
    }
}

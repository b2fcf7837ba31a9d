//! The mark of a node that has left its cluster for good, in its data directory.
//!
//! A removed node is never accepted again under its identifier, so what it stored is of no use to it. The mark says
//! that the directory may be emptied: started again, the node joins as a new one. Without the mark it would wait for
//! ever.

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

/// Marks the directory of a node that was removed from its cluster; `node` is its name, for people.
///
/// # Errors
/// Those of the file system.
pub fn mark(data_dir: &Path, node: &str) -> io::Result<()> {
    let text =
        format!("node {node} left its cluster; its next start empties {STORAGE_DIRECTORY}/ and joins anew\n");
    write(data_dir, text.as_bytes())
}

fn write(data_dir: &Path, text: &[u8]) -> io::Result<()> {
    let file = path(data_dir);
    remove(&file)?;
    // Root must not write where a link of the service's user leads.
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

/// A mark that was removed.
#[must_use]
pub(super) struct Lifted {
    data_dir: PathBuf,
    text: Option<Vec<u8>>,
}

/// Removes the mark, if there is one: the directory is about to get a state that is not a departed node's.
pub(super) fn lift(data_dir: &Path) -> io::Result<Lifted> {
    let file = path(data_dir);
    let text = match fs::read(&file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        text => Some(text?),
    };
    if text.is_some() {
        remove(&file)?;
        fs::File::open(data_dir)?.sync_all()?;
    }
    Ok(Lifted { data_dir: data_dir.to_owned(), text })
}

impl Lifted {
    /// Marks the directory again: its state is the old one.
    pub(super) fn put_back(self) -> io::Result<()> {
        self.text.map_or(Ok(()), |text| write(&self.data_dir, &text))
    }
}

/// Empties a directory that has the mark, and removes the mark last. Returns whether there was one.
///
/// # Errors
/// Those of the file system; the next start continues the work.
pub fn clean(data_dir: &Path) -> io::Result<bool> {
    let file = path(data_dir);
    if !file.try_exists()? {
        return Ok(false);
    }
    // The directory itself stays: it may be a disk of its own, or a link to one.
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
    fn only_a_marked_directory_is_emptied_and_only_of_what_the_cluster_gave() {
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

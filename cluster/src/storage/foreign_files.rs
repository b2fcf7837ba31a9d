//! Moves entries that other programs have left in an LSM tree's directory out of the library's way.
//!
//! `lsm-tree` fails on anything in `tables/` that is not a table, such as an NFS client's `.nfs…` file or a NAS's
//! `@eaDir`. It also deletes every file beside its manifest whose name begins with `v`. Entries that the library skips
//! stay where they are, because a move can fail.

use std::fs::{self, DirEntry};
use std::io;
use std::path::{Path, PathBuf};

use lsm_tree::file::TABLES_FOLDER;

use super::files::{create_directory, unused_path};

/// The directory within the tree for entries that cannot leave the tree's file system.
const ASIDE_IN_TREE: &str = "foreign";

/// Whether the library could have created this entry of `tables/`. Tables are files that are named by a number.
pub(crate) fn is_table(entry: &DirEntry) -> bool {
    entry.file_name().to_str().is_some_and(|name| name.parse::<u64>().is_ok()) && !is_directory(entry)
}

fn is_directory(entry: &DirEntry) -> bool {
    entry.file_type().is_ok_and(|kind| kind.is_dir())
}

/// The library skips these entries of `tables/`.
fn is_macos_metadata(entry: &DirEntry) -> bool {
    entry.file_name() == ".DS_Store" || entry.file_name().to_string_lossy().starts_with("._")
}

fn passes_for_manifest(entry: &DirEntry) -> bool {
    entry.file_name().to_string_lossy().strip_prefix('v').is_some_and(|rest| rest.parse::<u64>().is_err())
        && !is_directory(entry)
}

/// Moves the foreign entries of the tree in `directory` into `aside`, each under a name that is not taken there.
pub(crate) fn move_aside(directory: &Path, aside: &Path) -> io::Result<()> {
    let mut foreign = entries(&directory.join(TABLES_FOLDER))?;
    foreign.retain(|entry| !is_table(entry) && !is_macos_metadata(entry));
    foreign.extend(entries(directory)?.into_iter().filter(passes_for_manifest));
    for entry in foreign {
        let from = entry.path();
        let moved = match move_into(&entry, aside) {
            Err(error) if error.kind() == io::ErrorKind::CrossesDevices => {
                move_into(&entry, &directory.join(ASIDE_IN_TREE))
            }
            moved => moved,
        };
        let to = moved.map_err(|error| {
            io::Error::other(format!(
                "{} does not belong to the queues, and cannot be moved: {error}",
                from.display()
            ))
        })?;
        tracing::warn!(from = %from.display(), to = %to.display(), "moved an entry that does not belong to the queues");
    }
    Ok(())
}

/// Returns the entry's new path.
fn move_into(entry: &DirEntry, directory: &Path) -> io::Result<PathBuf> {
    create_directory(directory)?;
    let to = unused_path(directory, &entry.file_name().to_string_lossy())?;
    fs::rename(entry.path(), &to).map(|()| to)
}

fn entries(directory: &Path) -> io::Result<Vec<DirEntry>> {
    match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        entries => entries?.collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(directory: &Path) -> Vec<String> {
        let entries = entries(directory).unwrap();
        let mut names: Vec<_> = entries.iter().map(|it| it.file_name().into_string().unwrap()).collect();
        names.sort();
        names
    }

    /// A stray file among the tables had stopped all queues of a single node.
    #[test]
    fn foreign_entries_are_moved_and_none_is_replaced() {
        let root = tempfile::tempdir().unwrap();
        let (tree, aside) = (root.path().join("state"), root.path().join("foreign"));
        move_aside(&tree, &aside).unwrap();
        assert!(!aside.exists());
        for _ in 0..2 {
            fs::create_dir_all(tree.join("tables/@eaDir/7")).unwrap();
            for name in ["current", "notes", "v3", "v3.bak", "tables/7", "tables/.nfs01"] {
                fs::write(tree.join(name), name).unwrap();
            }
            move_aside(&tree, &aside).unwrap();
        }
        assert_eq!(names(&tree), ["current", "notes", "tables", "v3"]);
        assert_eq!(names(&tree.join("tables")), ["7"]);
        assert_eq!(names(&aside), [".nfs01-1", ".nfs01-2", "@eaDir-1", "@eaDir-2", "v3.bak-1", "v3.bak-2"]);
    }

    /// With `queues` linked to another disk, entries that had been harmless stopped all queues.
    #[test]
    #[cfg(target_os = "linux")]
    fn harmless_entries_stay_and_a_tree_on_another_file_system_keeps_the_others_inside() {
        let (tree, other_disk) = (tempfile::tempdir().unwrap(), tempfile::tempdir_in("/dev/shm").unwrap());
        let tree = tree.path();
        for name in ["tables", "vault"] {
            fs::create_dir(tree.join(name)).unwrap();
        }
        for name in ["v3.bak", "tables/.DS_Store", "tables/._7", "tables/.nfs01"] {
            fs::write(tree.join(name), name).unwrap();
        }
        move_aside(tree, other_disk.path()).unwrap();
        assert_eq!(names(tree), ["foreign", "tables", "vault"]);
        assert_eq!(names(&tree.join("tables")), [".DS_Store", "._7"]);
        assert_eq!(names(&tree.join("foreign")), [".nfs01-1", "v3.bak-1"]);
    }
}

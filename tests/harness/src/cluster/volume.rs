//! Snapshots and restores a node's data directory.

use std::{
    fs,
    path::{Path, PathBuf},
};

use super::{Cluster, name};

/// The folder with the CA.
const READ_BY_CLIENTS: &str = "pki";

impl Cluster {
    /// Takes a point-in-time copy of a node's data directory, replacing the previous copy. The node may be running.
    pub fn copy_volume(&self, node: usize) {
        let copy = self.copy_path(node);
        if copy.exists() {
            fs::remove_dir_all(&copy).expect("an old copy can be removed");
        }
        let runs = self.node(node).is_running();
        if runs {
            self.pause(node);
        }
        copy_files(&self.data_directory(node), &copy);
        if runs {
            self.resume(node);
        }
    }

    /// Replaces the data directory of a stopped node with the last copy. The files that clients read stay in place,
    /// because clients may be reading them, and the copy has the same ones.
    pub fn put_volume_back(&self, node: usize) {
        let data_directory = self.data_directory(node);
        for entry in fs::read_dir(&data_directory).expect("the directory can be read") {
            let entry = entry.expect("the directory can be read");
            match entry.file_type().expect("the file exists").is_dir() {
                true if entry.file_name() == READ_BY_CLIENTS => Ok(()),
                true => fs::remove_dir_all(entry.path()),
                false => fs::remove_file(entry.path()),
            }
            .expect("the old state can be removed");
        }
        copy_files(&self.copy_path(node), &data_directory);
    }

    /// Where a node keeps its data.
    pub fn data_directory(&self, node: usize) -> PathBuf {
        self.slot(node).launch.data_directory.clone()
    }

    fn copy_path(&self, node: usize) -> PathBuf {
        self.directory.join(format!("copy-of-{}", name(node)))
    }
}

fn copy_files(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("the copy can be made");
    for entry in fs::read_dir(from).expect("the directory can be read") {
        let entry = entry.expect("the directory can be read");
        let target = to.join(entry.file_name());
        if entry.file_type().expect("the file exists").is_dir() {
            copy_files(&entry.path(), &target);
        } else {
            fs::copy(entry.path(), target).expect("the file can be copied");
        }
    }
}

//! A small file system for a node's data, for full-disk tests.

use std::{
    fs::{self, File},
    io::{self, Read as _, Write},
    path::{Path, PathBuf},
    process::Command,
};

use crate::{janitor, skip};

/// The file that fills the disk.
const FILLER: &str = "filler";

/// A private tmpfs. It is unmounted when dropped, or when the process ends.
pub struct SmallDisk(PathBuf);

impl SmallDisk {
    /// Mounts a file system of this size. If mounting is not permitted, reports a [`skip`] and returns `None`.
    pub fn mount(mebibytes: u32) -> Option<Self> {
        let directory = janitor::new_directory("disk-");
        let status = Command::new("mount")
            .args(["-t", "tmpfs", "-o", &format!("size={mebibytes}m"), "rookery-test"])
            .arg(&directory)
            .status();
        if !status.is_ok_and(|status| status.success()) {
            skip::because("a full disk needs a file system of its own, and only root may mount one");
            return None;
        }
        Some(Self(directory))
    }

    /// The mount point.
    pub fn path(&self) -> &Path {
        &self.0
    }

    /// Writes until only this many bytes are free.
    pub fn fill(&self, left: u64) {
        let mut file = File::create(self.0.join(FILLER)).expect("a file can be created");
        for block in [1 << 20, 4096, 512, 1] {
            let zeros = vec![0; block];
            while file.write_all(&zeros).is_ok() {}
        }
        let bytes = file.metadata().expect("it has a size").len();
        file.set_len(bytes.saturating_sub(left)).expect("it can be made shorter");
    }

    /// Like [`Self::fill`], but the disk is never completely full in between.
    pub fn leave_free(&self, left: u64) {
        let df = Command::new("df").args(["--output=avail", "-B1"]).arg(&self.0).output().expect("df runs");
        let free =
            String::from_utf8_lossy(&df.stdout).split_whitespace().last().and_then(|it| it.parse().ok());
        let bytes = u64::saturating_sub(free.expect("df prints the free space"), left);
        let mut file = File::create(self.0.join(FILLER)).expect("a file can be created");
        io::copy(&mut io::repeat(0).take(bytes), &mut file).expect("the space is free");
    }

    /// Deletes the filler file.
    pub fn free(&self) {
        // The file does not exist if the disk was never filled.
        let _ = fs::remove_file(self.0.join(FILLER));
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // A lazy unmount, because the node may still be exiting. After a failure, the janitor leaves the mount behind.
        let _ = Command::new("umount").arg("-l").arg(&self.0).status();
    }
}

//! Keeps a backup from filling the disk, which is often a node's own.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use rookery_engine::domain::amount::rounded_bytes;
use rookery_engine::store::STORAGE_DIRECTORY;

use crate::arguments::ClientArguments;
use crate::client::SERVICE_DATA_DIR;
use crate::error::CliError;

/// The space of a file system, without the part that is reserved for root.
#[derive(Clone, Copy)]
struct Space {
    free_bytes: u64,
    total_bytes: u64,
}

impl Space {
    /// `None` if the file system reports no size, as some mounted object stores do.
    fn of(file: &File) -> Option<Self> {
        let found = rustix::fs::fstatvfs(file).ok().filter(|found| found.f_blocks > 0)?;
        let blocks = found.f_blocks.saturating_sub(found.f_bfree) + found.f_bavail;
        let bytes = |blocks: u64| blocks.saturating_mul(found.f_frsize);
        Some(Self { free_bytes: bytes(found.f_bavail), total_bytes: bytes(blocks) })
    }

    /// Queues must leave a fifth of the disk free. On a disk that is fuller already, small queues still fit.
    fn room_bytes(self) -> u64 {
        self.free_bytes.saturating_sub(self.total_bytes / 5).max(self.free_bytes / 100)
    }

    /// The free space at which writing stops, in case the estimate was too low or others write too.
    fn floor_bytes(self) -> u64 {
        (self.total_bytes / 10).min(self.free_bytes / 2)
    }
}

/// Whether a local node stores its data on the same file system as `directory`.
pub(super) fn is_on_node_disk(directory: &Path, arguments: &ClientArguments) -> bool {
    let device = |path: &Path| path.metadata().ok().map(|found| found.dev());
    let nodes = [arguments.data_dir.as_deref(), Some(Path::new(SERVICE_DATA_DIR))];
    let mut devices = nodes.into_iter().flatten().filter_map(|node| device(&node.join(STORAGE_DIRECTORY)));
    devices.any(|node| Some(node) == device(directory))
}

/// Fails if the decrypted catalog of a backup, with this size, does not fit into `file`.
pub(super) fn admit_decryption(file: &File, bytes: u64) -> Result<(), String> {
    match Space::of(file).filter(|space| space.free_bytes < bytes) {
        Some(Space { free_bytes, .. }) => Err(format!(
            "decrypting it needs {}, and {} are free",
            rounded_bytes(bytes),
            rounded_bytes(free_bytes)
        )),
        None => Ok(()),
    }
}

/// Fails if writing this much to `file` would nearly fill its disk.
pub(super) fn admit_copy(file: &File, bytes: u64) -> Result<(), CliError> {
    match Space::of(file) {
        Some(space) if space.free_bytes < space.floor_bytes() + bytes => Err(CliError::NotDone(format!(
            "decrypting the backup needs {} on this node's disk, which would nearly fill it: use another disk",
            rounded_bytes(bytes)
        ))),
        _ => Ok(()),
    }
}

/// The disks that one backup is written to.
pub(super) struct BackupRoom<'a> {
    /// A file on each disk, the disk's space at the start, and how many copies of the backup it holds at the end.
    disks: Vec<(&'a File, Space, u64)>,
}

impl<'a> BackupRoom<'a> {
    /// The download goes to `plaintext`, and is then copied to `copy`, if there is one.
    pub(super) fn measure(plaintext: &'a File, copy: Option<&'a File>) -> io::Result<Self> {
        let files = match copy {
            None => vec![(plaintext, 1)],
            Some(copy) if copy.metadata()?.dev() == plaintext.metadata()?.dev() => vec![(plaintext, 2)],
            Some(copy) => vec![(plaintext, 1), (copy, 1)],
        };
        let disks = files.into_iter().filter_map(|(file, copies)| Some((file, Space::of(file)?, copies)));
        Ok(Self { disks: disks.collect() })
    }

    /// Fails if queues of this size do not fit.
    pub(super) fn admit(&self, queue_bytes: u64) -> Result<(), CliError> {
        for (_, space, copies) in &self.disks {
            let needed_bytes = queue_bytes.saturating_mul(*copies);
            if needed_bytes > space.room_bytes() {
                return Err(CliError::NotDone(format!(
                    "they need about {}, and the disk has room for {} if a fifth of it is to stay free",
                    rounded_bytes(needed_bytes),
                    rounded_bytes(space.room_bytes())
                )));
            }
        }
        Ok(())
    }

    /// Fails if a disk is nearly full, or would be once the `downloaded_bytes` are copied.
    pub(super) fn check(&self, downloaded_bytes: u64) -> Result<(), CliError> {
        for (number, (file, start, copies)) in self.disks.iter().enumerate() {
            let pending_bytes = downloaded_bytes * (copies - u64::from(number == 0));
            if Space::of(file).is_some_and(|now| now.free_bytes < start.floor_bytes() + pending_bytes) {
                let size = rounded_bytes(downloaded_bytes);
                return Err(CliError::NotDone(format!("the disk was nearly full after {size}")));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queues_leave_a_fifth_free_unless_they_are_small() {
        let space = |free_bytes| Space { free_bytes, total_bytes: 100_000 };
        assert_eq!([90_000, 21_000, 10_000, 0].map(|free| space(free).room_bytes()), [70_000, 1000, 100, 0]);
        assert_eq!([90_000, 10_000].map(|free| space(free).floor_bytes()), [10_000, 5000]);
    }

    #[test]
    fn a_node_keeps_room_beside_a_decrypted_backup() {
        let directory = tempfile::tempdir().unwrap();
        std::fs::create_dir(directory.path().join(STORAGE_DIRECTORY)).unwrap();
        let line = ["rookery", "status", "--data-dir", directory.path().to_str().unwrap()];
        let arguments = <crate::Cli as clap::Parser>::parse_from(line).client;
        assert!(
            is_on_node_disk(directory.path(), &arguments) && !is_on_node_disk(Path::new("/proc"), &arguments)
        );
        let file = tempfile::tempfile().unwrap();
        let free_bytes = Space::of(&file).unwrap().free_bytes;
        assert!(admit_copy(&file, 0).is_ok() && admit_copy(&file, free_bytes).is_err());
        assert!(admit_decryption(&file, 0).is_ok() && admit_decryption(&file, 2 * free_bytes).is_err());
    }

    #[test]
    fn an_encrypted_backup_needs_room_twice() {
        let file = tempfile::tempfile().unwrap();
        let room = |copy| BackupRoom::measure(&file, copy).unwrap();
        let Space { free_bytes, .. } = Space::of(&file).unwrap();
        let most = Space::of(&file).unwrap().room_bytes() / 3 * 2;
        assert!(room(None).admit(most).is_ok() && room(Some(&file)).admit(most).is_err());
        assert!(room(None).check(free_bytes).is_ok() && room(Some(&file)).check(free_bytes).is_err());
    }
}

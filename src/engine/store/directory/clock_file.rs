//! The cluster time at which a node last served. After a restart of the whole cluster, it shows when the downtime began
//! and exposes clocks that are behind.
//!
//! Only the creation of the file is fsynced: an outdated time merely delays expiry, but without the file, downtime
//! counts toward expiry. A damaged file is ignored.

use std::fs;
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use rookery_cluster::{FileOwner, sync_parent};

const FILE: &str = "clock";

/// The content of the file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SavedClock {
    /// The cluster time, in nanoseconds since 1970.
    pub cluster_ns: i64,
    /// The system clock minus the cluster time.
    pub offset_ms: i64,
}

impl SavedClock {
    /// Reads the file of a data directory.
    pub fn read(data_dir: &Path) -> Option<Self> {
        let text = fs::read_to_string(data_dir.join(FILE)).ok()?;
        let (cluster_ns, offset_ms) = text.lines().next()?.split_once(' ')?;
        let saved = Self { cluster_ns: cluster_ns.parse().ok()?, offset_ms: offset_ms.parse().ok()? };
        (text == saved.text()).then_some(saved)
    }

    /// Replaces the file.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn write(self, data_dir: &Path) -> io::Result<()> {
        // In place and with a fixed length, so that it also works on a full disk.
        let mut file = fs::File::options()
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(data_dir.join(FILE))?;
        let text = self.text();
        let is_new = file.metadata()?.len() != text.len() as u64;
        file.write_all(text.as_bytes())?;
        if is_new {
            file.set_len(text.len() as u64)?;
            file.sync_all()?;
            fs::File::open(data_dir)?.sync_all()?;
        }
        Ok(())
    }

    /// Creates the file for a restore, unless the directory has a valid one.
    pub(in crate::store) fn create(self, data_dir: &Path, owner: FileOwner) -> io::Result<()> {
        if Self::read(data_dir).is_some() {
            return Ok(());
        }
        Self::remove(data_dir)?;
        let path = data_dir.join(FILE);
        // `create_new` keeps root from following a symlink that the service's user has planted.
        let mut file = fs::File::options().write(true).create_new(true).mode(0o600).open(&path)?;
        file.write_all(self.text().as_bytes())?;
        owner.take(&path)?;
        file.sync_all()?;
        sync_parent(&path)
    }

    pub(in crate::store) fn remove(data_dir: &Path) -> io::Result<()> {
        match fs::remove_file(data_dir.join(FILE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }

    /// The line is written twice, so that damage shows.
    fn text(self) -> String {
        format!("{:020} {:020}\n", self.cluster_ns, self.offset_ms).repeat(2)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_damaged_file_is_ignored() {
        let directory = tempfile::tempdir().unwrap();
        let saved = SavedClock { cluster_ns: 1234, offset_ms: -7 };
        saved.write(directory.path()).unwrap();
        assert_eq!(SavedClock::read(directory.path()), Some(saved));
        for damaged in ["", &saved.text()[..50], &saved.text().replacen('1', "9", 1)] {
            fs::write(directory.path().join(FILE), damaged).unwrap();
            assert_eq!(SavedClock::read(directory.path()), None);
        }
    }
}

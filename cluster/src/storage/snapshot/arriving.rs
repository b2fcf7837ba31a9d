//! A snapshot that another node sends.
//!
//! It is complete, verified and one of this node's own snapshots before the Raft core is notified, because the core
//! removes the log that it replaces at once, and restores it later. So a node that stops at any point has a snapshot
//! and a log that continues it; the log follows when it is opened ([`crate::storage::log_store`]). What a snapshot
//! holds was committed, whichever node sends it, so it may be kept even if the Raft core then refuses it.

use std::fs::File;
use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::Arc;

use super::store::{SnapshotStore, meta};
use crate::entries::raft::{LogId, Snapshot, SnapshotFile};

/// The file of a snapshot that is not complete yet. It is removed unless it is kept. Everything here blocks on disk.
pub(crate) struct Arriving {
    snapshots: Arc<SnapshotStore>,
    file: File,
    path: PathBuf,
}

/// Why a snapshot that arrived was not kept.
#[derive(Debug, thiserror::Error)]
pub(crate) enum KeepError {
    #[error("the snapshot cannot be used: {0}")]
    Invalid(String),
    #[error("the snapshot is not the one that was announced")]
    Another,
    #[error("cannot keep the snapshot: {0}")]
    Write(#[from] io::Error),
}

impl Arriving {
    /// Begins an empty file.
    pub(crate) fn begin(snapshots: Arc<SnapshotStore>) -> io::Result<Arriving> {
        let (file, path) = snapshots.create_temporary()?;
        Ok(Arriving { snapshots, file, path })
    }

    /// Appends what has come.
    pub(crate) fn write(&mut self, data: &[u8]) -> io::Result<()> {
        let _open = self.snapshots.writing()?;
        self.file.write_all(data)
    }

    /// Checks the complete file and makes it one of this node's snapshots. It must be the one that was announced.
    pub(crate) fn keep(self, last_log_id: Option<LogId>, snapshot_id: &str) -> Result<Snapshot, KeepError> {
        #[cfg(test)]
        self.snapshots.steps.reach(super::steps::SnapshotStep::Arrived);
        let verified = self.snapshots.verify(&self.path).map_err(KeepError::Invalid)?;
        let meta = meta(&verified.header).map_err(|error| KeepError::Invalid(error.to_string()))?;
        if meta.last_log_id != last_log_id || meta.snapshot_id != snapshot_id {
            return Err(KeepError::Another);
        }
        let snapshot = self.snapshots.adopt(meta, &SnapshotFile { path: self.path.clone() })?;
        #[cfg(test)]
        self.snapshots.steps.reach(super::steps::SnapshotStep::Kept);
        Ok(snapshot)
    }
}

impl Drop for Arriving {
    fn drop(&mut self) {
        // Kept means renamed. When the store is closed the directory may be another process's, which removes it.
        if let Ok(_open) = self.snapshots.writing() {
            let _absent = std::fs::remove_file(&self.path);
        }
    }
}

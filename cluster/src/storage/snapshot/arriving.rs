//! Receives a snapshot from another node.
//!
//! The file is verified and added to the snapshot store before the Raft core is notified, because the core may then
//! truncate and purge the log. A node that crashes at any point therefore has a snapshot and a log that is reconciled
//! with it at startup ([`crate::storage::log_store`]). A snapshot holds only committed state, whichever node sends it,
//! so keeping it is safe even if the Raft core then rejects it.

use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::Arc;

use super::store::{SnapshotStore, meta};
use crate::entries::raft::{LogId, Snapshot, SnapshotFile};
use crate::storage::files::block_in_place;
use crate::storage::paced_writer::PacedWriter;

/// A partly received snapshot file. It is deleted on drop unless `keep` succeeds. All methods block on disk.
pub(crate) struct Arriving {
    snapshots: Arc<SnapshotStore>,
    file: PacedWriter,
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
    /// Creates an empty temporary file.
    pub(crate) fn begin(snapshots: Arc<SnapshotStore>) -> io::Result<Arriving> {
        let (file, path) = snapshots.create_temporary()?;
        Ok(Arriving { snapshots, file: PacedWriter::new(file), path })
    }

    /// Appends a received chunk.
    pub(crate) fn write(&mut self, data: &[u8]) -> io::Result<()> {
        let _open = self.snapshots.writing()?;
        self.file.write_all(data)
    }

    /// Verifies the complete file against the announced IDs, and adds it to the snapshot store.
    pub(crate) fn keep(self, last_log_id: Option<LogId>, snapshot_id: &str) -> Result<Snapshot, KeepError> {
        #[cfg(test)]
        self.snapshots.steps.reach(super::steps::SnapshotStep::Arrived);
        let verified = self.snapshots.verify(&self.path).map_err(KeepError::Invalid)?;
        let meta = meta(&verified.header).map_err(|error| KeepError::Invalid(error.to_string()))?;
        if meta.last_log_id != last_log_id || verified.header.snapshot_id != snapshot_id {
            return Err(KeepError::Another);
        }
        let file = SnapshotFile { path: self.path.clone(), snapshot_id: snapshot_id.to_owned() };
        let snapshot = self.snapshots.adopt(meta, &file)?;
        self.snapshots.note_arrival(snapshot.snapshot.path.clone(), verified);
        #[cfg(test)]
        self.snapshots.steps.reach(super::steps::SnapshotStep::Kept);
        Ok(snapshot)
    }
}

impl Drop for Arriving {
    fn drop(&mut self) {
        // A kept file has been renamed, so this does not remove it. Once the store is closed, another process may own
        // the directory, and that process cleans up.
        block_in_place(|| {
            if let Ok(_open) = self.snapshots.writing() {
                let _absent = std::fs::remove_file(&self.path);
            }
        });
    }
}

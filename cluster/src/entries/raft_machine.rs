//! The catalog's state machine as openraft sees it.
//!
//! The type of a Raft core names its state machine. A trait object keeps the modules that only call the core from
//! depending on the module that applies the log.

use std::io;
use std::sync::Arc;

use futures::{Stream, TryStreamExt as _};
use openraft::RaftSnapshotBuilder;
use openraft::storage::{EntryResponder, RaftStateMachine};
use parking_lot::Mutex;

use super::raft::{Entry, LogId, Snapshot, SnapshotFile, SnapshotMeta, StoredMembership, TypeConfig};

/// Writes a frozen state to a file. Blocks on disk, and returns `None` on failure.
pub(crate) type SnapshotWrite = Box<dyn FnOnce() -> Option<Snapshot> + Send>;

/// What a Raft core needs from the catalog.
pub(crate) trait CatalogMachine: Send + Sync {
    fn applied_state(&self) -> (Option<LogId>, StoredMembership);

    fn apply(&self, entry: Entry) -> io::Result<()>;

    /// Freezes the current state.
    fn begin_snapshot(&self) -> SnapshotWrite;

    /// Installs a snapshot from the leader. Blocks on disk.
    fn install_snapshot(&self, meta: &SnapshotMeta, file: &SnapshotFile) -> io::Result<()>;

    fn current_snapshot(&self) -> Option<Snapshot>;
}

pub(crate) struct MachineAdapter(pub(crate) Arc<dyn CatalogMachine>);

impl RaftStateMachine<TypeConfig> for MachineAdapter {
    type SnapshotData = SnapshotFile;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok(self.0.applied_state())
    }

    async fn apply<Entries>(&mut self, mut entries: Entries) -> io::Result<()>
    where
        Entries: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + Send,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            self.0.apply(entry)?;
            if let Some(responder) = responder {
                responder.send(());
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        SnapshotBuilder { machine: Arc::clone(&self.0), write: Mutex::new(Some(self.0.begin_snapshot())) }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, file: SnapshotFile) -> io::Result<()> {
        let (machine, meta) = (Arc::clone(&self.0), meta.clone());
        tokio::task::spawn_blocking(move || machine.install_snapshot(&meta, &file)).await?
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        Ok(self.0.current_snapshot())
    }
}

/// A frozen state that is about to be written.
pub(crate) struct SnapshotBuilder {
    machine: Arc<dyn CatalogMachine>,
    /// The mutex only makes the builder `Sync`, as openraft requires.
    write: Mutex<Option<SnapshotWrite>>,
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = SnapshotFile;

    /// A write failure must not stop the Raft core. The core then gets the previous snapshot, which it ignores, and the
    /// supervisor retries later.
    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let write = self.write.get_mut().take();
        let built = tokio::task::spawn_blocking(move || write?()).await.ok().flatten();
        let none = || Snapshot { meta: SnapshotMeta::default(), snapshot: SnapshotFile::default() };
        Ok(built.or_else(|| self.machine.current_snapshot()).unwrap_or_else(none))
    }
}

//! The Raft library's own storage conformance suite, run against the log and the state machine together.

use std::io::{Read, Write};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};
use tempfile::TempDir;

use super::LogStore;
use crate::entries::raft::{MachineAdapter, TypeConfig};
use crate::interface::replica::{Replica, RestoreError, SnapshotView, erase};
use crate::machine::applied::Applied;
use crate::machine::state_machine::Machine;
use crate::storage::identity::{IdentityFile, NodeIdentity};
use crate::storage::local_member::LocalMember;
use crate::storage::snapshot::store::SnapshotStore;
use crate::{interface::disk_space::StatvfsProbe, storage::disk::DiskGuard};

/// A replica without state: the suite's entries carry no commands.
struct Empty;

impl Replica for Empty {
    fn node_changed(&self, _index: u64, _change: crate::NodeChange) {}

    type Response = ();

    fn apply(&self, _index: u64, commands: &[Bytes]) -> Vec<()> {
        vec![(); commands.len()]
    }

    fn view(&self, _format: u32) -> Box<dyn SnapshotView> {
        Box::new(Empty)
    }

    fn restore(&self, source: &mut dyn Read) -> Result<(), RestoreError> {
        let mut rest = Vec::new();
        source.read_to_end(&mut rest)?;
        assert!(rest.is_empty());
        Ok(())
    }
}

impl SnapshotView for Empty {
    fn write(&self, _sink: &mut dyn Write) -> std::io::Result<()> {
        Ok(())
    }
}

struct Builder {
    is_segmented: bool,
}

/// Closes the log before its directory is deleted.
struct Guard {
    log: LogStore,
    _dir: TempDir,
}

impl Drop for Guard {
    fn drop(&mut self) {
        self.log.close();
    }
}

impl StoreBuilder<TypeConfig, LogStore, MachineAdapter, Guard> for Builder {
    async fn build(&self) -> Result<(Guard, LogStore, MachineAdapter), StorageError<TypeConfig>> {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        let log = if self.is_segmented { LogStore::open_alone(&path) } else { LogStore::open_legacy(&path) }
            .unwrap();
        let guard = DiskGuard::new(Arc::new(StatvfsProbe), dir.path(), Some(0)).unwrap();
        let (snapshots, _none) = SnapshotStore::open(dir.path(), "suite", 1, Arc::new(guard)).unwrap();
        let local_member = LocalMember {
            cluster_id: "suite".to_owned(),
            node_id: 1,
            incarnation: 1.into(),
            identity: IdentityFile::new(dir.path(), NodeIdentity::new("suite", 1)),
            snapshots: Arc::new(snapshots),
            credentials: None,
        };
        let local_member = Arc::new(OnceLock::from(local_member));
        let applied = Applied::new(
            Arc::clone(&local_member),
            crate::Release::default().formats,
            crate::Effects::new(),
            Arc::default(),
            crate::Links::default(),
        );
        let machine = Machine::new(erase(Arc::new(Empty)), Arc::default(), local_member, applied);
        let machine = Arc::new(machine).next_generation();
        Ok((Guard { log: log.clone(), _dir: dir }, log, machine))
    }
}

#[tokio::test]
async fn storage_conforms_to_the_raft_library() {
    for is_segmented in [false, true] {
        Suite::test_all(Builder { is_segmented }).await.unwrap();
    }
}

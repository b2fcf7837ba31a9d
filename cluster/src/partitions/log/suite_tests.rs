//! openraft's storage conformance suite, run against the shared log and a replica's state machine.

use std::sync::Arc;

use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};
use rookery_proto::rookery::cluster::v1::ReplicaRecord;
use tokio::sync::mpsc;

use super::{ReplicaLog, SharedLog};
use crate::partitions::adapters::{ReplicaEvent, ReplicaMachine, ReplicaSender};
use crate::partitions::raft::ReplicaTypes;
use crate::partitions::simulation::MemoryDisk;

const REPLICA: u64 = 7;
/// Small, so that the suite's entries span several segments.
const SEGMENT_BYTES: u64 = 128;

struct Builder;

impl StoreBuilder<ReplicaTypes, ReplicaLog, ReplicaMachine> for Builder {
    async fn build(&self) -> Result<((), ReplicaLog, ReplicaMachine), StorageError<ReplicaTypes>> {
        let shared = SharedLog::open(MemoryDisk::default().open().0, SEGMENT_BYTES).unwrap();
        let writer = shared.clone();
        let write_at_once = move || {
            writer.drop_unneeded();
            let Some(work) = writer.take_work() else { return };
            let written = work.perform().unwrap();
            // Empties the cache, so that the suite reads from the segments.
            writer.0.lock().replicas.get_mut(&REPLICA).unwrap().note_applied(u64::MAX);
            written.confirm();
        };
        let log = shared.attach(REPLICA, None, Arc::new(write_at_once)).unwrap();

        let (events, mut received) = mpsc::unbounded_channel();
        tokio::spawn(async move {
            while let Some((_, _, event)) = received.recv().await {
                if let ReplicaEvent::Apply(_, done) | ReplicaEvent::Install(_, done) = event {
                    done.send(()).unwrap();
                }
            }
        });
        let sender = ReplicaSender { partition: 0, serial: 0, events };
        Ok(((), log.clone(), ReplicaMachine::new(sender, log, &ReplicaRecord::default())))
    }
}

#[tokio::test]
async fn the_shared_log_passes_the_storage_suite_of_openraft() {
    Suite::test_all(Builder).await.unwrap();
}

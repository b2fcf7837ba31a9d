//! The log and the tree of a node, with the replicas that are found in them.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use rookery_proto::rookery::cluster::v1::ReplicaRecord;

use super::environment::{SegmentFiles, Tree};
use super::log::SharedLog;
use super::records::{self, ARRIVING, REPLICA};
use crate::entries::convert;
use crate::entries::raft::LogId;

/// The files of the partitions, read.
pub(super) struct OpenedStorage {
    pub(super) log: SharedLog,
    pub(super) tree: Arc<dyn Tree>,
    /// Those of the replicas that do not run.
    pub(super) records: BTreeMap<u64, ReplicaRecord>,
}

impl OpenedStorage {
    /// Blocks.
    pub(super) fn read(
        (files, tree): (Arc<dyn SegmentFiles>, Arc<dyn Tree>),
        segment_bytes: u64,
    ) -> io::Result<OpenedStorage> {
        let log = SharedLog::open(files, segment_bytes)?;
        let mut records: BTreeMap<_, _> = records::replica_records(&*tree, REPLICA)?.into_iter().collect();
        // A snapshot that is whole may have been confirmed. It holds only what was committed.
        for (replica, arrived) in records::replica_records(&*tree, ARRIVING)? {
            let applied = |record: &ReplicaRecord| record.applied.map(convert::log_id);
            let mut writes = vec![records::replica_record(ARRIVING, replica, None)];
            let unused = if applied(&arrived) > records.get(&replica).and_then(applied) {
                writes.push(records::replica_record(REPLICA, replica, Some(&arrived)));
                records.insert(replica, arrived)
            } else {
                Some(arrived)
            };
            writes.extend(unused.map(|unused| records::discard(unused.prefix)));
            tree.write(writes);
        }
        Ok(OpenedStorage { log, tree, records })
    }

    /// The last entry of each replica that has one.
    pub(super) fn ends(&self) -> BTreeMap<u64, LogId> {
        let mut ends = self.log.ends();
        for (replica, record) in &self.records {
            if let Some(applied) = record.applied.map(convert::log_id) {
                ends.entry(*replica).and_modify(|end| *end = applied.max(*end)).or_insert(applied);
            }
        }
        ends
    }

    /// Forgets the replicas that do not run, unless they pass `keeps`.
    pub(super) fn retain(&mut self, keeps: impl Fn(u64) -> bool) {
        for (replica, record) in self.records.extract_if(.., |replica, _| !keeps(*replica)) {
            self.tree.write(vec![
                records::replica_record(REPLICA, replica, None),
                records::discard(record.prefix),
            ]);
        }
        self.log.retain(keeps);
    }

    /// The record of a replica that is about to run; a new one with this random number if it has none.
    pub(super) fn take_record(&mut self, replica: u64, random: u64) -> ReplicaRecord {
        let new = ReplicaRecord { prefix: records::new_prefix(random), ..ReplicaRecord::default() };
        self.records.remove(&replica).unwrap_or(new)
    }
}

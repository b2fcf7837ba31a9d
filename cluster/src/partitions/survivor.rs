//! After a majority is lost: a new replica continues the machine of one that is left.
//!
//! The heir is the only voter of a new group, whose log begins after one made-up entry. So its first followers are sent
//! a snapshot, and no replica of the old group can ever take part in the new one.

use std::io;
use std::sync::Arc;

use rookery_proto::rookery::cluster::v1::{self as pb, ReplicaRecord};

use super::applied;
use super::environment::Tree;
use super::log::SharedLog;
use super::owner::PartitionOwner;
use super::records::{self, MachineRecords, REPLICA};
use crate::entries::convert;

/// The record of a machine that no log has led to, whose only voter is `replica`.
pub(super) fn first_record(replica: u64, prefix: u64) -> ReplicaRecord {
    let applied = Some(pb::LogId { index: 1, ..pb::LogId::default() });
    let voters = vec![pb::VoterSet { replicas: vec![replica] }];
    let members = Some(pb::PartitionMembers { voters, replicas: vec![replica] });
    ReplicaRecord { prefix, applied, members_id: applied, members, ..ReplicaRecord::default() }
}

/// A replica that does not run, and what is to become of it.
pub(super) struct Survivor {
    pub(super) partition: u16,
    pub(super) replica: u64,
    pub(super) record: ReplicaRecord,
    pub(super) heir: u64,
    /// When the owner has decided on it.
    pub(super) point: u128,
}

impl Survivor {
    /// Gives the machine to the heir, and returns the heir's record. The tree must be flushed before the heir logs
    /// anything or the survivor's log is dropped; a crash before that leaves the survivor. Blocks.
    pub(super) fn bequeath(
        mut self,
        (log, tree): (&SharedLog, &Arc<dyn Tree>),
        owner: &mut dyn PartitionOwner,
    ) -> io::Result<ReplicaRecord> {
        let (partition, machine) =
            (self.partition, MachineRecords::new(Arc::clone(tree), self.record.prefix));
        let log = log.attach(self.replica, self.record.applied.map(convert::log_id), Arc::new(|| {}))?;
        owner.open(partition, machine.clone())?;
        // Also the entries that are not known to be committed: the lost majority may have confirmed them.
        loop {
            let entries = log.read_slice(self.record.applied.map_or(0, |applied| applied.index + 1))?;
            if entries.is_empty() {
                break;
            }
            for entry in &entries {
                applied::apply(&mut self.record, entry, (&mut *owner, partition), drop)?;
            }
            let record = records::replica_record(REPLICA, self.replica, Some(&self.record));
            machine.change(owner.save(partition)?, vec![record]);
        }
        owner.close(partition);
        let record = first_record(self.heir, self.record.prefix);
        let exchanged = vec![
            records::replica_record(REPLICA, self.replica, None),
            records::replica_record(REPLICA, self.heir, Some(&record)),
        ];
        machine.change(owner.inherit(&machine, self.point)?, exchanged);
        Ok(record)
    }
}

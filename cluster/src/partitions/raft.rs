//! The openraft types and settings for partitions, and their conversion to protobuf.

use std::collections::BTreeSet;
use std::ops::Deref;
use std::sync::Arc;
use std::{fmt, io};

use openraft::{Config, EmptyNode, EntryPayload, StepDownPolicy};
use rookery_proto::rookery::cluster::v1 as pb;
use rookery_thresholds::Threshold;

use super::environment::damaged;
use crate::consensus::config::common_config;
use crate::entries::convert;
use crate::entries::raft::{LeaderId, NO_VOTE, Vote};

openraft::declare_raft_types!(
    /// The openraft types of a partition's Raft group.
    pub(super) ReplicaTypes:
        D = ReplicaPayload,
        R = (),
        Node = EmptyNode,
);

pub(super) type ReplicaEntry = openraft::Entry<LeaderId, EntryPayload<ReplicaPayload, ReplicaMembers>>;
pub(super) type ReplicaMembers = openraft::Membership<u64, EmptyNode>;
pub(super) type StoredMembers = openraft::StoredMembership<LeaderId, ReplicaMembers>;
pub(super) type ReplicaSnapshotMeta = openraft::SnapshotMeta<LeaderId, ReplicaMembers>;
/// A snapshot holds only metadata. The state is in the tree, and is transferred outside openraft.
pub(super) type ReplicaSnapshot = openraft::Snapshot<LeaderId, ReplicaMembers, pb::ReplicaRecord>;

/// The commands of one entry, shared between the log's cache, the appends and the state machine.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct ReplicaPayload(Arc<pb::EntryCommands>);

impl From<pb::EntryCommands> for ReplicaPayload {
    fn from(commands: pb::EntryCommands) -> ReplicaPayload {
        ReplicaPayload(Arc::new(commands))
    }
}

impl Deref for ReplicaPayload {
    type Target = pb::EntryCommands;

    fn deref(&self) -> &pb::EntryCommands {
        &self.0
    }
}

impl fmt::Display for ReplicaPayload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Payload({} runs)", self.runs.len())
    }
}

/// Maximum number of entries per append.
const PAYLOAD_ENTRIES_MAX: Threshold<u64> = Threshold::new(256, 32);

/// openraft's timers are disabled, because the host sends one heartbeat for all groups.
pub(super) fn config() -> Arc<Config> {
    Arc::new(Config {
        enable_tick: false,
        enable_heartbeat: false,
        max_payload_entries: PAYLOAD_ENTRIES_MAX.get(),
        // A leader that is no longer a member keeps serving until it has transferred its leadership.
        removed_leader_step_down: StepDownPolicy::Never,
        ..common_config()
    })
}

/// Decodes the vote in a leader's message. A release build treats a missing vote as the lowest one, which is rejected.
pub(super) fn leader_vote(message: Option<pb::VoteId>) -> Vote {
    debug_assert!(message.is_some(), "every message from a leader carries its vote");
    convert::vote(message).unwrap_or(NO_VOTE)
}

pub(super) fn point_message(point: u128) -> Option<pb::CatalogPoint> {
    (point != 0).then_some(pb::CatalogPoint { term: (point >> 64) as u64, index: point as u64 })
}

pub(super) fn point(message: Option<pb::CatalogPoint>) -> u128 {
    message.map_or(0, |point| u128::from(point.term) << 64 | u128::from(point.index))
}

pub(super) fn members_message(members: &ReplicaMembers) -> pb::PartitionMembers {
    let set = |set: &BTreeSet<u64>| pb::VoterSet { replicas: set.iter().copied().collect() };
    pb::PartitionMembers {
        voters: members.get_joint_config().iter().map(set).collect(),
        replicas: members.nodes().map(|(replica, _)| *replica).collect(),
    }
}

fn members(message: &pb::PartitionMembers) -> ReplicaMembers {
    let voters = message.voters.iter().map(|set| set.replicas.iter().copied().collect()).collect();
    ReplicaMembers::new_with_defaults(voters, message.replicas.iter().copied())
}

pub(super) fn snapshot_meta(record: &pb::ReplicaRecord) -> ReplicaSnapshotMeta {
    let stored = |message| StoredMembers::new(record.members_id.map(convert::log_id), members(message));
    ReplicaSnapshotMeta {
        last_log_id: record.applied.map(convert::log_id),
        last_membership: record.members.as_ref().map(stored).unwrap_or_default(),
    }
}

pub(super) fn entry_message(entry: &ReplicaEntry) -> pb::PartitionEntry {
    let (commands, members) = match &entry.payload {
        EntryPayload::Blank => (None, None),
        EntryPayload::Normal(commands) => (Some(pb::EntryCommands::clone(commands)), None),
        EntryPayload::Membership(members) => (None, Some(members_message(members))),
    };
    pb::PartitionEntry { id: Some(convert::log_id_message(&entry.log_id)), commands, members }
}

pub(super) fn entry(message: pb::PartitionEntry) -> io::Result<ReplicaEntry> {
    let log_id = convert::log_id(message.id.ok_or_else(|| damaged("an entry has no position"))?);
    let payload = match (message.commands, message.members) {
        (Some(commands), _) => EntryPayload::Normal(commands.into()),
        (None, Some(message)) => EntryPayload::Membership(members(&message)),
        (None, None) => EntryPayload::Blank,
    };
    Ok(ReplicaEntry { log_id, payload })
}

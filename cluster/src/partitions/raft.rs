//! The openraft types and settings for partitions, and their conversion to protobuf.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use openraft::{Config, EmptyNode, EntryPayload, SnapshotPolicy};
use rookery_proto::rookery::cluster::v1 as pb;
use rookery_thresholds::Threshold;

use super::environment::damaged;
use crate::entries::convert;
use crate::entries::raft::Vote;

openraft::declare_raft_types!(
    /// A snapshot holds only metadata. The state is in the tree, and is transferred outside openraft.
    pub(super) ReplicaTypes:
        D = Arc<pb::EntryCommands>,
        R = (),
        NodeId = u64,
        Node = EmptyNode,
        Entry = openraft::Entry<ReplicaTypes>,
        SnapshotData = pb::ReplicaRecord,
        AsyncRuntime = openraft::TokioRuntime,
);

pub(super) type ReplicaRaft = openraft::Raft<ReplicaTypes>;
pub(super) type ReplicaEntry = openraft::Entry<ReplicaTypes>;
pub(super) type ReplicaMembers = openraft::Membership<u64, EmptyNode>;
pub(super) type StoredMembers = openraft::StoredMembership<u64, EmptyNode>;
pub(super) type ReplicaSnapshotMeta = openraft::SnapshotMeta<u64, EmptyNode>;

/// Maximum number of entries per append.
const PAYLOAD_ENTRIES_MAX: Threshold<u64> = Threshold::new(256, 32);

/// openraft's timers are disabled, because the host drives heartbeats and elections for all groups. The intervals only
/// set the RPC timeouts and the leader lease, during which a follower refuses to vote.
pub(super) fn config() -> Arc<Config> {
    Arc::new(Config {
        heartbeat_interval: 900,
        election_timeout_min: 1000,
        election_timeout_max: 1001,
        enable_tick: false,
        enable_heartbeat: false,
        enable_elect: false,
        max_payload_entries: PAYLOAD_ENTRIES_MAX.get(),
        snapshot_policy: SnapshotPolicy::Never,
        // Checkpoints decide what is purged.
        max_in_snapshot_log_to_keep: u64::MAX,
        ..Config::default()
    })
}

/// Decodes the vote in a leader's message. A release build treats a missing vote as the lowest one, which is rejected.
pub(super) fn leader_vote(message: Option<pb::VoteId>) -> Vote {
    debug_assert!(message.is_some(), "every message from a leader carries its vote");
    convert::vote(message).unwrap_or_default()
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
    ReplicaMembers::new(voters, message.replicas.iter().copied().collect::<BTreeSet<u64>>())
}

pub(super) fn snapshot_meta(record: &pb::ReplicaRecord) -> ReplicaSnapshotMeta {
    let stored = |message| StoredMembers::new(record.members_id.map(convert::log_id), members(message));
    ReplicaSnapshotMeta {
        last_log_id: record.applied.map(convert::log_id),
        last_membership: record.members.as_ref().map(stored).unwrap_or_default(),
        snapshot_id: String::new(),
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
        (Some(commands), _) => EntryPayload::Normal(Arc::new(commands)),
        (None, Some(message)) => EntryPayload::Membership(members(&message)),
        (None, None) => EntryPayload::Blank,
    };
    Ok(ReplicaEntry { log_id, payload })
}

//! Everything that is written to disk or sent to a peer, as versioned protobuf records.
//!
//! openraft's types are never serialized directly, so upgrading the library cannot change the file format. Field
//! numbers are never reused. Each stored value starts with one byte, [`RECORD_FORMAT`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};
use openraft::EntryPayload;
use prost::Message;

use crate::entries::command::CommandBatch;
use crate::entries::raft::{
    Entry, LeaderId, LogId, LogPayload, Membership, RaftMember, StoredMembership, Vote,
};

/// The format of every record this version writes; also the newest it reads.
pub(crate) const RECORD_FORMAT: u8 = 1;

/// Position of a log entry.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct LogIdRecord {
    #[prost(uint64, tag = "1")]
    pub(crate) term: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) leader_id: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) index: u64,
}

#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct VoteRecord {
    #[prost(uint64, tag = "1")]
    pub(crate) term: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) node_id: u64,
    #[prost(bool, tag = "3")]
    pub(crate) committed: bool,
}

/// A member's entry in a [`MembershipRecord`].
#[derive(Clone, PartialEq, Message)]
pub(crate) struct PeerRecord {
    #[prost(uint64, tag = "1")]
    pub(crate) node_id: u64,
    #[prost(string, tag = "2")]
    pub(crate) name: String,
    #[prost(string, tag = "3")]
    pub(crate) address: String,
    #[prost(bool, tag = "4")]
    pub(crate) never_votes: bool,
}

impl From<PeerRecord> for RaftMember {
    fn from(record: PeerRecord) -> RaftMember {
        RaftMember { name: record.name, address: record.address, never_votes: record.never_votes }
    }
}

/// One set of voters. A joint configuration has two.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct VotersRecord {
    #[prost(uint64, repeated, tag = "1")]
    pub(crate) node_ids: Vec<u64>,
}

/// Voters and learners.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct MembershipRecord {
    #[prost(message, repeated, tag = "1")]
    pub(crate) voters: Vec<VotersRecord>,
    #[prost(message, repeated, tag = "2")]
    pub(crate) peers: Vec<PeerRecord>,
}

/// The cluster's lease length.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct LeaseRecord {
    #[prost(uint32, tag = "1")]
    pub(crate) lease_ms: u32,
    /// The longest lease that may still be valid. At least `lease_ms`, and reset to it by `SettleLease`.
    #[prost(uint32, tag = "2")]
    pub(crate) longest_ms: u32,
    /// The index of the entry that set the length.
    #[prost(uint64, tag = "3")]
    pub(crate) changed_index: u64,
}

/// One row of the node table.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct NodeRecord {
    #[prost(uint64, tag = "1")]
    pub(crate) node_id: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) incarnation: u64,
    /// The index of the entry that registered the node for serving clients; 0 while it is not registered.
    #[prost(uint64, tag = "3")]
    pub(crate) epoch: u64,
    /// The index of the entry that last started or ended the node's epoch.
    #[prost(uint64, tag = "4")]
    pub(crate) changed_index: u64,
    #[prost(bool, tag = "5")]
    pub(crate) removed: bool,
    #[prost(bytes = "bytes", tag = "6")]
    pub(crate) request_id: Bytes,
    #[prost(string, tag = "7")]
    pub(crate) name: String,
}

/// The node table in a snapshot.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct NodesRecord {
    #[prost(message, repeated, tag = "1")]
    pub(crate) nodes: Vec<NodeRecord>,
    /// The next ID to assign.
    #[prost(uint64, tag = "2")]
    pub(crate) next_node_id: u64,
    /// The format that the cluster writes; 0 if none is recorded.
    #[prost(uint32, tag = "3")]
    pub(crate) format: u32,
    /// Absent as long as the cluster writes format 1.
    #[prost(message, optional, tag = "4")]
    pub(crate) lease: Option<LeaseRecord>,
}

/// A log entry. With neither commands nor membership it is blank: a new leader's first entry.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct EntryRecord {
    #[prost(message, optional, tag = "1")]
    pub(crate) log_id: Option<LogIdRecord>,
    #[prost(message, optional, tag = "2")]
    pub(crate) batch: Option<CommandBatch>,
    #[prost(message, optional, tag = "3")]
    pub(crate) membership: Option<MembershipRecord>,
}

/// One row of the deduplication table: the last applied command of a node.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct DedupRecord {
    #[prost(uint64, tag = "1")]
    pub(crate) node_id: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) incarnation: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) sequence: u64,
}

/// The metadata that precedes the replica's data in a snapshot.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct SnapshotHeader {
    /// Last entry that the snapshot covers; absent for the empty state.
    #[prost(message, optional, tag = "1")]
    pub(crate) last_log_id: Option<LogIdRecord>,
    #[prost(message, optional, tag = "2")]
    pub(crate) membership: Option<MembershipRecord>,
    /// The entry that set the membership.
    #[prost(message, optional, tag = "3")]
    pub(crate) membership_log_id: Option<LogIdRecord>,
    #[prost(message, repeated, tag = "4")]
    pub(crate) dedup: Vec<DedupRecord>,
    /// ID of the cluster the snapshot belongs to.
    #[prost(string, tag = "5")]
    pub(crate) cluster_id: String,
    /// ID of the snapshot, unique on the node that made it.
    #[prost(string, tag = "6")]
    pub(crate) snapshot_id: String,
    /// The node table.
    #[prost(message, optional, tag = "7")]
    pub(crate) nodes: Option<NodesRecord>,
}

/// Why a record could not be decoded.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RecordError {
    #[error("record is empty")]
    Empty,
    #[error("record has format {0}, newest known format is {RECORD_FORMAT}")]
    UnknownFormat(u8),
    #[error("record is not valid: {0}")]
    Invalid(#[from] prost::DecodeError),
    #[error("record has no log position")]
    NoLogId,
    #[error("record names voter {0} but no such node")]
    UnknownVoter(u64),
}

/// Encodes a record after its format byte.
pub(crate) fn encode<M: Message>(record: &M) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(1 + record.encoded_len());
    bytes.put_u8(RECORD_FORMAT);
    record.encode(&mut bytes).expect("a vector grows as needed");
    bytes
}

/// Decodes the record that follows the format byte.
pub(crate) fn decode<M: Message + Default>(mut bytes: Bytes) -> Result<M, RecordError> {
    if bytes.is_empty() {
        return Err(RecordError::Empty);
    }
    match bytes.get_u8() {
        RECORD_FORMAT => Ok(M::decode(bytes)?),
        other => Err(RecordError::UnknownFormat(other)),
    }
}

impl From<&LogId> for LogIdRecord {
    fn from(id: &LogId) -> LogIdRecord {
        LogIdRecord { term: id.leader_id.term, leader_id: id.leader_id.node_id, index: id.index }
    }
}

impl From<LogIdRecord> for LogId {
    fn from(record: LogIdRecord) -> LogId {
        LogId::new(LeaderId { term: record.term, node_id: record.leader_id }, record.index)
    }
}

impl From<&Vote> for VoteRecord {
    fn from(vote: &Vote) -> VoteRecord {
        VoteRecord { term: vote.leader_id.term, node_id: vote.leader_id.node_id, committed: vote.committed }
    }
}

impl From<VoteRecord> for Vote {
    fn from(record: VoteRecord) -> Vote {
        if record.committed {
            Vote::new_committed(record.term, record.node_id)
        } else {
            Vote::new(record.term, record.node_id)
        }
    }
}

impl From<&Membership> for MembershipRecord {
    fn from(membership: &Membership) -> MembershipRecord {
        let voters = membership
            .get_joint_config()
            .iter()
            .map(|ids| VotersRecord { node_ids: ids.iter().copied().collect() })
            .collect();
        let peers = membership
            .nodes()
            .map(|(id, peer)| PeerRecord {
                node_id: *id,
                name: peer.name.clone(),
                address: peer.address.clone(),
                never_votes: peer.never_votes,
            })
            .collect();
        MembershipRecord { voters, peers }
    }
}

impl TryFrom<MembershipRecord> for Membership {
    type Error = RecordError;

    fn try_from(record: MembershipRecord) -> Result<Membership, RecordError> {
        let peers: BTreeMap<u64, RaftMember> =
            record.peers.into_iter().map(|peer| (peer.node_id, RaftMember::from(peer))).collect();
        let voters: Vec<BTreeSet<u64>> =
            record.voters.into_iter().map(|set| set.node_ids.into_iter().collect()).collect();
        Membership::new(voters, peers).map_err(|missing| RecordError::UnknownVoter(missing.node_id))
    }
}

/// Encodes a log entry.
pub(crate) fn encode_entry(entry: &Entry) -> Vec<u8> {
    /// The tag of [`EntryRecord::batch`].
    const BATCH_TAG: u32 = 2;
    let mut record =
        EntryRecord { log_id: Some(LogIdRecord::from(&entry.log_id)), batch: None, membership: None };
    match &entry.payload {
        EntryPayload::Blank => {}
        // The batch is the last field of such a record. Appending it spares a clone of every command.
        EntryPayload::Normal(payload) => {
            let (batch, mut bytes): (&CommandBatch, _) = (&payload.0, encode(&record));
            bytes.reserve_exact(prost::encoding::message::encoded_len(BATCH_TAG, batch));
            prost::encoding::message::encode(BATCH_TAG, batch, &mut bytes);
            return bytes;
        }
        EntryPayload::Membership(membership) => record.membership = Some(membership.into()),
    }
    encode(&record)
}

/// The size of an entry's commands. Blank and membership entries have a nominal size.
pub(crate) fn entry_bytes(entry: &Entry) -> usize {
    match &entry.payload {
        EntryPayload::Normal(payload) => payload.0.command_bytes(),
        EntryPayload::Blank | EntryPayload::Membership(_) => 64,
    }
}

/// Decodes a log entry.
pub(crate) fn decode_entry(bytes: Bytes) -> Result<Entry, RecordError> {
    let record: EntryRecord = decode(bytes)?;
    let log_id = record.log_id.ok_or(RecordError::NoLogId)?.into();
    let payload = match (record.batch, record.membership) {
        (Some(batch), _) => EntryPayload::Normal(LogPayload(Arc::new(batch))),
        (None, Some(membership)) => EntryPayload::Membership(membership.try_into()?),
        (None, None) => EntryPayload::Blank,
    };
    Ok(Entry { log_id, payload })
}

/// The membership of a snapshot header.
pub(crate) fn stored_membership(header: &SnapshotHeader) -> Result<StoredMembership, RecordError> {
    let membership = match &header.membership {
        Some(record) => record.clone().try_into()?,
        None => Membership::default(),
    };
    Ok(StoredMembership::new(header.membership_log_id.map(LogId::from), membership))
}

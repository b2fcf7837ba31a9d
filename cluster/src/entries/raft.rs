//! The openraft type configuration and aliases, which are private to this package.

use std::fmt;
use std::ops::{Bound, RangeBounds};
use std::path::PathBuf;
use std::sync::Arc;

use crate::entries::command::CommandBatch;

openraft::declare_raft_types!(
    /// The openraft types of the catalog's Raft group.
    ///
    /// `R` is empty because responses do not travel through the Raft core: the state machine hands them to the
    /// waiting callers itself.
    pub(crate) TypeConfig:
        D = LogPayload,
        R = (),
        NodeId = u64,
        Node = RaftMember,
        Entry = openraft::Entry<TypeConfig>,
        SnapshotData = SnapshotFile,
        AsyncRuntime = openraft::TokioRuntime,
);

/// The Raft core of one node.
pub(crate) type Raft = openraft::Raft<TypeConfig>;
/// A log entry.
pub(crate) type Entry = openraft::Entry<TypeConfig>;
/// The position of a log entry together with the leader that wrote it.
pub(crate) type LogId = openraft::LogId<u64>;
/// A vote for a leader in a term.
pub(crate) type Vote = openraft::Vote<u64>;
/// A Raft core's published state.
pub(crate) type Metrics = openraft::RaftMetrics<u64, RaftMember>;
/// Voters and learners.
pub(crate) type Membership = openraft::Membership<u64, RaftMember>;
/// Membership and the entry that set it.
pub(crate) type StoredMembership = openraft::StoredMembership<u64, RaftMember>;
/// Describes a snapshot.
pub(crate) type SnapshotMeta = openraft::SnapshotMeta<u64, RaftMember>;
/// A snapshot's metadata and file.
pub(crate) type Snapshot = openraft::Snapshot<TypeConfig>;
pub(crate) type StorageError = openraft::StorageError<u64>;

/// The commands of one log entry. Shared, so that the entry kept in memory, the one being sent to a peer and the one
/// being applied are the same bytes.
#[derive(Clone, PartialEq)]
pub(crate) struct LogPayload(pub(crate) Arc<CommandBatch>);

impl fmt::Debug for LogPayload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let commands: usize = self.0.groups.iter().map(|group| group.commands.len()).sum();
        write!(f, "Payload({commands} commands)")
    }
}

/// The node metadata stored in the Raft membership.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct RaftMember {
    /// The name shown to operators.
    pub(crate) name: String,
    /// The advertised peer address.
    pub(crate) address: String,
    /// The node is never promoted to voter.
    pub(crate) never_votes: bool,
}

/// A complete snapshot file in the snapshot directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SnapshotFile {
    pub(crate) path: PathBuf,
}

/// Converts a range of log indices to `(start, end)`, where `end` is exclusive.
pub(crate) fn index_bounds(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let start = match range.start_bound() {
        Bound::Included(index) => *index,
        Bound::Excluded(index) => *index + 1,
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(index) => *index + 1,
        Bound::Excluded(index) => *index,
        Bound::Unbounded => u64::MAX,
    };
    (start, end)
}

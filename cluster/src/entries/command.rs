//! The commands of a log entry: the owner's, which are opaque bytes here, and this package's own. As with records,
//! field numbers are never reused.

use std::time::Duration;

use bytes::Bytes;
use prost::Message;

/// Commands of one process, in the order in which it submitted them.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct CommandGroup {
    /// The node that submitted them.
    #[prost(uint64, tag = "1")]
    pub(crate) node_id: u64,
    /// Which start of that node's process.
    #[prost(uint64, tag = "2")]
    pub(crate) incarnation: u64,
    /// Sequence of the first command; the others follow without gaps.
    #[prost(uint64, tag = "3")]
    pub(crate) first_sequence: u64,
    /// The commands.
    #[prost(bytes = "bytes", repeated, tag = "4")]
    pub(crate) commands: Vec<Bytes>,
    /// The group takes effect only if the process's command of this sequence did, or a later one; 0 demands nothing.
    #[prost(uint64, tag = "5")]
    pub(crate) after_sequence: u64,
}

/// The commands of one log entry.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct CommandBatch {
    /// One group per submitting process.
    #[prost(message, repeated, tag = "1")]
    pub(crate) groups: Vec<CommandGroup>,
    /// A command of this package; applied before the groups.
    #[prost(message, optional, tag = "2")]
    pub(crate) system: Option<SystemCommand>,
}

/// A change to the table of nodes. Applied by `nodes`; each is idempotent.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct SystemCommand {
    #[prost(oneof = "SystemChange", tags = "1, 2, 3, 4, 5, 6, 7")]
    pub(crate) change: Option<SystemChange>,
}

/// What a [`SystemCommand`] does.
#[derive(Clone, PartialEq, prost::Oneof)]
pub(crate) enum SystemChange {
    /// A process of the node serves from now on: a new epoch begins.
    #[prost(message, tag = "1")]
    Register(RegisterNode),
    /// The node is evicted: its epoch ends.
    #[prost(message, tag = "2")]
    Evict(EvictNode),
    /// A new node gets a Raft identifier that was never used before.
    #[prost(message, tag = "3")]
    Admit(AdmitNode),
    /// The identifier is refused from now on, permanently.
    #[prost(message, tag = "4")]
    Remove(RemoveNode),
    /// The cluster writes a newer format from here on.
    #[prost(message, tag = "5")]
    SetFormat(SetFormat),
    /// Leases last longer or shorter from here on. Format 2.
    #[prost(message, tag = "6")]
    SetLease(SetLease),
    /// All leases granted before the last change have expired. Format 2.
    #[prost(message, tag = "7")]
    SettleLease(SettleLease),
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct RegisterNode {
    #[prost(uint64, tag = "1")]
    pub(crate) node_id: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) incarnation: u64,
    /// The epoch that the node knows of, 0 if none: a late duplicate must not end the epoch that the original began.
    #[prost(uint64, tag = "3")]
    pub(crate) after_epoch: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct EvictNode {
    #[prost(uint64, tag = "1")]
    pub(crate) node_id: u64,
    /// Only this epoch is ended.
    #[prost(uint64, tag = "2")]
    pub(crate) epoch: u64,
    /// For operators.
    #[prost(enumeration = "EvictionReason", tag = "3")]
    pub(crate) reason: i32,
    /// The term of the leader that made the decision, 0 if the node evicts itself. The decision counts only in an entry
    /// of that leader: another leader may have let the node keep serving.
    #[prost(uint64, tag = "4")]
    pub(crate) decided_in_term: u64,
    /// Its Raft identifier.
    #[prost(uint64, tag = "5")]
    pub(crate) decided_by: u64,
}

/// Why a node is evicted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, prost::Enumeration)]
#[repr(i32)]
pub(crate) enum EvictionReason {
    /// An older version did not say.
    Unspecified = 0,
    /// Its lease has run out.
    Silent = 1,
    /// It and another node that serves cannot talk to each other.
    Unreachable = 2,
    /// It is behind and makes no progress.
    Stalled = 3,
    /// It shut down cleanly.
    Left = 4,
    /// Its process has ended: another one has the lock of its data directory.
    Restarted = 5,
}

impl std::fmt::Display for EvictionReason {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            EvictionReason::Unspecified => "for an unknown reason",
            EvictionReason::Silent => "it asked for no lease in time",
            EvictionReason::Unreachable => "it and another node cannot reach each other",
            EvictionReason::Stalled => "it is behind and makes no progress",
            EvictionReason::Left => "it has ended in order",
            EvictionReason::Restarted => "its process has ended, and a new one has taken its place",
        })
    }
}

#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct AdmitNode {
    /// Random; the same request gets the same identifier.
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) request_id: Bytes,
    #[prost(string, tag = "2")]
    pub(crate) name: String,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct RemoveNode {
    #[prost(uint64, tag = "1")]
    pub(crate) node_id: u64,
    /// No process of the node is running: its epoch ends here. Otherwise it ends when its lease has run out.
    #[prost(bool, tag = "2")]
    pub(crate) is_dead: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct SetFormat {
    /// See [`crate::interface::formats`].
    #[prost(uint32, tag = "1")]
    pub(crate) format: u32,
    /// How long leases last, if the table does not say so yet. Comes with format 2.
    #[prost(message, optional, tag = "2")]
    pub(crate) lease: Option<SetLease>,
}

/// A duration in the unit that records use.
pub(crate) fn milliseconds(time: Duration) -> u32 {
    u32::try_from(time.as_millis()).unwrap_or(u32::MAX)
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct SetLease {
    #[prost(uint32, tag = "1")]
    pub(crate) lease_ms: u32,
    /// The longest lease that may still be running although the table does not record it; 0 if it does.
    #[prost(uint32, tag = "2")]
    pub(crate) outstanding_ms: u32,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct SettleLease {
    /// The change that is settled: its [`super::record::LeaseRecord::changed_index`].
    #[prost(uint64, tag = "1")]
    pub(crate) changed_index: u64,
}

impl CommandBatch {
    /// Bytes of all commands.
    pub(crate) fn command_bytes(&self) -> usize {
        self.groups.iter().flat_map(|group| &group.commands).map(Bytes::len).sum()
    }
}

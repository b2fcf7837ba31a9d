//! The payload of a log entry: opaque application commands, and system commands that change the node table. Protobuf
//! field numbers are never reused.

use std::time::Duration;

use bytes::Bytes;
use prost::Message;

/// Commands of one process, in the order in which it submitted them.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct CommandGroup {
    /// The node that submitted the commands.
    #[prost(uint64, tag = "1")]
    pub(crate) node_id: u64,
    /// Identifies the run of that node's process.
    #[prost(uint64, tag = "2")]
    pub(crate) incarnation: u64,
    /// Sequence of the first command; the others follow without gaps.
    #[prost(uint64, tag = "3")]
    pub(crate) first_sequence: u64,
    #[prost(bytes = "bytes", repeated, tag = "4")]
    pub(crate) commands: Vec<Bytes>,
    /// The group is applied only if this sequence number or a later one of the same process has been applied. 0 means
    /// no precondition.
    #[prost(uint64, tag = "5")]
    pub(crate) after_sequence: u64,
}

/// The commands of one log entry.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct CommandBatch {
    /// One group per submitting process.
    #[prost(message, repeated, tag = "1")]
    pub(crate) groups: Vec<CommandGroup>,
    /// Applied before the groups.
    #[prost(message, optional, tag = "2")]
    pub(crate) system: Option<SystemCommand>,
}

/// An idempotent change to the node table ([`super::nodes`]).
#[derive(Clone, PartialEq, Message)]
pub(crate) struct SystemCommand {
    #[prost(oneof = "SystemChange", tags = "1, 2, 3, 4, 5, 6, 7")]
    pub(crate) change: Option<SystemChange>,
}

/// The operation of a [`SystemCommand`].
#[derive(Clone, PartialEq, prost::Oneof)]
pub(crate) enum SystemChange {
    /// Starts a new epoch, in which the node may serve clients.
    #[prost(message, tag = "1")]
    Register(RegisterNode),
    /// Ends the node's epoch.
    #[prost(message, tag = "2")]
    Evict(EvictNode),
    /// Allocates an unused Raft ID to a joining node.
    #[prost(message, tag = "3")]
    Admit(AdmitNode),
    /// Retires a Raft ID permanently.
    #[prost(message, tag = "4")]
    Remove(RemoveNode),
    /// Switches the cluster to a newer data format.
    #[prost(message, tag = "5")]
    SetFormat(SetFormat),
    /// Changes the lease length. Requires format 2.
    #[prost(message, tag = "6")]
    SetLease(SetLease),
    /// Records that all leases granted before the last `SetLease` have expired. Requires format 2.
    #[prost(message, tag = "7")]
    SettleLease(SettleLease),
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct RegisterNode {
    #[prost(uint64, tag = "1")]
    pub(crate) node_id: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) incarnation: u64,
    /// The last epoch change that the node has seen ([`super::nodes::last_epoch`]), or 0. Keeps a delayed duplicate of
    /// this command from replacing the epoch that the first copy started.
    #[prost(uint64, tag = "3")]
    pub(crate) after_epoch: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct EvictNode {
    #[prost(uint64, tag = "1")]
    pub(crate) node_id: u64,
    /// The epoch to end. The command has no effect on any other epoch.
    #[prost(uint64, tag = "2")]
    pub(crate) epoch: u64,
    /// Only shown to operators.
    #[prost(enumeration = "EvictionReason", tag = "3")]
    pub(crate) reason: i32,
    /// The term of the leader that decided the eviction, or 0 if the node itself ended its lease. The command is
    /// ignored if another leader appended it, because that leader may have renewed the node's lease.
    #[prost(uint64, tag = "4")]
    pub(crate) decided_in_term: u64,
    /// The Raft ID of the deciding leader.
    #[prost(uint64, tag = "5")]
    pub(crate) decided_by: u64,
}

/// Why a node is evicted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, prost::Enumeration)]
#[repr(i32)]
pub(crate) enum EvictionReason {
    /// No reason was recorded, for example by an older release.
    Unspecified = 0,
    /// The node's lease has expired.
    Silent = 1,
    /// The node and another serving node cannot reach each other.
    Unreachable = 2,
    /// The node lags behind the log and makes no progress.
    Stalled = 3,
    /// The node shut down cleanly.
    Left = 4,
    /// The process has exited, and a new one has locked the data directory.
    Restarted = 5,
    /// The node was removed, and has confirmed that it no longer serves.
    Removed = 6,
}

impl std::fmt::Display for EvictionReason {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            EvictionReason::Unspecified => "for an unknown reason",
            EvictionReason::Silent => "it did not renew its lease in time",
            EvictionReason::Unreachable => "it and another node cannot reach each other",
            EvictionReason::Stalled => "it is behind and makes no progress",
            EvictionReason::Left => "it shut down cleanly",
            EvictionReason::Restarted => "its process was restarted",
            EvictionReason::Removed => "it was removed and has stopped serving",
        })
    }
}

#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct AdmitNode {
    /// A random idempotency key: a retried request gets the same Raft ID.
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) request_id: Bytes,
    #[prost(string, tag = "2")]
    pub(crate) name: String,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct RemoveNode {
    #[prost(uint64, tag = "1")]
    pub(crate) node_id: u64,
    /// Whether the node is known to be stopped, so that its epoch can end immediately instead of when its lease
    /// expires.
    #[prost(bool, tag = "2")]
    pub(crate) is_dead: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct SetFormat {
    /// See [`crate::interface::formats`].
    #[prost(uint32, tag = "1")]
    pub(crate) format: u32,
    /// The initial lease length, used if the node table has none yet. Since format 2.
    #[prost(message, optional, tag = "2")]
    pub(crate) lease: Option<SetLease>,
}

/// Converts a duration to milliseconds, saturating at `u32::MAX`.
pub(crate) fn milliseconds(time: Duration) -> u32 {
    u32::try_from(time.as_millis()).unwrap_or(u32::MAX)
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct SetLease {
    #[prost(uint32, tag = "1")]
    pub(crate) lease_ms: u32,
    /// The longest lease that may still be valid without being recorded in the node table, or 0.
    #[prost(uint32, tag = "2")]
    pub(crate) outstanding_ms: u32,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct SettleLease {
    /// The [`super::record::LeaseRecord::changed_index`] of the change to settle.
    #[prost(uint64, tag = "1")]
    pub(crate) changed_index: u64,
}

impl CommandBatch {
    /// The total size of the application commands.
    pub(crate) fn command_bytes(&self) -> usize {
        self.groups.iter().flat_map(|group| &group.commands).map(Bytes::len).sum()
    }
}

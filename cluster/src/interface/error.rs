//! The public error types of this package.

use std::path::PathBuf;

use crate::interface::node_names::node_label;
use crate::interface::replica::RestoreError;
use crate::interface::status::NodeState;

/// Why [`crate::ClusterNode::start`] failed. Existing files are left unchanged, except that a torn record at the end of
/// the log is truncated.
#[derive(Debug, thiserror::Error)]
pub enum ClusterStartError {
    /// A file or directory could not be read or written.
    #[error("cannot {action} {}: {source}", path.display())]
    Io {
        /// The failed operation, as a verb.
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The underlying error.
        source: std::io::Error,
    },
    /// Another process holds the data directory.
    #[error("data directory {} is in use by another process", path.display())]
    Locked {
        /// The data directory.
        path: PathBuf,
    },
    /// Another process runs as this node.
    #[error(transparent)]
    Duplicate(#[from] DuplicateNode),
    /// The identity file exists but is invalid.
    #[error("identity file {} is not valid: {rule}", path.display())]
    IdentityInvalid {
        /// The identity file.
        path: PathBuf,
        /// The validation error.
        rule: String,
    },
    /// This node's key or certificates are invalid or missing.
    #[error("the node's certificates in {} are not usable: {rule}", path.display())]
    CredentialsInvalid {
        /// The file or directory.
        path: PathBuf,
        /// The validation error.
        rule: String,
    },
    /// A recovery was started and interrupted.
    #[error("{} exists: a recovery was interrupted; run it again before starting this node", path.display())]
    RecoveryUnfinished {
        /// The file with the recovery plan.
        path: PathBuf,
    },
    /// The data directory holds no cluster state to recover.
    #[error("data directory {} holds no cluster state; nothing can be recovered from it", path.display())]
    NothingToRecover {
        /// The data directory.
        path: PathBuf,
    },
    /// The peer listener could not be started.
    #[error("cannot serve peers: {reason}")]
    Peers {
        /// The underlying error.
        reason: String,
    },
    /// The log database could not be opened.
    #[error("cannot open the log in {}: {reason}", path.display())]
    Log {
        /// The directory of the log database.
        path: PathBuf,
        /// The storage engine's error.
        reason: String,
    },
    /// The identity file says that this node took part in a cluster, but its log holds no vote: files were removed.
    #[error("the log in {} is empty although this node has run before", path.display())]
    LogMissing {
        /// The directory of the log database.
        path: PathBuf,
    },
    /// The log ends before an entry that this node once had on disk.
    #[error("the log in {} ends at index {found} although index {expected} was on disk; it is damaged", path.display())]
    LogTruncated {
        /// The directory of the log database.
        path: PathBuf,
        /// Last index that was known to be on disk.
        expected: u64,
        /// Last index found.
        found: u64,
    },
    /// The log starts after the newest snapshot, so entries between them are lost.
    #[error("no snapshot in {} reaches log index {purged_index}, where the log begins; the node cannot use this data directory", path.display())]
    SnapshotMissing {
        /// The directory of the snapshots.
        path: PathBuf,
        /// The last index removed from the log.
        purged_index: u64,
    },
    /// The newest snapshot is damaged or of an unknown format.
    #[error("snapshot {} is not usable: {rule}", path.display())]
    SnapshotInvalid {
        /// The snapshot file.
        path: PathBuf,
        /// The validation error.
        rule: String,
    },
    /// The replica refused the newest snapshot.
    #[error("snapshot {} was refused: {source}", path.display())]
    Restore {
        /// The snapshot file.
        path: PathBuf,
        /// The replica's error.
        source: RestoreError,
    },
    /// The Raft core stopped while the node was starting.
    #[error("replication stopped while starting: {reason}")]
    Raft {
        /// The Raft core's error.
        reason: String,
    },
}

/// Another process runs as this node, which is called `name`, at the peer address `address`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DuplicateNode {
    /// This process advertises the other's address, so it can never serve with its present settings.
    #[error(
        "node {name} is already running at {address}, and this process is a clone with the same data and address; give the clone an empty data directory and its own name and address, or use `rookery cluster recover` to make it a separate cluster. If this machine is the original, keep its data: stop the clone, point the host name or IP address back at this machine, and start this node again"
    )]
    Cloned { name: String, address: String },
    /// This process has a new address, and can start once the other has stopped.
    #[error(
        "node {name} is already running at {address}, and this data directory is a copy of its own; stop that node first, or use `rookery cluster recover` to make the copy a separate cluster"
    )]
    Moved { name: String, address: String },
    /// The other process has moved the node to a new address. This process can start once the other has stopped.
    #[error(
        "node {name} is already running at {address}, where a copy of this data directory has taken its place; stop the copy and start this node again, or disable this node if the move was intended"
    )]
    Replaced { name: String, address: String },
}

/// Why a command was not confirmed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// The proposal queue is full. The command was not accepted; retry later.
    #[error(
        "too many commands are queued for the log: {queued_commands} commands of {queued_bytes} bytes (limits {commands_max} and {bytes_max})"
    )]
    Overloaded {
        /// The number of queued commands.
        queued_commands: usize,
        /// The total size of the queued commands.
        queued_bytes: usize,
        /// The limit for `queued_commands`.
        commands_max: usize,
        /// The limit for `queued_bytes`.
        bytes_max: usize,
    },
    /// The command exceeds the size limit, so a retry cannot succeed.
    #[error("command is longer than {max} bytes (got {bytes})")]
    CommandTooLarge {
        /// Size of the command.
        bytes: usize,
        /// Largest allowed size.
        max: usize,
    },
    /// Free disk space is below the reserve. The command was not accepted. The node recovers automatically once space
    /// is available.
    #[error("disk is full: {free_bytes} bytes free, {reserve_bytes} are kept in reserve")]
    StorageFull {
        /// Free bytes on the file system of the data directory.
        free_bytes: u64,
        /// Bytes that must stay free.
        reserve_bytes: u64,
    },
    /// The node cannot commit now.
    #[error("cannot commit now: {reason} ({outcome})")]
    Unavailable {
        /// The cause.
        reason: UnavailableReason,
        /// Whether the command may still take effect.
        outcome: CommandOutcome,
    },
    /// The node is shutting down. The command was not accepted.
    #[error("node is shutting down")]
    Closing,
}

impl ProposeError {
    /// Whether the command may have taken effect or may still do so, although this error was returned.
    #[must_use]
    pub fn may_have_applied(&self) -> bool {
        matches!(self, ProposeError::Unavailable { outcome: CommandOutcome::Unknown, .. })
    }
}

/// Why a node cannot commit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum UnavailableReason {
    /// The node has not finished starting.
    #[error("node is starting")]
    Starting,
    /// The cluster has no leader, or this node cannot reach it.
    #[error("there is no leader")]
    NoLeader,
    /// The cluster did not commit in time, 10 s after the command was submitted.
    #[error("not committed in time")]
    TimedOut,
    /// A write to disk failed; the node is trying to reopen its storage.
    #[error("storage failed and is being reopened")]
    StorageFailed,
    /// A write to disk failed because the disk is full; the node reopens its storage when space returns.
    #[error("disk is full")]
    DiskFull,
    /// The replica panicked or broke its contract; the node needs a restart.
    #[error("replicated state failed")]
    ReplicaFailed,
    /// The node stopped before the command was confirmed.
    #[error("node stopped")]
    Stopped,
}

/// The outcome of a command that failed with [`ProposeError::Unavailable`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum CommandOutcome {
    /// The command never reached the log and has no effect.
    #[error("not applied")]
    NotApplied,
    /// The command may be in the log: it takes effect at most once, now, later or never.
    #[error("outcome unknown")]
    Unknown,
}

/// Why a request to another node ([`crate::ClusterNode::ask`]) failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AskError {
    /// The target or this node is not a cluster member.
    #[error("{} is not a known member", node_label(*.node_id))]
    UnknownNode {
        /// The target's Raft ID.
        node_id: u64,
    },
    /// The node did not respond within 5 s.
    #[error("{} did not answer in time", node_label(*.node_id))]
    TimedOut {
        /// The target's Raft ID.
        node_id: u64,
    },
    /// The node cannot be reached.
    #[error("{} cannot be reached: {reason}", node_label(*.node_id))]
    Unreachable {
        /// The target's Raft ID.
        node_id: u64,
        /// The network error.
        reason: String,
    },
    /// The node rejected the request.
    #[error("{} rejected the request: {reason}", node_label(*.node_id))]
    Refused {
        /// The target's Raft ID.
        node_id: u64,
        /// The target's error message.
        reason: String,
    },
}

/// Why a snapshot was not created.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NodeSnapshotError {
    /// Free disk space is below the reserve.
    #[error("no snapshot: {free_bytes} bytes free, {reserve_bytes} are kept in reserve")]
    StorageFull {
        /// Free bytes on the file system of the data directory.
        free_bytes: u64,
        /// Bytes that must stay free.
        reserve_bytes: u64,
    },
    /// The file could not be written; the previous snapshot stays valid.
    #[error("no snapshot: cannot write it: {reason}")]
    Write {
        /// The I/O error.
        reason: String,
    },
    /// The node is not serving.
    #[error("no snapshot: node is {state}")]
    Unavailable {
        /// The state of the node.
        state: NodeState,
    },
}

//! The traits that the application implements: the replicated state machine and its snapshot view.

use std::any::Any;
use std::sync::Arc;

use bytes::Bytes;

/// The replicated state machine. It must be deterministic, so an implementation must not read a clock, randomness or
/// local configuration. Such values belong in the commands.
pub trait Replica: Send + Sync + 'static {
    /// The result of a command. It stays in this process and is never serialized.
    type Response: Send + 'static;

    /// Announces the log entry to which any following calls of [`Self::apply`] and [`Self::node_changed`] belong.
    fn begin_entry(&self, _term: u64, _index: u64) {}

    /// Applies committed commands in log order and returns exactly one response per command, in the same order.
    ///
    /// `index` is the log index of the entry that holds the commands. It increases from call to call, with gaps. Calls
    /// never overlap. Each command is applied once, even if its proposer resent it. A panic or a wrong number of
    /// responses stops the node until it is restarted ([`crate::NodeState::ReplicaFailed`]), because its state may have
    /// diverged. An invalid command must therefore produce an error response.
    fn apply(&self, index: u64, commands: &[Bytes]) -> Vec<Self::Response>;

    /// Called in log order when a node's epoch begins or ends, which invalidates the client state of its earlier
    /// epochs. This package stores the epochs in snapshots separately from the replica's state, so a replica that needs
    /// them must keep its own copy.
    fn node_changed(&self, index: u64, change: NodeChange);

    /// Returns a point-in-time view for a snapshot. Called between two applies, so it must be cheap. Another thread
    /// serializes the view while applies continue. The view must use `format`, which all members can read.
    fn view(&self, format: u32) -> Box<dyn SnapshotView>;

    /// Announces a [`Self::restore`] on a node that serves no clients. The replica may drop its state, so that the old
    /// and the new state need not fit into memory together. No entry is applied until a restore has succeeded.
    fn make_room_for_snapshot(&self) {}

    /// Replaces the whole state by a snapshot that [`SnapshotView::write`] wrote, maybe on another node and with an
    /// older version of the program. The bytes were verified against their checksum. On an error the previous state
    /// must be untouched.
    ///
    /// # Errors
    /// When the bytes are not a state this version understands.
    fn restore(&self, source: &mut dyn std::io::Read) -> Result<(), RestoreError>;
}

/// A type-erased [`Replica::Response`].
pub(crate) type AnyResponse = Box<dyn Any + Send>;

/// A type-erased [`Replica`]. If the node's internals were generic over the replica, every dependent package would
/// compile all of openraft again.
pub(crate) type AnyReplica = dyn Replica<Response = AnyResponse>;

/// Erases a replica's type. [`crate::Proposer`] downcasts the responses again.
pub(crate) fn erase<R: Replica>(replica: Arc<R>) -> Box<AnyReplica> {
    Box::new(Erased(replica))
}

struct Erased<R>(Arc<R>);

impl<R: Replica> Replica for Erased<R> {
    type Response = AnyResponse;

    fn begin_entry(&self, term: u64, index: u64) {
        self.0.begin_entry(term, index);
    }

    fn apply(&self, index: u64, commands: &[Bytes]) -> Vec<AnyResponse> {
        self.0.apply(index, commands).into_iter().map(|response| Box::new(response) as AnyResponse).collect()
    }

    fn node_changed(&self, index: u64, change: NodeChange) {
        self.0.node_changed(index, change);
    }

    fn view(&self, format: u32) -> Box<dyn SnapshotView> {
        self.0.view(format)
    }

    fn make_room_for_snapshot(&self) {
        self.0.make_room_for_snapshot();
    }

    fn restore(&self, source: &mut dyn std::io::Read) -> Result<(), RestoreError> {
        self.0.restore(source)
    }
}

/// A change of one node's epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeChange {
    /// The node has started a new epoch, which replaces any previous one.
    Registered {
        /// The node's Raft ID.
        node_id: u64,
        /// The new epoch: the index of this entry.
        epoch: u64,
    },
    /// The node was evicted or removed; it serves no clients until it registers again.
    Evicted {
        /// The node's Raft ID.
        node_id: u64,
        /// The epoch that ended.
        epoch: u64,
    },
}

/// The frozen state of a [`Replica`] at one log position.
pub trait SnapshotView: Send {
    /// Serializes the state. The data must include its own format version, because later releases read it.
    ///
    /// # Errors
    /// Only if writing to `sink` fails.
    fn write(&self, sink: &mut dyn std::io::Write) -> std::io::Result<()>;
}

/// Why a [`Replica`] could not restore a snapshot.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The bytes could not be read.
    #[error("cannot read the snapshot: {0}")]
    Read(#[from] std::io::Error),
    /// The snapshot was written by a newer version of the program.
    #[error("the snapshot has format {found}, newest known format is {newest_known}")]
    UnknownFormat {
        /// Format number found in the snapshot.
        found: u64,
        /// Newest format number this version reads.
        newest_known: u64,
    },
    /// The data is complete but does not describe a valid state.
    #[error("the snapshot is not a valid state: {rule}")]
    Invalid {
        /// The validation error.
        rule: String,
    },
}

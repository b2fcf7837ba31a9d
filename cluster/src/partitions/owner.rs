//! The interface to the owner of the partitions, which provides the state machines and the replica placement.

use std::any::Any;
use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use bytes::Bytes;

use super::records::{MachineRecords, RecordChanges};

/// The node that holds a replica: the lower half of its Raft identifier. The upper half is random.
#[must_use]
pub fn node_of(replica: u64) -> u64 {
    replica & u64::from(u32::MAX)
}

/// This node's view of the replica placement. A *point* is a monotonic position in the owner's history.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PartitionLayout {
    /// This node.
    pub node_id: u64,
    /// The current epoch of this process. Replicas start only after the first epoch begins, because the layout may be
    /// stale until then.
    pub epoch: Option<NodeEpoch>,
    /// The point that this layout reflects.
    pub point: u128,
    /// The nodes that have an epoch.
    pub serving: BTreeSet<u64>,
    /// The replicas of each partition. Empty until partitions are needed.
    pub partitions: Vec<ReplicaSet>,
}

/// An epoch of this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NodeEpoch {
    /// As in [`crate::Lease::epoch`].
    pub index: u64,
    /// A point within the epoch, which distinguishes its commands from commands of other epochs.
    pub point: u128,
}

/// The replicas of one partition, by their Raft identifiers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ReplicaSet {
    /// The point at which `wanted` was decided.
    pub point: u128,
    /// The target voters. The first founds the partition and is its preferred leader.
    pub wanted: Vec<u64>,
    /// The voters as the owner has last recorded them. Empty until the partition is founded.
    pub voters: Vec<u64>,
    /// All replicas that may hold data, at most one per node. Unlisted replicas are deleted.
    pub replicas: Vec<u64>,
    /// Whether the owner has recorded that the partition exists. Commands are accepted only afterwards.
    pub is_founded: bool,
    /// Whether the owner has recorded that the voters match `wanted`.
    pub is_settled: bool,
    /// After the loss of a majority: the surviving replica whose state the first of `replicas` takes over on the same
    /// node, and the point of that decision.
    pub survivor: Option<(u64, u128)>,
}

/// The node and epoch that submitted a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CommandOrigin {
    /// The node.
    pub node_id: u64,
    /// [`NodeEpoch::point`] of its epoch.
    pub epoch: u128,
}

/// The return address of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct RequestOrigin {
    /// The node that sent the request.
    pub node_id: u64,
    pub(super) partition: u16,
    pub(super) call: u64,
}

/// The response to a request.
#[derive(Debug)]
pub enum LeaderAnswer {
    /// From [`PartitionActions::answer`]. The bytes keep at most about twice their size in memory.
    Encoded(Bytes),
    /// From [`PartitionActions::answer_locally`].
    Local(Box<dyn Any + Send>),
}

impl LeaderAnswer {
    /// The bytes of a response that was encoded.
    #[must_use]
    pub fn encoded(self) -> Option<Bytes> {
        if let Self::Encoded(bytes) = self { Some(bytes) } else { None }
    }
}

/// A failed read during [`PartitionOwner::turn`].
#[derive(Debug, thiserror::Error)]
#[error("partition {partition}: {cause}")]
pub struct PartitionReadError {
    /// The partition whose records were read.
    pub partition: u16,
    /// The error of the read.
    pub cause: io::Error,
}

/// The actions available during [`PartitionOwner::turn`].
pub trait PartitionActions {
    /// Proposes a command to a partition that this node leads. Order is preserved. When leadership ends, the most
    /// recent commands may be dropped and are not retried.
    fn propose(&mut self, partition: u16, command: Bytes);

    /// Answers a request.
    fn answer(&mut self, requester: RequestOrigin, answer: Bytes);

    /// Whether a request is from this node.
    fn is_local(&self, requester: RequestOrigin) -> bool;

    /// Answers a request of this node without encoding the response. Such responses take no room in a stream, so the
    /// owner must limit them.
    fn answer_locally(&mut self, requester: RequestOrigin, answer: Box<dyn Any + Send>);

    /// Whether the stream to a node has room for more responses.
    fn has_room(&self, node_id: u64) -> bool;
}

/// The state machines of all replicas on a node. All calls come from one thread. An error of the kind
/// [`io::ErrorKind::InvalidData`] reports damage, and ends that replica's leadership. Any other error closes and
/// reopens the storage.
pub trait PartitionOwner: Send + 'static {
    /// The layout, if it has changed since the last call. Called in every turn.
    fn layout(&mut self) -> Option<PartitionLayout>;

    /// Reports that a partition has the voters that were wanted at `point`. Called on the leader until the layout
    /// reflects it.
    fn settled(&mut self, partition: u16, point: u128);

    /// Loads a state machine from the records written by [`Self::save`], replacing any that is open for the partition.
    ///
    /// # Errors
    /// If the records cannot be read.
    fn open(&mut self, partition: u16, records: MachineRecords) -> io::Result<()>;

    /// Drops the partition's state machine.
    fn close(&mut self, partition: u16);

    /// Applies a committed command, exactly once and in order per origin. Commands proposed by the leader itself have
    /// no origin.
    ///
    /// # Errors
    /// When the command cannot be read.
    fn apply(&mut self, partition: u16, origin: Option<CommandOrigin>, command: Bytes) -> io::Result<()>;

    /// Returns the record changes for all commands applied since the last save. Nothing else modifies the records.
    ///
    /// # Errors
    /// If the records cannot be read.
    fn save(&mut self, partition: u16) -> io::Result<RecordChanges>;

    /// Whether the last save has left work for the next, which then follows soon, even without a new command.
    fn has_deferred_changes(&self, _partition: u16) -> bool {
        false
    }

    /// Prepares a survivor's records for the new group decided at `point`. The records may lack commands that were
    /// applied elsewhere, and may come from another cluster with unrelated points.
    ///
    /// # Errors
    /// If the records cannot be read.
    fn inherit(&mut self, records: &MachineRecords, point: u128) -> io::Result<RecordChanges>;

    /// Starts a digest of the records as they are now; later changes must not affect the result. Replicas that have
    /// applied the same commands must get the same digest, no matter when each of them was saved.
    fn digest(&self, records: &MachineRecords) -> Box<dyn DigestScan>;

    /// Bytes of memory that saving all partitions would free.
    fn unsaved_bytes(&self) -> usize;

    /// The threshold for checkpoints that the free memory allows. The lower of this and the configured one applies.
    fn unsaved_bytes_max(&self) -> Option<u64> {
        None
    }

    /// The size of the data in an open state machine, in a unit that is the same on all replicas.
    fn backlog_bytes(&self, _partition: u16) -> Option<u64> {
        None
    }

    /// Reports a leadership change. A new leader has applied everything that earlier leaders committed. A former leader
    /// must drop its pending requests.
    fn set_leads(&mut self, partition: u16, leads: bool);

    /// A command that must precede all others of the leadership that [`Self::set_leads`] has just announced.
    fn first_command(&mut self, _partition: u16) -> Option<Bytes> {
        None
    }

    /// Handles a request to a partition that this node leads. A request may arrive more than once, and may be answered
    /// later.
    fn request(&mut self, partition: u16, requester: RequestOrigin, request: Bytes);

    /// Lets the state machines act, after every batch of events and at least ten times a second. `elapsed` is monotonic
    /// and constant within a host turn. Returns whether another turn is needed soon.
    ///
    /// # Errors
    /// If the records of a partition cannot be read. Its state machine must remain valid.
    fn turn(
        &mut self,
        elapsed: Duration,
        actions: &mut dyn PartitionActions,
    ) -> Result<bool, PartitionReadError>;
}

/// A digest that is computed in slices, on any thread.
pub trait DigestScan: Send {
    /// Reads about `bytes` more. Returns the digest, which is never empty, once everything has been read.
    ///
    /// # Errors
    /// When the records cannot be read.
    fn advance(&mut self, bytes: usize) -> io::Result<Option<Bytes>>;
}

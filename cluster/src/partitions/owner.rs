//! What the owner of the partitions provides: their machine, and where their replicas belong.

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

/// Where the replicas belong, as this node knows it. Points in the owner's history are numbers that only grow.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PartitionLayout {
    /// This node.
    pub node_id: u64,
    /// The epoch of this process, while it has one. Replicas start with the first: only then is the layout current.
    pub epoch: Option<NodeEpoch>,
    /// How new the layout is.
    pub point: u128,
    /// The nodes that have an epoch.
    pub serving: BTreeSet<u64>,
    /// By partition; empty while none is needed.
    pub partitions: Vec<ReplicaSet>,
}

/// An epoch of this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NodeEpoch {
    /// As in [`crate::Lease::epoch`].
    pub index: u64,
    /// A point within it, by which partitions tell its commands from those of other epochs.
    pub point: u128,
}

/// The replicas of one partition, by their Raft identifiers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ReplicaSet {
    /// The point at which `wanted` was decided.
    pub point: u128,
    /// The voters that it shall have. The first founds it, and leads it when it can.
    pub wanted: Vec<u64>,
    /// All that may hold data; at most one on a node. Any other is deleted.
    pub replicas: Vec<u64>,
    /// Whether the owner has it on record that the partition exists. Before that it takes no commands.
    pub is_founded: bool,
    /// Whether the owner has it on record that the voters are the wanted ones.
    pub is_settled: bool,
    /// The replica of a group that has lost its majority, which the first of `replicas` continues on the same node;
    /// and the point at which that was decided.
    pub survivor: Option<(u64, u128)>,
}

/// Who has submitted a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CommandOrigin {
    /// The node.
    pub node_id: u64,
    /// [`NodeEpoch::point`] of its epoch.
    pub epoch: u128,
}

/// Who waits for the answer to a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Asker {
    /// Its node.
    pub node_id: u64,
    pub(super) partition: u16,
    pub(super) call: u64,
}

/// What the machine may do in its turn.
pub trait PartitionActions {
    /// Proposes a command to a partition that this node leads. Such commands keep their order. When the leadership ends
    /// some of the last may be void, and none is repeated.
    fn propose(&mut self, partition: u16, command: Bytes);

    /// Answers a request.
    fn answer(&mut self, asker: Asker, answer: Bytes);

    /// Whether the way to a node takes more answers now.
    fn has_room(&self, node_id: u64) -> bool;
}

/// The machines of all replicas on a node. Calls come from one thread. An error closes the storage, which is then
/// opened again; [`io::ErrorKind::InvalidData`] means that it is damaged.
pub trait PartitionOwner: Send + 'static {
    /// The layout, if it has changed since the last call. Called in every turn.
    fn layout(&mut self) -> Option<PartitionLayout>;

    /// A partition that this node leads has the voters that were wanted at `point`. Repeated until the layout says so.
    fn settled(&mut self, partition: u16, point: u128);

    /// Reads a replica's machine from what [`Self::save`] has written, in place of any other of that partition.
    ///
    /// # Errors
    /// Those of `records`.
    fn open(&mut self, partition: u16, records: MachineRecords) -> io::Result<()>;

    /// The node has no replica of the partition any more.
    fn close(&mut self, partition: u16);

    /// Applies a committed command: each once, and those of one origin in their order. The leader's own have none.
    ///
    /// # Errors
    /// When the command cannot be read.
    fn apply(&mut self, partition: u16, origin: Option<CommandOrigin>, command: Bytes) -> io::Result<()>;

    /// What brings the records up to all that was applied. They change in no other way.
    ///
    /// # Errors
    /// Those of the records.
    fn save(&mut self, partition: u16) -> io::Result<RecordChanges>;

    /// Prepares the records of a survivor for a new group, as was decided at `point`. They may lack commands that were
    /// applied elsewhere, and may come from another cluster, whose points mean nothing here.
    ///
    /// # Errors
    /// Those of the records.
    fn inherit(&mut self, records: &MachineRecords, point: u128) -> io::Result<RecordChanges>;

    /// The memory that the next saves of all partitions free, in bytes.
    fn unsaved_bytes(&self) -> usize;

    /// This node leads a partition from now on, and has applied all that earlier leaders have committed; or it leads no
    /// more, and forgets the requests that wait.
    fn set_leads(&mut self, partition: u16, leads: bool);

    /// A request to a partition that this node leads. It may come more than once, and be answered at any later time.
    fn request(&mut self, partition: u16, asker: Asker, request: Bytes);

    /// Lets the machine act, after anything has happened and ten times a second. `elapsed` is a steady clock, which
    /// stands still until the node has sent its frames. Returns whether work is left for another turn soon.
    ///
    /// # Errors
    /// Those of the records.
    fn turn(&mut self, elapsed: Duration, actions: &mut dyn PartitionActions) -> io::Result<bool>;
}

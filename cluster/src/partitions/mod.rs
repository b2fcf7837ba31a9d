//! Partitions: many Raft groups of opaque commands that share one thread, one log, one sync, one tree on disk and one
//! stream to each other node. Formats and invariants: `DESIGN.md`.
//!
//! Reading order:
//! * from outside: [`owner`] is the machine and what it is told, [`handle`] takes commands and requests, and
//!   [`environment`] is all that touches the world, for which [`system`] is the real one; [`options`] are the settings;
//! * one node: [`host`] is the loop, [`peers`] what it hears and says, [`client`] the way to the leaders, and
//!   [`groups`] the replicas with their [`storage`], [`checkpoint`]s, [`intake`] of snapshots and [`export`];
//! * one replica: [`group`] joins its [`core`] with [`election`], [`leadership`] and [`transfer`] of snapshots;
//! * after a disaster: a [`survivor`] is continued, also one that comes from a [`backup`];
//! * below Raft: [`raft`] has its types and [`adapters`] its network and machine, over [`log`], [`applied`] and
//!   [`records`].
//!
//! All of it runs on one thread and takes time and chance from its environment, so a simulation repeats a run from a
//! seed. Only syncs, flushes and compactions run beside it.

mod adapters;
mod applied;
pub mod backup;
mod checkpoint;
mod client;
mod core;
mod election;
mod environment;
mod export;
mod group;
mod groups;
mod handle;
mod host;
mod intake;
mod leadership;
mod log;
mod options;
mod owner;
mod peers;
mod raft;
mod records;
pub mod simulation;
mod storage;
mod survivor;
pub(crate) mod system;
mod transfer;

pub use environment::{PartitionEnvironment, Scan, SegmentFiles, Tree, TreeWrite};
pub use handle::{
    HeldReplica, PARTITIONS_MAX, PartitionInbox, PartitionLoad, PartitionStatus, Partitions, PendingRequest,
};
pub use host::run;
pub use options::PartitionOptions;
pub use owner::{
    Asker, CommandOrigin, NodeEpoch, PartitionActions, PartitionLayout, PartitionOwner, ReplicaSet, node_of,
};
pub use records::{MachineRecords, RecordChanges};

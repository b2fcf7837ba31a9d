//! Multi-Raft: many Raft groups that share one thread, one write-ahead log with group commit, one LSM tree and one
//! stream to each peer. `DESIGN.md` describes the formats and invariants.
//!
//! Reading order:
//! * interface: [`owner`] provides the state machines, [`handle`] accepts commands and requests, [`options`] has the
//!   settings, and [`environment`] abstracts I/O, which [`system`] implements;
//! * one node: [`host`] is the event loop, [`peers`] tracks the other nodes, [`client`] routes to leaders, and
//!   [`groups`] holds the replicas with their [`storage`], [`checkpoint`]s, snapshot [`intake`] and [`export`];
//!   a [`round`] times their log writes, [`actions`] serve the owner, and [`reported_replicas`] feeds the status;
//! * one replica: [`group`] combines a Raft [`core`] with [`election`], [`leadership`] and a [`snapshot_receiver`];
//! * between replicas: [`verify`] compares their digests, and a lack of [`disk_room`] starts a [`replica_pause`];
//! * disaster recovery: a new group starts from a [`survivor`], which may come from a [`backup`];
//! * damaged files: the [`scrub`] finds them, [`damage`] chooses between a rebuild and a [`salvage`], and
//!   [`storage_metrics`] counts;
//! * openraft integration: [`raft`] has the types, and [`adapters`] the network and state machine, on top of [`log`],
//!   [`applied`] and [`records`].
//!
//! Everything runs on one thread and gets time and randomness from the environment, so a simulation can reproduce a run
//! from its seed. Only fsyncs, flushes and compactions run in the background.

mod actions;
mod adapters;
#[cfg(test)]
mod adapters_tests;
mod applied;
pub mod backup;
mod checkpoint;
mod client;
mod core;
mod damage;
mod disk_room;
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
#[cfg(test)]
mod openraft_tests;
mod options;
mod owner;
mod peers;
mod raft;
mod records;
mod replica_pause;
mod reported_replicas;
mod round;
mod salvage;
mod scrub;
pub mod simulation;
mod snapshot_receiver;
mod storage;
mod storage_metrics;
mod survivor;
pub(crate) mod system;
mod verify;

pub use environment::{
    PartitionEnvironment, QueueSpace, SalvageSource, Scan, SegmentFiles, Tree, TreeSnapshot, TreeWrite,
};
pub use handle::{
    HeldReplica, PARTITIONS_MAX, PartitionInbox, PartitionLoad, PartitionStatus, Partitions, PendingRequest,
    QueueDisk,
};
pub use host::run;
pub use options::{PartitionOptions, VerifyMetrics, VerifyOptions};
pub use owner::{
    CommandOrigin, DigestScan, LeaderAnswer, NodeEpoch, PartitionActions, PartitionLayout, PartitionOwner,
    PartitionReadError, ReplicaSet, RequestOrigin, node_of,
};
pub use records::{MachineRecords, RecordChanges};
pub use salvage::{MachineRemains, SalvageMachine, SalvagedCommand};
pub use storage_metrics::StorageMetrics;
pub use system::{pending_compaction_bytes, stored_replica_count};

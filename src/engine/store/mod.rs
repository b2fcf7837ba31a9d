//! The node's persistent state: the catalog, replicated and on disk.
//!
//! [`open`] starts the replication node over a data directory. From then on the state is read through a
//! [`CatalogHandle`], and changed by proposing commands through it; a change is visible when the call returns.
//!
//! Reading order:
//! * The catalog: [`replica`] is the state machine, [`handle`] reads and changes it, and [`error`] has the errors.
//!   [`hashing`] provides the state hash, and the [`rollout_inbox`] wakes the task that runs rollouts.
//! * Checks before a proposal: [`formats`] rejects commands with [`features`] that older nodes lack, and the
//!   [`memory_guard`] rejects growth while memory is low. [`snapshot_memory`] counts what a running snapshot keeps in
//!   memory.
//! * Startup: [`duty`] retries startup changes such as [`limits`] and [`migrations`].
//! * [`queues`] is the other replicated state: the messages of persistent sessions, shared subscriptions and outputs.
//!   [`isolation`] limits the effects of a stopped partition, which [`partition_progress`] detects.
//! * [`leader`] has the work of the catalog's leader, and [`directory`] the other files of the data directory.
//!
//! Invariants: storage wire types stay in [`wire`]. Raft is not visible above this module, and this module uses no
//! actors or sockets. Lock order: the catalog's lock comes before any lock of a [`replica::ApplyObserver`].

pub mod directory;
mod duty;
pub mod error;
pub mod features;
mod formats;
pub mod handle;
mod hashing;
pub mod isolation;
mod leader;
mod limits;
pub mod memory_guard;
mod migrations;
pub mod open;
pub mod partition_progress;
pub mod queues;
pub mod replica;
pub mod rollout_inbox;
mod snapshot_memory;
pub mod wire;

pub use error::{OpenError, StoreError};
pub use features::Feature;
pub use handle::alarm_feed::{AlarmWatch, AlarmWatchError};
pub use handle::alarms::AlarmRoom;
pub use handle::catalog::{CatalogHandle, MutationContext, fresh_id};
pub use handle::cluster::recover;
pub use handle::evacuation::Evacuation;
pub use handle::sessions::{ChangedSubscriptions, OpenedSession};
pub use hashing::IndexedHash;
pub use leader::planner::replica_hosts;
pub use leader::recovery::PartitionRecovery;
pub use open::{Store, StoreOptions, open};
pub use replica::ApplyObserver;
pub use rookery_cluster::partitions::{pending_compaction_bytes, stored_replica_count};
pub use rookery_cluster::{
    AskError, Barrier, BoxFuture, ClusterEvent, ClusterMember, DiskReserve, EffectGuard, Effects, FileOwner,
    Formats, FoundingVeto, Lease, LeaseState, LinkLoad, LinkSource, Links, MemberIdentity, MemberRole,
    MembershipError, NoPeers, NodeState, NodeStatus, PacedWriter, PeerOptions, PeerService, ReadError,
    Recovered, Release, SharedSecret, SnapshotProgress, Urgency, block_in_place, cached_log_bytes,
    check_unlocked, create_directory, node_name, now_ns, sync_parent, unused_path,
};

/// The store's subdirectory of the data directory. It holds the log, the snapshots and the node's identity.
pub const STORAGE_DIRECTORY: &str = "raft";

/// The data formats in which this release serves: the previous release's newest, which is the *floor*, and its own. It
/// opens all older formats too, and switches before it serves. Each release raises both numbers. See
/// docs/operations/upgrade.md.
pub const FORMATS: Formats = Formats::new(features::FORMAT_11, features::FORMAT_12);

#[cfg(test)]
mod tests;

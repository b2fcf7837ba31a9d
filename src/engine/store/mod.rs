//! The node's persistent state: the catalog, replicated and on disk.
//!
//! [`open`] starts the replication node over a data directory. From then on the state is read through a
//! [`CatalogHandle`], and changed by proposing commands through it; a change is visible when the call returns.
//!
//! Reading order:
//! * The catalog: [`replica`] is the state machine, and [`catalog`] its handle. [`sessions`], [`fleet`], [`devices`]
//!   and [`cluster`] add methods, and [`error`] has the errors. [`waits`] notifies callers of applied changes.
//!   [`hashing`] provides the state hash.
//!   [`rollouts`] adds the methods for rollouts, and the [`rollout_inbox`] wakes the task that runs them.
//!   [`alarms`] adds those for alarms.
//! * Checks before a proposal: [`formats`] rejects commands with [`features`] that older nodes lack, and the
//!   [`memory_guard`] rejects growth while memory is low. [`snapshot_memory`] counts what a running snapshot keeps in
//!   memory. Old [`operations`] are discarded to free memory.
//! * Time: [`pauses`] keeps downtime and clock steps from expiring sessions and messages.
//! * Devices' [`activity`] is stored in batches, and [`silence`] marks the devices that have stopped reporting.
//! * Startup: [`duty`] retries startup changes such as [`limits`], and [`certificates`] and [`strictness`] are one-time
//!   migrations.
//! * [`queues`] is the other replicated state: the messages of persistent sessions, shared subscriptions and outputs.
//!   [`isolation`] limits the effects of a stopped partition, and [`verification`] compares replicas on request.
//! * The leader's work: [`leading`] proposes timer ticks and the [`planner`]'s placement changes. These include the
//!   [`recovery`] of lost partitions, whose [`losses`] are recorded. [`evacuation`] moves replicas off a node.
//!   [`tick_pacing`] keeps a mass disconnect from filling the spool.
//! * The data directory: [`backup`] creates and restores backups. [`departure`] and [`rejoin`] leave [`markers`] for
//!   a start, [`foreign_cluster`] detects a directory of another cluster, and [`clock_file`] saves the cluster time.
//!   [`remedies`] names the way back when the directory cannot be opened.
//!
//! Invariants: storage wire types stay in [`wire`]. Raft is not visible above this module, and this module uses no
//! actors or sockets. Lock order: the catalog's lock comes before any lock of a [`replica::ApplyObserver`].

mod activity;
mod alarms;
pub mod backup;
pub mod catalog;
mod certificates;
pub mod clock_file;
mod cluster;
pub mod departure;
mod devices;
mod duty;
pub mod error;
mod evacuation;
pub mod features;
mod fleet;
pub mod foreign_cluster;
mod formats;
mod hashing;
pub mod isolation;
mod leading;
mod limits;
mod losses;
mod markers;
pub mod memory_guard;
pub mod open;
mod operations;
mod pauses;
mod planner;
pub mod queues;
mod recovery;
pub mod rejoin;
pub mod remedies;
pub mod replica;
pub mod rollout_inbox;
mod rollouts;
pub mod sessions;
mod silence;
mod snapshot_memory;
mod strictness;
mod tick_pacing;
pub mod verification;
mod waits;
pub mod wire;

pub use alarms::{AlarmRoom, AlarmWatch, AlarmWatchError};
pub use catalog::{CatalogHandle, MutationContext, fresh_id};
pub use cluster::recover;
pub use error::{OpenError, StoreError};
pub use evacuation::Evacuation;
pub use features::Feature;
pub use hashing::IndexedHash;
pub use open::{Store, StoreOptions, open};
pub use planner::replica_hosts;
pub use recovery::PartitionRecovery;
pub use replica::ApplyObserver;
pub use rookery_cluster::partitions::{pending_compaction_bytes, stored_replica_count};
pub use rookery_cluster::{
    AskError, Barrier, BoxFuture, ClusterEvent, ClusterMember, DiskReserve, EffectGuard, Effects, FileOwner,
    Formats, FoundingVeto, Lease, LeaseState, LinkLoad, LinkSource, Links, MemberIdentity, MemberRole,
    MembershipError, NoPeers, NodeState, NodeStatus, PacedWriter, PeerOptions, PeerService, ReadError,
    Recovered, Release, SharedSecret, SnapshotProgress, Urgency, block_in_place, cached_log_bytes,
    check_unlocked, create_directory, node_name, now_ns, sync_parent, unused_path,
};
pub use sessions::{ChangedSubscriptions, OpenedSession};

/// The store's subdirectory of the data directory. It holds the log, the snapshots and the node's identity.
pub const STORAGE_DIRECTORY: &str = "raft";

/// The data formats in which this release serves: the previous release's newest, which is the *floor*, and its own. It
/// opens all older formats too, and switches before it serves. Each release raises both numbers. See
/// docs/operations/upgrade.md.
pub const FORMATS: Formats = Formats::new(features::FORMAT_11, features::FORMAT_12);

#[cfg(test)]
mod tests;

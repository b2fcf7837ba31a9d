//! Replicates opaque commands with Raft, stores them on disk, and carries opaque messages between nodes.
//!
//! A [`ClusterNode`] owns one data directory. It commits commands to a log that is fsynced before the caller gets a
//! response, and applies them in log order to a [`Replica`], the deterministic state machine that the application
//! provides. Responses never leave the process: they go from the replica straight to the waiting caller.
//!
//! This package has no knowledge of MQTT, devices or actors, and its API exposes no openraft types. `DESIGN.md`
//! describes the disk formats, threads and invariants.
//!
//! Three terms recur. An *incarnation* numbers one run of a node's process. An *epoch* is one period in which a node
//! serves clients, from the log entry that registers the node to the entry that evicts it. A *lease* is the leader's
//! time-limited permission to serve within that epoch.
//!
//! # Modules
//!
//! A module may import only modules of a lower rank. Each has a `mod.rs` that lists its files in reading order.
//!
//! | Rank | Module | Responsibility | Must not depend on |
//! | --- | --- | --- | --- |
//! | 0 | [`interface`] | the public traits, options and status types | Raft, gRPC, file locations |
//! | 0 | `pki` | the cluster CA, certificates and TLS | files, sockets |
//! | 1 | `entries` | log entries and their encoding | files, connections |
//! | 2 | `storage` | the data directory: identity, certificates, log, snapshots | other nodes |
//! | 2 | `transport` | connections between nodes | message contents |
//! | 3 | [`link`] | carries application data to other nodes, in order and exactly once | the log |
//! | 3 | `proposer` | batches commands and sends them to the leader | command contents |
//! | 3 | [`recovery`] | creates a new cluster from files, offline | running nodes |
//! | 4 | `machine` | applies the log to the replica, and publishes the applied state | leadership |
//! | 5 | `consensus` | elections and log replication | leases, membership rules |
//! | 5 | `liveness` | leases: which nodes may serve clients | elections, membership rules |
//! | 5 | `reader` | linearizable reads | elections, lease grants |
//! | 6 | `membership` | bootstrapping, joining, promotion and removal | leases, application commands |
//! | 6 | [`partitions`] | further Raft groups, on some nodes each, that share a log and streams | the first group's log, leases |
//! | 7 | `node` | assembles a node and recovers from disk failures | |

pub mod interface;
pub mod link;
pub mod partitions;
pub mod recovery;

mod consensus;
mod entries;
mod liveness;
mod machine;
mod membership;
mod node;
mod pki;
mod proposer;
mod reader;
mod storage;
mod transport;

pub use interface::barrier::Barrier;
pub use interface::disk_space::{DiskProbe, DiskReserve, DiskSpace};
pub use interface::effects::{EffectGuard, Effects};
pub use interface::error::{
    AskError, ClusterStartError, CommandOutcome, DuplicateNode, NodeSnapshotError, ProposeError,
    UnavailableReason,
};
pub use interface::events::{ClusterEvent, ClusterEventKind, ClusterEvents};
pub use interface::formats::{Formats, Release};
pub use interface::group_commit::Urgency;
pub use interface::health::DiskHealth;
pub use interface::lease::{Lease, LeaseState, LeaseWork, now_ns};
pub use interface::node_names::node_name;
pub use interface::options::{
    FoundingVeto, LEASE_OF_NEW_CLUSTERS, LEASE_RANGE, NodeOptions, PeerOptions, RemovalLoss, SharedSecret,
    SyncObserver,
};
pub use interface::peer::{BoxFuture, ClusterMember, LinkSource, MemberRole, NoPeers, PeerService};
pub use interface::replica::{NodeChange, Replica, RestoreError, SnapshotView};
pub use interface::status::{NodeState, NodeStatus, SnapshotProgress};
pub use interface::stream_threads::StreamThreads;
pub use link::{LinkLoad, LinkStatistics, Links};
pub use liveness::{Liveness, NodeLiveness};
pub use membership::foreign_clusters::{ForeignClusters, foreign_clusters_of};
pub use membership::{ChangeReport, MembershipError};
pub use node::ClusterNode;
pub use proposer::Proposer;
pub use reader::{ReadError, StateReader};
pub use recovery::recover::{Recovered, unsafe_new_cluster};
pub use recovery::stopped::{MemberIdentity, StoppedNode};
pub use storage::files::{block_in_place, create_directory, sync_parent, unused_path, write_atomically};
pub use storage::identity::check_unlocked;
pub use storage::log_store::cached_log_bytes;
pub use storage::ownership::FileOwner;
pub use storage::paced_writer::PacedWriter;

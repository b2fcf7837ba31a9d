//! The settings of a node.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use rookery_thresholds::Threshold;
use tokio::sync::watch;
use zeroize::Zeroizing;

use crate::interface::disk_space::{DiskProbe, StatvfsProbe};
use crate::interface::formats::Release;
use crate::interface::stream_threads::StreamThreads;

pub(crate) const SCRUB_INTERVAL: Duration = Duration::from_hours(24);

const SNAPSHOT_ENTRIES: Threshold<u64> = Threshold::new(50_000, 1000);
const SNAPSHOT_LOG_BYTES: Threshold<u64> = Threshold::new(64 * 1024 * 1024, 1024 * 1024);
const KEPT_ENTRIES: Threshold<u64> = Threshold::new(256, 16);

/// Settings of a [`crate::ClusterNode`]. [`NodeOptions::new`] fills in the defaults named here.
pub struct NodeOptions {
    /// The directory this node owns. It is created when missing and locked against other processes.
    pub data_dir: PathBuf,
    /// The node's name, stored in the cluster's membership. Default `node`.
    pub node_name: String,
    /// Whether a name already recorded in the membership takes precedence over `node_name`. Default `false`.
    pub keeps_name: bool,
    /// Set if the node has put its data aside to join again: how the operator can return to that data. Such a node
    /// takes no part in bootstrapping. Default `None`.
    pub rejoin_advice: Option<String>,
    /// Asked on the leader before a rejoining node replaces its old member. By default, nothing is lost.
    pub removal_loss: RemovalLoss,
    /// The running release. Default: [`Release::default`].
    pub release: Release,
    /// Peer networking settings. Default `None`: a standalone node.
    pub peers: Option<PeerOptions>,
    /// The threads for links and incoming frames.
    pub stream_threads: StreamThreads,
    /// How long deferrable commands may wait for a group commit. Default `None`: the node chooses.
    pub commit_interval: Option<Duration>,
    /// The pause between two verifications of the partitions' files and of the newest snapshot. Default one day.
    pub scrub_interval: Duration,
    /// Maximum number of queued commands. Further commands fail with `Overloaded`. Default 200,000.
    pub queue_commands_max: usize,
    /// Maximum total size of queued commands. Further commands fail with `Overloaded`. Default 64 MiB.
    pub queue_bytes_max: usize,
    /// Maximum size of one command. A larger one fails with `CommandTooLarge`. Default 512 KiB, capped at 1 MiB so that
    /// an entry always fits into one peer message.
    pub command_bytes_max: usize,
    /// Bytes that must stay free on the file system; below them commands and snapshots are refused. `None` means
    /// the smaller of 64 MiB and 5 % of the file system; `Some(0)` switches the guard off.
    pub reserve_bytes: Option<u64>,
    /// A snapshot is made after this many log entries, or later if the newest snapshot is large. Default 50,000.
    pub snapshot_entries: u64,
    /// A snapshot is made after this many bytes of log. If the newest snapshot is large, the next one depends on its
    /// size instead, but needs at least an eighth of this value or `snapshot_entries`. Default 64 MiB.
    pub snapshot_log_bytes: u64,
    /// Entries kept in the log although a snapshot covers them, so that a peer that lags needs no snapshot. More are
    /// kept behind a large snapshot, unless this is 0. Default 256.
    pub kept_entries: u64,
    /// Initial backoff before failed storage is reopened. Doubles up to `reopen_delay_max`. Default 100 ms.
    pub reopen_delay_min: Duration,
    /// Maximum backoff between attempts to reopen the storage, which continue indefinitely. Default 5 s.
    pub reopen_delay_max: Duration,
    /// How free space is measured. Default: `statvfs`.
    pub disk_probe: Arc<dyn DiskProbe>,
    /// Called on the writer thread with the duration of each log write that includes an `fdatasync`. Default: no-op.
    pub sync_observer: SyncObserver,
}

/// A callback that receives a duration.
pub type SyncObserver = Arc<dyn Fn(Duration) + Send + Sync>;

/// Takes the Raft IDs of one member and of all members, and describes any data that only the one member has.
pub type RemovalLoss = Arc<dyn Fn(u64, &BTreeSet<u64>) -> Option<String> + Send + Sync>;

/// Lets the application forbid bootstrapping a cluster. Holds the reason while it is forbidden.
pub type FoundingVeto = watch::Receiver<Option<String>>;

/// A secret that the application can rotate while the node runs. Clones share the value.
#[derive(Clone)]
pub struct SharedSecret(Arc<RwLock<Zeroizing<Vec<u8>>>>);

impl SharedSecret {
    /// Wraps the initial value.
    pub fn new(secret: Zeroizing<Vec<u8>>) -> SharedSecret {
        SharedSecret(Arc::new(RwLock::new(secret)))
    }

    /// Replaces the secret. Returns whether the value has changed.
    pub fn replace(&self, secret: Zeroizing<Vec<u8>>) -> bool {
        let mut current = self.0.write();
        std::mem::replace(&mut *current, secret) != *current
    }

    pub(crate) fn get(&self) -> Zeroizing<Vec<u8>> {
        self.0.read().clone()
    }
}

/// Settings of a node that has peers.
pub struct PeerOptions {
    /// The peer listener, bound by the application. Unless its IP is a wildcard, outgoing connections use it as their
    /// source address.
    pub listener: std::net::TcpListener,
    /// `host:port` at which peers reach this node; the listener's address if empty.
    pub advertise: String,
    /// `host:port` of nodes through which this one finds its cluster. Used to join only until the node is a member.
    pub join: Vec<String>,
    /// How many nodes bootstrap a cluster together: 1, 3 or 5. With `None`, this node bootstraps alone if
    /// [`Self::join`] is empty, and joins an existing cluster otherwise.
    pub expect_voters: Option<u8>,
    /// The target number of voters for automatic promotion: 3 or 5, default 3. [`Self::expect_voters`] applies if it is
    /// greater. Should be the same on all nodes.
    pub voters: Option<u8>,
    /// The node stays a learner: it serves clients, but never votes or bootstraps a cluster.
    pub never_votes: bool,
    /// The secret with which nodes authenticate each other before they have certificates; at least 16 bytes.
    pub join_secret: SharedSecret,
    /// Blocks bootstrapping. Ignored by a node that bootstraps alone, without [`Self::join`] addresses.
    pub founding_veto: Option<FoundingVeto>,
    /// The initial lease length of a new cluster (`None`: [`LEASE_OF_NEW_CLUSTERS`]). Afterwards the log records the
    /// length. Format 1 does not record it, so there it must be the same on all nodes, and `None` means 5 s.
    pub lease: Option<Duration>,
}

/// A new cluster begins with this lease unless another one is configured. Long enough for an election to end before the
/// leases of the previous leader expire, short enough to replace a lost node within three seconds.
pub const LEASE_OF_NEW_CLUSTERS: Duration = Duration::from_secs(2);

/// The allowed lease lengths: shorter leases expire when a machine is briefly busy, and longer ones make clients wait
/// for a lost node.
pub const LEASE_RANGE: RangeInclusive<Duration> = Duration::from_millis(1500)..=Duration::from_secs(60);

/// The lease length if none is recorded in the log or configured.
pub(crate) const LEASE_UNRECORDED: Duration = Duration::from_secs(5);

/// [`PeerOptions`] without the listener.
pub(crate) struct PeerSettings {
    pub(crate) advertise: String,
    pub(crate) join: Vec<String>,
    pub(crate) expect_voters: Option<u8>,
    pub(crate) voters: Option<u8>,
    pub(crate) never_votes: bool,
    pub(crate) join_secret: SharedSecret,
    pub(crate) founding_veto: Option<FoundingVeto>,
    pub(crate) lease: Option<Duration>,
}

impl PeerOptions {
    /// Separates the listener from the rest.
    pub(crate) fn split(self) -> std::io::Result<(std::net::TcpListener, PeerSettings)> {
        let PeerOptions {
            listener,
            mut advertise,
            join,
            expect_voters,
            voters,
            never_votes,
            join_secret,
            founding_veto,
            lease,
        } = self;
        if advertise.is_empty() {
            advertise = listener.local_addr()?.to_string();
        }
        let settings = PeerSettings {
            advertise,
            join,
            expect_voters,
            voters,
            never_votes,
            join_secret,
            founding_veto,
            lease,
        };
        Ok((listener, settings))
    }
}

impl PeerSettings {
    /// Whether a new node bootstraps a cluster without contacting other nodes.
    pub(crate) fn founds_alone(&self) -> bool {
        !self.never_votes && self.join.is_empty() && self.expect_voters.is_none_or(|voters| voters == 1)
    }
}

/// Upper limit of [`NodeOptions::command_bytes_max`].
pub const COMMAND_BYTES_LIMIT: usize = 1024 * 1024;

/// Maximum number of commands in one log entry.
pub(crate) const BATCH_COMMANDS_MAX: Threshold = Threshold::new(1000, 8);

/// A log entry is closed when its commands reach this many bytes. A single larger command forms its own entry.
pub(crate) const BATCH_BYTES_MAX: Threshold = Threshold::new(256 * 1024, 2048);

/// Maximum number of log entries in flight to the disk.
pub(crate) const WINDOW_ENTRIES: usize = 4;

impl NodeOptions {
    /// The defaults for a data directory.
    #[must_use]
    pub fn new(data_dir: impl Into<PathBuf>) -> NodeOptions {
        NodeOptions {
            data_dir: data_dir.into(),
            node_name: "node".to_owned(),
            keeps_name: false,
            rejoin_advice: None,
            removal_loss: Arc::new(|_, _| None),
            release: Release::default(),
            peers: None,
            stream_threads: StreamThreads::default(),
            commit_interval: None,
            scrub_interval: SCRUB_INTERVAL,
            queue_commands_max: 200_000,
            queue_bytes_max: 64 * 1024 * 1024,
            command_bytes_max: 512 * 1024,
            reserve_bytes: None,
            snapshot_entries: SNAPSHOT_ENTRIES.get(),
            snapshot_log_bytes: SNAPSHOT_LOG_BYTES.get(),
            kept_entries: KEPT_ENTRIES.get(),
            reopen_delay_min: Duration::from_millis(100),
            reopen_delay_max: Duration::from_secs(5),
            disk_probe: Arc::new(StatvfsProbe),
            sync_observer: Arc::new(|_| {}),
        }
    }
}

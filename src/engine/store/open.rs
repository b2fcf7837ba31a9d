//! Opening and closing the store.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use rookery_cluster::partitions::PartitionOptions;
use rookery_cluster::{
    Barrier, ClusterNode, Effects, Lease, Links, NodeOptions, NodeSnapshotError, NodeStatus, PeerService,
    Release, SnapshotProgress,
};
use tokio::sync::watch;
use tokio::time::timeout;

use super::directory::rejoin;
use super::duty::Background;
use super::error::OpenError;
use super::handle::catalog::CatalogHandle;
use super::isolation::SpoolSweeper;
use super::leader::leading::{EMPTY_COMMAND, LeaderDuties};
use super::leader::silence::SilenceReview;
use super::limits::{ConfiguredLimits, QuotaRecord};
use super::migrations::certificates;
use super::migrations::strictness;
use super::queues::destinations::SubscriberIndex;
use super::queues::{QueueDirectory, QueueSignals, Queues};
use super::replica::{ApplyObserver, CatalogReplica};
use crate::domain::memory::{queue_cache_bytes_max, unsaved_queue_bytes_max};
use crate::domain::placement::StorageSettings;
use crate::domain::quota::{CatalogLimits, QuotaKeys};
use crate::observe::histogram::Histogram;

/// How long the start of a single node waits for its catalog to take the rules of the cluster's format.
const RULES_WAIT: Duration = Duration::from_secs(5);

/// The options for [`open`].
pub struct StoreOptions {
    /// Options of the replication node: directory, queue limits, when to make snapshots.
    pub node: NodeOptions,
    /// The configured catalog limits, including defaults.
    pub limits: CatalogLimits,
    /// The limits that the configuration sets explicitly. They replace the stored ones if they differ.
    pub quota_keys: QuotaKeys,
    /// This node's settings for hosting queue replicas.
    pub storage: StorageSettings,
    /// The free disk space below which this node has no room for queued messages; `None` computes it.
    pub queue_reserve_bytes: Option<u64>,
    /// The rate limit for replicas that move to this node.
    pub move_bytes_per_second: u64,
    /// The memory limit of the node. A small one makes the partitions save their messages earlier.
    pub memory_limit_bytes: u64,
    /// The pause between two comparisons of the replicas of a partition; `None` compares only on request.
    pub verify_interval: Option<Duration>,
    /// The fsync latency of the catalog's log.
    pub sync_times: Arc<Histogram>,
    /// Whether the lease of a node with peers is held back until the caller has set the cluster time and calls
    /// [`Lease::release`]. Expiry then waits for [`CatalogHandle::allow_expiry`], also on a single node.
    pub waits_for_time: bool,
}

impl StoreOptions {
    /// Defaults for a data directory and a node name.
    pub fn new(data_dir: impl Into<PathBuf>, node_name: impl Into<String>) -> Self {
        let sync_times: Arc<Histogram> = Arc::default();
        let observed = Arc::clone(&sync_times);
        let node = NodeOptions {
            node_name: node_name.into(),
            release: Release { version: String::new(), formats: super::FORMATS },
            sync_observer: Arc::new(move |time| observed.record(time)),
            ..NodeOptions::new(data_dir)
        };
        let (limits, storage) = Default::default();
        Self {
            node,
            limits,
            quota_keys: CatalogLimits::all_keys(),
            storage,
            queue_reserve_bytes: None,
            move_bytes_per_second: u64::MAX,
            memory_limit_bytes: u64::MAX,
            verify_interval: None,
            sync_times,
            waits_for_time: false,
        }
    }
}

/// The open store.
pub struct Store {
    pub(super) node: ClusterNode<CatalogReplica>,
    catalog: CatalogHandle,
    queues: Queues,
    queue_reserve_bytes: Option<u64>,
    move_bytes_per_second: u64,
    memory_limit_bytes: u64,
    verify_interval: Option<Duration>,
    effects: Arc<Effects>,
    sync_times: Arc<Histogram>,
    limits: ConfiguredLimits,
    configured_name: Option<String>,
    _certificates: Option<Background>,
    _strictness: Background,
    _leading: Background,
    _silence: Background,
    spool_sweeper: OnceLock<Background>,
}

/// Opens or creates a data directory, and replays all entries that are known to be committed. `observer` also sees the
/// events of replayed commands, and holds an entry in `effects` until its local side effects are complete. `peers`
/// handles requests from other nodes.
///
/// Opening needs no leader. The configured limits are written immediately if possible, and otherwise later.
///
/// Call this on the tokio runtime that will run the store's tasks.
///
/// # Errors
/// [`OpenError`]; a damaged file is always an error.
pub async fn open(
    mut options: StoreOptions,
    observer: Arc<dyn ApplyObserver>,
    effects: Arc<Effects>,
    peers: Arc<dyn PeerService>,
) -> Result<Store, OpenError> {
    let replica = Arc::new(CatalogReplica::new(Arc::clone(&observer), options.node.release.formats));
    let storage = options.node.data_dir.clone();
    let quota_record = QuotaRecord::open(&storage, options.quota_keys);
    let configured_name = (!options.node.keeps_name).then(|| options.node.node_name.clone());
    let state = Arc::clone(&replica);
    options.node.removal_loss = Arc::new(move |node_id, members| {
        state.read(|catalog| rejoin::last_replicas(catalog, node_id, members))
    });
    observer.set_replaying(true);
    let node = ClusterNode::start(options.node, Arc::clone(&replica), Arc::clone(&effects), peers).await;
    observer.set_replaying(false);
    let node = node.map_err(|error| OpenError::with_remedy(error, &storage))?;
    let own_id = node.status().borrow().node_id;
    let has_peers = node.members().borrow().iter().any(|member| member.node_id != own_id);
    let serves_alone = !has_peers && node.lease().is_valid();
    if options.waits_for_time && node.peer_address().is_some() && !serves_alone {
        node.lease().hold("the node has not learned the cluster time yet");
    }
    let catalog = CatalogHandle::new(replica, node.proposer(), node.reader(), node.lease(), node.barrier());
    catalog.allow_expiry(!options.waits_for_time);
    catalog.set_unrecorded_pause(options.waits_for_time);
    if serves_alone && catalog.lacks_rules() {
        // The leader's duties try again after a failure.
        let _is_late = timeout(RULES_WAIT, catalog.propose_essential(&EMPTY_COMMAND)).await;
    }
    let limits = ConfiguredLimits::put(&catalog, node.lease(), options.limits, quota_record).await;
    let certificates = certificates::start_cleaning(&catalog, node.status());
    let strictness = strictness::start_deciding(&catalog, node.status());
    let queues = Queues::new(node.partitions());
    let leading = LeaderDuties {
        catalog: catalog.clone(),
        queues: queues.clone(),
        storage: options.storage,
        lease: node.lease(),
        status: node.status(),
        members: node.members(),
    };
    let silence = SilenceReview { catalog: catalog.clone(), lease: node.lease(), status: node.status() };
    let sync_times = options.sync_times;
    Ok(Store {
        queues,
        queue_reserve_bytes: options.queue_reserve_bytes,
        move_bytes_per_second: options.move_bytes_per_second,
        memory_limit_bytes: options.memory_limit_bytes,
        verify_interval: options.verify_interval,
        node,
        catalog,
        effects,
        sync_times,
        limits,
        configured_name,
        _certificates: certificates,
        _strictness: strictness,
        _leading: leading.start(),
        _silence: silence.start(),
        spool_sweeper: OnceLock::new(),
    })
}

impl Store {
    /// The handle to the catalog.
    pub fn catalog(&self) -> CatalogHandle {
        self.catalog.clone()
    }

    /// The handle to the queues. Requests wait until [`Self::start_queues`] is called.
    pub fn queues(&self) -> Queues {
        self.queues.clone()
    }

    /// Starts the partitions on this node. They cost nothing before the first persistent session or output.
    ///
    /// # Errors
    /// If a thread cannot be spawned.
    pub fn start_queues(
        &self,
        directory: Box<dyn QueueDirectory>,
        subscribers: Arc<impl SubscriberIndex + Send + Sync + 'static>,
        signals: QueueSignals,
    ) -> Result<(), OpenError> {
        let sweeper = SpoolSweeper {
            catalog: self.catalog(),
            queues: self.queues(),
            subscribers,
            status: self.status(),
        };
        self.spool_sweeper.get_or_init(|| sweeper.start());
        let (owner, options) = self.queues.owner(directory, signals);
        let mut options = PartitionOptions { move_bytes_per_second: self.move_bytes_per_second, ..options };
        options.checkpoint_bytes =
            options.checkpoint_bytes.min(unsaved_queue_bytes_max(self.memory_limit_bytes));
        options.cache_bytes = options.cache_bytes.min(queue_cache_bytes_max(self.memory_limit_bytes));
        options.disk_reserve_bytes = self.queue_reserve_bytes;
        options.verify.interval = self.verify_interval;
        Ok(self.node.start_partitions(owner, options)?)
    }

    /// Becomes true after the first attempt to write the configured limits, shortly after the node starts serving.
    pub fn limits_tried(&self) -> watch::Receiver<bool> {
        self.limits.is_tried.clone()
    }

    /// The limits in this node's configuration, which may differ from the cluster's.
    pub fn configured_limits(&self) -> &CatalogLimits {
        &self.limits.values
    }

    /// The name in this node's configuration, which the cluster may have refused.
    pub fn configured_name(&self) -> Option<&str> {
        self.configured_name.as_deref()
    }

    /// The format that the cluster writes, as far as this node knows.
    pub fn format(&self) -> u32 {
        self.node.proposer().recorded_format()
    }

    /// Whether this node knows that it was permanently removed from its cluster.
    pub fn is_removed(&self) -> bool {
        self.node.is_removed()
    }

    /// This node's lease, which permits it to serve clients.
    pub fn lease(&self) -> Lease {
        self.node.lease()
    }

    /// A handle for waiting until a log entry is in effect on all nodes.
    pub fn barrier(&self) -> Barrier {
        self.node.barrier()
    }

    /// The fsync latency of the catalog's log.
    pub fn sync_times(&self) -> &Arc<Histogram> {
        &self.sync_times
    }

    /// The links to the other nodes.
    pub fn links(&self) -> Links {
        self.node.links()
    }

    /// The address of the peer listener, or `None` on a standalone node.
    pub fn peer_address(&self) -> Option<SocketAddr> {
        self.node.peer_address()
    }

    /// Tracks which log entries are *in effect*: applied, with their local side effects complete.
    pub fn effects(&self) -> &Arc<Effects> {
        &self.effects
    }

    /// The replication node's status, now and whenever it changes.
    pub fn status(&self) -> watch::Receiver<NodeStatus> {
        self.node.status()
    }

    /// The status with the latest log indexes, which [`Self::status`] updates only periodically.
    pub fn current_status(&self) -> NodeStatus {
        self.node.current_status()
    }

    /// Makes a snapshot of everything applied so far and returns the last log index that it covers.
    ///
    /// # Errors
    /// If the snapshot cannot be written. No data is lost.
    pub async fn snapshot_now(&self) -> Result<u64, NodeSnapshotError> {
        self.node.snapshot_now().await
    }

    /// As [`Self::snapshot_now`], but waits for at most `wait`. A snapshot that covers `min_index` is recent enough.
    ///
    /// # Errors
    /// If the snapshot cannot be written. No data is lost.
    pub async fn snapshot_within(
        &self,
        min_index: Option<u64>,
        wait: Duration,
    ) -> Result<SnapshotProgress, NodeSnapshotError> {
        self.node.snapshot_within(min_index, wait).await
    }

    /// Begins a snapshot if the next start would otherwise replay a long log. [`Self::shutdown`] waits for the
    /// snapshot, but not beyond `deadline`.
    pub async fn begin_shutdown_snapshot(&self, deadline: tokio::time::Instant) {
        self.node.begin_shutdown_snapshot(deadline).await;
    }

    /// Aborts a running snapshot and removes its file, before the process exits without [`Self::shutdown`].
    pub async fn abandon_snapshots(&self) {
        self.node.abandon_snapshots().await;
    }

    /// Rejects new changes, commits the pending ones, and releases the data directory.
    pub async fn shutdown(&self) {
        self.node.shutdown().await;
    }
}

//! [`ClusterNode`], the application's handle to a running node, and the code that assembles the other modules.
//!
//! [`starting`] opens the data directory and sets up the node's identity. The [`supervisor`] then runs one
//! [`generation`] (a Raft core with its log) at a time, with background [`tasks`] such as the format [`upgrade`].
//! [`compaction`] schedules snapshots and purges, [`shutdown_snapshot`] shortens the next start, and [`raft_service`]
//! handles RPCs from other nodes. [`shared`] holds the common state, and [`view`] publishes the status to the
//! application.

mod compaction;
mod generation;
mod raft_service;
mod shared;
mod shutdown_snapshot;
mod starting;
mod supervisor;
mod tasks;
mod upgrade;
mod view;

use std::marker::PhantomData;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use openraft::async_runtime::WatchReceiver as _;
use parking_lot::Mutex;
use rookery_background::task;
use rookery_proto::rookery::cluster::v1::change_request::Change;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;
use zeroize::Zeroizing;

use crate::interface::barrier::Barrier;
use crate::interface::effects::Effects;
use crate::interface::error::{AskError, ClusterStartError, DuplicateNode, NodeSnapshotError, ProposeError};
use crate::interface::events::ClusterEvents;
use crate::interface::health::DiskHealth;
use crate::interface::lease::Lease;
use crate::interface::options::NodeOptions;
use crate::interface::peer::{ClusterMember, PeerService};
use crate::interface::replica::{self, AnyReplica, Replica};
use crate::interface::status::{NodeState, NodeStatus, SnapshotProgress};
use crate::link::Links;
use crate::liveness::Liveness;
use crate::membership::foreign_clusters::ForeignClusters;
use crate::membership::{ChangeReport, MembershipError};
use crate::partitions::{self, PartitionOptions, PartitionOwner, Partitions};
use crate::proposer::Proposer;
use crate::proposer::queue::Gate;
use crate::reader::StateReader;
use crate::storage::files::{block_in_place, io_error};
use crate::transport::ask;
use crate::transport::server::PeerServer;
use compaction::LogMeasurements;
use generation::Generation;
use shared::{ProcessResources, SharedNode};
use shutdown_snapshot::AwaitedSnapshot;
use starting::{Prepared, serve_peers};
use supervisor::SupervisorRequest;

/// The capacity of the supervisor's request channel.
const REQUESTS_MAX: usize = 16;
/// The retry interval for snapshot requests, which openraft ignores while it considers the previous snapshot
/// unfinished.
const SNAPSHOT_REPEAT: Duration = Duration::from_millis(100);
/// How long the Raft core may take to begin the snapshot of a shutdown.
const SNAPSHOT_BEGIN_MAX: Duration = Duration::from_secs(2);

/// A running node. Dropping it ends the node without waiting; [`ClusterNode::shutdown`] waits.
///
/// Everything runs on the tokio runtime that called [`ClusterNode::start`], except the log's writer thread and blocking
/// work. That runtime needs more than one thread, or applying a large batch delays everything else on it.
pub struct ClusterNode<R: Replica> {
    shared: Arc<SharedNode>,
    requests: mpsc::Sender<SupervisorRequest>,
    supervisor: Mutex<Option<JoinHandle<()>>>,
    partition_thread: Mutex<Option<std::thread::JoinHandle<()>>>,
    peer_address: Option<SocketAddr>,
    replica: PhantomData<R>,
}

impl<R: Replica> ClusterNode<R> {
    /// Opens the data directory, restores the newest snapshot and applies the entries known to be committed. With an
    /// empty directory, the node either bootstraps a single-node cluster, or looks for a cluster in the background
    /// ([`PeerOptions::join`], [`PeerOptions::expect_voters`]).
    ///
    /// A node that is the only voter leads when this returns: `replica` holds every command that was ever acknowledged,
    /// and commands are accepted. Otherwise this does not wait for a leader: the replica may lag until one is found.
    ///
    /// # Errors
    /// See [`ClusterStartError`]. A damaged file is always an error: the node never starts with data missing.
    pub async fn start(
        options: NodeOptions,
        replica: Arc<R>,
        effects: Arc<Effects>,
        peers: Arc<dyn PeerService>,
    ) -> Result<ClusterNode<R>, ClusterStartError> {
        let (requests, receiver) = mpsc::channel(REQUESTS_MAX);
        let (shared, supervisor, peer_address) =
            launch(options, replica::erase(replica), effects, peers, receiver).await?;
        let supervisor = Mutex::new(Some(supervisor));
        let partition_thread = Mutex::default();
        Ok(ClusterNode { shared, requests, supervisor, partition_thread, peer_address, replica: PhantomData })
    }

    /// Proposes a command; see [`Proposer::propose`].
    ///
    /// # Errors
    /// See [`ProposeError`].
    pub async fn propose(&self, command: Bytes) -> Result<R::Response, ProposeError> {
        self.proposer().propose(command).await
    }

    /// A handle to propose commands.
    #[must_use]
    pub fn proposer(&self) -> Proposer<R> {
        Proposer::new(Arc::clone(&self.shared.commands.queue), self.shared.machine.format())
    }

    /// Watches the node's status. Its log indexes may be 100 ms old; see [`Self::current_status`].
    #[must_use]
    pub fn status(&self) -> watch::Receiver<NodeStatus> {
        self.shared.view.status.subscribe()
    }

    /// The status with Raft's latest log indexes, which may briefly lag behind a completed command.
    #[must_use]
    pub fn current_status(&self) -> NodeStatus {
        let mut status = self.shared.view.status.borrow().clone();
        let raft = self.shared.raft.borrow().clone();
        if let Some(raft) = raft {
            view::renew_indexes(&mut status, &raft.metrics().borrow_watched());
        }
        status
    }

    /// This node's permission to serve clients.
    #[must_use]
    pub fn lease(&self) -> Lease {
        self.shared.machine.applied().lease.clone()
    }

    /// A handle for linearizable reads.
    #[must_use]
    pub fn reader(&self) -> StateReader {
        self.shared.reader.clone()
    }

    /// Whether this node has learned that it was removed from its cluster. It then never serves again.
    #[must_use]
    pub fn is_removed(&self) -> bool {
        self.shared.machine.applied().is_removed()
    }

    /// Whether this node has applied the removal of another node.
    #[must_use]
    pub fn has_removed(&self, node_id: u64) -> bool {
        self.shared.machine.nodes().is_removed(node_id)
    }

    /// Completes if another process turns out to run as this node. This process must then exit without a drain.
    pub async fn until_duplicate(&self) -> DuplicateNode {
        let mut duplicate = self.shared.duplicate.subscribe();
        let found = duplicate.wait_for(Option::is_some).await.ok().and_then(|found| found.clone());
        found.expect("the sender lives as long as the node")
    }

    /// A handle for waiting until an entry is in effect on all serving nodes.
    #[must_use]
    pub fn barrier(&self) -> Barrier {
        self.shared.machine.applied().barrier.clone()
    }

    /// This node's lease state and, on the leader, the state of all nodes.
    #[must_use]
    pub fn liveness(&self) -> Liveness {
        self.shared.liveness.report()
    }

    /// Recent events in the cluster, as this node saw them.
    #[must_use]
    pub fn events(&self) -> ClusterEvents {
        self.shared.liveness.events()
    }

    /// The links to the other nodes.
    #[must_use]
    pub fn links(&self) -> Links {
        self.shared.links.clone()
    }

    /// A handle to the partitions. Requests are queued until [`Self::start_partitions`] is called.
    #[must_use]
    pub fn partitions(&self) -> Partitions {
        self.shared.partitions.clone()
    }

    /// Starts the thread of the partitions, which ends with the node. Only the first call has an effect.
    ///
    /// # Errors
    /// If the thread cannot be spawned.
    pub fn start_partitions(
        &self,
        owner: Box<dyn PartitionOwner>,
        options: PartitionOptions,
    ) -> Result<(), ClusterStartError> {
        let Some(inbox) = self.shared.partition_inbox.lock().take() else { return Ok(()) };
        let NodeOptions { data_dir, disk_probe, commit_interval, scrub_interval, .. } = &self.shared.options;
        let thread = partitions::system::start(
            inbox,
            owner,
            PartitionOptions {
                commit_interval: *commit_interval,
                scrub_interval: *scrub_interval,
                ..options
            },
            data_dir,
            Arc::clone(disk_probe),
            &self.shared.guard,
            partitions::system::FrameStreams::new(self.shared.channels.clone(), self.shared.machine.format()),
        );
        *self.partition_thread.lock() = Some(thread.map_err(io_error("start the partitions of", data_dir))?);
        Ok(())
    }

    /// How this node's disk is responding. Never waits for the disk.
    #[must_use]
    pub fn disk_health(&self) -> DiskHealth {
        let (queue_log, partitions_blocked) = self.shared.partitions.disk_health();
        DiskHealth {
            catalog_log: self.shared.elections.history.sync_latency(),
            queue_log,
            partitions_blocked,
        }
    }

    /// Watches the cluster's members.
    #[must_use]
    pub fn members(&self) -> watch::Receiver<Arc<Vec<ClusterMember>>> {
        self.shared.view.members.subscribe()
    }

    /// Watches which `join` addresses belong to another cluster. Checked only while this node is the only member or has
    /// no leader.
    #[must_use]
    pub fn foreign_clusters(&self) -> watch::Receiver<Arc<ForeignClusters>> {
        self.shared.view.foreign_clusters.subscribe()
    }

    /// The peer listener's local address; `None` on a standalone node.
    #[must_use]
    pub fn peer_address(&self) -> Option<SocketAddr> {
        self.peer_address
    }

    /// A secret key for one purpose, which is the same on all members and different in each cluster. It is neither in
    /// the log nor in backups. `None` while the node belongs to no cluster, and on a standalone node.
    #[must_use]
    pub fn derived_key(&self, purpose: &str) -> Option<Zeroizing<[u8; 32]>> {
        let credentials = self.shared.local_member.get()?.credentials.as_ref()?;
        Some(credentials.authority().derived_key(purpose))
    }

    /// Sends an opaque request to a member's [`PeerService::answer`]. A request to this node's own ID is handled
    /// locally.
    ///
    /// # Errors
    /// See [`AskError`]. The timeout is 5 s.
    pub async fn ask(&self, node_id: u64, question: Bytes) -> Result<Bytes, AskError> {
        match self.shared.local_member.get() {
            None => Err(AskError::UnknownNode { node_id }),
            Some(local_member) if local_member.node_id == node_id => {
                ask::ask_self(&self.shared.service, node_id, question).await
            }
            Some(_) => ask::ask(&self.shared.channels, node_id, question).await,
        }
    }

    /// Removes a member and retires its Raft ID permanently. Rejected if the cluster would lose its quorum. The request
    /// is forwarded to the leader.
    ///
    /// # Errors
    /// See [`MembershipError`].
    pub async fn remove(&self, node_id: u64) -> Result<ChangeReport, MembershipError> {
        self.change(Change::Remove(node_id)).await
    }

    /// Promotes a learner to voter, up to a limit of five voters. The request is forwarded to the leader.
    ///
    /// # Errors
    /// See [`MembershipError`].
    pub async fn promote(&self, node_id: u64) -> Result<ChangeReport, MembershipError> {
        self.change(Change::Promote(node_id)).await
    }

    /// Transfers leadership to another voter, and waits for its election. The request is forwarded to the leader.
    ///
    /// # Errors
    /// See [`MembershipError`].
    pub async fn transfer_leader(&self, node_id: u64) -> Result<ChangeReport, MembershipError> {
        self.change(Change::TransferLeaderTo(node_id)).await
    }

    /// Changes the cluster's lease length. The request is forwarded to the leader.
    ///
    /// # Errors
    /// See [`MembershipError`].
    pub async fn set_lease(&self, lease_ms: u32) -> Result<ChangeReport, MembershipError> {
        self.change(Change::SetLease(lease_ms)).await
    }

    async fn change(&self, change: Change) -> Result<ChangeReport, MembershipError> {
        match &self.shared.membership {
            Some(membership) => membership.change(change).await,
            None => {
                Err(MembershipError::Refused { reason: "this node runs alone; it has no peers".to_owned() })
            }
        }
    }

    /// Creates a snapshot for a backup, and returns its log index and open file. The file stays readable even if the
    /// snapshot is deleted.
    ///
    /// # Errors
    /// See [`NodeSnapshotError`].
    pub async fn backup(&self) -> Result<(u64, std::fs::File), NodeSnapshotError> {
        loop {
            let index = self.snapshot_now().await?;
            let snapshots =
                self.shared.local_member.get().map(|local_member| Arc::clone(&local_member.snapshots));
            let path = snapshots.and_then(|snapshots| snapshots.current_path());
            match block_in_place(|| path.map(std::fs::File::open)) {
                Some(Ok(file)) => return Ok((index, file)),
                // A newer snapshot has replaced it in the meantime.
                Some(Err(error)) if error.kind() == std::io::ErrorKind::NotFound => {}
                Some(Err(error)) => return Err(NodeSnapshotError::Write { reason: error.to_string() }),
                None => return Err(NodeSnapshotError::Unavailable { state: self.status().borrow().state }),
            }
        }
    }

    /// Makes a snapshot of everything applied so far, unless the newest one covers it, and returns the last log index
    /// that it covers.
    ///
    /// # Errors
    /// See [`NodeSnapshotError`]; the previous snapshot and the log stay as they were.
    pub async fn snapshot_now(&self) -> Result<u64, NodeSnapshotError> {
        self.snapshot_covering(self.shared.machine.applied_index()).await
    }

    /// As [`Self::snapshot_now`], but waits for at most `wait`. To continue waiting for a pending snapshot without
    /// causing another one, pass its index as `min_index`.
    ///
    /// # Errors
    /// As [`Self::snapshot_now`].
    pub async fn snapshot_within(
        &self,
        min_index: Option<u64>,
        wait: Duration,
    ) -> Result<SnapshotProgress, NodeSnapshotError> {
        let applied = self.shared.machine.applied_index();
        let wanted = applied.map(|applied| min_index.map_or(applied, |index| index.min(applied)));
        match tokio::time::timeout(wait, self.snapshot_covering(wanted)).await {
            Ok(written) => written.map(SnapshotProgress::Written),
            Err(_elapsed) => Ok(SnapshotProgress::Pending(wanted.unwrap_or(0))),
        }
    }

    async fn snapshot_covering(&self, wanted: Option<u64>) -> Result<u64, NodeSnapshotError> {
        let shared = &self.shared;
        let mut status = self.status();
        let Some(local_member) = shared.local_member.get() else {
            return Err(NodeSnapshotError::Unavailable { state: status.borrow().state });
        };
        let mut attempts = local_member.snapshots.attempts();
        loop {
            match local_member.snapshots.current_index() {
                Some(index) if Some(index) >= wanted => return Ok(index),
                _ => {}
            }
            shared.guard.refresh();
            shared.guard.check().map_err(|below| NodeSnapshotError::StorageFull {
                free_bytes: below.free_bytes,
                reserve_bytes: below.reserve_bytes,
            })?;
            let state = status.borrow_and_update().state;
            let down = matches!(
                state,
                NodeState::StorageFailed
                    | NodeState::ReplicaFailed
                    | NodeState::Closed
                    | NodeState::Starting
                    | NodeState::Joining
            );
            if down || self.requests.send(SupervisorRequest::Snapshot(wanted)).await.is_err() {
                return Err(NodeSnapshotError::Unavailable { state });
            }
            tokio::select! {
                _ = attempts.changed() => if let Some(error) = attempts.borrow_and_update().failure.clone() {
                    return Err(error);
                },
                () = tokio::time::sleep(SNAPSHOT_REPEAT) => {}
            }
        }
    }

    /// Begins a snapshot if the next start would otherwise replay a long log, and returns once it is being written.
    /// [`Self::shutdown`] then waits for the snapshot, but not beyond `deadline`. A snapshot that is already being
    /// written serves the same purpose.
    pub async fn begin_shutdown_snapshot(&self, deadline: Instant) {
        let shared = &self.shared;
        let Some(local_member) = shared.local_member.get() else { return };
        let snapshots = &local_member.snapshots;
        let awaited = AwaitedSnapshot::new(snapshots, deadline);
        let position = |index: Option<u64>| index.map_or(0, |index| index + 1);
        let log = LogMeasurements {
            applied_position: position(shared.machine.applied_index()),
            snapshot_position: position(snapshots.current_index()),
            bytes_since_snapshot: shared.machine.bytes_since_snapshot(),
            snapshot_size: snapshots.current_size(),
            free_bytes: shared.guard.free_bytes(),
            ..LogMeasurements::default()
        };
        let now = Instant::now();
        if now >= deadline || !log.is_shutdown_snapshot_due(shared.guard.reserve_bytes()) {
            return;
        }
        tracing::info!(log_bytes = log.bytes_since_snapshot, "writing a snapshot to shorten the next start");
        *shared.awaited_snapshot.lock() = Some(awaited);
        tokio::select! {
            // A failure costs only a longer replay.
            _ = self.snapshot_covering(Some(log.snapshot_position)) => {}
            () = snapshots.until_building() => {}
            () = tokio::time::sleep_until(deadline.min(now + SNAPSHOT_BEGIN_MAX)) => {}
        }
    }

    /// Aborts a running snapshot and removes its file. The node takes no further snapshots, so this is only for a
    /// process that exits without [`Self::shutdown`].
    pub async fn abandon_snapshots(&self) {
        if let Some(local_member) = self.shared.local_member.get() {
            shutdown_snapshot::close_after(None, Arc::clone(&local_member.snapshots)).await;
        }
    }

    /// Rejects new commands, commits the queued ones, closes the files and unlocks the data directory.
    pub async fn shutdown(&self) {
        self.shared.partitions.stop();
        let thread = self.partition_thread.lock().take();
        if let Some(thread) = thread {
            // A panic on that thread has already been reported.
            let _ended = tokio::task::spawn_blocking(move || thread.join()).await;
        }
        // A supervisor that is gone has shut down already.
        let _gone = self.requests.send(SupervisorRequest::Shutdown).await;
        let supervisor = self.supervisor.lock().take();
        if let Some(supervisor) = supervisor
            && let Err(error) = supervisor.await
        {
            tracing::error!(%error, "the node did not stop cleanly");
        }
    }

    /// Ends the node as a killed process would: without notifying other nodes or finishing anything.
    #[cfg(test)]
    pub(crate) async fn die(&self) {
        assert!(self.requests.send(SupervisorRequest::Die).await.is_ok(), "the node runs");
        let supervisor = self.supervisor.lock().take();
        let death = tokio::time::timeout(Duration::from_secs(60), supervisor.expect("it dies once"));
        death.await.expect("it dies at once").expect("it ends");
    }

    /// Makes the next write to the log fail, as a broken disk would.
    #[cfg(test)]
    pub(crate) async fn fail_next_write(&self) {
        assert!(self.requests.send(SupervisorRequest::FailNextWrite).await.is_ok(), "the node runs");
    }
}

impl<R: Replica> Drop for ClusterNode<R> {
    fn drop(&mut self) {
        self.shared.partitions.stop();
    }
}

/// A started node, its supervisor, and the address of its peer listener.
type Launched = (Arc<SharedNode>, JoinHandle<()>, Option<SocketAddr>);

/// Opens the files and starts the tasks.
fn launch(
    options: NodeOptions,
    replica: Box<AnyReplica>,
    effects: Arc<Effects>,
    peers: Arc<dyn PeerService>,
    requests: mpsc::Receiver<SupervisorRequest>,
) -> BoxFuture<'static, Result<Launched, ClusterStartError>> {
    Box::pin(async move {
        let prepared = tokio::task::spawn_blocking(move || Prepared::open(options, replica, effects, peers));
        let prepared =
            prepared.await.map_err(|panic| ClusterStartError::Raft { reason: panic.to_string() })?;
        let Prepared { shared, mut resources, listener } = prepared?;
        resources.server = listener.map(|listener| serve_peers(&shared, listener)).transpose()?;
        let peer_address = resources.server.as_ref().map(PeerServer::address);
        let generation = match shared.local_member.get() {
            Some(_) => Some(open(&shared, &mut resources).await?),
            None => None,
        };
        let mut status = shared.view.status.subscribe();
        let supervisor = tokio::spawn(
            task::essential(
                "storage supervisor",
                supervisor::run(Arc::clone(&shared), generation, requests, resources),
            )
            .boxed(),
        );
        // The sender lives in `shared`, so this cannot fail.
        let _current = status.wait_for(|status| status.state != NodeState::Starting).await;
        Ok((shared, supervisor, peer_address))
    })
}

/// Opens the first generation of a node that belongs to a cluster.
async fn open(
    shared: &Arc<SharedNode>,
    resources: &mut ProcessResources,
) -> Result<Generation, ClusterStartError> {
    let generation = Generation::open(shared).await?;
    if let Err(error) = supervisor::note_vote(shared, &generation) {
        shared.detach();
        generation.close().await;
        return Err(error);
    }
    resources.driver =
        Some(shared.commands.start(&shared.local_member, shared.machine.format(), &shared.channels));
    shared.commands.queue.set_gate(Gate::Open);
    Ok(generation)
}

#[cfg(test)]
mod tests;

//! The thread-safe handle to the partitions: commands, requests to leaders, and status.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message as _;
use rookery_proto::rookery::cluster::v1::frame_item::Body;
use rookery_proto::rookery::cluster::v1::{
    BackupPiece, ExportRequest, FrameItem, PartitionFrame, VerifyOutcome, VerifyRequest,
};
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot, watch};
use tokio::time::Instant;

use super::owner::LeaderAnswer;
use crate::interface::group_commit::{CommitSchedule, Urgency};
use crate::interface::health::SyncLatency;

/// Maximum number of partitions, chosen so that a set of them fits in a `u64` bitmask.
pub const PARTITIONS_MAX: usize = u64::BITS as usize;

/// Bytes of commands that may wait for one partition before it counts as congested.
const PENDING_BYTES_MAX: usize = 4 * 1024 * 1024;

/// A node's handle to the cluster's partitions. Cheap to clone.
#[derive(Clone)]
pub struct Partitions {
    calls: mpsc::UnboundedSender<HostCall>,
    submitted: Weak<Mutex<SubmittedCommands>>,
    gauges: Arc<Gauges>,
}

/// The other end of [`Partitions`], for [`super::run`].
pub struct PartitionInbox {
    pub(super) calls: mpsc::UnboundedReceiver<HostCall>,
    pub(super) submitted: Arc<Mutex<SubmittedCommands>>,
    pub(super) gauges: Arc<Gauges>,
}

/// Commands that the host has not taken yet. They bypass its channel, so that a deferred command wakes no thread.
/// Senders bound them by [`Partitions::load`].
#[derive(Default)]
pub(super) struct SubmittedCommands {
    pub(super) commands: Vec<Submission>,
    pub(super) schedule: CommitSchedule,
}

pub(super) struct Gauges {
    pending_bytes: [AtomicUsize; PARTITIONS_MAX],
    /// One bit for each partition that has no majority of voters with disk space.
    pub(super) full: AtomicU64,
    /// See [`Partitions::disk_room`].
    pub(super) disk_room: [AtomicU64; PARTITIONS_MAX],
    /// The log's fsync latency, and the time of the tick that published it.
    pub(super) disk: Mutex<Option<(SyncLatency, Instant)>>,
    pub(super) status: watch::Sender<PartitionStatus>,
}

/// Backpressure for commands that add data to a partition. The caller holds such commands back; other commands are
/// always accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum PartitionLoad {
    /// The partition accepts more data.
    Free,
    /// Too many commands are pending.
    Congested,
    /// No majority of the voters has disk space.
    Full,
}

/// One node's view of the partitions.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PartitionStatus {
    /// For each partition, the leader's node if it is reachable.
    pub leaders: Vec<Option<u64>>,
    /// The voters that their leaders report as catching up.
    pub behind: Vec<u64>,
    /// The non-empty replicas on reachable nodes. Within a partition, the longest log comes first.
    pub held: Vec<HeldReplica>,
    /// The reachable nodes that have reported all their replicas.
    pub searched: Vec<u64>,
    /// Why this node's replicas do not run.
    pub failure: Option<String>,
    /// Names a damaged file of this node. Replicas that have not read the damaged part still serve.
    pub damage: Option<String>,
    /// The reachable nodes that report damaged files.
    pub damaged_nodes: Vec<u64>,
    /// This node's disk, if the node holds replicas.
    pub disk: Option<QueueDisk>,
    /// Whether shutdown should wait for pending commands or a leadership transfer.
    pub is_needed: bool,
}

/// The disk space for one node's replicas.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QueueDisk {
    /// The free space, less what a lagging compaction needs.
    pub available_bytes: u64,
    /// See [`crate::DiskReserve::queue_bytes`].
    pub reserve_bytes: u64,
    /// Whether any replica takes no entries for lack of space.
    pub has_paused_replicas: bool,
    /// Whether every partition has a majority with more room, so that this disk limits nothing.
    pub is_in_minority: bool,
}

/// A replica that has entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HeldReplica {
    /// The replica's partition.
    pub partition: u16,
    /// The replica's Raft ID.
    pub replica: u64,
    /// The node that holds the replica. Differs from the node in the Raft ID after recovery as a new cluster.
    pub node_id: u64,
    /// Whether the replica has read damaged data, and therefore cannot lead.
    pub is_damaged: bool,
}

/// An unanswered request, which is resent to each new leader. Drop this guard to cancel the request.
#[derive(Debug)]
pub struct PendingRequest {
    _is_wanted: Arc<()>,
}

/// A message to the host loop. Senders bound the queue: requests by their owners, frames by their permits.
pub(super) enum HostCall {
    Request(LeaderRequest),
    Frame {
        node_id: u64,
        frame: PartitionFrame,
        _permit: Option<OwnedSemaphorePermit>,
    },
    /// Part of a frame has arrived from this node.
    PartialFrame(u64),
    /// Duplicates of items, which may overtake their frames.
    Copies {
        node_id: u64,
        items: Vec<FrameItem>,
        _permit: Option<OwnedSemaphorePermit>,
    },
    Wake,
    Leave,
    Stop,
}

/// A pending command. Counts towards its partition's load until dropped.
pub(super) struct Submission {
    pub(super) command: Bytes,
    pub(super) on_applied: Option<Box<dyn FnOnce() + Send>>,
    pub(super) partition: u16,
    pub(super) epoch: u64,
    gauges: Arc<Gauges>,
}

impl Drop for Submission {
    fn drop(&mut self) {
        self.gauges.pending_bytes[usize::from(self.partition)]
            .fetch_sub(self.command.len(), Ordering::Relaxed);
    }
}

pub(super) struct LeaderRequest {
    pub(super) partition: u16,
    pub(super) request: RequestPayload,
    pub(super) on_answer: Box<dyn FnOnce(LeaderAnswer) + Send>,
    pub(super) is_wanted: Weak<()>,
}

/// The payload of a request. Smaller than a [`Body`], which matters because every connection has a pending request.
pub(super) enum RequestPayload {
    Owner(Bytes),
    Export(ExportRequest),
    Verify(VerifyRequest),
}

impl RequestPayload {
    pub(super) fn body(&self) -> Body {
        match self {
            RequestPayload::Owner(request) => Body::Request(request.clone()),
            RequestPayload::Export(request) => Body::Export(*request),
            RequestPayload::Verify(request) => Body::Verify(*request),
        }
    }
}

impl Partitions {
    /// Nothing happens until the inbox is given to [`super::run`].
    #[must_use]
    pub fn new() -> (Partitions, PartitionInbox) {
        let (sender, calls) = mpsc::unbounded_channel();
        let gauges = Arc::new(Gauges {
            pending_bytes: std::array::from_fn(|_| AtomicUsize::new(0)),
            full: AtomicU64::new(0),
            disk_room: std::array::from_fn(|_| AtomicU64::new(u64::MAX)),
            disk: Mutex::default(),
            status: watch::Sender::default(),
        });
        let submitted = Arc::default();
        let handle =
            Partitions { calls: sender, submitted: Arc::downgrade(&submitted), gauges: Arc::clone(&gauges) };
        (handle, PartitionInbox { calls, submitted, gauges })
    }

    /// Submits a command to be applied exactly once, after this node's earlier commands to the partition. The command
    /// is retried for as long as `epoch` lasts, because a gap would break the order. `on_applied` runs on the
    /// partitions' thread once a majority has the command on disk, and is dropped if the epoch ends first. An empty
    /// command is a barrier that only waits for earlier commands.
    pub fn submit(
        &self,
        partition: u16,
        epoch: u64,
        command: Bytes,
        urgency: Urgency,
        on_applied: Option<Box<dyn FnOnce() + Send>>,
    ) {
        // Commands after shutdown are dropped.
        let Some(submitted) = self.submitted.upgrade() else { return };
        let gauges = Arc::clone(&self.gauges);
        gauges.pending_bytes[usize::from(partition)].fetch_add(command.len(), Ordering::Relaxed);
        let mut submitted = submitted.lock();
        submitted.commands.push(Submission { command, on_applied, partition, epoch, gauges });
        let must_wake = submitted.schedule.add(urgency);
        drop(submitted);
        if must_wake {
            self.wake();
        }
    }

    /// Asks the leader of a partition ([`super::PartitionOwner::request`]). `on_answer` is called on the partitions'
    /// thread.
    #[must_use]
    pub fn request(
        &self,
        partition: u16,
        request: Bytes,
        on_answer: impl FnOnce(LeaderAnswer) + Send + 'static,
    ) -> PendingRequest {
        self.ask(partition, RequestPayload::Owner(request), Box::new(on_answer))
    }

    /// Requests a piece of the export with the random ID `transfer`. The leader may restart the export and return its
    /// first piece instead. Waits while there is no leader. Returns `None` after shutdown.
    pub async fn export(&self, partition: u16, transfer: u64, number: u64) -> Option<BackupPiece> {
        let (sender, answer) = oneshot::channel();
        let request = RequestPayload::Export(ExportRequest { transfer, number });
        let _pending = self.ask(partition, request, Box::new(|piece| drop(sender.send(piece))));
        BackupPiece::decode(answer.await.ok()?.encoded()?).ok()
    }

    /// Compares the replicas of a partition or, with `resume`, waits for the latest comparison. Waits for as long as
    /// there is no leader; returns `None` after shutdown.
    pub async fn verify(&self, partition: u16, resume: bool) -> Option<VerifyOutcome> {
        let (sender, answer) = oneshot::channel();
        let request = RequestPayload::Verify(VerifyRequest { resume });
        let _pending = self.ask(partition, request, Box::new(|outcome| drop(sender.send(outcome))));
        VerifyOutcome::decode(answer.await.ok()?.encoded()?).ok()
    }

    fn ask(
        &self,
        partition: u16,
        request: RequestPayload,
        on_answer: Box<dyn FnOnce(LeaderAnswer) + Send>,
    ) -> PendingRequest {
        let wanted = Arc::new(());
        let is_wanted = Arc::downgrade(&wanted);
        self.call(HostCall::Request(LeaderRequest { partition, request, on_answer, is_wanted }));
        PendingRequest { _is_wanted: wanted }
    }

    /// Backpressure for commands that add data to a partition. The caller holds such commands back; other commands are
    /// always accepted.
    #[must_use]
    pub fn load(&self, partition: u16) -> PartitionLoad {
        if self.gauges.full.load(Ordering::Relaxed) >> partition & 1 == 1 {
            return PartitionLoad::Full;
        }
        let pending_bytes = self.gauges.pending_bytes[usize::from(partition)].load(Ordering::Relaxed);
        if pending_bytes > PENDING_BYTES_MAX { PartitionLoad::Congested } else { PartitionLoad::Free }
    }

    /// The bytes of this node's commands that are not yet applied, in all partitions.
    #[must_use]
    pub fn pending_bytes(&self) -> u64 {
        self.gauges.pending_bytes.iter().map(|bytes| bytes.load(Ordering::Relaxed) as u64).sum()
    }

    /// How many more bytes fit on the disks of a majority of the partition's voters; `u64::MAX` if unknown.
    #[must_use]
    pub fn disk_room(&self, partition: u16) -> u64 {
        self.gauges.disk_room[usize::from(partition)].load(Ordering::Relaxed)
    }

    /// This node's view of the partitions, refreshed every 100 ms.
    #[must_use]
    pub fn status(&self) -> PartitionStatus {
        self.gauges.status.borrow().clone()
    }

    /// This node's disk, if the node holds replicas. Cheaper than [`Self::status`].
    #[must_use]
    pub fn disk(&self) -> Option<QueueDisk> {
        self.gauges.status.borrow().disk
    }

    /// The fsync latency of the shared log, and the time since the host loop last ran. A hanging read blocks the loop.
    pub(crate) fn disk_health(&self) -> (SyncLatency, Duration) {
        self.gauges.disk.lock().map(|(latency, at)| (latency, at.elapsed())).unwrap_or_default()
    }

    /// A bitmask of the partitions that have no reachable leader. Cheaper than [`Self::status`].
    #[must_use]
    pub fn leaderless(&self) -> u64 {
        let status = self.gauges.status.borrow();
        status
            .leaders
            .iter()
            .enumerate()
            .map(|(partition, leader)| u64::from(leader.is_none()) << partition)
            .sum()
    }

    /// Wakes the event loop, so that it calls [`super::PartitionOwner::turn`].
    pub fn wake(&self) {
        self.call(HostCall::Wake);
    }

    /// Delivers a frame received from another node.
    pub fn receive(&self, node_id: u64, frame: PartitionFrame, permit: Option<OwnedSemaphorePermit>) {
        self.call(HostCall::Frame { node_id, frame, _permit: permit });
    }

    /// Prepares for shutdown: transfers all leaderships and waits for pending commands, for at most `wait_max`.
    pub async fn hand_over(&self, wait_max: Duration) {
        let mut status = self.gauges.status.subscribe();
        self.gauges.status.send_modify(|status| status.is_needed = !status.leaders.is_empty());
        self.call(HostCall::Leave);
        // A timeout is equivalent to a crash, which loses no acknowledged data.
        let _late = tokio::time::timeout(wait_max, status.wait_for(|status| !status.is_needed)).await;
    }

    /// Ends [`super::run`].
    pub fn stop(&self) {
        self.call(HostCall::Stop);
    }

    pub(super) fn call(&self, call: HostCall) {
        // Calls after shutdown are dropped.
        let _ended = self.calls.send(call);
    }
}

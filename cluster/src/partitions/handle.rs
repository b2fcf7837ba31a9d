//! How any thread reaches the partitions: commands, requests to their leaders, and what is known of them.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use rookery_proto::rookery::cluster::v1::frame_item::Body;
use rookery_proto::rookery::cluster::v1::{BackupPiece, ExportRequest, PartitionFrame};
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot, watch};

/// A set of partitions fits into one number.
pub const PARTITIONS_MAX: usize = u64::BITS as usize;

/// Bytes of commands that may wait for one partition before it counts as congested.
const PENDING_BYTES_MAX: usize = 4 * 1024 * 1024;

/// The partitions of a cluster, from one of its nodes. Clones share them.
#[derive(Clone)]
pub struct Partitions {
    calls: mpsc::UnboundedSender<HostCall>,
    gauges: Arc<Gauges>,
}

/// The other end of [`Partitions`], for [`super::run`].
pub struct PartitionInbox {
    pub(super) calls: mpsc::UnboundedReceiver<HostCall>,
    pub(super) gauges: Arc<Gauges>,
}

pub(super) struct Gauges {
    pending_bytes: [AtomicUsize; PARTITIONS_MAX],
    /// One bit for each partition with a replica on a full disk.
    pub(super) full: AtomicU64,
    pub(super) status: watch::Sender<PartitionStatus>,
}

/// Whether a partition takes commands that add to it. The caller holds those back; others always go.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum PartitionLoad {
    /// It does.
    Free,
    /// When some of the commands that wait are applied.
    Congested,
    /// When the disk of a replica has room again.
    Full,
}

/// What a node knows of the partitions.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PartitionStatus {
    /// By partition, the node of the leader that is heard.
    pub leaders: Vec<Option<u64>>,
    /// The voters that are catching up, as their leaders say.
    pub behind: Vec<u64>,
    /// The replicas that have entries, on the nodes that are heard. Of each partition the longest comes first.
    pub held: Vec<HeldReplica>,
    /// The nodes that are heard and have told of all their replicas.
    pub searched: Vec<u64>,
    /// Why this node's replicas do not run.
    pub failure: Option<String>,
    /// Whether commands wait, or this node leads a partition that another could.
    pub is_needed: bool,
}

/// A replica that has entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HeldReplica {
    /// Its partition.
    pub partition: u16,
    /// Its Raft identifier.
    pub replica: u64,
    /// The node that has it, which is another than the identifier says if that node has become a new cluster.
    pub node_id: u64,
}

/// A request that has had no answer. It is repeated to each new leader until this is dropped.
#[derive(Debug)]
pub struct PendingRequest {
    _is_wanted: Arc<()>,
}

/// Bounded by what sends them: commands by [`Partitions::load`], requests by their owners, frames by their permits.
pub(super) enum HostCall {
    Submit { partition: u16, epoch: u64, submission: Submission },
    Request(LeaderRequest),
    Frame { node_id: u64, frame: PartitionFrame, _permit: Option<OwnedSemaphorePermit> },
    Wake,
    Leave,
    Stop,
}

/// A command that waits, and counts for the load of its partition until it is dropped.
pub(super) struct Submission {
    pub(super) command: Bytes,
    pub(super) on_applied: Option<Box<dyn FnOnce() + Send>>,
    partition: usize,
    gauges: Arc<Gauges>,
}

impl Drop for Submission {
    fn drop(&mut self) {
        self.gauges.pending_bytes[self.partition].fetch_sub(self.command.len(), Ordering::Relaxed);
    }
}

pub(super) struct LeaderRequest {
    pub(super) partition: u16,
    pub(super) request: Asked,
    pub(super) on_answer: Box<dyn FnOnce(Bytes) + Send>,
    pub(super) is_wanted: Weak<()>,
}

/// What a leader is asked. Not a [`Body`], which is large: each connection has a request waiting.
pub(super) enum Asked {
    Owner(Bytes),
    Export(ExportRequest),
}

impl Asked {
    pub(super) fn body(&self) -> Body {
        match self {
            Asked::Owner(request) => Body::Request(request.clone()),
            Asked::Export(request) => Body::Export(*request),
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
            status: watch::Sender::default(),
        });
        (Partitions { calls: sender, gauges: Arc::clone(&gauges) }, PartitionInbox { calls, gauges })
    }

    /// Has a command applied once, after all that this node has submitted to the partition before. It is repeated for
    /// as long as `epoch` of this node lasts, because a gap would change the order. `on_applied` is called on the
    /// partitions' thread when a majority has it on disk; it is dropped if the epoch ends first. An empty command only
    /// waits for the earlier ones.
    pub fn submit(
        &self,
        partition: u16,
        epoch: u64,
        command: Bytes,
        on_applied: Option<Box<dyn FnOnce() + Send>>,
    ) {
        let (number, gauges) = (usize::from(partition), Arc::clone(&self.gauges));
        gauges.pending_bytes[number].fetch_add(command.len(), Ordering::Relaxed);
        let submission = Submission { command, on_applied, partition: number, gauges };
        self.call(HostCall::Submit { partition, epoch, submission });
    }

    /// Asks the leader of a partition ([`super::PartitionOwner::request`]). `on_answer` is called on the partitions'
    /// thread.
    #[must_use]
    pub fn request(
        &self,
        partition: u16,
        request: Bytes,
        on_answer: impl FnOnce(Bytes) + Send + 'static,
    ) -> PendingRequest {
        self.ask(partition, Asked::Owner(request), Box::new(on_answer))
    }

    /// Asks the leader of a partition for a piece of the copy that the random number `transfer` names. The answer may
    /// be the first piece of a new copy instead. Waits for as long as there is no leader; `None` after the end.
    pub async fn export(&self, partition: u16, transfer: u64, number: u64) -> Option<BackupPiece> {
        let (sender, answer) = oneshot::channel();
        let request = Asked::Export(ExportRequest { transfer, number });
        let _pending = self.ask(partition, request, Box::new(|piece| drop(sender.send(piece))));
        BackupPiece::decode(answer.await.ok()?).ok()
    }

    fn ask(
        &self,
        partition: u16,
        request: Asked,
        on_answer: Box<dyn FnOnce(Bytes) + Send>,
    ) -> PendingRequest {
        let wanted = Arc::new(());
        let is_wanted = Arc::downgrade(&wanted);
        self.call(HostCall::Request(LeaderRequest { partition, request, on_answer, is_wanted }));
        PendingRequest { _is_wanted: wanted }
    }

    /// Whether a partition takes commands that add to it.
    #[must_use]
    pub fn load(&self, partition: u16) -> PartitionLoad {
        if self.gauges.full.load(Ordering::Relaxed) >> partition & 1 == 1 {
            return PartitionLoad::Full;
        }
        let pending_bytes = self.gauges.pending_bytes[usize::from(partition)].load(Ordering::Relaxed);
        if pending_bytes > PENDING_BYTES_MAX { PartitionLoad::Congested } else { PartitionLoad::Free }
    }

    /// What this node knows of the partitions; at most a tenth of a second old.
    #[must_use]
    pub fn status(&self) -> PartitionStatus {
        self.gauges.status.borrow().clone()
    }

    /// Gives the owner a turn.
    pub fn wake(&self) {
        self.call(HostCall::Wake);
    }

    /// Takes a frame of another node.
    pub fn receive(&self, node_id: u64, frame: PartitionFrame, permit: Option<OwnedSemaphorePermit>) {
        self.call(HostCall::Frame { node_id, frame, _permit: permit });
    }

    /// The node is about to stop: others lead its partitions from now on. Waits until they do, and until its commands
    /// are applied, but not for longer than `wait_max`.
    pub async fn hand_over(&self, wait_max: Duration) {
        let mut status = self.gauges.status.subscribe();
        self.gauges.status.send_modify(|status| status.is_needed = !status.leaders.is_empty());
        self.call(HostCall::Leave);
        // What is not done in time is like a crash, which loses nothing that was confirmed.
        let _late = tokio::time::timeout(wait_max, status.wait_for(|status| !status.is_needed)).await;
    }

    /// Ends [`super::run`].
    pub fn stop(&self) {
        self.call(HostCall::Stop);
    }

    fn call(&self, call: HostCall) {
        // After the end nothing is applied or answered.
        let _ended = self.calls.send(call);
    }
}

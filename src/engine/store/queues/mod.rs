//! The partitioned queues of persistent sessions, shared subscriptions and outputs.
//!
//! The rest of the node appends to queues and reads them through [`Queues`], wherever their leaders are. On nodes that
//! hold replicas, [`owner`] is the replicated state machine, and [`saved`] is its on-disk layout. In each [`turn`], a
//! leader serves [`feeds`], [`assigners`] and [`readers`], consumes the [`spool`], does [`maintenance`] and answers
//! [`inspection`] requests. The [`directory`] is the leader's view of the catalog. [`statistics`], [`metrics`] and
//! [`drops`] keep statistics. [`destinations`] finds the queues of a spool item. Replicas are compared by their
//! [`digest`]. Maintenance consists of [`trimming`], [`requeue`] and [`refill`]. A [`scan`] visits all queues.
//! An [`allowance`] limits the disk space that one registry or broker takes. Feeds list their [`ready_fetches`] by
//! node, and the sessions of a node share their [`large_messages`].
//!
//! Invariants: applying a command reads no catalog, clock or disk; the catalog never waits for a partition; a message
//! leaves a queue only by an acknowledgement, or for a reason that is counted.

mod allowance;
mod assigners;
pub mod destinations;
mod digest;
mod directory;
mod drops;
mod feeds;
mod inspection;
mod large_messages;
mod maintenance;
mod metrics;
mod owner;
mod readers;
mod ready_fetches;
mod refill;
mod requeue;
mod saved;
mod scan;
mod spool;
mod statistics;
mod terms;
mod trimming;
mod turn;
mod waiting_queues;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::try_join_all;
use rookery_cluster::Urgency;
use rookery_cluster::partitions::backup::BackupPiece;
pub use rookery_cluster::partitions::{PartitionLoad, PendingRequest, QueueDisk};
use rookery_cluster::partitions::{PartitionOptions, PartitionOwner, PartitionStatus, Partitions};
use tokio::sync::oneshot;

pub use self::allowance::{QueueAllowance, QueueLimit};
pub use self::directory::{QueueDirectory, QueueSignals};
use self::large_messages::LargeMessages;
pub use self::metrics::{QueueBacklog, QueueMetrics, SizeClass};
use self::owner::QueueOwner;
pub(super) use self::saved::{check_record, is_partition_record};
pub use self::statistics::QueuedAmount;
use super::wire::queue::encode_batch;
pub use super::wire::queue_request::{Fetch, FetchKind, QueueRead};
use super::wire::queue_request::{QueueAnswer, QueueRequest};
use crate::clock;
use crate::domain::catalog::{Limit, Rejection};
use crate::domain::queue::assigner::Take;
use crate::domain::queue::command::{QueueBatch, QueueCommand};
use crate::domain::queue::copies::each_partition;
use crate::domain::queue::feed::QueuePage;
use crate::domain::queue::{QueueAddress, QueueId, QueueReport, QueuedMessage};
use crate::domain::stamp::Stamp;

/// How long an operator waits for the leader of a partition.
const ANSWER_WAIT: Duration = Duration::from_secs(5);
/// How long a backup waits for the leader of a partition.
const EXPORT_WAIT: Duration = Duration::from_secs(30);
/// How long a stopping node waits for its leadership transfers.
const HAND_OVER_WAIT: Duration = Duration::from_secs(3);

/// Why a request to a queue failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum QueueError {
    /// The queue's partition has no leader, or the leader does not answer.
    #[error("partition {partition} does not answer; `rookery partition list` says why")]
    Unavailable {
        /// The partition number.
        partition: u16,
    },
}

/// This node's view of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PartitionView {
    /// The node that leads the partition.
    pub leader_node: Option<u64>,
    /// Whether the disk of a replica has no room for new messages.
    pub is_full: bool,
}

/// A cloneable handle to the queues of the cluster.
#[derive(Clone)]
pub struct Queues {
    pub(super) partitions: Partitions,
    metrics: Arc<QueueMetrics>,
    large_messages: Arc<LargeMessages>,
}

impl Queues {
    pub(super) fn new(partitions: Partitions) -> Self {
        Self { partitions, metrics: Arc::default(), large_messages: Arc::default() }
    }

    /// Queues that never answer, with more commands pending for `partition` than it accepts.
    #[cfg(test)]
    pub fn congested(partition: u16) -> (Self, impl Sized) {
        let (partitions, inbox) = Partitions::new();
        partitions.submit(partition, 1, vec![0; 8 << 20].into(), Urgency::Immediate, None);
        (Self::new(partitions), inbox)
    }

    /// The state machine for this node's replicas, and its options.
    pub(super) fn owner(
        &self,
        directory: Box<dyn QueueDirectory>,
        signals: QueueSignals,
    ) -> (Box<dyn PartitionOwner>, PartitionOptions) {
        signals.connect(self.partitions.clone());
        let sync_times = Arc::clone(&self.metrics.sync_times);
        let mut options = PartitionOptions {
            sync_observer: Arc::new(move |time| sync_times.record(time)),
            salvage_machine: Arc::new(saved::salvage),
            metrics: Arc::clone(&self.metrics.storage),
            ..Default::default()
        };
        options.verify.metrics = Arc::clone(&self.metrics.verify);
        (Box::new(QueueOwner::new(directory, signals, Arc::clone(&self.metrics))), options)
    }

    /// Submits a batch. The batch is applied exactly once, after this node's earlier batches for the partition.
    pub fn submit(&self, partition: u16, epoch: u64, batch: &QueueBatch, urgency: Urgency) {
        self.partitions.submit(partition, epoch, encode_batch(batch), urgency, None);
    }

    /// Like [`Self::submit`], and calls `on_applied` once a majority has the batch on disk. The callback must not
    /// block, and is dropped if this node's `epoch` ends first. An empty batch waits for the earlier batches.
    pub fn submit_awaited(
        &self,
        partition: u16,
        epoch: u64,
        batch: &QueueBatch,
        urgency: Urgency,
        on_applied: impl FnOnce() + Send + 'static,
    ) {
        let timed = (!batch.commands.is_empty()).then(|| (Arc::clone(&self.metrics), clock::monotonic()));
        let on_applied = move || {
            timed.into_iter().for_each(|(metrics, begun)| metrics.commit_times.record(begun.elapsed()));
            on_applied();
        };
        self.partitions.submit(partition, epoch, encode_batch(batch), urgency, Some(Box::new(on_applied)));
    }

    /// Whether a partition accepts new messages.
    pub fn load(&self, partition: u16) -> PartitionLoad {
        self.partitions.load(partition)
    }

    /// The bytes of this node's commands that the partitions have not yet applied.
    pub fn pending_bytes(&self) -> u64 {
        self.partitions.pending_bytes()
    }

    /// As [`Self::load`], but also applies the allowance of the publisher's space.
    #[inline]
    pub fn load_for(&self, partition: u16, allowance: &QueueAllowance) -> PartitionLoad {
        allowance.load(|| self.partitions.disk_room(partition)).max(self.load(partition))
    }

    /// Why a partition is full for a space.
    pub fn rejection(&self, partition: u16, allowance: &QueueAllowance) -> Rejection {
        match self.load(partition) {
            PartitionLoad::Full => Rejection::TooMany { limit: Limit::QueueDisk, max: 0 },
            _ => allowance.rejection(),
        }
    }

    /// How many more bytes a majority can store in each partition of this bit set; `u64::MAX` if unknown.
    pub fn disk_room(&self, partitions: u64) -> u64 {
        each_partition(partitions)
            .map(|partition| self.partitions.disk_room(partition))
            .min()
            .unwrap_or(u64::MAX)
    }

    /// Requests the next page of a queue. `on_page` must not block, and gets `None` if the response cannot be decoded.
    pub fn fetch(
        &self,
        partition: u16,
        fetch: Fetch,
        on_page: impl FnOnce(Option<QueuePage>) + Send + 'static,
    ) -> PendingRequest {
        let (request, large_messages) =
            (QueueRequest::Fetch(fetch).encode(), Arc::clone(&self.large_messages));
        self.partitions
            .request(partition, request, move |answer| on_page(large_messages.page(answer, partition)))
    }

    /// As [`Self::fetch`], for members of a shared subscription.
    pub fn take(
        &self,
        partition: u16,
        take: Take,
        on_page: impl FnOnce(Option<QueuePage>) + Send + 'static,
    ) -> PendingRequest {
        self.request_page(partition, &QueueRequest::Take(take), on_page)
    }

    /// As [`Self::fetch`], for an output.
    pub fn read(
        &self,
        partition: u16,
        read: QueueRead,
        on_page: impl FnOnce(Option<QueuePage>) + Send + 'static,
    ) -> PendingRequest {
        self.request_page(partition, &QueueRequest::Read(read), on_page)
    }

    /// As [`Self::read`], for an operator.
    ///
    /// # Errors
    /// [`QueueError`].
    pub async fn read_now(&self, partition: u16, read: QueueRead) -> Result<QueuePage, QueueError> {
        Ok(self.ask(partition, QueueRequest::Read(read)).await?.page)
    }

    fn request_page(
        &self,
        partition: u16,
        request: &QueueRequest,
        on_page: impl FnOnce(Option<QueuePage>) + Send + 'static,
    ) -> PendingRequest {
        self.partitions.request(partition, request.encode(), move |answer| {
            on_page(QueueAnswer::from_leader(answer, partition).map(|answer| answer.page));
        })
    }

    async fn ask(&self, partition: u16, request: QueueRequest) -> Result<QueueAnswer, QueueError> {
        let (sender, receiver) = oneshot::channel();
        let _pending =
            self.partitions.request(partition, request.encode(), |answer| drop(sender.send(answer)));
        let answer = tokio::time::timeout(ANSWER_WAIT, receiver).await.ok().and_then(Result::ok);
        answer
            .and_then(|answer| QueueAnswer::from_leader(answer, partition))
            .ok_or(QueueError::Unavailable { partition })
    }

    /// The status of these queues, in the same order.
    ///
    /// # Errors
    /// [`QueueError`].
    pub async fn describe(&self, queues: &[QueueAddress]) -> Result<Vec<QueueReport>, QueueError> {
        let mut by_partition: BTreeMap<u16, Vec<QueueId>> = BTreeMap::new();
        queues.iter().for_each(|it| by_partition.entry(it.partition).or_default().push(it.queue));
        let asked =
            by_partition.into_iter().map(|(partition, ids)| self.ask(partition, QueueRequest::Describe(ids)));
        let reports = try_join_all(asked).await?.into_iter().flat_map(|answer| answer.reports);
        let reports: BTreeMap<QueueAddress, QueueReport> = reports.map(|it| (it.address, it)).collect();
        let find = |it: &QueueAddress| {
            reports.get(it).copied().ok_or(QueueError::Unavailable { partition: it.partition })
        };
        queues.iter().map(find).collect()
    }

    /// The queues of a partition with the most bytes, the largest first. Empty ones are left out.
    ///
    /// # Errors
    /// [`QueueError`].
    pub async fn largest(&self, partition: u16, count: usize) -> Result<Vec<QueueReport>, QueueError> {
        Ok(self.ask(partition, QueueRequest::Largest(count.try_into().unwrap_or(u32::MAX))).await?.reports)
    }

    /// Up to `count` stalled sessions of a partition, and up to `count` queues with recent unintended drops.
    ///
    /// # Errors
    /// [`QueueError`].
    pub async fn troubled(&self, partition: u16, count: usize) -> Result<Vec<QueueReport>, QueueError> {
        Ok(self.ask(partition, QueueRequest::Troubled(count.try_into().unwrap_or(u32::MAX))).await?.reports)
    }

    /// Reads the first messages of a queue with their numbers, up to about 1 MiB, without removing them.
    ///
    /// # Errors
    /// [`QueueError`].
    pub async fn peek(
        &self,
        address: QueueAddress,
        count: usize,
    ) -> Result<Vec<(u64, QueuedMessage)>, QueueError> {
        let request = QueueRequest::Peek(address.queue, count.try_into().unwrap_or(u32::MAX));
        let QueueAnswer { page, numbers, .. } = self.ask(address.partition, request).await?;
        if !numbers.is_empty() {
            return Ok(numbers
                .into_iter()
                .zip(page.messages.into_iter().map(Arc::unwrap_or_clone))
                .collect());
        }
        Ok(page
            .into_unacknowledged()
            .map(|(place, it)| (place.start.number, Arc::unwrap_or_clone(it)))
            .collect())
    }

    /// Drops all messages of a queue, and returns their number.
    ///
    /// # Errors
    /// [`QueueError`]. The messages may have been dropped nevertheless.
    pub async fn purge(&self, address: QueueAddress) -> Result<u64, QueueError> {
        Ok(self.ask(address.partition, QueueRequest::Purge(address.queue)).await?.purged)
    }

    /// Drops a message that [`Self::peek`] has listed, and returns whether it was still waiting. The cluster must write
    /// format 4.
    ///
    /// # Errors
    /// [`QueueError`]. The message may have been dropped nevertheless.
    pub async fn remove(&self, address: QueueAddress, number: u64) -> Result<bool, QueueError> {
        Ok(self.ask(address.partition, QueueRequest::Remove(address.queue, number)).await?.purged > 0)
    }

    /// Waits until the partition's leader has applied everything that was acknowledged before the call.
    ///
    /// # Errors
    /// [`QueueError`].
    pub async fn catch_up(&self, partition: u16, epoch: u64) -> Result<(), QueueError> {
        let (sender, applied) = oneshot::channel::<()>();
        let nothing =
            QueueBatch { stamp: Stamp::default(), commands: vec![QueueCommand::Taken(Stamp::default())] };
        self.submit_awaited(partition, epoch, &nothing, Urgency::Immediate, move || {
            sender.send(()).unwrap_or_default()
        });
        let applied = tokio::time::timeout(EXPORT_WAIT, applied).await.ok().and_then(Result::ok);
        applied.ok_or(QueueError::Unavailable { partition })
    }

    /// Reads one piece of a partition's export. Returns the first piece of a new export if the leader has changed.
    pub(super) async fn export(
        &self,
        partition: u16,
        transfer: u64,
        number: u64,
    ) -> Result<BackupPiece, QueueError> {
        let piece =
            tokio::time::timeout(EXPORT_WAIT, self.partitions.export(partition, transfer, number)).await;
        piece.ok().flatten().ok_or(QueueError::Unavailable { partition })
    }

    /// This node's view of the replicas on all nodes.
    pub(super) fn status(&self) -> PartitionStatus {
        self.partitions.status()
    }

    /// A bitmask of the partitions that have no reachable leader.
    pub(crate) fn leaderless(&self) -> u64 {
        self.partitions.leaderless()
    }

    /// The replicas that run and have entries, on reachable nodes without damaged files.
    pub fn running_replicas(&self) -> Vec<u64> {
        let status = self.status();
        let intact = status.held.iter().filter(|held| !status.damaged_nodes.contains(&held.node_id));
        intact.map(|held| held.replica).collect()
    }

    /// The voters that are catching up.
    pub fn behind(&self) -> Vec<u64> {
        self.status().behind
    }

    /// The partitions by their numbers.
    pub fn partitions(&self) -> Vec<PartitionView> {
        let view = |(partition, leader_node)| PartitionView {
            leader_node,
            is_full: self.load(partition) == PartitionLoad::Full,
        };
        (0..).zip(self.partitions.status().leaders).map(view).collect()
    }

    /// The disk space for this node's replicas; `None` if the node holds none.
    pub fn disk(&self) -> Option<QueueDisk> {
        self.partitions.disk()
    }

    /// Why the replicas of this node do not run.
    pub fn failure(&self) -> Option<String> {
        self.partitions.status().failure
    }

    /// Names a damaged file of this node's queues, if there is one.
    pub fn damage(&self) -> Option<String> {
        self.partitions.status().damage
    }

    /// Before shutdown: waits briefly until this node's commands are applied and other nodes lead its partitions.
    pub async fn hand_over(&self) {
        self.partitions.hand_over(HAND_OVER_WAIT).await;
    }

    /// The metrics of the queues.
    pub fn metrics(&self) -> &QueueMetrics {
        &self.metrics
    }
}

#[cfg(test)]
mod tests;

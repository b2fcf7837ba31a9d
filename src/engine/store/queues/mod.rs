//! The queues of persistent sessions, groups and outputs, in their partitions.
//!
//! [`Queues`] is how the rest of the node adds to them and reads them, wherever their leaders are. On the nodes that
//! hold replicas, [`owner`] is the machine: each partition with what is [`saved`] of it, and in each [`turn`] of a
//! leader its [`feeds`], [`dealers`] and [`readers`], the [`spool`], its [`upkeep`] and the [`inspection`] by
//! operators. The [`directory`] is its view of the catalog; [`census`], [`metrics`] and [`drops`] count.
//!
//! Invariants: applying a command reads no catalog, clock or disk; the catalog never waits for a partition; a message
//! leaves a queue only by an acknowledgement, or for a reason that is counted.

mod census;
mod dealers;
mod directory;
mod drops;
mod feeds;
mod inspection;
mod metrics;
mod owner;
mod readers;
mod saved;
mod spool;
mod turn;
mod upkeep;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::try_join_all;
use rookery_cluster::partitions::backup::BackupPiece;
pub use rookery_cluster::partitions::{PartitionLoad, PendingRequest};
use rookery_cluster::partitions::{PartitionOptions, PartitionOwner, PartitionStatus, Partitions};
use tokio::sync::oneshot;

pub use self::directory::{QueueDirectory, QueueSignals};
pub use self::metrics::{GroupBacklog, QueueMetrics};
use self::owner::QueueOwner;
pub(super) use self::saved::check_record;
use super::wire::queue::encode_batch;
pub use super::wire::queue_request::{Fetch, QueueRead};
use super::wire::queue_request::{QueueAnswer, QueueRequest};
use crate::clock;
use crate::domain::queue::command::{QueueBatch, QueueCommand};
use crate::domain::queue::dealer::Take;
use crate::domain::queue::feed::QueuePage;
use crate::domain::queue::{QueueAddress, QueueId, QueueReport, QueuedMessage};
use crate::domain::stamp::Stamp;

/// How long an operator waits for the leader of a partition.
const ANSWER_WAIT: Duration = Duration::from_secs(5);
/// How long a backup does.
const EXPORT_WAIT: Duration = Duration::from_secs(30);
/// How long a node that stops waits until others lead its partitions.
const HAND_OVER_WAIT: Duration = Duration::from_secs(3);

/// Why a queue could not be asked.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum QueueError {
    /// Its partition has no leader, or that does not answer.
    #[error("partition {partition} does not answer; `rookery partition list` says why")]
    Unavailable {
        /// Its number.
        partition: u16,
    },
}

/// A partition, as this node hears it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PartitionView {
    /// The node of its leader.
    pub leader_node: Option<u64>,
    /// Whether the disk of a replica has no room for new messages.
    pub is_full: bool,
}

/// The queues of the cluster. Clones share them.
#[derive(Clone)]
pub struct Queues {
    partitions: Partitions,
    metrics: Arc<QueueMetrics>,
}

impl Queues {
    pub(super) fn new(partitions: Partitions) -> Self {
        Self { partitions, metrics: Arc::default() }
    }

    /// The machine of this node's replicas, and its settings.
    pub(super) fn owner(
        &self,
        directory: Box<dyn QueueDirectory>,
        signals: QueueSignals,
    ) -> (Box<dyn PartitionOwner>, PartitionOptions) {
        signals.connect(self.partitions.clone());
        let sync_times = Arc::clone(&self.metrics.sync_times);
        let options = PartitionOptions {
            sync_observer: Arc::new(move |time| sync_times.record(time)),
            ..Default::default()
        };
        (Box::new(QueueOwner::new(directory, signals, Arc::clone(&self.metrics))), options)
    }

    /// Has commands applied once, after all that this node has submitted to the partition before.
    pub fn submit(&self, partition: u16, epoch: u64, batch: &QueueBatch) {
        self.partitions.submit(partition, epoch, encode_batch(batch), None);
    }

    /// As [`Self::submit`]. `on_applied` is called when a majority has them on disk, on a thread that must not be held
    /// up. It is dropped if `epoch` of this node ends first. Without commands it waits for the earlier ones.
    pub fn submit_awaited(
        &self,
        partition: u16,
        epoch: u64,
        batch: &QueueBatch,
        on_applied: impl FnOnce() + Send + 'static,
    ) {
        let timed = (!batch.commands.is_empty()).then(|| (Arc::clone(&self.metrics), clock::monotonic()));
        let on_applied = move || {
            timed.into_iter().for_each(|(metrics, begun)| metrics.commit_times.record(begun.elapsed()));
            on_applied();
        };
        self.partitions.submit(partition, epoch, encode_batch(batch), Some(Box::new(on_applied)));
    }

    /// Whether a partition takes messages.
    pub fn load(&self, partition: u16) -> PartitionLoad {
        self.partitions.load(partition)
    }

    /// Asks for the next page of a queue. `on_page` is called as `on_applied` above; with `None` if it cannot be read.
    pub fn fetch(
        &self,
        partition: u16,
        fetch: Fetch,
        on_page: impl FnOnce(Option<QueuePage>) + Send + 'static,
    ) -> PendingRequest {
        self.request_page(partition, &QueueRequest::Fetch(fetch), on_page)
    }

    /// As [`Self::fetch`], for members of a group.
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
            // A copy, or a small page of a slow client would keep the whole frame in which it came.
            let answer = bytes::Bytes::copy_from_slice(&answer);
            on_page(QueueAnswer::decode(answer, partition).ok().map(|answer| answer.page));
        })
    }

    async fn ask(&self, partition: u16, request: QueueRequest) -> Result<QueueAnswer, QueueError> {
        let (sender, receiver) = oneshot::channel();
        let _pending =
            self.partitions.request(partition, request.encode(), |answer| drop(sender.send(answer)));
        let answer = tokio::time::timeout(ANSWER_WAIT, receiver).await.ok().and_then(Result::ok);
        answer
            .and_then(|answer| QueueAnswer::decode(answer, partition).ok())
            .ok_or(QueueError::Unavailable { partition })
    }

    /// What waits in these queues, in their order.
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

    /// The first messages of a queue with their numbers, up to the one that reaches 1 MiB. They stay in it.
    ///
    /// # Errors
    /// [`QueueError`].
    pub async fn peek(
        &self,
        address: QueueAddress,
        count: usize,
    ) -> Result<Vec<(u64, QueuedMessage)>, QueueError> {
        let request = QueueRequest::Peek(address.queue, count.try_into().unwrap_or(u32::MAX));
        let page = self.ask(address.partition, request).await?.page;
        Ok(page
            .into_unacknowledged()
            .map(|(place, it)| (place.start.number, Arc::unwrap_or_clone(it)))
            .collect())
    }

    /// Drops all that waits in a queue, and returns how many messages that was.
    ///
    /// # Errors
    /// [`QueueError`]; they may be dropped all the same.
    pub async fn purge(&self, address: QueueAddress) -> Result<u64, QueueError> {
        Ok(self.ask(address.partition, QueueRequest::Purge(address.queue)).await?.purged)
    }

    /// Waits until a leader of the partition is known to have all that was acknowledged before the call.
    pub(super) async fn catch_up(&self, partition: u16, epoch: u64) -> Result<(), QueueError> {
        let (sender, applied) = oneshot::channel::<()>();
        let nothing =
            QueueBatch { stamp: Stamp::default(), commands: vec![QueueCommand::Taken(Stamp::default())] };
        self.submit_awaited(partition, epoch, &nothing, move || sender.send(()).unwrap_or_default());
        let applied = tokio::time::timeout(EXPORT_WAIT, applied).await.ok().and_then(Result::ok);
        applied.ok_or(QueueError::Unavailable { partition })
    }

    /// A piece of a copy of a partition, or the first of a new copy.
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

    /// What this node hears of the replicas of all nodes.
    pub(super) fn status(&self) -> PartitionStatus {
        self.partitions.status()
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

    /// Why the replicas of this node do not run.
    pub fn failure(&self) -> Option<String> {
        self.partitions.status().failure
    }

    /// The node is about to stop: waits briefly until its commands are applied and others lead its partitions.
    pub async fn hand_over(&self) {
        self.partitions.hand_over(HAND_OVER_WAIT).await;
    }

    /// What is counted.
    pub fn metrics(&self) -> &QueueMetrics {
        &self.metrics
    }
}

#[cfg(test)]
mod tests;

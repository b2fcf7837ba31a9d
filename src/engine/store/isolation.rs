//! Keeps a stopped partition from affecting clients that have no queue in that partition.
//!
//! A partition is *stopped* while it has no leader. New sessions avoid it. Catalog messages wait in the *spool* until
//! all partitions have consumed them, so the catalog's leader discards the spool items that a stopped partition does
//! not need. Stored messages that it does need may fill only a share of the spool.

use std::sync::Arc;
use std::time::Duration;

use rookery_background::task;
use rookery_cluster::NodeStatus;
use rookery_thresholds::Threshold;
use tokio::sync::watch;

use super::catalog::CatalogHandle;
use super::duty::Background;
use super::error::StoreError;
use super::queues::Queues;
use super::queues::destinations::{SubscriberIndex, partitions_of_topic, pending_partitions};
use crate::clock;
use crate::domain::catalog::{Catalog, Command, Rejection, SPOOL_BYTES_MAX, SetPermanent};
use crate::domain::queue::copies::each_partition;
use crate::domain::stamp::Stamp;

const LOG_TARGET: &str = "rookery::queues";

/// Above this spool size, stored messages for stopped partitions are refused. The rest is for running partitions.
const STOPPED_SHARE_BYTES: u64 = SPOOL_BYTES_MAX / 4 * 3;
const SWEEP_INTERVAL: Duration = Duration::from_millis(250);
/// How often kept items are examined again. The sessions that needed them may have ended.
const RESCAN_INTERVAL: Duration = Duration::from_secs(30);
/// The maximum number of items that one command discards.
const BATCH_ITEMS: Threshold = Threshold::new(4096, 4);

/// The partitions that exist but have no leader, one bit each.
pub fn stopped_partitions(catalog: &CatalogHandle, queues: &Queues) -> u64 {
    let leaderless = queues.leaderless();
    if leaderless == 0 {
        return 0;
    }
    catalog.read(|catalog| {
        let exists = |partition: &u16| {
            catalog.placements().get(usize::from(*partition)).is_some_and(|it| it.is_founded())
        };
        each_partition(leaderless).filter(exists).map(|partition| 1_u64 << partition).sum()
    })
}

/// Checks that a message to be stored would not use spool space that is reserved for running partitions.
///
/// # Errors
/// The same [`StoreError`] as for a full spool.
pub fn check_spool_share(
    catalog: &CatalogHandle,
    queues: &Queues,
    subscribers: &impl SubscriberIndex,
    message: &SetPermanent,
) -> Result<(), StoreError> {
    let stopped = stopped_partitions(catalog, queues);
    if stopped != 0 && catalog.read(|catalog| exceeds_share(catalog, subscribers, message, stopped)) {
        return Err(StoreError::of_rejection(Rejection::SpoolFull));
    }
    Ok(())
}

pub(super) fn exceeds_share(
    catalog: &Catalog,
    subscribers: &impl SubscriberIndex,
    message: &SetPermanent,
    stopped: u64,
) -> bool {
    if catalog.spool_bytes() < STOPPED_SHARE_BYTES {
        return false;
    }
    let publisher = catalog.publisher_of(message);
    let affected =
        partitions_of_topic(catalog, subscribers, &message.space, &message.topic, publisher.as_ref());
    affected & stopped != 0
}

/// Discards the spool items that remain only because a stopped partition cannot report that it does not need them.
pub(super) struct SpoolSweeper<Index> {
    pub(super) catalog: CatalogHandle,
    pub(super) queues: Queues,
    pub(super) subscribers: Arc<Index>,
    pub(super) status: watch::Receiver<NodeStatus>,
}

impl<Index: SubscriberIndex + Send + Sync + 'static> SpoolSweeper<Index> {
    pub(super) fn start(self) -> Background {
        Background(tokio::spawn(task::essential("spool sweeper", self.run())))
    }

    async fn run(self) {
        let mut placement = self.catalog.waits().placement.subscribe();
        while self.catalog.read(Catalog::partition_count) == 0 {
            let _never_closed = placement.changed().await;
        }
        let mut cursor = Stamp::default();
        let mut rescanned_at = clock::monotonic();
        loop {
            tokio::time::sleep(SWEEP_INTERVAL).await;
            let stopped = stopped_partitions(&self.catalog, &self.queues);
            if stopped == 0 || !self.status.borrow().is_leader() {
                continue;
            }
            if rescanned_at.elapsed() >= RESCAN_INTERVAL {
                cursor = Stamp::default();
                rescanned_at = clock::monotonic();
            }
            if let Err(error) = self.sweep(stopped, &mut cursor).await {
                tracing::debug!(target: LOG_TARGET, %error, "discarding spool items failed; will retry");
            }
        }
    }

    /// Examines the items after `cursor` that all running partitions have consumed, and advances the cursor.
    async fn sweep(&self, stopped: u64, cursor: &mut Stamp) -> Result<(), StoreError> {
        loop {
            let batch: Vec<Stamp> = self.catalog.read(|catalog| {
                let running =
                    (0..catalog.partition_count()).filter(|partition| stopped >> partition & 1 == 0);
                let end = running.filter_map(|partition| catalog.first_unconsumed(partition)).min();
                let stamps = catalog.spool_after(*cursor).map(|(stamp, _)| stamp);
                stamps
                    .take_while(|stamp| end.is_none_or(|end| *stamp < end))
                    .take(BATCH_ITEMS.get())
                    .collect()
            });
            let Some(&last) = batch.last() else { return Ok(()) };
            let mut unneeded = Vec::new();
            for stamp in batch {
                // The catalog's lock keeps the subscription indices consistent with the catalog.
                if self.catalog.read(|catalog| pending_partitions(catalog, &*self.subscribers, stamp)) == 0 {
                    unneeded.push(stamp);
                }
                tokio::task::yield_now().await;
            }
            if !unneeded.is_empty() {
                self.catalog.propose_essential(&Command::DiscardSpooled(unneeded)).await?;
            }
            *cursor = last;
        }
    }
}

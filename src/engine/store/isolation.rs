//! Keeps a stopped partition from affecting clients that have no queue in that partition.
//!
//! A partition is *stopped* while it has no leader. New sessions avoid it. Catalog messages wait in the *spool* until
//! all partitions have consumed them, so the catalog's leader discards the spool items that a stopped partition does
//! not need. What it does need may fill only a share of the spool.
//!
//! Whoever paces the spool's growth waits only for the *running* partitions: [`SpoolProgress`] also leaves out
//! those that have a leader, but consume nothing.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use rookery_background::task;
use rookery_cluster::NodeStatus;
use rookery_thresholds::Threshold;
use tokio::sync::watch;

use super::duty::Background;
use super::error::StoreError;
use super::handle::catalog::CatalogHandle;
use super::partition_progress::SpoolProgress;
use super::queues::Queues;
use super::queues::destinations::{SubscriberIndex, partitions_of_topic, pending_partitions};
use crate::clock;
use crate::domain::catalog::{Catalog, Command, Rejection, SPOOL_BYTES_MAX, SetPermanent, SpoolItem};
use crate::domain::queue::copies::each_partition;
use crate::domain::stamp::Stamp;

const LOG_TARGET: &str = "rookery::queues";

/// Above this spool size, stored messages for stopped partitions are refused. The rest is for running partitions.
const STOPPED_SHARE_BYTES: u64 = SPOOL_BYTES_MAX / 4 * 3;
/// The same for last wills and lifecycle events, which may fill twice as much. They cannot be refused, so those beyond
/// the share are discarded once the running partitions have consumed them.
pub(super) const STOPPED_WILL_SHARE_BYTES: u64 = 2 * STOPPED_SHARE_BYTES;
const SWEEP_INTERVAL: Duration = Duration::from_millis(250);
/// How often kept items are examined again. The sessions that needed them may have ended.
const RESCAN_INTERVAL: Duration = Duration::from_secs(30);
/// The maximum number of items that one command discards.
const BATCH_ITEMS: Threshold = Threshold::new(4096, 4);

impl CatalogHandle {
    /// Tells [`Self::spool_progress`] which partitions have no leader, one bit each.
    pub fn set_leaderless(&self, partitions: u64) {
        self.waits().progress.lock().leaderless = partitions;
    }

    /// `catalog` must be the current one, under its lock.
    pub fn spool_progress(&self, catalog: &Catalog) -> SpoolProgress {
        let positions = (0..catalog.partition_count()).map(|partition| catalog.first_unconsumed(partition));
        self.waits().progress.lock().update(positions, clock::monotonic())
    }
}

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

/// How far a sweep has come.
#[derive(Default)]
struct SweepCursor {
    examined: Stamp,
    /// The size of the examined items that stay for stopped partitions.
    kept_bytes: u64,
}

impl SweepCursor {
    /// Whether an item that only stopped partitions need stays in the spool.
    fn keeps(&mut self, item: &SpoolItem, spool_bytes: u64) -> bool {
        let kept_bytes = self.kept_bytes + item.counted_bytes();
        let is_expendable =
            matches!(item, SpoolItem::Message { is_will: true, .. } | SpoolItem::Lifecycle(_));
        // Kept items may have left the spool since, with a partition that runs again.
        if is_expendable && kept_bytes.min(spool_bytes) > STOPPED_WILL_SHARE_BYTES {
            return false;
        }
        self.kept_bytes = kept_bytes;
        true
    }
}

/// Discards the spool items that remain only because a stopped partition cannot report that it does not need them, and
/// those that exceed the share of stopped partitions.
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
        let mut cursor = SweepCursor::default();
        let mut rescanned_at = clock::monotonic();
        loop {
            tokio::time::sleep(SWEEP_INTERVAL).await;
            let stopped = stopped_partitions(&self.catalog, &self.queues);
            if stopped == 0 || !self.status.borrow().is_leader() {
                cursor = SweepCursor::default();
                continue;
            }
            if rescanned_at.elapsed() >= RESCAN_INTERVAL {
                cursor = SweepCursor::default();
                rescanned_at = clock::monotonic();
            }
            if let Err(error) = self.sweep(stopped, &mut cursor).await {
                cursor = SweepCursor::default();
                tracing::debug!(target: LOG_TARGET, %error, "discarding spool items failed; will retry");
            }
        }
    }

    /// Examines the items after `cursor` that all running partitions have consumed, and advances the cursor.
    async fn sweep(&self, stopped: u64, cursor: &mut SweepCursor) -> Result<(), StoreError> {
        loop {
            let batch: Vec<Stamp> = self.catalog.read(|catalog| {
                let running =
                    (0..catalog.partition_count()).filter(|partition| stopped >> partition & 1 == 0);
                let end = running.filter_map(|partition| catalog.first_unconsumed(partition)).min();
                let stamps = catalog.spool_after(cursor.examined).map(|(stamp, _)| stamp);
                stamps
                    .take_while(|stamp| end.is_none_or(|end| *stamp < end))
                    .take(BATCH_ITEMS.get())
                    .collect()
            });
            let Some(&last) = batch.last() else { return Ok(()) };
            let mut unneeded = Vec::new();
            let (mut lost_wills, mut lost_events) = (0, 0);
            for stamp in batch {
                // The catalog's lock keeps the subscription indices consistent with the catalog.
                self.catalog.read(|catalog| {
                    let Some(item) = catalog.spooled(stamp) else { return };
                    if pending_partitions(catalog, &*self.subscribers, stamp) != 0 {
                        if cursor.keeps(item, catalog.spool_bytes()) {
                            return;
                        }
                        match item {
                            SpoolItem::Lifecycle(_) => lost_events += 1,
                            _ => lost_wills += 1,
                        }
                    }
                    unneeded.push(stamp);
                });
                tokio::task::yield_now().await;
            }
            if !unneeded.is_empty() {
                self.catalog.propose_essential(&Command::DiscardSpooled(unneeded)).await?;
            }
            let metrics = self.queues.metrics();
            metrics.discarded_wills.fetch_add(lost_wills, Ordering::Relaxed);
            metrics.dropped_congested.fetch_add(lost_events, Ordering::Relaxed);
            cursor.examined = last;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::domain::id::BrokerId;
    use crate::domain::principal::SpaceId;
    use crate::mqtt::qos::QoS;

    fn mebibyte(is_will: bool) -> SpoolItem {
        SpoolItem::Message {
            space: SpaceId::Broker(BrokerId::new("b")),
            topic: "".into(),
            payload: vec![0; (1 << 20) - 256].into(),
            properties: Default::default(),
            qos: QoS::AtLeastOnce,
            retain: false,
            is_stored: !is_will,
            is_will,
            at: Default::default(),
            origin: None,
            publisher: None,
            client_id: Default::default(),
        }
    }

    /// Wills for a stopped partition filled the spool, so the wills for running partitions were lost.
    #[test]
    fn stopped_partitions_keep_their_share_of_wills_and_every_stored_message() {
        let (will, mut cursor) = (mebibyte(true), SweepCursor::default());
        assert_eq!((0..120).filter(|_| cursor.keeps(&will, 120 << 20)).count(), 96);
        assert!(cursor.keeps(&mebibyte(false), 120 << 20));
        assert!(cursor.keeps(&will, 50 << 20), "the spool has drained");
    }
}

//! Fetches queue statistics from partitions. Returns partial results, so that during an outage a leaderless partition
//! does not hide the others.

use std::collections::{BTreeMap, HashMap};

use futures::future::join_all;
use rookery_engine::domain::catalog::Catalog;
use rookery_engine::domain::queue::{QueueAddress, QueueReport};
use rookery_engine::domain::session::SessionId;
use rookery_engine::store::queues::{QueueError, Queues};
use rookery_thresholds::Threshold;

/// Queues per request to a partition.
const QUEUES_AT_ONCE: Threshold = Threshold::new(1000, 2);

/// The reports from the partitions that responded.
#[derive(Debug, Default)]
pub struct QueueReports {
    /// Reports by queue owner. The queues of a shared subscription are summed, under the address of the first.
    pub found: HashMap<SessionId, QueueReport>,
    /// The numbers of the partitions that did not respond.
    pub silent_partitions: Vec<u32>,
}

/// The queue of a persistent session, or the queues of a shared subscription. Empty for a connection ID.
pub fn addresses_of(catalog: &Catalog, owner: SessionId) -> Vec<QueueAddress> {
    if owner.is_shared_subscription() {
        catalog.shared_subscription_queues(owner)
    } else {
        QueueAddress::of(owner).into_iter().collect()
    }
}

impl QueueReports {
    /// Fetches the reports for these persistent sessions and shared subscriptions.
    pub async fn of(queues: &Queues, catalog: &Catalog, owners: impl Iterator<Item = SessionId>) -> Self {
        let mut partitions = BTreeMap::<u16, Vec<QueueAddress>>::new();
        for address in owners.flat_map(|owner| addresses_of(catalog, owner)) {
            partitions.entry(address.partition).or_default().push(address);
        }
        let asked = partitions
            .into_iter()
            .map(|(partition, addresses)| async move { (partition, describe(queues, &addresses).await) });
        Self::gather(catalog, join_all(asked).await)
    }

    /// Fetches reports for at least the `count` owners with the most bytes. Queries all shared subscriptions, because
    /// one can have the largest total without being among the largest in any partition.
    pub async fn largest(queues: &Queues, catalog: &Catalog, count: usize) -> Self {
        // Request extra entries, because each output has two queues that may rank high but are not listed.
        let count = count.saturating_add(2 * catalog.outputs().count());
        let asked = (0..=u16::MAX).take(catalog.placements().len());
        let asked = asked.map(|partition| async move { (partition, queues.largest(partition, count).await) });
        let groups: Vec<_> = catalog.shared_subscriptions().map(|group| group.session.id).collect();
        let (answers, groups) = tokio::join!(join_all(asked), Self::of(queues, catalog, groups.into_iter()));
        let mut all = Self::gather(catalog, answers);
        all.found.extend(groups.found);
        all.silent_partitions.extend(groups.silent_partitions);
        all.silent_partitions.sort_unstable();
        all.silent_partitions.dedup();
        all
    }

    /// Fetches reports for up to `count` stalled sessions and `count` queues with recent drops per partition. A shared
    /// subscription's report covers only the partitions that list it.
    pub async fn troubled(queues: &Queues, catalog: &Catalog, count: usize) -> Self {
        let asked = (0..=u16::MAX).take(catalog.placements().len());
        let asked =
            asked.map(|partition| async move { (partition, queues.troubled(partition, count).await) });
        Self::gather(catalog, join_all(asked).await)
    }

    fn gather(catalog: &Catalog, answers: Vec<(u16, Result<Vec<QueueReport>, QueueError>)>) -> Self {
        let mut all = Self::default();
        for (partition, answer) in answers {
            let Ok(reports) = answer else {
                all.silent_partitions.push(partition.into());
                continue;
            };
            for report in reports {
                // Skip output queues, and queues whose owner has just been deleted.
                let Some(owner) = catalog.queue_owner(report.address) else { continue };
                all.found.entry(owner.id()).and_modify(|sum| add(sum, &report)).or_insert(report);
            }
        }
        all
    }
}

fn add(sum: &mut QueueReport, part: &QueueReport) {
    sum.messages += part.messages;
    sum.bytes += part.bytes;
    sum.oldest_at = sum.oldest_at.into_iter().chain(part.oldest_at).min();
    sum.dropped += part.dropped;
    if part.last_dropped_at > sum.last_dropped_at {
        sum.last_dropped_at = part.last_dropped_at;
        sum.last_drop_reason = part.last_drop_reason;
    }
    match (&mut sum.totals, &part.totals) {
        (Some(sum), Some(part)) => sum.add(part),
        (totals, _) => *totals = None,
    }
}

async fn describe(queues: &Queues, addresses: &[QueueAddress]) -> Result<Vec<QueueReport>, QueueError> {
    let mut reports = Vec::with_capacity(addresses.len());
    for some in addresses.chunks(QUEUES_AT_ONCE.get()) {
        reports.extend(queues.describe(some).await?);
    }
    Ok(reports)
}

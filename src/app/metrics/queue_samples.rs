//! The metrics of persistent sessions, their queues and the partitions.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use rookery_engine::domain::queue::ledger::DropReason;
use rookery_engine::observe::metrics::{Family, FamilySource, Sample, SampleValue, Source};
use rookery_engine::store::Store;
use rookery_engine::store::queues::QueueMetrics;

use crate::api::partitions;

/// The unlabelled metrics, and the drop counters by reason.
pub fn sources(store: &Store) -> (Source, FamilySource) {
    let (catalog, members, queues) = (store.catalog(), store.members(), store.queues());
    let for_drops = queues.clone();
    let samples = move || {
        let (catalog, members) = (catalog.view(), members.borrow().clone());
        let all = partitions::summary(&partitions::conditions(&catalog, &queues, &members, &[], &[]));
        let gauge = Sample::gauge;
        let mut samples = vec![
            gauge(
                "sessions_offline",
                "Offline persistent sessions in the cluster",
                catalog.offline_session_count() as u64,
            ),
            gauge("groups", "Groups of the whole cluster", catalog.shared_subscription_count() as u64),
            gauge(
                "partitions",
                "Partitions of the cluster; 0 before the first persistent session or output",
                all.partitions.into(),
            ),
            gauge(
                "partitions_leaderless",
                "Partitions of which this node hears no leader",
                all.leaderless.into(),
            ),
            gauge(
                "partitions_under_replicated",
                "Partitions with fewer running, caught-up replicas than they should have",
                all.under_replicated.into(),
            ),
            gauge(
                "partitions_with_data_loss",
                "Partitions with a data loss that no operator has acknowledged",
                catalog.data_losses().count() as u64,
            ),
            gauge(
                "partitions_full",
                "Partitions that refuse messages for lack of disk space",
                all.full.into(),
            ),
            gauge(
                "spool_bytes",
                "Stored messages and wills that not every partition has taken yet",
                catalog.spool_bytes(),
            ),
        ];
        samples.extend(of_leaders(queues.metrics()));
        samples.extend(of_storage(queues.metrics()));
        samples.extend(of_digests(queues.metrics()));
        samples
    };
    (Arc::new(samples), Arc::new(move || vec![drops(for_drops.metrics())]))
}

fn read(number: &AtomicU64) -> u64 {
    number.load(Ordering::Relaxed)
}

fn of_leaders(metrics: &QueueMetrics) -> [Sample; 6] {
    [
        Sample::gauge(
            "queued_messages",
            "Messages in the partitions that this node leads",
            read(&metrics.queued_messages),
        ),
        Sample::gauge(
            "queued_bytes",
            "Bytes in the partitions that this node leads",
            read(&metrics.queued_bytes),
        ),
        Sample::gauge(
            "queue_oldest_seconds",
            "Age of the oldest message in the partitions that this node leads",
            read(&metrics.oldest_seconds),
        ),
        Sample::counter(
            "partition_moves",
            "Changes of replicas that this node has completed as leader",
            read(&metrics.moves),
        ),
        Sample::histogram(
            "queue_commit_seconds",
            "Changes of queues, from proposed to applied",
            metrics.commit_times.distribution(),
        ),
        Sample::histogram(
            "queue_sync_seconds",
            "Syncs of the log of the partitions",
            metrics.sync_times.distribution(),
        ),
    ]
}

fn of_storage(metrics: &QueueMetrics) -> [Sample; 5] {
    let storage = &metrics.storage;
    [
        Sample::gauge(
            "queue_storage_damaged",
            "1 while a file of this node's queues is known to be damaged",
            storage.is_damaged.load(Ordering::Relaxed).into(),
        ),
        Sample::counter(
            "queue_storage_repairs",
            "Times that this node has replaced damaged queue files",
            read(&storage.repairs),
        ),
        Sample::counter(
            "queue_scrubbed_bytes",
            "Bytes of queue files that the background scrub has verified",
            read(&storage.scrubbed_bytes),
        ),
        Sample::gauge(
            "queue_compaction_postponed",
            "1 while a compaction is waiting for free disk space",
            storage.is_compaction_postponed.load(Ordering::Relaxed).into(),
        ),
        Sample::gauge(
            "queue_disk_reserve_bytes",
            "Free space below which this node has no room for queued messages",
            read(&storage.disk_reserve_bytes),
        ),
    ]
}

fn of_digests(metrics: &QueueMetrics) -> [Sample; 3] {
    [
        Sample::counter(
            "replica_comparisons",
            "Digest comparisons that replicas on this node took part in",
            read(&metrics.verify.comparisons),
        ),
        Sample::counter(
            "replica_mismatches",
            "Replicas on this node that differed from the majority and were rebuilt",
            read(&metrics.verify.mismatches),
        ),
        Sample::gauge(
            "replica_conflicts",
            "Partitions on this node whose replicas differ without a majority",
            read(&metrics.verify.conflicts),
        ),
    ]
}

fn drops(metrics: &QueueMetrics) -> Family {
    let reasons = DropReason::ALL.into_iter().zip(&metrics.dropped);
    // Drops for these two reasons happen while no leader runs.
    let reasons =
        reasons.filter(|(reason, _)| !matches!(reason, DropReason::Unrecorded | DropReason::Damaged));
    let reasons = reasons
        .map(|(reason, count)| (reason.as_str(), count))
        .chain([("congested", &metrics.dropped_congested)]);
    let values = reasons
        .map(|(reason, count)| (vec![("reason", reason.to_owned())], SampleValue::Counter(read(count))));
    Family {
        name: "rookery_queue_dropped",
        help: "Messages that have left a queue without being acknowledged, by `reason`",
        values: values.collect(),
    }
}

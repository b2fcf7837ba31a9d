//! Decides when the catalog takes a snapshot, and how much of the log stays behind that snapshot.
//!
//! Both follow from one *log budget*: the uncompressed size of the newest snapshot, as far as the disk has room. A
//! snapshot is due once the log has grown by the budget, so snapshots write in proportion to the log, however large the
//! catalog is. A large, busy catalog takes an *early snapshot* before that, which limits the replay after a crash. At
//! least the budget stays behind a snapshot, so a returning peer needs a snapshot only if that is cheaper than the log.

use std::time::Duration;

use rookery_thresholds::Threshold;
use tokio::time::Instant;

use crate::interface::options::NodeOptions;
use crate::storage::snapshot::format::SnapshotSize;

/// What a log entry counts in the budget besides its commands. Storing and sending an entry costs far more than its
/// size suggests.
const ENTRY_OVERHEAD_BYTES: u64 = 512;

/// What a log entry counts in the *replay size* besides its commands. The commands take most of a replay's time, so the
/// many small entries of a quiet node do not cause early snapshots.
const ENTRY_REPLAY_BYTES: u64 = 64;

/// An early snapshot is due when the replay size reaches this share of the newest snapshot, in percent. That is about
/// 0.64 wakes per device, with 950 bytes per device and 400 per wake.
const EARLY_PERCENT: u64 = 27;

/// After a compressed snapshot, an early one is due sooner: at this share of the uncompressed size, in percent.
const COMPRESSED_EARLY_PERCENT: u64 = 10;

/// The lower limit of [`COMPRESSED_EARLY_PERCENT`] as a share of the file, in percent. A catalog that compresses poorly
/// thus writes at most a quarter more than without compression.
const COMPRESSED_EARLY_FILE_PERCENT_MIN: u64 = 22;

/// The lower limit of [`COMPRESSED_EARLY_PERCENT`] in bytes. A shorter replay is not worth more snapshots.
const COMPRESSED_EARLY_BYTES_MIN: u64 = 160_000_000;

/// A catalog takes no early snapshots if they would be due before [`NodeOptions::snapshot_log_bytes`] divided by this.
const EARLY_DIVISOR: u64 = 8;

/// A shutdown takes no snapshot below this replay size, which is about three seconds of replay.
const SHUTDOWN_REPLAY_BYTES_MIN: Threshold<u64> = Threshold::new(16 * 1024 * 1024, 64 * 1024);

/// A shutdown takes no snapshot if the newest one exceeds this multiple of the replay size. Replaying a byte takes
/// about ten times as long as writing a byte of a snapshot.
const SHUTDOWN_SNAPSHOT_RATIO_MAX: u64 = 6;

/// The log budget is at most this share of the file system, in percent.
const BUDGET_PERCENT_MAX: u64 = 5;

/// There is no log budget unless this share of the file system is free, in percent, besides room for two snapshots.
/// The log thus gives way before the queues run short of space.
const FREE_PERCENT_MIN: u64 = 25;

/// The upper limit of [`FREE_PERCENT_MIN`], in bytes.
const FREE_BYTES_ENOUGH: u64 = 8 << 30;

/// Each voter's snapshot is due this much of the budget earlier than the previous voter's, in percent. All nodes apply
/// the same log, and a commit would otherwise find every disk busy with a snapshot at once.
const STAGGER_PERCENT: u64 = 7;

/// Limits how early a snapshot is due in a cluster with many voters.
const STAGGERED_VOTERS_MAX: u64 = 7;

/// Maximum entries per purge. The Raft core handles nothing else during a purge.
const PURGE_STEP_ENTRIES: Threshold<u64> = Threshold::new(10_000, 64);

/// The minimum time between two steps of a long purge.
const PURGE_PAUSE: Duration = Duration::from_millis(100);

/// The state of the log, the newest snapshot and the disk. A position is the index after the last entry.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct LogMeasurements {
    pub(super) applied_position: u64,
    pub(super) snapshot_position: u64,
    /// The end of the newest snapshot that the Raft core knows. The core ignores a purge beyond it.
    pub(super) purgeable_position: u64,
    pub(super) purged_position: u64,
    /// Bytes of all commands that this process has applied.
    pub(super) applied_bytes: u64,
    /// The part of `applied_bytes` that the newest snapshot does not cover.
    pub(super) bytes_since_snapshot: u64,
    pub(super) snapshot_size: SnapshotSize,
    pub(super) free_bytes: u64,
    pub(super) total_bytes: u64,
    /// Whether the cluster has other members.
    pub(super) has_peers: bool,
    /// The number of voters whose ID is lower than this node's.
    pub(super) voter_rank: u64,
}

impl LogMeasurements {
    fn budget_bytes(&self) -> u64 {
        let free_bytes_min = (self.total_bytes / 100 * FREE_PERCENT_MIN).min(FREE_BYTES_ENOUGH);
        match self.free_bytes >= free_bytes_min + 2 * self.snapshot_size.file_bytes {
            true => self.snapshot_size.uncompressed_bytes.min(self.total_bytes / 100 * BUDGET_PERCENT_MAX),
            false => 0,
        }
    }

    fn entries_since_snapshot(&self) -> u64 {
        self.applied_position.saturating_sub(self.snapshot_position)
    }

    /// A measure of the time that a restart would spend on replaying the log.
    fn replay_bytes(&self) -> u64 {
        self.entries_since_snapshot() * ENTRY_REPLAY_BYTES + self.bytes_since_snapshot
    }

    /// The replay size at which an early snapshot is due. `None` for a small catalog.
    fn early_bytes(&self, options: &NodeOptions) -> Option<u64> {
        let SnapshotSize { file_bytes, uncompressed_bytes } = self.snapshot_size;
        let mut bytes = uncompressed_bytes * EARLY_PERCENT / 100;
        if file_bytes < uncompressed_bytes {
            let sooner = (uncompressed_bytes * COMPRESSED_EARLY_PERCENT / 100)
                .max(file_bytes * COMPRESSED_EARLY_FILE_PERCENT_MIN / 100)
                .max(COMPRESSED_EARLY_BYTES_MIN);
            bytes = bytes.min(sooner);
        }
        (bytes > options.snapshot_log_bytes / EARLY_DIVISOR).then_some(bytes)
    }

    /// Whether the log after the newest snapshot has grown enough for the next one.
    pub(super) fn is_snapshot_due(&self, options: &NodeOptions) -> bool {
        let entries = self.entries_since_snapshot();
        let due_percent = 100 - self.voter_rank % STAGGERED_VOTERS_MAX * STAGGER_PERCENT;
        if self.early_bytes(options).is_some_and(|bytes| self.replay_bytes() >= bytes * due_percent / 100) {
            return true;
        }
        let due_bytes = self.budget_bytes() * due_percent / 100;
        (entries >= options.snapshot_entries || self.bytes_since_snapshot >= options.snapshot_log_bytes)
            && entries * ENTRY_OVERHEAD_BYTES + self.bytes_since_snapshot >= due_bytes
    }

    /// Whether replaying the log would take clearly longer than writing a snapshot, and the disk has ample room for the
    /// snapshot above `reserve_bytes`.
    pub(super) fn is_shutdown_snapshot_due(&self, reserve_bytes: u64) -> bool {
        let expected_bytes_max = self.snapshot_size.file_bytes + self.bytes_since_snapshot;
        self.replay_bytes() >= SHUTDOWN_REPLAY_BYTES_MIN.get()
            && self.replay_bytes() >= self.snapshot_size.uncompressed_bytes / SHUTDOWN_SNAPSHOT_RATIO_MAX
            && self.free_bytes.saturating_sub(reserve_bytes) >= 2 * expected_bytes_max
    }

    /// The entries that a node with peers keeps behind its snapshot. The log holds two budgets when the next snapshot
    /// is due, so early snapshots do not shorten it.
    fn entries_for_peers(&self, options: &NodeOptions, mean_command_bytes: u64) -> u64 {
        let budget = self.budget_bytes() / (ENTRY_OVERHEAD_BYTES + mean_command_bytes);
        let early = self.early_bytes(options).map(|bytes| bytes / (ENTRY_REPLAY_BYTES + mean_command_bytes));
        budget + early.map_or(0, |entries| budget.saturating_sub(entries))
    }
}

/// Schedules the purges of one Raft core.
pub(super) struct PurgeSchedule {
    /// The measurements from when the newest snapshot was first seen.
    at_snapshot: LogMeasurements,
    /// The mean size of the commands in an entry, between the last two snapshots.
    mean_command_bytes: u64,
    /// Where the last requested purge ends.
    requested_position: u64,
    not_before: Instant,
}

impl PurgeSchedule {
    pub(super) fn new(log: &LogMeasurements, now: Instant) -> Self {
        let applied_bytes = log.applied_bytes.saturating_sub(log.bytes_since_snapshot);
        let at_snapshot = LogMeasurements { applied_position: log.snapshot_position, applied_bytes, ..*log };
        Self { at_snapshot, mean_command_bytes: 0, requested_position: 0, not_before: now }
    }

    /// The index up to which the log should be purged now, if any.
    pub(super) fn next_purge(
        &mut self,
        log: &LogMeasurements,
        options: &NodeOptions,
        now: Instant,
    ) -> Option<u64> {
        if log.snapshot_position != self.at_snapshot.snapshot_position {
            let entries = log.applied_position.saturating_sub(self.at_snapshot.applied_position);
            let bytes = log.applied_bytes.saturating_sub(self.at_snapshot.applied_bytes);
            self.mean_command_bytes = bytes.checked_div(entries).unwrap_or(self.mean_command_bytes);
            self.at_snapshot = *log;
        }
        let kept_entries = match log.has_peers && options.kept_entries > 0 {
            true => options.kept_entries.max(log.entries_for_peers(options, self.mean_command_bytes)),
            false => options.kept_entries,
        };
        let target = log.snapshot_position.saturating_sub(kept_entries).min(log.purgeable_position);
        let is_purging = self.requested_position > log.purged_position;
        if target <= log.purged_position || is_purging || now < self.not_before {
            return None;
        }
        self.requested_position = target.min(log.purged_position + PURGE_STEP_ENTRIES.get());
        if self.requested_position < target {
            self.not_before = now + PURGE_PAUSE;
        }
        Some(self.requested_position - 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;
    const GIB: u64 = 1 << 30;

    fn uncompressed(bytes: u64) -> SnapshotSize {
        SnapshotSize { file_bytes: bytes, uncompressed_bytes: bytes }
    }

    /// A catalog of 1 GiB on a large disk, with `entries` of 512 command bytes after its snapshot.
    fn large_catalog(snapshot_position: u64, entries: u64) -> LogMeasurements {
        LogMeasurements {
            applied_position: snapshot_position + entries,
            snapshot_position,
            purgeable_position: snapshot_position,
            purged_position: 0,
            applied_bytes: (snapshot_position + entries) * 512,
            bytes_since_snapshot: entries * 512,
            snapshot_size: uncompressed(GIB),
            free_bytes: 50 * GIB,
            total_bytes: 100 * GIB,
            has_peers: true,
            voter_rank: 0,
        }
    }

    /// Takes a snapshot at position 3,000,000, purges until nothing is due, and returns the number of entries kept.
    fn kept(change: impl Fn(&mut LogMeasurements)) -> u64 {
        let (options, mut now) = (NodeOptions::new("unused"), Instant::now());
        let mut schedule = PurgeSchedule::new(&large_catalog(2_000_000, 0), now);
        let mut log = large_catalog(3_000_000, 0);
        change(&mut log);
        while let Some(index) = schedule.next_purge(&log, &options, now) {
            assert!(index < log.purged_position + PURGE_STEP_ENTRIES.get(), "a purge blocks the Raft core");
            now += PURGE_PAUSE;
            assert_eq!(schedule.next_purge(&log, &options, now), None, "one purge at a time");
            log.purged_position = index + 1;
        }
        log.snapshot_position - log.purged_position
    }

    #[test]
    fn snapshots_are_due_in_proportion_to_their_size() {
        // A catalog of any size was rewritten every 50,000 entries, so writes grew with the square of the fleet.
        let options = NodeOptions::new("unused");
        let is_due = |log: LogMeasurements| log.is_snapshot_due(&options);
        assert!(!is_due(large_catalog(7, 500_000)) && is_due(large_catalog(7, 510_000)));
        let small =
            |entries| LogMeasurements { snapshot_size: uncompressed(MIB), ..large_catalog(7, entries) };
        assert!(!is_due(small(49_999)) && is_due(small(50_000)));
        let crowded = |entries| LogMeasurements { free_bytes: 9 * GIB, ..large_catalog(7, entries) };
        assert!(!is_due(crowded(49_999)) && is_due(crowded(50_000)));
    }

    /// The log of a fleet after `wakes`, at `entries_percent` log entries per 100 wakes.
    fn fleet(devices: u64, wakes: u64, entries_percent: u64) -> LogMeasurements {
        LogMeasurements {
            bytes_since_snapshot: wakes * 400,
            snapshot_size: uncompressed(devices * 950),
            ..large_catalog(7, wakes * entries_percent / 100)
        }
    }

    fn wakes_until_due(options: &NodeOptions, devices: u64, entries_percent: u64) -> u64 {
        let is_due = |wakes: &u64| fleet(devices, *wakes, entries_percent).is_snapshot_due(options);
        (0..10_000_000).step_by(100).find(is_due).unwrap()
    }

    #[test]
    fn only_a_large_busy_catalog_takes_early_snapshots() {
        // A busy node replayed over two wakes per device after a crash.
        let usual = NodeOptions::new("unused");
        let never_early = NodeOptions { snapshot_log_bytes: u64::MAX, ..NodeOptions::new("unused") };
        for devices in [100_000, 200_000, 1_000_000] {
            assert!(wakes_until_due(&usual, devices, 2) <= devices * 2 / 3, "{devices} busy devices");
            // On a quiet node, a wake takes 2.4 entries if its close can wait, and otherwise 3.2.
            let quiet = |options, entries_percent| wakes_until_due(options, devices, entries_percent);
            assert!(quiet(&usual, 240) >= quiet(&never_early, 320) * 95 / 100, "{devices} quiet devices");
            assert!(quiet(&usual, 320) >= quiet(&never_early, 320) * 88 / 100, "{devices} quiet devices");
        }
        for devices in [0, 100, 30_000] {
            assert_eq!(wakes_until_due(&usual, devices, 2), 167_800, "64 MiB");
            assert_eq!(wakes_until_due(&usual, devices, 300), 16_700, "50,000 entries");
        }
    }

    #[test]
    fn only_a_large_catalog_that_compresses_well_takes_earlier_snapshots() {
        let early_mb = |uncompressed_mb: u64, file_percent: u64| {
            let uncompressed_bytes = uncompressed_mb * 1_000_000;
            let size =
                SnapshotSize { file_bytes: uncompressed_bytes * file_percent / 100, uncompressed_bytes };
            let log = LogMeasurements { snapshot_size: size, ..large_catalog(7, 0) };
            assert_eq!(log.budget_bytes(), uncompressed_bytes, "the log stays as long");
            log.early_bytes(&NodeOptions::new("unused")).map(|bytes| bytes / 1_000_000)
        };
        assert_eq!([100, 45].map(|percent| early_mb(30, percent)), [None, None]);
        assert_eq!([100, 45].map(|percent| early_mb(590, percent)), [Some(159), Some(159)]);
        assert_eq!([100, 45].map(|percent| early_mb(1000, percent)), [Some(270), Some(160)]);
        assert_eq!([100, 90, 45, 5].map(|percent| early_mb(4000, percent)), [1080, 792, 400, 400].map(Some));
    }

    #[test]
    fn a_shutdown_takes_a_snapshot_only_instead_of_a_long_replay() {
        let is_due = |log: LogMeasurements| log.is_shutdown_snapshot_due(64 * MIB);
        assert!(!is_due(fleet(200_000, 0, 2)), "an idle node");
        assert!(!is_due(fleet(100, 16_700, 300)), "a small gateway, just before its next snapshot");
        assert!(!is_due(fleet(200_000, 60_000, 2)) && is_due(fleet(200_000, 80_000, 2)));
        assert!(is_due(fleet(0, 60_000, 2)), "no snapshot yet");
        assert!(
            !is_due(LogMeasurements { free_bytes: 200 * MIB, ..fleet(200_000, 80_000, 2) }),
            "a full disk"
        );
    }

    #[test]
    fn the_voters_of_a_large_catalog_take_their_snapshots_at_different_positions() {
        let options = NodeOptions::new("unused");
        let first_due = |voter_rank| {
            let log = |entries| LogMeasurements { voter_rank, ..large_catalog(7, entries) };
            (0..2_000_000).step_by(10_000).find(|entries| log(*entries).is_snapshot_due(&options))
        };
        assert_eq!([0, 1, 2].map(first_due), [510_000, 470_000, 440_000].map(Some));
    }

    #[test]
    fn the_kept_log_follows_the_snapshot_size_and_the_disk() {
        // Only 256 entries were kept, so every restart that overlapped a snapshot needed the whole catalog.
        assert_eq!(
            kept(|_| {}),
            (2 << 20) - 503_316,
            "two budgets, less the entries until the early snapshot"
        );
        assert_eq!(kept(|log| log.snapshot_size = uncompressed(1000)), 256);
        assert_eq!(kept(|log| log.has_peers = false), 256);
        assert_eq!(kept(|log| log.free_bytes = 9 * GIB), 256);
        assert_eq!(
            kept(|log| (log.free_bytes, log.total_bytes) = (8 * GIB, 10_000 * MIB)),
            2 * 500 * 1024 - 503_316
        );
    }
}

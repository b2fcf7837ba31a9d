//! Detects a node that still runs, but whose disk is slow or hangs.
//!
//! Each log tracks its fsync latency, and nodes exchange these figures. A node is only blamed in comparison with the
//! observer's own disk, so slow storage on all nodes or an overloaded host moves no leadership.

use std::time::Duration;

use tokio::time::Instant;

/// An fsync latency from this value on is slow.
pub(crate) const SLOW_SYNC: Duration = Duration::from_millis(200);
/// An fsync that has not returned after this long is hanging.
pub(crate) const HANGING_SYNC: Duration = Duration::from_secs(5);
/// A slow disk is an outlier if its latency is this many times the observer's.
const OUTLIER_FACTOR: u32 = 8;
/// How long a leader must be an outlier, or unreachable, before its followers depose it.
pub(crate) const UNFIT_AFTER: Duration = Duration::from_secs(3);
/// The number of recent fsyncs whose median is the typical latency.
const SAMPLES: usize = 5;
/// Limits of the idle time before a probe write.
const PROBE_IDLE_MIN: Duration = Duration::from_millis(500);
const PROBE_IDLE_MAX: Duration = Duration::from_secs(10);
/// A slow disk is left idle for this many fsync durations, so that probes rarely delay real writes.
const PROBE_IDLE_SYNCS: u32 = 4;
/// An election takes five sequential fsyncs, and each may have to wait for one that is in progress.
const ELECTION_SYNCS: u32 = 10;

/// The fsync latency of one log at one moment.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct SyncLatency {
    /// The median of the most recent fsyncs.
    typical: Duration,
    /// How long the fsync in progress has taken so far.
    pub(crate) pending: Duration,
    last: Duration,
    /// Time since the last fsync returned; zero while one is in progress.
    idle: Duration,
}

impl SyncLatency {
    /// The figure that a node reports to peers and operators.
    pub(crate) fn current(&self) -> Duration {
        self.typical.max(self.pending)
    }

    /// Whether a peer with this latency is slow, and much slower than this disk. The last fsync counts too, because the
    /// median lags when all disks become slow together.
    pub(crate) fn is_outlier(&self, peer: Duration) -> bool {
        peer >= SLOW_SYNC && peer / OUTLIER_FACTOR >= self.current().max(self.last)
    }

    /// Whether to write only in order to measure. An idle log would otherwise compare a slow peer with a stale figure,
    /// and would never notice its own recovery.
    pub(crate) fn needs_probe(&self, slowest_peer: Duration) -> bool {
        let pause = (self.typical.min(self.last) * PROBE_IDLE_SYNCS).clamp(PROBE_IDLE_MIN, PROBE_IDLE_MAX);
        self.typical.max(self.last).max(slowest_peer) >= SLOW_SYNC && self.idle >= pause
    }
}

/// How the disk of a node is responding.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DiskHealth {
    pub(crate) catalog_log: SyncLatency,
    pub(crate) queue_log: SyncLatency,
    /// Time since the last tick of the partitions' thread, which reads from disk synchronously.
    pub(crate) partitions_blocked: Duration,
}

impl DiskHealth {
    fn logs(&self) -> [(&'static str, SyncLatency); 2] {
        [("catalog", self.catalog_log), ("queues", self.queue_log)]
    }

    /// The current fsync latency of the slower log.
    #[must_use]
    pub fn sync_latency(&self) -> Duration {
        self.catalog_log.current().max(self.queue_log.current())
    }

    /// A message for operators if disk I/O hangs.
    #[must_use]
    pub fn stalled(&self) -> Option<String> {
        let (name, log) = self.logs().into_iter().max_by_key(|(_, log)| log.pending)?;
        if log.pending >= HANGING_SYNC {
            return Some(format!("an fsync of the {name} has been hanging for {} s", log.pending.as_secs()));
        }
        let seconds = self.partitions_blocked.as_secs();
        (self.partitions_blocked >= HANGING_SYNC)
            .then(|| format!("the queues have been blocked for {seconds} s, probably by a hanging disk read"))
    }

    /// A message for operators if fsyncs are slow.
    #[must_use]
    pub fn slow(&self) -> Option<String> {
        let (name, log) = self.logs().into_iter().max_by_key(|(_, log)| log.typical)?;
        (log.typical >= SLOW_SYNC)
            .then(|| format!("the disk is slow: an fsync of the {name} takes {} ms", log.typical.as_millis()))
    }
}

/// The additional time that an election needs at this fsync latency. Zero unless the disk is slow.
pub(crate) fn election_slack(latency: Duration) -> Duration {
    if latency >= SLOW_SYNC { latency.saturating_mul(ELECTION_SYNCS) } else { Duration::ZERO }
}

/// Measures the fsyncs of one log, which run one at a time.
#[derive(Debug, Default)]
pub(crate) struct SyncTimer {
    /// Newest first.
    samples: [Duration; SAMPLES],
    started_at: Option<Instant>,
    finished_at: Option<Instant>,
}

impl SyncTimer {
    pub(crate) fn start(&mut self, now: Instant) {
        self.started_at = Some(now);
    }

    /// Ends a write without an fsync, whose duration says nothing about the disk unless the write hangs.
    pub(crate) fn cancel(&mut self) {
        self.started_at = None;
    }

    pub(crate) fn finish(&mut self, now: Instant) {
        if let Some(started_at) = self.started_at.take() {
            self.samples.rotate_right(1);
            self.samples[0] = now - started_at;
            self.finished_at = Some(now);
        }
    }

    pub(crate) fn latency(&self, now: Instant) -> SyncLatency {
        let mut sorted = self.samples;
        sorted.sort_unstable();
        let (pending, idle) = match self.started_at {
            Some(started_at) => (now - started_at, Duration::ZERO),
            None => (Duration::ZERO, self.finished_at.map_or(Duration::MAX, |at| now - at)),
        };
        SyncLatency { typical: sorted[SAMPLES / 2], pending, last: self.samples[0], idle }
    }
}

/// Decides whether one peer's disk has been an outlier for [`UNFIT_AFTER`].
#[derive(Debug, Default)]
pub(crate) struct OutlierDetector {
    since: Option<Instant>,
    is_unfit: bool,
}

impl OutlierDetector {
    pub(crate) fn record(&mut self, peer: Duration, own: &SyncLatency, now: Instant) {
        // Hysteresis: an unfit disk must get down to half the threshold.
        let peer = if self.is_unfit { peer.saturating_mul(2) } else { peer };
        self.since = own.is_outlier(peer).then(|| self.since.unwrap_or(now));
        self.is_unfit = self.since.is_some_and(|since| now - since >= UNFIT_AFTER);
    }

    pub(crate) fn is_unfit(&self) -> bool {
        self.is_unfit
    }
}

/// What lease renewals, which need no disk, reveal about the catalog's leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LeaderHealth {
    /// Nothing unusual: Raft heartbeats decide whether the leader is alive.
    Normal,
    /// The leader is alive, but an fsync may be delaying its heartbeats.
    Syncing,
    /// The leader with this node ID should be replaced, even if its heartbeats arrive.
    Unfit(u64),
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after_syncs(durations_ms: &[u64], idle_ms: u64) -> SyncLatency {
        let mut timer = SyncTimer::default();
        let mut now = Instant::now();
        for duration_ms in durations_ms {
            timer.start(now);
            now += Duration::from_millis(*duration_ms);
            timer.finish(now);
        }
        timer.latency(now + Duration::from_millis(idle_ms))
    }

    #[test]
    fn messages_name_the_cause() {
        let mut health = DiskHealth::default();
        assert_eq!((health.slow(), health.stalled()), (None, None));
        health.queue_log = after_syncs(&[300; 3], 0);
        assert_eq!(health.slow().unwrap(), "the disk is slow: an fsync of the queues takes 300 ms");
        health.partitions_blocked = HANGING_SYNC;
        assert!(health.stalled().unwrap().contains("hanging disk read"));
        health.catalog_log.pending = HANGING_SYNC;
        assert_eq!(health.stalled().unwrap(), "an fsync of the catalog has been hanging for 5 s");
    }

    #[test]
    fn one_spike_is_not_reported_but_excuses_a_slow_peer() {
        let latency = after_syncs(&[2, 2, 2, 2, 4000], 0);
        assert_eq!(latency.current(), Duration::from_millis(2));
        assert!(!latency.is_outlier(Duration::from_secs(4)));
    }

    #[test]
    fn only_an_idle_log_probes_and_only_while_some_disk_is_slow() {
        assert!(!after_syncs(&[2; 5], 60_000).needs_probe(Duration::ZERO));
        assert!(after_syncs(&[2; 5], 500).needs_probe(SLOW_SYNC));
        assert!(!after_syncs(&[300; 5], 500).needs_probe(SLOW_SYNC));
        assert!(after_syncs(&[300; 5], 1200).needs_probe(Duration::ZERO));
    }

    #[test]
    fn a_disk_is_unfit_after_three_slow_seconds_until_it_has_clearly_recovered() {
        let own = after_syncs(&[2; 5], 0);
        let mut detector = OutlierDetector::default();
        let mut now = Instant::now();
        let verdicts = [300, 300, 150, 300, 300, 300, 300, 150, 90].map(|peer_ms| {
            now += Duration::from_secs(1);
            detector.record(Duration::from_millis(peer_ms), &own, now);
            detector.is_unfit()
        });
        assert_eq!(verdicts, [false, false, false, false, false, false, true, true, false]);
    }
}

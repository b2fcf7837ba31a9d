//! Counts the time in which the cluster was listening to devices, and decides when a device is overdue.
//!
//! The times of a device's last activity cannot decide that: a crash or a full disk loses some of them, an outage can
//! swallow a sleeper's only wake, and the wall clock can step. This clock advances only by *rounds*, in each of which
//! every node has stored all reports that it has received.

use std::time::Duration;

use rookery_thresholds::Threshold;

/// How often the leader starts a round.
pub const ROUND_INTERVAL: Duration = Duration::from_secs(5);

/// A round that ends later than this after the previous one counts as a fault.
pub const ROUND_GAP_MAX: Duration = Duration::from_secs(10);

/// The reading that is stored with a report can be two rounds old.
const LAG_MAX_S: u64 = 2 * ROUND_GAP_MAX.as_secs();

/// The time that a device gets at least to reconnect after a fault.
const GRACE_MIN_S: Threshold<u64> = Threshold::new(600, 90);

/// Faults postpone an alarm to at most this many graces, so that regular restarts cannot hide a dead device.
const GRACES_MAX: u64 = 3;

/// A reading of the [`ListeningClock`], in seconds.
pub type Reading = u32;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ListeningClock {
    pub elapsed_ms: u64,
    /// When reports may last have been lost.
    pub fault: Option<Reading>,
    /// When the cluster was restored from a backup, which restarts all timers.
    pub restored: Reading,
    /// Whether there has been a round since the first registry got a threshold.
    pub has_round: bool,
}

impl ListeningClock {
    pub fn now(&self) -> Reading {
        Reading::try_from(self.elapsed_ms / 1000).unwrap_or(Reading::MAX)
    }

    /// Forgets the faults of the time in which no device was watched.
    pub fn start(&mut self) {
        (self.fault, self.has_round) = (None, false);
    }

    /// Adds a round. `since_previous_ms` is `None` if the leader cannot vouch for the time since the previous round.
    pub fn add_round(&mut self, since_previous_ms: Option<u32>) {
        match since_previous_ms {
            Some(elapsed_ms) => self.elapsed_ms += u64::from(elapsed_ms),
            None if self.has_round => self.note_fault(),
            None => {}
        }
        self.has_round = true;
    }

    pub fn note_fault(&mut self) {
        self.fault = Some(self.now());
    }

    /// The clock of a cluster that is restored from a backup, which lacks all later reports.
    #[must_use]
    pub fn after_restore(self) -> Self {
        if self == Self::default() {
            return self;
        }
        Self { fault: Some(self.now()), restored: self.now(), ..self }
    }

    /// Whether a device whose timer started at `start` has been quiet for too long.
    pub fn is_overdue(&self, start: Reading, threshold_s: u32) -> bool {
        let start = u64::from(start.max(self.restored));
        let grace_s = u64::from(threshold_s).max(GRACE_MIN_S.get());
        let deadline = match self.fault.map(u64::from).filter(|fault| *fault >= start) {
            Some(fault) => (fault + grace_s).min(start + GRACES_MAX * grace_s),
            None => start + u64::from(threshold_s),
        };
        u64::from(self.now()) >= deadline + LAG_MAX_S
    }
}

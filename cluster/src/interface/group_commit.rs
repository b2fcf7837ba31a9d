//! Adaptive group commit: decides when a node proposes its queued commands.
//!
//! A commit costs the same frames and fsyncs however little it holds. So while many deferrable commands arrive, they
//! are proposed together, once per interval. The intervals are aligned to the system clock, which lets all nodes share
//! one commit without any coordination. A wrong clock only makes the batches smaller.
//!
//! Unless the operator states an interval, partitions on fast disks begin to wait at a higher rate, and wait less.

use std::time::Duration;

use rookery_thresholds::Threshold;
use tokio::time::Instant;

/// The default interval: about the longest that keeps the p99 latency of a shared subscription below 25 ms.
pub(crate) const COMMIT_INTERVAL: Duration = Duration::from_millis(17);
/// The same on fast disks, where it keeps the p99 latency below that of other replicated brokers at 1,000 messages a
/// second.
const COMMIT_INTERVAL_ON_FAST_DISKS: Duration = Duration::from_millis(12);
/// Commands wait only if this many deferrable ones have arrived in the current or the previous [`RATE_WINDOW`].
const BUSY_COMMANDS: Threshold<u32> = Threshold::new(10, 3);
/// The same while the disks are fast. Three nodes then commit about 300 messages a second without waiting, for
/// little more than half the CPU time of other replicated brokers.
const BUSY_COMMANDS_ON_FAST_DISKS: Threshold<u32> = Threshold::new(30, 4);
/// A disk is fast if its fsyncs take less than this.
const FAST_SYNC: Duration = Duration::from_millis(2);
/// Limits the evidence of fast disks, and so how many samples it takes to notice that they have become slow.
const FAST_SAMPLES_MAX: u8 = 25;
const RATE_WINDOW: Duration = Duration::from_millis(200);
/// A batch of this size gains little from growing.
const WAITING_MAX: Threshold<u32> = Threshold::new(128, 6);

/// How soon a command must be proposed. A more urgent command takes all earlier ones along, so their order is kept.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Urgency {
    /// Nobody waits for the command. A quiet node parks it until its next catalog entry, for 250 ms at most. On a busy
    /// node, and in a partition, this is the same as [`Self::Background`].
    Piggyback,
    /// Bookkeeping, which may wait but does not make the node count as busy.
    #[default]
    Background,
    /// A message whose sender is not slowed down by one interval of delay.
    Deferrable,
    /// The caller is blocked until the command is committed.
    Immediate,
}

/// What to do with the waiting commands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CommitDecision {
    /// Propose them, if there are any.
    Now,
    /// Propose them. An interval has ended, so other nodes are probably proposing too.
    Scheduled,
    /// Call [`CommitSchedule::decide`] again at this time.
    WaitUntil(Instant),
}

/// Tracks the commands that wait on one node for one log.
#[derive(Debug, Default)]
pub(crate) struct CommitSchedule {
    waiting: u32,
    is_urgent: bool,
    due: Option<Instant>,
    window_start: Option<Instant>,
    deferrable_in_window: u32,
    was_busy: bool,
    /// Rises with each sample of fast disks, and falls with each other one. So a few slow fsyncs delay no message.
    fast_samples: u8,
}

impl CommitSchedule {
    /// Counts a command. Returns whether the proposer must be woken to call [`Self::decide`].
    pub(crate) fn add(&mut self, urgency: Urgency) -> bool {
        self.waiting = self.waiting.saturating_add(1);
        if urgency == Urgency::Deferrable {
            self.deferrable_in_window = self.deferrable_in_window.saturating_add(1);
        }
        let was_urgent = self.is_urgent;
        self.is_urgent |= urgency == Urgency::Immediate || self.waiting >= WAITING_MAX.get();
        self.waiting == 1 || self.is_urgent != was_urgent
    }

    /// Takes a sample of the fsync latency of the cluster's slowest disk. Without samples, the disks count as slow.
    pub(crate) fn note_sync_latency(&mut self, latency: Duration) {
        self.fast_samples = match latency < FAST_SYNC {
            true => (self.fast_samples + 1).min(FAST_SAMPLES_MAX),
            false => self.fast_samples.saturating_sub(1),
        };
    }

    fn has_fast_disks(&self) -> bool {
        self.fast_samples > FAST_SAMPLES_MAX / 2
    }

    /// The interval for a node whose operator states none.
    pub(crate) fn default_interval(&self) -> Duration {
        if self.has_fast_disks() { COMMIT_INTERVAL_ON_FAST_DISKS } else { COMMIT_INTERVAL }
    }

    /// An `interval` of zero never delays a command.
    pub(crate) fn decide(
        &mut self,
        interval: Duration,
        now: Instant,
        time_of_day_ms: impl FnOnce() -> u64,
    ) -> CommitDecision {
        let interval_ms = interval.as_millis() as u64;
        let may_wait = self.is_busy(now) && self.waiting > 0 && !self.is_urgent && interval_ms > 0;
        if may_wait {
            let end_of_interval =
                || now + Duration::from_millis(interval_ms - time_of_day_ms() % interval_ms);
            let due = *self.due.get_or_insert_with(end_of_interval);
            if now < due {
                return CommitDecision::WaitUntil(due);
            }
        }
        self.waiting = 0;
        self.is_urgent = false;
        self.due = None;
        if may_wait { CommitDecision::Scheduled } else { CommitDecision::Now }
    }

    /// Whether deferrable commands arrive often enough to share commits.
    pub(crate) fn is_busy(&mut self, now: Instant) -> bool {
        let busy_commands =
            if self.has_fast_disks() { BUSY_COMMANDS_ON_FAST_DISKS.get() } else { BUSY_COMMANDS.get() };
        let elapsed = now.saturating_duration_since(*self.window_start.get_or_insert(now));
        if elapsed >= RATE_WINDOW {
            self.was_busy = self.deferrable_in_window >= busy_commands && elapsed < 2 * RATE_WINDOW;
            self.window_start = Some(now);
            self.deferrable_in_window = 0;
        }
        self.was_busy || self.deferrable_in_window >= busy_commands
    }
}

#[cfg(test)]
mod tests {
    use super::CommitDecision::{Now, Scheduled, WaitUntil};
    use super::*;

    const INTERVAL: Duration = Duration::from_millis(10);

    fn busy(now: Instant) -> CommitSchedule {
        CommitSchedule { window_start: Some(now), was_busy: true, ..CommitSchedule::default() }
    }

    /// The number of commits in a second with one command every `gap_ms`.
    fn commits(urgency: Urgency, gap_ms: u64, interval: Duration) -> usize {
        commits_of(CommitSchedule::default(), urgency, gap_ms, interval)
    }

    fn commits_of(mut schedule: CommitSchedule, urgency: Urgency, gap_ms: u64, interval: Duration) -> usize {
        let start = Instant::now();
        let commits_at = |ms: &u64| {
            schedule.add(urgency);
            !matches!(schedule.decide(interval, start + Duration::from_millis(*ms), || *ms), WaitUntil(_))
        };
        (0..1000).step_by(gap_ms as usize).filter(commits_at).count()
    }

    #[test]
    fn only_frequent_deferrable_commands_share_commits() {
        assert_eq!(commits(Urgency::Deferrable, 1, INTERVAL), 9 + 99);
        assert_eq!(commits(Urgency::Deferrable, 50, INTERVAL), 20);
        assert_eq!(commits(Urgency::Deferrable, 1, Duration::ZERO), 1000);
        assert_eq!(commits(Urgency::Immediate, 1, INTERVAL), 1000);
        assert_eq!(commits(Urgency::Background, 1, INTERVAL), 1000);
    }

    #[test]
    fn only_disks_that_are_fast_most_of_the_time_get_more_commits() {
        let commits_after = |samples_ms: &[&[u64]], gap_ms| {
            let mut schedule = CommitSchedule::default();
            samples_ms
                .concat()
                .into_iter()
                .for_each(|ms| schedule.note_sync_latency(Duration::from_millis(ms)));
            commits_of(schedule, Urgency::Deferrable, gap_ms, 2 * INTERVAL)
        };
        let as_without_samples = commits_after(&[], 8);
        assert!(as_without_samples < 60);
        assert_eq!(commits_after(&[&[1; 300]], 8), 125);
        assert_eq!(commits_after(&[&[1; 300], &[50; 10]], 8), 125, "a short stall");
        assert_eq!(commits_after(&[&[1; 300], &[2; 13]], 8), as_without_samples);
        assert_eq!(commits_after(&[&[5, 5, 1].repeat(100)], 8), as_without_samples);
        assert_eq!(commits_after(&[&[1; 300]], 1), 29 + 48, "a busy node waits on any disk");
    }

    #[test]
    fn the_default_interval_is_shorter_only_while_the_disks_are_fast() {
        let mut schedule = CommitSchedule::default();
        let mut interval_after = |latency| {
            (0..FAST_SAMPLES_MAX).for_each(|_| schedule.note_sync_latency(latency));
            schedule.default_interval()
        };
        let intervals = [FAST_SYNC, FAST_SYNC / 2, Duration::MAX].map(&mut interval_after);
        assert_eq!(intervals, [COMMIT_INTERVAL, COMMIT_INTERVAL_ON_FAST_DISKS, COMMIT_INTERVAL]);
    }

    #[test]
    fn a_clock_step_does_not_move_the_end_of_an_interval() {
        let now = Instant::now();
        let due = now + Duration::from_millis(3);
        let mut schedule = busy(now);
        assert_eq!([schedule.add(Urgency::Deferrable), schedule.add(Urgency::Background)], [true, false]);
        assert_eq!(schedule.decide(INTERVAL, now, || 1007), WaitUntil(due));
        assert_eq!(schedule.decide(INTERVAL, now, || 0), WaitUntil(due));
        assert_eq!(schedule.decide(INTERVAL, due, || 0), Scheduled);
    }

    #[test]
    fn an_urgent_command_or_a_full_batch_ends_the_wait() {
        for (urgency, count) in [(Urgency::Immediate, 1), (Urgency::Deferrable, WAITING_MAX.get())] {
            let now = Instant::now();
            let mut schedule = busy(now);
            schedule.add(Urgency::Deferrable);
            assert_eq!(schedule.decide(INTERVAL, now, || 0), WaitUntil(now + INTERVAL));
            assert_eq!((0..count).filter(|_| schedule.add(urgency)).count(), 1, "the proposer is woken once");
            assert_eq!(schedule.decide(INTERVAL, now, || 0), Now);
        }
    }

    #[test]
    fn a_node_that_was_busy_long_ago_does_not_wait() {
        let now = Instant::now();
        let mut schedule = CommitSchedule { deferrable_in_window: BUSY_COMMANDS.get(), ..busy(now) };
        schedule.add(Urgency::Deferrable);
        assert_eq!(schedule.decide(INTERVAL, now + 2 * RATE_WINDOW, || 0), Now);
    }
}

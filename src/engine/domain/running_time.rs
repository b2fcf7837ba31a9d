//! The time that counts toward the expiry of sessions and the age limit of queues.
//!
//! Running time is the cluster time without its *pauses*: the periods in which no node served, and the periods that a
//! forward step of the clock skipped. No client could return during a pause. Stored values keep their real dates, so
//! recording a pause changes no session or message.

use std::borrow::Cow;
use std::sync::Arc;

use super::timestamp::Timestamp;

/// Beyond this number, the oldest pause is moved up to the next one. That can only delay an expiry.
const PAUSES_MAX: usize = 128;
/// After a crash, a pause begins at the last saved time, which can be this long before the crash.
const UNSAVED_S: u64 = 65;
/// The first messages after a pause can precede its end, by the skew between nodes.
const SKEW_S: u64 = 2;

/// A period of the cluster time that does not count as running time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ExpiryPause {
    pub from: Timestamp,
    pub to: Timestamp,
}

impl ExpiryPause {
    /// The shortest pause that contains both pauses.
    #[must_use]
    pub fn spanning(self, other: Self) -> Self {
        Self { from: self.from.min(other.from), to: self.to.max(other.to) }
    }

    fn nanoseconds_before(self, date: Timestamp) -> u64 {
        self.to.min(date).nanoseconds.saturating_sub(self.from.nanoseconds)
    }

    fn nanoseconds(self) -> u64 {
        self.nanoseconds_before(self.to)
    }
}

/// A change to the pauses. Every node reports what it observes, so repeating a change has no effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PauseChange {
    /// Excludes a period from the running time.
    Add(ExpiryPause),
    /// Counts a period again, because the clock has stepped back to its start. Ignored unless the last pause still ends
    /// where this period does: another node may have seen a step forward meanwhile.
    Remove(ExpiryPause),
}

/// A point in running time, in nanoseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct RunningInstant(pub u64);

impl RunningInstant {
    /// Adds seconds, saturating at the maximum.
    #[must_use]
    pub fn plus_seconds(self, seconds: u32) -> Self {
        Self(Timestamp::from_nanoseconds(self.0).plus_seconds(seconds.into()).nanoseconds)
    }
}

/// Converts between dates and running time. Without pauses, the two are equal.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RunningTime {
    /// In order. No pause is empty or touches another.
    pauses: Arc<Vec<ExpiryPause>>,
}

impl RunningTime {
    /// The pauses, oldest first.
    pub fn pauses(&self) -> &[ExpiryPause] {
        &self.pauses
    }

    /// The running time at a date.
    pub fn at(&self, date: Timestamp) -> RunningInstant {
        let paused_ns: u64 = self.pauses.iter().map(|pause| pause.nanoseconds_before(date)).sum();
        RunningInstant(date.nanoseconds - paused_ns)
    }

    /// The first date at which the running time reaches `instant`.
    pub fn date_of(&self, instant: RunningInstant) -> Timestamp {
        let skip = |date_ns: u64, pause: &ExpiryPause| match date_ns > pause.from.nanoseconds {
            true => date_ns.saturating_add(pause.nanoseconds()),
            false => date_ns,
        };
        Timestamp::from_nanoseconds(self.pauses.iter().fold(instant.0, skip))
    }

    /// The date at which `seconds` of running time have passed since `start`.
    pub fn deadline(&self, start: Timestamp, seconds: u32) -> Timestamp {
        self.date_of(self.at(start).plus_seconds(seconds))
    }

    /// The running time, given that a message was accepted at `date`. If a pause has just begun by then, the cluster
    /// was in fact still serving.
    pub fn serving_at(&self, date: Timestamp) -> Cow<'_, Self> {
        let has_just_begun = |pause: &ExpiryPause| {
            pause.from < date
                && date <= pause.from.plus_seconds(UNSAVED_S)
                && date.plus_seconds(SKEW_S) < pause.to
        };
        let Some(index) = self.pauses.iter().rposition(has_just_begun) else { return Cow::Borrowed(self) };
        let mut shortened = self.clone();
        Arc::make_mut(&mut shortened.pauses)[index].from = date;
        Cow::Owned(shortened)
    }

    /// Applies a change.
    pub fn change(&mut self, change: PauseChange) {
        let pauses = Arc::make_mut(&mut self.pauses);
        match change {
            PauseChange::Add(added) if added.from < added.to => {
                let start = pauses.partition_point(|pause| pause.to < added.from);
                let end = pauses.partition_point(|pause| pause.from <= added.to);
                let merged = pauses.drain(start..end).fold(added, ExpiryPause::spanning);
                pauses.insert(start, merged);
                if pauses.len() > PAUSES_MAX {
                    let oldest = pauses.remove(0);
                    pauses[0].from.nanoseconds -= oldest.nanoseconds();
                }
            }
            PauseChange::Remove(removed) if pauses.last().is_some_and(|last| last.to == removed.to) => {
                pauses.retain(|pause| pause.from < removed.from);
                if let Some(last) = pauses.last_mut() {
                    last.to = last.to.min(removed.from);
                }
            }
            PauseChange::Add(_) | PauseChange::Remove(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{any, prop, prop_assert, prop_assert_eq, proptest};

    use super::*;

    fn at(seconds: u64) -> Timestamp {
        Timestamp::default().plus_seconds(seconds)
    }

    fn pause(from: u64, to: u64) -> ExpiryPause {
        ExpiryPause { from: at(from), to: at(to) }
    }

    #[test]
    fn a_removal_is_ignored_after_another_step_forward() {
        let mut time = RunningTime::default();
        time.change(PauseChange::Add(pause(10, 500)));
        time.change(PauseChange::Remove(pause(20, 400)));
        assert_eq!(time.deadline(at(5), 10), at(505));
        time.change(PauseChange::Remove(pause(20, 500)));
        assert_eq!(time.deadline(at(5), 10), at(25));
    }

    #[test]
    fn the_limit_on_pauses_makes_nothing_older_and_does_not_move_the_present() {
        let mut time = RunningTime::default();
        let days = 2 * PAUSES_MAX as u64;
        (0..days).for_each(|day| time.change(PauseChange::Add(pause(24 * day + 8, 24 * day + 24))));
        assert_eq!(time.pauses().len(), PAUSES_MAX);
        assert_eq!(time.at(at(24 * days)), RunningInstant(0).plus_seconds(8 * days as u32));
        let exact = |day: u64| RunningInstant(0).plus_seconds(8 * day as u32 + 4);
        assert!((0..days).all(|day| time.at(at(24 * day + 4)) >= exact(day)));
    }

    proptest! {
        #[test]
        fn a_deadline_counts_exactly_the_seconds_outside_of_pauses(
            changes in prop::collection::vec((any::<bool>(), 0..100_u64, 0..100_u64), 0..8),
            start in 0..100_u64,
            seconds in 1..50_u32,
        ) {
            let (mut time, mut is_paused) = (RunningTime::default(), [false; 200]);
            for (adds, from, to) in changes {
                if adds {
                    time.change(PauseChange::Add(pause(from, to)));
                    (from..to).for_each(|second| is_paused[second as usize] = true);
                } else if let Some(&last) = time.pauses().last() {
                    time.change(PauseChange::Remove(ExpiryPause { from: at(from), ..last }));
                    is_paused[from as usize..].fill(false);
                }
            }
            prop_assert!(time.pauses().is_sorted_by(|first, second| first.to < second.from));
            let last_counted = (start..).filter(|second| !is_paused[*second as usize]).nth(seconds as usize - 1);
            prop_assert_eq!(Some(time.deadline(at(start), seconds)), last_counted.map(|second| at(second + 1)));
        }
    }
}

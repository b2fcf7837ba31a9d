//! Tells occasional publishers, whose messages can wait for a group commit, from those that waiting would slow down.

use crate::domain::timestamp::Timestamp;
use crate::store::Urgency;

/// A publisher is occasional if its reports are this far apart on average, in bursts of at most [`BURST`].
/// The gap exceeds the longest commit interval, so that waiting cannot make a fast publisher look occasional.
const GAP_MS: u16 = 80;
const BURST: u16 = 4;
/// A *report* is the durable messages that arrive within this time of the first, such as one for each sensor.
const REPORT_US: u32 = 2_000;
/// Each further message counts like a report. So a client that fills the common window of 20 messages does not wait.
const REPORT_MESSAGES_MAX: u8 = 16;

/// A leaky bucket of one connection's reports.
#[derive(Debug, Default)]
pub struct PublishPace {
    /// When the latest report began. The time wraps, which at worst commits one report early.
    report_at_us: u32,
    /// The level of the bucket at that time.
    level_ms: u16,
    report_messages: u8,
    is_fast: bool,
}

impl PublishPace {
    /// Counts a message, and returns how soon the message must be committed.
    pub fn urgency(&mut self, now: Timestamp) -> Urgency {
        let now_us = (now.nanoseconds / 1_000) as u32;
        let elapsed_us = now_us.wrapping_sub(self.report_at_us);
        if elapsed_us > REPORT_US {
            self.level_ms = u32::from(self.level_ms).saturating_sub(elapsed_us / 1_000) as u16;
            (self.report_at_us, self.report_messages) = (now_us, 0);
        }
        self.report_messages = self.report_messages.saturating_add(1);
        if !(2..=REPORT_MESSAGES_MAX).contains(&self.report_messages) {
            let level_ms = self.level_ms + GAP_MS;
            (self.level_ms, self.is_fast) = (level_ms.min(BURST * GAP_MS), level_ms > BURST * GAP_MS);
        }
        if self.is_fast { Urgency::Immediate } else { Urgency::Deferrable }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many messages may wait, of 50 reports with `values` messages each.
    fn deferrable(gap_ms: u64, values: u64) -> usize {
        let mut pace = PublishPace::default();
        // The microseconds wrap after the second report.
        let start_us = (1 << 32) - 1_500 * gap_ms - 1;
        let times = (0..50 * values).map(|it| start_us + it / values * gap_ms * 1_000 + it % values * 50);
        times
            .filter(|us| pace.urgency(Timestamp::from_nanoseconds(us * 1_000)) == Urgency::Deferrable)
            .count()
    }

    #[test]
    fn only_the_first_messages_of_a_fast_publisher_are_deferrable() {
        for (gap_ms, expected) in [(0, 19), (1, 12), (3, 4), (15, 4), (100, 50)] {
            assert_eq!(deferrable(gap_ms, 1), expected, "{gap_ms} ms");
        }
    }

    /// A report of five or more values forced a commit.
    #[test]
    fn an_occasional_report_is_deferrable_as_a_whole() {
        for values in [4, 5, 8, 16] {
            assert_eq!(deferrable(100, values), 50 * values as usize);
            assert_eq!(deferrable(15, values), 4 * values as usize, "a gateway with a small window is fast");
        }
    }

    #[test]
    fn a_gateway_that_fills_a_window_of_twenty_never_waits() {
        assert_eq!(deferrable(1_000, 20), 50 * 19, "the last message commits the others");
        assert_eq!(deferrable(5, 20), 19);
    }
}

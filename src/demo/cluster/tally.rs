//! What the meters and their backend count around a failover.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::demo::DemoError;

pub const METERS: usize = 6;

/// The payload of a meter. Meters are numbered from 1, and the readings of each from 0.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Reading {
    pub meter: usize,
    pub reading: u32,
}

/// One reading number for each meter.
pub type ReadingNumbers = [u32; METERS];

/// The readings since the count began. QoS 1 may deliver a message twice, which counts once.
#[derive(Default)]
pub struct MessageTally {
    starts: ReadingNumbers,
    acknowledged: ReadingNumbers,
    received: BTreeSet<Reading>,
    longest_pause: Duration,
}

impl MessageTally {
    /// Records the PUBACK of a meter's next reading, which took `pause` from the first attempt.
    pub fn acknowledge(&mut self, meter: usize, pause: Duration) {
        self.acknowledged[meter - 1] += 1;
        self.longest_pause = self.longest_pause.max(pause);
    }

    pub fn receive(&mut self, reading: Reading) {
        if (1..=METERS).contains(&reading.meter) {
            self.received.insert(reading);
        }
    }

    /// How many readings of each meter were ever acknowledged.
    pub fn acknowledged(&self) -> ReadingNumbers {
        self.acknowledged
    }

    /// Counts the readings below `ends`, which is an earlier result of [`Self::acknowledged`].
    pub fn count(&self, ends: ReadingNumbers) -> MessageCount {
        let is_counted =
            |it: &&Reading| (self.starts[it.meter - 1]..ends[it.meter - 1]).contains(&it.reading);
        MessageCount {
            acknowledged: self.starts.iter().zip(ends).map(|(start, end)| (*start..end).len()).sum(),
            received: self.received.iter().filter(is_counted).count(),
            longest_pause: self.longest_pause,
        }
    }

    /// Forgets the readings below `starts`.
    pub fn restart_at(&mut self, starts: ReadingNumbers) {
        self.received.retain(|it| it.reading >= starts[it.meter - 1]);
        (self.starts, self.longest_pause) = (starts, Duration::ZERO);
    }
}

/// The result of one count.
pub struct MessageCount {
    acknowledged: usize,
    /// The acknowledged messages that the backend has received.
    received: usize,
    /// The longest time from a meter's first attempt to the PUBACK, including any reconnects.
    longest_pause: Duration,
}

impl MessageCount {
    pub fn lost(&self) -> usize {
        self.acknowledged - self.received
    }

    /// Fails if a message is missing.
    pub fn verdict(&self) -> Result<(), DemoError> {
        match self.lost() {
            0 => Ok(()),
            lost => Err(DemoError::Lost(lost)),
        }
    }
}

impl fmt::Display for MessageCount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { acknowledged, received, longest_pause } = self;
        let (lost, pause_s) = (self.lost(), longest_pause.as_secs_f64());
        write!(
            f,
            "{acknowledged} acknowledged, {received} received, {lost} lost; longest pause {pause_s:.1} s"
        )
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn receive(tally: &mut MessageTally, readings: &[(usize, u32)]) {
        readings.iter().for_each(|&(meter, reading)| tally.receive(Reading { meter, reading }));
    }

    #[test]
    fn duplicates_and_other_messages_do_not_hide_a_loss() {
        let mut tally = MessageTally::default();
        tally.acknowledge(1, Duration::from_millis(2500));
        tally.acknowledge(1, Duration::ZERO);
        receive(&mut tally, &[(1, 0), (1, 0), (1, 2), (2, 0), (0, 0), (99, 1)]);
        let count = tally.count(tally.acknowledged());
        assert_eq!(count.to_string(), "2 acknowledged, 1 received, 1 lost; longest pause 2.5 s");
        assert_matches!(count.verdict(), Err(DemoError::Lost(1)));
        receive(&mut tally, &[(1, 1)]);
        assert!(tally.count(tally.acknowledged()).verdict().is_ok());
    }

    #[test]
    fn a_restart_keeps_a_reading_that_arrived_before_its_puback() {
        let mut tally = MessageTally::default();
        tally.acknowledge(1, Duration::from_secs(2));
        receive(&mut tally, &[(1, 0), (1, 1)]);
        tally.restart_at(tally.acknowledged());
        tally.acknowledge(1, Duration::ZERO);
        // A redelivery from before the restart.
        receive(&mut tally, &[(1, 0)]);
        let count = tally.count(tally.acknowledged());
        assert_eq!(count.to_string(), "1 acknowledged, 1 received, 0 lost; longest pause 0.0 s");
    }
}

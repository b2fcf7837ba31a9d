//! What the clients count during the failover.

use std::collections::HashSet;
use std::time::Duration;

use crate::demo::DemoError;

/// Messages by their unique payloads. QoS 1 may deliver a message twice, which counts once.
#[derive(Default)]
pub struct MessageTally {
    pub acknowledged: HashSet<String>,
    pub received: HashSet<String>,
    /// The longest time from a device's first attempt to the PUBACK, including any reconnects.
    pub longest_pause: Duration,
}

impl MessageTally {
    /// The number of acknowledged messages that the backend has not received.
    pub fn missing(&self) -> usize {
        self.acknowledged.difference(&self.received).count()
    }

    pub fn summary(&self) -> String {
        let (acknowledged, received, lost) = (self.acknowledged.len(), self.received.len(), self.missing());
        let pause_s = self.longest_pause.as_secs_f64();
        format!("{acknowledged} acknowledged, {received} received, {lost} lost; longest pause {pause_s:.1} s")
    }

    /// Fails if a message is missing.
    pub fn verdict(&self) -> Result<(), DemoError> {
        match self.missing() {
            0 => Ok(()),
            lost => Err(DemoError::Lost(lost)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duplicates_and_other_messages_do_not_hide_a_loss() {
        let mut tally = MessageTally::default();
        tally.acknowledged.extend(["a", "b"].map(String::from));
        tally.received.extend(["a", "a", "c"].map(String::from));
        assert!(tally.summary().starts_with("2 acknowledged, 2 received, 1 lost"));
        assert!(matches!(tally.verdict(), Err(DemoError::Lost(1))));
        tally.received.insert("b".into());
        assert!(tally.verdict().is_ok());
    }
}

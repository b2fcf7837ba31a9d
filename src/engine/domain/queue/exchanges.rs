//! What a queue has on record beside its head: acknowledgements out of order, and QoS 2 in both directions.
//!
//! Most queues never have any of it, so it is kept apart from what every queue has.

use std::ops::Range;

use rangemap::RangeSet;

use super::once::{Seen, Serials};
use super::{IDENTIFIERS, QueuePosition};

/// The exchanges of one queue that are not over.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Exchanges {
    /// Messages from the head on that have had their PUBACK or PUBCOMP.
    pub acknowledged: RangeSet<QueuePosition>,
    /// Those that have had their PUBREC. Neither kind is ever sent again.
    pub received: RangeSet<QueuePosition>,
    /// Whether the queue has ever had a message with QoS 2.
    pub has_exactly_once: bool,
    /// The numbers of dropped messages that may have been sent with QoS 2. Without a PUBREL the client would take the
    /// next message with such a packet identifier for a repetition.
    pub abandoned: Range<u64>,
    /// Of what the session publishes with QoS 2.
    pub serials: Serials,
    /// Which of those this partition has had.
    pub seen: Seen,
    /// The partition of the session, once there is something in `seen`. In any other the queue exists for that alone.
    pub home: Option<u16>,
}

impl Exchanges {
    /// The messages that are acknowledged although they are still in the queue, and their bytes.
    pub fn acknowledged_size(&self) -> (u64, u64) {
        self.acknowledged.iter().fold((0, 0), |(messages, bytes), Range { start, end }| {
            (messages + end.number - start.number, bytes + end.offset.saturating_sub(start.offset))
        })
    }

    /// Messages with these numbers are dropped, and may have been sent.
    pub(super) fn abandon(&mut self, numbers: Range<u64>) {
        if self.has_exactly_once && !numbers.is_empty() {
            let start = if self.abandoned.is_empty() { numbers.start } else { self.abandoned.start };
            self.abandoned = start..numbers.end.min(start + IDENTIFIERS);
        }
    }

    /// The client has completed all messages below this number.
    pub(super) fn complete(&mut self, number: u64) {
        let rest = self.abandoned.start.max(number)..self.abandoned.end;
        self.abandoned = if rest.is_empty() { 0..0 } else { rest };
    }
}

//! The metadata of a message in an output's queue, and the generation of unique message IDs.

use std::sync::atomic::{AtomicU64, Ordering};

use smol_str::SmolStr;

use crate::domain::id::DeviceId;
use crate::domain::timestamp::Timestamp;

/// A clock this far behind the last ID is assumed to have been set back, and IDs restart from that clock.
const BEHIND_MAX_NS: u64 = 1_000_000_000;
/// The minimum gap between the timestamps of one [`MessageIdSource`]. PostgreSQL rounds to microseconds, ties to even,
/// so a gap of exactly one microsecond would not keep a (device, time) key unique.
const STEP_NS: u64 = 1001;

/// Set in the ID suffix of a [`MessageIdSource::Partition`].
const PARTITION_BIT: u8 = 0x80;

/// Identifies a message and its publisher.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Envelope {
    /// The client ID of the publisher. Empty unless an output of the space reads it.
    pub client_id: SmolStr,
    /// The publishing device, or the device that a lifecycle event is about.
    pub device: Option<DeviceId>,
    /// The last byte of the message ID. The rest of the ID is the message's timestamp (U-I1).
    pub suffix: u8,
    /// The append position. Unlike the queue position it never changes, so a target can use it to detect duplicates.
    pub place: AppendPosition,
    /// Set only for dead letters.
    pub failure: Option<Box<DeadLetterCause>>,
}

impl Envelope {
    /// Whether the message came through the catalog's spool, as every stored state does.
    pub const fn is_from_spool(&self) -> bool {
        self.suffix & PARTITION_BIT != 0
    }
}

/// Where a message was appended to its queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct AppendPosition {
    /// Changes with each leader from format 4 on, and with a restore. Numbers of different terms have no order.
    pub term: u64,
    /// Grows within a term.
    pub number: u64,
}

/// A term that is never 0. The time lets a target delete the oldest terms, and the random bits keep terms apart on a
/// machine whose clock starts from the same value after each boot.
pub fn new_term(now: Timestamp, random: u32) -> u64 {
    (now.nanoseconds ^ u64::from(random)).max(1)
}

/// Why a message became a dead letter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeadLetterCause {
    pub at: Timestamp,
    /// The error from the target or from an expression.
    pub error: SmolStr,
    /// Whether this is an inbound message that a bridge could not publish.
    pub is_received: bool,
}

/// The generator of a message ID. Each generator has its own ID suffix.
#[derive(Debug, Clone, Copy)]
pub enum MessageIdSource {
    /// The node that has accepted the message.
    Node(u32),
    /// The partition leader that read the message from the catalog's spool.
    Partition(u16),
}

/// Keeps the IDs of one [`MessageIdSource`] unique by never issuing the same timestamp twice.
#[derive(Debug, Default)]
pub struct MessageIdGenerator(AtomicU64);

impl MessageIdGenerator {
    /// The time and the envelope of a message that was accepted `at`.
    pub fn next(
        &self,
        author: MessageIdSource,
        at: Timestamp,
        device: Option<&DeviceId>,
    ) -> (Timestamp, Envelope) {
        let after = |last: u64| match last.checked_sub(at.nanoseconds) {
            Some(BEHIND_MAX_NS..) => at.nanoseconds,
            // Above a million messages a second, full steps would run ahead until the clock seemed set back.
            Some(ahead) if ahead > BEHIND_MAX_NS / 10 * 9 => last + 1,
            _ if last == 0 => at.nanoseconds,
            _ => at.nanoseconds.max(last + STEP_NS),
        };
        let last = self.0.update(Ordering::Relaxed, Ordering::Relaxed, after);
        let suffix = match author {
            // Subtract 1, so that a single node has the suffix `00`, as in Yandex IoT Core.
            MessageIdSource::Node(node) => node.wrapping_sub(1) as u8 & !PARTITION_BIT,
            MessageIdSource::Partition(partition) => partition as u8 | PARTITION_BIT,
        };
        (
            Timestamp::from_nanoseconds(after(last)),
            Envelope { device: device.cloned(), suffix, ..Envelope::default() },
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_microsecond_is_given_twice_and_a_wrong_clock_is_soon_forgotten() {
        let mint = MessageIdGenerator::default();
        let next =
            |at| mint.next(MessageIdSource::Node(1), Timestamp::from_nanoseconds(at), None).0.nanoseconds;
        assert_eq!(
            [50, 50, 49, 2100, 9000, 1 << 60, 70].map(next),
            [50, 1051, 2052, 3053, 9000, 1 << 60, 70]
        );
    }
}

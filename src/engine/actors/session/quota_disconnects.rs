//! Keeps a message that exceeds a quota from putting its MQTT 3.1.1 publisher into a reconnect loop.
//!
//! Closing the connection is the only way to tell such a client that a message was refused, so a new message over a
//! quota always closes it. Most libraries then retransmit the message, even in a clean session, and some do not set
//! DUP. Only that retransmission is acknowledged, dropped and logged. A command is also stored as failed.

use std::collections::HashSet;
use std::hash::{BuildHasher as _, RandomState};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::mqtt::packet::publish::PublishRef;

/// A refusal is remembered for at least this long, which exceeds the reconnect backoff of common libraries.
const PERIOD: Duration = Duration::from_mins(5);

/// Refusals per period. At the limit the period ends early, which can cost a client one more disconnect.
const REFUSALS_MAX: usize = 100_000;

/// One transmission of a message.
#[derive(Clone, Copy)]
pub struct PublishAttempt {
    /// The same for all transmissions. `None` without a client ID, because such clients cannot be told apart.
    digest: Option<u64>,
    dup: bool,
}

/// The messages that have recently closed a connection to this node, and have not been retransmitted.
#[derive(Default)]
pub struct QuotaDisconnects {
    hasher: RandomState,
    periods: Mutex<Periods>,
}

#[derive(Default)]
struct Periods {
    since: Option<Instant>,
    current: HashSet<u64>,
    previous: HashSet<u64>,
}

impl QuotaDisconnects {
    /// Identifies a PUBLISH that may be refused after its packet is gone.
    pub fn attempt(&self, username: &str, client_id: &str, packet: &PublishRef<'_>) -> PublishAttempt {
        let message = (username, client_id, packet.packet_identifier, packet.topic, packet.payload);
        PublishAttempt {
            digest: (!client_id.is_empty()).then(|| self.hasher.hash_one(message)),
            dup: packet.dup,
        }
    }

    /// Records a refusal, and returns whether the message is a retransmission.
    pub fn note_refusal(&self, now: Instant, attempt: PublishAttempt) -> bool {
        let Some(digest) = attempt.digest else { return attempt.dup };
        let periods = &mut *self.periods.lock();
        let age = now.saturating_duration_since(*periods.since.get_or_insert(now));
        if age >= PERIOD || periods.current.len() >= REFUSALS_MAX {
            let ended = std::mem::take(&mut periods.current);
            periods.previous = if age < 2 * PERIOD { ended } else { HashSet::new() };
            periods.since = Some(now);
        }
        // The acknowledgement frees the packet ID, so an identical later message is a new one.
        let is_retransmission =
            periods.current.remove(&digest) || periods.previous.remove(&digest) || attempt.dup;
        if !is_retransmission {
            periods.current.insert(digest);
        }
        is_retransmission
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_is_remembered_until_its_retransmission_or_for_a_limited_time() {
        let (disconnects, start) = (QuotaDisconnects::default(), crate::clock::monotonic());
        let refuse = |periods: u32, digest, dup| {
            disconnects.note_refusal(start + periods * PERIOD, PublishAttempt { digest, dup })
        };
        assert_eq!([false, false, true].map(|dup| refuse(0, None, dup)), [false, false, true]);
        assert_eq!([false, true, false].map(|dup| refuse(0, Some(1), dup)), [false, true, false]);
        assert_eq!([0, 1, 1, 3].map(|periods| refuse(periods, Some(2), false)), [false, true, false, false]);
    }
}

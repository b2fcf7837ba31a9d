//! Facts about a device's persistent sessions and queued commands, which are reported in addition to the finding.

use std::cmp::Reverse;

use rookery_engine::domain::timestamp::Timestamp;

/// Maximum sessions to describe individually. The rest are only counted.
const NAMED_MAX: usize = 3;

/// One persistent session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PersistentSessionFacts {
    pub client_id: String,
    pub is_offline: bool,
    /// When the session expires unless its client reconnects; `None` if it does not expire.
    pub expires_at: Option<Timestamp>,
    /// `None` if the queue's partition does not respond.
    pub queue: Option<QueueFacts>,
}

/// The commands queued for a device.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WaitingCommands {
    pub count: usize,
    /// The reason for the first command in the queue.
    pub obstacle: CommandObstacle,
}

/// Why a command is still queued.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CommandObstacle {
    /// The device is offline.
    Offline,
    /// The device has not subscribed to this topic.
    Unsubscribed(String),
    /// The payload, of this many bytes, exceeds the client's Maximum Packet Size.
    TooLarge(usize),
    /// Several connections have ended without acknowledging the command.
    Unacknowledged {
        /// The device's ID.
        device: String,
        /// The command's ID.
        command: String,
        /// The number of connections on which the command was sent.
        attempts: u32,
    },
}

/// The statistics of a session's queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct QueueFacts {
    /// The number of queued messages.
    pub waiting: u64,
    /// The number of dropped messages, and the time of the latest drop.
    pub dropped: Option<(u64, Timestamp)>,
}

/// The sessions to describe, largest backlog first, and the number of further ones. Connected sessions without drops
/// are omitted.
pub(super) fn notable(sessions: &[PersistentSessionFacts]) -> (Vec<&PersistentSessionFacts>, usize) {
    let is_notable =
        |it: &&PersistentSessionFacts| it.is_offline || it.queue.is_none_or(|queue| queue.dropped.is_some());
    let mut named: Vec<_> = sessions.iter().filter(is_notable).collect();
    named.sort_by_key(|it| Reverse(it.queue.map(|queue| queue.waiting)));
    let more = named.len().saturating_sub(NAMED_MAX);
    named.truncate(NAMED_MAX);
    (named, more)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::diagnosis::language::{Language, with_sessions};
    use crate::diagnosis::words::Words;

    #[test]
    fn a_session_is_reported_if_offline_unreachable_or_dropping_messages() {
        let session = |is_offline, queue| PersistentSessionFacts {
            client_id: "a".into(),
            is_offline,
            expires_at: None,
            queue,
        };
        let said = |sessions: &[PersistentSessionFacts], language| {
            with_sessions(Words::new("So.", ""), sessions, language)
        };
        let (calm, lossy) =
            (QueueFacts::default(), QueueFacts { waiting: 1, dropped: Some((2, Timestamp::default())) });
        for language in [Language::English, Language::Russian] {
            assert_eq!(said(&[session(false, Some(calm))], language), Words::new("So.", ""));
            assert!(said(&[session(false, Some(lossy))], language).advice.contains("device_queue"));
            assert!(said(&[session(true, None)], language).advice.contains("rookery partition list"));
        }
        let many = said(&vec![session(true, Some(lossy)); 5], Language::English);
        assert_eq!(many.sentence.matches("1 message is queued; 2 were dropped").count(), 3, "{many:?}");
        assert!(
            many.sentence.ends_with("Sessions not shown: 2.")
                && many.advice.matches("device_queue").count() == 1
        );
    }
}

//! A feed: one queue on its way to one connection.
//!
//! A pure machine. It takes pages of the queue, hands out packet identifiers, and says how far the client has
//! acknowledged. It keeps no message that it has sent: the queue has those, and the next connection gets them again.

use std::collections::VecDeque;
use std::sync::Arc;

use super::command::NewHead;
use super::message::QueuedMessage;
use super::{QueuePosition, SPAN};

/// A message's packet identifier follows from its number, so every node repeats it with the same (MQTT-4.4.0-1).
const IDENTIFIERS: u64 = 32_768;

/// The first page is small, because a whole fleet may wake at once. Pages grow while the client takes them.
const PAGE_BYTES_MIN: u32 = 8 * 1024;
const PAGE_BYTES_MAX: u32 = 256 * 1024;

/// Consecutive messages of a queue.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct QueuePage {
    /// Where the first is.
    pub first: QueuePosition,
    /// The messages.
    pub messages: Vec<Arc<QueuedMessage>>,
    /// Those with lower numbers may have been sent to an earlier connection.
    pub sent: u64,
}

/// The next message of a feed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NextMessage {
    /// The message.
    pub message: Arc<QueuedMessage>,
    /// Its packet identifier.
    pub packet_identifier: u16,
    /// Whether it may have been sent before.
    pub is_repeated: bool,
}

#[derive(Debug)]
struct Sent {
    /// The place after it.
    after: NewHead,
    is_open: bool,
}

/// One queue for one connection.
#[derive(Debug, Default)]
pub struct Feed {
    /// The place of the first that waits; `None` before the first page.
    next: Option<QueuePosition>,
    waiting: VecDeque<Arc<QueuedMessage>>,
    waiting_bytes: usize,
    /// From the first that is not acknowledged on.
    sent: VecDeque<Sent>,
    open: usize,
    repeated_below: u64,
    sent_below: u64,
    page_bytes: u32,
    /// The number up to which acknowledgements were last reported without delay.
    hurried: u64,
}

/// The client has acknowledged all before a place.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FeedProgress {
    /// The place.
    pub head: NewHead,
    /// Whether the feed stops soon unless the queue is told.
    pub is_urgent: bool,
}

impl Feed {
    /// From where to ask for the next page, and for how many bytes; `None` while messages wait. With `is_tight` memory
    /// is short.
    pub fn wanted(&self, is_tight: bool) -> Option<(Option<QueuePosition>, u32)> {
        let bytes = if is_tight { PAGE_BYTES_MIN } else { self.page_bytes.max(PAGE_BYTES_MIN) };
        self.waiting.is_empty().then_some((self.next, bytes))
    }

    /// Takes the page that was asked for. It begins later if the queue has dropped messages meanwhile.
    pub fn take(&mut self, page: QueuePage) {
        if self.next.is_none() {
            self.hurried = page.first.number;
        }
        (self.next, self.repeated_below) = (Some(page.first), page.sent);
        self.waiting_bytes = page.messages.iter().map(|message| message.bytes()).sum();
        self.waiting = page.messages.into();
        self.page_bytes = u32::try_from(2 * self.waiting_bytes).unwrap_or(u32::MAX).min(PAGE_BYTES_MAX);
    }

    /// The next message, if one waits and the client may have one more than those that it has not acknowledged.
    pub fn peek(&self, in_flight_max: u16) -> Option<NextMessage> {
        let (message, number) = (self.waiting.front()?, self.next?.number);
        let is_free =
            self.sent.front().is_none_or(|first| number + 1 - first.after.position.number < IDENTIFIERS);
        (is_free && self.open < usize::from(in_flight_max)).then(|| NextMessage {
            message: Arc::clone(message),
            packet_identifier: (number % IDENTIFIERS) as u16 + 1,
            is_repeated: number < self.repeated_below,
        })
    }

    /// The next message is dealt with: sent and to be acknowledged if `is_open`, else sent with QoS 0 or left out.
    pub fn advance(&mut self, is_open: bool) -> Option<FeedProgress> {
        let message = self.waiting.pop_front()?;
        let position = self.next?.after(&message);
        (self.next, self.sent_below) = (Some(position), position.number);
        self.waiting_bytes -= message.bytes();
        self.open += usize::from(is_open);
        self.sent.push_back(Sent { after: NewHead { position, oldest_at: message.at }, is_open });
        self.progress()
    }

    /// Takes a PUBACK. One for a message that is not in flight is ignored, as for a clean session.
    pub fn acknowledge(&mut self, packet_identifier: u16) -> Option<FeedProgress> {
        let first = self.sent.front()?.after.position.number;
        let distance = u64::from(packet_identifier).wrapping_sub(first) % IDENTIFIERS;
        let at = self.sent.binary_search_by_key(&(first + distance), |sent| sent.after.position.number).ok();
        let at = at.filter(|_| u64::from(packet_identifier) <= IDENTIFIERS)?;
        self.open -= usize::from(std::mem::take(&mut self.sent[at].is_open));
        self.progress()
    }

    fn progress(&mut self) -> Option<FeedProgress> {
        let head = std::iter::from_fn(|| self.sent.pop_front_if(|sent| !sent.is_open)).last()?.after;
        let is_urgent = head.position.number >= self.hurried + SPAN / 4;
        if is_urgent {
            self.hurried = head.position.number;
        }
        Some(FeedProgress { head, is_urgent })
    }

    /// The number of the first message that this connection was not sent; 0 if it was sent none.
    pub fn sent_below(&self) -> u64 {
        self.sent_below
    }

    /// Messages that are sent and not acknowledged.
    pub fn in_flight_messages(&self) -> usize {
        self.open
    }

    /// The messages that have come and are not sent, and their bytes.
    pub fn waiting(&self) -> (usize, usize) {
        (self.waiting.len(), self.waiting_bytes)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::domain::timestamp::Timestamp;
    use crate::mqtt::qos::QoS;

    fn page(number: u64, count: usize, sent: u64) -> QueuePage {
        let message = QueuedMessage::new(
            Timestamp::default(),
            "t".into(),
            QoS::AtLeastOnce,
            Bytes::new(),
            Bytes::new(),
        );
        QueuePage {
            first: QueuePosition { number, offset: number },
            messages: std::iter::repeat_n(Arc::new(message), count).collect(),
            sent,
        }
    }

    fn send(feed: &mut Feed, in_flight_max: u16) -> Vec<(u16, bool)> {
        let next = || {
            let next = feed.peek(in_flight_max)?;
            assert_eq!(feed.advance(true), None);
            Some((next.packet_identifier, next.is_repeated))
        };
        std::iter::from_fn(next).collect()
    }

    fn head(progress: Option<FeedProgress>) -> Option<u64> {
        progress.map(|progress| progress.head.position.number)
    }

    #[test]
    fn identifiers_follow_the_numbers_and_the_head_waits_for_the_first() {
        let mut feed = Feed::default();
        feed.take(page(32_766, 4, 32_767));
        assert_eq!(send(&mut feed, 3), [(32_767, true), (32_768, false), (1, false)]);
        assert_eq!((feed.wanted(false), feed.sent_below()), (None, 32_769));
        assert_eq!(head(feed.acknowledge(1)), None);
        assert_eq!(send(&mut feed, 3), [(2, false)]);
        for stranger in [1, 9, 32_770, 65_535] {
            assert_eq!((feed.acknowledge(stranger), feed.in_flight_messages()), (None, 3));
        }
        assert_eq!(head(feed.acknowledge(32_767)), Some(32_767));
        assert_eq!(head(feed.acknowledge(32_768)), Some(32_769));
    }

    #[test]
    fn an_identifier_is_not_used_twice_when_the_queue_has_dropped_messages() {
        let mut feed = Feed::default();
        feed.take(page(0, 1, 0));
        assert_eq!(send(&mut feed, 9), [(1, false)]);
        feed.take(page(32_767, 2, 0));
        assert_eq!(send(&mut feed, 9), [(32_768, false)]);
        assert_eq!(head(feed.acknowledge(1)), Some(1));
        assert_eq!(send(&mut feed, 9), [(1, false)]);
        assert!(feed.acknowledge(32_768).unwrap().is_urgent);
    }
}

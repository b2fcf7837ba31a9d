//! A feed: one queue on its way to one connection.
//!
//! A pure machine. It takes pages of the queue, hands out packet identifiers, and says how far the client has
//! acknowledged. It keeps no message that it has sent: the queue has those, and the next connection gets them again.
//!
//! With QoS 2, PUBREL lets the client forget a message, so no connection may send that again. Therefore PUBREL waits
//! until the PUBREC is on record.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use rangemap::RangeSet;

use super::command::{NewHead, QueueChange};
use super::exchanges::Exchanges;
use super::message::QueuedMessage;
use super::{IDENTIFIERS, QueuePosition, SPAN};
use crate::domain::timestamp::Timestamp;
use crate::domain::window::{Answer, Unexpected};
use crate::mqtt::qos::QoS;

/// The first page is small, because a whole fleet may wake at once. Pages grow while the client takes them.
pub const PAGE_BYTES_MIN: u32 = 8 * 1024;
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
    /// With the first page of a connection: what earlier ones have left open.
    pub exchanges: Option<Box<Exchanges>>,
}

impl QueuePage {
    /// The place after its last message.
    pub fn end(&self) -> QueuePosition {
        self.messages.iter().fold(self.first, |position, message| position.after(message))
    }

    /// Its messages with their places, except those that its exchanges have as acknowledged.
    pub fn into_unacknowledged(self) -> impl Iterator<Item = (Range<QueuePosition>, Arc<QueuedMessage>)> {
        let (mut next, acknowledged) = (self.first, self.exchanges.unwrap_or_default().acknowledged);
        self.messages.into_iter().filter_map(move |message| {
            let place = next..next.after(&message);
            next = place.end;
            (!acknowledged.contains(&place.start)).then_some((place, message))
        })
    }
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

impl NextMessage {
    /// Whether an exchange with QoS 2 may have begun, which only PUBREL can end.
    pub fn has_begun(&self) -> bool {
        self.is_repeated && self.message.qos == QoS::ExactlyOnce
    }
}

/// What a client is sent next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FeedStep {
    /// This message, after which the caller calls [`Feed::advance`].
    Publish(NextMessage),
    /// A PUBREL, for an exchange that an earlier connection has begun.
    Release(u16),
}

/// What a message that was sent waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    Puback,
    Pubrec,
    /// That its PUBREC is on record.
    Record,
    Pubcomp,
    Over,
}

#[derive(Debug)]
struct Sent {
    position: QueuePosition,
    /// The place after it.
    after: NewHead,
    stage: Stage,
    /// The report that tells the queue of the last answer to it; 0 before that.
    report: u64,
}

/// One queue for one connection.
#[derive(Debug, Default)]
pub struct Feed {
    /// The place of the first that waits; `None` before the first page.
    next: Option<QueuePosition>,
    waiting: VecDeque<Arc<QueuedMessage>>,
    waiting_bytes: usize,
    /// From the first that is not completed on.
    sent: VecDeque<Sent>,
    open: usize,
    repeated_below: u64,
    sent_below: u64,
    page_bytes: u32,
    /// As in the [`Exchanges`] when the connection began.
    acknowledged: RangeSet<QueuePosition>,
    received: RangeSet<QueuePosition>,
    abandoned: Range<u64>,
    /// What the queue is still to be told.
    head: Option<NewHead>,
    has_receipts: bool,
    has_pubrec: bool,
    reported_number: u64,
    reports: u64,
}

/// What a queue is told of its client's answers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FeedReport {
    /// In their order.
    pub changes: Vec<QueueChange>,
    /// If PUBRELs wait for it: what to give [`Feed::recorded`] when it is applied.
    pub awaited: Option<u64>,
}

fn identifier(number: u64) -> u16 {
    (number % IDENTIFIERS) as u16 + 1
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
            self.reported_number = page.first.number;
        }
        if let Some(exchanges) = page.exchanges {
            (self.acknowledged, self.received) = (exchanges.acknowledged, exchanges.received);
            self.abandoned = exchanges.abandoned;
        }
        (self.next, self.repeated_below) = (Some(page.first), page.sent);
        self.waiting_bytes = page.messages.iter().map(|message| message.bytes()).sum();
        self.waiting = page.messages.into();
        self.page_bytes = u32::try_from(2 * self.waiting_bytes).unwrap_or(u32::MAX).min(PAGE_BYTES_MAX);
    }

    /// Whether anything waits to be sent.
    pub fn has_waiting(&self) -> bool {
        !self.waiting.is_empty() || !self.abandoned.is_empty()
    }

    /// The next step, if there is one and the client may have one more open exchange than it has.
    pub fn step(&mut self, in_flight_max: usize) -> Option<FeedStep> {
        while self.open < in_flight_max {
            if let Some(number) = self.abandoned.next() {
                // The queue's head is further, so it will use the number of this place alone.
                let at = |number| QueuePosition { number, offset: 0 };
                let after = NewHead { position: at(number + 1), oldest_at: Timestamp::default() };
                self.push(at(number), after, Stage::Pubcomp);
                return Some(FeedStep::Release(identifier(number)));
            }
            let (message, position) = (self.waiting.front()?, self.next?);
            if self.sent.front().is_some_and(|first| position.number - first.position.number >= IDENTIFIERS) {
                return None;
            }
            let packet_identifier = identifier(position.number);
            if self.acknowledged.contains(&position) {
                self.pass(Stage::Over);
            } else if self.received.contains(&position) {
                self.pass(Stage::Pubcomp);
                return Some(FeedStep::Release(packet_identifier));
            } else {
                let (message, is_repeated) = (Arc::clone(message), position.number < self.repeated_below);
                return Some(FeedStep::Publish(NextMessage { message, packet_identifier, is_repeated }));
            }
        }
        None
    }

    /// The message of the last step is dealt with: sent and to be answered if `is_open`, else sent with QoS 0 or left
    /// out.
    pub fn advance(&mut self, next: &NextMessage, is_open: bool) {
        let stage = match is_open {
            true if next.message.qos == QoS::ExactlyOnce => Stage::Pubrec,
            true => Stage::Puback,
            false if next.has_begun() => Stage::Record,
            false => Stage::Over,
        };
        self.has_pubrec |= stage == Stage::Record;
        self.pass(stage);
    }

    fn pass(&mut self, stage: Stage) {
        let Some((message, position)) = self.waiting.pop_front().zip(self.next) else { return };
        let after = position.after(&message);
        (self.next, self.sent_below) = (Some(after), after.number);
        self.waiting_bytes -= message.bytes();
        self.push(position, NewHead { position: after, oldest_at: message.at }, stage);
    }

    fn push(&mut self, position: QueuePosition, after: NewHead, stage: Stage) {
        self.open += usize::from(stage != Stage::Over);
        self.sent.push_back(Sent { position, after, stage, report: 0 });
        self.move_head();
    }

    fn move_head(&mut self) {
        let completed = std::iter::from_fn(|| self.sent.pop_front_if(|sent| sent.stage == Stage::Over));
        self.head = completed.last().map(|sent| sent.after).or(self.head);
    }

    /// Takes an answer of the client, and returns whether PUBREL is to be sent again. An answer to a message that is
    /// not in flight is ignored. That goes for PUBREC too: the message may be about to be repeated.
    ///
    /// # Errors
    /// [`Unexpected`]; nothing has changed then.
    pub fn answered(&mut self, packet_identifier: u16, answer: Answer) -> Result<bool, Unexpected> {
        let first = self.sent.front().map_or(0, |sent| sent.position.number);
        let distance = u64::from(packet_identifier).wrapping_sub(first + 1) % IDENTIFIERS;
        let at = self.sent.binary_search_by_key(&(first + distance), |sent| sent.position.number).ok();
        let Some(at) = at.filter(|_| u64::from(packet_identifier) <= IDENTIFIERS) else { return Ok(false) };
        let Sent { stage, report, .. } = &mut self.sent[at];
        match (*stage, answer) {
            (Stage::Over, _) | (Stage::Record, Answer::Received) => {}
            (Stage::Pubcomp, Answer::Received) => return Ok(true),
            (Stage::Pubrec, Answer::Received) => (*stage, self.has_pubrec) = (Stage::Record, true),
            (Stage::Puback, Answer::Acknowledged)
            | (Stage::Pubrec, Answer::Refused)
            | (Stage::Pubcomp, Answer::Completed) => {
                (*stage, *report) = (Stage::Over, 0);
                self.open -= 1;
                self.has_receipts |= at > 0;
                self.move_head();
            }
            _ => return Err(Unexpected),
        }
        Ok(false)
    }

    /// Whether there is something to [`Self::report`].
    pub fn has_news(&self) -> bool {
        self.head.is_some() || self.has_receipts || self.has_pubrec
    }

    /// Whether the client waits until the queue is told, or will soon.
    pub fn is_urgent(&self) -> bool {
        self.has_pubrec
            || self.head.is_some_and(|head| head.position.number >= self.reported_number + SPAN / 4)
    }

    /// What the queue has not been told yet.
    pub fn report(&mut self) -> FeedReport {
        let head = self.head.take();
        self.reported_number = head.map_or(self.reported_number, |head| head.position.number);
        self.reports += 1;
        let awaited = std::mem::take(&mut self.has_pubrec).then_some(self.reports);
        let (mut acknowledged, mut received) = (Vec::new(), Vec::<Range<QueuePosition>>::new());
        if std::mem::take(&mut self.has_receipts) || awaited.is_some() {
            let is_new =
                |sent: &&mut Sent| sent.report == 0 && matches!(sent.stage, Stage::Record | Stage::Over);
            for sent in self.sent.iter_mut().filter(is_new) {
                sent.report = self.reports;
                let receipts = if sent.stage == Stage::Over { &mut acknowledged } else { &mut received };
                match receipts.last_mut().filter(|last| last.end == sent.position) {
                    Some(last) => last.end = sent.after.position,
                    None => receipts.push(sent.position..sent.after.position),
                }
            }
        }
        let receipt = (acknowledged.len() + received.len() > 0)
            .then_some(QueueChange::Receipt { acknowledged, received });
        FeedReport { changes: head.map(QueueChange::Progress).into_iter().chain(receipt).collect(), awaited }
    }

    /// A report is applied. Returns the packet identifiers for which PUBREL is to be sent now.
    pub fn recorded(&mut self, report: u64) -> impl Iterator<Item = u16> {
        let is_due =
            move |sent: &&mut Sent| sent.stage == Stage::Record && (1..=report).contains(&sent.report);
        self.sent.iter_mut().filter(is_due).map(|sent| {
            sent.stage = Stage::Pubcomp;
            identifier(sent.position.number)
        })
    }

    /// The number of the first message that this connection was not sent; 0 if it was sent none.
    pub fn sent_below(&self) -> u64 {
        self.sent_below
    }

    /// Messages that are sent and not completed.
    pub fn in_flight_messages(&self) -> usize {
        self.open
    }

    /// The messages that have come and are not sent, and their bytes.
    pub fn waiting(&self) -> (usize, usize) {
        (self.waiting.len(), self.waiting_bytes)
    }
}

#[cfg(test)]
#[path = "feed_tests.rs"]
mod tests;

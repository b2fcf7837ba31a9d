//! A feed delivers one queue to one connection.
//!
//! A feed is a pure state machine. It accepts pages of the queue, assigns packet identifiers, and reports the client's
//! acknowledgements. It does not keep sent messages: the queue redelivers them to the next connection.
//!
//! With QoS 2, PUBREL lets the client forget a message, so no connection may send that message again. PUBREL therefore
//! waits until the partition has committed the PUBREC.

use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use rangemap::RangeSet;
use rookery_thresholds::Threshold;

use super::command::{Discard, NewHead, QueueChange, push_range};
use super::exchanges::Exchanges;
use super::ledger::DropReason;
use super::message::QueuedMessage;
use super::{QueuePosition, READ_AHEAD_MAX, SESSION_IDENTIFIERS};
use crate::domain::timestamp::Timestamp;
use crate::domain::window::{Answer, Unexpected};
use crate::mqtt::qos::QoS;

/// The first page is small, because a whole fleet may reconnect at once. Pages grow while the client keeps up.
pub const PAGE_BYTES_MIN: Threshold<u32> = Threshold::new(8 * 1024, 512);
const PAGE_BYTES_MAX: Threshold<u32> = Threshold::new(256 * 1024, 2048);
/// Progress of this many messages is reported immediately, so that the read-ahead limit does not stall the feed.
const URGENT_PROGRESS: u64 = READ_AHEAD_MAX / 4;
/// A missing PUBCOMP is no longer awaited once the client acknowledges a message this far ahead.
const PUBCOMP_DISTANCE_MAX: u64 = SESSION_IDENTIFIERS / 2;
/// How long a client has to acknowledge a message whose packet identifier is needed again.
const IDENTIFIER_WAIT_S: u64 = 10;
/// The memory of a fetched message beside its content, and of its entry once it is sent.
const MESSAGE_OVERHEAD_BYTES: usize = size_of::<QueuedMessage>() + size_of::<Sent>();
/// The entries of this many sent messages are part of an ordinary connection's memory.
const UNWEIGHED_ENTRIES_MAX: usize = 16;
/// Reports are numbered from 1.
const NOT_REPORTED: u64 = 0;

/// Consecutive messages of a queue.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct QueuePage {
    /// The position of the first message.
    pub first: QueuePosition,
    pub messages: Vec<Arc<QueuedMessage>>,
    /// Messages with lower numbers may have been sent to an earlier connection.
    pub sent: u64,
    /// In the first page of a connection: the exchanges that earlier connections left unfinished. In a later page: the
    /// abandoned exchanges that the page skips.
    pub exchanges: Option<Box<Exchanges>>,
    /// Whether the partition accepts the commands of format 4.
    pub has_ledger: bool,
}

impl QueuePage {
    /// The size of the messages.
    pub fn bytes(&self) -> usize {
        self.messages.iter().map(|message| message.bytes()).sum()
    }

    /// The memory that delivering the page takes. For small messages, that is several times their size.
    pub fn weight(&self) -> usize {
        self.bytes() + self.messages.len() * MESSAGE_OVERHEAD_BYTES
    }

    /// Drops the messages beyond `weight_max`, unless not even the first fits. Returns whether the page fits now.
    pub fn trim(&mut self, weight_max: usize) -> bool {
        let mut weight = 0;
        let fitting = self.messages.iter().take_while(|message| {
            weight += message.bytes() + MESSAGE_OVERHEAD_BYTES;
            weight <= weight_max
        });
        let count = fitting.count();
        if count > 0 {
            self.messages.truncate(count);
            self.messages.shrink_to_fit();
        }
        count == self.messages.len()
    }

    /// The position after the last message.
    pub fn end(&self) -> QueuePosition {
        self.messages.iter().fold(self.first, |position, message| position.after(message))
    }

    /// The unacknowledged messages of the page, with their positions.
    pub fn into_unacknowledged(self) -> impl Iterator<Item = (Range<QueuePosition>, Arc<QueuedMessage>)> {
        let mut next = self.first;
        let acknowledged = self.exchanges.unwrap_or_default().acknowledged;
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
    pub message: Arc<QueuedMessage>,
    /// The packet identifier to send the message with.
    pub packet_identifier: u16,
    /// Whether the message may have been sent before (the DUP flag).
    pub is_repeated: bool,
}

impl NextMessage {
    /// Whether an exchange with QoS 2 may have begun, which only PUBREL can end.
    pub fn has_begun(&self) -> bool {
        self.is_repeated && self.message.qos == QoS::ExactlyOnce
    }
}

/// The next packet to send to a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FeedStep {
    /// A PUBLISH. After sending it, the caller calls [`Feed::advance`] or [`Feed::skip`].
    Publish(NextMessage),
    /// A PUBREL, for an exchange that an earlier connection has begun.
    Release(u16),
}

/// The event that a sent message is waiting for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    Puback,
    Pubrec,
    /// The commit of the message's PUBREC.
    Record,
    Pubcomp,
    Done,
}

#[derive(Debug)]
struct Sent {
    position: QueuePosition,
    /// The position after the message.
    after: NewHead,
    stage: Stage,
    /// The number of the report that carries the client's latest answer, or [`NOT_REPORTED`].
    report: u64,
    /// Whether this connection has sent a PUBLISH with QoS 2 for the message.
    is_exactly_once: bool,
    /// In [`Stage::Pubcomp`]: messages from this number on were sent after the PUBREL.
    released_before: u64,
}

/// The delivery state of one queue for one connection.
#[derive(Debug, Default)]
pub struct Feed {
    /// The position of the first waiting message; `None` before the first page.
    next: Option<QueuePosition>,
    waiting: VecDeque<Arc<QueuedMessage>>,
    waiting_bytes: usize,
    /// Sent messages, starting with the oldest one that is not completed. Of consecutive completed messages, only the
    /// last one outlasts a report.
    sent: VecDeque<Sent>,
    open: usize,
    /// The open exchanges that are [`Sent::is_exactly_once`], and their limit.
    open_exactly_once: usize,
    exactly_once_max: Option<usize>,
    has_ledger: bool,
    /// The identifiers of PUBRECs that arrived while their messages might still be redelivered.
    early_pubrecs: BTreeSet<u16>,
    /// The number of the last open message whose identifier was needed again, and the deadline for its answer.
    blocked_by: Option<(u64, Timestamp)>,
    repeated_below: u64,
    sent_below: u64,
    page_bytes: u32,
    /// Copied from the queue's [`Exchanges`] when the connection attached.
    acknowledged: RangeSet<QueuePosition>,
    received: RangeSet<QueuePosition>,
    abandoned: RangeSet<u64>,
    /// Progress that has not been reported to the queue yet.
    head: Option<NewHead>,
    /// The unreported messages that were completed out of order.
    receipts: u64,
    discards: Vec<Discard>,
    has_pubrec: bool,
    reported_number: u64,
    reports: u64,
}

/// The client's answers, as changes to its queue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FeedReport {
    /// The changes, in order.
    pub changes: Vec<QueueChange>,
    /// Set if PUBRELs wait for this report: the number to pass to [`Feed::recorded`] once the report is applied.
    pub awaited: Option<u64>,
}

fn identifier(number: u64) -> u16 {
    (number % SESSION_IDENTIFIERS) as u16 + 1
}

impl Feed {
    /// A feed with a separate limit for open QoS 2 exchanges.
    pub fn new(exactly_once_max: Option<usize>) -> Self {
        Self { exactly_once_max, ..Self::default() }
    }

    /// See [`QueuePage::has_ledger`].
    pub fn has_ledger(&self) -> bool {
        self.has_ledger
    }

    /// The start and the maximum bytes of the next page to fetch; `None` while fetched messages are waiting.
    pub fn wanted(&self, is_memory_low: bool) -> Option<(Option<QueuePosition>, u32)> {
        let bytes =
            if is_memory_low { PAGE_BYTES_MIN.get() } else { self.page_bytes.max(PAGE_BYTES_MIN.get()) };
        (!self.has_waiting()).then_some((self.next, bytes))
    }

    /// Accepts a fetched page. The page starts later than requested if the queue has dropped messages meanwhile.
    pub fn take(&mut self, page: QueuePage) {
        self.waiting_bytes = page.bytes();
        if self.next.is_none() {
            self.reported_number = page.first.number;
        }
        if let Some(exchanges) = page.exchanges {
            self.acknowledged.extend(exchanges.acknowledged);
            self.received.extend(exchanges.received);
            self.abandoned = exchanges.abandoned;
            // A later page lists the rest when it skips them.
            self.abandoned.remove(page.first.number..u64::MAX);
        }
        self.has_ledger = page.has_ledger;
        self.next = Some(page.first);
        self.repeated_below = page.sent;
        self.waiting = page.messages.into();
        self.page_bytes = u32::try_from(2 * self.waiting_bytes).unwrap_or(u32::MAX).min(PAGE_BYTES_MAX.get());
    }

    /// Whether anything waits to be sent.
    pub fn has_waiting(&self) -> bool {
        !self.waiting.is_empty() || !self.abandoned.is_empty()
    }

    /// Whether all messages that an earlier connection may have sent have been dealt with.
    fn has_caught_up(&self) -> bool {
        self.next.is_some_and(|next| next.number >= self.repeated_below) && self.abandoned.is_empty()
    }

    /// Whether the next packet's identifier could be confused with that of an open exchange.
    fn lacks_identifier(&self) -> bool {
        let number = self.abandoned.first().map(|range| range.start).or(self.next.map(|next| next.number));
        let first = self.sent.front().map(|sent| sent.position.number);
        number.zip(first).is_some_and(|(number, first)| number >= first + SESSION_IDENTIFIERS)
    }

    /// Whether only a new connection can continue: the client has skipped an acknowledgement, and the packet
    /// identifiers have wrapped around to that message. They also wrap when a full queue drops many messages, so a
    /// client that is only slow gets time to answer. The caller must ask again periodically.
    pub fn needs_reconnect(&mut self, now: Timestamp) -> bool {
        if self.open == self.sent.len() || !self.has_waiting() || !self.lacks_identifier() {
            return false;
        }
        let number = self.sent[0].position.number;
        self.blocked_by = self.blocked_by.filter(|(known, _)| *known == number);
        let (_, deadline) = *self.blocked_by.get_or_insert((number, now.plus_seconds(IDENTIFIER_WAIT_S)));
        deadline <= now
    }

    /// The next packet to send, if there is one and fewer than `in_flight_max` exchanges are open.
    pub fn step(&mut self, in_flight_max: usize) -> Option<FeedStep> {
        if !self.early_pubrecs.is_empty() && self.has_caught_up() {
            return self.early_pubrecs.pop_first().map(FeedStep::Release);
        }
        while self.open < in_flight_max && !self.lacks_identifier() {
            let position = self.next?;
            if let Some(number) = self.abandoned.first().map(|range| range.start) {
                self.abandoned.remove(number..number + 1);
                // All messages from here to `position` have left the queue, so the queue needs no exact offset.
                let at = |number| QueuePosition { number, ..position };
                let after = NewHead { position: at(number + 1), oldest_at: Timestamp::default() };
                self.push(at(number), after, Stage::Pubcomp);
                return Some(FeedStep::Release(identifier(number)));
            }
            let message = self.waiting.front()?;
            let packet_identifier = identifier(position.number);
            if self.acknowledged.contains(&position) {
                self.pass(Stage::Done);
            } else if self.received.contains(&position) {
                self.pass(Stage::Pubcomp);
                return Some(FeedStep::Release(packet_identifier));
            } else if message.qos == QoS::ExactlyOnce && Some(self.open_exactly_once) == self.exactly_once_max
            {
                return None;
            } else {
                let message = Arc::clone(message);
                let is_repeated = position.number < self.repeated_below;
                return Some(FeedStep::Publish(NextMessage { message, packet_identifier, is_repeated }));
            }
        }
        None
    }

    /// Moves past the message of the last step. `is_open` means that the message was sent and needs an answer;
    /// otherwise it was sent with QoS 0 or skipped.
    pub fn advance(&mut self, next: &NextMessage, is_open: bool) {
        let stage = match is_open {
            true if next.message.qos == QoS::ExactlyOnce => Stage::Pubrec,
            true => Stage::Puback,
            false if next.has_begun() => Stage::Record,
            false => Stage::Done,
        };
        self.has_pubrec |= stage == Stage::Record;
        self.pass(stage);
    }

    /// Drops the message of the last step instead of sending it.
    pub fn skip(&mut self, next: &NextMessage, reason: DropReason, now: Timestamp) {
        if let Some(position) = self.next.filter(|_| self.has_ledger) {
            let sent_with = if next.has_begun() { QoS::ExactlyOnce } else { QoS::AtMostOnce };
            Discard::find_or_add(&mut self.discards, reason, now)
                .add(position..position.after(&next.message), sent_with);
        }
        self.advance(next, false);
    }

    /// Counts a message as dropped because the client's answer has an error code. [`Self::answered`] must follow.
    pub fn reject(&mut self, packet_identifier: u16, now: Timestamp) {
        let Some(sent) = self.find(packet_identifier).map(|at| &self.sent[at]) else { return };
        if self.has_ledger && matches!(sent.stage, Stage::Puback | Stage::Pubrec) {
            Discard::find_or_add(&mut self.discards, DropReason::Rejected, now)
                .add(sent.position..sent.after.position, QoS::AtMostOnce);
        }
    }

    fn pass(&mut self, stage: Stage) {
        let Some((message, position)) = self.waiting.pop_front().zip(self.next) else { return };
        let after = position.after(&message);
        self.next = Some(after);
        self.sent_below = after.number;
        self.waiting_bytes -= message.bytes();
        self.push(position, NewHead { position: after, oldest_at: message.at }, stage);
    }

    fn push(&mut self, position: QueuePosition, after: NewHead, stage: Stage) {
        self.open += usize::from(stage != Stage::Done);
        self.receipts += u64::from(stage == Stage::Done && !self.sent.is_empty());
        let is_exactly_once = stage == Stage::Pubrec;
        self.open_exactly_once += usize::from(is_exactly_once);
        if stage != Stage::Done && !self.early_pubrecs.is_empty() {
            self.early_pubrecs.remove(&identifier(position.number));
        }
        let released_before = after.position.number;
        self.sent.push_back(Sent {
            position,
            after,
            stage,
            report: NOT_REPORTED,
            is_exactly_once,
            released_before,
        });
        self.move_head();
    }

    fn move_head(&mut self) {
        let completed = std::iter::from_fn(|| self.sent.pop_front_if(|sent| sent.stage == Stage::Done));
        self.head = completed.last().map(|sent| sent.after).or(self.head);
    }

    /// The index in `sent` of the open exchange with this identifier.
    fn find(&self, packet_identifier: u16) -> Option<usize> {
        let first = self.sent.front()?.position.number;
        let distance = u64::from(packet_identifier).wrapping_sub(first + 1) % SESSION_IDENTIFIERS;
        let at = self.sent.binary_search_by_key(&(first + distance), |sent| sent.position.number).ok()?;
        (u64::from(packet_identifier) <= SESSION_IDENTIFIERS && self.sent[at].stage != Stage::Done)
            .then_some(at)
    }

    /// Handles an answer from the client, and returns whether PUBREL must be sent now. An unknown PUBREC gets its
    /// PUBREL only after all redeliveries, because a redelivery after PUBREL would look like a new message.
    ///
    /// # Errors
    /// [`Unexpected`] if the answer does not fit the message's stage. The feed is then unchanged.
    pub fn answered(&mut self, packet_identifier: u16, answer: Answer) -> Result<bool, Unexpected> {
        let Some(at) = self.find(packet_identifier) else {
            if answer == Answer::Received && !self.has_caught_up() {
                self.early_pubrecs.insert(packet_identifier);
                return Ok(false);
            }
            return Ok(answer == Answer::Received);
        };
        let Sent { stage, position, .. } = &mut self.sent[at];
        match (*stage, answer) {
            (Stage::Record, Answer::Received) => {}
            (Stage::Pubcomp, Answer::Received) => return Ok(true),
            (Stage::Pubrec, Answer::Received) => {
                *stage = Stage::Record;
                self.has_pubrec = true;
            }
            (Stage::Puback, Answer::Acknowledged)
            | (Stage::Pubrec, Answer::Refused)
            | (Stage::Pubcomp, Answer::Completed) => {
                let number = position.number;
                self.complete(at);
                if at > 0 {
                    self.complete_ignored_releases(number);
                }
            }
            _ => return Err(Unexpected),
        }
        Ok(false)
    }

    /// Ends the exchange at this index of `sent`.
    fn complete(&mut self, at: usize) {
        let sent = &mut self.sent[at];
        sent.stage = Stage::Done;
        sent.report = NOT_REPORTED;
        self.open -= 1;
        self.open_exactly_once -= usize::from(sent.is_exactly_once);
        self.receipts += u64::from(at > 0);
        self.move_head();
    }

    /// A restarted client may ignore a PUBREL on every connection, which would stop its session when the identifiers
    /// wrap around. An answer to a message that was sent after the PUBREL proves that the client has read the PUBREL.
    fn complete_ignored_releases(&mut self, answered: u64) {
        while let Some(first) = self.sent.front()
            && first.stage == Stage::Pubcomp
            && answered >= first.released_before.max(first.position.number + PUBCOMP_DISTANCE_MAX)
        {
            self.complete(0);
        }
    }

    /// Whether there is something to [`Self::report`].
    pub fn has_unreported(&self) -> bool {
        self.head.is_some() || self.receipts > 0 || self.has_pubrec
    }

    /// Whether delivery is blocked, or soon will be, until the next report is applied.
    pub fn is_urgent(&self) -> bool {
        self.has_pubrec
            || self.receipts >= URGENT_PROGRESS
            || self.head.is_some_and(|head| head.position.number >= self.reported_number + URGENT_PROGRESS)
    }

    /// Takes the answers that have not been reported to the queue yet.
    pub fn report(&mut self) -> FeedReport {
        let head = self.head.take();
        self.reported_number = head.map_or(self.reported_number, |head| head.position.number);
        self.reports += 1;
        let awaited = std::mem::take(&mut self.has_pubrec).then_some(self.reports);
        let mut acknowledged = Vec::new();
        let mut received = Vec::new();
        if std::mem::take(&mut self.receipts) > 0 || awaited.is_some() {
            let is_new = |sent: &&mut Sent| {
                sent.report == NOT_REPORTED && matches!(sent.stage, Stage::Record | Stage::Done)
            };
            for sent in self.sent.iter_mut().filter(is_new) {
                sent.report = self.reports;
                let receipts = if sent.stage == Stage::Done { &mut acknowledged } else { &mut received };
                push_range(receipts, sent.position..sent.after.position);
            }
            self.forget_completed();
        }
        let receipt = (acknowledged.len() + received.len() > 0)
            .then_some(QueueChange::Receipt { acknowledged, received });
        // Drops go first, or the progress would count their messages as delivered.
        let discards = std::mem::take(&mut self.discards).into_iter().map(QueueChange::from);
        FeedReport {
            changes: discards.chain(head.map(QueueChange::Progress)).chain(receipt).collect(),
            awaited,
        }
    }

    /// Keeps `sent` short while the client leaves an old message open.
    fn forget_completed(&mut self) {
        if self.sent.len() <= 2 * self.open {
            return;
        }
        for sent in std::mem::take(&mut self.sent) {
            self.sent.pop_back_if(|last| last.stage == Stage::Done && sent.stage == Stage::Done);
            self.sent.push_back(sent);
        }
    }

    /// Records that a report is applied. Returns the packet identifiers whose PUBREL can now be sent.
    pub fn recorded(&mut self, report: u64) -> impl Iterator<Item = u16> {
        let is_due =
            move |sent: &&mut Sent| sent.stage == Stage::Record && (1..=report).contains(&sent.report);
        let sent_below = self.sent_below;
        self.sent.iter_mut().filter(is_due).map(move |sent| {
            sent.stage = Stage::Pubcomp;
            sent.released_before = sent_below;
            identifier(sent.position.number)
        })
    }

    /// The number of the first message that was not sent to this connection; 0 if no message was sent.
    pub fn sent_below(&self) -> u64 {
        self.sent_below
    }

    /// Messages that are sent and not completed.
    pub fn in_flight_messages(&self) -> usize {
        self.open
    }

    /// The number and bytes of the messages that are fetched but not sent.
    pub fn waiting(&self) -> (usize, usize) {
        (self.waiting.len(), self.waiting_bytes)
    }

    /// The memory of the waiting messages, and of a long list of sent ones.
    pub fn weight(&self) -> usize {
        let entries = if self.sent.len() > UNWEIGHED_ENTRIES_MAX { self.sent.capacity() } else { 0 };
        // A page ends with the message that fills it, so that is where a broadcast is.
        let shared = self.waiting.back().filter(|message| message.is_large());
        let of_others = shared.map_or(0, |it| it.payload.len() - it.payload.len() / Arc::strong_count(it));
        self.waiting_bytes - of_others
            + self.waiting.len() * MESSAGE_OVERHEAD_BYTES
            + entries * size_of::<Sent>()
    }

    /// Whether the feed holds no more than an ordinary connection does.
    pub fn is_light(&self) -> bool {
        self.weight() == 0
    }

    /// Frees the lists that a finished burst has left empty.
    pub fn shrink(&mut self) {
        if self.waiting.is_empty() && self.sent.len() <= UNWEIGHED_ENTRIES_MAX {
            self.waiting = VecDeque::new();
            self.sent.shrink_to(UNWEIGHED_ENTRIES_MAX);
        }
    }

    /// The number of the oldest message that the client has not completed.
    pub fn first_in_flight(&self) -> Option<u64> {
        self.sent.front().map(|sent| sent.position.number)
    }
}

#[cfg(test)]
#[path = "feed_tests.rs"]
mod tests;

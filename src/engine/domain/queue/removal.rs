//! How messages leave a queue: through [`Queue::deliver`] or [`Queue::drop_messages`].
//!
//! The functions that move the head or mark a message as gone are private to this file, so no other code can remove a
//! message without counting it.

use std::ops::Range;
use std::sync::Arc;

use rangemap::RangeSet;

use super::command::{Discard, NewHead};
use super::ledger::{DropReason, QueueLedger};
use super::state::{Queue, QueueState};
use super::{QueuePosition, QueuedMessage};
use crate::domain::stamp::Stamp;
use crate::domain::timestamp::Timestamp;
use crate::mqtt::qos::QoS;

/// Messages that were delivered.
pub(super) enum DeliveredMessages {
    /// All messages before a position.
    Before(NewHead),
    /// Individual messages of a session.
    OfSession(Vec<Range<QueuePosition>>),
    /// Individual messages of a shared subscription or an output, none of which is older than this time.
    OfSharedSubscription(Vec<Range<QueuePosition>>, Timestamp),
}

impl QueueState {
    fn count_drop(&mut self, messages: u64, reason: DropReason, at: Timestamp) {
        if messages == 0 {
            return;
        }
        if !reason.is_intended() {
            self.dropped += messages;
            self.last_dropped_at = Some(at);
        }
        if let Some(ledger) = &mut self.ledger {
            let drops = ledger.drops.get_or_insert_default();
            drops.counts[reason as usize] += messages;
            drops.last_reason = if reason.is_intended() { drops.last_reason } else { Some(reason) };
        }
    }

    /// Accounts for a message that is dropped instead of appended.
    pub(super) fn count_overflow(&mut self, at: Timestamp) {
        self.ledger.iter_mut().for_each(|ledger| ledger.accepted += 1);
        self.count_drop(1, DropReason::Full, at);
    }

    /// Accounts for a salvage, which has rebuilt the queue without its `lost` unreadable messages.
    pub fn count_salvage(&mut self, lost: u64, at: Timestamp) {
        self.count_drop(lost, DropReason::Damaged, at);
        let waiting = self.messages();
        self.ledger.iter_mut().for_each(|ledger| ledger.rebalance(waiting));
    }

    /// The messages in `ranges` that the client has answered with PUBREC.
    fn received_in(&self, ranges: &[Range<QueuePosition>]) -> Vec<Range<QueuePosition>> {
        let Some(exchanges) = &self.exchanges else { return Vec::new() };
        let ranges: RangeSet<_> = ranges.iter().filter_map(|range| self.within(range)).collect();
        exchanges.received.intersection(&ranges).collect()
    }

    /// Records that the client may still hold the packet identifiers of these QoS 2 messages, which are about to leave.
    fn abandon(&mut self, exactly_once: &[Range<QueuePosition>]) {
        let sent = self.sent_below();
        let waiting = exactly_once.iter().flat_map(|range| self.waiting_in(range));
        let numbers: Vec<_> = waiting.map(|range| range.start.number..range.end.number.min(sent)).collect();
        if let Some(exchanges) = &mut self.exchanges {
            numbers.into_iter().for_each(|numbers| exchanges.abandon(numbers));
        }
    }
}

impl Queue {
    /// Switches the queue to the rules of format 4.
    pub(super) fn open_ledger(&mut self) {
        if self.state.ledger.is_none() {
            self.state.ledger = Some(QueueLedger::opening(self.state.messages(), self.state.dropped));
            self.skip_acknowledged(Timestamp::default());
        }
    }

    /// Removes messages and counts them as delivered.
    pub(super) fn deliver(&mut self, messages: DeliveredMessages) {
        let before = self.state.messages();
        match messages {
            DeliveredMessages::Before(head) => self.move_head(head),
            DeliveredMessages::OfSession(ranges) => self.mark_acknowledged(&ranges),
            DeliveredMessages::OfSharedSubscription(ranges, oldest_at) => {
                self.mark_acknowledged(&ranges);
                self.skip_acknowledged(oldest_at);
            }
        }
        let after = self.state.messages();
        if let Some(ledger) = &mut self.state.ledger {
            ledger.delivered += before - after;
            self.skip_acknowledged(Timestamp::default());
        }
    }

    /// Removes messages and counts them as dropped. Returns how many were still waiting.
    pub(super) fn drop_messages(&mut self, discard: &Discard) -> u64 {
        let has_ledger = self.state.ledger.is_some();
        if has_ledger {
            self.state.abandon(&discard.exactly_once);
            self.deliver(DeliveredMessages::OfSession(self.state.received_in(&discard.ranges)));
        }
        let before = self.state.messages();
        if has_ledger {
            self.remove(&discard.ranges, discard.oldest_at);
        } else if let Some(last) = discard.ranges.last() {
            self.trim_in_format_3(NewHead { position: last.end, oldest_at: discard.oldest_at });
        }
        let dropped = before - self.state.messages();
        self.state.count_drop(dropped, discard.reason, discard.at);
        dropped
    }

    /// Takes a waiting message out of the queue so that it can be appended again. Returns false if the client has
    /// confirmed the message with PUBREC, which makes it delivered instead.
    pub(super) fn take_for_requeue(
        &mut self,
        place: Range<QueuePosition>,
        message: &Arc<QueuedMessage>,
    ) -> bool {
        let place = [place];
        if message.qos == QoS::ExactlyOnce {
            self.state.abandon(&place);
        }
        if !self.state.received_in(&place).is_empty() {
            self.deliver(DeliveredMessages::OfSession(place.into()));
            return false;
        }
        self.remove(&place, message.at);
        // Appending counts the message again.
        self.state.ledger.iter_mut().for_each(|ledger| ledger.accepted -= 1);
        true
    }

    fn remove(&mut self, ranges: &[Range<QueuePosition>], oldest_at: Timestamp) {
        for range in ranges {
            if range.start <= self.state.head {
                self.move_head(NewHead { position: range.end, oldest_at });
            } else {
                self.mark_acknowledged(std::slice::from_ref(range));
            }
            self.skip_acknowledged(oldest_at);
        }
    }

    /// Format 3 drops only from the head, and does not know which of the messages have QoS 2.
    fn trim_in_format_3(&mut self, head: NewHead) {
        let first = self.state.head.number;
        let sent = self.state.sent_below();
        self.move_head(head);
        let end = sent.min(self.state.head.number);
        if let Some(exchanges) = self.state.exchanges.as_mut().filter(|_| first < end) {
            exchanges.abandon(exchanges.abandoned.first().map_or(first, |range| range.start)..end);
        }
        // No connection has ever been attached to the queue of a shared subscription or an output.
        if self.state.connection == Stamp::default() {
            self.skip_acknowledged(head.oldest_at);
        }
    }

    fn mark_acknowledged(&mut self, ranges: &[Range<QueuePosition>]) {
        for range in ranges {
            if let Some(range) = self.state.within(range) {
                self.state.exchanges.get_or_insert_default().acknowledged.insert(range);
            }
        }
    }

    fn move_head(&mut self, NewHead { position, oldest_at }: NewHead) {
        if position.number <= self.state.head.number || position.number > self.state.end.number {
            return;
        }
        self.unsaved.drain(..position.number.saturating_sub(self.first_unsaved()) as usize);
        if let Some(exchanges) = &mut self.state.exchanges {
            exchanges.acknowledged.remove(QueuePosition::default()..position);
            exchanges.received.remove(QueuePosition::default()..position);
        }
        self.state.head = position;
        self.state.oldest_at = self.state.oldest_at.max(oldest_at);
    }

    /// Moves the head to the first message that still waits.
    fn skip_acknowledged(&mut self, oldest_at: Timestamp) {
        let first = self.state.exchanges.as_ref().and_then(|it| it.acknowledged.get(&self.state.head));
        if let Some(position) = first.map(|range| range.end) {
            self.move_head(NewHead { position, oldest_at });
        }
    }
}

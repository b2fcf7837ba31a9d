//! One queue of a partition, and how commands change it.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use super::command::{Backfill, Discard, QueueChange};
use super::exchanges::Exchanges;
use super::ledger::{DropHistory, DropReason, QueueLedger};
use super::message::QueuedMessage;
use super::removal::DeliveredMessages;
use super::{QueuePosition, READ_AHEAD_MAX, SESSION_IDENTIFIERS};
use crate::domain::stamp::Stamp;
use crate::domain::timestamp::Timestamp;
use crate::mqtt::qos::QoS;

/// The maximum number of unfinished backfills per session. Beyond this limit the oldest backfill is abandoned.
const BACKFILLS_MAX: usize = 1024;

/// The value of [`QueueState::term`] until the next message starts a term.
pub(super) const NO_TERM: u64 = 0;

/// The replicated state of a queue, apart from its messages.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct QueueState {
    /// The first message that is not acknowledged.
    pub head: QueuePosition,
    /// The position of the next message to be appended.
    pub end: QueuePosition,
    /// The head was published at this time or later.
    pub oldest_at: Timestamp,
    /// If a catalog has reached this stamp and does not know the queue's owner, the owner has been deleted.
    pub created: Stamp,
    /// The newest connection.
    pub connection: Stamp,
    /// The node of that connection, while the connection is attached.
    pub node: Option<u32>,
    /// Messages with lower numbers may have been sent to an earlier connection.
    pub sent: u64,
    /// Messages dropped for a reason that is not [intended](DropReason::is_intended).
    pub dropped: u64,
    /// The time of the latest such drop.
    pub last_dropped_at: Option<Timestamp>,
    /// Subscriptions that still need stored messages.
    pub backfills: Box<[Backfill]>,
    /// The term of the next envelope. If it is 0, the next message's timestamp starts a new term.
    pub term: u64,
    /// Out-of-order acknowledgements and QoS 2 state, allocated on first use.
    pub exchanges: Option<Box<Exchanges>>,
    /// The accounting of all messages, from format 4 on.
    pub ledger: Option<QueueLedger>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Queue {
    /// Equal on all replicas.
    pub state: QueueState,
    /// The newest messages, which this replica has not saved yet. Outputs share them, so their envelopes are not
    /// [numbered](QueuedMessage::numbered) yet.
    pub unsaved: VecDeque<Arc<QueuedMessage>>,
    /// The messages that this replica has saved.
    pub saved: SavedMessages,
    pub(super) is_changed: bool,
}

/// The messages of a queue that a replica has saved.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct SavedMessages {
    /// The number of the first saved message.
    pub from: u64,
    /// The number after the last saved message.
    pub to: u64,
    /// Whether any of the messages is stored once for several queues.
    pub has_shared: bool,
}

impl QueueState {
    /// Messages that are not acknowledged.
    pub fn messages(&self) -> u64 {
        self.end.number - self.head.number - self.acknowledged_size().0
    }

    /// The bytes of the unacknowledged messages.
    pub fn bytes(&self) -> u64 {
        self.end.offset.saturating_sub(self.head.offset + self.acknowledged_size().1)
    }

    /// Whether the queue has an unacknowledged message at this position.
    pub fn has(&self, place: QueuePosition) -> bool {
        (self.head..self.end).contains(&place)
            && self.exchanges.as_ref().is_none_or(|it| !it.acknowledged.contains(&place))
    }

    /// The number and bytes of the messages that have left the queue, but stay on disk until the head passes them.
    pub fn acknowledged_size(&self) -> (u64, u64) {
        self.exchanges.as_deref().map_or((0, 0), Exchanges::acknowledged_size)
    }

    /// The drops since the queue's ledger was opened.
    pub fn drop_history(&self) -> Option<&DropHistory> {
        self.ledger.as_ref()?.drops.as_deref()
    }

    /// The part of `range` between the head and the end, unless that part is empty.
    pub(super) fn within(&self, range: &Range<QueuePosition>) -> Option<Range<QueuePosition>> {
        Some(range.start.max(self.head)..range.end.min(self.end)).filter(|it| it.start.number < it.end.number)
    }

    /// The runs of waiting messages in `range`, in order.
    pub fn waiting_in(
        &self,
        range: &Range<QueuePosition>,
    ) -> impl Iterator<Item = Range<QueuePosition>> + use<'_> {
        let mut rest = range.clone();
        std::iter::from_fn(move || {
            let within = self.within(&rest)?;
            let run = match &self.exchanges {
                Some(exchanges) => exchanges.acknowledged.gaps(&within).next()?,
                None => within,
            };
            rest.start = run.end;
            Some(run)
        })
    }

    /// The number of the first message that a connection may not be sent yet. From format 4 on, acknowledged messages
    /// do not count toward [`READ_AHEAD_MAX`], but no two messages may share a packet identifier.
    pub fn read_limit(&self) -> u64 {
        let mut limit = self.head.number + READ_AHEAD_MAX;
        if let Some(exchanges) = self.exchanges.as_ref().filter(|_| self.ledger.is_some()) {
            for range in exchanges.acknowledged.iter() {
                if range.start.number >= limit {
                    break;
                }
                limit += range.end.number - range.start.number;
            }
        }
        limit.min(self.head.number + SESSION_IDENTIFIERS).min(self.end.number)
    }

    /// Messages with lower numbers may have been sent, to the present connection or an earlier one.
    pub fn sent_below(&self) -> u64 {
        self.sent.max(if self.node.is_some() { self.read_limit() } else { 0 })
    }

    /// Records, from format 4 on, that the messages with these numbers need no PUBREL.
    fn forget_abandoned(&mut self, numbers: Range<u64>) {
        if let Some(exchanges) = self.exchanges.as_mut().filter(|_| self.ledger.is_some()) {
            exchanges.complete(numbers);
        }
    }

    /// Detaches a connection that has not reported which messages it was sent.
    pub(super) fn lose_connection(&mut self) {
        self.sent = self.sent_below();
        self.node = None;
    }

    fn forget_backfills_of(&mut self, newer: &Backfill) {
        let kept = std::mem::take(&mut self.backfills).into_iter().filter_map(|mut known| {
            known.filters.retain(|filter| known.since > newer.since || !newer.filters.contains(filter));
            (!known.filters.is_empty()).then_some(known)
        });
        self.backfills = kept.collect();
    }
}

impl Queue {
    /// The number of the first message that is not saved.
    pub fn first_unsaved(&self) -> u64 {
        self.state.end.number - self.unsaved.len() as u64
    }

    pub(super) fn append(&mut self, message: &Arc<QueuedMessage>) {
        let state = &mut self.state;
        let was_empty = state.head.number == state.end.number;
        if was_empty {
            state.oldest_at = message.at;
        }
        if let Some(ledger) = &mut state.ledger {
            ledger.accepted += 1;
            ledger.has_expiring = ledger.has_expiring && !was_empty
                || !message.properties.is_empty() && message.expires_at().is_some();
        }
        if message.qos == QoS::ExactlyOnce {
            state.exchanges.get_or_insert_default().has_exactly_once = true;
        }
        let mut message = Arc::clone(message);
        if let Some(term) = message.envelope.as_ref().map(|envelope| envelope.place.term) {
            if state.term == NO_TERM {
                state.term = message.at.nanoseconds;
            }
            if term != state.term {
                Arc::make_mut(&mut message).envelope.iter_mut().for_each(|it| it.place.term = state.term);
            }
        }
        state.end = state.end.after(&message);
        self.unsaved.push_back(message);
    }

    fn drop_history_mut(&mut self) -> &mut DropHistory {
        self.open_ledger();
        self.state.ledger.get_or_insert_default().drops.get_or_insert_default()
    }

    /// A lower bound for the publish time of the head; `None` if the queue is empty.
    pub fn oldest_at(&self) -> Option<Timestamp> {
        match self.first_unsaved() == self.state.head.number {
            true => self.unsaved.front().map(|head| head.at),
            false => Some(self.state.oldest_at),
        }
    }

    pub(super) fn change(&mut self, change: QueueChange, mut dropped: impl FnMut(u64, DropReason)) {
        let state = &mut self.state;
        match change {
            QueueChange::Attach { connection, node } if connection > state.connection => {
                state.lose_connection();
                state.connection = connection;
                state.node = Some(node);
            }
            QueueChange::Detach { connection, sent } if connection >= state.connection => {
                if connection > state.connection {
                    state.lose_connection();
                }
                state.connection = connection;
                state.node = None;
                state.sent = state.sent.max(sent.min(state.end.number));
                state.forget_abandoned(state.sent..u64::MAX);
            }
            QueueChange::Progress(head) => {
                state.exchanges.iter_mut().for_each(|it| it.complete(0..head.position.number));
                self.deliver(DeliveredMessages::Before(head));
            }
            QueueChange::Receipt { acknowledged, received } => {
                for range in &received {
                    if let Some(range) = state.within(range) {
                        state.exchanges.get_or_insert_default().received.insert(range);
                    }
                }
                acknowledged.iter().for_each(|it| state.forget_abandoned(it.start.number..it.end.number));
                self.deliver(DeliveredMessages::OfSession(acknowledged));
            }
            QueueChange::Acknowledge(ranges, oldest_at) => {
                self.deliver(DeliveredMessages::OfSharedSubscription(ranges, oldest_at))
            }
            QueueChange::Receive { connection, first_serial, identifiers }
                if connection == state.connection =>
            {
                state.exchanges.get_or_insert_default().serials.receive(first_serial, &identifiers);
            }
            QueueChange::Release { connection, identifiers } if connection == state.connection => {
                let serials = &mut state.exchanges.get_or_insert_default().serials;
                for identifier in identifiers {
                    serials.release(identifier);
                }
            }
            QueueChange::Fingerprint { identifier, serial, fingerprint } => {
                if let Some(exchanges) = &mut state.exchanges {
                    exchanges.serials.set_fingerprint(identifier, serial, fingerprint);
                }
            }
            QueueChange::Trim(head, reason, at) => {
                dropped(self.drop_messages(&Discard::before(head, reason.into(), at)), reason.into());
            }
            QueueChange::Discard(discard) => {
                self.open_ledger();
                dropped(self.drop_messages(&discard), discard.reason);
            }
            QueueChange::Overflow(at) => {
                state.count_overflow(at);
                dropped(1, DropReason::Full);
            }
            QueueChange::AddMissed(values) => self.drop_history_mut().add_missed(values),
            QueueChange::RemoveMissed(values) => self.drop_history_mut().remove_missed(&values),
            QueueChange::Backfill(backfill) => {
                state.forget_backfills_of(&backfill);
                let abandoned = usize::from(state.backfills.len() == BACKFILLS_MAX);
                state.backfills = std::mem::take(&mut state.backfills)
                    .into_iter()
                    .skip(abandoned)
                    .chain([backfill])
                    .collect();
            }
            QueueChange::EndBackfill(backfill) => state.forget_backfills_of(&backfill),
            QueueChange::Attach { .. }
            | QueueChange::Detach { .. }
            | QueueChange::Receive { .. }
            | QueueChange::Release { .. }
            | QueueChange::Drop => {}
        }
    }
}

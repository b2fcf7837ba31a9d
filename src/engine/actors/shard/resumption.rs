//! Sends a resumed session the start of its backlog before its first SUBACK, PUBACK or PINGRESP.
//!
//! A device that wakes briefly leaves as soon as its publish is acknowledged, so a message that follows the PUBACK
//! would never reach the device. Its responses therefore wait until the first page is sent, or until a *probe* finds
//! the queue empty. Publishes are handled meanwhile, and only their acknowledgements are held back.

use std::sync::Arc;

use smol_str::SmolStr;

use super::inbox::Control;
use super::link::ResponseGate;
use super::outbox::{ConnectionFeed, Outbox};
use super::pause::PauseReason;
use super::session_feeds::SessionFeeds;
use super::state::ShardState;
use crate::actors::address::slot::LocalSlot;
use crate::domain::catalog::LogPosition;
use crate::domain::queue::command::{Backfill, QueueChange, QueueCommand};
use crate::store::Urgency;
use crate::store::queues::{Fetch, FetchKind};

/// How long responses wait for a partition that does not answer: between 1.5 and 2 s.
const BACKLOG_TICKS_MAX: u32 = 4;

impl SessionFeeds<'_> {
    /// Holds back the responses of a connection whose feed has just begun. Its partition is known to have consumed the
    /// spool up to the log index `consumed_through`.
    pub fn await_backlog(self, target: LocalSlot, consumed_through: Option<u64>) {
        let handle = Arc::clone(&self.shard.shards[usize::from(self.shard.number)]);
        let Some(queues) = self.shard.queueing.queues.clone() else { return };
        let Some(Outbox { feed: Some(fed), link: Some(link), .. }) = self.shard.get(target) else { return };
        let (queue, connection) = (fed.address.queue, fed.connection);
        let probe = Fetch { queue, connection, from: None, bytes_max: 0, kind: FetchKind::Probe };
        let is_empty = move |_page| handle.control(Control::NoBacklog(target, consumed_through));
        fed.probe = Some(queues.fetch(fed.address.partition, probe, is_empty));
        link.responses.set(ResponseGate::Closed);
        self.shard.schedule_check(target, BACKLOG_TICKS_MAX);
    }

    /// Handles the answer that the queue is empty.
    pub(super) fn note_no_backlog(self, target: LocalSlot, consumed_through: Option<u64>) {
        // A page that came first has withdrawn the probe.
        if let Some(fed) = self.shard.get(target).and_then(|outbox| outbox.feed.as_mut())
            && fed.probe.take().is_some()
        {
            fed.delivered_through = consumed_through;
            self.shard.release_responses(target);
        }
    }

    /// Releases the responses if the connection has had its chance to send the first page.
    pub fn note_backlog_started(self, target: LocalSlot) {
        if self
            .shard
            .get(target)
            .and_then(|outbox| outbox.feed.as_ref())
            .is_some_and(|fed| fed.numbering.is_some())
        {
            self.shard.release_responses(target);
        }
    }

    /// See [`ConnectionFeed::delivered_through`].
    pub fn delivered_through(self, target: LocalSlot) -> Option<u64> {
        self.shard.get(target)?.feed.as_ref()?.delivered_through
    }

    /// Records that the stored messages of these filters were sent past the queue. If the outbox had no room for all of
    /// them, they are queued after all.
    pub fn note_bypassed(
        self,
        target: LocalSlot,
        filters: impl Iterator<Item = SmolStr>,
        position: LogPosition,
        is_complete: bool,
    ) {
        let Some(outbox) = self.shard.get(target) else { return };
        let is_unacknowledged = outbox.queued().0 > 0;
        let Some(fed) = outbox.feed.as_mut().filter(|_| is_unacknowledged || !is_complete) else { return };
        let mut all = fed.bypassed.take().map(|earlier| earlier.filters).unwrap_or_default();
        all.extend(filters);
        all.sort_unstable();
        all.dedup();
        let since = (position.index, position.offset);
        fed.bypassed = Some(Box::new(Backfill { filters: all, since, after: SmolStr::default() }));
        if !is_complete && let Some(mut fed) = outbox.feed.take() {
            self.shard.queue_bypassed(&mut fed);
            self.shard.outbox_at(target.index).feed = Some(fed);
        }
    }

    /// Forgets the messages that were sent past the queue, once the client has acknowledged them.
    pub fn settle_bypassed(self, target: LocalSlot) {
        if let Some(outbox) = self.shard.get(target)
            && outbox.queued().0 == 0
            && let Some(fed) = &mut outbox.feed
        {
            fed.bypassed = None;
        }
    }
}

impl ShardState {
    /// Sends the responses that have waited for the backlog, if any.
    pub fn release_responses(&mut self, target: LocalSlot) {
        let Some(outbox) = self.get(target).filter(|outbox| outbox.holds_responses()) else { return };
        let Some(link) = &outbox.link else { return };
        if link.responses.replace(ResponseGate::Open) == ResponseGate::Awaited {
            link.resume(PauseReason::Backlog);
        }
        if outbox.acknowledgements.is_some() {
            self.send_due(target);
        }
    }

    /// Has the partition queue the stored messages that were sent past the queue, but not acknowledged.
    pub(super) fn queue_bypassed(&mut self, fed: &mut ConnectionFeed) {
        let Some(backfill) = fed.bypassed.take() else { return };
        let batch = &mut self.batch(fed.address.partition, fed.epoch, Urgency::Background).batch;
        batch.stamp = batch.stamp.max(fed.connection);
        batch.commands.push(QueueCommand::Change(fed.address.queue, QueueChange::Backfill(*backfill)));
    }
}

//! Delivers the queue of a persistent session to the outbox of its connection.
//!
//! The shard fetches pages and handles the client's acknowledgements. The connection checks each message, because that
//! needs the catalog (`connection::queued`).

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use rookery_thresholds::Threshold;

use super::acknowledgement::DUP_FLAG;
use super::batches::Queueing;
use super::frame::AcknowledgedFrame;
use super::inbox::{Control, Recorded};
use super::link::BacklogState;
use super::outbox::{ConnectionFeed, Outbox};
use super::pause::PauseReason;
use super::state::ShardState;
use crate::actors::address::slot::LocalSlot;
use crate::actors::close::CloseReason;
use crate::budget::{ExpiringPromise, MemoryPromise};
use crate::clock;
use crate::domain::memory::SMALL_WORK_BYTES;
use crate::domain::queue::QueueAddress;
use crate::domain::queue::command::QueueChange;
use crate::domain::queue::feed::{Feed, FeedReport, FeedStep, NextMessage, QueuePage};
use crate::domain::queue::ledger::DropReason;
use crate::domain::queue::once::Numbering;
use crate::domain::stamp::Stamp;
use crate::domain::window::{Answer, Unexpected};
use crate::mqtt::packet_type::PacketType;
use crate::mqtt::qos::PacketIdentifier;
use crate::store::Urgency;
use crate::store::queues::{Fetch, FetchKind};

/// A cancellation is resent to each new leader until this many have followed it. If one is lost, the device's next
/// connection may wait a second for its messages.
const CANCELLATIONS_MAX: Threshold = Threshold::new(8192, 16);

/// How long credit is kept for a dropped page. Its queue may have been emptied since, or its partition may hang.
const PAGE_PROMISE_LIFETIME: Duration = Duration::from_secs(5);

/// Without credit, a page of small messages is trimmed to this weight.
const TRIMMED_PAGE_BYTES: usize = SMALL_WORK_BYTES / 2;

const NANOSECONDS_PER_US: u64 = 1000;

/// Delivers the queues of persistent sessions to the connections of a shard.
pub struct SessionFeeds<'a> {
    pub(super) shard: &'a mut ShardState,
}

impl SessionFeeds<'_> {
    /// Starts delivering a queue to a connection, which was opened at `connection`. With `is_lazy`, the first page
    /// arrives only when there is a message, or after [`Self::require_first_page`].
    pub fn begin(
        mut self,
        target: LocalSlot,
        address: QueueAddress,
        connection: Stamp,
        is_lazy: bool,
        urgency: Urgency,
    ) {
        let exactly_once_max = self.shard.limits.qos2_in_flight_messages_max;
        let Some(outbox) = self.shard.get(target) else { return };
        let epoch = outbox.link.as_ref().map_or(0, |link| link.epoch.get());
        outbox.feed = Some(Box::new(ConnectionFeed {
            // Many libraries keep QoS 2 messages only in memory until PUBREL, so a restart loses the whole window.
            feed: Feed::new((!outbox.version().has_properties()).then_some(exactly_once_max)),
            address,
            connection,
            epoch,
            request: None,
            awaits_credit: false,
            may_trim_page: false,
            is_lazy,
            has_first_page: is_lazy.then(Arc::default),
            urgency,
            numbering: None,
            is_awaited: false,
            probe: None,
            delivered_through: None,
            bypassed: None,
        }));
        self.fetch(target);
    }

    /// Makes a lazy fetch eager, because the client's packet depends on the state of the queue.
    pub(super) fn require_first_page(&mut self, target: LocalSlot) {
        if let Some(fed) =
            self.shard.get(target).and_then(|outbox| outbox.feed.as_mut()).filter(|fed| fed.is_lazy)
        {
            (fed.is_lazy, fed.request) = (false, None);
            self.fetch(target);
        }
    }

    /// Tells the leaders which connections have closed during their lazy fetches.
    pub(super) fn send_cancellations(self) {
        let Queueing { queues: Some(queues), closed_lazily, cancellations, .. } = &mut self.shard.queueing
        else {
            return;
        };
        // Only earlier rounds make room, because a request that is dropped at once is never sent.
        cancellations.drain(..cancellations.len().saturating_sub(CANCELLATIONS_MAX.get()));
        for (QueueAddress { partition, queue }, connection) in closed_lazily.drain(..) {
            let fetch = Fetch { queue, connection, from: None, bytes_max: 0, kind: FetchKind::Cancelled };
            cancellations.push_back(queues.fetch(partition, fetch, drop));
        }
    }

    /// Reports the progress of a closed connection, so that the next connection resumes from there.
    #[cold]
    pub(super) fn end(self, ended: &mut ConnectionFeed) {
        self.shard.queue_bypassed(ended);
        if ended.is_lazy {
            self.shard.queueing.closed_lazily.push((ended.address, ended.connection));
            // A client that was not asleep may be back at once, and would wait for this connection to be detached.
            return match ended.urgency {
                Urgency::Immediate => self.send_cancellations(),
                _ => self.shard.schedule_progress_report(),
            };
        }
        for change in ended.feed.report().changes {
            self.shard.change_queue(ended.address, ended.epoch, change, Urgency::Background);
        }
        self.shard.serials().release_unused(ended);
        let detach = QueueChange::Detach { connection: ended.connection, sent: ended.feed.sent_below() };
        self.shard.change_queue(ended.address, ended.epoch, detach, ended.urgency);
    }

    fn fetch(&mut self, target: LocalSlot) {
        self.fetch_with(target, None);
    }

    /// Requests the next page, unless messages are still waiting or a request is outstanding. A request can wait for
    /// days, so the page is charged when it arrives. A large page without credit is dropped, and requested again.
    /// Meanwhile a client that keeps up gets its small messages a few at a time.
    fn fetch_with(&mut self, target: LocalSlot, promise: Option<MemoryPromise>) {
        let is_memory_low = promise.is_some() || self.shard.is_short_of_memory();
        let outbox = self
            .shard
            .outboxes
            .get_mut(target.index as usize)
            .filter(|it| it.generation == target.generation);
        let Some(outbox) = outbox else { return };
        let allows_small_pages =
            is_memory_low && !self.shard.credit.lagging_tenants.contains(&outbox.tenant());
        let Some(fed) = outbox.feed.as_mut().filter(|fed| fed.request.is_none()) else { return };
        let may_trim = allows_small_pages && fed.feed.is_light();
        // If trimming has not saved the dropped page, its first message is large.
        if fed.awaits_credit && (!may_trim || fed.may_trim_page) {
            return;
        }
        let (Some((from, bytes_max)), Some(queues)) =
            (fed.feed.wanted(is_memory_low), &self.shard.queueing.queues)
        else {
            return;
        };
        fed.may_trim_page = may_trim;
        let kind = if fed.is_lazy { FetchKind::Lazy } else { FetchKind::Eager };
        let fetch = Fetch { queue: fed.address.queue, connection: fed.connection, from, bytes_max, kind };
        let handle = Arc::clone(&self.shard.shards[usize::from(self.shard.number)]);
        let has_first_page = fed.has_first_page.clone();
        let exempt_bytes = SMALL_WORK_BYTES.saturating_sub(fed.feed.weight());
        let promise = promise.map(|it| it.expire_after(PAGE_PROMISE_LIFETIME));
        fed.request = Some(queues.fetch(fed.address.partition, fetch, move |page| {
            if has_first_page.is_some_and(|it| it.swap(true, Ordering::Relaxed)) {
                return;
            }
            let Some(mut page) = page else {
                return handle.control(Control::Close(target, CloseReason::Internal));
            };
            let (bytes, promise) = (page.weight(), promise.and_then(ExpiringPromise::redeem));
            if promise.is_none() && bytes > exempt_bytes && handle.budget.credit() == 0 {
                // The messages of a page from another node share one buffer, which trimming does not free.
                if !(may_trim && page.bytes() <= 2 * SMALL_WORK_BYTES && page.trim(TRIMMED_PAGE_BYTES)) {
                    return handle.control(Control::PageDropped(target, bytes));
                }
                handle.budget.charge(page.weight());
            } else {
                handle.budget.charge(bytes);
            }
            handle.control(Control::Fed(target, page));
        }));
    }

    /// Waits for the credit to fetch a dropped page of `bytes` again.
    #[cold]
    pub(super) fn await_credit(mut self, target: LocalSlot, bytes: usize) {
        let Some(fed) = self.shard.get(target).and_then(|outbox| outbox.feed.as_mut()) else { return };
        // The leader has attached the connection, and the queue has a backlog.
        (fed.is_lazy, fed.has_first_page, fed.request) = (false, None, None);
        (fed.probe, fed.delivered_through) = (None, None);
        if !std::mem::replace(&mut fed.awaits_credit, true) {
            let handle = Arc::clone(&self.shard.shards[usize::from(self.shard.number)]);
            let tenant = self.shard.tenant_of(target);
            self.shard
                .promise_later(tenant, bytes, move |it| handle.control(Control::FetchAgain(target, it)));
        }
        self.fetch(target);
    }

    #[cold]
    pub(super) fn fetch_again(mut self, target: LocalSlot, promise: MemoryPromise) {
        if let Some(fed) = self.shard.get(target).and_then(|outbox| outbox.feed.as_mut()) {
            fed.awaits_credit = false;
            self.fetch_with(target, Some(promise));
        }
    }

    /// Accepts a fetched page.
    pub(super) fn take_page(self, target: LocalSlot, mut page: QueuePage) {
        let Some(outbox) = self.shard.get(target) else { return };
        let (Some(fed), Some(link)) = (&mut outbox.feed, &outbox.link) else { return };
        (fed.is_lazy, fed.has_first_page, fed.request) = (false, None, None);
        fed.may_trim_page = false;
        if !page.messages.is_empty() {
            (fed.probe, fed.delivered_through) = (None, None);
        }
        let is_first = fed.numbering.is_none();
        fed.numbering.get_or_insert_with(|| {
            let serials = page.exchanges.as_mut().map(|it| std::mem::take(&mut it.serials));
            Numbering::new(serials.unwrap_or_default(), clock::now().nanoseconds / NANOSECONDS_PER_US)
        });
        if is_first && std::mem::take(&mut fed.is_awaited) {
            link.resume(PauseReason::Serials);
        }
        fed.feed.take(page);
        link.backlog.set(BacklogState::Due);
        link.wake();
        self.shard.bytes += fed.feed.waiting().1;
        self.shard.list_for_scan(target.index);
    }

    /// The next queued message, if the connection can accept one now.
    ///
    /// # Errors
    /// [`BacklogState::Waits`] until the client has room again; [`BacklogState::Over`] until the next page arrives.
    pub fn next_message(mut self, target: LocalSlot) -> Result<NextMessage, BacklogState> {
        let limits = self.shard.window_limits();
        let unwritten_max = self.shard.queued_delivery_limit();
        loop {
            let outbox = self.shard.get(target).ok_or(BacklogState::Over)?;
            let in_flight_max = usize::from(limits.in_flight_messages_max.min(outbox.receive_maximum));
            let has_room = outbox.output.pending_bytes() < outbox.capped(unwritten_max);
            let has_unwritten = !outbox.output.is_empty();
            let in_flight_max = if has_room { in_flight_max.saturating_sub(outbox.queued().0) } else { 0 };
            let step = self.with_feed(target, |feed| feed.step(in_flight_max).ok_or(feed.has_waiting()));
            match step.ok_or(BacklogState::Over)? {
                Ok(FeedStep::Publish(next)) => return Ok(next),
                Ok(FeedStep::Release(packet_identifier)) => self.send_release(target, packet_identifier),
                Err(true) => {
                    self.close_if_blocked(target);
                    return Err(BacklogState::Waits);
                }
                Err(false) => {
                    self.shard.persistent_shared_subscriptions().mark_member_ready(target);
                    // Small pages need no credit, so without any they must not pile up in the outbox.
                    if has_unwritten && self.shard.is_short_of_memory() {
                        return Err(BacklogState::Waits);
                    }
                    self.fetch(target);
                    return Err(BacklogState::Over);
                }
            }
        }
    }

    fn close_if_blocked(&mut self, target: LocalSlot) {
        let now = self.shard.time();
        if let Some(Outbox { feed: Some(fed), link: Some(link), .. }) = self.shard.get(target)
            && fed.feed.needs_reconnect(now)
        {
            link.request_close(CloseReason::AcknowledgementSkipped);
        }
    }

    fn send_release(&mut self, target: LocalSlot, packet_identifier: u16) {
        if let Some(packet_identifier) = PacketIdentifier::new(packet_identifier) {
            self.shard.send_acknowledgement(self.shard.slot(target), PacketType::Pubrel, packet_identifier);
        }
    }

    /// Sends the next queued message as `frame`. Without a frame, the message was sent with QoS 0.
    pub fn send(mut self, target: LocalSlot, next: &NextMessage, frame: Option<&AcknowledgedFrame>) {
        let Some(outbox) = self.shard.get(target) else { return };
        if let Some(frame) = frame {
            // MQTT5-3.1.2-25.
            if frame.bytes() > outbox.packet_bytes_max as usize {
                self.shard.trace_too_large(target, frame.bytes());
                return self.skip(target, next, DropReason::TooLarge);
            }
            let flags = if next.is_repeated { DUP_FLAG } else { 0 };
            self.shard.handle().counters.messages_redelivered.add(u64::from(next.is_repeated));
            self.shard.write_acknowledged(target.index, frame, next.packet_identifier, flags);
        }
        self.with_feed(target, |feed| feed.advance(next, frame.is_some()));
    }

    /// Drops the next queued message.
    #[cold]
    pub fn skip(mut self, target: LocalSlot, next: &NextMessage, reason: DropReason) {
        let now = self.shard.time();
        let has_ledger = self.with_feed(target, |feed| {
            feed.skip(next, reason, now);
            feed.has_ledger()
        });
        has_ledger.into_iter().for_each(|has_ledger| self.shard.count_unsent(reason, has_ledger));
    }

    /// Handles the client's acknowledgement of a queued message.
    ///
    /// # Errors
    /// [`Unexpected`] if the answer is not valid for the message.
    #[inline(never)]
    pub fn handle_answer(
        mut self,
        target: LocalSlot,
        packet_identifier: u16,
        answer: Answer,
    ) -> Result<(), Unexpected> {
        self.require_first_page(target);
        if self.with_feed(target, |feed| feed.answered(packet_identifier, answer)).transpose()? == Some(true)
        {
            self.send_release(target, packet_identifier);
        }
        self.shard.persistent_shared_subscriptions().mark_member_ready(target);
        if self.shard.get(target).and_then(|outbox| outbox.feed.as_ref()).is_some_and(|fed| fed.awaits_credit)
        {
            self.fetch(target);
        }
        Ok(())
    }

    /// Modifies the feed of a connection, and schedules a report of any new progress.
    fn with_feed<T>(&mut self, target: LocalSlot, step: impl FnOnce(&mut Feed) -> T) -> Option<T> {
        let feed = &mut self.shard.get(target)?.feed.as_mut()?.feed;
        let bytes_before = feed.waiting().1;
        let had_unreported = feed.has_unreported();
        let was_urgent = feed.is_urgent();
        let result = step(feed);
        let freed = bytes_before - feed.waiting().1;
        let has_unreported = feed.has_unreported();
        let is_urgent = feed.is_urgent();
        self.shard.bytes -= freed;
        if is_urgent && !was_urgent {
            self.shard.queueing.urgent.insert(target);
            self.shard.wake_queueing();
        } else if has_unreported && !had_unreported {
            self.shard.queueing.progress.insert(target);
            self.shard.schedule_progress_report();
        }
        Some(result)
    }

    /// Reports the client's acknowledgements to its queue.
    pub(super) fn report(self, target: LocalSlot, urgency: Urgency) {
        let Some(fed) = self.shard.get(target).and_then(|outbox| outbox.feed.as_mut()) else { return };
        let FeedReport { changes, awaited } = fed.feed.report();
        let address = fed.address;
        let epoch = fed.epoch;
        changes.into_iter().for_each(|change| self.shard.change_queue(address, epoch, change, urgency));
        if let Some(report) = awaited {
            let batch = self.shard.batch(address.partition, epoch, Urgency::Immediate);
            batch.recorded.push((target, Recorded::Report(report)));
        }
    }

    /// Sends the PUBRELs for a report whose PUBRECs are now committed.
    pub(super) fn send_releases(mut self, target: LocalSlot, report: u64) {
        let due: Option<Vec<u16>> = self.with_feed(target, |feed| feed.recorded(report).collect());
        due.into_iter().flatten().for_each(|packet_identifier| self.send_release(target, packet_identifier));
    }
}

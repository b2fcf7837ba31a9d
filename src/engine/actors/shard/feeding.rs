//! From the queue of a persistent session to the outbox of its connection.
//!
//! The shard asks for pages and takes the PUBACKs. The connection decides on each message, because that needs the
//! catalog (`connection::queued`).

use std::sync::Arc;

use super::acknowledgement::DUP_FLAG;
use super::frame::AcknowledgedFrame;
use super::inbox::Control;
use super::link::RetainedTurn;
use super::outbox::ConnectionFeed;
use super::state::ShardState;
use crate::actors::address::slot::LocalSlot;
use crate::actors::close::CloseReason;
use crate::domain::queue::QueueAddress;
use crate::domain::queue::command::QueueChange;
use crate::domain::queue::feed::{Feed, FeedProgress, NextMessage, QueuePage};
use crate::domain::stamp::Stamp;
use crate::store::queues::Fetch;

/// Unwritten bytes of a connection above which it is sent no further queued messages for the moment.
const UNWRITTEN_BYTES_MAX: usize = 256 * 1024;

impl ShardState {
    /// From now on the connection, which was opened at `connection`, is sent its queue.
    pub fn begin_feed(&mut self, target: LocalSlot, address: QueueAddress, connection: Stamp) {
        let Some(outbox) = self.get(target) else { return };
        let epoch = outbox.link.as_ref().map_or(0, |link| link.epoch.get());
        outbox.feed = Some(Box::new(ConnectionFeed {
            feed: Feed::default(),
            address,
            connection,
            epoch,
            request: None,
        }));
        self.fetch(target);
    }

    /// The connection has ended: the next one goes on where it has come to.
    #[cold]
    pub(super) fn end_feed(&mut self, ended: &ConnectionFeed) {
        self.report_progress_of(ended.address);
        let detach = QueueChange::Detach { connection: ended.connection, sent: ended.feed.sent_below() };
        self.change_queue(ended.address, ended.epoch, detach);
    }

    /// Asks for the next page, if none waits or is asked for.
    fn fetch(&mut self, target: LocalSlot) {
        let is_tight = self.bytes > self.limits.shard_bytes_max;
        let outbox =
            self.outboxes.get_mut(target.index as usize).filter(|it| it.generation == target.generation);
        let Some(fed) = outbox.and_then(|outbox| outbox.feed.as_mut()).filter(|fed| fed.request.is_none())
        else {
            return;
        };
        let (Some((from, bytes_max)), Some(queues)) = (fed.feed.wanted(is_tight), &self.queueing.queues)
        else {
            return;
        };
        let fetch = Fetch { queue: fed.address.queue, connection: fed.connection, from, bytes_max };
        let handle = Arc::clone(&self.shards[usize::from(self.number)]);
        fed.request = Some(queues.fetch(fed.address.partition, fetch, move |page| {
            handle.control(
                page.map_or(Control::Close(target, CloseReason::Internal), |it| Control::Fed(target, it)),
            );
        }));
    }

    /// A page has come.
    pub(super) fn take_page(&mut self, target: LocalSlot, page: QueuePage) {
        let Some(outbox) = self.get(target) else { return };
        let (Some(fed), Some(link)) = (&mut outbox.feed, &outbox.link) else { return };
        fed.request = None;
        fed.feed.take(page);
        link.retained.set(RetainedTurn::Due);
        link.wake();
        self.bytes += fed.feed.waiting().1;
    }

    /// The next queued message, if the connection takes one now. Else when its turn comes again.
    ///
    /// # Errors
    /// [`RetainedTurn::Waits`] until the client has taken something; [`RetainedTurn::Over`] until the next page.
    pub fn next_queued(&mut self, target: LocalSlot) -> Result<NextMessage, RetainedTurn> {
        let (limits, unwritten_max) = (self.limits.window, self.plain_limit().min(UNWRITTEN_BYTES_MAX));
        let outbox = self.get(target).ok_or(RetainedTurn::Over)?;
        let in_flight_max = outbox.window_limits(limits).in_flight_messages_max;
        let feed = &outbox.feed.as_ref().ok_or(RetainedTurn::Over)?.feed;
        if feed.waiting().0 == 0 {
            self.fetch(target);
            return Err(RetainedTurn::Over);
        }
        feed.peek(in_flight_max)
            .filter(|_| outbox.output.pending_bytes() < unwritten_max)
            .ok_or(RetainedTurn::Waits)
    }

    /// Sends the next queued message as `frame`. Without one it was sent with QoS 0, or is left out.
    pub fn send_queued(&mut self, target: LocalSlot, next: &NextMessage, frame: Option<&AcknowledgedFrame>) {
        let Some(outbox) = self.get(target) else { return };
        let fits = frame.filter(|frame| frame.bytes() <= outbox.packet_bytes_max as usize);
        match fits {
            Some(frame) => {
                let flags = if next.is_repeated { DUP_FLAG } else { 0 };
                self.handle().counters.messages_redelivered.add(u64::from(next.is_repeated));
                self.write_acknowledged(target.index, frame, next.packet_identifier, flags);
            }
            // As if it had been delivered (MQTT5-3.1.2-25).
            None => self.handle().counters.messages_dropped_too_large.add(u64::from(frame.is_some())),
        }
        self.bytes -= next.message.bytes();
        self.with_feed(target, |feed| feed.advance(fits.is_some()));
    }

    /// Takes the PUBACK of a queued message.
    #[inline(never)]
    pub fn acknowledge_queued(&mut self, target: LocalSlot, packet_identifier: u16) {
        self.with_feed(target, |feed| feed.acknowledge(packet_identifier));
        self.get(target)
            .and_then(|outbox| outbox.link.as_ref())
            .into_iter()
            .for_each(|link| link.note_room());
    }

    fn with_feed(&mut self, target: LocalSlot, step: impl FnOnce(&mut Feed) -> Option<FeedProgress>) {
        let Some(fed) = self.get(target).and_then(|outbox| outbox.feed.as_mut()) else { return };
        if let Some(progress) = step(&mut fed.feed) {
            let (address, epoch) = (fed.address, fed.epoch);
            self.note_progress(address, epoch, progress);
        }
    }
}

//! From the queue of a persistent session to the outbox of its connection.
//!
//! The shard asks for pages and takes the client's answers. The connection decides on each message, because that needs
//! the catalog (`connection::queued`).

use std::sync::Arc;

use super::acknowledgement::DUP_FLAG;
use super::frame::AcknowledgedFrame;
use super::inbox::{Control, Recorded};
use super::link::RetainedTurn;
use super::outbox::ConnectionFeed;
use super::state::ShardState;
use crate::actors::address::slot::LocalSlot;
use crate::actors::close::CloseReason;
use crate::clock;
use crate::domain::queue::QueueAddress;
use crate::domain::queue::command::QueueChange;
use crate::domain::queue::feed::{Feed, FeedReport, FeedStep, NextMessage, QueuePage};
use crate::domain::queue::once::Numbering;
use crate::domain::stamp::Stamp;
use crate::domain::window::{Answer, Unexpected};
use crate::mqtt::packet_type::PacketType;
use crate::mqtt::qos::PacketIdentifier;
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
            numbering: None,
            is_awaited: false,
        }));
        self.fetch(target);
    }

    /// The connection has ended: the next one goes on where it has come to.
    #[cold]
    pub(super) fn end_feed(&mut self, ended: &mut ConnectionFeed) {
        for change in ended.feed.report().changes {
            self.change_queue(ended.address, ended.epoch, change);
        }
        self.release_unused(ended);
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
    pub(super) fn take_page(&mut self, target: LocalSlot, mut page: QueuePage) {
        let Some(outbox) = self.get(target) else { return };
        let (Some(fed), Some(link)) = (&mut outbox.feed, &outbox.link) else { return };
        fed.request = None;
        let is_first = fed.numbering.is_none();
        fed.numbering.get_or_insert_with(|| {
            let serials = page.exchanges.as_mut().map(|it| std::mem::take(&mut it.serials));
            Numbering::new(serials.unwrap_or_default(), clock::now().nanoseconds / 1000)
        });
        if is_first && std::mem::take(&mut fed.is_awaited) {
            link.resume();
        }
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
        loop {
            let outbox = self.get(target).ok_or(RetainedTurn::Over)?;
            let in_flight_max = usize::from(limits.in_flight_messages_max.min(outbox.receive_maximum));
            let has_room = outbox.output.pending_bytes() < unwritten_max;
            let in_flight_max = if has_room { in_flight_max.saturating_sub(outbox.queued().0) } else { 0 };
            let step = self.with_feed(target, |feed| feed.step(in_flight_max).ok_or(feed.has_waiting()));
            match step.ok_or(RetainedTurn::Over)? {
                Ok(FeedStep::Publish(next)) => return Ok(next),
                Ok(FeedStep::Release(packet_identifier)) => self.send_release(target, packet_identifier),
                Err(true) => return Err(RetainedTurn::Waits),
                Err(false) => {
                    self.fetch(target);
                    self.note_room_of_member(target);
                    return Err(RetainedTurn::Over);
                }
            }
        }
    }

    fn send_release(&mut self, target: LocalSlot, packet_identifier: u16) {
        if let Some(packet_identifier) = PacketIdentifier::new(packet_identifier) {
            self.send_acknowledgement(self.slot(target), PacketType::Pubrel, packet_identifier);
        }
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
        self.with_feed(target, |feed| feed.advance(next, fits.is_some()));
    }

    /// Takes the client's answer to a queued message.
    ///
    /// # Errors
    /// [`Unexpected`] if it is not a valid answer to the message.
    #[inline(never)]
    pub fn answer_queued(
        &mut self,
        target: LocalSlot,
        packet_identifier: u16,
        answer: Answer,
    ) -> Result<(), Unexpected> {
        if self.with_feed(target, |feed| feed.answered(packet_identifier, answer)).transpose()? == Some(true)
        {
            self.send_release(target, packet_identifier);
        }
        self.note_room_of_member(target);
        Ok(())
    }

    /// Changes the feed of a connection, and has its queue told what is new.
    fn with_feed<T>(&mut self, target: LocalSlot, step: impl FnOnce(&mut Feed) -> T) -> Option<T> {
        let feed = &mut self.get(target)?.feed.as_mut()?.feed;
        let before = (feed.waiting().1, feed.has_news(), feed.is_urgent());
        let result = step(feed);
        let (freed, has_news, is_urgent) = (before.0 - feed.waiting().1, feed.has_news(), feed.is_urgent());
        self.bytes -= freed;
        if is_urgent && !before.2 {
            self.queueing.urgent.insert(target);
            self.wake_queueing();
        } else if has_news && !before.1 {
            self.queueing.progress.insert(target);
            self.time_progress();
        }
        Some(result)
    }

    /// Tells the queue of a connection what its client has answered.
    pub(super) fn report_feed(&mut self, target: LocalSlot) {
        let Some(fed) = self.get(target).and_then(|outbox| outbox.feed.as_mut()) else { return };
        let (FeedReport { changes, awaited }, address, epoch) = (fed.feed.report(), fed.address, fed.epoch);
        changes.into_iter().for_each(|change| self.change_queue(address, epoch, change));
        if let Some(report) = awaited {
            self.batch(address.partition, epoch).recorded.push((target, Recorded::Report(report)));
        }
    }

    /// The PUBRECs of a report are on record.
    pub(super) fn send_releases(&mut self, target: LocalSlot, report: u64) {
        let due: Option<Vec<u16>> = self.with_feed(target, |feed| feed.recorded(report).collect());
        due.into_iter().flatten().for_each(|packet_identifier| self.send_release(target, packet_identifier));
    }
}

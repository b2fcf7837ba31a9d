//! Delivers the queues of persistent shared subscriptions to their members on this shard.
//!
//! The shard is one consumer of each shared subscription that has a member here. It requests as many messages as those
//! members have room for, distributes the messages round-robin, and returns the ones that no member accepts.
//!
//! A backlog can wait on the disk, so while memory is scarce, each member holds only its share of a small total, or one
//! message. A large message also needs credit.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;

use super::backpressure::waiters::ConnectionWork;
use super::batches::{SharedSubscriptionConsumer, SharedSubscriptionContext};
use super::frame::{AcknowledgedFrame, MemberPacket, encode_for_member};
use super::inbox::{Control, SLOW_AFTER_S, TakenPage};
use super::outbox::{Outbox, TakenFrom, TakenMessage};
use super::state::ShardState;
use crate::actors::address::slot::LocalSlot;
use crate::actors::message::{AssignedMessage, OutgoingMessage};
use crate::actors::space::shared_subscriptions::{ConnectedMember, LiveSharedSubscriptions};
use crate::domain::catalog::MailboxStep;
use crate::domain::memory::SMALL_WORK_BYTES;
use crate::domain::pattern::ClientIdValue;
use crate::domain::queue::feed::QueuePage;
use crate::domain::queue::ledger::DropReason;
use crate::domain::queue::shared_subscription_feed::{SharedQueuePosition, SharedSubscriptionFeed};
use crate::domain::queue::{QueueAddress, QueueId, QueuedMessage};
use crate::domain::session::SessionId;
use crate::domain::window::{Offer, WindowLimits};
use crate::mqtt::properties::Properties;
use crate::mqtt::qos::QoS;
use crate::store::{CatalogHandle, Urgency};

/// The maximum number of messages in flight to one member. Other members cannot take over a slow member's messages.
const IN_FLIGHT_MAX: usize = 100;
/// This much room already asks every partition for a full page.
const COUNTED_ROOM_MAX: usize = 8192;
/// Messages that no member has accepted within this many ticks are returned to the leader.
const WAIT_TICKS_MAX: u32 = 2;

/// Delivers the queues of shared subscriptions to the members on a shard.
pub struct PersistentSharedSubscriptions<'a> {
    pub(super) shard: &'a mut ShardState,
}

impl PersistentSharedSubscriptions<'_> {
    /// Gives the shard access to the node's shared subscriptions and catalog.
    pub fn use_shared_subscriptions(self, groups: &Arc<LiveSharedSubscriptions>, catalog: &CatalogHandle) {
        let new = || SharedSubscriptionContext { groups: Arc::clone(groups), catalog: catalog.clone() };
        self.shard.groups.context.get_or_insert_with(new);
    }

    /// Updates the shard's consumer after the members of a shared subscription have changed.
    pub(super) fn update_members(mut self, id: QueueId) {
        let group = self.shard.groups.context.as_ref().and_then(|context| context.groups.get(id));
        let is_here =
            |member: &&ConnectedMember| member.node_id.is_none() && member.slot.shard == self.shard.number;
        let members: Vec<ConnectedMember> =
            group.iter().flat_map(|it| &it.members).filter(is_here).copied().collect();
        self.shard.groups.set_members(id, members.iter().map(|member| member.slot.into()).collect());
        let epoch = members.first().map(|member| member.epoch);
        let mut known = self.shard.groups.consumers.remove(&id);
        self.shard.groups.needing_room.remove(&id);
        // The leaders release the messages that a consumer held in an epoch that has ended.
        let ended = known.take_if(|known| epoch.is_some_and(|epoch| epoch != known.feed.epoch()));
        self.shard.bytes -= ended.map_or(0, |ended| ended.feed.waiting_bytes());
        let labels = group.as_ref().map(|group| group.labels.clone()).unwrap_or_default();
        let new = || {
            let (group, epoch) = group.filter(|group| group.partitions > 0).zip(epoch)?;
            let feed = SharedSubscriptionFeed::new(id, group.partitions, rand::random(), epoch);
            Some(SharedSubscriptionConsumer::new(feed, group.principal.clone()))
        };
        if let Some(consumer) = known.or_else(new) {
            self.shard
                .groups
                .consumers
                .insert(id, SharedSubscriptionConsumer { labels, members, ..consumer });
            self.with_consumer(id, |_| {});
        }
    }

    /// Modifies the consumer of a shared subscription, and schedules the consumer for the end of the turn.
    fn with_consumer(&mut self, id: QueueId, change: impl FnOnce(&mut SharedSubscriptionConsumer)) {
        let Some(consumer) = self.shard.groups.consumers.get_mut(&id) else { return };
        self.shard.bytes -= consumer.feed.waiting_bytes();
        change(consumer);
        self.shard.bytes += consumer.feed.waiting_bytes();
        if !std::mem::replace(&mut consumer.is_due, true) {
            self.shard.groups.due.push(id);
            self.shard.wake_queueing();
        }
    }

    /// Accepts a page. A page that cannot be decoded counts as lost, so the leader assigns its messages again. All
    /// partitions can answer at once, so without credit, a consumer that has enough messages refuses further ones.
    pub(super) fn take_page(mut self, TakenPage { group, request, page }: TakenPage) {
        let (name, partition, sequence) = request;
        let weight = page.as_ref().map_or(0, QueuePage::weight);
        let is_unpaid = weight > 0 && self.shard.is_short_of_memory();
        let share = self.prefetch_share(self.shard.groups.consumers.len());
        self.shard.charge(weight);
        let tick = self.shard.wheel.now();
        self.with_consumer(group, |consumer| {
            if consumer.feed.peek().is_none() {
                consumer.waits_since_tick = tick;
            }
            if consumer.feed.consumer_id() != name {
                return;
            }
            if is_unpaid && consumer.feed.waiting_bytes() >= share {
                consumer.feed.refuse(partition, sequence);
            } else {
                consumer.feed.take(partition, sequence, page.unwrap_or_default());
            }
        });
    }

    /// What each of `count` members or consumers may load.
    fn prefetch_share(&self, count: usize) -> usize {
        let Some(bytes) = self.shard.credit.prefetch_bytes_max else { return usize::MAX };
        (usize::try_from(bytes).unwrap_or(usize::MAX) / count.max(1)).max(SMALL_WORK_BYTES)
    }

    /// Handles a PUBACK, which may be for a shared subscription's queued message or for a device command.
    #[inline(never)]
    pub(super) fn acknowledge(mut self, target: LocalSlot, packet_identifier: u16) {
        let Some(state) = self.shard.get(target).and_then(|outbox| outbox.acknowledgements.as_mut()) else {
            return;
        };
        let position = state.taken.iter().position(|taken| taken.packet_identifier == packet_identifier);
        let Some(taken) = position.and_then(|position| state.taken.remove(position)) else { return };
        if let TakenFrom::Mailbox(handover) = &taken.source {
            self.shard.report_command(handover, MailboxStep::Acknowledged);
            return self.shard.persistent_shared_subscriptions().mark_member_ready(target);
        }
        self.finish_taken(taken, SharedSubscriptionFeed::acknowledge);
        self.shard.schedule_progress_report();
        // The member may now have room for messages of its other shared subscriptions.
        if self.shard.groups.consumers.len() > 1 {
            self.shard.persistent_shared_subscriptions().mark_member_ready(target);
        }
    }

    /// Drops a shared subscription's message that a member has answered with an error code (MQTT5-4.8.2-6).
    pub(super) fn reject(mut self, target: LocalSlot, packet_identifier: u16) {
        let now = self.shard.time();
        let Some(state) = self.shard.get(target).and_then(|outbox| outbox.acknowledgements.as_mut()) else {
            return;
        };
        let is_meant = |taken: &TakenMessage| {
            taken.packet_identifier == packet_identifier
                && matches!(taken.source, TakenFrom::SharedSubscription { .. })
        };
        let position = state.taken.iter().position(is_meant);
        let Some(taken) = position.and_then(|position| state.taken.remove(position)) else { return };
        self.finish_taken(taken, |feed, place| feed.discard(place, DropReason::Rejected, now));
        self.shard.schedule_progress_report();
        self.mark_member_ready(target);
    }

    fn finish_taken(
        &mut self,
        taken: TakenMessage,
        finish: impl FnOnce(&mut SharedSubscriptionFeed, SharedQueuePosition),
    ) {
        let TakenFrom::SharedSubscription { group, consumer: name, place } = taken.source else { return };
        self.with_consumer(group, |consumer| {
            if consumer.feed.consumer_id() == name {
                finish(&mut consumer.feed, place);
            }
        });
    }

    /// Schedules the shared subscriptions of a connection that may have room for more messages.
    pub(super) fn mark_member_ready(mut self, target: LocalSlot) {
        let mut from = Bound::Unbounded;
        while let Some(id) = self.shard.groups.next_needing_room(target, from) {
            self.with_consumer(id, |_| {});
            from = Bound::Excluded(id);
        }
    }

    /// Returns the unacknowledged messages of a closed connection, so that the leaders reassign them.
    pub(super) fn give_back_all(mut self, ended: &mut Outbox) {
        let all = ended.acknowledgements.iter_mut().flat_map(|state| state.taken.drain(..));
        for taken in all.filter(|taken| matches!(taken.source, TakenFrom::SharedSubscription { .. })) {
            self.shard.handle().counters.group_messages_passed_on.add(1);
            self.finish_taken(taken, SharedSubscriptionFeed::give_back);
        }
    }

    /// Serves the shared subscriptions whose members or messages have changed in this turn.
    pub(super) fn serve(mut self) {
        for id in std::mem::take(&mut self.shard.groups.due) {
            let Some(mut consumer) = self.shard.groups.consumers.remove(&id) else { continue };
            self.shard.bytes -= consumer.feed.waiting_bytes();
            if !consumer.feed.declining_members().is_empty() {
                self.review_declined(&mut consumer);
            }
            let has_sent = self.send_taken(id, &mut consumer);
            let room = self.room_of_members(&consumer.members);
            if room.is_none() {
                self.report_acknowledged(id, &mut consumer, Urgency::Immediate);
            }
            self.request_taken(id, &mut consumer, room);
            self.shard.bytes += consumer.feed.waiting_bytes();
            // QoS 0 members send no acknowledgements, so poll until their sockets have room again.
            consumer.is_due = has_sent
                && room == Some(0)
                && consumer.members.iter().any(|it| it.options.qos == QoS::AtMostOnce);
            if consumer.is_due {
                self.shard.groups.due.push(id);
                self.shard.wake_queueing();
                self.shard.handle().control(Control::Continue);
            }
            if room.is_some() && consumer.feed.needs_room() {
                self.shard.groups.needing_room.insert(id);
            } else {
                self.shard.groups.needing_room.remove(&id);
            }
            if !consumer.members.is_empty() || !consumer.feed.is_settled() {
                self.shard.groups.consumers.insert(id, consumer);
            }
        }
    }

    /// How many messages the members can accept now, counted up to [`COUNTED_ROOM_MAX`]; `None` if all have left.
    fn room_of_members(&mut self, members: &[ConnectedMember]) -> Option<usize> {
        let mut rooms = members.iter().filter_map(|member| self.room_for_taken(member.slot.into()));
        let mut total = rooms.next()?;
        while total < COUNTED_ROOM_MAX
            && let Some(room) = rooms.next()
        {
            total += room;
        }
        Some(total)
    }

    /// The number of messages that a member can accept now; `None` if the member has disconnected.
    pub(super) fn room_for_taken(&mut self, target: LocalSlot) -> Option<usize> {
        let limits = self.shard.window_limits();
        let unwritten_max = self.shard.queued_delivery_limit();
        let share = match self.shard.is_short_of_memory() {
            true => SMALL_WORK_BYTES,
            false => self.prefetch_share(self.shard.groups.memberships.len()),
        };
        let outbox = self.shard.get(target)?;
        let ((messages, bytes), unwritten) = (outbox.queued(), outbox.output.pending_bytes());
        // The session's own queue goes first, because no other client can receive its messages.
        let is_busy = !outbox.is_live()
            || outbox.held.is_some()
            || outbox.feed.as_ref().is_some_and(|fed| fed.feed.has_waiting())
            || outbox.link.as_ref().is_some_and(|link| link.is_waiting_for(ConnectionWork::Backlog))
            || unwritten >= outbox.capped(unwritten_max.min(share))
            || bytes > outbox.capped((limits.bytes_max / 2).min(share));
        let in_flight_max = usize::from(outbox.window_limits(limits).in_flight_messages_max);
        let room = in_flight_max.min(limits.messages_max).min(IN_FLIGHT_MAX).saturating_sub(messages);
        Some(if is_busy { 0 } else { room })
    }

    /// Sends waiting messages round-robin while any member has room. Returns whether any message was sent or dropped.
    fn send_taken(&mut self, id: QueueId, consumer: &mut SharedSubscriptionConsumer) -> bool {
        self.shard.start_chunk();
        let mut has_sent = false;
        // The number of members that cannot take the next message, and those among them for which it is too large.
        let mut passed = 0;
        let mut too_small = Vec::new();
        while let Some(message) = consumer.feed.peek() {
            if passed == consumer.members.len() {
                if too_small.is_empty() || !self.decline(consumer, std::mem::take(&mut too_small)) {
                    break;
                }
                passed = 0;
                continue;
            }
            let member = consumer.members[consumer.turn % consumer.members.len()];
            consumer.turn = consumer.turn % consumer.members.len() + 1;
            passed += 1;
            let bytes = message.bytes();
            if !self.has_room(&member)
                || bytes > SMALL_WORK_BYTES && !self.shard.spend_on_backlog(member.slot.into(), bytes)
            {
                continue;
            }
            let sent = self.send_one(id, consumer, &member, message);
            if sent == Err(DropReason::TooLarge) {
                too_small.push(member.slot.session(0));
                continue;
            }
            let Some((place, _)) = consumer.feed.pop() else { break };
            has_sent = true;
            passed = 0;
            too_small.clear();
            match sent {
                Ok(Some(packet_identifier)) => {
                    let source = TakenFrom::SharedSubscription {
                        group: id,
                        consumer: consumer.feed.consumer_id(),
                        place,
                    };
                    let taken = TakenMessage { packet_identifier, source };
                    self.shard.outbox_at(member.slot.index).acknowledgements().taken.push_back(taken);
                }
                Ok(None) => {
                    consumer.feed.acknowledge(place);
                    self.shard.schedule_progress_report();
                }
                Err(reason) => self.discard(consumer, place, reason),
            }
        }
        has_sent
    }

    fn has_room(&mut self, member: &ConnectedMember) -> bool {
        self.room_for_taken(member.slot.into()).is_some_and(|room| room > 0)
    }

    #[cold]
    fn discard(
        &mut self,
        consumer: &mut SharedSubscriptionConsumer,
        place: SharedQueuePosition,
        reason: DropReason,
    ) {
        self.shard.count_unsent(reason, place.has_ledger);
        consumer.feed.discard(place, reason, self.shard.time());
        self.shard.schedule_progress_report();
    }

    /// Returns the next message to the leader, because it is too large for all members that have room. Returns false
    /// if the message should wait until the next tick for a busy member.
    #[cold]
    fn decline(&mut self, consumer: &mut SharedSubscriptionConsumer, too_small: Vec<SessionId>) -> bool {
        let has_waited = consumer.waits_since_tick != self.shard.wheel.now();
        if too_small.len() < consumer.members.len()
            && consumer.feed.declining_members().is_empty()
            && !has_waited
        {
            return false;
        }
        let Some((place, _)) = consumer.feed.pop() else { return false };
        match place.has_ledger {
            true => consumer.feed.decline(place, too_small),
            // In format 3, the leader may not understand the refusal and would offer the message forever.
            false => self.discard(consumer, place, DropReason::TooLarge),
        }
        true
    }

    /// Asks for the declined messages again if a member that declined them has left, or another member has room.
    #[cold]
    fn review_declined(&mut self, consumer: &mut SharedSubscriptionConsumer) {
        let declining = consumer.feed.declining_members();
        let (present, others): (Vec<&ConnectedMember>, _) =
            consumer.members.iter().partition(|member| declining.contains(&member.slot.session(0)));
        if present.len() < declining.len() || others.into_iter().any(|member| self.has_room(member)) {
            consumer.feed.withdraw_declined();
        }
    }

    /// Sends one message. Returns its packet identifier, or `None` if the message was sent with QoS 0.
    fn send_one(
        &mut self,
        group: QueueId,
        consumer: &SharedSubscriptionConsumer,
        member: &ConnectedMember,
        queued: &QueuedMessage,
    ) -> Result<Option<u16>, DropReason> {
        let properties = queued.properties_at(self.shard.time()).ok_or(DropReason::Expired)?;
        let (topic, name) = queued.topic_and_name().ok_or(DropReason::Damaged)?;
        let context = self.shard.groups.context.as_ref();
        if !context.is_some_and(|context| {
            context.catalog.may_still_read(
                &consumer.principal,
                &consumer.labels,
                ClientIdValue::Missing,
                topic,
            )
        }) {
            return Err(DropReason::Forbidden);
        }
        let message =
            OutgoingMessage::new(&queued.payload, Properties::from_checked(&properties), queued.qos);
        let message = OutgoingMessage { retain: queued.retain, ..message };
        let mut scratch = std::mem::take(&mut self.shard.scratch);
        let packet = encode_for_member(
            &mut scratch,
            &AssignedMessage { group, hops: 0, name, message: &message },
            member,
        );
        self.shard.begin_queued_sample(member.slot.into(), queued.at);
        let sent = match packet {
            MemberPacket::Plain(payload) => {
                self.shard.deliver_queued_plain(member.slot.into(), &scratch, &payload).map(|()| None)
            }
            // If the member disconnects, the queue redelivers the message, so the shard must not pass it on.
            MemberPacket::Acknowledged(mut frame) => {
                frame.assigned = None;
                let fits = self.shard.check_packet_size(member.slot.into(), frame.bytes());
                fits.map(|()| {
                    self.shard.persistent_shared_subscriptions().start_exchange(member.slot.into(), &frame)
                })
            }
        };
        self.shard.end_sample();
        self.shard.scratch = scratch;
        sent
    }

    /// Sends a packet to a member that has room, unless it exceeds the member's maximum packet size (MQTT5-3.1.2-25).
    pub(super) fn start_exchange(self, target: LocalSlot, frame: &AcknowledgedFrame) -> Option<u16> {
        self.start_exchange_as(target, frame, None, 0)
    }

    /// As [`Self::start_exchange`]. A `key` selects the packet ID, and `flags` go into the packet's first byte.
    pub(super) fn start_exchange_as(
        self,
        target: LocalSlot,
        frame: &AcknowledgedFrame,
        key: Option<u64>,
        flags: u8,
    ) -> Option<u16> {
        // The byte limit was checked without this message, which must be sent even if it alone exceeds the limit.
        let limits = WindowLimits { bytes_max: usize::MAX, ..self.shard.limits.window };
        let tick = self.shard.wheel.now();
        let outbox = self.shard.get(target)?;
        if frame.bytes() > outbox.packet_bytes_max as usize {
            self.shard.handle().counters.messages_dropped_too_large.add(1);
            return None;
        }
        let window = &mut outbox.acknowledgements().window;
        let offer = match key {
            Some(key) => Offer::Send(window.start_keyed(key, frame.queued(tick), frame.bytes(), tick)),
            None => window.offer(|| frame.queued(tick), frame.bytes(), tick, &limits),
        };
        let Offer::Send(packet_identifier) = offer else { unreachable!("the member has room") };
        self.shard.bytes += frame.bytes();
        self.shard.write_acknowledged(target.index, frame, packet_identifier, flags);
        Some(packet_identifier)
    }

    fn request_taken(
        &mut self,
        group: QueueId,
        consumer: &mut SharedSubscriptionConsumer,
        room: Option<usize>,
    ) {
        let Some(queues) = &self.shard.queueing.queues else { return };
        for (partition, take) in consumer.feed.requests(room, self.shard.is_short_of_memory()) {
            let handle = Arc::clone(&self.shard.shards[usize::from(self.shard.number)]);
            let request = (take.consumer, partition, take.sequence);
            let on_page =
                move |page| handle.control(Control::Taken(Box::new(TakenPage { group, request, page })));
            consumer.requests.insert(partition, queues.take(partition, take, on_page));
        }
    }

    fn report_acknowledged(
        &mut self,
        queue: QueueId,
        consumer: &mut SharedSubscriptionConsumer,
        urgency: Urgency,
    ) {
        for (partition, change) in consumer.feed.report() {
            self.shard.change_queue(
                QueueAddress { partition, queue },
                consumer.feed.epoch(),
                change,
                urgency,
            );
        }
    }

    /// Reports the acknowledgements of all shared subscriptions to their queues.
    pub(super) fn report(mut self) {
        let mut consumers = std::mem::take(&mut self.shard.groups.consumers);
        consumers
            .iter_mut()
            .for_each(|(id, consumer)| self.report_acknowledged(*id, consumer, Urgency::Background));
        self.shard.groups.consumers = consumers;
    }

    /// Returns messages that have waited too long, polls the members for room, and counts slow members.
    pub(super) fn tick(mut self) {
        let tick = self.shard.wheel.now();
        for id in self.shard.groups.consumers.keys().copied().collect::<Vec<_>>() {
            self.with_consumer(id, |consumer| {
                if tick.wrapping_sub(consumer.waits_since_tick) >= WAIT_TICKS_MAX {
                    consumer.feed.return_waiting();
                }
            });
        }
        let members: BTreeSet<LocalSlot> =
            self.shard.groups.memberships.iter().map(|(target, _)| *target).collect();
        let is_slow = |target: &LocalSlot| {
            self.shard.get(*target).is_some_and(|it| it.inspect(tick).oldest_in_flight_s >= SLOW_AFTER_S)
        };
        let slow = members.into_iter().filter(is_slow).count();
        self.shard.handle().counters.group_members_slow.set(slow as u64);
    }
}

//! From the queues of groups to their members on this shard.
//!
//! The shard is one consumer of each group that has a member here. It asks for as much as these have room for, sends
//! each message to the next of them, and gives back what they do not take.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::batches::{GroupConsumer, Sharing, SharingContext};
use super::frame::{AcknowledgedFrame, MemberPacket, encode_for_member};
use super::inbox::{Control, SLOW_AFTER_S, TakenPage};
use super::outbox::{Outbox, TakenFrom, TakenMessage};
use super::state::ShardState;
use crate::actors::address::slot::LocalSlot;
use crate::actors::message::{DealtMessage, OutgoingMessage};
use crate::actors::space::groups::{ConnectedMember, LiveGroups};
use crate::domain::catalog::MailboxStep;
use crate::domain::queue::group_feed::{GroupFeed, GroupPlace};
use crate::domain::queue::{QueueAddress, QueueId, QueuedMessage};
use crate::domain::window::{Offer, WindowLimits};
use crate::mqtt::properties::Properties;
use crate::mqtt::qos::QoS;
use crate::store::CatalogHandle;

/// Most queued messages of groups that one member has in flight. What a slow member holds, no other can work on.
const IN_FLIGHT_MAX: usize = 100;
/// Unwritten bytes of a member above which it is sent no further message for the moment.
const UNWRITTEN_BYTES_MAX: usize = 256 * 1024;
/// Messages that no member has taken within this many ticks are given back.
const WAIT_TICKS_MAX: u32 = 2;

impl ShardState {
    /// From now on the shard knows the groups.
    pub fn use_groups(&mut self, groups: &Arc<LiveGroups>, catalog: &CatalogHandle) {
        let new = || SharingContext { groups: Arc::clone(groups), catalog: catalog.clone() };
        self.sharing.context.get_or_insert_with(new);
    }

    /// The members of a group have changed.
    pub(super) fn group_changed(&mut self, id: QueueId) {
        let group = self.sharing.context.as_ref().and_then(|context| context.groups.get(id));
        let is_here =
            |member: &&ConnectedMember| member.node_id.is_none() && member.slot.shard == self.number;
        let members: Vec<ConnectedMember> =
            group.iter().flat_map(|it| &it.members).filter(is_here).copied().collect();
        self.note_members(id, members.iter().map(|member| member.slot.into()).collect());
        let epoch = members.first().map(|member| member.epoch);
        let known = self.sharing.consumers.remove(&id);
        // The leaders free what a consumer held in an epoch that has ended.
        let (known, ended) = match known {
            Some(known) if epoch.is_some_and(|epoch| epoch != known.feed.consumer().1) => (None, Some(known)),
            known => (known, None),
        };
        self.bytes -= ended.map_or(0, |ended| ended.feed.waiting_bytes());
        let new = || {
            let (group, epoch) = group.filter(|group| group.partitions > 0).zip(epoch)?;
            let feed = GroupFeed::new(id, group.partitions, rand::random(), epoch);
            let (principal, members, requests) = (group.principal.clone(), Vec::new(), BTreeMap::new());
            Some(GroupConsumer {
                feed,
                principal,
                members,
                turn: 0,
                requests,
                waits_since_tick: 0,
                is_due: false,
            })
        };
        if let Some(consumer) = known.or_else(new) {
            self.sharing.consumers.insert(id, GroupConsumer { members, ..consumer });
            self.with_consumer(id, |_| {});
        }
    }

    fn note_members(&mut self, id: QueueId, targets: Vec<LocalSlot>) {
        let Sharing { members, memberships, .. } = &mut self.sharing;
        for target in members.remove(&id).unwrap_or_default() {
            memberships.remove(&(target, id));
        }
        memberships.extend(targets.iter().map(|target| (*target, id)));
        members.extend((!targets.is_empty()).then_some((id, targets)));
    }

    /// Changes the consumer of a group, and has it served at the end of the turn.
    fn with_consumer(&mut self, id: QueueId, change: impl FnOnce(&mut GroupConsumer)) {
        let Some(consumer) = self.sharing.consumers.get_mut(&id) else { return };
        self.bytes -= consumer.feed.waiting_bytes();
        change(consumer);
        self.bytes += consumer.feed.waiting_bytes();
        if !std::mem::replace(&mut consumer.is_due, true) {
            self.sharing.due.push(id);
            self.wake_queueing();
        }
    }

    /// A page has come. One that cannot be read is as good as lost, so the leader deals it again.
    pub(super) fn taken(&mut self, TakenPage { group, request, page }: TakenPage) {
        let ((name, partition, sequence), tick) = (request, self.wheel.now());
        self.with_consumer(group, |consumer| {
            if consumer.feed.peek().is_none() {
                consumer.waits_since_tick = tick;
            }
            if consumer.feed.consumer().0 == name {
                consumer.feed.take(partition, sequence, page.unwrap_or_default());
            }
        });
    }

    /// A client has acknowledged a message that may be one of these, or a command.
    #[inline(never)]
    pub(super) fn acknowledge_taken(&mut self, target: LocalSlot, packet_identifier: u16) {
        let Some(state) = self.get(target).and_then(|outbox| outbox.acknowledgements.as_mut()) else {
            return;
        };
        let position = state.taken.iter().position(|taken| taken.packet_identifier == packet_identifier);
        let Some(taken) = position.and_then(|position| state.taken.remove(position)) else { return };
        if let TakenFrom::Mailbox(handover) = &taken.source {
            self.report_command(handover, MailboxStep::Acknowledged);
            return self.note_room_of_member(target);
        }
        self.finish_taken(taken, GroupFeed::acknowledge);
        self.time_progress();
        // It may have had no room for its other groups.
        if self.sharing.consumers.len() > 1 {
            self.note_room_of_member(target);
        }
    }

    fn finish_taken(&mut self, taken: TakenMessage, finish: fn(&mut GroupFeed, GroupPlace)) {
        let TakenFrom::Group { group, consumer: name, place } = taken.source else { return };
        self.with_consumer(group, |consumer| {
            if consumer.feed.consumer().0 == name {
                finish(&mut consumer.feed, place);
            }
        });
    }

    /// A connection may have room for messages of its groups.
    pub(super) fn note_room_of_member(&mut self, target: LocalSlot) {
        let (mut from, to) =
            (Bound::Included((target, QueueId(0))), Bound::Included((target, QueueId(u64::MAX))));
        while let Some(&membership) = self.sharing.memberships.range((from, to)).next() {
            self.with_consumer(membership.1, |_| {});
            from = Bound::Excluded(membership);
        }
    }

    /// A connection has ended: the leaders deal what it has not acknowledged again.
    pub(super) fn give_back_all(&mut self, ended: &mut Outbox) {
        let all = ended.acknowledgements.iter_mut().flat_map(|state| state.taken.drain(..));
        for taken in all.filter(|taken| matches!(taken.source, TakenFrom::Group { .. })) {
            self.handle().counters.group_messages_passed_on.add(1);
            self.finish_taken(taken, GroupFeed::give_back);
        }
    }

    /// Serves the groups whose members or messages have changed in this turn.
    pub(super) fn serve_groups(&mut self) {
        for id in std::mem::take(&mut self.sharing.due) {
            let Some(mut consumer) = self.sharing.consumers.remove(&id) else { continue };
            self.bytes -= consumer.feed.waiting_bytes();
            let has_sent = self.send_taken(id, &mut consumer);
            let rooms = consumer.members.iter().filter_map(|member| self.room_for_taken(member.slot.into()));
            let room = rooms.reduce(|all, room| all + room);
            if room.is_none() {
                self.report_acknowledged(id, &mut consumer);
            }
            self.request_taken(id, &mut consumer, room);
            self.bytes += consumer.feed.waiting_bytes();
            // Members with QoS 0 acknowledge nothing, so nothing else would say when their sockets have room again.
            consumer.is_due = has_sent
                && room == Some(0)
                && consumer.members.iter().any(|it| it.options.qos == QoS::AtMostOnce);
            if consumer.is_due {
                self.sharing.due.push(id);
                self.wake_queueing();
                self.handle().control(Control::Continue);
            }
            if !consumer.members.is_empty() || !consumer.feed.is_settled() {
                self.sharing.consumers.insert(id, consumer);
            }
        }
    }

    /// How many more messages a member takes now; `None` if it is gone.
    fn room_for_taken(&mut self, target: LocalSlot) -> Option<usize> {
        let (limits, unwritten_max) = (self.window_limits(), self.plain_limit().min(UNWRITTEN_BYTES_MAX));
        let outbox = self.get(target)?;
        let (messages, bytes) = outbox.queued();
        // The session's own queue goes first, because nobody else can take its messages.
        let is_busy = !outbox.is_live()
            || outbox.held.is_some()
            || outbox.feed.as_ref().is_some_and(|fed| fed.feed.has_waiting())
            || outbox.output.pending_bytes() >= unwritten_max
            || bytes > limits.bytes_max / 2;
        let in_flight_max = usize::from(outbox.window_limits(limits).in_flight_messages_max);
        let room = in_flight_max.min(limits.messages_max).min(IN_FLIGHT_MAX).saturating_sub(messages);
        Some(if is_busy { 0 } else { room })
    }

    /// Sends waiting messages to the members in turn, while one has room. Returns whether any was dealt with.
    fn send_taken(&mut self, id: QueueId, consumer: &mut GroupConsumer) -> bool {
        self.start_chunk();
        let (mut without_room, mut has_sent) = (0, false);
        while consumer.feed.peek().is_some() && without_room < consumer.members.len() {
            let member = consumer.members[consumer.turn % consumer.members.len()];
            consumer.turn = consumer.turn % consumer.members.len() + 1;
            let has_room = self.room_for_taken(member.slot.into()).is_some_and(|room| room > 0);
            without_room = if has_room { 0 } else { without_room + 1 };
            let Some((place, message)) = has_room.then(|| consumer.feed.pop()).flatten() else { continue };
            has_sent = true;
            match self.send_one(id, consumer, &member, &message) {
                Some(packet_identifier) => {
                    let source = TakenFrom::Group { group: id, consumer: consumer.feed.consumer().0, place };
                    let taken = TakenMessage { packet_identifier, source };
                    self.outbox_at(member.slot.index).acknowledgements().taken.push_back(taken);
                }
                None => {
                    consumer.feed.acknowledge(place);
                    self.time_progress();
                }
            }
        }
        has_sent
    }

    /// Returns the packet identifier, unless the message is done with: sent with QoS 0, or dropped.
    fn send_one(
        &mut self,
        group: QueueId,
        consumer: &GroupConsumer,
        member: &ConnectedMember,
        queued: &QueuedMessage,
    ) -> Option<u16> {
        let Some(properties) = queued.properties_at(self.time()) else {
            self.note_expired(1, 0);
            return None;
        };
        let (catalog, queues) = (&self.sharing.context.as_ref()?.catalog, self.queueing.queues.as_ref()?);
        let (topic, name) =
            (std::str::from_utf8(&queued.topic).ok()?, std::str::from_utf8(queued.sent_name()).ok()?);
        if !catalog.may_still_read(&consumer.principal, topic) {
            queues.metrics().dropped_forbidden.fetch_add(1, Ordering::Relaxed);
            return None;
        }
        let message =
            OutgoingMessage::new(&queued.payload, Properties::from_checked(&properties), queued.qos);
        let message = OutgoingMessage { retain: queued.retain, ..message };
        let mut scratch = std::mem::take(&mut self.scratch);
        let packet = encode_for_member(
            &mut scratch,
            &DealtMessage { group, hops: 0, name, message: &message },
            Some(member),
        );
        let sent = match packet {
            MemberPacket::Plain(payload) => {
                self.deliver_plain(member.slot.into(), &scratch, &payload);
                None
            }
            // If the member is lost, the queue has the message for the next.
            MemberPacket::Acknowledged(mut frame) => {
                frame.dealt = None;
                self.start_exchange(member.slot.into(), &frame)
            }
        };
        self.scratch = scratch;
        sent
    }

    /// Sends a packet to a member that has room, unless it is too large for that (MQTT5-3.1.2-25).
    pub(super) fn start_exchange(&mut self, target: LocalSlot, frame: &AcknowledgedFrame) -> Option<u16> {
        // The limit of bytes was checked without this message, which must go even if it is larger than that.
        let (limits, tick) = (WindowLimits { bytes_max: usize::MAX, ..self.limits.window }, self.wheel.now());
        let outbox = self.get(target)?;
        if frame.bytes() > outbox.packet_bytes_max as usize {
            self.handle().counters.messages_dropped_too_large.add(1);
            return None;
        }
        let offer =
            outbox.acknowledgements().window.offer(|| frame.queued(tick), frame.bytes(), tick, &limits);
        let Offer::Send(packet_identifier) = offer else { unreachable!("the member has room") };
        self.bytes += frame.bytes();
        self.write_acknowledged(target.index, frame, packet_identifier, 0);
        Some(packet_identifier)
    }

    fn request_taken(&mut self, group: QueueId, consumer: &mut GroupConsumer, room: Option<usize>) {
        let Some(queues) = &self.queueing.queues else { return };
        for (partition, take) in consumer.feed.requests(room, self.bytes > self.limits.shard_bytes_max) {
            let (handle, request) = (
                Arc::clone(&self.shards[usize::from(self.number)]),
                (take.consumer, partition, take.sequence),
            );
            let on_page =
                move |page| handle.control(Control::Taken(Box::new(TakenPage { group, request, page })));
            consumer.requests.insert(partition, queues.take(partition, take, on_page));
        }
    }

    fn report_acknowledged(&mut self, queue: QueueId, consumer: &mut GroupConsumer) {
        for (partition, change) in consumer.feed.report() {
            self.change_queue(QueueAddress { partition, queue }, consumer.feed.consumer().1, change);
        }
    }

    /// Tells the queues of all groups what their members have acknowledged.
    pub(super) fn report_groups(&mut self) {
        let mut consumers = std::mem::take(&mut self.sharing.consumers);
        consumers.iter_mut().for_each(|(id, consumer)| self.report_acknowledged(*id, consumer));
        self.sharing.consumers = consumers;
    }

    /// Gives back what has waited for too long, looks for room that nothing has announced, and counts slow members.
    pub(super) fn tick_groups(&mut self) {
        let tick = self.wheel.now();
        for id in self.sharing.consumers.keys().copied().collect::<Vec<_>>() {
            self.with_consumer(id, |consumer| {
                if tick.wrapping_sub(consumer.waits_since_tick) >= WAIT_TICKS_MAX {
                    consumer.feed.return_waiting();
                }
            });
        }
        let members: BTreeSet<LocalSlot> =
            self.sharing.memberships.iter().map(|(target, _)| *target).collect();
        let is_slow = |target: &LocalSlot| {
            self.get(*target).is_some_and(|it| it.inspect(tick).oldest_in_flight_s >= SLOW_AFTER_S)
        };
        let slow = members.into_iter().filter(is_slow).count();
        self.handle().counters.group_members_slow.set(slow as u64);
    }
}

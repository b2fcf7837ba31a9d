//! Shared subscriptions without a queue. Each message goes to one member, and is passed on to the next member if the
//! first is busy or has disconnected.
//!
//! The publisher's shard knows only whether its own members have room. The member's shard therefore checks again when
//! the message arrives, and passes the message on if necessary. A QoS 0 message is passed on only instead of being
//! buffered, so it still arrives at most once. For QoS 1, a shard keeps only the encoded packet, so the packet for the
//! next member is rebuilt from it.

use std::sync::Arc;

use super::delivery::Room;
use super::frame::{AcknowledgedFrame, MemberPacket, encode_for_member, encode_plain_for_member};
use super::held::HeldMessage;
use super::outbox::Outbox;
use super::state::ShardState;
use crate::actors::address::slot::{LocalSlot, PendingSlot};
use crate::actors::message::route::SharedSubscriptionTarget;
use crate::actors::message::{AssignedMessage, OutgoingMessage};
use crate::actors::space::shared_subscriptions::{ConnectedMember, LiveSharedSubscription};
use crate::domain::queue::QueueId;
use crate::domain::subscription::SubscriptionOptions;
use crate::domain::window::WindowMessage as _;
use crate::mqtt::client_side::{ServerPacket, decode_server_packet};
use crate::mqtt::frame::{FrameLimits, next_frame};
use crate::mqtt::properties::Properties;
use crate::mqtt::qos::QoS;
use crate::mqtt::version::Version;

/// After this many hops a message waits at a busy member. This bounds the extra work when all members are busy.
const BUSY_HOPS_MAX: u8 = 2;
/// After this many hops a message is dropped. Only members that have just disconnected cause so many hops.
const HOPS_MAX: u8 = 64;

/// The members that cannot take a message at once, best first. Congested nodes come late, because publishers pause only
/// if all members are on such nodes, and nothing pauses a message that is passed on.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fallback {
    Busy,
    /// A member on this node, where the tenant is congested.
    BehindPending,
    BusyBehindPending,
    OnCongestedPeer,
    /// A member that would soon be closed as slow.
    HalfFull,
}

/// Distributes the messages of shared subscriptions that have no queue.
pub struct CleanSharedSubscriptions<'a> {
    pub(super) shard: &'a mut ShardState,
}

impl CleanSharedSubscriptions<'_> {
    /// Sends a message to the next member of a shared subscription that has room. Returns 1 if another node must
    /// acknowledge the message, which then settles `pending`, and otherwise 0.
    #[inline(never)]
    pub fn dispatch(
        mut self,
        target: &SharedSubscriptionTarget,
        message: &OutgoingMessage<'_>,
        pending: Option<PendingSlot>,
    ) -> u16 {
        let renamed;
        let message = if target.is_as_published {
            message
        } else {
            renamed = OutgoingMessage { received: None, ..message.clone() };
            &renamed
        };
        let group = &*target.group;
        let name = &*target.name;
        let assigned = AssignedMessage { group: group.id, hops: 0, name, message };
        let Some((position, room)) = self.choose(group, group.turn(), &assigned) else { return 0 };
        group.end_turn(position);
        self.send_to_member(&group.members[position], room, assigned, pending)
    }

    /// The first member from `first` on that has room or, failing that, the first of the best [`Fallback`].
    #[inline]
    fn choose(
        &mut self,
        group: &LiveSharedSubscription,
        first: usize,
        assigned: &AssignedMessage<'_>,
    ) -> Option<(usize, Room)> {
        let message = assigned.message;
        let bytes = assigned.name.len() + message.properties.len() + message.payload.bytes().len();
        // The publisher has already waited for room on the link, and a passed-on message is already in memory. But
        // nothing slows the sender of passed-on messages, so those with QoS 0 keep to the link's limit.
        let may_exceed_link = assigned.hops > 0 && message.qos != QoS::AtMostOnce;
        let mut best: Option<(Fallback, (usize, Room))> = None;
        for (position, member) in group.from(first) {
            let room = match member.node_id.map(|node_id| self.shard.nodes.state(node_id)) {
                Some((true, true)) => Room::Now,
                Some((_, has_room)) if has_room || may_exceed_link => Room::Later,
                Some(_) => Room::Never,
                None if member.slot.shard == self.shard.number => {
                    self.room_of_member(member.slot.into(), bytes)
                }
                None if usize::from(member.slot.shard) < self.shard.shards.len() => Room::Now,
                None => Room::Never,
            };
            if room == Room::Never {
                continue;
            }
            let is_congested = self.is_congested(member.node_id);
            if room == Room::Now && !is_congested {
                return Some((position, room));
            }
            let fallback = self.fallback(member, room, is_congested);
            if best.is_none_or(|(known, _)| fallback < known) {
                best = Some((fallback, (position, room)));
            }
        }
        let busy = best.map(|(_, chosen)| chosen);
        let is_lost = busy.is_none() && message.qos != QoS::AtMostOnce;
        self.shard.handle().counters.group_messages_dropped.add(is_lost.into());
        busy
    }

    fn fallback(&mut self, member: &ConnectedMember, room: Room, is_congested: bool) -> Fallback {
        match (member.node_id, room) {
            (Some(_), _) if is_congested => Fallback::OnCongestedPeer,
            (None, Room::Now) => Fallback::BehindPending,
            (None, _) if self.is_half_full(member.slot.into()) => Fallback::HalfFull,
            (None, _) if is_congested => Fallback::BusyBehindPending,
            _ => Fallback::Busy,
        }
    }

    fn is_half_full(&mut self, target: LocalSlot) -> bool {
        let limits = self.shard.window_limits();
        let (messages, bytes) = self.shard.get(target).map_or((0, 0), |outbox| outbox.queued());
        messages > limits.messages_max / 2 || bytes > limits.bytes_max / 2
    }

    #[inline]
    fn is_congested(&self, node_id: Option<u64>) -> bool {
        self.shard.paused_tenants.is_congested_on(self.shard.sender.tenant, node_id)
            || node_id.is_some_and(|node_id| self.shard.nodes.pauses_publishers(node_id))
    }

    /// Whether a connection of this shard can accept a message of about this size. A connection whose queue is full is
    /// closed like any slow subscriber, and its messages go to the other members.
    #[inline]
    fn room_of_member(&mut self, target: LocalSlot, bytes: usize) -> Room {
        let limits = self.shard.window_limits();
        let plain_max = self.shard.plain_limit();
        let Some(outbox) = self.shard.get(target).filter(|it| bytes <= it.packet_bytes_max as usize) else {
            return Room::Never;
        };
        let (messages, queued_bytes) = outbox.queued();
        // Leave a margin, because `bytes` is less than the size of the packet.
        if messages >= limits.messages_max
            || messages > 0 && queued_bytes + bytes > limits.bytes_max - limits.bytes_max / 8
        {
            self.shard.close_slow(target);
            return Room::Never;
        }
        let is_busy = outbox.held.is_some()
            || messages >= usize::from(outbox.window_limits(limits).in_flight_messages_max)
            || queued_bytes > limits.bytes_max / 2
            || outbox.send_limits.cap_bytes.is_some()
            || outbox.output.pending_bytes() > plain_max / 2;
        if is_busy { Room::Later } else { Room::Now }
    }

    #[inline]
    fn send_to_member(
        &mut self,
        member: &ConnectedMember,
        room: Room,
        mut assigned: AssignedMessage<'_>,
        pending: Option<PendingSlot>,
    ) -> u16 {
        if room == Room::Later {
            assigned.hops = assigned.hops.max(BUSY_HOPS_MAX);
        }
        if let Some(node_id) = member.node_id {
            self.shard.handle().wait_for_nodes(true);
            self.shard.nodes.assign_to_member(node_id, &assigned, member.slot, pending);
            self.shard.handle().counters.messages_forwarded.add(1);
            self.shard.wake_flusher();
            return 1;
        }
        let mut scratch = std::mem::take(&mut self.shard.scratch);
        if !self.shard.is_direct(member.slot.shard) {
            self.shard.batch_for(member.slot.shard).push_assigned(&assigned, Some(member), &mut scratch);
        } else {
            match encode_for_member(&mut scratch, &assigned, member) {
                MemberPacket::Plain(payload) => {
                    self.shard.deliver_plain(member.slot.into(), &scratch, &payload)
                }
                MemberPacket::Acknowledged(frame) => {
                    self.shard.deliver_acknowledged(member.slot.into(), &frame)
                }
            }
        }
        self.shard.scratch = scratch;
        0
    }

    /// Delivers a message that another thread has assigned to a connection of this thread.
    pub(super) fn deliver_assigned(mut self, target: Option<LocalSlot>, frame: &AcknowledgedFrame) {
        let may_wait = frame.assigned.is_none_or(|(hops, _)| hops >= BUSY_HOPS_MAX);
        match target.map(|target| (target, self.room_of_member(target, frame.bytes()))) {
            Some((target, Room::Now)) => self.shard.deliver_acknowledged(target, frame),
            Some((target, Room::Later)) if may_wait => self.shard.deliver_acknowledged(target, frame),
            _ => self.pass_on(target, frame),
        }
    }

    /// As [`Self::deliver_assigned`], for a member that receives the message with QoS 0.
    pub(super) fn deliver_assigned_plain(
        mut self,
        member: Option<(LocalSlot, Version, SubscriptionOptions)>,
        assigned: &AssignedMessage<'_>,
    ) {
        let (target, message) = (member.map(|(target, ..)| target), assigned.message);
        let bytes = assigned.name.len() + message.properties.len() + message.payload.bytes().len();
        let stays = match target.map_or(Room::Never, |target| self.room_of_member(target, bytes)) {
            Room::Now => true,
            Room::Later => assigned.hops >= BUSY_HOPS_MAX,
            Room::Never => assigned.hops >= HOPS_MAX,
        };
        if !stays
            && let Some(group) = self.live_shared_subscription(assigned.group)
            && self.may_reassign(&group, assigned.name)
            && self.reassign(&group, target, assigned)
        {
            return;
        }
        // If the connection cannot take the message either, this counts the drop.
        let Some((target, version, options)) = member else { return };
        let mut scratch = std::mem::take(&mut self.shard.scratch);
        let payload = encode_plain_for_member(&mut scratch, assigned, version, options);
        self.shard.deliver_plain(target, &scratch, &payload);
        self.shard.scratch = scratch;
    }

    /// Passes the unacknowledged messages of a closed connection on to other members.
    pub(super) fn pass_on_all(mut self, target: LocalSlot, ended: &Outbox) {
        self.shard.send_as(ended.tenant());
        let held = ended.held.iter().flat_map(|held| held.iter()).filter_map(HeldMessage::acknowledged);
        let unacknowledged = ended.acknowledgements.iter().flat_map(|state| state.window.frames());
        let tick = self.shard.wheel.now();
        for frame in unacknowledged.chain(held).filter(|frame| frame.assigned.is_some()) {
            if frame.is_expired(tick) {
                self.shard.note_expired(1, 0);
            } else {
                // Reset the hop count, so that the message can search for a member with room again.
                let mut frame = frame.clone().at(tick);
                frame.assigned = frame.assigned.map(|(_, version)| (0, version));
                self.pass_on(Some(target), &frame);
            }
        }
    }

    fn live_shared_subscription(&self, id: QueueId) -> Option<Arc<LiveSharedSubscription>> {
        self.shard.groups.context.as_ref()?.groups.get(id)
    }

    /// Rechecks the topic rules, because a member with other claims may have joined since the message was routed.
    fn may_reassign(&self, group: &LiveSharedSubscription, name: &str) -> bool {
        group.principal.device().is_none()
            || self.shard.groups.context.as_ref().is_some_and(|context| {
                context.catalog.read(|catalog| catalog.may_reassign(&group.principal, &group.labels, name))
            })
    }

    /// Sends a packet to a member after the one at `from`.
    #[cold]
    fn pass_on(&mut self, from: Option<LocalSlot>, frame: &AcknowledgedFrame) {
        let found = frame
            .assigned
            .filter(|(hops, _)| *hops < HOPS_MAX)
            .zip(self.live_shared_subscription(frame.group));
        let Some(((hops, version), group)) = found else {
            return self.shard.handle().counters.group_messages_dropped.add(1);
        };
        let mut bytes = [&*frame.head, frame.payload.as_deref().unwrap_or_default()].concat();
        // The stored packet identifier is 0, which the decoder would reject.
        bytes[frame.packet_identifier_at as usize] = 1;
        let packet = next_frame(&bytes, FrameLimits { packet_bytes_max: usize::MAX }).ok().flatten();
        let Some(Ok(ServerPacket::Publish(packet, _))) = packet.map(|it| decode_server_packet(&it, version))
        else {
            return self.shard.handle().counters.group_messages_dropped.add(1);
        };
        if !self.may_reassign(&group, packet.topic) {
            return self.shard.handle().counters.group_messages_dropped.add(1);
        }
        // A packet for MQTT 3.1.1 does not contain the expiry.
        let mut expiry = Vec::new();
        let mut properties = packet.properties;
        if let Some(expiry_s) = frame.expiry_s.filter(|_| !version.has_properties()) {
            properties.write_with_expiry(expiry_s, &mut expiry);
            properties = Properties::from_checked(&expiry);
        }
        let message = OutgoingMessage::new(packet.payload, properties, packet.qos);
        let message = OutgoingMessage { retain: packet.retain, ..message };
        self.reassign(
            &group,
            from,
            &AssignedMessage { group: group.id, hops, name: packet.topic, message: &message },
        );
    }

    /// Sends a message to a member after the one at `from`. Returns whether any member can take the message.
    #[cold]
    fn reassign(
        &mut self,
        group: &LiveSharedSubscription,
        from: Option<LocalSlot>,
        arrived: &AssignedMessage<'_>,
    ) -> bool {
        let (hops, assigned) = (arrived.hops, AssignedMessage { hops: arrived.hops + 1, ..*arrived });
        let from = from.map(|from| self.shard.slot(from));
        let before = group.members.iter().position(|it| Some(it.slot) == from && it.node_id.is_none());
        // A slow member's share is spread round-robin. Later hops go to the next member, so that all are tried.
        let first = match before {
            Some(before) if hops > 0 || before == group.turn() => (before + 1) % group.members.len(),
            _ => group.turn(),
        };
        let Some((position, room)) = self.choose(group, first, &assigned) else { return false };
        group.end_turn(position);
        self.shard.handle().counters.group_messages_passed_on.add(u64::from(Some(position) != before));
        self.send_to_member(&group.members[position], room, assigned, None);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::actors::address::slot::OutboxSlot;
    use crate::actors::shard::backpressure::memory_tests::SmallNode;
    use crate::actors::space::traffic::TenantKey;
    use crate::domain::id::BrokerId;
    use crate::domain::principal::Principal;

    /// A node that had paused the tenant still got its members' share, because publishers wait only for all members.
    #[tokio::test]
    async fn members_on_a_congested_node_come_last() {
        let member = |node_id| ConnectedMember {
            node_id: Some(node_id),
            slot: OutboxSlot { shard: 0, index: 0, generation: 0 },
            epoch: 1,
            version: Version::V5,
            options: SubscriptionOptions::new(QoS::AtLeastOnce, 0, None).unwrap(),
        };
        let principal = Principal::Broker(BrokerId::new("b"));
        let group = LiveSharedSubscription::without_queue(principal, vec![member(2), member(3)]);
        let message = OutgoingMessage::new(b"", Properties::EMPTY, QoS::AtLeastOnce);
        let assigned = AssignedMessage { group: group.id, hops: 0, name: "a", message: &message };
        let mut node = SmallNode::new();
        let mut choose_after_report_of = |node_id| {
            node.shard.nodes.shared().congestion.note_report(node_id, vec![TenantKey::default()]);
            node.shard.refresh_nodes();
            node.shard.clean_shared_subscriptions().choose(&group, 0, &assigned)
        };
        assert_eq!(choose_after_report_of(2), Some((1, Room::Now)));
        assert_eq!(choose_after_report_of(3), Some((0, Room::Now)));
    }
}

//! Messages for groups that take no queue: each goes to one member, and from a busy or lost one on to the next.
//!
//! The publisher's shard knows only whether its own members have room. So the shard of a member decides again when the
//! message arrives, and passes it on if it must. The packet is all that a shard keeps of a message, so the next
//! member's is made from that.

use std::sync::Arc;

use super::delivery::Room;
use super::frame::{AcknowledgedFrame, MemberPacket, encode_for_member};
use super::held::HeldMessage;
use super::outbox::Outbox;
use super::state::ShardState;
use crate::actors::address::slot::{LocalSlot, PendingSlot};
use crate::actors::message::route::GroupTarget;
use crate::actors::message::{DealtMessage, OutgoingMessage};
use crate::actors::space::groups::{ConnectedMember, LiveGroup};
use crate::domain::queue::QueueId;
use crate::domain::window::WindowMessage as _;
use crate::mqtt::client_side::{ServerPacket, decode_server_packet};
use crate::mqtt::frame::{FrameLimits, next_frame};
use crate::mqtt::qos::QoS;

/// After this many hops a message waits at a busy member. It bounds the extra work of a group that is busy as a whole.
const BUSY_HOPS_MAX: u8 = 2;
/// After this many it is dropped. Only members that have just gone can pass it on so often.
const HOPS_MAX: u8 = 64;

impl ShardState {
    /// Sends a message to the next member of a group that has room. Returns 1 if another node has yet to acknowledge
    /// it, which then settles `pending`.
    #[inline(never)]
    pub fn deal(
        &mut self,
        target: &GroupTarget,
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
        let (group, name) = (&*target.group, &*target.name);
        let dealt = DealtMessage { group: group.id, hops: 0, name, message };
        let Some((position, room)) = self.choose(group, group.turn(), &dealt) else { return 0 };
        group.end_turn(position);
        self.send_to_member(&group.members[position], room, dealt, pending)
    }

    /// The first member from `first` on that has room or, if none has, the first that can let the message wait.
    #[inline]
    fn choose(&mut self, group: &LiveGroup, first: usize, dealt: &DealtMessage<'_>) -> Option<(usize, Room)> {
        let message = dealt.message;
        let bytes = dealt.name.len() + message.properties.len() + message.payload.bytes().len();
        let mut busy = None;
        for (position, member) in group.from(first) {
            let room = match member.node_id.map(|node_id| self.nodes.state(node_id)) {
                Some((true, true)) => Room::Now,
                // Its publisher has waited for room on the link. What is passed on was in memory already.
                Some((_, has_room)) if has_room || dealt.hops > 0 => Room::Later,
                Some(_) => Room::Never,
                None if member.slot.shard == self.number => self.room_of_member(member.slot.into(), bytes),
                None if usize::from(member.slot.shard) < self.shards.len() => Room::Now,
                None => Room::Never,
            };
            match room {
                Room::Now => return Some((position, room)),
                Room::Later => busy = busy.or(Some((position, room))),
                Room::Never => {}
            }
        }
        let is_lost = busy.is_none() && message.qos != QoS::AtMostOnce;
        self.handle().counters.group_messages_dropped.add(is_lost.into());
        busy
    }

    /// Whether a connection of this shard takes a message of about this size. One whose queue is full is closed, like
    /// any slow subscriber, and what it holds goes to the others.
    #[inline]
    fn room_of_member(&mut self, target: LocalSlot, bytes: usize) -> Room {
        let (limits, plain_max) = (self.window_limits(), self.plain_limit());
        let Some(outbox) = self.get(target).filter(|it| bytes <= it.packet_bytes_max as usize) else {
            return Room::Never;
        };
        let (messages, queued_bytes) = outbox.queued();
        // With a margin, because `bytes` is less than the size of the packet.
        if messages >= limits.messages_max
            || messages > 0 && queued_bytes + bytes > limits.bytes_max - limits.bytes_max / 8
        {
            self.close_slow(target);
            return Room::Never;
        }
        let is_busy = outbox.held.is_some()
            || messages >= usize::from(outbox.window_limits(limits).in_flight_messages_max)
            || queued_bytes > limits.bytes_max / 2
            || outbox.output.pending_bytes() > plain_max / 2;
        if is_busy { Room::Later } else { Room::Now }
    }

    #[inline]
    fn send_to_member(
        &mut self,
        member: &ConnectedMember,
        room: Room,
        mut dealt: DealtMessage<'_>,
        pending: Option<PendingSlot>,
    ) -> u16 {
        if room == Room::Later {
            dealt.hops = dealt.hops.max(BUSY_HOPS_MAX);
        }
        if let Some(node_id) = member.node_id {
            self.handle().wait_for_nodes(true);
            self.nodes.deal(node_id, &dealt, member.slot, pending);
            self.handle().counters.messages_forwarded.add(1);
            self.wake_flusher();
            return 1;
        }
        let mut scratch = std::mem::take(&mut self.scratch);
        if member.slot.shard != self.number {
            self.batch_for(member.slot.shard).push_dealt(&dealt, Some(member), &mut scratch);
        } else {
            match encode_for_member(&mut scratch, &dealt, Some(member)) {
                MemberPacket::Plain(payload) => self.deliver_plain(member.slot.into(), &scratch, &payload),
                MemberPacket::Acknowledged(frame) => self.deliver_acknowledged(member.slot.into(), &frame),
            }
        }
        self.scratch = scratch;
        0
    }

    /// Takes a message that another thread has dealt to a connection of this one.
    pub(super) fn deliver_dealt(&mut self, target: Option<LocalSlot>, frame: &AcknowledgedFrame) {
        let may_wait = frame.dealt.is_none_or(|(hops, _)| hops >= BUSY_HOPS_MAX);
        match target.map(|target| (target, self.room_of_member(target, frame.bytes()))) {
            Some((target, Room::Now)) => self.deliver_acknowledged(target, frame),
            Some((target, Room::Later)) if may_wait => self.deliver_acknowledged(target, frame),
            _ => self.pass_on(target, frame),
        }
    }

    /// A connection has ended: other members get what it has not acknowledged.
    pub(super) fn pass_on_all(&mut self, target: LocalSlot, ended: &Outbox) {
        let held = ended.held.iter().flat_map(|held| held.iter()).filter_map(HeldMessage::acknowledged);
        let unacknowledged = ended.acknowledgements.iter().flat_map(|state| state.window.frames());
        let tick = self.wheel.now();
        for frame in unacknowledged.chain(held).filter(|frame| frame.dealt.is_some()) {
            if frame.is_expired(tick) {
                self.note_expired(1, 0);
            } else {
                // The hops that led here are over, and it may look for a member with room again.
                let mut frame = frame.clone().at(tick);
                frame.dealt = frame.dealt.map(|(_, version)| (0, version));
                self.pass_on(Some(target), &frame);
            }
        }
    }

    fn live_group(&self, id: QueueId) -> Option<Arc<LiveGroup>> {
        self.sharing.context.as_ref()?.groups.get(id)
    }

    /// Sends a packet to a member after the one at `from`.
    #[cold]
    fn pass_on(&mut self, from: Option<LocalSlot>, frame: &AcknowledgedFrame) {
        let found = frame.dealt.filter(|(hops, _)| *hops < HOPS_MAX).zip(self.live_group(frame.group));
        let Some(((hops, version), group)) = found else {
            return self.handle().counters.group_messages_dropped.add(1);
        };
        let mut bytes = [&*frame.head, frame.payload.as_deref().unwrap_or_default()].concat();
        // A blank packet identifier is none that a decoder takes.
        bytes[frame.packet_identifier_at as usize] = 1;
        let packet = next_frame(&bytes, FrameLimits { packet_bytes_max: usize::MAX }).ok().flatten();
        let Some(Ok(ServerPacket::Publish(packet, _))) = packet.map(|it| decode_server_packet(&it, version))
        else {
            return self.handle().counters.group_messages_dropped.add(1);
        };
        let message = OutgoingMessage::new(packet.payload, packet.properties, packet.qos);
        let message = OutgoingMessage { retain: packet.retain, ..message };
        let dealt = DealtMessage { group: group.id, hops: hops + 1, name: packet.topic, message: &message };
        let from = from.map(|from| self.slot(from));
        let before = group.members.iter().position(|it| Some(it.slot) == from && it.node_id.is_none());
        // The others take turns for the share of a slow member. Past gone members it goes round, to reach all.
        let first = match before {
            Some(before) if hops > 0 || before == group.turn() => (before + 1) % group.members.len(),
            _ => group.turn(),
        };
        if let Some((position, room)) = self.choose(&group, first, &dealt) {
            group.end_turn(position);
            self.handle().counters.group_messages_passed_on.add(u64::from(Some(position) != before));
            self.send_to_member(&group.members[position], room, dealt, None);
        }
    }
}

//! Keeps reading a publisher that the node has paused for the Raft log or for memory.
//!
//! A client that closes its socket loses what the node has not read, and its acknowledgements and PINGREQs are behind
//! its messages. So the packets are buffered ([`ReadAhead`]), and handled in order when the pause ends. Only two kinds
//! overtake: acknowledgements, because they free memory, and a PINGREQ that has waited for too long.

use std::sync::Arc;
use std::time::Duration;

use actix::prelude::{AsyncContext, Context};

use super::remainder::frames;
use super::{ConnectionActor, Flow, Phase};
use crate::actors::close::CloseReason;
use crate::actors::read_ahead::{PacketChunk, ReadAhead};
use crate::actors::shard::{self, ShardState};
use crate::domain::catalog::Moment;
use crate::mqtt::frame::{FrameLimits, next_frame};
use crate::mqtt::packet::control::encode_pingresp;
use crate::mqtt::packet::publish;
use crate::mqtt::packet_type::PacketType;

/// Clients also use PINGRESP to learn that their earlier packets are handled. So a PINGREQ keeps its place for a
/// quarter of the keep-alive, and at most this long.
const PING_WAIT_MAX: Duration = Duration::from_secs(5);

impl ConnectionActor {
    /// Begins to read ahead, if the connection's pause calls for it.
    #[cold]
    pub(super) fn begin_reading_ahead(&mut self, context: &mut Context<Self>) {
        let Phase::Live(session) = &self.phase else { return };
        if self.link.should_read_ahead() && !self.link.is_reading_ahead() {
            let pool = Arc::clone(&self.environment.read_ahead);
            let ahead = ReadAhead::new(pool, session.space.id.clone(), self.link.tail.borrow().len());
            *self.link.ahead.borrow_mut() = Some(Box::new(ahead));
            self.read_ahead(&[], self.arrival(), context);
        }
    }

    /// Buffers the complete packets of `tail` and `bytes`, which were read at `arrival`, or just now.
    #[cold]
    pub(super) fn read_ahead(&mut self, bytes: &[u8], arrival: Option<Moment>, context: &mut Context<Self>) {
        let arrival = arrival.unwrap_or_else(|| self.present_moment());
        let shard = shard::current();
        let shard = &mut *shard.borrow_mut();
        let mut tail = self.link.tail.take();
        tail.extend_from_slice(bytes);
        let limits = FrameLimits { packet_bytes_max: self.packet_bytes_max };
        let may_overtake = !self.link.is_traced() && shard.check_lease();
        let (mut chunk, mut taken, mut pings, mut has_left) = (None, 0, 0, false);
        for (packet, frame) in frames(&tail, limits) {
            taken += packet.len();
            let kind = frame.header.packet_type;
            if may_overtake && matches!(kind, PacketType::Puback | PacketType::Pubrec | PacketType::Pubcomp) {
                if let Flow::Close(reason) = self.handle_packet(shard, packet, &frame, context) {
                    self.begin_close(shard, reason);
                }
                continue;
            }
            chunk.get_or_insert_with(|| PacketChunk::new(tail.len(), arrival)).push(packet);
            pings += usize::from(kind == PacketType::Pingreq);
            if kind == PacketType::Disconnect {
                has_left = true;
                break;
            }
        }
        if taken > 0 {
            tail = tail[taken..].to_vec();
        }
        self.link.with_ahead(|ahead| {
            if let Some(chunk) = chunk {
                ahead.push_back(chunk);
            }
            ahead.has_disconnect |= has_left;
            ahead.unanswered_pings += pings;
            ahead.is_stopped |= has_left || next_frame(&tail, limits).is_err();
            ahead.recount(tail.len());
        });
        *self.link.tail.borrow_mut() = tail;
        if has_left {
            self.register_remainder();
        } else if pings > 0 {
            self.schedule_pings(shard, context);
        }
    }

    /// The stream has ended behind the buffered packets.
    #[cold]
    pub(super) fn end_reading_ahead(&self, reason: CloseReason) {
        self.link.with_ahead(|ahead| (ahead.is_stopped, ahead.end) = (true, Some(reason)));
        self.register_remainder();
    }

    fn register_remainder(&self) {
        let Phase::Live(session) = &self.phase else { return };
        let (version, mut aliases) = (self.link.version.get(), session.topic_aliases.clone());
        let limits = FrameLimits { packet_bytes_max: self.packet_bytes_max };
        self.link.with_ahead(|ahead| {
            let frames = ahead.packets().flat_map(|bytes| frames(bytes, limits)).map(|(_, frame)| frame);
            let messages = frames.filter(|frame| frame.header.packet_type == PacketType::Publish);
            let topics = messages.filter_map(|frame| {
                let message = publish::decode(&frame, version, "").ok()?;
                match message.topic_alias {
                    Some(alias) => aliases.resolve(alias, message.topic).ok(),
                    None => Some(Arc::from(message.topic)),
                }
            });
            ahead.remainder = Some(self.environment.remainders.add(&session.identity.principal, topics));
        });
    }

    fn schedule_pings(&self, shard: &mut ShardState, context: &mut Context<Self>) {
        let keep_alive_s = shard.get(self.slot.into()).map_or(0, |outbox| outbox.meters.keep_alive_s);
        let is_first = |ahead: &mut ReadAhead| !std::mem::replace(&mut ahead.has_ping_timer, true);
        if keep_alive_s > 0 && self.link.with_ahead(is_first) == Some(true) {
            let wait = (Duration::from_secs(keep_alive_s.into()) / 4).min(PING_WAIT_MAX);
            context.run_later(wait, |actor, _| actor.answer_pings());
        }
    }

    fn answer_pings(&self) {
        let due = self.link.with_ahead(|ahead| {
            let due = std::mem::take(&mut ahead.unanswered_pings);
            ahead.answered_pings += due;
            ahead.has_ping_timer = false;
            due
        });
        if let Some(due @ 1..) = due {
            let encode = |out: &mut Vec<u8>| (0..due).for_each(|_| encode_pingresp(out));
            shard::current().borrow_mut().send_control(self.slot, encode);
        }
    }

    /// Handles the oldest buffered packets. After the last of them, the connection reads as usual, or closes.
    #[cold]
    pub(super) fn handle_read_ahead(&mut self, context: &mut Context<Self>) {
        if self.has_lost_access() {
            return self.close(&CloseReason::CredentialsRevoked, context);
        }
        if let Some(mut chunk) = self.link.with_ahead(ReadAhead::pop_front).flatten() {
            self.set_arrival(Some(chunk.arrival));
            let shard = shard::current();
            let shard = &mut *shard.borrow_mut();
            shard.start_chunk();
            chunk.handled += self.handle_packets(shard, chunk.unhandled(), context);
            self.link.with_ahead(|ahead| {
                ahead.put_back(chunk);
                ahead.recount(self.link.tail.borrow().len());
            });
        }
        let finished = self.link.ahead.borrow_mut().take_if(|it| it.is_empty() && !self.link.is_paused());
        if let Some(mut ahead) = finished {
            self.link.wake_for_tail();
            if let Some(reason) = ahead.end.take().filter(|_| !self.link.is_draining.get()) {
                self.link.note_close(reason);
            }
        }
        self.close_if_requested(context);
    }
}

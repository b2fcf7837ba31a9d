//! The actor of one MQTT connection. It runs on one arbiter thread from accept to close.
//!
//! The read stream drives the actor, which handles all complete packets of one read in order and without blocking.
//! Asynchronous work (authentication, requests to the space actor, disk writes) either pauses the stream or leaves an
//! acknowledgement pending, and its result arrives as a message. Each pause has exactly one event that ends it; see
//! "Why a connection pauses" in `src/engine/DESIGN.md`.
//!
//! Reading order:
//!
//! - [`accept`] starts the actor, and [`stream`] reads the socket, during some pauses by [`reading_ahead`].
//! - [`connect`] interprets the [`connect_fields`] and opens the [`session`]. [`departure`] notices a client that
//!   leaves meanwhile, and [`revocation`] a certificate that is revoked meanwhile.
//! - [`publish`] handles messages, with [`topic_aliases`], [`incoming`] (QoS 2) and [`order`] (of retained and live
//!   messages). [`refuse`] rejects messages, and [`mailbox`] handles device commands and replies.
//! - [`queued`] publishes to queues and delivers from them.
//! - [`subscribe`] changes subscriptions for [`pipelined`] packets, and [`retained`] sends the matching retained
//!   messages.
//! - [`close`] ends the connection, and [`expiry`] does so when a JWT or certificate expires. [`remainder`] handles the
//!   packets of a client that has already left, and [`arrival`] keeps packets that have waited behind later writes.
//! - [`traced`] handles the packets of a connection while it is traced, and [`recorded`] keeps a device's last ones.
//!
//! Invariants: the actor writes to sockets through its shard only; its topic space is fixed when CONNECT is accepted.

mod accept;
mod arrival;
mod close;
mod connect;
mod connect_fields;
mod departure;
mod expiry;
mod incoming;
mod mailbox;
mod order;
mod pipelined;
mod publish;
mod queued;
mod reading_ahead;
mod recorded;
mod refuse;
mod remainder;
mod retained;
mod revocation;
mod session;
mod stream;
mod subscribe;
mod topic_aliases;
mod traced;

use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;

use actix::prelude::{Actor, AsyncContext, Context, Handler, StreamHandler};

pub use accept::{start, start_admitting_anonymous, start_by_token};
pub use session::LiveSession;
use stream::{ReadEvent, ReadStream, take_due_close, with_read_bytes};

use crate::actors::address::slot::OutboxSlot;
use crate::actors::close::CloseReason;
use crate::actors::environment::Environment;
use crate::actors::message::ReceivedPacket;
use crate::actors::read_ahead::ReadAhead;
use crate::actors::session::authenticator::{PeerCertificate, TokenLogin};
use crate::actors::shard::link::{ConnectionState, LargePacket};
use crate::actors::shard::pause::PauseReason;
use crate::actors::shard::{self, DUP_FLAG, ShardState};
use crate::actors::space_actor::activity::Activity;
use crate::actors::space_actor::messages::{Attached, Unsubscribed};
use crate::domain::queue::SESSION_IDENTIFIERS;
use crate::domain::window::Answer;
use crate::mqtt::frame::{FIXED_HEADER_BYTES_MAX, Frame, FrameLimits, next_frame, packet_bytes_needed};
use crate::mqtt::packet::acknowledge::Acknowledgement;
use crate::mqtt::packet::burst::Burst;
use crate::mqtt::packet::connect::check_start;
use crate::mqtt::packet::control::encode_pingresp;
use crate::mqtt::packet::{ClientPacket, decode_next_packet};
use crate::mqtt::packet_type::PacketType;
use crate::mqtt::version::Version;
use crate::mqtt::violation::Violation;

/// The lifecycle phase of a connection.
enum Phase {
    /// Waiting for CONNECT.
    Opened,
    /// CONNECT is being decided: by the password check, then by the actor of its topic space.
    Connecting(Box<connect::Connecting>),
    /// CONNACK 0 was sent.
    Live(Box<LiveSession>),
    /// Closing; nothing more is handled.
    Closed,
}

/// What to do after a packet.
#[derive(Debug)]
enum Flow {
    /// Handle the next packet.
    Continue,
    /// Stop reading until the CONNECT is decided.
    Pause,
    /// The packet was not handled. Pause, and handle the packet afterwards.
    Later(PauseReason),
    /// As [`Self::Later`], for a QoS 2 message whose serial (deduplication key) must be committed first.
    Unnumbered,
    /// The packet is a SUBSCRIBE or UNSUBSCRIBE, which is handled together with the packets of its type that follow.
    Pipelined,
    /// End the connection.
    Close(CloseReason),
}

/// The actor of one connection.
pub struct ConnectionActor {
    environment: Arc<Environment>,
    link: Rc<ConnectionState>,
    slot: OutboxSlot,
    peer: SocketAddr,
    certificate: Option<PeerCertificate>,
    token: Option<TokenLogin>,
    /// Whether the listener admits clients without credentials.
    admits_anonymous: bool,
    packet_bytes_max: usize,
    /// The remaining bytes of an oversized packet that is being discarded.
    skipped_bytes: usize,
    phase: Phase,
}

impl Actor for ConnectionActor {
    type Context = Context<Self>;

    fn started(&mut self, context: &mut Self::Context) {
        context.add_stream(ReadStream::new(Rc::clone(&self.link), self.slot));
    }
}

impl StreamHandler<ReadEvent> for ConnectionActor {
    fn handle(&mut self, event: ReadEvent, context: &mut Self::Context) {
        match event {
            ReadEvent::Bytes { length, received } => {
                with_read_bytes(length, |bytes| self.received(bytes, received, context));
            }
            ReadEvent::Resumed => {
                self.handle_tail(context);
                self.return_unused_turn();
            }
            ReadEvent::Paused => self.begin_reading_ahead(context),
            ReadEvent::Buffered => {
                self.handle_read_ahead(context);
                self.return_unused_turn();
            }
            ReadEvent::EndedAhead(reason) => self.end_reading_ahead(reason),
            ReadEvent::Backlog => self.send_backlog(),
            ReadEvent::Dropped => {
                if let Phase::Live(session) = &self.phase {
                    self.environment
                        .event_log
                        .deliveries_dropped(&session.identity, &session.client.client_id);
                }
            }
            ReadEvent::Close(reason) => self.close(&reason, context),
        }
    }

    /// The stream never finishes by itself; the connection is closed by [`Self::close`].
    fn finished(&mut self, _context: &mut Self::Context) {}
}

impl ConnectionActor {
    /// Handles `bytes`, of which the last `received` are new.
    fn received(&mut self, bytes: &[u8], received: usize, context: &mut Context<Self>) {
        let shard = shard::current();
        {
            let mut shard = shard.borrow_mut();
            shard.start_chunk();
            let tick = shard.tick();
            shard.handle().counters.bytes_received.add(received as u64);
            shard.charge(received);
            if let Some(outbox) = shard.get(self.slot.into()) {
                outbox.deadlines.last_read_tick = tick;
                outbox.meters.received.add(tick, 0, received);
                if let Some(presence) = &outbox.presence {
                    presence.received(received);
                }
            }
        }
        if self.link.is_reading_ahead() {
            return self.read_ahead(bytes, None, context);
        }
        self.set_arrival(None);
        let has_long_tail = !self.link.tail.borrow().is_empty();
        if has_long_tail {
            self.link.tail.borrow_mut().extend_from_slice(bytes);
            self.handle_tail(context);
        } else {
            let consumed = self.handle_packets(&mut shard.borrow_mut(), bytes, context);
            self.keep(&bytes[consumed..]);
            self.close_if_requested(context);
        }
        if !self.link.tail.borrow().is_empty() {
            shard.borrow_mut().note_unhandled(self.slot.into(), &self.link);
        }
    }

    /// Handles the bytes that are buffered from earlier reads.
    fn handle_tail(&mut self, context: &mut Context<Self>) {
        let tail = self.link.tail.take();
        let shard = shard::current();
        let consumed = self.handle_packets(&mut shard.borrow_mut(), &tail, context);
        if consumed == 0 {
            *self.link.tail.borrow_mut() = tail;
        } else {
            self.keep(&tail[consumed..]);
        }
        self.close_if_requested(context);
    }

    /// The message that waited for the store window may since have been rejected, or may now wait for something else.
    fn return_unused_turn(&mut self) {
        if let Phase::Live(session) = &mut self.phase
            && let Some(paced) = &mut session.paced
            && !self.link.is_paused_for(PauseReason::StoreWindow)
        {
            paced.return_turn();
        }
    }

    fn keep(&self, rest: &[u8]) {
        if !rest.is_empty() {
            *self.link.tail.borrow_mut() = rest.to_vec();
        }
    }

    fn close_if_requested(&mut self, context: &mut Context<Self>) {
        if let Some(reason) = take_due_close(&self.link) {
            self.close(&reason, context);
        }
    }

    /// Handles all complete packets, and returns the number of bytes consumed. A close reason is stored in the link,
    /// because closing needs the shard that is borrowed here. An established client's packets are handled only if the
    /// node has a lease, which is checked after they were read and before they have any effect.
    fn handle_packets(&mut self, shard: &mut ShardState, bytes: &[u8], context: &mut Context<Self>) -> usize {
        shard.start_chunk();
        let before = shard.handle().counters.messages_received.get();
        let consumed = if self.link.is_traced() {
            self.handle_traced(shard, bytes, context)
        } else {
            self.handle_each(shard, bytes, context)
        };
        if consumed > 0 {
            self.link.large_packet.set(LargePacket::None);
        }
        // Update the space's counter only once per read, because threads share it.
        if let (Phase::Live(session), messages @ 1..) =
            (&self.phase, shard.handle().counters.messages_received.get() - before)
        {
            session.space.traffic.note_messages(messages);
            let tick = shard.tick();
            if let Some(outbox) = shard.get(self.slot.into()) {
                outbox.meters.received.add(tick, messages as u32, 0);
                if let Some(state) = outbox.acknowledgements.as_mut().filter(|it| !it.pending.is_empty()) {
                    state.unfinished_bytes += consumed;
                    shard.list_for_scan(self.slot.index);
                }
            }
        }
        consumed
    }

    fn handle_each(&mut self, shard: &mut ShardState, bytes: &[u8], context: &mut Context<Self>) -> usize {
        if let Phase::Live(session) = &mut self.phase {
            if !shard.check_lease() {
                return 0;
            }
            session.logged.begin_sending(shard, session.space.tenant());
        }
        let mut consumed = 0;
        if self.skipped_bytes > 0 {
            consumed = self.skip(bytes.len());
        }
        while consumed < bytes.len() {
            let limits = FrameLimits { packet_bytes_max: self.packet_bytes_max };
            if Burst::may_start_with(bytes[consumed])
                && let Phase::Live(session) = &self.phase
                && let Some(taken) =
                    session.publish_burst(&self.environment, shard, &bytes[consumed..], &self.link, limits)
            {
                consumed += taken;
                continue;
            }
            let frame = match next_frame(&bytes[consumed..], limits) {
                Ok(Some(frame)) => frame,
                Ok(None) => break,
                Err(Violation::ReservedFlags { .. }) if self.is_repeated_in_3_1(bytes[consumed]) => {
                    let taken = self.handle_without_dup(shard, &bytes[consumed..], context);
                    consumed += taken;
                    if taken == 0 || self.link.is_paused() || self.link.is_closing() {
                        break;
                    }
                    continue;
                }
                Err(Violation::PacketTooLarge { .. }) if self.make_room_for_jwt() => continue,
                Err(violation) => {
                    return consumed + self.handle_unread(shard, &bytes[consumed..], violation);
                }
            };
            let unhandled = &bytes[consumed..];
            consumed += frame.len;
            match self.handle_packet(shard, unhandled, &frame, context) {
                Flow::Continue => {}
                Flow::Pause => {
                    self.link.pause(PauseReason::Connect);
                    break;
                }
                Flow::Later(reason) => {
                    consumed -= frame.len;
                    self.note_delay();
                    self.link.pause(reason);
                    break;
                }
                Flow::Unnumbered => {
                    consumed -= frame.len;
                    self.number(shard, &bytes[consumed..], limits);
                    self.note_delay();
                    self.link.pause(PauseReason::Serials);
                    break;
                }
                Flow::Pipelined => {
                    consumed -= frame.len;
                    consumed += self.change_subscriptions(shard, &bytes[consumed..], context);
                    if self.link.is_paused() {
                        break;
                    }
                }
                Flow::Close(reason) => {
                    self.begin_close(shard, reason);
                    return bytes.len();
                }
            }
        }
        consumed
    }

    /// Requests the close. If one message is the reason, the messages before it are acknowledged first.
    #[cold]
    fn begin_close(&self, shard: &mut ShardState, reason: CloseReason) {
        self.link.note_traced(|notes| notes.close = Some(reason.to_string()));
        if reason.is_refused_message() {
            shard.close_after_answers(self.slot.into(), reason);
        } else {
            self.link.request_close(reason);
        }
    }

    /// MQTT 3.1 sets DUP also in a PUBREL, SUBSCRIBE or UNSUBSCRIBE that is sent again. Later versions forbid that.
    #[cold]
    fn is_repeated_in_3_1(&self, first_byte: u8) -> bool {
        self.link.version.get() == Version::V3_1 && matches!(first_byte, 0x6a | 0x8a | 0xaa)
    }

    /// Handles the packet that `bytes` begin with as if it had no DUP. Returns how many bytes it took.
    #[cold]
    fn handle_without_dup(
        &mut self,
        shard: &mut ShardState,
        bytes: &[u8],
        context: &mut Context<Self>,
    ) -> usize {
        let first_bytes =
            |count: usize| [&[bytes[0] & !DUP_FLAG], &bytes[1..count.min(bytes.len())]].concat();
        let limits = FrameLimits { packet_bytes_max: self.packet_bytes_max };
        // `handle_each` deals with an incomplete or invalid header as usual.
        let length = packet_bytes_needed(&first_bytes(FIXED_HEADER_BYTES_MAX), limits).ok().flatten();
        self.handle_each(shard, &first_bytes(length.unwrap_or(FIXED_HEADER_BYTES_MAX)), context)
    }

    #[cold]
    fn number(&self, shard: &mut ShardState, bytes: &[u8], limits: FrameLimits) {
        // A traced packet is handled alone. `handle_traced` calls this again, with the packets that follow it.
        if self.link.note_traced(|notes| notes.needs_serials = true) {
            return;
        }
        shard
            .serials()
            .assign(self.slot.into(), queued::identifiers_ahead(bytes, self.link.version.get(), limits));
    }

    /// Handles an invalid or oversized packet at the start of `bytes`. Returns the number of bytes consumed.
    #[cold]
    fn handle_unread(&mut self, shard: &mut ShardState, bytes: &[u8], violation: Violation) -> usize {
        if let (Violation::PacketTooLarge { announced, .. }, Phase::Live(session)) =
            (violation, &mut self.phase)
        {
            match session.refuse_unread(&self.environment, shard, self.slot, bytes) {
                None => return 0,
                Some(Flow::Continue) => {
                    self.record_unread(shard, bytes, &Flow::Continue);
                    self.skipped_bytes = announced;
                    self.link.wake_for_tail();
                    return self.skip(bytes.len());
                }
                Some(Flow::Later(reason)) => {
                    session.fault.take();
                    self.link.pause(reason);
                    return 0;
                }
                Some(Flow::Close(_) | Flow::Pause | Flow::Unnumbered | Flow::Pipelined) => {}
            }
        }
        let violation = match (violation, &self.phase) {
            // Stray bytes often announce a huge packet, but raising the limit would not help their sender.
            (Violation::PacketTooLarge { .. }, Phase::Opened) => {
                check_start(bytes).err().unwrap_or(violation)
            }
            _ => violation,
        };
        let reason = self.violated(shard, violation);
        self.record_unread(shard, bytes, &Flow::Close(reason.clone()));
        self.begin_close(shard, reason);
        bytes.len()
    }

    /// Returns how many of the next bytes belong to a packet that is skipped.
    #[cold]
    fn skip(&mut self, bytes: usize) -> usize {
        let skipped = self.skipped_bytes.min(bytes);
        self.skipped_bytes -= skipped;
        skipped
    }

    /// Handles one packet. `unhandled` is the rest of the read, which starts with the raw form of `frame`.
    fn handle_packet(
        &mut self,
        shard: &mut ShardState,
        unhandled: &[u8],
        frame: &Frame<'_>,
        context: &mut Context<Self>,
    ) -> Flow {
        let Phase::Live(session) = &mut self.phase else {
            return self.handle_connect(shard, frame, context);
        };
        let (version, (bytes, rest)) = (self.link.version.get(), unhandled.split_at(frame.len));
        let is_publish = frame.header.packet_type == PacketType::Publish;
        let last_route = if is_publish { session.last_route.get() } else { None };
        let known_topic = last_route.as_ref().map_or("", |route| route.published_as());
        match decode_next_packet(frame, version, known_topic) {
            Ok(ClientPacket::Publish(packet)) => {
                let received = ReceivedPacket::new(bytes, frame, &packet, version.has_properties());
                let flow = session.publish(&self.environment, shard, self.slot, &packet, received);
                if let Some(recorder) = self.link.recorder.get() {
                    session.record(recorder, shard, (&packet, rest), &flow);
                }
                flow
            }
            Ok(ClientPacket::Puback(packet)) => {
                session.note(shard, Activity::Other);
                let is_persistent = session.persistent.is_some();
                if packet.reason.is_error() {
                    shard.reject_command(self.slot.into(), packet.packet_identifier.get(), packet.reason);
                }
                self.answered(shard, packet, Answer::Acknowledged, is_persistent)
            }
            Ok(ClientPacket::Pubrec(packet)) => {
                session.note(shard, Activity::Other);
                let is_persistent = session.persistent.is_some();
                if packet.reason.is_error() {
                    return self.answered(shard, packet, Answer::Refused, is_persistent);
                }
                let flow = self.answered(shard, packet, Answer::Received, is_persistent);
                let is_for_feed =
                    is_persistent && u64::from(packet.packet_identifier.get()) <= SESSION_IDENTIFIERS;
                if matches!(flow, Flow::Continue) && !is_for_feed {
                    shard.send_acknowledgement(self.slot, PacketType::Pubrel, packet.packet_identifier);
                }
                flow
            }
            Ok(ClientPacket::Pubcomp(packet)) => {
                session.note(shard, Activity::Other);
                let is_persistent = session.persistent.is_some();
                self.answered(shard, packet, Answer::Completed, is_persistent)
            }
            Ok(ClientPacket::Pubrel(Acknowledgement { packet_identifier, .. })) => {
                session.note(shard, Activity::Other);
                session.incoming.release(packet_identifier.get());
                if session.persistent.is_some() {
                    return LiveSession::release_queued(
                        &self.environment,
                        shard,
                        self.slot,
                        packet_identifier,
                    );
                }
                shard.send_acknowledgement(self.slot, PacketType::Pubcomp, packet_identifier);
                Flow::Continue
            }
            Ok(ClientPacket::Subscribe(_) | ClientPacket::Unsubscribe(_) | ClientPacket::Pingreq)
                if self.link.wait_for_backlog() =>
            {
                Flow::Later(PauseReason::Backlog)
            }
            Ok(ClientPacket::Subscribe(_)) if session.awaits_inbox(&self.environment, shard, self.slot) => {
                Flow::Later(PauseReason::Inbox)
            }
            Ok(ClientPacket::Subscribe(_) | ClientPacket::Unsubscribe(_)) => Flow::Pipelined,
            Ok(ClientPacket::Pingreq) => {
                session.note(shard, Activity::Other);
                if self.link.with_ahead(ReadAhead::take_ping) != Some(false) {
                    shard.send_control(self.slot, encode_pingresp);
                }
                Flow::Continue
            }
            Ok(ClientPacket::Disconnect(packet)) => Flow::Close(close::by_client(&packet, session)),
            Ok(ClientPacket::Auth) => Flow::Close(self.violated(shard, Violation::UnexpectedAuth)),
            Err(violation) => {
                let refused =
                    session.refuse_undecodable(&self.environment, shard, self.slot, bytes, violation);
                let flow = refused.unwrap_or_else(|| Flow::Close(self.violated(shard, violation)));
                self.record_unread(shard, bytes, &flow);
                flow
            }
        }
    }

    /// Handles the client's acknowledgement of a message that it was sent.
    fn answered(
        &self,
        shard: &mut ShardState,
        packet: Acknowledgement,
        answer: Answer,
        is_persistent: bool,
    ) -> Flow {
        let packet_identifier = packet.packet_identifier;
        if packet.reason.is_error() && answer != Answer::Completed {
            shard.reject_queued(self.slot.into(), packet_identifier.get());
        }
        let result = if is_persistent && u64::from(packet_identifier.get()) <= SESSION_IDENTIFIERS {
            shard.feeds().handle_answer(self.slot.into(), packet_identifier.get(), answer)
        } else {
            shard.answered(self.slot, packet_identifier, answer)
        };
        if result.is_err() {
            let violation =
                Violation::UnexpectedAcknowledgement { packet_identifier: packet_identifier.get() };
            return Flow::Close(self.violated(shard, violation));
        }
        if is_persistent {
            shard.feeds().settle_bypassed(self.slot.into());
        }
        self.link.note_room();
        Flow::Continue
    }

    fn violated(&self, shard: &ShardState, violation: Violation) -> CloseReason {
        shard.handle().counters.protocol_violations.add(1);
        match violation {
            Violation::PacketTooLarge { .. } if matches!(self.phase, Phase::Live(_)) => {
                CloseReason::MessageTooLarge
            }
            other => CloseReason::Violation(other),
        }
    }
}

impl Handler<Attached> for ConnectionActor {
    type Result = ();

    fn handle(&mut self, message: Attached, context: &mut Self::Context) {
        self.attached(message, context);
    }
}

impl Handler<Unsubscribed> for ConnectionActor {
    type Result = ();

    fn handle(&mut self, message: Unsubscribed, _context: &mut Self::Context) {
        if let Phase::Live(_) = &self.phase {
            subscribe::unsubscribed(&mut shard::current().borrow_mut(), self.slot, &message);
            self.link.resume(PauseReason::Subscriptions);
        }
    }
}

#[cfg(test)]
mod tests;

//! Handles the last packets of a client that has left, when its connection cannot wait any longer.
//!
//! Many devices send their packets and leave without waiting for responses. Their connection normally reads on to the
//! end of the stream, with the usual pauses. If it must close earlier, for example because the device is already back
//! and takes the session over, the remaining packets are handled here without pausing.
//!
//! A client that has sent DISCONNECT does not lose its packets with its credential. Nothing waits for that close, so
//! the connection outlives its session, and keeps its pace.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;

use actix::prelude::Context;
use tokio::io::ReadBuf;
use tokio::task::unconstrained;

use super::{ConnectionActor, Flow, Phase};
use crate::actors::close::CloseReason;
use crate::actors::shard::backpressure::deferred_lists::DeferredLists;
use crate::actors::shard::{self, ShardState};
use crate::domain::catalog::Moment;
use crate::mqtt::frame::{Frame, FrameLimits, next_frame};
use crate::mqtt::packet_type::PacketType;

/// This much is read at the close, which blocks the thread's other connections.
const READ_BYTES_MAX: usize = 256 * 1024;

/// The complete packets at the start of `bytes`, each with its raw form.
pub(super) fn frames(mut bytes: &[u8], limits: FrameLimits) -> impl Iterator<Item = (&[u8], Frame<'_>)> {
    std::iter::from_fn(move || {
        let frame = next_frame(bytes, limits).ok()??;
        let (packet, rest) = bytes.split_at(frame.len);
        bytes = rest;
        Some((packet, frame))
    })
}

/// Whether a packet is a PUBLISH with QoS 1 or 2.
fn awaits_acknowledgement(packet: &[u8], frame: &Frame<'_>) -> bool {
    const QOS_BITS: u8 = 0b0110;
    frame.header.packet_type == PacketType::Publish && packet[0] & QOS_BITS != 0
}

impl ConnectionActor {
    /// Whether the connection stays open in spite of `reason`, until it has handled the packets that it has read ahead.
    pub(super) fn outlives(&self, reason: &CloseReason) -> bool {
        reason.spares_finished_client()
            && self.link.with_ahead(|ahead| ahead.has_disconnect && !ahead.is_empty()) == Some(true)
            && !self.link.is_draining.get()
            && !self.has_lost_access()
    }

    /// Whether the session has ended, and its device, registry or broker is disabled or deleted. If that happens after
    /// the end of the session, no log entry closes the connection.
    pub(super) fn has_lost_access(&self) -> bool {
        let (true, Phase::Live(session)) = (self.link.is_ended.get(), &self.phase) else { return false };
        self.environment.catalog.read(|catalog| catalog.admits(&session.identity.principal).is_err())
    }

    /// Returns a new close reason if one of the packets ends the connection. A client that is still there loses its
    /// unhandled packets, and resends those that need an acknowledgement. But if the server has slowed a publisher
    /// down, its QoS 0 messages are handled, because the end of its stream may still be on the way.
    pub(super) fn handle_remainder(
        &mut self,
        reason: &CloseReason,
        context: &mut Context<Self>,
    ) -> Option<CloseReason> {
        let shard = shard::current();
        let shard = &mut *shard.borrow_mut();
        if !matches!(self.phase, Phase::Live(_))
            || !(reason.accepts_remainder() || reason.spares_finished_client())
            || self.link.is_draining.get()
            || self.has_lost_access()
            || !shard.check_lease()
        {
            self.count_dropped(shard);
            return None;
        }
        shard.start_chunk();
        let mut arrivals = self.arrivals().into_iter().peekable();
        let ahead = self.link.with_ahead(|ahead| ahead.packets().collect::<Vec<_>>().concat());
        let is_paced = ahead.is_some() || self.has_waited_for_log();
        let mut bytes = ahead.unwrap_or_default();
        bytes.append(&mut self.link.tail.take());
        let buffered = bytes.len();
        let bytes_max = if is_paced { self.spare_bytes().saturating_sub(buffered) } else { 0 };
        let has_ended =
            self.link.has_input_ended.get() || self.read_available(&mut bytes, bytes_max.max(READ_BYTES_MAX));
        shard.handle().counters.bytes_received.add((bytes.len() - buffered) as u64);
        let skipped = self.skip(bytes.len());
        let mut offset = skipped;
        let (bytes, limits) = (&bytes[offset..], FrameLimits { packet_bytes_max: self.packet_bytes_max });
        let has_disconnect =
            frames(bytes, limits).any(|(_, frame)| frame.header.packet_type == PacketType::Disconnect);
        if !reason.accepts_remainder() && !has_disconnect {
            self.count_dropped(shard);
            return None;
        }
        let has_left = has_ended || has_disconnect || self.link.is_unwritable();
        let (true, Phase::Live(session)) = (has_left || is_paced, &mut self.phase) else {
            return None;
        };
        // Stop enforcing the order of retained and live messages: reordering is better than losing them.
        session.logged.note_closing();
        self.link.with_tap(|tap| tap.skip_packets(bytes));
        // Later messages must not overtake one that cannot be accepted now, and that the client may resend.
        let mut has_gap = !has_left;
        let mut lists = DeferredLists::new(self.environment.catalog.memory().limit_bytes());
        for (packet, frame) in frames(bytes, limits) {
            while arrivals.next_if(|(end, _)| *end <= offset).is_some() {}
            self.set_arrival(arrivals.peek().map(|(_, arrival)| *arrival));
            offset += packet.len();
            let may_be_resent = awaits_acknowledgement(packet, &frame);
            if has_gap && may_be_resent {
                continue;
            }
            if let Phase::Live(session) = &mut self.phase {
                session.logged.begin_sending_last(shard, session.space.tenant());
            }
            let ends = shard.sends_unpaid().then(|| shard.unsent_ends());
            let flow = self.handle_packet(shard, &bytes[offset - skipped - packet.len()..], &frame, context);
            if let Some(ends) = ends {
                lists.merge(shard, &ends);
            }
            match flow {
                Flow::Close(reason) => return Some(reason),
                Flow::Later(_) | Flow::Unnumbered => has_gap |= may_be_resent,
                // Subscriptions need a commit, and the session may already have ended.
                Flow::Continue | Flow::Pause | Flow::Pipelined => {}
            }
        }
        None
    }

    /// When the buffered bytes that have waited were read, each with the offset at which they end.
    fn arrivals(&self) -> Vec<(usize, Moment)> {
        let mut end = 0;
        let with_end = |(bytes, arrival): (usize, Moment)| {
            end += bytes;
            (end, arrival)
        };
        let of_tail = || Vec::from_iter(self.arrival().map(|it| (self.link.tail.borrow().len(), it)));
        self.link.with_ahead(|ahead| ahead.arrivals().map(with_end).collect()).unwrap_or_else(of_tail)
    }

    /// Counts the messages that were read ahead, and are not handled.
    fn count_dropped(&self, shard: &ShardState) {
        let limits = FrameLimits { packet_bytes_max: self.packet_bytes_max };
        self.link.with_ahead(|ahead| {
            let packets = ahead.packets().flat_map(|bytes| frames(bytes, limits));
            let messages = packets.filter(|(_, frame)| frame.header.packet_type == PacketType::Publish);
            shard.handle().counters.messages_dropped_at_close.add(messages.count() as u64);
        });
    }

    /// A publisher that was slowed down to the speed of the log can have megabytes left in its socket, which end with
    /// its newest values.
    fn has_waited_for_log(&self) -> bool {
        let Phase::Live(session) = &self.phase else { return false };
        session.paced.as_ref().is_some_and(|paced| paced.has_paused())
    }

    /// How much the connection's space can still propose.
    fn spare_bytes(&self) -> usize {
        let Phase::Live(session) = &self.phase else { return 0 };
        self.environment.spaces.store_pacing.spare_bytes(&session.space.id)
    }

    /// Appends what the transport has received, without waiting. Returns whether the stream has ended.
    fn read_available(&self, bytes: &mut Vec<u8>, bytes_max: usize) -> bool {
        let (waker, mut transport) = (self.link.waker(), self.link.transport.borrow_mut());
        let mut task = std::task::Context::from_waker(&waker);
        let (mut chunk, end) = ([0; 4096], bytes.len() + bytes_max);
        while bytes.len() < end {
            let mut buffer = ReadBuf::new(&mut chunk);
            // Tokio's cooperative budget would end the loop after 128 reads.
            let mut read =
                unconstrained(poll_fn(|task| Pin::new(&mut **transport).poll_read(task, &mut buffer)));
            match Pin::new(&mut read).poll(&mut task) {
                Poll::Pending => return false,
                Poll::Ready(Ok(())) if !buffer.filled().is_empty() => {
                    bytes.extend_from_slice(buffer.filled())
                }
                Poll::Ready(_) => return true,
            }
        }
        false
    }
}

//! The tracing state of one connection.

use std::rc::Rc;
use std::sync::Arc;

use super::event::{TracedClient, TracedEvent, TracedPacket, TracedRecipients};
use super::{ClientTrace, packet};
use crate::actors::message::route::Route;
use crate::clock;
use crate::mqtt::frame::{FrameLimits, next_frame, packet_bytes_needed};
use crate::mqtt::version::Version;

const NO_LIMITS: FrameLimits = FrameLimits { packet_bytes_max: usize::MAX };

/// What the rarely taken branches of the message path report about the packet that is being traced.
#[derive(Debug, Default)]
pub struct PacketNotes {
    /// Why the message was rejected.
    pub rejection: Option<String>,
    /// Why the packet closes the connection.
    pub close: Option<String>,
    /// Whether a QoS 0 message was dropped instead of being queued for outputs.
    pub misses_outputs: bool,
    /// Whether a QoS 2 message must wait for its serial (deduplication key).
    pub needs_serials: bool,
}

/// Passes a connection's events to the traces that match it.
#[derive(Debug)]
pub struct ConnectionTap {
    client: Arc<TracedClient>,
    traces: Vec<Arc<ClientTrace>>,
    /// The offset in the connection's output stream of the first packet that is not traced yet.
    pub output_offset: u64,
    /// Set while a received packet is being handled.
    pub notes: Option<PacketNotes>,
    /// Caches the recipients of the last publish, by its route and whether the message could be queued.
    pub last_recipients: Option<(Rc<Route>, bool, TracedRecipients)>,
}

impl ConnectionTap {
    pub fn new(client: Arc<TracedClient>, output_offset: u64) -> Self {
        Self { client, traces: Vec::new(), output_offset, notes: None, last_recipients: None }
    }

    /// Adds a trace, unless the tap has it already.
    pub fn join(&mut self, trace: Arc<ClientTrace>) {
        self.traces.retain(|known| known.is_running() && !Arc::ptr_eq(known, &trace));
        self.traces.push(trace);
    }

    /// Drops the traces that have ended, and returns whether any remain.
    pub fn retain_running(&mut self) -> bool {
        self.traces.retain(|trace| trace.is_running());
        !self.traces.is_empty()
    }

    /// Whether any trace has room for another packet.
    pub fn has_room(&self) -> bool {
        self.traces.iter().any(|trace| trace.has_room())
    }

    pub fn record(&self, packet: TracedPacket) {
        let event = TracedEvent { at: clock::now(), client: Arc::clone(&self.client), packet };
        self.traces.iter().for_each(|trace| trace.record(&event));
    }

    fn skip(&self, packets: u64) {
        self.traces.iter().for_each(|trace| trace.buffer.lock().total += packets);
    }

    /// Counts the complete packets in `bytes` as skipped.
    pub fn skip_packets(&self, mut bytes: &[u8]) {
        let mut packets = 0;
        while let Ok(Some(frame)) = next_frame(bytes, NO_LIMITS) {
            bytes = &bytes[frame.len..];
            packets += 1;
        }
        self.skip(packets);
    }

    /// Traces the packets in pieces of an output buffer. A piece holds whole packets, except that the payload of its
    /// last packet may be the next piece.
    pub fn record_output<'a>(&self, mut pieces: impl Iterator<Item = &'a [u8]>, version: Version) {
        let mut skipped = 0;
        while let Some(mut piece) = pieces.next() {
            while let Ok(Some(length)) = packet_bytes_needed(piece, NO_LIMITS) {
                let (head, rest) = piece.split_at(length.min(piece.len()));
                let payload = if head.len() < length { pieces.next().unwrap_or_default() } else { &[] };
                piece = rest;
                if skipped == 0
                    && self.has_room()
                    && let Ok(Some(frame)) = next_frame(&[head, payload].concat(), NO_LIMITS)
                {
                    self.record(packet::sent(&frame, version));
                } else {
                    skipped += 1;
                }
            }
        }
        self.skip(skipped);
    }
}

//! Attaches traces to a shard's connections, and traces their output.

use std::sync::Arc;

use super::link::ConnectionState;
use super::outbox::Outbox;
use super::state::ShardState;
use crate::actors::address::slot::LocalSlot;
use crate::actors::client_trace::ClientTrace;
use crate::actors::client_trace::event::{TracedClient, TracedKind, TracedPacket};
use crate::actors::client_trace::tap::{ConnectionTap, PacketNotes};

impl ShardState {
    fn link(&mut self, target: LocalSlot) -> Option<&ConnectionState> {
        self.get(target)?.link.as_deref()
    }

    /// Starts tracing an established connection. Any other connection looks for traces when its CONNECT is decided.
    #[cold]
    pub(super) fn start_trace(
        &mut self,
        target: LocalSlot,
        trace: Arc<ClientTrace>,
        client: Arc<TracedClient>,
    ) {
        if let Some(outbox) = self.get(target).filter(|outbox| outbox.is_live())
            && let Some(link) = &outbox.link
        {
            let new_tap = || Box::new(ConnectionTap::new(client, outbox.output_end()));
            link.tap.borrow_mut().get_or_insert_with(new_tap).join(trace);
        }
    }

    /// As [`ConnectionState::note_traced`].
    #[cold]
    pub fn note_traced(&mut self, target: LocalSlot, note: impl FnOnce(&mut PacketNotes)) {
        if let Some(link) = self.link(target) {
            link.note_traced(note);
        }
    }

    /// Traces that the catalog has rejected a message.
    #[cold]
    pub(super) fn trace_not_stored(&mut self, target: LocalSlot, text: &str) {
        if let Some(link) = self.link(target) {
            link.with_tap(|tap| tap.record(TracedPacket::new(TracedKind::NotStored, text)));
        }
    }

    /// Traces that a message was not sent, because it exceeds the client's Maximum Packet Size.
    #[cold]
    #[inline(never)]
    pub(super) fn trace_too_large(&mut self, target: LocalSlot, bytes: usize) {
        if let Some(link) = self.link(target) {
            let text = || format!("a PUBLISH of {bytes} bytes exceeds the client's Maximum Packet Size");
            link.with_tap(|tap| tap.record(TracedPacket::new(TracedKind::Dropped, &text())));
        }
    }
}

impl Outbox {
    /// The offset in the connection's output stream after the last buffered packet.
    pub(super) fn output_end(&self) -> u64 {
        self.meters.sent.bytes + self.output.pending_bytes() as u64
    }

    /// Traces the packets among the first `bytes` of the output that were buffered since the last write.
    #[cold]
    #[inline(never)]
    pub(super) fn trace_output(&self, link: &ConnectionState, bytes: usize) {
        link.with_tap(|tap| {
            let traced_bytes = tap.output_offset.saturating_sub(self.meters.sent.bytes) as usize;
            if traced_bytes < bytes {
                tap.record_output(self.output.unwritten_in(traced_bytes..bytes), link.version.get());
                tap.output_offset = self.meters.sent.bytes + bytes as u64;
            }
        });
    }
}

//! Wraps an accepted stream in the [`Transport`] that a connection actor uses.

use std::io;
use std::sync::Arc;
use std::task::{Context, Poll};

use super::transport::Stream;
use super::websocket::{ClientStream, WebSockets};
use crate::actors::shard::buffer::{AnonymousEligibility, Transport, UnsentData};
use crate::domain::connection_event::Cause;
use crate::domain::principal::Principal;

/// Hides whether a client speaks over TCP, TLS or WebSocket.
// Not generic, so that the generic read and write code is instantiated in this package, which is optimized for speed.
#[inline(never)]
pub fn transport(stream: Stream, websockets: Arc<WebSockets>) -> Box<dyn Transport> {
    Box::new(ClientStream::new(stream, websockets))
}

impl Transport for ClientStream<Stream> {
    fn adapt_to_client(&mut self, principal: &Principal, keep_alive_s: u16) {
        self.stream_mut().adapt_to_client(principal, keep_alive_s);
    }

    fn prepare_close(&mut self, unsent: UnsentData) {
        self.stream_mut().prepare_close(unsent);
    }

    fn set_unsent_limited(&mut self, is_limited: bool) -> bool {
        self.stream_mut().set_unsent_limited(is_limited)
    }

    fn send_buffer_bytes(&mut self) -> usize {
        self.stream_mut().send_buffer_bytes()
    }

    fn poll_writable(&mut self, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream_mut().poll_writable(task)
    }

    fn unread_bytes(&mut self) -> u64 {
        self.stream_mut().unread_bytes()
    }

    fn limit_receive_buffer(&mut self, bytes_max: Option<u32>) {
        self.stream_mut().limit_receive_buffer(bytes_max);
    }

    fn is_tls(&self) -> bool {
        self.stream().is_tls()
    }

    fn next_record_bytes(&mut self) -> Option<usize> {
        self.stream_mut().next_record_bytes()
    }

    fn has_untrusted_origin(&self) -> bool {
        self.has_untrusted_origin()
    }

    fn anonymous_eligibility(&self) -> AnonymousEligibility {
        // The TLS listener is often public, and its clients may have certificates.
        if self.stream().is_tls() { AnonymousEligibility::Ineligible } else { self.anonymous_eligibility() }
    }

    fn refusal(&self) -> Option<Cause> {
        self.refusal()
    }

    fn certificate(&self) -> Option<&[u8]> {
        self.stream().certificate()
    }
}

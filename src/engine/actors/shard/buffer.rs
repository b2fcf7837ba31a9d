//! A connection's output buffer. Small packets are copied into it, and large payloads are held by reference.

mod editing;

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite};

use super::backpressure::weight::extrapolated_weight;
use crate::actors::message::LargePayload;
use crate::domain::connection_event::Cause;
use crate::domain::principal::Principal;
use crate::mqtt::frame::{FrameLimits, packet_bytes_needed};

/// Whether a connection's listener and transport allow an anonymous login.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AnonymousEligibility {
    Eligible,
    /// Anonymous WebSocket is on, but not for this origin.
    UnlistedOrigin(Arc<str>),
    /// The client is a page of this origin, and anonymous WebSocket is off.
    NoListedOrigins(Arc<str>),
    /// The transport allows it, but the listener does not.
    UnlistedAddress,
    Ineligible,
}

/// What becomes of the data that a client has not received when its connection closes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UnsentData {
    /// The kernel takes as much as it can, and keeps sending.
    Deliver,
    /// The connection is reset, which frees the kernel's memory.
    Discard,
}

/// The byte stream of a connection, over TCP, TLS or WebSocket; shards do not know which.
pub trait Transport: AsyncRead + AsyncWrite + Unpin {
    /// Adapts the TCP timeouts and the TLS record size to a client whose CONNECT was accepted.
    fn adapt_to_client(&mut self, _principal: &Principal, _keep_alive_s: u16) {}

    /// Called before a connection closes while its socket is not writable.
    fn prepare_close(&mut self, _unsent: UnsentData) {}

    /// Decides whether the kernel takes only a little unsent data, as it does at first. Returns false without a socket.
    fn set_unsent_limited(&mut self, _is_limited: bool) -> bool {
        false
    }

    /// How much the kernel would buffer for the client if unsent data were not limited.
    fn send_buffer_bytes(&mut self) -> usize {
        0
    }

    /// Completes when the socket itself would accept more data. A write does not tell, because TLS and WebSocket buffer
    /// what the socket rejects.
    fn poll_writable(&mut self, _task: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    /// The bytes that wait in the kernel's receive buffer.
    fn unread_bytes(&mut self) -> u64 {
        0
    }

    /// Shrinks the kernel's receive buffer, or undoes that.
    fn limit_receive_buffer(&mut self, _bytes_max: Option<u32>) {}

    /// Whether the bytes travel in TLS records. An empty slice in a vectored write then ends a record.
    fn is_tls(&self) -> bool {
        false
    }

    /// The size of the TLS record that waits in the socket, if its header is the next unread data. On `None`, the
    /// caller must read, which registers its waker again.
    fn next_record_bytes(&mut self) -> Option<usize> {
        None
    }

    /// Whether the client is a web page whose origin may not authenticate with a client certificate alone. Known once
    /// CONNECT has arrived.
    fn has_untrusted_origin(&self) -> bool {
        false
    }

    /// Whether the transport allows an anonymous login. Known once CONNECT has arrived.
    fn anonymous_eligibility(&self) -> AnonymousEligibility {
        AnonymousEligibility::Ineligible
    }

    /// After a read error, the client's protocol violation that caused it, if any.
    fn refusal(&self) -> Option<Cause> {
        None
    }

    /// The certificate of the client in DER, if it has presented one.
    fn certificate(&self) -> Option<&[u8]> {
        None
    }
}

/// A stream in memory.
impl Transport for tokio::io::DuplexStream {}

/// The placeholder transport of a closed connection.
impl Transport for tokio::io::Join<tokio::io::Empty, tokio::io::Sink> {}

/// Maximum number of pieces in one vectored write.
const PIECES_PER_WRITE_MAX: usize = 64;

/// The maximum size of a piece of copied packets. A piece is freed only as a whole, so this bounds the written bytes
/// that are kept for a client that always lags slightly. It is a power of two, like all capacities, so a full piece
/// does not exceed it and can return to the pool.
const PIECE_BYTES_MAX: usize = 64 * 1024;

/// Maximum number of emptied buffers that a shard keeps.
const POOLED_BUFFERS_MAX: usize = 256;

/// A payload with more references than this is a broadcast. Writing it frees nothing, but fills a kernel buffer.
const BROADCAST_REFERENCES_MIN: usize = 16;

#[derive(Debug)]
enum Piece {
    Copied(Vec<u8>),
    Shared(LargePayload),
}

impl Piece {
    fn as_slice(&self) -> &[u8] {
        match self {
            Self::Copied(bytes) => bytes,
            Self::Shared(bytes) => bytes,
        }
    }
}

/// Emptied buffers of one shard, to be used again.
#[derive(Debug, Default)]
pub struct BufferPool {
    free: Vec<Vec<u8>>,
}

impl BufferPool {
    fn take(&mut self) -> Vec<u8> {
        self.free.pop().unwrap_or_default()
    }

    fn give(&mut self, mut buffer: Vec<u8>) {
        if (1..=PIECE_BYTES_MAX).contains(&buffer.capacity()) && self.free.len() < POOLED_BUFFERS_MAX {
            buffer.clear();
            self.free.push(buffer);
        }
    }
}

/// A connection's unwritten bytes, in order.
#[derive(Debug, Default)]
pub struct OutputBuffer {
    /// Completed pieces that precede `tail`. Usually empty.
    pieces: VecDeque<Piece>,
    /// The piece that small packets are appended to. Deallocated while there is nothing to write.
    tail: Vec<u8>,
    /// How much of the first piece is written already.
    written: usize,
    /// Bytes not yet written.
    pending_bytes: usize,
    /// The size of the packet, or run of small packets, that was appended last.
    last_bytes: usize,
}

impl OutputBuffer {
    /// Bytes not yet written.
    pub fn pending_bytes(&self) -> usize {
        self.pending_bytes
    }

    /// Whether all is written.
    pub fn is_empty(&self) -> bool {
        self.pending_bytes == 0
    }

    /// Whether the next write would copy a payload that many connections share.
    #[inline]
    pub fn begins_with_broadcast(&self) -> bool {
        let is_broadcast =
            |piece: &Piece| matches!(piece, Piece::Shared(it) if it.references() > BROADCAST_REFERENCES_MIN);
        self.pieces.iter().take(2).any(is_broadcast)
    }

    /// An estimate of the memory that closing the connection would free.
    pub fn weight(&self) -> usize {
        let sample = self.pieces.iter().map(|piece| match piece {
            Piece::Copied(bytes) => (bytes.len(), bytes.capacity() + size_of::<Piece>()),
            Piece::Shared(bytes) => (bytes.len(), bytes.share() + size_of::<Piece>()),
        });
        let piece_bytes = (self.pending_bytes + self.written).saturating_sub(self.tail.len());
        self.tail.capacity() + extrapolated_weight(piece_bytes, sample)
    }

    /// A range of the unwritten bytes, in pieces that are not empty.
    pub fn unwritten_in(&self, range: Range<usize>) -> impl Iterator<Item = &[u8]> {
        let (mut start, mut end) = (self.written + range.start, self.written + range.end);
        let pieces = self.pieces.iter().map(Piece::as_slice).chain([self.tail.as_slice()]);
        let parts = pieces.map_while(move |piece| {
            let (is_due, part) = (start < end, start.min(piece.len())..end.min(piece.len()));
            (start, end) = (start - part.start, end - part.end);
            is_due.then(|| &piece[part])
        });
        parts.filter(|part| !part.is_empty())
    }

    /// Reserves `bytes` in the last piece and returns that piece. The caller must append exactly that many bytes.
    #[inline]
    fn tail(&mut self, pool: &mut BufferPool, bytes: usize) -> &mut Vec<u8> {
        self.pending_bytes += bytes;
        self.last_bytes = bytes;
        if self.tail.capacity() - self.tail.len() < bytes {
            self.make_room(pool, bytes);
        }
        &mut self.tail
    }

    #[inline(never)]
    fn make_room(&mut self, pool: &mut BufferPool, bytes: usize) {
        if self.tail.len() + bytes > PIECE_BYTES_MAX {
            self.close_tail();
        }
        if self.tail.capacity() == 0 {
            self.tail = pool.take();
        }
        let length = self.tail.len();
        self.tail.reserve_exact((length + bytes).next_power_of_two() - length);
    }

    fn close_tail(&mut self) {
        if !self.tail.is_empty() {
            self.pieces.push_back(Piece::Copied(std::mem::take(&mut self.tail)));
        }
    }

    /// Appends a copy of one or more whole packets, or of the head of one packet.
    #[inline]
    pub fn push_copied(&mut self, pool: &mut BufferPool, bytes: &[u8]) {
        self.tail(pool, bytes.len()).extend_from_slice(bytes);
    }

    /// Appends a copy of `head` with the two bytes at `at` replaced by `packet_identifier` and the bits in `flags`
    /// flipped in the first byte (those of the QoS, and of a redelivery).
    #[inline]
    pub fn push_patched(
        &mut self,
        pool: &mut BufferPool,
        head: &[u8],
        at: usize,
        packet_identifier: u16,
        flags: u8,
    ) {
        let buffer = self.tail(pool, head.len());
        let start = buffer.len();
        buffer.extend_from_slice(head);
        buffer[start] ^= flags;
        buffer[start + at..start + at + 2].copy_from_slice(&packet_identifier.to_be_bytes());
    }

    /// Appends a reference to the payload of the packet whose head was just appended.
    pub fn push_shared(&mut self, bytes: LargePayload) {
        if !bytes.is_empty() {
            self.pending_bytes += bytes.len();
            self.last_bytes += bytes.len();
            self.close_tail();
            self.pieces.push_back(Piece::Shared(bytes));
        }
    }

    /// Writes as much as the transport takes now.
    ///
    /// Returns `Ready(Ok(n))` when all is written and flushed, `Pending` when the transport is full (the waker of
    /// `task` is then registered); `written_bytes` counts what was written in either case.
    pub fn write(
        &mut self,
        transport: &mut dyn Transport,
        pool: &mut BufferPool,
        task: &mut Context<'_>,
        written_bytes: &mut usize,
    ) -> Poll<io::Result<()>> {
        let separate_bytes = if transport.is_tls() { self.last_packet_bytes() } else { usize::MAX };
        while !self.is_empty() {
            let boundary = self.pending_bytes.saturating_sub(separate_bytes);
            let result = if self.pieces.is_empty() && boundary == 0 {
                Pin::new(&mut *transport).poll_write(task, &self.tail[self.written..])
            } else {
                self.write_vectored(transport, task, boundary)
            };
            match result {
                Poll::Ready(Ok(0)) => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                Poll::Ready(Ok(bytes)) => {
                    *written_bytes += bytes;
                    self.consume(bytes, pool);
                }
                Poll::Ready(Err(error)) => return Poll::Ready(Err(error)),
                Poll::Pending => return Poll::Pending,
            }
        }
        Pin::new(transport).poll_flush(task)
    }

    /// The size of the last packet, which gets a separate TLS record (see `net::records`).
    fn last_packet_bytes(&self) -> usize {
        // The tail is empty after a shared payload.
        let Some(start) = self.tail.len().checked_sub(self.last_bytes) else { return self.last_bytes };
        let mut rest = &self.tail[start..];
        while let Ok(Some(bytes)) = packet_bytes_needed(rest, FrameLimits { packet_bytes_max: usize::MAX })
            && bytes < rest.len()
        {
            rest = &rest[bytes..];
        }
        rest.len()
    }

    /// Ends a TLS record after `boundary` bytes, unless that is 0.
    fn write_vectored(
        &self,
        transport: &mut dyn Transport,
        task: &mut Context<'_>,
        mut boundary: usize,
    ) -> Poll<io::Result<usize>> {
        let mut slices = [IoSlice::new(&[]); PIECES_PER_WRITE_MAX + 2];
        let mut count = 0;
        let pieces = self.pieces.iter().map(Piece::as_slice).chain([self.tail.as_slice()]);
        for piece in pieces.take(PIECES_PER_WRITE_MAX) {
            let mut rest = if count == 0 { &piece[self.written..] } else { piece };
            let length = rest.len();
            if (1..=length).contains(&boundary) {
                slices[count] = IoSlice::new(&rest[..boundary]);
                // The next slice stays empty.
                count += 2;
                rest = &rest[boundary..];
            }
            boundary = boundary.saturating_sub(length);
            slices[count] = IoSlice::new(rest);
            count += usize::from(!rest.is_empty());
        }
        Pin::new(transport).poll_write_vectored(task, &slices[..count])
    }

    #[inline(always)]
    fn consume(&mut self, bytes: usize, pool: &mut BufferPool) {
        self.pending_bytes -= bytes;
        self.written += bytes;
        while let Some(first) = self.pieces.front() {
            let length = first.as_slice().len();
            if self.written < length {
                return;
            }
            self.written -= length;
            if let Some(Piece::Copied(buffer)) = self.pieces.pop_front() {
                pool.give(buffer);
            }
        }
        if self.is_empty() {
            pool.give(std::mem::take(self).tail);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn drain(buffer: &mut OutputBuffer, pool: &mut BufferPool) -> Vec<u8> {
        let mut sink = std::io::Cursor::new(Vec::new());
        let mut written = 0;
        let mut task = Context::from_waker(std::task::Waker::noop());
        assert_matches!(buffer.write(&mut sink, pool, &mut task, &mut written), Poll::Ready(Ok(())));
        assert_eq!(written, sink.get_ref().len());
        sink.into_inner()
    }

    #[test]
    fn pieces_come_out_in_order_and_the_packet_identifier_is_patched_per_copy() {
        let (mut buffer, mut pool) = (OutputBuffer::default(), BufferPool::default());
        buffer.push_copied(&mut pool, b"ab");
        buffer.push_shared(LargePayload::new(b"LARGE"));
        buffer.push_patched(&mut pool, &[0x32, 9, 0, 0, 7], 2, 0x0102, 0x08);
        buffer.push_copied(&mut pool, b"z");
        assert_eq!(buffer.pending_bytes(), 13);
        assert_eq!(drain(&mut buffer, &mut pool), b"abLARGE\x3a\x09\x01\x02\x07z");
        assert!(buffer.is_empty());
        assert_eq!(pool.free.len(), 2, "both small buffers are kept for the next frames");
    }

    /// If full pieces were too large for the pool, a busy subscriber would reallocate and copy each one.
    #[test]
    fn full_pieces_are_used_again() {
        let (mut buffer, mut pool) = (OutputBuffer::default(), BufferPool::default());
        let frames: Vec<[u8; 1000]> = (0..=255).map(|byte| [byte; 1000]).collect();
        for _ in 0..2 {
            frames.iter().for_each(|frame| buffer.push_copied(&mut pool, frame));
            assert!(pool.free.is_empty());
            assert_eq!(drain(&mut buffer, &mut pool), frames.concat());
            assert_eq!(pool.free.len(), 4);
        }
    }

    impl Transport for std::io::Cursor<Vec<u8>> {}

    /// Takes `self.1` bytes at a time and then is full.
    struct Slow(usize, usize);

    impl Transport for Slow {}

    impl AsyncRead for Slow {
        fn poll_read(
            self: Pin<&mut Self>,
            _: &mut Context<'_>,
            _: &mut tokio::io::ReadBuf<'_>,
        ) -> Poll<io::Result<()>> {
            Poll::Pending
        }
    }

    impl AsyncWrite for Slow {
        fn poll_write(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
            bytes: &[u8],
        ) -> Poll<io::Result<usize>> {
            let room = std::mem::take(&mut self.0).min(bytes.len());
            if room == 0 { Poll::Pending } else { Poll::Ready(Ok(room)) }
        }

        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    /// A subscriber that never quite catches up must not retain every byte that it was sent.
    #[test]
    fn a_reader_that_is_always_a_little_behind_costs_bounded_memory() {
        let (mut buffer, mut pool) = (OutputBuffer::default(), BufferPool::default());
        let mut slow = Slow(0, 1000);
        let mut task = Context::from_waker(std::task::Waker::noop());
        buffer.push_copied(&mut pool, b"always one byte more than it reads");
        for _ in 0..10_000 {
            buffer.push_copied(&mut pool, &[7; 1000]);
            slow.0 = slow.1;
            assert!(buffer.write(&mut slow, &mut pool, &mut task, &mut 0).is_pending());
        }
        let kept =
            buffer.tail.len() + buffer.pieces.iter().map(|piece| piece.as_slice().len()).sum::<usize>();
        assert!(buffer.pending_bytes() < 1100 && kept < 3 * PIECE_BYTES_MAX, "{kept} bytes are kept");
    }
}

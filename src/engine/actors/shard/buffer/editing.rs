//! Partial writes, and changes in the middle of an output buffer. Only device commands need them.
//!
//! A piece of copied bytes always starts with a packet, and a shared piece is the payload of the packet before it.

use std::io::{self, IoSlice};
use std::ops::Range;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use super::{BufferPool, OutputBuffer, PIECES_PER_WRITE_MAX, Piece, Transport};
use crate::mqtt::frame::{FrameLimits, packet_bytes_needed};

impl OutputBuffer {
    /// As [`Self::write`], for only the first `bytes`.
    pub fn write_first(
        &mut self,
        mut bytes: usize,
        transport: &mut dyn Transport,
        pool: &mut BufferPool,
        task: &mut Context<'_>,
        written_bytes: &mut usize,
    ) -> Poll<io::Result<()>> {
        while bytes > 0 {
            let slices: Vec<_> =
                self.unwritten_in(0..bytes).take(PIECES_PER_WRITE_MAX).map(IoSlice::new).collect();
            let written = ready!(Pin::new(&mut *transport).poll_write_vectored(task, &slices))?;
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            *written_bytes += written;
            bytes -= written;
            self.consume(written, pool);
        }
        Pin::new(transport).poll_flush(task)
    }

    /// Removes the whole packet that takes this range of the unwritten bytes. Returns how many bytes that frees.
    pub fn remove_packet(&mut self, packet: Range<usize>, pool: &mut BufferPool) -> usize {
        if packet.end > self.pending_bytes {
            // The output was discarded.
            return 0;
        }
        let (mut start, mut end) = (self.written + packet.start, self.written + packet.end);
        self.pieces.retain_mut(|piece| {
            let length = piece.as_slice().len();
            let removed = start.min(length)..end.min(length);
            (start, end) = (start - removed.start, end - removed.end);
            let is_kept = removed.len() < length;
            if let Piece::Copied(bytes) = piece {
                bytes.drain(removed);
            }
            is_kept
        });
        self.tail.drain(start..end);
        self.pending_bytes -= packet.len();
        self.forget_last_packet();
        self.consume(0, pool);
        packet.len()
    }

    /// Moves a packet forward to the first packet boundary that has `ahead_min` unwritten bytes before it. Returns the
    /// packet's new start.
    pub fn advance_packet(&mut self, packet: Range<usize>, ahead_min: usize, pool: &mut BufferPool) -> usize {
        let Some(start) = self
            .packet_start_from(ahead_min)
            .filter(|start| *start < packet.start && packet.end <= self.pending_bytes)
        else {
            return packet.start;
        };
        let bytes = self.unwritten_in(packet.clone()).collect::<Vec<_>>().concat();
        self.remove_packet(packet, pool);
        self.pending_bytes += bytes.len();
        let mut position = self.written + start;
        let mut piece = &mut self.tail;
        for earlier in &mut self.pieces {
            let length = earlier.as_slice().len();
            if let (Piece::Copied(copied), true) = (earlier, position < length) {
                piece = copied;
                break;
            }
            position -= length;
        }
        piece.splice(position..position, bytes);
        self.forget_last_packet();
        start
    }

    /// The start of the first packet that has at least `ahead_min` unwritten bytes before it.
    fn packet_start_from(&self, ahead_min: usize) -> Option<usize> {
        let pieces = self.pieces.iter().map(|piece| (piece.as_slice(), matches!(piece, Piece::Copied(_))));
        let (wanted, mut offset) = (self.written + ahead_min, 0);
        for (piece, has_packets) in pieces.chain([(self.tail.as_slice(), true)]) {
            let mut start = 0;
            while has_packets && start < piece.len() && offset + piece.len() > wanted {
                if offset + start >= wanted {
                    return Some(offset + start - self.written);
                }
                start += packet_bytes_needed(&piece[start..], FrameLimits { packet_bytes_max: usize::MAX })
                    .ok()??;
            }
            offset += piece.len();
        }
        None
    }

    /// Makes the next write search the whole tail for the last packet.
    fn forget_last_packet(&mut self) {
        if !self.tail.is_empty() {
            self.last_bytes = self.tail.len();
        }
    }
}

#[cfg(test)]
mod tests {
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;
    use crate::actors::message::LargePayload;

    /// A PUBLISH with a remaining length of `bytes`.
    fn packet(number: u8, bytes: usize) -> Vec<u8> {
        let mut packet = vec![0x30];
        let mut rest = bytes;
        while rest > 127 {
            packet.push(rest as u8 | 0x80);
            rest >>= 7;
        }
        packet.push(rest as u8);
        packet.resize(packet.len() + bytes, number);
        packet
    }

    #[test]
    fn removing_and_advancing_unwritten_packets_leaves_all_others_intact() {
        for seed in 0..300 {
            let mut random = rand::rngs::StdRng::seed_from_u64(seed);
            let (mut buffer, mut pool) = (OutputBuffer::default(), BufferPool::default());
            let (mut sink, mut task) =
                (io::Cursor::new(Vec::new()), Context::from_waker(std::task::Waker::noop()));
            let (mut packets, mut written) = (Vec::<Vec<u8>>::new(), 0);
            for number in 0..80 {
                let start_of = |position: usize| packets[..position].iter().map(Vec::len).sum::<usize>();
                let position = packets.len().saturating_sub(random.random_range(1..5));
                let unwritten = packets.get(position).zip(start_of(position).checked_sub(written));
                match (random.random_range(0..8), unwritten.map(|(it, start)| start..start + it.len())) {
                    (0, _) => {
                        let bytes = random.random_range(0..=buffer.pending_bytes());
                        assert!(
                            buffer
                                .write_first(bytes, &mut sink, &mut pool, &mut task, &mut written)
                                .is_ready()
                        );
                    }
                    (1, Some(place)) => {
                        assert_eq!(buffer.remove_packet(place, &mut pool), packets.remove(position).len());
                    }
                    (2 | 3, Some(place)) => {
                        let ahead_min = random.random_range(1..40_000);
                        let new =
                            (0..position).find(|it| start_of(*it) >= written + ahead_min).unwrap_or(position);
                        assert_eq!(
                            buffer.advance_packet(place, ahead_min, &mut pool),
                            start_of(new) - written
                        );
                        packets[new..=position].rotate_right(1);
                    }
                    (kind, _) => {
                        let packet = packet(number, [10, 300, 30_000][random.random_range(0..3)]);
                        let (head, payload) = packet.split_at(if kind == 4 { 8 } else { packet.len() });
                        buffer.push_copied(&mut pool, head);
                        buffer.push_shared(LargePayload::new(payload));
                        packets.push(packet);
                    }
                }
                assert_eq!(written + buffer.pending_bytes(), packets.iter().map(Vec::len).sum::<usize>());
            }
            assert!(buffer.write(&mut sink, &mut pool, &mut task, &mut written).is_ready());
            assert!(sink.into_inner() == packets.concat(), "seed {seed}");
        }
    }
}

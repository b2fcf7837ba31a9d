//! The send queue for one peer. Uses no lock, clock or I/O.
//!
//! Chunks stay queued until the peer acknowledges them. After a reconnect, they are resent from the position that the
//! peer reports.

use std::collections::VecDeque;

use bytes::Bytes;
use rookery_thresholds::Threshold;

/// Maximum unacknowledged bytes in flight; the rest waits. A single larger chunk may be in flight alone.
pub(crate) const CREDIT_BYTES: Threshold = Threshold::new(8 * 1024 * 1024, 16 * 1024);
/// Maximum number of unacknowledged chunks in flight.
pub(crate) const CREDIT_CHUNKS: Threshold = Threshold::new(256, 4);
/// Chunks are joined into one message until it would be longer than this. A longer chunk is a message of its own.
pub(crate) const MESSAGE_BYTES: Threshold = Threshold::new(256 * 1024, 512);

/// The chunks for one peer, in order. Sequence numbers are consecutive for the lifetime of the process.
#[derive(Debug, Default)]
pub(crate) struct LinkQueue {
    /// The unacknowledged chunks, starting at sequence number `settled + 1`.
    chunks: VecDeque<Bytes>,
    bytes: usize,
    /// All chunks up to this sequence number were acknowledged or dropped.
    settled: u64,
    /// The last sequence before the current pair of epochs.
    base: u64,
    /// How many of `chunks` were written to the current connection.
    on_wire: usize,
    bytes_on_wire: usize,
    /// The highest sequence number ever written to a connection.
    furthest: u64,
}

/// The chunks for one message.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ChunkBatch {
    /// The sequence of the first chunk.
    pub(crate) first_sequence: u64,
    /// In order, without gaps.
    pub(crate) chunks: Vec<Bytes>,
    /// The total size of the chunks.
    pub(crate) bytes: usize,
    /// How many of the chunks are retransmissions.
    pub(crate) resent: u64,
}

/// The receiver sent an impossible acknowledgement.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum AcknowledgementError {
    /// The receiver acknowledged a chunk that was never sent.
    #[error("the node accepted chunk {accepted} although only {sent} was sent")]
    Ahead {
        /// The acknowledged sequence number.
        accepted: u64,
        /// The last sequence number sent.
        sent: u64,
    },
    /// The receiver resumed before a chunk that it had already acknowledged.
    #[error("the node accepted chunk {settled} before and now claims {accepted}")]
    Forgotten {
        /// The position that the receiver reports now.
        accepted: u64,
        /// The position that the receiver acknowledged earlier.
        settled: u64,
    },
}

impl LinkQueue {
    /// Appends a chunk; returns its sequence.
    pub(crate) fn push(&mut self, chunk: Bytes) -> u64 {
        self.bytes += chunk.len();
        self.chunks.push_back(chunk);
        self.last()
    }

    /// The total size of the unacknowledged chunks.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The number of unacknowledged chunks.
    pub(crate) fn len(&self) -> usize {
        self.chunks.len()
    }

    /// The last sequence assigned.
    fn last(&self) -> u64 {
        self.settled + self.chunks.len() as u64
    }

    /// Clears the queue at the end of an epoch. Returns the chunks, so that the caller can free them outside its lock.
    pub(crate) fn end(&mut self) -> VecDeque<Bytes> {
        self.settled = self.last();
        self.base = self.settled;
        self.furthest = self.settled;
        self.bytes = 0;
        self.broken();
        std::mem::take(&mut self.chunks)
    }

    /// Marks all chunks as unsent after the connection is lost.
    pub(crate) fn broken(&mut self) {
        self.on_wire = 0;
        self.bytes_on_wire = 0;
    }

    /// The first sequence number in the current epochs, from which a new receiver starts counting.
    pub(crate) fn first_sequence(&self) -> u64 {
        self.base + 1
    }

    /// Resumes on a new connection: chunks after `accepted` will be resent. Returns whether any chunk was newly
    /// acknowledged.
    pub(crate) fn resume(&mut self, accepted: u64) -> Result<bool, AcknowledgementError> {
        if accepted < self.settled {
            return Err(AcknowledgementError::Forgotten { accepted, settled: self.settled });
        }
        if accepted > self.furthest.max(self.settled) {
            return Err(AcknowledgementError::Ahead { accepted, sent: self.furthest.max(self.settled) });
        }
        self.broken();
        let settles = accepted > self.settled;
        self.settle(accepted);
        Ok(settles)
    }

    /// Handles a cumulative acknowledgement on the current connection. Returns whether any chunk was newly
    /// acknowledged.
    pub(crate) fn acknowledge(&mut self, accepted: u64) -> Result<bool, AcknowledgementError> {
        let sent = self.settled + self.on_wire as u64;
        if accepted > sent {
            return Err(AcknowledgementError::Ahead { accepted, sent });
        }
        let settles = accepted > self.settled;
        self.settle(accepted);
        Ok(settles)
    }

    fn settle(&mut self, accepted: u64) {
        while self.settled < accepted {
            let Some(chunk) = self.chunks.pop_front() else { return };
            self.settled += 1;
            self.bytes -= chunk.len();
            if self.on_wire > 0 {
                self.on_wire -= 1;
                self.bytes_on_wire -= chunk.len();
            }
        }
    }

    /// Whether [`Self::take`] would return something.
    pub(crate) fn is_ready(&self) -> bool {
        self.chunks
            .get(self.on_wire)
            .is_some_and(|chunk| self.has_credit(self.on_wire, self.bytes_on_wire, chunk))
    }

    fn has_credit(&self, on_wire: usize, bytes_on_wire: usize, chunk: &Bytes) -> bool {
        on_wire == 0 || on_wire < CREDIT_CHUNKS.get() && bytes_on_wire + chunk.len() <= CREDIT_BYTES.get()
    }

    /// Returns the next chunks to send, limited by the message size and the in-flight limits.
    pub(crate) fn take(&mut self) -> Option<ChunkBatch> {
        let first = self.on_wire;
        let mut chunks = Vec::new();
        let mut bytes = 0;
        for chunk in self.chunks.range(first..) {
            let fits = chunks.is_empty() || bytes + chunk.len() <= MESSAGE_BYTES.get();
            if !fits || !self.has_credit(first + chunks.len(), self.bytes_on_wire + bytes, chunk) {
                break;
            }
            bytes += chunk.len();
            chunks.push(chunk.clone());
        }
        if chunks.is_empty() {
            return None;
        }
        self.on_wire += chunks.len();
        self.bytes_on_wire += bytes;
        let first_sequence = self.settled + first as u64 + 1;
        let count = chunks.len() as u64;
        let resent = (self.furthest + 1).saturating_sub(first_sequence).min(count);
        self.furthest = self.furthest.max(first_sequence + count - 1);
        Some(ChunkBatch { first_sequence, chunks, bytes, resent })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chunk(bytes: usize) -> Bytes {
        Bytes::from(vec![7; bytes])
    }

    fn filled(count: usize, bytes: usize) -> LinkQueue {
        let mut queue = LinkQueue::default();
        for _ in 0..count {
            queue.push(chunk(bytes));
        }
        queue
    }

    #[test]
    fn small_chunks_are_joined_and_large_ones_travel_alone() {
        let mut queue = filled(3, MESSAGE_BYTES.get() / 2);
        queue.push(chunk(MESSAGE_BYTES.get() * 3));
        let lengths: Vec<usize> =
            std::iter::from_fn(|| queue.take()).map(|batch| batch.chunks.len()).collect();
        assert_eq!(lengths, [2, 1, 1]);
    }

    #[test]
    fn the_wire_holds_no_more_than_the_credit() {
        let mut queue = filled(100, 256 * 1024);
        let on_wire: usize = std::iter::from_fn(|| queue.take()).map(|batch| batch.bytes).sum();
        assert_eq!(on_wire, CREDIT_BYTES.get());
        assert!(!queue.is_ready());
        assert_eq!(queue.acknowledge(2), Ok(true));
        assert_eq!(queue.take().map(|batch| (batch.first_sequence, batch.chunks.len())), Some((33, 1)));

        let mut queue = filled(2 * CREDIT_CHUNKS.get(), 1);
        let on_wire: usize = std::iter::from_fn(|| queue.take()).map(|batch| batch.chunks.len()).sum();
        assert_eq!(on_wire, CREDIT_CHUNKS.get());

        let mut queue = filled(2, CREDIT_BYTES.get() + 1);
        assert_eq!(queue.take().map(|batch| batch.chunks.len()), Some(1), "alone it may exceed the credit");
        assert_eq!(queue.take(), None);
    }

    #[test]
    fn a_new_connection_resumes_after_the_last_accepted_chunk() {
        let mut queue = filled(5, 10);
        assert_eq!(queue.take().map(|batch| batch.chunks.len()), Some(5));
        queue.push(chunk(10));
        queue.broken();
        assert_eq!(queue.resume(3), Ok(true));
        let batch = queue.take().expect("three are left");
        assert_eq!((batch.first_sequence, batch.chunks.len(), batch.resent), (4, 3, 2));
        assert_eq!(queue.bytes(), 30);
    }

    #[test]
    fn impossible_acknowledgements_are_rejected() {
        let mut queue = filled(5, 10);
        assert_eq!(queue.resume(1), Err(AcknowledgementError::Ahead { accepted: 1, sent: 0 }));
        assert_eq!(queue.resume(0), Ok(false));
        queue.take();
        queue.push(chunk(10));
        assert_eq!(queue.acknowledge(6), Err(AcknowledgementError::Ahead { accepted: 6, sent: 5 }));
        assert_eq!(queue.acknowledge(5), Ok(true));
        assert_eq!(queue.acknowledge(4), Ok(false), "late, but true");
        assert_eq!(queue.resume(4), Err(AcknowledgementError::Forgotten { accepted: 4, settled: 5 }));
    }

    #[test]
    fn sequence_numbers_continue_across_epochs() {
        let mut queue = filled(3, 10);
        queue.take();
        assert_eq!(queue.end().len(), 3);
        assert_eq!((queue.bytes(), queue.len(), queue.first_sequence()), (0, 0, 4));
        assert_eq!(queue.push(chunk(1)), 4);
        assert_eq!(queue.resume(3), Ok(false));
        assert_eq!(queue.take().map(|batch| (batch.first_sequence, batch.resent)), Some((4, 0)));
    }
}

//! Tells a slow sender from a silent one: a large message may take long to arrive, but its bytes keep coming.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Fewer bytes may be only HTTP/2 pings and window updates.
const PROGRESS_BYTES_MIN: u64 = 1024;

/// Counts the bytes that an incoming connection has read. Clones share the count.
#[derive(Debug, Clone, Default)]
pub(crate) struct ReceivedBytes(Arc<AtomicU64>);

impl ReceivedBytes {
    pub(crate) fn add(&self, bytes: usize) {
        self.0.fetch_add(bytes as u64, Ordering::Relaxed);
    }
}

/// Watches a connection that carries a single stream.
#[derive(Default)]
pub(crate) struct ArrivalWatch {
    received: ReceivedBytes,
    seen_bytes: u64,
}

impl ArrivalWatch {
    pub(crate) fn new(received: ReceivedBytes) -> ArrivalWatch {
        let mut watch = ArrivalWatch { received, seen_bytes: 0 };
        watch.reset();
        watch
    }

    /// Disregards the bytes so far. Called after each complete message.
    pub(crate) fn reset(&mut self) {
        self.seen_bytes = self.received.0.load(Ordering::Relaxed);
    }

    /// Whether part of a message has arrived since the last call or reset.
    pub(crate) fn has_advanced(&mut self) -> bool {
        let before = self.seen_bytes;
        self.reset();
        self.seen_bytes - before >= PROGRESS_BYTES_MIN
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neither_pings_nor_complete_messages_count_as_progress() {
        let received = ReceivedBytes::default();
        let mut watch = ArrivalWatch::new(received.clone());
        received.add(16 * 1024);
        assert_eq!([watch.has_advanced(), watch.has_advanced()], [true, false]);
        received.add(16 * 1024);
        watch.reset();
        for _ in 0..100 {
            received.add(17);
            assert!(!watch.has_advanced());
        }
    }
}

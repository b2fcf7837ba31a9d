//! The load of a topic space on this node: connections, bytes, messages and refusals, for the metrics.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The counters of one space. Any thread updates them, once per socket read or write.
#[derive(Debug, Default)]
pub struct Traffic {
    connections: AtomicU64,
    received_bytes: AtomicU64,
    sent_bytes: AtomicU64,
    messages: AtomicU64,
    refusals: AtomicU64,
}

impl Traffic {
    /// Messages that clients have published.
    pub fn messages(&self) -> u64 {
        self.messages.load(Ordering::Relaxed)
    }

    #[inline]
    pub fn note_messages(&self, messages: u64) {
        self.messages.fetch_add(messages, Ordering::Relaxed);
    }

    /// Rejected messages, plus rejected CONNECTs that can be attributed to this space.
    pub fn refusals(&self) -> u64 {
        self.refusals.load(Ordering::Relaxed)
    }

    pub fn note_refusal(&self) {
        self.refusals.fetch_add(1, Ordering::Relaxed);
    }

    /// The current number of connections with a session.
    pub fn connections(&self) -> u64 {
        self.connections.load(Ordering::Relaxed)
    }

    /// MQTT bytes that came from clients after CONNECT, without TLS.
    pub fn received_bytes(&self) -> u64 {
        self.received_bytes.load(Ordering::Relaxed)
    }

    /// MQTT bytes that were written to clients from CONNACK on, without TLS.
    pub fn sent_bytes(&self) -> u64 {
        self.sent_bytes.load(Ordering::Relaxed)
    }
}

/// Tells the spaces of this node apart, without a lock or a string. The default stands for no space.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct TenantKey(usize);

impl TenantKey {
    pub fn of(traffic: &Arc<Traffic>) -> Self {
        Self(Arc::as_ptr(traffic).addr())
    }
}

/// Counts as one connection of a space until it is dropped.
#[derive(Debug)]
pub struct Presence(Arc<Traffic>);

impl Presence {
    pub fn new(traffic: &Arc<Traffic>) -> Self {
        traffic.connections.fetch_add(1, Ordering::Relaxed);
        Self(Arc::clone(traffic))
    }

    pub fn tenant(&self) -> TenantKey {
        TenantKey::of(&self.0)
    }

    /// Counts bytes received from the client.
    pub fn received(&self, bytes: usize) {
        self.0.received_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Counts bytes sent to the client.
    pub fn sent(&self, bytes: usize) {
        self.0.sent_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }
}

impl Drop for Presence {
    fn drop(&mut self) {
        self.0.connections.fetch_sub(1, Ordering::Relaxed);
    }
}

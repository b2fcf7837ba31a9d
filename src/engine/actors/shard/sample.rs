//! The message whose latency the [`super::sampler`] is measuring.

use std::time::Instant;

use crate::actors::address::slot::LocalSlot;

/// The state of a shard's current sample.
#[derive(Debug, Default)]
pub struct Sampler {
    /// PUBLISH packets handled since the last sample was due.
    pub(super) handled: u32,
    /// The same for messages from queues. With one count, a regular mix of both kinds would always sample the same one.
    pub(super) dequeued: u32,
    /// When the sampled message was read. Cleared once its first copy is in an outbox.
    pub(super) read_at: Option<Instant>,
    pub(super) followed: Option<Followed>,
}

#[derive(Debug)]
pub(super) struct Followed {
    pub(super) read_at: Instant,
    pub(super) target: LocalSlot,
    /// Bytes left to write up to the end of the message.
    pub(super) pending_bytes: usize,
}

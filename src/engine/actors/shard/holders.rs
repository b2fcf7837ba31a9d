//! The connections of a shard that hold memory, and what a [census](super::census) reports about them.

use crate::actors::address::slot::LocalSlot;
use crate::actors::close::CloseReason;
use crate::domain::shedding::ConnectionMemory;

/// A connection that may have pending data. Idle connections are not listed, so that they cost no CPU.
#[derive(Debug, Clone, Copy)]
pub(super) struct Holder {
    pub target: LocalSlot,
    /// A number that changes when the client reads or acknowledges, as of the last census.
    pub progress: Option<u64>,
    /// The tick at which a census last saw `progress` change.
    pub progress_tick: u32,
}

/// What the connections of one shard hold. A shared payload is divided among its receivers.
#[derive(Debug, Default)]
pub struct ShardCensus {
    /// The bytes that are unwritten or unacknowledged.
    pub outbox_bytes: u64,
    /// The bytes that are about to be freed without further credit, in the process and in the kernel.
    pub draining_bytes: u64,
    /// What the messages in the inbox will cost when they reach their subscribers.
    pub undelivered_bytes: u64,
    /// The connections that could be shed.
    pub holdings: Vec<(LocalSlot, ConnectionMemory)>,
}

/// What a shard must do after a measurement.
#[derive(Debug, Default)]
pub struct MemoryVerdict {
    /// Whether all outboxes together exceed `limits.outboxes_bytes_max`.
    pub are_outboxes_full: bool,
    /// The connections to close.
    pub shed: Vec<(LocalSlot, CloseReason)>,
}

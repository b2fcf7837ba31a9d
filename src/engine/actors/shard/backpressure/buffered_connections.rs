//! The connections of a shard that hold memory, and what a [buffer scan](super::buffer_scan) reports about them.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use crate::actors::address::slot::LocalSlot;
use crate::actors::close::CloseReason;
use crate::actors::space::traffic::TenantKey;
use crate::budget::ReceiveLimit;
use crate::domain::shedding::ConnectionMemory;

/// A connection that may have pending data. Idle connections are not listed, so that they cost no CPU.
#[derive(Debug, Clone, Copy)]
pub(in crate::actors::shard) struct BufferedConnection {
    pub target: LocalSlot,
    /// Changes when the client reads or acknowledges.
    pub output: ProgressWatch,
    /// The smallest backlog since the node has run out of credit.
    pub backlog: ProgressWatch,
    /// Changes when the node finishes the client's publishes.
    pub input: ProgressWatch,
}

impl BufferedConnection {
    pub(in crate::actors::shard) fn new(target: LocalSlot) -> Self {
        let unseen = ProgressWatch::default();
        Self { target, output: unseen, backlog: unseen, input: unseen }
    }
}

/// A number that changes with a connection's progress, as of the last buffer scan.
#[derive(Debug, Clone, Copy, Default)]
pub(in crate::actors::shard) struct ProgressWatch {
    pub value: Option<u64>,
    changed_tick: u32,
    /// The later of the last change and the last excuse.
    excused_tick: u32,
}

impl ProgressWatch {
    /// Notes the current value, and returns for how many ticks it has not changed. An excuse restarts that time.
    pub(in crate::actors::shard) fn check_unchanged_ticks(
        &mut self,
        value: u64,
        is_excused: bool,
        tick: u32,
    ) -> u32 {
        let has_changed = self.value.replace(value) != Some(value);
        if has_changed {
            self.changed_tick = tick;
        }
        if has_changed || is_excused {
            self.excused_tick = tick;
        }
        tick.wrapping_sub(self.excused_tick)
    }

    /// For how many ticks the value has not changed, with or without an excuse.
    pub(in crate::actors::shard) fn idle_ticks(&self, tick: u32) -> u32 {
        tick.wrapping_sub(self.changed_tick)
    }
}

/// What the connections of one shard hold. A shared payload is divided among its receivers.
#[derive(Debug, Default)]
pub struct ShardScan {
    /// The bytes that are unwritten or unacknowledged.
    pub outbox_bytes: u64,
    /// The part of those that the sockets would not hold.
    pub excess_bytes: u64,
    /// The bytes that are about to be freed without further credit, in the process and in the kernel.
    pub draining_bytes: HashMap<TenantKey, u64>,
    /// How many pieces of each tenant's work wait for credit.
    pub waiters: HashMap<TenantKey, u64>,
    /// What publishers have spent on messages that are still in the inbox, and the rest of admitted packets.
    pub promised_bytes: u64,
    /// The connections that could be shed.
    pub holdings: Vec<(LocalSlot, TenantKey, ConnectionMemory)>,
}

/// The state of a shard's [receive buffers](super::receive_buffers).
#[derive(Debug, Default)]
pub(in crate::actors::shard) struct ReceiveBuffers {
    /// Set while the buffers are smaller than usual.
    pub limit: Option<ReceiveLimit>,
    /// The first slot that has not been resized since `limit` changed.
    pub next_slot: Option<usize>,
    pub calm_ticks: u32,
    pub seen_proposals: u64,
}

/// What a shard must do after a measurement.
#[derive(Debug, Clone, Default)]
pub struct ShardLimits {
    /// Whether the measurement has granted no credit at all.
    pub is_credit_withheld: bool,
    /// Whether all outboxes together exceed `limits.outboxes_bytes_max`.
    pub are_outboxes_full: bool,
    /// How much of the backlogs in `shed` may move into the kernel instead.
    pub spill_bytes: u64,
    /// This shard's part of [`crate::domain::memory::MemoryUse::prefetch_bytes_max`].
    pub prefetch_bytes_max: Option<u64>,
    /// This shard's part of the credit for all but the `heavy_tenants`.
    pub spare_credit_bytes: u64,
    pub heavy_tenants: Arc<HashSet<TenantKey>>,
    /// How much memory each shard's pending deliveries may take while they wait for credit.
    pub undelivered_bytes_max: usize,
    /// See [`crate::domain::memory::MemoryUse::link_window_bytes`].
    pub link_window_bytes: usize,
    /// Whether to free the pooled buffers.
    pub is_scarce: bool,
    /// See [`crate::domain::shedding::lagging_tenants`].
    pub lagging_tenants: Arc<HashSet<TenantKey>>,
    /// See [`crate::domain::memory::MemoryUse::tolerates_refills`].
    pub tolerates_refills: bool,
    /// See [`crate::domain::shedding::connections_to_read_ahead`].
    pub read_ahead: Vec<LocalSlot>,
    /// The connections to close.
    pub shed: Vec<(LocalSlot, CloseReason)>,
}

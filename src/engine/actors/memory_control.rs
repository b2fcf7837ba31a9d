//! Turns a measurement of the node's memory and a census of all shards into a new budget. See "Memory budget" in
//! `src/engine/DESIGN.md`.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::actors::close::CloseReason;
use crate::actors::shard::holders::{MemoryVerdict, ShardCensus, SpillAllowance};
use crate::actors::shard::{Control, Shards};
use crate::budget::MemoryAllowance;
use crate::domain::memory::{COPIES_PER_READ, MemoryUse, PendingWork};
use crate::domain::shedding::{BacklogLimit, connections_to_shed, lagging_tenants};

/// How long a measurement waits for a busy shard.
const CENSUS_WAIT: Duration = Duration::from_secs(1);
/// The outboxes are counted again after at least this many bytes of work, however near they are to their total limit.
const RECOUNT_BYTES_MIN: u64 = 1 << 20;

/// The storage's work in progress.
#[derive(Debug, Clone, Copy, Default)]
pub struct StorageWork {
    /// Replaced payloads that a running snapshot keeps in memory.
    pub snapshot_bytes: u64,
    /// Commands that the partitions have yet to copy into their logs and tables.
    pub queue_command_bytes: u64,
}

/// The census of each shard; `None` for a shard that has not answered.
pub struct NodeCensus(Vec<Option<ShardCensus>>);

impl NodeCensus {
    /// Asks all shards. Take the census before the measurement, because the census takes longer.
    pub async fn take(shards: &Shards) -> Self {
        let asked = shards.iter().map(|shard| {
            let (reply, census) = oneshot::channel();
            shard.control(Control::Census(reply));
            async move { timeout(CENSUS_WAIT, census).await.ok()?.ok() }
        });
        Self(join_all(asked).await)
    }

    fn total(&self, bytes: impl Fn(&ShardCensus) -> u64) -> u64 {
        self.0.iter().flatten().map(bytes).sum()
    }

    /// Renews the budget, and tells each shard whom to close.
    pub fn renew_budget(
        self,
        shards: &Shards,
        memory: MemoryUse,
        storage: StorageWork,
        outboxes_bytes_max: u64,
    ) {
        let budget = &shards[0].budget;
        let is_complete = self.0.iter().all(Option::is_some);
        let credit_bytes = memory.credit_bytes(PendingWork {
            promised_bytes: budget.promised_bytes() + self.total(|it| it.promised_bytes),
            held_bytes: budget.held_bytes() + storage.queue_command_bytes * (COPIES_PER_READ - 1),
            draining_bytes: is_complete.then(|| self.total(|it| it.draining_bytes) + storage.snapshot_bytes),
        });
        let outbox_bytes: u64 = shards.iter().map(|shard| shard.buffered_bytes.get()).sum();
        let recount_bytes = outboxes_bytes_max.abs_diff(outbox_bytes).max(RECOUNT_BYTES_MIN);
        budget.renew(MemoryAllowance {
            credit_bytes,
            // Early enough that nobody waits for the measurement on a node with free memory.
            measure_after_bytes: (credit_bytes / 2).max(memory.unmeasured_bytes_min()).min(recount_bytes),
            held_bytes_max: memory.held_bytes_max(),
        });
        let by_tenant =
            self.0.iter().flatten().flat_map(|it| &it.holdings).map(|(_, tenant, it)| (*tenant, *it));
        let verdict = MemoryVerdict {
            is_credit_withheld: credit_bytes == 0,
            are_outboxes_full: outbox_bytes > outboxes_bytes_max,
            spill_allowance: SpillAllowance {
                above_bytes: outboxes_bytes_max / 2,
                sockets_max: memory.spilling_sockets_max() / shards.len(),
            },
            is_scarce: memory.is_scarce(),
            lagging_tenants: Arc::new(lagging_tenants(memory, by_tenant)),
            shed: Vec::new(),
        };
        let mut verdicts = vec![verdict; shards.len()];
        let holdings = self.0.into_iter().enumerate().flat_map(|(shard, census)| {
            census.unwrap_or_default().holdings.into_iter().map(move |(target, _, it)| ((shard, target), it))
        });
        for ((shard, target), holding) in connections_to_shed(memory, holdings.collect()) {
            let reason = match holding.is_input() {
                true => CloseReason::NoMemoryForPacket,
                false => CloseReason::SlowSubscriber(BacklogLimit::Memory),
            };
            verdicts[shard].shed.push((target, reason));
        }
        shards.iter().zip(verdicts).for_each(|(shard, verdict)| shard.control(Control::Memory(verdict)));
    }
}

//! Turns a measurement of the node's memory and a buffer scan of all shards into a new budget.
//!
//! See `src/engine/actors/shard/backpressure/DESIGN.md`.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::actors::address::slot::LocalSlot;
use crate::actors::close::CloseReason;
use crate::actors::shard::backpressure::buffered_connections::{ShardLimits, ShardScan};
use crate::actors::shard::{Control, Shards};
use crate::actors::space::traffic::TenantKey;
use crate::budget::MemoryAllowance;
use crate::domain::memory::{COPIES_PER_READ, MemoryUse, PendingWork};
use crate::domain::shedding::{
    BacklogLimit, ConnectionMemory, connections_to_read_ahead, connections_to_shed, heavy_tenants,
    lagging_tenants,
};

/// How long a measurement waits for a busy shard.
const SCAN_WAIT: Duration = Duration::from_secs(1);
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

/// The buffer scan of each shard; `None` for a shard that has not answered.
pub struct NodeScan(Vec<Option<ShardScan>>);

impl NodeScan {
    /// Asks all shards. Take the buffer scan before the measurement, because the buffer scan takes longer.
    pub async fn take(shards: &Shards) -> Self {
        let asked = shards.iter().map(|shard| {
            let (reply, scan) = oneshot::channel();
            shard.control(Control::ScanBuffers(reply));
            async move { timeout(SCAN_WAIT, scan).await.ok()?.ok() }
        });
        Self(join_all(asked).await)
    }

    fn total(&self, bytes: impl Fn(&ShardScan) -> u64) -> u64 {
        self.0.iter().flatten().map(bytes).sum()
    }

    fn by_tenant(&self, of: impl Fn(&ShardScan) -> &HashMap<TenantKey, u64>) -> HashMap<TenantKey, u64> {
        let mut totals = HashMap::new();
        for (tenant, amount) in self.0.iter().flatten().flat_map(of) {
            *totals.entry(*tenant).or_default() += amount;
        }
        totals
    }

    /// The connections that hold memory, each with the number of its shard.
    fn holdings(&self) -> impl Iterator<Item = ((usize, LocalSlot), ConnectionMemory)> {
        self.0.iter().enumerate().flat_map(|(shard, scan)| {
            let holdings = scan.iter().flat_map(|it| &it.holdings);
            holdings.map(move |(target, _, holding)| ((shard, *target), *holding))
        })
    }

    /// Renews the budget, and tells each shard what to do. `spill_bytes` gives the memory that sockets may take outside
    /// the node's limit. Returns how many pieces of work wait for memory, by tenant.
    pub fn renew_budget(
        self,
        shards: &Shards,
        memory: MemoryUse,
        storage: StorageWork,
        outboxes_bytes_max: u64,
        spill_bytes: impl FnOnce() -> u64,
    ) -> HashMap<TenantKey, u64> {
        let (budget, shard_count) = (&shards[0].budget, shards.len() as u64);
        let is_complete = self.0.iter().all(Option::is_some);
        let draining = self.by_tenant(|it| &it.draining_bytes);
        let heavy_tenants = heavy_tenants(memory, &draining);
        let work = |draining_bytes: u64| PendingWork {
            promised_bytes: budget.promised_bytes() + self.total(|it| it.promised_bytes),
            reserved_bytes: budget.reserved_bytes() + storage.queue_command_bytes * (COPIES_PER_READ - 1),
            draining_bytes: is_complete.then_some(draining_bytes + storage.snapshot_bytes),
        };
        let credit_bytes = memory.credit_bytes(work(draining.values().sum()));
        let of_others = draining.iter().filter(|(tenant, _)| !heavy_tenants.contains(*tenant));
        let spare_bytes = memory.spare_credit_bytes(work(of_others.map(|(_, bytes)| bytes).sum()));
        let spare_bytes = spare_bytes.saturating_sub(credit_bytes);
        let is_short = memory.is_scarce() || credit_bytes == 0;
        let mut waiters = self.by_tenant(|it| &it.waiters);
        waiters.retain(|tenant, _| is_short && (spare_bytes == 0 || heavy_tenants.contains(tenant)));

        let outbox_bytes =
            self.total(|it| if memory.is_scarce() { it.outbox_bytes } else { it.excess_bytes });
        let recount_bytes = outboxes_bytes_max.saturating_sub(outbox_bytes).max(RECOUNT_BYTES_MIN);
        budget.renew(MemoryAllowance {
            credit_bytes,
            // Early enough that nobody waits for the measurement on a node with free memory.
            measure_after_bytes: (credit_bytes / 2).max(memory.unmeasured_bytes_min()).min(recount_bytes),
            reserved_bytes_max: memory.reserved_bytes_max(),
            overdraft_bytes_max: memory.overdraft_bytes_max(),
        });
        let shed = connections_to_shed(memory, self.holdings().collect());
        let by_tenant =
            self.0.iter().flatten().flat_map(|it| &it.holdings).map(|(_, tenant, it)| (*tenant, *it));
        let limits = ShardLimits {
            is_credit_withheld: credit_bytes == 0,
            are_outboxes_full: outbox_bytes > outboxes_bytes_max,
            spill_bytes: if shed.is_empty() || memory.is_nearly_full() {
                0
            } else {
                spill_bytes() / shard_count
            },
            prefetch_bytes_max: memory.prefetch_bytes_max().map(|bytes| bytes / shard_count),
            spare_credit_bytes: spare_bytes.div_ceil(shard_count),
            heavy_tenants: Arc::new(heavy_tenants),
            undelivered_bytes_max: memory.undelivered_bytes_max() / shards.len(),
            link_window_bytes: memory.link_window_bytes(),
            is_scarce: memory.is_scarce(),
            lagging_tenants: Arc::new(lagging_tenants(memory, by_tenant)),
            tolerates_refills: memory.tolerates_refills(),
            read_ahead: Vec::new(),
            shed: Vec::new(),
        };
        let mut all_limits = vec![limits; shards.len()];
        if is_short {
            for (shard, target) in connections_to_read_ahead(memory, self.holdings()) {
                all_limits[shard].read_ahead.push(target);
            }
        }
        for ((shard, target), holding) in shed {
            all_limits[shard].shed.push((target, reason_to_shed(holding)));
        }
        shards.iter().zip(all_limits).for_each(|(shard, limits)| shard.control(Control::Memory(limits)));
        waiters
    }
}

fn reason_to_shed(holding: ConnectionMemory) -> CloseReason {
    if holding.is_input() {
        return CloseReason::NoMemoryForPacket;
    }
    CloseReason::SlowSubscriber(if holding.is_unread() {
        BacklogLimit::OwnBurst
    } else {
        BacklogLimit::Memory
    })
}

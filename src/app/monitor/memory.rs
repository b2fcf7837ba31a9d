//! Measures the node's memory, and renews its memory budget: periodically, and early when work has spent enough.

use std::sync::Arc;
use std::time::Duration;

use rookery_engine::actors::environment::Environment;
use rookery_engine::actors::memory_control::{NodeScan, StorageWork};
use rookery_engine::actors::shard::Control;
use rookery_engine::clock;
use rookery_engine::domain::amount::rounded_bytes;
use rookery_engine::domain::memory::MemoryUse;
use rookery_engine::observe::memory;
use tokio::task::{JoinError, spawn_blocking};
use tokio::time::{sleep, timeout};

use super::sharing::SharingMonitor;
use crate::api::usage::largest_memory_part;

const LOG_TARGET: &str = "rookery::app::monitor::sharing";

/// The budget is renewed at least this often. Measurements in between only inform the memory guard.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(1);
/// The assumed worst-case growth that no credit pays for, such as that of the catalog. Memory is measured again before
/// it could run low at this rate, but no more often than [`POLL_INTERVAL_MIN`].
const GROWTH_BYTES_PER_MS: u64 = 2 << 20;
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(50);
/// The pause after a measurement is at least this long, and longer after an expensive one.
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_PER_MEASURING_TIME: u32 = 2;
/// While memory is low, the connection threads release their free pages at most this often. Each visits its whole heap.
const RELEASE_INTERVAL_MIN: Duration = Duration::from_millis(100);

/// Runs for as long as the node does.
pub async fn watch(
    monitor: Arc<SharingMonitor>,
    environment: Arc<Environment>,
    outboxes_bytes_max: u64,
) -> Result<(), JoinError> {
    let Environment { shards, catalog, queues, dispatcher, read_ahead, .. } = &*environment;
    let (mut renewed_at, mut routes_fitted_at) = (clock::monotonic(), clock::monotonic());
    let mut released_at = clock::monotonic();
    let (mut is_requested, mut has_warned) = (true, false);
    if !memory::is_measurable() {
        tracing::warn!(target: LOG_TARGET, "{}", memory::UNMEASURABLE);
    }
    loop {
        let started = clock::monotonic();
        let is_renewal = is_requested || started - renewed_at >= RENEWAL_INTERVAL;
        let scan = if is_renewal { Some(NodeScan::take(shards).await) } else { None };
        // Reusing freed pages is cheaper than returning them, so that is done only if they could make a difference.
        let needs_purge = move |it: MemoryUse| it.room_for_data() == 0 || is_renewal && it.is_low();
        let measuring = Arc::clone(&monitor);
        let memory = spawn_blocking(move || measuring.measure_memory(needs_purge)).await?;
        read_ahead.fit_into(memory);
        if let Some(scan) = scan {
            let storage = StorageWork {
                snapshot_bytes: catalog.bytes_held_by_snapshot(),
                queue_command_bytes: queues.pending_bytes(),
            };
            let spill_bytes = || monitor.spill_bytes(memory);
            let waiters = scan.renew_budget(shards, memory, storage, outboxes_bytes_max, spill_bytes);
            environment.spaces.memory_waits.note(waiters, started);
            renewed_at = started;
        }
        if is_renewal && memory.is_low() && started - released_at >= RELEASE_INTERVAL_MIN {
            shards.iter().for_each(|shard| shard.control(Control::ReleasePages(|| mimalloc::collect(false))));
            released_at = started;
        }
        if started - routes_fitted_at >= POLL_INTERVAL_MIN {
            dispatcher.fit_routes_into(memory);
            routes_fitted_at = started;
        }
        log_change(&monitor, memory, &mut has_warned);
        let pause = (started.elapsed() * PAUSE_PER_MEASURING_TIME).clamp(PAUSE_MIN, POLL_INTERVAL_MIN);
        sleep(pause).await;
        let until_low = Duration::from_millis(memory.room_for_buffers() / GROWTH_BYTES_PER_MS);
        let rest = until_low.clamp(POLL_INTERVAL_MIN, RENEWAL_INTERVAL) - pause;
        is_requested = timeout(rest, environment.budget().until_measurement_due()).await.is_ok();
    }
}

fn log_change(monitor: &SharingMonitor, memory: MemoryUse, has_warned: &mut bool) {
    if memory.is_low() && !*has_warned {
        *has_warned = true;
        tracing::warn!(
            target: LOG_TARGET,
            used = rounded_bytes(memory.used_bytes),
            limit = rounded_bytes(memory.limit_bytes),
            largest = largest_memory_part(&monitor.report()),
            "memory is low; applying backpressure"
        );
    } else if *has_warned && memory.room_for_buffers() > memory.reserve_bytes_max() {
        // The margin keeps a node near the threshold from flooding the log.
        *has_warned = false;
        tracing::info!(target: LOG_TARGET, used = rounded_bytes(memory.used_bytes), "memory is no longer low");
    }
}

//! The budget for reading [large packets](super::large_packets), which all shards share.

use std::sync::atomic::{AtomicI64, Ordering};

use tokio::sync::Notify;

use crate::domain::memory::MemoryUse;

/// The bytes of large packets that the node may still read before its memory is measured again.
#[derive(Debug)]
pub struct ReadBudget {
    bytes: AtomicI64,
    pub(super) exhausted: Notify,
}

impl Default for ReadBudget {
    /// The budget is unlimited before the first measurement.
    fn default() -> Self {
        Self { bytes: AtomicI64::new(i64::MAX), exhausted: Notify::new() }
    }
}

pub(super) fn signed(bytes: impl TryInto<i64>) -> i64 {
    bytes.try_into().unwrap_or(i64::MAX)
}

impl ReadBudget {
    /// Sets the budget after a measurement. A running snapshot keeps `snapshot_bytes` of replaced payloads in memory.
    /// Replacements would add to them at any pace, so on a node that is low on memory they count as spent.
    pub fn renew(&self, memory: MemoryUse, snapshot_bytes: u64) {
        let spent = if memory.is_low() { snapshot_bytes } else { 0 };
        self.bytes.store(signed(memory.read_budget_bytes().saturating_sub(spent)), Ordering::Relaxed);
    }

    /// Completes when the budget runs out, so that the node can measure its memory early.
    pub async fn until_exhausted(&self) {
        self.exhausted.notified().await;
    }

    #[inline]
    pub(super) fn left(&self) -> i64 {
        self.bytes.load(Ordering::Relaxed)
    }

    pub(super) fn charge(&self, bytes: usize) {
        let bytes = signed(bytes);
        if (1..=bytes).contains(&self.bytes.fetch_sub(bytes, Ordering::Relaxed)) {
            self.exhausted.notify_one();
        }
    }
}

//! The memory that the rendered records of one output may use.

use std::sync::Arc;

use tokio::sync::watch;

use crate::memory_pool::{MemoryAccount, MemoryPool, PoolCharge};
use crate::overdraft::{Overdraft, OverdraftCharge};

pub(super) struct RecordMemory {
    pub account: Arc<MemoryAccount>,
    /// Can exceed what the account holds, because a batch always has the records of at least one message.
    used: watch::Sender<usize>,
}

/// The bytes of one batch. They are released on drop.
pub(super) struct MemoryCharge {
    used: watch::Sender<usize>,
    bytes: usize,
    pooled: PoolCharge,
    overdraft: Arc<Overdraft>,
    /// At most one for each turn.
    overdrawn: Vec<OverdraftCharge>,
}

impl RecordMemory {
    pub fn new(pool: &Arc<MemoryPool>) -> Self {
        Self { account: pool.account(), used: watch::Sender::new(0) }
    }

    /// Also wakes a waiting batch, because the pool may have more room by now.
    pub fn set_terms(&self, guarantee: usize, may_borrow: bool) {
        self.account.set_terms(guarantee, may_borrow);
        self.used.send_modify(|_| {});
    }

    pub fn limit(&self) -> usize {
        self.account.limit().min(self.account.lone_guarantee()).max(1)
    }

    pub fn free(&self) -> usize {
        self.limit().saturating_sub(*self.used.borrow())
    }

    pub fn is_overdrawn(&self) -> bool {
        let used = *self.used.borrow();
        used > self.account.held()
    }

    pub async fn until_free(&self) {
        drop(self.used.subscribe().wait_for(|used| *used < self.limit()).await);
    }

    pub fn charge(&self) -> MemoryCharge {
        MemoryCharge {
            used: self.used.clone(),
            bytes: 0,
            pooled: self.account.charge(),
            overdraft: Arc::clone(&self.account.pool.records),
            overdrawn: Vec::new(),
        }
    }
}

impl MemoryCharge {
    /// Reserves up to `bytes` until the next [`Self::add`], and returns how many.
    pub fn reserve(&mut self, bytes: usize) -> usize {
        self.pooled.grow(bytes)
    }

    /// Reserves all of `bytes` for the next [`Self::add`], beyond the pool if necessary. Returns false if there is no
    /// room.
    pub fn cover(&mut self, bytes: usize) -> bool {
        let overdrawn: usize = self.overdrawn.iter().map(OverdraftCharge::bytes).sum();
        let mut missing = (self.bytes + bytes).saturating_sub(self.pooled.bytes() + overdrawn);
        if missing > 0 {
            missing -= self.pooled.grow(missing);
        }
        missing == 0 || self.overdraft.try_take(missing).map(|charge| self.overdrawn.push(charge)).is_some()
    }

    /// Waits until an empty batch can [cover](Self::cover) `bytes`.
    pub async fn until_covered(&mut self, bytes: usize) {
        self.overdrawn.clear();
        self.overdrawn.push(Arc::clone(&self.overdraft).take(bytes).await);
    }

    pub fn add(&mut self, bytes: usize) {
        self.bytes += bytes;
        self.pooled.shrink_to(self.bytes);
        self.used.send_modify(|used| *used += bytes);
    }
}

impl Drop for MemoryCharge {
    fn drop(&mut self) {
        // First, so that the batch that is woken finds the room.
        self.pooled.shrink_to(0);
        self.used.send_modify(|used| *used -= self.bytes);
    }
}

//! The memory that all outputs of a node share.
//!
//! Each account has a guarantee, and may borrow what other accounts do not use. Its loan can be at most
//! [`LOAN_FACTOR`] times the memory that remains free. So borrowers converge on equal loans without knowing of each
//! other, and always leave room for an output that wakes up. The charges exceed the total only after it has shrunk.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use rookery_engine::domain::memory::MemoryUse;

use crate::overdraft::Overdraft;

const LOAN_FACTOR: usize = 4;
/// The pool is short while less than this part of it is free.
const SHORTAGE_DIVISOR: usize = 4;
/// The pool is at most this part of the node's memory limit.
const NODE_LIMIT_DIVISOR: u64 = 16;
/// Each overdraft is this part of what the node's credit may be overdrawn.
const OVERDRAFT_DIVISOR: usize = 2;

pub(crate) struct MemoryPool {
    configured: usize,
    total: AtomicUsize,
    used: AtomicUsize,
    /// For pages on their way to a runner. Each stage has its own overdraft, so that none waits for an earlier one.
    pub arriving_pages: Arc<Overdraft>,
    pub pages: Arc<Overdraft>,
    pub records: Arc<Overdraft>,
}

impl MemoryPool {
    pub fn new(configured: usize) -> Arc<Self> {
        Arc::new(Self {
            configured,
            total: AtomicUsize::new(configured),
            used: AtomicUsize::new(0),
            arriving_pages: Overdraft::unlimited(),
            pages: Overdraft::unlimited(),
            records: Overdraft::unlimited(),
        })
    }

    /// Follows the node's free memory, and its limit, which can change at runtime.
    pub fn fit_into(&self, memory: MemoryUse) {
        let affordable = usize::try_from(memory.limit_bytes / NODE_LIMIT_DIVISOR).unwrap_or(usize::MAX);
        self.total.store(self.configured.min(affordable), Ordering::Relaxed);
        for overdraft in [&self.arriving_pages, &self.pages, &self.records] {
            overdraft.set_limit(memory.overdraft_bytes_max() / OVERDRAFT_DIVISOR);
        }
    }

    pub fn total(&self) -> usize {
        self.total.load(Ordering::Relaxed)
    }

    fn free(&self) -> usize {
        self.total().saturating_sub(self.used.load(Ordering::Relaxed))
    }

    pub fn is_short(&self) -> bool {
        self.free() < self.total() / SHORTAGE_DIVISOR
    }

    /// An account that can take nothing until it gets its terms.
    pub fn account(self: &Arc<Self>) -> Arc<MemoryAccount> {
        Arc::new(MemoryAccount { pool: Arc::clone(self), balance: Mutex::default() })
    }
}

#[derive(Default)]
struct Balance {
    held: usize,
    guarantee: usize,
    may_borrow: bool,
}

impl Balance {
    /// What the account may add while the pool has `free` bytes.
    fn room(&self, free: usize) -> usize {
        let guaranteed = self.guarantee.saturating_sub(self.held);
        // The largest `room` for which `held + room - guarantee <= LOAN_FACTOR * (free - room)`.
        let allowance = free.saturating_mul(LOAN_FACTOR).saturating_add(self.guarantee);
        let with_loan = allowance.saturating_sub(self.held) / (LOAN_FACTOR + 1);
        free.min(if self.may_borrow { guaranteed.max(with_loan) } else { guaranteed })
    }
}

/// One output's messages, or its records.
pub(crate) struct MemoryAccount {
    pub pool: Arc<MemoryPool>,
    balance: Mutex<Balance>,
}

impl MemoryAccount {
    pub fn set_terms(&self, guarantee: usize, may_borrow: bool) {
        let mut balance = self.balance.lock();
        (balance.guarantee, balance.may_borrow) = (guarantee, may_borrow);
    }

    /// What the account holds, plus what it could add now.
    pub fn limit(&self) -> usize {
        let balance = self.balance.lock();
        balance.held + balance.room(self.pool.free())
    }

    /// The guarantee of an account whose output is alone on its node.
    pub fn lone_guarantee(&self) -> usize {
        self.pool.total() / 2
    }

    pub fn held(&self) -> usize {
        self.balance.lock().held
    }

    pub fn has_loan(&self) -> bool {
        let balance = self.balance.lock();
        balance.held > balance.guarantee
    }

    pub fn charge(self: &Arc<Self>) -> PoolCharge {
        PoolCharge { account: Arc::clone(self), bytes: 0 }
    }
}

/// Bytes that an account holds. They return to the pool on drop.
pub(crate) struct PoolCharge {
    account: Arc<MemoryAccount>,
    bytes: usize,
}

impl PoolCharge {
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds up to `bytes`, as far as the guarantee or a loan allows. Returns how many.
    pub fn grow(&mut self, bytes: usize) -> usize {
        self.take(|balance, free| bytes.min(balance.room(free)))
    }

    /// As [`Self::grow`], for bytes that the caller knows to be a part of the guarantee. They are granted in full
    /// unless other accounts have yet to repay their loans.
    pub fn grow_within_guarantee(&mut self, bytes: usize) -> usize {
        self.take(|_, free| bytes.min(free))
    }

    fn take(&mut self, grant: impl Fn(&Balance, usize) -> usize) -> usize {
        let mut balance = self.account.balance.lock();
        let pool = &self.account.pool;
        let mut used = pool.used.load(Ordering::Relaxed);
        loop {
            let granted = grant(&balance, pool.total().saturating_sub(used));
            match pool.used.compare_exchange_weak(used, used + granted, Ordering::Relaxed, Ordering::Relaxed)
            {
                Ok(_) => {
                    balance.held += granted;
                    self.bytes += granted;
                    return granted;
                }
                Err(current) => used = current,
            }
        }
    }

    /// Returns everything above `bytes` to the pool.
    pub fn shrink_to(&mut self, bytes: usize) {
        let surplus = self.bytes.saturating_sub(bytes);
        if surplus > 0 {
            self.bytes -= surplus;
            self.account.balance.lock().held -= surplus;
            self.account.pool.used.fetch_sub(surplus, Ordering::Relaxed);
        }
    }
}

impl Drop for PoolCharge {
    fn drop(&mut self) {
        self.shrink_to(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOTAL: usize = 1_000_000;

    fn charges(pool: &Arc<MemoryPool>, count: usize, may_borrow: bool) -> Vec<PoolCharge> {
        let charge = |_| {
            let account = pool.account();
            account.set_terms(TOTAL / 100, may_borrow);
            account.charge()
        };
        (0..count).map(charge).collect()
    }

    #[test]
    fn a_borrower_gets_most_of_the_pool_and_leaves_room_for_others() {
        let pool = MemoryPool::new(TOTAL);
        let mut busy = charges(&pool, 1, true).remove(0);
        assert_eq!((busy.grow(TOTAL), busy.grow(TOTAL)), (802_000, 0));
        assert!(pool.is_short() && busy.account.has_loan());
        let mut waking = charges(&pool, 99, false);
        assert_eq!(waking[0].grow(TOTAL), TOTAL / 100);
        assert_eq!(waking.iter_mut().map(|it| it.grow(TOTAL)).sum::<usize>(), 188_000);
        busy.shrink_to(TOTAL / 100);
        for charge in &mut waking {
            charge.grow(TOTAL);
            assert_eq!(charge.bytes(), TOTAL / 100);
        }
        drop((busy, waking));
        assert_eq!(pool.free(), TOTAL);
    }

    /// Outputs took their 64 MiB however low the node's limit was.
    #[test]
    fn the_pool_follows_the_limit_of_the_node() {
        let pool = MemoryPool::new(64 << 20);
        let mut charge = pool.account().charge();
        assert_eq!(charge.grow_within_guarantee(40 << 20), 40 << 20);
        pool.fit_into(MemoryUse { used_bytes: 0, limit_bytes: 512 << 20 });
        assert!(pool.total() == 32 << 20 && pool.is_short());
        assert_eq!(charge.grow_within_guarantee(1), 0);
        pool.fit_into(MemoryUse { used_bytes: 0, limit_bytes: u64::MAX });
        assert_eq!(charge.grow_within_guarantee(usize::MAX), 24 << 20);
    }

    #[test]
    fn borrowers_that_keep_delivering_end_with_equal_loans() {
        let pool = MemoryPool::new(TOTAL);
        let mut busy = charges(&pool, 3, true);
        for _ in 0..50 {
            for charge in &mut busy {
                charge.shrink_to(charge.bytes() / 2);
                charge.grow(TOTAL);
            }
        }
        assert!(busy.iter().all(|it| (300_000..320_000).contains(&it.bytes())));
    }
}

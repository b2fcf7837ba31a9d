//! The node's one memory budget.
//!
//! See `src/engine/actors/shard/backpressure/DESIGN.md`.
//!
//! Only measured memory decides how much work may start. Each measurement renews the *credit*, which work spends by
//! estimates and never gets back, so errors do not accumulate. Work that needs much memory for a short time takes a
//! [`MemoryReservation`] instead, and work that allocates only after a later measurement keeps a [`MemoryPromise`].
//! Work of one kind waits for its reservations in a [`queue`].

pub mod queue;

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;

/// What a measurement allows until the next one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemoryAllowance {
    /// The bytes that may be spent.
    pub credit_bytes: u64,
    /// The next measurement is due once this many bytes are spent.
    pub measure_after_bytes: u64,
    /// The total of all [`MemoryReservation`]s.
    pub reserved_bytes_max: u64,
    /// The bytes that may be spent beyond the credit, by work that needs none.
    pub overdraft_bytes_max: usize,
}

/// What a node does if its socket buffers are large because clients send faster than it reads.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ReceiveLimit {
    /// With no more unread data than this, the buffers are large for another reason.
    pub unread_bytes_max: u64,
    /// The size that each receive buffer shrinks to.
    pub buffer_bytes_max: u32,
}

/// The budget that all threads share. It is unlimited before the first measurement.
#[derive(Debug)]
pub struct MemoryBudget {
    credit: AtomicI64,
    /// A charge that takes the credit down to this level requests a measurement.
    measure_at: AtomicI64,
    measurement_due: Notify,
    /// Below this credit, all messages wait for the next measurement.
    credit_min: AtomicI64,
    renewed: Notify,
    reserved: AtomicU64,
    promised: AtomicU64,
    reserved_max: AtomicU64,
    /// Notified when a reservation has ended, or the limit of reservations may have risen.
    room_to_reserve: Notify,
    /// The latest proposal, and the number of proposals so far.
    receive_limit: Mutex<ReceiveLimit>,
    receive_proposals: AtomicU64,
}

impl Default for MemoryBudget {
    fn default() -> Self {
        Self {
            credit: AtomicI64::new(i64::MAX),
            measure_at: AtomicI64::new(0),
            measurement_due: Notify::new(),
            credit_min: AtomicI64::new(i64::MIN),
            renewed: Notify::new(),
            reserved: AtomicU64::new(0),
            promised: AtomicU64::new(0),
            reserved_max: AtomicU64::new(u64::MAX),
            room_to_reserve: Notify::new(),
            receive_limit: Mutex::default(),
            receive_proposals: AtomicU64::new(0),
        }
    }
}

fn signed(bytes: impl TryInto<i64>) -> i64 {
    bytes.try_into().unwrap_or(i64::MAX)
}

impl MemoryBudget {
    /// Replaces the budget after a measurement.
    pub fn renew(&self, allowance: MemoryAllowance) {
        let credit = signed(allowance.credit_bytes);
        self.measure_at.store(credit - signed(allowance.measure_after_bytes).max(1), Ordering::Relaxed);
        self.credit.store(credit, Ordering::Relaxed);
        self.credit_min.store(-signed(allowance.overdraft_bytes_max), Ordering::Relaxed);
        self.reserved_max.store(allowance.reserved_bytes_max, Ordering::Relaxed);
        self.renewed.notify_waiters();
        self.room_to_reserve.notify_waiters();
    }

    /// Tells the shards that a measurement has found large socket buffers.
    pub fn propose_receive_limit(&self, limit: ReceiveLimit) {
        *self.receive_limit.lock() = limit;
        self.receive_proposals.fetch_add(1, Ordering::Release);
    }

    /// The latest proposal, unless the caller has `seen` it.
    pub fn next_receive_limit(&self, seen: &mut u64) -> Option<ReceiveLimit> {
        let proposals = self.receive_proposals.load(Ordering::Acquire);
        (std::mem::replace(seen, proposals) != proposals).then(|| *self.receive_limit.lock())
    }

    /// The total of all [`MemoryReservation`]s.
    pub fn reserved_bytes(&self) -> u64 {
        self.reserved.load(Ordering::Relaxed)
    }

    /// The bytes that may still be spent; 0 if the credit is overdrawn.
    pub fn credit(&self) -> usize {
        usize::try_from(self.credit.load(Ordering::Relaxed)).unwrap_or(0)
    }

    /// Whether so much has started since the last measurement that all messages must wait for the next.
    #[inline]
    pub fn is_overdrawn(&self) -> bool {
        self.credit.load(Ordering::Relaxed) < self.credit_min.load(Ordering::Relaxed)
    }

    /// Completes at once, or with the next measurement.
    pub async fn until_not_overdrawn(&self) {
        let renewed = self.renewed.notified();
        if self.is_overdrawn() {
            renewed.await;
        }
    }

    /// Spends credit, even if there is none left.
    pub fn charge(&self, bytes: usize) {
        let bytes = signed(bytes);
        let before = self.credit.fetch_sub(bytes, Ordering::Relaxed);
        if (1..=bytes).contains(&before.saturating_sub(self.measure_at.load(Ordering::Relaxed))) {
            self.request_measurement();
        }
    }

    /// Asks for an early measurement, because work is waiting for one.
    pub fn request_measurement(&self) {
        self.measurement_due.notify_one();
    }

    /// Completes when an early measurement is requested.
    pub async fn until_measurement_due(&self) {
        self.measurement_due.notified().await;
    }

    /// Keeps `bytes` that were already charged out of later credits too, until they are allocated.
    pub fn promise(self: &Arc<Self>, bytes: usize) -> MemoryPromise {
        self.promised.fetch_add(bytes as u64, Ordering::Relaxed);
        MemoryPromise { budget: Arc::clone(self), bytes: bytes as u64 }
    }

    /// The total of all [`MemoryPromise`]s.
    pub fn promised_bytes(&self) -> u64 {
        self.promised.load(Ordering::Relaxed)
    }

    /// Reserves memory whether or not it fits. Each kind of work has one runner that never waits.
    pub fn reserve(self: &Arc<Self>, bytes: u64) -> MemoryReservation {
        self.reserved.fetch_add(bytes, Ordering::Relaxed);
        MemoryReservation { budget: Arc::clone(self), bytes }
    }

    /// Reserves memory if it fits beside the other reservations.
    pub fn try_reserve(self: &Arc<Self>, bytes: u64) -> Option<MemoryReservation> {
        let max = self.reserved_max.load(Ordering::Relaxed);
        let fitting = |reserved: u64| reserved.checked_add(bytes).filter(|total| *total <= max);
        self.reserved.try_update(Ordering::Relaxed, Ordering::Relaxed, fitting).ok()?;
        Some(MemoryReservation { budget: Arc::clone(self), bytes })
    }

    /// Reserves memory as soon as it fits. Every waiter wakes up when a reservation ends, so callers should queue
    /// before this.
    pub async fn reserve_when_room(self: &Arc<Self>, bytes: u64) -> MemoryReservation {
        loop {
            let mut room = pin!(self.room_to_reserve.notified());
            room.as_mut().enable();
            if let Some(reservation) = self.try_reserve(bytes) {
                return reservation;
            }
            room.await;
        }
    }
}

/// Memory that running work needs. Never keep a reservation while waiting for a client, a target or a message.
#[derive(Debug)]
pub struct MemoryReservation {
    budget: Arc<MemoryBudget>,
    bytes: u64,
}

impl Drop for MemoryReservation {
    fn drop(&mut self) {
        self.budget.reserved.fetch_sub(self.bytes, Ordering::Relaxed);
        // The allocator may keep the pages, which only a measurement shows.
        self.budget.charge(usize::try_from(self.bytes).unwrap_or(usize::MAX) / 4);
        self.budget.room_to_reserve.notify_waiters();
    }
}

/// Memory that work is about to allocate. Drop this once a measurement would see that memory.
#[derive(Debug)]
pub struct MemoryPromise {
    budget: Arc<MemoryBudget>,
    bytes: u64,
}

impl MemoryPromise {
    /// Ends the promise after `lifetime` at the latest, because its work may wait indefinitely.
    pub fn expire_after(self, lifetime: Duration) -> ExpiringPromise {
        let promise = Arc::new(Mutex::new(Some(self)));
        let expiring = Arc::downgrade(&promise);
        tokio::spawn(async move {
            tokio::time::sleep(lifetime).await;
            drop(expiring.upgrade().and_then(|promise| promise.lock().take()));
        });
        ExpiringPromise(promise)
    }
}

impl Drop for MemoryPromise {
    fn drop(&mut self) {
        self.budget.promised.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// A [`MemoryPromise`] with a deadline.
#[derive(Debug)]
pub struct ExpiringPromise(Arc<Mutex<Option<MemoryPromise>>>);

impl ExpiringPromise {
    /// The promise, unless it has expired.
    pub fn redeem(self) -> Option<MemoryPromise> {
        self.0.lock().take()
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    fn budget(credit_bytes: u64, measure_after_bytes: u64) -> Arc<MemoryBudget> {
        let budget = Arc::new(MemoryBudget::default());
        budget.renew(MemoryAllowance {
            credit_bytes,
            measure_after_bytes,
            reserved_bytes_max: 100,
            overdraft_bytes_max: 10,
        });
        budget
    }

    #[test]
    fn a_measurement_is_requested_once_and_also_without_credit() {
        for (credit, left) in [(1000, 500), (0, 0)] {
            let budget = budget(credit, 500);
            budget.charge(499);
            assert!(budget.until_measurement_due().now_or_never().is_none());
            budget.charge(1);
            assert!(budget.until_measurement_due().now_or_never().is_some());
            assert_eq!(budget.credit(), left);
            budget.charge(5000);
            assert!(budget.until_measurement_due().now_or_never().is_none());
        }
    }

    /// Other nodes sent a quarter of a small node's memory before its report of a congestion reached them.
    #[test]
    fn work_beyond_the_overdraft_waits_for_the_next_measurement() {
        let budget = budget(100, 50);
        budget.charge(110);
        assert!(budget.until_not_overdrawn().now_or_never().is_some());
        budget.charge(1);
        let mut waiting = pin!(budget.until_not_overdrawn());
        assert!(waiting.as_mut().now_or_never().is_none());
        budget.renew(MemoryAllowance {
            credit_bytes: 0,
            measure_after_bytes: 1,
            reserved_bytes_max: 0,
            overdraft_bytes_max: 0,
        });
        assert!(waiting.now_or_never().is_some());
    }

    /// A queue that was emptied while its page waited for credit kept the promise until its next message.
    #[tokio::test(start_paused = true)]
    async fn an_expired_promise_withholds_no_credit() {
        let budget = budget(0, 1);
        let [short, long] = [1, 3].map(|it| budget.promise(100).expire_after(Duration::from_secs(it)));
        tokio::time::sleep(Duration::from_secs(2)).await;
        assert_eq!(budget.promised_bytes(), 100);
        assert!(short.redeem().is_none() && long.redeem().is_some());
        assert_eq!(budget.promised_bytes(), 0);
    }

    #[test]
    fn reservations_wait_for_each_other_but_not_for_credit() {
        let budget = budget(0, 1);
        let first = budget.try_reserve(60).unwrap();
        let mut second = pin!(budget.reserve_when_room(60));
        assert!(second.as_mut().now_or_never().is_none());
        let runner = budget.reserve(500);
        drop(first);
        assert!(second.as_mut().now_or_never().is_none());
        drop(runner);
        assert!(second.now_or_never().is_some());
    }
}

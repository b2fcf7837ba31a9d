//! The memory that all outputs of a node may take beyond their [pool](crate::memory_pool).
//!
//! An output must deliver even a message that is larger than its share. Many outputs cannot do that at once on a small
//! node, so they take turns.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::{Mutex, Notify};

/// The memory for one stage of delivery. A single charge can exceed it.
pub(crate) struct Overdraft {
    bytes_max: AtomicUsize,
    used: AtomicUsize,
    waiters: AtomicUsize,
    /// Orders the waiters. Only the first one waits for `room`.
    queue: Mutex<()>,
    room: Notify,
}

/// Counts a waiter until it is dropped.
struct Waiter<'a>(&'a AtomicUsize);

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Overdraft {
    pub fn unlimited() -> Arc<Self> {
        Arc::new(Self {
            bytes_max: AtomicUsize::new(usize::MAX),
            used: AtomicUsize::new(0),
            waiters: AtomicUsize::new(0),
            queue: Mutex::new(()),
            room: Notify::new(),
        })
    }

    pub fn set_limit(&self, bytes_max: usize) {
        if self.bytes_max.swap(bytes_max, Ordering::Relaxed) < bytes_max {
            self.room.notify_waiters();
        }
    }

    /// Whether an output waits for its turn.
    pub fn is_awaited(&self) -> bool {
        self.waiters.load(Ordering::Relaxed) > 0
    }

    /// Takes `bytes` if they fit, and nobody waits.
    pub fn try_take(self: &Arc<Self>, bytes: usize) -> Option<OverdraftCharge> {
        if self.is_awaited() { None } else { self.take_if_fitting(bytes) }
    }

    /// Takes `bytes` after all earlier waiters.
    pub async fn take(self: Arc<Self>, bytes: usize) -> OverdraftCharge {
        self.waiters.fetch_add(1, Ordering::Relaxed);
        let _waiter = Waiter(&self.waiters);
        let _first = self.queue.lock().await;
        loop {
            let mut room = pin!(self.room.notified());
            room.as_mut().enable();
            if let Some(charge) = self.take_if_fitting(bytes) {
                return charge;
            }
            room.await;
        }
    }

    fn take_if_fitting(self: &Arc<Self>, bytes: usize) -> Option<OverdraftCharge> {
        let bytes_max = self.bytes_max.load(Ordering::Relaxed);
        let fitting = |used: usize| (used == 0 || used + bytes <= bytes_max).then_some(used + bytes);
        self.used.try_update(Ordering::Relaxed, Ordering::Relaxed, fitting).ok()?;
        Some(OverdraftCharge { overdraft: Arc::clone(self), bytes })
    }
}

/// Bytes that return to their [`Overdraft`] on drop.
pub(crate) struct OverdraftCharge {
    overdraft: Arc<Overdraft>,
    bytes: usize,
}

impl OverdraftCharge {
    pub fn bytes(&self) -> usize {
        self.bytes
    }
}

impl Drop for OverdraftCharge {
    fn drop(&mut self) {
        self.overdraft.used.fetch_sub(self.bytes, Ordering::Relaxed);
        self.overdraft.room.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn one_charge_of_any_size_fits_and_nobody_overtakes_a_waiter() {
        let overdraft = Overdraft::unlimited();
        overdraft.set_limit(100);
        drop(overdraft.try_take(1000).unwrap());
        let first = overdraft.try_take(60).unwrap();
        let mut second = pin!(Arc::clone(&overdraft).take(60));
        assert!(second.as_mut().now_or_never().is_none());
        assert!(overdraft.is_awaited() && overdraft.try_take(1).is_none());
        drop(first);
        let _second = second.now_or_never().unwrap();
        assert!(!overdraft.is_awaited() && overdraft.try_take(40).is_some());
    }
}

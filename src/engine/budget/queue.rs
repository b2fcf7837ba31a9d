//! Admits one kind of work by its memory, in order of arrival.

use std::sync::Arc;

use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore};

use super::{MemoryBudget, MemoryReservation};

/// The work of one kind that waits for memory. One piece of that work runs even if nothing fits.
#[derive(Debug)]
pub struct ReservationQueue {
    budget: Arc<MemoryBudget>,
    /// Locked by the first waiter, so that small work cannot starve large work.
    first: Mutex<()>,
    runner: Arc<Semaphore>,
}

/// The permission to run, until it is dropped.
#[derive(Debug)]
pub struct AdmittedWork {
    _reservation: MemoryReservation,
    _runner: Option<OwnedSemaphorePermit>,
}

impl ReservationQueue {
    pub fn new(budget: &Arc<MemoryBudget>) -> Self {
        Self { budget: Arc::clone(budget), first: Mutex::new(()), runner: Arc::new(Semaphore::new(1)) }
    }

    /// Waits until earlier work is admitted, and `bytes` fit or the runner is free. Holds nothing meanwhile.
    pub async fn admit(&self, bytes: u64) -> AdmittedWork {
        let _first = self.first.lock().await;
        tokio::select! {
            biased;
            Ok(runner) = Arc::clone(&self.runner).acquire_owned() => {
                AdmittedWork { _reservation: self.budget.reserve(bytes), _runner: Some(runner) }
            }
            reservation = self.budget.reserve_when_room(bytes) => AdmittedWork { _reservation: reservation, _runner: None },
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;
    use crate::budget::MemoryAllowance;

    #[test]
    fn work_is_admitted_in_order_and_one_piece_always_runs() {
        let budget = Arc::new(MemoryBudget::default());
        budget.renew(MemoryAllowance {
            credit_bytes: 0,
            measure_after_bytes: 1,
            reserved_bytes_max: 100,
            overdraft_bytes_max: usize::MAX,
        });
        let queue = ReservationQueue::new(&budget);
        let [runner, _beside] = [60, 30].map(|bytes| queue.admit(bytes).now_or_never().unwrap());
        let [mut large, mut small] = [500, 1].map(|bytes| queue.admit(bytes).boxed());
        assert!((&mut large).now_or_never().is_none() && (&mut small).now_or_never().is_none());
        assert_eq!(budget.reserved_bytes(), 90);
        drop(runner);
        let large = large.now_or_never().unwrap();
        assert!((&mut small).now_or_never().is_none());
        drop(large);
        assert!(small.now_or_never().is_some());
    }
}

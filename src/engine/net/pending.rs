//! Bounds the connections still in their handshake, so that clients that never finish (half-open handshakes, one byte
//! every few seconds) cost other clients nothing.
//!
//! Policy at the limit: the oldest pending connection is closed for the new one once it is older than the timeout;
//! while all are younger, the node is merely busy (a reconnect storm), so the accept loop waits and the kernel's
//! backlog holds the new connections. Handshakes are served in order of arrival, and a storm never throws away
//! handshakes that are about to finish.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

use crate::clock;

/// The pending connections of one listener.
#[derive(Debug)]
pub struct PendingHandshakes {
    pending_max: usize,
    wait_max: Duration,
    table: Mutex<HandshakeTable>,
    freed: Notify,
}

#[derive(Debug, Default)]
struct HandshakeTable {
    next_id: u64,
    /// Ordered by arrival: the first entry is the oldest.
    pending: BTreeMap<u64, UnfinishedHandshake>,
}

#[derive(Debug)]
struct UnfinishedHandshake {
    since: Instant,
    /// False while the slot is only reserved for the next connection.
    has_connection: bool,
    /// Dropping it signals the owner of the slot to abort.
    _evict: oneshot::Sender<()>,
}

/// A permit for one handshake; dropping it makes room for the next connection.
#[derive(Debug)]
pub struct HandshakeSlot {
    id: u64,
    evicted: oneshot::Receiver<()>,
    owner: Arc<PendingHandshakes>,
}

impl PendingHandshakes {
    /// `pending_max` connections at most (at least 1); one older than `wait_max` may be evicted.
    pub fn new(pending_max: usize, wait_max: Duration) -> Arc<Self> {
        Arc::new(Self {
            pending_max: pending_max.max(1),
            wait_max,
            table: Mutex::default(),
            freed: Notify::new(),
        })
    }

    /// Connections that are in their handshake now.
    pub fn count(&self) -> usize {
        self.table.lock().pending.len()
    }

    /// Waits for a slot, evicting the oldest pending connection where the policy allows it.
    pub async fn enter(self: &Arc<Self>) -> HandshakeSlot {
        loop {
            match self.try_enter(clock::monotonic()) {
                Ok(slot) => return slot,
                Err(evictable_at) => {
                    tokio::select! {
                        () = self.freed.notified() => {}
                        () = tokio::time::sleep_until(evictable_at.into()) => {}
                    }
                }
            }
        }
    }

    /// Evicts the oldest pending connection if it is slow. Returns whether there was one.
    pub fn evict_slow(&self, now: Instant) -> bool {
        let mut table = self.table.lock();
        let oldest = table.pending.iter().find(|(_, pending)| pending.has_connection);
        let Some((&id, _)) = oldest.filter(|(_, pending)| pending.since + self.wait_max <= now) else {
            return false;
        };
        table.pending.remove(&id);
        self.freed.notify_one();
        true
    }

    /// A slot, or the time from which the oldest pending connection may be evicted.
    fn try_enter(self: &Arc<Self>, now: Instant) -> Result<HandshakeSlot, Instant> {
        let mut table = self.table.lock();
        if table.pending.len() >= self.pending_max
            && let Some(oldest) = table.pending.first_entry()
        {
            let evictable_at = oldest.get().since + self.wait_max;
            if evictable_at > now {
                return Err(evictable_at);
            }
            oldest.remove();
        }
        let id = table.next_id;
        table.next_id += 1;
        let (evict, evicted) = oneshot::channel();
        table.pending.insert(id, UnfinishedHandshake { since: now, has_connection: false, _evict: evict });
        Ok(HandshakeSlot { id, evicted, owner: Arc::clone(self) })
    }
}

impl HandshakeSlot {
    /// Resets the slot's age when its connection arrives. The slot may have been reserved long before, and the new
    /// connection must not be evicted as the oldest.
    pub fn begin(self) -> Self {
        self.begin_at(clock::monotonic())
    }

    fn begin_at(mut self, now: Instant) -> Self {
        let mut table = self.owner.table.lock();
        if let Some(mut pending) = table.pending.remove(&self.id) {
            pending.since = now;
            pending.has_connection = true;
            self.id = table.next_id;
            table.next_id += 1;
            table.pending.insert(self.id, pending);
        }
        drop(table);
        self
    }

    /// Completes when the connection must be closed for a newer one; never otherwise.
    pub async fn evicted(&mut self) {
        // The sender is only ever dropped, so the result is always an error and carries nothing.
        let _ = (&mut self.evicted).await;
    }
}

impl Drop for HandshakeSlot {
    fn drop(&mut self) {
        if self.owner.table.lock().pending.remove(&self.id).is_some() {
            self.owner.freed.notify_one();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(3);

    #[test]
    fn the_oldest_is_evicted_only_when_it_is_slow() {
        let pending = PendingHandshakes::new(2, TIMEOUT);
        let start = Instant::now();
        let mut first = pending.try_enter(start).unwrap();
        let mut second = pending.try_enter(start + Duration::from_secs(1)).unwrap();

        let busy = pending.try_enter(start + Duration::from_secs(2));
        assert_eq!(busy.unwrap_err(), start + TIMEOUT, "young handshakes are never thrown away");

        let _third = pending.try_enter(start + TIMEOUT).unwrap();
        assert_eq!(pending.count(), 2);
        assert!(first.evicted.try_recv().is_err_and(|error| error == oneshot::error::TryRecvError::Closed));
        assert!(second.evicted.try_recv().is_err_and(|error| error == oneshot::error::TryRecvError::Empty));
    }

    #[test]
    fn waiting_for_a_connection_does_not_count_as_a_slow_handshake() {
        // The accept loop reserves a slot before it accepts. If the age counted from the reservation, a flood on a
        // quiet listener would evict the first legitimate client before the clients that never finish.
        let pending = PendingHandshakes::new(2, TIMEOUT);
        let start = Instant::now();
        let ready = pending.try_enter(start).unwrap();
        let mut slow = pending.try_enter(start + Duration::from_secs(1)).unwrap();
        let mut fresh = ready.begin_at(start + Duration::from_secs(5));
        let _newcomer = pending.try_enter(start + Duration::from_secs(6)).unwrap();
        assert!(fresh.evicted.try_recv().is_err_and(|error| error == oneshot::error::TryRecvError::Empty));
        assert!(slow.evicted.try_recv().is_err_and(|error| error == oneshot::error::TryRecvError::Closed));
        assert_eq!(pending.count(), 2);
        drop(fresh);
        assert_eq!(pending.count(), 1, "a slot that has begun is still freed");
    }

    #[test]
    fn the_connection_limit_evicts_neither_young_handshakes_nor_reserved_slots() {
        let pending = PendingHandshakes::new(10, TIMEOUT);
        let start = Instant::now();
        let _reserved = pending.try_enter(start).unwrap();
        let mut slow = pending.try_enter(start).unwrap().begin_at(start);
        assert!(!pending.evict_slow(start + TIMEOUT / 2));
        assert!(pending.evict_slow(start + TIMEOUT));
        assert_eq!(slow.evicted.try_recv(), Err(oneshot::error::TryRecvError::Closed));
        assert!(!pending.evict_slow(start + TIMEOUT));
    }

    #[test]
    fn a_finished_handshake_frees_its_slot() {
        let pending = PendingHandshakes::new(1, TIMEOUT);
        let now = Instant::now();
        let slot = pending.try_enter(now).unwrap();
        assert!(pending.try_enter(now).is_err());
        drop(slot);
        assert!(pending.try_enter(now).is_ok());
    }
}

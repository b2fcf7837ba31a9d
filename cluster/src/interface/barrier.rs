//! Waits until a log entry is in effect (applied, with its side effects complete) on every node that may serve clients.
//!
//! The barrier waits for the registered nodes, which are the nodes with an epoch. An unresponsive node is evicted once
//! its lease has certainly expired, so no caller waits for it longer than that.
//!
//! A wait has no timeout of its own. It ends when the slowest node reports or is evicted. The eviction of this node
//! releases all waiters, which is safe because its lease has already ended and no client gets a response. If none of
//! this happens, this node is partitioned and fenced. It then accepts no clients and eventually disconnects the
//! existing ones, which bounds the number of waiters.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::watch;

/// Waits for all registered nodes; clones share their state.
#[derive(Clone, Default)]
pub struct Barrier {
    state: Arc<Mutex<State>>,
    /// Changed under the lock of `state`.
    has_waiters: watch::Sender<bool>,
}

type Done = Box<dyn FnOnce() + Send>;

#[derive(Default)]
struct State {
    /// Nodes with an epoch, this node included, as of the last applied entry.
    registered: BTreeSet<u64>,
    /// Whether this process has an epoch. Without one it serves no clients, so there is no need to wait.
    is_own_registered: bool,
    /// Index of the entry that last changed the two fields above.
    changed_at: u64,
    /// The effective index that each node has reported.
    effective: BTreeMap<u64, u64>,
    waiting: BTreeMap<u64, Vec<Done>>,
}

impl Barrier {
    /// Calls `done` once, on any thread, perhaps before this returns, when every registered node has reported that
    /// `index` is in effect. `index` must be in effect or applied on this node already. Whether this node may still
    /// answer clients is a separate question: check its [`crate::Lease`] then. `done` must not block and must not need
    /// a lock that is held while a [`crate::EffectGuard`] is dropped.
    pub fn wait(&self, index: u64, done: impl FnOnce() + Send + 'static) {
        let mut state = self.state.lock();
        if state.passed() >= index {
            drop(state);
            done();
        } else {
            state.waiting.entry(index).or_default().push(Box::new(done));
            self.has_waiters.send_if_modified(|has| !std::mem::replace(has, true));
        }
    }

    /// The number of waiters.
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.state.lock().waiting.values().map(Vec::len).sum()
    }

    /// Watches whether there are waiters. Only the arrival of the first waiter triggers a notification.
    pub(crate) fn watch_waiters(&self) -> watch::Receiver<bool> {
        self.has_waiters.subscribe()
    }

    /// Records that all entries up to `index` are in effect on the node.
    pub(crate) fn report(&self, node_id: u64, index: u64) {
        self.change(|state| {
            let known = state.effective.entry(node_id).or_default();
            *known = (*known).max(index);
        });
    }

    /// Sets the registered nodes as of the entry at `index`. Called before the next entry is applied. An update from an
    /// older entry is ignored.
    pub(crate) fn set_registered(&self, index: u64, registered: BTreeSet<u64>, is_own_registered: bool) {
        self.change(|state| {
            if index >= state.changed_at {
                // A node that registers again must report again.
                state.effective.retain(|node_id, _| registered.contains(node_id));
                state.registered = registered;
                state.is_own_registered = is_own_registered;
                state.changed_at = index;
            }
        });
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.state.lock();
        change(&mut state);
        if state.waiting.is_empty() {
            return;
        }
        let later = match state.passed().checked_add(1) {
            Some(next) => state.waiting.split_off(&next),
            None => BTreeMap::new(),
        };
        let done = std::mem::replace(&mut state.waiting, later);
        if state.waiting.is_empty() {
            // Update the flag without waking the watchers.
            self.has_waiters.send_if_modified(|has| {
                *has = false;
                false
            });
        }
        drop(state);
        done.into_values().flatten().for_each(|done| done());
    }
}

impl State {
    /// The lowest effective index among the registered nodes.
    fn passed(&self) -> u64 {
        if !self.is_own_registered {
            return u64::MAX;
        }
        let reported = |node_id: &u64| self.effective.get(node_id).copied().unwrap_or_default();
        self.registered.iter().map(reported).min().unwrap_or(u64::MAX)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    fn counted(barrier: &Barrier, index: u64) -> Arc<AtomicUsize> {
        let count = Arc::new(AtomicUsize::new(0));
        let counting = Arc::clone(&count);
        barrier.wait(index, move || {
            counting.fetch_add(1, Ordering::Relaxed);
        });
        count
    }

    #[test]
    fn waits_for_the_slowest_registered_node() {
        let barrier = Barrier::default();
        barrier.set_registered(1, BTreeSet::from([1, 2, 3]), true);
        let done = counted(&barrier, 10);
        barrier.report(1, 12);
        barrier.report(2, 11);
        barrier.report(3, 9);
        assert_eq!(done.load(Ordering::Relaxed), 0);
        barrier.report(3, 10);
        assert_eq!(done.load(Ordering::Relaxed), 1);
        assert_eq!(counted(&barrier, 10).load(Ordering::Relaxed), 1);
        assert_eq!(barrier.waiting(), 0);
    }

    #[test]
    fn an_evicted_node_does_not_block_the_barrier() {
        let barrier = Barrier::default();
        barrier.set_registered(1, BTreeSet::from([1, 2]), true);
        barrier.report(1, 10);
        let done = counted(&barrier, 10);
        barrier.set_registered(5, BTreeSet::from([1]), true);
        assert_eq!(done.load(Ordering::Relaxed), 1);
        barrier.set_registered(4, BTreeSet::from([1, 3]), true);
        assert_eq!(counted(&barrier, 10).load(Ordering::Relaxed), 1, "an older entry says nothing new");
        barrier.set_registered(6, BTreeSet::from([1, 2]), true);
        assert_eq!(counted(&barrier, 10).load(Ordering::Relaxed), 0, "it must report again");
    }

    #[test]
    fn evicting_this_node_releases_all_waiters() {
        let barrier = Barrier::default();
        barrier.set_registered(1, BTreeSet::from([1, 2, 3]), true);
        let done = counted(&barrier, 10);
        barrier.set_registered(2, BTreeSet::from([2, 3]), false);
        assert_eq!((done.load(Ordering::Relaxed), barrier.waiting()), (1, 0));
        assert_eq!(counted(&barrier, 11).load(Ordering::Relaxed), 1);
    }

    #[test]
    fn a_callback_may_wait_again() {
        let barrier = Barrier::default();
        barrier.set_registered(1, BTreeSet::from([1]), true);
        let (again, seen) = (barrier.clone(), Arc::new(AtomicUsize::new(0)));
        let seeing = Arc::clone(&seen);
        barrier.wait(5, move || {
            again.report(1, 6);
            again.wait(6, move || {
                seeing.fetch_add(1, Ordering::Relaxed);
            });
        });
        barrier.report(1, 5);
        assert_eq!(seen.load(Ordering::Relaxed), 1);
    }
}

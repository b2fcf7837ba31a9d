//! A node's time-limited permission to serve clients, granted by a leader that has a quorum.
//!
//! The check uses a clock that keeps running while the process is stopped or the machine sleeps, so a process that
//! wakes up after a pause finds its lease expired before it does anything.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;

/// This node's lease; clones share it.
#[derive(Debug, Clone)]
pub struct Lease {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    /// When the lease expires, on the [`now_ns`] clock; 0 if there is no lease.
    deadline_ns: AtomicU64,
    /// The epoch that this process has in the applied log; a lease for another epoch is invalid. Locked while the other
    /// fields change.
    epoch: Mutex<Option<u64>>,
    /// Set when this process is fenced permanently. Changed only under the lock of `epoch`.
    is_over: AtomicBool,
    /// The reason passed to [`Lease::hold`], while the hold lasts. Lock order: `epoch` first.
    held_for: Mutex<Option<&'static str>>,
    state: watch::Sender<LeaseState>,
    /// Has one receiver for each [`LeaseWork`].
    work: watch::Sender<()>,
}

/// Stands for work that has passed a lease check and may still be running. See [`Lease::track_work`].
#[derive(Debug)]
pub struct LeaseWork {
    _tracked: watch::Receiver<()>,
}

/// Whether a node may serve clients.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LeaseState {
    /// The node holds a lease.
    Serving {
        /// The node's epoch: the index of the log entry that registered it. Every session command carries this value.
        epoch: u64,
    },
    /// The node must not serve clients, for example because its lease has expired or it was evicted.
    Fenced {
        /// When the node was fenced, on the [`now_ns`] clock.
        since_ns: u64,
        /// The reason shown to operators.
        reason: String,
    },
}

/// The maximum delay until [`LeaseState`] reflects an expired lease, unless the process is suspended.
const NOTED_AFTER: Duration = Duration::from_millis(250);

/// The fencing reason of a node that was removed from its cluster: it will never serve again.
pub(crate) const REMOVED: &str = "this node was removed from the cluster";

/// Nanoseconds of `CLOCK_BOOTTIME`, which is monotonic and keeps counting while the process or machine is suspended.
/// Values from different machines are not comparable.
#[must_use]
#[inline]
pub fn now_ns() -> u64 {
    #[cfg(not(target_os = "macos"))]
    let clock = rustix::time::ClockId::Boottime;
    // macOS has no such clock, but its monotonic clock includes sleep.
    #[cfg(target_os = "macos")]
    let clock = rustix::time::ClockId::Monotonic;
    let time = rustix::time::clock_gettime(clock);
    u64::try_from(time.tv_sec).unwrap_or(0) * 1_000_000_000 + u64::try_from(time.tv_nsec).unwrap_or(0)
}

impl Default for Lease {
    fn default() -> Lease {
        let state = LeaseState::Fenced { since_ns: now_ns(), reason: "the node is starting".to_owned() };
        Lease {
            inner: Arc::new(Inner {
                deadline_ns: AtomicU64::new(0),
                epoch: Mutex::new(None),
                is_over: AtomicBool::new(false),
                held_for: Mutex::new(None),
                state: watch::channel(state).0,
                work: watch::channel(()).0,
            }),
        }
    }
}

impl Lease {
    /// Whether the node may accept and acknowledge what it has read from a client before this call. Costs one read of
    /// the clock; meant for every chunk that is read and every batch that is written.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        now_ns() < self.inner.deadline_ns.load(Ordering::Acquire)
    }

    /// How long the lease lasts unless it is renewed; `None` while there is none.
    #[must_use]
    pub fn remaining(&self) -> Option<Duration> {
        let deadline_ns = self.inner.deadline_ns.load(Ordering::Acquire);
        deadline_ns.checked_sub(now_ns()).filter(|left| *left > 0).map(Duration::from_nanos)
    }

    /// Waits until the lease is valid, possibly forever. See also [`Self::is_over`] and [`Self::state`].
    pub async fn until_valid(&self) {
        let mut state = self.state();
        while !self.is_valid() {
            // A renewal triggers no notification if the expiry was never published, so poll in that case.
            let is_noted = matches!(*state.borrow_and_update(), LeaseState::Fenced { .. });
            tokio::select! {
                // The sender lives as long as `self`.
                _ = state.changed() => {}
                () = tokio::time::sleep(NOTED_AFTER), if !is_noted => {}
            }
        }
    }

    /// Whether this process is fenced permanently.
    #[must_use]
    pub fn is_over(&self) -> bool {
        self.inner.is_over.load(Ordering::Acquire)
    }

    /// Waits until this process is fenced permanently.
    pub async fn until_over(&self) {
        // The sender lives as long as `self`.
        let _ = self.state().wait_for(|_| self.is_over()).await;
    }

    /// Keeps a removed node from confirming that it no longer serves. Drop the result after [`Self::until_over`], once
    /// the work that began under the lease has finished.
    #[must_use]
    pub fn track_work(&self) -> LeaseWork {
        LeaseWork { _tracked: self.inner.work.subscribe() }
    }

    /// Waits until every [`LeaseWork`] is dropped.
    pub(crate) async fn until_work_is_done(&self) {
        self.inner.work.closed().await;
    }

    /// Watches the lease state. Updates may be delayed, so only [`Self::is_valid`] is authoritative.
    #[must_use]
    pub fn state(&self) -> watch::Receiver<LeaseState> {
        self.inner.state.subscribe()
    }

    /// The epoch, while the node serves.
    #[must_use]
    pub fn epoch(&self) -> Option<u64> {
        match &*self.inner.state.borrow() {
            LeaseState::Serving { epoch } if self.is_valid() => Some(*epoch),
            _ => None,
        }
    }

    /// Keeps the node from serving until [`Self::release`]. It still votes and replicates the log.
    pub fn hold(&self, reason: &'static str) {
        let _unchanged = self.inner.epoch.lock();
        *self.inner.held_for.lock() = Some(reason);
        if self.is_valid() {
            self.fence(reason);
        }
    }

    /// Ends a [`Self::hold`]: the node serves from the next renewal on.
    pub fn release(&self) {
        *self.inner.held_for.lock() = None;
    }

    /// Sets this process's epoch. A change revokes the lease of the previous epoch.
    pub(crate) fn set_epoch(&self, epoch: Option<u64>, reason: &str) {
        let mut known = self.inner.epoch.lock();
        if *known != epoch {
            *known = epoch;
            self.fence(reason);
        }
    }

    /// Extends the lease to `deadline_ns`, unless `epoch` is stale, the deadline has passed or the node must stay
    /// fenced.
    pub(crate) fn extend(&self, epoch: u64, deadline_ns: u64) {
        let known = self.inner.epoch.lock();
        let is_over = self.inner.is_over.load(Ordering::Relaxed);
        if is_over || *known != Some(epoch) || deadline_ns <= now_ns() {
            return;
        }
        if let Some(reason) = *self.inner.held_for.lock() {
            return self.fence(reason);
        }
        self.inner.deadline_ns.fetch_max(deadline_ns, Ordering::AcqRel);
        let serving = LeaseState::Serving { epoch };
        self.inner.state.send_if_modified(|state| {
            let changed = *state != serving;
            *state = serving;
            changed
        });
    }

    /// Fences the node until the lease is extended again.
    pub(crate) fn end(&self, reason: &str) {
        let _unchanged = self.inner.epoch.lock();
        self.fence(reason);
    }

    /// Fences the node until the process restarts. Grants that arrive later are ignored.
    pub(crate) fn end_permanently(&self, reason: &str) {
        let _unchanged = self.inner.epoch.lock();
        self.inner.deadline_ns.store(0, Ordering::Release);
        let was_over = self.inner.is_over.swap(true, Ordering::AcqRel);
        self.fence(reason);
        if !was_over {
            // Wakes `until_over` even if the node was already fenced for the same reason.
            self.inner.state.send_modify(|_| ());
        }
    }

    /// Records that the lease has expired, if it has.
    pub(crate) fn expire(&self, reason: impl FnOnce() -> String) {
        let _unchanged = self.inner.epoch.lock();
        let is_noted = matches!(*self.inner.state.borrow(), LeaseState::Fenced { .. });
        if !is_noted && !self.is_valid() {
            self.fence(&reason());
        }
    }

    /// Updates the reason why the node is fenced, if it is fenced and may serve again.
    pub(crate) fn explain(&self, why: &str) {
        let _unchanged = self.inner.epoch.lock();
        if self.inner.is_over.load(Ordering::Relaxed) {
            return;
        }
        self.inner.state.send_if_modified(|state| match state {
            LeaseState::Fenced { reason, .. } if reason != why => {
                why.clone_into(reason);
                true
            }
            _ => false,
        });
    }

    fn fence(&self, reason: &str) {
        self.inner.deadline_ns.store(0, Ordering::Release);
        self.inner.state.send_if_modified(|state| match state {
            LeaseState::Fenced { reason: known, .. } => {
                let changed = known != reason;
                reason.clone_into(known);
                changed
            }
            LeaseState::Serving { .. } => {
                *state = LeaseState::Fenced { since_ns: now_ns(), reason: reason.to_owned() };
                true
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reason(lease: &Lease) -> Option<String> {
        match &*lease.state().borrow() {
            LeaseState::Serving { .. } => None,
            LeaseState::Fenced { reason, .. } => Some(reason.clone()),
        }
    }

    #[test]
    fn a_lease_belongs_to_one_epoch() {
        let lease = Lease::default();
        let later = now_ns() + 60_000_000_000;
        lease.extend(7, later);
        assert!(!lease.is_valid(), "the node is not registered");
        lease.set_epoch(Some(7), "registered");
        lease.extend(6, later);
        assert!(!lease.is_valid(), "of an epoch before");
        lease.extend(7, later);
        assert_eq!((lease.is_valid(), lease.epoch()), (true, Some(7)));
        lease.extend(7, now_ns() + 1_000_000_000);
        assert!(lease.remaining() > Some(Duration::from_secs(30)), "a promise is not taken back");
        lease.set_epoch(None, "evicted");
        assert_eq!((lease.is_valid(), lease.epoch(), lease.remaining()), (false, None, None));
        assert_eq!(reason(&lease).as_deref(), Some("evicted"));
    }

    #[tokio::test]
    async fn a_renewal_wakes_waiters_even_if_the_expiry_was_not_published() {
        for is_noted in [true, false] {
            let lease = Lease::default();
            lease.set_epoch(Some(7), "registered");
            if !is_noted {
                let end = now_ns() + 2_000_000;
                lease.extend(7, end);
                while lease.is_valid() {}
            }
            let mut waiting = std::pin::pin!(lease.until_valid());
            assert!(futures::poll!(waiting.as_mut()).is_pending());
            lease.extend(7, now_ns() + 60_000_000_000);
            waiting.await;
            assert!(lease.is_valid() && !lease.is_over());
        }
    }

    #[test]
    fn a_held_lease_is_not_extended() {
        let lease = Lease::default();
        lease.set_epoch(Some(7), "registered");
        lease.hold("not ready");
        lease.extend(7, u64::MAX);
        assert_eq!((lease.is_valid(), reason(&lease).as_deref()), (false, Some("not ready")));
        lease.release();
        lease.extend(7, u64::MAX);
        assert!(lease.is_valid());
    }

    #[test]
    fn a_lease_is_invalid_before_its_expiry_is_published() {
        let lease = Lease::default();
        lease.set_epoch(Some(7), "registered");
        lease.extend(7, now_ns());
        assert!(!lease.is_valid() && lease.epoch().is_none());
        let mut soon = now_ns() + 2_000_000;
        lease.extend(7, soon);
        while lease.is_valid() {
            soon = soon.max(now_ns());
        }
        assert_eq!(reason(&lease), None, "nobody has noted it");
        assert_eq!(lease.epoch(), None);
        lease.expire(|| "too late".to_owned());
        assert_eq!(reason(&lease).as_deref(), Some("too late"));
        lease.extend(7, now_ns() + 60_000_000_000);
        lease.expire(|| "not yet".to_owned());
        assert!(lease.is_valid());
        lease.end_permanently("the reason");
        lease.explain("something else");
        assert_eq!(reason(&lease).as_deref(), Some("the reason"));
    }
}

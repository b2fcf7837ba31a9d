//! What the lists of one registry share on a node: the setting, the memory that they use, and its limits.

use std::sync::Arc;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize};

use parking_lot::Mutex;

use super::ring::{RING_BYTES_MAX, RING_BYTES_MIN};
use crate::domain::id::RegistryId;
use crate::domain::recent_messages::RecentPolicy;
use crate::domain::timestamp::Timestamp;

/// The number of ring capacities.
const CLASSES: usize = (RING_BYTES_MAX / RING_BYTES_MIN).ilog2() as usize + 1;

/// What a new registry may use of the node's last sixteenth, until the next division.
const FIRST_GUARANTEE_BYTES: usize = 64 * 1024;

/// The memory of all lists of a node.
#[derive(Debug)]
pub(super) struct NodeAccount {
    pub used_bytes: AtomicUsize,
    pub budget_bytes: AtomicUsize,
}

/// A registry's setting on this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct AdoptedPolicy {
    pub policy: RecentPolicy,
    /// From when on this node has recorded under the current [`RecentPolicy::since`].
    pub off_until: Timestamp,
    /// The log index of the catalog that the policy was read from.
    pub index: u64,
}

#[derive(Debug)]
pub struct RegistryAccount {
    pub id: RegistryId,
    node: Arc<NodeAccount>,
    pub(super) adopted: Mutex<AdoptedPolicy>,
    /// Connections return their lists to the table when this changes.
    revision: AtomicU32,
    /// Whether the table may hold lists that the current policy makes void.
    pub(super) has_void_lists: AtomicBool,
    used_bytes: AtomicUsize,
    /// The number of rings of each capacity.
    rings: [AtomicUsize; CLASSES],
    /// The largest capacity of a ring.
    cap_bytes: AtomicUsize,
    /// The lists do not grow beyond this.
    ceiling_bytes: AtomicUsize,
    /// Up to this, they may use the last sixteenth of the node's budget, which others cannot take from them.
    guaranteed_bytes: AtomicUsize,
    /// Until then, a device without a list may have lost messages for lack of room.
    lost_until_ns: AtomicU64,
}

fn class_of(capacity: usize) -> usize {
    (capacity / RING_BYTES_MIN).ilog2() as usize
}

impl RegistryAccount {
    pub(super) fn new(id: RegistryId, node: &Arc<NodeAccount>, adopted: AdoptedPolicy) -> Self {
        Self {
            id,
            node: Arc::clone(node),
            adopted: Mutex::new(adopted),
            revision: AtomicU32::new(0),
            has_void_lists: AtomicBool::new(false),
            used_bytes: AtomicUsize::new(0),
            rings: Default::default(),
            cap_bytes: AtomicUsize::new(RING_BYTES_MAX),
            ceiling_bytes: AtomicUsize::new(usize::MAX),
            guaranteed_bytes: AtomicUsize::new(FIRST_GUARANTEE_BYTES),
            lost_until_ns: AtomicU64::new(0),
        }
    }

    pub fn adopted(&self) -> AdoptedPolicy {
        *self.adopted.lock()
    }

    /// Takes over the policy of the catalog at `index`, unless that of a later index is known.
    pub(super) fn adopt(&self, policy: RecentPolicy, index: u64, now: Timestamp) {
        let mut adopted = self.adopted.lock();
        // The commands of one entry share an index.
        if (index, policy.since) < (adopted.index, adopted.policy.since) {
            return;
        }
        let before = adopted.policy;
        (adopted.policy, adopted.index) = (policy, index);
        if policy.since != before.since {
            adopted.off_until = now.max(policy.since);
        }
        if policy != before {
            self.has_void_lists.store(true, Relaxed);
            self.recall_lists();
        }
    }

    #[inline]
    pub(super) fn revision(&self) -> u32 {
        self.revision.load(Acquire)
    }

    /// Makes each connection return its list, with its next message or when its shard is asked to.
    pub fn recall_lists(&self) {
        self.revision.fetch_add(1, Release);
    }

    pub fn lost_until(&self) -> Timestamp {
        Timestamp::from_nanoseconds(self.lost_until_ns.load(Relaxed))
    }

    pub fn note_loss(&self, until: Timestamp) {
        self.lost_until_ns.fetch_max(until.nanoseconds, Relaxed);
    }

    pub fn used_bytes(&self) -> usize {
        self.used_bytes.load(Relaxed)
    }

    pub(super) fn cap_bytes(&self) -> usize {
        self.cap_bytes.load(Relaxed)
    }

    /// Charges memory, unless that would exceed a limit.
    pub(super) fn try_charge(&self, bytes: usize) -> bool {
        let (own, budget) = (self.used_bytes() + bytes, self.node.budget_bytes.load(Relaxed));
        let limit = if own <= self.guaranteed_bytes.load(Relaxed) { budget } else { budget - budget / 16 };
        if own > self.ceiling_bytes.load(Relaxed) || self.node.used_bytes.load(Relaxed) + bytes > limit {
            return false;
        }
        self.charge(bytes);
        true
    }

    pub(super) fn charge(&self, bytes: usize) {
        self.used_bytes.fetch_add(bytes, Relaxed);
        self.node.used_bytes.fetch_add(bytes, Relaxed);
    }

    pub(super) fn refund(&self, bytes: usize) {
        self.used_bytes.fetch_sub(bytes, Relaxed);
        self.node.used_bytes.fetch_sub(bytes, Relaxed);
    }

    /// Records that a ring's capacity has changed. The caller charges or refunds the difference.
    pub(super) fn count_ring(&self, before: usize, after: usize) {
        if before > 0 {
            self.rings[class_of(before)].fetch_sub(1, Relaxed);
        }
        if after > 0 {
            self.rings[class_of(after)].fetch_add(1, Relaxed);
        }
    }

    /// The memory that the lists would use if no ring were larger than `cap_bytes`.
    fn bytes_with_cap(&self, cap_bytes: usize) -> usize {
        let surplus = |(class, rings): (usize, &AtomicUsize)| {
            rings.load(Relaxed) * (RING_BYTES_MIN << class).saturating_sub(cap_bytes)
        };
        self.used_bytes().saturating_sub(self.rings.iter().enumerate().map(surplus).sum())
    }

    /// Sets the limits for a share of the budget, and returns what must be done to keep it. `slice_bytes` is the
    /// growth that is guaranteed until the next division.
    pub(super) fn fit_into(&self, share_bytes: usize, slice_bytes: usize) -> ShareFit {
        let (before, used_bytes) = (self.cap_bytes(), self.used_bytes());
        let ceiling_bytes = share_bytes.saturating_add(share_bytes / 16);
        let mut cap_bytes = before;
        while cap_bytes > RING_BYTES_MIN && self.bytes_with_cap(cap_bytes) > share_bytes {
            cap_bytes /= 2;
        }
        let doubled_bytes = used_bytes + self.rings[class_of(before)].load(Relaxed) * before;
        if before < RING_BYTES_MAX && doubled_bytes < target_bytes(share_bytes) {
            cap_bytes = 2 * before;
        }
        self.cap_bytes.store(cap_bytes, Relaxed);
        self.ceiling_bytes.store(ceiling_bytes, Relaxed);
        self.guaranteed_bytes.store(used_bytes.saturating_add(slice_bytes), Relaxed);
        let trimmed_bytes = self.bytes_with_cap(cap_bytes);
        ShareFit {
            needs_trimming: trimmed_bytes < used_bytes,
            is_over_share: trimmed_bytes > share_bytes,
            is_over_ceiling: trimmed_bytes > ceiling_bytes,
        }
    }
}

/// What a registry uses after an eviction, and at most after its cap is raised.
pub(super) fn target_bytes(share_bytes: usize) -> usize {
    share_bytes - share_bytes / 16
}

/// How a registry's lists compare to their share.
#[derive(Debug, Clone, Copy)]
pub(super) struct ShareFit {
    /// Some rings exceed the cap.
    pub needs_trimming: bool,
    /// Even the lowest cap is not enough.
    pub is_over_share: bool,
    /// The same, by so much that the lists may be using the room of other registries.
    pub is_over_ceiling: bool,
}

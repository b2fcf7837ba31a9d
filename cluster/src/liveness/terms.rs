//! The lease lengths and the safety margin that a leader uses.

use std::time::Duration;

use crate::entries::nodes::LeaseTime;

/// The fixed part of the margin, which lets a node finish work that it started under its lease. A tenth of the lease
/// length is added.
pub(super) const MARGIN_MIN_NS: u64 = 500_000_000;

/// The lease settings as of the leader's last applied entry, in nanoseconds.
#[derive(Debug, Clone, Copy)]
pub(super) struct LeaseTerms {
    /// The length of new leases.
    pub(super) current: u64,
    /// The length of the longest lease that may still be valid.
    pub(super) longest: u64,
    /// The delay between lease expiry and eviction.
    pub(super) margin: u64,
    /// The index of the entry that last changed the lease length.
    pub(super) changed_index: u64,
    /// When this leader first saw that entry. It has granted no lease longer than `current` since.
    pub(super) since: u64,
}

impl LeaseTerms {
    /// Derives the terms from the node table's `lease`. `before` is this leader's previous result.
    pub(super) fn of(lease: LeaseTime, margin_min: u64, before: Option<LeaseTerms>, now: u64) -> LeaseTerms {
        let known = before.filter(|terms| terms.changed_index == lease.changed_index);
        let longest = nanoseconds(lease.longest);
        LeaseTerms {
            current: nanoseconds(lease.current),
            longest,
            margin: longest / 10 + margin_min,
            changed_index: lease.changed_index,
            since: known.map_or(now, |terms| terms.since),
        }
    }

    /// The time without a renewal after which a node has certainly stopped serving.
    pub(super) fn silence(&self) -> u64 {
        self.longest.saturating_add(self.margin)
    }
}

fn nanoseconds(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX / 4)
}

//! The lease lengths that a leader works with: pure.

use std::time::Duration;

use crate::entries::nodes::LeaseTime;

/// Added to a tenth of the lease: how long a node may still be busy with what it began under its lease.
pub(super) const MARGIN_MIN_NS: u64 = 500_000_000;

/// The lease as the leader has applied it, in nanoseconds.
#[derive(Debug, Clone, Copy)]
pub(super) struct LeaseTerms {
    /// The length of new leases.
    pub(super) current: u64,
    /// The longest lease that may still be running.
    pub(super) longest: u64,
    /// From the end of a lease until the node may be evicted.
    pub(super) margin: u64,
    /// The entry that changed it last.
    pub(super) changed_index: u64,
    /// When this leadership saw that entry first. From then on it has granted nothing longer.
    pub(super) since: u64,
}

impl LeaseTerms {
    /// This lease is in the table now; `before` are the terms of this leadership until now.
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

    /// A node that is silent for this long has lost its lease, or never asked for one.
    pub(super) fn silence(&self) -> u64 {
        self.longest.saturating_add(self.margin)
    }
}

fn nanoseconds(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX / 4)
}

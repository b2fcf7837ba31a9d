//! Remembers whose work waits for memory on this node, for `status`.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::traffic::TenantKey;

/// Shorter waits are part of every burst.
const REPORTED_AFTER: Duration = Duration::from_secs(2);
/// A wait is over once no buffer scan has found it for this long.
const OVER_AFTER: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, Copy)]
struct TenantWait {
    since: Instant,
    seen_at: Instant,
    waiters: u64,
}

/// The tenants whose work waits for memory.
#[derive(Debug, Default)]
pub struct MemoryWaits(Mutex<HashMap<TenantKey, TenantWait>>);

impl MemoryWaits {
    /// Records the number of each tenant's waiters in a buffer scan.
    pub fn note(&self, waiters: HashMap<TenantKey, u64>, now: Instant) {
        let mut waits = self.0.lock();
        waits.retain(|_, wait| now.saturating_duration_since(wait.seen_at) < OVER_AFTER);
        for (tenant, waiters) in waiters {
            let since = waits.get(&tenant).map_or(now, |wait| wait.since);
            waits.insert(tenant, TenantWait { since, seen_at: now, waiters });
        }
    }

    /// How many pieces of a tenant's work wait, and for how long that has been going on.
    pub fn of(&self, tenant: TenantKey) -> Option<(u64, Duration)> {
        let TenantWait { since, seen_at, waiters } = *self.0.lock().get(&tenant)?;
        Some((waiters, seen_at - since)).filter(|(_, duration)| *duration >= REPORTED_AFTER)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lasting_wait_is_reported_and_only_until_it_is_over() {
        let (waits, tenant, start) =
            (MemoryWaits::default(), TenantKey::default(), crate::clock::monotonic());
        let reported = [(0, 3), (1, 4), (3, 5), (7, 0), (8, 0), (9, 1)].map(|(seconds, waiters)| {
            let found = (waiters > 0).then_some((tenant, waiters));
            waits.note(found.into_iter().collect(), start + Duration::from_secs(seconds));
            waits.of(tenant).map(|(waiters, duration)| (waiters, duration.as_secs()))
        });
        assert_eq!(reported, [None, None, Some((5, 3)), Some((5, 3)), None, None]);
    }
}

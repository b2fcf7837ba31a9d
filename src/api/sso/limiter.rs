//! Limits the work that unauthenticated callers can cause on a node and at an issuer. Excess calls fail at once.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;
use rookery_engine::domain::rate::Rate;
use rookery_engine::verify::throttle::network_of;
use smol_str::SmolStr;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::error::SsoError;

/// Calls per second from one IPv4 address or IPv6 /64 network.
const ADDRESS_CALLS_PER_SECOND: u32 = 20;
/// Calls per second from all addresses.
const NODE_CALLS_PER_SECOND: u32 = 100;
/// Calls in progress for one issuer, so that an issuer that hangs does not affect the others.
const ISSUER_CALLS_MAX: usize = 32;

/// The limits of one node.
pub struct LoginLimiter {
    started: Instant,
    buckets: Mutex<Buckets>,
    issuers: Mutex<HashMap<SmolStr, Arc<Semaphore>>>,
}

/// When each token bucket is full again; see [`Rate`].
#[derive(Default)]
struct Buckets {
    node: u64,
    /// Holds only addresses admitted within the last second, so the node's rate bounds its size.
    addresses: HashMap<Option<IpAddr>, u64>,
}

impl LoginLimiter {
    /// Starts with full buckets.
    pub fn new(now: Instant) -> Self {
        Self { started: now, buckets: Mutex::default(), issuers: Mutex::default() }
    }

    /// Counts a call against both rates.
    ///
    /// # Errors
    /// [`SsoError::Throttled`]; the call then counts against neither rate.
    pub fn admit(&self, address: Option<IpAddr>, now: Instant) -> Result<(), SsoError> {
        let now_ns = now.saturating_duration_since(self.started).as_nanos() as u64;
        let take = |per_second, full_at_ns| {
            Rate::per_second(per_second)
                .and_then(|rate| rate.admit(full_at_ns, now_ns))
                .ok_or(SsoError::Throttled)
        };
        let network = address.map(network_of);
        let mut buckets = self.buckets.lock();
        let of_address =
            take(ADDRESS_CALLS_PER_SECOND, buckets.addresses.get(&network).copied().unwrap_or(0))?;
        buckets.node = take(NODE_CALLS_PER_SECOND, buckets.node)?;
        buckets.addresses.retain(|_, full_at_ns| *full_at_ns > now_ns);
        buckets.addresses.insert(network, of_address);
        Ok(())
    }

    /// Reserves one of the issuer's concurrent calls.
    ///
    /// # Errors
    /// [`SsoError::Throttled`].
    pub fn reserve(&self, issuer: &SmolStr) -> Result<OwnedSemaphorePermit, SsoError> {
        let mut issuers = self.issuers.lock();
        issuers.retain(|_, calls| calls.available_permits() < ISSUER_CALLS_MAX);
        let calls =
            issuers.entry(issuer.clone()).or_insert_with(|| Arc::new(Semaphore::new(ISSUER_CALLS_MAX)));
        Arc::clone(calls).try_acquire_owned().map_err(|_| SsoError::Throttled)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rookery_engine::clock;

    use super::*;

    #[test]
    fn one_network_cannot_use_up_the_rate_of_the_node() {
        let now = clock::monotonic();
        let limiter = LoginLimiter::new(now);
        let admits = |network, host| {
            limiter.admit(Some([0x2001, 0xdb8, 0, network, 0, 0, 0, host].into()), now).is_ok()
        };
        assert_eq!((0..500).filter(|host| admits(0, *host)).count(), 20);
        assert_eq!((1..500).filter(|network| admits(*network, 0)).count(), 80);
        limiter.admit(None, now + Duration::from_secs(2)).unwrap();
        assert_eq!(limiter.buckets.lock().addresses.len(), 1);
    }

    #[test]
    fn a_hanging_issuer_blocks_only_its_own_logins() {
        let limiter = LoginLimiter::new(clock::monotonic());
        let reserve = |issuer: &str| limiter.reserve(&issuer.into()).ok();
        let mut held: Vec<_> = (0..100).filter_map(|_| reserve("a")).collect();
        assert_eq!(held.len(), ISSUER_CALLS_MAX);
        assert!(reserve("b").is_some());
        held.pop();
        assert!(reserve("a").is_some());
    }
}

//! Limits the rate of session takeovers. Otherwise two clients with the same client ID that both reconnect immediately
//! would keep the cluster's Raft log busy.
//!
//! Each pair of username and client ID has a token bucket of [`BURST`] takeovers, which gains one every [`REFILL`].
//! A further takeover waits briefly for the existing session to close or for a token. Then it is rejected, and the
//! existing session continues. Each node has its own buckets.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::domain::session::ClientName;

/// The size of a bucket, in takeovers.
pub const BURST: u32 = 20;

/// Time to refill one takeover: two per second.
pub const REFILL: Duration = Duration::from_millis(500);

/// The maximum number of tracked clients, whose session is being opened or whose bucket is not full. At the limit,
/// other clients' takeovers are rejected, and sessions that replace none are admitted untracked.
const CLIENTS_MAX: usize = 65_536;

/// The token buckets of all tracked clients.
#[derive(Debug, Default)]
pub struct Takeovers {
    buckets: Mutex<HashMap<ClientName, Bucket>>,
}

#[derive(Debug)]
struct Bucket {
    /// When the bucket is full again.
    full_at: Instant,
    /// Sessions that were admitted and are not open yet: the next one will take over from them.
    opening: u32,
}

impl Bucket {
    fn is_idle(&self, now: Instant) -> bool {
        self.opening == 0 && self.full_at <= now
    }

    /// Takes a token. Returns false if the bucket is empty.
    fn take(&mut self, now: Instant) -> bool {
        let full_at = self.full_at.max(now) + REFILL;
        let has_one = full_at.duration_since(now) <= REFILL * BURST;
        if has_one {
            self.full_at = full_at;
        }
        has_one
    }
}

/// Counts an admitted session as being opened. Drop it once the session is open or rejected.
#[derive(Debug)]
pub struct TakeoverPermit {
    /// The bucket that counts the session; `None` if the client is untracked.
    counted: Option<(Arc<Takeovers>, ClientName)>,
}

/// Sessions of this client take over from each other too often.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TooMany;

impl Takeovers {
    /// Admits a session unless its client exceeds the takeover rate. `has_rival` says whether it replaces an open one.
    ///
    /// # Errors
    /// [`TooMany`].
    pub fn admit(
        self: &Arc<Self>,
        client: ClientName,
        has_rival: bool,
        now: Instant,
    ) -> Result<TakeoverPermit, TooMany> {
        let mut buckets = self.buckets.lock();
        if buckets.len() >= CLIENTS_MAX && !buckets.contains_key(&client) {
            buckets.retain(|_, bucket| !bucket.is_idle(now));
            if buckets.len() >= CLIENTS_MAX {
                return if has_rival { Err(TooMany) } else { Ok(TakeoverPermit { counted: None }) };
            }
        }
        let bucket = buckets.entry(client.clone()).or_insert(Bucket { full_at: now, opening: 0 });
        if (has_rival || bucket.opening > 0) && !bucket.take(now) {
            return Err(TooMany);
        }
        bucket.opening += 1;
        Ok(TakeoverPermit { counted: Some((Arc::clone(self), client)) })
    }
}

impl Drop for TakeoverPermit {
    fn drop(&mut self) {
        let Some((takeovers, client)) = self.counted.take() else { return };
        let mut buckets = takeovers.buckets.lock();
        let Some(bucket) = buckets.get_mut(&client) else { return };
        bucket.opening = bucket.opening.saturating_sub(1);
        // An unused bucket need not be remembered; the others are swept when there are many.
        if bucket.is_idle(crate::clock::monotonic()) {
            buckets.remove(&client);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn client(client_id: &str) -> ClientName {
        ClientName { login: "device".into(), client_id: client_id.into() }
    }

    fn admitted(takeovers: &Arc<Takeovers>, client_id: &str, has_rival: bool, now: Instant) -> bool {
        takeovers.admit(client(client_id), has_rival, now).is_ok()
    }

    #[test]
    fn takeovers_are_rate_limited_per_client() {
        let (takeovers, now) = (Arc::new(Takeovers::default()), crate::clock::monotonic());
        let granted = (0..100).filter(|_| admitted(&takeovers, "loop", true, now)).count();
        assert_eq!(granted, usize::try_from(BURST).expect("small"));
        assert!(!admitted(&takeovers, "loop", true, now + REFILL / 2));
        assert!(admitted(&takeovers, "loop", true, now + REFILL));
        assert!(!admitted(&takeovers, "loop", true, now + REFILL));
        assert!(admitted(&takeovers, "another", true, now));
        assert!((0..100).all(|_| admitted(&takeovers, "lonely", false, now)), "it takes over from nobody");
    }

    #[test]
    fn replacing_a_session_that_is_still_opening_counts_as_a_takeover() {
        let (takeovers, now) = (Arc::new(Takeovers::default()), crate::clock::monotonic());
        let opening: Vec<_> =
            (0..100).filter_map(|_| takeovers.admit(client("storm"), false, now).ok()).collect();
        assert_eq!(opening.len(), usize::try_from(BURST).expect("small") + 1);
        drop(opening);
        assert!(admitted(&takeovers, "storm", false, now), "nobody is left to take over from");
    }

    #[test]
    fn a_client_without_takeovers_keeps_no_bucket() {
        let takeovers = Arc::new(Takeovers::default());
        assert!(admitted(&takeovers, "a", false, crate::clock::monotonic()));
        assert_eq!(takeovers.buckets.lock().len(), 0);
    }
}

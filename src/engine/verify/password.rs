//! Finds which of an entity's stored hashes a password matches. All password checks go through this module.
//!
//! Callers first try [`PasswordVerifier::check_quickly`], which is cheap and synchronous, and then
//! [`PasswordVerifier::verify`], which waits for a pool thread. Only a correct password is answered quickly. Every
//! rejection waits in the same queue and costs at least one Argon2id hash, even if the username is unknown or has only
//! cheaper hashes, so timing does not reveal whether it exists. (Entities with several slow hashes take longer to
//! reject, but that reveals no password.)

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use thiserror::Error;
use zeroize::Zeroizing;

use super::cache::{CacheSettings, VerifiedCache};
use super::hash::{HashCost, HashCostError, Hasher, is_fast, matches};
use super::pool::{HashPool, PoolError, PoolOverload, PoolSettings, Requester};
use super::stored::StoredHash;
use crate::budget::MemoryBudget;

/// Longer passwords are not cached, because cache lookups run on a connection thread. They are still verified, because
/// the length limit for new passwords (U-A6) does not apply to imported ones.
const CACHED_BYTES_MAX: usize = 4096;

/// Maximum number of stored hashes tried for one password. The quota of passwords per entity is lower.
pub const CANDIDATES_MAX: usize = 20;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct VerifierSettings {
    /// The cost of new hashes.
    pub cost: HashCost,
    pub pool: PoolSettings,
    /// The cache of verified credentials.
    pub cache: CacheSettings,
}

/// Why the verifier could not be started.
#[derive(Debug, Error)]
pub enum VerifierError {
    /// A cost parameter is out of range.
    #[error(transparent)]
    Cost(#[from] HashCostError),
    /// The threads could not be started.
    #[error("cannot start the password verification threads: {0}")]
    Threads(#[from] std::io::Error),
}

/// Hashes and verifies passwords.
#[derive(Debug)]
pub struct PasswordVerifier {
    hasher: Hasher,
    pool: HashPool,
    cache: VerifiedCache,
    /// A dummy hash that is verified before a rejection that would otherwise be quick, to equalize timing.
    decoy: Arc<str>,
    /// The cost of the decoy, as in [`StoredHash::argon2_blocks`].
    decoy_blocks: u32,
    /// The memory cost of the decoy and of a new hash.
    hash_bytes: u64,
    slow_hashes: AtomicU64,
}

impl PasswordVerifier {
    /// Starts the threads.
    pub fn start(settings: VerifierSettings, budget: Arc<MemoryBudget>) -> Result<Self, VerifierError> {
        let hasher = Hasher::new(settings.cost)?;
        let decoy = hasher.decoy();
        Ok(Self {
            hasher,
            pool: HashPool::start(settings.pool, budget)?,
            cache: VerifiedCache::new(settings.cache),
            decoy: decoy.into(),
            decoy_blocks: settings.cost.memory_kib * settings.cost.passes,
            hash_bytes: settings.cost.memory_bytes(),
            slow_hashes: AtomicU64::new(0),
        })
    }

    /// The index of the matching stored hash, if that is a fast hash or the password is cached. Takes microseconds.
    /// `None` does not mean that the password is wrong.
    pub fn check_quickly(&self, login: &str, candidates: &[Arc<str>], password: &[u8]) -> Option<usize> {
        if password.len() > CACHED_BYTES_MAX {
            return None;
        }
        candidates.iter().take(CANDIDATES_MAX).position(|stored| match is_fast(stored) {
            true => matches(password, stored),
            false => self.cache.contains(login, stored, password),
        })
    }

    /// Sizes the cache for this many registries, devices and brokers.
    pub fn set_identities(&self, identities: usize) {
        self.cache.set_identities(identities);
    }

    /// Finds the index of the matching stored hash on the pool, and caches it for [`Self::check_quickly`].
    /// `candidates` is empty for an unknown username. `Ok(None)` means that the password is wrong.
    pub async fn verify(
        self: &Arc<Self>,
        login: String,
        candidates: Vec<Arc<str>>,
        password: Zeroizing<Vec<u8>>,
        requester: Requester,
        now: Instant,
    ) -> Result<Option<usize>, PoolError> {
        let verifier = Arc::clone(self);
        let stored = candidates.iter().take(CANDIDATES_MAX).filter_map(|it| StoredHash::parse(it).ok());
        let bytes = stored.map(|hash| hash.memory_bytes()).fold(self.hash_bytes, u64::max);
        self.pool.run(requester, now, bytes, move || verifier.compute(&login, &candidates, &password)).await
    }

    /// The Argon2id hash of a new password as a PHC string, computed by the pool. The caller has checked the
    /// password policy.
    pub async fn hash(self: &Arc<Self>, password: Zeroizing<String>) -> Result<String, PoolError> {
        let verifier = Arc::clone(self);
        let hash = self.pool.run_in_order(self.hash_bytes, move || verifier.hasher.hash(password.as_bytes()));
        Ok(hash.await?.expect("a password within the policy can be hashed"))
    }

    /// Requests that wait for a thread, for metrics.
    pub fn waiting(&self) -> usize {
        self.pool.waiting()
    }

    /// The number of cached credentials, for metrics.
    pub fn remembered(&self) -> usize {
        self.cache.len()
    }

    /// The total number of slow hashes computed to check passwords, for metrics.
    pub fn slow_hashes(&self) -> u64 {
        self.slow_hashes.load(Ordering::Relaxed)
    }

    /// The total number of checks whose client left or timed out before the check began, for metrics.
    pub fn abandoned(&self) -> u64 {
        self.pool.abandoned()
    }

    /// The current overload of the pool, if any.
    pub fn overload(&self, now: Instant) -> Option<PoolOverload> {
        self.pool.overload(now)
    }

    fn compute(&self, login: &str, candidates: &[Arc<str>], password: &[u8]) -> Option<usize> {
        // A fleet that reconnects all at once sends the same password many times before the first hash of it is done.
        if let Some(index) = self.check_quickly(login, candidates, password) {
            return Some(index);
        }
        let mut blocks = 0;
        for (index, stored) in
            candidates.iter().enumerate().take(CANDIDATES_MAX).filter(|(_, it)| !is_fast(it))
        {
            let Ok(hash) = StoredHash::parse(stored) else { continue };
            self.slow_hashes.fetch_add(1, Ordering::Relaxed);
            if hash.matches(password) {
                if password.len() <= CACHED_BYTES_MAX {
                    self.cache.insert(login, stored, password);
                }
                return Some(index);
            }
            blocks += hash.argon2_blocks();
        }
        if blocks < self.decoy_blocks {
            self.slow_hashes.fetch_add(1, Ordering::Relaxed);
            std::hint::black_box(matches(password, &self.decoy));
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verify::{generate, hash};

    fn verifier(pool: PoolSettings) -> Arc<PasswordVerifier> {
        let cost = HashCost { memory_kib: 8, passes: 1 };
        Arc::new(
            PasswordVerifier::start(
                VerifierSettings { cost, pool, ..VerifierSettings::default() },
                Arc::default(),
            )
            .unwrap(),
        )
    }

    async fn verify(
        verifier: &Arc<PasswordVerifier>,
        candidates: &[Arc<str>],
        password: &str,
    ) -> Result<Option<usize>, PoolError> {
        let password = Zeroizing::new(password.as_bytes().to_vec());
        verifier.verify("are1".into(), candidates.to_vec(), password, Requester::Good, Instant::now()).await
    }

    #[tokio::test]
    async fn any_password_of_an_entity_is_valid_and_is_remembered() {
        let verifier = verifier(PoolSettings { threads: 1, queue_max: 10 });
        let mut candidates: Vec<Arc<str>> = Vec::new();
        for password in ["Passw0rdForDevice", "0123456789_abcd"] {
            candidates.push(verifier.hash(Zeroizing::new(password.into())).await.unwrap().into());
        }
        assert_eq!(verifier.check_quickly("are1", &candidates, b"0123456789_abcd"), None);
        assert_eq!(verify(&verifier, &candidates, "0123456789_abcd").await, Ok(Some(1)));
        assert_eq!(verifier.check_quickly("are1", &candidates, b"0123456789_abcd"), Some(1));
        // Deleting the password takes effect immediately, despite the cache.
        assert_eq!(verifier.check_quickly("are1", &candidates[..1], b"0123456789_abcd"), None);
    }

    #[tokio::test]
    async fn a_password_that_was_verified_while_another_login_waited_is_not_hashed_again() {
        let verifier = verifier(PoolSettings { threads: 1, queue_max: 10 });
        // This is not a valid hash, so only a cache entry can match it.
        let stored = [Arc::from("verified a moment ago")];
        assert_eq!(verify(&verifier, &stored, "Passw0rdForDevice").await, Ok(None));
        verifier.cache.insert("are1", &stored[0], b"Passw0rdForDevice");
        assert_eq!(verify(&verifier, &stored, "Passw0rdForDevice").await, Ok(Some(0)));
        assert_eq!(verify(&verifier, &stored, "Passw0rdForDevicf").await, Ok(None));
    }

    #[tokio::test]
    async fn wrong_unknown_and_oversized_are_all_just_wrong() {
        let verifier = verifier(PoolSettings { threads: 1, queue_max: 10 });
        let stored: Arc<str> =
            verifier.hash(Zeroizing::new("Passw0rdForDevice".into())).await.unwrap().into();
        assert_eq!(verify(&verifier, &[Arc::clone(&stored)], "Passw0rdForDevicf").await, Ok(None));
        assert_eq!(verify(&verifier, &[Arc::clone(&stored)], "").await, Ok(None));
        assert_eq!(verify(&verifier, &[], "Passw0rdForDevice").await, Ok(None));
        assert_eq!(verify(&verifier, &[stored], &"x".repeat(65_535)).await, Ok(None));
        assert_eq!(verifier.remembered(), 0);
    }

    #[tokio::test]
    async fn a_generated_password_needs_neither_the_pool_nor_the_cache() {
        // Each generated password cost an Argon2id hash, although it has 141 random bits.
        let verifier = verifier(PoolSettings { threads: 1, queue_max: 0 });
        let password = generate::password();
        let candidates = [verifier.hasher.decoy().into(), hash::fast_hash(&password).unwrap().into()];
        assert_eq!(verifier.check_quickly("are1", &candidates, password.as_bytes()), Some(1));
        assert_eq!(verifier.check_quickly("are1", &candidates, generate::password().as_bytes()), None);
        assert_eq!((verifier.slow_hashes(), verifier.remembered()), (0, 0));
    }

    #[tokio::test]
    async fn every_rejection_costs_one_argon2_hash() {
        // A wrong password for a cheap imported hash was rejected faster than an unknown username.
        let verifier = verifier(PoolSettings { threads: 1, queue_max: 10 });
        let fast: Arc<str> = hash::fast_hash(&generate::password()).unwrap().into();
        let slow: Arc<str> = verifier.hasher.decoy().into();
        let mosquitto: Arc<str> = "$7$101$AAECAwQFBgcICQoL$AAECAwQFBgcICQoLAAECAwQFBgcICQoL".into();
        let cases = [
            (vec![], 1),
            (vec![Arc::clone(&fast)], 1),
            (vec![Arc::clone(&slow)], 1),
            (vec![fast, slow], 1),
            // PBKDF2, then the decoy.
            (vec![mosquitto], 2),
        ];
        for (candidates, hashes) in cases {
            let before = verifier.slow_hashes();
            assert_eq!(verify(&verifier, &candidates, &generate::password()).await, Ok(None));
            assert_eq!(verifier.slow_hashes() - before, hashes, "{candidates:?}");
        }
    }

    #[tokio::test]
    async fn a_full_queue_refuses_and_suspects_wait_for_the_others() {
        let pool = HashPool::start(PoolSettings { threads: 1, queue_max: 1 }, Arc::default()).unwrap();
        let (release, hold) = std::sync::mpsc::channel::<()>();
        let (begun, running) = tokio::sync::oneshot::channel();
        let order = Arc::new(parking_lot::Mutex::new(Vec::new()));
        let note = |name| {
            let order = Arc::clone(&order);
            move || order.lock().push(name)
        };
        let blocker = pool.run(Requester::Good, Instant::now(), 0, move || {
            begun.send(()).ok();
            hold.recv().ok();
        });
        let others = async {
            running.await.unwrap();
            let suspect = pool.run(Requester::Suspect, Instant::now(), 0, note("suspect"));
            let good = pool.run(Requester::Good, Instant::now(), 0, note("good"));
            let too_many = async {
                let refused = pool.run(Requester::Good, Instant::now(), 0, note("never")).await;
                assert_eq!(refused, Err(PoolError::Busy { queue_max: 1 }));
                release.send(()).unwrap();
            };
            let (first, second, ()) = tokio::join!(suspect, good, too_many);
            assert!(first.is_ok() && second.is_ok());
        };
        let (first, ()) = tokio::join!(blocker, others);
        assert_eq!(first, Ok(()));
        assert_eq!(*order.lock(), ["good", "suspect"]);
    }
}

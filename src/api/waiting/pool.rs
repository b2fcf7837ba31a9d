//! A fixed number of places, which waiting requests share by the fairness rule.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;

use parking_lot::Mutex;
use rookery_engine::domain::catalog::Catalog;
use rookery_engine::domain::fairness::{Competitors, Holding};
use rookery_engine::domain::principal::SpaceId;
use rookery_engine::domain::token::ApiToken;
use smol_str::SmolStr;

/// On whose account a request waits.
#[derive(Debug, Clone)]
pub struct Waiter {
    /// Empty for a request that belongs to no folder.
    folder: SmolStr,
    /// The ID of a registry, broker or token.
    member: SmolStr,
    competitors: Competitors,
}

impl Waiter {
    /// For a request about one registry or broker, whichever token it has.
    pub fn of_space(catalog: &Catalog, space: &SpaceId) -> Self {
        let folder = catalog.folder_of_space(space);
        Self {
            folder: folder.map(|folder| folder.as_str().into()).unwrap_or_default(),
            member: space.as_str().into(),
            competitors: folder.map(|folder| catalog.competitors(folder)).unwrap_or_default(),
        }
    }

    /// For any other request. A token without a global role counts toward its first folder.
    pub fn of_token(token: &ApiToken) -> Self {
        let grant = token.grants.first().filter(|_| token.role.is_none());
        Self {
            folder: grant.map(|grant| grant.folder_id.as_str().into()).unwrap_or_default(),
            member: token.id.as_str().into(),
            competitors: Competitors { in_folder: true, in_other_folders: true },
        }
    }
}

/// Why a request may not wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum WaitRefusal {
    #[error("this node has reached its limit of {limit} {noun}")]
    Full { limit: u64, noun: &'static str },
    #[error("this folder, registry or token has used its fair share of the node's {limit} {noun}")]
    OverShare { limit: u64, noun: &'static str },
}

#[derive(Debug, Default)]
struct PoolUsage {
    total: u64,
    by_folder: HashMap<SmolStr, u64>,
    by_member: HashMap<SmolStr, u64>,
}

#[derive(Debug)]
pub struct WaitPool {
    limit: u64,
    /// What takes a place, in the plural.
    noun: &'static str,
    usage: Mutex<PoolUsage>,
}

impl WaitPool {
    pub fn new(limit: u64, noun: &'static str) -> Arc<Self> {
        Arc::new(Self { limit, noun, usage: Mutex::default() })
    }

    /// Takes a place, if that leaves enough for the waiter's competitors.
    pub fn take(self: &Arc<Self>, waiter: &Waiter) -> Result<PoolPlace, WaitRefusal> {
        let (limit, noun, mut usage) = (self.limit, self.noun, self.usage.lock());
        let free = limit.checked_sub(usage.total + 1).ok_or(WaitRefusal::Full { limit, noun })?;
        let holding = Holding {
            space: usage.by_member.get(&waiter.member).copied().unwrap_or_default(),
            folder: usage.by_folder.get(&waiter.folder).copied().unwrap_or_default(),
        };
        if free < waiter.competitors.reserve(holding.plus(1)) {
            return Err(WaitRefusal::OverShare { limit, noun });
        }
        Ok(self.add(&mut usage, waiter))
    }

    /// Counts a request that already waits, even beyond the limit.
    pub fn occupy(self: &Arc<Self>, waiter: &Waiter) -> PoolPlace {
        self.add(&mut self.usage.lock(), waiter)
    }

    fn add(self: &Arc<Self>, usage: &mut PoolUsage, waiter: &Waiter) -> PoolPlace {
        usage.total += 1;
        *usage.by_folder.entry(waiter.folder.clone()).or_default() += 1;
        *usage.by_member.entry(waiter.member.clone()).or_default() += 1;
        PoolPlace { pool: Arc::clone(self), waiter: waiter.clone() }
    }
}

/// A place in a pool, which is freed on drop.
#[derive(Debug)]
pub struct PoolPlace {
    pool: Arc<WaitPool>,
    waiter: Waiter,
}

impl Drop for PoolPlace {
    fn drop(&mut self) {
        let mut usage = self.pool.usage.lock();
        usage.total -= 1;
        count_down(&mut usage.by_folder, self.waiter.folder.clone());
        count_down(&mut usage.by_member, self.waiter.member.clone());
    }
}

/// Subtracts one from a count, and removes it at zero.
pub fn count_down<Key: Eq + std::hash::Hash>(counts: &mut HashMap<Key, u64>, key: Key) {
    if let Entry::Occupied(mut count) = counts.entry(key) {
        *count.get_mut() -= 1;
        if *count.get() == 0 {
            count.remove();
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    pub fn waiter(folder: u32, member: u32) -> Waiter {
        Waiter {
            folder: folder.to_string().into(),
            member: format!("{folder}-{member}").into(),
            competitors: Competitors { in_folder: true, in_other_folders: true },
        }
    }

    /// One folder's waiting calls took all places, and another folder's only call was rejected.
    #[test]
    fn however_a_folder_takes_and_frees_places_another_one_gets_its_first() {
        for seed in 0..50 {
            let mut random = rand::rngs::StdRng::seed_from_u64(seed);
            let (limit, members) = (random.random_range(16..300), random.random_range(1..40));
            let (pool, mut places) = (WaitPool::new(limit, "calls"), Vec::new());
            for _ in 0..3 * limit {
                if !places.is_empty() && random.random_bool(0.2) {
                    places.swap_remove(random.random_range(0..places.len()));
                } else {
                    places.extend(pool.take(&waiter(0, random.random_range(0..members))).ok());
                }
                assert!(pool.take(&waiter(1, 0)).is_ok(), "seed {seed}");
            }
            places.extend(std::iter::from_fn(|| pool.take(&waiter(0, 0)).ok()));
            assert!(places.len() as u64 >= limit * 3 / 4, "seed {seed}");
            places.clear();
            let usage = pool.usage.lock();
            assert_eq!((usage.total, usage.by_folder.len(), usage.by_member.len()), (0, 0, 0));
        }
    }

    #[test]
    fn a_registry_without_competitors_gets_all_places() {
        let pool = WaitPool::new(64, "live views");
        let alone = Waiter { competitors: Competitors::default(), ..waiter(0, 0) };
        let _places: Vec<_> = (0..64).map(|_| pool.take(&alone).unwrap()).collect();
        assert_eq!(
            pool.take(&alone).unwrap_err().to_string(),
            "this node has reached its limit of 64 live views"
        );
    }
}

//! Divides a node's budget among the registries, and erases the lists that must not be kept.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use super::account::{RegistryAccount, target_bytes};
use super::entry::oldest_shown;
use super::ring::{MessageRing, RING_BYTES_MIN};
use super::table::{BUDGET_BYTES_MAX, ENTRY_BYTES, RecentTable, TableEntry};
use crate::domain::catalog::Catalog;
use crate::domain::id::{DeviceId, FolderId, RegistryId};
use crate::domain::memory::MemoryUse;
use crate::domain::recent_messages::RecentPolicy;
use crate::domain::timestamp::Timestamp;

/// Without a configured limit, the lists get this fraction of the node's memory.
const MEMORY_FRACTION: u64 = 32;
/// While memory is low, the budget is halved at most this often.
const HALVINGS_MAX: u32 = 8;

/// Rounds are a second apart. These are the numbers of rounds between two evictions that only make room for the same
/// registry, between two searches for deleted devices, and between two searches for old messages.
const EVICTION_ROUNDS: u64 = 10;
pub(super) const DELETION_ROUNDS: u64 = 30;
pub(super) const EXPIRY_ROUNDS: u64 = 3600;

/// What the upkeep needs to know of the catalog.
pub trait FleetFacts {
    /// The log index that the facts are as of.
    fn index(&self) -> u64;
    fn folder_and_policy(&self, registry: &RegistryId) -> Option<(FolderId, RecentPolicy)>;
    fn created_at(&self, device: &DeviceId) -> Option<Timestamp>;
    /// When the device last published, on any node.
    fn last_report_at(&self, device: &DeviceId) -> Option<Timestamp>;
}

impl FleetFacts for Catalog {
    fn index(&self) -> u64 {
        self.applied_index()
    }

    fn folder_and_policy(&self, registry: &RegistryId) -> Option<(FolderId, RecentPolicy)> {
        let attributes = &self.registry(registry.as_str())?.attributes;
        Some((attributes.folder_id.clone(), attributes.sessions.recent_messages))
    }

    fn created_at(&self, device: &DeviceId) -> Option<Timestamp> {
        self.device(device.as_str()).map(|device| device.created_at)
    }

    fn last_report_at(&self, device: &DeviceId) -> Option<Timestamp> {
        self.monitoring(device)?.last_pub_activity_time
    }
}

/// The inputs of one round.
pub struct UpkeepRound<'a> {
    /// May be older than the lists, while the node catches up.
    pub fleet: &'a dyn FleetFacts,
    pub memory: MemoryUse,
    pub clock: &'a dyn Fn() -> Timestamp,
}

/// The state between rounds.
#[derive(Debug)]
pub struct RecentUpkeep {
    configured_bytes: Option<usize>,
    halvings: u32,
    rounds: u64,
}

/// A list that could be evicted.
struct EvictionCandidate {
    published_at: Timestamp,
    bytes: usize,
    device: DeviceId,
}

/// The lists of a registry that must shrink to `target_bytes`.
struct Eviction {
    account: Arc<RegistryAccount>,
    target_bytes: usize,
    candidates: Vec<EvictionCandidate>,
}

impl RecentUpkeep {
    pub fn new(configured_bytes: Option<usize>) -> Self {
        Self { configured_bytes, halvings: 0, rounds: 0 }
    }

    fn renew_budget(&mut self, memory: MemoryUse) -> usize {
        let default_bytes = (memory.limit_bytes / MEMORY_FRACTION).min(BUDGET_BYTES_MAX as u64) as usize;
        self.halvings = if memory.is_low() {
            (self.halvings + 1).min(HALVINGS_MAX)
        } else {
            self.halvings.saturating_sub(1)
        };
        if memory.room_for_data() == 0 {
            0
        } else {
            self.configured_bytes.unwrap_or(default_bytes) >> self.halvings
        }
    }

    /// Runs one round. Returns whether lists were recalled, which the shards must then fetch from idle connections.
    pub fn run(&mut self, table: &RecentTable, round: &UpkeepRound<'_>) -> bool {
        let budget_bytes = self.renew_budget(round.memory);
        table.node.budget_bytes.store(budget_bytes, Relaxed);
        let number = self.rounds;
        self.rounds += 1;
        let is_due = |rounds: u64| number.is_multiple_of(rounds);
        // A node that has just started may not know the time yet.
        let expires = is_due(EXPIRY_ROUNDS) && number > 0;
        let accounts = table.accounts();
        adopt_policies(table, &accounts, round);
        let slice_bytes = budget_bytes / 16 / accounts.len().max(1);
        let (mut recalled, mut evictions) = (Vec::new(), HashMap::new());
        for (account, share_bytes) in shares(&accounts, budget_bytes - budget_bytes / 8, round.fleet) {
            let fit = account.fit_into(share_bytes, slice_bytes);
            let evicts = fit.is_over_ceiling || fit.is_over_share && is_due(EVICTION_ROUNDS);
            if evicts {
                let (account, target_bytes) = (Arc::clone(account), target_bytes(share_bytes));
                evictions
                    .insert(account.id.clone(), Eviction { account, target_bytes, candidates: Vec::new() });
            }
            if account.has_void_lists.swap(false, Relaxed) || evicts || fit.needs_trimming || expires {
                recalled.push(account);
            }
        }
        if !recalled.is_empty() || is_due(DELETION_ROUNDS) {
            let oldest = expires.then(|| oldest_shown((round.clock)()));
            sweep(table, round.fleet, (is_due(DELETION_ROUNDS), oldest), &mut evictions);
        }
        evictions.into_values().for_each(|eviction| eviction.run(table, round.clock));
        recalled.iter().for_each(|account| account.recall_lists());
        !recalled.is_empty()
    }
}

fn adopt_policies(table: &RecentTable, accounts: &[Arc<RegistryAccount>], round: &UpkeepRound<'_>) {
    for account in accounts {
        let policy = round.fleet.folder_and_policy(&account.id).map(|(_, policy)| policy);
        account.adopt(policy.unwrap_or(RecentPolicy::OFF), round.fleet.index(), (round.clock)());
        if policy.is_none() && account.adopted().index <= round.fleet.index() {
            let mut all = table.accounts.write();
            // Only the table and this round have it.
            if Arc::strong_count(account) == 2 {
                all.remove(&account.id);
            }
        }
    }
}

/// The most that each of the users of `total` may have, by max-min fairness. The largest may have all that is left.
fn fair_level(total: usize, mut used: Vec<usize>) -> usize {
    used.sort_unstable();
    let mut left = total;
    for (bytes, sharing) in used.iter().zip((1..=used.len()).rev()) {
        if sharing == 1 || *bytes > left / sharing {
            return left / sharing;
        }
        left -= bytes;
    }
    total
}

/// Divides `total` among the folders, and then among the registries of each.
fn shares<'a>(
    accounts: &'a [Arc<RegistryAccount>],
    total: usize,
    fleet: &dyn FleetFacts,
) -> Vec<(&'a Arc<RegistryAccount>, usize)> {
    let mut folders: HashMap<Option<FolderId>, Vec<&Arc<RegistryAccount>>> = HashMap::new();
    for account in accounts {
        folders
            .entry(fleet.folder_and_policy(&account.id).map(|(folder, _)| folder))
            .or_default()
            .push(account);
    }
    let used =
        |members: &[&Arc<RegistryAccount>]| members.iter().map(|it| it.used_bytes()).collect::<Vec<_>>();
    let of_folder = fair_level(total, folders.values().map(|members| used(members).iter().sum()).collect());
    let with_shares = |members: Vec<&'a Arc<RegistryAccount>>| {
        let share = fair_level(of_folder, used(&members));
        members.into_iter().map(move |account| (account, share))
    };
    folders.into_values().flat_map(with_shares).collect()
}

/// Visits all lists: erases, trims, and collects the candidates for eviction.
fn sweep(
    table: &RecentTable,
    fleet: &dyn FleetFacts,
    (finds_deleted, oldest): (bool, Option<Timestamp>),
    evictions: &mut HashMap<RegistryId, Eviction>,
) {
    for stripe in &table.stripes {
        let mut stripe = stripe.lock();
        stripe.retain(|device, entry| {
            let is_deleted = finds_deleted
                && entry.index < fleet.index()
                && fleet.created_at(device) != Some(entry.created_at);
            if is_deleted || !entry.is_allowed() {
                return false;
            }
            entry.list.trim();
            if let Some(oldest) = oldest {
                entry.list.expire(oldest);
                if entry.loans.is_empty() && entry.list.rings().iter().all(MessageRing::is_blank) {
                    return false;
                }
            }
            if let Some(eviction) = evictions.get_mut(&entry.list.account.id) {
                eviction.candidates.push(EvictionCandidate::new(device, entry, fleet));
            }
            true
        });
        if stripe.capacity() > 4 * stripe.len() {
            stripe.shrink_to_fit();
        }
    }
}

impl EvictionCandidate {
    fn new(device: &DeviceId, entry: &TableEntry, fleet: &dyn FleetFacts) -> Self {
        let [received, sent] = entry.list.rings();
        // The catalog learns of a first report only after some seconds, and a lent list cannot be looked at.
        let unknown = if entry.loans.is_empty() {
            sent.newest_at().unwrap_or_default()
        } else {
            Timestamp::from_nanoseconds(u64::MAX)
        };
        let lent_bytes = entry.loans.len() * 2 * RING_BYTES_MIN;
        Self {
            published_at: fleet.last_report_at(device).max(received.newest_at()).unwrap_or(unknown),
            bytes: ENTRY_BYTES + received.capacity() + sent.capacity() + lent_bytes,
            device: device.clone(),
        }
    }
}

impl Eviction {
    /// Keeps the lists of the devices that have been silent longest. The others will send more.
    fn run(mut self, table: &RecentTable, clock: &dyn Fn() -> Timestamp) {
        self.candidates.sort_unstable_by_key(|candidate| candidate.published_at);
        let mut kept_bytes = 0;
        for candidate in &self.candidates {
            kept_bytes += candidate.bytes;
            if kept_bytes > self.target_bytes {
                let mut stripe = table.stripe(&candidate.device);
                self.account.note_loss(clock());
                stripe.remove(&candidate.device);
            }
        }
        if kept_bytes > self.target_bytes {
            // Until now, connections may have recorded into the lists that are gone.
            self.account.recall_lists();
            self.account.note_loss(clock());
        }
    }
}

//! A node's table of lists. It lends a list to the device's connection, which returns it when it closes.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};

use parking_lot::{Mutex, MutexGuard, RwLock};

use super::account::{AdoptedPolicy, NodeAccount, RegistryAccount};
use super::entry::{GapCause, MessageDirection, RecentEntry, RecentMessage};
use super::list::{MessageList, RingPair};
use crate::domain::catalog::Catalog;
use crate::domain::id::{DeviceId, RegistryId};
use crate::domain::recent_messages::{KeptMessages, RecentPolicy};
use crate::domain::session::SessionId;
use crate::domain::timestamp::Timestamp;

/// The default budget of a node with much memory.
pub const BUDGET_BYTES_MAX: usize = 256 << 20;

/// How many connections of one device a node records.
pub const CONNECTIONS_MAX: usize = 8;

/// The memory of a list without its rings: a [`TableEntry`], and its place in a map.
pub(super) const ENTRY_BYTES: usize = 224;

/// The table has this many locks, so that a sweep holds each only briefly.
const STRIPES: usize = 256;

/// The device that a list belongs to. A later device with the same ID has another list.
#[derive(Debug, Clone)]
pub struct ListOwner {
    pub device: DeviceId,
    pub created_at: Timestamp,
    pub account: Arc<RegistryAccount>,
}

/// Identifies a list that a connection has borrowed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ListLoan {
    pub connection: SessionId,
    number: u64,
}

/// A borrowed list.
#[derive(Debug)]
pub(super) struct LentList {
    pub loan: ListLoan,
    pub policy: RecentPolicy,
    pub list: MessageList,
}

#[derive(Debug)]
pub(super) struct TableEntry {
    pub created_at: Timestamp,
    /// The [`RecentPolicy::since`] that the list was recorded under.
    pub since: Timestamp,
    /// A catalog up to this log index may not have the device yet.
    pub index: u64,
    /// What no connection has borrowed.
    pub list: MessageList,
    pub loans: Vec<ListLoan>,
}

impl TableEntry {
    /// The caller has charged [`ENTRY_BYTES`].
    fn new(owner: &ListOwner, since: Timestamp) -> Box<Self> {
        let (list, index) = (MessageList::new(&owner.account), owner.account.adopted().index);
        Box::new(Self { created_at: owner.created_at, since, index, list, loans: Vec::new() })
    }

    fn belongs_to(&self, owner: &ListOwner, since: Timestamp) -> bool {
        self.created_at == owner.created_at
            && self.since == since
            && Arc::ptr_eq(&self.list.account, &owner.account)
    }

    /// Whether the registry's setting still allows the list.
    pub fn is_allowed(&self) -> bool {
        let policy = self.list.account.adopted().policy;
        policy.kept != KeptMessages::None && policy.since == self.since
    }
}

impl Drop for TableEntry {
    fn drop(&mut self) {
        self.list.account.refund(ENTRY_BYTES);
    }
}

pub(super) type Stripe = HashMap<DeviceId, Box<TableEntry>>;

/// What the table has of one device.
#[derive(Debug, Default)]
pub struct TableReading {
    pub rings: RingPair,
    /// The connections that have the rest.
    pub loans: Vec<ListLoan>,
    /// The gaps that concern both directions.
    pub gaps: Vec<RecentEntry<'static>>,
}

#[derive(Debug)]
pub struct RecentTable {
    pub(super) node: Arc<NodeAccount>,
    pub(super) accounts: RwLock<HashMap<RegistryId, Arc<RegistryAccount>>>,
    pub(super) stripes: Box<[Mutex<Stripe>]>,
    hasher: RandomState,
    loans: AtomicU64,
    /// The end of the gap that the last crash or restore has left. Unlimited until the start has decided that.
    restart_until_ns: AtomicU64,
}

impl Default for RecentTable {
    fn default() -> Self {
        let budget_bytes = AtomicUsize::new(BUDGET_BYTES_MAX);
        Self {
            node: Arc::new(NodeAccount { used_bytes: AtomicUsize::new(0), budget_bytes }),
            accounts: RwLock::default(),
            stripes: (0..STRIPES).map(|_| Mutex::default()).collect(),
            hasher: RandomState::new(),
            loans: AtomicU64::new(0),
            restart_until_ns: AtomicU64::new(u64::MAX),
        }
    }
}

impl RecentTable {
    pub fn used_bytes(&self) -> usize {
        self.node.used_bytes.load(Relaxed)
    }

    pub fn restart_until(&self) -> Timestamp {
        Timestamp::from_nanoseconds(self.restart_until_ns.load(Relaxed))
    }

    /// 0 means that no restart has lost messages.
    pub fn set_restart_until(&self, until: Timestamp) {
        self.restart_until_ns.store(until.nanoseconds, Relaxed);
    }

    pub fn accounts(&self) -> Vec<Arc<RegistryAccount>> {
        self.accounts.read().values().cloned().collect()
    }

    /// The account of a registry, which starts with `first` if it is new.
    pub fn account(&self, registry: &RegistryId, first: AdoptedPolicy) -> Arc<RegistryAccount> {
        if let Some(account) = self.accounts.read().get(registry) {
            return Arc::clone(account);
        }
        let new = || Arc::new(RegistryAccount::new(registry.clone(), &self.node, first));
        Arc::clone(self.accounts.write().entry(registry.clone()).or_insert_with(new))
    }

    /// The account of a registry, which adopts the policy of the catalog at `index` unless it knows a later one.
    pub fn current_account(
        &self,
        registry: &RegistryId,
        (policy, index): (RecentPolicy, u64),
        now: Timestamp,
    ) -> Arc<RegistryAccount> {
        let account = self.account(registry, AdoptedPolicy { policy, off_until: policy.since, index });
        account.adopt(policy, index, now);
        account
    }

    /// `None` unless `id` is that of a device other than an application.
    pub fn owner(&self, catalog: &Catalog, id: &str, now: Timestamp) -> Option<ListOwner> {
        let device = catalog.device(id).filter(|device| !device.device_type.is_application())?;
        let policy = catalog.registry(device.registry_id.as_str())?.attributes.sessions.recent_messages;
        let account = self.current_account(&device.registry_id, (policy, catalog.applied_index()), now);
        Some(ListOwner { device: device.id.clone(), created_at: device.created_at, account })
    }

    pub(super) fn stripe(&self, device: &DeviceId) -> MutexGuard<'_, Stripe> {
        self.stripes[self.hasher.hash_one(device) as usize % STRIPES].lock()
    }

    /// Calls `act` with the device's entry, which is created if necessary. Without room for one, the device's messages
    /// up to `until` count as lost.
    fn with_entry<T>(
        &self,
        owner: &ListOwner,
        until: Timestamp,
        act: impl FnOnce(&mut TableEntry, RecentPolicy) -> Option<T>,
    ) -> Option<T> {
        let mut stripe = self.stripe(&owner.device);
        let policy = Some(owner.account.adopted().policy).filter(|it| it.kept != KeptMessages::None)?;
        if let Some(entry) = stripe.get_mut(&owner.device).filter(|it| it.belongs_to(owner, policy.since)) {
            return act(entry, policy);
        }
        stripe.remove(&owner.device);
        if !owner.account.try_charge(ENTRY_BYTES) {
            owner.account.note_loss(until);
            return None;
        }
        let entry = stripe.entry(owner.device.clone()).or_insert(TableEntry::new(owner, policy.since));
        // From now on, the list itself knows what the device loses.
        entry.list.note_loss(owner.account.lost_until());
        act(entry, policy)
    }

    /// Records a message that was published on behalf of a device.
    pub fn add(&self, owner: &ListOwner, message: RecentMessage<'_>) {
        self.with_entry(owner, message.at, |entry, _| {
            entry.list.push(MessageDirection::In, message);
            Some(())
        });
    }

    /// Lends a device's list. If that fails, the connection's messages up to `retry_at` count as lost.
    pub(super) fn lend(
        &self,
        owner: &ListOwner,
        connection: SessionId,
        retry_at: Timestamp,
    ) -> Option<LentList> {
        self.with_entry(owner, retry_at, |entry, policy| {
            if entry.loans.len() == CONNECTIONS_MAX {
                entry.list.note_loss(retry_at);
                return None;
            }
            let loan = ListLoan { connection, number: self.loans.fetch_add(1, Relaxed) };
            entry.loans.reserve_exact(1);
            entry.loans.push(loan);
            Some(LentList { loan, policy, list: entry.list.take() })
        })
    }

    /// Takes back a list. It is dropped if the table has erased or evicted the device's entry meanwhile.
    pub(super) fn take_back(&self, owner: &ListOwner, lent: LentList, now: Timestamp) {
        let mut stripe = self.stripe(&owner.device);
        let entry = stripe.get_mut(&owner.device).filter(|it| it.belongs_to(owner, lent.policy.since));
        let Some(entry) = entry else { return };
        let Some(position) = entry.loans.iter().position(|loan| *loan == lent.loan) else {
            return entry.list.note_loss(now);
        };
        entry.loans.swap_remove(position);
        entry.loans.shrink_to_fit();
        entry.list.absorb(lent.list);
        entry.list.trim();
    }

    /// A copy of what the table has of a device, for a reader whose catalog has a policy with this `since`.
    pub fn read(&self, owner: &ListOwner, since: Timestamp, now: Timestamp) -> TableReading {
        let stripe = self.stripe(&owner.device);
        let AdoptedPolicy { policy, off_until, .. } = owner.account.adopted();
        let is_agreed = policy.since == since && policy.kept != KeptMessages::None;
        let entry = stripe.get(&owner.device).filter(|it| is_agreed && it.belongs_to(owner, since));
        let gaps = [
            RecentEntry::gap(GapCause::Off, if is_agreed { off_until } else { now }),
            RecentEntry::gap(GapCause::Restart, self.restart_until()),
            RecentEntry::gap(GapCause::Memory, owner.account.lost_until()).filter(|_| entry.is_none()),
        ];
        let (rings, loans) = entry.map(|it| (it.list.rings().clone(), it.loans.clone())).unwrap_or_default();
        TableReading { rings, loans, gaps: gaps.into_iter().flatten().collect() }
    }

    /// Visits every list that its registry's setting allows, until `visit` fails. Returns whether no list is lent.
    ///
    /// # Errors
    /// That of `visit`.
    pub fn try_for_each<E>(
        &self,
        mut visit: impl FnMut(&ListOwner, &RingPair) -> Result<(), E>,
    ) -> Result<bool, E> {
        let mut is_complete = true;
        for stripe in &self.stripes {
            for (device, entry) in stripe.lock().iter().filter(|(_, entry)| entry.is_allowed()) {
                let account = Arc::clone(&entry.list.account);
                visit(
                    &ListOwner { device: device.clone(), created_at: entry.created_at, account },
                    entry.list.rings(),
                )?;
                is_complete &= entry.loans.is_empty();
            }
        }
        Ok(is_complete)
    }

    /// Puts back one direction of a saved list. It ignores the budget, because only a division knows what to drop.
    pub fn restore(&self, owner: &ListOwner, direction: MessageDirection, entries: &[RecentEntry<'_>]) {
        let new = || {
            owner.account.charge(ENTRY_BYTES);
            TableEntry::new(owner, owner.account.adopted().policy.since)
        };
        self.stripe(&owner.device)
            .entry(owner.device.clone())
            .or_insert_with(new)
            .list
            .restore(direction, entries);
    }

    /// Forgets everything that was restored.
    pub fn clear(&self) {
        self.stripes.iter().for_each(|stripe| *stripe.lock() = Stripe::new());
        self.accounts.write().clear();
    }
}

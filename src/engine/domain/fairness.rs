//! The rule by which folders, registries and brokers share a limited resource.
//!
//! A user may grow only while the free part of the resource is at least an eighth of what that user holds. This is a
//! dynamic threshold, as in the shared buffers of network switches. The largest user is rejected first, the remainder
//! stays available to smaller users, and no share has to be configured.

use std::collections::BTreeMap;

use imbl::OrdMap;

use super::amount;
use super::id::FolderId;
use super::principal::SpaceId;

/// A user must leave one unit free for this many units that it holds.
pub const HELD_PER_FREE: u64 = 8;

/// A small update adds at most this many bytes to a stored message.
const SMALL_UPDATE_GROWTH_BYTES_MAX: u64 = 1024;
/// A small update leaves a stored message of at most this size, so that repeated updates cannot grow without limit.
const SMALL_UPDATE_BYTES_MAX: u64 = 32 * 1024;

/// Whether replacing a stored message of `old_bytes` with one of `new_bytes` is exempt from the rule. The size of a
/// device's state varies with its values, and the device cannot react to a rejection.
pub fn is_small_update(old_bytes: u64, new_bytes: u64) -> bool {
    new_bytes <= SMALL_UPDATE_BYTES_MAX.min(old_bytes + SMALL_UPDATE_GROWTH_BYTES_MAX)
}

/// A resource that all folders of a cluster draw from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum SharedResource {
    /// Bytes of retained messages, states and configs.
    StoredBytes,
    /// Bytes in the queues of persistent sessions, shared subscriptions and outputs.
    QueueBytes,
    /// Bytes of pending commands.
    CommandBytes,
    Outputs,
    /// Connected clients.
    Connections,
    /// Persistent sessions, whether connected or offline.
    PersistentSessions,
}

impl SharedResource {
    /// All resources, in declaration order.
    pub const ALL: [Self; 6] = [
        Self::StoredBytes,
        Self::QueueBytes,
        Self::CommandBytes,
        Self::Outputs,
        Self::Connections,
        Self::PersistentSessions,
    ];

    /// The name in the API, in metrics and on disk.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::StoredBytes => "stored_bytes",
            Self::QueueBytes => "queue_bytes",
            Self::CommandBytes => "command_bytes",
            Self::Outputs => "outputs",
            Self::Connections => "connections",
            Self::PersistentSessions => "persistent_sessions",
        }
    }

    /// The inverse of [`Self::as_str`].
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|resource| resource.as_str() == name)
    }

    /// The name in sentences.
    pub fn noun(self) -> &'static str {
        match self {
            Self::StoredBytes => "stored messages",
            Self::QueueBytes => "queued messages",
            Self::CommandBytes => "pending commands",
            Self::Outputs => "outputs",
            Self::Connections => "connections",
            Self::PersistentSessions => "persistent sessions",
        }
    }

    /// Formats an amount of this resource for people.
    pub fn format(self, value: u64) -> String {
        match self {
            Self::StoredBytes | Self::QueueBytes | Self::CommandBytes => amount::rounded_bytes(value),
            Self::Outputs | Self::Connections | Self::PersistentSessions => value.to_string(),
        }
    }
}

/// The quotas of one folder. A resource without an entry has no quota.
pub type FolderQuotas = BTreeMap<SharedResource, u64>;

/// Changes to the quotas of one folder. `None` removes a quota.
pub type QuotaChanges = BTreeMap<SharedResource, Option<u64>>;

/// How much of a resource a registry or broker holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Holding {
    /// Held by the registry or broker.
    pub space: u64,
    /// Held by its whole folder.
    pub folder: u64,
}

impl Holding {
    /// The holding after the registry or broker has taken `growth` more.
    #[must_use]
    pub fn plus(self, growth: u64) -> Self {
        Self { space: self.space + growth, folder: self.folder + growth }
    }
}

/// Which other topic spaces compete with a registry or broker for a resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Competitors {
    /// Whether the same folder has another registry or broker.
    pub in_folder: bool,
    /// Whether another folder has a registry or broker.
    pub in_other_folders: bool,
}

impl Competitors {
    /// Whether the cluster has any other registry or broker.
    pub fn exist(self) -> bool {
        self.in_folder || self.in_other_folders
    }

    /// How much of the resource the holder must leave free. The two levels add up, so a registry is rejected before the
    /// rest of its folder, and a folder gains nothing by spreading its use over many registries.
    pub fn reserve(self, holding: Holding) -> u64 {
        let for_folder = if self.in_folder { holding.space } else { 0 };
        let for_other_folders = if self.in_other_folders { holding.folder } else { 0 };
        for_folder.saturating_add(for_other_folders) / HELD_PER_FREE
    }
}

/// Whether the rule can reject any user at this total usage. If not, the caller can skip looking up individual usage.
pub fn is_contended(used: u64, limit: u64) -> bool {
    let everyone = Competitors { in_folder: true, in_other_folders: true };
    limit.saturating_sub(used) < everyone.reserve(Holding { space: used, folder: used })
}

/// The use of one resource by registry or broker, by folder and in total. Clones are cheap.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct UsageLedger {
    by_space: OrdMap<SpaceId, u64>,
    by_folder: OrdMap<FolderId, u64>,
    total: u64,
}

impl UsageLedger {
    /// Adds to the use of a space.
    pub fn add(&mut self, folder: &FolderId, space: &SpaceId, amount: u64) {
        self.replace(folder, space, 0, amount);
    }

    /// Changes the use of a space by the difference between `before` and `after`.
    pub fn replace(&mut self, folder: &FolderId, space: &SpaceId, before: u64, after: u64) {
        if before != after {
            replace_in(&mut self.by_space, space, before, after);
            replace_in(&mut self.by_folder, folder, before, after);
            self.total = self.total + after - before;
        }
    }

    /// The use of one space.
    pub fn of_space(&self, space: &SpaceId) -> u64 {
        self.by_space.get(space).copied().unwrap_or_default()
    }

    /// The use of one folder.
    pub fn of_folder(&self, folder: &FolderId) -> u64 {
        self.by_folder.get(folder).copied().unwrap_or_default()
    }

    /// The use of a space and of its folder.
    pub fn holding(&self, folder: &FolderId, space: &SpaceId) -> Holding {
        Holding { space: self.of_space(space), folder: self.of_folder(folder) }
    }

    /// The use of all spaces together.
    pub fn total(&self) -> u64 {
        self.total
    }

    /// The spaces that use anything, by ID.
    pub fn spaces(&self) -> impl Iterator<Item = (&SpaceId, u64)> {
        self.by_space.iter().map(|(space, amount)| (space, *amount))
    }

    /// The folders that use anything, by ID.
    pub fn folders(&self) -> impl Iterator<Item = (&FolderId, u64)> {
        self.by_folder.iter().map(|(folder, amount)| (folder, *amount))
    }
}

/// Entries of zero are removed, so that equal use gives equal ledgers.
fn replace_in<Key: Ord + Clone>(amounts: &mut OrdMap<Key, u64>, key: &Key, before: u64, after: u64) {
    match amounts.get_mut(key) {
        Some(amount) if *amount + after > before => *amount = *amount + after - before,
        Some(_) => _ = amounts.remove(key),
        None => _ = amounts.insert(key.clone(), after - before),
    }
}

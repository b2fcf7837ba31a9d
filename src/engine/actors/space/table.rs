//! The topic spaces in use on this node.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::RwLock;

use crate::actors::address::own_node::OwnNode;
use crate::actors::space::Space;
use crate::actors::space::changes::ChangeTable;
use crate::actors::space::seen::SeenMessages;
use crate::actors::space::shared_subscriptions::LiveSharedSubscriptions;
use crate::actors::space::waits::MemoryWaits;
use crate::actors::store_pacing::StorePacing;
use crate::domain::catalog::PendingWill;
use crate::domain::principal::SpaceId;
use crate::domain::session::ClientName;

/// The number of hash buckets in `last_wills`. A collision only makes a CONNECT wait briefly for another client's will.
const WILL_BUCKETS: usize = 1024;

/// All topic spaces. A space is created when a session on any node first uses it, and is removed after its registry or
/// broker is deleted; an unused one costs about 1 kB. Spaces outlive their actors, so a panic loses no subscriptions,
/// and the replacement actor continues with the same space.
pub struct Spaces {
    /// The shared subscriptions of all spaces.
    pub groups: Arc<LiveSharedSubscriptions>,
    /// Backpressure for publishers of stored messages.
    pub store_pacing: Arc<StorePacing>,
    /// Deduplicates persistent sessions' QoS 2 messages for this node's subscribers.
    pub seen: SeenMessages,
    /// As `seen`, for the messages that this node assigns to shared subscriptions without queues.
    pub assigned: SeenMessages,
    /// The connection limit of this node, which the spaces share. Set when the listeners open.
    pub connections_max: OnceLock<u64>,
    pub memory_waits: MemoryWaits,
    /// The routes computed for links and stored messages. Each shard counts those of its own publishers.
    pub route_misses: AtomicU64,
    changes: Arc<ChangeTable>,
    own_node: OwnNode,
    /// Index of the last entry that ended a session whose connection may still be there.
    last_end: AtomicU64,
    /// By hash of the client, the index of the last entry that published a will.
    last_wills: Box<[AtomicU64]>,
    /// The names epoch of a new space. It exceeds that of every removed space, whose routes may still be cached.
    first_names_epoch: AtomicU64,
    by_id: RwLock<HashMap<SpaceId, Arc<Space>>>,
}

impl Spaces {
    pub fn new(own_node: OwnNode, changes: ChangeTable) -> Self {
        let last_wills = (0..WILL_BUCKETS).map(|_| AtomicU64::new(0)).collect();
        let (groups, seen, assigned) = Default::default();
        Self {
            groups,
            store_pacing: Arc::default(),
            seen,
            assigned,
            connections_max: OnceLock::new(),
            memory_waits: MemoryWaits::default(),
            route_misses: AtomicU64::new(0),
            changes: Arc::new(changes),
            own_node,
            last_end: AtomicU64::new(0),
            last_wills,
            first_names_epoch: AtomicU64::new(0),
            by_id: RwLock::default(),
        }
    }

    /// This node's ID, once it is assigned.
    pub fn own_node(&self) -> Option<u32> {
        self.own_node.get()
    }

    /// Records a Raft entry that has ended a session whose connection may still be open. For the observer only.
    pub fn note_end(&self, index: u64) {
        self.last_end.fetch_max(index, Ordering::AcqRel);
    }

    /// The highest index passed to [`Self::note_end`], or 0.
    pub fn last_end(&self) -> u64 {
        self.last_end.load(Ordering::Acquire)
    }

    /// Records a Raft entry that has published a last will, under the will's client and under its topic. `None` stands
    /// for any will. For the observer only.
    pub fn note_will(&self, will: Option<&PendingWill>, index: u64) {
        let note = |bucket: &AtomicU64| bucket.store(index, Ordering::Release);
        match will {
            Some(will) => [self.will_bucket(&will.client()), self.will_bucket(&will.topic_hash())]
                .into_iter()
                .for_each(note),
            None => self.last_wills.iter().for_each(note),
        }
    }

    /// An upper bound for the index of the last applied entry that published the client's will; 0 if there is none.
    pub fn last_will(&self, client: &ClientName) -> u64 {
        self.will_bucket(client).load(Ordering::Acquire)
    }

    /// As [`Self::last_will`], for the wills with the username and topic of `own`.
    pub fn last_will_on_topic_of(&self, own: &PendingWill) -> u64 {
        self.will_bucket(&own.topic_hash()).load(Ordering::Acquire)
    }

    fn will_bucket(&self, key: &impl Hash) -> &AtomicU64 {
        &self.last_wills[BuildHasherDefault::<DefaultHasher>::default().hash_one(key) as usize % WILL_BUCKETS]
    }

    /// The space with this ID, made if it is not in use yet.
    pub fn space(&self, id: &SpaceId) -> Arc<Space> {
        if let Some(space) = self.find(id) {
            return space;
        }
        let mut spaces = self.by_id.write();
        let made = || {
            let (groups, changes) = (Arc::clone(&self.groups), Arc::clone(&self.changes));
            let space = Space::new(id.clone(), self.own_node.clone(), groups, changes);
            space.names_epoch.store(self.first_names_epoch.load(Ordering::Relaxed), Ordering::Release);
            Arc::new(space)
        };
        Arc::clone(spaces.entry(id.clone()).or_insert_with(made))
    }

    /// Removes a space unless something else still refers to it, so that an ID never has two spaces at once.
    pub fn remove_unused(&self, id: &SpaceId) {
        let mut spaces = self.by_id.write();
        if let Some(space) = spaces.get(id).filter(|space| Arc::strong_count(space) == 1) {
            self.first_names_epoch.fetch_max(space.epochs().names + 1, Ordering::Relaxed);
            spaces.remove(id);
        }
    }

    /// The space with this ID, if it is in use.
    pub fn find(&self, id: &SpaceId) -> Option<Arc<Space>> {
        self.by_id.read().get(id).cloned()
    }

    /// All spaces in use.
    pub fn all(&self) -> Vec<Arc<Space>> {
        self.by_id.read().values().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::domain::id::BrokerId;

    #[test]
    fn a_reused_id_never_matches_the_cached_routes_of_a_removed_space() {
        let (spaces, id) = (
            Spaces::new(OwnNode::default(), ChangeTable::default()),
            SpaceId::Broker(BrokerId::new("broker")),
        );
        let space = spaces.space(&id);
        space.names_changed();
        let epochs = space.epochs();
        spaces.remove_unused(&id);
        assert!(spaces.find(&id).is_some(), "the space is still in use");
        drop(space);
        spaces.remove_unused(&id);
        assert!(spaces.find(&id).is_none());
        assert!(spaces.space(&id).epochs().names > epochs.names);
    }
}

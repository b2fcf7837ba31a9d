//! The topic spaces in use on this node.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::RwLock;

use crate::actors::address::own_node::OwnNode;
use crate::actors::space::Space;
use crate::domain::principal::SpaceId;

/// The spaces. They are made when they are first used, by a session on any node, and stay: one without sessions costs
/// about a kilobyte. They do not depend on their actors: an actor that ends because of a bug takes no subscription with
/// it, and its successor goes on with the same space.
pub struct Spaces {
    own_node: OwnNode,
    /// Index of the last entry that ended a session whose connection may still be there.
    last_end: AtomicU64,
    by_id: RwLock<HashMap<SpaceId, Arc<Space>>>,
}

impl Spaces {
    /// None yet, on node `own_node`.
    pub fn new(own_node: OwnNode) -> Self {
        Self { own_node, last_end: AtomicU64::new(0), by_id: RwLock::default() }
    }

    /// An entry has ended a session that its connection did not close itself. For the observer only.
    pub fn note_end(&self, index: u64) {
        self.last_end.fetch_max(index, Ordering::AcqRel);
    }

    /// The last entry that did so, of those that are applied here; 0 if none.
    pub fn last_end(&self) -> u64 {
        self.last_end.load(Ordering::Acquire)
    }

    /// The space with this id, made if it is not in use yet.
    pub fn space(&self, id: &SpaceId) -> Arc<Space> {
        if let Some(space) = self.find(id) {
            return space;
        }
        let mut spaces = self.by_id.write();
        let made = || Arc::new(Space::new(id.clone(), self.own_node.clone()));
        Arc::clone(spaces.entry(id.clone()).or_insert_with(made))
    }

    /// The space with this id, if it is in use.
    pub fn find(&self, id: &SpaceId) -> Option<Arc<Space>> {
        self.by_id.read().get(id).cloned()
    }

    /// All spaces in use.
    pub fn all(&self) -> Vec<Arc<Space>> {
        self.by_id.read().values().cloned().collect()
    }
}

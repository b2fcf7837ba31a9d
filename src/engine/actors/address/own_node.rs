//! This node's ID in the cluster.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

/// This node's Raft ID, shared by all clones. Until a node has joined its cluster, it has no ID and no sessions.
#[derive(Debug, Clone, Default)]
pub struct OwnNode {
    /// 0 until the ID is assigned.
    id: Arc<AtomicU32>,
}

impl OwnNode {
    /// The ID, once it is assigned. It never changes afterwards.
    pub fn get(&self) -> Option<u32> {
        Some(self.id.load(Ordering::Acquire)).filter(|id| *id != 0)
    }

    pub fn set(&self, id: u32) {
        self.id.store(id, Ordering::Release);
    }
}

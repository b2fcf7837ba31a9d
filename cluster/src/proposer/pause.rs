//! Briefly pauses proposals during a leadership transfer.

use std::sync::Arc;

use tokio::sync::{OwnedRwLockWriteGuard, RwLock, RwLockReadGuard};

/// A gate that proposals pass before they reach the Raft core. Clones share the gate.
#[derive(Debug, Clone, Default)]
pub(crate) struct Pause {
    gate: Arc<RwLock<()>>,
}

/// Proposals are paused until this guard is dropped.
pub(crate) type Paused = OwnedRwLockWriteGuard<()>;

impl Pause {
    /// Waits until proposals are allowed. Hold the guard only until the command has been handed to the Raft core.
    pub(crate) async fn pass(&self) -> RwLockReadGuard<'_, ()> {
        self.gate.read().await
    }

    /// Pauses proposals until the returned guard is dropped.
    pub(crate) async fn hold(&self) -> Paused {
        Arc::clone(&self.gate).write_owned().await
    }
}

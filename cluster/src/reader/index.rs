//! The leader's side of ReadIndex: finds a log index that covers every acknowledged write.
//!
//! The leader records the index first. A quorum then confirms its leadership, which shows that no newer leader had
//! committed anything at that time.

use std::sync::Arc;
use std::time::Duration;

use openraft::errors::{LinearizableReadError, RaftError};
use openraft::{LinearizerOption, ReadPolicy};
use parking_lot::Mutex;

use super::shared_call::SharedCall;
use crate::entries::raft::Raft;

/// The timeout for a quorum's confirmation, which may have to wait for an fsync.
const CONFIRM_MAX: Duration = Duration::from_millis(500);

/// Why a ReadIndex request failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum NoIndex {
    #[error("this node is not the leader")]
    NotLeader,
    #[error("no quorum confirms that this node leads")]
    NoQuorum,
}

/// Provides the index to apply before a linearizable read. Concurrent callers share one round of confirmations, and
/// clones share their state.
#[derive(Clone)]
pub(crate) struct ReadIndex {
    core: Arc<Mutex<Option<Raft>>>,
    proofs: SharedCall<Result<u64, NoIndex>>,
}

impl ReadIndex {
    /// Starts without a Raft core. Must be called on the runtime of the node.
    pub(crate) fn new() -> ReadIndex {
        let core: Arc<Mutex<Option<Raft>>> = Arc::default();
        let of_proofs = Arc::clone(&core);
        let proofs = SharedCall::new(move || {
            let raft = of_proofs.lock().clone();
            Box::pin(async move { confirmed_index(&raft.ok_or(NoIndex::NotLeader)?).await })
        });
        ReadIndex { core, proofs }
    }

    /// Attaches a running Raft core.
    pub(crate) fn begin(&self, raft: &Raft) {
        *self.core.lock() = Some(raft.clone());
    }

    /// Detaches the Raft core.
    pub(crate) fn end(&self) {
        *self.core.lock() = None;
    }

    /// Returns an index that covers every write acknowledged before this call.
    pub(crate) async fn get(&self) -> Result<u64, NoIndex> {
        self.proofs.ask().await.unwrap_or(Err(NoIndex::NotLeader))
    }
}

/// The commit index, or the leader's first entry until that is committed.
async fn confirmed_index(raft: &Raft) -> Result<u64, NoIndex> {
    // Never a lease read: the core's lease does not expire.
    let option = LinearizerOption::from(ReadPolicy::ReadIndex).with_wait_timeout(CONFIRM_MAX);
    match raft.get_read_log_id(option).await {
        Ok((read, _applied)) => Ok(read.index()),
        Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_))) => Err(NoIndex::NoQuorum),
        Err(_) => Err(NoIndex::NotLeader),
    }
}

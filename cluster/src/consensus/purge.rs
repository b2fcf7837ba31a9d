//! Purges the log even if a follower still needs the entries.
//!
//! openraft postpones a purge until every follower has received the entries or its append has failed. A follower that
//! is slower than the leader, or does not respond, would let the leader's disk fill up. Its append is therefore failed
//! here, and it gets a snapshot instead.

use std::time::Duration;

use openraft::async_runtime::WatchReceiver as _;
use openraft::raft::AppendEntriesRequest;
use openraft::storage::RaftStateMachine;
use openraft::{LogIdOptionExt as _, Raft};
use tokio::sync::watch;

use crate::entries::raft::RaftTypes;

/// How long an append that is already in flight may delay a purge.
const GRACE: Duration = Duration::from_secs(1);

/// The first index that one Raft core has not been asked to purge. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct LogPurges(watch::Sender<u64>);

impl LogPurges {
    /// Purges the entries up to `index`, as far as the core's snapshot covers them.
    pub(crate) async fn request<Types: RaftTypes>(
        &self,
        raft: &Raft<Types, impl RaftStateMachine<Types>>,
        index: u64,
    ) {
        // The core must accept the whole purge, or it would keep retrying appends that always fail.
        let Some(covered) = raft.metrics().borrow_watched().snapshot else { return };
        let index = index.min(covered.index);
        if raft.trigger().purge_log(index).await.is_ok() {
            self.0.send_modify(|kept| *kept = (index + 1).max(*kept));
        }
    }

    /// Runs the `call` that sends `request`. Returns `None` if its entries are to be purged.
    pub(crate) async fn unless_purged<Types: RaftTypes, T>(
        &self,
        request: &AppendEntriesRequest<Types>,
        call: impl Future<Output = T>,
    ) -> Option<T> {
        let first = if request.entries.is_empty() { u64::MAX } else { request.prev_log_id.next_index() };
        if *self.0.borrow() > first {
            return None;
        }
        let purged = async {
            // The sender lives in `self`, so this cannot fail.
            drop(self.0.subscribe().wait_for(|kept| *kept > first).await);
            tokio::time::sleep(GRACE).await;
        };
        tokio::select! {
            biased;
            result = call => Some(result),
            () = purged => None,
        }
    }
}

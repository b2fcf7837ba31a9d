//! The leader's side of ReadIndex: finds a log index that covers every acknowledged write.
//!
//! The leader records the index first. A quorum then confirms its leadership, which shows that no newer leader had
//! committed anything at that time. openraft's own implementation is not used, because its index misses earlier commits
//! when a restarted leader resumes its term. It also logs every unreachable voter on every read.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use openraft::ServerState;
use parking_lot::Mutex;
use rookery_proto::rookery::cluster::v1::AppendEntriesRequest;
use rookery_proto::rookery::cluster::v1::raft_client::RaftClient;
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::shared_call::SharedCall;
use crate::entries::convert::{self, AppendResponse};
use crate::entries::raft::{LogId, Raft, Vote};
use crate::storage::log_store::LogStore;
use crate::transport::{Channels, Purpose};

/// The timeout for a voter's confirmation, which may have to wait for an fsync.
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
    core: Arc<Mutex<Option<Core>>>,
    proofs: SharedCall<Result<u64, NoIndex>>,
}

/// The Raft core of this node.
#[derive(Clone)]
struct Core {
    raft: Raft,
    log: LogStore,
    node_id: u64,
    /// The last log ID when the core started.
    begun_with: Option<LogId>,
}

impl ReadIndex {
    /// Starts without a Raft core. Must be called on the runtime of the node.
    pub(crate) fn new(channels: Channels) -> ReadIndex {
        let core: Arc<Mutex<Option<Core>>> = Arc::default();
        let (of_proofs, silent) = (Arc::clone(&core), Arc::default());
        let proofs = SharedCall::new(move || {
            let core = of_proofs.lock().clone();
            let voters = ConfirmingVoters { channels: channels.clone(), silent: Arc::clone(&silent) };
            Box::pin(async move { core.ok_or(NoIndex::NotLeader)?.prove(&voters).await })
        });
        ReadIndex { core, proofs }
    }

    /// Attaches a running Raft core.
    pub(crate) fn begin(&self, raft: &Raft, log: &LogStore, node_id: u64) {
        let core = Core { raft: raft.clone(), log: log.clone(), node_id, begun_with: log.last() };
        *self.core.lock() = Some(core);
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

impl Core {
    async fn prove(&self, voters: &ConfirmingVoters) -> Result<u64, NoIndex> {
        let node_id = self.node_id;
        let seen = self.raft.with_raft_state(move |state| {
            let vote = *state.vote_ref();
            let leads = state.server_state == ServerState::Leader
                && vote.committed
                && vote.leader_id.node_id == node_id;
            let membership = state.membership_state.effective().membership().clone();
            leads.then(|| (vote, state.local_committed().copied(), membership.get_joint_config().clone()))
        });
        let (vote, committed, sets) = seen.await.ok().flatten().ok_or(NoIndex::NotLeader)?;
        let index = read_index(&vote, committed, self.begun_with, self.log.last());
        match voters.follow(&vote, &sets).await {
            true => Ok(index),
            false => Err(NoIndex::NoQuorum),
        }
    }
}

/// An index that covers all committed entries, assuming that `vote` names the current leader.
fn read_index(vote: &Vote, committed: Option<LogId>, begun_with: Option<LogId>, last: Option<LogId>) -> u64 {
    let is_own = |id: &LogId| id.leader_id == vote.leader_id;
    let index = match committed.filter(is_own) {
        // The commit index is exact, except that it may miss entries that this leader committed before a restart.
        Some(committed) => begun_with.filter(is_own).max(Some(committed)),
        // A new leader does not know the commit index yet, but its log contains all committed entries.
        None => last,
    };
    index.map_or(0, |id| id.index)
}

/// Asks the other voters to confirm this node's leadership.
struct ConfirmingVoters {
    channels: Channels,
    /// Voters with a request in flight. They are skipped, so that requests to a slow voter do not pile up.
    silent: Arc<Mutex<BTreeSet<u64>>>,
}

impl ConfirmingVoters {
    /// Whether a quorum of each of `sets` follows the leader of `vote`, the leader included.
    async fn follow(&self, vote: &Vote, sets: &[BTreeSet<u64>]) -> bool {
        let own_id = vote.leader_id.node_id;
        let others: BTreeSet<u64> = sets.iter().flatten().copied().filter(|voter| *voter != own_id).collect();
        let (confirmed, mut confirmations) = mpsc::channel(others.len().max(1));
        for voter in others {
            if self.silent.lock().insert(voter) {
                let (channels, silent) = (self.channels.clone(), Arc::clone(&self.silent));
                let (vote, confirmed) = (*vote, confirmed.clone());
                // A separate task, so that a call whose result is no longer needed is not cancelled: a few
                // cancellations would close the connection.
                tokio::spawn(async move {
                    let follows = timeout(CONFIRM_MAX, confirm(&channels, voter, &vote)).await;
                    silent.lock().remove(&voter);
                    if follows == Ok(true) {
                        // The receiver is gone if a quorum has already confirmed.
                        let _enough = confirmed.send(voter).await;
                    }
                });
            }
        }
        drop(confirmed);
        let mut following = BTreeSet::from([own_id]);
        loop {
            let is_quorum = |set: &BTreeSet<u64>| set.intersection(&following).count() > set.len() / 2;
            if sets.iter().all(is_quorum) {
                return true;
            }
            match confirmations.recv().await {
                Some(voter) => following.insert(voter),
                None => return false,
            };
        }
    }
}

/// Sends a heartbeat, and returns whether the voter responded without a higher vote.
async fn confirm(channels: &Channels, voter: u64, vote: &Vote) -> bool {
    let Ok(channel) = channels.channel(voter, Purpose::Raft) else { return false };
    let heartbeat =
        AppendEntriesRequest { vote: Some(convert::vote_message(vote)), ..AppendEntriesRequest::default() };
    let answered = RaftClient::new(channel).append_entries(heartbeat).await;
    let answer = answered.ok().and_then(|answer| convert::append_response(answer.into_inner()).ok());
    answer.is_some_and(|answer| !matches!(answer, AppendResponse::HigherVote(_)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(term: u64, index: u64) -> Option<LogId> {
        Some(LogId::new(Vote::new(term, 1).leader_id, index))
    }

    #[test]
    fn a_leader_knows_what_it_has_committed() {
        let vote = Vote::new_committed(5, 1);
        assert_eq!(read_index(&vote, id(5, 20), id(4, 90), id(5, 25)), 20);
    }

    #[test]
    fn a_new_leader_takes_its_whole_log_until_it_has_committed_an_entry() {
        let vote = Vote::new_committed(5, 1);
        assert_eq!(read_index(&vote, id(4, 10), id(3, 5), id(5, 20)), 20);
        assert_eq!(read_index(&vote, None, None, id(5, 0)), 0);
    }

    #[test]
    fn a_restarted_leader_takes_all_that_it_may_have_committed_before() {
        // The commit index is persisted lazily, so after a restart it may be lower than on the followers.
        let vote = Vote::new_committed(5, 1);
        assert_eq!(read_index(&vote, id(5, 12), id(5, 18), id(5, 18)), 18);
        assert_eq!(read_index(&vote, id(5, 19), id(5, 18), id(5, 20)), 19);
    }
}

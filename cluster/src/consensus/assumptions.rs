//! Behaviour of openraft that we rely on although its API does not promise it, and the operations built on it. Messages
//! from other nodes reach a core only through [`append`], [`vote`] and [`install_snapshot`].
//!
//! Check each row before upgrading the library. The tests are in `partitions/openraft_tests.rs`.
//!
//! | Assumption | Used for |
//! | --- | --- |
//! | A vote request in term 0 returns the current vote and changes nothing | pre-vote |
//! | A vote request that names the current vote as a transfer overrides the leader lease | [`adopt`], [`vote`] |
//! | A higher node ID wins within a term | [`NOBODY`], leases |
//! | A vote counts however late it arrives | elections on slow disks |
//! | Once a quorum has responded, a leader accepts writes for `election_timeout_max` | idle partitions, slow links |
//! | Success of an empty append commits nothing | not sending such appends |
//! | A failed append lets a postponed purge proceed | [`super::purge`] |
//!
//! The functions return `None` if the core has stopped.

use openraft::async_runtime::WatchReceiver as _;
use openraft::raft::{AppendEntriesRequest, VoteRequest, VoteResponse};
use openraft::storage::RaftStateMachine;
use openraft::type_config::alias::SnapshotOf;
use openraft::{Instant as _, Raft, RaftState};
use tokio::sync::oneshot;

use super::leader_contact::LEADER_TIMEOUT;
use crate::entries::convert::AppendResponse;
use crate::entries::raft::{LeaderId, LogId, RaftTypes, Vote};

/// A Raft ID that no node or replica has. A vote for it ends earlier terms, and any candidate of its term overrides it.
pub(crate) const NOBODY: u64 = 0;

/// Why a snapshot was not passed to the Raft core.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SnapshotRefusal {
    #[error("the sender of the snapshot is not a leader, or was deposed while it read the snapshot")]
    NotOfLeader,
    #[error("the snapshot conflicts with entries that are committed on this node")]
    Diverged,
    #[error("the Raft core has stopped")]
    Stopped,
}

/// Like `Raft::with_raft_state`, which logs an error if its caller is cancelled.
async fn read_state<Types: RaftTypes, T: Send + 'static>(
    raft: &Raft<Types, impl RaftStateMachine<Types>>,
    read: impl FnOnce(&RaftState<Types>) -> T + Send + 'static,
) -> Option<T> {
    let (sender, result) = oneshot::channel();
    raft.external_request(|state| drop(sender.send(read(state)))).await.ok()?;
    result.await.ok()
}

/// Makes a core abandon its leader and persist an uncommitted vote, whatever its log and the leader's lease. Returns
/// the core's vote, which differs only if it is higher.
pub(crate) async fn adopt<Types: RaftTypes>(
    raft: &Raft<Types, impl RaftStateMachine<Types>>,
    vote: Vote,
) -> Option<Vote> {
    debug_assert!(!vote.is_committed(), "only an append or a snapshot shows that a vote is committed");
    let last_log_id = Some(LogId::new(LeaderId { term: u64::MAX, node_id: u64::MAX }, u64::MAX));
    let mut current = raft.metrics().borrow_watched().vote;
    loop {
        let request = VoteRequest { vote, last_log_id, leadership_transfer_from: Some(current) };
        current = raft.vote(request).await.ok()?.vote;
        if current >= vote {
            return Some(current);
        }
    }
}

/// Moves a core to `term` as a follower, and returns whether that worked. Under a vote for the node itself, openraft
/// would keep the candidate or leader state of an earlier term, and ignore the next [`campaign`].
pub(crate) async fn step_down_to<Types: RaftTypes>(
    raft: &Raft<Types, impl RaftStateMachine<Types>>,
    term: u64,
) -> bool {
    let vote = Vote::new(term, NOBODY);
    adopt(raft, vote).await == Some(vote)
}

/// Handles an append. One with an uncommitted vote only announces that vote, and openraft must not see it.
pub(crate) async fn append<Types: RaftTypes>(
    raft: &Raft<Types, impl RaftStateMachine<Types>>,
    request: AppendEntriesRequest<Types>,
) -> Option<AppendResponse> {
    if request.vote.is_committed() {
        return raft.append_entries(request).await.ok().map(AppendResponse::from);
    }
    let current = adopt(raft, request.vote).await?;
    Some(if current == request.vote { AppendResponse::Conflict } else { AppendResponse::HigherVote(current) })
}

/// Handles a vote request. It is denied for [`LEADER_TIMEOUT`] after this core has heard its leader, or was elected.
pub(crate) async fn vote<Types: RaftTypes>(
    raft: &Raft<Types, impl RaftStateMachine<Types>>,
    request: VoteRequest<Types>,
) -> Option<VoteResponse<Types>> {
    let expired = read_state(raft, |state| {
        let is_expired = state.vote_last_modified().is_none_or(|at| at.elapsed() >= LEADER_TIMEOUT);
        is_expired.then(|| *state.vote_ref())
    });
    raft.vote(VoteRequest { leadership_transfer_from: expired.await?, ..request }).await.ok()
}

/// Handles a snapshot that is already on disk, and returns the core's vote. openraft panics on the refused ones.
pub(crate) async fn install_snapshot<Types: RaftTypes, Machine: RaftStateMachine<Types>>(
    raft: &Raft<Types, Machine>,
    vote: Vote,
    snapshot: SnapshotOf<Types, Machine::SnapshotData>,
) -> Result<Vote, SnapshotRefusal> {
    let last = snapshot.meta.last_log_id;
    if !vote.is_committed() || last.is_some_and(|last| last.leader_id > vote.leader_id) {
        return Err(SnapshotRefusal::NotOfLeader);
    }
    if let Some(last) = last {
        let obstacle = read_state(raft, move |state| first_obstacle(state, last));
        if let Some(index) = obstacle.await.ok_or(SnapshotRefusal::Stopped)?? {
            // The conflict truncates the log.
            let prev_log_id = Some(LogId::new(last.leader_id, index));
            append(
                raft,
                AppendEntriesRequest { vote, prev_log_id, entries: Vec::new(), leader_commit: None },
            )
            .await;
        }
    }
    let response = raft.install_full_snapshot(vote, snapshot).await;
    response.map(|response| response.vote).map_err(|_| SnapshotRefusal::Stopped)
}

/// In a log that is shorter than a snapshot, the first entry of a later leader than the snapshot's `last` entry. Such
/// entries were never committed, but openraft does not truncate them, and fails a debug assertion.
fn first_obstacle<Types: RaftTypes>(
    state: &RaftState<Types>,
    last: LogId,
) -> Result<Option<u64>, SnapshotRefusal> {
    match state.local_committed() {
        Some(committed) if last <= *committed => return Ok(None),
        Some(committed) if last.index <= committed.index => return Err(SnapshotRefusal::Diverged),
        _ => {}
    }
    let Some(end) = state.log_ids.last().filter(|end| end.index < last.index) else { return Ok(None) };
    let is_later = |index: &u64| state.log_ids.get(*index).is_some_and(|id| id.leader_id > last.leader_id);
    Ok((0..=end.index).rev().take_while(is_later).last())
}

/// Starts an election in the next term, unless the core leads.
pub(crate) async fn campaign<Types: RaftTypes>(raft: &Raft<Types, impl RaftStateMachine<Types>>) {
    // The metrics show when the core has stopped.
    let _stopped = raft.trigger().elect(false).await;
}

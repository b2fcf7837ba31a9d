//! Behaviour of openraft 0.9 that we rely on although its API does not promise it, and the operations built on it.
//!
//! Check each row before upgrading the library. The tests are in `partitions/openraft_tests.rs`.
//!
//! | Assumption | Used for | In 0.10 |
//! | --- | --- | --- |
//! | A vote request or append in term 0 returns the current vote and changes nothing | pre-vote, vote recovery | |
//! | An append may carry an uncommitted vote, which ends the leader lease | [`bare_vote`] | debug assertion |
//! | A higher node ID wins within a term | [`NOBODY`], leases | |
//! | A repeated vote request is granted without an fsync; a late response is lost | [`campaign`] | |
//! | A leader accepts writes however long no follower has responded | idle partitions | writes are refused |
//! | Success of an empty append commits nothing | not sending such appends | counts as quorum contact |
//! | Writes and triggers are enqueued on their first poll | `now_or_never` in partitions | bounded channel |
//! | A partial success without new entries makes the leader retry at once | heartbeats during a large append | |
//! | A late response is dated by the retry that receives it | keeping a quorum over slow links | |
//! | The core replicates only after its own fsync | judging a leader by its disk | both overlap |
//!
//! Because of late responses, `millis_since_quorum_ack` can understate the time since a follower last accepted this
//! leader. Use it to detect a lost quorum, but never to grant a lease.
//!
//! Nodes of earlier releases send bare votes too, so a port must translate them on arrival.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use openraft::raft::{AppendEntriesRequest, VoteRequest};
use openraft::{Raft, RaftTypeConfig};
use rookery_proto::rookery::cluster::v1 as pb;
use tokio::time::timeout;

use crate::entries::convert;
use crate::entries::raft::{LogId, Vote};

/// A Raft ID that no node or replica has. A vote for it ends earlier terms, and any candidate of its term overrides it.
pub(crate) const NOBODY: u64 = 0;

/// A message that only carries a vote. Its previous entry exists on no node, so a core adopts the vote and leaves its
/// log unchanged. Unlike a vote request, it is accepted while the current leader's lease lasts.
pub(crate) fn bare_vote<Types: RaftTypeConfig<NodeId = u64>>(vote: Vote) -> AppendEntriesRequest<Types> {
    let nowhere = LogId::new(vote.leader_id, u64::MAX);
    AppendEntriesRequest { vote, prev_log_id: Some(nowhere), entries: Vec::new(), leader_commit: None }
}

/// Moves a core to `term` as a follower, and returns whether that worked. Under a vote for the node itself, openraft
/// would keep the candidate or leader state of an earlier term, and ignore the next [`campaign`].
pub(crate) async fn step_down_to<Types: RaftTypeConfig<NodeId = u64>>(raft: &Raft<Types>, term: u64) -> bool {
    raft.append_entries(bare_vote(Vote::new(term, NOBODY))).await.is_ok_and(|answer| answer.is_conflict())
}

/// Starts an election in the next term. `last` is the end of the candidate's log.
///
/// openraft waits a fixed time for votes, so voters with slower fsyncs could never elect anyone. With a non-zero
/// `slack`, the same vote request is first sent through `ask`, and a quorum gets that long to persist its votes. Only
/// the responses to openraft's own request are counted, so safety does not depend on this step.
pub(crate) async fn campaign<Types, Response>(
    raft: &Raft<Types>,
    last: Option<LogId>,
    slack: Duration,
    ask: impl Fn(u64, pb::VoteRequest) -> Response,
) where
    Types: RaftTypeConfig<NodeId = u64>,
    Response: Future<Output = Option<pb::VoteResponse>>,
{
    if !slack.is_zero() {
        let Ok(before) = raft.with_raft_state(|state| *state.vote_ref()).await else { return };
        let metrics = raft.metrics().borrow().clone();
        let membership = metrics.membership_config.membership();
        let vote = Vote::new(before.leader_id.term + 1, metrics.id);
        let request = convert::vote_request_message(&VoteRequest::new(vote, last));
        let mut responses: FuturesUnordered<_> = membership
            .voter_ids()
            .filter(|voter| *voter != metrics.id)
            .map(|voter| ask(voter, request).map(move |response| response?.granted.then_some(voter)))
            .collect();
        let mut granted = BTreeSet::from([metrics.id]);
        let sets = membership.get_joint_config();
        let _late = timeout(slack, async {
            while !sets.iter().all(|set| set.intersection(&granted).count() > set.len() / 2)
                && let Some(voter) = responses.next().await
            {
                granted.extend(voter);
            }
        })
        .await;
        // Another election has overtaken this one.
        if raft.with_raft_state(|state| *state.vote_ref()).await != Ok(before) {
            return;
        }
    }
    // The metrics show when the core has stopped.
    let _stopped = raft.trigger().elect().await;
}

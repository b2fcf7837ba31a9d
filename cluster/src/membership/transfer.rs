//! Transfers leadership without waiting for an election timeout.
//!
//! Voters reject vote requests while they hear a leader, so the successor must first release them from it. A node
//! adopts a later term's vote from any append, and then stops following the old leader. openraft's own transfer needs
//! an RPC that release 0.11.0 lacks.
//!
//! The successor sends an empty append whose previous entry exists on no node, so the response is a conflict and no log
//! changes. The vote in it is uncommitted, so it only advances the term. A normal election follows, with the usual log
//! comparison and persisted votes. If the successor fails in between, the other voters hold an election after their
//! usual timeout.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use openraft::async_runtime::WatchReceiver as _;
use rookery_proto::rookery::cluster::v1::membership_client::MembershipClient;
use rookery_proto::rookery::cluster::v1::raft_client::RaftClient;
use rookery_proto::rookery::cluster::v1::{AppendEntriesRequest, LogId, TakeOverRequest, VoteId};
use tokio::time::timeout;

use super::change::{ChangeError, Changer, unconfirmed};
use super::raft_view::{voters, wait_for};
use super::rules::{ChangeRefusal, PROMOTION_LAG_MAX};
use crate::entries::command::CommandBatch;
use crate::entries::raft::Metrics;
use crate::entries::raft::{LogPayload, Raft};
use crate::interface::node_names::{node_label, node_name};
use crate::transport::Purpose;

/// Time for the successor to receive the rest of the log.
const CATCH_UP: Duration = Duration::from_secs(2);
/// Time for one voter to learn of the new term.
const STEP_DOWN: Duration = Duration::from_millis(500);
/// Time for the election.
const ELECTION: Duration = Duration::from_secs(2);
/// The timeout of a liveness probe.
const PROBE: Duration = Duration::from_secs(1);

impl Changer {
    /// Makes another voter the leader.
    pub(crate) async fn transfer(&self, node_id: u64) -> Result<(), ChangeError> {
        self.change(async {
            let leading = self.leading().await?;
            if !leading.situation.transfer(node_id)? {
                return Ok(());
            }
            tracing::info!(node_id, node_name = node_name(node_id), "transferring leadership");
            caught_up(&leading.raft, node_id, 0, PROMOTION_LAG_MAX).await?;
            // Pause proposals, so that the log stops growing while the successor catches up.
            let _paused = self.proposals.hold().await;
            let end = end_of_log(&leading.raft).await?;
            let request = caught_up(&leading.raft, node_id, end, 0).await?;
            let channel = self.channels.channel(node_id, Purpose::Raft);
            let channel = channel.map_err(|error| ChangeError::Unavailable(error.to_string()))?;
            let asked =
                timeout(CATCH_UP + STEP_DOWN * 2, MembershipClient::new(channel).take_over(request)).await;
            let answer = asked.map_err(|_elapsed| unconfirmed("the successor does not answer"))?;
            let answer = answer.map_err(|status| unconfirmed(status.message()))?.into_inner();
            if !answer.refused.is_empty() {
                return Err(ChangeError::Unavailable(answer.refused));
            }
            until_leader(&leading.raft, node_id).await
        })
        .await
    }

    /// Runs on the successor: campaigns at the request of the current leader `from`.
    pub(crate) async fn take_over(&self, from: u64, request: TakeOverRequest) -> Result<(), ChangeError> {
        let raft = self.raft()?;
        let wanted = request.last_log_id.map_or(0, |id| id.index);
        let refused = |reason: &str| Err(ChangeError::Unavailable(reason.to_owned()));
        let seen = raft.metrics().borrow_watched().clone();
        if seen.current_leader != Some(from) || seen.current_term != request.term {
            return refused("the caller is not the leader of this term");
        }
        if !voters(&seen).contains(&self.node_id()) {
            return Err(ChangeRefusal::NotVoter(self.node_id()).into());
        }
        let holds_all = |seen: &Metrics| {
            seen.current_term != request.term || seen.last_log_index.unwrap_or_default() >= wanted
        };
        match wait_for(&raft, CATCH_UP, holds_all).await {
            Some(seen) if seen.current_term == request.term => {}
            Some(_) => return refused("another election has begun"),
            None => return refused("the rest of the log has not arrived"),
        }
        self.end_term(&raft, request.term).await;
        raft.trigger().elect(false).await.map_err(|fatal| ChangeError::Unavailable(fatal.to_string()))
    }

    /// Whether a node with the certificate for `node_id` responds.
    pub(super) async fn answers(&self, node_id: u64) -> bool {
        let Ok(channel) = self.channels.channel(node_id, Purpose::Raft) else { return false };
        // No leader has term 0, so every node refuses this.
        let asked =
            timeout(PROBE, MembershipClient::new(channel).take_over(TakeOverRequest::default())).await;
        asked.is_ok_and(|answer| answer.is_ok())
    }

    /// Notifies the other voters that a later term has begun, so that they stop following the leader of `term`.
    async fn end_term(&self, raft: &Raft, term: u64) {
        let vote = VoteId { term: term + 1, node_id: self.node_id(), committed: false };
        let nowhere = LogId { term: term + 1, leader_id: self.node_id(), index: u64::MAX };
        let request = AppendEntriesRequest {
            vote: Some(vote),
            previous: Some(nowhere),
            ..AppendEntriesRequest::default()
        };
        let voters = voters(&raft.metrics().borrow_watched());
        let others = voters.into_iter().filter(|node_id| *node_id != self.node_id());
        let tell = |node_id| {
            let (channel, request) = (self.channels.channel(node_id, Purpose::Raft), request.clone());
            async move {
                let Ok(channel) = channel else { return };
                // A voter that misses this message denies its vote, but a majority is enough.
                let _answered = timeout(STEP_DOWN, RaftClient::new(channel).append_entries(request)).await;
            }
        };
        join_all(others.map(tell)).await;
    }
}

/// Waits until the successor is within `lag_max` entries of the end of the log, which is at least `end`. Returns a
/// request with the last log ID.
async fn caught_up(
    raft: &Raft,
    node_id: u64,
    end: u64,
    lag_max: u64,
) -> Result<TakeOverRequest, ChangeError> {
    let lag = |seen: &Metrics| {
        let matched = seen.replication.as_ref()?.get(&node_id)?.as_ref()?.index;
        Some(seen.last_log_index.unwrap_or_default().max(end).saturating_sub(matched))
    };
    let Some(seen) = wait_for(raft, CATCH_UP, |seen| lag(seen).is_some_and(|lag| lag <= lag_max)).await
    else {
        return Err(match lag(&raft.metrics().borrow_watched()) {
            Some(lag) => ChangeRefusal::LagTooLarge { node_id, lag }.into(),
            None => ChangeRefusal::LagUnknown(node_id).into(),
        });
    };
    let index = seen.last_log_index.unwrap_or_default();
    let last_log_id = LogId { term: seen.current_term, leader_id: seen.id, index };
    Ok(TakeOverRequest { term: seen.current_term, last_log_id: Some(last_log_id) })
}

/// Commits an empty entry and returns its index. It follows all commands already handed to the Raft core, which the
/// metrics may not show yet.
async fn end_of_log(raft: &Raft) -> Result<u64, ChangeError> {
    let written = raft.client_write(LogPayload(Arc::new(CommandBatch::default()))).await?;
    Ok(written.log_id.index)
}

async fn until_leader(raft: &Raft, node_id: u64) -> Result<(), ChangeError> {
    if wait_for(raft, ELECTION, |seen| seen.current_leader == Some(node_id)).await.is_some() {
        return Ok(());
    }
    Err(ChangeError::Unavailable(match raft.metrics().borrow_watched().current_leader {
        Some(other) => {
            format!("{} was not elected; {} is the leader", node_label(node_id), node_label(other))
        }
        None => format!("{} was not elected within {} s", node_label(node_id), ELECTION.as_secs()),
    }))
}

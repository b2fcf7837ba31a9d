//! Proposes node table changes, such as registrations and evictions, from any node.

use std::sync::Arc;
use std::time::Duration;

use rookery_proto::rookery::cluster::v1::ProposeRequest;
use rookery_proto::rookery::cluster::v1::propose_response::Result as Verdict;
use rookery_proto::rookery::cluster::v1::raft_client::RaftClient;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};

use super::leader_link::LeaderRoute;
use crate::entries::command::{CommandBatch, SystemChange, SystemCommand};
use crate::entries::raft::{LogPayload, Raft};
use crate::entries::record;
use crate::interface::error::{CommandOutcome, ProposeError, UnavailableReason};
use crate::transport::{Channels, Purpose};

/// A change that is not committed within this time fails.
const CHANGE_MAX: Duration = Duration::from_secs(10);
/// The retry delay after a failed attempt, which often means that an election is in progress.
const RETRY: Duration = Duration::from_millis(100);

/// A handle for proposing node table changes. They are idempotent, so a change with an unknown outcome is simply
/// retried.
#[derive(Clone)]
pub(crate) struct SystemProposer {
    routes: watch::Receiver<LeaderRoute>,
    channels: Channels,
}

/// How an attempt ended.
enum ProposeAttempt {
    Committed(u64),
    /// The change never reached a leader.
    NotSent,
    Unknown,
}

impl SystemProposer {
    pub(crate) fn new(routes: watch::Receiver<LeaderRoute>, channels: Channels) -> SystemProposer {
        SystemProposer { routes, channels }
    }

    /// Commits a change through the current leader and returns its log index, which may not be applied locally yet. A
    /// node other than the leader may only register or evict itself.
    ///
    /// # Errors
    /// `Unavailable` after 10 s.
    pub(crate) async fn propose_system(&self, change: SystemChange) -> Result<u64, ProposeError> {
        let deadline = Instant::now() + CHANGE_MAX;
        let command = SystemCommand { change: Some(change) };
        let (mut outcome, mut reason) = (CommandOutcome::NotApplied, UnavailableReason::NoLeader);
        while Instant::now() < deadline {
            let route = self.routes.borrow().clone();
            let attempt = match &route {
                LeaderRoute::None => ProposeAttempt::NotSent,
                LeaderRoute::Local { raft, .. } => {
                    timeout_at(deadline, local(raft, &command)).await.unwrap_or(ProposeAttempt::Unknown)
                }
                LeaderRoute::Remote { leader_id, .. } => {
                    timeout_at(deadline, self.remote(*leader_id, &command))
                        .await
                        .unwrap_or(ProposeAttempt::Unknown)
                }
            };
            match attempt {
                ProposeAttempt::Committed(index) => return Ok(index),
                ProposeAttempt::NotSent => {}
                ProposeAttempt::Unknown => {
                    (outcome, reason) = (CommandOutcome::Unknown, UnavailableReason::TimedOut);
                }
            }
            sleep(RETRY).await;
        }
        Err(ProposeError::Unavailable { reason, outcome })
    }

    async fn remote(&self, leader_id: u64, command: &SystemCommand) -> ProposeAttempt {
        let Ok(channel) = self.channels.channel(leader_id, Purpose::Raft) else {
            return ProposeAttempt::NotSent;
        };
        let request = ProposeRequest { system: record::encode(command).into(), ..ProposeRequest::default() };
        // Keep the request stream open until the response arrives or this future is dropped.
        let requests = tokio_stream::StreamExt::chain(tokio_stream::once(request), tokio_stream::pending());
        let mut answers = match RaftClient::new(channel).propose(requests).await {
            Ok(response) => response.into_inner(),
            Err(_status) => return ProposeAttempt::Unknown,
        };
        match answers.message().await {
            Ok(Some(answer)) => match answer.result {
                Some(Verdict::CommittedIndex(index)) => ProposeAttempt::Committed(index),
                _ => ProposeAttempt::Unknown,
            },
            Ok(None) | Err(_) => ProposeAttempt::Unknown,
        }
    }
}

async fn local(raft: &Raft, command: &SystemCommand) -> ProposeAttempt {
    let batch = CommandBatch { groups: Vec::new(), system: Some(command.clone()) };
    match raft.client_write(LogPayload(Arc::new(batch))).await {
        Ok(written) => ProposeAttempt::Committed(written.log_id.index),
        Err(_) => ProposeAttempt::Unknown,
    }
}

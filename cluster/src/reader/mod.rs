//! Linearizable reads on any node, using ReadIndex.
//!
//! The node gets a read index from the leader ([`index`]) and waits until it has applied that index. Concurrent reads
//! share one request ([`shared_call`]). After a leader change, the request is retried until the read times out. A
//! single-node cluster skips the request.

mod index;
mod shared_call;

pub(crate) use index::{NoIndex, ReadIndex};

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use rookery_proto::rookery::cluster::v1::ReadIndexRequest;
use rookery_proto::rookery::cluster::v1::raft_client::RaftClient;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::entries::raft::LogId;
use crate::interface::lease::{Lease, LeaseState, now_ns};
use crate::interface::peer::ClusterMember;
use crate::machine::applied::Applied;
use crate::proposer::leader_link::LeaderRoute;
use crate::storage::local_member::LocalMember;
use crate::transport::{Channels, Purpose};
use shared_call::SharedCall;

/// The default timeout for reaching a leader and catching up.
const WAIT_MAX: Duration = Duration::from_secs(5);
/// The default timeout on a node that has been fenced for longer than [`WAIT_MAX`].
const WAIT_MAX_WHEN_LOST: Duration = Duration::from_secs(1);
/// The timeout of one request to the leader.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(1500);
/// The delay after a failed request, unless another leader is known sooner.
const RETRY: Duration = Duration::from_millis(50);
/// If the index is not applied within this time, it is requested again, because a new leader's log may be shorter.
const APPLY_MAX: Duration = Duration::from_secs(1);

/// Why a node could not confirm that its state is up to date.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// No leader has responded in time.
    #[error("no leader can be reached")]
    NoLeader,
    /// The node is behind, and did not catch up in time.
    #[error("this node has not caught up with the leader")]
    Behind,
    /// The node has shut down.
    #[error("node stopped")]
    Stopped,
}

/// Lets a read wait until this node has caught up with its cluster; clones share their state.
#[derive(Clone)]
pub struct StateReader {
    local_member: Arc<OnceLock<LocalMember>>,
    members: watch::Receiver<Arc<Vec<ClusterMember>>>,
    applied: watch::Receiver<Option<LogId>>,
    lease: Lease,
    questions: SharedCall<Option<u64>>,
}

impl StateReader {
    /// Must be called on the runtime of the node.
    pub(crate) fn new(
        local_member: Arc<OnceLock<LocalMember>>,
        members: watch::Receiver<Arc<Vec<ClusterMember>>>,
        applied: &Applied,
        leader: Leader,
    ) -> StateReader {
        let leader = Arc::new(leader);
        let questions = SharedCall::new(move || {
            let leader = Arc::clone(&leader);
            Box::pin(async move { leader.ask().await })
        });
        let (applied, lease) = (applied.watch_last(), applied.lease.clone());
        StateReader { local_member, members, applied, lease, questions }
    }

    /// Waits until the local replica has every write that any node acknowledged before this call. The timeout
    /// `wait_max` defaults to 5 s.
    ///
    /// # Errors
    /// See [`ReadError`]. The replica may then be stale.
    pub async fn catch_up(&self, wait_max: Option<Duration>) -> Result<(), ReadError> {
        if self.is_alone() {
            return Ok(());
        }
        let mut late = ReadError::NoLeader;
        let caught_up = async {
            loop {
                let Some(index) = self.questions.ask().await.ok_or(ReadError::Stopped)? else { continue };
                late = ReadError::Behind;
                let mut applied = self.applied.clone();
                let reached = applied.wait_for(|last| last.is_some_and(|last| last.index >= index));
                match timeout(APPLY_MAX, reached).await {
                    Ok(reached) => return reached.map(|_| ()).map_err(|_gone| ReadError::Stopped),
                    Err(_elapsed) => {}
                }
            }
        };
        let in_time = timeout(wait_max.unwrap_or_else(|| self.wait_max()), caught_up).await;
        in_time.unwrap_or(Err(late))
    }

    /// Whether this node is the only member, so that no other node can have acknowledged a write.
    fn is_alone(&self) -> bool {
        let own_id = self.local_member.get().map(|local_member| local_member.node_id);
        matches!(self.members.borrow().as_slice(), [only] if Some(only.node_id) == own_id)
    }

    fn wait_max(&self) -> Duration {
        match &*self.lease.state().borrow() {
            LeaseState::Fenced { since_ns, .. }
                if Duration::from_nanos(now_ns().saturating_sub(*since_ns)) > WAIT_MAX =>
            {
                WAIT_MAX_WHEN_LOST
            }
            _ => WAIT_MAX,
        }
    }
}

/// Requests the read index from the current leader.
pub(crate) struct Leader {
    routes: watch::Receiver<LeaderRoute>,
    channels: Channels,
    /// Used while this node is the leader.
    own: ReadIndex,
}

impl Leader {
    pub(crate) fn new(routes: &watch::Sender<LeaderRoute>, channels: &Channels, own: &ReadIndex) -> Leader {
        Leader { routes: routes.subscribe(), channels: channels.clone(), own: own.clone() }
    }

    /// Makes one request. On failure, returns `None` after the retry delay.
    async fn ask(&self) -> Option<u64> {
        let mut routes = self.routes.clone();
        let route = routes.borrow_and_update().clone();
        let index = match route {
            LeaderRoute::None => None,
            LeaderRoute::Local { .. } => self.own.get().await.ok(),
            LeaderRoute::Remote { leader_id, .. } => tokio::select! {
                answer = timeout(RESPONSE_TIMEOUT, self.ask_other(leader_id)) => answer.ok().flatten(),
                _another = routes.changed() => None,
            },
        };
        if index.is_none() {
            // Ends on the timeout or when the leader changes.
            let _over = timeout(RETRY, routes.changed()).await;
        }
        index
    }

    async fn ask_other(&self, leader_id: u64) -> Option<u64> {
        let channel = self.channels.channel(leader_id, Purpose::Raft).ok()?;
        let answer = RaftClient::new(channel).read_index(ReadIndexRequest {}).await.ok()?;
        Some(answer.into_inner().index)
    }
}

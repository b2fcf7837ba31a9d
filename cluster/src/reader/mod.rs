//! Lets a read see everything that was acknowledged before it, by whichever node.
//!
//! The leader is asked up to where the log must be applied for that ([`index`]), and the read waits until this node has
//! applied it. One question serves all reads that wait for it ([`shared_call`]). While a leader is being replaced the
//! next one is asked, as long as the read may wait. The only node of a cluster need not ask.

mod index;
mod shared_call;

pub(crate) use index::{NoIndex, ReadIndex};

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use rookery_proto::rookery::cluster::v1::ReadIndexRequest;
use rookery_proto::rookery::cluster::v1::raft_client::RaftClient;
use tokio::sync::watch;
use tokio::time::timeout;
use tonic::Code;

use crate::entries::command::{EvictNode, SystemChange};
use crate::entries::raft::LogId;
use crate::interface::lease::{Lease, LeaseState, now_ns};
use crate::interface::peer::ClusterMember;
use crate::machine::applied::Applied;
use crate::proposer::leader_link::LeaderRoute;
use crate::proposer::system::SystemProposer;
use crate::storage::local_member::LocalMember;
use crate::transport::{Channels, Purpose};
use shared_call::SharedCall;

/// A read without a deadline of its own waits this long for a leader, and for this node to catch up.
const WAIT_MAX: Duration = Duration::from_secs(5);
/// The same on a node that has been without its cluster for longer than that.
const WAIT_MAX_WHEN_LOST: Duration = Duration::from_secs(1);
/// An answer of the leader that takes longer is not waited for: it may be gone.
const ANSWER_MAX: Duration = Duration::from_millis(1500);
/// The delay after a failed request, unless another leader is known sooner.
const RETRY: Duration = Duration::from_millis(50);
/// After this time the leader is asked again up to where to apply: it may be another, whose log ends earlier.
const APPLY_MAX: Duration = Duration::from_secs(1);

/// Why a node does not know whether its state is the newest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// No leader has answered in time.
    #[error("no leader can be reached")]
    NoLeader,
    /// The node is behind, and did not catch up in time.
    #[error("this node has not caught up with the leader")]
    Behind,
    /// The node has ended.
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
        members: watch::Receiver<Arc<Vec<ClusterMember>>>,
        applied: &Applied,
        leader: Leader,
    ) -> StateReader {
        let local_member = Arc::clone(&leader.local_member);
        let leader = Arc::new(leader);
        let questions = SharedCall::new(move || {
            let leader = Arc::clone(&leader);
            Box::pin(async move { leader.ask().await })
        });
        let (applied, lease) = (applied.watch_last(), applied.lease.clone());
        StateReader { local_member, members, applied, lease, questions }
    }

    /// Waits until the replica of this node holds everything that any node had acknowledged when this was called: at
    /// most for `wait_max`, or 5 s if the caller has no deadline.
    ///
    /// # Errors
    /// [`ReadError`]; then the replica may be older.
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

    /// Whether this node is its whole cluster: then no other node can have acknowledged anything.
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

/// How this node asks the leader.
pub(crate) struct Leader {
    local_member: Arc<OnceLock<LocalMember>>,
    routes: watch::Receiver<LeaderRoute>,
    channels: Channels,
    /// For the time in which this node leads.
    own: ReadIndex,
    entries: SystemProposer,
}

impl Leader {
    /// `own` answers while this node leads itself.
    pub(crate) fn new(
        local_member: &Arc<OnceLock<LocalMember>>,
        routes: &watch::Sender<LeaderRoute>,
        channels: &Channels,
        own: &ReadIndex,
    ) -> Leader {
        Leader {
            local_member: Arc::clone(local_member),
            routes: routes.subscribe(),
            channels: channels.clone(),
            own: own.clone(),
            entries: SystemProposer::new(routes.subscribe(), channels.clone()),
        }
    }

    /// Asks once. `None` if there was no answer; then it may be time to ask again.
    async fn ask(&self) -> Option<u64> {
        let mut routes = self.routes.clone();
        let route = routes.borrow_and_update().clone();
        let index = match route {
            LeaderRoute::None => None,
            LeaderRoute::Local { .. } => self.own.get().await.ok(),
            LeaderRoute::Remote { leader_id, .. } => tokio::select! {
                answer = timeout(ANSWER_MAX, self.ask_other(leader_id)) => answer.ok().flatten(),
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
        match RaftClient::new(channel).read_index(ReadIndexRequest {}).await {
            Ok(answer) => Some(answer.into_inner().index),
            Err(status) if status.code() == Code::Unimplemented => self.append_entry().await,
            Err(_status) => None,
        }
    }

    /// For a leader of an older release, which does not know the request: everything acknowledged so far precedes an
    /// entry that is written now. The entry is an eviction decided by a leader that never existed, which every release
    /// ignores.
    pub(crate) async fn append_entry(&self) -> Option<u64> {
        let own_id = self.local_member.get()?.node_id;
        let void = EvictNode {
            node_id: own_id,
            decided_in_term: u64::MAX,
            decided_by: own_id,
            ..EvictNode::default()
        };
        self.entries.propose_system(SystemChange::Evict(void)).await.ok()
    }
}

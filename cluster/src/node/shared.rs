//! The state that a node's tasks share for the lifetime of the node.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use openraft::ServerState;
use openraft::async_runtime::WatchReceiver as _;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::consensus::ElectionContext;
use crate::consensus::leader_contact::lost_quorum;
use crate::entries::raft::{Metrics, Raft};
use crate::interface::error::{ClusterStartError, DuplicateNode};
use crate::interface::options::{NodeOptions, PeerSettings};
use crate::interface::peer::PeerService;
use crate::interface::replica::AnyResponse;
use crate::interface::status::NodeState;
use crate::link::Links;
use crate::liveness::LivenessControl;
use crate::machine::state_machine::Machine;
use crate::membership;
use crate::node::shutdown_snapshot::AwaitedSnapshot;
use crate::node::view::NodeView;
use crate::partitions::{PartitionInbox, Partitions};
use crate::proposer::commands::Commands;
use crate::proposer::leader_link::LeaderRoute;
use crate::proposer::system::SystemProposer;
use crate::reader::{ReadIndex, StateReader};
use crate::storage::disk::DiskGuard;
use crate::storage::identity::DataDir;
use crate::storage::local_member::LocalMember;
use crate::transport::server::PeerServer;
use crate::transport::{Channels, PeerAdmission};

/// The modules of a running node. Only [`crate::node`] sees it as a whole; everything else is given what it needs.
pub(crate) struct SharedNode {
    pub(crate) options: NodeOptions,
    /// `None` on a standalone node.
    pub(crate) peer_settings: Option<PeerSettings>,
    /// `None` on a standalone node.
    pub(crate) membership: Option<membership::MembershipModule>,
    /// The application's handler for messages and requests from other nodes.
    pub(crate) service: Arc<dyn PeerService>,
    /// Empty until the node belongs to a cluster.
    pub(crate) local_member: Arc<OnceLock<LocalMember>>,
    pub(crate) guard: Arc<DiskGuard>,
    pub(crate) admission: Arc<PeerAdmission>,
    pub(crate) channels: Channels,
    pub(crate) links: Links,
    pub(crate) partitions: Partitions,
    /// Taken when the partition thread starts.
    pub(crate) partition_inbox: Mutex<Option<PartitionInbox>>,
    pub(crate) commands: Commands<AnyResponse>,
    pub(crate) machine: Arc<Machine>,
    /// Set when a graceful shutdown begins a snapshot.
    pub(crate) awaited_snapshot: Mutex<Option<AwaitedSnapshot>>,
    pub(crate) reader: StateReader,
    /// Serves ReadIndex requests while this node is the leader.
    pub(crate) read_index: ReadIndex,
    /// The Raft core while there is one.
    pub(crate) raft: watch::Sender<Option<Raft>>,
    pub(crate) elections: ElectionContext,
    pub(crate) liveness: LivenessControl,
    pub(crate) view: NodeView,
    /// Set if another process turns out to run as this node.
    pub(crate) duplicate: watch::Sender<Option<DuplicateNode>>,
}

impl SharedNode {
    pub(crate) fn log_path(&self) -> PathBuf {
        self.options.data_dir.join("log")
    }

    /// The node's identity in its cluster. May only be called once the node belongs to one.
    pub(crate) fn local_member(&self) -> &LocalMember {
        self.local_member.get().expect("only a cluster member replicates")
    }

    /// A handle for proposing node table changes.
    pub(crate) fn system_proposer(&self) -> SystemProposer {
        self.commands.system_proposer(&self.channels)
    }

    /// Assigns this process its incarnation number, once it has caught up far enough to know all earlier ones.
    pub(crate) fn assign_incarnation(&self) -> Result<(), ClusterStartError> {
        let local_member = self.local_member();
        if local_member.origin().incarnation == 0
            && self.elections.history.covers(self.machine.applied_index())
        {
            local_member.number(self.machine.last_incarnation(local_member.node_id))?;
        }
        Ok(())
    }

    /// Connects a running Raft core to the peer transport. The status is published later, when commands are accepted.
    pub(crate) fn attach(&self, raft: &Raft, number: u64) {
        self.publish_reach(raft, number, &raft.metrics().borrow_watched());
        self.raft.send_replace(Some(raft.clone()));
    }

    /// Disconnects the Raft core from RPCs, reads and proposals.
    pub(crate) fn detach(&self) {
        self.raft.send_replace(None);
        self.read_index.end();
        self.commands.routes.send_replace(LeaderRoute::None);
    }

    /// Updates the published state from the Raft core's metrics.
    pub(crate) fn publish(&self, raft: &Raft, number: u64, metrics: &Metrics) {
        self.publish_reach(raft, number, metrics);
        self.view.show_core(metrics, self.elections.leader_contact.is_recent(), self.local_member());
    }

    /// Whether this process has caught up and has a route to a leader, so that no proposal waits for Raft's metrics.
    pub(crate) fn is_steady(&self) -> bool {
        self.local_member().origin().incarnation != 0
            && !matches!(&*self.commands.routes.borrow(), LeaderRoute::None)
    }

    /// Updates the list of members and the route to the leader.
    fn publish_reach(&self, raft: &Raft, number: u64, metrics: &Metrics) {
        self.view.show_members(metrics, self.machine.nodes(), &self.channels);
        self.commands.set_route(route(metrics, raft, number));
    }

    /// Publishes the status while no Raft core is running.
    pub(crate) fn publish_down(&self, state: NodeState, failure: Option<String>) {
        self.view.show_down(state, failure, self.machine.applied_index());
    }
}

/// The resources held until shutdown: the data directory lock, the peer listener and the proposer's driver task.
pub(crate) struct ProcessResources {
    pub(crate) data_dir: DataDir,
    pub(crate) server: Option<PeerServer>,
    pub(crate) driver: Option<JoinHandle<()>>,
}

/// The route to the leader, as far as this node knows.
fn route(metrics: &Metrics, raft: &Raft, number: u64) -> LeaderRoute {
    let term = metrics.current_term;
    match metrics.current_leader {
        Some(leader_id) if leader_id != metrics.id => LeaderRoute::Remote { leader_id, term },
        Some(_) if metrics.state == ServerState::Leader && !lost_quorum(metrics) => {
            LeaderRoute::Local { raft: raft.clone(), key: (number, term) }
        }
        _ => LeaderRoute::None,
    }
}

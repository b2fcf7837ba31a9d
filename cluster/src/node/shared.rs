//! What the tasks of one node share, from its start to its end.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use openraft::ServerState;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::consensus::ElectionContext;
use crate::consensus::heard::lost_quorum;
use crate::entries::raft::{Metrics, Raft};
use crate::interface::error::ClusterStartError;
use crate::interface::options::{NodeOptions, PeerSettings};
use crate::interface::peer::PeerService;
use crate::interface::replica::AnyResponse;
use crate::interface::status::NodeState;
use crate::link::Links;
use crate::liveness::LivenessControl;
use crate::machine::state_machine::Machine;
use crate::membership;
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
    /// `None` on a node that runs alone.
    pub(crate) peer_settings: Option<PeerSettings>,
    /// `None` on a node that runs alone.
    pub(crate) membership: Option<membership::MembershipModule>,
    /// The owner of the node, for other nodes.
    pub(crate) service: Arc<dyn PeerService>,
    /// Empty until the node belongs to a cluster.
    pub(crate) local_member: Arc<OnceLock<LocalMember>>,
    pub(crate) guard: Arc<DiskGuard>,
    pub(crate) admission: Arc<PeerAdmission>,
    pub(crate) channels: Channels,
    pub(crate) links: Links,
    pub(crate) partitions: Partitions,
    /// Until the partitions are started.
    pub(crate) partition_inbox: Mutex<Option<PartitionInbox>>,
    pub(crate) commands: Commands<AnyResponse>,
    pub(crate) machine: Arc<Machine>,
    pub(crate) reader: StateReader,
    /// Answers readers while this node leads.
    pub(crate) read_index: ReadIndex,
    /// The Raft core while there is one.
    pub(crate) raft: watch::Sender<Option<Raft>>,
    pub(crate) elections: ElectionContext,
    pub(crate) liveness: LivenessControl,
    pub(crate) view: NodeView,
}

impl SharedNode {
    pub(crate) fn log_path(&self) -> PathBuf {
        self.options.data_dir.join("log")
    }

    /// The node's identity in its cluster. May only be called once the node belongs to one.
    pub(crate) fn local_member(&self) -> &LocalMember {
        self.local_member.get().expect("only a node that has a place replicates")
    }

    /// Proposes changes of the table of nodes.
    pub(crate) fn system_proposer(&self) -> SystemProposer {
        self.commands.system_proposer(&self.channels)
    }

    /// Gives this process its incarnation, as soon as it has applied what the cluster has on record of this node.
    pub(crate) fn number_process(&self) -> Result<(), ClusterStartError> {
        let local_member = self.local_member();
        if local_member.origin().incarnation == 0
            && self.elections.history.covers(self.machine.applied_index())
        {
            local_member.number(self.machine.last_incarnation(local_member.node_id))?;
        }
        Ok(())
    }

    /// A Raft core runs: other nodes can call it, and it can call them. The status follows when commands are accepted.
    pub(crate) fn attach(&self, raft: &Raft, number: u64) {
        self.publish_reach(raft, number, &raft.metrics().borrow());
        self.raft.send_replace(Some(raft.clone()));
    }

    /// No Raft core runs.
    pub(crate) fn detach(&self) {
        self.raft.send_replace(None);
        self.read_index.end();
        self.commands.routes.send_replace(LeaderRoute::None);
    }

    /// Updates the published state from the Raft core's metrics.
    pub(crate) fn publish(&self, raft: &Raft, number: u64, metrics: &Metrics) {
        self.publish_reach(raft, number, metrics);
        self.view.show_core(metrics, self.elections.heard.is_recent(), self.local_member());
    }

    /// Updates the list of members and the route to the leader.
    fn publish_reach(&self, raft: &Raft, number: u64, metrics: &Metrics) {
        self.view.show_members(metrics, self.machine.nodes(), &self.channels);
        self.commands.set_route(route(metrics, raft, number));
    }

    /// Publishes a state without a Raft core.
    pub(crate) fn publish_down(&self, state: NodeState, failure: Option<String>) {
        self.view.show_down(state, failure, self.machine.applied_index());
    }
}

/// What belongs to the process as long as the node runs: the locked directory, the listener, the task that proposes.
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

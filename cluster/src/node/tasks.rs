//! Sets up the peer listener's services and the background tasks of a Raft core.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use rookery_background::task;
use rookery_proto::Services;
use rookery_proto::rookery::cluster::v1::change_request::Change;
use rookery_proto::rookery::cluster::v1::raft_server::RaftServer;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;

use crate::consensus::ElectionContext;
use crate::consensus::election::ElectionGuard;
use crate::entries::raft::{Raft, until_metrics};
use crate::interface::error::ClusterStartError;
use crate::interface::lease::LeaseState;
use crate::interface::peer::MemberRole;
use crate::link::Links;
use crate::liveness::{LivenessControl, LivenessTasks, Propose};
use crate::membership::{AddressDiscovery, ForeignClusterWatch};
use crate::node::raft_service::RaftService;
use crate::node::shared::SharedNode;
use crate::node::upgrade;
use crate::partitions;
use crate::storage::log_store::LogStore;
use crate::storage::snapshot::scrub;
use crate::transport::MESSAGE_BYTES_MAX;

/// How often the links are polled for unreachable nodes.
const UNREACHABLE_TICK: Duration = Duration::from_millis(250);

/// How often a leader checks whether its disk is full. If all disks are full, leadership rotates no faster than this.
const STEP_ASIDE_TICK: Duration = Duration::from_secs(3);

/// How long startup waits for a sole voter with peers to start serving.
const SERVE_MAX: Duration = Duration::from_secs(10);

/// The services of the peer listener. They exist before the node belongs to a cluster, and outlive its Raft cores.
pub(crate) fn services(shared: &Arc<SharedNode>) -> Services {
    let raft = RaftServer::new(RaftService::new(shared)).max_decoding_message_size(MESSAGE_BYTES_MAX);
    let frames = partitions::system::service(shared.partitions.clone());
    let services = Services::default().with(raft).with(shared.links.service()).with(frames);
    match &shared.membership {
        Some(membership) => membership.add_services(services),
        None => services,
    }
}

/// The background tasks of one Raft core. Dropping this aborts them.
pub(crate) struct NodeTasks {
    tasks: JoinSet<()>,
    liveness: LivenessControl,
    _leases: LivenessTasks,
}

impl NodeTasks {
    /// Lets the tasks shut down cleanly while the Raft core still runs.
    pub(crate) async fn end(&mut self) {
        self.liveness.retire().await;
        self.tasks.shutdown().await;
    }
}

/// Starts the background tasks. On a sole voter, also waits for the node to start serving ([`until_serving`]).
pub(crate) async fn start(
    shared: &Arc<SharedNode>,
    raft: &Raft,
    log: &LogStore,
    is_only_voter: bool,
) -> Result<NodeTasks, ClusterStartError> {
    let mut tasks = JoinSet::new();
    shared.read_index.begin(raft);
    let ElectionContext { applied, leader_contact, channels, vote_recovery, .. } = &shared.elections;
    tasks.spawn(
        task::essential("recall of votes", Arc::clone(vote_recovery).run(shared.elections.voters(raft)))
            .boxed(),
    );
    let liveness = shared.liveness.clone();
    let guard = ElectionGuard {
        leader_health: Box::new(move || liveness.leader_health()),
        voters: shared.elections.voters(raft),
        leader_contact: Arc::clone(leader_contact),
    };
    tasks.spawn(task::essential("elections", guard.run()).boxed());
    if let (Some(settings), Some(credentials)) = (&shared.peer_settings, &shared.local_member().credentials) {
        let search = AddressDiscovery {
            raft: raft.clone(),
            leader_contact: Arc::clone(leader_contact),
            applied: Arc::clone(applied),
            channels: channels.clone(),
            identity: credentials.identity().clone(),
            join: settings.join.clone(),
        };
        tasks.spawn(task::essential("search for members", search.run()).boxed());
        let lookout = ForeignClusterWatch {
            raft: raft.clone(),
            leader_contact: Arc::clone(leader_contact),
            channels: channels.clone(),
            identity: credentials.identity().clone(),
            join: settings.join.clone(),
            found: shared.view.foreign_clusters.clone(),
        };
        tasks.spawn(task::optional("search for other clusters", lookout.run()).boxed());
    }
    tasks.spawn(
        task::essential(
            "reachability",
            report_unreachable(shared.links.clone(), shared.liveness.unreachable().clone()),
        )
        .boxed(),
    );
    tasks.spawn(task::optional("leader disk watch", step_aside(Arc::clone(shared))).boxed());
    tasks.spawn(task::optional("format upgrade", upgrade::run(Arc::clone(shared))).boxed());
    let snapshots = Arc::clone(&shared.local_member().snapshots);
    let scrubbing = scrub::run(snapshots, raft.clone(), shared.options.scrub_interval);
    tasks.spawn(task::optional("snapshot scrub", scrubbing).boxed());
    let proposer = shared.system_proposer();
    let propose: Propose = Arc::new(move |change| {
        let proposer = proposer.clone();
        Box::pin(async move { proposer.propose_system(change).await })
    });
    if is_only_voter {
        // No node can serve before the leases start.
        upgrade::switch_alone(shared).await;
    }
    let leases = shared.liveness.start(raft, log, shared.channels.clone(), propose, vote_recovery.watch());
    if is_only_voter {
        until_serving(shared, raft).await?;
    }
    if let Some(membership) = &shared.membership {
        tasks.spawn(task::essential("membership", membership.controller()).boxed());
        let watching = report_duplicate(Arc::clone(shared), raft.clone());
        tasks.spawn(task::optional("search for duplicates", watching).boxed());
    }
    Ok(NodeTasks { tasks, liveness: shared.liveness.clone(), _leases: leases })
}

/// Tells the application if another process runs as this node.
async fn report_duplicate(shared: Arc<SharedNode>, raft: Raft) {
    let Some(membership) = &shared.membership else { return };
    let lease = shared.machine.applied().lease.clone();
    let duplicate = Box::pin(membership.watch_duplicates(&raft, &shared.elections, &lease)).await;
    shared.duplicate.send_replace(Some(duplicate));
}

/// Reports to `liveness` which members this node has no working link to.
async fn report_unreachable(links: Links, reported: watch::Sender<BTreeSet<u64>>) {
    let mut ticks = tokio::time::interval(UNREACHABLE_TICK);
    // Start from the last report, which may come from the previous Raft core's task.
    let mut known = reported.borrow().clone();
    loop {
        ticks.tick().await;
        let unreachable = links.unreachable();
        if unreachable != known {
            reported.send_replace(unreachable.clone());
            known = unreachable;
        }
    }
}

/// Transfers leadership while the leader's disk is nearly full, so that the cluster can still accept commands.
async fn step_aside(shared: Arc<SharedNode>) {
    let Some(router) = shared.membership.as_ref().map(|membership| membership.router()) else { return };
    let mut ticks = tokio::time::interval(STEP_ASIDE_TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let own_id = shared.local_member().node_id;
        if shared.guard.check().is_ok() || !shared.view.shows_leader(own_id) {
            continue;
        }
        let members = Arc::clone(&shared.view.members.borrow());
        let others = members.iter().filter(|member| {
            member.node_id != own_id && member.role == MemberRole::Voter && member.epoch.is_some()
        });
        for member in others {
            match router.ask(Change::TransferLeaderTo(member.node_id)).await {
                Ok(_) => {
                    tracing::warn!(
                        to = member.name,
                        "the disk is nearly full; transferred leadership to another node"
                    );
                    break;
                }
                Err(error) => tracing::debug!(%error, to = member.name, "leadership was not transferred"),
            }
        }
    }
}

/// Waits until this node serves or its Raft core stops. With peers the wait is limited: an unreachable learner can
/// block registration, and the application must start so that it can report the reason.
async fn until_serving(shared: &SharedNode, raft: &Raft) -> Result<(), ClusterStartError> {
    let mut state = shared.machine.applied().lease.state();
    let wait_max = if shared.peer_settings.is_some() { SERVE_MAX } else { Duration::MAX };
    tokio::select! {
        () = tokio::time::sleep(wait_max) => Ok(()),
        // The sender lives in `shared`, so this cannot fail.
        _serving = state.wait_for(|state| matches!(state, LeaseState::Serving { .. })) => Ok(()),
        _ended = until_metrics(raft, |metrics| metrics.running_state.is_err()) => {
            Err(ClusterStartError::Raft { reason: "the Raft core stopped".to_owned() })
        }
    }
}

//! A generation: one Raft core and its open log. A node replaces its generation after a storage failure.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use openraft::ServerState;
use openraft::async_runtime::WatchReceiver as _;

use crate::consensus::config::config;
use crate::consensus::purge::LogPurges;
use crate::consensus::raft_client::RaftClients;
use crate::entries::nodes::FOUNDER_NODE_ID;
use crate::entries::raft::{MachineAdapter, Metrics, Raft, RaftMember, StoredMembership, until_metrics};
use crate::interface::error::ClusterStartError;
use crate::node::shared::SharedNode;
use crate::node::tasks::{self, NodeTasks};
use crate::storage::log_store::LogStore;

/// A Raft core, its log and the tasks that depend on them.
pub(crate) struct Generation {
    pub(crate) raft: Raft,
    pub(crate) log: LogStore,
    pub(crate) purges: LogPurges,
    /// Distinguishes the cores of one process.
    pub(crate) number: u64,
    tasks: NodeTasks,
}

/// A replay of this many entries can take long enough to look like a hang, so it is logged.
const LONG_REPLAY_ENTRIES: u64 = 10_000;

static NUMBERS: AtomicU64 = AtomicU64::new(1);

impl Generation {
    /// Opens the log and applies any committed entries that are not applied yet. When this returns, a sole voter is the
    /// leader, has applied its whole log and is serving.
    pub(crate) async fn open(shared: &Arc<SharedNode>) -> Result<Generation, ClusterStartError> {
        let storage = Arc::clone(shared);
        let opening = tokio::task::spawn_blocking(move || open_storage(&storage));
        let (log, machine) = opening.await.unwrap_or_else(|panic| {
            Err(ClusterStartError::Log { path: shared.log_path(), reason: panic.to_string() })
        })?;
        let purges = LogPurges::default();
        let raft = match start_raft(shared, &log, machine, purges.clone()).await {
            Ok(raft) => raft,
            Err(error) => {
                close_log(&log).await;
                return Err(error);
            }
        };
        let number = NUMBERS.fetch_add(1, Ordering::Relaxed);
        match begin(shared, &raft, &log, number).await {
            Ok(tasks) => Ok(Generation { raft, log, purges, number, tasks }),
            Err(error) => {
                shared.detach();
                stop_raft(&raft, &log).await;
                Err(error)
            }
        }
    }

    /// Ends the tasks that need the Raft core for a clean shutdown.
    pub(crate) async fn end_tasks(&mut self) {
        self.tasks.end().await;
    }

    /// Stops the Raft core and closes the files. Afterwards nothing of this generation writes.
    pub(crate) async fn close(self) {
        drop(self.tasks);
        stop_raft(&self.raft, &self.log).await;
    }
}

/// Opens the log that continues the newest snapshot. The replica holds that snapshot's state or a later one. Blocks on
/// disk.
fn open_storage(shared: &SharedNode) -> Result<(LogStore, MachineAdapter), ClusterStartError> {
    let machine = shared.machine.next_generation();
    shared.machine.catch_up()?;
    let snapshots = Arc::clone(&shared.local_member().snapshots);
    let (covered, syncs) = (snapshots.covered(), Arc::clone(&shared.options.sync_observer));
    let covers = Arc::new(move |index| snapshots.current_index() >= Some(index));
    LogStore::prepare(&shared.log_path(), shared.local_member().identity.is_initialized())?;
    let log = LogStore::open(&shared.log_path(), covered.as_ref(), covers, syncs)?;
    let committed = log.committed().map_or(0, |id| id.index);
    let entries = committed.saturating_sub(shared.machine.applied_index().unwrap_or_default());
    if entries >= LONG_REPLAY_ENTRIES {
        tracing::info!(entries, "replaying the catalog's log");
    }
    Ok((log, machine))
}

async fn start_raft(
    shared: &Arc<SharedNode>,
    log: &LogStore,
    machine: MachineAdapter,
    purges: LogPurges,
) -> Result<Raft, ClusterStartError> {
    check_history(shared, log)?;
    let config = config(&shared.local_member().cluster_id)?;
    let node_id = shared.local_member().node_id;
    shared.elections.history.begin(log, node_id).await.map_err(raft_error)?;
    let clients = RaftClients { channels: shared.channels.clone(), purges };
    let raft = Raft::new(node_id, Arc::new(config), clients, log.clone(), machine).await;
    let raft = raft.map_err(raft_error)?;
    if node_id == FOUNDER_NODE_ID && !raft.is_initialized().await.map_err(raft_error)? {
        let (name, address) = (shared.options.node_name.clone(), own_address(shared));
        let peer = RaftMember { name, address, never_votes: false };
        raft.initialize(BTreeMap::from([(node_id, peer)])).await.map_err(raft_error)?;
    }
    Ok(raft)
}

/// This node's advertised peer address; empty on a standalone node.
fn own_address(shared: &SharedNode) -> String {
    shared.peer_settings.as_ref().map_or_else(String::new, |settings| settings.advertise.clone())
}

/// Exposes the core to peer RPCs, elects this node if it is the sole voter, and starts the background tasks.
async fn begin(
    shared: &Arc<SharedNode>,
    raft: &Raft,
    log: &LogStore,
    number: u64,
) -> Result<NodeTasks, ClusterStartError> {
    let members = raft.with_raft_state(|state| {
        let effective = state.membership_state.effective();
        StoredMembership::new(*effective.log_id(), effective.membership().clone())
    });
    let members = members.await.map_err(raft_error)?;
    // Only these probes reach another member before `attach` has published the addresses.
    if let Some(membership) = &shared.membership {
        membership.refuse_copy(&members).await?;
    }
    let voters: BTreeSet<u64> = members.membership().voter_ids().collect();
    shared.attach(raft, number);
    let is_only_voter = voters == BTreeSet::from([shared.local_member().node_id]);
    if is_only_voter {
        if raft.metrics().borrow_watched().state != ServerState::Leader {
            // A sole voter can elect itself immediately. If its disk was rolled back, however, learners may have seen
            // higher terms.
            let has_learners =
                raft.metrics().borrow_watched().membership_config.membership().nodes().nth(1).is_some();
            match has_learners {
                true => {
                    shared.elections.voters(raft).campaign_beyond(shared.elections.history.position().1).await
                }
                false => raft.trigger().elect(false).await.map_err(raft_error)?,
            }
        }
        until_serving(raft).await?;
        shared.elections.history.mark_verified(shared.machine.applied_index().unwrap_or_default());
        shared.assign_incarnation()?;
        // Publish the route to the new leader now, because the tasks propose as soon as they start.
        shared.attach(raft, number);
    }
    tasks::start(shared, raft, log, is_only_voter).await
}

/// Fails if the log is empty although the node has run before, or if there is a gap between the applied state and the
/// log.
fn check_history(shared: &SharedNode, log: &LogStore) -> Result<(), ClusterStartError> {
    if shared.local_member().identity.is_initialized() && !log.has_vote() {
        return Err(ClusterStartError::LogMissing { path: shared.log_path() });
    }
    match log.purged() {
        Some(purged) if shared.machine.applied_index() < Some(purged.index) => {
            Err(ClusterStartError::SnapshotMissing {
                path: shared.options.data_dir.join("snapshots"),
                purged_index: purged.index,
            })
        }
        _ => Ok(()),
    }
}

/// Waits until this node leads and the replica has applied everything that the log held.
async fn until_serving(raft: &Raft) -> Result<(), ClusterStartError> {
    let serving = |metrics: &Metrics| {
        let applied = metrics.last_applied.map(|id| id.index);
        metrics.running_state.is_err()
            || metrics.state == ServerState::Leader && applied.is_some() && applied >= metrics.last_log_index
    };
    let stopped = |reason: String| ClusterStartError::Raft { reason };
    let seen =
        until_metrics(raft, serving).await.ok_or_else(|| stopped("the Raft core stopped".to_owned()))?;
    seen.running_state.as_ref().map_err(|fatal| stopped(fatal.to_string())).copied()
}

async fn stop_raft(raft: &Raft, log: &LogStore) {
    if let Err(error) = raft.try_shutdown().await {
        tracing::error!(%error, "the Raft core did not stop cleanly");
    }
    close_log(log).await;
}

async fn close_log(log: &LogStore) {
    let log = log.clone();
    if let Err(error) = tokio::task::spawn_blocking(move || log.close()).await {
        tracing::error!(%error, "the log was not closed cleanly");
    }
}

fn raft_error(error: impl std::fmt::Display) -> ClusterStartError {
    ClusterStartError::Raft { reason: error.to_string() }
}

//! Supervises a node: publishes its status, triggers snapshots and purges, and reopens its storage after a failure.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver as _;
use rookery_background::Backoff;
use tokio::sync::mpsc;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};

use crate::entries::raft::until_server_change;
use crate::interface::error::{ClusterStartError, ProposeError, UnavailableReason};
use crate::interface::formats::FORMAT_OF_SEGMENT_LOG;
use crate::interface::status::NodeState;
use crate::node::compaction::{LogMeasurements, PurgeSchedule};
use crate::node::generation::Generation;
use crate::node::shared::{ProcessResources, SharedNode};
use crate::node::{shutdown_snapshot, starting};
use crate::pki::{self, PeerCredentials};
use crate::proposer::queue::Gate;
use crate::storage::files::block_in_place;

/// Free space is measured and the status updated this often.
const TICK: Duration = Duration::from_secs(1);
/// While entries are committed, Raft's metrics are read this often instead of several times for each entry. A change of
/// the role, term, leader or members is still read at once.
const METRICS_INTERVAL: Duration = Duration::from_millis(100);
/// The retry delay after a failed snapshot.
const SNAPSHOT_RETRY: Duration = Duration::from_secs(10);
/// The timeout for committing queued commands at shutdown.
const DRAIN_MAX: Duration = Duration::from_secs(10);

/// A request from the [`crate::ClusterNode`] handle.
pub(crate) enum SupervisorRequest {
    /// Take a snapshot, unless the newest one covers this index.
    Snapshot(Option<u64>),
    Shutdown,
    #[cfg(test)]
    FailNextWrite,
    #[cfg(test)]
    Die,
}

/// Why a generation ended.
enum GenerationEnd {
    Failed(String),
    Shutdown,
    #[cfg(test)]
    Died,
}

/// Runs until the node is shut down or dropped. `generation` is `None` if the node must first join a cluster.
pub(crate) async fn run(
    shared: Arc<SharedNode>,
    generation: Option<Generation>,
    mut requests: mpsc::Receiver<SupervisorRequest>,
    mut resources: ProcessResources,
) {
    let mut present = match generation {
        Some(generation) => Some(generation),
        None => join(&shared, &mut resources, &mut requests).await,
    };
    while let Some(generation) = present.take() {
        match watch_generation(&shared, &generation, &mut requests).await {
            GenerationEnd::Shutdown => end(&shared, &mut resources, generation).await,
            #[cfg(test)]
            GenerationEnd::Died => {
                drop(resources.server.take());
                shared.detach();
                generation.close().await;
            }
            GenerationEnd::Failed(reason) => {
                let fault = shared.machine.fault();
                let why = fail(&shared, fault.as_deref(), reason);
                shared.detach();
                generation.close().await;
                // Fail any command that slipped in while the generation was closing.
                shared.commands.refuse(why);
                present = match fault {
                    Some(_) => wait_for_shutdown(&mut requests).await,
                    None => reopen(&shared, &mut requests).await,
                };
            }
        }
    }
    shared.commands.queue.set_gate(Gate::Closing);
    shared.commands.queue.fail_all(&ProposeError::Closing);
    shared.publish_down(NodeState::Closed, None);
    if let Some(driver) = resources.driver.take() {
        driver.abort();
    }
    shared.links.close();
    drop(resources.server.take());
    if let Some(local_member) = shared.local_member.get() {
        // Stopping the Raft core does not stop a snapshot write, which must end before the data directory is unlocked.
        let awaited = shared.awaited_snapshot.lock().take();
        shutdown_snapshot::close_after(awaited, Arc::clone(&local_member.snapshots)).await;
    }
    drop(resources);
}

/// Fails all outstanding commands and publishes the failure. Returns the reason that callers were given.
fn fail(shared: &SharedNode, fault: Option<&str>, reason: String) -> UnavailableReason {
    let (state, why) = match fault {
        Some(_) => (NodeState::ReplicaFailed, UnavailableReason::ReplicaFailed),
        None => match shared.commands.queue.storage_failure() {
            UnavailableReason::DiskFull => (NodeState::StorageFull, UnavailableReason::DiskFull),
            other => (NodeState::StorageFailed, other),
        },
    };
    let failure = fault.map_or(reason, str::to_owned);
    tracing::error!(%failure, %state, "the node stopped committing");
    shared.commands.refuse(why);
    shared.liveness.down(&failure, fault.is_some());
    shared.publish_down(state, Some(failure));
    why
}

/// Joins or bootstraps a cluster and opens the first generation, retrying indefinitely. Returns `None` on shutdown.
async fn join(
    shared: &Arc<SharedNode>,
    resources: &mut ProcessResources,
    requests: &mut mpsc::Receiver<SupervisorRequest>,
) -> Option<Generation> {
    shared.publish_down(NodeState::Joining, None);
    let mut backoff = Backoff::new(shared.options.reopen_delay_min, shared.options.reopen_delay_max);
    loop {
        let settled = async {
            let credentials = obtain_credentials(shared).await?;
            become_member(shared, resources, credentials).await
        };
        let settled = tokio::select! {
            settled = settled => settled,
            () = until_shutdown(requests) => return None,
        };
        match settled {
            Ok(()) => break,
            Err(error) => {
                tracing::error!(%error, "this node cannot join or bootstrap a cluster; retrying");
                shared.publish_down(NodeState::Joining, Some(error.to_string()));
            }
        }
        tokio::select! {
            () = sleep(backoff.next_delay()) => {}
            () = until_shutdown(requests) => return None,
        }
    }
    shared.publish_down(NodeState::Starting, None);
    let generation = match Generation::open(shared).await {
        Ok(generation) => generation,
        Err(error) => {
            let why = fail(shared, None, error.to_string());
            shared.commands.refuse(why);
            reopen(shared, requests).await?
        }
    };
    resources.driver =
        Some(shared.commands.start(&shared.local_member, shared.machine.format(), &shared.channels));
    shared.commands.queue.set_gate(Gate::Open);
    Some(generation)
}

/// Waits until the node has joined or bootstrapped a cluster.
async fn obtain_credentials(shared: &SharedNode) -> Result<PeerCredentials, ClusterStartError> {
    match &shared.membership {
        Some(membership) => {
            let waits_for = |reason| shared.publish_down(NodeState::Joining, Some(reason));
            membership.obtain_credentials(&shared.options.data_dir, &waits_for).await
        }
        // Not reached: a standalone node bootstraps when it opens its data directory.
        None => std::future::pending().await,
    }
}

/// Saves and activates the new identity.
async fn become_member(
    shared: &Arc<SharedNode>,
    resources: &mut ProcessResources,
    credentials: PeerCredentials,
) -> Result<(), ClusterStartError> {
    let tls = pki::tls::member_server(&credentials).map_err(starting::unusable(shared))?;
    let identity = block_in_place(|| starting::settle(&resources.data_dir, &credentials))?;
    let taking = Arc::clone(shared);
    let taken = tokio::task::spawn_blocking(move || starting::take(&taking, &identity, Some(credentials)));
    taken.await.unwrap_or_else(|panic| Err(ClusterStartError::Raft { reason: panic.to_string() }))?;
    if let Some(server) = &resources.server {
        server.set_tls(tls);
    }
    Ok(())
}

/// Records in the identity file that the log has a vote, so that a later start can detect a deleted log.
pub(crate) fn note_vote(shared: &SharedNode, generation: &Generation) -> Result<(), ClusterStartError> {
    if !shared.local_member().identity.is_initialized() && generation.log.has_vote() {
        shared.local_member().identity.change(|identity| identity.initialized = true)?;
    }
    Ok(())
}

/// Lets a legacy log be converted once the cluster cannot be rolled back, and while the disk has room for the copy.
fn permit_conversion(shared: &SharedNode, generation: &Generation) {
    let is_allowed = shared.machine.nodes().format() >= FORMAT_OF_SEGMENT_LOG
        && generation.log.has_vote()
        && shared.guard.check().is_ok()
        && shared.local_member().identity.require_segment_log().is_ok();
    generation.log.allow_conversion(is_allowed);
}

/// Supervises one Raft core until it fails or the node shuts down.
async fn watch_generation(
    shared: &SharedNode,
    generation: &Generation,
    requests: &mut mpsc::Receiver<SupervisorRequest>,
) -> GenerationEnd {
    let mut metrics = generation.raft.metrics();
    let mut server_metrics = generation.raft.server_metrics();
    let mut server = server_metrics.borrow_and_update().clone();
    // The applied entry at the previous read of the metrics, and whether `server_metrics` has changed since.
    let (mut last_applied, mut has_server_changed) = (None, false);
    let mut nodes = shared.machine.watch_nodes();
    let mut log_failure = generation.log.failure();
    let mut contradiction = shared.elections.history.watch_contradiction();
    let mut verified = shared.elections.history.watch_verified();
    let mut attempts = shared.local_member().snapshots.attempts();
    let mut snapshot_not_before = Instant::now();
    let mut purges = PurgeSchedule::new(&measure_log(shared, generation), Instant::now());
    let mut tick = interval(TICK);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let has_applied = {
            let seen = metrics.borrow_and_update();
            if let Err(fatal) = &seen.running_state {
                let reason = log_failure.borrow().clone();
                return GenerationEnd::Failed(reason.unwrap_or_else(|| fatal.to_string()));
            }
            shared.publish(&generation.raft, generation.number, &seen);
            std::mem::replace(&mut last_applied, seen.last_applied) != seen.last_applied
        };
        // Raft sends `server_metrics` first, so `metrics` may not have shown their change yet.
        let is_polling = !std::mem::take(&mut has_server_changed) && has_applied && shared.is_steady();
        if let Err(error) = note_vote(shared, generation).and_then(|()| shared.assign_incarnation()) {
            return GenerationEnd::Failed(error.to_string());
        }
        permit_conversion(shared, generation);
        let (log, now) = (measure_log(shared, generation), Instant::now());
        if let Some(index) = purges.next_purge(&log, &shared.options, now) {
            generation.purges.request(&generation.raft, index).await;
        }
        if log.is_snapshot_due(&shared.options) && now >= snapshot_not_before && shared.guard.check().is_ok()
        {
            trigger_snapshot(generation).await;
        }
        tokio::select! {
            changed = metrics.changed(), if !is_polling => if changed.is_err() {
                return GenerationEnd::Failed("the Raft core ended".to_owned());
            },
            () = sleep(METRICS_INTERVAL), if is_polling => {}
            Some(changed) = until_server_change(&mut server_metrics, &server), if is_polling => {
                (server, has_server_changed) = (changed, true);
            }
            _ = nodes.changed() => {}
            _ = verified.changed() => {}
            // The sender lives in `shared`.
            _ = contradiction.changed() => {
                let reason = contradiction.borrow_and_update().clone().unwrap_or_default();
                shared.machine.mark_failed(&reason);
                return GenerationEnd::Failed(reason);
            }
            _ = log_failure.changed() => {
                let reason = log_failure.borrow().clone();
                return GenerationEnd::Failed(reason.unwrap_or_else(|| "the log writer ended".to_owned()));
            }
            _ = attempts.changed() => if attempts.borrow_and_update().failure.is_some() {
                snapshot_not_before = Instant::now() + SNAPSHOT_RETRY;
            },
            _ = tick.tick() => shared.guard.refresh_in_background(),
            request = requests.recv() => match request {
                None | Some(SupervisorRequest::Shutdown) => return GenerationEnd::Shutdown,
                Some(SupervisorRequest::Snapshot(wanted)) => {
                    let covered = shared.local_member().snapshots.current_index();
                    if covered.is_none() || covered < wanted {
                        trigger_snapshot(generation).await;
                    }
                }
                #[cfg(test)]
                Some(SupervisorRequest::FailNextWrite) => generation.log.fail_next_write(),
                #[cfg(test)]
                Some(SupervisorRequest::Die) => return GenerationEnd::Died,
            },
        }
    }
}

fn measure_log(shared: &SharedNode, generation: &Generation) -> LogMeasurements {
    let position = |index: Option<u64>| index.map_or(0, |index| index + 1);
    let snapshots = &shared.local_member().snapshots;
    let metrics = generation.raft.metrics();
    let metrics = metrics.borrow_watched();
    let membership = metrics.membership_config.membership();
    LogMeasurements {
        applied_position: position(shared.machine.applied_index()),
        snapshot_position: position(snapshots.current_index()),
        purgeable_position: position(metrics.snapshot.map(|id| id.index)),
        purged_position: position(metrics.purged.map(|id| id.index)),
        applied_bytes: shared.machine.applied_bytes(),
        bytes_since_snapshot: shared.machine.bytes_since_snapshot(),
        snapshot_size: snapshots.current_size(),
        free_bytes: shared.guard.free_bytes(),
        total_bytes: shared.guard.total_bytes(),
        has_peers: membership.nodes().nth(1).is_some(),
        voter_rank: membership.voter_ids().filter(|voter| *voter < metrics.id).count() as u64,
    }
}

async fn trigger_snapshot(generation: &Generation) {
    // The metrics show when the core has stopped.
    if let Err(fatal) = generation.raft.trigger().snapshot().await {
        tracing::debug!(%fatal, "cannot trigger a snapshot: the Raft core has stopped");
    }
}

/// Reopens the storage, retrying indefinitely with backoff. Returns `None` on shutdown.
async fn reopen(
    shared: &Arc<SharedNode>,
    requests: &mut mpsc::Receiver<SupervisorRequest>,
) -> Option<Generation> {
    let mut backoff = Backoff::new(shared.options.reopen_delay_min, shared.options.reopen_delay_max);
    loop {
        tokio::select! {
            () = sleep(backoff.next_delay()) => {}
            () = until_shutdown(requests) => return None,
        }
        shared.guard.refresh();
        if let Err(below) = shared.guard.check() {
            tracing::debug!(free_bytes = below.free_bytes, "storage is not reopened while the disk is full");
            continue;
        }
        match Generation::open(shared).await {
            Ok(generation) => {
                tracing::info!("storage is open again");
                shared.commands.queue.set_gate(Gate::Open);
                return Some(generation);
            }
            Err(error) => {
                tracing::warn!(%error, "storage cannot be reopened yet");
                shared.publish_down(NodeState::StorageFailed, Some(error.to_string()));
            }
        }
    }
}

async fn wait_for_shutdown(requests: &mut mpsc::Receiver<SupervisorRequest>) -> Option<Generation> {
    until_shutdown(requests).await;
    None
}

/// Waits for shutdown, and discards requests that need a Raft core.
async fn until_shutdown(requests: &mut mpsc::Receiver<SupervisorRequest>) {
    loop {
        match requests.recv().await {
            None | Some(SupervisorRequest::Shutdown) => return,
            Some(SupervisorRequest::Snapshot(_)) => {}
            #[cfg(test)]
            Some(SupervisorRequest::Die) => return,
            #[cfg(test)]
            Some(SupervisorRequest::FailNextWrite) => {}
        }
    }
}

/// Commits the queued commands and closes the generation.
async fn end(shared: &SharedNode, resources: &mut ProcessResources, mut generation: Generation) {
    // Parked commands should reach the log before this node reports that it has stopped.
    shared.commands.queue.unpark();
    generation.end_tasks().await;
    shared.commands.queue.set_gate(Gate::Closing);
    if let Some(driver) = &mut resources.driver {
        match tokio::time::timeout(DRAIN_MAX, driver).await {
            Ok(Ok(())) => resources.driver = None,
            Ok(Err(error)) => tracing::error!(%error, "the task that proposes commands failed"),
            Err(_elapsed) => tracing::warn!("timed out committing pending commands at shutdown"),
        }
    }
    shared.detach();
    generation.close().await;
    shared.commands.queue.fail_all(&ProposeError::Closing);
    shared.commands.fail_pending(UnavailableReason::Stopped);
}

//! The checks behind `/livez`, `/readyz` and the gRPC health service.

use std::sync::Arc;
use std::time::Duration;

use rookery_background::task::{self, FailurePolicy};
use rookery_engine::actors::session::fence;
use rookery_engine::actors::session::gate::ConnectGate;
use rookery_engine::actors::shard::Shards;
use rookery_engine::clock;
use rookery_engine::observe::health::{Check, Checks};
use rookery_engine::store::queues::Queues;
use rookery_engine::store::{Lease, NodeState};

use crate::app::monitor::{disk, serving};
use crate::app::parts::ListenerParts;
use crate::app::setup::certificates::CertificateState;

/// A connection thread that makes no progress for this long counts as dead.
const SHARD_SILENCE_MAX: Duration = Duration::from_secs(20);

/// Whether the process works: `/livez`.
pub fn liveness(parts: &ListenerParts<'_>) -> Checks {
    Checks(vec![shards_make_progress(&parts.environment.shards), tasks_run()])
}

/// Whether the node should get traffic: `/readyz`, and the health service of the API.
pub fn readiness(parts: &ListenerParts<'_>, certificate: &Arc<CertificateState>) -> Checks {
    Checks(vec![
        shards_make_progress(&parts.environment.shards),
        not_draining(&parts.environment.gate),
        has_joined(parts),
        is_trusted(certificate),
        is_not_fenced(parts.environment.lease.clone()),
        storage_serves(parts),
        queues_are_stored(parts.store.queues()),
        tasks_run(),
    ])
}

/// Adds the check of `/readyz?replicas`.
pub fn with_replicas(mut ready: Checks, parts: &ListenerParts<'_>) -> Checks {
    let replicas = Arc::clone(parts.replicas);
    ready
        .0
        .push(Check { name: "replicas", run: Arc::new(move || replicas.obstacle().map_or(Ok(None), Err)) });
    ready
}

/// Whether every connection thread advances its timer wheel. Never depends on the disk or on other nodes.
fn shards_make_progress(shards: &Shards) -> Check {
    // Before a thread's first tick, measure from the start of the node rather than from system boot.
    let (shards, started) = (shards.clone(), clock::uptime_s());
    let run = move || {
        let now = clock::uptime_s();
        for (number, shard) in shards.iter().enumerate() {
            let silent = now.saturating_sub(shard.counters.heartbeat_s.get().max(started));
            if silent > SHARD_SILENCE_MAX.as_secs() {
                return Err(format!("connection thread {number} has been stalled for {silent} s"));
            }
        }
        Ok(None)
    };
    Check { name: "connection threads", run: Arc::new(run) }
}

/// Lists the failed background tasks. The check fails if any of them is essential.
fn tasks_run() -> Check {
    let run = || {
        let failures = task::failures();
        let text = failures.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ");
        match failures.iter().any(|failure| failure.policy == FailurePolicy::Essential) {
            true => Err(text),
            false => Ok((!failures.is_empty()).then_some(text)),
        }
    };
    Check { name: "background tasks", run: Arc::new(run) }
}

fn not_draining(gate: &Arc<ConnectGate>) -> Check {
    let gate = Arc::clone(gate);
    let run = move || if gate.is_draining() { Err("the node is draining".to_owned()) } else { Ok(None) };
    Check { name: "accepting", run: Arc::new(run) }
}

fn has_joined(parts: &ListenerParts<'_>) -> Check {
    let (own_node, status) = (parts.environment.own_node.clone(), parts.store.status());
    let run = move || match own_node.get() {
        Some(_) => Ok(None),
        None => {
            let why = serving::waits_for_cluster(&status.borrow()).map(|why| format!(": {why}"));
            Err(format!("the node has still to join its cluster{}", why.unwrap_or_default()))
        }
    };
    Check { name: "membership", run: Arc::new(run) }
}

/// Clients that trust the cluster's CA must only reach nodes that have adopted it.
fn is_trusted(certificate: &Arc<CertificateState>) -> Check {
    let certificate = Arc::clone(certificate);
    let run = move || match certificate.is_unsettled() {
        false => Ok(None),
        true => Err("the node has not received its cluster's CA yet".to_owned()),
    };
    Check { name: "certificate", run: Arc::new(run) }
}

fn is_not_fenced(lease: Lease) -> Check {
    let run = move || if lease.is_valid() { Ok(None) } else { Err(fence::reason(&lease)) };
    Check { name: "lease", run: Arc::new(run) }
}

/// Reports a failure of this node's queue replicas. The node stays ready, because its clients can use replicas on other
/// nodes, and clean sessions need none.
fn queues_are_stored(queues: Queues) -> Check {
    Check { name: "queues", run: Arc::new(move || Ok(queues.failure())) }
}

fn storage_serves(parts: &ListenerParts<'_>) -> Check {
    let (status, lease, limits_tried) =
        (parts.store.status(), parts.store.lease(), parts.store.limits_tried());
    let run = move || {
        let status = status.borrow();
        match status.state {
            // A full disk refuses changes, but sessions still open and close, so the node stays ready until even
            // sessions cannot be stored.
            NodeState::StorageFull if status.disk_free_bytes < status.disk_reserve_bytes / 2 => {
                Err(format!("disk is full: {} bytes free", status.disk_free_bytes))
            }
            NodeState::Starting | NodeState::StorageFailed | NodeState::ReplicaFailed | NodeState::Closed => {
                Err(format!("{} {}", status.state, status.failure.as_deref().unwrap_or_default()))
            }
            _ if lease.is_valid() && !*limits_tried.borrow() => {
                Err("the configured quotas are not in force yet".to_owned())
            }
            // The lease check covers whether there is a leader.
            _ => Ok(disk::shortage(&status)),
        }
    };
    Check { name: "storage", run: Arc::new(run) }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn a_dead_task_is_named_and_an_essential_one_fails_the_check() {
        let check = tasks_run().run;
        assert_eq!(check(), Ok(None));
        task::optional("warnings", async { Err("no disk") }).now_or_never().unwrap();
        assert_eq!(check(), Ok(Some("task `warnings` has failed: no disk".to_owned())));
        task::essential("fence", async { Err("no lease") }).now_or_never().unwrap();
        assert!(check().unwrap_err().contains("task `fence` has failed: no lease"));
    }
}

//! Detects this node's problems, for status and metrics. No check waits for the disk or for another node.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use rookery_engine::actors::session::fence;
use rookery_engine::clock;
use rookery_engine::domain::cluster_time::describe_offset;
use rookery_engine::store::{NodeState, Store};
use rookery_engine::verify::password::PasswordVerifier;
use rookery_proto::rookery::admin::v1::NodeProblem;

use super::thread_load::ThreadLoad;
use super::{disk, serving};
use crate::api::problems::ProblemKind;
use crate::app::file_access;

/// Finds the problems of this node.
pub struct NodeMonitor {
    pub load: Arc<ThreadLoad>,
    store: Arc<Store>,
    data_dir: PathBuf,
    passwords: Arc<PasswordVerifier>,
}

impl NodeMonitor {
    pub fn new(store: Arc<Store>, data_dir: &Path, passwords: Arc<PasswordVerifier>) -> Self {
        Self { load: Arc::default(), store, data_dir: data_dir.to_owned(), passwords }
    }

    /// The current fsync latency of the slower log.
    pub fn sync_latency(&self) -> Duration {
        self.store.disk_health().sync_latency()
    }

    /// The current problems.
    pub fn problems(&self) -> Vec<NodeProblem> {
        self.checks().into_iter().filter_map(|(kind, message)| Some(kind.problem(message?))).collect()
    }

    /// Every check, with a message if it has found a problem. A kind may occur more than once.
    pub fn checks(&self) -> Vec<(ProblemKind, Option<String>)> {
        let status = self.store.status().borrow().clone();
        let queues = self.store.queues();
        let disk_health = self.store.disk_health();
        let damage = queues.damage();
        let catalog_failure = |state| {
            (status.state == state)
                .then(|| format!("catalog {state}: {}", status.failure.as_deref().unwrap_or_default()))
        };
        let queue_failure = queues
            .failure()
            .filter(|why| damage.as_ref() != Some(why))
            .map(|why| format!("its replicas of queues have failed: {why}"));

        let mut checks = Vec::new();
        let mut add = |kind, message| checks.push((kind, message));
        add(ProblemKind::Fenced, self.fenced());
        add(ProblemKind::DiskFull, disk::shortage(&status).or_else(|| disk::queue_shortage(queues.disk()?)));
        add(ProblemKind::StorageFailed, catalog_failure(NodeState::StorageFailed));
        add(ProblemKind::StorageFailed, queue_failure);
        add(ProblemKind::StorageDamaged, damage);
        add(ProblemKind::DiskStalled, disk_health.stalled());
        add(ProblemKind::ReplicaDiverged, catalog_failure(NodeState::ReplicaFailed));
        add(ProblemKind::ReplicaDiverged, self.conflicting_replicas());
        add(ProblemKind::ForeignCluster, self.store.foreign_cluster_warning(&self.data_dir));
        add(ProblemKind::DiskSlow, disk_health.slow());
        add(ProblemKind::FileStalled, file_access::stalled());
        add(ProblemKind::PeerUnreachable, self.unreachable_peers());
        add(ProblemKind::ClockOffset, clock::offset_ms().and_then(describe_offset));
        add(ProblemKind::PasswordOverload, self.password_overload());
        checks
    }

    fn password_overload(&self) -> Option<String> {
        let overload = self.passwords.overload(clock::monotonic())?;
        Some(format!(
            "password checks are overloaded: {} are waiting, the oldest for {} s; generated passwords and \
             certificates need no slow hash",
            overload.waiting,
            overload.longest_wait.as_secs()
        ))
    }

    fn fenced(&self) -> Option<String> {
        let lease = self.store.lease();
        let since = serving::fenced_since(&lease)?;
        let seconds = clock::now().seconds().saturating_sub(since.seconds());
        Some(format!("{} (not serving for {seconds} s)", fence::reason(&lease)))
    }

    /// A replica that differs from a majority is rebuilt at once, and shows as under-replication instead.
    fn conflicting_replicas(&self) -> Option<String> {
        let count = self.store.queues().metrics().verify.conflicts.load(Ordering::Relaxed);
        (count > 0).then(|| {
            format!("the replicas differ in {count} of the partitions; see `rookery partition verify`")
        })
    }

    fn unreachable_peers(&self) -> Option<String> {
        let unreachable = self.store.liveness().unreachable;
        let members = Arc::clone(&self.store.members().borrow());
        let names: Vec<&str> = members
            .iter()
            .filter(|it| unreachable.contains(&it.node_id))
            .map(|it| it.name.as_str())
            .collect();
        (!names.is_empty()).then(|| format!("cannot reach {}", names.join(", ")))
    }
}

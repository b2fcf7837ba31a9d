//! Leases and evictions, which determine the nodes that may serve clients.
//!
//! Every node, including the leader, renews its lease with the leader many times per lease period ([`renewal`]).
//! [`grants`] and [`cliques`] contain the leader's rules and their safety argument, `simulation` tests them, and
//! [`decisions`] proposes the resulting evictions. After a start or an eviction, a node must commit an entry that
//! begins a new epoch before it gets a lease ([`registration`]). [`report`] provides the status for operators.
//!
//! A term alone does not identify a leader, because openraft lets a node with a higher ID win within another node's
//! term. A node therefore sends requests only to the leader in its stored vote, and a leader accepts only requests for
//! its own term.
//!
//! The leader keeps a [`known_node`] for each node and works with the lease lengths of [`terms`]; [`former`] tells a
//! new leader when the leases of earlier ones have expired. A follower judges its leader with a [`leader_monitor`].

mod cliques;
mod decisions;
pub(crate) mod former;
#[cfg(test)]
mod grant_tests;
mod grants;
mod known_node;
mod leader_monitor;
mod registration;
mod renewal;
mod report;
#[cfg(test)]
mod simulation;
mod terms;

pub use report::{Liveness, NodeLiveness};

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::FutureExt as _;
use openraft::async_runtime::WatchReceiver as _;
use parking_lot::Mutex;
use rand::Rng;
use rookery_background::task;
use rookery_proto::rookery::cluster::v1::{RenewLeaseRequest, RenewLeaseResponse};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::entries::command::{EvictNode, EvictionReason, SystemChange};
use crate::entries::nodes::LeaseTime;
use crate::entries::raft::{LogId, MetricsWatch, Raft, ServerMetrics, StoredMembership, Vote};
use crate::interface::error::ProposeError;
use crate::interface::events::{ClusterEventKind, ClusterEvents};
use crate::interface::formats::{Formats, Release};
use crate::interface::health::LeaderHealth;
use crate::interface::lease::{LeaseState, now_ns};
use crate::interface::peer::BoxFuture;
use crate::machine::applied::Applied;
use crate::storage::log_store::LogStore;
use crate::transport::Channels;
use grants::{
    AppliedState, GrantSettings, Grants, LeadershipStart, LeaseRefusal, LeaseRequest, LeaseResponse,
};
use leader_monitor::LeaderMonitor;
use registration::FlapDamping;
use renewal::RenewalState;

/// How often lease expiry is checked, and how often a sole voter without a Raft core renews its own lease.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The timeout for committing this node's own eviction at shutdown.
const RETIRE_MAX: Duration = Duration::from_secs(2);
/// The limit for the list of unreachable nodes in a request, far above any real cluster size.
const UNREACHABLE_MAX: usize = 1_000;
/// A peer's version string is truncated to this length.
const VERSION_BYTES_MAX: usize = 64;

/// Commits a node table change through the current leader, and returns its log index.
pub(crate) type Propose =
    Arc<dyn Fn(SystemChange) -> BoxFuture<Result<u64, ProposeError>> + Send + Sync + 'static>;

/// Maintains this node's lease, and grants leases while this node is the leader. Clones share their state.
#[derive(Clone)]
pub(crate) struct LivenessControl {
    inner: Arc<Inner>,
}

struct Inner {
    applied: Arc<Applied>,
    /// The lease length to use if the log records none.
    lease: Duration,
    release: Release,
    /// A time at which this process already held the data directory lock.
    started_at: u64,
    /// The log ID of the current membership, and when this process first saw it.
    membership: Mutex<Option<(Option<LogId>, u64)>>,
    grants: Mutex<Grants>,
    renewal_state: watch::Sender<RenewalState>,
    /// The members to which this node has no working link.
    unreachable: watch::Sender<BTreeSet<u64>>,
    core: Mutex<LivenessCore>,
    cores: AtomicU64,
    damping: Mutex<FlapDamping>,
    leader_monitor: Mutex<LeaderMonitor>,
    /// Set at shutdown, after which the node never serves again.
    is_retired: AtomicBool,
    was_serving: AtomicBool,
}

/// The current Raft core, or the reason why there is none.
enum LivenessCore {
    Running(Running),
    Down { reason: String, serves_alone: bool },
}

/// A Raft core with its log.
#[derive(Clone)]
struct Running {
    number: u64,
    /// The term in which the core already led when these tasks started, if any.
    resumed: Option<u64>,
    log: LogStore,
    metrics: MetricsWatch<ServerMetrics>,
    propose: Propose,
}

/// The tasks that belong to one Raft core. They end when this is dropped.
pub(crate) struct LivenessTasks {
    inner: Arc<Inner>,
    tasks: [JoinHandle<()>; 3],
}

impl LivenessControl {
    /// Starts in the fenced state. Must be called on the node's runtime, because it spawns the lease expiry task.
    pub(crate) fn new(applied: Arc<Applied>, lease: Duration, release: Release) -> LivenessControl {
        let state = applied.lease.state();
        let reason = "the node is starting".to_owned();
        let inner = Arc::new(Inner {
            applied,
            lease,
            release,
            started_at: now_ns(),
            membership: Mutex::default(),
            grants: Mutex::new(Grants::new(GrantSettings::new(0, lease))),
            renewal_state: watch::channel(RenewalState::default()).0,
            unreachable: watch::channel(BTreeSet::new()).0,
            core: Mutex::new(LivenessCore::Down { reason, serves_alone: false }),
            cores: AtomicU64::new(0),
            damping: Mutex::default(),
            leader_monitor: Mutex::default(),
            is_retired: AtomicBool::new(false),
            was_serving: AtomicBool::new(false),
        });
        tokio::spawn(task::essential("lease expiry", check_expiry(Arc::downgrade(&inner), state)).boxed());
        LivenessControl { inner }
    }

    /// Starts the renewal, registration and eviction tasks for a Raft core. The node must have its identity
    /// ([`Applied::origin`]), and must have applied all entries that its log marks as committed.
    pub(crate) fn start(
        &self,
        raft: &Raft,
        log: &LogStore,
        channels: Channels,
        propose: Propose,
        is_vote_trusted: watch::Receiver<bool>,
    ) -> LivenessTasks {
        let inner = &self.inner;
        let own_id = inner.own_id();
        {
            let mut grants = inner.grants.lock();
            if grants.own_id() != own_id {
                *grants = Grants::new(GrantSettings::new(own_id, inner.lease));
            }
        }
        let number = inner.cores.fetch_add(1, Ordering::Relaxed) + 1;
        let metrics = raft.server_metrics();
        let led = log.vote().filter(|vote| vote.committed && vote.leader_id.node_id == own_id);
        let resumed = led.map(|vote| vote.leader_id.term);
        let running = Running { number, resumed, log: log.clone(), metrics, propose: Arc::clone(&propose) };
        *inner.core.lock() = LivenessCore::Running(running.clone());
        inner.applied.events.open();
        let tasks = [
            tokio::spawn(
                task::essential(
                    "lease renewal",
                    renewal::run(Arc::clone(inner), running, channels, is_vote_trusted),
                )
                .boxed(),
            ),
            tokio::spawn(
                task::essential(
                    "node registration",
                    registration::run(Arc::clone(inner), Arc::clone(&propose)),
                )
                .boxed(),
            ),
            tokio::spawn(task::essential("evictions", decisions::run(Arc::clone(inner), propose)).boxed()),
        ];
        LivenessTasks { inner: Arc::clone(inner), tasks }
    }

    /// Records that the Raft core has stopped. `is_fault` means that the applied state can no longer be trusted, so
    /// even a single node must stop serving.
    pub(crate) fn down(&self, reason: &str, is_fault: bool) {
        let inner = &self.inner;
        inner.stop(reason, is_fault);
        if is_fault {
            inner.applied.lease.end_permanently(reason);
        }
        inner.check_expiry();
    }

    /// Handles a lease renewal request.
    pub(crate) fn answer(&self, from: u64, request: RenewLeaseRequest) -> RenewLeaseResponse {
        let term = request.term;
        let peer_latency = Duration::from_millis(request.sync_ms);
        let own_latency =
            self.inner.running().map(|it| it.log.probe_sync_latency(peer_latency)).unwrap_or_default();
        let answer = self.inner.answer(LeaseRequest {
            node_id: from,
            term,
            incarnation: request.incarnation,
            epoch: request.epoch,
            applied_index: request.applied_index,
            effective_index: request.effective_index,
            log_index: request.log_index,
            echo: request.echo_ns,
            proved_ago: request.proved_ago_ms.map(|ago_ms| ago_ms.saturating_mul(1_000_000)),
            unreachable: request.unreachable.into_iter().take(UNREACHABLE_MAX).collect(),
            has_slow_disk: own_latency.is_outlier(peer_latency),
            version: shortened(request.version),
            formats: Formats::announced(request.oldest_format, request.newest_format),
        });
        let (valid_ms, reason, giving_up) = match answer.granted {
            Ok(valid_ns) => (valid_ns / 1_000_000, String::new(), false),
            Err(refusal) => (0, refusal.to_string(), matches!(refusal, LeaseRefusal::Evicting(_))),
        };
        RenewLeaseResponse {
            granted: valid_ms > 0,
            valid_ms,
            leader_clock_ns: answer.clock,
            reason,
            term,
            applied_index: answer.applied_index,
            may_register: answer.may_register,
            giving_up,
            origins: Vec::new(),
            sync_ms: if answer.granted == Err(LeaseRefusal::NotLeader) {
                0
            } else {
                own_latency.current().as_millis() as u64
            },
        }
    }

    /// This node's verdict on the last leader that it asked for a lease.
    pub(crate) fn leader_health(&self) -> LeaderHealth {
        self.inner.leader_monitor.lock().health(tokio::time::Instant::now())
    }

    /// Recent events.
    pub(crate) fn events(&self) -> ClusterEvents {
        self.inner.applied.events.clone()
    }

    /// The members that this node cannot reach, registered or not. Updated from the state of the links.
    pub(crate) fn unreachable(&self) -> &watch::Sender<BTreeSet<u64>> {
        &self.inner.unreachable
    }

    /// Evicts this node, so that other nodes need not wait for its lease to expire. Called during a clean shutdown,
    /// after all clients are disconnected. The node never serves again. Takes at most 2 s.
    pub(crate) async fn retire(&self) {
        let inner = &self.inner;
        inner.is_retired.store(true, Ordering::Release);
        inner.applied.lease.end_permanently("the node is shutting down");
        let nodes = inner.applied.nodes();
        let (Some(epoch), Some(running)) = (inner.applied.own_epoch(), inner.running()) else { return };
        if nodes.registered().len() < 2 {
            return;
        }
        let evicted = EvictNode {
            node_id: inner.own_id(),
            epoch,
            reason: EvictionReason::Left.into(),
            ..EvictNode::default()
        };
        match timeout(RETIRE_MAX, (running.propose)(SystemChange::Evict(evicted))).await {
            Ok(Ok(index)) => tracing::debug!(index, "announced this node's shutdown"),
            Ok(Err(error)) => {
                tracing::warn!(%error, "cannot announce the shutdown; other nodes will wait for this node's lease to expire")
            }
            Err(_elapsed) => tracing::warn!(
                "cannot announce the shutdown; other nodes will wait for this node's lease to expire"
            ),
        }
    }
}

impl Drop for LivenessTasks {
    fn drop(&mut self) {
        self.tasks.iter().for_each(JoinHandle::abort);
        self.inner.stop("it is being restarted", false);
    }
}

impl Inner {
    fn own_id(&self) -> u64 {
        self.applied.origin().map_or(0, |origin| origin.node_id)
    }

    fn is_retired(&self) -> bool {
        self.is_retired.load(Ordering::Acquire)
    }

    /// Marks the Raft core as down. A sole voter keeps serving unless `is_fault` is set.
    fn stop(&self, reason: &str, is_fault: bool) {
        let is_sole_voter = self.grants.lock().is_sole_voter();
        let mut core = self.core.lock();
        let could_serve = match *core {
            LivenessCore::Running(_) => is_sole_voter,
            LivenessCore::Down { serves_alone, .. } => serves_alone,
        };
        *core = LivenessCore::Down { reason: reason.to_owned(), serves_alone: could_serve && !is_fault };
    }

    fn running(&self) -> Option<Running> {
        match &*self.core.lock() {
            LivenessCore::Running(running) => Some(running.clone()),
            LivenessCore::Down { .. } => None,
        }
    }

    /// Handles a lease request from a peer or from this node.
    fn answer(&self, request: LeaseRequest) -> LeaseResponse {
        // Get the core under the lock, so that an old core's state cannot overwrite its successor's.
        let mut grants = self.grants.lock();
        let running = self.running();
        let now = self.refresh(&mut grants, running.as_ref());
        grants.renew(request, now)
    }

    /// Updates the grants with this node's current state, including whether it leads; returns the time used.
    fn refresh(&self, grants: &mut Grants, running: Option<&Running>) -> u64 {
        let own_id = self.own_id();
        // Read the clock before the vote, so that the vote proves that this node followed no other leader at `now`.
        let now = now_ns();
        let leading = running.and_then(|running| Some((running, running.leads(own_id)?)));
        let seen = running.map(|running| self.see_membership(running));
        let (Some((running, term)), Some((membership, voters_since))) = (leading, seen) else {
            grants.follow();
            return now;
        };
        if !grants.is_leading(term, running.number) {
            let log_end = running.log.last().map_or(0, |id| id.index);
            let clock_base = rand::rng().next_u64();
            let is_elected = running.resumed != Some(term);
            let generation = running.number;
            grants.lead(LeadershipStart { term, generation, log_end, clock_base, is_elected }, now);
        }
        // Read the applied position first, so that the node table is at least as new.
        let last = self.applied.last();
        let nodes = self.applied.nodes();
        let applied_state = AppliedState {
            applied_index: last.map_or(0, |id| id.index),
            is_own_entry: last.is_some_and(|id| (id.leader_id.term, id.leader_id.node_id) == (term, own_id)),
            nodes: &nodes,
            voters: membership.membership().get_joint_config(),
            voters_since,
        };
        grants.refresh(&applied_state, now);
        now
    }

    /// The membership, and when this process saw it first. Called with the grants locked.
    fn see_membership(&self, running: &Running) -> (Arc<StoredMembership>, u64) {
        let membership = Arc::clone(&running.metrics.borrow_watched().membership_config);
        let mut seen = self.membership.lock();
        let log_id = *membership.log_id();
        let since = seen.filter(|(known, _)| *known == log_id).map_or_else(now_ns, |(_, since)| since);
        *seen = Some((log_id, since));
        (membership, since)
    }

    /// The lease length, as of the last applied entry.
    fn lease_time(&self) -> LeaseTime {
        self.applied.nodes().lease(self.lease)
    }

    /// Detects lease expiry and records fencing events. Also renews the lease of a sole voter whose Raft core is down:
    /// nothing can be committed meanwhile, so its applied state is current.
    fn check_expiry(&self) {
        let serves_alone = match &*self.core.lock() {
            LivenessCore::Down { serves_alone, .. } => *serves_alone && !self.is_retired(),
            LivenessCore::Running(_) => false,
        };
        let lease = &self.applied.lease;
        if serves_alone && let Some(epoch) = self.applied.own_epoch() {
            let lease_ns = u64::try_from(self.lease_time().current.as_nanos()).unwrap_or(u64::MAX);
            lease.extend(epoch, now_ns().saturating_add(lease_ns));
        }
        lease.expire(|| self.expiry_reason());
        let state = lease.state().borrow().clone();
        let is_serving = matches!(state, LeaseState::Serving { .. });
        if self.was_serving.swap(is_serving, Ordering::AcqRel) == is_serving {
            return;
        }
        let events = &self.applied.events;
        match state {
            LeaseState::Serving { epoch } => {
                let text = format!("this node serves in epoch {epoch}");
                events.push(ClusterEventKind::Unfenced, self.own_id(), None, text);
            }
            LeaseState::Fenced { reason, .. } => {
                let text = format!("this node is fenced and not serving clients: {reason}");
                events.push(ClusterEventKind::Fenced, self.own_id(), None, text);
            }
        }
    }

    /// Why the lease was not renewed, for operators.
    fn expiry_reason(&self) -> String {
        if let LivenessCore::Down { reason, .. } = &*self.core.lock() {
            return format!("replication stopped: {reason}");
        }
        self.renewal_state.borrow().expiry_reason(self.own_id())
    }
}

impl Running {
    /// The current term, if both the metrics and the stored vote show this node as the leader.
    fn leads(&self, own_id: u64) -> Option<u64> {
        let is_leader = self.metrics.borrow_watched().state.is_leader();
        let vote = self.log.vote().filter(|vote| is_leader && vote.committed);
        vote.filter(|vote| vote.leader_id.node_id == own_id).map(|vote| vote.leader_id.term)
    }

    /// The stored vote, if it names an elected leader.
    fn leader(&self) -> Option<Vote> {
        self.log.vote().filter(|vote| vote.committed)
    }

    /// Waits until the stored vote differs from `vote`, or the core stops.
    async fn until_other_leader(&self, vote: &Vote) {
        let mut metrics = self.metrics.clone();
        while self.leader().as_ref() == Some(vote) && metrics.changed().await.is_ok() {}
    }
}

/// Checks for lease expiry until the node is dropped.
async fn check_expiry(node: Weak<Inner>, mut state: watch::Receiver<LeaseState>) {
    loop {
        let Some(inner) = node.upgrade() else { return };
        state.mark_unchanged();
        inner.check_expiry();
        let wait = inner.applied.lease.remaining().map_or(POLL_INTERVAL, |left| left.min(POLL_INTERVAL));
        drop(inner);
        tokio::select! {
            () = tokio::time::sleep(wait) => {}
            changed = state.changed() => if changed.is_err() {
                return;
            },
        }
    }
}

fn shortened(mut version: String) -> String {
    version.truncate(version.floor_char_boundary(VERSION_BYTES_MAX));
    version
}

//! Schedules the comparisons of one replica, and acts on their results.

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use prost::Message as _;
use rookery_proto::rookery::cluster::v1::frame_item::Body;
use rookery_proto::rookery::cluster::v1::{DigestReport, VerifyRequest};
use tokio::time::Instant;

use super::comparison::{Comparison, REBUILD_DELAY};
use super::digest::{DigestProgress, DigestThrottle};
use crate::partitions::core::{HostContext, ReplicaCore};
use crate::partitions::leadership::Leadership;
use crate::partitions::options::VerifyOptions;
use crate::partitions::owner::RequestOrigin;
use crate::partitions::peers::item;

/// The minimum pause before an unscheduled comparison, and before a lost proposal is repeated.
const PAUSE: Duration = Duration::from_secs(5);
/// The maximum number of waiting requests. Beyond this limit the oldest request gets no answer.
const REQUESTS_MAX: usize = 16;

/// The work budget that a node's replicas share in the current tick.
pub(in crate::partitions) struct VerifyBudget<'a> {
    options: &'a VerifyOptions,
    job_token: &'a Arc<()>,
    throttle: &'a mut DigestThrottle,
    may_read: bool,
    /// An open scan keeps replaced files on disk, so a node starts no comparison while it computes a digest.
    may_start: bool,
}

impl<'a> VerifyBudget<'a> {
    pub(in crate::partitions) fn new(
        options: &'a VerifyOptions,
        job_token: &'a Arc<()>,
        throttle: &'a mut DigestThrottle,
        is_computing: bool,
    ) -> Self {
        Self {
            options,
            job_token,
            throttle,
            may_read: true,
            may_start: !is_computing && (options.is_supported)(),
        }
    }
}

#[derive(Default)]
pub(in crate::partitions) struct Verifier {
    comparison: Option<Comparison>,
    proposed_at: Option<Instant>,
    /// Requests that wait for a result.
    requests: VecDeque<RequestOrigin>,
    /// Whether a request needs a comparison that has not started yet.
    is_requested: bool,
    /// Whether the last finished comparison found a difference and no majority.
    pub(in crate::partitions) has_conflict: bool,
}

/// The voters as of the last applied entry, unless the membership is changing.
fn applied_voters(core: &ReplicaCore) -> Option<BTreeSet<u64>> {
    let [voters] = &core.record.members.as_ref()?.voters[..] else { return None };
    Some(voters.replicas.iter().copied().collect())
}

impl Verifier {
    /// Starts a digest. Called right after a marked entry is applied.
    pub(in crate::partitions) fn begin(
        &mut self,
        core: &mut ReplicaCore,
        host: &mut HostContext,
    ) -> io::Result<()> {
        let voters = applied_voters(core).filter(|voters| voters.contains(&core.replica));
        let Some((voters, entry)) = voters.zip(core.record.applied) else { return Ok(()) };
        core.save(&mut *host.owner)?;
        let own = DigestProgress::start(core.partition, host.owner.digest(&core.records()));
        self.comparison = Some(Comparison::new(core.partition, entry, voters, own, host.peers.now));
        self.proposed_at = None;
        self.is_requested = false;
        Ok(())
    }

    pub(in crate::partitions) fn request(&mut self, origin: RequestOrigin, request: VerifyRequest) {
        if self.requests.len() == REQUESTS_MAX {
            self.requests.pop_front();
        }
        self.requests.push_back(origin);
        self.is_requested |= !request.resume || self.comparison.is_none();
    }

    pub(in crate::partitions) fn report(&self, replica: u64) -> Option<DigestReport> {
        self.comparison.as_ref().map(|comparison| comparison.report(replica))
    }

    pub(in crate::partitions) fn is_computing(&self) -> bool {
        self.comparison.as_ref().is_some_and(|comparison| comparison.own.is_running())
    }

    /// Continues the current comparison. Returns whether this replica must be deleted and rebuilt.
    pub(in crate::partitions) fn tick(
        &mut self,
        core: &ReplicaCore,
        host: &mut HostContext,
        budget: &mut VerifyBudget<'_>,
    ) -> bool {
        let Some(comparison) = &mut self.comparison else { return false };
        let partition = core.partition;
        let index = comparison.entry.index;
        let metrics = &budget.options.metrics;
        let peers = &mut host.peers;

        comparison.own.poll(partition, budget.throttle, peers.now);
        if comparison.own.is_running() {
            if peers.is_full(peers.own_id) {
                // The scan would keep compactions from freeing space.
                comparison.own = DigestProgress::abandon(partition, &io::ErrorKind::StorageFull.into());
            } else if budget.throttle.allows_slice(peers.now) && std::mem::take(&mut budget.may_read) {
                comparison.own.resume(partition, &*peers.environment, budget.job_token);
            }
        }
        let was_settled = comparison.settled_at.is_some();
        comparison.collect(peers);
        if comparison.settled_at.is_some() {
            metrics.comparisons.fetch_add((!was_settled).into(), Ordering::Relaxed);
            if comparison.is_conflict() && !self.has_conflict {
                tracing::error!(
                    partition,
                    index,
                    "replica digests differ and none has a majority; no replica is rebuilt"
                );
            }
            // A comparison with too few digests does not show that an earlier conflict is over.
            self.has_conflict =
                comparison.is_conflict() || self.has_conflict && comparison.majority().is_none();
            while let Some(origin) = self.requests.pop_front_if(|_| !self.is_requested) {
                let answer = Body::Answer(comparison.outcome().encode_to_vec().into());
                peers.send(origin.node_id, item(partition, origin.call, answer));
            }
        }

        // A node that pauses its replicas could not refill this one.
        let must_rebuild = comparison.is_outvoted(peers)
            && core.voters() == [comparison.voters.clone()]
            && !peers.pauses_replicas(peers.own_id);
        if must_rebuild {
            tracing::error!(
                partition,
                index,
                "replica digests differ; rebuilding this node's replica from the majority"
            );
            metrics.mismatches.fetch_add(1, Ordering::Relaxed);
        }
        must_rebuild
    }

    /// On the leader: marks the next entry if a comparison is due.
    pub(in crate::partitions) fn schedule(
        &mut self,
        core: &ReplicaCore,
        leadership: &mut Leadership,
        host: &HostContext,
        budget: &mut VerifyBudget<'_>,
    ) {
        let now = host.peers.now;
        let is_proposed = self.proposed_at.is_some_and(|at| now - at < PAUSE);
        if budget.may_start && !is_proposed && self.is_due(core, host, budget.options.interval) {
            budget.may_start = false;
            self.proposed_at = Some(now);
            leadership.start_digest();
        }
    }

    fn is_due(&self, core: &ReplicaCore, host: &HostContext, interval: Option<Duration>) -> bool {
        let Some(voters) = applied_voters(core) else { return false };
        let interval = interval.filter(|_| voters.len() > 1);
        let Some(last) = &self.comparison else { return self.is_requested || interval.is_some() };
        let Some(idle) = last.settled_at.map(|at| host.peers.now - at) else { return false };
        // A new comparison would replace the reports that an outvoted replica is about to act on.
        if last.has_difference() && idle < 3 * REBUILD_DELAY {
            return false;
        }
        let is_outdated = || last.voters != voters || last.has_unverified_voter(&host.peers);
        self.is_requested
            || interval.is_some_and(|interval| idle >= interval || idle >= PAUSE && is_outdated())
    }
}

//! Periodically renews this node's lease with the leader, and records leader and membership changes as events.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver as _;
use rookery_proto::rookery::cluster::v1::raft_client::RaftClient;
use rookery_proto::rookery::cluster::v1::{RenewLeaseRequest, RenewLeaseResponse};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::{Inner, LivenessControl, Running, ServerMetrics};
use crate::entries::raft::until_server_change;
use crate::entries::raft::{Membership, Vote};
use crate::interface::events::ClusterEventKind;
use crate::interface::lease::now_ns;
use crate::interface::node_names::{node_label, node_name};
use crate::transport::{Channels, Purpose};

/// Renewals per lease period, so that a few lost responses do not let the lease expire.
const TIMES: u32 = 20;
/// Lower and upper limit of the renewal interval.
const INTERVAL_MIN: Duration = Duration::from_millis(100);
const INTERVAL_MAX: Duration = Duration::from_millis(500);
/// The retry delay after a rejection. Short, because a new leader rejects requests only until a quorum has confirmed
/// it.
const INTERVAL_REFUSED: Duration = INTERVAL_MIN;
/// The timeout of a renewal request.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The state of this node's lease exchange with the leader.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct RenewalState {
    /// The leader that the stored vote names, and its term.
    leader: Option<(u64, u64)>,
    /// The leader's last timestamp, to echo in the next request. `clock_at` is its arrival time.
    clock: u64,
    clock_at: u64,
    /// The arrival time of the last timestamp that this node echoed to any leader. No leader has later proof of this
    /// node's support.
    proved_at: u64,
    /// When the leader's last response came, on this node's clock; 0 if never.
    pub(super) at_ns: u64,
    /// The leader's applied index in that response.
    leader_applied: u64,
    /// Whether, at its last request, this node had applied the index in the leader's previous response.
    pub(super) has_caught_up: bool,
    pub(super) may_register: bool,
    /// Why the leader rejected the last request.
    refusal: Option<String>,
    /// The (leader, term, epoch) of a pending eviction for which this node has released its lease.
    relinquished: Option<(u64, u64, u64)>,
}

impl RenewalState {
    /// The fencing reason for an expired lease. It contains no elapsed time, because it is shown until the node
    /// recovers.
    pub(super) fn expiry_reason(&self, own_id: u64) -> String {
        match (&self.leader, &self.refusal) {
            (Some((leader, _)), _) if *leader == own_id => {
                "this node leads but hears from no quorum of voters".to_owned()
            }
            (Some((leader, _)), Some(refusal)) => {
                format!("{} rejected the lease request: {refusal}", node_label(*leader))
            }
            (_, None) if self.at_ns == 0 => "no leader heard since the node started".to_owned(),
            _ => "no leader heard for the length of a lease".to_owned(),
        }
    }

    /// Sets the current leader, and discards the state of the previous one.
    fn follow(&mut self, leader: Option<(u64, u64)>) {
        if self.leader != leader {
            *self = RenewalState {
                leader,
                at_ns: self.at_ns,
                proved_at: self.proved_at,
                ..RenewalState::default()
            };
        }
    }
}

/// Renews the lease for the lifetime of the Raft core.
pub(super) async fn run(
    inner: Arc<Inner>,
    running: Running,
    channels: Channels,
    mut is_vote_trusted: watch::Receiver<bool>,
) {
    let mut metrics = running.metrics.clone();
    let mut nodes = inner.applied.watch_nodes();
    let mut unreachable = inner.unreachable.subscribe();
    let mut seen = metrics.borrow_and_update().clone();
    let mut epoch = inner.applied.own_epoch();
    // A request counts toward the leader's quorum, so wait for vote recovery first.
    if is_vote_trusted.wait_for(|is_trusted| *is_trusted).await.is_err() {
        return;
    }
    loop {
        let wait = if inner.is_retired() { INTERVAL_MAX } else { renew(&inner, &running, &channels).await };
        let asked_again = sleep(wait);
        tokio::pin!(asked_again);
        loop {
            tokio::select! {
                () = &mut asked_again => break,
                changed = until_server_change(&mut metrics, &seen) => {
                    let Some(now) = changed else { return };
                    note(&inner, &seen, &now);
                    seen = now;
                    break;
                }
                // Only this node's epoch in the table matters here; the sender lives in `inner`.
                _ = nodes.changed() => {
                    let own = inner.applied.own_epoch();
                    if std::mem::replace(&mut epoch, own) != own {
                        break;
                    }
                }
                _ = unreachable.changed() => break,
            }
        }
    }
}

/// Records an event when the leader or the membership has changed.
fn note(inner: &Inner, before: &ServerMetrics, now: &ServerMetrics) {
    let events = &inner.applied.events;
    if before.current_leader != now.current_leader {
        let term = now.vote.leader_id.term;
        let text = match now.current_leader {
            Some(leader) => format!("{} is the leader in term {term}", node_label(leader)),
            None => format!("no leader is known in term {term}"),
        };
        events.push(ClusterEventKind::LeaderChanged, now.current_leader.unwrap_or_default(), None, text);
    }
    if before.membership_config != now.membership_config {
        let index = now.membership_config.log_id().map(|id| id.index);
        for (node_id, text) in
            changes(before.membership_config.membership(), now.membership_config.membership())
        {
            events.push(ClusterEventKind::MembershipChanged, node_id, index, text);
        }
    }
}

/// Describes each member's change. Joint consensus takes two entries but produces one event, because a node counts as a
/// voter while it is in either set.
fn changes(before: &Membership, now: &Membership) -> Vec<(u64, String)> {
    let votes = |membership: &Membership, id: u64| membership.voter_ids().any(|voter| voter == id);
    let mut changes = Vec::new();
    for (&id, member) in now.nodes() {
        let what = match (before.get_node(&id), votes(before, id), votes(now, id)) {
            (None, _, true) => "has joined as a voter".to_owned(),
            (None, _, false) => "has joined as a learner".to_owned(),
            (Some(_), false, true) => "has become a voter".to_owned(),
            (Some(_), true, false) => "has become a learner".to_owned(),
            (Some(old), ..) if old.address != member.address => format!("is now at {}", member.address),
            (Some(old), ..) if old.name != member.name => format!("was renamed from {}", old.name),
            (Some(_), ..) => continue,
        };
        changes.push((id, format!("{} (ID {id}) {what}", member.name)));
    }
    let gone = before.nodes().filter(|(id, _)| now.get_node(id).is_none());
    changes.extend(gone.map(|(&id, member)| (id, format!("{} (ID {id}) was removed", member.name))));
    changes
}

/// Sends one renewal request, and returns the delay until the next.
async fn renew(inner: &Arc<Inner>, running: &Running, channels: &Channels) -> Duration {
    // The lease is measured from this moment, so a delayed request can only shorten it.
    let sent_ns = now_ns();
    let vote = running.leader();
    let named = vote.map(|vote| (vote.leader_id.node_id, vote.leader_id.term));
    inner.renewal_state.send_if_modified(|renewal_state| {
        let before = renewal_state.clone();
        renewal_state.follow(named);
        *renewal_state != before
    });
    let (Some(vote), Some(epoch)) = (vote, inner.asked_epoch()) else { return INTERVAL_REFUSED };
    let leader = vote.leader_id.node_id;
    let request = inner.request(running, &vote, epoch);
    let own_id = inner.own_id();
    let answered = if leader == own_id {
        Ok(LivenessControl { inner: Arc::clone(inner) }.answer(own_id, request))
    } else {
        tokio::select! {
            answered = ask(channels, leader, request) => answered,
            // Ask the next leader at once: the lease may not last until the call to a dead one times out.
            () = running.until_other_leader(&vote) => Err("another leader is being elected".to_owned()),
        }
    };
    match answered {
        Ok(response) => {
            let latency = Duration::from_millis(response.sync_ms);
            let own_latency = running.log.probe_sync_latency(latency);
            inner.leader_monitor.lock().record_response(vote, latency, &own_latency, Instant::now());
            inner.take(&vote, epoch, sent_ns, &response)
        }
        Err(reason) => {
            inner.leader_monitor.lock().record_failure(vote, Instant::now());
            tracing::debug!(leader, node_name = node_name(leader), reason, "lease renewal failed");
            // Without a lease there is nothing to lose by waiting longer.
            if inner.applied.lease.is_valid() { INTERVAL_REFUSED } else { INTERVAL_MAX }
        }
    }
}

async fn ask(
    channels: &Channels,
    leader: u64,
    request: RenewLeaseRequest,
) -> Result<RenewLeaseResponse, String> {
    let channel = channels.channel(leader, Purpose::Raft).map_err(|error| error.to_string())?;
    let mut client = RaftClient::new(channel);
    let answered = timeout(RESPONSE_TIMEOUT, client.renew_lease(request)).await;
    let response = answered.map_err(|_elapsed| "no answer in time".to_owned())?;
    let response = response.map_err(|status| status.to_string())?.into_inner();
    channels.origins().learn(&response.origins);
    Ok(response)
}

impl Inner {
    /// The epoch for the next request, or 0 if this node is not registered. `None` until the node has its identity.
    fn asked_epoch(&self) -> Option<u64> {
        self.applied.origin()?;
        Some(self.applied.own_epoch().unwrap_or(0))
    }

    fn request(&self, running: &Running, vote: &Vote, epoch: u64) -> RenewLeaseRequest {
        let applied_index = self.applied.last().map_or(0, |id| id.index);
        // The previous incarnation cannot have supported a leader after this process locked the data directory. Any
        // earlier leadership of this process grants no more leases, because the stored vote has changed.
        let (leader, term) = (vote.leader_id.node_id, vote.leader_id.term);
        let own_term = (leader == self.own_id()).then_some(term);
        let led_until = self.grants.lock().led_until(own_term).max(self.started_at);
        let mut request = RenewLeaseRequest {
            term,
            incarnation: self.applied.origin().map_or(0, |origin| origin.incarnation),
            epoch,
            applied_index,
            log_index: running.log.last().map_or(0, |id| id.index),
            echo_ns: 0,
            unreachable: self.unreachable.borrow().iter().copied().collect(),
            version: self.release.version.clone(),
            effective_index: self.applied.effects.effective(),
            oldest_format: self.release.formats.oldest(),
            newest_format: self.release.formats.newest(),
            proved_ago_ms: None,
            sync_ms: running.log.sync_latency().current().as_millis() as u64,
        };
        self.renewal_state.send_if_modified(|renewal_state| {
            request.proved_ago_ms =
                Some(now_ns().saturating_sub(renewal_state.proved_at.max(led_until)) / 1_000_000);
            request.echo_ns = renewal_state.clock;
            renewal_state.proved_at = renewal_state.proved_at.max(renewal_state.clock_at);
            if renewal_state.relinquished == Some((leader, term, epoch)) {
                request.epoch = 0;
            }
            let is_first = renewal_state.clock == 0 && leader != self.own_id();
            renewal_state.has_caught_up = !is_first && applied_index >= renewal_state.leader_applied;
            false
        });
        request
    }

    /// The normal renewal interval.
    fn interval(&self) -> Duration {
        (self.lease_time().current / TIMES).clamp(INTERVAL_MIN, INTERVAL_MAX)
    }

    /// Applies a response, and returns the delay until the next request.
    fn take(&self, vote: &Vote, epoch: u64, sent_ns: u64, response: &RenewLeaseResponse) -> Duration {
        let (leader, term) = (vote.leader_id.node_id, vote.leader_id.term);
        let is_of_leader = response.leader_clock_ns != 0 && response.term == term;
        if response.granted && is_of_leader {
            self.applied.lease.extend(epoch, sent_ns.saturating_add(response.valid_ms * 1_000_000));
        }
        let is_leaving = response.giving_up && is_of_leader && epoch != 0;
        if is_leaving {
            self.applied.lease.end(&response.reason);
        }
        let mut is_first = false;
        let mut has_left = false;
        self.renewal_state.send_modify(|renewal_state| {
            is_first = renewal_state.clock == 0;
            has_left = is_leaving && renewal_state.relinquished != Some((leader, term, epoch));
            if is_of_leader {
                renewal_state.at_ns = now_ns();
                (renewal_state.clock, renewal_state.clock_at) =
                    (response.leader_clock_ns, renewal_state.at_ns);
                renewal_state.leader_applied = response.applied_index;
                renewal_state.may_register = response.may_register;
            }
            if is_leaving {
                renewal_state.relinquished = Some((leader, term, epoch));
            }
            renewal_state.refusal = (!response.granted).then(|| response.reason.clone());
        });
        match () {
            // Renew immediately: the leader needs the first echo to confirm its quorum, or needs to learn that this
            // node has released its lease.
            () if is_of_leader && (is_first || has_left) => Duration::ZERO,
            () if response.granted || epoch == 0 && !is_first => self.interval(),
            () => INTERVAL_REFUSED,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::entries::raft::RaftMember;

    fn membership(voters: &[&[u64]], nodes: &[u64]) -> Membership {
        let member = |id: &u64| (*id, RaftMember { name: format!("n{id}"), ..RaftMember::default() });
        let voters = voters.iter().map(|set| set.iter().copied().collect()).collect();
        Membership::new(voters, nodes.iter().map(member).collect::<BTreeMap<_, _>>()).unwrap()
    }

    #[test]
    fn each_membership_change_produces_one_event() {
        // Regression test: each change produces one event that names the member, not one event per log entry.
        let entries = [
            membership(&[&[1]], &[1]),
            membership(&[&[1]], &[1, 2]),
            membership(&[&[1], &[1, 2]], &[1, 2]),
            membership(&[&[1, 2]], &[1, 2]),
            membership(&[&[1, 2], &[2]], &[1, 2]),
            membership(&[&[2]], &[2]),
        ];
        let told = entries.windows(2).flat_map(|pair| changes(&pair[0], &pair[1]));
        let expected = [
            (2, "n2 (ID 2) has joined as a learner"),
            (2, "n2 (ID 2) has become a voter"),
            (1, "n1 (ID 1) was removed"),
        ];
        assert_eq!(told.collect::<Vec<_>>(), expected.map(|(id, text)| (id, text.to_owned())));
    }
}

//! The leader's lease logic: grants leases and decides evictions. Uses no clock or I/O.
//!
//! **Safety.** Each response carries a leader timestamp, which the node returns in its next request (the *echo*) if its
//! stored vote still names this leader. `Q` ([`Grants::quorum_time`]) is the latest time such that a quorum of voters
//! has echoed it or a later one. Another leader needs a vote from that quorum, so it can only be elected after `Q`.
//! Every lease expires no later than `Q` + lease length. A deposed leader therefore cannot extend any lease, because
//! its `Q` stops advancing, and a new leader can compute when all earlier leases have expired (`former`).
//!
//! A node is evicted only after its lease has expired on the leader's clock, plus a margin for work that the node
//! started after its last lease check. Once the eviction is decided, the node gets no further lease. Healthy nodes get
//! a grace period to reach a leader that was just elected or partitioned.
//!
//! A log entry sets the lease length, and an earlier leader may have granted its last leases before applying that
//! entry. Evictions use an increased length as soon as it is applied here; no leader can have granted it before that.
//! They use a reduced length only once the change is *settled*: a leader has waited for all longer leases to expire,
//! including those of earlier leaders, and has recorded that in the log. Every later leader applies the change before
//! it grants a lease.
//!
//! A new leader's log may hold such decisions from its predecessor. A leader therefore grants no lease until it has
//! applied all entries that it started with, and one of its own.
//!
//! All times are nanoseconds of [`crate::interface::lease::now_ns`] of the leader's machine.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::cliques::Cliques;
use super::former::FormerLeaders;
use super::known_node::{EvictionDecision, KnownNode};
use super::terms::{LeaseTerms, MARGIN_MIN_NS};
use crate::entries::command::EvictionReason;
use crate::entries::nodes::{LeaseTime, Nodes};
use crate::interface::formats::{Formats, OtherFormat};

/// An eviction that has not taken effect is proposed again after this time.
const PROPOSE_AGAIN_NS: u64 = 2_000_000_000;
/// Two nodes that cannot reach each other get one lease length to reconnect, and at least this long, so that a busy
/// machine does not cause an eviction.
const UNREACHABLE_MIN_NS: u64 = 5_000_000_000;
/// A lagging node is evicted after this multiple of the reconnect time without progress, because it blocks other nodes.
const STALLED_TIMES: u64 = 2;

/// Settings that are fixed for the lifetime of the process.
#[derive(Debug, Clone, Copy)]
pub(crate) struct GrantSettings {
    pub(crate) own_id: u64,
    /// The lease length to use if the log records none.
    pub(crate) lease: Duration,
    /// The fixed part of the margin between lease expiry and eviction. A tenth of the lease length is added.
    pub(crate) margin_ns: u64,
}

impl GrantSettings {
    pub(crate) fn new(own_id: u64, lease: Duration) -> GrantSettings {
        GrantSettings { own_id, lease, margin_ns: MARGIN_MIN_NS }
    }
}

/// The state at the start of a leadership.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LeadershipStart {
    pub(crate) term: u64,
    /// Distinguishes the Raft cores of this process: a restarted core continues in its term.
    pub(crate) generation: u64,
    /// Index of the last entry in the log. The entries up to it must be applied before anything is granted.
    pub(crate) log_end: u64,
    /// A random offset for timestamps, so that echoes from another leadership are not accepted.
    pub(crate) clock_base: u64,
    /// False if a restarted Raft core resumes its term without an election.
    pub(crate) is_elected: bool,
}

/// The leader's applied state and the current voters.
#[derive(Debug, Clone, Copy)]
pub(crate) struct AppliedState<'a> {
    pub(crate) applied_index: u64,
    /// Whether the last applied entry was written by this leadership.
    pub(crate) is_own_entry: bool,
    pub(crate) nodes: &'a Nodes,
    /// The effective voters; two sets during joint consensus.
    pub(crate) voters: &'a [BTreeSet<u64>],
    /// When this node first saw this membership.
    pub(crate) voters_since: u64,
}

/// A node's lease renewal request, which also reports its status.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct LeaseRequest {
    pub(crate) node_id: u64,
    pub(crate) term: u64,
    pub(crate) incarnation: u64,
    /// 0 if the node is not registered or has relinquished its epoch.
    pub(crate) epoch: u64,
    pub(crate) applied_index: u64,
    pub(crate) effective_index: u64,
    pub(crate) log_index: u64,
    pub(crate) echo: u64,
    /// How long ago the node last proved its support to another leader; `None` if it does not report that.
    pub(crate) proved_ago: Option<u64>,
    pub(crate) unreachable: BTreeSet<u64>,
    /// Whether the node's fsyncs are slow, and much slower than the leader's.
    pub(crate) has_slow_disk: bool,
    pub(crate) version: String,
    /// The data formats that the node can write; `None` if it sent an invalid range.
    pub(crate) formats: Option<Formats>,
}

/// The response to a [`LeaseRequest`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LeaseResponse {
    /// The lease duration, counted from when the request was sent, or the reason for the rejection.
    pub(crate) granted: Result<u64, LeaseRefusal>,
    /// The timestamp to return as the next `echo`; 0 if this node is not the leader of the request's term.
    pub(crate) clock: u64,
    /// Whether the leader allows the node to start a new epoch.
    pub(crate) may_register: bool,
    /// The leader's applied index.
    pub(crate) applied_index: u64,
}

/// Why a lease request was rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum LeaseRefusal {
    #[error("the contacted node is not the leader")]
    NotLeader,
    #[error("the request is for a different term")]
    OtherTerm,
    #[error("the leader is still applying its log")]
    NotReady,
    #[error("the node is not registered in this epoch")]
    OtherEpoch,
    #[error("the node is being evicted: {0}")]
    Evicting(EvictionReason),
    #[error("the leader has no contact with a quorum")]
    NoQuorum,
    #[error("the node reported an invalid range of data formats")]
    NoFormats,
    #[error("{0}")]
    OtherFormat(OtherFormat),
}

/// A node whose epoch the leader must end now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Eviction {
    pub(crate) node_id: u64,
    pub(crate) epoch: u64,
    pub(crate) reason: EvictionReason,
}

/// The lease state of all nodes. Empty unless this node is the leader.
#[derive(Debug)]
pub(crate) struct Grants {
    settings: GrantSettings,
    leadership: Option<Leadership>,
    /// This node's last term as leader, and the latest time at which it was known to be the leader.
    led: Option<(u64, u64)>,
    /// The corresponding time for the leadership before `led`, or 0.
    led_before: u64,
}

#[derive(Debug)]
struct Leadership {
    beginning: LeadershipStart,
    /// When this node first observed its leadership, which is no earlier than its election.
    elected_at: u64,
    former: FormerLeaders,
    /// The end of the grace period in which silent nodes are not evicted, because they may not have found this leader
    /// yet.
    grace_until: u64,
    /// Whether this leader has ever been able to grant leases.
    has_served: bool,
    terms: LeaseTerms,
    /// When this leader last proposed `SettleLease`.
    settled_at: Option<u64>,
    is_ready: bool,
    applied_index: u64,
    voters: Vec<BTreeSet<u64>>,
    /// The cluster's data format; 0 if none is recorded.
    format: u32,
    nodes: BTreeMap<u64, KnownNode>,
    cliques: Cliques,
}

impl Grants {
    pub(crate) fn new(settings: GrantSettings) -> Grants {
        Grants { settings, leadership: None, led: None, led_before: 0 }
    }

    pub(crate) fn own_id(&self) -> u64 {
        self.settings.own_id
    }

    /// The term in which this node leads.
    pub(crate) fn term(&self) -> Option<u64> {
        self.leadership.as_ref().map(|leadership| leadership.beginning.term)
    }

    /// When this node last led in a term other than `own_term`, 0 if never.
    pub(crate) fn led_until(&self, own_term: Option<u64>) -> u64 {
        match self.led {
            Some((term, _)) if Some(term) == own_term => self.led_before,
            Some((_, at)) => at,
            None => 0,
        }
    }

    /// Starts tracking a leadership. Does nothing if it is already tracked.
    pub(crate) fn lead(&mut self, beginning: LeadershipStart, now: u64) {
        if self.is_leading(beginning.term, beginning.generation) {
            return;
        }
        let has_led = self.led.is_some_and(|(term, _)| term == beginning.term);
        if !has_led {
            self.led_before = self.led_until(None);
        }
        self.leadership = Some(Leadership {
            beginning,
            elected_at: now,
            former: FormerLeaders::new(now, beginning.is_elected && !has_led),
            grace_until: now,
            has_served: false,
            terms: LeaseTerms::of(
                LeaseTime::unrecorded(self.settings.lease),
                self.settings.margin_ns,
                None,
                now,
            ),
            settled_at: None,
            is_ready: false,
            applied_index: 0,
            voters: Vec::new(),
            format: 0,
            nodes: BTreeMap::new(),
            cliques: Cliques::default(),
        });
    }

    /// Discards the leader state, because this node is not known to be the leader.
    pub(crate) fn follow(&mut self) {
        self.leadership = None;
    }

    /// Whether the tracked leadership has this term and Raft core.
    pub(crate) fn is_leading(&self, term: u64, generation: u64) -> bool {
        self.leadership.as_ref().is_some_and(|leadership| {
            leadership.beginning.term == term && leadership.beginning.generation == generation
        })
    }

    /// Updates the applied state. Must be called before each query, with the same `now`.
    pub(crate) fn refresh(&mut self, applied_state: &AppliedState<'_>, now: u64) {
        let own_id = self.settings.own_id;
        let Some(leadership) = &mut self.leadership else { return };
        self.led = Some((leadership.beginning.term, now));
        leadership.applied_index = applied_state.applied_index;
        leadership.is_ready |=
            applied_state.is_own_entry && applied_state.applied_index >= leadership.beginning.log_end;
        leadership.voters = applied_state.voters.to_vec();
        leadership.former.refresh(applied_state.voters, applied_state.voters_since);
        leadership.format = applied_state.nodes.format();
        let lease = applied_state.nodes.lease(self.settings.lease);
        let terms = LeaseTerms::of(lease, self.settings.margin_ns, Some(leadership.terms), now);
        leadership.terms = terms;
        // A node registered before this leadership may hold a lease of an earlier leader, but none of this one yet.
        let log_end = leadership.beginning.log_end;
        let lease_until = |epoch: u64| if epoch > log_end { now.saturating_add(terms.longest) } else { 0 };
        let is_of_interest = |node_id: &u64| {
            *node_id == own_id
                || applied_state.nodes.epoch(*node_id).is_some()
                || applied_state.nodes.get(*node_id).is_some_and(|node| !node.removed)
                || applied_state.voters.iter().any(|set| set.contains(node_id))
        };
        leadership.nodes.retain(|node_id, _| is_of_interest(node_id));
        for node_id in applied_state.nodes.registered() {
            let known = leadership.nodes.entry(node_id).or_insert_with(|| KnownNode::new(now));
            let (epoch, incarnation) =
                applied_state.nodes.get(node_id).map_or((0, 0), |node| (node.epoch, node.incarnation));
            known.begin(epoch, incarnation, applied_state.applied_index, (lease_until(epoch), now));
        }
        for (node_id, known) in &mut leadership.nodes {
            if applied_state.nodes.epoch(*node_id).is_none() {
                known.begin(0, 0, applied_state.applied_index, (0, now));
            }
        }
    }

    /// Handles a lease request. [`Self::refresh`] must have been called with the same `now`.
    pub(crate) fn renew(&mut self, request: LeaseRequest, now: u64) -> LeaseResponse {
        let Some(leadership) = &mut self.leadership else {
            return LeaseResponse {
                granted: Err(LeaseRefusal::NotLeader),
                clock: 0,
                may_register: false,
                applied_index: 0,
            };
        };
        let (applied_index, clock) = (leadership.applied_index, leadership.clock(now));
        if request.term != leadership.beginning.term {
            let granted = Err(LeaseRefusal::OtherTerm);
            return LeaseResponse { granted, clock: 0, may_register: false, applied_index };
        }
        let (node_id, epoch, incarnation) = (request.node_id, request.epoch, request.incarnation);
        leadership.record_request(request, now);
        let granted = leadership.grant(&self.settings, node_id, (epoch, incarnation), now);
        let may_register = leadership.may_register(&self.settings, node_id, now);
        LeaseResponse { granted, clock, may_register, applied_index }
    }

    /// The latest time at which a quorum certainly followed this leader. `None` if this node is not the leader or has
    /// too few echoes.
    pub(crate) fn quorum_time(&self, now: u64) -> Option<u64> {
        self.leadership.as_ref()?.quorum_time(self.settings.own_id, now)
    }

    /// The nodes to evict now. A node is returned again periodically until its eviction is applied. [`Self::refresh`]
    /// must have been called with the same `now`.
    pub(crate) fn decide(&mut self, now: u64) -> Vec<Eviction> {
        let settings = self.settings;
        let Some(leadership) = &mut self.leadership else { return Vec::new() };
        let can_serve = leadership.is_ready && leadership.lease_left(&settings, now).is_some();
        let silence = leadership.terms.silence();
        if !leadership.has_served {
            // Right after an election the other nodes still have to find this leader.
            leadership.grace_until = now.saturating_add(silence / 3);
        } else if !can_serve {
            // The other nodes may only appear silent because this process was suspended.
            leadership.grace_until = now.saturating_add(silence);
        }
        leadership.has_served |= can_serve;
        if !can_serve {
            return Vec::new();
        }
        leadership.mark_stalled(&settings, now);
        leadership.mark_slow_disks(now);
        leadership.mark_unreachable(&settings, now);
        leadership.evict(&settings, now)
    }

    /// The log index of a lease reduction that can now be settled, because all longer leases have expired.
    /// [`Self::refresh`] must have been called with the same `now`.
    pub(crate) fn settled(&mut self, now: u64) -> Option<u64> {
        let leadership = self.leadership.as_mut().filter(|leadership| leadership.is_ready)?;
        let terms = leadership.terms;
        let over_at = terms.since.max(leadership.former.quorum_until()).saturating_add(terms.silence());
        let is_due = leadership.settled_at.is_none_or(|at| now.saturating_sub(at) >= PROPOSE_AGAIN_NS);
        if terms.longest == terms.current || now < over_at || !is_due {
            return None;
        }
        leadership.settled_at = Some(now);
        Some(terms.changed_index)
    }

    /// Whether this node is the leader and the only voter, so that no other leader is possible.
    pub(crate) fn is_sole_voter(&self) -> bool {
        let own_id = self.settings.own_id;
        self.leadership.as_ref().is_some_and(|leadership| {
            !leadership.voters.is_empty()
                && leadership.voters.iter().all(|set| set.len() == 1 && set.contains(&own_id))
        })
    }

    /// The leader's applied index and its per-node state; `None` unless this node is the leader.
    pub(crate) fn known(&self) -> Option<(u64, &BTreeMap<u64, KnownNode>)> {
        self.leadership.as_ref().map(|leadership| (leadership.applied_index, &leadership.nodes))
    }
}

impl Leadership {
    /// Encodes `now` as an opaque timestamp for nodes to echo.
    fn clock(&self, now: u64) -> u64 {
        self.beginning.clock_base.wrapping_add(now.saturating_sub(self.elected_at)).wrapping_add(1)
    }

    /// Decodes an echo to local time; `None` if it belongs to another leadership.
    fn moment(&self, echo: u64, now: u64) -> Option<u64> {
        let since_election = echo.wrapping_sub(self.beginning.clock_base).checked_sub(1)?;
        self.elected_at.checked_add(since_election).filter(|moment| *moment <= now)
    }

    fn record_request(&mut self, request: LeaseRequest, now: u64) {
        if let Some(ago) = request.proved_ago {
            self.former.note(request.node_id, now.saturating_sub(ago));
        }
        let moment = if request.echo == 0 { None } else { self.moment(request.echo, now) };
        let applied_index = self.applied_index;
        let known = self.nodes.entry(request.node_id).or_insert_with(|| KnownNode::new(now));
        known.last_request_at = now;
        known.acknowledged_at = known.acknowledged_at.max(moment);
        if request.epoch == 0
            && let (Some(pending_eviction), Some(moment)) = (known.pending_eviction, moment)
            && moment > pending_eviction.at
        {
            // The echo shows that the request was sent after the eviction decision, so the node has released its lease.
            known.relinquished_at.get_or_insert(now);
        }
        if request.effective_index >= known.target_index || request.effective_index > known.effective_index {
            known.target_index = applied_index;
            known.progress_at = now;
        }
        known.applied_index = request.applied_index;
        known.note_disk(request.has_slow_disk, applied_index, now);
        known.effective_index = request.effective_index;
        known.log_index = request.log_index;
        known.unreachable = request.unreachable;
        known.version = request.version;
        known.formats = request.formats;
    }

    fn grant(
        &mut self,
        settings: &GrantSettings,
        node_id: u64,
        (epoch, incarnation): (u64, u64),
        now: u64,
    ) -> Result<u64, LeaseRefusal> {
        if !self.is_ready {
            return Err(LeaseRefusal::NotReady);
        }
        let left = self.lease_left(settings, now);
        let known = self.nodes.get_mut(&node_id).ok_or(LeaseRefusal::OtherEpoch)?;
        if let Some(pending_eviction) = known.pending_eviction {
            return Err(LeaseRefusal::Evicting(pending_eviction.reason));
        }
        let formats = known.formats.ok_or(LeaseRefusal::NoFormats)?;
        formats.check(self.format).map_err(LeaseRefusal::OtherFormat)?;
        if epoch == 0 || known.epoch != epoch || known.incarnation != incarnation {
            return Err(LeaseRefusal::OtherEpoch);
        }
        let left = left.ok_or(LeaseRefusal::NoQuorum)?;
        // Keep the later expiry: after a reduction the previous lease may outlast this one, and this response may be
        // lost.
        known.lease_until = known.lease_until.max(now.saturating_add(left));
        Ok(left)
    }

    /// How long a lease granted now lasts; `None` without a quorum.
    fn lease_left(&self, settings: &GrantSettings, now: u64) -> Option<u64> {
        let quorum_time = self.quorum_time(settings.own_id, now)?;
        self.terms.current.checked_sub(now.saturating_sub(quorum_time)).filter(|left| *left > 0)
    }

    fn quorum_time(&self, own_id: u64, now: u64) -> Option<u64> {
        let of_set = |set: &BTreeSet<u64>| {
            let mut moments: Vec<u64> = set
                .iter()
                .filter_map(|voter| match *voter == own_id {
                    true => Some(now),
                    false => self.nodes.get(voter).and_then(|known| known.acknowledged_at),
                })
                .collect();
            moments.sort_unstable_by(|a, b| b.cmp(a));
            moments.get(set.len() / 2).copied()
        };
        // `None` unless every voter set has a quorum.
        let moments: Option<Vec<u64>> = self.voters.iter().map(of_set).collect();
        moments?.into_iter().min()
    }

    fn may_register(&self, settings: &GrantSettings, node_id: u64, now: u64) -> bool {
        let is_reported = self.live(now).any(|(_, known)| known.unreachable.contains(&node_id));
        let is_blocked = self
            .nodes
            .get(&node_id)
            .is_some_and(|known| known.pending_eviction.is_some() || known.is_quarantined);
        let formats = self.nodes.get(&node_id).and_then(|known| known.formats);
        let can_write = formats.is_some_and(|formats| formats.check(self.format).is_ok());
        self.is_ready && self.lease_left(settings, now).is_some() && !is_reported && !is_blocked && can_write
    }

    /// The serving nodes whose last request is recent enough for their reports to be trusted.
    fn live(&self, now: u64) -> impl Iterator<Item = (u64, &KnownNode)> {
        let half = self.terms.current / 2;
        let is_live = move |known: &KnownNode| {
            known.epoch != 0
                && known.pending_eviction.is_none()
                && known.last_request_at > 0
                && now.saturating_sub(known.last_request_at) <= half
        };
        self.nodes.iter().filter(move |(_, known)| is_live(known)).map(|(node_id, known)| (*node_id, known))
    }

    fn mark_stalled(&mut self, settings: &GrantSettings, now: u64) {
        let wait_max = STALLED_TIMES * self.terms.current.max(UNREACHABLE_MIN_NS);
        let stalled: Vec<u64> = self
            .live(now)
            .filter(|(node_id, known)| {
                *node_id != settings.own_id
                    && known.effective_index < known.target_index
                    && now.saturating_sub(known.progress_at) >= wait_max
            })
            .map(|(node_id, _)| node_id)
            .collect();
        stalled.into_iter().for_each(|node_id| self.mark_for_eviction(node_id, EvictionReason::Stalled, now));
    }

    /// Clients of all nodes wait until every serving node has applied their changes. A node whose disk cannot keep up
    /// must therefore be evicted even if it makes some progress. The leader is never an outlier compared with itself.
    fn mark_slow_disks(&mut self, now: u64) {
        let lag_max = self.terms.current.max(UNREACHABLE_MIN_NS);
        for known in self.nodes.values_mut().filter(|known| known.epoch != 0 && known.has_slow_disk) {
            if known.disk_lag.is_some_and(|(_, since)| known.last_request_at.saturating_sub(since) >= lag_max)
            {
                let reason = EvictionReason::Stalled;
                known.pending_eviction.get_or_insert(EvictionDecision { reason, at: now, proposed_at: None });
                known.is_quarantined = true;
            }
        }
    }

    fn mark_unreachable(&mut self, settings: &GrantSettings, now: u64) {
        let live: BTreeMap<u64, &BTreeSet<u64>> =
            self.live(now).map(|(node_id, known)| (node_id, &known.unreachable)).collect();
        // Cloned because `live` borrows `self`.
        let mut cliques = self.cliques.clone();
        cliques.note(&live, now);
        let wait_max = self.terms.current.max(UNREACHABLE_MIN_NS);
        let victims = cliques.victims(settings.own_id, wait_max, now);
        self.cliques = cliques;
        for node_id in victims {
            self.mark_for_eviction(node_id, EvictionReason::Unreachable, now);
        }
    }

    fn mark_for_eviction(&mut self, node_id: u64, reason: EvictionReason, now: u64) {
        if let Some(known) = self.nodes.get_mut(&node_id)
            && known.epoch != 0
        {
            known.pending_eviction.get_or_insert(EvictionDecision { reason, at: now, proposed_at: None });
        }
    }

    fn evict(&mut self, settings: &GrantSettings, now: u64) -> Vec<Eviction> {
        let mut evicted = Vec::new();
        let former_over = self.former.quorum_until().saturating_add(self.terms.longest);
        for (node_id, known) in &mut self.nodes {
            if known.epoch == 0 || *node_id == settings.own_id {
                continue;
            }
            let run_out = known.lease_until.max(former_over);
            let over_at = known.relinquished_at.map_or(run_out, |relinquished| relinquished.min(run_out));
            let is_expected = known.pending_eviction.is_none() && now < self.grace_until;
            if is_expected || now < over_at.saturating_add(self.terms.margin) {
                continue;
            }
            let silent = EvictionDecision { reason: EvictionReason::Silent, at: now, proposed_at: None };
            let pending_eviction = known.pending_eviction.get_or_insert(silent);
            let is_due =
                pending_eviction.proposed_at.is_none_or(|at| now.saturating_sub(at) >= PROPOSE_AGAIN_NS);
            if is_due {
                pending_eviction.proposed_at = Some(now);
                evicted.push(Eviction {
                    node_id: *node_id,
                    epoch: known.epoch,
                    reason: pending_eviction.reason,
                });
            }
        }
        evicted
    }
}

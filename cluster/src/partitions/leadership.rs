//! The leader's duties: batching commands into entries, membership changes and leadership transfer.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::async_runtime::WatchReceiver as _;
use openraft::{ChangeMembers, EmptyNode};
use rookery_proto::rookery::cluster::v1::frame_item::Body;
use rookery_proto::rookery::cluster::v1::{CommandRun, EntryCommands, Lead};
use rookery_thresholds::Threshold;
use tokio::time::Instant;

use super::adapters::ReplicaEvent;
use super::applied::LEADER_ORIGIN;
use super::core::{HostContext, ReplicaCore};
use super::owner::node_of;
use super::peers::{NO_CALL, PartitionPeers};
use super::raft;
use crate::entries::convert;
use crate::entries::raft::Vote;
use crate::interface::health::SLOW_SYNC;

/// Target size of an entry. A smaller batch keeps growing until the previous entry is applied.
const ENTRY_BYTES: Threshold = Threshold::new(256 * 1024, 512);
/// Maximum number of full entries that are proposed but not yet applied.
const ENTRIES_IN_FLIGHT_MAX: u32 = 3;
/// A replica that lags by at most this many entries can become a voter or the leader.
const CAUGHT_UP_ENTRIES: u64 = 32;
/// How long a leadership transfer may block writes, and the delay before the next attempt.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(1);
/// How long the preferred replica must be healthy before leadership returns to it. Prevents flapping.
const STEADY_FOR: Duration = Duration::from_secs(10);
/// Minimum interval between empty entries that are written only to probe a follower's log.
const PROBE_INTERVAL: Duration = Duration::from_millis(500);

/// Leader state for one term. Created when the term's first entry is applied.
pub(super) struct Leadership {
    pub(super) vote: Vote,
    /// Whether this leader has been announced to the state machine and to the other nodes.
    pub(super) is_announced: bool,
    waiting: VecDeque<CommandRun>,
    waiting_bytes: usize,
    in_flight: u32,
    written_at: Instant,
    /// Whether to write an entry even without commands.
    wants_entry: bool,
    /// The next entry starts a comparison of the replicas.
    wants_digest: bool,
    pub(super) is_changing: bool,
    /// The target and start time of the leadership transfer in progress.
    successor: Option<(u64, Instant)>,
    /// No leadership transfer starts before this time.
    stays_until: Instant,
    /// Since when the preferred leader could take over.
    preferred_since: Option<Instant>,
}

fn run_bytes(run: &CommandRun) -> usize {
    run.commands.iter().map(Bytes::len).sum()
}

/// The index of the first entry that each replica lacks.
fn needed(core: &ReplicaCore) -> BTreeMap<u64, u64> {
    let metrics = core.raft.metrics();
    let metrics = metrics.borrow_watched();
    let matched = metrics.replication.iter().flatten();
    matched.map(|(replica, matched)| (*replica, matched.map_or(0, |id| id.index + 1))).collect()
}

/// Whether a replica whose first missing entry is `needed` has caught up.
fn is_current(core: &ReplicaCore, needed: Option<&u64>) -> bool {
    let end = core.applied().map_or(0, |applied| applied.index + 1);
    needed.is_some_and(|from| *from > 0 && from + CAUGHT_UP_ENTRIES >= end)
}

impl Leadership {
    pub(super) fn new(vote: Vote, now: Instant) -> Leadership {
        Leadership {
            vote,
            is_announced: false,
            waiting: VecDeque::new(),
            waiting_bytes: 0,
            in_flight: 0,
            written_at: now,
            wants_entry: false,
            wants_digest: false,
            is_changing: false,
            successor: None,
            stays_until: now,
            preferred_since: None,
        }
    }

    /// Queues commands. The queue is bounded because each node limits its unapplied commands.
    pub(super) fn take(&mut self, run: CommandRun) {
        self.waiting_bytes += run_bytes(&run);
        match self.waiting.back_mut() {
            Some(last)
                if last.node_id == LEADER_ORIGIN
                    && run.node_id == LEADER_ORIGIN
                    && self.waiting_bytes < ENTRY_BYTES.get() =>
            {
                last.commands.extend(run.commands);
            }
            _ => self.waiting.push_back(run),
        }
    }

    /// Writes an entry at which all voters compute their digests.
    pub(super) fn start_digest(&mut self) {
        self.wants_digest = true;
        self.wants_entry = true;
    }

    /// Records that an entry proposed by [`Self::write`] was applied.
    pub(super) fn note_applied(&mut self) {
        debug_assert!(self.in_flight > 0, "the leader applies only entries that it proposed");
        self.in_flight = self.in_flight.saturating_sub(1);
    }

    /// Requests an empty entry for a lagging follower: openraft probes a follower's log only when it has an entry to
    /// send.
    pub(super) fn probe_follower(&mut self, now: Instant) {
        self.wants_entry |= now - self.written_at >= PROBE_INTERVAL;
    }

    /// Proposes queued commands, or continues a leadership transfer. Returns whether another turn is needed soon.
    pub(super) fn write(&mut self, core: &ReplicaCore, peers: &mut PartitionPeers) -> bool {
        if let Some((successor, since)) = self.successor {
            return self.continue_transfer(core, peers, successor, since);
        }
        while self.in_flight == 0 && (self.wants_entry || !self.waiting.is_empty())
            || self.in_flight < ENTRIES_IN_FLIGHT_MAX && self.waiting_bytes >= ENTRY_BYTES.get()
        {
            let mut runs = Vec::new();
            let mut bytes = 0;
            while let Some(run) = self.waiting.pop_front_if(|_| bytes < ENTRY_BYTES.get()) {
                bytes += run_bytes(&run);
                runs.push(run);
            }
            let is_newer = core.placed.point > raft::point(core.record.placed);
            let placed = raft::point_message(core.placed.point).filter(|_| is_newer);
            let starts_digest = std::mem::take(&mut self.wants_digest);
            let commands = EntryCommands { term: self.vote.leader_id.term, runs, placed, starts_digest };
            core.write(self.vote, commands);
            self.waiting_bytes -= bytes;
            debug_assert!(
                !self.waiting.is_empty() || self.waiting_bytes == 0,
                "queued bytes are counted once"
            );
            self.in_flight += 1;
            self.written_at = peers.now;
            self.wants_entry = false;
        }
        false
    }

    fn continue_transfer(
        &mut self,
        core: &ReplicaCore,
        peers: &mut PartitionPeers,
        successor: u64,
        since: Instant,
    ) -> bool {
        let end = core.log.last().map(|last| last.index + 1);
        let is_ready = self.in_flight == 0 && needed(core).get(&successor).copied() == end;
        if peers.now - since >= TRANSFER_TIMEOUT {
            self.successor = None;
        } else if is_ready && peers.now >= self.stays_until {
            let vote = convert::vote_message(&Vote::new(self.vote.leader_id.term + 1, successor));
            for voter in core.voters().iter().flatten().collect::<BTreeSet<_>>() {
                core.send(peers, *voter, NO_CALL, Body::Succession(vote));
            }
        } else {
            return true;
        }
        self.stays_until = peers.now + TRANSFER_TIMEOUT;
        true
    }

    pub(super) fn hears_quorum(core: &ReplicaCore, peers: &PartitionPeers) -> bool {
        let heard =
            |set: &BTreeSet<u64>| set.iter().filter(|voter| peers.is_reachable(node_of(**voter))).count();
        core.voters().iter().all(|set| heard(set) > set.len() / 2)
    }

    /// The first entry that any replica needs, ignoring unreachable and paused replicas that need a snapshot anyway.
    pub(super) fn needed_from(core: &ReplicaCore, peers: &PartitionPeers) -> u64 {
        let begin = core.log.begin();
        let counts = |(replica, from): &(u64, u64)| {
            *from >= begin || peers.is_reachable(node_of(*replica)) && !core.is_paused(peers, *replica)
        };
        needed(core).into_iter().filter(counts).map(|(_, from)| from).min().unwrap_or(0)
    }

    pub(super) fn lead(&self, core: &ReplicaCore, peers: &PartitionPeers) -> Lead {
        Lead {
            partition: core.partition.into(),
            vote: Some(convert::vote_message(&self.vote)),
            committed: core.record.applied,
            needed_from: Self::needed_from(core, peers),
            ..Lead::default()
        }
    }

    /// The voters that are paused, or lack more than the last few entries.
    pub(super) fn behind(core: &ReplicaCore, peers: &PartitionPeers) -> Vec<u64> {
        let needed = needed(core);
        let is_behind = |voter: &u64| {
            *voter != core.replica && (!is_current(core, needed.get(voter)) || core.is_paused(peers, *voter))
        };
        core.voters().into_iter().flatten().filter(is_behind).collect()
    }

    /// The replicas that could become a voter or the leader now, in order of preference.
    fn caught_up(core: &ReplicaCore, host: &HostContext) -> Vec<u64> {
        let needed = needed(core);
        let is_ready = |replica: &u64| {
            let node_id = node_of(*replica);
            is_current(core, needed.get(replica))
                && host.peers.is_reachable(node_id)
                && !core.is_paused(&host.peers, *replica)
                && host.layout.serving.contains(&node_id)
        };
        core.placed.wanted.iter().copied().filter(is_ready).collect()
    }

    /// The voters to which leadership could be transferred.
    pub(super) fn transfer_candidates(core: &ReplicaCore, host: &HostContext) -> Vec<u64> {
        let voters = core.voters();
        let mut candidates = Self::caught_up(core, host);
        candidates.retain(|candidate| {
            *candidate != core.replica
                && !host.is_unfit(*candidate)
                && host.peers.is_running(*candidate)
                && !host.peers.is_damaged(*candidate)
                && voters.iter().all(|set| set.contains(candidate))
        });
        candidates
    }

    pub(super) fn tick(&mut self, core: &ReplicaCore, host: &mut HostContext) {
        if self.successor.is_none() && !self.is_changing {
            self.place(core, host);
        }
        let now = host.peers.now;
        let candidates = Self::transfer_candidates(core, host);
        let is_preferred_ready = !candidates.is_empty() && candidates.first() == core.placed.wanted.first();
        self.preferred_since = is_preferred_ready.then(|| self.preferred_since.unwrap_or(now));
        let must_transfer = host.is_leaving
            || host.layout.epoch.is_none()
            || !core.placed.wanted.contains(&core.replica)
            || core.is_paused(&host.peers, core.replica);
        // Rebalancing is not worth an election on a slow disk.
        let is_fast = |replica: &u64| host.peers.sync_latency(node_of(*replica)) < SLOW_SYNC;
        let should_transfer = candidates.first().is_some_and(is_fast)
            && self.preferred_since.is_some_and(|since| now - since >= STEADY_FOR);
        if (must_transfer || should_transfer)
            && self.successor.is_none()
            && !self.is_changing
            && now >= self.stays_until
        {
            // Without the preferred replica, pick at random to spread this node's partitions over the other nodes.
            let at = if is_preferred_ready { 0 } else { host.peers.environment.random() as usize };
            self.successor = candidates.get(at % candidates.len().max(1)).map(|candidate| (*candidate, now));
        }
    }

    /// Takes the next step from the current membership towards the wanted placement.
    fn place(&mut self, core: &ReplicaCore, host: &mut HostContext) {
        let acted_on = raft::point(core.record.placed);
        if core.placed.point > acted_on {
            // Commit the placement first, so that no later leader reverts to an older one.
            self.wants_entry = true;
            return;
        }
        let stored = Arc::clone(&core.raft.metrics().borrow_watched().membership_config);
        let is_committed = *stored.log_id() <= core.applied();
        if host.layout.point < acted_on || !is_committed {
            return;
        }
        let wanted: BTreeSet<u64> = core.placed.wanted.iter().copied().collect();
        let voters = core.voters();
        let members: BTreeSet<u64> = stored.nodes().map(|(replica, _)| *replica).collect();
        // A leader that is being removed remains a voter until it has transferred leadership. But a leader that was
        // elected during joint consensus may have completed its own removal, and openraft would refuse it as a voter.
        let next: BTreeSet<u64> = wanted.iter().chain(members.get(&core.replica)).copied().collect();
        let change = if let [_, second] = &voters[..] {
            ChangeMembers::ReplaceAllVoters(second.clone())
        } else if !wanted.is_subset(&members) {
            ChangeMembers::AddNodes(wanted.difference(&members).map(|new| (*new, EmptyNode::new())).collect())
        } else if voters[..] != [next.clone()] {
            let ready = Self::caught_up(core, host);
            let is_ready = |replica: &&u64| **replica == core.replica || ready.contains(replica);
            let mut newcomers = next.iter().filter(|replica| !voters.iter().any(|set| set.contains(replica)));
            if !newcomers.all(|new| is_ready(&new)) || next.iter().filter(is_ready).count() <= next.len() / 2
            {
                return;
            }
            ChangeMembers::ReplaceAllVoters(next)
        } else if members != next {
            ChangeMembers::RemoveNodes(members.difference(&next).copied().collect())
        } else {
            if next == wanted && !core.placed.is_settled {
                host.owner.settled(core.partition, core.placed.point);
            }
            return;
        };
        self.is_changing = true;
        core.spawn(|raft, events| async move {
            if let Err(error) = raft.change_membership(change, false).await {
                tracing::debug!(partition = events.partition, %error, "the replicas have not changed");
            }
            events.send(ReplicaEvent::Changed);
        });
    }
}

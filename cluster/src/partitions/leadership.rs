//! What the leader of a partition does: it writes entries, moves the replicas to where they are wanted, and hands over.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use openraft::{ChangeMembers, EmptyNode};
use rookery_proto::rookery::cluster::v1::frame_item::Body;
use rookery_proto::rookery::cluster::v1::{CommandRun, EntryCommands, Lead};
use tokio::time::Instant;

use super::adapters::GroupEvent;
use super::core::{GroupCore, Surroundings};
use super::owner::node_of;
use super::peers::PartitionPeers;
use super::raft;
use crate::entries::convert;
use crate::entries::raft::Vote;

/// An entry is closed at this many bytes. Smaller ones wait until the one before is applied, which lets them grow.
const ENTRY_BYTES: usize = 256 * 1024;
/// Full entries that may be on their way.
const ENTRIES_IN_FLIGHT_MAX: u32 = 3;
/// A replica that lacks at most this many entries can take a vote or the lead.
const CAUGHT_UP_ENTRIES: u64 = 32;
/// How long entries are held back for a successor, and the pause before the next attempt.
const SUCCESSION_WAIT: Duration = Duration::from_secs(1);
/// For how long a replica must have served before it is given back the lead, so that one that keeps failing is not.
const STEADY_FOR: Duration = Duration::from_secs(10);
/// The pause between two entries that are written only to find out what a follower lacks.
const NUDGE_PAUSE: Duration = Duration::from_millis(500);

/// One term as the leader. It begins when the term's first entry is applied.
pub(super) struct Leadership {
    pub(super) vote: Vote,
    /// Whether the owner and the other nodes have been told.
    pub(super) is_announced: bool,
    waiting: VecDeque<CommandRun>,
    waiting_bytes: usize,
    in_flight: u32,
    written_at: Instant,
    /// An entry is to be written even without commands.
    wants_entry: bool,
    pub(super) is_changing: bool,
    /// The replica that is to lead, and since when entries are held back for it.
    successor: Option<(u64, Instant)>,
    /// Before this time no successor is chosen.
    stays_until: Instant,
    /// Since when the preferred leader could take over.
    preferred_since: Option<Instant>,
}

fn run_bytes(run: &CommandRun) -> usize {
    run.commands.iter().map(Bytes::len).sum()
}

/// By replica, the first entry that it lacks.
fn needed(core: &GroupCore) -> BTreeMap<u64, u64> {
    let metrics = core.raft.metrics();
    let metrics = metrics.borrow();
    let matched = metrics.replication.iter().flatten();
    matched.map(|(replica, matched)| (*replica, matched.map_or(0, |id| id.index + 1))).collect()
}

/// Whether a replica that needs the entries from here on has caught up.
fn is_current(core: &GroupCore, needed: Option<&u64>) -> bool {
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
            is_changing: false,
            successor: None,
            stays_until: now,
            preferred_since: None,
        }
    }

    /// Takes commands. Each node sends a bounded amount before it waits for them to be applied.
    pub(super) fn take(&mut self, run: CommandRun) {
        self.waiting_bytes += run_bytes(&run);
        match self.waiting.back_mut() {
            Some(last) if last.node_id == 0 && run.node_id == 0 && self.waiting_bytes < ENTRY_BYTES => {
                last.commands.extend(run.commands);
            }
            _ => self.waiting.push_back(run),
        }
    }

    /// An entry of [`Self::write`] is applied.
    pub(super) fn note_applied(&mut self) {
        self.in_flight = self.in_flight.saturating_sub(1);
    }

    /// A follower lacks entries. The library finds out which only when it has one to send.
    pub(super) fn nudge(&mut self, now: Instant) {
        self.wants_entry |= now - self.written_at >= NUDGE_PAUSE;
    }

    /// Writes what waits, or goes on with handing over. Returns whether that needs another look soon.
    pub(super) fn write(&mut self, core: &GroupCore, peers: &mut PartitionPeers) -> bool {
        if let Some((successor, since)) = self.successor {
            return self.hand_over(core, peers, successor, since);
        }
        while self.in_flight == 0 && (self.wants_entry || !self.waiting.is_empty())
            || self.in_flight < ENTRIES_IN_FLIGHT_MAX && self.waiting_bytes >= ENTRY_BYTES
        {
            let (mut runs, mut bytes) = (Vec::new(), 0);
            while let Some(run) = self.waiting.pop_front_if(|_| bytes < ENTRY_BYTES) {
                bytes += run_bytes(&run);
                runs.push(run);
            }
            let is_newer = core.placed.point > raft::point(core.record.placed);
            let placed = raft::point_message(core.placed.point).filter(|_| is_newer);
            let commands = EntryCommands { term: self.vote.leader_id.term, runs, placed };
            // If the core leads no more, the nodes send their commands to the next leader.
            drop(core.raft.client_write_ff(Arc::new(commands)).now_or_never());
            self.waiting_bytes -= bytes;
            (self.in_flight, self.written_at, self.wants_entry) = (self.in_flight + 1, peers.now, false);
        }
        false
    }

    fn hand_over(
        &mut self,
        core: &GroupCore,
        peers: &mut PartitionPeers,
        successor: u64,
        since: Instant,
    ) -> bool {
        let end = core.log.last().map(|last| last.index + 1);
        let is_ready = self.in_flight == 0 && needed(core).get(&successor).copied() == end;
        if peers.now - since >= SUCCESSION_WAIT {
            self.successor = None;
        } else if is_ready && peers.now >= self.stays_until {
            let vote = convert::vote_message(&Vote::new(self.vote.leader_id.term + 1, successor));
            for voter in core.voters().iter().flatten().collect::<BTreeSet<_>>() {
                core.send(peers, *voter, 0, Body::Succession(vote));
            }
        } else {
            return true;
        }
        self.stays_until = peers.now + SUCCESSION_WAIT;
        true
    }

    pub(super) fn hears_quorum(core: &GroupCore, peers: &PartitionPeers) -> bool {
        let heard = |set: &BTreeSet<u64>| set.iter().filter(|voter| peers.is_heard(node_of(**voter))).count();
        core.voters().iter().all(|set| heard(set) > set.len() / 2)
    }

    /// The first entry that a replica needs. One that is away, and needs a snapshot anyway, holds nothing back.
    pub(super) fn needed_from(core: &GroupCore, peers: &PartitionPeers) -> u64 {
        let begin = core.log.begin();
        let counts = |(replica, from): &(u64, u64)| *from >= begin || peers.is_heard(node_of(*replica));
        needed(core).into_iter().filter(counts).map(|(_, from)| from).min().unwrap_or(0)
    }

    pub(super) fn lead(&self, core: &GroupCore, peers: &PartitionPeers) -> Lead {
        Lead {
            partition: core.partition.into(),
            vote: Some(convert::vote_message(&self.vote)),
            committed: core.record.applied,
            needed_from: Self::needed_from(core, peers),
        }
    }

    /// The voters that lack more than the last few entries.
    pub(super) fn behind(core: &GroupCore) -> Vec<u64> {
        let needed = needed(core);
        let is_behind = |voter: &u64| *voter != core.replica && !is_current(core, needed.get(voter));
        core.voters().into_iter().flatten().filter(is_behind).collect()
    }

    /// The replicas that could take a vote or the lead now, those that are preferred first.
    fn caught_up(core: &GroupCore, around: &Surroundings) -> Vec<u64> {
        let needed = needed(core);
        let is_ready = |replica: &u64| {
            let node_id = node_of(*replica);
            is_current(core, needed.get(replica))
                && around.peers.is_heard(node_id)
                && around.layout.serving.contains(&node_id)
        };
        core.placed.wanted.iter().copied().filter(is_ready).collect()
    }

    /// The voters that could lead in the place of this replica.
    pub(super) fn heirs(core: &GroupCore, around: &Surroundings) -> Vec<u64> {
        let (voters, mut heirs) = (core.voters(), Self::caught_up(core, around));
        heirs.retain(|heir| *heir != core.replica && voters.iter().all(|set| set.contains(heir)));
        heirs
    }

    pub(super) fn tick(&mut self, core: &GroupCore, around: &mut Surroundings) {
        if self.successor.is_none() && !self.is_changing {
            self.place(core, around);
        }
        let (now, heirs) = (around.peers.now, Self::heirs(core, around));
        let is_preferred_ready = !heirs.is_empty() && heirs.first() == core.placed.wanted.first();
        self.preferred_since = is_preferred_ready.then(|| self.preferred_since.unwrap_or(now));
        let must_go =
            around.is_leaving || around.layout.epoch.is_none() || !core.placed.wanted.contains(&core.replica);
        let should_go = self.preferred_since.is_some_and(|since| now - since >= STEADY_FOR);
        if (must_go || should_go) && self.successor.is_none() && !self.is_changing && now >= self.stays_until
        {
            // If it is not the preferred one, the partitions of a node go to all that are left.
            let at = if is_preferred_ready { 0 } else { around.peers.environment.random() as usize };
            self.successor = heirs.get(at % heirs.len().max(1)).map(|heir| (*heir, now));
        }
    }

    /// Takes the next step from the members that there are to those that are wanted.
    fn place(&mut self, core: &GroupCore, around: &mut Surroundings) {
        let acted_on = raft::point(core.record.placed);
        if core.placed.point > acted_on {
            // First on record, so that no later leader goes back to an older placement.
            self.wants_entry = true;
            return;
        }
        let stored = Arc::clone(&core.raft.metrics().borrow().membership_config);
        let is_committed = *stored.log_id() <= core.applied();
        if around.layout.point < acted_on || !is_committed {
            return;
        }
        let (wanted, voters): (BTreeSet<u64>, _) =
            (core.placed.wanted.iter().copied().collect(), core.voters());
        let members: BTreeSet<u64> = stored.nodes().map(|(replica, _)| *replica).collect();
        // A leader that is not wanted keeps its vote until it has handed over.
        let next: BTreeSet<u64> = wanted.iter().copied().chain([core.replica]).collect();
        let change = if let [_, second] = &voters[..] {
            ChangeMembers::ReplaceAllVoters(second.clone())
        } else if !wanted.is_subset(&members) {
            ChangeMembers::AddNodes(wanted.difference(&members).map(|new| (*new, EmptyNode::new())).collect())
        } else if voters[..] != [next.clone()] {
            let ready = Self::caught_up(core, around);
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
                around.owner.settled(core.partition, core.placed.point);
            }
            return;
        };
        self.is_changing = true;
        core.spawn(|raft, events| async move {
            if let Err(error) = raft.change_membership(change, false).await {
                tracing::debug!(partition = events.partition, %error, "the replicas have not changed");
            }
            events.send(GroupEvent::Changed);
        });
    }
}

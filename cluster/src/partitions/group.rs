//! One replica of a partition. Handles events from its Raft core and messages from the other replicas.

use std::io;

use openraft::EntryPayload;
use openraft::raft::AppendEntriesRequest;
use rookery_proto::rookery::cluster::v1::frame_item::Body;
use rookery_proto::rookery::cluster::v1::{self as pb, Empty};

use super::adapters::{CallingReplica, ReplicaEvent, SnapshotAnswer};
use super::applied;
use super::core::{HostContext, ReplicaCore};
use super::election::ReplicaElection;
use super::leadership::Leadership;
use super::owner::node_of;
use super::peers::{KnownLeader, NO_CALL, PartitionPeers, item};
use super::raft::{self, ReplicaEntry};
use super::records::{self, REPLICA};
use super::replica_pause::ReplicaPause;
use super::snapshot_receiver::SnapshotReceiver;
use super::verify::Verifier;
use crate::consensus::{assumptions, history};
use crate::entries::convert::{self, AppendResponse};
use crate::entries::raft::{LogId, Vote};

pub(super) struct Group {
    pub(super) core: ReplicaCore,
    pub(super) leadership: Option<Leadership>,
    pub(super) receiver: SnapshotReceiver,
    pub(super) verifier: Verifier,
    pub(super) pause: ReplicaPause,
    /// Pending snapshot requests, one for each follower that needs a snapshot.
    pub(super) wanted_snapshots: Vec<SnapshotAnswer>,
    election: ReplicaElection,
    /// The last entry whose effect is on disk, and the last entry covered by the flush in progress.
    flushed: Option<LogId>,
    flushing: Option<LogId>,
    /// The first entry that another replica needs.
    needed_from: u64,
    /// The last heartbeat whose committed entry was found in the log.
    confirmed: Option<pb::Lead>,
    is_checking: bool,
    /// This replica has applied entries that its leader lacks, for example after volumes were restored from copies of
    /// different ages.
    pub(super) has_diverged: bool,
}

impl Group {
    pub(super) fn new(core: ReplicaCore, host: &mut HostContext) -> io::Result<Group> {
        let mut group = Group {
            leadership: None,
            receiver: SnapshotReceiver::default(),
            verifier: Verifier::default(),
            pause: ReplicaPause::default(),
            wanted_snapshots: Vec::new(),
            election: ReplicaElection::new(&core),
            flushed: None,
            flushing: None,
            needed_from: 0,
            confirmed: None,
            is_checking: false,
            has_diverged: false,
            core,
        };
        group.core.open_machine(&mut *host.owner).or_else(|error| group.confine(error, host))?;
        Ok(group)
    }

    /// If `error` reports damage, only this replica stops serving. Any other error is returned, and closes the storage.
    pub(super) fn confine(&mut self, error: io::Error, host: &mut HostContext) -> io::Result<()> {
        if error.kind() != io::ErrorKind::InvalidData {
            return Err(error);
        }
        let partition = self.core.partition;
        if self.core.damage.is_none() {
            tracing::error!(partition, %error, "a replica has read damaged data, and stops serving its partition");
            self.core.damage = Some(error.to_string());
            host.is_heartbeat_due = true;
        }
        self.step_down(host);
        if !self.core.has_machine {
            host.owner.close(partition);
        }
        Ok(())
    }

    /// Stops the replica and keeps its data.
    pub(super) fn close(&mut self, host: &mut HostContext) {
        self.step_down(host);
        host.owner.close(self.core.partition);
    }

    /// Stops the replica and deletes its state.
    pub(super) fn delete(mut self, host: &mut HostContext) {
        self.close(host);
        self.receiver.discard(&self.core);
        let forgotten = records::replica_record(REPLICA, self.core.replica, None);
        self.core.tree.write(vec![forgotten, records::discard(self.core.record.prefix)]);
    }

    /// The leader state, if this replica accepts commands and requests.
    pub(super) fn announced(&mut self) -> Option<&mut Leadership> {
        self.leadership.as_mut().filter(|leadership| leadership.is_announced)
    }

    fn step_down(&mut self, host: &mut HostContext) {
        if self.leadership.take().is_some_and(|leadership| leadership.is_announced) {
            host.owner.set_leads(self.core.partition, false);
            host.is_heartbeat_due = true;
        }
    }

    /// Starts accepting commands once the catalog records the partition as founded, so that a partition with data is
    /// never founded again.
    pub(super) fn announce(&mut self, host: &mut HostContext) {
        if let Some(leadership) =
            self.leadership.as_mut().filter(|it| !it.is_announced && self.core.placed.is_founded)
        {
            leadership.is_announced = true;
            host.is_heartbeat_due = true;
            host.owner.set_leads(self.core.partition, true);
            if let Some(command) = host.owner.first_command(self.core.partition) {
                leadership.take(pb::CommandRun {
                    node_id: applied::LEADER_ORIGIN,
                    commands: vec![command],
                    ..pb::CommandRun::default()
                });
            }
        }
    }

    /// Handles an event of the Raft core. The caller sends [`ReplicaEvent::Call`] itself.
    pub(super) fn handle(&mut self, event: ReplicaEvent, host: &mut HostContext) -> io::Result<()> {
        match event {
            ReplicaEvent::Logged | ReplicaEvent::Call(..) => {
                if self.leadership.as_ref().is_some_and(|leadership| leadership.vote != self.core.log.vote())
                {
                    self.step_down(host);
                }
            }
            ReplicaEvent::Apply(entries, done) => {
                for entry in &entries {
                    if self.core.has_machine {
                        self.apply(entry, host).or_else(|error| self.confine(error, host))?;
                    }
                    self.core.log.note_applied(entry.log_id.index);
                }
                let _ended = done.send(());
            }
            ReplicaEvent::Answer(caller, body) => self.core.answer(&mut host.peers, caller, body),
            ReplicaEvent::Followed(leader) => self.election.note_append(leader, host.peers.now),
            ReplicaEvent::Checked(lead, agrees) => {
                self.is_checking = false;
                if agrees {
                    self.confirmed = Some(lead);
                    self.election.is_log_verified = true;
                } else {
                    let leader = raft::leader_vote(lead.vote).leader_id.node_id;
                    self.core.send(&mut host.peers, leader, NO_CALL, Body::Behind(Empty {}));
                }
            }
            ReplicaEvent::IsReachable(replica, answer) => {
                let is_paused = self.core.is_paused(&host.peers, replica);
                let _ended = answer.send(host.peers.is_reachable(node_of(replica)) && !is_paused);
            }
            ReplicaEvent::Export(answer) => {
                self.wanted_snapshots.retain(|earlier| !earlier.is_closed());
                self.wanted_snapshots.push(answer);
            }
            ReplicaEvent::Damaged(error) => self.confine(error, host)?,
            ReplicaEvent::Install(record, done) => {
                self.receiver.install(&mut self.core, record);
                self.verifier = Verifier::default();
                self.core.damage = None;
                self.core.open_machine(&mut *host.owner).or_else(|error| self.confine(error, host))?;
                tracing::info!(partition = self.core.partition, "a replica has been sent its partition");
                let _ended = done.send(());
            }
            ReplicaEvent::Offered(vote) => self.receiver.offered(&self.core, &mut host.peers, vote),
            // The nodes resend their commands to the next leader.
            ReplicaEvent::WriteFailed(vote) => {
                if self.leadership.as_ref().is_some_and(|leadership| leadership.vote == vote) {
                    self.step_down(host);
                }
            }
            ReplicaEvent::Changed => self.leadership.iter_mut().for_each(|it| it.is_changing = false),
        }
        Ok(())
    }

    pub(super) fn begin_snapshots(&mut self, host: &mut HostContext) -> io::Result<()> {
        self.core.save(&mut *host.owner)?;
        for answer in self.wanted_snapshots.drain(..) {
            let transfer = host.peers.environment.random();
            let _ended = answer.send((self.core.record.clone(), self.core.records().all()?, transfer));
        }
        Ok(())
    }

    fn apply(&mut self, entry: &ReplicaEntry, host: &mut HostContext) -> io::Result<()> {
        let partition = self.core.partition;
        let leads = self.leadership.is_some();
        let peers = &mut host.peers;
        applied::apply(&mut self.core.record, entry, &mut *host.owner, partition, |progress| {
            if leads {
                peers.send(progress.node_id, item(partition, NO_CALL, Body::Applied(progress)));
            }
        })
        .inspect_err(|_| self.core.has_machine = false)?;
        if matches!(&entry.payload, EntryPayload::Normal(commands) if commands.starts_digest) {
            self.verifier.begin(&mut self.core, host)?;
        }
        match (&entry.payload, &mut self.leadership) {
            // An entry proposed in an earlier term can reach the core after a re-election.
            (EntryPayload::Normal(commands), Some(leadership))
                if commands.term == leadership.vote.leader_id.term =>
            {
                leadership.note_applied()
            }
            (EntryPayload::Blank, None) if self.core.damage.is_none() => {
                let vote = self.core.log.vote();
                let is_own =
                    vote.leader_id.node_id == self.core.replica && vote.leader_id == entry.log_id.leader_id;
                if is_own && vote.is_committed() {
                    self.leadership = Some(Leadership::new(vote, host.peers.now));
                    self.election.is_log_verified = true;
                    self.announce(host);
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Handles a message from another replica. Returns the number of bytes written to the tree.
    pub(super) fn receive(&mut self, caller: CallingReplica, body: Body, host: &mut HostContext) -> usize {
        let peers = &mut host.peers;
        let now = tokio::time::Instant::now();
        match body {
            _ if self.pause.ignores(&self.core, &body) => {}
            Body::Append(pb::PartitionAppend { vote, .. }) | Body::Piece(pb::SnapshotPiece { vote, .. })
                if !self.election.may_follow(&self.core, peers, raft::leader_vote(vote)) =>
            {
                self.core.answer(peers, caller, Body::Refused(Empty {}));
            }
            Body::Append(append) => self.append(caller, append),
            Body::Vote(request) => match convert::vote_request(request) {
                Ok(request) if self.election.may_vote(&self.core, request.last_log_id, now) => {
                    self.core.spawn(|raft, events| async move {
                        let Some(answer) = assumptions::vote(&raft, request).await else { return };
                        events.send(ReplicaEvent::Answer(
                            caller,
                            Body::Voted(convert::vote_response_message(&answer)),
                        ));
                    });
                }
                _ => self.core.answer(peers, caller, Body::Refused(Empty {})),
            },
            Body::Piece(piece) => {
                let last = piece.replica.as_ref().and_then(|record| record.applied).map(convert::log_id);
                if !self.contradicts(raft::leader_vote(piece.vote), last.iter()) {
                    return self.receiver.take(&self.core, peers, caller, piece);
                }
                self.core.answer(peers, caller, Body::Refused(Empty {}));
            }
            Body::Probe(_) if self.leadership.is_none() => {
                self.election.answer_pre_vote(&self.core, host, caller.replica)
            }
            Body::Probed(answer) => self.election.note_pre_vote(caller.replica, &answer, now),
            Body::Behind(_) => {
                self.leadership.iter_mut().for_each(|leadership| leadership.probe_follower(now))
            }
            Body::Succession(vote) if self.core.log.vote().leader_id.node_id == caller.replica => {
                self.election.note_leader(now);
                if vote.node_id == self.core.replica {
                    self.core.campaign_after(Some(vote.term));
                } else {
                    self.core.adopt(Vote::new(vote.term, vote.node_id));
                }
            }
            _ => {}
        }
        0
    }

    /// Whether the leader's entries conflict with entries applied here. openraft does not check this. A replica
    /// that cannot be refilled yet only refuses the entries, so that it can still vote.
    fn contradicts<'a>(&mut self, vote: Vote, sent: impl Iterator<Item = &'a LogId>) -> bool {
        let applied = self.core.applied().filter(|_| vote >= self.core.log.vote());
        let conflict = applied
            .and_then(|applied| history::compare(sent, applied, |index| self.core.log.position(index)));
        self.has_diverged |= conflict.is_some() && self.pause.takes_snapshots();
        self.has_diverged || conflict.is_some()
    }

    fn append(&mut self, caller: CallingReplica, append: pb::PartitionAppend) {
        let vote = raft::leader_vote(append.vote);
        let prev_log_id = append.previous.map(convert::log_id);
        let entries: io::Result<Vec<ReplicaEntry>> = append.entries.into_iter().map(raft::entry).collect();
        let entries = entries.ok().filter(|entries| {
            !self.contradicts(vote, prev_log_id.iter().chain(entries.iter().map(|entry| &entry.log_id)))
        });
        let Some(entries) = entries else {
            return self.core.events.send(ReplicaEvent::Answer(caller, Body::Refused(Empty {})));
        };
        let leader_commit = append.leader_commit.map(convert::log_id);
        let request = AppendEntriesRequest { vote, prev_log_id, entries, leader_commit };
        self.core.spawn(|raft, events| async move {
            let Some(answer) = assumptions::append(&raft, request).await else { return };
            if !matches!(answer, AppendResponse::HigherVote(_)) {
                events.send(ReplicaEvent::Followed(vote.leader_id.node_id));
            }
            events.send(ReplicaEvent::Answer(
                caller,
                Body::Appended(convert::append_response_message(&answer)),
            ));
        });
    }

    /// Passes a leader's heartbeat to the core as an empty append, unless nothing has changed since the last one.
    pub(super) fn follow(&mut self, lead: pb::Lead, peers: &PartitionPeers) {
        let vote = raft::leader_vote(lead.vote);
        let committed = lead.committed.map(convert::log_id);
        if vote.leader_id.node_id == self.core.replica
            || !self.core.placed.replicas.contains(&vote.leader_id.node_id)
            || !self.election.may_follow(&self.core, peers, vote)
        {
            return;
        }
        self.needed_from = lead.needed_from;
        if self.pause.is_paused() {
            return self.pause.note_leader_sizes(&lead, self.receiver.is_receiving());
        }
        let is_known = self.confirmed == Some(lead) && self.core.log.vote() == vote;
        if is_known || self.is_checking || self.contradicts(vote, committed.iter()) {
            return;
        }
        self.is_checking = true;
        let request = AppendEntriesRequest {
            vote,
            prev_log_id: committed,
            entries: Vec::new(),
            leader_commit: committed,
        };
        self.core.spawn(|raft, events| async move {
            let agrees = assumptions::append(&raft, request).await == Some(AppendResponse::Success);
            events.send(ReplicaEvent::Checked(lead, agrees));
        });
    }

    pub(super) fn tick(&mut self, host: &mut HostContext) {
        let now = host.peers.now;
        self.pause.tick(&self.core, host);
        self.election.note_vote(self.core.log.vote(), now);
        // A core that waits for its disk cannot learn that it was deposed.
        let known_term = host.peers.leader(self.core.partition).map_or(0, |leader| leader.term);
        if self.leadership.as_ref().is_some_and(|leadership| leadership.vote.leader_id.term < known_term) {
            self.step_down(host);
        }
        let is_new = !self.core.placed.is_founded;
        if self.leadership.is_some() && !is_new && !Leadership::hears_quorum(&self.core, &host.peers) {
            // Check-quorum: let the majority elect another leader.
            self.step_down(host);
        }
        if let Some(leadership) = &mut self.leadership {
            self.needed_from = Leadership::needed_from(&self.core, &host.peers);
            self.election.note_leading(now);
            return leadership.tick(&self.core, host);
        }
        if self.core.damage.is_some() && self.core.placed.replicas == [self.core.replica] {
            // No leader will ever say so, and the entries would keep the whole shared log on disk.
            self.needed_from = u64::MAX;
        }
        let vote = self.core.log.vote().leader_id;
        let own = KnownLeader { term: vote.term, replica: vote.node_id };
        let is_followed =
            |leader: &KnownLeader| *leader >= own && node_of(leader.replica) != host.peers.own_id;
        match host.peers.leader(self.core.partition).filter(is_followed) {
            Some(leader) => self.election.tick_with_leader(&self.core, host, leader),
            None => self.election.tick(&self.core, host),
        }
    }

    /// This replica's part of its node's heartbeat, if it is an announced leader.
    pub(super) fn lead(&self, peers: &PartitionPeers) -> Option<pb::Lead> {
        let leadership = self.leadership.as_ref().filter(|leadership| leadership.is_announced)?;
        Some(pb::Lead {
            backlog_bytes: self.pause.backlog_bytes(),
            disk_bytes: self.pause.disk_bytes(self.flushed).filter(|_| self.pause.is_measured(&self.core)),
            ..leadership.lead(&self.core, peers)
        })
    }

    pub(super) fn is_flushed(&self) -> bool {
        self.flushed == if self.core.has_machine { self.core.applied() } else { self.core.saved }
    }

    pub(super) fn flush_begins(&mut self) {
        self.flushing = self.core.saved;
        self.receiver.discard_if_obsolete(&self.core);
        self.receiver.flush_begins();
    }

    pub(super) fn flushed(&mut self) {
        debug_assert!(self.flushed <= self.flushing, "the flushed index never decreases");
        if self.flushed != self.flushing {
            self.flushed = self.flushing;
            self.core.spawn(|raft, _| async move { drop(raft.trigger().snapshot().await) });
        }
        self.receiver.flushed(&self.core);
    }

    /// Purges entries whose effect is on disk. Entries that another replica needs are kept unless `is_tight`.
    pub(super) fn purge(&self, is_tight: bool) {
        let end = self.flushed.map_or(0, |flushed| flushed.index + 1);
        let end = if is_tight { end } else { end.min(self.needed_from) };
        if end > self.core.log.begin() {
            self.core.purge(end - 1);
        }
    }
}

//! One replica: takes what its Raft core and the other replicas say, and leads or follows.

use std::io;

use futures::FutureExt as _;
use openraft::EntryPayload;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse};
use rookery_proto::rookery::cluster::v1::frame_item::Body;
use rookery_proto::rookery::cluster::v1::{self as pb, Empty};

use super::adapters::{CallingReplica, GroupEvent, SnapshotAnswer};
use super::applied;
use super::core::{GroupCore, Surroundings};
use super::election::GroupElection;
use super::leadership::Leadership;
use super::owner::node_of;
use super::peers::{KnownLeader, PartitionPeers, item};
use super::raft::{self, GroupEntry};
use super::records::{self, REPLICA};
use super::transfer::SnapshotReceiver;
use crate::consensus::history;
use crate::entries::convert;
use crate::entries::raft::{LogId, Vote};

pub(super) struct Group {
    pub(super) core: GroupCore,
    pub(super) leadership: Option<Leadership>,
    pub(super) receiver: SnapshotReceiver,
    /// One for each replica that is about to be sent a snapshot.
    pub(super) wanted_snapshots: Vec<SnapshotAnswer>,
    election: GroupElection,
    /// The last entry whose effect is on disk, and the one for which that is under way.
    flushed: Option<LogId>,
    flushing: Option<LogId>,
    /// The first entry that another replica needs.
    needed_from: u64,
    /// The last heartbeat that the log was found to agree with.
    confirmed: Option<pb::Lead>,
    is_checking: bool,
    /// It has applied entries that its leader lacks, as after a restart from copies of different age.
    pub(super) has_diverged: bool,
}

impl Group {
    pub(super) fn new(core: GroupCore, around: &mut Surroundings) -> io::Result<Group> {
        around.owner.open(core.partition, core.records())?;
        Ok(Group {
            leadership: None,
            receiver: SnapshotReceiver::default(),
            wanted_snapshots: Vec::new(),
            election: GroupElection::new(&core),
            flushed: None,
            flushing: None,
            needed_from: 0,
            confirmed: None,
            is_checking: false,
            has_diverged: false,
            core,
        })
    }

    /// Ends the replica, and leaves its files as they are.
    pub(super) fn close(&mut self, around: &mut Surroundings) {
        self.step_down(around);
        around.owner.close(self.core.partition);
    }

    /// Ends the replica, and deletes its machine.
    pub(super) fn delete(mut self, around: &mut Surroundings) {
        self.close(around);
        self.receiver.discard(&self.core);
        let forgotten = records::replica_record(REPLICA, self.core.replica, None);
        self.core.tree.write(vec![forgotten, records::discard(self.core.record.prefix)]);
    }

    /// The leadership, if it takes commands and requests.
    pub(super) fn announced(&mut self) -> Option<&mut Leadership> {
        self.leadership.as_mut().filter(|leadership| leadership.is_announced)
    }

    fn step_down(&mut self, around: &mut Surroundings) {
        if self.leadership.take().is_some_and(|leadership| leadership.is_announced) {
            around.owner.set_leads(self.core.partition, false);
            around.has_news = true;
        }
    }

    /// A partition takes nothing before it is on record as founded, so that it is never founded twice.
    pub(super) fn announce(&mut self, around: &mut Surroundings) {
        if let Some(leadership) =
            self.leadership.as_mut().filter(|it| !it.is_announced && self.core.placed.is_founded)
        {
            (leadership.is_announced, around.has_news) = (true, true);
            around.owner.set_leads(self.core.partition, true);
        }
    }

    /// All events but [`GroupEvent::Call`].
    pub(super) fn handle(&mut self, event: GroupEvent, around: &mut Surroundings) -> io::Result<()> {
        match event {
            GroupEvent::Logged | GroupEvent::Call(..) => {
                if self.leadership.as_ref().is_some_and(|leadership| leadership.vote != self.core.log.vote())
                {
                    self.step_down(around);
                }
            }
            GroupEvent::Apply(entries, done) => {
                entries.iter().try_for_each(|entry| self.apply(entry, around))?;
                let _ended = done.send(());
            }
            GroupEvent::Answer(caller, body) => self.core.answer(&mut around.peers, caller, body),
            GroupEvent::Followed => self.election.note_leader(around.peers.now),
            GroupEvent::Checked(lead, agrees) => {
                self.is_checking = false;
                if agrees {
                    (self.confirmed, self.election.is_proven) = (Some(lead), true);
                } else {
                    let leader = lead.vote.unwrap_or_default().node_id;
                    self.core.send(&mut around.peers, leader, 0, Body::Behind(Empty {}));
                }
            }
            GroupEvent::Export(answer) => self.wanted_snapshots.push(answer),
            GroupEvent::Install(record, done) => {
                self.receiver.install(&mut self.core, record);
                around.owner.open(self.core.partition, self.core.records())?;
                tracing::info!(partition = self.core.partition, "a replica has been sent its partition");
                let _ended = done.send(());
            }
            GroupEvent::Offered(vote) => self.receiver.offered(&self.core, &mut around.peers, vote),
            GroupEvent::Changed => self.leadership.iter_mut().for_each(|it| it.is_changing = false),
        }
        Ok(())
    }

    pub(super) fn begin_snapshots(&mut self, around: &mut Surroundings) -> io::Result<()> {
        self.core.save(&mut *around.owner)?;
        for answer in self.wanted_snapshots.drain(..) {
            let transfer = around.peers.environment.random();
            let _ended = answer.send((self.core.record.clone(), self.core.records().all()?, transfer));
        }
        Ok(())
    }

    fn apply(&mut self, entry: &GroupEntry, around: &mut Surroundings) -> io::Result<()> {
        let (partition, leads, peers) = (self.core.partition, self.leadership.is_some(), &mut around.peers);
        applied::apply(&mut self.core.record, entry, (&mut *around.owner, partition), |progress| {
            if leads {
                peers.send(progress.node_id, item(partition, 0, Body::Applied(progress)));
            }
        })?;
        self.core.log.note_applied(entry.log_id.index);
        match (&entry.payload, &mut self.leadership) {
            (EntryPayload::Normal(_), Some(leadership)) => leadership.note_applied(),
            (EntryPayload::Blank, None) => {
                let vote = self.core.log.vote();
                let is_own =
                    vote.leader_id.node_id == self.core.replica && vote.leader_id == entry.log_id.leader_id;
                if is_own && vote.is_committed() {
                    self.leadership = Some(Leadership::new(vote, around.peers.now));
                    self.election.is_proven = true;
                    self.announce(around);
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Takes a call or a note of another replica. Returns the bytes that it has written to the tree.
    pub(super) fn receive(&mut self, caller: CallingReplica, body: Body, around: &mut Surroundings) -> usize {
        let (peers, now) = (&mut around.peers, tokio::time::Instant::now());
        match body {
            Body::Append(pb::PartitionAppend { vote, .. }) | Body::Piece(pb::SnapshotPiece { vote, .. })
                if !self.election.may_follow(&self.core, peers, convert::vote(vote).unwrap_or_default()) =>
            {
                self.core.answer(peers, caller, Body::Refused(Empty {}));
            }
            Body::Append(append) => self.append(caller, append),
            Body::Vote(request) => match convert::vote_request(request) {
                Ok(request) if self.election.may_vote(&self.core, request.last_log_id, now) => {
                    self.core.spawn(|raft, events| async move {
                        let Ok(answer) = raft.vote(request).await else { return };
                        events.send(GroupEvent::Answer(
                            caller,
                            Body::Voted(convert::vote_answer_message(&answer)),
                        ));
                    });
                }
                _ => self.core.answer(peers, caller, Body::Refused(Empty {})),
            },
            Body::Piece(piece) => {
                let last = piece.replica.as_ref().and_then(|record| record.applied).map(convert::log_id);
                if !self.contradicts(convert::vote(piece.vote).unwrap_or_default(), last.iter()) {
                    return self.receiver.take(&self.core, peers, caller, piece);
                }
                self.core.answer(peers, caller, Body::Refused(Empty {}));
            }
            Body::Probe(_) if self.leadership.is_none() => {
                self.election.probe(&self.core, peers, caller.replica)
            }
            Body::Probed(answer) => self.election.probed(caller.replica, &answer, now),
            Body::Behind(_) => self.leadership.iter_mut().for_each(|leadership| leadership.nudge(now)),
            Body::Succession(vote) if self.core.log.vote().leader_id.node_id == caller.replica => {
                self.election.note_leader(now);
                self.core.adopt(Vote::new(vote.term, vote.node_id));
            }
            _ => {}
        }
        0
    }

    /// The library takes for granted that a leader's log agrees with what is applied here.
    fn contradicts<'a>(&mut self, vote: Vote, sent: impl Iterator<Item = &'a LogId>) -> bool {
        if let Some(applied) = self.core.applied().filter(|_| vote >= self.core.log.vote()) {
            self.has_diverged |=
                history::compare(sent, applied, |index| self.core.log.position(index)).is_some();
        }
        self.has_diverged
    }

    fn append(&mut self, caller: CallingReplica, append: pb::PartitionAppend) {
        let (vote, prev_log_id) =
            (convert::vote(append.vote).unwrap_or_default(), append.previous.map(convert::log_id));
        let entries: io::Result<Vec<GroupEntry>> = append.entries.into_iter().map(raft::entry).collect();
        let entries = entries.ok().filter(|entries| {
            !self.contradicts(vote, prev_log_id.iter().chain(entries.iter().map(|entry| &entry.log_id)))
        });
        let Some(entries) = entries else {
            return self.core.events.send(GroupEvent::Answer(caller, Body::Refused(Empty {})));
        };
        let leader_commit = append.leader_commit.map(convert::log_id);
        let request = AppendEntriesRequest { vote, prev_log_id, entries, leader_commit };
        self.core.spawn(|raft, events| async move {
            let Ok(answer) = raft.append_entries(request).await else { return };
            if !matches!(answer, AppendEntriesResponse::HigherVote(_)) {
                events.send(GroupEvent::Followed);
            }
            events.send(GroupEvent::Answer(caller, Body::Appended(convert::append_answer_message(&answer))));
        });
    }

    /// A heartbeat is an append without entries, which the core is spared while it says nothing new.
    pub(super) fn follow(&mut self, lead: pb::Lead, peers: &PartitionPeers) {
        let (vote, committed) =
            (convert::vote(lead.vote).unwrap_or_default(), lead.committed.map(convert::log_id));
        if vote.leader_id.node_id == self.core.replica
            || !self.core.placed.replicas.contains(&vote.leader_id.node_id)
            || !self.election.may_follow(&self.core, peers, vote)
        {
            return;
        }
        self.needed_from = lead.needed_from;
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
            let agrees = raft.append_entries(request).await.is_ok_and(|answer| answer.is_success());
            events.send(GroupEvent::Checked(lead, agrees));
        });
    }

    pub(super) fn tick(&mut self, around: &mut Surroundings) {
        let now = around.peers.now;
        let is_new = !self.core.placed.is_founded;
        if self.leadership.is_some() && !is_new && !Leadership::hears_quorum(&self.core, &around.peers) {
            // The others elect another, unless it is back in time to stand again.
            self.step_down(around);
        }
        if let Some(leadership) = &mut self.leadership {
            self.needed_from = Leadership::needed_from(&self.core, &around.peers);
            self.election.note_leading(now);
            return leadership.tick(&self.core, around);
        }
        let vote = self.core.log.vote().leader_id;
        let own = KnownLeader { term: vote.term, replica: vote.node_id };
        let is_followed =
            |leader: &KnownLeader| *leader >= own && node_of(leader.replica) != around.peers.own_id;
        match around.peers.leader(self.core.partition).filter(is_followed) {
            Some(_) => self.election.note_heard(),
            None => self.election.tick(&self.core, &mut around.peers),
        }
    }

    pub(super) fn is_flushed(&self) -> bool {
        self.flushed == self.core.applied()
    }

    pub(super) fn flush_begins(&mut self) {
        self.flushing = self.core.saved;
        self.receiver.flush_begins();
    }

    pub(super) fn flushed(&mut self) {
        if self.flushed != self.flushing {
            self.flushed = self.flushing;
            drop(self.core.raft.trigger().snapshot().now_or_never());
        }
        self.receiver.flushed(&self.core);
    }

    /// Lets go of the entries whose effect is on disk; with `is_tight` also of those that another replica needs.
    pub(super) fn purge(&self, is_tight: bool) {
        let end = self.flushed.map_or(0, |flushed| flushed.index + 1);
        let end = if is_tight { end } else { end.min(self.needed_from) };
        if end > self.core.log.begin() {
            drop(self.core.raft.trigger().purge_log(end - 1).now_or_never());
        }
    }
}

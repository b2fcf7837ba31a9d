//! Brings this node's commands and requests to the leaders of their partitions, whichever those are.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use rookery_proto::rookery::cluster::v1::frame_item::Body;
use rookery_proto::rookery::cluster::v1::{CommandRun, OriginProgress};

use super::handle::{LeaderRequest, Submission};
use super::owner::{NodeEpoch, node_of};
use super::peers::{KnownLeader, PartitionPeers, item};
use super::raft;

/// Bytes of commands in one proposal, unless a single one is larger.
const RUN_BYTES: usize = 256 * 1024;

#[derive(Default)]
pub(super) struct PartitionClient {
    /// The newest epoch of this node that is known here. All commands that wait are of it.
    epoch: u64,
    /// That epoch, while the layout has it.
    serving: Option<NodeEpoch>,
    lanes: BTreeMap<u16, Lane>,
    next_call: u64,
}

/// What waits for one partition.
#[derive(Default)]
struct Lane {
    /// To whom it was sent.
    leader: Option<KnownLeader>,
    commands: VecDeque<Submission>,
    /// The sequence of the command before the first.
    applied: u64,
    sent_commands: usize,
    requests: BTreeMap<u64, LeaderRequest>,
    /// Requests below this call were sent.
    sent_below: u64,
}

impl PartitionClient {
    /// Calls are counted from a random number, so that the answer to an earlier process finds nobody.
    pub(super) fn new(random: u64) -> PartitionClient {
        PartitionClient { next_call: random >> 16, ..PartitionClient::default() }
    }

    pub(super) fn set_epoch(&mut self, epoch: Option<NodeEpoch>) {
        self.begin_epoch(epoch.map_or(0, |epoch| epoch.index));
        self.serving = epoch.filter(|epoch| epoch.index == self.epoch);
    }

    fn begin_epoch(&mut self, epoch: u64) {
        if epoch > self.epoch {
            (self.epoch, self.serving) = (epoch, None);
            for lane in self.lanes.values_mut() {
                (lane.commands, lane.applied, lane.sent_commands) = Default::default();
            }
        }
    }

    pub(super) fn submit(&mut self, partition: u16, epoch: u64, mut submission: Submission) {
        self.begin_epoch(epoch);
        let lane = self.lanes.entry(partition).or_default();
        if epoch < self.epoch {
            return;
        }
        if !submission.command.is_empty() || !lane.commands.is_empty() {
            lane.commands.push_back(submission);
        } else if let Some(on_applied) = submission.on_applied.take() {
            on_applied();
        }
    }

    pub(super) fn request(&mut self, request: LeaderRequest) {
        self.next_call += 1;
        self.lanes.entry(request.partition).or_default().requests.insert(self.next_call, request);
    }

    pub(super) fn applied(&mut self, partition: u16, progress: &OriginProgress) {
        let is_current = self.serving.is_some_and(|epoch| epoch.point == raft::point(progress.epoch));
        let Some(lane) = self.lanes.get_mut(&partition).filter(|_| is_current) else { return };
        while lane.applied < progress.sequence
            && let Some(mut submission) = lane.commands.pop_front()
        {
            (lane.applied, lane.sent_commands) = (lane.applied + 1, lane.sent_commands.saturating_sub(1));
            let on_applied = submission.on_applied.take();
            // First, so that whoever is woken finds the load lower.
            drop(submission);
            on_applied.into_iter().for_each(|on_applied| on_applied());
        }
    }

    pub(super) fn answered(&mut self, partition: u16, call: u64, answer: Bytes) {
        let request = self.lanes.get_mut(&partition).and_then(|lane| lane.requests.remove(&call));
        if let Some(request) = request.filter(|request| request.is_wanted.strong_count() > 0) {
            (request.on_answer)(answer);
        }
    }

    /// What was sent to a node may be lost, or its answer.
    pub(super) fn repeat(&mut self, node_id: u64) {
        for lane in self.lanes.values_mut() {
            lane.leader.take_if(|leader| node_of(leader.replica) == node_id);
        }
    }

    /// Forgets the requests that nobody waits for.
    pub(super) fn tidy(&mut self) {
        for lane in self.lanes.values_mut() {
            lane.requests.retain(|_, request| request.is_wanted.strong_count() > 0);
        }
    }

    pub(super) fn has_commands(&self) -> bool {
        self.serving.is_some() && self.lanes.values().any(|lane| !lane.commands.is_empty())
    }

    /// Sends what the leaders do not have yet. Returns whether something waits for room.
    pub(super) fn send(&mut self, peers: &mut PartitionPeers) -> bool {
        let mut waits = false;
        for (&partition, lane) in &mut self.lanes {
            let leader = peers.leader(partition);
            if lane.leader != leader {
                (lane.leader, lane.sent_commands, lane.sent_below) = (leader, 0, 0);
            }
            let Some(node_id) = leader.map(|leader| node_of(leader.replica)) else { continue };
            for (&call, request) in lane.requests.range(lane.sent_below..) {
                if request.is_wanted.strong_count() > 0 {
                    peers.send(node_id, item(partition, call, request.request.body()));
                }
            }
            lane.sent_below = self.next_call + 1;
            let Some(epoch) = self.serving else { continue };
            while lane.sent_commands < lane.commands.len() && peers.has_room(node_id) {
                let run = lane.next_run(peers.own_id, epoch);
                peers.send(node_id, item(partition, 0, Body::Proposal(run)));
            }
            waits |= lane.sent_commands < lane.commands.len();
        }
        waits
    }
}

impl Lane {
    fn next_run(&mut self, node_id: u64, epoch: NodeEpoch) -> CommandRun {
        let first_sequence = self.applied + self.sent_commands as u64 + 1;
        let (mut commands, mut bytes) = (Vec::new(), 0);
        while let Some(submission) = self.commands.get(self.sent_commands).filter(|_| bytes < RUN_BYTES) {
            bytes += submission.command.len();
            commands.push(submission.command.clone());
            self.sent_commands += 1;
        }
        let epoch = raft::point_message(epoch.point);
        CommandRun { node_id, epoch, first_sequence, known_applied: self.applied, commands }
    }
}

//! Routes this node's commands and requests to the current partition leaders, and retries them.

use std::collections::{BTreeMap, VecDeque};

use rookery_proto::rookery::cluster::v1::frame_item::Body;
use rookery_proto::rookery::cluster::v1::{CommandRun, OriginProgress};
use rookery_thresholds::Threshold;

use super::handle::{LeaderRequest, Submission};
use super::owner::{LeaderAnswer, NodeEpoch, node_of};
use super::peers::{KnownLeader, NO_CALL, PartitionPeers, item};
use super::raft;

/// Bytes of commands in one proposal, unless a single one is larger.
const RUN_BYTES: Threshold = Threshold::new(256 * 1024, 256);

#[derive(Default)]
pub(super) struct PartitionClient {
    /// This node's newest known epoch. All pending commands belong to it.
    epoch: u64,
    /// The same epoch, while the layout confirms it.
    serving: Option<NodeEpoch>,
    lanes: BTreeMap<u16, Lane>,
    next_call: u64,
    /// One bit for each lane that may have something to send, so that idle partitions cost nothing.
    due: u64,
}

/// The pending commands and requests for one partition.
#[derive(Default)]
struct Lane {
    /// The leader to which the commands and requests were sent.
    leader: Option<KnownLeader>,
    commands: VecDeque<Submission>,
    /// The sequence of the last applied command, which precedes the first in `commands`.
    applied: u64,
    sent_commands: usize,
    requests: BTreeMap<u64, LeaderRequest>,
    /// Requests with a lower call ID have been sent.
    sent_below: u64,
}

impl PartitionClient {
    /// Call IDs start at a random number, so that a response to an earlier process matches no request.
    pub(super) fn new(random: u64) -> PartitionClient {
        PartitionClient { next_call: random >> 16, ..PartitionClient::default() }
    }

    pub(super) fn set_epoch(&mut self, epoch: Option<NodeEpoch>) {
        self.begin_epoch(epoch.map_or(0, |epoch| epoch.index));
        self.serving = epoch.filter(|epoch| epoch.index == self.epoch);
        self.check_leaders();
    }

    /// Makes the next [`Self::send`] look for new leaders.
    pub(super) fn check_leaders(&mut self) {
        self.due = u64::MAX;
    }

    fn begin_epoch(&mut self, epoch: u64) {
        if epoch > self.epoch {
            self.epoch = epoch;
            self.serving = None;
            for lane in self.lanes.values_mut() {
                lane.commands = VecDeque::new();
                lane.applied = 0;
                lane.sent_commands = 0;
            }
        }
    }

    pub(super) fn submit(&mut self, mut submission: Submission) {
        let Submission { partition, epoch, .. } = submission;
        self.begin_epoch(epoch);
        let lane = self.lanes.entry(partition).or_default();
        if epoch < self.epoch {
            return;
        }
        if !submission.command.is_empty() || !lane.commands.is_empty() {
            lane.commands.push_back(submission);
            self.due |= 1 << partition;
        } else if let Some(on_applied) = submission.on_applied.take() {
            on_applied();
        }
    }

    pub(super) fn request(&mut self, request: LeaderRequest) {
        self.next_call += 1;
        self.due |= 1 << request.partition;
        self.lanes.entry(request.partition).or_default().requests.insert(self.next_call, request);
    }

    pub(super) fn applied(&mut self, partition: u16, progress: &OriginProgress) {
        let is_current = self.serving.is_some_and(|epoch| epoch.point == raft::point(progress.epoch));
        let Some(lane) = self.lanes.get_mut(&partition).filter(|_| is_current) else { return };
        while lane.applied < progress.sequence
            && let Some(mut submission) = lane.commands.pop_front()
        {
            lane.applied += 1;
            // A former leader can confirm a command that has not been resent to the new leader yet.
            lane.sent_commands = lane.sent_commands.saturating_sub(1);
            let on_applied = submission.on_applied.take();
            // Release the backpressure before the callback wakes a producer.
            drop(submission);
            on_applied.into_iter().for_each(|on_applied| on_applied());
        }
    }

    pub(super) fn answered(&mut self, partition: u16, call: u64, answer: LeaderAnswer) {
        let request = self.lanes.get_mut(&partition).and_then(|lane| lane.requests.remove(&call));
        if let Some(request) = request.filter(|request| request.is_wanted.strong_count() > 0) {
            (request.on_answer)(answer);
        }
    }

    /// Resends everything pending at a node after a frame was lost.
    pub(super) fn retry_pending(&mut self, node_id: u64) {
        for lane in self.lanes.values_mut() {
            lane.leader.take_if(|leader| node_of(leader.replica) == node_id);
        }
        self.check_leaders();
    }

    /// Drops cancelled requests.
    pub(super) fn prune(&mut self) {
        for lane in self.lanes.values_mut() {
            lane.requests.retain(|_, request| request.is_wanted.strong_count() > 0);
        }
    }

    pub(super) fn has_commands(&self) -> bool {
        self.serving.is_some() && self.lanes.values().any(|lane| !lane.commands.is_empty())
    }

    /// Sends unsent commands and requests. Returns whether backpressure has held any back.
    pub(super) fn send(&mut self, peers: &mut PartitionPeers, is_scheduled: bool) -> bool {
        let mut due = std::mem::take(&mut self.due);
        while due != 0 {
            let partition = due.trailing_zeros() as u16;
            due &= !(1 << partition);
            let Some(lane) = self.lanes.get_mut(&partition) else { continue };
            let leader = peers.leader(partition);
            if lane.leader != leader {
                lane.leader = leader;
                lane.sent_commands = 0;
                lane.sent_below = 0;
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
                let run = lane.next_run(peers.own_id, epoch, is_scheduled);
                peers.send(node_id, item(partition, NO_CALL, Body::Proposal(run)));
            }
            self.due |= u64::from(lane.sent_commands < lane.commands.len()) << partition;
        }
        self.due != 0
    }
}

impl Lane {
    fn next_run(&mut self, node_id: u64, epoch: NodeEpoch, is_scheduled: bool) -> CommandRun {
        debug_assert!(self.sent_commands < self.commands.len(), "a run is never empty");
        let first_sequence = self.applied + self.sent_commands as u64 + 1;
        let mut commands = Vec::new();
        let mut bytes = 0;
        while let Some(submission) = self.commands.get(self.sent_commands).filter(|_| bytes < RUN_BYTES.get())
        {
            bytes += submission.command.len();
            commands.push(submission.command.clone());
            self.sent_commands += 1;
        }
        let epoch = raft::point_message(epoch.point);
        CommandRun { node_id, epoch, first_sequence, known_applied: self.applied, commands, is_scheduled }
    }
}

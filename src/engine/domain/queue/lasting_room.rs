//! The disk room that trimming follows. A trim cannot be undone, so it ignores a shortage that may pass: such a
//! shortage only rejects new messages.
//!
//! Each node discounts the files that have recently appeared beside its queues ([`DiskHistory`]). [`LastingRoom`]
//! combines these figures for the majorities of all partitions, including the voters that are down.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use crate::domain::placement::{Placement, node_of};

/// Other files reduce the lasting room once they are this old.
const TEMPORARY_FOR: Duration = Duration::from_mins(10);
/// The free space and the size of the queues are read at different moments, so a drop of their difference counts only
/// if this many consecutive measurements show it.
const AGREEING_MEASUREMENTS: usize = 4;
/// The time that a checkpoint and a compaction get to free the space of trimmed messages.
const RECLAIM_WAIT: Duration = Duration::from_secs(60);

/// The disk of one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NodeDisk {
    /// What the queues may still add. Negative within the reserve.
    pub room_bytes: i64,
    /// The files of the queues.
    pub queue_bytes: u64,
    /// All other files.
    pub other_bytes: u64,
}

/// Remembers how much of one node's disk the other files took recently.
#[derive(Debug, Default)]
pub struct DiskHistory {
    /// The latest values of [`NodeDisk::other_bytes`], the newest last.
    recent: VecDeque<u64>,
    /// The highest of `recent` at each measurement of the last [`TEMPORARY_FOR`].
    agreed: VecDeque<(Duration, u64)>,
}

impl DiskHistory {
    /// Adds a measurement, and returns the disk without the files that may be temporary.
    pub fn update(&mut self, now: Duration, disk: NodeDisk) -> NodeDisk {
        let is_starting = self.recent.len() < AGREEING_MEASUREMENTS;
        self.recent.pop_front_if(|_| !is_starting);
        self.recent.push_back(disk.other_bytes);
        let mut other_bytes = self.recent.iter().copied().fold(0, u64::max);
        if is_starting {
            // The age of the other files is unknown. With as much room as they take, the queues would not be trimmed.
            other_bytes = other_bytes.saturating_sub(disk.queue_bytes.saturating_sub_signed(disk.room_bytes));
        }
        while self.agreed.pop_front_if(|(at, _)| now.saturating_sub(*at) >= TEMPORARY_FOR).is_some() {}
        self.agreed.push_back((now, other_bytes));
        let other_bytes = self.agreed.iter().map(|(_, bytes)| *bytes).fold(disk.other_bytes, u64::min);
        let room_bytes = disk.room_bytes.saturating_add_unsigned(disk.other_bytes - other_bytes);
        NodeDisk { room_bytes, other_bytes, ..disk }
    }
}

/// One poll of all nodes.
#[derive(Clone, Copy)]
pub struct DiskPoll<'a> {
    /// A monotonic time.
    pub now: Duration,
    pub placements: &'a [Placement],
    /// The nodes that have answered, each with the result of its [`DiskHistory`] if it has one.
    pub answers: &'a BTreeMap<u32, Option<NodeDisk>>,
    /// How long a node may be down until it is given up. 0 means never.
    pub replace_after_s: &'a dyn Fn(u32) -> u64,
    /// The size of all queued messages.
    pub backlog_bytes: u64,
    /// Whether the previous poll has led to a trim.
    pub is_trimming: bool,
}

/// The room of the whole cluster.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct ClusterRoom {
    pub bytes: u64,
    /// The ratio of disk space to the size of the messages, at most 1.
    pub density: f64,
}

#[derive(Debug, Default)]
struct KnownVoter {
    /// The last that the voter reported. Without one, the voter is assumed to have room.
    disk: Option<NodeDisk>,
    /// Excludes the time without a quorum, so that after an outage the last voter to return is still counted.
    silent_for: Duration,
}

/// The state before a trim, or at most [`RECLAIM_WAIT`] ago if trimming goes on.
#[derive(Debug, Clone, Copy)]
struct BeforeTrim {
    at: Duration,
    backlog_bytes: u64,
    room_bytes: i64,
    density: f64,
}

/// Turns the polls of one node into the room that trimming follows.
#[derive(Debug, Default)]
pub struct LastingRoom {
    voters: BTreeMap<u32, KnownVoter>,
    polled_at: Option<Duration>,
    before_trim: Option<BeforeTrim>,
}

impl LastingRoom {
    /// Adds a poll. Returns `None` if the disks are no reason to trim: a majority may have room, or not even empty
    /// queues would make any.
    pub fn update(&mut self, poll: DiskPoll<'_>) -> Option<ClusterRoom> {
        self.note_answers(poll);
        let of_majorities = poll.placements.iter().filter_map(|it| self.of_majority(it, poll));
        let least = of_majorities.min_by_key(|disk| disk.room_bytes)?;
        if least.room_bytes.saturating_add_unsigned(least.queue_bytes) <= 0 {
            return None;
        }
        let limiting =
            self.voters.values().flat_map(|it| it.disk).filter(|it| it.room_bytes >= least.room_bytes);
        let used_bytes = limiting.map(|it| it.queue_bytes + it.other_bytes).fold(0, u64::max);
        let density = (used_bytes as f64 / poll.backlog_bytes.max(1) as f64).min(1.0);
        let DiskPoll { now, backlog_bytes, is_trimming, .. } = poll;
        self.before_trim.take_if(|it| !is_trimming || now.saturating_sub(it.at) >= RECLAIM_WAIT);
        let current = BeforeTrim { at: now, backlog_bytes, room_bytes: least.room_bytes, density };
        let before = self.before_trim.get_or_insert(current);
        // Without the space that is about to return, each trim would look too small, and cause another.
        let dropped_bytes =
            (before.backlog_bytes.saturating_sub(backlog_bytes) as f64 * before.density) as u64;
        let expected_bytes = before.room_bytes.min(least.room_bytes).saturating_add_unsigned(dropped_bytes);
        let bytes = expected_bytes.max(least.room_bytes).max(0).cast_unsigned();
        Some(ClusterRoom { bytes, density: density.min(before.density) })
    }

    fn note_answers(&mut self, DiskPoll { now, placements, answers, .. }: DiskPoll<'_>) {
        let elapsed = self.polled_at.replace(now).map_or(Duration::ZERO, |at| now.saturating_sub(at));
        let nodes: BTreeSet<u32> =
            placements.iter().flat_map(|it| &it.voters).map(|it| node_of(*it)).collect();
        self.voters.retain(|node, _| nodes.contains(node));
        let has_quorum = nodes.iter().filter(|node| answers.contains_key(node)).count() > nodes.len() / 2;
        for node in nodes {
            let voter = self.voters.entry(node).or_default();
            match answers.get(&node) {
                Some(disk) => *voter = KnownVoter { disk: disk.or(voter.disk), silent_for: Duration::ZERO },
                None if has_quorum => voter.silent_for += elapsed,
                None => {}
            }
        }
    }

    /// The fullest disk within the partition's roomiest majority, if it is known.
    fn of_majority(&self, placement: &Placement, poll: DiskPoll<'_>) -> Option<NodeDisk> {
        let counted = |node: u32| {
            let (voter, wait_s) = (self.voters.get(&node)?, (poll.replace_after_s)(node));
            (wait_s == 0 || voter.silent_for.as_secs() < wait_s).then_some(voter.disk)
        };
        let mut disks: Vec<_> = placement.voters.iter().filter_map(|it| counted(node_of(*it))).collect();
        disks.sort_unstable_by_key(|disk| Reverse(disk.map_or(i64::MAX, |it| it.room_bytes)));
        *disks.get(placement.voters.len() / 2)?
    }
}

#[cfg(test)]
mod tests;

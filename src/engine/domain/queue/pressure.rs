//! Divides a space's share of the disk between its queues, so that no single backlog stops the space.
//!
//! The *share* is what the space holds plus its *headroom*: what it may still add before the fairness rule, a folder
//! quota or the disk's reserve rejects its messages.
//!
//! - Outputs without a size limit may take half of what the other queues leave of the share. Then the large ones are
//!   *full*, and their messages are rejected.
//! - The other queues may take three quarters of the share, or seven eighths together with those outputs. Then the
//!   largest `auto` queues are trimmed to a common *level*.
//!
//! Outputs stop at seven eighths too, so their growth never causes a trim.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::policy::QueuePolicy;
use super::{QueueId, water_level};

/// An output's backlog is large from this fraction of the headroom on. Outputs that fail one after another therefore
/// leave most of the headroom.
const LARGE_FRACTION: u64 = 32;
/// A smaller backlog is never large, because it may be all in flight.
const LARGE_BYTES_MIN: u64 = 1 << 20;
/// A full output stays full down to this fill. Waiting clients reconnect when it opens, so that must be rare.
const REOPENING_FILL: f64 = 0.875;
/// The level stays in force while the queues are within this fraction of their bound. If it ended with each trim, a
/// queue would grow unchecked until the measurements agree again, and could use up a small share meanwhile.
const NEAR_BOUND_FRACTION: u64 = 16;
/// Trimming and reopening wait until this many consecutive measurements agree. While a partition changes its leader,
/// one measurement may count its backlog twice or not at all.
const AGREEING_MEASUREMENTS: usize = 4;

/// The queues of one output, dead letter queue or shared subscription.
#[derive(Debug, Clone)]
pub struct JointBacklog {
    pub id: QueueId,
    pub policy: QueuePolicy,
    /// The bytes in each partition.
    pub parts: Vec<u64>,
}

impl JointBacklog {
    fn bytes(&self) -> u64 {
        self.parts.iter().sum()
    }
}

/// One measurement of a space's queues in the whole cluster.
#[derive(Debug, Clone, Default)]
pub struct SpaceBacklog {
    /// The total of all queues.
    pub held_bytes: u64,
    pub headroom_bytes: u64,
    /// The headroom without the shortages that may pass ([`super::lasting_room`]). Only trimming follows it.
    pub lasting_headroom_bytes: u64,
    /// The lasting headroom if no other space had a backlog in an output without a size limit.
    pub undisturbed_headroom_bytes: u64,
    pub joint: Vec<JointBacklog>,
    /// The size and number of the sessions' `auto` queues that exceed their floor.
    pub grown_sessions: Vec<(u64, u64)>,
}

impl SpaceBacklog {
    /// The total of the outputs without a size limit.
    pub fn unbounded_bytes(&self) -> u64 {
        self.unbounded().map(JointBacklog::bytes).sum()
    }

    fn unbounded(&self) -> impl Iterator<Item = &JointBacklog> {
        self.joint.iter().filter(|it| it.policy.is_unbounded())
    }

    fn fills(&self) -> BTreeMap<QueueId, f64> {
        let (total, headroom) = (self.unbounded_bytes() as f64, self.headroom_bytes as f64);
        let of_all = 2.0 * total / (total + headroom).max(1.0);
        let large_bytes = (self.headroom_bytes / LARGE_FRACTION).max(LARGE_BYTES_MIN) as f64;
        self.unbounded().map(|it| (it.id, of_all.min(it.bytes() as f64 / large_bytes).min(1.0))).collect()
    }

    fn lagging(&self) -> BTreeSet<QueueId> {
        self.joint.iter().filter(|it| it.bytes() >= LARGE_BYTES_MIN).map(|it| it.id).collect()
    }

    fn trim(&self) -> Option<TrimLevels> {
        let share = |headroom_bytes| self.held_bytes.saturating_add(headroom_bytes);
        let unbounded_bytes = self.unbounded_bytes();
        let allowed_bytes = (share(self.undisturbed_headroom_bytes) / 4 * 3)
            .min((share(self.lasting_headroom_bytes) / 8 * 7).saturating_sub(unbounded_bytes));
        let held_bytes = self.held_bytes.saturating_sub(unbounded_bytes);
        if held_bytes <= allowed_bytes - allowed_bytes / NEAR_BOUND_FRACTION {
            return None;
        }
        let auto = || self.joint.iter().filter(|it| it.policy.is_auto());
        let grown = auto().filter(|it| it.bytes() > it.policy.floor.bytes_max).map(|it| (it.bytes(), 1));
        let grown: Vec<_> = grown.chain(self.grown_sessions.iter().copied()).collect();
        let level_bytes = level((total_bytes(&grown) + allowed_bytes).saturating_sub(held_bytes), grown);
        let of_parts =
            |it: &JointBacklog| (it.id, level(level_bytes, it.parts.iter().map(|it| (*it, 1)).collect()));
        Some(TrimLevels { level_bytes, joint: auto().map(of_parts).collect() })
    }
}

/// `classes` has sizes, each with its number of queues.
fn total_bytes(classes: &[(u64, u64)]) -> u64 {
    classes.iter().map(|(bytes, queues)| bytes * queues).sum()
}

/// The size to which the largest queues must shrink, or may grow, so that all together fit into `bytes_max`.
fn level(bytes_max: u64, classes: Vec<(u64, u64)>) -> u64 {
    let largest_bytes = classes.iter().map(|(bytes, _)| *bytes).max().unwrap_or(0);
    let room_bytes = bytes_max.saturating_sub(total_bytes(&classes));
    water_level(bytes_max, classes).min(largest_bytes + room_bytes)
}

/// The sizes to which a space's `auto` queues are trimmed, unless their floor is higher.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TrimLevels {
    /// For a session.
    pub level_bytes: u64,
    /// For each partition's part of a joint queue.
    pub joint: BTreeMap<QueueId, u64>,
}

/// What the lack of disk space does to the queues of one space.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct QueuePressure {
    /// How full each output without a size limit is, from 0 to 1. Small backlogs may be missing.
    pub fills: BTreeMap<QueueId, f64>,
    pub trim: Option<TrimLevels>,
    /// The joint queues that hold more than may be in flight.
    pub lagging: BTreeSet<QueueId>,
}

impl QueuePressure {
    /// The outputs whose messages are rejected.
    pub fn full_outputs(&self) -> impl Iterator<Item = QueueId> {
        self.fills.iter().filter(|(_, fill)| **fill >= 1.0).map(|(id, _)| *id)
    }
}

/// Turns the measurements of one space into decisions.
#[derive(Debug, Default)]
pub struct PressureGauge {
    /// The latest measurements, the newest last.
    recent: VecDeque<QueuePressure>,
    full: Vec<QueueId>,
}

impl PressureGauge {
    /// Adds a measurement, and returns the pressure that is in force until the next one.
    pub fn update(&mut self, backlog: &SpaceBacklog) -> QueuePressure {
        let mut fills = backlog.fills();
        self.recent.push_back(QueuePressure {
            fills: fills.clone(),
            trim: backlog.trim(),
            ..Default::default()
        });
        if self.recent.len() > AGREEING_MEASUREMENTS {
            self.recent.pop_front();
        }
        for id in &self.full {
            if self.recent.iter().any(|it| it.fills.get(id).is_some_and(|fill| *fill >= REOPENING_FILL)) {
                fills.insert(*id, 1.0);
            }
        }
        let trims: Option<Vec<_>> = self.recent.iter().map(|it| it.trim.as_ref()).collect();
        let agreed = trims.filter(|trims| trims.len() == AGREEING_MEASUREMENTS).into_iter().flatten();
        let trim = agreed.max_by_key(|it| it.level_bytes).cloned();
        let pressure = QueuePressure { fills, trim, lagging: backlog.lagging() };
        self.full = pressure.full_outputs().collect();
        pressure
    }
}

#[cfg(test)]
mod tests;

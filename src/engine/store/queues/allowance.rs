//! Whether a registry or broker may add to its queues.
//!
//! Backlogs are spread over all nodes, so a space's limit is recomputed only about once a second. Free disk space
//! arrives with every heartbeat of the partitions, and is compared with that limit for each message. A fast publisher
//! could fill the disk between two measurements, so a space can add only a part of the free space in each interval.
//!
//! The same measurement yields the space's [pressure](crate::domain::queue::pressure): which outputs are full, and how
//! far `auto` queues are trimmed.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::RwLock;
use rookery_cluster::partitions::PartitionLoad;

use crate::domain::catalog::{Limit, Rejection};
use crate::domain::fairness::SharedResource;
use crate::domain::queue::QueueId;
use crate::domain::queue::command::QueueCommand;
use crate::domain::queue::copies;
use crate::domain::queue::pressure::QueuePressure;

/// The value of `reserve_bytes` while the folder is at its quota.
const AT_QUOTA: u64 = u64::MAX;
/// A new byte can briefly take this much room: in the log, in a table, and as the input and output of a compaction.
const ROOM_PER_ADDED_BYTE: u64 = 4;

/// What keeps a space from adding to its queues.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QueueLimit {
    /// Messages are allowed while at least this many bytes are free on the disks.
    Reserve(u64),
    /// All messages are refused, because the folder has reached this quota.
    QuotaReached(u64),
}

/// The current limit on the queues of one space. The default allows everything.
#[derive(Debug, Default)]
pub struct QueueAllowance {
    reserve_bytes: AtomicU64,
    quota_bytes: AtomicU64,
    has_competitors: AtomicBool,
    /// Bytes that this node has queued for the space in the current interval. Stays 0 if no other space competes.
    added_bytes: AtomicU64,
    /// The same for the previous interval, whose last messages may not have reached the disk yet.
    previous_bytes: AtomicU64,
    pressure: RwLock<QueuePressure>,
    /// Keeps the lock off the message path of a healthy space.
    has_full_outputs: AtomicBool,
}

impl QueueAllowance {
    /// Sets the limit until the next measurement.
    pub fn set_limit(&self, limit: QueueLimit) {
        let reserve_bytes = match limit {
            QueueLimit::Reserve(bytes) => bytes,
            QueueLimit::QuotaReached(quota_bytes) => {
                self.quota_bytes.store(quota_bytes, Ordering::Relaxed);
                AT_QUOTA
            }
        };
        self.reserve_bytes.store(reserve_bytes, Ordering::Relaxed);
    }

    /// Sets which outputs are full, and how far `auto` queues are trimmed.
    pub fn set_pressure(&self, pressure: QueuePressure) {
        let has_full_outputs = pressure.full_outputs().next().is_some();
        *self.pressure.write() = pressure;
        self.has_full_outputs.store(has_full_outputs, Ordering::Relaxed);
    }

    /// How full an output's backlog is, from 0 to 1.
    pub fn fill(&self, output: QueueId) -> f64 {
        self.pressure.read().fills.get(&output).copied().unwrap_or_default()
    }

    /// One of these outputs that is full.
    #[inline]
    pub fn full_output(&self, outputs: &[QueueId]) -> Option<QueueId> {
        if !self.has_full_outputs.load(Ordering::Relaxed) {
            return None;
        }
        self.pressure.read().full_outputs().find(|id| outputs.contains(id))
    }

    /// Whether this output holds more than may be in flight.
    pub fn is_lagging(&self, output: QueueId) -> bool {
        self.pressure.read().lagging.contains(&output)
    }

    /// For a message that cannot be rejected. See [`copies::skip_full_outputs`].
    #[inline]
    pub fn skip_full_outputs(&self, commands: &mut Vec<QueueCommand>) {
        if self.has_full_outputs.load(Ordering::Relaxed) {
            let full: Vec<_> = self.pressure.read().full_outputs().collect();
            copies::skip_full_outputs(commands, &full);
        }
    }

    /// The size to which the `auto` queues of sessions are trimmed, while the space is short of disk.
    pub(super) fn session_level(&self) -> Option<u64> {
        Some(self.pressure.read().trim.as_ref()?.level_bytes)
    }

    /// As [`Self::session_level`], for each partition's part of a shared subscription or of dead letters.
    pub(super) fn joint_level(&self, id: QueueId) -> Option<u64> {
        self.pressure.read().trim.as_ref()?.joint.get(&id).copied()
    }

    /// Starts the interval until the next measurement.
    pub fn begin_interval(&self, has_competitors: bool) {
        self.has_competitors.store(has_competitors, Ordering::Relaxed);
        self.previous_bytes.store(self.added_bytes.swap(0, Ordering::Relaxed), Ordering::Relaxed);
    }

    /// Counts bytes that the space has sent to a partition.
    #[inline]
    pub fn charge(&self, bytes: usize) {
        if self.has_competitors.load(Ordering::Relaxed) {
            self.added_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        }
    }

    /// `Full` if the space is refused, and `Congested` if its publishers must wait for the next interval.
    #[inline]
    pub(super) fn load(&self, disk_room: impl Fn() -> u64) -> PartitionLoad {
        let added_bytes = self.added_bytes.load(Ordering::Relaxed);
        if !self.allows(&disk_room) {
            PartitionLoad::Full
        } else if added_bytes > 0 && added_bytes > self.burst_bytes(disk_room()) {
            PartitionLoad::Congested
        } else {
            PartitionLoad::Free
        }
    }

    /// Bytes that the space may add in the current interval. A burst may briefly use half of the reserve. Otherwise
    /// publishers would slow down more and more near their fair share, instead of reaching it and getting an error.
    fn burst_bytes(&self, disk_room: u64) -> u64 {
        let usable_bytes = disk_room.saturating_sub(self.reserve_bytes.load(Ordering::Relaxed) / 2);
        (usable_bytes / ROOM_PER_ADDED_BYTE).saturating_sub(self.previous_bytes.load(Ordering::Relaxed))
    }

    /// Whether the space may add a message to a disk with this much room.
    #[inline]
    pub fn allows(&self, disk_room: impl FnOnce() -> u64) -> bool {
        match self.reserve_bytes.load(Ordering::Relaxed) {
            0 => true,
            AT_QUOTA => false,
            reserve_bytes => disk_room() >= reserve_bytes,
        }
    }

    /// The error for a message that is not allowed.
    pub fn rejection(&self) -> Rejection {
        if self.reserve_bytes.load(Ordering::Relaxed) == AT_QUOTA {
            let max = self.quota_bytes.load(Ordering::Relaxed);
            return Rejection::TooMany { limit: Limit::FolderQuota(SharedResource::QueueBytes), max };
        }
        Rejection::TooMany { limit: Limit::FairShare(SharedResource::QueueBytes), max: 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A burst filled the disk for every folder before its backlog was measured.
    #[test]
    fn a_burst_waits_for_the_next_measurement_unless_the_space_is_alone() {
        let allowance = QueueAllowance::default();
        allowance.charge(300);
        assert_eq!(allowance.load(|| 1000), PartitionLoad::Free);
        allowance.begin_interval(true);
        allowance.charge(300);
        assert_eq!(allowance.load(|| 2000), PartitionLoad::Free);
        assert_eq!(allowance.load(|| 1000), PartitionLoad::Congested);
        allowance.begin_interval(true);
        assert_eq!(allowance.load(|| 1000), PartitionLoad::Free);
        allowance.set_limit(QueueLimit::Reserve(1001));
        assert_eq!(allowance.load(|| 1000), PartitionLoad::Full);
    }

    fn add_until_congested(allowance: &QueueAllowance, disk_room: u64) -> usize {
        allowance.begin_interval(true);
        let mut added_bytes = 0;
        while allowance.load(|| disk_room) == PartitionLoad::Free {
            allowance.charge(1);
            added_bytes += 1;
        }
        added_bytes
    }

    /// A burst across the end of an interval was allowed twice for the same free space.
    #[test]
    fn two_consecutive_intervals_share_one_burst() {
        let allowance = QueueAllowance::default();
        assert_eq!([1000; 3].map(|room| add_until_congested(&allowance, room)), [251, 1, 250]);
    }

    #[test]
    fn a_burst_leaves_half_of_the_reserve() {
        let allowance = QueueAllowance::default();
        allowance.set_limit(QueueLimit::Reserve(1000));
        assert_eq!(add_until_congested(&allowance, 1000), 126);
    }
}

//! The records of a rollout, with the counts and the index that are derived from them.

use std::ops::Bound;

use bytes::Bytes;
use imbl::{OrdMap, OrdSet};

use super::previous_values::PreviousValues;
use super::record::{RolloutRecord, RolloutStatus, StatusCounts};
use crate::domain::id::DeviceId;

type RecordMap = OrdMap<DeviceId, RolloutRecord>;

/// Each device has at most one record. Unstarted records are in no count, and only the methods that name them see them.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RolloutRecords {
    /// Separate from the others, so that they can be discarded without visiting any record.
    succeeded: RecordMap,
    others: RecordMap,
    unstarted: RecordMap,
    /// The started devices (`false`), and then the watched ones (`true`).
    active: OrdSet<(bool, DeviceId)>,
    by_wave: Vec<StatusCounts>,
    total: StatusCounts,
    is_archived: bool,
    discarded_successes: u64,
    /// Discarded together with the records, which refer to them.
    pub previous_values: PreviousValues,
}

fn after<'a>(
    records: &'a RecordMap,
    device: &str,
) -> impl Iterator<Item = (&'a DeviceId, &'a RolloutRecord)> + use<'a> {
    records.range((Bound::Excluded(DeviceId::new(device)), Bound::Unbounded))
}

/// Merges two sequences that are ordered by device.
fn merged<'a>(
    one: impl Iterator<Item = (&'a DeviceId, &'a RolloutRecord)>,
    other: impl Iterator<Item = (&'a DeviceId, &'a RolloutRecord)>,
) -> impl Iterator<Item = (&'a DeviceId, &'a RolloutRecord)> {
    let (mut one, mut other) = (one.fuse().peekable(), other.fuse().peekable());
    std::iter::from_fn(move || {
        one.next_if(|next| other.peek().is_none_or(|it| next.0 < it.0)).or_else(|| other.next())
    })
}

impl RolloutRecords {
    /// What remains when the records are discarded: the counts of each wave.
    pub fn archive(by_wave: Vec<StatusCounts>) -> Self {
        let total = by_wave.iter().fold(StatusCounts::default(), |sum, wave| StatusCounts {
            started: sum.started + wave.started,
            watching: sum.watching + wave.watching,
            succeeded: sum.succeeded + wave.succeeded,
            failed: sum.failed + wave.failed,
            skipped: sum.skipped + wave.skipped,
        });
        Self { by_wave, total, is_archived: true, ..Self::default() }
    }

    /// No records, in a bulk change that has discarded those of this many succeeded devices.
    pub fn with_discarded_successes(succeeded: u64) -> Self {
        let total = StatusCounts { succeeded, ..StatusCounts::default() };
        let by_wave = Vec::from_iter((succeeded > 0).then_some(total));
        Self { by_wave, total, discarded_successes: succeeded, ..Self::default() }
    }

    /// What a snapshot stores before the records themselves.
    #[must_use]
    pub fn head(&self) -> Self {
        if self.is_archived {
            return self.clone();
        }
        Self {
            previous_values: self.previous_values.clone(),
            ..Self::with_discarded_successes(self.discarded_successes)
        }
    }

    /// Begins to keep previous values, unless it is too late to have those of all devices.
    pub fn keep_previous_values(&mut self) {
        if self.count() == 0 && !self.is_archived && !self.previous_values.is_complete() {
            self.previous_values = PreviousValues::complete([]);
        }
    }

    /// Whether the previous values of all changed devices are known.
    pub fn has_previous_values(&self) -> bool {
        self.previous_values.is_complete() || self.count() == 0
    }

    /// The patch that undoes the change of a record's device; `None` if nothing was stored, or if it is unknown.
    pub fn previous_values_of(&self, record: &RolloutRecord) -> Option<&Bytes> {
        self.previous_values.get(record.command.0)
    }

    /// Whether all records were discarded.
    pub fn is_archived(&self) -> bool {
        self.is_archived
    }

    /// Whether no record was discarded, so that expressions can rely on the records.
    pub fn is_complete(&self) -> bool {
        !self.is_archived && self.discarded_successes == 0
    }

    /// The succeeded devices that are only counted.
    pub fn discarded_successes(&self) -> u64 {
        self.discarded_successes
    }

    /// The succeeded devices that have a record.
    pub fn recorded_successes(&self) -> u64 {
        self.succeeded.len() as u64
    }

    /// Reduces the succeeded devices of a bulk change to their count.
    pub fn discard_successes(&mut self) {
        self.discarded_successes += std::mem::take(&mut self.succeeded).len() as u64;
    }

    /// The counts of the waves up to the last one that has a record.
    pub fn waves(&self) -> &[StatusCounts] {
        &self.by_wave
    }

    /// The record of one device.
    pub fn get(&self, device: &DeviceId) -> Option<&RolloutRecord> {
        self.others.get(device).or_else(|| self.succeeded.get(device))
    }

    /// The unstarted record of one device.
    pub fn unstarted(&self, device: &DeviceId) -> Option<&RolloutRecord> {
        self.unstarted.get(device)
    }

    /// The record of one device, even if it is unstarted.
    pub fn stored(&self, device: &DeviceId) -> Option<&RolloutRecord> {
        self.get(device).or_else(|| self.unstarted(device))
    }

    /// The number of records.
    pub fn count(&self) -> u64 {
        (self.succeeded.len() + self.others.len()) as u64
    }

    /// The number of unstarted records.
    pub fn unstarted_count(&self) -> u64 {
        self.unstarted.len() as u64
    }

    /// The number of records that count toward the quota, which includes the unstarted ones and the previous values.
    pub fn stored_count(&self) -> u64 {
        self.count() + self.unstarted_count() + self.previous_values.record_count()
    }

    /// The counts of all waves together.
    pub fn total(&self) -> StatusCounts {
        self.total
    }

    /// The counts of one wave.
    pub fn of_wave(&self, wave: usize) -> StatusCounts {
        self.by_wave.get(wave).copied().unwrap_or_default()
    }

    /// The records after a device ID, in order. An empty ID selects all.
    pub fn after(&self, device: &str) -> impl Iterator<Item = (&DeviceId, &RolloutRecord)> + use<'_> {
        merged(after(&self.succeeded, device), after(&self.others, device))
    }

    /// As [`Self::after`], for the unstarted records.
    pub fn unstarted_after(
        &self,
        device: &str,
    ) -> impl Iterator<Item = (&DeviceId, &RolloutRecord)> + use<'_> {
        after(&self.unstarted, device)
    }

    /// As [`Self::after`], including the unstarted records.
    pub fn stored_after(&self, device: &str) -> impl Iterator<Item = (&DeviceId, &RolloutRecord)> + use<'_> {
        merged(self.after(device), self.unstarted_after(device))
    }

    /// The started and then the watched devices, from after a position that this iterator has returned.
    pub fn active_after(
        &self,
        position: Option<(bool, DeviceId)>,
    ) -> impl Iterator<Item = &(bool, DeviceId)> {
        self.active.range((position.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded))
    }

    /// Whether any device is started or watched.
    pub fn has_active(&self) -> bool {
        !self.active.is_empty()
    }

    fn map_of(&mut self, status: RolloutStatus) -> &mut RecordMap {
        match status {
            RolloutStatus::Succeeded => &mut self.succeeded,
            _ if status.is_unstarted() => &mut self.unstarted,
            _ => &mut self.others,
        }
    }

    /// Adds or replaces the record of a device, and returns the old one.
    pub fn put(&mut self, device: &DeviceId, record: RolloutRecord) -> Option<RolloutRecord> {
        let old = self.remove(device);
        self.map_of(record.status).insert(device.clone(), record);
        if record.status.is_unstarted() {
            return old;
        }
        let wave = usize::from(record.wave);
        self.by_wave.resize(self.by_wave.len().max(wave + 1), StatusCounts::default());
        *self.total.of(record.status) += 1;
        *self.by_wave[wave].of(record.status) += 1;
        if record.status.is_active() {
            self.active.insert((record.status == RolloutStatus::Watching, device.clone()));
        }
        old
    }

    /// Removes and returns the record of a device, even if it is unstarted.
    pub(super) fn remove(&mut self, device: &DeviceId) -> Option<RolloutRecord> {
        let old = *self.stored(device)?;
        self.map_of(old.status).remove(device);
        if !old.status.is_unstarted() {
            *self.total.of(old.status) -= 1;
            *self.by_wave[usize::from(old.wave)].of(old.status) -= 1;
            self.active.remove(&(old.status == RolloutStatus::Watching, device.clone()));
            // A copy from a snapshot must be equal.
            while self.by_wave.pop_if(|it| *it == StatusCounts::default()).is_some() {}
        }
        Some(old)
    }
}

//! The alarms of one rule, with their indices and the reviews that are due.

use std::cmp::{Ordering, Reverse};
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use rookery_thresholds::Threshold;
use smol_str::SmolStr;

use super::alarm_change::AlarmMark;
use crate::domain::alarm::{Alarm, AlarmKey, AlarmSeries, AlarmSeverity, AlarmState, DeviceAlarms};
use crate::domain::id::{DeviceId, FolderId, RegistryId};
use crate::domain::placement::home_of_message;
use crate::domain::queue::QueueId;
use crate::domain::queue::copies::each_partition;
use crate::domain::timestamp::Timestamp;

/// Pending alarms have their rule's present severity, so the index has them all under this one.
const PENDING_SEVERITY: AlarmSeverity = AlarmSeverity::Warning;

/// What the table knows of a rule. It outlasts the rule's output until the last alarm is cleared.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AlarmRuleHead {
    /// The ID of the output.
    pub id: QueueId,
    pub registry: RegistryId,
    pub name: SmolStr,
    pub is_deleted: bool,
    /// One for each partition.
    pub marks: Arc<Vec<AlarmMark>>,
    /// The number of the latest request for a review.
    pub last_request: u64,
}

/// The numbers of some alarms. Only the active ones count by severity.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct AlarmCounts {
    pub critical: u64,
    pub warning: u64,
    pub info: u64,
    pub muted: u64,
    pub pending: u64,
}

impl AlarmCounts {
    pub const fn active(self) -> u64 {
        self.critical + self.warning + self.info
    }

    pub(super) fn counter_of(&mut self, alarm: &Alarm) -> &mut u64 {
        match alarm.activation.as_ref().map(|it| (it.muted_until, it.severity)) {
            None => &mut self.pending,
            Some((Some(_), _)) => &mut self.muted,
            Some((None, AlarmSeverity::Critical)) => &mut self.critical,
            Some((None, AlarmSeverity::Warning)) => &mut self.warning,
            Some((None, AlarmSeverity::Info)) => &mut self.info,
        }
    }

    pub(super) const fn plus(self, other: Self) -> Self {
        Self {
            critical: self.critical + other.critical,
            warning: self.warning + other.warning,
            info: self.info + other.info,
            muted: self.muted + other.muted,
            pending: self.pending + other.pending,
        }
    }
}

/// The parts of the indices.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum AlarmPhase {
    Active,
    Pending,
    Muted,
}

impl AlarmPhase {
    pub(super) const fn of(state: AlarmState) -> Self {
        match state {
            AlarmState::Raised | AlarmState::Acknowledged => Self::Active,
            AlarmState::Pending => Self::Pending,
            AlarmState::Muted => Self::Muted,
        }
    }
}

/// The place of an alarm in lists: critical first, then newest first.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct AlarmRank {
    pub severity: Reverse<AlarmSeverity>,
    pub time: Reverse<Timestamp>,
    pub device: DeviceId,
    pub key: AlarmKey,
}

impl AlarmRank {
    /// `pending_severity` is used if the alarm has none of its own.
    pub(super) fn of(
        device: &DeviceId,
        key: &AlarmKey,
        alarm: &Alarm,
        pending_severity: AlarmSeverity,
    ) -> Self {
        let (severity, time) = alarm
            .activation
            .as_ref()
            .map_or((pending_severity, alarm.start), |it| (it.severity, it.raised_at));
        Self { severity: Reverse(severity), time: Reverse(time), device: device.clone(), key: key.clone() }
    }

    /// No alarm precedes this rank.
    pub(super) fn first() -> Self {
        let (severity, time) =
            (Reverse(AlarmSeverity::Critical), Reverse(Timestamp::from_nanoseconds(u64::MAX)));
        Self { severity, time, device: DeviceId::new(""), key: AlarmKey::default() }
    }
}

/// With more changed devices in a partition, the rule reviews all of its devices instead.
const CHANGED_DEVICES_MAX: Threshold = Threshold::new(512, 4);

/// What a rule has yet to review in one partition, each with the number of its latest request.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct DueReview {
    /// Set if all devices are due.
    pub all: Option<u64>,
    pub devices: OrdMap<DeviceId, u64>,
}

impl DueReview {
    /// The number of the latest request.
    pub fn last_request(&self) -> u64 {
        self.devices.values().copied().chain(self.all).max().unwrap_or_default()
    }
}

/// The partition of a device's messages, and the start of a pending alarm's timer or the end of a mute.
type AlarmTimer = (u16, AlarmPhase, Timestamp, DeviceId, AlarmKey);

/// The alarms of one rule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RuleAlarms {
    pub(super) head: AlarmRuleHead,
    pub(super) folder: FolderId,
    pub(super) devices: OrdMap<DeviceId, DeviceAlarms>,
    /// By partition.
    pub(super) reviews: OrdMap<u16, DueReview>,
    pub(super) counts: AlarmCounts,
    ranks: OrdSet<(AlarmPhase, AlarmRank)>,
    timers: OrdSet<AlarmTimer>,
}

impl RuleAlarms {
    pub(super) fn new(head: AlarmRuleHead, folder: FolderId) -> Self {
        let (devices, reviews, counts, ranks, timers) = Default::default();
        Self { head, folder, devices, reviews, counts, ranks, timers }
    }

    pub fn get(&self, device: &DeviceId) -> Option<&DeviceAlarms> {
        self.devices.get(device)
    }

    pub fn mark(&self, partition: u16) -> AlarmMark {
        self.head.marks.get(usize::from(partition)).copied().unwrap_or_default()
    }

    /// The partition of a device's messages.
    pub(super) fn partition_of(&self, device: &DeviceId) -> u16 {
        home_of_message(Some(device), &[], self.head.marks.len() as u16)
    }

    pub(super) fn all_series(&self) -> impl Iterator<Item = (&DeviceId, &AlarmSeries)> {
        self.devices.iter().flat_map(|(device, alarms)| alarms.series().iter().map(move |it| (device, it)))
    }

    /// The order of snapshots, which the state hash of format 11 depends on.
    pub(super) fn raised_series_first(&self) -> impl Iterator<Item = (&DeviceId, &AlarmSeries)> {
        let is_raised =
            |series: &AlarmSeries| series.alarm.as_ref().is_some_and(|it| it.activation.is_some());
        let raised = self.all_series().filter(move |(_, series)| is_raised(series));
        raised.chain(self.all_series().filter(move |(_, series)| !is_raised(series)))
    }

    /// The timers of a partition's pending or muted alarms from a time on, earliest first.
    pub(super) fn timers_from(
        &self,
        partition: u16,
        phase: AlarmPhase,
        time: Timestamp,
    ) -> impl Iterator<Item = (Timestamp, &DeviceId, &AlarmKey)> {
        let later = self.timers.range((partition, phase, time, DeviceId::new(""), AlarmKey::default())..);
        let own = later.take_while(move |timer| (timer.0, timer.1) == (partition, phase));
        own.map(|(_, _, time, device, key)| (*time, device, key))
    }

    /// The alarms of one phase from a rank on. `rule_severity` is that of the pending ones.
    pub(super) fn ranked_from(
        &self,
        phase: AlarmPhase,
        mut first: AlarmRank,
        rule_severity: AlarmSeverity,
    ) -> impl Iterator<Item = (&DeviceId, &AlarmKey, &Alarm)> {
        if phase == AlarmPhase::Pending {
            first.severity = Reverse(match first.severity.0.cmp(&rule_severity) {
                Ordering::Greater => AlarmSeverity::Critical,
                Ordering::Equal => PENDING_SEVERITY,
                Ordering::Less => AlarmSeverity::Info,
            });
        }
        let ranks = self.ranks.range((phase, first)..).take_while(move |(own, _)| *own == phase);
        ranks.filter_map(|(_, AlarmRank { device, key, .. })| {
            Some((device, key, self.get(device)?.alarm(key)?))
        })
    }

    /// Returns the device's previous alarms.
    pub(super) fn replace(&mut self, device: &DeviceId, after: &DeviceAlarms) -> DeviceAlarms {
        let before = match after.series().is_empty() {
            true => self.devices.remove(device),
            false => self.devices.insert(device.clone(), after.clone()),
        };
        let before = before.unwrap_or_default();
        for (key, alarm) in before.alarms().filter(|(key, alarm)| after.alarm(key) != Some(*alarm)) {
            let (rank, timer) = self.index_entries(device, key, alarm);
            self.ranks.remove(&rank);
            if let Some(timer) = timer {
                self.timers.remove(&timer);
            }
            *self.counts.counter_of(alarm) -= 1;
        }
        for (key, alarm) in after.alarms().filter(|(key, alarm)| before.alarm(key) != Some(*alarm)) {
            let (rank, timer) = self.index_entries(device, key, alarm);
            self.ranks.insert(rank);
            self.timers.extend(timer);
            *self.counts.counter_of(alarm) += 1;
        }
        before
    }

    fn index_entries(
        &self,
        device: &DeviceId,
        key: &AlarmKey,
        alarm: &Alarm,
    ) -> ((AlarmPhase, AlarmRank), Option<AlarmTimer>) {
        let phase = AlarmPhase::of(alarm.state());
        let time = if phase == AlarmPhase::Pending { Some(alarm.timer_start()) } else { alarm.muted_until() };
        let timer = time.map(|time| (self.partition_of(device), phase, time, device.clone(), key.clone()));
        ((phase, AlarmRank::of(device, key, alarm, PENDING_SEVERITY)), timer)
    }
}

impl RuleAlarms {
    pub fn due_review(&self, partition: u16) -> Option<&DueReview> {
        self.reviews.get(&partition)
    }

    /// `partitions` has one bit each.
    pub(super) fn request_reviews(&mut self, partitions: u64) {
        self.head.last_request += 1;
        let due = DueReview { all: Some(self.head.last_request), devices: OrdMap::new() };
        for partition in each_partition(partitions).filter(|it| usize::from(*it) < self.head.marks.len()) {
            self.reviews.insert(partition, due.clone());
        }
    }

    pub(super) fn request_review_of(&mut self, device: &DeviceId) {
        let partition = self.partition_of(device);
        if self.due_review(partition).is_some_and(|due| due.devices.len() >= CHANGED_DEVICES_MAX.get()) {
            return self.request_reviews(1 << partition);
        }
        self.head.last_request += 1;
        self.reviews.entry(partition).or_default().devices.insert(device.clone(), self.head.last_request);
    }

    pub(super) fn finish_review(&mut self, partition: u16, last_request: u64) {
        let Some(due) = self.reviews.remove(&partition) else { return };
        let all = due.all.filter(|request| *request > last_request);
        let devices: OrdMap<_, _> =
            due.devices.into_iter().filter(|(_, request)| *request > last_request).collect();
        if all.is_some() || !devices.is_empty() {
            self.reviews.insert(partition, DueReview { all, devices });
        }
    }
}

//! The keys of one device under one rule, and which of them an observation applies to.

use std::sync::Arc;

use super::{
    Alarm, AlarmContext, AlarmKey, AlarmObservation, AlarmRule, AlarmSource, AlarmStep, AlarmVerdict,
    latest_present,
};
use crate::domain::timestamp::Timestamp;

/// The most keys that a device has under one rule.
pub const ALARM_KEYS_MAX: usize = 32;
/// A queued copy can be this much younger than its stored message, because the IDs of a queue must differ.
const COPY_DELAY_S: u64 = 1;

/// One key: its alarm, or the record that an ended alarm has left.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct AlarmSeries {
    pub key: AlarmKey,
    /// The [`AlarmRule::key_scheme`] that last made this key.
    pub key_scheme: u32,
    pub alarm: Option<Alarm>,
    /// The time of the newest reading, under a rule with `time`.
    pub newest: Option<Timestamp>,
    /// When the last alarm was raised, under a rule with `time`, until the next one is.
    pub last_raised_at: Option<Timestamp>,
    /// Whether a person has cleared the alarm, and no reading has counted since.
    pub is_cleared_by_hand: bool,
    /// The arrival and verdict of the newest reading, if its state was rejected. The stored state is stale then.
    pub rejected: Option<(Timestamp, AlarmVerdict)>,
}

impl AlarmSeries {
    /// The memory of the key, labels and fields.
    pub fn text_bytes(&self) -> u64 {
        self.key.as_str().len() as u64
            + self.alarm.as_ref().map_or(0, |it| it.fields.bytes() + it.labels.bytes())
    }

    /// Ends the alarm, and keeps the record.
    pub fn take_alarm(&mut self) -> Option<Alarm> {
        let alarm = self.alarm.take()?;
        self.last_raised_at = alarm.raised_time().or(self.last_raised_at).filter(|_| self.newest.is_some());
        Some(alarm)
    }

    /// Ends the alarm, and leaves no record.
    pub fn remove(&mut self) -> Option<Alarm> {
        (self.newest, self.is_cleared_by_hand, self.rejected) = (None, false, None);
        self.alarm.take()
    }

    fn is_needed(&self) -> bool {
        self.alarm.is_some() || self.newest.is_some() || self.is_cleared_by_hand || self.rejected.is_some()
    }

    /// Whether the key knows something newer than an observation.
    pub(super) fn ignores(
        &self,
        seen: &AlarmObservation,
        taken_at: Option<Timestamp>,
        now: Timestamp,
    ) -> bool {
        let undoes_clear = self.is_cleared_by_hand && seen.verdict == AlarmVerdict::Raise;
        let newest = self.newest.filter(|newest| *newest <= latest_present(now));
        if taken_at.zip(newest).is_some_and(|(own, newest)| own < newest || (own == newest && undoes_clear)) {
            return true;
        }
        let AlarmSource::Review { stored_at } = seen.source else { return false };
        let is_newer = taken_at.zip(newest).is_some_and(|(own, newest)| own > newest);
        let arrival =
            self.alarm.as_ref().filter(|_| !is_newer).and_then(|alarm| alarm.arrival.or(alarm.start_time()));
        let rejected = self.rejected.filter(|(at, _)| !is_newer && *at <= latest_present(now));
        undoes_clear
            || stored_at
                .zip(rejected)
                .is_some_and(|(own, (at, verdict))| own <= at && verdict != seen.verdict)
            || stored_at.zip(arrival).is_some_and(|(at, arrival)| at.plus_seconds(COPY_DELAY_S) < arrival)
    }

    pub(super) fn note_reading(
        &mut self,
        seen: &AlarmObservation,
        at: Timestamp,
        taken_at: Option<Timestamp>,
    ) {
        let is_queued = !matches!(seen.source, AlarmSource::Review { .. });
        if self.key == seen.key && (is_queued || taken_at > self.newest) {
            self.rejected = (seen.source == AlarmSource::RejectedState).then_some((at, seen.verdict));
        }
        if taken_at.is_some() || is_queued {
            self.newest = taken_at;
        }
        self.is_cleared_by_hand = false;
    }
}

/// A new key is refused, because the device has [`ALARM_KEYS_MAX`] alarms.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TooManyAlarmKeys;

/// What an observation changes.
#[derive(Debug)]
pub struct AlarmEffect {
    pub alarms: DeviceAlarms,
    /// Empty if only a record changes.
    pub steps: Vec<AlarmStep>,
}

/// The keys of one device, in order. Clones are cheap.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct DeviceAlarms(Arc<[AlarmSeries]>);

/// Drops the keys that have nothing to remember.
impl FromIterator<AlarmSeries> for DeviceAlarms {
    fn from_iter<I: IntoIterator<Item = AlarmSeries>>(all: I) -> Self {
        let mut all: Vec<_> = all.into_iter().filter(AlarmSeries::is_needed).collect();
        all.sort_by(|first, second| first.key.cmp(&second.key));
        Self(all.into())
    }
}

impl DeviceAlarms {
    pub fn series(&self) -> &[AlarmSeries] {
        &self.0
    }

    pub fn get(&self, key: &AlarmKey) -> Option<&AlarmSeries> {
        self.0.iter().find(|series| series.key == *key)
    }

    /// The pending, active and muted alarms.
    pub fn alarms(&self) -> impl Iterator<Item = (&AlarmKey, &Alarm)> {
        self.0.iter().filter_map(|series| Some((&series.key, series.alarm.as_ref()?)))
    }

    pub fn alarm(&self, key: &AlarmKey) -> Option<&Alarm> {
        self.get(key)?.alarm.as_ref()
    }

    /// Applies an observation to its key. An alarm whose key was made in another way may never get a reading of its
    /// own again, so it takes those of all keys. `None` if nothing changes.
    ///
    /// # Errors
    /// [`TooManyAlarmKeys`].
    pub fn observe(
        &self,
        rule: AlarmRule,
        seen: &AlarmObservation,
        context: &AlarmContext<'_>,
    ) -> Result<Option<AlarmEffect>, TooManyAlarmKeys> {
        let is_reading = seen.verdict != AlarmVerdict::Keep;
        let (mut changed, mut steps) = (Vec::new(), Vec::new());
        for before in self.0.iter() {
            let is_own = before.key == seen.key;
            let is_outdated = before.key_scheme != rule.key_scheme && before.alarm.is_some();
            if !(is_own || (is_outdated && is_reading) || seen.verdict == AlarmVerdict::Exclude) {
                continue;
            }
            let mut series = before.clone();
            steps.extend(rule.advance(&mut series, seen, context));
            if is_own && is_reading {
                series.key_scheme = rule.key_scheme;
            } else if !is_own && is_outdated && series.alarm.is_none() {
                series.remove();
            }
            changed.extend((series != *before).then_some(series));
        }
        // Records never expire, so they must not grow beyond the quota.
        let has_room = self.0.len() < ALARM_KEYS_MAX && context.has_room;
        let leaves_record = seen.source == AlarmSource::RejectedState && is_reading && has_room;
        if (seen.verdict == AlarmVerdict::Raise || leaves_record) && self.get(&seen.key).is_none() {
            let has_record = self.0.iter().any(|series| series.alarm.is_none());
            if self.0.len() >= ALARM_KEYS_MAX || (has_record && !context.has_room) {
                let ended = self.0.iter().filter(|series| series.alarm.is_none());
                let oldest =
                    ended.min_by_key(|it| (it.is_cleared_by_hand, it.newest)).ok_or(TooManyAlarmKeys)?;
                changed.push(AlarmSeries { key: oldest.key.clone(), ..AlarmSeries::default() });
            }
            let mut series =
                AlarmSeries { key: seen.key.clone(), key_scheme: rule.key_scheme, ..AlarmSeries::default() };
            steps.extend(rule.advance(&mut series, seen, context));
            changed.push(series);
        }
        if changed.is_empty() {
            return Ok(None);
        }
        let kept = self.0.iter().filter(|series| changed.iter().all(|it| it.key != series.key));
        Ok(Some(AlarmEffect { alarms: kept.chain(&changed).cloned().collect(), steps }))
    }
}

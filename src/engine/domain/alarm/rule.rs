//! The state machine of one key.

use std::borrow::Cow;

use super::{
    Alarm, AlarmActivation, AlarmKey, AlarmObservation, AlarmSeries, AlarmSeverity, AlarmSource,
    AlarmVerdict, latest_present,
};
use crate::domain::running_time::RunningTime;
use crate::domain::timestamp::Timestamp;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AlarmStepKind {
    /// An alarm became pending.
    Started,
    /// The start of a pending alarm was in the future, and was reset.
    Restarted,
    /// A pending or muted alarm is gone.
    Ended,
    /// An alarm would have been raised.
    Muted,
    Raised,
    Cleared,
}

/// One change of an alarm.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AlarmStep {
    pub key: AlarmKey,
    pub kind: AlarmStepKind,
    /// When the change would have happened without any delay.
    pub at: Timestamp,
    /// The alarm after the change or, if it is gone, before.
    pub alarm: Alarm,
}

/// What the catalog knows while it applies an observation.
#[derive(Debug, Clone, Copy)]
pub struct AlarmContext<'a> {
    pub now: Timestamp,
    pub running_time: &'a RunningTime,
    /// The end of the device's mute, while one holds.
    pub muted_until: Option<Timestamp>,
    /// Whether the catalog has [`Gate::ALARM_KEYS`](crate::domain::catalog::Gate::ALARM_KEYS).
    pub has_keys: bool,
    /// Whether the stored bytes have room for another key.
    pub has_room: bool,
}

/// The settings of an alarm rule that the catalog needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct AlarmRule {
    /// For how many seconds of running time an alarm is pending.
    pub for_s: u32,
    pub severity: AlarmSeverity,
    /// False for a rule from format 11, which keeps one alarm per device whatever its wildcards match.
    pub has_keys: bool,
    /// Grows when an edit changes how keys are made.
    pub key_scheme: u32,
}

impl AlarmRule {
    /// When the timer of a pending alarm is due.
    pub fn deadline(self, timer_start: Timestamp, running_time: &RunningTime) -> Timestamp {
        running_time.deadline(timer_start, self.for_s).max(timer_start)
    }

    /// Applies an observation to one key, and returns the changes in order.
    ///
    /// An overdue alarm is raised before the verdict counts. The steps therefore do not depend on whether a timer has
    /// run between two messages, which makes a backlog give the same events as live traffic. A review has no place
    /// among the messages, so it leaves that to the timer.
    pub fn advance(
        self,
        series: &mut AlarmSeries,
        seen: &AlarmObservation,
        context: &AlarmContext<'_>,
    ) -> Vec<AlarmStep> {
        let at = if seen.at > latest_present(context.now) { context.now } else { seen.at };
        let taken_at = seen.taken_at.map(|it| it.min(at));
        let mut machine = KeyMachine { rule: self, series, context, steps: Vec::new() };
        let is_queued = !matches!(seen.source, AlarmSource::Review { .. });
        if is_queued {
            machine.follow_clock(at);
        }
        if machine.series.ignores(seen, taken_at, context.now) {
            return machine.steps;
        }
        let own_time = taken_at.filter(|_| is_queued);
        if let Some(own_time) = own_time {
            machine.follow_reading(own_time, at);
        }
        if seen.verdict != AlarmVerdict::Keep {
            machine.series.note_reading(seen, at, taken_at);
        }
        let time = own_time.unwrap_or(at);
        match (machine.series.alarm.as_ref().map(Alarm::raised_time), seen.verdict) {
            (None, AlarmVerdict::Raise) => machine.start(seen, time, at),
            (Some(None), AlarmVerdict::End) | (Some(_), AlarmVerdict::Clear | AlarmVerdict::Exclude) => {
                machine.end(time);
            }
            _ => {}
        }
        machine.steps
    }
}

/// One call of [`AlarmRule::advance`].
struct KeyMachine<'a> {
    rule: AlarmRule,
    series: &'a mut AlarmSeries,
    context: &'a AlarmContext<'a>,
    steps: Vec<AlarmStep>,
}

impl KeyMachine<'_> {
    /// Does what a timer would have done by `at`.
    fn follow_clock(&mut self, at: Timestamp) {
        let AlarmContext { now, running_time, muted_until, has_keys, .. } = *self.context;
        let Some(alarm) = &mut self.series.alarm else { return };
        if let Some(activation) = &alarm.activation {
            if let Some(end) = activation.muted_until.filter(|end| *end <= at && muted_until.is_none()) {
                // The same time would give the ID that the mute has cleared.
                let earliest = just_after(activation.raised_at);
                self.raise(end.max(earliest));
            }
            return;
        }
        if alarm.timer_start() > latest_present(now) {
            // The arrival is no longer known, so no state counts as older.
            (alarm.start, alarm.arrival) = (now, has_keys.then(Timestamp::default));
            self.note(AlarmStepKind::Restarted, now);
        }
        let Some(alarm) = &self.series.alarm else { return };
        let running_time = if has_keys { running_time.serving_at(at) } else { Cow::Borrowed(running_time) };
        let (start, timer_start) = (alarm.start, alarm.timer_start());
        let deadline = self.rule.deadline(timer_start, &running_time);
        if deadline <= at {
            self.raise(if start < timer_start {
                start.plus_seconds(self.rule.for_s.into())
            } else {
                deadline
            });
        }
    }

    /// Between a device's own times, the cluster's downtime counts too: the device kept measuring.
    fn follow_reading(&mut self, taken_at: Timestamp, arrival: Timestamp) {
        let Some(pending) = self.series.alarm.as_ref().filter(|it| it.activation.is_none()) else { return };
        let deadline = pending.start.plus_seconds(self.rule.for_s.into());
        if deadline <= taken_at && (taken_at < arrival || pending.start < pending.timer_start()) {
            self.raise(deadline);
        }
    }

    fn start(&mut self, seen: &AlarmObservation, start: Timestamp, at: Timestamp) {
        let arrival = match seen.source {
            AlarmSource::Queue | AlarmSource::RejectedState => at,
            AlarmSource::Review { stored_at } => stored_at.unwrap_or_default().min(at),
        };
        self.series.alarm = Some(Alarm {
            start,
            arrival: (arrival != start).then_some(arrival),
            fields: seen.fields.clone(),
            labels: seen.labels.clone(),
            activation: None,
        });
        match self.rule.for_s {
            0 => self.raise(start),
            _ => self.note(AlarmStepKind::Started, start),
        }
    }

    fn raise(&mut self, at: Timestamp) {
        // Readings can share a time, but alarms must not share an ID.
        let raised_at = self.series.last_raised_at.take().map_or(at, |last| at.max(just_after(last)));
        let (severity, muted_until) = (self.rule.severity, self.context.muted_until);
        if let Some(alarm) = &mut self.series.alarm {
            alarm.activation =
                Some(AlarmActivation { raised_at, severity, acknowledgement: None, muted_until });
        }
        self.note(
            if muted_until.is_some() { AlarmStepKind::Muted } else { AlarmStepKind::Raised },
            raised_at,
        );
    }

    fn end(&mut self, at: Timestamp) {
        let Some(alarm) = self.series.take_alarm() else { return };
        let kind = if alarm.state().is_active() { AlarmStepKind::Cleared } else { AlarmStepKind::Ended };
        // A message that was stored late can be older than the deadline that it has missed.
        let at = at.max(alarm.raised_time().unwrap_or_default());
        self.steps.push(AlarmStep { key: self.series.key.clone(), kind, at, alarm });
    }

    fn note(&mut self, kind: AlarmStepKind, at: Timestamp) {
        let key = &self.series.key;
        self.steps.extend(self.series.alarm.clone().map(|alarm| AlarmStep {
            key: key.clone(),
            kind,
            at,
            alarm,
        }));
    }
}

fn just_after(time: Timestamp) -> Timestamp {
    Timestamp::from_nanoseconds(time.nanoseconds.saturating_add(1))
}

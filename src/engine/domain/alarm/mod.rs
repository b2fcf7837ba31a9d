//! Alarms: what the messages of one device, and the passing of time, do to its alarm under one rule.
//!
//! [`AlarmRule::advance`] is the whole state machine. The catalog applies it, an output uses it to find the messages
//! that change anything, and a preview runs it on a sequence. [`event`] has what subscribers learn.

pub mod event;

use std::sync::Arc;

use smol_str::SmolStr;

use super::running_time::RunningTime;
use super::timestamp::Timestamp;

/// The most devices that one command acknowledges or clears.
pub const ALARM_DEVICES_MAX: usize = 250;
/// Larger fields are replaced by an empty object.
pub const ALARM_FIELDS_BYTES_MAX: usize = 1024;
/// What an alarm counts as stored bytes, without its fields.
const ALARM_BYTES: u64 = 300;
/// A time that is further ahead was taken before the clock stepped back. Less may be the skew between nodes.
const FUTURE_S: u64 = 60;
/// The start of a pending alarm after a restore. Like any start in the future, it is reset to the present.
const RESTORED_START: Timestamp = Timestamp::from_nanoseconds(u64::MAX);

/// The latest time that does not count as the future.
pub fn latest_present(now: Timestamp) -> Timestamp {
    now.plus_seconds(FUTURE_S)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum AlarmSeverity {
    Info,
    #[default]
    Warning,
    Critical,
}

impl AlarmSeverity {
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Info => "info",
            Self::Warning => "warning",
            Self::Critical => "critical",
        }
    }

    /// The inverse of [`Self::as_str`].
    pub fn parse(text: &str) -> Option<Self> {
        [Self::Info, Self::Warning, Self::Critical].into_iter().find(|it| it.as_str() == text)
    }
}

/// `Raised` and `Acknowledged` are *active*.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AlarmState {
    Pending,
    Raised,
    Acknowledged,
}

impl AlarmState {
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Pending => "pending",
            Self::Raised => "raised",
            Self::Acknowledged => "acknowledged",
        }
    }
}

/// The rendered `fields` of a rule: a JSON object, which the catalog never parses.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct AlarmFields(Option<Arc<str>>);

impl AlarmFields {
    /// An empty text stands for the empty object.
    pub fn new(json: &str) -> Self {
        Self((!matches!(json, "" | "{}")).then(|| json.into()))
    }

    pub fn json(&self) -> &str {
        self.0.as_deref().unwrap_or("{}")
    }

    /// The memory of the text; 0 for the empty object.
    pub fn bytes(&self) -> u64 {
        self.0.as_ref().map_or(0, |json| json.len() as u64)
    }
}

/// Who has acknowledged an alarm, and when.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AlarmAcknowledgement {
    pub at: Timestamp,
    /// The person, or the name of the token.
    pub by: SmolStr,
}

/// What an alarm gains when it is raised.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AlarmActivation {
    /// The start plus the rule's `for`.
    pub raised_at: Timestamp,
    pub severity: AlarmSeverity,
    pub acknowledgement: Option<Arc<AlarmAcknowledgement>>,
}

/// The alarm of one device under one rule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Alarm {
    /// The time of the starting message.
    pub start: Timestamp,
    /// From the starting message.
    pub fields: AlarmFields,
    /// `None` while the alarm is pending.
    pub activation: Option<AlarmActivation>,
}

impl Alarm {
    pub fn state(&self) -> AlarmState {
        match &self.activation {
            None => AlarmState::Pending,
            Some(AlarmActivation { acknowledgement: None, .. }) => AlarmState::Raised,
            Some(_) => AlarmState::Acknowledged,
        }
    }

    /// `None` after a restore, until the timer of a pending alarm starts again.
    pub fn start_time(&self) -> Option<Timestamp> {
        (self.start != RESTORED_START).then_some(self.start)
    }

    pub fn raised_time(&self) -> Option<Timestamp> {
        self.activation.as_ref().map(|it| it.raised_at)
    }

    pub fn acknowledgement(&self) -> Option<&AlarmAcknowledgement> {
        self.activation.as_ref()?.acknowledgement.as_deref()
    }

    pub fn fields_json(&self) -> &str {
        self.fields.json()
    }

    /// What the alarm counts as stored bytes.
    pub fn counted_bytes(&self) -> u64 {
        ALARM_BYTES + self.fields.bytes()
    }

    /// Makes the timer of a pending alarm start again, because a backup does not say how long the cluster was down.
    pub fn note_restore(&mut self) {
        if self.activation.is_none() {
            self.start = RESTORED_START;
        }
    }
}

/// What a rule's conditions say about one message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AlarmVerdict {
    /// Starts an alarm, unless there is one.
    Raise,
    /// Ends a pending alarm, and keeps an active one. This is the band between the two conditions.
    End,
    /// Ends a pending alarm, and clears an active one.
    Clear,
    /// Only time has passed.
    Keep,
}

impl AlarmVerdict {
    /// `raise` is `None` if it has read a missing key, and `clear` if the rule has no such condition.
    pub fn of(raise: Option<bool>, clear: Option<bool>) -> Self {
        match (raise, clear) {
            (Some(true), _) => Self::Raise,
            (_, Some(true)) | (Some(false), None) => Self::Clear,
            (Some(false), Some(false)) => Self::End,
            (None, _) => Self::Keep,
        }
    }
}

/// A message of a device as a rule sees it, or a look at the clock.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AlarmObservation {
    /// The time of the message.
    pub at: Timestamp,
    pub verdict: AlarmVerdict,
    pub fields: AlarmFields,
}

impl AlarmObservation {
    /// The device has sent nothing more until `at`.
    pub fn of_timer(at: Timestamp) -> Self {
        Self { at, verdict: AlarmVerdict::Keep, fields: AlarmFields::default() }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AlarmStepKind {
    /// An alarm became pending.
    Started,
    /// The start of a pending alarm was in the future, and was reset.
    Restarted,
    /// A pending alarm is gone.
    Ended,
    Raised,
    Cleared,
}

/// One change of an alarm.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AlarmStep {
    pub kind: AlarmStepKind,
    /// When the change would have happened without any delay.
    pub at: Timestamp,
    /// The alarm after the change or, if it is gone, before.
    pub alarm: Alarm,
}

/// The settings of an alarm rule that the catalog needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct AlarmRule {
    /// For how many seconds of running time an alarm is pending.
    pub for_s: u32,
    pub severity: AlarmSeverity,
}

impl AlarmRule {
    /// When a pending alarm with this start is raised.
    pub fn deadline(self, start: Timestamp, running_time: &RunningTime) -> Timestamp {
        running_time.deadline(start, self.for_s).max(start)
    }

    /// Applies an observation to a device's alarm, and returns the changes in order.
    ///
    /// An overdue alarm is raised before the verdict counts. The steps therefore do not depend on whether a timer has
    /// run between two messages, which makes a backlog give the same events as live traffic.
    pub fn advance(
        self,
        alarm: &mut Option<Alarm>,
        seen: &AlarmObservation,
        now: Timestamp,
        running_time: &RunningTime,
    ) -> Vec<AlarmStep> {
        let at = if seen.at > latest_present(now) { now } else { seen.at };
        let mut steps = Vec::new();
        if let Some(pending) = alarm.as_mut().filter(|it| it.activation.is_none()) {
            if pending.start > latest_present(now) {
                pending.start = now;
                steps.push(AlarmStep { kind: AlarmStepKind::Restarted, at: now, alarm: pending.clone() });
            }
            let deadline = self.deadline(pending.start, running_time);
            steps.extend((deadline <= at).then(|| self.raise(pending, deadline)));
        }
        match (alarm.as_ref().map(Alarm::raised_time), seen.verdict) {
            (None, AlarmVerdict::Raise) => {
                let new = alarm.insert(Alarm { start: at, fields: seen.fields.clone(), activation: None });
                steps.push(match self.for_s {
                    0 => self.raise(new, at),
                    _ => AlarmStep { kind: AlarmStepKind::Started, at, alarm: new.clone() },
                });
            }
            (Some(None), AlarmVerdict::End | AlarmVerdict::Clear) => {
                steps.extend(alarm.take().map(|alarm| AlarmStep { kind: AlarmStepKind::Ended, at, alarm }));
            }
            (Some(Some(raised_at)), AlarmVerdict::Clear) => {
                // A message that was stored late can be older than the deadline that it has missed.
                let at = at.max(raised_at);
                steps.extend(alarm.take().map(|alarm| AlarmStep { kind: AlarmStepKind::Cleared, at, alarm }));
            }
            _ => {}
        }
        steps
    }

    fn raise(self, alarm: &mut Alarm, at: Timestamp) -> AlarmStep {
        alarm.activation =
            Some(AlarmActivation { raised_at: at, severity: self.severity, acknowledgement: None });
        AlarmStep { kind: AlarmStepKind::Raised, at, alarm: alarm.clone() }
    }
}

#[cfg(test)]
mod tests;

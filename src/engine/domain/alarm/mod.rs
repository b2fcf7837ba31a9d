//! Alarms: what the readings of one device, and the passing of time, do to its alarms under one rule.
//!
//! Reading order: this file has the alarm, [`identity`] its key, labels and ID, and [`observation`] what a rule learns.
//! [`rule`] is the state machine of one key, and [`device_alarms`] applies it to the keys of a device. The catalog runs
//! it, an output uses it to find the readings that change anything, and a preview runs it on a sequence. [`event`] has
//! what subscribers learn.

mod device_alarms;
pub mod event;
mod identity;
mod observation;
mod rule;

use std::sync::Arc;

use smol_str::SmolStr;

pub use self::device_alarms::{ALARM_KEYS_MAX, AlarmEffect, AlarmSeries, DeviceAlarms, TooManyAlarmKeys};
pub use self::identity::{ALARM_LABELS_MAX, AlarmId, AlarmKey, AlarmLabels, RESERVED_LABELS};
pub use self::observation::{AlarmObservation, AlarmSource, AlarmVerdict};
pub use self::rule::{AlarmContext, AlarmRule, AlarmStep, AlarmStepKind};
use super::timestamp::Timestamp;

/// The most devices or IDs that one command of a person has.
pub const ALARM_DEVICES_MAX: usize = 250;
/// The longest mute.
pub const MUTE_S_MAX: u32 = 30 * 86_400;
/// Larger fields are replaced by an empty object.
pub const ALARM_FIELDS_BYTES_MAX: usize = 1024;
/// What an alarm counts as stored bytes, without its key, labels and fields.
pub const ALARM_BYTES: u64 = 450;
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
    /// The alarm would be active, but has no events.
    Muted,
}

impl AlarmState {
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Pending => "pending",
            Self::Raised => "raised",
            Self::Acknowledged => "acknowledged",
            Self::Muted => "muted",
        }
    }

    /// The inverse of [`Self::as_str`].
    pub fn parse(text: &str) -> Option<Self> {
        [Self::Pending, Self::Raised, Self::Acknowledged, Self::Muted]
            .into_iter()
            .find(|it| it.as_str() == text)
    }

    pub const fn is_active(self) -> bool {
        matches!(self, Self::Raised | Self::Acknowledged)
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

/// Keeps a device's alarms from having events, under one rule or all.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AlarmMute {
    pub end: Timestamp,
    /// The person, or the name of the token.
    pub muted_by: SmolStr,
    pub comment: SmolStr,
}

/// What an alarm gains when it is raised.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AlarmActivation {
    /// The start plus the rule's `for`, or the end of a mute.
    pub raised_at: Timestamp,
    pub severity: AlarmSeverity,
    pub acknowledgement: Option<Arc<AlarmAcknowledgement>>,
    /// Set while the alarm is muted. It is raised once this time has passed.
    pub muted_until: Option<Timestamp>,
}

/// The alarm of one device and key under one rule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Alarm {
    /// The time of the starting reading or review.
    pub start: Timestamp,
    /// When the starting message arrived, unless that is `start`. It is later for a reading with its own time, and
    /// earlier for a review.
    pub arrival: Option<Timestamp>,
    /// From the starting reading.
    pub fields: AlarmFields,
    pub labels: AlarmLabels,
    /// `None` while the alarm is pending.
    pub activation: Option<AlarmActivation>,
}

impl Alarm {
    pub fn state(&self) -> AlarmState {
        match &self.activation {
            None => AlarmState::Pending,
            Some(AlarmActivation { muted_until: Some(_), .. }) => AlarmState::Muted,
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

    pub fn muted_until(&self) -> Option<Timestamp> {
        self.activation.as_ref()?.muted_until
    }

    /// The timer of a pending alarm counts from the arrival, so that it does not overtake the rest of an upload.
    pub fn timer_start(&self) -> Timestamp {
        self.arrival.map_or(self.start, |arrival| arrival.max(self.start))
    }

    /// Makes the timer of a pending alarm start again, because a backup does not say how long the cluster was down.
    pub fn note_restore(&mut self) {
        if self.activation.is_none() {
            self.start = RESTORED_START;
        }
    }
}

#[cfg(test)]
mod tests;

//! What a rule learns about a device: a reading, the result of a review, or that time has passed.

use super::{AlarmFields, AlarmKey, AlarmLabels};
use crate::domain::timestamp::Timestamp;

/// What a rule's conditions say about one reading.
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
    /// The device has left the rule's scope, which ends the alarms of all its keys.
    Exclude,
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

/// Where an observation comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AlarmSource {
    /// The rule's queue, or a timer that has waited for it.
    Queue,
    /// The queued copy of a state that was not stored, because an output was full.
    RejectedState,
    /// A review of what the catalog knows. `stored_at` is when it learned that, if the age matters.
    Review { stored_at: Option<Timestamp> },
}

/// A reading of a device as a rule sees it, or a look at the clock.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AlarmObservation {
    pub key: AlarmKey,
    /// When the message arrived, or the time of the timer or review.
    pub at: Timestamp,
    /// The reading's own time, under a rule with `time`.
    pub taken_at: Option<Timestamp>,
    pub source: AlarmSource,
    pub verdict: AlarmVerdict,
    pub fields: AlarmFields,
    pub labels: AlarmLabels,
}

impl AlarmObservation {
    /// A message without a time, fields or labels.
    pub fn new(key: AlarmKey, at: Timestamp, verdict: AlarmVerdict) -> Self {
        let (fields, labels) = Default::default();
        Self { key, at, taken_at: None, source: AlarmSource::Queue, verdict, fields, labels }
    }

    /// The device has sent nothing more until `at`.
    pub fn of_timer(key: AlarmKey, at: Timestamp) -> Self {
        Self::new(key, at, AlarmVerdict::Keep)
    }
}

//! The details of the lifecycle event `alarm`. They name no person, because owners' apps can receive them.

use smol_str::SmolStr;

use super::{Alarm, AlarmFields, AlarmSeverity};
use crate::domain::timestamp::Timestamp;

/// Why an active alarm has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AlarmClearReason {
    Condition,
    Manual,
    DeviceDisabled,
    DeviceDeleted,
    RuleDeleted,
}

impl AlarmClearReason {
    const ALL: [Self; 5] =
        [Self::Condition, Self::Manual, Self::DeviceDisabled, Self::DeviceDeleted, Self::RuleDeleted];

    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Condition => "condition",
            Self::Manual => "manual",
            Self::DeviceDisabled => "device-disabled",
            Self::DeviceDeleted => "device-deleted",
            Self::RuleDeleted => "rule-deleted",
        }
    }

    /// The inverse of [`Self::as_str`].
    pub fn parse(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|it| it.as_str() == text)
    }
}

/// What has happened to an alarm.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AlarmEventKind {
    Raised,
    Acknowledged,
    /// Without a time, the alarm was cleared at the time of the event.
    Cleared(AlarmClearReason, Option<Timestamp>),
}

impl AlarmEventKind {
    /// The event's field `state`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Raised => "raised",
            Self::Acknowledged => "acknowledged",
            Self::Cleared(..) => "cleared",
        }
    }

    pub const fn clearing(self) -> Option<(AlarmClearReason, Option<Timestamp>)> {
        if let Self::Cleared(reason, at) = self { Some((reason, at)) } else { None }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AlarmDetails {
    /// The name of the rule.
    pub name: SmolStr,
    pub kind: AlarmEventKind,
    pub severity: AlarmSeverity,
    pub raised_at: Timestamp,
    pub fields: AlarmFields,
}

impl AlarmDetails {
    /// `None` for a pending alarm, which has no events.
    pub fn of(name: &SmolStr, alarm: &Alarm, kind: AlarmEventKind) -> Option<Self> {
        let activation = alarm.activation.as_ref()?;
        Some(Self {
            name: name.clone(),
            kind,
            severity: activation.severity,
            raised_at: activation.raised_at,
            fields: alarm.fields.clone(),
        })
    }
}

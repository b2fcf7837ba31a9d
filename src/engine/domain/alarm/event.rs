//! What watches, and the subscribers of the lifecycle event `alarm`, learn about a change of an alarm.

use smol_str::SmolStr;

use super::{Alarm, AlarmFields, AlarmId, AlarmKey, AlarmLabels, AlarmSeverity};
use crate::domain::id::{DeviceId, FolderId, RegistryId};
use crate::domain::timestamp::Timestamp;

/// Why an active alarm has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AlarmClearReason {
    Condition,
    Manual,
    DeviceDisabled,
    DeviceDeleted,
    RuleDeleted,
    Muted,
    /// The device has left the rule's scope.
    Excluded,
}

impl AlarmClearReason {
    const ALL: [Self; 7] = [
        Self::Condition,
        Self::Manual,
        Self::DeviceDisabled,
        Self::DeviceDeleted,
        Self::RuleDeleted,
        Self::Muted,
        Self::Excluded,
    ];

    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Condition => "condition",
            Self::Manual => "manual",
            Self::DeviceDisabled => "device-disabled",
            Self::DeviceDeleted => "device-deleted",
            Self::RuleDeleted => "rule-deleted",
            Self::Muted => "muted",
            Self::Excluded => "excluded",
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

/// One event of an alarm, for a watch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AlarmNotice {
    pub registry: RegistryId,
    /// Decides who may see the event. By the time a watch reads it, the registry may be gone.
    pub folder: FolderId,
    pub device: DeviceId,
    pub device_name: SmolStr,
    /// The name of the rule.
    pub name: SmolStr,
    pub key: AlarmKey,
    pub kind: AlarmEventKind,
    /// Always active: the alarm after the change or, if it is cleared, before.
    pub alarm: Alarm,
}

impl AlarmNotice {
    pub fn id(&self) -> AlarmId {
        AlarmId::of(&self.name, &self.device, &self.key, &self.alarm)
    }

    pub fn severity(&self) -> AlarmSeverity {
        self.alarm.activation.as_ref().map(|it| it.severity).unwrap_or_default()
    }
}

/// The details of the lifecycle event. They name no person, because owners' apps can receive them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AlarmDetails {
    /// The name of the rule.
    pub name: SmolStr,
    pub key: AlarmKey,
    pub kind: AlarmEventKind,
    pub severity: AlarmSeverity,
    pub raised_at: Timestamp,
    pub fields: AlarmFields,
    pub labels: AlarmLabels,
}

impl AlarmDetails {
    pub fn of(notice: &AlarmNotice) -> Self {
        Self {
            name: notice.name.clone(),
            key: notice.key.clone(),
            kind: notice.kind,
            severity: notice.severity(),
            raised_at: notice.alarm.raised_time().unwrap_or_default(),
            fields: notice.alarm.fields.clone(),
            labels: notice.alarm.labels.clone(),
        }
    }

    pub fn id(&self, device: &DeviceId) -> AlarmId {
        AlarmId::of_active(&self.name, device, &self.key, self.raised_at)
    }

    /// The memory of the texts.
    pub fn text_bytes(&self) -> usize {
        self.name.len() + self.key.as_str().len() + self.fields.json().len() + self.labels.bytes() as usize
    }
}

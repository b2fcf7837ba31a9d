//! Encodes and decodes alarms, with their rules, commands and events.

use std::sync::Arc;

use rookery_proto::rookery::storage::v1 as pb;

use super::persistent::partition_from_wire;
use super::resource::time;
use super::{WireError, required};
use crate::domain::alarm::event::{AlarmClearReason, AlarmDetails, AlarmEventKind};
use crate::domain::alarm::{
    Alarm, AlarmAcknowledgement, AlarmActivation, AlarmFields, AlarmObservation, AlarmRule, AlarmSeverity,
    AlarmVerdict,
};
use crate::domain::catalog::{
    AlarmAction, AlarmBatch, AlarmChange, AlarmItem, AlarmMark, AlarmRuleHead, ManualAlarmChange,
};
use crate::domain::id::{DeviceId, RegistryId};
use crate::domain::queue::QueueId;
use pb::alarm_change::{self, Change, Verdict};
use pb::alarm_item::{self, Item};

fn severity_from_wire(text: &str) -> Result<AlarmSeverity, WireError> {
    required(AlarmSeverity::parse(text), "severity of an alarm")
}

pub(super) fn alarm_rule_to_wire(rule: AlarmRule) -> pb::AlarmRule {
    pb::AlarmRule { for_s: rule.for_s, severity: rule.severity.as_str().to_owned() }
}

pub(super) fn alarm_rule_from_wire(rule: &pb::AlarmRule) -> Result<AlarmRule, WireError> {
    Ok(AlarmRule { for_s: rule.for_s, severity: severity_from_wire(&rule.severity)? })
}

fn mark_to_wire(AlarmMark { version, end, at }: AlarmMark) -> pb::AlarmMark {
    pb::AlarmMark { version, end, at: at.nanoseconds }
}

fn mark_from_wire(pb::AlarmMark { version, end, at }: pb::AlarmMark) -> Result<AlarmMark, WireError> {
    if version == u64::MAX {
        return Err(WireError::Malformed { field: "mark of an alarm rule" });
    }
    Ok(AlarmMark { version, end, at: time(at) })
}

fn observation_to_wire((device, seen): &(DeviceId, AlarmObservation)) -> alarm_change::Observation {
    let verdict = match seen.verdict {
        AlarmVerdict::Raise => Verdict::Raise,
        AlarmVerdict::End => Verdict::End,
        AlarmVerdict::Clear => Verdict::Clear,
        AlarmVerdict::Keep => Verdict::Keep,
    };
    alarm_change::Observation {
        device_id: device.to_string(),
        at: seen.at.nanoseconds,
        verdict: verdict.into(),
        fields: seen.fields.json().to_owned(),
    }
}

fn observation_from_wire(seen: alarm_change::Observation) -> Result<(DeviceId, AlarmObservation), WireError> {
    let verdict = match seen.verdict() {
        Verdict::Raise => AlarmVerdict::Raise,
        Verdict::End => AlarmVerdict::End,
        Verdict::Clear => AlarmVerdict::Clear,
        Verdict::Keep => AlarmVerdict::Keep,
        Verdict::Unspecified => {
            return Err(WireError::UnknownValue { field: "verdict", value: seen.verdict.into() });
        }
    };
    let fields = AlarmFields::new(&seen.fields);
    Ok((DeviceId::new(seen.device_id), AlarmObservation { at: time(seen.at), verdict, fields }))
}

pub(super) fn alarm_change_to_wire(change: &AlarmChange) -> pb::AlarmChange {
    let (at, change) = match change {
        AlarmChange::Observe(batch) => {
            let marks = batch.marks.iter().map(|(partition, mark)| alarm_change::PartitionMark {
                partition: (*partition).into(),
                mark: Some(mark_to_wire(*mark)),
            });
            let observe = alarm_change::Batch {
                output_id: batch.output.0,
                revision: batch.revision,
                marks: marks.collect(),
                observations: batch.observations.iter().map(observation_to_wire).collect(),
            };
            (batch.at, Change::Observe(observe))
        }
        AlarmChange::Manual(change) => {
            let manual = alarm_change::Manual {
                registry_id: change.registry.to_string(),
                name: change.name.to_string(),
                device_ids: change.devices.iter().map(ToString::to_string).collect(),
                acknowledged_by: match &change.action {
                    AlarmAction::Acknowledge { by } => Some(by.to_string()),
                    AlarmAction::Clear => None,
                },
            };
            (change.at, Change::Manual(manual))
        }
    };
    pb::AlarmChange { at: at.nanoseconds, change: Some(change) }
}

pub(super) fn alarm_change_from_wire(change: pb::AlarmChange) -> Result<AlarmChange, WireError> {
    let at = time(change.at);
    Ok(match required(change.change, "change of alarms")? {
        Change::Observe(batch) => {
            let marks = batch.marks.into_iter().map(|it| {
                Ok((partition_from_wire(it.partition)?, mark_from_wire(required(it.mark, "mark")?)?))
            });
            AlarmChange::Observe(AlarmBatch {
                output: QueueId(batch.output_id),
                revision: batch.revision,
                at,
                marks: marks.collect::<Result<_, WireError>>()?,
                observations: batch
                    .observations
                    .into_iter()
                    .map(observation_from_wire)
                    .collect::<Result<_, _>>()?,
            })
        }
        Change::Manual(manual) => AlarmChange::Manual(ManualAlarmChange {
            registry: RegistryId::new(manual.registry_id),
            name: manual.name.into(),
            devices: manual.device_ids.into_iter().map(DeviceId::new).collect(),
            action: manual
                .acknowledged_by
                .map_or(AlarmAction::Clear, |by| AlarmAction::Acknowledge { by: by.into() }),
            at,
        }),
    })
}

fn activation_to_wire(activation: &AlarmActivation) -> alarm_item::Activation {
    alarm_item::Activation {
        raised_at: activation.raised_at.nanoseconds,
        severity: activation.severity.as_str().to_owned(),
        acknowledgement: activation
            .acknowledgement
            .as_ref()
            .map(|it| alarm_item::Acknowledgement { at: it.at.nanoseconds, by: it.by.to_string() }),
    }
}

fn activation_from_wire(activation: alarm_item::Activation) -> Result<AlarmActivation, WireError> {
    Ok(AlarmActivation {
        raised_at: time(activation.raised_at),
        severity: severity_from_wire(&activation.severity)?,
        acknowledgement: activation
            .acknowledgement
            .map(|it| Arc::new(AlarmAcknowledgement { at: time(it.at), by: it.by.into() })),
    })
}

pub(super) fn alarm_item_to_wire(item: &AlarmItem) -> pb::AlarmItem {
    let (id, item) = match item {
        AlarmItem::Rule(head) => {
            let rule = alarm_item::Rule {
                registry_id: head.registry.to_string(),
                name: head.name.to_string(),
                is_deleted: head.is_deleted,
                marks: head.marks.iter().copied().map(mark_to_wire).collect(),
            };
            (head.id, Item::Rule(rule))
        }
        AlarmItem::Alarm { rule, device, alarm } => {
            let alarm = alarm_item::Alarm {
                device_id: device.to_string(),
                start: alarm.start.nanoseconds,
                fields: alarm.fields_json().to_owned(),
                activation: alarm.activation.as_ref().map(activation_to_wire),
            };
            (*rule, Item::Alarm(alarm))
        }
    };
    pb::AlarmItem { output_id: id.0, item: Some(item) }
}

pub(super) fn alarm_item_from_wire(item: pb::AlarmItem) -> Result<AlarmItem, WireError> {
    let id = QueueId(item.output_id);
    Ok(match required(item.item, "item of alarms")? {
        Item::Rule(rule) => AlarmItem::Rule(AlarmRuleHead {
            id,
            registry: RegistryId::new(rule.registry_id),
            name: rule.name.into(),
            is_deleted: rule.is_deleted,
            marks: Arc::new(rule.marks.into_iter().map(mark_from_wire).collect::<Result<_, _>>()?),
        }),
        Item::Alarm(alarm) => AlarmItem::Alarm {
            rule: id,
            device: DeviceId::new(alarm.device_id),
            alarm: Alarm {
                start: time(alarm.start),
                fields: AlarmFields::new(&alarm.fields),
                activation: alarm.activation.map(activation_from_wire).transpose()?,
            },
        },
    })
}

pub(super) fn alarm_details_to_wire(details: &AlarmDetails) -> pb::AlarmDetails {
    let (reason, cleared_at) = details.kind.clearing().unzip();
    pb::AlarmDetails {
        name: details.name.to_string(),
        state: details.kind.as_str().to_owned(),
        severity: details.severity.as_str().to_owned(),
        raised_at: details.raised_at.nanoseconds,
        fields: details.fields.json().to_owned(),
        reason: reason.map_or("", AlarmClearReason::as_str).to_owned(),
        cleared_at: cleared_at.flatten().map(|at| at.nanoseconds),
    }
}

pub(super) fn alarm_details_from_wire(details: pb::AlarmDetails) -> Result<Box<AlarmDetails>, WireError> {
    let cleared = AlarmClearReason::parse(&details.reason)
        .map(|reason| AlarmEventKind::Cleared(reason, details.cleared_at.map(time)));
    let mut kinds = cleared.into_iter().chain([AlarmEventKind::Raised, AlarmEventKind::Acknowledged]);
    Ok(Box::new(AlarmDetails {
        kind: required(kinds.find(|kind| kind.as_str() == details.state), "state of an alarm")?,
        severity: severity_from_wire(&details.severity)?,
        raised_at: time(details.raised_at),
        fields: AlarmFields::new(&details.fields),
        name: details.name.into(),
    }))
}

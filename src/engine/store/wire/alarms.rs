//! Encodes and decodes alarms, with their rules, commands and events.

use std::sync::Arc;

use rookery_proto::rookery::storage::v1 as pb;
use smol_str::SmolStr;

use super::persistent::partition_from_wire;
use super::resource::time;
use super::{WireError, required};
use crate::domain::alarm::event::{AlarmClearReason, AlarmDetails, AlarmEventKind};
use crate::domain::alarm::{
    Alarm, AlarmAcknowledgement, AlarmActivation, AlarmFields, AlarmId, AlarmKey, AlarmLabels, AlarmMute,
    AlarmObservation, AlarmRule, AlarmSeries, AlarmSeverity, AlarmSource, AlarmVerdict,
};
use crate::domain::catalog::{
    AlarmAction, AlarmBatch, AlarmChange, AlarmItem, AlarmMark, AlarmMuteChange, AlarmRuleHead, DueReview,
    ManualAlarmChange, MuteScope,
};
use crate::domain::id::{DeviceId, RegistryId};
use crate::domain::queue::QueueId;
use crate::domain::timestamp::Timestamp;
use pb::alarm_change::{self, Change, Verdict};
use pb::alarm_item::{self, Item};

fn severity_from_wire(text: &str) -> Result<AlarmSeverity, WireError> {
    required(AlarmSeverity::parse(text), "severity of an alarm")
}

fn nanoseconds(time: Option<Timestamp>) -> Option<u64> {
    time.map(|it| it.nanoseconds)
}

pub(super) fn alarm_rule_to_wire(
    AlarmRule { for_s, severity, has_keys, key_scheme }: AlarmRule,
) -> pb::AlarmRule {
    pb::AlarmRule { for_s, severity: severity.as_str().to_owned(), has_keys, key_scheme }
}

pub(super) fn alarm_rule_from_wire(rule: &pb::AlarmRule) -> Result<AlarmRule, WireError> {
    let pb::AlarmRule { for_s, has_keys, key_scheme, .. } = *rule;
    Ok(AlarmRule { for_s, severity: severity_from_wire(&rule.severity)?, has_keys, key_scheme })
}

fn mark_to_wire(AlarmMark { version, end, item_end, at }: AlarmMark) -> pb::AlarmMark {
    pb::AlarmMark { version, end, item_end, at: at.nanoseconds }
}

fn mark_from_wire(
    pb::AlarmMark { version, end, item_end, at }: pb::AlarmMark,
) -> Result<AlarmMark, WireError> {
    if version == u64::MAX {
        return Err(WireError::Malformed { field: "mark of an alarm rule" });
    }
    Ok(AlarmMark { version, end, item_end, at: time(at) })
}

fn labels_to_wire(labels: &AlarmLabels) -> Vec<pb::AlarmLabel> {
    labels
        .iter()
        .map(|(name, value)| pb::AlarmLabel { name: name.to_owned(), value: value.to_owned() })
        .collect()
}

fn labels_from_wire(labels: Vec<pb::AlarmLabel>) -> AlarmLabels {
    labels.into_iter().map(|label| (SmolStr::from(label.name), SmolStr::from(label.value))).collect()
}

fn mute_to_wire(AlarmMute { end, muted_by, comment }: &AlarmMute) -> pb::AlarmMute {
    pb::AlarmMute { end: end.nanoseconds, muted_by: muted_by.to_string(), comment: comment.to_string() }
}

fn mute_from_wire(mute: pb::AlarmMute) -> AlarmMute {
    AlarmMute { end: time(mute.end), muted_by: mute.muted_by.into(), comment: mute.comment.into() }
}

fn verdict_to_wire(verdict: AlarmVerdict) -> i32 {
    let verdict = match verdict {
        AlarmVerdict::Raise => Verdict::Raise,
        AlarmVerdict::End => Verdict::End,
        AlarmVerdict::Clear => Verdict::Clear,
        AlarmVerdict::Keep => Verdict::Keep,
        AlarmVerdict::Exclude => Verdict::Exclude,
    };
    verdict.into()
}

fn verdict_from_wire(value: i32) -> Result<AlarmVerdict, WireError> {
    match Verdict::try_from(value).unwrap_or(Verdict::Unspecified) {
        Verdict::Raise => Ok(AlarmVerdict::Raise),
        Verdict::End => Ok(AlarmVerdict::End),
        Verdict::Clear => Ok(AlarmVerdict::Clear),
        Verdict::Keep => Ok(AlarmVerdict::Keep),
        Verdict::Exclude => Ok(AlarmVerdict::Exclude),
        Verdict::Unspecified => Err(WireError::UnknownValue { field: "verdict", value: value.into() }),
    }
}

fn observation_to_wire((device, seen): &(DeviceId, AlarmObservation)) -> alarm_change::Observation {
    alarm_change::Observation {
        device_id: device.to_string(),
        at: seen.at.nanoseconds,
        verdict: verdict_to_wire(seen.verdict),
        fields: seen.fields.json().to_owned(),
        key: seen.key.to_string(),
        taken_at: nanoseconds(seen.taken_at),
        labels: labels_to_wire(&seen.labels),
        is_rejected_state: seen.source == AlarmSource::RejectedState,
        review: match seen.source {
            AlarmSource::Queue | AlarmSource::RejectedState => None,
            AlarmSource::Review { stored_at } => {
                Some(alarm_change::Review { stored_at: nanoseconds(stored_at) })
            }
        },
    }
}

fn observation_from_wire(seen: alarm_change::Observation) -> Result<(DeviceId, AlarmObservation), WireError> {
    let observation = AlarmObservation {
        key: AlarmKey::new(&seen.key),
        at: time(seen.at),
        taken_at: seen.taken_at.map(time),
        source: match seen.review {
            Some(review) => AlarmSource::Review { stored_at: review.stored_at.map(time) },
            None if seen.is_rejected_state => AlarmSource::RejectedState,
            None => AlarmSource::Queue,
        },
        verdict: verdict_from_wire(seen.verdict)?,
        fields: AlarmFields::new(&seen.fields),
        labels: labels_from_wire(seen.labels),
    };
    Ok((DeviceId::new(seen.device_id), observation))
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
                reviewed: batch.reviewed.map(|(partition, last_request)| alarm_change::Reviewed {
                    partition: partition.into(),
                    last_request,
                }),
                refused_partitions: batch.refused_partitions,
            };
            (batch.at, Change::Observe(observe))
        }
        AlarmChange::Manual(change) => {
            let manual = alarm_change::Manual {
                registry_id: change.registry.to_string(),
                name: change.name.to_string(),
                device_ids: change.devices.iter().map(ToString::to_string).collect(),
                ids: change.ids.iter().map(ToString::to_string).collect(),
                acknowledged_by: match &change.action {
                    AlarmAction::Acknowledge { by } => Some(by.to_string()),
                    AlarmAction::Clear => None,
                },
            };
            (change.at, Change::Manual(manual))
        }
        AlarmChange::Mute(change) => {
            let muting = alarm_change::Muting {
                registry_id: change.registry.to_string(),
                name: change.name.to_string(),
                device_ids: change.devices.iter().map(ToString::to_string).collect(),
                mute: change.mute.as_ref().map(mute_to_wire),
            };
            (change.at, Change::Muting(muting))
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
            let reviewed =
                batch.reviewed.map(|it| partition_from_wire(it.partition).map(|own| (own, it.last_request)));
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
                reviewed: reviewed.transpose()?,
                refused_partitions: batch.refused_partitions,
            })
        }
        Change::Manual(manual) => AlarmChange::Manual(ManualAlarmChange {
            registry: RegistryId::new(manual.registry_id),
            name: manual.name.into(),
            devices: manual.device_ids.into_iter().map(DeviceId::new).collect(),
            ids: required(manual.ids.iter().map(|id| AlarmId::parse(id)).collect(), "ID of an alarm")?,
            action: manual
                .acknowledged_by
                .map_or(AlarmAction::Clear, |by| AlarmAction::Acknowledge { by: by.into() }),
            at,
        }),
        Change::Muting(muting) => AlarmChange::Mute(AlarmMuteChange {
            registry: RegistryId::new(muting.registry_id),
            name: muting.name.into(),
            devices: muting.device_ids.into_iter().map(DeviceId::new).collect(),
            mute: muting.mute.map(mute_from_wire),
            at,
        }),
    })
}

fn activation_to_wire(activation: &AlarmActivation) -> alarm_item::Activation {
    alarm_item::Activation {
        raised_at: activation.raised_at.nanoseconds,
        muted_until: nanoseconds(activation.muted_until),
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
        muted_until: activation.muted_until.map(time),
        severity: severity_from_wire(&activation.severity)?,
        acknowledgement: activation
            .acknowledgement
            .map(|it| Arc::new(AlarmAcknowledgement { at: time(it.at), by: it.by.into() })),
    })
}

fn series_to_wire(device: &DeviceId, series: &AlarmSeries) -> alarm_item::Alarm {
    let record = alarm_item::Alarm {
        device_id: device.to_string(),
        key: series.key.to_string(),
        key_scheme: series.key_scheme,
        newest: nanoseconds(series.newest),
        last_raised_at: nanoseconds(series.last_raised_at),
        is_cleared_by_hand: series.is_cleared_by_hand,
        rejected_at: series.rejected.map(|(at, _)| at.nanoseconds),
        rejected_verdict: series.rejected.map_or(0, |(_, verdict)| verdict_to_wire(verdict)),
        has_ended: series.alarm.is_none(),
        ..alarm_item::Alarm::default()
    };
    let Some(alarm) = &series.alarm else { return record };
    alarm_item::Alarm {
        start: alarm.start.nanoseconds,
        arrival: nanoseconds(alarm.arrival),
        fields: alarm.fields_json().to_owned(),
        labels: labels_to_wire(&alarm.labels),
        activation: alarm.activation.as_ref().map(activation_to_wire),
        ..record
    }
}

fn series_from_wire(rule: QueueId, stored: alarm_item::Alarm) -> Result<AlarmItem, WireError> {
    let alarm = Alarm {
        start: time(stored.start),
        arrival: stored.arrival.map(time),
        fields: AlarmFields::new(&stored.fields),
        labels: labels_from_wire(stored.labels),
        activation: stored.activation.map(activation_from_wire).transpose()?,
    };
    let series = AlarmSeries {
        key: AlarmKey::new(&stored.key),
        key_scheme: stored.key_scheme,
        alarm: (!stored.has_ended).then_some(alarm),
        newest: stored.newest.map(time),
        last_raised_at: stored.last_raised_at.map(time),
        is_cleared_by_hand: stored.is_cleared_by_hand,
        rejected: match stored.rejected_at {
            Some(at) => Some((time(at), verdict_from_wire(stored.rejected_verdict)?)),
            None => None,
        },
    };
    Ok(AlarmItem::Series { rule, device: DeviceId::new(stored.device_id), series: Box::new(series) })
}

pub(super) fn alarm_item_to_wire(item: &AlarmItem) -> pb::AlarmItem {
    let (id, item) = match item {
        AlarmItem::Rule(head) => {
            let rule = alarm_item::Rule {
                registry_id: head.registry.to_string(),
                name: head.name.to_string(),
                is_deleted: head.is_deleted,
                marks: head.marks.iter().copied().map(mark_to_wire).collect(),
                last_request: head.last_request,
            };
            (head.id, Item::Rule(rule))
        }
        AlarmItem::Series { rule, device, series } => (*rule, Item::Alarm(series_to_wire(device, series))),
        AlarmItem::Review { rule, partition, due } => {
            let devices = due.devices.iter();
            let devices = devices.map(|(id, request)| alarm_item::DeviceReview {
                device_id: id.to_string(),
                request: *request,
            });
            let review = alarm_item::DueReview {
                partition: (*partition).into(),
                all: due.all,
                devices: devices.collect(),
            };
            (*rule, Item::Review(review))
        }
        AlarmItem::Mute(item) => {
            let (scope, mute) = &**item;
            let mute = alarm_item::DeviceMute {
                registry_id: scope.registry.to_string(),
                device_id: scope.device.to_string(),
                name: scope.name.to_string(),
                mute: Some(mute_to_wire(mute)),
            };
            (QueueId(0), Item::Mute(mute))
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
            last_request: rule.last_request,
            marks: Arc::new(rule.marks.into_iter().map(mark_from_wire).collect::<Result<_, _>>()?),
        }),
        Item::Alarm(alarm) => series_from_wire(id, alarm)?,
        Item::Review(review) => {
            let devices = review.devices.into_iter().map(|it| (DeviceId::new(it.device_id), it.request));
            let due = DueReview { all: review.all, devices: devices.collect() };
            AlarmItem::Review { rule: id, partition: partition_from_wire(review.partition)?, due }
        }
        Item::Mute(stored) => {
            let (registry, device) = (RegistryId::new(stored.registry_id), DeviceId::new(stored.device_id));
            let scope = MuteScope { registry, device, name: stored.name.into() };
            AlarmItem::Mute(Box::new((scope, mute_from_wire(required(stored.mute, "mute")?))))
        }
    })
}

pub(super) fn alarm_details_to_wire(details: &AlarmDetails) -> pb::AlarmDetails {
    let (reason, cleared_at) = details.kind.clearing().unzip();
    pb::AlarmDetails {
        name: details.name.to_string(),
        key: details.key.to_string(),
        labels: labels_to_wire(&details.labels),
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
        key: AlarmKey::new(&details.key),
        labels: labels_from_wire(details.labels),
    }))
}

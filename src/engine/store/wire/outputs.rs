//! Encodes and decodes outputs, the envelopes of their messages, and lifecycle events.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use rookery_proto::rookery::storage::v1 as pb;
use smol_str::SmolStr;

use super::alarms::{
    alarm_details_from_wire, alarm_details_to_wire, alarm_rule_from_wire, alarm_rule_to_wire,
};
use super::device_type::{device_type_from_wire, device_type_to_wire};
use super::mailbox::{device_command_from_wire, device_command_to_wire};
use super::persistent::partition_from_wire;
use super::resource::{own, publisher_from_wire, publisher_to_wire, space_from_wire, space_to_wire, time};
use super::silence::{silence_details_from_wire, silence_details_to_wire};
use super::{WireError, required};
use crate::domain::catalog::OutputChange;
use crate::domain::connection_event::End;
use crate::domain::id::{DeviceId, RegistryId};
use crate::domain::json_value;
use crate::domain::lifecycle::{LifecycleEvent, LifecycleKind};
use crate::domain::output::{Intake, Output, StatedLimits};
use crate::domain::queue::envelope::{AppendPosition, DeadLetterCause, Envelope};
use crate::domain::queue::{QueueId, QueueLimits};
use pb::output_change::Change;

pub(super) fn secrets_to_wire(secrets: &BTreeMap<SmolStr, Bytes>) -> Vec<pb::output::Secret> {
    secrets
        .iter()
        .map(|(key, sealed)| pb::output::Secret { key: key.to_string(), sealed: sealed.clone() })
        .collect()
}

pub(super) fn secrets_from_wire(secrets: Vec<pb::output::Secret>) -> BTreeMap<SmolStr, Bytes> {
    secrets.into_iter().map(|it| (it.key.into(), own(&it.sealed))).collect()
}

pub(super) fn output_to_wire(output: &Output) -> pb::Output {
    pb::Output {
        id: output.id.0,
        space: Some(space_to_wire(&output.space)),
        name: output.name.to_string(),
        created_at: output.created_at.nanoseconds,
        revision: output.revision,
        intake: Some(match &output.intake {
            Intake::Everything => pb::output::Intake::Everything(true),
            Intake::Topics(filters) => pb::output::Intake::Topics(pb::output::Filters {
                filters: filters.iter().map(ToString::to_string).collect(),
            }),
            Intake::Stream(stream) => pb::output::Intake::Stream(stream.to_string()),
        }),
        bytes_max: output.limits.bytes_max,
        age_max_s: output.limits.age_max_s,
        is_paused: output.is_paused,
        is_paused_by_restore: output.is_paused_by_restore,
        is_trusted: output.is_trusted,
        reads_client_id: output.reads_client_id,
        removed_filters: output.removed_filters.iter().map(ToString::to_string).collect(),
        alarm: output.alarm.map(alarm_rule_to_wire),
        definition: output.definition.to_string(),
        secrets: secrets_to_wire(&output.secrets),
    }
}

/// Only the definition tells a stated limit from a default, in every format.
fn stated_limits(definition: &str) -> StatedLimits {
    StatedLimits::of(&json_value::parse(definition.as_bytes()).unwrap_or_default())
}

pub(super) fn output_from_wire(output: pb::Output) -> Result<Arc<Output>, WireError> {
    if output.id != Output::id_of(output.id).0 || output.revision == u64::MAX {
        return Err(WireError::Malformed { field: "output" });
    }
    Ok(Arc::new(Output {
        id: QueueId(output.id),
        space: space_from_wire(output.space)?,
        name: output.name.into(),
        created_at: time(output.created_at),
        revision: output.revision,
        intake: match required(output.intake, "intake")? {
            pb::output::Intake::Everything(_) => Intake::Everything,
            pb::output::Intake::Topics(it) => {
                Intake::Topics(it.filters.into_iter().map(Into::into).collect())
            }
            pb::output::Intake::Stream(stream) => Intake::Stream(stream.into()),
        },
        limits: QueueLimits { messages_max: None, bytes_max: output.bytes_max, age_max_s: output.age_max_s },
        stated_limits: stated_limits(&output.definition),
        is_paused: output.is_paused,
        is_paused_by_restore: output.is_paused_by_restore,
        is_trusted: output.is_trusted,
        reads_client_id: output.reads_client_id,
        removed_filters: output.removed_filters.into_iter().map(Into::into).collect(),
        alarm: output.alarm.as_ref().map(alarm_rule_from_wire).transpose()?,
        definition: output.definition.into(),
        secrets: secrets_from_wire(output.secrets),
    }))
}

pub(super) fn output_change_to_wire(change: &OutputChange) -> pb::OutputChange {
    let (change, partitions) = match change {
        OutputChange::Put { output, partitions } => (Change::Put(output_to_wire(output)), *partitions),
        OutputChange::Pause(id, true) => (Change::Pause(id.0), 0),
        OutputChange::Pause(id, false) => (Change::Resume(id.0), 0),
        OutputChange::Delete(id) => (Change::Delete(id.0), 0),
        OutputChange::ForgetFilters { id, revision, filters } => {
            let filters = filters.iter().map(ToString::to_string).collect();
            (Change::ForgetFilters(pb::FinishedFilters { id: id.0, revision: *revision, filters }), 0)
        }
    };
    pb::OutputChange { change: Some(change), partitions: partitions.into() }
}

pub(super) fn output_change_from_wire(change: pb::OutputChange) -> Result<OutputChange, WireError> {
    Ok(match required(change.change, "change of an output")? {
        Change::Put(output) => OutputChange::Put {
            output: output_from_wire(output)?,
            partitions: partition_from_wire(change.partitions)?,
        },
        Change::Pause(id) => OutputChange::Pause(QueueId(id), true),
        Change::Resume(id) => OutputChange::Pause(QueueId(id), false),
        Change::Delete(id) => OutputChange::Delete(QueueId(id)),
        Change::ForgetFilters(pb::FinishedFilters { id, revision, filters }) => {
            let filters = filters.into_iter().map(Into::into).collect();
            OutputChange::ForgetFilters { id: QueueId(id), revision, filters }
        }
    })
}

pub(super) fn envelope_to_wire(envelope: &Envelope) -> pb::Envelope {
    pb::Envelope {
        client_id: envelope.client_id.to_string(),
        device_id: publisher_to_wire(envelope.device.as_ref()),
        suffix: envelope.suffix.into(),
        term: envelope.place.term,
        number: envelope.place.number,
        failure: envelope.failure.as_ref().map(|cause| pb::envelope::Failure {
            at: cause.at.nanoseconds,
            error: cause.error.to_string(),
            is_received: cause.is_received,
        }),
    }
}

pub(super) fn envelope_from_wire(envelope: pb::Envelope) -> Envelope {
    let cause = |it: pb::envelope::Failure| DeadLetterCause {
        at: time(it.at),
        error: it.error.into(),
        is_received: it.is_received,
    };
    Envelope {
        client_id: envelope.client_id.into(),
        device: publisher_from_wire(envelope.device_id),
        suffix: envelope.suffix as u8,
        place: AppendPosition { term: envelope.term, number: envelope.number },
        failure: envelope.failure.map(cause).map(Box::new),
    }
}

pub(super) fn lifecycle_to_wire(event: &LifecycleEvent) -> pb::LifecycleEvent {
    let (client_id, address) = event.client.clone().unzip();
    pb::LifecycleEvent {
        kind: event.kind.as_str().to_owned(),
        reason: event.kind.reason().map_or("", End::code).to_owned(),
        registry_id: event.registry.to_string(),
        device_id: event.device.to_string(),
        name: event.name.to_string(),
        at: event.at.map(|at| at.nanoseconds),
        sequence: event.sequence,
        device_type: device_type_to_wire(event.device_type),
        is_online: event.is_online,
        client_id: client_id.map(Into::into),
        address: address.flatten().map(|it| it.to_string()).unwrap_or_default(),
        command: event.command.as_deref().map(device_command_to_wire),
        silence: event.silence.map(silence_details_to_wire),
        alarm: event.alarm.as_deref().map(alarm_details_to_wire),
    }
}

pub(super) fn lifecycle_from_wire(event: pb::LifecycleEvent) -> Result<LifecycleEvent, WireError> {
    Ok(LifecycleEvent {
        kind: required(LifecycleKind::parse(&event.kind, End::parse(&event.reason)), "kind of event")?,
        registry: RegistryId::new(event.registry_id),
        device: DeviceId::new(event.device_id),
        name: event.name.into(),
        at: event.at.map(time),
        sequence: event.sequence,
        device_type: device_type_from_wire(event.device_type)?,
        is_online: event.is_online,
        client: event.client_id.map(|client_id| (client_id.into(), event.address.parse().ok())),
        command: event.command.map(device_command_from_wire).transpose()?,
        silence: event.silence.map(silence_details_from_wire),
        alarm: event.alarm.map(alarm_details_from_wire).transpose()?,
    })
}

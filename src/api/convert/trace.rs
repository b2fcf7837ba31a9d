//! Converts the requests and events of client traces.

use rookery_engine::actors::client_trace::TraceSelector;
use rookery_engine::actors::client_trace::event::{TracedEvent, TracedKind, TracedOutcome, TracedRecipients};
use rookery_proto::rookery::messages::v1::{self as pb, trace_event::Direction, trace_outcome};
use rookery_proto::rookery::node::v1::FolderList;

use super::session::{folders_from_pb, non_empty};
use super::timestamp;
use crate::api::validate::FieldViolation;

/// Validates and converts the conditions of a trace.
///
/// # Errors
/// If there is no condition, or the address is invalid.
pub fn selector(
    request: &pb::TraceRequest,
    folders: Option<&FolderList>,
) -> Result<TraceSelector, FieldViolation> {
    let address = non_empty(&request.ip_address).map(|text| text.parse()).transpose().map_err(|_| {
        let text = &request.ip_address;
        FieldViolation::new("ip_address", format_args!("must be an IP address without a port (got {text:?})"))
    })?;
    let (entity_id, client_id) = (non_empty(&request.entity_id), non_empty(&request.client_id));
    if entity_id.is_none() && client_id.is_none() && request.ip_address.is_empty() {
        return Err(FieldViolation::new("entity_id", "must not be empty without client_id or ip_address"));
    }
    Ok(TraceSelector { entity_id, client_id, address, folders: folders_from_pb(folders) })
}

/// Converts an event, without its node.
pub fn event(event: TracedEvent) -> pb::TraceEvent {
    let TracedEvent { at, client, packet } = event;
    let (direction, name) = match packet.kind {
        TracedKind::Received(packet_type) => (Direction::In, packet_type.to_string()),
        TracedKind::Sent(packet_type) => (Direction::Out, packet_type.to_string()),
        TracedKind::NotStored => (Direction::Unspecified, "NOT_STORED".to_owned()),
        TracedKind::Dropped => (Direction::Unspecified, "DROPPED".to_owned()),
        TracedKind::Closed => (Direction::Unspecified, "CLOSED".to_owned()),
    };
    pb::TraceEvent {
        at: Some(timestamp(at)),
        node: String::new(),
        entity_id: client.entity_id.to_string(),
        entity_name: client.entity_name.to_string(),
        client_id: client.client_id.to_string(),
        ip_address: client.address.map(|address| address.to_string()).unwrap_or_default(),
        direction: direction.into(),
        r#type: name,
        details: packet.details,
        topic: packet.topic,
        payload: packet.payload,
        payload_bytes: u32::try_from(packet.payload_bytes).unwrap_or(u32::MAX),
        outcome: packet.outcome.map(outcome),
    }
}

fn outcome(outcome: TracedOutcome) -> pb::TraceOutcome {
    use trace_outcome::Kind;
    let of_kind = |kind: Kind| pb::TraceOutcome { kind: kind.into(), ..pb::TraceOutcome::default() };
    match outcome {
        TracedOutcome::Rejected(reason) => pb::TraceOutcome { reason, ..of_kind(Kind::Rejected) },
        TracedOutcome::Duplicate => of_kind(Kind::Duplicate),
        TracedOutcome::Command => of_kind(Kind::Command),
        TracedOutcome::Routed(TracedRecipients { sessions, outputs, is_stored, loss }) => pb::TraceOutcome {
            kind: if sessions == 0 && outputs.is_empty() { Kind::Unmatched } else { Kind::Routed }.into(),
            reason: loss.unwrap_or_default().to_owned(),
            sessions: u32::try_from(sessions).unwrap_or(u32::MAX),
            outputs: outputs.into_iter().map(String::from).collect(),
            stored: is_stored,
        },
    }
}

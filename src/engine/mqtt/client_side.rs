//! The client side of the codec, used by the CLI, the demo, the bridge and the live view.
//!
//! Packets that both sides send (PUBLISH, PUBACK) are in [`crate::mqtt::packet`].

mod server_packet;

use crate::mqtt::encode_error::EncodeError;
use crate::mqtt::field::put_field;
use crate::mqtt::frame::prepend_fixed_header;
use crate::mqtt::packet::connect::{ConnectProperties, ConnectRef, WillRef, flag};
use crate::mqtt::packet::control::DisconnectRef;
use crate::mqtt::packet::subscribe::SubscribeRequest;
use crate::mqtt::packet_type::PacketType;
use crate::mqtt::properties::writer::{prepend_length, put_data, put_number, put_optional};
use crate::mqtt::property_identifier::PropertyIdentifier;
use crate::mqtt::qos::PacketIdentifier;
use crate::mqtt::reason::Reason;
use crate::mqtt::version::Version;

pub use crate::mqtt::packet::acknowledge::{encode_acknowledgement, encode_puback};
pub use crate::mqtt::packet::publish::encode_publish;
pub use server_packet::{FilterReasons, ServerPacket, decode_server_packet};

/// Appends CONNECT. A password without a username is written as given, although servers reject that before MQTT 5
/// (MQTT-3.1.2-22).
///
/// # Errors
/// [`EncodeError::FieldTooLong`]; `out` is left unchanged.
pub fn encode_connect(out: &mut Vec<u8>, connect: &ConnectRef<'_>) -> Result<(), EncodeError> {
    append_packet(out, PacketType::Connect, |body| {
        put_field(body, connect.version.protocol_name())?;
        body.push(connect.version.protocol_level());
        body.push(connect_flags(connect));
        body.extend_from_slice(&connect.keep_alive_s.to_be_bytes());
        if connect.version.has_properties() {
            put_connect_properties(body, &connect.properties)?;
        }
        put_field(body, connect.client_id.as_bytes())?;
        if let Some(will) = &connect.will {
            if connect.version.has_properties() {
                put_will_properties(body, will);
            }
            put_field(body, will.topic.as_bytes())?;
            put_field(body, will.payload)?;
        }
        if let Some(username) = connect.username {
            put_field(body, username.as_bytes())?;
        }
        if let Some(password) = connect.password {
            put_field(body, password)?;
        }
        Ok(())
    })
}

fn connect_flags(connect: &ConnectRef<'_>) -> u8 {
    let bit = |condition: bool, bit: u8| if condition { bit } else { 0 };
    let will = connect.will.map_or(0, |will| {
        flag::WILL | will.qos.bits() << flag::WILL_QOS_SHIFT | bit(will.retain, flag::WILL_RETAIN)
    });
    will | bit(connect.username.is_some(), flag::USERNAME)
        | bit(connect.password.is_some(), flag::PASSWORD)
        | bit(connect.clean_session, flag::CLEAN_SESSION)
}

fn put_connect_properties(out: &mut Vec<u8>, properties: &ConnectProperties<'_>) -> Result<(), EncodeError> {
    let start = out.len();
    let normal = ConnectProperties::default();
    // Omit properties that have their default value.
    let mut put = |property, value: u32, default: u32| {
        put_optional(out, property, Some(value).filter(|value| *value != default));
    };
    put(PropertyIdentifier::SessionExpiry, properties.session_expiry_s, normal.session_expiry_s);
    put(PropertyIdentifier::ReceiveMaximum, properties.receive_maximum.into(), normal.receive_maximum.into());
    put(PropertyIdentifier::MaximumPacketSize, properties.packet_bytes_max, normal.packet_bytes_max);
    put(PropertyIdentifier::TopicAliasMaximum, properties.topic_alias_maximum.into(), 0);
    put(PropertyIdentifier::RequestResponseInformation, properties.wants_response_information.into(), 0);
    put(PropertyIdentifier::RequestProblemInformation, properties.wants_problem_information.into(), 1);
    if let Some(method) = properties.authentication_method {
        put_data(out, PropertyIdentifier::AuthenticationMethod, method.as_bytes())?;
    }
    if let Some(data) = properties.authentication_data {
        put_data(out, PropertyIdentifier::AuthenticationData, data)?;
    }
    prepend_length(out, start);
    Ok(())
}

fn put_will_properties(out: &mut Vec<u8>, will: &WillRef<'_>) {
    let start = out.len();
    put_optional(out, PropertyIdentifier::WillDelay, Some(will.delay_s).filter(|delay_s| *delay_s > 0));
    will.properties.parts().into_iter().for_each(|part| out.extend_from_slice(part));
    prepend_length(out, start);
}

/// Appends SUBSCRIBE. The caller must pass at least one filter (MQTT-3.8.3-3), and only valid ones. `identifier` is the
/// Subscription Identifier, 1 to 268,435,455. The identifier and the subscription options are written only in MQTT 5.
///
/// # Errors
/// [`EncodeError`]; `out` is left unchanged.
pub fn encode_subscribe<'a>(
    out: &mut Vec<u8>,
    version: Version,
    packet_identifier: PacketIdentifier,
    identifier: Option<u32>,
    requests: impl IntoIterator<Item = SubscribeRequest<'a>>,
) -> Result<(), EncodeError> {
    append_packet(out, PacketType::Subscribe, |body| {
        body.extend_from_slice(&packet_identifier.to_be_bytes());
        if version.has_properties() {
            let start = body.len();
            put_optional(body, PropertyIdentifier::SubscriptionIdentifier, identifier);
            prepend_length(body, start);
        }
        for request in requests {
            put_field(body, request.filter.as_bytes())?;
            body.push(match version.has_properties() {
                true => request.options.byte(request.qos),
                false => request.qos.bits(),
            });
        }
        Ok(())
    })
}

/// Appends UNSUBSCRIBE. The caller gives at least one filter (MQTT-3.10.3-2).
///
/// # Errors
/// [`EncodeError`]; `out` is left unchanged.
pub fn encode_unsubscribe<'a>(
    out: &mut Vec<u8>,
    version: Version,
    packet_identifier: PacketIdentifier,
    filters: impl IntoIterator<Item = &'a str>,
) -> Result<(), EncodeError> {
    append_packet(out, PacketType::Unsubscribe, |body| {
        body.extend_from_slice(&packet_identifier.to_be_bytes());
        if version.has_properties() {
            body.push(0);
        }
        filters.into_iter().try_for_each(|filter| put_field(body, filter.as_bytes()))
    })
}

/// Appends PINGREQ.
pub fn encode_pingreq(out: &mut Vec<u8>) {
    out.extend_from_slice(&[PacketType::Pingreq.first_byte(), 0]);
}

/// Appends DISCONNECT in its shortest form. Before MQTT 5 it has no body.
pub fn encode_disconnect(out: &mut Vec<u8>, version: Version, disconnect: DisconnectRef) {
    let DisconnectRef { reason, session_expiry_s } = disconnect;
    let first_byte = PacketType::Disconnect.first_byte();
    match session_expiry_s {
        _ if !version.has_properties() => out.extend_from_slice(&[first_byte, 0]),
        None if reason == Reason::Success => out.extend_from_slice(&[first_byte, 0]),
        None => out.extend_from_slice(&[first_byte, 1, reason.byte()]),
        Some(seconds) => {
            out.extend_from_slice(&[first_byte, 7, reason.byte(), 5]);
            put_number(out, PropertyIdentifier::SessionExpiry, seconds);
        }
    }
}

/// Appends a body and inserts the fixed header before it. On error, `out` is left unchanged.
fn append_packet(
    out: &mut Vec<u8>,
    packet_type: PacketType,
    body: impl FnOnce(&mut Vec<u8>) -> Result<(), EncodeError>,
) -> Result<(), EncodeError> {
    let start = out.len();
    if let Err(error) = body(out) {
        out.truncate(start);
        return Err(error);
    }
    prepend_fixed_header(out, start, packet_type.first_byte())
}

#[cfg(test)]
#[path = "client_side_tests.rs"]
mod tests;

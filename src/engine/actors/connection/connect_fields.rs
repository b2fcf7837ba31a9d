//! Interprets the fields of a CONNECT packet.

use bytes::Bytes;

use crate::domain::session::Will;
use crate::mqtt::packet::connect::{ConnectRef, WillRef};
use crate::mqtt::reason::Reason;
use crate::mqtt::violation::Violation;

/// The field name that a [`Violation`] uses for the client ID.
const CLIENT_IDENTIFIER: &str = "client identifier";

/// The requested session expiry. Before MQTT 5, Clean Session 0 requests the longest expiry that the server allows.
pub(super) fn asked_expiry_s(packet: &ConnectRef<'_>) -> u32 {
    let is_unlimited = !packet.version.has_properties() && !packet.clean_session;
    if is_unlimited { u32::MAX } else { packet.properties.session_expiry_s }
}

pub(super) fn will_of(will: &WillRef<'_>) -> Will {
    let properties = will.properties.without_unsendable().unwrap_or_else(|| will.properties.to_vec());
    let (topic, payload, properties) =
        (will.topic.into(), Bytes::copy_from_slice(will.payload), properties.into());
    Will { topic, payload, properties, qos: will.qos, retain: will.retain, delay_s: will.delay_s }
}

/// Strips the `?SDK=…&Version=…` that AWS device SDKs append to the username by default. IDs contain no question mark.
pub(super) fn without_query(username: &str) -> &str {
    username.split_once('?').filter(|(_, query)| query.contains('=')).map_or(username, |(login, _)| login)
}

/// The CONNACK reason for an invalid CONNECT. Malformed credentials get no CONNACK, so that guessing reveals nothing.
pub(super) fn reason(violation: Violation) -> Option<Reason> {
    Some(match violation {
        Violation::Truncated { field: "user name" | "password" }
        | Violation::NulCharacter { field: "user name" }
        | Violation::IllFormedUtf8 { field: "user name" }
        | Violation::ControlCharacter { field: "user name" } => return None,
        Violation::NulCharacter { field: CLIENT_IDENTIFIER }
        | Violation::IllFormedUtf8 { field: CLIENT_IDENTIFIER }
        | Violation::ControlCharacter { field: CLIENT_IDENTIFIER } => Reason::ClientIdentifierNotValid,
        violation => violation.reason(),
    })
}

//! CONNECT and CONNACK (MQTT 3.1 and 3.2).
//!
//! Decoding checks only the wire format, and leaves server policy to the session. The session checks the client ID with
//! [`check_client_identifier`] (U-M7). The will topic is checked only as a string, because a last will with an invalid
//! topic is dropped without rejecting the connection (U-M9; see [`crate::mqtt::topic::validate_topic_name`]).

use std::fmt;

use thiserror::Error;

use crate::mqtt::field::FieldReader;
use crate::mqtt::frame::{FixedHeader, Frame, prepend_fixed_header, read_variable_integer};
use crate::mqtt::packet_type::PacketType;
use crate::mqtt::properties::reader::{PropertyReader, PropertyValue};
use crate::mqtt::properties::writer::{prepend_length, put_note, put_optional};
use crate::mqtt::properties::{Properties, read_message_properties};
use crate::mqtt::property_identifier::{PropertyIdentifier, PropertyOwner};
use crate::mqtt::qos::QoS;
use crate::mqtt::reason::Reason;
use crate::mqtt::version::Version;
use crate::mqtt::violation::{ConnectError, Violation};

pub use crate::mqtt::reason::ConnectReturnCode;

/// Longest client identifier, in bytes (U-M7).
pub const CLIENT_IDENTIFIER_BYTES_MAX: usize = 256;

/// Set in the protocol level by a bridge of MQTT 3.1 or 3.1.1: a convention of Mosquitto (`try_private`).
const BRIDGE_BIT: u8 = 0x80;

/// The connect flags (MQTT 3.1.2.3).
pub(in crate::mqtt) mod flag {
    pub(in crate::mqtt) const USERNAME: u8 = 0b1000_0000;
    pub(in crate::mqtt) const PASSWORD: u8 = 0b0100_0000;
    pub(in crate::mqtt) const WILL_RETAIN: u8 = 0b0010_0000;
    pub(in crate::mqtt) const WILL_QOS_SHIFT: u8 = 3;
    pub(in crate::mqtt) const WILL: u8 = 0b0000_0100;
    pub(in crate::mqtt) const CLEAN_SESSION: u8 = 0b0000_0010;
    pub(in crate::mqtt) const RESERVED: u8 = 0b0000_0001;
}

/// A CONNECT. `Debug` shows neither password nor will payload.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct ConnectRef<'a> {
    pub version: Version,
    /// The Clean Session flag, called Clean Start in MQTT 5 (U-M5).
    pub clean_session: bool,
    /// Keep alive in seconds; 0 turns it off.
    pub keep_alive_s: u16,
    /// Client identifier, possibly empty; see [`check_client_identifier`].
    pub client_id: &'a str,
    /// The will, if there is one.
    pub will: Option<WillRef<'a>>,
    pub username: Option<&'a str>,
    /// Arbitrary bytes. MQTT 5 allows a password without a username.
    pub password: Option<&'a [u8]>,
    /// Default values before MQTT 5.
    pub properties: ConnectProperties<'a>,
}

/// The MQTT 5 CONNECT properties (3.1.2.11). `Debug` does not show the authentication data.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct ConnectProperties<'a> {
    /// Session Expiry Interval, in seconds. [`u32::MAX`] means that the session never expires.
    pub session_expiry_s: u32,
    /// The maximum number of unacknowledged QoS 1 and 2 messages that the client accepts. Never 0.
    pub receive_maximum: u16,
    /// The client's Maximum Packet Size. Never 0.
    pub packet_bytes_max: u32,
    /// The highest topic alias that the client accepts; 0: none.
    pub topic_alias_maximum: u16,
    /// Whether the client wants Response Information in its CONNACK.
    pub wants_response_information: bool,
    /// Whether the client wants a Reason String in other packets than CONNACK and DISCONNECT.
    pub wants_problem_information: bool,
    /// The method for enhanced authentication.
    pub authentication_method: Option<&'a str>,
    /// The initial authentication data. Present only together with a method.
    pub authentication_data: Option<&'a [u8]>,
}

impl Default for ConnectProperties<'_> {
    /// The values for a client that sends none of these properties.
    fn default() -> Self {
        Self {
            session_expiry_s: 0,
            receive_maximum: u16::MAX,
            packet_bytes_max: u32::MAX,
            topic_alias_maximum: 0,
            wants_response_information: false,
            wants_problem_information: true,
            authentication_method: None,
            authentication_data: None,
        }
    }
}

/// The will of a CONNECT (MQTT 3.1.2.5). `Debug` does not show the payload.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct WillRef<'a> {
    /// A well-formed string, but not necessarily a valid topic name (U-M9).
    pub topic: &'a str,
    /// Application message, possibly empty.
    pub payload: &'a [u8],
    /// Quality of service (U-M9).
    pub qos: QoS,
    /// Retain flag (U-M4).
    pub retain: bool,
    /// The properties forwarded to subscribers; empty before MQTT 5.
    pub properties: Properties<'a>,
    /// Will Delay Interval, in seconds; 0 before MQTT 5.
    pub delay_s: u32,
}

impl fmt::Debug for ConnectRef<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("ConnectRef")
            .field("version", &self.version)
            .field("clean_session", &self.clean_session)
            .field("keep_alive_s", &self.keep_alive_s)
            .field("client_id", &self.client_id)
            .field("will", &self.will)
            .field("username", &self.username)
            .field("has_password", &self.password.is_some())
            .field("properties", &self.properties)
            .finish()
    }
}

impl fmt::Debug for ConnectProperties<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("ConnectProperties")
            .field("session_expiry_s", &self.session_expiry_s)
            .field("receive_maximum", &self.receive_maximum)
            .field("packet_bytes_max", &self.packet_bytes_max)
            .field("topic_alias_maximum", &self.topic_alias_maximum)
            .field("wants_response_information", &self.wants_response_information)
            .field("wants_problem_information", &self.wants_problem_information)
            .field("authentication_method", &self.authentication_method)
            .field("has_authentication_data", &self.authentication_data.is_some())
            .finish()
    }
}

impl fmt::Debug for WillRef<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("WillRef")
            .field("topic", &self.topic)
            .field("payload_bytes", &self.payload.len())
            .field("qos", &self.qos)
            .field("retain", &self.retain)
            .field("properties", &self.properties)
            .field("delay_s", &self.delay_s)
            .finish()
    }
}

/// Decodes the first packet of a connection, which must be CONNECT.
///
/// # Errors
/// [`Violation::FirstPacketNotConnect`], otherwise as [`decode`].
pub fn decode_first<'a>(frame: &Frame<'a>) -> Result<ConnectRef<'a>, ConnectError> {
    match frame.header.packet_type {
        PacketType::Connect => decode(frame),
        packet_type => Err(Violation::FirstPacketNotConnect { packet_type }.into()),
    }
}

/// Checks whether the received part of a connection's first packet can be the start of a CONNECT.
///
/// # Errors
/// The violation that shows that the bytes are something else.
pub fn check_start(input: &[u8]) -> Result<(), Violation> {
    const PROTOCOL_NAMES: [&[u8]; 2] = [b"\0\x04MQTT", b"\0\x06MQIsdp"];
    let Some((first, rest)) = input.split_first() else { return Ok(()) };
    let packet_type = FixedHeader::from_byte(*first)?.packet_type;
    if packet_type != PacketType::Connect {
        return Err(Violation::FirstPacketNotConnect { packet_type });
    }
    let body = read_variable_integer(rest)?.and_then(|(_, size)| rest.get(size..)).unwrap_or_default();
    let has_name = PROTOCOL_NAMES.iter().any(|name| body.starts_with(name) || name.starts_with(body));
    if has_name { Ok(()) } else { Err(Violation::ProtocolName) }
}

/// Decodes CONNECT.
///
/// Level 3 follows the more lenient MQTT 3.1 rules: the reserved flag and will flags without a will are ignored, and a
/// username or password that is flagged but missing from the end of the packet counts as absent.
///
/// # Errors
/// [`ConnectError::UnacceptableProtocolLevel`] unless the level is 4 or 5 for `MQTT`, 3 for `MQIsdp` (U-M1), or a
/// bridge variant. Otherwise a protocol violation, which closes the connection.
pub fn decode<'a>(frame: &Frame<'a>) -> Result<ConnectRef<'a>, ConnectError> {
    let mut reader = FieldReader::new(frame.body);
    let version = read_version(&mut reader)?;
    if version.has_properties() {
        frame.check_shortest_length()?;
    }
    let lenient = version == Version::V3_1;
    let flags = reader.byte("connect flags")?;
    check_flags(flags, version)?;
    let keep_alive_s = reader.two_bytes("keep alive")?;
    let properties = match version.has_properties() {
        true => read_properties(&mut reader)?,
        false => ConnectProperties::default(),
    };
    let client_id = reader.name("client identifier", version)?;
    let will = if flags & flag::WILL != 0 { Some(read_will(&mut reader, flags, version)?) } else { None };
    let present = |bit: u8, reader: &FieldReader<'_>| flags & bit != 0 && !(lenient && reader.is_empty());
    let username = match present(flag::USERNAME, &reader) {
        true => Some(reader.name("user name", version)?),
        false => None,
    };
    let password = match present(flag::PASSWORD, &reader) {
        true => Some(reader.binary("password")?),
        false => None,
    };
    reader.finish(PacketType::Connect)?;
    Ok(ConnectRef {
        version,
        clean_session: flags & flag::CLEAN_SESSION != 0,
        keep_alive_s,
        client_id,
        will,
        username,
        password,
        properties,
    })
}

/// The protocol version of a CONNECT, if readable. The response uses it even if the rest of the packet is malformed.
pub fn announced_version(frame: &Frame<'_>) -> Option<Version> {
    let is_connect = frame.header.packet_type == PacketType::Connect;
    is_connect.then(|| read_version(&mut FieldReader::new(frame.body)).ok()).flatten()
}

/// Whether a CONNECT says that its client is a bridge, whose subscriptions have No Local and Retain As Published.
pub fn announces_bridge(frame: &Frame<'_>) -> bool {
    let mut reader = FieldReader::new(frame.body);
    let level = reader.binary("protocol name").and_then(|_| reader.byte("protocol level"));
    level.is_ok_and(|level| level & BRIDGE_BIT != 0)
}

fn read_version(reader: &mut FieldReader<'_>) -> Result<Version, ConnectError> {
    let versions: &[Version] = match reader.binary("protocol name")? {
        b"MQTT" => &[Version::V3_1_1, Version::V5],
        b"MQIsdp" => &[Version::V3_1],
        _ => return Err(Violation::ProtocolName.into()),
    };
    let level = reader.byte("protocol level")?;
    let is_meant = |version: &&Version| {
        let own = version.protocol_level();
        level == own || level == own | BRIDGE_BIT && !version.has_properties()
    };
    let version = versions.iter().find(is_meant);
    version.copied().ok_or(ConnectError::UnacceptableProtocolLevel(level))
}

fn read_properties<'a>(reader: &mut FieldReader<'a>) -> Result<ConnectProperties<'a>, Violation> {
    let mut properties = ConnectProperties::default();
    for property in PropertyReader::open(reader, PropertyOwner::packet(PacketType::Connect))? {
        match property? {
            (PropertyIdentifier::SessionExpiry, PropertyValue::Number(seconds)) => {
                properties.session_expiry_s = seconds;
            }
            (PropertyIdentifier::ReceiveMaximum, PropertyValue::Number(messages)) => {
                properties.receive_maximum = messages as u16;
            }
            (PropertyIdentifier::MaximumPacketSize, PropertyValue::Number(bytes)) => {
                properties.packet_bytes_max = bytes;
            }
            (PropertyIdentifier::TopicAliasMaximum, PropertyValue::Number(alias)) => {
                properties.topic_alias_maximum = alias as u16;
            }
            (PropertyIdentifier::RequestResponseInformation, PropertyValue::Number(wanted)) => {
                properties.wants_response_information = wanted != 0;
            }
            (PropertyIdentifier::RequestProblemInformation, PropertyValue::Number(wanted)) => {
                properties.wants_problem_information = wanted != 0;
            }
            (PropertyIdentifier::AuthenticationMethod, PropertyValue::Text(method)) => {
                properties.authentication_method = Some(method);
            }
            (PropertyIdentifier::AuthenticationData, PropertyValue::Binary(data)) => {
                properties.authentication_data = Some(data);
            }
            _ => {}
        }
    }
    if properties.authentication_data.is_some() && properties.authentication_method.is_none() {
        return Err(Violation::AuthenticationMethodMissing { packet_type: PacketType::Connect });
    }
    Ok(properties)
}

fn check_flags(flags: u8, version: Version) -> Result<(), Violation> {
    let lenient = version == Version::V3_1;
    let has = |bit: u8| flags & bit != 0;
    let will_qos = flags >> flag::WILL_QOS_SHIFT & 0b11;
    if has(flag::RESERVED) && !lenient {
        return Err(Violation::ReservedConnectFlag);
    }
    if has(flag::WILL) {
        if will_qos == 3 {
            return Err(Violation::WillQosThree);
        }
    } else if !lenient {
        if will_qos != 0 {
            return Err(Violation::WillQosWithoutWill);
        }
        if has(flag::WILL_RETAIN) {
            return Err(Violation::WillRetainWithoutWill);
        }
    }
    if has(flag::PASSWORD) && !has(flag::USERNAME) && version != Version::V5 {
        return Err(Violation::PasswordWithoutUsername);
    }
    Ok(())
}

fn read_will<'a>(
    reader: &mut FieldReader<'a>,
    flags: u8,
    version: Version,
) -> Result<WillRef<'a>, Violation> {
    let (properties, delay_s) = if version.has_properties() {
        let read = read_message_properties(reader, PropertyOwner::WILL)?;
        (read.forwarded, read.alias_or_delay.unwrap_or(0))
    } else {
        (Properties::EMPTY, 0)
    };
    Ok(WillRef {
        topic: reader.name("will topic", version)?,
        payload: reader.binary("will message")?,
        qos: QoS::from_bits(flags >> flag::WILL_QOS_SHIFT & 0b11).ok_or(Violation::WillQosThree)?,
        retain: flags & flag::WILL_RETAIN != 0,
        properties,
        delay_s,
    })
}

/// Why a client identifier is answered with return code 2 (U-M7).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum ClientIdentifierError {
    /// MQTT-3.1.3-8: an empty identifier needs clean session. Not in version 5.
    #[error("client identifier is empty without clean session")]
    EmptyWithoutCleanSession,
    /// Limit [`CLIENT_IDENTIFIER_BYTES_MAX`].
    #[error("client identifier is longer than {max} bytes (got {bytes})")]
    TooLong {
        /// Length of the identifier in bytes.
        bytes: usize,
        /// [`CLIENT_IDENTIFIER_BYTES_MAX`].
        max: usize,
    },
}

/// Checks the client ID (U-M7). The session calls this after decoding, and responds to an error with
/// [`ConnectReturnCode::IdentifierRejected`]. If an empty ID passes, the session assigns one.
///
/// # Errors
/// [`ClientIdentifierError`].
pub fn check_client_identifier(connect: &ConnectRef<'_>) -> Result<(), ClientIdentifierError> {
    let bytes = connect.client_id.len();
    if bytes > CLIENT_IDENTIFIER_BYTES_MAX {
        return Err(ClientIdentifierError::TooLong { bytes, max: CLIENT_IDENTIFIER_BYTES_MAX });
    }
    if bytes == 0 && !connect.clean_session && connect.version != Version::V5 {
        return Err(ClientIdentifierError::EmptyWithoutCleanSession);
    }
    Ok(())
}

/// The MQTT 5 CONNACK properties (3.2.2.3). Default values are omitted when encoding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConnackProperties<'a> {
    /// Overrides the client's Session Expiry Interval, in seconds.
    pub session_expiry_s: Option<u32>,
    /// The maximum number of unacknowledged QoS 1 and 2 messages that the server accepts; `None`: 65,535. Never 0.
    pub receive_maximum: Option<u16>,
    /// 0 or 1; `None`: 2.
    pub qos_maximum: Option<u8>,
    /// The server's Maximum Packet Size. Never 0.
    pub packet_bytes_max: Option<u32>,
    /// The client identifier of a client that sent none.
    pub assigned_client_id: Option<&'a str>,
    /// The highest topic alias that the server accepts; 0: none.
    pub topic_alias_maximum: u16,
    pub reason_string: Option<&'a str>,
    /// Whether shared subscriptions are available.
    pub shared_subscriptions: bool,
    /// Whether messages can be retained.
    pub retain_available: bool,
    /// Overrides the client's keep alive, in seconds.
    pub server_keep_alive_s: Option<u16>,
}

impl Default for ConnackProperties<'_> {
    fn default() -> Self {
        Self {
            session_expiry_s: None,
            receive_maximum: None,
            qos_maximum: None,
            packet_bytes_max: None,
            assigned_client_id: None,
            topic_alias_maximum: 0,
            reason_string: None,
            shared_subscriptions: true,
            retain_available: true,
            server_keep_alive_s: None,
        }
    }
}

impl ConnackProperties<'_> {
    fn write(&self, out: &mut Vec<u8>) {
        let unavailable = |available: bool| (!available).then_some(0_u8);
        let alias = Some(self.topic_alias_maximum).filter(|alias| *alias > 0);
        put_optional(out, PropertyIdentifier::SessionExpiry, self.session_expiry_s);
        put_optional(out, PropertyIdentifier::ReceiveMaximum, self.receive_maximum);
        put_optional(out, PropertyIdentifier::MaximumQos, self.qos_maximum.filter(|qos| *qos < 2));
        put_optional(out, PropertyIdentifier::RetainAvailable, unavailable(self.retain_available));
        put_optional(out, PropertyIdentifier::MaximumPacketSize, self.packet_bytes_max);
        if let Some(client_id) = self.assigned_client_id {
            put_note(out, PropertyIdentifier::AssignedClientIdentifier, client_id);
        }
        put_optional(out, PropertyIdentifier::TopicAliasMaximum, alias);
        if let Some(text) = self.reason_string {
            put_note(out, PropertyIdentifier::ReasonString, text);
        }
        let shared = unavailable(self.shared_subscriptions);
        put_optional(out, PropertyIdentifier::SharedSubscriptionAvailable, shared);
        put_optional(out, PropertyIdentifier::ServerKeepAlive, self.server_keep_alive_s);
    }
}

/// Appends CONNACK. Session Present is always 0 for a rejection (MQTT-3.2.2-4). Before MQTT 5, the reason is mapped to
/// a return code, and the properties are omitted.
pub fn encode_connack(
    out: &mut Vec<u8>,
    version: Version,
    session_present: bool,
    reason: Reason,
    properties: &ConnackProperties<'_>,
) {
    let present = u8::from(session_present && reason == Reason::Success);
    let first_byte = PacketType::Connack.first_byte();
    if !version.has_properties() {
        return out.extend_from_slice(&[first_byte, 2, present, reason.return_code() as u8]);
    }
    let start = out.len();
    out.extend_from_slice(&[present, reason.byte()]);
    let properties_start = out.len();
    properties.write(out);
    prepend_length(out, properties_start);
    prepend_fixed_header(out, start, first_byte).expect("two strings are shorter than the longest packet");
}

#[cfg(test)]
#[path = "connect_tests.rs"]
mod tests;

//! Decodes the packets that a server sends to a client.

use crate::mqtt::field::FieldReader;
use crate::mqtt::frame::Frame;
use crate::mqtt::packet::acknowledge::{self, Acknowledgement, read_reason, reason_of};
use crate::mqtt::packet::connect::{ConnackProperties, ConnectReturnCode};
use crate::mqtt::packet::control;
use crate::mqtt::packet::publish::{self, PublishRef};
use crate::mqtt::packet::subscribe::SubackCode;
use crate::mqtt::packet_type::PacketType;
use crate::mqtt::properties::SubscriptionIdentifiers;
use crate::mqtt::properties::reader::{PropertyReader, PropertyValue};
use crate::mqtt::property_identifier::{PropertyIdentifier, PropertyOwner};
use crate::mqtt::qos::PacketIdentifier;
use crate::mqtt::reason::Reason;
use crate::mqtt::version::Version;
use crate::mqtt::violation::Violation;

/// A decoded packet from a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServerPacket<'a> {
    /// Answers CONNECT.
    Connack {
        /// Whether the server kept a session.
        session_present: bool,
        /// The result. Before MQTT 5, the return code as mapped by [`ConnectReturnCode::reason`].
        reason: Reason,
        /// Default values before MQTT 5.
        properties: ConnackProperties<'a>,
    },
    /// A message, and the identifiers of the subscriptions that it matched.
    Publish(PublishRef<'a>, SubscriptionIdentifiers<'a>),
    /// Acknowledges a message of QoS 1.
    Puback(Acknowledgement),
    /// The server has received a QoS 2 message.
    Pubrec(Acknowledgement),
    /// The server's response to the client's PUBREC.
    Pubrel(Acknowledgement),
    /// Completes the client's QoS 2 publish.
    Pubcomp(Acknowledgement),
    /// Answers SUBSCRIBE.
    Suback(FilterReasons<'a>),
    /// Answers UNSUBSCRIBE.
    Unsuback(FilterReasons<'a>),
    /// Answers PINGREQ.
    Pingresp,
    /// The server closes the connection. Exists in version 5 only.
    Disconnect { reason: Reason, reason_string: Option<&'a str> },
    /// A step of an enhanced authentication. Exists in version 5 only.
    Auth,
}

/// A SUBACK or UNSUBACK whose reasons were checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FilterReasons<'a> {
    pub packet_identifier: PacketIdentifier,
    codes: &'a [u8],
}

impl<'a> FilterReasons<'a> {
    /// One reason code per filter, in request order. Empty for an UNSUBACK before MQTT 5.
    pub fn reasons(&self) -> impl Iterator<Item = Reason> + use<'a> {
        self.codes.iter().filter_map(|code| Reason::from_byte(*code))
    }
}

/// Decodes a packet from a server.
///
/// # Errors
/// A protocol violation. The client must close the connection.
pub fn decode_server_packet<'a>(frame: &Frame<'a>, version: Version) -> Result<ServerPacket<'a>, Violation> {
    if version.has_properties() {
        frame.check_shortest_length()?;
    }
    let packet_type = frame.header.packet_type;
    match packet_type {
        PacketType::Connack => decode_connack(frame, version),
        PacketType::Publish => publish::decode_from_server(frame, version)
            .map(|(publish, identifiers)| ServerPacket::Publish(publish, identifiers)),
        PacketType::Puback => acknowledge::decode(frame, version).map(ServerPacket::Puback),
        PacketType::Pubrec => acknowledge::decode(frame, version).map(ServerPacket::Pubrec),
        PacketType::Pubrel => acknowledge::decode(frame, version).map(ServerPacket::Pubrel),
        PacketType::Pubcomp => acknowledge::decode(frame, version).map(ServerPacket::Pubcomp),
        PacketType::Suback => decode_filter_reasons(frame, version).map(ServerPacket::Suback),
        PacketType::Unsuback => decode_filter_reasons(frame, version).map(ServerPacket::Unsuback),
        PacketType::Pingresp => control::decode_empty(frame).map(|()| ServerPacket::Pingresp),
        PacketType::Disconnect if version.has_properties() => decode_disconnect(frame),
        PacketType::Auth => control::decode_auth(frame, version).map(|()| ServerPacket::Auth),
        PacketType::Connect
        | PacketType::Subscribe
        | PacketType::Unsubscribe
        | PacketType::Pingreq
        | PacketType::Disconnect => Err(Violation::WrongDirection { packet_type }),
    }
}

fn decode_connack<'a>(frame: &Frame<'a>, version: Version) -> Result<ServerPacket<'a>, Violation> {
    let mut reader = FieldReader::new(frame.body);
    let flags = reader.byte("connect acknowledge flags")?;
    let code = reader.byte("connect return code")?;
    let (reason, properties) = match version.has_properties() {
        true => (Some(reason_of(code, PacketType::Connack)?), read_connack_properties(&mut reader)?),
        false => {
            (ConnectReturnCode::from_byte(code).map(ConnectReturnCode::reason), ConnackProperties::default())
        }
    };
    reader.finish(PacketType::Connack)?;
    match reason {
        Some(reason) if flags <= 1 => {
            Ok(ServerPacket::Connack { session_present: flags == 1, reason, properties })
        }
        _ => Err(Violation::ConnackReserved { flags, code }),
    }
}

fn read_connack_properties<'a>(reader: &mut FieldReader<'a>) -> Result<ConnackProperties<'a>, Violation> {
    let mut read = ConnackProperties::default();
    for property in PropertyReader::open(reader, PropertyOwner::packet(PacketType::Connack))? {
        match property? {
            (property, PropertyValue::Number(value)) => {
                let small = value as u16;
                match property {
                    PropertyIdentifier::SessionExpiry => read.session_expiry_s = Some(value),
                    PropertyIdentifier::ReceiveMaximum => read.receive_maximum = Some(small),
                    PropertyIdentifier::MaximumQos => read.qos_maximum = Some(value as u8),
                    PropertyIdentifier::MaximumPacketSize => read.packet_bytes_max = Some(value),
                    PropertyIdentifier::TopicAliasMaximum => read.topic_alias_maximum = small,
                    PropertyIdentifier::SharedSubscriptionAvailable => read.shared_subscriptions = value != 0,
                    PropertyIdentifier::RetainAvailable => read.retain_available = value != 0,
                    PropertyIdentifier::ServerKeepAlive => read.server_keep_alive_s = Some(small),
                    _ => {}
                }
            }
            (PropertyIdentifier::AssignedClientIdentifier, PropertyValue::Text(text)) => {
                read.assigned_client_id = Some(text);
            }
            (PropertyIdentifier::ReasonString, PropertyValue::Text(text)) => read.reason_string = Some(text),
            _ => {}
        }
    }
    Ok(read)
}

fn decode_filter_reasons<'a>(frame: &Frame<'a>, version: Version) -> Result<FilterReasons<'a>, Violation> {
    let packet_type = frame.header.packet_type;
    let mut reader = FieldReader::new(frame.body);
    let packet_identifier = reader.packet_identifier(packet_type)?;
    if version.has_properties() {
        PropertyReader::open(&mut reader, PropertyOwner::packet(packet_type))?.check()?;
    } else if packet_type == PacketType::Unsuback {
        reader.finish(packet_type)?;
        return Ok(FilterReasons { packet_identifier, codes: &[] });
    }
    let codes = reader.rest();
    if codes.is_empty() {
        return Err(Violation::Truncated { field: "return codes" });
    }
    for code in codes {
        if version.has_properties() {
            reason_of(*code, packet_type)?;
        } else if SubackCode::from_byte(*code).is_none() {
            return Err(Violation::SubackCodeReserved { code: *code });
        }
    }
    Ok(FilterReasons { packet_identifier, codes })
}

fn decode_disconnect<'a>(frame: &Frame<'a>) -> Result<ServerPacket<'a>, Violation> {
    let packet_type = PacketType::Disconnect;
    let mut reader = FieldReader::new(frame.body);
    let (reason, properties) = read_reason(&mut reader, packet_type)?;
    let mut reason_string = None;
    for property in properties {
        match property? {
            // MQTT 5, 3.14.2-2: only a client may send Session Expiry Interval in DISCONNECT.
            (property @ PropertyIdentifier::SessionExpiry, _) => {
                return Err(Violation::PropertyNotAllowed {
                    property,
                    place: PropertyOwner::packet(packet_type),
                });
            }
            (PropertyIdentifier::ReasonString, PropertyValue::Text(text)) => reason_string = Some(text),
            _ => {}
        }
    }
    reader.finish(packet_type)?;
    Ok(ServerPacket::Disconnect { reason, reason_string })
}

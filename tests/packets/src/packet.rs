//! The packets of the test client, as bytes: those of MQTT 3.1.1, which [`crate::packet_5`] turns into those of MQTT 5.
//!
//! It encodes whatever a test asks for, legal or not, and decodes only what a server may send.

use crate::codec::{self, Frame, Version};
pub use crate::codec::{frame, put_field};

/// Identifier of the property Session Expiry Interval.
pub const SESSION_EXPIRY: u8 = 0x11;

/// A will message inside [`Connect`].
#[derive(Clone, Debug)]
pub struct Will {
    /// Topic bytes, not checked.
    pub topic: Vec<u8>,
    /// Payload of the will.
    pub payload: Vec<u8>,
    /// Quality of service, 0 to 3; 3 is illegal and may be asked for.
    pub quality: u8,
    /// The will's retain flag.
    pub retain: bool,
}

/// A CONNECT packet. Every field goes to the wire as it stands.
#[derive(Clone, Debug)]
pub struct Connect {
    /// Protocol name, `MQTT` unless changed.
    pub protocol_name: Vec<u8>,
    /// Protocol level, 4 unless changed.
    pub level: u8,
    /// Overrides the flags that the other fields imply.
    pub flags: Option<u8>,
    /// The clean session flag.
    pub clean_session: bool,
    /// Keep-alive in seconds.
    pub keep_alive_s: u16,
    /// Client identifier, not checked.
    pub client_id: Vec<u8>,
    /// The will, if any.
    pub will: Option<Will>,
    /// User name, absent without the flag.
    pub user_name: Option<Vec<u8>>,
    /// Password, absent without the flag.
    pub password: Option<Vec<u8>>,
    /// Whether the packet has properties, as clients of MQTT 5 send them. [`Connect::version_5`] sets it.
    pub has_properties: bool,
    /// Its properties as they are encoded, without their length.
    pub properties: Vec<u8>,
    /// The encoded will properties, without their length.
    pub will_properties: Vec<u8>,
}

impl Connect {
    /// A CONNECT with clean session, a keep-alive of 60 s and no credentials.
    pub fn new(client_id: &str) -> Self {
        Self {
            protocol_name: b"MQTT".to_vec(),
            level: 4,
            flags: None,
            clean_session: true,
            keep_alive_s: 60,
            client_id: client_id.as_bytes().to_vec(),
            will: None,
            user_name: None,
            password: None,
            has_properties: false,
            properties: Vec::new(),
            will_properties: Vec::new(),
        }
    }

    /// Speaks MQTT 5 if `speaks_it`.
    pub fn version_5(mut self, speaks_it: bool) -> Self {
        if speaks_it {
            (self.level, self.has_properties) = (5, true);
        }
        self
    }

    /// Adds a user name and a password.
    pub fn login(mut self, user_name: &str, password: &str) -> Self {
        self.user_name = Some(user_name.as_bytes().to_vec());
        self.password = Some(password.as_bytes().to_vec());
        self
    }

    /// Sets the keep-alive in seconds.
    pub fn keep_alive_s(mut self, seconds: u16) -> Self {
        self.keep_alive_s = seconds;
        self
    }

    /// Sets the clean session flag.
    pub fn clean_session(mut self, clean: bool) -> Self {
        self.clean_session = clean;
        self
    }

    /// Asks to resume a session, and to keep it: in MQTT 5 for so many seconds.
    pub fn persistent(self, expiry_s: u32) -> Self {
        self.clean_session(false).property(&[SESSION_EXPIRY]).property(&expiry_s.to_be_bytes())
    }

    /// Adds an encoded property, which only MQTT 5 sends.
    pub fn property(mut self, property: &[u8]) -> Self {
        self.properties.extend(property);
        self
    }

    /// Adds an encoded property to the will, which only MQTT 5 sends.
    pub fn will_property(mut self, property: &[u8]) -> Self {
        self.will_properties.extend(property);
        self
    }

    /// Adds a will.
    pub fn will(mut self, topic: &str, payload: &[u8], quality: u8, retain: bool) -> Self {
        self.will = Some(Will { topic: topic.into(), payload: payload.into(), quality, retain });
        self
    }

    /// The packet's bytes.
    pub fn encode(&self) -> Vec<u8> {
        let mut body = Vec::new();
        put_field(&mut body, &self.protocol_name);
        body.push(self.level);
        body.push(self.flags.unwrap_or_else(|| self.implied_flags()));
        body.extend(self.keep_alive_s.to_be_bytes());
        self.put_properties(&mut body, &self.properties);
        put_field(&mut body, &self.client_id);
        if let Some(will) = &self.will {
            self.put_properties(&mut body, &self.will_properties);
            put_field(&mut body, &will.topic);
            put_field(&mut body, &will.payload);
        }
        for field in [&self.user_name, &self.password].into_iter().flatten() {
            put_field(&mut body, field);
        }
        frame(0x10, &body)
    }

    fn put_properties(&self, body: &mut Vec<u8>, properties: &[u8]) {
        if self.has_properties {
            codec::put_length(body, properties.len());
            body.extend(properties);
        }
    }

    fn implied_flags(&self) -> u8 {
        let will =
            self.will.as_ref().map_or(0, |will| 0x04 | (will.quality << 3) | (u8::from(will.retain) << 5));
        (u8::from(self.clean_session) << 1)
            | will
            | (u8::from(self.password.is_some()) << 6)
            | (u8::from(self.user_name.is_some()) << 7)
    }
}

/// A message, sent or received.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    /// Topic name.
    pub topic: String,
    /// Payload.
    pub payload: Vec<u8>,
    /// Quality of service.
    pub quality: u8,
    /// The retain flag.
    pub retain: bool,
    /// The DUP flag.
    pub duplicate: bool,
    /// Packet identifier, 0 with QoS 0.
    pub packet_identifier: u16,
    /// The properties of MQTT 5 as they are encoded, without their length.
    pub properties: Vec<u8>,
}

impl Message {
    /// A live message without flags.
    pub fn new(topic: &str, payload: &[u8], quality: u8) -> Self {
        Self {
            topic: topic.to_owned(),
            payload: payload.to_vec(),
            quality,
            retain: false,
            duplicate: false,
            packet_identifier: 0,
            properties: Vec::new(),
        }
    }

    /// The bytes of the PUBLISH packet of MQTT 3.1.1, which has no properties.
    pub fn encode(&self) -> Vec<u8> {
        publish_bytes(self, self.topic.as_bytes())
    }

    /// The payload as text, for messages of assertions.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.payload).into_owned()
    }
}

/// A PUBLISH whose topic need not be UTF-8.
pub fn publish_bytes(message: &Message, topic: &[u8]) -> Vec<u8> {
    let mut body = Vec::with_capacity(topic.len() + message.payload.len() + 4);
    put_field(&mut body, topic);
    if message.quality > 0 {
        body.extend(message.packet_identifier.to_be_bytes());
    }
    body.extend(&message.payload);
    let flags = (u8::from(message.duplicate) << 3) | ((message.quality & 3) << 1) | u8::from(message.retain);
    frame(0x30 | flags, &body)
}

/// A SUBSCRIBE packet.
pub fn subscribe(packet_identifier: u16, filters: &[(&str, u8)]) -> Vec<u8> {
    let mut body = packet_identifier.to_be_bytes().to_vec();
    for (filter, quality) in filters {
        put_field(&mut body, filter.as_bytes());
        body.push(*quality);
    }
    frame(0x82, &body)
}

/// An UNSUBSCRIBE packet.
pub fn unsubscribe(packet_identifier: u16, filters: &[&str]) -> Vec<u8> {
    let mut body = packet_identifier.to_be_bytes().to_vec();
    for filter in filters {
        put_field(&mut body, filter.as_bytes());
    }
    frame(0xa2, &body)
}

/// A PUBACK packet.
pub fn puback(packet_identifier: u16) -> Vec<u8> {
    acknowledgement(PUBACK, packet_identifier)
}

/// First byte of PUBACK.
pub const PUBACK: u8 = 0x40;
/// First byte of PUBREC.
pub const PUBREC: u8 = 0x50;
/// First byte of PUBREL.
pub const PUBREL: u8 = 0x62;
/// First byte of PUBCOMP.
pub const PUBCOMP: u8 = 0x70;

/// A packet that consists of a packet identifier.
pub fn acknowledgement(first_byte: u8, packet_identifier: u16) -> Vec<u8> {
    frame(first_byte, &packet_identifier.to_be_bytes())
}

/// The PINGREQ packet.
pub const PINGREQ: [u8; 2] = [0xc0, 0];

/// The DISCONNECT packet.
pub const DISCONNECT: [u8; 2] = [0xe0, 0];

/// The variable-length encoding of a remaining length (MQTT 3.1.1, section 2.2.3).
pub fn remaining_length(length: usize) -> Vec<u8> {
    let mut bytes = Vec::new();
    codec::put_length(&mut bytes, length);
    bytes
}

/// A packet that a server may send.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Packet {
    /// CONNACK.
    ConnAck {
        /// The session present flag.
        session_present: bool,
        /// Return code.
        code: u8,
    },
    /// PUBLISH.
    Publish(Message),
    /// PUBACK with its packet identifier.
    PubAck(u16),
    /// PUBREC with its packet identifier.
    PubRec(u16),
    /// PUBREL with its packet identifier.
    PubRel(u16),
    /// PUBCOMP with its packet identifier.
    PubComp(u16),
    /// PUBCOMP of MQTT 5 for a packet identifier that was not in use, as after a repeated PUBREL.
    PubCompNotFound(u16),
    /// SUBACK.
    SubAck {
        /// Packet identifier of the SUBSCRIBE.
        packet_identifier: u16,
        /// One return code per filter.
        codes: Vec<u8>,
    },
    /// UNSUBACK with its packet identifier.
    UnsubAck(u16),
    /// PINGRESP.
    PingResp,
    /// PUBACK or PUBREC of MQTT 5 with a reason that is an error.
    Refused {
        /// Packet identifier of the PUBLISH.
        packet_identifier: u16,
        /// Why.
        reason: u8,
    },
    /// DISCONNECT of MQTT 5 with its reason.
    Disconnect(u8),
    /// Anything else, which no test expects.
    Unexpected(Vec<u8>),
}

/// Takes one packet from the front of `bytes`; `None` while it is incomplete. Returns the packet and its
/// length.
pub fn decode(bytes: &[u8]) -> Option<(Packet, usize)> {
    let frame = split(bytes)?;
    Some((decode_body(&frame), frame.length))
}

pub(crate) fn split(bytes: &[u8]) -> Option<Frame<'_>> {
    codec::split(bytes).expect("the length of a packet can be read")
}

fn decode_body(frame: &Frame<'_>) -> Packet {
    let (first_byte, body) = (frame.first, frame.body);
    let identifier = || u16::from_be_bytes([body[0], body[1]]);
    match (first_byte, body.len()) {
        (0x20, 2) => Packet::ConnAck { session_present: body[0] & 1 == 1, code: body[1] },
        (0x30..=0x3f, _) => decode_publish(frame, Version::V3),
        (PUBACK, 2) => Packet::PubAck(identifier()),
        (PUBREC, 2) => Packet::PubRec(identifier()),
        (PUBREL, 2) => Packet::PubRel(identifier()),
        (PUBCOMP, 2) => Packet::PubComp(identifier()),
        (0x90, 3..) => Packet::SubAck { packet_identifier: identifier(), codes: body[2..].to_vec() },
        (0xb0, 2) => Packet::UnsubAck(identifier()),
        (0xd0, 0) => Packet::PingResp,
        _ => Packet::Unexpected([&[first_byte], body].concat()),
    }
}

pub(crate) fn decode_publish(frame: &Frame<'_>, version: Version) -> Packet {
    let unexpected = || Packet::Unexpected([&[frame.first], frame.body].concat());
    let quality = (frame.first >> 1) & 3;
    let (Ok(publish), 0..=2) = (codec::read_publish(frame, version), quality) else { return unexpected() };
    let Ok(topic) = String::from_utf8(publish.topic.to_vec()) else { return unexpected() };
    Packet::Publish(Message {
        topic,
        payload: publish.payload.to_vec(),
        quality,
        retain: frame.first & 1 == 1,
        duplicate: publish.duplicate,
        packet_identifier: publish.packet_identifier.unwrap_or(0),
        properties: publish.properties.to_vec(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connect_has_the_bytes_of_the_standard() {
        let connect = Connect::new("c1").login("u", "p");
        assert_eq!(connect.encode(), b"\x10\x14\x00\x04MQTT\x04\xc2\x00\x3c\x00\x02c1\x00\x01u\x00\x01p");
        let bytes = connect.version_5(true).encode();
        assert_eq!(bytes, b"\x10\x15\x00\x04MQTT\x05\xc2\x00\x3c\x00\x00\x02c1\x00\x01u\x00\x01p");
    }

    #[test]
    fn a_publish_survives_the_round_trip() {
        let sent = Message { packet_identifier: 7, ..Message::new("a/b", b"payload", 1) };
        let bytes = sent.encode();
        assert_eq!(decode(&bytes), Some((Packet::Publish(sent), bytes.len())));
        assert_eq!(decode(&bytes[..bytes.len() - 1]), None);
    }

    #[test]
    fn remaining_length_has_up_to_four_bytes() {
        assert_eq!(remaining_length(0), [0]);
        assert_eq!(remaining_length(128), [0x80, 1]);
        assert_eq!(remaining_length(268_435_455), [0xff, 0xff, 0xff, 0x7f]);
    }
}

//! The types of packets, and the flags that each must have.

use std::fmt;

/// The type of a packet, bits 7 to 4 of its first byte (MQTT 2.2.1).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum PacketType {
    /// Client to server: opens the session.
    Connect = 1,
    /// Server to client: answers CONNECT.
    Connack = 2,
    /// Both directions: carries a message.
    Publish = 3,
    /// Both directions: acknowledges a message of QoS 1.
    Puback = 4,
    /// Both directions: first answer of the QoS 2 flow.
    Pubrec = 5,
    /// Both directions: second step of the QoS 2 flow.
    Pubrel = 6,
    /// Both directions: end of the QoS 2 flow.
    Pubcomp = 7,
    /// Client to server: asks for subscriptions.
    Subscribe = 8,
    /// Server to client: answers SUBSCRIBE.
    Suback = 9,
    /// Client to server: ends subscriptions.
    Unsubscribe = 10,
    /// Server to client: answers UNSUBSCRIBE.
    Unsuback = 11,
    /// Client to server: shows that it is alive.
    Pingreq = 12,
    /// Server to client: answers PINGREQ.
    Pingresp = 13,
    /// Client to server: closes the connection normally. In MQTT 5 a server also sends it, with a reason code.
    Disconnect = 14,
    /// Both directions, MQTT 5 only: a step of an enhanced authentication.
    Auth = 15,
}

impl PacketType {
    /// The type for a four-bit number, or `None` for the reserved number 0 (and above 15).
    #[inline]
    pub const fn from_bits(bits: u8) -> Option<Self> {
        Some(match bits {
            1 => Self::Connect,
            2 => Self::Connack,
            3 => Self::Publish,
            4 => Self::Puback,
            5 => Self::Pubrec,
            6 => Self::Pubrel,
            7 => Self::Pubcomp,
            8 => Self::Subscribe,
            9 => Self::Suback,
            10 => Self::Unsubscribe,
            11 => Self::Unsuback,
            12 => Self::Pingreq,
            13 => Self::Pingresp,
            14 => Self::Disconnect,
            15 => Self::Auth,
            _ => return None,
        })
    }

    /// The name as the standard writes it, in capital letters.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Connect => "CONNECT",
            Self::Connack => "CONNACK",
            Self::Publish => "PUBLISH",
            Self::Puback => "PUBACK",
            Self::Pubrec => "PUBREC",
            Self::Pubrel => "PUBREL",
            Self::Pubcomp => "PUBCOMP",
            Self::Subscribe => "SUBSCRIBE",
            Self::Suback => "SUBACK",
            Self::Unsubscribe => "UNSUBSCRIBE",
            Self::Unsuback => "UNSUBACK",
            Self::Pingreq => "PINGREQ",
            Self::Pingresp => "PINGRESP",
            Self::Disconnect => "DISCONNECT",
            Self::Auth => "AUTH",
        }
    }

    /// The flags that every type but PUBLISH must have (MQTT 2.2.2, table 2.2).
    #[inline]
    pub const fn fixed_flags(self) -> u8 {
        match self {
            Self::Pubrel | Self::Subscribe | Self::Unsubscribe => 0b0010,
            _ => 0,
        }
    }

    /// First byte of a packet of this type with its fixed flags; PUBLISH adds its own.
    #[inline]
    pub const fn first_byte(self) -> u8 {
        (self as u8) << 4 | self.fixed_flags()
    }
}

impl fmt::Display for PacketType {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}

//! Which properties exist, what they hold, and where they may appear (MQTT 5, table 2-4).

use std::fmt;

use crate::mqtt::packet_type::PacketType;

/// A packet that has properties, or the will, which has its own.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct PropertyOwner(u8);

impl PropertyOwner {
    /// The will of a CONNECT.
    pub const WILL: Self = Self(0);

    /// A packet of this type.
    pub const fn packet(packet_type: PacketType) -> Self {
        Self(packet_type as u8)
    }

    /// Whether the owner is SUBSCRIBE or UNSUBSCRIBE.
    pub(in crate::mqtt) const fn is_about_subscriptions(self) -> bool {
        self.bit() & (SUBSCRIBE | Self::packet(PacketType::Unsubscribe).bit()) != 0
    }

    const fn bit(self) -> u16 {
        1 << self.0
    }
}

impl fmt::Display for PropertyOwner {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(PacketType::from_bits(self.0).map_or("a will", PacketType::name))
    }
}

impl fmt::Debug for PropertyOwner {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, formatter)
    }
}

const WILL: u16 = PropertyOwner::WILL.bit();
const CONNECT: u16 = PropertyOwner::packet(PacketType::Connect).bit();
const CONNACK: u16 = PropertyOwner::packet(PacketType::Connack).bit();
const PUBLISH: u16 = PropertyOwner::packet(PacketType::Publish).bit();
const SUBSCRIBE: u16 = PropertyOwner::packet(PacketType::Subscribe).bit();
const DISCONNECT: u16 = PropertyOwner::packet(PacketType::Disconnect).bit();
const AUTH: u16 = PropertyOwner::packet(PacketType::Auth).bit();
/// Every packet that answers another one.
const ANSWERS: u16 = CONNACK
    | PropertyOwner::packet(PacketType::Puback).bit()
    | PropertyOwner::packet(PacketType::Pubrec).bit()
    | PropertyOwner::packet(PacketType::Pubrel).bit()
    | PropertyOwner::packet(PacketType::Pubcomp).bit()
    | PropertyOwner::packet(PacketType::Suback).bit()
    | PropertyOwner::packet(PacketType::Unsuback).bit();
const EVERYWHERE: u16 = WILL
    | CONNECT
    | PUBLISH
    | SUBSCRIBE
    | ANSWERS
    | DISCONNECT
    | AUTH
    | PropertyOwner::packet(PacketType::Unsubscribe).bit();

/// The data type of a property's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::mqtt) enum PropertyType {
    /// One byte.
    Byte,
    /// A two-byte integer.
    TwoBytes,
    /// A four-byte integer.
    FourBytes,
    /// A variable byte integer.
    Variable,
    /// A string.
    Text,
    /// Binary data.
    Binary,
    /// Two strings.
    Pair,
}

/// Makes the enum and its functions from one table.
macro_rules! identifiers {
    ($($name:ident = $byte:literal $text:literal $kind:ident $places:expr;)*) => {
        /// Identifier of a property (MQTT 5, 2.2.2.2). `Display` gives the name as the standard has it, in lower case.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        #[repr(u8)]
        pub enum PropertyIdentifier {
            $(#[doc = concat!("`", stringify!($byte), "`: ", $text, ".")] $name = $byte,)*
        }

        impl PropertyIdentifier {
            /// Parses an identifier; `None` if it is unknown. Identifiers are variable byte integers, but all defined
            /// ones fit in one byte.
            pub const fn from_byte(byte: u8) -> Option<Self> {
                match byte {
                    $($byte => Some(Self::$name),)*
                    _ => None,
                }
            }

            /// The name as the standard has it, in lower case.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$name => $text,)*
                }
            }

            pub(in crate::mqtt) const fn kind(self) -> PropertyType {
                match self {
                    $(Self::$name => PropertyType::$kind,)*
                }
            }

            const fn places(self) -> u16 {
                match self {
                    $(Self::$name => $places,)*
                }
            }
        }
    };
}

identifiers! {
    PayloadFormat = 1 "payload format indicator" Byte PUBLISH | WILL;
    MessageExpiry = 2 "message expiry interval" FourBytes PUBLISH | WILL;
    ContentType = 3 "content type" Text PUBLISH | WILL;
    ResponseTopic = 8 "response topic" Text PUBLISH | WILL;
    CorrelationData = 9 "correlation data" Binary PUBLISH | WILL;
    SubscriptionIdentifier = 11 "subscription identifier" Variable PUBLISH | SUBSCRIBE;
    SessionExpiry = 17 "session expiry interval" FourBytes CONNECT | CONNACK | DISCONNECT;
    AssignedClientIdentifier = 18 "assigned client identifier" Text CONNACK;
    ServerKeepAlive = 19 "server keep alive" TwoBytes CONNACK;
    AuthenticationMethod = 21 "authentication method" Text CONNECT | CONNACK | AUTH;
    AuthenticationData = 22 "authentication data" Binary CONNECT | CONNACK | AUTH;
    RequestProblemInformation = 23 "request problem information" Byte CONNECT;
    WillDelay = 24 "will delay interval" FourBytes WILL;
    RequestResponseInformation = 25 "request response information" Byte CONNECT;
    ResponseInformation = 26 "response information" Text CONNACK;
    ServerReference = 28 "server reference" Text CONNACK | DISCONNECT;
    ReasonString = 31 "reason string" Text ANSWERS | DISCONNECT | AUTH;
    ReceiveMaximum = 33 "receive maximum" TwoBytes CONNECT | CONNACK;
    TopicAliasMaximum = 34 "topic alias maximum" TwoBytes CONNECT | CONNACK;
    TopicAlias = 35 "topic alias" TwoBytes PUBLISH;
    MaximumQos = 36 "maximum QoS" Byte CONNACK;
    RetainAvailable = 37 "retain available" Byte CONNACK;
    UserProperty = 38 "user property" Pair EVERYWHERE;
    MaximumPacketSize = 39 "maximum packet size" FourBytes CONNECT | CONNACK;
    WildcardSubscriptionAvailable = 40 "wildcard subscription available" Byte CONNACK;
    SubscriptionIdentifierAvailable = 41 "subscription identifier available" Byte CONNACK;
    SharedSubscriptionAvailable = 42 "shared subscription available" Byte CONNACK;
}

impl PropertyIdentifier {
    /// Whether the property may appear in `place`.
    pub const fn is_allowed_in(self, place: PropertyOwner) -> bool {
        self.places() & place.bit() != 0
    }

    /// Whether the property may appear there more than once. A PUBLISH has one Subscription Identifier for each
    /// subscription that it matches.
    pub(in crate::mqtt) fn may_repeat_in(self, place: PropertyOwner) -> bool {
        match self {
            Self::UserProperty => true,
            Self::SubscriptionIdentifier => place == PropertyOwner::packet(PacketType::Publish),
            _ => false,
        }
    }

    /// Whether the property may have this number as its value.
    pub(in crate::mqtt) const fn takes(self, value: u32) -> bool {
        match self.kind() {
            PropertyType::Byte => value <= 1,
            _ => {
                value != 0
                    || !matches!(
                        self,
                        Self::SubscriptionIdentifier
                            | Self::ReceiveMaximum
                            | Self::MaximumPacketSize
                            | Self::TopicAlias
                    )
            }
        }
    }
}

impl fmt::Display for PropertyIdentifier {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}

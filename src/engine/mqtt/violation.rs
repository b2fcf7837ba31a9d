//! Protocol violations and their MQTT 5 reason codes.
//!
//! All of these end the connection. Soft refusals (a malformed filter in a SUBSCRIBE, U-M14) are not
//! violations; see [`crate::mqtt::topic`].

use thiserror::Error;

use crate::mqtt::packet_type::PacketType;
use crate::mqtt::property_identifier::{PropertyIdentifier, PropertyOwner};
use crate::mqtt::reason::Reason;
use crate::mqtt::topic::TopicNameError;

/// A protocol violation. The connection is closed, before MQTT 5 without a response (U-M13).
///
/// The type is small and `Copy`. It never holds the peer's strings, so it is safe to log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum Violation {
    /// U-M10: the fixed header alone announces more than the limit; nothing of the body was kept.
    #[error("packet of {announced} bytes is longer than {max} bytes")]
    PacketTooLarge {
        /// Length of the whole packet, fixed header included, in bytes.
        announced: usize,
        /// The limit that was in force, in bytes.
        max: usize,
    },
    /// MQTT-2.2.3: a remaining length has at most four bytes.
    #[error("remaining length has more than four bytes")]
    RemainingLengthTooLong,
    /// MQTT 5, 1.5.5-1, and no earlier version: a remaining length is written in its shortest form.
    #[error("remaining length is not written in its shortest form")]
    RemainingLengthNotMinimal,
    /// MQTT-2.2.1: packet type 0 is reserved, and before MQTT 5 type 15.
    #[error("packet type {packet_type} is reserved")]
    ReservedPacketType {
        /// The four-bit type, 0 or 15.
        packet_type: u8,
    },
    /// MQTT-2.2.2-2: the flags of the fixed header differ from the value fixed for the type.
    #[error("{packet_type} has the reserved flags {flags:#06b}")]
    ReservedFlags {
        /// Type of the packet.
        packet_type: PacketType,
        /// The four flag bits.
        flags: u8,
    },
    /// MQTT-2.2.1: this type flows in the other direction only.
    #[error("{packet_type} does not flow in this direction")]
    WrongDirection {
        /// Type of the packet.
        packet_type: PacketType,
    },
    /// MQTT-3.1.0-1: the first packet of a client is CONNECT.
    #[error("first packet is {packet_type}, not CONNECT")]
    FirstPacketNotConnect {
        /// Type of the packet that came instead.
        packet_type: PacketType,
    },
    /// MQTT-3.1.0-2: a client sends CONNECT once.
    #[error("second CONNECT on one connection")]
    SecondConnect,
    /// MQTT-2.2.3: the packet ends inside a field.
    #[error("packet ends inside the {field}")]
    Truncated {
        /// The field that is cut off.
        field: &'static str,
    },
    /// MQTT-2.2.3: bytes follow the last field of the packet.
    #[error("{packet_type} has {bytes} bytes after its last field")]
    TrailingBytes {
        /// Type of the packet.
        packet_type: PacketType,
        /// The number of excess bytes.
        bytes: usize,
    },
    /// MQTT-1.5.3-1: a string is not well-formed UTF-8 (surrogates and overlong forms included).
    #[error("{field} is not well-formed UTF-8")]
    IllFormedUtf8 { field: &'static str },
    /// MQTT-1.5.3-2: a string contains U+0000.
    #[error("{field} contains U+0000")]
    NulCharacter { field: &'static str },
    /// MQTT 5, 1.5.4: a name should have no control character, and a receiver may refuse it then.
    #[error("{field} contains a control character")]
    ControlCharacter { field: &'static str },
    /// MQTT 5, 4.7.3-1: a topic filter has at least one character. Earlier versions answer it like any other malformed
    /// one.
    #[error("topic filter is empty")]
    TopicFilterEmpty,
    /// MQTT 5, 4.7.1-1: `#` is the last character of a topic filter.
    #[error("topic filter has # in the middle")]
    TopicFilterWildcard,
    /// MQTT 5, 4.8.2-1 and -2: `$share/` is followed by a name without wildcards, and that by a topic filter.
    #[error("shared subscription has no name, or no topic filter")]
    SharedName,
    /// MQTT 4.3: a message with QoS 1 is answered with PUBACK, one with QoS 2 with PUBREC and then PUBCOMP.
    #[error("the answer to message {packet_identifier} does not match its QoS")]
    UnexpectedAcknowledgement { packet_identifier: u16 },
    /// MQTT 5, 3.14.2.2.2: DISCONNECT cannot set a non-zero Session Expiry Interval if it was 0 in CONNECT.
    #[error("DISCONNECT has a session expiry, and CONNECT had none")]
    SessionExpiryRaised,
    /// MQTT-3.1.2-1: the protocol name is neither `MQTT` nor `MQIsdp`.
    #[error("protocol name is neither MQTT nor MQIsdp")]
    ProtocolName,
    /// MQTT-3.1.2-3: bit 0 of the connect flags is zero.
    #[error("reserved connect flag is set")]
    ReservedConnectFlag,
    /// MQTT-3.1.2-13: without a will its QoS is zero.
    #[error("will QoS is set without a will")]
    WillQosWithoutWill,
    /// MQTT-3.1.2-14: the will QoS is not 3.
    #[error("will QoS is 3")]
    WillQosThree,
    /// MQTT-3.1.2-15: without a will its retain flag is zero.
    #[error("will retain is set without a will")]
    WillRetainWithoutWill,
    /// MQTT-3.1.2-22: a password comes with a user name only.
    #[error("password flag is set without the user name flag")]
    PasswordWithoutUsername,
    /// MQTT-2.3.1-1: the packet identifier is not zero.
    #[error("{packet_type} has packet identifier 0")]
    PacketIdentifierZero {
        /// Type of the packet.
        packet_type: PacketType,
    },
    /// MQTT-3.3.1-4: both QoS bits of a PUBLISH are set.
    #[error("PUBLISH has QoS 3")]
    QosThree,
    /// MQTT-3.3.1-2: DUP is zero in a PUBLISH of QoS 0.
    #[error("PUBLISH of QoS 0 has the DUP flag")]
    DupWithQosZero,
    /// MQTT-4.7.3-1: a topic name has at least one character.
    #[error("topic name is empty")]
    TopicNameEmpty,
    /// MQTT-3.3.2-2: a topic name contains no wildcard.
    #[error("topic name contains a wildcard")]
    TopicNameWildcard,
    /// Limit [`crate::mqtt::topic::TOPIC_LEVELS_MAX`]; no clause of the standard.
    #[error("topic name has {levels} levels, more than {max}")]
    TopicNameTooManyLevels {
        /// Levels of the name.
        levels: usize,
        /// The limit.
        max: usize,
    },
    /// MQTT-3.8.3-4: the requested QoS of a subscription is 0, 1 or 2 and the other bits are zero.
    #[error("requested QoS byte is {value:#04x}")]
    RequestedQosReserved {
        /// The byte as it was sent.
        value: u8,
    },
    /// MQTT-3.8.3-3: a SUBSCRIBE has at least one topic filter.
    #[error("SUBSCRIBE has no topic filter")]
    SubscribeEmpty,
    /// MQTT-3.10.3-2: an UNSUBSCRIBE has at least one topic filter.
    #[error("UNSUBSCRIBE has no topic filter")]
    UnsubscribeEmpty,
    /// MQTT 5, 1.5.5: a variable byte integer has at most four bytes.
    #[error("{field} has more than four bytes")]
    VariableIntegerTooLong { field: &'static str },
    /// MQTT 5, 1.5.5-1: a variable byte integer is written in its shortest form.
    #[error("{field} is not written in its shortest form")]
    VariableIntegerNotMinimal { field: &'static str },
    /// MQTT 5, 2.2.2.2: the property identifier is not defined.
    #[error("property {identifier:#04x} does not exist")]
    PropertyUnknown {
        /// The identifier as it was sent.
        identifier: u8,
    },
    /// MQTT 5, 2.2.2.2: the property is not allowed in this packet type.
    #[error("{property} does not belong in {place}")]
    PropertyNotAllowed {
        property: PropertyIdentifier,
        /// Where it appeared.
        place: PropertyOwner,
    },
    /// MQTT 5, 2.2.2.2: of all properties only User Property may be repeated.
    #[error("{property} occurs twice")]
    PropertyRepeated { property: PropertyIdentifier },
    /// MQTT 5, 2.2.2.1: the length of the properties ends inside one of them.
    #[error("properties end inside the {property}")]
    PropertyTruncated {
        /// The property that is cut off.
        property: PropertyIdentifier,
    },
    /// MQTT 5, 2.2.2.2: a property has a value that is reserved or must not be 0.
    #[error("{property} is {value}")]
    PropertyValue { property: PropertyIdentifier, value: u32 },
    /// MQTT 5, 3.3.2-14: a Response Topic is a topic name.
    #[error("response topic is empty or contains a wildcard")]
    ResponseTopic,
    /// MQTT 5, 3.3.4-6: only a server may send Subscription Identifiers in PUBLISH.
    #[error("PUBLISH of a client has a subscription identifier")]
    PublishWithSubscriptionIdentifier,
    /// MQTT 5, 3.3.2-8 and -9: a Topic Alias is between 1 and what the receiver has announced.
    #[error("topic alias is {alias}")]
    TopicAliasInvalid { alias: u16 },
    /// MQTT 5, 3.3.2.3.4: a Topic Alias must be defined before it replaces a topic name. Detected by the session.
    #[error("topic alias {alias} was never set")]
    TopicAliasUnknown { alias: u16 },
    /// MQTT 5, 3.3.4-7: the client exceeded the server's Receive Maximum. Detected by the session.
    #[error("more than {max} messages are unacknowledged")]
    ReceiveMaximumExceeded {
        /// The server's Receive Maximum.
        max: u16,
    },
    /// MQTT 5, 2.4: the reason code is not allowed in this packet type.
    #[error("{packet_type} has reason code {code:#04x}")]
    ReasonReserved {
        /// Type of the packet.
        packet_type: PacketType,
        /// The byte as it was sent.
        code: u8,
    },
    /// MQTT 5, 3.8.3-5: the reserved bits of subscription options are zero, and neither QoS nor Retain Handling is 3.
    #[error("subscription options are {value:#04x}")]
    SubscriptionOptionsReserved {
        /// The byte as it was sent.
        value: u8,
    },
    /// MQTT 5, 3.8.3-4: a shared subscription must not set No Local.
    #[error("shared subscription has the no local option")]
    SharedNoLocal,
    /// MQTT 5, 3.1.2.11.10: authentication data belongs to an authentication method.
    #[error("{packet_type} has authentication data without an authentication method")]
    AuthenticationMethodMissing {
        /// CONNECT or AUTH.
        packet_type: PacketType,
    },
    /// MQTT 5, 4.12.0-6: AUTH requires an authentication method in CONNECT. Detected by the session.
    #[error("AUTH received, but CONNECT had no authentication method")]
    UnexpectedAuth,
    /// MQTT-3.2.2-6 and MQTT 3.2.2: a CONNACK with reserved bits or an unknown return code.
    #[error("CONNACK is {flags:#04x} {code:#04x}")]
    ConnackReserved {
        /// Byte of the acknowledge flags.
        flags: u8,
        /// Byte of the return code.
        code: u8,
    },
    /// MQTT-3.9.3-2: a SUBACK return code is 0x00, 0x01, 0x02 or 0x80.
    #[error("SUBACK return code is {code:#04x}")]
    SubackCodeReserved {
        /// The byte as it was sent.
        code: u8,
    },
}

impl Violation {
    /// The reason code for an MQTT 5 DISCONNECT or CONNACK. Where the standard allows either Malformed Packet or
    /// Protocol Error, this follows Mosquitto, which has the most extensive test suite.
    pub const fn reason(&self) -> Reason {
        match self {
            Self::PacketTooLarge { .. } => Reason::PacketTooLarge,
            Self::ProtocolName => Reason::UnsupportedProtocolVersion,
            Self::TopicNameTooManyLevels { .. } => Reason::TopicNameInvalid,
            Self::TopicAliasInvalid { .. } => Reason::TopicAliasInvalid,
            Self::ReceiveMaximumExceeded { .. } => Reason::ReceiveMaximumExceeded,
            Self::PropertyNotAllowed { place, .. } if place.is_about_subscriptions() => {
                Reason::MalformedPacket
            }
            Self::PacketIdentifierZero { packet_type: PacketType::Subscribe | PacketType::Unsubscribe } => {
                Reason::MalformedPacket
            }
            Self::PropertyValue { property: PropertyIdentifier::SubscriptionIdentifier, .. } => {
                Reason::MalformedPacket
            }
            Self::WrongDirection { .. }
            | Self::FirstPacketNotConnect { .. }
            | Self::SecondConnect
            | Self::ReservedPacketType { .. }
            | Self::PacketIdentifierZero { .. }
            | Self::ReservedFlags { packet_type: PacketType::Connack | PacketType::Auth, .. }
            | Self::ReasonReserved { .. }
            | Self::PropertyNotAllowed { .. }
            | Self::PropertyRepeated { .. }
            | Self::PropertyValue { .. }
            | Self::ResponseTopic
            | Self::PublishWithSubscriptionIdentifier
            | Self::TopicAliasUnknown { .. }
            | Self::TopicNameEmpty
            | Self::SharedNoLocal
            | Self::SharedName
            | Self::AuthenticationMethodMissing { .. }
            | Self::UnexpectedAcknowledgement { .. }
            | Self::SessionExpiryRaised
            | Self::UnexpectedAuth => Reason::ProtocolError,
            _ => Reason::MalformedPacket,
        }
    }
}

impl From<TopicNameError> for Violation {
    fn from(error: TopicNameError) -> Self {
        match error {
            TopicNameError::Empty => Self::TopicNameEmpty,
            TopicNameError::Wildcard { .. } => Self::TopicNameWildcard,
            TopicNameError::Nul => Self::NulCharacter { field: "topic name" },
            // A name of a packet cannot exceed its 16-bit length prefix; the value is kept for completeness.
            TopicNameError::TooLong { .. } => Self::Truncated { field: "topic name" },
            TopicNameError::TooManyLevels { levels, max } => Self::TopicNameTooManyLevels { levels, max },
        }
    }
}

/// Why a CONNECT is refused: with an answer, or by closing the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum ConnectError {
    /// MQTT-3.1.2-2, U-M1: answer CONNACK with return code 1, then close. The rest of the packet was not
    /// read, because other levels may lay it out differently.
    #[error("protocol level {0:#04x} is not supported")]
    UnacceptableProtocolLevel(u8),
    /// Close without an answer (MQTT-3.1.4-1).
    #[error(transparent)]
    Violation(#[from] Violation),
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Violation {
        /// The violated statement, section or limit, which the conformance tests assert. Numbers refer to MQTT 3.1.1,
        /// or have the prefix `MQTT5` for rules that are new in that version.
        pub(crate) const fn clause(&self) -> &'static str {
            match self {
                Self::PacketTooLarge { .. } => "U-M10",
                Self::RemainingLengthTooLong | Self::Truncated { .. } | Self::TrailingBytes { .. } => {
                    "MQTT-2.2.3"
                }
                Self::RemainingLengthNotMinimal => "MQTT-1.5.5-1",
                Self::ReservedPacketType { .. } | Self::WrongDirection { .. } => "MQTT-2.2.1",
                Self::ReservedFlags { .. } => "MQTT-2.2.2-2",
                Self::FirstPacketNotConnect { .. } => "MQTT-3.1.0-1",
                Self::SecondConnect => "MQTT-3.1.0-2",
                Self::IllFormedUtf8 { .. } => "MQTT-1.5.3-1",
                Self::NulCharacter { .. } => "MQTT-1.5.3-2",
                Self::ProtocolName => "MQTT-3.1.2-1",
                Self::ReservedConnectFlag => "MQTT-3.1.2-3",
                Self::WillQosWithoutWill => "MQTT-3.1.2-13",
                Self::WillQosThree => "MQTT-3.1.2-14",
                Self::WillRetainWithoutWill => "MQTT-3.1.2-15",
                Self::PasswordWithoutUsername => "MQTT-3.1.2-22",
                Self::PacketIdentifierZero { .. } => "MQTT-2.3.1-1",
                Self::QosThree => "MQTT-3.3.1-4",
                Self::DupWithQosZero => "MQTT-3.3.1-2",
                Self::TopicNameEmpty => "MQTT-4.7.3-1",
                Self::TopicNameWildcard => "MQTT-3.3.2-2",
                Self::TopicNameTooManyLevels { .. } => "limit of levels",
                Self::RequestedQosReserved { .. } => "MQTT-3.8.3-4",
                Self::SubscribeEmpty => "MQTT-3.8.3-3",
                Self::UnsubscribeEmpty => "MQTT-3.10.3-2",
                Self::VariableIntegerTooLong { .. } => "MQTT5-1.5.5",
                Self::VariableIntegerNotMinimal { .. } => "MQTT5-1.5.5-1",
                Self::PropertyTruncated { .. } => "MQTT5-2.2.2.1",
                Self::PropertyUnknown { .. }
                | Self::PropertyNotAllowed { .. }
                | Self::PropertyRepeated { .. }
                | Self::PropertyValue { .. } => "MQTT5-2.2.2.2",
                Self::ResponseTopic => "MQTT5-3.3.2-14",
                Self::PublishWithSubscriptionIdentifier => "MQTT5-3.3.4-6",
                Self::TopicAliasInvalid { alias: 0 } => "MQTT5-3.3.2-8",
                Self::TopicAliasInvalid { .. } => "MQTT5-3.3.2-9",
                Self::TopicAliasUnknown { .. } => "MQTT5-3.3.2.3.4",
                Self::ReceiveMaximumExceeded { .. } => "MQTT5-3.3.4-7",
                Self::ReasonReserved { .. } => "MQTT5-2.4",
                Self::SubscriptionOptionsReserved { .. } => "MQTT5-3.8.3-5",
                Self::SharedNoLocal => "MQTT5-3.8.3-4",
                Self::ControlCharacter { .. } => "MQTT5-1.5.4",
                Self::TopicFilterEmpty => "MQTT5-4.7.3-1",
                Self::TopicFilterWildcard => "MQTT5-4.7.1-1",
                Self::SharedName => "MQTT5-4.8.2-1",
                Self::UnexpectedAcknowledgement { .. } => "MQTT-4.3",
                Self::SessionExpiryRaised => "MQTT5-3.14.2.2.2",
                Self::AuthenticationMethodMissing { .. } => "MQTT5-3.1.2.11.10",
                Self::UnexpectedAuth => "MQTT5-4.12.0-6",
                Self::ConnackReserved { .. } => "MQTT-3.2.2-6",
                Self::SubackCodeReserved { .. } => "MQTT-3.9.3-2",
            }
        }
    }

    #[test]
    fn violations_stay_small_enough_to_travel_in_results() {
        assert!(size_of::<Violation>() <= 24);
        assert!(size_of::<ConnectError>() <= 32);
    }

    #[test]
    fn messages_name_the_field_and_the_rule() {
        let error = Violation::ReservedFlags { packet_type: PacketType::Subscribe, flags: 0 };
        assert_eq!(error.to_string(), "SUBSCRIBE has the reserved flags 0b0000");
        assert_eq!(error.clause(), "MQTT-2.2.2-2");
        let error = ConnectError::from(Violation::IllFormedUtf8 { field: "client identifier" });
        assert_eq!(error.to_string(), "client identifier is not well-formed UTF-8");
    }
}

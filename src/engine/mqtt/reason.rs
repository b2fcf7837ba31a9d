//! Reason codes of MQTT 5, which also give the return codes of the earlier versions.

use std::fmt;

use crate::mqtt::packet_type::PacketType;
use crate::mqtt::qos::QoS;

/// Makes the enum, its numbers and its texts from one table.
macro_rules! reasons {
    ($($(#[$attribute:meta])* $name:ident = $code:literal $text:literal,)*) => {
        /// An MQTT 5 reason code (2.4). `Display` gives the standard's name in lower case.
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
        #[repr(u8)]
        pub enum Reason {
            $($(#[$attribute])* #[doc = concat!("`", stringify!($code), "`: ", $text, ".")] $name = $code,)*
        }

        impl Reason {
            /// Parses a reason code; `None` if the standard does not define it.
            pub const fn from_byte(byte: u8) -> Option<Self> {
                match byte {
                    $($code => Some(Self::$name),)*
                    _ => None,
                }
            }

            /// The standard's name in lower case.
            pub const fn text(self) -> &'static str {
                match self {
                    $(Self::$name => $text,)*
                }
            }
        }
    };
}

reasons! {
    #[default]
    Success = 0x00 "success",
    GrantedQos1 = 0x01 "granted QoS 1",
    GrantedQos2 = 0x02 "granted QoS 2",
    DisconnectWithWill = 0x04 "disconnect with will message",
    NoMatchingSubscribers = 0x10 "no matching subscribers",
    NoSubscriptionExisted = 0x11 "no subscription existed",
    ContinueAuthentication = 0x18 "continue authentication",
    ReAuthenticate = 0x19 "re-authenticate",
    UnspecifiedError = 0x80 "unspecified error",
    MalformedPacket = 0x81 "malformed packet",
    ProtocolError = 0x82 "protocol error",
    ImplementationSpecificError = 0x83 "implementation specific error",
    UnsupportedProtocolVersion = 0x84 "unsupported protocol version",
    ClientIdentifierNotValid = 0x85 "client identifier not valid",
    BadUserNameOrPassword = 0x86 "bad user name or password",
    NotAuthorized = 0x87 "not authorized",
    ServerUnavailable = 0x88 "server unavailable",
    ServerBusy = 0x89 "server busy",
    Banned = 0x8a "banned",
    ServerShuttingDown = 0x8b "server shutting down",
    BadAuthenticationMethod = 0x8c "bad authentication method",
    KeepAliveTimeout = 0x8d "keep alive timeout",
    SessionTakenOver = 0x8e "session taken over",
    TopicFilterInvalid = 0x8f "topic filter invalid",
    TopicNameInvalid = 0x90 "topic name invalid",
    PacketIdentifierInUse = 0x91 "packet identifier in use",
    PacketIdentifierNotFound = 0x92 "packet identifier not found",
    ReceiveMaximumExceeded = 0x93 "receive maximum exceeded",
    TopicAliasInvalid = 0x94 "topic alias invalid",
    PacketTooLarge = 0x95 "packet too large",
    MessageRateTooHigh = 0x96 "message rate too high",
    QuotaExceeded = 0x97 "quota exceeded",
    AdministrativeAction = 0x98 "administrative action",
    PayloadFormatInvalid = 0x99 "payload format invalid",
    RetainNotSupported = 0x9a "retain not supported",
    QosNotSupported = 0x9b "QoS not supported",
    UseAnotherServer = 0x9c "use another server",
    ServerMoved = 0x9d "server moved",
    SharedSubscriptionsNotSupported = 0x9e "shared subscriptions not supported",
    ConnectionRateExceeded = 0x9f "connection rate exceeded",
    MaximumConnectTime = 0xa0 "maximum connect time",
    SubscriptionIdentifiersNotSupported = 0xa1 "subscription identifiers not supported",
    WildcardSubscriptionsNotSupported = 0xa2 "wildcard subscriptions not supported",
}

impl Reason {
    /// The encoded value.
    #[inline]
    pub const fn byte(self) -> u8 {
        self as u8
    }

    /// Whether something was refused or failed.
    #[inline]
    pub const fn is_error(self) -> bool {
        self.byte() >= 0x80
    }

    /// The SUBACK reason code that grants this QoS.
    #[inline]
    pub const fn granted(qos: QoS) -> Self {
        match qos {
            QoS::AtMostOnce => Self::Success,
            QoS::AtLeastOnce => Self::GrantedQos1,
            QoS::ExactlyOnce => Self::GrantedQos2,
        }
    }

    /// The equivalent CONNACK return code before MQTT 5.
    pub const fn return_code(self) -> ConnectReturnCode {
        match self {
            Self::UnsupportedProtocolVersion => ConnectReturnCode::UnacceptableProtocolVersion,
            Self::ClientIdentifierNotValid => ConnectReturnCode::IdentifierRejected,
            Self::BadUserNameOrPassword => ConnectReturnCode::BadUserNameOrPassword,
            Self::NotAuthorized | Self::Banned | Self::BadAuthenticationMethod => {
                ConnectReturnCode::NotAuthorized
            }
            reason if reason.is_error() => ConnectReturnCode::ServerUnavailable,
            _ => ConnectReturnCode::Accepted,
        }
    }

    /// Whether a packet of this type may give this reason (MQTT 5, table 2-6). The direction is not checked.
    pub const fn is_allowed_in(self, packet_type: PacketType) -> bool {
        match packet_type {
            PacketType::Connack => matches!(
                self.byte(),
                0x00 | 0x80..=0x8a | 0x8c | 0x90 | 0x95 | 0x97 | 0x99..=0x9d | 0x9f
            ),
            PacketType::Puback | PacketType::Pubrec => {
                matches!(self.byte(), 0x00 | 0x10 | 0x80 | 0x83 | 0x87 | 0x90 | 0x91 | 0x97 | 0x99)
            }
            PacketType::Pubrel | PacketType::Pubcomp => matches!(self.byte(), 0x00 | 0x92),
            PacketType::Suback => matches!(
                self.byte(),
                0x00..=0x02 | 0x80 | 0x83 | 0x87 | 0x8f | 0x91 | 0x97 | 0x9e | 0xa1 | 0xa2
            ),
            PacketType::Unsuback => {
                matches!(self.byte(), 0x00 | 0x11 | 0x80 | 0x83 | 0x87 | 0x8f | 0x91)
            }
            PacketType::Disconnect => matches!(
                self.byte(),
                0x00 | 0x04 | 0x80..=0x83 | 0x87 | 0x89 | 0x8b | 0x8d..=0x90 | 0x93..=0xa2
            ),
            PacketType::Auth => matches!(self.byte(), 0x00 | 0x18 | 0x19),
            _ => false,
        }
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.text())
    }
}

/// Answer to a CONNECT before MQTT 5 (3.2.2.3, table 3.1).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum ConnectReturnCode {
    /// The session is open.
    Accepted = 0,
    /// Protocol level not supported.
    UnacceptableProtocolVersion = 1,
    /// Client identifier not allowed.
    IdentifierRejected = 2,
    /// The service cannot take the session now.
    ServerUnavailable = 3,
    /// The credential is malformed.
    BadUserNameOrPassword = 4,
    /// The credential is not accepted.
    NotAuthorized = 5,
}

impl ConnectReturnCode {
    /// Parses a return code; `None` for a reserved value.
    pub const fn from_byte(byte: u8) -> Option<Self> {
        Some(match byte {
            0 => Self::Accepted,
            1 => Self::UnacceptableProtocolVersion,
            2 => Self::IdentifierRejected,
            3 => Self::ServerUnavailable,
            4 => Self::BadUserNameOrPassword,
            5 => Self::NotAuthorized,
            _ => return None,
        })
    }

    /// The MQTT 5 equivalent; the inverse of [`Reason::return_code`].
    pub const fn reason(self) -> Reason {
        match self {
            Self::Accepted => Reason::Success,
            Self::UnacceptableProtocolVersion => Reason::UnsupportedProtocolVersion,
            Self::IdentifierRejected => Reason::ClientIdentifierNotValid,
            Self::ServerUnavailable => Reason::ServerUnavailable,
            Self::BadUserNameOrPassword => Reason::BadUserNameOrPassword,
            Self::NotAuthorized => Reason::NotAuthorized,
        }
    }
}

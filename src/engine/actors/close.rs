//! The reasons why a connection closes, with their texts in the connection log.

use crate::actors::refusal::MessageRefusal;
use crate::domain::connection_event::{Cause, End, Refusal};
use crate::domain::session::CloseCause;
use crate::domain::shedding::BacklogLimit;
use crate::mqtt::packet_type::PacketType;
use crate::mqtt::reason::Reason;
use crate::mqtt::violation::Violation;

/// Why the server or the client ended a connection. The `Display` text is the line of the connection log, without its
/// `disconnected: ` prefix.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CloseReason {
    /// DISCONNECT received.
    #[error("client disconnected")]
    Disconnected,
    /// DISCONNECT received, and the will is to be published (MQTT5-3.14.4-3).
    #[error("client disconnected")]
    DisconnectedWithWill,
    /// The client closed its stream without DISCONNECT.
    #[error("client disconnected without an MQTT DISCONNECT")]
    StreamEnded,
    /// The stream failed.
    #[error("connection lost")]
    ConnectionLost,
    /// The client may not publish to the topic, or the topic does not resolve.
    #[error("publish to topic \"{topic}\" not allowed")]
    PublishNotAllowed {
        /// The topic as the client wrote it.
        topic: String,
    },
    /// A publish that is refused for another reason.
    #[error("message {0}")]
    MessageRefused(Box<MessageRefusal>),
    /// A packet or payload exceeds the size limit (U-M10).
    #[error("message is too large")]
    MessageTooLarge,
    /// A SUBACK or UNSUBACK exceeds the client's Maximum Packet Size (MQTT5-3.1.2-24).
    #[error("response exceeds the client's Maximum Packet Size")]
    AnswerTooLarge,
    /// The client violated the MQTT protocol (U-M13).
    #[error("protocol violation: {0}")]
    Violation(Violation),
    /// The client violated the WebSocket protocol, or sent an unexpected PROXY header.
    #[error("{}", .0.problem)]
    TransportViolation(Cause),
    /// The client sent nothing for 1.5 times its keep-alive (U-M8).
    #[error("keepalive timeout")]
    KeepAliveTimeout,
    /// No complete CONNECT in time.
    #[error("no CONNECT in time")]
    ConnectTimeout,
    /// A newer connection has the same username and client ID (U-M6).
    #[error("taken over by another connection")]
    TakenOver,
    /// The client's credential or access was revoked (U-A11).
    #[error("credentials revoked")]
    CredentialsRevoked,
    /// The JWT of the connection has reached its `exp`.
    #[error("token expired")]
    TokenExpired,
    /// The client certificate of the connection has reached its `notAfter`.
    #[error("certificate expired")]
    CertificateExpired,
    /// A CRL lists the client certificate of the connection.
    #[error("certificate revoked")]
    CertificateRevoked,
    /// CONNECT was refused; the CONNACK code says why.
    #[error("connection refused with code {code}")]
    Refused {
        /// The return code of the CONNACK.
        code: u8,
    },
    /// The subscriber does not keep up with its messages, and has reached this limit.
    #[error("too many undelivered messages")]
    SlowSubscriber(BacklogLimit),
    /// The node is low on memory, and the client fails to complete a large packet.
    #[error("the node is too low on memory to keep buffering a large packet from the client")]
    NoMemoryForPacket,
    /// The client never acknowledged a queued message, and that message's packet identifier is needed again.
    #[error("the client never acknowledged a message whose packet identifier is needed again")]
    AcknowledgementSkipped,
    /// A message could not be stored, so it cannot be acknowledged.
    #[error("message could not be stored: {0}")]
    NotStored(String),
    /// The node stops or drains.
    #[error("server is shutting down")]
    ShuttingDown,
    /// The cluster has evicted this node, ending all its sessions.
    #[error("server was evicted by its cluster")]
    NodeGone,
    /// The node has had no contact with a quorum for too long.
    #[error("server has lost its cluster")]
    Fenced,
    /// The node was so far behind its cluster that it was sent a snapshot, and the session may have missed messages or
    /// been ended meanwhile.
    #[error("server was behind its cluster")]
    Behind,
    /// The outcome of a subscription change is unknown, so neither success nor failure can be reported.
    #[error("subscription could not be confirmed")]
    NotConfirmed,
    /// The persistent session's queue has permanently lost a majority of its replicas.
    #[error("the queue of the session has lost its replicas")]
    QueueLost,
    /// An operator ended the session.
    #[error("closed by the administrator")]
    Kicked,
    /// A part of the server failed (it logs the cause itself).
    #[error("internal error")]
    Internal,
}

impl CloseReason {
    /// The reason code of the DISCONNECT for an MQTT 5 client. `None` if no DISCONNECT is sent, because the client has
    /// disconnected or already received a response.
    pub fn reason(&self) -> Option<Reason> {
        Some(match self {
            Self::Disconnected
            | Self::DisconnectedWithWill
            | Self::StreamEnded
            | Self::ConnectionLost
            | Self::ConnectTimeout
            | Self::TransportViolation(_)
            | Self::Refused { .. } => return None,
            Self::PublishNotAllowed { .. } | Self::CredentialsRevoked | Self::CertificateRevoked => {
                Reason::NotAuthorized
            }
            Self::MessageRefused(refusal) => refusal.reason(),
            Self::MessageTooLarge | Self::AnswerTooLarge => Reason::PacketTooLarge,
            // Nothing is sent to a peer that does not speak the protocol or has just disconnected.
            Self::Violation(
                Violation::RemainingLengthTooLong
                | Violation::TrailingBytes { packet_type: PacketType::Pingreq | PacketType::Pingresp, .. }
                | Violation::ReasonReserved { packet_type: PacketType::Disconnect, .. },
            ) => return None,
            Self::Violation(violation) => violation.reason(),
            Self::KeepAliveTimeout => Reason::KeepAliveTimeout,
            Self::TakenOver => Reason::SessionTakenOver,
            Self::TokenExpired | Self::CertificateExpired => Reason::MaximumConnectTime,
            Self::SlowSubscriber(_) | Self::NoMemoryForPacket | Self::AcknowledgementSkipped => {
                Reason::QuotaExceeded
            }
            Self::ShuttingDown | Self::NodeGone | Self::Fenced | Self::Behind => Reason::ServerShuttingDown,
            Self::Kicked => Reason::AdministrativeAction,
            Self::NotStored(_) | Self::NotConfirmed | Self::QueueLost | Self::Internal => {
                Reason::UnspecifiedError
            }
        })
    }

    /// The reason in machine-readable form, with its detail.
    pub fn end(&self) -> (End, String) {
        let end = match self {
            Self::PublishNotAllowed { topic } => return (End::PublishNotAllowed, topic.clone()),
            Self::Violation(violation) => return (End::ProtocolViolation, violation.to_string()),
            Self::MessageRefused(_)
            | Self::QueueLost
            | Self::NoMemoryForPacket
            | Self::AcknowledgementSkipped => {
                return (End::Unnamed, self.to_string());
            }
            Self::TransportViolation(cause) => return (End::ProtocolViolation, cause.problem.to_owned()),
            Self::NotStored(why) => return (End::NotStored, why.clone()),
            Self::Disconnected | Self::DisconnectedWithWill => End::Disconnected,
            Self::StreamEnded => End::StreamEnded,
            Self::ConnectionLost => End::ConnectionLost,
            Self::MessageTooLarge | Self::AnswerTooLarge => End::MessageTooLarge,
            Self::KeepAliveTimeout => End::KeepAliveTimeout,
            Self::TakenOver => End::TakenOver,
            Self::CredentialsRevoked => End::AccessWithdrawn,
            Self::TokenExpired => End::TokenExpired,
            Self::CertificateExpired => End::CertificateExpired,
            Self::CertificateRevoked => End::CertificateRevoked,
            Self::SlowSubscriber(_) => End::SlowSubscriber,
            Self::ShuttingDown => End::NodeStopped,
            Self::NodeGone | Self::Fenced | Self::Behind => End::NodeLost,
            Self::Kicked => End::Kicked,
            Self::ConnectTimeout | Self::Refused { .. } | Self::NotConfirmed | Self::Internal => {
                End::ServerFailed
            }
        };
        (end, String::new())
    }

    /// The limit that closes the connection. A rejected message reports its own limit.
    pub fn limit(&self) -> Option<Refusal> {
        match self {
            Self::MessageTooLarge => Some(Refusal::PayloadSizeLimit),
            Self::SlowSubscriber(_) => Some(Refusal::SlowSubscriberLimit),
            Self::NoMemoryForPacket => Some(Refusal::SharedResourceLimit),
            _ => None,
        }
    }

    /// Whether the connection ends because one of its messages is not accepted.
    pub fn is_refused_message(&self) -> bool {
        matches!(
            self,
            Self::PublishNotAllowed { .. }
                | Self::MessageRefused(_)
                | Self::MessageTooLarge
                | Self::NotStored(_)
        )
    }

    /// Whether the packets that a client has sent before it left are still handled. They are not after a revocation or
    /// a protocol error, or if the node no longer belongs to its cluster.
    pub fn accepts_remainder(&self) -> bool {
        matches!(
            self,
            Self::StreamEnded
                | Self::ConnectionLost
                | Self::TakenOver
                | Self::SlowSubscriber(_)
                | Self::ShuttingDown
                | Self::NotConfirmed
        )
    }

    /// Whether the packets of a client that has sent DISCONNECT are still handled, although [`Self::accepts_remainder`]
    /// is false. They arrived with a valid credential. The caller must check that the client's device, registry or
    /// broker is neither disabled nor deleted.
    pub fn spares_finished_client(&self) -> bool {
        matches!(
            self,
            Self::TokenExpired | Self::CertificateExpired | Self::CredentialsRevoked | Self::Kicked
        )
    }

    /// Whether a client whose CONNECT is still being processed gets "server unavailable", so that it tries another
    /// node.
    pub fn reports_unavailable(&self) -> bool {
        matches!(self, Self::ConnectTimeout | Self::ShuttingDown | Self::NodeGone | Self::Fenced)
    }

    /// Whether an established connection delays closing until the node has a lease, which it needs to publish the last
    /// will. Any slow leader election can make the lease expire. A stopping node does not wait.
    pub fn waits_for_lease(&self) -> bool {
        self.leaves_will() && !matches!(self, Self::NodeGone | Self::Fenced | Self::ShuttingDown)
    }

    /// Why to close the connection of a session that the catalog has ended; `None` if the connection closed first.
    pub fn of_ended_session(cause: CloseCause) -> Option<Self> {
        match cause {
            CloseCause::Closed => None,
            CloseCause::TakenOver { .. } => Some(Self::TakenOver),
            CloseCause::Revoked => Some(Self::CredentialsRevoked),
            CloseCause::NodeGone => Some(Self::NodeGone),
            CloseCause::Deleted => Some(Self::Kicked),
            CloseCause::QueueLost => Some(Self::QueueLost),
        }
    }

    /// Whether the last will is due. It is for every accepted client, except after a normal DISCONNECT (MQTT-3.1.2-8,
    /// MQTT-3.14.4-3) or when access was revoked.
    pub fn leaves_will(&self) -> bool {
        !matches!(
            self,
            Self::Disconnected
                | Self::Refused { .. }
                | Self::ConnectTimeout
                | Self::CredentialsRevoked
                | Self::CertificateRevoked
        )
    }
}

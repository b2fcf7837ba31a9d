//! The reasons for rejecting a message, and how its publisher is notified.

use std::fmt;

use crate::domain::catalog::{Limit, Rejection};
use crate::domain::connection_event::MessageFault;
use crate::domain::plain_text;
use crate::domain::refused_publish::RefusedPublish;
use crate::domain::resolve::PublishRefusal;
use crate::mqtt::characters::is_sendable_character;
use crate::mqtt::qos::QoS;
use crate::mqtt::reason::Reason;
use crate::mqtt::version::Version;
use crate::store::StoreError;

/// Bytes of a topic that a Reason String quotes. Small clients have small receive buffers.
const QUOTED_TOPIC_BYTES_MAX: usize = 128;

/// Why a message is rejected. An immediate retry would be rejected too.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MessageRefusal {
    /// The topic resolves to nothing, or the publisher may not use it.
    NotAllowed,
    /// The topic contains a character that makes subscribers disconnect.
    BadTopic,
    /// A property contains a character that makes subscribers disconnect.
    BadProperty,
    /// The payload or the properties exceed their size limit.
    OverLimit {
        /// The key of the limit in the configuration.
        key: &'static str,
        /// The limit, in bytes.
        max: usize,
    },
    /// The catalog has rejected the message.
    NotStored(StoreError),
    /// The disk is full on a node that holds one of the destination queues.
    QueuesFull,
}

impl MessageRefusal {
    /// Converts a store error. `None` for a transient error: the client should reconnect and retransmit the message.
    pub fn of_store(error: &StoreError) -> Option<Self> {
        let lasts =
            matches!(error, StoreError::Rejected(Rejection::TooMany { .. }) | StoreError::OldFormat { .. });
        lasts.then(|| Self::NotStored(error.clone()))
    }

    /// Whether a node lacks resources. The client must retry, so the message is never acknowledged and dropped.
    pub fn is_temporary(&self) -> bool {
        matches!(
            self,
            Self::QueuesFull
                | Self::NotStored(StoreError::Rejected(Rejection::TooMany { limit: Limit::Memory, .. }))
        )
    }

    /// The MQTT 5 reason code.
    pub fn reason(&self) -> Reason {
        match self.fault() {
            MessageFault::NotAllowed => Reason::NotAuthorized,
            MessageFault::BadTopic => Reason::TopicNameInvalid,
            MessageFault::BadProperty => Reason::ImplementationSpecificError,
            MessageFault::OverQuota => Reason::QuotaExceeded,
        }
    }

    /// The Reason String of the PUBACK or PUBREC.
    pub fn reason_string(&self, topic: &str) -> String {
        let quoted = &topic[..topic.floor_char_boundary(QUOTED_TOPIC_BYTES_MAX)];
        let ellipsis = if quoted.len() < topic.len() { "..." } else { "" };
        sendable(&format!("publish to topic \"{quoted}{ellipsis}\" {self}"))
    }

    /// The category in the connection log.
    pub fn fault(&self) -> MessageFault {
        match self {
            Self::NotAllowed => MessageFault::NotAllowed,
            Self::BadTopic => MessageFault::BadTopic,
            Self::BadProperty => MessageFault::BadProperty,
            Self::OverLimit { .. } | Self::NotStored(_) | Self::QueuesFull => MessageFault::OverQuota,
        }
    }
}

impl From<PublishRefusal> for MessageRefusal {
    fn from(refusal: PublishRefusal) -> Self {
        if refusal == PublishRefusal::Unsendable { Self::BadTopic } else { Self::NotAllowed }
    }
}

/// Completes a sentence such as `publish to topic "a/b" …`.
impl fmt::Display for MessageRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotAllowed => f.write_str("not allowed"),
            Self::BadTopic => f.write_str("has a control character or non-character in its topic"),
            Self::BadProperty => f.write_str("has a control character or non-character in a property"),
            Self::OverLimit { key, max } => write!(f, "is above {key} ({max} bytes)"),
            Self::NotStored(error) => write!(f, "cannot be stored: {error}"),
            Self::QueuesFull => f.write_str("cannot be queued: the disk of a node is full"),
        }
    }
}

/// Whether the publisher of a rejected message stays connected: if the acknowledgement can carry the reason, or if its
/// registry or broker is set to drop such messages. Libraries resend an unacknowledged message on every reconnect.
pub fn keeps_connection(version: Version, qos: QoS, choice: impl FnOnce() -> Option<RefusedPublish>) -> bool {
    version.has_properties() && qos != QoS::AtMostOnce || choice() == Some(RefusedPublish::Drop)
}

/// Escapes the characters that a Reason String must not contain. The text may quote a client's topic.
pub fn sendable(text: &str) -> String {
    let escape = |character: char, out: &mut String| out.extend(character.escape_default());
    plain_text::escaped(text, is_sendable_character, escape).into_owned()
}

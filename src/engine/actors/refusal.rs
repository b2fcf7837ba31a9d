//! The reasons for rejecting a message, and how its publisher is notified.
//!
//! [`MessageRefusal::response`] is the only place that decides whether a rejected message is acknowledged.

use std::fmt;

use crate::domain::catalog::{Limit, Rejection};
use crate::domain::connection_event::{MessageFault, Refusal};
use crate::domain::fairness::SharedResource;
use crate::domain::plain_text;
use crate::domain::refused_publish::RefusedPublish;
use crate::domain::resolve::PublishRefusal;
use crate::mqtt::characters::is_sendable_character;
use crate::mqtt::qos::QoS;
use crate::mqtt::reason::Reason;
use crate::mqtt::version::Version;
use crate::mqtt::violation::Violation;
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
    /// A retransmission violates the protocol.
    Violation(Violation),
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
    /// An output that takes the message has no room for more backlog.
    OutputFull,
}

/// What the server does about a rejected PUBLISH.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RefusalResponse {
    /// PUBACK or PUBREC carries the reason code, and the connection stays open.
    ReasonCode,
    /// The message is discarded, and acknowledged as if it had been accepted. The connection stays open.
    Drop,
    /// The connection closes without an acknowledgement.
    Close,
    /// The connection stays open without an acknowledgement. It closes once there is room, so that the client resends.
    Withhold,
}

/// The properties of a rejected PUBLISH and of its session that decide the [`RefusalResponse`].
#[derive(Debug, Clone, Copy)]
pub struct RejectedPublish {
    pub version: Version,
    pub qos: QoS,
    pub dup: bool,
    /// Whether the publisher has a persistent session.
    pub is_persistent: bool,
}

impl MessageRefusal {
    /// Converts a store error. `None` for a transient error: the client should reconnect and retransmit the message.
    pub fn of_store(error: &StoreError) -> Option<Self> {
        let lasts =
            matches!(error, StoreError::Rejected(Rejection::TooMany { .. }) | StoreError::OldFormat { .. });
        lasts.then(|| Self::NotStored(error.clone()))
    }

    /// Decides what the publisher sees. A message that is rejected for a temporary reason is never acknowledged as
    /// accepted. `setting` reads `refused_publish`, and `is_retransmission` records the rejection and returns whether
    /// the same message has closed a connection before. Both are called only if the response depends on them.
    pub fn response(
        &self,
        RejectedPublish { version, qos, dup, is_persistent }: RejectedPublish,
        setting: impl FnOnce() -> Option<RefusedPublish>,
        is_retransmission: impl FnOnce() -> bool,
    ) -> RefusalResponse {
        if qos == QoS::AtMostOnce {
            let drops = self.is_temporary() || setting() == Some(RefusedPublish::Drop);
            return if drops { RefusalResponse::Drop } else { RefusalResponse::Close };
        }
        // An output can stay full for days, in which closing would keep a whole fleet reconnecting.
        if *self == Self::OutputFull && !version.has_properties() {
            return RefusalResponse::Withhold;
        }
        if is_persistent && self.is_lack_of_queue_space() {
            // An earlier attempt of a QoS 2 message may have reached some queues. A reason code would release its
            // serial, so if the client missed that code, its next retransmission would be delivered as a new message.
            let may_be_delivered = dup && qos == QoS::ExactlyOnce;
            // After each reconnect the client would retransmit this message first, and so never consume its own queue,
            // which frees space.
            if may_be_delivered || !version.has_properties() {
                return RefusalResponse::Withhold;
            }
        }
        if version.has_properties() {
            return RefusalResponse::ReasonCode;
        }
        // Libraries resend an unacknowledged message on every reconnect, so a permanent reason would lock them out.
        let drops = !self.is_temporary()
            && (setting() == Some(RefusedPublish::Drop)
                || self.fault() == MessageFault::OverQuota && is_retransmission()
                || dup && is_persistent);
        if drops { RefusalResponse::Drop } else { RefusalResponse::Close }
    }

    /// Whether the reason passes by itself: a backlog is consumed, memory is freed, or an upgrade finishes. The other
    /// quotas stay full until someone deletes data, or until a device returns that may be gone permanently.
    fn is_temporary(&self) -> bool {
        match self {
            Self::NotAllowed
            | Self::BadTopic
            | Self::BadProperty
            | Self::Violation(_)
            | Self::OverLimit { .. } => false,
            Self::NotStored(StoreError::Rejected(Rejection::TooMany { limit, .. })) => {
                *limit == Limit::Memory || self.is_lack_of_queue_space()
            }
            Self::NotStored(_) | Self::QueuesFull | Self::OutputFull => true,
        }
    }

    fn is_lack_of_queue_space(&self) -> bool {
        matches!(
            self,
            Self::QueuesFull
                | Self::OutputFull
                | Self::NotStored(StoreError::Rejected(Rejection::TooMany {
                    limit: Limit::QueueDisk
                        | Limit::FairShare(SharedResource::QueueBytes)
                        | Limit::FolderQuota(SharedResource::QueueBytes),
                    ..
                }))
        )
    }

    /// The MQTT 5 reason code.
    pub fn reason(&self) -> Reason {
        match self.fault() {
            MessageFault::NotAllowed => Reason::NotAuthorized,
            MessageFault::BadTopic | MessageFault::UnknownAlias => Reason::TopicNameInvalid,
            MessageFault::BadProperty | MessageFault::Malformed => Reason::ImplementationSpecificError,
            MessageFault::OverQuota => Reason::QuotaExceeded,
        }
    }

    /// The Reason String of the PUBACK or PUBREC.
    pub fn reason_string(&self, topic: &str) -> String {
        let quoted = &topic[..topic.floor_char_boundary(QUOTED_TOPIC_BYTES_MAX)];
        let ellipsis = if quoted.len() < topic.len() { "..." } else { "" };
        sendable(&format!("publish to topic \"{quoted}{ellipsis}\" {self}"))
    }

    /// The limit that the message has reached, if any.
    pub fn limit(&self) -> Option<Refusal> {
        match self {
            Self::OverLimit { key, .. } => [Refusal::PayloadSizeLimit, Refusal::PropertiesSizeLimit]
                .into_iter()
                .find(|refusal| refusal.limit().is_some_and(|limit| limit.setting == *key)),
            Self::NotStored(StoreError::Rejected(Rejection::TooMany { limit, .. })) => Some(match limit {
                Limit::PermanentTopicsPerEntity => Refusal::StoredTopicLimit,
                Limit::RetainedTopicsPerDevice => Refusal::RetainedTopicLimit,
                Limit::PermanentBytes | Limit::FairShare(SharedResource::StoredBytes) => {
                    Refusal::StoredBytesLimit
                }
                Limit::CommandsPerDevice => Refusal::CommandLimit,
                Limit::CommandBytes | Limit::FairShare(SharedResource::CommandBytes) => {
                    Refusal::CommandBytesLimit
                }
                _ => Refusal::SharedResourceLimit,
            }),
            _ => None,
        }
    }

    /// The category in the connection log.
    pub fn fault(&self) -> MessageFault {
        match self {
            Self::NotAllowed => MessageFault::NotAllowed,
            Self::BadTopic => MessageFault::BadTopic,
            Self::BadProperty => MessageFault::BadProperty,
            Self::Violation(Violation::TopicAliasUnknown { .. }) => MessageFault::UnknownAlias,
            Self::Violation(_) => MessageFault::Malformed,
            Self::OverLimit { .. } | Self::NotStored(_) | Self::QueuesFull | Self::OutputFull => {
                MessageFault::OverQuota
            }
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
            Self::Violation(violation) => write!(f, "is resent, and invalid: {violation}"),
            Self::OverLimit { key, max } => write!(f, "is above {key} ({max} bytes)"),
            Self::NotStored(error) => write!(f, "cannot be stored: {error}"),
            Self::QueuesFull => f.write_str("cannot be queued: the disk of a node is full"),
            Self::OutputFull => f.write_str("cannot be queued: the backlog of an output is full"),
        }
    }
}

/// Escapes the characters that a Reason String must not contain. The text may quote a client's topic.
pub fn sendable(text: &str) -> String {
    let escape = |character: char, out: &mut String| out.extend(character.escape_default());
    plain_text::escaped(text, is_sendable_character, escape).into_owned()
}

#[cfg(test)]
mod tests;

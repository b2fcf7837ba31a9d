//! The interface through which the API publishes messages (U-P6).
//!
//! This module has no access to the message path, so the code that builds the server supplies a [`Publisher`].

use bytes::Bytes;
use futures::future::BoxFuture;
pub use rookery_engine::actors::publisher::PublishReceipt;
use rookery_engine::domain::principal::Principal;
use rookery_engine::mqtt::qos::QoS;

/// A message to publish.
#[derive(Debug, Clone)]
pub struct ApiMessage<'a> {
    /// The topic as the caller sent it, before resolution.
    pub topic: &'a str,
    pub payload: Bytes,
    /// The properties in MQTT 5 encoding.
    pub properties: Bytes,
    /// 0 or 1.
    pub qos: QoS,
    /// Whether to retain the message, if the topic is a custom topic.
    pub retain: bool,
}

impl<'a> ApiMessage<'a> {
    /// A QoS 1 message, as the Yandex-compatible API publishes it.
    pub fn new(topic: &'a str, payload: Bytes) -> Self {
        Self { topic, payload, properties: Bytes::new(), qos: QoS::AtLeastOnce, retain: false }
    }
}

/// Publishes messages with the rules of an inbound MQTT publish.
pub trait Publisher: Send + Sync {
    /// Publishes on behalf of a principal that was just looked up. The same names, permissions and storage apply as
    /// over MQTT, except that monitoring data does not change. Answers once the message is accepted, and on disk if it
    /// is stored.
    fn publish<'a>(
        &'a self,
        principal: Principal,
        message: ApiMessage<'a>,
    ) -> BoxFuture<'a, Result<PublishReceipt, PublishError>>;

    /// The maximum payload size, in bytes.
    fn payload_bytes_max(&self) -> usize;
}

/// Why a message was not accepted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PublishError {
    /// The topic is not a valid topic name: with a wildcard, a forbidden character or too many levels.
    #[error("topic: {rule} (got {topic:?})")]
    InvalidTopic {
        /// The topic as given.
        topic: String,
        /// The violated rule.
        rule: String,
    },
    /// The topic resolves to nothing, or the principal may not publish there.
    #[error("publish to topic {topic:?} not allowed")]
    NotAllowed {
        /// The topic as given.
        topic: String,
    },
    /// The payload is larger than any client may send.
    #[error("payload: must have at most {max} bytes (got {bytes})")]
    TooLarge {
        /// The payload's size.
        bytes: usize,
        /// The limit.
        max: usize,
    },
    /// The properties are larger than any client may send.
    #[error("properties: must have at most {max} bytes (got {bytes})")]
    PropertiesTooLarge {
        /// The size of the properties.
        bytes: usize,
        /// The limit.
        max: usize,
    },
    /// The registry is disabled (U-D3).
    #[error("registry {registry_id} is disabled")]
    RegistryDisabled { registry_id: String },
    /// The device that would publish is disabled.
    #[error("device {id} is disabled")]
    DeviceDisabled { id: String },
    /// The principal was deleted after the lookup.
    #[error("{id} does not exist")]
    NotFound { id: String },
    /// Storing the message would exceed a limit.
    #[error("permanent messages: {limit}")]
    StorageFull {
        /// Which limit is reached.
        limit: String,
    },
    /// The message would become a device command, but the mailbox is full.
    #[error("mailbox: {0}")]
    MailboxFull(rookery_engine::domain::catalog::Rejection),
    /// The cluster does not write the format that the message needs.
    #[error(transparent)]
    OldFormat(rookery_engine::store::StoreError),
    /// The node is overloaded. The caller can retry.
    #[error("too many messages are waiting")]
    Overloaded,
    /// The node is stopping or has no quorum. The caller can retry, possibly on another node.
    #[error("the node is not serving")]
    Unavailable,
}

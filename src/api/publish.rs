//! The entry point of the API's Publish into the message path (U-P6).
//!
//! The path itself lives in modules that this one does not see, so the code that builds the server hands in a
//! [`Publisher`].

use bytes::Bytes;
use futures::future::BoxFuture;
pub use rookery_engine::actors::publisher::PublishReceipt;
use rookery_engine::domain::principal::Principal;
use rookery_engine::mqtt::qos::QoS;

/// A message to publish.
#[derive(Debug, Clone)]
pub struct ApiMessage<'a> {
    /// The topic as the publisher names it.
    pub topic: &'a str,
    /// The payload.
    pub payload: Bytes,
    /// What comes with it, in the encoding of MQTT 5.
    pub properties: Bytes,
    /// 0 or 1.
    pub qos: QoS,
    /// Whether it is to be stored if the topic is a free one.
    pub retain: bool,
}

impl<'a> ApiMessage<'a> {
    /// A message with QoS 1, as the published API sends them.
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

    /// The largest payload that it takes, in bytes.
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
        /// The rule that it breaks.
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
        /// Its size.
        bytes: usize,
        /// The limit.
        max: usize,
    },
    /// The properties are larger than any client may send.
    #[error("properties: must have at most {max} bytes (got {bytes})")]
    PropertiesTooLarge {
        /// Their size.
        bytes: usize,
        /// The limit.
        max: usize,
    },
    /// The registry is disabled (U-D3).
    #[error("registry {registry_id} is disabled")]
    RegistryDisabled {
        /// The registry.
        registry_id: String,
    },
    /// The device that would publish is disabled.
    #[error("device {id} is disabled")]
    DeviceDisabled {
        /// Its id.
        id: String,
    },
    /// The principal was deleted meanwhile.
    #[error("{id} does not exist")]
    NotFound {
        /// Its id.
        id: String,
    },
    /// The store of permanent messages has no room for this one.
    #[error("permanent messages: {limit}")]
    StorageFull {
        /// Which limit is reached.
        limit: String,
    },
    /// It would become a command, and there is no room for that.
    #[error("mailbox: {0}")]
    MailboxFull(rookery_engine::domain::catalog::Rejection),
    /// The cluster does not write the format that the message needs.
    #[error(transparent)]
    OldFormat(rookery_engine::store::StoreError),
    /// Too much work is waiting; worth another try.
    #[error("too many messages are waiting")]
    Overloaded,
    /// The node is stopping or not part of a quorum; worth another try, perhaps elsewhere.
    #[error("the node is not serving")]
    Unavailable,
}

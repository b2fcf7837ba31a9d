//! A message in a queue.

use std::fmt::Write as _;
use std::sync::Arc;

use bytes::Bytes;
use rookery_thresholds::Threshold;

use super::envelope::{Envelope, MessageIdGenerator, MessageIdSource};
use crate::domain::id::DeviceId;
use crate::domain::timestamp::Timestamp;
use crate::mqtt::properties::Properties;
use crate::mqtt::qos::QoS;

const NANOSECONDS_PER_SECOND: u64 = 1_000_000_000;
/// See [`QueuedMessage::is_large`]. A message keeps its page in memory, which is at most about eight times this size.
const LARGE_PAYLOAD_BYTES: Threshold = Threshold::new(32 * 1024, 256);

/// One PUBLISH for a session or an output. Text fields are UTF-8 and share the buffer in which they arrived.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueuedMessage {
    /// The publish time.
    pub at: Timestamp,
    /// The canonical topic.
    pub topic: Bytes,
    /// The topic name that the subscriber sees; empty if it equals `topic`.
    pub name: Bytes,
    /// The delivery QoS. In a session's queue, only a stored message that was published with QoS 0 has QoS 0.
    pub qos: QoS,
    /// Whether the message is sent with RETAIN.
    pub retain: bool,
    /// The identifiers of the matching subscriptions, in MQTT 5 encoding.
    pub identifiers: Bytes,
    /// All other properties, in MQTT 5 encoding.
    pub properties: Bytes,
    pub payload: Bytes,
    /// Present only in the queue of an output.
    pub envelope: Option<Box<Envelope>>,
}

impl AsRef<[u8]> for QueuedMessage {
    fn as_ref(&self) -> &[u8] {
        &self.payload
    }
}

impl QueuedMessage {
    /// A message as it was published, without RETAIN.
    pub fn new(at: Timestamp, topic: Bytes, qos: QoS, properties: Bytes, payload: Bytes) -> Self {
        let name = Bytes::new();
        let identifiers = Bytes::new();
        Self { at, topic, name, qos, retain: false, identifiers, properties, payload, envelope: None }
    }

    /// Adds the envelope that outputs need.
    #[must_use]
    pub fn enveloped(
        self,
        ids: &MessageIdGenerator,
        author: MessageIdSource,
        device: Option<&DeviceId>,
    ) -> Self {
        let (at, envelope) = ids.next(author, self.at, device);
        Self { at, envelope: Some(Box::new(envelope)), ..self }
    }

    /// Adds the client ID of the publisher to the envelope.
    #[must_use]
    pub fn with_client_id(mut self, client_id: &str) -> Self {
        if let Some(envelope) = &mut self.envelope {
            envelope.client_id = client_id.into();
        }
        self
    }

    /// The message ID that outputs expose: 18 hex digits (U-I1).
    pub fn id(&self) -> String {
        // Each output makes the ID of each message, and `format!` would grow its string twice.
        let mut id = String::with_capacity(18);
        let suffix = self.envelope.as_ref().map_or(0, |it| it.suffix);
        write!(id, "{:016x}{suffix:02x}", self.at.nanoseconds).expect("a string accepts any text");
        id
    }

    /// The size that counts toward a queue's byte limit.
    pub fn bytes(&self) -> usize {
        let client_id_bytes = self.envelope.as_ref().map_or(0, |envelope| envelope.client_id.len());
        self.topic.len() + self.properties.len() + self.payload.len() + client_id_bytes
    }

    /// Whether the sessions of a node share one copy of the message, and send its payload from there.
    pub fn is_large(&self) -> bool {
        self.payload.len() >= LARGE_PAYLOAD_BYTES.get()
    }

    /// A copy that does not keep the buffer in which the message arrived.
    #[must_use]
    pub fn with_own_memory(&self) -> Self {
        let mut copy = self.clone();
        for field in
            [&mut copy.topic, &mut copy.name, &mut copy.identifiers, &mut copy.properties, &mut copy.payload]
        {
            *field = Bytes::copy_from_slice(field);
        }
        copy
    }

    /// Sets the number in the envelope, if there is one. Outputs share a message, but each numbers it by its own queue.
    pub fn numbered(mut self: Arc<Self>, number: u64) -> Arc<Self> {
        if self.envelope.is_some() {
            Arc::make_mut(&mut self).envelope.iter_mut().for_each(|it| it.place.number = number);
        }
        self
    }

    /// The topic name that the subscriber sees.
    pub fn sent_name(&self) -> &[u8] {
        if self.name.is_empty() { &self.topic } else { &self.name }
    }

    /// The canonical topic and [`Self::sent_name`] as text; `None` if either is not UTF-8.
    pub fn topic_and_name(&self) -> Option<(&str, &str)> {
        std::str::from_utf8(&self.topic).ok().zip(std::str::from_utf8(self.sent_name()).ok())
    }

    /// The time from which [`Self::properties_at`] returns `None`, if the message has an expiry interval.
    pub fn expires_at(&self) -> Option<Timestamp> {
        let expiry_s = Properties::from_checked(&self.properties).expiry_s()?;
        Some(self.at.plus_seconds(expiry_s.max(1).into()))
    }

    /// The properties with the expiry interval counted down (MQTT5-3.3.2-6); `None` if the message has expired.
    pub fn properties_at(&self, now: Timestamp) -> Option<Bytes> {
        let properties = Properties::from_checked(&self.properties);
        let Some(expiry_s) = properties.expiry_s() else { return Some(self.properties.clone()) };
        let waited_s = now.nanoseconds.saturating_sub(self.at.nanoseconds) / NANOSECONDS_PER_SECOND;
        // An interval of 0 still lets a message reach connected clients, as it does without a queue.
        let left_s = u64::from(expiry_s.max(1)).checked_sub(waited_s).filter(|left_s| *left_s > 0)?;
        Some(self.properties_with_expiry(expiry_s.min(left_s as u32)))
    }

    /// The properties with the expiry interval replaced.
    pub fn properties_with_expiry(&self, expiry_s: u32) -> Bytes {
        let mut counted = Vec::with_capacity(self.properties.len());
        Properties::from_checked(&self.properties).write_with_expiry(expiry_s, &mut counted);
        counted.into()
    }

    /// Whether both messages are variants of one publish and share its memory.
    pub fn is_form_of(&self, other: &Self) -> bool {
        let is_shared = |one: &Bytes, other: &Bytes| {
            one.len() == other.len() && (one.is_empty() || one.as_ptr() == other.as_ptr())
        };
        is_shared(&self.payload, &other.payload)
            && is_shared(&self.topic, &other.topic)
            && is_shared(&self.properties, &other.properties)
    }
}

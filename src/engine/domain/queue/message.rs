//! A message in a queue.

use bytes::Bytes;

use super::envelope::{Envelope, IdAuthor, IdMint};
use crate::domain::id::DeviceId;
use crate::domain::timestamp::Timestamp;
use crate::mqtt::properties::Properties;
use crate::mqtt::qos::QoS;

/// One PUBLISH for a session or an output. Texts are UTF-8, and share the memory in which they arrived.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueuedMessage {
    /// When it was published.
    pub at: Timestamp,
    /// The canonical topic.
    pub topic: Bytes,
    /// The name under which it is sent; empty if that is the topic.
    pub name: Bytes,
    /// The QoS with which it is sent; for a session 0 only with a stored message that was published so.
    pub qos: QoS,
    /// Whether it is sent with RETAIN.
    pub retain: bool,
    /// The identifiers of the subscriptions that it is sent for, in the encoding of MQTT 5.
    pub identifiers: Bytes,
    /// Its other properties, likewise.
    pub properties: Bytes,
    /// The payload.
    pub payload: Bytes,
    /// In the queue of an output.
    pub envelope: Option<Box<Envelope>>,
}

impl QueuedMessage {
    /// A message as it was published, without RETAIN.
    pub fn new(at: Timestamp, topic: Bytes, qos: QoS, properties: Bytes, payload: Bytes) -> Self {
        let (name, identifiers) = (Bytes::new(), Bytes::new());
        Self { at, topic, name, qos, retain: false, identifiers, properties, payload, envelope: None }
    }

    /// The same, fit for outputs too.
    #[must_use]
    pub fn enveloped(self, ids: &IdMint, author: IdAuthor, device: Option<&DeviceId>) -> Self {
        let (at, envelope) = ids.next(author, self.at, device);
        Self { at, envelope: Some(Box::new(envelope)), ..self }
    }

    /// What an output knows it by: 18 hex digits (U-I1).
    pub fn id(&self) -> String {
        format!("{:016x}{:02x}", self.at.nanoseconds, self.envelope.as_ref().map_or(0, |it| it.suffix))
    }

    /// What it counts for in the limit of a queue.
    pub fn bytes(&self) -> usize {
        self.topic.len() + self.properties.len() + self.payload.len()
    }

    /// The name under which it is sent.
    pub fn sent_name(&self) -> &[u8] {
        if self.name.is_empty() { &self.topic } else { &self.name }
    }

    /// Its properties with the expiry interval counted down (MQTT5-3.3.2-6); `None` if it has expired.
    pub fn properties_at(&self, now: Timestamp) -> Option<Bytes> {
        let properties = Properties::from_checked(&self.properties);
        let Some(expiry_s) = properties.expiry_s() else { return Some(self.properties.clone()) };
        let waited_s = now.nanoseconds.saturating_sub(self.at.nanoseconds) / 1_000_000_000;
        // An interval of 0 lets a message reach those who are connected, as it does without a queue.
        let left_s = u64::from(expiry_s.max(1)).checked_sub(waited_s).filter(|left_s| *left_s > 0)?;
        Some(self.properties_with_expiry(expiry_s.min(left_s as u32)))
    }

    /// Its properties with another expiry interval.
    pub fn properties_with_expiry(&self, expiry_s: u32) -> Bytes {
        let mut counted = Vec::with_capacity(self.properties.len());
        Properties::from_checked(&self.properties).write_with_expiry(expiry_s, &mut counted);
        counted.into()
    }

    /// Whether both are forms of one message, and share its memory.
    pub fn is_form_of(&self, other: &Self) -> bool {
        let is_shared = |one: &Bytes, other: &Bytes| {
            one.len() == other.len() && (one.is_empty() || one.as_ptr() == other.as_ptr())
        };
        is_shared(&self.payload, &other.payload)
            && is_shared(&self.topic, &other.topic)
            && is_shared(&self.properties, &other.properties)
    }
}

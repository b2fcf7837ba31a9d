//! A message in a queue.

use bytes::Bytes;

use crate::domain::timestamp::Timestamp;
use crate::mqtt::properties::Properties;
use crate::mqtt::qos::QoS;

/// One PUBLISH for a session. Texts are UTF-8, and share the memory in which they arrived.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueuedMessage {
    /// When it was published.
    pub at: Timestamp,
    /// The canonical topic.
    pub topic: Bytes,
    /// The name under which it is sent; empty if that is the topic.
    pub name: Bytes,
    /// 1, or 0 for a stored message that was published so.
    pub qos: QoS,
    /// Whether it is sent with RETAIN.
    pub retain: bool,
    /// The identifiers of the subscriptions that it is sent for, in the encoding of MQTT 5.
    pub identifiers: Bytes,
    /// Its other properties, likewise.
    pub properties: Bytes,
    /// The payload.
    pub payload: Bytes,
}

impl QueuedMessage {
    /// A message as it was published, without RETAIN. A queue sends at most QoS 1.
    pub fn new(at: Timestamp, topic: Bytes, qos: QoS, properties: Bytes, payload: Bytes) -> Self {
        let (name, identifiers, qos) = (Bytes::new(), Bytes::new(), qos.min(QoS::AtLeastOnce));
        Self { at, topic, name, qos, retain: false, identifiers, properties, payload }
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
        let mut counted = Vec::with_capacity(self.properties.len());
        properties.write_with_expiry(expiry_s.min(left_s as u32), &mut counted);
        Some(counted.into())
    }
}

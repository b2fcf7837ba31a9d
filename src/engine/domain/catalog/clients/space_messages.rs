//! The stored messages of one space, by topic. Small messages are [packed](crate::domain::packed).

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use imbl::OrdMap;
use rookery_thresholds::Threshold;
use smol_str::SmolStr;

use crate::domain::catalog::entity::{StoredMessage, StoredPublisher};
use crate::domain::id::DeviceId;
use crate::domain::packed::{Pack, PackedRow, PageTree, pack_slice, unpack_slice};
use crate::domain::timestamp::Timestamp;
use crate::mqtt::properties::Properties;
use crate::mqtt::qos::QoS;

/// A message with more bytes of payload and properties stays whole, so that its readers share the payload.
const PACKED_BYTES_MAX: Threshold = Threshold::new(512, 8);

/// The messages in string order of their topics.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(in crate::domain::catalog) struct SpaceMessages {
    /// Has every topic. The value is empty if the message is in `whole`.
    rows: PageTree,
    /// The messages that are large or have claims.
    whole: OrdMap<Arc<str>, Arc<StoredMessage>>,
}

/// What quotas and indices need from a message that is being replaced. Reading a summary does not allocate.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::domain::catalog) struct MessageSummary {
    pub(super) content_bytes: usize,
    pub(super) expires_at: Option<Timestamp>,
    pub(super) publishing_device: Option<DeviceId>,
}

impl MessageSummary {
    pub(super) fn of(message: &StoredMessage) -> Self {
        Self {
            content_bytes: content_bytes(message),
            expires_at: expiry_time(message.at, &message.properties),
            publishing_device: message.publishing_device().cloned(),
        }
    }
}

/// The bytes of a message's payload, properties and claims.
pub(super) fn content_bytes(message: &StoredMessage) -> usize {
    let labels = message.claims().into_iter().flat_map(|claims| claims.labels.iter());
    let label_bytes: usize =
        labels.map(|(key, value)| key.len() + value.as_deref().map_or(0, str::len)).sum();
    let claim_bytes = label_bytes + message.claims().map_or(0, |claims| claims.topics.bytes());
    message.payload.len() + message.properties.len() + claim_bytes
}

/// When a message that was published `at` expires, if its properties have an expiry interval.
pub(super) fn expiry_time(at: Timestamp, properties: &[u8]) -> Option<Timestamp> {
    let seconds = Properties::from_checked(properties).expiry_s()?;
    Some(at.plus_seconds(seconds.into()))
}

/// A message that is not unpacked yet.
#[derive(Clone, Copy)]
pub(in crate::domain::catalog) struct MessageRow<'a> {
    table: &'a SpaceMessages,
    row: PackedRow<'a>,
}

impl MessageRow<'_> {
    /// Uses `buffer`, so that a scan does not allocate for each topic.
    pub(super) fn topic_in<'b>(&self, buffer: &'b mut Vec<u8>) -> &'b str {
        self.row.copy_key_to(buffer);
        str::from_utf8(buffer).expect("the key is a topic")
    }

    pub(super) fn topic_ends_with(&self, ending: &str) -> bool {
        self.row.key_ends_with(ending.as_bytes())
    }

    pub(super) fn topic(&self) -> Arc<str> {
        self.topic_in(&mut Vec::new()).into()
    }

    pub(super) fn message(self) -> Arc<StoredMessage> {
        self.table.message(self.topic_in(&mut Vec::new()), self.row.value)
    }
}

impl SpaceMessages {
    pub(super) fn len(&self) -> usize {
        self.rows.len()
    }

    /// The number of messages that are not packed.
    pub(super) fn whole_count(&self) -> usize {
        self.whole.len()
    }

    pub(super) fn get(&self, topic: &str) -> Option<Arc<StoredMessage>> {
        Some(self.message(topic, self.rows.get(topic.as_bytes())?))
    }

    pub(super) fn summary(&self, topic: &str) -> Option<MessageSummary> {
        let value = self.rows.get(topic.as_bytes())?;
        if value.is_empty() {
            return Some(MessageSummary::of(&self.whole[topic]));
        }
        let PackedFields { at, publisher, properties, payload, .. } = PackedFields::read(value);
        Some(MessageSummary {
            content_bytes: payload.len() + properties.len(),
            expires_at: expiry_time(at, properties),
            publishing_device: publisher,
        })
    }

    /// The message of a topic, only if the table shares that message with its readers.
    pub(super) fn get_whole(&self, topic: &str) -> Option<&Arc<StoredMessage>> {
        self.whole.get(topic)
    }

    pub(super) fn rows_from(&self, start: Bound<&str>) -> impl Iterator<Item = MessageRow<'_>> + use<'_> {
        self.rows.rows_from(start.map(str::as_bytes)).map(|row| MessageRow { table: self, row })
    }

    pub(in crate::domain::catalog) fn messages(&self) -> impl Iterator<Item = Arc<StoredMessage>> {
        let mut buffer = Vec::new();
        self.rows_from(Bound::Unbounded).map(move |it| self.message(it.topic_in(&mut buffer), it.row.value))
    }

    /// The messages whose topics begin with `prefix`.
    pub(super) fn rows_under(&self, prefix: &str) -> impl Iterator<Item = MessageRow<'_>> {
        let mut buffer = Vec::new();
        self.rows_from(Bound::Included(prefix))
            .take_while(move |it| it.topic_in(&mut buffer).starts_with(prefix))
    }

    /// Adds a message, or replaces the one with the same topic.
    pub(in crate::domain::catalog) fn insert(&mut self, message: &Arc<StoredMessage>) {
        self.insert_with(message, || Arc::clone(message));
    }

    /// As [`Self::insert`]. Calls `shared` for the message unless it is packed.
    pub(super) fn insert_with(
        &mut self,
        message: &StoredMessage,
        shared: impl FnOnce() -> Arc<StoredMessage>,
    ) {
        let packed = pack(message);
        self.rows.insert(message.topic.as_bytes(), packed.as_deref().unwrap_or_default());
        if packed.is_none() {
            self.whole.insert(Arc::clone(&message.topic), shared());
        } else if !self.whole.is_empty() {
            self.whole.remove(&message.topic);
        }
    }

    pub(super) fn remove(&mut self, topic: &str) -> Option<Arc<StoredMessage>> {
        let message = self.get(topic)?;
        self.rows.remove(topic.as_bytes());
        self.whole.remove(topic);
        Some(message)
    }

    fn message(&self, topic: &str, value: &[u8]) -> Arc<StoredMessage> {
        if value.is_empty() { Arc::clone(&self.whole[topic]) } else { Arc::new(unpack(topic, value)) }
    }
}

/// `None` if the message must stay whole.
fn pack(message: &StoredMessage) -> Option<Vec<u8>> {
    /// Enough for the other fields of most messages.
    const FIELD_BYTES: usize = 48;
    let StoredMessage { topic: _, payload, properties, qos, index, offset, at, publisher } = message;
    let content_bytes = Some(payload.len() + properties.len()).filter(|it| *it <= PACKED_BYTES_MAX.get())?;
    let publisher = match publisher.as_deref() {
        None => None,
        Some(StoredPublisher { device, claims: None }) => Some(SmolStr::new(device.as_str())),
        Some(StoredPublisher { claims: Some(_), .. }) => return None,
    };
    let mut bytes = Vec::with_capacity(content_bytes + FIELD_BYTES);
    qos.bits().pack(&mut bytes);
    index.pack(&mut bytes);
    offset.pack(&mut bytes);
    at.pack(&mut bytes);
    publisher.pack(&mut bytes);
    pack_slice(properties, &mut bytes);
    bytes.extend_from_slice(payload);
    Some(bytes)
}

/// The fields of a packed message, in the order in which [`pack`] writes them.
struct PackedFields<'a> {
    qos: QoS,
    index: u64,
    offset: u32,
    at: Timestamp,
    publisher: Option<DeviceId>,
    properties: &'a [u8],
    payload: &'a [u8],
}

impl<'a> PackedFields<'a> {
    fn read(mut value: &'a [u8]) -> Self {
        let bytes = &mut value;
        Self {
            qos: QoS::from_bits(Pack::unpack(bytes)).expect("a QoS was packed"),
            index: Pack::unpack(bytes),
            offset: Pack::unpack(bytes),
            at: Pack::unpack(bytes),
            publisher: Option::<SmolStr>::unpack(bytes).map(DeviceId::new),
            properties: unpack_slice(bytes),
            payload: bytes,
        }
    }
}

fn unpack(topic: &str, value: &[u8]) -> StoredMessage {
    let PackedFields { qos, index, offset, at, publisher, properties, payload } = PackedFields::read(value);
    StoredMessage {
        topic: topic.into(),
        qos,
        index,
        offset,
        at,
        publisher: publisher.map(|device| Arc::new(StoredPublisher { device, claims: None })),
        properties: properties.into(),
        payload: Bytes::copy_from_slice(payload),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packed_and_whole_messages_keep_their_content_and_replace_each_other() {
        let _normal = rookery_thresholds::select_on_this_thread(false);
        let small = StoredMessage {
            topic: "site/рига/state".into(),
            payload: vec![0xff; 510].into(),
            properties: [1, 1].into(),
            qos: QoS::ExactlyOnce,
            index: 1 << 40,
            offset: 300,
            at: Timestamp::from_nanoseconds(u64::MAX),
            publisher: None,
        };
        let published = |claims| {
            let publisher = StoredPublisher { device: DeviceId::new("d".repeat(50)), claims };
            StoredMessage { publisher: Some(publisher.into()), ..small.clone() }
        };
        let large = StoredMessage { payload: vec![0; 511].into(), ..small.clone() };
        let expiring = StoredMessage {
            payload: "on".into(),
            properties: [2, 0, 0, 0, 60].into(),
            at: Timestamp::from_nanoseconds(7),
            ..small.clone()
        };
        assert!(expiring.expires_at().is_some());
        let mut table = SpaceMessages::default();
        for (message, is_whole) in [
            (small.clone(), false),
            (large, true),
            (expiring, false),
            (published(None), false),
            (published(Some(Arc::default())), true),
        ] {
            let message = Arc::new(message);
            table.insert(&message);
            assert_eq!(table.get(&message.topic).as_ref(), Some(&message));
            assert_eq!(table.summary(&message.topic), Some(MessageSummary::of(&message)));
            assert_eq!(table.get_whole(&message.topic).is_some(), is_whole);
            assert_eq!(Vec::from_iter(table.messages()), [message]);
        }
        assert!(table.remove(&small.topic).is_some());
        assert_eq!(table, SpaceMessages::default());
    }
}

//! The wire format of a *chunk*: a batch of messages from one sender to one node.
//!
//! A chunk is self-contained. Each topic is written once and numbered by its position, and the number is valid only
//! within the chunk. So a dropped chunk or the end of a node's epoch cannot make a number ambiguous, and neither side
//! keeps state between chunks except caches.
//!
//! Layout, all numbers big-endian: one byte [`VERSION`], then frames until the end, each with its tag in front:
//!
//! | Tag | Frame | Then |
//! | --- | --- | --- |
//! | 1 | the space of the topics that follow | kind (1 registry, 2 broker), length (1 byte), id |
//! | 2 | a topic; its number is the count of topics before it | length (2 bytes), canonical topic |
//! | 3, 4 | a message with QoS 0, 1 | number of its topic (2 bytes), length (4 bytes), payload |
//! | 5 | a message with properties, or with QoS 2 | number of its topic (2 bytes), QoS (1 byte), length of the properties (4 bytes), length (4 bytes), properties, payload |
//! | 6 | the QoS 2 deduplication tag of the message that follows | partition (2 bytes), queue, serial, lowest serial (8 bytes each) |
//! | 7 | a message for one member of a shared subscription | its ID (8 bytes), shard (2), index (4), generation (4), hops, QoS, RETAIN (1 each), lengths of name (2), properties (4) and payload (4), then these three |
//! | 8 | the preceding topic skips persistent sessions that connected after this Raft index | the index (8 bytes) |
//! | 9 | the spaces that follow are all that are congested on the sender | nothing |
//!
//! Frame 5 is needed only for MQTT 5 and QoS 2, frames 6 and 8 for persistent sessions, and frame 7 for shared
//! subscriptions. These features are disabled until all nodes can read their frames. Frame 9 needs format 11.
//!
//! Topics are length-prefixed, so no character in them acts as a delimiter.

use rookery_thresholds::Threshold;

use crate::actors::address::slot::OutboxSlot;
use crate::actors::message::route::{Remote, Route};
use crate::actors::message::{AssignedMessage, OutgoingMessage, OutgoingPayload, author};
use crate::domain::id::{BrokerId, IdError, RegistryId};
use crate::domain::principal::SpaceId;
use crate::domain::queue::once::PublishTag;
use crate::domain::queue::{QueueAddress, QueueId};
use crate::domain::subscription::Grant;
use crate::mqtt::properties::Properties;
use crate::mqtt::qos::QoS;

/// The first byte of a chunk. A node must read the previous release's chunks, and rejects unknown versions.
pub const VERSION: u8 = 1;

/// Size in bytes at which a chunk is sent before the end of the turn. One message may make it longer.
pub const CHUNK_BYTES: Threshold = Threshold::new(64 * 1024, 256);

/// Maximum number of topics in a chunk: their numbers have two bytes.
pub const TOPICS_MAX: usize = 1 << 16;

/// The largest payload that MQTT can carry, in bytes.
pub const PAYLOAD_BYTES_MAX: usize = 268_435_455;

const SPACE: u8 = 1;
const TOPIC: u8 = 2;
const MESSAGE_QOS_0: u8 = 3;
const MESSAGE_QOS_1: u8 = 4;
const MESSAGE: u8 = 5;
const TAG: u8 = 6;
const ASSIGNED: u8 = 7;
const LAST_ATTACHED: u8 = 8;
const CONGESTION: u8 = 9;

const REGISTRY: u8 = 1;
const BROKER: u8 = 2;

/// A chunk being written.
#[derive(Debug, Default)]
pub struct ChunkWriter {
    bytes: Vec<u8>,
    space: Option<SpaceId>,
    topics: usize,
}

impl ChunkWriter {
    /// Whether nothing was written.
    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// Bytes written.
    pub fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Whether the chunk has fewer than [`TOPICS_MAX`] topics.
    pub fn has_room_for_topic(&self) -> bool {
        self.topics < TOPICS_MAX
    }

    /// Writes a topic of `space` and returns its number. The caller has checked [`Self::has_room_for_topic`].
    ///
    /// # Panics
    /// If the topic has 65,536 bytes or more, or the ID of the space more than 255: both were bounded when they came
    /// in.
    pub fn topic(&mut self, space: &SpaceId, topic: &str) -> u16 {
        self.start();
        if self.space.as_ref() != Some(space) {
            self.space(space);
        }
        let length = u16::try_from(topic.len()).expect("a topic has fewer than 65,536 bytes");
        self.bytes.push(TOPIC);
        self.bytes.extend_from_slice(&length.to_be_bytes());
        self.bytes.extend_from_slice(topic.as_bytes());
        let number = u16::try_from(self.topics).expect("the caller has asked whether there is room");
        self.topics += 1;
        number
    }

    #[inline]
    fn space(&mut self, space: &SpaceId) {
        let kind = match space {
            SpaceId::Registry(_) => REGISTRY,
            SpaceId::Broker(_) => BROKER,
        };
        let length = u8::try_from(space.as_str().len()).expect("an id has at most 50 characters");
        self.bytes.extend_from_slice(&[SPACE, kind, length]);
        self.bytes.extend_from_slice(space.as_str().as_bytes());
        self.space = Some(space.clone());
    }

    /// Writes a report of the congested spaces, which takes the rest of the chunk.
    pub fn congestion(&mut self, spaces: &[SpaceId]) {
        self.start();
        self.bytes.push(CONGESTION);
        spaces.iter().for_each(|space| self.space(space));
    }

    /// Writes the route's topic like [`Self::topic`], followed by its `last_attached` index if it has one.
    #[inline]
    pub fn route(&mut self, route: &Route) -> u16 {
        let number = self.topic(route.space(), route.topic.as_str());
        if route.last_attached != 0 {
            self.bytes.push(LAST_ATTACHED);
            self.bytes.extend_from_slice(&route.last_attached.to_be_bytes());
        }
        number
    }

    /// As [`Self::send`], and adds the author if the node needs it.
    #[inline]
    pub fn send_to(&mut self, remote: &Remote, number: u16, message: &OutgoingMessage<'_>) {
        if remote.needs_author {
            self.send_with_author(number, message, remote.granted);
        } else {
            self.send(number, message, remote.granted);
        }
    }

    #[cold]
    #[inline(never)]
    fn send_with_author(&mut self, number: u16, message: &OutgoingMessage<'_>, granted: Grant) {
        let properties = author::prepended(message.author, message.properties);
        let properties = Properties::from_checked(&properties);
        self.send(number, &OutgoingMessage { properties, ..message.clone() }, granted);
    }

    /// Writes a message to topic `number`, with only the QoS and properties that subscribers with `granted` need.
    pub fn send(&mut self, number: u16, message: &OutgoingMessage<'_>, granted: Grant) {
        // Keep the properties of an expiring message, because expiry also applies to MQTT 3.x subscribers.
        let expires = || !message.properties.is_empty() && message.properties.expiry_s().is_some();
        let properties =
            if granted.has_properties() || expires() { message.properties } else { Properties::EMPTY };
        if let Some(tag) = message.tag {
            self.tag(tag);
        }
        self.message(number, message.qos.min(granted.qos()), properties, message.payload.bytes());
    }

    /// Writes the QoS 2 deduplication tag of the next message.
    #[cold]
    pub fn tag(&mut self, tag: &PublishTag) {
        self.start();
        self.bytes.push(TAG);
        self.bytes.extend_from_slice(&tag.publisher.partition.to_be_bytes());
        self.bytes
            .extend([tag.publisher.queue.0, tag.serial, tag.lowest].into_iter().flat_map(u64::to_be_bytes));
    }

    /// Writes a message for one member of a shared subscription.
    ///
    /// # Panics
    /// If the topic name has 65,536 bytes or more.
    pub fn assign_to_member(&mut self, assigned: &AssignedMessage<'_>, member: OutboxSlot) {
        self.start();
        let (message, payload) = (assigned.message, assigned.message.payload.bytes());
        let name_length = u16::try_from(assigned.name.len()).expect("a topic has fewer than 65,536 bytes");
        let [properties, more_properties] = message.properties.parts();
        let parts: [&[u8]; _] = [
            &[ASSIGNED],
            &assigned.group.0.to_be_bytes(),
            &member.shard.to_be_bytes(),
            &member.index.to_be_bytes(),
            &member.generation.to_be_bytes(),
            &[assigned.hops, message.qos.bits(), message.retain.into()],
            &name_length.to_be_bytes(),
            &length_of(message.properties.len()),
            &length_of(payload.len()),
            assigned.name.as_bytes(),
            properties,
            more_properties,
            payload,
        ];
        parts.iter().for_each(|part| self.bytes.extend_from_slice(part));
    }

    /// Writes a message to topic `number` of this chunk.
    ///
    /// # Panics
    /// If the payload is larger than [`PAYLOAD_BYTES_MAX`], which no MQTT packet can carry.
    pub fn message(&mut self, number: u16, qos: QoS, properties: Properties<'_>, payload: &[u8]) {
        self.start();
        let length = length_of(payload.len());
        let [high, low] = number.to_be_bytes();
        let tag = match qos {
            QoS::AtMostOnce if properties.is_empty() => MESSAGE_QOS_0,
            QoS::AtLeastOnce if properties.is_empty() => MESSAGE_QOS_1,
            _ => {
                self.bytes.extend_from_slice(&[MESSAGE, high, low, qos.bits()]);
                self.bytes.extend_from_slice(&length_of(properties.len()));
                self.bytes.extend_from_slice(&length);
                properties.parts().iter().for_each(|part| self.bytes.extend_from_slice(part));
                self.bytes.extend_from_slice(payload);
                return;
            }
        };
        self.bytes.reserve(7 + payload.len());
        self.bytes.extend_from_slice(&[tag, high, low, length[0], length[1], length[2], length[3]]);
        self.bytes.extend_from_slice(payload);
    }

    /// Returns the chunk and starts a new one. The chunk's capacity is at most twice its length, because it may be
    /// queued for a long time and the backlog limit counts only its length.
    pub fn take(&mut self) -> Vec<u8> {
        self.space = None;
        self.topics = 0;
        if self.bytes.len() < self.bytes.capacity() / 2 {
            let chunk = self.bytes.clone();
            self.bytes.clear();
            return chunk;
        }
        // Under load, the next chunk will probably be as long as this one.
        let next = Vec::with_capacity(self.bytes.len().min(CHUNK_BYTES.get()));
        std::mem::replace(&mut self.bytes, next)
    }

    /// Returns the chunk without allocating a buffer for another.
    pub fn finish(self) -> Vec<u8> {
        self.bytes
    }

    fn start(&mut self) {
        if self.bytes.is_empty() {
            self.bytes.push(VERSION);
        }
    }
}

fn length_of(bytes: usize) -> [u8; 4] {
    u32::try_from(bytes).expect("no part of a packet has 2^28 bytes").to_be_bytes()
}

/// A part of a chunk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ChunkFrame<'a> {
    /// The topics that follow are in this space.
    Space(SpaceId),
    /// An unvalidated topic. Its number is the count of topics before it.
    Topic(&'a str),
    /// A message to a topic that came before it.
    Message {
        /// The number of the topic.
        topic: u16,
        qos: QoS,
        properties: Properties<'a>,
        payload: &'a [u8],
    },
    /// Messages to the preceding topic skip persistent sessions that connected after this Raft index.
    LastAttached(u64),
    /// The spaces that follow are all that are congested on the sender.
    Congestion,
    /// The QoS 2 deduplication tag of the message in the next frame.
    Tag(PublishTag),
    /// A message for one member of a shared subscription. Decode it with [`AssignedFrame::read`].
    Assigned(AssignedFrame<'a>),
}

/// An encoded message for one member of a shared subscription. Decoded on demand, so that [`ChunkFrame`] stays small.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AssignedFrame<'a>(&'a [u8]);

impl AssignedFrame<'_> {
    /// Calls `take` with the decoded message and the member's slot.
    pub fn read(&self, take: impl FnOnce(&AssignedMessage<'_>, OutboxSlot)) {
        let mut reader = ChunkReader { rest: self.0, has_space: false, topics: 0 };
        reader.assigned(take).expect("it was read when the frame was found");
    }
}

/// Why a chunk cannot be decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ChunkError {
    /// Not a version that this node reads.
    #[error("unknown version {0}")]
    Version(u8),
    #[error("it ends within a frame")]
    Truncated,
    #[error("unknown frame {0}")]
    UnknownFrame(u8),
    #[error("unknown kind of space {0}")]
    UnknownSpaceKind(u8),
    #[error("id of a space: {0}")]
    SpaceId(#[from] IdError),
    #[error("a text is not UTF-8")]
    Text,
    /// A topic came before any space.
    #[error("a topic comes before its space")]
    NoSpace,
    #[error("more than {TOPICS_MAX} topics")]
    TooManyTopics,
    /// A message names a topic that did not come before it.
    #[error("message to topic {number} of {topics}")]
    UnknownTopic {
        number: u16,
        /// The number of topics before the message.
        topics: usize,
    },
    #[error("unknown QoS {0}")]
    UnknownQos(u8),
    /// A payload is longer than MQTT allows.
    #[error("payload of {0} bytes")]
    PayloadTooLarge(usize),
}

/// Reads a chunk. Yields frames until the end or the first error, and nothing after an error.
#[derive(Debug)]
pub struct ChunkReader<'a> {
    rest: &'a [u8],
    has_space: bool,
    topics: usize,
}

impl<'a> ChunkReader<'a> {
    /// A reader of `chunk`.
    ///
    /// # Errors
    /// [`ChunkError::Version`], or [`ChunkError::Truncated`] if there is not even a version.
    pub fn new(chunk: &'a [u8]) -> Result<Self, ChunkError> {
        match chunk.split_first() {
            Some((&VERSION, rest)) => Ok(Self { rest, has_space: false, topics: 0 }),
            Some((version, _)) => Err(ChunkError::Version(*version)),
            None => Err(ChunkError::Truncated),
        }
    }

    fn take(&mut self, bytes: usize) -> Result<&'a [u8], ChunkError> {
        let (taken, rest) = self.rest.split_at_checked(bytes).ok_or(ChunkError::Truncated)?;
        self.rest = rest;
        Ok(taken)
    }

    fn number<const BYTES: usize>(&mut self) -> Result<[u8; BYTES], ChunkError> {
        let (taken, rest) = self.rest.split_first_chunk().ok_or(ChunkError::Truncated)?;
        self.rest = rest;
        Ok(*taken)
    }

    fn text(&mut self, bytes: usize) -> Result<&'a str, ChunkError> {
        std::str::from_utf8(self.take(bytes)?).map_err(|_| ChunkError::Text)
    }

    #[inline(always)]
    fn frame(&mut self) -> Result<ChunkFrame<'a>, ChunkError> {
        let [tag] = self.number()?;
        match tag {
            SPACE => self.space(),
            TOPIC => self.topic(),
            MESSAGE_QOS_0 => self.message(Some(QoS::AtMostOnce)),
            MESSAGE_QOS_1 => self.message(Some(QoS::AtLeastOnce)),
            MESSAGE => self.message(None),
            _ => self.rare_frame(tag),
        }
    }

    #[inline(never)]
    fn rare_frame(&mut self, tag: u8) -> Result<ChunkFrame<'a>, ChunkError> {
        match tag {
            TAG => {
                let partition = u16::from_be_bytes(self.number()?);
                let mut number = || self.number().map(u64::from_be_bytes);
                let publisher = QueueAddress { partition, queue: QueueId(number()?) };
                Ok(ChunkFrame::Tag(PublishTag { publisher, serial: number()?, lowest: number()? }))
            }
            LAST_ATTACHED => Ok(ChunkFrame::LastAttached(u64::from_be_bytes(self.number()?))),
            CONGESTION => Ok(ChunkFrame::Congestion),
            ASSIGNED => {
                let all = self.rest;
                self.assigned(|_, _| {})?;
                Ok(ChunkFrame::Assigned(AssignedFrame(&all[..all.len() - self.rest.len()])))
            }
            _ => Err(ChunkError::UnknownFrame(tag)),
        }
    }

    fn assigned(&mut self, take: impl FnOnce(&AssignedMessage<'_>, OutboxSlot)) -> Result<(), ChunkError> {
        let (group, shard) =
            (QueueId(u64::from_be_bytes(self.number()?)), u16::from_be_bytes(self.number()?));
        let (index, generation) = (u32::from_be_bytes(self.number()?), u32::from_be_bytes(self.number()?));
        let [hops, bits, retain] = self.number()?;
        let qos = QoS::from_bits(bits).ok_or(ChunkError::UnknownQos(bits))?;
        let lengths = (u16::from_be_bytes(self.number()?), self.length()?, self.length()?);
        let (name, properties) =
            (self.text(lengths.0.into())?, Properties::from_checked(self.take(lengths.1)?));
        // There is only one receiver, so even a large payload is copied just once.
        let payload = OutgoingPayload::Copied(self.take(lengths.2)?);
        let message =
            OutgoingMessage { payload, retain: retain != 0, ..OutgoingMessage::new(&[], properties, qos) };
        take(
            &AssignedMessage { group, hops, name, message: &message },
            OutboxSlot { shard, index, generation },
        );
        Ok(())
    }

    fn space(&mut self) -> Result<ChunkFrame<'a>, ChunkError> {
        let [kind, length] = self.number()?;
        let id = self.text(usize::from(length))?;
        let space = match kind {
            REGISTRY => SpaceId::Registry(RegistryId::parse(id)?),
            BROKER => SpaceId::Broker(BrokerId::parse(id)?),
            _ => return Err(ChunkError::UnknownSpaceKind(kind)),
        };
        self.has_space = true;
        Ok(ChunkFrame::Space(space))
    }

    fn topic(&mut self) -> Result<ChunkFrame<'a>, ChunkError> {
        if !self.has_space {
            return Err(ChunkError::NoSpace);
        }
        if self.topics == TOPICS_MAX {
            return Err(ChunkError::TooManyTopics);
        }
        let length = u16::from_be_bytes(self.number()?);
        let topic = self.text(usize::from(length))?;
        self.topics += 1;
        Ok(ChunkFrame::Topic(topic))
    }

    /// Reads a message. If `qos` is `None`, the QoS and the properties are in the frame.
    #[inline(always)]
    fn message(&mut self, qos: Option<QoS>) -> Result<ChunkFrame<'a>, ChunkError> {
        let topic = u16::from_be_bytes(self.number()?);
        if usize::from(topic) >= self.topics {
            return Err(ChunkError::UnknownTopic { number: topic, topics: self.topics });
        }
        let (qos, properties_length) = match qos {
            Some(qos) => (qos, 0),
            None => {
                let [bits] = self.number()?;
                (QoS::from_bits(bits).ok_or(ChunkError::UnknownQos(bits))?, self.length()?)
            }
        };
        let length = self.length()?;
        // The publisher's node has validated the properties.
        let properties = Properties::from_checked(self.take(properties_length)?);
        Ok(ChunkFrame::Message { topic, qos, properties, payload: self.take(length)? })
    }

    fn length(&mut self) -> Result<usize, ChunkError> {
        let length = usize::try_from(u32::from_be_bytes(self.number()?)).unwrap_or(usize::MAX);
        if length > PAYLOAD_BYTES_MAX { Err(ChunkError::PayloadTooLarge(length)) } else { Ok(length) }
    }
}

impl<'a> Iterator for ChunkReader<'a> {
    type Item = Result<ChunkFrame<'a>, ChunkError>;

    // Inlined, along with the message decoder: the calls would cost 7% of the instructions per forwarded message.
    #[inline(always)]
    fn next(&mut self) -> Option<Self::Item> {
        if self.rest.is_empty() {
            return None;
        }
        let frame = self.frame();
        if frame.is_err() {
            self.rest = &[];
        }
        Some(frame)
    }
}

#[cfg(test)]
#[path = "wire_tests.rs"]
mod tests;

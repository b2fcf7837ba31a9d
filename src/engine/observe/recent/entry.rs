//! The messages and gaps of a device's list.

use crate::domain::timestamp::Timestamp;
use crate::mqtt::packet::outline::PublishOutline;
use crate::mqtt::qos::QoS;

/// How many messages are kept in each direction.
pub const MESSAGES_MAX: usize = 20;
/// Older messages are neither shown nor kept.
pub const AGE_MAX_S: u64 = 7 * 24 * 3600;
/// Longer fields are truncated.
pub const TOPIC_BYTES_MAX: usize = 256;
pub const PAYLOAD_BYTES_MAX: usize = 1024;
pub const REJECTION_BYTES_MAX: usize = 200;

/// The time of the oldest message that is shown at `now`.
pub fn oldest_shown(now: Timestamp) -> Timestamp {
    Timestamp::from_nanoseconds(now.nanoseconds.saturating_sub(AGE_MAX_S * 1_000_000_000))
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MessageDirection {
    /// From the device.
    In,
    /// To the device.
    Out,
}

impl MessageDirection {
    pub const BOTH: [Self; 2] = [Self::In, Self::Out];

    /// The name in the API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::In => "in",
            Self::Out => "out",
        }
    }
}

/// How a message has reached or left the node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum MessageVia {
    /// The device's own connection.
    #[default]
    Connection,
    /// A `child` output has published the message as the device.
    Gateway,
    Api,
}

impl MessageVia {
    pub const ALL: [Self; 3] = [Self::Connection, Self::Gateway, Self::Api];

    /// The name in the API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Connection => "",
            Self::Gateway => "gateway",
            Self::Api => "api",
        }
    }
}

/// A message. Truncation may split a character of its texts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RecentMessage<'a> {
    pub at: Timestamp,
    pub qos: QoS,
    pub retain: bool,
    pub via: MessageVia,
    pub topic: &'a [u8],
    pub payload: &'a [u8],
    /// The size of the whole payload.
    pub payload_bytes: u32,
    /// Empty for an accepted message.
    pub rejection: &'a [u8],
}

impl<'a> From<PublishOutline<'a>> for RecentMessage<'a> {
    #[inline(always)]
    fn from(PublishOutline { qos, retain, topic, payload, payload_bytes }: PublishOutline<'a>) -> Self {
        Self { qos, retain, topic, payload, payload_bytes: payload_bytes as u32, ..Self::default() }
    }
}

impl RecentMessage<'_> {
    /// The message with fields no longer than their limits.
    #[inline(always)]
    pub(super) fn truncated(self) -> Self {
        Self {
            topic: prefix(self.topic, TOPIC_BYTES_MAX),
            payload: prefix(self.payload, PAYLOAD_BYTES_MAX),
            rejection: prefix(self.rejection, REJECTION_BYTES_MAX),
            ..self
        }
    }

    /// The message with at most `room` bytes in its fields. The payload gives way first.
    pub(super) fn cut_to(self, room: usize) -> Self {
        let topic = prefix(self.topic, room - self.rejection.len().min(room / 2));
        let rejection = prefix(self.rejection, room - topic.len());
        Self { topic, rejection, payload: prefix(self.payload, room - topic.len() - rejection.len()), ..self }
    }

    #[inline(always)]
    pub(super) fn field_bytes(&self) -> usize {
        self.topic.len() + self.payload.len() + self.rejection.len()
    }
}

#[inline(always)]
fn prefix(bytes: &[u8], length_max: usize) -> &[u8] {
    &bytes[..bytes.len().min(length_max)]
}

/// Why messages may be missing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GapCause {
    /// Messages of a flood were only counted.
    Rate,
    /// Messages were dropped or skipped for lack of room.
    Memory,
    /// The node has crashed, or was restored.
    Restart,
    /// The node has not answered.
    Unreachable,
    /// The registry kept nothing, or has erased its lists.
    Off,
}

impl GapCause {
    pub const ALL: [Self; 5] = [Self::Rate, Self::Memory, Self::Restart, Self::Unreachable, Self::Off];

    /// The name in the API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Rate => "rate",
            Self::Memory => "memory",
            Self::Restart => "restart",
            Self::Unreachable => "unreachable",
            Self::Off => "off",
        }
    }
}

/// Messages up to `until` may be missing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecentGap {
    pub cause: GapCause,
    pub until: Timestamp,
    /// The number of skipped messages, for [`GapCause::Rate`].
    pub count: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RecentEntry<'a> {
    Message(RecentMessage<'a>),
    Gap(RecentGap),
}

impl RecentEntry<'_> {
    /// A gap without a count, unless `until` is 0.
    pub fn gap(cause: GapCause, until: Timestamp) -> Option<Self> {
        (until != Timestamp::default()).then_some(Self::Gap(RecentGap { cause, until, count: 0 }))
    }

    pub fn time(&self) -> Timestamp {
        match self {
            Self::Message(message) => message.at,
            Self::Gap(gap) => gap.until,
        }
    }
}

/// Merges sequences by time. Each keeps its own order, even if its node's clock has gone back.
pub fn merge_by_time<T>(sequences: Vec<Vec<T>>, time: impl Fn(&T) -> Timestamp) -> Vec<T> {
    let mut rests: Vec<_> = sequences.into_iter().map(Vec::into_iter).collect();
    let next = || {
        let unfinished = rests.iter_mut().filter(|rest| !rest.as_slice().is_empty());
        unfinished.min_by_key(|rest| time(&rest.as_slice()[0]))?.next()
    };
    std::iter::from_fn(next).collect()
}

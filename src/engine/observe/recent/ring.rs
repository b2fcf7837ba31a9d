//! A byte ring with a device's last messages in one direction.
//!
//! A record is a header, followed by the topic, the payload and the rejection. It is never split: if it does not fit
//! behind the newest one, it starts at the beginning of the buffer.

use super::entry::{
    GapCause, MESSAGES_MAX, MessageVia, RecentEntry, RecentGap, RecentMessage, merge_by_time,
};
use crate::domain::timestamp::Timestamp;
use crate::mqtt::qos::QoS;

/// The smallest buffer. Capacities are powers of two.
pub const RING_BYTES_MIN: usize = 128;
/// Holds [`MESSAGES_MAX`] of the largest records, wherever they start.
pub const RING_BYTES_MAX: usize = 32 * 1024;

/// The offsets of the header's fields. The first is the size of the record.
const TOPIC_LENGTH: usize = 2;
const REJECTION_LENGTH: usize = 4;
const QOS: usize = 5;
const RETAIN: usize = 6;
const VIA: usize = 7;
const AT: usize = 8;
const PAYLOAD_BYTES: usize = 16;
/// How many messages were skipped before this one, and how long before it the last of them was.
const SKIPPED: usize = 20;
const SKIPPED_AGE: usize = 24;
const HEADER_BYTES: usize = 28;

/// [`SKIPPED_AGE`] counts units of 2^20 ns, about a millisecond.
const AGE_SHIFT: u32 = 20;

#[derive(Debug, Clone, Default)]
pub struct MessageRing {
    bytes: Box<[u8]>,
    /// The start of the oldest record, and the end of the newest.
    start: u16,
    end: u16,
    /// If the newest records start over at the beginning, the end of the older ones. Otherwise 0.
    wrap: u16,
    count: u8,
    /// The messages that were skipped after the newest record, and the time of the last.
    skipped: u32,
    skipped_at: Timestamp,
    /// The time of the last message that was lost for lack of room.
    lost_until: Timestamp,
}

fn field<const BYTES: usize>(record: &[u8], offset: usize) -> [u8; BYTES] {
    *record[offset..].first_chunk().expect("a record starts with a whole header")
}

/// The size of a message's record.
pub(super) fn record_bytes(message: &RecentMessage<'_>) -> usize {
    HEADER_BYTES + message.field_bytes()
}

impl MessageRing {
    /// A ring with the newest of `entries` that fit into `capacity` bytes.
    pub(super) fn filled<'a>(capacity: usize, entries: impl IntoIterator<Item = RecentEntry<'a>>) -> Self {
        let mut ring = Self { bytes: vec![0; capacity].into(), ..Self::default() };
        for entry in entries {
            match entry {
                RecentEntry::Message(message) => ring.overwrite(&message.truncated()),
                RecentEntry::Gap(RecentGap { cause: GapCause::Rate, until, count }) => {
                    ring.skip(count, if ring.skipped > 0 { until.max(ring.skipped_at) } else { until });
                }
                RecentEntry::Gap(gap) => ring.note_loss(gap.until),
            }
        }
        ring
    }

    /// The capacity that the newest [`MESSAGES_MAX`] of `entries` need.
    pub(super) fn capacity_for(entries: &[RecentEntry<'_>]) -> usize {
        let sizes = entries.iter().rev().filter_map(|entry| match entry {
            RecentEntry::Message(message) => Some(record_bytes(&message.truncated())),
            RecentEntry::Gap(_) => None,
        });
        match sizes.take(MESSAGES_MAX).sum::<usize>() {
            0 => 0,
            bytes => bytes.next_power_of_two().max(RING_BYTES_MIN),
        }
    }

    /// The entries of two rings in the order of time, without the messages that precede the last [`MESSAGES_MAX`].
    pub(super) fn merged<'a>(&'a self, other: &'a Self) -> Vec<RecentEntry<'a>> {
        let mut entries =
            merge_by_time(vec![self.entries().collect(), other.entries().collect()], RecentEntry::time);
        let mut surplus = (usize::from(self.count) + usize::from(other.count)).saturating_sub(MESSAGES_MAX);
        entries.retain(|entry| {
            let is_dropped = surplus > 0 && matches!(entry, RecentEntry::Message(_));
            surplus -= usize::from(is_dropped);
            !is_dropped
        });
        entries
    }

    pub fn capacity(&self) -> usize {
        self.bytes.len()
    }

    /// The size of all records.
    pub(super) fn used_bytes(&self) -> usize {
        usize::from(self.wrap) + usize::from(self.end) - usize::from(self.start)
    }

    /// Whether the ring has neither messages nor gaps.
    pub(super) fn is_blank(&self) -> bool {
        self.count == 0 && self.skipped == 0 && self.lost_until == Timestamp::default()
    }

    /// Counts messages that are not recorded.
    #[inline]
    pub(super) fn skip(&mut self, count: u32, at: Timestamp) {
        self.skipped = self.skipped.saturating_add(count);
        self.skipped_at = at;
    }

    /// Counts one more message at the time of the last skipped one, unless a record has followed that.
    #[inline]
    pub(super) fn skip_another(&mut self) -> bool {
        let is_skipping = self.skipped > 0;
        if is_skipping {
            self.skipped = self.skipped.saturating_add(1);
        }
        is_skipping
    }

    pub(super) fn note_loss(&mut self, until: Timestamp) {
        self.lost_until = self.lost_until.max(until);
    }

    /// Adds a truncated message, unless that would displace one of the last [`MESSAGES_MAX`].
    #[inline(always)]
    pub(super) fn try_push(&mut self, message: &RecentMessage<'_>) -> bool {
        if usize::from(self.count) == MESSAGES_MAX {
            self.pop();
        }
        let size = record_bytes(message);
        let limit = if self.wrap == 0 { self.bytes.len() } else { usize::from(self.start) };
        if usize::from(self.end) + size > limit {
            if self.wrap != 0 || size > usize::from(self.start) {
                return false;
            }
            self.wrap = std::mem::take(&mut self.end);
        }
        self.write(message, size);
        true
    }

    /// Adds a truncated message in place of the oldest ones. It is cut if it exceeds the whole ring.
    pub(super) fn overwrite(&mut self, message: &RecentMessage<'_>) {
        let Some(room) = self.capacity().checked_sub(HEADER_BYTES) else {
            self.skipped = 0;
            return self.note_loss(message.at);
        };
        let message = if message.field_bytes() > room { message.cut_to(room) } else { *message };
        while !self.try_push(&message) {
            let oldest_at = u64::from_le_bytes(field(&self.bytes, usize::from(self.start) + AT));
            self.note_loss(Timestamp::from_nanoseconds(oldest_at));
            self.pop();
        }
    }

    #[inline(always)]
    fn write(&mut self, message: &RecentMessage<'_>, size: usize) {
        let record = &mut self.bytes[usize::from(self.end)..][..size];
        let (header, fields) = record.split_at_mut(HEADER_BYTES);
        header[..TOPIC_LENGTH].copy_from_slice(&(size as u16).to_le_bytes());
        header[TOPIC_LENGTH..REJECTION_LENGTH].copy_from_slice(&(message.topic.len() as u16).to_le_bytes());
        header[REJECTION_LENGTH] = message.rejection.len() as u8;
        header[QOS] = message.qos as u8;
        header[RETAIN] = message.retain.into();
        header[VIA] = message.via as u8;
        header[AT..PAYLOAD_BYTES].copy_from_slice(&message.at.nanoseconds.to_le_bytes());
        header[PAYLOAD_BYTES..SKIPPED].copy_from_slice(&message.payload_bytes.to_le_bytes());
        header[SKIPPED..SKIPPED_AGE].copy_from_slice(&self.skipped.to_le_bytes());
        if self.skipped > 0 {
            let age = message.at.nanoseconds.saturating_sub(self.skipped_at.nanoseconds) >> AGE_SHIFT;
            header[SKIPPED_AGE..].copy_from_slice(&u32::try_from(age).unwrap_or(u32::MAX).to_le_bytes());
            self.skipped = 0;
        }
        self.end += size as u16;
        self.count += 1;
        let (topic, fields) = fields.split_at_mut(message.topic.len());
        let (payload, rejection) = fields.split_at_mut(message.payload.len());
        topic.copy_from_slice(message.topic);
        payload.copy_from_slice(message.payload);
        if !message.rejection.is_empty() {
            rejection.copy_from_slice(message.rejection);
        }
    }

    #[inline(always)]
    fn pop(&mut self) {
        let start = usize::from(self.start);
        self.start += u16::from_le_bytes([self.bytes[start], self.bytes[start + 1]]);
        self.count -= 1;
        if self.count == 0 {
            (self.start, self.end, self.wrap) = (0, 0, 0);
        } else if self.start == self.wrap {
            (self.start, self.wrap) = (0, 0);
        }
    }

    fn records(&self) -> impl Iterator<Item = &[u8]> {
        let mut start = usize::from(self.start);
        (0..self.count).map(move |_| {
            let record = &self.bytes[start..][..usize::from(u16::from_le_bytes(field(&self.bytes, start)))];
            start += record.len();
            if start == usize::from(self.wrap) {
                start = 0;
            }
            record
        })
    }

    /// The time of the newest message.
    pub(super) fn newest_at(&self) -> Option<Timestamp> {
        self.records().last().map(|record| Timestamp::from_nanoseconds(u64::from_le_bytes(field(record, AT))))
    }

    /// The messages, oldest first, with the gaps of the flood in their places. The gap for lack of room comes last,
    /// because it may end after the newest message.
    pub fn entries(&self) -> impl Iterator<Item = RecentEntry<'_>> {
        let recorded = self.records().flat_map(|record| {
            let message = decode(record);
            let age = u64::from(u32::from_le_bytes(field(record, SKIPPED_AGE))) << AGE_SHIFT;
            let until = Timestamp::from_nanoseconds(message.at.nanoseconds.saturating_sub(age.max(1)));
            let gap = flood(u32::from_le_bytes(field(record, SKIPPED)), until);
            gap.into_iter().chain([RecentEntry::Message(message)])
        });
        recorded
            .chain(flood(self.skipped, self.skipped_at))
            .chain(RecentEntry::gap(GapCause::Memory, self.lost_until))
    }
}

fn flood<'a>(count: u32, until: Timestamp) -> Option<RecentEntry<'a>> {
    (count > 0).then_some(RecentEntry::Gap(RecentGap { cause: GapCause::Rate, until, count }))
}

fn decode(record: &[u8]) -> RecentMessage<'_> {
    let (topic, rest) =
        record[HEADER_BYTES..].split_at(u16::from_le_bytes(field(record, TOPIC_LENGTH)).into());
    let (payload, rejection) = rest.split_at(rest.len() - usize::from(record[REJECTION_LENGTH]));
    RecentMessage {
        at: Timestamp::from_nanoseconds(u64::from_le_bytes(field(record, AT))),
        qos: QoS::from_bits(record[QOS]).unwrap_or_default(),
        retain: record[RETAIN] != 0,
        via: MessageVia::ALL[usize::from(record[VIA])],
        topic,
        payload,
        payload_bytes: u32::from_le_bytes(field(record, PAYLOAD_BYTES)),
        rejection,
    }
}

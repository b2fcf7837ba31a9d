//! The commands of a partition. No command can fail or has a result.

use std::ops::Range;
use std::sync::Arc;

use smol_str::SmolStr;

use super::ledger::DropReason;
use super::message::QueuedMessage;
use super::once::PublishTag;
use super::{QueueId, QueuePosition};
use crate::domain::stamp::Stamp;
use crate::domain::timestamp::Timestamp;
use crate::mqtt::qos::QoS;

/// Commands that are applied atomically.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct QueueBatch {
    /// The position of the proposer's catalog. A catalog that has reached this stamp knows the owners of the queues.
    pub stamp: Stamp,
    /// The commands, in the order in which they are applied.
    pub commands: Vec<QueueCommand>,
}

impl QueueBatch {
    /// Copies each message for an output that is only a small part of the batch's `encoded_bytes`. Outputs can then
    /// hold the leader's messages for any time, without keeping the rest of the batch in memory.
    pub fn detach_output_messages(&mut self, encoded_bytes: usize) {
        for command in &mut self.commands {
            if let QueueCommand::Append(_, message) | QueueCommand::Transfer(Transfer { message, .. }) =
                command
                && message.envelope.is_some()
                && encoded_bytes > 2 * message.bytes()
            {
                *message = Arc::new(message.with_own_memory());
            }
        }
    }
}

/// One state transition of a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum QueueCommand {
    /// Appends a message to these queues, creating any queue that does not exist.
    Append(Vec<QueueId>, Arc<QueuedMessage>),
    /// The next N commands append one QoS 2 message. They are skipped if the partition has already seen the tag.
    Once(PublishTag, u32),
    /// Moves a message from one queue to another, unless the message has already left the first queue.
    Transfer(Transfer),
    /// Changes one queue.
    Change(QueueId, QueueChange),
    /// Ends the epochs of a node before this stamp: their connections are detached, and late appends are ignored.
    Fence(u32, Stamp),
    /// The partition has consumed the spool up to this stamp.
    Taken(Stamp),
    /// All further messages for outputs get this term. From format 4 on.
    BeginTerm(u64),
    /// Switches the partition to format 4: each queue gets a ledger when it next changes. Replicas are upgraded at
    /// different log positions, so only a command can make them switch at the same one.
    BeginLedgers,
    /// From here on, checkpoints may store a message once for several outputs. From format 11 on.
    BeginOutputSharing,
}

/// Moves a message into or out of a dead-letter queue, or to the end of its own queue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Transfer {
    /// The source queue.
    pub from: QueueId,
    /// The position of the message in the source queue.
    pub place: Range<QueuePosition>,
    /// The destination queue.
    pub to: QueueId,
    /// The message to append. The command carries the message because applying a command never reads the disk.
    pub message: Arc<QueuedMessage>,
}

/// The approximate encoded size of the appends in `commands`. Consecutive variants of one message share a payload,
/// which is counted once.
pub fn appended_bytes(commands: &[QueueCommand]) -> usize {
    let mut before: Option<&QueuedMessage> = None;
    let bytes = commands.iter().map(|command| {
        let QueueCommand::Append(queues, message) = command else { return 0 };
        let is_same = before.replace(message).is_some_and(|before| message.is_form_of(before));
        size_of::<QueueId>() * queues.len() + if is_same { message.name.len() } else { message.bytes() }
    });
    bytes.sum()
}

/// A change to one queue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum QueueChange {
    /// A connection starts to consume the queue. Ignored if a newer connection has attached.
    Attach {
        /// When the connection was opened.
        connection: Stamp,
        /// The node that serves the connection.
        node: u32,
    },
    /// A connection has ended.
    Detach {
        /// When the connection was opened.
        connection: Stamp,
        /// The number of the first message that was not sent to the connection.
        sent: u64,
    },
    /// The client has completed all messages before a position.
    Progress(NewHead),
    /// The client has answered individual messages, which stay until [`Self::Progress`] passes them.
    Receipt {
        /// Messages answered with PUBACK or PUBCOMP.
        acknowledged: Vec<Range<QueuePosition>>,
        /// Messages answered with PUBREC.
        received: Vec<Range<QueuePosition>>,
    },
    /// Members of a shared subscription, or an output, have acknowledged these messages, none of which is older than
    /// this time.
    Acknowledge(Vec<Range<QueuePosition>>, Timestamp),
    /// The client is about to publish with QoS 2. Ignored if a newer connection may have read the serials.
    Receive {
        /// When the client's connection was opened.
        connection: Stamp,
        /// The serial of the first identifier. The other identifiers get consecutive serials.
        first_serial: u64,
        identifiers: Vec<u16>,
    },
    /// These packet identifiers are free again. Ignored if a newer connection has attached.
    Release {
        /// When the connection was opened.
        connection: Stamp,
        identifiers: Vec<u16>,
    },
    /// Records which message the client has published with a serial. From format 4 on.
    Fingerprint {
        /// The packet identifier. The command is ignored if the identifier has another serial by now.
        identifier: u16,
        serial: u64,
        /// A hash of the topic and the payload.
        fingerprint: u64,
    },
    /// Drops the messages before a position, in format 3. The timestamp is the time of the drop.
    Trim(NewHead, TrimReason, Timestamp),
    /// Drops messages anywhere in the queue. From format 4 on.
    Discard(Box<Discard>),
    /// Adds to [`super::ledger::DropHistory::missed`]. From format 4 on.
    AddMissed(Vec<Arc<QueuedMessage>>),
    /// Removes missed values, which are queued again or outdated. From format 4 on.
    RemoveMissed(Vec<Arc<QueuedMessage>>),
    /// Counts a message that a full output has missed at this time. From format 11 on.
    Overflow(Timestamp),
    /// Deletes the queue, because its owner no longer exists.
    Drop,
    /// Records that subscriptions still need stored messages. Replaces any earlier backfill of these filters.
    Backfill(Backfill),
    /// The subscriptions have received all their stored messages.
    EndBackfill(Backfill),
}

/// The new head of a queue. Ignored if the head is already past this position.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NewHead {
    /// The position of the new head.
    pub position: QueuePosition,
    /// The publish time of the message at `position` or, if that is unknown, of the preceding message.
    pub oldest_at: Timestamp,
}

/// Messages to drop for one reason. Messages that have already left the queue are ignored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Discard {
    pub ranges: Vec<Range<QueuePosition>>,
    /// The subset of `ranges` for which a client may be waiting for a PUBREL.
    pub exactly_once: Vec<Range<QueuePosition>>,
    /// Why the messages are dropped.
    pub reason: DropReason,
    /// The time of the drop.
    pub at: Timestamp,
    /// A lower bound for the publish time of the new head, if the head moves.
    pub oldest_at: Timestamp,
}

/// Appends a range, or extends the last one if they touch.
pub(super) fn push_range(ranges: &mut Vec<Range<QueuePosition>>, range: Range<QueuePosition>) {
    match ranges.last_mut().filter(|last| last.end == range.start) {
        Some(last) => last.end = range.end,
        None => ranges.push(range),
    }
}

impl Discard {
    /// A drop without any messages yet.
    pub fn new(reason: DropReason, at: Timestamp) -> Self {
        Self { ranges: Vec::new(), exactly_once: Vec::new(), reason, at, oldest_at: Timestamp::default() }
    }

    /// Drops all messages before `head`, whose QoS is unknown.
    pub(super) fn before(head: NewHead, reason: DropReason, at: Timestamp) -> Self {
        let mut discard = Self { oldest_at: head.oldest_at, ..Self::new(reason, at) };
        discard.add(QueuePosition::default()..head.position, QoS::ExactlyOnce);
        discard
    }

    /// The drop for `reason` in a list, which is added if necessary.
    pub(super) fn find_or_add(list: &mut Vec<Self>, reason: DropReason, at: Timestamp) -> &mut Self {
        let index = list.iter().position(|discard| discard.reason == reason).unwrap_or(list.len());
        if index == list.len() {
            list.push(Self::new(reason, at));
        }
        &mut list[index]
    }

    /// Adds messages that may have been sent with `qos`.
    pub fn add(&mut self, range: Range<QueuePosition>, qos: QoS) {
        if qos == QoS::ExactlyOnce {
            push_range(&mut self.exactly_once, range.clone());
        }
        push_range(&mut self.ranges, range);
    }
}

impl From<Discard> for QueueChange {
    fn from(discard: Discard) -> Self {
        Self::Discard(Box::new(discard))
    }
}

/// The drop reasons of format 3.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TrimReason {
    /// The queue exceeds its message or byte limit.
    Full,
    /// The messages exceed the age limit.
    Age,
    /// An operator has purged the queue.
    Purged,
}

/// The progress of delivering stored (retained) messages to new subscriptions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Backfill {
    /// The filters as the client sent them.
    pub filters: Vec<SmolStr>,
    /// The catalog entry, and the command in that entry, that created the subscriptions. Messages stored later arrive
    /// through the spool.
    pub since: (u64, u32),
    /// The last topic that was scanned; empty at the start.
    pub after: SmolStr,
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::domain::queue::envelope::{MessageIdGenerator, MessageIdSource};

    #[test]
    fn a_message_for_an_output_keeps_at_most_twice_its_size_in_memory() {
        let encoded = Bytes::from(vec![7; 1000]);
        for (payload_bytes, is_for_output, is_copied) in
            [(10, true, true), (499, true, true), (500, true, false), (10, false, false)]
        {
            let payload = encoded.slice(..payload_bytes);
            let mut message = QueuedMessage::new(
                Timestamp::default(),
                Bytes::new(),
                QoS::AtLeastOnce,
                Bytes::new(),
                payload,
            );
            if is_for_output {
                message = message.enveloped(&MessageIdGenerator::default(), MessageIdSource::Node(1), None);
            }
            let original = QueueBatch {
                commands: vec![QueueCommand::Append(Vec::new(), Arc::new(message))],
                ..QueueBatch::default()
            };
            let mut batch = original.clone();
            batch.detach_output_messages(encoded.len());
            assert_eq!(batch, original);
            let QueueCommand::Append(_, message) = &batch.commands[0] else { unreachable!() };
            assert_eq!(message.payload.as_ptr() != encoded.as_ptr(), is_copied, "{payload_bytes} bytes");
        }
    }
}

//! A partition's state machine together with its checkpointed records.
//!
//! | Key | Value |
//! | --- | --- |
//! | `p` | the state of the partition |
//! | `q`, queue | the state of the queue |
//! | `m`, queue, number of the last message | a page of consecutive messages |
//! | `u`, queue, the same number | the numbers of the shared messages that this page uses |
//! | `s`, number | a page of one message that is saved once for several queues |
//! | `c`, number | the reference count of that shared message |
//! | `r`, a `u` key | another `u` key: the records from that one up to this one are still to be [released](release) |
//!
//! Numbers are eight bytes, big-endian. Message numbers are stored minus the partition's shift. A page is deleted when
//! its last message leaves the queue.

mod release;
mod salvage;

use std::collections::HashMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use rookery_cluster::partitions::{MachineRecords, RecordChanges};
use rookery_thresholds::Threshold;

use self::release::{PageRun, UnreleasedRuns};
pub(super) use self::salvage::salvage;
use crate::domain::queue::inheritance::Inheritance;
use crate::domain::queue::partition::{Partition, UnsavedChanges};
use crate::domain::queue::state::{Queue, QueueState, SavedMessages};
use crate::domain::queue::{QueueId, QueuedMessage};
use crate::domain::stamp::Stamp;
use crate::domain::timestamp::Timestamp;
use crate::store::wire::queue::{self as wire, PageItem};

pub(super) const PARTITION_KEY: u8 = b'p';
pub(super) const QUEUE_KEY: u8 = b'q';
pub(super) const PAGE_KEY: u8 = b'm';
const REFERENCES_KEY: u8 = b'u';
pub(super) const SHARED_KEY: u8 = b's';
const REFERENCE_COUNT_KEY: u8 = b'c';
pub(super) const UNRELEASED_KEY: u8 = b'r';

/// A page ends when it reaches this size or this number of messages.
const PAGE_BYTES: Threshold = Threshold::new(16 * 1024, 512);
const PAGE_MESSAGES: Threshold = Threshold::new(256, 4);
/// A queue with at most this many new bytes gets its own copies. A reference would take about as much space, and cost
/// further reads to deliver and to delete, for each device that receives a small broadcast.
const COPIED_BYTES_MAX: Threshold = Threshold::new(256, 8);

pub(super) struct SavedPartition {
    pub(super) machine: Partition,
    records: MachineRecords,
    next_shared: u64,
    unreleased: UnreleasedRuns,
}

pub(super) fn damaged(what: impl std::fmt::Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("a queue is damaged: {what}"))
}

pub(super) fn key(kind: u8, numbers: &[u64]) -> Vec<u8> {
    std::iter::once(kind).chain(numbers.iter().flat_map(|number| number.to_be_bytes())).collect()
}

pub(super) fn last_number(bytes: &[u8]) -> io::Result<u64> {
    bytes.last_chunk().map(|number| u64::from_be_bytes(*number)).ok_or_else(|| damaged("a number is cut off"))
}

/// The messages that one save writes once for several queues, by their address in memory.
type SharedNumbers = HashMap<*const QueuedMessage, u64>;

impl SavedPartition {
    pub(super) fn open(records: MachineRecords) -> io::Result<Self> {
        let header =
            records.get(&[PARTITION_KEY])?.map(wire::decode_partition).transpose().map_err(damaged)?;
        let (state, next_shared) = header.unwrap_or_default();
        let queues = records.scan(&[QUEUE_KEY], &[QUEUE_KEY + 1]).map(|found| -> io::Result<_> {
            let (key, value) = found?;
            let (state, has_shared) = wire::decode_queue(value).map_err(damaged)?;
            Ok((QueueId(last_number(&key)?), state, has_shared))
        });
        let machine = Partition::restored(state, queues)?;
        let unreleased = UnreleasedRuns::open(&records)?;
        Ok(Self { machine, records, next_shared, unreleased })
    }

    /// The messages and bytes that count toward a queue's limits. Format 3 cannot free the disk space of messages that
    /// were acknowledged out of order, so there they count too.
    pub(super) fn counted_size(&self, state: &QueueState) -> (u64, u64) {
        match self.machine.state.has_ledgers {
            true => (state.messages(), state.bytes()),
            false => {
                (state.end.number - state.head.number, state.end.offset.saturating_sub(state.head.offset))
            }
        }
    }

    /// Passes the messages of a queue to `visit`, starting at number `from`, until `visit` returns false.
    pub(super) fn read(
        &self,
        id: QueueId,
        queue: &Queue,
        mut from: u64,
        mut visit: impl FnMut(Arc<QueuedMessage>) -> bool,
    ) -> io::Result<()> {
        let first_unsaved = queue.first_unsaved();
        let mut pages = None;
        while from < first_unsaved {
            let scan = || {
                self.records
                    .scan(&self.page_key(PAGE_KEY, id, from), &self.page_key(PAGE_KEY, id, first_unsaved))
            };
            let missing = || damaged(format_args!("message {from} of queue {id} is missing"));
            let (key, page) = pages.get_or_insert_with(scan).next().ok_or_else(missing)??;
            let wanted = last_number(&key)? + self.machine.state.shift + 1 - from;
            let items = wire::decode_page(page).map_err(damaged)?;
            let skipped = items.len().checked_sub(wanted as usize).ok_or_else(missing)?;
            for item in items.into_iter().skip(skipped) {
                if !visit(self.resolve(item)?) {
                    return Ok(());
                }
            }
            from += wanted;
        }
        let mut unsaved = (from..).zip(queue.unsaved.iter().skip((from - first_unsaved) as usize));
        unsaved.all(|(number, message)| visit(Arc::clone(message).numbered(number)));
        Ok(())
    }

    fn page_key(&self, kind: u8, id: QueueId, number: u64) -> Vec<u8> {
        key(kind, &[id.0, number - self.machine.state.shift])
    }

    fn resolve(&self, item: PageItem) -> io::Result<Arc<QueuedMessage>> {
        let (number, envelope_number) = match item {
            PageItem::Own(message) => return Ok(message),
            PageItem::Shared { number, envelope_number } => (number, envelope_number),
        };
        let page = self
            .records
            .get(&key(SHARED_KEY, &[number]))?
            .map(wire::decode_page)
            .transpose()
            .map_err(damaged)?;
        match page.unwrap_or_default().pop() {
            Some(PageItem::Own(message)) => Ok(message.numbered(envelope_number.unwrap_or_default())),
            _ => Err(damaged(format_args!("shared message {number} is missing"))),
        }
    }

    /// The record changes that checkpoint the state machine.
    pub(super) fn save(&mut self) -> io::Result<RecordChanges> {
        let UnsavedChanges { dropped, changed } = self.machine.take_changes();
        let mut changes = RecordChanges::default();
        let mut removed = Vec::new();
        for (id, saved) in dropped {
            removed.extend(self.remove_pages(id, saved, saved.to, &mut changes));
            if self.machine.queue(id).is_none() {
                changes.writes.push((key(QUEUE_KEY, &[id.0]), None));
            }
        }
        let shared = self.share(&changed, &mut changes);
        for (id, queue) in &changed {
            removed.extend(self.remove_pages(*id, queue.saved, queue.state.head.number, &mut changes));
            let has_shared =
                write_pages(queue, |kind, number| self.page_key(kind, *id, number), &shared, &mut changes);
            let has_shared = self.machine.finish_saving(*id, has_shared);
            changes
                .writes
                .push((key(QUEUE_KEY, &[id.0]), Some(wire::encode_queue(&queue.state, has_shared))));
        }
        // A node of format 10 would reject the record of an unfinished run.
        let may_defer = self.machine.state.has_output_sharing;
        self.unreleased.release(&self.records, removed, may_defer, &mut changes)?;
        changes
            .writes
            .push((vec![PARTITION_KEY], Some(wire::encode_partition(&self.machine.state, self.next_shared))));
        Ok(changes)
    }

    /// Whether another save has work to do, even if no command is applied until then.
    pub(super) fn has_deferred_changes(&self) -> bool {
        !self.unreleased.is_empty()
    }

    /// Removes the saved pages that end before `head`. Returns their run if they may use shared messages.
    fn remove_pages(
        &self,
        id: QueueId,
        saved: SavedMessages,
        head: u64,
        changes: &mut RecordChanges,
    ) -> Option<PageRun> {
        let Range { start, end } = saved.from..head.min(saved.to);
        if start >= end {
            return None;
        }
        changes.garbage.push((self.page_key(PAGE_KEY, id, start), self.page_key(PAGE_KEY, id, end)));
        saved
            .has_shared
            .then(|| self.page_key(REFERENCES_KEY, id, start)..self.page_key(REFERENCES_KEY, id, end))
    }

    /// Writes the messages that are worth sharing.
    fn share(&mut self, changed: &[(QueueId, Queue)], changes: &mut RecordChanges) -> SharedNumbers {
        let candidates = || {
            let unsaved =
                changed.iter().filter(|(_, queue)| may_share(queue)).flat_map(|(_, queue)| &queue.unsaved);
            unsaved.filter(|message| Arc::strong_count(message) > 1)
        };
        let mut counts = HashMap::new();
        let mut shared = SharedNumbers::new();
        candidates().for_each(|message| *counts.entry(Arc::as_ptr(message)).or_insert(0_usize) += 1);
        for message in candidates() {
            let count = counts.remove(&Arc::as_ptr(message)).unwrap_or(1);
            if self.machine.state.saves_once(message, count) {
                let number = self.next_shared;
                let page = wire::encode_page(&[PageItem::Own(Arc::clone(message))]);
                self.next_shared += 1;
                shared.insert(Arc::as_ptr(message), number);
                changes.writes.push((key(SHARED_KEY, &[number]), Some(page)));
                changes.writes.push((
                    key(REFERENCE_COUNT_KEY, &[number]),
                    Some((count as u64).to_be_bytes().to_vec().into()),
                ));
            }
        }
        shared
    }
}

/// The record changes that turn a surviving replica into a recovered partition.
pub(super) fn inherit(records: &MachineRecords, decided: Stamp, now: Timestamp) -> io::Result<RecordChanges> {
    let header = records.get(&[PARTITION_KEY])?.map(wire::decode_partition).transpose().map_err(damaged)?;
    let (mut state, next_shared) = header.unwrap_or_default();
    let inheritance = Inheritance::begin(&mut state, decided, now);
    let mut writes = vec![(vec![PARTITION_KEY], Some(wire::encode_partition(&state, next_shared)))];
    for found in records.scan(&[QUEUE_KEY], &[QUEUE_KEY + 1]) {
        let (key, value) = found?;
        let (mut queue, has_shared) = wire::decode_queue(value).map_err(damaged)?;
        inheritance.apply(&mut queue);
        writes.push((key.to_vec(), Some(wire::encode_queue(&queue, has_shared))));
    }
    Ok(RecordChanges { writes, garbage: Vec::new() })
}

/// Validates one record of a backup. Returns the number of queued messages if the record is a queue's state.
/// Raises `newest` to the time of each message in the record.
pub(in crate::store) fn check_record(key: &[u8], value: Bytes, newest: &mut Timestamp) -> io::Result<u64> {
    match key.first().copied() {
        Some(PARTITION_KEY) => wire::decode_partition(value).map(|_| 0).map_err(damaged),
        Some(QUEUE_KEY) => wire::decode_queue(value).map(|(state, _)| state.messages()).map_err(damaged),
        Some(PAGE_KEY | SHARED_KEY) => {
            for item in wire::decode_page(value).map_err(damaged)? {
                if let PageItem::Own(message) = item {
                    *newest = message.at.max(*newest);
                }
            }
            Ok(0)
        }
        Some(REFERENCES_KEY | REFERENCE_COUNT_KEY | UNRELEASED_KEY) => last_number(&value).map(|_| 0),
        _ => Err(damaged("a record is of an unknown kind")),
    }
}

/// Whether a record is the partition's own state. With that record alone, all queues of the partition are empty.
pub(in crate::store) fn is_partition_record(key: &[u8]) -> bool {
    key == [PARTITION_KEY]
}

fn may_share(queue: &Queue) -> bool {
    let mut bytes = 0;
    queue.unsaved.iter().any(|message| {
        bytes += message.bytes();
        bytes > COPIED_BYTES_MAX.get()
    })
}

/// Writes the unsaved messages of a queue. Returns whether any is shared.
fn write_pages(
    queue: &Queue,
    key: impl Fn(u8, u64) -> Vec<u8>,
    shared: &SharedNumbers,
    changes: &mut RecordChanges,
) -> bool {
    let mut items = Vec::new();
    let mut used = Vec::new();
    let mut bytes = 0;
    let mut has_shared = false;
    let may_share = may_share(queue);
    for (number, message) in (queue.first_unsaved()..).zip(&queue.unsaved) {
        if let Some(shared) = shared.get(&Arc::as_ptr(message)).filter(|_| may_share) {
            let envelope_number = message.envelope.as_ref().map(|_| number);
            items.push(PageItem::Shared { number: *shared, envelope_number });
            used.extend_from_slice(&shared.to_be_bytes());
        } else {
            items.push(PageItem::Own(Arc::clone(message).numbered(number)));
            bytes += message.bytes();
        }
        if bytes >= PAGE_BYTES.get()
            || items.len() == PAGE_MESSAGES.get()
            || number + 1 == queue.state.end.number
        {
            changes.writes.push((key(PAGE_KEY, number), Some(wire::encode_page(&items))));
            if !used.is_empty() {
                changes
                    .writes
                    .push((key(REFERENCES_KEY, number), Some(Bytes::from(std::mem::take(&mut used)))));
                has_shared = true;
            }
            items.clear();
            bytes = 0;
        }
    }
    has_shared
}

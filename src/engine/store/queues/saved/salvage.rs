//! Makes a consistent partition out of the readable records and commands of a damaged replica.
//!
//! Every readable message is kept, in order. A queue with gaps is renumbered. Later acknowledgements would then remove
//! the wrong messages, so they are ignored, and their messages are delivered again.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use bytes::Bytes;
use rookery_cluster::partitions::{MachineRecords, MachineRemains, RecordChanges};

use super::{
    PAGE_KEY, PARTITION_KEY, QUEUE_KEY, REFERENCE_COUNT_KEY, REFERENCES_KEY, SHARED_KEY, SavedPartition,
    UNRELEASED_KEY, damaged, key, last_number,
};
use crate::clock;
use crate::domain::queue::command::{QueueChange, QueueCommand};
use crate::domain::queue::state::QueueState;
use crate::domain::queue::{QueueId, QueuePosition};
use crate::store::wire::queue::{self as wire, PageItem};

const LOG_TARGET: &str = "rookery::store::leader::recovery";
/// The tree is flushed after this many bytes, which bounds the memory of a salvage.
const UNFLUSHED_BYTES_MAX: usize = 16 << 20;
/// Every recovery raises the partition's shift by at least this much, and no page key gets this high.
const PAGE_NUMBER_LIMIT: u64 = 1 << 40;

/// Repairs the records, applies the commands, and logs the result.
pub(in crate::store::queues) fn salvage(remains: MachineRemains<'_>) -> io::Result<()> {
    let MachineRemains { partition, records, commands } = remains;
    let is_renumbered = RecordRepair::run(partition, &records)?;
    let mut saved = SavedPartition::open(records.clone())?;
    let mut is_exact = true;
    for command in commands {
        let command = command?;
        if is_exact && (command.follows_loss || is_renumbered) {
            is_exact = false;
            records.change(saved.save()?, Vec::new());
            start_new_terms(&records)?;
            saved = SavedPartition::open(records.clone())?;
        }
        let mut batch = wire::decode_batch(command.command).map_err(damaged)?;
        batch.commands.retain(|command| is_exact || !depends_on_positions(command));
        saved.machine.apply(command.origin.map(|it| (it.node_id as u32, it.epoch)), batch, |_, _| {});
        if saved.machine.unsaved_bytes() >= UNFLUSHED_BYTES_MAX {
            records.change(saved.save()?, Vec::new());
            records.flush()?;
        }
    }
    records.change(saved.save()?, Vec::new());
    let kept_messages: u64 = saved.machine.queues().map(|(_, queue)| queue.state.messages()).sum();
    tracing::info!(target: LOG_TARGET, partition, kept_messages, "salvaged a partition from damaged files");
    records.flush()
}

fn depends_on_positions(command: &QueueCommand) -> bool {
    use QueueChange::{Acknowledge, Discard, Progress, Receipt, Trim};

    matches!(
        command,
        QueueCommand::Transfer(_)
            | QueueCommand::Change(_, Progress(_) | Receipt { .. } | Acknowledge(..) | Trim(..) | Discard(_))
    )
}

/// Output targets deduplicate by term and number. After a loss, a number may have been used for another message.
fn start_new_terms(records: &MachineRecords) -> io::Result<()> {
    for found in records.scan(&[QUEUE_KEY], &[QUEUE_KEY + 1]) {
        let (key, value) = found?;
        let (state, has_shared) = wire::decode_queue(value).map_err(damaged)?;
        put(records, key.to_vec(), Some(wire::encode_queue(&QueueState { term: 0, ..state }, has_shared)));
    }
    Ok(())
}

fn put(records: &MachineRecords, key: Vec<u8>, value: Option<Bytes>) {
    records.change(RecordChanges { writes: vec![(key, value)], garbage: Vec::new() }, Vec::new());
}

/// The repair of one partition's records. Message numbers in here are those of the page keys, without the shift.
struct RecordRepair<'a> {
    partition: u16,
    records: &'a MachineRecords,
    shift: u64,
    /// The readable shared messages by number.
    shared: BTreeMap<u64, SharedUse>,
    unflushed_bytes: usize,
}

struct SharedUse {
    bytes: u64,
    references: u64,
}

/// The items of a page with their numbers.
type NumberedItems = Vec<(u64, PageItem)>;

impl RecordRepair<'_> {
    /// Returns whether any queue was renumbered.
    fn run(partition: u16, records: &MachineRecords) -> io::Result<bool> {
        let header = records.get(&[PARTITION_KEY])?.and_then(|value| wire::decode_partition(value).ok());
        let (state, mut next_shared) = header.unwrap_or_default();
        let mut shared = BTreeMap::new();
        for found in records.scan(&[SHARED_KEY], &[SHARED_KEY + 1]) {
            let (key, page) = found?;
            let number = last_number(&key)?;
            next_shared = next_shared.max(number + 1);
            if let Some(PageItem::Own(message)) = wire::decode_page(page).unwrap_or_default().pop() {
                shared.insert(number, SharedUse { bytes: message.bytes() as u64, references: 0 });
            }
        }
        put(records, vec![PARTITION_KEY], Some(wire::encode_partition(&state, next_shared)));
        // References and their counts are derived from the pages again.
        for kind in [REFERENCES_KEY, REFERENCE_COUNT_KEY, UNRELEASED_KEY] {
            for found in records.scan(&[kind], &[kind + 1]) {
                put(records, found?.0.to_vec(), None);
            }
        }

        let mut repair = RecordRepair { partition, records, shift: state.shift, shared, unflushed_bytes: 0 };
        let mut is_renumbered = false;
        for id in repair.queue_ids()? {
            is_renumbered |= repair.repair_queue(id)?;
        }
        for (number, SharedUse { references, .. }) in repair.shared {
            match references {
                0 => put(records, key(SHARED_KEY, &[number]), None),
                _ => put(
                    records,
                    key(REFERENCE_COUNT_KEY, &[number]),
                    Some(references.to_be_bytes().to_vec().into()),
                ),
            }
        }
        Ok(is_renumbered)
    }

    /// The queues that have a state or any page.
    fn queue_ids(&self) -> io::Result<BTreeSet<QueueId>> {
        let mut ids = BTreeSet::new();
        for kind in [QUEUE_KEY, PAGE_KEY] {
            for found in self.records.scan(&[kind], &[kind + 1]) {
                let (key, _) = found?;
                ids.extend(key[1..].first_chunk().map(|id| QueueId(u64::from_be_bytes(*id))));
            }
        }
        Ok(ids)
    }

    /// The pages that end at or after `from`, each with the number of its last message.
    fn pages(
        &self,
        id: QueueId,
        from: u64,
    ) -> impl Iterator<Item = io::Result<(u64, NumberedItems)>> + use<> {
        self.records.scan(&key(PAGE_KEY, &[id.0, from]), &key(PAGE_KEY, &[id.0, u64::MAX])).map(|found| {
            let (key, page) = found?;
            let last = last_number(&key)?;
            let items = wire::decode_page(page).unwrap_or_default();
            let first = (last + 1).saturating_sub(items.len() as u64);
            Ok((last, (first..).zip(items).collect()))
        })
    }

    /// The size of a message, or `None` if it is a shared message that is lost.
    fn message_bytes(&self, item: &PageItem) -> Option<u64> {
        match item {
            PageItem::Own(message) => Some(message.bytes() as u64),
            PageItem::Shared { number, .. } => self.shared.get(number).map(|shared| shared.bytes),
        }
    }

    /// Returns whether the queue was renumbered.
    fn repair_queue(&mut self, id: QueueId) -> io::Result<bool> {
        let stored =
            self.records.get(&key(QUEUE_KEY, &[id.0]))?.and_then(|value| wire::decode_queue(value).ok());
        // A state that was written with another shift says nothing about the pages.
        let numbers = self.shift..self.shift + PAGE_NUMBER_LIMIT;
        let stored = stored.map(|(state, _)| state).filter(|state| numbers.contains(&state.head.number));
        let start = QueuePosition { number: self.shift, offset: 0 };
        let mut state =
            stored.unwrap_or_else(|| QueueState { head: start, end: start, ..QueueState::default() });
        let expected = state.head.number - self.shift..state.end.number - self.shift;

        let mut lost_messages = expected.end - expected.start;
        let mut pages_end = expected.end;
        for page in self.pages(id, expected.start) {
            let (last, items) = page?;
            let readable = items
                .iter()
                .filter(|(number, item)| expected.contains(number) && self.message_bytes(item).is_some());
            lost_messages = lost_messages.saturating_sub(readable.count() as u64);
            pages_end = pages_end.max(last + 1);
        }
        if lost_messages > 0 {
            let partition = self.partition;
            tracing::error!(target: LOG_TARGET, partition, queue = %id, lost_messages, "unreadable messages of a queue are lost");
        }
        let must_renumber = lost_messages > 0 || pages_end > expected.end;
        if must_renumber {
            self.renumber(id, &mut state, pages_end)?;
            state.count_salvage(lost_messages, clock::now());
        }

        let head = state.head.number - self.shift;
        let has_shared = self.write_references(id, head)?;
        let writes = vec![(key(QUEUE_KEY, &[id.0]), Some(wire::encode_queue(&state, has_shared)))];
        let garbage = vec![(key(PAGE_KEY, &[id.0]), key(PAGE_KEY, &[id.0, head]))];
        self.records.change(RecordChanges { writes, garbage }, Vec::new());
        Ok(must_renumber)
    }

    /// Copies the readable messages to consecutive numbers from `first` on.
    fn renumber(&mut self, id: QueueId, state: &mut QueueState, first: u64) -> io::Result<()> {
        let old_head = state.head.number - self.shift;
        state.head.number = first + self.shift;
        state.end = state.head;
        for page in self.pages(id, old_head) {
            let mut kept = Vec::new();
            for (number, item) in page?.1 {
                let Some(bytes) = self.message_bytes(&item).filter(|_| number >= old_head) else { continue };
                state.end.number += 1;
                state.end.offset += bytes;
                kept.push(item);
            }
            if !kept.is_empty() {
                let page = wire::encode_page(&kept);
                self.unflushed_bytes += page.len();
                put(self.records, key(PAGE_KEY, &[id.0, state.end.number - 1 - self.shift]), Some(page));
            }
            if self.unflushed_bytes >= UNFLUSHED_BYTES_MAX {
                self.unflushed_bytes = 0;
                self.records.flush()?;
            }
        }
        state.term = 0;
        if let Some(exchanges) = &mut state.exchanges {
            exchanges.acknowledged.clear();
            exchanges.received.clear();
        }
        Ok(())
    }

    /// Returns whether the queue uses shared messages.
    fn write_references(&mut self, id: QueueId, head: u64) -> io::Result<bool> {
        let mut has_shared = false;
        for page in self.pages(id, head) {
            let (last, items) = page?;
            let mut references = Vec::new();
            for (_, item) in items {
                if let PageItem::Shared { number, .. } = item
                    && let Some(shared) = self.shared.get_mut(&number)
                {
                    shared.references += 1;
                    references.extend(number.to_be_bytes());
                }
            }
            if !references.is_empty() {
                has_shared = true;
                put(self.records, key(REFERENCES_KEY, &[id.0, last]), Some(references.into()));
            }
        }
        Ok(has_shared)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use rookery_cluster::partitions::SalvagedCommand;
    use rookery_cluster::partitions::simulation::MemoryDisk;

    use super::*;
    use crate::domain::queue::QueuedMessage;
    use crate::domain::queue::command::{NewHead, QueueBatch};
    use crate::domain::timestamp::Timestamp;
    use crate::mqtt::qos::QoS;

    const QUEUES: [QueueId; 2] = [QueueId(1), QueueId(2)];

    /// Large enough to be shared.
    fn message(number: u8) -> QueuedMessage {
        QueuedMessage::new(
            Timestamp::default(),
            "t".into(),
            QoS::AtLeastOnce,
            Bytes::new(),
            vec![number; 5000].into(),
        )
    }

    fn batch(command: QueueCommand) -> QueueBatch {
        QueueBatch { commands: vec![command], ..QueueBatch::default() }
    }

    fn append(number: u8) -> QueueBatch {
        batch(QueueCommand::Append(QUEUES.into(), Arc::new(message(number))))
    }

    /// Two queues that share the messages 0 to 2, each in a page of its own.
    fn stored() -> MachineRecords {
        let records = MachineRecords::new(MemoryDisk::default().open().1, 1);
        let mut saved = SavedPartition::open(records.clone()).unwrap();
        for number in 0..3 {
            saved.machine.apply(None, append(number), |_, _| {});
            records.change(saved.save().unwrap(), Vec::new());
        }
        records
    }

    fn keys(records: &MachineRecords) -> Vec<Vec<u8>> {
        records.scan(&[0], &[u8::MAX]).map(|found| found.unwrap().0.to_vec()).collect()
    }

    fn salvaged(records: &MachineRecords, batches: &[QueueBatch], follows_loss: bool) -> SavedPartition {
        let command =
            |batch| Ok(SalvagedCommand { origin: None, command: wire::encode_batch(batch), follows_loss });
        let commands = &mut batches.iter().map(command);
        salvage(MachineRemains { partition: 0, records: records.clone(), commands }).unwrap();
        SavedPartition::open(records.clone()).unwrap()
    }

    fn content(saved: &SavedPartition, id: QueueId) -> Vec<u8> {
        let queue = saved.machine.queue(id).unwrap();
        let mut numbers = Vec::new();
        let visit = |message: Arc<QueuedMessage>| {
            numbers.push(message.payload[0]);
            true
        };
        saved.read(id, &queue, queue.state.head.number, visit).unwrap();
        assert_eq!(queue.state.bytes() as usize, numbers.len() * message(0).bytes());
        numbers
    }

    #[test]
    fn a_lost_record_costs_only_its_own_messages_and_leaks_nothing() {
        for lost in keys(&stored()) {
            let records = stored();
            put(&records, lost.clone(), None);
            let mut saved = salvaged(&records, &[append(3)], true);
            for id in QUEUES {
                let is_kept = |number: u64| {
                    lost != key(PAGE_KEY, &[id.0, number]) && lost != key(SHARED_KEY, &[number])
                };
                let expected: Vec<u8> = (0..4).filter(|number| is_kept(u64::from(*number))).collect();
                assert_eq!(content(&saved, id), expected, "without {lost:?}");
                assert_eq!(saved.machine.queue(id).unwrap().state.dropped as usize, 4 - expected.len());
                saved.machine.apply(None, batch(QueueCommand::Change(id, QueueChange::Drop)), |_, _| {});
                records.change(saved.save().unwrap(), Vec::new());
                records.flush().unwrap();
            }
            assert_eq!(keys(&records), [[PARTITION_KEY]], "without {lost:?}");
        }
    }

    #[test]
    fn acknowledgements_are_applied_only_before_a_loss() {
        let position = QueuePosition::default().after(&message(0));
        let progress = QueueChange::Progress(NewHead { position, oldest_at: Timestamp::default() });
        let batches = [batch(QueueCommand::Change(QUEUES[0], progress))];
        assert_eq!(content(&salvaged(&stored(), &batches, false), QUEUES[0]), [1, 2]);
        assert_eq!(content(&salvaged(&stored(), &batches, true), QUEUES[0]), [0, 1, 2]);
    }
}

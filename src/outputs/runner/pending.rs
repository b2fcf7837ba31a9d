//! The records of a batch that the target has yet to accept.
//!
//! A message is finished when none of its records is pending. It is then counted exactly once: as a dead letter if any
//! record was refused, else as sent, ignored or skipped.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::future::join_all;
use rookery_egress::failure::SendFailure;
use rookery_engine::domain::queue::command::{QueueCommand, Transfer};
use tokio::time::Instant;

use super::doubt::RecordDoubt;
use super::lanes::LaneMessage;
use super::memory::MemoryCharge;
use super::rendering::{MessageRecords, RenderedBatch};
use super::shared::{RunnerState, RunnerStopped};
use crate::dead_letters::{self, PAGE_BYTES};
use crate::targets::contract::{BatchEntry, RecordOutcome};

#[derive(Clone, Copy)]
struct RecordIndex {
    message: usize,
    record: usize,
}

/// The methods take positions among the pending records, which shift as records are removed.
pub(super) struct PendingRecords {
    state: Arc<RunnerState>,
    messages: Vec<MessageRecords>,
    /// For each message, how many of its records are pending.
    counts: Vec<usize>,
    records: VecDeque<RecordIndex>,
    /// The messages that are finished and not yet settled.
    finished: Vec<usize>,
    /// Shared by the parts of a batch that was split.
    charge: Arc<MemoryCharge>,
}

impl PendingRecords {
    pub fn new(state: Arc<RunnerState>, batch: RenderedBatch) -> Self {
        let RenderedBatch { messages, rest, charge, .. } = batch;
        if !rest.is_empty() {
            let mut lanes = state.lanes.lock();
            rest.into_iter().rev().for_each(|message| lanes.give_back(message));
            state.changed.notify_one();
        }
        let counts: Vec<_> = messages.iter().map(|message| message.records.len()).collect();
        let mut records = VecDeque::with_capacity(messages.len());
        let mut finished = Vec::new();
        for (message, &count) in counts.iter().enumerate() {
            for record in 0..count {
                records.push_back(RecordIndex { message, record });
            }
            if count == 0 {
                finished.push(message);
            }
        }
        Self { state, messages, counts, records, finished, charge: Arc::new(charge) }
    }

    /// Moves each pending record to the part that `groups` names for it. The records of a message must be in one group,
    /// and the finished messages must be settled.
    pub fn split(&mut self, groups: Vec<usize>) -> Vec<Self> {
        debug_assert!(self.finished.is_empty(), "a finished message belongs to no part");
        let mut messages: Vec<_> = std::mem::take(&mut self.messages).into_iter().map(Some).collect();
        let mut parts = BTreeMap::new();
        for (index, group) in std::mem::take(&mut self.records).into_iter().zip(groups) {
            let part = parts.entry(group).or_insert_with(|| Self {
                state: Arc::clone(&self.state),
                messages: Vec::new(),
                counts: Vec::new(),
                records: VecDeque::new(),
                finished: Vec::new(),
                charge: Arc::clone(&self.charge),
            });
            if let Some(message) = messages[index.message].take() {
                part.messages.push(message);
                part.counts.push(self.counts[index.message]);
            }
            part.records.push_back(RecordIndex { message: part.messages.len() - 1, ..index });
        }
        parts.into_values().collect()
    }

    pub fn len(&self) -> usize {
        self.records.len()
    }

    pub fn source(&self, position: usize) -> &LaneMessage {
        &self.messages[self.records[position].message].source
    }

    pub fn entries(&self, range: Range<usize>) -> Vec<BatchEntry<'_>> {
        let entry = |index: &RecordIndex| {
            let MessageRecords { source, records } = &self.messages[index.message];
            BatchEntry {
                partition: source.lane.partition,
                message: &source.message,
                record: &records[index.record],
            }
        };
        self.records.range(range).map(entry).collect()
    }

    /// How many messages the first `count` records belong to.
    pub fn message_count(&self, count: usize) -> usize {
        (1..=count).filter(|end| *end == count || self.is_between_messages(*end)).count()
    }

    fn is_between_messages(&self, end: usize) -> bool {
        self.records.get(end).is_none_or(|next| next.message != self.records[end - 1].message)
    }

    /// The position after the last record of the message at `position`.
    pub fn message_end(&self, position: usize) -> usize {
        (position + 1..self.len()).find(|end| self.is_between_messages(*end)).unwrap_or(self.len())
    }

    /// The end of the smallest request that starts at `position`.
    pub fn unit_end(&self, position: usize) -> usize {
        if self.state.target.transactional().is_some() { self.message_end(position) } else { position + 1 }
    }

    /// The length of the longest valid request of at most `count` records, or else of the smallest request.
    pub fn request_length(&self, count: usize) -> usize {
        let splits_messages = self.state.target.transactional().is_none();
        let mut ends = (1..=count.min(self.len())).rev();
        ends.find(|end| splits_messages || self.is_between_messages(*end)).unwrap_or_else(|| self.unit_end(0))
    }

    /// The size of each of the first `count` records. No size is zero.
    pub fn sizes(&self, count: usize) -> impl Iterator<Item = usize> {
        self.records.range(..count).map(|index| {
            let record = &self.messages[index.message].records[index.record];
            record.id.len() + record.body.len()
        })
    }

    /// Removes the records of partitions that have moved to another leader. Returns whether there were any.
    pub fn drop_moved(&mut self) -> bool {
        let lanes = self.state.lanes.lock();
        let before = self.records.len();
        self.records.retain(|index| lanes.has(self.messages[index.message].source.lane));
        self.records.len() < before
    }

    /// Removes the confirmed records of a request that began at `start`. Returns their number.
    pub fn confirm(&mut self, start: usize, outcomes: &[Option<RecordOutcome>]) -> usize {
        let mut kept = start;
        let mut ignored = 0;
        for (position, outcome) in (start..).zip(outcomes) {
            let index = self.records[position];
            let Some(outcome) = *outcome else {
                self.records[kept] = index;
                kept += 1;
                continue;
            };
            let source = &mut self.messages[index.message].source;
            match outcome {
                RecordOutcome::Stored => source.outcome = Some(outcome),
                RecordOutcome::Skipped | RecordOutcome::Rejected => {}
                RecordOutcome::Ignored => {
                    source.outcome.get_or_insert(outcome);
                    ignored += 1;
                }
            }
            self.count_down(index.message);
        }
        self.state.health.ignored_rows.fetch_add(ignored, Ordering::Relaxed);
        self.records.drain(kept..start + outcomes.len()).len()
    }

    /// Makes the message of a record a dead letter once it is finished. The first error is kept.
    pub fn note_error(&mut self, position: usize, error: String) {
        self.messages[self.records[position].message].source.error.get_or_insert(error);
    }

    /// Removes records, whose messages will become dead letters.
    pub fn refuse(&mut self, range: Range<usize>, failure: &SendFailure) {
        for position in range.clone() {
            let message = self.records[position].message;
            self.messages[message].source.error.get_or_insert_with(|| failure.to_string());
            self.count_down(message);
        }
        self.records.drain(range);
    }

    fn count_down(&mut self, message: usize) {
        self.counts[message] -= 1;
        if self.counts[message] == 0 {
            self.finished.push(message);
        }
    }

    /// Counts the finished messages, and lets the runner acknowledge them. Call this before the next request: once
    /// PostgreSQL has a later message, an earlier one would be lost unless it is already a dead letter.
    pub async fn settle(&mut self) -> Result<(), RunnerStopped> {
        let finished = std::mem::take(&mut self.finished);
        self.store_dead_letters(&finished).await?;
        let RunnerState { lanes, health, changed, .. } = &*self.state;
        let mut lanes = lanes.lock();
        let mut wakes_runner = !lanes.has_done();
        for index in finished {
            let source = &self.messages[index].source;
            if source.error.is_none() {
                let counter = match source.outcome {
                    Some(RecordOutcome::Stored) => &health.sent,
                    Some(RecordOutcome::Ignored) => &health.ignored,
                    Some(RecordOutcome::Skipped | RecordOutcome::Rejected) | None => &health.skipped,
                };
                counter.fetch_add(lanes.has(source.lane).into(), Ordering::Relaxed);
            }
            if source.unroutable > 0 && lanes.has(source.lane) {
                health.unroutable.fetch_add(source.unroutable.into(), Ordering::Relaxed);
            }
            wakes_runner |= lanes.settle(source);
        }
        if wakes_runner {
            changed.notify_one();
        }
        Ok(())
    }

    /// Returns when a majority has stored the dead letters among these messages.
    async fn store_dead_letters(&self, finished: &[usize]) -> Result<(), RunnerStopped> {
        let RunnerState { host, output, epoch, health, lanes, .. } = &*self.state;
        let mut batches = BTreeMap::<u16, (Vec<QueueCommand>, usize)>::new();
        let mut applied = Vec::new();
        let mut count = 0;
        for index in finished {
            let source = &self.messages[*index].source;
            let Some(error) = source.error.as_ref().filter(|_| lanes.lock().has(source.lane)) else {
                continue;
            };
            let (commands, bytes) = batches.entry(source.lane.partition).or_default();
            commands.push(QueueCommand::Transfer(Transfer {
                from: output.id,
                place: source.place.clone(),
                to: output.dead_letters(),
                message: dead_letters::letter(&source.message, error, false),
            }));
            count += 1;
            *bytes += source.message.bytes() + error.len();
            if *bytes >= PAGE_BYTES {
                applied.push(host.submit(source.lane.partition, *epoch, std::mem::take(commands)));
                *bytes = 0;
            }
        }
        for (partition, (commands, _)) in batches {
            applied.push(host.submit(partition, *epoch, commands));
        }
        if join_all(applied).await.contains(&false) {
            return Err(RunnerStopped);
        }
        health.note_dead(count);
        Ok(())
    }

    /// Returns all unfinished messages to their lanes, where the publisher of the first is held back until `due`.
    pub fn hold_first(&mut self, doubt: RecordDoubt, due: Instant) {
        let mut lanes = self.state.lanes.lock();
        lanes.hold(self.source(0), doubt, due);
        for (number, message) in self.messages.drain(..).enumerate().rev() {
            let MessageRecords { mut source, mut records } = message;
            let mut unsent = BTreeSet::new();
            while let Some(index) = self.records.pop_back_if(|index| index.message == number) {
                unsent.insert(std::mem::take(&mut records[index.record].id));
            }
            if unsent.is_empty() {
                continue;
            }
            if unsent.len() < records.len() {
                source.unsent = Some(unsent);
            }
            lanes.give_back(source);
        }
    }
}

//! Renders a batch in time slices (turns), within the output's memory limit.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use rookery_engine::domain::catalog::Catalog;

use super::lanes::LaneMessage;
use super::memory::MemoryCharge;
use super::shared::RunnerState;
use crate::pace::now;
use crate::record::OutputRecord;
use crate::turns::{SHORT_TURN, TURN};

/// The records of a batch may exceed `batch.bytes`, which counts messages, by this factor.
const RENDERED_BYTES_FACTOR: usize = 2;
/// The memory overhead per record, besides its body and key.
const RECORD_OVERHEAD_BYTES: usize = 192;
/// The memory that a turn reserves before it knows the size of its records.
const TURN_BYTES_MAX: usize = 1 << 20;
/// A batch with expensive expressions is sent incomplete after this much rendering.
const RENDERING_MAX: Duration = Duration::from_secs(5);

/// A message with the records that are still to be sent.
pub(super) struct MessageRecords {
    pub source: LaneMessage,
    pub records: Vec<OutputRecord>,
}

pub(super) struct RenderedBatch {
    pub messages: Vec<MessageRecords>,
    /// The messages that did not fit.
    pub rest: VecDeque<LaneMessage>,
    pub charge: MemoryCharge,
    body_bytes_left: usize,
    spent: Duration,
    /// The size of the records for which the last turn has found no memory.
    uncovered_bytes: Option<usize>,
}

/// Renders at least one message. `None` if the node is stopping.
pub(super) async fn render(state: &Arc<RunnerState>, messages: Vec<LaneMessage>) -> Option<RenderedBatch> {
    let definition = &state.renderer.definition;
    let mut body_bytes_left = RENDERED_BYTES_FACTOR * definition.batch.bytes;
    if definition.is_one_by_one() {
        // Such an output gains nothing from large batches, and needs memory for many.
        body_bytes_left = body_bytes_left.min(state.memory.limit().div_ceil(2 * definition.parallel));
    }
    let payload_bytes = messages.iter().map(|it| it.message.payload.len()).max().unwrap_or(0);
    let total_bytes = messages.iter().map(|it| it.message.payload.len()).sum();
    let mut batch = RenderedBatch {
        messages: Vec::with_capacity(messages.len()),
        rest: messages.into(),
        charge: state.memory.charge(),
        body_bytes_left,
        spent: Duration::ZERO,
        uncovered_bytes: None,
    };
    // Held for the whole batch: interleaved batches would fill the memory before any of them is complete.
    let _admitted = state.rendering.enter().await;
    state.memory.until_free().await;
    let threads = &state.host.render_threads;
    loop {
        let is_backlogged = batch.spent >= TURN;
        let shared = Arc::clone(state);
        let is_short = batch.spent.is_zero()
            && state.short_turns.is_expected(total_bytes)
            && threads.allows_short_turns();
        let length = if is_short { SHORT_TURN } else { TURN };
        let turn = move || shared.values.measure(|| batch.take_turn(&shared, length));
        let memory_bytes = TURN_BYTES_MAX + state.values.expected(payload_bytes);
        batch = if is_short {
            threads.run_here(memory_bytes, turn).await
        } else {
            threads.run(is_backlogged, memory_bytes, turn).await?
        };
        if let Some(bytes) = batch.uncovered_bytes.take() {
            if !batch.messages.is_empty() {
                return Some(batch);
            }
            batch.charge.until_covered(bytes).await;
            continue;
        }
        let is_full = batch.body_bytes_left == 0 || state.memory.free() == 0;
        if batch.rest.is_empty() || is_full || batch.spent >= RENDERING_MAX {
            return Some(batch);
        }
    }
}

impl RenderedBatch {
    fn take_turn(mut self, state: &RunnerState, length: Duration) -> Self {
        let catalog = state.host.environment.catalog.view();
        let bytes_max = self.charge.reserve(state.memory.free().min(TURN_BYTES_MAX));
        let started = now();
        let mut bytes = 0;
        while let Some(source) = self.rest.pop_front() {
            let rendered = render_message(state, source, &catalog);
            let added: usize = rendered.records.iter().map(weight).sum();
            if bytes + added > bytes_max && !self.charge.cover(bytes + added) {
                self.uncovered_bytes = Some(added);
                self.rest.push_front(rendered.source);
                break;
            }
            bytes += added;
            let body_bytes = rendered.records.iter().map(|record| record.body.len()).sum();
            self.body_bytes_left = self.body_bytes_left.saturating_sub(body_bytes);
            self.messages.push(rendered);
            if bytes >= bytes_max || self.body_bytes_left == 0 || now() - started >= length {
                break;
            }
        }
        self.charge.add(bytes);
        self.spent += now() - started;
        state.short_turns.note(self.spent);
        self
    }
}

/// The body and the key count twice, because the target copies them into its request.
fn weight(record: &OutputRecord) -> usize {
    let copied_bytes = record.body.len() + record.key.as_ref().map_or(0, |key| key.len());
    let reading_bytes = record.alarm.as_ref().map_or(0, |reading| reading.bytes());
    2 * copied_bytes + RECORD_OVERHEAD_BYTES + reading_bytes + record.error.as_ref().map_or(0, String::len)
}

fn render_message(state: &RunnerState, mut source: LaneMessage, catalog: &Catalog) -> MessageRecords {
    // Restarting the output would not help: the same message would cause the same panic.
    let rendering = match catch_unwind(AssertUnwindSafe(|| state.renderer.render(&source.message, catalog))) {
        Ok(result) => result.map_err(|error| error.to_string()),
        Err(_panic) => Err("internal error while rendering the message; see the node's log".to_owned()),
    };
    let mut records = Vec::new();
    match rendering {
        Ok(rendering) => {
            records = rendering.records;
            source.unroutable = rendering.unroutable;
        }
        Err(error) => source.error = Some(error),
    }
    if let Some(unsent) = &source.unsent {
        records.retain(|record| unsent.contains(&record.id));
    }
    MessageRecords { source, records }
}

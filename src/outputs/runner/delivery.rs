//! One batch on its way: it is repeated while the target is not ready, and halved while its content is refused.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use rookery_background::Backoff;
use rookery_engine::domain::queue::command::{QueueCommand, Transfer};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::lanes::LaneMessage;
use super::shared::RunnerState;
use crate::dead_letters::{self, PAGE_BYTES};
use crate::failure::{Blame, SendFailure};
use crate::health::Trouble;
use crate::record::OutputRecord;
use crate::targets::contract::BatchEntry;

/// The pauses between attempts, and the longest that a target may ask for.
pub(super) const RETRY: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));
const RETRY_AFTER_MAX: Duration = Duration::from_secs(3600);
/// A message whose failure is unclear is blamed after so many, during which the target has taken others.
const UNCLEAR_FAILURES: u32 = 5;
/// Records that are made before any is sent. `each` can make a megabyte of a small message.
const RENDERED_BYTES_FACTOR: usize = 2;

/// A message with what the target is to get; that is nothing if it is skipped or dead.
struct Rendered {
    taken: LaneMessage,
    records: Vec<OutputRecord>,
    is_skipped: bool,
}

/// The batch cannot go on: the runner stops, or the epoch of this node is over.
struct Stopped;

/// The failures of the part that is being sent.
struct Attempts {
    trouble: Trouble,
    skips: watch::Receiver<()>,
    backoff: Backoff,
    failures: u32,
    /// Those that were unclear, and came after the target had taken something else.
    suspicions: u32,
}

struct Delivery {
    state: Arc<RunnerState>,
    pending: VecDeque<Rendered>,
    /// The lengths of the parts in which `pending` is to be sent. The next is the last.
    parts: Vec<usize>,
    attempts: Option<Attempts>,
    /// How many messages the target had taken when a failure was first unclear.
    sent_before_doubt: Option<u64>,
}

/// Ends when every message is done or given back, or when the runner stops.
pub(super) async fn deliver(state: Arc<RunnerState>, batch: Vec<LaneMessage>) {
    let mut delivery = Delivery {
        state,
        pending: VecDeque::new(),
        parts: Vec::new(),
        attempts: None,
        sent_before_doubt: None,
    };
    let _stopped = delivery.run(batch).await;
}

impl Delivery {
    async fn run(&mut self, batch: Vec<LaneMessage>) -> Result<(), Stopped> {
        self.render(batch).await?;
        let is_one_by_one = self.state.renderer.definition.is_one_by_one();
        while !self.pending.is_empty() {
            let count = self.parts.pop().unwrap_or(if is_one_by_one { 1 } else { self.pending.len() });
            match self.attempt(count).await? {
                Ok(()) => {
                    self.settle(count, true);
                    // It is evidence against the halves that are left, and against no later message.
                    self.sent_before_doubt.take_if(|_| self.parts.is_empty());
                }
                Err(failure) => self.fail(count, failure).await?,
            }
        }
        Ok(())
    }

    /// Dead letters are made first: once the target has a later message, PostgreSQL would not take an earlier one.
    async fn render(&mut self, batch: Vec<LaneMessage>) -> Result<(), Stopped> {
        let (state, mut dead) = (Arc::clone(&self.state), Vec::new());
        let (catalog, mut batch) = (state.host.environment.catalog.view(), batch.into_iter());
        let mut room = RENDERED_BYTES_FACTOR * state.renderer.definition.batch.bytes;
        while room > 0
            && let Some(taken) = batch.next()
        {
            let rendering = state.renderer.render(&taken.message, &catalog);
            let is_skipped = rendering.as_ref().is_ok_and(|it| it.records.is_empty());
            let records = rendering
                .map_err(|error| dead.push((taken.clone(), error.to_string())))
                .unwrap_or_default()
                .records;
            room = room.saturating_sub(records.iter().map(|record| record.body.len()).sum());
            self.pending.push_back(Rendered { taken, records, is_skipped });
            tokio::task::coop::consume_budget().await;
        }
        drop(catalog);
        self.give_back(batch);
        self.bury(dead).await
    }

    fn give_back(&self, messages: impl DoubleEndedIterator<Item = LaneMessage>) {
        let mut lanes = self.state.lanes.lock();
        messages.rev().for_each(|message| lanes.give_back(message));
        self.state.changed.notify_one();
    }

    /// Sends the first `count` messages.
    async fn attempt(&mut self, count: usize) -> Result<Result<(), SendFailure>, Stopped> {
        let state = Arc::clone(&self.state);
        let (lease, limit) = (&state.host.environment.lease, state.renderer.definition.timeout);
        if *state.is_stopping.borrow() || !lease.is_valid() {
            self.unless_stopping(lease.until_valid()).await?;
        }
        let (mut outgoing, mut indices) = (Vec::new(), Vec::new());
        {
            let mut lanes = state.lanes.lock();
            // What another node sends by now is left to it.
            for (index, it) in self
                .pending
                .range(..count)
                .enumerate()
                .filter(|(_, it)| !it.records.is_empty() && lanes.has(it.taken.lane))
            {
                outgoing.push(BatchEntry {
                    partition: it.taken.lane.partition,
                    message: &it.taken.message,
                    records: &it.records,
                });
                indices.push(index);
            }
        }
        let result = match outgoing.is_empty() {
            true => Ok(()),
            false => timeout(limit, state.target.send(&outgoing)).await.unwrap_or_else(|_elapsed| {
                Err(SendFailure::not_ready(
                    "send",
                    format_args!("the target does not answer within {limit:?}"),
                ))
            }),
        };
        let told = |failure: SendFailure| SendFailure {
            at: failure.at.map(|at| indices[at]),
            ..failure.without(state.secrets.values())
        };
        Ok(result.map_err(told))
    }

    /// The first `count` messages are done.
    fn settle(&mut self, count: usize, are_sent: bool) {
        let RunnerState { lanes, health, changed, .. } = &*self.state;
        let (mut lanes, mut sent, mut skipped) = (lanes.lock(), 0, 0);
        let mut is_news = !lanes.has_done();
        for it in self.pending.drain(..count) {
            if lanes.has(it.taken.lane) {
                sent += u64::from(are_sent && !it.records.is_empty());
                skipped += u64::from(it.is_skipped);
                is_news |= lanes.settle(&it.taken);
            }
        }
        health.sent.fetch_add(sent, Ordering::Relaxed);
        health.skipped.fetch_add(skipped, Ordering::Relaxed);
        if is_news {
            changed.notify_one();
        }
        self.attempts = None;
    }

    async fn fail(&mut self, mut count: usize, failure: SendFailure) -> Result<(), Stopped> {
        if let Some(at) = failure.at {
            if at > 0 {
                self.settle(at, true);
                count -= at;
            }
            if failure.blame != Blame::Target && count > 1 {
                self.parts.push(count - 1);
                count = 1;
            }
        }
        let retry = self.state.renderer.definition.retry;
        // With `retry` the whole batch is repeated, as the original's triggers do (U-I4).
        let is_unclear = failure.blame == Blame::Unclear && retry.is_none();
        let sent = self.state.health.sent.load(Ordering::Relaxed);
        let has_taken_others = is_unclear && sent > *self.sent_before_doubt.get_or_insert(sent);
        // Halving loses nothing, so an unclear failure does not wait for it. What the halves show is evidence.
        if count > 1 && (failure.blame == Blame::Content || is_unclear) {
            self.parts.extend([count / 2, count.div_ceil(2)]);
            return Ok(());
        }
        if failure.blame == Blame::Content {
            return self.give_up(count, &failure).await;
        }
        if is_unclear {
            self.keep_one_lane();
        }
        let health = &self.state.health;
        let new = || Attempts {
            trouble: Trouble::new(health),
            skips: health.skips.subscribe(),
            backoff: RETRY,
            failures: 0,
            suspicions: 0,
        };
        let mut attempts = self.attempts.take().unwrap_or_else(new);
        attempts.failures += 1;
        attempts.suspicions += u32::from(has_taken_others);
        if attempts.suspicions >= UNCLEAR_FAILURES
            || retry.is_some_and(|retry| attempts.failures > retry.attempts)
        {
            return self.give_up(count, &failure).await;
        }
        let pause = retry.map_or_else(|| attempts.backoff.next_delay(), |retry| retry.wait);
        let pause = pause.max(failure.retry_after.unwrap_or_default().min(RETRY_AFTER_MAX));
        attempts
            .trouble
            .note(failure.clone(), self.pending.range(..count).filter(|it| !it.records.is_empty()).count());
        let is_skipped = async {
            tokio::select! {
                () = sleep(pause) => false,
                _ = attempts.skips.changed() => true,
            }
        };
        if self.unless_stopping(is_skipped).await? {
            return self.give_up(count, &failure).await;
        }
        self.parts.push(count);
        self.attempts = Some(attempts);
        Ok(())
    }

    /// One message is in doubt. The other lanes go on in other batches, which also shows whether the target works.
    fn keep_one_lane(&mut self) {
        let lane = self.pending[0].taken.lane;
        let own = self.pending.iter().take_while(|it| it.taken.lane == lane).count();
        if own < self.pending.len() {
            let others = self.pending.split_off(own);
            self.parts.clear();
            self.give_back(others.into_iter().map(|it| it.taken));
        }
    }

    async fn unless_stopping<T>(&self, work: impl Future<Output = T>) -> Result<T, Stopped> {
        let mut is_stopping = self.state.is_stopping.subscribe();
        tokio::select! {
            biased;
            _ = is_stopping.wait_for(|it| *it) => Err(Stopped),
            done = work => Ok(done),
        }
    }

    async fn give_up(&mut self, count: usize, failure: &SendFailure) -> Result<(), Stopped> {
        let failed = self.pending.range(..count).filter(|it| !it.records.is_empty());
        self.bury(failed.map(|it| (it.taken.clone(), failure.to_string())).collect()).await?;
        self.settle(count, false);
        self.sent_before_doubt = None;
        Ok(())
    }

    /// Returns when a majority has the messages as dead letters.
    async fn bury(&self, mut dead: Vec<(LaneMessage, String)>) -> Result<(), Stopped> {
        if dead.is_empty() {
            return Ok(());
        }
        let RunnerState { host, output, epoch, health, lanes, .. } = &*self.state;
        dead.retain(|(it, _)| lanes.lock().has(it.lane));
        let (mut batches, mut applied) = (BTreeMap::<u16, (Vec<QueueCommand>, usize)>::new(), Vec::new());
        for (it, error) in &dead {
            let (commands, bytes) = batches.entry(it.lane.partition).or_default();
            let message = dead_letters::letter(&it.message, error, false);
            commands.push(QueueCommand::Transfer(Transfer {
                from: output.id,
                place: it.place.clone(),
                to: output.dead_letters(),
                message,
            }));
            *bytes += it.message.bytes() + error.len();
            if *bytes >= PAGE_BYTES {
                applied.push(host.submit(it.lane.partition, *epoch, std::mem::take(commands)));
                *bytes = 0;
            }
        }
        applied.extend(
            batches.into_iter().map(|(partition, (commands, _))| host.submit(partition, *epoch, commands)),
        );
        let are_applied = futures::future::join_all(applied).await.into_iter().all(|it| it);
        are_applied.then(|| health.note_dead(dead.len() as u64)).ok_or(Stopped)
    }
}

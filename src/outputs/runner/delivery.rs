//! Sends one batch, and handles its failures in the same way for all targets.
//!
//! | Failure | Action |
//! | --- | --- |
//! | the target is not ready | the unconfirmed records are retried after a pause; after a timeout in smaller requests |
//! | a resource limit is exceeded | smaller requests follow at once; a single message is retried after a pause |
//! | the content is refused | the batch is divided until the record is found; its message becomes a dead letter |
//! | unclear | the request is halved until the record is found, which waits for [evidence](super::doubt) |
//!
//! A batch with refused content is first *split* by publisher into deliveries that run concurrently, so that no
//! publisher waits while another's records are searched. Records that must stay in order are then halved.

use std::ops::Range;
use std::sync::Arc;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use rookery_egress::failure::{Blame, SendFailure};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{sleep, timeout};

use super::doubt::{PROBES_MAX, PROBING_MAX, QUICK_RETRY, RETRY, RecordDoubt, SendRetries, UNCLEAR_FAILURES};
use super::lanes::LaneBatch;
use super::pending::PendingRecords;
use super::rendering::render;
use super::shared::{RunnerState, RunnerStopped};
use super::suspects::{self, Suspicion};
use crate::pace::now;
use crate::targets::contract::SendReceipts;

struct Delivery {
    state: Arc<RunnerState>,
    pending: PendingRecords,
    /// The lengths of the parts in which the pending records are to be sent. The next part is the last entry.
    parts: Vec<usize>,
    retries: Option<SendRetries>,
    /// Whether each record gets its own request. Also set when retrying an unclear failure, because that batch ignores
    /// the `batch` limits.
    is_one_by_one: bool,
    /// The earlier unclear failures of the first pending record.
    doubt: Option<RecordDoubt>,
    /// The last request before the unclear failure that is being narrowed down.
    unclear_since: Option<u64>,
    /// The version of the lanes against which the pending records were checked.
    lanes_version: u64,
    /// Whether the target has refused content, and has accepted nothing from this delivery since.
    follows_refusal: bool,
    /// The pending records after a split. Each group continues as a delivery of its own.
    groups: Vec<PendingRecords>,
}

/// The result of one request.
struct Answer {
    confirmed: usize,
    /// Why the remaining records were not confirmed.
    failure: Option<SendFailure>,
}

/// Ends when every message is finished or back in its lane, or when the runner stops.
pub(super) async fn deliver(state: Arc<RunnerState>, batch: LaneBatch) {
    let Ok(()) = state.unless_stopping(state.target.before_rendering()).await else { return };
    let Ok(Some(rendered)) = state.unless_stopping(render(&state, batch.messages)).await else { return };
    let is_one_by_one = batch.doubt.is_some() || state.renderer.definition.is_one_by_one();
    // The message in doubt may have no records any more, for example because it has expired.
    let doubt = batch.doubt.filter(|_| !rendered.messages[0].records.is_empty());
    let whole = Delivery::new(&state, PendingRecords::new(Arc::clone(&state), rendered));
    let whole = Delivery { is_one_by_one, doubt: doubt.map(|doubt| *doubt), ..whole };
    let mut running = FuturesUnordered::new();
    running.push(whole.run());
    while let Some(ended) = running.next().await {
        for group in ended.unwrap_or_default() {
            running.push(Delivery { follows_refusal: true, ..Delivery::new(&state, group) }.run());
        }
        if !running.is_empty() {
            // The delivery may have returned messages to their lanes.
            state.changed.notify_one();
        }
    }
}

impl Delivery {
    fn new(state: &Arc<RunnerState>, pending: PendingRecords) -> Self {
        Self {
            state: Arc::clone(state),
            pending,
            parts: Vec::new(),
            retries: None,
            is_one_by_one: false,
            doubt: None,
            unclear_since: None,
            lanes_version: 0,
            follows_refusal: false,
            groups: Vec::new(),
        }
    }

    /// Returns the groups into which the records were split, if they were.
    async fn run(mut self) -> Result<Vec<PendingRecords>, RunnerStopped> {
        self.skip_doubt_if_requested();
        loop {
            self.pending.settle().await?;
            if self.pending.len() == 0 {
                return Ok(self.groups);
            }
            let permit = self.state.until_allowed_to_send().await?;
            let version = self.state.lanes.lock().version();
            if std::mem::replace(&mut self.lanes_version, version) != version && self.pending.drop_moved() {
                self.parts.clear();
                self.doubt = None;
            } else if !self.skip_doubt_if_requested() {
                self.send_next_part(permit).await?;
            }
        }
    }

    async fn send_next_part(&mut self, permit: OwnedSemaphorePermit) -> Result<(), RunnerStopped> {
        let is_alone = self.doubt.is_some() || self.is_one_by_one;
        let mut wanted = self.parts.pop().unwrap_or(usize::MAX);
        // Halving would take two requests for each record of a source that sends nothing valid.
        if self.follows_refusal && self.suspicion(0) == Suspicion::Constant {
            let unit = self.pending.unit_end(0);
            self.push_part(wanted.min(self.pending.len()).saturating_sub(unit));
            wanted = unit;
        }
        let part = self.pending.request_length(if is_alone { 1 } else { wanted });
        let count = self.pending.request_length(self.fitting(part));
        let Answer { confirmed, failure } = self.request(0..count).await;
        drop(permit);
        if confirmed > 0 {
            self.follows_refusal = false;
            self.retries = None;
            self.doubt = None;
        }
        match failure {
            Some(failure) => {
                self.pending.settle().await?;
                self.fail(part - confirmed, count - confirmed, failure).await
            }
            None => {
                self.push_part(part - confirmed);
                // A success is evidence against the remaining halves, but not against later records.
                self.unclear_since.take_if(|_| self.parts.is_empty());
                Ok(())
            }
        }
    }

    /// How many of the first `count` records fit into the current request size.
    fn fitting(&self, count: usize) -> usize {
        let bytes_max = self.state.pace.request_bytes_max();
        let mut bytes = 0;
        let is_too_much = |size| {
            bytes += size;
            bytes > bytes_max
        };
        self.pending.sizes(count).position(is_too_much).unwrap_or(count)
    }

    fn push_part(&mut self, count: usize) {
        if count > 0 {
            self.parts.push(count);
        }
    }

    /// Sends records once, and removes those that the target confirms.
    async fn request(&mut self, range: Range<usize>) -> Answer {
        let RunnerState { target, pace, evidence, renderer, secrets, .. } = &*self.state;
        let limit = renderer.definition.timeout;
        let bytes = self.pending.sizes(range.end).skip(range.start).sum();
        let entries = self.pending.entries(range.clone());
        let receipts = SendReceipts::new(entries.len(), pace);
        let number = evidence.start_request();
        let started = now();
        let result = tokio::select! {
            biased;
            result = target.send(&entries, &receipts) => result,
            () = receipts.until_stalled(limit) => Err(SendFailure::timeout(limit)),
        };
        let outcomes = receipts.outcomes();
        match &result {
            Ok(()) => pace.grow(bytes, (now() - started).div_duration_f64(limit)),
            Err(failure) if failure.is_timeout => {
                pace.shrink(bytes);
                // If a firewall has dropped one connection's state, it has probably dropped the others too.
                target.close_idle(std::time::Duration::ZERO);
            }
            Err(failure) if failure.exceeds_limit => pace.shrink(bytes),
            Err(SendFailure { retry_after: Some(pause), blame: Blame::Target | Blame::Unclear, .. }) => {
                pace.pause(*pause);
            }
            // Records that were accepted behind the failing one are evidence, although in the same request.
            Err(SendFailure { blame: Blame::Unclear, .. }) if !outcomes.is_sorted_by_key(Option::is_none) => {
                self.unclear_since.get_or_insert(number - 1);
            }
            _ => {}
        }
        for (index, error) in receipts.take_rejections() {
            self.pending.note_error(range.start + index, error);
        }
        let confirmed = self.pending.confirm(range.start, &outcomes);
        assert!(confirmed > 0 || result.is_err(), "a successful request confirms a record");
        if confirmed > 0 {
            evidence.note_accepted(number);
        }
        let failure = result.err().filter(|_| confirmed < range.len());
        Answer { confirmed, failure: failure.map(|failure| failure.without(secrets.values())) }
    }

    /// Handles the failure of the first `count` records, which begin a part of `part` records.
    async fn fail(&mut self, part: usize, count: usize, failure: SendFailure) -> Result<(), RunnerStopped> {
        if self.skip_doubt_if_requested() {
            return Ok(());
        }
        let is_located = self.state.target.answers_each_record();
        match failure.blame {
            Blame::Target if failure.exceeds_limit && count > self.pending.unit_end(0) => {
                // `request` has lowered the size limit, so the next attempt is smaller.
                self.push_part(part);
                return Ok(());
            }
            Blame::Target => return self.retry_later(part, &failure).await,
            // With `retry` the whole batch is repeated, as the triggers of Yandex IoT Core do (U-I4).
            Blame::Unclear if self.state.renderer.definition.retry.is_some() => {
                return self.retry_later(if is_located { 1 } else { part }, &failure).await;
            }
            Blame::Unclear => {
                self.unclear_since.get_or_insert(self.state.evidence.last_request());
            }
            Blame::Content => self.follows_refusal = true,
        }
        let unit = self.pending.unit_end(0);
        if count > unit && !is_located {
            if failure.blame == Blame::Content
                && let Some(groups) = self.independent_groups()
            {
                self.groups = self.pending.split(groups);
            } else {
                self.halve(part, count);
            }
            return Ok(());
        }
        self.push_part(part - unit);
        match failure.blame {
            Blame::Content => self.refuse(unit, &failure),
            _ => self.doubt_first(failure).await?,
        }
        Ok(())
    }

    fn suspicion(&self, position: usize) -> Suspicion {
        self.state.lanes.lock().suspicion(self.pending.source(position))
    }

    /// The group of each pending record, if they can be divided into groups that need no order between them.
    fn independent_groups(&self) -> Option<Vec<usize>> {
        let is_strictly_ordered = self.state.target.transactional().is_some();
        let records = (0..self.pending.len()).map(|position| {
            let source = self.pending.source(position);
            let publisher = if is_strictly_ordered { "" } else { source.publisher() };
            ((source.lane.partition, publisher), self.suspicion(position) != Suspicion::None)
        });
        suspects::groups(records, self.state.parallel)
    }

    /// Divides a part whose first `count` records have failed together. If only some are suspects, this halves the
    /// suspects instead, and the middle one gets a request of its own.
    fn halve(&mut self, part: usize, count: usize) {
        let suspects: Vec<usize> = (0..count).filter(|it| self.suspicion(*it) != Suspicion::None).collect();
        let middle = suspects.get(suspects.len() / 2).copied().filter(|_| suspects.len() < count);
        let half = self.pending.request_length(middle.unwrap_or_else(|| count.div_ceil(2)));
        let rest = if middle.is_some_and(|it| it >= half) { self.pending.unit_end(half) } else { half };
        self.push_part(part - rest);
        self.push_part(rest - half);
        self.push_part(half);
    }

    /// Pauses before the first `count` records are sent again, unless `retry` or an operator gives up on them.
    async fn retry_later(&mut self, count: usize, failure: &SendFailure) -> Result<(), RunnerStopped> {
        let bound = self.state.renderer.definition.retry;
        let retries = self.retries.get_or_insert_with(|| SendRetries::new(&self.state.health, RETRY));
        retries.failures += 1;
        let is_exhausted = bound.is_some_and(|bound| retries.failures > bound.attempts);
        if !is_exhausted {
            retries.trouble.note(failure.clone(), self.pending.message_count(count));
            let delay = bound.map_or_else(|| retries.backoff.next_delay(), |bound| bound.wait);
            let pause = async {
                sleep(delay).await;
                self.state.pace.until_resumed().await;
            };
            // A skip also ends the pause, so either branch may be the first to notice the skip.
            let pause_or_skip = async {
                tokio::select! {
                    () = retries.until_skipped() => {}
                    () = pause => {}
                }
            };
            self.state.unless_stopping(pause_or_skip).await?;
        }
        if retries.is_skipped() {
            self.skip(count, failure);
        } else if is_exhausted {
            self.refuse(self.pending.message_end(count - 1), failure);
        } else {
            self.push_part(count);
        }
        Ok(())
    }

    /// Returns whether an operator has skipped the message in doubt.
    fn skip_doubt_if_requested(&mut self) -> bool {
        let Some(doubt) = self.doubt.take_if(|doubt| doubt.retries.is_skipped()) else { return false };
        self.skip(1, &doubt.failure);
        true
    }

    /// Gives up on the messages of the first `count` records, as an operator has requested.
    fn skip(&mut self, count: usize, failure: &SendFailure) {
        // A request that was in flight during the skip may have started a new pause.
        self.state.pace.resume();
        self.refuse(self.pending.message_end(count - 1), failure);
    }

    fn refuse(&mut self, count: usize, failure: &SendFailure) {
        self.pending.refuse(0..count, failure);
        self.retries = None;
        self.doubt = None;
        self.unclear_since = None;
    }

    fn new_doubt(&self, failure: &SendFailure) -> RecordDoubt {
        let was_blamed = self.state.lanes.lock().was_blamed(self.pending.source(0));
        RecordDoubt {
            retries: SendRetries::new(&self.state.health, if was_blamed { QUICK_RETRY } else { RETRY }),
            failure: failure.clone(),
            since_request: self.unclear_since.unwrap_or_else(|| self.state.evidence.last_request()),
            failures_with_evidence: 0,
        }
    }

    /// Handles a failure of the first record that either the record or the target may have caused.
    async fn doubt_first(&mut self, failure: SendFailure) -> Result<(), RunnerStopped> {
        let mut doubt = self.doubt.take().unwrap_or_else(|| self.new_doubt(&failure));
        // A transactional target is judged without pauses: its errors are reproducible, and the whole lane waits.
        let needed = if self.state.target.transactional().is_some() { 1 } else { UNCLEAR_FAILURES };
        doubt.retries.failures += 1;
        if self.state.evidence.has_accepted_after(doubt.since_request) {
            doubt.failures_with_evidence += 1;
            if doubt.failures_with_evidence >= needed {
                self.state.lanes.lock().note_blamed(self.pending.source(0));
                self.refuse(self.pending.unit_end(0), &failure);
                return Ok(());
            } else if doubt.failures_with_evidence == 1 {
                doubt.retries.backoff.reset();
            }
        } else if doubt.retries.failures >= needed && self.may_probe() {
            let started = now();
            let outcome = self.probe(&failure).await?;
            self.state.evidence.end_probes(now() - started, outcome != Probed::NothingAccepted);
            match outcome {
                Probed::NothingAccepted => {}
                Probed::FirstOvertaken => {
                    self.unclear_since = None;
                    return Ok(());
                }
                Probed::TargetWorks => {
                    self.doubt = Some(doubt);
                    return Ok(());
                }
            }
        }
        doubt.retries.trouble.note(failure.clone(), 1);
        doubt.failure = failure;
        let due = now() + doubt.retries.backoff.next_delay();
        self.pending.hold_first(doubt, due);
        Ok(())
    }

    fn may_probe(&self) -> bool {
        let RunnerState { pace, evidence, .. } = &*self.state;
        self.pending.unit_end(0) < self.pending.len()
            && pace.paused_until() <= now()
            && evidence.start_probes()
    }

    /// No other traffic shows whether the target works, so this tries the records behind the first, one at a time.
    async fn probe(&mut self, first_failure: &SendFailure) -> Result<Probed, RunnerStopped> {
        let state = Arc::clone(&self.state);
        let deadline = now() + PROBING_MAX;
        let mut failures = vec![first_failure.clone()];
        let mut start = self.pending.unit_end(0);
        while start < self.pending.len() && failures.len() <= PROBES_MAX && now() < deadline {
            let _permit = state.until_allowed_to_send().await?;
            let end = self.pending.unit_end(start);
            let failure = if let Some(target) = state.target.transactional() {
                let number = state.evidence.start_request();
                let entries = self.pending.entries(start..end);
                let limit = state.renderer.definition.timeout;
                let Ok(result) = timeout(limit, target.dry_run(&entries)).await else { break };
                let Err(failure) = result else {
                    state.evidence.note_accepted(number);
                    return Ok(Probed::TargetWorks);
                };
                failure
            } else {
                let publisher = self.pending.source(start).publisher().to_owned();
                let Some(failure) = self.send_probe(start..end).await else {
                    return Ok(self.refuse_overtaken(&publisher, &failures));
                };
                failure
            };
            if failure.blame == Blame::Target || failure.retry_after.is_some() {
                break;
            }
            failures.push(failure);
            start = end;
        }
        Ok(Probed::NothingAccepted)
    }

    /// Sends a record, and repeats it once after an unclear failure, which the previous record may have caused:
    /// Mosquitto closes the connection just after it has refused a message.
    async fn send_probe(&mut self, record: Range<usize>) -> Option<SendFailure> {
        let failure = self.request(record.clone()).await.failure?;
        if failure.blame == Blame::Unclear && failure.retry_after.is_none() {
            return self.request(record).await.failure;
        }
        Some(failure)
    }

    /// The target has accepted a record of `publisher` right after the first records failed with `failures`. That
    /// publisher's failed records are refused, because sending them again could break its order.
    fn refuse_overtaken(&mut self, publisher: &str, failures: &[SendFailure]) -> Probed {
        let is_first_overtaken = self.pending.source(0).publisher() == publisher;
        for (position, failure) in failures.iter().enumerate().rev() {
            if self.pending.source(position).publisher() == publisher {
                self.state.lanes.lock().note_blamed(self.pending.source(position));
                self.pending.refuse(position..position + 1, failure);
            }
        }
        if is_first_overtaken { Probed::FirstOvertaken } else { Probed::TargetWorks }
    }
}

/// The result of a round of probes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Probed {
    NothingAccepted,
    /// The record in doubt is still pending, and its next failure counts against it.
    TargetWorks,
    /// The record in doubt has been refused.
    FirstOvertaken,
}

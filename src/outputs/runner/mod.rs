//! Runs one output on this node: reads ahead in its [`lanes`], starts a [`delivery`] for each batch, and acknowledges
//! the finished messages. [`read_ahead`] sizes the reads, and the output's [`progress`] decides whether it may borrow
//! memory for them. Messages beyond that memory need [`turn_taking`] with other outputs. All runners of a
//! node share one [`schedule`] of [`ticks`].
//!
//! A delivery begins with [`rendering`], within the output's [`memory`]. It tracks its [`pending`] records, and weighs
//! the evidence for a record in [`doubt`]. After a rejection, [`suspects`] guide its search for the bad records.
//! [`shared`] is the state that all batches have in common.

mod delivery;
mod doubt;
mod lanes;
mod memory;
mod pending;
mod progress;
mod read_ahead;
mod rendering;
mod schedule;
mod shared;
mod suspects;
mod ticks;
mod turn_taking;

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::join_all;
use rookery_egress::failure::SendFailure;
use rookery_engine::domain::output::Output;
use rookery_engine::domain::queue::copies::each_partition;
use rookery_engine::store::queues::{PendingRequest, QueueRead};
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::task::{JoinError, JoinSet};
use tokio::time::{Instant, interval, sleep, sleep_until, timeout};

use self::delivery::deliver;
use self::doubt::{RETRY, TargetEvidence};
use self::lanes::{Gathered, LaneId, LaneRead, Lanes};
use self::memory::RecordMemory;
use self::progress::Progress;
use self::read_ahead::{ArrivingPage, PageMemory};
pub(crate) use self::schedule::RunnerSchedule;
use self::shared::RunnerState;
use self::turn_taking::{OverdraftWait, RetryPause};
use crate::definition::BatchLimits;
use crate::health::{OngoingFailure, OutputHealth};
use crate::host::OutputHost;
use crate::pace::now;
use crate::record::Renderer;
use crate::targets;
use crate::turns::{ShortTurns, TurnQueue, ValueMemory};

/// How long a stopping runner waits for responses, and then for its acknowledgements to commit.
const STOP_WAIT: Duration = Duration::from_secs(2);
/// How often a runner with a loan or an overdraft checks whether other outputs need the memory.
const LOAN_CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// Pooled connections are closed after one to two times this idle time, before firewalls typically drop them.
const IDLE_MAX: Duration = Duration::from_secs(30);

/// The supervisor's current instructions to a runner.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RunnerOrders {
    /// The partitions to read, as a bit mask.
    pub partitions: u64,
    /// The runner's guaranteed share of the memory for outputs.
    pub memory_bytes: usize,
}

/// The parameters for starting a runner.
#[derive(Clone)]
pub(crate) struct RunnerAssignment {
    pub host: Arc<OutputHost>,
    pub output: Arc<Output>,
    pub epoch: u64,
    pub health: Arc<OutputHealth>,
    pub schedule: Arc<RunnerSchedule>,
    /// The runner stops when its sender is dropped.
    pub orders: watch::Receiver<RunnerOrders>,
}

/// The result of a lane's read, and when it arrived.
type ReadResult = (LaneId, ArrivingPage, Instant);

struct Runner {
    state: Arc<RunnerState>,
    schedule: Arc<RunnerSchedule>,
    batches: JoinSet<()>,
    /// The queue reads in flight. There is at most one per lane, which bounds the `pages` channel.
    requests: BTreeMap<u16, PendingRequest>,
    pages: mpsc::UnboundedSender<ReadResult>,
    read_ahead: PageMemory,
    overdraft_wait: OverdraftWait,
    retry_pause: RetryPause,
    progress: Progress,
}

/// Runs the output until the supervisor drops the `orders` sender.
pub(crate) async fn run(assignment: RunnerAssignment) {
    restart_after_panics(&assignment.health, assignment.orders.clone(), || run_once(assignment.clone()))
        .await;
}

/// A panic fails this output alone. All its state is rebuilt from the queues, so it can safely start again.
async fn restart_after_panics<F: Future<Output = Result<(), JoinError>>>(
    health: &Arc<OutputHealth>,
    mut orders: watch::Receiver<RunnerOrders>,
    mut start: impl FnMut() -> F,
) {
    let mut backoff = RETRY;
    while !matches!(AssertUnwindSafe(start()).catch_unwind().await, Ok(Ok(()))) {
        let trouble = OngoingFailure::new(health);
        let problem = "the output is restarting after an internal error; see the node's log";
        trouble.note(SendFailure::not_ready("node", problem), 0);
        if timeout(backoff.next_delay(), until_stopped(&mut orders)).await.is_ok() {
            return;
        }
    }
}

async fn until_stopped(orders: &mut watch::Receiver<RunnerOrders>) {
    while orders.changed().await.is_ok() {}
}

/// Fails if a batch has panicked.
async fn run_once(assignment: RunnerAssignment) -> Result<(), JoinError> {
    let (mut orders, schedule) = (assignment.orders.clone(), Arc::clone(&assignment.schedule));
    let state = tokio::select! {
        state = prepare(assignment) => Arc::new(state),
        () = until_stopped(&mut orders) => return Ok(()),
    };
    let (pages, mut answers) = mpsc::unbounded_channel();
    let mut runner = Runner {
        state: Arc::clone(&state),
        schedule,
        batches: JoinSet::new(),
        requests: BTreeMap::new(),
        pages,
        read_ahead: PageMemory::new(&state.host.memory),
        overdraft_wait: OverdraftWait::default(),
        retry_pause: RetryPause::new(),
        progress: Progress::Delivering(now()),
    };
    let mut background = state.target.run();
    let mut idle_checks = interval(IDLE_MAX);
    let mut skips = state.health.skips.subscribe();
    let mut partitions = 0;
    loop {
        // One pass handles all that has happened so far.
        let _was_notified = state.changed.notified().now_or_never();
        while let Some(ended) = runner.batches.try_join_next() {
            ended?;
        }
        while let Ok(result) = answers.try_recv() {
            runner.add_page(result);
        }
        let wanted = *orders.borrow_and_update();
        if std::mem::replace(&mut partitions, wanted.partitions) != wanted.partitions {
            // Acknowledge first, so that a partition's next leader does not resend finished messages.
            runner.schedule.acknowledge_now(&state);
            state.lanes.lock().set_partitions(partitions);
            state.target.set_partitions(partitions);
            runner.requests.retain(|partition, _| partitions >> partition & 1 == 1);
        }
        runner.update_memory(wanted.memory_bytes);
        if runner.progress == Progress::Stalled && (runner.gives_way() || runner.must_repay()) {
            tokio::select! {
                () = runner.start_over(partitions) => continue,
                () = &mut background => continue,
            }
        }
        let resume_at = runner.retry_pause.check_end();
        if resume_at.is_none() {
            runner.read();
        }
        let batch_at = runner.start_batches();
        let has_done = state.lanes.lock().has_done();
        if has_done {
            runner.schedule.acknowledge_later(&state);
        }
        let loan_check_at = (runner.has_loan() || runner.is_overdrawn()).then(|| now() + LOAN_CHECK_INTERVAL);
        let read_at = resume_at.or_else(|| state.lanes.lock().next_read_due());
        let wake_at = [batch_at, loan_check_at, read_at].into_iter().flatten().min();
        let pages_at = state.lanes.lock().pages_needed_at(now());
        tokio::select! {
            Some(result) = next_page(&mut answers, pages_at) => runner.add_page(result),
            charge = runner.overdraft_wait.until_granted() => runner.read_ahead.granted = Some(charge),
            Some(ended) = runner.batches.join_next() => ended?,
            () = state.changed.notified() => {}
            () = sleep_until(wake_at.unwrap_or_else(now)), if wake_at.is_some() => {}
            () = &mut background => {}
            _ = idle_checks.tick() => state.target.close_idle(IDLE_MAX),
            _ = skips.changed() => {
                state.pace.resume();
                runner.retry_pause.note_skip();
                state.lanes.lock().make_holds_due(now());
            }
            changed = orders.changed() => if changed.is_err() { break },
        }
    }
    tokio::select! {
        () = runner.stop(partitions) => {}
        () = background => {}
    }
    Ok(())
}

/// Pages that arrive before `earliest` do not wake the runner.
async fn next_page(
    answers: &mut mpsc::UnboundedReceiver<ReadResult>,
    earliest: Option<Instant>,
) -> Option<ReadResult> {
    if let Some(earliest) = earliest.filter(|earliest| now() < *earliest) {
        sleep_until(earliest).await;
    }
    answers.recv().await
}

/// Opens the target, and retries until that succeeds: the key for its secrets may be missing.
async fn prepare(assignment: RunnerAssignment) -> RunnerState {
    let RunnerAssignment { host, output, epoch, health, schedule, .. } = assignment;
    let (trouble, mut backoff) = (OngoingFailure::new(&health), RETRY);
    loop {
        match targets::open(&host, &output, &health).await {
            Ok((definition, target, secrets)) => {
                let mut lanes = Lanes::new(target.transactional().is_some());
                if definition.has_aligned_batches {
                    lanes = lanes.aligned_to(definition.batch.wait, |interval| schedule.ticks(interval));
                }
                let renderer = Renderer::new(definition, output.space.clone(), output.id.to_string());
                let memory = RecordMemory::new(&host.memory);
                let parallel = renderer.definition.parallel.min(target.parallel_max());
                return RunnerState {
                    host,
                    output,
                    epoch,
                    health,
                    renderer,
                    target,
                    secrets,
                    lanes: lanes.into(),
                    memory,
                    parallel,
                    requests: Arc::new(Semaphore::new(parallel)),
                    rendering: TurnQueue::default(),
                    values: ValueMemory::default(),
                    short_turns: ShortTurns::default(),
                    pace: Arc::default(),
                    evidence: TargetEvidence::default(),
                    changed: Arc::default(),
                    is_stopping: watch::Sender::new(false),
                };
            }
            Err(failure) => trouble.note(failure, 0),
        }
        sleep(backoff.next_delay().min(Duration::from_secs(5))).await;
    }
}

impl Runner {
    fn update_memory(&mut self, guarantee: usize) {
        let RunnerState { host, lanes, health, pace, memory, .. } = &*self.state;
        host.memory.fit_into(host.environment.catalog.memory().latest());
        let is_failing = health.is_failing() || now() < pace.paused_until();
        let mut lanes = lanes.lock();
        let has_progress = lanes.take_progress();
        self.progress = self.progress.next(has_progress, is_failing, now());
        if has_progress {
            self.retry_pause.note_progress();
        }
        // Half of the memory is for messages, and half for their records.
        self.read_ahead.set_terms(guarantee / 2, self.progress.may_borrow(), lanes.len());
        memory.set_terms(guarantee / 2, self.progress.may_borrow());
        lanes.release_memory(&mut self.read_ahead);
    }

    fn has_loan(&self) -> bool {
        self.read_ahead.account.has_loan() || self.state.memory.account.has_loan()
    }

    fn must_repay(&self) -> bool {
        self.state.host.memory.is_short() && self.has_loan()
    }

    fn is_overdrawn(&self) -> bool {
        self.state.lanes.lock().is_overdrawn() || self.state.memory.is_overdrawn()
    }

    /// Begins a pause if this output has failed with an overdraft that others wait for. It must then start over.
    fn gives_way(&mut self) -> bool {
        let RunnerState { host, lanes, memory, health, pace, .. } = &*self.state;
        let is_in_the_way = host.memory.pages.is_awaited() && lanes.lock().is_overdrawn()
            || host.memory.records.is_awaited() && memory.is_overdrawn();
        let has_failed = health.is_failing() || now() < pace.paused_until();
        let gives_way = !self.retry_pause.check_skipping(health) && is_in_the_way && has_failed;
        if gives_way {
            self.retry_pause.begin(health, pace);
        }
        gives_way
    }

    /// Repays the loan of a stalled output: drops all unfinished messages, which are then read again within the
    /// guarantee. A pause that the target has asked for stays in effect.
    async fn start_over(&mut self, partitions: u64) {
        self.stop(partitions).await;
        self.state.is_stopping.send_replace(false);
        self.requests.clear();
        let mut lanes = self.state.lanes.lock();
        lanes.set_partitions(0);
        lanes.set_partitions(partitions);
    }

    fn add_page(&mut self, (lane, page, arrived_at): ReadResult) {
        self.state.lanes.lock().add_page(lane, page, arrived_at, &mut self.read_ahead);
    }

    fn read(&mut self) {
        let RunnerState { host, output, lanes, changed, .. } = &*self.state;
        let reads = lanes.lock().begin_reading(&mut self.read_ahead, now());
        for LaneRead { lane, from, limits } in reads {
            let (messages_max, bytes_max) = (limits.messages_max() as u32, limits.bytes_max() as u32);
            let read = QueueRead { queue: output.id, from, messages_max, bytes_max, waits: limits.waits };
            let (pages, overdraft) = (self.pages.clone(), Arc::clone(&host.memory.arriving_pages));
            let changed = Arc::clone(changed);
            let pass_on = move |page| {
                let page = ArrivingPage::new(page, limits, &overdraft);
                let is_urgent = page.is_urgent(limits);
                if pages.send((lane, page, now())).is_ok() && is_urgent {
                    changed.notify_one();
                }
            };
            self.requests.insert(lane.partition, host.environment.queues.read(lane.partition, read, pass_on));
        }
        self.overdraft_wait.update(&mut self.read_ahead);
    }

    /// Starts the batches that are due, and returns when the next one will be.
    fn start_batches(&mut self) -> Option<Instant> {
        let definition = &self.state.renderer.definition;
        // A batch that waits to be filled would keep its loan for up to an hour.
        let wait = if self.must_repay() { Duration::ZERO } else { definition.batch.wait };
        let limits = BatchLimits { wait, ..definition.batch };
        while self.batches.len() < self.state.parallel {
            let gathered = self.state.lanes.lock().gather(limits, definition.is_one_by_one(), now());
            match gathered {
                Gathered::Batch(batch) => drop(self.batches.spawn(deliver(Arc::clone(&self.state), batch))),
                Gathered::Until(due) => return Some(due),
                Gathered::Nothing => break,
            }
        }
        None
    }

    /// Waits briefly for batches in flight, and acknowledges them. Anything unacknowledged is sent again later.
    async fn stop(&mut self, partitions: u64) {
        self.state.is_stopping.send_replace(true);
        self.overdraft_wait = OverdraftWait::default();
        let _late = timeout(STOP_WAIT, async { while self.batches.join_next().await.is_some() {} }).await;
        self.batches.shutdown().await;
        self.schedule.acknowledge_now(&self.state);
        let RunnerState { host, epoch, .. } = &*self.state;
        let applied = each_partition(partitions).map(|partition| host.submit(partition, *epoch, Vec::new()));
        let _late = timeout(STOP_WAIT, join_all(applied)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_panic_is_reported_and_the_output_starts_again() {
        let health = Arc::default();
        let (_sender, orders) = watch::channel(RunnerOrders { partitions: 1, memory_bytes: 1 });
        let mut panics = [true, false].into_iter();
        let start = || {
            let panics = panics.next().unwrap();
            async move { if panics { panic!("expected by the test") } else { Ok(()) } }
        };
        let mut running = Box::pin(restart_after_panics(&health, orders, start));
        assert!(futures::poll!(&mut running).is_pending());
        assert!(health.failing().0.unwrap().problem.contains("internal error"));
        running.await;
        assert_eq!(health.failing(), (None, 0));
        assert_eq!(panics.next(), None);
    }
}

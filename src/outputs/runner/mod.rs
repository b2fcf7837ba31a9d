//! Runs one output on this node: reads ahead in its [`lanes`], starts a [`delivery`] for each batch, and acknowledges
//! what is done. [`shared`] is what they have in common.

mod delivery;
mod lanes;
mod shared;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use rookery_engine::clock;
use rookery_engine::domain::output::Output;
use rookery_engine::domain::queue::command::{QueueChange, QueueCommand};
use rookery_engine::domain::queue::copies::each_partition;
use rookery_engine::domain::queue::feed::QueuePage;
use rookery_engine::store::queues::{PendingRequest, QueueRead};
use tokio::sync::{Notify, mpsc, watch};
use tokio::task::{JoinError, JoinSet};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use self::delivery::{RETRY, deliver};
use self::lanes::{Gathered, LaneId, MESSAGE_OVERHEAD_BYTES};
use self::shared::RunnerState;
use crate::health::{OutputHealth, Trouble};
use crate::host::OutputHost;
use crate::record::Renderer;
use crate::targets;

/// Acknowledgements wait this long for more, because each is an entry of a log. So much may be sent again after the
/// loss of a node.
const ACKNOWLEDGE_WAIT: Duration = Duration::from_millis(200);
/// How long a runner that stops waits for the answers to its requests, and then for its acknowledgements.
const STOP_WAIT: Duration = Duration::from_secs(2);
/// The largest page.
const PAGE_BYTES_MAX: usize = 256 * 1024;
/// A lane may hold a page in a batch and one ahead, and the records of the first take as much again as both.
const PAGES_PER_LANE: usize = 4;

/// What a runner is to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RunnerOrders {
    /// The partitions that it reads, one bit each.
    pub partitions: u64,
    /// Its share of the memory.
    pub memory_bytes: usize,
}

/// What a runner is started with.
pub(crate) struct Assignment {
    pub host: Arc<OutputHost>,
    pub output: Arc<Output>,
    pub epoch: u64,
    pub health: Arc<OutputHealth>,
    /// The runner stops when its sender is dropped.
    pub orders: watch::Receiver<RunnerOrders>,
}

struct Runner {
    state: Arc<RunnerState>,
    batches: JoinSet<()>,
    /// At most one for each lane, which bounds the channel of their answers.
    requests: BTreeMap<u16, PendingRequest>,
    pages: mpsc::UnboundedSender<(LaneId, Option<QueuePage>)>,
}

fn now() -> Instant {
    clock::monotonic().into()
}

/// Runs until it is told to stop.
///
/// # Errors
/// A batch has panicked, and its lanes would never go on.
pub(crate) async fn run(assignment: Assignment) -> Result<(), JoinError> {
    let mut orders = assignment.orders.clone();
    let state = tokio::select! {
        state = prepare(assignment) => Arc::new(state),
        () = async { while orders.changed().await.is_ok() {} } => return Ok(()),
    };
    let (pages, mut answers) = mpsc::unbounded_channel();
    let mut runner =
        Runner { state: Arc::clone(&state), batches: JoinSet::new(), requests: BTreeMap::new(), pages };
    let (mut background, mut acknowledge_at) = (state.target.run(), None);
    let mut partitions = 0;
    loop {
        let wanted = *orders.borrow_and_update();
        if std::mem::replace(&mut partitions, wanted.partitions) != wanted.partitions {
            // What is done of a partition that moves need not be sent again by its next leader.
            runner.acknowledge();
            state.lanes.lock().set_partitions(partitions);
            runner.requests.retain(|partition, _| partitions >> partition & 1 == 1);
        }
        runner.read(wanted.memory_bytes);
        let batch_at = runner.start_batches();
        if acknowledge_at.is_none() && state.lanes.lock().has_done() {
            acknowledge_at = Some(now() + ACKNOWLEDGE_WAIT);
        }
        let wake_at = batch_at.into_iter().chain(acknowledge_at).min();
        tokio::select! {
            Some(first) = answers.recv() => {
                let (mut lanes, now) = (state.lanes.lock(), now());
                let more = std::iter::from_fn(|| answers.try_recv().ok());
                [first].into_iter().chain(more).for_each(|(lane, page)| lanes.add_page(lane, page, now));
            }
            Some(ended) = runner.batches.join_next() => ended?,
            () = state.changed.notified() => {}
            () = sleep_until(wake_at.unwrap_or_else(now)), if wake_at.is_some() => {}
            () = &mut background => {}
            changed = orders.changed() => if changed.is_err() { break },
        }
        if acknowledge_at.take_if(|at| *at <= now()).is_some() {
            runner.acknowledge();
        }
    }
    tokio::select! {
        () = runner.stop(partitions) => {}
        () = background => {}
    }
    Ok(())
}

/// Waits until the output can be run: its key may be missing.
async fn prepare(Assignment { host, output, epoch, health, .. }: Assignment) -> RunnerState {
    let (trouble, mut backoff) = (Trouble::new(&health), RETRY);
    loop {
        match targets::open(&host, &output, &health).await {
            Ok((definition, target, secrets)) => {
                let renderer = Renderer::new(definition, output.space.clone(), output.id.to_string());
                let (lanes, changed, is_stopping) =
                    (Default::default(), Notify::new(), watch::Sender::new(false));
                return RunnerState {
                    host,
                    output,
                    epoch,
                    health,
                    renderer,
                    target,
                    secrets,
                    lanes,
                    changed,
                    is_stopping,
                };
            }
            Err(failure) => trouble.note(failure, 0),
        }
        sleep(backoff.next_delay().min(Duration::from_secs(5))).await;
    }
}

impl Runner {
    fn read(&mut self, memory_bytes: usize) {
        let RunnerState { host, output, lanes, .. } = &*self.state;
        let mut lanes = lanes.lock();
        let share = memory_bytes / lanes.len().max(1) / PAGES_PER_LANE;
        // Half for the bytes of the messages, half for what each costs beside them.
        let bytes_max = (share / 2).clamp(1, PAGE_BYTES_MAX);
        let messages_max = (bytes_max / MESSAGE_OVERHEAD_BYTES).max(1) as u32;
        for (lane, from) in lanes.begin_reading(2 * bytes_max + MESSAGE_OVERHEAD_BYTES) {
            let read =
                QueueRead { queue: output.id, from, messages_max, bytes_max: bytes_max as u32, waits: true };
            let pages = self.pages.clone();
            let request = host
                .environment
                .queues
                .read(lane.partition, read, move |page| drop(pages.send((lane, page))));
            self.requests.insert(lane.partition, request);
        }
    }

    /// Returns when the next is due.
    fn start_batches(&mut self) -> Option<Instant> {
        let definition = &self.state.renderer.definition;
        while self.batches.len() < definition.parallel.min(self.state.target.parallel_max()) {
            let gathered =
                self.state.lanes.lock().gather(definition.batch, definition.is_one_by_one(), now());
            match gathered {
                Gathered::Batch(batch) => drop(self.batches.spawn(deliver(Arc::clone(&self.state), batch))),
                Gathered::Until(due) => return Some(due),
                Gathered::Nothing => break,
            }
        }
        None
    }

    fn acknowledge(&self) {
        let RunnerState { host, output, epoch, lanes, .. } = &*self.state;
        let done = lanes.lock().take_done();
        for (partition, range, at) in done {
            let command = QueueCommand::Change(output.id, QueueChange::Acknowledge(vec![range], at));
            drop(host.submit(partition, *epoch, vec![command]));
        }
    }

    /// Its successor begins at the heads of the queues, so whatever is not on record by then is sent again.
    async fn stop(mut self, partitions: u64) {
        self.state.is_stopping.send_replace(true);
        let _late = timeout(STOP_WAIT, async { while self.batches.join_next().await.is_some() {} }).await;
        self.batches.shutdown().await;
        self.acknowledge();
        let RunnerState { host, epoch, .. } = &*self.state;
        let applied = each_partition(partitions).map(|partition| host.submit(partition, *epoch, Vec::new()));
        let _late = timeout(STOP_WAIT, join_all(applied)).await;
    }
}

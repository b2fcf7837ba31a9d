//! The event loop of a node's partitions. The loop owns all state, so partitions need no locks or cross-thread
//! wake-ups.
//!
//! A *turn* handles all ready events and runs the Raft cores until they are idle. Only then does it send frames and
//! start a log write, which batches network and disk I/O across partitions.

use std::collections::BTreeSet;
use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::FutureExt as _;
use rookery_proto::rookery::cluster::v1::frame_item::Body;
use rookery_proto::rookery::cluster::v1::{CommandRun, FrameItem, NodeHeartbeat};
use tokio::sync::oneshot;
use tokio::time::{Instant, Sleep};

use super::actions::OwnerActions;
use super::client::PartitionClient;
use super::core::HostContext;
use super::damage::{DamageWatch, own_partitions};
use super::disk_room::{self, DiskPressure, DiskShortfall};
use super::environment::PartitionEnvironment;
use super::groups::{self, Groups, StorageEvent};
use super::handle::{HostCall, PartitionInbox, PartitionStatus};
use super::options::PartitionOptions;
use super::owner::{PartitionLayout, PartitionOwner, RequestOrigin, node_of};
use super::peers::{Interruption, PartitionPeers, node_item};
use super::reported_replicas::reported_replicas;
use super::round::CommitRound;
use super::storage::OpenedStorage;
use crate::interface::disk_space::{DiskReserve, DiskSpace};
use crate::interface::group_commit::CommitDecision;
use crate::interface::health::SyncLatency;

const TICK: Duration = Duration::from_millis(100);
const TICKS_PER_HEARTBEAT: u64 = 2;
const TICKS_PER_PRUNE: u64 = 10;
const TICKS_PER_CLIENT_PRUNE: u64 = 100;
/// A tick delayed by this much means that the loop was not running.
const LATE: Duration = Duration::from_millis(200);
/// The pause before the next turn, when work is left.
const SOON: Duration = Duration::from_millis(1);
/// Limits of one turn, so that a flood of events cannot delay frames and writes.
const EVENTS_MAX: usize = 4096;
const ROUNDS_MAX: usize = 8;
/// The pause before storage that has failed is opened again.
const REOPEN_AFTER: Duration = Duration::from_secs(2);

enum Storage {
    /// The storage will be opened at this time, if needed.
    Closed(Instant),
    Opening(oneshot::Receiver<io::Result<OpenedStorage>>),
    Open(Box<Groups>),
}

#[expect(
    clippy::large_enum_variant,
    reason = "an event is moved once, so a box would only add an allocation"
)]
enum Event {
    Call(HostCall),
    Opened(io::Result<OpenedStorage>),
    Storage(StorageEvent),
}

struct Host {
    inbox: PartitionInbox,
    options: PartitionOptions,
    context: HostContext,
    client: PartitionClient,
    /// When the deferred commands of this node are to be proposed.
    commands_due: Option<Instant>,
    round: CommitRound,
    storage: Storage,
    failure: Option<io::Error>,
    damage: DamageWatch,
    /// Each background job holds a clone, so the reference count shows whether any is running.
    jobs: Arc<()>,
    has_served: bool,
    space: Option<(DiskSpace, DiskReserve)>,
    /// [`Groups::accepted_bytes`] when their growth last caused a measurement of `space`.
    measured_at_bytes: u64,
    started_at: Instant,
    next_tick: Instant,
    ticks: u64,
    has_stopped: bool,
}

/// Runs the partitions of a node until [`super::Partitions::stop`]. The runtime must have one thread. Without
/// partitions it opens no file and sets no timer.
pub async fn run(
    inbox: PartitionInbox,
    owner: Box<dyn PartitionOwner>,
    environment: Arc<dyn PartitionEnvironment>,
    options: PartitionOptions,
) {
    let client = PartitionClient::new(environment.random());
    let now = Instant::now();
    let peers = PartitionPeers::new(environment);
    let layout = PartitionLayout::default();
    let mut host = Host {
        inbox,
        options,
        context: HostContext {
            owner,
            peers,
            layout,
            disk_pressure: DiskPressure::None,
            disk_shortfall: DiskShortfall::default(),
            is_leaving: false,
            is_heartbeat_due: false,
        },
        client,
        commands_due: None,
        round: CommitRound::Idle,
        storage: Storage::Closed(now),
        failure: None,
        damage: DamageWatch::default(),
        jobs: Arc::new(()),
        has_served: false,
        space: None,
        measured_at_bytes: 0,
        started_at: now,
        next_tick: now,
        ticks: 0,
        has_stopped: false,
    };
    let mut timer = pin!(tokio::time::sleep_until(now));
    let mut first = None;
    loop {
        let has_work = host.turn(first).await;
        if host.has_stopped {
            return;
        }
        let deadlines = [has_work.then(|| Instant::now() + SOON), host.commands_due, host.round.deadline()];
        let deadline = deadlines.into_iter().flatten().fold(host.next_tick, Instant::min);
        if timer.deadline() != deadline {
            timer.as_mut().reset(deadline);
        }
        first = poll_fn(|task| host.poll_event_or_timer(task, timer.as_mut())).await;
    }
}

impl Host {
    fn poll_event_or_timer(&mut self, task: &mut Context<'_>, timer: Pin<&mut Sleep>) -> Poll<Option<Event>> {
        match self.poll_event(task) {
            Poll::Pending if self.context.layout.partitions.is_empty() => Poll::Pending,
            Poll::Pending => timer.poll(task).map(|()| None),
            ready => ready.map(Some),
        }
    }

    fn poll_event(&mut self, task: &mut Context<'_>) -> Poll<Event> {
        let of_storage = match &mut self.storage {
            Storage::Closed(_) => Poll::Pending,
            Storage::Opening(opened) => opened.poll_unpin(task).map(|opened| {
                Event::Opened(
                    opened.unwrap_or_else(|_| Err(io::Error::other("opening the storage has panicked"))),
                )
            }),
            Storage::Open(groups) => groups.poll_event(task).map(Event::Storage),
        };
        match of_storage {
            Poll::Pending => {
                self.inbox.calls.poll_recv(task).map(|call| Event::Call(call.unwrap_or(HostCall::Stop)))
            }
            ready => ready,
        }
    }

    /// Returns the next event without waiting.
    async fn ready_event(&mut self) -> Option<Event> {
        let ready = poll_fn(|task| match self.poll_event(task) {
            Poll::Ready(event) => Poll::Ready(Some(event)),
            Poll::Pending => Poll::Ready(None),
        });
        // The turn has its own limits, so tokio's cooperative budget is not needed.
        tokio::task::unconstrained(ready).await
    }

    /// Returns whether work is left.
    async fn turn(&mut self, mut next: Option<Event>) -> bool {
        self.advance_clock();
        let mut has_work = false;
        let mut events = 0;
        for round in 1..=ROUNDS_MAX {
            while let Some(event) = next.take() {
                self.handle(event);
                events += 1;
                if events < EVENTS_MAX && !self.has_stopped {
                    next = self.ready_event().await;
                }
            }
            has_work = self.act();
            tokio::task::yield_now().await;
            if round < ROUNDS_MAX && events < EVENTS_MAX && !self.has_stopped {
                next = self.ready_event().await;
            }
            if next.is_none() {
                break;
            }
        }
        if self.round.end_turn(self.context.peers.now)
            && let Storage::Open(groups) = &mut self.storage
        {
            groups.write_log();
        }
        has_work |= self.with_groups(Groups::end_turn).unwrap_or(false);
        self.context.peers.flush();
        has_work || !self.context.peers.own_items.is_empty()
    }

    fn advance_clock(&mut self) {
        let now = Instant::now();
        self.context.peers.now = now;
        let late = now.saturating_duration_since(self.next_tick);
        if late >= LATE {
            self.context.peers.discount_pause(late);
            self.next_tick = now;
        }
    }

    /// Runs `call` if the storage is open, and closes the storage on an error.
    fn with_groups<T>(
        &mut self,
        call: impl FnOnce(&mut Groups, &mut HostContext) -> io::Result<T>,
    ) -> Option<T> {
        let Storage::Open(groups) = &mut self.storage else { return None };
        call(groups, &mut self.context).map_err(|error| self.fail(error)).ok()
    }

    fn fail(&mut self, error: io::Error) {
        if self.failure.as_ref().is_none_or(|known| known.to_string() != error.to_string()) {
            tracing::error!(%error, "the storage of the queues has failed; this node's replicas stop until it opens");
        }
        self.damage.note_failure(&error, &self.options);
        self.failure = Some(error);
        self.context.peers.own_latency = SyncLatency::default();
        let closed = Storage::Closed(self.context.peers.now + REOPEN_AFTER);
        if let Storage::Open(groups) = std::mem::replace(&mut self.storage, closed) {
            groups.close(&mut self.context);
        }
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Call(HostCall::Request(request)) => self.client.request(request),
            // Without a layout, the node does not know its own ID. The sender will detect the lost frame.
            Event::Call(HostCall::Frame { .. } | HostCall::PartialFrame(_) | HostCall::Copies { .. })
                if self.context.layout.partitions.is_empty() => {}
            Event::Call(HostCall::Frame { node_id, frame, .. }) => {
                if let Some(interruption) = self.context.peers.note_frame(node_id, frame.serial) {
                    self.retry_pending(node_id, interruption);
                }
                frame.items.into_iter().for_each(|item| self.receive(node_id, item));
            }
            Event::Call(HostCall::PartialFrame(node_id)) => {
                if let Some(interruption) = self.context.peers.note_partial_frame(node_id) {
                    self.retry_pending(node_id, interruption);
                }
            }
            Event::Call(HostCall::Copies { node_id, items, .. }) => {
                items.into_iter().for_each(|item| self.receive(node_id, item));
            }
            Event::Call(HostCall::Wake) => {}
            Event::Call(HostCall::Leave) => {
                self.context.is_leaving = true;
                self.next_tick = self.context.peers.now;
            }
            Event::Call(HostCall::Stop) => self.has_stopped = true,
            Event::Opened(Err(error)) => self.fail(error),
            Event::Opened(Ok(storage)) => {
                self.damage.note_opened(&storage, &self.options, self.context.peers.now);
                let groups = Groups::new(storage, &self.context, &self.options, Arc::clone(&self.jobs));
                self.storage = Storage::Open(Box::new(groups));
                if self.with_groups(Groups::place).is_some() && self.failure.take().is_some() {
                    tracing::info!("the storage of the queues is open again");
                }
                self.next_tick = self.context.peers.now;
            }
            Event::Storage(event) => drop(self.with_groups(|groups, context| groups.handle(event, context))),
        }
    }

    fn retry_pending(&mut self, node_id: u64, interruption: Interruption) {
        self.client.retry_pending(node_id);
        if let Storage::Open(groups) = &mut self.storage {
            groups.retry_pending(node_id, interruption);
        }
    }

    fn receive(&mut self, node_id: u64, item: FrameItem) {
        let partition = item.partition as u16;
        let call = item.call;
        let context = &mut self.context;
        let groups = match &mut self.storage {
            Storage::Open(groups) => Some(&mut **groups),
            _ => None,
        };
        match item.body {
            Some(Body::Heartbeat(heartbeat)) => {
                groups.into_iter().for_each(|groups| groups.follow(&heartbeat.leads, context));
                context.peers.note_heartbeat(node_id, heartbeat, &context.layout);
                self.client.check_leaders();
            }
            Some(Body::Missed(_)) => self.retry_pending(node_id, Interruption::Loss),
            Some(Body::Applied(progress)) => self.client.applied(partition, &progress),
            Some(Body::Answer(answer)) => {
                self.client.answered(partition, call, context.peers.received_answer(node_id, answer))
            }
            // A follower drops proposals and requests. The sender retries when it learns of the new leader.
            Some(Body::Proposal(run)) => {
                if let Some(leadership) = groups.and_then(|groups| groups.leadership(partition)) {
                    let has_peers = context.layout.serving.len() > 1;
                    self.round.note_proposal(run.is_scheduled && has_peers, context.peers.now);
                    leadership.take(CommandRun { node_id, is_scheduled: false, ..run });
                }
            }
            Some(Body::Request(request)) => {
                if groups.and_then(|groups| groups.leadership(partition)).is_some() {
                    context.owner.request(partition, RequestOrigin { node_id, partition, call }, request);
                }
            }
            Some(Body::Verify(request)) => {
                if let Some(groups) = groups {
                    groups.request_verify(RequestOrigin { node_id, partition, call }, request);
                }
            }
            Some(Body::Export(request)) => {
                let requester = RequestOrigin { node_id, partition, call };
                self.with_groups(|groups, context| groups.export(requester, request, context));
            }
            _ if node_of(item.from) != node_id => {}
            _ => match groups {
                Some(groups) => groups.receive(item, context),
                None => groups::refuse(&item, context),
            },
        }
    }

    /// Runs timers, sends pending commands and gives the owner its turn. Returns whether work is left.
    fn act(&mut self) -> bool {
        if let Some(layout) = self.context.owner.layout() {
            self.set_layout(layout);
        }
        let is_scheduled = self.take_submitted();
        if self.context.layout.partitions.is_empty() {
            return false;
        }
        self.measure_space_after_growth();
        if self.context.peers.now >= self.next_tick {
            self.tick();
        }
        if self.context.is_heartbeat_due {
            self.send_heartbeat();
        }
        self.receive_own();
        let mut has_work = self.client.send(&mut self.context.peers, is_scheduled);
        self.receive_own();
        let elapsed = self.context.peers.now - self.started_at;
        let delays_entries = self.round.delays_entries(self.context.peers.now);
        let acted = self.with_groups(|groups, context| {
            let turned = context.owner.turn(elapsed, &mut OwnerActions { groups, peers: &mut context.peers });
            let is_busy = turned.or_else(|error| groups.confine(error, context).map(|()| true))?;
            Ok((!delays_entries && groups.write_entries(context)) | is_busy)
        });
        has_work |= acted.unwrap_or(false);
        self.receive_own();
        has_work
    }

    /// Passes the submitted commands to the client, unless they are deferred. Returns whether an interval has ended.
    fn take_submitted(&mut self) -> bool {
        let HostContext { peers, layout, is_leaving, .. } = &self.context;
        let may_defer = !is_leaving && !layout.partitions.is_empty();
        let mut submitted = self.inbox.submitted.lock();
        let interval = self.options.commit_interval.unwrap_or_else(|| submitted.schedule.default_interval());
        let interval = if may_defer { interval } else { Duration::ZERO };
        let decision = submitted.schedule.decide(interval, peers.now, || peers.environment.time_ms());
        if let CommitDecision::WaitUntil(due) = decision {
            self.commands_due = Some(due);
            return false;
        }
        self.commands_due = None;
        let commands = std::mem::take(&mut submitted.commands);
        drop(submitted);
        commands.into_iter().for_each(|command| self.client.submit(command));
        decision == CommitDecision::Scheduled
    }

    fn receive_own(&mut self) {
        while let Some(item) = self.context.peers.own_items.pop_front() {
            self.receive(self.context.peers.own_id, item);
        }
        for (requester, answer) in self.context.peers.own_answers.drain(..) {
            self.client.answered(requester.partition, requester.call, answer);
        }
    }

    fn set_layout(&mut self, layout: PartitionLayout) {
        if let Err(error) = self.damage.check_layout(&self.context.layout, &layout) {
            self.fail(error);
        }
        self.client.set_epoch(layout.epoch);
        self.has_served |= layout.epoch.is_some();
        self.context.peers.own_id = layout.node_id;
        self.context.layout = layout;
        self.with_groups(Groups::place);
    }

    fn tick(&mut self) {
        let now = self.context.peers.now;
        self.next_tick = now + TICK;
        if self.ticks.is_multiple_of(TICKS_PER_HEARTBEAT) {
            self.measure_space();
            self.measure_storage();
            self.sample_sync_latency();
            self.context.is_heartbeat_due = true;
        }
        if self.ticks.is_multiple_of(TICKS_PER_PRUNE) {
            let disk_bytes = self.space.map_or(u64::MAX, |(space, _)| space.total_bytes);
            self.with_groups(|groups, context| groups.prune(context, disk_bytes));
            let nodes = self.nodes();
            self.context.peers.retain(|node_id| nodes.contains(&node_id));
        }
        if self.ticks.is_multiple_of(TICKS_PER_CLIENT_PRUNE) {
            self.client.prune();
        }
        self.ticks += 1;
        self.with_groups(Groups::tick);
        if let Storage::Open(groups) = &self.storage {
            self.damage.note_read(groups.damage(), now);
        }
        if let Err(error) = self.damage.tick(&self.context, &self.options, &self.jobs) {
            self.fail(error);
        }
        if matches!(self.storage, Storage::Closed(at) if at <= now) && Arc::strong_count(&self.jobs) == 1 {
            self.open_if_needed();
        }
        self.publish();
    }

    /// A replica that catches up could use the whole reserve of a small disk between two heartbeats.
    fn measure_space_after_growth(&mut self) {
        let Storage::Open(groups) = &self.storage else { return };
        let accepted_bytes = groups.accepted_bytes();
        if accepted_bytes.abs_diff(self.measured_at_bytes) >= self.options.segment_bytes {
            self.measured_at_bytes = accepted_bytes;
            self.measure_space();
        }
    }

    fn measure_storage(&self) {
        let Storage::Open(groups) = &self.storage else { return };
        let metrics = &self.options.metrics;
        metrics.unsaved_bytes.store(self.context.owner.unsaved_bytes() as u64, Ordering::Relaxed);
        metrics.log_bytes.store(groups.log_bytes(), Ordering::Relaxed);
        metrics.cached_bytes.store(groups.cached_bytes(), Ordering::Relaxed);
    }

    /// Lets fast disks commit more often, unless the interval is stated. A single node often runs on an SD card, which
    /// more writes would wear out.
    fn sample_sync_latency(&self) {
        let HostContext { peers, layout, .. } = &self.context;
        let is_replicated = layout.partitions.iter().all(|set| set.wanted.len() >= 3);
        if self.options.commit_interval.is_none() {
            let slowest = layout.serving.iter().map(|node_id| peers.sync_latency(*node_id)).max();
            let latency = slowest.filter(|_| is_replicated).unwrap_or(Duration::MAX);
            self.inbox.submitted.lock().schedule.note_sync_latency(latency);
        }
    }

    fn measure_space(&mut self) {
        let HostContext { peers, disk_pressure, .. } = &mut self.context;
        let measured = peers.environment.space();
        self.space = measured.map(|space| (space.for_messages(), peers.environment.reserve(space.disk)));
        let next = self.space.map(|(space, reserve)| disk_pressure.next(space.free_bytes, reserve));
        let has_risen = next > Some(*disk_pressure);
        *disk_pressure = next.unwrap_or_default();
        let reserve_bytes = self.space.map_or(0, |(_, reserve)| reserve.queue_bytes);
        self.context.disk_shortfall =
            measured.map(|space| DiskShortfall::new(space, reserve_bytes)).unwrap_or_default();
        self.options.metrics.disk_reserve_bytes.store(reserve_bytes, Ordering::Relaxed);
        if has_risen {
            // Replicas pause in the first tick after their own node's heartbeat.
            self.send_heartbeat();
            self.receive_own();
            self.next_tick = self.context.peers.now;
        }
    }

    fn open_if_needed(&mut self) {
        // Existing files must be opened too, to delete replicas that have moved to other nodes.
        let is_needed =
            || own_partitions(&self.context).next().is_some() || self.context.peers.environment.has_files();
        if !self.has_served || !is_needed() {
            return;
        }
        let Some(repair) = self.damage.plan_repair(&self.context) else { return };
        let (sender, opened) = oneshot::channel();
        let environment = Arc::clone(&self.context.peers.environment);
        let options = self.options.clone();
        self.context.peers.environment.run(Box::new(move || {
            let _stopped = sender.send(repair.open(&*environment, &options));
        }));
        self.storage = Storage::Opening(opened);
    }

    /// The nodes that serve or hold a replica, and this one.
    fn nodes(&self) -> BTreeSet<u64> {
        let layout = &self.context.layout;
        let holders = layout.partitions.iter().flat_map(|set| &set.replicas).map(|replica| node_of(*replica));
        holders.chain(layout.serving.iter().copied()).chain([layout.node_id]).collect()
    }

    fn send_heartbeat(&mut self) {
        self.context.is_heartbeat_due = false;
        let said = match &self.storage {
            Storage::Open(groups) => groups.heartbeat(&self.context),
            _ => {
                let knows_held =
                    self.damage.has_stopped_replicas() || !self.context.peers.environment.has_files();
                NodeHeartbeat { knows_held, ..NodeHeartbeat::default() }
            }
        };
        let is_full = self.context.disk_pressure >= DiskPressure::Full;
        let pauses_replicas = self.context.disk_pressure >= DiskPressure::Pausing;
        let room_bytes =
            self.space.map(|(space, reserve)| space.free_bytes.saturating_sub(reserve.queue_bytes));
        let is_damaged = self.damage.description().is_some();
        let sync_ms = self.context.peers.own_latency.current().as_millis() as u64;
        let heartbeat = node_item(Body::Heartbeat(NodeHeartbeat {
            is_full,
            room_bytes,
            pauses_replicas,
            is_damaged,
            sync_ms,
            ..said
        }));
        for node_id in self.nodes() {
            self.context.peers.send(node_id, heartbeat.clone());
        }
    }

    fn publish(&self) {
        let peers = &self.context.peers;
        let mut full = 0;
        let mut least_room_bytes = u64::MAX;
        let mut leaders = Vec::new();
        for (partition, set) in (0_u16..).zip(&self.context.layout.partitions) {
            let room = disk_room::of_majority(set, peers);
            full |= u64::from(!room.accepts_messages) << partition;
            least_room_bytes = least_room_bytes.min(room.bytes);
            self.inbox.gauges.disk_room[usize::from(partition)].store(room.bytes, Ordering::Relaxed);
            leaders.push(peers.leader(partition).map(|leader| node_of(leader.replica)));
        }
        self.inbox.gauges.full.store(full, Ordering::Relaxed);
        *self.inbox.gauges.disk.lock() = Some((peers.own_latency, peers.now));
        let could_hand_over =
            || matches!(&self.storage, Storage::Open(it) if it.could_hand_over(&self.context));
        let is_needed = !self.context.is_leaving || self.client.has_commands() || could_hand_over();
        let failure = self.failure.as_ref().map(ToString::to_string);
        let (behind, held, searched) = reported_replicas(peers);
        let damage = self.damage.description().map(str::to_owned);
        let damaged_nodes =
            peers.heartbeats().filter(|(_, it)| it.is_damaged).map(|(node, _)| node).collect();
        let disk = self
            .space
            .and_then(|space| disk_room::own_disk(&self.context.layout, peers, space, least_room_bytes));
        let status = PartitionStatus {
            leaders,
            behind,
            held,
            searched,
            failure,
            damage,
            damaged_nodes,
            disk,
            is_needed,
        };
        self.inbox.gauges.status.send_replace(status);
    }
}

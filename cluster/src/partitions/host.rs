//! The loop of a node's partitions. It owns everything, so nothing is locked or woken between them.
//!
//! A *turn* takes all events, lets the Raft cores run until they have nothing more to say, and only then sends frames
//! and starts a write. That is how the groups share both.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use rookery_proto::rookery::cluster::v1::frame_item::Body;
use rookery_proto::rookery::cluster::v1::{CommandRun, FrameItem, NodeHeartbeat};
use tokio::sync::oneshot;
use tokio::time::{Instant, Sleep};

use super::client::PartitionClient;
use super::core::Surroundings;
use super::environment::PartitionEnvironment;
use super::groups::{self, Groups, StorageEvent};
use super::handle::{HeldReplica, HostCall, PartitionInbox, PartitionStatus};
use super::options::PartitionOptions;
use super::owner::{Asker, PartitionActions, PartitionLayout, PartitionOwner, node_of};
use super::peers::{PartitionPeers, item};
use super::storage::OpenedStorage;
use crate::entries::convert;
use crate::interface::disk_space::DiskSpace;

const TICK: Duration = Duration::from_millis(100);
const TICKS_PER_HEARTBEAT: u64 = 2;
const TICKS_PER_TIDYING: u64 = 10;
const TICKS_PER_CLIENT_TIDYING: u64 = 100;
/// A tick that comes this much later means that the node has not run.
const LATE: Duration = Duration::from_millis(200);
/// The pause before the next turn, when work is left.
const SOON: Duration = Duration::from_millis(1);
/// Events and rounds of one turn, so that a flood does not keep frames and writes waiting.
const EVENTS_MAX: usize = 4096;
const ROUNDS_MAX: usize = 8;
/// The pause before storage that has failed is opened again.
const REOPEN_AFTER: Duration = Duration::from_secs(2);
/// A disk is full below this much room, or 15 % if that is less. The rest is for acknowledgements and compaction.
const ROOM_BYTES: u64 = 4 << 30;

enum Storage {
    /// To be opened at this time, if it is needed.
    Closed(Instant),
    Opening(oneshot::Receiver<io::Result<OpenedStorage>>),
    Open(Box<Groups>),
}

enum Event {
    Call(HostCall),
    Opened(io::Result<OpenedStorage>),
    Storage(StorageEvent),
}

struct Host {
    inbox: PartitionInbox,
    options: PartitionOptions,
    around: Surroundings,
    client: PartitionClient,
    storage: Storage,
    failure: Option<io::Error>,
    /// Held by each job beside the loop.
    jobs: Arc<()>,
    has_served: bool,
    space: Option<DiskSpace>,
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
    let (client, now) = (PartitionClient::new(environment.random()), Instant::now());
    let (peers, layout) = (PartitionPeers::new(environment), PartitionLayout::default());
    let mut host = Host {
        inbox,
        options,
        around: Surroundings { owner, peers, layout, is_leaving: false, has_news: false },
        client,
        storage: Storage::Closed(now),
        failure: None,
        jobs: Arc::new(()),
        has_served: false,
        space: None,
        started_at: now,
        next_tick: now,
        ticks: 0,
        has_stopped: false,
    };
    let (mut timer, mut first) = (pin!(tokio::time::sleep_until(now)), None);
    loop {
        let goes_on = host.turn(first).await;
        if host.has_stopped {
            return;
        }
        let deadline = if goes_on { host.next_tick.min(Instant::now() + SOON) } else { host.next_tick };
        if timer.deadline() != deadline {
            timer.as_mut().reset(deadline);
        }
        first = poll_fn(|task| host.poll_event_or_timer(task, timer.as_mut())).await;
    }
}

impl Host {
    fn poll_event_or_timer(&mut self, task: &mut Context<'_>, timer: Pin<&mut Sleep>) -> Poll<Option<Event>> {
        match self.poll_event(task) {
            Poll::Pending if self.around.layout.partitions.is_empty() => Poll::Pending,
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

    /// The next event that is there already.
    async fn ready_event(&mut self) -> Option<Event> {
        let ready = poll_fn(|task| match self.poll_event(task) {
            Poll::Ready(event) => Poll::Ready(Some(event)),
            Poll::Pending => Poll::Ready(None),
        });
        // The turn has limits of its own.
        tokio::task::unconstrained(ready).await
    }

    /// Returns whether work is left.
    async fn turn(&mut self, mut next: Option<Event>) -> bool {
        self.advance_clock();
        let (mut goes_on, mut events) = (false, 0);
        for round in 1..=ROUNDS_MAX {
            while let Some(event) = next.take() {
                self.handle(event);
                events += 1;
                if events < EVENTS_MAX && !self.has_stopped {
                    next = self.ready_event().await;
                }
            }
            goes_on = self.act();
            tokio::task::yield_now().await;
            if round < ROUNDS_MAX && events < EVENTS_MAX && !self.has_stopped {
                next = self.ready_event().await;
            }
            if next.is_none() {
                break;
            }
        }
        goes_on |= self.with_groups(Groups::flush).unwrap_or(false);
        self.around.peers.flush();
        goes_on || !self.around.peers.own_items.is_empty()
    }

    fn advance_clock(&mut self) {
        let now = Instant::now();
        self.around.peers.now = now;
        let late = now.saturating_duration_since(self.next_tick);
        if late >= LATE {
            self.around.peers.excuse(late);
            self.next_tick = now;
        }
    }

    /// Calls the groups if they run, and closes them if that fails.
    fn with_groups<T>(
        &mut self,
        call: impl FnOnce(&mut Groups, &mut Surroundings) -> io::Result<T>,
    ) -> Option<T> {
        let Storage::Open(groups) = &mut self.storage else { return None };
        call(groups, &mut self.around).map_err(|error| self.fail(error)).ok()
    }

    fn fail(&mut self, error: io::Error) {
        if self.failure.as_ref().is_none_or(|known| known.to_string() != error.to_string()) {
            tracing::error!(%error, "the storage of the queues has failed; this node's replicas stop until it opens");
        }
        self.failure = Some(error);
        let closed = Storage::Closed(self.around.peers.now + REOPEN_AFTER);
        if let Storage::Open(groups) = std::mem::replace(&mut self.storage, closed) {
            groups.close(&mut self.around);
        }
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Call(HostCall::Submit { partition, epoch, submission }) => {
                self.client.submit(partition, epoch, submission);
            }
            Event::Call(HostCall::Request(request)) => self.client.request(request),
            // Until then the node does not know who it is. The sender finds out that the frame was lost.
            Event::Call(HostCall::Frame { .. }) if self.around.layout.partitions.is_empty() => {}
            Event::Call(HostCall::Frame { node_id, frame, .. }) => {
                if self.around.peers.note_frame(node_id, frame.serial) {
                    self.repeat(node_id);
                }
                frame.items.into_iter().for_each(|item| self.receive(node_id, item));
            }
            Event::Call(HostCall::Wake) => {}
            Event::Call(HostCall::Leave) => {
                (self.around.is_leaving, self.next_tick) = (true, self.around.peers.now)
            }
            Event::Call(HostCall::Stop) => self.has_stopped = true,
            Event::Opened(Err(error)) => self.fail(error),
            Event::Opened(Ok(storage)) => {
                let groups = Groups::new(storage, &self.around, &self.options, Arc::clone(&self.jobs));
                self.storage = Storage::Open(Box::new(groups));
                if self.with_groups(Groups::place).is_some() && self.failure.take().is_some() {
                    tracing::info!("the storage of the queues is open again");
                }
                self.next_tick = self.around.peers.now;
            }
            Event::Storage(event) => drop(self.with_groups(|groups, around| groups.handle(event, around))),
        }
    }

    fn repeat(&mut self, node_id: u64) {
        self.client.repeat(node_id);
        if let Storage::Open(groups) = &mut self.storage {
            groups.repeat(node_id);
        }
    }

    fn receive(&mut self, node_id: u64, item: FrameItem) {
        let (partition, call, around) = (item.partition as u16, item.call, &mut self.around);
        let groups = match &mut self.storage {
            Storage::Open(groups) => Some(&mut **groups),
            _ => None,
        };
        match item.body {
            Some(Body::Heartbeat(heartbeat)) => {
                groups.into_iter().for_each(|groups| groups.follow(&heartbeat.leads, around));
                around.peers.note_heartbeat(node_id, heartbeat, &around.layout);
            }
            Some(Body::Missed(_)) => self.repeat(node_id),
            Some(Body::Applied(progress)) => self.client.applied(partition, &progress),
            Some(Body::Answer(answer)) => self.client.answered(partition, call, answer),
            // What comes to a node that does not lead is sent again when the sender hears of the leader.
            Some(Body::Proposal(run)) => {
                if let Some(leadership) = groups.and_then(|groups| groups.leadership(partition)) {
                    leadership.take(CommandRun { node_id, ..run });
                }
            }
            Some(Body::Request(request)) => {
                if groups.and_then(|groups| groups.leadership(partition)).is_some() {
                    around.owner.request(partition, Asker { node_id, partition, call }, request);
                }
            }
            Some(Body::Export(request)) => {
                let asker = Asker { node_id, partition, call };
                self.with_groups(|groups, around| groups.export(asker, request, around));
            }
            _ if node_of(item.from) != node_id => {}
            _ => match groups {
                Some(groups) => groups.receive(item, around),
                None => groups::refuse(&item, around),
            },
        }
    }

    /// Does what the events have made possible. Returns whether work is left.
    fn act(&mut self) -> bool {
        if let Some(layout) = self.around.owner.layout() {
            self.set_layout(layout);
        }
        if self.around.layout.partitions.is_empty() {
            return false;
        }
        if self.around.peers.now >= self.next_tick {
            self.tick();
        }
        if self.around.has_news {
            self.send_heartbeat();
        }
        self.receive_own();
        let mut goes_on = self.client.send(&mut self.around.peers);
        self.receive_own();
        let elapsed = self.around.peers.now - self.started_at;
        let acted = self.with_groups(|groups, around| {
            let is_busy = around.owner.turn(elapsed, &mut Actions { groups, peers: &mut around.peers })?;
            Ok(groups.write_entries(around) | is_busy)
        });
        goes_on |= acted.unwrap_or(false);
        self.receive_own();
        goes_on
    }

    fn receive_own(&mut self) {
        while let Some(item) = self.around.peers.own_items.pop_front() {
            self.receive(self.around.peers.own_id, item);
        }
    }

    fn set_layout(&mut self, layout: PartitionLayout) {
        self.client.set_epoch(layout.epoch);
        self.has_served |= layout.epoch.is_some();
        (self.around.peers.own_id, self.around.layout) = (layout.node_id, layout);
        self.with_groups(Groups::place);
    }

    fn tick(&mut self) {
        let now = self.around.peers.now;
        self.next_tick = now + TICK;
        if self.ticks.is_multiple_of(TICKS_PER_HEARTBEAT) {
            self.space = self.around.peers.environment.space();
            self.around.has_news = true;
        }
        if self.ticks.is_multiple_of(TICKS_PER_TIDYING) {
            let disk_bytes = self.space.map_or(u64::MAX, |space| space.total_bytes);
            self.with_groups(|groups, around| groups.tidy(around, disk_bytes));
            let nodes = self.nodes();
            self.around.peers.retain(|node_id| nodes.contains(&node_id));
        }
        if self.ticks.is_multiple_of(TICKS_PER_CLIENT_TIDYING) {
            self.client.tidy();
        }
        self.ticks += 1;
        self.with_groups(Groups::tick);
        if matches!(self.storage, Storage::Closed(at) if at <= now) && Arc::strong_count(&self.jobs) == 1 {
            self.open_if_needed();
        }
        self.publish();
    }

    /// The partitions with a replica on this node.
    fn own_partitions(&self) -> impl Iterator<Item = u16> {
        let is_own = |replica: &u64| node_of(*replica) == self.around.peers.own_id;
        let sets = (0..).zip(&self.around.layout.partitions);
        sets.filter(move |(_, set)| set.replicas.iter().any(is_own)).map(|(partition, _)| partition)
    }

    fn is_damaged(&self) -> bool {
        self.failure.as_ref().is_some_and(|error| error.kind() == io::ErrorKind::InvalidData)
    }

    fn open_if_needed(&mut self) {
        // Replicas that have moved away meanwhile are still to be deleted.
        let is_needed =
            || self.own_partitions().next().is_some() || self.around.peers.environment.has_files();
        if !self.has_served || !is_needed() {
            return;
        }
        // Only while the others have a majority without these files. Else they may be all that is left.
        let sets_aside =
            self.is_damaged() && self.own_partitions().all(|it| self.around.peers.leader(it).is_some());
        let (sender, opened) = oneshot::channel();
        let (environment, segment_bytes) =
            (Arc::clone(&self.around.peers.environment), self.options.segment_bytes);
        self.around.peers.environment.run(Box::new(move || {
            let ready = if sets_aside { environment.set_aside() } else { Ok(()) };
            let _stopped =
                sender.send(ready.and_then(|()| OpenedStorage::read(environment.open()?, segment_bytes)));
        }));
        self.storage = Storage::Opening(opened);
    }

    /// The nodes that serve or hold a replica, and this one.
    fn nodes(&self) -> BTreeSet<u64> {
        let layout = &self.around.layout;
        let holders = layout.partitions.iter().flat_map(|set| &set.replicas).map(|replica| node_of(*replica));
        holders.chain(layout.serving.iter().copied()).chain([layout.node_id]).collect()
    }

    fn send_heartbeat(&mut self) {
        self.around.has_news = false;
        let said = match &self.storage {
            Storage::Open(groups) => groups.heartbeat(&self.around),
            _ => {
                let knows_held = self.is_damaged() || !self.around.peers.environment.has_files();
                NodeHeartbeat { knows_held, ..NodeHeartbeat::default() }
            }
        };
        let is_full = self.space.is_some_and(|it| it.free_bytes < ROOM_BYTES.min(it.total_bytes / 100 * 15));
        let heartbeat = item(0, 0, Body::Heartbeat(NodeHeartbeat { is_full, ..said }));
        for node_id in self.nodes() {
            self.around.peers.send(node_id, heartbeat.clone());
        }
    }

    fn publish(&self) {
        let (peers, mut full, mut leaders) = (&self.around.peers, 0, Vec::new());
        for (partition, set) in (0..).zip(&self.around.layout.partitions) {
            full |=
                u64::from(set.replicas.iter().any(|replica| peers.is_full(node_of(*replica)))) << partition;
            leaders.push(peers.leader(partition).map(|leader| node_of(leader.replica)));
        }
        self.inbox.gauges.full.store(full, Ordering::Relaxed);
        let could_hand_over =
            || matches!(&self.storage, Storage::Open(it) if it.could_hand_over(&self.around));
        let is_needed = !self.around.is_leaving || self.client.has_commands() || could_hand_over();
        let failure = self.failure.as_ref().map(ToString::to_string);
        let (behind, held, searched) = replicas_heard_of(peers);
        let status = PartitionStatus { leaders, behind, held, searched, failure, is_needed };
        self.inbox.gauges.status.send_replace(status);
    }
}

/// `behind`, `held` and `searched` of the status.
fn replicas_heard_of(peers: &PartitionPeers) -> (Vec<u64>, Vec<HeldReplica>, Vec<u64>) {
    let (mut behind, mut held, mut searched) = (Vec::new(), Vec::new(), Vec::new());
    for (node_id, heartbeat) in peers.heartbeats() {
        behind.extend(&heartbeat.behind);
        searched.extend(heartbeat.knows_held.then_some(node_id));
        held.extend(heartbeat.held.iter().map(|it| {
            let replica = HeldReplica { partition: it.partition as u16, replica: it.replica, node_id };
            (Reverse(it.last.map(convert::log_id)), replica)
        }));
    }
    held.sort_by_key(|(last, _)| *last);
    (behind, held.into_iter().map(|(_, replica)| replica).collect(), searched)
}

struct Actions<'a> {
    groups: &'a mut Groups,
    peers: &'a mut PartitionPeers,
}

impl PartitionActions for Actions<'_> {
    fn propose(&mut self, partition: u16, command: Bytes) {
        if let Some(leadership) = self.groups.leadership(partition) {
            leadership.take(CommandRun { commands: vec![command], ..CommandRun::default() });
        }
    }

    fn answer(&mut self, asker: Asker, answer: Bytes) {
        self.peers.send(asker.node_id, item(asker.partition, asker.call, Body::Answer(answer)));
    }

    fn has_room(&self, node_id: u64) -> bool {
        self.peers.has_room(node_id)
    }
}

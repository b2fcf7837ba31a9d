//! The simulated cluster: nodes, the network between them, and a single catalog log.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::time::Duration;

use prost::Message as _;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use rookery_cluster::partitions::simulation::MemoryDisk;
use rookery_proto::rookery::cluster::v1::PartitionFrame;
use rookery_proto::rookery::cluster::v1::frame_item::Body;
use tokio::time::Instant;

use super::node::{Process, time_of_day};
use crate::domain::catalog::{Catalog, Command, Event, Outcome, Rejection};
use crate::domain::placement::plan::{HostPresence, PlanSize, ReplicaHost, plan};
use crate::domain::timestamp::Timestamp;

/// Nodes are numbered from 1. Under random faults the last never holds a replica.
pub(super) const NODES: u32 = 5;
/// A node that is silent for this long is evicted.
const LEASE: Duration = Duration::from_secs(2);

/// A safeguard that a test can disable, to prove that the simulation detects the resulting bug.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Safeguard {
    Sync,
    Fence,
    Deduplication,
    /// Partitions deduplicate QoS 2 messages by their serials.
    Serials,
    /// PUBREL waits until the PUBREC is committed.
    Receipt,
}

/// The state of a node's network link, which affects its frames and its access to the catalog.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum Line {
    #[default]
    Good,
    /// Some frames are lost.
    Lossy,
    /// All frames are lost, in both directions.
    Cut,
    /// Outgoing frames are delayed until the link recovers.
    Held,
}

/// Faults of a node that keeps running.
#[derive(Default)]
pub(super) struct Impairments {
    /// Added to every background job: log writes, flushes and opening the storage.
    pub(super) sync_delay: Duration,
    pub(super) is_sync_hanging: bool,
    /// Frames to these nodes are lost.
    pub(super) drops_to: BTreeSet<u32>,
    /// Frames from these nodes are lost.
    pub(super) drops_from: BTreeSet<u32>,
    /// The node applies no catalog entries, so it does not learn of its own eviction.
    pub(super) is_catalog_stale: bool,
    /// From this time on the node gets no lease.
    pub(super) loses_lease_at: Option<Duration>,
}

#[derive(Default)]
pub(super) struct Node {
    pub(super) impairments: Impairments,
    pub(super) disk: MemoryDisk,
    pub(super) process: Option<Process>,
    pub(super) line: Line,
    pub(super) is_candidate: bool,
    /// Whether disk jobs and catalog entries are delayed.
    pub(super) is_slow: bool,
    /// The epoch of the current process.
    epoch: Option<u64>,
    heard_at: Duration,
    /// The number of catalog entries that the node has applied.
    applied: usize,
    jobs: Vec<(Duration, Box<dyn FnOnce() + Send>)>,
}

pub(super) struct World {
    pub(super) chance: StdRng,
    pub(super) nodes: BTreeMap<u32, Node>,
    pub(super) catalog: Catalog,
    /// The partition and term of every election so far.
    pub(super) elections: BTreeSet<(u32, u64)>,
    /// The partition of every snapshot that a node has begun to send.
    pub(super) snapshots: Vec<u32>,
    /// Changes each frame that a node sends.
    pub(super) edit_frame: Box<dyn FnMut(&mut PartitionFrame)>,
    /// The catalog after each entry, with the entry's events.
    entries: Vec<(Catalog, Vec<Event>)>,
    frames: BTreeMap<(u32, u32), VecDeque<(Duration, PartitionFrame)>>,
    without: Option<Safeguard>,
    /// For [`Safeguard::Deduplication`]: by partition, the true sequence of each command that the last node has sent.
    renumbered: BTreeMap<u32, Vec<u64>>,
    origin: Instant,
    digest: DefaultHasher,
}

impl World {
    pub(super) fn new(seed: u64, without: Option<Safeguard>) -> Self {
        let mut world = Self {
            chance: StdRng::seed_from_u64(seed),
            // The cluster begins with one node that stores, and grows.
            nodes: (1..=NODES).map(|id| (id, Node { is_candidate: id == 1, ..Node::default() })).collect(),
            catalog: Catalog::new(),
            elections: BTreeSet::new(),
            snapshots: Vec::new(),
            edit_frame: Box::new(|_| {}),
            entries: Vec::new(),
            frames: BTreeMap::new(),
            without,
            renumbered: BTreeMap::new(),
            origin: Instant::now(),
            digest: DefaultHasher::new(),
        };
        for id in 1..=NODES {
            if without == Some(Safeguard::Sync) {
                world.node(id).disk.skip_syncs();
            }
            world.start(id);
            world.step_lease(id);
        }
        world
    }

    pub(super) fn elapsed(&self) -> Duration {
        self.origin.elapsed()
    }

    pub(super) fn now(&self) -> Timestamp {
        time_of_day(self.origin)
    }

    pub(super) fn lacks(&self, safeguard: Safeguard) -> bool {
        self.without == Some(safeguard)
    }

    pub(super) fn digest(&self) -> u64 {
        self.digest.finish()
    }

    pub(super) fn node(&mut self, id: u32) -> &mut Node {
        self.nodes.get_mut(&id).unwrap()
    }

    /// The process of a node and its epoch, while it serves clients.
    pub(super) fn serving(&self, id: u32) -> Option<(&Process, u64)> {
        let process = self.nodes[&id].process.as_ref()?;
        let epoch = process.port.lock().served?.1;
        (self.catalog.epoch_of_node(id) == Some(epoch)).then_some((process, epoch))
    }

    pub(super) fn start(&mut self, id: u32) {
        let (seed, origin, has_fence) =
            (self.chance.random(), self.origin, self.without != Some(Safeguard::Fence));
        let node = self.node(id);
        if node.process.is_none() {
            node.process = Some(Process::start(&node.disk, origin, seed, has_fence));
        }
    }

    /// Simulates a power loss.
    pub(super) fn crash(&mut self, id: u32) {
        let chance = self.chance.random();
        let node = self.node(id);
        (node.process, node.epoch, node.applied, node.disk) = (None, None, 0, node.disk.crash(chance));
        node.jobs.clear();
    }

    fn entry<T>(&mut self, change: impl FnOnce(&mut Catalog, u64, &mut Vec<Event>) -> T) -> T {
        let (index, mut events) = (self.entries.len() as u64 + 1, Vec::new());
        self.catalog.enter(1, index);
        let result = change(&mut self.catalog, index, &mut events);
        self.entries.push((self.catalog.clone(), events));
        result
    }

    pub(super) fn apply(&mut self, command: Command) -> Result<Outcome, Rejection> {
        self.entry(|catalog, index, events| catalog.apply(index, command, events))
    }

    /// Lets `time` pass.
    pub(super) async fn step(&mut self, time: Duration) {
        for id in 1..=NODES {
            self.step_lease(id);
            self.step_catalog(id);
            self.step_process(id);
        }
        self.deliver_frames();
        if self.catalog.next_due().is_some_and(|due| due <= self.now()) {
            self.apply(Command::Tick { now: self.now() }).unwrap();
        }
        if self.catalog.partition_count() > 0 && self.chance.random_ratio(1, 20) {
            let serves = |id| self.catalog.epoch_of_node(id).is_some();
            let host = |(id, node): (&u32, &Node)| ReplicaHost {
                node: *id,
                is_candidate: node.is_candidate,
                presence: if serves(*id) { HostPresence::Serves } else { HostPresence::Offline },
                zone: "".into(),
            };
            let hosts: Vec<ReplicaHost> = self.nodes.iter().map(host).collect();
            let size = PlanSize { partitions: self.catalog.partition_count(), replicas: 3 };
            let changes = plan(self.catalog.placements(), size, &hosts, || self.chance.random());
            if !changes.is_empty() {
                self.apply(Command::Place(changes)).unwrap();
            }
        }
        tokio::time::sleep(time).await;
    }

    fn step_lease(&mut self, id: u32) {
        let (now, known) = (self.elapsed(), self.catalog.epoch_of_node(id));
        let node = self.node(id);
        let gets_lease = node.impairments.loses_lease_at.is_none_or(|at| now < at);
        if node.process.is_some() && gets_lease && matches!(node.line, Line::Good | Line::Lossy) {
            node.heard_at = now;
            if known.is_none() || known != node.epoch {
                self.entry(|catalog, index, events| catalog.node_changed(index, id, Some(index), events));
                self.node(id).epoch = self.catalog.epoch_of_node(id);
            }
        } else if known.is_some() && now - node.heard_at > LEASE {
            self.entry(|catalog, index, events| catalog.node_changed(index, id, None, events));
        }
    }

    fn step_catalog(&mut self, id: u32) {
        let node = self.nodes.get_mut(&id).unwrap();
        let is_reached = !node.impairments.is_catalog_stale && matches!(node.line, Line::Good | Line::Lossy);
        let is_due = is_reached && self.chance.random_ratio(1, if node.is_slow { 100 } else { 3 });
        let Some(process) = node.process.as_ref().filter(|_| is_due && node.applied < self.entries.len())
        else {
            return;
        };
        let mut port = process.port.lock();
        port.catalog = self.entries[self.entries.len() - 1].0.clone();
        port.served = node.epoch.map(|epoch| (id, epoch));
        for event in self.entries[node.applied..].iter().flat_map(|(_, events)| events) {
            match event {
                Event::PlacementChanged => process.signals.placement_changed(),
                Event::Spooled => process.signals.spool_grew(),
                Event::PersistentSessionEnded { session } => process.signals.session_ended(session.id),
                _ => {}
            }
        }
        node.applied = self.entries.len();
    }

    fn step_process(&mut self, id: u32) {
        let (now, node) = (self.elapsed(), self.nodes.get_mut(&id).unwrap());
        let Some(process) = &node.process else { return };
        assert!(!process.task.is_finished(), "the partitions of node {id} have ended");
        let mut port = process.port.lock();
        let (frames, commands) = (std::mem::take(&mut port.frames), std::mem::take(&mut port.commands));
        let longest_ms = if node.is_slow { 600 } else { 8 };
        let earliest = now + node.impairments.sync_delay;
        let mut due = |job| (earliest + Duration::from_millis(self.chance.random_range(0..longest_ms)), job);
        node.jobs.extend(port.jobs.drain(..).map(&mut due));
        drop(port);
        if !node.impairments.is_sync_hanging {
            node.jobs.extract_if(.., |(due, _)| *due <= now).for_each(|(_, job)| job());
        }
        let line = if node.impairments.is_catalog_stale { Line::Cut } else { node.line };
        for command in commands.into_iter().filter(|_| matches!(line, Line::Good | Line::Lossy)) {
            self.apply(command).unwrap();
        }
        for (to, mut frame) in frames {
            self.elections.extend(frame.items.iter().filter_map(|item| match &item.body {
                Some(Body::Vote(request)) => Some((item.partition, request.vote?.term)),
                _ => None,
            }));
            self.snapshots.extend(frame.items.iter().filter_map(|item| match &item.body {
                Some(Body::Piece(piece)) if piece.number == 0 => Some(item.partition),
                _ => None,
            }));
            (self.edit_frame)(&mut frame);
            self.renumber((id, to as u32), &mut frame);
            let due = now + Duration::from_millis(self.chance.random_range(0..8));
            self.frames.entry((id, to as u32)).or_default().push_back((due, frame));
        }
    }

    fn deliver_frames(&mut self) {
        let now = self.elapsed();
        for ((from, to), frames) in &mut self.frames {
            let lines = [self.nodes[from].line, self.nodes[to].line];
            while let Some((_, frame)) = frames.pop_front_if(|(due, _)| *due <= now && lines[0] != Line::Held)
            {
                let is_lost = lines.contains(&Line::Cut)
                    || self.nodes[from].impairments.drops_to.contains(to)
                    || self.nodes[to].impairments.drops_from.contains(from)
                    || lines.contains(&Line::Lossy) && self.chance.random_ratio(1, 8);
                if let Some(process) = self.nodes[to].process.as_ref().filter(|_| !is_lost) {
                    (now, from, to, frame.encode_to_vec()).hash(&mut self.digest);
                    process.partitions.receive((*from).into(), frame, None);
                }
            }
        }
    }

    /// Disables deduplication, by giving each command of the last node a new sequence number whenever it is sent.
    fn renumber(&mut self, (from, to): (u32, u32), frame: &mut PartitionFrame) {
        for item in frame.items.iter_mut().filter(|_| self.without == Some(Safeguard::Deduplication)) {
            let sent = self.renumbered.entry(item.partition).or_insert_with(|| vec![0]);
            match &mut item.body {
                Some(Body::Proposal(run)) if from == NODES => {
                    let first = std::mem::replace(&mut run.first_sequence, sent.len() as u64);
                    run.known_applied = run.first_sequence - 1;
                    sent.extend((first..).take(run.commands.len()));
                }
                Some(Body::Applied(progress)) if to == NODES => {
                    progress.sequence = sent[progress.sequence as usize]
                }
                _ => {}
            }
        }
    }

    /// The size of the largest log or tree on any node.
    pub(super) fn largest_disk(&self) -> usize {
        self.nodes.values().map(|node| node.disk.bytes()).map(|(log, tree)| log.max(tree)).max().unwrap_or(0)
    }

    pub(super) fn describe(&self) -> String {
        let node = |(id, node): (&u32, &Node)| {
            let status = node.process.as_ref().map(|process| process.partitions.status());
            format!("node {id}: {:?} bytes, {status:?}; ", node.disk.bytes())
        };
        let nodes: String = self.nodes.iter().map(node).collect();
        format!("{nodes}spool of {} bytes; {:x?}", self.catalog.spool_bytes(), self.catalog.placements())
    }
}

//! All replicas on a node. They exist while the storage is open.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::Duration;

use rookery_proto::rookery::cluster::v1::frame_item::Body;
use rookery_proto::rookery::cluster::v1::{
    Empty, ExportRequest, FrameItem, HeldReplica, Lead, NodeHeartbeat, VerifyRequest,
};
use rookery_thresholds::Threshold;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::adapters::{CallingReplica, ReplicaEvent, ReplicaSender};
use super::checkpoint::{Checkpoints, JobDone, Jobs};
use super::core::{HostContext, ReplicaCore};
use super::disk_room::ReplicaSpace;
use super::environment::damaged;
use super::export::Exports;
use super::group::Group;
use super::intake::PieceIntake;
use super::leadership::Leadership;
use super::options::{PartitionOptions, VerifyOptions};
use super::owner::{PartitionReadError, RequestOrigin, node_of};
use super::peers::{Interruption, item};
use super::storage::OpenedStorage;
use super::survivor::Survivor;
use super::verify::{DigestThrottle, VerifyBudget};
use crate::consensus::assumptions::NOBODY;
use crate::entries::convert;
use crate::interface::health::SyncTimer;
use crate::interface::options::SyncObserver;

/// Timeout of an RPC to another replica, even if its node is reachable.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// The timeout while the link is congested. A retry would only queue the same data a second time.
const CONGESTED_CALL_TIMEOUT: Duration = Duration::from_mins(5);
/// Limits of the log retained for a lagging replica. Beyond them, the replica gets a snapshot.
const KEPT_BYTES_MAX: u64 = 4 << 30;
const KEPT_DISK_DIVISOR: u64 = 10;
const KEPT_ENTRIES_MAX: Threshold = Threshold::new(500_000, 256);
/// Limit of appends deferred by checkpoint backpressure. Each leader sends one at a time, so only retries can reach it.
const DEFERRED_MAX: usize = 256;

/// An event for the host loop, from a Raft core or a background job.
#[expect(
    clippy::large_enum_variant,
    reason = "an event is moved once, and a box would cost each an allocation"
)]
pub(super) enum StorageEvent {
    Group(u16, u64, ReplicaEvent),
    Job(io::Result<JobDone>),
}

struct OpenCall {
    node_id: u64,
    since: Instant,
    is_sent: bool,
    answer: oneshot::Sender<Body>,
}

pub(super) struct Groups {
    storage: OpenedStorage,
    groups: BTreeMap<u16, Group>,
    events: mpsc::UnboundedReceiver<(u16, u64, ReplicaEvent)>,
    sender: mpsc::UnboundedSender<(u16, u64, ReplicaEvent)>,
    jobs: Jobs,
    jobs_done: mpsc::UnboundedReceiver<io::Result<JobDone>>,
    checkpoints: Checkpoints,
    is_writing: bool,
    sync_timer: SyncTimer,
    /// Since when an unfinished checkpoint has blocked new entries.
    congested_since: Option<Instant>,
    sync_observer: SyncObserver,
    calls: BTreeMap<u64, OpenCall>,
    /// The last ID assigned to an RPC or a Raft core.
    serial: u64,
    deferred: VecDeque<FrameItem>,
    intake: PieceIntake,
    /// Bytes of incoming snapshots since the storage was opened.
    snapshot_bytes: u64,
    exports: Exports,
    verify: VerifyOptions,
    digest_throttle: DigestThrottle,
    /// The position of the replica whose backlog may be measured in this tick.
    next_measured: usize,
}

impl Groups {
    pub(super) fn new(
        storage: OpenedStorage,
        host: &HostContext,
        options: &PartitionOptions,
        token: Arc<()>,
    ) -> Groups {
        let (sender, events) = mpsc::unbounded_channel();
        let (done, jobs_done) = mpsc::unbounded_channel();
        let environment = Arc::clone(&host.peers.environment);
        Groups {
            checkpoints: Checkpoints::new(
                Arc::clone(&storage.tree),
                options.checkpoint_bytes,
                host.peers.now,
            ),
            storage,
            groups: BTreeMap::new(),
            events,
            sender,
            serial: environment.random() >> 16,
            jobs: Jobs { environment, done, token },
            jobs_done,
            is_writing: false,
            snapshot_bytes: 0,
            sync_timer: SyncTimer::default(),
            congested_since: None,
            sync_observer: Arc::clone(&options.sync_observer),
            calls: BTreeMap::new(),
            deferred: VecDeque::new(),
            intake: PieceIntake::new(options.move_bytes_per_second, host.peers.now),
            exports: Exports::default(),
            verify: options.verify.clone(),
            digest_throttle: DigestThrottle::default(),
            next_measured: 0,
        }
    }

    pub(super) fn close(mut self, host: &mut HostContext) {
        self.groups.values_mut().for_each(|group| group.close(host));
        host.peers.request_retries();
    }

    /// Starts and deletes replicas as the layout says.
    pub(super) fn place(&mut self, host: &mut HostContext) -> io::Result<()> {
        let own_id = host.peers.own_id;
        let mut placed = BTreeMap::new();
        for (partition, set) in (0..).zip(&host.layout.partitions) {
            let own = set.replicas.iter().find(|replica| node_of(**replica) == own_id);
            placed.extend(own.map(|replica| (partition, (*replica, set.clone()))));
        }
        self.continue_survivors(host)?;
        let is_placed = |replica: u64| placed.values().any(|(own, _)| *own == replica);
        for (_, group) in
            self.groups.extract_if(.., |_, group| !is_placed(group.core.replica) || group.has_diverged)
        {
            if group.has_diverged {
                let partition = group.core.partition;
                tracing::warn!(
                    partition,
                    "a replica holds messages that its partition lacks, and discards them"
                );
                self.storage.log.clear(group.core.replica);
                host.peers.request_retries();
            }
            group.delete(host);
            self.checkpoints.is_dirty = true;
        }
        // A node recovered as a new cluster has a new node ID. Its old replicas are kept, stopped, as survivors.
        self.storage
            .retain(|replica| host.layout.partitions.iter().any(|set| set.replicas.contains(&replica)));
        for (partition, (replica, set)) in placed {
            if let Some(group) = self.groups.get_mut(&partition) {
                group.core.placed = set;
                group.announce(host);
                continue;
            }
            let record = self.storage.take_record(replica, host.peers.environment.random());
            self.serial += 1;
            let events = ReplicaSender { partition, serial: self.serial, events: self.sender.clone() };
            let core =
                ReplicaCore::start(replica, set, record, &self.storage.log, &self.storage.tree, events)?;
            self.groups.insert(partition, Group::new(core, host)?);
        }
        Ok(())
    }

    /// Moves the state of this node's surviving replicas to their successors.
    fn continue_survivors(&mut self, host: &mut HostContext) -> io::Result<()> {
        let own_id = host.peers.own_id;
        let ends = self.storage.ends();
        let mut has_successors = false;
        for (partition, set) in (0..).zip(host.layout.partitions.clone()) {
            let Some(((replica, point), &successor)) = set.survivor.zip(set.replicas.first()) else {
                continue;
            };
            if node_of(successor) != own_id || ends.contains_key(&successor) || !ends.contains_key(&replica) {
                continue;
            }
            let record = match self.groups.extract_if(.., |_, group| group.core.replica == replica).next() {
                Some((_, mut group)) => {
                    group.core.save(&mut *host.owner)?;
                    group.receiver.discard(&group.core);
                    group.close(host);
                    group.core.record.clone()
                }
                None => self.storage.take_record(replica, host.peers.environment.random()),
            };
            // An empty replica that was meant to join the old group.
            self.groups.remove(&partition).into_iter().for_each(|group| group.delete(host));
            let survivor = Survivor { partition, replica, record, successor, point };
            let record = survivor.promote(&self.storage.log, &self.storage.tree, &mut *host.owner)?;
            self.storage.records.insert(successor, record);
            has_successors = true;
        }
        if has_successors { self.storage.tree.flush() } else { Ok(()) }
    }

    pub(super) fn poll_event(&mut self, task: &mut Context<'_>) -> Poll<StorageEvent> {
        if let Poll::Ready(Some(done)) = self.jobs_done.poll_recv(task) {
            return Poll::Ready(StorageEvent::Job(done));
        }
        match self.events.poll_recv(task) {
            Poll::Ready(Some((partition, serial, event))) => {
                Poll::Ready(StorageEvent::Group(partition, serial, event))
            }
            _ => Poll::Pending,
        }
    }

    pub(super) fn handle(&mut self, event: StorageEvent, host: &mut HostContext) -> io::Result<()> {
        match event {
            StorageEvent::Group(partition, serial, event) => {
                let Some(group) =
                    self.groups.get_mut(&partition).filter(|it| it.core.events.serial == serial)
                else {
                    return Ok(());
                };
                let ReplicaEvent::Call(target, body, answer) = event else {
                    return group.handle(event, host);
                };
                self.serial += 1;
                let node_id = node_of(target);
                // A call to a silent node stays pending. It fails when the node responds again, and the core retries.
                let is_sent = host.peers.is_reachable(node_id);
                self.calls.insert(self.serial, OpenCall { node_id, since: host.peers.now, is_sent, answer });
                if is_sent {
                    group.core.send(&mut host.peers, target, self.serial, body);
                }
            }
            StorageEvent::Job(done) => match done? {
                JobDone::Written(written, time) => {
                    debug_assert!(self.is_writing, "one log write runs at a time");
                    self.is_writing = false;
                    self.sync_timer.finish(Instant::now());
                    (self.sync_observer)(time);
                    written.confirm();
                }
                JobDone::Flushed(garbage) => {
                    self.groups.values_mut().for_each(Group::flushed);
                    self.checkpoints.flushed(garbage, &self.jobs);
                }
                JobDone::Collected => self.checkpoints.collected(&self.jobs),
            },
        }
        Ok(())
    }

    /// Handles a frame item addressed to a replica.
    pub(super) fn receive(&mut self, item: FrameItem, host: &mut HostContext) {
        match item.body {
            Some(Body::Piece(_)) if self.groups.contains_key(&(item.partition as u16)) => {
                if let Some(replaced) = self.intake.offer(item) {
                    refuse(&replaced, host);
                }
            }
            Some(Body::Append(_)) if self.checkpoints.is_congested => match self.deferred.len() {
                DEFERRED_MAX.. => refuse(&item, host),
                _ => self.deferred.push_back(item),
            },
            _ => self.deliver(item, host),
        }
    }

    fn deliver(&mut self, item: FrameItem, host: &mut HostContext) {
        if let Some(body @ (Body::Appended(_) | Body::Voted(_) | Body::PieceTaken(_) | Body::Refused(_))) =
            item.body
        {
            if let Some(call) = self.calls.remove(&item.call) {
                let _given_up = call.answer.send(body);
            }
            return;
        }
        let group =
            self.groups.get_mut(&(item.partition as u16)).filter(|group| group.core.replica == item.to);
        match group {
            Some(group) if let Some(body) = item.body => {
                let bytes = group.receive(CallingReplica { replica: item.from, call: item.call }, body, host);
                self.checkpoints.note_snapshot(bytes as u64);
                self.snapshot_bytes += bytes as u64;
            }
            _ => refuse(&item, host),
        }
    }

    /// Bytes of log records and incoming snapshots since the storage was opened.
    pub(super) fn accepted_bytes(&self) -> u64 {
        self.storage.log.appended_bytes() + self.snapshot_bytes
    }

    pub(super) fn log_bytes(&self) -> u64 {
        self.storage.log.size().0
    }

    pub(super) fn cached_bytes(&self) -> u64 {
        self.storage.tree.cached_bytes()
    }

    /// Passes a node's heartbeat to the replicas that it concerns.
    pub(super) fn follow(&mut self, leads: &[Lead], host: &HostContext) {
        for lead in leads {
            self.groups
                .get_mut(&(lead.partition as u16))
                .into_iter()
                .for_each(|group| group.follow(*lead, &host.peers));
        }
    }

    /// Fails the pending RPCs to a node that will get no response, so that the cores retry.
    pub(super) fn retry_pending(&mut self, node_id: u64, interruption: Interruption) {
        let is_only_late = interruption == Interruption::Silence;
        self.calls.retain(|_, call| call.node_id != node_id || is_only_late && call.is_sent);
    }

    pub(super) fn leadership(&mut self, partition: u16) -> Option<&mut Leadership> {
        self.groups.get_mut(&partition)?.announced()
    }

    /// Passes a state machine's error to its replica.
    pub(super) fn confine(&mut self, error: PartitionReadError, host: &mut HostContext) -> io::Result<()> {
        match self.groups.get_mut(&error.partition) {
            Some(group) => group.confine(error.cause, host),
            None => Err(error.cause),
        }
    }

    /// Describes damage that a replica, a digest or a compaction has read.
    pub(super) fn damage(&self) -> Option<String> {
        let of_tree = self.storage.tree.check().err().map(|error| error.to_string());
        of_tree.or_else(|| self.groups.values().find_map(|group| group.core.damage.clone()))
    }

    /// The part of this node's heartbeat that describes its replicas.
    pub(super) fn heartbeat(&self, host: &HostContext) -> NodeHeartbeat {
        let mut heartbeat = NodeHeartbeat { knows_held: true, ..NodeHeartbeat::default() };
        for group in self.groups.values() {
            heartbeat.digests.extend(group.verifier.report(group.core.replica));
            if let Some(lead) = group.lead(&host.peers) {
                heartbeat.leads.push(lead);
                heartbeat.behind.extend(Leadership::behind(&group.core, &host.peers));
            }
        }
        let ends = self.storage.ends();
        for (partition, set) in (0..).zip(&host.layout.partitions) {
            heartbeat.held.extend(set.replicas.iter().filter_map(|&replica| {
                let last = Some(convert::log_id_message(ends.get(&replica)?));
                let group = self.groups.get(&(partition as u16)).filter(|it| it.core.replica == replica);
                let is_damaged = group.is_some_and(|it| it.core.damage.is_some());
                Some(HeldReplica { partition, replica, last, is_damaged })
            }));
        }
        heartbeat
    }

    /// Answers with a piece of a partition, if this node leads it.
    pub(super) fn export(
        &mut self,
        requester: RequestOrigin,
        request: ExportRequest,
        host: &mut HostContext,
    ) -> io::Result<()> {
        let led = self.groups.get_mut(&requester.partition).filter(|group| group.leadership.is_some());
        let Some(group) = led else { return Ok(()) };
        let core = &mut group.core;
        let begin = || core.save(&mut *host.owner).and_then(|()| core.records().all());
        let piece = match self.exports.answer(requester.partition, request, host.peers.now, begin) {
            Ok(piece) => piece,
            Err(error) => return group.confine(error, host),
        };
        host.peers.send(requester.node_id, item(requester.partition, requester.call, Body::Answer(piece)));
        Ok(())
    }

    /// Whether this node leads a partition that has a candidate for leadership transfer.
    pub(super) fn could_hand_over(&self, host: &HostContext) -> bool {
        let mut led = self.groups.values().filter(|group| group.leadership.is_some());
        led.any(|group| !Leadership::transfer_candidates(&group.core, host).is_empty())
    }

    /// Lets each leader propose its queued commands. Returns whether another turn is needed soon.
    pub(super) fn write_entries(&mut self, host: &mut HostContext) -> bool {
        let mut has_work = false;
        for group in self.groups.values_mut().filter(|_| !self.checkpoints.is_congested) {
            has_work |= group.leadership.as_mut().is_some_and(|it| it.write(&group.core, &mut host.peers));
        }
        has_work
    }

    /// Starts one write and fsync for all replicas, unless the previous one is still running.
    pub(super) fn write_log(&mut self) {
        if !self.is_writing
            && let Some(work) = self.storage.log.take_work()
        {
            self.is_writing = true;
            self.sync_timer.start(Instant::now());
            self.jobs.run(move || {
                let begun = std::time::Instant::now();
                work.perform().map(|written| JobDone::Written(written, begun.elapsed()))
            });
        }
    }

    /// Continues snapshots and checkpoints. Returns whether another turn is needed soon.
    pub(super) fn end_turn(&mut self, host: &mut HostContext) -> io::Result<bool> {
        while !self.checkpoints.is_congested
            && (!self.checkpoints.is_compaction_behind() || self.intake.is_overdue(host.peers.now))
            && let Some(piece) = self.intake.next(host.peers.now)
        {
            self.deliver(piece, host);
        }
        let log_bytes = self.storage.log.appended_bytes();
        let has_work = self.checkpoints.step(&mut self.groups, host, log_bytes, &self.jobs)?;
        while let Some(item) = self.deferred.pop_front_if(|_| !self.checkpoints.is_congested) {
            self.deliver(item, host);
        }
        Ok(has_work || self.intake.is_throttling(host.peers.now))
    }

    /// Updates this node's fsync latency, and writes a probe record if the figure is stale.
    fn measure_disk(&mut self, host: &mut HostContext) {
        let peers = &mut host.peers;
        let now = peers.now;
        let mut latency = self.sync_timer.latency(now);
        let slowest_ms = peers.heartbeats().map(|(_, heartbeat)| heartbeat.sync_ms).max().unwrap_or(0);
        if latency.needs_probe(Duration::from_millis(slowest_ms)) {
            self.storage.log.clear(NOBODY);
        }
        // A hanging flush of the tree stops the replicas just as a hanging fsync of the log does.
        self.congested_since = self.checkpoints.is_congested.then(|| self.congested_since.unwrap_or(now));
        if let Some(since) = self.congested_since {
            latency.pending = latency.pending.max(now - since);
        }
        peers.own_latency = latency;
    }

    pub(super) fn tick(&mut self, host: &mut HostContext) -> io::Result<()> {
        self.measure_disk(host);
        self.groups.values_mut().for_each(|group| group.tick(host));
        // Start one snapshot per tick: an evacuation requests all at once, and each saves a state machine on this
        // thread. Pick at random, so that a receiver that keeps refusing cannot starve the others.
        let mut wanting: Vec<_> = self
            .groups
            .values_mut()
            .filter(|it| !it.wanted_snapshots.is_empty() && it.core.damage.is_none())
            .collect();
        if !wanting.is_empty() {
            let at = host.peers.environment.random() as usize % wanting.len();
            wanting[at].begin_snapshots(host).or_else(|error| wanting[at].confine(error, host))?;
        }
        self.tick_verifiers(host);
        self.tick_pauses(host)?;
        if self.groups.values().any(|group| group.has_diverged) {
            self.place(host)?;
        }
        Ok(())
    }

    /// Measures one backlog for the paused replicas, and replaces the outdated replicas if they can be refilled.
    fn tick_pauses(&mut self, host: &mut HostContext) -> io::Result<()> {
        self.next_measured = (self.next_measured + 1) % self.groups.len().max(1);
        if let Some(group) = self.groups.values_mut().nth(self.next_measured) {
            group.pause.measure(&group.core, host, group.leadership.is_some(), group.receiver.prefix());
        }
        let replaceable = self.replaceable_partitions(host);
        if replaceable.is_empty() {
            return Ok(());
        }
        for (partition, group) in self.groups.extract_if(.., |partition, _| replaceable.contains(partition)) {
            tracing::info!(partition, "deleting a paused replica to free the space of its consumed messages");
            self.storage.log.clear(group.core.replica);
            group.delete(host);
        }
        self.checkpoints.is_dirty = true;
        self.place(host)
    }

    /// All outdated replicas if their space ends the pause. Otherwise only those that hold just part of a snapshot.
    fn replaceable_partitions(&self, host: &HostContext) -> Vec<u16> {
        let space = |group: &Group| group.pause.outdated_space(&group.core, &host.peers);
        let spaces: Vec<ReplicaSpace> = self.groups.values().filter_map(space).collect();
        if spaces.is_empty() {
            return Vec::new();
        }
        let ends_pause = self.groups.values().all(|group| group.pause.is_measured(&group.core))
            && host.disk_shortfall.ends_after_refill(&spaces, self.storage.tree.disk_bytes());
        let outdated = self.groups.values().filter(|group| space(group).is_some());
        outdated.filter(|it| ends_pause || it.core.log.last().is_none()).map(|it| it.core.partition).collect()
    }

    fn tick_verifiers(&mut self, host: &mut HostContext) {
        let is_computing = self.groups.values().any(|group| group.verifier.is_computing());
        let mut budget =
            VerifyBudget::new(&self.verify, &self.jobs.token, &mut self.digest_throttle, is_computing);
        for group in self.groups.values_mut() {
            group.has_diverged |= group.verifier.tick(&group.core, host, &mut budget);
            if let Some(leadership) = group.leadership.as_mut().filter(|it| it.is_announced) {
                group.verifier.schedule(&group.core, leadership, host, &mut budget);
            }
        }
        let conflicts = self.groups.values().filter(|group| group.verifier.has_conflict).count();
        self.verify.metrics.conflicts.store(conflicts as u64, Ordering::Relaxed);
    }

    /// Handles a request to compare the replicas of a partition, if this node is the leader.
    pub(super) fn request_verify(&mut self, origin: RequestOrigin, request: VerifyRequest) {
        if let Some(group) = self.groups.get_mut(&origin.partition).filter(|it| it.leadership.is_some()) {
            group.verifier.request(origin, request);
        }
    }

    /// Expires RPCs and exports, purges the log, and reports a failed core. Called about once a second.
    pub(super) fn prune(&mut self, host: &HostContext, disk_bytes: u64) -> io::Result<()> {
        let now = host.peers.now;
        self.calls.retain(|_, call| {
            let age = now - call.since;
            let is_delayed = || age < CONGESTED_CALL_TIMEOUT && host.peers.is_congested(call.node_id);
            (age < CALL_TIMEOUT || is_delayed()) && !call.answer.is_closed()
        });
        self.exports.prune(now);
        self.storage.log.drop_unneeded();
        let (bytes, entries) = self.storage.log.size();
        let is_long =
            bytes > KEPT_BYTES_MAX.min(disk_bytes / KEPT_DISK_DIVISOR) || entries > KEPT_ENTRIES_MAX.get();
        // The entries of a replica that cannot be saved keep all later segments. The repair needs free disk space.
        let mut unsaved = self.groups.values().filter(|group| is_long && !group.core.has_machine);
        if let Some(damage) = unsaved.find_map(|group| group.core.damage.as_ref()) {
            return Err(damaged(damage));
        }
        let is_tight = is_long || host.peers.is_full(host.peers.own_id);
        self.groups.values().for_each(|group| group.purge(is_tight));
        self.groups
            .values()
            .find_map(|group| group.core.failure())
            .map_or(Ok(()), |why| Err(io::Error::other(why)))
    }
}

/// Rejects an RPC that no replica can handle now.
pub(super) fn refuse(item: &FrameItem, host: &mut HostContext) {
    if matches!(item.body, Some(Body::Append(_) | Body::Vote(_) | Body::Piece(_))) {
        let body = Some(Body::Refused(Empty {}));
        let refusal =
            FrameItem { partition: item.partition, to: item.from, from: item.to, call: item.call, body };
        host.peers.send(node_of(item.from), refusal);
    }
}

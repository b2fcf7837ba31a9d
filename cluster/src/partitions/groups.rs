//! The replicas of a node, from the opening of their storage until it is closed or fails.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use rookery_proto::rookery::cluster::v1::frame_item::Body;
use rookery_proto::rookery::cluster::v1::{
    Empty, ExportRequest, FrameItem, HeldReplica, Lead, NodeHeartbeat,
};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::adapters::{CallingReplica, GroupEvent, GroupSender};
use super::checkpoint::{Checkpoints, JobDone, Jobs};
use super::core::{GroupCore, Surroundings};
use super::export::Exports;
use super::group::Group;
use super::intake::PieceIntake;
use super::leadership::Leadership;
use super::options::PartitionOptions;
use super::owner::{Asker, node_of};
use super::peers::item;
use super::storage::OpenedStorage;
use super::survivor::Survivor;
use crate::entries::convert;
use crate::interface::options::SyncObserver;

/// A call to another replica fails after this long, even if its node is heard.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// The log that is kept for a replica that is behind; beyond it that one gets a snapshot.
const KEPT_BYTES_MAX: u64 = 4 << 30;
const KEPT_ENTRIES_MAX: usize = 500_000;
/// Calls that wait for a checkpoint. A replica makes one at a time, so only a long wait brings more.
const DEFERRED_MAX: usize = 256;

/// What the storage and the Raft cores tell the loop.
#[expect(
    clippy::large_enum_variant,
    reason = "an event is moved once, and a box would cost each an allocation"
)]
pub(super) enum StorageEvent {
    Group(u16, u64, GroupEvent),
    Job(io::Result<JobDone>),
}

struct OpenCall {
    node_id: u64,
    since: Instant,
    answer: oneshot::Sender<Body>,
}

pub(super) struct Groups {
    storage: OpenedStorage,
    groups: BTreeMap<u16, Group>,
    events: mpsc::UnboundedReceiver<(u16, u64, GroupEvent)>,
    sender: mpsc::UnboundedSender<(u16, u64, GroupEvent)>,
    jobs: Jobs,
    jobs_done: mpsc::UnboundedReceiver<io::Result<JobDone>>,
    checkpoints: Checkpoints,
    is_writing: bool,
    sync_observer: SyncObserver,
    calls: BTreeMap<u64, OpenCall>,
    /// Numbers calls and Raft cores.
    serial: u64,
    deferred: VecDeque<FrameItem>,
    intake: PieceIntake,
    exports: Exports,
}

impl Groups {
    pub(super) fn new(
        storage: OpenedStorage,
        around: &Surroundings,
        options: &PartitionOptions,
        token: Arc<()>,
    ) -> Groups {
        let ((sender, events), (done, jobs_done)) = (mpsc::unbounded_channel(), mpsc::unbounded_channel());
        let environment = Arc::clone(&around.peers.environment);
        Groups {
            checkpoints: Checkpoints::new(
                Arc::clone(&storage.tree),
                options.checkpoint_bytes,
                around.peers.now,
            ),
            storage,
            groups: BTreeMap::new(),
            events,
            sender,
            serial: environment.random() >> 16,
            jobs: Jobs { environment, done, token },
            jobs_done,
            is_writing: false,
            sync_observer: Arc::clone(&options.sync_observer),
            calls: BTreeMap::new(),
            deferred: VecDeque::new(),
            intake: PieceIntake::new(options.move_bytes_per_second, around.peers.now),
            exports: Exports::default(),
        }
    }

    pub(super) fn close(mut self, around: &mut Surroundings) {
        self.groups.values_mut().for_each(|group| group.close(around));
    }

    /// Starts and deletes replicas as the layout says.
    pub(super) fn place(&mut self, around: &mut Surroundings) -> io::Result<()> {
        let (own_id, mut placed) = (around.peers.own_id, BTreeMap::new());
        for (partition, set) in (0..).zip(&around.layout.partitions) {
            let own = set.replicas.iter().find(|replica| node_of(**replica) == own_id);
            placed.extend(own.map(|replica| (partition, (*replica, set.clone()))));
        }
        self.continue_survivors(around)?;
        let is_placed = |replica: u64| placed.values().any(|(own, _)| *own == replica);
        for (_, group) in
            self.groups.extract_if(.., |_, group| !is_placed(group.core.replica) || group.has_diverged)
        {
            if group.has_diverged {
                let partition = group.core.partition;
                tracing::warn!(
                    partition,
                    "a replica holds messages that its partition lacks, and gives them up"
                );
                self.storage.log.clear(group.core.replica);
            }
            group.delete(around);
            self.checkpoints.is_dirty = true;
        }
        // A node that has become a new cluster has another identifier. Its replicas rest until they are continued.
        self.storage
            .retain(|replica| around.layout.partitions.iter().any(|set| set.replicas.contains(&replica)));
        for (partition, (replica, set)) in placed {
            if let Some(group) = self.groups.get_mut(&partition) {
                group.core.placed = set;
                group.announce(around);
                continue;
            }
            let record = self.storage.take_record(replica, around.peers.environment.random());
            self.serial += 1;
            let events = GroupSender { partition, serial: self.serial, events: self.sender.clone() };
            let core =
                GroupCore::start((replica, set), record, (&self.storage.log, &self.storage.tree), events)?;
            self.groups.insert(partition, Group::new(core, around)?);
        }
        Ok(())
    }

    /// Gives the machines of this node's survivors to their heirs.
    fn continue_survivors(&mut self, around: &mut Surroundings) -> io::Result<()> {
        let (own_id, ends, mut has_heirs) = (around.peers.own_id, self.storage.ends(), false);
        for (partition, set) in (0..).zip(around.layout.partitions.clone()) {
            let Some(((replica, point), &heir)) = set.survivor.zip(set.replicas.first()) else { continue };
            if node_of(heir) != own_id || ends.contains_key(&heir) || !ends.contains_key(&replica) {
                continue;
            }
            let record = match self.groups.extract_if(.., |_, group| group.core.replica == replica).next() {
                Some((_, mut group)) => {
                    group.core.save(&mut *around.owner)?;
                    group.receiver.discard(&group.core);
                    group.close(around);
                    group.core.record.clone()
                }
                None => self.storage.take_record(replica, around.peers.environment.random()),
            };
            // An empty replica that was meant to join the old group.
            self.groups.remove(&partition).into_iter().for_each(|group| group.delete(around));
            let survivor = Survivor { partition, replica, record, heir, point };
            let record = survivor.bequeath((&self.storage.log, &self.storage.tree), &mut *around.owner)?;
            self.storage.records.insert(heir, record);
            has_heirs = true;
        }
        if has_heirs { self.storage.tree.flush() } else { Ok(()) }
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

    pub(super) fn handle(&mut self, event: StorageEvent, around: &mut Surroundings) -> io::Result<()> {
        match event {
            StorageEvent::Group(partition, serial, event) => {
                let Some(group) =
                    self.groups.get_mut(&partition).filter(|it| it.core.events.serial == serial)
                else {
                    return Ok(());
                };
                let GroupEvent::Call(target, body, answer) = event else {
                    return group.handle(event, around);
                };
                self.serial += 1;
                let node_id = node_of(target);
                self.calls.insert(self.serial, OpenCall { node_id, since: around.peers.now, answer });
                // Else it fails when the node is heard again, and the core makes it anew.
                if around.peers.is_heard(node_id) {
                    group.core.send(&mut around.peers, target, self.serial, body);
                }
            }
            StorageEvent::Job(done) => match done? {
                JobDone::Written(written, time) => {
                    self.is_writing = false;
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

    /// Takes an item that is for a replica.
    pub(super) fn receive(&mut self, item: FrameItem, around: &mut Surroundings) {
        match item.body {
            Some(Body::Piece(_)) if self.groups.contains_key(&(item.partition as u16)) => {
                if let Some(replaced) = self.intake.offer(item) {
                    refuse(&replaced, around);
                }
            }
            Some(Body::Append(_)) if self.checkpoints.is_congested => match self.deferred.len() {
                DEFERRED_MAX.. => refuse(&item, around),
                _ => self.deferred.push_back(item),
            },
            _ => self.deliver(item, around),
        }
    }

    fn deliver(&mut self, item: FrameItem, around: &mut Surroundings) {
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
                let bytes =
                    group.receive(CallingReplica { replica: item.from, call: item.call }, body, around);
                self.checkpoints.tree_bytes += bytes as u64;
            }
            _ => refuse(&item, around),
        }
    }

    /// Takes the heartbeat of another node.
    pub(super) fn follow(&mut self, leads: &[Lead], around: &Surroundings) {
        for lead in leads {
            self.groups
                .get_mut(&(lead.partition as u16))
                .into_iter()
                .for_each(|group| group.follow(*lead, &around.peers));
        }
    }

    /// Calls to a node may be lost, or their answers.
    pub(super) fn repeat(&mut self, node_id: u64) {
        self.calls.retain(|_, call| call.node_id != node_id);
    }

    pub(super) fn leadership(&mut self, partition: u16) -> Option<&mut Leadership> {
        self.groups.get_mut(&partition)?.announced()
    }

    /// What this node's heartbeat says of its replicas.
    pub(super) fn heartbeat(&self, around: &Surroundings) -> NodeHeartbeat {
        let mut heartbeat = NodeHeartbeat { knows_held: true, ..NodeHeartbeat::default() };
        for group in self.groups.values() {
            if let Some(leadership) = group.leadership.as_ref().filter(|leadership| leadership.is_announced) {
                heartbeat.leads.push(leadership.lead(&group.core, &around.peers));
                heartbeat.behind.extend(Leadership::behind(&group.core));
            }
        }
        let ends = self.storage.ends();
        for (partition, set) in (0..).zip(&around.layout.partitions) {
            heartbeat.held.extend(set.replicas.iter().filter_map(|&replica| {
                let last = Some(convert::log_id_message(ends.get(&replica)?));
                Some(HeldReplica { partition, replica, last })
            }));
        }
        heartbeat
    }

    /// Answers with a piece of a partition, if this node leads it.
    pub(super) fn export(
        &mut self,
        asker: Asker,
        request: ExportRequest,
        around: &mut Surroundings,
    ) -> io::Result<()> {
        let led = self.groups.get_mut(&asker.partition).filter(|group| group.leadership.is_some());
        let Some(Group { core, .. }) = led else { return Ok(()) };
        let begin = || core.save(&mut *around.owner).and_then(|()| core.records().all());
        let piece = self.exports.answer((asker.partition, request), around.peers.now, begin)?;
        around.peers.send(asker.node_id, item(asker.partition, asker.call, Body::Answer(piece)));
        Ok(())
    }

    /// Whether this node leads a partition that another could.
    pub(super) fn could_hand_over(&self, around: &Surroundings) -> bool {
        let mut led = self.groups.values().filter(|group| group.leadership.is_some());
        led.any(|group| !Leadership::heirs(&group.core, around).is_empty())
    }

    /// Has the leaders write what waits. Returns whether they need another look soon.
    pub(super) fn write_entries(&mut self, around: &mut Surroundings) -> bool {
        let mut looks_again = false;
        for group in self.groups.values_mut().filter(|_| !self.checkpoints.is_congested) {
            looks_again |=
                group.leadership.as_mut().is_some_and(|it| it.write(&group.core, &mut around.peers));
        }
        looks_again
    }

    /// Ends a turn: one write and sync for all replicas. Returns whether another turn is needed soon.
    pub(super) fn flush(&mut self, around: &mut Surroundings) -> io::Result<bool> {
        if !self.is_writing
            && let Some(work) = self.storage.log.take_work()
        {
            self.is_writing = true;
            self.jobs.run(move || {
                let begun = std::time::Instant::now();
                work.perform().map(|written| JobDone::Written(written, begun.elapsed()))
            });
        }
        while !self.checkpoints.is_congested
            && let Some(piece) = self.intake.next(around.peers.now)
        {
            self.deliver(piece, around);
        }
        let log_bytes = self.storage.log.appended_bytes();
        let goes_on = self.checkpoints.step(&mut self.groups, around, (log_bytes, &self.jobs))?;
        while let Some(item) = self.deferred.pop_front_if(|_| !self.checkpoints.is_congested) {
            self.deliver(item, around);
        }
        Ok(goes_on || self.intake.is_throttling(around.peers.now))
    }

    pub(super) fn tick(&mut self, around: &mut Surroundings) -> io::Result<()> {
        self.groups.values_mut().for_each(|group| group.tick(around));
        // One at a time, because an evacuation wants them all at once, and each saves its machine on this thread. By
        // chance, so that one whose receiver keeps refusing holds up no other.
        let mut wanting: Vec<_> =
            self.groups.values_mut().filter(|it| !it.wanted_snapshots.is_empty()).collect();
        if !wanting.is_empty() {
            let at = around.peers.environment.random() as usize % wanting.len();
            wanting[at].begin_snapshots(around)?;
        }
        if self.groups.values().any(|group| group.has_diverged) {
            self.place(around)?;
        }
        Ok(())
    }

    /// What needs doing about once a second.
    pub(super) fn tidy(&mut self, around: &Surroundings, disk_bytes: u64) -> io::Result<()> {
        let now = around.peers.now;
        self.calls.retain(|_, call| now - call.since < CALL_TIMEOUT && !call.answer.is_closed());
        self.exports.tidy(now);
        self.storage.log.drop_unneeded();
        let (bytes, entries) = self.storage.log.size();
        let is_tight = bytes > KEPT_BYTES_MAX.min(disk_bytes / 10)
            || entries > KEPT_ENTRIES_MAX
            || around.peers.is_full(around.peers.own_id);
        self.groups.values().for_each(|group| group.purge(is_tight));
        self.groups
            .values()
            .find_map(|group| group.core.failure())
            .map_or(Ok(()), |why| Err(io::Error::other(why)))
    }
}

/// Answers a call to a replica that cannot take it.
pub(super) fn refuse(item: &FrameItem, around: &mut Surroundings) {
    if matches!(item.body, Some(Body::Append(_) | Body::Vote(_) | Body::Piece(_))) {
        let body = Some(Body::Refused(Empty {}));
        let refusal =
            FrameItem { partition: item.partition, to: item.from, from: item.to, call: item.call, body };
        around.peers.send(node_of(item.from), refusal);
    }
}

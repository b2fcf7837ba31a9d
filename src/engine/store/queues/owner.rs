//! The replicas of a node as the machine that is replicated, and their leaders.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use rookery_cluster::partitions::{
    Asker, CommandOrigin, MachineRecords, NodeEpoch, PartitionActions, PartitionLayout, PartitionOwner,
    RecordChanges, ReplicaSet,
};

use super::census::Census;
use super::dealers::Dealers;
use super::directory::{QueueDirectory, QueueSignals};
use super::drops::{DropLog, LOG_TARGET};
use super::feeds::Feeds;
use super::inspection::Inspections;
use super::metrics::{GroupBacklog, QueueMetrics};
use super::readers::Readers;
use super::saved::{self, SavedPartition, damaged};
use super::spool::{SpoolReader, SpooledCopies};
use super::turn::{BacklogBudget, LeaderTurn};
use super::upkeep::Upkeep;
use crate::domain::catalog::Catalog;
use crate::domain::placement::Placement;
use crate::domain::queue::partition::QueueEffect;
use crate::domain::queue::state::Queue;
use crate::domain::queue::{QueueAddress, QueueId, QueueLimits};
use crate::domain::stamp::Stamp;
use crate::domain::timestamp::Timestamp;
use crate::store::wire::queue::decode_batch;
use crate::store::wire::queue_request::QueueRequest;

/// Each report is an entry of the catalog. So they are made once a second, or at this pace while a client waits.
const REPORT_PAUSE: Duration = Duration::from_secs(1);
const URGENT_REPORT_PAUSE: Duration = Duration::from_millis(20);
/// How often the gauges are set.
const GAUGE_PAUSE: Duration = Duration::from_secs(1);
/// After so many queues, the census of further partitions waits for the next turn.
const COUNTED_AT_ONCE: usize = 4096;

#[derive(Default)]
struct Leader {
    feeds: Feeds,
    dealers: Dealers,
    readers: Readers,
    upkeep: Upkeep,
    spool: SpoolReader,
    inspections: Inspections,
    census: Census,
    /// How far the catalog was told that the spool is taken.
    reported: Stamp,
}

struct Replica {
    saved: SavedPartition,
    leader: Option<Leader>,
}

impl Replica {
    fn look_at_all(&mut self) {
        if let Some(leader) = &mut self.leader {
            leader.spool.has_more = true;
            self.saved.machine.queues().for_each(|(id, _)| leader.upkeep.look_at(id));
        }
    }
}

pub(super) struct QueueOwner {
    directory: Box<dyn QueueDirectory>,
    signals: QueueSignals,
    metrics: Arc<QueueMetrics>,
    replicas: BTreeMap<u16, Replica>,
    drops: DropLog,
    group_limits: BTreeMap<QueueId, QueueLimits>,
    served: Option<(u32, u64)>,
    epoch: Option<NodeEpoch>,
    placements: Vec<Placement>,
    /// Partitions that are as wanted, and whether the catalog was told since the last pause.
    settled: BTreeMap<u16, (Stamp, bool)>,
    reported_at: Duration,
    checked_at: Duration,
    /// While a census is under way: the next partition, and when the last was counted.
    counting: (u16, Duration),
    backlog_budget: BacklogBudget,
}

impl QueueOwner {
    pub(super) fn new(
        directory: Box<dyn QueueDirectory>,
        signals: QueueSignals,
        metrics: Arc<QueueMetrics>,
    ) -> Self {
        Self {
            directory,
            signals,
            drops: DropLog::new(Arc::clone(&metrics)),
            metrics,
            replicas: BTreeMap::new(),
            group_limits: BTreeMap::new(),
            served: None,
            epoch: None,
            placements: Vec::new(),
            settled: BTreeMap::new(),
            reported_at: Duration::ZERO,
            checked_at: Duration::ZERO,
            counting: (0, Duration::ZERO),
            backlog_budget: BacklogBudget::default(),
        }
    }

    /// Returns whether the placement has changed.
    fn take_news(&mut self) -> bool {
        let Some(news) = self.signals.take() else { return false };
        self.metrics.dropped_congested.fetch_add(news.missed, Ordering::Relaxed);
        for replica in self.replicas.values_mut() {
            let Replica { saved, leader: Some(leader) } = replica else { continue };
            // A group has a queue in every partition, and so may a session that has published with QoS 2.
            let here = news.owners.iter().filter(|id| saved.machine.queue(**id).is_some());
            here.for_each(|id| leader.upkeep.look_at(*id));
            leader.spool.has_more |= news.spool;
            if news.limits {
                replica.look_at_all();
            }
        }
        news.placement
    }

    fn note_placements(&mut self, placements: &[Placement]) {
        for (partition, (before, after)) in (0..).zip(self.placements.iter().zip(placements)) {
            let has_moved = before.is_founded() && after.voters.iter().any(|it| !before.voters.contains(it));
            if has_moved && self.settled.contains_key(&partition) {
                self.metrics.moves.fetch_add(1, Ordering::Relaxed);
            }
        }
        self.placements = placements.to_vec();
        let is_open = |partition: u16, version| {
            placements.get(usize::from(partition)).is_some_and(|it| it.version == version && !it.is_settled)
        };
        self.settled.retain(|partition, (version, _)| is_open(*partition, *version));
    }

    /// Returns whether a report that a client waits for has to wait itself.
    fn report(&mut self, elapsed: Duration) -> bool {
        let mut settled = Vec::new();
        for (partition, (version, is_told)) in &mut self.settled {
            settled.extend((!std::mem::replace(is_told, true)).then_some((*partition, *version)));
        }
        if !settled.is_empty() {
            self.directory.report_settled(settled);
        }
        let leaders = self.replicas.iter_mut().filter_map(|(partition, Replica { saved, leader })| {
            let taken = leader.as_ref()?.spool.taken(saved.machine.state.taken);
            Some((*partition, taken, leader.as_mut()?)).filter(|(_, taken, leader)| *taken > leader.reported)
        });
        let leaders: Vec<_> = leaders.collect();
        let is_urgent = leaders.iter().any(|(_, _, leader)| leader.spool.awaited > leader.reported);
        let pause = if is_urgent { URGENT_REPORT_PAUSE } else { REPORT_PAUSE };
        if leaders.is_empty() || elapsed - self.reported_at < pause {
            return is_urgent;
        }
        self.reported_at = elapsed;
        let mut reports = Vec::with_capacity(leaders.len());
        for (partition, taken, leader) in leaders {
            leader.reported = taken;
            reports.push((partition, taken));
        }
        self.directory.report_taken(reports);
        false
    }

    /// Goes on with the census. Returns whether it is complete.
    fn count(&mut self, elapsed: Duration, catalog: &Catalog) -> bool {
        let ((next, counted_at), mut visited) = (self.counting, 0);
        for (&partition, Replica { saved, leader }) in self.replicas.range_mut(next..) {
            if visited >= COUNTED_AT_ONCE || counted_at == elapsed {
                self.counting = (partition, elapsed);
                return false;
            }
            visited += leader.as_mut().map_or(0, |it| it.census.renew(partition, &saved.machine, catalog));
        }
        self.counting = (0, elapsed);
        true
    }

    /// Sets the gauges, and has the reports repeated that the catalog lacks.
    fn check(&mut self, catalog: &Catalog) {
        let (now, mut all) = (self.directory.now(), GroupBacklog::default());
        let mut waiting = Vec::new();
        for (partition, Replica { saved, leader }) in &mut self.replicas {
            let Some(leader) = leader else { continue };
            leader.reported = catalog.spool_taken(*partition);
            leader.dealers.tidy(saved, catalog);
            leader.readers.tidy(catalog);
            let census = &leader.census;
            all.add((census.messages, census.bytes), census.oldest_at, now);
            waiting.push(Arc::clone(&census.waiting));
        }
        *self.metrics.waiting.lock() = waiting;
        self.settled.values_mut().for_each(|(_, is_told)| *is_told = false);
        self.metrics.queued_messages.store(all.messages, Ordering::Relaxed);
        self.metrics.queued_bytes.store(all.bytes, Ordering::Relaxed);
        self.metrics.oldest_seconds.store(all.oldest_seconds, Ordering::Relaxed);
        self.check_groups(catalog, now);
        self.drops.write(catalog, now);
    }

    /// Adds up the queues of each group and output. Partitions never talk to each other, so for its limits those count
    /// together that this node holds. That bounds every disk, and drops nothing while the whole is within its limits.
    fn check_groups(&mut self, catalog: &Catalog, now: Timestamp) {
        let mut backlogs = BTreeMap::new();
        self.group_limits.clear();
        let groups =
            catalog.groups().filter(|it| it.queued_since.is_some()).map(|it| QueueId::of(it.session.id));
        for id in groups.chain(catalog.outputs().flat_map(|it| [it.id, it.dead_letters()])) {
            let (mut backlog, mut sizes) = (GroupBacklog::default(), Vec::new());
            for replica in self.replicas.values() {
                let Some(queue @ Queue { state, .. }) = replica.saved.machine.queue(id) else { continue };
                sizes.push((
                    state.end.number - state.head.number,
                    state.end.offset.saturating_sub(state.head.offset),
                ));
                if replica.leader.is_some() {
                    backlog.add((state.messages(), state.bytes()), queue.oldest_at(), now);
                }
            }
            backlogs.insert(id, backlog);
            let all = catalog.joint_queue_limits(id);
            if let Some(each) = all.map(|all| all.shared_by(&sizes)).filter(|each| Some(*each) != all) {
                self.group_limits.insert(id, each);
                self.replicas.values_mut().flat_map(|it| &mut it.leader).for_each(|it| it.upkeep.look_at(id));
            }
        }
        let (outputs, groups) =
            backlogs.into_iter().partition(|(id, _)| catalog.output_of_queue(*id).is_some());
        *self.metrics.groups.lock() = groups;
        *self.metrics.outputs.lock() = outputs;
    }
}

impl PartitionOwner for QueueOwner {
    fn layout(&mut self) -> Option<PartitionLayout> {
        let served = self.directory.served_epoch();
        if !self.take_news() && served == self.served {
            return None;
        }
        let catalog = self.directory.view();
        let current = served.filter(|(node, epoch)| catalog.epoch_of_node(*node) == Some(*epoch));
        let point = catalog.stamp().entry();
        let known = |index| self.epoch.filter(|known| known.index == index);
        self.epoch = current.map(|(_, index)| known(index).unwrap_or(NodeEpoch { index, point }));
        self.served = served;
        self.note_placements(catalog.placements());
        let set = |placement: &Placement| ReplicaSet {
            point: placement.version.entry(),
            wanted: placement.wanted.clone(),
            replicas: placement.replicas.clone(),
            is_founded: placement.is_founded(),
            is_settled: placement.is_settled,
            survivor: placement.survivor.map(|(replica, decided)| (replica, decided.entry())),
        };
        Some(PartitionLayout {
            node_id: served.map_or(0, |(node, _)| node.into()),
            epoch: self.epoch,
            point,
            serving: catalog.epochs().map(|(node, _)| node.into()).collect(),
            partitions: self.placements.iter().map(set).collect(),
        })
    }

    fn settled(&mut self, partition: u16, point: u128) {
        if let Some(placement) =
            self.placements.get(usize::from(partition)).filter(|it| it.version.entry() == point)
        {
            self.settled.entry(partition).or_insert((placement.version, false));
        }
    }

    fn open(&mut self, partition: u16, records: MachineRecords) -> io::Result<()> {
        self.replicas.insert(partition, Replica { saved: SavedPartition::open(records)?, leader: None });
        Ok(())
    }

    fn close(&mut self, partition: u16) {
        self.replicas.remove(&partition);
        if self.replicas.is_empty() {
            self.check(&self.directory.view());
        }
    }

    fn apply(&mut self, partition: u16, origin: Option<CommandOrigin>, command: Bytes) -> io::Result<()> {
        let Some(Replica { saved, leader }) = self.replicas.get_mut(&partition) else { return Ok(()) };
        let origin = origin.map(|origin| (origin.node_id as u32, origin.epoch));
        // A copy, or a message that waits would keep the whole frame in which it came.
        let batch = decode_batch(Bytes::copy_from_slice(&command)).map_err(damaged)?;
        saved.machine.apply(origin, batch, |queue, effect| {
            let Some(leader) = leader else { return };
            leader.census.is_current = false;
            leader.upkeep.look_at(queue);
            leader.feeds.look_at(queue);
            leader.dealers.look_at(queue);
            leader.readers.look_at(queue);
            if let QueueEffect::Dropped(messages, reason) = effect {
                self.drops.note(QueueAddress { partition, queue }, messages, reason);
                if reason.is_none() {
                    leader.feeds.forget(queue);
                }
            }
        });
        Ok(())
    }

    fn save(&mut self, partition: u16) -> io::Result<RecordChanges> {
        self.replicas.get_mut(&partition).map_or(Ok(RecordChanges::default()), |replica| replica.saved.save())
    }

    fn inherit(&mut self, records: &MachineRecords, point: u128) -> io::Result<RecordChanges> {
        saved::inherit(records, Stamp::of_entry(point), self.directory.now())
    }

    fn unsaved_bytes(&self) -> usize {
        self.replicas.values().map(|replica| replica.saved.machine.unsaved_bytes()).sum()
    }

    fn set_leads(&mut self, partition: u16, leads: bool) {
        if let Some(replica) = self.replicas.get_mut(&partition) {
            replica.leader = leads.then(Leader::default);
            replica.look_at_all();
        }
    }

    fn request(&mut self, partition: u16, asker: Asker, request: Bytes) {
        let Some(leader) = self.replicas.get_mut(&partition).and_then(|it| it.leader.as_mut()) else {
            return;
        };
        match QueueRequest::decode(request) {
            Ok(QueueRequest::Fetch(fetch)) => leader.feeds.ask(asker, fetch),
            Ok(QueueRequest::Take(take)) => leader.dealers.ask(asker, take),
            Ok(QueueRequest::Read(read)) => leader.readers.ask(asker, read),
            Ok(request) => leader.inspections.ask(asker, request),
            Err(error) => {
                tracing::warn!(target: LOG_TARGET, partition, node_id = asker.node_id, %error, "a request is not understood")
            }
        }
    }

    fn turn(&mut self, elapsed: Duration, actions: &mut dyn PartitionActions) -> io::Result<bool> {
        let (catalog, mut copies, mut is_busy) = (OnceCell::new(), SpooledCopies::new(), false);
        let (directory, now) = (&*self.directory, self.directory.now());
        self.backlog_budget.renew(elapsed);
        for (&partition, Replica { saved, leader }) in &mut self.replicas {
            let Some(Leader { feeds, dealers, readers, upkeep, spool, inspections, .. }) = leader else {
                continue;
            };
            let (actions, catalog) = (&mut *actions, &catalog);
            let turn = &mut LeaderTurn {
                partition,
                saved,
                directory,
                actions,
                catalog,
                group_limits: &self.group_limits,
                elapsed,
                now,
                spent_bytes: 0,
            };
            // Each has the whole budget, so that none starves another.
            is_busy |= feeds.serve(turn)?;
            turn.spent_bytes = 0;
            is_busy |= dealers.serve(turn)?;
            turn.spent_bytes = 0;
            is_busy |= readers.serve(turn)?;
            turn.spent_bytes = 0;
            is_busy |= spool.read(turn, &mut copies);
            turn.spent_bytes = 0;
            is_busy |= upkeep.run(turn)?;
            turn.spent_bytes = 0;
            is_busy |= inspections.answer(turn)?;
            if let Some(spent_bytes) = self.backlog_budget.offer(partition) {
                turn.spent_bytes = spent_bytes;
                feeds.catch_up(turn)?;
                self.backlog_budget.settle(partition, turn.spent_bytes);
            }
            is_busy |= feeds.are_behind();
        }
        if elapsed - self.checked_at >= GAUGE_PAUSE {
            let catalog = self.directory.view();
            if self.count(elapsed, &catalog) {
                self.checked_at = elapsed;
                self.check(&catalog);
            } else {
                is_busy = true;
            }
        }
        Ok(self.report(elapsed) | is_busy)
    }
}

//! The state machines of a node's partition replicas, and the extra state of those that lead.

mod auto_limits;

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use rookery_cluster::partitions::{
    CommandOrigin, DigestScan, MachineRecords, NodeEpoch, PartitionActions, PartitionLayout, PartitionOwner,
    PartitionReadError, RecordChanges, ReplicaSet, RequestOrigin,
};
use rookery_thresholds::Threshold;

use super::assigners::Assigners;
use super::digest::PartitionDigest;
use super::directory::{QueueDirectory, QueueSignals};
use super::drops::{DropLog, LOG_TARGET};
use super::feeds::Feeds;
use super::inspection::Inspections;
use super::maintenance::Maintenance;
use super::metrics::{QueueBacklog, QueueMetrics};
use super::readers::Readers;
use super::requeue::wastes_disk;
use super::saved::{self, SavedPartition, damaged};
use super::spool::{SpoolReader, SpooledDestinations, searching_partition};
use super::statistics::BacklogStatistics;
use super::terms::OutputTerm;
use super::turn::{BacklogBudget, LeaderTurn};
use crate::domain::catalog::Catalog;
use crate::domain::placement::Placement;
use crate::domain::queue::ledger::DropReason;
use crate::domain::queue::partition::QueueEffect;
use crate::domain::queue::{QueueAddress, QueueId, QueueLimits, invariants};
use crate::domain::running_time::ExpiryPause;
use crate::domain::stamp::Stamp;
use crate::domain::timestamp::Timestamp;
use crate::store::node_name;
use crate::store::wire::queue::decode_batch;
use crate::store::wire::queue_request::QueueRequest;

/// Each spool report is a catalog entry, so reports are made once a second, or faster while a client waits.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
const URGENT_REPORT_INTERVAL: Duration = Duration::from_millis(20);
/// How often the gauges are set.
const GAUGE_INTERVAL: Duration = Duration::from_secs(1);
/// After this many queues, the rest of the counting is deferred to the next turn.
const COUNTED_AT_ONCE: Threshold = Threshold::new(4096, 2);

#[derive(Default)]
struct Leader {
    feeds: Feeds,
    assigners: Assigners,
    readers: Readers,
    term: OutputTerm,
    maintenance: Maintenance,
    spool: SpoolReader,
    inspections: Inspections,
    statistics: BacklogStatistics,
    /// The spool position last reported to the catalog.
    reported: Stamp,
    /// See [`LeaderTurn::unapplied_commands`].
    unapplied_commands: usize,
}

impl Leader {
    /// Commands of an earlier leader count too. They can only end a wait early.
    fn note_own_command_applied(&mut self) {
        self.unapplied_commands = self.unapplied_commands.saturating_sub(1);
        self.maintenance.note_applied();
    }
}

struct Replica {
    saved: SavedPartition,
    leader: Option<Leader>,
}

impl Replica {
    fn mark_all_ready(&mut self) {
        if let Some(leader) = &mut self.leader {
            leader.spool.has_more = true;
            leader.maintenance.mark_all_ready();
        }
    }
}

pub(super) struct QueueOwner {
    directory: Box<dyn QueueDirectory>,
    signals: QueueSignals,
    metrics: Arc<QueueMetrics>,
    replicas: BTreeMap<u16, Replica>,
    drops: DropLog,
    lowered_limits: BTreeMap<QueueId, QueueLimits>,
    pinned_groups: BTreeSet<QueueId>,
    served: Option<(u32, u64)>,
    epoch: Option<NodeEpoch>,
    placements: Vec<Placement>,
    /// Partitions that have reached their placement, and whether that was reported in the current interval.
    settled: BTreeMap<u16, (Stamp, bool)>,
    reported_at: Duration,
    checked_at: Duration,
    /// The partition at which an interrupted backlog count continues.
    next_to_count: u16,
    counted_at: Duration,
    backlog_budget: BacklogBudget,
    /// The two values on which the timers for age limits are based.
    may_expire: bool,
    last_pause: Option<ExpiryPause>,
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
            may_expire: true,
            last_pause: None,
            drops: DropLog::new(Arc::clone(&metrics)),
            metrics,
            replicas: BTreeMap::new(),
            lowered_limits: BTreeMap::new(),
            pinned_groups: BTreeSet::new(),
            served: None,
            epoch: None,
            placements: Vec::new(),
            settled: BTreeMap::new(),
            reported_at: Duration::ZERO,
            checked_at: Duration::ZERO,
            next_to_count: 0,
            counted_at: Duration::ZERO,
            backlog_budget: BacklogBudget::default(),
        }
    }

    /// Handles the catalog's signals. Returns whether the placement has changed.
    fn handle_signals(&mut self) -> bool {
        let Some(pending) = self.signals.take() else { return false };
        self.metrics.dropped_congested.fetch_add(pending.missed, Ordering::Relaxed);
        for replica in self.replicas.values_mut() {
            let Replica { saved, leader: Some(leader) } = replica else { continue };
            // A shared subscription has a queue in every partition, and so may a session that published with QoS 2.
            let here = pending.owners.iter().filter(|id| saved.machine.queue(**id).is_some());
            here.for_each(|id| leader.maintenance.mark_ready(*id));
            leader.spool.has_more |= pending.spool;
            if pending.limits {
                replica.mark_all_ready();
            }
        }
        pending.placement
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

    /// Reports placements and spool progress to the catalog. Returns whether an urgent report was deferred.
    fn report(&mut self, elapsed: Duration) -> bool {
        let mut settled = Vec::new();
        for (partition, (version, is_reported)) in &mut self.settled {
            settled.extend((!std::mem::replace(is_reported, true)).then_some((*partition, *version)));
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
        let pause = if is_urgent { URGENT_REPORT_INTERVAL } else { REPORT_INTERVAL };
        if leaders.is_empty() || elapsed - self.reported_at < pause {
            return is_urgent;
        }
        self.reported_at = elapsed;
        let mut reports = Vec::with_capacity(leaders.len());
        for (partition, taken, leader) in leaders {
            leader.reported = taken;
            reports.push((partition, taken));
        }
        self.directory.report_taken(reports, is_urgent);
        false
    }

    /// Continues counting the backlogs. Returns whether all partitions are counted.
    fn count(&mut self, elapsed: Duration, catalog: &Catalog) -> bool {
        let mut visited = 0;
        let now = self.directory.now();
        for (&partition, Replica { saved, leader }) in self.replicas.range_mut(self.next_to_count..) {
            let Some(Leader { statistics, .. }) = leader else { continue };
            let has_budget = visited < COUNTED_AT_ONCE.get() && self.counted_at != elapsed;
            if has_budget {
                visited += statistics.count(
                    (partition, &saved.machine),
                    catalog,
                    now,
                    COUNTED_AT_ONCE.get() - visited,
                );
            }
            if !has_budget || statistics.is_counting() {
                self.next_to_count = partition;
                self.counted_at = elapsed;
                return false;
            }
        }
        self.next_to_count = 0;
        self.counted_at = elapsed;
        true
    }

    /// Updates the gauges, and schedules a retry of the reports that the catalog lacks.
    fn check(&mut self, catalog: &Catalog) {
        let now = self.directory.now();
        let mut all = QueueBacklog::default();
        let mut by_space = Vec::new();
        for (partition, Replica { saved, leader }) in &mut self.replicas {
            let Some(leader) = leader else { continue };
            leader.reported = catalog.spool_taken(*partition);
            leader.assigners.prune(saved, catalog);
            leader.readers.prune(catalog);
            let statistics = &leader.statistics;
            all.add(statistics.messages, statistics.bytes, statistics.oldest_at(), now);
            by_space.push(Arc::clone(&statistics.by_space));
        }
        *self.metrics.by_space.lock() = by_space;
        self.settled.values_mut().for_each(|(_, is_reported)| *is_reported = false);
        self.metrics.queued_messages.store(all.messages, Ordering::Relaxed);
        self.metrics.queued_bytes.store(all.bytes, Ordering::Relaxed);
        self.metrics.oldest_seconds.store(all.oldest_seconds, Ordering::Relaxed);
        self.check_shared_subscriptions(catalog, now);
        self.check_large_sessions(catalog);
        self.drops.write(catalog, now);
    }

    /// Adds up the queues of each shared subscription and output. Partitions do not communicate, so a limit applies to
    /// the sum of the queues on this node. That bounds every disk, and drops nothing while the total is within the
    /// limit.
    fn check_shared_subscriptions(&mut self, catalog: &Catalog, now: Timestamp) {
        let mut backlogs = BTreeMap::new();
        let mut parts = BTreeMap::<QueueId, Vec<u64>>::new();
        self.lowered_limits.clear();
        self.pinned_groups.clear();
        let groups = catalog
            .shared_subscriptions()
            .filter(|it| it.queued_since.is_some())
            .map(|it| QueueId::of(it.session.id));
        for id in groups.chain(catalog.outputs().flat_map(|it| [it.id, it.dead_letters()])) {
            let mut backlog = QueueBacklog::default();
            let mut sizes = Vec::new();
            let mut acknowledged_bytes = 0;
            for replica in self.replicas.values() {
                let Some(queue) = replica.saved.machine.queue(id) else { continue };
                let state = &queue.state;
                sizes.push(replica.saved.counted_size(state));
                acknowledged_bytes += state.acknowledged_size().1;
                if replica.leader.is_some() {
                    backlog.add(state.messages(), state.bytes(), queue.oldest_at(), now);
                    if state.messages() > 0 {
                        parts.entry(id).or_default().push(state.bytes());
                    }
                }
            }
            backlogs.insert(id, backlog);
            let Some((space, policy)) = catalog.joint_queue_policy(id) else { continue };
            let each = self.limits_of_parts(id, &space, policy, &sizes);
            if each != policy.ceiling {
                self.lowered_limits.insert(id, each);
            }
            // An output sends in order, and its target may deduplicate by position.
            let may_requeue = catalog.output_of_queue(id).is_none_or(|output| output.id != id);
            if may_requeue && wastes_disk(acknowledged_bytes, policy.floor) {
                self.pinned_groups.insert(id);
            }
            if self.lowered_limits.contains_key(&id) || self.pinned_groups.contains(&id) {
                self.replicas
                    .values_mut()
                    .flat_map(|it| &mut it.leader)
                    .for_each(|it| it.maintenance.mark_ready(id));
            }
        }
        let (outputs, groups) =
            backlogs.into_iter().partition(|(id, _)| catalog.output_of_queue(*id).is_some());
        *self.metrics.joint_parts.lock() = parts;
        *self.metrics.groups.lock() = groups;
        *self.metrics.outputs.lock() = outputs;
    }
}

impl PartitionOwner for QueueOwner {
    fn layout(&mut self) -> Option<PartitionLayout> {
        let served = self.directory.served_epoch();
        if !self.handle_signals() && served == self.served {
            return None;
        }
        let catalog = self.directory.view();
        if catalog.is_blank() && !self.placements.is_empty() {
            self.served = served;
            return None;
        }
        let current = served.filter(|(node, epoch)| catalog.epoch_of_node(*node) == Some(*epoch));
        let point = catalog.stamp().entry();
        let known = |index| self.epoch.filter(|known| known.index == index);
        self.epoch = current.map(|(_, index)| known(index).unwrap_or(NodeEpoch { index, point }));
        self.served = served;
        self.note_placements(catalog.placements());
        let set = |placement: &Placement| ReplicaSet {
            point: placement.version.entry(),
            wanted: placement.wanted.clone(),
            voters: placement.voters.clone(),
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
        if origin.is_none()
            && let Some(leader) = leader
        {
            leader.note_own_command_applied();
        }
        // Copy the command, or a queued message would keep the whole network frame in memory.
        let mut batch = decode_batch(Bytes::copy_from_slice(&command)).map_err(damaged)?;
        if leader.is_some() {
            batch.detach_output_messages(command.len());
        }
        let mut changed = Vec::new();
        saved.machine.apply(origin, batch, |queue, effect| {
            if cfg!(debug_assertions) && changed.last() != Some(&queue) {
                changed.push(queue);
            }
            let Some(leader) = leader else { return };
            leader.statistics.mark_changed(queue);
            leader.maintenance.mark_ready(queue);
            leader.feeds.mark_ready(queue);
            leader.assigners.mark_ready(queue);
            leader.readers.mark_ready(queue);
            if let QueueEffect::Dropped(messages, reason) = effect {
                self.drops.note(QueueAddress { partition, queue }, messages, reason);
                if reason == DropReason::SessionEnded {
                    leader.feeds.forget(queue);
                }
            }
        });
        for id in changed {
            let checked = saved.machine.queue(id).as_deref().map_or(Ok(()), invariants::check);
            debug_assert_eq!(checked, Ok(()), "queue {id} of partition {partition}");
        }
        Ok(())
    }

    fn save(&mut self, partition: u16) -> io::Result<RecordChanges> {
        self.replicas.get_mut(&partition).map_or(Ok(RecordChanges::default()), |replica| replica.saved.save())
    }

    fn has_deferred_changes(&self, partition: u16) -> bool {
        self.replicas.get(&partition).is_some_and(|replica| replica.saved.has_deferred_changes())
    }

    fn inherit(&mut self, records: &MachineRecords, point: u128) -> io::Result<RecordChanges> {
        saved::inherit(records, Stamp::of_entry(point), self.directory.now())
    }

    fn digest(&self, records: &MachineRecords) -> Box<dyn DigestScan> {
        Box::new(PartitionDigest::new(records))
    }

    fn unsaved_bytes(&self) -> usize {
        self.replicas.values().map(|replica| replica.saved.machine.unsaved_bytes()).sum()
    }

    fn unsaved_bytes_max(&self) -> Option<u64> {
        self.directory.unsaved_bytes_max()
    }

    fn backlog_bytes(&self, partition: u16) -> Option<u64> {
        Some(self.replicas.get(&partition)?.saved.machine.retained_bytes())
    }

    fn set_leads(&mut self, partition: u16, leads: bool) {
        if let Some(replica) = self.replicas.get_mut(&partition) {
            replica.leader =
                leads.then(|| Leader { statistics: BacklogStatistics::uncounted(), ..Leader::default() });
            replica.mark_all_ready();
        }
    }

    fn first_command(&mut self, partition: u16) -> Option<Bytes> {
        self.replicas.get_mut(&partition)?.leader.as_mut()?.term.take_command(&*self.directory)
    }

    fn request(&mut self, partition: u16, requester: RequestOrigin, request: Bytes) {
        let Some(leader) = self.replicas.get_mut(&partition).and_then(|it| it.leader.as_mut()) else {
            return;
        };
        match QueueRequest::decode(request) {
            Ok(QueueRequest::Fetch(fetch)) => leader.feeds.add_request(requester, fetch),
            Ok(QueueRequest::Take(take)) => leader.assigners.add_request(requester, take),
            Ok(QueueRequest::Read(read)) => leader.readers.add_request(requester, read),
            Ok(request) => leader.inspections.add_request(requester, request),
            Err(error) => {
                tracing::warn!(
                    target: LOG_TARGET,
                    partition,
                    node_id = requester.node_id,
                    node_name = node_name(requester.node_id),
                    %error,
                    "cannot decode a queue request"
                )
            }
        }
    }

    fn turn(
        &mut self,
        elapsed: Duration,
        actions: &mut dyn PartitionActions,
    ) -> Result<bool, PartitionReadError> {
        let catalog = OnceCell::new();
        let mut destinations = SpooledDestinations::new();
        let mut is_busy = false;
        let directory = &*self.directory;
        // A node that does not serve may have dropped its catalog to load a snapshot. No session is known meanwhile.
        if self.served.is_none() && catalog.get_or_init(|| directory.view()).is_blank() {
            return Ok(false);
        }
        let may_expire = directory.may_expire();
        if !std::mem::replace(&mut self.may_expire, may_expire) && may_expire {
            self.replicas.values_mut().for_each(Replica::mark_all_ready);
        }
        let now = self.directory.now();
        self.backlog_budget.renew(elapsed);
        let searching = searching_partition(self.replicas.iter().filter_map(|(partition, it)| {
            Some((*partition, &it.leader.as_ref()?.spool, it.saved.machine.state.taken))
        }));
        for (&partition, Replica { saved, leader }) in &mut self.replicas {
            // The format may have risen during this leadership.
            if let Some(command) = leader.as_mut().and_then(|it| it.term.take_command(&*self.directory)) {
                actions.propose(partition, command);
            }
            let Some(Leader {
                feeds,
                assigners,
                readers,
                maintenance,
                spool,
                inspections,
                statistics,
                unapplied_commands,
                ..
            }) = leader
            else {
                continue;
            };
            let actions = &mut *actions;
            let catalog = &catalog;
            let turn = &mut LeaderTurn {
                partition,
                saved,
                directory,
                actions,
                catalog,
                lowered_limits: &self.lowered_limits,
                pinned_groups: &self.pinned_groups,
                elapsed,
                now,
                may_expire,
                spent_bytes: 0,
                unapplied_commands: *unapplied_commands,
            };
            let failed = |cause| PartitionReadError { partition, cause };
            // Each task gets the whole budget, so that no task starves another.
            is_busy |= feeds.serve(turn).map_err(failed)?;
            turn.spent_bytes = 0;
            is_busy |= assigners.serve(turn).map_err(failed)?;
            turn.spent_bytes = 0;
            is_busy |= readers.serve(turn).map_err(failed)?;
            turn.spent_bytes = 0;
            is_busy |= spool.read(turn, &mut destinations, searching);
            turn.spent_bytes = 0;
            is_busy |= maintenance.run(turn).map_err(failed)?;
            turn.spent_bytes = 0;
            is_busy |= inspections.answer(turn, statistics).map_err(failed)?;
            if let Some(spent_bytes) = self.backlog_budget.offer(partition) {
                turn.spent_bytes = spent_bytes;
                feeds.serve_backlogs(turn).map_err(failed)?;
                self.backlog_budget.settle(partition, turn.spent_bytes);
            }
            is_busy |= feeds.has_backlog_fetches();
            *unapplied_commands = turn.unapplied_commands;
        }
        if elapsed - self.checked_at >= GAUGE_INTERVAL {
            let catalog = self.directory.view();
            let last_pause = catalog.running_time().pauses().last().copied();
            if std::mem::replace(&mut self.last_pause, last_pause) != last_pause {
                self.replicas.values_mut().for_each(Replica::mark_all_ready);
            }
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

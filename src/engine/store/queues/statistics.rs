//! The backlog statistics of one partition, for gauges, charts, warnings and fair shares.
//!
//! The totals are counters. A new leader counts every queue once, in slices. From then on, each round of counting
//! visits only the queues that have changed, and replaces their earlier contributions.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::scan::QueueScan;
use super::turn::is_connected;
use crate::domain::catalog::Catalog;
use crate::domain::principal::SpaceId;
use crate::domain::queue::partition::Partition;
use crate::domain::queue::state::Queue;
use crate::domain::queue::{QueueAddress, QueueId, QueueLimits};
use crate::domain::timestamp::Timestamp;

/// A connected session is stalled if messages wait and it has acknowledged none for this long.
const STALLED_AFTER_S: u64 = 30;
/// A queue counts as troubled for this long after an unintended drop.
const RECENT_DROP_S: u64 = 3600;

/// What the queues of a topic space's sessions and shared subscriptions hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct QueuedAmount {
    /// Messages that are not acknowledged.
    pub messages: u64,
    /// The bytes on disk, including acknowledged messages that follow an unacknowledged one.
    pub stored_bytes: u64,
}

/// The amounts of the spaces that have messages in one partition.
pub(super) type AmountsBySpace = Arc<BTreeMap<Arc<SpaceId>, QueuedAmount>>;

/// What a queue with messages has added to the totals.
struct Contribution {
    /// `None` if the queue's owner has been deleted.
    space: Option<Arc<SpaceId>>,
    amount: QueuedAmount,
    bytes: u64,
    oldest_at: Option<Timestamp>,
}

#[derive(Default)]
pub(super) struct BacklogStatistics {
    pub(super) messages: u64,
    pub(super) bytes: u64,
    pub(super) by_space: AmountsBySpace,
    /// The queues that exceed the smallest floor of an `auto` queue.
    pub(super) large: BTreeSet<QueueId>,
    /// The number of queues by the time of their oldest message.
    oldest: BTreeMap<Timestamp, u64>,
    contributions: BTreeMap<QueueId, Contribution>,
    /// For each connected session with waiting messages: its delivery count, and since when that has not changed.
    progress: BTreeMap<QueueId, (u64, Timestamp)>,
    /// The queues that had recently dropped messages when they were counted.
    dropping: BTreeSet<QueueId>,
    /// The queues that the current round has yet to count: the rest of a scan, and changed ones.
    scan: QueueScan,
    round: BTreeSet<QueueId>,
    /// The queues for the next round. Keeping them apart lets a round end while queues keep changing.
    changed: BTreeSet<QueueId>,
}

impl BacklogStatistics {
    /// The statistics of a new leader, which has to count every queue.
    pub(super) fn uncounted() -> Self {
        Self { scan: QueueScan::ALL, ..Self::default() }
    }

    pub(super) fn mark_changed(&mut self, id: QueueId) {
        self.changed.insert(id);
    }

    /// The time of the oldest message.
    pub(super) fn oldest_at(&self) -> Option<Timestamp> {
        self.oldest.keys().next().copied()
    }

    /// Since when a session has been stalled.
    pub(super) fn stalled_since(&self, id: QueueId, now: Timestamp) -> Option<Timestamp> {
        self.progress
            .get(&id)
            .map(|(_, since)| *since)
            .filter(|since| since.plus_seconds(STALLED_AFTER_S) <= now)
    }

    /// The stalled sessions.
    pub(super) fn stalled(&self, now: Timestamp) -> impl Iterator<Item = QueueId> {
        self.progress.keys().copied().filter(move |id| self.stalled_since(*id, now).is_some())
    }

    /// The queues with a recent unintended drop, and its time. Includes the queues that are not counted yet.
    pub(super) fn recent_drops(
        &mut self,
        machine: &Partition,
        now: Timestamp,
    ) -> BTreeMap<QueueId, Timestamp> {
        let unscanned = { self.scan }.advance(machine, usize::MAX);
        let candidates = self.dropping.iter().chain(&self.round).chain(&self.changed).chain(&unscanned);
        let drops: BTreeMap<_, _> = candidates
            .filter_map(|id| Some((*id, recent_drop(machine.queue(*id)?.as_ref(), now)?)))
            .collect();
        self.dropping.retain(|id| drops.contains_key(id));
        drops
    }

    /// Whether a round of counting has begun and is not finished.
    pub(super) fn is_counting(&self) -> bool {
        self.scan.is_running() || !self.round.is_empty()
    }

    /// Continues or begins a round of counting. Visits at most `max` queues, and returns their number.
    pub(super) fn count(
        &mut self,
        (partition, machine): (u16, &Partition),
        catalog: &Catalog,
        now: Timestamp,
        max: usize,
    ) -> usize {
        if !self.is_counting() {
            self.round = std::mem::take(&mut self.changed);
        }
        let mut ids = self.scan.advance(machine, max);
        ids.extend(std::iter::from_fn(|| self.round.pop_first()).take(max - ids.len()));
        for &id in &ids {
            self.recount(QueueAddress { partition, queue: id }, machine.queue(id).as_deref(), catalog, now);
        }
        ids.len()
    }

    fn recount(&mut self, address: QueueAddress, queue: Option<&Queue>, catalog: &Catalog, now: Timestamp) {
        let id = address.queue;
        self.subtract(id);
        let progress = self.progress.remove(&id);
        if queue.and_then(|queue| recent_drop(queue, now)).is_some() {
            self.dropping.insert(id);
        } else {
            self.dropping.remove(&id);
        }
        // Outputs and their dead letters have separate gauges.
        let queue = queue.filter(|it| it.state.messages() > 0 && catalog.output_of_queue(id).is_none());
        let Some(queue @ Queue { state, .. }) = queue else { return };
        let space = catalog.queue_owner(address).map(|owner| owner.principal().space());
        // This node's catalog may not have the queue's session or output yet.
        if space.is_none() && state.created > catalog.stamp() {
            self.changed.insert(id);
        }
        if is_connected(state, Some(address.session()), catalog) {
            // A connection that is not attached ends without changing its queue.
            if state.node.is_none() {
                self.changed.insert(id);
            }
            let delivered = state.ledger.as_ref().map_or(state.head.number, |it| it.delivered);
            let unchanged = progress.filter(|(before, _)| *before == delivered);
            self.progress.insert(id, unchanged.unwrap_or((delivered, now)));
        }
        self.add(id, queue, space);
    }

    fn add(&mut self, id: QueueId, queue: &Queue, space: Option<SpaceId>) {
        let state = &queue.state;
        let stored_bytes = state.end.offset.saturating_sub(state.head.offset);
        let amount = QueuedAmount { messages: state.messages(), stored_bytes };
        let (bytes, oldest_at) = (state.bytes(), queue.oldest_at());
        if QueueLimits::DEVICE.is_exceeded_by(amount.messages, bytes, 0) {
            self.large.insert(id);
        }
        self.messages += amount.messages;
        self.bytes += bytes;
        if let Some(at) = oldest_at {
            *self.oldest.entry(at).or_default() += 1;
        }
        let space = space.map(|space| {
            let entry = Arc::make_mut(&mut self.by_space).entry(Arc::new(space));
            // The key of an existing entry is shared by all queues of the space.
            let shared = Arc::clone(entry.key());
            *entry.or_default() += amount;
            shared
        });
        self.contributions.insert(id, Contribution { space, amount, bytes, oldest_at });
    }

    fn subtract(&mut self, id: QueueId) {
        let Some(Contribution { space, amount, bytes, oldest_at }) = self.contributions.remove(&id) else {
            return;
        };
        self.large.remove(&id);
        self.messages -= amount.messages;
        self.bytes -= bytes;
        if let Some(Entry::Occupied(mut queues)) = oldest_at.map(|at| self.oldest.entry(at)) {
            *queues.get_mut() -= 1;
            if *queues.get() == 0 {
                queues.remove();
            }
        }
        if let Some(Entry::Occupied(mut sum)) = space.map(|it| Arc::make_mut(&mut self.by_space).entry(it)) {
            sum.get_mut().messages -= amount.messages;
            sum.get_mut().stored_bytes -= amount.stored_bytes;
            if sum.get().messages == 0 {
                sum.remove();
            }
        }
    }
}

impl std::ops::AddAssign for QueuedAmount {
    fn add_assign(&mut self, other: Self) {
        self.messages += other.messages;
        self.stored_bytes += other.stored_bytes;
    }
}

fn recent_drop(queue: &Queue, now: Timestamp) -> Option<Timestamp> {
    queue.state.last_dropped_at.filter(|at| at.plus_seconds(RECENT_DROP_S) > now)
}

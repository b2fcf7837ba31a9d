//! Slows the publishers of stored messages down to the speed of the partitions.
//!
//! The partitions consume the spool of all tenants in one order, so one space's backlog delays every other space. Each
//! node therefore adds up the [work](spool_work) that each space's stored messages still owe the partitions. Every node
//! applies the whole log, so that *debt* includes the messages that arrived through other nodes. A publisher pauses
//! while the debt fills the space's window, unless the publisher itself owes little.
//!
//! Pacing happens before a message is proposed, and has no effect on how the log is applied.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rookery_thresholds::Threshold;

use crate::clock;
use crate::domain::catalog::{Catalog, SpoolItem};
use crate::domain::principal::SpaceId;
use crate::domain::queue::spool_work::{SPOOL_WINDOW_MIN, spool_work};
use crate::domain::stamp::Stamp;
use crate::domain::timestamp::Timestamp;
use crate::store::CatalogHandle;
use crate::store::queues::Queues;

/// A space's window is the work that the partitions have done for that space within this time. Other spaces wait about
/// as long, on fast and slow machines alike.
const DELAY_TARGET: Duration = Duration::from_millis(500);
/// A window grows at most to this multiple of [`SPOOL_WINDOW_MIN`], which fills less than half of the spool.
const WINDOW_FACTOR_MAX: u64 = 5;
/// A publisher that owes less than this is *light*, and never pauses.
const LIGHT_WORK_MAX: Threshold<u64> = Threshold::new(2000, 50);
/// Nobody waits for a partition that has no leader, or has consumed nothing for this long.
const STALL_MAX: Duration = Duration::from_secs(10);
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// The spool lags once a stored message has waited this many seconds.
const LAG_S: u64 = 5;

/// The debts of the spaces that have recently stored messages for queues.
#[derive(Default)]
pub struct SpoolPacing {
    debts: Mutex<HashMap<SpaceId, SpaceDebt>>,
    /// The partitions that nobody waits for, one bit each.
    stopped: AtomicU64,
}

#[derive(Default)]
struct SpaceDebt {
    /// The work of `items`.
    spooled: u64,
    /// The work of the messages that this node has admitted and not yet applied.
    proposed: u64,
    /// At most two entries for each item of the spool, in the spool's order.
    items: VecDeque<(Stamp, u64, Debtor)>,
    /// The work that was done within the last [`DELAY_TARGET`], and its sum.
    recent: VecDeque<(Instant, u64)>,
    recent_work: u64,
    /// At most one entry per connection.
    waiting: VecDeque<SpoolWaiter>,
}

enum Debtor {
    Space,
    Publisher(Arc<PublisherDebt>),
}

struct SpoolWaiter {
    work: u64,
    publisher: Arc<PublisherDebt>,
    resume: Box<dyn FnOnce() + Send>,
}

/// The work that one connection's messages still owe.
#[derive(Default)]
pub struct PublisherDebt {
    work: AtomicU64,
    is_waiting: AtomicBool,
}

impl PublisherDebt {
    fn is_light(&self) -> bool {
        self.work.load(Ordering::Relaxed) < LIGHT_WORK_MAX.get()
    }
}

/// A stored message that goes to queues, before it is proposed.
#[derive(Clone, Copy)]
pub struct SpoolRequest<'a> {
    pub pacing: &'a Arc<SpoolPacing>,
    pub queues: usize,
    pub payload_bytes: usize,
}

/// The work of one proposed message. Drop this when the message is stored or has failed.
pub struct SpoolCharge {
    pacing: Arc<SpoolPacing>,
    space: SpaceId,
    work: u64,
    publisher: Arc<PublisherDebt>,
}

/// A spool that the partitions do not keep up with.
#[derive(Debug, PartialEq, Eq)]
pub struct SpoolLag {
    /// How long the oldest stored message has waited.
    pub seconds: u64,
    /// The space that owes the most work.
    pub largest_user: SpaceId,
    /// The number of that space's messages in the spool.
    pub messages: u64,
}

impl SpoolRequest<'_> {
    fn work(self) -> u64 {
        spool_work(self.queues, self.payload_bytes)
    }

    /// Gives `resumer` back if the message may be proposed. Otherwise the publisher must pause until the callback that
    /// `resumer` returns is called, on any thread, and then ask again. A deletion never waits.
    pub fn admit<Resumer: FnOnce() -> Box<dyn FnOnce() + Send>>(
        self,
        space: &SpaceId,
        publisher: &Arc<PublisherDebt>,
        resumer: Resumer,
    ) -> Option<Resumer> {
        if self.payload_bytes == 0 || publisher.is_light() {
            return Some(resumer);
        }
        let mut debts = self.pacing.debts.lock();
        let Some(debt) = debts.get_mut(space).filter(|debt| debt.room() == 0) else { return Some(resumer) };
        if !publisher.is_waiting.swap(true, Ordering::Relaxed) {
            let publisher = Arc::clone(publisher);
            debt.waiting.push_back(SpoolWaiter { work: self.work(), publisher, resume: resumer() });
        }
        None
    }

    /// Counts the message as proposed.
    pub fn charge(self, space: &SpaceId, publisher: &Arc<PublisherDebt>) -> SpoolCharge {
        let work = self.work();
        publisher.work.fetch_add(work, Ordering::Relaxed);
        self.pacing.debts.lock().entry(space.clone()).or_default().proposed += work;
        SpoolCharge {
            pacing: Arc::clone(self.pacing),
            space: space.clone(),
            work,
            publisher: Arc::clone(publisher),
        }
    }
}

impl Drop for SpoolCharge {
    /// A stored message is now part of its space's debt, so its publisher owes the work until that debt is paid.
    fn drop(&mut self) {
        let mut debts = self.pacing.debts.lock();
        let debt = debts.get_mut(&self.space).expect("a debt lasts as long as its charges");
        debt.proposed -= self.work;
        match debt.items.back() {
            Some(&(newest, ..)) => {
                debt.items.push_back((newest, self.work, Debtor::Publisher(Arc::clone(&self.publisher))));
            }
            None => _ = self.publisher.work.fetch_sub(self.work, Ordering::Relaxed),
        }
    }
}

impl SpaceDebt {
    fn room(&self) -> u64 {
        let window_min = SPOOL_WINDOW_MIN.get();
        let window = self.recent_work.clamp(window_min, WINDOW_FACTOR_MAX * window_min);
        window.saturating_sub(self.spooled + self.proposed)
    }

    /// Pays for the items before `first_unconsumed`, and moves the publishers that may continue to `due`.
    fn pay(&mut self, first_unconsumed: Option<Stamp>, now: Instant, due: &mut Vec<SpoolWaiter>) {
        let consumed =
            self.items.partition_point(|(stamp, ..)| first_unconsumed.is_none_or(|first| *stamp < first));
        let mut done = 0;
        for (_, work, debtor) in self.items.drain(..consumed) {
            match debtor {
                Debtor::Space => done += work,
                Debtor::Publisher(publisher) => _ = publisher.work.fetch_sub(work, Ordering::Relaxed),
            }
        }
        self.spooled -= done;
        self.recent_work += done;
        self.recent.extend((done > 0).then_some((now, done)));
        let outdated =
            self.recent.partition_point(|(at, _)| now.saturating_duration_since(*at) > DELAY_TARGET);
        self.recent_work -= self.recent.drain(..outdated).map(|(_, work)| work).sum::<u64>();

        // A publisher whose own messages are consumed is light again, so other publishers cannot starve it.
        let mut room = self.room();
        for waiter in std::mem::take(&mut self.waiting) {
            if room > 0 || waiter.publisher.is_light() {
                room = room.saturating_sub(waiter.work);
                waiter.publisher.is_waiting.store(false, Ordering::Relaxed);
                due.push(waiter);
            } else {
                self.waiting.push_back(waiter);
            }
        }
    }
}

impl SpoolPacing {
    /// Notes a stored message for this many queues, which the catalog has added to the spool no later than `stamp`.
    pub fn note_spooled(&self, space: &SpaceId, stamp: Stamp, queues: usize, payload_bytes: usize) {
        let (work, mut debts) = (spool_work(queues, payload_bytes), self.debts.lock());
        let debt = debts.entry(space.clone()).or_default();
        debt.spooled += work;
        debt.items.push_back((stamp, work, Debtor::Space));
    }

    /// Pays for the items that all running partitions have consumed. The caller holds the catalog's lock.
    pub fn note_progress(&self, catalog: &Catalog) {
        let stopped = self.stopped.load(Ordering::Relaxed);
        let running = (0..catalog.partition_count()).filter(|partition| stopped >> partition & 1 == 0);
        let slowest = running.min_by_key(|partition| catalog.spool_taken(*partition));
        self.pay(slowest.and_then(|partition| catalog.first_unconsumed(partition)), clock::monotonic());
    }

    fn pay(&self, first_unconsumed: Option<Stamp>, now: Instant) {
        let mut due = Vec::new();
        self.debts.lock().retain(|_, debt| {
            debt.pay(first_unconsumed, now, &mut due);
            debt.spooled + debt.proposed + debt.recent_work > 0
        });
        due.into_iter().for_each(|waiter| (waiter.resume)());
    }

    /// Keeps stopped partitions from pausing publishers, for as long as the node runs.
    pub async fn watch_partitions(self: Arc<Self>, catalog: CatalogHandle, queues: Queues) {
        let mut progress = PartitionProgress::default();
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let leaderless = queues.leaderless();
            catalog.read(|catalog| {
                let positions = (0..catalog.partition_count()).map(|it| catalog.first_unconsumed(it));
                let stalled = progress.stalled(positions, clock::monotonic());
                self.stopped.store(leaderless | stalled, Ordering::Relaxed);
                self.note_progress(catalog);
            });
        }
    }

    /// How far the partitions are behind, if they lag. Then visits all `items` of the spool, so pass those of a view.
    pub fn lag<'a>(&self, items: impl Iterator<Item = &'a SpoolItem>, now: Timestamp) -> Option<SpoolLag> {
        let mut stored = items
            .filter_map(|item| match item {
                SpoolItem::Message { space, payload, at, is_stored: true, is_will: false, .. } => {
                    Some((space, payload.len(), *at))
                }
                _ => None,
            })
            .peekable();
        let seconds =
            Some(now.seconds().saturating_sub(stored.peek()?.2.seconds())).filter(|it| *it >= LAG_S)?;
        let mut users: HashMap<&SpaceId, (u64, u64)> = HashMap::new();
        for (space, payload_bytes, _) in stored {
            let (work, messages) = users.entry(space).or_default();
            *work += spool_work(1, payload_bytes);
            *messages += 1;
        }
        // Only the debts count queues, but they omit what a stopped partition still needs.
        let debts = self.debts.lock();
        let owed = |space: &SpaceId| debts.get(space).map_or(0, |debt| debt.spooled);
        let (space, (_, messages)) =
            users.into_iter().max_by_key(|(space, (work, _))| owed(space).max(*work))?;
        Some(SpoolLag { seconds, largest_user: space.clone(), messages })
    }
}

/// The first item that each partition has yet to consume, and since when.
#[derive(Default)]
struct PartitionProgress(Vec<(Option<Stamp>, Instant)>);

impl PartitionProgress {
    /// The partitions that have stayed at one item for [`STALL_MAX`], one bit each.
    fn stalled(&mut self, positions: impl ExactSizeIterator<Item = Option<Stamp>>, now: Instant) -> u64 {
        self.0.resize(positions.len(), (None, now));
        let mut stalled = 0;
        for (partition, (position, (known, since))) in positions.zip(&mut self.0).enumerate() {
            if position.is_none() || position != *known {
                (*known, *since) = (position, now);
            }
            stalled |= u64::from(now.duration_since(*since) >= STALL_MAX) << partition;
        }
        stalled
    }
}

#[cfg(test)]
mod tests;

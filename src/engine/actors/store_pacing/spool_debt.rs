//! The work that a space's stored messages still owe the partitions.
//!
//! Every node applies the whole log, so this *debt* includes the messages that arrived through other nodes. It is
//! counted in units of [`spool_work`].

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use super::{Claim, PublisherLoad, StorePacing, WindowTable};
use crate::clock;
use crate::domain::catalog::{Catalog, SpoolItem};
use crate::domain::principal::SpaceId;
use crate::domain::queue::spool_work::{SPOOL_WINDOW_MIN, spool_work};
use crate::domain::stamp::Stamp;
use crate::domain::timestamp::Timestamp;
use crate::store::CatalogHandle;
use crate::store::queues::Queues;

/// A space may owe the work that the partitions have done for it within this time. Other spaces wait about as long, on
/// fast and slow machines alike.
pub(super) const DELAY_TARGET: Duration = Duration::from_millis(500);
/// That limit grows at most to this multiple of [`SPOOL_WINDOW_MIN`], which fills less than half of the spool.
pub(super) const WINDOW_FACTOR_MAX: u64 = 5;
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// The spool lags once a stored message has waited this many seconds.
pub(super) const LAG_S: u64 = 5;

#[derive(Default)]
pub(super) struct SpoolDebt {
    /// The work of the space's items in the spool.
    spooled: u64,
    /// The work of the messages that this node has admitted and not yet applied.
    proposed: u64,
    /// At most two entries for each item of the spool, in the spool's order.
    items: VecDeque<(Stamp, u64, Debtor)>,
    /// The work that was done within the last [`DELAY_TARGET`], and its sum.
    recent: VecDeque<(Instant, u64)>,
    recent_work: u64,
}

enum Debtor {
    Space,
    Publisher(Arc<PublisherLoad>),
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

impl SpoolDebt {
    pub(super) fn has_room(&self) -> bool {
        let work_min = SPOOL_WINDOW_MIN.get();
        self.spooled + self.proposed < self.recent_work.clamp(work_min, WINDOW_FACTOR_MAX * work_min)
    }

    pub(super) const fn is_unused(&self) -> bool {
        self.spooled + self.proposed + self.recent_work == 0
    }

    pub(super) fn add_proposal(&mut self, claim: &Claim) {
        self.proposed += claim.work;
        claim.publisher.work.fetch_add(claim.work, Ordering::Relaxed);
    }

    /// A stored message is now part of the space's debt, so its publisher owes the work until that debt is paid.
    pub(super) fn complete_proposal(&mut self, Claim { work, publisher, .. }: &Claim) {
        self.proposed -= work;
        match self.items.back().filter(|_| *work > 0) {
            Some(&(newest, ..)) => {
                self.items.push_back((newest, *work, Debtor::Publisher(Arc::clone(publisher))));
            }
            None => _ = publisher.work.fetch_sub(*work, Ordering::Relaxed),
        }
    }

    /// Pays for the items before `first_unconsumed`.
    fn pay(&mut self, first_unconsumed: Option<Stamp>, now: Instant) {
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
    }
}

impl StorePacing {
    /// Notes a stored message for this many queues, which the catalog has added to the spool no later than `stamp`.
    pub fn note_spooled(&self, space: &SpaceId, stamp: Stamp, queues: usize, payload_bytes: usize) {
        let (work, mut table) = (spool_work(queues, payload_bytes), self.table.lock());
        let debt = &mut table.windows.entry(space.clone()).or_default().debt;
        debt.spooled += work;
        debt.items.push_back((stamp, work, Debtor::Space));
    }

    /// Pays for the items that all running partitions have consumed. The caller holds the catalog's lock.
    pub fn note_progress(self: &Arc<Self>, catalog: &Catalog) {
        let stopped = self.stopped.load(Ordering::Relaxed);
        let running = (0..catalog.partition_count()).filter(|partition| stopped >> partition & 1 == 0);
        let slowest = running.min_by_key(|partition| catalog.spool_taken(*partition));
        self.pay(slowest.and_then(|partition| catalog.first_unconsumed(partition)), clock::monotonic());
    }

    pub(super) fn pay(self: &Arc<Self>, first_unconsumed: Option<Stamp>, now: Instant) {
        let mut turns = Vec::new();
        {
            let WindowTable { windows, busy } = &mut *self.table.lock();
            windows.retain(|space, window| {
                window.debt.pay(first_unconsumed, now);
                let due = window.take_due(window.bytes_max, busy);
                if !due.is_empty() {
                    turns.push((space.clone(), due));
                }
                !window.is_unused()
            });
        }
        for (space, due) in turns {
            self.resume(&space, due);
        }
    }

    /// Keeps stopped partitions from pausing publishers, for as long as the node runs.
    pub async fn watch_partitions(self: Arc<Self>, catalog: CatalogHandle, queues: Queues) {
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            catalog.set_leaderless(queues.leaderless());
            catalog.read(|current| {
                self.stopped.store(catalog.spool_progress(current).stopped, Ordering::Relaxed);
                self.note_progress(current);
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
        let table = self.table.lock();
        let owed = |space: &SpaceId| table.windows.get(space).map_or(0, |window| window.debt.spooled);
        let (space, (_, messages)) =
            users.into_iter().max_by_key(|(space, (work, _))| owed(space).max(*work))?;
        Some(SpoolLag { seconds, largest_user: space.clone(), messages })
    }
}

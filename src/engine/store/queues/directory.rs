//! What the leaders of partitions learn from the catalog of their node, and what they tell it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use rookery_cluster::partitions::Partitions;

use crate::domain::address::CanonicalTopic;
use crate::domain::catalog::{BackfillSettings, Catalog};
use crate::domain::index::Matches;
use crate::domain::output::Output;
use crate::domain::principal::SpaceId;
use crate::domain::queue::QueueId;
use crate::domain::session::SessionId;
use crate::domain::stamp::Stamp;
use crate::domain::timestamp::Timestamp;

/// The node around the partitions.
pub trait QueueDirectory: Send + 'static {
    /// This node, and the last epoch in which this process has served.
    fn served_epoch(&mut self) -> Option<(u32, u64)>;

    /// The catalog as it is now.
    fn view(&self) -> Catalog;

    /// The subscribers of a topic. They may be newer than `catalog`.
    fn matches(&self, space: &SpaceId, topic: &CanonicalTopic, catalog: &Catalog) -> Matches<SessionId>;

    /// What the configuration says about stored messages.
    fn settings(&self) -> BackfillSettings;

    /// The time of day.
    fn now(&self) -> Timestamp;

    /// Proposes to note how far partitions have taken the spool. It is repeated until the catalog has it.
    fn report_taken(&self, reports: Vec<(u16, Stamp)>);

    /// Proposes to note that partitions are as these versions of their placements want them; repeated likewise.
    fn report_settled(&self, reports: Vec<(u16, Stamp)>);
}

/// Tells the partitions of a node what has changed in its catalog. Clones share them. Calls are short, and may be made
/// under the catalog's lock.
#[derive(Clone, Default)]
pub struct QueueSignals(Arc<Shared>);

#[derive(Default)]
struct Shared {
    partitions: OnceLock<Partitions>,
    is_raised: AtomicBool,
    news: Mutex<CatalogNews>,
}

/// What has changed since the last turn.
#[derive(Debug, Default)]
pub(super) struct CatalogNews {
    pub(super) placement: bool,
    pub(super) spool: bool,
    pub(super) limits: bool,
    /// Lifecycle events for which the spool had no room.
    pub(super) missed: u64,
    /// The queues whose owners have ended or changed.
    pub(super) owners: Vec<QueueId>,
}

impl QueueSignals {
    /// A placement or the epoch of a node has changed.
    pub fn placement_changed(&self) {
        self.raise(|news| news.placement = true);
    }

    /// The spool has a new item.
    pub fn spool_grew(&self) {
        self.raise(|news| news.spool = true);
    }

    /// A persistent session has ended.
    pub fn session_ended(&self, session: SessionId) {
        self.raise(|news| news.owners.push(QueueId::of(session)));
    }

    /// An output is deleted, or may have other limits.
    pub fn output_changed(&self, output: &Output) {
        self.raise(|news| news.owners.extend([output.id, output.dead_letters()]));
    }

    /// The spool had no room for a lifecycle event.
    pub fn note_congested(&self) {
        self.raise(|news| news.missed += 1);
    }

    /// The limits of queues may have changed.
    pub fn limits_changed(&self) {
        self.raise(|news| news.limits = true);
    }

    /// The whole catalog was replaced.
    pub fn restored(&self) {
        self.raise(|news| (news.placement, news.spool, news.limits) = (true, true, true));
    }

    /// Until now nothing was noted: partitions begin by looking at everything.
    pub(super) fn connect(&self, partitions: Partitions) {
        self.0.partitions.get_or_init(|| partitions);
        self.restored();
    }

    pub(super) fn take(&self) -> Option<CatalogNews> {
        self.0.is_raised.swap(false, Ordering::AcqRel).then(|| std::mem::take(&mut *self.0.news.lock()))
    }

    fn raise(&self, note: impl FnOnce(&mut CatalogNews)) {
        let Some(partitions) = self.0.partitions.get() else { return };
        note(&mut self.0.news.lock());
        if !self.0.is_raised.swap(true, Ordering::AcqRel) {
            partitions.wake();
        }
    }
}

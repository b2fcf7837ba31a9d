//! The interface between partition leaders and the catalog of their node.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use rookery_cluster::partitions::Partitions;

use super::allowance::QueueAllowance;
use crate::domain::address::CanonicalTopic;
use crate::domain::catalog::{BackfillSettings, Catalog};
use crate::domain::index::Matches;
use crate::domain::output::Output;
use crate::domain::principal::SpaceId;
use crate::domain::queue::QueueId;
use crate::domain::session::SessionId;
use crate::domain::stamp::Stamp;
use crate::domain::timestamp::Timestamp;

/// The services that the node provides to its partitions.
pub trait QueueDirectory: Send + 'static {
    /// This node, and the last epoch in which this process has served.
    fn served_epoch(&mut self) -> Option<(u32, u64)>;

    /// The catalog as it is now.
    fn view(&self) -> Catalog;

    /// The subscribers of a topic. The result may be newer than `catalog`.
    fn matches(&self, space: &SpaceId, topic: &CanonicalTopic, catalog: &Catalog) -> Matches<SessionId>;

    /// The configuration for delivering stored messages.
    fn settings(&self) -> BackfillSettings;

    /// The time of day.
    fn now(&self) -> Timestamp;

    /// Whether the time and the catalog's pauses are reliable enough to drop messages because of their age.
    fn may_expire(&self) -> bool {
        true
    }

    /// How many bytes of messages may wait for a checkpoint, judging by the free memory.
    fn unsaved_bytes_max(&self) -> Option<u64> {
        None
    }

    /// The allowance of a space that is in use.
    fn allowance(&self, _space: &SpaceId) -> Option<Arc<QueueAllowance>> {
        None
    }

    /// A unique term for the messages of outputs; `None` keeps a simulated partition in format 3.
    fn new_output_term(&self) -> Option<u64> {
        None
    }

    /// Proposes to record how far partitions have consumed the spool. The caller retries until the catalog has the
    /// report. `is_urgent` says that a client may be waiting for it.
    fn report_taken(&self, reports: Vec<(u16, Stamp)>, is_urgent: bool);

    /// Proposes to record that partitions have reached these placement versions. The caller retries as well.
    fn report_settled(&self, reports: Vec<(u16, Stamp)>);
}

/// Notifies a node's partitions of catalog changes. Clones share their state. Calls are short and may be made under the
/// catalog's lock.
#[derive(Clone, Default)]
pub struct QueueSignals(Arc<Shared>);

#[derive(Default)]
struct Shared {
    partitions: OnceLock<Partitions>,
    is_raised: AtomicBool,
    pending: Mutex<CatalogSignals>,
}

/// The catalog changes since the last turn.
#[derive(Debug, Default)]
pub(super) struct CatalogSignals {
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
        self.raise(|pending| pending.placement = true);
    }

    /// The spool has a new item.
    pub fn spool_grew(&self) {
        self.raise(|pending| pending.spool = true);
    }

    /// A persistent session has ended.
    pub fn session_ended(&self, session: SessionId) {
        self.raise(|pending| pending.owners.push(QueueId::of(session)));
    }

    /// An output is deleted, or may have other limits.
    pub fn output_changed(&self, output: &Output) {
        self.raise(|pending| pending.owners.extend([output.id, output.dead_letters()]));
    }

    /// The spool had no room for a lifecycle event.
    pub fn note_congested(&self) {
        self.raise(|pending| pending.missed += 1);
    }

    /// The limits of queues may have changed.
    pub fn limits_changed(&self) {
        self.raise(|pending| pending.limits = true);
    }

    /// The whole catalog was replaced.
    pub fn restored(&self) {
        self.raise(|pending| {
            pending.placement = true;
            pending.spool = true;
            pending.limits = true;
        });
    }

    /// Starts delivering signals. Earlier signals were discarded, so the partitions begin with a full scan.
    pub(super) fn connect(&self, partitions: Partitions) {
        self.0.partitions.get_or_init(|| partitions);
        self.restored();
    }

    pub(super) fn take(&self) -> Option<CatalogSignals> {
        self.0.is_raised.swap(false, Ordering::AcqRel).then(|| std::mem::take(&mut *self.0.pending.lock()))
    }

    fn raise(&self, note: impl FnOnce(&mut CatalogSignals)) {
        let Some(partitions) = self.0.partitions.get() else { return };
        note(&mut self.0.pending.lock());
        if !self.0.is_raised.swap(true, Ordering::AcqRel) {
            partitions.wake();
        }
    }
}

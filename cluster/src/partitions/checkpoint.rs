//! Checkpoints save all state machines to the tree and flush it. Only then may the write-ahead log be purged.
//!
//! Between checkpoints a state machine keeps its changes in memory. A message that is consumed within that time is
//! written only to the log.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::core::HostContext;
use super::environment::{PartitionEnvironment, Tree, skip_damage};
use super::group::Group;
use super::log::Written;
use super::records;

/// The longest time between two checkpoints while anything is unsaved, normally and on a full disk. The
/// shorter one also applies while a state machine has deferred changes.
const INTERVAL: Duration = Duration::from_secs(30);
const SHORT_INTERVAL: Duration = Duration::from_secs(2);
/// Every flush slows down reads until it is compacted. Each uncompacted flush beyond this number extends the interval.
const UNCOMPACTED_RUNS_TOLERATED: usize = 16;
const INTERVAL_PER_UNCOMPACTED_RUN: Duration = Duration::from_secs(2);
/// Backpressure starts when this many checkpoints' worth of data arrives during one checkpoint.
const BACKPRESSURE_FACTOR: u64 = 2;
/// Snapshots wait for a running compaction once they have added this many checkpoints' worth of data.
const UNCOMPACTED_CHECKPOINTS_MAX: u64 = 2;
/// A commit takes several turns. After a save that took this long, as after a broadcast to a large fleet, the next
/// save waits equally long, so that a commit is delayed by one save instead of one in each turn.
const SLOW_SAVE: Duration = Duration::from_millis(25);
const PAUSE_AFTER_SAVE_MAX: Duration = Duration::from_millis(250);

/// The result of a background job.
pub(super) enum JobDone {
    Written(Written, Duration),
    /// The tree was flushed, so these key ranges may now be deleted.
    Flushed(Vec<(Bytes, Bytes)>),
    Collected,
}

/// Runs the background jobs of an open storage.
pub(super) struct Jobs {
    pub(super) environment: Arc<dyn PartitionEnvironment>,
    pub(super) done: mpsc::UnboundedSender<io::Result<JobDone>>,
    /// Each job holds a clone. The storage is not reopened until all jobs have ended.
    pub(super) token: Arc<()>,
}

impl Jobs {
    pub(super) fn run(&self, job: impl FnOnce() -> io::Result<JobDone> + Send + 'static) {
        let (done, token) = (self.done.clone(), Arc::clone(&self.token));
        self.environment.run(Box::new(move || {
            let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(job));
            let _closed = done.send(result.unwrap_or_else(|_| Err(io::Error::other("a job has panicked"))));
            drop(token);
        }));
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Idle,
    /// The next partition to save. Each turn saves one, so that the others are served in between.
    Saving(u16),
    /// If the checkpoint is too large for one flush, it continues with this partition.
    Flushing(Option<u16>),
}

pub(super) struct Checkpoints {
    tree: Arc<dyn Tree>,
    /// A checkpoint begins after this many bytes of log, memory or snapshots.
    due_bytes: u64,
    stage: Stage,
    begun_at: Instant,
    next_save_at: Instant,
    /// The memory that has moved into the tree since the last flush began.
    saved_bytes: u64,
    /// The log's appended bytes when the last checkpoint began.
    log_bytes: u64,
    /// Bytes that snapshots have written to the tree since then.
    tree_bytes: u64,
    /// Bytes that snapshots have written to the tree since the last compaction began.
    uncompacted_snapshot_bytes: u64,
    /// The tree has changed by other means than saving.
    pub(super) is_dirty: bool,
    /// A save of the last checkpoint has left work for the next.
    has_deferred_changes: bool,
    garbage: Option<Vec<(Bytes, Bytes)>>,
    is_collecting: bool,
    /// The number of flushed runs that the last compaction left unmerged.
    uncompacted_runs: usize,
    /// A postponed compaction must be retried even if nothing is written.
    next_collection_at: Instant,
    /// Backpressure: new entries wait until the checkpoint is complete.
    pub(super) is_congested: bool,
}

impl Checkpoints {
    pub(super) fn new(tree: Arc<dyn Tree>, due_bytes: u64, now: Instant) -> Checkpoints {
        Checkpoints {
            tree,
            due_bytes,
            stage: Stage::Idle,
            begun_at: now,
            next_save_at: now,
            saved_bytes: 0,
            log_bytes: 0,
            tree_bytes: 0,
            uncompacted_snapshot_bytes: 0,
            // Garbage may be left from the last process.
            is_dirty: true,
            has_deferred_changes: false,
            garbage: None,
            is_collecting: false,
            uncompacted_runs: 0,
            next_collection_at: now,
            is_congested: false,
        }
    }

    /// Counts a piece of a snapshot that was written to the tree.
    pub(super) fn note_snapshot(&mut self, bytes: u64) {
        self.tree_bytes += bytes;
        self.uncompacted_snapshot_bytes += bytes;
    }

    /// Whether snapshots must wait. Flushed tables count three times against the free space until they are compacted,
    /// so a snapshot that outruns compaction would pause the node's replicas, and then start again.
    pub(super) fn is_compaction_behind(&self) -> bool {
        self.is_collecting && self.uncompacted_snapshot_bytes >= UNCOMPACTED_CHECKPOINTS_MAX * self.due_bytes
    }

    /// Begins a checkpoint or takes its next step. Returns whether another step follows at once.
    pub(super) fn step(
        &mut self,
        groups: &mut BTreeMap<u16, Group>,
        host: &mut HostContext,
        log_bytes: u64,
        jobs: &Jobs,
    ) -> io::Result<bool> {
        let bytes = (log_bytes - self.log_bytes).max(host.owner.unsaved_bytes() as u64) + self.tree_bytes;
        let due_bytes = host.owner.unsaved_bytes_max().map_or(self.due_bytes, |it| it.min(self.due_bytes));
        self.is_congested = self.stage != Stage::Idle && bytes >= BACKPRESSURE_FACTOR * due_bytes;
        let now = host.peers.now;
        if now >= self.next_collection_at {
            self.next_collection_at = now + INTERVAL;
            self.garbage.get_or_insert_default();
            self.collect(jobs);
        }
        if self.stage == Stage::Idle {
            let is_late = now - self.begun_at >= self.interval(host)
                && (self.is_dirty || self.has_deferred_changes || !groups.values().all(Group::is_flushed));
            if bytes >= due_bytes || is_late || groups.values().any(|group| group.receiver.needs_flush()) {
                self.stage = Stage::Saving(0);
                self.begun_at = now;
                self.is_dirty = false;
                self.has_deferred_changes = false;
                self.log_bytes = log_bytes;
                self.tree_bytes = 0;
            }
        }
        let Stage::Saving(from) = self.stage else { return Ok(false) };
        // Commands can grow to many times their size before backpressure begins, and the tree keeps all of that in
        // memory until it is flushed.
        let has_room = self.saved_bytes < BACKPRESSURE_FACTOR * due_bytes.max(1);
        if let Some((partition, group)) = groups.range_mut(from..).next().filter(|_| has_room) {
            if now < self.next_save_at && !self.is_congested {
                return Ok(true);
            }
            let (begun, unsaved_bytes) = (Instant::now(), host.owner.unsaved_bytes());
            group.core.save(&mut *host.owner).or_else(|error| group.confine(error, host))?;
            self.has_deferred_changes |=
                group.core.has_machine && host.owner.has_deferred_changes(*partition);
            self.saved_bytes += unsaved_bytes.saturating_sub(host.owner.unsaved_bytes()) as u64;
            if begun.elapsed() >= SLOW_SAVE {
                self.next_save_at = Instant::now() + begun.elapsed().min(PAUSE_AFTER_SAVE_MAX);
            }
            self.stage = Stage::Saving(partition + 1);
            return Ok(true);
        }
        self.stage = Stage::Flushing(groups.range(from..).next().map(|_| from));
        self.saved_bytes = 0;
        groups.values_mut().for_each(Group::flush_begins);
        let tree = Arc::clone(&self.tree);
        jobs.run(move || {
            let garbage = skip_damage(records::list_garbage(&*tree))?;
            skip_damage(records::back_up_replica_records(&*tree))?;
            tree.flush().map(|()| JobDone::Flushed(garbage))
        });
        Ok(false)
    }

    fn interval(&self, host: &HostContext) -> Duration {
        let is_urgent = self.has_deferred_changes || host.peers.is_full(host.peers.own_id);
        let base = if is_urgent { SHORT_INTERVAL } else { INTERVAL };
        let excess_runs = self.uncompacted_runs.saturating_sub(UNCOMPACTED_RUNS_TOLERATED);
        base + INTERVAL_PER_UNCOMPACTED_RUN * excess_runs as u32
    }

    pub(super) fn flushed(&mut self, garbage: Vec<(Bytes, Bytes)>, jobs: &Jobs) {
        debug_assert!(matches!(self.stage, Stage::Flushing(_)), "one flush runs at a time");
        self.stage =
            if let Stage::Flushing(Some(next)) = self.stage { Stage::Saving(next) } else { Stage::Idle };
        self.garbage = Some(garbage);
        self.collect(jobs);
    }

    pub(super) fn collected(&mut self, jobs: &Jobs) {
        debug_assert!(self.is_collecting, "one garbage collection runs at a time");
        self.is_collecting = false;
        self.uncompacted_runs = self.tree.uncompacted_runs();
        self.collect(jobs);
    }

    fn collect(&mut self, jobs: &Jobs) {
        if let Some(garbage) = self.garbage.take_if(|_| !self.is_collecting) {
            self.is_collecting = true;
            self.uncompacted_snapshot_bytes = 0;
            let tree = Arc::clone(&self.tree);
            jobs.run(move || records::collect_garbage(&*tree, &garbage).map(|()| JobDone::Collected));
        }
    }
}

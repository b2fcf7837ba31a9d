//! Compaction within the free disk space.
//!
//! Leveled compaction merges levels only as they grow, so drained queues would keep their space. Garbage is therefore
//! counted, and reclaimed by a major compaction if a second copy of the live data fits. Otherwise the tree is rewritten
//! one table at a time. A compaction without room is postponed, and never fails the storage. Nor does
//! one that reads a damaged block.

use std::collections::HashSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::{fs, io};

use lsm_tree::compaction::PullDown;
use lsm_tree::file::TABLES_FOLDER;
use lsm_tree::{AbstractTree as _, AnyTree, InternalValue, KeyRange, Table};
use rookery_thresholds::Threshold;

use super::live_items::{self, TableUsage};
use super::plan::{self, CompactionScope, NextCompaction};
use super::{LsmTree, errors, levels};
use crate::partitions::environment::Tree as _;
use crate::partitions::records;
use crate::partitions::system::budget::{OutOfRoom, UNCHECKED_BYTES};

/// A compaction keeps a core busy for seconds, and no client waits for it. This gives it a quarter of a contended core.
/// With much less, tables would pile up on a busy machine and slow down every read.
const COMPACTION_NICENESS: i32 = 5;
/// Less garbage than this is not worth reclaiming.
const GARBAGE_BYTES_MIN: Threshold<u64> = Threshold::new(1 << 20, 4096);
/// Garbage is reclaimed when it is half of the tree, or an eighth while disk space is short.
const GARBAGE_DIVISOR: u64 = 2;
const GARBAGE_DIVISOR_WHEN_SHORT: u64 = 8;
/// Steps of leveled compaction in one call. Each step moves tables one level down.
const LEVELED_STEPS_MAX: usize = 64;
/// The most that is rewritten as one piece. The result must fit into one table, which the library ends at 64 MiB.
const PIECE_BYTES_MAX: u64 = 48 << 20;

/// State that carries over from one compaction to the next.
#[derive(Default)]
pub(super) struct CompactionProgress {
    /// An estimate of the removed data that still takes space. It is stored in the tree.
    garbage_bytes: u64,
    /// The available bytes when a leveled compaction last ran out of space.
    leveled_lacked: Option<u64>,
    /// Set if the last attempt to reclaim space had to leave garbage behind.
    unreclaimed: Option<Unreclaimed>,
    pub(super) scope: CompactionScope,
}

#[derive(Clone, Copy)]
struct Unreclaimed {
    room_bytes: u64,
    garbage_bytes: u64,
}

#[derive(PartialEq, Eq)]
enum StepOutcome {
    Changed,
    Unchanged,
    OutOfRoom,
}

/// Runs `work` on a new thread and waits for it. A thread that has lowered its priority cannot raise it again.
pub(super) fn with_low_priority<T: Send>(work: impl FnOnce() -> T + Send) -> io::Result<T> {
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().name("compaction".to_owned()).spawn_scoped(scope, || {
            // Other systems have one priority for the whole process.
            if cfg!(target_os = "linux") {
                let _refused = rustix::process::nice(COMPACTION_NICENESS);
            }
            work()
        })?;
        thread.join().map_err(|_panic| io::Error::other("a compaction has panicked"))
    })
}

/// The files of the tables from `first` on that the manifest does not list.
fn unlisted_tables(tree: &AnyTree, first: u64) -> impl Iterator<Item = PathBuf> {
    let folder = tree.tree_config().path.join(TABLES_FOLDER);
    let listed: HashSet<u64> =
        tree.current_version().iter_tables().map(Table::id).filter(|id| *id >= first).collect();
    (first..tree.next_table_id())
        .filter(move |id| !listed.contains(id))
        .map(move |id| folder.join(id.to_string()))
}

impl LsmTree {
    /// Release 0.3.0 does not maintain the stored count, so the share of tombstones serves as a lower bound.
    pub(super) fn load_garbage_count(&self) -> io::Result<()> {
        let tombstones = u128::from(self.tree.tombstone_count());
        let values = (self.tree.approximate_len() as u128).saturating_sub(tombstones).max(1);
        let estimate = u128::from(self.tree.disk_space()) * tombstones.min(values) / values;
        self.progress.lock().garbage_bytes = records::read_garbage_count(self)?.max(estimate as u64);
        Ok(())
    }

    pub(super) fn run_compactions(&self, removed_bytes: u64) -> lsm_tree::Result<()> {
        let progress = &mut *self.progress.lock();
        if removed_bytes > 0 {
            progress.garbage_bytes += removed_bytes;
            self.write(vec![records::garbage_count(progress.garbage_bytes)]);
        }
        if progress.scope == CompactionScope::All && self.is_reclaim_due(progress) {
            if self.can_add_run() {
                self.flush_memtable()?;
            }
            progress.leveled_lacked = None;
            let garbage_bytes = self.reclaim(progress)?;
            let room_bytes = self.budget.room_bytes();
            progress.garbage_bytes = garbage_bytes;
            progress.unreclaimed = (garbage_bytes >= self.garbage_threshold())
                .then_some(Unreclaimed { room_bytes, garbage_bytes });
            // The next checkpoint flushes the count. A crash before that costs one needless compaction.
            self.write(vec![records::garbage_count(garbage_bytes)]);
        }
        self.compact_levels(progress)?;

        let is_postponed = progress.leveled_lacked.is_some() || progress.unreclaimed.is_some();
        let was_postponed = self.budget.metrics.is_compaction_postponed.swap(is_postponed, Ordering::Relaxed);
        if is_postponed && !was_postponed {
            tracing::warn!(path = %self.path.display(), "compaction is postponed until more disk space is free");
        }
        Ok(())
    }

    fn garbage_threshold(&self) -> u64 {
        let tree_bytes = self.tree.disk_space();
        let is_short = self.budget.room_bytes() < tree_bytes / 2;
        let divisor = if is_short { GARBAGE_DIVISOR_WHEN_SHORT } else { GARBAGE_DIVISOR };
        GARBAGE_BYTES_MIN.get().max(tree_bytes / divisor)
    }

    fn is_reclaim_due(&self, progress: &CompactionProgress) -> bool {
        let Some(before) = progress.unreclaimed else {
            return progress.garbage_bytes >= self.garbage_threshold();
        };
        let live_bytes = self.tree.disk_space().saturating_sub(before.garbage_bytes);
        progress.garbage_bytes > before.garbage_bytes + live_bytes / GARBAGE_DIVISOR_WHEN_SHORT
            || self.has_more_room_than(before.room_bytes)
    }

    /// Whether the room has grown enough to retry a compaction.
    fn has_more_room_than(&self, room_bytes: u64) -> bool {
        self.budget.room_bytes() > room_bytes.saturating_add(UNCHECKED_BYTES.max(room_bytes / 4))
    }

    /// Whether writing this much leaves half of the room to new messages.
    fn fits(&self, bytes: u64) -> bool {
        bytes <= UNCHECKED_BYTES.max(self.budget.room_bytes() / 2)
    }

    fn compact_levels(&self, progress: &mut CompactionProgress) -> lsm_tree::Result<()> {
        if progress.leveled_lacked.is_some_and(|room_bytes| !self.has_more_room_than(room_bytes)) {
            return Ok(());
        }
        progress.leveled_lacked = None;
        let table_bytes = self.budget.table_bytes();
        let strategy = Arc::new(levels::strategy(table_bytes));
        for _ in 0..LEVELED_STEPS_MAX {
            let outcome = match plan::next_compaction(&self.tree, table_bytes, progress.scope) {
                NextCompaction::Leveled => {
                    self.step(|| self.tree.compact(strategy.clone(), self.watermark()))?
                }
                NextCompaction::MergeFlushed => self.step(|| self.merge_flushed())?,
                NextCompaction::Wait => break,
            };
            if outcome == StepOutcome::OutOfRoom {
                progress.leveled_lacked = Some(self.budget.room_bytes());
            }
            if outcome != StepOutcome::Changed {
                break;
            }
        }
        Ok(())
    }

    /// Replaces the tables of level 0 by one table in the same level.
    fn merge_flushed(&self) -> lsm_tree::Result<()> {
        // Reads take the new table for the most recent one, so no flush may come in between.
        let _no_flush = self.tree.get_flush_lock();
        self.tree.compact(Arc::new(PullDown(0, 0)), self.watermark())
    }

    /// Returns the bytes of garbage that are left.
    fn reclaim(&self, progress: &mut CompactionProgress) -> lsm_tree::Result<u64> {
        if self.compact_all(self.tree.disk_space())? {
            return Ok(0);
        }
        let mut tables = self.measure_tables()?;
        let live_bytes: u64 = tables.iter().map(|table| table.live_bytes).sum();
        let garbage_left = || self.tree.disk_space().saturating_sub(live_bytes);
        // The count is too high if payloads compress, or if leveled compaction has already dropped the garbage.
        if garbage_left() < self.garbage_threshold() / 2 {
            return Ok(garbage_left());
        }
        if !self.fits(live_bytes) {
            tables.retain(|table| table.garbage_bytes > table.live_bytes / GARBAGE_DIVISOR_WHEN_SHORT);
            // The cheapest pieces come first, and make room for the others.
            tables.sort_by_key(|table| table.live_bytes);
            for table in &tables {
                self.step(|| self.rewrite_piece(&table.range))?;
                self.compact_levels(progress)?;
            }
            if garbage_left() < self.garbage_threshold() {
                return Ok(garbage_left());
            }
        }
        Ok(if self.compact_all(live_bytes)? { 0 } else { garbage_left() })
    }

    /// Runs a major compaction if its output fits, and returns whether the compaction has completed.
    fn compact_all(&self, output_bytes: u64) -> lsm_tree::Result<bool> {
        let compaction = || self.tree.major_compact(self.budget.table_bytes(), self.watermark());
        Ok(self.fits(output_bytes) && self.step(compaction)? != StepOutcome::OutOfRoom)
    }

    fn measure_tables(&self) -> lsm_tree::Result<Vec<TableUsage>> {
        let version = self.tree.current_version();
        version.iter_tables().map(|table| live_items::measure(table, version.iter_tables())).collect()
    }

    /// Replaces the tables that lie within `range` by one table with their live items, if that fits.
    ///
    /// The library has no compaction of a key range, and accepts no custom strategy. So the live items are added as a
    /// new table with their original sequence numbers, then the range is dropped. A crash in between leaves harmless
    /// duplicates. The new table ends with a key just beyond the range, which keeps it from being dropped as well.
    fn rewrite_piece(&self, range: &KeyRange) -> lsm_tree::Result<()> {
        // Reads take the new table for the most recent one, so no flush may come in between.
        let _no_flush = self.tree.get_flush_lock();
        if self.add_live_items(range)? {
            self.tree.drop_range(range.min().clone()..=range.max().clone())?;
        }
        Ok(())
    }

    /// The first half of [`Self::rewrite_piece`]. Returns whether the new table was added.
    pub(super) fn add_live_items(&self, range: &KeyRange) -> lsm_tree::Result<bool> {
        let version = self.tree.current_version();
        let all: Vec<&Table> = version.iter_tables().collect();
        let is_within = |table: &Table| range.contains_range(&table.metadata.key_range);
        let overlapping =
            version.iter_tables().filter(|it| it.metadata.key_range.overlaps_with_key_range(range));
        let (replaced, others): (Vec<&Table>, Vec<&Table>) = overlapping.partition(|table| is_within(table));
        let bytes: u64 = replaced.iter().map(|table| table.metadata.file_size).sum();
        if replaced.is_empty() || bytes > PIECE_BYTES_MAX.min(self.budget.room_bytes()) || !self.can_add_run()
        {
            return Ok(false);
        }

        let beyond = [&range.max()[..], &[0]].concat();
        let last = live_items::newest_item(&all, &beyond)?
            .unwrap_or_else(|| InternalValue::new_tombstone(beyond, 0));
        let scans = replaced.iter().map(|table| table.scan()).collect::<Result<Vec<_>, _>>()?;
        let mut space_check = self.budget.space_check();
        let items = live_items::newest_of_each_key(scans)
            .filter_map(|item| item.and_then(|item| live_items::keep_if_live(item, &others)).transpose())
            .map(|item| {
                let item = item?;
                space_check.admit(&item.key.user_key, &item.value)?;
                Ok(item)
            });
        let Some((written, _)) = self.tree.flush_to_tables(items.chain([Ok(last)]))? else {
            return Ok(false);
        };
        if written.iter().any(is_within) {
            // The items compressed worse than before, and took more than one table.
            return Err(io::Error::other(OutOfRoom).into());
        }
        self.tree.register_tables(&written, None, None, &[], self.watermark())?;
        Ok(true)
    }

    /// Runs one compaction, and deletes the files that it has replaced or abandoned.
    fn step(&self, compaction: impl FnOnce() -> lsm_tree::Result<()>) -> lsm_tree::Result<StepOutcome> {
        let first_new_table = self.tree.next_table_id();
        let tree = self.tree.clone();
        // Dropped after `replaced`: the data is on disk twice until the replaced files are deleted.
        let _tracking = self.budget.track_output(move || {
            unlisted_tables(&tree, first_new_table).flat_map(fs::metadata).map(|file| file.len()).sum()
        });
        let replaced = self.tree.current_version();
        match compaction() {
            Err(lsm_tree::Error::Io(error))
                if error.get_ref().is_some_and(|cause| cause.is::<OutOfRoom>()) =>
            {
                self.remove_abandoned_tables(first_new_table)?;
                return Ok(StepOutcome::OutOfRoom);
            }
            Err(error) if errors::may_be_damage(&error) => {
                self.remove_abandoned_tables(first_new_table)?;
                return Err(error);
            }
            result => result?,
        }
        self.release_versions()?;
        if self.tree.current_version().id() == replaced.id() {
            return Ok(StepOutcome::Unchanged);
        }
        self.compactions.fetch_add(1, Ordering::Relaxed);
        Ok(StepOutcome::Changed)
    }

    fn remove_abandoned_tables(&self, first: u64) -> io::Result<()> {
        // A running flush has a table that the manifest does not list yet.
        let _no_flush = self.tree.get_flush_lock();
        for path in unlisted_tables(&self.tree, first) {
            match fs::remove_file(path) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }
}

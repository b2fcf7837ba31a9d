//! The partitions' state, in `lsm-tree`. The shared log is the tree's write-ahead log, so nothing is written twice.
//!
//! [`compaction`] merges tables and reclaims space, with the help of [`plan`] and [`live_items`]. [`errors`] finds the
//! file behind a failed read, and [`readable`] copies what is left of a damaged tree. [`range_size`] measures a key
//! range.

mod compaction;
mod errors;
mod levels;
mod live_items;
#[cfg(test)]
mod model_tests;
mod plan;
mod range_size;
mod readable;
#[cfg(test)]
mod tests;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use lsm_tree::config::{BlockSizePolicy, CompressionPolicy, PartitioningPolicy, PinningPolicy};
use lsm_tree::{
    AbstractTree as _, AnyTree, Cache, CompressionType, Config, Guard as _, InternalValue, KvPair, Memtable,
    SequenceNumberCounter, UserKey, ValueType,
};
use parking_lot::Mutex;

use self::compaction::CompactionProgress;
use self::errors::TreeErrors;
pub(super) use self::levels::pending_compaction_bytes;
pub(super) use self::readable::{copy_readable, readable_keys};
use super::budget::SpaceBudget;
use crate::partitions::environment::{Scan, Tree, TreeSnapshot, TreeWrite};
use crate::storage::lsm_files::{self, TableFile};

pub(in crate::partitions) const BLOCK_BYTES: u32 = 16 * 1024;
const COMPRESSION: CompressionType = CompressionType::Lz4;
/// The manifest counts the runs of a level in one byte, and the library does not check for overflow.
const UNCOMPACTED_RUNS_MAX: usize = 250;

pub(super) struct LsmTree {
    path: PathBuf,
    tree: AnyTree,
    cache: Arc<Cache>,
    /// Numbers the writes, and the versions of the tree.
    sequence: SequenceNumberCounter,
    /// Locked for a write, for the start of a read, and while the memtable is rotated. Writes go straight into the
    /// memtable: through the tree they would wait whenever a flush or compaction fsyncs a new manifest.
    memtable: Mutex<Arc<Memtable>>,
    budget: SpaceBudget,
    errors: Arc<TreeErrors>,
    /// Locked for a whole compaction, so that only one runs at a time.
    progress: Mutex<CompactionProgress>,
    /// Counts the compactions that have replaced files.
    compactions: Arc<AtomicU64>,
}

/// A reader that outlives a compaction holds the last references to the replaced files, so dropping the reader deletes
/// them. The partitions' thread must not wait for that.
struct FileReader<T: Send + 'static> {
    /// Present until the drop.
    reader: Option<T>,
    compactions: Arc<AtomicU64>,
    compactions_before: u64,
}

impl<T: Iterator + Send> Iterator for FileReader<T> {
    type Item = T::Item;

    fn next(&mut self) -> Option<Self::Item> {
        self.reader.as_mut()?.next()
    }
}

impl<T: Send> Drop for FileReader<T> {
    fn drop(&mut self) {
        if self.compactions.load(Ordering::Relaxed) != self.compactions_before
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            let reader = self.reader.take();
            runtime.spawn_blocking(move || drop(reader));
        }
    }
}

/// Turns the library's items from the key `from` on into a scan whose errors name the damaged file.
fn scan_of(
    items: impl Iterator<Item = lsm_tree::Result<KvPair>> + Send + 'static,
    from: &[u8],
    errors: &Arc<TreeErrors>,
) -> Scan {
    let (errors, mut position) = (Arc::clone(errors), UserKey::from(from));
    Box::new(items.map(move |item| {
        let (key, value) = item.map_err(|error| errors.of_read(error, &position))?;
        position = key.clone();
        Ok((Bytes::from_owner(key), Bytes::from_owner(value)))
    }))
}

impl LsmTree {
    /// Verifies the manifest and the tables' footers, and opens or creates the tree. Blocks are verified when read.
    pub(super) fn open(path: &Path, budget: SpaceBudget, cache_bytes: u64) -> io::Result<LsmTree> {
        let tables = if lsm_files::exists(path)? { lsm_files::read_manifest(path)? } else { Vec::new() };
        tables.iter().try_for_each(TableFile::verify_footer)?;
        let sequence = SequenceNumberCounter::default();
        let cache = Arc::new(Cache::with_capacity_bytes(cache_bytes));
        let config = Config::new(path, sequence.clone(), SequenceNumberCounter::default())
            .use_cache(Arc::clone(&cache))
            .data_block_size_policy(BlockSizePolicy::all(BLOCK_BYTES))
            .data_block_compression_policy(CompressionPolicy::all(COMPRESSION))
            // The filter or index of a table with small records has megabytes. The cache would not keep such a block.
            .filter_block_partitioning_policy(PartitioningPolicy::all(true))
            .index_block_partitioning_policy(PartitioningPolicy::all(true))
            // Affects only the unpartitioned filters that earlier releases wrote.
            .filter_block_pinning_policy(PinningPolicy::all(true))
            .with_compaction_filter_factory(Some(Arc::new(budget.clone())));
        let tree = config.open().map_err(|error| errors::explain(error, path, tables.into_iter()))?;
        sequence.set(tree.get_highest_seqno().map_or(1, |highest| highest + 1));
        let opened = LsmTree {
            path: path.to_owned(),
            memtable: Mutex::new(tree.active_memtable()),
            errors: Arc::new(TreeErrors::new(tree.clone())),
            tree,
            cache,
            sequence,
            budget,
            progress: Mutex::default(),
            compactions: Arc::default(),
        };
        opened.load_garbage_count()?;
        opened.budget.metrics.tree_bytes.store(opened.disk_bytes(), Ordering::Relaxed);
        Ok(opened)
    }

    /// Calls `begin` between two writes, with the sequence number that it returns too.
    fn begin_reading<T: Send>(&self, begin: impl FnOnce(u64) -> T) -> (FileReader<T>, u64) {
        let _no_write = self.memtable.lock();
        let (compactions_before, now) = (self.compactions.load(Ordering::Relaxed), self.sequence.get());
        let compactions = Arc::clone(&self.compactions);
        (FileReader { reader: Some(begin(now)), compactions, compactions_before }, now)
    }

    /// No read that starts from now on needs a value that was replaced before this sequence number. Running reads keep
    /// their files alive.
    fn watermark(&self) -> u64 {
        let _no_write = self.memtable.lock();
        self.sequence.get()
    }

    /// Drops earlier versions, which hold memtables and files. Every read waits meanwhile, so the caller must keep a
    /// reference to what was replaced: freeing or deleting that is slow.
    fn release_versions(&self) -> lsm_tree::Result<()> {
        self.budget.set_uncompacted_bytes(self.next_compaction_bytes());
        self.budget.metrics.tree_bytes.store(self.disk_bytes(), Ordering::Relaxed);
        let watermark = self.watermark();
        self.tree.get_version_history_lock().maintenance(&self.path, watermark)
    }

    fn next_compaction_bytes(&self) -> u64 {
        levels::compaction_bytes(self.tree.current_version().l0().size())
    }

    fn can_add_run(&self) -> bool {
        self.uncompacted_runs() < UNCOMPACTED_RUNS_MAX
    }

    fn flush_memtable(&self) -> lsm_tree::Result<()> {
        let flushing = self.tree.get_flush_lock();
        if !self.can_add_run() {
            // If damage has stopped the compactions, free space would not help.
            self.errors.check()?;
            let problem = "too many tables are waiting for a compaction; free some disk space";
            return Err(io::Error::new(io::ErrorKind::StorageFull, problem).into());
        }
        let mut memtable = self.memtable.lock();
        let _replaced = self.tree.rotate_memtable();
        *memtable = self.tree.active_memtable();
        drop(memtable);
        self.tree.flush(&flushing, self.watermark())?;
        drop(flushing);
        self.release_versions()
    }
}

impl Tree for LsmTree {
    fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        let value = self.tree.get(key, u64::MAX).map_err(|error| self.errors.of_read(error, key))?;
        Ok(value.map(Bytes::from_owner))
    }

    fn scan(&self, from: &[u8], to: &[u8]) -> Scan {
        let (items, _) = self.begin_reading(|now| self.tree.range(from..to, now, None));
        scan_of(items.map(|guard| guard.into_inner()), from, &self.errors)
    }

    fn snapshot(&self) -> TreeSnapshot {
        let (version, then) = self.begin_reading(|_| self.tree.get_version_history_lock().latest_version());
        let (version, errors) = (Arc::new(version), Arc::clone(&self.errors));
        Box::new(move |from, to| {
            let files = version.reader.clone().expect("a reader is present until it is dropped");
            let items = lsm_tree::Tree::create_internal_range(files, &(from..to), then, None);
            // The scan may outlive the snapshot.
            let version = Arc::clone(&version);
            let pairs = items.map(move |item| {
                let _kept = &version;
                item.map(|item| (item.key.user_key, item.value))
            });
            scan_of(pairs, from, &errors)
        })
    }

    fn write(&self, writes: Vec<TreeWrite>) {
        let memtable = self.memtable.lock();
        let number = self.sequence.next();
        for (key, value) in writes {
            let kind = if value.is_some() { ValueType::Value } else { ValueType::Tombstone };
            memtable.insert(InternalValue::from_components(
                key,
                &value.unwrap_or_default()[..],
                number,
                kind,
            ));
        }
    }

    fn flush(&self) -> io::Result<()> {
        self.flush_memtable().map_err(|error| self.errors.of_job(error))
    }

    fn compact(&self, removed_bytes: u64) -> io::Result<()> {
        let result = compaction::with_low_priority(|| self.run_compactions(removed_bytes))?;
        match result.map_err(|error| self.errors.of_job(error)) {
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                tracing::warn!(%error, "compaction is limited until the damaged file is replaced");
                self.progress.lock().scope.narrow();
                Ok(())
            }
            other => other,
        }
    }

    fn cached_bytes(&self) -> u64 {
        self.cache.size()
    }

    fn disk_bytes(&self) -> u64 {
        self.tree.disk_space()
    }

    fn range_disk_bytes(&self, from: &[u8], to: &[u8]) -> io::Result<u64> {
        let version = self.tree.current_version();
        let bytes: lsm_tree::Result<u64> =
            version.iter_tables().map(|table| range_size::range_bytes(table, from, to)).sum();
        bytes.map_err(|error| self.errors.of_read(error, from))
    }

    fn uncompacted_runs(&self) -> usize {
        self.tree.l0_run_count()
    }

    fn tables(&self) -> Vec<u64> {
        self.tree.current_version().iter_tables().map(lsm_tree::Table::id).collect()
    }

    fn verify_table(&self, id: u64) -> io::Result<u64> {
        // The clone keeps the file alive during a compaction.
        let table = self.tree.current_version().iter_tables().find(|table| table.id() == id).cloned();
        table.as_ref().map_or(Ok(0), |table| TableFile::from(table).verify())
    }

    fn verify_manifest(&self) -> io::Result<()> {
        let version = self.tree.current_version().id();
        match lsm_files::read_manifest(&self.path) {
            // A flush may replace the manifest while it is read.
            Err(error) if self.tree.current_version().id() == version => Err(error),
            _ => Ok(()),
        }
    }

    fn check(&self) -> io::Result<()> {
        self.errors.check()
    }
}

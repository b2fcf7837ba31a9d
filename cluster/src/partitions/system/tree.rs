//! The tree, in `lsm-tree`. The log is its journal, so nothing is written twice.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use lsm_tree::compaction::Leveled;
use lsm_tree::config::{BlockSizePolicy, CompressionPolicy};
use lsm_tree::{
    AbstractTree as _, AnyTree, Cache, CompressionType, Config, Guard as _, InternalValue, Memtable,
    SequenceNumberCounter, ValueType,
};
use parking_lot::Mutex;

use crate::partitions::environment::{Scan, Tree, TreeWrite, damaged};

const CACHE_BYTES: u64 = 16 << 20;
const BLOCK_BYTES: u32 = 16 * 1024;
/// A table is synced in one piece, and syncs of the log wait for the disk meanwhile.
const TABLE_BYTES: u64 = 16 << 20;
/// A compaction keeps a core busy for seconds, and nobody waits for it. Against another thread it gets a quarter: with
/// much less, tables would pile up on a busy machine, and every read looks into each.
const COMPACTION_NICENESS: i32 = 5;
/// Less garbage than this is not worth writing all files again.
const GARBAGE_BYTES_MIN: u64 = 1 << 20;
/// Steps of compaction after one flush; each moves tables one level down.
const COMPACTIONS_MAX: usize = 64;

pub(super) struct LsmTree {
    path: PathBuf,
    tree: AnyTree,
    /// Numbers the writes, and the versions of the tree.
    sequence: SequenceNumberCounter,
    /// Held for a write, for the beginning of a read, and while the memtable is exchanged. Writes go straight into
    /// it: through the tree they would wait whenever a flush or compaction syncs its new list of files.
    memtable: Mutex<Arc<Memtable>>,
    /// What was removed since all files were last written again.
    garbage_bytes: AtomicU64,
    /// Counts the compactions that have replaced files.
    compactions: Arc<AtomicU64>,
}

/// A scan that outlives a compaction is the last to hold the replaced files, which are deleted when it is dropped. The
/// thread of the partitions must not wait for that.
struct TreeScan {
    items: Scan,
    compactions: Arc<AtomicU64>,
    compactions_before: u64,
}

impl Iterator for TreeScan {
    type Item = io::Result<(Bytes, Bytes)>;

    fn next(&mut self) -> Option<Self::Item> {
        self.items.next()
    }
}

impl Drop for TreeScan {
    fn drop(&mut self) {
        if self.compactions.load(Ordering::Relaxed) != self.compactions_before
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            let items = std::mem::replace(&mut self.items, Box::new(std::iter::empty()));
            runtime.spawn_blocking(move || drop(items));
        }
    }
}

/// Waits for `work`, which gets a thread of its own: one that has lowered its priority may not raise it again.
fn with_low_priority<T: Send>(work: impl FnOnce() -> T + Send) -> io::Result<T> {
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

fn converted(error: lsm_tree::Error) -> io::Error {
    match error {
        lsm_tree::Error::Io(error) => error,
        other => damaged(format_args!("the tree of the queues is damaged: {other}")),
    }
}

impl LsmTree {
    pub(super) fn open(path: &Path) -> io::Result<LsmTree> {
        let sequence = SequenceNumberCounter::default();
        let config = Config::new(path, sequence.clone(), SequenceNumberCounter::default())
            .use_cache(Arc::new(Cache::with_capacity_bytes(CACHE_BYTES)))
            .data_block_size_policy(BlockSizePolicy::all(BLOCK_BYTES))
            .data_block_compression_policy(CompressionPolicy::all(CompressionType::Lz4));
        let tree = config.open().map_err(converted)?;
        sequence.set(tree.get_highest_seqno().map_or(1, |highest| highest + 1));
        Ok(LsmTree {
            path: path.to_owned(),
            memtable: Mutex::new(tree.active_memtable()),
            tree,
            sequence,
            garbage_bytes: AtomicU64::new(0),
            compactions: Arc::default(),
        })
    }

    /// No read that begins from now on needs what was replaced before this number. Those that have begun hold their
    /// files.
    fn watermark(&self) -> u64 {
        let _no_write = self.memtable.lock();
        self.sequence.get()
    }

    /// Runs one compaction, and returns whether it has changed anything.
    fn merge(&self, compaction: impl FnOnce(u64) -> lsm_tree::Result<()> + Send) -> io::Result<bool> {
        let (replaced, watermark) = (self.tree.current_version(), self.watermark());
        with_low_priority(|| compaction(watermark))?.map_err(converted)?;
        self.release()?;
        let has_changed = self.tree.current_version().id() != replaced.id();
        self.compactions.fetch_add(has_changed.into(), Ordering::Relaxed);
        Ok(has_changed)
    }

    /// Lets go of earlier versions, which hold memtables and files. Every read waits meanwhile, so the caller
    /// holds on to what was replaced: freeing or deleting that takes long.
    fn release(&self) -> io::Result<()> {
        let watermark = self.watermark();
        self.tree.get_version_history_lock().maintenance(&self.path, watermark).map_err(converted)
    }
}

impl Tree for LsmTree {
    fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        Ok(self.tree.get(key, u64::MAX).map_err(converted)?.map(Bytes::from_owner))
    }

    fn scan(&self, from: &[u8], to: &[u8]) -> Scan {
        let _no_write = self.memtable.lock();
        let compactions_before = self.compactions.load(Ordering::Relaxed);
        let guards = self.tree.range(from..to, self.sequence.get(), None);
        let items = Box::new(guards.map(|guard| {
            let (key, value) = guard.into_inner().map_err(converted)?;
            Ok((Bytes::from_owner(key), Bytes::from_owner(value)))
        }));
        Box::new(TreeScan { items, compactions: Arc::clone(&self.compactions), compactions_before })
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
        let flushing = self.tree.get_flush_lock();
        let mut memtable = self.memtable.lock();
        let _replaced = self.tree.rotate_memtable();
        *memtable = self.tree.active_memtable();
        drop(memtable);
        self.tree.flush(&flushing, self.watermark()).map_err(converted)?;
        drop(flushing);
        self.release()
    }

    fn compact(&self, removed_bytes: u64) -> io::Result<()> {
        let garbage_bytes = self.garbage_bytes.fetch_add(removed_bytes, Ordering::Relaxed) + removed_bytes;
        // Levels are merged only as they grow, so queues that were drained would keep their space.
        if garbage_bytes >= GARBAGE_BYTES_MIN.max(self.tree.disk_space() / 2) {
            self.flush()?;
            self.merge(|watermark| self.tree.major_compact(TABLE_BYTES, watermark))?;
            self.garbage_bytes.store(0, Ordering::Relaxed);
        }
        let strategy = Arc::new(Leveled::default().with_table_target_size(TABLE_BYTES));
        for _ in 0..COMPACTIONS_MAX {
            if !self.merge(|watermark| self.tree.compact(strategy.clone(), watermark))? {
                break;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partitions::records;

    fn key(number: u32) -> Vec<u8> {
        [&[1], &number.to_be_bytes()[..]].concat()
    }

    fn files_bytes(path: &Path) -> u64 {
        let tables = std::fs::read_dir(path.join("tables")).unwrap();
        tables.map(|entry| entry.unwrap().metadata().unwrap().len()).sum()
    }

    #[test]
    fn what_was_flushed_is_there_after_a_crash_and_nothing_else() {
        let directory = tempfile::tempdir().unwrap();
        let tree = LsmTree::open(directory.path()).unwrap();
        tree.write(vec![(key(1), Some("old".into())), (key(2), Some("gone".into()))]);
        tree.flush().unwrap();
        let before = tree.scan(&key(0), &key(9));
        tree.write(vec![(key(1), Some("new".into())), (key(2), None)]);
        tree.flush().unwrap();
        tree.compact(u64::from(u32::MAX)).unwrap();
        tree.write(vec![(key(3), Some("lost".into()))]);
        let values = |scan: Scan| scan.map(|found| found.unwrap().1).collect::<Vec<_>>();
        assert_eq!(values(before), ["old", "gone"], "a scan keeps its point in time");
        drop(tree);

        let tree = LsmTree::open(directory.path()).unwrap();
        assert_eq!(values(tree.scan(&key(0), &key(9))), ["new"]);
        tree.write(vec![(key(1), Some("newer".into()))]);
        assert_eq!(tree.get(&key(1)).unwrap().unwrap(), "newer");
    }

    /// The end of a snapshot deleted them on the thread of the partitions, which stood still for 100 ms and more.
    #[test]
    fn files_that_only_a_scan_held_are_deleted_beside_its_thread() {
        let directory = tempfile::tempdir().unwrap();
        let tree = LsmTree::open(directory.path()).unwrap();
        tree.write(vec![(key(1), Some("kept".into()))]);
        tree.flush().unwrap();
        let scan = tree.scan(&key(0), &key(9));
        tree.compact(u64::from(u32::MAX)).unwrap();
        let with_replaced = files_bytes(directory.path());

        let runtime = tokio::runtime::Builder::new_current_thread().max_blocking_threads(1).build().unwrap();
        let (gate, closed) = std::sync::mpsc::channel::<()>();
        runtime.spawn_blocking(move || closed.recv());
        runtime.block_on(async { drop(scan) });
        assert_eq!(files_bytes(directory.path()), with_replaced);
        drop(gate);
        runtime.block_on(runtime.spawn_blocking(|| ())).unwrap();
        assert!(files_bytes(directory.path()) < with_replaced);
    }

    #[test]
    fn a_write_does_not_wait_for_a_new_list_of_files() {
        let directory = tempfile::tempdir().unwrap();
        let tree = LsmTree::open(directory.path()).unwrap();
        let listing = tree.tree.get_version_history_lock();
        tree.write(vec![(key(1), Some("written".into()))]);
        drop(listing);
        assert_eq!(tree.get(&key(1)).unwrap().unwrap(), "written");
    }

    #[test]
    fn garbage_gives_its_space_back_without_further_writes() {
        let directory = tempfile::tempdir().unwrap();
        let tree = LsmTree::open(directory.path()).unwrap();
        let noise = || (0..1024).flat_map(|_| rand::random::<u128>().to_le_bytes()).collect();
        tree.write((0..128).map(|number| (key(number), Some(noise()))).collect());
        tree.flush().unwrap();
        assert!(files_bytes(directory.path()) > 2 << 20);
        records::collect_garbage(&tree, &[(key(0).into(), key(120).into())]).unwrap();
        assert!(files_bytes(directory.path()) < 256 * 1024);
        assert_eq!(tree.scan(&key(0), &key(128)).count(), 8);
    }
}

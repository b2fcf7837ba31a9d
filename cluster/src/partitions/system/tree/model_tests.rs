//! Compares the real tree with a map, under random writes, deletions, flushes, disk sizes, compactions and crashes.
//!
//! `ROOKERY_TREE_RUNS` sets the number of seeds, and `ROOKERY_TEST_SEED` the first one.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::{fs, io, thread};

use bytes::Bytes;
use lsm_tree::AbstractTree as _;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{Rng as _, RngExt as _, SeedableRng as _};
use tempfile::TempDir;

use super::LsmTree;
use crate::interface::disk_space::{DiskProbe, DiskSpace};
use crate::partitions::environment::{Scan, Tree as _, TreeWrite};
use crate::partitions::options::CACHE_BYTES;
use crate::partitions::system::budget::SpaceBudget;
use crate::storage::test_damage::files_below;

const MIB: u64 = 1 << 20;
const STEPS: usize = 120;
/// With these sizes the tree has several tables, and outgrows one level.
const KEYS: u16 = 600;
const VALUE_BYTES_MAX: usize = 32 * 1024;
/// From no room for any compaction to room for all of them.
const FREE_MIB: [u64; 6] = [2, 4, 5, 6, 8, 100];

type Content = BTreeMap<Vec<u8>, Bytes>;

/// A disk that holds only the tree. A compaction measures it between its steps and while it writes, so the disk can
/// copy the files that a crash at such a moment would leave.
#[derive(Default)]
struct CrashingDisk {
    total_bytes: AtomicU64,
    /// The number of measurements until the crash.
    crashes_after: Mutex<Option<u32>>,
    remains: Mutex<Option<TempDir>>,
}

impl DiskProbe for CrashingDisk {
    fn measure(&self, path: &Path) -> io::Result<DiskSpace> {
        if thread::current().name() == Some("compaction") {
            let mut crashes_after = self.crashes_after.lock();
            if *crashes_after == Some(0) {
                *self.remains.lock() = Some(copy_files(path));
            }
            *crashes_after = crashes_after.and_then(|left| left.checked_sub(1));
        }
        let total_bytes = self.total_bytes.load(Ordering::Relaxed);
        Ok(DiskSpace { free_bytes: total_bytes.saturating_sub(used_bytes(path)), total_bytes })
    }
}

fn used_bytes(directory: &Path) -> u64 {
    files_below(directory).iter().map(|file| file.metadata().unwrap().len()).sum()
}

fn copy_files(directory: &Path) -> TempDir {
    let copy = tempfile::tempdir().unwrap();
    fs::create_dir(copy.path().join("tables")).unwrap();
    for file in files_below(directory) {
        fs::copy(&file, copy.path().join(file.strip_prefix(directory).unwrap())).unwrap();
    }
    copy
}

fn key(number: u16) -> Vec<u8> {
    [&[1], &number.to_be_bytes()[..]].concat()
}

fn scan_all(tree: &LsmTree) -> Scan {
    tree.scan(&[1], &[2])
}

fn collect(scan: Scan) -> Content {
    scan.map(|found| found.map(|(key, value)| (key.to_vec(), value)).unwrap()).collect()
}

/// How often the runs have reached the states that are hard to reach.
#[derive(Debug, Default)]
struct Coverage {
    crashed_compactions: usize,
    crashed_pieces: usize,
    postponed_compactions: usize,
    merged_flushes: usize,
}

struct ModelRun<'a> {
    tree: LsmTree,
    directory: TempDir,
    disk: Arc<CrashingDisk>,
    chance: StdRng,
    /// Values are slices of these bytes.
    noise: Bytes,
    content: Content,
    /// What a crash may leave: the content at the last flush, or at any later compaction, which may have flushed.
    durable: Vec<Content>,
    removed_bytes: u64,
    /// A scan that began earlier, and the content at that time.
    open_scan: Option<(Scan, Content)>,
    coverage: &'a mut Coverage,
}

fn open(path: &Path, disk: &Arc<CrashingDisk>) -> LsmTree {
    LsmTree::open(path, SpaceBudget::new(path, disk.clone(), MIB, Arc::default()), CACHE_BYTES.get()).unwrap()
}

impl<'a> ModelRun<'a> {
    fn new(seed: u64, coverage: &'a mut Coverage) -> Self {
        let mut chance = StdRng::seed_from_u64(seed);
        let mut noise = vec![0; 8 * VALUE_BYTES_MAX];
        chance.fill_bytes(&mut noise);
        let directory = tempfile::tempdir().unwrap();
        let disk = Arc::new(CrashingDisk { total_bytes: (100 * MIB).into(), ..CrashingDisk::default() });
        ModelRun {
            tree: open(directory.path(), &disk),
            directory,
            disk,
            chance,
            noise: noise.into(),
            content: Content::new(),
            durable: vec![Content::new()],
            removed_bytes: 0,
            open_scan: None,
            coverage,
        }
    }

    /// Up to `count` keys from a random range. Some are the immediate successors of others, as the key that ends a
    /// rewritten piece is.
    fn pick_keys(&mut self, count: u16) -> Vec<Vec<u8>> {
        let stride = self.chance.random_range(1..=3);
        let numbers = (self.chance.random_range(0..KEYS)..).step_by(stride).take(count.into());
        numbers.map(|it| [key(it % KEYS), vec![0; self.chance.random_ratio(1, 8).into()]].concat()).collect()
    }

    fn apply(&mut self, writes: Vec<TreeWrite>) {
        for (key, value) in writes.clone() {
            match value {
                Some(value) => drop(self.content.insert(key, value)),
                None => self.removed_bytes += self.content.remove(&key).map_or(0, |old| old.len() as u64),
            }
        }
        self.tree.write(writes);
    }

    fn write(&mut self, keys: Vec<Vec<u8>>, bytes_max: usize) {
        let mut value = || {
            let start = self.chance.random_range(0..self.noise.len() - bytes_max);
            self.noise.slice(start..start + self.chance.random_range(0..bytes_max))
        };
        let writes = keys.into_iter().map(|key| (key, Some(value()))).collect();
        self.apply(writes);
    }

    fn flush(&mut self) {
        self.tree.flush().unwrap();
        self.durable = vec![self.content.clone()];
    }

    fn compact(&mut self) {
        self.durable.push(self.content.clone());
        self.tree.compact(std::mem::take(&mut self.removed_bytes)).unwrap();
        self.tree.check().unwrap();
        let is_postponed = self.tree.budget.metrics.is_compaction_postponed.load(Ordering::Relaxed);
        self.coverage.postponed_compactions += usize::from(is_postponed);
    }

    /// Small checkpoints, which overlap each other.
    fn trickle(&mut self) {
        for _ in 0..8 {
            let mut keys = self.pick_keys(2);
            keys.extend([vec![1], key(KEYS)]);
            self.write(keys, 100);
            self.flush();
            let runs = self.tree.uncompacted_runs();
            self.compact();
            self.coverage.merged_flushes += usize::from(runs > 1 && self.tree.uncompacted_runs() == 1);
        }
    }

    fn reopen(&mut self, remains: TempDir) {
        self.open_scan = None;
        self.tree = open(remains.path(), &self.disk);
        self.directory = remains;
        self.content = collect(scan_all(&self.tree));
        assert!(self.durable.contains(&self.content), "a crash has left content that was never flushed");
        self.durable = vec![self.content.clone()];
    }

    fn crash_during_compaction(&mut self) {
        *self.disk.crashes_after.lock() = Some(self.chance.random_range(0..12));
        self.compact();
        *self.disk.crashes_after.lock() = None;
        let remains = self.disk.remains.lock().take();
        if let Some(remains) = remains {
            self.coverage.crashed_compactions += 1;
            self.reopen(remains);
        }
    }

    fn crash_within_piece(&mut self) {
        let version = self.tree.tree.current_version();
        let ranges: Vec<_> = version.iter_tables().map(|table| table.metadata.key_range.clone()).collect();
        drop(version);
        if let Some(range) = ranges.choose(&mut self.chance) {
            // Without room, the piece is abandoned.
            self.coverage.crashed_pieces += usize::from(self.tree.add_live_items(range).unwrap_or(false));
            self.reopen(copy_files(self.directory.path()));
        }
    }

    fn step(&mut self) {
        match self.chance.random_range(0..20) {
            0..5 => {
                let keys = self.pick_keys(120);
                self.write(keys, VALUE_BYTES_MAX);
            }
            5..8 => {
                let keys = self.pick_keys(150);
                self.apply(keys.into_iter().map(|key| (key, None)).collect());
            }
            8..10 => {
                let free_bytes = FREE_MIB.choose(&mut self.chance).unwrap() * MIB;
                self.disk
                    .total_bytes
                    .store(used_bytes(self.directory.path()) + free_bytes, Ordering::Relaxed);
            }
            10..14 => self.compact(),
            14 => self.trickle(),
            15 => self.reopen(copy_files(self.directory.path())),
            16..18 => self.crash_during_compaction(),
            18 => self.crash_within_piece(),
            _ => {
                let next = (scan_all(&self.tree), self.content.clone());
                if let Some((scan, content)) = self.open_scan.replace(next) {
                    assert!(collect(scan) == content, "a scan has not kept its point in time");
                }
            }
        }
        if self.chance.random() {
            self.flush();
        }
        // A scan merges by sequence number, but a point read trusts the order of the tables.
        for key in self.pick_keys(60) {
            assert!(self.tree.get(&key).unwrap().as_ref() == self.content.get(&key), "key {key:?} differs");
        }
    }
}

#[test]
fn the_tree_agrees_with_a_map() {
    let variable =
        |name, default: u64| std::env::var(name).map_or(default, |value| value.parse().expect(name));
    let first = variable("ROOKERY_TEST_SEED", 1);
    let mut coverage = Coverage::default();
    for seed in first..first + variable("ROOKERY_TREE_RUNS", 3) {
        println!("seed {seed}");
        let mut run = ModelRun::new(seed, &mut coverage);
        (0..STEPS).for_each(|_| run.step());
        assert!(collect(scan_all(&run.tree)) == run.content, "the final content differs");
    }
    println!("{coverage:?}");
    let Coverage { crashed_compactions, crashed_pieces, postponed_compactions, merged_flushes } = coverage;
    let counts = [crashed_compactions, crashed_pieces, postponed_compactions, merged_flushes];
    assert!(first != 1 || !counts.contains(&0), "the default seeds have missed a case: {counts:?}");
}

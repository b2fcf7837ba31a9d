use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;
use std::{fs, io, thread};

use bytes::Bytes;
use lsm_tree::AbstractTree as _;
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};

use super::{LsmTree, UNCOMPACTED_RUNS_MAX, copy_readable, pending_compaction_bytes};
use crate::interface::disk_space::{DiskProbe, DiskSpace};
use crate::partitions::environment::{Scan, Tree as _};
use crate::partitions::options::CACHE_BYTES;
use crate::partitions::records;
use crate::partitions::system::budget::SpaceBudget;
use crate::storage::test_damage::{FileDamage, files_below};

const MIB: u64 = 1 << 20;
const VALUES_PER_MIB: u32 = 64;
const RESERVE_BYTES: u64 = MIB;

/// A disk that holds only the tree, and remembers the least free space that was measured.
struct TestDisk {
    total_bytes: AtomicU64,
    least_free_bytes: AtomicU64,
}

impl TestDisk {
    fn new(total_bytes: u64) -> Arc<TestDisk> {
        Arc::new(TestDisk { total_bytes: total_bytes.into(), least_free_bytes: u64::MAX.into() })
    }

    fn open(self: &Arc<Self>, path: &Path) -> io::Result<LsmTree> {
        LsmTree::open(
            path,
            SpaceBudget::new(path, self.clone(), RESERVE_BYTES, Arc::default()),
            CACHE_BYTES.get(),
        )
    }

    fn leave_free(&self, path: &Path, bytes: u64) {
        self.total_bytes.store(files_bytes(path) + bytes, Ordering::Relaxed);
    }
}

impl DiskProbe for TestDisk {
    fn measure(&self, path: &Path) -> io::Result<DiskSpace> {
        let total_bytes = self.total_bytes.load(Ordering::Relaxed);
        let free_bytes = total_bytes.saturating_sub(files_bytes(path));
        self.least_free_bytes.fetch_min(free_bytes, Ordering::Relaxed);
        Ok(DiskSpace { free_bytes, total_bytes })
    }
}

fn open(path: &Path) -> io::Result<LsmTree> {
    TestDisk::new(200 * MIB).open(path)
}

/// 16 KiB that do not compress.
fn value(number: u32) -> Bytes {
    let mut bytes = vec![0; 16 * 1024];
    StdRng::seed_from_u64(number.into()).fill_bytes(&mut bytes);
    bytes.into()
}

fn write(tree: &LsmTree, numbers: impl Iterator<Item = u32>) {
    tree.write(numbers.map(|number| (key(number), Some(value(number)))).collect());
    tree.flush().unwrap();
}

fn remove(tree: &LsmTree, numbers: impl Iterator<Item = u32>) {
    let ranges: Vec<_> = numbers.map(|number| (key(number).into(), key(number + 1).into())).collect();
    records::collect_garbage(tree, &ranges).unwrap();
}

fn count(tree: &LsmTree) -> io::Result<usize> {
    tree.scan(&key(0), &key(u32::MAX)).try_fold(0, |count, found| found.map(|_| count + 1))
}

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
    let tree = open(directory.path()).unwrap();
    tree.write(vec![(key(1), Some("old".into())), (key(2), Some("gone".into()))]);
    tree.flush().unwrap();
    let (before, snapshot) = (tree.scan(&key(0), &key(9)), tree.snapshot());
    tree.write(vec![(key(1), Some("new".into())), (key(2), None)]);
    tree.flush().unwrap();
    tree.compact(u64::from(u32::MAX)).unwrap();
    tree.write(vec![(key(3), Some("lost".into()))]);
    let values = |scan: Scan| scan.map(|found| found.unwrap().1).collect::<Vec<_>>();
    assert_eq!(values(before), ["old", "gone"], "a scan keeps its point in time");
    assert_eq!(values(snapshot(&key(2), &key(9))), ["gone"], "so do the later scans of a snapshot");
    drop((snapshot, tree));

    let tree = open(directory.path()).unwrap();
    assert_eq!(values(tree.scan(&key(0), &key(9))), ["new"]);
    tree.write(vec![(key(1), Some("newer".into()))]);
    assert_eq!(tree.get(&key(1)).unwrap().unwrap(), "newer");
}

/// The end of a snapshot used to delete these files on the partitions' thread, which stalled for 100 ms and more.
#[test]
fn files_that_only_a_scan_held_are_deleted_beside_its_thread() {
    let directory = tempfile::tempdir().unwrap();
    let tree = open(directory.path()).unwrap();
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
    let tree = open(directory.path()).unwrap();
    let listing = tree.tree.get_version_history_lock();
    tree.write(vec![(key(1), Some("written".into()))]);
    drop(listing);
    assert_eq!(tree.get(&key(1)).unwrap().unwrap(), "written");
}

#[test]
fn garbage_gives_its_space_back_without_further_writes() {
    let directory = tempfile::tempdir().unwrap();
    let tree = open(directory.path()).unwrap();
    tree.write((0..128).map(|number| (key(number), Some(value(number)))).collect());
    tree.flush().unwrap();
    assert!(files_bytes(directory.path()) > 2 << 20);
    records::collect_garbage(&tree, &[(key(0).into(), key(120).into())]).unwrap();
    assert!(files_bytes(directory.path()) < 256 * 1024);
    assert_eq!(tree.scan(&key(0), &key(128)).count(), 8);
}

/// The garbage count used to restart at zero, so a backlog that was drained across restarts kept its space.
#[test]
fn space_comes_back_across_restarts() {
    let directory = tempfile::tempdir().unwrap();
    let tree = open(directory.path()).unwrap();
    // With many small records, the number of tombstones says nothing about the bytes.
    tree.write((1000..5000).map(|number| (key(number), Some("small".into()))).collect());
    write(&tree, 0..200);
    drop(tree);
    for part in [0..70, 70..140] {
        let tree = open(directory.path()).unwrap();
        remove(&tree, part);
        tree.flush().unwrap();
    }
    assert!(files_bytes(directory.path()) < 3 * MIB / 2);
}

#[test]
fn garbage_that_an_earlier_release_did_not_count_is_reclaimed() {
    let directory = tempfile::tempdir().unwrap();
    let tree = open(directory.path()).unwrap();
    write(&tree, 0..128);
    tree.write((0..120).map(|number| (key(number), None)).collect());
    tree.flush().unwrap();
    drop(tree);
    open(directory.path()).unwrap().compact(0).unwrap();
    assert!(files_bytes(directory.path()) < MIB / 4);
}

#[test]
fn space_is_reclaimed_in_pieces_when_the_live_data_exceeds_the_free_space() {
    let directory = tempfile::tempdir().unwrap();
    let disk = TestDisk::new(200 * MIB);
    let tree = disk.open(directory.path()).unwrap();
    let numbers = 0..16 * VALUES_PER_MIB;
    write(&tree, numbers.clone());
    tree.compact(100 * MIB).unwrap();
    disk.leave_free(directory.path(), 6 * MIB);

    // The first tables become all garbage, and the others half.
    let is_removed = |number: &u32| *number < 150 || number.is_multiple_of(2);
    tree.write(vec![(key(501), Some("replaced".into()))]);
    remove(&tree, numbers.clone().filter(is_removed));
    assert!(files_bytes(directory.path()) < 8 * MIB, "{}", files_bytes(directory.path()));
    assert!(disk.least_free_bytes.load(Ordering::Relaxed) > RESERVE_BYTES);

    drop(tree);
    let tree = open(directory.path()).unwrap();
    assert_eq!(count(&tree).unwrap(), numbers.clone().filter(|number| !is_removed(number)).count());
    for number in numbers {
        let expected =
            (!is_removed(&number)).then(|| if number == 501 { "replaced".into() } else { value(number) });
        assert!(tree.get(&key(number)).unwrap() == expected, "value {number}");
    }
}

/// A compaction used to fill the disk to the last byte, and then failed the storage.
#[test]
fn a_compaction_without_room_is_postponed_and_leaves_no_files() {
    let directory = tempfile::tempdir().unwrap();
    let disk = TestDisk::new(200 * MIB);
    let tree = disk.open(directory.path()).unwrap();
    write(&tree, 0..240);
    tree.compact(0).unwrap();
    (0..4).for_each(|_| write(&tree, (0..16).chain([239])));
    disk.leave_free(directory.path(), 4 * MIB + MIB / 2);
    let before = files_bytes(directory.path());
    let is_postponed = || tree.budget.metrics.is_compaction_postponed.load(Ordering::Relaxed);

    tree.compact(0).unwrap();
    assert!(is_postponed());
    assert_eq!(files_bytes(directory.path()), before);
    assert!(disk.least_free_bytes.load(Ordering::Relaxed) > RESERVE_BYTES);

    disk.leave_free(directory.path(), 50 * MIB);
    tree.compact(0).unwrap();
    assert!(!is_postponed());
    assert_eq!(tree.uncompacted_runs(), 0);
    assert_eq!(count(&tree).unwrap(), 240);
}

#[test]
fn a_flush_is_refused_before_the_manifest_overflows() {
    let directory = tempfile::tempdir().unwrap();
    let tree = open(directory.path()).unwrap();
    (0..UNCOMPACTED_RUNS_MAX).for_each(|_| write(&tree, 0..1));
    assert_eq!(tree.flush().unwrap_err().kind(), io::ErrorKind::StorageFull);
    drop(tree);
    let tree = open(directory.path()).unwrap();
    tree.compact(0).unwrap();
    write(&tree, 1..2);
    assert_eq!(count(&tree).unwrap(), 2);
}

fn assert_names_damaged_file(error: &io::Error, path: &Path) {
    assert_eq!(error.kind(), io::ErrorKind::InvalidData, "{error}");
    assert!(error.to_string().contains(path.to_str().unwrap()), "{path:?}: {error}");
}

fn scrub(tree: &LsmTree) -> io::Result<u64> {
    tree.tables().into_iter().map(|table| tree.verify_table(table)).sum()
}

/// Writes one table, and returns the paths of `current`, the manifest and the table.
fn write_files(directory: &Path, values: u32) -> Vec<PathBuf> {
    write(&open(directory).unwrap(), 0..values);
    let files = files_below(directory);
    assert_eq!(files.len(), 3, "{files:?}");
    files
}

#[test]
fn every_damaged_file_is_named_and_its_readable_blocks_are_salvaged() {
    let directory = tempfile::tempdir().unwrap();
    for path in write_files(directory.path(), 9) {
        for damage in FileDamage::ALL {
            let original = damage.apply(&path);
            assert_names_damaged_file(
                &open(directory.path()).and_then(|tree| count(&tree)).unwrap_err(),
                &path,
            );
            assert_names_damaged_file(
                &open(directory.path()).and_then(|tree| scrub(&tree)).unwrap_err(),
                &path,
            );

            let target = tempfile::tempdir().unwrap();
            let copy = open(target.path()).unwrap();
            assert!(!copy_readable(directory.path(), &copy).unwrap());
            let expected = match damage {
                _ if !path.ends_with("tables/0") => 9,
                FileDamage::BitFlipped => 8,
                FileDamage::Truncated => 4,
                FileDamage::Emptied | FileDamage::Deleted => 0,
            };
            assert_eq!(count(&copy).unwrap(), expected, "{damage:?} {path:?}");
            fs::write(&path, original).unwrap();
        }
    }
    assert!(scrub(&open(directory.path()).unwrap()).unwrap() > 9 * 16 * 1024);
}

/// A flipped sequence offset in the manifest used to go unnoticed, and made old values hide newer ones.
#[test]
fn a_flipped_bit_in_any_byte_of_the_manifest_or_of_a_footer_is_damage() {
    let directory = tempfile::tempdir().unwrap();
    for path in write_files(directory.path(), 1).iter().filter(|path| !path.ends_with("current")) {
        let original = fs::read(path).unwrap();
        for at in original.len().saturating_sub(500)..original.len() {
            let mut flipped = original.clone();
            flipped[at] ^= 0x80;
            fs::write(path, flipped).unwrap();
            assert_names_damaged_file(
                &open(directory.path()).and_then(|tree| scrub(&tree)).unwrap_err(),
                path,
            );
        }
        fs::write(path, original).unwrap();
    }
}

/// A digest only logs a failed read, so the tree must remember the damage.
#[test]
fn damage_that_a_read_has_found_is_reported() {
    let directory = tempfile::tempdir().unwrap();
    let tree = open(directory.path()).unwrap();
    write(&tree, 0..9);
    let path = directory.path().join("tables/0");
    FileDamage::BitFlipped.apply(&path);
    tree.check().unwrap();
    assert_names_damaged_file(&tree.get(&key(4)).unwrap_err(), &path);
    assert_names_damaged_file(&tree.check().unwrap_err(), &path);
}

/// Flushes a few bytes at both ends of the key range, as each checkpoint does.
fn trickle(tree: &LsmTree, number: u32) {
    let keys = [vec![0], key(1_000_000 + number), vec![u8::MAX]];
    tree.write(keys.into_iter().map(|key| (key, Some(value(number).slice(..100)))).collect());
    tree.flush().unwrap();
}

/// Every fourth flush, however small, used to rewrite the whole backlog.
#[test]
fn small_flushes_do_not_rewrite_the_backlog() {
    let directory = tempfile::tempdir().unwrap();
    let tree = write_last_level(directory.path(), 3);
    let backlog = tree.tables();
    let mut written = BTreeMap::new();
    for number in 0..60 {
        trickle(&tree, number);
        tree.compact(0).unwrap();
        written.extend(
            tree.tree.current_version().iter_tables().map(|table| (table.id(), table.metadata.file_size)),
        );
        assert!(tree.uncompacted_runs() < 8);
    }
    written.retain(|table, _| !backlog.contains(table));
    assert!(written.values().sum::<u64>() < MIB / 4, "{written:?}");
    assert_eq!(count(&tree).unwrap(), 3 * VALUES_PER_MIB as usize + 60);
    assert_eq!(tree.get(&[0]).unwrap().unwrap(), value(59).slice(..100));
}

/// A compaction or a garbage collection that read a damaged block used to fail the storage of all partitions.
#[test]
fn a_damaged_block_stops_neither_writes_nor_other_reads() {
    let directory = tempfile::tempdir().unwrap();
    let tree = write_last_level(directory.path(), 2);
    let path = directory.path().join("tables/0");
    FileDamage::BitFlipped.apply(&path);
    tree.compact(100 * MIB).unwrap();
    assert_names_damaged_file(&tree.check().unwrap_err(), &path);
    let files = files_below(&directory.path().join("tables"));
    assert_eq!(files.len(), tree.tables().len(), "the abandoned output is deleted");

    let ranges = [(60, 70), (100, 110)].map(|(from, to)| (key(from).into(), key(to).into()));
    records::collect_garbage(&tree, &ranges).unwrap();
    assert_eq!(tree.get(&key(100)).unwrap(), None);
    for number in 0..20 {
        trickle(&tree, number);
        tree.compact(100 * MIB).unwrap();
        assert!(tree.uncompacted_runs() < 8);
    }
    assert_eq!(tree.get(&key(127)).unwrap().unwrap(), value(127));
    assert_names_damaged_file(&count(&tree).unwrap_err(), &path);
    let full = tree.errors.of_job(io::Error::from(io::ErrorKind::StorageFull).into());
    assert_eq!(full.kind(), io::ErrorKind::StorageFull, "a passing error does not become damage");
}

/// Each point read used to load the table's whole Bloom filter, which was too large for the cache.
#[cfg(target_os = "linux")]
#[test]
fn a_point_read_loads_only_a_part_of_the_filter() {
    let read_bytes = || -> u64 {
        let counters = fs::read_to_string("/proc/thread-self/io").unwrap();
        counters.lines().find_map(|line| line.strip_prefix("rchar: ")).unwrap().parse().unwrap()
    };
    let directory = tempfile::tempdir().unwrap();
    let tree = open(directory.path()).unwrap();
    // The filter takes ten bits for each key, or 125 kB.
    tree.write((0..100_000).map(|number| (key(2 * number), Some("small".into()))).collect());
    tree.flush().unwrap();
    tree.compact(0).unwrap();
    drop(tree);

    let before = read_bytes();
    let tree = open(directory.path()).unwrap();
    assert_eq!(tree.get(&key(100_000)).unwrap().unwrap(), "small");
    assert_eq!(tree.get(&key(150_001)).unwrap(), None);
    let bytes = read_bytes() - before;
    assert!(bytes < 64 * 1024, "{bytes}");
    // These keys include the last of a filter partition and the first of the next.
    assert!((0..4000).all(|number| tree.get(&key(2 * number)).unwrap().is_some()));
}

/// Stops a compaction whenever it measures the disk, until the test drops the sender that it receives.
struct PausingDisk {
    disk: Arc<TestDisk>,
    pauses: mpsc::Sender<mpsc::Sender<()>>,
}

impl DiskProbe for PausingDisk {
    fn measure(&self, path: &Path) -> io::Result<DiskSpace> {
        if thread::current().name() == Some("compaction") {
            let (resume, resumed) = mpsc::channel();
            self.pauses.send(resume).unwrap();
            resumed.recv().unwrap_err();
        }
        self.disk.measure(path)
    }
}

/// The free space at one moment of a compaction.
#[derive(Debug)]
struct SpaceSample {
    on_disk: u64,
    for_messages: u64,
    /// The space for the compaction, as `rookery doctor` derives it from the files.
    pending: u64,
}

/// Opens the tree and compacts it. Samples the space before that, and then until all tables are replaced.
fn sample_compaction(path: &Path, disk: &Arc<TestDisk>, removed_bytes: u64) -> (LsmTree, Vec<SpaceSample>) {
    let (pauses, paused) = mpsc::channel();
    let probe = Arc::new(PausingDisk { disk: disk.clone(), pauses });
    let tree =
        LsmTree::open(path, SpaceBudget::new(path, probe, RESERVE_BYTES, Arc::default()), CACHE_BYTES.get())
            .unwrap();
    tree.release_versions().unwrap();
    let sample = || SpaceSample {
        on_disk: disk.measure(path).unwrap().free_bytes,
        for_messages: tree.budget.space().unwrap().for_messages().free_bytes,
        pending: pending_compaction_bytes(path).unwrap(),
    };
    let tables = tree.tables();
    let mut samples = vec![sample()];
    thread::scope(|scope| {
        let compaction = scope.spawn(|| tree.compact(removed_bytes).unwrap());
        while !compaction.is_finished() {
            if let Ok(_resume) = paused.recv_timeout(Duration::from_millis(10))
                && tables.iter().any(|table| tree.tables().contains(table))
            {
                samples.push(sample());
            }
        }
    });
    (tree, samples)
}

fn assert_space_for_messages_is_steady(samples: &[SpaceSample]) {
    let before = &samples[0];
    assert!(samples.len() > 10);
    assert!(samples.iter().any(|it| it.on_disk + 6 * MIB < before.on_disk), "the data was on disk twice");
    assert!(samples.iter().all(|it| it.for_messages.abs_diff(before.for_messages) < MIB), "{samples:?}");
}

/// The output was counted both as reserved and as used, so a large compaction made the node refuse all messages.
#[test]
fn a_running_compaction_does_not_change_the_space_for_messages() {
    for compressible_bytes in [0, 32 * 1024] {
        let directory = tempfile::tempdir().unwrap();
        let tree = open(directory.path()).unwrap();
        let padded = |number| Bytes::from([value(number).to_vec(), vec![0; compressible_bytes]].concat());
        for run in 0..4 {
            let numbers = (run..8 * VALUES_PER_MIB).step_by(4);
            tree.write(numbers.map(|number| (key(number), Some(padded(number)))).collect());
            tree.flush().unwrap();
        }
        drop(tree);
        let (tree, samples) = sample_compaction(directory.path(), &TestDisk::new(200 * MIB), 0);
        assert_space_for_messages_is_steady(&samples);
        let matches_files = |it: &SpaceSample| it.for_messages.abs_diff(it.on_disk - it.pending) < MIB;
        assert!(samples.iter().all(matches_files), "{samples:?}");

        let space = || tree.budget.space().unwrap().for_messages().free_bytes;
        let after = space();
        write(&tree, 0..2 * VALUES_PER_MIB);
        assert!(after - space() >= 4 * MIB, "space is reserved for the next compaction");
    }
}

/// Writes one table into the last level, for which no space is reserved.
fn write_last_level(path: &Path, mebibytes: u32) -> LsmTree {
    let tree = open(path).unwrap();
    write(&tree, 0..mebibytes * VALUES_PER_MIB);
    tree.compact(0).unwrap();
    assert_eq!(tree.next_compaction_bytes(), 0);
    tree
}

#[test]
fn a_major_compaction_does_not_change_the_space_for_messages() {
    let directory = tempfile::tempdir().unwrap();
    drop(write_last_level(directory.path(), 8));
    let (_, samples) = sample_compaction(directory.path(), &TestDisk::new(200 * MIB), 8 * MIB);
    assert_space_for_messages_is_steady(&samples);
}

#[test]
fn the_output_of_a_rewritten_piece_counts_as_space_for_messages() {
    let directory = tempfile::tempdir().unwrap();
    let tree = write_last_level(directory.path(), 24);
    tree.write((0..8 * VALUES_PER_MIB).map(|number| (key(number), None)).collect());
    tree.flush().unwrap();
    drop(tree);
    // The live data takes more than half of the room, which rules out a major compaction.
    let (tree, samples) = sample_compaction(directory.path(), &TestDisk::new(52 * MIB), 24 * MIB);
    assert_eq!(count(&tree).unwrap(), 16 * VALUES_PER_MIB as usize);
    assert!(samples.iter().any(|it| it.for_messages > it.on_disk + 4 * MIB), "{samples:?}");
}

/// A compaction can hang at any point, so messages must fit beside its output.
#[test]
fn messages_get_no_space_from_the_reserve_during_a_compaction() {
    let directory = tempfile::tempdir().unwrap();
    drop(write_last_level(directory.path(), 8));
    let disk = TestDisk::new(32 * MIB);
    let (tree, samples) = sample_compaction(directory.path(), &disk, 8 * MIB);
    let full_bytes = tree.budget.reserve(disk.measure(directory.path()).unwrap()).queue_bytes;
    let least_left = samples.iter().map(|it| it.on_disk - (it.for_messages - full_bytes)).min();
    assert_eq!(least_left, Some(RESERVE_BYTES + tree.budget.checkpoint_bytes()));
}

/// Compressible messages were taken to occupy as much disk space as photos of the same length.
#[test]
fn a_key_range_is_measured_by_its_compressed_size() {
    let directory = tempfile::tempdir().unwrap();
    let tree = open(directory.path()).unwrap();
    let [first_text, end] = [2 * VALUES_PER_MIB, 4 * VALUES_PER_MIB];
    let text = Bytes::from(vec![b'x'; 16 * 1024]);
    tree.write((first_text..end).map(|number| (key(number), Some(text.clone()))).collect());
    // Two tables that overlap.
    write(&tree, (0..first_text).step_by(2));
    write(&tree, (1..first_text).step_by(2));
    let kibibytes = |from, to| tree.range_disk_bytes(&key(from), &key(to)).unwrap() / 1024;
    assert!((1000..1100).contains(&kibibytes(32, 32 + VALUES_PER_MIB)), "{}", kibibytes(32, 96));
    assert!((1..100).contains(&kibibytes(first_text, end)), "{}", kibibytes(first_text, end));
    assert_eq!([kibibytes(0, end), kibibytes(end, 2 * end)], [tree.disk_bytes() / 1024, 0]);
}

//! The log in segments, and the conversion to it.

use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use openraft::storage::{RaftLogStorage as _, RaftLogStorageExt as _};
use openraft::{EntryPayload, RaftLogReader as _};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::backend::{LogBackend, LogChanges, LogState, next_index};
use super::conversion::{self, Conversion};
use super::legacy::LegacyLog;
use super::segment_log::SegmentLog;
use super::{LogStore, open_files};
use crate::entries::raft::{Entry, LeaderId, LogId, Vote};
use crate::entries::record;
use crate::storage::segments::SegmentDirectory;
use crate::storage::segments::format::HEADER_BYTES;
use crate::storage::test_damage::{FileDamage, files_below};

fn log_id(term: u64, index: u64) -> LogId {
    LogId::new(LeaderId { term, node_id: 1 }, index)
}

fn entry(term: u64, index: u64) -> Entry {
    Entry { log_id: log_id(term, index), payload: EntryPayload::Blank }
}

fn append(term: u64, indices: Range<u64>) -> LogChanges {
    let entries = indices.map(|index| (index, record::encode_entry(&entry(term, index)).into())).collect();
    LogChanges { entries, vote: Some(Vote::new_committed(term, 1)), ..LogChanges::default() }
}

fn content(log: &dyn LogBackend) -> (LogState, Vec<Bytes>) {
    let state = log.state().unwrap();
    (state, log.records(next_index(state.purged), next_index(state.last), usize::MAX).unwrap())
}

fn convert(path: &Path, source: &LegacyLog) {
    let mut conversion = Conversion::begin(path).unwrap();
    while !conversion.step(source).unwrap() {}
    conversion.finish(path).unwrap();
}

/// A converted log with `count` entries.
fn converted(path: &Path, count: u64) -> Arc<dyn LogBackend> {
    let legacy = LegacyLog::open(path).unwrap();
    legacy.write(append(1, 0..count)).unwrap();
    convert(path, &legacy);
    drop(legacy);
    open_files(path, None).unwrap().backend
}

fn segments(path: &Path) -> Vec<PathBuf> {
    let mut files = files_below(path);
    files.retain(|file| file.extension().is_some_and(|extension| extension == "log"));
    files.sort();
    files
}

#[test]
fn both_formats_agree_after_random_changes_and_restarts() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("log");
    let reference = LegacyLog::open(&directory.path().join("reference")).unwrap();
    reference.write(append(1, 0..1)).unwrap();
    let mut log = converted(&path, 1);
    let mut random = StdRng::seed_from_u64(5);
    for term in 2..120 {
        let state = reference.state().unwrap();
        let (begin, end) = (next_index(state.purged), next_index(state.last));
        let (kind, index, count) =
            (random.random_range(0..10), random.random_range(begin..=end), random.random_range(1..80));
        let changes = || match kind {
            0 | 1 => LogChanges { truncated: Some(index..end), ..LogChanges::default() },
            2 => LogChanges {
                purged: Some((begin..end.min(index + 1), log_id(term, index))),
                ..LogChanges::default()
            },
            3 if count < 20 => {
                let purged = Some((0..0, log_id(term, index + count)));
                LogChanges { truncated: Some(begin..end), purged, ..LogChanges::default() }
            }
            _ => LogChanges { committed: state.last, ..append(term, end..end + count) },
        };
        reference.write(changes()).unwrap();
        log.write(changes()).unwrap();
        if random.random_ratio(1, 8) {
            drop(log);
            log = open_files(&path, None).unwrap().backend;
        }
        assert_eq!(content(&*log), content(&reference), "term {term}");
    }
}

#[test]
fn a_purge_deletes_segments_but_keeps_the_vote() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("log");
    let log = converted(&path, 1);
    for first in (1..2000).step_by(100) {
        log.write(LogChanges { vote: None, ..append(1, first..first + 100) }).unwrap();
    }
    assert!(segments(&path).len() > 4);
    log.write(LogChanges { purged: Some((0..2001, log_id(1, 2000))), ..LogChanges::default() }).unwrap();
    assert_eq!(files_below(&path).len(), 1, "no old segment or database file is left");
    let state = open_files(&path, None).unwrap().state;
    assert_eq!((state.vote, state.last), (Some(Vote::new_committed(1, 1)), Some(log_id(1, 2000))));
}

#[test]
fn a_torn_commit_is_dropped_as_a_whole() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("log");
    let log = converted(&path, 3);
    log.write(append(2, 3..4)).unwrap();
    let (active, expected) = (segments(&path).pop().unwrap(), content(&*log));
    let synced = fs::read(&active).unwrap();
    log.write(append(3, 4..7)).unwrap();
    let written = fs::read(&active).unwrap();
    for length in synced.len()..written.len() {
        fs::write(&active, [&synced, &written[synced.len()..length]].concat()).unwrap();
        assert_eq!(content(&*open_files(&path, None).unwrap().backend), expected, "{length} bytes");
    }
}

#[test]
fn a_damaged_segment_is_named() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("log");
    converted(&path, 400).write(append(2, 400..410)).unwrap();
    assert!(segments(&path).len() >= 3);
    for segment in segments(&path) {
        for damage in FileDamage::ALL {
            let original = damage.apply(&segment);
            let error = open_files(&path, None).err().unwrap().to_string();
            assert!(error.contains(segment.to_str().unwrap()), "{damage:?} {segment:?}: {error}");
            fs::write(&segment, original).unwrap();
        }
    }
    fs::remove_file(path.with_extension("mark")).unwrap();
    assert_eq!(open_files(&path, None).unwrap().state.last, Some(log_id(2, 409)));
}

#[test]
fn a_crash_at_any_step_of_a_conversion_loses_nothing() {
    for crash_after in 0.. {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("log");
        let legacy = LegacyLog::open(&path).unwrap();
        legacy.write(append(1, 0..160)).unwrap();
        let mut conversion = Conversion::begin(&path).unwrap();
        let mut is_complete = false;
        // The log keeps changing between the steps.
        for step in 0..crash_after {
            legacy.write(append(2 + step, 160 + step..161 + step)).unwrap();
            if step == 1 {
                legacy
                    .write(LogChanges { purged: Some((0..71, log_id(1, 70))), ..LogChanges::default() })
                    .unwrap();
            }
            is_complete = conversion.step(&legacy).unwrap();
        }
        let expected = content(&legacy);
        drop((legacy, conversion));
        let opened = open_files(&path, None).unwrap();
        assert_eq!((opened.is_segmented, content(&*opened.backend)), (false, expected.clone()));
        drop(opened);

        // Without its version file, the database counts as retired. That must not expose an unfinished copy.
        let version = fs::read(path.join("version")).unwrap();
        fs::remove_file(path.join("version")).unwrap();
        if is_complete {
            let opened = open_files(&path, None).unwrap();
            assert_eq!((opened.is_segmented, content(&*opened.backend)), (true, expected));
            assert_eq!(files_below(&path).len(), segments(&path).len());
            assert!(crash_after > 2, "the copy took several steps");
            return;
        }
        assert!(open_files(&path, None).is_err());
        fs::write(path.join("version"), version).unwrap();
        convert(&path, &LegacyLog::open(&path).unwrap());
        assert_eq!(content(&*open_files(&path, None).unwrap().backend), expected);
    }
}

#[tokio::test]
async fn a_running_log_is_segmented_only_when_allowed_and_survives_a_truncation() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("log");
    let mut log = LogStore::open_legacy(&path).unwrap();
    log.save_vote(&Vote::new(1, 1)).await.unwrap();
    log.blocking_append((0..400).map(|index| entry(1, index))).await.unwrap();
    log.blocking_append([entry(1, 400)]).await.unwrap();
    assert!(segments(&path).is_empty());

    log.allow_conversion(true);
    log.blocking_append([entry(1, 401)]).await.unwrap();
    log.truncate_after(Some(log_id(1, 9))).await.unwrap();
    let mut next = 10;
    while !conversion::is_segmented(&path).unwrap() {
        assert!(next < 1000, "the copy never catches up");
        log.blocking_append([entry(2, next)]).await.unwrap();
        next += 1;
    }
    log.blocking_append([entry(2, next)]).await.unwrap();
    log.close();
    assert_eq!(files_below(&path).len(), segments(&path).len());

    let mut log = LogStore::open_alone(&path).unwrap();
    let found: Vec<_> = log.try_get_log_entries(..).await.unwrap().iter().map(|entry| entry.log_id).collect();
    assert_eq!(
        found,
        (0..=next).map(|index| log_id(if index < 10 { 1 } else { 2 }, index)).collect::<Vec<_>>()
    );
    assert_eq!(log.vote(), Some(Vote::new(1, 1)));
    log.close();
}

/// A lone commit took two fsyncs: one for its entry, and one for the commit position 100 ms later.
#[tokio::test]
async fn a_lone_commit_takes_one_fsync_and_its_position_survives_a_crash() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("log");
    drop(converted(&path, 1));
    let syncs = Arc::new(AtomicU64::new(0));
    let counter = Arc::clone(&syncs);
    let observer = Arc::new(move |_time| {
        counter.fetch_add(1, Ordering::Relaxed);
    });
    let mut log = LogStore::open(&path, None, Arc::new(|_| true), observer).unwrap();
    let after_crash = || {
        let copy = tempfile::tempdir().unwrap();
        for segment in segments(&path) {
            fs::copy(&segment, copy.path().join(segment.file_name().unwrap())).unwrap();
        }
        let files = Arc::new(SegmentDirectory::new(copy.path().to_owned()));
        SegmentLog::open(files).unwrap().state().unwrap()
    };
    for index in 1..=3 {
        let position = Some(log_id(1, index));
        log.blocking_append([entry(1, index)]).await.unwrap();
        log.save_committed(position).await.unwrap();
        let written = async {
            while after_crash().committed != position {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), written).await.unwrap();
        assert_eq!((syncs.load(Ordering::Relaxed), after_crash().last), (index, position));
    }
    log.close();
}

#[test]
fn an_unsynced_commit_position_never_damages_the_log() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("log");
    let log = converted(&path, 1);
    // Enough for several segments. A position with a large term is longer than the record that overwrites it.
    for index in 1..200 {
        log.write(append(1, index..index + 1)).unwrap();
        log.write_unsynced(log_id(u64::MAX, index)).unwrap();
        log.write(LogChanges { committed: Some(log_id(1, index)), ..LogChanges::default() }).unwrap();
    }
    let expected = content(&*log);
    drop(log);
    assert!(segments(&path).len() > 2);
    assert_eq!(content(&*open_files(&path, None).unwrap().backend), expected);
}

/// A node that was killed while fjall created its files failed every later start with "File exists".
#[test]
fn only_a_log_that_was_never_completely_created_is_discarded() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("log");
    fs::create_dir_all(path.join("keyspaces")).unwrap();
    for name in ["lock", "0.jnl"] {
        fs::write(path.join(name), "").unwrap();
    }
    LogStore::prepare(&path, false).unwrap();
    let vote = Some(Vote::new(1, 1));
    LegacyLog::open(&path).unwrap().write(LogChanges { vote, ..LogChanges::default() }).unwrap();

    LogStore::prepare(&path, false).unwrap();
    assert_eq!(LegacyLog::open(&path).unwrap().state().unwrap().vote, vote);
}

/// A power cut can leave any part of the first write, and the mark is not synced with it.
#[test]
fn a_new_log_opens_after_a_power_cut_at_any_byte_of_its_first_write() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("log");
    let reopen = || {
        LogStore::prepare(&path, false).unwrap();
        open_files(&path, None).unwrap().backend
    };
    drop(reopen());
    let log = reopen();
    // A founder writes its first entry before its first vote.
    log.write(LogChanges { vote: None, ..append(1, 0..1) }).unwrap();
    let (segment, whole) = (segments(&path).pop().unwrap(), content(&*log));
    let mut written = fs::read(&segment).unwrap();
    // Until the fsync, the header claims no record.
    let length = HEADER_BYTES.to_le_bytes();
    written[8..24].copy_from_slice(&[length, xxhash_rust::xxh3::xxh3_64(&length).to_le_bytes()].concat());
    for kept in 0..=written.len() {
        for lost in [Vec::new(), vec![0; written.len() - kept]] {
            // The header lies in one sector.
            let kept = if kept < HEADER_BYTES as usize && !lost.is_empty() { 0 } else { kept };
            segments(&path).into_iter().for_each(|file| fs::remove_file(file).unwrap());
            fs::remove_file(path.with_extension("mark")).unwrap();
            let left = [&written[..kept], &lost].concat();
            fs::write(&segment, &left).unwrap();
            let log = reopen();
            let found = content(&*log);
            assert_eq!(
                found,
                if left == written { whole.clone() } else { Default::default() },
                "{kept} bytes"
            );
            log.write(append(2, next_index(found.0.last)..3)).unwrap();
            assert_eq!(content(&*reopen()), content(&*log), "{kept} bytes");
            assert_eq!(files_below(&path).len(), segments(&path).len(), "no database is created");
        }
    }
}

/// The identity file learns of the first vote only afterwards, and the node must not vote twice.
#[test]
fn a_new_log_keeps_its_first_vote_without_its_mark() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("log");
    open_files(&path, None).unwrap().backend.write(append(7, 0..1)).unwrap();
    fs::remove_file(path.with_extension("mark")).unwrap();
    LogStore::prepare(&path, false).unwrap();
    assert_eq!(open_files(&path, None).unwrap().state.vote, Some(Vote::new_committed(7, 1)));
}

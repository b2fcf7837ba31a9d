//! Tests of the journal check on intact, torn and damaged journals, and on journals from a newer engine version.

use std::assert_matches;

use openraft::EntryPayload;
use openraft::storage::RaftLogStorageExt;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use super::*;
use crate::entries::command::{CommandBatch, CommandGroup};
use crate::entries::raft::{Entry, LeaderId, LogId, LogPayload};
use crate::storage::log_store::LogStore;

/// A log with an entry for each command, one record each, and its journal.
async fn written_with(commands: impl IntoIterator<Item = Vec<u8>>) -> (tempfile::TempDir, PathBuf, PathBuf) {
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("log");
    let mut store = LogStore::open_legacy(&log).unwrap();
    for (index, command) in (0..).zip(commands) {
        store.blocking_append([entry(index, command)]).await.unwrap();
    }
    store.close();
    let journal = list(&log).unwrap().pop().unwrap().1;
    (dir, log, journal)
}

fn entry(index: u64, command: Vec<u8>) -> Entry {
    let group = CommandGroup {
        node_id: 1,
        incarnation: 1,
        first_sequence: index,
        commands: vec![command.into()],
        after_sequence: 0,
    };
    let payload =
        EntryPayload::Normal(LogPayload(Arc::new(CommandBatch { groups: vec![group], system: None })));
    Entry { log_id: LogId::new(LeaderId { term: 1, node_id: 1 }, index), payload }
}

/// `count` entries of about `bytes` bytes.
async fn written(count: usize, bytes: usize) -> (tempfile::TempDir, PathBuf, PathBuf) {
    let command = || (0..bytes).map(|_| rand::random()).collect();
    written_with(std::iter::repeat_with(command).take(count)).await
}

fn used_bytes(journal: &[u8]) -> usize {
    journal.iter().rposition(|byte| *byte != 0).unwrap() + 1
}

/// Where the last record begins.
fn last_record(journal: &[u8]) -> usize {
    let (mut begin, mut next) = (0, 0);
    while let Some(record) = read_record(&mut &journal[next..]).unwrap() {
        (begin, next) = (next, next + record.bytes as usize);
    }
    begin
}

fn last_index(log: &Path) -> Option<u64> {
    let store = LogStore::open_legacy(log).unwrap();
    let last = store.inner.state.lock().last;
    store.close();
    last.map(|id| id.index)
}

#[tokio::test]
async fn the_engine_writes_what_we_read() {
    let (_dir, log, journal) = written(20, 9_000).await;
    assert_eq!(inspect(&journal, &mut End::default()).unwrap(), JournalFinding::Whole { records: 20 });
    assert_eq!(last_index(&log), Some(19));
}

#[tokio::test]
async fn a_torn_last_record_is_cut_off_wherever_it_is_torn() {
    let (dir, log, journal) = written(5, 30_000).await;
    let whole = std::fs::read(&journal).unwrap();
    let used = used_bytes(&whole);
    let last_record = used - 30_000;
    let mark = dir.path().join("log.mark");
    for (start, end) in [(last_record, last_record + 4096), (used - 8_000, used - 4_000), (used - 10, used)] {
        let mut torn = whole.clone();
        torn[start..end].fill(0);
        std::fs::write(&journal, &torn).unwrap();
        let error = LogStore::open_legacy(&log).err().expect("the mark knows that the record was complete");
        assert_matches!(error, ClusterStartError::LogTruncated { expected: 4, found: 3, .. });
        // After a power loss the mark may be older.
        std::fs::write(&journal, &torn).unwrap();
        let kept = std::fs::read(&mark).unwrap();
        std::fs::remove_file(&mark).unwrap();
        assert_eq!(last_index(&log), Some(3), "torn at {start}..{end}");
        std::fs::write(&mark, kept).unwrap();
    }
}

#[tokio::test]
async fn garbage_behind_the_last_record_is_cut_off() {
    let (_dir, log, journal) = written(3, 100).await;
    let mut bytes = std::fs::read(&journal).unwrap();
    let used = used_bytes(&bytes);
    let begun = bytes[..60].to_vec();
    bytes[used..used + 60].copy_from_slice(&begun);
    std::fs::write(&journal, &bytes).unwrap();
    assert_eq!(last_index(&log), Some(2));
}

/// Overwrites a journal in place, without truncating it. `bytes` must be at least as long as the file.
fn replace(journal: &Path, bytes: &[u8]) {
    OpenOptions::new().write(true).open(journal).unwrap().write_all_at(bytes, 0).unwrap();
}

#[tokio::test]
async fn damage_before_good_records_is_refused_and_left_alone() {
    let (dir, log, journal) = written(6, 200).await;
    let mut whole = std::fs::read(&journal).unwrap();
    let used = used_bytes(&whole);
    whole.truncate(used);
    std::fs::write(&journal, &whole).unwrap();
    // First with `log.mark`, then without it.
    let mut refused = Vec::new();
    for _mark in 0..2 {
        refused.push(0);
        for position in (0..used * 4 / 6).step_by(5) {
            let mut damaged = whole.clone();
            damaged[position] ^= 1;
            replace(&journal, &damaged);
            match check(&log) {
                Err(ClusterStartError::Log { .. } | ClusterStartError::LogTruncated { .. }) => {
                    *refused.last_mut().unwrap() += 1;
                    assert!(std::fs::read(&journal).unwrap() == damaged, "byte {position}");
                }
                // Some damage is undetectable. The sequence number has no checksum, and may still increase. Without a
                // mark, a length that points past the end hides the following records.
                Ok(()) => {}
                Err(other) => panic!("byte {position}: unexpected {other}"),
            }
        }
        let _absent = std::fs::remove_file(dir.path().join("log.mark"));
    }
    let tried = (used * 4 / 6).div_ceil(5);
    assert!(refused[0] > tried * 9 / 10 && refused[1] > tried * 8 / 10, "{refused:?} of {tried}");
}

/// A record as the engine writes it.
fn record(sequence: u64, items: &[(&[u8], &[u8])]) -> Vec<u8> {
    let mut body = Vec::new();
    for (key, value) in items {
        body.extend([&[ITEM, 0, 0][..], &1_u64.to_le_bytes(), &(key.len() as u16).to_le_bytes()].concat());
        body.extend([(value.len() as u32).to_le_bytes(), (value.len() as u32).to_le_bytes()].concat());
        body.extend([*key, *value].concat());
    }
    let mut hasher = Xxh3::new();
    hasher.update(&body);
    let start = [&[START][..], &(items.len() as u32).to_le_bytes(), &sequence.to_le_bytes()].concat();
    [start, body, vec![END], hasher.digest().to_le_bytes().to_vec(), MAGIC.to_vec()].concat()
}

/// Regression test: a payload that looked like a journal record made a torn record pass for damage, so the node did not
/// start after a power loss.
#[tokio::test]
async fn a_torn_record_is_cut_off_whatever_clients_have_sent() {
    let item: &[(&[u8], &[u8])] = &[(&8_u64.to_be_bytes(), b"value")];
    assert!(read_record(&mut &record(7, item)[..]).unwrap().is_some(), "it looks like one");
    // A payload may also contain a copy of a real journal.
    let (_dir, _, journal) = written(9, 100).await;
    let sent_before = std::fs::read(&journal).unwrap();
    let mut message = vec![b'x'; 600];
    for sequence in [0, 1, 0x0707_0707_0707_0707, u64::MAX] {
        message.extend([record(sequence, &[]), record(sequence, item)].concat());
    }
    message.extend(&sent_before[..used_bytes(&sent_before)]);
    message.resize(message.len().next_multiple_of(512) + 3_000, b'x');

    let ordinary = std::iter::repeat_n(vec![b'x'; 50], 200);
    let (dir, log, journal) = written_with(ordinary.chain([message.clone()])).await;
    std::fs::remove_file(dir.path().join("log.mark")).unwrap();
    let mut whole = std::fs::read(&journal).unwrap();
    let used = used_bytes(&whole);
    whole.truncate(used + 1_000);
    std::fs::write(&journal, &whole).unwrap();
    let begin = last_record(&whole);
    for hole in (begin / 512..used.div_ceil(512)).map(|sector| sector * 512) {
        // Lose either one sector or all sectors from there on. Earlier records stay intact.
        for end in [hole + 512, whole.len()] {
            let mut torn = whole.clone();
            torn[hole.max(begin)..end].fill(0);
            replace(&journal, &torn);
            check(&log).unwrap_or_else(|error| panic!("{hole}..{end}: {error}"));
            let mut found = End::default();
            assert_matches!(inspect(&journal, &mut found).unwrap(), JournalFinding::Whole { .. });
            assert_eq!(found.entry, Some(199), "{hole}..{end}");
            if let Ok(cut) = std::fs::read(dir.path().join("log.cut")) {
                assert!(!cut.is_empty() && torn[begin..].starts_with(&cut), "it is kept");
                std::fs::remove_file(dir.path().join("log.cut")).unwrap();
            }
        }
    }
    assert_eq!(last_index(&log), Some(199));
}

#[tokio::test]
async fn records_of_a_newer_engine_are_not_truncated() {
    let (_dir, log, journal) = written(9, 100).await;
    let mut bytes = std::fs::read(&journal).unwrap();
    // The last two records have a kind of item that is not known here.
    let last = last_record(&bytes);
    let before = last_record(&bytes[..last]);
    for record in [before, last] {
        bytes[record + START_BYTES] = 5;
    }
    std::fs::write(&journal, &bytes).unwrap();
    let error = LogStore::open_legacy(&log).err().unwrap();
    assert_matches!(error, ClusterStartError::LogTruncated { expected: 8, .. });
    assert!(std::fs::read(&journal).unwrap() == bytes, "nothing was changed");
}

/// Compression is the engine's default, and the logs of earlier releases use it.
#[tokio::test]
async fn a_journal_with_compressed_values_is_read() {
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("log");
    let engine = fjall::Database::builder(&log).open().unwrap();
    let entries = engine.keyspace("log", Default::default).unwrap();
    for index in 0..3_u64 {
        let mut batch = engine.batch().durability(Some(fjall::PersistMode::SyncData));
        let value = crate::entries::record::encode_entry(&entry(index, vec![b'x'; 100_000]));
        batch.insert(&entries, index.to_be_bytes(), value);
        batch.commit().unwrap();
    }
    drop((entries, engine));
    let journal = list(&log).unwrap().pop().unwrap().1;
    assert!(used_bytes(&std::fs::read(journal).unwrap()) < 100_000, "it is compressed");
    assert_eq!(last_index(&log), Some(2));
}

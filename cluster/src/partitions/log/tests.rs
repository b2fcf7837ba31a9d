use std::io::ErrorKind;
use std::sync::Arc;

use futures::FutureExt as _;
use openraft::{EntryPayload, RaftLogReader as _};
use rookery_proto::rookery::cluster::v1::segment_record::Body;

use super::{ReadableLog, ReplicaLog, SharedLog, Written};
use crate::entries::convert;
use crate::entries::raft::{LeaderId, LogId, Vote};
use crate::partitions::environment::SegmentFiles as _;
use crate::partitions::raft::{self, ReplicaEntry};
use crate::partitions::simulation::MemoryDisk;
use crate::storage::segments::SMALL_WRITES_MIN;
use crate::storage::segments::format::HEADER_BYTES;

fn id(term: u64, index: u64) -> LogId {
    LogId::new(LeaderId { term, node_id: 1 }, index)
}

fn open(disk: &MemoryDisk, segment_bytes: u64) -> std::io::Result<SharedLog> {
    SharedLog::open(disk.open().0, segment_bytes)
}

fn attach(log: &SharedLog, replica: u64, applied: Option<LogId>) -> ReplicaLog {
    log.attach(replica, applied, Arc::new(|| {})).unwrap()
}

fn append(log: &SharedLog, replica: u64, log_id: LogId) {
    let entry = ReplicaEntry { log_id, payload: EntryPayload::Blank };
    let mut state = log.0.lock();
    let place = state.push(replica, Body::Entry(raft::entry_message(&entry)));
    state.replicas.entry(replica).or_default().push(entry, place);
}

fn sync(log: &SharedLog) -> std::io::Result<()> {
    log.take_work().unwrap().perform().map(Written::confirm)
}

fn ids(mut log: ReplicaLog) -> Vec<LogId> {
    log.try_get_log_entries(..).now_or_never().unwrap().unwrap().iter().map(|entry| entry.log_id).collect()
}

/// One segment with four entries that were confirmed.
fn written() -> (MemoryDisk, SharedLog) {
    let disk = MemoryDisk::default();
    let log = open(&disk, 1 << 20).unwrap();
    (0..4).for_each(|index| append(&log, 7, id(1, index)));
    sync(&log).unwrap();
    (disk, log)
}

#[test]
fn a_flipped_bit_or_a_cut_in_what_was_confirmed_is_damage() {
    for at in 0..written().0.bytes().0 {
        let flipped = written().0;
        let cut = written().0;
        flipped.tamper(1, |bytes| bytes[at] ^= 1 << (at % 8));
        assert_eq!(
            open(&flipped, 1 << 20).err().map(|it| it.kind()),
            Some(ErrorKind::InvalidData),
            "byte {at}"
        );
        cut.tamper(1, |bytes| bytes.truncate(at));
        assert_eq!(
            open(&cut, 1 << 20).err().map(|it| it.kind()),
            Some(ErrorKind::InvalidData),
            "cut at {at}"
        );
    }
}

#[test]
fn a_write_that_was_cut_at_any_byte_loses_only_itself() {
    // The fifth entry adds padding, so the torn write is tested both at the end of the file and within it.
    for (confirmed, chance) in (0..80).flat_map(|chance| [(4, chance), (5, chance)]) {
        let (disk, log) = written();
        if confirmed == 5 {
            log.0.lock().appender.small_writes = SMALL_WRITES_MIN;
            append(&log, 7, id(1, 4));
            sync(&log).unwrap();
        }
        (confirmed..confirmed + 2).for_each(|index| append(&log, 7, id(1, index)));
        disk.fail_after(Some(1));
        assert!(sync(&log).is_err(), "the sync fails");
        let disk = disk.crash(chance);
        let log = open(&disk, 1 << 20).unwrap();
        let found = ids(attach(&log, 7, None));
        assert!(
            found.len() as u64 >= confirmed
                && found.iter().zip(0..).all(|(found, index)| *found == id(1, index))
        );

        append(&log, 7, id(2, found.len() as u64));
        sync(&log).unwrap();
        assert_eq!(ids(attach(&open(&disk.crash(0), 1 << 20).unwrap(), 7, None)).len(), found.len() + 1);
    }
}

#[test]
fn small_writes_do_not_grow_the_file_and_leave_no_zeros_in_a_full_segment() {
    let disk = MemoryDisk::default();
    let log = open(&disk, 1000).unwrap();
    for index in 0..100 {
        append(&log, 7, id(1, index));
        sync(&log).unwrap();
        let last = disk.read(*disk.list().unwrap().last().unwrap(), 0, usize::MAX).unwrap();
        assert_eq!(last.len() >= 1000, index + 1 >= SMALL_WRITES_MIN, "write {index}");
        // On the second open, the formerly last segment is followed by a new one.
        let crashed = disk.crash(0);
        sync(&open(&crashed, 1000).unwrap()).unwrap();
        assert_eq!(ids(attach(&open(&crashed, 1000).unwrap(), 7, None)).len() as u64, index + 1);
    }
    assert!(disk.list().unwrap().len() > 2);
}

#[test]
fn unneeded_segments_are_deleted_and_votes_are_kept() {
    let disk = MemoryDisk::default();
    let log = open(&disk, 100).unwrap();
    let vote = Vote::new_committed(3, 8);
    log.0.lock().push(8, Body::Vote(convert::vote_message(&vote)));
    log.0.lock().replicas.entry(8).or_default().vote = Some(vote);
    (0..20).for_each(|index| append(&log, 7, id(1, index)));
    sync(&log).unwrap();
    log.0.lock().replicas.get_mut(&7).unwrap().purge(id(1, 14));
    log.drop_unneeded();
    sync(&log).unwrap();
    assert!(disk.list().unwrap()[0] > 1);

    let log = open(&disk.crash(0), 100).unwrap();
    assert_eq!(attach(&log, 8, None).vote(), Vote::new(3, 8), "no leadership is resumed");
    assert_eq!(ids(attach(&log, 7, Some(id(1, 16)))).last(), Some(&id(1, 19)));
    let log = open(&disk.crash(0), 100).unwrap();
    let gap = log.attach(7, Some(id(1, 2)), Arc::new(|| {}));
    assert_eq!(gap.err().map(|it| it.kind()), Some(ErrorKind::InvalidData), "the tree is older than the log");

    disk.remove(disk.list().unwrap()[1]).unwrap();
    assert_eq!(open(&disk, 100).err().map(|it| it.kind()), Some(ErrorKind::InvalidData));
}

#[test]
fn entries_that_a_snapshot_has_replaced_never_come_back() {
    let disk = written().0;
    let snapshot = id(2, 3);
    let log = open(&disk, 1 << 20).unwrap();
    assert_eq!(attach(&log, 7, Some(snapshot)).last(), Some(snapshot));
    append(&log, 7, id(2, 4));
    sync(&log).unwrap();
    assert_eq!(ids(attach(&open(&disk.crash(0), 1 << 20).unwrap(), 7, Some(snapshot))), [id(2, 4)]);
}

/// Twenty acknowledged entries in several segments.
fn several_segments() -> (MemoryDisk, SharedLog) {
    let disk = MemoryDisk::default();
    let log = open(&disk, 100).unwrap();
    (0..20).for_each(|index| append(&log, 7, id(1, index)));
    sync(&log).unwrap();
    (disk, log)
}

/// Without its first or last segment, the log used to look complete.
#[test]
fn a_deleted_or_zeroed_segment_is_named_at_any_position() {
    let damages: [fn(&MemoryDisk, u64); 2] = [
        |disk, segment| disk.remove(segment).unwrap(),
        |disk, segment| disk.tamper(segment, |it| it.fill(0)),
    ];
    for segment in several_segments().1.segments() {
        for damage in damages {
            let (disk, log) = several_segments();
            assert!(log.verify_segment(segment).unwrap() > 0);
            damage(&disk, segment);
            assert!(log.verify_segment(segment).is_err());
            let error = open(&disk, 100).err().unwrap();
            assert_eq!(error.kind(), ErrorKind::InvalidData);
            assert!(error.to_string().contains(&format!(" {segment}.log")), "{error}");
        }
    }
}

/// Release 0.3.0 adds and deletes segments without updating the mark.
#[test]
fn a_stale_missing_or_damaged_mark_is_replaced() {
    let stale = several_segments().0.read_mark().unwrap();
    for mark in [stale, Vec::new(), vec![0xff; 32]] {
        let (disk, log) = several_segments();
        log.rotate();
        log.0.lock().replicas.get_mut(&7).unwrap().purge(id(1, 14));
        log.drop_unneeded();
        sync(&log).unwrap();
        disk.write_mark(&mark, true).unwrap();
        sync(&open(&disk, 100).unwrap()).unwrap();
        disk.remove(disk.list().unwrap()[0]).unwrap();
        assert!(open(&disk, 100).is_err());
    }
}

#[test]
fn a_rotated_segment_contains_no_padding() {
    let (disk, log) = written();
    log.0.lock().appender.small_writes = SMALL_WRITES_MIN;
    append(&log, 7, id(1, 4));
    sync(&log).unwrap();
    log.rotate();
    sync(&log).unwrap();
    assert_eq!(disk.list().unwrap(), [1, 2]);
    assert_eq!(ids(attach(&open(&disk, 1 << 20).unwrap(), 7, None)).len(), 5);
}

#[test]
fn a_flipped_bit_costs_a_salvage_at_most_one_entry() {
    for at in 0..written().0.bytes().0 {
        let disk = written().0;
        disk.tamper(1, |bytes| bytes[at] ^= 1 << (at % 8));
        let readable = ReadableLog::scan(&disk).unwrap();
        let indices = readable.indices(7);
        assert!(indices.len() >= 3, "byte {at}");
        assert!(indices.iter().all(|index| readable.entry(7, *index).is_ok()));
        assert_eq!(readable.damage.len(), 1, "byte {at}");
    }
}

#[test]
fn only_a_deposed_leader_gets_an_empty_batch_for_replication() {
    let shared = written().1;
    let mut log = attach(&shared, 7, Some(id(1, 1)));
    shared.0.lock().replicas.get_mut(&7).unwrap().purge(id(1, 1));
    for (leader, expected) in [(7, None), (8, Some(0))] {
        shared.0.lock().replicas.get_mut(&7).unwrap().vote = Some(Vote::new_committed(2, leader));
        for start in [1, 4] {
            let read = log.limited_get_log_entries(start, 5).now_or_never().unwrap();
            assert_eq!(read.ok().map(|entries| entries.len()), expected);
        }
    }
}

/// A crash during the first write to a new segment left part of its header, and the intact log counted as damaged.
#[test]
fn a_torn_header_is_damage_only_in_a_segment_that_was_synced() {
    for length in 1..HEADER_BYTES as usize {
        let disk = MemoryDisk::default();
        let files = disk.open().0;
        let open = || SharedLog::open(disk.open().0, 4096);
        open().unwrap().take_work().unwrap().perform().unwrap().confirm();
        files.create(2).unwrap();
        files.write(2, 0, &files.read(1, 0, length).unwrap()).unwrap();
        assert!(open().is_ok(), "{length} bytes");
        assert_eq!(files.list().unwrap(), [1]);

        disk.tamper(1, |bytes| bytes.truncate(length));
        assert!(open().is_err(), "{length} bytes");
    }
}

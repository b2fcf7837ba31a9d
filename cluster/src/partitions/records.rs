//! The keys of the shared tree.
//!
//! | Key | Value |
//! | --- | --- |
//! | prefix, a state machine's key | the machine's value. Each copy of a machine has a new random prefix |
//! | 0, `r`, replica | the replica's `ReplicaRecord` |
//! | 0, `a`, replica | the record of an arriving snapshot; `applied` is set when the snapshot is complete |
//! | 0, `g`, from, to | `to`: the keys in `from..to` are garbage |
//! | 0, `u` | the bytes that were deleted but still take disk space |
//! | `u64::MAX`, replica | a backup of the replica's record, in another block. Only a salvage reads it |
//!
//! Numbers are eight bytes, big-endian.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::iter::Peekable;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message as _;
use rookery_proto::rookery::cluster::v1::{ReplicaRecord, TreeRecord};
use rookery_thresholds::Threshold;

use super::environment::{Scan, Tree, TreeSnapshot, TreeWrite, damaged, skip_damage};

/// The kind of a key that holds a replica's record.
pub(super) const REPLICA: u8 = b'r';
/// The kind of a key that holds the record of an arriving snapshot.
pub(super) const ARRIVING: u8 = b'a';
const GARBAGE: u8 = b'g';
const UNRECLAIMED: u8 = b'u';

/// The prefixes of state machines lie between these two.
const METADATA_PREFIX: u64 = 0;
const BACKUP_PREFIX: u64 = u64::MAX;

const PREFIX_BYTES: usize = 8;
/// Bytes of records in one piece of a snapshot or backup. Entries wait behind a piece, on the thread and on the stream.
const PIECE_BYTES: Threshold = Threshold::new(128 * 1024, 4096);
/// Keys that are removed in one write, and between two flushes.
const REMOVED_AT_ONCE: Threshold = Threshold::new(1024, 4);
const REMOVED_PER_FLUSH: Threshold = Threshold::new(256 * REMOVED_AT_ONCE.normal(), 256);

/// The records that one replica's state machine has saved in the tree.
#[derive(Clone)]
pub struct MachineRecords {
    tree: Arc<dyn Tree>,
    prefix: u64,
}

/// Changes of [`MachineRecords`], which take effect together.
#[derive(Debug, Default)]
pub struct RecordChanges {
    /// Keys to set or remove. A key may occur only once.
    pub writes: Vec<TreeWrite>,
    /// Half-open key ranges that are never read or written again. They are deleted in the background.
    pub garbage: Vec<(Vec<u8>, Vec<u8>)>,
}

impl MachineRecords {
    /// The records under this prefix.
    pub fn new(tree: Arc<dyn Tree>, prefix: u64) -> MachineRecords {
        MachineRecords { tree, prefix }
    }

    /// The value of a key.
    ///
    /// # Errors
    /// If disk I/O fails, or a table is damaged.
    pub fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        self.tree.get(&self.key(key))
    }

    /// Scans the key range `from..to`.
    pub fn scan(&self, from: &[u8], to: &[u8]) -> Scan {
        without_prefix(self.tree.scan(&self.key(from), &self.key(to)))
    }

    /// The records as they are now.
    pub fn snapshot(&self) -> TreeSnapshot {
        let (records, scan) = (self.clone(), self.tree.snapshot());
        Box::new(move |from, to| without_prefix(scan(&records.key(from), &records.key(to))))
    }

    /// Applies the changes atomically with `more`, whose keys get no prefix.
    pub fn change(&self, changes: RecordChanges, mut more: Vec<TreeWrite>) {
        more.extend(changes.writes.into_iter().map(|(key, value)| (self.key(&key), value)));
        more.extend(changes.garbage.iter().map(|(from, to)| garbage(&self.key(from), &self.key(to))));
        self.tree.write(more);
    }

    /// Flushes and compacts the whole tree. Blocks, so only a salvage may call it.
    ///
    /// # Errors
    /// If disk I/O fails.
    pub fn flush(&self) -> io::Result<()> {
        let garbage = list_garbage(&*self.tree)?;
        self.tree.flush()?;
        collect_garbage(&*self.tree, &garbage)
    }

    /// Scans all records except garbage, which the receiver of a snapshot would never delete.
    pub(super) fn all(&self) -> io::Result<Scan> {
        let (from, to) = bounds(self.prefix);
        // Read before the keys, because a garbage record is deleted after the keys in its range.
        let mut garbage: VecDeque<_> =
            garbage_between(&*self.tree, &own_key(GARBAGE, &[&from]), &own_key(GARBAGE, &[&to]))?.into();
        let is_kept = move |found: &io::Result<(Bytes, Bytes)>| {
            let Ok((key, _)) = found else { return true };
            while garbage.pop_front_if(|(_, to)| *to <= *key).is_some() {}
            garbage.front().is_none_or(|(from, _)| key < from)
        };
        Ok(without_prefix(Box::new(self.tree.scan(&from, &to).filter(is_kept))))
    }

    fn key(&self, key: &[u8]) -> Vec<u8> {
        [&self.prefix.to_be_bytes(), key].concat()
    }
}

fn without_prefix(scan: Scan) -> Scan {
    Box::new(scan.map(|found| found.map(|(key, value)| (key.slice(PREFIX_BYTES..), value))))
}

/// The next records of a copy that is sent in pieces, and whether they are the last.
pub(super) fn next_piece(scan: &mut Peekable<Scan>) -> io::Result<(Vec<TreeRecord>, bool)> {
    let mut records = Vec::new();
    let mut bytes = 0;
    while let Some(found) = scan.next_if(|_| bytes < PIECE_BYTES.get()) {
        let (key, value) = found?;
        bytes += key.len() + value.len();
        records.push(TreeRecord { key, value });
    }
    Ok((records, scan.peek().is_none()))
}

/// A prefix from a random number.
pub(super) fn new_prefix(random: u64) -> u64 {
    random.clamp(METADATA_PREFIX + 1, BACKUP_PREFIX - 1)
}

fn bounds(prefix: u64) -> ([u8; PREFIX_BYTES], [u8; PREFIX_BYTES]) {
    (prefix.to_be_bytes(), (prefix + 1).to_be_bytes())
}

/// The disk space of the keys with this prefix.
pub(super) fn disk_bytes(tree: &dyn Tree, prefix: u64) -> io::Result<u64> {
    let (from, to) = bounds(prefix);
    tree.range_disk_bytes(&from, &to)
}

pub(super) fn own_key(kind: u8, rest: &[&[u8]]) -> Vec<u8> {
    let mut key = METADATA_PREFIX.to_be_bytes().to_vec();
    key.push(kind);
    rest.iter().for_each(|part| key.extend_from_slice(part));
    key
}

/// Sets or removes a record of kind [`REPLICA`] or [`ARRIVING`].
pub(super) fn replica_record(kind: u8, replica: u64, record: Option<&ReplicaRecord>) -> TreeWrite {
    (own_key(kind, &[&replica.to_be_bytes()]), record.map(|record| record.encode_to_vec().into()))
}

/// All records of kind [`REPLICA`] or [`ARRIVING`], with their replicas.
pub(super) fn replica_records(tree: &dyn Tree, kind: u8) -> io::Result<Vec<(u64, ReplicaRecord)>> {
    tree.scan(&own_key(kind, &[]), &own_key(kind + 1, &[])).map(decode_replica_record).collect()
}

fn decode_replica_record(found: io::Result<(Bytes, Bytes)>) -> io::Result<(u64, ReplicaRecord)> {
    let (key, value) = found?;
    let replica = key.last_chunk().ok_or_else(|| damaged("the key of a replica is too short"))?;
    Ok((u64::from_be_bytes(*replica), ReplicaRecord::decode(value).map_err(damaged)?))
}

fn backup_key(replica: u64) -> Vec<u8> {
    [BACKUP_PREFIX.to_be_bytes(), replica.to_be_bytes()].concat()
}

fn backup_records(tree: &dyn Tree) -> io::Result<BTreeMap<u64, ReplicaRecord>> {
    tree.scan(&backup_key(0), &backup_key(u64::MAX)).map(decode_replica_record).collect()
}

/// Updates the backups. All replica records fit into one block, and without them no other key can be attributed.
pub(super) fn back_up_replica_records(tree: &dyn Tree) -> io::Result<()> {
    let mut backups = backup_records(tree)?;
    let mut writes = Vec::new();
    for (replica, record) in replica_records(tree, REPLICA)? {
        if backups.remove(&replica).as_ref() != Some(&record) {
            writes.push((backup_key(replica), Some(record.encode_to_vec().into())));
        }
    }
    writes.extend(backups.into_keys().map(|replica| (backup_key(replica), None)));
    tree.write(writes);
    Ok(())
}

/// Deletes all replica records and their backups from a salvaged tree, and returns the newest record of each replica.
pub(super) fn take_replica_records(tree: &dyn Tree) -> io::Result<BTreeMap<u64, ReplicaRecord>> {
    let applied_index = |record: &ReplicaRecord| record.applied.map(|applied| applied.index);
    let mut newest = backup_records(tree)?;
    let mut writes: Vec<_> = newest.keys().map(|replica| (backup_key(*replica), None)).collect();
    for kind in [ARRIVING, REPLICA] {
        for (replica, record) in replica_records(tree, kind)? {
            writes.push(replica_record(kind, replica, None));
            if record.applied.is_some()
                && applied_index(&record) >= newest.get(&replica).and_then(applied_index)
            {
                newest.insert(replica, record);
            }
        }
    }
    tree.write(writes);
    Ok(newest)
}

/// The prefixes under which state machines have keys.
pub(super) fn list_prefixes(tree: &dyn Tree) -> io::Result<BTreeSet<u64>> {
    let mut prefixes = BTreeSet::new();
    let mut from = METADATA_PREFIX + 1;
    while let Some((key, _)) =
        tree.scan(&from.to_be_bytes(), &BACKUP_PREFIX.to_be_bytes()).next().transpose()?
    {
        let prefix = u64::from_be_bytes(*key.first_chunk().ok_or_else(|| damaged("a key has no prefix"))?);
        prefixes.insert(prefix);
        from = prefix + 1;
    }
    Ok(prefixes)
}

/// Stores how many deleted bytes still take disk space.
pub(super) fn garbage_count(bytes: u64) -> TreeWrite {
    (own_key(UNRECLAIMED, &[]), Some(Bytes::copy_from_slice(&bytes.to_be_bytes())))
}

pub(super) fn read_garbage_count(tree: &dyn Tree) -> io::Result<u64> {
    let value = tree.get(&own_key(UNRECLAIMED, &[]))?.unwrap_or_default();
    Ok(value.first_chunk().copied().map_or(0, u64::from_be_bytes))
}

fn garbage(from: &[u8], to: &[u8]) -> TreeWrite {
    debug_assert!(from < to, "a garbage range is not empty");
    (own_key(GARBAGE, &[from, to]), Some(Bytes::copy_from_slice(to)))
}

/// Marks all keys with this prefix as garbage.
pub(super) fn discard(prefix: u64) -> TreeWrite {
    debug_assert_eq!(prefix, new_prefix(prefix), "only state machines are discarded");
    let (from, to) = bounds(prefix);
    garbage(&from, &to)
}

/// The ranges of keys that are garbage by now.
pub(super) fn list_garbage(tree: &dyn Tree) -> io::Result<Vec<(Bytes, Bytes)>> {
    garbage_between(tree, &own_key(GARBAGE, &[]), &own_key(GARBAGE + 1, &[]))
}

fn garbage_between(tree: &dyn Tree, from: &[u8], to: &[u8]) -> io::Result<Vec<(Bytes, Bytes)>> {
    let range = |(note, to): (Bytes, Bytes)| (note.slice(PREFIX_BYTES + 1..note.len() - to.len()), to);
    tree.scan(from, to).map(|found| found.map(range)).collect()
}

/// Deletes garbage and compacts. The ranges must have been listed before a completed flush. Otherwise a crash could
/// bring back a state machine that still needs them. A damaged range remains garbage from the damage on. Blocks.
pub(super) fn collect_garbage(tree: &dyn Tree, ranges: &[(Bytes, Bytes)]) -> io::Result<()> {
    let mut writes = Vec::new();
    let mut unflushed = 0;
    let mut removed_bytes = 0;
    for (from, to) in ranges {
        let note = std::iter::once(Ok((Bytes::from(garbage(from, to).0), Bytes::new())));
        for found in tree.scan(from, to).chain(note) {
            let Some((key, value)) = skip_damage(found.map(Some))? else { break };
            removed_bytes += (key.len() + value.len()) as u64;
            writes.push((key.to_vec(), None));
            if writes.len() == REMOVED_AT_ONCE.get() {
                tree.write(std::mem::take(&mut writes));
                unflushed += REMOVED_AT_ONCE.get();
            }
            if unflushed >= REMOVED_PER_FLUSH.get() {
                tree.flush()?;
                // Keeps the flushed tables from piling up.
                tree.compact(0)?;
                unflushed = 0;
            }
        }
    }
    tree.write(writes);
    tree.compact(removed_bytes)
}

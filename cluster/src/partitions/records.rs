//! The keys of the shared tree.
//!
//! | Key | Value |
//! | --- | --- |
//! | prefix, key of the machine | its value. Each copy of a machine has a new random prefix, which is never 0 |
//! | 0, `r`, replica | its `ReplicaRecord` |
//! | 0, `a`, replica | that of a snapshot that is arriving; `applied` is set when it is whole |
//! | 0, `g`, from, to | `to`: the keys between them are garbage |
//!
//! Numbers are eight bytes, big-endian.

use std::collections::VecDeque;
use std::io;
use std::iter::Peekable;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message as _;
use rookery_proto::rookery::cluster::v1::{ReplicaRecord, TreeRecord};

use super::environment::{Scan, Tree, TreeWrite, damaged};

/// The kind of a key that holds a replica's record.
pub(super) const REPLICA: u8 = b'r';
/// The kind of a key that holds the record of an arriving snapshot.
pub(super) const ARRIVING: u8 = b'a';
const GARBAGE: u8 = b'g';

const PREFIX_BYTES: usize = 8;
/// Bytes of records in one piece of a snapshot or backup. Entries wait behind a piece, on the thread and on the stream.
const PIECE_BYTES: usize = 128 * 1024;
/// Keys that are removed in one write, and between two flushes.
const REMOVED_AT_ONCE: usize = 1024;
const REMOVED_PER_FLUSH: usize = 256 * REMOVED_AT_ONCE;

/// What the machine of one replica has saved.
#[derive(Clone)]
pub struct MachineRecords {
    tree: Arc<dyn Tree>,
    prefix: u64,
}

/// Changes of [`MachineRecords`], which take effect together.
#[derive(Debug, Default)]
pub struct RecordChanges {
    /// Keys to set or remove; each once.
    pub writes: Vec<TreeWrite>,
    /// Keys from the first up to but without the second, which are never read or written again. They are removed later.
    pub garbage: Vec<(Vec<u8>, Vec<u8>)>,
}

impl MachineRecords {
    /// Those with this prefix.
    pub fn new(tree: Arc<dyn Tree>, prefix: u64) -> MachineRecords {
        MachineRecords { tree, prefix }
    }

    /// The value of a key.
    ///
    /// # Errors
    /// Those of the disk.
    pub fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        self.tree.get(&self.key(key))
    }

    /// The keys from `from` up to but without `to`.
    #[must_use]
    pub fn scan(&self, from: &[u8], to: &[u8]) -> Scan {
        without_prefix(self.tree.scan(&self.key(from), &self.key(to)))
    }

    /// Makes the changes, together with `more`, whose keys are those of the tree.
    pub fn change(&self, changes: RecordChanges, mut more: Vec<TreeWrite>) {
        more.extend(changes.writes.into_iter().map(|(key, value)| (self.key(&key), value)));
        more.extend(changes.garbage.iter().map(|(from, to)| garbage(&self.key(from), &self.key(to))));
        self.tree.write(more);
    }

    /// All records but garbage, which another node would never know to remove.
    pub(super) fn all(&self) -> io::Result<Scan> {
        let (from, to) = bounds(self.prefix);
        // First, because the note of a range is removed after its keys.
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
    let (mut records, mut bytes) = (Vec::new(), 0);
    while let Some(found) = scan.next_if(|_| bytes < PIECE_BYTES) {
        let (key, value) = found?;
        bytes += key.len() + value.len();
        records.push(TreeRecord { key, value });
    }
    Ok((records, scan.peek().is_none()))
}

/// A prefix from a random number.
pub(super) fn new_prefix(random: u64) -> u64 {
    random.clamp(1, u64::MAX - 1)
}

fn bounds(prefix: u64) -> ([u8; PREFIX_BYTES], [u8; PREFIX_BYTES]) {
    (prefix.to_be_bytes(), (prefix + 1).to_be_bytes())
}

fn own_key(kind: u8, rest: &[&[u8]]) -> Vec<u8> {
    let mut key = vec![0; PREFIX_BYTES];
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
    let read = |(key, value): (Bytes, Bytes)| {
        let replica = u64::from_be_bytes(key[PREFIX_BYTES + 1..].try_into().map_err(damaged)?);
        Ok((replica, ReplicaRecord::decode(value).map_err(damaged)?))
    };
    tree.scan(&own_key(kind, &[]), &own_key(kind + 1, &[])).map(|found| found.and_then(read)).collect()
}

fn garbage(from: &[u8], to: &[u8]) -> TreeWrite {
    (own_key(GARBAGE, &[from, to]), Some(Bytes::copy_from_slice(to)))
}

/// Makes garbage of all keys with a prefix.
pub(super) fn discard(prefix: u64) -> TreeWrite {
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

/// Removes garbage. It must have been listed before a flush that has ended, or a crash could bring back a machine that
/// still needs it. Blocks.
pub(super) fn collect_garbage(tree: &dyn Tree, ranges: &[(Bytes, Bytes)]) -> io::Result<()> {
    let (mut writes, mut unflushed, mut removed_bytes) = (Vec::new(), 0, 0);
    for (from, to) in ranges {
        let note = std::iter::once(Ok((Bytes::from(garbage(from, to).0), Bytes::new())));
        for found in tree.scan(from, to).chain(note) {
            let (key, value) = found?;
            removed_bytes += (key.len() + value.len()) as u64;
            writes.push((key.to_vec(), None));
            if writes.len() == REMOVED_AT_ONCE {
                tree.write(std::mem::take(&mut writes));
                unflushed += REMOVED_AT_ONCE;
            }
            if unflushed >= REMOVED_PER_FLUSH {
                tree.flush()?;
                unflushed = 0;
            }
        }
    }
    tree.write(writes);
    tree.compact(removed_bytes)
}

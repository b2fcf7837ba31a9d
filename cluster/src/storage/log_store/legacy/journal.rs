//! Checks the journals of the storage engine (fjall) before the engine opens them.
//!
//! After a power loss, any page of the last record may be missing. The engine fails to open if such a record looks
//! complete but has a wrong checksum. If a record's structure is broken, the engine silently truncates the journal
//! there, even if valid records follow. Neither behaviour suits a Raft log.
//!
//! A record is written only after the previous one is fsynced. An invalid record at the very end was therefore never
//! acknowledged, and is truncated. An invalid record followed by a valid one is damage, so opening fails and no file is
//! changed. Opening also fails if `log.mark` ([`mark`]) shows that truncation would lose entries: then the record was
//! acknowledged, or a newer engine version wrote it.
//!
//! The invalid record contains client payloads, which can imitate a valid record. The search for a following record
//! therefore skips the length that the invalid record declares, as far as that is readable. A candidate counts only if
//! it has items and a plausible sequence number, which clients cannot know.
//!
//! Journal format (all numbers little-endian): a record is a start marker (`01`, 32-bit item count, 64-bit sequence
//! number), the items, and an end marker (`03`, 64-bit XXH3 of the items' bytes, `FJL` `03`). An item is `02`, kind,
//! compression, 64-bit keyspace, 16-bit key length, 32-bit value length, 32-bit stored length, key, stored value; or
//! `04` and the 64-bit keyspace to clear. Trailing zeros are unused space. A test checks this against the engine.

use std::fs::{File, OpenOptions};
use std::io::{self, BufReader, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use xxhash_rust::xxh3::Xxh3;

use super::database::{self, JournalChange};
use super::mark;
use crate::interface::error::ClusterStartError;
use crate::storage::files::{io_error, read_array};

const START: u8 = 1;
const ITEM: u8 = 2;
const END: u8 = 3;
const CLEAR: u8 = 4;
const MAGIC: [u8; 4] = *b"FJL\x03";
const START_BYTES: usize = 13;
const END_BYTES: usize = 13;
/// Bytes of an item with its tag and without key and value.
const ITEM_BYTES: usize = 21;
const CLEAR_BYTES: usize = 9;
/// Length of the shortest record with one item.
const RECORD_BYTES_MIN: usize = START_BYTES + CLEAR_BYTES + END_BYTES;
/// The engine also uses up sequence numbers without writing a record, for example when it creates a keyspace.
const SEQUENCES_SKIPPED_MAX: u64 = 64;
/// Longer values are of no interest here; they are only hashed.
const VALUE_BYTES_MAX: u32 = 64;
const CHUNK: usize = 64 * 1024;
/// Maximum number of truncated bytes to save in `log.cut`.
const CUT_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Checks all journals of the log in `log` and cuts a torn record off the newest one.
pub(super) fn check(log: &Path) -> Result<(), ClusterStartError> {
    let journals = list(log).map_err(io_error("read", log))?;
    let mut end = End::default();
    for (position, (_, path)) in journals.iter().enumerate() {
        let found = inspect(path, &mut end).map_err(io_error("read", path))?;
        let newest = position + 1 == journals.len();
        match found {
            JournalFinding::Whole { .. } => {}
            JournalFinding::Broken { offset, followed: false, rest } if newest => {
                refuse_loss(log, &end)?;
                tracing::warn!(path = %path.display(), offset, "truncating an incomplete record at the end of the Raft log");
                keep(log, &rest);
                cut(path, offset).map_err(io_error("shorten", path))?;
            }
            JournalFinding::Broken { offset, .. } => {
                let reason = format!("journal {} is damaged at byte {offset}", path.display());
                return Err(ClusterStartError::Log { path: log.to_owned(), reason });
            }
        }
    }
    Ok(())
}

/// Where the log ends according to the good records.
#[derive(Debug, Default)]
struct End {
    /// Sequence of the last record.
    sequence: Option<u64>,
    /// The entry that was written last.
    entry: Option<u64>,
    /// The latest purge position.
    purged: Option<u64>,
}

/// Fails if truncation would remove entries that were durable according to `log.mark`. If the journals hold no entry,
/// the check is skipped; the mark is checked again once the log is open.
fn refuse_loss(log: &Path, end: &End) -> Result<(), ClusterStartError> {
    let (Some(entry), Some(next)) = (end.entry, mark::stated(log)) else { return Ok(()) };
    let found = entry.max(end.purged.unwrap_or(0));
    if next <= found + 1 {
        return Ok(());
    }
    Err(ClusterStartError::LogTruncated { path: log.to_owned(), expected: next - 1, found })
}

/// Saves the bytes that are cut off for manual recovery, replacing those saved before.
fn keep(log: &Path, rest: &[u8]) {
    let path = log.with_extension("cut");
    if let Err(error) = std::fs::write(&path, &rest[..rest.len().min(CUT_BYTES_MAX)]) {
        // A lack of space must not prevent the start.
        tracing::warn!(path = %path.display(), %error, "cannot save the bytes truncated from the Raft log");
    }
}

/// The result of inspecting one journal.
#[derive(Debug, PartialEq, Eq)]
enum JournalFinding {
    /// Good records and nothing else.
    Whole { records: u64 },
    /// Valid records up to `offset`, then the invalid bytes `rest`. `followed` is set if a valid record comes later.
    Broken { offset: u64, followed: bool, rest: Vec<u8> },
}

fn list(log: &Path) -> io::Result<Vec<(u64, PathBuf)>> {
    let entries = match std::fs::read_dir(log) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        other => other?,
    };
    let mut journals = Vec::new();
    for entry in entries {
        let path = entry?.path();
        let number = path.file_name().and_then(|name| name.to_str()?.strip_suffix(".jnl")?.parse().ok());
        journals.extend(number.map(|number: u64| (number, path)));
    }
    journals.sort();
    Ok(journals)
}

fn inspect(path: &Path, end: &mut End) -> io::Result<JournalFinding> {
    let mut source = BufReader::with_capacity(CHUNK, File::open(path)?);
    let (mut offset, mut records) = (0, 0);
    while let Some(record) = read_record(&mut source)? {
        if end.sequence.is_some_and(|before| record.sequence <= before) {
            return Ok(JournalFinding::Broken { offset, followed: true, rest: Vec::new() });
        }
        offset += record.bytes;
        records += 1;
        end.sequence = Some(record.sequence);
        for change in record.changes {
            match change {
                JournalChange::Entry(index) => end.entry = Some(index),
                JournalChange::Purged(index) => end.purged = Some(index),
            }
        }
    }
    let rest = rest(path, offset)?;
    if rest.is_empty() {
        return Ok(JournalFinding::Whole { records });
    }
    let followed = is_followed(&rest, end.sequence)?;
    Ok(JournalFinding::Broken { offset, followed, rest })
}

/// Whether a good record follows the bad one at the beginning of `rest`. `before` is the sequence of the last good one.
fn is_followed(rest: &[u8], before: Option<u64>) -> io::Result<bool> {
    let follows = |sequence: u64, before: Option<u64>, bytes: usize| {
        let records = (bytes / RECORD_BYTES_MIN) as u64;
        before.is_none_or(|before| {
            // A sequence that does not grow wraps around to a huge number.
            sequence.wrapping_sub(before.wrapping_add(1)) <= records + SEQUENCES_SKIPPED_MAX
        })
    };
    let (mut from, mut before) = (1, before);
    if let Some((_, sequence)) = start(rest).filter(|(_, sequence)| follows(*sequence, before, 0)) {
        (from, before) = (stated_bytes(rest), Some(sequence));
    }
    for place in from..rest.len() {
        let candidate = &rest[place..];
        let is_next = |(items, sequence)| items > 0 && follows(sequence, before, place);
        if start(candidate).is_some_and(is_next) && read_record(&mut &candidate[..])?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Count of items and sequence, if `bytes` begin like a record.
fn start(bytes: &[u8]) -> Option<(u32, u64)> {
    let start = bytes.get(..START_BYTES).filter(|start| start[0] == START)?;
    let (items, sequence) = start[1..].split_at(4);
    Some((u32::from_le_bytes(items.try_into().ok()?), u64::from_le_bytes(sequence.try_into().ok()?)))
}

/// The declared length of the record at the start of `rest`, as far as its item headers are readable.
fn stated_bytes(rest: &[u8]) -> usize {
    let items = start(rest).map_or(0, |(items, _)| items);
    let mut bytes = START_BYTES;
    for _ in 0..items {
        bytes += match rest.get(bytes) {
            Some(&CLEAR) => CLEAR_BYTES,
            Some(&ITEM) if rest.len() >= bytes + ITEM_BYTES => {
                ITEM_BYTES + Item::of(&rest[bytes + 1..]).body_bytes() as usize
            }
            _ => return bytes,
        };
    }
    bytes + END_BYTES
}

/// A good record.
struct JournalRecord {
    bytes: u64,
    sequence: u64,
    changes: Vec<JournalChange>,
}

/// Reads one record, or returns `None` if it is invalid or incomplete. Fails only on I/O errors.
fn read_record(source: &mut impl Read) -> io::Result<Option<JournalRecord>> {
    match try_read_record(source) {
        Ok(record) => Ok(record),
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(None),
        Err(error) => Err(error),
    }
}

fn try_read_record(source: &mut impl Read) -> io::Result<Option<JournalRecord>> {
    let Some((items, sequence)) = start(&read_array::<START_BYTES>(source)?) else { return Ok(None) };
    let mut hasher = Xxh3::new();
    let mut bytes = START_BYTES + END_BYTES;
    let mut changes = Vec::new();
    for _ in 0..items {
        match read_item(source, &mut hasher, &mut changes)? {
            Some(item_bytes) => bytes += item_bytes,
            None => return Ok(None),
        }
    }
    let end = read_array::<1>(source)? == [END];
    let checksum = u64::from_le_bytes(read_array(source)?);
    let good = end && checksum == hasher.digest() && read_array(source)? == MAGIC;
    Ok(good.then_some(JournalRecord { bytes: bytes as u64, sequence, changes }))
}

/// The lengths in an item's header.
struct Item {
    key_bytes: u16,
    stored_bytes: u32,
}

impl Item {
    /// `header` begins after the tag.
    fn of(header: &[u8]) -> Item {
        let key_bytes = u16::from_le_bytes([header[10], header[11]]);
        let stored_bytes = u32::from_le_bytes([header[16], header[17], header[18], header[19]]);
        Item { key_bytes, stored_bytes }
    }

    fn body_bytes(&self) -> u64 {
        u64::from(self.key_bytes) + u64::from(self.stored_bytes)
    }
}

fn read_item(
    source: &mut impl Read,
    hasher: &mut Xxh3,
    changes: &mut Vec<JournalChange>,
) -> io::Result<Option<usize>> {
    let tag = read_array::<1>(source)?;
    hasher.update(&tag);
    match tag[0] {
        CLEAR => {
            hasher.update(&read_array::<8>(source)?);
            Ok(Some(CLEAR_BYTES))
        }
        ITEM => {
            let header: [u8; ITEM_BYTES - 1] = read_array(source)?;
            hasher.update(&header);
            let item = Item::of(&header);
            let mut key = vec![0; usize::from(item.key_bytes)];
            source.read_exact(&mut key)?;
            hasher.update(&key);
            let mut value = Vec::new();
            if item.stored_bytes <= VALUE_BYTES_MAX {
                value.resize(item.stored_bytes as usize, 0);
                source.read_exact(&mut value)?;
                hasher.update(&value);
            } else {
                hash_exactly(source, u64::from(item.stored_bytes), hasher)?;
            }
            let is_removal = header[0] != 0;
            changes.extend(database::change(&key, &value).filter(|_| !is_removal));
            Ok(Some(ITEM_BYTES + item.body_bytes() as usize))
        }
        _ => Ok(None),
    }
}

/// Hashes in pieces, so that a damaged length cannot make us allocate.
fn hash_exactly(source: &mut impl Read, bytes: u64, hasher: &mut Xxh3) -> io::Result<()> {
    let mut left = bytes;
    let mut chunk = [0; 4096];
    while left > 0 {
        let piece = left.min(chunk.len() as u64) as usize;
        source.read_exact(&mut chunk[..piece])?;
        hasher.update(&chunk[..piece]);
        left -= piece as u64;
    }
    Ok(())
}

/// The bytes after `offset`, without the trailing zeros.
fn rest(path: &Path, offset: u64) -> io::Result<Vec<u8>> {
    let mut file = File::open(path)?;
    let mut rest = Vec::new();
    let mut position = offset;
    let mut chunk = vec![0; CHUNK];
    // Unused space is a hole in the file; if the file system reports holes, they need not be read.
    while let Ok(data) = rustix::fs::seek(&file, rustix::fs::SeekFrom::Data(position)) {
        file.seek(SeekFrom::Start(data))?;
        let count = file.read(&mut chunk)?;
        if count == 0 {
            break;
        }
        if chunk[..count].iter().any(|byte| *byte != 0) {
            rest.resize((data - offset) as usize, 0);
            rest.extend_from_slice(&chunk[..count]);
        }
        position = data + count as u64;
    }
    let used = rest.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
    rest.truncate(used);
    Ok(rest)
}

fn cut(path: &Path, offset: u64) -> io::Result<()> {
    let file = OpenOptions::new().write(true).open(path)?;
    file.set_len(offset)?;
    file.sync_all()
}

#[cfg(test)]
mod tests;

//! The fjall database that holds the log: keys, values, limits.
//!
//! Keyspace `log`: 8-byte big-endian index → entry record. Keyspace `meta`: `vote`, `committed`, `purged` → record.
//! Both share one journal, so one sync covers both.

use std::io;
use std::path::Path;

use bytes::Bytes;
use fjall::config::CompressionPolicy;
use fjall::{CompressionType, Keyspace, KeyspaceCreateOptions, PersistMode};

use crate::entries::raft::{LogId, Vote};
use crate::entries::record::{self, LogIdRecord, VoteRecord};
use crate::storage::log_store::backend::{LogChanges, LogError, LogState, decode_entry, next_index};

/// Blocks cached for reading. Reads nearly always hit the tail in memory, so this stays small.
const CACHE_BYTES: u64 = 2 * 1024 * 1024;
/// Entries held in memory before they move from the journal into a table.
const LOG_MEMTABLE_BYTES: u64 = 8 * 1024 * 1024;
const META_MEMTABLE_BYTES: u64 = 1024 * 1024;
/// Total journal size at which fjall forces a flush to tables. This is the lowest value that fjall allows.
const JOURNAL_BYTES_MAX: u64 = 64 * 1024 * 1024;
/// One thread to flush and one to compact. With a single thread, a burst of commits during compaction can fill fjall's
/// work queue with rotation requests, and the thread then deadlocks on its own queue.
const WORKER_THREADS: usize = 2;
const OPEN_FILES_MAX: usize = 64;
/// Bytes per write when the log is copied.
const COPY_BYTES: usize = 1024 * 1024;

const VOTE: &str = "vote";
const COMMITTED: &str = "committed";
const PURGED: &str = "purged";

/// The open database.
pub(super) struct Database {
    database: fjall::Database,
    log: Keyspace,
    meta: Keyspace,
}

/// A failed write.
pub(super) struct WriteFailure {
    pub(super) error: LogError,
    /// Whether the journal may hold bytes that can be read but are not on disk. After a failed fsync the kernel marks
    /// the pages as clean, so a later fsync succeeds without writing them.
    pub(super) leaves_journal_in_doubt: bool,
}

impl From<fjall::Error> for LogError {
    fn from(error: fjall::Error) -> LogError {
        LogError::Io(match error {
            fjall::Error::Io(error) => error,
            fjall::Error::Poisoned => {
                io::Error::other("an earlier write in the background failed (see the log for its reason)")
            }
            other => io::Error::other(other),
        })
    }
}

/// The effect of one journal item on the log. [`super::journal`] uses it to find the end of the log.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum JournalChange {
    /// The entry with this index was written.
    Entry(u64),
    /// The beginning of the log was removed up to this index.
    Purged(u64),
}

/// Decodes a journal item. `None` if it neither writes an entry nor moves the purge position.
pub(super) fn change(key: &[u8], value: &[u8]) -> Option<JournalChange> {
    if let Ok(index) = key.try_into() {
        return Some(JournalChange::Entry(u64::from_be_bytes(index)));
    }
    let is_purged = key == PURGED.as_bytes();
    let purged = is_purged.then(|| record::decode::<LogIdRecord>(Bytes::copy_from_slice(value)).ok())??;
    Some(JournalChange::Purged(purged.index))
}

impl Database {
    /// Opens or creates the database in `path`.
    pub(super) fn open(path: &Path) -> Result<Database, LogError> {
        let database = fjall::Database::builder(path)
            .cache_size(CACHE_BYTES)
            .max_journaling_size(JOURNAL_BYTES_MAX)
            .worker_threads(WORKER_THREADS)
            .max_cached_files(Some(OPEN_FILES_MAX))
            // When fjall opens a journal, it recompresses each value to verify it, so it might reject values from
            // another version of the compressor. Existing journals with compressed values remain readable.
            .journal_compression(CompressionType::None)
            .open()?;
        // By default only deep levels are compressed, and entries are usually purged before they get there. Compression
        // costs less CPU than the kernel would spend on the extra pages.
        let options = |bytes| {
            move || {
                KeyspaceCreateOptions::default()
                    .max_memtable_size(bytes)
                    .data_block_compression_policy(CompressionPolicy::all(CompressionType::Lz4))
            }
        };
        let log = database.keyspace("log", options(LOG_MEMTABLE_BYTES))?;
        let meta = database.keyspace("meta", options(META_MEMTABLE_BYTES))?;
        // fjall does not sync the directory in which it creates a keyspace.
        std::fs::File::open(path.join("keyspaces"))?.sync_all()?;
        Ok(Database { database, log, meta })
    }

    pub(super) fn state(&self) -> Result<LogState, LogError> {
        let vote = self.meta_record::<VoteRecord>(VOTE)?.map(Vote::from);
        let committed = self.meta_record::<LogIdRecord>(COMMITTED)?.map(LogId::from);
        let purged = self.meta_record::<LogIdRecord>(PURGED)?.map(LogId::from);
        let first = position(self.log.first_key_value())?.map(|id| id.index);
        let last = position(self.log.last_key_value())?.or(purged);
        match first {
            Some(found) if found != next_index(purged) => Err(LogError::Hole { index: next_index(purged) }),
            _ => Ok(LogState { vote, committed, purged, first, last }),
        }
    }

    fn meta_record<M: prost::Message + Default>(&self, key: &'static str) -> Result<Option<M>, LogError> {
        let Some(value) = self.meta.get(key)? else { return Ok(None) };
        let bytes = Bytes::copy_from_slice(&value);
        record::decode(bytes).map(Some).map_err(|source| LogError::Meta { key, source })
    }

    /// The encoded entries of `start..end`, without gaps, up to `bytes_max` but at least one.
    pub(super) fn records(&self, start: u64, end: u64, bytes_max: usize) -> Result<Vec<Bytes>, LogError> {
        let mut records = Vec::new();
        let mut bytes = 0;
        for (index, guard) in (start..).zip(self.log.range(start.to_be_bytes()..end.to_be_bytes())) {
            let (key, value) = guard.into_inner()?;
            if *key != index.to_be_bytes() {
                return Err(LogError::Hole { index });
            }
            bytes += value.len();
            if bytes > bytes_max && !records.is_empty() {
                return Ok(records);
            }
            records.push(Bytes::copy_from_slice(&value));
        }
        let next = start + records.len() as u64;
        if next < end { Err(LogError::Hole { index: next }) } else { Ok(records) }
    }

    /// Copies everything into a new database in `path` and syncs it.
    pub(super) fn copy_to(&self, path: &Path) -> Result<(), LogError> {
        let copy = Database::open(path)?;
        for (from, to) in [(&self.log, &copy.log), (&self.meta, &copy.meta)] {
            let mut batch = copy.database.batch();
            let mut bytes = 0;
            for guard in from.iter() {
                let (key, value) = guard.into_inner()?;
                bytes += value.len();
                batch.insert(to, key, value);
                if bytes > COPY_BYTES {
                    std::mem::replace(&mut batch, copy.database.batch()).commit()?;
                    bytes = 0;
                }
            }
            batch.commit()?;
        }
        Ok(copy.database.persist(PersistMode::SyncAll)?)
    }

    /// Writes and fsyncs the changes. Every write is fsynced, because [`super::journal`] assumes that a record is
    /// written only after the previous one is durable.
    pub(super) fn write(&self, changes: LogChanges) -> Result<(), WriteFailure> {
        let mut batch = self.database.batch().durability(Some(PersistMode::Buffer));
        let (purged_entries, purged) = changes.purged.unzip();
        for index in changes.truncated.into_iter().chain(purged_entries).flatten() {
            batch.remove(&self.log, index.to_be_bytes());
        }
        for (index, record) in changes.entries {
            batch.insert(&self.log, index.to_be_bytes(), &record[..]);
        }
        if let Some(vote) = changes.vote {
            batch.insert(&self.meta, VOTE, record::encode(&VoteRecord::from(&vote)));
        }
        for (key, position) in [(COMMITTED, changes.committed), (PURGED, purged)] {
            if let Some(position) = position {
                batch.insert(&self.meta, key, record::encode(&LogIdRecord::from(&position)));
            }
        }
        // A write that fails loses nothing that was acknowledged. The fsync is separate, because it can report a full
        // disk too.
        batch.commit().map_err(|error| {
            let is_harmless = match &error {
                fjall::Error::Io(error) => error.kind() == io::ErrorKind::StorageFull,
                other => matches!(other, fjall::Error::Poisoned),
            };
            WriteFailure { error: error.into(), leaves_journal_in_doubt: !is_harmless }
        })?;
        let synced = self.database.persist(PersistMode::SyncData);
        synced.map_err(|error| WriteFailure { error: error.into(), leaves_journal_in_doubt: true })
    }
}

fn position(guard: Option<fjall::Guard>) -> Result<Option<LogId>, LogError> {
    let Some(guard) = guard else { return Ok(None) };
    let (key, value) = guard.into_inner()?;
    let index = key[..].try_into().map(u64::from_be_bytes).unwrap_or_default();
    Ok(Some(decode_entry(index, Bytes::copy_from_slice(&value))?.log_id))
}

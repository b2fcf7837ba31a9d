//! The connection log: connection events on this node, which users query by registry, device or broker. Stored in a
//! [`RecordLog`].

use std::borrow::Cow;
use std::hash::{DefaultHasher, Hasher as _};
use std::io;
use std::path::Path;

use memchr::memmem::Finder;
use serde::{Deserialize, Serialize};

use super::log_blocks::{BlockSummary, lines_with};
use super::record_log::RecordLog;

/// The severity of an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Level {
    /// A normal event.
    Info,
    /// A request was rejected, or a connection closed abnormally.
    Warn,
    /// A client was disconnected for a forbidden action.
    Error,
}

/// One event.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConnectionRecord {
    /// The time of the event, in nanoseconds since 1970.
    #[serde(rename = "t")]
    pub at_ns: u64,
    #[serde(rename = "l")]
    pub level: Level,
    /// ID of the registry, device or broker.
    #[serde(rename = "e")]
    pub entity: String,
    /// The entity's folder at that time; empty if the entity was already deleted. Releases before 0.4.0 wrote none.
    #[serde(rename = "f", default, skip_serializing_if = "Option::is_none")]
    pub folder: Option<String>,
    /// The human-readable text.
    #[serde(rename = "m")]
    pub message: String,
    /// A stable, machine-readable code. Empty for events without one, and in records from earlier releases.
    #[serde(rename = "c", default, skip_serializing_if = "str::is_empty")]
    pub code: Cow<'static, str>,
    /// The subject of the event, such as a topic.
    #[serde(rename = "s", default, skip_serializing_if = "String::is_empty")]
    pub subject: String,
}

/// Selects the records of one folder. An ID can be reused in another folder after its entity is deleted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FolderFilter {
    pub folder: String,
    /// When an entity with the ID was last deleted, or 0. Records without a folder are selected only after this time.
    pub deleted_at_ns: u64,
}

impl FolderFilter {
    fn selects(&self, record: &ConnectionRecord) -> bool {
        record.folder.as_ref().map_or(record.at_ns > self.deleted_at_ns, |folder| *folder == self.folder)
    }
}

/// Which records to read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Query {
    /// The ID of the registry, device or broker.
    pub entity: String,
    /// `None` selects all folders.
    pub folder: Option<FolderFilter>,
    /// The inclusive start time, in nanoseconds since 1970.
    pub since_ns: u64,
    /// The exclusive end time, if any.
    pub until_ns: Option<u64>,
    /// An empty list selects all levels.
    pub levels: Vec<Level>,
    /// Maximum number of records: the newest are kept.
    pub limit: usize,
}

/// A Bloom filter of the entities in a block. With 800 entities, it wrongly admits 3% of all others.
#[derive(Debug, Clone)]
pub struct EntityFilter([u8; 1024]);

impl Default for EntityFilter {
    fn default() -> Self {
        Self([0; 1024])
    }
}

impl EntityFilter {
    /// The byte positions and masks for the entity of a line, or of a part of one.
    fn bits_of(line: &[u8]) -> Option<[(usize, u8); 2]> {
        const KEY: &[u8] = br#""e":""#;
        let rest = &line[line.windows(KEY.len()).position(|window| window == KEY)? + KEY.len()..];
        let mut hasher = DefaultHasher::new();
        hasher.write(&rest[..memchr::memchr(b'"', rest)?]);
        let hash = hasher.finish();
        Some([hash, hash >> 32].map(|bits| ((bits >> 3) as usize % size_of::<Self>(), 1_u8 << (bits & 7))))
    }

    fn may_have(&self, bits: Option<[(usize, u8); 2]>) -> bool {
        bits.into_iter().flatten().all(|(position, mask)| self.0[position] & mask != 0)
    }
}

impl BlockSummary for EntityFilter {
    fn add(&mut self, line: &[u8]) {
        for (position, mask) in Self::bits_of(line).into_iter().flatten() {
            self.0[position] |= mask;
        }
    }
}

/// How a line names an entity.
fn entity_field(entity: &str) -> String {
    format!("\"e\":{}", serde_json::Value::from(entity))
}

/// The log of a node; clones write to the same log.
pub type ConnectionLog = RecordLog<ConnectionRecord, EntityFilter>;

impl ConnectionLog {
    /// Opens and continues the log in a directory.
    ///
    /// # Errors
    /// If the directory or the writer thread cannot be created.
    pub fn open(directory: &Path) -> io::Result<Self> {
        Self::open_named(directory, "connection log", None)
    }

    /// The records that a query asks for, oldest first. Blocks on disk.
    ///
    /// # Errors
    /// If the files cannot be read.
    pub fn read(&self, query: &Query) -> io::Result<Vec<ConnectionRecord>> {
        self.find(&query.entity, query.limit, &entity_field(&query.entity), |record| {
            query.folder.as_ref().is_none_or(|filter| filter.selects(record))
                && record.at_ns >= query.since_ns
                && query.until_ns.is_none_or(|until| record.at_ns < until)
                && (query.levels.is_empty() || query.levels.contains(&record.level))
        })
    }

    /// The newest record of an entity whose message ends with `suffix`. Blocks, like [`Self::read`].
    ///
    /// # Errors
    /// If the files cannot be read.
    pub fn last_ending_with(&self, entity: &str, suffix: &str) -> io::Result<Option<ConnectionRecord>> {
        let encoded = serde_json::Value::from(suffix).to_string();
        // The opening quote belongs to the start of the message.
        let part = &encoded[1..];
        Ok(self.find(entity, 1, part, |record| record.message.ends_with(suffix))?.pop())
    }

    /// The newest `limit` matching records of an entity, oldest first. Only lines that contain `part` are parsed,
    /// because parsing is much slower than a substring search.
    fn find(
        &self,
        entity: &str,
        limit: usize,
        part: &str,
        fits: impl Fn(&ConnectionRecord) -> bool,
    ) -> io::Result<Vec<ConnectionRecord>> {
        let (bits, part) = (EntityFilter::bits_of(entity_field(entity).as_bytes()), Finder::new(part));
        let (mut blocks, mut found) = (self.blocks()?, Vec::new());
        while found.len() < limit
            && let Some(block) = blocks.previous(|filter| filter.may_have(bits))?
        {
            let records =
                lines_with(block, &part).into_iter().rev().filter_map(|line| Self::parse(&block[line]));
            let missing = limit - found.len();
            found.extend(records.filter(|record| record.entity == entity && fits(record)).take(missing));
        }
        found.reverse();
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use std::fs::{self, OpenOptions};
    use std::io::Write as _;

    use super::*;

    fn record(at_ns: u64, level: Level, entity: &str, message: &str) -> ConnectionRecord {
        let (entity, message) = (entity.to_owned(), message.to_owned());
        ConnectionRecord {
            at_ns,
            level,
            entity,
            folder: None,
            message,
            code: Cow::Borrowed(""),
            subject: String::new(),
        }
    }

    fn query(entity: &str) -> Query {
        Query {
            entity: entity.to_owned(),
            folder: None,
            since_ns: 0,
            until_ns: None,
            levels: Vec::new(),
            limit: 100,
        }
    }

    fn read(log: &ConnectionLog, query: &Query) -> Vec<String> {
        log.read(query).unwrap().into_iter().map(|record| record.message).collect()
    }

    #[test]
    fn what_was_written_is_found_by_entity_time_and_level_also_after_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let log = ConnectionLog::open(dir.path()).unwrap();
        log.write(record(1, Level::Info, "d1", "connected"));
        log.write(record(2, Level::Warn, "d2", "of \"e\":\"d1\""));
        log.write(record(3, Level::Error, "d1", "disconnected"));
        assert_eq!(read(&log, &query("d1")), ["connected", "disconnected"]);
        drop(log);
        // A crash in the middle of a line.
        let path = dir.path().join("0000000001.log");
        OpenOptions::new().append(true).open(&path).unwrap().write_all(b"{\"t\":4,\"l\"").unwrap();
        let log = ConnectionLog::open(dir.path()).unwrap();
        log.write(record(5, Level::Info, "d1", "back"));
        assert_eq!(read(&log, &query("d1")), ["connected", "disconnected", "back"]);
        let later = Query { since_ns: 2, until_ns: Some(5), ..query("d1") };
        assert_eq!(read(&log, &later), ["disconnected"]);
        assert_eq!(read(&log, &Query { limit: 1, ..query("d1") }), ["back"]);
        assert_eq!(read(&log, &Query { levels: vec![Level::Error], ..query("d1") }), ["disconnected"]);
        assert_eq!(read(&log, &query("d2")), ["of \"e\":\"d1\""]);
        assert_eq!(log.lost(), 0);
    }

    /// A device that reuses a deleted device's ID must not see the records of another folder.
    #[test]
    fn a_folder_sees_its_own_records_and_old_records_since_the_last_deletion() {
        let dir = tempfile::tempdir().unwrap();
        let log = ConnectionLog::open(dir.path()).unwrap();
        for (at_ns, folder) in [(1, None), (2, Some("blue")), (6, None), (7, Some("red")), (8, Some(""))] {
            let folder = folder.map(str::to_owned);
            log.write(ConnectionRecord { folder, ..record(at_ns, Level::Info, "d", &at_ns.to_string()) });
        }
        let folder = Some(FolderFilter { folder: "blue".to_owned(), deleted_at_ns: 5 });
        assert_eq!(read(&log, &Query { folder, ..query("d") }), ["2", "6"]);
        assert_eq!(read(&log, &query("d")).len(), 5);
    }

    #[test]
    fn records_are_read_with_and_without_an_event_code() {
        let dir = tempfile::tempdir().unwrap();
        let old = br#"{"t":1,"l":"Warn","e":"d","m":"disconnected: keepalive timeout"}"#;
        fs::write(dir.path().join("0000000001.log"), old).unwrap();
        let log = ConnectionLog::open(dir.path()).unwrap();
        let (code, subject) = (Cow::Borrowed("publish-not-allowed"), "a/b".to_owned());
        let new = ConnectionRecord { code, subject, ..record(2, Level::Error, "d", "disconnected") };
        log.write(new.clone());
        let found = log.read(&query("d")).unwrap();
        assert_eq!(found, [record(1, Level::Warn, "d", "disconnected: keepalive timeout"), new]);
    }
}

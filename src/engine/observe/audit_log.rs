//! The audit log: this node's API calls that changed something, were rejected or read payloads.
//!
//! Reads have their own [`RecordLog`], so that polling displaces no record of a change.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::time::Duration;

use memchr::memmem::Finder;
use serde::{Deserialize, Serialize};

use super::log_blocks::{BlockSummary, lines_with};
use super::record_log::RecordLog;

/// How long a record may wait for its fsync, which it shares with the records that follow.
const SYNC_DELAY: Duration = Duration::from_secs(1);

/// One API call. Contains no secrets.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AuditRecord {
    /// When the call completed, in nanoseconds since 1970.
    #[serde(rename = "t")]
    pub at_ns: u64,
    /// The kind of call, such as `yandex.cloud.audit.iot.devices.CreateDevice`.
    #[serde(rename = "e")]
    pub event_type: String,
    /// The ID of the caller's token; empty if the token is unknown.
    #[serde(rename = "s", skip_serializing_if = "String::is_empty")]
    pub subject_id: String,
    /// The name of the caller's token.
    #[serde(rename = "n", skip_serializing_if = "String::is_empty")]
    pub subject_name: String,
    /// The issuer at which the person behind the token signed in; empty without single sign-on.
    #[serde(rename = "pi", skip_serializing_if = "String::is_empty")]
    pub person_issuer: String,
    /// The person's subject at that issuer.
    #[serde(rename = "ps", skip_serializing_if = "String::is_empty")]
    pub person_subject: String,
    /// The person's e-mail address.
    #[serde(rename = "pe", skip_serializing_if = "String::is_empty")]
    pub person_email: String,
    /// The caller's IP address.
    #[serde(rename = "a", skip_serializing_if = "String::is_empty")]
    pub address: String,
    /// The ID of the affected resource.
    #[serde(rename = "r", skip_serializing_if = "String::is_empty")]
    pub resource_id: String,
    /// The name of that resource.
    #[serde(rename = "o", skip_serializing_if = "String::is_empty")]
    pub resource_name: String,
    /// The folder of that resource.
    #[serde(rename = "f", skip_serializing_if = "String::is_empty")]
    pub folder_id: String,
    /// The gRPC status code.
    #[serde(rename = "c", skip_serializing_if = "is_zero")]
    pub code: i32,
    /// The error message of a failed call.
    #[serde(rename = "m", skip_serializing_if = "String::is_empty")]
    pub error: String,
    /// The number of earlier rejected calls, or of equal reads, that were not recorded.
    #[serde(rename = "l", skip_serializing_if = "is_zero")]
    pub left_out: u64,
    /// The request ID, as returned in the response.
    #[serde(rename = "q", skip_serializing_if = "String::is_empty")]
    pub request_id: String,
    /// More about the call, as `key=value` pairs.
    #[serde(rename = "d", skip_serializing_if = "String::is_empty")]
    pub detail: String,
    /// Whether the call only read payloads.
    #[serde(rename = "v", skip_serializing_if = "is_zero")]
    pub is_read: bool,
}

fn is_zero<T: Default + PartialEq>(number: &T) -> bool {
    *number == T::default()
}

/// Selects records. All conditions must hold, and an empty string matches every record. Texts ignore ASCII case.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AuditQuery {
    /// The inclusive start time, in nanoseconds since 1970.
    pub since_ns: u64,
    /// The exclusive end time, if any.
    pub until_ns: Option<u64>,
    /// Matches a token's ID or name, or a person's subject or email address.
    pub subject_id: String,
    /// Matches a resource's ID or name, or the name of a member, such as `hook` in `plant/hook`.
    pub resource_id: String,
    pub request_id: String,
    /// Matches a substring of the event type, ignoring case.
    pub event_type: String,
    /// Whether calls that succeeded are left out.
    pub only_failed: bool,
    /// Whether reads are left out.
    pub without_reads: bool,
    /// Matches any of these folders, in their exact case. If empty, also matches records without a folder.
    pub folder_ids: Vec<String>,
    /// Maximum number of records: the newest are kept.
    pub limit: usize,
}

impl AuditQuery {
    /// Whether the query's period overlaps the times from `oldest_ns` to `newest_ns`.
    fn overlaps(&self, oldest_ns: u64, newest_ns: u64) -> bool {
        newest_ns >= self.since_ns && self.until_ns.is_none_or(|until| oldest_ns < until)
    }

    /// Texts that each matching line contains in lower case, the rarest first. Searching a line takes far less time
    /// than parsing it.
    fn texts(&self) -> Vec<String> {
        let names = [&self.request_id, &self.resource_id, &self.subject_id];
        // Without its quotation marks, because a resource's name can have two parts.
        let encoded = |name: &String| {
            let quoted = serde_json::Value::from(name.as_str()).to_string();
            quoted[1..quoted.len() - 1].to_owned()
        };
        let mut texts: Vec<String> = names.into_iter().filter(|name| !name.is_empty()).map(encoded).collect();
        texts.extend(self.folder_ids.first().filter(|_| self.folder_ids.len() == 1).map(encoded));
        texts.extend(self.only_failed.then(|| CODE_KEY.to_owned()));
        texts.extend((!self.event_type.is_empty()).then(|| self.event_type.clone()));
        texts.iter().map(|text| text.to_ascii_lowercase()).collect()
    }

    /// Tests everything but the time.
    fn selects(&self, record: &AuditRecord) -> bool {
        let fits = |wanted: &str, texts: &[&str]| {
            wanted.is_empty() || texts.iter().any(|text| text.eq_ignore_ascii_case(wanted))
        };
        let caller: [&str; 4] =
            [&record.subject_id, &record.subject_name, &record.person_subject, &record.person_email];
        let (owner, member) = record.resource_name.split_once('/').unwrap_or_default();
        fits(&self.subject_id, &caller)
            && fits(&self.resource_id, &[&record.resource_id, &record.resource_name, owner, member])
            && fits(&self.request_id, &[&record.request_id])
            && (self.folder_ids.is_empty() || self.folder_ids.contains(&record.folder_id))
            && (!self.only_failed || record.code != 0)
            && record.event_type.to_ascii_lowercase().contains(&self.event_type.to_ascii_lowercase())
    }
}

/// The oldest and the newest time in a block.
#[derive(Debug, Clone, Default)]
pub struct RecordTimes(Option<(u64, u64)>);

impl BlockSummary for RecordTimes {
    fn add(&mut self, line: &[u8]) {
        let Some(time) = time_of(line) else { return };
        let (oldest, newest) = self.0.unwrap_or((time, time));
        self.0 = Some((oldest.min(time), newest.max(time)));
    }
}

/// The log of a node; clones write to the same log.
#[derive(Debug, Clone, Default)]
pub struct AuditLog {
    changes: AuditFiles,
    reads: AuditFiles,
}

/// Records are boxed, because the writer's queue allocates all its slots in advance.
type AuditFiles = RecordLog<Box<AuditRecord>, RecordTimes>;

impl AuditLog {
    /// Opens and continues the log in a directory.
    ///
    /// # Errors
    /// If the directory or the writer thread cannot be created.
    pub fn open(directory: &Path) -> io::Result<Self> {
        Ok(Self {
            changes: RecordLog::open_named(directory, "audit log", Some(SYNC_DELAY))?,
            reads: RecordLog::open_named(&directory.join("reads"), "read audit log", Some(SYNC_DELAY))?,
        })
    }

    /// Empty if the log keeps nothing.
    pub fn directory(&self) -> &Path {
        self.changes.directory()
    }

    /// Hands a record to its writer.
    pub fn write(&self, record: AuditRecord) {
        let files = if record.is_read { &self.reads } else { &self.changes };
        files.write(Box::new(record));
    }

    /// See [`RecordLog::flush`].
    pub fn flush(&self) {
        self.changes.flush();
        self.reads.flush();
    }

    /// See [`RecordLog::reopen`].
    pub fn reopen(&self) {
        self.changes.reopen();
        self.reads.reopen();
    }

    /// The number of records dropped since the log was opened.
    pub fn lost(&self) -> u64 {
        self.changes.lost() + self.reads.lost()
    }

    /// The records that a query asks for, oldest first. Blocks on disk. Orders by timestamp, so that time-based
    /// pagination has no gaps. File order can differ, because threads race and clocks are set back.
    ///
    /// # Errors
    /// If the files cannot be read.
    pub fn read(&self, query: &AuditQuery) -> io::Result<Vec<AuditRecord>> {
        let mut found = self.changes.newest(query)?;
        if !query.without_reads {
            found.extend(self.reads.newest(query)?);
            found.sort_by_key(|record| record.at_ns);
            found.drain(..found.len().saturating_sub(query.limit));
        }
        Ok(found)
    }
}

impl AuditFiles {
    fn newest(&self, query: &AuditQuery) -> io::Result<Vec<AuditRecord>> {
        let texts = query.texts();
        let finders: Vec<_> = texts.iter().map(Finder::new).collect();
        let every_line = Finder::new("");
        let (rarest, others) = finders.split_first().unwrap_or((&every_line, &[]));
        // Keyed by time and then by place in the log.
        let mut found: BTreeMap<(u64, u64), AuditRecord> = BTreeMap::new();
        let is_wanted = |found: &BTreeMap<(u64, u64), AuditRecord>, (oldest, newest): (u64, u64)| {
            query.overlaps(oldest, newest)
                && (found.len() < query.limit || found.keys().next().is_some_and(|(time, _)| newest > *time))
        };
        let (mut blocks, mut lower_case, mut place) = (self.blocks()?, Vec::new(), u64::MAX);
        while let Some(block) =
            blocks.previous(|times| times.0.is_some_and(|times| is_wanted(&found, times)))?
        {
            lower_case.clear();
            lower_case.extend(block.iter().map(u8::to_ascii_lowercase));
            for range in lines_with(&lower_case, rarest).into_iter().rev() {
                let line = &block[range.clone()];
                if let Some(time) = time_of(line).filter(|time| is_wanted(&found, (*time, *time)))
                    && others.iter().all(|text| text.find(&lower_case[range.clone()]).is_some())
                    && let Some(record) = Self::parse(line).filter(|record| query.selects(record))
                {
                    place -= 1;
                    found.insert((time, place), *record);
                    if found.len() > query.limit {
                        found.pop_first();
                    }
                }
            }
        }
        Ok(found.into_values().collect())
    }
}

/// The JSON key that only failed calls have.
const CODE_KEY: &str = "\"c\":";

/// The time of a record is the first field of its line.
fn time_of(line: &[u8]) -> Option<u64> {
    let rest = line.strip_prefix(b"{\"t\":")?;
    str::from_utf8(&rest[..memchr::memchr(b',', rest)?]).ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_are_filtered_by_caller_resource_and_time() {
        let directory = tempfile::tempdir().unwrap();
        let log = AuditLog::open(directory.path()).unwrap();
        let record = |at_ns, subject_id: &str, resource_id: &str| AuditRecord {
            at_ns,
            event_type: "x".to_owned(),
            subject_id: subject_id.to_owned(),
            resource_id: resource_id.to_owned(),
            code: 7,
            ..AuditRecord::default()
        };
        let all = [record(1, "a", "r1"), record(2, "b", "r1"), record(3, "a", "r2"), record(4, "", "")];
        all.iter().cloned().for_each(|record| log.write(record));
        let query = AuditQuery { limit: 100, ..AuditQuery::default() };
        let found = |query: &AuditQuery| log.read(query).unwrap();
        assert_eq!(found(&query), all);
        let of_one = AuditQuery { subject_id: "a".to_owned(), ..query.clone() };
        assert_eq!(found(&of_one), [all[0].clone(), all[2].clone()]);
        assert_eq!(found(&AuditQuery { resource_id: "r1".to_owned(), ..of_one }), all[..1]);
        assert_eq!(found(&AuditQuery { since_ns: 2, until_ns: Some(4), ..query.clone() }), all[1..3]);
        assert_eq!(found(&AuditQuery { limit: 1, ..query }), all[3..]);
    }

    #[test]
    fn reads_have_their_own_files_and_are_listed_among_the_changes() {
        let directory = tempfile::tempdir().unwrap();
        let log = AuditLog::open(directory.path()).unwrap();
        for (at_ns, folder) in (1..).zip(["a", "a", "A", "b", "", "a"]) {
            let (is_read, folder_id) = (at_ns % 2 == 0, folder.to_owned());
            log.write(AuditRecord { at_ns, is_read, folder_id, ..AuditRecord::default() });
        }
        let times = |limit, without_reads, folders: &[&str]| -> Vec<u64> {
            let folder_ids = folders.iter().map(ToString::to_string).collect();
            let query = AuditQuery { limit, without_reads, folder_ids, ..AuditQuery::default() };
            log.read(&query).unwrap().iter().map(|record| record.at_ns).collect()
        };
        assert_eq!(times(4, false, &[]), [3, 4, 5, 6]);
        assert_eq!(times(2, true, &[]), [3, 5]);
        assert_eq!(times(9, false, &["a"]), [1, 2, 6]);
        assert_eq!(times(3, false, &["a", "b"]), [2, 4, 6]);
    }

    /// A search needed the exact case, and the name of an output's registry.
    #[test]
    fn names_match_in_any_case_and_without_their_registry() {
        let directory = tempfile::tempdir().unwrap();
        let log = AuditLog::open(directory.path()).unwrap();
        for (at_ns, name) in [(1, "Plant/Hook"), (2, "hook"), (3, "plant/webhook")] {
            log.write(AuditRecord { at_ns, resource_name: name.to_owned(), ..AuditRecord::default() });
        }
        let times = |name: &str| -> Vec<u64> {
            let query = AuditQuery { limit: 9, resource_id: name.to_owned(), ..AuditQuery::default() };
            log.read(&query).unwrap().iter().map(|record| record.at_ns).collect()
        };
        assert_eq!((times("HOOK"), times("plant/hook"), times("ook")), (vec![1, 2], vec![1], vec![]));
        assert_eq!(times("plant"), [1, 3]);
    }

    #[test]
    fn the_newest_by_their_time_are_found_by_type_and_outcome() {
        let directory = tempfile::tempdir().unwrap();
        let log = AuditLog::open(directory.path()).unwrap();
        // The clock is set back after the first record.
        for (at_ns, event_type, code) in
            [(9, "a.DeleteDevice", 0), (2, "a.DeleteDevice", 5), (3, "a.Create", 7)]
        {
            let (event_type, error) = (event_type.to_owned(), "no DeleteDevice".to_owned());
            log.write(AuditRecord { at_ns, event_type, code, error, ..AuditRecord::default() });
        }
        let times = |limit, event_type: &str, only_failed| -> Vec<u64> {
            let query =
                AuditQuery { limit, event_type: event_type.to_owned(), only_failed, ..AuditQuery::default() };
            log.read(&query).unwrap().iter().map(|record| record.at_ns).collect()
        };
        assert_eq!(times(2, "", false), [3, 9]);
        assert_eq!(times(9, "deleteDEV", false), [2, 9]);
        assert_eq!(times(9, "", true), [2, 3]);
        assert_eq!(times(1, "delete", true), [2]);
    }
}

//! The audit log: this node's API calls that changed something or were rejected. Stored in a [`RecordLog`].

use std::io;
use std::path::Path;
use std::time::Duration;

use serde::{Deserialize, Serialize};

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
    /// The number of earlier rejected calls that were not recorded.
    #[serde(rename = "l", skip_serializing_if = "is_zero")]
    pub left_out: u64,
    /// The request ID, as returned in the response.
    #[serde(rename = "q", skip_serializing_if = "String::is_empty")]
    pub request_id: String,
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
    /// Maximum number of records: the newest are kept.
    pub limit: usize,
}

/// The log of a node; clones write to the same log.
pub type AuditLog = RecordLog<AuditRecord>;

impl AuditLog {
    /// Opens and continues the log in a directory.
    ///
    /// # Errors
    /// If the directory or the writer thread cannot be created.
    pub fn open(directory: &Path) -> io::Result<Self> {
        Self::open_named(directory, "audit log", Some(SYNC_DELAY))
    }

    /// The records that a query asks for, oldest first. Blocks on disk.
    ///
    /// # Errors
    /// If the files cannot be read.
    pub fn read(&self, query: &AuditQuery) -> io::Result<Vec<AuditRecord>> {
        let wanted = [&query.request_id, &query.resource_id, &query.subject_id];
        let part = wanted.into_iter().find(|text| !text.is_empty());
        let quoted = part.map(|text| serde_json::Value::from(text.to_ascii_lowercase()).to_string());
        // Without its quotation marks, because a resource's name can have two parts.
        let part = quoted.as_deref().map(|text| &text[1..text.len() - 1]);
        let event_type = query.event_type.to_ascii_lowercase();
        let has_type = |text: &str| event_type.is_empty() || text.to_ascii_lowercase().contains(&event_type);
        let is_in_time =
            |at_ns: &u64| *at_ns >= query.since_ns && query.until_ns.is_none_or(|until| *at_ns < until);
        let fits = |wanted: &str, texts: &[&str]| {
            wanted.is_empty() || texts.iter().any(|text| text.eq_ignore_ascii_case(wanted))
        };
        let parse = |line: &str| {
            // Searching a line takes far less time than parsing it.
            let may_fit = (!query.only_failed || line.contains(CODE_KEY))
                && part.is_none_or(|part| line.to_ascii_lowercase().contains(part))
                && has_type(line);
            let record: AuditRecord = may_fit.then(|| serde_json::from_str(line).ok())??;
            let caller: [&str; 4] =
                [&record.subject_id, &record.subject_name, &record.person_subject, &record.person_email];
            let (owner, member) = record.resource_name.split_once('/').unwrap_or_default();
            let is_wanted = fits(&query.subject_id, &caller)
                && fits(&query.resource_id, &[&record.resource_id, &record.resource_name, owner, member])
                && fits(&query.request_id, &[&record.request_id])
                && (!query.only_failed || record.code != 0)
                && has_type(&record.event_type);
            is_wanted.then_some(record)
        };
        self.find_latest(query.limit, |line| time_of(line).filter(is_in_time), parse)
    }
}

/// The JSON key that only failed calls have.
const CODE_KEY: &str = "\"c\":";

/// The time of a record is the first field of its line.
fn time_of(line: &str) -> Option<u64> {
    line.strip_prefix("{\"t\":")?.split_once(',')?.0.parse().ok()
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

//! Checks that a new log has the outcomes that it should protect, and that most commands are accepted.

use std::collections::{BTreeMap, BTreeSet};

use super::stored_log::{LoggedChange, LoggedEntry};
use crate::domain::catalog::Record;

/// Texts that the descriptions of the log must contain.
const OUTCOMES: [&str; 15] = [
    r#"\"type\":\"silent\""#,
    r#"\"reported\":true"#,
    "silent=true",
    r#"\"device_type\":\"user\""#,
    "rejected TooMany ConnectionsPerUser",
    "rejected IsApplication",
    "rejected OtherType",
    "\nreadable ",
    "\nToken ",
    "cause Removed",
    "cause CredentialRemoved",
    "expiring [true",
    "revived Device",
    "revived Certificate",
    "\nrevoked ",
];

/// The numbers of a device's persistent sessions before and after an entry.
const SESSION_COUNTS: [(&str, &str); 6] =
    [("0", "1"), ("1", "1"), ("1", "2"), ("2", "2"), ("2", "1"), ("1", "0")];

/// `text` is the descriptions of all entries.
pub(super) fn check(name: &str, log: &[LoggedEntry], text: &str) {
    let missing: Vec<_> = OUTCOMES.into_iter().filter(|outcome| !text.contains(outcome)).collect();
    assert!(missing.is_empty(), "{name} lacks the outcomes {missing:?}");

    let (mut counts, mut changes) = (BTreeMap::new(), BTreeSet::new());
    for (device, count) in text.lines().filter_map(|it| it.strip_prefix("persistent ")?.split_once(' ')) {
        changes.insert((counts.insert(device, count).unwrap_or("0"), count));
    }
    let missing: Vec<_> = SESSION_COUNTS.into_iter().filter(|change| !changes.contains(change)).collect();
    assert!(missing.is_empty(), "{name} lacks these changes of a device's session count: {missing:?}");

    let size = |entry: &LoggedEntry| match &entry.change {
        LoggedChange::Commands(commands) => commands.len(),
        LoggedChange::Node(..) => 0,
    };
    let commands: usize = log.iter().map(size).sum();
    let rejected = text.lines().filter(|it| it.starts_with("rejected ")).count();
    assert!(rejected * 2 < commands, "{name} has {rejected} rejections in {commands} commands");
}

/// The results of [`unusual_kind`], sorted.
pub(super) const UNUSUAL_KINDS: [&str; 7] = [
    "certificate chain",
    "empty certificate",
    "large payload",
    "long client ID",
    "long list",
    "long topic",
    "properties",
];

pub(super) fn unusual_kind(record: &Record) -> Option<&'static str> {
    Some(match record {
        Record::Certificate { certificate, .. } => {
            match certificate.certificate_data.text().matches("BEGIN").count() {
                0 => "empty certificate",
                1 => return None,
                _ => "certificate chain",
            }
        }
        Record::Message { message, .. } if message.payload.len() > 512 => "large payload",
        Record::Message { message, .. } if message.properties.len() > 5 => "properties",
        Record::Message { message, .. } if message.topic.len() > 255 => "long topic",
        Record::PersistentSession { session, .. } if session.subscriptions.is_long() => "long list",
        Record::PersistentSession { session, .. } if session.client_id.len() > 255 => "long client ID",
        _ => return None,
    })
}

//! Parses Mosquitto's ACL file, which has `user`, `topic` and `pattern` lines.

use std::collections::BTreeMap;

use super::entry::{ANONYMOUS, AccessEntry, Placeholders};
use crate::arguments::import::WiderAccess;
use crate::import::errors::{FileLine, ImportErrors};
use crate::import::report::{ImportReport, code};

/// A parsed `acl_file`.
#[derive(Default)]
pub(super) struct AccessList {
    /// The `topic` lines, by username.
    pub(super) users: BTreeMap<String, Vec<AccessLine>>,
    /// The `pattern` lines, which apply to all users regardless of their position in the file.
    patterns: Vec<AccessLine>,
    /// The `topic` lines before the first `user` line, which apply to anonymous clients.
    anonymous: Vec<AccessLine>,
}

/// A `topic` or `pattern` line.
pub(super) struct AccessLine {
    location: FileLine,
    entry: AccessEntry,
    is_for_publish: bool,
    is_for_read: bool,
}

impl AccessList {
    /// A user's publish or read entries in evaluation order: `topic` before `pattern` lines, each with denials first.
    pub(super) fn entries(&self, user: &str, is_publish: bool) -> impl Iterator<Item = &AccessEntry> {
        // Mosquitto applies no patterns to usernames that contain wildcards.
        let patterns = (!user.contains(['+', '#'])).then_some(&self.patterns);
        let own = if user == ANONYMOUS { Some(&self.anonymous) } else { self.users.get(user) };
        let lines = own.into_iter().chain(patterns).flatten();
        lines
            .filter(move |line| if is_publish { line.is_for_publish } else { line.is_for_read })
            .map(|line| &line.entry)
    }

    /// The topics that `topic` lines allow anonymous clients.
    pub(super) fn anonymous_topics(&self) -> impl Iterator<Item = &str> {
        self.anonymous.iter().filter(|line| line.entry.is_allow).map(|line| line.entry.topic.as_str())
    }

    /// Warns that the go-auth plugin gives the file another meaning, and names the lines that differ.
    pub(super) fn report_go_auth(&self, report: &mut ImportReport) {
        let entry = |line: &AccessLine, text: &str| {
            format!("{}: {} {text}", code(&line.location.to_string()), code(&line.entry.topic))
        };
        let denials = self.patterns.iter().filter(|line| !line.entry.is_allow);
        let denials = denials.map(|line| {
            entry(
                line,
                "was always denied, but a user's own lines now win: repeat the denial below each `user` line",
            )
        });
        let general = |is_allow| self.anonymous.iter().filter(move |line| line.entry.is_allow == is_allow);
        let general_denials = general(false).map(|line| {
            entry(
                line,
                "was denied to every user, but is not now: change `topic` to `pattern`, and repeat the denial below \
                 each `user` line",
            )
        });
        let grants = general(true).map(|line| {
            entry(line, "was allowed for every user, but is not now: change `topic` to `pattern`")
        });
        let advice = "The passwords come from go-auth, but the ACL was read with Mosquitto's rules. Edit a copy of the \
                      ACL, and import again.";
        let denials = denials.chain(general_denials).collect();
        report.wider(WiderAccess::LostDenials, "Denials that go-auth read differently", advice, denials);
        let backends = "superusers and the topics that other backends allowed are missing. Home Assistant's add-on \
                        allows all topics that way, so import its passwords without `--acl`";
        report.warning(
            "Differences from go-auth's ACL rules",
            advice,
            grants.chain([backends.to_owned()]).collect(),
        );
    }

    /// The `pattern` lines.
    pub(super) fn patterns(&self) -> impl Iterator<Item = &AccessEntry> {
        self.patterns.iter().map(|line| &line.entry)
    }
}

pub(super) fn read(text: &str, location: &FileLine, errors: &mut ImportErrors) -> AccessList {
    let mut list = AccessList::default();
    let mut user = None;
    for (number, line) in (1..).zip(text.lines()) {
        let line = line.trim_ascii();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        match split(line) {
            (_, "") => errors.add(&location.at(number), "needs a value after the first word"),
            ("user", name) => {
                list.users.entry(name.to_owned()).or_default();
                user = Some(name);
            }
            (word @ ("topic" | "pattern"), rest) => {
                match (access(rest, word == "pattern", location.at(number)), user) {
                    (None, _) => errors.add(
                        &location.at(number),
                        "the word before the topic must be read, write, readwrite or deny",
                    ),
                    (Some(line), _) if word == "pattern" => list.patterns.push(line),
                    (Some(line), Some(user)) => list.users.entry(user.to_owned()).or_default().push(line),
                    (Some(line), None) => list.anonymous.push(line),
                }
            }
            _ => errors.add(&location.at(number), "must begin with user, topic or pattern"),
        }
    }
    for lines in list.users.values_mut().chain([&mut list.patterns, &mut list.anonymous]) {
        lines.sort_by_key(|line| line.entry.is_allow);
    }
    list
}

/// Parses `[ACCESS] TOPIC`. The topic may contain spaces.
fn access(rest: &str, is_pattern: bool, location: FileLine) -> Option<AccessLine> {
    let (access, topic) = match split(rest) {
        (topic, "") => ("readwrite", topic),
        (access @ ("read" | "write" | "readwrite" | "deny"), topic) => (access, topic),
        _ => return None,
    };
    let placeholders = if is_pattern { Placeholders::Replaced } else { Placeholders::Literal };
    let entry = AccessEntry { topic: topic.to_owned(), is_allow: access != "deny", placeholders };
    Some(AccessLine { location, entry, is_for_publish: access != "read", is_for_read: access != "write" })
}

fn split(text: &str) -> (&str, &str) {
    let (first, rest) = text.split_once([' ', '\t']).unwrap_or((text, ""));
    (first, rest.trim_ascii_start())
}

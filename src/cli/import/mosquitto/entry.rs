//! Evaluates Mosquitto ACL entries. A user's entries are checked in order, and the first match wins.

use crate::import::rights::topics::{SourceFilter, TopicSet};

/// The username of a client that has none.
pub(super) const ANONYMOUS: &str = "";

/// The username placeholder.
const USER: &str = "%u";

/// The client ID placeholder.
const CLIENT: &str = "%c";

const ANY_CLIENT: &str = "`%c` is the client ID, which any client can choose: use the device ID instead";
const WHICH_RELEASE: &str = "the plugin supports `%u` and `%c` only since Mosquitto 2.1, and the file looks older: save it with 2.1, or \
     write a rule";
const NO_FILTER: &str = "it is not a valid topic filter";

/// A topic filter that is allowed or denied.
#[derive(Clone, Debug)]
pub(super) struct AccessEntry {
    pub(super) topic: String,
    pub(super) is_allow: bool,
    pub(super) placeholders: Placeholders,
}

/// Whether [`USER`] and [`CLIENT`] are replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Placeholders {
    Literal,
    Replaced,
    /// Depends on the Mosquitto version.
    Unknown,
}

/// The user for whom entries are evaluated.
#[derive(Clone, Copy)]
pub(super) struct MosquittoLogin<'a> {
    pub(super) name: &'a str,
    /// Whether the username is also the imported device's ID.
    pub(super) is_id: bool,
    /// The client ID that the user is restricted to, if any.
    pub(super) client_id: Option<&'a str>,
}

impl AccessEntry {
    /// Whether the topic has a placeholder that Mosquitto may substitute.
    fn is_pattern(&self) -> bool {
        self.placeholders != Placeholders::Literal
            && (self.topic.contains(USER) || self.topic.contains(CLIENT))
    }

    /// The entry's filter for a user. If the filter is only an upper bound, also returns the reason.
    fn filter(&self, login: MosquittoLogin<'_>) -> (SourceFilter, Option<&'static str>) {
        let mut filter = SourceFilter::literal(&self.topic);
        let mut doubt = None;
        if self.is_pattern() {
            let is_plain = |value: &&str| !value.contains(['+', '#']);
            let client_id = login.client_id.filter(is_plain);
            if client_id.is_none() && self.topic.contains(CLIENT) {
                doubt = Some(ANY_CLIENT);
                // A client ID can span several levels. A denial needs only one: a client could avoid the rest with
                // another ID.
                filter = match self.is_allow {
                    true => filter.cut(|level| level.contains(CLIENT), "+/#"),
                    false => {
                        let level =
                            |level: (_, _)| if str::contains(level.0, CLIENT) { ("+", "+") } else { level };
                        SourceFilter::of_levels(filter.levels().map(level))
                    }
                };
            }
            let replace = |text: &str, user: &str| {
                let parts = text.split(USER).map(|part| part.replace(CLIENT, client_id.unwrap_or_default()));
                parts.collect::<Vec<_>>().join(user)
            };
            filter.template = replace(&filter.text, if login.is_id { "{id}" } else { login.name });
            filter.text = replace(&filter.text, login.name);
            if self.placeholders == Placeholders::Unknown {
                doubt = Some(WHICH_RELEASE);
            } else if !is_plain(&login.name) {
                doubt = Some("the username contains a wildcard");
            }
        }
        match filter.is_valid() {
            true => (filter, doubt),
            false => (filter.cut(|level| level.contains(['+', '#']), "#"), Some(NO_FILTER)),
        }
    }
}

/// The topics whose first matching entry allows them. `is_allowed` is the default if no entry matches.
pub(super) fn first_match<'a>(
    entries: impl IntoIterator<Item = &'a AccessEntry>,
    is_allowed: bool,
    login: MosquittoLogin<'_>,
) -> TopicSet {
    let mut topics = TopicSet::default();
    let mut denied: Vec<(SourceFilter, bool)> = Vec::new();
    let mut allow = |mut allowed: TopicSet, denied: &[(SourceFilter, bool)]| {
        denied.iter().for_each(|(filter, is_certain)| allowed.subtract(filter, *is_certain));
        topics.add(allowed);
    };
    for entry in entries {
        // Mosquitto skips entries with the username for a client that has none.
        if login.name == ANONYMOUS && entry.is_pattern() && entry.topic.contains(USER) {
            continue;
        }
        match (entry.filter(login), entry.is_allow) {
            ((filter, None), true) => allow(TopicSet::of(filter), &denied),
            ((filter, Some(reason)), true) => allow(TopicSet::part_of(filter, &entry.topic, reason), &denied),
            ((filter, doubt), false) => denied.push((filter, doubt.is_none())),
        }
    }
    if is_allowed {
        allow(TopicSet::all(), &denied);
    }
    topics
}

//! Evaluates Mosquitto ACL entries. A user's entries are checked in order, and the first match wins.

use rookery_engine::domain::pattern::CLIENT_ID_PLACEHOLDER;

use crate::import::rights::topics::{CLIENT_ID_MARK, SourceFilter, TopicSet};

/// The username of a client that has none.
pub(super) const ANONYMOUS: &str = "";

/// The username placeholder.
const USER: &str = "%u";

/// The client ID placeholder.
const CLIENT: &str = "%c";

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
    /// Whether Mosquitto replaces the client ID with the username (`use_username_as_clientid`).
    pub(super) is_client_id_username: bool,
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
            let user = (login.name, if login.is_id { "{id}" } else { login.name });
            let client = match login.client_id.filter(is_plain) {
                _ if login.is_client_id_username && login.name != ANONYMOUS => user,
                Some(fixed) => (fixed, fixed),
                None => (CLIENT_ID_MARK, CLIENT_ID_PLACEHOLDER),
            };
            let replace = |user: &str, client: &str| {
                self.topic.split(USER).map(|part| part.replace(CLIENT, client)).collect::<Vec<_>>().join(user)
            };
            filter = SourceFilter { text: replace(user.0, client.0), template: replace(user.1, client.1) };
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

/// The topics whose first matching entry allows them. `is_allowed` is the default if no entry matches. `is_subscribe`
/// says that the entries match subscription filters instead of topics.
pub(super) fn first_match<'a>(
    entries: impl IntoIterator<Item = &'a AccessEntry>,
    is_allowed: bool,
    is_subscribe: bool,
    login: MosquittoLogin<'_>,
) -> TopicSet {
    let mut topics = TopicSet::default();
    let mut denied: Vec<(SourceFilter, bool)> = Vec::new();
    let mut allow = |mut allowed: TopicSet, denied: &[(SourceFilter, bool)]| {
        for (filter, is_certain) in denied {
            match is_subscribe {
                true => allowed.subtract_subscriptions(filter, *is_certain),
                false => allowed.subtract(filter, *is_certain),
            }
        }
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
            ((filter, doubt), false) => {
                // An older plugin denies the topic as written.
                if doubt == Some(WHICH_RELEASE) {
                    denied.push((SourceFilter::literal(&entry.topic), false));
                }
                denied.push((filter, doubt.is_none()));
            }
        }
    }
    if is_allowed {
        allow(TopicSet::all(), &denied);
    }
    topics
}

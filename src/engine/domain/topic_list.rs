//! The topic filters that a token or an authenticator's response lists for one session.
//!
//! A list grants nothing by itself. It selects a part of the rule patterns that start with
//! [`LISTED`](super::pattern::LISTED), so the rule is the ceiling. A list that may mean something else to its author is
//! rejected, never repaired or truncated.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use serde_json::Value;
use sha2::{Digest as _, Sha256};
use smol_str::SmolStr;

use super::action::Action;
use super::claims::Claims;
use crate::mqtt::topic::{TopicFilterError, matches, validate_topic_filter};

/// Maximum number of filters of one session, for publishing and subscribing together.
pub const LISTED_FILTERS_MAX: usize = 256;
/// Maximum bytes of the filters of one session.
pub const LISTED_BYTES_MAX: usize = 8 * 1024;

/// Ends each filter in a packed list. No filter can contain this character.
const END: char = '\0';

/// The memory of a list besides its text, including the claims of a session that has no labels.
const OVERHEAD_BYTES: usize = 150;

/// The filters of one session, sorted and unique. Hashing and comparing take constant time.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct TopicList(Option<Arc<PackedFilters>>);

/// The list of every session whose login supplied none.
pub static NO_TOPICS: TopicList = TopicList(None);

#[derive(Debug)]
struct PackedFilters {
    digest: [u8; 32],
    /// The filters for publishing, and then those for subscribing.
    text: Box<str>,
    subscribe_start: usize,
}

impl PartialEq for PackedFilters {
    fn eq(&self, other: &Self) -> bool {
        self.digest == other.digest
    }
}

impl Eq for PackedFilters {}

impl PartialOrd for PackedFilters {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for PackedFilters {
    fn cmp(&self, other: &Self) -> Ordering {
        self.digest.cmp(&other.digest)
    }
}

impl Hash for TopicList {
    #[inline]
    fn hash<H: Hasher>(&self, state: &mut H) {
        if let Some(packed) = &self.0 {
            state.write(&packed.digest);
        }
    }
}

impl TopicList {
    /// Packs filters that [`TopicSources::read`] has accepted.
    pub fn from_checked<'a>(
        publish: impl IntoIterator<Item = &'a str>,
        subscribe: impl IntoIterator<Item = &'a str>,
    ) -> Self {
        let mut text = String::new();
        let mut append = |filters: BTreeSet<&str>| {
            for filter in filters {
                text.push_str(filter);
                text.push(END);
            }
            text.len()
        };
        let subscribe_start = append(publish.into_iter().collect());
        if append(subscribe.into_iter().collect()) == 0 {
            return Self(None);
        }
        let digest = Sha256::new().chain_update((subscribe_start as u64).to_be_bytes()).chain_update(&text);
        let (digest, text) = (digest.finalize().into(), text.as_str().into());
        Self(Some(Arc::new(PackedFilters { digest, text, subscribe_start })))
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    pub fn filters(&self, action: Action) -> impl Iterator<Item = &str> {
        let text = self.0.as_ref().map_or("", |packed| match action {
            Action::Publish => &packed.text[..packed.subscribe_start],
            Action::Subscribe => &packed.text[packed.subscribe_start..],
        });
        text.split_terminator(END)
    }

    /// Whether a filter for `action` matches a topic.
    pub fn covers(&self, action: Action, topic: &str) -> bool {
        self.filters(action).any(|filter| matches(filter, topic))
    }

    /// The list of only the first filter that covers a publish to `topic`.
    #[must_use]
    pub fn reduced_to_publish(&self, topic: &str) -> Self {
        Self::from_checked(self.filters(Action::Publish).find(|filter| matches(filter, topic)), None)
    }

    /// The estimated memory of the list.
    pub fn bytes(&self) -> usize {
        self.0.as_ref().map_or(0, |packed| packed.text.len() + OVERHEAD_BYTES)
    }
}

/// The setting `topics_from`: the claims, or the fields of a response, that hold a client's filters.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct TopicSources {
    pub publish: Vec<SmolStr>,
    pub subscribe: Vec<SmolStr>,
}

/// The filters that a login has supplied.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SuppliedTopics {
    pub list: TopicList,
    /// The entries that start with `$`. Only custom topics can be listed.
    pub skipped: BTreeSet<String>,
    /// The paths of each direction for which the login has none of the claims.
    pub missing: BTreeSet<SmolStr>,
}

/// Why a login is rejected for its topic list. The error quotes claims, so only an admin may see it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TopicListError {
    #[error("{path} must be an array of strings; EMQX's list of objects is not supported")]
    NotStrings { path: SmolStr },
    #[error(
        "{path} cannot be read, because {parent} is not an object; EMQX's list of objects is not supported"
    )]
    ParentNotObject { path: SmolStr, parent: String },
    #[error("{path} has the invalid filter {entry:?}: {error}")]
    InvalidFilter { path: SmolStr, entry: String, error: TopicFilterError },
    #[error("{path} must have plain MQTT filters, without ${{…}} or `eq ` (got {entry:?})")]
    ForeignSyntax { path: SmolStr, entry: String },
    #[error(
        "a client must have at most {LISTED_FILTERS_MAX} filters, for both directions together (got {filters})"
    )]
    TooMany { filters: usize },
    #[error("a client's filters must have at most {LISTED_BYTES_MAX} bytes together (got {bytes})")]
    TooLong { bytes: usize },
}

impl TopicSources {
    /// Whether the setting is absent.
    pub fn is_empty(&self) -> bool {
        self.publish.is_empty() && self.subscribe.is_empty()
    }

    /// Whether a path names this top-level claim, or something inside it.
    pub fn reads(&self, claim: &str) -> bool {
        self.publish.iter().chain(&self.subscribe).any(|path| path.split('.').next() == Some(claim))
    }

    /// The strings that a credential's digest includes. There are none without the setting, so that the digests of
    /// earlier releases stay valid. No other setting can contain the control character of the separators.
    pub(super) fn digested(&self) -> impl Iterator<Item = &str> {
        let lists = [("\0publish", &self.publish), ("\0subscribe", &self.subscribe)].into_iter();
        lists.filter(|(_, paths)| !paths.is_empty()).flat_map(|(separator, paths)| {
            std::iter::once(separator).chain(paths.iter().map(SmolStr::as_str))
        })
    }

    /// Reads and validates a client's list. A missing or null claim has no filters.
    ///
    /// # Errors
    /// [`TopicListError`].
    pub fn read(&self, claims: &Claims) -> Result<SuppliedTopics, TopicListError> {
        let mut skipped = BTreeSet::new();
        let publish = filters_at(&self.publish, claims, &mut skipped)?;
        let subscribe = filters_at(&self.subscribe, claims, &mut skipped)?;
        let filters = publish.len() + subscribe.len();
        if filters > LISTED_FILTERS_MAX {
            return Err(TopicListError::TooMany { filters });
        }
        let bytes = publish.iter().chain(&subscribe).map(|filter| filter.len()).sum();
        if bytes > LISTED_BYTES_MAX {
            return Err(TopicListError::TooLong { bytes });
        }
        let directions = [&self.publish, &self.subscribe].into_iter();
        let absent = directions.filter(|paths| paths.iter().all(|path| claims.get(path).is_none()));
        let missing = absent.flatten().cloned().collect();
        Ok(SuppliedTopics { list: TopicList::from_checked(publish, subscribe), skipped, missing })
    }
}

fn filters_at<'a>(
    paths: &[SmolStr],
    claims: &'a Claims,
    skipped: &mut BTreeSet<String>,
) -> Result<BTreeSet<&'a str>, TopicListError> {
    let mut filters = BTreeSet::new();
    for path in paths {
        for value in array_at(path, claims)? {
            let entry = value.as_str().ok_or_else(|| TopicListError::NotStrings { path: path.clone() })?;
            if entry.starts_with('$') && !entry.starts_with("${") {
                skipped.insert(entry.to_owned());
                continue;
            }
            if entry.contains("${") || entry.starts_with("eq ") {
                return Err(TopicListError::ForeignSyntax { path: path.clone(), entry: entry.to_owned() });
            }
            if let Err(error) = validate_topic_filter(entry) {
                return Err(TopicListError::InvalidFilter {
                    path: path.clone(),
                    entry: entry.to_owned(),
                    error,
                });
            }
            filters.insert(entry);
        }
    }
    Ok(filters)
}

fn array_at<'a>(path: &SmolStr, claims: &'a Claims) -> Result<&'a [Value], TopicListError> {
    // EMQX's newer `acl` is a list that can hold denials. `acl.pub` must not count as merely missing in it.
    let is_other_form = |parent: &&str| match claims.get(parent) {
        None | Some(Value::Null | Value::Object(_)) => false,
        // PHP and Lua encode an empty map as a list.
        Some(Value::Array(items)) => !items.is_empty(),
        Some(_) => true,
    };
    match claims.get(path) {
        Some(Value::Array(items)) => Ok(items),
        Some(Value::Null) => Ok(&[]),
        Some(_) => Err(TopicListError::NotStrings { path: path.clone() }),
        None => match path.match_indices('.').map(|(dot, _)| &path[..dot]).find(is_other_form) {
            Some(parent) => {
                Err(TopicListError::ParentNotObject { path: path.clone(), parent: parent.to_owned() })
            }
            None => Ok(&[]),
        },
    }
}

#[cfg(test)]
#[path = "topic_list_tests.rs"]
mod tests;

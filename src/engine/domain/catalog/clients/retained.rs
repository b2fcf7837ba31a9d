//! A cursor over the retained messages that a session's new subscriptions have yet to receive. It also reads the stored
//! messages of permanent topics, if they are too many to send with the SUBACK.
//!
//! Messages are read from the catalog one at a time, in topic order, as fast as the client accepts them. The cursor
//! therefore holds no messages, and always sees a topic's current value. It skips messages that are newer than the
//! subscription, because they are delivered live. It also skips *overtaken* topics, on which the client has already
//! received a live message, so that an old value never follows a newer one.
//!
//! The permissions of both subscriber and publisher are checked at read time. A message is not delivered if its
//! publisher could no longer publish it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use rookery_thresholds::Threshold;
use smol_str::SmolStr;

use super::message_scan;
use crate::domain::address::CanonicalTopic;
use crate::domain::catalog::command::LogPosition;
use crate::domain::catalog::entity::StoredMessage;
use crate::domain::catalog::state::Catalog;
use crate::domain::interest::StoredName;
use crate::domain::label_source::LabelSource;
use crate::domain::names::Names;
use crate::domain::pattern::ClientIdValue;
use crate::domain::permission::custom_rights;
use crate::domain::principal::{Principal, SpaceId};
use crate::domain::resolve::{self, TopicOptions};
use crate::domain::rights::Rights;
use crate::domain::rule_selection::{RuleEntry, select_filter};
use crate::domain::subscription::SubscriptionOptions;
use crate::domain::timestamp::Timestamp;
use crate::mqtt::qos::QoS;
use crate::mqtt::topic;

/// Maximum number of overtaken topics per reader, about 16 MiB. At the limit, live messages must wait.
const OVERTAKEN_TOPICS_MAX: usize = 250_000;

/// A search for a pattern's next message stops after this many topics, and continues from there.
const EXAMINED_TOPICS_MAX: Threshold = Threshold::new(1024, 2);

/// Examining this many topics costs about as much as sending one message.
const EXAMINED_PER_MESSAGE: usize = 16;

/// The node settings that affect the delivery of stored messages.
#[derive(Debug, Clone, Copy, Default)]
pub struct BackfillSettings {
    pub topics: TopicOptions,
    /// Whether messages of permanent topics are sent with RETAIN (U-T19).
    pub retain_flag_on_stored: bool,
}

/// The position of one session in the retained messages of its space.
#[derive(Debug, Default)]
pub struct RetainedReader {
    labels: LabelSource,
    /// The value of `{client_id}`; empty if there is none.
    client_id: SmolStr,
    /// The subscriptions that still have messages to read, by filter.
    subscriptions: BTreeMap<SmolStr, Subscription>,
    /// The position of each pattern. Each starts at the empty topic, which sorts before all real topics. A long search
    /// can also stop at a topic that does not match.
    next: BTreeSet<PatternPosition>,
    /// Whether messages of permanent topics are sent with RETAIN (U-T19).
    retains_permanent: bool,
    /// The log position of the newest subscription.
    newest: LogPosition,
    /// Overtaken topics that the cursor has not reached. Subscriptions up to the given log position skip them.
    overtaken: BTreeMap<Arc<str>, LogPosition>,
}

#[derive(Debug)]
struct Subscription {
    granted: SubscriptionOptions,
    /// The log position of the SUBSCRIBE.
    position: LogPosition,
    /// The readable patterns of the filter, each with its next topic.
    patterns: Vec<(ReadPattern, Option<Arc<str>>)>,
}

/// A pattern's next topic. Patterns with the same topic and name share one message.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct PatternPosition {
    topic: Arc<str>,
    name: StoredName,
    filter: SmolStr,
    /// The pattern's index in its subscription.
    number: usize,
}

#[derive(Debug)]
enum ReadPattern {
    Custom(SmolStr),
    /// Permanent topics of a device or backend, which no rule affects.
    Permanent(SmolStr, StoredName),
    /// Permanent topics that a rule grants to an application.
    Granted(RuleEntry),
}

impl ReadPattern {
    fn filter(&self) -> &str {
        match self {
            Self::Custom(filter) | Self::Permanent(filter, _) => filter,
            Self::Granted(entry) => &entry.pattern,
        }
    }

    fn position(&self, topic: Arc<str>, filter: &SmolStr, number: usize) -> PatternPosition {
        let name = if let Self::Permanent(_, name) = self { name.clone() } else { StoredName::CANONICAL };
        PatternPosition { topic, name, filter: filter.clone(), number }
    }

    /// The next topic to look at. Adds the number of topics that the search has compared to `examined`.
    fn topic_after(
        &self,
        catalog: &Catalog,
        space: &SpaceId,
        after: &str,
        examined: &mut usize,
    ) -> Option<Arc<str>> {
        if let (Self::Granted(entry), SpaceId::Registry(registry)) = (self, space) {
            return Some(Arc::clone(&catalog.candidate_after(registry, entry, after)?.topic));
        }
        let topics = catalog.messages.by_space.get(space)?;
        let ((row, _), _) = message_scan::examine(topics, self.filter(), Bound::Excluded(after))
            .inspect(|_| *examined += 1)
            .zip(1..)
            .find(|((_, is_match), count)| *is_match || *count == EXAMINED_TOPICS_MAX.get())?;
        Some(row.topic())
    }
}

/// A retained message that is ready to send.
#[derive(Debug)]
pub struct DueMessage {
    pub message: Arc<StoredMessage>,
    /// The topic name that the reader receives.
    pub name: Arc<str>,
    /// Whether the packet has the RETAIN flag.
    pub retain: bool,
    /// The properties with the remaining expiry interval, in MQTT 5 encoding.
    pub properties: Bytes,
    /// The QoS for the reader.
    pub qos: QoS,
    /// The identifiers of the matching subscriptions.
    pub identifiers: BTreeSet<u32>,
}

impl RetainedReader {
    /// A reader for a session with these labels.
    pub fn new(labels: LabelSource) -> Self {
        Self { labels, ..Self::default() }
    }

    /// Sets the value of `{client_id}` in the session's rules.
    #[must_use]
    pub fn with_client_id(self, client_id: ClientIdValue<'_>) -> Self {
        let ClientIdValue::Sent(client_id) = client_id else { return self };
        Self { client_id: client_id.into(), ..self }
    }

    /// Whether everything was read.
    pub fn is_empty(&self) -> bool {
        self.next.is_empty()
    }

    /// Adds the subscription created at `position`. An unfinished subscription with the same filter restarts, so the
    /// session's subscription limit also bounds the reader.
    pub fn add(
        &mut self,
        catalog: &Catalog,
        reader: &Principal,
        filter: &SmolStr,
        granted: SubscriptionOptions,
        position: LogPosition,
    ) {
        let patterns = self.custom_patterns(catalog, reader, filter);
        self.insert(filter, granted, position, patterns);
    }

    /// Like [`Self::add`], but also reads the permanent topics that the filter matches.
    pub fn add_with_permanent(
        &mut self,
        catalog: &Catalog,
        reader: &Principal,
        filter: &SmolStr,
        (granted, position): (SubscriptionOptions, LogPosition),
        settings: BackfillSettings,
    ) {
        let mut patterns = self.custom_patterns(catalog, reader, filter);
        if catalog.type_of(reader).is_application() {
            let names = catalog.with_client(&self.labels, ClientIdValue::Sent(&self.client_id));
            let entries = select_filter(reader, filter, &names, settings.topics).into_entries();
            patterns.extend(entries.filter(RuleEntry::reads_permanent).map(ReadPattern::Granted));
        } else {
            let stored =
                resolve::filter(reader, filter, catalog, settings.topics).ok().and_then(|it| it.stored());
            let filters = stored.into_iter().flat_map(|it| it.filters);
            patterns.extend(filters.map(|it| ReadPattern::Permanent(it.filter().into(), it.name.clone())));
        }
        self.retains_permanent = settings.retain_flag_on_stored;
        self.insert(filter, granted, position, patterns);
    }

    fn custom_patterns(&self, catalog: &Catalog, reader: &Principal, filter: &SmolStr) -> Vec<ReadPattern> {
        let names = catalog.with_client(&self.labels, ClientIdValue::Sent(&self.client_id));
        patterns(&names, reader, filter).into_iter().map(ReadPattern::Custom).collect()
    }

    fn insert(
        &mut self,
        filter: &SmolStr,
        granted: SubscriptionOptions,
        position: LogPosition,
        patterns: Vec<ReadPattern>,
    ) {
        self.remove(filter);
        self.newest = position;
        if patterns.is_empty() {
            return;
        }
        let beginning: Arc<str> = Arc::from("");
        let numbered = patterns.iter().enumerate();
        self.next.extend(numbered.map(|(number, it)| it.position(Arc::clone(&beginning), filter, number)));
        let patterns = patterns.into_iter().map(|pattern| (pattern, Some(Arc::clone(&beginning)))).collect();
        self.subscriptions.insert(filter.clone(), Subscription { granted, position, patterns });
    }

    /// Stops reading for a removed subscription.
    pub fn remove(&mut self, filter: &str) {
        let Some((filter, old)) = self.subscriptions.remove_entry(filter) else { return };
        for (number, (pattern, next)) in old.patterns.into_iter().enumerate() {
            if let Some(topic) = next {
                self.next.remove(&pattern.position(topic, &filter, number));
            }
        }
    }

    /// Whether the reader can track another overtaken topic, so that a live message may be sent first.
    pub fn may_be_overtaken(&self) -> bool {
        self.overtaken.len() < OVERTAKEN_TOPICS_MAX
    }

    /// Makes the current subscriptions skip this message, because the client receives it or a newer value live.
    pub fn skip(&mut self, message: &StoredMessage) {
        // A newer message is skipped anyway, so a busy fleet's updates need no entries.
        let is_older = LogPosition { index: message.index, offset: message.offset } <= self.newest;
        if is_older && self.next.first().is_some_and(|next| next.topic <= message.topic) {
            self.overtaken.insert(Arc::clone(&message.topic), self.newest);
        }
    }

    /// Peeks at the next message. Returns `None` if that message was removed or must be skipped.
    pub fn look(&self, catalog: &Catalog, reader: &Principal, now: Timestamp) -> Option<DueMessage> {
        let first = self.next.first()?;
        let (topic, space) = (&first.topic, reader.space());
        let message = catalog.stored_message(&space, topic)?;
        let may_read = || catalog.may_read(reader, &self.labels, ClientIdValue::Sent(&self.client_id), topic);
        let is_selected = |pattern: &ReadPattern| {
            topic::matches(pattern.filter(), topic)
                && match (pattern, &space) {
                    (ReadPattern::Granted(entry), SpaceId::Registry(id)) => {
                        entry.admits(topic, id, catalog) && may_read()
                    }
                    _ => true,
                }
        };
        let granted = self.at(first).filter_map(|at| {
            self.subscriptions.get(&at.filter).filter(|it| is_selected(&it.patterns[at.number].0))
        });
        let stored = LogPosition { index: message.index, offset: message.offset };
        let is_canonical = first.name == StoredName::CANONICAL;
        let overtaken = self.overtaken.get(topic).filter(|_| is_canonical);
        let is_due =
            |it: &&Subscription| stored <= it.position && overtaken.is_none_or(|at| *at < it.position);
        let granted: Vec<_> = granted.filter(is_due).map(|it| it.granted).collect();
        let qos = granted.iter().map(|it| it.qos).max()?.min(message.qos);
        let is_custom = !topic.starts_with('$');
        if is_custom && !(may_read() && is_valid(catalog, &space, &message)) {
            return None;
        }
        let name = match &space {
            SpaceId::Registry(id) if !is_canonical => first.name.of(&CanonicalTopic::parse(topic, id).ok()?),
            _ => Arc::clone(topic),
        };
        let identifiers = granted.iter().filter_map(|it| it.identifier).collect();
        let retain = is_custom || self.retains_permanent;
        Some(DueMessage { properties: message.sendable_at(now)?, message, name, retain, qos, identifiers })
    }

    /// Advances past the next message. Returns the cost of the search, as a number of messages.
    pub fn advance(&mut self, catalog: &Catalog, reader: &Principal) -> usize {
        let Some(first) = self.next.first().cloned() else { return 0 };
        let (space, mut examined) = (reader.space(), 0);
        while self.overtaken.first_key_value().is_some_and(|(passed, _)| *passed <= first.topic) {
            self.overtaken.pop_first();
        }
        let here: Vec<_> = self.at(&first).cloned().collect();
        for position in here {
            self.next.remove(&position);
            let Some(subscription) = self.subscriptions.get_mut(&position.filter) else { continue };
            let (pattern, next) = &mut subscription.patterns[position.number];
            *next = pattern.topic_after(catalog, &space, &first.topic, &mut examined);
            if let Some(next) = next {
                self.next.insert(PatternPosition { topic: Arc::clone(next), ..position });
            } else if subscription.patterns.iter().all(|(_, next)| next.is_none()) {
                self.subscriptions.remove(&position.filter);
            }
        }
        examined / EXAMINED_PER_MESSAGE
    }

    /// The patterns with the same topic and name as `first`, which must be the first in `next`.
    fn at<'a>(&'a self, first: &'a PatternPosition) -> impl Iterator<Item = &'a PatternPosition> {
        self.next.iter().take_while(move |it| it.topic == first.topic && it.name == first.name)
    }
}

/// Narrows a filter to the custom patterns that `reader` has under the current rules, ignoring their exceptions.
fn patterns(names: &impl Names, reader: &Principal, filter: &SmolStr) -> Vec<SmolStr> {
    if filter.starts_with('$') {
        return Vec::new();
    }
    match custom_rights(reader, names) {
        Rights::Nothing => Vec::new(),
        Rights::Everything => vec![filter.clone()],
        Rights::Device(_) => select_filter(reader, filter, names, TopicOptions::default())
            .into_entries()
            .map(|it| it.pattern)
            .collect(),
    }
}

/// Whether the publisher could still publish the message: the publisher exists and has permission, and the topic still
/// resolves to a custom topic.
pub(super) fn is_valid(catalog: &Catalog, space: &SpaceId, message: &StoredMessage) -> bool {
    let SpaceId::Registry(registry) = space else { return true };
    let registry = registry.clone();
    let publisher = match message.publishing_device().cloned() {
        Some(device) => Principal::Device { device, registry },
        None => Principal::Registry(registry),
    };
    let labels = message.claims().cloned().map_or(LabelSource::Device, LabelSource::Claims);
    // The publisher could choose any client ID again.
    resolve::publish(&publisher, &message.topic, &catalog.with_client(&labels, ClientIdValue::Any))
        .is_ok_and(|topic| topic.is_custom())
}

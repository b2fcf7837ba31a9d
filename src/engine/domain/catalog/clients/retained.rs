//! A cursor over the retained messages that a session's new subscriptions have yet to receive.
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
use crate::domain::catalog::command::LogPosition;
use crate::domain::catalog::entity::StoredMessage;
use crate::domain::catalog::state::Catalog;
use crate::domain::label_source::LabelSource;
use crate::domain::names::Names;
use crate::domain::pattern::ClientIdValue;
use crate::domain::permission::custom_rights;
use crate::domain::principal::{Principal, SpaceId};
use crate::domain::resolve::{self, TopicOptions};
use crate::domain::rights::Rights;
use crate::domain::rule_selection::select_filter;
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

/// The position of one session in the retained messages of its space.
#[derive(Debug, Default)]
pub struct RetainedReader {
    labels: LabelSource,
    /// The value of `{client_id}`; empty if there is none.
    client_id: SmolStr,
    /// The subscriptions that still have messages to read, by filter.
    subscriptions: BTreeMap<SmolStr, Subscription>,
    /// The next topic of each pattern, with the pattern's filter and index. Each pattern starts at the empty topic,
    /// which sorts before all real topics. A long search can also stop at a topic that does not match.
    next: BTreeSet<(Arc<str>, SmolStr, usize)>,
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
    patterns: Vec<(SmolStr, Option<Arc<str>>)>,
}

/// A retained message that is ready to send.
#[derive(Debug)]
pub struct DueMessage {
    pub message: Arc<StoredMessage>,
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
        self.remove(filter);
        self.newest = position;
        let beginning: Arc<str> = Arc::from("");
        let patterns = patterns(
            &catalog.with_client(&self.labels, ClientIdValue::Sent(&self.client_id)),
            reader,
            filter,
        );
        if patterns.is_empty() {
            return;
        }
        self.next.extend((0..patterns.len()).map(|number| (Arc::clone(&beginning), filter.clone(), number)));
        let patterns = patterns.into_iter().map(|pattern| (pattern, Some(Arc::clone(&beginning)))).collect();
        self.subscriptions.insert(filter.clone(), Subscription { granted, position, patterns });
    }

    /// Stops reading for a removed subscription.
    pub fn remove(&mut self, filter: &str) {
        let Some((filter, old)) = self.subscriptions.remove_entry(filter) else { return };
        for (number, (_, next)) in old.patterns.into_iter().enumerate() {
            if let Some(topic) = next {
                self.next.remove(&(topic, filter.clone(), number));
            }
        }
    }

    /// Whether the reader can track another overtaken topic, so that a live message may be sent first.
    pub fn may_be_overtaken(&self) -> bool {
        self.overtaken.len() < OVERTAKEN_TOPICS_MAX
    }

    /// Makes the current subscriptions skip this message, because the client receives it or a newer value live.
    pub fn skip(&mut self, message: &StoredMessage) {
        if self.next.first().is_some_and(|(next, ..)| *next <= message.topic) {
            self.overtaken.insert(Arc::clone(&message.topic), self.newest);
        }
    }

    /// Peeks at the next message. Returns `None` if that message was removed or must be skipped.
    pub fn look(&self, catalog: &Catalog, reader: &Principal, now: Timestamp) -> Option<DueMessage> {
        let (topic, ..) = self.next.first()?;
        let space = reader.space();
        let message = catalog.stored_message(&space, topic)?;
        let granted = self.at(topic).filter_map(|(_, filter, number)| {
            self.subscriptions.get(filter).filter(|it| topic::matches(&it.patterns[*number].0, topic))
        });
        let stored = LogPosition { index: message.index, offset: message.offset };
        let overtaken = self.overtaken.get(topic);
        let is_due =
            |it: &&Subscription| stored <= it.position && overtaken.is_none_or(|at| *at < it.position);
        let granted: Vec<_> = granted.filter(is_due).map(|it| it.granted).collect();
        let qos = granted.iter().map(|it| it.qos).max()?.min(message.qos);
        let may_read = catalog.may_read(reader, &self.labels, ClientIdValue::Sent(&self.client_id), topic);
        if !may_read || !is_valid(catalog, &space, &message) {
            return None;
        }
        let identifiers = granted.iter().filter_map(|it| it.identifier).collect();
        Some(DueMessage { properties: message.sendable_at(now)?, message, qos, identifiers })
    }

    /// Advances past the next message. Returns the cost of the search, as a number of messages.
    pub fn advance(&mut self, catalog: &Catalog, reader: &Principal) -> usize {
        let Some((topic, ..)) = self.next.first().cloned() else { return 0 };
        let (topics, mut examined) = (catalog.messages.by_space.get(&reader.space()), 0);
        while self.overtaken.first_key_value().is_some_and(|(passed, _)| *passed <= topic) {
            self.overtaken.pop_first();
        }
        let here: Vec<_> = self.at(&topic).cloned().collect();
        for place in here {
            self.next.remove(&place);
            let (_, filter, number) = place;
            let Some(subscription) = self.subscriptions.get_mut(&filter) else { continue };
            let (pattern, next) = &mut subscription.patterns[number];
            *next = topics.and_then(|topics| {
                let scan = message_scan::examine(topics, pattern, Bound::Excluded(&topic));
                let ((row, _), _) = scan
                    .inspect(|_| examined += 1)
                    .zip(1..)
                    .find(|((_, is_match), count)| *is_match || *count == EXAMINED_TOPICS_MAX.get())?;
                Some(row.topic())
            });
            if let Some(next) = next {
                self.next.insert((Arc::clone(next), filter, number));
            } else if subscription.patterns.iter().all(|(_, next)| next.is_none()) {
                self.subscriptions.remove(&filter);
            }
        }
        examined / EXAMINED_PER_MESSAGE
    }

    /// The patterns that are positioned at `topic`, which must be the first topic in `next`.
    fn at<'a>(&'a self, topic: &'a Arc<str>) -> impl Iterator<Item = &'a (Arc<str>, SmolStr, usize)> {
        self.next.iter().take_while(move |(next, ..)| next == topic)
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

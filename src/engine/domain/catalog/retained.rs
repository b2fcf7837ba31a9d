//! What new subscriptions are still to be sent of the retained messages on free topics.
//!
//! They are read from the catalog piece by piece, in the order of their topics, as fast as the client takes them. So
//! a reader keeps no message in memory, and each topic has the value that it has when it is read.
//! A message that is newer than the subscription is delivered live and is skipped. So is one that a live message has
//! overtaken: no client gets an old value after a newer one.
//!
//! Rights are also checked at the time of reading: the reader's, and the publisher's. A message whose publisher could
//! not send it any more is not delivered (A18).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use smol_str::SmolStr;

use super::command::LogPosition;
use super::entity::StoredMessage;
use super::state::Catalog;
use crate::domain::permission::{Action, free_rights};
use crate::domain::principal::{Principal, SpaceId};
use crate::domain::resolve::{self, free_selection};
use crate::domain::rights::Rights;
use crate::domain::subscription::SubscriptionOptions;
use crate::domain::timestamp::Timestamp;
use crate::mqtt::qos::QoS;

/// Topics that a reader remembers as overtaken before it asks for no more; about 16 MiB.
const OVERTAKEN_TOPICS_MAX: usize = 250_000;

/// The position of one session in the retained messages of its space.
#[derive(Debug, Default)]
pub struct RetainedReader {
    /// By filter, the subscriptions that are not finished.
    subscriptions: BTreeMap<SmolStr, Subscription>,
    /// For each pattern the topic that it comes to next, with its filter and number. Begins with the empty topic, which
    /// does not exist.
    next: BTreeSet<(Arc<str>, SmolStr, usize)>,
    /// The position of the newest subscription.
    newest: LogPosition,
    /// Topics still to come that are skipped for the subscriptions up to a position.
    overtaken: BTreeMap<Arc<str>, LogPosition>,
}

#[derive(Debug)]
struct Subscription {
    granted: SubscriptionOptions,
    /// The position of the command that began it.
    position: LogPosition,
    /// What the filter selects of the free topics, with the topic that each pattern comes to next.
    patterns: Vec<(SmolStr, Option<Arc<str>>)>,
}

/// A retained message that is to be sent now.
#[derive(Debug)]
pub struct DueMessage<'a> {
    /// The message.
    pub message: &'a StoredMessage,
    /// Its current properties, in the encoding of MQTT 5.
    pub properties: Bytes,
    /// The QoS for the reader.
    pub qos: QoS,
    /// The identifiers of the subscriptions that it is sent for.
    pub identifiers: BTreeSet<u32>,
}

impl RetainedReader {
    /// Whether everything was read.
    pub fn is_empty(&self) -> bool {
        self.next.is_empty()
    }

    /// A subscription has begun with the command at `position`. An unfinished one with the same filter restarts, so
    /// there are never more than the session may have.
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
        let patterns = patterns(catalog, reader, filter);
        if patterns.is_empty() {
            return;
        }
        self.next.extend((0..patterns.len()).map(|number| (Arc::clone(&beginning), filter.clone(), number)));
        let patterns = patterns.into_iter().map(|pattern| (pattern, Some(Arc::clone(&beginning)))).collect();
        self.subscriptions.insert(filter.clone(), Subscription { granted, position, patterns });
    }

    /// A subscription has ended.
    pub fn remove(&mut self, filter: &str) {
        let Some((filter, old)) = self.subscriptions.remove_entry(filter) else { return };
        for (number, (_, next)) in old.patterns.into_iter().enumerate() {
            if let Some(topic) = next {
                self.next.remove(&(topic, filter.clone(), number));
            }
        }
    }

    /// Whether there is memory for live messages to go ahead of those that are still to be read.
    pub fn may_be_overtaken(&self) -> bool {
        self.overtaken.len() < OVERTAKEN_TOPICS_MAX
    }

    /// The present subscriptions skip this message: the client gets it, or a newer one of its topic, live.
    pub fn skip(&mut self, message: &StoredMessage) {
        if self.next.first().is_some_and(|(next, ..)| *next <= message.topic) {
            self.overtaken.insert(Arc::clone(&message.topic), self.newest);
        }
    }

    /// The next message. `None` if it is not for the reader, or gone.
    pub fn look<'a>(
        &self,
        catalog: &'a Catalog,
        reader: &Principal,
        now: Timestamp,
    ) -> Option<DueMessage<'a>> {
        let (topic, ..) = self.next.first()?;
        let space = reader.space();
        let message = catalog.stored_message(&space, topic)?;
        let granted = self.at(topic).filter_map(|(_, filter, _)| self.subscriptions.get(filter));
        let stored = LogPosition { index: message.index, offset: message.offset };
        let overtaken = self.overtaken.get(topic);
        let is_due =
            |it: &&Subscription| stored <= it.position && overtaken.is_none_or(|at| *at < it.position);
        let granted: Vec<_> = granted.filter(is_due).map(|it| it.granted).collect();
        let qos = granted.iter().map(|it| it.qos).max()?.min(message.qos);
        let may_read = free_rights(reader, catalog).allow(Action::Subscribe, topic);
        if !may_read || !is_valid(catalog, &space, message) {
            return None;
        }
        let identifiers = granted.iter().filter_map(|it| it.identifier).collect();
        Some(DueMessage { message, properties: message.sendable_at(now)?, qos, identifiers })
    }

    /// Advances past the next message.
    pub fn advance(&mut self, catalog: &Catalog, reader: &Principal) {
        let Some((topic, ..)) = self.next.first().cloned() else { return };
        let space = reader.space();
        while self.overtaken.first_key_value().is_some_and(|(passed, _)| *passed <= topic) {
            self.overtaken.pop_first();
        }
        let here: Vec<_> = self.at(&topic).cloned().collect();
        for place in here {
            self.next.remove(&place);
            let (_, filter, number) = place;
            let Some(subscription) = self.subscriptions.get_mut(&filter) else { continue };
            let (pattern, next) = &mut subscription.patterns[number];
            *next = catalog.stored_after(&space, pattern, &topic).map(|found| Arc::clone(&found.topic));
            if let Some(next) = next {
                self.next.insert((Arc::clone(next), filter, number));
            } else if subscription.patterns.iter().all(|(_, next)| next.is_none()) {
                self.subscriptions.remove(&filter);
            }
        }
    }

    /// All that have come to the first topic.
    fn at<'a>(&'a self, topic: &'a Arc<str>) -> impl Iterator<Item = &'a (Arc<str>, SmolStr, usize)> {
        self.next.iter().take_while(move |(next, ..)| next == topic)
    }
}

/// What a filter selects of the free topics, by the current rules.
pub(super) fn patterns(catalog: &Catalog, reader: &Principal, filter: &SmolStr) -> Vec<SmolStr> {
    if filter.starts_with('$') {
        return Vec::new();
    }
    match free_rights(reader, catalog) {
        Rights::Nothing => Vec::new(),
        Rights::Everything => vec![filter.clone()],
        Rights::Device(_) => {
            let subscription = std::iter::once((filter.as_str(), QoS::AtMostOnce));
            let selection = free_selection(reader, subscription, catalog).unwrap_or_default();
            selection.into_iter().map(|(pattern, _)| pattern).collect()
        }
    }
}

/// Whether the publisher of a message could send it now: it exists, it has the right, and the name is still free.
pub(super) fn is_valid(catalog: &Catalog, space: &SpaceId, message: &StoredMessage) -> bool {
    let SpaceId::Registry(registry) = space else { return true };
    let registry = registry.clone();
    let publisher = match message.publisher.clone() {
        Some(device) => Principal::Device { device, registry },
        None => Principal::Registry(registry),
    };
    resolve::publish(&publisher, &message.topic, catalog).is_ok_and(|topic| topic.is_free())
}

//! Reads and writes stored messages: the last message of each `state` or `config` topic, and retained messages.

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use rookery_thresholds::Threshold;

use super::message_scan::{matches, matches_from};
use super::space_messages::{MessageRow, SpaceMessages};
use super::write_order::Moment;
use crate::domain::address::CanonicalTopic;
use crate::domain::catalog::command::{LogPosition, SetPermanent};
use crate::domain::catalog::entity::StoredPublisher;
use crate::domain::catalog::entity::{Resource, StoredMessage};
use crate::domain::catalog::event::Event;
use crate::domain::catalog::gates::Gate;
use crate::domain::catalog::queues::spool_table::SpoolItem;
use crate::domain::catalog::rejection::{Limit, Rejection};
use crate::domain::catalog::state::{Catalog, not_found};
use crate::domain::device_type::DeviceType;
use crate::domain::fairness::{SharedResource, is_small_update};
use crate::domain::id::DeviceId;
use crate::domain::label_source::LabelSource;
use crate::domain::names::Names as _;
use crate::domain::principal::{Principal, SpaceId};
use crate::domain::session::SessionId;
use crate::domain::timestamp::Timestamp;

/// Maximum number of expired messages removed at once, which bounds the time to apply a command.
const EXPIRED_MAX: Threshold = Threshold::new(32, 2);

/// The stored messages that a filter matches.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Selection {
    /// In string order of the topics.
    pub messages: Vec<Arc<StoredMessage>>,
    /// Whether more messages match than were requested. Yandex IoT Core guarantees at most 1,000.
    pub truncated: bool,
}

impl Catalog {
    /// The stored message of one canonical topic. A small message is returned as a copy.
    pub fn stored_message(&self, space: &SpaceId, topic: &str) -> Option<Arc<StoredMessage>> {
        self.messages.by_space.get(space)?.get(topic)
    }

    /// The payload of a topic, if the catalog shares the payload with its readers instead of returning copies. That is
    /// true of every large payload.
    pub fn shared_payload(&self, space: &SpaceId, topic: &str) -> Option<&Bytes> {
        Some(&self.messages.by_space.get(space)?.get_whole(topic)?.payload)
    }

    /// Up to `max` stored messages that match a valid canonical filter. The cost is proportional to the number of
    /// matches plus the number of distinct levels at each `+`.
    pub fn stored_messages(&self, space: &SpaceId, filter: &str, max: usize) -> Selection {
        let mut selection = Selection { messages: Vec::new(), truncated: false };
        let Some(topics) = self.messages.by_space.get(space) else { return selection };
        for message in matches(topics, filter) {
            if selection.messages.len() == max {
                selection.truncated = true;
                break;
            }
            selection.messages.push(message);
        }
        selection
    }

    /// The number of stored messages, and their quota bytes.
    pub fn stored_message_totals(&self) -> (u64, u64) {
        let count = self.messages.by_space.values().map(SpaceMessages::len).sum::<usize>();
        (count as u64, self.messages.bytes)
    }

    /// Whether the space stores retained messages on custom topics.
    pub fn keeps_retained(&self, space: &SpaceId) -> bool {
        match space {
            SpaceId::Broker(id) => self.brokers.get(id).is_some_and(|broker| broker.retained),
            SpaceId::Registry(id) => self.rules_of(id).is_some(),
        }
    }

    /// Whether any topic of a space has a stored message.
    pub fn has_stored_messages(&self, space: &SpaceId) -> bool {
        self.messages.by_space.contains_key(space)
    }

    /// Whether a new subscription has to look for retained messages in a space.
    pub fn may_have_retained(&self, space: &SpaceId) -> bool {
        self.has_stored_messages(space) && self.keeps_retained(space)
    }

    /// The stored message of the first topic after `after` that a valid filter over canonical topics matches.
    pub(super) fn stored_after(
        &self,
        space: &SpaceId,
        filter: &str,
        after: &str,
    ) -> Option<Arc<StoredMessage>> {
        matches_from(self.messages.by_space.get(space)?, filter, Bound::Excluded(after)).next()
    }

    /// The stored messages after the topic `after` that a valid filter over canonical topics matches, in string order;
    /// all if the filter is empty.
    pub(in crate::domain::catalog) fn stored_messages_after<'a>(
        &'a self,
        space: &SpaceId,
        filter: &'a str,
        after: &str,
    ) -> Box<dyn Iterator<Item = Arc<StoredMessage>> + 'a> {
        let Some(topics) = self.messages.by_space.get(space) else { return Box::new(std::iter::empty()) };
        let from = Bound::Excluded(after);
        if filter.is_empty() {
            return Box::new(topics.rows_from(from).map(MessageRow::message));
        }
        Box::new(matches_from(topics, filter, from))
    }

    pub(in crate::domain::catalog) fn set_permanent(
        &mut self,
        position: LogPosition,
        input: SetPermanent,
        events: &mut Vec<Event>,
    ) -> Result<(), Rejection> {
        self.set_permanent_as_of(position, input.at, input, events)
    }

    /// The stored message gets the time `arrived_at`. Its queued copies have the time of the proposal, because their
    /// age shows how far the spool lags.
    pub(super) fn set_permanent_as_of(
        &mut self,
        position: LogPosition,
        arrived_at: Timestamp,
        mut input: SetPermanent,
        events: &mut Vec<Event>,
    ) -> Result<(), Rejection> {
        let tag = input.tag.filter(|tag| self.has_persistent_session(tag.publisher.session()));
        if tag.is_some_and(|tag| self.seen.get(&tag.publisher.session()).is_some_and(|seen| seen.has(&tag))) {
            return Ok(());
        }
        let item = self.has_queues(&input.space).then(|| {
            let origin = input.origin.and_then(|connection| self.persistent_session_of(connection));
            let connection = input.origin.and_then(|connection| self.sessions.get(connection));
            SpoolItem::message(
                &input,
                !input.topic.starts_with('$'),
                true,
                false,
                (origin, self.publisher_of(&input)),
                self.client_id_for_outputs(&input.space, connection.map(|it| &it.client_id)),
            )
        });
        item.as_ref().map_or(Ok(()), |item| self.spool.check_room(item))?;
        let connection = input.publisher.as_ref().and(input.origin).and_then(|id| self.sessions.get(id));
        let labels = connection.map(|it| it.credential.labels().clone()).unwrap_or_default();
        input.at = arrived_at;
        let (topic, index) = (self.store_message(position, &input, &labels)?, position.index);
        if let Some(tag) = tag {
            Arc::make_mut(self.seen.entry(tag.publisher.session()).or_default()).insert(&tag);
        }
        let SetPermanent { space, payload, properties, qos, at, origin, publisher, .. } = input;
        events.push(Event::PermanentSet {
            space,
            topic,
            payload,
            properties,
            qos,
            index,
            at,
            origin,
            publisher,
        });
        if let Some(item) = item {
            self.add_to_spool(item, None, events);
        }
        Ok(())
    }

    /// Stores a message, or clears the topic if the payload is empty.
    pub(in crate::domain::catalog) fn store_message(
        &mut self,
        LogPosition { index, offset }: LogPosition,
        input: &SetPermanent,
        publisher_labels: &LabelSource,
    ) -> Result<CanonicalTopic, Rejection> {
        let SetPermanent { space, topic, payload, properties, qos, at, publisher, .. } = input.clone();
        let canonical = self.storable_topic(&space, &topic, publisher.as_ref(), input.origin)?;
        // Messages that were retained while the registry had topic rules can still be cleared.
        if canonical.is_custom() && !payload.is_empty() && !self.keeps_retained(&space) {
            return Err(Rejection::NotPermanent { topic });
        }
        // This is safe even if the command is then rejected, because expired messages are already invisible.
        self.remove_expired_messages(at);
        let publisher = publisher.map(|device| {
            Arc::new(StoredPublisher { device, claims: publisher_labels.claims_for_publish(&topic) })
        });
        let properties = properties[..].into();
        let message = StoredMessage { topic, payload, properties, qos, index, offset, at, publisher };
        if message.payload.is_empty() {
            self.change_messages(&space, |messages| messages.remove(&space, &message.topic));
            if self.has(Gate::CLEARED_TOPICS) {
                self.messages.cleared.note(&space, &message.topic, Moment { index, at });
            }
        } else {
            let old = self.messages.summary(&space, &message.topic);
            let growth = self.messages.check_room(
                &space,
                (&message, old.as_ref()),
                &self.limits,
                self.limits.retained_topics_max(self.has(Gate::MORE_RETAINED_TOPICS)),
                self.has(Gate::STORED_LIMITS_ON_GROWTH),
            )?;
            match self.check_share(&space, SharedResource::StoredBytes, growth) {
                Err(Rejection::TooMany { limit: Limit::FairShare(_), .. })
                    if self.has(Gate::SMALL_UPDATES) && self.is_small_update(input) => {}
                result => result?,
            }
            let shared = || Arc::new(message.clone());
            self.change_messages(&space, |messages| messages.replace(&space, (&message, old), shared));
        }
        self.messages.cleared.forget_old(at);
        self.review_changed_config(&canonical);
        Ok(canonical)
    }

    /// Whether a message replaces a stored one, and is at most slightly larger.
    pub fn is_small_update(&self, new: &SetPermanent) -> bool {
        let bytes = |payload: &[u8], properties: &[u8]| (payload.len() + properties.len()) as u64;
        self.stored_message(&new.space, &new.topic).is_some_and(|old| {
            is_small_update(bytes(&old.payload, &old.properties), bytes(&new.payload, &new.properties))
        })
    }

    /// The bytes of the expired messages that storing any message would remove.
    pub fn removable_bytes(&self, now: Timestamp) -> u64 {
        self.messages.expired(now).take(EXPIRED_MAX.get()).map(|message| message.counted_bytes()).sum()
    }

    /// Removes some expired messages. Until then they are only hidden from readers.
    fn remove_expired_messages(&mut self, now: Timestamp) {
        for _ in 0..EXPIRED_MAX.get() {
            let Some((space, topic)) = self.messages.first_expired(now) else { return };
            if let Some(old) = self.messages.get(&space, &topic).filter(|_| self.has(Gate::CLEARED_TOPICS)) {
                self.messages.cleared.note(&space, &topic, Moment { index: old.index, at: old.at });
            }
            self.change_messages(&space, |messages| messages.remove(&space, &topic));
        }
    }

    /// Checks a message from a snapshot. Retained messages are kept even if the registry no longer has topic rules.
    pub(in crate::domain::catalog) fn check_restored_message(
        &self,
        space: &SpaceId,
        message: &StoredMessage,
    ) -> Result<(), Rejection> {
        self.storable_topic(space, &message.topic, message.publishing_device(), None).map(drop)
    }

    /// Parses the topic, and checks that it can be stored and that its space, device and publisher exist.
    fn storable_topic(
        &self,
        space: &SpaceId,
        topic: &Arc<str>,
        publisher: Option<&DeviceId>,
        origin: Option<SessionId>,
    ) -> Result<CanonicalTopic, Rejection> {
        let refused = || Rejection::NotPermanent { topic: Arc::clone(topic) };
        let registry = match space {
            SpaceId::Registry(registry) => registry,
            SpaceId::Broker(broker) => {
                let is_custom =
                    !topic.starts_with('$') && publisher.is_none() && self.brokers.contains_key(broker);
                return if is_custom { Ok(CanonicalTopic::custom(topic)) } else { Err(refused()) };
            }
        };
        self.existing_registry(registry)?;
        let existing = |id: &DeviceId| {
            self.device_of_registry(registry, id.as_str())
                .ok_or_else(|| not_found(Resource::Device, id.as_str()))
        };
        if !topic.starts_with('$') {
            publisher.map(existing).transpose()?;
            return Ok(CanonicalTopic::custom(topic));
        }
        let canonical = CanonicalTopic::parse_shared(topic, registry).map_err(|_| refused())?;
        if !canonical.is_permanent() || publisher.is_some() {
            return Err(refused());
        }
        let check_owner =
            || canonical.device().map_or(Ok(()), |id| existing(id)?.require_own_topics("a twin"));
        // Deleting a device ends its sessions, and its type is fixed. So its own session spares the search for it.
        let is_of_owner = origin.and_then(|id| self.sessions.get(id)).is_some_and(|session| {
            session.device_type == DeviceType::Device
                && matches!(&session.principal, Principal::Device { registry: own, device }
                    if own == registry && Some(device) == canonical.device())
        });
        if is_of_owner {
            debug_assert!(check_owner().is_ok(), "a session has outlived its device");
        } else {
            check_owner()?;
        }
        Ok(canonical)
    }
}

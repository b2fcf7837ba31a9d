//! The table of stored messages: quotas, expiry, and lookup by topic filter.

use std::sync::Arc;

use bytes::Bytes;
use imbl::{OrdMap, OrdSet};
use smol_str::SmolStr;

use super::space_messages::{MessageSummary, SpaceMessages, content_bytes, expiry_time};
use super::write_order::ClearedTopics;
use crate::domain::address::DEVICES;
use crate::domain::catalog::entity::StoredMessage;
use crate::domain::catalog::rejection::{Limit, Rejection};
use crate::domain::id::{DeviceId, RegistryId};
use crate::domain::principal::SpaceId;
use crate::domain::quota::CatalogLimits;
use crate::domain::timestamp::Timestamp;
use crate::mqtt::characters::is_sendable;
use crate::mqtt::properties::Properties;

/// The fixed overhead that each stored message adds to the byte quota.
pub const MESSAGE_OVERHEAD_BYTES: u64 = 128;

/// An entity with at most this many topics has no entry in [`Messages::counts`]; nearly all devices have two.
const UNCOUNTED_TOPICS_MAX: usize = 8;

/// All stored messages, with their indices and totals.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(in crate::domain::catalog) struct Messages {
    pub(super) by_space: OrdMap<SpaceId, SpaceMessages>,
    /// Topics per holder.
    counts: OrdMap<Holder, u64>,
    /// The custom topics whose retained message each device published. They are cleared when the device is deleted.
    published: OrdSet<(DeviceId, Arc<str>)>,
    /// Messages with an expiry interval, by expiry time.
    expiring: OrdSet<(Timestamp, SpaceId, Arc<str>)>,
    pub(in crate::domain::catalog) cleared: ClearedTopics,
    pub(in crate::domain::catalog) bytes: u64,
}

/// The entity whose topic quota a stored message counts toward.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Holder {
    /// The device or registry that a permanent topic belongs to.
    Entity(SmolStr),
    /// The device that published the message to a custom topic.
    Publisher(DeviceId),
}

impl Holder {
    fn uncounted_max(&self) -> u64 {
        match self {
            Self::Entity(_) => UNCOUNTED_TOPICS_MAX as u64,
            Self::Publisher(_) => 0,
        }
    }

    /// `None` if a backend or broker client published to a custom topic. Only the byte quota applies then.
    fn of(topic: &str, publishing_device: Option<&DeviceId>) -> Option<Self> {
        if topic.starts_with('$') {
            return topic.split('/').nth(1).map(|id| Self::Entity(id.into()));
        }
        publishing_device.cloned().map(Self::Publisher)
    }
}

impl Messages {
    /// Every message with its space, in order.
    pub(in crate::domain::catalog) fn iter(&self) -> impl Iterator<Item = (&SpaceId, Arc<StoredMessage>)> {
        self.by_space
            .iter()
            .flat_map(|(space, topics)| topics.messages().map(move |message| (space, message)))
    }

    pub(in crate::domain::catalog) fn get(&self, space: &SpaceId, topic: &str) -> Option<Arc<StoredMessage>> {
        self.by_space.get(space)?.get(topic)
    }

    /// The estimated memory of all messages. Visits each space.
    pub(in crate::domain::catalog) fn memory_bytes(&self) -> u64 {
        /// In addition to the topic, payload and properties. A page holds the common part of its topics once.
        const ROW_BYTES: u64 = 20;
        const WHOLE_MESSAGE_BYTES: u64 = 280;
        let count = |of_space: fn(&SpaceMessages) -> usize| {
            self.by_space.values().map(of_space).sum::<usize>() as u64
        };
        let content_bytes = self.bytes - count(SpaceMessages::len) * MESSAGE_OVERHEAD_BYTES;
        content_bytes
            + count(SpaceMessages::len) * ROW_BYTES
            + count(SpaceMessages::whole_count) * WHOLE_MESSAGE_BYTES
            + self.cleared.memory_bytes()
    }

    /// The message that a new one on this topic would replace.
    pub(super) fn summary(&self, space: &SpaceId, topic: &str) -> Option<MessageSummary> {
        self.by_space.get(space)?.summary(topic)
    }

    /// Returns by how many bytes the table would grow. With `limits_only_growth`, a table that exceeds a lowered limit
    /// still accepts a replacement that is no larger.
    pub(in crate::domain::catalog) fn check_room(
        &self,
        space: &SpaceId,
        (message, old): (&StoredMessage, Option<&MessageSummary>),
        limits: &CatalogLimits,
        retained_topics_max: u64,
        limits_only_growth: bool,
    ) -> Result<u64, Rejection> {
        // If the same publisher replaces a message, the topic is already counted.
        if old.is_none_or(|old| old.publishing_device.as_ref() != message.publishing_device())
            && let Some(holder) = &Holder::of(&message.topic, message.publishing_device())
        {
            let (limit, max) = match holder {
                Holder::Entity(_) => {
                    (Limit::PermanentTopicsPerEntity, limits.permanent_topics_per_entity_max)
                }
                Holder::Publisher(_) => (Limit::RetainedTopicsPerDevice, retained_topics_max),
            };
            if self
                .counts
                .get(holder)
                .copied()
                .unwrap_or_else(|| self.uncounted_topics(space, &message.topic))
                >= max
            {
                return Err(Rejection::TooMany { limit, max });
            }
        }
        let old_bytes = old.map_or(0, |old| counted_bytes(&message.topic, old.content_bytes));
        let bytes = self.bytes - old_bytes + message.counted_bytes();
        let max = limits.permanent_bytes_max;
        if bytes > max && (bytes > self.bytes || !limits_only_growth) {
            return Err(Rejection::TooMany { limit: Limit::PermanentBytes, max });
        }
        Ok(bytes.saturating_sub(self.bytes))
    }

    pub(in crate::domain::catalog) fn insert(
        &mut self,
        space: &SpaceId,
        message: impl Into<Arc<StoredMessage>>,
    ) {
        let message: Arc<StoredMessage> = message.into();
        let old = self.summary(space, &message.topic);
        self.replace(space, (&message, old), || Arc::clone(&message));
    }

    /// As [`Self::insert`], with the [`Self::summary`] of the topic. Calls `shared` unless the message is packed.
    pub(super) fn replace(
        &mut self,
        space: &SpaceId,
        (message, old): (&StoredMessage, Option<MessageSummary>),
        shared: impl FnOnce() -> Arc<StoredMessage>,
    ) {
        self.bytes += message.counted_bytes();
        match self.by_space.get_mut(space) {
            Some(topics) => topics.insert_with(message, shared),
            None => self.by_space.entry(space.clone()).or_default().insert_with(message, shared),
        }
        if let Some(at) = old.as_ref().and_then(|old| old.expires_at) {
            self.expiring.remove(&(at, space.clone(), Arc::clone(&message.topic)));
        }
        if let Some(at) = message.expires_at() {
            self.expiring.insert((at, space.clone(), Arc::clone(&message.topic)));
        }
        let Some(old) = old else { return self.count(space, message) };
        self.bytes -= counted_bytes(&message.topic, old.content_bytes);
        if old.publishing_device.as_ref() != message.publishing_device() {
            self.release(&message.topic, old.publishing_device.as_ref());
            self.count(space, message);
        }
    }

    /// Like [`Self::insert`] for each message. Faster if these are all messages of the space, as in a snapshot.
    pub(in crate::domain::catalog) fn load(&mut self, space: &SpaceId, topics: &SpaceMessages) {
        if self.by_space.contains_key(space) {
            return topics.messages().for_each(|message| self.insert(space, message));
        }
        self.by_space.insert(space.clone(), topics.clone());
        let mut messages = topics.messages().peekable();
        while let Some(first) = messages.next() {
            let prefix = entity_prefix(&first.topic);
            let rest =
                std::iter::from_fn(|| messages.next_if(|it| prefix.is_some_and(|p| it.topic.starts_with(p))));
            let mut entity_topics = 0;
            for message in std::iter::once(Arc::clone(&first)).chain(rest) {
                entity_topics += 1;
                self.bytes += message.counted_bytes();
                self.expiring
                    .extend(message.expires_at().map(|at| (at, space.clone(), Arc::clone(&message.topic))));
            }
            if !first.topic.starts_with('$') {
                self.count(space, &first);
            } else if entity_topics > UNCOUNTED_TOPICS_MAX {
                self.counts
                    .extend(Holder::of(&first.topic, None).map(|holder| (holder, entity_topics as u64)));
            }
        }
    }

    pub(in crate::domain::catalog) fn remove(&mut self, space: &SpaceId, topic: &str) {
        let Some(topics) = self.by_space.get_mut(space) else { return };
        let Some(old) = topics.remove(topic) else { return };
        if topics.len() == 0 {
            self.by_space.remove(space);
        }
        if let Some(at) = old.expires_at() {
            self.expiring.remove(&(at, space.clone(), Arc::clone(&old.topic)));
        }
        self.bytes -= old.counted_bytes();
        self.release(&old.topic, old.publishing_device());
    }

    /// The space and topic of the message that expired first, if any has expired.
    pub(super) fn first_expired(&self, now: Timestamp) -> Option<(SpaceId, Arc<str>)> {
        let (at, space, topic) = self.expiring.get_min()?;
        (*at <= now).then(|| (space.clone(), Arc::clone(topic)))
    }

    /// The expired messages, in the order of their expiry.
    pub(in crate::domain::catalog) fn expired(
        &self,
        now: Timestamp,
    ) -> impl Iterator<Item = Arc<StoredMessage>> {
        let expired = self.expiring.iter().take_while(move |(at, ..)| *at <= now);
        expired.filter_map(|(_, space, topic)| self.get(space, topic))
    }

    /// The topics of the entity that a permanent topic belongs to, up to one more than [`UNCOUNTED_TOPICS_MAX`].
    fn uncounted_topics(&self, space: &SpaceId, topic: &str) -> u64 {
        let (Some(topics), Some(prefix)) = (self.by_space.get(space), entity_prefix(topic)) else { return 0 };
        topics.rows_under(prefix).take(UNCOUNTED_TOPICS_MAX + 1).count() as u64
    }

    /// Adds the topic of a message that was just inserted to its holder's count.
    fn count(&mut self, space: &SpaceId, message: &StoredMessage) {
        let Some(holder) = Holder::of(&message.topic, message.publishing_device()) else { return };
        let known = self.counts.get(&holder).map(|count| count + 1);
        let count = match &holder {
            Holder::Publisher(device) => {
                self.published.insert((device.clone(), Arc::clone(&message.topic)));
                known.unwrap_or(1)
            }
            Holder::Entity(_) => known.unwrap_or_else(|| self.uncounted_topics(space, &message.topic)),
        };
        if count > holder.uncounted_max() {
            self.counts.insert(holder, count);
        }
    }

    /// Undoes [`Self::count`].
    fn release(&mut self, topic: &Arc<str>, publishing_device: Option<&DeviceId>) {
        let Some(holder) = Holder::of(topic, publishing_device) else { return };
        if let Holder::Publisher(device) = &holder {
            self.published.remove(&(device.clone(), Arc::clone(topic)));
        }
        match self.counts.get(&holder).copied() {
            Some(count) if count - 1 > holder.uncounted_max() => self.counts.insert(holder, count - 1),
            _ => self.counts.remove(&holder),
        };
    }

    /// The stored messages on a device's own topics.
    pub(in crate::domain::catalog) fn of_device(
        &self,
        registry: &RegistryId,
        device: &DeviceId,
    ) -> impl Iterator<Item = Arc<StoredMessage>> {
        let (space, prefix) = (SpaceId::Registry(registry.clone()), format!("{DEVICES}/{device}/"));
        let rows = self.by_space.get(&space).into_iter().flat_map(|topics| topics.rows_under(&prefix));
        rows.filter_map(|row| self.get(&space, &row.topic())).collect::<Vec<_>>().into_iter()
    }

    /// Removes the stored messages on a deleted device's topics (U-T21). Also removes the device's retained messages on
    /// custom topics, unless another publisher has replaced them.
    pub(in crate::domain::catalog) fn remove_device(&mut self, registry: &RegistryId, device: &DeviceId) {
        let space = SpaceId::Registry(registry.clone());
        let prefix = format!("{DEVICES}/{device}/");
        let Some(topics) = self.by_space.get(&space) else { return };
        let own = topics.rows_under(&prefix).map(|row| row.topic());
        let published = self.published.range((device.clone(), Arc::from(""))..);
        let published = published.take_while(|(publisher, _)| publisher == device).map(|(_, topic)| topic);
        let doomed: Vec<Arc<str>> = own.chain(published.cloned()).collect();
        for topic in doomed {
            self.remove(&space, &topic);
        }
    }

    /// Removes all messages of a space. A registry's devices must already be deleted.
    pub(in crate::domain::catalog) fn remove_space(&mut self, space: &SpaceId) {
        let Some(topics) = self.by_space.remove(space) else { return };
        for message in topics.messages() {
            self.bytes -= message.counted_bytes();
            if let Some(at) = message.expires_at() {
                self.expiring.remove(&(at, space.clone(), Arc::clone(&message.topic)));
            }
        }
        self.counts.remove(&Holder::Entity(space.as_str().into()));
    }
}

/// The first two levels of a permanent topic, with the slash after them.
fn entity_prefix(topic: &str) -> Option<&str> {
    let (end, _) = topic.match_indices('/').nth(1).filter(|_| topic.starts_with('$'))?;
    Some(&topic[..=end])
}

fn counted_bytes(topic: &str, content_bytes: usize) -> u64 {
    (topic.len() + content_bytes) as u64 + MESSAGE_OVERHEAD_BYTES
}

impl StoredMessage {
    /// The size that counts toward the byte quota.
    pub fn counted_bytes(&self) -> u64 {
        counted_bytes(&self.topic, content_bytes(self))
    }

    /// When the message expires, if it has an expiry interval.
    pub fn expires_at(&self) -> Option<Timestamp> {
        expiry_time(self.at, &self.properties)
    }

    /// The properties to send at `now`; `None` if the message has expired or its topic cannot be sent. Older releases
    /// stored topics and properties with characters that make clients disconnect.
    pub fn sendable_at(&self, now: Timestamp) -> Option<Bytes> {
        let properties = self.properties_at(now).filter(|_| is_sendable(&self.topic))?;
        Some(Properties::from_checked(&properties).without_unsendable().map_or(properties, Bytes::from))
    }

    /// The properties with the expiry interval counted down to `now`; `None` if the message has expired.
    pub fn properties_at(&self, now: Timestamp) -> Option<Bytes> {
        let Some(end) = self.expires_at() else { return Some(Bytes::copy_from_slice(&self.properties)) };
        let left = end.nanoseconds.saturating_sub(now.nanoseconds).div_ceil(1_000_000_000);
        if left == 0 {
            return None;
        }
        let mut properties = Vec::with_capacity(self.properties.len());
        let left = u32::try_from(left).unwrap_or(u32::MAX);
        Properties::from_checked(&self.properties).write_with_expiry(left, &mut properties);
        Some(properties.into())
    }
}

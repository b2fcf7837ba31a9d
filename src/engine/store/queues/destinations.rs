//! Finds the queues and partitions that are affected by an item of the spool (the catalog's outbox to the partitions).
//!
//! An item goes only to subscriptions that are older than the item. Any node can therefore tell that a partition does
//! not need an item, without asking that partition.

use super::directory::QueueDirectory;
use crate::domain::address::CanonicalTopic;
use crate::domain::catalog::{Catalog, SpoolItem};
use crate::domain::id::DeviceId;
use crate::domain::index::Matches;
use crate::domain::placement::home_of_message;
use crate::domain::principal::SpaceId;
use crate::domain::queue::QueueAddress;
use crate::domain::queue::copies::{self, QueueCopy};
use crate::domain::session::SessionId;
use crate::domain::stamp::Stamp;
use crate::mqtt::qos::QoS;
use crate::mqtt::topic;

/// The subscription indices of a node.
pub trait SubscriberIndex {
    /// The subscribers of a topic. The result may be newer than `catalog`, but not older.
    fn subscribers(&self, space: &SpaceId, topic: &CanonicalTopic, catalog: &Catalog) -> Matches<SessionId>;
}

impl SubscriberIndex for dyn QueueDirectory {
    fn subscribers(&self, space: &SpaceId, topic: &CanonicalTopic, catalog: &Catalog) -> Matches<SessionId> {
        self.matches(space, topic, catalog)
    }
}

/// The queues of matching outputs, and of matching subscriptions that began no later than `stamp`.
fn copies_of_topic(
    catalog: &Catalog,
    index: &(impl SubscriberIndex + ?Sized),
    space: &SpaceId,
    topic: &str,
    stamp: Stamp,
) -> Vec<QueueCopy> {
    let canonical = match space {
        SpaceId::Registry(registry) if topic.starts_with('$') => CanonicalTopic::parse(topic, registry).ok(),
        _ => Some(CanonicalTopic::custom(topic)),
    };
    let Some(canonical) = canonical else { return Vec::new() };
    let subscribers = index.subscribers(space, &canonical, catalog);
    let mut copies = copies::copies(topic, &subscribers, |session, _, name| {
        let older = catalog.subscribed_since(session).filter(|(_, _, since)| *since <= stamp);
        let matching = older.filter(|(filter, ..)| topic::matches(filter, name));
        Some(matching.map(|(_, options, _)| options).collect())
    });
    copies::add_outputs(&mut copies, catalog.outputs_matching(space, &canonical));
    copies
}

/// The queues that get the message of a spool item.
pub(super) fn copies_of_item(
    catalog: &Catalog,
    index: &(impl SubscriberIndex + ?Sized),
    stamp: Stamp,
    item: &SpoolItem,
) -> Vec<QueueCopy> {
    match item {
        SpoolItem::Message { space, topic, qos, is_stored, is_will, .. } => {
            let all = copies_of_topic(catalog, index, space, topic, stamp);
            // A command, and a will with QoS 0, go straight to the sessions that are connected.
            let is_queued = *is_stored || *is_will && *qos != QoS::AtMostOnce;
            if is_queued { all } else { copies::of_outputs(&all).to_vec() }
        }
        SpoolItem::Lifecycle(event) => {
            let space = SpaceId::Registry(event.registry.clone());
            copies_of_topic(catalog, index, &space, event.topic().as_str(), stamp)
        }
        SpoolItem::Subscribed { .. } | SpoolItem::Fence { .. } => Vec::new(),
    }
}

/// The partitions that a message stored on `topic` now would affect, one bit each.
pub fn partitions_of_topic(
    catalog: &Catalog,
    index: &impl SubscriberIndex,
    space: &SpaceId,
    topic: &str,
    publisher: Option<&DeviceId>,
) -> u64 {
    let home = home_of_message(publisher, topic.as_bytes(), catalog.partition_count());
    copies::partitions_of(&copies_of_topic(catalog, index, space, topic, catalog.stamp()), home)
}

/// The partitions that the item with this stamp affects and that have not consumed the item yet, one bit each.
pub fn pending_partitions(catalog: &Catalog, index: &impl SubscriberIndex, stamp: Stamp) -> u64 {
    let Some(item) = catalog.spooled(stamp) else { return 0 };
    let of_message = |publisher: Option<&DeviceId>, topic: &str| {
        let home = home_of_message(publisher, topic.as_bytes(), catalog.partition_count());
        copies::partitions_of(&copies_of_item(catalog, index, stamp, item), home)
    };
    let affected = match item {
        SpoolItem::Message { topic, publisher, .. } => of_message(publisher.as_ref(), topic),
        SpoolItem::Lifecycle(event) => of_message(Some(&event.device), event.topic().as_str()),
        SpoolItem::Subscribed { session, .. } => QueueAddress::of(*session).map_or(0, |it| 1 << it.partition),
        SpoolItem::Fence { .. } => u64::MAX,
    };
    let lagging = (0..catalog.partition_count()).filter(|partition| catalog.spool_taken(*partition) < stamp);
    affected & lagging.map(|partition| 1_u64 << partition).sum::<u64>()
}

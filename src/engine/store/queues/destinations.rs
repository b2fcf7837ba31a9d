//! Finds the queues and partitions that are affected by an item of the spool (the catalog's outbox to the partitions).
//!
//! An item goes only to subscriptions that are older than the item. Any node can therefore tell that a partition does
//! not need an item, without asking that partition.

use std::ops::Range;
use std::sync::Arc;

use super::directory::QueueDirectory;
use crate::domain::address::CanonicalTopic;
use crate::domain::catalog::{Catalog, SpoolItem};
use crate::domain::id::DeviceId;
use crate::domain::index::{Matches, NameGroup};
use crate::domain::placement::home_of_message;
use crate::domain::principal::SpaceId;
use crate::domain::queue::copies::{self, CopySet, QueueCopy};
use crate::domain::queue::{QueueAddress, QueueId};
use crate::domain::session::{EVERY_PARTITION, SessionId};
use crate::domain::stamp::Stamp;
use crate::domain::subscription::Grant;
use crate::mqtt::qos::QoS;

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

/// The subscribers and outputs of one message.
pub(super) struct Destinations {
    /// Only subscriptions that began no later than this get the message.
    pub(super) stamp: Stamp,
    topic: Arc<str>,
    /// The partition in which shared subscriptions and outputs get the message.
    home: u16,
    subscribers: Matches<SessionId>,
    outputs: Vec<QueueId>,
    /// The number of subscribers with queues, in all partitions.
    pub(super) queue_count: usize,
    /// The partitions that may get the message, one bit each. The others need no search.
    candidates: u64,
}

/// A message whose destinations are wanted.
#[derive(Clone, Copy)]
struct Published<'a> {
    space: &'a SpaceId,
    topic: &'a str,
    publisher: Option<&'a DeviceId>,
    /// Whether the queues of subscribers get the message. Outputs always do.
    is_queued: bool,
}

impl Destinations {
    /// `None` if the item carries no message.
    pub(super) fn of_item(
        catalog: &Catalog,
        index: &(impl SubscriberIndex + ?Sized),
        stamp: Stamp,
        item: &SpoolItem,
    ) -> Option<Self> {
        match item {
            SpoolItem::Message { space, topic, qos, is_stored, is_will, publisher, .. } => {
                // A command, and a will with QoS 0, go straight to the sessions that are connected.
                let is_queued = *is_stored || *is_will && *qos != QoS::AtMostOnce;
                let message = Published { space, topic, publisher: publisher.as_ref(), is_queued };
                Self::of_message(catalog, index, stamp, message)
            }
            SpoolItem::Lifecycle(event) => {
                let (space, topic) = (&SpaceId::Registry(event.registry.clone()), event.topic());
                let publisher = Some(&event.device);
                let message = Published { space, topic: topic.as_str(), publisher, is_queued: true };
                Self::of_message(catalog, index, stamp, message)
            }
            SpoolItem::Subscribed { .. } | SpoolItem::Fence { .. } => None,
        }
    }

    fn of_message(
        catalog: &Catalog,
        index: &(impl SubscriberIndex + ?Sized),
        stamp: Stamp,
        Published { space, topic, publisher, is_queued }: Published<'_>,
    ) -> Option<Self> {
        let canonical = match space {
            SpaceId::Registry(registry) if topic.starts_with('$') => {
                CanonicalTopic::parse(topic, registry).ok()?
            }
            _ => CanonicalTopic::custom(topic),
        };
        let subscribers =
            if is_queued { index.subscribers(space, &canonical, catalog) } else { Matches::new() };
        let mut found = Self {
            stamp,
            topic: topic.into(),
            home: home_of_message(publisher, topic.as_bytes(), catalog.partition_count()),
            queue_count: copies::queued_count(&subscribers),
            subscribers,
            outputs: catalog.outputs_matching(space, &canonical),
            candidates: 0,
        };
        let of_outputs = u64::from(!found.outputs.is_empty()) << found.home;
        found.candidates = found.slices().fold(of_outputs, |all, (partition, ..)| all | 1 << partition);
        Some(found)
    }

    /// Whether a [`QueueSearch`] in this partition can find anything.
    pub(super) fn may_include(&self, partition: u16) -> bool {
        self.candidates >> partition & 1 == 1
    }

    /// The subscribers with queues, in slices: the partition, the position of the name, and the range in its group.
    fn slices(&self) -> impl Iterator<Item = (u16, usize, Range<usize>)> {
        self.subscribers.groups.iter().enumerate().flat_map(move |(position, group)| {
            copies::by_partition(&group.name, &group.targets).scan(0, move |end, (partition, subscribers)| {
                let start = std::mem::replace(end, *end + subscribers.len());
                Some((
                    if partition == EVERY_PARTITION { self.home } else { partition },
                    position,
                    start..*end,
                ))
            })
        })
    }

    /// The partitions that get the message, one bit each. Looks up subscribers only until it finds one per partition.
    fn partitions(&self, catalog: &Catalog) -> u64 {
        let mut affected = u64::from(!self.outputs.is_empty()) << self.home;
        for (partition, position, range) in self.slices() {
            let NameGroup { name, targets } = &self.subscribers.groups[position];
            let gets_copy = |&(session, granted): &(SessionId, Grant)| {
                copies::is_queued(session, granted)
                    && catalog
                        .subscribed_by(session, name, self.stamp)
                        .iter()
                        .any(|options| options.qos != QoS::AtMostOnce)
            };
            if affected >> partition & 1 == 0 && targets[range].iter().any(gets_copy) {
                affected |= 1 << partition;
            }
        }
        affected
    }
}

/// Finds the queues of a message in one partition. Each subscriber costs a lookup in the catalog, so the leader spreads
/// a broadcast over several turns.
pub(super) struct QueueSearch {
    pub(super) destinations: Arc<Destinations>,
    partition: u16,
    /// The subscribers that are not looked up yet: the position of the name, and the range in its group.
    remaining: Vec<(usize, Range<usize>)>,
    found: CopySet,
}

impl QueueSearch {
    pub(super) fn new(destinations: Arc<Destinations>, partition: u16) -> Self {
        let here = destinations.slices().filter(|(of_slice, ..)| *of_slice == partition);
        let remaining = here.map(|(_, position, range)| (position, range)).collect();
        Self { destinations, partition, remaining, found: CopySet::default() }
    }

    /// Looks up at most `max` subscribers, and returns their number. Each call may bring a newer catalog: a
    /// subscription that has ended since then needs no copy.
    pub(super) fn advance(&mut self, catalog: &Catalog, max: usize) -> usize {
        let destinations = &*self.destinations;
        let options = |session, _, name: &str| Some(catalog.subscribed_by(session, name, destinations.stamp));
        let mut count = 0;
        while count < max
            && let Some((position, range)) = self.remaining.pop()
        {
            let NameGroup { name, targets } = &destinations.subscribers.groups[position];
            let end = range.start + range.len().min(max - count);
            self.found.add(&destinations.topic, name, &targets[range.start..end], options);
            count += end - range.start;
            self.remaining.extend((end < range.end).then_some((position, end..range.end)));
        }
        count
    }

    /// The number of subscribers that are not looked up yet.
    pub(super) fn remaining_count(&self) -> usize {
        self.remaining.iter().map(|(_, range)| range.len()).sum()
    }

    pub(super) fn is_done(&self) -> bool {
        self.remaining.is_empty()
    }

    /// The copies of the message in the partition.
    pub(super) fn into_copies(self) -> Vec<QueueCopy> {
        let mut copies = self.found.into_copies();
        if self.partition == self.destinations.home {
            copies::add_outputs(&mut copies, self.destinations.outputs.clone());
        }
        copies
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
    let message = Published { space, topic, publisher, is_queued: true };
    Destinations::of_message(catalog, index, catalog.stamp(), message).map_or(0, |it| it.partitions(catalog))
}

/// The partitions that the item with this stamp affects and that have not consumed the item yet, one bit each.
pub fn pending_partitions(catalog: &Catalog, index: &impl SubscriberIndex, stamp: Stamp) -> u64 {
    let Some(item) = catalog.spooled(stamp) else { return 0 };
    let affected = match item {
        SpoolItem::Message { .. } | SpoolItem::Lifecycle(_) => {
            Destinations::of_item(catalog, index, stamp, item).map_or(0, |it| it.partitions(catalog))
        }
        SpoolItem::Subscribed { session, .. } => QueueAddress::of(*session).map_or(0, |it| 1 << it.partition),
        SpoolItem::Fence { .. } => u64::MAX,
    };
    let lagging = (0..catalog.partition_count()).filter(|partition| catalog.spool_taken(*partition) < stamp);
    affected & lagging.map(|partition| 1_u64 << partition).sum::<u64>()
}

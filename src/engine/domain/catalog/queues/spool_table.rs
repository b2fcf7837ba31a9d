//! The items in the [`super::spool`], the catalog's outbox to the partitions, and how far each partition has read.

use std::sync::Arc;

use bytes::Bytes;
use imbl::{OrdMap, OrdSet};
use smol_str::SmolStr;

use crate::domain::catalog::command::{LogPosition, SetPermanent};
use crate::domain::catalog::rejection::Rejection;
use crate::domain::id::DeviceId;
use crate::domain::lifecycle::LifecycleEvent;
use crate::domain::principal::SpaceId;
use crate::domain::session::{ClientName, SessionId};
use crate::domain::stable_hash::topic_hash;
use crate::domain::stamp::Stamp;
use crate::domain::timestamp::Timestamp;
use crate::mqtt::qos::QoS;

/// Above this size, stored messages and subscriptions that need the spool are rejected. Last wills and lifecycle events
/// may use twice as much, because they cannot be retried. A fence is always accepted.
pub const SPOOL_BYTES_MAX: u64 = 64 << 20;

/// The fixed overhead that each item adds to the spool's size.
const ITEM_OVERHEAD_BYTES: usize = 256;

/// An item for partition leaders to process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SpoolItem {
    /// A message for the queues whose subscriptions predate it. A message that is neither stored nor a last will is a
    /// copy of a device command, and goes only to outputs.
    Message {
        space: SpaceId,
        /// The canonical topic.
        topic: Arc<str>,
        payload: Bytes,
        /// The properties, in MQTT 5 encoding.
        properties: Bytes,
        /// The publish QoS.
        qos: QoS,
        /// Whether the message was stored as the retained message of a custom topic.
        retain: bool,
        /// Whether the catalog stored the message as its topic's current value.
        is_stored: bool,
        is_will: bool,
        /// The publish time.
        at: Timestamp,
        /// The publisher's persistent session, for the No Local option.
        origin: Option<SessionId>,
        /// Set if the publisher is a device.
        publisher: Option<DeviceId>,
        /// The client ID of the publisher. Empty unless an output of the space reads it.
        client_id: SmolStr,
    },
    /// A message that the server publishes.
    Lifecycle(Arc<LifecycleEvent>),
    /// A persistent session needs the stored messages for its new QoS 1 or 2 subscriptions.
    Subscribed {
        session: SessionId,
        /// The filters as sent.
        filters: Vec<SmolStr>,
        /// The log position of the SUBSCRIBE.
        position: LogPosition,
    },
    /// A node's epoch has ended. No message from that epoch may be queued after the last wills of the node's clients.
    Fence { node: u32 },
}

impl SpoolItem {
    pub(in crate::domain::catalog) fn message(
        message: &SetPermanent,
        retain: bool,
        is_stored: bool,
        is_will: bool,
        (origin, publisher): (Option<SessionId>, Option<DeviceId>),
        client_id: SmolStr,
    ) -> Self {
        let SetPermanent { space, topic, payload, properties, qos, at, .. } = message.clone();
        Self::Message {
            space,
            topic,
            payload,
            properties,
            qos,
            retain,
            is_stored,
            is_will,
            at,
            origin,
            publisher,
            client_id,
        }
    }

    /// What the item adds to the size of the spool.
    pub fn counted_bytes(&self) -> u64 {
        let own = match self {
            Self::Message { topic, payload, properties, client_id, .. } => {
                topic.len() + payload.len() + properties.len() + client_id.len()
            }
            Self::Subscribed { filters, .. } => {
                filters.iter().map(|it| it.len() + size_of::<SmolStr>()).sum()
            }
            Self::Lifecycle(event) => {
                event.client.as_ref().map_or(0, |(client_id, _)| client_id.len())
                    + event.command.as_ref().map_or(0, |command| command.counted_bytes() as usize)
                    + event.alarm.as_ref().map_or(0, |alarm| alarm.text_bytes())
            }
            Self::Fence { .. } => 0,
        };
        (own + ITEM_OVERHEAD_BYTES) as u64
    }
}

/// An item in the spool.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SpoolEntry {
    pub item: Arc<SpoolItem>,
    /// For a last will, its client. If that client reconnects, it waits until the item is consumed.
    pub will_of: Option<Arc<ClientName>>,
}

impl SpoolEntry {
    fn will_topic_hash(&self) -> Option<u64> {
        match &*self.item {
            SpoolItem::Message { space, topic, is_will: true, .. } => Some(topic_hash(space.as_str(), topic)),
            _ => None,
        }
    }
}

/// The items, and the progress of each partition.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(in crate::domain::catalog) struct Spool {
    pub(in crate::domain::catalog) entries: OrdMap<Stamp, SpoolEntry>,
    /// The last consumed stamp of each partition. The length is the number of partitions.
    pub(in crate::domain::catalog) taken: Arc<Vec<Stamp>>,
    /// The wills among the items, by client.
    pub(in crate::domain::catalog) wills: OrdSet<(Arc<ClientName>, Stamp)>,
    /// The wills among the items, by the hash of their space and topic.
    pub(in crate::domain::catalog) will_topics: OrdSet<(u64, Stamp)>,
    pub(in crate::domain::catalog) bytes: u64,
}

impl Spool {
    pub(in crate::domain::catalog) fn new(partitions: u16) -> Self {
        Self { taken: Arc::new(vec![Stamp::default(); partitions.into()]), ..Self::default() }
    }

    pub(in crate::domain::catalog) fn has_room(&self, item: &SpoolItem, bytes_max: u64) -> bool {
        self.bytes + item.counted_bytes() <= bytes_max
    }

    pub(in crate::domain::catalog) fn check_room(&self, item: &SpoolItem) -> Result<(), Rejection> {
        if self.has_room(item, SPOOL_BYTES_MAX) { Ok(()) } else { Err(Rejection::SpoolFull) }
    }

    pub(in crate::domain::catalog) fn check_room_for_all(
        &self,
        items: &[SpoolItem],
    ) -> Result<(), Rejection> {
        let Some((last, others)) = items.split_last() else { return Ok(()) };
        let bytes_max = SPOOL_BYTES_MAX.saturating_sub(others.iter().map(SpoolItem::counted_bytes).sum());
        if self.has_room(last, bytes_max) { Ok(()) } else { Err(Rejection::SpoolFull) }
    }

    pub(in crate::domain::catalog) fn insert(&mut self, stamp: Stamp, entry: SpoolEntry) {
        self.bytes += entry.item.counted_bytes();
        if let Some(client) = &entry.will_of {
            self.wills.insert((Arc::clone(client), stamp));
        }
        self.will_topics.extend(entry.will_topic_hash().map(|hash| (hash, stamp)));
        self.entries.insert(stamp, entry);
    }

    pub(in crate::domain::catalog) fn remove(&mut self, stamp: Stamp) {
        let Some(entry) = self.entries.remove(&stamp) else { return };
        self.bytes -= entry.item.counted_bytes();
        if let Some(hash) = entry.will_topic_hash() {
            self.will_topics.remove(&(hash, stamp));
        }
        if let Some(client) = entry.will_of {
            self.wills.remove(&(client, stamp));
        }
    }

    pub(super) fn forget_up_to(&mut self, taken: Stamp) {
        while let Some(&(stamp, _)) = self.entries.get_min().filter(|(stamp, _)| *stamp <= taken) {
            self.remove(stamp);
        }
    }
}

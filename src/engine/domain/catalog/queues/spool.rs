//! The spool: a transactional outbox that holds the catalog's messages until every partition has consumed them.
//!
//! The catalog publishes stored messages and last wills. If a node appended them to queues separately, a crash could
//! store a value that an offline session never receives, and two writers could queue their values in the wrong order.
//! Each partition leader therefore reads them from the spool, in the catalog's order.

use std::ops::Bound;
use std::sync::Arc;

use super::spool_table::{SpoolEntry, SpoolItem};
use crate::domain::address::CanonicalTopic;
use crate::domain::catalog::command::SetPermanent;
use crate::domain::catalog::event::Event;
use crate::domain::catalog::state::Catalog;
use crate::domain::id::DeviceId;
use crate::domain::kind::Kind;
use crate::domain::principal::SpaceId;
use crate::domain::session::ClientName;
use crate::domain::stamp::Stamp;

impl Catalog {
    /// The items after `stamp`, in order.
    pub fn spool_after(&self, stamp: Stamp) -> impl Iterator<Item = (Stamp, &Arc<SpoolItem>)> {
        let later = self.spool.entries.range((Bound::Excluded(stamp), Bound::Unbounded));
        later.map(|(stamp, entry)| (*stamp, &entry.item))
    }

    /// The last stamp that a partition has reported as consumed.
    pub fn spool_taken(&self, partition: u16) -> Stamp {
        self.spool.taken.get(usize::from(partition)).copied().unwrap_or_default()
    }

    /// The total size that counts toward [`SPOOL_BYTES_MAX`].
    pub fn spool_bytes(&self) -> u64 {
        self.spool.bytes
    }

    /// The item with this stamp, while it is in the spool.
    pub fn spooled(&self, stamp: Stamp) -> Option<&SpoolItem> {
        self.spool.entries.get(&stamp).map(|entry| &*entry.item)
    }

    /// The oldest item that a partition is not known to have consumed.
    pub fn first_unconsumed(&self, partition: u16) -> Option<Stamp> {
        self.spool_after(self.spool_taken(partition)).next().map(|(stamp, _)| stamp)
    }

    /// The newest item.
    pub fn newest_spooled(&self) -> Option<Stamp> {
        self.spool.entries.get_max().map(|(stamp, _)| *stamp)
    }

    /// The newest will of a client that is still in the spool.
    pub fn spooled_will(&self, client: &ClientName) -> Option<Stamp> {
        if self.spool.wills.is_empty() {
            return None;
        }
        let (owner, stamp) = self.spool.wills.get_prev(&(Arc::new(client.clone()), self.stamp))?;
        (**owner == *client).then_some(*stamp)
    }

    /// The device that published a stored message. Without a connection, the device is inferred from the topic.
    pub fn publisher_of(&self, message: &SetPermanent) -> Option<DeviceId> {
        let of_connection = || self.sessions.get(message.origin?)?.principal.device().cloned();
        let of_topic = || {
            let SpaceId::Registry(registry) = &message.space else { return None };
            let topic = CanonicalTopic::parse(&message.topic, registry).ok()?;
            topic.device().filter(|_| topic.kind().is_some_and(Kind::is_from_device)).cloned()
        };
        message.publisher.clone().or_else(of_connection).or_else(of_topic)
    }

    pub(in crate::domain::catalog) fn add_to_spool(
        &mut self,
        item: SpoolItem,
        will_of: Option<ClientName>,
        events: &mut Vec<Event>,
    ) -> Stamp {
        let stamp = self.next_stamp();
        self.spool.insert(stamp, SpoolEntry { item: Arc::new(item), will_of: will_of.map(Arc::new) });
        events.push(Event::Spooled);
        stamp
    }

    /// Records the progress of partitions, and removes the items that all partitions have consumed.
    pub(in crate::domain::catalog) fn take_spool(
        &mut self,
        reports: &[(u16, Stamp)],
        events: &mut Vec<Event>,
    ) {
        let now = self.stamp;
        let all = Arc::make_mut(&mut self.spool.taken);
        for (partition, stamp) in reports {
            if let Some(taken) = all.get_mut(usize::from(*partition)) {
                *taken = now.min(*stamp).max(*taken);
            }
        }
        let least = all.iter().min().copied().unwrap_or_default();
        self.spool.forget_up_to(least);
        events.push(Event::SpoolTaken);
    }

    pub(in crate::domain::catalog) fn discard_spooled(&mut self, stamps: &[Stamp], events: &mut Vec<Event>) {
        stamps.iter().for_each(|stamp| self.spool.remove(*stamp));
        events.push(Event::SpoolTaken);
    }
}

//! Dispatches messages that do not come from a connection, and stored messages, which go through the Raft log before
//! they are delivered (U-T22).

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;

use crate::actors::address::slot::OutboxSlot;
use crate::actors::forward::{Forwarding, Ticket};
use crate::actors::message::route::{Route, SharedSubscriptionTarget};
use crate::actors::message::route_cache::RouteLimits;
use crate::actors::message::{AssignedMessage, OutgoingMessage};
use crate::actors::routing::link_routes::LinkCaches;
use crate::actors::routing::{fan_out, lookup};
use crate::actors::shard::{Control, Shards};
use crate::actors::space::table::Spaces;
use crate::actors::space::{Space, UnstoredMessage};
use crate::clock;
use crate::domain::address::CanonicalTopic;
use crate::domain::catalog::command::SetPermanent;
use crate::domain::catalog::{Catalog, Command, Delay, Rejection};
use crate::domain::memory::MemoryUse;
use crate::domain::principal::Principal;
use crate::domain::queue::copies::each_partition;
use crate::domain::queue::once::PublishTag;
use crate::domain::session::SessionId;
use crate::mqtt::properties::Properties;
use crate::mqtt::qos::QoS;
use crate::store::queues::destinations::partitions_of_topic;
use crate::store::queues::{PartitionLoad, QueueAllowance, Queues};
use crate::store::{Barrier, CatalogHandle, StoreError, Urgency, isolation};

/// A message that goes through the Raft log, or does not come from a connection.
#[derive(Debug, Clone)]
pub struct OwnedMessage {
    pub payload: Bytes,
    /// The properties, in MQTT 5 encoding.
    pub properties: Bytes,
    /// The QoS of the publish.
    pub qos: QoS,
    /// The publisher's session on this node, if any.
    pub origin: Option<SessionId>,
    /// As in [`OutgoingMessage`].
    pub tag: Option<PublishTag>,
    /// Whether the message may wait for a group commit.
    pub urgency: Urgency,
    /// Set if a stored message has waited in this node.
    pub delay: Option<Delay>,
}

impl OwnedMessage {
    /// Borrows the message for delivery. `retain` is as in [`OutgoingMessage`].
    pub fn outgoing(&self, retain: bool) -> OutgoingMessage<'_> {
        let properties = Properties::from_checked(&self.properties);
        let publisher = self.origin.map(OutboxSlot::from);
        OutgoingMessage { retain, publisher, ..OutgoingMessage::new(&self.payload, properties, self.qos) }
    }
}

/// What must hold for a message to be stored.
#[derive(Clone, Copy)]
pub struct StoreConditions<'a> {
    /// The allowance that must have room for the queued copies.
    pub allowance: &'a QueueAllowance,
    /// The version that the topic must have, as in [`Command::ReplaceStored`].
    pub version: Option<u64>,
}

/// Sends messages from any thread.
pub struct Dispatcher {
    pub catalog: CatalogHandle,
    /// Provides the state and free disk space of the partitions.
    pub queues: Queues,
    pub spaces: Arc<Spaces>,
    pub shards: Shards,
    pub forwarding: Arc<Forwarding>,
    /// Waits until an entry is in effect on all nodes.
    pub barrier: Barrier,
    /// Messages that could not be stored; rare, and counted on any thread.
    pub messages_not_stored: AtomicU64,
    /// Delayed messages that were skipped, because their topic had a later write.
    pub messages_superseded: AtomicU64,
    pub link_caches: LinkCaches,
}

/// Whether a message was not stored because its topic has another write, which is not a failure.
pub const fn is_conflict(result: &Result<(), StoreError>) -> bool {
    matches!(result, Err(StoreError::Rejected(Rejection::OtherVersion { .. })))
}

impl Dispatcher {
    /// Sends a message to the connections on its route, but not to queues. The caller must limit its own rate. Pass the
    /// tickets to [`Forwarding::wait_for`] to wait for other nodes.
    pub fn deliver(&self, route: &Route, message: &OutgoingMessage<'_>) -> Vec<Ticket> {
        let route = route.direct(message.qos);
        fan_out::deliver_on_this_node(&self.shards, route, message);
        let mut tickets = self.forwarding.send_message(route, message);
        for SharedSubscriptionTarget { name, group, .. } in &route.groups {
            let is_reached = |node_id| self.forwarding.is_reached(node_id);
            let mut members = group.from(group.turn()).filter(|(_, it)| it.node_id.is_none_or(is_reached));
            let Some((position, member)) = members.next().or_else(|| group.from(group.turn()).next()) else {
                continue;
            };
            group.end_turn(position);
            let assigned = AssignedMessage { group: group.id, hops: 0, name, message };
            match member.node_id {
                None => fan_out::deliver_to_local_member(&self.shards, route.tenant, &assigned, member),
                Some(node_id) => {
                    tickets.extend(self.forwarding.send_assigned(node_id, &assigned, member.slot))
                }
            }
        }
        tickets
    }

    /// The route of a canonical topic.
    pub fn route(&self, space: &Space, topic: &CanonicalTopic) -> Route {
        lookup::matching(space, topic.clone(), topic.as_str(), &self.catalog)
    }

    /// Divides the memory for routes between the caches of all shards and links. Called with each measurement.
    pub fn fit_routes_into(&self, memory: MemoryUse) {
        let links = self.link_caches.all();
        let limits = RouteLimits::new(memory, self.shards.len() + links.len());
        self.shards.iter().for_each(|shard| shard.control(Control::RouteLimits(limits)));
        links.iter().for_each(|cache| cache.lock().maintain(limits, clock::uptime_s()));
    }

    /// An estimate of the memory that the route caches of all shards and links hold.
    pub fn route_bytes(&self) -> u64 {
        let of_shards: u64 = self.shards.iter().map(|shard| shard.route_bytes.get()).sum();
        let of_links: usize = self.link_caches.all().iter().map(|cache| cache.lock().bytes()).sum();
        of_shards + of_links as u64
    }

    /// Proposes a message that is to be stored for its topic. `done` is called, on any thread, when the message is
    /// stored and on its way to its subscribers, or with the reason why it cannot be stored; perhaps before this
    /// function returns.
    pub fn store(
        self: &Arc<Self>,
        space: &Space,
        publisher: &Principal,
        topic: &CanonicalTopic,
        message: OwnedMessage,
        done: impl FnOnce(Result<(), StoreError>) + Send + 'static,
    ) {
        let conditions = StoreConditions { allowance: &space.queue_allowance, version: None };
        self.store_if(conditions, space, publisher, topic, message, done);
    }

    /// As [`Self::store`], with explicit conditions.
    pub fn store_if(
        self: &Arc<Self>,
        StoreConditions { allowance, version }: StoreConditions<'_>,
        space: &Space,
        publisher: &Principal,
        topic: &CanonicalTopic,
        message: OwnedMessage,
        done: impl FnOnce(Result<(), StoreError>) + Send + 'static,
    ) {
        let OwnedMessage { payload, properties, qos, origin, tag, urgency, delay } = message;
        let message = SetPermanent {
            space: space.id.clone(),
            topic: topic.shared(),
            payload,
            properties,
            qos,
            at: clock::now(),
            origin,
            tag,
            // Permanent topics belong to an entity, regardless of the publisher.
            publisher: publisher.device().filter(|_| topic.is_custom()).cloned(),
        };
        let checked = isolation::check_spool_share(&self.catalog, &self.queues, &*self.spaces, &message);
        let check_queues = |()| {
            let full = self.partition_over(allowance, space, publisher, &message.topic, &message.payload);
            full.map_or(Ok(()), |partition| Err(self.queues.rejection(partition, allowance).into()))
        };
        if let Err(error) = checked.and_then(check_queues) {
            self.messages_not_stored.fetch_add(1, Ordering::Relaxed);
            return done(Err(error));
        }
        let counting = Arc::clone(self);
        let on_done = move |result: Result<(), StoreError>| {
            // A version conflict loses nothing, because the caller tries again.
            if result.is_err() && !is_conflict(&result) {
                counting.messages_not_stored.fetch_add(1, Ordering::Relaxed);
            } else if result.is_err() && version.is_none() {
                counting.messages_superseded.fetch_add(1, Ordering::Relaxed);
            }
            done(result);
        };
        let command = match (version, delay) {
            (Some(version), _) => Command::ReplaceStored(message, version),
            (None, Some(delay)) => Command::StoreDelayed(message, delay),
            (None, None) => return self.catalog.set_permanent_async(message, urgency, on_done),
        };
        self.catalog.submit(&command, urgency, on_done);
    }

    /// A stored message also goes to the queues of its subscribers. Returns a partition whose disks or whose
    /// share for the space have no room for it. Deleting always works.
    pub fn full_partition(
        &self,
        space: &Space,
        publisher: &Principal,
        topic: &str,
        payload: &[u8],
    ) -> Option<u16> {
        self.partition_over(&space.queue_allowance, space, publisher, topic, payload)
    }

    fn partition_over(
        &self,
        allowance: &QueueAllowance,
        space: &Space,
        publisher: &Principal,
        topic: &str,
        payload: &[u8],
    ) -> Option<u16> {
        let has_room = |partitions: u64| {
            allowance.allows(|| self.queues.disk_room(partitions))
                && each_partition(partitions).all(|it| self.queues.load(it) != PartitionLoad::Full)
        };
        if has_room(u64::MAX) || payload.is_empty() {
            return None;
        }
        let partitions = self.catalog.read(|catalog| {
            partitions_of_topic(catalog, &*self.spaces, &space.id, topic, publisher.device())
        });
        each_partition(partitions).find(|partition| !has_room(1 << partition))
    }

    /// As [`Self::store`], for a message that needs no acknowledgement. If storing fails, the current subscribers still
    /// get the message, so that traffic continues on a full disk. Calls `done` in either case.
    pub fn store_or_deliver(
        self: &Arc<Self>,
        space: &Arc<Space>,
        publisher: &Principal,
        topic: &CanonicalTopic,
        message: OwnedMessage,
        done: impl FnOnce() + Send + 'static,
    ) {
        let (context, kept) = ((Arc::clone(self), Arc::clone(space), topic.clone()), message.clone());
        self.store(space, publisher, topic, message, move |result| {
            let (false, Err(error)) = (is_conflict(&result), result) else { return done() };
            let (this, space, topic) = context;
            // If the entry may have been applied, delivering again risks a duplicate, which only QoS 1 allows.
            if !error.may_have_applied() || kept.qos == QoS::AtLeastOnce {
                this.deliver(&this.route(&space, &topic), &kept.outgoing(topic.is_custom()));
            }
            let folder = this.catalog.read(|catalog| catalog.folder_of_space(&space.id).cloned());
            *space.last_unstored.lock() =
                Some(UnstoredMessage { topic: topic.shared(), error, at: clock::now(), folder });
            done();
        });
    }

    /// Calls `done` once every entry applied here so far is in effect on all serving nodes.
    pub fn when_everywhere(&self, done: impl FnOnce() + Send + 'static) {
        self.barrier.wait(self.catalog.read(Catalog::applied_index), done);
    }
}

//! Decodes chunks (batches of messages) from another node, and routes the messages to this node's shards.
//!
//! Only local sessions get the messages. The publisher's node forwards them to all other nodes itself.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::actors::forward::wire::{AssignedFrame, ChunkError, ChunkFrame, ChunkReader};
use crate::actors::message::route::NameTargets;
use crate::actors::message::route_cache::{Cacheable as _, RouteCache};
use crate::actors::message::{OutgoingMessage, author};
use crate::actors::routing::dispatcher::Dispatcher;
use crate::actors::routing::link_routes::{LinkCache, LocalRoute};
use crate::actors::routing::{fan_out, lookup};
use crate::actors::shard::inbox::ShardBatch;
use crate::actors::space::Space;
use crate::actors::space::table::Spaces;
use crate::actors::space::traffic::TenantKey;
use crate::domain::address::{CanonicalTopic, TopicClass};
use crate::domain::id::DeviceId;
use crate::domain::monitoring::MonitoringRecord;
use crate::domain::principal::SpaceId;
use crate::domain::queue::QueueId;
use crate::mqtt::properties::Properties;
use crate::mqtt::topic::validate_topic_name;

/// Routes the chunks of one link, and caches the routes between chunks.
#[derive(Default)]
pub struct ChunkRouter {
    /// Set by the first chunk.
    cache: Option<Arc<LinkCache>>,
    scratch: Vec<u8>,
    /// The bytes and deliveries in each shard's last batch, used as the initial capacity of the next batch.
    sizes: Vec<(usize, usize)>,
    /// The shared subscription of the last assigned message, and its tenant.
    last_group: Option<(QueueId, TenantKey)>,
}

/// The routed contents of a chunk.
#[derive(Default)]
pub struct Unpacked {
    /// The deliveries before the last change of tenant, in order, each with its shard number.
    pub earlier: Vec<(usize, ShardBatch)>,
    /// The deliveries that follow, indexed by shard number.
    pub batches: Vec<ShardBatch>,
    /// The tenant of `batches`.
    tenant: TenantKey,
    /// Messages in the chunk.
    pub messages: u64,
    /// Set if the chunk reports the tenants that are congested on its sender.
    pub congested: Option<Vec<TenantKey>>,
}

impl Unpacked {
    /// The batches for a tenant's next message, indexed by shard number.
    #[inline]
    fn batches_of(&mut self, tenant: TenantKey) -> &mut [ShardBatch] {
        if self.tenant != tenant {
            self.switch_to(tenant);
        }
        &mut self.batches
    }

    #[cold]
    fn switch_to(&mut self, tenant: TenantKey) {
        self.tenant = tenant;
        for (shard, batch) in self.batches.iter_mut().enumerate() {
            if !batch.is_empty() {
                self.earlier.push((shard, std::mem::take(batch)));
            }
            batch.tenant = tenant;
        }
    }
}

impl ChunkRouter {
    /// Finds the subscribers of the messages of a chunk. A topic or space that is not in use on this node has no
    /// subscribers.
    ///
    /// # Errors
    /// [`ChunkError`]; nothing of the chunk is delivered then.
    pub fn unpack(&mut self, chunk: &[u8], dispatcher: &Dispatcher) -> Result<Unpacked, ChunkError> {
        let Dispatcher { shards, spaces, catalog, link_caches, .. } = dispatcher;
        let cache = Arc::clone(self.cache.get_or_insert_with(|| link_caches.add()));
        let mut cache = cache.lock();
        self.sizes.resize(shards.len(), (0, 0));
        let batches = self.sizes.iter().map(|&(bytes, deliveries)| ShardBatch {
            arena: Vec::with_capacity(bytes),
            deliveries: Vec::with_capacity(deliveries),
            ..ShardBatch::default()
        });
        let mut unpacked = Unpacked { batches: batches.collect(), ..Unpacked::default() };
        // The route of each topic of the chunk.
        let mut topics: Vec<Option<Arc<LocalRoute>>> = Vec::new();
        let (mut space, mut is_repeated) = (None, false);
        for frame in ChunkReader::new(chunk)? {
            match frame? {
                ChunkFrame::Space(id) => {
                    space = spaces.find(&id);
                    if let (Some(congested), Some(space)) = (&mut unpacked.congested, &space) {
                        congested.push(space.tenant());
                    }
                }
                ChunkFrame::Congestion => unpacked.congested = Some(Vec::new()),
                ChunkFrame::Topic(topic) => {
                    topics.push(
                        space.as_ref().and_then(|space| route_of(&mut cache, space, topic, dispatcher)),
                    );
                }
                ChunkFrame::LastAttached(index) => {
                    // Omit the persistent sessions that have connected since the publisher's node computed its route.
                    if let (Some(space), Some(Some(route))) = (&space, topics.last_mut())
                        && route.last_attached > index
                    {
                        *route = Arc::new(lookup::matching_as_of(space, &route.topic, index, catalog).into());
                    }
                }
                ChunkFrame::Tag(tag) => is_repeated = !spaces.seen.insert(&tag, catalog),
                ChunkFrame::Message { .. } if is_repeated => is_repeated = false,
                ChunkFrame::Assigned(frame) => self.assign_to_member(&frame, spaces, &mut unpacked),
                ChunkFrame::Message { topic, qos, properties, payload } => {
                    unpacked.messages += 1;
                    if let Some(Some(route)) = topics.get(usize::from(topic)) {
                        let batches = unpacked.batches_of(route.tenant);
                        if let TopicClass::Monitoring { device } = route.topic.class() {
                            note_activity(spaces, &route.space, device, payload);
                        }
                        let message = OutgoingMessage::new(payload, properties, qos);
                        if properties.are_sendable() {
                            fan_out::collect(route.direct(qos), &message, batches, &mut self.scratch);
                        } else {
                            collect_sendable(route.direct(qos), &message, batches, &mut self.scratch);
                        }
                    }
                }
            }
        }
        self.sizes.clear();
        self.sizes.extend(unpacked.batches.iter().map(|batch| (batch.arena.len(), batch.deliveries.len())));
        Ok(unpacked)
    }

    /// Routes a message for one member of a shared subscription. If the member has left, the shard reassigns it.
    #[inline(never)]
    fn assign_to_member(&mut self, frame: &AssignedFrame<'_>, spaces: &Spaces, unpacked: &mut Unpacked) {
        unpacked.messages += 1;
        frame.read(|assigned, slot| {
            let group = spaces.groups.get(assigned.group);
            let mut members = group.iter().flat_map(|group| &group.members);
            let member = members.find(|member| member.slot == slot && member.node_id.is_none());
            if let Some(group) = group.as_ref().filter(|it| self.last_group.is_none_or(|(id, _)| id != it.id))
            {
                self.last_group = spaces.find(&group.principal.space()).map(|it| (group.id, it.tenant()));
            }
            let known = self.last_group.filter(|(id, _)| *id == assigned.group);
            let batches = unpacked.batches_of(known.map(|(_, tenant)| tenant).unwrap_or_default());
            batches[usize::from(slot.shard) % batches.len()].push_assigned(
                assigned,
                member,
                &mut self.scratch,
            );
        });
    }
}

/// The current route of a topic, from the cache or computed.
fn route_of(
    cache: &mut RouteCache<Arc<LocalRoute>>,
    space: &Arc<Space>,
    topic: &str,
    Dispatcher { spaces, catalog, .. }: &Dispatcher,
) -> Option<Arc<LocalRoute>> {
    let key = cache.key((space.id.as_str(), topic));
    if let Some(route) = cache.get(key)
        && (&route.space, route.topic.as_str()) == (&space.id, topic)
        && route.is_valid_in(space)
    {
        return Some(Arc::clone(route));
    }
    spaces.route_misses.fetch_add(1, Ordering::Relaxed);
    let route = Arc::new(lookup::matching(space, canonical(&space.id, topic)?, topic, catalog).into());
    cache.insert(key, Arc::clone(&route), space);
    Some(route)
}

/// Applications are not on the route of a monitoring message. The space's actor sends them their own payload.
#[cold]
#[inline(never)]
fn note_activity(spaces: &Spaces, space: &SpaceId, device: &DeviceId, payload: &[u8]) {
    if let Some(space) = spaces.find(space).filter(|it| it.is_monitored_by_applications())
        && let Some(activity) = MonitoringRecord::from_json(payload)
    {
        space.presence.note_activity(device, &activity);
    }
}

/// Routes a message without the properties that clients must not receive, which include the [`author`].
#[cold]
#[inline(never)]
fn collect_sendable(
    names: &[NameTargets],
    message: &OutgoingMessage<'_>,
    batches: &mut [ShardBatch],
    scratch: &mut Vec<u8>,
) {
    let (author, sendable) = (author::decode(message.properties), message.properties.without_unsendable());
    let properties = sendable.as_deref().map_or(message.properties, Properties::from_checked);
    let message = OutgoingMessage { properties, author: author.as_ref(), ..message.clone() };
    fan_out::collect(names, &message, batches, scratch);
}

/// The topic, if it belongs to the space, as it always does when a correct node sends it.
fn canonical(space: &SpaceId, topic: &str) -> Option<CanonicalTopic> {
    validate_topic_name(topic).ok()?;
    match space {
        _ if !topic.starts_with('$') => Some(CanonicalTopic::custom(topic)),
        SpaceId::Registry(id) => CanonicalTopic::parse(topic, id).ok(),
        SpaceId::Broker(_) => None,
    }
}

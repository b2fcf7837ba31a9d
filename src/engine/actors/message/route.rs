//! Routes: the subscribers of one topic, on this node and on others.

use std::cell::Cell;
use std::sync::Arc;

use bytes::Bytes;
use smol_str::SmolStr;

use crate::actors::address::slot::{LocalSlot, OutboxSlot};
use crate::actors::space::Space;
use crate::actors::space::changes::RouteValidity;
use crate::actors::space::shared_subscriptions::LiveSharedSubscription;
use crate::actors::space::traffic::TenantKey;
use crate::domain::address::CanonicalTopic;
use crate::domain::device_command::MailboxUse;
use crate::domain::memory::DELIVERY_BYTES;
use crate::domain::principal::SpaceId;
use crate::domain::queue::QueueId;
use crate::domain::queue::copies::{QueueCopy, each_partition, of_outputs, outputs, partitions_of};
use crate::domain::stamp::Stamp;
use crate::domain::subscription::Grant;
use crate::mqtt::packet::publish::put_subscription_identifier;
use crate::mqtt::qos::QoS;
use crate::mqtt::version::Version;
use crate::store::CatalogHandle;
use crate::store::queues::{PartitionLoad, QueueAllowance, Queues};

/// The destinations of all messages to one topic. [`crate::actors::routing::lookup`] computes a route, and
/// [`crate::actors::routing::fan_out`] delivers along it.
#[derive(Debug)]
pub struct Route {
    /// The topic as the publisher wrote it.
    pub(crate) published_as: Box<str>,
    pub(crate) space: SpaceId,
    pub(crate) tenant: TenantKey,
    pub(crate) validity: RouteValidity,
    /// The canonical topic that `published_as` resolves to.
    pub topic: CanonicalTopic,
    /// Whether RETAIN has an effect: this is a custom topic, and its space keeps retained messages.
    pub(crate) retains: bool,
    /// Whether the topic is permanent or has a `mailbox`. Combined, so that ordinary messages need only one check.
    pub(crate) is_logged: bool,
    /// Set if a publish to this topic creates a device command or replies to one.
    pub(crate) mailbox: Option<MailboxUse>,
    pub(crate) names: Vec<NameTargets>,
    /// The number of connections in `names`.
    pub(crate) subscribers: u32,
    /// The other nodes with subscribers, without duplicates. Each gets the canonical topic, and derives the topic names
    /// for its subscribers.
    pub(crate) remotes: Box<[Remote]>,
    /// The matching shared subscriptions. The publisher's node picks one member of each.
    pub(crate) groups: Box<[SharedSubscriptionTarget]>,
    /// Set if the topic has queues: for persistent QoS 1 or 2 subscriptions, persistent shared subscriptions or
    /// outputs. The other fields then apply only to QoS 0 messages.
    pub(crate) queued: Option<Box<QueuedRoute>>,
    /// The Raft index at which the newest connection of a subscribing persistent session began; 1 if all are offline,
    /// and 0 if there are none. Other nodes skip newer connections, whose client may have received the message before
    /// it moved there.
    pub(crate) last_attached: u64,
    /// Set if the publish is allowed only with this client ID.
    pub(crate) client_id: Option<Box<SmolStr>>,
}

/// The route of QoS 1 and 2 messages to a topic that has queues.
#[derive(Debug)]
pub struct QueuedRoute {
    /// The canonical topic.
    pub topic: Bytes,
    /// The queues, in the order of their partitions.
    pub copies: Vec<QueueCopy>,
    /// The number of subscribers with queues, whether or not `copies` lists them; 1 if only outputs match.
    pub queue_count: usize,
    /// Which queues `copies` has.
    pub listed: ListedQueues,
    /// The catalog position at which `copies` was computed.
    pub stamp: Stamp,
    /// How many partitions there are.
    pub partitions: u16,
    /// Whether outputs need the client ID of the publisher.
    pub needs_client_id: bool,
    /// Whether the queues of the space may grow.
    pub allowance: Arc<QueueAllowance>,
    /// All other subscribers.
    pub direct: Route,
}

/// A queue's ID in a command and in its log entry, and its reference to the message.
const QUEUE_ENTRY_BYTES: usize = 24;

/// The queues that a route lists. Offline sessions can be most of a route's cost, and only a QoS 1 or 2 message
/// on its publisher's node needs their queues.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ListedQueues {
    OfOutputs,
    All,
}

impl ListedQueues {
    /// The queues that a local publish with this QoS needs.
    #[inline]
    pub fn needed_for(qos: QoS) -> Self {
        if qos == QoS::AtMostOnce { Self::OfOutputs } else { Self::All }
    }
}

impl QueuedRoute {
    /// Whether any of the queues belongs to an output.
    #[inline]
    pub fn has_outputs(&self) -> bool {
        !of_outputs(&self.copies).is_empty()
    }

    /// An output on this route whose backlog is full.
    #[inline]
    pub fn full_output(&self) -> Option<QueueId> {
        self.allowance.full_output(outputs(&self.copies))
    }

    /// The alarm rules on this route that can take a message in the partition `home`.
    ///
    /// A fast publisher can fill an output up to the quota or fair share between two measurements. So these do not
    /// stop a rule that keeps up.
    #[cold]
    pub fn alarm_rules_with_room(&self, catalog: &CatalogHandle, queues: &Queues, home: u16) -> Vec<QueueId> {
        if queues.load(home) != PartitionLoad::Free {
            return Vec::new();
        }
        let mut rules = outputs(&self.copies).to_vec();
        catalog.read(|it| {
            rules.retain(|id| it.output_of_queue(*id).is_some_and(|output| output.alarm.is_some()));
        });
        if queues.load_for(home, &self.allowance) != PartitionLoad::Free {
            rules.retain(|id| !self.allowance.is_lagging(*id));
        }
        rules.retain(|id| self.allowance.full_output(&[*id]).is_none());
        rules
    }

    /// The credit for a payload's copies in further partitions, and for its entries in further queues. The first copy
    /// was charged when the message was read.
    #[inline]
    pub fn copy_bytes(&self, payload_bytes: usize) -> usize {
        let further_queues = self.queue_count - 1 + outputs(&self.copies).len().saturating_sub(1);
        self.copies.len().saturating_sub(1) * payload_bytes + further_queues * QUEUE_ENTRY_BYTES
    }

    /// The load and number of the busiest destination partition, for a publisher whose home partition is `home`.
    pub fn load(&self, queues: &Queues, home: u16) -> (PartitionLoad, u16) {
        let partitions = each_partition(partitions_of(&self.copies, home));
        partitions
            .map(|partition| (queues.load_for(partition, &self.allowance), partition))
            .max()
            .unwrap_or((PartitionLoad::Free, 0))
    }
}

/// A shared subscription on a route.
#[derive(Debug)]
pub struct SharedSubscriptionTarget {
    /// The topic name that members receive.
    pub name: Arc<str>,
    /// Whether `name` equals the topic as published.
    pub is_as_published: bool,
    pub group: Arc<LiveSharedSubscription>,
}

/// The subscriber options that affect how a message is encoded. Subscribers with the same topic name, QoS and options
/// get the same bytes.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct PacketOptions {
    /// Whether the packet uses the MQTT 5 format.
    pub has_properties: bool,
    /// The identifiers of the subscriptions that matched the message, encoded.
    pub identifiers: Box<[u8]>,
    /// Whether the packet keeps the publisher's RETAIN flag.
    pub retain_as_published: bool,
    /// Whether the publisher's own connection is skipped.
    pub no_local: bool,
    /// If set, these options apply only to this subscriber's own messages. Used when only some of its matching
    /// subscriptions have No Local.
    pub only_from: Option<OutboxSlot>,
    /// Whether the subscriber is a live view, which also receives the [`super::author`].
    pub is_view: bool,
}

impl PacketOptions {
    /// The default options for an MQTT version, with the given subscription identifiers.
    pub fn new(version: Version, identifiers: impl IntoIterator<Item = u32>) -> Self {
        let mut encoded = Vec::new();
        if version.has_properties() {
            identifiers.into_iter().for_each(|it| put_subscription_identifier(&mut encoded, it));
        }
        Self {
            has_properties: version.has_properties(),
            identifiers: encoded.into(),
            retain_as_published: false,
            no_local: false,
            only_from: None,
            is_view: false,
        }
    }
}

/// The subscribers on this node that share a topic name and packet options.
#[derive(Debug)]
pub(crate) struct NameTargets {
    pub name: Arc<str>,
    /// Whether `name` equals the topic as published. False for live views, whose packets are always re-encoded.
    pub is_as_published: bool,
    pub options: PacketOptions,
    pub shards: Vec<ShardTargets>,
}

impl NameTargets {
    /// An estimate of the memory that these lists hold.
    pub fn bytes(&self) -> usize {
        /// The vectors and headers around one list of subscribers.
        const LIST_OVERHEAD_BYTES: usize = 160;
        let lists = self.shards.iter().flat_map(|shard| &shard.by_qos);
        let list_bytes: usize = lists.map(|(_, slots)| LIST_OVERHEAD_BYTES + size_of_val(&**slots)).sum();
        size_of::<Self>() + self.name.len() + self.options.identifiers.len() + list_bytes
    }

    pub fn subscribers(&self) -> usize {
        self.shards.iter().flat_map(|shard| &shard.by_qos).map(|(_, slots)| slots.len()).sum()
    }

    /// Whether these subscribers receive messages from `publisher`.
    #[inline]
    pub fn receives_from(&self, publisher: Option<&OutboxSlot>) -> bool {
        self.options.only_from.is_none() || self.options.only_from.as_ref() == publisher
    }

    /// Whether these subscribers get the publisher's topic name and properties unchanged.
    #[inline]
    pub fn takes_received(&self, has_properties: bool) -> bool {
        self.is_as_published
            && self.options.has_properties == has_properties
            && self.options.identifiers.is_empty()
    }
}

/// The subscribers of a [`NameTargets`] that are on one shard.
#[derive(Debug, Default)]
pub(crate) struct ShardTargets {
    pub shard: u16,
    /// The subscribers by granted QoS, in ascending order.
    pub by_qos: Vec<(QoS, Arc<[LocalSlot]>)>,
}

impl ShardTargets {
    /// `by_qos` is indexed by the granted QoS.
    pub fn new(shard: u16, by_qos: &[Vec<LocalSlot>; 3]) -> Self {
        let granted = [QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce].into_iter().zip(by_qos);
        let lists = granted.filter(|(_, targets)| !targets.is_empty());
        Self { shard, by_qos: lists.map(|(qos, targets)| (qos, Arc::from(targets.as_slice()))).collect() }
    }

    /// The subscriber lists, each with its delivery QoS: the lower of `qos` and the granted QoS.
    #[inline]
    pub fn lists(&self, qos: QoS) -> impl Iterator<Item = (QoS, &Arc<[LocalSlot]>)> {
        self.by_qos.iter().map(move |(granted, list)| ((*granted).min(qos), list))
    }
}

/// Another node on a route.
#[derive(Debug)]
pub struct Remote {
    /// The node's Raft ID.
    pub node_id: u64,
    /// The union of the grants of the node's subscribers.
    pub granted: Grant,
    /// Whether the node has a live view, and so needs the [`super::author`] of each message.
    pub needs_author: bool,
    /// Caches the topic's number in the latest chunk (batch of messages) for this node.
    pub(crate) numbered: Cell<NumberedTopic>,
}

/// The number of a topic within one chunk.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct NumberedTopic {
    /// The serial number of the chunk, or 0 for none.
    pub serial: u64,
    pub number: u16,
}

impl Remote {
    pub fn new(node_id: u64, granted: Grant) -> Self {
        Self { node_id, granted, needs_author: false, numbered: Cell::default() }
    }
}

impl Route {
    /// The topic as the publisher wrote it.
    #[inline]
    pub fn published_as(&self) -> &str {
        &self.published_as
    }

    /// Whether this route is for `topic`, lists the queues that `qos` needs, and is still valid in `space`.
    #[inline]
    pub fn is_current(&self, topic: &str, qos: QoS, space: &Space) -> bool {
        &*self.published_as == topic
            && self.is_valid_in(space)
            && self.queued.as_ref().is_none_or(|queued| queued.listed >= ListedQueues::needed_for(qos))
    }

    /// Whether no change has affected the route. `space` must be the route's own.
    #[inline]
    pub fn is_valid_in(&self, space: &Space) -> bool {
        self.validity.is_current(space, || self.topic.as_str())
    }

    /// Whether a message goes through the Raft log, which stores it.
    #[inline]
    pub fn is_stored(&self, retain: bool) -> bool {
        self.topic.is_permanent() || retain && self.retains
    }

    /// Whether a message is stored, or may be a device command or a reply to one.
    #[inline]
    pub fn may_be_logged(&self, retain: bool) -> bool {
        self.is_logged || retain && self.retains
    }

    /// The route to the connections that get a message with this QoS without a queue.
    #[inline]
    pub fn direct(&self, qos: QoS) -> &Self {
        match &self.queued {
            Some(queued) if qos != QoS::AtMostOnce => &queued.direct,
            _ => self,
        }
    }

    /// The route to the subscriptions that have no queue. Stored messages take it at any QoS.
    pub fn without_queues(&self) -> &Self {
        self.direct(QoS::AtLeastOnce)
    }

    /// The credit that a message needs on this node, if each subscriber gets a copy of `copied_bytes`.
    #[inline]
    pub fn fan_out_bytes(&self, copied_bytes: usize) -> usize {
        self.subscribers as usize * (copied_bytes + DELIVERY_BYTES)
    }

    /// Whether no connection subscribes, on any node.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.names.is_empty() && self.is_local()
    }

    /// Whether a message certainly stays on this node.
    #[inline]
    pub fn is_local(&self) -> bool {
        self.remotes.len() | self.groups.len() == 0
    }

    /// The subscribers, if all are on this node and can receive a QoS 0 packet of this version unchanged.
    #[inline]
    pub(crate) fn verbatim_targets(&self, version: Version) -> Option<&[ShardTargets]> {
        let [group] = self.names.as_slice() else { return None };
        let is_verbatim = group.takes_received(version.has_properties()) && !group.options.no_local;
        let is_verbatim = is_verbatim && self.queued.as_ref().is_none_or(|queued| !queued.has_outputs());
        (is_verbatim && self.is_local() && !self.is_logged).then_some(&group.shards)
    }

    /// An estimate of the memory that the route holds.
    pub fn bytes(&self) -> usize {
        let queued_bytes = self.queued.as_ref().map_or(0, |queued| {
            queued.direct.bytes()
                + queued.topic.len()
                + queued.copies.iter().map(QueueCopy::bytes).sum::<usize>()
        });
        size_of::<Self>()
            + self.published_as.len()
            + self.topic.as_str().len()
            + self.names.iter().map(NameTargets::bytes).sum::<usize>()
            + size_of_val(&*self.remotes)
            + size_of_val(&*self.groups)
            + queued_bytes
    }

    /// The space of the topic.
    #[inline]
    pub fn space(&self) -> &SpaceId {
        &self.space
    }

    /// The other nodes that have subscribers.
    #[inline]
    pub fn remotes(&self) -> &[Remote] {
        &self.remotes
    }

    /// A route to other nodes alone.
    #[cfg(test)]
    pub fn to_nodes(space: SpaceId, topic: &str, nodes: &[(u64, QoS)]) -> Self {
        let remotes = nodes.iter().map(|(node_id, qos)| Remote::new(*node_id, (*qos).into())).collect();
        let (epochs, topic) =
            (crate::actors::space::SpaceEpochs { index: 0, names: 0 }, CanonicalTopic::custom(topic));
        let published_as = topic.as_str().into();
        let (names, groups) = Default::default();
        Self {
            published_as,
            space,
            tenant: TenantKey::default(),
            validity: RouteValidity::until_any_change(epochs),
            topic,
            retains: false,
            is_logged: false,
            mailbox: None,
            names,
            subscribers: 0,
            remotes,
            groups,
            queued: None,
            last_attached: 0,
            client_id: None,
        }
    }
}

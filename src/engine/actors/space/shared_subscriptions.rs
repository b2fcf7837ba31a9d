//! A view of the cluster's shared subscriptions and their connected members, for routing.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use parking_lot::RwLock;

use crate::actors::address::slot::OutboxSlot;
use crate::domain::catalog::{Catalog, SharedSubscription};
use crate::domain::label_source::LabelSource;
use crate::domain::principal::Principal;
use crate::domain::queue::QueueId;
use crate::domain::session::SessionId;
use crate::domain::subscription::SubscriptionOptions;
use crate::mqtt::version::Version;

/// The estimated memory of a shared subscription in the catalog and in this view.
const SHARED_SUBSCRIPTION_BYTES: u64 = 1000;
/// The estimated memory of one partition's empty queue.
const QUEUE_BYTES: u64 = 200;
/// The estimated memory of one thread's waiting request to one partition, on both sides.
const REQUEST_BYTES: u64 = 650;

/// A member that is connected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConnectedMember {
    /// The member's node; `None` for this node.
    pub node_id: Option<u64>,
    /// The member's connection on its node.
    pub slot: OutboxSlot,
    /// The epoch of the member's node.
    pub epoch: u64,
    pub version: Version,
    /// The granted subscription options.
    pub options: SubscriptionOptions,
}

/// A snapshot of one shared subscription.
#[derive(Debug)]
pub struct LiveSharedSubscription {
    /// Identifies the shared subscription and its queues.
    pub id: QueueId,
    /// The identity that the members connect with.
    pub principal: Principal,
    /// The labels that all members have.
    pub labels: LabelSource,
    /// The number of queues, one per partition; 0 if the subscription is not persistent.
    pub partitions: u16,
    /// The connected members in join order, which is the same on all nodes.
    pub members: Vec<ConnectedMember>,
    /// The round-robin position. All publishers on the node share it, or each would start with the first member.
    turn: AtomicUsize,
}

impl LiveSharedSubscription {
    /// The member that a number selects. At least one member must be connected.
    pub fn member_at(&self, turn: usize) -> &ConnectedMember {
        &self.members[turn % self.members.len()]
    }

    #[cfg(test)]
    pub fn without_queue(principal: Principal, members: Vec<ConnectedMember>) -> Self {
        let (labels, turn) = (LabelSource::default(), AtomicUsize::new(0));
        Self { id: QueueId(1), principal, labels, partitions: 0, members, turn }
    }

    fn new(group: &SharedSubscription, catalog: &Catalog, own_node: Option<u32>, turn: usize) -> Self {
        let member = |id: &SessionId| {
            let connection = catalog.connection(catalog.connection_of(*id).unwrap_or(*id))?;
            let options = catalog.session(*id)?.subscriptions.get(group.filter())?;
            let node_id = (Some(connection.id.node) != own_node).then_some(connection.id.node.into());
            (!catalog.is_ending(connection)).then_some(ConnectedMember {
                node_id,
                slot: connection.id.into(),
                epoch: connection.epoch,
                version: connection.version,
                options,
            })
        };
        Self {
            id: QueueId::of(group.session.id),
            principal: group.session.principal.clone(),
            labels: catalog.subscriber_labels(&group.session),
            partitions: group.queued_since.map_or(0, |_| catalog.partition_count()),
            members: group.members.iter().filter_map(member).collect(),
            turn: AtomicUsize::new(turn),
        }
    }

    /// The memory without any message. A waiting request counts on the consumer's node, although the partition's leader
    /// has part of that request.
    fn memory_bytes(&self) -> u64 {
        let here = self.members.iter().filter(|member| member.node_id.is_none());
        let consumers = here.map(|member| member.slot.shard).collect::<BTreeSet<_>>().len() as u64;
        SHARED_SUBSCRIPTION_BYTES + u64::from(self.partitions) * (QUEUE_BYTES + consumers * REQUEST_BYTES)
    }

    /// The position of the member whose turn it is.
    #[inline]
    pub fn turn(&self) -> usize {
        Some(self.turn.load(Ordering::Relaxed)).filter(|turn| *turn < self.members.len()).unwrap_or(0)
    }

    /// Advances the round-robin past `position`. If two threads race, one member gets two messages in a row.
    #[inline]
    pub fn end_turn(&self, position: usize) {
        self.turn.store(position + 1, Ordering::Relaxed);
    }

    /// All members with their positions, beginning at `first`.
    #[inline]
    pub fn from(&self, first: usize) -> impl Iterator<Item = (usize, &ConnectedMember)> {
        (first..self.members.len()).chain(0..first).map(|position| (position, &self.members[position]))
    }
}

/// All shared subscriptions, maintained by the catalog observer. This lock is always taken last.
#[derive(Debug, Default)]
pub struct LiveSharedSubscriptions {
    by_id: RwLock<HashMap<QueueId, Arc<LiveSharedSubscription>>>,
    memory_bytes: AtomicU64,
}

impl LiveSharedSubscriptions {
    /// The shared subscription, unless it has ended.
    pub fn get(&self, id: QueueId) -> Option<Arc<LiveSharedSubscription>> {
        self.by_id.read().get(&id).cloned()
    }

    pub fn ids(&self) -> Vec<QueueId> {
        self.by_id.read().keys().copied().collect()
    }

    /// The estimated memory of all shared subscriptions on this node, without their messages.
    pub fn memory_bytes(&self) -> u64 {
        self.memory_bytes.load(Ordering::Relaxed)
    }

    /// Refreshes one shared subscription from the catalog.
    pub fn update(&self, id: QueueId, catalog: &Catalog, own_node: Option<u32>) {
        let turn = self.get(id).map_or(0, |before| before.turn.load(Ordering::Relaxed));
        let after = catalog
            .shared_subscription(id.shared_subscription_id())
            .map(|group| Arc::new(LiveSharedSubscription::new(group, catalog, own_node, turn)));
        self.memory_bytes.fetch_add(after.as_ref().map_or(0, |it| it.memory_bytes()), Ordering::Relaxed);
        let before = match after {
            Some(after) => self.by_id.write().insert(id, after),
            None => self.by_id.write().remove(&id),
        };
        self.memory_bytes.fetch_sub(before.map_or(0, |it| it.memory_bytes()), Ordering::Relaxed);
    }
}

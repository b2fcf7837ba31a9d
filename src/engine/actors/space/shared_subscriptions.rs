//! A view of the cluster's shared subscriptions and their connected members, for routing.

use std::collections::HashMap;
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
    /// All members in join order, including offline ones.
    sessions: Vec<SessionId>,
    /// The shards of this node that have a member.
    shards: Vec<u16>,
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
        Self {
            id: QueueId(1),
            principal,
            labels,
            partitions: 0,
            members,
            sessions: Vec::new(),
            shards: Vec::new(),
            turn,
        }
    }

    /// `known` is the snapshot of all members but the last, if none of them has changed since.
    fn new(
        group: &SharedSubscription,
        catalog: &Catalog,
        own_node: Option<u32>,
        known: Option<&Self>,
    ) -> Self {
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
        let (mut members, mut shards) =
            known.map(|it| (it.members.clone(), it.shards.clone())).unwrap_or_default();
        let new = &group.members[known.map_or(0, |it| it.sessions.len())..];
        for connected in new.iter().filter_map(member) {
            if connected.node_id.is_none() && !shards.contains(&connected.slot.shard) {
                shards.push(connected.slot.shard);
            }
            members.push(connected);
        }
        let labels = match known.filter(|it| it.principal.device().is_some()) {
            Some(known) => {
                let sessions = new.iter().filter_map(|id| catalog.session(*id));
                sessions.fold(known.labels.clone(), |all, it| all.intersect(it.credential.labels()))
            }
            None => catalog.subscriber_labels(&group.session),
        };
        Self {
            id: QueueId::of(group.session.id),
            principal: group.session.principal.clone(),
            labels,
            partitions: group.queued_since.map_or(0, |_| catalog.partition_count()),
            members,
            sessions: group.members.clone(),
            shards,
            turn: AtomicUsize::new(0),
        }
    }

    /// Whether one session has joined `group` since this snapshot, and nothing else has changed. Only a SUBSCRIBE adds
    /// a member, and it affects no other, except by displacing it. Sessions that wait for their removal end unnoticed.
    fn lacks_only_last(&self, group: &SharedSubscription, catalog: &Catalog) -> bool {
        !catalog.has_endings() && group.members.split_last().is_some_and(|(_, rest)| *rest == *self.sessions)
    }

    /// The memory without any message. A waiting request counts on the consumer's node, although the partition's leader
    /// has part of that request.
    fn memory_bytes(&self) -> u64 {
        let consumers = self.shards.len() as u64;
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

/// What has changed a shared subscription since its last update.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChangedBy {
    /// One command of the catalog.
    Command,
    /// A snapshot or a sweep, which may have changed any member.
    Anything,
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
    pub fn update(&self, id: QueueId, catalog: &Catalog, own_node: Option<u32>, cause: ChangedBy) {
        let before = self.get(id);
        let turn = AtomicUsize::new(before.as_ref().map_or(0, |it| it.turn.load(Ordering::Relaxed)));
        let after = catalog.shared_subscription(id.shared_subscription_id()).map(|group| {
            let known = before
                .as_deref()
                .filter(|it| cause == ChangedBy::Command && it.lacks_only_last(group, catalog));
            Arc::new(LiveSharedSubscription {
                turn,
                ..LiveSharedSubscription::new(group, catalog, own_node, known)
            })
        });
        self.memory_bytes.fetch_add(after.as_ref().map_or(0, |it| it.memory_bytes()), Ordering::Relaxed);
        let before = match after {
            Some(after) => self.by_id.write().insert(id, after),
            None => self.by_id.write().remove(&id),
        };
        self.memory_bytes.fetch_sub(before.map_or(0, |it| it.memory_bytes()), Ordering::Relaxed);
    }
}

//! What a shard keeps for [`super::queueing`], [`super::sharing`] and [`super::pacing`].

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::oneshot;

use super::inbox::Recorded;
use crate::actors::address::slot::{LocalSlot, PendingSlot};
use crate::actors::space::groups::{ConnectedMember, LiveGroups};
use crate::domain::principal::Principal;
use crate::domain::queue::QueueId;
use crate::domain::queue::command::QueueBatch;
use crate::domain::queue::feed::QueuePage;
use crate::domain::queue::group_feed::GroupFeed;
use crate::store::CatalogHandle;
use crate::store::queues::{PendingRequest, Queues};

#[derive(Default)]
pub(super) struct Queueing {
    /// `None` before the first connection.
    pub(super) queues: Option<Queues>,
    /// The epoch of this node in which the batches were begun.
    pub(super) epoch: u64,
    pub(super) batches: BTreeMap<u16, PartitionBatch>,
    /// Whether the end of the turn has anything to do for the partitions.
    pub(super) is_due: bool,
    /// Connections whose queues have yet to be told of their answers: soon, and at the end of the turn.
    pub(super) progress: BTreeSet<LocalSlot>,
    pub(super) urgent: BTreeSet<LocalSlot>,
    pub(super) is_progress_timed: bool,
    /// Connections that are not read until a batch is applied.
    pub(super) paused: Vec<LocalSlot>,
    /// Connections whose messages are not answered, with the partition whose disk is full.
    pub(super) withheld: BTreeMap<LocalSlot, u16>,
}

#[derive(Default)]
pub(super) struct PartitionBatch {
    pub(super) batch: QueueBatch,
    pub(super) bytes: usize,
    /// What waits until it is applied.
    pub(super) pending: Vec<PendingSlot>,
    pub(super) recorded: Vec<(LocalSlot, Recorded)>,
}

#[derive(Default)]
pub(super) struct Sharing {
    /// `None` before the first connection.
    pub(super) context: Option<SharingContext>,
    /// The connections of this shard that are members, by group.
    pub(super) members: BTreeMap<QueueId, Vec<LocalSlot>>,
    /// The same by connection.
    pub(super) memberships: BTreeSet<(LocalSlot, QueueId)>,
    /// Of the groups that have queues.
    pub(super) consumers: BTreeMap<QueueId, GroupConsumer>,
    /// Those to serve at the end of the turn.
    pub(super) due: Vec<QueueId>,
}

pub(super) struct SharingContext {
    pub(super) groups: Arc<LiveGroups>,
    pub(super) catalog: CatalogHandle,
}

/// This shard as a consumer of one group's queues.
pub(super) struct GroupConsumer {
    pub(super) feed: GroupFeed,
    pub(super) principal: Principal,
    pub(super) members: Vec<ConnectedMember>,
    pub(super) turn: usize,
    /// The last request to each partition.
    pub(super) requests: BTreeMap<u16, PendingRequest>,
    /// Since when messages wait for a member.
    pub(super) waits_since_tick: u32,
    pub(super) is_due: bool,
}

#[derive(Default)]
pub(super) struct Pacing {
    /// What is left for this round.
    pub(super) allowance: Duration,
    /// When it was used up.
    pub(super) exhausted_at: Option<Instant>,
    /// Connections that may have sent their CONNECT. Each connection waits for one thing at a time.
    pub(super) newcomers: VecDeque<LocalSlot>,
    /// Pages for clients that have no backlog.
    pub(super) live: VecDeque<Paced>,
    pub(super) waiting: VecDeque<Paced>,
}

/// Work that waits for its round.
pub(super) enum Paced {
    Read(LocalSlot),
    Step(oneshot::Sender<()>),
    Page(LocalSlot, QueuePage),
}

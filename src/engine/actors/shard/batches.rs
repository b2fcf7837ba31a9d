//! The state that a shard keeps for [`super::queueing`], [`super::persistent_shared_subscriptions`] and
//! [`super::pacing`].

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::oneshot;

use super::inbox::Recorded;
use crate::actors::address::slot::{LocalSlot, PendingSlot};
use crate::actors::space::shared_subscriptions::{ConnectedMember, LiveSharedSubscriptions};
use crate::domain::label_source::LabelSource;
use crate::domain::principal::Principal;
use crate::domain::queue::command::QueueBatch;
use crate::domain::queue::feed::QueuePage;
use crate::domain::queue::shared_subscription_feed::SharedSubscriptionFeed;
use crate::domain::queue::{QueueAddress, QueueId};
use crate::domain::stamp::Stamp;
use crate::store::queues::{PartitionLoad, PendingRequest, QueueAllowance, Queues};
use crate::store::{CatalogHandle, Urgency};

#[derive(Default)]
pub(super) struct Queueing {
    /// The connections whose lazy fetches are cancelled with the next progress report.
    pub(super) closed_lazily: Vec<(QueueAddress, Stamp)>,
    /// The latest cancellations of lazy fetches, oldest first.
    pub(super) cancellations: VecDeque<PendingRequest>,
    /// `None` before the first connection.
    pub(super) queues: Option<Queues>,
    /// This node's epoch when the batches were started.
    pub(super) epoch: u64,
    pub(super) batches: BTreeMap<u16, PartitionBatch>,
    /// Whether the end of the turn has anything to do for the partitions.
    pub(super) is_due: bool,
    /// Connections whose acknowledgements are reported when the progress timer fires.
    pub(super) progress: BTreeSet<LocalSlot>,
    /// Connections whose acknowledgements are reported at the end of the turn.
    pub(super) urgent: BTreeSet<LocalSlot>,
    pub(super) is_progress_timed: bool,
    /// Connections that are not read until a batch is applied.
    pub(super) paused: Vec<LocalSlot>,
    /// The congested partitions for which this shard has submitted a barrier, one bit each.
    pub(super) draining: u64,
    /// Connections whose publishes go unacknowledged for lack of disk space.
    pub(super) withheld: BTreeMap<LocalSlot, QueueShortage>,
}

/// The lack of space that a connection waits out.
#[derive(Debug)]
pub struct QueueShortage {
    pub partition: u16,
    pub allowance: Arc<QueueAllowance>,
    /// The full output, if that was the reason.
    pub output: Option<QueueId>,
}

impl QueueShortage {
    pub(super) fn lasts(&self, queues: &Queues) -> bool {
        self.allowance.full_output(self.output.as_slice()).is_some()
            || queues.load_for(self.partition, &self.allowance) == PartitionLoad::Full
    }
}

#[derive(Default)]
pub(super) struct PartitionBatch {
    pub(super) batch: QueueBatch,
    pub(super) bytes: usize,
    /// The highest urgency among the batch's commands.
    pub(super) urgency: Urgency,
    /// The PUBACKs and wills that wait until the batch is applied.
    pub(super) pending: Vec<PendingSlot>,
    pub(super) recorded: Vec<(LocalSlot, Recorded)>,
}

#[derive(Default)]
pub(super) struct ShardSharedSubscriptions {
    /// `None` before the first connection.
    pub(super) context: Option<SharedSubscriptionContext>,
    /// The connections of this shard that are members, by shared subscription.
    members: BTreeMap<QueueId, Vec<LocalSlot>>,
    /// The shared subscriptions of each connection.
    pub(super) memberships: BTreeSet<(LocalSlot, QueueId)>,
    /// One consumer for each shared subscription that has queues.
    pub(super) consumers: BTreeMap<QueueId, SharedSubscriptionConsumer>,
    /// The shared subscriptions to serve at the end of the turn.
    pub(super) due: Vec<QueueId>,
    /// The shared subscriptions whose feed needed more room when it was last served.
    pub(super) needing_room: BTreeSet<QueueId>,
}

impl ShardSharedSubscriptions {
    /// A connection's next shared subscription that needs room. Skips through both sets, either of which can be large.
    pub(super) fn next_needing_room(&self, target: LocalSlot, mut from: Bound<QueueId>) -> Option<QueueId> {
        loop {
            let needy = *self.needing_room.range((from, Bound::Unbounded)).next()?;
            let (_, own) = *self.memberships.range((target, needy)..=(target, QueueId(u64::MAX))).next()?;
            if own == needy {
                return Some(own);
            }
            from = Bound::Included(own);
        }
    }

    /// Replaces the members that a shared subscription has on this shard.
    pub(super) fn set_members(&mut self, id: QueueId, targets: Vec<LocalSlot>) {
        let before = self.members.remove(&id).unwrap_or_default();
        // Members keep their order, so a join or a leave changes only one place in the list.
        let same_start = before.iter().zip(&targets).take_while(|(old, new)| old == new).count();
        let (old, new) = (&before[same_start..], &targets[same_start..]);
        let same_end = old.iter().rev().zip(new.iter().rev()).take_while(|(old, new)| old == new).count();
        for target in &old[..old.len() - same_end] {
            self.memberships.remove(&(*target, id));
        }
        self.memberships.extend(new[..new.len() - same_end].iter().map(|target| (*target, id)));
        if !targets.is_empty() {
            self.members.insert(id, targets);
        }
    }
}

pub(super) struct SharedSubscriptionContext {
    pub(super) groups: Arc<LiveSharedSubscriptions>,
    pub(super) catalog: CatalogHandle,
}

/// This shard as a consumer of one shared subscription's queues.
pub(super) struct SharedSubscriptionConsumer {
    pub(super) feed: SharedSubscriptionFeed,
    pub(super) principal: Principal,
    /// The labels that all members have. Updated together with `members`.
    pub(super) labels: LabelSource,
    pub(super) members: Vec<ConnectedMember>,
    pub(super) turn: usize,
    /// The last request to each partition.
    pub(super) requests: BTreeMap<u16, PendingRequest>,
    /// The tick since which messages have been waiting for a member.
    pub(super) waits_since_tick: u32,
    pub(super) is_due: bool,
}

impl SharedSubscriptionConsumer {
    pub(super) fn new(feed: SharedSubscriptionFeed, principal: Principal) -> Self {
        Self {
            feed,
            principal,
            labels: LabelSource::Operator,
            members: Vec::new(),
            turn: 0,
            requests: BTreeMap::new(),
            waits_since_tick: 0,
            is_due: false,
        }
    }
}

#[derive(Default)]
pub(super) struct Pacing {
    /// The time left for this round.
    pub(super) allowance: Duration,
    /// When the allowance was used up.
    pub(super) exhausted_at: Option<Instant>,
    /// New connections that wait to read their CONNECT. Each connection waits for one thing at a time.
    pub(super) newcomers: VecDeque<LocalSlot>,
    /// Separate from `waiting`, because a session's messages are held until its SUBACK is sent.
    pub(super) subacks: VecDeque<Paced>,
    /// Pages for clients that have no backlog.
    pub(super) live: VecDeque<Paced>,
    pub(super) waiting: VecDeque<Paced>,
}

/// Work that is deferred to a later pacing round.
pub(super) enum Paced {
    Read(LocalSlot),
    Step(oneshot::Sender<()>),
    Page(LocalSlot, QueuePage),
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each PUBACK served all shared subscriptions of its connection.
    #[test]
    fn a_member_wakes_only_its_own_shared_subscriptions_that_need_room() {
        let [a, b, c] = [0, 1, 2].map(|index| LocalSlot { index, generation: 0 });
        let mut groups = ShardSharedSubscriptions::default();
        (0..100).for_each(|id| groups.set_members(QueueId(id), vec![a, b, c]));
        groups.set_members(QueueId(7), vec![a, c]);
        groups.set_members(QueueId(9), vec![c, b]);
        groups.needing_room.extend([7, 9, 50, 200].map(QueueId));
        let woken = [a, b, c].map(|member| {
            let next = |id: &QueueId| groups.next_needing_room(member, Bound::Excluded(*id));
            Vec::from_iter(std::iter::successors(next(&QueueId(0)), next).map(|id| id.0))
        });
        assert_eq!(woken, [vec![7, 50], vec![9, 50], vec![7, 9, 50]]);
    }
}

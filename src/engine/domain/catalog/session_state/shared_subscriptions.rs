//! Manages the members of shared subscriptions.
//!
//! A shared subscription is identified by its username and its whole filter, so all members have the same permissions.
//! It subscribes on their behalf, as a separate session whose filter omits `$share/NAME/`. That session is narrowed and
//! indexed like any other subscriber. It has QoS 1 in the index if it has queues, and otherwise QoS 0.

use std::ops::Bound;
use std::sync::Arc;

use smol_str::SmolStr;

use super::shared_subscription_table::SharedSubscription;
use crate::domain::catalog::clients::session_lookup::SessionRow;
use crate::domain::catalog::entity::Resource;
use crate::domain::catalog::event::Event;
use crate::domain::catalog::rejection::Rejection;
use crate::domain::catalog::state::{Catalog, not_found};
use crate::domain::principal::SpaceId;
use crate::domain::queue::{QueueAddress, QueueId};
use crate::domain::session::{DisplacementCause, Session, SessionId};
use crate::domain::stamp::Stamp;
use crate::domain::subscription::{SubscriptionOptions, Subscriptions, split_shared};
use crate::mqtt::qos::QoS;

/// Maximum number of members of a shared subscription. Each membership change takes linear time on every node.
pub const SHARED_SUBSCRIPTION_MEMBERS_MAX: usize = 1000;

/// How many recent events are searched for a duplicate change event.
const NOTED_WITHIN: usize = 256;

/// Derives a pseudorandom ID with SplitMix64. Stamps are unique, and every node computes the same ID.
fn id_from_stamp(Stamp { term, index, serial }: Stamp) -> QueueId {
    let mix = |number: u64| {
        let number = (number ^ number >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let number = (number ^ number >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        number ^ number >> 31
    };
    QueueId(mix(mix(mix(term) ^ index) ^ u64::from(serial)))
}

/// Emits a change event, unless one was just emitted: a node failure can remove all members at once.
fn note_change(group: &SharedSubscription, events: &mut Vec<Event>) {
    let is_noted = |event: &Event| matches!(event, Event::SharedSubscriptionChanged { session } if session.id == group.session.id);
    if !events.iter().rev().take(NOTED_WITHIN).any(is_noted) {
        events.push(Event::SharedSubscriptionChanged { session: Arc::clone(&group.session) });
    }
}

impl Catalog {
    /// The shared subscription with this identifier.
    pub fn shared_subscription(&self, id: SessionId) -> Option<&Arc<SharedSubscription>> {
        self.groups.by_id.get(&id)
    }

    /// All shared subscriptions, sorted by ID.
    pub fn shared_subscriptions(&self) -> impl Iterator<Item = &Arc<SharedSubscription>> {
        self.groups.by_id.values()
    }

    /// The shared subscriptions with a higher ID than `after`, sorted by ID.
    pub fn shared_subscriptions_after(
        &self,
        after: Option<SessionId>,
    ) -> impl Iterator<Item = &Arc<SharedSubscription>> {
        let start = after.map_or(Bound::Unbounded, Bound::Excluded);
        self.groups.by_id.range((start, Bound::Unbounded)).map(|(_, group)| group)
    }

    /// The number of shared subscriptions.
    pub fn shared_subscription_count(&self) -> usize {
        self.groups.by_id.len()
    }

    /// The queues of a shared subscription: none, or one in every partition.
    pub fn shared_subscription_queues(&self, id: SessionId) -> Vec<QueueAddress> {
        let count = self
            .shared_subscription(id)
            .and_then(|group| group.queued_since)
            .map_or(0, |_| self.partition_count());
        (0..count).map(|partition| QueueAddress { partition, queue: QueueId::of(id) }).collect()
    }

    /// The shared subscriptions whose only member is this session.
    pub fn shared_subscriptions_ending_with(&self, member: SessionId) -> Vec<SessionId> {
        let Some(session) = self.session(member) else { return Vec::new() };
        let groups = session.subscriptions.shared().filter_map(|it| self.groups.find(&session.principal, it));
        groups.filter(|it| it.members == [member]).map(|it| it.session.id).collect()
    }

    /// The persistent session or shared subscription that owns a queue.
    pub fn queue_owner(&self, address: QueueAddress) -> Option<SessionRow<'_>> {
        self.session_row(address.session())
            .or_else(|| self.session_row(address.queue.shared_subscription_id()))
    }

    /// Whether a space has persistent sessions, shared subscriptions with queues, or outputs.
    pub fn has_queues(&self, space: &SpaceId) -> bool {
        self.persistent_sessions_of_space_count(space) > 0
            || self.groups.queued_by_space.contains_key(space)
            || self.outputs_of(space).next().is_some()
    }

    /// Whether the session can join the shared subscription with this filter. Always true for other filters.
    pub fn admits_member(&self, session: &Session, filter: &str) -> bool {
        let group = split_shared(filter).and_then(|_| self.groups.find(&session.principal, filter));
        group.is_none_or(|it| {
            it.members.len() < SHARED_SUBSCRIPTION_MEMBERS_MAX
                || it.members.contains(&session.id)
                || self.member_to_displace(it).is_some()
        })
    }

    /// Adds a session to the shared subscription with this filter, if the filter is shared. Handles resubscribing too.
    pub(in crate::domain::catalog) fn join_shared_subscription(
        &mut self,
        member: &Session,
        filter: &str,
        events: &mut Vec<Event>,
    ) {
        let Some((_, topic_filter)) = split_shared(filter) else { return };
        let known = self.groups.find(&member.principal, filter).map(|group| SharedSubscription::clone(group));
        let mut group = known.unwrap_or_else(|| {
            let (id, subscriptions) =
                (id_from_stamp(self.next_stamp()).shared_subscription_id(), Subscriptions::default());
            let session = Session {
                id,
                epoch: 0,
                client_id: filter.into(),
                peer: None,
                subscriptions,
                ..member.clone()
            };
            SharedSubscription { session: Arc::new(session), members: Vec::new(), queued_since: None }
        });
        if !group.members.contains(&member.id) {
            group.members.push(member.id);
        }
        if member.id.node == 0 && group.queued_since.is_none() {
            group.queued_since = Some(self.next_stamp());
        }
        // Retain As Published is applied per member, so the queues must preserve the RETAIN flag.
        let qos = if group.queued_since.is_some() { QoS::AtLeastOnce } else { QoS::AtMostOnce };
        let options = SubscriptionOptions { retain_as_published: true, ..qos.into() };
        let before = group.session.subscriptions.get(topic_filter);
        if before != Some(options) {
            let subscriptions = Subscriptions::new([(topic_filter, options)]).unwrap_or_default();
            group.session = Arc::new(Session { subscriptions, ..Session::clone(&group.session) });
            let with = |options| (SmolStr::new(topic_filter), options);
            let (added, removed) = (vec![with(options)], before.map(with).into_iter().collect());
            events.push(Event::SubscriptionsChanged { session: Arc::clone(&group.session), added, removed });
        }
        note_change(&group, events);
        self.groups.insert(Arc::new(group));
    }

    /// Displaces an offline member if `member` has joined a full shared subscription through `connection`. This runs
    /// after all joins of a SUBSCRIBE. Otherwise another shared subscription of both sessions could lose its last
    /// member, and with it its messages.
    pub(in crate::domain::catalog) fn trim_shared_subscription(
        &mut self,
        member: &Session,
        filter: &str,
        connection: SessionId,
        events: &mut Vec<Event>,
    ) {
        let group = split_shared(filter).and_then(|_| self.groups.find(&member.principal, filter));
        let overfull = group.filter(|it| it.members.len() > SHARED_SUBSCRIPTION_MEMBERS_MAX);
        if let Some(offline) = overfull.and_then(|it| self.member_to_displace(it)) {
            self.displace(offline, connection, DisplacementCause::GroupFull, events);
        }
    }

    /// Removes a session from the shared subscription with this filter, which ends when its last member leaves.
    pub(in crate::domain::catalog) fn leave_shared_subscription(
        &mut self,
        member: &Session,
        filter: &str,
        events: &mut Vec<Event>,
    ) {
        let found = split_shared(filter).and_then(|_| self.groups.find(&member.principal, filter));
        let Some(mut group) = found.map(|group| SharedSubscription::clone(group)) else { return };
        group.members.retain(|id| *id != member.id);
        note_change(&group, events);
        if group.members.is_empty() {
            self.groups.remove(group.session.id);
            events.push(Event::PersistentSessionEnded { session: group.session });
        } else {
            self.groups.insert(Arc::new(group));
        }
    }

    /// Removes an ended session from all its shared subscriptions.
    pub(in crate::domain::catalog) fn leave_shared_subscriptions(
        &mut self,
        member: &Session,
        events: &mut Vec<Event>,
    ) {
        if !self.groups.by_id.is_empty() {
            member
                .subscriptions
                .shared()
                .for_each(|filter| self.leave_shared_subscription(member, filter, events));
        }
    }

    /// Emits the events for a persistent session whose client connected or disconnected.
    pub(super) fn attachment_changed(&self, session: Arc<Session>, events: &mut Vec<Event>) {
        let groups =
            session.subscriptions.shared().filter_map(|filter| self.groups.find(&session.principal, filter));
        groups.for_each(|group| note_change(group, events));
        events.push(Event::AttachmentChanged { session });
    }

    /// Restores a shared subscription from a snapshot. Its members must be restored first.
    pub(in crate::domain::catalog) fn insert_shared_subscription(
        &mut self,
        group: Arc<SharedSubscription>,
    ) -> Result<(), Rejection> {
        let (id, principal) = (group.session.id, &group.session.principal);
        let is_member = |member: &SessionId| {
            let session = self.session(*member).filter(|it| it.principal == *principal);
            session.is_some_and(|it| it.subscriptions.get(group.filter()).is_some())
        };
        if group.members.is_empty() || !group.members.iter().all(is_member) {
            return Err(not_found(Resource::Session, &id.to_string()));
        }
        if !id.is_shared_subscription()
            || self.shared_subscription(id).is_some()
            || self.groups.find(principal, group.filter()).is_some()
        {
            return Err(Rejection::IdTaken { resource: Resource::Session, id: id.to_string().into() });
        }
        self.groups.insert(group);
        Ok(())
    }
}

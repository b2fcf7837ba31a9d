//! The state of a topic space that this node's threads share: an index of its subscriptions on all nodes, and the epoch
//! counters that invalidate cached routes.
//!
//! - [`table`] holds the spaces in use, [`traffic`] counts the load of each, and [`waits`] their waits for memory.
//! - [`changes`] tells which routes a change of subscribers affects.
//! - [`reindex`] updates the index after topic rules change.
//! - [`shared_subscriptions`] has the members of shared subscriptions.
//! - [`presence`] collects the monitoring messages that are due for applications.
//! - [`seen`] deduplicates QoS 2 messages for clean sessions.
//! - [`connection_share`] divides the node's connection limit between spaces.

pub mod changes;
pub mod connection_share;
pub mod presence;
pub mod reindex;
pub mod seen;
pub mod shared_subscriptions;
pub mod table;
pub mod traffic;
pub mod waits;

use std::collections::{HashMap, HashSet};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use rookery_thresholds::Threshold;
use smol_str::SmolStr;

use crate::actors::address::own_node::OwnNode;
use crate::actors::space::changes::{ChangeKey, ChangeTable, SubscriberChange};
use crate::actors::space::reindex::Reindexing;
use crate::actors::space::shared_subscriptions::LiveSharedSubscriptions;
use crate::actors::space::traffic::{TenantKey, Traffic};
use crate::clock;
use crate::domain::address::{CanonicalTopic, TopicClass};
use crate::domain::catalog::{Catalog, SessionRow};
use crate::domain::id::FolderId;
use crate::domain::index::{Matches, SubscriptionIndex};
use crate::domain::interest::Interest;
use crate::domain::names::Names as _;
use crate::domain::pattern::named_device;
use crate::domain::principal::SpaceId;
use crate::domain::rate::Rate;
use crate::domain::resolve::TopicOptions;
use crate::domain::rule_selection::{RuleSelection, SessionSelection};
use crate::domain::session::SessionId;
use crate::domain::subscription::Grant;
use crate::domain::timestamp::Timestamp;
use crate::store::StoreError;
use crate::store::queues::QueueAllowance;

const LOG_TARGET: &str = "rookery::actors::space";

/// The versions of a space's state. A cached route is valid at least while both are unchanged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SpaceEpochs {
    /// The number of the space's latest [`SubscriberChange`], which invalidates only the routes that it can affect.
    pub index: u64,
    /// Advances when all routes become invalid, for example because a device, alias or rule has changed.
    pub names: u64,
}

/// How long [`Space::repeat_monitoring`] lasts, in seconds. Exceeds the interval at which last-seen times are proposed.
const REPEAT_S: u64 = 10;

/// With tiny thresholds, a pass over ten sessions takes as long as one over a large registry.
const PASS_DELAY: Threshold<Duration> = Threshold::new(Duration::ZERO, Duration::from_millis(300));

/// The state of the catalog right after a change of subscriptions; empty until the change is applied. `None` if the
/// space had no stored message.
pub type SnapshotOfChange = Arc<OnceLock<Option<Box<Catalog>>>>;

/// A QoS 0 message or last will that could not be stored.
#[derive(Debug, Clone)]
pub struct UnstoredMessage {
    pub topic: Arc<str>,
    pub error: StoreError,
    pub at: Timestamp,
    /// The space's folder at that time.
    pub folder: Option<FolderId>,
}

/// A topic space on this node. Only the catalog observer and [`Self::reindex`] write the index; connections read it.
#[derive(Debug)]
pub struct Space {
    /// The registry or broker that owns the space.
    pub id: SpaceId,
    /// The traffic of the space's clients on this node.
    pub traffic: Arc<Traffic>,
    /// Whether the space's queues may grow.
    pub queue_allowance: Arc<QueueAllowance>,
    /// The allowance for the records of outputs that publish into this space. It ignores the backlogs of such outputs,
    /// which can shrink only by publishing.
    pub draining_allowance: QueueAllowance,
    /// The monitoring messages that are due for this node's applications.
    pub presence: presence::PresenceUpdates,
    /// The last message that was not stored, and whose publisher could not be told.
    pub last_unstored: Mutex<Option<UnstoredMessage>>,
    /// The shared subscriptions of all spaces.
    pub groups: Arc<LiveSharedSubscriptions>,
    own_node: OwnNode,
    index: RwLock<SubscriptionIndex<SessionId>>,
    reindexing: Reindexing,
    changes: Arc<ChangeTable>,
    key: ChangeKey,
    index_epoch: AtomicU64,
    names_epoch: AtomicU64,
    /// The number of subscriptions to monitoring topics, on all nodes.
    monitoring: AtomicUsize,
    /// Whether an application receives monitoring topics.
    is_monitored_by_rule: AtomicBool,
    /// The end of [`Self::repeat_monitoring`], in seconds since 1970.
    repeats_until_s: AtomicU64,
    /// When the rate limit bucket that the space's clients share is full again, see [`Rate`].
    full_at_ns: AtomicU64,
    /// Sessions of this node that wait for a change of their subscriptions, and will be sent stored messages.
    snapshots: Mutex<HashMap<SessionId, SnapshotOfChange>>,
}

/// Whether a subscriber gets monitoring messages from its own node.
fn reads_presence(id: SessionId, catalog: &Catalog) -> bool {
    catalog.session_row(id).is_some_and(|it| it.owner().1.is_application())
}

impl Space {
    /// A space without subscriptions, on the given node.
    pub fn new(
        id: SpaceId,
        own_node: OwnNode,
        groups: Arc<LiveSharedSubscriptions>,
        changes: Arc<ChangeTable>,
    ) -> Self {
        Self {
            key: ChangeKey::of_space(&id),
            changes,
            id,
            groups,
            traffic: Arc::default(),
            queue_allowance: Arc::default(),
            draining_allowance: QueueAllowance::default(),
            presence: presence::PresenceUpdates::default(),
            last_unstored: Mutex::default(),
            own_node,
            index: RwLock::new(SubscriptionIndex::default()),
            reindexing: Reindexing::default(),
            index_epoch: AtomicU64::new(0),
            names_epoch: AtomicU64::new(0),
            monitoring: AtomicUsize::new(0),
            is_monitored_by_rule: AtomicBool::new(false),
            repeats_until_s: AtomicU64::new(0),
            full_at_ns: AtomicU64::new(0),
            snapshots: Mutex::default(),
        }
    }

    /// Charges one message to the space's rate limit. Returns false if it exceeds `rate`.
    pub fn admits(&self, rate: Rate, now_ns: u64) -> bool {
        let take = |full_at_ns| rate.admit(full_at_ns, now_ns);
        self.full_at_ns.try_update(Ordering::Relaxed, Ordering::Relaxed, take).is_ok()
    }

    #[inline]
    pub fn tenant(&self) -> TenantKey {
        TenantKey::of(&self.traffic)
    }

    /// This node's ID, once it is assigned.
    pub fn own_node(&self) -> Option<u32> {
        self.own_node.get()
    }

    /// The current epochs. A route that is computed after this call is at least as new.
    pub fn epochs(&self) -> SpaceEpochs {
        SpaceEpochs {
            index: self.index_epoch.load(Ordering::Acquire),
            names: self.names_epoch.load(Ordering::Acquire),
        }
    }

    /// Changes the subscriptions of a session: removals first, then additions. For the observer only, which holds the
    /// catalog's lock: that lock is always taken before the one of the index.
    pub fn change(&self, session: SessionId, removed: &[Interest], added: &[(Interest, Grant)]) {
        if removed.is_empty() && added.is_empty() {
            return;
        }
        let mut index = self.index.write();
        let mut monitoring = self.monitoring.load(Ordering::Relaxed);
        for interest in removed {
            let was_there = index.remove(interest, session);
            monitoring -= usize::from(was_there && interest.is_monitoring());
        }
        for (interest, granted) in added {
            let is_new = index.insert(interest, session, *granted);
            monitoring += usize::from(is_new && interest.is_monitoring());
        }
        self.monitoring.store(monitoring, Ordering::Relaxed);
        let interests = removed.iter().chain(added.iter().map(|(interest, _)| interest));
        self.invalidate(interests.flat_map(Interest::reach).map(SubscriberChange::Interest));
    }

    /// Invalidates the cached routes that these changes can affect. For the observer only, like [`Self::change`].
    pub fn invalidate<'a>(&self, changes: impl IntoIterator<Item = SubscriberChange<'a>>) {
        let (number, affects_all) = self.changes.record(self.key, changes.into_iter());
        // During a pass, routes omit some subscribers that the index lists, and so do not record them.
        if affects_all || self.reindexing.is_running() {
            self.names_changed();
        }
        self.index_epoch.store(number, Ordering::Release);
    }

    fn selection_changed(&self, index: &SubscriptionIndex<SessionId>, patterns: &[SmolStr]) {
        if !patterns.is_empty() {
            self.is_monitored_by_rule.store(index.has_monitoring_entries(), Ordering::Relaxed);
            self.invalidate(patterns.iter().map(|pattern| SubscriberChange::Selection(pattern.as_str())));
        }
    }

    /// Replaces what a session receives because of the topic rules. For the observer only, like [`Self::change`].
    pub fn select(&self, session: SessionId, selection: SessionSelection) {
        self.reindexing.skip(session);
        let mut index = self.index.write();
        let changed = index.select(session, selection);
        self.selection_changed(&index, &changed);
    }

    /// As [`Self::select`], for some filters of a session. Returns false if the caller must select all of them instead.
    pub fn select_filters(&self, session: SessionId, filters: Vec<(SmolStr, RuleSelection)>) -> bool {
        // During a pass, the session's other filters may still follow older rules.
        if self.reindexing.is_running() {
            return false;
        }
        let mut index = self.index.write();
        let Some(changed) = index.select_filters(session, filters) else { return false };
        self.selection_changed(&index, &changed);
        true
    }

    /// Runs [`Self::select`] in the background for all sessions of a registry, with the topic rules in `catalog`.
    pub fn reindex(self: &Arc<Self>, catalog: &Catalog, options: TopicOptions) {
        if !self.reindexing.request(catalog) {
            return;
        }
        let space = Arc::clone(self);
        let worker = std::thread::Builder::new().name("reindex".to_owned());
        if let Err(error) = worker.spawn(move || space.run_passes(options)) {
            tracing::warn!(target: LOG_TARGET, %error, "cannot start a thread to apply new topic rules; clients wait until the rules are applied");
            self.run_passes(options);
        }
    }

    fn run_passes(&self, options: TopicOptions) {
        let SpaceId::Registry(registry) = &self.id else { unreachable!("only registries have rules") };
        while let Some(catalog) = self.reindexing.next_pass() {
            std::thread::sleep(PASS_DELAY.get());
            let mut fresh = SubscriptionIndex::default();
            for session in catalog.device_sessions(registry, None) {
                fresh.select(session.id, catalog.rule_selection(&session, options));
            }
            // The swap moves the old patterns into `fresh`, which frees them after the locks are released.
            self.reindexing.commit(|changed| {
                let mut index = self.index.write();
                index.swap_custom(&mut fresh, changed.iter().copied());
                self.is_monitored_by_rule.store(index.has_monitoring_entries(), Ordering::Relaxed);
            });
            self.names_changed();
        }
    }

    /// Replaces all subscriptions, after the whole catalog was replaced. For the observer only.
    pub fn replace(&self, subscriptions: impl Iterator<Item = (SessionId, Interest, Grant)>) {
        let mut fresh = SubscriptionIndex::default();
        let mut monitoring = 0;
        for (session, interest, granted) in subscriptions {
            let is_new = fresh.insert(&interest, session, granted);
            monitoring += usize::from(is_new && interest.is_monitoring());
        }
        self.reindexing.cancel();
        let mut index = self.index.write();
        let old = std::mem::replace(&mut *index, fresh);
        self.is_monitored_by_rule.store(false, Ordering::Relaxed);
        self.monitoring.store(monitoring, Ordering::Relaxed);
        self.names_changed();
        drop(index);
        drop(old);
    }

    /// Invalidates all cached routes of the space. Called while a change that affects them is applied to the catalog.
    pub fn names_changed(&self) {
        self.names_epoch.fetch_add(1, Ordering::Release);
    }

    /// The subscribers of the topic on all nodes, and the names they get it under. The caller holds the catalog's lock.
    /// Omits the [`Self::presence_readers`], which get another payload.
    pub fn matches(&self, topic: &CanonicalTopic, catalog: &Catalog) -> Matches<SessionId> {
        let mut found = self.all_matches(topic, catalog);
        if matches!(topic.class(), TopicClass::Monitoring { .. }) && catalog.has_applications() {
            found.retain(|id| !reads_presence(id, catalog));
        }
        found
    }

    /// The applications on all nodes that subscribe to a monitoring topic.
    pub fn presence_readers(&self, topic: &CanonicalTopic, catalog: &Catalog) -> Matches<SessionId> {
        let mut found = self.all_matches(topic, catalog);
        found.retain(|id| reads_presence(id, catalog));
        found
    }

    #[inline]
    fn all_matches(&self, topic: &CanonicalTopic, catalog: &Catalog) -> Matches<SessionId> {
        let aliases = catalog.aliases_of_topic(&self.id, topic);
        let is_reindexing = self.reindexing.is_running();
        let mut found = Matches::default();
        let settings = || catalog.topic_settings_of(&self.id);
        let label = |key: &str| match &self.id {
            SpaceId::Registry(registry) => catalog.target_label(registry, named_device(topic.as_str())?, key),
            SpaceId::Broker(_) => None,
        };
        let index = self.index.read();
        index.matches_with(topic, &aliases, || settings().strict_topics, label, &mut found);
        let may_be_outdated = is_reindexing && (topic.is_custom() || index.has_built_in_entries());
        drop(index);
        if let TopicClass::Monitoring { device } = topic.class() {
            let settings = settings();
            if settings.private_monitoring {
                found.retain(|id| {
                    catalog.session_row(id).map(SessionRow::owner).is_some_and(|(principal, device_type)| {
                        device_type.is_application() || settings.shows_monitoring(&principal, device)
                    })
                });
            }
        }
        if may_be_outdated {
            self.remove_forbidden(&mut found, topic, catalog);
        }
        found
    }

    /// Removes the subscribers that an outdated index still lists. Other nodes check their own connections, and a
    /// queued message is checked when it is sent. Offline sessions are not visited, because the caller holds the
    /// catalog's lock.
    fn remove_forbidden(&self, found: &mut Matches<SessionId>, topic: &CanonicalTopic, catalog: &Catalog) {
        let own_node = self.own_node();
        let is_checked = |id: SessionId| {
            let connection = catalog.connection_of(id).unwrap_or(id);
            Some(connection.node) == own_node || id.is_shared_subscription()
        };
        let online = found.groups.iter().flat_map(|group| catalog.without_offline(&group.targets));
        let forbidden: HashSet<SessionId> = online
            .map(|(id, _)| id)
            .filter(|id| is_checked(*id) && !catalog.rules_still_allow(*id, topic.as_str()))
            .collect();
        if !forbidden.is_empty() {
            found.retain(|id| !forbidden.contains(&id));
        }
    }

    /// Subscriptions in the index, for metrics.
    pub fn subscriptions(&self) -> usize {
        self.index.read().len()
    }

    /// Those of the [`Self::subscriptions`] that take least memory; see [`SubscriptionIndex::compact_len`].
    pub fn compact_subscriptions(&self) -> usize {
        self.index.read().compact_len()
    }

    /// The memory that the levels of wildcard filters take in the index.
    pub fn filter_level_bytes(&self) -> u64 {
        self.index.read().level_bytes() as u64
    }

    /// The index entries beyond one for each subscription.
    pub fn additional_index_entries(&self) -> usize {
        self.index.read().additional_entries()
    }

    /// Whether a session of the cluster subscribes to monitoring topics of the space.
    pub fn is_monitored(&self) -> bool {
        self.monitoring.load(Ordering::Relaxed) > 0 || self.is_monitored_by_applications()
    }

    /// Whether an application on any node subscribes to monitoring topics of the space.
    pub fn is_monitored_by_applications(&self) -> bool {
        self.is_monitored_by_rule.load(Ordering::Relaxed)
    }

    /// Called when a local session subscribes to monitoring topics. It may have missed recent updates from other nodes,
    /// which reach the catalog only periodically. So for a few seconds, each update that the catalog stores is also
    /// published on this node.
    pub fn repeat_monitoring(&self) {
        self.repeats_until_s.store(clock::now().seconds() + REPEAT_S, Ordering::Relaxed);
    }

    /// Whether [`Self::repeat_monitoring`] is active.
    pub fn repeats_monitoring(&self) -> bool {
        let until_s = self.repeats_until_s.load(Ordering::Relaxed);
        until_s != 0 && clock::now().seconds() <= until_s
    }

    /// Asks for the state of the catalog right after the next change of the session's subscriptions. A session makes
    /// one change at a time; an earlier request is forgotten.
    pub fn snapshot_at_change(&self, session: SessionId) -> SnapshotOfChange {
        let snapshot = SnapshotOfChange::default();
        self.snapshots.lock().insert(session, Arc::clone(&snapshot));
        snapshot
    }

    /// Cancels [`Self::snapshot_at_change`], once the change has completed or the session has ended.
    pub fn forget_snapshot(&self, session: SessionId) {
        self.snapshots.lock().remove(&session);
    }

    /// Takes the requested snapshot, right after the session's subscriptions have changed. For the observer only.
    pub fn keep_snapshot(&self, session: SessionId, catalog: &Catalog) {
        if let Some(snapshot) = self.snapshots.lock().get(&session) {
            // Keep only the first change after the request.
            snapshot.get_or_init(|| {
                catalog.has_stored_messages(&self.id).then(|| Box::new(catalog.for_stored_messages()))
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::domain::sleeping_fleet::{BROADCAST, SleepingFleet, connection, space};
    use crate::domain::visits;
    use crate::mqtt::qos::QoS;

    #[test]
    fn any_change_during_a_pass_invalidates_all_routes() {
        let space = Space::new(space(), OwnNode::default(), Arc::default(), Arc::default());
        for expected in [0, 1] {
            space.invalidate([SubscriberChange::Options(connection(0))]);
            assert_eq!(space.epochs().names, expected);
            space.reindexing.request(&Catalog::new());
        }
    }

    /// Every SUBSCRIBE to a config or state visited all commands of the cluster, under the catalog's write lock.
    #[test]
    fn the_snapshot_for_a_subscribe_visits_no_commands_of_other_devices() {
        let work = [10, 100].map(|devices| {
            let mut fleet = SleepingFleet::new(devices, QoS::AtMostOnce);
            (0..devices).for_each(|device| fleet.send_command(device));
            fleet.broadcast("on".into());
            let space = Space::new(space(), OwnNode::default(), Arc::default(), Arc::default());
            let snapshot = space.snapshot_at_change(connection(0));
            let (work, ()) = visits::during(|| space.keep_snapshot(connection(0), &fleet.catalog));
            fleet.broadcast("off".into());
            let kept = snapshot.get().unwrap().as_ref().unwrap();
            assert_eq!(kept.stored_message(&space.id, BROADCAST).unwrap().payload, "on");
            work
        });
        assert_eq!(work[0], work[1]);
    }
}

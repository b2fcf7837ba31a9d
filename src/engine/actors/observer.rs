//! Performs this node's side effects for each command that is applied to the catalog, whichever node proposed it.
//!
//! The observer runs under the catalog's write lock, in Raft log order. This makes a stored message reach a subscriber
//! exactly once (see `space_actor::subscriptions`).
//!
//! It also maintains the subscription indices. A subscription's index patterns are computed when it is added, and again
//! when it is removed. Both results are equal, because they depend only on the principal, the filter and this process's
//! topic options ([`resolve::granted`]), which never change. Different options on other nodes affect only whether
//! wildcards match permanent topics, whose messages are never forwarded between nodes.
//!
//! What the topic rules (ACL) grant to a device or application does change, so the index stores those patterns
//! ([`Space::select`]). They are recomputed when the entry that changes the permissions is applied, or in the
//! background if many sessions are affected ([`crate::actors::space::reindex`]).

mod skipped_entries;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use parking_lot::Mutex;
use rookery_thresholds::Threshold;
use smol_str::SmolStr;

use crate::actors::address::own_node::OwnNode;
use crate::actors::address::post::post_always;
use crate::actors::address::slot::OutboxSlot;
use crate::actors::close::CloseReason;
use crate::actors::message::route::Route;
use crate::actors::message::{OutgoingMessage, author};
use crate::actors::routing::fan_out;
use crate::actors::routing::log_routes::{LogRoute, StoredRoutes};
use crate::actors::shard::{Control, Shards, sample_of_stored};
use crate::actors::space::Space;
use crate::actors::space::changes::SubscriberChange;
use crate::actors::space::shared_subscriptions::ChangedBy;
use crate::actors::space::table::Spaces;
use crate::actors::space_actor::SpaceActors;
use crate::actors::space_actor::messages::{DeviceDeleted, MonitoringStored, SessionDisplaced, WillEnded};
use crate::clock;
use crate::domain::address::CanonicalTopic;
use crate::domain::catalog::event::Event;
use crate::domain::catalog::{Catalog, PendingWill, SessionRow, WillFate};
use crate::domain::device_command::Handover;
use crate::domain::id::{DeviceId, RegistryId};
use crate::domain::interest::Interest;
use crate::domain::interest_cache::InterestCache;
use crate::domain::lifecycle::LifecycleEvent;
use crate::domain::names::Names as _;
use crate::domain::placement::home_of_topic;
use crate::domain::principal::{Principal, SpaceId};
use crate::domain::queue::QueueId;
use crate::domain::resolve::{self, TopicOptions};
use crate::domain::rule_selection::{RuleSelection, select_each};
use crate::domain::session::{ClientName, CloseCause, Session, SessionId};
use crate::domain::subscription::{Grant, SubscriptionOptions};
use crate::mqtt::properties::Properties;
use crate::mqtt::qos::QoS;
use crate::store::Effects;
use crate::store::queues::QueueSignals;
use crate::store::replica::ApplyObserver;

/// Up to this many sessions are updated to new rules under the catalog's lock: about a millisecond of work.
const INLINE_SESSIONS_MAX: Threshold<u64> = Threshold::new(128, 1);

/// Maintains the subscription indices, delivers stored messages and last wills on this node, and closes connections
/// whose session has ended.
pub struct Observer {
    pub own_node: OwnNode,
    pub shards: Shards,
    pub spaces: Arc<Spaces>,
    pub space_actors: Arc<SpaceActors>,
    /// Keeps an entry from counting as in effect until the connections that it ends are closed.
    pub effects: Arc<Effects>,
    /// Notifies the partitions of catalog changes.
    pub queues: QueueSignals,
    /// The options for resolving topics.
    pub topics: TopicOptions,
    /// Whether the node is replaying its log at startup, when there is no connection to deliver to.
    pub is_replaying: AtomicBool,
    pub stored_routes: Mutex<StoredRoutes>,
}

impl ApplyObserver for Observer {
    fn applied(&self, catalog: &Catalog, index: u64, event: &Event) {
        if catalog.has_applications() {
            self.note_presence(catalog, event);
        }
        match event {
            Event::PermanentSet { space, topic, payload, properties, qos, origin, publisher, at, .. } => {
                let session = origin.and_then(|session| catalog.session(session));
                let follow = |route: &LogRoute| {
                    self.note_spooled(catalog, space, route, payload.len());
                    let Some(route) = &route.connections else { return };
                    let author = match &session {
                        Some(session) => Some(ClientName::new(&session.principal, &session.client_id)),
                        None => author::of_stored(catalog, space, topic, publisher.as_ref())
                            .map(|id| ClientName { login: id.into(), client_id: SmolStr::default() }),
                    };
                    let properties = Properties::from_checked(properties);
                    let fewer = properties.without_unsendable();
                    let properties = fewer.as_deref().map_or(properties, Properties::from_checked);
                    let message = OutgoingMessage {
                        retain: topic.is_custom(),
                        publisher: origin.filter(|session| self.is_own(*session)).map(OutboxSlot::from),
                        author: author.as_ref(),
                        ..OutgoingMessage::new(payload, properties, *qos)
                    };
                    let read_at = origin.and_then(|_| sample_of_stored(index, *at));
                    self.deliver_along(catalog, route, &message, read_at);
                };
                // A connected client's command does nothing else, so no event that invalidates routes is outstanding.
                let is_connected = origin.is_some_and(|id| id.node != 0) && session.is_some();
                match self.live_space(space) {
                    Some(space) if is_connected => {
                        let is_hit = self.stored_routes.lock().with_route(&space, topic, catalog, follow);
                        self.spaces.route_misses.fetch_add(u64::from(!is_hit), Ordering::Relaxed);
                    }
                    Some(space) => follow(&LogRoute::new(&space, topic, true, catalog)),
                    None => {}
                }
            }
            Event::NamesChanged { registry } => self.forget_routes(&SpaceId::Registry(registry.clone())),
            Event::RightsChanged { registry, device } => {
                self.rights_changed(catalog, registry, device.as_ref());
            }
            // Routes cache whether retained messages are enabled.
            Event::RetainedChanged { broker } => self.forget_routes(&SpaceId::Broker(broker.clone())),
            Event::SubscriptionsChanged { session, added, removed } => {
                self.subscriptions_changed(catalog, session, added, removed);
            }
            Event::SessionClosed { session, cause } => self.session_closed(index, session, *cause),
            Event::SweepBegun => self.sweep_begun(catalog, index),
            Event::RevocationsChanged => self.close_revoked(catalog),
            Event::EntityDeleted { principal } => {
                if let Some(device) = principal.device()
                    && let Some(actor) = self.space_actors.find(&principal.space())
                {
                    post_always(&actor, DeviceDeleted(device.clone()));
                }
            }
            Event::MonitoringChanged { registry, device } => {
                let id = SpaceId::Registry(registry.clone());
                if let Some(space) = self.spaces.find(&id).filter(|space| space.repeats_monitoring())
                    && let Some(actor) = self.space_actors.find(&space.id)
                {
                    post_always(&actor, MonitoringStored(device.clone()));
                }
            }
            Event::SessionOpened { .. } => {}
            Event::AttachmentChanged { session } => self.attachment_changed(session),
            Event::SharedSubscriptionChanged { session } => self.members_changed(catalog, session),
            Event::PersistentSessionEnded { session } => {
                self.remove_subscriptions(session);
                self.queues.session_ended(session.id);
            }
            Event::SessionDisplaced { session, by, cause } => {
                if self.is_own(*by)
                    && let Some(actor) = self.space_actors.find(&session.principal.space())
                {
                    post_always(&actor, SessionDisplaced(Arc::clone(session), *cause));
                }
            }
            Event::WillEnded { will, fate } => self.will_ended(catalog, will, fate),
            Event::OutputChanged { output } => {
                // Routes cache the outputs, so invalidate them.
                self.spaces.space(&output.space).names_changed();
                self.queues.output_changed(output);
            }
            Event::Lifecycle { event, misses_queues } => self.lifecycle(catalog, event, *misses_queues),
            Event::PlacementChanged => self.queues.placement_changed(),
            Event::Spooled => self.queues.spool_grew(),
            Event::SpoolTaken => self.spaces.store_pacing.note_progress(catalog),
            Event::SessionSettingsChanged { space } => {
                // Routes cache the mailbox setting, so invalidate them.
                self.spaces.space(space).names_changed();
                self.queues.limits_changed();
            }
            Event::CommandSent(handover) => self.command_sent(handover),
            Event::SpaceCreated { .. }
            | Event::CredentialRemoved { .. }
            | Event::RegistryDisabled { .. }
            | Event::Alarm(_)
            | Event::CommandDone { .. }
            | Event::PresenceChanged { .. }
            | Event::RolloutChanged
            | Event::DeviceLeft { .. } => {}
        }
    }

    fn epoch_changed(&self, catalog: &Catalog, node: u32) {
        if Some(node) == self.own_node.get() {
            self.close_past_epochs(catalog);
        }
    }

    fn set_replaying(&self, is_replaying: bool) {
        self.is_replaying.store(is_replaying, Ordering::Release);
    }

    fn emptied(&self) {
        self.spaces.all().iter().for_each(|space| space.replace(std::iter::empty()));
    }

    fn restored(&self, catalog: &Catalog) {
        self.spaces.note_end(catalog.applied_index());
        self.spaces.note_will(None, catalog.last_will_index());
        let groups = catalog.shared_subscriptions().map(|group| QueueId::of(group.session.id));
        groups
            .chain(self.spaces.groups.ids())
            .for_each(|id| self.update_group(catalog, id, ChangedBy::Anything));
        self.rebuild(catalog);
        self.close_what_has_ended(catalog);
        self.close_past_epochs(catalog);
        if !catalog.revocations().is_empty() {
            self.close_revoked(catalog);
        }
        self.queues.restored();
    }
}

impl Observer {
    fn members_changed(&self, catalog: &Catalog, session: &Session) {
        self.update_group(catalog, QueueId::of(session.id), ChangedBy::Command);
        let space = self.spaces.space(&session.principal.space());
        // The permissions depend on the claims of all members.
        if session.principal.device().is_some()
            && let Some(group) = catalog.shared_subscription(session.id)
        {
            self.select(&space, catalog, &group.session);
        }
        // Routes cache the members, so invalidate them.
        space.names_changed();
    }

    /// `None` for an application, which receives only what [`Self::select`] indexes.
    fn interest(&self, session: &Session, filter: &str) -> Option<Interest> {
        if session.device_type.is_application() {
            return None;
        }
        resolve::granted(&session.principal, filter, self.topics)
    }

    /// Reindexes what a session receives because of the topic rules.
    fn select(&self, space: &Space, catalog: &Catalog, session: &Session) {
        space.select(session.id, catalog.rule_selection(session, self.topics));
    }

    fn is_own(&self, session: SessionId) -> bool {
        Some(session.node) == self.own_node.get()
    }

    /// A space that may have subscribers. Like the items of a snapshot's spool, replayed messages do not pace the
    /// publishers that connect later.
    fn live_space(&self, space: &SpaceId) -> Option<Arc<Space>> {
        if self.is_replaying.load(Ordering::Acquire) { None } else { self.spaces.find(space) }
    }

    /// Charges the space for the copies of a stored message that the spool takes to queues.
    fn note_spooled(&self, catalog: &Catalog, space: &SpaceId, route: &LogRoute, payload_bytes: usize) {
        // All outputs together get one append, so matching their topics would not be worth the lock's time.
        if route.queue_count > 0 || catalog.outputs_of(space).next().is_some() {
            self.spaces.store_pacing.note_spooled(
                space,
                catalog.stamp(),
                route.queue_count.max(1),
                payload_bytes,
            );
        }
    }

    /// Delivers a message from the catalog to this node's connections. Queues get it separately, through the spool.
    fn deliver(
        &self,
        catalog: &Catalog,
        space: &SpaceId,
        (topic, is_stored): (&CanonicalTopic, bool),
        message: &OutgoingMessage<'_>,
    ) {
        let Some(space) = self.live_space(space) else { return };
        let route = LogRoute::new(&space, topic, is_stored || message.qos != QoS::AtMostOnce, catalog);
        if is_stored {
            self.note_spooled(catalog, &space.id, &route, message.payload.bytes().len());
        }
        if let Some(route) = &route.connections {
            self.deliver_along(catalog, route, message, None);
        }
    }

    fn deliver_along(
        &self,
        catalog: &Catalog,
        route: &Route,
        message: &OutgoingMessage<'_>,
        read_at: Option<Instant>,
    ) {
        // Only shared subscriptions take turns.
        let topic = if route.groups.is_empty() { "" } else { route.topic.as_str() };
        let turn = catalog.applied_index() as usize + usize::from(home_of_topic(topic.as_bytes(), u16::MAX));
        fan_out::deliver_own_copy(&self.shards, route, message, turn, read_at);
    }

    /// Schedules a monitoring message if an event may have changed what applications see of a device.
    fn note_presence(&self, catalog: &Catalog, event: &Event) {
        let (registry, device) = match event {
            Event::SessionOpened { session } | Event::SessionClosed { session, .. } if !session.is_view() => {
                let Principal::Device { registry, device } = &session.principal else { return };
                (registry, device)
            }
            Event::PresenceChanged { registry, device }
            | Event::MonitoringChanged { registry, device }
            | Event::RightsChanged { registry, device: Some(device) } => (registry, device),
            _ => return,
        };
        // A connected device's own node has announced its activity before storing it.
        let is_announced = || {
            matches!(event, Event::MonitoringChanged { .. })
                && !catalog.device(device.as_str()).is_some_and(|it| catalog.reports_via_gateway(it))
        };
        // Without an actor, the space has no connections on this node.
        if let Some(space) = self.spaces.find(&SpaceId::Registry(registry.clone()))
            && space.is_monitored_by_applications()
            && self.space_actors.find(&space.id).is_some()
            && !is_announced()
        {
            space.presence.note_change(device);
        }
    }

    fn lifecycle(&self, catalog: &Catalog, event: &LifecycleEvent, misses_queues: bool) {
        if misses_queues && catalog.epochs().next().map(|(node, _)| node) == self.own_node.get() {
            self.queues.note_congested();
        }
        let payload = event.payload(clock::now());
        let message = OutgoingMessage::new(&payload, Properties::default(), QoS::AtLeastOnce);
        self.deliver(catalog, &SpaceId::Registry(event.registry.clone()), (&event.topic(), false), &message);
    }

    fn command_sent(&self, handover: &Arc<Handover>) {
        let connection = handover.carrier.connection;
        if self.is_own(connection)
            && let Some(shard) = self.shards.get(usize::from(connection.shard))
        {
            shard.control(Control::Command(Arc::clone(handover)));
        }
    }

    fn forget_routes(&self, space: &SpaceId) {
        if let Some(space) = self.spaces.find(space) {
            space.names_changed();
        }
    }

    fn update_group(&self, catalog: &Catalog, id: QueueId, cause: ChangedBy) {
        self.spaces.groups.update(id, catalog, self.own_node.get(), cause);
        self.shards.iter().for_each(|shard| shard.control(Control::SharedSubscriptionChanged(id)));
    }

    fn will_ended(&self, catalog: &Catalog, pending: &Arc<PendingWill>, fate: &WillFate) {
        // Exactly one node counts and logs the will: the connection's node or, if that is gone, the first serving node.
        let (connection, epoch) = pending.key;
        let has_lasted = catalog.epoch_of_node(connection.node) == Some(epoch);
        let reporter =
            if has_lasted { Some(connection.node) } else { catalog.epochs().next().map(|(node, _)| node) };
        if *fate != WillFate::Withdrawn && reporter.is_some() && reporter == self.own_node.get() {
            self.shards[usize::from(connection.shard) % self.shards.len()]
                .control(Control::CountWill(Box::new(fate.clone())));
            if let Some(actor) = self.space_actors.find(&pending.principal.space()) {
                post_always(&actor, WillEnded { will: Arc::clone(pending), fate: fate.clone() });
            }
        }
        if let WillFate::Published { topic, retain, is_stored, .. } = fate {
            self.spaces.note_will(Some(pending), catalog.applied_index());
            let will = &pending.will;
            let message =
                OutgoingMessage::new(&will.payload, Properties::from_checked(&will.properties), will.qos);
            self.deliver(
                catalog,
                &pending.principal.space(),
                (topic, *is_stored),
                &OutgoingMessage { retain: *retain, author: Some(&pending.client()), ..message },
            );
        }
    }

    fn subscriptions_changed(
        &self,
        catalog: &Catalog,
        session: &Session,
        added: &[(SmolStr, SubscriptionOptions)],
        removed: &[(SmolStr, SubscriptionOptions)],
    ) {
        let space = self.spaces.space(&session.principal.space());
        let interest = |filter: &SmolStr| self.interest(session, filter);
        let gone: Vec<Interest> = removed.iter().filter_map(|(filter, _)| interest(filter)).collect();
        let new: Vec<(Interest, Grant)> = added
            .iter()
            .filter_map(|(filter, options)| Some((interest(filter)?, Grant::new(*options, session.version))))
            .collect();
        space.change(session.id, &gone, &new);
        space.invalidate([SubscriberChange::Options(session.id)]);
        let select_changed = || {
            let names = catalog.with_client(session.credential.labels(), session.client_id_value());
            let grants = added.iter().map(|(filter, it)| (filter.as_str(), Grant::new(*it, session.version)));
            let ended = removed.iter().map(|(filter, _)| (filter.clone(), RuleSelection::default()));
            let begun =
                select_each(&session.principal, grants, session.subscriptions.len(), &names, self.topics);
            space.select_filters(session.id, ended.chain(begun).collect())
        };
        if session.principal.device().is_some() && !(session.subscriptions.is_long() && select_changed()) {
            self.select(&space, catalog, session);
        }
        let connection = catalog.connection_of(session.id).unwrap_or(session.id);
        if self.is_own(connection) {
            space.keep_snapshot(connection, catalog);
        }
    }

    /// The space of a session that has subscriptions.
    fn space_of_subscriber(&self, session: &Session) -> Option<Arc<Space>> {
        (!session.subscriptions.is_empty()).then(|| self.spaces.find(&session.principal.space())).flatten()
    }

    fn remove_subscriptions(&self, session: &Session) {
        let Some(space) = self.space_of_subscriber(session) else { return };
        let interests = session.subscriptions.iter();
        let gone: Vec<Interest> =
            interests.filter_map(|(filter, _)| self.interest(session, filter)).collect();
        space.change(session.id, &gone, &[]);
        if session.principal.device().is_some() {
            space.select(session.id, RuleSelection::default().into());
        }
    }

    /// Invalidates the routes that cache the connection of a persistent session, or that it is offline.
    fn attachment_changed(&self, session: &Session) {
        if let Some(space) = self.space_of_subscriber(session) {
            space.invalidate([SubscriberChange::Attachment(session.id)]);
        }
    }

    fn rights_changed(&self, catalog: &Catalog, registry: &RegistryId, device: Option<&DeviceId>) {
        let Some(space) = self.spaces.find(&SpaceId::Registry(registry.clone())) else { return };
        let sessions = catalog.sessions_of_space_count(&space.id)
            + catalog.persistent_sessions_of_space_count(&space.id);
        if device.is_none() && sessions > INLINE_SESSIONS_MAX.get() {
            space.reindex(catalog, self.topics);
        } else {
            catalog
                .device_sessions(registry, device)
                .for_each(|session| self.select(&space, catalog, &session));
        }
        // Routes cache the permission to publish and the result of label conditions, so invalidate them.
        space.names_changed();
    }

    fn session_closed(&self, index: u64, session: &Session, cause: CloseCause) {
        self.remove_subscriptions(session);
        if cause != CloseCause::Closed {
            self.spaces.note_end(index);
        }
        let Some(reason) = CloseReason::of_ended_session(cause) else { return };
        // A session of an earlier process of this node may name a shard that this one does not have.
        if self.is_own(session.id)
            && let Some(shard) = self.shards.get(usize::from(session.id.shard))
        {
            let target = OutboxSlot::from(session.id).into();
            let guard = self.effects.hold(index);
            shard.control(Control::End { target, epoch: session.epoch, reason, guard });
        }
    }

    /// Stops routing to the swept sessions, and closes their connections. Each shard finds its own connections, without
    /// the catalog's lock.
    fn sweep_begun(&self, catalog: &Catalog, index: u64) {
        self.spaces.note_end(index);
        let is_swept =
            |member: &SessionId| catalog.is_swept(catalog.connection_of(*member).unwrap_or(*member));
        for group in catalog.shared_subscriptions().filter(|group| group.members.iter().any(is_swept)) {
            self.update_group(catalog, QueueId::of(group.session.id), ChangedBy::Anything);
        }
        self.spaces.all().iter().for_each(|space| space.names_changed());
        let Some(node) = self.own_node.get() else { return };
        let catalog = Arc::new(catalog.clone());
        for shard in self.shards.iter() {
            let guard = Arc::new(self.effects.hold(index));
            shard.control(Control::EndSwept { catalog: Arc::clone(&catalog), node, guard });
        }
    }

    /// Closes every connection of an epoch that has ended, even if its session had ended earlier. Such a connection
    /// would otherwise wait for a lease, while the node's next epoch waits for the connection.
    fn close_past_epochs(&self, catalog: &Catalog) {
        let Some(node) = self.own_node.get() else { return };
        let next = catalog.epoch_of_node(node).unwrap_or(catalog.applied_index() + 1);
        self.shards.iter().for_each(|shard| shard.control(Control::EndEpochsBefore(next)));
    }

    fn close_revoked(&self, catalog: &Catalog) {
        for shard in self.shards.iter() {
            shard.control(Control::EndRevoked(Box::new(catalog.revocations().clone())));
        }
    }

    /// Rebuilds all indices.
    fn rebuild(&self, catalog: &Catalog) {
        let mut by_space: HashMap<SpaceId, Vec<SessionRow<'_>>> = HashMap::new();
        let whole = catalog.all_sessions().chain(catalog.shared_subscriptions().map(|group| &group.session));
        let rows = whole.map(SessionRow::Whole).chain(catalog.all_persistent_sessions());
        for row in rows.filter(|row| row.has_subscriptions()) {
            by_space.entry(row.principal().space()).or_default().push(row);
        }
        let unused: Vec<Arc<Space>> =
            self.spaces.all().into_iter().filter(|space| !by_space.contains_key(&space.id)).collect();
        for space in unused {
            space.replace(std::iter::empty());
        }
        for (id, mut rows) in by_space {
            // In the order of the devices, consecutive sessions touch the same parts of the index and the catalog.
            rows.sort_by_cached_key(|row| SmolStr::new(row.username()));
            self.rebuild_space(&self.spaces.space(&id), catalog, &rows);
        }
    }

    /// Unpacks one session at a time.
    fn rebuild_space(&self, space: &Space, catalog: &Catalog, rows: &[SessionRow<'_>]) {
        let sessions = || rows.iter().map(|row| row.session());
        let mut interests = InterestCache::new(self.topics);
        // An application receives only what `select` indexes.
        let subscribers = sessions().filter(|session| !session.device_type.is_application());
        space.replace(subscribers.flat_map(|session| {
            let mut indexed =
                |filter, granted| Some((session.id, interests.granted(&session.principal, filter)?, granted));
            session.grants().filter_map(|(filter, granted)| indexed(filter, granted)).collect::<Vec<_>>()
        }));
        // Without topic rules, every selection is empty.
        if matches!(&space.id, SpaceId::Registry(registry) if catalog.all_rules_of(registry).is_some()) {
            for session in sessions().filter(|session| session.principal.device().is_some()) {
                self.select(space, catalog, &session);
            }
        }
    }
}

#[cfg(test)]
#[path = "observer_tests.rs"]
mod tests;

#[cfg(test)]
#[path = "observer_model_tests.rs"]
mod model_tests;

//! Computes and caches the [`Route`] of a topic.
//!
//! A route is computed from the catalog (names) and the space's index (subscriptions) and kept per thread until a
//! change affects it ([`crate::actors::space::changes`]). A hit takes no lock.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use rookery_thresholds::Threshold;

use crate::actors::address::slot::{LocalSlot, OutboxSlot};
use crate::actors::message::publisher_route::{LastRoute, PublisherRoute};
use crate::actors::message::route::{
    ListedQueues, NameTargets, PacketOptions, QueuedRoute, Remote, Route, ShardTargets,
    SharedSubscriptionTarget,
};
use crate::actors::shard::ShardState;
use crate::actors::space::changes::RouteValidity;
use crate::actors::space::{Space, SpaceEpochs};
use crate::domain::address::CanonicalTopic;
use crate::domain::catalog::Catalog;
use crate::domain::index::{Matches, NameGroup};
use crate::domain::label_source::LabelSource;
use crate::domain::pattern::ClientIdValue;
use crate::domain::principal::Principal;
use crate::domain::queue::QueueId;
use crate::domain::queue::copies::{self, is_queued};
use crate::domain::resolve::{self, PublishRefusal};
use crate::domain::session::{Session, SessionId};
use crate::domain::subscription::{Grant, SubscriptionOptions};
use crate::mqtt::characters::is_sendable;
use crate::mqtt::qos::QoS;
use crate::mqtt::version::Version;
use crate::store::CatalogHandle;

/// A route with more subscribers of one name is computed from a view of the catalog, so that log entries need not wait.
const LOCKED_SUBSCRIBERS_MAX: Threshold = Threshold::new(512, 2);

/// The route of a publish of `principal` to `topic`, from the cache or computed.
///
/// # Errors
/// [`PublishRefusal`] if the topic resolves to nothing or the principal may not publish there.
pub fn find(
    catalog: &CatalogHandle,
    shard: &mut ShardState,
    space: &Arc<Space>,
    principal: &Principal,
    (labels, client_id): (&LabelSource, &str),
    (topic, qos): (&str, QoS),
) -> Result<(Rc<Route>, LastRoute), PublishRefusal> {
    // The publisher implies the space. Routes of a deleted space fail the epoch check.
    let key = shard.routes.key((principal.id(), labels, topic));
    if let Some(cached) = shard.routes.get(key)
        && (&cached.publisher, &cached.labels) == (principal, labels)
        && cached.route.is_current(topic, qos, space)
        && cached.route.client_id.as_ref().is_none_or(|needed| **needed == client_id)
    {
        return Ok((Rc::clone(&cached.route), LastRoute::new(cached)));
    }
    shard.handle().counters.route_misses.add(1);
    let listed = ListedQueues::needed_for(qos);
    let route = match compute_with(catalog, space, principal, (labels, ClientIdValue::Missing), topic, listed)
    {
        Ok(route) => Rc::new(route),
        Err(PublishRefusal::Forbidden) => {
            compute_for_client(catalog, space, principal, (labels, client_id), topic, listed)?
        }
        Err(refusal) => return Err(refusal),
    };
    let cached = PublisherRoute {
        publisher: principal.clone(),
        labels: labels.clone(),
        route: Rc::clone(&route),
        bytes: route.bytes(),
    };
    let last = LastRoute::new(&cached);
    shard.routes.insert(key, cached, space);
    Ok((route, last))
}

/// The route of a publish that is forbidden without a client ID. Only such a route records the ID, so that clients
/// with one username still share all other routes.
#[cold]
fn compute_for_client(
    catalog: &CatalogHandle,
    space: &Space,
    principal: &Principal,
    (labels, client_id): (&LabelSource, &str),
    topic: &str,
    listed: ListedQueues,
) -> Result<Rc<Route>, PublishRefusal> {
    let route =
        compute_with(catalog, space, principal, (labels, ClientIdValue::Sent(client_id)), topic, listed)?;
    Ok(Rc::new(Route { client_id: Some(Box::new(client_id.into())), ..route }))
}

/// Resolves a publish without a client ID, and finds its subscribers.
///
/// # Errors
/// [`PublishRefusal`].
#[inline]
pub fn compute(
    catalog: &CatalogHandle,
    space: &Space,
    principal: &Principal,
    labels: &LabelSource,
    topic: &str,
) -> Result<Route, PublishRefusal> {
    compute_with(catalog, space, principal, (labels, ClientIdValue::Missing), topic, ListedQueues::All)
}

fn compute_with(
    catalog: &CatalogHandle,
    space: &Space,
    principal: &Principal,
    (labels, client_id): (&LabelSource, ClientIdValue<'_>),
    topic: &str,
    listed: ListedQueues,
) -> Result<Route, PublishRefusal> {
    let (begun, retains, mailbox) = catalog.read(|catalog| {
        let canonical = resolve::publish(principal, topic, &catalog.with_client(labels, client_id))?;
        let retains = canonical.is_custom() && catalog.keeps_retained(&space.id);
        let mailbox = catalog.mailbox_use(&space.id, &canonical);
        Ok::<_, PublishRefusal>((begin(space, canonical, topic, listed, catalog), retains, mailbox))
    })?;
    let mut route = finish(space, topic, begun);
    route.is_logged |= mailbox.is_some();
    (route.retains, route.mailbox) = (retains, mailbox);
    Ok(route)
}

/// As [`matching`] with all queues, for tests that have no store.
#[cfg(test)]
pub(crate) fn matching_in(space: &Space, topic: &CanonicalTopic, catalog: &Catalog) -> Route {
    finish(space, topic.as_str(), begin(space, topic.clone(), topic.as_str(), ListedQueues::All, catalog))
}

/// The route of a canonical topic, for messages without RETAIN that the caller does not queue.
pub fn matching(space: &Space, topic: CanonicalTopic, published_as: &str, catalog: &CatalogHandle) -> Route {
    finish(
        space,
        published_as,
        catalog.read(|catalog| begin(space, topic, published_as, ListedQueues::OfOutputs, catalog)),
    )
}

/// The subscribers of a topic with the catalog that they belong to, for computing a route without the catalog's lock.
struct DeferredRoute {
    topic: CanonicalTopic,
    epochs: SpaceEpochs,
    found: Matches<SessionId>,
    listed: ListedQueues,
    catalog: Catalog,
}

/// The part of a lookup that needs the catalog's lock. Yields the route itself unless there are many subscribers.
#[inline]
fn begin(
    space: &Space,
    topic: CanonicalTopic,
    published_as: &str,
    listed: ListedQueues,
    catalog: &Catalog,
) -> ControlFlow<Route, Box<DeferredRoute>> {
    // Read the epochs before the index, so that a concurrent change makes the route look stale rather than current.
    let epochs = space.epochs();
    let found = space.matches(&topic, catalog);
    if found.groups.iter().any(|group| group.targets.len() > LOCKED_SUBSCRIBERS_MAX.get()) {
        return ControlFlow::Continue(Box::new(DeferredRoute {
            topic,
            epochs,
            found,
            listed,
            catalog: catalog.clone(),
        }));
    }
    ControlFlow::Break(to_subscribers((space, epochs), topic, published_as, &found, listed, catalog))
}

#[inline]
fn finish(space: &Space, published_as: &str, begun: ControlFlow<Route, Box<DeferredRoute>>) -> Route {
    match begun {
        ControlFlow::Break(route) => route,
        ControlFlow::Continue(deferred) => {
            let DeferredRoute { topic, epochs, found, listed, catalog } = *deferred;
            to_subscribers((space, epochs), topic, published_as, &found, listed, &catalog)
        }
    }
}

/// The route to the connections that get a message which each node delivers itself. If the message `is_queued`,
/// subscriptions with a queue get it from there instead. `None` if no subscriber can be on this node. The caller holds
/// the catalog's lock.
///
/// Also returns the number of subscribers that are omitted because they get the message through a queue, and the
/// validity of both results.
pub fn matching_here(
    space: &Space,
    topic: &CanonicalTopic,
    is_queued: bool,
    catalog: &Catalog,
) -> (Option<Route>, usize, RouteValidity) {
    let (epochs, mut found) = (space.epochs(), space.matches(topic, catalog));
    let mut validity = RouteValidity::until_any_change(epochs);
    validity.narrow_to(space, &found);
    let mut queue_count = 0;
    if is_queued {
        for group in &mut found.groups {
            let all = group.targets.len();
            group.targets.retain(|(session, granted)| !copies::is_queued(*session, *granted));
            queue_count += all - group.targets.len();
        }
    }
    let mut nodes = found.groups.iter().flat_map(|group| &group.targets).map(|(session, _)| session.node);
    // Persistent sessions and shared subscriptions have node 0, wherever they are connected.
    let may_be_here = nodes.any(|node| node == 0 || Some(node) == space.own_node());
    let route = may_be_here.then(|| {
        let online = without_offline(&found, catalog);
        to_online((space, epochs), topic, topic.as_str(), (&online, |_, _| true), u64::MAX, catalog)
    });
    (route, queue_count, validity)
}

/// The route to the connected applications that subscribe to a monitoring topic.
pub fn presence_route(space: &Space, topic: &CanonicalTopic, catalog: &Catalog) -> Route {
    let epochs = space.epochs();
    let online = without_offline(&space.presence_readers(topic, catalog), catalog);
    to_online((space, epochs), topic, topic.as_str(), (&online, |_, _| true), u64::MAX, catalog)
}

/// As [`matching`], but omits connections that attached to a persistent session after Raft index `last_attached`.
#[cold]
pub fn matching_as_of(
    space: &Space,
    topic: &CanonicalTopic,
    last_attached: u64,
    catalog: &CatalogHandle,
) -> Route {
    let (epochs, found, catalog) = catalog.read(|it| (space.epochs(), space.matches(topic, it), it.clone()));
    with_queues(
        (space, epochs),
        topic,
        topic.as_str(),
        &found,
        ListedQueues::OfOutputs,
        last_attached,
        &catalog,
    )
}

#[inline]
fn to_subscribers(
    (space, epochs): (&Space, SpaceEpochs),
    topic: CanonicalTopic,
    published_as: &str,
    found: &Matches<SessionId>,
    listed: ListedQueues,
    catalog: &Catalog,
) -> Route {
    // Persistent sessions and shared subscriptions sort first.
    let is_persistent =
        |group: &NameGroup<SessionId>| group.targets.first().is_some_and(|(it, _)| it.node == 0);
    let has_queues =
        found.groups.iter().any(is_persistent) || catalog.has_outputs() && is_taken(space, &topic, catalog);
    let mut route = if has_queues {
        with_queues((space, epochs), &topic, published_as, found, listed, u64::MAX, catalog)
    } else {
        to_connections((space, epochs), topic, published_as, &found.groups, catalog)
    };
    route.validity.narrow_to(space, found);
    route
}

/// Whether any output matches the topic.
#[cold]
fn is_taken(space: &Space, topic: &CanonicalTopic, catalog: &Catalog) -> bool {
    !catalog.outputs_matching(&space.id, topic).is_empty()
}

/// The route of a topic that matches persistent sessions, shared subscriptions or outputs.
#[cold]
fn with_queues(
    space: (&Space, SpaceEpochs),
    topic: &CanonicalTopic,
    published_as: &str,
    found: &Matches<SessionId>,
    listed: ListedQueues,
    attached_max: u64,
    catalog: &Catalog,
) -> Route {
    let online = without_offline(found, catalog);
    let persistent = online.iter().flat_map(|group| &group.targets).filter(|(it, _)| it.node == 0);
    let attached = persistent.filter_map(|(it, _)| Some(catalog.connected_persistence(*it)?.attached.index));
    // With 0, other nodes would not skip the new connections of sessions that are offline here.
    let mut first_subscribers = found.groups.iter().filter_map(|group| group.targets.first());
    let has_persistent = first_subscribers.any(|(it, _)| it.node == 0 && !it.is_shared_subscription());
    let last_attached = attached.max().unwrap_or(has_persistent.into());
    let connected = |passes: Selects| Route {
        last_attached,
        ..to_online(space, topic, published_as, (&online, passes), attached_max, catalog)
    };
    let mut copies = match listed {
        ListedQueues::OfOutputs => Vec::new(),
        ListedQueues::All => copies::copies(topic.as_str(), found, |session, granted, name| {
            granted.has_extra_options().then(|| asked(catalog.session(session).as_deref(), name))
        }),
    };
    let queue_count = copies::queued_count(found);
    let omits_queues = listed != ListedQueues::All && queue_count > 0;
    copies::add_outputs(&mut copies, catalog.outputs_matching(&space.0.id, topic));
    let queued = (omits_queues || !copies.is_empty()).then(|| {
        let mut direct = connected(|session, granted| !is_queued(session, granted));
        // Do not downgrade to QoS 0, or the other node would also deliver directly to sessions that have queues.
        direct.remotes.iter_mut().for_each(|it| it.granted = it.granted.and(QoS::AtLeastOnce.into()));
        let topic = Bytes::copy_from_slice(topic.as_str().as_bytes());
        Box::new(QueuedRoute {
            topic,
            copies,
            queue_count: queue_count.max(1),
            listed,
            stamp: catalog.stamp(),
            partitions: catalog.partition_count(),
            needs_client_id: catalog.outputs_read_client_id(&space.0.id),
            allowance: Arc::clone(&space.0.queue_allowance),
            direct,
        })
    });
    Route { queued, ..connected(|_, _| true) }
}

/// Decides whether a subscriber is on a route.
type Selects = fn(SessionId, Grant) -> bool;

fn without_offline(found: &Matches<SessionId>, catalog: &Catalog) -> Vec<NameGroup<SessionId>> {
    let online = |group: &NameGroup<SessionId>| NameGroup {
        name: Arc::clone(&group.name),
        targets: catalog.without_offline(&group.targets),
    };
    found.groups.iter().map(online).collect()
}

/// The route to the connections of the subscribers that `passes` selects.
fn to_online(
    space: (&Space, SpaceEpochs),
    topic: &CanonicalTopic,
    published_as: &str,
    (online, passes): (&[NameGroup<SessionId>], Selects),
    attached_max: u64,
    catalog: &Catalog,
) -> Route {
    let connection = |&(session, granted): &(SessionId, Grant)| {
        if session.node != 0 {
            return Some((session, granted));
        }
        let state = catalog.connected_persistence(session).filter(|it| it.attached.index <= attached_max)?;
        let connection = catalog.connection(state.connection?)?;
        Some((connection.id, granted.for_version(connection.version)))
    };
    let group = |group: &NameGroup<SessionId>| {
        let targets = group.targets.iter().filter(|(session, granted)| passes(*session, *granted));
        NameGroup { name: Arc::clone(&group.name), targets: targets.filter_map(connection).collect() }
    };
    let groups: Vec<_> = online.iter().map(group).collect();
    let route = to_connections(space, topic.clone(), published_as, &groups, catalog);
    Route { groups: shared_subscription_targets(space.0, published_as, online, passes), ..route }
}

/// The shared subscriptions that `passes` selects and that have a connected member.
fn shared_subscription_targets(
    space: &Space,
    published_as: &str,
    found: &[NameGroup<SessionId>],
    passes: Selects,
) -> Box<[SharedSubscriptionTarget]> {
    let mut targets = Vec::new();
    for NameGroup { name, targets: all } in found.iter().filter(|it| is_sendable(&it.name)) {
        let ids = all.iter().filter(|(id, granted)| id.is_shared_subscription() && passes(*id, *granted));
        let groups =
            ids.filter_map(|(id, _)| space.groups.get(QueueId::of(*id))).filter(|it| !it.members.is_empty());
        let is_as_published = **name == *published_as;
        targets.extend(groups.map(|group| SharedSubscriptionTarget {
            name: Arc::clone(name),
            is_as_published,
            group,
        }));
    }
    targets.into()
}

#[inline]
fn to_connections(
    (space, epochs): (&Space, SpaceEpochs),
    topic: CanonicalTopic,
    published_as: &str,
    groups: &[NameGroup<SessionId>],
    catalog: &Catalog,
) -> Route {
    let mut names: Vec<NameTargets> = Vec::with_capacity(groups.len());
    let mut remotes = Vec::new();
    // Skip names that clients would reject. They can come from an alias, or from a node of an older release.
    for group in groups.iter().filter(|group| is_sendable(&group.name)) {
        let here = on_this_node(&group.targets, space.own_node(), catalog, &mut remotes);
        by_options(here, &group.name, catalog, &mut names);
    }
    names.iter_mut().for_each(|it| it.is_as_published = *it.name == *published_as && !it.options.is_view);
    let remotes = remotes.into_boxed_slice();
    let published_as = published_as.into();
    Route {
        published_as,
        space: space.id.clone(),
        tenant: space.tenant(),
        validity: RouteValidity::until_any_change(epochs),
        is_logged: topic.is_permanent(),
        topic,
        retains: false,
        mailbox: None,
        subscribers: u32::try_from(names.iter().map(NameTargets::subscribers).sum::<usize>())
            .unwrap_or(u32::MAX),
        names,
        remotes,
        groups: Box::default(),
        queued: None,
        last_attached: 0,
        client_id: None,
    }
}

/// The options of a session's subscriptions that match the topic `name`. Plain matching is enough, because a message is
/// always delivered under a name that the session's filters match.
pub(crate) fn asked(session: Option<&Arc<Session>>, name: &str) -> Vec<SubscriptionOptions> {
    session.into_iter().flat_map(|it| it.subscriptions.matching(name)).map(|(_, asked)| asked).collect()
}

/// Yields the subscribers on this node, and merges the others into `remotes`.
fn on_this_node<'a>(
    targets: &'a [(SessionId, Grant)],
    own_node: Option<u32>,
    catalog: &'a Catalog,
    remotes: &'a mut Vec<Remote>,
) -> impl Iterator<Item = (SessionId, Grant)> + 'a {
    targets.iter().copied().filter(move |(session, granted)| {
        // A restarted node may have given the slot of a swept session to another client.
        if catalog.is_swept(*session) {
            return false;
        }
        let is_here = Some(session.node) == own_node;
        if !is_here {
            let node_id = u64::from(session.node);
            let at = remotes.binary_search_by_key(&node_id, |remote| remote.node_id).unwrap_or_else(|at| {
                remotes.insert(at, Remote::new(node_id, *granted));
                at
            });
            remotes[at].granted = remotes[at].granted.and(*granted);
            remotes[at].needs_author |= is_view(*session, *granted, catalog);
        }
        is_here
    })
}

/// Whether a subscriber is a live view. Views use Retain As Published, which spares most sessions the lookup.
pub(crate) fn is_view(session: SessionId, granted: Grant, catalog: &Catalog) -> bool {
    granted.has_extra_options() && catalog.connection(session).is_some_and(|session| session.is_view())
}

/// Subscribers by shard and granted QoS. A linear search is enough, because there is only one shard per thread.
type ByShard = Vec<(u16, [Vec<LocalSlot>; 3])>;

/// Groups the subscribers of one topic name by their packet options, and then by shard.
fn by_options(
    targets: impl Iterator<Item = (SessionId, Grant)>,
    name: &Arc<str>,
    catalog: &Catalog,
    out: &mut Vec<NameTargets>,
) {
    // Nearly all subscribers have the default options of MQTT 3.x (index 0) or MQTT 5 (index 1).
    let mut common: [ByShard; 2] = Default::default();
    let mut particular: BTreeMap<PacketOptions, ByShard> = BTreeMap::new();
    for (session, granted) in targets {
        if !granted.has_extra_options() {
            add_target(&mut common[usize::from(granted.has_properties())], session, granted.qos());
            continue;
        }
        let mut asked = asked(catalog.subscriber_of(session), name);
        let for_all =
            PacketOptions { is_view: is_view(session, granted, catalog), ..options(granted, &asked) };
        // A session receives its own messages only through subscriptions without No Local.
        asked.retain(|asked| !asked.no_local);
        if let Some(qos) = asked.iter().map(|asked| asked.qos).max().filter(|_| for_all.no_local) {
            let own = PacketOptions { only_from: Some(session.into()), ..options(granted, &asked) };
            add_target(particular.entry(own).or_default(), session, qos.min(granted.qos()));
        }
        add_target(particular.entry(for_all).or_default(), session, granted.qos());
    }
    let mut add = |options, shards: &ByShard| {
        let shards = shards.iter().map(|(shard, by_qos)| ShardTargets::new(*shard, by_qos)).collect();
        out.push(NameTargets { name: Arc::clone(name), is_as_published: false, options, shards });
    };
    for (shards, has_properties) in common.iter().zip([false, true]) {
        if !shards.is_empty() {
            add(PacketOptions { has_properties, ..PacketOptions::default() }, shards);
        }
    }
    while let Some((options, shards)) = particular.pop_first() {
        add(options, &shards);
    }
}

#[inline]
fn add_target(shards: &mut ByShard, session: SessionId, qos: QoS) {
    let index = shards.iter().position(|(shard, _)| *shard == session.shard).unwrap_or_else(|| {
        shards.push((session.shard, Default::default()));
        shards.len() - 1
    });
    shards[index].1[usize::from(qos.bits())].push(LocalSlot::from(OutboxSlot::from(session)));
}

/// The options of a message that reaches a session through all of these subscriptions.
fn options(granted: Grant, asked: &[SubscriptionOptions]) -> PacketOptions {
    let version = if granted.has_properties() { Version::V5 } else { Version::V3_1_1 };
    let identifiers: BTreeSet<u32> = asked.iter().filter_map(|asked| asked.identifier).collect();
    PacketOptions {
        no_local: asked.iter().any(|asked| asked.no_local),
        retain_as_published: asked.iter().any(|asked| asked.retain_as_published),
        ..PacketOptions::new(version, identifiers)
    }
}

#[cfg(test)]
#[path = "lookup_tests.rs"]
mod tests;

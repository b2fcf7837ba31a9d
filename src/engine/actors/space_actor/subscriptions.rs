//! Applies SUBSCRIBE and UNSUBSCRIBE through the Raft log. SUBACK, and the UNSUBACK of a persistent session, wait until
//! the change is in effect on all serving nodes. Repeating a persistent session's subscription needs no log entry,
//! unless stored messages must be queued. Packets that arrive together form one request, and so share one command.
//!
//! A subscription begins when its entry is applied here: under the catalog's write lock the observer puts it into the
//! index, and keeps a snapshot of the catalog for the stored messages. A permanent message is applied, and delivered
//! live, under the same lock. So each reaches a new subscription exactly once: as a stored one if it is older than the
//! snapshot, as a live one if it is newer. The connection holds live ones back until the stored ones are sent.
//!
//! The connection reads retained messages and large selections itself, from the current catalog
//! (`connection::retained`).
//!
//! A persistent QoS 1 or 2 subscription gets both kinds of stored messages through its queue, triggered by an item in
//! the spool (the catalog's outbox to the partitions). Its SUBACK waits until the partition has consumed that item, so
//! that stored messages are queued before later publishes. A shared subscription gets no stored messages (MQTT5-4.8.2).

use std::collections::HashSet;
use std::sync::{Arc, OnceLock};

use actix::prelude::{AsyncContext, Context, Handler, Message};
use rookery_thresholds::Threshold;

use super::SpaceActor;
use super::applications::{LABEL_INDEX_POLL_INTERVAL, selects_stored};
use super::messages::{FilterRequest, StoredDelivery, Subscribe, Subscribed, Unsubscribe, Unsubscribed};
use super::suback::{DecidedSubscribe, StoredList};
use crate::actors::address::post::post_always;
use crate::actors::close::CloseReason;
use crate::actors::session::lease::SessionLease;
use crate::actors::space::SnapshotOfChange;
use crate::clock;
use crate::domain::address::CanonicalTopic;
use crate::domain::catalog::command::ChangeSubscriptions;
use crate::domain::catalog::rejection::Rejection;
use crate::domain::catalog::{Catalog, LogPosition};
use crate::domain::connection_event::SubscriptionFault;
use crate::domain::credential::CredentialReference;
use crate::domain::device_type::DeviceType;
use crate::domain::interest::Interest;
use crate::domain::pattern::ClientIdValue;
use crate::domain::principal::SpaceId;
use crate::domain::resolve::{self, SubscribeRefusal, TopicOptions};
use crate::domain::session::Session;
use crate::domain::subscription::split_shared;
use crate::mqtt::packet::subscribe::{RetainHandling, SubackCode};
use crate::mqtt::qos::QoS;
use crate::store::{ChangedSubscriptions, StoreError};

/// Filters up to this total size are resolved under the catalog's lock, which is cheaper than taking a snapshot. Larger
/// requests use a snapshot, because a packet can hold thousands of filters.
const LOCKED_FILTER_BYTES_MAX: Threshold = Threshold::new(256, 8);

/// The result of proposing a [`Subscribe`].
pub struct SubscriptionsApplied {
    /// The subscribing session, before the change.
    session: Arc<Session>,
    request: Subscribe,
    /// For each filter, the error if it was rejected before the proposal.
    refused: Vec<Option<SubscriptionFault>>,
    /// The catalog at the time of the change; requested only if a filter can match stored messages.
    snapshot: Option<SnapshotOfChange>,
    result: Result<ChangedSubscriptions, StoreError>,
}

impl Message for SubscriptionsApplied {
    type Result = ();
}

/// Resolves a filter and checks its permissions.
fn interest_of(
    session: &Session,
    filter: &str,
    catalog: &Catalog,
    topics: TopicOptions,
) -> Result<Interest, SubscriptionFault> {
    // The members of a shared subscription have different client IDs.
    let client_id =
        if split_shared(filter).is_some() { ClientIdValue::Missing } else { session.client_id_value() };
    let filter = match split_shared(filter) {
        None if filter.starts_with("$share/") => return Err(SubscriptionFault::Malformed),
        None => filter,
        // A live view must not take messages away from the members of a shared subscription.
        Some(_) if matches!(session.credential, CredentialReference::Token(_)) => {
            return Err(SubscriptionFault::NotAllowed);
        }
        // Each shared subscription has its own queues, and anyone who can sign up may be a user.
        Some(_) if session.device_type == DeviceType::User => return Err(SubscriptionFault::NotAllowed),
        Some((_, filter)) => filter,
    };
    let names = catalog.with_client(session.credential.labels(), client_id);
    resolve::filter(&session.principal, filter, &names, topics).map_err(|refusal| match refusal {
        SubscribeRefusal::Malformed(_) | SubscribeRefusal::TooLong { .. } => SubscriptionFault::Malformed,
        SubscribeRefusal::UnknownDevice => SubscriptionFault::UnknownDevice,
        SubscribeRefusal::NothingReadable | SubscribeRefusal::UnreadableAlias => {
            SubscriptionFault::NotAllowed
        }
    })
}

/// Marks the filters that get no stored messages: shared ones, and repeated ones that want them only once.
fn omit_stored(session: &Session, requests: &mut [FilterRequest]) {
    let known = session.subscriptions.lookup();
    for asked in requests {
        if split_shared(&asked.filter).is_some()
            || asked.retain_handling == RetainHandling::SendIfNew && known(&asked.filter).is_some()
        {
            asked.retain_handling = RetainHandling::DoNotSend;
        }
    }
}

/// Refuses shared subscriptions beyond `max`. Each one can have a queue in every partition, so the higher limit of
/// backends does not apply to them.
fn limit_shared(
    session: &Session,
    requests: &[FilterRequest],
    interests: &mut [Result<Interest, SubscriptionFault>],
    max: usize,
) {
    let mut known: Option<HashSet<&str>> = None;
    for (asked, interest) in requests.iter().zip(interests) {
        if interest.is_err() || split_shared(&asked.filter).is_none() {
            continue;
        }
        let filters = known.get_or_insert_with(|| session.subscriptions.shared().collect());
        if filters.len() < max {
            filters.insert(&asked.filter);
        } else if !filters.contains(asked.filter.as_str()) {
            *interest = Err(SubscriptionFault::Limit);
        }
    }
}

/// Adds the stored messages that a new subscription gets to `found`.
fn stored_messages(
    interest: &Interest,
    granted: QoS,
    space: &SpaceId,
    catalog: &Catalog,
    retain: bool,
    found: &mut StoredList,
) {
    let (Some(selection), SpaceId::Registry(registry)) = (interest.stored(), space) else { return };
    for filter in &selection.filters {
        let selected = catalog.stored_messages(space, filter.filter(), found.room);
        found.room -= selected.messages.len();
        found.messages.extend(selected.messages.iter().filter_map(|message| {
            // Only canonical topics are ever stored.
            let topic = CanonicalTopic::parse(&message.topic, registry).ok()?;
            let (payload, qos) = (message.payload.clone(), message.qos.min(granted));
            let properties = message.sendable_at(clock::now())?;
            Some(StoredDelivery { name: filter.name(&topic), payload, properties, qos, retain })
        }));
    }
}

impl SpaceActor {
    /// Resolves each filter, and logs the filters that can never match.
    fn interests(&self, session: &Session, request: &Subscribe) -> Vec<Result<Interest, SubscriptionFault>> {
        let (services, principal) = (&self.services, &session.principal);
        let filters = || request.requests.iter().map(|asked| asked.filter.as_str());
        let mut unmatchable = Vec::new();
        let mut resolve_all = |catalog: &Catalog| {
            let resolve_one = |filter| {
                let interest = interest_of(session, filter, catalog, services.settings.topics)?;
                let names = catalog.with_client(session.credential.labels(), session.client_id_value());
                if catalog.cannot_match(principal, &names, &interest) {
                    unmatchable.push(filter);
                }
                Ok(interest)
            };
            filters().map(resolve_one).collect()
        };
        let interests = match filters().map(|filter| filter.len().max(1)).sum::<usize>()
            <= LOCKED_FILTER_BYTES_MAX.get()
        {
            true => services.catalog.read(resolve_all),
            false => resolve_all(&services.catalog.view()),
        };
        if !unmatchable.is_empty() {
            services.event_log.unmatchable_subscriptions(session, &unmatchable);
        }
        interests
    }

    /// The clean or persistent session that holds a connection's subscriptions; `None` if the connection's session has
    /// ended.
    fn subscriber(&self, connection: &SessionLease) -> Option<Arc<Session>> {
        self.services.catalog.read(|catalog| {
            catalog.open_connection(connection.id, connection.epoch)?;
            catalog.subscriber_of(connection.id).cloned()
        })
    }

    /// For each valid filter, whether it requests stored messages and can match any.
    fn wants_stored(
        &self,
        session: &Session,
        request: &Subscribe,
        interests: &[Result<Interest, SubscriptionFault>],
    ) -> Vec<bool> {
        let retains = self.services.catalog.read(|catalog| catalog.keeps_retained(&self.space.id));
        let valid =
            request.requests.iter().zip(interests).filter_map(|(asked, it)| Some((asked, it.as_ref().ok()?)));
        let wants = valid.map(|(asked, interest)| {
            let selects = selects_stored(session, interest, self.services.settings.topics)
                || retains && !asked.filter.starts_with('$');
            selects && asked.retain_handling != RetainHandling::DoNotSend
        });
        wants.collect()
    }

    fn subscribe(&mut self, mut request: Subscribe, context: &Context<Self>) {
        let (services, id) = (&self.services, request.session_lease.id);
        let Some(session) = self.subscriber(&request.session_lease) else {
            // The session has ended, so the connection is normally already closing. This reason is only a fallback.
            return request.reply.close(CloseReason::NodeGone);
        };
        omit_stored(&session, &mut request.requests);
        let mut interests = self.interests(&session, &request);
        limit_shared(&session, &request.requests, &mut interests, services.settings.subscriptions_max);
        let needs_snapshot = request.requests.iter().zip(&interests).any(|(asked, interest)| {
            let is_queued = session.id != id && asked.options.qos != QoS::AtMostOnce;
            !is_queued
                && interest.as_ref().is_ok_and(|it| selects_stored(&session, it, services.settings.topics))
        });
        let refused: Vec<Option<SubscriptionFault>> =
            interests.iter().map(|interest| interest.as_ref().err().copied()).collect();
        if !refused.contains(&None) {
            let decisions = refused.into_iter().flatten().map(Err).collect();
            return refuse(request, decisions);
        }
        let added = request.requests.iter().zip(&refused).filter(|(_, refused)| refused.is_none());
        let subscriptions_max = match session.has_backend_limits() {
            false => services.settings.subscriptions_max,
            true => services.settings.backend_subscriptions_max,
        };
        let command = ChangeSubscriptions {
            id,
            epoch: request.session_lease.epoch,
            added: added.map(|(asked, _)| (asked.filter.clone(), asked.options)).collect(),
            wants_stored: if session.id == id {
                Vec::new()
            } else {
                self.wants_stored(&session, &request, &interests)
            },
            removed: Vec::new(),
            subscriptions_max: u32::try_from(subscriptions_max).unwrap_or(u32::MAX),
        };
        if let Some((changed, catalog)) = self.repeat_config(&session, &request, &interests, &command) {
            let snapshot = Some(Arc::new(OnceLock::from(Some(Box::new(catalog)))));
            let applied = SubscriptionsApplied { session, request, refused, snapshot, result: Ok(changed) };
            return self.changed(applied, context);
        }
        let snapshot = needs_snapshot.then(|| self.space.snapshot_at_change(id));
        let actor = context.address();
        services.catalog.change_subscriptions_async(
            command,
            request.session_lease.urgency(),
            move |result| {
                post_always(&actor, SubscriptionsApplied { session, request, refused, snapshot, result });
            },
        );
    }

    fn changed(&mut self, message: SubscriptionsApplied, context: &Context<Self>) {
        let SubscriptionsApplied { session, request, refused, snapshot, result } = message;
        self.space.forget_snapshot(request.session_lease.id);
        let mut changed = match result {
            Ok(changed) => changed,
            // Low memory refuses only the filters. Any other rejection means that the session has ended.
            Err(StoreError::Rejected(rejection)) if !matches!(rejection, Rejection::TooMany { .. }) => {
                return request.reply.close(CloseReason::NodeGone);
            }
            Err(error) if error.may_have_applied() => return request.reply.close(CloseReason::NotConfirmed),
            Err(_) => {
                let decisions =
                    refused.into_iter().map(|why| Err(why.unwrap_or(SubscriptionFault::Unavailable)));
                return refuse(request, decisions.collect());
            }
        };
        let mut of_log = std::mem::take(&mut changed.codes).into_iter();
        let decide = |(refused, asked): (Option<SubscriptionFault>, &FilterRequest)| match refused {
            Some(reason) => Err(reason),
            None => match of_log.next() {
                Some(SubackCode::Granted(qos)) => Ok(qos),
                _ if self.services.catalog.read(|it| it.admits_member(&session, &asked.filter)) => {
                    Err(SubscriptionFault::Limit)
                }
                _ => Err(SubscriptionFault::GroupFull),
            },
        };
        let decisions: Vec<Result<QoS, SubscriptionFault>> =
            refused.into_iter().zip(&request.requests).map(decide).collect();
        let decided = DecidedSubscribe { session, request, decisions, snapshot, changed, promise: None };
        self.answer_subscribe(decided, context);
    }

    /// The stored and monitoring messages to send right after the SUBACK of one packet, up to `room`.
    pub(super) fn stored_for<'a>(
        &mut self,
        session: &Session,
        decided: impl Iterator<Item = (&'a FilterRequest, &'a Result<QoS, SubscriptionFault>)>,
        uses_queue: bool,
        at_change: Option<&Catalog>,
        room: usize,
    ) -> StoredList {
        let services = Arc::clone(&self.services);
        let (settings, principal) = (&services.settings, &session.principal);
        let mut stored = StoredList { messages: Vec::new(), room };
        let mut monitoring = Vec::new();
        for (asked, decision) in decided {
            let (filter, Ok(granted)) = (&asked.filter, decision) else { continue };
            if asked.retain_handling == RetainHandling::DoNotSend {
                continue;
            }
            let at_change = at_change.filter(|_| !uses_queue || *granted == QoS::AtMostOnce);
            if session.device_type.is_application() {
                self.start_application(session, (asked, *granted), at_change, &mut stored);
                continue;
            }
            if let Some(catalog) = at_change
                && let Ok(interest) = resolve::filter(principal, filter, catalog, settings.topics)
            {
                let retain = settings.retain_flag_on_stored;
                stored_messages(&interest, *granted, &self.space.id, catalog, retain, &mut stored);
            }
            let interest =
                services.catalog.read(|it| resolve::in_effect(principal, filter, it, settings.topics));
            monitoring.extend(interest.filter(Interest::is_monitoring));
        }
        deduplicate(&mut stored.messages);
        let has_others = services.catalog.read(|catalog| catalog.epochs().nth(1).is_some());
        if !monitoring.is_empty() && has_others {
            self.space.repeat_monitoring();
        }
        for interest in &monitoring {
            self.monitoring_snapshots(interest, &mut stored);
        }
        stored
    }

    fn unsubscribe(&self, request: Unsubscribe) {
        let Unsubscribe { session_lease, packets, filters, reply } = request;
        let catalog = &self.services.catalog;
        let Some(session) = self.subscriber(&session_lease) else {
            return reply.close(CloseReason::NodeGone);
        };
        // Match and deduplicate the filters in one pass, because a packet may have 100,000 of them.
        let (known, mut seen) = (session.subscriptions.lookup(), HashSet::new());
        let existed: Vec<bool> =
            filters.iter().map(|filter| known(filter).is_some() && seen.insert(filter)).collect();
        let removed = filters.into_iter().zip(&existed).filter(|(_, existed)| **existed);
        let removed: Vec<_> = removed.map(|(filter, _)| filter).collect();
        let answer = Unsubscribed { packets, existed };
        if removed.is_empty() {
            return reply.send(answer);
        }
        let command = ChangeSubscriptions {
            id: session_lease.id,
            epoch: session_lease.epoch,
            added: Vec::new(),
            wants_stored: Vec::new(),
            removed,
            subscriptions_max: u32::MAX,
        };
        let (barrier, is_persistent) = (self.services.barrier.clone(), session.id != session_lease.id);
        catalog.change_subscriptions_async(command, session_lease.urgency(), move |result| match result {
            // A node that has not applied the entry would still queue new messages for the session (MQTT-3.10.4-2).
            Ok(changed) if is_persistent => barrier.wait(changed.position.index, move || reply.send(answer)),
            // This node matches the messages of a clean session again before it delivers them.
            Ok(_) => reply.send(answer),
            Err(StoreError::Rejected(_)) => reply.close(CloseReason::NodeGone),
            // UNSUBACK cannot refuse (MQTT-3.10.4-4), so the session is closed, and its subscriptions with it.
            Err(_) => reply.close(CloseReason::NotConfirmed),
        });
    }
}

/// Answers a request that has changed nothing.
fn refuse(request: Subscribe, decisions: Vec<Result<QoS, SubscriptionFault>>) {
    let Subscribe { packets, requests, at, span, reply, .. } = request;
    let (position, stored) = (LogPosition::default(), Vec::new());
    reply.send(Subscribed {
        packets,
        requests,
        decisions,
        position,
        stored,
        pacing: None,
        bypasses_queue: false,
        promise: None,
        at,
        span,
    });
}

/// Keeps one stored message per topic name, at the highest QoS, as for live messages (U-T7).
fn deduplicate(stored: &mut Vec<StoredDelivery>) {
    let mut kept: Vec<StoredDelivery> = Vec::with_capacity(stored.len());
    let mut positions = std::collections::HashMap::new();
    for message in stored.drain(..) {
        match positions.entry(Arc::clone(&message.name)) {
            std::collections::hash_map::Entry::Vacant(entry) => {
                entry.insert(kept.len());
                kept.push(message);
            }
            std::collections::hash_map::Entry::Occupied(entry) => {
                let earlier = &mut kept[*entry.get()];
                earlier.qos = earlier.qos.max(message.qos);
            }
        }
    }
    *stored = kept;
}

impl Handler<Subscribe> for SpaceActor {
    type Result = ();

    fn handle(&mut self, message: Subscribe, context: &mut Self::Context) {
        if self.awaits_label_index(&message) {
            context.notify_later(message, LABEL_INDEX_POLL_INTERVAL);
            return;
        }
        self.subscribe(message, context);
    }
}

impl Handler<SubscriptionsApplied> for SpaceActor {
    type Result = ();

    fn handle(&mut self, message: SubscriptionsApplied, context: &mut Self::Context) {
        self.changed(message, context);
    }
}

impl Handler<Unsubscribe> for SpaceActor {
    type Result = ();

    fn handle(&mut self, message: Unsubscribe, _context: &mut Self::Context) {
        self.unsubscribe(message);
    }
}

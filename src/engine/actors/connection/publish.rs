//! Handles PUBLISH: validates and routes a message, and then delivers or stores it.

use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;

use super::Flow;
use super::recorded::record_burst;
use super::refuse::version;
use super::session::LiveSession;
use crate::actors::address::slot::OutboxSlot;
use crate::actors::close::CloseReason;
use crate::actors::environment::Environment;
use crate::actors::message::route::Route;
use crate::actors::message::{COPIED_PAYLOAD_BYTES_MAX, OutgoingMessage, ReceivedPacket};
use crate::actors::refusal::MessageRefusal;
use crate::actors::routing::dispatcher::{OwnedMessage, is_conflict};
use crate::actors::routing::fan_out;
use crate::actors::routing::lookup;
use crate::actors::shard::backpressure::waiters::ConnectionWork;
use crate::actors::shard::link::ConnectionState;
use crate::actors::shard::outbox::PublishAnswer;
use crate::actors::shard::pause::PauseReason;
use crate::actors::shard::{Control, ShardState};
use crate::actors::space_actor::activity::Activity;
use crate::actors::store_pacing::{Resume, SpoolRequest, StoreRequest, StoreReservation};
use crate::domain::memory::{LARGE_PACKET_BYTES, SMALL_WORK_BYTES};
use crate::domain::queue::once::PublishTag;
use crate::domain::resolve::PublishRefusal;
use crate::mqtt::frame::FrameLimits;
use crate::mqtt::packet::burst::{Burst, BurstPattern};
use crate::mqtt::packet::publish::PublishRef;
use crate::mqtt::qos::QoS;
use crate::mqtt::reason::Reason;
use crate::mqtt::version::Version;
use crate::mqtt::violation::Violation;

/// Reading pauses when a connection has this many bytes waiting for the Raft log: a quarter of the proposal queue.
const STORING_BYTES_MAX: usize = 16 * 1024 * 1024;
/// A burst is cut so that its copies for all subscribers take at most this much.
const BURST_COPIES_BYTES_MAX: usize = 4 << 20;

impl LiveSession {
    /// Handles one PUBLISH, or leaves it untouched if it must be handled later. `received` is the raw packet, if it can
    /// be forwarded unchanged.
    pub(super) fn publish(
        &mut self,
        environment: &Environment,
        shard: &mut ShardState,
        slot: OutboxSlot,
        packet: &PublishRef<'_>,
        received: Option<ReceivedPacket<'_>>,
    ) -> Flow {
        if packet.topic_alias.is_some() || packet.qos == QoS::ExactlyOnce {
            return self.publish_once(environment, shard, slot, packet);
        }
        self.publish_now(environment, shard, slot, packet, received, None)
    }

    /// The slow path of [`Self::publish`], for topic aliases and QoS 2.
    fn publish_once(
        &mut self,
        environment: &Environment,
        shard: &mut ShardState,
        slot: OutboxSlot,
        packet: &PublishRef<'_>,
    ) -> Flow {
        let topic: Arc<str>;
        let mut packet = *packet;
        if let Some(alias) = packet.topic_alias.take() {
            topic = match self.topic_aliases.resolve(alias, packet.topic) {
                Ok(topic) => topic,
                Err(violation) => {
                    let refused = self.refuse_resent(environment, shard, slot, &packet, violation);
                    return refused.unwrap_or_else(|| violated(shard, violation));
                }
            };
            packet.topic = &topic;
        }
        let Some(packet_identifier) = packet.packet_identifier.filter(|_| packet.qos == QoS::ExactlyOnce)
        else {
            return self.publish(environment, shard, slot, &packet, None);
        };
        let max = environment.settings.storing_messages_max;
        if let Some(state) = shard.get(slot.into()).and_then(|outbox| outbox.acknowledgements.as_mut()) {
            while let Some(refused) = state.refused.pop() {
                self.incoming.release(refused.get());
            }
        }
        if self.incoming.has(packet_identifier.get()) {
            let answer = PublishAnswer::new(packet.qos, packet_identifier, Reason::Success);
            shard.answer_publish(slot, answer, 0, max);
            return Flow::Continue;
        }
        let receive_maximum = receive_maximum(environment);
        if self.incoming.len() >= usize::from(receive_maximum) && version(shard, slot) == Version::V5 {
            return violated(shard, Violation::ReceiveMaximumExceeded { max: receive_maximum });
        }
        let tag = self
            .persistent
            .and_then(|_| shard.serials().tag_of(slot.into(), packet_identifier.get(), &packet));
        if self.persistent.is_some() && tag.is_none() {
            return Flow::Unnumbered;
        }
        let flow = self.publish_now(environment, shard, slot, &packet, None, tag.as_ref());
        // A message that full queues could not accept got no PUBREC, so its retransmission must not get one either.
        if !matches!(flow, Flow::Later(_)) && !shard.is_withheld(slot) {
            self.incoming.add(packet_identifier.get());
        }
        flow
    }

    fn publish_now(
        &mut self,
        environment: &Environment,
        shard: &mut ShardState,
        slot: OutboxSlot,
        packet: &PublishRef<'_>,
        received: Option<ReceivedPacket<'_>>,
        tag: Option<&PublishTag>,
    ) -> Flow {
        let settings = &environment.settings;
        if is_too_large(environment, packet) {
            return self.refuse_size(environment, shard, slot, packet);
        }
        if !packet.properties.are_sendable() {
            return self.refuse(environment, shard, slot, packet, MessageRefusal::BadProperty);
        }
        let route = match self.route(environment, shard, packet.topic, packet.qos) {
            Ok(route) => route,
            Err(refusal) => return self.refuse(environment, shard, slot, packet, refusal.into()),
        };
        let cost = fan_out_bytes(&route, packet);
        let mut is_stored = route.may_be_logged(packet.retain);
        if !self.has_memory_for(shard, slot, &route, packet, cost) {
            return Flow::Later(PauseReason::Memory);
        }
        if is_stored && let Some(flow) = self.refuse_for_full_output(environment, shard, slot, &route, packet)
        {
            return flow;
        }
        if is_stored && route.mailbox.is_some() {
            match self.publish_to_mailbox(environment, shard, slot, &route, packet) {
                Some(flow) => return flow,
                None => is_stored = false,
            }
        }
        if is_stored {
            return self.publish_stored(environment, shard, slot, &route, (packet, tag));
        }
        if !self.logged.lets_pass(shard, route.topic.as_str()) {
            return Flow::Later(PauseReason::RetainedInFlight);
        }
        if let Some(queued) = route.queued.as_deref().filter(|_| packet.qos != QoS::AtMostOnce) {
            return self.publish_queued(environment, shard, slot, queued, (packet, tag));
        }
        if !route.is_local()
            && let Some(node_id) = shard.congested_node(&route, packet.qos)
        {
            shard.wait_for_node(slot, node_id);
            return Flow::Later(PauseReason::NodeLink);
        }
        self.logged.note_passed();
        if !self.is_within_rate(settings) {
            return self.over_rate(environment, shard, slot, packet.qos);
        }
        shard.handle().counters.messages_received.add(1);
        self.note(shard, Activity::Publish);
        shard.spend(slot.into(), ConnectionWork::Publish, cost);
        if let Some(queued) = route.queued.as_deref()
            && self.queue_for_outputs(environment, shard, queued, packet)
            && route.is_empty()
        {
            return Flow::Continue;
        }
        let message = OutgoingMessage {
            publisher: Some(slot),
            author: Some(&self.client),
            received,
            tag,
            ..OutgoingMessage::new(packet.payload, packet.properties, packet.qos)
        };
        let waits = packet.packet_identifier.is_some() && !route.is_local();
        let pending = if waits { shard.next_pending(slot) } else { None };
        shard.begin_sample(1);
        let missing = match tag {
            None => fan_out::deliver(shard, &route, &message, pending),
            Some(_) => {
                let known = (&*environment.spaces, &environment.catalog);
                fan_out::deliver_once(shard, known, &route, &message, pending)
            }
        };
        shard.end_sample();
        let Some(packet_identifier) = packet.packet_identifier else { return Flow::Continue };
        let answer = PublishAnswer::new(packet.qos, packet_identifier, reason_for(packet.qos, &route));
        shard.answer_publish(slot, answer, missing, settings.storing_messages_max);
        Flow::Continue
    }

    /// Whether the node has credit for a message, and the nodes of its subscribers have room. If not, the connection is
    /// resumed when they do.
    #[inline(always)]
    fn has_memory_for(
        &self,
        shard: &mut ShardState,
        slot: OutboxSlot,
        route: &Route,
        packet: &PublishRef<'_>,
        cost: usize,
    ) -> bool {
        let may_lack_credit = cost > SMALL_WORK_BYTES || !shard.has_borrowed_credit();
        (!may_lack_credit || self.has_credit_for(shard, slot, packet, cost))
            && (!shard.is_tenant_congested(route.tenant)
                || self.passes_congestion(shard, slot, route, packet))
    }

    /// Deletions never wait, and a closing connection cannot.
    fn may_delay_small(&self, packet: &PublishRef<'_>) -> bool {
        !packet.payload.is_empty() && !self.logged.is_closing()
    }

    /// Whether the memory budget allows a message now. If not, the connection is resumed when it does. The messages of
    /// a closing connection wait in the inboxes instead.
    #[inline(never)]
    fn has_credit_for(
        &self,
        shard: &mut ShardState,
        slot: OutboxSlot,
        packet: &PublishRef<'_>,
        cost: usize,
    ) -> bool {
        if cost <= SMALL_WORK_BYTES {
            return !self.may_delay_small(packet) || shard.admit_small_message(slot.into(), cost);
        }
        self.logged.is_closing() || shard.may_spend(slot.into(), ConnectionWork::Publish, cost)
    }

    /// Whether a congested tenant's message may be sent now. If not, the connection is resumed when it may.
    #[cold]
    fn passes_congestion(
        &self,
        shard: &mut ShardState,
        slot: OutboxSlot,
        route: &Route,
        packet: &PublishRef<'_>,
    ) -> bool {
        let is_stored = route.is_stored(packet.retain);
        let route = if is_stored { route.without_queues() } else { route.direct(packet.qos) };
        let bytes = packet.topic.len() + packet.properties.len() + packet.payload.len();
        !self.may_delay_small(packet) || shard.admit_to_congested(slot, route, is_stored, bytes)
    }

    /// The fast path of [`Self::publish`], for a run of QoS 0 packets to the client's previous topic that need no
    /// per-message checks. Returns the number of bytes consumed, or `None` if the fast path does not apply.
    #[inline(never)]
    pub(super) fn publish_burst(
        &self,
        environment: &Environment,
        shard: &mut ShardState,
        bytes: &[u8],
        link: &ConnectionState,
        limits: FrameLimits,
    ) -> Option<usize> {
        let version = link.version.get();
        let (route, settings) = (self.last_route.get()?, &environment.settings);
        let targets = route.verbatim_targets(version)?;
        if !route.is_valid_in(&self.space) || self.rate(settings).is_some() || !self.logged.is_empty() {
            return None;
        }
        let payload_bytes_max = settings.payload_bytes_max.min(COPIED_PAYLOAD_BYTES_MAX.get());
        let subscribers = route.subscribers as usize;
        if !shard.has_credit() || shard.is_tenant_congested(route.tenant) {
            return None;
        }
        let (burst, last_bytes) = Burst::read(
            &bytes[..bytes.len().min(BURST_COPIES_BYTES_MAX / subscribers.max(1))],
            &BurstPattern { topic: route.published_as(), version, payload_bytes_max, limits },
        )?;
        shard.handle().counters.messages_received.add(u64::from(burst.count));
        self.note(shard, Activity::Publish);
        self.logged.note_passed();
        shard.charge(route.fan_out_bytes(burst.bytes.len()));
        shard.begin_sample(burst.count);
        fan_out::deliver_burst(shard, targets, burst);
        shard.end_sample();
        if let Some(recorder) = link.recorder.get() {
            record_burst(
                recorder,
                shard,
                (burst, last_bytes, &bytes[burst.bytes.len()..]),
                (route.published_as(), version),
            );
        }
        Some(burst.bytes.len())
    }

    fn route(
        &mut self,
        environment: &Environment,
        shard: &mut ShardState,
        topic: &str,
        qos: QoS,
    ) -> Result<Rc<Route>, PublishRefusal> {
        if let Some(route) = self.last_route.get().filter(|route| route.is_current(topic, qos, &self.space)) {
            return Ok(route);
        }
        let (principal, labels) = (&self.identity.principal, self.identity.credential.labels());
        let client = (labels, self.client.client_id.as_str());
        let (route, last) =
            lookup::find(&environment.catalog, shard, &self.space, principal, client, (topic, qos))?;
        self.last_route = last;
        Ok(route)
    }

    /// Stores a message, unless it must wait for its subscribers' queues, for earlier messages or for the log.
    #[inline(never)]
    fn publish_stored(
        &mut self,
        environment: &Environment,
        shard: &mut ShardState,
        slot: OutboxSlot,
        route: &Route,
        (packet, tag): (&PublishRef<'_>, Option<&PublishTag>),
    ) -> Flow {
        if self.withhold_stored(environment, shard, slot, route, packet) {
            return Flow::Continue;
        }
        if route.topic.is_custom() && !self.logged.lets_store(shard, &environment.forwarding, slot) {
            return Flow::Later(PauseReason::EarlierMessages);
        }
        if self.waits_for_remainder(environment, shard, slot, packet.topic) {
            return Flow::Later(PauseReason::Remainder);
        }
        let spool = route
            .queued
            .as_ref()
            .map(|queued| SpoolRequest { queues: queued.queue_count, payload_bytes: packet.payload.len() });
        let bytes = packet.topic.len() + packet.properties.len() + packet.payload.len();
        let Some(reservation) = self.reserve_in_store_window(environment, shard, slot, bytes, spool) else {
            return Flow::Later(PauseReason::StoreWindow);
        };
        if !self.is_within_rate(&environment.settings) {
            return self.over_rate(environment, shard, slot, packet.qos);
        }
        shard.handle().counters.messages_received.add(1);
        self.note(shard, Activity::Publish);
        shard.spend(slot.into(), ConnectionWork::Publish, fan_out_bytes(route, packet));
        self.store(environment, shard, slot, route, (packet, tag), reservation)
    }

    /// Reserves room for a message on its way to the log. On `None`, the connection must pause until it is resumed.
    pub(super) fn reserve_in_store_window(
        &mut self,
        environment: &Environment,
        shard: &ShardState,
        slot: OutboxSlot,
        bytes: usize,
        spool: Option<SpoolRequest>,
    ) -> Option<StoreReservation> {
        let request = StoreRequest {
            space: &self.space.id,
            spool,
            bytes,
            may_wait: !self.logged.is_closing(),
            is_memory_low: environment.catalog.memory().is_low(),
        };
        let reservation =
            environment.spaces.store_pacing.reserve(self.paced.get_or_insert_default(), request, || {
                let handle = Arc::clone(&environment.shards[usize::from(slot.shard)]);
                Box::new(move || handle.control(Control::Resume(slot.into(), PauseReason::StoreWindow)))
            });
        if reservation.is_none() {
            shard.handle().counters.stored_publishes_paused.add(1);
        }
        reservation
    }

    /// Orders a message after those of clients that have left. If it must wait, the connection is resumed later.
    fn waits_for_remainder(
        &self,
        environment: &Environment,
        shard: &mut ShardState,
        slot: OutboxSlot,
        topic: &str,
    ) -> bool {
        let link = shard.get(slot.into()).and_then(|outbox| outbox.link.as_ref());
        let ahead = link.map(|link| link.ahead.borrow());
        let own = ahead.as_ref().and_then(|ahead| ahead.as_ref()?.remainder.as_ref());
        let resumer = || -> Resume {
            let handle = Arc::clone(&environment.shards[usize::from(slot.shard)]);
            Box::new(move || handle.control(Control::Resume(slot.into(), PauseReason::Remainder)))
        };
        let may_wait = !self.logged.is_closing();
        may_wait && environment.remainders.must_wait(&self.identity.principal, topic, own, resumer)
    }

    /// Proposes a stored message to the Raft log. The message is delivered when its entry is applied (U-T22).
    fn store(
        &mut self,
        environment: &Environment,
        shard: &mut ShardState,
        slot: OutboxSlot,
        route: &Route,
        (packet, tag): (&PublishRef<'_>, Option<&PublishTag>),
        reservation: StoreReservation,
    ) -> Flow {
        let message = OwnedMessage {
            delay: self.delay(packet.qos, || has_left(shard, slot)),
            payload: Bytes::copy_from_slice(packet.payload),
            properties: packet.properties.to_vec().into(),
            qos: packet.qos,
            origin: Some(self.session_lease.id),
            tag: tag.copied(),
            urgency: shard.publish_urgency(slot.into()),
        };
        let (dispatcher, publisher) = (&environment.dispatcher, &self.identity.principal);
        let handle = Arc::clone(&environment.shards[usize::from(slot.shard)]);
        // Only custom topics need order tracking, because all messages of a permanent topic go through the Raft log.
        let retained_in_flight =
            route.topic.is_custom().then(|| self.logged.add(&route.topic, publisher.device(), &handle, slot));
        let retained_in_flight =
            retained_in_flight.map(|it| (it, Arc::clone(dispatcher), Arc::clone(&self.space)));
        // The copies for the subscribers are made only when the entry is applied.
        let promise = environment.budget().promise(fan_out_bytes(route, packet));
        let arrived = move || {
            drop((reservation, promise));
            if let Some((in_flight, dispatcher, space)) = retained_in_flight {
                in_flight.applied(&dispatcher, &space.id);
            }
        };
        let Some(packet_identifier) = packet.packet_identifier else {
            dispatcher.store_or_deliver(&self.space, publisher, &route.topic, message, arrived);
            return Flow::Continue;
        };
        let Some(pending) = shard.next_pending(slot) else { return Flow::Continue };
        let answer = PublishAnswer::new(packet.qos, packet_identifier, Reason::Success);
        shard.answer_publish(slot, answer, 1, storing_max(environment, packet));
        let stored = self.when_stored(environment, (version(shard, slot), packet), route, pending);
        dispatcher.store(&self.space, publisher, &route.topic, message, move |result| {
            handle.control(if is_conflict(&result) { Control::Superseded(pending) } else { stored(result) });
            arrived();
        });
        Flow::Continue
    }
}

/// The credit for a message's copies on this node. A payload is also charged when it is read, but a small one is read
/// without credit. So a shared payload counts once more, up to that size.
#[inline]
pub(super) fn fan_out_bytes(route: &Route, packet: &PublishRef<'_>) -> usize {
    let (copied_bytes, shared_bytes) = match packet.payload.len() {
        bytes if bytes <= COPIED_PAYLOAD_BYTES_MAX.get() => (bytes, 0),
        bytes => (0, bytes.min(LARGE_PACKET_BYTES)),
    };
    let queued = route.queued.as_ref().filter(|_| packet.qos != QoS::AtMostOnce);
    route.fan_out_bytes(packet.topic.len() + packet.properties.len() + copied_bytes)
        + shared_bytes
        + queued.map_or(0, |queued| queued.copy_bytes(packet.payload.len()))
}

/// How many messages of this size may wait for the Raft log.
pub(super) fn storing_max(environment: &Environment, packet: &PublishRef<'_>) -> usize {
    (STORING_BYTES_MAX / packet.payload.len().max(1)).max(2).min(environment.settings.storing_messages_max)
}

/// How many messages above QoS 0 a client may have in flight (MQTT5-3.2.2.3.3).
pub(super) fn receive_maximum(environment: &Environment) -> u16 {
    u16::try_from(environment.settings.storing_messages_max).unwrap_or(u16::MAX).max(1)
}

/// Whether the node has read the client's DISCONNECT or the end of its stream, behind the packet that is handled.
fn has_left(shard: &mut ShardState, slot: OutboxSlot) -> bool {
    let link = shard.get(slot.into()).and_then(|outbox| outbox.link.as_ref());
    link.and_then(|link| link.with_ahead(|ahead| ahead.remainder.is_some())) == Some(true)
}

fn violated(shard: &ShardState, violation: Violation) -> Flow {
    shard.handle().counters.protocol_violations.add(1);
    Flow::Close(CloseReason::Violation(violation))
}

#[inline]
fn is_too_large(Environment { settings, .. }: &Environment, packet: &PublishRef<'_>) -> bool {
    packet.payload.len() > settings.payload_bytes_max
        || packet.properties.len() > settings.properties_bytes_max
}

/// The reason code of an accepted message's PUBACK or PUBREC.
#[inline]
fn reason_for(qos: QoS, route: &Route) -> Reason {
    if qos == QoS::AtLeastOnce && route.is_empty() { Reason::NoMatchingSubscribers } else { Reason::Success }
}

//! Publishes a connection's messages to queues, and delivers the queue of its persistent session.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use rookery_thresholds::Threshold;

use super::publish::fan_out_bytes;
use super::recorded::PublishFault;
use super::refuse::version;
use super::session::{LiveSession, PersistentAttachment};
use super::{ConnectionActor, Flow};
use crate::actors::address::slot::{LocalSlot, OutboxSlot};
use crate::actors::close::CloseReason;
use crate::actors::environment::Environment;
use crate::actors::message::route::{PacketOptions, QueuedRoute, Route};
use crate::actors::message::{OutgoingMessage, OutgoingPayload};
use crate::actors::refusal::{MessageRefusal, RefusalResponse};
use crate::actors::routing::fan_out;
use crate::actors::session::lease::SessionLease;
use crate::actors::shard::backpressure::waiters::ConnectionWork;
use crate::actors::shard::frame::{AcknowledgedFrame, encode_acknowledged, encode_plain};
use crate::actors::shard::link::BacklogState;
use crate::actors::shard::outbox::PublishAnswer;
use crate::actors::shard::pause::PauseReason;
use crate::actors::shard::{QueuePublisher, QueueShortage, ShardState};
use crate::actors::space_actor::activity::Activity;
use crate::domain::catalog::{Catalog, Limit, Rejection};
use crate::domain::device_command::MailboxUse;
use crate::domain::placement::home;
use crate::domain::queue::feed::NextMessage;
use crate::domain::queue::ledger::DropReason;
use crate::domain::queue::once::PublishTag;
use crate::domain::queue::{QueueAddress, QueueId, QueuedMessage};
use crate::mqtt::frame::{FrameLimits, next_frame};
use crate::mqtt::packet::publish::{self, PublishRef};
use crate::mqtt::packet_type::PacketType;
use crate::mqtt::properties::Properties;
use crate::mqtt::qos::{PacketIdentifier, QoS};
use crate::mqtt::reason::Reason;
use crate::mqtt::version::Version;
use crate::store::queues::PartitionLoad;
use crate::store::{Urgency, isolation};

/// The maximum number of queued messages sent before yielding to the thread's other connections.
const SENT_AT_ONCE_MAX: Threshold = Threshold::new(256, 2);

/// The packet IDs of the complete QoS 2 publishes in `bytes`. Looking ahead lets the serials (deduplication keys) of
/// pipelined messages share one commit.
pub(super) fn identifiers_ahead(
    mut bytes: &[u8],
    version: Version,
    limits: FrameLimits,
) -> impl Iterator<Item = u16> {
    let frames = std::iter::from_fn(move || {
        let frame = next_frame(bytes, limits).ok()??;
        bytes = &bytes[frame.len..];
        Some(frame)
    });
    let messages = frames.filter(|frame| frame.header.packet_type == PacketType::Publish);
    let messages = messages.map_while(move |frame| publish::decode(&frame, version, "").ok());
    messages.filter(|it| it.qos == QoS::ExactlyOnce).filter_map(|it| it.packet_identifier).map(|it| it.get())
}

impl ConnectionActor {
    /// Starts delivering the queue of a persistent session. A session that is not resumed has `new_queue`.
    pub(super) fn begin_feed(
        &self,
        shard: &mut ShardState,
        attachment: PersistentAttachment,
        session_lease: &SessionLease,
        new_queue: QueueId,
    ) {
        let Environment { catalog, queues, .. } = &*self.environment;
        let Some(address) = QueueAddress::of(attachment.session) else { return };
        let is_resumed = address.queue != new_queue;
        let is_lazy = is_resumed || session_lease.is_wake();
        let urgency = if is_lazy { session_lease.urgency() } else { Urgency::Immediate };
        shard.feeds().begin(self.slot.into(), address, attachment.attached, is_lazy, urgency);
        let is_stopped = || isolation::stopped_partitions(catalog, queues) >> address.partition & 1 == 1;
        if !is_resumed || is_stopped() {
            return;
        }
        let consumed_through = |catalog: &Catalog| {
            catalog.first_unconsumed(address.partition).map_or(catalog.applied_index(), |it| it.index - 1)
        };
        // The previous connection may have received a value that this node has not applied yet.
        let consumed_through = (!session_lease.has_taken_over()).then(|| catalog.read(consumed_through));
        shard.feeds().await_backlog(self.slot.into(), consumed_through);
    }
}

impl LiveSession {
    /// Publishes a QoS 1 or 2 message whose route includes queues. It is acknowledged once all queues have committed
    /// it.
    #[inline(never)]
    pub(super) fn publish_queued(
        &mut self,
        environment: &Environment,
        shard: &mut ShardState,
        slot: OutboxSlot,
        route: &QueuedRoute,
        (packet, tag): (&PublishRef<'_>, Option<&PublishTag>),
    ) -> Flow {
        let home = self.home(route.partitions);
        let (settings, load) = (&environment.settings, route.load(&environment.queues, home));
        let output = route.full_output();
        if load.0 == PartitionLoad::Full || output.is_some() || shard.is_withheld(slot) {
            return self.refuse_full(environment, shard, slot, (route, packet), (load.1, output));
        }
        if load.0 == PartitionLoad::Congested {
            shard.wait_for_partition(slot, load.1, self.session_lease.epoch);
            return Flow::Later(PauseReason::Partition);
        }
        if let Some(node_id) = shard.congested_node(&route.direct, packet.qos) {
            shard.wait_for_node(slot, node_id);
            return Flow::Later(PauseReason::NodeLink);
        }
        if !self.is_within_rate(settings) {
            return self.over_rate(environment, shard, slot, packet.qos);
        }
        let Some((packet_identifier, pending)) = packet.packet_identifier.zip(shard.next_pending(slot))
        else {
            return Flow::Continue;
        };
        self.logged.note_passed();
        shard.handle().counters.messages_received.add(1);
        self.note(shard, Activity::Publish);
        let copy_bytes = route.copy_bytes(packet.payload.len());
        shard.spend(slot.into(), ConnectionWork::Publish, copy_bytes + fan_out_bytes(&route.direct, packet));
        let message = self.queued(environment, shard, route, packet);
        let session = self.persistent.map(|attachment| (attachment.session, attachment.attached));
        let publisher = QueuePublisher { home, epoch: self.session_lease.epoch, session, tag };
        let mut missing = shard.queue_message(route, &message, &publisher, pending);
        if !route.direct.is_empty() {
            let message = OutgoingMessage::new(packet.payload, packet.properties, packet.qos);
            let message =
                OutgoingMessage { publisher: Some(slot), author: Some(&self.client), tag, ..message };
            shard.begin_sample(1);
            missing += fan_out::deliver_once(
                shard,
                (&environment.spaces, &environment.catalog),
                &route.direct,
                &message,
                Some(pending),
            );
            shard.end_sample();
        }
        let answer = PublishAnswer::new(packet.qos, packet_identifier, Reason::Success);
        shard.answer_publish(slot, answer, missing, settings.storing_messages_max);
        if copy_bytes > 0
            && let Some(outbox) = shard.get(slot.into()).filter(|_| missing > 0)
        {
            outbox.acknowledgements().unfinished_bytes += copy_bytes;
        }
        Flow::Continue
    }

    /// Queues a QoS 0 message for outputs. Delivery is best effort, so a congested partition drops the message instead
    /// of pausing the client. Returns whether the route has outputs.
    #[inline(never)]
    pub(super) fn queue_for_outputs(
        &mut self,
        environment: &Environment,
        shard: &mut ShardState,
        route: &QueuedRoute,
        packet: &PublishRef<'_>,
    ) -> bool {
        if !route.has_outputs() {
            return false;
        }
        let home = self.home(route.partitions);
        if environment.queues.load_for(home, &route.allowance) == PartitionLoad::Free {
            let message = self.queued(environment, shard, route, packet);
            shard.queue_for_outputs(route, &message, home, self.session_lease.epoch);
        } else {
            shard.note_traced(OutboxSlot::from(self.session_lease.id).into(), |notes| {
                notes.misses_outputs = true
            });
            environment.queues.metrics().dropped_congested.fetch_add(1, Ordering::Relaxed);
        }
        true
    }

    fn queued(
        &self,
        environment: &Environment,
        shard: &mut ShardState,
        route: &QueuedRoute,
        packet: &PublishRef<'_>,
    ) -> Arc<QueuedMessage> {
        let (properties, payload) =
            (packet.properties.to_vec().into(), Bytes::copy_from_slice(packet.payload));
        let message = QueuedMessage::new(shard.time(), route.topic.clone(), packet.qos, properties, payload);
        Arc::new(if route.has_outputs() {
            let message = environment.enveloped(message, &self.identity.principal);
            if route.needs_client_id { message.with_client_id(&self.client.client_id) } else { message }
        } else {
            message
        })
    }

    fn home(&mut self, partitions: u16) -> u16 {
        *self.home.get_or_insert_with(|| match self.client.client_id.is_empty() {
            true => home(&self.identity.principal, &self.session_lease.id.to_string(), partitions),
            false => home(&self.identity.principal, &self.client.client_id, partitions),
        })
    }

    /// Handles the PUBREL of a persistent session.
    #[inline(never)]
    pub(super) fn release_queued(
        environment: &Environment,
        shard: &mut ShardState,
        slot: OutboxSlot,
        packet_identifier: PacketIdentifier,
    ) -> Flow {
        let Some(pending) = shard.next_pending(slot) else { return Flow::Continue };
        let Some(missing) = shard.serials().release_identifier(pending, packet_identifier.get()) else {
            return Flow::Later(PauseReason::Serials);
        };
        let answer = PublishAnswer::completing(packet_identifier);
        shard.answer_publish(slot, answer, missing, environment.settings.storing_messages_max);
        Flow::Continue
    }

    /// Rejects a stored message or a command that a full output would receive. Deleting always works, and a QoS 0
    /// message skips the output. A reply is recorded first, and then rejected like any other event.
    #[inline(never)]
    pub(super) fn refuse_for_full_output(
        &mut self,
        environment: &Environment,
        shard: &mut ShardState,
        slot: OutboxSlot,
        route: &Route,
        packet: &PublishRef<'_>,
    ) -> Option<Flow> {
        let is_deletion = packet.payload.is_empty() && route.mailbox.is_none();
        let is_exempt = is_deletion || matches!(route.mailbox, Some(MailboxUse::Reply(..)));
        let queued = route.queued.as_deref().filter(|_| packet.qos != QoS::AtMostOnce && !is_exempt)?;
        let output = queued.full_output()?;
        let home = self.home(queued.partitions);
        let flow = self.refuse_full(environment, shard, slot, (queued, packet), (home, Some(output)));
        if shard.is_withheld(slot) {
            self.withheld_stored_for = Some(home);
        }
        Some(flow)
    }

    /// Rejects a message because a replica's disk or an output is full, or the topic space has used up its disk
    /// allowance.
    #[cold]
    fn refuse_full(
        &mut self,
        environment: &Environment,
        shard: &mut ShardState,
        slot: OutboxSlot,
        (route, packet): (&QueuedRoute, &PublishRef<'_>),
        (partition, output): (u16, Option<QueueId>),
    ) -> Flow {
        let rejection = environment.queues.rejection(partition, &self.space.queue_allowance);
        let refusal = match rejection {
            _ if output.is_some() => MessageRefusal::OutputFull,
            Rejection::TooMany { limit: Limit::QueueDisk, .. } => MessageRefusal::QueuesFull,
            _ => MessageRefusal::NotStored(rejection.clone().into()),
        };
        // A full queue must not make a healthy device silent.
        self.note(shard, Activity::Publish);
        let response = match shard.is_withheld(slot) {
            true => RefusalResponse::Withhold,
            false => self.response(environment, version(shard, slot), packet, &refusal),
        };
        let flow = match response {
            RefusalResponse::ReasonCode | RefusalResponse::Drop => {
                self.refuse(environment, shard, slot, packet, refusal)
            }
            RefusalResponse::Withhold => {
                self.withhold(environment, shard, slot, packet, (&refusal, partition, output));
                Flow::Continue
            }
            RefusalResponse::Close => {
                self.count_unanswered(shard, slot, packet, &refusal);
                Flow::Close(CloseReason::NotStored(rejection.to_string()))
            }
        };
        if !matches!(flow, Flow::Later(_)) && (output.is_some() || shard.is_withheld_for_output(slot)) {
            self.copy_to_alarm_rules(environment, shard, route, packet);
        }
        flow
    }

    /// Queues a device's message for its alarm rules, although a full output has caused its rejection. The rules
    /// already have the first attempt of a message with DUP.
    fn copy_to_alarm_rules(
        &mut self,
        environment: &Environment,
        shard: &mut ShardState,
        route: &QueuedRoute,
        packet: &PublishRef<'_>,
    ) {
        if packet.dup || self.identity.principal.device().is_none() {
            return;
        }
        let home = self.home(route.partitions);
        let rules = route.alarm_rules_with_room(&environment.catalog, &environment.queues, home);
        if !rules.is_empty() {
            let message = self.queued(environment, shard, route, packet);
            shard.queue_for_alarm_rules(route, rules, message, (home, self.session_lease.epoch));
        }
    }

    /// Leaves a stored message unacknowledged if an earlier one is, or if the session is persistent and the queues of
    /// the subscribers have no room. Returns whether it did. If not, the dispatcher stores or rejects the message.
    #[inline(never)]
    pub(super) fn withhold_stored(
        &mut self,
        environment: &Environment,
        shard: &mut ShardState,
        slot: OutboxSlot,
        route: &Route,
        packet: &PublishRef<'_>,
    ) -> bool {
        if self.persistent.is_none() && self.withheld_stored_for.is_none() || packet.qos == QoS::AtMostOnce {
            return false;
        }
        let (publisher, topic) = (&self.identity.principal, route.topic.as_str());
        let is_full = || environment.dispatcher.full_partition(&self.space, publisher, topic, packet.payload);
        // Later stored messages wait too. Otherwise the retransmission would overwrite a newer value.
        let Some(partition) = self.withheld_stored_for.or_else(is_full) else { return false };
        let rejection = environment.queues.rejection(partition, &self.space.queue_allowance);
        let refusal = MessageRefusal::NotStored(rejection.into());
        if shard.is_withheld(slot)
            || self.response(environment, version(shard, slot), packet, &refusal) == RefusalResponse::Withhold
        {
            self.withheld_stored_for = Some(partition);
            self.note(shard, Activity::Publish);
            self.withhold(environment, shard, slot, packet, (&refusal, partition, None));
            if let Some(queued) = route.queued.as_deref().filter(|_| shard.is_withheld_for_output(slot)) {
                self.copy_to_alarm_rules(environment, shard, queued, packet);
            }
        }
        self.withheld_stored_for.is_some()
    }

    /// Leaves a message unacknowledged, and closes the connection once the partition and the output have room.
    #[cold]
    fn withhold(
        &self,
        environment: &Environment,
        shard: &mut ShardState,
        slot: OutboxSlot,
        packet: &PublishRef<'_>,
        (refusal, partition, output): (&MessageRefusal, u16, Option<QueueId>),
    ) {
        self.count_unanswered(shard, slot, packet, refusal);
        if !shard.is_withheld(slot) {
            let (principal, session) = (&self.identity.principal, self.session_lease.id);
            environment.event_log.message_refused(principal, session, packet.topic, refusal);
            let allowance = Arc::clone(&self.space.queue_allowance);
            shard.withhold(slot, QueueShortage { partition, allowance, output });
        }
    }

    fn count_unanswered(
        &self,
        shard: &mut ShardState,
        slot: OutboxSlot,
        packet: &PublishRef<'_>,
        refusal: &MessageRefusal,
    ) {
        shard.handle().counters.messages_received.add(1);
        shard.note_traced(slot.into(), |notes| notes.rejection = Some(refusal.reason_string(packet.topic)));
        self.note_fault(PublishFault::Unanswered(refusal.clone()));
        shard.handle().counters.publishes_refused.add(1);
        self.space.traffic.note_refusal();
    }

    /// Sends the fetched messages of the session's queue while the client has room for them.
    pub(super) fn send_queued(
        &self,
        environment: &Environment,
        shard: &mut ShardState,
        target: LocalSlot,
    ) -> BacklogState {
        shard.start_chunk();
        for _ in 0..SENT_AT_ONCE_MAX.get() {
            match shard.feeds().next_message(target) {
                Ok(next) => {
                    shard.begin_queued_sample(target, next.message.at);
                    match self.encode_queued(environment, shard, target, &next) {
                        Ok(frame) => shard.feeds().send(target, &next, frame.as_ref()),
                        Err(reason) => shard.feeds().skip(target, &next, reason),
                    }
                    shard.end_sample();
                }
                Err(turn) => return turn,
            }
        }
        BacklogState::Due
    }

    /// Encodes a queued QoS 1 or 2 message, or returns the reason to drop it. A QoS 0 message is sent directly.
    fn encode_queued(
        &self,
        environment: &Environment,
        shard: &mut ShardState,
        target: LocalSlot,
        next: &NextMessage,
    ) -> Result<Option<AcknowledgedFrame>, DropReason> {
        let queued = &*next.message;
        // Expiry does not end an exchange that has begun (MQTT5-4.3.3-7).
        let outlived = || next.has_begun().then(|| queued.properties_with_expiry(1));
        let properties = queued.properties_at(shard.time()).or_else(outlived).ok_or(DropReason::Expired)?;
        let (topic, name) = queued.topic_and_name().ok_or(DropReason::Damaged)?;
        let (principal, labels) = (&self.identity.principal, self.identity.credential.labels());
        let is_by_rule = !topic.starts_with('$') || self.device_type.is_application();
        if is_by_rule && !environment.catalog.may_still_read(principal, labels, self.client_id_value(), topic)
        {
            return Err(DropReason::Forbidden);
        }
        let Some(outbox) = shard.get(target) else { return Ok(None) };
        let has_properties = outbox.version().has_properties();
        let identifiers = if has_properties { queued.identifiers[..].into() } else { Box::default() };
        let options = PacketOptions { has_properties, identifiers, ..PacketOptions::default() };
        let message = OutgoingMessage {
            payload: OutgoingPayload::of_queued(&next.message),
            ..OutgoingMessage::new(&[], Properties::from_checked(&properties), queued.qos)
        };
        let mut scratch = std::mem::take(&mut shard.scratch);
        let frame = if queued.qos == QoS::AtMostOnce {
            let shared = encode_plain(&mut scratch, name, &message, &options, queued.retain);
            shard.deliver_queued_plain(target, &scratch, &shared).map(|()| None)
        } else {
            Ok(Some(
                encode_acknowledged(&mut scratch, name, &message, &options, queued.retain)
                    .with_qos(queued.qos),
            ))
        };
        shard.scratch = scratch;
        frame
    }
}

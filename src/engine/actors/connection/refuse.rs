//! Rejects a PUBLISH, either in its acknowledgement or by closing the connection.

use std::sync::Arc;

use super::Flow;
use super::recorded::PublishFault;
use super::session::LiveSession;
use crate::actors::address::slot::{OutboxSlot, PendingSlot};
use crate::actors::close::CloseReason;
use crate::actors::environment::{ConnectionSettings, Environment};
use crate::actors::message::route::Route;
use crate::actors::refusal::{MessageRefusal, RefusalResponse, RejectedPublish};
use crate::actors::session::quota_disconnects::PublishAttempt;
use crate::actors::shard::outbox::PublishAnswer;
use crate::actors::shard::pause::PauseReason;
use crate::actors::shard::{Control, ShardState};
use crate::actors::space_actor::activity::Activity;
use crate::clock;
use crate::domain::connection_event::Refusal;
use crate::mqtt::packet::publish::PublishRef;
use crate::mqtt::qos::{PacketIdentifier, QoS};
use crate::mqtt::reason::Reason;
use crate::mqtt::version::Version;
use crate::mqtt::violation::Violation;
use crate::observe::incidents::IncidentKind;
use crate::store::{StoreError, now_ns};

/// The minimum overhead of an MQTT 5 PUBLISH: type, length, a one-byte topic, and empty properties.
const PUBLISH_OVERHEAD_BYTES_MIN: usize = 6;

/// The upper five bits of the first byte of a PUBLISH with DUP.
const REPEATED_PUBLISH: u8 = 0b0_0111;
/// The lower bound of the announced Maximum Packet Size, which also limits SUBSCRIBE.
const ANNOUNCED_BYTES_MIN: usize = 1024;

const MINUTE_NS: u64 = 60_000_000_000;

/// The Maximum Packet Size in CONNACK. Unless the payload limit is tiny, no packet of this size can exceed that limit.
/// Larger packets are still accepted if their payload, topic and properties are each within their limits.
pub(super) fn announced_packet_bytes(settings: &ConnectionSettings) -> usize {
    (settings.payload_bytes_max + PUBLISH_OVERHEAD_BYTES_MIN).max(ANNOUNCED_BYTES_MIN)
}

/// Whether a topic is the one at which a Mosquitto bridge reports its state, as it does by default.
pub(super) fn is_bridge_state(topic: &str) -> bool {
    topic.strip_prefix("$SYS/broker/connection/").is_some_and(|rest| rest.ends_with("/state"))
}

/// The QoS of a PUBLISH with DUP; `None` for any other first byte.
fn resent_qos(first_byte: u8) -> Option<QoS> {
    QoS::from_bits(first_byte >> 1 & 0b11)
        .filter(|qos| *qos != QoS::AtMostOnce && first_byte >> 3 == REPEATED_PUBLISH)
}

/// A resent PUBLISH with only its topic and packet ID, which are enough to reject it. `None` until both have arrived,
/// and `Some(None)` if the packet ID is invalid.
fn outline(bytes: &[u8], qos: QoS) -> Option<Option<PublishRef<'_>>> {
    let length_bytes = 1 + bytes[1..].iter().position(|byte| byte & 0x80 == 0)?;
    let (topic_bytes, rest) = bytes[1 + length_bytes..].split_first_chunk()?;
    let (topic, rest) = rest.split_at_checked(u16::from_be_bytes(*topic_bytes).into())?;
    let packet_identifier = PacketIdentifier::new(u16::from_be_bytes(*rest.first_chunk()?));
    let topic = std::str::from_utf8(topic).unwrap_or_default();
    Some(packet_identifier.map(|_| PublishRef {
        topic,
        qos,
        dup: true,
        packet_identifier,
        ..PublishRef::default()
    }))
}

impl LiveSession {
    /// Whether this is a persistent session's retransmission. Clients send it first on each new connection, so closing
    /// the connection for it would lock the client out permanently.
    fn is_repeating(&self, packet: &PublishRef<'_>) -> bool {
        packet.dup && self.persistent.is_some()
    }

    fn rejected(&self, version: Version, packet: &PublishRef<'_>) -> RejectedPublish {
        RejectedPublish {
            version,
            qos: packet.qos,
            dup: packet.dup,
            is_persistent: self.persistent.is_some(),
        }
    }

    /// The response to a message that is rejected while its packet is handled.
    pub(super) fn response(
        &self,
        environment: &Environment,
        version: Version,
        packet: &PublishRef<'_>,
        refusal: &MessageRefusal,
    ) -> RefusalResponse {
        refusal.response(
            self.rejected(version, packet),
            || environment.catalog.read(|catalog| catalog.refused_publish(&self.space.id)),
            || {
                environment
                    .quota_disconnects
                    .note_refusal(clock::monotonic(), self.attempt(environment, packet))
            },
        )
    }

    /// Handles an oversized packet at the start of `bytes`. A persistent session's retransmission is rejected using
    /// only its topic and packet ID, and the caller skips the rest. Returns `None` until both fields have arrived.
    #[cold]
    pub(super) fn refuse_unread(
        &mut self,
        environment: &Environment,
        shard: &mut ShardState,
        slot: OutboxSlot,
        bytes: &[u8],
    ) -> Option<Flow> {
        let too_large = Flow::Close(CloseReason::MessageTooLarge);
        let Some(qos) = resent_qos(bytes[0]).filter(|_| self.persistent.is_some()) else {
            return Some(too_large);
        };
        let Some(packet) = outline(bytes, qos)? else { return Some(too_large) };
        let (key, max) = ("limits.payload_bytes_max", environment.settings.payload_bytes_max);
        Some(self.refuse(environment, shard, slot, &packet, MessageRefusal::OverLimit { key, max }))
    }

    /// Rejects a resent message that violates the protocol. Its library would resend it on every connection, so closing
    /// this one, as the standard demands, would lock the client out. `None` if the caller must close the connection.
    #[cold]
    pub(super) fn refuse_resent(
        &mut self,
        environment: &Environment,
        shard: &mut ShardState,
        slot: OutboxSlot,
        packet: &PublishRef<'_>,
        violation: Violation,
    ) -> Option<Flow> {
        let can_answer = self.is_repeating(packet) || packet.dup && version(shard, slot).has_properties();
        can_answer
            .then(|| self.refuse(environment, shard, slot, packet, MessageRefusal::Violation(violation)))
    }

    /// As [`Self::refuse_resent`], for the bytes of a whole packet that cannot be decoded.
    #[cold]
    pub(super) fn refuse_undecodable(
        &mut self,
        environment: &Environment,
        shard: &mut ShardState,
        slot: OutboxSlot,
        bytes: &[u8],
        violation: Violation,
    ) -> Option<Flow> {
        let packet = outline(bytes, resent_qos(bytes[0])?)??;
        self.refuse_resent(environment, shard, slot, &packet, violation)
    }

    /// Rejects a message whose payload or properties exceed their limit. An MQTT 5 connection is closed only if the
    /// packet also exceeds the announced Maximum Packet Size.
    #[cold]
    pub(super) fn refuse_size(
        &mut self,
        environment: &Environment,
        shard: &mut ShardState,
        slot: OutboxSlot,
        packet: &PublishRef<'_>,
    ) -> Flow {
        let settings = &environment.settings;
        let bytes = packet.payload.len() + packet.properties.len() + PUBLISH_OVERHEAD_BYTES_MIN;
        let closes = !version(shard, slot).has_properties() || bytes > announced_packet_bytes(settings);
        if closes && !self.is_repeating(packet) {
            shard.handle().counters.messages_received.add(1);
            return Flow::Close(CloseReason::MessageTooLarge);
        }
        let (key, max) = match packet.payload.len() > settings.payload_bytes_max {
            true => ("limits.payload_bytes_max", settings.payload_bytes_max),
            false => ("limits.properties_bytes_max", settings.properties_bytes_max),
        };
        self.refuse(environment, shard, slot, packet, MessageRefusal::OverLimit { key, max })
    }

    /// Counts and logs a rejected message, and acknowledges it if the connection stays open.
    #[cold]
    pub(super) fn refuse(
        &mut self,
        environment: &Environment,
        shard: &mut ShardState,
        slot: OutboxSlot,
        packet: &PublishRef<'_>,
        refusal: MessageRefusal,
    ) -> Flow {
        shard.note_traced(slot.into(), |notes| notes.rejection = Some(refusal.reason_string(packet.topic)));
        self.note_fault(PublishFault::Refused(refusal.clone()));
        let is_bridge_state = is_bridge_state(packet.topic);
        let response = match is_bridge_state {
            true => RefusalResponse::Drop,
            false => self.response(environment, version(shard, slot), packet, &refusal),
        };
        let stays = matches!(response, RefusalResponse::ReasonCode | RefusalResponse::Drop);
        if stays && !self.is_within_rate(&environment.settings) {
            return self.over_rate(environment, shard, slot, packet.qos);
        }
        shard.handle().counters.messages_received.add(1);
        if !is_bridge_state {
            shard.handle().counters.publishes_refused.add(1);
            self.space.traffic.note_refusal();
            if !stays && refusal == MessageRefusal::NotAllowed {
                return Flow::Close(CloseReason::PublishNotAllowed { topic: packet.topic.into() });
            }
            let (principal, session) = (&self.identity.principal, self.session_lease.id);
            let is_logged = environment.event_log.message_refused(principal, session, packet.topic, &refusal);
            if is_logged && response == RefusalResponse::Drop && refusal == MessageRefusal::NotAllowed {
                environment.event_log.incident(principal, IncidentKind::PublishDropped, packet.topic);
            }
        }
        if !stays {
            return Flow::Close(CloseReason::MessageRefused(Box::new(refusal)));
        }
        self.note(shard, Activity::Other);
        if let Some((packet_identifier, pending)) = packet.packet_identifier.zip(shard.next_pending(slot)) {
            let answer = PublishAnswer::new(packet.qos, packet_identifier, Reason::Success);
            shard.answer_publish(slot, answer, 1, environment.settings.storing_messages_max);
            match is_bridge_state {
                true => shard.settle(pending),
                false => shard.refuse(pending, refusal.reason(), &refusal.reason_string(packet.topic)),
            }
        }
        Flow::Continue
    }

    /// A client exceeds its publish rate: a QoS 0 message is dropped, and a QoS 1 message is handled later, which
    /// delays its PUBACK (U-M11).
    #[cold]
    pub(super) fn over_rate(
        &mut self,
        environment: &Environment,
        shard: &mut ShardState,
        slot: OutboxSlot,
        qos: QoS,
    ) -> Flow {
        if qos != QoS::AtMostOnce {
            shard.slow_down(slot);
            return Flow::Later(PauseReason::Rate);
        }
        shard.handle().counters.messages_received.add(1);
        shard.handle().counters.messages_dropped_over_rate.add(1);
        self.note_fault(PublishFault::OverRate);
        // A report takes locks that all threads share, so a flood gets one a minute.
        let minute = Some((now_ns() / MINUTE_NS) as u16);
        if std::mem::replace(&mut self.rate_reported_in_minute, minute) != minute {
            let is_device = self.identity.principal.device().is_some();
            let limit = if is_device { Refusal::DeviceRateLimit } else { Refusal::BrokerRateLimit };
            environment.event_log.limit_reached(self.session_lease.id, limit);
        }
        Flow::Continue
    }

    fn attempt(&self, environment: &Environment, packet: &PublishRef<'_>) -> PublishAttempt {
        environment.quota_disconnects.attempt(self.identity.principal.id(), &self.client.client_id, packet)
    }

    /// Returns a callback, usable on any thread, that turns the result of storing a message into a [`Control`] for the
    /// connection's shard.
    pub(super) fn when_stored(
        &self,
        environment: &Environment,
        (version, packet): (Version, &PublishRef<'_>),
        route: &Route,
        pending: PendingSlot,
    ) -> impl FnOnce(Result<(), StoreError>) -> Control + use<> {
        let (dispatcher, event_log) =
            (Arc::clone(&environment.dispatcher), Arc::clone(&environment.event_log));
        let disconnects = Arc::clone(&environment.quota_disconnects);
        let traffic = Arc::clone(&self.space.traffic);
        let (principal, session) = (self.identity.principal.clone(), self.session_lease.id);
        let (topic, rejected) = (route.topic.shared(), self.rejected(version, packet));
        // MQTT 5 reports the refusal in the acknowledgement.
        let attempt = (!version.has_properties()).then(|| self.attempt(environment, packet));
        move |result| {
            let Err(error) = result else { return Control::Stored { pending, result: Ok(()) } };
            let Some(refusal) = MessageRefusal::of_store(&error) else {
                return Control::Stored { pending, result: Err(error.to_string()) };
            };
            let response = refusal.response(
                rejected,
                || dispatcher.catalog.read(|catalog| catalog.refused_publish(&principal.space())),
                || attempt.is_some_and(|attempt| disconnects.note_refusal(clock::monotonic(), attempt)),
            );
            // Later messages may have been accepted meanwhile, so it is too late to keep the connection waiting.
            if matches!(response, RefusalResponse::Close | RefusalResponse::Withhold) {
                event_log.publish_over_quota(&principal, session, &topic, &refusal);
                return Control::RefusedAndClosed(pending, CloseReason::NotStored(error.to_string()));
            }
            traffic.note_refusal();
            event_log.message_refused(&principal, session, &topic, &refusal);
            Control::Refused { pending, reason: refusal.reason(), text: refusal.reason_string(&topic) }
        }
    }
}

/// The version of MQTT that a connection speaks.
pub(super) fn version(shard: &mut ShardState, slot: OutboxSlot) -> Version {
    shard.get(slot.into()).map(|outbox| outbox.version()).unwrap_or_default()
}

//! Handles SUBSCRIBE and UNSUBSCRIBE by sending them to the topic space's actor. SUBACK waits until the subscription is
//! in effect on all serving nodes.
//!
//! Reading pauses meanwhile, so that a PUBLISH sent after the SUBSCRIBE sees the new subscription. Messages for the
//! session are held back, so that the SUBACK goes first, then stored messages, then live ones
//! ([`super::retained`]). Packets that arrive together form one request ([`super::pipelined`]).

use std::sync::Arc;

use actix::fut::WrapFuture;
use actix::prelude::{ActorFutureExt, AsyncContext, Context, Handler};
use smol_str::SmolStr;

use super::pipelined::{self, PacketRun};
use super::retained::CatchUp;
use super::session::LiveSession;
use super::{ConnectionActor, Phase};
use crate::actors::address::post::{offer, post};
use crate::actors::address::slot::{LocalSlot, OutboxSlot};
use crate::actors::close::CloseReason;
use crate::actors::environment::Environment;
use crate::actors::message::OutgoingMessage;
use crate::actors::message::route::PacketOptions;
use crate::actors::session::reply::Reply;
use crate::actors::shard::frame::{encode_acknowledged, encode_plain};
use crate::actors::shard::link::BacklogState;
use crate::actors::shard::pause::PauseReason;
use crate::actors::shard::{self, ShardState};
use crate::actors::space_actor::activity::Activity;
use crate::actors::space_actor::messages::{
    FilterRequest, RequestPacket, StoredDelivery, Subscribe, Subscribed, Unsubscribe, Unsubscribed,
};
use crate::clock;
use crate::domain::connection_event::SubscriptionFault;
use crate::mqtt::frame::FrameLimits;
use crate::mqtt::packet::acknowledge::encode_unsuback;
use crate::mqtt::packet::subscribe::encode_suback;
use crate::mqtt::properties::Properties;
use crate::mqtt::qos::{PacketIdentifier, QoS};
use crate::mqtt::reason::Reason;
use crate::mqtt::version::Version;
use crate::observe::traces;

/// A typical subscription takes this many times the size of its filter, in its session and in the index.
const SUBSCRIPTION_COPIES: usize = 32;

impl ConnectionActor {
    /// Handles the run of SUBSCRIBE or UNSUBSCRIBE packets at the start of `bytes`, and returns its size.
    #[cold]
    pub(super) fn change_subscriptions(
        &mut self,
        shard: &mut ShardState,
        bytes: &[u8],
        context: &Context<Self>,
    ) -> usize {
        let Phase::Live(session) = &mut self.phase else { return 0 };
        let framing = (self.link.version.get(), FrameLimits { packet_bytes_max: self.packet_bytes_max });
        session.note(shard, Activity::Subscribe);
        let subscribes = pipelined::subscribes(bytes, framing, session.is_bridge);
        if let size @ 1.. = subscribes.bytes {
            shard.charge(size * SUBSCRIPTION_COPIES);
            let is_pending = session.subscribe(shard, self.slot, subscribes, context);
            if is_pending {
                self.link.pause(PauseReason::Subscriptions);
            }
            return size;
        }
        let unsubscribes = pipelined::unsubscribes(bytes, framing);
        let size = unsubscribes.bytes;
        session.unsubscribe(shard, self.slot, unsubscribes, context);
        self.link.pause(PauseReason::Subscriptions);
        size
    }
}

impl LiveSession {
    /// Returns whether the space actor has taken the request.
    fn subscribe(
        &mut self,
        shard: &mut ShardState,
        slot: OutboxSlot,
        run: PacketRun<FilterRequest>,
        context: &Context<ConnectionActor>,
    ) -> bool {
        let begun = self.catch_up.is_none().then(|| Box::new(CatchUp::new(self)));
        let message = Subscribe {
            session_lease: Arc::clone(&self.session_lease),
            span: traces::subscribe(run.filters.len()),
            packets: run.packets,
            requests: run.filters,
            delivered_through: shard.feeds().delivered_through(slot.into()),
            at: clock::monotonic(),
            reply: Reply::new(context.address().recipient(), shard.shards(), slot),
        };
        let Err((_, message)) = offer(&self.space_actor, message) else {
            self.catch_up = self.catch_up.take().or(begun);
            shard.hold(slot.into());
            return true;
        };
        // The actor is overloaded: refuse, and the client may ask again.
        message.reply.release();
        for RequestPacket { identifier, filters } in message.packets {
            send_suback(shard, slot, identifier, filters.map(|_| Reason::ImplementationSpecificError));
        }
        false
    }

    fn unsubscribe(
        &mut self,
        shard: &ShardState,
        slot: OutboxSlot,
        run: PacketRun<SmolStr>,
        context: &Context<ConnectionActor>,
    ) {
        if let Some(catch_up) = &mut self.catch_up {
            run.filters.iter().for_each(|filter| catch_up.unsubscribe(filter));
        }
        let message = Unsubscribe {
            session_lease: Arc::clone(&self.session_lease),
            packets: run.packets,
            filters: run.filters,
            reply: Reply::new(context.address().recipient(), shard.shards(), slot),
        };
        // UNSUBACK cannot refuse (MQTT-3.10.4-4), so the session is closed if the request fails: dropping the reply
        // does that.
        let _ = post(&self.space_actor, message);
    }

    /// Sends the SUBACKs and the first stored messages, once the space actor has responded.
    fn subscribed(
        &mut self,
        shard: &mut ShardState,
        environment: &Environment,
        slot: OutboxSlot,
        message: &Subscribed,
    ) {
        for (number, packet) in message.packets.iter().enumerate() {
            // Held messages may belong to the later packets, and a crowded outbox would send them before their SUBACKs.
            if number > 0 && shard.held(slot.into()).next().is_none() {
                self.send_retained(environment, shard, slot.into());
            }
            environment.subscribe_times.record(message.at.elapsed());
            let requests = &message.requests[packet.filters.clone()];
            let decisions = &message.decisions[packet.filters.clone()];
            self.log_refusals(shard, environment, slot, requests, decisions);
            send_suback(shard, slot, packet.identifier, decisions.iter().map(reason_of));
            let listed = message.stored.get(number).map_or(Some(&[][..]), Option::as_deref);
            let pacing =
                message.pacing.filter(|_| !listed.is_some_and(|it| shard.has_room_for_list(slot, it)));
            let stored = listed.filter(|_| pacing.is_none()).unwrap_or_default();
            // All filters of a SUBSCRIBE have the same subscription identifier.
            let identifier = requests.first().and_then(|asked| asked.options.identifier);
            let left_out =
                shard.ahead_of_held(slot.into(), |shard| shard.send_stored(slot, stored, identifier));
            if message.bypasses_queue && !stored.is_empty() {
                let filters = requests.iter().map(|asked| asked.filter.clone());
                shard.feeds().note_bypassed(slot.into(), filters, message.position, left_out == 0);
            } else if left_out > 0 {
                shard.handle().counters.stored_messages_left_out.add(left_out as u64);
                environment.event_log.stored_messages_left_out(&self.identity, left_out);
            }
            if let Some(catch_up) = &mut self.catch_up {
                catch_up.note_sent(stored);
            }
            let asked = requests.iter().zip(decisions);
            self.begin_retained(environment, shard, slot, asked, (message.position, pacing));
        }
    }

    fn log_refusals(
        &self,
        shard: &ShardState,
        environment: &Environment,
        slot: OutboxSlot,
        requests: &[FilterRequest],
        decisions: &[Result<QoS, SubscriptionFault>],
    ) {
        for &fault in SubscriptionFault::ALL {
            let decided = requests.iter().zip(decisions);
            let refused = decided.filter(|(_, decision)| **decision == Err(fault));
            let filters: Vec<&str> = refused.map(|(asked, _)| asked.filter.as_str()).collect();
            if !filters.is_empty() {
                shard.handle().counters.filters_refused.add(filters.len() as u64);
                let connection = slot.session(environment.own_node.get().unwrap_or_default());
                environment.event_log.subscriptions_refused(&self.identity, connection, fault, &filters);
            }
        }
    }
}

fn reason_of(decision: &Result<QoS, SubscriptionFault>) -> Reason {
    match decision {
        Ok(QoS::AtMostOnce) => Reason::Success,
        Ok(QoS::AtLeastOnce) => Reason::GrantedQos1,
        Ok(QoS::ExactlyOnce) => Reason::GrantedQos2,
        Err(SubscriptionFault::NotAllowed | SubscriptionFault::UnknownDevice) => Reason::NotAuthorized,
        Err(SubscriptionFault::Malformed) => Reason::TopicFilterInvalid,
        Err(SubscriptionFault::Limit | SubscriptionFault::GroupFull) => Reason::QuotaExceeded,
        Err(SubscriptionFault::SharedUnsupported) => Reason::SharedSubscriptionsNotSupported,
        Err(SubscriptionFault::Unavailable) => Reason::UnspecifiedError,
    }
}

impl Handler<Subscribed> for ConnectionActor {
    type Result = ();

    fn handle(&mut self, message: Subscribed, context: &mut Context<Self>) {
        let Some(turn) = shard::current().borrow_mut().await_suback_turn() else {
            return self.finish_subscribe(&message);
        };
        // `wait` suspends the mailbox, so no later message overtakes this one.
        context.wait(turn.into_actor(self).map(move |_turn, actor, _| actor.finish_subscribe(&message)));
    }
}

impl ConnectionActor {
    fn finish_subscribe(&mut self, message: &Subscribed) {
        if let Phase::Live(session) = &mut self.phase {
            session.subscribed(&mut shard::current().borrow_mut(), &self.environment, self.slot, message);
            self.link.backlog.set(BacklogState::Due);
            self.link.resume(PauseReason::Subscriptions);
        }
    }
}

fn send_suback(
    shard: &mut ShardState,
    slot: OutboxSlot,
    packet_identifier: PacketIdentifier,
    reasons: impl IntoIterator<Item = Reason>,
) {
    send_answer(shard, slot, |out, version| encode_suback(out, version, packet_identifier, reasons));
}

/// Sends a SUBACK or UNSUBACK. With many filters it can exceed the client's Maximum Packet Size, and the connection is
/// then closed instead (MQTT5-3.1.2-24).
fn send_answer(shard: &mut ShardState, slot: OutboxSlot, encode: impl FnOnce(&mut Vec<u8>, Version)) {
    let Some(outbox) = shard.get(slot.into()) else { return };
    let (version, takes, link) = (outbox.version(), outbox.packet_bytes_max as usize, outbox.link.clone());
    let mut answer = Vec::new();
    encode(&mut answer, version);
    if answer.len() <= takes {
        shard.send_control(slot, |out| out.extend_from_slice(&answer));
    } else if let Some(link) = link {
        link.request_close(CloseReason::AnswerTooLarge);
    }
}

/// Sends the UNSUBACKs, once the space actor has responded.
pub(super) fn unsubscribed(shard: &mut ShardState, slot: OutboxSlot, message: &Unsubscribed) {
    for packet in &message.packets {
        let reasons = message.existed[packet.filters.clone()].iter().map(|existed| match existed {
            true => Reason::Success,
            false => Reason::NoSubscriptionExisted,
        });
        send_answer(shard, slot, |out, version| encode_unsuback(out, version, packet.identifier, reasons));
    }
}

impl ShardState {
    /// Whether [`Self::send_stored`] would send all of these messages.
    fn has_room_for_list(&mut self, slot: OutboxSlot, stored: &[StoredDelivery]) -> bool {
        let bytes = stored.iter().map(StoredDelivery::bytes).sum();
        stored.is_empty() || self.has_room_for_all(slot.into(), stored.len(), bytes)
    }

    /// Sends stored messages, and returns how many were skipped because the session's queue is full. Closing the
    /// session instead would only make the client resubscribe forever.
    pub(super) fn send_stored(
        &mut self,
        slot: OutboxSlot,
        stored: &[StoredDelivery],
        identifier: Option<u32>,
    ) -> usize {
        let mut left_out = 0;
        let target = LocalSlot::from(slot);
        let Some(outbox) = self.get(target) else { return 0 };
        let (options, is_persistent) =
            (PacketOptions::new(outbox.version(), identifier), outbox.feed.is_some());
        let mut scratch = std::mem::take(&mut self.scratch);
        for message in stored {
            let StoredDelivery { name, payload, properties, qos, retain } = message;
            let message = OutgoingMessage::new(payload, Properties::from_checked(properties), *qos);
            if *qos == QoS::AtMostOnce {
                let shared = encode_plain(&mut scratch, name, &message, &options, *retain);
                self.deliver_plain(target, &scratch, &shared);
            } else {
                let frame = encode_acknowledged(&mut scratch, name, &message, &options, *retain);
                let mut frame = frame.with_qos(*qos);
                // An update comes through the session's queue and is not redelivered, so the old value would come last.
                frame.is_sent_once = is_persistent;
                if self.has_room_for_stored(target, frame.bytes()) {
                    self.deliver_acknowledged(target, &frame);
                } else {
                    left_out += 1;
                }
            }
        }
        self.scratch = scratch;
        left_out
    }
}

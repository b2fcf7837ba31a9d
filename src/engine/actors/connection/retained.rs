//! Retained messages for new subscriptions: after the SUBACK, as fast as the client takes them.

use super::ConnectionActor;
use super::Phase;
use super::session::LiveSession;
use crate::actors::address::slot::{LocalSlot, OutboxSlot};
use crate::actors::environment::Environment;
use crate::actors::message::OutgoingMessage;
use crate::actors::message::route::PacketOptions;
use crate::actors::shard::delivery::Room;
use crate::actors::shard::frame::{encode_acknowledged, encode_plain};
use crate::actors::shard::link::RetainedTurn;
use crate::actors::shard::{self, ShardState, flusher};
use crate::actors::space_actor::messages::Subscribed;
use crate::domain::catalog::{DueMessage, RetainedReader};
use crate::domain::subscription::SubscriptionOptions;
use crate::mqtt::packet::subscribe::RetainHandling;
use crate::mqtt::properties::Properties;
use crate::mqtt::qos::QoS;

/// Maximum number of topics checked in one go before the thread's other connections get their turn.
const LOOKS_MAX: usize = 256;

impl ConnectionActor {
    /// Sends the next retained messages.
    pub(super) fn send_retained(&mut self) {
        let Phase::Live(session) = &mut self.phase else { return self.link.retained.set(RetainedTurn::Over) };
        let shard = shard::current();
        let turn = session.send_retained(&self.environment, &mut shard.borrow_mut(), self.slot);
        self.link.retained.set(turn);
    }
}

impl LiveSession {
    /// Notes what was subscribed. Returns whether there may be retained messages to send.
    pub(super) fn begin_retained(&mut self, environment: &Environment, message: &Subscribed) -> bool {
        let asked = message.requests.iter().zip(&message.decisions);
        let granted = asked.filter_map(|(asked, decision)| {
            let is_wanted = asked.retain_handling != RetainHandling::DoNotSend;
            let options = SubscriptionOptions { qos: (*decision).ok()?, ..asked.options };
            (is_wanted && !asked.filter.starts_with('$')).then_some((&asked.filter, options))
        });
        let mut granted = granted.peekable();
        if granted.peek().is_some() && environment.catalog.read(|it| it.may_have_retained(&self.space.id)) {
            let catalog = environment.catalog.view();
            for (filter, options) in granted {
                self.retained.add(&catalog, &self.identity.principal, filter, options, message.position);
            }
        }
        !self.retained.is_empty()
    }

    fn send_retained(
        &mut self,
        environment: &Environment,
        shard: &mut ShardState,
        slot: OutboxSlot,
    ) -> RetainedTurn {
        // After this the connection has received everything applied before the subscription, and the state below has
        // all of it. Live messages from now on are newer than the subscription, so they are left out here.
        flusher::take_in(shard);
        let catalog = environment.catalog.view();
        let reader = &self.identity.principal;
        for _ in 0..LOOKS_MAX {
            if self.retained.is_empty() {
                // Emptied trees keep their roots, which are as large as all the rest of an idle connection.
                self.retained = RetainedReader::default();
                return RetainedTurn::Over;
            }
            if let Some(due) = self.retained.look(&catalog, reader, shard.time()) {
                match shard.send_retained(slot.into(), &due) {
                    Room::Now => {}
                    Room::Later => return RetainedTurn::Waits,
                    Room::Never => {
                        shard.handle().counters.stored_messages_left_out.add(1);
                        environment.event_log.stored_messages_left_out(&self.identity, 1);
                    }
                }
            }
            self.retained.advance(&catalog, reader);
        }
        RetainedTurn::Due
    }
}

impl ShardState {
    /// Sends a retained message if there is room for it.
    fn send_retained(&mut self, target: LocalSlot, due: &DueMessage<'_>) -> Room {
        let DueMessage { message: stored, properties, qos, identifiers } = due;
        let bytes = stored.topic.len() + properties.len() + stored.payload.len();
        let room = self.room_for_retained(target, *qos, bytes);
        if room != Room::Now {
            return room;
        }
        let Some(version) = self.get(target).map(|outbox| outbox.version()) else { return Room::Never };
        let options = PacketOptions::new(version, identifiers.iter().copied());
        let message = OutgoingMessage::new(&stored.payload, Properties::from_checked(properties), *qos);
        let mut scratch = std::mem::take(&mut self.scratch);
        if *qos == QoS::AtMostOnce {
            let shared = encode_plain(&mut scratch, &stored.topic, &message, &options, true);
            self.deliver_plain(target, &scratch, &shared);
        } else {
            let frame = encode_acknowledged(&mut scratch, &stored.topic, &message, &options, true);
            self.deliver_acknowledged(target, &frame.with_qos(*qos));
        }
        self.scratch = scratch;
        room
    }
}

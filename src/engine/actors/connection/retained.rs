//! Sends retained messages after a SUBACK, at the client's pace, and then the live messages that were held back.
//!
//! If live messages are about to fill the queue meanwhile, they go first, and the retained messages of their topics are
//! skipped. Closing the session instead would make a client with many topics start over forever.

use std::sync::Arc;

use rookery_thresholds::Threshold;

use super::ConnectionActor;
use super::Phase;
use super::session::LiveSession;
use crate::actors::address::slot::{LocalSlot, OutboxSlot};
use crate::actors::environment::Environment;
use crate::actors::message::OutgoingMessage;
use crate::actors::message::route::PacketOptions;
use crate::actors::shard::delivery::Room;
use crate::actors::shard::frame::{encode_acknowledged, encode_plain};
use crate::actors::shard::held::HeldMessage;
use crate::actors::shard::link::BacklogState;
use crate::actors::shard::{self, ShardState, flusher};
use crate::actors::space_actor::messages::{FilterRequest, StoredDelivery};
use crate::domain::catalog::{Catalog, DueMessage, LogPosition, RetainedReader, StoredMessage};
use crate::domain::connection_event::SubscriptionFault;

use crate::domain::principal::SpaceId;
use crate::domain::subscription::SubscriptionOptions;
use crate::mqtt::packet::subscribe::RetainHandling;
use crate::mqtt::properties::Properties;
use crate::mqtt::qos::QoS;

/// Maximum number of topics checked in one go before the thread's other connections get their turn.
const TOPICS_PER_TURN_MAX: Threshold = Threshold::new(256, 2);

/// The state of a session between a SUBSCRIBE and its last stored message. Live messages are held back meanwhile.
#[derive(Debug)]
pub struct CatchUp {
    reader: RetainedReader,
    /// A lower bound for the Raft index of any held message.
    held_from_index: u64,
    /// Whether a stored message was sent with QoS 1 or 2, which live ones could still overtake.
    has_used_window: bool,
}

impl CatchUp {
    /// Must be called before the SUBSCRIBE is proposed.
    pub(super) fn new(environment: &Environment, shard: &mut ShardState, session: &LiveSession) -> Self {
        let held_from_index = environment.catalog.read(Catalog::applied_index);
        flusher::drain_inbox(shard);
        let reader = RetainedReader::new(session.identity.credential.labels().clone());
        Self {
            reader: reader.with_client_id(session.client_id_value()),
            held_from_index,
            has_used_window: false,
        }
    }

    /// Records the stored messages that were sent with a SUBACK.
    pub(super) fn note_sent(&mut self, stored: &[StoredDelivery]) {
        self.has_used_window |= stored.iter().any(|stored| stored.qos != QoS::AtMostOnce);
    }

    /// Stops sending retained messages for a filter.
    pub(super) fn unsubscribe(&mut self, filter: &str) {
        self.reader.remove(filter);
    }

    /// Skips retained messages that an earlier subscription has already put among the held live messages. Older values
    /// may be held too, and would otherwise arrive after the newer retained one.
    fn skip_held(&mut self, shard: &mut ShardState, target: LocalSlot, catalog: &Catalog, space: &SpaceId) {
        for (held, stored) in held_and_stored(shard, target, catalog, space) {
            if stored.index >= self.held_from_index && held.ends_with(&stored.payload) {
                self.reader.skip(&stored);
            }
        }
    }

    /// Lets the messages that are held now go first, and skips the retained messages of their topics.
    fn give_way(&mut self, shard: &mut ShardState, target: LocalSlot, catalog: &Catalog, space: &SpaceId) {
        held_and_stored(shard, target, catalog, space).for_each(|(_, stored)| self.reader.skip(&stored));
        shard.release(target);
        shard.hold(target);
    }
}

/// Pairs each held message with the retained message of its topic, if there is one.
fn held_and_stored<'a>(
    shard: &'a mut ShardState,
    target: LocalSlot,
    catalog: &'a Catalog,
    space: &'a SpaceId,
) -> impl Iterator<Item = (&'a HeldMessage, Arc<StoredMessage>)> {
    shard.held(target).filter_map(|held| Some((held, catalog.stored_message(space, held.topic()?)?)))
}

impl ConnectionActor {
    /// Continues sending, in this order: retained messages, held live messages, device commands, the session's queue.
    pub(super) fn send_backlog(&mut self) {
        let Phase::Live(session) = &mut self.phase else { return self.link.backlog.set(BacklogState::Over) };
        let shard = shard::current();
        let (shard, target) = (&mut shard.borrow_mut(), self.slot.into());
        let mut turn = session.continue_catch_up(&self.environment, shard, target);
        if turn == BacklogState::Over {
            turn = shard.send_commands(target);
            if session.persistent.is_some() {
                turn = Some(session.send_queued(&self.environment, shard, target))
                    .filter(|it| *it != BacklogState::Over)
                    .unwrap_or(turn);
                shard.feeds().note_backlog_started(target);
            }
        }
        self.link.backlog.set(turn);
    }
}

impl LiveSession {
    /// Starts reading the retained messages for the filters that were granted at `position`.
    pub(super) fn begin_retained<'a>(
        &mut self,
        environment: &Environment,
        shard: &mut ShardState,
        slot: OutboxSlot,
        asked: impl Iterator<Item = (&'a FilterRequest, &'a Result<QoS, SubscriptionFault>)>,
        position: LogPosition,
    ) {
        let Some(catch_up) = &mut self.catch_up else { return };
        let is_persistent = self.persistent.is_some();
        let granted = asked.filter_map(|(asked, decision)| {
            let is_wanted = asked.retain_handling != RetainHandling::DoNotSend;
            let options = SubscriptionOptions { qos: (*decision).ok()?, ..asked.options };
            // A persistent QoS 1 or 2 subscription gets its retained messages through the session's queue.
            let is_queued = is_persistent && options.qos != QoS::AtMostOnce;
            (is_wanted && !is_queued && !asked.filter.starts_with('$')).then_some((&asked.filter, options))
        });
        let mut granted = granted.peekable();
        if granted.peek().is_none() || !environment.catalog.read(|it| it.may_have_retained(&self.space.id)) {
            return;
        }
        // After this the connection has received everything applied before the subscription.
        flusher::drain_inbox(shard);
        let catalog = environment.catalog.view();
        for (filter, options) in granted {
            catch_up.reader.add(&catalog, &self.identity.principal, filter, options, position);
        }
        catch_up.skip_held(shard, slot.into(), &catalog, &self.space.id);
    }

    fn continue_catch_up(
        &mut self,
        environment: &Environment,
        shard: &mut ShardState,
        target: LocalSlot,
    ) -> BacklogState {
        if let Some(turn) = self.send_retained(environment, shard, target) {
            return turn;
        }
        let has_used_window = self.catch_up.as_ref().is_some_and(|catch_up| catch_up.has_used_window);
        // If the queue is nearly full, do not wait for PUBREC, even though the client's library may then reorder
        // messages.
        let is_crowded = shard.is_crowded(target, QoS::AtMostOnce, 0);
        if has_used_window && (shard.has_waiting(target) || !is_crowded && shard.awaits_receipt(target)) {
            return BacklogState::Waits;
        }
        self.catch_up = None;
        shard.release(target);
        BacklogState::Over
    }

    /// Sends the next retained messages. Returns `None` once all are sent.
    pub(super) fn send_retained(
        &mut self,
        environment: &Environment,
        shard: &mut ShardState,
        target: LocalSlot,
    ) -> Option<BacklogState> {
        let catch_up = self.catch_up.as_mut().filter(|catch_up| !catch_up.reader.is_empty())?;
        let catalog = environment.catalog.view();
        let principal = &self.identity.principal;
        let mut checked = 0;
        while checked < TOPICS_PER_TURN_MAX.get() {
            checked += 1;
            if catch_up.reader.is_empty() {
                return None;
            }
            if let Some(due) = catch_up.reader.look(&catalog, principal, shard.time()) {
                let bytes = due.message.topic.len() + due.properties.len() + due.message.payload.len();
                if shard.is_crowded(target, due.qos, bytes) && catch_up.reader.may_be_overtaken() {
                    if shard.has_waiting(target) {
                        return Some(BacklogState::Waits);
                    }
                    catch_up.give_way(shard, target, &catalog, &self.space.id);
                    continue;
                }
                match shard.room_for_retained(target, due.qos, bytes) {
                    Room::Now => {
                        shard.ahead_of_held(target, |shard| {
                            shard.with_configured_limits(|shard| shard.deliver_retained(target, &due));
                        });
                        catch_up.has_used_window |= due.qos != QoS::AtMostOnce;
                    }
                    Room::Later => return Some(BacklogState::Waits),
                    Room::Never => {
                        shard.handle().counters.stored_messages_left_out.add(1);
                        environment.event_log.stored_messages_left_out(&self.identity, 1);
                    }
                }
            }
            checked += catch_up.reader.advance(&catalog, principal);
        }
        Some(BacklogState::Due)
    }
}

impl ShardState {
    fn deliver_retained(&mut self, target: LocalSlot, due: &DueMessage) {
        let DueMessage { message: stored, properties, qos, identifiers } = due;
        let Some(version) = self.get(target).map(|outbox| outbox.version()) else { return };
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
    }
}

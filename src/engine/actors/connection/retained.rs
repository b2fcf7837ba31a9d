//! Sends retained messages after a SUBACK, at the client's pace, and then the live messages that were held back.
//! States, configs and monitoring messages take the same path if they are too many to send with the SUBACK.
//!
//! If live messages are about to fill the queue meanwhile, they go first, and the retained messages of their topics are
//! skipped. Closing the session instead would make a client with many topics start over forever.

use std::collections::BTreeSet;
use std::num::NonZeroU64;
use std::sync::Arc;

use rookery_thresholds::Threshold;
use tokio::sync::oneshot::{self, error::TryRecvError};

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
use crate::actors::shard::pause::PauseReason;
use crate::actors::shard::{self, Control, ShardState};
use crate::actors::space::Space;
use crate::actors::space_actor::messages::{FilterRequest, StoredDelivery};
use crate::domain::catalog::{
    BackfillSettings, Catalog, DueDevice, DueMessage, LogPosition, MonitoringReader, RetainedReader,
    StoredMessage,
};
use crate::domain::connection_event::SubscriptionFault;
use crate::domain::principal::{Principal, SpaceId};
use crate::domain::subscription::SubscriptionOptions;
use crate::domain::timestamp::Timestamp;
use crate::mqtt::packet::subscribe::RetainHandling;
use crate::mqtt::properties::Properties;
use crate::mqtt::qos::QoS;

/// Maximum number of topics checked in one go before the thread's other connections get their turn.
const TOPICS_PER_TURN_MAX: Threshold = Threshold::new(256, 2);

/// The state of a session between a SUBSCRIBE and its last stored message. Live messages are held back meanwhile.
#[derive(Debug)]
pub struct CatchUp {
    reader: RetainedReader,
    /// Read after the retained messages.
    monitoring: MonitoringReader,
    /// A lower bound for the Raft index of any held message.
    held_from_index: u64,
    /// Whether a stored message was sent with QoS 1 or 2, which live ones could still overtake.
    has_used_window: bool,
    /// Completes when the live messages from before the latest subscription are among the held ones.
    marker: Option<oneshot::Receiver<()>>,
}

impl CatchUp {
    /// Must be called after [`LiveSession::awaits_inbox`], and before the SUBSCRIBE is proposed.
    pub(super) fn new(session: &mut LiveSession) -> Self {
        let held_from_index = session.subscribe_index.take().map_or(0, NonZeroU64::get);
        let labels = session.identity.credential.labels();
        Self {
            reader: RetainedReader::new(labels.clone()).with_client_id(session.client_id_value()),
            monitoring: MonitoringReader::new(labels.clone(), session.client_id_value()),
            held_from_index,
            has_used_window: false,
            marker: None,
        }
    }

    /// Records the stored messages that were sent with a SUBACK.
    pub(super) fn note_sent(&mut self, stored: &[StoredDelivery]) {
        self.has_used_window |= stored.iter().any(|stored| stored.qos != QoS::AtMostOnce);
    }

    /// Stops sending retained messages for a filter.
    pub(super) fn unsubscribe(&mut self, filter: &str) {
        self.reader.remove(filter);
        self.monitoring.remove(filter);
    }

    fn is_read(&self) -> bool {
        self.reader.is_empty() && self.monitoring.is_empty()
    }

    /// Peeks at the next message and its subscription identifiers. Returns `None` if it must be skipped.
    fn look(
        &self,
        catalog: &Catalog,
        space: &Space,
        principal: &Principal,
        now: Timestamp,
    ) -> Option<(StoredDelivery, BTreeSet<u32>)> {
        if !self.reader.is_empty() {
            let DueMessage { message, name, retain, properties, qos, identifiers } =
                self.reader.look(catalog, principal, now)?;
            let payload = message.payload.clone();
            return Some((StoredDelivery { name, payload, properties, qos, retain }, identifiers));
        }
        let DueDevice { device: id, name, identifier } = self.monitoring.look(catalog, principal)?;
        let (device, mut record) =
            (catalog.device(id.as_str())?, catalog.monitoring(&id).unwrap_or_default());
        let presence = catalog.type_of(principal).is_application().then(|| catalog.presence(device));
        space.presence.merge_into(&id, &mut record);
        let json = record.to_json_with(&device.registry_id, &id, presence);
        Some((StoredDelivery::monitoring(name, json), identifier.into_iter().collect()))
    }

    /// Advances past the next message. Returns the cost of the search, as a number of messages.
    fn advance(&mut self, catalog: &Catalog, principal: &Principal) -> usize {
        if self.reader.is_empty() {
            self.monitoring.advance(catalog, principal);
            return 0;
        }
        self.reader.advance(catalog, principal)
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

    /// Whether live messages that are older than the retained ones may still be in the inbox.
    fn awaits_marker(
        &mut self,
        shard: &mut ShardState,
        target: LocalSlot,
        catalog: &Catalog,
        space: &SpaceId,
    ) -> bool {
        let Some(marker) = &mut self.marker else { return false };
        if marker.try_recv() != Err(TryRecvError::Empty) {
            self.marker = None;
            self.skip_held(shard, target, catalog, space);
            return false;
        }
        if shard.is_crowded(target, QoS::AtMostOnce, 0)
            && self.reader.may_be_overtaken()
            && !shard.has_waiting(target)
        {
            self.give_way(shard, target, catalog, space);
        }
        true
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
    /// Whether a SUBSCRIBE must pause for [`PauseReason::Inbox`]. Messages of earlier subscriptions would otherwise be
    /// held back, and follow newer stored ones. A SUBSCRIBE waits only once, however many messages arrive meanwhile.
    #[cold]
    pub(super) fn awaits_inbox(
        &mut self,
        environment: &Environment,
        shard: &mut ShardState,
        slot: OutboxSlot,
    ) -> bool {
        if self.catch_up.is_some() || self.subscribe_index.is_some() {
            return false;
        }
        self.subscribe_index = NonZeroU64::new(environment.catalog.read(Catalog::applied_index));
        let waits = shard.may_owe(slot.into());
        if waits {
            shard.handle().control(Control::Resume(slot.into(), PauseReason::Inbox));
        }
        waits
    }

    /// Starts reading the retained messages for the filters that were granted at `position`. With `pacing`, their
    /// states, configs and monitoring messages are read too.
    pub(super) fn begin_retained<'a>(
        &mut self,
        environment: &Environment,
        shard: &mut ShardState,
        slot: OutboxSlot,
        asked: impl Iterator<Item = (&'a FilterRequest, &'a Result<QoS, SubscriptionFault>)>,
        (position, pacing): (LogPosition, Option<BackfillSettings>),
    ) {
        let Some(catch_up) = &mut self.catch_up else { return };
        let is_persistent = self.persistent.is_some();
        let granted = asked.filter_map(|(asked, decision)| {
            let is_wanted = asked.retain_handling != RetainHandling::DoNotSend;
            let options = SubscriptionOptions { qos: (*decision).ok()?, ..asked.options };
            // A persistent QoS 1 or 2 subscription gets its retained messages through the session's queue.
            let is_queued = is_persistent && options.qos != QoS::AtMostOnce;
            let may_match = pacing.is_some() || !is_queued && !asked.filter.starts_with('$');
            (is_wanted && may_match).then_some((&asked.filter, options, is_queued))
        });
        let mut granted = granted.peekable();
        if granted.peek().is_none()
            || pacing.is_none() && !environment.catalog.read(|it| it.may_have_retained(&self.space.id))
        {
            return;
        }
        if shard.may_owe(slot.into()) {
            let (reached, marker) = oneshot::channel();
            shard.handle().control(Control::Marker(slot.into(), reached));
            catch_up.marker = Some(marker);
        }
        let catalog = environment.catalog.view();
        let principal = &self.identity.principal;
        for (filter, options, is_queued) in granted {
            let Some(settings) = pacing else {
                catch_up.reader.add(&catalog, principal, filter, options, position);
                continue;
            };
            catch_up.monitoring.add(&catalog, principal, filter, options.identifier, settings.topics);
            if !is_queued {
                catch_up.reader.add_with_permanent(
                    &catalog,
                    principal,
                    filter,
                    (options, position),
                    settings,
                );
            }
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
        let catch_up = self.catch_up.as_mut().filter(|catch_up| !catch_up.is_read())?;
        if !catch_up.monitoring.is_empty() {
            // The catalog lacks the last seconds of activity. The subscriber gets those once they are stored.
            self.space.repeat_monitoring();
        }
        let catalog = environment.catalog.view();
        if catch_up.awaits_marker(shard, target, &catalog, &self.space.id) {
            return Some(BacklogState::Waits);
        }
        let principal = &self.identity.principal;
        let mut checked = 0;
        while checked < TOPICS_PER_TURN_MAX.get() {
            checked += 1;
            if catch_up.is_read() {
                return None;
            }
            if let Some((due, identifiers)) = catch_up.look(&catalog, &self.space, principal, shard.time()) {
                let bytes = due.name.len() + due.properties.len() + due.payload.len();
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
                            shard.deliver_retained(target, &due, &identifiers);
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
            checked += catch_up.advance(&catalog, principal);
        }
        Some(BacklogState::Due)
    }
}

impl ShardState {
    fn deliver_retained(&mut self, target: LocalSlot, due: &StoredDelivery, identifiers: &BTreeSet<u32>) {
        let StoredDelivery { name, payload, properties, qos, retain } = due;
        let Some(version) = self.get(target).map(|outbox| outbox.version()) else { return };
        let options = PacketOptions::new(version, identifiers.iter().copied());
        let message = OutgoingMessage::new(payload, Properties::from_checked(properties), *qos);
        let mut scratch = std::mem::take(&mut self.scratch);
        if *qos == QoS::AtMostOnce {
            let shared = encode_plain(&mut scratch, name, &message, &options, *retain);
            self.deliver_plain(target, &scratch, &shared);
        } else {
            let frame = encode_acknowledged(&mut scratch, name, &message, &options, *retain);
            self.deliver_acknowledged(target, &frame.with_qos(*qos));
        }
        self.scratch = scratch;
    }
}

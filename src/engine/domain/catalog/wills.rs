//! Wills: the catalog keeps them, so that they are published once, also when the node of their connection is lost.
//!
//! A will waits for the end of its connection as its node reports it, even if the log has ended that connection before:
//! the node reports when the client's last messages are out, and the will must follow them.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};

use super::admission::admitted;
use super::command::{LogPosition, SetPermanent};
use super::event::Event;
use super::spool::{SPOOL_BYTES_MAX, SpoolItem};
use super::state::Catalog;
use crate::domain::address::CanonicalTopic;
use crate::domain::credential::CredentialReference;
use crate::domain::principal::Principal;
use crate::domain::resolve;
use crate::domain::session::{ClientName, Session, SessionId, Will};
use crate::domain::timestamp::Timestamp;
use crate::mqtt::qos::QoS;

/// Names a will: its connection, and the epoch of that. A delayed will may outlast the process of its node.
pub type WillKey = (SessionId, u64);

/// A will that is neither published nor withdrawn yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PendingWill {
    /// Its connection.
    pub key: WillKey,
    /// Who publishes it.
    pub principal: Principal,
    /// The client identifier of the connection; may be empty.
    pub client_id: smol_str::SmolStr,
    /// What the connection logged in with.
    pub credential: CredentialReference,
    /// The persistent session of the connection. The delay counts only while that lasts.
    pub session: Option<SessionId>,
    /// The message.
    pub will: Will,
    /// What it waits for.
    pub stage: WillStage,
}

/// What a will waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WillStage {
    /// The end of its connection.
    Connected,
    /// A command that has a time, from which its delay counts.
    Ended,
    /// This time.
    Delayed(Timestamp),
}

/// What became of a will.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WillFate {
    /// Its client disconnected, came back, or lost its access.
    Withdrawn,
    /// Its topic is not allowed.
    Refused,
    /// It is to be delivered now.
    Published {
        /// Its canonical topic.
        topic: CanonicalTopic,
        /// Whether it is a retained message of a free topic.
        retain: bool,
        /// Whether it is stored as the message of its topic.
        is_stored: bool,
        /// Whether queues miss it, because the spool is full.
        misses_queues: bool,
    },
}

impl PendingWill {
    /// Whose it is.
    pub fn client(&self) -> ClientName {
        ClientName::new(&self.principal, &self.client_id)
    }

    fn due_at(&self) -> Option<Timestamp> {
        match self.stage {
            WillStage::Connected => None,
            WillStage::Ended => Some(Timestamp::default()),
            WillStage::Delayed(until) => Some(until),
        }
    }
}

/// All pending wills.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct WillTable {
    table: OrdMap<WillKey, Arc<PendingWill>>,
    /// Those with a client identifier.
    by_client: OrdSet<(ClientName, WillKey)>,
    due: OrdSet<(Timestamp, WillKey)>,
    /// See [`Catalog::last_will_index`].
    pub(super) last_index: u64,
}

impl WillTable {
    pub(super) fn iter(&self) -> impl Iterator<Item = &Arc<PendingWill>> {
        self.table.values()
    }

    pub(super) fn first_due(&self) -> Option<(Timestamp, WillKey)> {
        self.due.get_min().copied()
    }

    pub(super) fn insert(&mut self, will: Arc<PendingWill>) {
        self.remove(will.key);
        if !will.client_id.is_empty() {
            self.by_client.insert((will.client(), will.key));
        }
        if let Some(at) = will.due_at() {
            self.due.insert((at, will.key));
        }
        self.table.insert(will.key, will);
    }

    fn remove(&mut self, key: WillKey) -> Option<Arc<PendingWill>> {
        // Most connections have none, and removing from a shared map copies a part of it.
        let will = Arc::clone(self.table.get(&key)?);
        self.table.remove(&key);
        self.by_client.remove(&(will.client(), key));
        if let Some(at) = will.due_at() {
            self.due.remove(&(at, key));
        }
        Some(will)
    }

    fn set_stage(&mut self, will: &PendingWill, stage: WillStage) {
        self.insert(Arc::new(PendingWill { stage, ..will.clone() }));
    }

    fn of_client(&self, client: &ClientName) -> Vec<Arc<PendingWill>> {
        let later = self.by_client.range((client.clone(), (SessionId::first_of(0), 0))..);
        let own = later.take_while(|(known, _)| known == client);
        own.filter_map(|(_, key)| self.table.get(key).cloned()).collect()
    }
}

impl Catalog {
    /// The will of a connection, until it is published or withdrawn.
    pub fn pending_will(&self, key: WillKey) -> Option<&Arc<PendingWill>> {
        self.wills.table.get(&key)
    }

    /// A will of an ended connection of this client that is not published yet.
    pub fn earlier_will(&self, client: &ClientName) -> Option<WillKey> {
        self.wills.of_client(client).iter().map(|will| will.key).find(|key| !self.is_connected(*key))
    }

    /// The entry that last published a will; 0 if none has. A node that skips it has clients that missed the will.
    pub fn last_will_index(&self) -> u64 {
        self.wills.last_index
    }

    /// Whether any will is pending.
    pub fn has_wills(&self) -> bool {
        !self.wills.table.is_empty()
    }

    fn is_connected(&self, (id, epoch): WillKey) -> bool {
        self.sessions.get(id).is_some_and(|session| session.epoch == epoch)
    }

    pub(super) fn add_will(&mut self, connection: &Session, will: Will) {
        self.wills.insert(Arc::new(PendingWill {
            key: (connection.id, connection.epoch),
            principal: connection.principal.clone(),
            client_id: connection.client_id.clone(),
            credential: connection.credential.clone(),
            session: self.persistent_session_of(connection.id),
            will,
            stage: WillStage::Connected,
        }));
    }

    pub(super) fn withdraw_will(&mut self, key: WillKey, events: &mut Vec<Event>) {
        events
            .extend(self.wills.remove(key).map(|will| Event::WillEnded { will, fate: WillFate::Withdrawn }));
    }

    /// The node of a will reports the end of its connection. A repeated report changes nothing.
    pub(super) fn report_will(
        &mut self,
        key: WillKey,
        is_published: bool,
        (position, now): (LogPosition, Timestamp),
        events: &mut Vec<Event>,
    ) {
        if self.pending_will(key).is_some_and(|will| will.stage == WillStage::Connected) {
            match is_published {
                true => self.advance_will(key, position, now, events),
                false => self.withdraw_will(key, events),
            }
        }
    }

    /// The connections of a node have ended, but for those of its epoch.
    pub(super) fn end_wills_of_node(&mut self, node: u32, epoch: Option<u64>) {
        let of_node =
            self.wills.table.range((SessionId::first_of(node), 0)..=(SessionId::last_of(node), u64::MAX));
        let is_ended =
            |will: &&Arc<PendingWill>| will.stage == WillStage::Connected && Some(will.key.1) != epoch;
        for will in of_node.map(|(_, will)| will).filter(is_ended).cloned().collect::<Vec<_>>() {
            self.wills.set_stage(&will, WillStage::Ended);
        }
    }

    /// A persistent session has ended, and with it the delay of its wills (MQTT5-3.1.2-8).
    pub(super) fn hasten_wills(&mut self, session: &Session) {
        for will in self.wills.of_client(&ClientName::new(&session.principal, &session.client_id)) {
            if matches!(will.stage, WillStage::Delayed(_)) {
                self.wills.set_stage(&will, WillStage::Ended);
            }
        }
    }

    /// A client is back, and the connections and the session that it replaces have ended.
    pub(super) fn settle_wills(
        &mut self,
        client: &ClientName,
        (position, now): (LogPosition, Timestamp),
        events: &mut Vec<Event>,
    ) {
        for will in self.wills.of_client(client) {
            let is_delayed = match will.stage {
                WillStage::Delayed(until) => until > now,
                WillStage::Connected | WillStage::Ended => self.delay_s(&will) > 0,
            };
            // A namesake that lives on is mostly what is left of this client: its will would say that it is gone.
            if is_delayed || self.is_connected(will.key) {
                self.withdraw_will(will.key, events);
            } else if will.stage != WillStage::Connected {
                self.advance_will(will.key, position, now, events);
            }
        }
    }

    fn delay_s(&self, will: &PendingWill) -> u32 {
        if will.session.is_some_and(|id| self.persistence(id).is_some()) { will.will.delay_s } else { 0 }
    }

    /// Begins the delay of a will whose connection has ended, or publishes one whose delay is over.
    pub(super) fn advance_will(
        &mut self,
        key: WillKey,
        position: LogPosition,
        now: Timestamp,
        events: &mut Vec<Event>,
    ) {
        let Some(will) = self.wills.remove(key) else { return };
        let delay_s = self.delay_s(&will);
        if delay_s > 0 && !matches!(will.stage, WillStage::Delayed(_)) {
            return self.wills.set_stage(&will, WillStage::Delayed(now.plus_seconds(delay_s.into())));
        }
        let fate = if admitted(self, &will.principal, &will.credential).is_err() {
            WillFate::Withdrawn
        } else if let Ok(topic) = resolve::publish(&will.principal, &will.will.topic, self) {
            self.publish_will(&will, topic, position, now, events)
        } else {
            WillFate::Refused
        };
        events.push(Event::WillEnded { will, fate });
    }

    fn publish_will(
        &mut self,
        pending: &PendingWill,
        topic: CanonicalTopic,
        position: LogPosition,
        at: Timestamp,
        events: &mut Vec<Event>,
    ) -> WillFate {
        let (will, space) = (&pending.will, pending.principal.space());
        self.wills.last_index = position.index;
        let retain = will.retain && topic.is_free() && self.keeps_retained(&space);
        let message = SetPermanent {
            space,
            topic: topic.shared(),
            payload: will.payload.clone(),
            properties: will.properties.clone(),
            qos: will.qos,
            at,
            origin: None,
            tag: None,
            publisher: pending.principal.device().filter(|_| topic.is_free()).cloned(),
        };
        // What a quota keeps from being stored is still delivered.
        let is_stored = (retain || topic.is_permanent()) && self.store_message(position, &message).is_ok();
        let mut misses_queues = false;
        let is_wanted =
            is_stored || will.qos != QoS::AtMostOnce || self.outputs_of(&message.space).next().is_some();
        if self.has_queues(&message.space) && is_wanted {
            let from = (pending.session, pending.principal.device().cloned());
            let item = SpoolItem::message(&message, retain && is_stored, is_stored, true, from);
            misses_queues = !self.spool.has_room(&item, 2 * SPOOL_BYTES_MAX);
            if !misses_queues {
                let client = (!pending.client_id.is_empty()).then(|| pending.client());
                self.add_to_spool(item, client, events);
            }
        }
        WillFate::Published { topic, retain, is_stored, misses_queues }
    }
}

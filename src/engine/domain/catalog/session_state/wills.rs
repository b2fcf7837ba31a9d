//! Last wills. The catalog stores them so that each is published once, even if the client's node fails.
//!
//! A will waits until its node reports the disconnect, even if the log has already ended the session. The node reports
//! only after it has forwarded the client's last messages, and the will must follow those messages.

use std::sync::Arc;

use super::will_table::{PendingWill, WillFate, WillKey, WillStage};
use crate::domain::address::CanonicalTopic;
use crate::domain::catalog::clients::admission::admitted;
use crate::domain::catalog::command::{LogPosition, SetPermanent};
use crate::domain::catalog::event::Event;
use crate::domain::catalog::queues::spool_table::{SPOOL_BYTES_MAX, SpoolItem};
use crate::domain::catalog::state::Catalog;
use crate::domain::pattern::ClientIdValue;
use crate::domain::resolve;
use crate::domain::session::{ClientName, Session, SessionId, Will};
use crate::domain::stable_hash::topic_hash;
use crate::domain::stamp::Stamp;
use crate::domain::timestamp::Timestamp;
use crate::mqtt::qos::QoS;

impl Catalog {
    /// The will of a connection, until it is published or withdrawn.
    pub fn pending_will(&self, key: WillKey) -> Option<&Arc<PendingWill>> {
        self.wills.table.get(&key)
    }

    /// A pending will from one of this client's closed connections.
    pub fn earlier_will(&self, client: &ClientName) -> Option<WillKey> {
        self.wills.of_client(client).iter().map(|will| will.key).find(|key| !self.is_connected(*key))
    }

    /// The other wills with the username and topic of `own` that have no delay. `None` if many clients share the topic.
    pub fn wills_on_topic_of(&self, own: &PendingWill) -> Option<Vec<WillKey>> {
        let wills = self.wills.on_topic(&own.principal, &own.will.topic)?.into_iter();
        Some(wills.filter(|it| it.key != own.key && self.delay_s(it) == 0).map(|it| it.key).collect())
    }

    /// The newest will on the topic of `own` that is still in the spool.
    pub fn spooled_will_on_topic_of(&self, own: &PendingWill) -> Option<Stamp> {
        if self.spool.will_topics.is_empty() {
            return None;
        }
        let names = self.with_labels(own.credential.labels());
        let topic = resolve::publish(&own.principal, &own.will.topic, &names).ok()?;
        let hash = topic_hash(own.principal.space().as_str(), topic.as_str());
        let (found, stamp) = self.spool.will_topics.get_prev(&(hash, self.stamp))?;
        (*found == hash).then_some(*stamp)
    }

    /// The index of the most recent log entry that published a will, or 0. If a node skips that entry, its clients miss
    /// the will.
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

    pub(in crate::domain::catalog) fn add_will(&mut self, connection: &Session, will: Will) {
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

    pub(in crate::domain::catalog) fn withdraw_will(&mut self, key: WillKey, events: &mut Vec<Event>) {
        events
            .extend(self.wills.remove(key).map(|will| Event::WillEnded { will, fate: WillFate::Withdrawn }));
    }

    /// Handles a node's report that a connection has closed. Repeated reports are ignored.
    pub(in crate::domain::catalog) fn report_will(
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

    /// Makes the will of a removed session due, unless the will must wait for its node's report.
    pub(in crate::domain::catalog) fn disconnect_will(&mut self, key: WillKey, is_reported: bool) {
        let Some(will) = self.pending_will(key).cloned() else { return };
        if is_reported || self.sessions.epoch(key.0.node) != Some(key.1) {
            self.wills.set_stage(&will, WillStage::Ended);
        } else {
            self.wills.unreported.insert(key);
        }
    }

    /// Makes the wills due that wait for the report of a node whose epoch has ended. Their clients have usually
    /// reconnected, and wait for them.
    pub(in crate::domain::catalog) fn end_unreported_wills(&mut self, node: u32) {
        let of_node = (SessionId::first_of(node), 0)..=(SessionId::last_of(node), u64::MAX);
        for key in self.wills.unreported.range(of_node).copied().collect::<Vec<_>>() {
            self.disconnect_will(key, true);
        }
    }

    /// Restores a will from a snapshot. The sessions must be restored first.
    pub(in crate::domain::catalog) fn insert_will(&mut self, will: Arc<PendingWill>) {
        let is_unreported = will.stage == WillStage::Connected && !self.is_connected(will.key);
        let unreported = is_unreported.then_some(will.key);
        self.wills.insert(will);
        self.wills.unreported.extend(unreported);
    }

    /// Cancels the will delays of a persistent session that has ended (MQTT5-3.1.2-8).
    pub(super) fn cancel_will_delays(&mut self, session: &Session) {
        for will in self.wills.of_client(&ClientName::new(&session.principal, &session.client_id)) {
            if matches!(will.stage, WillStage::Delayed(_)) {
                self.wills.set_stage(&will, WillStage::Ended);
            }
        }
    }

    /// Withdraws or publishes the earlier wills of a reconnecting client. The replaced connections and session must
    /// already have ended.
    pub(in crate::domain::catalog) fn settle_wills(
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
            // An open connection with the same client ID is usually a stale connection of this client. Its will would
            // wrongly report the client as offline.
            if is_delayed || self.is_connected(will.key) {
                self.withdraw_will(will.key, events);
            } else if will.stage != WillStage::Connected {
                self.advance_will(will.key, position, now, events);
            }
        }
    }

    fn delay_s(&self, will: &PendingWill) -> u32 {
        if will.session.is_some_and(|id| self.has_persistent_session(id)) { will.will.delay_s } else { 0 }
    }

    /// Begins the delay of a will whose connection has ended, or publishes one whose delay is over.
    pub(in crate::domain::catalog) fn advance_will(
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
        let (labels, client_id) = (will.credential.labels(), ClientIdValue::Sent(&will.client_id));
        let resolved =
            resolve::publish(&will.principal, &will.will.topic, &self.with_client(labels, client_id));
        let fate = if admitted(self, &will.principal, &will.credential).is_err() {
            WillFate::Withdrawn
        } else if let Ok(topic) = resolved {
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
        let retain = will.retain && topic.is_custom() && self.keeps_retained(&space);
        let message = SetPermanent {
            space,
            topic: topic.shared(),
            payload: will.payload.clone(),
            properties: will.properties.clone(),
            qos: will.qos,
            at,
            origin: None,
            tag: None,
            publisher: pending.principal.device().filter(|_| topic.is_custom()).cloned(),
        };
        // The will is delivered even if a quota prevents storing it.
        let is_stored = (retain || topic.is_permanent())
            && self.store_message(position, &message, pending.credential.labels()).is_ok();
        let mut misses_queues = false;
        let is_wanted =
            is_stored || will.qos != QoS::AtMostOnce || self.outputs_of(&message.space).next().is_some();
        if self.has_queues(&message.space) && is_wanted {
            let from = (pending.session, pending.principal.device().cloned());
            let client_id = self.client_id_for_outputs(&message.space, Some(&pending.client_id));
            let item = SpoolItem::message(&message, retain && is_stored, is_stored, true, from, client_id);
            misses_queues = !self.spool.has_room(&item, 2 * SPOOL_BYTES_MAX);
            if !misses_queues {
                let client = (!pending.client_id.is_empty()).then(|| pending.client());
                self.add_to_spool(item, client, events);
            }
        }
        WillFate::Published { topic, retain, is_stored, misses_queues }
    }
}

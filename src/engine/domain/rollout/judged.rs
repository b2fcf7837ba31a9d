//! Selects the connection on which a device's health is judged.
//!
//! A device can have several connections at once: dead ones from earlier wakes with other client IDs, and those of its
//! other programs. The judged one is the newest that subscribes to the rollout's topic. A later connection with the
//! same client ID belongs to the same program, and counts even if it crashes before its SUBSCRIBE.

use smol_str::SmolStr;

use super::decision::{DeviceObservation, OtherConnections};
use super::health::{self, BlamelessEnd, ConnectionHistory, ConnectionNews};
use crate::domain::monitoring::MonitoringRecord;
use crate::domain::session::SessionId;
use crate::domain::timestamp::Timestamp;

/// One connection of a device.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeviceConnection {
    pub id: SessionId,
    pub client_id: SmolStr,
    pub opened_at: Timestamp,
    /// Whether the connection subscribes to the rollout's topic.
    pub is_subscribed: bool,
}

fn newest_subscriber(open: &[DeviceConnection]) -> Option<&DeviceConnection> {
    open.iter().filter(|it| it.is_subscribed).max_by_key(|it| it.opened_at)
}

/// [`health::steady_s`] for a device that starts with these open connections.
pub fn baseline_s(
    watch_s: u32,
    open: &[DeviceConnection],
    active_at: Option<Timestamp>,
    now: Timestamp,
) -> u32 {
    newest_subscriber(open).map_or(0, |it| health::steady_s(watch_s, it.opened_at, active_at, now))
}

/// What the leader remembers about the connections of one started or watched device.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct JudgedConnections {
    /// The newest connection that has subscribed. While none is known, as after an election, all connections count.
    subscriber: Option<DeviceConnection>,
    history: ConnectionHistory,
}

impl JudgedConnections {
    fn includes(&self, connection: &DeviceConnection) -> bool {
        let is_same_program = |known: &DeviceConnection| {
            known.id == connection.id
                || !known.client_id.is_empty() && known.client_id == connection.client_id
        };
        connection.is_subscribed || self.subscriber.as_ref().is_none_or(is_same_program)
    }

    /// Learns the subscriber from the open connections, unless one is known. Later connections must come through
    /// [`Self::note`] in order, or a reconnect could be counted before the DISCONNECT that excuses it.
    pub fn seed(&mut self, open: &[DeviceConnection]) {
        if let Some(newest) = newest_subscriber(open).filter(|_| self.subscriber.is_none()) {
            self.note(newest, None, 0);
        }
    }

    /// A connection has opened or changed its subscriptions, or has had a blameless `end`.
    pub fn note(
        &mut self,
        connection: &DeviceConnection,
        end: Option<(BlamelessEnd, Timestamp)>,
        steady_s: u32,
    ) {
        if !self.includes(connection) {
            return;
        }
        if connection.is_subscribed {
            if self.subscriber.is_none() {
                // The connections so far may have been those of another program.
                let outage =
                    ConnectionNews { outage_at: self.history.latest.outage_at, ..Default::default() };
                self.history = ConnectionHistory::default();
                self.history.note(&outage, steady_s);
            }
            if self.subscriber.as_ref().is_none_or(|known| known.opened_at <= connection.opened_at) {
                self.subscriber = Some(connection.clone());
            }
        }
        if self.history.latest.opened_at < Some(connection.opened_at) {
            self.history.note(&ConnectionNews::opened(connection.opened_at), steady_s);
        }
        if let Some((end, at)) = end {
            self.history.note(&ConnectionNews::ended(connection.opened_at, end, at), steady_s);
        }
    }

    /// The fields of an observation that describe the connections.
    pub fn observe(
        &self,
        open: &[DeviceConnection],
        monitoring: &MonitoringRecord,
        steady_s: u32,
    ) -> DeviceObservation {
        let history = self.history;
        let newest = open.iter().filter(|it| self.includes(it)).map(|it| it.opened_at).max();
        // An older connection that has outlived the latest one may be dead, so its age proves nothing.
        let connected_since = match newest {
            _ if newest >= history.latest.opened_at => newest,
            Some(_) if !history.is_looping() => history.latest.opened_at,
            _ => None,
        };
        // Activity is recorded for the whole device. A sleeper may subscribe on only some of its wakes.
        let active_at = match connected_since.is_some() || self.subscriber.is_none() {
            true => monitoring.last_online_time,
            false => monitoring.last_auth_time.filter(|_| steady_s == 0),
        };
        let has_exited = history.latest.disconnected_at > history.latest.opened_at;
        // A program that was steadily connected must return. A long-connected updater that has finished looks the
        // same as a program that the change has stopped, and pausing the rollout is the safe error.
        let others = (has_exited && steady_s == 0).then_some(OtherConnections {
            is_any_open: !open.is_empty(),
            active_at: monitoring.last_online_time,
        });
        DeviceObservation { active_at, connected_since, history, others, ..DeviceObservation::default() }
    }
}

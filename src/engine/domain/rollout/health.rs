//! Evidence from a device's connections that its firmware is healthy.
//!
//! A boot loop, an unreliable link and a device that sleeps without DISCONNECT all drop their connections. Only the
//! device's own past tells them apart, so its connections are compared with the one that it had when it started.

use crate::domain::connection_event::End;
use crate::domain::timestamp::Timestamp;

/// A younger connection may be a single wake of a sleeping device, unless `watch` is shorter still.
const BASELINE_MIN_S: u64 = 60;
/// A connection is steady once it has lasted this fraction of the one at the start. The margin lets a device pass whose
/// unreliable link happened to be good at that time.
const BASELINE_DIVISOR: u64 = 3;
/// How long a device's activity may take to reach the catalog.
const ACTIVITY_LAG_S: u64 = 10;
/// This many quick reconnects in a row are a boot loop. An installation takes fewer.
const LOOP_RESTARTS: u8 = 3;

/// How long one connection must last for a device to succeed. 0 if the connection that the device has at its start says
/// nothing about its habits. Silence does not count, because the connection of a sleeping device may be dead.
pub fn steady_s(watch_s: u32, opened_at: Timestamp, active_at: Option<Timestamp>, now: Timestamp) -> u32 {
    let alive_at = active_at.unwrap_or_default().max(opened_at).plus_seconds(ACTIVITY_LAG_S).min(now);
    let baseline_s = alive_at.seconds().saturating_sub(opened_at.seconds());
    if baseline_s < BASELINE_MIN_S.min(watch_s.into()) {
        return 0;
    }
    u32::try_from(baseline_s / BASELINE_DIVISOR).unwrap_or(u32::MAX).min(watch_s)
}

/// An end of a connection that is not a sign of bad firmware.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BlamelessEnd {
    /// The device sent DISCONNECT.
    Orderly,
    /// The device's node stopped or failed.
    Outage,
    /// The server closed the connection for another reason, such as an expired token.
    Closed,
}

impl BlamelessEnd {
    /// `None` if a crash of the device could have caused this end.
    pub const fn of(end: End) -> Option<Self> {
        match end {
            End::Disconnected => Some(Self::Orderly),
            End::NodeStopped | End::NodeLost | End::ServerFailed => Some(Self::Outage),
            End::StreamEnded
            | End::ConnectionLost
            | End::KeepAliveTimeout
            | End::TakenOver
            | End::ProtocolViolation
            | End::PublishNotAllowed
            | End::MessageTooLarge => None,
            _ => Some(Self::Closed),
        }
    }
}

/// The latest events of a device's connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ConnectionNews {
    /// When the device connected. The connection may have ended since.
    pub opened_at: Option<Timestamp>,
    /// When the latest connection with a blameless end was opened.
    pub excused: Option<Timestamp>,
    /// When the device sent DISCONNECT.
    pub disconnected_at: Option<Timestamp>,
    /// When the device lost its node.
    pub outage_at: Option<Timestamp>,
}

impl ConnectionNews {
    /// A connection has opened.
    pub fn opened(at: Timestamp) -> Self {
        Self { opened_at: Some(at), ..Self::default() }
    }

    /// The connection that was opened at `opened_at` has ended.
    pub fn ended(opened_at: Timestamp, end: BlamelessEnd, at: Timestamp) -> Self {
        Self {
            opened_at: None,
            excused: Some(opened_at),
            disconnected_at: (end == BlamelessEnd::Orderly).then_some(at),
            outage_at: (end == BlamelessEnd::Outage).then_some(at),
        }
    }

    /// Keeps the later event of each kind.
    pub fn merge(&mut self, other: &Self) {
        self.opened_at = self.opened_at.max(other.opened_at);
        self.excused = self.excused.max(other.excused);
        self.disconnected_at = self.disconnected_at.max(other.disconnected_at);
        self.outage_at = self.outage_at.max(other.outage_at);
    }
}

/// What the leader has seen of a device's connections since the device started, or since the election.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ConnectionHistory {
    pub latest: ConnectionNews,
    /// The quick reconnects in a row, without those that follow a blameless end.
    restarts: u8,
}

impl ConnectionHistory {
    /// Adds events. A reconnect is quick if it comes within `steady_s` of the previous connect.
    pub fn note(&mut self, news: &ConnectionNews, steady_s: u32) {
        let previous = self.latest.opened_at;
        self.latest.merge(news);
        let Some((previous, next)) = previous.zip(news.opened_at) else { return };
        if next >= previous.plus_seconds(steady_s.into()) {
            self.restarts = 0;
        } else if self.latest.excused < Some(previous) {
            self.restarts = self.restarts.saturating_add(1);
        }
    }

    /// Whether the latest connections look like a boot loop.
    pub fn is_looping(&self) -> bool {
        self.restarts >= LOOP_RESTARTS
    }
}

//! Client sessions, as replicated to every node.
//!
//! An ordinary session lasts as long as its connection. It belongs to one *epoch* of the connection's node: an
//! uninterrupted period in which that node serves clients. When the epoch ends, all its sessions end, even if the node
//! can no longer report that.
//!
//! A *persistent* session belongs to no node. It holds a client's subscriptions and identifies the client's queue. Each
//! connection of that client is an ordinary session without subscriptions.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use bytes::Bytes;
use smol_str::SmolStr;

use super::connection_event::End;
use super::credential::CredentialReference;
use super::device_type::DeviceType;
use super::packed::{pack_fields, pack_key_fields};
use super::pattern::ClientIdValue;
use super::principal::Principal;
use super::running_time::RunningInstant;
use super::stamp::Stamp;
use super::subscription::{Grant, SubscriptionStarts, Subscriptions};
use super::timestamp::Timestamp;
use crate::mqtt::qos::QoS;
use crate::mqtt::version::Version;

/// Identifies a session by the slot of its connection on a node. The generation keeps IDs unique when the node reuses a
/// slot. IDs sort by node first, so the sessions of one node are contiguous.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct SessionId {
    /// The node's Raft ID; 0 for persistent sessions and shared subscriptions.
    pub node: u32,
    /// The shard, that is the thread of the node that serves the connection.
    pub shard: u16,
    /// The slot within the shard.
    pub index: u32,
    /// Increases each time the slot is reused.
    pub generation: u32,
}

pack_fields!(SessionId { node, shard, index, generation });
pack_key_fields!(SessionId { node, shard, index, generation });

/// The `shard` in the ID of a shared subscription. A persistent session has its partition number there.
pub const EVERY_PARTITION: u16 = u16::MAX;

impl SessionId {
    /// Whether this is the ID of a shared subscription, which appears in the index as one session.
    #[inline]
    pub const fn is_shared_subscription(self) -> bool {
        self.node == 0 && self.shard == EVERY_PARTITION
    }

    /// The lowest possible session ID on a node.
    pub const fn first_of(node: u32) -> Self {
        Self { node, shard: 0, index: 0, generation: 0 }
    }

    /// The highest possible session ID on a node.
    pub const fn last_of(node: u32) -> Self {
        Self { node, shard: u16::MAX, index: u32::MAX, generation: u32::MAX }
    }

    /// Parses the output of [`fmt::Display`].
    pub fn parse(text: &str) -> Option<Self> {
        let is_digit = |byte: u8| byte.is_ascii_digit() || (b'a'..=b'f').contains(&byte);
        if text.len() != 28 || !text.bytes().all(is_digit) {
            return None;
        }
        Some(Self {
            node: u32::from_str_radix(&text[..8], 16).ok()?,
            shard: u16::from_str_radix(&text[8..12], 16).ok()?,
            index: u32::from_str_radix(&text[12..20], 16).ok()?,
            generation: u32::from_str_radix(&text[20..], 16).ok()?,
        })
    }
}

/// Formats the ID as 28 lower-case hex digits. The strings sort in the same order as the IDs.
impl fmt::Display for SessionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { node, shard, index, generation } = self;
        write!(f, "{node:08x}{shard:04x}{index:08x}{generation:08x}")
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Session {
    pub id: SessionId,
    /// The node epoch in which the session was opened.
    pub epoch: u64,
    pub principal: Principal,
    /// The client ID as sent; may be empty. A device has at most one session per non-empty client ID (U-M6).
    pub client_id: SmolStr,
    /// The credential that the client authenticated with. Removing it ends the session (U-A11).
    pub credential: CredentialReference,
    /// The address of the client, if known.
    pub peer: Option<IpAddr>,
    pub opened_at: Timestamp,
    /// The version of MQTT that the client speaks.
    pub version: Version,
    pub subscriptions: Subscriptions,
    /// The type of the principal's device, and the default for other principals. The session outlives the record of
    /// a deleted device for a moment, so it has its own copy.
    pub device_type: DeviceType,
}

impl Session {
    /// Whether this is a live view: a session that an API token has opened with an entity's permissions. A live view
    /// does not count as a client of that entity.
    pub fn is_view(&self) -> bool {
        matches!(self.credential, CredentialReference::Token(_))
    }

    /// The value of `{client_id}` in topic rules.
    pub fn client_id_value(&self) -> ClientIdValue<'_> {
        match self.is_view() || self.id.is_shared_subscription() {
            true => ClientIdValue::Missing,
            false => ClientIdValue::Sent(&self.client_id),
        }
    }

    /// Whether the limits of backends apply, rather than those of devices.
    pub fn has_backend_limits(&self) -> bool {
        self.principal.device().is_none() || self.device_type == DeviceType::Service
    }

    /// The session's filters with their grants.
    pub fn grants(&self) -> impl Iterator<Item = (&str, Grant)> {
        self.subscriptions.iter().map(|(filter, options)| (filter, Grant::new(options, self.version)))
    }
}

/// The additional state of a persistent session. Its [`Session`] has the credential, address and MQTT version of the
/// latest connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Persistence {
    /// The session expiry interval, in seconds.
    pub expiry_s: u32,
    /// `None` while the client is offline.
    pub connection: Option<SessionId>,
    /// When the latest connection was opened.
    pub attached: Stamp,
    /// When the client went offline. After a node failure or a revocation, the catalog's next tick sets this.
    pub left_at: Option<Timestamp>,
    /// [`Self::left_at`] in running time. A tick sets this when pauses keep the session beyond [`Self::expires_at`].
    pub postponed_from: Option<RunningInstant>,
    /// When each of [`Session::subscriptions`] was created.
    pub subscribed: SubscriptionStarts,
}

impl Persistence {
    /// The earliest date at which the session expires; `None` while the client is connected.
    pub fn expires_at(&self) -> Option<Timestamp> {
        self.left_at.map(|at| at.plus_seconds(self.expiry_s.into()))
    }

    /// When a postponed session expires.
    pub fn postponed_until(&self) -> Option<RunningInstant> {
        self.postponed_from.map(|from| from.plus_seconds(self.expiry_s))
    }
}

/// Identifies a client across reconnects.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClientName {
    /// The username: the ID of the registry, device or broker.
    pub login: SmolStr,
    pub client_id: SmolStr,
}

impl ClientName {
    pub fn new(principal: &Principal, client_id: &SmolStr) -> Self {
        Self { login: principal.id().into(), client_id: client_id.clone() }
    }
}

/// The last will of a connection (U-M9). The topic is authorized at publish time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Will {
    /// The topic as the client wrote it.
    pub topic: Arc<str>,
    pub payload: Bytes,
    /// The properties, in MQTT 5 encoding.
    pub properties: Bytes,
    pub qos: QoS,
    /// The RETAIN flag, which applies only to custom topics.
    pub retain: bool,
    /// The Will Delay Interval in seconds, which applies only to persistent sessions.
    pub delay_s: u32,
}

/// A persistent session that may be deleted to make room for a new one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DisplacementCandidate {
    pub session: SessionId,
    /// `None` if the session is connected.
    pub offline_since: Option<Timestamp>,
}

/// Why a persistent session was evicted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DisplacementCause {
    /// The identity reached its quota of persistent sessions.
    SessionQuota,
    /// One of the session's shared subscriptions reached its member limit.
    GroupFull,
}

/// Why a session ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CloseCause {
    /// The connection was closed.
    Closed,
    /// The same device, or a client with a persistent session, connected again with the same client ID (U-M6).
    TakenOver {
        /// The new session.
        by: SessionId,
    },
    /// The credential or entity was removed, or the registry was disabled (U-A11, U-D3).
    Revoked,
    /// The node's epoch ended.
    NodeGone,
    /// An operator deleted the persistent session.
    Deleted,
    /// The partition with the session's queue lost its quorum.
    QueueLost,
}

impl CloseCause {
    /// The corresponding code in the connection log.
    pub const fn end(self) -> End {
        match self {
            Self::Closed | Self::QueueLost => End::Unnamed,
            Self::TakenOver { .. } => End::TakenOver,
            Self::Revoked => End::AccessWithdrawn,
            Self::NodeGone => End::NodeLost,
            Self::Deleted => End::Kicked,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identifiers_read_back_and_sort_like_their_texts() {
        let ids = [
            SessionId::first_of(1),
            SessionId { node: 1, shard: 1, index: 10, generation: 3 },
            SessionId { node: 1, shard: 2, index: 9, generation: 255 },
            SessionId::last_of(1),
            SessionId::first_of(u32::MAX),
        ];
        let texts = ids.map(|id| id.to_string());
        assert!(ids.is_sorted() && texts.is_sorted());
        assert_eq!(texts.each_ref().map(|text| SessionId::parse(text)), ids.map(Some));
        for text in
            ["", "0", &"g".repeat(28), &"A".repeat(28), &"0".repeat(29), "+000000000000000000000000000"]
        {
            assert_eq!(SessionId::parse(text), None, "{text}");
        }
    }
}

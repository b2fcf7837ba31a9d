//! Lifecycle events: what the server publishes to `$lifecycle/DEVICE/TYPE` when something happens to a device.

use std::net::IpAddr;

use bytes::Bytes;
use serde::Serialize;
use smol_str::SmolStr;

use super::address::CanonicalTopic;
use super::connection_event::End;
use super::id::{DeviceId, RegistryId};
use super::stamp::Stamp;
use super::timestamp::Timestamp;

/// Bits of a sequence for the events of one entry of the log. With them it stays exact in JavaScript for eight billion
/// entries.
const SERIAL_BITS: u32 = 20;

/// What has happened to a device.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LifecycleKind {
    /// A connection began.
    Connected,
    /// A connection ended.
    Disconnected(End),
    /// The device was created.
    Created,
    /// Its name, description, labels or aliases were set.
    Updated,
    /// It was deleted.
    Deleted,
}

impl LifecycleKind {
    /// The last level of its topic.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Connected => "connected",
            Self::Disconnected(_) => "disconnected",
            Self::Created => "created",
            Self::Updated => "updated",
            Self::Deleted => "deleted",
        }
    }

    /// Why a connection has ended.
    pub const fn reason(self) -> Option<End> {
        if let Self::Disconnected(reason) = self { Some(reason) } else { None }
    }

    /// Reads [`Self::as_str`] and [`Self::reason`].
    pub fn parse(text: &str, reason: Option<End>) -> Option<Self> {
        let others = [Self::Connected, Self::Created, Self::Updated, Self::Deleted];
        reason.map(Self::Disconnected).into_iter().chain(others).find(|kind| kind.as_str() == text)
    }
}

/// One event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LifecycleEvent {
    /// What.
    pub kind: LifecycleKind,
    /// The registry of the device.
    pub registry: RegistryId,
    /// The device.
    pub device: DeviceId,
    /// Its name at that time.
    pub name: SmolStr,
    /// When. The entry that evicts a node or deletes a credential has no time; then whoever publishes it says.
    pub at: Option<Timestamp>,
    /// Grows with each event.
    pub sequence: u64,
    /// Whether the device has a connection afterwards.
    pub is_online: bool,
    /// The client identifier and the address of the connection, if it is about one.
    pub client: Option<(SmolStr, Option<IpAddr>)>,
}

#[derive(Serialize)]
struct Payload<'a> {
    r#type: &'static str,
    device_id: &'a str,
    device_name: &'a str,
    time: String,
    sequence: u64,
    online: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    client_id: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    address: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<&'static str>,
}

impl LifecycleEvent {
    /// The sequence of the event that has this stamp.
    pub fn sequence_of(stamp: Stamp) -> u64 {
        stamp.index << SERIAL_BITS | u64::from(stamp.serial).min((1 << SERIAL_BITS) - 1)
    }

    /// Where it is published.
    pub fn topic(&self) -> CanonicalTopic {
        CanonicalTopic::lifecycle(&self.device, self.kind.as_str())
    }

    /// What is published. `now` stands in for a time that is not known.
    pub fn payload(&self, now: Timestamp) -> Bytes {
        let milliseconds = self.at.unwrap_or(now).nanoseconds / 1_000_000;
        let payload = Payload {
            r#type: self.kind.as_str(),
            device_id: self.device.as_str(),
            device_name: &self.name,
            time: Timestamp::from_nanoseconds(milliseconds * 1_000_000).rfc3339(),
            sequence: self.sequence,
            online: self.is_online,
            client_id: self.client.as_ref().map(|(client_id, _)| client_id.as_str()),
            address: self.client.as_ref().and_then(|(_, address)| address.map(|it| it.to_string())),
            reason: self.kind.reason().map(End::code),
        };
        serde_json::to_vec(&payload).expect("texts and numbers are JSON").into()
    }
}

//! The events of a trace.

use std::net::IpAddr;
use std::sync::Arc;

use bytes::Bytes;
use smol_str::SmolStr;

use crate::domain::catalog::Catalog;
use crate::domain::id::FolderId;
use crate::domain::principal::Principal;
use crate::domain::timestamp::Timestamp;
use crate::mqtt::packet_type::PacketType;

/// Payloads, topics and details are truncated to this size.
pub const SHOWN_BYTES_MAX: usize = 1024;

/// The client of a traced connection. A rejected client has the identity that it claimed, if that exists.
#[derive(Debug, Default)]
pub struct TracedClient {
    pub entity_id: SmolStr,
    pub entity_name: SmolStr,
    pub folder: Option<FolderId>,
    pub client_id: SmolStr,
    pub address: Option<IpAddr>,
}

impl TracedClient {
    pub fn new(
        catalog: &Catalog,
        principal: Option<&Principal>,
        client_id: &str,
        address: Option<IpAddr>,
    ) -> Self {
        Self {
            entity_id: principal.map_or("", Principal::id).into(),
            entity_name: principal.map_or("", |it| catalog.name_of(it)).into(),
            folder: principal.and_then(|it| catalog.folder_of(it)).cloned(),
            client_id: client_id.into(),
            address: address.map(|it| it.to_canonical()),
        }
    }
}

#[derive(Debug, Clone)]
pub struct TracedEvent {
    pub at: Timestamp,
    pub client: Arc<TracedClient>,
    pub packet: TracedPacket,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TracedKind {
    /// A packet from the client.
    Received(PacketType),
    /// A packet to the client.
    Sent(PacketType),
    /// The catalog has rejected an earlier publish.
    NotStored,
    /// A message for the client was too large to send.
    Dropped,
    /// The end of the connection.
    Closed,
}

/// What a trace shows of a packet or another event.
#[derive(Debug, Clone)]
pub struct TracedPacket {
    pub kind: TracedKind,
    /// Flags, packet ID, filters and reason codes.
    pub details: String,
    pub topic: String,
    pub payload: Bytes,
    /// The size of the payload before truncation.
    pub payload_bytes: usize,
    pub outcome: Option<TracedOutcome>,
}

impl TracedPacket {
    pub fn new(kind: TracedKind, details: &str) -> Self {
        Self {
            kind,
            details: truncated(details),
            topic: String::new(),
            payload: Bytes::new(),
            payload_bytes: 0,
            outcome: None,
        }
    }

    /// Whether the event starts or ends a connection.
    pub(super) fn is_lifecycle(&self) -> bool {
        matches!(self.kind, TracedKind::Received(PacketType::Connect) | TracedKind::Closed)
    }
}

/// What the server did with a PUBLISH, or why it rejected a CONNECT.
#[derive(Debug, Clone)]
pub enum TracedOutcome {
    Rejected(String),
    /// A retransmission of a QoS 2 message that was already accepted.
    Duplicate,
    /// The message goes to a device's mailbox.
    Command,
    Routed(TracedRecipients),
}

/// Where an accepted message went.
#[derive(Debug, Clone, Default)]
pub struct TracedRecipients {
    /// Sessions on all nodes, without live views. A shared subscription counts as one.
    pub sessions: usize,
    pub outputs: Vec<SmolStr>,
    pub is_stored: bool,
    /// Why a QoS 0 message was dropped for some of these recipients.
    pub loss: Option<&'static str>,
}

/// Cuts a text that a client controls to [`SHOWN_BYTES_MAX`].
pub fn truncated(text: &str) -> String {
    let shown = &text[..text.floor_char_boundary(SHOWN_BYTES_MAX)];
    if shown.len() < text.len() { format!("{shown}...") } else { shown.to_owned() }
}

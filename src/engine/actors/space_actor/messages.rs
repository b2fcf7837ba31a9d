//! The requests, responses and notifications of a topic space's actor.

use std::net::{IpAddr, SocketAddr};
use std::ops::Range;
use std::sync::Arc;
use std::time::Instant;

use actix::prelude::Message;
use bytes::Bytes;
use smol_str::SmolStr;
use tracing::Span;

use crate::actors::session::authenticator::{ClientIdentity, LoginRefusal};
use crate::actors::session::lease::SessionLease;
use crate::actors::session::reply::Reply;
use crate::actors::space::Space;
use crate::budget::MemoryPromise;
use crate::domain::catalog::{BackfillSettings, LogPosition, PendingWill, SessionRequest, WillFate};
use crate::domain::connection_event::SubscriptionFault;
use crate::domain::id::DeviceId;
use crate::domain::memory::DELIVERY_BYTES;
use crate::domain::session::{DisplacementCause, Session, Will};
use crate::domain::subscription::SubscriptionOptions;
use crate::domain::timestamp::Timestamp;
use crate::mqtt::packet::subscribe::RetainHandling;
use crate::mqtt::qos::{PacketIdentifier, QoS};
use crate::mqtt::version::Version;

/// Requests a session for an authenticated client.
pub struct Attach {
    pub session_lease: Arc<SessionLease>,
    /// The client ID, possibly empty.
    pub client_id: SmolStr,
    pub identity: ClientIdentity,
    pub version: Version,
    pub peer: SocketAddr,
    /// Set if the client may resume or create a persistent session.
    pub request: Option<SessionRequest>,
    /// Whether the client's keep-alive is above 0.
    pub has_keep_alive: bool,
    /// The last will, which the catalog stores.
    pub will: Option<Will>,
    pub reply: Reply<Attached>,
}

impl Message for Attach {
    type Result = ();
}

/// The response to [`Attach`]. On success, the session is open and any session that it replaces has ended.
pub struct Attached {
    /// The space, or why the session may not begin.
    pub result: Result<Arc<Space>, NotAttached>,
}

impl Message for Attached {
    type Result = ();
}

/// Why a session was not opened.
#[derive(Debug)]
pub enum NotAttached {
    /// The cluster has no leader. Nothing was changed, so the caller can retry.
    NoLeader,
    /// Sessions with this client ID take over from each other too often.
    TakenOverTooOften(LoginRefusal),
    /// Any other rejection.
    Refused(LoginRefusal),
}

/// A device has a new session.
pub struct DeviceConnected {
    pub device: DeviceId,
    pub peer: IpAddr,
    pub at: Timestamp,
}

impl Message for DeviceConnected {
    type Result = ();
}

/// A session of a device has ended.
pub struct DeviceDisconnected {
    pub device: DeviceId,
}

impl Message for DeviceDisconnected {
    type Result = ();
}

/// The outcome of a last will, which this node must log or count.
pub struct WillEnded {
    pub will: Arc<PendingWill>,
    pub fate: WillFate,
}

impl Message for WillEnded {
    type Result = ();
}

/// A persistent session was deleted to make room for a client of this node.
pub struct SessionDisplaced(pub Arc<Session>, pub DisplacementCause);

impl Message for SessionDisplaced {
    type Result = ();
}

/// A device does not exist any more.
pub struct DeviceDeleted(pub DeviceId);

impl Message for DeviceDeleted {
    type Result = ();
}

/// The actor's registry or broker has been deleted, so the actor stops.
pub struct SpaceDeleted;

impl Message for SpaceDeleted {
    type Result = ();
}

/// The catalog has stored when a device was last seen.
pub struct MonitoringStored(pub DeviceId);

impl Message for MonitoringStored {
    type Result = ();
}

/// One filter of a SUBSCRIBE.
#[derive(Debug, Clone)]
pub struct FilterRequest {
    /// The filter as sent.
    pub filter: SmolStr,
    /// The requested subscription options.
    pub options: SubscriptionOptions,
    /// Whether stored messages are wanted.
    pub retain_handling: RetainHandling,
}

/// One of the SUBSCRIBE or UNSUBSCRIBE packets that share a request.
#[derive(Debug, Clone)]
pub struct RequestPacket {
    pub identifier: PacketIdentifier,
    /// The positions of the packet's filters in the request.
    pub filters: Range<usize>,
}

/// Add subscriptions.
pub struct Subscribe {
    pub session_lease: Arc<SessionLease>,
    pub packets: Vec<RequestPacket>,
    /// The filters, in packet order.
    pub requests: Vec<FilterRequest>,
    /// If set, the session's queue holds nothing, and will get nothing, that was stored up to this log index.
    pub delivered_through: Option<u64>,
    /// When the SUBSCRIBE arrived.
    pub at: Instant,
    /// The trace span, which ends with the SUBACK.
    pub span: Span,
    pub reply: Reply<Subscribed>,
}

impl Message for Subscribe {
    type Result = ();
}

/// The response to [`Subscribe`], sent once all serving nodes have the subscriptions.
pub struct Subscribed {
    pub packets: Vec<RequestPacket>,
    /// The filters of the request.
    pub requests: Vec<FilterRequest>,
    /// For each request the QoS that was granted, or why none was.
    pub decisions: Vec<Result<QoS, SubscriptionFault>>,
    /// The Raft log position of the command that added the subscriptions, if any were added.
    pub position: LogPosition,
    /// For each packet, the stored messages to send right after its SUBACK, or `None` if they are too many. Empty if
    /// nothing was granted.
    pub stored: Vec<Option<Vec<StoredDelivery>>>,
    /// How the connection reads the stored messages that it cannot send at once. `None` if it must leave them out.
    pub pacing: Option<BackfillSettings>,
    /// Whether `stored` has messages that a persistent session normally gets through its queue.
    pub bypasses_queue: bool,
    /// The credit for `stored`, unless that is small.
    pub promise: Option<MemoryPromise>,
    /// When the SUBSCRIBE arrived.
    pub at: Instant,
    /// The trace span, which ends with the SUBACK.
    pub span: Span,
}

impl Message for Subscribed {
    type Result = ();
}

/// A stored message on its way to a new subscription.
#[derive(Debug, Clone)]
pub struct StoredDelivery {
    /// The topic name that the subscriber receives.
    pub name: Arc<str>,
    pub payload: Bytes,
    /// The properties, in MQTT 5 encoding.
    pub properties: Bytes,
    /// min(stored QoS, granted QoS).
    pub qos: QoS,
    /// Whether the packet has the RETAIN flag (U-T19).
    pub retain: bool,
}

impl StoredDelivery {
    /// An upper bound of the message's size in an outbox.
    pub fn bytes(&self) -> usize {
        self.name.len() + self.properties.len() + self.payload.len() + DELIVERY_BYTES
    }

    /// A device's monitoring message.
    pub fn monitoring(name: Arc<str>, json: String) -> Self {
        Self { name, payload: json.into(), properties: Bytes::new(), qos: QoS::AtMostOnce, retain: false }
    }
}

/// End subscriptions.
pub struct Unsubscribe {
    pub session_lease: Arc<SessionLease>,
    pub packets: Vec<RequestPacket>,
    /// The filters as they were subscribed.
    pub filters: Vec<SmolStr>,
    pub reply: Reply<Unsubscribed>,
}

impl Message for Unsubscribe {
    type Result = ();
}

/// The response to [`Unsubscribe`].
pub struct Unsubscribed {
    pub packets: Vec<RequestPacket>,
    /// For each filter, whether it was subscribed to.
    pub existed: Vec<bool>,
}

impl Message for Unsubscribed {
    type Result = ();
}

/// Recent activity of devices.
pub struct ActivityReport {
    /// One entry per device connection.
    pub activities: Vec<DeviceActivity>,
}

impl Message for ActivityReport {
    type Result = ();
}

/// Proposes the activity that the actor has collected.
pub struct ProposeActivity {
    pub proposed: tokio::sync::oneshot::Sender<()>,
}

impl Message for ProposeActivity {
    type Result = ();
}

/// The activity of one device connection since its last report.
#[derive(Debug, Clone)]
pub struct DeviceActivity {
    pub device: DeviceId,
    /// The time of the last PUBLISH.
    pub published: Option<Timestamp>,
    /// The time of the last SUBSCRIBE or UNSUBSCRIBE.
    pub subscribed: Option<Timestamp>,
    /// The time of the last packet.
    pub online: Option<Timestamp>,
}

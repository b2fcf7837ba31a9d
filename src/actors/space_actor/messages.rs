//! What the actor of a topic space is sent, and what it answers.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Instant;

use actix::prelude::Message;
use bytes::Bytes;
use smol_str::SmolStr;
use tracing::Span;

use crate::actors::authenticator::{ClientIdentity, LoginRefusal};
use crate::actors::reply::Reply;
use crate::actors::session_lease::SessionLease;
use crate::actors::space::Space;
use crate::domain::catalog::LogPosition;
use crate::domain::id::DeviceId;
use crate::domain::subscription::SubscriptionOptions;
use crate::domain::timestamp::Timestamp;
use crate::mqtt::packet::subscribe::RetainHandling;
use crate::mqtt::qos::{PacketIdentifier, QoS};
use crate::mqtt::reason::Reason;
use crate::mqtt::version::Version;

/// Begin a session.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Attach {
    /// The session that is asked for.
    pub session_lease: Arc<SessionLease>,
    /// The client identifier, possibly empty.
    pub client_id: SmolStr,
    /// Who it is.
    pub identity: ClientIdentity,
    /// The version of MQTT that it speaks.
    pub version: Version,
    /// Where it comes from.
    pub peer: SocketAddr,
    /// Who is answered.
    pub reply: Reply<Attached>,
}

/// The answer to [`Attach`]: the session is open, and any that it replaces has ended; or there is none.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Attached {
    /// The space, or why the session may not begin.
    pub result: Result<Arc<Space>, NotAttached>,
}

/// Why there is no session.
#[derive(Debug)]
pub enum NotAttached {
    /// Nobody leads the cluster at the moment. Nothing was changed, and asking again helps.
    NoLeader,
    /// Sessions with this client identifier take over from each other too often.
    TakenOverTooOften(LoginRefusal),
    /// For any other reason.
    Refused(LoginRefusal),
}

/// A device has a new session.
#[derive(Message)]
#[rtype(result = "()")]
pub struct DeviceConnected {
    /// The device.
    pub device: DeviceId,
    /// Where it comes from.
    pub peer: IpAddr,
    /// When.
    pub at: Timestamp,
}

/// A session of a device has ended.
#[derive(Message)]
#[rtype(result = "()")]
pub struct DeviceDisconnected {
    /// The device.
    pub device: DeviceId,
}

/// A device does not exist any more.
#[derive(Message)]
#[rtype(result = "()")]
pub struct DeviceDeleted(pub DeviceId);

/// The catalog has stored when a device was last seen.
#[derive(Message)]
#[rtype(result = "()")]
pub struct MonitoringStored(pub DeviceId);

/// One filter of a SUBSCRIBE.
#[derive(Debug, Clone)]
pub struct FilterRequest {
    /// The filter as sent.
    pub filter: SmolStr,
    /// What is to be granted.
    pub options: SubscriptionOptions,
    /// Whether stored messages are wanted.
    pub retain_handling: RetainHandling,
}

/// Add subscriptions.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Subscribe {
    /// The session.
    pub session_lease: Arc<SessionLease>,
    /// Of the SUBSCRIBE.
    pub packet_identifier: PacketIdentifier,
    /// In the order of the packet.
    pub requests: Vec<FilterRequest>,
    /// When it came.
    pub at: Instant,
    /// Ends with the SUBACK.
    pub span: Span,
    /// Who is answered.
    pub reply: Reply<Subscribed>,
}

/// The answer to [`Subscribe`]: all nodes that serve have the subscriptions.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Subscribed {
    /// Of the SUBSCRIBE.
    pub packet_identifier: PacketIdentifier,
    /// As asked.
    pub requests: Vec<FilterRequest>,
    /// For each request the QoS that was granted, or why none was.
    pub decisions: Vec<Result<QoS, Reason>>,
    /// Of the command that began the subscriptions, if there are any.
    pub position: LogPosition,
    /// What to send right after the SUBACK.
    pub stored: Vec<StoredDelivery>,
    /// When the SUBSCRIBE came.
    pub at: Instant,
    /// Ends with the SUBACK.
    pub span: Span,
}

/// A stored message on its way to a new subscription.
#[derive(Debug, Clone)]
pub struct StoredDelivery {
    /// The name under which it is delivered.
    pub name: Arc<str>,
    /// The message.
    pub payload: Bytes,
    /// What comes with it, in the encoding of MQTT 5.
    pub properties: Bytes,
    /// min(stored QoS, granted QoS).
    pub qos: QoS,
    /// U-T19.
    pub retain: bool,
}

/// End subscriptions.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Unsubscribe {
    /// The session.
    pub session_lease: Arc<SessionLease>,
    /// Of the UNSUBSCRIBE.
    pub packet_identifier: PacketIdentifier,
    /// The filters as they were subscribed.
    pub filters: Vec<SmolStr>,
    /// Who is answered.
    pub reply: Reply<Unsubscribed>,
}

/// The answer to [`Unsubscribe`].
#[derive(Message)]
#[rtype(result = "()")]
pub struct Unsubscribed {
    /// Of the UNSUBSCRIBE.
    pub packet_identifier: PacketIdentifier,
    /// For each filter, whether it was subscribed to.
    pub existed: Vec<bool>,
}

/// What devices did lately.
#[derive(Message)]
#[rtype(result = "()")]
pub struct ActivityReport {
    /// One entry per device connection.
    pub activities: Vec<DeviceActivity>,
}

/// What one device connection did since its last report.
#[derive(Debug, Clone)]
pub struct DeviceActivity {
    /// The device.
    pub device: DeviceId,
    /// Its last PUBLISH.
    pub published: Option<Timestamp>,
    /// Its last SUBSCRIBE or UNSUBSCRIBE.
    pub subscribed: Option<Timestamp>,
    /// Its last packet.
    pub online: Option<Timestamp>,
}

//! Converts sessions. The catalog stores a persistent session and its connection separately, and the API merges them.

use std::borrow::Cow;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

use rookery_engine::actors::shard::meter::ConnectionMeters;
use rookery_engine::clock;
use rookery_engine::domain::amount::FOREVER_S;
use rookery_engine::domain::catalog::Catalog;
use rookery_engine::domain::id::FolderId;
use rookery_engine::domain::queue::ledger::{DropReason, QueueTotals};
use rookery_engine::domain::queue::{QueueAddress, QueueReport};
use rookery_engine::domain::session::{Persistence, Session, SessionId};
use rookery_engine::domain::timestamp::Timestamp;
use rookery_engine::domain::token::{ApiAction, ApiToken};
use rookery_proto::rookery::admin::v1 as pb;
use rookery_proto::rookery::admin::v1::list_sessions_request::Order;
use rookery_proto::rookery::node::v1::FolderList;
use smol_str::SmolStr;

use super::{entity_type, timestamp};
use crate::api::error::ApiError;
use crate::api::operators::{Overview, member_name};
use crate::api::validate::FieldViolation;

/// The catalog records of one client: its connection, its persistent session, or both.
pub struct SessionParts<'a> {
    catalog: &'a Catalog,
    /// The connection; `None` if the client is offline.
    pub connection: Option<&'a Arc<Session>>,
    /// The record that holds the subscriptions: the persistent session, or else the connection.
    pub subscriber: Cow<'a, Arc<Session>>,
}

impl<'a> SessionParts<'a> {
    /// Looks up a session by the ID of either record. Excludes shared subscriptions, which the catalog also stores as
    /// sessions.
    pub fn find(catalog: &'a Catalog, id: SessionId) -> Option<Self> {
        let subscriber = catalog.session(catalog.persistent_session_of(id).unwrap_or(id));
        let subscriber = subscriber.filter(|_| !id.is_shared_subscription())?;
        let connection = catalog.connection(catalog.connection_of(id).unwrap_or(id));
        Some(Self { catalog, connection, subscriber })
    }

    /// The name of the connection's node; empty if the client is offline.
    pub fn node(&self, overview: &Overview) -> String {
        self.connection.map(|it| member_name(overview, it.id.node.into())).unwrap_or_default()
    }

    /// The record whose ID appears in lists: the connection, if there is one.
    pub fn listed(&self) -> &Session {
        self.connection.unwrap_or(&*self.subscriber)
    }

    /// Converts the session, with its queue state if available.
    pub fn to_pb(&self, overview: &Overview, queue: Option<&QueueReport>) -> pb::Session {
        let session = self.listed();
        pb::Session {
            id: session.id.to_string(),
            node: self.node(overview),
            space_id: session.principal.space().as_str().to_owned(),
            entity_id: session.principal.id().to_owned(),
            entity_type: entity_type(&session.principal).to_owned(),
            client_id: session.client_id.to_string(),
            connected_at: self.connection.map(|it| timestamp(it.opened_at)),
            address: self.connection.and_then(|it| it.peer).map(|it| it.to_string()).unwrap_or_default(),
            subscriptions: u32::try_from(self.subscriber.subscriptions.len()).unwrap_or(u32::MAX),
            entity_name: self.catalog.name_of(&session.principal).to_owned(),
            mqtt_version: session.version.to_string(),
            persistence: self.persistence(queue),
            traffic: None,
        }
    }

    /// The last will of the connection, if it has one.
    pub fn last_will(&self) -> Option<pb::LastWill> {
        let connection = self.connection?;
        let will = &self.catalog.pending_will((connection.id, connection.epoch))?.will;
        Some(pb::LastWill {
            topic: will.topic.to_string(),
            qos: will.qos.bits().into(),
            retain: will.retain,
            payload_bytes: will.payload.len() as u64,
            delay_s: will.delay_s,
        })
    }

    fn persistence(&self, queue: Option<&QueueReport>) -> Option<pb::Persistence> {
        let id = self.subscriber.id;
        let persistence = &self.catalog.capped_persistence(id)?;
        Some(pb::Persistence {
            session_id: id.to_string(),
            expiry_s: persistence.expiry_s,
            offline_since: left_at(persistence).map(timestamp),
            expires_at: expires_at(self.catalog, persistence).map(timestamp),
            partition: QueueAddress::of(id)?.partition.into(),
            queue: queue.map(queue_state),
        })
    }
}

/// The address that a request for sessions selects, if any.
pub fn selected_address(request: &pb::ListSessionsRequest) -> Result<Option<IpAddr>, ApiError> {
    let invalid = |rule: &str| ApiError::from(FieldViolation::new("address", rule));
    match request.address.as_str() {
        "" => Ok(None),
        _ if request.offline => Err(invalid("cannot be combined with offline")),
        text => text.parse().map(Some).map_err(|_| invalid("must be an IPv4 or IPv6 address without a port")),
    }
}

/// Converts a condition of a request, which matches everything if it is empty.
pub fn non_empty(text: &str) -> Option<SmolStr> {
    (!text.is_empty()).then(|| SmolStr::new(text))
}

/// The folders in which a token allows an action; `None` for all folders.
pub fn allowed_folders(token: &ApiToken, action: ApiAction) -> Option<FolderList> {
    let grants = token.grants.iter().filter(|grant| grant.allows(action));
    (!token.allows(action))
        .then(|| FolderList { ids: grants.map(|grant| grant.folder_id.to_string()).collect() })
}

/// Converts the result of [`allowed_folders`] on the node that receives it.
pub fn folders_from_pb(folders: Option<&FolderList>) -> Option<Vec<FolderId>> {
    folders.map(|folders| folders.ids.iter().map(|id| FolderId::new(id.as_str())).collect())
}

/// Converts a connection's counters and rates.
pub fn traffic(ConnectionMeters { received, sent, .. }: &ConnectionMeters) -> pb::SessionTraffic {
    pb::SessionTraffic {
        messages_received: received.messages,
        messages_sent: sent.messages,
        bytes_received: received.bytes,
        bytes_sent: sent.bytes,
        messages_received_per_second: received.messages_per_second(),
        messages_sent_per_second: sent.messages_per_second(),
        bytes_received_per_second: received.bytes_per_second(),
        bytes_sent_per_second: sent.bytes_per_second(),
    }
}

/// The sort key of a connection: its rate in tenths, and then its total.
pub fn traffic_rank(traffic: &pb::SessionTraffic, order: Order) -> (u64, u64) {
    let (rate, total) = match order {
        Order::Unspecified | Order::MessagesReceived => {
            (traffic.messages_received_per_second, traffic.messages_received)
        }
        Order::MessagesSent => (traffic.messages_sent_per_second, traffic.messages_sent),
        Order::BytesReceived => (traffic.bytes_received_per_second, traffic.bytes_received),
        Order::BytesSent => (traffic.bytes_sent_per_second, traffic.bytes_sent),
    };
    ((rate * 10.0).round() as u64, total)
}

/// The dropped messages of a queue, by the name of their reason.
pub fn drops_by_reason(totals: Option<QueueTotals>) -> HashMap<String, u64> {
    let drops = totals.unwrap_or_default().drops();
    drops.map(|(reason, messages)| (reason.as_str().to_owned(), messages)).collect()
}

/// Converts the queue state of a session or shared subscription.
pub fn queue_state(report: &QueueReport) -> pb::QueueState {
    pb::QueueState {
        messages: report.messages,
        bytes: report.bytes,
        oldest_at: report.oldest_at.map(timestamp),
        dropped: report.dropped,
        last_dropped_at: report.last_dropped_at.map(timestamp),
        last_drop_reason: report.last_drop_reason.map_or("", DropReason::as_str).to_owned(),
        accepted: report.totals.map(|totals| totals.accepted),
        delivered: report.totals.map(|totals| totals.delivered),
        drops: drops_by_reason(report.totals),
        stalled_since: report.stalled_since.map(timestamp),
    }
}

/// When an offline session expires at the earliest; `None` if it is connected or never expires. The date includes
/// pauses once the session has outlived its original date.
pub fn expires_at(catalog: &Catalog, persistence: &Persistence) -> Option<Timestamp> {
    let left_at = left_at(persistence).filter(|_| persistence.expiry_s != FOREVER_S)?;
    let postponed = persistence.postponed_until().map(|until| catalog.running_time().date_of(until));
    Some(postponed.unwrap_or(left_at.plus_seconds(persistence.expiry_s.into())))
}

/// The disconnect time. Defaults to now, because after a node failure the catalog records the time slightly later.
fn left_at(persistence: &Persistence) -> Option<Timestamp> {
    persistence.connection.is_none().then(|| persistence.left_at.unwrap_or_else(clock::now))
}

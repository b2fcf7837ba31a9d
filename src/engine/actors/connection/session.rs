//! The state of a connection after its CONNECT is accepted.

use std::cell::Cell;
use std::num::NonZeroU64;
use std::rc::Rc;
use std::sync::Arc;

use actix::prelude::Addr;
use smol_str::SmolStr;

use super::incoming::UnreleasedIdentifiers;
use super::order::RetainedOrder;
use super::recorded::PublishFault;
use super::retained::CatchUp;
use super::topic_aliases::TopicAliases;
use crate::actors::environment::ConnectionSettings;
use crate::actors::message::publisher_route::LastRoute;
use crate::actors::session::authenticator::ClientIdentity;
use crate::actors::session::lease::SessionLease;
use crate::actors::shard::ShardState;
use crate::actors::space::Space;
use crate::actors::space_actor::SpaceActor;
use crate::actors::space_actor::activity::{Activity, Reporter};
use crate::actors::store_pacing::PacedPublisher;
use crate::domain::catalog::Moment;
use crate::domain::device_type::DeviceType;
use crate::domain::pattern::ClientIdValue;
use crate::domain::principal::Principal;
use crate::domain::rate::Rate;
use crate::domain::session::{ClientName, SessionId};
use crate::domain::stamp::Stamp;
use crate::store::now_ns;

/// The persistent session of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PersistentAttachment {
    /// The session's ID, which also encodes the address of its queue.
    pub session: SessionId,
    /// The catalog position at which this connection attached. The queue serves only the newest connection.
    pub attached: Stamp,
}

/// A live session. It lives as long as its connection, and may be attached to a persistent one.
pub struct LiveSession {
    pub identity: ClientIdentity,
    /// Tracks whether the session is open in the catalog.
    pub session_lease: Arc<SessionLease>,
    /// The username and the client ID, which may be empty.
    pub client: ClientName,
    pub space: Arc<Space>,
    pub space_actor: Addr<SpaceActor>,
    pub persistent: Option<PersistentAttachment>,
    /// Whether the client wanted its session to be kept after the connection.
    pub wants_persistence: bool,
    /// The expiry that the client has asked for in its DISCONNECT, in seconds.
    pub(super) disconnect_expiry_s: Option<u32>,
    /// Whether the next packet is a command reply that has already been written to the Raft log.
    pub(super) has_reported_reply: bool,
    /// Set once a stored message is left unacknowledged: the partition that had no room for it.
    pub(super) withheld_stored_for: Option<u16>,
    /// Whether the client is an MQTT 3.x bridge, which needs No Local and Retain As Published but cannot request them.
    pub is_bridge: bool,
    /// As in the catalog's session.
    pub device_type: DeviceType,
    pub(super) last_route: LastRoute,
    /// The client's retained messages that are in flight through the Raft log.
    pub(super) logged: RetainedOrder,
    /// Set once the client has published a stored message.
    pub(super) paced: Option<Box<PacedPublisher>>,
    /// When the packets that are handled next were read, if they have waited.
    pub(super) arrival: Option<Box<Moment>>,
    /// The stored messages that new subscriptions must get before live messages.
    pub(super) catch_up: Option<Box<CatchUp>>,
    /// The applied Raft index when the next SUBSCRIBE was read. Set until its catch-up begins.
    pub(super) subscribe_index: Option<NonZeroU64>,
    /// The packet IDs of the client's QoS 2 publishes that await PUBREL.
    pub(super) incoming: UnreleasedIdentifiers,
    /// The partition that queues this client's messages for shared subscriptions and outputs. Computed on first use.
    pub(super) home: Option<u16>,
    pub(super) topic_aliases: TopicAliases,
    /// When the client's rate limit bucket is full again, see [`crate::domain::rate::Rate`].
    full_at_ns: u64,
    /// The minute, wrapping around, in which messages that were dropped at the rate limit were last reported.
    pub(super) rate_reported_in_minute: Option<u16>,
    pub(super) reporter: Option<Rc<Reporter>>,
    /// Set while a device's PUBLISH is being rejected.
    pub(super) fault: Cell<Option<Box<PublishFault>>>,
}

impl LiveSession {
    pub fn new(
        identity: ClientIdentity,
        session_lease: Arc<SessionLease>,
        client_id: SmolStr,
        space: Arc<Space>,
        space_actor: Addr<SpaceActor>,
    ) -> Self {
        let reporter = identity.device().map(|device| Reporter::new(device.clone(), space_actor.clone()));
        Self {
            client: ClientName { login: identity.principal.id().into(), client_id },
            identity,
            session_lease,
            space,
            space_actor,
            persistent: None,
            wants_persistence: false,
            disconnect_expiry_s: None,
            has_reported_reply: false,
            withheld_stored_for: None,
            is_bridge: false,
            device_type: DeviceType::default(),
            last_route: LastRoute::default(),
            logged: RetainedOrder::default(),
            paced: None,
            arrival: None,
            catch_up: None,
            subscribe_index: None,
            incoming: UnreleasedIdentifiers::default(),
            home: None,
            topic_aliases: TopicAliases::default(),
            full_at_ns: 0,
            rate_reported_in_minute: None,
            reporter,
            fault: Cell::new(None),
        }
    }

    /// The value of `{client_id}` in topic rules.
    pub(super) fn client_id_value(&self) -> ClientIdValue<'_> {
        if self.identity.is_view() {
            ClientIdValue::Missing
        } else {
            ClientIdValue::Sent(&self.client.client_id)
        }
    }

    /// The publish rate limit of this device connection, or of the whole broker namespace (U-M11).
    #[inline]
    pub(super) fn rate(&self, settings: &ConnectionSettings) -> Option<Rate> {
        match self.identity.principal {
            Principal::Device { .. } => {
                settings.device_rate.filter(|_| self.device_type != DeviceType::Service)
            }
            Principal::Broker(_) => settings.broker_rate,
            _ => None,
        }
    }

    /// Whether one more message is within [`Self::rate`].
    #[inline]
    pub(super) fn is_within_rate(&mut self, settings: &ConnectionSettings) -> bool {
        let Some(rate) = self.rate(settings) else { return true };
        if matches!(self.identity.principal, Principal::Broker(_)) {
            return self.space.admits(rate, now_ns());
        }
        let admitted = rate.admit(self.full_at_ns, now_ns());
        self.full_at_ns = admitted.unwrap_or(self.full_at_ns);
        admitted.is_some()
    }

    /// Records a device's activity for monitoring.
    pub(super) fn note(&self, shard: &mut ShardState, activity: Activity) {
        if let Some(reporter) = &self.reporter {
            reporter.note(activity, shard.time());
        }
    }
}

//! The live session of a connection: its identity, its topic space and its will.

use std::rc::Rc;
use std::sync::Arc;

use actix::prelude::Addr;
use smol_str::SmolStr;

use super::incoming::UnreleasedIdentifiers;
use super::order::Logged;
use super::retained::CatchUp;
use super::topic_aliases::TopicAliases;
use crate::actors::environment::ConnectionSettings;
use crate::actors::message::route::Route;
use crate::actors::session::authenticator::ClientIdentity;
use crate::actors::session::lease::SessionLease;
use crate::actors::shard::ShardState;
use crate::actors::space::Space;
use crate::actors::space::namesakes::is_shared;
use crate::actors::space_actor::SpaceActor;
use crate::actors::space_actor::activity::{Activity, Reporter};
use crate::domain::principal::Principal;
use crate::domain::rate::Rate;
use crate::domain::session::{SessionId, Will};
use crate::domain::stamp::Stamp;
use crate::store::now_ns;

/// The persistent session of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PersistentAttachment {
    /// The session, which names its queue.
    pub session: SessionId,
    /// When the connection began. Its queue obeys the newest.
    pub attached: Stamp,
}

/// A live session. It lives as long as its connection, and may be attached to a persistent one.
pub struct LiveSession {
    /// Who it is.
    pub identity: ClientIdentity,
    /// Its beginning and end in the log.
    pub session_lease: Arc<SessionLease>,
    /// Its client identifier as sent, possibly empty.
    pub client_id: SmolStr,
    /// Its topic space.
    pub space: Arc<Space>,
    /// The actor of its space.
    pub space_actor: Addr<SpaceActor>,
    /// Its persistent session, if it has one.
    pub persistent: Option<PersistentAttachment>,
    /// Its will, if the catalog cannot keep that yet. Published if the session ends without DISCONNECT.
    pub will: Option<Will>,
    /// Whether the client wanted its session to be kept after the connection.
    pub is_to_be_kept: bool,
    /// The expiry that the client has asked for in its DISCONNECT, in seconds.
    pub(super) parting_expiry_s: Option<u32>,
    /// Whether the log has the reply to a command that is handled next.
    pub(super) has_reported_reply: bool,
    /// Whether it is a bridge of MQTT 3.1 or 3.1.1, which cannot ask for the options that it needs.
    pub is_bridge: bool,
    /// The route of the last publish: most clients publish to one topic.
    pub(super) last_route: Option<Rc<Route>>,
    /// Its retained messages that are in flight through the log.
    pub(super) logged: Logged,
    /// What is still to be sent to its new subscriptions ahead of live messages.
    pub(super) catch_up: Option<Box<CatchUp>>,
    /// What it publishes with QoS 2.
    pub(super) incoming: UnreleasedIdentifiers,
    /// The partition in which groups get its messages, once it has sent one to a queue.
    pub(super) home: Option<u16>,
    /// Its topic aliases (MQTT 5).
    pub(super) topic_aliases: TopicAliases,
    /// When it may publish at full speed again, see [`crate::domain::rate::Rate`].
    full_at_ns: u64,
    reporter: Option<Rc<Reporter>>,
}

impl LiveSession {
    /// A session that has just begun.
    pub fn new(
        identity: ClientIdentity,
        session_lease: Arc<SessionLease>,
        client_id: SmolStr,
        space: Arc<Space>,
        space_actor: Addr<SpaceActor>,
        will: Option<Will>,
    ) -> Self {
        let reporter = identity.device().map(|device| Reporter::new(device.clone(), space_actor.clone()));
        Self {
            identity,
            session_lease,
            client_id,
            space,
            space_actor,
            will,
            persistent: None,
            is_to_be_kept: false,
            parting_expiry_s: None,
            has_reported_reply: false,
            is_bridge: false,
            last_route: None,
            logged: Logged::default(),
            catch_up: None,
            incoming: UnreleasedIdentifiers::default(),
            home: None,
            topic_aliases: TopicAliases::default(),
            full_at_ns: 0,
            reporter,
        }
    }

    /// Whether a newer session has had its login and client identifier. That of a device ends the older one instead.
    pub(super) fn is_superseded(&self) -> bool {
        is_shared(&self.identity.principal, &self.client_id)
            && !self.space.namesakes.is_newest(&self.client_id, self.session_lease.id)
    }

    /// The rate that limits the client, or its broker (U-M11).
    #[inline]
    pub(super) fn rate(&self, settings: &ConnectionSettings) -> Option<Rate> {
        match self.identity.principal {
            Principal::Device { .. } => settings.device_rate,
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

    /// Notes that a device is alive.
    pub(super) fn note(&self, shard: &mut ShardState, activity: Activity) {
        if let Some(reporter) = &self.reporter {
            reporter.note(activity, shard.time());
        }
    }
}

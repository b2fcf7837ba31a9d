//! Starts the actor of an accepted connection.

use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;

use actix::prelude::Actor;

use super::{ConnectionActor, Phase};
use crate::actors::environment::Environment;
use crate::actors::session::authenticator::{PeerCertificate, TokenLogin};
use crate::actors::shard;
use crate::actors::shard::buffer::{AnonymousEligibility, Transport};
use crate::actors::shard::link::ConnectionState;
use crate::actors::shard::wheel::TICK_MS;
use crate::domain::catalog::Catalog;
use crate::verify::jwt::JWT_BYTES_MAX;

/// Starts a connection's actor on the current thread, which must be a shard. During shutdown the connection is dropped
/// instead, because nothing would close it later.
pub fn start(
    environment: &Arc<Environment>,
    transport: Box<dyn Transport>,
    peer: SocketAddr,
    certificate: Option<PeerCertificate>,
) {
    begin(environment, transport, peer, certificate, None, false);
}

/// As [`start`], for a plain listener whose clients may log in without credentials.
pub fn start_admitting_anonymous(
    environment: &Arc<Environment>,
    transport: Box<dyn Transport>,
    peer: SocketAddr,
) {
    begin(environment, transport, peer, None, None, true);
}

/// As [`start`], for a session that the API opens for a caller at `peer`.
pub fn start_by_token(
    environment: &Arc<Environment>,
    transport: Box<dyn Transport>,
    peer: SocketAddr,
    token: TokenLogin,
) {
    begin(environment, transport, peer, None, Some(token), false);
}

fn begin(
    environment: &Arc<Environment>,
    transport: Box<dyn Transport>,
    peer: SocketAddr,
    certificate: Option<PeerCertificate>,
    token: Option<TokenLogin>,
    admits_anonymous: bool,
) {
    if environment.gate.is_stopping() {
        return;
    }
    let link = Rc::new(ConnectionState::new(transport));
    let connect_bytes_max = environment.settings.connect_bytes_max;
    link.read_bytes_max.set(connect_bytes_max);
    let shard = shard::current();
    let mut shard = shard.borrow_mut();
    shard.serve_under(&environment.lease);
    shard.use_queues(&environment.queues);
    shard
        .persistent_shared_subscriptions()
        .use_shared_subscriptions(&environment.spaces.groups, &environment.catalog);
    let slot = shard.insert(Rc::clone(&link));
    if let Some(outbox) = shard.get(slot.into()) {
        let ticks = environment.settings.connect_timeout.as_millis() / u128::from(TICK_MS);
        outbox.deadlines.handshake_ticks_max = u32::try_from(ticks).unwrap_or(u32::MAX).max(1);
    }
    drop(shard);
    let actor = ConnectionActor {
        environment: Arc::clone(environment),
        link,
        slot,
        peer,
        certificate,
        token,
        admits_anonymous,
        packet_bytes_max: connect_bytes_max,
        skipped_bytes: 0,
        phase: Phase::Opened,
    };
    actor.start();
}

impl ConnectionActor {
    /// Both the listener and the transport must allow an anonymous login.
    pub(super) fn anonymous_eligibility(&self) -> AnonymousEligibility {
        match self.link.transport.borrow().anonymous_eligibility() {
            AnonymousEligibility::Ineligible => AnonymousEligibility::Ineligible,
            _ if !self.admits_anonymous => AnonymousEligibility::UnlistedAddress,
            of_transport => of_transport,
        }
    }

    /// Raises the size limit of CONNECT once, if the cluster accepts JWTs. Returns whether the limit changed.
    #[cold]
    pub(super) fn make_room_for_jwt(&mut self) -> bool {
        let raised = self.environment.settings.connect_bytes_max.saturating_add(JWT_BYTES_MAX);
        let may_raise = matches!(self.phase, Phase::Opened)
            && self.packet_bytes_max < raised
            && self.environment.catalog.read(Catalog::accepts_jwts);
        if may_raise {
            self.packet_bytes_max = raised;
        }
        may_raise
    }
}

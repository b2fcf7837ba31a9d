//! CONNECT: the session is opened in the log, which ends the older one of the same client (U-M6).

use std::sync::Arc;

use actix::prelude::{AsyncContext, Context, Handler};

use super::SpaceActor;
use super::messages::{Attach, Attached, DeviceConnected, DeviceDisconnected, NotAttached};
use crate::actors::address::post::post_always;
use crate::actors::session::authenticator::{ClientIdentity, LoginRefusal};
use crate::actors::session::takeovers::{TakeoverPermit, TooMany};
use crate::clock;
use crate::domain::catalog::command::OpenSession;
use crate::domain::catalog::{Limit, Rejection};
use crate::domain::connection_event::Refusal;
use crate::mqtt::reason::Reason;
use crate::store::StoreError;

impl SpaceActor {
    fn attach(&self, attach: Attach, context: &Context<Self>) {
        let Attach { session_lease, client_id, identity, version, peer, reply } = attach;
        if session_lease.is_over() {
            // The connection is gone, and must not end an older session.
            return reply.release();
        }
        let actor = context.address();
        let admitted = match self.admit(&identity, &client_id) {
            Ok(admitted) => admitted,
            Err(TooMany) => {
                let reason = "sessions with this client identifier take over from each other too often";
                let refusal =
                    LoginRefusal { why: Refusal::TakeoversTooOften, ..unavailable(&identity, reason) };
                return reply.send(Attached { result: Err(NotAttached::TakenOverTooOften(refusal)) });
            }
        };
        let command = OpenSession {
            id: session_lease.id,
            epoch: session_lease.epoch,
            principal: identity.principal.clone(),
            client_id,
            credential: identity.credential.clone(),
            peer: Some(peer.ip().to_canonical()),
            at: clock::now(),
            version,
            request: None,
            will: None,
        };
        let space = Arc::clone(&self.space);
        self.services.session_leases.open(&session_lease, command, move |result| {
            drop(admitted);
            let result = match result {
                Ok(()) => {
                    if let Some(device) = identity.principal.device().cloned() {
                        post_always(&actor, DeviceConnected { device, peer: peer.ip(), at: clock::now() });
                    }
                    Ok(space)
                }
                Err(error) => Err(not_opened(&identity, &error)),
            };
            reply.send(Attached { result });
        });
    }

    /// Whether the client may open a session, if that takes over from another.
    fn admit(&self, identity: &ClientIdentity, client_id: &str) -> Result<Option<TakeoverPermit>, TooMany> {
        let Some(device) = identity.principal.device().filter(|_| !client_id.is_empty()) else {
            return Ok(None);
        };
        let (catalog, session_leases) = (&self.services.catalog, &self.services.session_leases);
        let rival = catalog.read(|catalog| {
            catalog.session_of_client(&identity.principal, client_id).map(|session| session.id)
        });
        // A client that has left is not a rival, though the log may not know that yet.
        let has_rival = rival.is_some_and(|rival| !session_leases.is_closing(rival));
        session_leases.takeovers.admit(device, client_id, has_rival, clock::monotonic()).map(Some)
    }
}

fn unavailable(identity: &ClientIdentity, reason: &'static str) -> LoginRefusal {
    LoginRefusal {
        code: Reason::ServerUnavailable,
        reason,
        why: Refusal::ServerUnavailable,
        known_entity: Some(identity.principal.id().to_owned()),
    }
}

fn not_opened(identity: &ClientIdentity, error: &StoreError) -> NotAttached {
    NotAttached::Refused(match error {
        StoreError::NoLeader { may_have_applied: false } => return NotAttached::NoLeader,
        StoreError::Rejected(Rejection::NotAdmitted(not_admitted)) => {
            LoginRefusal::not_admitted(identity, *not_admitted)
        }
        StoreError::Rejected(Rejection::TooMany { limit: Limit::ClientsPerBroker, .. }) => {
            unavailable(identity, "the broker has as many clients as its quota allows")
        }
        StoreError::Overloaded { .. } => unavailable(identity, "too many changes wait for the log"),
        StoreError::StorageFull { .. } => unavailable(identity, "the disk is full"),
        _ => unavailable(identity, "no session could be opened in the log"),
    })
}

impl Handler<Attach> for SpaceActor {
    type Result = ();

    fn handle(&mut self, message: Attach, context: &mut Self::Context) {
        self.attach(message, context);
    }
}

impl Handler<DeviceConnected> for SpaceActor {
    type Result = ();

    fn handle(&mut self, message: DeviceConnected, _context: &mut Self::Context) {
        self.note_login(message.device, message.peer, message.at);
    }
}

impl Handler<DeviceDisconnected> for SpaceActor {
    type Result = ();

    fn handle(&mut self, message: DeviceDisconnected, _context: &mut Self::Context) {
        self.note_disconnect(message.device, clock::now());
    }
}

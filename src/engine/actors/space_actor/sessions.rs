//! Opens the session for a CONNECT through the Raft log, taking over any older session of the same client (U-M6).

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use actix::fut::WrapFuture;
use actix::prelude::{ActorFutureExt, AsyncContext, Context, Handler};
use futures::future::join_all;

use super::SpaceActor;
use super::messages::{
    Attach, Attached, DeviceConnected, DeviceDisconnected, NotAttached, SessionDisplaced, WillEnded,
};
use crate::actors::address::post::post_always;
use crate::actors::session::authenticator::{ClientIdentity, LoginRefusal};
use crate::actors::session::event_log::EventLog;
use crate::actors::session::takeovers::{TakeoverPermit, TooMany};
use crate::actors::space::connection_share;
use crate::actors::space::traffic::Presence;
use crate::clock;
use crate::domain::catalog::command::OpenSession;
use crate::domain::catalog::{Catalog, Limit, Rejection, SessionRequest, WillFate};
use crate::domain::connection_event::Refusal;
use crate::domain::fairness::SharedResource;
use crate::domain::queue::QueueAddress;
use crate::domain::session::{ClientName, DisplacementCandidate};
use crate::mqtt::reason::Reason;
use crate::store::StoreError;
use crate::store::queues::Queues;

/// How long a CONNECT waits for the size of a queue. A queue that does not answer counts as not empty.
const QUEUE_WAIT_MAX: Duration = Duration::from_secs(2);

/// How long a CONNECT beyond the takeover limit waits for its rival to close, and how often it checks. The rival may
/// have sent its DISCONNECT to another node, which then needs a commit to report it.
const RIVAL_WAIT_MAX: Duration = Duration::from_millis(250);
const RIVAL_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The first candidate whose queue is empty or, failing that, the first of all.
async fn prefer_empty(
    queues: Queues,
    event_log: Arc<EventLog>,
    candidates: Vec<DisplacementCandidate>,
) -> Option<DisplacementCandidate> {
    let (queues, event_log) = (&queues, &event_log);
    let if_empty = |candidate: DisplacementCandidate| async move {
        let address = [QueueAddress::of(candidate.session)?];
        let reports = tokio::time::timeout(QUEUE_WAIT_MAX, queues.describe(&address)).await;
        let messages = reports.ok().and_then(|reports| Some(reports.ok()?.first()?.messages));
        event_log.displaced_queues.note(candidate.session, messages);
        (messages == Some(0)).then_some(candidate)
    };
    let empty = join_all(candidates.iter().copied().map(if_empty)).await;
    empty.into_iter().flatten().next().or(candidates.first().copied())
}

impl SpaceActor {
    /// The persistent sessions that could be evicted to make room for this client. Empty unless a quota is reached.
    fn displacement_candidates(&self, attach: &Attach) -> Vec<DisplacementCandidate> {
        let principal = &attach.identity.principal;
        if attach.request.is_none_or(|it| it.expiry_s == 0) {
            return Vec::new();
        }
        self.services.catalog.read(|catalog| {
            match catalog.persistent_session_of_client(principal, &attach.client_id) {
                Some(_) => Vec::new(),
                None => catalog.displacement_candidates(principal, attach.has_keep_alive),
            }
        })
    }

    /// `patience` is how much longer the CONNECT may wait for a rival to close.
    fn attach(&self, attach: Attach, patience: Duration, context: &mut Context<Self>) {
        if attach.session_lease.is_over() {
            // The connection is gone, and must not end an older session.
            return attach.reply.release();
        }
        let client = ClientName::new(&attach.identity.principal, &attach.client_id);
        match self.admit(&attach.identity, client, attach.request) {
            Err(TooMany) if !patience.is_zero() => {
                let patience = patience.saturating_sub(RIVAL_POLL_INTERVAL);
                context.run_later(RIVAL_POLL_INTERVAL, move |actor, context| {
                    actor.attach(attach, patience, context)
                });
            }
            admitted => self.open(attach, admitted, context),
        }
    }

    fn open(
        &self,
        attach: Attach,
        admitted: Result<Option<TakeoverPermit>, TooMany>,
        context: &Context<Self>,
    ) {
        let Attach { session_lease, client_id, identity, version, peer, request, will, reply, .. } = attach;
        // Count the connection while the proposal is pending, so that a burst of CONNECTs cannot all pass the check.
        let connecting = Presence::new(&self.space.traffic);
        if !self.is_within_share(&identity, &client_id, session_lease.id.node) {
            let reason =
                "fair share exceeded: the node's remaining connections are reserved for smaller users";
            let refusal =
                LoginRefusal { why: Refusal::ConnectionShareLimit, ..unavailable(&identity, reason) };
            return reply.send(Attached { result: Err(NotAttached::Refused(refusal)) });
        }
        let actor = context.address();
        let admitted = match admitted {
            Ok(admitted) => admitted,
            Err(TooMany) => {
                let reason = "sessions with this client ID take over from each other too often";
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
            request,
            will,
            notes_use: true,
        };
        let space = Arc::clone(&self.space);
        self.services.session_leases.open(&session_lease, command, move |result| {
            drop(admitted);
            drop(connecting);
            let result = match result {
                Ok(()) => {
                    if let Some(device) = identity.device().cloned() {
                        post_always(&actor, DeviceConnected { device, peer: peer.ip(), at: clock::now() });
                    }
                    Ok(space)
                }
                Err(error) => Err(not_opened(&identity, &error)),
            };
            reply.send(Attached { result });
        });
    }

    /// A device that replaces its own connection to this node is always within its share.
    fn is_within_share(&self, identity: &ClientIdentity, client_id: &str, node: u32) -> bool {
        let dispatcher = &self.services.dispatcher;
        let open = dispatcher.shards.iter().map(|shard| shard.counters.connections_open.get()).sum();
        self.services.catalog.read(|catalog| {
            connection_share::admits(&dispatcher.spaces, &self.space, open, catalog)
                || catalog
                    .session_of_client(&identity.principal, client_id)
                    .is_some_and(|it| it.id.node == node)
        })
    }

    /// Applies the takeover rate limit. Returns `Ok(None)` for a kind of session that never takes over another.
    fn admit(
        &self,
        identity: &ClientIdentity,
        client: ClientName,
        request: Option<SessionRequest>,
    ) -> Result<Option<TakeoverPermit>, TooMany> {
        let (principal, client_id) = (&identity.principal, client.client_id.as_str());
        let (catalog, session_leases) = (&self.services.catalog, &self.services.session_leases);
        let find = |catalog: &Catalog| {
            let known = catalog.persistent_session_of_client(principal, client_id);
            let is_kept =
                || request.is_some_and(|it| catalog.granted_expiry_s(&self.space.id, it.expiry_s) > 0);
            let takes_over =
                !client_id.is_empty() && (principal.device().is_some() || known.is_some() || is_kept());
            let of_device = catalog.session_of_client(principal, client_id).map(|session| session.id);
            let rival = of_device.or_else(|| catalog.connection_of(known?));
            (takes_over, rival.filter(|id| catalog.connection(*id).is_some_and(|it| !catalog.is_ending(it))))
        };
        let (true, rival) = catalog.read(find) else { return Ok(None) };
        // Replacing a disconnected session is not a takeover, even if its close is not committed yet.
        let has_rival = rival.is_some_and(|rival| !session_leases.is_closing(rival));
        session_leases.takeovers.admit(client, has_rival, clock::monotonic()).map(Some)
    }
}

fn unavailable(identity: &ClientIdentity, reason: &'static str) -> LoginRefusal {
    LoginRefusal {
        external_name: None,
        anonymous_obstacle: None,
        code: Reason::ServerUnavailable,
        reason,
        why: Refusal::ServerUnavailable,
        known_entity: Some(identity.principal.id().to_owned()),
    }
}

/// The refusal for a limit that keeps a session from opening, with the text for the client and the connection log.
fn at_limit(limit: Limit) -> Option<(Refusal, &'static str)> {
    Some(match limit {
        Limit::ClientsPerBroker => (
            Refusal::BrokerClientLimit,
            "the broker has as many clients as quotas.clients_per_broker_max allows",
        ),
        Limit::SessionsPerDevice => (
            Refusal::DeviceSessionLimit,
            "all persistent sessions that quotas.sessions_per_device_max allows are connected",
        ),
        Limit::ConnectionsPerUser => (
            Refusal::DeviceSessionLimit,
            "the user has as many connections as quotas.sessions_per_device_max allows",
        ),
        Limit::SessionsPerLogin => (
            Refusal::BackendSessionLimit,
            "all persistent sessions that quotas.sessions_per_login_max allows are connected",
        ),
        Limit::FolderQuota(SharedResource::Connections) => {
            (Refusal::FolderConnectionLimit, "folder quota exceeded: too many connections")
        }
        Limit::FolderQuota(_) => {
            (Refusal::FolderSessionLimit, "folder quota exceeded: too many persistent sessions")
        }
        Limit::Memory => (Refusal::MemoryLimit, "the node is low on memory"),
        _ => return None,
    })
}

fn not_opened(identity: &ClientIdentity, error: &StoreError) -> NotAttached {
    NotAttached::Refused(match error {
        StoreError::NoLeader { may_have_applied: false } => return NotAttached::NoLeader,
        StoreError::Rejected(Rejection::NotAdmitted(not_admitted)) => {
            LoginRefusal::not_admitted(identity, *not_admitted)
        }
        StoreError::Rejected(Rejection::TooMany { limit, .. })
            if let Some((why, reason)) = at_limit(*limit) =>
        {
            LoginRefusal { why, ..unavailable(identity, reason) }
        }
        StoreError::Overloaded { .. } => {
            unavailable(identity, "too many changes are waiting for the Raft log")
        }
        StoreError::StorageFull { .. } => unavailable(identity, "the disk is full"),
        _ => unavailable(identity, "the session could not be committed to the Raft log"),
    })
}

impl Handler<Attach> for SpaceActor {
    type Result = ();

    fn handle(&mut self, mut message: Attach, context: &mut Self::Context) {
        let candidates = self.displacement_candidates(&message);
        if candidates.is_empty() {
            return self.attach(message, RIVAL_WAIT_MAX, context);
        }
        let (queues, event_log) =
            (self.services.dispatcher.queues.clone(), Arc::clone(&self.services.event_log));
        let choice = prefer_empty(queues, event_log, candidates).into_actor(self);
        context.spawn(choice.map(move |displace, actor, context| {
            message.request = message.request.map(|request| SessionRequest { displace, ..request });
            actor.attach(message, RIVAL_WAIT_MAX, context);
        }));
    }
}

impl Handler<SessionDisplaced> for SpaceActor {
    type Result = ();

    fn handle(&mut self, SessionDisplaced(session, cause): SessionDisplaced, _context: &mut Self::Context) {
        self.services.event_log.session_displaced(&session, cause);
    }
}

impl Handler<WillEnded> for SpaceActor {
    type Result = ();

    fn handle(&mut self, WillEnded { will, fate }: WillEnded, _context: &mut Self::Context) {
        match fate {
            WillFate::Refused => self.services.event_log.will_refused(&will.principal, &will.will.topic),
            WillFate::Published { topic, retain, is_stored: false, .. } if retain || topic.is_permanent() => {
                self.services.dispatcher.messages_not_stored.fetch_add(1, Ordering::Relaxed);
            }
            WillFate::Published { .. } | WillFate::Withdrawn => {}
        }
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

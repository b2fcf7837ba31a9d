//! Processes a CONNECT packet, up to its CONNACK.
//!
//! There are four stages. The authenticator identifies the client. The topic space's actor limits the takeover rate. A
//! Raft entry opens or resumes the session, and may end an older one. Finally CONNACK is sent, after any earlier last
//! will of the client is delivered. The socket is not read meanwhile, so pipelined packets wait.
//!
//! While the node has no lease, the CONNECT waits before each stage. If the node does not expect a lease or the CONNECT
//! times out, the client gets return code 3 so that it tries another node.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix::fut::WrapFuture;
use actix::prelude::{ActorFutureExt, Addr, AsyncContext, Context};
use futures::FutureExt as _;
use smol_str::SmolStr;
use tracing::Span;
use zeroize::Zeroizing;

use super::connect_fields::{asked_expiry_s, reason, will_of, without_query};
use super::publish::receive_maximum;
use super::refuse::{announced_packet_bytes, is_bridge_state};
use super::session::{LiveSession, PersistentAttachment};
use super::topic_aliases;
use super::{ConnectionActor, Flow, Phase, departure};
use crate::actors::address::post::offer;
use crate::actors::address::slot::OutboxSlot;
use crate::actors::close::CloseReason;
use crate::actors::environment::Environment;
use crate::actors::session::authenticator::{
    ClientIdentity, LoginAttempt, LoginDecision, LoginRefusal, LoginVerdict,
};
use crate::actors::session::event_log::Presented;
use crate::actors::session::gate::GateVerdict;
use crate::actors::session::lease::SessionLease;
use crate::actors::session::reply::Reply;
use crate::actors::shard::pause::PauseReason;
use crate::actors::shard::{self, ShardState};
use crate::actors::space::Space;
use crate::actors::space::traffic::Presence;
use crate::actors::space_actor::SpaceActor;
use crate::actors::space_actor::messages::{Attach, Attached, NotAttached};
use crate::domain::catalog::{Catalog, SessionRequest};
use crate::domain::device_type::DeviceType;
use crate::domain::pattern::ClientIdValue;
use crate::domain::queue::{QueueAddress, QueueId};
use crate::domain::resolve;
use crate::domain::session::{ClientName, SessionId, Will};
use crate::mqtt::frame::Frame;
use crate::mqtt::packet::connect::{
    ConnackProperties, ConnectRef, ConnectReturnCode, announced_version, announces_bridge,
    check_client_identifier, decode_first, encode_connack,
};
use crate::mqtt::reason::Reason;
use crate::mqtt::version::Version;
use crate::mqtt::violation::ConnectError;
use crate::observe::traces;
use crate::store::isolation;

/// The state of a CONNECT that is being processed.
pub struct Connecting {
    pub(super) client_id: SmolStr,
    /// The username, to explain a refusal.
    pub(super) login: SmolStr,
    pub(super) keep_alive_s: u16,
    pub(super) clean_start: bool,
    /// How long the client wants its session to be kept.
    pub(super) session_expiry_s: u32,
    /// The queue that a new persistent session gets.
    queue: QueueId,
    pub(super) will: Option<Will>,
    is_bridge: bool,
    /// The size of the CONNECT packet.
    bytes: usize,
    pub(super) identity: Option<ClientIdentity>,
    span: Span,
    /// Whether traces have been told of the rejection, which the close would otherwise repeat.
    pub(super) is_rejection_traced: Cell<bool>,
    /// The requested session, which must be closed if the connection ends before CONNACK.
    pub(super) session_lease: Option<Arc<SessionLease>>,
    /// The actor that was asked for the session.
    space_actor: Option<Addr<SpaceActor>>,
}

/// The session that the catalog has granted to a connection.
struct Granted {
    client_id: SmolStr,
    persistent: Option<PersistentAttachment>,
    expiry_s: u32,
}

impl Granted {
    /// `None` if the session has already ended.
    fn find(catalog: &Catalog, lease: &SessionLease) -> Option<Self> {
        let connection = catalog.open_connection(lease.id, lease.epoch)?;
        let found = catalog
            .persistent_session_of(lease.id)
            .and_then(|id| Some((id, catalog.connected_persistence(id)?)));
        Some(Self {
            client_id: connection.client_id.clone(),
            persistent: found.map(|(session, it)| PersistentAttachment { session, attached: it.attached }),
            expiry_s: found.map_or(0, |(_, it)| it.expiry_s),
        })
    }
}

/// The next stage of a CONNECT, run as soon as the node serves.
enum ConnectStage {
    /// Authenticate the client.
    Verify(LoginAttempt),
    /// Request a session.
    Open(ClientIdentity),
    /// The session is open: send CONNACK.
    Begin(Arc<Space>),
}

/// Size in bytes of an MQTT 5 CONNACK with the properties that every client gets.
const CONNACK_BYTES: u32 = 18;

/// Extra CONNACK bytes for a client that requests a session expiry, because it may be granted a shorter one.
const SESSION_EXPIRY_BYTES: u32 = 5;

/// Extra CONNACK bytes for an assigned client ID: the longest ID and its property header.
const ASSIGNED_CLIENT_ID_BYTES: u32 = 31;

/// Bytes of a packet besides its payload, topic and properties, at most (U-M10: packet limit = payload limit + topic +
/// 16).
const PACKET_OVERHEAD_BYTES: usize = 16;

/// Longest topic in bytes: its subtopic has at most 1024 characters of up to 4 bytes (U-T3), plus its first levels.
const TOPIC_BYTES_MAX: usize = 5 * 1024;

/// Delay before a session is requested again after the Raft log had no leader.
const NO_LEADER_RETRY_DELAY: Duration = Duration::from_millis(250);

impl ConnectionActor {
    pub(super) fn handle_connect(
        &mut self,
        shard: &mut ShardState,
        frame: &Frame<'_>,
        context: &mut Context<Self>,
    ) -> Flow {
        match decode_first(frame) {
            Ok(packet) => self.decide(shard, &packet, frame, context),
            Err(ConnectError::UnacceptableProtocolLevel { .. }) => {
                self.refuse(shard, Reason::UnsupportedProtocolVersion, None)
            }
            Err(ConnectError::Violation(violation)) => {
                if announced_version(frame) == Some(Version::V5) {
                    self.link.version.set(Version::V5);
                    if let Some(reason) = reason(violation) {
                        send_refusal(shard, self.slot, reason, Some(&violation.to_string()));
                    }
                }
                Flow::Close(self.violated(shard, violation))
            }
        }
    }

    fn decide(
        &mut self,
        shard: &mut ShardState,
        packet: &ConnectRef<'_>,
        frame: &Frame<'_>,
        context: &mut Context<Self>,
    ) -> Flow {
        self.link.version.set(packet.version);
        if let Some(outbox) = shard.get(self.slot.into()) {
            outbox.receive_maximum = packet.properties.receive_maximum;
            outbox.packet_bytes_max = packet.properties.packet_bytes_max;
            outbox.wants_problem_information = packet.properties.wants_problem_information;
        }
        if check_client_identifier(packet).is_err() {
            return self.refuse(shard, Reason::ClientIdentifierNotValid, None);
        }
        let assigned = if packet.client_id.is_empty() { ASSIGNED_CLIENT_ID_BYTES } else { 0 };
        let expiry = if packet.properties.session_expiry_s > 0 { SESSION_EXPIRY_BYTES } else { 0 };
        if packet.properties.packet_bytes_max < CONNACK_BYTES + assigned + expiry {
            // The client cannot even be sent the refusal (MQTT5-3.1.2-24).
            return Flow::Close(CloseReason::MessageTooLarge);
        }
        if packet.properties.authentication_method.is_some() {
            return self.refuse(
                shard,
                Reason::BadAuthenticationMethod,
                Some("log in with a password or certificate"),
            );
        }
        let username = packet.username.map(without_query);
        self.phase = Phase::Connecting(Box::new(Connecting {
            client_id: packet.client_id.into(),
            login: username.unwrap_or_default().into(),
            keep_alive_s: packet.keep_alive_s,
            clean_start: packet.clean_session,
            session_expiry_s: asked_expiry_s(packet),
            queue: QueueId(0),
            will: packet.will.as_ref().map(will_of),
            is_bridge: announces_bridge(frame),
            bytes: frame.len,
            identity: None,
            span: traces::connect(),
            is_rejection_traced: Cell::new(false),
            session_lease: None,
            space_actor: None,
        }));
        let attempt = LoginAttempt {
            username: username.map(Into::into),
            client_id: packet.client_id.into(),
            password: packet.password.map(|password| Zeroizing::new(password.to_vec())),
            certificate: self.certificate.clone(),
            presented: packet.password.is_none().then(|| self.note_certificate()).flatten(),
            token: self.token.clone(),
            has_untrusted_origin: self.link.transport.borrow().has_untrusted_origin(),
            anonymous: self.anonymous_eligibility(),
            peer: self.peer,
        };
        self.proceed(shard, ConnectStage::Verify(attempt), context)
    }

    /// Goes to the next stage, now or when the node serves.
    fn proceed(&mut self, shard: &mut ShardState, stage: ConnectStage, context: &mut Context<Self>) -> Flow {
        let (node, epoch) = match self.environment.gate.admittance() {
            GateVerdict::Open { node, epoch } => (node, epoch),
            GateVerdict::Later => return self.wait(shard, stage, context),
            GateVerdict::Shut => {
                return self.refuse_unavailable(shard, "the node is draining, or has no cluster");
            }
        };
        match stage {
            ConnectStage::Verify(attempt) => self.verify(shard, attempt, context),
            ConnectStage::Open(identity) => {
                let session_lease = SessionLease::new(self.slot.session(node), epoch);
                self.open(shard, identity, session_lease, context)
            }
            ConnectStage::Begin(space) => {
                if let Some(refusal) = self.late_revocation() {
                    return self.refuse_login(shard, &refusal);
                }
                let flow = self.begin(shard, epoch, space);
                self.watch_expiry(context);
                flow
            }
        }
    }

    /// Waits until the node serves. The CONNECT timeout keeps running and also ends this wait.
    fn wait(&mut self, shard: &mut ShardState, stage: ConnectStage, context: &mut Context<Self>) -> Flow {
        let Phase::Connecting(connecting) = &self.phase else { return Flow::Pause };
        let Some(permit) = self.environment.gate.permit(connecting.bytes) else {
            return self.refuse_unavailable(shard, "too many clients are waiting for the node to serve");
        };
        let gate = Arc::clone(&self.environment.gate);
        let waiting = async move {
            gate.until_decided().await;
            drop(permit);
        };
        self.proceed_after(waiting, stage, context);
        Flow::Pause
    }

    fn proceed_after(
        &self,
        event: impl Future<Output = ()> + 'static,
        stage: ConnectStage,
        context: &mut Context<Self>,
    ) {
        context.spawn(event.into_actor(self).map(move |(), actor, context| {
            let flow = actor.proceed(&mut shard::current().borrow_mut(), stage, context);
            actor.finish_stage(flow, context);
        }));
    }

    /// Acts on the result of a stage that ran asynchronously, after the packet was handled.
    fn finish_stage(&mut self, flow: Flow, context: &mut Context<Self>) {
        match flow {
            Flow::Close(reason) => self.close(&reason, context),
            Flow::Continue => self.link.resume(PauseReason::Connect),
            Flow::Pause | Flow::Later(_) | Flow::Unnumbered | Flow::Pipelined => {}
        }
    }

    fn verify(&mut self, shard: &mut ShardState, attempt: LoginAttempt, context: &mut Context<Self>) -> Flow {
        match self.environment.authenticator.decide(attempt, departure::watch(Rc::clone(&self.link))) {
            LoginVerdict::Now(decision) => self.decided(shard, decision, context),
            LoginVerdict::Later(pending) => {
                let done = pending.into_actor(self).map(|decision, actor, context| {
                    let flow = actor.decided(&mut shard::current().borrow_mut(), decision, context);
                    actor.finish_stage(flow, context);
                });
                context.spawn(done);
                Flow::Pause
            }
        }
    }

    fn decided(
        &mut self,
        shard: &mut ShardState,
        decision: LoginDecision,
        context: &mut Context<Self>,
    ) -> Flow {
        match decision {
            Ok(identity) => self.proceed(shard, ConnectStage::Open(identity), context),
            Err(refusal) => self.refuse_login(shard, &refusal),
        }
    }

    fn open(
        &mut self,
        shard: &mut ShardState,
        identity: ClientIdentity,
        session_lease: Arc<SessionLease>,
        context: &mut Context<Self>,
    ) -> Flow {
        let Phase::Connecting(connecting) = &mut self.phase else { return Flow::Pause };
        let environment = &self.environment;
        let space = environment.spaces.space(&identity.principal.space());
        let space_actor = environment.space_actors.get_or_start(space, &environment.space_services);
        self.link.epoch.set(session_lease.epoch);
        let request = connecting.request(environment);
        if request.is_some() {
            // QoS 0 messages for a resumed session can arrive before the CONNACK is written, so hold them back.
            shard.hold(self.slot.into());
        }
        let will = connecting.will.as_ref().filter(|will| !is_bridge_state(&will.topic));
        let attach = Attach {
            session_lease: Arc::clone(&session_lease),
            client_id: connecting.client_id.clone(),
            identity: identity.clone(),
            version: self.link.version.get(),
            peer: self.peer,
            request,
            has_keep_alive: connecting.keep_alive_s > 0,
            will: will.cloned(),
            reply: Reply::new(context.address().recipient(), shard.shards(), self.slot),
        };
        connecting.identity = Some(identity);
        if let Err((_, attach)) = offer(&space_actor, attach) {
            attach.reply.release();
            return self.refuse_unavailable(shard, "too many clients are connecting at once");
        }
        connecting.session_lease = Some(session_lease);
        connecting.space_actor = Some(space_actor);
        Flow::Pause
    }

    /// Handles the space actor's response to the session request.
    pub(super) fn attached(&mut self, message: Attached, context: &mut Context<Self>) {
        let Attached { result } = message;
        let Phase::Connecting(connecting) = &mut self.phase else { return };
        let shard = shard::current();
        let flow = match result {
            Ok(space) => {
                let earlier_wills = |(identity, lease): (&ClientIdentity, &Arc<SessionLease>)| {
                    let client = ClientName::new(&identity.principal, &connecting.client_id);
                    self.environment.session_leases.earlier_wills(client, (lease.id, lease.epoch))
                };
                let opened = connecting.identity.as_ref().zip(connecting.session_lease.as_ref());
                if let Some(wills) = opened.and_then(earlier_wills) {
                    return self.proceed_after(wills, ConnectStage::Begin(space), context);
                }
                if let Some(turn) = shard.borrow_mut().await_turn() {
                    return self.proceed_after(turn.map(drop), ConnectStage::Begin(space), context);
                }
                self.proceed(&mut shard.borrow_mut(), ConnectStage::Begin(space), context)
            }
            Err(NotAttached::NoLeader) => {
                connecting.session_lease = None;
                if let Some(identity) = connecting.identity.take() {
                    let pause = actix_rt::time::sleep(NO_LEADER_RETRY_DELAY);
                    self.proceed_after(pause, ConnectStage::Open(identity), context);
                }
                Flow::Pause
            }
            Err(NotAttached::TakenOverTooOften(refusal)) => {
                let mut shard = shard.borrow_mut();
                shard.handle().counters.takeovers_refused.add(1);
                self.refuse_login(&mut shard, &refusal)
            }
            Err(NotAttached::Refused(refusal)) => self.refuse_login(&mut shard.borrow_mut(), &refusal),
        };
        self.finish_stage(flow, context);
    }

    /// Sends CONNACK and starts the live session.
    fn begin(&mut self, shard: &mut ShardState, epoch: u64, space: Arc<Space>) -> Flow {
        let mut connecting = match std::mem::replace(&mut self.phase, Phase::Closed) {
            Phase::Connecting(connecting) => connecting,
            other => {
                self.phase = other;
                return Flow::Continue;
            }
        };
        let (Some(identity), Some(session_lease), Some(space_actor)) =
            (connecting.identity.take(), connecting.session_lease.take(), connecting.space_actor.take())
        else {
            unreachable!("a session is asked for only with an identity")
        };
        // Since the session was opened, a snapshot may have removed it, and the node may have begun another epoch.
        let granted = self.environment.catalog.read(|catalog| Granted::find(catalog, &session_lease));
        let Some(granted) = granted.filter(|_| epoch == session_lease.epoch) else {
            self.phase =
                Phase::Connecting(Box::new(Connecting { session_lease: Some(session_lease), ..*connecting }));
            return self.refuse(shard, Reason::ServerUnavailable, None);
        };
        self.environment.event_log.connected(&identity, self.peer, &granted.client_id);
        if connecting.session_expiry_s > 0 && granted.persistent.is_none() && self.token.is_none() {
            self.environment.event_log.session_not_kept(&identity.principal, self.peer.ip());
        }
        if let Some(will) = connecting.will.as_ref().filter(|will| !is_bridge_state(&will.topic)) {
            self.check_will(&identity, &granted.client_id, &will.topic);
        }
        let settings = &self.environment.settings;
        self.packet_bytes_max = settings.payload_bytes_max + TOPIC_BYTES_MAX + PACKET_OVERHEAD_BYTES;
        if self.link.version.get().has_properties() {
            self.packet_bytes_max += settings.properties_bytes_max;
        }
        self.link.read_bytes_max.set(usize::MAX);
        self.link.is_live.set(true);
        self.link.transport.borrow_mut().adapt_to_client(&identity.principal, connecting.keep_alive_s);
        shard.start_keep_alive(self.slot, connecting.keep_alive_s);
        if let Some(outbox) = shard.get(self.slot.into()) {
            outbox.presence = Some(Presence::new(&space.traffic));
        }
        shard.handle().counters.connects_accepted.add(1);
        self.trace_connect(&connecting, &identity.principal, &granted.client_id);
        self.accept(shard, &connecting, session_lease.id, &granted);
        if let Some(attachment) = granted.persistent {
            self.begin_feed(shard, attachment, &session_lease, connecting.queue);
        }
        shard.release(self.slot.into());
        let Connecting { session_expiry_s, is_bridge, span, .. } = *connecting;
        traces::connected(&span, ConnectReturnCode::Accepted as u8);
        let mut session = LiveSession::new(identity, session_lease, granted.client_id, space, space_actor);
        session.persistent = granted.persistent;
        session.wants_persistence = session_expiry_s > 0;
        session.is_bridge = is_bridge;
        if session.identity.principal.device().is_some() {
            // A session that has already ended gets the type with the most checks, until its connection closes.
            let stored = |it: &Catalog| it.session(session.session_lease.id).map(|stored| stored.device_type);
            session.device_type = self.environment.catalog.read(stored).unwrap_or(DeviceType::User);
        }
        if let Some(reporter) = session.reporter.clone() {
            self.link.publish_watcher.get_or_init(|| reporter);
        }
        self.phase = Phase::Live(Box::new(session));
        self.start_recording(shard);
        Flow::Continue
    }

    /// Sends CONNACK 0, which announces the server's capabilities (MQTT5-3.2.2.3).
    fn accept(&self, shard: &mut ShardState, connecting: &Connecting, session: SessionId, granted: &Granted) {
        // An empty client ID is replaced by the session ID, or by the ID that the catalog gave a persistent session.
        let assigned = connecting.client_id.is_empty().then(|| match granted.persistent {
            Some(_) => granted.client_id.to_string(),
            None => session.to_string(),
        });
        let properties = ConnackProperties {
            session_expiry_s: Some(granted.expiry_s).filter(|it| *it != connecting.session_expiry_s),
            receive_maximum: Some(receive_maximum(&self.environment)),
            packet_bytes_max: u32::try_from(announced_packet_bytes(&self.environment.settings)).ok(),
            assigned_client_id: assigned.as_deref(),
            topic_alias_maximum: topic_aliases::offered(
                self.environment.settings.topic_aliases_max,
                !connecting.clean_start || connecting.session_expiry_s > 0,
            ),
            ..ConnackProperties::default()
        };
        let version = self.link.version.get();
        let queue = granted.persistent.and_then(|it| QueueAddress::of(it.session));
        // MQTT 3.1 has no Session Present flag.
        let is_present = version != Version::V3_1 && queue.is_some_and(|it| it.queue != connecting.queue);
        shard.send_control(self.slot, |out| {
            encode_connack(out, version, is_present, Reason::Success, &properties);
        });
    }

    /// Logs a forbidden last will topic at CONNECT. Otherwise the user would notice only when the last will is due.
    fn check_will(&self, identity: &ClientIdentity, client_id: &str, topic: &str) {
        let decide = |catalog: &Catalog| {
            let names = catalog.with_client(identity.credential.labels(), ClientIdValue::Sent(client_id));
            resolve::publish(&identity.principal, topic, &names)
        };
        if self.environment.catalog.read(decide).is_err() {
            self.environment.event_log.will_not_allowed(identity, topic);
        }
    }

    fn refuse_login(&self, shard: &mut ShardState, refusal: &LoginRefusal) -> Flow {
        let (login, client_id) = match &self.phase {
            Phase::Connecting(connecting) => (connecting.login.as_str(), connecting.client_id.as_str()),
            _ => ("", ""),
        };
        let transport = self.link.transport.borrow();
        let shown = Presented { login, client_id, certificate: transport.certificate().unwrap_or_default() };
        self.environment.event_log.refused(refusal, self.peer, &shown);
        self.environment.note_refused_login(refusal);
        self.trace_rejection(refusal.known_entity.as_deref(), &refusal.reason);
        self.refuse(shard, refusal.code, Some(refusal.public_reason()))
    }

    /// Rejects a CONNECT because the node is unavailable. Also writes to the client's connection log, which would
    /// otherwise show no attempt.
    fn refuse_unavailable(&self, shard: &mut ShardState, why: &str) -> Flow {
        if let Phase::Connecting(connecting) = &self.phase {
            let claimed = self.environment.catalog.read(|catalog| {
                let by_certificate =
                    || Some(catalog.by_certificate(&self.certificate.as_ref()?.digest)?.principal);
                catalog.principal(&connecting.login).or_else(by_certificate)
            });
            if let Some(principal) = claimed {
                self.environment.event_log.unavailable(&principal, self.peer, why);
            }
        }
        self.refuse(shard, Reason::ServerUnavailable, Some(why))
    }

    /// Sends a refusing CONNACK; only MQTT 5 clients also get the reason as text.
    fn refuse(&self, shard: &mut ShardState, reason: Reason, text: Option<&str>) -> Flow {
        let code = reason.return_code() as u8;
        if let Phase::Connecting(connecting) = &self.phase {
            traces::connected(&connecting.span, code);
        }
        send_refusal(shard, self.slot, reason, text);
        Flow::Close(CloseReason::Refused { code })
    }
}

impl Connecting {
    /// The request to resume or create a persistent session, if the client may do either.
    fn request(&mut self, environment: &Environment) -> Option<SessionRequest> {
        let (clean_start, expiry_s) = (self.clean_start, self.session_expiry_s);
        (!clean_start || expiry_s > 0).then(|| {
            self.queue = QueueId(rand::random());
            let partitions = environment.settings.partitions;
            let stopped_partitions = isolation::stopped_partitions(&environment.catalog, &environment.queues);
            let queue = self.queue;
            SessionRequest { clean_start, expiry_s, queue, partitions, stopped_partitions, displace: None }
        })
    }

    /// Sends "server unavailable", because the CONNECT has timed out or the node has stopped serving.
    pub(super) fn send_unavailable(&self, shard: &mut ShardState, slot: OutboxSlot) {
        let reason = Reason::ServerUnavailable;
        traces::connected(&self.span, reason.return_code() as u8);
        send_refusal(shard, slot, reason, None);
    }
}

fn send_refusal(shard: &mut ShardState, slot: OutboxSlot, reason: Reason, text: Option<&str>) {
    shard.handle().counters.connects_refused.add(1);
    let Some(outbox) = shard.get(slot.into()) else { return };
    let (version, reason_string) =
        (outbox.version(), text.and_then(|text| outbox.fitting_reason_string(text)));
    let properties = ConnackProperties { reason_string, ..ConnackProperties::default() };
    shard.send_control(slot, |out| encode_connack(out, version, false, reason, &properties));
}

//! Writes the connection log, one line per event. The texts match those that Yandex IoT Core documents, and are
//! Rookery's own for other events (U-I8).

use std::fmt;
use std::net::{IpAddr, SocketAddr};

use parking_lot::Mutex;

use crate::actors::close::CloseReason;
use crate::actors::refusal::MessageRefusal;
use crate::actors::session::authenticator::{ClientIdentity, LoginMethod, LoginRefusal};
use crate::actors::session::displaced_queues::DisplacedQueues;
use crate::actors::session::repeats::Repeats;
use crate::clock;
use crate::domain::connection_event::{Cause, ConnectionEvent, MessageFault, Refusal, SubscriptionFault};
use crate::domain::device_type::DeviceType;
use crate::domain::log_options::LogLevel;
use crate::domain::plain_text;
use crate::domain::principal::Principal;
use crate::domain::session::{DisplacementCause, Session, SessionId};
use crate::mqtt::packet::connect::ConnectReturnCode;
use crate::mqtt::packet_type::PacketType;
use crate::mqtt::reason::Reason;
use crate::mqtt::violation::Violation;
use crate::observe::calls::CallStatistics;
use crate::observe::connection_log::{ConnectionLog, ConnectionRecord, Level};
use crate::observe::incidents::{Incident, IncidentKind, IncidentTable};
use crate::observe::refusals::{self, TARGET};
use crate::observe::refused_clients::{self, Attempt};
use crate::store::CatalogHandle;
use crate::verify::jwt::{InvalidJwt, SignedJwt, looks_like_jwt};

/// The maximum number of filters listed in one log line.
const FILTERS_NAMED_MAX: usize = 100;

/// Escapes line breaks in client-supplied text, so that a client cannot forge a log line.
fn one_line(text: impl fmt::Display) -> String {
    plain_text::one_line(&text.to_string()).into_owned()
}

/// Redacts a JWT. Other brokers expect the token as the username, so clients may send it there.
pub(super) fn without_jwt(text: &str) -> &str {
    let bytes = text.trim().as_bytes();
    let is_jwt = looks_like_jwt(bytes) && !matches!(SignedJwt::parse(bytes), Err(InvalidJwt::Malformed));
    if is_jwt { "[token]" } else { text }
}

/// The contents of one connection log record.
struct EventRecord {
    /// The human-readable text.
    message: String,
    /// The machine-readable event.
    event: Option<ConnectionEvent>,
    /// The topic, filter, address or other subject of the event.
    subject: String,
}

/// A record without a machine-readable event.
impl From<String> for EventRecord {
    fn from(message: String) -> Self {
        Self { message, event: None, subject: String::new() }
    }
}

/// The credentials that a rejected client presented. Missing fields are empty.
#[derive(Debug, Clone, Copy)]
pub struct Presented<'a> {
    /// The username.
    pub login: &'a str,
    pub client_id: &'a str,
    /// The certificate, in DER.
    pub certificate: &'a [u8],
}

/// Logs connection events.
pub struct EventLog {
    catalog: CatalogHandle,
    /// The stored records, which users query by device, registry or broker.
    pub records: ConnectionLog,
    /// The events that status warnings report.
    pub incidents: IncidentTable,
    /// Kept apart from `incidents`, so that a fleet which drops messages on purpose displaces no warnings.
    pub dropped_publishes: IncidentTable,
    /// Kept apart for the same reason.
    pub dropped_deliveries: IncidentTable,
    /// The queue sizes of the sessions that may be deleted at a quota.
    pub displaced_queues: DisplacedQueues,
    /// The calls to devices through this node.
    pub calls: CallStatistics,
    repeats: Mutex<Repeats>,
}

impl EventLog {
    /// Writes to `records`, subject to each entity's log options in the catalog.
    pub fn new(catalog: CatalogHandle, records: ConnectionLog) -> Self {
        Self {
            catalog,
            records,
            incidents: IncidentTable::default(),
            dropped_publishes: IncidentTable::default(),
            dropped_deliveries: IncidentTable::default(),
            displaced_queues: DisplacedQueues::default(),
            calls: CallStatistics::default(),
            repeats: Mutex::default(),
        }
    }

    /// Writes an event to the node's log, and to the entity's connection log if its log options permit.
    fn note(&self, level: Level, entity: &str, entry: impl Into<EventRecord>) {
        let entry = entry.into();
        let message = &entry.message;
        match level {
            Level::Info => tracing::info!(target: TARGET, entity, "{message}"),
            Level::Warn => tracing::warn!(target: TARGET, entity, "{message}"),
            Level::Error => tracing::error!(target: TARGET, entity, "{message}"),
        }
        self.keep(level, entity, entry);
    }

    /// Writes an event only to the entity's connection log, if its log options permit.
    fn keep(&self, level: Level, entity: &str, entry: EventRecord) {
        let level_of_options = match level {
            Level::Info => LogLevel::Info,
            Level::Warn => LogLevel::Warn,
            Level::Error => LogLevel::Error,
        };
        let is_kept = self.catalog.read(|catalog| {
            // An entity that was deleted meanwhile has no options.
            catalog.log_options_of(entity).is_none_or(|options| options.admits(level_of_options))
        });
        if is_kept {
            let EventRecord { message, event, subject } = entry;
            self.records.write(ConnectionRecord {
                at_ns: clock::now().nanoseconds,
                level,
                entity: entity.to_owned(),
                folder: Some(self.folder_of(entity)),
                message,
                code: event.map_or("", ConnectionEvent::code).into(),
                subject,
            });
        }
    }

    /// Records an event for status warnings.
    pub fn incident(&self, principal: &Principal, kind: IncidentKind, topic: &str) {
        let table = match kind {
            IncidentKind::PublishDropped => &self.dropped_publishes,
            IncidentKind::DeliveriesDropped => &self.dropped_deliveries,
            _ => &self.incidents,
        };
        table.record(Incident {
            principal: principal.clone(),
            folder: self.folder_of(principal.id()).into(),
            kind,
            topic: topic.into(),
            at: clock::now(),
        });
    }

    /// Remembers that a connected client has reached a limit, for `refused`, `why` and the status warnings.
    #[cold]
    pub fn limit_reached(&self, connection: SessionId, why: Refusal) {
        let session = self.catalog.read(|catalog| catalog.connection(connection).cloned());
        let Some(session) = session.filter(|session| !session.is_view()) else { return };
        let Some((address, limit)) = session.peer.zip(why.limit()) else { return };
        let entity = session.principal.id();
        let attempt = Attempt {
            login: entity,
            client_id: without_jwt(&session.client_id),
            entity,
            folder: &self.folder_of(entity),
            ..Attempt::new(address, limit.cause)
        };
        refused_clients::remember(clock::monotonic(), &attempt);
    }

    /// Records a publish that was rejected at a quota or limit.
    pub fn publish_over_quota(
        &self,
        principal: &Principal,
        connection: SessionId,
        topic: &str,
        refusal: &MessageRefusal,
    ) {
        let limit = refusal.limit();
        self.incident(principal, IncidentKind::PublishOverQuota { limit }, topic);
        if let Some(limit) = limit {
            self.limit_reached(connection, limit);
        }
    }

    /// Empty if the entity does not exist.
    fn folder_of(&self, entity: &str) -> String {
        self.catalog.read(|catalog| catalog.folder_of_id(entity).map(ToString::to_string)).unwrap_or_default()
    }

    /// Logs a connect or disconnect. Live views go only to the node's log, because they would flood the entity's log.
    fn note_session(&self, level: Level, identity: &ClientIdentity, entry: EventRecord) {
        let entity = identity.principal.id();
        match identity.login {
            LoginMethod::Token(_) => tracing::info!(target: TARGET, entity, "{}", entry.message),
            _ => self.note(level, entity, entry),
        }
    }

    /// Logs an accepted CONNECT.
    pub fn connected(&self, identity: &ClientIdentity, peer: SocketAddr, client_id: &str) {
        let (entity, client_id) = (identity.principal.id(), one_line(without_jwt(client_id)));
        let credential = match &identity.login {
            LoginMethod::Certificate(fingerprint) => format!("cert: \"{fingerprint}\""),
            // A password client is logged with its username (U-A12).
            LoginMethod::Password(_) | LoginMethod::Anonymous(_) => format!("login: \"{entity}\""),
            LoginMethod::External(login) => one_line(&login.description),
            LoginMethod::Token(id) => format!("token: \"{id}\""),
        };
        // The mark comes last, so that the rest of the line keeps its documented form.
        let mark = if let LoginMethod::Anonymous(mark) = &identity.login { mark.as_str() } else { "" };
        let message =
            format!("connected, {credential}, address: \"{peer}\", clientID: \"{client_id}\"{mark}");
        let (event, subject) = (Some(ConnectionEvent::Connected), String::new());
        self.note_session(Level::Info, identity, EventRecord { message, event, subject });
    }

    /// Logs the end of a session.
    pub fn disconnected(&self, identity: &ClientIdentity, reason: &CloseReason) {
        let level = match reason {
            CloseReason::PublishNotAllowed { .. } => Level::Error,
            CloseReason::Disconnected | CloseReason::StreamEnded => Level::Info,
            _ => Level::Warn,
        };
        let (message, (end, subject)) = (format!("disconnected: {}", one_line(reason)), reason.end());
        if let CloseReason::SlowSubscriber(limit) = reason
            && !identity.is_view()
        {
            self.incident(&identity.principal, IncidentKind::SlowSubscriber(*limit), "");
        }
        let entry =
            EventRecord { message, event: Some(ConnectionEvent::Ended(end)), subject: one_line(subject) };
        if matches!(reason, CloseReason::ShuttingDown) && !matches!(identity.login, LoginMethod::Token(_)) {
            // A stop ends every session, so the node's log gets a total instead of a warning for each.
            let entity = identity.principal.id();
            tracing::debug!(target: TARGET, entity, "{}", entry.message);
            return self.keep(level, entity, entry);
        }
        self.note_session(level, identity, entry);
    }

    /// Logs a rejected message. Rate-limited, because the publisher may keep sending such messages. Returns whether
    /// the message was logged.
    pub fn message_refused(
        &self,
        principal: &Principal,
        session: SessionId,
        topic: &str,
        refusal: &MessageRefusal,
    ) -> bool {
        let fault = refusal.fault();
        if !self.repeats.lock().is_due(clock::monotonic(), session, (topic, fault)) {
            return false;
        }
        if fault == MessageFault::OverQuota {
            self.publish_over_quota(principal, session, topic, refusal);
        }
        let subject = one_line(topic);
        let message = format!("message refused: publish to topic \"{subject}\" {refusal}");
        let event = Some(ConnectionEvent::MessageRefused(fault));
        self.note(Level::Warn, principal.id(), EventRecord { message, event, subject });
        true
    }

    /// Logs filters that were rejected in a SUBACK.
    pub fn subscriptions_refused(
        &self,
        identity: &ClientIdentity,
        connection: SessionId,
        fault: SubscriptionFault,
        filters: &[&str],
    ) {
        // Users are routinely denied, for example before they own a device. Only a fault of the server is an incident.
        let is_routine = fault != SubscriptionFault::Unavailable
            && self.catalog.read(|catalog| catalog.type_of(&identity.principal)) == DeviceType::User;
        if let Some(filter) = filters.first().filter(|_| !identity.is_view() && !is_routine) {
            let kind = IncidentKind::SubscriptionRejected { connection, reason: fault.text() };
            self.incident(&identity.principal, kind, filter);
        }
        if fault == SubscriptionFault::Limit {
            self.limit_reached(connection, Refusal::SubscriptionLimit);
        }
        let mut message =
            format!("some of subscriptions failed: not allowed to subscribe: [{}]", named(filters));
        // Scripts match Yandex's line, so a reason is added only where that line would mislead.
        if fault != SubscriptionFault::NotAllowed {
            message.extend(["; reason: ", fault.text()]);
        }
        let (event, subject) =
            (Some(ConnectionEvent::SubscriptionRefused(fault)), filters.first().map(one_line));
        let entry = EventRecord { message, event, subject: subject.unwrap_or_default() };
        self.note(Level::Warn, identity.principal.id(), entry);
    }

    /// Logs granted filters that can never match, because the client looks healthy but receives nothing. Clients
    /// resubscribe on each connection, so the line in the node's log is rate-limited.
    pub fn unmatchable_subscriptions(&self, session: &Session, filters: &[&str]) {
        let (principal, address) = (&session.principal, session.peer);
        let remedy = match principal.device() {
            Some(_) if session.device_type.is_application() => {
                "an application reads only what topic rules grant to it"
            }
            Some(_) => "a device reads $me/device/commands/#, $me/device/config/# and its aliases",
            None => "a registry reads $devices/+/events/#, $devices/+/state/# and aliases of its devices",
        };
        let cause = Cause { problem: "subscriptions that nothing can match", remedy, code: "" };
        let (entity, message) =
            (principal.id(), format!("{}: [{}]; {remedy}", cause.problem, named(filters)));
        if address.is_some_and(|address| refusals::is_due(clock::monotonic(), address, cause).is_some()) {
            tracing::warn!(target: TARGET, entity, "{message}");
        }
        self.keep(Level::Warn, entity, message.into());
    }

    /// Logs that a client requested a persistent session but got a clean one. Most libraries do not warn about this,
    /// and repeat the request on each connection.
    pub fn session_not_kept(&self, principal: &Principal, address: IpAddr) {
        let remedy =
            "session_expiry of its registry or broker is 0; set it to keep sessions and their messages";
        let cause =
            Cause { problem: "the client asks for a persistent session and gets none", remedy, code: "" };
        let (now, entity) = (clock::monotonic(), principal.id());
        if !self.repeats.lock().is_due(now, entity, remedy) {
            return;
        }
        let message = format!("{}: {remedy}", cause.problem);
        if refusals::is_due(now, address, cause).is_some() {
            tracing::warn!(target: TARGET, entity, "{message}");
        }
        self.keep(Level::Warn, entity, message.into());
    }

    /// Logs that a persistent session was deleted to make room for another.
    pub fn session_displaced(&self, session: &Session, cause: DisplacementCause) {
        let has_own_limit = || self.catalog.read(|it| it.sessions_per_device(&session.principal)).is_some();
        let limit = match (cause, session.has_backend_limits()) {
            (DisplacementCause::GroupFull, _) => "the member limit of a shared subscription",
            (DisplacementCause::SessionQuota, false) if has_own_limit() => {
                "the registry's sessions_per_device"
            }
            (DisplacementCause::SessionQuota, false) => "quotas.sessions_per_device_max",
            (DisplacementCause::SessionQuota, true) => "quotas.sessions_per_login_max",
        };
        if cause == DisplacementCause::SessionQuota
            && let Some(messages) = self.displaced_queues.take(session.id)
        {
            self.incident(&session.principal, IncidentKind::QueueDisplaced { messages, limit }, "");
        }
        let subject = one_line(&session.client_id);
        let message = format!("persistent session \"{subject}\" deleted: a new client reached {limit}");
        let event = Some(ConnectionEvent::SessionDisplaced);
        self.note(Level::Warn, session.principal.id(), EventRecord { message, event, subject });
    }

    /// Logs that stored messages did not fit into a new subscriber's queue.
    pub fn stored_messages_left_out(&self, identity: &ClientIdentity, count: usize) {
        let message = format!("{count} stored messages left out: the queue is full");
        self.note(Level::Warn, identity.principal.id(), message);
    }

    /// Reports that a subscriber misses QoS 0 messages. Skips the node's log, which one broadcast could flood.
    #[cold]
    pub fn deliveries_dropped(&self, identity: &ClientIdentity, client_id: &str) {
        if identity.is_view() {
            return;
        }
        let client_id = one_line(without_jwt(client_id));
        self.incident(&identity.principal, IncidentKind::DeliveriesDropped, &client_id);
        let message = format!("QoS 0 messages dropped: client \"{client_id}\" reads too slowly");
        self.keep(Level::Warn, identity.principal.id(), message.into());
    }

    /// Logs at CONNECT that the last will's topic is forbidden. The permission is checked again when the will is due.
    pub fn will_not_allowed(&self, identity: &ClientIdentity, topic: &str) {
        let message = format!(
            "the last will cannot be published with the current permissions: publish to topic \"{}\" not allowed",
            one_line(topic)
        );
        self.note(Level::Warn, identity.principal.id(), message);
    }

    /// Logs that a last will was dropped because its topic is forbidden.
    pub fn will_refused(&self, principal: &Principal, topic: &str) {
        let message = format!("will dropped: publish to topic \"{}\" not allowed", one_line(topic));
        self.note(Level::Warn, principal.id(), message);
    }

    /// Logs a CONNECT that was rejected because the node is unavailable. Skips the node's log, which a reconnecting
    /// fleet would flood.
    pub fn unavailable(&self, principal: &Principal, peer: SocketAddr, why: &str) {
        let message = format!("connection refused: {why}, address: \"{peer}\"");
        let event = Some(ConnectionEvent::Refused(Refusal::ServerUnavailable));
        self.keep(
            Level::Warn,
            principal.id(),
            EventRecord { message, event, subject: peer.ip().to_string() },
        );
    }

    /// Logs a failed authentication. The line never contains the password or an unknown username.
    pub fn refused(&self, refusal: &LoginRefusal, peer: SocketAddr, shown: &Presented<'_>) {
        let message = format!("authentication failed: {}, address: \"{peer}\"", refusal.reason);
        let (now, remedy) = (clock::monotonic(), remedy(refusal));
        let folder = refusal.known_entity.as_deref().map(|entity| self.folder_of(entity)).unwrap_or_default();
        let attempt = Attempt {
            folder: &folder,
            login: refusal.external_name.as_deref().unwrap_or(without_jwt(shown.login)),
            client_id: without_jwt(shown.client_id),
            certificate: shown.certificate,
            entity: refusal.known_entity.as_deref().unwrap_or_default(),
            anonymous_obstacle: refusal.anonymous_obstacle.as_ref(),
            ..Attempt::new(
                peer.ip(),
                Cause {
                    problem: refusal.reason,
                    remedy: remedy.unwrap_or_default(),
                    code: refusal.why.code(),
                },
            )
        };
        match &refusal.known_entity {
            Some(entity) => {
                // An overloaded server refuses every client; recording these would push out the refusals that need
                // action.
                if refusal.why != Refusal::ServerUnavailable {
                    refused_clients::remember(now, &attempt);
                }
                let (event, subject) =
                    (Some(ConnectionEvent::Refused(refusal.why)), attempt.address.to_string());
                self.note(Level::Warn, entity, EventRecord { message, event, subject });
            }
            None if remedy.is_some() => refusals::log_for_client(now, peer, &attempt),
            None => tracing::debug!(target: TARGET, "{message}"),
        }
    }
}

/// Filters as a human-readable list.
fn named(filters: &[&str]) -> String {
    let quoted = |filter: &&str| format!("\"{}\"", one_line(filter));
    let mut list = filters.iter().take(FILTERS_NAMED_MAX).map(quoted).collect::<Vec<_>>().join(", ");
    if let Some(more @ 1..) = filters.len().checked_sub(FILTERS_NAMED_MAX) {
        list.push_str(&format!(", and {more} more"));
    }
    list
}

/// Advice for fixing a failed authentication.
fn remedy(refusal: &LoginRefusal) -> Option<&'static str> {
    match refusal.code {
        _ if let Some(limit) = refusal.why.limit() => Some(limit.cause.remedy),
        _ if refusal.why.is_external() => Some("run `rookery refused` for advice"),
        _ if matches!(refusal.why, Refusal::AnonymousUnknownLogin | Refusal::AnonymousWrongPassword) => Some(
            "anonymous clients need the ID and a valid password of a broker namespace, device or registry",
        ),
        _ if refusal.why == Refusal::AnonymousOrigin => Some("if you trust the page, add its origin"),
        _ if refusal.why == Refusal::NotListed => {
            Some("create a device with that name (`rookery refused` shows it)")
        }
        _ if refusal.why == Refusal::Blocked => {
            Some("to admit the device again, run `rookery registry unblock`")
        }
        _ if refusal.why == Refusal::CertificateSignature => {
            Some("sign it with SHA-256 or SHA-384, or register it (`rookery device certificate add`)")
        }
        _ if refusal.why == Refusal::CertificateRevoked => {
            Some("issue a new certificate, or release its hold at the CA")
        }
        _ if refusal.why == Refusal::CertificateUsage => {
            Some("issue a client certificate, because the CA is strict")
        }
        _ if refusal.why == Refusal::AuthorityDates => {
            Some("renew the CA certificate, or check the clock of the server")
        }
        _ if refusal.why == Refusal::AuthorityRevoked => Some("issue a certificate from another CA"),
        _ if refusal.why == Refusal::CrlOutdated => {
            Some("store a current CRL (`rookery registry authority revoke`)")
        }
        _ if matches!(refusal.why, Refusal::CertificateName | Refusal::OtherMachine) => {
            Some("set the CA's name_from and name_pattern so that each machine has a unique, valid name")
        }
        _ if refusal.why == Refusal::CertificateDates => {
            Some("check the clock of the server, or give it a new certificate")
        }
        _ if refusal.why == Refusal::NameTaken => Some(
            "if you know who holds the certificate, run `rookery device certificate add` (`rookery refused` says more)",
        ),
        Reason::Banned => Some("enable the registry or the device"),
        _ if refusal.why == Refusal::OnboardingLimit => Some("raise that limit, or let it try again"),
        Reason::BadUserNameOrPassword => Some(
            "the username is the ID of a device, registry or broker, not its name (`rookery device list` shows IDs)",
        ),
        Reason::NotAuthorized => Some(
            "use the ID as the username with a password, or register a certificate (`rookery device certificate add`)",
        ),
        _ => None,
    }
}

/// The problem and its fix for a client that failed before authentication, if the user can act on it.
fn cause(reason: &CloseReason) -> Option<Cause> {
    const OTHER_VERSION: u8 = ConnectReturnCode::UnacceptableProtocolVersion as u8;
    const BAD_IDENTIFIER: u8 = ConnectReturnCode::IdentifierRejected as u8;
    /// A TLS client begins with the byte 0x16, which reads as a CONNECT with these flags.
    const FLAGS_OF_TLS: u8 = 0x6;
    let (why, problem, remedy) = match reason {
        CloseReason::TransportViolation(cause) => return Some(*cause),
        CloseReason::Violation(Violation::PacketTooLarge { .. }) => {
            return Refusal::ConnectSizeLimit.limit().map(|limit| limit.cause);
        }
        CloseReason::Refused { code: OTHER_VERSION } => (
            Refusal::OtherVersion,
            "it uses a version of MQTT that the server does not support",
            "set its protocol version to 5 or 3.1.1, which some clients call 4",
        ),
        CloseReason::Refused { code: BAD_IDENTIFIER } => (
            Refusal::BadClientId,
            "its client ID is too long, or empty without a clean session",
            "use a client ID of 1 to 256 bytes",
        ),
        CloseReason::Violation(Violation::ReservedFlags {
            packet_type: PacketType::Connect,
            flags: FLAGS_OF_TLS,
        }) => (
            Refusal::EncryptedOnPlainPort,
            "it speaks TLS, and this port is for plain MQTT",
            "connect it to the port for TLS (listen.mqtts)",
        ),
        _ => return None,
    };
    Some(Cause { problem, remedy, code: why.code() })
}

/// Logs a connection that closed before it had a session.
pub fn ended_before_connect(peer: SocketAddr, reason: &CloseReason) {
    if let Some(cause) = cause(reason) {
        refusals::log_for_address(clock::monotonic(), peer, cause);
    }
    tracing::debug!(target: TARGET, %peer, "disconnected before CONNECT was accepted: {}", one_line(reason));
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A line feed in a client ID must not let the client forge a log line.
    #[test]
    fn texts_of_clients_stay_within_their_line() {
        assert_eq!(one_line("Test_Device_Client"), "Test_Device_Client");
        assert_eq!(one_line("a\nINFO connected, login: \"b\""), "a\\nINFO connected, login: \"b\"");
        assert_eq!(one_line("день\u{7f}\u{1b}[31m"), "день\\u{7f}\\u{1b}[31m");
        assert_eq!(one_line("pump\u{202e}1"), "pump\\u{202e}1", "nor turned round");
    }
}

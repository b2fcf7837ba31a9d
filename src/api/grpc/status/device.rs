//! Diagnoses why a device is online or offline, from the catalog and the connection events of all nodes.

use std::sync::Arc;

use rookery_engine::clock;
use rookery_engine::domain::catalog::{
    AlarmFilter, Catalog, Device, Owner, PageRequest, RegistryStatus, SessionFilter,
};
use rookery_engine::domain::connection_event::{End, MessageFault, SubscriptionFault};
use rookery_engine::domain::principal::Principal;
use rookery_engine::domain::resolve::TopicOptions;
use rookery_engine::domain::timestamp::Timestamp;
use rookery_engine::domain::token::{ApiAction, ApiToken};
use rookery_outputs::gateways::GatewayBinding;
use rookery_proto::rookery::fleet::v1 as pb;
use rookery_proto::rookery::node::v1 as node;
use tokio::sync::Semaphore;
use tonic::Status;

use super::denied_topic::{self, PublishAdvice};
use super::events::{DiagnosedIdentity, anonymous_login_at, log_begins_at, reason};
use super::scan::on_own_thread;
use crate::api::convert;
use crate::api::error::ApiError;
use crate::api::grpc::recent;
use crate::api::grpc::request::{Backend, Call};
use crate::api::operators::ClusterAnswers;
use crate::api::queue_reports::QueueReports;
use crate::diagnosis::alarms::AlarmFacts;
use crate::diagnosis::anonymous::{LoginByName, with_login_by_name};
use crate::diagnosis::gateways;
use crate::diagnosis::language::{self, Language};
use crate::diagnosis::message::{RefusedMessage, refused_message};
use crate::diagnosis::reports::{rejected_since_last_report, with_last_report};
use crate::diagnosis::rollouts::{RolloutFacts, with_rollouts};
use crate::diagnosis::sessions::{CommandObstacle, PersistentSessionFacts, QueueFacts, WaitingCommands};
use crate::diagnosis::system_topics;
use crate::diagnosis::{DeviceFacts, Finding, Happening, Rival, diagnose};
use crate::fleet::rollouts::plan::DeviceInView;
use crate::fleet::rollouts::standing;
use crate::fleet::twin::StoredTwin;
use rookery_engine::domain::address::DEVICES;
use rookery_engine::domain::device_command::CommandStatus;

/// Maximum number of a device's persistent sessions to inspect.
const SESSIONS_MAX: usize = 1000;

/// From this many attempts on, an unacknowledged command is suspected of restarting its device.
const REBOOT_LOOP_ATTEMPTS: u32 = 3;

/// Answers `GetDeviceStatus`.
pub async fn status(
    backend: &Backend,
    request: &pb::GetDeviceStatusRequest,
    call: &Call,
    permits: &Arc<Semaphore>,
) -> Result<pb::DeviceStatus, Status> {
    if backend.catalog.read(|catalog| catalog.device(&request.device_id).is_none()) {
        // The access layer caught up only on a best-effort basis, so a new device may still be missing.
        backend.catalog.catch_up(None).await.map_err(ApiError::from)?;
    }
    let rollouts = rollouts_of(backend, &request.device_id, &call.caller.token, permits).await?;
    if !rollouts.is_empty() {
        call.audit.read_payloads_of(&request.device_id);
    }
    let last_messages = recent::last_messages(backend, call, &request.device_id);
    let (inquired, [last_in, last_out]) = tokio::join!(inquire(backend, request, &rollouts), last_messages);
    let status = match inquired? {
        // A device that disconnects during the inquiry has no session and no logged disconnect, as if its node had
        // failed. The second inquiry finds the disconnect.
        (status, true) if status.silent_nodes.is_empty() => inquire(backend, request, &rollouts).await?.0,
        (status, _) => status,
    };
    Ok(pb::DeviceStatus { last_in, last_out, ..status })
}

/// Empty unless the caller may read rollouts, and while this node is not serving.
async fn rollouts_of(
    backend: &Backend,
    device: &str,
    reader: &ApiToken,
    permits: &Arc<Semaphore>,
) -> Result<Vec<RolloutFacts>, Status> {
    let catalog = backend.catalog.view();
    let is_shown = |device: &&Arc<Device>| {
        let registry = catalog.registry(device.registry_id.as_str());
        registry.is_some_and(|it| reader.allows_in(&it.attributes.folder_id, ApiAction::ReadMessages))
            && !catalog.rollouts_of(&device.registry_id).is_empty()
            && backend.operators.stale_since().is_none()
    };
    let Some(device) = catalog.device(device).filter(is_shown).cloned() else { return Ok(Vec::new()) };
    let topics = backend.operators.topic_options();
    on_own_thread(permits, move || {
        Ok(standing::rollouts_of(
            DeviceInView { catalog: &catalog, device: &device, now: clock::now() },
            topics,
        ))
    })
    .await
}

/// The status, and whether it blames a failed node.
async fn inquire(
    backend: &Backend,
    request: &pb::GetDeviceStatusRequest,
    rollouts: &[RolloutFacts],
) -> Result<(pb::DeviceStatus, bool), Status> {
    let catalog = backend.catalog.view();
    let device = Arc::clone(catalog.require_device(&request.device_id).map_err(ApiError::from)?);
    let principal = Principal::Device { device: device.id.clone(), registry: device.registry_id.clone() };
    let identity = DiagnosedIdentity { catalog: &catalog, principal: &principal };
    let answers = identity.ask(&*backend.operators);
    let (answers, sessions) = tokio::join!(answers, kept_sessions(backend, &catalog, &device));
    let language = Language::of_tag(&request.language);
    // Take a new snapshot, because the events may be newer than the first one. The diagnosis can be slow, so it runs on
    // a blocking thread.
    let catalog = backend.catalog.view();
    let (rollouts, stale_since) = (rollouts.to_vec(), backend.operators.stale_since());
    let topics = backend.operators.topic_options();
    let inquiry = DiagnosisInput { catalog, device, principal, sessions, rollouts, stale_since, topics };
    let task = tokio::task::spawn_blocking(move || inquiry.answer(answers, language));
    task.await.map_err(|_| Status::internal("the status could not be determined"))
}

/// The persistent sessions of a device. Empty while this node is not serving, because its data may be stale.
async fn kept_sessions(backend: &Backend, catalog: &Catalog, device: &Device) -> Vec<PersistentSessionFacts> {
    if backend.operators.stale_since().is_some() {
        return Vec::new();
    }
    let filter = SessionFilter { entity: Some(device.id.as_str().into()), ..SessionFilter::default() };
    let sessions = catalog.persistent_sessions(&filter, &PageRequest::first(SESSIONS_MAX)).items;
    let reports = QueueReports::of(&backend.queues, catalog, sessions.iter().map(|session| session.id)).await;
    let kept = sessions.iter().filter_map(|session| {
        let persistence = &catalog.capped_persistence(session.id)?;
        Some(PersistentSessionFacts {
            client_id: session.client_id.to_string(),
            is_offline: persistence.connection.is_none(),
            expires_at: convert::session::expires_at(catalog, persistence),
            queue: reports.found.get(&session.id).map(|report| QueueFacts {
                waiting: report.messages,
                dropped: report.last_dropped_at.map(|at| (report.dropped, at)),
            }),
        })
    });
    kept.collect()
}

struct DiagnosisInput {
    catalog: Catalog,
    device: Arc<Device>,
    principal: Principal,
    sessions: Vec<PersistentSessionFacts>,
    rollouts: Vec<RolloutFacts>,
    stale_since: Option<Timestamp>,
    topics: TopicOptions,
}

impl DiagnosisInput {
    fn answer(
        &self,
        answers: ClusterAnswers<node::DeviceHistory>,
        language: Language,
    ) -> (pb::DeviceStatus, bool) {
        let ClusterAnswers { responses, silent_nodes } = answers;
        let identity = DiagnosedIdentity { catalog: &self.catalog, principal: &self.principal };
        let log_begins_at = log_begins_at(&responses);
        let anonymous_login_at = anonymous_login_at(&responses);
        let (happenings, evidence) = identity.merge(responses);
        let known = DeviceFacts { log_begins_at, ..self.known(happenings, silent_nodes) };
        let mut finding = diagnose(&known);
        let looping = self.looping_command();
        if looping.is_some()
            && let Finding::Online { rival, .. } = &mut finding
        {
            // A device that restarts takes over its own session.
            rival.take_if(|rival| *rival == Rival::TakesOver);
        }
        let mut refused = refused_message(&known, &finding);
        let silent = self.catalog.is_silent(&self.device.id);
        let silent_after_s = self.catalog.silence_threshold_s(&self.device);
        if silent && refused.is_none() {
            refused = rejected_since_last_report(&known, &finding);
        }
        let PublishAdvice { rule, denial, .. } = match (&mut finding, &mut refused) {
            (Finding::Ended { end: End::PublishNotAllowed, subject: topic, permission, .. }, _)
            | (_, Some(RefusedMessage { fault: MessageFault::NotAllowed, topic, permission, .. })) => {
                let advice = denied_topic::of_publish(&self.catalog, &self.principal, topic);
                *permission = advice.permission;
                advice
            }
            _ => PublishAdvice::default(),
        };
        let mut words = language::say(&finding, language);
        if let Finding::SubscriptionRefused { filter, fault: SubscriptionFault::NotAllowed, .. } = &finding
            && !system_topics::are_requested(filter)
            && let Some(denial) =
                denied_topic::of_subscription(&self.catalog, &self.principal, filter, self.topics)
        {
            words.advice = denial.advice(language);
        }
        if finding == Finding::NoCredential && self.may_be_child() {
            words.advice = gateways::advice_before_first_report(language).to_owned();
        }
        words = language::with_rejected_certificate(words, &finding, &known, language);
        if let Some(at) = anonymous_login_at {
            let login = LoginByName { at, name: &self.device.name, id: self.device.id.as_str() };
            words = with_login_by_name(words, &finding, &known, &login, language);
        }
        let twin = StoredTwin::read(&self.catalog, &self.device, "", known.now);
        if let Some(error) = twin.state_error().filter(|_| twin.expects_json()) {
            words = language::with_unreadable_state(&words, &error.to_string(), language);
        }
        if let Some(refused) = &refused {
            words = language::with_message(&words, refused, language);
        }
        if let Some(denial) = denial {
            words.advice = denial.advice_before(&words.advice, language);
        }
        let words = language::with_sessions(words, &self.sessions, language);
        let words = language::with_displaced_session(words, &known, language);
        let words = language::with_limit(words, &known, language);
        let words = language::with_commands(
            words,
            looping.or_else(|| self.waiting_commands(known.online_since.is_some())).as_ref(),
            language,
        );
        let words = with_rollouts(words, &self.rollouts, language);
        let words = with_last_report(words, &known, silent_after_s.filter(|_| silent), language);
        let alarms = self.alarms(known.now);
        let words = alarms.after(words, language);
        let rollouts = self.rollouts.iter().map(|facts| {
            let (status, reason) = facts.standing.codes();
            pb::DeviceRollout {
                name: facts.name.clone(),
                status: status.to_owned(),
                reason: reason.to_owned(),
            }
        });
        let status = pb::DeviceStatus {
            device_id: self.device.id.to_string(),
            device_name: self.device.name.to_string(),
            registry_id: self.device.registry_id.to_string(),
            reason: reason(&finding).into(),
            sentence: words.sentence,
            advice: identity.advice_with_id(words.advice, &finding, refused.as_ref(), language),
            evidence,
            missing_rule: rule.as_ref().map(convert::rule::rule),
            silent_nodes: known.silent_nodes,
            silent,
            last_report_time: known.monitoring.last_pub_activity_time.map(convert::timestamp),
            silent_after_s,
            rollouts: rollouts.collect(),
            last_in: None,
            last_out: None,
            alarms: alarms.names(),
        };
        (status, matches!(finding, Finding::Ended { end: End::NodeLost, .. }))
    }

    /// Empty while this node is not serving, because its data may be stale.
    fn alarms(&self, now: Timestamp) -> AlarmFacts {
        if self.stale_since.is_some() {
            return AlarmFacts::default();
        }
        let active = self.catalog.active_alarms_of(&self.device);
        let filter = AlarmFilter { device: Some(self.device.id.clone()), ..AlarmFilter::default() };
        let mutes = self.catalog.list_alarm_mutes(&filter, |_| true, now, 0, "");
        AlarmFacts {
            active: active.map(|it| (it.name.to_owned(), it.key.as_str().to_owned())).collect(),
            mutes: mutes
                .iter()
                .flat_map(|page| &page.mutes)
                .map(|it| (it.name.to_owned(), it.mute.end))
                .collect(),
        }
    }

    fn may_be_child(&self) -> bool {
        !self.device.device_type.is_application()
            && !GatewayBinding::all_of(&self.catalog, &self.device.registry_id).is_empty()
    }

    fn known(&self, happenings: Vec<Happening>, silent_nodes: Vec<String>) -> DeviceFacts {
        let (catalog, device) = (&self.catalog, &self.device);
        let registry = catalog.registry(device.registry_id.as_str());
        let owner = Owner::Device(device.id.clone());
        let has_password = catalog.passwords_of(&owner).is_ok_and(|passwords| !passwords.is_empty());
        let has_certificate =
            catalog.certificates_of(&owner).is_ok_and(|certificates| !certificates.is_empty());
        let name = registry.map(|registry| registry.attributes.name.as_str()).filter(|name| !name.is_empty());
        DeviceFacts {
            registry: name.unwrap_or(device.registry_id.as_str()).to_owned(),
            is_disabled: registry.is_some_and(|registry| registry.status == RegistryStatus::Disabled),
            is_device_disabled: device.is_disabled,
            has_credential: has_password
                || has_certificate
                || catalog.admits_external_devices(&device.registry_id),
            may_be_provisioned: !catalog.authorities_of(&device.registry_id).is_empty(),
            online_since: catalog.online_since(device),
            is_via_gateway: catalog.reports_via_gateway(device),
            subscriptions: catalog.filters_of(device),
            stale_since: self.stale_since,
            monitoring: catalog.monitoring(&device.id).unwrap_or_default(),
            happenings,
            silent_nodes,
            log_begins_at: None,
            now: clock::now(),
        }
    }

    /// Finds a command that is redelivered on every reconnect, which suggests a reboot loop.
    fn looping_command(&self) -> Option<WaitingCommands> {
        let command = self.catalog.commands_of(&self.device.id).iter().find(|it| {
            // If a command is still waiting despite a subscribed connection, the cause is its size rather than a loop.
            let awaits_connection =
                || it.status == CommandStatus::Waiting && !self.catalog.has_recipient(&self.device, it);
            it.attempts >= REBOOT_LOOP_ATTEMPTS && (it.carrier.is_some() || awaits_connection())
        })?;
        let obstacle = CommandObstacle::Unacknowledged {
            device: self.device.id.to_string(),
            command: command.id.to_string(),
            attempts: command.attempts,
        };
        self.stale_since.is_none().then_some(WaitingCommands { count: 1, obstacle })
    }

    /// Explains why commands are waiting. A subscribed connection gets a command immediately, and skips it only if it
    /// is too large or has expired.
    fn waiting_commands(&self, is_online: bool) -> Option<WaitingCommands> {
        let (device, now) = (&self.device, clock::now());
        let all = self.catalog.commands_of(&device.id).iter().filter(|_| self.stale_since.is_none());
        // The sentence about the device's rollouts explains a paused bulk command.
        let held = self.catalog.held_commands(device);
        let mut waiting = all.filter(|it| {
            it.status == CommandStatus::Waiting && now < it.expires_at && !held.contains(&it.id)
        });
        let first = waiting.next()?;
        let obstacle = if !is_online {
            CommandObstacle::Offline
        } else if self.catalog.has_recipient(device, first) {
            CommandObstacle::TooLarge(first.payload.len())
        } else {
            let own = format!("{DEVICES}/{}", device.id);
            CommandObstacle::Unsubscribed(first.topic(&device.id).replacen(&own, "$me/device", 1))
        };
        Some(WaitingCommands { count: 1 + waiting.count(), obstacle })
    }
}

//! Why one device is online or offline: what all nodes know of it, and what follows.

use std::cmp::Reverse;
use std::sync::Arc;

use rookery_engine::clock;
use rookery_engine::domain::catalog::{Catalog, Device, Owner, PageRequest, RegistryStatus, SessionFilter};
use rookery_engine::domain::connection_event::{ConnectionEvent, End, MessageFault};
use rookery_engine::domain::missing_rule::missing_rule;
use rookery_engine::domain::principal::Principal;
use rookery_engine::domain::resolve;
use rookery_engine::domain::rule::Rule;
use rookery_engine::domain::timestamp::Timestamp;
use rookery_proto::rookery::fleet::v1 as pb;
use rookery_proto::rookery::fleet::v1::device_status::Reason;
use rookery_proto::rookery::node::v1::{self as node, answer, question};
use tonic::Status;

use crate::api::convert;
use crate::api::error::ApiError;
use crate::api::grpc::call::Backend;
use crate::api::operators::{ClusterAnswers, ask_all};
use crate::api::queue_reports::QueueReports;
use crate::diagnosis::language::{self, Language};
use crate::diagnosis::message::{RefusedMessage, refused_message};
use crate::diagnosis::sessions::{CommandObstacle, KeptSession, QueueFacts, WaitingCommands};
use crate::diagnosis::{DeviceFacts, Finding, Happening, Permission, Resemblance, diagnose};
use rookery_engine::domain::address::DEVICES;
use rookery_engine::domain::device_command::CommandStatus;

/// Most entries of the evidence.
const EVIDENCE_MAX: usize = 20;

/// Most persistent sessions of a device that are looked at.
const SESSIONS_MAX: usize = 1000;

/// The log and the memory of a node record the same refusal at slightly different times.
const SAME_TIME_S: u64 = 2;

/// Answers `GetDeviceStatus`.
pub async fn status(
    backend: &Backend,
    request: &pb::GetDeviceStatusRequest,
) -> Result<pb::DeviceStatus, Status> {
    if backend.catalog.read(|catalog| catalog.device(&request.device_id).is_none()) {
        // The call has not waited long for the newest state, which may have the device.
        backend.catalog.catch_up(None).await.map_err(ApiError::from)?;
    }
    let catalog = backend.catalog.view();
    let device = Arc::clone(catalog.require_device(&request.device_id).map_err(ApiError::from)?);
    let address = catalog.monitoring(&device.id).and_then(|known| known.last_auth_ip);
    let question = question::Question::Device(node::AskDevice {
        id: device.id.to_string(),
        name: device.name.to_string(),
        address: address.map(|address| address.to_string()).unwrap_or_default(),
    });
    let answers = ask_all(&*backend.operators, &question, |answer| match answer {
        answer::Answer::Device(history) => Some(history),
        _ => None,
    });
    let (answers, sessions) = tokio::join!(answers, kept_sessions(backend, &catalog, &device));
    let language = Language::of_tag(&request.language);
    // The answers of the nodes may be newer than the first view, and evaluating them may take a while.
    let catalog = backend.catalog.view();
    let inquiry = Inquiry { catalog, device, sessions, stale_since: backend.operators.stale_since() };
    let finding_out = tokio::task::spawn_blocking(move || inquiry.answer(answers, language));
    finding_out.await.map_err(|_| Status::internal("the status could not be found out"))
}

/// The persistent sessions of a device; none while this node does not know how they are.
async fn kept_sessions(backend: &Backend, catalog: &Catalog, device: &Device) -> Vec<KeptSession> {
    if backend.operators.stale_since().is_some() {
        return Vec::new();
    }
    let filter = SessionFilter { entity: Some(device.id.as_str().into()), ..SessionFilter::default() };
    let sessions = catalog.persistent_sessions(&filter, &PageRequest::first(SESSIONS_MAX)).items;
    let reports = QueueReports::of(&backend.queues, catalog, sessions.iter().map(|session| session.id)).await;
    let kept = sessions.iter().filter_map(|session| {
        let persistence = catalog.persistence(session.id)?;
        Some(KeptSession {
            client_id: session.client_id.to_string(),
            is_offline: persistence.connection.is_none(),
            expires_at: convert::session::expires_at(persistence),
            queue: reports.found.get(&session.id).map(|report| QueueFacts {
                waiting: report.messages,
                dropped: report.last_dropped_at.map(|at| (report.dropped, at)),
            }),
        })
    });
    kept.collect()
}

/// An event with its text.
struct DescribedEvent {
    happening: Happening,
    text: String,
}

struct Inquiry {
    catalog: Catalog,
    device: Arc<Device>,
    sessions: Vec<KeptSession>,
    stale_since: Option<Timestamp>,
}

impl Inquiry {
    fn answer(&self, answers: ClusterAnswers<node::DeviceHistory>, language: Language) -> pb::DeviceStatus {
        let ClusterAnswers { told, silent_nodes } = answers;
        let mut told: Vec<DescribedEvent> =
            told.into_iter().flat_map(|(node, history)| self.told(&node, history)).collect();
        told.sort_by_key(|it| Reverse(it.happening.at));
        let evidence = told.iter().take(EVIDENCE_MAX).map(|it| pb::Evidence {
            at: Some(convert::timestamp(it.happening.at)),
            text: it.text.clone(),
            node: it.happening.node.clone(),
        });
        let evidence = evidence.collect();
        let known = self.known(told.into_iter().map(|it| it.happening).collect(), silent_nodes);
        let mut finding = diagnose(&known);
        let mut refused = refused_message(&known, &finding);
        let rule = match (&mut finding, &mut refused) {
            (Finding::Ended { end: End::PublishNotAllowed, subject: topic, permission, .. }, _)
            | (_, Some(RefusedMessage { fault: MessageFault::NotAllowed, topic, permission, .. })) => {
                self.rule_for(topic, permission)
            }
            _ => None,
        };
        let mut words = language::say(&finding, language);
        if let Some(refused) = &refused {
            words = language::with_message(&words, refused, language);
        }
        let words = language::with_sessions(words, &self.sessions, language);
        let words = language::with_commands(
            words,
            self.waiting_commands(known.online_since.is_some()).as_ref(),
            language,
        );
        pb::DeviceStatus {
            device_id: self.device.id.to_string(),
            device_name: self.device.name.to_string(),
            registry_id: self.device.registry_id.to_string(),
            reason: reason(&finding).into(),
            sentence: words.sentence,
            advice: words.advice,
            evidence,
            missing_rule: rule.as_ref().map(convert::rule::rule),
            silent_nodes: known.silent_nodes,
        }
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
            has_credential: has_password || has_certificate,
            may_be_onboarded: !catalog.authorities_of(&device.registry_id).is_empty(),
            online_since: catalog.online_since(device),
            subscriptions: catalog.filters_of(device),
            stale_since: self.stale_since,
            monitoring: catalog.monitoring(&device.id).map(|known| (**known).clone()).unwrap_or_default(),
            happenings,
            silent_nodes,
            now: clock::now(),
        }
    }

    /// A connection that subscribes to a command gets it at once, and gives it back only if it is too large or late.
    fn waiting_commands(&self, is_online: bool) -> Option<WaitingCommands> {
        let (device, now) = (&self.device, clock::now());
        let all = self.catalog.commands_of(&device.id).iter().filter(|_| self.stale_since.is_none());
        let mut waiting = all.filter(|it| it.status == CommandStatus::Waiting && now < it.expires_at);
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

    /// What one node knows.
    fn told(&self, node: &str, history: node::DeviceHistory) -> Vec<DescribedEvent> {
        let mut told: Vec<DescribedEvent> =
            history.happenings.into_iter().map(|it| of_log(node, it)).collect();
        let in_log = told.len();
        for refused in history.refused {
            let Some(found) = self.of_memory(node, refused) else { continue };
            let is_same = |known: &DescribedEvent| {
                let (known, found) = (&known.happening, &found.happening);
                (known.event, &known.subject) == (found.event, &found.subject)
                    && known.at <= found.at.plus_seconds(SAME_TIME_S)
                    && found.at <= known.at.plus_seconds(SAME_TIME_S)
            };
            if !told[..in_log].iter().any(is_same) {
                told.push(found);
            }
        }
        told
    }

    /// A client that was refused, if it may be the device.
    fn of_memory(&self, node: &str, refused: node::RefusedClient) -> Option<DescribedEvent> {
        let client = refused.client?;
        let who = self.resemblance(&client)?;
        let login =
            if client.login.is_empty() { String::new() } else { format!(", login: {:?}", client.login) };
        let text = format!("client refused: {}{login}, address: {:?}", client.problem, client.address);
        let happening = Happening {
            at: moment(client.at),
            event: ConnectionEvent::parse(&refused.code),
            subject: client.address,
            node: node.to_owned(),
            who,
        };
        Some(DescribedEvent { happening, text: repeated(text, client.attempts, moment(client.first_at)) })
    }

    /// Why a refused client is taken for the device, if it is.
    fn resemblance(&self, client: &pb::RefusedClient) -> Option<Resemblance> {
        let (id, name) = (self.device.id.as_str(), self.device.name.as_str());
        if client.entity_id == id || client.login == id {
            return Some(Resemblance::Identity);
        }
        if !client.entity_id.is_empty() || self.catalog.principal(&client.login).is_some() {
            return None;
        }
        let called = if client.login.is_empty() { &client.client_id } else { &client.login };
        if !called.is_empty() {
            return (called == id || called == name).then(|| Resemblance::Name(called.clone()));
        }
        let address = self.catalog.monitoring(&self.device.id)?.last_auth_ip?;
        let is_there = client.address == address.to_string();
        (is_there && self.catalog.is_alone_at(&self.device.id, address)).then_some(Resemblance::Address)
    }

    /// The rule that the device lacks for a topic that it was refused. Also records what becomes of the topic.
    fn rule_for(&self, subject: &str, permission: &mut Permission) -> Option<Rule> {
        let principal =
            Principal::Device { device: self.device.id.clone(), registry: self.device.registry_id.clone() };
        let rule = missing_rule(&principal, subject, &self.catalog);
        *permission = match &rule {
            Some(_) => Permission::ByRule,
            None if resolve::publish(&principal, subject, &self.catalog).is_ok() => Permission::Given,
            None => Permission::Never,
        };
        rule
    }
}

fn of_log(node: &str, it: node::Happening) -> DescribedEvent {
    let happening = Happening {
        at: moment(it.at),
        event: ConnectionEvent::parse(&it.code),
        subject: it.subject,
        node: node.to_owned(),
        who: Resemblance::Identity,
    };
    DescribedEvent { happening, text: repeated(it.text, it.times, moment(it.first_at)) }
}

fn repeated(text: String, times: u64, first_at: Timestamp) -> String {
    match times {
        0 | 1 => text,
        _ => format!("{text} ({times} times since {})", first_at.rfc3339()),
    }
}

fn moment(at: Option<prost_types::Timestamp>) -> Timestamp {
    let (seconds, nanoseconds) = at.map_or((0, 0), |at| (at.seconds, at.nanos));
    let whole = Timestamp::default().plus_seconds(u64::try_from(seconds).unwrap_or_default());
    let nanoseconds = u64::try_from(nanoseconds).unwrap_or_default();
    Timestamp::from_nanoseconds(whole.nanoseconds.saturating_add(nanoseconds))
}

fn reason(finding: &Finding) -> Reason {
    match finding {
        Finding::RegistryDisabled { .. } => Reason::RegistryDisabled,
        Finding::DeviceDisabled => Reason::DeviceDisabled,
        Finding::NoCredential => Reason::NoCredential,
        Finding::NoMajority { .. } => Reason::NoMajority,
        Finding::Online { .. } | Finding::SubscriptionRefused { .. } => Reason::Online,
        Finding::Refused { .. } => Reason::Refused,
        Finding::Ended { .. } | Finding::Unexplained { .. } => Reason::Disconnected,
        Finding::NeverSeen { .. } => Reason::NeverSeen,
    }
}

//! Warnings about clients that miss messages, or that are rejected because of a limit.

use rookery_engine::clock;
use rookery_engine::domain::catalog::{Catalog, PageRequest, SessionFilter};
use rookery_engine::domain::connection_event::Refusal;
use rookery_engine::domain::device_type::DeviceType;
use rookery_engine::domain::queue::QueueReport;
use rookery_engine::domain::session::SessionId;
use rookery_engine::domain::shedding::BacklogLimit;
use rookery_engine::domain::subscription::split_shared;
use rookery_engine::domain::timestamp::Timestamp;
use rookery_engine::observe::incidents::{Incident, IncidentKind, IncidentTable};
use rookery_engine::observe::refused_clients::{self, CLIENTS_MAX, RefusedClient};
use rookery_proto::rookery::node::v1::Backlog;

use super::kind::WarningKind;
use super::set::{Affected, WarningSet};
use crate::diagnosis::language::{self, Language};
use crate::diagnosis::system_topics;

/// How long a warning about a past event lasts.
pub(super) const RECENT_S: u64 = 15 * 60;
/// A clean session is stalled if messages wait behind one that has been unacknowledged for this long.
const STALLED_S: u32 = 30;
/// How many of an entity's connections are searched for a filter that was rejected earlier.
const CONNECTIONS_MAX: usize = 100;

/// Adds the devices whose mailboxes accept no more commands.
pub fn add_mailboxes(warnings: &mut WarningSet<'_>, catalog: &Catalog) {
    for (device, pending) in catalog.full_mailboxes() {
        let Some(principal) = catalog.principal(device.as_str()) else { continue };
        let detail = format!("{pending} pending");
        warnings.add(&WarningKind::MAILBOX_FULL, Affected::Entity(&principal), pending as u64, &detail);
    }
}

/// Adds a persistent session or shared subscription if its queue is stalled or has recently dropped messages.
pub fn add_queue(warnings: &mut WarningSet<'_>, owner: SessionId, report: &QueueReport) {
    if let Some(since) = report.stalled_since {
        add_stalled(warnings, owner, report.messages, age_s(since));
    }
    if let Some(seconds) = report.last_dropped_at.map(age_s).filter(|seconds| *seconds <= RECENT_S) {
        let reason =
            report.last_drop_reason.map(|it| format!(" (reason: {})", it.as_str())).unwrap_or_default();
        let detail =
            format!("{} dropped in total, the last {} ago{reason}", report.dropped, duration(seconds));
        warnings.add(&WarningKind::MESSAGES_DROPPED, Affected::Session(owner), report.dropped, &detail);
    }
}

/// Adds the stalled clean sessions and members of shared subscriptions among one node's backlogs.
pub fn add_backlogs(warnings: &mut WarningSet<'_>, catalog: &Catalog, backlogs: &[Backlog]) {
    for backlog in backlogs {
        let (Some(id), Some(queues)) = (SessionId::parse(&backlog.session_id), backlog.queues) else {
            continue;
        };
        let Some(session) = catalog.subscriber_of(id).filter(|session| !session.is_view()) else { continue };
        let is_blocked = session.id == id && queues.queued_messages > 0;
        // A member that hangs keeps its messages from the other members.
        let is_member = || session.subscriptions.iter().any(|(filter, _)| split_shared(filter).is_some());
        if queues.oldest_in_flight_s >= STALLED_S && (is_blocked || is_member()) {
            let waiting = queues.queued_messages + queues.in_flight_messages;
            add_stalled(warnings, session.id, waiting, queues.oldest_in_flight_s.into());
        }
    }
}

fn add_stalled(warnings: &mut WarningSet<'_>, session: SessionId, waiting: u64, seconds: u64) {
    let detail = format!("{waiting} waiting, unacknowledged for {}", duration(seconds));
    warnings.add(&WarningKind::SESSION_STALLED, Affected::Session(session), waiting, &detail);
}

/// Adds one node's incidents that are recent or still in effect.
pub fn add_incidents(warnings: &mut WarningSet<'_>, catalog: &Catalog, incidents: &IncidentTable) {
    for incident in incidents.all() {
        let Incident { principal, folder, kind, topic, at } = &*incident;
        // The entity may have been deleted, and its ID reused in another folder.
        if catalog.folder_of_id(principal.id()).is_none_or(|current| current.as_str() != folder.as_str()) {
            continue;
        }
        let (warning, what, why) = match *kind {
            IncidentKind::SubscriptionRejected { connection, reason } => {
                if let Some(affected) = still_unsubscribed(catalog, &incident, connection) {
                    let reason = if system_topics::are_requested(topic) {
                        system_topics::advice_in_english(topic)
                    } else {
                        reason
                    };
                    let detail = format!("{topic:?}: {reason}");
                    warnings.add(&WarningKind::SUBSCRIPTION_REJECTED, affected, at.seconds(), &detail);
                }
                continue;
            }
            IncidentKind::PublishDropped | IncidentKind::DeliveriesDropped => continue,
            _ if age_s(*at) > RECENT_S => continue,
            IncidentKind::QueueDisplaced { messages, limit } => {
                let count =
                    messages.map_or_else(|| "an unknown number of".to_owned(), |count| count.to_string());
                let detail = format!(
                    "{limit} deleted a session with {count} queued messages {} ago",
                    duration(age_s(*at))
                );
                warnings.add(&WarningKind::SESSION_LIMIT, Affected::Entity(principal), at.seconds(), &detail);
                continue;
            }
            IncidentKind::PublishOverQuota { limit } => {
                let why = limit.and_then(Refusal::limit).map(|it| it.cause.problem);
                (&WarningKind::PUBLISH_OVER_QUOTA, format!("a publish to {topic:?} exceeded a quota"), why)
            }
            IncidentKind::WaitRejected => {
                (&WarningKind::LIMIT_REACHED, "an API request was rejected".to_owned(), Some(topic.as_str()))
            }
            IncidentKind::SlowSubscriber(limit) => (
                &WarningKind::MESSAGES_DROPPED,
                match limit {
                    BacklogLimit::OwnBurst => "disconnected".to_owned(),
                    _ => "disconnected as a slow subscriber".to_owned(),
                },
                Some(limit.explanation()),
            ),
        };
        let why = why.map(|it| format!(": {it}")).unwrap_or_default();
        let detail = format!("{what} {} ago{why}", duration(age_s(*at)));
        warnings.add(warning, Affected::Entity(principal), 1, &detail);
    }
}

/// Adds the clients that this node has recently rejected because of its own settings.
pub fn add_refused(warnings: &mut WarningSet<'_>, catalog: &Catalog) {
    let now = clock::monotonic();
    let age_s = |client: &RefusedClient| now.saturating_duration_since(client.last_at).as_secs();
    for client in refused_clients::newest(CLIENTS_MAX, |client| age_s(client) <= RECENT_S) {
        let Some(why) = Refusal::parse(client.cause.code) else { continue };
        let Some((kind, (problem, _))) = warning_of(why).zip(language::refusal(why, Language::English))
        else {
            continue;
        };
        let principal = catalog.principal(&client.entity);
        let affected = match &principal {
            _ if client.entity.is_empty() => Affected::Cluster,
            // A person who opens too many browser tabs needs no operator.
            Some(it) if why == Refusal::DeviceSessionLimit && catalog.type_of(it) == DeviceType::User => {
                continue;
            }
            // The entity may have been deleted, and its ID reused in another folder.
            Some(it) if catalog.folder_of(it).is_some_and(|folder| folder.as_str() == client.folder) => {
                Affected::Entity(it)
            }
            _ => continue,
        };
        let name =
            if client.client_id.is_empty() { String::new() } else { format!(" {:?}", client.client_id) };
        let detail =
            format!("client{name} at {}, {} ago: {problem}", client.address, duration(age_s(&client)));
        warnings.add(kind, affected, client.attempts, &detail);
    }
}

/// `None` if the client is at fault, or if [`add_incidents`] reports the limit.
fn warning_of(why: Refusal) -> Option<&'static WarningKind> {
    match why {
        Refusal::AnonymousUnknownLogin | Refusal::AnonymousWrongPassword => {
            Some(&WarningKind::ANONYMOUS_REJECTED)
        }
        Refusal::OnboardingLimit
        | Refusal::IdentityLimit
        | Refusal::PayloadSizeLimit
        | Refusal::DeviceRateLimit
        | Refusal::BrokerRateLimit => Some(&WarningKind::LIMIT_REACHED),
        _ => why.limit().filter(|limit| !limit.is_during_session).map(|_| &WarningKind::LIMIT_REACHED),
    }
}

/// A rejection counts for as long as its connection stays open, and otherwise while it is recent. A successful
/// subscription to the same filter clears it.
fn still_unsubscribed<'a>(
    catalog: &Catalog,
    incident: &'a Incident,
    connection: SessionId,
) -> Option<Affected<'a>> {
    let has_filter =
        |id| catalog.subscriber_of(id).is_some_and(|it| it.subscriptions.get(&incident.topic).is_some());
    if let Some(session) = catalog.subscriber_of(connection).filter(|it| it.principal == incident.principal) {
        return (!has_filter(connection)).then_some(Affected::Session(session.id));
    }
    if age_s(incident.at) > RECENT_S {
        return None;
    }
    let filter = SessionFilter { entity: Some(incident.principal.id().into()), ..SessionFilter::default() };
    let others = catalog.sessions(&filter, &PageRequest::first(CONNECTIONS_MAX)).items;
    (!others.iter().any(|session| has_filter(session.id))).then_some(Affected::Entity(&incident.principal))
}

pub(super) fn age_s(at: Timestamp) -> u64 {
    clock::now().seconds().saturating_sub(at.seconds())
}

pub(in crate::api) fn duration(seconds: u64) -> String {
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7200 => format!("{} min", seconds / 60),
        _ => format!("{} h", seconds / 3600),
    }
}

//! This node's data for diagnosing clients: a device's connection events, and recently rejected clients.

use std::time::Instant;

use prost_types::Timestamp as WireTimestamp;
use rookery_engine::actors::environment::Environment;
use rookery_engine::actors::session::anonymous::log_mark;
use rookery_engine::clock;
use rookery_engine::domain::connection_event::ConnectionEvent;
use rookery_engine::domain::credential::Fingerprint;
use rookery_engine::domain::timestamp::Timestamp;
use rookery_engine::input::pem;
use rookery_engine::observe::connection_log::{ConnectionRecord, FolderFilter, Query};
use rookery_engine::observe::refused_clients::{self, AnonymousObstacle, RefusedClient};
use rookery_engine::verify::certificate;
use rookery_proto::rookery::fleet::v1 as fleet;
use rookery_proto::rookery::node::v1 as pb;

use super::connection_log::folder_filter;
use crate::api::convert::{nanoseconds, timestamp};
use crate::app::file_access;
use crate::config::AnonymousAccess;

/// Maximum records to scan. A device's last session may be followed by hours of rejections, one per second.
const RECORDS_MAX: usize = 10_000;

/// Maximum events per response. An event is one record, or several consecutive records of the same kind.
const HAPPENINGS_MAX: usize = 50;

/// Maximum rejected clients in a response about one device.
const REFUSED_MAX: usize = 50;

/// A device's connection events on this node, and the rejected clients that may be that device.
///
/// # Errors
/// The connection log files cannot be read.
pub async fn of_device(
    environment: &Environment,
    anonymous: Option<&AnonymousAccess>,
    asked: pb::AskDevice,
) -> Result<pb::DeviceHistory, String> {
    let log = environment.event_log.records.clone();
    let folder = folder_filter(environment, &asked.id, &asked.folder_id);
    let query = Query {
        entity: asked.id.clone(),
        folder: folder.clone(),
        since_ns: 0,
        until_ns: None,
        levels: Vec::new(),
        limit: RECORDS_MAX,
    };
    let directory = log.directory().to_owned();
    let (records, oldest) =
        file_access::run(&directory, move || (log.read(&query), log.oldest_after_rotation())).await;
    let records = records.map_err(|error| error.to_string())?;
    let log_begins_at = oldest.map(|record| timestamp(Timestamp::from_nanoseconds(record.at_ns)));
    let refused = refused_clients::newest(REFUSED_MAX, |client| {
        may_be_device(client, &asked) && folder.as_ref().is_none_or(|filter| is_visible(client, filter))
    });
    let refused = refused.into_iter().map(|client| converted(&client, false)).collect();
    let anonymous_login_at = match anonymous.filter(|it| it.accepts_any_username && !asked.name.is_empty()) {
        Some(access) => last_anonymous_login(environment, access, &asked.name).await?,
        None => None,
    };
    Ok(pb::DeviceHistory { happenings: happenings(records), refused, log_begins_at, anonymous_login_at })
}

/// When a client last sent `username` and was admitted as the anonymous identity. That identity may be in another
/// folder than the caller's, so only the time is reported.
async fn last_anonymous_login(
    environment: &Environment,
    access: &AnonymousAccess,
    username: &str,
) -> Result<Option<WireTimestamp>, String> {
    let (log, entity, mark) =
        (environment.event_log.records.clone(), access.username.clone(), log_mark(username));
    let directory = log.directory().to_owned();
    let record = file_access::run(&directory, move || log.last_ending_with(&entity, &mark)).await;
    let record = record.map_err(|error| error.to_string())?;
    let login = record.filter(|record| record.code == ConnectionEvent::Connected.code());
    Ok(login.map(|record| timestamp(Timestamp::from_nanoseconds(record.at_ns))))
}

/// Whether a folder may see a rejected client. An unidentified client has no folder. If its last attempt predates the
/// deletion of the ID's previous owner, the client probably belonged to that owner, and is hidden.
fn is_visible(client: &RefusedClient, filter: &FolderFilter) -> bool {
    if client.entity.is_empty() {
        return nanoseconds(&time_of_day(client.last_at, clock::monotonic())) > filter.deleted_at_ns;
    }
    client.folder == filter.folder
}

/// Whether a client presented the device's ID, name or address. The requesting node evaluates the match.
fn may_be_device(client: &RefusedClient, device: &pb::AskDevice) -> bool {
    let is_named =
        |text: &str| !text.is_empty() && [&device.id, &device.name].into_iter().any(|it| it == text);
    let is_unnamed = client.login.is_empty() && client.client_id.is_empty();
    [&client.entity, &client.login, &client.client_id].into_iter().any(|text| is_named(text))
        || is_unnamed && client.address.to_string() == device.address
}

/// Groups the records (oldest first) into events (newest first).
fn happenings(records: Vec<ConnectionRecord>) -> Vec<pb::Happening> {
    let mut found: Vec<pb::Happening> = Vec::new();
    for record in records.into_iter().rev() {
        let next = happening(record);
        if let Some(last) = found.last_mut().filter(|last| is_same(last, &next)) {
            last.times += 1;
            last.first_at = next.at;
        } else if found.len() < HAPPENINGS_MAX {
            found.push(next);
        } else {
            break;
        }
    }
    found
}

fn happening(record: ConnectionRecord) -> pb::Happening {
    let (code, subject) = match ConnectionEvent::of_text(&record.message) {
        Some((event, subject)) if record.code.is_empty() => (event.code().to_owned(), subject.to_owned()),
        _ => (record.code.into_owned(), record.subject),
    };
    let at = Some(timestamp(Timestamp::from_nanoseconds(record.at_ns)));
    pb::Happening { at, first_at: at, times: 1, code, subject, text: record.message }
}

/// Compares codes too, because the texts of equal events differ in port numbers.
fn is_same(one: &pb::Happening, other: &pb::Happening) -> bool {
    let has_code = !one.code.is_empty() && (&one.code, &one.subject) == (&other.code, &other.subject);
    has_code || one.text == other.text
}

/// The clients that this node has rejected, most recent first.
pub fn refused(count: usize, anonymous: Option<&AnonymousAccess>) -> pb::RefusedClients {
    let described = |client: &RefusedClient| {
        let mut refused = converted(client, true);
        let details = refused.client.get_or_insert_default();
        match &client.anonymous_obstacle {
            Some(AnonymousObstacle::Origin(origin)) => details.origin = origin.to_string(),
            Some(AnonymousObstacle::Address) => {
                let addresses = anonymous.iter().flat_map(|access| &access.addresses);
                details.anonymous_addresses = addresses.map(ToString::to_string).collect();
            }
            None => {}
        }
        refused
    };
    pb::RefusedClients { clients: refused_clients::newest(count, |_| true).iter().map(described).collect() }
}

fn converted(client: &RefusedClient, with_certificate: bool) -> pb::RefusedClient {
    let (der, now) = (&client.certificate[..], clock::monotonic());
    let parsed = certificate::parse_der(der).ok().filter(|_| with_certificate);
    let fingerprint = parsed.map(|parsed| Fingerprint::from_sha1(&parsed.sha1).to_string());
    pb::RefusedClient {
        client: Some(fleet::RefusedClient {
            at: Some(time_of_day(client.last_at, now)),
            first_at: Some(time_of_day(client.first_at, now)),
            attempts: client.attempts,
            node: String::new(),
            address: client.address.to_string(),
            login: client.login.clone(),
            client_id: client.client_id.clone(),
            certificate: match fingerprint {
                Some(_) => pem::encode(pem::CERTIFICATE, der),
                None => String::new(),
            },
            fingerprint: fingerprint.unwrap_or_default(),
            problem: client.cause.problem.to_owned(),
            remedy: client.cause.remedy.to_owned(),
            entity_id: client.entity.clone(),
            ..fleet::RefusedClient::default()
        }),
        code: client.cause.code.to_owned(),
    }
}

/// Converts a past monotonic instant to wall-clock time, using the clock's current setting.
fn time_of_day(moment: Instant, now: Instant) -> WireTimestamp {
    let ago = u64::try_from(now.saturating_duration_since(moment).as_nanos()).unwrap_or(u64::MAX);
    timestamp(Timestamp::from_nanoseconds(clock::now().nanoseconds.saturating_sub(ago)))
}

#[cfg(test)]
mod tests {
    use rookery_engine::observe::connection_log::Level;

    use super::*;

    fn record(at_ns: u64, code: &'static str, message: &str) -> ConnectionRecord {
        ConnectionRecord {
            at_ns,
            level: Level::Warn,
            entity: "d".to_owned(),
            folder: None,
            message: message.to_owned(),
            code: code.into(),
            subject: String::new(),
        }
    }

    #[test]
    fn a_session_is_found_behind_thousands_of_refusals() {
        let mut records = vec![record(1, "connected", "connected"), record(2, "keep-alive-timeout", "gone")];
        records.extend((3..9_000).map(|at| record(at, "refused-wrong-password", &format!("port {at}"))));
        let found = happenings(records);
        let codes: Vec<&str> = found.iter().map(|it| it.code.as_str()).collect();
        assert_eq!(codes, ["refused-wrong-password", "keep-alive-timeout", "connected"]);
        assert_eq!((found[0].times, found[0].text.as_str()), (8_997, "port 8999"));
        assert_eq!(found[0].first_at.map(|it| it.nanos), Some(3));
    }

    #[test]
    fn records_of_earlier_releases_have_a_code_too() {
        let found =
            happenings(vec![record(1, "", "disconnected: keepalive timeout"), record(2, "", "other")]);
        assert_eq!((found[1].code.as_str(), found[1].subject.as_str()), ("ended", "keepalive timeout"));
        assert_eq!((found[0].code.as_str(), found[0].text.as_str()), ("", "other"));
    }
}

//! Records changes, denied calls and reads of payloads in the audit log, and in the node's log for log shipping.
//!
//! Every change gets a record. Rejected calls are cheap to generate, so similar ones are recorded only once a minute,
//! and the next record says how many were skipped. Equal reads are merged in the same way ([`super::recent_reads`]).

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use rookery_engine::clock;
use rookery_engine::domain::catalog::Catalog;
use rookery_engine::domain::id::TokenId;
use rookery_engine::domain::session::SessionId;
use rookery_engine::domain::token::{ApiToken, Person};
use rookery_engine::observe::audit_log::{AuditLog, AuditRecord};
use rookery_engine::observe::refusals::LogThrottle;
use smol_str::SmolStr;
use tonic::{Code, Status};

use super::recent_reads::RecentReads;
use super::request_id::RequestId;

/// The `tracing` target of audit lines.
const TARGET: &str = "rookery::audit";

/// Maximum length of a recorded error or detail, in characters.
const TEXT_CHARACTERS_MAX: usize = 300;

/// Once there are this many throttles, idle ones are dropped.
const THROTTLES_KEPT: usize = 1024;

/// A response extension by which a handler reports a resource that the request could not name, such as a new one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AffectedResource(pub SmolStr);

/// Marks the error of a call that has changed its resource all the same. Such a call is recorded like any change, and
/// never left out as a repeated refusal.
#[derive(Debug, thiserror::Error)]
#[error("the change is stored")]
pub struct FailedAfterChange(pub AffectedResource);

impl FailedAfterChange {
    pub fn mark(self, mut status: Status) -> Status {
        status.set_source(Arc::new(self));
        status
    }

    pub fn of(status: &Status) -> Option<&Self> {
        std::error::Error::source(status)?.downcast_ref()
    }
}

/// A response extension by which a handler reports a dry run. The call has changed nothing, so it is recorded
/// only if it has read payloads.
#[derive(Debug, Clone, Copy)]
pub struct DryRunResponse;

/// Lets the handler of an unauthenticated method report whom it has identified. The access layer puts this into the
/// request's extensions, and audits the call if the handler sets a token.
#[derive(Debug, Clone, Default)]
pub struct IdentifiedCaller(pub Arc<OnceLock<Arc<ApiToken>>>);

/// A call, as the audit log records it.
#[derive(Debug, Clone, Default)]
pub struct AuditedCall {
    /// The method's audit event type.
    pub event_type: &'static str,
    /// The caller's token; `None` if the caller is unknown.
    pub token: Option<Arc<ApiToken>>,
    /// The caller's IP address.
    pub address: Option<IpAddr>,
    /// The affected resource; empty if there is none, or it is unknown.
    pub resource_id: String,
    /// The folder of that resource.
    pub folder_id: String,
    /// The name of that resource.
    pub resource_name: String,
    /// The call's request ID.
    pub request_id: RequestId,
    /// Whether the call has made a change although it failed.
    pub has_changed: bool,
    /// More about the call, as `key=value` pairs. Never a payload.
    pub detail: String,
    /// Whether the call has only read payloads.
    pub is_read: bool,
}

impl AuditedCall {
    /// Sets the affected resource and looks up its name and folder. If the call deleted the resource, the earlier ones
    /// are kept.
    pub fn set_resource(&mut self, id: &str, catalog: &Catalog) {
        // Use the owner's name for a session, because the ID of an ended session cannot be traced to its owner.
        let owner = || Some(catalog.session(SessionId::parse(id)?)?.principal.clone());
        let entity = catalog.principal(id).or_else(owner);
        // The folder decides who may read the record, so it must be the resource's, whatever else the request names.
        if let Some(folder) = entity.as_ref().and_then(|entity| catalog.folder_of(entity)) {
            self.folder_id = folder.to_string();
        }
        let of_entity = entity.map(|entity| catalog.name_of(&entity).to_owned());
        match of_entity.or_else(|| Some(catalog.token(&TokenId::new(id))?.name.to_string())) {
            Some(name) => self.resource_name = name,
            None if self.resource_id != id => self.resource_name.clear(),
            None => {}
        }
        id.clone_into(&mut self.resource_id);
    }
}

/// The key by which refused calls count as similar.
#[derive(PartialEq, Eq, Hash)]
struct RefusalKey {
    person: Option<Person>,
    event_type: &'static str,
    address: Option<IpAddr>,
    resource_id: String,
    code: i32,
}

/// Writes the audit log.
#[derive(Default)]
pub struct Auditor {
    log: AuditLog,
    /// One throttle per token, and one for all unauthenticated callers, so that no caller can crowd out the others.
    refusals: Mutex<HashMap<Option<TokenId>, LogThrottle<RefusalKey>>>,
    /// Throttles the log lines of failed calls that are not audited, by request ID.
    failures: Mutex<LogThrottle<SmolStr>>,
    reads: Mutex<RecentReads>,
}

impl Auditor {
    /// Creates an auditor that writes to `log`.
    pub fn new(log: AuditLog) -> Self {
        Self { log, ..Self::default() }
    }

    /// Records how a call ended, in both logs.
    pub fn note(&self, call: AuditedCall, outcome: Result<(), &Status>) {
        let Some(record) = self.record(call, outcome) else { return };
        let AuditRecord { event_type, subject_id, subject_name, address, resource_id, request_id, .. } =
            &record;
        let [person_issuer, person_subject, person_email, detail] =
            [&record.person_issuer, &record.person_subject, &record.person_email, &record.detail]
                .map(|text| (!text.is_empty()).then_some(text.as_str()));
        match outcome {
            Ok(()) => {
                let folder_id = &record.folder_id;
                tracing::info!(
                    target: TARGET, subject_id, subject_name, address, resource_id, folder_id, request_id,
                    person_issuer, person_subject, person_email, detail, "{event_type}"
                );
            }
            Err(_) => {
                let (error, left_out) = (&record.error, record.left_out);
                let code = Code::from_i32(record.code);
                tracing::warn!(
                    target: TARGET, subject_id, subject_name, address, resource_id, ?code, error, left_out,
                    request_id, person_issuer, person_subject, person_email, detail, "{event_type} refused"
                );
            }
        }
        self.log.write(record);
    }

    /// Logs a failed call that is not audited, so that its request ID can be looked up. Calls beyond 100 a minute are
    /// logged at debug level. So is NOT_FOUND, the normal result of a lookup by name, unless the caller sent a request
    /// ID.
    pub fn log_failure(&self, call: &AuditedCall, status: &Status) {
        let (event_type, code, request_id) = (call.event_type, status.code(), call.request_id.text.as_str());
        let error: String = status.message().chars().take(TEXT_CHARACTERS_MAX).collect();
        let is_notable = code != Code::NotFound || call.request_id.is_given;
        if is_notable && self.failures.lock().note(clock::monotonic(), request_id.into()).is_some() {
            tracing::info!(target: "rookery::api", request_id, ?code, error, "{event_type} failed");
        } else {
            tracing::debug!(target: "rookery::api", request_id, ?code, error, "{event_type} failed");
        }
    }

    /// Records one change of a bulk call, in the audit log only.
    pub fn keep(&self, call: AuditedCall, outcome: Result<(), &Status>) {
        if let Some(record) = self.record(call, outcome) {
            self.log.write(record);
        }
    }

    /// Waits until the records so far are written, so that a burst does not overflow the writer's queue. Blocks.
    pub fn flush(&self) {
        self.log.flush();
    }

    /// The record of a call; `None` if a similar one was refused recently, or an equal read was recorded.
    fn record(&self, call: AuditedCall, outcome: Result<(), &Status>) -> Option<AuditRecord> {
        let (code, error, left_out) = match outcome {
            Ok(()) if call.is_read => {
                let caller = (call.token.as_ref().map(|token| &token.id), call.address);
                let resource = (&call.folder_id, &call.resource_id, &call.resource_name, &call.detail);
                let read = (caller, call.event_type, resource);
                (0, String::new(), self.reads.lock().note(clock::monotonic(), read)?)
            }
            Ok(()) => (0, String::new(), 0),
            Err(status) => {
                let code = status.code().into();
                let error = status.message().chars().take(TEXT_CHARACTERS_MAX).collect();
                (code, error, if call.has_changed { 0 } else { self.left_out(&call, code)? })
            }
        };
        let AuditedCall {
            event_type,
            token,
            address,
            resource_id,
            folder_id,
            resource_name,
            request_id,
            detail,
            is_read,
            ..
        } = call;
        let person = token.as_deref().and_then(ApiToken::person);
        Some(AuditRecord {
            at_ns: clock::now().nanoseconds,
            event_type: event_type.to_owned(),
            person_issuer: person.map(|person| person.issuer.to_string()).unwrap_or_default(),
            person_subject: person.map(|person| person.subject.to_string()).unwrap_or_default(),
            person_email: person.map(|person| person.email.to_string()).unwrap_or_default(),
            subject_id: token.as_ref().map(|token| token.id.to_string()).unwrap_or_default(),
            subject_name: token.map(|token| token.name.to_string()).unwrap_or_default(),
            address: address.map(|address| address.to_canonical().to_string()).unwrap_or_default(),
            resource_id,
            resource_name,
            folder_id,
            code,
            error,
            left_out,
            request_id: request_id.text.into(),
            detail: detail.chars().take(TEXT_CHARACTERS_MAX).collect(),
            is_read,
        })
    }

    fn left_out(&self, call: &AuditedCall, code: i32) -> Option<u64> {
        let key = RefusalKey {
            person: call.token.as_deref().and_then(ApiToken::person).cloned(),
            event_type: call.event_type,
            address: call.address,
            resource_id: call.resource_id.clone(),
            code,
        };
        let (now, mut refusals) = (clock::monotonic(), self.refusals.lock());
        let subject = call.token.as_ref().map(|token| token.id.clone());
        if refusals.len() >= THROTTLES_KEPT && !refusals.contains_key(&subject) {
            refusals.retain(|_, throttle| !throttle.is_over(now));
        }
        refusals.entry(subject).or_default().note(now, key)
    }
}

#[cfg(test)]
mod tests {
    use rookery_engine::observe::audit_log::AuditQuery;

    use super::*;

    #[test]
    fn changes_are_always_recorded_and_rejections_are_throttled() {
        let directory = tempfile::tempdir().expect("a directory");
        let log = AuditLog::open(directory.path()).expect("it opens");
        let auditor = Auditor::new(log.clone());
        let call = |address: u32| AuditedCall {
            event_type: "x",
            address: Some(IpAddr::from(address.to_be_bytes())),
            ..AuditedCall::default()
        };
        let refused = Status::unauthenticated("no token");
        for _ in 0..3 {
            auditor.note(call(1), Ok(()));
            auditor.note(call(1), Err(&refused));
        }
        (0..10_000).for_each(|address| auditor.note(call(address), Err(&refused)));
        let query = AuditQuery { limit: 1000, ..AuditQuery::default() };
        let found = log.read(&query).expect("it is read");
        let (done, refused): (Vec<_>, Vec<_>) = found.iter().partition(|record| record.code == 0);
        assert_eq!((done.len(), refused.len()), (3, 100));
        assert_eq!((refused[0].left_out, refused[1].left_out), (0, 2));
        assert_eq!((refused[0].error.as_str(), refused[0].address.as_str()), ("no token", "0.0.0.1"));
    }
}

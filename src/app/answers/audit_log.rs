//! Reads this node's records for a cluster-wide audit log query.

use rookery_engine::domain::timestamp::Timestamp;
use rookery_engine::observe::audit_log::{self, AuditLog, AuditQuery};
use rookery_proto::rookery::admin::v1::{
    AuditRecord, ListAuditRecordsRequest, ListAuditRecordsResponse, Person,
};

use crate::api::convert::{nanoseconds, timestamp};
use crate::app::file_access;

/// Reads the records of this node.
///
/// # Errors
/// The log files cannot be read.
pub async fn list(
    log: AuditLog,
    request: &ListAuditRecordsRequest,
) -> Result<ListAuditRecordsResponse, String> {
    let query = AuditQuery {
        since_ns: request.since.as_ref().map_or(0, nanoseconds),
        until_ns: request.until.as_ref().map(nanoseconds),
        subject_id: request.subject_id.clone(),
        resource_id: request.resource_id.clone(),
        request_id: request.request_id.clone(),
        event_type: request.event_type.clone(),
        only_failed: request.failed,
        without_reads: request.without_reads,
        folder_ids: request.folder_ids.clone(),
        limit: usize::try_from(request.limit).unwrap_or_default(),
    };
    let directory = log.directory().to_owned();
    let records =
        file_access::run(&directory, move || log.read(&query)).await.map_err(|error| error.to_string())?;
    Ok(ListAuditRecordsResponse {
        records: records.into_iter().map(record).collect(),
        ..ListAuditRecordsResponse::default()
    })
}

fn record(record: audit_log::AuditRecord) -> AuditRecord {
    let person = Person {
        issuer: record.person_issuer,
        subject: record.person_subject,
        email: record.person_email,
        name: String::new(),
    };
    AuditRecord {
        at: Some(timestamp(Timestamp::from_nanoseconds(record.at_ns))),
        event_type: record.event_type,
        subject_id: record.subject_id,
        subject_name: record.subject_name,
        person: (!person.issuer.is_empty()).then_some(person),
        address: record.address,
        resource_id: record.resource_id,
        folder_id: record.folder_id,
        code: record.code,
        error: record.error,
        node: String::new(),
        left_out: record.left_out,
        resource_name: record.resource_name,
        request_id: record.request_id,
        detail: record.detail,
        read: record.is_read,
    }
}

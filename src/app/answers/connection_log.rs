//! Reads this node's records for a cluster-wide connection log query.

use rookery_engine::actors::environment::Environment;
use rookery_engine::domain::timestamp::Timestamp;
use rookery_engine::observe::connection_log::{ConnectionRecord, FolderFilter, Level, Query};
use rookery_proto::rookery::admin::v1::connection_log_record::Level as WireLevel;
use rookery_proto::rookery::admin::v1::{
    ConnectionLogRecord, ListConnectionLogRequest, ListConnectionLogResponse,
};

use crate::api::convert::{nanoseconds, timestamp};
use crate::app::file_access;

/// Reads the records of this node.
///
/// # Errors
/// The log files cannot be read.
pub async fn list(
    environment: &Environment,
    request: &ListConnectionLogRequest,
) -> Result<ListConnectionLogResponse, String> {
    let log = environment.event_log.records.clone();
    let query = query(environment, request);
    let directory = log.directory().to_owned();
    let records =
        file_access::run(&directory, move || log.read(&query)).await.map_err(|error| error.to_string())?;
    let records = records.into_iter().map(record).collect();
    Ok(ListConnectionLogResponse { records, ..ListConnectionLogResponse::default() })
}

/// Selects the records of an entity in one folder; `None` if `folder` is empty.
pub fn folder_filter(environment: &Environment, entity: &str, folder: &str) -> Option<FolderFilter> {
    let deleted_at = environment.catalog.read(|catalog| catalog.last_deleted_at(entity)).unwrap_or_default();
    (!folder.is_empty())
        .then(|| FolderFilter { folder: folder.to_owned(), deleted_at_ns: deleted_at.nanoseconds })
}

fn query(environment: &Environment, request: &ListConnectionLogRequest) -> Query {
    let levels = request.levels().filter_map(|level| match level {
        WireLevel::Unspecified => None,
        WireLevel::Info => Some(Level::Info),
        WireLevel::Warn => Some(Level::Warn),
        WireLevel::Error => Some(Level::Error),
    });
    Query {
        entity: request.entity_id.clone(),
        folder: folder_filter(environment, &request.entity_id, &request.folder_id),
        since_ns: request.since.as_ref().map_or(0, nanoseconds),
        until_ns: request.until.as_ref().map(nanoseconds),
        levels: levels.collect(),
        limit: usize::try_from(request.limit).unwrap_or_default(),
    }
}

fn record(record: ConnectionRecord) -> ConnectionLogRecord {
    let level = match record.level {
        Level::Info => WireLevel::Info,
        Level::Warn => WireLevel::Warn,
        Level::Error => WireLevel::Error,
    };
    ConnectionLogRecord {
        at: Some(timestamp(Timestamp::from_nanoseconds(record.at_ns))),
        level: level.into(),
        message: record.message,
        node: String::new(),
    }
}

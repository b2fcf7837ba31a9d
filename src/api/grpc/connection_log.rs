//! `rookery.admin.v1.ConnectionLogService`.

use rookery_engine::domain::token::ApiAction;
use rookery_proto::rookery::admin::v1::{self as pb, connection_log_service_server::ConnectionLogService};
use rookery_proto::rookery::node::v1::{answer, question};
use tonic::{Request, Response, Status};

use super::request::{Backend, accept};
use crate::api::operators::{ClusterAnswers, ask_all};

/// Default number of records in a response.
const RECORDS_DEFAULT: usize = 100;

pub struct ConnectionLogApi {
    backend: Backend,
}

impl ConnectionLogApi {
    pub fn new(backend: Backend) -> Self {
        Self { backend }
    }
}

impl ConnectionLogService for ConnectionLogApi {
    async fn list(
        &self,
        request: Request<pb::ListConnectionLogRequest>,
    ) -> Result<Response<pb::ListConnectionLogResponse>, Status> {
        let (call, mut request) = accept(request)?;
        if request.folder_id.is_empty() && !call.caller.token.allows(ApiAction::Read) {
            let folder =
                self.backend.catalog.read(|catalog| catalog.folder_of_id(&request.entity_id).cloned());
            let deleted = || Status::not_found("entity_id: the entity has just been deleted");
            request.folder_id = folder.ok_or_else(deleted)?.to_string();
        }
        let limit = usize::try_from(request.limit).ok().filter(|limit| *limit > 0).unwrap_or(RECORDS_DEFAULT);
        request.limit = i64::try_from(limit).unwrap_or(i64::MAX);
        let question = question::Question::ConnectionLog(request);
        let answers = ask_all(&*self.backend.operators, &question, |answer| match answer {
            answer::Answer::ConnectionLog(found) => Some(found.records),
            _ => None,
        });
        let ClusterAnswers { responses, silent_nodes } = answers.await;
        let mut response = pb::ListConnectionLogResponse { silent_nodes, ..Default::default() };
        for (node, records) in responses {
            response.records.extend(records.into_iter().map(|mut record| {
                record.node.clone_from(&node);
                record
            }));
        }
        response.records.sort_by_key(|record| record.at.map(|at| (at.seconds, at.nanos)));
        response.records.drain(..response.records.len().saturating_sub(limit));
        Ok(Response::new(response))
    }
}

//! `rookery.admin.v1.AuditService`.

use std::cmp::Reverse;

use rookery_proto::rookery::admin::v1::{self as pb, audit_service_server::AuditService};
use rookery_proto::rookery::node::v1::{answer, question};
use tonic::{Request, Response, Status};

use super::call::{Backend, accept};
use crate::api::operators::{ClusterAnswers, ask_all};

/// Default number of records in one answer.
const RECORDS_DEFAULT: usize = 100;

/// The service.
pub struct AuditApi {
    backend: Backend,
}

impl AuditApi {
    /// Asks all nodes of this node's cluster.
    pub fn new(backend: Backend) -> Self {
        Self { backend }
    }
}

impl AuditService for AuditApi {
    async fn list(
        &self,
        request: Request<pb::ListAuditRecordsRequest>,
    ) -> Result<Response<pb::ListAuditRecordsResponse>, Status> {
        let (_, mut request) = accept(request)?;
        let limit = usize::try_from(request.limit).ok().filter(|limit| *limit > 0).unwrap_or(RECORDS_DEFAULT);
        request.limit = i64::try_from(limit).unwrap_or(i64::MAX);
        let question = question::Question::AuditRecords(request);
        let answers = ask_all(&*self.backend.operators, &question, |answer| match answer {
            answer::Answer::AuditRecords(found) => Some(found.records),
            _ => None,
        });
        let ClusterAnswers { told, silent_nodes } = answers.await;
        let mut response = pb::ListAuditRecordsResponse { silent_nodes, ..Default::default() };
        for (node, records) in told {
            let records = records.into_iter().map(|record| pb::AuditRecord { node: node.clone(), ..record });
            response.records.extend(records);
        }
        response.records.sort_by_key(|record| Reverse(record.at.map(|at| (at.seconds, at.nanos))));
        response.records.truncate(limit);
        Ok(Response::new(response))
    }
}

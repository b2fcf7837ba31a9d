//! `rookery.admin.v1.AuditService`.

use std::cmp::Reverse;
use std::iter::once;

use rookery_engine::domain::catalog::Catalog;
use rookery_engine::domain::id::TokenId;
use rookery_proto::rookery::admin::v1::{self as pb, audit_service_server::AuditService};
use rookery_proto::rookery::node::v1::{answer, question};
use tonic::{Request, Response, Status};

use super::call::{Backend, accept};
use crate::api::operators::{ClusterAnswers, ask_all};

/// Default number of records in one answer.
const RECORDS_DEFAULT: usize = 100;
/// Most ids that are looked up for one name: each has all nodes read their logs. Further ones are found by name only.
const NAMESAKES_MAX: usize = 4;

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
        let catalog = self.backend.catalog.view();
        let finding = tokio::task::spawn_blocking(move || with_ids(&request, &catalog));
        let requests = finding.await.map_err(|_| Status::internal("the names could not be looked up"))?;
        let mut response = pb::ListAuditRecordsResponse::default();
        for request in requests {
            self.gather(request, &mut response).await;
        }
        response.records.sort_by_key(|record| Reverse(record.at.map(|at| (at.seconds, at.nanos))));
        response.records.dedup();
        response.records.truncate(limit);
        response.silent_nodes.sort_unstable();
        response.silent_nodes.dedup();
        Ok(Response::new(response))
    }
}

impl AuditApi {
    /// Adds what all nodes find.
    async fn gather(
        &self,
        request: pb::ListAuditRecordsRequest,
        response: &mut pb::ListAuditRecordsResponse,
    ) {
        let request_id = request.request_id.clone();
        let question = question::Question::AuditRecords(request);
        let answers = ask_all(&*self.backend.operators, &question, |answer| match answer {
            answer::Answer::AuditRecords(found) => Some(found.records),
            _ => None,
        });
        let ClusterAnswers { told, silent_nodes } = answers.await;
        response.silent_nodes.extend(silent_nodes);
        for (node, records) in told {
            // A node of an earlier release knows no ids of requests, and answers with all its records.
            let records =
                records.into_iter().filter(|it| request_id.is_empty() || it.request_id == request_id);
            response.records.extend(records.map(|record| pb::AuditRecord { node: node.clone(), ..record }));
        }
    }
}

/// The request, and the same for the ids that its name stands for today. Records have the names of their time: that
/// finds what is gone, but not what was renamed, nor the records of earlier releases.
fn with_ids(request: &pb::ListAuditRecordsRequest, catalog: &Catalog) -> Vec<pb::ListAuditRecordsRequest> {
    let tokens =
        catalog.ids_named(&request.subject_id).filter(|id| catalog.token(&TokenId::new(id)).is_some());
    let by_subject =
        tokens.map(|id| pb::ListAuditRecordsRequest { subject_id: id.to_owned(), ..request.clone() });
    let resources = catalog.ids_named(&request.resource_id);
    let by_resource =
        resources.map(|id| pb::ListAuditRecordsRequest { resource_id: id.to_owned(), ..request.clone() });
    once(request.clone())
        .chain(by_resource.take(NAMESAKES_MAX))
        .chain(by_subject.take(NAMESAKES_MAX))
        .collect()
}

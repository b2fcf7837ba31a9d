//! `rookery.admin.v1.QueueService`.

use std::cmp::Reverse;

use rookery_engine::domain::catalog::PageRequest;
use rookery_engine::domain::queue::QueueAddress;
use rookery_engine::domain::token::ApiAction;
use rookery_engine::store::queues::QueueError;
use rookery_proto::rookery::admin::v1::{self as pb, queue_service_server::QueueService};
use tonic::{Request, Response, Status};

use super::call::{Backend, accept, limit};
use super::session::{filter, queue_of};
use crate::api::convert::message::queued;
use crate::api::convert::session::SessionParts;
use crate::api::queue_reports::QueueReports;

/// The service.
pub struct QueueApi {
    backend: Backend,
}

impl QueueApi {
    /// Asks the leaders of the partitions.
    pub fn new(backend: Backend) -> Self {
        Self { backend }
    }

    fn find(&self, session_id: &str) -> Result<QueueAddress, Status> {
        queue_of(&self.backend.catalog.view(), session_id)
    }
}

fn unavailable(error: QueueError) -> Status {
    Status::unavailable(error.to_string())
}

impl QueueService for QueueApi {
    async fn list(
        &self,
        request: Request<pb::ListQueuesRequest>,
    ) -> Result<Response<pb::ListQueuesResponse>, Status> {
        let (call, request) = accept(request)?;
        let (catalog, limit) = (self.backend.catalog.view(), limit(request.limit));
        let is_all = request.space_id.is_empty() && request.entity_id.is_empty();
        let reports = if is_all && call.caller.token.allows(ApiAction::Read) {
            QueueReports::largest(&self.backend.queues, catalog.placements().len(), limit).await
        } else {
            // Partitions know no owners, so they are asked about each of the sessions that are meant.
            let (filter, view) =
                (filter(&catalog, call, &request.space_id, &request.entity_id)?, catalog.clone());
            let all = PageRequest::first(usize::MAX - 1);
            let listing = tokio::task::spawn_blocking(move || view.persistent_sessions(&filter, &all).items);
            let sessions = listing.await.map_err(|_| Status::internal("the listing failed"))?;
            QueueReports::of(&self.backend.queues, sessions.iter().map(|session| session.id)).await
        };
        let mut found: Vec<_> = reports.found.values().filter(|report| report.messages > 0).collect();
        found.sort_unstable_by_key(|report| (Reverse(report.bytes), report.address));
        let overview = self.backend.operators.overview();
        // The queue of a session that has just ended has no owner any more.
        let sessions = found.into_iter().filter_map(|report| {
            Some(SessionParts::find(&catalog, report.address.session())?.to_pb(&overview, Some(report)))
        });
        let sessions = sessions.take(limit).collect();
        let silent_partitions = reports.silent_partitions;
        Ok(Response::new(pb::ListQueuesResponse { sessions, silent_partitions, groups: Vec::new() }))
    }

    async fn peek(
        &self,
        request: Request<pb::PeekQueueRequest>,
    ) -> Result<Response<pb::PeekQueueResponse>, Status> {
        let (_, request) = accept(request)?;
        let found = self.backend.queues.peek(self.find(&request.session_id)?, limit(request.limit)).await;
        let found = found.map_err(unavailable)?;
        let messages = found.into_iter().map(|(_, message)| queued(message)).collect();
        Ok(Response::new(pb::PeekQueueResponse { messages, silent_partitions: Vec::new() }))
    }

    async fn purge(
        &self,
        request: Request<pb::PurgeQueueRequest>,
    ) -> Result<Response<pb::PurgeQueueResponse>, Status> {
        let (_, request) = accept(request)?;
        let purged = self.backend.queues.purge(self.find(&request.session_id)?).await;
        Ok(Response::new(pb::PurgeQueueResponse { purged: purged.map_err(unavailable)? }))
    }
}

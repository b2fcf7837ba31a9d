//! `rookery.admin.v1.QueueService`.

use std::cmp::Reverse;

use futures::future::join_all;
use rookery_engine::domain::catalog::{Catalog, PageRequest, SessionFilter};
use rookery_engine::domain::queue::{QueueAddress, QueuedMessage};
use rookery_engine::domain::session::SessionId;
use rookery_engine::domain::token::ApiAction;
use rookery_engine::store::queues::QueueError;
use rookery_proto::rookery::admin::v1::{self as pb, queue_service_server::QueueService};
use rookery_proto::rookery::messages::v1::Message;
use tonic::{Request, Response, Status};

use super::request::{Backend, accept, limit, run_blocking};
use super::session::{filter, queue_of};
use crate::api::convert::message::queued;
use crate::api::convert::session::SessionParts;
use crate::api::convert::shared_subscription::summary;
use crate::api::queue_reports::QueueReports;

/// A peek response ends once it reaches this size, like each partition's response.
const PEEKED_BYTES: usize = 1 << 20;

pub struct QueueApi {
    backend: Backend,
}

impl QueueApi {
    pub fn new(backend: Backend) -> Self {
        Self { backend }
    }

    /// Returns the queue of a session, or the queues of a shared subscription. Never empty.
    fn find(&self, id: &str) -> Result<Vec<QueueAddress>, Status> {
        let catalog = self.backend.catalog.view();
        let Some(group) = SessionId::parse(id).and_then(|id| catalog.shared_subscription(id)) else {
            return Ok(vec![queue_of(&catalog, id)?]);
        };
        Some(catalog.shared_subscription_queues(group.session.id)).filter(|queues| !queues.is_empty()).ok_or_else(|| {
            let text = format!(
                "session_id: the shared subscription {id:?} has no queue: none of its members is persistent"
            );
            Status::failed_precondition(text)
        })
    }
}

fn unavailable(error: QueueError) -> Status {
    Status::unavailable(error.to_string())
}

/// The persistent sessions and shared subscriptions that match the filter.
fn owners(catalog: &Catalog, filter: &SessionFilter) -> Vec<SessionId> {
    let sessions = catalog.persistent_sessions(filter, &PageRequest::first(usize::MAX - 1)).items;
    let groups =
        catalog.shared_subscriptions().map(|group| &group.session).filter(|it| filter.selects(it, catalog));
    sessions.iter().chain(groups).map(|session| session.id).collect()
}

/// The ID of a message within the queues of one owner.
fn message_id(partition: u16, number: u64) -> String {
    format!("{partition}-{number}")
}

fn parse_message_id(id: &str) -> Option<(u16, u64)> {
    let (partition, number) = id.split_once('-')?;
    partition.parse().ok().zip(number.parse().ok())
}

/// Merges the oldest messages of several queues by time. Each queue's delivery order is preserved, even if the clocks
/// of the publishers' nodes differ.
fn oldest(queues: Vec<Vec<(String, QueuedMessage)>>, count: usize) -> Vec<(String, Message)> {
    let mut queues: Vec<_> = queues.into_iter().map(Vec::into_iter).collect();
    let (mut messages, mut bytes) = (Vec::new(), 0);
    while messages.len() < count && bytes < PEEKED_BYTES {
        let heads = queues.iter_mut().filter_map(|queue| Some((queue.as_slice().first()?.1.at, queue)));
        let Some((id, message)) = heads.min_by_key(|(at, _)| *at).and_then(|(_, queue)| queue.next()) else {
            break;
        };
        bytes += message.bytes();
        messages.push((id, queued(message)));
    }
    messages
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
            QueueReports::largest(&self.backend.queues, &catalog, limit).await
        } else {
            // Partitions do not know who owns a queue, so list the matching owners and query their queues.
            let (filter, view) =
                (filter(&catalog, call, &request.space_id, &request.entity_id)?, catalog.clone());
            let owners = run_blocking(move || owners(&view, &filter)).await?;
            QueueReports::of(&self.backend.queues, &catalog, owners.into_iter()).await
        };
        let mut found: Vec<_> = reports.found.iter().filter(|(_, report)| report.messages > 0).collect();
        found.sort_unstable_by_key(|(owner, report)| (Reverse(report.bytes), **owner));
        let (overview, mut answer) = (self.backend.operators.overview(), pb::ListQueuesResponse::default());
        for (owner, report) in found.into_iter().take(limit) {
            if let Some(group) = catalog.shared_subscription(*owner) {
                answer.groups.push(summary(&catalog, group, Some(report), None));
            } else if let Some(session) = SessionParts::find(&catalog, *owner) {
                answer.sessions.push(session.to_pb(&overview, Some(report)));
            }
        }
        Ok(Response::new(pb::ListQueuesResponse { silent_partitions: reports.silent_partitions, ..answer }))
    }

    async fn peek(
        &self,
        request: Request<pb::PeekQueueRequest>,
    ) -> Result<Response<pb::PeekQueueResponse>, Status> {
        let (_, request) = accept(request)?;
        let (addresses, limit) = (self.find(&request.session_id)?, limit(request.limit));
        let answers = join_all(addresses.iter().map(|it| self.backend.queues.peek(*it, limit))).await;
        let (mut found, mut silent_partitions) = (Vec::new(), Vec::new());
        for (address, answer) in addresses.iter().zip(answers) {
            match answer {
                Ok(messages) => {
                    let with_id = |(number, message)| (message_id(address.partition, number), message);
                    found.push(messages.into_iter().map(with_id).collect());
                }
                Err(error) if silent_partitions.len() + 1 == addresses.len() => {
                    return Err(unavailable(error));
                }
                Err(_) => silent_partitions.push(address.partition.into()),
            }
        }
        let (message_ids, messages) = oldest(found, limit).into_iter().unzip();
        Ok(Response::new(pb::PeekQueueResponse { messages, silent_partitions, message_ids }))
    }

    async fn remove_message(
        &self,
        request: Request<pb::RemoveQueuedMessageRequest>,
    ) -> Result<Response<pb::RemoveQueuedMessageResponse>, Status> {
        let (_, pb::RemoveQueuedMessageRequest { session_id, message_id }) = accept(request)?;
        let addresses = self.find(&session_id)?;
        let (partition, number) = parse_message_id(&message_id).ok_or_else(|| {
            let text = format!("message_id: must be an ID from `queue peek`, like 3-17 (got {message_id:?})");
            Status::invalid_argument(text)
        })?;
        if let Some(address) = addresses.into_iter().find(|address| address.partition == partition)
            && self.backend.queues.remove(address, number).await.map_err(unavailable)?
        {
            return Ok(Response::new(pb::RemoveQueuedMessageResponse {}));
        }
        Err(Status::not_found(format!(
            "message_id: {message_id:?} is not among the queue's oldest messages; it may have been delivered"
        )))
    }

    async fn purge(
        &self,
        request: Request<pb::PurgeQueueRequest>,
    ) -> Result<Response<pb::PurgeQueueResponse>, Status> {
        let (_, request) = accept(request)?;
        let addresses = self.find(&request.session_id)?;
        // Wait for all partitions, so that one failure does not cancel the other purges.
        let answers = join_all(addresses.iter().map(|it| self.backend.queues.purge(*it))).await;
        let purged = answers.into_iter().sum::<Result<u64, _>>().map_err(unavailable)?;
        Ok(Response::new(pb::PurgeQueueResponse { purged }))
    }
}

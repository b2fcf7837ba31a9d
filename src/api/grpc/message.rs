//! `rookery.messages.v1.MessageService`.

use std::iter::once;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, StreamExt as _, stream};
use rookery_engine::clock;
use rookery_engine::domain::catalog::{
    Catalog, Command, PageRequest, RegistryStatus, Rejection, Resource, SetPermanent, StoredMessage,
    StoredPage, StoredQuery,
};
use rookery_engine::domain::id::TokenId;
use rookery_engine::domain::principal::{Principal, SpaceId};
use rookery_engine::domain::resolve;
use rookery_engine::mqtt::topic::validate_topic_filter;
use rookery_engine::store::{CatalogHandle, StoreError, fresh_id};
use rookery_proto::rookery::messages::v1::{self as pb, message_service_server::MessageService};
use rookery_thresholds::Threshold;
use smol_str::SmolStr;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

use super::client_trace::{self, TraceItem};
use super::recent;
use super::request::{Backend, accept, not_found, run_blocking};
use crate::api::convert;
use crate::api::error::ApiError;
use crate::api::follow::{PublisherFilter, ViewMetadata, ViewSender, Viewer};
use crate::api::names;
use crate::api::peer::Peer;
use crate::api::validate::FieldViolation;
use crate::api::waiting::WaitKind;

/// Maximum number of stored messages that one call returns or deletes.
const STORED_PAGE_SIZE_MAX: usize = 1000;

/// Maximum size of a page of stored messages. gRPC clients accept 4 MiB by default.
const STORED_PAGE_BYTES_MAX: u64 = 2 * 1024 * 1024;

/// Maximum number of concurrent deletions per call.
const DELETIONS_AT_ONCE: Threshold = Threshold::new(64, 2);

pub struct MessageApi {
    backend: Backend,
}

impl MessageApi {
    pub fn new(backend: Backend) -> Self {
        Self { backend }
    }

    /// The registry or broker with this ID.
    fn space(&self, id: &str) -> Result<Principal, Status> {
        let found = self.backend.catalog.read(|catalog| catalog.principal(id));
        let space = found.filter(|principal| principal.device().is_none());
        space.ok_or_else(|| Status::not_found(format!("space_id: there is no registry or broker {id:?}")))
    }

    /// Replaces an entity name in `topic` with its ID, as seen by `entity_id`.
    fn resolved(&self, entity_id: &str, topic: &str) -> String {
        self.backend.catalog.read(|catalog| match catalog.principal(entity_id) {
            Some(principal) => names::resolve_topic(catalog, &principal, topic),
            None => topic.to_owned(),
        })
    }

    /// The identity that a live view subscribes as.
    fn reader(&self, request: &pb::FollowRequest) -> Result<Principal, Status> {
        let (space, id) = (self.space(&request.space_id)?, request.device_id.as_str());
        if id.is_empty() {
            return Ok(space);
        }
        let device = self.backend.catalog.read(|catalog| catalog.principal(id));
        device
            .filter(|it| it.device().is_some() && it.space() == space.space())
            .ok_or_else(|| not_found(Resource::Device, id).into())
    }

    async fn stored(
        &self,
        filter: StoredQuery,
        after: String,
        size: usize,
        bytes_max: u64,
    ) -> Result<StoredPage, Status> {
        let catalog = self.backend.catalog.view();
        run_blocking(move || catalog.stored_page(&filter, &after, size, bytes_max)).await
    }
}

/// Deletes a stored message by publishing an empty payload, as a client would.
async fn delete(catalog: CatalogHandle, space: SpaceId, message: Arc<StoredMessage>) -> Result<(), ApiError> {
    let empty = SetPermanent {
        space,
        topic: Arc::clone(&message.topic),
        payload: Bytes::new(),
        properties: Bytes::new(),
        qos: message.qos,
        at: clock::now(),
        origin: None,
        publisher: None,
        tag: None,
    };
    match catalog.make(&Command::SetPermanent(empty)).await {
        // The device was deleted concurrently, along with its messages.
        Ok(_) | Err(StoreError::Rejected(Rejection::NotFound { .. })) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Rejects a live view before it connects, because a rejected CONNECT would be listed as a rejected client.
fn check_enabled(catalog: &Catalog, reader: &Principal) -> Result<(), Status> {
    let registry = catalog.registry(reader.space().as_str());
    if registry.is_some_and(|it| it.status == RegistryStatus::Disabled) {
        return Err(Status::failed_precondition("the registry is disabled, so it has no live messages"));
    }
    Ok(())
}

/// The client ID under which a live view appears in the session list.
fn client_id(catalog: &Catalog, token: &TokenId) -> String {
    let name = catalog.token(token).map_or("", |token| token.name.as_str());
    format!("live view of token {}", if name.is_empty() { token.as_str() } else { name })
}

fn stored_filter(space: SpaceId, topics: &str, holder: &str) -> Result<StoredQuery, ApiError> {
    if !topics.is_empty() {
        validate_topic_filter(topics).map_err(|error| FieldViolation::new("filter", error))?;
    }
    Ok(StoredQuery { space, topics: SmolStr::new(topics), holder: SmolStr::new(holder) })
}

impl MessageService for MessageApi {
    type FollowStream = Pin<Box<dyn Stream<Item = Result<pb::FollowResponse, Status>> + Send>>;
    type TraceStream = ReceiverStream<TraceItem>;

    async fn publish(
        &self,
        request: Request<pb::PublishRequest>,
    ) -> Result<Response<pb::PublishResponse>, Status> {
        let (call, request) = accept(request)?;
        let mut message = request.message.unwrap_or_default();
        message.topic = self.resolved(&request.entity_id, &message.topic);
        let message = convert::message::to_publish(&message).map_err(ApiError::from)?;
        let id = request.entity_id.as_str();
        let unknown = || Rejection::NotFound { resource: Resource::Registry, id: id.into() };
        let published = self
            .backend
            .publish(&call.caller.token, |catalog| catalog.principal(id).ok_or_else(unknown), message)
            .await;
        match published {
            Ok(receipt) => Ok(Response::new(pb::PublishResponse {
                delivered: Some(receipt.is_delivered),
                stored: Some(receipt.is_stored),
            })),
            Err(ApiError::Rejected(Rejection::NotFound { .. })) => {
                Err(Status::not_found(format!("entity_id: there is no registry, device or broker {id:?}")))
            }
            Err(error) => Err(error.into()),
        }
    }

    async fn follow(
        &self,
        request: Request<pb::FollowRequest>,
    ) -> Result<Response<Self::FollowStream>, Status> {
        let peer = Peer::of(request.extensions()).ok_or_else(|| Status::internal("no address"))?;
        let (call, mut request) = accept(request)?;
        let principal = self.reader(&request)?;
        self.backend.catalog.read(|catalog| check_enabled(catalog, &principal))?;
        self.backend.catalog.read(|catalog| {
            request.filter = names::resolve_topic(catalog, &principal, &request.filter);
            names::resolve_filters(catalog, &principal, &mut request.more_filters);
        });
        let options = self.backend.operators.topic_options();
        let filters: Vec<&str> =
            once(&request.filter).chain(&request.more_filters).map(String::as_str).collect();
        for (place, filter) in filters.iter().enumerate() {
            let field = place.checked_sub(1).map_or("filter".to_owned(), |at| format!("more_filters[{at}]"));
            let interest =
                self.backend.catalog.read(|catalog| resolve::filter(&principal, filter, catalog, options));
            interest.map_err(|refusal| FieldViolation::new(field, refusal)).map_err(ApiError::from)?;
        }
        let view = self.backend.admit_wait(&call, WaitKind::LiveView, Some(&principal.space()))?;
        let token = call.caller.token.id.clone();
        let mut client_id = self.backend.catalog.read(|catalog| client_id(catalog, &token));
        if principal.device().is_some() {
            // Make the client ID unique, or views of the same device would take over each other's sessions.
            client_id = format!("{client_id} ({})", fresh_id());
        }
        let left =
            call.caller.token.expires_at.map(|end| end.nanoseconds.saturating_sub(clock::now().nanoseconds));
        let metadata = ViewMetadata::new(self.backend.catalog.clone(), principal.clone());
        let stream = self.backend.sessions.connect(principal, token, peer.0).await?;
        let viewer = Viewer::subscribe(stream, &client_id, &filters).await?;
        let publishers = PublisherFilter { publisher_id: request.publisher_id, client_id: request.client_id };
        let (caller, answers) = ViewSender::new();
        tokio::spawn(async move {
            let running = viewer.run(caller, publishers, move |message| metadata.corrected(message));
            // Close the view when its token expires.
            let _has_ended =
                tokio::time::timeout(left.map_or(Duration::MAX, Duration::from_nanos), running).await;
            drop(view);
        });
        let answers = ReceiverStream::new(answers).map(|answer| answer.map(|(answer, _room)| answer));
        Ok(Response::new(Box::pin(answers)))
    }

    async fn trace(&self, request: Request<pb::TraceRequest>) -> Result<Response<Self::TraceStream>, Status> {
        let (call, request) = accept(request)?;
        let responses = client_trace::start(&self.backend, &call, request)?;
        Ok(Response::new(ReceiverStream::new(responses)))
    }

    async fn list_recent(
        &self,
        request: Request<pb::ListRecentRequest>,
    ) -> Result<Response<pb::ListRecentResponse>, Status> {
        let (_, request) = accept(request)?;
        recent::list(&self.backend, &request.device_id).await.map(Response::new)
    }

    async fn read_stored(
        &self,
        request: Request<pb::ReadStoredRequest>,
    ) -> Result<Response<pb::ReadStoredResponse>, Status> {
        let (_, request) = accept(request)?;
        let space = self.space(&request.space_id)?.space();
        let filter = stored_filter(
            space.clone(),
            &self.resolved(&request.space_id, &request.filter),
            &request.publisher_id,
        )?;
        let size =
            PageRequest::parse(request.page_size, STORED_PAGE_SIZE_MAX, "").map_err(ApiError::from)?.size;
        // The page token is the last topic of the previous page.
        let page = self.stored(filter, request.page_token, size, STORED_PAGE_BYTES_MAX).await?;
        let last = page.messages.last().filter(|_| page.more);
        let now = clock::now();
        let messages = page.messages.iter().filter_map(|it| convert::message::stored(it, &space, now));
        Ok(Response::new(pb::ReadStoredResponse {
            next_page_token: last.map(|message| message.topic.to_string()).unwrap_or_default(),
            messages: messages.collect(),
        }))
    }

    async fn delete_stored(
        &self,
        request: Request<pb::DeleteStoredRequest>,
    ) -> Result<Response<pb::DeleteStoredResponse>, Status> {
        let (call, request) = accept(request)?;
        if request.filter.is_empty() && request.publisher_id.is_empty() {
            let rule = "must not be empty without publisher_id";
            return Err(ApiError::from(FieldViolation::new("filter", rule)).into());
        }
        let space = self.space(&request.space_id)?.space();
        let filter = stored_filter(
            space.clone(),
            &self.resolved(&request.space_id, &request.filter),
            &request.publisher_id,
        )?;
        let page = self.stored(filter, String::new(), STORED_PAGE_SIZE_MAX, u64::MAX).await?;
        let (catalog, deleted) = (&self.backend.catalog, page.messages.len());
        let deletions =
            page.messages.into_iter().map(|message| delete(catalog.clone(), space.clone(), message));
        let mut deletions = stream::iter(deletions).buffer_unordered(DELETIONS_AT_ONCE.get());
        while let Some(result) = deletions.next().await {
            result?;
        }
        let subject = &call.caller.token.id;
        tracing::info!(%subject, deleted, space = space.as_str(), "Delete stored messages");
        Ok(Response::new(pb::DeleteStoredResponse {
            deleted: i64::try_from(deleted).unwrap_or(i64::MAX),
            more: page.more,
        }))
    }
}

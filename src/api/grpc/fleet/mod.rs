//! `rookery.fleet.v1.FleetService`.
//!
//! Reading order: [`stream`] starts a call, and [`request`] reads one object. [`apply`] sends the objects to [`put`],
//! which merges each and writes it to a [`target`]; [`outputs`] and [`identities`] come last. [`author`] decides which
//! objects the caller may change. [`prune`] selects what to remove, and [`report`] describes what stays different.
//! [`export`] streams the whole fleet, and [`revocations`] travel with it.
//!
//! The catalog's merge asks [`access_labels`] and [`queue_limits`] for what it cannot know. [`superseded`] leaves out
//! certificates that were renewed, [`links`] stores which CA continues another, and [`defaults`] checks rules against
//! omitted settings. [`failure`] classifies errors, [`conflict`] words them, and [`warnings`] finds changes that move
//! permissions.

mod access_labels;
mod apply;
mod author;
mod conflict;
mod defaults;
mod export;
mod failure;
mod identities;
mod links;
mod outputs;
mod prune;
mod put;
mod queue_limits;
mod report;
mod request;
mod revocations;
mod stream;
mod superseded;
mod target;
mod warnings;

use std::pin::Pin;
use std::sync::Arc;

use futures::{FutureExt as _, Stream, StreamExt as _};
use rookery_engine::domain::token::ApiAction;
use rookery_proto::rookery::fleet::v1::{self as pb, fleet_service_server::FleetService};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use self::author::Author;
pub(super) use self::superseded::may_be_outdated;
use super::request::{Backend, accept};
use crate::api::access::Caller;
use crate::api::peer::{self, Peer};

/// Maximum number of responses buffered for a slow client before backpressure applies.
const ANSWERS_MAX: usize = 256;

type Answers<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

pub struct FleetApi {
    backend: Backend,
}

impl FleetApi {
    pub fn new(backend: Backend) -> Self {
        Self { backend }
    }
}

impl FleetService for FleetApi {
    type ApplyStream = Answers<pb::ApplyResponse>;
    type ExportStream = Answers<pb::FleetObject>;

    async fn apply(
        &self,
        request: Request<Streaming<pb::ApplyRequest>>,
    ) -> Result<Response<Self::ApplyStream>, Status> {
        let Some(caller) = request.extensions().get::<Caller>() else {
            // Unreachable behind the access layer; without that layer every call is refused.
            return Err(Status::unauthenticated("the caller is unknown"));
        };
        let author = Author {
            token: Arc::clone(&caller.token),
            address: Peer::of(request.extensions()).map(|peer| peer.0.ip()),
            request_id: request.extensions().get().cloned().unwrap_or_default(),
            auditor: Arc::clone(&self.backend.auditor),
        };
        let (answers, answered) = mpsc::channel(ANSWERS_MAX);
        // The API's timeout runs until the response starts, so return the stream immediately and work in a separate
        // task.
        let requests = peer::stream_backlog(request.extensions()).track(request.into_inner()).boxed();
        tokio::spawn(stream::run(self.backend.clone(), author, requests, answers).boxed());
        Ok(Response::new(Box::pin(ReceiverStream::new(answered))))
    }

    async fn export(
        &self,
        request: Request<pb::ExportRequest>,
    ) -> Result<Response<Self::ExportStream>, Status> {
        let (call, request) = accept(request)?;
        export::check_access(&call.caller.token, &request)?;
        tracing::info!(subject = %call.caller.token.id, "Export fleet");
        let view = self.backend.catalog.view();
        let is_global_admin = call.caller.token.allows(ApiAction::Administer);
        Ok(Response::new(Box::pin(export::objects(view, &request, is_global_admin))))
    }
}

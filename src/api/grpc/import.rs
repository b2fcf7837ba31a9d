//! `rookery.devices.v1.ImportService`.

use std::sync::Arc;

use rookery_engine::input::document::TextEncoding;
use rookery_proto::rookery::devices::v1::{self as pb, import_service_server::ImportService};
use tokio::sync::Semaphore;
use tonic::{Request, Response, Status};

use super::call::accept;
use crate::api::device_csv;
use crate::api::error::ApiError;
use crate::api::validate::FieldViolation;

/// Files that a node parses at once. Further calls are rejected, because each would hold its file while it waits.
const PARSERS_MAX: usize = 2;

pub struct ImportApi {
    parsers: Arc<Semaphore>,
}

impl Default for ImportApi {
    fn default() -> Self {
        Self { parsers: Arc::new(Semaphore::new(PARSERS_MAX)) }
    }
}

impl ImportService for ImportApi {
    async fn parse_csv(
        &self,
        request: Request<pb::ParseCsvRequest>,
    ) -> Result<Response<pb::ParseCsvResponse>, Status> {
        let (_, request) = accept(request)?;
        let encoding =
            (!request.encoding.is_empty()).then(|| request.encoding.parse::<TextEncoding>()).transpose();
        let encoding = encoding.map_err(|error| ApiError::from(FieldViolation::new("encoding", error)))?;
        let permit = Arc::clone(&self.parsers).try_acquire_owned();
        let permit =
            permit.map_err(|_| Status::resource_exhausted("this node is parsing other files; try again"))?;
        let parsing = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            device_csv::parse(&request.content, encoding)
        });
        parsing.await.map(Response::new).map_err(|_| Status::internal("the file could not be parsed"))
    }
}

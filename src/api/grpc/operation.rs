//! `yandex.cloud.operation.OperationService`.

use rookery_engine::domain::catalog::Resource;
use rookery_engine::domain::id::OperationId;
use rookery_proto::yandex::cloud::operation::{self as pb, operation_service_server::OperationService};
use tonic::{Request, Response, Status};

use super::request::{Backend, accept, not_found};
use crate::api::convert;
use crate::api::error::ApiError;

pub struct OperationApi {
    backend: Backend,
}

impl OperationApi {
    pub fn new(backend: Backend) -> Self {
        Self { backend }
    }

    fn find(&self, operation_id: &str) -> Result<pb::Operation, ApiError> {
        self.backend.catalog.read(|catalog| {
            let operation = catalog
                .operation(&OperationId::new(operation_id))
                .ok_or_else(|| not_found(Resource::Operation, operation_id))?;
            Ok(convert::operation::operation(operation))
        })
    }
}

impl OperationService for OperationApi {
    async fn get(
        &self,
        request: Request<pb::GetOperationRequest>,
    ) -> Result<Response<pb::Operation>, Status> {
        let (_, request) = accept(request)?;
        Ok(Response::new(self.find(&request.operation_id)?))
    }

    /// Every operation is done when it becomes visible, so there is nothing to cancel (U-P8).
    async fn cancel(
        &self,
        request: Request<pb::CancelOperationRequest>,
    ) -> Result<Response<pb::Operation>, Status> {
        let (_, request) = accept(request)?;
        let id = self.find(&request.operation_id)?.id;
        Err(ApiError::OperationDone { id }.into())
    }
}

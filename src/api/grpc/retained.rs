//! `rookery.fleet.v1.RetainedService`.

use rookery_engine::domain::catalog::{AttributesPatch, Change, UpdateBroker};
use rookery_engine::domain::id::BrokerId;
use rookery_proto::rookery::fleet::v1::{self as pb, retained_service_server::RetainedService};
use tonic::{Request, Response, Status};

use super::request::{Backend, accept};
use crate::api::error::ApiError;

pub struct RetainedApi {
    backend: Backend,
}

impl RetainedApi {
    pub fn new(backend: Backend) -> Self {
        Self { backend }
    }
}

impl RetainedService for RetainedApi {
    async fn get_retained(
        &self,
        request: Request<pb::GetRetainedRequest>,
    ) -> Result<Response<pb::Retained>, Status> {
        let (_, request) = accept(request)?;
        let broker_id = request.broker_id;
        let known =
            self.backend.catalog.read(|it| it.require_broker(&broker_id).map(|broker| broker.retained));
        let enabled = known.map_err(ApiError::from)?;
        Ok(Response::new(pb::Retained { broker_id, enabled }))
    }

    async fn set_retained(&self, request: Request<pb::Retained>) -> Result<Response<pb::Retained>, Status> {
        let (call, request) = accept(request)?;
        let change = Change::UpdateBroker(UpdateBroker {
            id: BrokerId::new(&request.broker_id),
            attributes: AttributesPatch::default(),
            log_options: None,
            retained: Some(request.enabled),
        });
        self.backend.mutate(call, change).await?;
        Ok(Response::new(request))
    }
}

//! `yandex.cloud.iot.broker.v1.BrokerDataService`.

use rookery_engine::domain::catalog::Catalog;
use rookery_engine::domain::principal::Principal;
use rookery_proto::yandex::cloud::iot::broker::v1::{
    self as pb, broker_data_service_server::BrokerDataService,
};
use tonic::{Request, Response, Status};

use super::request::{Backend, accept};
use crate::api::publish::ApiMessage;

pub struct BrokerDataApi {
    backend: Backend,
}

impl BrokerDataApi {
    pub fn new(backend: Backend) -> Self {
        Self { backend }
    }
}

impl BrokerDataService for BrokerDataApi {
    /// Publishes on behalf of the broker (U-P6).
    async fn publish(
        &self,
        request: Request<pb::PublishBrokerDataRequest>,
    ) -> Result<Response<pb::PublishBrokerDataResponse>, Status> {
        let (call, request) = accept(request)?;
        let find =
            |catalog: &Catalog| Ok(Principal::Broker(catalog.require_broker(&request.broker_id)?.id.clone()));
        self.backend
            .publish(&call.caller.token, find, ApiMessage::new(&request.topic, request.data.clone()))
            .await?;
        Ok(Response::new(pb::PublishBrokerDataResponse {}))
    }
}

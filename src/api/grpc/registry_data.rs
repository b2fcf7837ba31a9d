//! `yandex.cloud.iot.devices.v1.RegistryDataService`.

use rookery_engine::domain::catalog::Catalog;
use rookery_engine::domain::principal::Principal;
use rookery_proto::yandex::cloud::iot::devices::v1::{
    self as pb, registry_data_service_server::RegistryDataService,
};
use tonic::{Request, Response, Status};

use super::request::{Backend, accept};
use crate::api::publish::ApiMessage;

pub struct RegistryDataApi {
    backend: Backend,
}

impl RegistryDataApi {
    pub fn new(backend: Backend) -> Self {
        Self { backend }
    }
}

impl RegistryDataService for RegistryDataApi {
    /// Publishes on behalf of the registry (U-P6).
    async fn publish(
        &self,
        request: Request<pb::PublishRegistryDataRequest>,
    ) -> Result<Response<pb::PublishRegistryDataResponse>, Status> {
        let (call, request) = accept(request)?;
        let find = |catalog: &Catalog| {
            Ok(Principal::Registry(catalog.require_registry(&request.registry_id)?.id.clone()))
        };
        self.backend
            .publish(&call.caller.token, find, ApiMessage::new(&request.topic, request.data.clone()))
            .await?;
        Ok(Response::new(pb::PublishRegistryDataResponse {}))
    }
}

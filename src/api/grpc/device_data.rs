//! `yandex.cloud.iot.devices.v1.DeviceDataService`.

use rookery_engine::domain::catalog::Catalog;
use rookery_engine::domain::principal::Principal;
use rookery_proto::yandex::cloud::iot::devices::v1::{
    self as pb, device_data_service_server::DeviceDataService,
};
use tonic::{Request, Response, Status};

use super::request::{Backend, accept};
use crate::api::publish::ApiMessage;

pub struct DeviceDataApi {
    backend: Backend,
}

impl DeviceDataApi {
    pub fn new(backend: Backend) -> Self {
        Self { backend }
    }
}

impl DeviceDataService for DeviceDataApi {
    /// Publishes on behalf of the device (U-P6).
    async fn publish(
        &self,
        request: Request<pb::PublishDeviceDataRequest>,
    ) -> Result<Response<pb::PublishDeviceDataResponse>, Status> {
        let (call, request) = accept(request)?;
        let find = |catalog: &Catalog| {
            let entry = catalog.require_device(&request.device_id)?;
            Ok(Principal::Device { device: entry.id.clone(), registry: entry.registry_id.clone() })
        };
        self.backend
            .publish(&call.caller.token, find, ApiMessage::new(&request.topic, request.data.clone()))
            .await?;
        Ok(Response::new(pb::PublishDeviceDataResponse {}))
    }
}

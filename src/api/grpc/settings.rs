//! `rookery.fleet.v1.SettingsService`.

use rookery_engine::domain::catalog::{AttributesPatch, Change, UpdateBroker, UpdateRegistry};
use rookery_engine::domain::principal::SpaceId;
use rookery_engine::domain::refused_publish::RefusedPublish;
use rookery_proto::rookery::fleet::v1::{self as pb, settings_service_server::SettingsService};
use tonic::{Request, Response, Status};

use super::call::{Backend, accept};
use crate::api::convert::settings::{refused_publish, refused_publish_to_pb};
use crate::api::error::ApiError;

/// The service.
pub struct SettingsApi {
    backend: Backend,
}

impl SettingsApi {
    /// Serves registries and brokers of the catalog.
    pub fn new(backend: Backend) -> Self {
        Self { backend }
    }

    fn find(&self, id: &str) -> Result<(SpaceId, RefusedPublish), Status> {
        let found = self.backend.catalog.read(|catalog| {
            let space = catalog.principal(id).filter(|found| found.device().is_none())?.space();
            catalog.refused_publish(&space).map(|refused_publish| (space, refused_publish))
        });
        found.ok_or_else(|| Status::not_found(format!("registry or broker {id:?} not found")))
    }
}

impl SettingsService for SettingsApi {
    async fn get_settings(
        &self,
        request: Request<pb::GetSettingsRequest>,
    ) -> Result<Response<pb::Settings>, Status> {
        let (_, pb::GetSettingsRequest { space_id }) = accept(request)?;
        let (_, present) = self.find(&space_id)?;
        Ok(Response::new(pb::Settings { space_id, refused_publish: refused_publish_to_pb(present) }))
    }

    async fn update_settings(
        &self,
        request: Request<pb::Settings>,
    ) -> Result<Response<pb::Settings>, Status> {
        let (call, request) = accept(request)?;
        let wanted = refused_publish(request.refused_publish).map_err(ApiError::from)?;
        if self.find(&request.space_id).is_err() {
            // Another node may just have created it.
            self.backend.catalog.catch_up(None).await.map_err(ApiError::from)?;
        }
        let attributes = AttributesPatch { refused_publish: wanted, ..AttributesPatch::default() };
        let change = match self.find(&request.space_id)?.0 {
            SpaceId::Registry(id) => {
                Change::UpdateRegistry(UpdateRegistry { id, attributes, log_options: None })
            }
            SpaceId::Broker(id) => {
                Change::UpdateBroker(UpdateBroker { id, attributes, log_options: None, retained: None })
            }
        };
        self.backend.mutate(call, change).await?;
        let (_, present) = self.find(&request.space_id)?;
        Ok(Response::new(pb::Settings { refused_publish: refused_publish_to_pb(present), ..request }))
    }
}

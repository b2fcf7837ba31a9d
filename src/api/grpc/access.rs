//! `rookery.admin.v1.AccessService`.

use std::collections::BTreeMap;

use rookery_engine::domain::catalog::Catalog;
use rookery_engine::domain::name::check_name;
use rookery_engine::domain::principal::Principal;
use rookery_engine::domain::token::{ApiAction, ApiToken};
use rookery_proto::rookery::admin::v1::{self as pb, access_service_server::AccessService};
use tonic::{Request, Response, Status};

use super::request::{Backend, accept};
use crate::api::convert::token::token;

/// Implements the service. The access layer has already authenticated the token.
pub struct AccessApi {
    backend: Backend,
}

impl AccessApi {
    pub fn new(backend: Backend) -> Self {
        Self { backend }
    }

    /// Runs a query that visits every registry and broker, on a snapshot and off the API's threads.
    async fn scan<T: Send + 'static>(
        &self,
        query: impl FnOnce(&Catalog) -> T + Send + 'static,
    ) -> Result<T, Status> {
        let catalog = self.backend.catalog.view();
        tokio::task::spawn_blocking(move || query(&catalog))
            .await
            .map_err(|_| Status::internal("the lookup failed"))
    }
}

impl AccessService for AccessApi {
    async fn get_caller(
        &self,
        request: Request<pb::GetCallerRequest>,
    ) -> Result<Response<pb::CallerDetails>, Status> {
        let (call, _) = accept(request)?;
        Ok(Response::new(pb::CallerDetails {
            token: Some(token(&call.caller.token)),
            mqtts_port: self.backend.operators.mqtts_port().map_or(0, u32::from),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            cluster_id: self.backend.operators.overview().cluster_id,
            cluster_name: self.backend.operators.display_name().to_owned(),
            data_format: self.backend.catalog.data_format(),
        }))
    }

    async fn get_server_authority(
        &self,
        request: Request<pb::GetServerAuthorityRequest>,
    ) -> Result<Response<pb::ServerAuthority>, Status> {
        accept(request)?;
        let certificate = self.backend.operators.server_authority().await;
        Ok(Response::new(pb::ServerAuthority { certificate }))
    }

    async fn list_folders(
        &self,
        request: Request<pb::ListFoldersRequest>,
    ) -> Result<Response<pb::ListFoldersResponse>, Status> {
        let (call, request) = accept(request)?;
        let folders =
            self.scan(move |catalog| folders(catalog, &call.caller.token, request.with_spaces)).await?;
        Ok(Response::new(pb::ListFoldersResponse { folders }))
    }

    async fn list_resources(
        &self,
        request: Request<pb::ListResourcesRequest>,
    ) -> Result<Response<pb::ListResourcesResponse>, Status> {
        let (call, request) = accept(request)?;
        let resources =
            self.scan(move |catalog| resources(catalog, &call.caller.token, &request.name_or_id)).await?;
        Ok(Response::new(pb::ListResourcesResponse { resources }))
    }
}

fn folders(catalog: &Catalog, reader: &ApiToken, with_spaces: bool) -> Vec<pb::FolderSummary> {
    let space = |kind: &str, id: &str, name: &str| {
        with_spaces.then(|| pb::SpaceSummary {
            kind: kind.to_owned(),
            id: id.to_owned(),
            name: name.to_owned(),
        })
    };
    let mut folders = BTreeMap::<_, pb::FolderSummary>::new();
    for registry in catalog.all_registries() {
        let folder = folders.entry(&registry.attributes.folder_id).or_default();
        folder.registries += 1;
        folder.devices += catalog.device_count(&registry.id);
        folder.spaces.extend(space("registry", registry.id.as_str(), &registry.attributes.name));
    }
    for broker in catalog.all_brokers() {
        let folder = folders.entry(&broker.attributes.folder_id).or_default();
        folder.brokers += 1;
        folder.spaces.extend(space("broker", broker.id.as_str(), &broker.attributes.name));
    }
    let readable = folders.into_iter().filter(|(id, _)| reader.allows_in(id, ApiAction::Inspect));
    readable.map(|(id, counts)| pb::FolderSummary { id: id.as_str().to_owned(), ..counts }).collect()
}

/// Costs one index lookup per registry, regardless of the number of devices.
fn resources(catalog: &Catalog, reader: &ApiToken, text: &str) -> Vec<pb::ResourceMatch> {
    // Every valid ID is also a valid name.
    if text.is_empty() || check_name(text).is_err() {
        return Vec::new();
    }
    let registries = catalog.all_registries().filter(|registry| registry.attributes.name == text);
    let devices = catalog.all_registries().filter_map(|registry| catalog.device_by_name(&registry.id, text));
    let brokers = catalog.all_brokers().filter(|broker| broker.attributes.name == text);
    let by_name = registries
        .map(|registry| registry.id.as_str())
        .chain(devices.map(|device| device.id.as_str()))
        .chain(brokers.map(|broker| broker.id.as_str()));
    let describe = |id: &str| {
        let principal = catalog.principal(id)?;
        let folder =
            catalog.folder_of(&principal).filter(|folder| reader.allows_in(folder, ApiAction::Inspect))?;
        let kind = match &principal {
            Principal::Registry(_) => "registry",
            Principal::Device { .. } => "device",
            Principal::Broker(_) => "broker",
        };
        Some(pb::ResourceMatch {
            kind: kind.to_owned(),
            id: id.to_owned(),
            name: catalog.name_of(&principal).to_owned(),
            folder_id: folder.as_str().to_owned(),
        })
    };
    describe(text).into_iter().chain(by_name.filter(|id| *id != text).filter_map(describe)).collect()
}

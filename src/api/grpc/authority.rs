//! `rookery.devices.v1.AuthorityService`.

use rookery_engine::clock;
use rookery_engine::domain::catalog::{Command, ProvisioningChange};
use rookery_engine::domain::id::RegistryId;
use rookery_proto::rookery::devices::v1::{self as pb, authority_service_server::AuthorityService};
use rookery_proto::rookery::fleet::v1::authority_list::Entry;
use tonic::{Request, Response, Status};

use super::call::{Backend, Call, accept};
use crate::api::convert::authority::{authority, authority_to_pb};
use crate::api::error::ApiError;

pub struct AuthorityApi {
    backend: Backend,
}

impl AuthorityApi {
    pub fn new(backend: Backend) -> Self {
        Self { backend }
    }

    async fn change(
        &self,
        call: &Call,
        registry: &str,
        change: ProvisioningChange,
    ) -> Result<Response<()>, Status> {
        let command = Command::ChangeOnboarding(RegistryId::new(registry), change);
        self.backend.catalog_for(call).make(&command).await.map_err(ApiError::from)?;
        Ok(Response::new(()))
    }
}

impl AuthorityService for AuthorityApi {
    async fn add(
        &self,
        request: Request<pb::AddAuthorityRequest>,
    ) -> Result<Response<pb::Authority>, Status> {
        let (call, request) = accept(request)?;
        let registry_id = request.registry_id;
        let entry = Entry {
            name: request.name,
            certificate: request.certificate,
            admit: request.admit,
            labels: request.labels,
            per_minute: request.per_minute,
            name_from: request.name_from,
            name_pattern: request.name_pattern,
            renew_registered: request.renew_registered.then_some(true),
        };
        let new = authority(&entry, clock::now()).map_err(ApiError::from)?;
        let answer = authority_to_pb(&RegistryId::new(&registry_id), &new);
        self.change(&call, &registry_id, ProvisioningChange::Add(Box::new(new))).await?;
        Ok(Response::new(answer))
    }

    async fn list(
        &self,
        request: Request<pb::ListAuthoritiesRequest>,
    ) -> Result<Response<pb::ListAuthoritiesResponse>, Status> {
        let ((_, request), catalog) = (accept(request)?, self.backend.catalog.view());
        let registry = &catalog.require_registry(&request.registry_id).map_err(ApiError::from)?.id;
        let authorities =
            catalog.authorities_of(registry).iter().map(|it| authority_to_pb(registry, it)).collect();
        Ok(Response::new(pb::ListAuthoritiesResponse { authorities }))
    }

    async fn remove(&self, request: Request<pb::RemoveAuthorityRequest>) -> Result<Response<()>, Status> {
        let (call, request) = accept(request)?;
        self.change(&call, &request.registry_id, ProvisioningChange::Remove(request.name.into())).await
    }

    async fn unblock(&self, request: Request<pb::UnblockRequest>) -> Result<Response<()>, Status> {
        let (call, request) = accept(request)?;
        self.change(&call, &request.registry_id, ProvisioningChange::Unblock(request.name.into())).await
    }
}

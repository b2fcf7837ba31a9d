//! `rookery.devices.v1.AuthorityService`.

use rookery_engine::clock;
use rookery_engine::domain::authority::Authority;
use rookery_engine::domain::catalog::{Command, ProvisioningChange, Resource, RevocationChange};
use rookery_engine::domain::id::RegistryId;
use rookery_engine::domain::token::ApiAction;
use rookery_proto::rookery::devices::v1::{self as pb, authority_service_server::AuthorityService};
use rookery_proto::rookery::fleet::v1::authority_list::Entry;
use tonic::{Request, Response, Status};

use super::call::{Backend, Call, accept, not_found, run_blocking};
use super::revocation_report::report;
use crate::api::audit::DryRunResponse;
use crate::api::convert::authority::{authority, authority_to_pb};
use crate::api::crl::{CrlRequest, CrlUploads};
use crate::api::error::ApiError;

pub struct AuthorityApi {
    backend: Backend,
    uploads: CrlUploads,
}

impl AuthorityApi {
    pub fn new(backend: Backend) -> Self {
        Self { backend, uploads: CrlUploads::default() }
    }

    /// Catches up first, because a list that this node has not seen would make the comparison wrong.
    async fn find(&self, registry: &str, name: &str) -> Result<Authority, ApiError> {
        self.backend.catalog.catch_up(None).await?;
        self.backend.catalog.read(|catalog| {
            let all = catalog.authorities_of(&catalog.require_registry(registry)?.id);
            all.iter().find(|it| it.name == name).cloned().ok_or_else(|| not_found(Resource::Authority, name))
        })
    }

    fn to_pb(&self, registry: &RegistryId, authority: &Authority) -> pb::Authority {
        let stored = self.backend.catalog.read(|it| it.revocations().of_key(&authority.key_digest).cloned());
        authority_to_pb(registry, authority, stored.as_ref().map(|it| &it.revocations), clock::now())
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
            strict: request.strict.or(Some(true)),
        };
        let new = authority(&entry, clock::now()).map_err(ApiError::from)?;
        let registry = RegistryId::new(&registry_id);
        if request.crl.is_empty() {
            self.change(&call, &registry_id, ProvisioningChange::Add(Box::new(new.clone()))).await?;
        } else {
            self.backend.catalog.catch_up(None).await.map_err(ApiError::from)?;
            let lists = CrlRequest {
                registry: registry.clone(),
                authority: new.clone(),
                adds_authority: true,
                content: request.crl,
                has_deadline: true,
                is_dry_run: false,
            };
            self.uploads.store(&self.backend.catalog_for(&call), lists).await?;
        }
        Ok(Response::new(self.to_pb(&registry, &new)))
    }

    async fn list(
        &self,
        request: Request<pb::ListAuthoritiesRequest>,
    ) -> Result<Response<pb::ListAuthoritiesResponse>, Status> {
        let ((_, request), catalog) = (accept(request)?, self.backend.catalog.view());
        let registry = &catalog.require_registry(&request.registry_id).map_err(ApiError::from)?.id;
        let authorities =
            catalog.authorities_of(registry).iter().map(|it| self.to_pb(registry, it)).collect();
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

    async fn revoke(
        &self,
        request: Request<pb::RevokeCertificatesRequest>,
    ) -> Result<Response<pb::RevokeCertificatesResponse>, Status> {
        let (call, request) = accept(request)?;
        if request.no_deadline && !call.caller.token.allows(ApiAction::Administer) {
            return Err(ApiError::NeedsGlobalAdmin("CRLs without a deadline").into());
        }
        let lists = CrlRequest {
            authority: self.find(&request.registry_id, &request.name).await?,
            registry: RegistryId::new(&request.registry_id),
            adds_authority: false,
            content: request.crl,
            has_deadline: !request.no_deadline,
            is_dry_run: request.dry_run,
        };
        let stored = self.uploads.store(&self.backend.catalog_for(&call), lists).await?;
        let catalog = self.backend.catalog.view();
        let mut response =
            Response::new(run_blocking(move || report(&catalog, &stored, call.caller.token)).await?);
        if request.dry_run {
            response.extensions_mut().insert(DryRunResponse);
        }
        Ok(response)
    }

    async fn clear_revocations(
        &self,
        request: Request<pb::ClearRevocationsRequest>,
    ) -> Result<Response<()>, Status> {
        let (call, request) = accept(request)?;
        let change =
            RevocationChange::Clear(self.find(&request.registry_id, &request.name).await?.key_digest);
        self.backend
            .catalog_for(&call)
            .make(&Command::ChangeRevocations(change))
            .await
            .map_err(ApiError::from)?;
        Ok(Response::new(()))
    }
}

//! `rookery.devices.v1.AuthorityService`.

use rookery_engine::clock;
use rookery_engine::domain::authority::Authority;
use rookery_engine::domain::catalog::{Command, CrlUpload, ProvisioningChange, Resource, RevocationChange};
use rookery_engine::domain::id::RegistryId;
use rookery_engine::domain::token::ApiAction;
use rookery_proto::rookery::devices::v1::{self as pb, authority_service_server::AuthorityService};
use rookery_proto::rookery::fleet::v1::authority_list::Entry;
use tonic::{Request, Response, Status};

use super::request::{Backend, Call, accept, not_found, run_blocking};
use super::revocation_report::{report, side_effects};
use crate::api::audit::DryRunResponse;
use crate::api::convert::authority::{authority, authority_to_pb};
use crate::api::crl::{CrlRequest, CrlUploads};
use crate::api::error::ApiError;
use crate::api::namesakes;
use crate::api::validate::FieldViolation;

pub struct AuthorityApi {
    backend: Backend,
    uploads: CrlUploads,
}

impl AuthorityApi {
    pub fn new(backend: Backend) -> Self {
        Self { backend, uploads: CrlUploads::default() }
    }

    /// Catches up first, because a list that this node has not seen would make the comparison wrong.
    async fn authorities(&self, registry: &str) -> Result<Vec<Authority>, ApiError> {
        self.backend.catalog.catch_up(None).await?;
        self.backend
            .catalog
            .read(|catalog| Ok(catalog.authorities_of(&catalog.require_registry(registry)?.id).to_vec()))
    }

    /// An empty upload for the named CA, and all CAs of its registry.
    async fn find(&self, registry: &str, name: &str) -> Result<(CrlUpload, Vec<Authority>), ApiError> {
        let all = self.authorities(registry).await?;
        let found =
            all.iter().find(|it| it.name == name).ok_or_else(|| not_found(Resource::Authority, name))?;
        Ok((namesakes::empty_upload(RegistryId::new(registry), found.clone()), all))
    }

    /// Stores lists, a link or a lock-out, and reports the effect.
    async fn store(
        &self,
        call: Call,
        request: CrlRequest,
    ) -> Result<Response<pb::RevokeCertificatesResponse>, Status> {
        let is_dry_run = request.is_dry_run;
        let stored = self.uploads.store(&self.backend.catalog_for(&call), request).await?;
        let catalog = self.backend.catalog.view();
        let mut response =
            Response::new(run_blocking(move || report(&catalog, &stored, call.caller.token)).await?);
        if is_dry_run {
            response.extensions_mut().insert(DryRunResponse);
        }
        Ok(response)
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
            ..Entry::default()
        };
        let new = authority(&entry, clock::now()).map_err(ApiError::from)?;
        let (registry, all) = (RegistryId::new(&registry_id), self.authorities(&registry_id).await?);
        let mut upload =
            CrlUpload { adds_authority: true, ..namesakes::empty_upload(registry.clone(), new.clone()) };
        namesakes::decide(&mut upload, &request.continues, request.unrelated, &all)
            .map_err(ApiError::from)?;
        // A taken name is the more basic mistake, which the catalog reports.
        let is_name_free = all.iter().all(|it| it.name != new.name);
        if upload.ancestry.is_none() && is_name_free {
            let table = self.backend.catalog.read(|it| it.revocations().clone());
            namesakes::require_decision(&table, &new, &all).map_err(ApiError::from)?;
        }
        let content = Some(request.crl).filter(|it| !it.is_empty());
        let stored = if content.is_none() && upload.ancestry.is_none() {
            self.change(&call, &registry_id, ProvisioningChange::Add(Box::new(new.clone()))).await?;
            None
        } else {
            let lists = CrlRequest { upload, content, relatives: Vec::new(), is_dry_run: false };
            Some(self.uploads.store(&self.backend.catalog_for(&call), lists).await?)
        };
        let catalog = self.backend.catalog.view();
        let describing = run_blocking(move || {
            let mut added = authority_to_pb(&catalog, &registry, &new, clock::now());
            added
                .warnings
                .extend(stored.iter().flat_map(|it| side_effects(&catalog, it, &call.caller.token)));
            added
        });
        Ok(Response::new(describing.await?))
    }

    async fn list(
        &self,
        request: Request<pb::ListAuthoritiesRequest>,
    ) -> Result<Response<pb::ListAuthoritiesResponse>, Status> {
        let ((_, request), catalog) = (accept(request)?, self.backend.catalog.view());
        let registry = &catalog.require_registry(&request.registry_id).map_err(ApiError::from)?.id;
        let all = catalog.authorities_of(registry).iter();
        let authorities = all.map(|it| authority_to_pb(&catalog, registry, it, clock::now())).collect();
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
        let (mut upload, mut relatives) = self.find(&request.registry_id, &request.name).await?;
        upload.has_deadline = !request.no_deadline;
        self.backend.catalog.read(|catalog| {
            let own = &upload.authority.key_digest;
            let lineage = catalog.revocations().lineage(own);
            relatives.retain(|it| it.key_digest != *own && lineage.contains(&it.key_digest));
        });
        let content = Some(request.crl);
        self.store(call, CrlRequest { upload, content, relatives, is_dry_run: request.dry_run }).await
    }

    async fn link(
        &self,
        request: Request<pb::LinkAuthorityRequest>,
    ) -> Result<Response<pb::RevokeCertificatesResponse>, Status> {
        let (call, request) = accept(request)?;
        let (mut upload, all) = self.find(&request.registry_id, &request.name).await?;
        namesakes::decide(&mut upload, &request.continues, request.unrelated, &all)
            .map_err(ApiError::from)?;
        if upload.ancestry.is_none() {
            return Err(
                ApiError::from(FieldViolation::new("continues", "is required without unrelated")).into()
            );
        }
        let is_dry_run = request.dry_run;
        self.store(call, CrlRequest { upload, content: None, relatives: Vec::new(), is_dry_run }).await
    }

    async fn lock_out(
        &self,
        request: Request<pb::LockOutAuthorityRequest>,
    ) -> Result<Response<pb::RevokeCertificatesResponse>, Status> {
        let (call, request) = accept(request)?;
        let (mut upload, _) = self.find(&request.registry_id, &request.name).await?;
        upload.is_locked_out = Some(!request.undo);
        let is_dry_run = request.dry_run;
        self.store(call, CrlRequest { upload, content: None, relatives: Vec::new(), is_dry_run }).await
    }

    async fn clear_revocations(
        &self,
        request: Request<pb::ClearRevocationsRequest>,
    ) -> Result<Response<()>, Status> {
        let (call, request) = accept(request)?;
        let (upload, _) = self.find(&request.registry_id, &request.name).await?;
        let change = RevocationChange::Clear(upload.authority.key_digest);
        self.backend
            .catalog_for(&call)
            .make(&Command::ChangeRevocations(change))
            .await
            .map_err(ApiError::from)?;
        Ok(Response::new(()))
    }
}

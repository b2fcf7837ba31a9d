//! `rookery.identity.v1.IssuerService` and `AuthenticatorService`.

use std::sync::Arc;

use pb::authenticator_service_server::AuthenticatorService;
use pb::identity_test_response::Check;
use pb::issuer_service_server::IssuerService;
use rookery_engine::domain::identity::{HttpAuthenticator, Issuer};
use rookery_identity::IdentityCheck;
use rookery_identity::settings::plan::WantedIdentity;
use rookery_identity::settings::resource::IdentityKind;
use rookery_proto::rookery::identity::v1 as pb;
use tonic::{Request, Response, Status};

use super::request::{Backend, Call, accept};
use crate::api::convert::identity::{authenticator_to_pb, issuer_to_pb, wanted_authenticator, wanted_issuer};
use crate::api::error::ApiError;

/// Implements both services.
pub struct IdentityApi {
    backend: Backend,
}

impl IdentityApi {
    pub fn new(backend: Backend) -> Self {
        Self { backend }
    }

    fn issuer(&self, name: &str) -> Result<Arc<Issuer>, ApiError> {
        Ok(self.backend.catalog.read(|catalog| catalog.require_issuer(name).cloned())?)
    }

    fn authenticator(&self, name: &str) -> Result<Arc<HttpAuthenticator>, ApiError> {
        Ok(self.backend.catalog.read(|catalog| catalog.require_authenticator(name).cloned())?)
    }

    async fn store(&self, wanted: WantedIdentity) -> Result<(), ApiError> {
        let identities = &self.backend.identities;
        if let Some(command) = identities.plan(self.backend.catalog.view(), wanted).await?.command {
            identities.change(&command).await?;
        }
        Ok(())
    }

    async fn remove(&self, kind: IdentityKind, name: &str) -> Result<Response<()>, Status> {
        self.backend.identities.change(&kind.delete(name)).await.map_err(ApiError::from)?;
        Ok(Response::new(()))
    }
}

/// A plain header may hold a key, so reading one is audited.
fn read_authenticator(call: &Call, authenticator: &Arc<HttpAuthenticator>) -> pb::Authenticator {
    if !authenticator.headers.is_empty() {
        call.audit.read_payloads_of(&authenticator.name);
    }
    authenticator_to_pb(authenticator)
}

fn test_response(checks: Vec<IdentityCheck>) -> Response<pb::IdentityTestResponse> {
    let ok = checks.iter().all(|check| check.ok);
    let checks =
        checks.into_iter().map(|it| Check { step: it.step.to_owned(), ok: it.ok, detail: it.detail });
    Response::new(pb::IdentityTestResponse { ok, checks: checks.collect() })
}

impl IssuerService for IdentityApi {
    async fn put(&self, request: Request<pb::Issuer>) -> Result<Response<pb::Issuer>, Status> {
        let (_, issuer) = accept(request)?;
        let name = issuer.name.clone();
        self.store(wanted_issuer(issuer).map_err(ApiError::from)?).await?;
        Ok(Response::new(issuer_to_pb(&self.issuer(&name)?, &self.backend.catalog.view())))
    }

    async fn get(&self, request: Request<pb::IssuerName>) -> Result<Response<pb::Issuer>, Status> {
        let (_, request) = accept(request)?;
        Ok(Response::new(issuer_to_pb(&self.issuer(&request.name)?, &self.backend.catalog.view())))
    }

    async fn list(
        &self,
        request: Request<pb::ListIssuersRequest>,
    ) -> Result<Response<pb::ListIssuersResponse>, Status> {
        accept(request)?;
        let catalog = self.backend.catalog.view();
        let issuers = catalog.issuers().map(|issuer| issuer_to_pb(issuer, &catalog)).collect();
        Ok(Response::new(pb::ListIssuersResponse { issuers }))
    }

    async fn delete(&self, request: Request<pb::IssuerName>) -> Result<Response<()>, Status> {
        let (_, request) = accept(request)?;
        self.remove(IdentityKind::Issuer, &request.name).await
    }

    async fn test(
        &self,
        request: Request<pb::TestIssuerRequest>,
    ) -> Result<Response<pb::IdentityTestResponse>, Status> {
        let (_, request) = accept(request)?;
        let issuer = self.issuer(&request.name)?;
        let jwt = Some(request.jwt.trim()).filter(|jwt| !jwt.is_empty());
        Ok(test_response(self.backend.identities.test_issuer(&issuer, jwt).await))
    }
}

impl AuthenticatorService for IdentityApi {
    async fn put(&self, request: Request<pb::Authenticator>) -> Result<Response<pb::Authenticator>, Status> {
        let (_, authenticator) = accept(request)?;
        let name = authenticator.name.clone();
        self.store(wanted_authenticator(authenticator).map_err(ApiError::from)?).await?;
        Ok(Response::new(authenticator_to_pb(&self.authenticator(&name)?)))
    }

    async fn get(
        &self,
        request: Request<pb::AuthenticatorName>,
    ) -> Result<Response<pb::Authenticator>, Status> {
        let (call, request) = accept(request)?;
        Ok(Response::new(read_authenticator(&call, &self.authenticator(&request.name)?)))
    }

    async fn list(
        &self,
        request: Request<pb::ListAuthenticatorsRequest>,
    ) -> Result<Response<pb::ListAuthenticatorsResponse>, Status> {
        let (call, _) = accept(request)?;
        let catalog = self.backend.catalog.view();
        let authenticators = catalog.authenticators().map(|it| read_authenticator(&call, it)).collect();
        Ok(Response::new(pb::ListAuthenticatorsResponse { authenticators }))
    }

    async fn delete(&self, request: Request<pb::AuthenticatorName>) -> Result<Response<()>, Status> {
        let (_, request) = accept(request)?;
        self.remove(IdentityKind::Authenticator, &request.name).await
    }

    async fn test(
        &self,
        request: Request<pb::TestAuthenticatorRequest>,
    ) -> Result<Response<pb::IdentityTestResponse>, Status> {
        let (_, pb::TestAuthenticatorRequest { name, username, password, client_id }) = accept(request)?;
        let authenticator = self.authenticator(&name)?;
        let identities = &self.backend.identities;
        Ok(test_response(
            identities.test_authenticator(&authenticator, &username, &password, &client_id).await,
        ))
    }
}

//! `rookery.admin.v1.TokenService`.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use rookery_engine::clock;
use rookery_engine::domain::catalog::PageRequest;
use rookery_engine::domain::id::TokenId;
use rookery_engine::domain::token::{ApiToken, TokenProof};
use rookery_engine::store::fresh_id;
use rookery_engine::verify::service_key;
use rookery_proto::rookery::admin::v1::{self as pb, token_service_server::TokenService};
use smol_str::SmolStr;
use tonic::{Request, Response, Status};

use super::request::{Backend, accept};
use crate::api::access::hash_secret;
use crate::api::audit::AffectedResource;
use crate::api::convert::token::{roles, token};
use crate::api::error::ApiError;
use crate::api::validate::FieldViolation;
use rookery_engine::domain::timestamp::Timestamp;

/// Maximum number of tokens per page.
const TOKENS_PAGE_SIZE_MAX: usize = 1000;

/// Generates a secret of the form `t1.<public part>.<secret part>`, which Yandex clients use directly as an IAM token.
/// The secret part has 256 random bits.
pub fn fresh_secret(public_part: &str) -> String {
    format!("t1.{public_part}.{}", URL_SAFE_NO_PAD.encode(rand::random::<[u8; 32]>()))
}

pub struct TokenApi {
    backend: Backend,
}

impl TokenApi {
    pub fn new(backend: Backend) -> Self {
        Self { backend }
    }
}

fn expiry_time(expires_in_s: u32) -> Option<Timestamp> {
    (expires_in_s > 0).then(|| clock::now().plus_seconds(expires_in_s.into()))
}

/// Builds a response that tells the audit log the new token's ID.
fn audited_response<T>(token: &ApiToken, answer: T) -> Response<T> {
    let mut response = Response::new(answer);
    response.extensions_mut().insert(AffectedResource(token.id.as_str().into()));
    response
}

impl TokenService for TokenApi {
    async fn create(
        &self,
        request: Request<pb::CreateTokenRequest>,
    ) -> Result<Response<pb::CreateTokenResponse>, Status> {
        let (call, request) = accept(request)?;
        let (role, grants) = roles(request.role, request.grants).map_err(ApiError::from)?;
        let secret = fresh_secret(&fresh_id());
        let new = ApiToken {
            id: TokenId::new(fresh_id()),
            name: request.name.into(),
            role,
            grants,
            proof: TokenProof::Secret(hash_secret(secret.as_bytes())),
            created_at: clock::now(),
            created_by: SmolStr::new(call.caller.token.id.as_str()),
            expires_at: expiry_time(request.expires_in_s),
            last_used_at: None,
            sso: call.caller.token.sso_of_created_token(),
        };
        let made = self.backend.catalog.create_token(new).await.map_err(ApiError::from)?;
        tracing::info!(token = %made.id, roles = made.roles(), subject = %made.created_by, "Create token");
        let answer = pb::CreateTokenResponse { token: Some(token(&made)), secret };
        Ok(audited_response(&made, answer))
    }

    async fn add_key(
        &self,
        request: Request<pb::AddKeyRequest>,
    ) -> Result<Response<pb::AddKeyResponse>, Status> {
        let (call, request) = accept(request)?;
        let (role, grants) = roles(request.role, request.grants).map_err(ApiError::from)?;
        let public_key = service_key::parse_pem(&request.public_key);
        let public_key =
            public_key.map_err(|error| ApiError::from(FieldViolation::new("public_key", error)))?;
        let service_account_id = request.service_account_id.into();
        let key = ApiToken {
            id: TokenId::new(request.id),
            name: request.name.into(),
            role,
            grants,
            proof: TokenProof::Key { public_key: public_key.into(), service_account_id },
            created_at: clock::now(),
            created_by: SmolStr::new(call.caller.token.id.as_str()),
            expires_at: expiry_time(request.expires_in_s),
            last_used_at: None,
            sso: call.caller.token.sso_of_created_token(),
        };
        let added = self.backend.catalog.create_token(key).await.map_err(ApiError::from)?;
        tracing::info!(token = %added.id, roles = added.roles(), subject = %added.created_by, "Add key");
        Ok(audited_response(&added, pb::AddKeyResponse { token: Some(token(&added)) }))
    }

    async fn list(
        &self,
        request: Request<pb::ListTokensRequest>,
    ) -> Result<Response<pb::ListTokensResponse>, Status> {
        let (_, request) = accept(request)?;
        let page = PageRequest::parse(request.page_size, TOKENS_PAGE_SIZE_MAX, &request.page_token)
            .map_err(ApiError::from)?;
        self.backend.catalog.read(|catalog| {
            let page = catalog.tokens(&page);
            let next_page_token = page.next_token_text();
            let tokens = page.items.iter().map(|entry| token(entry)).collect();
            Ok(Response::new(pb::ListTokensResponse { tokens, next_page_token }))
        })
    }

    async fn revoke(
        &self,
        request: Request<pb::RevokeTokenRequest>,
    ) -> Result<Response<pb::RevokeTokenResponse>, Status> {
        let (call, request) = accept(request)?;
        let revoked = self.backend.catalog.revoke_token(TokenId::new(request.token_id)).await;
        let revoked = revoked.map_err(ApiError::from)?;
        tracing::info!(token = %revoked.id, subject = %call.caller.token.id, "Revoke token");
        Ok(Response::new(pb::RevokeTokenResponse {}))
    }
}

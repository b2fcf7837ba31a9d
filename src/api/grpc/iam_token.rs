//! `yandex.cloud.iam.v1.IamTokenService`: issues bearer tokens to Yandex clients.

use std::sync::Arc;

use rookery_engine::clock;
use rookery_engine::domain::catalog::Catalog;
use rookery_engine::domain::timestamp::Timestamp;
use rookery_engine::domain::token::ApiToken;
use rookery_engine::verify::service_key;
use rookery_proto::yandex::cloud::iam::v1::create_iam_token_request::Identity;
use rookery_proto::yandex::cloud::iam::v1::{self as pb, iam_token_service_server::IamTokenService};
use tonic::{Request, Response, Status};

use super::request::Backend;
use crate::api::access::{check_not_expired, hash_secret};
use crate::api::convert::timestamp;
use crate::api::error::ApiError;
use crate::api::iam::jwt::{Jwt, JwtError};
use crate::api::iam::signed::{self, LIFETIME_S};
use crate::api::validate::check;

pub struct IamTokenApi {
    backend: Backend,
}

impl IamTokenApi {
    pub fn new(backend: Backend) -> Self {
        Self { backend }
    }

    /// Looks a token up in the catalog, even if another node has just created it.
    async fn find(
        &self,
        find: impl Fn(&Catalog) -> Option<Arc<ApiToken>>,
    ) -> Result<Option<Arc<ApiToken>>, ApiError> {
        if let Some(found) = self.backend.catalog.read(&find) {
            return Ok(Some(found));
        }
        self.backend.catalog.catch_up(None).await?;
        Ok(self.backend.catalog.read(&find))
    }

    /// Verifies a JWT, and issues a token for the service account that signed it.
    async fn for_signature(&self, text: &str, expires_at: Timestamp) -> Result<String, Status> {
        let refused = |error: JwtError| Status::unauthenticated(format!("jwt: {error}"));
        let jwt = Jwt::parse(text).map_err(refused)?;
        let account = self.find(|catalog| catalog.token(&jwt.key_id).cloned()).await?;
        let has_signed = |account: &Arc<ApiToken>| {
            account.public_key().is_some_and(|key| service_key::has_signed(key, &jwt.token))
        };
        let account = account.filter(has_signed).ok_or_else(|| refused(JwtError::Signature))?;
        jwt.check(account.service_account_id(), clock::now()).map_err(refused)?;
        check_not_expired(&account)?;
        let token = signed::sign(&self.backend.operators.token_key(), &account, expires_at);
        token.ok_or_else(|| refused(JwtError::Signature))
    }
}

impl IamTokenService for IamTokenApi {
    async fn create(
        &self,
        request: Request<pb::CreateIamTokenRequest>,
    ) -> Result<Response<pb::CreateIamTokenResponse>, Status> {
        let request = request.into_inner();
        check(&request).map_err(ApiError::Invalid)?;
        let expires_at = clock::now().plus_seconds(LIFETIME_S);
        let iam_token = match request.identity {
            Some(Identity::Jwt(text)) => self.for_signature(&text, expires_at).await?,
            Some(Identity::YandexPassportOauthToken(secret)) => {
                let hash = hash_secret(secret.as_bytes());
                let known = self.find(|catalog| catalog.token_by_hash(&hash).cloned()).await?;
                let refused = "yandex_passport_oauth_token: must be a token from `rookery token create`";
                check_not_expired(&*known.ok_or_else(|| Status::unauthenticated(refused))?)?;
                secret
            }
            None => return Err(Status::invalid_argument("identity: must be set")),
        };
        Ok(Response::new(pb::CreateIamTokenResponse { iam_token, expires_at: Some(timestamp(expires_at)) }))
    }
}

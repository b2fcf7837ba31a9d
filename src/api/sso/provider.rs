//! The OAuth requests of a login. Access and refresh tokens in the responses are not stored.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use rookery_engine::domain::claims::Claims;
use rookery_engine::domain::identity::{Issuer, SingleSignOn};
use rookery_engine::domain::json_value;
use rookery_identity::oauth::{DeviceAuthorization, error_text};
use rookery_identity::{Identities, IssuerClient, ProviderError, TokenFailure};
use serde_json::Value;
use sha2::{Digest as _, Sha256};
use tokio::sync::OwnedSemaphorePermit;

use super::error::SsoError;
use super::id_token;

const DEVICE_CODE_GRANT: &str = "urn:ietf:params:oauth:grant-type:device_code";
/// The request parameters that are removed from an issuer's error text.
const SECRET_PARAMETERS: [&str; 3] = ["code", "code_verifier", "device_code"];

/// The claims of a valid ID token, completed from the UserInfo endpoint if necessary.
pub struct LoginClaims {
    pub claims: Claims,
    /// Why UserInfo could not be read. The ID token alone may still give a role.
    pub user_info_error: Option<ProviderError>,
}

/// An issuer that offers single sign-on, for the duration of one API call.
pub struct SsoProvider {
    /// The issuer's settings when the call began.
    pub issuer: Arc<Issuer>,
    client: Arc<IssuerClient>,
    _permit: OwnedSemaphorePermit,
}

impl From<ProviderError> for SsoError {
    fn from(error: ProviderError) -> Self {
        Self::Unavailable(error.to_string())
    }
}

impl SsoProvider {
    /// `issuer` must have `sso`. The permit is one of the issuer's concurrent calls.
    pub fn new(identities: &Identities, issuer: Arc<Issuer>, permit: OwnedSemaphorePermit) -> Self {
        Self { client: identities.issuer(&issuer), issuer, _permit: permit }
    }

    /// The issuer's `sso`.
    pub fn settings(&self) -> &SingleSignOn {
        self.issuer.sso.as_ref().expect("only issuers with single sign-on are selected")
    }

    fn redirect_url(&self) -> Result<&str, SsoError> {
        self.settings().redirect_url.as_deref().ok_or(SsoError::Unsupported("sso.redirect_url"))
    }

    /// The URL at which a browser signs in.
    ///
    /// # Errors
    /// If discovery fails, or the issuer does not offer this flow.
    pub async fn authorization_url(
        &self,
        verifier: &str,
        state: &str,
        nonce: &str,
    ) -> Result<String, SsoError> {
        let metadata = self.client.metadata().await?;
        let endpoint = metadata
            .authorization_endpoint
            .as_deref()
            .ok_or(SsoError::Unsupported("authorization_endpoint"))?;
        let parameters = [
            ("response_type", "code"),
            ("client_id", &self.settings().client_id),
            ("redirect_uri", self.redirect_url()?),
            ("scope", &self.settings().scopes.join(" ")),
            ("state", state),
            ("nonce", nonce),
            ("code_challenge", &code_challenge(verifier)),
            ("code_challenge_method", "S256"),
        ];
        let query = parameters
            .map(|(name, value)| format!("{name}={}", utf8_percent_encode(value, NON_ALPHANUMERIC)));
        let separator = if endpoint.contains('?') { '&' } else { '?' };
        Ok(format!("{endpoint}{separator}{}", query.join("&")))
    }

    /// Starts the device flow. Keycloak can require PKCE here too; other providers ignore its parameters.
    ///
    /// # Errors
    /// If the issuer is unavailable, refuses, or does not offer this flow.
    pub async fn authorize_device(&self, verifier: &str) -> Result<DeviceAuthorization, SsoError> {
        let metadata = self.client.metadata().await?;
        let endpoint = metadata.device_authorization_endpoint.as_deref();
        let endpoint = endpoint.ok_or(SsoError::Unsupported("device_authorization_endpoint"))?;
        let (scope, challenge) = (self.settings().scopes.join(" "), code_challenge(verifier));
        let form = [
            ("client_id", self.settings().client_id.as_str()),
            ("scope", &scope),
            ("code_challenge", &challenge),
            ("code_challenge_method", "S256"),
        ];
        let response = self.post(endpoint, &form).await?;
        Ok(DeviceAuthorization::parse(&response)?)
    }

    /// Exchanges an authorization code for the claims of a valid ID token.
    ///
    /// # Errors
    /// If the issuer is unavailable or refuses, or the ID token fails a check.
    pub async fn redeem_code(
        &self,
        code: &str,
        verifier: &str,
        nonce: &str,
    ) -> Result<LoginClaims, SsoError> {
        let form = [
            ("grant_type", "authorization_code"),
            ("code", code),
            ("code_verifier", verifier),
            ("redirect_uri", self.redirect_url()?),
        ];
        self.redeem(&form, Some(nonce)).await
    }

    /// Exchanges a device code for the claims of a valid ID token.
    ///
    /// # Errors
    /// As [`Self::redeem_code`]. Until the person approves, the issuer refuses with `authorization_pending`.
    pub async fn redeem_device_code(&self, code: &str, verifier: &str) -> Result<LoginClaims, SsoError> {
        let form = [("grant_type", DEVICE_CODE_GRANT), ("device_code", code), ("code_verifier", verifier)];
        self.redeem(&form, None).await
    }

    async fn redeem(&self, form: &[(&str, &str)], nonce: Option<&str>) -> Result<LoginClaims, SsoError> {
        let metadata = self.client.metadata().await?;
        let endpoint = metadata.token_endpoint.as_deref().ok_or(SsoError::Unsupported("token_endpoint"))?;
        let response = self.post(endpoint, form).await?;
        let token = response["id_token"].as_str();
        let token =
            token.ok_or_else(|| SsoError::IdToken("the issuer's response has no id_token".to_owned()))?;
        let client_id = &self.settings().client_id;
        let mut claims = self.client.verify(token, client_id).await.map_err(|failure| match failure {
            TokenFailure::Invalid(invalid) => SsoError::IdToken(invalid.to_string()),
            TokenFailure::Unavailable(error) => error.into(),
        })?;
        id_token::check(&claims, &self.issuer, client_id, nonce)?;
        let is_incomplete = self.settings().role_claims().iter().any(|name| claims.get(name).is_none());
        let user_info_error = match response["access_token"].as_str().filter(|_| is_incomplete) {
            Some(access_token) => self.client.add_user_info(&mut claims, access_token).await.err(),
            None => None,
        };
        Ok(LoginClaims { claims, user_info_error })
    }

    /// Posts a form as our OAuth client. Uses HTTP Basic authentication unless the issuer says that it lacks it.
    async fn post(&self, url: &str, form: &[(&str, &str)]) -> Result<Value, SsoError> {
        let metadata = self.client.metadata().await?;
        let methods = &metadata.token_endpoint_auth_methods;
        let has_basic = methods.is_empty() || methods.iter().any(|method| method == "client_secret_basic");
        let secret = self.client.client_secret().await?;
        let (client_id, secret) = (self.settings().client_id.as_str(), secret.as_ref().map(|it| it.as_str()));
        let basic = secret.filter(|_| has_basic).map(|secret| (client_id, secret));
        let mut form = form.to_vec();
        if basic.is_none() {
            form.retain(|(name, _)| *name != "client_id");
            form.push(("client_id", client_id));
            form.extend(secret.map(|secret| ("client_secret", secret)));
        }
        let response = self.client.post_form(url, &form, basic).await?;
        let body = json_value::parse(&response.body).unwrap_or_default();
        match (response.status, body["error"].as_str()) {
            (200, None) if body.is_object() => Ok(body),
            (..500, Some(code)) => {
                let sent = form.iter().filter(|(name, _)| SECRET_PARAMETERS.contains(name));
                let secrets: Vec<_> = secret.into_iter().chain(sent.map(|(_, value)| *value)).collect();
                Err(refusal(code, body["error_description"].as_str().unwrap_or_default(), &secrets))
            }
            (status, _) => {
                Err(SsoError::Unavailable(format!("unexpected response with HTTP status {status}")))
            }
        }
    }
}

/// An OAuth error, shortened and without `secrets`, which some providers quote.
pub fn refusal(code: &str, description: &str, secrets: &[&str]) -> SsoError {
    let clean = |text: &str| error_text(text, secrets);
    let detail = if description.is_empty() { String::new() } else { format!(" ({})", clean(description)) };
    SsoError::Refused { code: clean(code), detail }
}

fn code_challenge(verifier: &str) -> String {
    URL_SAFE_NO_PAD.encode(Sha256::digest(verifier))
}

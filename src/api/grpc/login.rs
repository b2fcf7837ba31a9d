//! `rookery.admin.v1.LoginService`. See [`crate::api::sso`] for the design.

use std::sync::Arc;
use std::time::Duration;

use prost::Name;
use rookery_engine::clock;
use rookery_engine::domain::id::TokenId;
use rookery_engine::domain::identity::Issuer;
use rookery_engine::domain::token::{ApiToken, SsoOrigin, TokenProof};
use rookery_engine::store::fresh_id;
use rookery_proto::rookery::admin::v1::{self as pb, login_service_server::LoginService};
use smol_str::SmolStr;
use tonic::{Request, Response, Status};

use super::request::{Backend, accept};
use super::token::fresh_secret;
use crate::api::access::hash_secret;
use crate::api::audit::IdentifiedCaller;
use crate::api::convert;
use crate::api::error::ApiError;
use crate::api::peer::Peer;
use crate::api::sso::error::SsoError;
use crate::api::sso::flow::{FlowGrant, LoginFlow, random_value};
use crate::api::sso::id_token;
use crate::api::sso::limiter::LoginLimiter;
use crate::api::sso::provider::{LoginClaims, SsoProvider, refusal};
use crate::api::validate::check;

/// How long a login lasts.
const LOGIN_LIFETIME_S: u64 = 8 * 60 * 60;
/// How long a person has to sign in at the issuer in the browser flow.
const BROWSER_FLOW_S: u32 = 10 * 60;
/// How long a call waits for the latest catalog.
const CATCH_UP_MAX: Duration = Duration::from_secs(10);

pub struct LoginApi {
    backend: Backend,
    limiter: LoginLimiter,
}

impl LoginApi {
    pub fn new(backend: Backend) -> Self {
        Self { backend, limiter: LoginLimiter::new(clock::monotonic()) }
    }

    /// Applies the rate limits and validates a request. Without a leader, fails before a single-use code is spent.
    async fn admit<M: prost::Message + Name>(
        &self,
        request: Request<M>,
    ) -> Result<(IdentifiedCaller, M), SsoError> {
        let (_, mut extensions, message) = request.into_parts();
        self.limiter.admit(Peer::of(&extensions).map(|peer| peer.0.ip()), clock::monotonic())?;
        check(&message).map_err(ApiError::Invalid)?;
        self.backend.catalog.catch_up(Some(CATCH_UP_MAX)).await.map_err(ApiError::from)?;
        Ok((extensions.remove().unwrap_or_default(), message))
    }

    fn respond<T>(&self, result: Result<T, SsoError>) -> Result<Response<T>, Status> {
        Ok(Response::new(result.inspect_err(|error| self.backend.logins.count_failure(error))?))
    }

    /// The issuers that offer single sign-on.
    fn issuers(&self) -> Vec<Arc<Issuer>> {
        self.backend
            .catalog
            .read(|catalog| catalog.issuers().filter(|it| it.sso.is_some()).cloned().collect())
    }

    fn provider(&self, issuer: Arc<Issuer>) -> Result<SsoProvider, SsoError> {
        let permit = self.limiter.reserve(&issuer.name)?;
        Ok(SsoProvider::new(&self.backend.identities, issuer, permit))
    }

    /// The named issuer, or the only one if the name is empty.
    fn choose_provider(&self, name: &str) -> Result<SsoProvider, SsoError> {
        let issuers = self.issuers();
        match issuers.iter().find(|it| it.name == name || (name.is_empty() && issuers.len() == 1)) {
            Some(issuer) => self.provider(Arc::clone(issuer)),
            None if issuers.is_empty() => Err(SsoError::NotConfigured),
            None => {
                let names: Vec<_> = issuers.iter().map(|it| it.name.as_str()).collect();
                Err(SsoError::ChooseIssuer(names.join(", ")))
            }
        }
    }

    fn seal_flow(&self, issuer: &Issuer, verifier: String, grant: FlowGrant, lifetime_s: u32) -> String {
        let flow = LoginFlow {
            issuer: issuer.name.to_string(),
            issuer_url: issuer.endpoint.url.to_string(),
            expires_at_s: clock::now().seconds() + u64::from(lifetime_s),
            verifier,
            grant,
        };
        flow.seal(&self.backend.operators.token_key())
    }

    fn open_flow(&self, sealed: &str) -> Result<(LoginFlow, SsoProvider), SsoError> {
        let flow = LoginFlow::open(sealed, &self.backend.operators.token_key(), clock::now())?;
        let issuer = self
            .issuers()
            .into_iter()
            .find(|it| it.name == flow.issuer && it.endpoint.url == flow.issuer_url);
        Ok((flow, self.provider(issuer.ok_or(SsoError::IssuerChanged)?)?))
    }

    async fn start_browser(
        &self,
        request: Request<pb::StartLoginRequest>,
    ) -> Result<pb::BrowserLogin, SsoError> {
        let (_, request) = self.admit(request).await?;
        let provider = self.choose_provider(&request.issuer)?;
        let (verifier, state, nonce) = (random_value(), random_value(), random_value());
        let authorization_url = provider.authorization_url(&verifier, &state, &nonce).await?;
        let grant = FlowGrant::Browser { state, nonce };
        let flow = self.seal_flow(&provider.issuer, verifier, grant, BROWSER_FLOW_S);
        Ok(pb::BrowserLogin { authorization_url, flow })
    }

    async fn finish_browser(
        &self,
        request: Request<pb::FinishBrowserLoginRequest>,
    ) -> Result<pb::LoginResult, SsoError> {
        let (caller, request) = self.admit(request).await?;
        let (flow, provider) = self.open_flow(&request.flow)?;
        let FlowGrant::Browser { state, nonce } = &flow.grant else { return Err(SsoError::InvalidFlow) };
        if request.state != *state {
            return Err(SsoError::Mismatch("state"));
        }
        // RFC 9207: one issuer's code must not be sent to another issuer.
        if !request.iss.is_empty() && request.iss != flow.issuer_url {
            return Err(SsoError::Mismatch("iss"));
        }
        if !request.error.is_empty() {
            return Err(refusal(&request.error, &request.error_description, &[]));
        }
        let claims = provider.redeem_code(&request.code, &flow.verifier, nonce).await?;
        self.create_login(&provider, &claims, &caller).await
    }

    async fn start_cli(&self, request: Request<pb::StartLoginRequest>) -> Result<pb::CliLogin, SsoError> {
        let (_, request) = self.admit(request).await?;
        let provider = self.choose_provider(&request.issuer)?;
        let verifier = random_value();
        let started = provider.authorize_device(&verifier).await?;
        let grant = FlowGrant::Cli { device_code: started.device_code };
        Ok(pb::CliLogin {
            verification_url: started.verification_url,
            user_code: started.user_code,
            flow: self.seal_flow(&provider.issuer, verifier, grant, started.expires_in_s),
            interval_s: started.interval_s,
            expires_in_s: started.expires_in_s,
        })
    }

    async fn finish_cli(
        &self,
        request: Request<pb::FinishCliLoginRequest>,
    ) -> Result<pb::LoginResult, SsoError> {
        let (caller, request) = self.admit(request).await?;
        let (flow, provider) = self.open_flow(&request.flow)?;
        let FlowGrant::Cli { device_code } = &flow.grant else { return Err(SsoError::InvalidFlow) };
        match provider.redeem_device_code(device_code, &flow.verifier).await {
            Ok(claims) => self.create_login(&provider, &claims, &caller).await,
            Err(SsoError::Refused { code, .. }) if code == "authorization_pending" || code == "slow_down" => {
                Ok(pb::LoginResult { slow_down: code == "slow_down", ..pb::LoginResult::default() })
            }
            Err(error) => Err(error),
        }
    }

    /// Stores a login for the claims of a valid ID token.
    async fn create_login(
        &self,
        provider: &SsoProvider,
        LoginClaims { claims, user_info_error }: &LoginClaims,
        caller: &IdentifiedCaller,
    ) -> Result<pb::LoginResult, SsoError> {
        let (issuer, mappings) = (&provider.issuer, &provider.settings().roles);
        let person = id_token::identify(claims, issuer)?;
        let name = person.name.clone();
        let (roles, grants) = id_token::roles(claims, mappings);
        let additional_roles = roles.iter().skip(1).copied().collect();
        let (secret, now) = (fresh_secret(&fresh_id()), clock::now());
        let login = ApiToken {
            id: TokenId::new(fresh_id()),
            name,
            role: roles.first().copied(),
            grants,
            proof: TokenProof::Secret(hash_secret(secret.as_bytes())),
            created_at: now,
            created_by: SmolStr::default(),
            expires_at: Some(now.plus_seconds(LOGIN_LIFETIME_S)),
            last_used_at: None,
            sso: Some(Arc::new(SsoOrigin { person, is_login: true, additional_roles })),
        };
        if login.role.is_none() && login.grants.is_empty() {
            let error =
                id_token::no_role(login.name.clone(), claims, provider.settings(), user_info_error.as_ref());
            // The audit record names the person, but no token, because none is created.
            caller.0.get_or_init(|| Arc::new(ApiToken { id: TokenId::new(""), ..login }));
            return Err(error);
        }
        caller.0.get_or_init(|| Arc::new(login.clone()));
        let catalog = &self.backend.catalog;
        let login = catalog.create_token(login).await.map_err(ApiError::from)?;
        // Changing an issuer revokes only the logins that precede the change in the log, so check for a concurrent
        // change. Even if this revocation fails, the secret is never returned.
        if !catalog.read(|it| it.issuer(&issuer.name).is_some_and(|current| current.keeps_logins_of(issuer)))
        {
            let _ = catalog.revoke_token(login.id.clone()).await;
            return Err(SsoError::IssuerChanged);
        }
        self.backend.logins.count_success();
        Ok(pb::LoginResult { token: Some(convert::token::token(&login)), secret, slow_down: false })
    }
}

impl LoginService for LoginApi {
    async fn list_providers(
        &self,
        _: Request<pb::ListLoginProvidersRequest>,
    ) -> Result<Response<pb::ListLoginProvidersResponse>, Status> {
        let providers = self.issuers().into_iter().filter_map(|issuer| {
            let redirect_url = issuer.sso.as_ref()?.redirect_url.as_deref().unwrap_or_default().to_owned();
            Some(pb::LoginProvider { name: issuer.name.to_string(), redirect_url })
        });
        Ok(Response::new(pb::ListLoginProvidersResponse { providers: providers.collect() }))
    }

    async fn start_browser_login(
        &self,
        request: Request<pb::StartLoginRequest>,
    ) -> Result<Response<pb::BrowserLogin>, Status> {
        self.respond(self.start_browser(request).await)
    }

    async fn finish_browser_login(
        &self,
        request: Request<pb::FinishBrowserLoginRequest>,
    ) -> Result<Response<pb::LoginResult>, Status> {
        self.respond(self.finish_browser(request).await)
    }

    async fn start_cli_login(
        &self,
        request: Request<pb::StartLoginRequest>,
    ) -> Result<Response<pb::CliLogin>, Status> {
        self.respond(self.start_cli(request).await)
    }

    async fn finish_cli_login(
        &self,
        request: Request<pb::FinishCliLoginRequest>,
    ) -> Result<Response<pb::LoginResult>, Status> {
        self.respond(self.finish_cli(request).await)
    }

    async fn logout(
        &self,
        request: Request<pb::LogoutRequest>,
    ) -> Result<Response<pb::LogoutResponse>, Status> {
        let (call, _) = accept(request)?;
        if !call.caller.token.is_login() {
            return Err(Status::failed_precondition("this token is not a login; use `rookery token revoke`"));
        }
        self.backend.catalog.revoke_token(call.caller.token.id.clone()).await.map_err(ApiError::from)?;
        Ok(Response::new(pb::LogoutResponse {}))
    }
}

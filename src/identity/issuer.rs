//! One issuer as a node uses it: keeps the keys current, verifies tokens, and calls the OAuth endpoints.
//!
//! Tokens are always verified with the keys in the catalog, so they do not depend on the issuer being up. Every node
//! fetches the keys, and stores them if they have changed.

use std::sync::Arc;
use std::time::{Duration, Instant};

use aws_lc_rs::digest::{SHA256, digest};
use futures::FutureExt as _;
use futures::future::{BoxFuture, Shared};
use hyper::Method;
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HeaderMap, HeaderValue};
use parking_lot::Mutex;
use rookery_background::Backoff;
use rookery_egress::Egress;
use rookery_egress::web::{basic_login, encoded};
use rookery_engine::clock;
use rookery_engine::domain::catalog::{Command, IdentityChange};
use rookery_engine::domain::claims::Claims;
use rookery_engine::domain::identity::{CLIENT_SECRET, Issuer, IssuerDiscovery, SHARED_SECRET};
use rookery_engine::verify::jwks::KeySet;
use rookery_engine::verify::jwt::{InvalidJwt, SignedJwt};
use rookery_engine::verify::shared_secret::SharedSecret;
use tokio::runtime::Handle;
use tokio::sync::{OnceCell, Semaphore};
use zeroize::Zeroizing;

use crate::cache::{CacheDigest, ExpiringCache};
use crate::discovery::{ISSUER_ANSWER_BYTES_MAX, ISSUER_TIMEOUT, discover, user_info};
use crate::http::{ProviderAnswer, ProviderConnection, ProviderError, RequestLimiter};
use crate::settings::endpoint::open_secrets;
use crate::settings::resource::IdentityKind;
use crate::statistics::SourceStatistics;

const REFRESH_INTERVAL: Duration = Duration::from_hours(1);
/// Anybody can send a token with an unknown key, so clients cause at most one fetch in this time.
const CLIENT_FETCH_INTERVAL: Duration = Duration::from_secs(60);
/// How many unknown key IDs are remembered.
const UNKNOWN_KEYS_MAX: usize = 1024;
const RETRY: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(60));

/// Why a token is not accepted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TokenFailure {
    /// The token failed a check.
    #[error(transparent)]
    Invalid(#[from] InvalidJwt),
    /// The token's key is not known, and the issuer cannot be asked for it now.
    #[error(transparent)]
    Unavailable(#[from] ProviderError),
}

/// The trigger for a key fetch.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum FetchCause {
    Schedule,
    /// A token has an unknown key, or a login could not reach the issuer.
    Client,
    Operator,
}

type Fetch = Shared<BoxFuture<'static, Result<(), ProviderError>>>;

struct FetchState {
    /// The running fetch, or else the last one.
    latest: Option<Fetch>,
    /// When the next fetch is scheduled; `None` while one is running.
    due_at: Option<Instant>,
    client_fetch_allowed_at: Instant,
    retry: Backoff,
    /// When the last successful fetch started.
    current_as_of: Option<Instant>,
    /// When each unknown key ID was first seen.
    unknown_keys: ExpiringCache<Instant>,
}

/// The client for one revision of an issuer.
pub struct IssuerClient {
    pub(crate) settings: Arc<Issuer>,
    pub(crate) statistics: Arc<SourceStatistics>,
    egress: Arc<Egress>,
    threads: Handle,
    /// Limits the signature checks of all issuers.
    verifying: Arc<Semaphore>,
    limiter: RequestLimiter,
    fetches: Mutex<FetchState>,
    /// The catalog's key set, and its parsed form.
    parsed: Mutex<(Arc<str>, Arc<KeySet>)>,
    /// Decrypted on first use.
    shared_secret: OnceCell<SharedSecret>,
}

impl IssuerClient {
    pub(crate) fn new(
        settings: Arc<Issuer>,
        egress: Arc<Egress>,
        threads: Handle,
        verifying: Arc<Semaphore>,
    ) -> Self {
        let now = clock::monotonic();
        Self {
            statistics: Arc::new(SourceStatistics::new(IdentityKind::Issuer, settings.name.clone())),
            settings,
            egress,
            limiter: RequestLimiter::new(threads.clone()),
            threads,
            verifying,
            fetches: Mutex::new(FetchState {
                latest: None,
                due_at: Some(now),
                client_fetch_allowed_at: now,
                retry: RETRY,
                current_as_of: None,
                unknown_keys: ExpiringCache::new(REFRESH_INTERVAL, UNKNOWN_KEYS_MAX),
            }),
            parsed: Mutex::default(),
            shared_secret: OnceCell::new(),
        }
    }

    /// Starts a fetch if `cause` justifies one now. Returns the running or last fetch; `None` for static keys.
    pub(crate) fn start_fetch(self: &Arc<Self>, cause: FetchCause) -> Option<Fetch> {
        if !self.settings.uses_discovery() {
            return None;
        }
        let (mut state, now) = (self.fetches.lock(), clock::monotonic());
        let is_due = state.due_at.is_some_and(|due_at| match cause {
            FetchCause::Schedule => now >= due_at,
            FetchCause::Client => now >= state.client_fetch_allowed_at,
            FetchCause::Operator => true,
        });
        if is_due {
            state.due_at = None;
            if cause == FetchCause::Client {
                state.client_fetch_allowed_at = now + CLIENT_FETCH_INTERVAL;
            }
            let task = self.threads.spawn(Arc::clone(self).run_fetch());
            state.latest =
                Some(async move { task.await.map_err(|_| ProviderError::stopping())? }.boxed().shared());
        }
        state.latest.clone()
    }

    pub(crate) async fn fetch(self: &Arc<Self>, cause: FetchCause) -> Result<(), ProviderError> {
        let Some(fetch) = self.start_fetch(cause) else { return Ok(()) };
        fetch.await
    }

    async fn run_fetch(self: Arc<Self>) -> Result<(), ProviderError> {
        let started_at = clock::monotonic();
        let result = self.fetch_and_store().await;
        self.statistics.count_request(result.as_ref().err());
        let mut state = self.fetches.lock();
        let delay = if result.is_ok() {
            state.retry.reset();
            state.current_as_of = Some(started_at);
            REFRESH_INTERVAL
        } else {
            state.retry.next_delay()
        };
        state.due_at = Some(clock::monotonic() + delay);
        result
    }

    async fn fetch_and_store(&self) -> Result<(), ProviderError> {
        let (found, problem) = discover(&self.egress, &self.settings.endpoint, &self.keys()).await?;
        self.store(found).await?;
        problem.map_or(Ok(()), Err)
    }

    async fn store(&self, found: IssuerDiscovery) -> Result<(), ProviderError> {
        // Unchanged keys are stored again only to keep `fetched_at` roughly current.
        let is_stored = self.stored().is_some_and(|stored| {
            found.fetched_at < stored.fetched_at.plus_seconds(REFRESH_INTERVAL.as_secs())
                && *stored == IssuerDiscovery { fetched_at: stored.fetched_at, ..found.clone() }
        });
        if is_stored {
            return Ok(());
        }
        let command = Command::ChangeIdentity(IdentityChange::StoreDiscovery(Arc::new(found)));
        let result = self.egress.environment.catalog.make(&command).await;
        result
            .map(drop)
            .map_err(|error| ProviderError::new(format!("cannot store the fetched keys: {error}")))
    }

    fn stored(&self) -> Option<Arc<IssuerDiscovery>> {
        self.egress.environment.catalog.read(|catalog| catalog.discovery_of(&self.settings).cloned())
    }

    /// The keys in the catalog; an empty set until the first fetch succeeds.
    pub(crate) fn keys(&self) -> Arc<KeySet> {
        let text = self.egress.environment.catalog.read(|catalog| catalog.jwks_of(&self.settings).cloned());
        let Some(text) = text else { return Arc::default() };
        let mut parsed = self.parsed.lock();
        if !Arc::ptr_eq(&parsed.0, &text) {
            let keys = KeySet::parse(text.as_bytes()).unwrap_or_default();
            *parsed = (text, Arc::new(keys));
        }
        Arc::clone(&parsed.1)
    }

    /// The issuer's shared secret. It cannot be decrypted after a restore without the key, which raises a warning.
    pub(crate) async fn shared_secret(self: &Arc<Self>) -> Result<&SharedSecret, ProviderError> {
        let decrypt = || async {
            let this = Arc::clone(self);
            let opening = Box::pin(async move {
                let secrets =
                    open_secrets(&this.egress, &this.settings.endpoint).await.map_err(ProviderError::new)?;
                let secret = secrets
                    .get(SHARED_SECRET)
                    .ok_or_else(|| ProviderError::new("the issuer has no shared secret"))?;
                Ok(SharedSecret::new(secret.as_bytes(), this.settings.allows_short_secret))
            });
            let opened = self.limiter.run(ISSUER_TIMEOUT, opening).await;
            self.statistics.count_request(opened.as_ref().err());
            opened
        };
        self.shared_secret.get_or_try_init(decrypt).await
    }

    /// Verifies the signature, and fetches the keys first if the issuer may have rotated them.
    pub(crate) async fn verify_signature(
        self: &Arc<Self>,
        token: &Arc<SignedJwt>,
    ) -> Result<(), TokenFailure> {
        if self.settings.has_shared_secret() {
            return Ok(token.verify_hmac(self.shared_secret().await?)?);
        }
        token.algorithm.ok_or(InvalidJwt::Algorithm)?;
        let keys = self.keys();
        let Err(invalid) = self.check_signature(token, Arc::clone(&keys)).await? else { return Ok(()) };
        let is_known = token.key_id.is_some() && keys.keys().iter().any(|key| key.id == token.key_id);
        if is_known || self.settings.jwks.is_some() {
            return Err(invalid.into());
        }
        let first_seen_at = self.note_unknown_key(token.key_id.as_deref().unwrap_or_default());
        let cause = if keys.keys().is_empty() { FetchCause::Schedule } else { FetchCause::Client };
        let fetched = self.fetch(cause).await;
        let was_looked_up = self.fetches.lock().current_as_of >= Some(first_seen_at);
        // Even if this node's fetch has failed, another node may have stored new keys.
        let newest = self.keys();
        let checked = if newest == keys { Err(invalid) } else { self.check_signature(token, newest).await? };
        let Err(invalid) = checked else { return Ok(()) };
        fetched?;
        // Many clients give up after a bad password, so report a temporary error until the key has been looked up.
        Err(match was_looked_up {
            true => invalid.into(),
            false => ProviderError::new(format!("{invalid}; keys are fetched at most once a minute")).into(),
        })
    }

    /// Returns when the key ID was first seen.
    fn note_unknown_key(&self, id: &str) -> Instant {
        let key =
            CacheDigest::try_from(digest(&SHA256, id.as_bytes()).as_ref()).expect("SHA-256 has 32 bytes");
        let (mut state, now) = (self.fetches.lock(), clock::monotonic());
        state.unknown_keys.insert(key, now, now);
        state.unknown_keys.get(&key, now).unwrap_or(now)
    }

    /// Verifies with limited concurrency. A client waits for a slot until its CONNECT times out.
    async fn check_signature(
        &self,
        token: &Arc<SignedJwt>,
        keys: Arc<KeySet>,
    ) -> Result<Result<(), InvalidJwt>, ProviderError> {
        let (permit, token) = (Arc::clone(&self.verifying).acquire_owned().await, Arc::clone(token));
        let task = self.threads.spawn_blocking(move || {
            let _permit = permit;
            token.verify_signature(&keys)
        });
        task.await.map_err(|_| ProviderError::stopping())
    }

    /// Verifies the signature, `iss`, `aud`, `exp` and `nbf` of a token from the issuer's own response.
    ///
    /// # Errors
    /// [`TokenFailure`].
    pub async fn verify(self: &Arc<Self>, token: &str, audience: &str) -> Result<Claims, TokenFailure> {
        let token = Arc::new(SignedJwt::parse_any_size(token.as_bytes())?);
        self.verify_signature(&token).await?;
        token.check_claims(&self.settings.endpoint.url, audience, clock::now())?;
        Ok(token.claims().clone())
    }

    /// The issuer's endpoints. Those with an insecure URL are left out.
    ///
    /// # Errors
    /// Discovery has never succeeded.
    pub async fn metadata(self: &Arc<Self>) -> Result<Arc<IssuerDiscovery>, ProviderError> {
        if self.stored().is_none() {
            self.fetch(FetchCause::Schedule).await?;
        }
        self.stored().ok_or_else(|| ProviderError::new("the issuer has no discovery document"))
    }

    /// Adds the claims that only the UserInfo endpoint has to those of an ID token (OpenID Connect Core, section 5.3).
    ///
    /// # Errors
    /// The request fails, or the response is about another subject.
    pub async fn add_user_info(
        self: &Arc<Self>,
        claims: &mut Claims,
        access_token: &str,
    ) -> Result<(), ProviderError> {
        let mut authorization = HeaderValue::try_from(format!("Bearer {access_token}"))
            .map_err(|_| ProviderError::new("the access token is malformed"))?;
        authorization.set_sensitive(true);
        let this = Arc::clone(self);
        let request =
            Box::pin(async move { user_info(&this.egress, &this.settings.endpoint, authorization).await });
        let Some(more) = self.limiter.run(ISSUER_TIMEOUT, request).await? else { return Ok(()) };
        if more.text("sub") != claims.text("sub") {
            return Err(ProviderError::new("the response is about another subject (sub)"));
        }
        claims.complete_with(more);
        Ok(())
    }

    /// The OAuth client secret, if the issuer has one.
    ///
    /// # Errors
    /// The secret cannot be decrypted.
    pub async fn client_secret(&self) -> Result<Option<Zeroizing<String>>, ProviderError> {
        let mut secrets =
            open_secrets(&self.egress, &self.settings.endpoint).await.map_err(ProviderError::new)?;
        Ok(secrets.0.remove(CLIENT_SECRET))
    }

    /// Posts a form to an endpoint of the issuer. `basic` is a client ID and secret (RFC 6749, section 2.3.1).
    ///
    /// # Errors
    /// There is no complete response in time. An HTTP error status is not an error.
    pub async fn post_form(
        self: &Arc<Self>,
        url: &str,
        form: &[(&str, &str)],
        basic: Option<(&str, &str)>,
    ) -> Result<ProviderAnswer, ProviderError> {
        let mut headers = HeaderMap::new();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/x-www-form-urlencoded"));
        if let Some((id, secret)) = basic {
            headers.insert(AUTHORIZATION, basic_login(&format!("{}:{}", encoded(id), encoded(secret))));
        }
        let fields: Vec<_> =
            form.iter().map(|(name, value)| format!("{}={}", encoded(name), encoded(value))).collect();
        let (this, url) = (Arc::clone(self), url.to_owned());
        let request = Box::pin(async move {
            let connection = ProviderConnection::open(
                &this.egress,
                &this.settings.endpoint,
                &url,
                headers,
                ISSUER_ANSWER_BYTES_MAX,
            )
            .await?;
            connection.request(Method::POST, fields.join("&").into()).await
        });
        let answer = self.limiter.run(ISSUER_TIMEOUT, request).await;
        if answer.is_err() {
            // A failed fetch raises the warning, and is retried until the issuer is back.
            drop(self.start_fetch(FetchCause::Client));
        }
        answer
    }
}

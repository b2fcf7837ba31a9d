//! Access tokens by the OAuth 2 client credentials grant (RFC 6749, section 4.4).

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hyper::Method;
use hyper::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HeaderMap, HeaderValue};
use parking_lot::Mutex;
use rookery_egress::error::InvalidKey;
use rookery_egress::failure::{Blame, SendFailure};
use rookery_egress::url::HostPort;
use rookery_egress::web::{WebClient, WebSettings, basic_login, encoded};
use rookery_engine::domain::json_value;
use tokio::sync::OnceCell;
use tokio::time::Instant;

use crate::definition::oauth::{CredentialsPlace, OauthKeys};
use crate::pace::now;

/// A token is renewed after this share of its lifetime.
const RENEWED_AFTER: f64 = 0.9;
/// Also the lifetime of a token without `expires_in`.
const LIFETIME_MAX_S: u64 = 24 * 3600;
/// A failure is cached for this long, so that parallel batches cause one request.
const FAILURE_KEPT: Duration = Duration::from_millis(500);

struct Grant {
    header: Result<HeaderValue, SendFailure>,
    expires_at: Instant,
}

pub(super) struct OauthClient {
    client: WebClient,
    form: Bytes,
    /// The client credentials, kept to redact them from errors.
    login: zeroize::Zeroizing<String>,
    grant: Mutex<Arc<OnceCell<Grant>>>,
}

impl OauthClient {
    pub fn new(keys: &OauthKeys, web: &WebSettings<'_>, service: &HostPort) -> Result<Self, InvalidKey> {
        let id = encoded(&keys.client_id);
        let secret = encoded(web.secrets.get("oauth.client_secret").unwrap_or_default());
        let login = format!("{id}:{secret}");
        let mut headers = HeaderMap::from_iter([
            (CONTENT_TYPE, HeaderValue::from_static("application/x-www-form-urlencoded")),
            (ACCEPT, HeaderValue::from_static("application/json")),
        ]);
        let mut form = vec!["grant_type=client_credentials".to_owned()];
        form.extend(keys.scope.iter().map(|scope| format!("scope={}", encoded(scope))));
        form.extend(keys.audience.iter().map(|audience| format!("audience={}", encoded(audience))));
        match keys.credentials_in {
            CredentialsPlace::Header => drop(headers.insert(AUTHORIZATION, basic_login(&login))),
            CredentialsPlace::Body => form.push(format!("client_id={id}&client_secret={secret}")),
        }
        Ok(Self {
            client: web.related_client(&keys.token_url, headers, keys.token_url.address == *service)?,
            form: form.join("&").into(),
            login: login.into(),
            grant: Mutex::default(),
        })
    }

    /// The value of `Authorization`.
    pub async fn header(&self) -> Result<HeaderValue, SendFailure> {
        let cell = self.current_unless(|grant| grant.expires_at <= now());
        let fetch = || async {
            self.fetch().await.unwrap_or_else(|failure| {
                // The token endpoint has seen no message, so even its 400 must not make a dead letter.
                let problem = format!("no OAuth token: {}", failure.problem);
                let failure = SendFailure { blame: Blame::Target, step: "login", problem, ..failure };
                let failure = failure.hiding(std::iter::once(self.login.as_str()));
                Grant { header: Err(failure), expires_at: now() + FAILURE_KEPT }
            })
        };
        cell.get_or_init(fetch).await.header.clone()
    }

    /// Discards a token that the service has rejected.
    pub fn discard(&self, header: &HeaderValue) {
        self.current_unless(|grant| grant.header.as_ref() == Ok(header));
    }

    fn current_unless(&self, is_outdated: impl FnOnce(&Grant) -> bool) -> Arc<OnceCell<Grant>> {
        let mut cell = self.grant.lock();
        if cell.get().is_some_and(is_outdated) {
            *cell = Arc::default();
        }
        Arc::clone(&cell)
    }

    async fn fetch(&self) -> Result<Grant, SendFailure> {
        let started = now();
        let answer = self.client.request(Method::POST, HeaderMap::new(), self.form.clone()).await?;
        self.client.close_idle(Duration::ZERO);
        self.client.verdict(&answer)?;
        let (header, lifetime) = parse_token_response(&answer.body)
            .ok_or_else(|| SendFailure::not_ready("login", "the answer has no valid access_token"))?;
        Ok(Grant { header: Ok(header), expires_at: started + lifetime.mul_f64(RENEWED_AFTER) })
    }
}

/// The value of `Authorization` and its lifetime, from the body of a successful token response.
pub fn parse_token_response(body: &[u8]) -> Option<(HeaderValue, Duration)> {
    let json = json_value::parse(body).ok()?;
    let token = json["access_token"].as_str().filter(|token| !token.is_empty())?;
    let header = HeaderValue::try_from(format!("Bearer {token}")).ok()?;
    // Some servers send the number as a string.
    let expires_in = &json["expires_in"];
    let seconds = expires_in.as_u64().or_else(|| expires_in.as_str()?.parse().ok());
    Some((header, Duration::from_secs(seconds.unwrap_or(LIFETIME_MAX_S).clamp(1, LIFETIME_MAX_S))))
}

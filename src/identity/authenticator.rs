//! Asks an HTTP service whether a username and password may connect.

use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::hmac;
use hyper::Method;
use hyper::header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use parking_lot::Mutex;
use rookery_egress::Egress;
use rookery_egress::secrets::Secrets;
use rookery_engine::actors::session::external::PasswordRequest;
use rookery_engine::clock;
use rookery_engine::domain::claims::Claims;
use rookery_engine::domain::external_identity::{
    ClaimedDevice, ExternalIdentity, ExternalTarget, authenticator_credential,
};
use rookery_engine::domain::identity::HttpAuthenticator;
use rookery_engine::domain::json_value;
use rookery_engine::domain::labels::LABELS_MAX;
use rookery_engine::domain::topic_list::{SuppliedTopics, TopicList, TopicListError};
use rookery_engine::verify::pool::Requester;
use serde_json::{Map, Value as Json, json};
use tokio::runtime::Handle;
use tokio::sync::OnceCell;

use crate::cache::{CacheDigest, ExpiringCache};
use crate::http::{ProviderAnswer, ProviderConnection, ProviderError, RequestLimiter};
use crate::ignored::IgnoredField;
use crate::settings::endpoint::open_secrets;
use crate::settings::resource::IdentityKind;
use crate::statistics::SourceStatistics;
use crate::suspects::SuspectQueue;

const ANSWER_BYTES_MAX: usize = 16 * 1024;
const CACHE_ENTRIES_MAX: usize = 100_000;
/// For the topic lists of all cached responses together.
const CACHE_LIST_BYTES_MAX: usize = 64 * 1024 * 1024;
const CONNECTION_IDLE_MAX: Duration = Duration::from_secs(30);

/// The device that a client may connect as; `Ok(None)` if the client is denied.
type Verdict = Result<Option<ClaimedDevice>, ProviderError>;

/// A response that allows a client.
pub(crate) struct AllowedClient {
    pub device: ClaimedDevice,
    pub topics: Result<SuppliedTopics, TopicListError>,
    pub ignored: Vec<IgnoredField>,
}

/// The client for one revision of an authenticator. Changing the settings therefore empties the cache.
pub(crate) struct AuthenticatorClient {
    pub settings: Arc<HttpAuthenticator>,
    pub statistics: Arc<SourceStatistics>,
    egress: Arc<Egress>,
    limiter: RequestLimiter,
    suspects: SuspectQueue,
    connection: OnceCell<ProviderConnection>,
    cache_key: hmac::Key,
    cache: Mutex<ExpiringCache<(ClaimedDevice, TopicList)>>,
}

impl AuthenticatorClient {
    pub fn new(settings: Arc<HttpAuthenticator>, egress: Arc<Egress>, threads: Handle) -> Self {
        Self {
            statistics: Arc::new(SourceStatistics::new(IdentityKind::Authenticator, settings.name.clone())),
            egress,
            limiter: RequestLimiter::new(threads),
            suspects: SuspectQueue::new(),
            connection: OnceCell::new(),
            cache_key: hmac::Key::new(hmac::HMAC_SHA256, &rand::random::<[u8; 32]>()),
            cache: Mutex::new(
                ExpiringCache::new(Duration::from_millis(settings.cache_ms.into()), CACHE_ENTRIES_MAX)
                    .with_bytes_max(CACHE_LIST_BYTES_MAX, |(_, topics): &(_, TopicList)| topics.bytes()),
            ),
            settings,
        }
    }

    /// Frees expired answers and idle connections.
    pub fn clean_up(&self) {
        self.cache.lock().evict(clock::monotonic());
        if let Some(connection) = self.connection.get() {
            connection.web.close_idle(CONNECTION_IDLE_MAX);
        }
    }

    pub fn identity(&self, device: ClaimedDevice, topics: TopicList) -> ExternalIdentity {
        ExternalIdentity {
            credential: authenticator_credential(&self.settings),
            target: ExternalTarget::Device(self.settings.admission.registry.clone(), device),
            topics,
            expires_at: None,
        }
    }

    /// `Ok(None)` if the client is denied. The list is `None` if it is invalid, and such a response is not cached.
    pub async fn ask_cached(
        self: &Arc<Self>,
        request: PasswordRequest<'_>,
    ) -> Result<Option<(ClaimedDevice, Option<TopicList>)>, ProviderError> {
        let Some(body) = self.request_body(request) else { return Ok(None) };
        let digest = CacheDigest::try_from(hmac::sign(&self.cache_key, body.as_bytes()).as_ref());
        let digest = digest.expect("SHA-256 has 32 bytes");
        let cached = self.cache.lock().get(&digest, clock::monotonic());
        if let Some((device, topics)) = cached {
            return Ok(Some((device, Some(topics))));
        }
        let Some(AllowedClient { device, topics, ignored }) = self.ask(request).await? else {
            return Ok(None);
        };
        self.statistics.log_ignored(ignored);
        let topics = topics.ok().map(|supplied| supplied.list);
        if let Some(topics) = &topics {
            self.cache.lock().insert(digest, (device.clone(), topics.clone()), clock::monotonic());
        }
        Ok(Some((device, topics)))
    }

    /// `Ok(None)` if the client is denied.
    pub async fn ask(
        self: &Arc<Self>,
        request: PasswordRequest<'_>,
    ) -> Result<Option<AllowedClient>, ProviderError> {
        let Some(body) = self.request_body(request) else { return Ok(None) };
        let limit = Duration::from_millis(self.settings.timeout_ms.into());
        let (this, username) = (Arc::clone(self), request.username.to_owned());
        let call = Box::pin(async move {
            let connection = this.connection.get_or_try_init(|| this.connect()).await?;
            let answer = connection.request(Method::POST, body.into()).await?;
            let verdict = match this.settings.is_status_only {
                true => decide_by_status(answer.status, &username),
                false => parse_answer(&answer, &username),
            };
            Ok(verdict?.map(|device| {
                let body = Claims(json_value::parse_object(&answer.body).unwrap_or_default());
                let sources = &this.settings.topics_from;
                AllowedClient {
                    device,
                    topics: sources.read(&body),
                    ignored: IgnoredField::in_response(&body, sources),
                }
            }))
        });
        let verdict = match request.requester {
            Requester::Good => self.limiter.run(limit, call).await,
            Requester::Suspect => {
                let slot = self.suspects.enter(limit).await?;
                self.limiter.run(limit, slot.run(call, |verdict| matches!(verdict, Ok(Some(_))))).await
            }
        };
        self.statistics.count_request(verdict.as_ref().err());
        verdict
    }

    async fn connect(&self) -> Result<ProviderConnection, ProviderError> {
        let endpoint = &self.settings.endpoint;
        let secrets = open_secrets(&self.egress, endpoint).await.map_err(ProviderError::new)?;
        let headers = self.headers(&secrets)?;
        ProviderConnection::open(&self.egress, endpoint, &endpoint.url, headers, ANSWER_BYTES_MAX).await
    }

    fn headers(&self, secrets: &Secrets) -> Result<HeaderMap, ProviderError> {
        let plain = self.settings.headers.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let secret =
            secrets.0.iter().filter_map(|(key, value)| Some((key.strip_prefix("headers.")?, value.as_str())));
        let mut headers =
            HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static("application/json"))]);
        for (name, value) in plain.chain(secret) {
            let header = HeaderName::try_from(name).ok().zip(HeaderValue::from_bytes(value.as_bytes()).ok());
            let (name, value) =
                header.ok_or_else(|| ProviderError::new(format!("the header {name} is invalid")))?;
            headers.insert(name, value);
        }
        Ok(headers)
    }

    /// `None` if the password is not UTF-8. A lossy conversion would make different passwords equal.
    fn request_body(&self, request: PasswordRequest<'_>) -> Option<String> {
        let mut body = json!({
            "username": request.username,
            "password": str::from_utf8(request.password).ok()?,
            "client_id": request.client_id,
            "address": request.address.to_canonical().to_string(),
        });
        // Services that were written for mosquitto-go-auth expect this spelling.
        if self.settings.is_status_only {
            body["clientid"] = json!(request.client_id);
        }
        Some(body.to_string())
    }
}

/// Decides for `status_only`. A timeout or rate limit of the service says nothing about the password.
fn decide_by_status(status: u16, username: &str) -> Verdict {
    match status {
        200..300 => Ok(ClaimedDevice::new(username, std::iter::empty::<(&str, Option<&str>)>())),
        400..500 if ![408, 429].contains(&status) => Ok(None),
        _ => Err(ProviderError::status(status)),
    }
}

/// Parses the response of an authentication service; `Ok(None)` if the client is denied.
///
/// # Errors
/// The status or the body is not one of the documented responses.
pub fn parse_answer(answer: &ProviderAnswer, username: &str) -> Verdict {
    match answer.status {
        200 => {}
        401 | 403 => return Ok(None),
        status => return Err(ProviderError::status(status)),
    }
    let invalid = |rule: &str| ProviderError::new(format!("invalid response: {rule}"));
    let body = json_value::parse(&answer.body).map_err(|_| invalid("the body must be JSON"))?;
    match body["result"].as_str() {
        Some("allow") => {}
        Some("deny") => return Ok(None),
        _ => return Err(invalid("`result` must be \"allow\" or \"deny\"")),
    }
    let name = match &body["name"] {
        Json::Null => username,
        Json::String(name) if !name.is_empty() => name.as_str(),
        _ => return Err(invalid("`name` must be a non-empty string")),
    };
    let labels = Claims(match &body["labels"] {
        Json::Null => Map::new(),
        // PHP and Lua encode an empty map as a list.
        Json::Array(items) if items.is_empty() => Map::new(),
        Json::Object(labels) if labels.len() <= LABELS_MAX => labels.clone(),
        _ => return Err(invalid(&format!("`labels` must be an object with at most {LABELS_MAX} entries"))),
    });
    Ok(ClaimedDevice::new(name, labels.0.keys().map(|key| (key.as_str(), labels.text(key)))))
}

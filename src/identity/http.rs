//! HTTP requests to issuers and authentication services, bounded in time, size and concurrency.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hyper::Method;
use hyper::header::{ACCEPT, HeaderMap, HeaderValue};
use rookery_egress::Egress;
use rookery_egress::secrets::Secrets;
use rookery_egress::settings::connection::{ProxyKeys, TlsKeys};
use rookery_egress::url::TargetUrl;
use rookery_egress::web::{WebClient, WebSettings};
use rookery_engine::domain::identity::IdentityEndpoint;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use crate::settings::endpoint::open_secrets;

/// Concurrent requests from one node to one source.
pub(crate) const RUNNING_MAX: usize = 64;
/// Running and queued requests. Further ones fail immediately.
pub(crate) const PENDING_MAX: usize = 1024;

/// Why an issuer or authentication service gave no usable answer.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ProviderError(String);

impl ProviderError {
    pub(crate) fn new(problem: impl Display) -> Self {
        Self(problem.to_string())
    }

    pub(crate) fn stopping() -> Self {
        Self::new("the node is stopping")
    }

    pub(crate) fn status(status: u16) -> Self {
        let hint = if (300..400).contains(&status) { " (redirects are not followed)" } else { "" };
        Self(format!("unexpected HTTP status {status}{hint}"))
    }
}

/// An HTTP response.
pub struct ProviderAnswer {
    /// The status code.
    pub status: u16,
    /// The complete body.
    pub body: Vec<u8>,
}

/// Limits the requests to one source, and runs them on the runtime for outgoing connections.
pub(crate) struct RequestLimiter {
    threads: Handle,
    running: Arc<Semaphore>,
    pending: Arc<Semaphore>,
}

impl RequestLimiter {
    pub fn new(threads: Handle) -> Self {
        Self {
            threads,
            running: Arc::new(Semaphore::new(RUNNING_MAX)),
            pending: Arc::new(Semaphore::new(PENDING_MAX)),
        }
    }

    /// A request waits at most `limit` for its turn, and then has `limit` to complete. With one deadline for both, an
    /// overloaded service would get only requests that are about to time out.
    pub async fn run<T: Send + 'static>(
        &self,
        limit: Duration,
        request: impl Future<Output = Result<T, ProviderError>> + Send + 'static,
    ) -> Result<T, ProviderError> {
        let overloaded = || ProviderError::new("too many requests are waiting for a response");
        let pending = Arc::clone(&self.pending).try_acquire_owned().map_err(|_| overloaded())?;
        let running =
            timeout(limit, Arc::clone(&self.running).acquire_owned()).await.map_err(|_| overloaded())?;
        let task = self.threads.spawn(async move {
            let _permits = (pending, running);
            within(limit, request).await
        });
        task.await.map_err(|_| ProviderError::stopping())?
    }
}

pub(crate) async fn within<T>(
    limit: Duration,
    request: impl Future<Output = Result<T, ProviderError>>,
) -> Result<T, ProviderError> {
    timeout(limit, request)
        .await
        .map_err(|_| ProviderError(format!("timed out: no response within {limit:?}")))?
}

/// Parses the URL of a source, or one from its discovery document, which must not downgrade HTTPS to HTTP.
pub(crate) fn secure_url(endpoint: &IdentityEndpoint, text: &str) -> Result<TargetUrl, ProviderError> {
    let url = TargetUrl::try_from(text.to_owned()).map_err(ProviderError)?;
    let is_secure = url.scheme() == "https" || url.is_secure() && endpoint.address().starts_with("http://");
    let is_allowed = is_secure || endpoint.allows_plain_http && url.scheme() == "http";
    if is_allowed { Ok(url) } else { Err(ProviderError::new("must use HTTPS")) }
}

/// A client of one URL of a source.
pub(crate) struct ProviderConnection {
    pub web: WebClient,
    answer_bytes_max: usize,
}

impl ProviderConnection {
    pub async fn open(
        egress: &Egress,
        endpoint: &IdentityEndpoint,
        url: &str,
        mut headers: HeaderMap,
        answer_bytes_max: usize,
    ) -> Result<Self, ProviderError> {
        // Fetching keys must keep working if only the OAuth client secret cannot be decrypted, as after a restore.
        let proxy_username = endpoint.proxy.as_ref().and_then(|proxy| proxy.username.as_ref());
        let secrets = match endpoint.certificate.as_ref().or(proxy_username) {
            Some(_) => open_secrets(egress, endpoint).await.map_err(ProviderError::new)?,
            None => Secrets::default(),
        };
        let url = secure_url(endpoint, url)?;
        let is_same_host = secure_url(endpoint, endpoint.address())?.address.host == url.address.host;
        let proxy = endpoint.proxy.as_ref().map(ProxyKeys::try_from).transpose().map_err(ProviderError)?;
        headers.entry(ACCEPT).or_insert(HeaderValue::from_static("application/json"));
        let settings = WebSettings {
            dialer: &egress.dialer(true),
            tls: &TlsKeys::from(endpoint),
            proxy: proxy.as_ref(),
            secrets: &secrets,
        };
        let web = settings.related_client(&url, headers, is_same_host).map_err(ProviderError::new)?;
        Ok(Self { web: web.reading_up_to(answer_bytes_max), answer_bytes_max })
    }

    /// The caller sets the deadline.
    pub async fn request(&self, method: Method, body: Bytes) -> Result<ProviderAnswer, ProviderError> {
        let answer =
            Box::pin(self.web.request(method, HeaderMap::new(), body)).await.map_err(ProviderError::new)?;
        let body = match answer.is_complete {
            true => answer.body,
            // The status of an error counts even if it comes with a large HTML page.
            false if !answer.status.is_success() => Vec::new(),
            false => {
                let max = self.answer_bytes_max;
                return Err(ProviderError(format!("the response is truncated or larger than {max} bytes")));
            }
        };
        Ok(ProviderAnswer { status: answer.status.as_u16(), body })
    }
}

//! HTTP requests to one URL, over pooled connections. Redirects are not followed, and the environment's proxy settings
//! are ignored: either would lead to an address that was not checked.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::client::conn::http1::{self, SendRequest};
use hyper::header::{self, HeaderMap, HeaderValue};
use hyper::{Method, Request, StatusCode, Uri};
use hyper_util::rt::TokioIo;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use rookery_engine::clock;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc2822;
use tokio::time::timeout;

use crate::dial::{TargetDialer, TargetStream, TargetTls, tls_failure};
use crate::error::InvalidKey;
use crate::failure::{Blame, SendFailure, root_cause, tls_cause};
use crate::pool::{ConnectionPool, ConnectionTask};
use crate::secrets::Secrets;
use crate::settings::connection::{ProxyKeys, TlsKeys};
use crate::url::{HostPort, TargetUrl};

/// Limits for reading a response body. Beyond them, the rest is discarded and the connection is closed.
const ANSWER_BYTES_MAX: usize = 16 * 1024;
const ANSWER_WAIT: Duration = Duration::from_secs(1);

const ENCODED_IN_FORMS: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

struct Connection {
    sender: SendRequest<Full<Bytes>>,
    _task: ConnectionTask,
}

impl Connection {
    async fn over(stream: Box<dyn TargetStream>) -> hyper::Result<Self> {
        let (sender, driver) = http1::handshake(TokioIo::new(stream)).await?;
        Ok(Self { sender, _task: ConnectionTask::spawn(driver.with_upgrades()) })
    }
}

/// An HTTP proxy.
struct WebProxy {
    address: HostPort,
    /// The value of `Proxy-Authorization`.
    login: Option<HeaderValue>,
}

/// The header value for `USERNAME:PASSWORD`.
pub fn basic_login(login: &str) -> HeaderValue {
    format!("Basic {}", STANDARD.encode(login)).try_into().expect("Base64 is valid in a header")
}

/// Percent-encodes a name or value of a form.
pub fn encoded(text: &str) -> String {
    utf8_percent_encode(text, ENCODED_IN_FORMS).to_string()
}

/// The connection settings of an output, issuer or authenticator. Every HTTP client is built from these.
pub struct WebSettings<'a> {
    pub dialer: &'a TargetDialer,
    pub tls: &'a TlsKeys,
    pub proxy: Option<&'a ProxyKeys>,
    /// Supplies `tls.key` and `proxy.password`.
    pub secrets: &'a Secrets,
}

impl WebSettings<'_> {
    /// A client for the server that the settings describe.
    pub fn client(&self, url: &TargetUrl, headers: HeaderMap) -> Result<WebClient, InvalidKey> {
        self.related_client(url, headers, true)
    }

    /// A client for a related URL, such as a token endpoint. On another server, `tls.server_name` does not apply, and
    /// the system's CAs are trusted too.
    pub fn related_client(
        &self,
        url: &TargetUrl,
        headers: HeaderMap,
        is_same_server: bool,
    ) -> Result<WebClient, InvalidKey> {
        let tls = match url.scheme() {
            "http" => None,
            _ if is_same_server => Some(TargetTls::new(self.tls, self.secrets)?),
            _ => Some(TargetTls::for_other_host(self.tls, self.secrets)?),
        };
        let proxy = self.proxy.map(|proxy| {
            let login = proxy.username.as_ref().zip(self.secrets.get("proxy.password"));
            let login = login.map(|(username, password)| basic_login(&format!("{username}:{password}")));
            WebProxy { address: proxy.url.address.clone(), login }
        });
        Ok(WebClient::new(url, headers, TargetDialer { tls, ..self.dialer.clone() }, proxy))
    }
}

/// A client of one URL.
pub struct WebClient {
    dialer: TargetDialer,
    address: HostPort,
    uri: Uri,
    /// Headers sent with every request.
    headers: HeaderMap,
    proxy: Option<WebProxy>,
    pool: ConnectionPool<Connection>,
    answer_bytes_max: usize,
    answer_wait: Duration,
}

/// An HTTP response.
pub struct WebAnswer {
    pub status: StatusCode,
    retry_after: Option<Duration>,
    pub body: Vec<u8>,
    /// Whether `body` is the whole body.
    pub is_complete: bool,
    /// This request's `Authorization` value, kept to redact it from errors.
    pub token: Option<HeaderValue>,
}

impl WebClient {
    fn new(url: &TargetUrl, mut headers: HeaderMap, dialer: TargetDialer, proxy: Option<WebProxy>) -> Self {
        headers.insert(header::HOST, HeaderValue::from_str(url.authority()).expect("it is part of a URL"));
        let program = HeaderValue::from_static(concat!("rookery/", env!("CARGO_PKG_VERSION")));
        headers.entry(header::USER_AGENT).or_insert(program);
        let mut uri = url.path_and_query();
        // Without TLS, a proxy gets the request itself rather than a tunnel.
        if let Some(proxy) = proxy.as_ref().filter(|_| dialer.tls.is_none()) {
            uri = format!("http://{}{uri}", url.authority());
            headers.extend(proxy.login.clone().map(|login| (header::PROXY_AUTHORIZATION, login)));
        }
        let uri = uri.parse().expect("it is part of a URL");
        Self {
            dialer,
            address: url.address.clone(),
            uri,
            headers,
            proxy,
            pool: ConnectionPool::default(),
            answer_bytes_max: ANSWER_BYTES_MAX,
            answer_wait: ANSWER_WAIT,
        }
    }

    /// Sets the body size limit and removes the read timeout, for callers that have their own deadline.
    #[must_use]
    pub fn reading_up_to(self, answer_bytes_max: usize) -> Self {
        Self { answer_bytes_max, answer_wait: Duration::MAX, ..self }
    }

    pub fn close_idle(&self, idle: Duration) {
        self.pool.close_idle(idle);
    }

    /// Sends a request. The output's configured headers override `headers`.
    pub async fn request(
        &self,
        method: Method,
        mut headers: HeaderMap,
        body: Bytes,
    ) -> Result<WebAnswer, SendFailure> {
        headers.extend(self.headers.iter().map(|(name, value)| (Some(name.clone()), value.clone())));
        let request = || {
            let mut request = Request::new(Full::new(body.clone()));
            *request.method_mut() = method.clone();
            *request.uri_mut() = self.uri.clone();
            *request.headers_mut() = headers.clone();
            request
        };
        // The server may just have closed a pooled connection, so a failure here is retried on a new one.
        if let Some(connection) = self.pool.take(|connection| !connection.sender.is_closed())
            && let Ok(answer) = self.exchange(connection, request()).await
        {
            return Ok(answer);
        }
        let failed = |error| connection_failure(&self.address, &error);
        // Boxed, because a TLS handshake would enlarge the future of every request.
        let stream = Box::pin(self.connect()).await?;
        self.exchange(Connection::over(stream).await.map_err(failed)?, request()).await.map_err(failed)
    }

    /// hyper-util's `Tunnel` is not used, because it hides the status with which a proxy refuses.
    async fn connect(&self) -> Result<Box<dyn TargetStream>, SendFailure> {
        let Some(proxy) = &self.proxy else { return self.dialer.connect(&self.address).await };
        let stream = Box::new(self.dialer.connect_plain(&proxy.address).await?);
        if self.dialer.tls.is_none() {
            return Ok(stream);
        }
        let refused = |cause: String| {
            let problem = format!("the proxy {} does not connect to {}", proxy.address, self.address);
            SendFailure::not_ready("connect", problem).saying(cause)
        };
        let failed = |error: hyper::Error| refused(root_cause(&error));
        let authority = self.address.to_string();
        let request = Request::connect(&authority).header(header::HOST, &authority).body(Full::default());
        let mut request = request.map_err(|error| refused(error.to_string()))?;
        request.headers_mut().extend(proxy.login.clone().map(|login| (header::PROXY_AUTHORIZATION, login)));
        let mut connection = Connection::over(stream).await.map_err(failed)?;
        let response = connection.sender.send_request(request).await.map_err(failed)?;
        if !response.status().is_success() {
            return Err(refused(response.status().to_string()));
        }
        let tunnel = hyper::upgrade::on(response).await.map_err(failed)?;
        self.dialer.secure(TokioIo::new(tunnel), &self.address).await
    }

    async fn exchange(
        &self,
        mut connection: Connection,
        request: Request<Full<Bytes>>,
    ) -> hyper::Result<WebAnswer> {
        connection.sender.ready().await?;
        let (head, mut stream) = connection.sender.send_request(request).await?.into_parts();
        let mut body = Vec::new();
        let read = async {
            while let Some(frame) = stream.frame().await {
                body.extend_from_slice(frame.ok()?.data_ref().map_or(&[], |data| data));
                (body.len() <= self.answer_bytes_max).then_some(())?;
            }
            Some(())
        };
        let is_complete = timeout(self.answer_wait, read).await == Ok(Some(()));
        if is_complete {
            self.pool.put(connection);
        }
        let retry_after = head.headers.get(header::RETRY_AFTER).and_then(|it| retry_after(it.to_str().ok()?));
        Ok(WebAnswer { status: head.status, retry_after, body, is_complete, token: None })
    }

    /// Classifies a response by its status code.
    pub fn verdict(&self, answer: &WebAnswer) -> Result<(), SendFailure> {
        let (blame, step) = match answer.status.as_u16() {
            200..300 => return Ok(()),
            400 | 409 | 413 | 415 | 422 => (Blame::Content, "send"),
            500 => (Blame::Unclear, "send"),
            401 | 403 | 407 => (Blame::Target, "login"),
            _ => (Blame::Target, "send"),
        };
        let hint = if answer.status.is_redirection() { ", and redirects are not followed" } else { "" };
        let failure =
            SendFailure::new(blame, step, format_args!("{} answers {}{hint}", self.address, answer.status));
        let logins = answer.token.iter().chain(self.proxy.iter().flat_map(|proxy| &proxy.login));
        Err(SendFailure {
            retry_after: answer.retry_after,
            ..failure
                .saying(String::from_utf8_lossy(&answer.body))
                .hiding(logins.flat_map(HeaderValue::to_str))
        })
    }
}

fn connection_failure(address: &HostPort, error: &hyper::Error) -> SendFailure {
    // With TLS 1.3, a client learns only after the handshake that its certificate is refused.
    if tls_cause(error).is_some() {
        return tls_failure(address, error);
    }
    let failure = if error.is_parse() {
        SendFailure::not_ready("connect", format_args!("{address} does not speak HTTP/1.1"))
    } else {
        SendFailure::new(
            Blame::Unclear,
            "send",
            format_args!("{address} closes the connection without an answer"),
        )
    };
    failure.saying(root_cause(error))
}

/// Parses `Retry-After`, which is either a number of seconds or an HTTP date.
fn retry_after(text: &str) -> Option<Duration> {
    let until = || u64::try_from(OffsetDateTime::parse(text, &Rfc2822).ok()?.unix_timestamp()).ok();
    text.trim().parse().ok().or_else(|| until()?.checked_sub(clock::now().seconds())).map(Duration::from_secs)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_is_seconds_or_a_date() {
        assert_eq!(retry_after("120"), Some(Duration::from_secs(120)));
        assert!(retry_after("Fri, 31 Dec 2100 23:59:59 GMT").is_some_and(|it| it.as_secs() > 86_400));
        assert_eq!([retry_after("Fri, 31 Dec 1999 23:59:59 GMT"), retry_after("soon")], [None; 2]);
    }
}

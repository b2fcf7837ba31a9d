//! Requests to one URL, over connections that are kept. Redirects are not followed, and no proxy is used: either would
//! lead to an address that was not checked.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::client::conn::http1::{self, SendRequest};
use hyper::header::{self, HeaderMap, HeaderValue};
use hyper::{Method, Request, StatusCode, Uri};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use rookery_engine::clock;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc2822;
use tokio::time::timeout;

use crate::definition::url::{HostPort, TargetUrl};
use crate::dial::TargetDialer;
use crate::failure::{Blame, SendFailure, root_cause};

/// Of a longer or slower answer the rest is not read, and its connection is closed.
const ANSWER_BYTES_MAX: usize = 16 * 1024;
const ANSWER_WAIT: Duration = Duration::from_secs(1);

type Connection = SendRequest<Full<Bytes>>;

/// A client of one URL.
pub(super) struct WebClient {
    dialer: TargetDialer,
    address: HostPort,
    uri: Uri,
    /// Those of every request.
    headers: HeaderMap,
    /// No more than there were requests at a time.
    idle: Mutex<Vec<Connection>>,
}

/// What a server has said.
pub(super) struct WebAnswer {
    pub status: StatusCode,
    retry_after: Option<Duration>,
    body: Vec<u8>,
}

impl WebClient {
    pub fn new(url: &TargetUrl, mut headers: HeaderMap, dialer: TargetDialer) -> Self {
        headers.insert(header::HOST, HeaderValue::from_str(url.authority()).expect("it is part of a URL"));
        let program = HeaderValue::from_static(concat!("rookery/", env!("CARGO_PKG_VERSION")));
        headers.entry(header::USER_AGENT).or_insert(program);
        let uri = url.path_and_query().parse().expect("it is part of a URL");
        Self { dialer, address: url.address.clone(), uri, headers, idle: Mutex::default() }
    }

    /// `headers` count unless the output has its own of that name.
    pub async fn request(
        &self,
        method: Method,
        mut headers: HeaderMap,
        body: Bytes,
    ) -> Result<WebAnswer, SendFailure> {
        headers.extend(self.headers.iter().map(|(name, value)| (Some(name.clone()), value.clone())));
        let request = || {
            let mut request = Request::new(Full::new(body.clone()));
            (*request.method_mut(), *request.uri_mut(), *request.headers_mut()) =
                (method.clone(), self.uri.clone(), headers.clone());
            request
        };
        // The server may have closed a kept connection just now, which says nothing about the request.
        let kept = std::iter::from_fn(|| self.idle.lock().pop()).find(|it| !it.is_closed());
        if let Some(connection) = kept
            && let Ok(answer) = self.exchange(connection, request()).await
        {
            return Ok(answer);
        }
        let address = &self.address;
        let failed = |error: hyper::Error| {
            let failure = match root_cause(&error) {
                // With TLS 1.3 a client hears only now that its certificate is refused.
                cause if cause.contains("alert") => {
                    SendFailure::not_ready("tls", format_args!("TLS with {address} fails"))
                }
                _ if error.is_parse() => {
                    SendFailure::not_ready("connect", format_args!("{address} does not speak HTTP/1.1"))
                }
                _ => SendFailure::new(
                    Blame::Unclear,
                    "send",
                    format_args!("{address} closes the connection without an answer"),
                ),
            };
            failure.saying(root_cause(&error))
        };
        let (connection, driver) =
            http1::handshake(TokioIo::new(self.dialer.connect(address).await?)).await.map_err(failed)?;
        // It ends with its connection.
        tokio::spawn(driver);
        self.exchange(connection, request()).await.map_err(failed)
    }

    async fn exchange(
        &self,
        mut connection: Connection,
        request: Request<Full<Bytes>>,
    ) -> hyper::Result<WebAnswer> {
        connection.ready().await?;
        let (head, mut stream) = connection.send_request(request).await?.into_parts();
        let mut body = Vec::new();
        let read = async {
            while let Some(frame) = stream.frame().await {
                body.extend_from_slice(frame.ok()?.data_ref().map_or(&[], |data| data));
                (body.len() <= ANSWER_BYTES_MAX).then_some(())?;
            }
            Some(())
        };
        if timeout(ANSWER_WAIT, read).await == Ok(Some(())) {
            self.idle.lock().push(connection);
        }
        let retry_after = head.headers.get(header::RETRY_AFTER).and_then(|it| retry_after(it.to_str().ok()?));
        Ok(WebAnswer { status: head.status, retry_after, body })
    }

    /// What an answer means for the batch.
    pub fn verdict(&self, answer: &WebAnswer) -> Result<(), SendFailure> {
        let (blame, step) = match answer.status.as_u16() {
            200..300 => return Ok(()),
            400 | 409 | 413 | 415 | 422 => (Blame::Content, "send"),
            500 => (Blame::Unclear, "send"),
            401 | 403 => (Blame::Target, "login"),
            _ => (Blame::Target, "send"),
        };
        let hint = if answer.status.is_redirection() { ", and redirects are not followed" } else { "" };
        let failure =
            SendFailure::new(blame, step, format_args!("{} answers {}{hint}", self.address, answer.status));
        Err(SendFailure {
            retry_after: answer.retry_after,
            ..failure.saying(String::from_utf8_lossy(&answer.body))
        })
    }
}

/// Seconds, or a time of day.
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

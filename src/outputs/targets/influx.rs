//! The InfluxDB target. Writing a point is idempotent, so a partially accepted batch can be retried.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HeaderMap, HeaderValue};
use hyper::{Method, StatusCode};
use rookery_egress::dial::TargetDialer;
use rookery_egress::error::InvalidKey;
use rookery_egress::failure::{Blame, SendFailure};
use rookery_egress::secrets::Secrets;
use rookery_egress::web::{WebAnswer, WebClient, WebSettings};

use super::contract::{BatchEntry, OutputTarget, SendFuture, SendReceipts};
use crate::definition::target::InfluxKeys;

pub(super) struct InfluxTarget(WebClient);

pub(super) fn headers(keys: &InfluxKeys, secrets: &Secrets) -> Result<HeaderMap, InvalidKey> {
    let mut headers =
        HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"))]);
    if let Some(token) = secrets.get("token") {
        let login = match keys.url.path() {
            // InfluxDB 1 uses a username and password.
            path if token.contains(':') && !path.contains("api/") => {
                format!("Basic {}", STANDARD.encode(token))
            }
            path if path.contains("api/v3/") => format!("Bearer {token}"),
            _ => format!("Token {token}"),
        };
        headers.insert(
            AUTHORIZATION,
            login.try_into().map_err(|_invalid| InvalidKey::new("token", "must be one line"))?,
        );
    }
    Ok(headers)
}

impl InfluxTarget {
    pub fn new(keys: &InfluxKeys, secrets: &Secrets, dialer: &TargetDialer) -> Result<Self, InvalidKey> {
        let web = WebSettings { dialer, tls: &keys.tls, proxy: keys.proxy.as_deref(), secrets };
        web.client(&keys.url, headers(keys, secrets)?).map(Self)
    }

    async fn write(&self, batch: &[BatchEntry<'_>]) -> Result<WebAnswer, SendFailure> {
        let lines: Vec<&[u8]> = batch.iter().map(|entry| &entry.record.body[..]).collect();
        self.0.request(Method::POST, HeaderMap::new(), lines.join(&b'\n').into()).await
    }

    /// Sends an empty write. InfluxDB 2 rejects the empty body, but only after it has checked everything else.
    async fn check(&self) -> Result<(), SendFailure> {
        let answer = self.write(&[]).await?;
        match self.0.verdict(&answer) {
            Err(failure)
                if answer.status == StatusCode::BAD_REQUEST
                    && ["point", "empty"].iter().any(|it| failure.answer.contains(it)) =>
            {
                Ok(())
            }
            Err(failure) if matches!(answer.status, StatusCode::BAD_REQUEST | StatusCode::NOT_FOUND) => {
                Err(SendFailure { step: "table", blame: Blame::Target, ..failure })
            }
            verdict => verdict,
        }
    }
}

impl OutputTarget for InfluxTarget {
    fn send<'a>(&'a self, batch: &'a [BatchEntry<'a>], receipts: &'a Arc<SendReceipts>) -> SendFuture<'a> {
        Box::pin(async move {
            let answer = self.write(batch).await?;
            // A URL without a database also gets 400, which must not be blamed on the messages.
            if answer.status == StatusCode::BAD_REQUEST {
                self.check().await?;
            }
            self.0.verdict(&answer)?;
            receipts.stored(0..batch.len());
            Ok(())
        })
    }

    fn close_idle(&self, idle: Duration) {
        self.0.close_idle(idle);
    }

    fn test(&self) -> SendFuture<'_> {
        Box::pin(self.check())
    }
}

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
use serde::Deserialize;

use super::contract::{BatchEntry, OutputTarget, SendFuture, SendReceipts};
use crate::definition::target::InfluxKeys;

pub(super) struct InfluxTarget {
    client: WebClient,
    /// Used only to redact the errors of single lines.
    secrets: Secrets,
}

/// The response of InfluxDB 3's `/api/v3/write_lp` if it has stored all lines except the listed ones.
#[derive(Deserialize)]
struct PartialWrite {
    error: String,
    data: Vec<InvalidLine>,
}

#[derive(Deserialize)]
struct InvalidLine {
    /// Counts from 1.
    line_number: usize,
    error_message: String,
}

/// The lines that a partial write of `lines` lines has omitted; `None` for any other response.
fn invalid_lines(body: &[u8], lines: usize) -> Option<Vec<InvalidLine>> {
    let PartialWrite { error, data } = serde_json::from_slice(body).ok()?;
    let is_valid = !data.is_empty() && data.iter().all(|it| (1..=lines).contains(&it.line_number));
    (is_valid && error.starts_with("partial write")).then_some(data)
}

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
        Ok(Self { client: web.client(&keys.url, headers(keys, secrets)?)?, secrets: secrets.clone() })
    }

    async fn write(&self, batch: &[BatchEntry<'_>]) -> Result<WebAnswer, SendFailure> {
        let lines: Vec<&[u8]> = batch.iter().map(|entry| &entry.record.body[..]).collect();
        self.client.request(Method::POST, HeaderMap::new(), lines.join(&b'\n').into()).await
    }

    /// Sends an empty write. InfluxDB 2 rejects the empty body, but only after it has checked everything else.
    async fn check(&self) -> Result<(), SendFailure> {
        let answer = self.write(&[]).await?;
        match self.client.verdict(&answer) {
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
            let Err(failure) = self.client.verdict(&answer) else {
                receipts.stored(0..batch.len());
                return Ok(());
            };
            if answer.status != StatusCode::BAD_REQUEST {
                return Err(failure);
            }
            // A line break in a string value would make the line numbers ambiguous.
            let is_numbered = batch.iter().all(|entry| !entry.record.body.contains(&b'\n'));
            let Some(invalid) = invalid_lines(&answer.body, batch.len()).filter(|_| is_numbered) else {
                // A URL without a database also gets 400, which must not be blamed on the messages.
                self.check().await?;
                return Err(failure);
            };
            receipts.stored(0..batch.len());
            for InvalidLine { line_number, error_message } in invalid {
                let failure = failure.clone().saying(error_message).without(self.secrets.values());
                receipts.rejected(line_number - 1, failure.to_string());
            }
            Ok(())
        })
    }

    fn close_idle(&self, idle: Duration) {
        self.client.close_idle(idle);
    }

    fn test(&self) -> SendFuture<'_> {
        Box::pin(self.check())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_complete_list_of_existing_lines_is_a_partial_write() {
        let numbers = |error: &str, data: &str| {
            let body = format!(r#"{{"error":"{error}","data":{data}}}"#);
            invalid_lines(body.as_bytes(), 3)
                .map(|lines| Vec::from_iter(lines.iter().map(|it| it.line_number)))
        };
        let line =
            |number: u32| format!(r#"{{"original_line":"a","line_number":{number},"error_message":"type"}}"#);
        let partial = "partial write of line protocol occurred";
        assert_eq!(numbers(partial, &format!("[{},{}]", line(1), line(3))), Some(vec![1, 3]));
        for data in
            ["[]".to_owned(), format!("[{}]", line(0)), format!("[{}]", line(4)), format!("[{},", line(1))]
        {
            assert_eq!(numbers(partial, &data), None, "{data}");
        }
        // With `accept_partial=false`, nothing is stored.
        assert_eq!(numbers("parsing failed for write_lp endpoint", &line(1)), None);
        assert_eq!(numbers("parsing failed for write_lp endpoint", &format!("[{}]", line(1))), None);
    }
}

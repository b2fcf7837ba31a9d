//! The HTTP (webhook) target.

use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::hmac;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use hyper::{Method, StatusCode};
use percent_encoding::{AsciiSet, CONTROLS, percent_encode};
use rookery_egress::dial::TargetDialer;
use rookery_egress::error::InvalidKey;
use rookery_egress::failure::SendFailure;
use rookery_egress::secrets::Secrets;
use rookery_egress::web::{WebAnswer, WebClient, WebSettings};
use rookery_engine::clock;
use rookery_engine::domain::hex;
use zeroize::Zeroizing;

use super::contract::{BatchEntry, OutputTarget, SendFuture, SendReceipts};
use super::oauth::OauthClient;
use crate::definition::Definition;
use crate::definition::keys::RecordFormat;
use crate::definition::secret_url::{self, SECRET_URL};
use crate::definition::target::{HttpBody, HttpKeys, HttpMethod};
use crate::record::{ReceiverProperties, device_of};

const JSON: HeaderValue = HeaderValue::from_static("application/json");
const JSON_LINES: HeaderValue = HeaderValue::from_static("application/x-ndjson");

/// The characters that are percent-encoded in `Rookery-Topic`, in addition to non-ASCII ones.
const ENCODED_IN_TOPICS: &AsciiSet = &CONTROLS.add(b' ').add(b'%').add(b'"');

pub(super) struct HttpTarget {
    client: WebClient,
    method: Method,
    oauth: Option<OauthClient>,
    signing_key: Option<hmac::Key>,
    body: HttpBody,
    format: RecordFormat,
}

/// The headers of an output.
pub(super) fn headers(keys: &HttpKeys, secrets: &Secrets) -> Result<HeaderMap, InvalidKey> {
    let header = |(name, value): (&String, &serde_json::Value)| {
        let key = format!("headers.{name}");
        let text = secrets.get(&key).or(value.as_str()).unwrap_or_default();
        let header = HeaderName::try_from(name).ok().zip(HeaderValue::from_bytes(text.as_bytes()).ok());
        header.ok_or_else(|| InvalidKey::new(key, "must be one line"))
    };
    keys.headers.iter().map(header).collect()
}

pub(super) fn signing_key(secrets: &Secrets) -> Result<Option<hmac::Key>, InvalidKey> {
    let read = |text: &str| {
        let bytes = text.strip_prefix("whsec_").and_then(|it| STANDARD.decode(it).ok()).map(Zeroizing::new);
        let key = bytes.filter(|it| !it.is_empty()).map(|it| hmac::Key::new(hmac::HMAC_SHA256, &it));
        key.ok_or_else(|| {
            InvalidKey::new(
                "signing_key",
                "must be whsec_ and Base64, as `echo whsec_$(openssl rand -base64 32)` makes it",
            )
        })
    };
    secrets.get("signing_key").map(read).transpose()
}

/// Signs a request according to the Standard Webhooks specification.
fn signature(key: &hmac::Key, id: &str, seconds: u64, body: &[u8]) -> String {
    let mut signed = hmac::Context::with_key(key);
    signed.update(format!("{id}.{seconds}.").as_bytes());
    signed.update(body);
    format!("v1,{}", STANDARD.encode(signed.sign()))
}

fn insert(headers: &mut HeaderMap, name: &'static str, value: &str) {
    headers.extend(
        HeaderValue::from_bytes(value.as_bytes()).ok().map(|value| (HeaderName::from_static(name), value)),
    );
}

impl HttpTarget {
    pub fn new(
        definition: &Definition,
        keys: &HttpKeys,
        secrets: &Secrets,
        dialer: &TargetDialer,
    ) -> Result<Self, InvalidKey> {
        let web = WebSettings { dialer, tls: &keys.tls, proxy: keys.proxy.as_deref(), secrets };
        let oauth =
            keys.oauth.as_ref().map(|grant| OauthClient::new(grant, &web, &keys.url.address)).transpose()?;
        let url = secrets.get(SECRET_URL).map(secret_url::parse).transpose()?;
        Ok(Self {
            client: web.client(url.as_ref().unwrap_or(&keys.url), headers(keys, secrets)?)?,
            method: match keys.method {
                None | Some(HttpMethod::Post) => Method::POST,
                Some(HttpMethod::Put) => Method::PUT,
                Some(HttpMethod::Patch) => Method::PATCH,
            },
            oauth,
            signing_key: signing_key(secrets)?,
            body: keys.body,
            format: definition.format,
        })
    }

    /// Adds the access token, if there is one. After a 401 the runner's retry gets a new token.
    async fn request(
        &self,
        method: Method,
        mut headers: HeaderMap,
        body: Bytes,
    ) -> Result<WebAnswer, SendFailure> {
        let Some(oauth) = &self.oauth else { return self.client.request(method, headers, body).await };
        let token = oauth.header().await?;
        headers.insert(AUTHORIZATION, token.clone());
        let mut answer = self.client.request(method, headers, body).await?;
        if answer.status == StatusCode::UNAUTHORIZED {
            oauth.discard(&token);
        }
        answer.token = Some(token);
        Ok(answer)
    }

    async fn post(&self, id: &str, mut headers: HeaderMap, body: Bytes) -> Result<(), SendFailure> {
        if let Some(key) = &self.signing_key {
            let seconds = clock::now().seconds();
            insert(&mut headers, "webhook-id", id);
            insert(&mut headers, "webhook-timestamp", &seconds.to_string());
            insert(&mut headers, "webhook-signature", &signature(key, id, seconds, &body));
        }
        self.client.verdict(&self.request(self.method.clone(), headers, body).await?)
    }

    /// Posts a JSON document that was not made from queued messages.
    pub async fn post_json(&self, body: Bytes) -> Result<(), SendFailure> {
        let id = hex::encode(&rand::random::<[u8; 16]>());
        self.post(&id, HeaderMap::from_iter([(CONTENT_TYPE, JSON)]), body).await
    }

    async fn send_one(&self, entry: &BatchEntry<'_>) -> Result<(), SendFailure> {
        let BatchEntry { message, record, .. } = entry;
        let mut headers = HeaderMap::from_iter([(CONTENT_TYPE, JSON)]);
        if self.format == RecordFormat::Raw {
            let properties = ReceiverProperties::of(message);
            let encoded = |topic: &[u8]| percent_encode(topic, ENCODED_IN_TOPICS).to_string();
            insert(
                &mut headers,
                "content-type",
                properties.content_type.unwrap_or("application/octet-stream"),
            );
            insert(&mut headers, "rookery-id", &record.id);
            insert(&mut headers, "rookery-topic", &encoded(&message.topic));
            insert(&mut headers, "rookery-device", device_of(message));
            if let Some(topic) = properties.response_topic {
                insert(&mut headers, "rookery-response-topic", &encoded(topic.as_bytes()));
            }
            if let Some(data) = properties.correlation_data {
                insert(&mut headers, "rookery-correlation-data", &STANDARD.encode(data));
            }
        }
        self.post(&record.id, headers, record.body.clone()).await
    }

    async fn send_together(
        &self,
        batch: &[BatchEntry<'_>],
        [before, between, after]: [&str; 3],
        kind: HeaderValue,
    ) -> Result<(), SendFailure> {
        let (mut body, mut ids) = (Vec::new(), aws_lc_rs::digest::Context::new(&aws_lc_rs::digest::SHA256));
        for (index, record) in batch.iter().map(|entry| entry.record).enumerate() {
            body.extend_from_slice(if index == 0 { before } else { between }.as_bytes());
            body.extend_from_slice(&record.body);
            ids.update(record.id.as_bytes());
        }
        body.extend_from_slice(after.as_bytes());
        // Derive the ID from the records, because a receiver may use it to deduplicate requests.
        let id = hex::encode(&ids.finish().as_ref()[..16]);
        self.post(&id, HeaderMap::from_iter([(CONTENT_TYPE, kind)]), body.into()).await
    }
}

impl OutputTarget for HttpTarget {
    fn send<'a>(&'a self, batch: &'a [BatchEntry<'a>], receipts: &'a Arc<SendReceipts>) -> SendFuture<'a> {
        Box::pin(async move {
            match (self.format, self.body) {
                // The batch format of Yandex IoT Core's triggers (U-I5).
                (RecordFormat::Trigger, _) => {
                    self.send_together(batch, [r#"{"messages":["#, ",", "]}"], JSON).await?
                }
                (_, HttpBody::Single) => {
                    return self.send_one(&batch[0]).await.map(|()| receipts.stored([0]));
                }
                (_, HttpBody::Array) => self.send_together(batch, ["[", ",", "]"], JSON).await?,
                (_, HttpBody::Lines) => self.send_together(batch, ["", "\n", "\n"], JSON_LINES).await?,
            }
            receipts.stored(0..batch.len());
            Ok(())
        })
    }

    fn close_idle(&self, idle: Duration) {
        self.client.close_idle(idle);
    }

    /// POST-only services respond to HEAD in many ways, so only an authentication error, a redirect or an
    /// unavailable service fails the test.
    fn test(&self) -> SendFuture<'_> {
        Box::pin(async move {
            let answer = self.request(Method::HEAD, HeaderMap::new(), Bytes::new()).await?;
            let is_telling = answer.status == StatusCode::UNAUTHORIZED && self.signing_key.is_none()
                || answer.status == StatusCode::PROXY_AUTHENTICATION_REQUIRED
                || matches!(answer.status.as_u16(), 502..=504)
                || answer.status.is_redirection();
            if is_telling { self.client.verdict(&answer) } else { Ok(()) }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A release of the `http` crate began to reject such text, which stored outputs may have.
    #[test]
    fn a_header_value_may_have_any_letters() {
        let mut headers = HeaderMap::new();
        insert(&mut headers, "content-type", "text/plain; site=Köln");
        assert_eq!(headers[CONTENT_TYPE].as_bytes(), "text/plain; site=Köln".as_bytes());
    }

    #[test]
    fn the_example_of_standard_webhooks_has_its_signature() {
        let secrets = Secrets(
            [("signing_key".into(), "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw".to_owned().into())].into(),
        );
        let key = signing_key(&secrets).unwrap().unwrap();
        let signed =
            signature(&key, "msg_p5jXN8AQM9LWM0D4loKWxJek", 1_614_265_330, br#"{"test": 2432232314}"#);
        assert_eq!(signed, "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=");
    }
}

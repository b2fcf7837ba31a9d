//! The `tls`, `proxy` and `headers` settings.

use std::collections::BTreeMap;

use hyper::header::{HeaderName, HeaderValue};
use rookery_engine::domain::identity::{EndpointProxy, IdentityEndpoint};
use rookery_engine::input::pem;
use rustls_pki_types::ServerName;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value as Json;

use crate::error::{InvalidKey, require};
use crate::url::TargetUrl;

const HEADERS_MAX: usize = 32;
/// Headers that control request framing, and therefore cannot be configured.
const OWN_HEADERS: [&str; 6] =
    ["host", "content-length", "transfer-encoding", "connection", "upgrade", "expect"];

/// The `tls` setting.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(try_from = "Json")]
pub struct TlsKeys {
    /// Whether TLS is explicitly enabled or disabled.
    pub is_wanted: Option<bool>,
    pub ca: Option<String>,
    pub certificate: Option<String>,
    pub server_name: Option<String>,
}

impl From<&IdentityEndpoint> for TlsKeys {
    fn from(endpoint: &IdentityEndpoint) -> Self {
        let IdentityEndpoint { ca, certificate, server_name, .. } = endpoint.clone();
        Self { is_wanted: None, ca, certificate, server_name }
    }
}

impl TryFrom<Json> for TlsKeys {
    type Error = String;

    fn try_from(json: Json) -> Result<Self, String> {
        let keys = match json {
            Json::Bool(is_wanted) => return Ok(Self { is_wanted: Some(is_wanted), ..Self::default() }),
            Json::Object(keys)
                if keys
                    .keys()
                    .all(|key| ["ca", "certificate", "key", "server_name"].contains(&key.as_str())) =>
            {
                keys
            }
            _ => {
                return Err(
                    "must be false, or have ca, certificate, key and server_name; verification cannot be switched off"
                        .into(),
                );
            }
        };
        let certificates = |key: &str| {
            let Some(value) = keys.get(key) else { return Ok(None) };
            let text =
                value.get("pem").and_then(Json::as_str).ok_or(format!(r#"{key} must be {{"pem": "…"}}"#))?;
            if text.contains("PRIVATE KEY") {
                return Err(format!("{key} must have no private key, because it is shown"));
            }
            pem::certificates(text)
                .map(|found| Some(found.text.into_owned()))
                .map_err(|error| format!("{key} {error}"))
        };
        if keys.contains_key("certificate") != keys.contains_key("key") {
            return Err("must have both certificate and key, or neither".into());
        }
        let server_name = keys.get("server_name").map(|name| name.as_str().unwrap_or_default().to_owned());
        if server_name.as_deref().is_some_and(|name| ServerName::try_from(name).is_err()) {
            return Err("server_name must be a host name or an IP address".into());
        }
        Ok(Self {
            is_wanted: Some(true),
            server_name,
            ca: certificates("ca")?,
            certificate: certificates("certificate")?,
        })
    }
}

/// The `proxy` setting.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ProxyKeys {
    pub url: TargetUrl,
    pub username: Option<String>,
    password: Option<IgnoredAny>,
}

impl TryFrom<&EndpointProxy> for ProxyKeys {
    type Error = String;

    fn try_from(proxy: &EndpointProxy) -> Result<Self, String> {
        let EndpointProxy { url, username } = proxy.clone();
        Ok(Self { url: url.try_into()?, password: username.as_ref().map(|_| IgnoredAny), username })
    }
}

impl ProxyKeys {
    pub fn check(&self) -> Result<(), InvalidKey> {
        let url = &self.url;
        if url.scheme() != "http" || url.user.is_some() || !url.path().is_empty() || url.has_query() {
            Err(InvalidKey::new("proxy.url", "must be http://HOST:PORT"))
        } else if self.username.is_some() != self.password.is_some() {
            Err(InvalidKey::new("proxy", "must have both username and password, or neither"))
        } else {
            Ok(())
        }
    }
}

/// Validates a URL whose scheme determines whether TLS is used.
pub fn check_url(url: &TargetUrl, [secure, plain]: [&str; 2], tls: &TlsKeys) -> Result<(), InvalidKey> {
    require(
        [secure, plain].contains(&url.scheme()),
        "url",
        format_args!("must begin with {secure}:// or {plain}://"),
    )?;
    require(url.user.is_none(), "url", "must have no user: use the target's credential settings")?;
    let agrees = tls.is_wanted.is_none_or(|is_wanted| is_wanted == (url.scheme() == secure));
    require(agrees, "tls", format_args!("contradicts the URL, which begins with {}://", url.scheme()))
}

/// A value that is not a string stands for a secret.
pub fn check_headers(headers: &BTreeMap<String, Json>) -> Result<(), InvalidKey> {
    require(
        headers.len() <= HEADERS_MAX,
        "headers",
        format_args!("must have at most {HEADERS_MAX} entries"),
    )?;
    headers.iter().try_for_each(|(name, value)| {
        let key = format!("headers.{}", name.escape_default());
        let name = HeaderName::try_from(name)
            .map_err(|_invalid| InvalidKey::new(&key, "is not a valid header name"))?;
        require(!OWN_HEADERS.contains(&name.as_str()), &key, "is written by the node")?;
        require(
            value.as_str().is_none_or(|text| HeaderValue::from_bytes(text.as_bytes()).is_ok()),
            &key,
            "must be one line",
        )
    })
}

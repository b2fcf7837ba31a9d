//! Parses the URL and address of a target.

use std::fmt;
use std::net::IpAddr;

use hyper::Uri;
use percent_encoding::percent_decode_str;
use serde::Deserialize;

/// Longest URL, in bytes.
const URL_BYTES_MAX: usize = 8192;

/// A host and a port.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct HostPort {
    /// A name or an address, without brackets.
    pub host: String,
    pub port: u16,
}

impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { host, port } = self;
        if host.contains(':') { write!(f, "[{host}]:{port}") } else { write!(f, "{host}:{port}") }
    }
}

/// A URL. Unless it is a secret, it has no password.
#[derive(Debug, Clone, Deserialize)]
#[serde(try_from = "String")]
pub struct TargetUrl {
    uri: Uri,
    pub address: HostPort,
    pub user: Option<String>,
}

/// Errors never quote the URL, which may contain a password.
impl TryFrom<String> for TargetUrl {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let url = Self::parse_secret(&text)?;
        let user = url.uri.authority().and_then(|it| it.as_str().rsplit_once('@')).map(|(user, _)| user);
        if user.is_some_and(|user| user.contains(':')) || url.parameter("password").is_some() {
            return Err(
                "must have no password, because it is shown: the target has a key for secrets".to_owned()
            );
        }
        Ok(url)
    }
}

impl TargetUrl {
    /// Parses a URL that is never shown, and so may contain a password.
    pub fn parse_secret(text: &str) -> Result<Self, String> {
        if text.len() > URL_BYTES_MAX {
            return Err(format!("must have at most {URL_BYTES_MAX} bytes"));
        }
        let form = "must be a URL such as SCHEME://HOST:PORT/PATH, with spaces and special characters percent-encoded";
        let uri: Uri = text.trim().parse().map_err(|_invalid| form)?;
        let (scheme, authority) = uri.scheme_str().zip(uri.authority()).ok_or(form)?;
        let (user, host_port) = authority.as_str().rsplit_once('@').unzip();
        let host = authority.host();
        let port = match host_port.unwrap_or(authority.as_str()).strip_prefix(host).ok_or(form)? {
            "" => usual_port(scheme),
            port => port
                .strip_prefix(':')
                .and_then(|it| it.parse().ok())
                .filter(|it| *it > 0)
                .ok_or("must have a port from 1 to 65535")?,
        };
        let address = HostPort { host: host.trim_matches(['[', ']']).to_ascii_lowercase(), port };
        let url = Self { user: user.map(decoded), address, uri: uri.clone() };
        if url.address.host.is_empty() { Err(form.to_owned()) } else { Ok(url) }
    }

    pub fn scheme(&self) -> &str {
        self.uri.scheme_str().unwrap_or_default()
    }

    /// Whether credentials may be sent to this URL: it is HTTPS, or HTTP on loopback.
    pub fn is_secure(&self) -> bool {
        let host = &self.address.host;
        let is_loopback = host == "localhost" || host.parse::<IpAddr>().is_ok_and(|it| it.is_loopback());
        self.scheme() == "https" || (self.scheme() == "http" && is_loopback)
    }

    /// The host and perhaps a port, as written.
    pub fn authority(&self) -> &str {
        self.uri.authority().and_then(|it| it.as_str().rsplit('@').next()).unwrap_or_default()
    }

    /// The scheme, host and port.
    pub fn origin(&self) -> String {
        format!("{}://{}", self.scheme(), self.authority())
    }

    /// The HTTP request target.
    pub fn path_and_query(&self) -> String {
        self.uri
            .query()
            .map_or_else(|| self.uri.path().to_owned(), |query| format!("{}?{query}", self.uri.path()))
    }

    /// The path without its first slash, decoded.
    pub fn path(&self) -> String {
        decoded(self.uri.path().trim_start_matches('/'))
    }

    pub fn has_query(&self) -> bool {
        self.uri.query().is_some()
    }

    /// The decoded names and values of the query.
    pub fn parameters(&self) -> impl Iterator<Item = (String, String)> {
        let pairs = self.uri.query().unwrap_or_default().split('&').filter_map(|pair| pair.split_once('='));
        pairs.map(|(name, value)| (decoded(name), decoded(value)))
    }

    pub fn parameter(&self, name: &str) -> Option<String> {
        self.parameters().find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value)
    }
}

fn usual_port(scheme: &str) -> u16 {
    match scheme {
        "http" => 80,
        "postgres" | "postgresql" => 5432,
        "mqtt" => 1883,
        "mqtts" => 8883,
        "kafka" => 9092,
        _ => 443,
    }
}

fn decoded(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

//! The `url` and `tls` settings of an issuer or authenticator.

use rookery_engine::domain::identity::IdentityEndpoint;
use serde_json::{Value as Json, json};

use super::checks::text;
use crate::definition::target::{TlsKeys, check_url, require};
use crate::definition::url::TargetUrl;
use crate::error::InvalidKey;

/// Parses a URL that passwords, tokens or authorization codes may be sent to.
pub(super) fn secure_url(key: &str, url: &str) -> Result<TargetUrl, InvalidKey> {
    text(key, url)?;
    require(!url.contains(['#', ' ']), key, "must not contain a space or a fragment (#)")?;
    let parsed = TargetUrl::try_from(url.to_owned()).map_err(|rule| InvalidKey::new(key, rule))?;
    require(parsed.user.is_none(), key, "must not contain a username")?;
    require(parsed.is_secure(), key, "must begin with https://, or with http:// for a loopback address")?;
    Ok(parsed)
}

/// An endpoint without its secrets.
pub(super) fn read(url: &str, tls: Option<TlsKeys>) -> Result<IdentityEndpoint, InvalidKey> {
    let tls = tls.unwrap_or_default();
    check_url(&secure_url("url", url)?, ["https", "http"], &tls)?;
    let TlsKeys { ca, certificate, server_name, .. } = tls;
    Ok(IdentityEndpoint { url: url.into(), ca, certificate, server_name, ..IdentityEndpoint::default() })
}

/// Adds an endpoint's settings to `keys`, with `{"set": true}` in place of each secret.
pub(super) fn to_json(endpoint: &IdentityEndpoint, keys: &mut Json) {
    keys["url"] = json!(endpoint.url.as_str());
    for (key, pem) in [("ca", &endpoint.ca), ("certificate", &endpoint.certificate)] {
        if let Some(pem) = pem {
            keys["tls"][key] = json!({ "pem": pem });
        }
    }
    if let Some(name) = &endpoint.server_name {
        keys["tls"]["server_name"] = json!(name);
    }
    for (parent, key) in endpoint.secrets.keys().filter_map(|key| key.split_once('.')) {
        keys[parent][key] = json!({ "set": true });
    }
}

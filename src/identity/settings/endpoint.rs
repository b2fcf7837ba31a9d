//! The `url` and `tls` settings of an issuer or authenticator.

use rookery_egress::Egress;
use rookery_egress::error::{InvalidKey, require};
use rookery_egress::secrets::{KeyRingError, Secrets};
use rookery_egress::settings::connection::{TlsKeys, check_url};
use rookery_egress::url::TargetUrl;
use rookery_engine::domain::identity::IdentityEndpoint;
use serde_json::{Value as Json, json};

use super::checks::text;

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

/// The destination that an endpoint's secrets are bound to, so that they cannot be redirected to another server.
pub(crate) fn endpoint_binding(endpoint: &IdentityEndpoint) -> String {
    format!("identity {} {}", endpoint.url, endpoint.server_name.as_deref().unwrap_or_default())
}

/// Decrypts the secrets of an endpoint.
pub(crate) async fn open_secrets(
    egress: &Egress,
    endpoint: &IdentityEndpoint,
) -> Result<Secrets, KeyRingError> {
    egress.open(&endpoint.secrets, &endpoint_binding(endpoint)).await
}

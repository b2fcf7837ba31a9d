//! The `url`, `tls` and `proxy` settings of an issuer or authenticator.

use rookery_egress::Egress;
use rookery_egress::error::{InvalidKey, require};
use rookery_egress::secrets::{KeyRingError, Secrets};
use rookery_egress::settings::connection::{ProxyKeys, TlsKeys, check_url};
use rookery_egress::url::TargetUrl;
use rookery_engine::domain::identity::{EndpointProxy, IdentityEndpoint};
use serde_json::{Value as Json, json};

use super::checks::text;

fn parse_url(key: &str, url: &str) -> Result<TargetUrl, InvalidKey> {
    text(key, url)?;
    require(!url.contains(['#', ' ']), key, "must not contain a space or a fragment (#)")?;
    let parsed = TargetUrl::try_from(url.to_owned()).map_err(|rule| InvalidKey::new(key, rule))?;
    require(parsed.user.is_none(), key, "must not contain a username")?;
    Ok(parsed)
}

/// Parses a URL that passwords, tokens or authorization codes may be sent to.
pub(super) fn secure_url(key: &str, url: &str) -> Result<TargetUrl, InvalidKey> {
    let parsed = parse_url(key, url)?;
    require(parsed.is_secure(), key, "must begin with https://, or with http:// for a loopback address")?;
    Ok(parsed)
}

/// An endpoint without its secrets.
pub(super) fn read(
    url: &str,
    tls: Option<TlsKeys>,
    proxy: Option<ProxyKeys>,
) -> Result<IdentityEndpoint, InvalidKey> {
    let tls = tls.unwrap_or_default();
    let parsed = parse_url("url", url)?;
    check_url(&parsed, ["https", "http"], &tls)?;
    let allows_plain_http = !parsed.is_secure();
    let rule =
        "must begin with https://; to use plain HTTP on a trusted network, set `tls: false` (--no-tls)";
    require(!allows_plain_http || tls.is_wanted == Some(false), "url", rule)?;
    proxy.iter().try_for_each(ProxyKeys::check)?;
    let proxy = proxy.map(|keys| EndpointProxy { url: keys.url.origin(), username: keys.username });
    let TlsKeys { ca, certificate, server_name, .. } = tls;
    Ok(IdentityEndpoint {
        url: url.into(),
        ca,
        certificate,
        server_name,
        proxy,
        allows_plain_http,
        ..IdentityEndpoint::default()
    })
}

/// Adds an endpoint's settings to `keys`, with `{"set": true}` in place of each secret.
pub(super) fn to_json(endpoint: &IdentityEndpoint, keys: &mut Json) {
    keys["url"] = json!(endpoint.url.as_str());
    if let Some(url) = &endpoint.discovery_url {
        keys["discovery_url"] = json!(url.as_str());
    }
    for (key, pem) in [("ca", &endpoint.ca), ("certificate", &endpoint.certificate)] {
        if let Some(pem) = pem {
            keys["tls"][key] = json!({ "pem": pem });
        }
    }
    if let Some(name) = &endpoint.server_name {
        keys["tls"]["server_name"] = json!(name);
    }
    if endpoint.allows_plain_http {
        keys["tls"] = json!(false);
    }
    if let Some(proxy) = &endpoint.proxy {
        keys["proxy"]["url"] = json!(proxy.url);
        if let Some(username) = &proxy.username {
            keys["proxy"]["username"] = json!(username);
        }
    }
    for (parent, key) in endpoint.secrets.keys().filter_map(|key| key.split_once('.')) {
        keys[parent][key] = json!({ "set": true });
    }
}

/// The destination that an endpoint's secrets are bound to, so that they cannot be redirected to another server.
pub(crate) fn endpoint_binding(endpoint: &IdentityEndpoint) -> String {
    // Empty without a proxy: the binding authenticates stored secrets, so it must not change for existing endpoints.
    let proxy = endpoint.proxy.as_ref().map(|proxy| format!(" {}", proxy.url)).unwrap_or_default();
    format!("identity {} {}{proxy}", endpoint.address(), endpoint.server_name.as_deref().unwrap_or_default())
}

/// Decrypts the secrets of an endpoint.
pub(crate) async fn open_secrets(
    egress: &Egress,
    endpoint: &IdentityEndpoint,
) -> Result<Secrets, KeyRingError> {
    egress.open(&endpoint.secrets, &endpoint_binding(endpoint)).await
}

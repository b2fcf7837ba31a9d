//! OpenID Connect Discovery 1.0: from an issuer's URL to its endpoints and keys.

use std::time::Duration;

use bytes::Bytes;
use hyper::{HeaderMap, Method};
use rookery_egress::Egress;
use rookery_engine::clock;
use rookery_engine::domain::identity::{IdentityEndpoint, IssuerDiscovery};
use rookery_engine::verify::jwks::KeySet;
use serde_json::Value as Json;
use smol_str::SmolStr;

use crate::http::{ProviderConnection, ProviderError, secure_url, within};

/// The deadline of one request to an issuer.
pub(crate) const ISSUER_TIMEOUT: Duration = Duration::from_secs(5);
/// Key sets can include certificate chains, which are not stored.
pub(crate) const ISSUER_ANSWER_BYTES_MAX: usize = 256 * 1024;
/// The client authentication methods that are stored.
const AUTH_METHODS: [&str; 3] = ["client_secret_basic", "client_secret_post", "none"];

pub(crate) async fn discover(
    egress: &Egress,
    endpoint: &IdentityEndpoint,
) -> Result<IssuerDiscovery, ProviderError> {
    let url = format!("{}/.well-known/openid-configuration", endpoint.url.trim_end_matches('/'));
    let found = parse_discovery(endpoint, &get(egress, endpoint, &url).await?)?;
    let keys = KeySet::parse(&get(egress, endpoint, &found.jwks_uri).await?)
        .map_err(|error| ProviderError::new(format!("{} {error}", found.jwks_uri)))?;
    Ok(IssuerDiscovery { jwks: keys.to_json().into(), ..found })
}

/// Parses a discovery document. The result has no keys yet.
///
/// # Errors
/// The document is not JSON, belongs to another issuer, or has no secure `jwks_uri`.
pub fn parse_discovery(endpoint: &IdentityEndpoint, body: &[u8]) -> Result<IssuerDiscovery, ProviderError> {
    let invalid = |problem: String| ProviderError::new(format!("the discovery document {problem}"));
    let document: Json = serde_json::from_slice(body).map_err(|_| invalid("is not JSON".to_owned()))?;
    if document["issuer"] != endpoint.url.as_str() {
        let named = document["issuer"].to_string();
        return Err(invalid(format!("names the issuer {named:.200}, which must equal `url` exactly")));
    }
    let link = |name: &str| -> Result<Option<SmolStr>, ProviderError> {
        let Some(text) = document[name].as_str().map(str::trim).filter(|text| !text.is_empty()) else {
            return Ok(None);
        };
        secure_url(endpoint, text).map_err(|error| invalid(format!("has an invalid {name}: {error}")))?;
        Ok(Some(text.into()))
    };
    let jwks_uri = link("jwks_uri")?.ok_or_else(|| invalid("has no jwks_uri".to_owned()))?;
    let methods = document["token_endpoint_auth_methods_supported"].as_array();
    let is_supported = |method: &&str| methods.into_iter().flatten().any(|listed| listed == method);
    // Issuers without logins put placeholders in these fields, which must not make their keys unusable.
    let optional = |name: &str| link(name).ok().flatten();
    Ok(IssuerDiscovery {
        url: endpoint.url.clone(),
        fetched_at: clock::now(),
        jwks: "".into(),
        jwks_uri,
        authorization_endpoint: optional("authorization_endpoint"),
        token_endpoint: optional("token_endpoint"),
        device_authorization_endpoint: optional("device_authorization_endpoint"),
        token_endpoint_auth_methods: AUTH_METHODS.into_iter().filter(is_supported).map(Into::into).collect(),
    })
}

async fn get(egress: &Egress, endpoint: &IdentityEndpoint, url: &str) -> Result<Vec<u8>, ProviderError> {
    let request = Box::pin(async {
        let connection =
            ProviderConnection::open(egress, endpoint, url, HeaderMap::new(), ISSUER_ANSWER_BYTES_MAX)
                .await?;
        let answer = connection.request(Method::GET, Bytes::new()).await?;
        if answer.status == 200 { Ok(answer.body) } else { Err(ProviderError::status(answer.status)) }
    });
    within(ISSUER_TIMEOUT, request)
        .await
        .map_err(|error| ProviderError::new(format!("cannot fetch {url}: {error}")))
}

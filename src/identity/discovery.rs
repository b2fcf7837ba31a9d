//! OpenID Connect Discovery 1.0: from an issuer's URL to its endpoints, keys and UserInfo.

use std::fmt::Display;
use std::time::Duration;

use bytes::Bytes;
use hyper::Method;
use hyper::header::{ACCEPT, AUTHORIZATION, HeaderMap, HeaderValue};
use rookery_egress::Egress;
use rookery_engine::clock;
use rookery_engine::domain::claims::Claims;
use rookery_engine::domain::identity::{IdentityEndpoint, IssuerDiscovery};
use rookery_engine::domain::json_value;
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

/// Fetches the endpoints and keys. Even a key set that cannot be used withdraws the `trusted` keys that it omits, so
/// its error is returned beside the result.
pub(crate) async fn discover(
    egress: &Egress,
    endpoint: &IdentityEndpoint,
    trusted: &KeySet,
) -> Result<(IssuerDiscovery, Option<ProviderError>), ProviderError> {
    let found = parse_discovery(endpoint, &get_document(egress, endpoint).await?)?;
    // Kubernetes offers its keys only with the second media type.
    let accept = HeaderValue::from_static("application/json, application/jwk-set+json");
    let body = get(egress, endpoint, &found.jwks_uri, HeaderMap::from_iter([(ACCEPT, accept)])).await?;
    let (keys, problem) = match KeySet::parse(&body) {
        Ok(keys) => (keys, None),
        Err(error) => {
            let problem = ProviderError::new(format!("{} {error}", found.jwks_uri));
            let Some(remaining) = trusted.still_listed_in(&body) else { return Err(problem) };
            (remaining, Some(problem))
        }
    };
    Ok((IssuerDiscovery { jwks: keys.to_json().into(), ..found }, problem))
}

/// The claims from the UserInfo endpoint; `None` if the issuer has no such endpoint.
pub(crate) async fn user_info(
    egress: &Egress,
    endpoint: &IdentityEndpoint,
    authorization: HeaderValue,
) -> Result<Option<Claims>, ProviderError> {
    let document = parse_document(endpoint, &get_document(egress, endpoint).await?)?;
    let Some(url) = document["userinfo_endpoint"].as_str() else { return Ok(None) };
    let body = get(egress, endpoint, url, HeaderMap::from_iter([(AUTHORIZATION, authorization)])).await?;
    let claims = json_value::parse_object(&body)
        .ok_or_else(|| ProviderError::new("the response is not a JSON object"))?;
    Ok(Some(Claims(claims)))
}

async fn get_document(egress: &Egress, endpoint: &IdentityEndpoint) -> Result<Vec<u8>, ProviderError> {
    let standard = format!("{}/.well-known/openid-configuration", endpoint.url.trim_end_matches('/'));
    get(egress, endpoint, endpoint.discovery_url.as_deref().unwrap_or(&standard), HeaderMap::new()).await
}

fn invalid(problem: impl Display) -> ProviderError {
    ProviderError::new(format!("the discovery document {problem}"))
}

fn parse_document(endpoint: &IdentityEndpoint, body: &[u8]) -> Result<Json, ProviderError> {
    let document = json_value::parse(body).map_err(|_| invalid("is not JSON"))?;
    if document["issuer"] != endpoint.url.as_str() {
        let named = document["issuer"].to_string();
        return Err(invalid(format!("names the issuer {named:.200}, which must equal `url` exactly")));
    }
    Ok(document)
}

/// Parses a discovery document. The result has no keys yet.
///
/// # Errors
/// The document is not JSON, belongs to another issuer, or has no secure `jwks_uri`.
pub fn parse_discovery(endpoint: &IdentityEndpoint, body: &[u8]) -> Result<IssuerDiscovery, ProviderError> {
    let document = parse_document(endpoint, body)?;
    let link = |name: &str| -> Result<Option<SmolStr>, ProviderError> {
        let Some(text) = document[name].as_str().map(str::trim).filter(|text| !text.is_empty()) else {
            return Ok(None);
        };
        secure_url(endpoint, text).map_err(|error| invalid(format!("has an invalid {name}: {error}")))?;
        Ok(Some(text.into()))
    };
    let jwks_uri = link("jwks_uri")?.ok_or_else(|| invalid("has no jwks_uri"))?;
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

async fn get(
    egress: &Egress,
    endpoint: &IdentityEndpoint,
    url: &str,
    headers: HeaderMap,
) -> Result<Vec<u8>, ProviderError> {
    let request = Box::pin(async {
        let connection =
            ProviderConnection::open(egress, endpoint, url, headers, ISSUER_ANSWER_BYTES_MAX).await?;
        let answer = connection.request(Method::GET, Bytes::new()).await?;
        if answer.status == 200 { Ok(answer.body) } else { Err(ProviderError::status(answer.status)) }
    });
    within(ISSUER_TIMEOUT, request)
        .await
        .map_err(|error| ProviderError::new(format!("cannot fetch {url}: {error}")))
}

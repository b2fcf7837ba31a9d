//! `http.secret_url`, for webhooks with a token in the path or query.
//!
//! The URL's origin is stored as `http.url`. Address checks, TLS settings and listings then need no secret.

use rookery_egress::error::{InvalidKey, require};
use rookery_egress::settings::secret_keys::GivenSecrets;
use rookery_egress::url::TargetUrl;
use serde_json::Value as Json;

/// The name of the secret.
pub(crate) const SECRET_URL: &str = "secret_url";
/// The origin when there is no secret to read it from, as in a preview. Such settings cannot be stored.
const UNKNOWN_ORIGIN: &str = "https://unknown.invalid";

/// Errors name the setting relative to the target.
pub(crate) fn parse(text: &str) -> Result<TargetUrl, InvalidKey> {
    let url = TargetUrl::parse_secret(text).map_err(|rule| InvalidKey::new(SECRET_URL, rule))?;
    require(matches!(url.scheme(), "https" | "http"), SECRET_URL, "must begin with https:// or http://")?;
    require(url.user.is_none(), SECRET_URL, "must not contain a username: use the header Authorization")?;
    Ok(url)
}

/// Sets `http.url` to the origin of the secret URL, if there is one. `stored` has the output's current settings.
pub(crate) fn fill_origin(keys: &mut Json, given: &GivenSecrets, stored: &Json) -> Result<(), InvalidKey> {
    let http = keys.get_mut("http").and_then(Json::as_object_mut);
    let Some((http, secret)) = http.zip(given.get(SECRET_URL)) else { return Ok(()) };
    let visible = http.get("url").and_then(Json::as_str);
    let is_origin = |text: &str| TargetUrl::parse_secret(text).is_ok_and(|url| url.origin() == text);
    require(visible.is_none_or(is_origin), "http.url", "must be omitted if `secret_url` is set")?;
    let origin = match secret {
        Some(text) => parse(text).map_err(|error| error.within("http"))?.origin(),
        None => visible.or(stored["http"]["url"].as_str()).unwrap_or(UNKNOWN_ORIGIN).to_owned(),
    };
    http.insert("url".to_owned(), origin.into());
    Ok(())
}

//! Parses and validates the settings of an authenticator.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use rookery_egress::error::{InvalidKey, require};
use rookery_egress::settings::connection::{ProxyKeys, TlsKeys, check_headers};
use rookery_egress::settings::resource::{TIME_UNITS, time};
use rookery_engine::domain::amount;
use rookery_engine::domain::device_type::DeviceType;
use rookery_engine::domain::identity::HttpAuthenticator;
use rookery_engine::domain::principal::SpaceId;
use rookery_engine::domain::timestamp::Timestamp;
use serde::Deserialize;
use serde_json::{Value as Json, json};

use super::checks::{
    AdmitPolicy, SpaceResolver, TopicsFromKeys, admission, admission_to_json, deserialize, map_to_json, text,
    topics_from_to_json,
};
use super::endpoint;

const TIMEOUT_DEFAULT_MS: u64 = 3000;
/// The timeout is capped because the client is waiting for its CONNACK.
const TIMEOUT_RANGE_MS: RangeInclusive<u64> = 100..=20_000;
const CACHE_DEFAULT_MS: u64 = 300_000;
const CACHE_RANGE_MS: RangeInclusive<u64> = 0..=86_400_000;

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "lowercase")]
enum ConnectsAs {
    Device,
    User,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct AuthenticatorKeys {
    url: String,
    /// A value that is not a string stands for a secret.
    headers: BTreeMap<String, Json>,
    tls: Option<TlsKeys>,
    proxy: Option<ProxyKeys>,
    registry: String,
    #[serde(rename = "as")]
    connects_as: Option<ConnectsAs>,
    username_prefix: String,
    admit: Option<AdmitPolicy>,
    adopt: bool,
    per_minute: Option<u32>,
    timeout: Option<String>,
    cache: Option<String>,
    status_only: bool,
    topics_from: TopicsFromKeys,
}

/// Builds the next revision of an authenticator, from settings whose secrets have been extracted.
pub(super) fn read(
    name: &str,
    keys: &Json,
    spaces: &SpaceResolver<'_>,
    now: Timestamp,
) -> Result<HttpAuthenticator, InvalidKey> {
    let keys: AuthenticatorKeys = deserialize(keys)?;
    check_headers(&keys.headers)?;
    if !keys.username_prefix.is_empty() {
        text("username_prefix", &keys.username_prefix)?;
    }
    let rule = "cannot be combined with `status_only`, which ignores the body of the response";
    require(!(keys.status_only && keys.topics_from.is_given()), "topics_from", rule)?;
    let timeout = time("timeout", keys.timeout.as_deref(), TIMEOUT_DEFAULT_MS, TIMEOUT_RANGE_MS)?;
    let cache = time("cache", keys.cache.as_deref(), CACHE_DEFAULT_MS, CACHE_RANGE_MS)?;
    let before = spaces.catalog.authenticator(name);
    let current = before.map(|it| SpaceId::Registry(it.admission.registry.clone()));
    let registry = spaces.registry(&keys.registry, current.as_ref())?;
    let device_type = match keys.connects_as {
        Some(ConnectsAs::Device) => DeviceType::Device,
        Some(ConnectsAs::User) => DeviceType::User,
        // The export of an older CLI lacks the key, and applying that file must not turn new users into devices.
        None => before.map(|it| it.admission.device_type).unwrap_or_default(),
    };
    Ok(HttpAuthenticator {
        name: name.into(),
        created_at: before.map_or(now, |it| it.created_at),
        revision: before.map_or(0, |it| it.revision) + 1,
        endpoint: endpoint::read(&keys.url, keys.tls, keys.proxy)?,
        headers: keys
            .headers
            .iter()
            .filter_map(|(name, value)| Some((name.into(), value.as_str()?.into())))
            .collect(),
        username_prefix: keys.username_prefix.into(),
        admission: admission(registry, device_type, keys.admit, keys.adopt, keys.per_minute)?,
        timeout_ms: timeout.as_millis() as u32,
        cache_ms: cache.as_millis() as u32,
        is_status_only: keys.status_only,
        topics_from: keys.topics_from.read()?,
    })
}

pub(super) fn to_json(authenticator: &HttpAuthenticator) -> Json {
    let mut keys = json!({
        "headers": map_to_json(&authenticator.headers),
        "username_prefix": authenticator.username_prefix.as_str(),
        "timeout": amount::text(authenticator.timeout_ms.into(), &TIME_UNITS),
        "cache": amount::text(authenticator.cache_ms.into(), &TIME_UNITS),
        "status_only": authenticator.is_status_only,
    });
    admission_to_json(&authenticator.admission, &mut keys);
    topics_from_to_json(&authenticator.topics_from, &mut keys);
    if authenticator.admission.device_type.is_application() {
        keys["as"] = json!(authenticator.admission.device_type.as_str());
    }
    endpoint::to_json(&authenticator.endpoint, &mut keys);
    keys
}

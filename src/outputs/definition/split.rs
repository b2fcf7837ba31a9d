//! Extracts the secrets from an output's settings, so that code that reads the settings cannot leak them.

use std::collections::BTreeMap;

use serde_json::{Value as Json, json};
use smol_str::SmolStr;
use zeroize::Zeroizing;

use crate::error::InvalidKey;

/// The keys that name a target.
pub(crate) const TARGETS: [&str; 5] = ["http", "postgres", "influx", "kafka", "mqtt"];

/// The paths of the secrets within a target's settings, apart from headers.
const SECRETS: [&str; 7] =
    ["oauth.client_secret", "proxy.password", "password", "token", "signing_key", "sasl.password", "tls.key"];

/// Headers that are treated as secrets even if they are given as plain strings.
const SECRET_HEADERS: [&str; 3] = ["authorization", "proxy-authorization", "cookie"];

/// Longest secret, in bytes: a private key fits.
const SECRET_BYTES_MAX: usize = 16 * 1024;

/// Secrets by their path within the target. `None` keeps the stored value.
pub(crate) type GivenSecrets = BTreeMap<SmolStr, Option<Zeroizing<String>>>;

/// The target's type and settings.
pub(crate) fn target_of(keys: &Json) -> Option<(&'static str, &Json)> {
    TARGETS.into_iter().find_map(|name| Some((name, keys.get(name)?)))
}

/// Identifies the destination that an output's secrets are bound to. Changing it requires supplying the secrets again;
/// otherwise an editor could redirect them to their own server.
pub(crate) fn binding(keys: &Json) -> String {
    let (name, target) = target_of(keys).unwrap_or(("", &Json::Null));
    let mut binding =
        format!("{name} {} {} {}", target["url"], target["brokers"], target["tls"] == json!(false));
    // Only if present: the binding authenticates stored secrets, so it must not change for existing outputs.
    for key in ["/oauth/token_url", "/proxy/url", "/tls/server_name"] {
        binding.extend(target.pointer(key).map(|value| format!(" {key} {value}")));
    }
    binding
}

/// Extracts the secrets, and replaces each with `{"set": true}`.
pub(crate) fn take_secrets(keys: &mut Json) -> Result<GivenSecrets, InvalidKey> {
    let mut secrets = GivenSecrets::new();
    for name in TARGETS {
        let Some(target) = keys.get_mut(name) else { continue };
        secrets.extend(take_secrets_at(target, &SECRETS).map_err(|error| error.within(name))?);
    }
    Ok(secrets)
}

/// Takes the secrets at these paths, and the secret `headers`.
pub(crate) fn take_secrets_at(keys: &mut Json, paths: &[&str]) -> Result<GivenSecrets, InvalidKey> {
    let mut secrets = GivenSecrets::new();
    let mut take = |key: &str, value: &mut Json| {
        let secret = read(std::mem::replace(value, json!({ "set": true })));
        secrets.insert(key.into(), secret.map_err(|rule| InvalidKey::new(key, rule))?);
        Ok::<_, InvalidKey>(())
    };
    for key in paths {
        if let Some(value) = key.split('.').try_fold(&mut *keys, |value, part| value.get_mut(part)) {
            take(key, value)?;
        }
    }
    for (header, value) in keys.get_mut("headers").and_then(Json::as_object_mut).into_iter().flatten() {
        if !value.is_string() || SECRET_HEADERS.contains(&header.to_ascii_lowercase().as_str()) {
            take(&format!("headers.{header}"), value)?;
        }
    }
    Ok(secrets)
}

fn read(mut value: Json) -> Result<Option<Zeroizing<String>>, String> {
    if value == json!({ "set": true }) || value == json!({ "keep": true }) {
        return Ok(None);
    }
    let inner = value.as_object_mut().filter(|it| it.len() == 1).and_then(|it| it.remove("value"));
    match inner.unwrap_or(value) {
        Json::String(text) if (1..=SECRET_BYTES_MAX).contains(&text.len()) => Ok(Some(Zeroizing::new(text))),
        Json::String(_) => Err(format!("must have 1 to {SECRET_BYTES_MAX} bytes")),
        _ => Err(r#"must be {"value": "…"} or {"keep": true}"#.to_owned()),
    }
}

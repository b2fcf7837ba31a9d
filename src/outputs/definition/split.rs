//! Extracts the secrets from an output's settings, so that code that reads the settings cannot leak them.

use rookery_egress::error::InvalidKey;
use rookery_egress::settings::secret_keys::{GivenSecrets, take_secrets_at};
use serde_json::{Value as Json, json};

use super::secret_url::SECRET_URL;

/// The keys that name a target.
pub(crate) const TARGETS: [&str; 8] =
    ["http", "postgres", "influx", "kafka", "mqtt", "child", "republish", "alarm"];

/// The paths of the secrets within a target's settings, apart from headers.
const SECRETS: [&str; 8] = [
    "oauth.client_secret",
    "proxy.password",
    "password",
    "token",
    "signing_key",
    "sasl.password",
    "tls.key",
    SECRET_URL,
];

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
    for key in ["/oauth/token_url", "/proxy/url", "/tls/server_name", "/secret_url"] {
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

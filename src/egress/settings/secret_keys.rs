//! Extracts the secrets from settings, so that code that reads the settings cannot leak them.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde_json::{Value as Json, json};
use smol_str::SmolStr;
use zeroize::Zeroizing;

use crate::error::{InvalidKey, SettingsError};
use crate::secrets::{KeyRingError, Secrets};

/// Headers that are treated as secrets even if they are given as plain strings.
const SECRET_HEADERS: [&str; 3] = ["authorization", "proxy-authorization", "cookie"];

/// Longest secret, in bytes: a private key fits.
const SECRET_BYTES_MAX: usize = 16 * 1024;

/// Secrets by their path within the target. `None` keeps the stored value.
pub type GivenSecrets = BTreeMap<SmolStr, Option<Zeroizing<String>>>;

/// Takes the secrets at these paths, and the secret `headers`.
pub fn take_secrets_at(keys: &mut Json, paths: &[&str]) -> Result<GivenSecrets, InvalidKey> {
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

/// Whether a requested value stands for the stored one.
pub(super) fn keeps_stored_value(value: &Json) -> bool {
    *value == json!({ "set": true }) || *value == json!({ "keep": true })
}

fn read(mut value: Json) -> Result<Option<Zeroizing<String>>, String> {
    if keeps_stored_value(&value) {
        return Ok(None);
    }
    let inner = value.as_object_mut().filter(|it| it.len() == 1).and_then(|it| it.remove("value"));
    match inner.unwrap_or(value) {
        Json::String(text) if (1..=SECRET_BYTES_MAX).contains(&text.len()) => Ok(Some(Zeroizing::new(text))),
        Json::String(_) => Err(format!("must have 1 to {SECRET_BYTES_MAX} bytes")),
        _ => Err(r#"must be {"value": "…"} or {"keep": true}"#.to_owned()),
    }
}

/// The secrets to store, or `None` to keep `sealed` as it is, and the keys of the secrets that change. `stored` is the
/// result of decrypting `sealed`. Reported keys begin with `prefix`.
pub fn merge_secrets(
    sealed: &BTreeMap<SmolStr, Bytes>,
    stored: Result<Secrets, KeyRingError>,
    given: GivenSecrets,
    is_same_address: bool,
    prefix: &str,
) -> Result<(Option<Secrets>, Vec<String>), SettingsError> {
    let path = |key: &str| format!("{prefix}{key}");
    for key in given.iter().filter(|(_, value)| value.is_none()).map(|(key, _)| key) {
        if !sealed.contains_key(key) {
            return Err(InvalidKey::new(path(key), "must be given: there is none to keep").into());
        } else if !is_same_address {
            return Err(InvalidKey::new(
                path(key),
                "must be given again, because the address of the target changes",
            )
            .into());
        }
    }
    let (keeps_any, keeps_all) = (given.values().any(Option::is_none), given.values().all(Option::is_none));
    // After a restore without the key, the other settings can still be changed, and the secrets sent again.
    let stored = match stored {
        Err(_) if keeps_any && keeps_all && sealed.len() == given.len() => {
            return Ok((None, Vec::new()));
        }
        Err(error) if keeps_any => return Err(error.into()),
        stored => stored.unwrap_or_default(),
    };
    let wanted = given
        .into_iter()
        .filter_map(|(key, value)| Some((key.clone(), value.or_else(|| stored.0.get(&key).cloned())?)));
    let wanted = Secrets(wanted.collect());
    let changed =
        wanted.0.keys().filter(|key| wanted.get(key) != stored.get(key)).map(|key| path(key)).collect();
    Ok((Some(wanted), changed))
}

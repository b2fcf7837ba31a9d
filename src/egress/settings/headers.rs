//! Hides the values of HTTP headers, and matches requested headers with stored ones.
//!
//! Any header can hold a credential, so a caller who may not change the resource sees no value. A hidden value looks
//! like a secret, and like a secret, it is kept when it comes back in a request.

use std::collections::BTreeSet;

use serde_json::{Map, Value as Json, json};

use super::secret_keys::keeps_stored_value;
use crate::error::InvalidKey;

/// Replaces each value in the `headers` of `keys` with the mark of a secret.
pub fn hide_values(keys: &mut Json) {
    let headers = keys.get_mut("headers").and_then(Json::as_object_mut);
    headers.into_iter().flat_map(Map::values_mut).for_each(|value| *value = json!({ "set": true }));
}

/// Gives the `headers` of `keys` the spelling that their names have in `stored`, and fills in the plain values that the
/// request keeps.
///
/// # Errors
/// If two names differ only in case.
pub fn match_stored(keys: &mut Json, stored: &Json) -> Result<(), InvalidKey> {
    let Some(headers) = keys.get_mut("headers").and_then(Json::as_object_mut) else { return Ok(()) };
    let known = stored["headers"].as_object();
    let mut seen = BTreeSet::new();
    for (name, value) in std::mem::take(headers) {
        if !seen.insert(name.to_ascii_lowercase()) {
            let key = format!("headers.{}", name.escape_default());
            return Err(InvalidKey::new(key, "is given twice: header names ignore case"));
        }
        // Older releases stored several spellings of one name, so the exact one comes first.
        let found = known.and_then(|known| {
            known.get_key_value(&name).or_else(|| known.iter().find(|(it, _)| it.eq_ignore_ascii_case(&name)))
        });
        match found {
            Some((name, plain @ Json::String(_))) if keeps_stored_value(&value) => {
                headers.insert(name.clone(), plain.clone())
            }
            Some((name, _)) => headers.insert(name.clone(), value),
            None => headers.insert(name, value),
        };
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stored() -> Json {
        json!({ "url": "u", "headers": { "X-Api-Key": "live", "X-Empty": "", "authorization": { "set": true } } })
    }

    /// A viewer could read `X-Api-Key`.
    #[test]
    fn hidden_values_come_back_unchanged() {
        let mut keys = stored();
        hide_values(&mut keys);
        assert!(keys["headers"].as_object().unwrap().values().all(|it| *it == json!({ "set": true })));
        match_stored(&mut keys, &stored()).unwrap();
        assert_eq!(keys, stored());
    }

    /// `Authorization` was stored beside `authorization`, and the old value was sent.
    #[test]
    fn names_ignore_case() {
        let mut keys =
            json!({ "headers": { "Authorization": "new", "x-api-key": { "keep": true }, "B": "b" } });
        match_stored(&mut keys, &stored()).unwrap();
        assert_eq!(keys, json!({ "headers": { "authorization": "new", "X-Api-Key": "live", "B": "b" } }));

        let mut twice = json!({ "headers": { "Authorization": "new", "authorization": { "keep": true } } });
        let error = match_stored(&mut twice, &stored()).unwrap_err();
        assert!(error.to_string().contains("is given twice"), "{error}");
    }
}

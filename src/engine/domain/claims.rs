//! The claims of a token, and how `require` matches them.

use std::borrow::Cow;

use serde_json::{Map, Value};

/// Claims whose string value is a space-separated list: `scope` (RFC 8693, section 4.2) and Entra ID's `scp`.
const SPACE_SEPARATED: [&str; 2] = ["scope", "scp"];

/// How much of a claim an error message quotes.
const DESCRIBED_CHARACTERS_MAX: usize = 200;

/// Claims that users can often edit, each with the flag that says whether the provider has verified the value.
const VERIFIED_BY: [(&str, &str); 2] =
    [("email", "email_verified"), ("phone_number", "phone_number_verified")];

/// The payload of a token.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Claims(pub Map<String, Value>);

impl Claims {
    /// Looks a claim up by its exact name, and then as a dotted path such as `realm_access.roles`. An unverified claim
    /// counts as missing.
    pub fn get(&self, name: &str) -> Option<&Value> {
        self.0.get(name).or_else(|| find_path(&self.0, name)).filter(|_| !self.is_unverified(name))
    }

    fn is_unverified(&self, name: &str) -> bool {
        VERIFIED_BY.iter().any(|(claim, flag)| {
            *claim == name && self.text(flag).is_some_and(|text| text.eq_ignore_ascii_case("false"))
        })
    }

    /// A claim's shortened value, or the reason why it has none, for error messages.
    pub fn describe(&self, name: &str) -> String {
        match self.get(name) {
            Some(value) => value.to_string().chars().take(DESCRIBED_CHARACTERS_MAX).collect(),
            None if self.0.contains_key(name) => "not verified".to_owned(),
            None => "missing".to_owned(),
        }
    }

    /// Adds the claims of a UserInfo response that the token lacks. A verification flag is only ever combined with the
    /// value that it refers to.
    pub fn complete_with(&mut self, mut user_info: Self) {
        for (claim, flag) in VERIFIED_BY {
            let (own, other) = (self.0.get(claim), user_info.0.get(claim));
            if own.is_some() && own != other {
                user_info.0.remove(flag);
            } else if own.is_none() && other.is_some() && !self.is_unverified(claim) {
                self.0.remove(flag);
            }
        }
        merge_missing(&mut self.0, user_info.0);
    }

    /// A claim that is a string, an integer or a boolean, as text.
    pub fn text(&self, name: &str) -> Option<Cow<'_, str>> {
        scalar_text(self.get(name)?)
    }

    /// Whether a claim equals `expected`, or is a list that contains it.
    pub fn matches(&self, name: &str, expected: &str) -> bool {
        let is_expected = |value: &Value| scalar_text(value).is_some_and(|text| text == expected);
        match self.get(name) {
            Some(Value::Array(items)) => items.iter().any(is_expected),
            Some(Value::String(text)) if SPACE_SEPARATED.contains(&name) => {
                expected.split(' ').all(|wanted| text.split(' ').any(|item| item == wanted))
            }
            // YAML also writes `True` and `TRUE`.
            Some(Value::Bool(flag)) => expected.eq_ignore_ascii_case(if *flag { "true" } else { "false" }),
            claim => claim.is_some_and(is_expected),
        }
    }

    /// The name of the first claim of `require` that does not match; `None` if all match.
    pub fn first_unmet<'a, T: AsRef<str> + 'a>(
        &self,
        require: impl IntoIterator<Item = (&'a T, &'a T)>,
    ) -> Option<&'a str> {
        let mut entries = require.into_iter().map(|(name, value)| (T::as_ref(name), T::as_ref(value)));
        entries.find(|(name, value)| !self.matches(name, value)).map(|(name, _)| name)
    }

    /// The claim `iss`.
    pub fn issuer(&self) -> Option<&str> {
        self.0.get("iss")?.as_str()
    }

    /// Whether `iss` equals `url`. An empty `url` matches only a token without that claim.
    pub fn is_from(&self, url: &str) -> bool {
        if url.is_empty() { !self.0.contains_key("iss") } else { self.issuer() == Some(url) }
    }

    /// Whether `audience` is one of [`Self::audiences`]. An empty one matches only a token without `aud`.
    pub fn is_for(&self, audience: &str) -> bool {
        if audience.is_empty() {
            !self.0.contains_key("aud")
        } else {
            self.audiences().any(|it| it == audience)
        }
    }

    /// The claim `aud`, which is a string or a list of strings. Amazon Cognito's access tokens have `client_id`
    /// instead.
    pub fn audiences(&self) -> impl Iterator<Item = &str> {
        let values =
            self.0.get("aud").or_else(|| self.0.get("client_id")).map_or(&[][..], |value| match value {
                Value::Array(items) => items.as_slice(),
                single => std::slice::from_ref(single),
            });
        values.iter().filter_map(Value::as_str)
    }
}

/// Follows a dotted path. A key at any level may itself contain dots, as in `kubernetes.io.namespace`.
fn find_path<'a>(object: &'a Map<String, Value>, path: &str) -> Option<&'a Value> {
    path.match_indices('.')
        .find_map(|(dot, _)| find_path(object.get(&path[..dot])?.as_object()?, &path[dot + 1..]))
        .or_else(|| object.get(path))
}

fn merge_missing(target: &mut Map<String, Value>, source: Map<String, Value>) {
    for (name, value) in source {
        match (target.entry(name).or_insert(Value::Null), value) {
            (Value::Object(inner), Value::Object(more)) => merge_missing(inner, more),
            (slot, value) if slot.is_null() => *slot = value,
            _ => {}
        }
    }
}

/// Floats have no text, because rounding would give two large subjects the same name.
fn scalar_text(value: &Value) -> Option<Cow<'_, str>> {
    match value {
        Value::String(text) => Some(text.into()),
        Value::Number(number) if !number.is_f64() => Some(number.to_string().into()),
        Value::Bool(flag) => Some(flag.to_string().into()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde_json::json;

    use super::*;

    #[test]
    fn an_unverified_address_is_missing_in_the_token_and_in_user_info() {
        // A user could get a role by typing somebody else's address into their own profile.
        let claims = |value: &Value| Claims(value.as_object().unwrap().clone());
        let address = |email: &str, flag: Value| json!({"email": email, "email_verified": flag});
        for (token, user_info, expected) in [
            (json!({"email": "a"}), json!({}), Some("a")),
            (address("a", json!(false)), json!({}), None),
            (address("a", json!("False")), address("b", json!(true)), None),
            (json!({"email": "a"}), address("b", json!(false)), Some("a")),
            (json!({"email_verified": true}), address("b", json!(false)), None),
            (json!({"email_verified": false}), json!({"email": "b"}), None),
            (json!({}), address("b", json!(true)), Some("b")),
        ] {
            let mut merged = claims(&token);
            merged.complete_with(claims(&user_info));
            assert_eq!(merged.text("email").as_deref(), expected, "{token} {user_info}");
        }
    }

    #[test]
    fn require_matches_values_lists_scopes_and_paths() {
        let payload = json!({
            "scope": "openid mqtt", "scp": "read write", "name": "a b", "email_verified": true, "level": 3,
            "realm_access": {"roles": ["operator"]}, "https://example.com/roles": ["admin"],
            "a.b": "exact", "a": {"b": "nested"}, "empty": null,
            "kubernetes.io": {"namespace": "iot", "pod": {"app.name": "ingest"}}, "kubernetes": {"io": 1},
        });
        let claims = Claims(serde_json::from_value(payload).unwrap());
        for (name, value, expected) in [
            ("scope", "mqtt", true),
            ("scope", "mqtt openid", true),
            ("scope", "mqtt admin", false),
            ("scope", "mq", false),
            ("scp", "write", true),
            ("name", "a", false),
            ("email_verified", "true", true),
            ("email_verified", "True", true),
            ("email_verified", "FALSE", false),
            ("name", "A B", false),
            ("level", "3", true),
            ("realm_access.roles", "operator", true),
            ("realm_access", "operator", false),
            ("https://example.com/roles", "admin", true),
            ("kubernetes.io.namespace", "iot", true),
            ("kubernetes.io.pod.app.name", "ingest", true),
            ("a.b", "exact", true),
            ("a.b", "nested", false),
            ("empty", "null", false),
            ("absent", "", false),
        ] {
            assert_eq!(claims.matches(name, value), expected, "{name}: {value}");
        }
        assert_eq!(claims.first_unmet(&BTreeMap::from([("level", "3"), ("scope", "x")])), Some("scope"));
        assert_eq!(claims.first_unmet(&BTreeMap::from([("level", "3")])), None);
    }
}

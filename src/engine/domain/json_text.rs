//! Splits and joins any valid JSON as text, so that numbers keep their digits.
//!
//! Use this instead of `serde_json`'s `RawValue` for the JSON of users and devices. That type rejects a text in which
//! any object begins with the key `$serde_json::private::RawValue`.

use std::collections::BTreeMap;

use serde::de::{DeserializeOwned, Error as _, IgnoredAny};
use serde_json::{Deserializer, Error, Value};

/// One value, without the whitespace around it.
///
/// # Errors
/// If the text is not JSON.
pub fn checked(text: &str) -> Result<&str, Error> {
    serde_json::from_str::<IgnoredAny>(text).map(|_| text.trim_ascii())
}

/// The keys of an object with the text of their values. If a key is repeated, its last value counts.
///
/// # Errors
/// If the text is not a JSON object.
pub fn members(text: &str) -> Result<BTreeMap<String, &str>, Error> {
    let members = parts(text, ['{', '}'], &[':', ',']).and_then(|parts| {
        let pairs = parts.as_chunks::<2>().0.iter();
        pairs.map(|&[key, value]| Some((serde_json::from_str(key).ok()?, value))).collect()
    });
    members.ok_or_else(|| error_of::<BTreeMap<String, IgnoredAny>>(text))
}

/// The text of each item of a list.
///
/// # Errors
/// If the text is not a JSON list.
pub fn items(text: &str) -> Result<Vec<&str>, Error> {
    parts(text, ['[', ']'], &[',']).ok_or_else(|| error_of::<Vec<IgnoredAny>>(text))
}

/// Writes an object whose values are JSON already.
pub fn object<T: AsRef<str>>(members: impl IntoIterator<Item = (String, T)>) -> String {
    let mut json = String::from("{");
    for (key, value) in members {
        let separator = if json.len() > 1 { "," } else { "" };
        json.extend([separator, Value::from(key).to_string().as_str(), ":", value.as_ref()]);
    }
    json + "}"
}

/// The parser's own error, which says where the text is wrong.
fn error_of<T: DeserializeOwned>(text: &str) -> Error {
    serde_json::from_str::<T>(text).err().unwrap_or_else(|| Error::custom("invalid JSON"))
}

/// The values between two brackets, if the `separators` alternate between them.
fn parts<'a>(text: &'a str, [open, close]: [char; 2], separators: &[char]) -> Option<Vec<&'a str>> {
    let mut rest = text.trim_ascii().strip_circumfix(open, close)?.trim_ascii();
    let mut parts = Vec::new();
    while !rest.is_empty() {
        if let Some(previous) = parts.len().checked_sub(1) {
            rest = rest.strip_prefix(separators[previous % separators.len()])?;
        }
        let mut values = Deserializer::from_str(rest).into_iter::<IgnoredAny>();
        values.next()?.ok()?;
        let (value, tail) = rest.split_at(values.byte_offset());
        parts.push(value.trim_ascii());
        rest = tail.trim_ascii();
    }
    parts.len().is_multiple_of(separators.len()).then_some(parts)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::domain::twin::TwinDocument;

    /// A twin with this key was rejected by REST, or came back as a string.
    #[test]
    fn the_key_that_serde_json_reserves_is_an_ordinary_key() {
        let text = r#"{"$serde_json::private::RawValue":"1","a":[{"$serde_json::private::RawValue":1e400}]}"#;
        assert_eq!(checked(text).unwrap(), text);
        assert_eq!(object(members(text).unwrap()), text);
        assert_eq!(TwinDocument::parse(text.as_bytes()).unwrap().to_string(), text);
    }

    #[test]
    fn only_the_outermost_separators_split_a_text() {
        let list = items(r#" [ 1.50 , "\\" , "\",:]" , {"a":[1,2]} , [ ] ] "#).unwrap();
        assert_eq!(list, ["1.50", r#""\\""#, r#""\",:]""#, r#"{"a":[1,2]}"#, "[ ]"]);
        assert_eq!(object(members(r#"{"b" : 1, "\u0061":"", "b":2}"#).unwrap()), r#"{"a":"","b":2}"#);
        assert!(items("[ ]").unwrap().is_empty() && members("{ }").unwrap().is_empty());
        assert!(items("{}").is_err() && members("[]").is_err() && checked("1 2").is_err());
        assert!(["[1,]", "[1 2]", "[1:2]", "[1],[2]"].iter().all(|it| items(it).is_err()));
        assert!([r#"{"a"}"#, r#"{"a":1,}"#, "{1:2}"].iter().all(|it| members(it).is_err()));
    }
}

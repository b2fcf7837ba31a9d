//! Splits and joins any valid JSON as text, so that numbers keep their digits.
//!
//! Use this instead of `serde_json`'s `RawValue` for the JSON of users and devices. That type rejects a text in which
//! any object begins with the key `$serde_json::private::RawValue`.

use std::collections::BTreeMap;

use serde::de::IgnoredAny;
use serde_json::{Error, Value};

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
    serde_json::from_str::<BTreeMap<String, IgnoredAny>>(text)?;
    let parts = parts(text);
    let pairs = parts.as_chunks::<2>().0.iter();
    pairs.map(|&[key, value]| serde_json::from_str::<String>(key).map(|key| (key, value))).collect()
}

/// The text of each item of a list.
///
/// # Errors
/// If the text is not a JSON list.
pub fn items(text: &str) -> Result<Vec<&str>, Error> {
    serde_json::from_str::<Vec<IgnoredAny>>(text).map(|_| parts(text))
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

/// What lies between the commas and colons of a valid object or list.
fn parts(text: &str) -> Vec<&str> {
    let (mut parts, mut start, mut depth) = (Vec::new(), 0, 0_usize);
    let mut bytes = text.bytes().enumerate();
    while let Some((position, byte)) = bytes.next() {
        if depth == 1 && matches!(byte, b',' | b':' | b'}' | b']') {
            parts.extend(Some(text[start..position].trim_ascii()).filter(|part| !part.is_empty()));
        }
        if depth == 0 || (depth == 1 && matches!(byte, b',' | b':')) {
            start = position + 1;
        }
        match byte {
            b'{' | b'[' => depth += 1,
            b'}' | b']' => depth -= 1,
            b'"' => {
                let mut is_escaped = false;
                bytes.find(|&(_, byte)| {
                    let is_end = byte == b'"' && !is_escaped;
                    is_escaped = byte == b'\\' && !is_escaped;
                    is_end
                });
            }
            _ => {}
        }
    }
    parts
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
    }
}

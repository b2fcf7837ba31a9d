//! Parses JSON from clients and other systems into a [`Value`].
//!
//! Use this instead of `serde_json::from_slice` for such a text. `Value`'s own parser replaces an object that begins
//! with the key `$serde_json::private::RawValue` by the JSON in that key's string, or rejects the whole text.

use std::fmt;

use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::{Error, Map, Value};

/// Any JSON value.
///
/// # Errors
/// If the text is not JSON, or is nested 128 levels deep.
pub fn parse(text: &[u8]) -> Result<Value, Error> {
    serde_json::from_slice(text).map(|Literal(value)| value)
}

/// `None` unless the text is a JSON object.
pub fn parse_object(text: &[u8]) -> Option<Map<String, Value>> {
    match parse(text) {
        Ok(Value::Object(members)) => Some(members),
        _ => None,
    }
}

/// For `#[serde(deserialize_with)]` on a field that may hold any JSON value.
///
/// # Errors
/// Those of `parser`.
pub fn optional<'de, D: Deserializer<'de>>(parser: D) -> Result<Option<Value>, D::Error> {
    Ok(Option::deserialize(parser)?.map(|Literal(value)| value))
}

/// A value in which no key has a special meaning.
struct Literal(Value);

impl<'de> Deserialize<'de> for Literal {
    fn deserialize<D: Deserializer<'de>>(parser: D) -> Result<Self, D::Error> {
        parser.deserialize_any(Builder).map(Self)
    }
}

struct Builder;

impl<'de> Visitor<'de> for Builder {
    type Value = Value;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_i64<E>(self, number: i64) -> Result<Value, E> {
        Ok(number.into())
    }

    fn visit_u64<E>(self, number: u64) -> Result<Value, E> {
        Ok(number.into())
    }

    fn visit_f64<E>(self, number: f64) -> Result<Value, E> {
        Ok(number.into())
    }

    fn visit_str<E>(self, text: &str) -> Result<Value, E> {
        Ok(text.into())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Value, A::Error> {
        let mut items = Vec::new();
        while let Some(Literal(item)) = list.next_element()? {
            items.push(item);
        }
        Ok(Value::Array(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<Value, A::Error> {
        let mut members = Map::new();
        while let Some((key, Literal(value))) = object.next_entry()? {
            members.insert(key, value);
        }
        Ok(Value::Object(members))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn ordinary_json_is_parsed_as_by_serde_json() {
        let text = br#"{"b":[null,true,-1,18446744073709551615,1.5,"\u00e9"],"a":{},"a":{"c":[]}}"#;
        assert_eq!(parse(text).unwrap(), serde_json::from_slice::<Value>(text).unwrap());
        assert!(parse_object(text).is_some() && parse_object(b"[]").is_none());
        assert!(parse(b"1 2").is_err() && parse(b"1e400").is_err());
        assert!(parse(("[".repeat(128) + &"]".repeat(128)).as_bytes()).is_err());
    }

    #[test]
    fn the_key_that_serde_json_reserves_is_an_ordinary_key() {
        let reserved = |text: &str| json!({"$serde_json::private::RawValue": text});
        for value in [reserved("[[1]]"), reserved("not JSON"), json!({"a": [reserved("true")]})] {
            assert_eq!(parse(value.to_string().as_bytes()).unwrap(), value);
        }
    }
}

//! Device twin documents: JSON objects that can be patched and compared.
//!
//! Strings and numbers keep their original text, so `30` never becomes `30.0` and large numbers lose no digits. This
//! code runs only for reads and before a change is proposed: the replicated state machine never parses JSON.

use std::collections::BTreeMap;
use std::fmt;

use serde_json::value::RawValue;

use super::address::DEVICES;
use super::id::DeviceId;
use super::kind::Kind;

/// Maximum nesting depth, which bounds stack use and the number of times that a byte is parsed.
const DEPTH_MAX: usize = 64;

/// The `config` or `state` topic of a twin. `part` may be empty.
pub fn topic(device: &DeviceId, kind: Kind, part: &str) -> String {
    let slash = if part.is_empty() { "" } else { "/" };
    format!("{DEVICES}/{device}/{kind}{slash}{part}")
}

/// Why a payload is not a twin document.
#[derive(Debug, thiserror::Error)]
pub enum TwinError {
    /// The payload is not valid JSON.
    #[error("must be JSON: {0}")]
    Syntax(#[from] serde_json::Error),
    /// The payload ends with NUL, typically because C firmware sent the string terminator.
    #[error("must be JSON, but ends with a NUL byte")]
    TrailingNul,
    /// The payload is JSON, but not an object.
    #[error("must be a JSON object")]
    NoObject,
    /// The nesting exceeds [`DEPTH_MAX`].
    #[error("must be nested at most {DEPTH_MAX} deep")]
    TooDeep,
}

/// A JSON object with sorted keys.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct TwinDocument(BTreeMap<String, TwinValue>);

#[derive(Debug, Clone, PartialEq, Eq)]
enum TwinValue {
    Object(TwinDocument),
    List(Vec<TwinValue>),
    /// The original JSON text.
    Scalar(Box<str>),
}

impl TwinDocument {
    /// Parses a payload.
    ///
    /// # Errors
    /// [`TwinError`].
    pub fn parse(bytes: &[u8]) -> Result<Self, TwinError> {
        if bytes.ends_with(b"\0") {
            return Err(TwinError::TrailingNul);
        }
        match TwinValue::read(serde_json::from_slice(bytes)?, 0)? {
            TwinValue::Object(document) => Ok(document),
            _ => Err(TwinError::NoObject),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Applies a merge patch (RFC 7396).
    pub fn merge(&mut self, patch: &Self) {
        for (key, value) in &patch.0 {
            let new = match (value, self.0.remove(key)) {
                (TwinValue::Scalar(text), _) if &**text == "null" => continue,
                (TwinValue::Object(patch), known) => {
                    let mut inner =
                        if let Some(TwinValue::Object(it)) = known { it } else { Self::default() };
                    inner.merge(patch);
                    TwinValue::Object(inner)
                }
                _ => value.clone(),
            };
            self.0.insert(key.clone(), new);
        }
    }

    /// Whether `state` has the values of this merge patch, and lacks the keys that the patch removes.
    pub fn is_applied_in(&self, state: &Self) -> bool {
        self.0.iter().all(|(key, wanted)| match (wanted, state.0.get(key)) {
            (TwinValue::Scalar(text), reported) if &**text == "null" => {
                reported.is_none_or(|it| it == wanted)
            }
            (TwinValue::Object(wanted), Some(TwinValue::Object(reported))) => wanted.is_applied_in(reported),
            (TwinValue::Object(wanted), None) => !wanted.is_empty() && wanted.is_applied_in(&Self::default()),
            (_, reported) => reported.is_some_and(|reported| wanted.means(reported)),
        })
    }

    /// Whether this merge patch removes a key that `config` has.
    pub fn removes_from(&self, config: &Self) -> bool {
        self.0.iter().any(|(key, value)| match (value, config.0.get(key)) {
            (TwinValue::Scalar(text), Some(_)) => &**text == "null",
            (TwinValue::Object(patch), Some(TwinValue::Object(inner))) => patch.removes_from(inner),
            (TwinValue::Object(_), Some(_)) => true,
            _ => false,
        })
    }

    /// Whether two merge patches give a key different values.
    pub fn contradicts(&self, other: &Self) -> bool {
        self.0.iter().any(|(key, value)| match (value, other.0.get(key)) {
            (TwinValue::Object(one), Some(TwinValue::Object(other))) => one.contradicts(other),
            (_, other) => other.is_some_and(|other| !value.means(other)),
        })
    }

    /// Removes the keys of this merge patch that a `later` patch also sets or removes.
    pub fn remove_keys_of(&mut self, later: &Self) {
        self.0.retain(|key, value| match (value, later.0.get(key)) {
            (TwinValue::Object(inner), Some(TwinValue::Object(later))) => {
                inner.remove_keys_of(later);
                !inner.is_empty()
            }
            (_, later) => later.is_none(),
        });
    }

    /// The values of this config that are missing or different in `state`.
    #[must_use]
    pub fn difference(&self, state: &Self) -> Self {
        let differing = self.0.iter().filter_map(|(key, wanted)| {
            let missing = match (wanted, state.0.get(key)) {
                (TwinValue::Object(wanted), Some(TwinValue::Object(reported))) => {
                    TwinValue::Object(Some(wanted.difference(reported)).filter(|it| !it.is_empty())?)
                }
                (_, Some(reported)) if wanted.means(reported) => return None,
                _ => wanted.clone(),
            };
            Some((key.clone(), missing))
        });
        Self(differing.collect())
    }
}

impl TwinValue {
    fn read(raw: &RawValue, depth: usize) -> Result<Self, TwinError> {
        let (text, inner) = (raw.get(), |raw| Self::read(raw, depth + 1));
        Ok(match text.as_bytes().first() {
            Some(b'{' | b'[') if depth >= DEPTH_MAX => return Err(TwinError::TooDeep),
            Some(b'{') => {
                let entries = serde_json::from_str::<BTreeMap<String, &RawValue>>(text)?.into_iter();
                let entries = entries.map(|(key, value)| Ok((key, inner(value)?)));
                Self::Object(TwinDocument(entries.collect::<Result<_, TwinError>>()?))
            }
            Some(b'[') => {
                let items = serde_json::from_str::<Vec<&RawValue>>(text)?;
                Self::List(items.into_iter().map(inner).collect::<Result<_, _>>()?)
            }
            _ => Self::Scalar(text.into()),
        })
    }

    /// Whether two values are equal, ignoring differences in notation.
    fn means(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Object(TwinDocument(one)), Self::Object(TwinDocument(other))) => {
                one.keys().eq(other.keys()) && one.values().zip(other.values()).all(|(a, b)| a.means(b))
            }
            (Self::List(one), Self::List(other)) => {
                one.len() == other.len() && one.iter().zip(other).all(|(a, b)| a.means(b))
            }
            (Self::Scalar(one), Self::Scalar(other)) => {
                let text = |raw: &str| serde_json::from_str::<String>(raw).ok();
                one == other
                    || decimal(one).is_some_and(|one| Some(one) == decimal(other))
                    || float(one).is_some_and(|one| Some(one) == float(other))
                    || text(one).is_some_and(|one| Some(one) == text(other))
            }
            _ => false,
        }
    }
}

/// The bits of the 32-bit float in which firmware would store a fraction. `None` if that float has no fractional part,
/// so that integers and timestamps are compared exactly.
fn float(text: &str) -> Option<u32> {
    text.parse::<f32>().ok().filter(|float| float.is_normal() && float.fract() != 0.0).map(f32::to_bits)
}

/// Normalizes a number to its sign (`true` if negative), significant digits and decimal exponent.
fn decimal(text: &str) -> Option<(bool, String, i64)> {
    let unsigned = text.strip_prefix('-').unwrap_or(text);
    if !unsigned.starts_with(|first: char| first.is_ascii_digit()) {
        return None;
    }
    let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let all = [whole, fraction].concat();
    let digits = all.trim_matches('0');
    if digits.is_empty() {
        return Some((false, String::new(), 0));
    }
    let zeros = all.len() - all.trim_end_matches('0').len();
    let power = exponent.parse::<i64>().ok()?.checked_add(zeros as i64 - fraction.len() as i64)?;
    Some((unsigned.len() < text.len(), digits.to_owned(), power))
}

/// JSON without spaces.
impl fmt::Display for TwinDocument {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("{")?;
        for (place, (key, value)) in self.0.iter().enumerate() {
            let (comma, key) = (if place > 0 { "," } else { "" }, serde_json::Value::from(key.as_str()));
            write!(f, "{comma}{key}:{value}")?;
        }
        f.write_str("}")
    }
}

impl fmt::Display for TwinValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Object(document) => document.fmt(f),
            Self::Scalar(text) => f.write_str(text),
            Self::List(items) => {
                f.write_str("[")?;
                for (place, item) in items.iter().enumerate() {
                    write!(f, "{}{item}", if place > 0 { "," } else { "" })?;
                }
                f.write_str("]")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn document(text: &str) -> TwinDocument {
        TwinDocument::parse(text.as_bytes()).unwrap()
    }

    #[test]
    fn patches_merge_and_numbers_keep_their_digits() {
        for (before, patch, after) in [
            (
                r#"{"a":30,"b":1.10}"#,
                r#"{"c":123456789012345678901234}"#,
                r#"{"a":30,"b":1.10,"c":123456789012345678901234}"#,
            ),
            (r#"{"a":{"b":1,"c":2}}"#, r#"{"a":{"b":null,"d":[null]}}"#, r#"{"a":{"c":2,"d":[null]}}"#),
            (r#"{"a":[1,2]}"#, r#"{"a":[ 3 ]}"#, r#"{"a":[3]}"#),
            (r#"{"a":1,"e":null}"#, r#"{"a":{"b":{"c":null}}}"#, r#"{"a":{"b":{}},"e":null}"#),
            (r#"{"a\"":1}"#, r#"{"x":null}"#, r#"{"a\"":1}"#),
        ] {
            let mut merged = document(before);
            merged.merge(&document(patch));
            assert_eq!(merged.to_string(), after);
        }
    }

    #[test]
    fn a_later_patch_replaces_nested_keys_one_by_one() {
        for (later, rest) in [
            (r#"{"a":{"b":9}}"#, r#"{"a":{"c":2},"d":3}"#),
            (r#"{"a":{"b":9,"c":2},"x":1}"#, r#"{"d":3}"#),
            (r#"{"a":null,"d":{"e":1}}"#, "{}"),
        ] {
            let mut patch = document(r#"{"a":{"b":1,"c":2},"d":3}"#);
            patch.remove_keys_of(&document(later));
            assert_eq!(patch.to_string(), rest);
        }
    }

    #[test]
    fn the_difference_goes_by_keys_whole_lists_and_values() {
        for (config, state, difference) in [
            (r#"{"a":30,"b":"é","z":0}"#, r#"{"a":3.00e1,"b":"\u00e9","c":1,"z":-0.0}"#, "{}"),
            (r#"{"a":9007199254740993}"#, r#"{"a":9007199254740992}"#, r#"{"a":9007199254740993}"#),
            (r#"{"a":{"b":1,"c":2}}"#, r#"{"a":{"b":1,"d":2}}"#, r#"{"a":{"c":2}}"#),
            (r#"{"a":[{"b":1}],"l":[1.0]}"#, r#"{"a":[{"b":1,"c":2}],"l":[1]}"#, r#"{"a":[{"b":1}]}"#),
            (
                r#"{"a":{},"b":1,"c":-1,"d":10}"#,
                r#"{"b":"1","c":1,"d":1}"#,
                r#"{"a":{},"b":1,"c":-1,"d":10}"#,
            ),
        ] {
            assert_eq!(document(config).difference(&document(state)).to_string(), difference);
        }
    }

    #[test]
    fn a_patch_is_applied_if_its_values_are_there_and_its_removed_keys_are_not() {
        let patch = document(r#"{"a":{"b":1,"c":null},"d":{"e":null}}"#);
        for (state, is_applied) in [
            (r#"{"a":{"b":1.0,"x":2}}"#, true),
            (r#"{"a":{"b":1,"c":null},"d":{}}"#, true),
            (r#"{"a":{"b":1,"c":0}}"#, false),
            (r#"{"a":{"b":2}}"#, false),
            ("{}", false),
        ] {
            assert_eq!(patch.is_applied_in(&document(state)), is_applied, "{state}");
        }
        for (other, contradicts) in
            [(r#"{"a":{"b":1,"x":2}}"#, false), (r#"{"a":{"c":1}}"#, true), (r#"{"d":1}"#, true)]
        {
            assert_eq!(patch.contradicts(&document(other)), contradicts, "{other}");
        }
    }

    /// cJSON prints the float 0.1 as 0.10000000149011612, which must not keep a twin out of sync.
    #[test]
    fn fractions_are_compared_as_32_bit_floats() {
        for (config, state, is_in_sync) in [
            ("0.1", "0.10000000149011612", true),
            ("[-21.7]", "[-2.17000008e1]", true),
            ("0.1", "0.1001", false),
            ("16777217", "16777216", false),
            ("1", "1.00000001", false),
            ("1700000000.5", "1700000001.5", false),
            ("1e-60", "2e-60", false),
            ("1e60", "2e60", false),
        ] {
            let [config, state] = [config, state].map(|value| document(&format!(r#"{{"a":{value}}}"#)));
            assert_eq!(config.difference(&state).is_empty(), is_in_sync, "{config} {state}");
        }
    }

    #[test]
    fn non_objects_and_deep_nesting_are_rejected() {
        let deep = format!("{{\"a\":{}{}}}", "[".repeat(50_000), "]".repeat(50_000));
        assert!(matches!(TwinDocument::parse(deep.as_bytes()), Err(TwinError::TooDeep)));
        assert!(matches!(TwinDocument::parse(b" [1]"), Err(TwinError::NoObject)));
        assert!(matches!(TwinDocument::parse(b"{} x"), Err(TwinError::Syntax(_))));
    }

    proptest::proptest! {
        #[test]
        fn a_document_is_in_sync_with_its_own_text(text in r#"\{"a":[\[\]{}",:a0-9eE.+-]{0,12}\}"#) {
            if let Ok(read) = TwinDocument::parse(text.as_bytes()) {
                proptest::prop_assert!(read.difference(&document(&read.to_string())).is_empty());
            }
        }
    }
}

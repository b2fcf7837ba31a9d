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
mod tests;

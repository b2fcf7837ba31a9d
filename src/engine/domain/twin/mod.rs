//! Device twin documents: JSON objects that can be patched and compared.
//!
//! Strings and numbers keep their original text, so `30` never becomes `30.0` and large numbers lose no digits. This
//! code runs only for reads and before a change is proposed: the replicated state machine never parses JSON.
//!
//! [`text`] reads and writes the JSON, and [`inverse`] undoes a patch.

mod inverse;
mod text;

use std::borrow::Cow;
use std::ops::Deref;

use smol_str::SmolStr;

use super::address::DEVICES;
use super::id::DeviceId;
use super::json_scanner::DEPTH_MAX;
use super::kind::Kind;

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

/// A JSON object, sorted by key and without duplicates. `T` holds a key or a scalar.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct TwinObject<T>(Vec<(T, TwinNode<T>)>);

#[derive(Debug, Clone, PartialEq, Eq)]
enum TwinNode<T> {
    Object(TwinObject<T>),
    List(Vec<TwinNode<T>>),
    /// The original JSON text.
    Scalar(T),
}

/// A document that owns its texts.
pub type TwinDocument = TwinObject<SmolStr>;
type TwinValue = TwinNode<SmolStr>;

/// Whether the [difference](TwinDocument::difference) of two payloads is empty. A payload without a document counts as
/// an empty one. Copies no text, because a search asks this for every device.
pub fn is_in_sync(config: &[u8], state: &[u8]) -> bool {
    // Firmware often reports a config exactly as it has received it.
    config == state
        || TwinObject::<Cow<'_, str>>::read(config)
            .ok()
            .is_none_or(|config| config.is_met_by(&TwinObject::read(state).unwrap_or_default()))
}

impl<T: Deref<Target = str>> TwinObject<T> {
    /// Each key and value, with the value that `other` has for that key.
    fn beside<'a>(
        &'a self,
        other: &'a Self,
    ) -> impl Iterator<Item = (&'a T, &'a TwinNode<T>, Option<&'a TwinNode<T>>)> {
        let mut rest = other.0.as_slice();
        self.0.iter().map(move |(key, value)| {
            while let Some(((other_key, other_value), later)) = rest.split_first() {
                let order = str::cmp(other_key, key);
                if order.is_gt() {
                    break;
                }
                rest = later;
                if order.is_eq() {
                    return (key, value, Some(other_value));
                }
            }
            (key, value, None)
        })
    }

    fn is_met_by(&self, state: &Self) -> bool {
        self.beside(state).all(|(_, wanted, reported)| match (wanted, reported) {
            (TwinNode::Object(wanted), Some(TwinNode::Object(reported))) => wanted.is_met_by(reported),
            _ => reported.is_some_and(|reported| wanted.means(reported)),
        })
    }
}

impl<T: Deref<Target = str>> TwinNode<T> {
    /// Whether two values are equal, ignoring differences in notation.
    fn means(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Object(TwinObject(one)), Self::Object(TwinObject(other))) => {
                one.len() == other.len()
                    && one.iter().zip(other).all(|(a, b)| *a.0 == *b.0 && a.1.means(&b.1))
            }
            (Self::List(one), Self::List(other)) => {
                one.len() == other.len() && one.iter().zip(other).all(|(a, b)| a.means(b))
            }
            (Self::Scalar(one), Self::Scalar(other)) => is_same_scalar(one, other),
            _ => false,
        }
    }
}

impl TwinDocument {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn position(&self, key: &str) -> Option<usize> {
        self.0.binary_search_by(|(known, _)| known.as_str().cmp(key)).ok()
    }

    fn get(&self, key: &str) -> Option<&TwinValue> {
        self.position(key).map(|position| &self.0[position].1)
    }

    /// Applies a merge patch (RFC 7396).
    pub fn merge(&mut self, patch: &Self) {
        let (mut added, mut removes_key) = (Vec::new(), false);
        for (key, value) in &patch.0 {
            match self.position(key) {
                known if value.is_null() => removes_key |= known.is_some(),
                Some(position) => self.0[position].1.merge(value),
                None => {
                    let mut new = TwinValue::Object(Self::default());
                    new.merge(value);
                    added.push((key.clone(), new));
                }
            }
        }
        if removes_key {
            self.0.retain(|(key, _)| !patch.get(key).is_some_and(TwinValue::is_null));
        }
        if !added.is_empty() {
            self.0.append(&mut added);
            self.0.sort_by(|one, other| one.0.cmp(&other.0));
        }
    }

    /// Whether `state` has the values of this merge patch, and lacks the keys that the patch removes.
    pub fn is_applied_in(&self, state: &Self) -> bool {
        self.beside(state).all(|(_, wanted, reported)| match (wanted, reported) {
            _ if wanted.is_null() => reported.is_none_or(TwinValue::is_null),
            (TwinValue::Object(wanted), Some(TwinValue::Object(reported))) => wanted.is_applied_in(reported),
            (TwinValue::Object(wanted), None) => !wanted.is_empty() && wanted.is_applied_in(&Self::default()),
            _ => reported.is_some_and(|reported| wanted.means(reported)),
        })
    }

    /// Whether this merge patch removes a key that `config` has.
    pub fn removes_from(&self, config: &Self) -> bool {
        self.beside(config).any(|(_, value, known)| match (value, known) {
            (_, None) => false,
            (TwinValue::Object(patch), Some(TwinValue::Object(inner))) => patch.removes_from(inner),
            (TwinValue::Object(_), Some(_)) => true,
            (_, Some(_)) => value.is_null(),
        })
    }

    /// Whether two merge patches give a key different values.
    pub fn contradicts(&self, other: &Self) -> bool {
        self.beside(other).any(|(_, value, other)| match (value, other) {
            (TwinValue::Object(one), Some(TwinValue::Object(other))) => one.contradicts(other),
            _ => other.is_some_and(|other| !value.means(other)),
        })
    }

    /// Removes the keys of this merge patch that a `later` patch also sets or removes.
    pub fn remove_keys_of(&mut self, later: &Self) {
        self.0.retain_mut(|(key, value)| match (value, later.get(key)) {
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
        let differing = self.beside(state).filter_map(|(key, wanted, reported)| {
            let missing = match (wanted, reported) {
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
    fn is_null(&self) -> bool {
        matches!(self, Self::Scalar(text) if text.as_str() == "null")
    }

    /// Applies the value that a merge patch has for this key, which is not null.
    fn merge(&mut self, patch: &Self) {
        match (&mut *self, patch) {
            (Self::Object(document), Self::Object(patch)) => document.merge(patch),
            (_, Self::Object(patch)) => {
                let mut document = TwinDocument::default();
                document.merge(patch);
                *self = Self::Object(document);
            }
            _ => *self = patch.clone(),
        }
    }
}

fn is_same_scalar(one: &str, other: &str) -> bool {
    let text = |raw: &str| serde_json::from_str::<String>(raw).ok();
    one == other
        || decimal(one).is_some_and(|one| Some(one) == decimal(other))
        || float(one).is_some_and(|one| Some(one) == float(other))
        || text(one).is_some_and(|one| Some(one) == text(other))
}

/// The bits of the 32-bit float in which firmware would store a fraction. `None` if that float has no fractional part,
/// so that integers and timestamps are compared exactly.
fn float(text: &str) -> Option<u32> {
    text.parse::<f32>().ok().filter(|float| float.is_normal() && float.fract() != 0.0).map(f32::to_bits)
}

/// Normalizes a number to its sign (`true` if negative), significant digits and decimal exponent.
fn decimal(text: &str) -> Option<(bool, String, i64)> {
    let unsigned = text.trim_prefix('-');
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

#[cfg(test)]
mod reference_tests;
#[cfg(test)]
mod tests;

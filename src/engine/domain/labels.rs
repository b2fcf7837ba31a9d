//! Resource labels. The Yandex IoT Core API has its own validation, which allows fewer characters in values.

use std::collections::BTreeMap;
use std::fmt;

use smol_str::SmolStr;

use super::id::is_value_character;
use crate::domain::plain_text::prefix;

/// Maximum number of pairs on one resource.
pub const LABELS_MAX: usize = 64;

/// Longest key and longest value, in characters.
pub const LABEL_CHARACTERS_MAX: usize = 63;

/// A checked set of labels, ordered by key. An update replaces the whole set.
#[derive(Clone, PartialEq, Eq, Hash, Default)]
pub struct Labels(
    /// Alternating keys and values, each followed by [`END`]. A map would take 640 bytes for each device.
    Box<str>,
);

/// Terminates a packed key or value. Neither may contain this character.
const END: char = '\0';

/// Why a set of labels is rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LabelError {
    /// More than [`LABELS_MAX`] pairs.
    #[error("must have at most {LABELS_MAX} entries (got {entries})")]
    TooMany { entries: usize },
    /// A key is not `[a-z][-_0-9a-z]{0,62}`.
    #[error("key {key:?} must match [a-z][-_0-9a-z]* and have 1 to {LABEL_CHARACTERS_MAX} characters")]
    BadKey {
        /// The key, shortened to the limit.
        key: String,
    },
    /// A value is not `[A-Za-z0-9._:@-]{0,63}`.
    #[error(
        "value {value:?} of key {key:?} must match [A-Za-z0-9._:@-]* and have at most {LABEL_CHARACTERS_MAX} characters"
    )]
    BadValue {
        /// The key of the pair.
        key: String,
        /// The value, shortened to the limit.
        value: String,
    },
}

impl Labels {
    /// Validates a set of labels. If a key is repeated, the last value wins.
    ///
    /// # Errors
    /// [`LabelError`] naming the pair and the rule.
    pub fn parse<K: AsRef<str>, V: AsRef<str>>(
        pairs: impl IntoIterator<Item = (K, V)>,
    ) -> Result<Self, LabelError> {
        let mut labels = BTreeMap::new();
        let mut entries = 0;
        for (key, value) in pairs {
            let (key, value) = (key.as_ref(), value.as_ref());
            entries += 1;
            if !key.starts_with(|c: char| c.is_ascii_lowercase()) || !is_key_text(key) {
                return Err(LabelError::BadKey { key: prefix(key, LABEL_CHARACTERS_MAX).to_owned() });
            }
            if value.len() > LABEL_CHARACTERS_MAX || !value.chars().all(is_value_character) {
                return Err(LabelError::BadValue {
                    key: key.to_owned(),
                    value: prefix(value, LABEL_CHARACTERS_MAX).to_owned(),
                });
            }
            if labels.len() < LABELS_MAX {
                labels.insert(SmolStr::new(key), SmolStr::new(value));
            }
        }
        if entries > LABELS_MAX {
            return Err(LabelError::TooMany { entries });
        }
        Ok(Self::of_map(labels))
    }

    /// Returns a copy with `edits` applied; `None` removes a label. New values must have passed [`Self::parse`].
    ///
    /// # Errors
    /// [`LabelError::TooMany`].
    pub fn edited(&self, edits: &BTreeMap<SmolStr, Option<SmolStr>>) -> Result<Self, LabelError> {
        let mut labels: BTreeMap<SmolStr, SmolStr> =
            self.iter().map(|(key, value)| (key.into(), value.into())).collect();
        for (key, value) in edits {
            match value {
                Some(value) => labels.insert(key.clone(), value.clone()),
                None => labels.remove(key),
            };
        }
        match labels.len() {
            entries if entries > LABELS_MAX => Err(LabelError::TooMany { entries }),
            _ => Ok(Self::of_map(labels)),
        }
    }

    /// Wraps already validated labels, such as labels read from storage.
    pub fn from_checked(pairs: impl IntoIterator<Item = (SmolStr, SmolStr)>) -> Self {
        Self::of_map(pairs.into_iter().collect())
    }

    /// Like [`Self::from_checked`], but faster. `None` unless the pairs are as [`Self::iter`] yields them.
    pub fn from_sorted(pairs: &[(&str, &str)]) -> Option<Self> {
        let parts = || pairs.iter().flat_map(|(key, value)| [*key, *value]);
        if !pairs.is_sorted_by(|a, b| a.0 < b.0) || parts().any(|part| part.contains(END)) {
            return None;
        }
        let mut packed = String::with_capacity(parts().map(|part| part.len() + 1).sum());
        for part in parts() {
            packed.push_str(part);
            packed.push(END);
        }
        Some(Self(packed.into()))
    }

    fn of_map(labels: BTreeMap<SmolStr, SmolStr>) -> Self {
        let mut packed = String::new();
        // Validation rejects such pairs, but no missed check may let a value add labels, which grant permissions.
        let pairs = labels.into_iter().filter(|(key, value)| !key.contains(END) && !value.contains(END));
        for part in pairs.flat_map(<[SmolStr; 2]>::from) {
            packed.push_str(&part);
            packed.push(END);
        }
        Self(packed.as_str().into())
    }

    /// The pairs in order of their keys.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        // For parts this short, a plain loop is faster than `split_terminator`.
        let mut rest = &*self.0;
        let mut next_part = move || {
            let (part, after) = rest.split_at(rest.bytes().position(|byte| char::from(byte) == END)?);
            rest = &after[1..];
            Some(part)
        };
        std::iter::from_fn(move || next_part().zip(next_part()))
    }

    /// The labels whose values differ from those in `base`; `None` unless both sets have the same keys.
    pub fn changed_values(&self, base: &Self) -> Option<Self> {
        if !self.iter().map(|(key, _)| key).eq(base.iter().map(|(key, _)| key)) {
            return None;
        }
        let changed = self.iter().zip(base.iter()).filter(|(new, old)| new != old);
        Self::from_sorted(&changed.map(|(new, _)| new).collect::<Vec<_>>())
    }

    /// Applies the result of [`Self::changed_values`] to its base.
    #[must_use]
    pub fn with_values(&self, changed: &Self) -> Self {
        let mut changed = changed.iter().peekable();
        let pairs: Vec<_> =
            self.iter().map(|old| changed.next_if(|new| new.0 == old.0).unwrap_or(old)).collect();
        Self::from_sorted(&pairs).expect("the keys and their order are unchanged")
    }

    /// The size of the packed keys and values.
    pub fn packed_bytes(&self) -> usize {
        self.0.len()
    }

    /// The value of a key.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.iter().find(|(known, _)| *known == key).map(|(_, value)| value)
    }

    pub fn len(&self) -> usize {
        self.iter().count()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl fmt::Debug for Labels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

fn is_key_text(text: &str) -> bool {
    text.len() <= LABEL_CHARACTERS_MAX
        && text.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-' || b == b'_')
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn packing_keeps_empty_values_and_adds_no_labels() {
        let pairs = [("a", ""), ("b", "x\0role\0admin"), ("c", "a"), ("d", "")];
        let labels = Labels::from_checked(pairs.map(|(key, value)| (key.into(), value.into())));
        assert!(labels.iter().eq([("a", ""), ("c", "a"), ("d", "")]));
        assert_eq!((labels.len(), labels.get("d"), labels.get("role")), (3, Some(""), None));
    }

    #[test]
    fn empty_values_pass_and_bad_pairs_name_the_rule() {
        let labels = Labels::parse([("empty-label", ""), ("b_1", "x-1")]).expect("valid");
        assert_eq!(labels.iter().collect::<Vec<_>>(), [("b_1", "x-1"), ("empty-label", "")]);
        for key in ["", "1a", "A", "_a", &"a".repeat(64)] {
            assert_matches!(Labels::parse([(key, "v")]), Err(LabelError::BadKey { .. }), "{key}");
        }
        for value in ["a/b", "a b", "+", &"a".repeat(64)] {
            assert_matches!(Labels::parse([("k", value)]), Err(LabelError::BadValue { .. }), "{value}");
        }
    }

    #[test]
    fn sixty_four_pairs_at_most() {
        let pairs = |n: usize| (0..n).map(|i| (format!("k{i}"), "v")).collect::<Vec<_>>();
        assert!(Labels::parse(pairs(64)).is_ok());
        assert_eq!(Labels::parse(pairs(65)), Err(LabelError::TooMany { entries: 65 }));
        let full = Labels::parse(pairs(64)).unwrap();
        let edit = |pairs: &[(&str, Option<&str>)]| {
            full.edited(&pairs.iter().map(|(key, value)| ((*key).into(), value.map(Into::into))).collect())
        };
        assert_eq!(edit(&[("more", Some("v"))]), Err(LabelError::TooMany { entries: 65 }));
        assert_eq!(edit(&[("more", Some("v")), ("k0", None)]).unwrap().len(), 64);
    }
}

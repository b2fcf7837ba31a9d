//! The differences between an entity and a fleet file, in human-readable form.

use std::collections::BTreeMap;
use std::fmt;

use smol_str::SmolStr;

use crate::domain::credential::Fingerprint;
use crate::domain::id::PasswordId;

/// The number of fingerprint digits to display, which is enough to distinguish one entity's certificates.
const FINGERPRINT_DIGITS: usize = 8;

/// The result of applying a fleet file to one entity.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PutResult {
    pub id: SmolStr,
    pub change: PutChange,
    /// The changed fields. For a new entity, its settings other than the name and description.
    pub differences: Vec<Difference>,
}

impl PutResult {
    /// The number of removed credentials.
    pub fn removals(&self) -> usize {
        let is_removal = |found: &&Difference| {
            matches!(
                found,
                Difference::Certificate { is_added: false, .. }
                    | Difference::Password { is_added: false, .. }
            )
        };
        self.differences.iter().filter(is_removal).count()
    }

    /// The IDs of the added passwords.
    pub fn new_passwords(&self) -> impl Iterator<Item = &PasswordId> {
        self.differences.iter().filter_map(|found| match found {
            Difference::Password { id, is_added: true } => Some(id),
            _ => None,
        })
    }
}

/// The effect of a [`crate::domain::catalog::Put`] on its entity.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum PutChange {
    Unchanged,
    Created,
    Updated,
}

/// One change to an entity.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Difference {
    /// A field with a single value.
    Value { field: &'static str, before: SmolStr, after: SmolStr },
    /// An entry of a map.
    Entry {
        /// The kind of entry: `label`, `alias`, `rule` or `authority`.
        word: &'static str,
        key: SmolStr,
        /// `None` if the entry was added.
        before: Option<SmolStr>,
        /// `None` if the entry was removed.
        after: Option<SmolStr>,
    },
    Certificate {
        fingerprint: Fingerprint,
        /// False if the certificate was removed.
        is_added: bool,
    },
    Password {
        id: PasswordId,
        /// False if the password was removed.
        is_added: bool,
    },
}

impl Difference {
    /// Records a value that differs.
    pub(super) fn of_value(
        found: &mut Vec<Difference>,
        field: &'static str,
        before: impl AsRef<str>,
        after: impl AsRef<str>,
    ) {
        let (before, after) = (SmolStr::new(before), SmolStr::new(after));
        if before != after {
            found.push(Difference::Value { field, before, after });
        }
    }

    /// Records the entries that differ.
    pub(super) fn of_entries<'a>(
        found: &mut Vec<Difference>,
        word: &'static str,
        before: impl Iterator<Item = (&'a str, &'a str)>,
        after: impl Iterator<Item = (&'a str, &'a str)>,
    ) {
        let mut entries: BTreeMap<&str, (Option<&str>, Option<&str>)> = BTreeMap::new();
        before.for_each(|(key, value)| entries.entry(key).or_default().0 = Some(value));
        after.for_each(|(key, value)| entries.entry(key).or_default().1 = Some(value));
        for (key, (before, after)) in entries.into_iter().filter(|(_, (before, after))| before != after) {
            let (before, after) = (before.map(SmolStr::new), after.map(SmolStr::new));
            found.push(Difference::Entry { word, key: key.into(), before, after });
        }
    }
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let or_nothing = |text: &SmolStr| if text.is_empty() { "nothing".into() } else { text.clone() };
        let removed = |is_added: &bool| if *is_added { "" } else { " removed" };
        match self {
            Self::Value { field, before, after } => {
                write!(f, "{field}: {} -> {}", or_nothing(before), or_nothing(after))
            }
            Self::Entry { word, key, before: Some(_), after: None } => write!(f, "{word} {key} removed"),
            Self::Entry { word, key, before: Some(before), after: Some(after) } => {
                write!(f, "{word} {key}: {} -> {}", or_nothing(before), or_nothing(after))
            }
            // Show the value only for labels. An alias target is long, and usually contains an ID that is not known
            // yet.
            Self::Entry { word: "label", key, after: Some(after), .. } if !after.is_empty() => {
                write!(f, "label {key}: {after}")
            }
            Self::Entry { word, key, .. } => write!(f, "{word} {key}"),
            Self::Certificate { fingerprint, is_added } => {
                let digits = &fingerprint.to_string()[..FINGERPRINT_DIGITS];
                write!(f, "certificate {digits}{}", removed(is_added))
            }
            Self::Password { id, is_added } => write!(f, "password {id}{}", removed(is_added)),
        }
    }
}

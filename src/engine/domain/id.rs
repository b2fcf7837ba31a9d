//! Identifiers of resources.
//!
//! Registries, devices and brokers share one ID namespace (U-D2), because the MQTT username is just an ID.

use std::borrow::Borrow;
use std::fmt;

use smol_str::SmolStr;

/// Maximum length of an ID in a request, in characters. The Yandex IoT Core API specifies this for every `*_id` field.
pub const ID_CHARACTERS_MAX: usize = 50;

/// Length of generated IDs, as in Yandex IoT Core.
pub const GENERATED_ID_CHARACTERS: usize = 20;

/// Prefix of the identifiers that this server generates (U-D1).
pub const GENERATED_ID_PREFIX: &str = "are";

/// The alphabet of generated IDs: lower-case base32hex, as in Yandex IoT Core.
const ALPHABET: &[u8; 32] = b"0123456789abcdefghijklmnopqrstuv";

/// Why a string is not a valid ID.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum IdError {
    /// The text is empty.
    #[error("must not be empty")]
    Empty,
    /// The text is longer than [`ID_CHARACTERS_MAX`].
    #[error("must have at most {ID_CHARACTERS_MAX} characters (got {characters})")]
    TooLong { characters: usize },
    /// The text has a character outside of the alphabet, or does not begin with a letter or digit.
    #[error("must match [A-Za-z0-9][A-Za-z0-9._:@-]* (got {character:?})")]
    BadCharacter { character: char },
}

/// Generates an ID from 17 random bytes (U-D1).
pub fn generate(random: &[u8; GENERATED_ID_CHARACTERS - GENERATED_ID_PREFIX.len()]) -> SmolStr {
    let mut text = String::with_capacity(GENERATED_ID_CHARACTERS);
    text.push_str(GENERATED_ID_PREFIX);
    text.extend(random.iter().map(|byte| char::from(ALPHABET[usize::from(byte & 31)])));
    SmolStr::new(text)
}

/// Whether an ID has the form that [`generate`] produces.
pub fn is_generated(id: &str) -> bool {
    let random = id.strip_prefix(GENERATED_ID_PREFIX).filter(|_| id.len() == GENERATED_ID_CHARACTERS);
    random.is_some_and(|random| random.bytes().all(|byte| ALPHABET.contains(&byte)))
}

/// Whether a character is allowed in IDs, names and label values. No allowed character is special in MQTT topics, so
/// such a value never spans topic levels or acts as a wildcard.
pub fn is_value_character(character: char) -> bool {
    character.is_ascii_alphanumeric() || matches!(character, '.' | '_' | ':' | '@' | '-')
}

/// Validates an ID. Generated IDs match `[a-z0-9]+` (U-D1), but a fleet file may use existing device names as IDs, such
/// as `zigbee2mqtt` or `AA:BB:CC`.
pub fn check(text: &str) -> Result<(), IdError> {
    if text.is_empty() {
        return Err(IdError::Empty);
    }
    let characters = text.chars().count();
    if characters > ID_CHARACTERS_MAX {
        return Err(IdError::TooLong { characters });
    }
    let first = text.chars().next().filter(|first| !first.is_ascii_alphanumeric());
    match first.or_else(|| text.chars().find(|character| !is_value_character(*character))) {
        Some(character) => Err(IdError::BadCharacter { character }),
        None => Ok(()),
    }
}

macro_rules! identifier {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
        pub struct $name(SmolStr);

        impl $name {
            /// Wraps a string without validation. Use this only for stored or newly generated IDs.
            pub fn new(text: impl AsRef<str>) -> Self {
                Self(SmolStr::new(text))
            }

            /// Validates and wraps user input.
            ///
            /// # Errors
            /// [`IdError`], as [`check`].
            pub fn parse(text: &str) -> Result<Self, IdError> {
                check(text).map(|()| Self::new(text))
            }

            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }

        impl Borrow<str> for $name {
            fn borrow(&self) -> &str {
                &self.0
            }
        }
    };
}

identifier! {
    /// Identifies a registry.
    RegistryId
}
identifier! {
    /// Identifies a device.
    DeviceId
}
identifier! {
    /// Identifies a broker namespace: a topic space with only custom topics.
    BrokerId
}
identifier! {
    /// Identifies a password of a registry, device or broker.
    PasswordId
}
identifier! {
    /// Identifies an operation: the record of one change made through the API.
    OperationId
}
identifier! {
    /// Identifies a data stream export of a registry.
    ExportId
}
identifier! {
    /// Identifies an API token; also the subject that `created_by` of an operation names.
    TokenId
}
identifier! {
    /// Identifies a folder: an opaque owner label of registries and brokers.
    FolderId
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generated_ids_have_the_documented_form() {
        let id = generate(&std::array::from_fn(|i| u8::try_from(i * 15).expect("below 256")));
        assert_eq!(id.len(), GENERATED_ID_CHARACTERS);
        assert!(id.starts_with("are"));
        assert_eq!(check(&id), Ok(()));
    }

    #[test]
    fn foreign_prefixes_are_accepted_and_other_alphabets_are_not() {
        for id in ["b91ki3851hab9m0l68je", "zigbee2mqtt", "AA:BB:CC", "1.2_3@x-y"] {
            assert!(DeviceId::parse(id).is_ok(), "{id}");
        }
        for (id, character) in [("-a", '-'), ("..", '.'), ("a+", '+'), ("$a", '$'), ("a b", ' '), ("é", 'é')]
        {
            assert_eq!(DeviceId::parse(id), Err(IdError::BadCharacter { character }));
        }
        assert_eq!(DeviceId::parse(""), Err(IdError::Empty));
        assert_eq!(DeviceId::parse("a/b"), Err(IdError::BadCharacter { character: '/' }));
        assert_eq!(DeviceId::parse(&"a".repeat(51)), Err(IdError::TooLong { characters: 51 }));
    }
}

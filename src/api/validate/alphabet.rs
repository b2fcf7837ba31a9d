//! The characters allowed in names and label values.
//!
//! The Yandex IoT Core API allows fewer characters than fleet files do, and its clients may rely on that validation.
//! Its patterns therefore apply unless the caller opts out, or the resource already uses extended characters. Such a
//! resource could not exist in Yandex IoT Core.

use prost_reflect::FieldDescriptor;
use rookery_engine::domain::id::is_value_character;
use rookery_engine::domain::labels::Labels;
use tonic::codegen::http::HeaderMap;

use super::{FieldRules, FieldViolation};

/// Metadata key with which a caller asks for [`Alphabet::Extended`], `true` or `false`.
const EXTENDED_NAMES: &str = "extended-names";

/// What [`is_value_character`] allows, for error messages.
const EXTENDED_PATTERN: &str = "[A-Za-z0-9._:@-]*";

/// The Yandex API fields for which fleet files allow more characters.
const FIELDS: [&str; 4] = ["name", "device_name", "registry_name", "labels"];

/// Which characters a request may use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Alphabet {
    /// The characters that the Yandex API's patterns allow.
    Published,
    /// The characters that fleet files allow.
    Extended,
}

impl Alphabet {
    /// The alphabet that the caller selects with the `extended-names` header.
    ///
    /// # Errors
    /// A violation of the header.
    pub fn of_call(headers: &HeaderMap) -> Result<Self, FieldViolation> {
        match headers.get(EXTENDED_NAMES).map(|value| value.as_bytes()) {
            None | Some(b"false") => Ok(Self::Published),
            Some(b"true") => Ok(Self::Extended),
            Some(_) => Err(FieldViolation::new(EXTENDED_NAMES, "must be true or false")),
        }
    }

    /// The smallest alphabet that allows this name and these labels.
    pub fn of_resource(name: &str, labels: &Labels) -> Self {
        let is_plain =
            |text: &str| text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte));
        let is_lower = |text: &str| !text.bytes().any(|byte| byte.is_ascii_uppercase());
        let is_published =
            is_plain(name) && labels.iter().all(|(_, value)| is_plain(value) && is_lower(value));
        if is_published { Self::Published } else { Self::Extended }
    }

    /// Whether the alphabet determines the valid values of a field.
    pub fn applies_to(field: &FieldDescriptor) -> bool {
        FIELDS.contains(&field.name()) && field.full_name().starts_with("yandex.cloud.iot.")
    }

    /// The pattern of a field, if the text does not match it.
    pub(super) fn unmatched_pattern<'a>(self, rules: &'a FieldRules, text: &str) -> Option<&'a str> {
        let pattern = rules.pattern.as_ref()?;
        // Key rules share the map's descriptor and name, but have no `map_key` of their own.
        let is_key = rules.descriptor.is_map() && rules.map_key.is_none();
        let is_extended = self == Self::Extended && !is_key && Self::applies_to(&rules.descriptor);
        match is_extended {
            true => (!text.chars().all(is_value_character)).then_some(EXTENDED_PATTERN),
            false => (!pattern.matches(text)).then_some(&pattern.source),
        }
    }
}

//! The characters of names and of values of labels.
//!
//! The published API allows fewer than a fleet file, and its clients may rely on being refused. So its patterns hold
//! unless the caller asks for more, or the resource already has what they forbid: the original knew no such resource.

use rookery_engine::domain::id::is_value_character;
use rookery_engine::domain::labels::Labels;
use tonic::codegen::http::HeaderMap;

use super::{FieldRules, FieldViolation};

/// Metadata key with which a caller asks for [`Alphabet::Extended`], `true` or `false`.
const EXTENDED_NAMES: &str = "extended-names";

/// What [`is_value_character`] allows, for error messages.
const EXTENDED_PATTERN: &str = "[A-Za-z0-9._:@-]*";

/// The fields of the published API to which a fleet file gives more characters.
const FIELDS: [&str; 4] = ["name", "device_name", "registry_name", "labels"];

/// Which characters a request may use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Alphabet {
    /// Those of the annotated patterns.
    Published,
    /// Those of a fleet file.
    Extended,
}

impl Alphabet {
    /// The one that a caller asks for.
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

    /// The one that a resource with this name and these labels needs.
    pub fn of_resource(name: &str, labels: &Labels) -> Self {
        let is_plain =
            |text: &str| text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte));
        let is_lower = |text: &str| !text.bytes().any(|byte| byte.is_ascii_uppercase());
        let is_published =
            is_plain(name) && labels.iter().all(|(_, value)| is_plain(value) && is_lower(value));
        if is_published { Self::Published } else { Self::Extended }
    }

    /// The pattern of a field, if the text does not match it.
    pub(super) fn unmatched_pattern<'a>(self, rules: &'a FieldRules, text: &str) -> Option<&'a str> {
        let pattern = rules.pattern.as_ref()?;
        // The rules of a map's keys have the name of the map, and no keys of their own.
        let is_key = rules.descriptor.is_map() && rules.map_key.is_none();
        let is_extended = self == Self::Extended
            && !is_key
            && FIELDS.contains(&rules.name.as_str())
            && rules.descriptor.full_name().starts_with("yandex.cloud.iot.");
        match is_extended {
            true => (!text.chars().all(is_value_character)).then_some(EXTENDED_PATTERN),
            false => (!pattern.matches(text)).then_some(&pattern.source),
        }
    }
}

//! Checks the name, size and durations of a resource, and lists the settings that a request changes.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::time::Duration;

use rookery_engine::domain::amount;
use rookery_engine::domain::name::NAME_CHARACTERS_MAX;
use serde_json::Value as Json;

use crate::error::{InvalidKey, require};

/// Maximum size of the settings, including secrets. They are held on every node, and must fit in one log entry.
const KEYS_BYTES_MAX: usize = 256 * 1024;

/// Units of times, in milliseconds.
pub const TIME_UNITS: [(&str, u64); 6] =
    [("ms", 1), ("s", 1000), ("m", 60_000), ("min", 60_000), ("h", 3_600_000), ("d", 86_400_000)];

/// Names are restricted because they appear in REST paths, where a colon starts a custom verb.
pub fn check_name(name: &str) -> Result<(), InvalidKey> {
    let is_fit = name.len() <= NAME_CHARACTERS_MAX
        && name.starts_with(|it: char| it.is_ascii_alphanumeric())
        && name.chars().all(|it| it.is_ascii_alphanumeric() || "._-".contains(it));
    let rule =
        format!("must match [A-Za-z0-9][A-Za-z0-9._-]* and have at most {NAME_CHARACTERS_MAX} characters");
    if is_fit { Ok(()) } else { Err(InvalidKey::new("name", rule)) }
}

pub fn check_size(resource: &str, keys: &Json) -> Result<(), InvalidKey> {
    require(
        keys.to_string().len() <= KEYS_BYTES_MAX,
        resource,
        format_args!("must have at most {KEYS_BYTES_MAX} bytes"),
    )
}

/// Checks that a value is in a range. The error shows the numbers in `units`.
pub fn within(
    key: &str,
    value: u64,
    range: &RangeInclusive<u64>,
    units: &[(&str, u64)],
) -> Result<u64, InvalidKey> {
    let [least, most, got] = [*range.start(), *range.end(), value].map(|number| amount::text(number, units));
    range
        .contains(&value)
        .then_some(value)
        .ok_or_else(|| InvalidKey::new(key, format!("must be {least} to {most} (got {got})")))
}

/// Parses a duration with a unit.
pub fn time(
    key: &str,
    given: Option<&str>,
    default_ms: u64,
    range_ms: RangeInclusive<u64>,
) -> Result<Duration, InvalidKey> {
    // A bare number could be meant as seconds or as milliseconds.
    let read = |text: &str| {
        amount::parse(text, &TIME_UNITS, 1).filter(|ms| *ms == 0 || text.parse::<u64>().is_err())
    };
    let ms = given.map_or(Some(default_ms), read);
    let ms = ms.ok_or_else(|| {
        InvalidKey::new(key, "must be a whole number with a unit, such as 20ms, 30s, 5m or 7d")
    })?;
    within(key, ms, &range_ms, &TIME_UNITS).map(Duration::from_millis)
}

/// The paths of the settings that differ, including keys inside maps.
pub fn differences(before: &Json, after: &Json) -> impl Iterator<Item = String> {
    let differing = |before: &Json, after: &Json| {
        let keys: BTreeSet<&String> =
            [before, after].into_iter().filter_map(Json::as_object).flat_map(|it| it.keys()).collect();
        keys.into_iter().filter(|key| before.get(key) != after.get(key)).cloned().collect::<Vec<_>>()
    };
    differing(before, after).into_iter().flat_map(move |key| {
        match before[&key].is_object() && after[&key].is_object() {
            true => differing(&before[&key], &after[&key])
                .into_iter()
                .map(|inner| format!("{key}.{inner}"))
                .collect(),
            false => vec![key],
        }
    })
}

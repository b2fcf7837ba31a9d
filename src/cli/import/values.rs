//! Validates and normalizes imported timestamps and log levels. Invalid values are dropped and reported.

use prost_types::Timestamp;

use super::fleet::ImportedFleet;
use super::report::{ImportReport, codes};

/// The levels in the order of their numbers in the API.
const LOG_LEVELS: [&str; 7] = ["", "trace", "debug", "info", "warn", "error", "fatal"];

/// The Unix times that the server can store: years 1970 to 2554.
const SECONDS: std::ops::Range<i64> = 0..18_446_744_073;

/// Converts the timestamps and log levels of all resources.
pub fn convert(fleet: &mut ImportedFleet, report: &mut ImportReport) {
    let mut unknown = Vec::new();
    let mut convert = |owner: &str, key: &str, text: &mut String, form: fn(&str) -> Option<String>| {
        if !text.is_empty() {
            let converted = form(text);
            unknown.extend(converted.is_none().then(|| codes([owner, key, text.as_str()])));
            *text = converted.unwrap_or_default();
        }
    };
    for device in fleet.registries.iter_mut().flat_map(|registry| &mut registry.devices) {
        let owner = if device.id.is_empty() { &device.name } else { &device.id };
        convert(owner, "created_at", &mut device.created_at, time);
    }
    for space in fleet.registries.iter_mut().map(|registry| &mut registry.space).chain(&mut fleet.brokers) {
        convert(&space.id, "created_at", &mut space.created_at, time);
        convert(&space.id, "min_level", &mut space.log_level, log_level);
    }
    report.missing(
        "Invalid values",
        "These values were skipped. Write times as `2026-03-24T09:55:21Z`. Object, key and value:",
        unknown,
    );
}

/// Whether `rookery apply` accepts the text as a timestamp.
pub fn is_time(text: &str) -> bool {
    text.parse::<Timestamp>().is_ok_and(|time| SECONDS.contains(&time.seconds))
}

fn time(text: &str) -> Option<String> {
    is_time(text).then(|| text.to_owned())
}

fn log_level(text: &str) -> Option<String> {
    let name = if text == "level_unspecified" { "" } else { text };
    let by_number = text.parse().ok().and_then(|number: usize| LOG_LEVELS.get(number).copied());
    by_number.or(LOG_LEVELS.into_iter().find(|level| *level == name)).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_and_levels_are_converted_or_refused() {
        for (text, expected) in [
            ("2019-09-16T10:41:06.489Z", Some("2019-09-16T10:41:06.489Z")),
            ("24.03.2026", None),
            ("0001-01-01T00:00:00Z", None),
            ("03/04/2026", None),
        ] {
            assert_eq!(time(text).as_deref(), expected, "{text}");
        }
        for (text, expected) in
            [("warn", Some("warn")), ("4", Some("warn")), ("level_unspecified", Some("")), ("x", None)]
        {
            assert_eq!(log_level(text).as_deref(), expected, "{text}");
        }
    }
}

//! The keys `session_expiry`, `device_queue` and `backend_queue` of a registry or broker, and `silent_after`.

use std::fmt::Display;

use rookery_engine::domain::silent_after::SilentAfter;
use rookery_engine::domain::support_commands::SupportCommands;
use rookery_proto::rookery::fleet::v1 as pb;

use crate::session_settings::{GivenSessionSettings, LIMIT_KEYS, seconds, set_limit};
use crate::tree::location::{FileErrors, Path};
use crate::tree::node::Fields;

/// Parses the session settings. Absent and invalid ones are left unset.
pub(super) fn settings(space: &mut Fields, path: &Path<'_>, errors: &mut FileErrors) -> GivenSessionSettings {
    GivenSessionSettings {
        expiry_s: value(space, "session_expiry", path, errors, seconds),
        device_queue: limits(space, "device_queue", path, errors),
        backend_queue: limits(space, "backend_queue", path, errors),
    }
}

/// Parses `silent_after`, and returns its canonical text.
pub(super) fn silent_after(
    registry: &mut Fields,
    path: &Path<'_>,
    errors: &mut FileErrors,
) -> Option<String> {
    value(registry, "silent_after", path, errors, str::parse::<SilentAfter>)
        .map(|setting| setting.to_string())
}

/// Parses the list `support_commands`.
pub(super) fn support_commands(
    registry: &mut Fields,
    path: &Path<'_>,
    errors: &mut FileErrors,
) -> Option<pb::SubtopicFilters> {
    let (node, path) = (registry.take("support_commands")?, Path::Key(path, "support_commands"));
    let location = node.location;
    let nodes = node.into_list(&path, errors);
    let filters: Vec<_> = nodes.into_iter().filter_map(|node| node.into_text(&path, errors)).collect();
    SupportCommands::new(&filters).map_err(|error| errors.add(location, &path, error)).ok()?;
    Some(pb::SubtopicFilters { filters })
}

/// Parses `sessions_per_device`.
pub(super) fn per_device(registry: &mut Fields, path: &Path<'_>, errors: &mut FileErrors) -> Option<u32> {
    let count =
        |text: &str| text.parse::<u32>().map_err(|_| "must be a number of sessions, or 0 for the quota");
    value(registry, "sessions_per_device", path, errors, count)
}

fn limits(
    space: &mut Fields,
    key: &str,
    path: &Path<'_>,
    errors: &mut FileErrors,
) -> Option<pb::QueueLimits> {
    let path = Path::Key(path, key);
    let mut fields = space.take(key)?.into_fields(&LIMIT_KEYS, &path, errors);
    let mut limits = pb::QueueLimits::default();
    for key in LIMIT_KEYS {
        value(&mut fields, key, &path, errors, |text| set_limit(&mut limits, key, text));
    }
    Some(limits)
}

/// Parses a key's value with `read`. Returns `None` if the key is absent, or after reporting an error.
pub(super) fn value<T, E: Display>(
    fields: &mut Fields,
    key: &str,
    path: &Path<'_>,
    errors: &mut FileErrors,
    read: impl FnOnce(&str) -> Result<T, E>,
) -> Option<T> {
    let (node, path) = (fields.take(key)?, Path::Key(path, key));
    let location = node.location;
    let text = node.into_text(&path, errors)?;
    read(&text).map_err(|error| errors.add_value(location, &path, error, &text)).ok()
}

//! Converts the fields that several resources share: labels, log options, topic aliases and update patches.

use std::collections::HashMap;

use rookery_engine::domain::catalog::{AttributesPatch, Edits, EntriesPatch, TopicAliases};
use rookery_engine::domain::labels::Labels;
use rookery_engine::domain::log_options::{LogDestination, LogLevel, LogOptions, LogOptionsEdit};
use rookery_proto::yandex::cloud::iot::{broker, devices};
use smol_str::SmolStr;

use crate::api::update_mask::UpdateMask;
use crate::api::validate::FieldViolation;

/// Converts the labels in a request.
///
/// # Errors
/// If `labels` is invalid.
pub fn labels(pairs: &HashMap<String, String>) -> Result<Labels, FieldViolation> {
    Labels::parse(pairs).map_err(|error| FieldViolation::new("labels", error))
}

/// Converts labels for a response.
pub fn labels_to_pb(labels: &Labels) -> HashMap<String, String> {
    labels.iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
}

/// Converts the topic aliases in a request; the catalog checks them.
pub fn topic_aliases(aliases: HashMap<String, String>) -> TopicAliases {
    aliases.into_iter().map(|(alias, target)| (SmolStr::new(alias), SmolStr::new(target))).collect()
}

/// Converts topic aliases for a response.
pub fn topic_aliases_to_pb(aliases: &TopicAliases) -> HashMap<String, String> {
    aliases.iter().map(|(alias, target)| (alias.to_string(), target.to_string())).collect()
}

/// Builds the patch for the name, description and labels in an update request.
///
/// # Errors
/// If `labels` is invalid.
pub fn attributes_patch(
    mask: &UpdateMask,
    name: &str,
    description: &str,
    pairs: &HashMap<String, String>,
) -> Result<AttributesPatch, FieldViolation> {
    let edits = edits(mask, "labels", pairs);
    let set = edits.iter().filter_map(|(key, value)| Some((key, value.as_ref()?)));
    Labels::parse(set).map_err(|error| FieldViolation::new("labels", error))?;
    Ok(AttributesPatch {
        name: mask.covers("name").then(|| SmolStr::new(name)),
        description: mask.covers("description").then(|| SmolStr::new(description)),
        labels: mask.covers("labels").then(|| labels(pairs)).transpose()?,
        entries: EntriesPatch { labels: edits, ..EntriesPatch::default() },
        ..AttributesPatch::default()
    })
}

/// Returns the edits for the map keys in the mask. Keys in `pairs` are set, and the others are removed.
pub fn edits(mask: &UpdateMask, field: &str, pairs: &HashMap<String, String>) -> Edits {
    mask.entries(field).map(|key| (key.into(), pairs.get(key).map(SmolStr::new))).collect()
}

/// Returns the edit for the log options in the mask; `None` if the mask has none. Either `log_group_id` or `folder_id`
/// selects the whole destination.
///
/// # Errors
/// If `update_mask` is invalid.
pub fn log_options_edit(
    mask: &UpdateMask,
    given: Option<&LogOptions>,
) -> Result<Option<LogOptionsEdit>, FieldViolation> {
    let mut edit = LogOptionsEdit::default();
    for field in mask.entries("log_options") {
        match field {
            "disabled" => edit.disabled = true,
            "log_group_id" | "folder_id" => edit.destination = true,
            "min_level" => edit.min_level = true,
            _ => {
                let rule = format!(
                    "must list only disabled, log_group_id, folder_id, min_level of log_options (got {field:?})"
                );
                return Err(FieldViolation::new("update_mask", rule));
            }
        }
    }
    let is_empty = edit == LogOptionsEdit::default();
    edit.values = given.cloned().unwrap_or_default();
    Ok((!is_empty).then_some(edit))
}

/// Converts the log options in a registry request.
///
/// # Errors
/// A violation of a field of `log_options`.
pub fn log_options_of_registry(options: devices::v1::LogOptions) -> Result<LogOptions, FieldViolation> {
    use devices::v1::log_options::Destination;
    let destination = options.destination.map(|destination| match destination {
        Destination::LogGroupId(id) => LogDestination::LogGroup(SmolStr::new(id)),
        Destination::FolderId(id) => LogDestination::Folder(SmolStr::new(id)),
    });
    log_options(options.disabled, destination, options.min_level)
}

/// Converts the log options in a broker request.
///
/// # Errors
/// A violation of a field of `log_options`.
pub fn log_options_of_broker(options: broker::v1::LogOptions) -> Result<LogOptions, FieldViolation> {
    use broker::v1::log_options::Destination;
    let destination = options.destination.map(|destination| match destination {
        Destination::LogGroupId(id) => LogDestination::LogGroup(SmolStr::new(id)),
        Destination::FolderId(id) => LogDestination::Folder(SmolStr::new(id)),
    });
    log_options(options.disabled, destination, options.min_level)
}

fn log_options(
    disabled: bool,
    destination: Option<LogDestination>,
    min_level: i32,
) -> Result<LogOptions, FieldViolation> {
    let min_level =
        LogLevel::try_from(min_level).map_err(|error| FieldViolation::new("log_options", error))?;
    let options = LogOptions { disabled, destination, min_level };
    options.check().map_err(|error| FieldViolation::new("log_options", error))?;
    Ok(options)
}

/// Converts log options for a registry response.
pub fn log_options_to_registry(options: &LogOptions) -> devices::v1::LogOptions {
    use devices::v1::log_options::Destination;
    devices::v1::LogOptions {
        disabled: options.disabled,
        min_level: options.min_level.number(),
        destination: options.destination.as_ref().map(|destination| match destination {
            LogDestination::LogGroup(id) => Destination::LogGroupId(id.to_string()),
            LogDestination::Folder(id) => Destination::FolderId(id.to_string()),
        }),
    }
}

/// Converts log options for a broker response.
pub fn log_options_to_broker(options: &LogOptions) -> broker::v1::LogOptions {
    use broker::v1::log_options::Destination;
    broker::v1::LogOptions {
        disabled: options.disabled,
        min_level: options.min_level.number(),
        destination: options.destination.as_ref().map(|destination| match destination {
            LogDestination::LogGroup(id) => Destination::LogGroupId(id.to_string()),
            LogDestination::Folder(id) => Destination::FolderId(id.to_string()),
        }),
    }
}

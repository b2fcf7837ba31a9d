//! Converts the settings of registries and brokers.

use rookery_engine::domain::catalog::{QueueLimitsPatch, SpaceSettingsPatch};
use rookery_engine::domain::queue::policy::{LimitSetting, QueueSettings};
use rookery_engine::domain::recent_messages::KeptMessages;
use rookery_engine::domain::refused_publish::RefusedPublish;
use rookery_engine::domain::silent_after::SilentAfter;
use rookery_engine::domain::support_commands::SupportCommands;
use rookery_proto::rookery::fleet::v1 as pb;

use crate::api::validate::FieldViolation;
use rookery_engine::domain::device_command::LIFETIME_MAX_S;

/// Parses the `refused_publish` setting; `None` if it is unspecified.
///
/// # Errors
/// If `refused_publish` is invalid.
pub fn refused_publish(value: i32) -> Result<Option<RefusedPublish>, FieldViolation> {
    match pb::RefusedPublish::try_from(value) {
        Ok(pb::RefusedPublish::Unspecified) => Ok(None),
        Ok(pb::RefusedPublish::Disconnect) => Ok(Some(RefusedPublish::Disconnect)),
        Ok(pb::RefusedPublish::Drop) => Ok(Some(RefusedPublish::Drop)),
        Err(_) => {
            Err(FieldViolation::new("refused_publish", format!("must be DISCONNECT or DROP (got {value})")))
        }
    }
}

/// Converts the `refused_publish` setting for a response.
pub fn refused_publish_to_pb(refused_publish: RefusedPublish) -> i32 {
    match refused_publish {
        RefusedPublish::Disconnect => pb::RefusedPublish::Disconnect.into(),
        RefusedPublish::Drop => pb::RefusedPublish::Drop.into(),
    }
}

/// Validates and converts the persistent session settings in a request.
///
/// # Errors
/// A violation of a limit's field.
pub fn sessions_patch(
    expiry_s: Option<u32>,
    device_queue: Option<pb::QueueLimits>,
    backend_queue: Option<pb::QueueLimits>,
) -> Result<SpaceSettingsPatch, FieldViolation> {
    Ok(SpaceSettingsPatch {
        expiry_s,
        device_queue: limits_patch("device_queue", device_queue.unwrap_or_default())?,
        backend_queue: limits_patch("backend_queue", backend_queue.unwrap_or_default())?,
        ..SpaceSettingsPatch::default()
    })
}

/// Validates the mailbox's command lifetime.
///
/// # Errors
/// If `mailbox_s` is invalid.
pub fn mailbox(seconds: Option<u32>) -> Result<Option<u32>, FieldViolation> {
    match seconds {
        Some(seconds) if seconds > LIFETIME_MAX_S => Err(FieldViolation::new(
            "mailbox_s",
            format!("must be at most {LIFETIME_MAX_S}, 30 days (got {seconds})"),
        )),
        _ => Ok(seconds),
    }
}

/// Parses the `silent_after` setting; `None` if it is absent.
///
/// # Errors
/// If `silent_after` is invalid.
pub fn silent_after(text: Option<&str>) -> Result<Option<SilentAfter>, FieldViolation> {
    text.map(str::parse::<SilentAfter>)
        .transpose()
        .map_err(|error| FieldViolation::new("silent_after", error))
}

/// Validates the `support_commands` setting; `None` if it is absent.
///
/// # Errors
/// If a filter is invalid.
pub fn support_commands(
    list: Option<&pb::SubtopicFilters>,
) -> Result<Option<SupportCommands>, FieldViolation> {
    let commands = list.map(|list| SupportCommands::new(&list.filters));
    commands.transpose().map_err(|error| FieldViolation::new("support_commands", error))
}

/// Parses the setting `recent_messages`.
///
/// # Errors
/// If the text is not one of its values.
pub fn recent_messages(text: Option<&str>) -> Result<Option<KeptMessages>, FieldViolation> {
    text.map(str::parse::<KeptMessages>)
        .transpose()
        .map_err(|error| FieldViolation::new("recent_messages", error))
}

fn limits_patch(field: &str, limits: pb::QueueLimits) -> Result<QueueLimitsPatch, FieldViolation> {
    let zero = |limit| Err(FieldViolation::new(format!("{field}.{limit}"), "must be at least 1 (got 0)"));
    match limits {
        pb::QueueLimits { bytes: Some(0), .. } => zero("bytes"),
        pb::QueueLimits { age_s: Some(0), .. } => zero("age_s"),
        pb::QueueLimits { messages, bytes, age_s, auto_messages, auto_bytes, auto_age } => {
            Ok(QueueLimitsPatch {
                messages_max: limit_setting(
                    messages.map(|count| (count > 0).then_some(count)),
                    auto_messages,
                ),
                bytes_max: limit_setting(bytes, auto_bytes),
                age_max_s: limit_setting(age_s, auto_age),
            })
        }
    }
}

/// The value wins, so that a caller can add it to the settings that it has read.
fn limit_setting<T>(value: Option<T>, is_auto: Option<bool>) -> Option<LimitSetting<T>> {
    value.map(LimitSetting::Exact).or((is_auto == Some(true)).then_some(LimitSetting::Auto))
}

/// Converts queue limits for a response.
pub fn limits_to_pb(limits: QueueSettings) -> pb::QueueLimits {
    let messages = limits.messages_max.exact().map(|max| max.unwrap_or(0));
    let (bytes, age_s) = (limits.bytes_max.exact(), limits.age_max_s.exact());
    pb::QueueLimits {
        messages,
        bytes,
        age_s,
        auto_messages: Some(messages.is_none()),
        auto_bytes: Some(bytes.is_none()),
        auto_age: Some(age_s.is_none()),
    }
}

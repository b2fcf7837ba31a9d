//! Formats registry and broker settings in fleet file syntax.

use rookery_engine::domain::amount::{self, BYTE_UNITS, UNLIMITED, time_text};
use rookery_proto::rookery::fleet::v1 as pb;

use super::value::{Spelling, Value};
use crate::session_settings::{GivenSessionSettings, LIMIT_KEYS};

/// The session settings that are set, as output fields.
pub fn session_fields(
    settings: GivenSessionSettings,
    spelling: Spelling,
) -> impl Iterator<Item = (String, Value)> {
    let names = match spelling {
        Spelling::Snake => ["session_expiry", "device_queue", "backend_queue"],
        Spelling::Camel => ["sessionExpiry", "deviceQueue", "backendQueue"],
    };
    let expiry = settings.expiry_s.map(|seconds| match seconds {
        0 => Value::Number(0.into()),
        _ => Value::Text(time_text(seconds)),
    });
    given(names, [expiry, settings.device_queue.map(limits_value), settings.backend_queue.map(limits_value)])
}

/// The key `mailbox`, unless it is off.
pub fn mailbox_field(mailbox_s: Option<u32>) -> Option<(String, Value)> {
    let seconds = mailbox_s.filter(|seconds| *seconds > 0)?;
    Some(("mailbox".to_owned(), Value::Text(time_text(seconds))))
}

/// The key `reject_expired_certificates`, unless it is off.
pub fn reject_expired_field(is_on: Option<bool>, spelling: Spelling) -> Option<(String, Value)> {
    let name = match spelling {
        Spelling::Snake => "reject_expired_certificates",
        Spelling::Camel => "rejectExpiredCertificates",
    };
    is_on?.then(|| (name.to_owned(), Value::Bool(true)))
}

/// The keys `private_monitoring` and `strict_topics`, each unless it is off.
pub fn topic_fields(
    private_monitoring: Option<bool>,
    strict_topics: Option<bool>,
    spelling: Spelling,
) -> impl Iterator<Item = (String, Value)> {
    let names = match spelling {
        Spelling::Snake => ["private_monitoring", "strict_topics"],
        Spelling::Camel => ["privateMonitoring", "strictTopics"],
    };
    let fields = names.into_iter().zip([private_monitoring, strict_topics]);
    fields.filter(|(_, is_on)| *is_on == Some(true)).map(|(name, _)| (name.to_owned(), Value::Bool(true)))
}

fn limits_value(limits: pb::QueueLimits) -> Value {
    let messages = limits.messages.map(|count| match count {
        0 => Value::Text(UNLIMITED.to_owned()),
        _ => Value::Number(count.into()),
    });
    let bytes = limits.bytes.map(|bytes| Value::Text(amount::text(bytes, &BYTE_UNITS)));
    let age = limits.age_s.map(|seconds| Value::Text(time_text(seconds)));
    Value::Object(given(LIMIT_KEYS, [messages, bytes, age]).collect())
}

fn given(names: [&'static str; 3], values: [Option<Value>; 3]) -> impl Iterator<Item = (String, Value)> {
    names.into_iter().zip(values).filter_map(|(name, value)| Some((name.to_owned(), value?)))
}

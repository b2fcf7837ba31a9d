//! Formats registry and broker settings in fleet file syntax.

use rookery_engine::domain::amount::{self, BYTE_UNITS, UNLIMITED, time_text};
use rookery_proto::rookery::fleet::v1 as pb;

use super::value::{Spelling, Value};
use crate::registry_settings::{RegistrySettings, ShownValue};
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

/// The registry settings, as output fields.
pub fn registry_fields(settings: &RegistrySettings, spelling: Spelling) -> Vec<(String, Value)> {
    let fields = settings.shown().into_iter().map(|(setting, value)| {
        let name = match spelling {
            Spelling::Snake => setting.key().to_owned(),
            Spelling::Camel => camel_case(setting.key()),
        };
        match value {
            ShownValue::Flag(is_on) => (name, Value::Bool(is_on)),
            ShownValue::Text(text) => (name, Value::Text(text)),
            ShownValue::List(texts) => (name, Value::List(texts.into_iter().map(Value::Text).collect())),
            ShownValue::Number(count) => (name, Value::Number(count.into())),
        }
    });
    fields.collect()
}

fn camel_case(key: &str) -> String {
    let mut words = key.split('_');
    let mut name = words.next().unwrap_or_default().to_owned();
    for mut letters in words.map(str::chars) {
        name.extend(letters.next().map(|first| first.to_ascii_uppercase()));
        name.extend(letters);
    }
    name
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_given_registry_settings_are_printed_in_both_spellings() {
        let settings = RegistrySettings {
            mailbox_s: Some(3600),
            reject_expired_certificates: Some(true),
            private_monitoring: Some(false),
            ..RegistrySettings::default()
        };
        let names = |spelling| -> Vec<String> {
            registry_fields(&settings, spelling).into_iter().map(|(name, _)| name).collect()
        };
        assert_eq!(names(Spelling::Snake), ["mailbox", "reject_expired_certificates", "private_monitoring"]);
        assert_eq!(names(Spelling::Camel), ["mailbox", "rejectExpiredCertificates", "privateMonitoring"]);
    }
}

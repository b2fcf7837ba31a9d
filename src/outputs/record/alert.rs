//! The record of `format: alertmanager`: one alert of Alertmanager's API v2.
//!
//! Alertmanager identifies an alert by its labels, so an event and a resend must give the same ones.

use std::collections::BTreeMap;

use rookery_engine::domain::json_text;
use rookery_engine::domain::queue::QueuedMessage;
use rookery_engine::domain::timestamp::Timestamp;
use serde::Deserialize;
use serde_json::json;

/// With an end in the past, an alarm that clears in the batch that raises it would never notify anybody.
const END_DELAY_S: u64 = 60;

/// An alarm, as the fields of its lifecycle event describe it.
#[derive(Debug, Default, Deserialize)]
pub(crate) struct AlertmanagerAlert {
    pub alarm: String,
    pub severity: String,
    pub device_id: String,
    pub device_name: String,
    pub raised_time: String,
    /// The events of release 0.11.0 have no key and no labels.
    #[serde(default)]
    pub key: String,
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
}

impl AlertmanagerAlert {
    /// The record of a lifecycle event; `None` for any other message.
    pub fn of_event(registry: &str, message: &QueuedMessage) -> Option<Vec<u8>> {
        let text = str::from_utf8(&message.payload).ok()?;
        let (alert, members) = (serde_json::from_str::<Self>(text).ok()?, json_text::members(text).ok()?);
        let cleared_at = (*members.get("state")? == r#""cleared""#).then_some(message.at);
        Some(alert.into_json(registry, members.get("fields").copied().unwrap_or("{}"), cleared_at))
    }

    /// Without an end, Alertmanager resolves the alert once it has not been resent for its `resolve_timeout`.
    pub fn into_json(self, registry: &str, fields: &str, cleared_at: Option<Timestamp>) -> Vec<u8> {
        let Self { alarm, severity, device_id, device_name, raised_time, key, mut labels } = self;
        let name = if device_name.is_empty() { device_id.clone() } else { device_name };
        let own = [
            ("alertname", alarm),
            ("severity", severity),
            ("registry_id", registry.to_owned()),
            ("device_id", device_id),
            ("key", key),
        ];
        labels.extend(own.map(|(name, value)| (name.to_owned(), value)));
        labels.retain(|_, value| !value.is_empty());
        let mut alert =
            json!({ "labels": labels, "annotations": annotations(name, fields), "startsAt": raised_time });
        if let Some(at) = cleared_at {
            // Alertmanager rejects an end before the start, which a clock that has stepped back would give.
            let at = at.max(Timestamp::parse_rfc3339(&raised_time).unwrap_or_default());
            alert["endsAt"] = at.plus_seconds(END_DELAY_S).rfc3339().into();
        }
        alert.to_string().into_bytes()
    }
}

/// Annotations are strings. Older Alertmanagers reject the whole alert unless their names are valid label names.
fn annotations(device_name: String, fields: &str) -> BTreeMap<String, String> {
    let mut annotations = BTreeMap::from([("device_name".to_owned(), device_name)]);
    for (field, value) in json_text::members(fields).unwrap_or_default() {
        if value == "null" {
            continue;
        }
        let mut name = field.replace(|it: char| !it.is_ascii_alphanumeric(), "_");
        while name.starts_with(|it: char| it.is_ascii_digit()) || annotations.contains_key(&name) {
            name.insert(0, '_');
        }
        annotations.insert(name, serde_json::from_str(value).unwrap_or_else(|_| value.to_owned()));
    }
    annotations
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use rookery_engine::mqtt::qos::QoS;
    use serde_json::Value as Json;

    use super::*;

    fn record(at: &str, rest: &str) -> Option<Json> {
        let event = format!(
            r#"{{"alarm":"hot","severity":"info","device_id":"d1","raised_time":"2027-01-01T10:00:00Z",{rest}}}"#
        );
        let at = Timestamp::parse_rfc3339(at).unwrap();
        let message = QueuedMessage::new(at, Bytes::new(), QoS::AtLeastOnce, Bytes::new(), event.into());
        AlertmanagerAlert::of_event("r", &message).map(|it| serde_json::from_slice(&it).unwrap())
    }

    #[test]
    fn any_field_becomes_a_valid_annotation() {
        let fields = r#"{"1st":[1],"a b":"x","a-b":89490200001234567891,"device_name":true,"none":null}"#;
        let rest = format!(
            r#""state":"raised","device_name":"","key":"7","labels":{{"a":"b","e":""}},"fields":{fields}"#
        );
        let expected = json!({
            "labels": {
                "alertname": "hot", "severity": "info", "registry_id": "r", "device_id": "d1", "key": "7", "a": "b",
            },
            "annotations": {
                "device_name": "d1", "_1st": "[1]", "a_b": "x", "_a_b": "89490200001234567891", "_device_name": "true",
            },
            "startsAt": "2027-01-01T10:00:00Z",
        });
        assert_eq!(record("2027-01-01T10:00:00Z", &rest), Some(expected));
        assert_eq!(record("2027-01-01T10:00:00Z", r#""state":"raised""#), None);
    }

    #[test]
    fn a_cleared_alarm_ends_a_minute_later_and_never_before_its_start() {
        for (at, end) in [("11:00", "11:01"), ("09:00", "10:01")] {
            let alert =
                record(&format!("2027-01-01T{at}:00Z"), r#""state":"cleared","device_name":"p""#).unwrap();
            assert_eq!(alert["endsAt"], format!("2027-01-01T{end}:00Z"));
            assert_eq!(alert["labels"].as_object().unwrap().len(), 4);
        }
    }
}

//! The settings of an output, deserialized but not yet validated.

use std::collections::BTreeMap;

use rookery_engine::domain::json_value;
use serde::Deserialize;
use serde_json::Value as Json;

use super::child::ChildKeys;
use super::target::{
    AlarmKeys, HttpKeys, InfluxKeys, KafkaKeys, MqttKeys, PostgresKeys, RepublishKeys, TargetKeys,
};

/// All settings of an output. Mirrors `rookery.outputs.v1.Output`.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Keys {
    pub topics: Vec<String>,
    pub stream: Option<String>,
    #[serde(deserialize_with = "json_value::optional")]
    pub decode: Option<Json>,
    pub when: Option<String>,
    pub each: Option<String>,
    pub fields: BTreeMap<String, String>,
    pub format: Option<RecordFormat>,
    pub batch: BatchKeys,
    pub parallel: Option<u32>,
    pub timeout: Option<String>,
    pub retry: Option<RetryKeys>,
    pub queue: QueueKeys,
    pub http: Option<HttpKeys>,
    pub postgres: Option<PostgresKeys>,
    pub influx: Option<InfluxKeys>,
    pub kafka: Option<KafkaKeys>,
    pub mqtt: Option<MqttKeys>,
    pub child: Option<ChildKeys>,
    pub republish: Option<RepublishKeys>,
    pub alarm: Option<AlarmKeys>,
}

impl Keys {
    /// Removes and returns the configured targets.
    pub fn take_targets(&mut self) -> impl Iterator<Item = TargetKeys> + use<> {
        let given = [
            self.http.take().map(TargetKeys::Http),
            self.postgres.take().map(TargetKeys::Postgres),
            self.influx.take().map(TargetKeys::Influx),
            self.kafka.take().map(TargetKeys::Kafka),
            self.mqtt.take().map(TargetKeys::Mqtt),
            self.child.take().map(TargetKeys::Child),
            self.republish.take().map(TargetKeys::Republish),
            self.alarm.take().map(TargetKeys::Alarm),
        ];
        given.into_iter().flatten()
    }
}

/// The record format of an output without `fields`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum RecordFormat {
    /// The message and all its metadata.
    Json,
    /// The payload alone.
    Raw,
    /// An alarm as an alert of Prometheus Alertmanager.
    Alertmanager,
    /// An entry of `{"messages": […]}`, as Yandex IoT Core triggers send it.
    Trigger,
    /// The record format of Yandex IoT Core's data stream exports.
    Record,
}

/// A number of bytes, or a text with a unit.
#[derive(Debug, Deserialize)]
pub(crate) struct Size(pub Json);

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct BatchKeys {
    pub messages: Option<u32>,
    pub bytes: Option<Size>,
    pub wait: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct RetryKeys {
    pub attempts: Option<u32>,
    pub wait: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct QueueKeys {
    pub bytes: Option<Size>,
    pub age: Option<String>,
}

//! From a message to the records that a target gets.

use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use rookery_engine::clock;
use rookery_engine::domain::catalog::{Catalog, Device};
use rookery_engine::domain::principal::{Principal, SpaceId};
use rookery_engine::domain::queue::QueuedMessage;
use rookery_engine::mqtt::properties::{Properties, Property};
use serde::Serialize;
use serde_json::value::RawValue;
use serde_json::{Map, Value as Json, json};

use crate::definition::Definition;
use crate::definition::keys::RecordFormat;
use crate::definition::target::TargetKeys;
use crate::expression::{Expression, NoValue, Variables};
use crate::line_protocol;

/// The user property by which a bridge knows a message that has passed it.
pub(crate) const VIA: &str = "rookery-via";

/// Most items of `each`, and most bytes of the records that expressions make of one message.
const ITEMS_MAX: usize = 1000;
const RECORDS_BYTES_MAX: usize = 1 << 20;
/// How long one message may take. It is tried so often, because the thread may have been kept waiting.
const TIME_MAX: Duration = Duration::from_millis(100);
const TRIES: usize = 3;

/// What a target gets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct OutputRecord {
    pub id: String,
    pub body: Bytes,
}

/// What becomes of a message.
#[derive(Debug, Default)]
pub(crate) struct Rendering {
    pub records: Vec<OutputRecord>,
    /// Why there are none.
    pub skipped: &'static str,
    /// Each as `EXPRESSION: KEY`.
    pub missing_keys: BTreeSet<String>,
}

/// Why a message becomes a dead letter before it is sent.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum RenderError {
    #[error("{0}")]
    Invalid(String),
    #[error("its expressions take more than {} ms", TIME_MAX.as_millis())]
    TooSlow,
}

/// Makes the records of one output.
pub(crate) struct Renderer {
    pub definition: Arc<Definition>,
    space: SpaceId,
    id: String,
    /// The variables that any expression reads.
    needed: BTreeSet<&'static str>,
}

/// One message while it is rendered.
struct Subject<'a> {
    message: &'a QueuedMessage,
    catalog: &'a Catalog,
    topic: &'a str,
    device_id: &'a str,
    device: Option<&'a Device>,
    json: OnceCell<Option<Json>>,
    begun: Instant,
}

impl Subject<'_> {
    fn json(&self) -> Option<&Json> {
        self.json.get_or_init(|| serde_json::from_slice(&self.message.payload).ok()).as_ref()
    }

    fn user_properties(&self) -> impl Iterator<Item = (&str, &str)> {
        user_properties(self.message)
    }

    /// `None` for what the payload is not.
    fn variable(&self, name: &str) -> Option<Json> {
        let payload = &self.message.payload;
        Some(match name {
            "time" => self.message.at.rfc3339().into(),
            "topic" => self.topic.into(),
            "levels" => self.topic.split('/').collect(),
            "qos" => self.message.qos.bits().into(),
            "text" => str::from_utf8(payload).ok()?.into(),
            "base64" => STANDARD.encode(payload).into(),
            "is_json" => self.json().is_some().into(),
            "properties" => self.user_properties().collect(),
            "device" => {
                let labels: Json = self.device.into_iter().flat_map(|it| it.labels.iter()).collect();
                json!({ "id": self.device_id, "name": self.device.map_or("", |it| &it.name), "labels": labels })
            }
            _ => return None,
        })
    }
}

/// The user properties of a message, in their order.
pub(crate) fn user_properties(message: &QueuedMessage) -> impl Iterator<Item = (&str, &str)> {
    Properties::from_checked(&message.properties).iter().filter_map(|property| match property {
        Property::UserProperty(name, value) => Some((name, value)),
        _ => None,
    })
}

/// The device of a message; empty if it has none.
pub(crate) fn device_of(message: &QueuedMessage) -> &str {
    message.envelope.as_ref().and_then(|it| it.device.as_ref()).map_or("", |device| device.as_str())
}

#[derive(Serialize)]
struct UserProperty<'a> {
    name: &'a str,
    value: &'a str,
}

#[derive(Serialize)]
#[serde(untagged)]
enum ShownPayload<'a> {
    Json(Box<RawValue>),
    Text(std::borrow::Cow<'a, str>),
}

#[derive(Serialize)]
#[serde(rename_all = "snake_case")]
enum SpaceField<'a> {
    RegistryId(&'a str),
    BrokerId(&'a str),
}

#[derive(Serialize)]
struct JsonRecord<'a> {
    id: &'a str,
    time: String,
    topic: &'a str,
    #[serde(flatten)]
    space: SpaceField<'a>,
    device_id: &'a str,
    device_name: &'a str,
    qos: u8,
    encoding: &'static str,
    payload: ShownPayload<'a>,
    user_properties: Vec<UserProperty<'a>>,
}

fn to_bytes(value: &impl Serialize) -> Bytes {
    serde_json::to_vec(value).expect("texts and numbers are JSON").into()
}

impl Renderer {
    /// `id` is that of the output.
    pub fn new(definition: Arc<Definition>, space: SpaceId, id: String) -> Self {
        let expressions = definition.when.iter().chain(&definition.each).chain(definition.fields.values());
        let needed = expressions.flat_map(|it| it.variables.iter().copied()).collect();
        Self { definition, space, id, needed }
    }

    /// Names and labels are those that `catalog` has.
    pub fn render(&self, message: &QueuedMessage, catalog: &Catalog) -> Result<Rendering, RenderError> {
        if let TargetKeys::Mqtt(_) = self.definition.target {
            if user_properties(message).any(|property| property == (VIA, &self.id)) {
                return Ok(Rendering { skipped: "it has passed this bridge before", ..Rendering::default() });
            } else if message.properties_at(clock::now()).is_none() {
                return Ok(Rendering { skipped: "it has expired", ..Rendering::default() });
            }
        }
        let (topic, device_id) = (str::from_utf8(&message.topic).unwrap_or_default(), device_of(message));
        // A deleted device's id may since have been given to one of another registry.
        let device = catalog
            .device(device_id)
            .filter(|it| it.registry_id.as_str() == self.space.as_str())
            .map(|it| &**it);
        let attempt = |_| {
            let (json, begun) = (OnceCell::new(), clock::monotonic());
            self.attempt(&Subject { message, catalog, topic, device_id, device, json, begun })
        };
        (0..TRIES)
            .map(attempt)
            .find(|it| !matches!(it, Err(RenderError::TooSlow)))
            .unwrap_or(Err(RenderError::TooSlow))
    }

    fn attempt(&self, subject: &Subject<'_>) -> Result<Rendering, RenderError> {
        let (Definition { when, each, .. }, id) = (&*self.definition, subject.message.id());
        let mut run = Evaluation { subject, variables: Variables::default(), made: Rendering::default() };
        for name in &self.needed {
            match *name {
                "json" => subject.json().into_iter().for_each(|json| run.variables.set(name, json)),
                "id" => run.variables.set(name, &id.as_str().into()),
                _ => subject.variable(name).iter().for_each(|value| run.variables.set(name, value)),
            }
        }
        let (of_items, of_message) = (
            when.iter().find(|it| it.variables.contains("item")),
            when.iter().find(|it| !it.variables.contains("item")),
        );
        if !run.passes(of_message)? {
            return Ok(run.made);
        }
        let Some(each) = each else { return self.add_record(&mut run, id, None).map(|()| run.made) };
        let items = match run.value("each", each)? {
            Json::Null => Vec::new(),
            Json::Array(items) if items.len() <= ITEMS_MAX => items,
            Json::Array(items) => {
                return Err(invalid(
                    "each",
                    format!("must give at most {ITEMS_MAX} items (got {})", items.len()),
                ));
            }
            _ => return Err(invalid("each", "must give a list")),
        };
        run.made.skipped = "`each` gives no item";
        for (index, item) in items.iter().enumerate() {
            let id = format!("{id}-{index}");
            run.variables.set("id", &id.as_str().into());
            run.variables.set("item", item);
            if run.passes(of_items)? {
                self.add_record(&mut run, id, Some(item))?;
            }
        }
        Ok(run.made)
    }

    fn add_record(
        &self,
        run: &mut Evaluation<'_>,
        id: String,
        item: Option<&Json>,
    ) -> Result<(), RenderError> {
        let Definition { fields, target, .. } = &*self.definition;
        let mut record = Map::new();
        for (name, expression) in fields {
            record.insert(name.clone(), run.value(&format_args!("fields.{name}"), expression)?);
        }
        let body = match target {
            TargetKeys::Influx(keys) => {
                let line = line_protocol::line(keys, &record, run.subject.message.at)
                    .map_err(RenderError::Invalid)?;
                let Some(line) = line else {
                    run.made.skipped = "all its values are null";
                    return Ok(());
                };
                line.into()
            }
            _ if !fields.is_empty() => to_bytes(&record),
            _ => self.formatted(run.subject, &id, item),
        };
        run.made.records.push(OutputRecord { id, body });
        // A message as it is has the limit of its payload.
        let is_made = item.is_some() || !fields.is_empty();
        if is_made && run.made.records.iter().map(|it| it.body.len()).sum::<usize>() > RECORDS_BYTES_MAX {
            return Err(RenderError::Invalid(format!(
                "its records must have at most {RECORDS_BYTES_MAX} bytes"
            )));
        }
        Ok(())
    }

    /// The record without fields. An item of `each` stands in for the payload.
    fn formatted(&self, subject: &Subject<'_>, id: &str, item: Option<&Json>) -> Bytes {
        let Subject { message, topic, device_id, .. } = *subject;
        let payload = item.map_or_else(|| message.payload.clone(), to_bytes);
        let text = str::from_utf8(&payload).ok();
        let (space, owner) = match &self.space {
            SpaceId::Registry(id) => (SpaceField::RegistryId(id.as_str()), Principal::Registry(id.clone())),
            SpaceId::Broker(id) => (SpaceField::BrokerId(id.as_str()), Principal::Broker(id.clone())),
        };
        match self.definition.format {
            RecordFormat::Raw => payload.clone(),
            // U-I6.
            RecordFormat::Record => {
                let shown = text.map_or_else(|| STANDARD.encode(&payload), str::to_owned);
                to_bytes(
                    &json!({ "device_id": device_id, "mqtt_topic": topic, "payload": shown, "is_base64": text.is_none() }),
                )
            }
            // U-I2, U-I3.
            RecordFormat::Trigger => {
                let mut details = json!(space);
                if let SpaceField::RegistryId(_) = space {
                    details["device_id"] = device_id.into();
                }
                (details["mqtt_topic"], details["payload"]) =
                    (topic.into(), STANDARD.encode(&payload).into());
                let folder = subject.catalog.folder_of(&owner).map_or("", |it| it.as_str());
                let event_type = "yandex.cloud.events.iot.IoTMessage";
                let metadata = json!({ "event_id": id, "event_type": event_type, "created_at": message.at.rfc3339(), "folder_id": folder });
                to_bytes(&json!({ "event_metadata": metadata, "details": details }))
            }
            RecordFormat::Json => {
                // As it was written, which keeps the digits of its numbers. JSON has line breaks between values alone.
                let json = text.filter(|_| item.is_some() || subject.json().is_some());
                let json = json.and_then(|it| RawValue::from_string(it.replace(['\n', '\r'], " ")).ok());
                let (encoding, payload) = match (json, text) {
                    (Some(json), _) => ("json", ShownPayload::Json(json)),
                    (None, Some(text)) => ("text", ShownPayload::Text(text.into())),
                    (None, None) => ("base64", ShownPayload::Text(STANDARD.encode(&payload).into())),
                };
                let user_properties =
                    subject.user_properties().map(|(name, value)| UserProperty { name, value }).collect();
                let (time, qos, device_name) =
                    (message.at.rfc3339(), message.qos.bits(), subject.device.map_or("", |it| &it.name));
                to_bytes(&JsonRecord {
                    id,
                    time,
                    topic,
                    space,
                    device_id,
                    device_name,
                    qos,
                    encoding,
                    payload,
                    user_properties,
                })
            }
        }
    }
}

fn invalid(key: impl std::fmt::Display, why: impl std::fmt::Display) -> RenderError {
    RenderError::Invalid(format!("{key}: {why}"))
}

/// The expressions of one message, and what has come of them so far.
struct Evaluation<'a> {
    subject: &'a Subject<'a>,
    variables: Variables,
    made: Rendering,
}

impl Evaluation<'_> {
    /// Null if a key is missing.
    fn value(
        &mut self,
        key: &(impl std::fmt::Display + ?Sized),
        expression: &Expression,
    ) -> Result<Json, RenderError> {
        if clock::monotonic() - self.subject.begun > TIME_MAX {
            return Err(RenderError::TooSlow);
        }
        match self.variables.evaluate(expression) {
            Err(NoValue::MissingKey(missing)) => {
                self.made.missing_keys.insert(format!("{key}: {missing}"));
                Ok(Json::Null)
            }
            other => other.map_err(|why| invalid(key, why)),
        }
    }

    fn passes(&mut self, when: Option<&Expression>) -> Result<bool, RenderError> {
        match when.map_or(Ok(Json::Bool(true)), |when| self.value("when", when))? {
            Json::Bool(true) => Ok(true),
            Json::Bool(false) | Json::Null => {
                self.made.skipped = "`when` is false";
                Ok(false)
            }
            _ => Err(invalid("when", "must give true or false")),
        }
    }
}

#[cfg(test)]
mod tests {
    use rookery_engine::domain::id::{DeviceId, RegistryId};
    use rookery_engine::domain::queue::envelope::{IdAuthor, IdMint};
    use rookery_engine::domain::timestamp::Timestamp;
    use rookery_engine::mqtt::qos::QoS;

    use super::*;

    fn records(format: &str, payload: &[u8]) -> Vec<OutputRecord> {
        let space = SpaceId::Registry(RegistryId::new("r"));
        let keys = json!({ "format": format, "http": { "url": "https://example.com" } });
        let renderer =
            Renderer::new(Arc::new(Definition::read(&keys, &space).unwrap()), space, String::new());
        let (at, payload) =
            (Timestamp::from_nanoseconds(0x1849_e505_535f_ea2f), Bytes::copy_from_slice(payload));
        let message =
            QueuedMessage::new(at, "$devices/d/events".into(), QoS::AtLeastOnce, Bytes::new(), payload);
        let message = message.enveloped(&IdMint::default(), IdAuthor::Node(1), Some(&DeviceId::new("d")));
        renderer.render(&message, &Catalog::default()).unwrap().records
    }

    fn record(format: &str, payload: &[u8]) -> Json {
        serde_json::from_slice(&records(format, payload)[0].body).unwrap()
    }

    #[test]
    fn u_i1_u_i2_u_i3_an_event_of_a_trigger_is_that_of_the_original() {
        let event = record("trigger", b"Test data");
        assert_eq!(event["event_metadata"]["event_id"], "1849e505535fea2f00");
        assert_eq!(event["event_metadata"]["created_at"], "2025-06-17T17:35:41.246540335Z");
        let details = json!({ "registry_id": "r", "device_id": "d", "mqtt_topic": "$devices/d/events", "payload": "VGVzdCBkYXRh" });
        assert_eq!(event["details"], details);
    }

    #[test]
    fn u_i6_a_record_of_an_export_is_base64_only_if_it_is_no_text() {
        let expected = |payload, is_base64| json!({ "device_id": "d", "mqtt_topic": "$devices/d/events", "payload": payload, "is_base64": is_base64 });
        assert_eq!(record("record", b"21.5"), expected("21.5", false));
        assert_eq!(record("record", b"\xff"), expected("/w==", true));
    }

    proptest::proptest! {
        #[test]
        fn any_payload_gives_one_line_of_json(
            text in r#"[\[\]{}",:\\ \n\r\x00u0-9e.-]{0,12}"#,
            bytes in proptest::collection::vec(proptest::prelude::any::<u8>(), 0..12),
        ) {
            for payload in [text.as_bytes(), &bytes] {
                let body = &records("json", payload)[0].body;
                proptest::prop_assert!(serde_json::from_slice::<Json>(body).is_ok() && !body.contains(&b'\n'));
            }
        }
    }
}

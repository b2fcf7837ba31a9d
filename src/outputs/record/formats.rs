//! The record of an output without `fields`.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use rookery_engine::domain::json_scanner::is_common_json;
use rookery_engine::domain::json_text;
use rookery_engine::domain::principal::{Principal, SpaceId};
use serde::Serialize;
use serde_json::json;

use super::subject::{ReceiverProperties, RenderedMessage, device_of, user_properties};
use crate::decode::{PayloadDecoder, Undecodable};
use crate::definition::keys::RecordFormat;

/// Room for the other fields of a usual JSON record.
const FIELDS_BYTES: usize = 384;

#[derive(Serialize)]
struct UserProperty<'a> {
    name: &'a str,
    value: &'a str,
}

#[derive(Serialize)]
#[serde(rename_all = "snake_case")]
enum SpaceField<'a> {
    RegistryId(&'a str),
    BrokerId(&'a str),
}

/// The fields of a JSON record before its payload.
#[derive(Serialize)]
struct LeadingFields<'a> {
    id: &'a str,
    time: String,
    topic: &'a str,
    #[serde(flatten)]
    space: SpaceField<'a>,
    device_id: &'a str,
    device_name: &'a str,
    qos: u8,
    encoding: &'static str,
}

/// The fields of a JSON record after its payload.
#[derive(Serialize)]
struct TrailingFields<'a> {
    user_properties: Vec<UserProperty<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    content_type: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    response_topic: Option<&'a str>,
    /// In Base64.
    #[serde(skip_serializing_if = "Option::is_none")]
    correlation_data: Option<String>,
}

fn to_bytes(value: &impl Serialize) -> Bytes {
    serde_json::to_vec(value).expect("texts and numbers are JSON").into()
}

fn append(record: &mut Vec<u8>, value: &impl Serialize) {
    serde_json::to_writer(record, value).expect("texts and numbers are JSON");
}

/// Whether a record has the payload as JSON. That includes JSON that is too large to decode within the budget.
fn is_json(subject: &RenderedMessage<'_>, text: &str) -> bool {
    (matches!(subject.decoder, PayloadDecoder::Json) && is_common_json(text))
        || (!matches!(subject.decoded(), Err(Undecodable::Malformed { .. }))
            && json_text::checked(&text.replace(['\n', '\r'], " ")).is_ok())
}

/// `replacement` is JSON that stands in for the payload: an item of `each`, or the decoded payload.
pub(super) fn formatted(
    format: RecordFormat,
    subject: &RenderedMessage<'_>,
    id: &str,
    replacement: Option<Bytes>,
) -> Bytes {
    let message = subject.message;
    let topic = subject.topic();
    let device_id = device_of(message);
    let is_replaced = replacement.is_some();
    let payload = replacement.unwrap_or_else(|| message.payload.clone());
    let text = str::from_utf8(&payload).ok();
    let (space, owner) = match subject.space {
        SpaceId::Registry(id) => (SpaceField::RegistryId(id.as_str()), Principal::Registry(id.clone())),
        SpaceId::Broker(id) => (SpaceField::BrokerId(id.as_str()), Principal::Broker(id.clone())),
    };
    match format {
        RecordFormat::Raw => payload.clone(),
        RecordFormat::Alertmanager => unreachable!("`alert` writes this format"),
        // The format of Yandex IoT Core's data stream exports (U-I6).
        RecordFormat::Record => {
            let shown = text.map_or_else(|| STANDARD.encode(&payload), str::to_owned);
            to_bytes(
                &json!({ "device_id": device_id, "mqtt_topic": topic, "payload": shown, "is_base64": text.is_none() }),
            )
        }
        // The format of Yandex IoT Core's triggers (U-I2, U-I3).
        RecordFormat::Trigger => {
            let mut details = json!(space);
            if let SpaceField::RegistryId(_) = space {
                details["device_id"] = device_id.into();
            }
            details["mqtt_topic"] = topic.into();
            details["payload"] = STANDARD.encode(&payload).into();
            let folder = subject.catalog.folder_of(&owner).map_or("", |it| it.as_str());
            let event_type = "yandex.cloud.events.iot.IoTMessage";
            let metadata = json!({ "event_id": id, "event_type": event_type, "created_at": message.at.rfc3339(), "folder_id": folder });
            to_bytes(&json!({ "event_metadata": metadata, "details": details }))
        }
        RecordFormat::Json => {
            let json = text.filter(|text| is_replaced || is_json(subject, text));
            let leading = LeadingFields {
                id,
                time: message.at.rfc3339(),
                topic,
                space,
                device_id,
                device_name: subject.device().map_or("", |device| &device.name),
                qos: message.qos.bits(),
                encoding: match (json, text) {
                    (Some(_), _) => "json",
                    (None, Some(_)) => "text",
                    (None, None) => "base64",
                },
            };
            let ReceiverProperties { content_type, response_topic, correlation_data } =
                ReceiverProperties::of(message);
            let trailing = TrailingFields {
                user_properties: user_properties(message)
                    .map(|(name, value)| UserProperty { name, value })
                    .collect(),
                content_type,
                response_topic,
                correlation_data: correlation_data.map(|data| STANDARD.encode(data)),
            };
            // The payload is spliced in between the two objects, because the library would validate it again.
            let mut record = Vec::with_capacity(FIELDS_BYTES + payload.len());
            append(&mut record, &leading);
            record.pop();
            record.extend_from_slice(br#","payload":"#);
            match (json, text) {
                // JSON is copied as it was written. It has line breaks only between values.
                (Some(json), _) => {
                    let on_one_line = |byte: &u8| if matches!(byte, b'\n' | b'\r') { b' ' } else { *byte };
                    record.extend(json.as_bytes().trim_ascii().iter().map(on_one_line));
                }
                (None, Some(text)) => append(&mut record, &text),
                (None, None) => append(&mut record, &STANDARD.encode(&payload)),
            }
            let payload_end = record.len();
            append(&mut record, &trailing);
            record[payload_end] = b',';
            record.into()
        }
    }
}

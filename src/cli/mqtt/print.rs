//! Formats received MQTT messages for standard output.

use std::io::{IsTerminal as _, stdout};

use base64::Engine as _;
use rookery_engine::domain::plain_text;
use rookery_engine::mqtt::packet::publish::PublishRef;
use rookery_engine::mqtt::qos::PacketIdentifier;
use rookery_engine::mqtt::topic::has_wildcard;
use serde_json::json;

use crate::arguments::Format;
use crate::output::value::Value;
use crate::output::{json, yaml};

/// Output options for received messages.
pub struct Print {
    format: Format,
    /// Whether to print the topic, QoS and message ID too.
    details: bool,
    /// The output is a terminal, so control characters in messages must be escaped.
    is_terminal: bool,
    /// Whether to prefix each payload with its topic: on a terminal, if the filters can match several topics.
    names_topic: bool,
}

impl Print {
    /// Chooses the options for a subscription to `filters`.
    pub fn new(format: Format, details: bool, filters: &[String]) -> Self {
        let is_terminal = stdout().is_terminal();
        let selects_many = filters.len() > 1 || filters.iter().any(|filter| has_wildcard(filter));
        Self { format, details, is_terminal, names_topic: is_terminal && selects_many }
    }

    /// Formats one message. By default this is the payload and a newline. With details, the topic, QoS, message ID and
    /// `more` are included, in YAML as a separate document. JSON is always one object per line. Within a JSON or YAML
    /// object, a payload that is not UTF-8 is Base64-encoded.
    pub fn message(&self, publish: &PublishRef<'_>, more: Vec<(String, Value)>) -> Vec<u8> {
        match (self.format, self.details) {
            (Format::Json | Format::JsonRest, _) => json::line(&json!(object(publish, more))).into(),
            (Format::Yaml, true) => format!("---\n{}", yaml::to_yaml(&object(publish, more))).into(),
            (Format::Text, true) => {
                let topic = plain_text::one_line(publish.topic);
                let mut head =
                    format!("topic: {topic}\nqos: {}\nmessage_id: {}\n", publish.qos, message_id(publish));
                more.iter().for_each(|(name, value)| put_lines(&mut head, name, value));
                [head.as_bytes(), b"payload: ", &self.payload(publish.payload), b"\n\n"].concat()
            }
            (Format::Text | Format::Yaml, false) => {
                let topic = self.names_topic.then(|| format!("{} ", plain_text::one_line(publish.topic)));
                let topic = topic.unwrap_or_default();
                [topic.as_bytes(), &self.payload(publish.payload)[..], b"\n"].concat()
            }
        }
    }

    fn payload(&self, payload: &[u8]) -> Vec<u8> {
        if !self.is_terminal {
            return payload.to_vec();
        }
        let mut shown = String::new();
        for part in payload.utf8_chunks() {
            shown += &plain_text::one_line(part.valid());
            shown.extend(part.invalid().iter().map(|byte| format!("\\x{byte:02x}")));
        }
        shown.into_bytes()
    }
}

fn message_id(publish: &PublishRef<'_>) -> u16 {
    publish.packet_identifier.map_or(0, PacketIdentifier::get)
}

/// Appends a `name: value` line, or one for each element of a list.
fn put_lines(out: &mut String, name: &str, value: &Value) {
    let shown = match value {
        Value::List(values) => return values.iter().for_each(|value| put_lines(out, name, value)),
        Value::Object(_) => format!("{}={}", value.text("name"), value.text("value")),
        Value::Text(text) | Value::Verbatim(text) => text.clone(),
        Value::Number(number) => number.to_string(),
        Value::Bool(value) => value.to_string(),
        Value::Null => String::new(),
    };
    *out += &format!("{name}: {}\n", plain_text::one_line(&shown));
}

fn object(publish: &PublishRef<'_>, more: Vec<(String, Value)>) -> Value {
    let payload = match std::str::from_utf8(publish.payload) {
        Ok(text) => ("payload", text.to_owned()),
        Err(_) => ("payload_base64", base64::engine::general_purpose::STANDARD.encode(publish.payload)),
    };
    let fields = [
        ("topic", Value::Text(publish.topic.to_owned())),
        ("qos", Value::Number(publish.qos.bits().into())),
        ("message_id", Value::Number(message_id(publish).into())),
        (payload.0, Value::Text(payload.1)),
    ];
    Value::Object(fields.map(|(name, value)| (name.to_owned(), value)).into_iter().chain(more).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn printed(format: Format, details: bool, is_terminal: bool, payload: &[u8]) -> Vec<u8> {
        let publish = PublishRef { topic: "a\nb", payload, ..PublishRef::default() };
        Print { format, details, is_terminal, names_topic: false }.message(&publish, Vec::new())
    }

    #[test]
    fn payloads_are_escaped_only_on_a_terminal() {
        // Regression: a payload could clear the user's screen, and binary payloads were corrupted when redirected.
        let payload = b"\x1b[2J\n\xc2\x9b\xff\x00on";
        assert_eq!(printed(Format::Text, false, true, payload), b"\\u{1b}[2J\\n\\u{9b}\\xff\\u{0}on\n");
        assert_eq!(printed(Format::Text, false, false, payload), [&payload[..], b"\n"].concat());
        let details = printed(Format::Text, true, false, payload);
        let head = b"topic: a\\nb\nqos: 0\nmessage_id: 0\npayload: ";
        assert_eq!(details, [&head[..], payload, b"\n\n"].concat());
    }

    #[test]
    fn each_message_is_a_document() {
        let text = |payload: &[u8]| String::from_utf8(printed(Format::Yaml, true, true, payload)).unwrap();
        assert_eq!(text(b"007"), "---\ntopic: |-\n  a\n  b\nqos: 0\nmessage_id: 0\npayload: \"007\"\n");
        assert!(text(b"\xff\0").ends_with("\npayload_base64: /wA=\n"), "{}", text(b"\xff\0"));
    }

    #[test]
    fn properties_appear_only_with_details_or_json() {
        let pair = |name: &str| {
            Value::Object(vec![
                ("name".into(), Value::Text(name.into())),
                ("value".into(), Value::Text("1".into())),
            ])
        };
        let more = vec![
            ("retain".to_owned(), Value::Bool(true)),
            ("user_properties".to_owned(), Value::List(vec![pair("a"), pair("b\nqos: 2")])),
        ];
        let publish = PublishRef { topic: "t", payload: b"m", ..PublishRef::default() };
        let printed = |format, details| {
            let print = Print { format, details, is_terminal: false, names_topic: false };
            String::from_utf8(print.message(&publish, more.clone())).unwrap()
        };
        assert_eq!(printed(Format::Text, false), "m\n");
        let expected = "topic: t\nqos: 0\nmessage_id: 0\nretain: true\nuser_properties: a=1\n\
                        user_properties: b\\nqos: 2=1\npayload: m\n\n";
        assert_eq!(printed(Format::Text, true), expected);
        let expected = r#""retain":true,"topic":"t","user_properties":[{"name":"a","value":"1"},"#;
        assert!(printed(Format::Json, false).contains(expected));
    }
}

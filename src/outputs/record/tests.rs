//! Records of whole messages, and the budget that their expressions share.

use proptest::sample::select;
use proptest::strategy::Strategy as _;
use rookery_engine::domain::id::{DeviceId, RegistryId};
use rookery_engine::domain::queue::envelope::{MessageIdGenerator, MessageIdSource};
use rookery_engine::domain::timestamp::Timestamp;
use rookery_engine::mqtt::qos::QoS;
use serde_json::json;

use super::*;
use crate::testing::{for_all, with_deep_stack, within_memory_cap};

fn renderer(mut keys: Json) -> Renderer {
    let space = SpaceId::Registry(RegistryId::new("r"));
    if keys.get("influx").is_none() {
        keys["http"] = json!({ "url": "https://example.com" });
    }
    let definition = with_deep_stack(|| Definition::read(&keys, &space)).unwrap();
    Renderer::new(Arc::new(definition), space, String::new())
}

fn render(keys: Json, payload: &[u8]) -> Result<Vec<OutputRecord>, RenderError> {
    let renderer = renderer(keys);
    let at = Timestamp::from_nanoseconds(0x1849_e505_535f_ea2f);
    let payload = Bytes::copy_from_slice(payload);
    let message = QueuedMessage::new(at, "$devices/d/events".into(), QoS::AtLeastOnce, Bytes::new(), payload);
    let message = message.enveloped(
        &MessageIdGenerator::default(),
        MessageIdSource::Node(1),
        Some(&DeviceId::new("d")),
    );
    within_memory_cap(|| renderer.render(&message, &Catalog::default())).map(|made| made.records)
}

fn bodies(keys: Json, payload: &[u8]) -> Vec<String> {
    render(keys, payload).unwrap().iter().map(|record| String::from_utf8_lossy(&record.body).into()).collect()
}

fn records(format: &str, payload: &[u8]) -> Vec<OutputRecord> {
    render(json!({ "format": format }), payload).unwrap()
}

fn record(format: &str, payload: &[u8]) -> Json {
    serde_json::from_slice(&records(format, payload)[0].body).unwrap()
}

fn readings(count: usize) -> Vec<u8> {
    format!("[{}]", vec![r#"{"v":1}"#; count].join(",")).into_bytes()
}

#[test]
fn each_takes_the_entries_of_a_map() {
    let keys =
        json!({ "each": "json", "when": "index != 1", "fields": { "k": "item.key", "v": "item.value % 2" } });
    assert_eq!(bodies(keys, br#"{"c": 3.0, "a": 4, "b": 5}"#), [r#"{"k":"a","v":0}"#, r#"{"k":"c","v":1}"#]);
}

#[test]
fn long_numbers_survive_items_and_tags() {
    let payload = b"[89490200001234567891]";
    assert_eq!(bodies(json!({ "each": "json", "format": "raw" }), payload), ["89490200001234567891"]);
    let influx = json!({ "url": "http://a/write", "measurement": "m", "tags": ["sim"] });
    let lines = bodies(json!({ "influx": influx, "fields": { "sim": "json[0]", "all": "json" } }), payload);
    assert!(lines[0].starts_with(r#"m,sim=89490200001234567891 all="[89490200001234567891]" "#), "{lines:?}");
}

/// InfluxDB kept only the last of a message's items.
#[test]
fn items_of_one_influx_series_get_distinct_times() {
    let influx = json!({ "url": "http://a/write", "measurement": "m", "tags": ["t"] });
    let keys = json!({ "influx": influx, "each": "json", "fields": { "t": "item.t", "v": "item.v", "w": "item.w" } });
    let offsets = |payload: &[u8]| -> Vec<u64> {
        let time = |line: &String| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap();
        bodies(keys.clone(), payload).iter().map(|line| time(line) - 0x1849_e505_535f_ea2f).collect()
    };
    assert_eq!(offsets(br#"[{"v":1}, {"v":2}, {"v":3,"t":"a"}, {"w":4}, {"v":5,"w":6}]"#), [0, 1, 0, 0, 2]);
    assert_eq!(offsets(&readings(1000)).last(), Some(&999));
    let error = render(keys.clone(), &readings(1001)).unwrap_err().to_string();
    assert!(error.contains("at most 1000 items may have the same tags and time"), "{error}");
}

#[test]
fn binary_payloads_are_decoded_and_their_bytes_are_marked() {
    let payload = b"\x81\x42\x01\x02";
    let keys =
        json!({ "decode": "cbor", "each": "json", "fields": { "a": "base64", "b": "item", "c": "payload" } });
    assert_eq!(render(keys, payload).unwrap()[0].binary_fields, 0b110);
    assert!(
        bodies(json!({ "decode": "cbor" }), payload)[0].contains(r#""encoding":"json","payload":["AQI="]"#)
    );
    assert!(bodies(json!({ "decode": "cbor" }), b"\xff")[0].contains(r#""encoding":"base64""#));
    assert_eq!(render(json!({ "decode": "cbor", "format": "raw" }), payload).unwrap()[0].body, payload[..]);
}

/// The budget must not depend on wall time, which would make this message a dead letter on a busy machine.
#[test]
fn a_day_of_readings_with_many_fields_fits_the_budget() {
    let fields: Json = (0..30).map(|index| (format!("f{index}"), "item.v * 1.8 + size(json)")).collect();
    assert_eq!(render(json!({ "each": "json", "fields": fields }), &readings(1440)).unwrap().len(), 1440);
}

/// Without a memory budget, the first expression allocates gigabytes.
#[test]
fn expensive_expressions_fail_within_the_memory_cap() {
    let copies = format!("[{}]", ["json"; 200].join(","));
    for (keys, expected) in [
        (json!({ "fields": { "a": copies } }), "its records must have at most 1048576 bytes"),
        (json!({ "each": copies }), "each: the budget of 64 MiB"),
        (json!({ "each": "json + json" }), "each: must give at most 10000 items (got 20000)"),
        (json!({ "each": "json", "when": "size(json + [item]) == 0" }), "when: the budget of 64 MiB"),
        (
            json!({ "each": "json", "fields": { "a": "text == text || true" } }),
            "the budget of 10000000 steps",
        ),
        (json!({ "each": "json", "fields": { "a": "1 in json" } }), "the budget of 10000000 steps"),
    ] {
        let error = render(keys, &readings(10_000)).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn growing_expressions_stay_within_the_memory_cap() {
    let lists = select(&["json", "[text]", "text.split('')", "[to_hex(payload)]", "senml(json, time)"][..]);
    let lists = lists.prop_map(str::to_owned).prop_recursive(3, 8, 2, |inner| {
        let forms = select(&["(A + B + A)", "[A, B, A]", "[{text: A, 1: B}]", "[A == B]", "[A[?0], B]"][..]);
        (forms, inner.clone(), inner).prop_map(|(form, a, b)| form.replace('A', &a).replace('B', &b))
    });
    for_all(16, &(&lists, &lists, 1..20_000_usize), |(each, field, count)| {
        match render(json!({ "each": each, "fields": { "a": field } }), &readings(count)) {
            Ok(records) => {
                assert!(records.iter().map(|it| it.body.len()).sum::<usize>() <= RECORDS_BYTES_MAX)
            }
            Err(error) => {
                assert!(["budget", "at most"].iter().any(|it| error.to_string().contains(it)), "{error}")
            }
        }
    });
}

#[test]
fn u_i1_u_i2_u_i3_trigger_events_match_yandex_iot_core() {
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

/// The `encoding` and `payload` of a default record, by decoding the payload and then copying its text.
fn plain_payload_fields(payload: &[u8]) -> String {
    let Ok(text) = str::from_utf8(payload) else {
        let base64 = base64::Engine::encode(&base64::engine::general_purpose::STANDARD, payload);
        return format!(r#""encoding":"base64","payload":"{base64}""#);
    };
    if PayloadDecoder::Json.decode(payload, &crate::budget::Budget::default()).is_err() {
        return format!(r#""encoding":"text","payload":{}"#, Json::from(text));
    }
    let raw = serde_json::value::RawValue::from_string(text.replace(['\n', '\r'], " ")).unwrap();
    format!(r#""encoding":"json","payload":{raw}"#)
}

#[test]
fn a_default_record_equals_the_reference_byte_for_byte() {
    let (renderer, catalog) = (renderer(json!({})), Catalog::default());
    let check = |payload: &[u8]| {
        let (at, bytes) = (Timestamp::from_nanoseconds(0), Bytes::copy_from_slice(payload));
        let message = QueuedMessage::new(at, "t".into(), QoS::AtLeastOnce, Bytes::new(), bytes);
        let record = renderer.render(&message, &catalog).unwrap().records.remove(0);
        let expected = format!(
            r#"{{"id":"{}","time":"1970-01-01T00:00:00Z","topic":"t","registry_id":"r","device_id":"","device_name":"","qos":1,{},"user_properties":[]}}"#,
            record.id,
            plain_payload_fields(payload)
        );
        assert_eq!(String::from_utf8_lossy(&record.body), expected);
    };
    let scalars =
        vec!["null", "true", "-0", "21.50", "1e99", "1e300", "1e999", r#""é\n""#, r#""\ud83d\ude00""#];
    let documents = select(scalars).prop_map(str::to_owned).prop_recursive(3, 12, 3, |inner| {
        let items = proptest::collection::vec(inner, 0..3);
        (items, proptest::bool::ANY).prop_map(|(items, is_list)| match is_list {
            true => format!(" [{}]\n", items.join(",\r\n")),
            false => format!("{{\"k\":{}}}", items.join(",\t\"\\u0061\": ")),
        })
    });
    let insertions: Vec<&[u8]> =
        vec![b"", b"\"", b"\\", b"]", b",", b"0", b".", b"-", b"\n", b"\x0c", b"\xff", b"\\ud800"];
    let edits = (0..1000_usize, 0..2_usize, select(insertions));
    for_all(1000, &(documents, edits), |(text, (place, removed, inserted))| {
        let (before, after) = text.as_bytes().split_at(place % text.len());
        check(text.as_bytes());
        check(&[before, inserted, &after[removed..]].concat());
    });
    for size in [64, 65, 127, 128] {
        check(("[".repeat(size) + &"]".repeat(size)).as_bytes());
    }
    for digits in [200, 201, 308, 309] {
        check("9".repeat(digits).as_bytes());
        check(("9".repeat(digits) + "e99").as_bytes());
    }
}

#[test]
fn replace_is_charged_before_it_multiplies_the_payload() {
    let error = render(json!({ "when": "text.replace('a', text) == ''" }), &vec![b'a'; 20_000]).unwrap_err();
    assert!(error.to_string().contains("MiB of values is exceeded"), "{error}");
}

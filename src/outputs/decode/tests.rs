//! Examples and properties of the decoders.

use proptest::collection::vec;
use proptest::prelude::{Strategy, any, prop_oneof};
use proptest::sample::{Index, select};
use prost::Message as _;
use prost_reflect::DynamicMessage;
use prost_types::descriptor_proto::ReservedRange;
use prost_types::{FileDescriptorProto, FileDescriptorSet};
use serde_json::json;

use super::*;
use crate::testing::{
    descriptor_set, for_all, json_text, protobuf_setting, with_deep_stack, within_memory_cap,
};

const SCHEMA: &str = r#"
    syntax = "proto3";
    import "google/protobuf/struct.proto";
    import "google/protobuf/timestamp.proto";
    message Reading {
        enum Mode { IDLE = 0; BUSY = 1; }
        repeated Reading children = 1;
        float air_c = 2;
        uint64 count = 3;
        optional sint32 rssi = 4;
        Mode mode = 5;
        bytes raw = 6;
        map<int32, Mode> pumps = 7;
        repeated int32 samples = 8;
        google.protobuf.Timestamp at = 9;
        google.protobuf.Struct extra = 10;
    }"#;

fn protobuf() -> PayloadDecoder {
    PayloadDecoder::read(&protobuf_setting(&descriptor_set(SCHEMA), "Reading")).unwrap()
}

fn full_reading() -> Vec<u8> {
    let PayloadDecoder::Protobuf(schema) = protobuf() else { unreachable!() };
    let reading = json!({
        "airC": 21.3, "count": "18446744073709551615", "rssi": -70, "mode": 7, "raw": "AQI=", "pumps": { "2": "BUSY" },
        "samples": [1, -1], "at": "2026-01-02T03:04:05.5Z", "extra": { "a": [null, 1.5, "x"] },
    });
    DynamicMessage::deserialize(schema, reading).unwrap().encode_to_vec()
}

/// The JSON of the value, or the error.
fn decoded(decoder: &PayloadDecoder, payload: &[u8]) -> String {
    let value = within_memory_cap(|| decoder.decode(payload, &Budget::default()));
    value.map_or_else(|error| error.to_string(), |value| json_text(&value))
}

#[test]
fn copied_numbers_keep_their_digits() {
    let long = r#"[true,"1.5\"\\",7,89490200001234567891,null,30.118967056274414,0.12345678901234567890123]"#;
    assert_eq!(decoded(&PayloadDecoder::Json, long.as_bytes()), long);
    let whole = b"[70.0, 70.000000000000000000, 1700000000123456.0, 1e3, 21.50]";
    assert_eq!(decoded(&PayloadDecoder::Json, whole), "[70,70,1700000000123456,1000,21.5]");
    for_all(500, &vec(r"-?[1-9][0-9]{0,25}(\.[0-9]{0,25}[1-9])?", 0..6), |numbers| {
        let text = format!("[{}]", numbers.join(","));
        assert_eq!(decoded(&PayloadDecoder::Json, text.as_bytes()), text);
    });
}

#[test]
fn json_is_accepted_and_read_as_by_the_library() {
    let pieces =
        ["[", "]", "{\"a\":", "}", ",\"a\":", ",\"\":", ",", "1", "0.5", "null", "\"\\\"\"", " ", "nan"];
    for_all(5000, &vec(select(pieces.to_vec()), 1..8), |pieces| {
        let text = pieces.concat();
        let expected = serde_json::from_str::<Json>(&text).map(|value| value.to_string()).ok();
        let value = PayloadDecoder::Json.decode(text.as_bytes(), &Budget::default());
        assert_eq!(value.as_ref().map(json_text).ok(), expected);
    });
    assert_eq!(decoded(&PayloadDecoder::Json, br#"{"b":1,"a":2,"b":3}"#), r#"{"a":2,"b":3}"#);
}

#[test]
fn lenient_json_repairs_what_firmware_gets_wrong() {
    for (payload, expected) in [
        (&b"{\"t\":1}\0\0\r\n"[..], r#"{"t":1}"#),
        (b"\xef\xbb\xbf[1]", "[1]"),
        (
            br#"[nan,-nan,NaN,-Infinity,inf,ovf,"a \" nan",1.5]"#,
            r#"[null,null,null,null,null,null,"a \" nan",1.5]"#,
        ),
        (b"[\"\xb0C\",\"\xc2\xb0C\"]", r#"["°C","°C"]"#),
    ] {
        assert_eq!(decoded(&PayloadDecoder::LenientJson, payload), expected);
        assert!(decoded(&PayloadDecoder::Json, payload).starts_with("the payload is not JSON: "));
    }
    for payload in ["", "[nano]", "{\"t\":1", "1\0 2"] {
        assert!(
            decoded(&PayloadDecoder::LenientJson, payload.as_bytes())
                .starts_with("the payload is not JSON: ")
        );
    }
}

#[test]
fn cbor_gives_the_values_of_rfc_8949() {
    for (payload, expected) in [
        ("1bffffffffffffffff", "18446744073709551615"),
        ("3bffffffffffffffff", "-18446744073709551616"),
        ("c349010000000000000000", "-18446744073709551617"),
        ("c48221196ab3", "273.15"),
        ("82fa41aa6666fa4ecaa7e3", "[21.3,1700000128]"),
        // Regression: this exact value became 1234567.3.
        ("fa4996b43a", "1234567.25"),
        ("3863", "-100"),
        ("83f93e00f97e00f7", "[1.5,null,null]"),
        ("c11a514b67b0", "1363896240"),
        ("a201020304", r#"{"1":2,"3":4}"#),
        ("bf61610161629f0203ffff", r#"{"a":1,"b":[2,3]}"#),
        ("5f42010243030405ff", r#""AQIDBAU=""#),
        ("7f657374726561646d696e67ff", r#""streaming""#),
    ] {
        assert_eq!(decoded(&PayloadDecoder::Cbor, &hex::decode(payload).unwrap()), expected);
    }
    for payload in
        ["", "0101", "9f01", "ff", "bf01ff", "a18001", "9bffffffffffffffff", "5b7fffffffffffffff", "61ff"]
    {
        let error = decoded(&PayloadDecoder::Cbor, &hex::decode(payload).unwrap());
        assert!(error.starts_with("the payload is not CBOR: "), "{payload}: {error}");
    }
}

#[test]
fn protobuf_has_zeros_numbers_and_well_known_types() {
    let mut expected = json!({
        "children": [], "air_c": 0, "count": 0, "mode": "IDLE", "raw": "", "pumps": {}, "samples": [],
    });
    assert_eq!(decoded(&protobuf(), b""), expected.to_string());
    expected = json!({
        "children": [], "air_c": 21.3, "count": u64::MAX, "rssi": -70, "mode": 7, "raw": "AQI=", "samples": [1, -1],
        "pumps": { "2": "BUSY" }, "at": "2026-01-02T03:04:05.5Z", "extra": { "a": [null, 1.5, "x"] },
    });
    assert_eq!(decoded(&protobuf(), &full_reading()), expected.to_string());
    assert!(decoded(&protobuf(), b"\x0a\x05").ends_with("a field is truncated"));
}

/// One Latin-1 unit in a property used to make a whole Sparkplug message undecodable.
#[test]
fn proto2_strings_may_be_latin1() {
    let schema =
        "message M { optional M m = 1; optional string s = 2; optional bytes b = 3; optional int32 n = 4; }";
    let decoder = PayloadDecoder::read(&protobuf_setting(&descriptor_set(schema), "M")).unwrap();
    let payload = b"\x0a\x07\x12\x02\xb0C\x1a\x01\xb0\x2b\x0d1234\x2c\x20\x07";
    assert_eq!(decoded(&decoder, payload), r#"{"m":{"b":"sA==","s":"°C"},"n":7}"#);
    for_all(1000, &damaged(payload.to_vec()), |payload| {
        let result = decoded(&decoder, &payload);
        assert!(result.starts_with("the payload is not") || result.starts_with('{'), "{result}");
    });
}

#[test]
fn a_wrong_setting_names_its_key_and_cause() {
    let long_package = descriptor_set(&format!("package {}; message M {{}}", "p".repeat(300)));
    for (setting, expected) in [
        (json!("xml"), "decode: must be json, lenient-json, cbor or"),
        (json!({ "protobuf": { "message": "M" } }), "decode.protobuf: missing field `descriptor`"),
        (protobuf_setting(SCHEMA.as_bytes(), "M"), "decode.protobuf.descriptor: must be a descriptor set"),
        (protobuf_setting(&vec![0; 200_000], "M"), "must have at most 131072 bytes"),
        (protobuf_setting(&long_package, "M"), "a full name must have at most 256 bytes"),
        (protobuf_setting(&descriptor_set(SCHEMA), "reading"), "in the descriptor, such as Reading"),
    ] {
        let error = PayloadDecoder::read(&setting).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn deep_and_dense_payloads_are_refused_within_the_memory_cap() {
    let dense_json = format!("[{}0]", "[[[]]],".repeat(500_000));
    let source = format!(
        r#"message M {{ repeated M m = 1; optional string s = 2 [default = "{}"]; }}"#,
        "x".repeat(99_000)
    );
    let long_default = PayloadDecoder::read(&protobuf_setting(&descriptor_set(&source), "M")).unwrap();
    for (decoder, payload, expected) in [
        (PayloadDecoder::Json, vec![b'['; 10_000], "recursion limit"),
        (PayloadDecoder::Cbor, vec![0x81; 10_000], "nested more than 100"),
        (PayloadDecoder::Cbor, vec![0xc1; 10_000], "nested more than 100"),
        (protobuf(), vec![0x7b; 10_000], "nested more than 100"),
        (PayloadDecoder::Json, dense_json.into_bytes(), "budget"),
        (PayloadDecoder::Cbor, [vec![0x9f], vec![0x80; 4_000_000]].concat(), "budget"),
        (protobuf(), b"\x0a\x02\x0a\x00".repeat(1_000_000), "budget"),
        (protobuf(), b"\x0a\x02\x0a\x00".repeat(20_000), "budget"),
        (long_default, b"\x0a\x02\x12\x00".repeat(5000), r#"{"m":[],"s":""}"#),
    ] {
        let result = with_deep_stack(|| decoded(&decoder, &payload));
        assert!(result.contains(expected), "{expected}: {result:.200}");
    }
}

/// The library recurses forever on a file that publicly imports itself.
#[test]
fn public_imports_are_resolved_even_with_a_cycle() {
    let mut set = FileDescriptorSet::decode(descriptor_set(SCHEMA).as_slice()).unwrap();
    let mut dependency = std::mem::replace(&mut set.file[0].dependency, vec!["all.proto".to_owned()]);
    dependency.push("all.proto".to_owned());
    let name = Some("all.proto".to_owned());
    let all =
        FileDescriptorProto { name, dependency, public_dependency: vec![0, 1, 2], ..Default::default() };
    set.file.insert(0, all);
    let decoder = PayloadDecoder::read(&protobuf_setting(&set.encode_to_vec(), "Reading")).unwrap();
    assert_eq!(decoded(&decoder, &full_reading()), decoded(&protobuf(), &full_reading()));
}

#[test]
fn a_descriptor_full_of_conflicts_is_refused_within_the_memory_cap() {
    let mut set = FileDescriptorSet::decode(descriptor_set(SCHEMA).as_slice()).unwrap();
    let message = &mut set.file[0].message_type[0];
    message.field = vec![message.field[1].clone(); 1000];
    for (index, field) in message.field.iter_mut().enumerate() {
        field.name = Some(format!("f{index}"));
    }
    message.reserved_range = vec![ReservedRange { start: Some(1), end: Some(9) }; 1000];
    let setting = protobuf_setting(&set.encode_to_vec(), "Reading");
    assert!(within_memory_cap(|| PayloadDecoder::read(&setting)).is_err());
}

fn damaged(original: Vec<u8>) -> impl Strategy<Value = Vec<u8>> {
    vec((any::<Index>(), prop_oneof![0..20_u8, any::<u8>()]), 1..3).prop_map(move |changes| {
        let mut bytes = original.clone();
        for (index, byte) in changes {
            *index.get_mut(&mut bytes) = byte;
        }
        bytes
    })
}

#[test]
fn any_payload_gives_json_or_an_error_within_the_memory_cap() {
    let decoders = [PayloadDecoder::Json, PayloadDecoder::LenientJson, PayloadDecoder::Cbor, protobuf()];
    let payloads = prop_oneof![
        (vec(any::<u8>(), 0..6), 1..2000_usize).prop_map(|(bytes, count)| bytes.repeat(count)),
        damaged(full_reading()),
        damaged(hex::decode("bf6161c48221196ab361629f02c24101f93e00ffff").unwrap()),
        damaged(br#"{"a":[1.25,nan,"x\"",12345678901234567890123]}"#.to_vec()),
    ];
    with_deep_stack(|| {
        for_all(2000, &payloads, |payload| {
            for decoder in &decoders {
                let result = decoded(decoder, &payload);
                assert!(
                    result.starts_with("the ") || serde_json::from_str::<Json>(&result).is_ok(),
                    "{result}"
                );
            }
        });
    });
}

#[test]
fn a_damaged_descriptor_is_refused_or_usable() {
    let payload = full_reading();
    for_all(3000, &damaged(descriptor_set(SCHEMA)), |set| {
        match within_memory_cap(|| PayloadDecoder::read(&protobuf_setting(&set, "Reading"))) {
            Ok(decoder) => assert_eq!(decoded(&decoder, &payload), decoded(&decoder, &payload)),
            Err(error) => assert!(error.key.starts_with("decode.protobuf."), "{error}"),
        }
    });
}

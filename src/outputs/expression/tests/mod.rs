//! Examples of expressions. [`reference`] compares random ones with the library's evaluator.

mod reference;

use std::assert_matches;

use serde_json::{Value as Json, json};

use super::*;
use crate::budget::Budget;
use crate::decode::PayloadDecoder;
use crate::testing::with_deep_stack;

const PAYLOAD: &str = r#"{"t": 21, "f": 21.5, "big": 18446744073709551615, "s": "a", "n": {"l": [1, 2]},
    "none": null, "empty": [], "sim": 89490200001234567891}"#;

fn compile(source: &str) -> Result<Expression, ExpressionError> {
    with_deep_stack(|| Expression::compile(source, Vocabulary::Message))
}

fn value_of(expression: &Expression) -> Result<Json, NoValue> {
    let budget = Budget::default();
    let source = |name: &str| match name {
        "json" => Ok(PayloadDecoder::Json.decode(PAYLOAD.as_bytes(), &budget)?),
        _ => Err(NoValue::failed("unset")),
    };
    serde_json::to_value(Variables::new(&source, &budget).evaluate(expression)?).map_err(NoValue::failed)
}

fn evaluate(source: &str) -> Result<Json, NoValue> {
    value_of(&compile(source).unwrap())
}

fn check_examples(examples: &[(&str, Json)]) {
    for (source, value) in examples {
        let expression = compile(source).unwrap();
        assert_eq!(value_of(&expression).as_ref(), Ok(value), "{source}");
    }
}

#[test]
fn outputs_cannot_read_search_variables() {
    assert!(with_deep_stack(|| Expression::compile("silent", Vocabulary::Device)).is_ok());
    assert!(compile("silent").is_err());
}

#[test]
fn optional_access_covers_missing_keys_nulls_and_short_lists() {
    check_examples(&[
        ("json.?t.orValue(1 / 0)", json!(21)),
        ("json.?x.y.orValue(0)", json!(0)),
        ("json.?none.orValue(5) * 2", json!(10)),
        ("json.?empty[0].rssi.orValue(-1)", json!(-1)),
        ("json.n.l[?1].value()", json!(2)),
        ("json.?x.or(json.?t.y).or(json.?f)", json!(21.5)),
        ("[has(json.?x.y), has(json.?n.l), json.?none.hasValue()]", json!([false, true, false])),
        ("{'t': json.?t, 'x': json.?x, ?'y': json.?y}", json!({ "t": 21, "x": null })),
        ("[?json.x, 1]", json!([1])),
    ]);
    assert_eq!(evaluate("json.?none * 1.8"), Err(NoValue::MissingKey("none".into())));
}

#[test]
fn strings_and_bytes_are_taken_apart() {
    check_examples(&[
        ("'a,,é'.split(',') + 'xé'.split('')", json!(["a", "", "é", "x", "é"])),
        ("['21°C'.substring(2), '21°C'.substring(0, 3), ' a '.trim()]", json!(["°C", "21°", "a"])),
        ("[parse_hex('0x1F'), parse_hex('ffffffffffffffff')]", json!([31, u64::MAX])),
        ("to_hex(from_base64('AQL/Aw').substring(1, 3))", json!("02ff")),
        ("[int_be(from_hex('FF38')), uint_be(from_hex('FF38'))]", json!([-200, 65336])),
        ("[int_le(from_hex('38ff')), uint_le(from_hex('0001'))]", json!([-200, 256])),
    ]);
    assert_eq!(evaluate("string(json.sim)"), Ok(json!("89490200001234567891")));
}

#[test]
fn replace_changes_every_occurrence() {
    check_examples(&[
        ("'Küche a b'.replace(' ', '-').replace('ü', 'ue').replace('x', 'y')", json!("Kueche-a-b")),
        ("['aaa'.replace('aa', ''), 'xé'.replace('', '.')]", json!(["a", ".x.é."])),
    ]);
}

#[test]
fn times_are_parsed_in_their_zone() {
    check_examples(&[
        ("parse_time('2026-07-01T12:00:00', 'Europe/Berlin')", json!("2026-07-01T10:00:00Z")),
        ("parse_time('2026-01-01 12:00:00.25', 'Europe/Berlin')", json!("2026-01-01T11:00:00.25Z")),
        ("parse_time('2026-10-25T02:30:00', 'Europe/Berlin')", json!("2026-10-25T00:30:00Z")),
        ("parse_time('2026-03-29T02:30:00', 'Europe/Berlin')", json!("2026-03-29T01:30:00Z")),
        ("parse_time('2026-07-01T12:00:00-05:00', 'UTC')", json!("2026-07-01T17:00:00Z")),
        ("parse_time('31.12.2026 23:00', '+05:30', '%d.%m.%Y %H:%M')", json!("2026-12-31T17:30:00Z")),
        // These were read as POSIX zones, with the opposite sign.
        ("parse_time('2026-07-01T12:00:00', 'UTC+8')", json!("2026-07-01T04:00:00Z")),
        ("parse_time('2026-07-01T12:00:00', 'GMT+08:00')", json!("2026-07-01T04:00:00Z")),
        ("parse_time('2026-07-01T12:00:00', 'UTC+8 ')", json!("2026-07-01T04:00:00Z")),
        ("parse_time('2026-07-01T12:00:00', 'gmt-5')", json!("2026-07-01T17:00:00Z")),
        ("parse_time('2026-07-01T12:00:00', 'UTC+5:30')", json!("2026-07-01T06:30:00Z")),
        ("parse_time('2026-07-01T12:00:00', 'UTC +0530')", json!("2026-07-01T06:30:00Z")),
        ("parse_time('2026-07-01T12:00:00', 'CST-8')", json!("2026-07-01T04:00:00Z")),
        ("parse_time('2026-07-01T12:00:00', 'GMT+0BST,M3.5.0/1,M10.5.0')", json!("2026-07-01T11:00:00Z")),
        ("parse_time('2026-07-01T12:00:00', 'CET-1CEST,M3.5.0,M10.5.0/3')", json!("2026-07-01T10:00:00Z")),
        // The zone in these times was parsed, and then ignored.
        ("parse_time('2026-07-01T12:00:00[Asia/Tokyo]', 'UTC')", json!("2026-07-01T03:00:00Z")),
        ("parse_time('2026-07-01 12:00 Asia/Tokyo', 'UTC', '%F %R %Q')", json!("2026-07-01T03:00:00Z")),
        ("parse_time('86400', 'Asia/Tokyo', '%s')", json!("1970-01-02T00:00:00Z")),
        // An abbreviation was rejected as an unknown zone.
        ("parse_time('2026-07-01 12:00 CEST', 'Europe/Berlin', '%F %R %Q')", json!("2026-07-01T10:00:00Z")),
    ]);
}

#[test]
fn senml_base_fields_apply_until_they_change() {
    let pack = "[{'bn': 'a/', 'bt': 1700000000, 'bu': 'V', 'bv': 1, 'n': 'x', 'v': 2}, {'n': 'y', 't': -5, 'vb': true},
        {'-2': 'b', '-3': 0, '6': -10, '1': 'A', '2': 0.5}]";
    let resolved = json!([
        { "n": "a/x", "t": 1_700_000_000, "u": "V", "v": 3 },
        { "n": "a/y", "t": 1_699_999_995, "u": "V", "vb": true },
        { "n": "b", "t": 1_767_225_590, "u": "A", "v": 1.5 },
    ]);
    check_examples(&[(&format!("senml({pack}, '2026-01-01T00:00:00Z')"), resolved)]);
}

/// A record with only base fields used to become an item without a value.
#[test]
fn senml_omits_records_that_only_set_base_fields() {
    let pack = "[{'bn': 'a/'}, {'-4': 'V'}, {'n': 'x', 'v': 2}, {'v': null}]";
    let resolved = json!([{ "n": "a/x", "t": 9, "u": "V", "v": 2 }, { "n": "a/", "t": 9, "u": "V" }]);
    assert_eq!(evaluate(&format!("senml({pack}, '1970-01-01T00:00:09Z')")), Ok(resolved));
}

/// `%` used to reject the doubles that `/` gives for most values.
#[test]
fn a_flag_can_be_read_from_every_status_byte() {
    for status in 0..=255_u8 {
        let source = format!("[{status} / 64 % 2 >= 1, int({status}.0 / 64) % 2u == 1]");
        let is_set = status & 0x40 != 0;
        assert_eq!(evaluate(&source), Ok(json!([is_set, is_set])), "{source}");
    }
    assert_eq!(evaluate("[-7 % 2, 7.5 % 2, json.big % 10]"), Ok(json!([-1, 1.5, 5])));
}

#[test]
fn floats_signed_integers_and_times_become_numbers() {
    check_examples(&[
        ("float_be(from_hex('41aa') + from_hex('6666'))", json!(21.3)),
        ("float_le(from_hex('000000000000f8bf'))", json!(-1.5)),
        ("float_be(from_hex('7fc00000'))", Json::Null),
        (
            "[to_signed(4294967284, 32), to_signed(4294967284, 8), to_signed(244.0, 8)]",
            json!([-12, -12, -12]),
        ),
        ("[to_signed(json.big, 64), to_signed(127, 8), to_signed(-3, 16)]", json!([-1, 127, -3])),
        ("to_unix('2026-01-01T12:00:00.5Z') - to_unix('2026-01-01T12:00:00Z')", json!(0.5)),
        ("to_unix('1970-01-01 01:01', 'Europe/Berlin')", json!(60)),
    ]);
}

#[test]
fn a_failure_names_its_function_and_cause() {
    for (source, expected) in [
        ("json.none * 2", "*: cannot be applied to (null_type, int)"),
        ("json.empty[0]", "[]: index 0 is out of bounds for a list of 0"),
        ("'abc'.substring(2, 4)", "substring: needs integers with 0 <= start <= end <= 3"),
        ("parse_hex('g')", "parse_hex: invalid digit"),
        ("int_be(b'')", "int_be: needs 1 to 8 bytes (got 0)"),
        ("parse_time('2026-07-01T12:00:00')", "parse_time: the time has no UTC offset"),
        ("parse_time('01.07.26', 'UTC', '%d.%m.%Y')", "parse_time: %Y needs four digits"),
        ("float_be(b'ab')", "float_be: needs 4 or 8 bytes (got 2)"),
        ("to_signed(1, 0)", "to_signed: needs an integer, and a width of 1 to 64 bits"),
        ("to_signed(1, 65)", "to_signed: needs an integer"),
        ("to_signed(1.5, 8)", "to_signed: needs an integer"),
        ("1.5 % 0", "%: division by zero"),
        ("(1 / 0).orValue(1)", "/: division by zero"),
    ] {
        let error = evaluate(source).unwrap_err().to_string();
        assert!(error.starts_with(expected), "{error}");
    }
}

#[rustfmt::skip]
const WORDS: [&str; 30] = [
    "json", ".t", ".s", ".big", ".n.l", "[", "]", "(", ")", "{", "}", ":", ",", "?", "-", "+", "*", "/", "%", "0",
    "9223372036854775807", "1e308", "'é'", "size(", "int(", "has(", "timestamp(", "duration(", "from_unix(", " in ",
];

#[test]
fn integers_and_fractions_mix_and_nothing_is_truncated() {
    for (source, value) in [
        ("json.t * 1.5 + 32", json!(63.5)),
        ("json.t / 2", json!(10.5)),
        ("json.t / 7 % 2", json!(1)),
        ("json.f * 2", json!(43)),
        ("json.big - 1", json!(u64::MAX - 1)),
        ("json.t > 20.5 && json.f < 22 && json.t == 21.0", json!(true)),
        ("json.s + '-' + string(json.t)", json!("a-21")),
        ("{'k': json.n.l + [3]}", json!({ "k": [1, 2, 3] })),
        ("has(json.x) ? 1 : size(json.n.l)", json!(2)),
        ("type(json.s) == string && 't' in json", json!(true)),
        ("from_unix(1700000000.25)", json!("2023-11-14T22:13:20.250Z")),
    ] {
        assert_eq!(evaluate(source), Ok(value), "{source}");
    }
}

#[test]
fn a_missing_key_is_told_from_other_errors() {
    for source in ["json.x", "json.n.x.y", "json.x * 2", "from_unix(json['x'])", "has(json.x.y)"] {
        assert_eq!(evaluate(source), Err(NoValue::MissingKey("x".into())), "{source}");
    }
    assert_matches!(evaluate("has(json.t.x)"), Err(NoValue::MissingKey(_)));
    for source in ["json.s * 2", "1 / 0", "json.big + 1", "from_unix(1700000000000)", "text", "1e308 * 10"] {
        assert_matches!(evaluate(source), Err(NoValue::Failed(_)), "{source}");
    }
}

proptest::proptest! {
    #[test]
    fn no_text_panics(words in proptest::collection::vec(proptest::sample::select(&WORDS[..]), 0..9), any in ".{0,20}") {
        for source in [words.concat(), any].iter().filter(|source| compile(source).is_ok()) {
            let _either = evaluate(source);
        }
    }
}

#[test]
fn unknown_or_unbounded_constructs_are_rejected_with_their_position() {
    for (source, start) in [
        ("json.t >\n  limit", "line 2, column 3: unknown variable limit"),
        ("json.t > ", "line 1, column 10: Syntax error"),
        ("device.nme", "line 1, column 7: device has no nme"),
        ("text.replace('a')", "line 1, column 13: replace must be called as STRING.replace(OLD, NEW)"),
        ("text.split()", "line 1, column 11: split must be called as STRING.split(SEPARATOR)"),
        ("parse_time(text, 'Berlin')", "line 1, column 18: unknown time zone"),
        ("now()", "line 1, column 4: unknown function now"),
    ] {
        let error = compile(source).unwrap_err().to_string();
        assert!(error.starts_with(start), "{error}");
    }
    let (deep, long) = (format!("{}1{}", "(".repeat(500), ")".repeat(500)), ["1"; 500].join("+"));
    for source in
        ["json.l.all(x, x > 1)", "[1].map(x, x)", "text.matches('a')", "", &deep, &long, &"1".repeat(1025)]
    {
        assert!(compile(source).is_err(), "{source}");
    }
}

/// The error was the parser's `OtherError(ParseError { … })`.
#[test]
fn deep_nesting_is_reported_with_its_limit() {
    let nested = |open: &str, close: &str| format!("{}1{}", open.repeat(100), close.repeat(100));
    for source in [nested("(", ")"), nested("[", "]"), ["1"; 100].join("+")] {
        let error = compile(&source).unwrap_err().to_string();
        assert!(error.ends_with("must be nested at most 48 deep"), "{error}");
    }
}

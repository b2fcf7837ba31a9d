//! Previews of alarm rules, which also cover the evaluation of their conditions and fields.

use rookery_engine::domain::catalog::{Command, SetPermanent};
use rookery_engine::domain::id::RegistryId;
use rookery_engine::domain::principal::SpaceId;
use rookery_engine::mqtt::qos::QoS;
use serde_json::{Value as Json, json};

use super::*;
use crate::preview::{PreviewInput, preview};
use crate::testing::{catalog_with_devices, with_deep_stack};

fn space() -> SpaceId {
    SpaceId::Registry(RegistryId::new("r"))
}

fn run_in(
    catalog: &Catalog,
    topic: &str,
    mut keys: Json,
    lines: &[(f64, &str)],
) -> Result<PreviewResponse, InvalidKey> {
    keys["topics"] = json!([topic.replace("/d/", "/+/").replace("/alarm", "/+")]);
    let message =
        |(at_s, text): &(f64, &str)| PreviewMessage { at_s: *at_s, payload: (*text).to_owned().into() };
    let input = PreviewInput {
        space: space(),
        keys,
        topic: topic.to_owned(),
        properties: Bytes::new(),
        payload: Bytes::new(),
        sequence: lines.iter().map(message).collect(),
        publisher: String::new(),
        client_id: String::new(),
        retained: false,
    };
    with_deep_stack(|| preview(catalog, input))
}

fn run(keys: Json, lines: &[(f64, &str)]) -> Result<PreviewResponse, InvalidKey> {
    run_in(&Catalog::default(), "$devices/d/events", keys, lines)
}

fn changes(response: &PreviewResponse) -> Vec<String> {
    response.changes.iter().map(|it| format!("{} {}", it.at_s, it.state)).collect()
}

#[test]
fn a_sequence_shows_hysteresis_and_time_runs_on_after_it() {
    let keys = json!({
        "alarm": { "raise": "json.?t > 80", "clear": "json.?t < 75", "for": "2m" },
        "fields": { "t": "json.t" },
    });
    let lines = [
        (0.0, r#"{"t":81}"#),
        (0.5, r#"{"t":78}"#),
        (10.0, r#"{"t":82}"#),
        (20.0, "{}"),
        (200.0, r#"{"t":78}"#),
        (300.0, r#"{"t":70}"#),
        (400.0, r#"{"t":90}"#),
    ];
    let response = run(keys, &lines).unwrap();
    assert_eq!(
        changes(&response),
        ["0 pending", "0.5 ended", "10 pending", "130 raised", "300 cleared", "400 pending", "520 raised"]
    );
    assert_eq!(response.changes[3].fields, r#"{"t":82}"#);
    assert_eq!(response.changes[4].fields, r#"{"t":70}"#);
    assert_eq!(response.missing_keys, ["alarm.clear: t", "alarm.raise: t"]);
    assert_eq!((response.error.as_str(), response.skipped.as_str()), ("", ""));
}

#[test]
fn only_an_error_in_a_condition_that_counts_makes_a_dead_letter() {
    let keys = json!({
        "alarm": { "raise": "json.open", "clear": "1 / json.n > 0" },
        "fields": { "failing": "1 / json.n", "infinite": "1.0 / 0.0", "missing": "json.x", "note": "json.note" },
    });
    let large = json!({ "open": false, "n": 1, "note": "x".repeat(1024) }).to_string();
    let lines =
        [(1.0, r#"{"open":1}"#), (2.0, r#"{"open":true,"n":0,"note":"a"}"#), (3.0, "no"), (4.0, &large)];
    let response = run(keys, &lines).unwrap();
    assert_eq!(changes(&response), ["2 raised", "4 cleared"]);
    assert!(response.error.starts_with("at 1 s: alarm.raise: must give true or false"), "{}", response.error);
    let expected = json!({ "failing": null, "infinite": null, "missing": null, "note": "a" });
    assert_eq!(response.changes[0].fields, expected.to_string());
    assert_eq!(response.changes[1].fields, "{}");
}

#[test]
fn the_config_is_the_twins_or_else_an_empty_map() {
    let mut catalog = catalog_with_devices(&["d"]);
    for (config, expected) in [("", 1), (r#"{"max":90}"#, 0), ("[90]", 1), ("{", 1)] {
        let message = SetPermanent {
            space: space(),
            topic: "$devices/d/config".into(),
            payload: Bytes::from_static(config.as_bytes()),
            properties: Bytes::new(),
            qos: QoS::AtLeastOnce,
            at: Timestamp::default(),
            origin: None,
            publisher: None,
            tag: None,
        };
        catalog.apply(catalog.applied_index() + 1, Command::SetPermanent(message), &mut Vec::new()).unwrap();
        let keys = json!({ "alarm": { "raise": "json.t > config.?max.orValue(80)" } });
        let response = run_in(&catalog, "$devices/d/events", keys, &[(0.0, r#"{"t":85}"#)]).unwrap();
        assert_eq!((response.changes.len(), response.error.as_str()), (expected, ""), "{config}");
    }
}

#[test]
fn messages_of_no_device_and_alarm_events_are_skipped_before_any_error() {
    for (topic, expected) in [
        ("plant/door", "its publisher is not a device"),
        ("$lifecycle/d/alarm", "alarm rules skip the event alarm"),
    ] {
        let keys = json!({ "alarm": { "raise": "json.open" } });
        let response = run_in(&Catalog::default(), topic, keys, &[(0.0, "not JSON")]).unwrap();
        assert_eq!((response.skipped.as_str(), response.error.as_str()), (expected, ""));
    }
}

#[test]
fn the_items_of_a_message_apply_in_the_order_of_their_times() {
    let keys = json!({
        "each": "json",
        "alarm": {
            "raise": "item.t > 80", "for": "1m", "key": "item.probe", "time": "item.at",
            "labels": { "p": "item.probe", "x": "item.x" },
        },
    });
    let now_s = rookery_engine::clock::now().seconds();
    let iso = Timestamp::default().plus_seconds(now_s - 200).rfc3339();
    let items = json!([
        { "probe": 1, "t": 20, "at": now_s - 100 },
        { "probe": 1, "t": "warm" },
        { "probe": 1.0, "t": 90, "at": iso },
        { "probe": "b", "t": 90, "at": 5 },
        { "probe": "b", "t": 20, "at": now_s + 900 },
    ]);
    let response = run(keys, &[(0.0, &items.to_string())]).unwrap();
    let zero_s = response.changes[0].at_s + 200.0;
    let seen = response.changes.iter().map(|it| {
        format!("{} {} {:.0}", it.key, it.state, it.at_s - if it.key == "1" { zero_s } else { 0.0 })
    });
    assert_eq!(
        seen.collect::<Vec<_>>(),
        ["1 pending -200", "1 raised -140", "1 cleared -100", "b pending 0", "b raised 60"]
    );
    assert_eq!(Vec::from_iter(response.changes[2].labels.clone()), [("p".to_owned(), "1".to_owned())]);
    assert!(response.error.starts_with("at 0 s: item 1: alarm.raise"), "{}", response.error);
}

#[test]
fn without_a_key_the_worst_item_decides() {
    let keys = json!({ "each": "json", "alarm": { "raise": "item.?t > 80" }, "fields": { "t": "item.t" } });
    let response = run(keys, &[(0.0, r#"[{"t":1},{"t":90},{"t":2}]"#), (5.0, r#"[{},{"t":3}]"#)]).unwrap();
    assert_eq!(changes(&response), ["0 raised", "5 cleared"]);
    assert_eq!(response.changes[0].fields, r#"{"t":90}"#);
}

#[test]
fn a_bad_sequence_is_rejected() {
    let rule = || json!({ "alarm": { "raise": "true" } });
    for (keys, lines, key) in [
        (rule(), vec![(5.0, ""), (4.0, "")], "sequence[1].at_s"),
        (rule(), vec![(-1.0, "")], "sequence[0].at_s"),
        (rule(), vec![(f64::NAN, "")], "sequence[0].at_s"),
        (rule(), vec![(1e300, "")], "sequence[0].at_s"),
        (rule(), vec![(0.0, ""); 101], "sequence"),
        (json!({ "http": { "url": "https://example.com" } }), vec![(0.0, "")], "sequence"),
    ] {
        assert_eq!(run(keys, &lines).unwrap_err().key, key);
    }
}

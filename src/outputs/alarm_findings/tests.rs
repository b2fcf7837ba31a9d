//! What readings show, and the problems that follow from the reports of all nodes.

use std::sync::Arc;

use bytes::Bytes;
use rookery_engine::domain::id::{DeviceId, RegistryId};
use rookery_engine::domain::principal::SpaceId;
use rookery_engine::domain::queue::envelope::Envelope;
use rookery_engine::domain::timestamp::Timestamp;
use rookery_engine::mqtt::qos::QoS;
use serde_json::{Value as Json, json};

use super::*;
use crate::alarm_problems::RuleMeasurement;
use crate::backlog::OutputBacklog;
use crate::record::Renderer;
use crate::testing::{catalog_with_devices, with_deep_stack};

const NOW: Timestamp = Timestamp::from_nanoseconds(0).plus_seconds(10_000);

/// One rule on two nodes.
struct WatchedRule {
    renderer: Renderer,
    nodes: [AlarmFindings; 2],
}

impl WatchedRule {
    fn new(mut keys: Json, has_keys: bool) -> Self {
        keys["topics"] = json!(["plant/+"]);
        let space = SpaceId::Registry(RegistryId::new("r"));
        let mut definition = with_deep_stack(|| Definition::read(&keys, &space)).unwrap();
        if !has_keys {
            definition.alarm.as_mut().unwrap().remove_keys();
        }
        Self {
            renderer: Renderer::new(Arc::new(definition), space, String::new()),
            nodes: Default::default(),
        }
    }

    /// The nodes take turns. Without a device, a backend publishes.
    fn publish(&self, device: Option<&str>, topic: &'static str, payload: &'static str, count: usize) {
        let message = QueuedMessage {
            envelope: Some(Box::new(Envelope { device: device.map(DeviceId::new), ..Envelope::default() })),
            ..QueuedMessage::new(NOW, topic.into(), QoS::AtLeastOnce, Bytes::new(), payload.into())
        };
        let records = self.renderer.render(&message, &catalog_with_devices(&["d"])).unwrap().records;
        for node in self.nodes.iter().cycle().take(count) {
            let readings = records.iter().filter_map(|record| Some((&message, record.alarm.as_deref()?)));
            node.note_readings(1, &self.renderer.definition, readings);
        }
    }

    fn problems(&self, revision: u64) -> String {
        problems(OutputBacklog::default(), &self.nodes.each_ref().map(|node| node.report(revision)), true)
    }
}

fn problems(backlog: OutputBacklog, reports: &[Report], is_complete: bool) -> String {
    let measurement = RuleMeasurement { backlog, reports: reports.iter().collect(), is_complete, at: NOW };
    let problems = measurement.problems().into_iter();
    problems
        .map(|it| format!("{}{}: {}\n", it.kind.as_str(), if it.is_warning { "!" } else { "" }, it.message))
        .collect()
}

#[test]
fn ten_messages_on_any_nodes_name_a_key_until_a_value_or_an_edit() {
    let rule = WatchedRule::new(json!({ "alarm": { "raise": "json[json.kind] < json.celcius" } }), true);
    rule.publish(Some("d"), "plant/a", r#"{"kind":"n","n":1}"#, 9);
    rule.publish(Some("d"), "plant/a", r#"{"kind":"from a payload"}"#, 20);
    assert_eq!(rule.problems(1), "");
    rule.publish(Some("d"), "plant/a", r#"{"kind":"n","n":1}"#, 1);
    assert!(rule.problems(1).starts_with("skipping: alarm.raise: 10 messages lacked the key \"celcius\""));
    assert_eq!(rule.problems(2), "");
    rule.publish(Some("d"), "plant/a", r#"{"kind":"n","n":1,"celcius":0}"#, 1);
    assert_eq!(rule.problems(1), "");
}

#[test]
fn a_misspelled_list_of_items_is_named() {
    let rule = WatchedRule::new(json!({ "each": "json.redings", "alarm": { "raise": "item > 1" } }), true);
    rule.publish(Some("d"), "plant/a", r#"{"readings":[2]}"#, 10);
    assert!(rule.problems(1).contains("\"redings\""));
}

#[test]
fn only_the_messages_of_backends_that_give_a_value_count() {
    let rule = WatchedRule::new(json!({ "alarm": { "raise": "json.celsius > 80" } }), true);
    for payload in ["{}", "not JSON", r#"{"celsius":"x"}"#] {
        rule.publish(None, "plant/a", payload, 20);
    }
    assert_eq!(rule.problems(1), "");
    rule.publish(None, "plant/a", r#"{"celsius":20}"#, 10);
    assert!(rule.problems(1).starts_with("skipping: 10 messages of backends"));
}

#[test]
fn a_condition_whose_terms_never_meet_in_one_message_is_named() {
    let raise = "device.id == 'd' && json.open && json.celsius > 80";
    let rule = WatchedRule::new(json!({ "alarm": { "raise": raise } }), true);
    for payload in [r#"{"open":false}"#, r#"{"battery":1}"#] {
        rule.publish(Some("d"), "plant/a", payload, 20);
    }
    assert_eq!(rule.problems(1), "");
    rule.publish(Some("d"), "plant/a", r#"{"open":true}"#, 10);
    assert!(rule.problems(1).contains("met one && term, and lacked the key \"celsius\""));
}

#[test]
fn opposite_topics_are_a_problem_only_for_a_rule_from_format_11() {
    for has_keys in [false, true] {
        let rule = WatchedRule::new(json!({ "alarm": { "raise": "json.hot", "key": "" } }), has_keys);
        for payload in [r#"{"hot":true}"#, r#"{"hot":false}"#, r#"{"hot":true}"#] {
            rule.publish(Some("d"), "plant/a", payload, 1);
        }
        assert_eq!(rule.problems(1), "");
        rule.publish(Some("d"), "plant/b", r#"{"hot":false}"#, 1);
        assert_eq!(rule.problems(1).contains("set alarm.key"), !has_keys);
    }
}

#[test]
fn a_finding_ends_an_hour_after_its_last_occurrence() {
    let (mut count, start) = (RecentCount::default(), now());
    let at = |minutes| start + Duration::from_mins(minutes);
    [0, 59].into_iter().for_each(|minutes| count.add(at(minutes)));
    assert_eq!([count.get(at(118)), count.get(at(119))], [2, 0]);
    count.add(at(119));
    assert_eq!(count.get(at(119)), 1);
}

#[test]
fn waiting_and_lost_work_gives_notices_and_warnings() {
    let ago = |seconds: u64| Some(Timestamp::default().plus_seconds(NOW.seconds() - seconds));
    for (waited_s, dropped_s, expected) in [
        (59, 3600, ""),
        (60, 3600, "lagging: a message"),
        (300, 3600, "lagging!: a message"),
        (0, 3599, "failing!: "),
    ] {
        let mut backlog = OutputBacklog::default();
        (backlog.oldest_at, backlog.last_dropped_at) = (ago(waited_s), ago(dropped_s));
        let found = problems(backlog, &[], true);
        assert!(found.starts_with(expected) && found.is_empty() == expected.is_empty(), "{found}");
    }
    assert_eq!(
        problems(OutputBacklog::default(), &[], false),
        "lagging: a node or partition does not answer\n"
    );
    let node = AlarmFindings::default();
    node.note_refusal(AlarmRefusal::Keys);
    node.note_dead_letter();
    let mut report = node.report(1);
    report.alarm_findings.as_mut().unwrap().review_wait_s = 61;
    let found = problems(OutputBacklog::default(), &[report], true);
    let kinds: Vec<_> = found.lines().filter_map(|line| Some(line.split_once(':')?.0)).collect();
    assert_eq!(kinds, ["lagging", "failing!", "failing"], "{found}");
}

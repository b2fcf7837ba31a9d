//! Reading topic lists, and what `{listed}` grants with them.

use std::assert_matches;

use proptest::prelude::{Strategy, prop_assert_eq, proptest};
use proptest::{collection, sample};
use serde_json::json;

use super::*;
use crate::domain::label_source::LabelSource;
use crate::domain::labels::Labels;
use crate::domain::pattern::DeviceAttributes;
use crate::domain::rights::{DeviceRights, Rights, Rules};
use crate::domain::rule::{Rule, RuleError, check_rules};
use crate::domain::rule_selection::{LISTED_ENTRIES_MAX, select_custom};
use crate::domain::rule_warnings::entry_warnings;
use crate::domain::topic_settings::TopicSettings;

fn read(acl: &Value) -> Result<SuppliedTopics, TopicListError> {
    let paths = |own: &str| vec![own.into(), "acl.all".into()];
    let claims = Claims([("acl".to_owned(), acl.clone())].into_iter().collect());
    TopicSources { publish: paths("acl.pub"), subscribe: paths("acl.sub") }.read(&claims)
}

fn rule(entries: &[impl AsRef<str>]) -> Rule {
    Rule { subscribe: entries.iter().map(SmolStr::new).collect(), ..Rule::default() }
}

#[test]
fn filters_are_merged_and_built_in_topics_are_skipped() {
    let found =
        read(&json!({"pub": ["b", "$SYS/${node}", "a/+"], "sub": null, "all": ["b", "{id}"]})).unwrap();
    assert_eq!(found.list, TopicList::from_checked(["a/+", "b", "{id}"], ["{id}", "b"]));
    assert_eq!(found.list.filters(Action::Subscribe).collect::<Vec<_>>(), ["b", "{id}"]);
    assert_eq!(found.skipped, ["$SYS/${node}".to_owned()].into());
    assert_eq!(found.list.reduced_to_publish("a/x"), TopicList::from_checked(["a/+"], []));
    assert_ne!(TopicList::from_checked(["a"], []), TopicList::from_checked([], ["a"]));
    for empty in [json!(null), json!({}), json!([]), json!({"pub": []})] {
        assert_eq!(read(&empty).map(|it| it.list), Ok(TopicList::default()), "{empty}");
    }
    assert!(found.missing.is_empty());
    assert_eq!(Vec::from_iter(read(&json!({"pub": []})).unwrap().missing), ["acl.all", "acl.sub"]);
}

#[test]
fn a_doubtful_list_is_rejected() {
    let denial = json!([{"permission": "deny", "action": "all", "topic": "#"}]);
    for (acl, expected) in [
        (json!({"pub": "a"}), "acl.pub must be an array of strings"),
        (json!({"sub": ["a", null]}), "acl.sub must be an array of strings"),
        (json!({"all": denial}), "acl.all must be an array of strings"),
        (denial, "acl is not an object"),
        (json!("a"), "acl is not an object"),
        (json!({"pub": ["a/#/b"]}), "invalid filter"),
        (json!({"pub": [""]}), "invalid filter"),
        (json!({"pub": ["a\u{0}#"]}), "invalid filter"),
        (json!({"pub": ["a/${clientid}"]}), "plain MQTT filters"),
        (json!({"pub": ["${username}/#"]}), "plain MQTT filters"),
        (json!({"sub": ["eq a/#"]}), "plain MQTT filters"),
    ] {
        let error = read(&acl).unwrap_err().to_string();
        assert!(error.contains(expected), "{acl}: {error}");
    }
}

#[test]
fn the_limits_count_both_directions_together() {
    let numbered = |count: usize| (0..count).map(|number| number.to_string()).collect::<Vec<_>>();
    assert!(read(&json!({"all": numbered(128)})).is_ok());
    assert_eq!(
        read(&json!({"all": numbered(128), "pub": ["x"]})),
        Err(TopicListError::TooMany { filters: 257 })
    );
    let half = "x".repeat(LISTED_BYTES_MAX / 2);
    assert!(read(&json!({"all": [half]})).is_ok());
    assert_eq!(read(&json!({"all": [half], "sub": ["y"]})), Err(TopicListError::TooLong { bytes: 8193 }));
}

#[test]
fn the_marker_belongs_only_before_a_pattern_for_custom_topics() {
    let error =
        |entry: &str| check_rules(&[rule(&["a", entry])], TopicSettings::default()).pop().map(|it| it.error);
    for entry in ["{listed}#", "{listed}a/{name}/+", "{listed}{client_id}/#"] {
        assert_eq!(error(entry), None, "{entry}");
    }
    for entry in
        ["{listed}$devices/#", "{except}{listed}a", "{listed}{except}a", "a/{listed}", "{listed}{listed}a"]
    {
        assert_eq!(error(entry), Some(RuleError::MisplacedListed), "{entry}");
    }
    assert_matches!(error("{listed}"), Some(RuleError::NoFilter(_)));
    assert_matches!(error("{listed}registries/#"), Some(RuleError::NeedsStrictTopics { .. }));
    let listed = rule(&["{listed}realm/#"]);
    assert_eq!(entry_warnings("{except}realm/admin", &listed.subscribe, Action::Subscribe), [""; 0]);
    assert_eq!(entry_warnings("{except}other/admin", &listed.subscribe, Action::Subscribe).len(), 1);
    assert!(Rules::new(vec![listed]).hidden_by("realm/").is_some());
}

#[test]
fn a_shared_subscription_has_a_list_only_if_all_members_have_the_same() {
    let member = |filter| LabelSource::Operator.with_topics(TopicList::from_checked([], [filter]));
    assert_eq!(member("a").intersect(&member("a")), member("a"));
    for other in [member("#"), LabelSource::Operator, LabelSource::Device] {
        assert!(member("a").intersect(&other).topics().is_empty(), "{other:?}");
        assert!(other.clone().intersect(&member("a")).topics().is_empty(), "{other:?}");
    }
}

#[test]
fn the_index_entries_of_a_session_are_limited_without_losing_topics() {
    let listed: Vec<_> = (0..LISTED_FILTERS_MAX).map(|number| format!("{number}/+")).collect();
    let (topics, labels) =
        (TopicList::from_checked([], listed.iter().map(String::as_str)), Labels::default());
    let rules = Rules::new(vec![rule(&["{listed}#"])]);
    let device = DeviceAttributes { topics: &topics, ..DeviceAttributes::new("d1", "", &labels) };
    let entries = |count: usize| {
        let filters: Vec<_> = (0..count).map(|number| format!("+/{number}")).collect();
        select_custom(&DeviceRights { rules: &rules, device }, &filters)
    };
    assert_eq!(entries(LISTED_ENTRIES_MAX.get() / LISTED_FILTERS_MAX).len(), LISTED_ENTRIES_MAX.get());
    let entries = entries(100);
    assert_eq!(entries.len(), 100);
    let is_covered = |topic| entries.iter().any(|it| matches(&it.pattern, topic) && !it.is_excepted(topic));
    assert_eq!(["255/99", "256/99", "255/100"].map(is_covered), [true, false, false]);
}

fn text(levels: &'static [&'static str], ends: &'static [&'static str]) -> impl Strategy<Value = String> {
    (collection::vec(sample::select(levels), 0..3), sample::select(ends))
        .prop_map(|(levels, end)| [levels, vec![end]].concat().join("/"))
        .prop_filter("topics and filters are not empty", |text| !text.is_empty())
}

fn filter() -> impl Strategy<Value = String> {
    text(&["a", "d1", "", "+", "{id}"], &["a", "", "+", "#", "#"])
}

proptest! {
    #[test]
    fn the_check_of_a_topic_agrees_with_the_listed_permissions_and_the_selection(
        entries in collection::vec((sample::select(&["{listed}", "{listed}", "{except}", ""][..]), filter()), 1..4),
        listed in collection::vec(filter(), 0..4),
        // Each repetition lowers the number of index entries that the filter may have.
        filters in (filter(), sample::select(&[1, 1, 1, 1100][..])).prop_map(|(it, count)| vec![it; count]),
        topics in collection::vec(text(&["a", "d1", "", "{id}"], &["a", "d1", ""]), 20),
    ) {
        let rules = Rules::new(vec![rule(&entries.iter().map(|(marker, it)| format!("{marker}{it}")).collect::<Vec<_>>())]);
        let (list, labels) = (TopicList::from_checked(["#"], listed.iter().map(String::as_str)), Labels::default());
        let device = DeviceAttributes { topics: &list, ..DeviceAttributes::new("d1", "", &labels) };
        let rights = DeviceRights { rules: &rules, device };
        let selected = select_custom(&rights, &filters);
        for topic in &topics {
            let has = |wanted: &str| {
                entries.iter().any(|(marker, it)| *marker == wanted && matches(&it.replace("{id}", "d1"), topic))
            };
            let expected = (has("") || has("{listed}") && listed.iter().any(|it| matches(it, topic))) && !has("{except}");
            prop_assert_eq!(Rights::Device(rights).allow(Action::Subscribe, topic), expected, "{}", topic);
            prop_assert_eq!(rights.list(Action::Subscribe).any(|it| it.covers(topic, |_| true)), expected, "{}", topic);
            let is_selected = selected.iter().any(|it| matches(&it.pattern, topic) && !it.is_excepted(topic));
            prop_assert_eq!(is_selected, expected && matches(&filters[0], topic), "{}", topic);
        }
    }
}

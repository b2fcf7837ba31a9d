//! Compares delivery on a registry's custom topics with a model that checks every filter and permission.

use std::collections::BTreeMap;

use proptest::prelude::{Just, ProptestConfig, Strategy, any, prop};
use proptest::{prop_assert, prop_assert_eq, prop_oneof, proptest};

use super::{Matches, SubscriptionIndex};
use crate::domain::address::CanonicalTopic;
use crate::domain::fixture::{Fixture, principal};
use crate::domain::pattern::EXCEPT;
use crate::domain::permission::{Action, decide};
use crate::domain::resolve::{self, TopicOptions};
use crate::domain::rule_selection;
use crate::domain::subscription::Grant;
use crate::mqtt::qos::QoS;
use crate::mqtt::topic::levels_match;

/// Filters by session, with their QoS.
type Held = BTreeMap<u8, BTreeMap<String, QoS>>;

const WHO: [&str; 4] = ["r", "d1", "d2", "d2"];

fn who(session: u8) -> &'static str {
    WHO[usize::from(session) % WHO.len()]
}

fn levels(words: &'static [&'static str]) -> impl Strategy<Value = String> {
    let levels = prop::collection::vec(prop::sample::select(words), 1..4);
    levels.prop_map(|levels| levels.join("/")).prop_filter("not empty", |text| !text.is_empty())
}

fn with_hash(text: impl Strategy<Value = String>) -> impl Strategy<Value = String> {
    (text, any::<bool>()).prop_map(|(text, hash)| if hash { format!("{text}/#") } else { text })
}

fn pattern() -> impl Strategy<Value = String> {
    prop_oneof![9 => with_hash(levels(&["a", "b", "+", "{id}", "x-{name}"])), 1 => Just("#".to_owned())]
}

fn filter() -> impl Strategy<Value = String> {
    let custom = with_hash(levels(&["a", "b", "+", "d1", "d2", "x-d1", "devices", "temp", "$devices"]));
    prop_oneof![9 => custom, 1 => Just("#".to_owned())]
}

fn names(patterns: &[String]) -> Fixture {
    // Every third entry is an exception.
    let entry =
        |(number, text): (usize, &String)| format!("{}{text}", if number % 3 == 2 { EXCEPT } else { "" });
    let patterns: Vec<String> = patterns.iter().enumerate().map(entry).collect();
    let patterns: Vec<&str> = patterns.iter().map(String::as_str).collect();
    Fixture::with_rules(&["nothing/of/this"], &patterns)
}

/// Updates the index as a node does after a permission, or the subscription to the filter `changed`, has changed.
fn select(
    index: &mut SubscriptionIndex<u8>,
    names: &Fixture,
    held: &Held,
    session: u8,
    changed: Option<&str>,
) {
    let filters =
        held.get(&session).into_iter().flatten().map(|(filter, qos)| (filter.as_str(), Grant::from(*qos)));
    let (who, options) = (principal(who(session)), TopicOptions::default());
    if filters.clone().count() <= 2 {
        index.select(session, rule_selection::select(&who, filters, names, options));
        return;
    }
    let all = rule_selection::select_each(&who, filters, 1, names, options);
    let is_amended = changed.is_some_and(|filter| {
        let selection = all.iter().find(|it| it.0 == filter).map(|it| it.1.clone());
        index.select_filters(session, vec![(filter.into(), selection.unwrap_or_default())]).is_some()
    });
    if !is_amended {
        index.select(session, rule_selection::SessionSelection::ByFilter(all));
    }
}

fn expected(names: &Fixture, held: &Held, topic: &str) -> Option<Vec<(u8, QoS)>> {
    let topic = resolve::publish(&principal("r"), topic, names).ok().filter(|topic| topic.is_custom())?;
    let receives = |(session, filters): (&u8, &BTreeMap<String, QoS>)| {
        let matching = filters.iter().filter(|(filter, _)| levels_match(filter, topic.as_str()));
        let granted = matching.map(|(_, qos)| *qos).max()?;
        decide(&principal(who(*session)), &topic, Action::Subscribe, names).then_some((*session, granted))
    };
    Some(held.iter().filter_map(receives).collect())
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 512, ..ProptestConfig::default() })]

    /// Sessions subscribe and unsubscribe while the rules change. Each must receive exactly one copy of every readable
    /// message that it subscribes to, and nothing else. The index must be empty after all sessions end.
    #[test]
    fn each_session_gets_what_it_asked_for_and_may_read(
        before in prop::collection::vec(pattern(), 1..5),
        after in prop::collection::vec(pattern(), 1..5),
        steps in prop::collection::vec((0u8..8, filter(), any::<bool>(), 0u8..4), 1..40),
        changed_at in 0usize..40,
        topics in prop::collection::vec(levels(&["a", "b", "d1", "d2", "x-d1", "x-d2", "devices"]), 1..20),
    ) {
        let mut names = names(&before);
        let mut index = SubscriptionIndex::new();
        let mut held = Held::new();
        for (number, (session, filter, strong, dice)) in steps.into_iter().enumerate() {
            if number == changed_at {
                names = self::names(&after);
                held.keys().for_each(|session| select(&mut index, &names, &held, *session, None));
            }
            let who = principal(who(session));
            let Some(interest) = resolve::granted(&who, &filter, TopicOptions::default()) else { continue };
            let filters = held.entry(session).or_default();
            if dice == 0 {
                prop_assert_eq!(index.remove(&interest, session), filters.remove(&filter).is_some());
            } else {
                let qos = if strong { QoS::AtLeastOnce } else { QoS::AtMostOnce };
                index.insert(&interest, session, qos);
                filters.insert(filter.clone(), qos);
            }
            select(&mut index, &names, &held, session, Some(&filter));
        }
        let mut found = Matches::new();
        for topic in topics {
            let Some(expected) = expected(&names, &held, &topic) else { continue };
            index.matches(&resolve::publish(&principal("r"), &topic, &names).unwrap(), &[], &mut found);
            prop_assert!(found.groups.iter().all(|group| *group.name == *topic));
            let targets = found.groups.iter().flat_map(|group| group.targets.clone());
            let targets: Vec<_> = targets.map(|(session, granted)| (session, granted.qos())).collect();
            prop_assert_eq!(targets, expected, "{}", topic);
        }
        for (session, filters) in std::mem::take(&mut held) {
            for filter in filters.keys() {
                let interest = resolve::granted(&principal(who(session)), filter, TopicOptions::default());
                prop_assert!(index.remove(&interest.unwrap(), session));
            }
            select(&mut index, &names, &held, session, None);
        }
        prop_assert!(index.holds_nothing());
    }
}

/// Both filters narrow to the same pattern.
#[test]
fn removing_one_of_two_overlapping_filters_keeps_the_other() {
    let names = Fixture::with_rules(&["all"], &["do/{name}/#"]);
    let mut index = SubscriptionIndex::new();
    let mut found = Matches::new();
    let topic = resolve::publish(&principal("r"), "do/d1/reboot", &names).unwrap();
    let mut granted = |filters: &[(&str, QoS)]| {
        index.select(
            1,
            rule_selection::select(
                &principal("d1"),
                filters.iter().copied(),
                &names,
                TopicOptions::default(),
            ),
        );
        index.matches(&topic, &[], &mut found);
        let targets = found.groups.iter().flat_map(|group| group.targets.clone());
        targets.map(|(session, granted)| (session, granted.qos())).collect::<Vec<(u8, QoS)>>()
    };
    assert_eq!(granted(&[("#", QoS::AtLeastOnce), ("do/#", QoS::AtMostOnce)]), [(1, QoS::AtLeastOnce)]);
    assert_eq!(granted(&[("do/#", QoS::AtMostOnce)]), [(1, QoS::AtMostOnce)]);
    assert_eq!(granted(&[]), []);
}

#[test]
fn a_swap_keeps_the_sessions_that_came_changed_or_ended_meanwhile() {
    let index_of = |pattern: &str, sessions: [u8; 3]| {
        let mut index = SubscriptionIndex::new();
        for session in sessions {
            index.select_custom(session, [(pattern.into(), QoS::AtMostOnce.into())].into(), &mut Vec::new());
        }
        index
    };
    let mut index = index_of("live", [1, 2, 4]);
    index.swap_custom(&mut index_of("fresh", [1, 2, 3]), [2, 3, 4].into_iter());
    for (topic, expected) in [("fresh", &[1][..]), ("live", &[2, 4])] {
        let mut found = Matches::new();
        index.matches(&CanonicalTopic::custom(topic), &[], &mut found);
        let sessions: Vec<u8> = found.groups[0].targets.iter().map(|(session, _)| *session).collect();
        assert_eq!(sessions, expected, "{topic}");
    }
    for session in [1, 2, 4] {
        index.select_custom(session, Box::default(), &mut Vec::new());
    }
    assert!(index.holds_nothing());
}

//! Compares both forms of a list with a plain vector.

use proptest::prelude::{Strategy, any, prop};
use proptest::{prop_assert_eq, proptest};
use smol_str::SmolStr;

use super::*;
use crate::domain::stamp::Stamp;
use crate::mqtt::qos::QoS;
use crate::mqtt::topic;
use crate::mqtt::version::Version;

#[test]
fn subscriptions_keep_order_text_and_options() {
    let plain = SubscriptionOptions::from;
    let every_option = SubscriptionOptions {
        qos: QoS::ExactlyOnce,
        no_local: true,
        retain_as_published: true,
        identifier: Some(268_435_455),
    };
    let list = [
        ("$devices/+/events/#", plain(QoS::AtLeastOnce)),
        ("", plain(QoS::AtMostOnce)),
        ("ж\n/1", every_option),
        ("*2", SubscriptionOptions { identifier: Some(1), ..plain(QoS::AtMostOnce) }),
        ("*", plain(QoS::ExactlyOnce)),
        ("3", SubscriptionOptions { no_local: true, ..plain(QoS::AtLeastOnce) }),
    ];
    let subscriptions = Subscriptions::new(list).expect("no NUL");
    assert_eq!(subscriptions.iter().collect::<Vec<_>>(), list);
    assert_eq!(subscriptions.len(), 6);
    assert_eq!(subscriptions.get("ж\n/1"), Some(every_option));
    assert_eq!(subscriptions.get("ж"), None);
    assert!(Subscriptions::default().is_empty() && !subscriptions.is_empty());
    assert_eq!(Subscriptions::default().len(), 0);
    assert_eq!(Subscriptions::new([("a\0b", plain(QoS::AtMostOnce))]), Err(NulInFilter));
}

#[test]
fn a_message_that_two_filters_select_has_the_higher_qos_and_all_that_was_asked_for() {
    let numbered = SubscriptionOptions { identifier: Some(7), ..QoS::AtMostOnce.into() };
    let (plain, numbered) =
        (Grant::new(QoS::ExactlyOnce.into(), Version::V5), Grant::new(numbered, Version::V5));
    for both in [plain.and(numbered), numbered.and(plain)] {
        assert_eq!(both.qos(), QoS::ExactlyOnce);
        assert!(both.has_properties() && both.has_extra_options());
    }
    assert!(!plain.has_extra_options() && !Grant::from(QoS::AtLeastOnce).has_properties());
}

fn levels(words: &'static [&'static str]) -> impl Strategy<Value = String> {
    prop::collection::vec(prop::sample::select(words), 1..4).prop_map(|levels| levels.join("/"))
}

fn filter() -> impl Strategy<Value = SmolStr> {
    let ending = prop::sample::select(&["", "", "/#", "#"][..]);
    (levels(&["", "a", "a-", "+", "$share"]), ending)
        .prop_map(|(text, ending)| if ending == "#" { ending.into() } else { (text + ending).into() })
}

proptest! {
    /// The padding puts the list near the threshold, so that it changes its form in both directions.
    #[test]
    fn a_list_behaves_like_a_vector(
        steps in prop::collection::vec(
            (prop::collection::vec(any::<prop::sample::Index>(), 0..4), prop::collection::vec(filter(), 0..5)),
            1..8,
        ),
        room in 0usize..4,
        names in prop::collection::vec(levels(&["", "a", "a-", "b", "$share"]), 4),
    ) {
        let stamp = |index| Stamp { index, ..Stamp::default() };
        let padding = (0..list::PACKED_MAX.get() - room).map(|number| SmolStr::new(number.to_string()));
        let mut model: Vec<(SmolStr, SubscriptionOptions, Stamp)> =
            padding.map(|filter| (filter, QoS::AtMostOnce.into(), stamp(0))).collect();
        let mut list = Subscriptions::new(model.iter().map(|it| (it.0.as_str(), it.1))).unwrap();
        let mut starts = SubscriptionStarts::new(&list, &vec![stamp(0); list.len()]).unwrap();
        let limits = SubscriptionLimits { count_max: list.len() + 9, may_be_large: false };
        for (step, (removed, added)) in (1..).zip(steps) {
            let removed: Vec<_> = removed.iter().map(|it| it.get(&model[model.len() - 6..]).0.clone()).collect();
            let options = SubscriptionOptions { identifier: Some(step as u32), ..QoS::AtLeastOnce.into() };
            model.retain(|it| !removed.contains(&it.0));
            for filter in &added {
                match model.iter().position(|it| it.0 == *filter) {
                    Some(known) => model[known].1 = options,
                    None if model.len() < limits.count_max => model.push((filter.clone(), options, stamp(step))),
                    None => {}
                }
            }
            let edit = SubscriptionEdit::new(&list, &removed, added.iter().map(|it| Some((it, options))), limits);
            let after = edit.result();
            starts.update(&edit, &after, stamp(step));
            list = after;

            let all = || model.iter().map(|it| (it.0.as_str(), it.1));
            prop_assert_eq!(Vec::from_iter(list.iter()), Vec::from_iter(all()));
            prop_assert_eq!(list.filter_bytes(), all().map(|it| it.0.len()).sum::<usize>());
            let stamps: Vec<_> = model.iter().map(|it| it.2).collect();
            prop_assert_eq!(&starts, &SubscriptionStarts::new(&list, &stamps).unwrap());
            let shared = all().map(|it| it.0).filter(|it| split_shared(it).is_some());
            prop_assert_eq!(Vec::from_iter(list.shared()), Vec::from_iter(shared));
            for name in &names {
                let matching: Vec<_> = model.iter().filter(|it| topic::matches(&it.0, name)).collect();
                let expected: Vec<_> = matching.iter().map(|it| (it.0.as_str(), it.1)).collect();
                prop_assert_eq!(Vec::from_iter(list.matching(name)), expected);
                let older: Vec<_> = matching.iter().filter(|it| it.2 < stamp(step)).map(|it| it.1).collect();
                prop_assert_eq!(starts.matching(&list, name, stamp(step - 1)), older);
            }
        }
    }
}

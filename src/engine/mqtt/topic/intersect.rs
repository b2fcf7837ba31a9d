//! The intersection of two topic filters, which is always a single filter or empty.

use super::{LEVEL_SEPARATOR, levels};

/// The filter of exactly the topic names that both valid filters select, or `None` if there are none. The rule for
/// names that begin with `$` is left to [`super::hides_dollar_topic`], as in [`super::levels_match`].
pub fn intersect(left: &str, right: &str) -> Option<String> {
    let (mut left, mut right) = (levels(left), levels(right));
    let mut both = Vec::new();
    loop {
        match (left.next(), right.next()) {
            (None, None) => break,
            // `#` yields the rest of the other filter, which may end at the parent level (MQTT-4.7.1-2).
            (Some("#"), rest) => {
                both.extend(rest.into_iter().chain(right));
                break;
            }
            (rest, Some("#")) => {
                both.extend(rest.into_iter().chain(left));
                break;
            }
            (Some("+"), Some(level)) | (Some(level), Some("+")) => both.push(level),
            (Some(level), Some(other)) if level == other => both.push(level),
            _ => return None,
        }
    }
    // Topic names are never empty (MQTT-4.7.3-1), so an empty result, as for `/#` and `+`, matches nothing.
    Some(both.join(LEVEL_SEPARATOR.encode_utf8(&mut [0; 4]))).filter(|both| !both.is_empty())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{Strategy, any, prop, prop_assert, prop_assert_eq, proptest};

    use super::*;
    use crate::mqtt::topic::{levels_match, validate_topic_filter};

    #[test]
    fn common_parts() {
        for (left, right, both) in [
            ("#", "cmd/pump-1/#", Some("cmd/pump-1/#")),
            ("cmd/#", "cmd/pump-1/#", Some("cmd/pump-1/#")),
            ("cmd/+/reboot", "cmd/pump-1/#", Some("cmd/pump-1/reboot")),
            ("+/pump-1/+", "cmd/+/reboot", Some("cmd/pump-1/reboot")),
            ("cmd/pump-2/#", "cmd/pump-1/#", None),
            ("a/#", "a", Some("a")),
            ("a/#", "a/#", Some("a/#")),
            ("a/#", "+", Some("a")),
            ("a/+", "a", None),
            ("/#", "+/a", Some("/a")),
            ("a", "a/b", None),
            ("/#", "+", None),
        ] {
            assert_eq!(intersect(left, right).as_deref(), both, "{left} and {right}");
        }
    }

    fn filter() -> impl Strategy<Value = String> {
        let levels = prop::collection::vec(prop::sample::select(vec!["", "a", "b", "+"]), 0..5);
        (levels, any::<bool>())
            .prop_map(|(mut levels, ends_with_hash)| {
                levels.extend((ends_with_hash || levels.is_empty()).then_some("#"));
                levels.join("/")
            })
            .prop_filter("a filter is not empty", |filter| !filter.is_empty())
    }

    proptest! {
        #[test]
        fn selects_what_both_select(
            left in filter(),
            right in filter(),
            topics in prop::collection::vec("[ab]|[ab]?(/[ab]?){1,5}", 1..50),
        ) {
            let both = intersect(&left, &right);
            prop_assert_eq!(&both, &intersect(&right, &left));
            if let Some(both) = &both {
                prop_assert!(validate_topic_filter(both).is_ok(), "{} and {} give {:?}", left, right, both);
            }
            for topic in topics {
                let expected = levels_match(&left, &topic) && levels_match(&right, &topic);
                let found = both.as_deref().is_some_and(|both| levels_match(both, &topic));
                prop_assert_eq!(found, expected, "{} and {} on {:?}", left, right, topic);
            }
        }
    }
}

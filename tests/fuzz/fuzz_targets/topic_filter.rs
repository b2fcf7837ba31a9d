//! Any two strings, as filter and topic name: validation and matching agree with their definition.
//!
//! The input is the filter, a line feed, and the topic name.

#![cfg_attr(not(test), no_main)]

use rookery_engine::mqtt::topic::{
    TOPIC_BYTES_MAX, TOPIC_LEVELS_MAX, has_wildcard, hides_dollar_topic, level_count, levels, levels_match,
    matches, validate_topic_filter, validate_topic_name,
};

#[cfg(not(test))]
libfuzzer_sys::fuzz_target!(|input: &str| fuzz(input));

pub fn fuzz(input: &str) {
    let (filter, topic) = input.split_once('\n').unwrap_or((input, "a/b"));
    assert_eq!(validate_topic_filter(filter).is_ok(), is_filter(filter), "{filter:?}");
    assert_eq!(validate_topic_name(topic).is_ok(), is_name(topic), "{topic:?}");
    // Matching must not panic on any strings, but its result is checked only for valid ones.
    let found = levels_match(filter, topic);
    let (Ok(()), Ok(())) = (validate_topic_filter(filter), validate_topic_name(topic)) else { return };
    let filter_levels: Vec<&str> = levels(filter).collect();
    let topic_levels: Vec<&str> = topic.split('/').collect();
    assert_eq!(found, is_match(&filter_levels, &topic_levels), "{filter:?} and {topic:?}");
    let hidden = topic.starts_with('$') && matches!(filter_levels.first(), Some(&"+" | &"#"));
    assert_eq!(hides_dollar_topic(filter, topic), hidden);
    assert_eq!(matches(filter, topic), found && !hidden);
    if !has_wildcard(filter) {
        assert_eq!(found, filter == topic);
        assert_eq!(validate_topic_name(filter), Ok(()));
    }
}

fn is_within_limits(topic: &str) -> bool {
    !topic.is_empty() && topic.len() <= TOPIC_BYTES_MAX && level_count(topic) <= TOPIC_LEVELS_MAX
}

fn is_name(topic: &str) -> bool {
    is_within_limits(topic) && !topic.contains(['+', '#', '\0'])
}

fn is_filter(filter: &str) -> bool {
    let last = level_count(filter) - 1;
    is_within_limits(filter)
        && filter.split('/').enumerate().all(|(index, level)| match level {
            "+" => true,
            "#" => index == last,
            literal => !literal.contains(['+', '#', '\0']),
        })
}

/// A recursive model of MQTT 4.7.1. Validation has already bounded the depth.
fn is_match(filter: &[&str], topic: &[&str]) -> bool {
    match (filter, topic) {
        ([], []) | (["#"], _) => true,
        (["+", filter @ ..], [_, topic @ ..]) => is_match(filter, topic),
        ([left, filter @ ..], [right, topic @ ..]) => left == right && is_match(filter, topic),
        _ => false,
    }
}

//! How an alarm rule makes its keys, and what an edit does to that.

use rookery_engine::domain::alarm::AlarmKey;
use rookery_engine::domain::output::Output;
use rookery_engine::mqtt::topic;
use serde_json::Value as Json;
use smol_str::SmolStr;

use crate::expression::Expression;

/// Where the key of a reading comes from.
#[derive(Debug)]
pub(crate) enum AlarmKeySource {
    /// One alarm per device.
    Empty,
    Expression(Expression),
    /// What the wildcards of the first matching filter match.
    Wildcards(Vec<SmolStr>),
}

impl AlarmKeySource {
    /// Whether every key of `earlier` is still made in the same way.
    pub fn continues(&self, earlier: &Self) -> bool {
        match (self, earlier) {
            (Self::Empty, Self::Empty) => true,
            (Self::Expression(own), Self::Expression(earlier)) => own.source == earlier.source,
            (Self::Wildcards(own), Self::Wildcards(earlier)) => keep_their_topics(earlier, own),
            _ => false,
        }
    }
}

/// Whether each of the `earlier` filters is among the `later` ones, and no overlapping filter has moved in front of it.
/// The first filter that matches a topic makes its key.
fn keep_their_topics(earlier: &[SmolStr], later: &[SmolStr]) -> bool {
    earlier.iter().enumerate().all(|(index, filter)| {
        let takes_topics =
            |other: &SmolStr| !earlier[..index].contains(other) && topic::intersect(other, filter).is_some();
        later
            .iter()
            .position(|it| it == filter)
            .is_some_and(|position| !later[..position].iter().any(takes_topics))
    })
}

/// Whether a filter has a wildcard other than that for the owner of a built-in topic.
pub(super) fn has_key_wildcard(filter: &str) -> bool {
    let owner_levels = if filter.starts_with('$') { 2 } else { 0 };
    filter.split('/').skip(owner_levels).any(|level| matches!(level, "+" | "#"))
}

/// The levels of `name` that the wildcards of the first matching filter match, without the first that `is_owner`
/// accepts. `None` if no filter matches.
pub(crate) fn wildcard_key(
    filters: &[SmolStr],
    name: &str,
    is_owner: impl Fn(&str) -> bool,
) -> Option<AlarmKey> {
    let filter = filters.iter().find(|filter| topic::matches(filter, name))?;
    // Only `#` matches levels beyond the end of a filter.
    let patterns = filter.split('/').chain(std::iter::repeat("#"));
    let matched = name.split('/').zip(patterns).filter(|(_, pattern)| matches!(*pattern, "+" | "#"));
    let mut levels: Vec<&str> = matched.map(|(level, _)| level).collect();
    if let Some(owner) = levels.iter().position(|level| is_owner(level)) {
        levels.remove(owner);
    }
    Some(AlarmKey::new(&levels.join("/")))
}

/// Whether the requested `keys` describe a rule of format 11, which has one alarm per device. A stored one stays so
/// until it states `key` or `each`, or changes `topics`. Exports state an empty `key` for it, which this removes again.
pub(crate) fn stays_keyless(
    keys: &mut Json,
    before: Option<&Output>,
    stored: &Json,
    supports_keys: bool,
) -> bool {
    let has_keys =
        keys["alarm"]["key"].as_str().is_some_and(|key| !key.is_empty()) || !keys["each"].is_null();
    let is_unchanged = before.and_then(|it| it.alarm).is_some_and(|rule| !rule.has_keys)
        && keys["topics"] == stored["topics"];
    let is_keyless = !has_keys && (is_unchanged || !supports_keys);
    let Some(alarm) = keys.get_mut("alarm").and_then(Json::as_object_mut).filter(|_| is_keyless) else {
        return false;
    };
    alarm.remove("key");
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_key_is_what_the_wildcards_match_without_the_device() {
        for (filter, name, expected) in [
            ("$devices/+/events/probe/+", "$devices/d/events/probe/1", Some("1")),
            ("$devices/+/events/#", "$devices/d/events", Some("")),
            ("$devices/+/events/#", "$devices/d/events/a/d", Some("a/d")),
            ("plant/+/+/celsius", "plant/hall/pump/celsius", Some("hall")),
            ("+/x/#", "a/x/b/c", Some("a/b/c")),
            ("plant/+", "site/d", None),
        ] {
            let key = wildcard_key(&["other".into(), filter.into()], name, |it| ["d", "pump"].contains(&it));
            assert_eq!(key.as_ref().map(AlarmKey::as_str), expected, "{filter} {name}");
        }
        assert_eq!(
            ["$devices/+/events", "$devices/+/events/+", "+/a"].map(has_key_wildcard),
            [false, true, true]
        );
    }
}

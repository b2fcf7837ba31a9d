//! Finds the stored messages that a topic filter matches.
//!
//! This is a skip scan: when a topic differs from the filter at some level, the scan continues at the next possible
//! match. Non-matching subtrees are skipped regardless of their size. The scan compares only topics, and unpacks
//! only matches.

use std::ops::Bound;
use std::sync::Arc;

use super::space_messages::{MessageRow, SpaceMessages};
use crate::domain::catalog::entity::StoredMessage;
use crate::domain::visits;

/// The scan steps over this many topics before it searches from the root, which costs about as much.
const STEPS_MAX: usize = 8;

/// Between two comparisons, the scan passes this many topics that have the wrong ending. That test is far cheaper than
/// a comparison, but does not find the subtrees that can be skipped.
const WRONG_ENDINGS_MAX: usize = 15;

/// The messages whose topics a filter matches, in string order.
pub(in crate::domain::catalog) fn matches(
    topics: &SpaceMessages,
    filter: &str,
) -> impl Iterator<Item = Arc<StoredMessage>> {
    matches_from(topics, filter, Bound::Unbounded)
}

/// Like [`matches()`], but starts at `start`.
pub(super) fn matches_from<'a, 'f>(
    topics: &'a SpaceMessages,
    filter: &'f str,
    start: Bound<&str>,
) -> impl Iterator<Item = Arc<StoredMessage>> + use<'a, 'f> {
    examine(topics, filter, start).filter(|(_, is_match)| *is_match).map(|(row, _)| row.message())
}

/// Each message that the scan compares with the filter, and whether it matches.
pub(super) fn examine<'a, 'f>(
    topics: &'a SpaceMessages,
    filter: &'f str,
    start: Bound<&str>,
) -> impl Iterator<Item = (MessageRow<'a>, bool)> + use<'a, 'f> {
    let search = move |start: Bound<&str>| {
        visits::note();
        topics.rows_from(start)
    };
    // Every match begins with the text before the first wildcard. `a/#` also matches `a`.
    let prefix = filter.find(['+', '#']).map_or(filter, |at| filter[..at].trim_end_matches('/'));
    let mut later = search(match start {
        Bound::Included(topic) | Bound::Excluded(topic) if topic >= prefix => start,
        _ => Bound::Included(prefix),
    });
    // Every match ends with the text after the last wildcard.
    let ending = filter.rsplit(['+', '#']).next().unwrap_or_default();
    let (levels, mut next_possible) = (Vec::from_iter(filter.split('/')), String::new());
    let mut buffer = Vec::new();
    std::iter::from_fn(move || {
        let mut numbered = later.by_ref().enumerate();
        let (_, mut row) =
            numbered.find(|(passed, it)| *passed == WRONG_ENDINGS_MAX || it.topic_ends_with(ending))?;
        let mut step = 1;
        let topic = loop {
            let topic = row.topic_in(&mut buffer);
            if *topic >= *next_possible {
                break topic;
            }
            if step == STEPS_MAX {
                later = search(Bound::Included(&next_possible));
            }
            (row, step) = (later.next()?, step + 1);
        };
        next_possible.clear();
        topic.starts_with(prefix).then(|| (row, compare(topic, &levels, &mut next_possible)))
    })
}

/// Whether a topic matches. If not, may write a lower bound of the next match to the empty `next_possible`.
fn compare(topic: &str, levels: &[&str], next_possible: &mut String) -> bool {
    if topic.starts_with('$') && matches!(levels.first(), Some(&("+" | "#"))) {
        // A wildcard at the beginning selects no built-in topic (MQTT-4.7.2-1), and `%` follows `$` in ASCII.
        next_possible.push('%');
        return false;
    }
    let (mut start, mut own_levels) = (0, topic.as_bytes().split(|byte| *byte == b'/'));
    for &level in levels {
        if level == "#" {
            return true;
        }
        let Some(own) = own_levels.next() else { return false };
        if level != "+" && own != level.as_bytes() {
            skip_to_level(topic, &topic[..start], level, next_possible);
            return false;
        }
        start += own.len() + 1;
    }
    let has_more_levels = own_levels.next().is_some();
    if has_more_levels {
        skip_subtree(&topic[..start], next_possible);
    }
    !has_more_levels
}

/// Writes the first string after `topic` that could have `level` under `parent`. `parent` includes its trailing slash.
fn skip_to_level(topic: &str, parent: &str, level: &str, next_possible: &mut String) {
    match topic[parent.len()..].strip_prefix(level) {
        None if topic[parent.len()..] < *level => next_possible.extend([parent, level]),
        Some(rest) if rest < "/" => next_possible.extend([parent, level, "/"]),
        _ => skip_subtree(parent, next_possible),
    }
}

/// Writes a string above all topics with `prefix`, which is empty or ends with a slash. `0` follows `/` in ASCII.
fn skip_subtree(prefix: &str, next_possible: &mut String) {
    match prefix.strip_suffix('/') {
        Some(levels) => next_possible.extend([levels, "0"]),
        None => next_possible.push(char::MAX),
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use proptest::prelude::{Strategy, prop_assert_eq, proptest};

    use super::*;
    use crate::domain::timestamp::Timestamp;
    use crate::mqtt::qos::QoS;
    use crate::mqtt::topic::filter;

    fn space_of<'a>(topics: impl IntoIterator<Item = &'a str>) -> SpaceMessages {
        let message = |topic: &str| StoredMessage {
            topic: Arc::from(topic),
            payload: Bytes::from_static(b"x"),
            properties: Box::default(),
            qos: QoS::AtLeastOnce,
            index: 1,
            offset: 0,
            at: Timestamp::default(),
            publisher: None,
        };
        let mut space = SpaceMessages::default();
        topics.into_iter().for_each(|topic| space.insert(&Arc::new(message(topic))));
        space
    }

    fn selected(topics: &SpaceMessages, filter: &str) -> Vec<String> {
        matches(topics, filter).map(|message| message.topic.to_string()).collect()
    }

    #[test]
    fn wildcards_find_stored_topics() {
        let topics = space_of([
            "$devices/d1/state",
            "$devices/d1/state/a",
            "$devices/d1/state-x",
            "$devices/d1/state/b",
            "$devices/d1/config",
            "$devices/d2/state",
            "$devices/d2/state/",
            "$registries/r/config",
        ]);
        let under_d1 = ["$devices/d1/state", "$devices/d1/state/a", "$devices/d1/state/b"];
        assert_eq!(selected(&topics, "$devices/d1/state/#"), under_d1);
        assert_eq!(selected(&topics, "$devices/+/state"), ["$devices/d1/state", "$devices/d2/state"]);
        assert_eq!(selected(&topics, "$devices/d2/state/+"), ["$devices/d2/state/"]);
        assert_eq!(selected(&topics, "$registries/r/config/#"), ["$registries/r/config"]);
        assert!(selected(&topics, "$registries/r/state").is_empty());
    }

    #[test]
    fn a_literal_level_behind_a_plus_is_found_by_seeking() {
        // Many topics, and a wildcard over all of them. The steps are bounded by the devices, not by the topics.
        let many: Vec<String> =
            (0..50).flat_map(|d| (0..200).map(move |t| format!("$devices/d{d}/state/{t}"))).collect();
        let topics = space_of(many.iter().map(String::as_str));
        assert_eq!(selected(&topics, "$devices/+/state/7").len(), 50);
        assert_eq!(selected(&topics, "$devices/+/config/7").len(), 0);
    }

    /// Each topic that did not match cost a search from the root.
    #[test]
    fn small_subtrees_are_stepped_over() {
        let searches = [100, 1000].map(|sites| {
            let names: Vec<String> = (0..sites).map(|site| format!("site/{site}/state")).collect();
            let topics = space_of(names.iter().map(String::as_str));
            visits::during(|| assert!(selected(&topics, "site/+/alarm").is_empty())).0
        });
        assert_eq!(searches, [1, 1]);
    }

    fn text(levels: &'static [&'static str]) -> impl Strategy<Value = String> {
        proptest::collection::vec(proptest::sample::select(levels), 1..5).prop_map(|levels| levels.join("/"))
    }

    proptest! {
        #[test]
        fn selection_equals_matching_one_by_one(
            topics in proptest::collection::btree_set(text(&["", "!", "$a", "%", "a", "a-", "a0", "b", "~", "é"]), 0..40),
            head in text(&["", "!", "$a", "a", "a-", "+", "b", "~"]),
            hash in proptest::bool::ANY,
        ) {
            let filter = if hash { format!("{head}/#") } else { head };
            let space = space_of(topics.iter().map(String::as_str));
            let expected: Vec<String> =
                topics.iter().filter(|topic| filter::matches(&filter, topic)).cloned().collect();
            prop_assert_eq!(selected(&space, &filter), expected);
        }
    }
}

//! Converts AWS policy wildcards to MQTT filters. In a policy, `*` matches any text, including `/`, and `?` matches one
//! character. `+` and `#` are literals.

use crate::import::rights::topics::{DeniedTopics, SourceFilter, TopicSet};

const WILDCARDS: [char; 2] = ['*', '?'];
const MQTT_WILDCARDS: [char; 2] = ['+', '#'];

pub const PARTLY: &str = "`*` and `?` in a policy can match part of a level or several levels; rules match only whole \
    levels. Add a rule only for topics that devices use, because one for this filter may allow more than AWS did";

/// A policy's pattern for a topic, topic filter or client ID, with one thing's variables substituted.
#[derive(Clone, Debug)]
pub struct Glob(pub SourceFilter);

/// Whether a pattern matches a text.
pub fn matches(pattern: &str, text: &str) -> bool {
    matches_with(pattern, text, |_| true)
}

/// Like [`matches`], but `?` matches only characters that satisfy `is_one`.
fn matches_with(pattern: &str, text: &str, is_one: impl Fn(char) -> bool) -> bool {
    let (mut pattern, mut text) = (pattern.chars(), text.chars());
    // Backtracking point: the pattern after the last `*`, and the text that the `*` has not consumed.
    let mut retry = None;
    loop {
        let before = text.clone();
        match (pattern.next(), text.next()) {
            (Some('*'), _) if pattern.as_str().is_empty() => return true,
            (Some('*'), _) => {
                text = before;
                retry = Some((pattern.clone(), text.clone()));
            }
            (None, None) => return true,
            (Some('?'), Some(character)) if is_one(character) => {}
            (Some(expected), Some(character)) if expected == character => {}
            _ => {
                let Some((behind, rest)) = &mut retry else { return false };
                if rest.next().is_none() {
                    return false;
                }
                (pattern, text) = (behind.clone(), rest.clone());
            }
        }
    }
}

/// The suffixes of `pattern` that can remain after matching the prefix `beginning`.
pub fn behind<'a>(pattern: &'a str, beginning: &str) -> Vec<&'a str> {
    let mut rests = Vec::new();
    for (at, character) in pattern.char_indices() {
        // A `*` can match both the end of the prefix and what follows, so it belongs to both parts.
        let is_star = character == '*';
        if matches(&pattern[..at + usize::from(is_star)], beginning) {
            rests.push(&pattern[at..]);
        }
    }
    rests
}

impl Glob {
    /// Whether the pattern has a wildcard.
    pub fn is_open(&self) -> bool {
        self.0.text.contains(WILDCARDS)
    }

    /// The topics that the pattern matches. Each filter in `hints` is granted if the pattern covers it entirely.
    pub fn topics(&self, written: &str, hints: &[SourceFilter]) -> TopicSet {
        // Topic names cannot contain MQTT wildcards.
        if self.0.text.contains(MQTT_WILDCARDS) {
            return TopicSet::default();
        }
        // Use `+/#` because `a/#` would also match `a`.
        let (inner, outer) = (self.example("+/#"), self.outer("+/#"));
        let mut topics = TopicSet::default();
        if inner.as_ref() != Some(&outer) {
            topics = TopicSet::part_of(outer, written, PARTLY);
            topics.sure.extend(hints.iter().filter(|hint| self.covers(hint)).cloned());
        }
        topics.sure.extend(inner);
        topics
    }

    /// The topics reachable through wildcard subscriptions that match the pattern and are not denied.
    pub fn subscribed(&self, written: &str, is_denied: impl Fn(&str) -> bool) -> TopicSet {
        let (example, outer) = (self.example("#").filter(|it| !is_denied(&it.text)), self.outer("#"));
        let mut topics = match example.as_ref() == Some(&outer) || !outer.is_valid() {
            true => TopicSet::default(),
            false if self.is_open() => TopicSet::part_of(outer, written, PARTLY),
            false => TopicSet::part_of(outer, written, "the subscription may be denied"),
        };
        topics.sure.extend(example);
        topics
    }

    /// An upper bound: a filter that covers everything that the pattern can match.
    fn outer(&self, end: &str) -> SourceFilter {
        self.0.cut(|level| level.contains(WILDCARDS), end)
    }

    /// A lower bound: a broad filter that the pattern matches. A `*` becomes `end` as the last level and `+` as any
    /// other level, and is dropped within a level.
    fn example(&self, end: &str) -> Option<SourceFilter> {
        if self.0.text == "*" {
            return Some(SourceFilter::literal("#"));
        }
        let last = self.0.text.matches('/').count();
        let levels = self.0.levels().enumerate().map(|(position, level)| match level {
            ("*", _) if position == last => (end, end),
            ("*", _) => ("+", "+"),
            level => level,
        });
        let mut example = SourceFilter::of_levels(levels);
        for text in [&mut example.text, &mut example.template] {
            if text.ends_with('*') {
                text.push_str("/#");
            }
            text.retain(|character| character != '*');
        }
        Some(example).filter(|example| !example.text.contains('?') && example.is_valid())
    }
}

impl DeniedTopics for Glob {
    fn as_exception(&self) -> (SourceFilter, bool) {
        let outer = self.outer("+/#");
        let is_exact = self.example("+/#").as_ref() == Some(&outer);
        (outer, is_exact)
    }

    fn covers(&self, filter: &SourceFilter) -> bool {
        // An MQTT wildcard stands for many strings, so only `*` can match it, not `?`.
        let takes = |text| matches_with(&self.0.text, text, |character| !MQTT_WILDCARDS.contains(&character));
        !self.0.text.contains(MQTT_WILDCARDS)
            && takes(&filter.text)
            && filter.text.strip_suffix("/#").is_none_or(takes)
    }

    fn touches(&self, filter: &SourceFilter) -> bool {
        let pattern = &self.0.text;
        if pattern.contains(MQTT_WILDCARDS) || !self.outer("+/#").touches(filter) {
            return false;
        }
        // Compare only prefixes and suffixes: between their first and last wildcards, two patterns can always overlap.
        let may_meet = |text: &str| match text.rsplit_once(MQTT_WILDCARDS) {
            None => matches(pattern, text),
            Some((_, end)) => {
                let beginning = text.split(MQTT_WILDCARDS).next().unwrap_or_default();
                agree(pattern.chars(), beginning.chars()) && agree(pattern.chars().rev(), end.chars().rev())
            }
        };
        may_meet(&filter.text) || filter.text.strip_suffix("/#").is_some_and(may_meet)
    }
}

/// Whether the pattern matches the text up to the first `*`, or until either ends.
fn agree(pattern: impl Iterator<Item = char>, text: impl Iterator<Item = char>) -> bool {
    pattern
        .take_while(|it| *it != '*')
        .zip(text)
        .all(|(expected, found)| expected == '?' || expected == found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_as_in_a_policy() {
        for (pattern, text) in
            [("*", ""), ("a*c", "a/b/c"), ("a?c", "aжc"), ("*b*b", "abbab"), ("a/+", "a/+")]
        {
            assert!(matches(pattern, text), "{pattern} {text}");
        }
        for (pattern, text) in [("a/*", "a"), ("a?", "a"), ("*b", "ba"), ("a/+", "a/b"), ("", "a")] {
            assert!(!matches(pattern, text), "{pattern} {text}");
        }
    }

    #[test]
    fn the_kind_of_a_resource_may_have_wildcards_too() {
        assert_eq!(behind("topic/a/*", "topic/"), ["a/*"]);
        assert_eq!(behind("topic/a/*", "topicfilter/"), [""; 0]);
        assert_eq!(behind("topic*", "topicfilter/"), ["*"]);
        assert_eq!(behind("*/a", "topic/"), ["*/a", "/a", "a"]);
    }
}

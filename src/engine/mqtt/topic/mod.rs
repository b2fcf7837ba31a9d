//! Topic names and topic filters (MQTT 4.7): validation and matching, plain and without recursion.
//!
//! Knows nothing of `$devices`, aliases or any other meaning of a topic. A topic is compared byte by byte,
//! without normalisation of slashes, case or Unicode (MQTT-4.7.3-4, U-T1).
//!
//! A name or filter is rejected if it exceeds either limit:
//! * [`TOPIC_BYTES_MAX`], fixed by the standard;
//! * [`TOPIC_LEVELS_MAX`], ours, because trees that are built from topics must stay shallow.
//!
//! Reading order: [`name`], [`filter`], then [`intersect`], the common part of two filters.

pub mod filter;
pub mod intersect;
pub mod name;

pub use filter::{
    TopicFilterError, has_wildcard, hides_dollar_topic, levels_match, matches, validate_topic_filter,
};
pub use intersect::intersect;
pub use name::{TopicNameError, validate_topic_name};

/// Longest topic name or filter, in bytes: its length has 16 bits (MQTT-4.7.3-3).
pub const TOPIC_BYTES_MAX: usize = u16::MAX as usize;

/// Maximum number of levels of a topic name or filter. Documented topics have fewer than ten; a subtopic of 1024
/// characters may have more, and is then refused: a publish as a violation, a filter with 0x80.
pub const TOPIC_LEVELS_MAX: usize = 200;

/// The separator of levels.
pub const LEVEL_SEPARATOR: char = '/';

/// The levels of a topic name or filter from left to right. There is always at least one; `a//b/` has the
/// four levels `a`, empty, `b`, empty.
#[inline]
pub fn levels(topic: &str) -> std::str::Split<'_, char> {
    topic.split(LEVEL_SEPARATOR)
}

/// Number of levels: one more than slashes.
#[inline]
pub fn level_count(topic: &str) -> usize {
    topic.bytes().filter(|byte| *byte == b'/').count() + 1
}

/// Whether a topic of this length could have too many levels. Avoids counting them for ordinary topics.
#[inline]
const fn may_exceed_levels(bytes: usize) -> bool {
    bytes >= TOPIC_LEVELS_MAX
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn levels_are_split_without_normalisation() {
        for (topic, expected) in [
            ("a", &["a"][..]),
            ("/", &["", ""]),
            ("a//b/", &["a", "", "b", ""]),
            ("$devices/D/events", &["$devices", "D", "events"]),
        ] {
            assert_eq!(levels(topic).collect::<Vec<_>>(), expected);
            assert_eq!(level_count(topic), expected.len());
        }
    }
}

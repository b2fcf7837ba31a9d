//! Compares the filters that a bridge receives with those that it sends.
//!
//! With MQTT 5, an overlap is safe: the bridge subscribes with No Local, and skips messages that carry its own tag. A
//! shared subscription cannot have No Local (MQTT-3.8.3-4), so the remote broker may hand the bridge's own messages
//! back to it instead of to another member.

use rookery_egress::error::InvalidKey;
use rookery_engine::domain::output::Intake;
use rookery_engine::mqtt::topic::intersect;

use super::Definition;
use super::target::{TargetKeys, is_shared, split_shared};

/// A bridge removes the leading `$` of a topic.
fn first_overlap<'a>(topics: &'a [impl AsRef<str>], filter: &str) -> Option<&'a str> {
    let mut topics = topics.iter().map(AsRef::as_ref);
    topics.find(|topic| intersect(topic.trim_start_matches('$'), filter.trim_start_matches('$')).is_some())
}

/// The first of `topics` that selects messages which the `receive` filter also matches.
pub(super) fn sent_topic<'a>(topics: &'a [impl AsRef<str>], filter: &str) -> Option<&'a str> {
    first_overlap(topics, split_shared(filter).1)
}

/// Why a `receive` filter is rejected, if it is. Stored and existing fleet files may have a shared filter that overlaps
/// only after its `$share/GROUP/`, so that gets a [warning](Definition::overlap_warnings) instead.
pub(super) fn forbidden(topics: &[String], filter: &str) -> Option<String> {
    let topic = first_overlap(topics, filter).filter(|_| is_shared(filter))?;
    Some(format!("is a shared subscription and overlaps {topic:?} of `topics`, which would be a loop"))
}

impl Definition {
    /// The bridge's `receive` filters, and the filters that it sends. Both are empty for other targets.
    fn bridge_filters(&self) -> (&[String], Vec<&str>) {
        match (&self.target, &self.intake) {
            (TargetKeys::Mqtt(mqtt), Intake::Topics(topics)) => {
                (&mqtt.receive, topics.iter().map(AsRef::as_ref).collect())
            }
            _ => (&[], Vec::new()),
        }
    }

    /// A warning for each shared subscription that can receive the bridge's own messages.
    pub fn overlap_warnings(&self) -> Vec<InvalidKey> {
        let (receive, topics) = self.bridge_filters();
        let shared = receive.iter().enumerate().filter(|(_, filter)| is_shared(filter));
        let warnings = shared.filter_map(|(index, filter)| {
            let rule = format!(
                "is a shared subscription and overlaps {:?} of `topics`: the bridge discards its own messages, so \
                 the other members miss some of them",
                sent_topic(&topics, filter)?
            );
            Some(InvalidKey::new(format!("mqtt.receive[{index}]"), rule))
        });
        warnings.collect()
    }
}

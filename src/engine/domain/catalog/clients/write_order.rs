//! What orders the writes of a topic: when a message arrived, and when a topic without a message was last written.

use imbl::{OrdMap, OrdSet};
use rookery_thresholds::Threshold;
use sha2::{Digest as _, Sha256};

use crate::domain::principal::SpaceId;
use crate::domain::timestamp::Timestamp;

/// How many cleared topics are remembered, and for how long. The oldest makes room for a new one.
const CLEARED_TOPICS_MAX: Threshold = Threshold::new(50_000, 200);
const CLEARED_AGE_MAX_S: u64 = 3600;
/// Each stored message forgets at most this many cleared topics because of their age.
const FORGOTTEN_MAX: usize = 32;
/// The memory of one cleared topic.
const CLEARED_TOPIC_BYTES: u64 = 120;

/// A point in the cluster's history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Moment {
    pub index: u64,
    pub at: Timestamp,
}

/// The later writes of its topic because of which a delayed message is skipped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum YieldsTo {
    /// None. The publisher learns from the acknowledgement when the message takes effect.
    Nothing,
    /// Deletions, and messages with QoS 1 or 2. Two QoS 0 feeds of one topic therefore both arrive whole.
    Acknowledged,
    Any,
}

/// Describes a message that has waited before it was proposed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Delay {
    /// When the node read the message, and the last log entry that it had applied then.
    pub arrival: Moment,
    pub yields_to: YieldsTo,
}

/// A truncated SHA-256 of a space and a topic, so that no tenant can provoke a collision.
pub type TopicDigest = [u8; 16];

/// When topics lost their stored messages, by a deletion or by expiry.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(in crate::domain::catalog) struct ClearedTopics {
    by_topic: OrdMap<TopicDigest, Moment>,
    by_age: OrdSet<(Timestamp, TopicDigest)>,
}

impl ClearedTopics {
    pub(in crate::domain::catalog) fn iter(&self) -> impl Iterator<Item = (TopicDigest, Moment)> {
        self.by_topic.iter().map(|(digest, written)| (*digest, *written))
    }

    pub(in crate::domain::catalog) fn insert(&mut self, digest: TopicDigest, written: Moment) {
        if let Some(old) = self.by_topic.insert(digest, written) {
            self.by_age.remove(&(old.at, digest));
        }
        self.by_age.insert((written.at, digest));
    }

    pub(super) fn last_write(&self, space: &SpaceId, topic: &str) -> Option<Moment> {
        self.by_topic.get(&topic_digest(space, topic)).copied()
    }

    pub(super) fn memory_bytes(&self) -> u64 {
        self.by_topic.len() as u64 * CLEARED_TOPIC_BYTES
    }

    /// `written` is the time of the deletion, or of the message that has expired.
    pub(super) fn note(&mut self, space: &SpaceId, topic: &str, written: Moment) {
        self.insert(topic_digest(space, topic), written);
        if self.by_topic.len() > CLEARED_TOPICS_MAX.get() {
            self.forget_oldest();
        }
    }

    pub(super) fn forget_old(&mut self, now: Timestamp) {
        for _ in 0..FORGOTTEN_MAX {
            if self.by_age.get_min().is_none_or(|(at, _)| at.plus_seconds(CLEARED_AGE_MAX_S) > now) {
                return;
            }
            self.forget_oldest();
        }
    }

    fn forget_oldest(&mut self) {
        if let Some((_, digest)) = self.by_age.remove_min() {
            self.by_topic.remove(&digest);
        }
    }
}

fn topic_digest(space: &SpaceId, topic: &str) -> TopicDigest {
    let digest = Sha256::new().chain_update(space.as_str()).chain_update([0]).chain_update(topic).finalize();
    std::array::from_fn(|position| digest[position])
}

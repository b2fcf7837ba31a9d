//! What a node notices about an alarm rule that may miss alarms, although nothing fails: a missing key is no error, for
//! example, so a rule with a misspelled one would silently never raise.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use parking_lot::Mutex;
use rookery_engine::domain::alarm::{ALARM_KEYS_MAX, AlarmVerdict};
use rookery_engine::domain::queue::QueuedMessage;
use rookery_engine::domain::stable_hash::stable_hash;
use rookery_proto::rookery::node::v1::{self as pb, output_reports::Report};
use smol_str::SmolStr;
use tokio::time::Instant;

use crate::definition::Definition;
use crate::pace::now;
use crate::record::{AlarmReading, device_of};

/// A finding ends this long after its last occurrence.
pub(crate) const FINDING_LIFETIME: Duration = Duration::from_hours(1);
/// Further missing keys are not counted.
const KEYS_MAX: usize = 8;
/// How many devices are checked for opposite topics at a time.
const RAISING_DEVICES_MAX: usize = 1024;

/// Why a new alarm was not stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum AlarmRefusal {
    #[error("a device has {ALARM_KEYS_MAX} keys with alarms; check `alarm.key`")]
    Keys,
    #[error("the folder's stored bytes have no room for further keys")]
    StoredBytes,
    #[error("a node is low on memory")]
    Memory,
}

/// Counts occurrences, until there is none for [`FINDING_LIFETIME`].
#[derive(Debug, Clone, Copy, Default)]
struct RecentCount(Option<(u64, Instant)>);

impl RecentCount {
    fn add(&mut self, at: Instant) {
        self.0 = Some((self.get(at) + 1, at));
    }

    fn get(self, at: Instant) -> u64 {
        self.0.filter(|(_, last)| at - *last < FINDING_LIFETIME).map_or(0, |(count, _)| count)
    }
}

#[derive(Debug, Default)]
struct KeyCounts(BTreeMap<SmolStr, RecentCount>);

impl KeyCounts {
    fn add(&mut self, key: &str, at: Instant) {
        if self.0.len() < KEYS_MAX || self.0.contains_key(key) {
            self.0.entry(key.into()).or_default().add(at);
        }
    }

    fn get(&self, at: Instant) -> impl Iterator<Item = (String, u64)> {
        self.0
            .iter()
            .map(move |(key, count)| (key.to_string(), count.get(at)))
            .filter(|(_, count)| *count > 0)
    }
}

/// What the readings of one revision have shown.
#[derive(Debug, Default)]
struct ReadingFindings {
    revision: u64,
    /// Counting ends with the first value.
    missing_keys: KeyCounts,
    has_value: bool,
    unmatched_keys: KeyCounts,
    backend_messages: RecentCount,
    opposite_topics: RecentCount,
    /// For some devices, the topic whose reading has raised, both as hashes.
    raising_topics: HashMap<u64, u64>,
}

impl ReadingFindings {
    fn compare_topics(&mut self, message: &QueuedMessage, verdict: AlarmVerdict, at: Instant) {
        if verdict != AlarmVerdict::Raise && (verdict == AlarmVerdict::Keep || self.raising_topics.is_empty())
        {
            return;
        }
        let (device, topic) =
            (stable_hash(device_of(message).bytes()), stable_hash(message.topic.iter().copied()));
        if verdict == AlarmVerdict::Raise {
            if self.raising_topics.len() >= RAISING_DEVICES_MAX {
                self.raising_topics.clear();
            }
            self.raising_topics.insert(device, topic);
        } else if self.raising_topics.remove(&device).is_some_and(|raising| raising != topic) {
            self.opposite_topics.add(at);
        }
    }
}

/// The findings of one node about one rule.
#[derive(Debug, Default)]
pub(crate) struct AlarmFindings {
    readings: Mutex<ReadingFindings>,
    refusal: Mutex<Option<(AlarmRefusal, Instant)>>,
    dead_letters: Mutex<RecentCount>,
    review_due_since: Mutex<Option<Instant>>,
}

/// Reports the reviews of a running rule. Dropping it ends the report.
pub(crate) struct ReviewStatus<'a>(&'a Mutex<Option<Instant>>);

impl ReviewStatus<'_> {
    pub fn set_due_since(&self, since: Option<Instant>) {
        *self.0.lock() = since;
    }
}

impl Drop for ReviewStatus<'_> {
    fn drop(&mut self) {
        self.set_due_since(None);
    }
}

impl AlarmFindings {
    pub fn note_readings<'a>(
        &self,
        revision: u64,
        definition: &Definition,
        readings: impl Iterator<Item = (&'a QueuedMessage, &'a AlarmReading)>,
    ) {
        let Some(alarm) = &definition.alarm else { return };
        // Any other key comes from a payload, which viewers may not see.
        let is_named = |key: &str| {
            std::iter::once(&alarm.raise).chain(&definition.each).any(|it| it.source.contains(key))
        };
        let (mut found, at, may_mix_topics) = (self.readings.lock(), now(), alarm.may_mix_topics());
        if found.revision != revision {
            *found = ReadingFindings { revision, ..ReadingFindings::default() };
        }
        for (message, reading) in readings {
            match &reading.raise {
                Ok(Some(_)) if device_of(message).is_empty() && reading.item.is_none_or(|it| it == 0) => {
                    found.backend_messages.add(at);
                }
                _ if device_of(message).is_empty() => continue,
                Ok(value) => found.has_value |= value.is_some(),
                Err(key) if reading.meets_a_term => {
                    found.unmatched_keys.add(if is_named(key) { key.as_str() } else { "" }, at);
                }
                Err(_) => {}
            }
            if let Err(key) = &reading.raise
                && !found.has_value
                && is_named(key)
            {
                found.missing_keys.add(key, at);
            }
            if may_mix_topics {
                found.compare_topics(message, reading.verdict, at);
            }
        }
    }

    pub fn note_refusal(&self, refusal: AlarmRefusal) {
        *self.refusal.lock() = Some((refusal, now()));
    }

    pub fn note_dead_letter(&self) {
        self.dead_letters.lock().add(now());
    }

    pub fn review_status(&self) -> ReviewStatus<'_> {
        ReviewStatus(&self.review_due_since)
    }

    /// The findings as part of a report. What readings have shown ends with an edit of the rule.
    pub fn report(&self, revision: u64) -> Report {
        let (found, edited, at) = (self.readings.lock(), ReadingFindings::default(), now());
        let found = if found.revision == revision { &*found } else { &edited };
        let refusal = self.refusal.lock().filter(|(_, last)| at - *last < FINDING_LIFETIME);
        let findings = pb::AlarmFindings {
            backend_messages: found.backend_messages.get(at),
            unmatched_keys: found.unmatched_keys.get(at).collect(),
            has_opposite_topics: found.opposite_topics.get(at) > 0,
            has_dead_letters: self.dead_letters.lock().get(at) > 0,
            refusal: refusal.map(|(cause, _)| cause.to_string()).unwrap_or_default(),
            review_wait_s: self.review_due_since.lock().map_or(0, |since| (at - since).as_secs()),
        };
        Report {
            missing_keys: found.missing_keys.get(at).collect(),
            has_raise_value: found.has_value,
            alarm_findings: Some(findings),
            ..Report::default()
        }
    }
}

#[cfg(test)]
mod tests;

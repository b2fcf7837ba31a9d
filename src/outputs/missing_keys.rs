//! Finds a misspelled key in an alarm rule. A missing key is no error, so such a rule would silently never raise.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use rookery_proto::rookery::node::v1::output_reports::Report;
use smol_str::SmolStr;

use crate::record::AlarmReading;

/// A key is named once this many messages have lacked it.
const WARNED_FROM_MESSAGES: u64 = 10;
/// Further keys are not counted.
const KEYS_MAX: usize = 8;

/// What `raise` has found on this node, in one revision of a rule.
#[derive(Debug, Clone, Default)]
pub(crate) struct RaiseFindings {
    revision: u64,
    /// How many messages have lacked each key. Counting ends with the first value.
    pub missing_keys: BTreeMap<SmolStr, u64>,
    pub has_value: bool,
}

#[derive(Debug, Default)]
pub(crate) struct MissingKeyCounter(Mutex<RaiseFindings>);

impl MissingKeyCounter {
    /// Only keys in the `source` of `raise` are counted. Any other key comes from a payload, which viewers may not see.
    pub fn note<'a>(&self, revision: u64, source: &str, readings: impl Iterator<Item = &'a AlarmReading>) {
        let mut found = self.0.lock();
        if found.revision != revision {
            *found = RaiseFindings { revision, ..RaiseFindings::default() };
        }
        for reading in readings {
            match &reading.raise {
                _ if found.has_value => return,
                Ok(value) => found.has_value = value.is_some(),
                Err(key) => {
                    let has_room =
                        found.missing_keys.len() < KEYS_MAX || found.missing_keys.contains_key(key);
                    if has_room && source.contains(key.as_str()) {
                        *found.missing_keys.entry(key.clone()).or_default() += 1;
                    }
                }
            }
        }
    }

    /// Empty if the rule has been edited since the last message.
    pub fn findings(&self, revision: u64) -> RaiseFindings {
        let found = self.0.lock();
        if found.revision == revision { found.clone() } else { RaiseFindings::default() }
    }
}

/// The entries of `setting_warnings`, from the reports of all nodes about one output.
pub fn warnings<'a>(reports: impl Iterator<Item = &'a Report>) -> Vec<String> {
    let mut counts = BTreeMap::<&str, u64>::new();
    for report in reports {
        if report.has_raise_value {
            return Vec::new();
        }
        for (key, count) in &report.missing_keys {
            *counts.entry(key).or_default() += count;
        }
    }
    let frequent = counts.into_iter().filter(|(_, count)| *count >= WARNED_FROM_MESSAGES);
    let warning = |(key, count)| {
        format!(
            "alarm.raise: {count} messages lacked the key {key:?}, and none gave the condition a value; check \
             the spelling"
        )
    };
    frequent.map(warning).collect()
}

#[cfg(test)]
mod tests {
    use rookery_engine::domain::alarm::AlarmVerdict;

    use super::*;

    fn note(counter: &MissingKeyCounter, revision: u64, raise: Result<Option<bool>, &str>, count: usize) {
        let reading = AlarmReading { verdict: AlarmVerdict::Keep, raise: raise.map_err(SmolStr::new) };
        counter.note(revision, "json.celcius > json[json.kind]", std::iter::repeat_n(&reading, count));
    }

    fn warnings_of(nodes: &[MissingKeyCounter], revision: u64) -> Vec<String> {
        let report = |node: &MissingKeyCounter| {
            let found = node.findings(revision);
            let missing_keys =
                found.missing_keys.into_iter().map(|(key, count)| (key.into(), count)).collect();
            Report { missing_keys, has_raise_value: found.has_value, ..Report::default() }
        };
        warnings(nodes.iter().map(report).collect::<Vec<_>>().iter())
    }

    #[test]
    fn ten_messages_on_any_nodes_name_a_key_until_a_value_or_an_edit() {
        let nodes: [MissingKeyCounter; 2] = Default::default();
        note(&nodes[0], 1, Err("celcius"), 9);
        note(&nodes[0], 1, Err("from a payload"), 20);
        assert!(warnings_of(&nodes, 1).is_empty());
        note(&nodes[1], 1, Err("celcius"), 1);
        let found = warnings_of(&nodes, 1);
        assert!(found.len() == 1 && found[0].contains("10 messages lacked the key \"celcius\""), "{found:?}");
        assert!(warnings_of(&nodes, 2).is_empty());
        note(&nodes[1], 1, Ok(Some(false)), 1);
        assert!(warnings_of(&nodes, 1).is_empty());
    }
}

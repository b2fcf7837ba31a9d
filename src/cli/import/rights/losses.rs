//! Converts a device's allowed filters to rule patterns, and reports the permissions that rules cannot express.

use std::collections::{BTreeMap, HashMap};

use rookery_engine::domain::kind::Kind;

use super::lists::{ImportedPattern, is_valid_pattern};
use super::topics::{DeniedTopics as _, LostTopics, SourceFilter, TopicSet};
use crate::import::fleet::{ImportedDevice, ImportedRegistry};
use crate::import::report::{ImportReport, code, codes};

/// If a loss affects all devices and there are more than this many, the report says "every device".
const NAMED_MAX: usize = 20;

const OF_THE_SERVER: &str = "topics that begin with `$` are reserved, and devices have only their built-in permissions there; `$SYS`, \
     `$CONTROL` and `$aws` do not exist";

/// The pattern template, the text in the source, the reason, and whether the action is publish.
type LossKey = (String, String, &'static str, bool);

/// The permissions that a registry's devices lose in the import.
pub(super) struct Losses {
    registry_id: String,
    /// Caches pattern validity, because most devices use the same few patterns.
    patterns: HashMap<String, bool>,
    /// The indexes of the devices that each loss affects.
    found: BTreeMap<LossKey, Vec<usize>>,
}

impl Losses {
    pub(super) fn new(registry: &ImportedRegistry) -> Self {
        Self { registry_id: registry.space.id.clone(), patterns: HashMap::new(), found: BTreeMap::new() }
    }

    /// Returns the rule patterns for one action of a device, and records the topics that they do not cover.
    pub(super) fn patterns(
        &mut self,
        (position, device): (usize, &ImportedDevice),
        mut topics: TopicSet,
        is_publish: bool,
    ) -> Vec<ImportedPattern> {
        topics.simplify();
        let (mut lost, mut patterns) = (std::mem::take(&mut topics.lost), Vec::new());
        for granted in topics.granted() {
            match ImportedPattern::new(!is_publish, granted, |entry| self.is_pattern(entry)) {
                Ok(pattern) => patterns.push(pattern),
                Err(reason) => {
                    lost.push(LostTopics { filter: granted.0.clone(), written: String::new(), reason });
                }
            }
        }
        for LostTopics { filter, written, reason } in lost {
            let reason = match filter.text.starts_with('$') {
                true if self.needs_no_rule(device, &filter, is_publish) => continue,
                true => OF_THE_SERVER,
                false => reason,
            };
            let devices = self.found.entry((filter.template, written, reason, is_publish)).or_default();
            if devices.last() != Some(&position) {
                devices.push(position);
            }
        }
        patterns
    }

    /// Records that the device at `position` does not get a pattern after all.
    pub(super) fn add(&mut self, position: usize, pattern: ImportedPattern, reason: &'static str) {
        let key = (pattern.pattern, String::new(), reason, !pattern.is_subscribe);
        let devices = self.found.entry(key).or_default();
        if devices.last() != Some(&position) {
            devices.push(position);
        }
    }

    /// [`is_valid_pattern`], with a cache.
    pub(super) fn is_pattern(&mut self, pattern: &str) -> bool {
        if let Some(known) = self.patterns.get(pattern) {
            return *known;
        }
        let is_taken = is_valid_pattern(pattern);
        self.patterns.insert(pattern.to_owned(), is_taken);
        is_taken
    }

    /// Whether every device has this permission on its own built-in topics or those of its registry.
    fn needs_no_rule(&self, device: &ImportedDevice, filter: &SourceFilter, is_publish: bool) -> bool {
        let owners = [("$devices", device.id.as_str()), ("$registries", self.registry_id.as_str())];
        let owners = owners.into_iter().chain([("$me", "device"), ("$me", "registry")]);
        owners.filter(|(family, id)| !id.is_empty() && filter.text.starts_with(family)).any(|(family, id)| {
            let mut kinds = Kind::ALL.iter().filter(|kind| kind.is_from_device() == is_publish);
            kinds.any(|kind| SourceFilter::literal(&format!("{family}/{id}/{kind}/#")).covers(filter))
        })
    }

    pub(super) fn report(self, devices: &[ImportedDevice], report: &mut ImportReport) {
        let mut entries = Vec::new();
        let mut found = self.found.into_iter().peekable();
        while let Some(((pattern, written, reason, is_publish), losers)) = found.next() {
            let same = found.next_if(|(key, others)| {
                (&key.0, &key.1, key.2, others) == (&pattern, &written, reason, &losers)
            });
            let action = match (same, is_publish) {
                (Some(_), _) => "publish and subscribe",
                (None, true) => "publish",
                (None, false) => "subscribe",
            };
            let whose = match losers.len() == devices.len() && losers.len() > NAMED_MAX {
                true => "every device".to_owned(),
                false => codes(losers.iter().map(|position| devices[*position].word())),
            };
            let written = match written.is_empty() || written == pattern {
                true => String::new(),
                false => format!(" (from {})", code(&written)),
            };
            entries.push(format!("{action} {}{written} of {whose}: {reason}", code(&pattern)));
        }
        report.missing(
            "Topics that no rule allows",
            "The source allows all or some of these topics. Devices that need them are refused, and the log names the \
             topic. Add rules for them to `fleet.yaml`.",
            entries,
        );
    }
}

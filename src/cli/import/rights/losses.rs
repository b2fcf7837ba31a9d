//! Converts a device's allowed filters to rule patterns, and reports the permissions that rules cannot express.

use std::collections::{BTreeMap, HashMap, HashSet};

use rookery_engine::domain::kind::Kind;
use rookery_engine::domain::rule::{Rule, check_rules};

use super::topics::{DeniedTopics as _, LostTopics, SourceFilter, TopicSet};
use crate::import::fleet::{ImportedDevice, ImportedRegistry};
use crate::import::report::{ImportReport, code, codes};

/// If a loss affects all devices and there are more than this many, the report says "every device".
const NAMED_MAX: usize = 20;

const OF_THE_SERVER: &str = "topics that begin with `$` are reserved, and devices have only their built-in permissions there; `$SYS`, \
     `$CONTROL` and `$aws` do not exist";
const BUILT_IN: &str = "these are built-in topics, on which a device talks only to the registry's backend";
const BRACKETS: &str = "braces are reserved for device placeholders in a rule";
const NO_PATTERN: &str = "no rule can have this pattern";

/// The pattern template, the text in the source, the reason, and whether the action is publish.
type LossKey = (String, String, &'static str, bool);

/// The permissions that a registry's devices lose in the import.
pub(super) struct Losses {
    registry_id: String,
    ids: HashSet<String>,
    /// Filters for the built-in topics in their form without `$`.
    taken: Vec<SourceFilter>,
    /// Caches pattern validity, because most devices use the same few patterns.
    patterns: HashMap<String, bool>,
    /// The indexes of the devices that each loss affects.
    found: BTreeMap<LossKey, Vec<usize>>,
}

impl Losses {
    pub(super) fn new(registry: &ImportedRegistry) -> Self {
        let ids = registry.devices.iter().map(|device| device.id.clone());
        let ids: HashSet<String> = ids.filter(|id| !id.is_empty()).collect();
        // Server-generated device IDs cannot occur in the source's topics, so they cause no conflict.
        let kinds = Kind::ALL.iter().filter(|_| !ids.is_empty()).map(|kind| format!("devices/+/{kind}/#"));
        let taken =
            kinds.chain(["registries/#".to_owned()]).map(|text| SourceFilter::literal(&text)).collect();
        Self {
            registry_id: registry.space.id.clone(),
            ids,
            taken,
            patterns: HashMap::new(),
            found: BTreeMap::new(),
        }
    }

    /// Returns the rule patterns for one action of a device, and records the topics that they do not cover.
    pub(super) fn patterns(
        &mut self,
        (position, device): (usize, &ImportedDevice),
        mut topics: TopicSet,
        is_publish: bool,
    ) -> Vec<String> {
        topics.simplify();
        let TopicSet { sure, mut lost } = topics;
        let mut patterns = Vec::with_capacity(sure.len());
        for filter in sure {
            let mut lose = |filter, reason| lost.push(LostTopics { filter, written: String::new(), reason });
            if filter.text.contains(['{', '}']) {
                lose(filter, BRACKETS);
            } else if self.is_pattern(&filter.template) {
                self.built_in_parts(&filter).for_each(|part| lose(part, BUILT_IN));
                patterns.push(filter.template);
            } else {
                let reason =
                    if self.built_in_parts(&filter).next().is_some() { BUILT_IN } else { NO_PATTERN };
                lose(filter, reason);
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

    /// Whether the server accepts this pattern in a rule.
    pub(super) fn is_pattern(&mut self, pattern: &str) -> bool {
        if let Some(known) = self.patterns.get(pattern) {
            return *known;
        }
        let is_taken = check_rules(&[Rule { publish: vec![pattern.into()], ..Rule::default() }]).is_empty();
        self.patterns.insert(pattern.to_owned(), is_taken);
        is_taken
    }

    fn built_in_parts(&self, filter: &SourceFilter) -> impl Iterator<Item = SourceFilter> {
        let is_built_in = |part: &SourceFilter| match part.text.strip_prefix("devices/") {
            Some(rest) => rest.split('/').next().is_some_and(|id| id == "+" || self.ids.contains(id)),
            None => true,
        };
        self.taken.iter().filter_map(move |taken| filter.intersect(taken)).filter(is_built_in)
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

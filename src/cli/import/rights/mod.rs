//! Converts another broker's per-user permissions to a few topic rules that each cover many devices.
//!
//! An importer computes each device's permissions as sets of [`topics`], and [`losses`] reports those that rules cannot
//! express. Devices with equal permissions share a rule, whose [`lists`] keep each pattern with its exceptions. Every
//! rule selects one device or an import label, because the registry may also hold devices from other sources.

pub mod lists;
mod losses;
pub mod topics;

use std::collections::{BTreeMap, BTreeSet, HashMap};

use rookery_engine::domain::pattern::CLIENT_ID_PLACEHOLDER;
use rookery_engine::domain::rule::{GENERAL_RULES_MAX, PATTERNS_PER_RULE_MAX, Rule, check_rules};

use self::lists::{ImportedPattern, pack};
use self::losses::Losses;
use self::topics::TopicSet;
use super::STANDARD_TOPICS;
use super::fleet::{ImportedDevice, ImportedRegistry, ImportedRule};
use super::names::digest;
use super::report::{ImportReport, code};
use crate::source::{RIGHTS_LABEL, SOURCE_LABEL};

/// Length of the hash in the label that identifies a set of permissions.
const RIGHTS_DIGITS: usize = 16;

const NO_ROOM: &str = "with its exceptions or client ID, the registry would have too many rules";

/// One device's permissions in the source.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SourceRights {
    /// The topics that the device may publish to.
    pub publish: TopicSet,
    /// The topics that the device can receive through any subscription.
    pub subscribe: TopicSet,
}

type RulePatterns = BTreeSet<ImportedPattern>;

impl SourceRights {
    /// Forms the union with `other`.
    pub fn add(&mut self, other: Self) {
        self.publish.add(other.publish);
        self.subscribe.add(other.subscribe);
    }

    /// Marks all permissions as uncertain, so that they are reported instead of granted.
    pub fn into_uncertain(self, reason: &'static str) -> Self {
        Self {
            publish: self.publish.into_uncertain(reason),
            subscribe: self.subscribe.into_uncertain(reason),
        }
    }
}

/// Sets a registry's rules from `rights`, which has one entry for each device, in the same order.
pub fn grant(registry: &mut ImportedRegistry, rights: Vec<SourceRights>, report: &mut ImportReport) {
    let mut losses = Losses::new(registry);
    let mut patterns: Vec<RulePatterns> = Vec::with_capacity(rights.len());
    for (device, own) in registry.devices.iter().enumerate().zip(rights) {
        let publish = losses.patterns(device, own.publish, true);
        patterns.push(publish.into_iter().chain(losses.patterns(device, own.subscribe, false)).collect());
    }
    generalize(&registry.devices, &mut patterns, &mut losses);
    for device in &mut registry.devices {
        device.labels.insert(SOURCE_LABEL.to_owned(), registry.source.name.clone());
    }
    let check = |rules: &[ImportedRule]| {
        check_rules(&rules.iter().map(as_on_server).collect::<Vec<_>>(), STANDARD_TOPICS)
    };
    let mut rules = build_rules(&mut registry.devices, &patterns, &registry.source.name);
    if !check(&rules).is_empty() {
        // Exceptions need rules of their own. A registry that fits without them must still be imported.
        for (position, own) in patterns.iter_mut().enumerate() {
            let dropped = own.extract_if(.., ImportedPattern::is_conditional);
            dropped.for_each(|pattern| losses.add(position, pattern, NO_ROOM));
        }
        rules = build_rules(&mut registry.devices, &patterns, &registry.source.name);
    }
    losses.report(&registry.devices, report);
    report_client_ids(&patterns, report);
    let errors = check(&rules);
    report.missing(
        "Too many topic rules",
        "`rookery apply` will reject them. Give devices with the same permissions topics that differ only by ID, \
         or split the registry.",
        errors.iter().map(|invalid| invalid.error.to_string()).collect(),
    );
    if rules.is_empty() && !registry.devices.is_empty() {
        report.warning(
            "No topic is granted",
            "The devices can connect, but cannot publish or subscribe to your topics. If a plugin or another file \
             granted the topics, add rules to `fleet.yaml` (docs/security/acl.md).",
            vec!["the imported files give no device a topic that a rule can express".to_owned()],
        );
    }
    registry.rules = Some(rules);
}

fn report_client_ids(patterns: &[RulePatterns], report: &mut ImportReport) {
    let all = patterns.iter().flatten().map(|it| it.pattern.as_str());
    let by_client_id: BTreeSet<&str> = all.filter(|it| it.contains(CLIENT_ID_PLACEHOLDER)).collect();
    report.warning(
        "Topics that depend on the client ID",
        "As in the source, a client can choose any client ID. Here, a client with another username can also use the \
         same ID without disconnecting its holder. Prefer `{id}` if the client ID equals the username.",
        by_client_id.into_iter().map(code).collect(),
    );
}

/// Builds one rule for the patterns common to all devices. Devices with the same remaining patterns share a label and a
/// rule.
fn build_rules(devices: &mut [ImportedDevice], patterns: &[RulePatterns], source: &str) -> Vec<ImportedRule> {
    let mut common = patterns.first().cloned().unwrap_or_default();
    common.retain(|pattern| patterns.iter().all(|own| own.contains(pattern)));
    let mut groups: HashMap<RulePatterns, Vec<usize>> = HashMap::new();
    for (position, own) in patterns.iter().enumerate() {
        devices[position].labels.remove(RIGHTS_LABEL);
        groups.entry(own - &common).or_default().push(position);
    }
    let mut groups: Vec<_> = groups.into_iter().filter(|(own, _)| !own.is_empty()).collect();
    // The number of label-based rules is limited, so the largest groups get them first.
    groups.sort_by_key(|(_, members)| (std::cmp::Reverse(members.len()), members[0]));
    let mut rules = Vec::new();
    add(&mut rules, &format!("label.{SOURCE_LABEL}"), source, &common);
    let mut general_count = rules.len();
    for (own, members) in groups {
        let count = pack(&own, PATTERNS_PER_RULE_MAX).len();
        if members.len() > 1 && general_count + count <= GENERAL_RULES_MAX {
            general_count += count;
            // The label is a hash of the permissions, so it is stable across imports.
            let text = |it: &ImportedPattern| {
                let exceptions: String =
                    it.exceptions.iter().flat_map(|pattern| [pattern.as_str(), "\0"]).collect();
                format!("{}\0{}\0{exceptions}", it.is_subscribe, it.pattern)
            };
            let text: String = own.iter().map(text).collect();
            let value = digest(&text, RIGHTS_DIGITS);
            for member in members {
                devices[member].labels.insert(RIGHTS_LABEL.to_owned(), value.clone());
            }
            add(&mut rules, &format!("label.{RIGHTS_LABEL}"), &value, &own);
            continue;
        }
        for member in members {
            let device = &devices[member];
            add(&mut rules, if device.id.is_empty() { "name" } else { "id" }, device.word(), &own);
        }
    }
    rules
}

/// Replaces a device's ID or name with a placeholder if that makes a pattern the same for several devices.
fn generalize(devices: &[ImportedDevice], patterns: &mut [RulePatterns], losses: &mut Losses) {
    let template = |device: &ImportedDevice, pattern: &str| {
        let word = device.word();
        let placeholder = if device.id.is_empty() { "{name}" } else { "{id}" };
        pattern.contains(word).then(|| {
            let levels = pattern.split('/').map(|level| if level == word { placeholder } else { level });
            levels.collect::<Vec<_>>().join("/")
        })
    };
    // The first device that has a template, and whether another has it too.
    let mut users: HashMap<String, (usize, bool)> = HashMap::new();
    for (position, (device, own)) in devices.iter().zip(patterns.iter()).enumerate() {
        for template in own
            .iter()
            .flat_map(|it| it.exceptions.iter().chain([&it.pattern]))
            .filter_map(|it| template(device, it))
        {
            let (first, is_shared) = users.entry(template).or_insert((position, false));
            *is_shared |= *first != position;
        }
    }
    users.retain(|template, (_, is_shared)| *is_shared && losses.is_pattern(template));
    if users.is_empty() {
        return;
    }
    for (device, own) in devices.iter().zip(patterns) {
        let general =
            |text: String| template(device, &text).filter(|it| users.contains_key(it)).unwrap_or(text);
        let shared = |ImportedPattern { is_subscribe, pattern, exceptions }| ImportedPattern {
            is_subscribe,
            pattern: general(pattern),
            exceptions: exceptions.into_iter().map(general).collect(),
        };
        *own = std::mem::take(own).into_iter().map(shared).collect();
    }
}

fn add(rules: &mut Vec<ImportedRule>, key: &str, value: &str, patterns: &RulePatterns) {
    for [publish, subscribe] in pack(patterns, PATTERNS_PER_RULE_MAX) {
        let devices = BTreeMap::from([(key.to_owned(), value.to_owned())]);
        rules.push(ImportedRule { devices, publish, subscribe });
    }
}

fn as_on_server(rule: &ImportedRule) -> Rule {
    let texts = |texts: &[String]| texts.iter().map(Into::into).collect();
    Rule {
        devices: rule.devices.iter().map(|(key, value)| (key.into(), value.into())).collect(),
        publish: texts(&rule.publish),
        subscribe: texts(&rule.subscribe),
        note: crate::source::RULE_NOTE.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::topics::SourceFilter;
    use super::*;

    /// The rules for devices that may publish to these filters, and the report.
    fn granted(devices: &[(&str, &[&str])]) -> (Vec<String>, String) {
        let mut registry = ImportedRegistry::default();
        registry.source.name = "s".to_owned();
        let mut rights = Vec::new();
        for (id, filters) in devices {
            registry.devices.push(ImportedDevice { id: (*id).to_owned(), ..ImportedDevice::default() });
            let sure = filters.iter().map(|text| SourceFilter::literal(text)).collect();
            rights.push(SourceRights {
                publish: TopicSet { sure, ..TopicSet::default() },
                ..SourceRights::default()
            });
        }
        let mut report = ImportReport::default();
        grant(&mut registry, rights, &mut report);
        let rules = registry.rules.unwrap();
        assert_eq!(check_rules(&rules.iter().map(as_on_server).collect::<Vec<_>>(), STANDARD_TOPICS), []);
        let text = |rule: &ImportedRule| {
            format!("{} {}", rule.devices.keys().next().unwrap(), rule.publish.join(" "))
        };
        (rules.iter().map(text).collect(), report.to_markdown())
    }

    #[test]
    fn equal_rights_are_one_rule() {
        let (rules, _) =
            granted(&[("a", &["all", "x/a/up"]), ("b", &["all", "x/b/up"]), ("c", &["all", "y"])]);
        assert_eq!(rules, ["label.import-source all", "label.import-rights x/{id}/up", "id y"]);
    }

    /// These topics were built-in topics in every registry, so messages on them were acknowledged and lost.
    #[test]
    fn topics_that_resemble_built_in_ones_are_granted() {
        let (rules, report) = granted(&[
            ("a", &["devices/a/events", "registries/#"]),
            ("b", &["devices/b/events", "registries/#"]),
        ]);
        assert_eq!(rules, ["label.import-source devices/{id}/events registries/#"]);
        assert!(report.contains("Nothing."), "{report}");
    }

    #[test]
    fn long_lists_are_split() {
        let topics: Vec<String> = (10..60).map(|number| format!("t/{number}")).collect();
        let (rules, _) =
            granted(&[("a", &topics.iter().map(String::as_str).collect::<Vec<_>>()), ("b", &[])]);
        assert!(rules.len() == 2 && rules.iter().all(|rule| rule.starts_with("id ")), "{rules:?}");
    }

    #[test]
    fn topics_with_a_meaning_here_are_reported_unless_the_device_has_them_anyway() {
        let filters = ["$SYS/#", "x/{id}", "$devices/a/events/#", "$devices/b/events"];
        let (rules, report) = granted(&[("a", &filters)]);
        assert!(rules.is_empty(), "{rules:?}");
        for filter in filters {
            let is_named = report.contains(&format!("publish `{filter}` of `a`"));
            assert_eq!(is_named, filter != "$devices/a/events/#", "{filter}: {report}");
        }
    }
}

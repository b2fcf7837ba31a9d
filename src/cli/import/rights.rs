//! Converts the rights of each login of another broker into a few topic rules that each cover many devices.

use std::collections::{BTreeMap, BTreeSet};

use rookery_engine::domain::rule::{GENERAL_RULES_MAX, PATTERNS_PER_RULE_MAX, RULES_MAX};
use rookery_engine::mqtt::topic::{intersect, validate_topic_filter};

use super::fleet::{ImportedDevice, ImportedRule};
use super::report::{ImportReport, code, codes};

/// The label that devices with equal rights get.
const LABEL: &str = "access";

/// Patterns of topics, with `{id}`, `{name}` and `{label.KEY}` for values of the device.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ImportedRights {
    /// Where to publish.
    pub publish: BTreeSet<String>,
    /// What to read.
    pub subscribe: BTreeSet<String>,
}

/// Patterns that were not imported, with the reason: for the report.
pub type Refused = BTreeMap<(&'static str, String), BTreeSet<String>>;

impl ImportedRights {
    /// Whether they allow nothing.
    pub fn is_empty(&self) -> bool {
        self.publish.is_empty() && self.subscribe.is_empty()
    }

    /// Adds a pattern.
    pub fn add(&mut self, pattern: &str, publish: bool, subscribe: bool) {
        self.publish.extend(publish.then(|| pattern.to_owned()));
        self.subscribe.extend(subscribe.then(|| pattern.to_owned()));
    }

    /// Adds others.
    pub fn extend(&mut self, other: &Self) {
        self.publish.extend(other.publish.iter().cloned());
        self.subscribe.extend(other.subscribe.iter().cloned());
    }

    fn has(&self, pattern: &str, publish: bool) -> bool {
        if publish { self.publish.contains(pattern) } else { self.subscribe.contains(pattern) }
    }

    fn retain(&mut self, keep: impl Fn(&str, bool) -> bool) {
        self.publish.retain(|pattern| keep(pattern, true));
        self.subscribe.retain(|pattern| keep(pattern, false));
    }

    /// Leaves out allowed patterns that overlap a denied one: rules only allow, and a pattern cannot be granted in
    /// part.
    pub fn deny(&mut self, device: &ImportedDevice, denied: &Self, refused: &mut Refused) {
        let who = device.title().first().copied().unwrap_or_default().to_owned();
        for (allowed, denied) in
            [(&mut self.publish, &denied.publish), (&mut self.subscribe, &denied.subscribe)]
        {
            allowed.retain(|pattern| {
                let pattern_here = expand(pattern, device);
                let stays =
                    !denied.iter().any(|denied| intersect(&pattern_here, &expand(denied, device)).is_some());
                if !stays {
                    refused.entry((DENIED, pattern.clone())).or_default().insert(who.clone());
                }
                stays
            });
        }
    }
}

const DENIED: &str =
    "a part of it was denied, and rules only allow: write rules for the parts that are allowed";

/// Why no rule can have this pattern, whose wildcards are those of MQTT.
pub fn refusal(pattern: &str) -> Option<&'static str> {
    let mut levels = pattern.split('/');
    let (first, second) = (levels.next(), levels.next());
    if pattern.starts_with('$') {
        return Some(
            "topics that begin with `$` are those of the server; `$SYS` and `$CONTROL` do not exist here",
        );
    }
    if first == Some("registries") || (first == Some("devices") && !matches!(second, None | Some("+" | "#")))
    {
        return Some("topics below `devices/ID` and `registries` have a meaning of their own here");
    }
    validate_topic_filter(pattern).is_err().then_some("it is no valid topic filter")
}

/// The pattern with the values of a device in it.
pub fn expand(pattern: &str, device: &ImportedDevice) -> String {
    let mut text = pattern.replace("{id}", &device.id).replace("{name}", &device.name);
    for (key, value) in &device.labels {
        text = text.replace(&format!("{{label.{key}}}"), value);
    }
    text
}

/// Makes rules of the rights of all devices, in their order. What every device has becomes a rule for all if it is in
/// `general` or about the device itself; of the rest, devices with equal rights share a rule and get a label for it.
pub fn rules(
    devices: &mut [ImportedDevice],
    mut rights: Vec<ImportedRights>,
    general: ImportedRights,
    report: &mut ImportReport,
) -> Vec<ImportedRule> {
    generalize(devices, &mut rights);
    let general = take_general(&mut rights, general);
    let mut groups: BTreeMap<ImportedRights, Vec<usize>> = BTreeMap::new();
    for (index, own) in rights.into_iter().enumerate().filter(|(_, own)| !own.is_empty()) {
        groups.entry(own).or_default().push(index);
    }
    let mut rules = Vec::new();
    if !general.is_empty() {
        add(&mut rules, &BTreeMap::new(), &general);
    }
    let mut groups: Vec<(ImportedRights, Vec<usize>)> = groups.into_iter().collect();
    groups.sort_by_key(|(_, members)| (std::cmp::Reverse(members.len()), members[0]));
    // The largest groups come first, so these are the rules that name no device.
    let (mut number, mut general_count) = (0, rules.len());
    for (own, members) in groups {
        let count = (own.publish.len() + own.subscribe.len()).div_ceil(PATTERNS_PER_RULE_MAX);
        if members.len() > 1 && general_count + count <= GENERAL_RULES_MAX {
            (number, general_count) = (number + 1, general_count + count);
            let value = format!("group-{number}");
            for member in members {
                devices[member].labels.insert(LABEL.to_owned(), value.clone());
            }
            add(&mut rules, &BTreeMap::from([(format!("label.{LABEL}"), value)]), &own);
            continue;
        }
        for member in members {
            let device = &devices[member];
            let (key, value) = if device.id.is_empty() { ("name", &device.name) } else { ("id", &device.id) };
            add(&mut rules, &BTreeMap::from([(key.to_owned(), value.clone())]), &own);
        }
    }
    if rules.len() > RULES_MAX {
        let advice = "The server takes at most 1,000 for a registry. Give devices with equal rights topics that differ only in their \
                      id, or split the registry.";
        report.missing("Too many topic rules", advice, vec![format!("{} rules", rules.len())]);
    }
    rules
}

/// Takes out what is for every device.
fn take_general(rights: &mut [ImportedRights], mut general: ImportedRights) -> ImportedRights {
    let mut about_itself = rights.first().cloned().unwrap_or_default();
    about_itself.retain(|pattern, _| pattern.contains('{'));
    general.extend(&about_itself);
    for own in rights.iter() {
        general.retain(|pattern, publish| own.has(pattern, publish));
    }
    rights.iter_mut().for_each(|own| own.retain(|pattern, publish| !general.has(pattern, publish)));
    general
}

/// Puts a placeholder where devices have their own id or name in a pattern that is the same otherwise.
fn generalize(devices: &[ImportedDevice], rights: &mut [ImportedRights]) {
    let template = |device: &ImportedDevice, pattern: &str| {
        let levels = pattern.split('/').map(|level| match level {
            "" => "",
            level if level == device.id => "{id}",
            level if level == device.name => "{name}",
            level => level,
        });
        levels.collect::<Vec<_>>().join("/")
    };
    let mut uses: BTreeMap<String, usize> = BTreeMap::new();
    for (device, own) in devices.iter().zip(rights.iter()) {
        let templates: BTreeSet<String> =
            own.publish.iter().chain(&own.subscribe).map(|pattern| template(device, pattern)).collect();
        for template in templates {
            *uses.entry(template).or_default() += 1;
        }
    }
    for (device, own) in devices.iter().zip(rights) {
        for patterns in [&mut own.publish, &mut own.subscribe] {
            *patterns = std::mem::take(patterns)
                .into_iter()
                .map(|pattern| {
                    let template = template(device, &pattern);
                    if uses.get(&template).is_some_and(|uses| *uses > 1) { template } else { pattern }
                })
                .collect();
        }
    }
}

fn add(rules: &mut Vec<ImportedRule>, devices: &BTreeMap<String, String>, rights: &ImportedRights) {
    let publish = rights.publish.iter().map(|pattern| (pattern, true));
    let all: Vec<(&String, bool)> =
        publish.chain(rights.subscribe.iter().map(|pattern| (pattern, false))).collect();
    for patterns in all.chunks(PATTERNS_PER_RULE_MAX) {
        let those = |wanted: bool| {
            patterns
                .iter()
                .filter(|(_, publish)| *publish == wanted)
                .map(|(pattern, _)| (*pattern).clone())
                .collect()
        };
        rules.push(ImportedRule { devices: devices.clone(), publish: those(true), subscribe: those(false) });
    }
}

/// Says which patterns did not become rules.
pub fn report_refused(refused: Refused, report: &mut ImportReport) {
    let entries = refused.into_iter().map(|((reason, pattern), who)| {
        let who: Vec<&str> = who.iter().map(String::as_str).collect();
        let whose = match who.as_slice() {
            [] | [""] => String::new(),
            [.., _] if who.len() > 5 => {
                format!(" of {} and {} others", codes(who[..5].iter().copied()), who.len() - 5)
            }
            _ => format!(" of {}", codes(who)),
        };
        format!("{}{whose}: {reason}", code(&pattern))
    });
    report.missing(
        "Topics that no rule allows",
        "Devices that need them are refused, and the log names the topic.",
        entries.collect(),
    );
}

#[cfg(test)]
mod tests {
    use rookery_engine::domain::rule;

    use super::*;

    fn device(id: &str) -> ImportedDevice {
        ImportedDevice { id: id.to_owned(), name: id.to_owned(), ..ImportedDevice::default() }
    }

    fn rights(publish: &[&str], subscribe: &[&str]) -> ImportedRights {
        let owned = |patterns: &[&str]| patterns.iter().map(|pattern| (*pattern).to_owned()).collect();
        ImportedRights { publish: owned(publish), subscribe: owned(subscribe) }
    }

    fn made(
        ids: &[&str],
        own: Vec<ImportedRights>,
        general: ImportedRights,
    ) -> (Vec<ImportedDevice>, Vec<String>) {
        let mut devices: Vec<ImportedDevice> = ids.iter().map(|id| device(id)).collect();
        let made = rules(&mut devices, own, general, &mut ImportReport::default());
        let texts = |texts: &[String]| texts.iter().map(Into::into).collect();
        let as_server = |rule: &ImportedRule| rule::Rule {
            devices: rule.devices.iter().map(|(key, value)| (key.into(), value.into())).collect(),
            publish: texts(&rule.publish),
            subscribe: texts(&rule.subscribe),
            note: "".into(),
        };
        assert_eq!(
            rule::check_rules(&made.iter().map(as_server).collect::<Vec<_>>()),
            [],
            "the server takes them"
        );
        let made =
            made.iter().map(|rule| format!("{:?} {:?} {:?}", rule.devices, rule.publish, rule.subscribe));
        let made = made.collect();
        (devices, made)
    }

    #[test]
    fn equal_rights_are_one_rule() {
        let general = rights(&["dt/{id}/#"], &[]);
        let own = |topic: &str| {
            let mut own = rights(&[topic], &["all"]);
            own.extend(&general);
            own
        };
        let all = vec![own("x/a/up"), own("x/b/up"), own("y")];
        let (devices, made) = made(&["a", "b", "c"], all, general.clone());
        assert_eq!(
            made,
            [
                r#"{} ["dt/{id}/#"] []"#,
                r#"{"label.access": "group-1"} ["x/{id}/up"] ["all"]"#,
                r#"{"id": "c"} ["y"] ["all"]"#,
            ]
        );
        assert_eq!(devices[1].labels["access"], "group-1");
        assert!(devices[2].labels.is_empty());
    }

    #[test]
    fn what_all_may_do_below_their_own_names_is_for_all() {
        let own = |id: &str| rights(&[&format!("dt/{id}/#"), "x"], &[]);
        let (devices, made) = made(&["a", "b"], vec![own("a"), own("b")], ImportedRights::default());
        assert_eq!(made, [r#"{} ["dt/{id}/#"] []"#, r#"{"label.access": "group-1"} ["x"] []"#]);
        assert_eq!(devices[0].labels.len(), 1);
    }

    #[test]
    fn long_lists_are_split_and_a_right_that_one_lacks_is_not_for_all() {
        let topics: Vec<String> = (10..60).map(|number| format!("t/{number}")).collect();
        let many = rights(&topics.iter().map(String::as_str).collect::<Vec<_>>(), &[]);
        let (_, made) = made(&["a", "b"], vec![many.clone(), rights(&[], &["#"])], many);
        assert_eq!(made.len(), 3);
        assert!(made.iter().all(|rule| rule.starts_with("{\"id\": ")), "{made:?}");
    }

    #[test]
    fn what_was_denied_is_not_allowed_by_a_wider_pattern() {
        let mut own = rights(&["#", "dt/{id}/#", "b/1"], &["#"]);
        let mut refused = Refused::new();
        own.deny(&device("a"), &rights(&["dt/a/secret"], &[]), &mut refused);
        assert_eq!(own, rights(&["b/1"], &["#"]));
        assert_eq!(refused.len(), 2);
    }

    #[test]
    fn patterns_without_a_meaning_here_are_refused() {
        for pattern in ["#", "a/+/b", "devices/#", "devices/+/x", "/a"] {
            assert_eq!(refusal(pattern), None, "{pattern}");
        }
        for pattern in ["$SYS/#", "registries/a", "devices/a/b", "devices/{id}/b", "a#", "a/#/b", ""] {
            assert!(refusal(pattern).is_some(), "{pattern}");
        }
    }
}

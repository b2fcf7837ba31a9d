//! Topic rules of a registry, and the device types that rules select by.

use std::collections::HashMap;

use rookery_engine::domain::device_type::DeviceType;
use rookery_engine::domain::rule::{Action, PATTERNS_PER_RULE_MAX, Rule, RuleError, TYPE, check_rules};
use rookery_engine::domain::rule_warnings::entry_warnings;
use rookery_engine::domain::topic_settings::TopicSettings;
use rookery_proto::rookery::fleet::v1::Rule as Message;

use crate::tree::location::{FileErrors, Location, Path};
use crate::tree::node::{Fields, Node};

const RULE_KEYS: [&str; 4] = ["devices", "publish", "subscribe", "note"];

/// Maps the positions in [`check_rules`] errors to the file position, the key path and the pattern, if any.
type Places = HashMap<String, (Location, String, Option<String>)>;

/// Parses a registry's rules. `None` if the key is absent or has errors.
pub(super) fn rules(
    registry: &mut Fields,
    topics: TopicSettings,
    path: &Path<'_>,
    errors: &mut FileErrors,
) -> Option<Vec<Message>> {
    let path = Path::Key(path, "rules");
    if let Some(location) = registry.without_value("rules") {
        errors.note(location, &path, "has no value, so the rules are unchanged; `rules: []` removes them");
    }
    let node = registry.take("rules")?;
    let (list, known, mut places) = (node.location, errors.count(), Places::new());
    let nodes = node.into_list(&path, errors).into_iter().enumerate();
    let rules: Vec<Message> =
        nodes.map(|(index, node)| rule(node, index, &path, &mut places, errors)).collect();
    for invalid in check_rules(&rules.iter().map(domain_rule).collect::<Vec<_>>(), topics) {
        match places.get(&invalid.position) {
            // `rule` has already reported this error in fleet file terms.
            _ if invalid.error == RuleError::AllowsNothing => {}
            Some((location, name, Some(pattern))) => {
                errors.add_value(*location, &Path::Key(&Path::Root, name), invalid.error, pattern)
            }
            Some((location, name, None)) => {
                errors.add(*location, &Path::Key(&Path::Root, name), invalid.error)
            }
            None => errors.add(list, &path, invalid.error),
        }
    }
    (errors.count() == known).then_some(rules)
}

/// Parses a rule. Invalid parts are reported and omitted, so that the rest can be checked in the same run.
fn rule(node: Node, index: usize, list: &Path<'_>, places: &mut Places, errors: &mut FileErrors) -> Message {
    let (location, path, known) = (node.location, Path::Index(list, index), errors.count());
    let mut place = |part: &str, location: Location, path: &Path<'_>, pattern: Option<String>| {
        places.insert(format!("rules[{index}]{part}"), (location, path.to_string(), pattern));
    };
    place("", location, &path, None);
    let mut fields = node.into_fields(&RULE_KEYS, &path, errors);
    let [publish, subscribe] = Action::ALL.map(|action| {
        let key = action.as_str();
        let (path, mut patterns, mut origins) = (Path::Key(&path, key), Vec::new(), Vec::new());
        let nodes = fields.take(key).map(|node| node.into_list(&path, errors)).unwrap_or_default();
        for (number, node) in nodes.into_iter().enumerate() {
            let path = Path::Index(&path, number);
            let location = node.location;
            let pattern = node.into_text(&path, errors);
            place(&format!(".{key}[{}]", patterns.len()), location, &path, pattern.clone());
            origins.extend(pattern.is_some().then_some((number, location)));
            patterns.extend(pattern);
        }
        // A longer list is an error, and comparing all its entries with each other would take long.
        let list: Vec<_> = patterns.iter().take(PATTERNS_PER_RULE_MAX).map(Into::into).collect();
        for (entry, (number, location)) in patterns.iter().zip(origins).take(list.len()) {
            for warning in entry_warnings(entry, &list, action) {
                errors.note(location, &Path::Index(&path, number), warning);
            }
        }
        patterns
    });
    if publish.is_empty() && subscribe.is_empty() && errors.count() == known {
        errors.add(location, &path, "needs publish or subscribe: a list of topics");
    }
    let of_devices = Path::Key(&path, "devices");
    if let Some(location) = fields.without_value("devices") {
        let rule = "has no condition; add one, or omit the key to select every device";
        errors.add(location, &of_devices, rule);
    }
    let devices = fields.take("devices").map(|node| {
        place(".devices", node.location, &of_devices, None);
        selector(node, &of_devices, errors)
    });
    let note = fields.take("note").and_then(|node| {
        let path = Path::Key(&path, "note");
        place(".note", node.location, &path, None);
        node.into_text(&path, errors)
    });
    Message {
        devices: devices.unwrap_or_default().into_iter().collect(),
        publish,
        subscribe,
        note: note.unwrap_or_default(),
    }
}

fn domain_rule(rule: &Message) -> Rule {
    let texts = |texts: &[String]| texts.iter().map(Into::into).collect();
    Rule {
        devices: rule.devices.iter().map(|(key, value)| (key.into(), value.into())).collect(),
        publish: texts(&rule.publish),
        subscribe: texts(&rule.subscribe),
        note: rule.note.as_str().into(),
    }
}

fn selector(node: Node, path: &Path<'_>, errors: &mut FileErrors) -> Vec<(String, String)> {
    let mut selector = Vec::new();
    for (key, node) in node.into_entries(path, errors) {
        let path = Path::Key(path, &key.text);
        if ![TYPE, "id", "name"].contains(&key.text.as_str()) && !key.text.starts_with("label.") {
            errors.add(key.location, &path, "unknown key; expected type, id, name, label.KEY");
        } else if let Some(value) = node.into_text(&path, errors) {
            selector.push((key.text.clone(), value));
        }
    }
    selector
}

/// Parses the `type` of a device. Empty if the key is absent or has an error.
pub(super) fn device_type(device: &mut Fields, path: &Path<'_>, errors: &mut FileErrors) -> String {
    let (Some(node), path) = (device.take(TYPE), Path::Key(path, TYPE)) else { return String::new() };
    let location = node.location;
    let Some(text) = node.into_text(&path, errors) else { return String::new() };
    match text.parse::<DeviceType>() {
        Ok(_) => text,
        Err(error) => {
            errors.add_value(location, &path, error, &text);
            String::new()
        }
    }
}

//! Converts topic rules (ACL).

use rookery_engine::domain::catalog::{Catalog, Device};
use rookery_engine::domain::id::{RegistryId, is_value_character};
use rookery_engine::domain::obstacle::Obstacle;
use rookery_engine::domain::rights::Right;
use rookery_engine::domain::rule::{Action, Rule, TYPE};
use rookery_engine::domain::rule_warnings::entry_warnings;
use rookery_proto::rookery::fleet::v1 as pb;
use smol_str::SmolStr;

/// Converts a rule for an API response.
pub fn rule(rule: &Rule) -> pb::Rule {
    let texts = |texts: &[SmolStr]| texts.iter().map(ToString::to_string).collect();
    pb::Rule {
        devices: rule.devices.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect(),
        publish: texts(&rule.publish),
        subscribe: texts(&rule.subscribe),
        note: rule.note.to_string(),
    }
}

/// Converts the rules in a request without validating them; see [`rookery_engine::domain::rule::check_rules`].
pub fn rules_of_request(rules: &[pb::Rule]) -> Vec<Rule> {
    let texts = |texts: &[String]| texts.iter().map(SmolStr::new).collect();
    let rule = |rule: &pb::Rule| Rule {
        devices: rule.devices.iter().map(|(key, value)| (key.into(), value.into())).collect(),
        publish: texts(&rule.publish),
        subscribe: texts(&rule.subscribe),
        note: SmolStr::new(&rule.note),
    };
    rules.iter().map(rule).collect()
}

/// Lists the warnings about a registry's rules. The cost is bounded by the limits on rules.
pub fn warnings(catalog: &Catalog, registry: &RegistryId, rules: &[Rule]) -> Vec<String> {
    const WARNINGS_MAX: usize = 100;
    let lists = rules
        .iter()
        .zip(1_usize..)
        .flat_map(|(rule, number)| Action::ALL.map(|it| (number, it, rule.entries(it))));
    let of_entries = lists.flat_map(|(number, action, list)| {
        list.iter().map(SmolStr::as_str).flat_map(move |entry| {
            let warnings = entry_warnings(entry, list, action).into_iter();
            warnings.map(move |advice| format!("rule {number}, {entry:?}: {advice}"))
        })
    });
    selector_warnings(catalog, registry, rules)
        .chain(name_warning(catalog, registry, rules))
        .chain(of_entries)
        .take(WARNINGS_MAX)
        .collect()
}

/// Warns about each rule whose selector cannot match what its author meant to select.
pub fn selector_warnings<'a>(
    catalog: &'a Catalog,
    registry: &'a RegistryId,
    rules: &'a [Rule],
) -> impl Iterator<Item = String> {
    rules.iter().zip(1_usize..).filter_map(|(rule, number)| {
        let reason = impossible_value(rule).or_else(|| missing_type(catalog, registry, rule))?;
        Some(format!("rule {number} grants nothing, because {reason}"))
    })
}

/// Warns if a rule reads the name of a device that has none. Examines only the first unnamed devices of the registry,
/// and the devices that rules select by ID.
pub fn name_warning(catalog: &Catalog, registry: &RegistryId, rules: &[Rule]) -> Option<String> {
    const DEVICES_MAX: usize = 100;
    let selected =
        rules.iter().filter_map(|rule| catalog.device_of_registry(registry, rule.devices.get("id")?));
    let unnamed = catalog.unnamed_devices(registry).take(DEVICES_MAX).map(|device| &**device);
    let reading: Vec<_> = rules.iter().enumerate().filter(|(_, rule)| rule.reads_name()).collect();
    unnamed.chain(selected).find_map(|device| missing_name(reading.iter().copied(), device))
}

/// Explains the first rule that reads the name of this device, if the device has none. Each rule has its position.
pub fn missing_name<'a>(
    mut rules: impl Iterator<Item = (usize, &'a Rule)>,
    device: &Device,
) -> Option<String> {
    if !device.name.is_empty() {
        return None;
    }
    let (position, _) = rules.find(|(_, rule)| rule.applies_to(&device.traits()) && rule.reads_name())?;
    Some(format!(
        "rule {} has {{name}}, which grants nothing to devices without a name, such as {}: name them, or use {{id}}",
        rule_number(position),
        device.id
    ))
}

/// Explains a selector value that no device can have, such as `esp32*`.
fn impossible_value(rule: &Rule) -> Option<String> {
    let character =
        rule.devices.values().flat_map(|value| value.chars()).find(|it| !is_value_character(*it))?;
    Some(format!(
        "no ID, name or label can contain {character:?}: selectors have no wildcards, so give the devices a \
         label, and select them with label.KEY=VALUE"
    ))
}

/// Explains a selector that names an application, but lacks the application's type.
fn missing_type(catalog: &Catalog, registry: &RegistryId, rule: &Rule) -> Option<String> {
    if rule.devices.contains_key(TYPE) {
        return None;
    }
    let (word, device) = match (rule.devices.get("id"), rule.devices.get("name")) {
        (Some(id), _) => (id, catalog.device_of_registry(registry, id)?),
        (None, name) => (name?, &**catalog.device_by_name(registry, name?)?),
    };
    let device_type = Some(device.device_type).filter(|it| it.is_application())?;
    Some(format!("{word} is a {device_type}: add type={device_type} to its devices"))
}

fn rule_number(position: usize) -> u32 {
    u32::try_from(position + 1).unwrap_or(u32::MAX)
}

/// Converts a permission. `note` is the note of the rule that grants it.
pub fn right(right: &Right<'_>, note: &str) -> pb::Right {
    pb::Right {
        pattern: right.text(),
        rule: rule_number(right.position),
        note: note.to_owned(),
        exceptions: right.exceptions.iter().map(ToString::to_string).collect(),
    }
}

pub fn obstacle(obstacle: &Obstacle<'_>) -> pb::Obstacle {
    let (cause, subject) = obstacle.cause.code_and_subject();
    pb::Obstacle {
        rule: rule_number(obstacle.position),
        pattern: obstacle.pattern.to_owned(),
        cause: cause.to_owned(),
        subject,
        text: obstacle.to_string(),
    }
}

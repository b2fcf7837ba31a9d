//! Validation of topic rules.

use std::assert_matches;

use super::*;

fn publish(pattern: &str) -> Rule {
    Rule { publish: vec![pattern.into()], ..Rule::default() }
}

fn violations(rules: &[Rule]) -> Vec<String> {
    check_rules(rules, TopicSettings::default())
        .iter()
        .map(|violation| format!("{}: {}", violation.position, violation.error))
        .collect()
}

#[test]
fn valid_patterns_are_accepted() {
    for pattern in [
        "dt/{name}/#",
        "#",
        "+/{label.site}/x",
        "a-{id}-b",
        "/{id}",
        "devices/+/x",
        "devices/{id}/#",
        "devices/{id}/statement",
        "registriesx/a",
        "ж/#",
    ] {
        assert_eq!(violations(&[publish(pattern)]), [""; 0], "{pattern}");
    }
}

#[test]
fn errors_name_the_field_and_the_violated_rule() {
    for (pattern, rule) in [
        ("", "topic filter is empty"),
        ("dt/{name", "{…} in a pattern must be {id}, {name}, {label.KEY} or {client_id} (got \"{name\")"),
        (
            "dt/{serial}",
            "{…} in a pattern must be {id}, {name}, {label.KEY} or {client_id} (got \"{serial}\")",
        ),
        ("a}", "{…} in a pattern must be {id}, {name}, {label.KEY} or {client_id} (got \"}\")"),
        ("{label.}", "{…} in a pattern must be {id}, {name}, {label.KEY} or {client_id} (got \"{label.}\")"),
        ("+{name}", "wildcard + does not fill its level"),
        ("{name}#", "wildcard # does not fill its level"),
        ("#/{id}", "wildcard # is not the last level"),
        (
            "$devices/{id}/events",
            "$ names built-in topics, which only rules for the type user or service can grant",
        ),
        (
            "registries/+/x",
            "registries names built-in topics, for which there are no rules; with strict_topics, it names \
                 custom topics",
        ),
        (
            "devices/{id}/events",
            "devices/{id}/events names built-in topics, for which there are no rules; with strict_topics, it \
                 names custom topics",
        ),
    ] {
        assert_eq!(violations(&[publish("a"), publish(pattern)]), [format!("rules[1].publish[0]: {rule}")]);
    }
    let devices = [("id", ""), ("label.", "x"), ("serial", "7")];
    let devices = devices.map(|(key, value)| (key.into(), value.into())).into();
    assert_eq!(violations(&[Rule { devices, ..Rule::default() }]).len(), 4, "all at once");
}

#[test]
fn limits_of_a_registry() {
    let named = |count: usize| {
        let devices = |number: usize| [("name".into(), format!("n{number}").into())].into();
        (0..count).map(|number| Rule { devices: devices(number), ..publish("a") }).collect::<Vec<_>>()
    };
    assert!(violations(&named(RULES_MAX)).is_empty());
    assert_eq!(
        violations(&named(RULES_MAX + 1)),
        ["rules: a registry must have at most 1000 rules (got 1001)"]
    );
    assert!(violations(&vec![publish("a"); GENERAL_RULES_MAX]).is_empty());
    assert_eq!(violations(&vec![publish("a"); GENERAL_RULES_MAX + 1]).len(), 1);
    let many = Rule { subscribe: vec!["a".into(); PATTERNS_PER_RULE_MAX], ..Rule::default() };
    assert!(violations(std::slice::from_ref(&many)).is_empty());
    assert_eq!(violations(&[Rule { publish: vec!["a".into()], ..many }]).len(), 1);
    let long = Rule { publish: vec!["x".repeat(PATTERN_CHARACTERS_MAX).into(); 4], ..Rule::default() };
    assert!(violations(&vec![long.clone(); 64]).is_empty());
    assert_eq!(violations(&vec![long; 65]).len(), 1);
}

fn error_of(device_type: &str, action: Action, entries: &[&str]) -> Option<RuleError> {
    let mut rule = Rule { devices: [(TYPE.into(), device_type.into())].into(), ..Rule::default() };
    let list = if action == Action::Publish { &mut rule.publish } else { &mut rule.subscribe };
    list.extend(entries.iter().map(SmolStr::new));
    check_rules(&[rule], TopicSettings::default()).pop().map(|violation| violation.error)
}

#[test]
fn built_in_patterns_need_an_application_and_the_direction_of_the_backend() {
    let read = |pattern| error_of("user", Action::Subscribe, &[pattern]);
    for pattern in [
        "$devices/#",
        "$devices/[owner={name}]/state/#",
        "$lifecycle/[home={label.home}]/+",
        "$monitoring/[site=riga]/json",
        "$registries/+/events",
        "$devices/{label.lamp}/{label.kind}",
        "a/[b=c]",
    ] {
        assert_eq!(read(pattern), None, "{pattern}");
    }
    for level in
        ["[owner]", "[owner=]", "[=a]", "[Owner=a]", "[o=a{id}]", "[o={id}{id}]", "[o=a,p=b]", "x[o=a]"]
    {
        let found = error_of("user", Action::Subscribe, &[&format!("$devices/{level}/state")]);
        assert_eq!(found, Some(RuleError::BadCondition { found: level.to_owned() }));
    }
    assert_matches!(read("$registries/[o=a]/state"), Some(RuleError::BadCondition { .. }));
    assert_eq!(read("$devices/+/commands"), Some(RuleError::NothingReadable));
    assert_eq!(read("$me/device/state"), Some(RuleError::UnknownFamily));
    assert_eq!(read("$devices/{client_id}/state"), Some(RuleError::MisplacedClientId));
    assert_eq!(read("$devices/[o={client_id}]/state"), Some(RuleError::MisplacedClientId));
    assert_eq!(
        error_of("service", Action::Publish, &["$devices/+/events"]),
        Some(RuleError::NothingWritable)
    );
    assert_matches!(error_of("device", Action::Subscribe, &["$devices/#"]), Some(RuleError::BuiltIn { .. }));
    assert_matches!(error_of("users", Action::Subscribe, &["a"]), Some(RuleError::UnknownType { .. }));
}

#[test]
fn exceptions_cannot_depend_on_what_a_client_or_target_controls() {
    let with = |entry| error_of("user", Action::Subscribe, &["#", entry]);
    assert_eq!(with("{except}registries/{id}/#"), None);
    assert_eq!(with("{except}$lifecycle/+/command"), None);
    assert_eq!(with("{except}a/{client_id}"), Some(RuleError::MisplacedClientId));
    assert_eq!(with("{except}$devices/[a=b]/#"), Some(RuleError::ConditionInException));
    for entry in ["{except}", "{except}{except}a", "a/{except}", " {except}a"] {
        assert!(with(entry).is_some(), "{entry}");
    }
    assert_eq!(error_of("user", Action::Publish, &["{except}a"]), Some(RuleError::OnlyExceptions));
}

#[test]
fn conditions_use_few_keys() {
    let error = |count: usize| {
        let patterns: Vec<_> = (0..count).map(|number| format!("$devices/[k{number}=a]/state")).collect();
        error_of("user", Action::Subscribe, &patterns.iter().map(String::as_str).collect::<Vec<_>>())
    };
    assert_eq!(error(CONDITION_KEYS_MAX), None);
    assert_eq!(error(9), Some(RuleError::TooManyConditionKeys { keys: 9 }));
}

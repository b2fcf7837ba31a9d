//! Warns about settings that are accepted, although they are risky or can never work.

use rookery_egress::error::InvalidKey;
use rookery_engine::domain::catalog::Catalog;
use rookery_engine::domain::principal::SpaceId;

use super::Definition;
use super::target::TargetKeys;
use crate::expression::Expression;

impl Definition {
    /// The warnings that `apply`, `output get` and `output preview` share. The cost does not depend on the fleet.
    pub fn setting_warnings(&self, catalog: &Catalog, space: &SpaceId) -> Vec<InvalidKey> {
        let mut warnings = self.republish_warnings(catalog, space);
        warnings.extend(placeholder_in_prefix(&self.target));
        warnings.extend(
            self.alarm.as_ref().and_then(|it| it.key_warning).map(|it| InvalidKey::new("alarm.key", it)),
        );
        if let TargetKeys::Mqtt(bridge) = &self.target {
            warnings.extend(bridge.missing_dollar_warnings(catalog, space));
        }
        for (setting, expression) in self.expressions() {
            let is_topic = setting == "republish.topic";
            let found = [
                field_of_scalar(expression),
                template_placeholder(expression).filter(|_| is_topic),
                missing_name(expression, catalog, space),
                reversed_zone(expression),
            ];
            warnings
                .extend(found.into_iter().flatten().map(|warning| InvalidKey::new(setting.clone(), warning)));
        }
        warnings
    }
}

fn field_of_scalar(expression: &Expression) -> Option<String> {
    let (variable, field) = expression.field_of_scalar()?;
    let advice = match variable {
        "payload" | "text" | "base64" => "; read the fields of a payload from `json`",
        _ => "",
    };
    Some(format!("`{variable}` has no fields, so its field {field:?} is always missing{advice}"))
}

fn template_placeholder(expression: &Expression) -> Option<String> {
    let placeholder = expression.template_placeholder()?;
    Some(format!(
        "{placeholder:?} is literal text; join the parts of a topic with +, as in 'seen/' + device.id"
    ))
}

fn reversed_zone(expression: &Expression) -> Option<String> {
    let (zone, offset) = expression.reversed_zone()?;
    Some(format!(
        "the time zone {zone:?} means UTC{offset}, because POSIX reverses the sign; use an offset such as +08:00, or a \
         name such as Asia/Singapore"
    ))
}

fn placeholder_in_prefix(target: &TargetKeys) -> Option<InvalidKey> {
    let TargetKeys::Mqtt(bridge) = target else { return None };
    let warning =
        "${…} is literal text; the remote topic is this constant prefix followed by the local topic";
    bridge.prefix.contains("${").then(|| InvalidKey::new("mqtt.prefix", warning))
}

fn missing_name(expression: &Expression, catalog: &Catalog, space: &SpaceId) -> Option<String> {
    let variable = expression.name_variable()?;
    let SpaceId::Registry(registry) = space else {
        return Some(format!(
            "reads `{variable}.name`, but a broker namespace has no devices; use client_id"
        ));
    };
    let device = catalog.unnamed_devices(registry).next()?;
    Some(format!(
        "reads `{variable}.name`, which is empty for devices without a name, such as {}; name them, or use \
         {variable}.id",
        device.id
    ))
}

#[cfg(test)]
mod tests {
    use rookery_engine::domain::id::BrokerId;
    use serde_json::json;

    use super::*;
    use crate::testing::with_deep_stack;

    fn warnings(when: &str, topic: &str) -> Vec<String> {
        let space = SpaceId::Broker(BrokerId::new("b"));
        let keys = json!({ "topics": ["#"], "when": when, "republish": { "topic": topic } });
        let definition = with_deep_stack(|| Definition::read(&keys, &space)).unwrap();
        assert_eq!(definition.check_expressions(|| None), Ok(Vec::new()), "{when}");
        definition.setting_warnings(&Catalog::default(), &space).iter().map(ToString::to_string).collect()
    }

    /// These were accepted without a word, and then skipped every message or published it on one topic.
    #[test]
    fn the_habits_of_other_brokers_cause_one_warning_and_no_error() {
        for (when, topic, expected) in [
            ("payload.celsius > 30", "'a'", "when: `payload` has no fields, so its field \"celsius\""),
            ("is_json && has(text.a)", "'a'", "from `json`"),
            ("[payload.?a.b] == []", "'a'", "its field \"a\""),
            ("size({'k': topic['first']}) > 0", "'a'", "`topic` has no fields"),
            (
                "true",
                "qos > 0 ? 'a' : 'up/${clientid}/x'",
                "republish.topic: \"${clientid}\" is literal text",
            ),
            ("to_unix(text, 'Etc/GMT+8') > 0", "'a'", "\"Etc/GMT+8\" means UTC-08"),
            ("parse_time(text, 'CET+1') != ''", "'a'", "\"CET+1\" means UTC-01"),
            ("true", "'up/' + device['name']", "a broker namespace has no devices"),
        ] {
            let found = warnings(when, topic);
            assert!(found.len() == 1 && found[0].contains(expected), "{when} {topic}: {found:?}");
        }
    }

    #[test]
    fn a_placeholder_in_the_prefix_of_a_bridge_causes_a_warning() {
        let space = SpaceId::Broker(BrokerId::new("b"));
        for (prefix, expected) in [("up/${clientid}/", &["mqtt.prefix"][..]), ("up/$/", &[])] {
            let keys =
                json!({ "topics": ["#"], "mqtt": { "url": "mqtt://remote.example", "prefix": prefix } });
            let definition = with_deep_stack(|| Definition::read(&keys, &space)).unwrap();
            let found = definition.setting_warnings(&Catalog::default(), &space);
            assert_eq!(found.iter().map(|it| it.key.as_str()).collect::<Vec<_>>(), expected, "{prefix}");
        }
    }

    #[test]
    fn expressions_that_work_cause_no_warning() {
        for (when, topic) in [
            ("json.payload.celsius > 30 && json.device.name != ''", "'up/' + levels[1]"),
            ("to_unix(text, 'UTC+8') > to_unix(text, 'CST-8')", "'a'"),
            ("parse_time(text, '+08:00') != ''", "'a'"),
            ("payload.size() > 0 && text.contains('${a}')", "'price/$/' + '${'"),
            ("properties.name == device.labels.name && 'a' in levels", "topic + '/copy'"),
        ] {
            assert_eq!(warnings(when, topic), [""; 0], "{when}");
        }
    }
}

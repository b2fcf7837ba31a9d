//! The settings of the target `alarm`, and the topics that it takes.

use rookery_egress::error::{InvalidKey, require};
use rookery_egress::settings::resource::time;
use rookery_engine::domain::address::LIFECYCLE;
use rookery_engine::domain::alarm::{AlarmRule, AlarmSeverity};
use rookery_engine::domain::lifecycle::LifecycleKind;
use rookery_engine::domain::principal::SpaceId;

use super::keys::Keys;
use super::target::AlarmKeys;
use super::{HOUR_MS, check_filters, lifecycle_kinds};
use crate::expression::{Expression, Vocabulary};

const FOR_MS_MAX: u64 = 30 * 24 * HOUR_MS;

/// The validated settings of an alarm rule.
#[derive(Debug)]
pub(crate) struct AlarmDefinition {
    pub raise: Expression,
    pub clear: Option<Expression>,
    pub rule: AlarmRule,
}

impl AlarmKeys {
    /// Compiles the conditions, and checks the general settings of the output.
    pub(super) fn read(&self, keys: &Keys, space: &SpaceId) -> Result<AlarmDefinition, InvalidKey> {
        require(matches!(space, SpaceId::Registry(_)), "alarm", "is for registries")?;
        for (key, is_given) in [
            ("each", keys.each.is_some()),
            ("format", keys.format.is_some()),
            ("stream", keys.stream.is_some()),
            ("parallel", keys.parallel.is_some()),
            ("retry", keys.retry.is_some()),
        ] {
            require(!is_given, key, "cannot be combined with the target alarm")?;
        }
        let first = keys.topics.first();
        let first = first.ok_or_else(|| InvalidKey::new("topics", "must be given for the target alarm"))?;
        check_filters("topics", &keys.topics, |filter| {
            match (MessagePath::of(first), MessagePath::of(filter)) {
                (_, Err(rule)) => Some(rule.to_owned()),
                (Ok(first), Ok(own)) if first != own => Some(format!(
                    "selects {}, but topics[0] selects {}; they have no mutual order, so use one rule for each",
                    own.noun(),
                    first.noun()
                )),
                _ => None,
            }
        })?;
        let pending_for = time("alarm.for", self.pending_for.as_deref(), 0, 0..=FOR_MS_MAX)?;
        require(pending_for.subsec_millis() == 0, "alarm.for", "must be a whole number of seconds")?;
        let severity = self.severity.as_deref().map_or(Ok(AlarmSeverity::default()), |text| {
            AlarmSeverity::parse(text).ok_or_else(|| {
                InvalidKey::new("alarm.severity", format!("must be info, warning or critical (got {text:?})"))
            })
        })?;
        let compile = |key: &str, source: &str| {
            Expression::compile(source, Vocabulary::Alarm).map_err(|error| InvalidKey::new(key, error))
        };
        Ok(AlarmDefinition {
            raise: compile("alarm.raise", &self.raise)?,
            clear: self.clear.as_deref().map(|source| compile("alarm.clear", source)).transpose()?,
            rule: AlarmRule { for_s: pending_for.as_secs() as u32, severity },
        })
    }
}

/// Whether a filter selects the event `alarm`, and no other lifecycle event.
fn selects_only_alarms(filter: &str) -> bool {
    lifecycle_kinds(filter).eq([LifecycleKind::Alarm])
}

/// How a device's messages reach the queue of an output. Only the messages of one path keep their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum MessagePath {
    Direct,
    Stored,
    Lifecycle,
}

impl MessagePath {
    /// The path of the messages that a filter selects, or why it has not exactly one.
    fn of(filter: &str) -> Result<Self, &'static str> {
        const MIXED: &str = "selects both states and other messages, which have no mutual order; name one \
                             kind, as in $devices/+/events/# or $devices/+/state";
        let mut levels = filter.split('/');
        let (first, owner) = (levels.next().unwrap_or_default(), levels.next());
        match (first, owner.filter(|owner| *owner == "#").or(levels.next())) {
            (LIFECYCLE, _) if selects_only_alarms(filter) => {
                Err("selects nothing: alarm rules skip the event alarm")
            }
            (LIFECYCLE, _) => Ok(Self::Lifecycle),
            ("#", _) => Err(MIXED),
            ("devices" | "registries", Some("state")) => Ok(Self::Stored),
            _ if !first.starts_with('$') => Ok(Self::Direct),
            (_, Some("state")) => Ok(Self::Stored),
            (_, Some("commands" | "config")) => {
                Err("selects nothing: alarm rules take only the messages of devices")
            }
            (_, Some("+" | "#")) => Err(MIXED),
            _ => Ok(Self::Direct),
        }
    }

    fn noun(self) -> &'static str {
        match self {
            Self::Direct => "events or custom topics",
            Self::Stored => "states",
            Self::Lifecycle => "lifecycle events",
        }
    }
}

#[cfg(test)]
mod tests {
    use rookery_engine::domain::id::{BrokerId, RegistryId};
    use serde_json::{Value as Json, json};

    use super::*;
    use crate::definition::Definition;
    use crate::testing::with_deep_stack;

    fn read_in(space: &SpaceId, changes: &Json) -> Result<AlarmRule, String> {
        let mut keys = json!({ "topics": ["$devices/+/events"], "alarm": { "raise": "true" } });
        keys.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
        let definition = with_deep_stack(|| Definition::read(&keys, space)).map_err(|it| it.to_string())?;
        Ok(definition.alarm.unwrap().rule)
    }

    fn read(changes: &Json) -> Result<AlarmRule, String> {
        read_in(&SpaceId::Registry(RegistryId::new("r")), changes)
    }

    #[test]
    fn a_rule_has_defaults_and_may_read_the_config() {
        assert_eq!(read(&json!({})), Ok(AlarmRule { for_s: 0, severity: AlarmSeverity::Warning }));
        let alarm =
            json!({ "raise": "json.t > config.max", "clear": "false", "for": "30d", "severity": "info" });
        let keys = json!({ "alarm": alarm, "when": "has(config.max)", "fields": { "max": "config.max" } });
        assert_eq!(read(&keys), Ok(AlarmRule { for_s: 30 * 86_400, severity: AlarmSeverity::Info }));
        for topics in [
            json!(["$devices/+/events/#", "$registries/r/events", "plant/+/door", "devices/+/#"]),
            json!(["$devices/+/state/#", "devices/+/state", "$me/registry/state"]),
            json!(["$lifecycle/#", "$lifecycle/+/connected"]),
        ] {
            assert_eq!(read(&json!({ "topics": topics })).err(), None, "{topics}");
        }
    }

    #[test]
    fn each_invalid_setting_is_named() {
        let alarm = |key: &str, value: &str| json!({ "alarm": { "raise": "true", key: value } });
        for (keys, expected) in [
            (json!({ "each": "[1]" }), "each: cannot be combined"),
            (json!({ "format": "json" }), "format: cannot be combined"),
            (json!({ "stream": "s" }), "stream: cannot be combined"),
            (json!({ "parallel": 1 }), "parallel: cannot be combined"),
            (json!({ "retry": { "attempts": 1 } }), "retry: cannot be combined"),
            (json!({ "topics": [] }), "topics: must be given"),
            (json!({ "topics": ["#"] }), "topics[0]: selects both"),
            (json!({ "topics": ["$devices/#"] }), "topics[0]: selects both"),
            (json!({ "topics": ["$devices/+/+"] }), "topics[0]: selects both"),
            (json!({ "topics": ["a", "$devices/+/state"] }), "topics[1]: selects states, but"),
            (json!({ "topics": ["$lifecycle/+/silent", "a"] }), "topics[0] selects lifecycle events"),
            (json!({ "topics": ["$lifecycle/+/alarm"] }), "skip the event alarm"),
            (json!({ "topics": ["$devices/+/config"] }), "only the messages of devices"),
            (json!({ "alarm": {} }), "missing field `raise`"),
            (alarm("clear", "jsn.t"), "alarm.clear: line 1"),
            (alarm("for", "31d"), "alarm.for: must be 0"),
            (alarm("for", "10"), "alarm.for: must be a whole number with a unit"),
            (alarm("for", "1500ms"), "alarm.for: must be a whole number of seconds"),
            (alarm("severity", "fatal"), "alarm.severity: must be info"),
        ] {
            let error = read(&keys).unwrap_err();
            assert!(error.contains(expected), "{keys}: {error}");
        }
        let error = read_in(&SpaceId::Broker(BrokerId::new("b")), &json!({})).unwrap_err();
        assert_eq!(error, "alarm: is for registries");
    }

    #[test]
    fn other_targets_have_no_config() {
        let keys = json!({ "when": "has(config.a)", "http": { "url": "https://example.com" } });
        let space = SpaceId::Registry(RegistryId::new("r"));
        let error = with_deep_stack(|| Definition::read(&keys, &space)).unwrap_err();
        assert!(error.to_string().contains("unknown variable config"), "{error}");
    }
}

//! The settings of the target `alarm`, and the topics that it takes.

use rookery_egress::error::{InvalidKey, require};
use rookery_egress::settings::resource::time;
use rookery_engine::domain::address::LIFECYCLE;
use rookery_engine::domain::alarm::{ALARM_LABELS_MAX, AlarmRule, AlarmSeverity, RESERVED_LABELS};
use rookery_engine::domain::lifecycle::LifecycleKind;
use rookery_engine::domain::principal::SpaceId;
use smol_str::SmolStr;

use super::alarm_key::{AlarmKeySource, has_key_wildcard};
use super::keys::Keys;
use super::target::AlarmKeys;
use super::{HOUR_MS, check_filters, lifecycle_kinds};
use crate::expression::{Expression, Vocabulary};

const FOR_MS_MAX: u64 = 30 * 24 * HOUR_MS;
const LABEL_NAME_BYTES_MAX: usize = 64;

const READS_TOPIC: &str = "is not set, and a condition reads the topic, so all topics of a device share one alarm, and \
    a calm one clears what another has raised; set an expression such as levels[4], or \"\" if that is intended";
const SEVERAL_FILTERS: &str = "is not set, so the topics of different filters can share one alarm, and a calm one \
    clears what another has raised; set an expression such as topic, or \"\" if that is intended";
const FORMAT_HELD: &str = "cannot be taken from the wildcards while the cluster writes data format 11, so the rule has \
    one alarm per device; set it after the upgrade";

/// The validated settings of an alarm rule.
#[derive(Debug)]
pub(crate) struct AlarmDefinition {
    pub raise: Expression,
    pub clear: Option<Expression>,
    pub rule: AlarmRule,
    pub key: AlarmKeySource,
    pub time: Option<Expression>,
    pub labels: Vec<(SmolStr, Expression)>,
    pub path: MessagePath,
    /// Why the default key may be wrong.
    pub key_warning: Option<&'static str>,
}

impl AlarmDefinition {
    /// Makes this a rule of format 11. Returns a warning if the default would have given it keys.
    pub fn remove_keys(&mut self) -> Option<InvalidKey> {
        (self.rule.has_keys, self.key_warning) = (false, None);
        let default = std::mem::replace(&mut self.key, AlarmKeySource::Empty);
        matches!(default, AlarmKeySource::Wildcards(_)).then(|| InvalidKey::new("alarm.key", FORMAT_HELD))
    }

    /// Whether nobody has decided that a device's topics share one alarm.
    pub fn may_mix_topics(&self) -> bool {
        !self.rule.has_keys && self.path != MessagePath::Lifecycle && !self.reads_topic()
    }

    pub fn conditions(&self) -> impl Iterator<Item = &Expression> {
        std::iter::once(&self.raise).chain(&self.clear)
    }

    fn reads_topic(&self) -> bool {
        self.conditions().any(|it| it.variables.contains("topic") || it.variables.contains("levels"))
    }

    /// All expressions, each with its key.
    pub fn expressions(&self) -> impl Iterator<Item = (String, &Expression)> {
        let key = if let AlarmKeySource::Expression(key) = &self.key { Some(key) } else { None };
        let single = [
            ("raise", Some(&self.raise)),
            ("clear", self.clear.as_ref()),
            ("key", key),
            ("time", self.time.as_ref()),
        ];
        let single = single.into_iter().filter_map(|(name, it)| Some((format!("alarm.{name}"), it?)));
        single.chain(self.labels.iter().map(|(name, it)| (format!("alarm.labels.{name}"), it)))
    }

    fn use_default_key(&mut self, filters: &[String]) {
        let has_wildcards = filters.iter().any(|filter| has_key_wildcard(filter));
        if self.path == MessagePath::Lifecycle {
            return;
        }
        if self.reads_topic() {
            self.key_warning = (has_wildcards || filters.len() > 1).then_some(READS_TOPIC);
            return;
        }
        self.key_warning = (filters.len() > 1).then_some(SEVERAL_FILTERS);
        if has_wildcards {
            self.key = AlarmKeySource::Wildcards(filters.iter().map(SmolStr::new).collect());
        }
    }
}

impl AlarmKeys {
    /// Compiles the conditions, and checks the general settings of the output.
    pub(super) fn read(&self, keys: &Keys, space: &SpaceId) -> Result<AlarmDefinition, InvalidKey> {
        require(matches!(space, SpaceId::Registry(_)), "alarm", "is for registries")?;
        for (key, is_given) in [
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
        let vocabulary = if keys.each.is_some() { Vocabulary::AlarmItem } else { Vocabulary::Alarm };
        let compile = |key: &str, source: &str| {
            Expression::compile(source, vocabulary).map_err(|error| InvalidKey::new(key, error))
        };
        self.check_labels()?;
        let labels = self.labels.iter();
        let labels =
            labels.map(|(name, it)| Ok((SmolStr::new(name), compile(&format!("alarm.labels.{name}"), it)?)));
        let mut alarm = AlarmDefinition {
            raise: compile("alarm.raise", &self.raise)?,
            clear: self.clear.as_deref().map(|source| compile("alarm.clear", source)).transpose()?,
            rule: AlarmRule { for_s: pending_for.as_secs() as u32, severity, has_keys: true, key_scheme: 0 },
            key: AlarmKeySource::Empty,
            time: self.time.as_deref().map(|source| compile("alarm.time", source)).transpose()?,
            labels: labels.collect::<Result<_, InvalidKey>>()?,
            path: MessagePath::of(first).map_err(|rule| InvalidKey::new("topics[0]", rule))?,
            key_warning: None,
        };
        require(
            keys.each.is_none() || alarm.raise.variables.contains("item"),
            "alarm.raise",
            "must read `item`, because the rule has `each`",
        )?;
        match self.key.as_deref() {
            None => alarm.use_default_key(&keys.topics),
            Some("") => {}
            Some(source) => alarm.key = AlarmKeySource::Expression(compile("alarm.key", source)?),
        }
        Ok(alarm)
    }

    /// The names are those that Prometheus allows.
    fn check_labels(&self) -> Result<(), InvalidKey> {
        let count = self.labels.len();
        let too_many = format!("must have at most {ALARM_LABELS_MAX} entries (got {count})");
        require(count <= ALARM_LABELS_MAX, "alarm.labels", too_many)?;
        for name in self.labels.keys() {
            let is_valid = (1..=LABEL_NAME_BYTES_MAX).contains(&name.len())
                && name.bytes().all(|it| it.is_ascii_alphanumeric() || it == b'_')
                && !name.starts_with(|first: char| first.is_ascii_digit())
                && !name.starts_with("__");
            let rule = format!(
                "a name must have at most {LABEL_NAME_BYTES_MAX} letters, digits and underscores, and must not begin \
                 with a digit or two underscores (got {name:?})"
            );
            require(is_valid, "alarm.labels", rule)?;
            let rule = format!(
                "the name {name:?} is reserved, because every alarm has {}",
                RESERVED_LABELS.join(", ")
            );
            require(!RESERVED_LABELS.contains(&name.as_str()), "alarm.labels", rule)?;
        }
        Ok(())
    }
}

/// Whether a filter selects the event `alarm`, and no other lifecycle event.
fn selects_only_alarms(filter: &str) -> bool {
    lifecycle_kinds(filter).eq([LifecycleKind::Alarm])
}

/// How a device's messages reach the queue of an output. Only the messages of one path keep their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MessagePath {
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
        assert_eq!(read(&json!({})), Ok(AlarmRule { has_keys: true, ..AlarmRule::default() }));
        let alarm =
            json!({ "raise": "json.t > config.max", "clear": "false", "for": "30d", "severity": "info" });
        let keys = json!({ "alarm": alarm, "when": "has(config.max)", "fields": { "max": "config.max" } });
        assert_eq!(
            read(&keys),
            Ok(AlarmRule {
                for_s: 30 * 86_400,
                severity: AlarmSeverity::Info,
                has_keys: true,
                key_scheme: 0
            })
        );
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
        let labels = |labels: Json| json!({ "alarm": { "raise": "true", "labels": labels } });
        for (keys, expected) in [
            (json!({ "each": "[1]" }), "alarm.raise: must read `item`"),
            (alarm("key", "item.probe"), "alarm.key: line 1"),
            (alarm("time", "jsn.at"), "alarm.time: line 1"),
            (labels(json!({ "a": "jsn" })), "alarm.labels.a: line 1"),
            (labels(json!({ "1a": "1" })), "must not begin with a digit"),
            (labels(json!({ "__a": "1" })), "must not begin with a digit"),
            (labels(json!({ "a-b": "1" })), "letters, digits and underscores"),
            (labels(json!({ "key": "1" })), "is reserved"),
            (labels(('a'..='i').map(|name| (name.to_string(), "1")).collect()), "at most 8 entries (got 9)"),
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
    fn a_default_key_that_can_mix_topics_causes_a_warning() {
        for (topics, alarm, expected) in [
            (json!(["a/+"]), json!({ "raise": "json.hot" }), (true, None)),
            (json!(["a/+"]), json!({ "raise": "levels[1] == 'open'" }), (false, Some(READS_TOPIC))),
            (json!(["a/+"]), json!({ "raise": "levels[1] == 'open'", "key": "" }), (false, None)),
            (json!(["$devices/+/events"]), json!({ "raise": "levels[1] == 'd'" }), (false, None)),
            (json!(["a", "b"]), json!({ "raise": "json.hot" }), (false, Some(SEVERAL_FILTERS))),
            (json!(["$lifecycle/+/+", "$lifecycle/#"]), json!({ "raise": "!json.online" }), (false, None)),
        ] {
            let (keys, space) =
                (json!({ "topics": topics, "alarm": alarm }), SpaceId::Registry(RegistryId::new("r")));
            let alarm = with_deep_stack(|| Definition::read(&keys, &space)).unwrap().alarm.unwrap();
            assert_eq!(
                (matches!(alarm.key, AlarmKeySource::Wildcards(_)), alarm.key_warning),
                expected,
                "{keys}"
            );
        }
    }

    #[test]
    fn other_targets_have_no_config() {
        let keys = json!({ "when": "has(config.a)", "http": { "url": "https://example.com" } });
        let space = SpaceId::Registry(RegistryId::new("r"));
        let error = with_deep_stack(|| Definition::read(&keys, &space)).unwrap_err();
        assert!(error.to_string().contains("unknown variable config"), "{error}");
    }
}

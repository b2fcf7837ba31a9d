//! The output settings that the catalog and the queues need: message selection and queue limits.
//!
//! All other settings are in the output's definition, which only the package `rookery-outputs` validates.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use smol_str::SmolStr;

use super::address::{CanonicalTopic, LIFECYCLE, TopicClass};
use super::alarm::AlarmRule;
use super::interest::{Rename, alias_names};
use super::json_value;
use super::principal::SpaceId;
use super::queue::policy::QueuePolicy;
use super::queue::{QueueId, QueueLimits};
use super::timestamp::Timestamp;
use super::topic_settings::TopicSettings;
use crate::mqtt::topic;

/// How many dead letters an alarm rule keeps. They cannot be retried, so they serve only as examples.
const ALARM_DEAD_LETTERS_MAX: u64 = 100;
/// What an output with `bytes: auto` keeps in any case. A larger floor could use up a small quota or disk, which would
/// stop all publishers of the space.
const AUTO_FLOOR_BYTES: u64 = 16 << 20;

/// Sends messages of a registry or broker to a target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Output {
    /// The ID of the output and of its queue in every partition. Always even: `id + 1` is the dead letter queue.
    pub id: QueueId,
    /// The topic space that the messages come from.
    pub space: SpaceId,
    /// Unique in the space.
    pub name: SmolStr,
    pub created_at: Timestamp,
    /// Starts at 1, and increases with each new definition.
    pub revision: u64,
    pub intake: Intake,
    /// The stated limits of the output's queues together, or else the defaults of format 10.
    pub limits: QueueLimits,
    pub stated_limits: StatedLimits,
    /// A paused output still queues messages.
    pub is_paused: bool,
    /// Whether a restore has paused the output, and no operator has paused or resumed it since.
    pub is_paused_by_restore: bool,
    /// Whether a global administrator set the target. Only then may the target have a private address.
    pub is_trusted: bool,
    /// Whether an expression reads `client_id`. Never set before format 4.
    pub reads_client_id: bool,
    /// The filters that a bridge no longer receives, but that its remote session may still have. From format 8 on.
    pub removed_filters: Vec<SmolStr>,
    /// Set exactly for the target `alarm`. From format 11 on.
    pub alarm: Option<AlarmRule>,
    /// The settings as JSON, without secret values.
    pub definition: Arc<str>,
    /// The encrypted secrets, by setting name.
    pub secrets: BTreeMap<SmolStr, Bytes>,
}

/// Which queue limits an output's definition has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct StatedLimits {
    pub bytes: OutputSizeLimit,
    pub age: bool,
}

/// What `queue.bytes` says in a stored definition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum OutputSizeLimit {
    /// `unlimited`, or no value: the output drops nothing for its size, and can become full.
    #[default]
    Unlimited,
    /// The output drops its oldest messages when its space is short of disk. From format 12 on.
    Auto,
    /// A number of bytes.
    Exact,
}

impl OutputSizeLimit {
    pub const AUTO: &str = "auto";
    pub const UNLIMITED: &str = "unlimited";
}

impl StatedLimits {
    /// The limits in the settings of an output.
    pub fn of(settings: &serde_json::Value) -> Self {
        let (bytes, age) = (&settings["queue"]["bytes"], &settings["queue"]["age"]);
        let bytes = match bytes.as_str() {
            Some(OutputSizeLimit::AUTO) => OutputSizeLimit::Auto,
            Some(OutputSizeLimit::UNLIMITED) => OutputSizeLimit::Unlimited,
            _ if bytes.is_null() => OutputSizeLimit::Unlimited,
            _ => OutputSizeLimit::Exact,
        };
        Self { bytes, age: !age.is_null() }
    }
}

impl Output {
    /// The parsed `definition`.
    pub fn settings(&self) -> serde_json::Value {
        json_value::parse(self.definition.as_bytes()).unwrap_or_default()
    }

    /// The policy of the output's queue with this ID. Stated limits apply to messages and dead letters separately.
    /// Without them, messages are unlimited and dead letters are `auto`, if the format `has_auto`.
    pub fn queue_policy(&self, id: QueueId, has_auto: bool) -> QueuePolicy {
        if !has_auto {
            return QueuePolicy::exactly(self.limits);
        }
        let unless_omitted = |is_stated| if is_stated { self.limits } else { QueueLimits::UNLIMITED };
        let bytes_max = unless_omitted(self.stated_limits.bytes == OutputSizeLimit::Exact).bytes_max;
        let ceiling = QueueLimits { bytes_max, ..unless_omitted(self.stated_limits.age) };
        if id == self.id && self.stated_limits.bytes == OutputSizeLimit::Auto {
            return QueuePolicy { floor: QueueLimits { bytes_max: AUTO_FLOOR_BYTES, ..ceiling }, ceiling };
        }
        if id == self.id {
            return QueuePolicy::exactly(ceiling);
        }
        if self.alarm.is_some() {
            return QueuePolicy::exactly(QueueLimits {
                messages_max: Some(ALARM_DEAD_LETTERS_MAX),
                ..ceiling
            });
        }
        QueuePolicy { floor: QueueLimits { bytes_max: self.limits.bytes_max, ..ceiling }, ceiling }
    }

    /// Derives an output ID from a random number, or from the ID of the output's message or dead letter queue.
    pub const fn id_of(number: u64) -> QueueId {
        QueueId(number & !1)
    }

    /// Whether the queue with this ID drops its oldest entries as a matter of course, which is no loss to report.
    pub fn keeps_only_examples(&self, id: QueueId) -> bool {
        self.alarm.is_some() && id == self.dead_letters()
    }

    /// The ID of the dead letter queue.
    pub const fn dead_letters(&self) -> QueueId {
        QueueId(self.id.0 | 1)
    }
}

/// Selects the messages that an output receives.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Intake {
    /// All messages that clients publish.
    Everything,
    /// Messages that match any of these filters.
    Topics(Vec<SmolStr>),
    /// Messages that match the registry's data stream export, while an export to this stream exists (U-I7).
    Stream(SmolStr),
}

impl Intake {
    /// Whether any filter can match a message that a client publishes.
    pub fn has_client_messages(&self) -> bool {
        !matches!(self, Self::Topics(filters) if filters.iter().all(|filter| filter.starts_with(LIFECYCLE)))
    }

    /// Whether any filter can match lifecycle events.
    pub fn has_lifecycle(&self) -> bool {
        matches!(self, Self::Topics(filters) if filters.iter().any(|filter| filter.starts_with(LIFECYCLE)))
    }

    /// Whether any filter selects states, and not merely a custom topic such as `plant/+/state`.
    pub fn has_states(&self) -> bool {
        let is_state = |filter: &SmolStr| {
            let mut levels = filter.split('/');
            levels.next().is_some_and(|it| it.starts_with('$') || matches!(it, "devices" | "registries"))
                && levels.nth(1) == Some("state")
        };
        matches!(self, Self::Topics(filters) if filters.iter().any(is_state))
    }

    /// Whether an alarm rule with this intake takes what the catalog knows: states or lifecycle events.
    pub fn has_reviewable_topics(&self) -> bool {
        self.has_lifecycle() || self.has_states()
    }
}

/// Whether clients, rather than the server, publish to this topic.
pub fn is_client_topic(topic: &CanonicalTopic) -> bool {
    !matches!(topic.class(), TopicClass::Monitoring { .. } | TopicClass::Lifecycle)
}

/// Whether an output's filter matches any form of a topic. `aliases` are the aliases of the topic's device.
///
/// Unlike a subscription, an output receives messages both to and from devices. A bare `#` also matches the built-in
/// topics that clients publish to, because users expect it to mean all messages.
pub fn selects(
    filter: &str,
    topic: &CanonicalTopic,
    aliases: &[(&str, &str)],
    settings: TopicSettings,
) -> bool {
    if !is_client_topic(topic) {
        return *topic.class() == TopicClass::Lifecycle && topic::matches(filter, topic.as_str());
    }
    if topic.is_custom() {
        // Such a topic has no other names.
        return topic::matches(filter, topic.as_str());
    }
    let by_other_name = || match filter.split('/').next() {
        Some("devices" | "registries") if !settings.strict_topics => {
            topic::matches(filter, &Rename::DollarLess.name(topic))
        }
        Some("$me") => {
            matches!(topic.class(), TopicClass::Registry { .. })
                && topic::matches(filter, &Rename::Me.name(topic))
        }
        _ => false,
    };
    filter == "#"
        || topic::matches(filter, topic.as_str())
        || by_other_name()
        || alias_names(topic, aliases).any(|name| topic::matches(filter, &name))
}

/// The forms of a built-in topic, besides the canonical one, by which [`selects`] can match it.
pub fn other_names(topic: &CanonicalTopic, aliases: &[(&str, &str)]) -> Vec<Arc<str>> {
    alias_names(topic, aliases).chain([Rename::DollarLess.name(topic), Rename::Me.name(topic)]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::domain::id::RegistryId;

    #[test]
    fn a_filter_selects_a_topic_by_any_name_and_lifecycle_events_only_by_theirs() {
        let aliases = [("pump/out", "$devices/d/events")];
        for (filter, topic, expected) in [
            ("$devices/+/events/#", "$devices/d/events", true),
            ("$devices/#", "$devices/d/commands", true),
            ("devices/+/events", "$devices/d/events", true),
            ("pump/#", "$devices/d/events/a", true),
            ("pump/#", "$devices/d/state", false),
            ("$me/registry/#", "$registries/r/config", true),
            ("+/+/events", "$registries/r/events", false),
            ("#", "$registries/r/events", true),
            ("#", "$lifecycle/d/connected", false),
            ("$lifecycle/+/connected", "$lifecycle/d/connected", true),
            ("$monitoring/#", "$monitoring/d/json", false),
        ] {
            let topic = CanonicalTopic::parse(topic, &RegistryId::new("r")).unwrap();
            assert_eq!(
                selects(filter, &topic, &aliases, TopicSettings::default()),
                expected,
                "{filter} {topic}"
            );
            let strict = TopicSettings { strict_topics: true, ..TopicSettings::default() };
            let expected = expected && !filter.starts_with("devices/");
            assert_eq!(selects(filter, &topic, &aliases, strict), expected, "strict: {filter} {topic}");
        }
    }
}

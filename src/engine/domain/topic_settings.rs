//! The registry settings that turn off two topic conventions of Yandex IoT Core.
//!
//! Both can change while clients are subscribed. The subscription index therefore ignores them: it holds everything
//! that a filter can select, and the current settings are applied when a filter is granted and when a route is
//! computed.

use super::id::DeviceId;
use super::principal::Principal;

/// The topic settings of one registry. `default` is the behaviour of Yandex IoT Core; new registries have both on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct TopicSettings {
    /// Whether a device reads only its own `$monitoring` topic.
    pub private_monitoring: bool,
    /// Whether topics without `$` are never built-in topics.
    pub strict_topics: bool,
}

impl TopicSettings {
    /// Whether `reader`, an identity of the registry, may read the monitoring topic of `device`.
    pub fn shows_monitoring(self, reader: &Principal, device: &DeviceId) -> bool {
        !self.private_monitoring || reader.device().is_none_or(|own| own == device)
    }
}

#[cfg(test)]
mod tests {
    use crate::domain::fixture::{Fixture, principal};
    use crate::domain::index::{Matches, SubscriptionIndex};
    use crate::domain::resolve::{self, SubscribeRefusal, TopicOptions};
    use crate::mqtt::qos::QoS;

    fn patterns(names: &Fixture, who: &str, filter: &str) -> Result<Vec<String>, SubscribeRefusal> {
        let interest = resolve::filter(&principal(who), filter, names, TopicOptions::default())?;
        Ok(interest.canonical_filters().collect())
    }

    /// Any device could read the IDs, addresses and activity of all others.
    #[test]
    fn with_private_monitoring_a_device_reads_only_its_own_topic() {
        let mut names = Fixture::new();
        names.settings.private_monitoring = true;
        for filter in ["$monitoring/#", "$monitoring/+/json", "$monitoring/d1/#", "$me/monitoring/json"] {
            assert_eq!(patterns(&names, "d1", filter).unwrap(), ["$monitoring/d1/json"], "{filter}");
        }
        for filter in ["$monitoring/d2/json", "$monitoring/missing/json"] {
            assert_eq!(patterns(&names, "d1", filter), Err(SubscribeRefusal::NothingReadable), "{filter}");
        }
        assert_eq!(patterns(&names, "r", "$monitoring/#").unwrap(), ["$monitoring/+/json"]);
    }

    /// `devices/ID/events` was a built-in topic whatever the rules said, so other devices never received it.
    #[test]
    fn with_strict_topics_only_topics_with_a_dollar_are_built_in() {
        let mut names = Fixture::with_rules(&["#"], &["#"]);
        names.settings.strict_topics = true;
        for topic in ["devices/d1/events", "devices/d2/commands/x", "registries/r/state"] {
            assert!(resolve::publish(&principal("d1"), topic, &names).unwrap().is_custom(), "{topic}");
            assert_eq!(patterns(&names, "r", topic).unwrap(), [""; 0], "{topic}");
        }
        assert!(
            !resolve::publish(&principal("d1"), "temp", &names).unwrap().is_custom(),
            "aliases still apply"
        );
        let mut without_rules = Fixture::new();
        without_rules.settings.strict_topics = true;
        assert!(resolve::publish(&principal("d1"), "devices/d1/events", &without_rules).is_err());
    }

    #[test]
    fn the_index_serves_either_setting_and_keeps_an_alias_that_looks_built_in() {
        let mut index = SubscriptionIndex::new();
        let interest = resolve::granted(&principal("r"), "devices/#", TopicOptions::default()).unwrap();
        index.insert(&interest, 1_u32, QoS::AtMostOnce);
        let topic = resolve::publish(&principal("d1"), "$me/device/events", &Fixture::new()).unwrap();
        let names = |aliases: &[(&str, &str)], is_strict: bool| -> Vec<String> {
            let mut found = Matches::new();
            index.matches_with(&topic, aliases, || is_strict, |_| None, &mut found);
            found.groups.iter().map(|group| group.name.to_string()).collect()
        };
        assert_eq!(names(&[], false), ["devices/d1/events"]);
        assert_eq!(names(&[], true), [""; 0]);
        assert_eq!(names(&[("devices/d1/", "$devices/d1/")], true), ["devices/d1/events"]);
    }
}

//! Built-in topics in a bridge's `receive`, such as `$devices/+/commands/#`. The remote broker has them without the
//! `$`, as the bridge sends them.
//!
//! Releases before 0.11 subscribed to such a filter as it is written, and a bridge that they stored must go on doing
//! so. The stored settings of all other bridges therefore have the key [`MARK`], which the API does not show.

use rookery_egress::error::InvalidKey;
use rookery_engine::domain::address::{DEVICES, REGISTRIES};
use rookery_engine::domain::catalog::Catalog;
use rookery_engine::domain::kind::Kind;
use rookery_engine::domain::pattern::{exception, is_listed, overlap};
use rookery_engine::domain::principal::SpaceId;
use rookery_engine::mqtt::topic;
use serde_json::Value as Json;

use super::target::{MqttKeys, split_shared};

const MARK: &str = "receives_built_in";

/// A topic filter without its `$`, if it selects built-in topics.
fn without_dollar(filter: &str) -> Option<&str> {
    let family = filter.split('/').next()?;
    filter.strip_prefix('$').filter(|_| [DEVICES, REGISTRIES].contains(&family))
}

/// Whether an entry of a rule can grant a topic that `filter` matches. A placeholder stands for any one level.
fn may_cover(entry: &str, filter: &str) -> bool {
    let levels = entry.split('/').map(|level| if level.contains('{') { "+" } else { level });
    exception(entry).is_none()
        && (is_listed(entry) || overlap(&levels.collect::<Vec<_>>().join("/"), filter).is_some())
}

fn built_in_filters(keys: &Json) -> impl Iterator<Item = &str> {
    let filters = keys["mqtt"]["receive"].as_array().into_iter().flatten().filter_map(Json::as_str);
    filters.filter(|filter| without_dollar(split_shared(filter).1).is_some())
}

/// Marks requested settings if they receive built-in topics. `stored` is the previous revision, or null.
pub(crate) fn mark(keys: &mut Json, stored: &Json, space: &SpaceId) {
    let is_literal = stored["mqtt"][MARK].is_null()
        && built_in_filters(keys).any(|filter| built_in_filters(stored).any(|it| it == filter));
    let is_marked =
        matches!(space, SpaceId::Registry(_)) && !is_literal && built_in_filters(keys).next().is_some();
    if is_marked {
        keys["mqtt"][MARK] = Json::Bool(true);
    }
}

impl MqttKeys {
    fn built_in<'a>(&self, filter: &'a str) -> Option<&'a str> {
        without_dollar(filter).filter(|_| self.receives_built_in)
    }

    /// The `receive` filters as the remote broker sees them.
    pub fn remote_filters(&self) -> Vec<String> {
        let remote = |filter: &String| {
            let (group, filter) = split_shared(filter);
            format!("{group}{}{}", self.prefix, self.built_in(filter).unwrap_or(filter))
        };
        self.receive.iter().map(remote).collect()
    }

    /// The local topic of a received message; `None` if no filter matches. Built-in topics take precedence.
    pub fn local_topic(&self, remote: &str) -> Option<String> {
        let name = remote.strip_prefix(&self.prefix)?;
        let filters = || self.receive.iter().map(|filter| split_shared(filter).1);
        if filters().filter_map(|filter| self.built_in(filter)).any(|filter| topic::matches(filter, name)) {
            return Some(format!("${name}"));
        }
        let mut others = filters().filter(|filter| self.built_in(filter).is_none());
        others.any(|filter| topic::matches(filter, name)).then(|| name.to_owned())
    }

    /// A warning for each filter that looks like built-in topics without their `$`, in a registry where such messages
    /// reach no device: they are custom topics there, and no rule lets a device subscribe to them.
    pub(super) fn missing_dollar_warnings(&self, catalog: &Catalog, space: &SpaceId) -> Vec<InvalidKey> {
        let SpaceId::Registry(registry) = space else { return Vec::new() };
        if !catalog.topic_settings_of(space).strict_topics {
            return Vec::new();
        }
        let rules = catalog.rules(registry);
        let patterns = || rules.iter().flat_map(|it| it.rules.list()).flat_map(|it| &it.subscribe);
        let warnings = self.receive.iter().enumerate().filter_map(|(index, filter)| {
            let (group, filter) = split_shared(filter);
            let meant = format!("${filter}");
            without_dollar(&meant)?.split('/').nth(2).and_then(Kind::parse)?;
            if patterns().any(|pattern| may_cover(pattern, filter)) {
                return None;
            }
            let rule = format!(
                "names custom topics, which need a topic rule; for built-in topics, write {group}{meant}"
            );
            Some(InvalidKey::new(format!("mqtt.receive[{index}]"), rule))
        });
        warnings.collect()
    }
}

#[cfg(test)]
mod tests {
    use rookery_engine::domain::id::{BrokerId, RegistryId};
    use serde_json::json;

    use super::*;

    fn settings(receive: &[&str]) -> Json {
        json!({ "mqtt": { "url": "mqtt://remote.example", "prefix": "site/", "receive": receive } })
    }

    fn revised(receive: &[&str], stored: &Json) -> Json {
        let mut keys = settings(receive);
        mark(&mut keys, stored, &SpaceId::Registry(RegistryId::new("r")));
        keys
    }

    fn read(keys: &Json) -> MqttKeys {
        serde_json::from_value(keys["mqtt"].clone()).unwrap()
    }

    /// Any topic rule silenced the warning, although the commands reached no device and left no dead letter.
    #[test]
    fn only_a_rule_for_the_same_topics_explains_a_filter_without_dollar() {
        for (entry, covers) in [
            ("devices/{name}/commands/#", true),
            ("{label.kind}/#", true),
            ("#", true),
            ("sites/{label.site}/#", false),
            ("devices/{name}/position", false),
            ("$devices/{id}/commands/#", false),
            ("{except}devices/#", false),
        ] {
            assert_eq!(may_cover(entry, "devices/+/commands/#"), covers, "{entry}");
        }
    }

    /// With `strict_topics`, each inbound command became a dead letter.
    #[test]
    fn the_dollar_is_removed_on_the_remote_side() {
        let receive = ["devices/#", "$share/g/$devices/+/commands/#", "$SYS/#"];
        let stored = revised(&receive, &Json::Null);
        assert_eq!(revised(&receive, &stored), stored);
        let keys = read(&stored);
        assert_eq!(
            keys.remote_filters(),
            ["site/devices/#", "$share/g/site/devices/+/commands/#", "site/$SYS/#"]
        );
        assert_eq!(keys.local_topic("site/devices/d/commands").unwrap(), "$devices/d/commands");
        assert_eq!(keys.local_topic("site/devices/d/position").unwrap(), "devices/d/position");
        assert_eq!(keys.local_topic("site/$devices/d/commands"), None);
        assert_eq!(keys.local_topic("devices/d/commands"), None);
    }

    #[test]
    fn a_bridge_of_an_older_release_keeps_its_subscriptions() {
        let mut old = settings(&["$devices/d/commands"]);
        let keys = read(&revised(&["$devices/d/commands", "$devices/d/config"], &old));
        assert_eq!(keys.remote_filters(), ["site/$devices/d/commands", "site/$devices/d/config"]);
        assert_eq!(keys.local_topic("site/$devices/d/commands").unwrap(), "$devices/d/commands");

        let rewritten = revised(&["$devices/+/commands/#"], &settings(&["devices/+/commands/#"]));
        assert_eq!(read(&rewritten).remote_filters(), ["site/devices/+/commands/#"]);
        mark(&mut old, &Json::Null, &SpaceId::Broker(BrokerId::new("b")));
        assert!(old["mqtt"][MARK].is_null());
    }
}

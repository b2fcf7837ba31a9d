//! The fixture for topic tests: registry `r` with devices `d1` and `d2` and their aliases, registry `r2` with device
//! `d3`, and brokers `b` and `b2`.

use std::collections::{BTreeMap, BTreeSet};

use super::address::CanonicalTopic;
use super::alias::{conflicts, resolve_target, validate_alias};
use super::device_type::DeviceType;
use super::id::{BrokerId, DeviceId, RegistryId};
use super::labels::Labels;
use super::names::Names;
use super::pattern::DeviceAttributes;
use super::principal::Principal;
use super::rights::Rules;
use super::rule::{Rule, check_rules};
use super::topic_settings::TopicSettings;

/// A minimal substitute for the catalog, with devices and validated aliases.
#[derive(Debug, Default, Clone)]
pub(super) struct Fixture {
    devices: BTreeSet<(String, String)>,
    aliases: BTreeMap<(String, String), (DeviceId, String)>,
    /// The topic rules of registry `r`.
    rules: Rules,
    labels: Labels,
    /// The topic settings of all registries.
    pub(super) settings: TopicSettings,
}

impl Fixture {
    pub(super) fn new() -> Self {
        let mut fixture = Self::default();
        for (registry, device) in [("r", "d1"), ("r", "d2"), ("r2", "d3")] {
            fixture.add_device(registry, device);
        }
        for (device, alias, target) in [
            ("d1", "my/alias/", "$devices/d1/"),
            ("d1", "temp", "$devices/{id}/events/temp"),
            ("d1", "st", "$devices/d1/state"),
            ("d1", "cfg", "$devices/d1/config"),
            ("d2", "cmd", "$devices/d2/commands"),
        ] {
            fixture.add_alias("r", device, alias, target);
        }
        fixture
    }

    pub(super) fn add_device(&mut self, registry: &str, device: &str) {
        self.devices.insert((registry.to_owned(), device.to_owned()));
    }

    pub(super) fn add_alias(&mut self, registry: &str, device: &str, alias: &str, target: &str) {
        let device = DeviceId::new(device);
        validate_alias(alias).unwrap();
        let target = resolve_target(target, &device).unwrap();
        let taken =
            self.aliases.keys().any(|(other, present)| other == registry && conflicts(present, alias));
        assert!(!taken, "{alias}");
        self.aliases.insert((registry.to_owned(), alias.to_owned()), (device, target));
    }

    /// Gives registry `r` a rule that lets every device publish and subscribe to these patterns.
    pub(super) fn with_rules(publish: &[&str], subscribe: &[&str]) -> Self {
        let patterns = |patterns: &[&str]| patterns.iter().map(|pattern| (*pattern).into()).collect();
        let rule = Rule { publish: patterns(publish), subscribe: patterns(subscribe), ..Rule::default() };
        assert_eq!(check_rules(std::slice::from_ref(&rule), TopicSettings::default()), []);
        Self { rules: Rules::new(vec![rule]), ..Self::new() }
    }

    pub(super) fn remove_alias(&mut self, registry: &str, alias: &str) {
        self.aliases.remove(&(registry.to_owned(), alias.to_owned())).unwrap();
    }

    /// The (alias, target) pairs of the topic's device.
    pub(super) fn aliases_for(&self, topic: &CanonicalTopic) -> Vec<(&str, &str)> {
        topic.device().map_or(Vec::new(), |device| self.aliases_of(device))
    }
}

impl Names for Fixture {
    fn alias_covering(&self, registry: &RegistryId, topic: &str) -> Option<(&str, &str)> {
        let upper = (registry.to_string(), topic.to_owned());
        let ((owner, alias), (_, target)) = self.aliases.range(..=upper).next_back()?;
        (owner == registry.as_str() && topic.starts_with(alias)).then_some((alias, target))
    }

    fn device_type(&self, registry: &RegistryId, device: &str) -> Option<DeviceType> {
        self.devices.contains(&(registry.to_string(), device.to_owned())).then_some(DeviceType::Device)
    }

    fn target_label(&self, registry: &RegistryId, device: &str, key: &str) -> Option<&str> {
        self.labels.get(key).filter(|_| self.device_in_registry(registry, device))
    }

    fn aliases_of(&self, device: &DeviceId) -> Vec<(&str, &str)> {
        let own = self.aliases.iter().filter(|(_, (owner, _))| owner == device);
        own.map(|((_, alias), (_, target))| (alias.as_str(), target.as_str())).collect()
    }

    fn all_rules_of(&self, registry: &RegistryId) -> Option<&Rules> {
        Some(&self.rules).filter(|rules| registry.as_str() == "r" && !rules.is_empty())
    }

    fn topic_settings(&self, _registry: &RegistryId) -> TopicSettings {
        self.settings
    }

    /// Each device's name equals its ID.
    fn attributes_of(&self, registry: &RegistryId, device: &DeviceId) -> Option<DeviceAttributes<'_>> {
        let known = self.devices.get(&(registry.to_string(), device.to_string()));
        known.map(|(_, id)| DeviceAttributes::new(id, id, &self.labels))
    }
}

/// The fixture's principal with this ID.
pub(super) fn principal(name: &str) -> Principal {
    match name {
        "r" | "r2" => Principal::Registry(RegistryId::new(name)),
        "b" | "b2" => Principal::Broker(BrokerId::new(name)),
        "d3" => Principal::Device { device: DeviceId::new(name), registry: RegistryId::new("r2") },
        device => Principal::Device { device: DeviceId::new(device), registry: RegistryId::new("r") },
    }
}

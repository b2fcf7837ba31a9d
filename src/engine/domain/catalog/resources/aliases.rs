//! Topic alias lookups, and the validation that depends on a registry's other aliases.

use imbl::OrdMap;
use smol_str::SmolStr;

use crate::domain::address::CanonicalTopic;
use crate::domain::alias::{self, ALIASES_PER_DEVICE_MAX};
use crate::domain::catalog::entity::{Device, TopicAliases};
use crate::domain::catalog::rejection::Rejection;
use crate::domain::catalog::state::Catalog;
use crate::domain::id::{DeviceId, RegistryId};
use crate::domain::interest::Interest;

use crate::domain::names::Names;
use crate::domain::pattern::DeviceAttributes;
use crate::domain::permission::{Side, custom_rights};
use crate::domain::principal::{Principal, SpaceId};
use crate::domain::resolve::TopicOptions;
use crate::domain::rights::{Rights, Rules};
use crate::domain::rule_selection::select_filter;
use crate::domain::topic_settings::TopicSettings;

use crate::domain::device_type::DeviceType;

/// An alias that is a prefix of a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AliasMatch<'a> {
    pub alias: &'a str,
    /// The canonical topic prefix that the alias expands to.
    pub target: &'a str,
    /// The owner of the alias.
    pub device: &'a DeviceId,
}

impl Catalog {
    /// The only alias of the registry that is a string prefix of `topic`, if any (U-T12).
    pub fn alias_of_topic(&self, registry: &RegistryId, topic: &str) -> Option<AliasMatch<'_>> {
        let (alias, device) = prefix_of(self.index.aliases.get(registry)?, topic)?;
        let target = self.devices.get(device)?.topic_aliases.get(alias)?;
        Some(AliasMatch { alias, target, device })
    }

    /// The (alias, target) pairs of a topic's device. Does not search the devices of a registry without aliases.
    pub fn aliases_of_topic(&self, space: &SpaceId, topic: &CanonicalTopic) -> Vec<(&str, &str)> {
        match (space, topic.device()) {
            (SpaceId::Registry(registry), Some(device)) if self.index.aliases.contains_key(registry) => {
                self.aliases_of(device)
            }
            _ => Vec::new(),
        }
    }

    /// Validates a device's complete new alias map, and replaces `{id}` in the targets (U-T15).
    pub(super) fn check_aliases(
        &self,
        registry: &RegistryId,
        device: &DeviceId,
        aliases: &TopicAliases,
    ) -> Result<TopicAliases, Rejection> {
        if aliases.len() > ALIASES_PER_DEVICE_MAX {
            return Err(Rejection::TooManyAliases { entries: aliases.len() });
        }
        let mut resolved = TopicAliases::new();
        for (alias, target) in aliases {
            alias::validate_alias(alias)?;
            resolved.insert(alias.clone(), SmolStr::new(alias::resolve_target(target, device)?));
        }
        self.check_alias_conflicts(registry, device, &resolved)?;
        Ok(resolved)
    }

    /// No alias may be a prefix of another in the registry. Ignores the device's old aliases, which are being replaced.
    pub(in crate::domain::catalog) fn check_alias_conflicts(
        &self,
        registry: &RegistryId,
        device: &DeviceId,
        aliases: &TopicAliases,
    ) -> Result<(), Rejection> {
        let rules = self.rules_of(registry);
        let mut known = self.index.aliases.get(registry).cloned().unwrap_or_default();
        if let Some(old) = self.devices.get(device) {
            remove_aliases(&mut known, &old.topic_aliases);
        }
        for alias in aliases.keys() {
            if let Some((with, device)) = conflict(&known, alias) {
                let (alias, with, device) = (alias.clone(), with.clone(), device.clone());
                return Err(Rejection::AliasConflict { alias, with, device });
            }
            if let Some(pattern) = rules.and_then(|rules| rules.hidden_by(alias)) {
                return Err(Rejection::AliasHidesRule { alias: alias.clone(), pattern: pattern.clone() });
            }
            known.insert(alias.clone(), device.clone());
        }
        Ok(())
    }

    /// Updates the index from the old to the new alias map of a device.
    pub(in crate::domain::catalog) fn replace_aliases(
        &mut self,
        registry: &RegistryId,
        device: &DeviceId,
        old: &TopicAliases,
        new: &TopicAliases,
    ) {
        if old.is_empty() && new.is_empty() {
            return;
        }
        let mut known = self.index.aliases.remove(registry).unwrap_or_default();
        remove_aliases(&mut known, old);
        for alias in new.keys() {
            known.insert(alias.clone(), device.clone());
        }
        if !known.is_empty() {
            self.index.aliases.insert(registry.clone(), known);
        }
    }

    /// The device with this ID, if it belongs to the registry.
    pub fn device_of_registry(&self, registry: &RegistryId, id: &str) -> Option<&Device> {
        self.devices.get(id).map(AsRef::as_ref).filter(|device: &&Device| device.registry_id == *registry)
    }
}

impl Catalog {
    /// Whether a subscription cannot currently match any readable topic or alias. The check is cheap for any filter,
    /// and returns `false` when in doubt.
    /// `names` is the view for the subscriber's session.
    pub fn cannot_match(&self, reader: &Principal, names: &impl Names, interest: &Interest) -> bool {
        let literal = interest.filter().split(['+', '#']).next().unwrap_or_default();
        interest.depends_on_aliases()
            && !selects_by_rules(reader, names, interest.filter())
            && match reader {
                Principal::Broker(_) => false,
                Principal::Registry(registry) => {
                    let known = self.index.aliases.get(registry);
                    known.is_none_or(|known| conflict(known, literal).is_none())
                }
                Principal::Device { device, .. } => {
                    let aliases = self.aliases_of(device);
                    !aliases.iter().any(|(alias, target)| {
                        alias::conflicts(alias, literal) && alias::is_readable(Side::Device, target)
                    })
                }
            }
    }
}

/// Whether `reader` may read some of the custom topics, or an application some of the topics, that a filter matches.
fn selects_by_rules(reader: &Principal, names: &impl Names, filter: &str) -> bool {
    matches!(custom_rights(reader, names), Rights::Everything)
        || !select_filter(reader, filter, names, TopicOptions::default()).is_empty()
}

impl Names for Catalog {
    fn alias_covering(&self, registry: &RegistryId, topic: &str) -> Option<(&str, &str)> {
        self.alias_of_topic(registry, topic).map(|found| (found.alias, found.target))
    }

    fn device_type(&self, registry: &RegistryId, device: &str) -> Option<DeviceType> {
        self.device_of_registry(registry, device).map(|device| device.device_type)
    }

    #[inline]
    fn is_application(&self, registry: &RegistryId, device: &str) -> bool {
        self.has_applications() && self.device_type(registry, device).is_some_and(DeviceType::is_application)
    }

    fn target_label(&self, registry: &RegistryId, device: &str, key: &str) -> Option<&str> {
        self.operator_label(self.device_of_registry(registry, device)?, key)
    }

    fn aliases_of(&self, device: &DeviceId) -> Vec<(&str, &str)> {
        let aliases = self.devices.get(device).map(|device| device.topic_aliases.iter());
        aliases.into_iter().flatten().map(|(alias, target)| (alias.as_str(), target.as_str())).collect()
    }

    fn all_rules_of(&self, registry: &RegistryId) -> Option<&Rules> {
        self.rules.get(registry).map(|known| &known.rules).filter(|rules| !rules.is_empty())
    }

    fn topic_settings(&self, registry: &RegistryId) -> TopicSettings {
        self.registries.get(registry).map(|it| it.attributes.sessions.topics).unwrap_or_default()
    }

    fn attributes_of(&self, registry: &RegistryId, device: &DeviceId) -> Option<DeviceAttributes<'_>> {
        self.device_of_registry(registry, device.as_str()).map(Device::traits)
    }
}

fn remove_aliases(known: &mut OrdMap<SmolStr, DeviceId>, old: &TopicAliases) {
    for alias in old.keys() {
        known.remove(alias);
    }
}

/// The known alias that is a prefix of `text`. No alias is a prefix of another, so the only candidate is the greatest
/// key not above `text`.
fn prefix_of<'a>(known: &'a OrdMap<SmolStr, DeviceId>, text: &str) -> Option<(&'a SmolStr, &'a DeviceId)> {
    known.get_prev(text).filter(|(alias, _)| text.starts_with(alias.as_str()))
}

/// A known alias that is a prefix of `alias` or starts with `alias`. In the second case, it is the next key in order.
fn conflict<'a>(known: &'a OrdMap<SmolStr, DeviceId>, alias: &str) -> Option<(&'a SmolStr, &'a DeviceId)> {
    prefix_of(known, alias).or_else(|| known.get_next(alias).filter(|(next, _)| next.starts_with(alias)))
}

//! The registry data that topic resolution depends on: devices, aliases, topic rules and settings.

use super::id::{DeviceId, RegistryId};
use super::rights::Rules;
use super::rule::DeviceAttributes;
use super::topic_settings::TopicSettings;

/// Lookups for topic resolution and permission checks. The catalog implements this trait.
pub trait Names {
    /// The (alias, target) pair whose alias is a raw string prefix of `topic`. There is at most one, because no alias
    /// in a registry is a prefix of another. In an ordered map, the only candidate is the greatest key not above
    /// `topic`.
    fn alias_covering(&self, registry: &RegistryId, topic: &str) -> Option<(&str, &str)>;

    /// Whether the registry has this device.
    fn device_in_registry(&self, registry: &RegistryId, device: &str) -> bool;

    /// The aliases of a device, at most [`super::alias::ALIASES_PER_DEVICE_MAX`], as (alias, target).
    fn aliases_of(&self, device: &DeviceId) -> Vec<(&str, &str)>;

    /// The registry's topic rules. `None` if it has no rules, and therefore no custom topics.
    fn rules_of(&self, registry: &RegistryId) -> Option<&Rules>;

    /// The values that rules match on for a device of the registry.
    fn attributes_of(&self, registry: &RegistryId, device: &DeviceId) -> Option<DeviceAttributes<'_>>;

    /// The registry's topic settings; the defaults if the registry does not exist.
    fn topic_settings(&self, registry: &RegistryId) -> TopicSettings;
}

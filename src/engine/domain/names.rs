//! What topics mean depends on the registry: on its devices, their aliases and its rules.

use super::id::{DeviceId, RegistryId};
use super::rights::Rules;
use super::rule::Traits;

/// What the topic rules need to know about a registry. The catalog implements it.
pub trait Names {
    /// The alias of the registry that is a raw string prefix of `topic`, as (alias, target). There is at most one,
    /// because no alias is a prefix of another. In an ordered map it is the greatest key not above `topic`, if that
    /// is a prefix of it at all.
    fn alias_covering(&self, registry: &RegistryId, topic: &str) -> Option<(&str, &str)>;

    /// Whether the registry has this device.
    fn device_in_registry(&self, registry: &RegistryId, device: &str) -> bool;

    /// The aliases of a device, at most [`super::alias::ALIASES_PER_DEVICE_MAX`], as (alias, target).
    fn aliases_of(&self, device: &DeviceId) -> Vec<(&str, &str)>;

    /// The rules of a registry that has some; without rules it has no free topics.
    fn rules_of(&self, registry: &RegistryId) -> Option<&Rules>;

    /// The values that rules match on for a device of the registry.
    fn traits_of(&self, registry: &RegistryId, device: &DeviceId) -> Option<Traits<'_>>;
}

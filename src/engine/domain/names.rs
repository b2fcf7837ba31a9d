//! The registry data that topic resolution depends on: devices, aliases, topic rules and settings.

use super::device_type::DeviceType;
use super::id::{DeviceId, RegistryId};
use super::pattern::{DeviceAttributes, LabelCondition};
use super::rights::Rules;
use super::topic_settings::TopicSettings;

/// Lookups for topic resolution and permission checks. The catalog implements this trait.
pub trait Names {
    /// The (alias, target) pair whose alias is a raw string prefix of `topic`. There is at most one, because no alias
    /// in a registry is a prefix of another. In an ordered map, the only candidate is the greatest key not above
    /// `topic`.
    fn alias_covering(&self, registry: &RegistryId, topic: &str) -> Option<(&str, &str)>;

    /// The type of a device of the registry; `None` if the registry has no such device.
    fn device_type(&self, registry: &RegistryId, device: &str) -> Option<DeviceType>;

    /// Whether the registry has this device, and the device has built-in topics. An application counts as absent.
    #[inline]
    fn device_in_registry(&self, registry: &RegistryId, device: &str) -> bool {
        self.device_type(registry, device) == Some(DeviceType::Device)
    }

    /// Whether the registry has an application with this ID.
    fn is_application(&self, registry: &RegistryId, device: &str) -> bool {
        self.device_type(registry, device).is_some_and(DeviceType::is_application)
    }

    /// The label that conditions see on the device of a topic. `None` unless the device is in the registry, has the
    /// type `device`, and got the label from an operator. The claims of the asking session never apply here.
    fn target_label(&self, registry: &RegistryId, device: &str, key: &str) -> Option<&str>;

    /// Whether a device meets a label condition.
    fn meets(&self, registry: &RegistryId, device: &str, condition: &LabelCondition) -> bool {
        self.target_label(registry, device, &condition.key) == Some(condition.value.as_str())
    }

    /// The aliases of a device, at most [`super::alias::ALIASES_PER_DEVICE_MAX`], as (alias, target).
    fn aliases_of(&self, device: &DeviceId) -> Vec<(&str, &str)>;

    /// The registry's topic rules, including those that only grant built-in topics.
    fn all_rules_of(&self, registry: &RegistryId) -> Option<&Rules>;

    /// The registry's topic rules. `None` if it has no custom topics.
    #[inline]
    fn rules_of(&self, registry: &RegistryId) -> Option<&Rules> {
        self.all_rules_of(registry).filter(|rules| rules.has_custom_topics())
    }

    /// The values that rules match on for a device of the registry.
    fn attributes_of(&self, registry: &RegistryId, device: &DeviceId) -> Option<DeviceAttributes<'_>>;

    /// The registry's topic settings; the defaults if the registry does not exist.
    fn topic_settings(&self, registry: &RegistryId) -> TopicSettings;
}

//! The authenticated identity of an MQTT connection or an API publish, and its topic space.

use super::id::{BrokerId, DeviceId, RegistryId};

/// An authenticated identity. Its ID is the MQTT username.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Principal {
    /// A registry's backend application.
    Registry(RegistryId),
    /// A device of a registry.
    Device { device: DeviceId, registry: RegistryId },
    /// A client of a broker. All clients of a broker share one identity.
    Broker(BrokerId),
}

impl Principal {
    /// The entity's ID, which is the MQTT username.
    pub fn id(&self) -> &str {
        match self {
            Self::Registry(id) => id.as_str(),
            Self::Device { device, .. } => device.as_str(),
            Self::Broker(id) => id.as_str(),
        }
    }

    /// The topic space in which this principal publishes and subscribes.
    pub fn space(&self) -> SpaceId {
        match self {
            Self::Registry(id) | Self::Device { registry: id, .. } => SpaceId::Registry(id.clone()),
            Self::Broker(id) => SpaceId::Broker(id.clone()),
        }
    }

    /// The device, if the principal is one.
    pub fn device(&self) -> Option<&DeviceId> {
        match self {
            Self::Device { device, .. } => Some(device),
            Self::Registry(_) | Self::Broker(_) => None,
        }
    }
}

/// A topic space: a registry with its devices, or one broker. No message ever crosses two spaces,
/// so the space is the unit of routing.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum SpaceId {
    /// The space of a registry and its devices.
    Registry(RegistryId),
    /// The space of a broker, which has only custom topics.
    Broker(BrokerId),
}

impl SpaceId {
    /// The registry or broker that owns the space.
    pub fn owner(&self) -> Principal {
        match self {
            Self::Registry(id) => Principal::Registry(id.clone()),
            Self::Broker(id) => Principal::Broker(id.clone()),
        }
    }

    /// The ID of the resource that owns the space.
    pub fn as_str(&self) -> &str {
        match self {
            Self::Registry(id) => id.as_str(),
            Self::Broker(id) => id.as_str(),
        }
    }
}

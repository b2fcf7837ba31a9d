//! Decides which gateway may report for which child. The preview and the target `child` share these rules.

use rookery_engine::domain::catalog::{Catalog, Device};
use rookery_engine::domain::device_type::DeviceType;
use rookery_engine::domain::id::RegistryId;
use rookery_engine::domain::principal::SpaceId;
use rookery_engine::domain::queue::QueuedMessage;
use serde::Deserialize;
use smol_str::SmolStr;

use crate::definition::child::ChildKeys;
pub use crate::definition::child::{GatewayAttribute, GatewayBinding};
use crate::record::OutputRecord;

/// Why a record is not published as a child.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ChildObstacle {
    #[error("`via` is backend, but the publisher is not the registry")]
    NotBackend,
    #[error("the publisher is not an enabled device or service")]
    NotGateway,
    #[error("the publisher has no name")]
    UnnamedGateway,
    #[error("the publisher's label {0} is missing, empty or copied from a claim")]
    UnlabelledGateway(SmolStr),
    #[error("`child.name` gives no name")]
    NoName,
    #[error("the registry has no device with this name")]
    UnknownChild,
    #[error("a user or service cannot be a child")]
    Application,
    #[error("the child is disabled")]
    Disabled,
    #[error("the child is the publisher")]
    OwnChild,
    #[error("the child's label {0} is missing, empty or copied from a claim")]
    UnlabelledChild(SmolStr),
    #[error("the child's label {key} is {found:?}, not {expected:?}")]
    OtherGateway { key: SmolStr, found: SmolStr, expected: SmolStr },
    /// The record could not be rendered. Only this obstacle makes a dead letter.
    #[error("{0}")]
    Invalid(String),
}

impl GatewayBinding {
    /// The bindings of a registry's outputs. Compiles no expressions.
    pub fn all_of(catalog: &Catalog, registry: &RegistryId) -> Vec<Self> {
        #[derive(Deserialize)]
        struct Settings {
            child: ChildKeys,
        }
        let space = SpaceId::Registry(registry.clone());
        let candidates = catalog.outputs_of(&space).filter(|output| output.definition.contains("\"child\""));
        let settings = candidates.filter_map(|it| serde_json::from_str::<Settings>(&it.definition).ok());
        settings.map(|settings| settings.child.via).collect()
    }

    /// The label that assigns a child to its gateway.
    pub fn child_label(&self) -> Option<&str> {
        if let Self::Label { key, .. } = self { Some(key) } else { None }
    }

    /// The label that selects a gateway's children.
    pub fn gateway_label(&self) -> Option<&str> {
        if let Self::Label { equals: GatewayAttribute::Label(key), .. } = self { Some(key) } else { None }
    }

    /// The device that a record of `message` is published as.
    pub(crate) fn child_of<'a>(
        &self,
        catalog: &'a Catalog,
        registry: &RegistryId,
        message: &QueuedMessage,
        record: &OutputRecord,
    ) -> Result<&'a Device, ChildObstacle> {
        let publisher = message.envelope.as_ref().ok_or(ChildObstacle::NotGateway)?.device.as_ref();
        let required_label = match self {
            Self::Backend if publisher.is_none() => None,
            Self::Backend => return Err(ChildObstacle::NotBackend),
            Self::Label { key, equals } => {
                let gateway = publisher
                    .and_then(|id| catalog.device_of_registry(registry, id.as_str()))
                    .filter(|it| !it.is_disabled && it.device_type != DeviceType::User);
                Some((key, equals.value_of(catalog, gateway.ok_or(ChildObstacle::NotGateway)?)?))
            }
        };
        let invalid = record.error.clone().map(ChildObstacle::Invalid);
        let Some(name) = record.destination() else { return Err(invalid.unwrap_or(ChildObstacle::NoName)) };
        let child: &Device = catalog.device_by_name(registry, name).ok_or(ChildObstacle::UnknownChild)?;
        if child.device_type.is_application() {
            return Err(ChildObstacle::Application);
        } else if child.is_disabled {
            return Err(ChildObstacle::Disabled);
        } else if publisher == Some(&child.id) {
            return Err(ChildObstacle::OwnChild);
        }
        if let Some((key, expected)) = required_label {
            let found = trusted_label(catalog, child, key)
                .ok_or_else(|| ChildObstacle::UnlabelledChild(key.clone()))?;
            if found != expected {
                let (found, expected) = (found.into(), expected.into());
                return Err(ChildObstacle::OtherGateway { key: key.clone(), found, expected });
            }
        }
        // Checked last, so that the unreadable payload of a neighbour's sensor is ignored too.
        invalid.map_or(Ok(child), Err)
    }
}

impl GatewayAttribute {
    fn value_of<'a>(&self, catalog: &Catalog, gateway: &'a Device) -> Result<&'a str, ChildObstacle> {
        match self {
            Self::Id => Ok(gateway.id.as_str()),
            Self::Name if gateway.name.is_empty() => Err(ChildObstacle::UnnamedGateway),
            Self::Name => Ok(&gateway.name),
            Self::Label(key) => trusted_label(catalog, gateway, key)
                .ok_or_else(|| ChildObstacle::UnlabelledGateway(key.clone())),
        }
    }
}

/// A non-empty label that an operator has set.
fn trusted_label<'a>(catalog: &Catalog, device: &'a Device, key: &str) -> Option<&'a str> {
    device
        .labels
        .get(key)
        .filter(|value| !value.is_empty() && !catalog.may_be_copied_label(device, key, value))
}

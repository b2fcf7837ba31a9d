//! The checks for the targets that publish into their own registry or broker: `child` and `republish`.

use rookery_egress::error::{InvalidKey, require};
use rookery_engine::domain::catalog::Catalog;
use rookery_engine::domain::kind::Kind;
use rookery_engine::domain::names::Names as _;
use rookery_engine::domain::output::Output;
use rookery_engine::domain::principal::SpaceId;
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::keys::Keys;
use super::target::TargetKeys;
use super::{Definition, check_filters};
use crate::republishing::{NO_COMMANDS, kind_of};

/// The variables whose text a publisher chooses, and that no topic rule restricts.
const PUBLISHER_VARIABLES: [&str; 10] = [
    "json",
    "text",
    "base64",
    "payload",
    "item",
    "properties",
    "content_type",
    "client_id",
    "response_topic",
    "correlation_data",
];

/// A target that publishes into its output's own space.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LocalTargetKind {
    Child,
    Republish,
}

impl LocalTargetKind {
    /// `None` for an external target. Compiles no expressions.
    pub fn of(output: &Output) -> Option<Self> {
        #[derive(Deserialize)]
        struct Settings {
            child: Option<IgnoredAny>,
            republish: Option<IgnoredAny>,
        }
        let Settings { child, republish } = serde_json::from_str(&output.definition).ok()?;
        child.map(|_| Self::Child).or(republish.map(|_| Self::Republish))
    }
}

impl TargetKeys {
    /// Whether the target publishes into its output's own space.
    pub fn is_local(&self) -> bool {
        matches!(self, Self::Child(_) | Self::Republish(_))
    }

    pub fn is_republish(&self) -> bool {
        matches!(self, Self::Republish(_))
    }

    /// Whether records are merge patches.
    pub fn merges(&self) -> bool {
        matches!(self, Self::Child(child) if child.merge)
    }

    /// The setting whose expression gives a record's payload, and that expression.
    pub fn payload_expression(&self) -> Option<(&'static str, &str)> {
        match self {
            Self::Child(child) => Some(("child.payload", child.payload.as_deref()?)),
            Self::Republish(republish) => Some(("republish.payload", republish.payload.as_deref()?)),
            _ => None,
        }
    }
}

/// Checks the general settings of an output with a local target.
pub(super) fn check(keys: &Keys, target: &TargetKeys, space: &SpaceId) -> Result<(), InvalidKey> {
    let name = target.name();
    if let TargetKeys::Child(_) = target {
        require(matches!(space, SpaceId::Registry(_)), name, "is for registries")?;
    }
    require(keys.stream.is_none(), "stream", format_args!("cannot be combined with the target {name}"))?;
    require(keys.format.is_none(), "format", format_args!("cannot be combined with the target {name}"))?;
    require(!keys.topics.is_empty(), "topics", format_args!("must be given for the target {name}"))?;
    if let Some((setting, _)) = target.payload_expression() {
        require(keys.fields.is_empty(), setting, "cannot be combined with `fields`")?;
    }
    check_filters("topics", &keys.topics, |filter| match target {
        TargetKeys::Child(child) => child.cannot_select(filter),
        _ => (kind_of(filter.as_bytes()) == Some(Kind::Commands))
            .then(|| format!("selects nothing: {NO_COMMANDS}")),
    })
}

impl Definition {
    /// Warns if publishers can choose the topic of the target `republish`, or if the registry has no custom topics.
    pub(super) fn republish_warnings(&self, catalog: &Catalog, space: &SpaceId) -> Vec<InvalidKey> {
        let (TargetKeys::Republish(_), Some(topic)) = (&self.target, &self.key) else { return Vec::new() };
        let mut warnings = Vec::new();
        if let Some(variable) = PUBLISHER_VARIABLES.into_iter().find(|name| topic.variables.contains(name)) {
            let warning = format!(
                "reads `{variable}`, so a publisher can choose topic levels and reach topics that it has no \
                 permission for; start the topic with a prefix that belongs to the publisher"
            );
            warnings.push(InvalidKey::new("republish.topic", warning));
        }
        if let SpaceId::Registry(registry) = space
            && catalog.registry(registry.as_str()).is_some()
            && catalog.rules_of(registry).is_none()
        {
            let warning =
                "the registry has no topic rule for custom topics, so every record becomes a dead letter";
            warnings.push(InvalidKey::new("republish", warning));
        }
        warnings
    }
}

//! The settings of the target `child`, and the topics that it takes.
//!
//! Messages only move from custom topics to events, and from either to states, so these outputs cannot form a loop.

use rookery_egress::error::{InvalidKey, require};
use rookery_engine::domain::address::{DEVICES, check_subtopic};
use rookery_engine::domain::labels::Labels;
use rookery_engine::mqtt::characters::is_sendable;
use rookery_engine::mqtt::topic::intersect;
use serde::Deserialize;
use smol_str::SmolStr;

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ChildKeys {
    /// The expression for the child's name.
    pub name: String,
    /// What follows `$devices/ID/`.
    pub topic: String,
    pub via: GatewayBinding,
    /// Whether a record is a merge patch for the state.
    #[serde(default)]
    pub merge: bool,
    /// The expression for the payload.
    pub payload: Option<String>,
    /// Whether the child's messages carry the time and the ID of the gateway's report.
    #[serde(default)]
    pub source_properties: bool,
}

/// The setting `child.via`.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub enum GatewayBinding {
    /// The registry may report for any device.
    Backend,
    /// The child's label `key` must equal an attribute of the publisher.
    Label { key: SmolStr, equals: GatewayAttribute },
}

/// What identifies a gateway in the label of its children.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GatewayAttribute {
    Id,
    Name,
    Label(SmolStr),
}

impl TryFrom<String> for GatewayBinding {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        const FORMS: &str = "must be KEY={id}, KEY={name}, KEY={label.OTHER} or backend";
        if text == "backend" {
            return Ok(Self::Backend);
        }
        let label_key = |key: &str| {
            Labels::parse([(key, "")]).map(|_| SmolStr::new(key)).map_err(|it| format!("label {it}"))
        };
        let (key, placeholder) = text.strip_suffix('}').and_then(|it| it.split_once("={")).ok_or(FORMS)?;
        let equals = match (placeholder, placeholder.strip_prefix("label.")) {
            ("id", _) => GatewayAttribute::Id,
            ("name", _) => GatewayAttribute::Name,
            (_, Some(other)) if other == key => {
                return Err(
                    "must compare two different labels, or children could report for each other".into()
                );
            }
            (_, Some(other)) => GatewayAttribute::Label(label_key(other)?),
            (_, None) => return Err(FORMS.into()),
        };
        Ok(Self::Label { key: label_key(key)?, equals })
    }
}

impl ChildKeys {
    pub(super) fn check(&self) -> Result<(), InvalidKey> {
        let (kind, subtopic) = self.topic.split_once('/').unwrap_or((&self.topic, ""));
        require(
            matches!(kind, "state" | "events") && !self.topic.ends_with('/'),
            "topic",
            "must be state, events, state/SUBTOPIC or events/SUBTOPIC",
        )?;
        require(
            is_sendable(subtopic) && !subtopic.contains(['+', '#', '{', '}']),
            "topic",
            "must have no wildcard, placeholder or control character",
        )?;
        require(
            kind != "events" || subtopic.split('/').next() != Some("replies"),
            "topic",
            "must not be events/replies or below, which is reserved for replies to commands",
        )?;
        require(!self.merge || kind == "state", "merge", "needs a state topic")?;
        check_subtopic(subtopic).map_err(|error| InvalidKey::new("topic", error))
    }

    /// Why a filter of `topics` matches no source, if so.
    pub(super) fn cannot_select(&self, filter: &str) -> Option<String> {
        let selects = !filter.starts_with('$')
            || self.takes_events() && intersect(filter, &format!("{DEVICES}/+/events/#")).is_some();
        (!selects).then(|| format!("selects nothing: {}", self.sources()))
    }

    fn takes_events(&self) -> bool {
        self.topic.starts_with("state") && self.via != GatewayBinding::Backend
    }

    /// Whether the output takes a message on this canonical topic.
    pub fn is_source(&self, topic: &[u8]) -> bool {
        let mut levels = topic.split(|byte| *byte == b'/');
        let is_event =
            levels.next() == Some(DEVICES.as_bytes()) && levels.nth(1) == Some(b"events".as_slice());
        !topic.starts_with(b"$") || is_event && self.takes_events()
    }

    /// Describes [`Self::is_source`].
    pub fn sources(&self) -> &'static str {
        if self.takes_events() {
            "the target child takes only custom topics and devices' events"
        } else {
            "with `via: backend` or `topic: events`, the target child takes only custom topics"
        }
    }
}

//! Canonical topics: the one form under which a message is checked, stored, exported and routed.
//!
//! `resolve` converts every other form (`$me`, an alias, or a built-in topic without its `$`) to this form before a
//! message is processed.

use std::borrow::Borrow;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use super::id::{DeviceId, RegistryId};
use super::kind::Kind;

/// First level of device topics.
pub const DEVICES: &str = "$devices";
/// First level of registry topics.
pub const REGISTRIES: &str = "$registries";
/// First level of monitoring topics.
pub const MONITORING: &str = "$monitoring";
/// First level of lifecycle events.
pub const LIFECYCLE: &str = "$lifecycle";
/// First level of the shorthand for a client's own topics, such as `$me/device/events`.
pub const ME: &str = "$me";
/// Third and last level of a monitoring topic.
pub const MONITORING_LEVEL: &str = "json";

/// Maximum length of the subtopic, which follows `<kind>/`, in characters (U-T3).
pub const SUBTOPIC_CHARACTERS_MAX: usize = 1024;

/// The type of a canonical topic, with its parsed levels.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum TopicClass {
    /// `$devices/<device>/<kind>[/sub]`.
    Device {
        /// The addressed device; it belongs to the registry of the space.
        device: DeviceId,
        /// The third level.
        kind: Kind,
    },
    /// `$registries/<registry>/<kind>[/sub]`. The registry is always the owner of the topic space.
    Registry {
        /// The third level.
        kind: Kind,
    },
    /// `$monitoring/<device>/json`.
    Monitoring {
        /// The observed device.
        device: DeviceId,
    },
    /// `$lifecycle/<device>/<type>`. The device may be deleted.
    Lifecycle,
    /// A custom topic, in a broker or in a registry with topic rules. It has no leading `$`, and is not an alias or
    /// another form of a built-in topic.
    Custom,
}

/// A topic in its one canonical form, valid and of a known class. Cheap to clone; equal and hashed by its text.
#[derive(Clone)]
pub struct CanonicalTopic {
    text: Arc<str>,
    class: TopicClass,
}

/// Why a string is not a canonical topic of a registry.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AddressError {
    /// The first level is none of `$devices`, `$registries` and `$monitoring`.
    #[error("topic must start with $devices/, $registries/ or $monitoring/ (got first level {level:?})")]
    UnknownFamily {
        /// The first level.
        level: String,
    },
    /// The topic has fewer than three levels.
    #[error("topic must have at least three levels")]
    TooShort,
    /// The second level is not an identifier.
    #[error("second topic level must be an id of at most 50 characters (got {level:?})")]
    BadId {
        /// The second level.
        level: String,
    },
    /// The topic belongs to another registry.
    #[error("topic must address the own registry (got {registry:?})")]
    ForeignRegistry { registry: String },
    /// The third level is not a kind, or not `json` in a monitoring topic, or has levels below `json`.
    #[error("third topic level must be events, state, commands or config, or exactly json for monitoring")]
    BadKind,
    /// The subtopic is too long (U-T3).
    #[error("subtopic must have at most {SUBTOPIC_CHARACTERS_MAX} characters (got {characters})")]
    SubtopicTooLong { characters: usize },
}

impl CanonicalTopic {
    /// Parses a canonical topic in the topic space of `registry`.
    ///
    /// The text must already be a valid MQTT topic name (no wildcards). The addressed device need not exist: `resolve`
    /// checks that against the catalog.
    ///
    /// # Errors
    /// [`AddressError`] with the first rule that the text breaks.
    pub fn parse(text: &str, registry: &RegistryId) -> Result<Self, AddressError> {
        let class = classify(text, registry)?;
        Ok(Self { text: Arc::from(text), class })
    }

    /// As [`Self::parse`], without copying the text.
    pub(super) fn parse_shared(text: &Arc<str>, registry: &RegistryId) -> Result<Self, AddressError> {
        Ok(Self { class: classify(text, registry)?, text: Arc::clone(text) })
    }

    /// Wraps a custom topic. The text must be a valid MQTT topic name without a leading `$`.
    pub fn custom(text: &str) -> Self {
        Self { text: Arc::from(text), class: TopicClass::Custom }
    }

    /// The monitoring topic of a device, which only the server publishes to.
    pub fn monitoring(device: &DeviceId) -> Self {
        let text = Arc::from(format!("{MONITORING}/{device}/{MONITORING_LEVEL}"));
        Self { text, class: TopicClass::Monitoring { device: device.clone() } }
    }

    /// The topic of a lifecycle event, which only the server publishes to.
    pub fn lifecycle(device: &DeviceId, kind: &str) -> Self {
        Self { text: Arc::from(format!("{LIFECYCLE}/{device}/{kind}")), class: TopicClass::Lifecycle }
    }

    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// The topic text, shared.
    pub fn shared(&self) -> Arc<str> {
        Arc::clone(&self.text)
    }

    pub fn class(&self) -> &TopicClass {
        &self.class
    }

    /// The kind of a device or registry topic.
    pub fn kind(&self) -> Option<Kind> {
        match self.class {
            TopicClass::Device { kind, .. } | TopicClass::Registry { kind } => Some(kind),
            TopicClass::Monitoring { .. } | TopicClass::Lifecycle | TopicClass::Custom => None,
        }
    }

    /// The device that a device or monitoring topic addresses.
    pub fn device(&self) -> Option<&DeviceId> {
        match &self.class {
            TopicClass::Device { device, .. } | TopicClass::Monitoring { device } => Some(device),
            TopicClass::Registry { .. } | TopicClass::Lifecycle | TopicClass::Custom => None,
        }
    }

    /// Whether this is a custom topic rather than a built-in topic.
    pub fn is_custom(&self) -> bool {
        self.class == TopicClass::Custom
    }

    /// Whether the last message of the topic is stored.
    pub fn is_permanent(&self) -> bool {
        self.kind().is_some_and(Kind::is_permanent)
    }

    /// The part from the third level on (`events/bedroom`); the whole text of a custom topic or a lifecycle event.
    pub fn suffix(&self) -> &str {
        match self.class {
            TopicClass::Lifecycle | TopicClass::Custom => &self.text,
            _ => self.text.splitn(3, '/').nth(2).unwrap_or_default(),
        }
    }
}

/// The class of a canonical text; see [`CanonicalTopic::parse`].
fn classify(text: &str, registry: &RegistryId) -> Result<TopicClass, AddressError> {
    let mut parts = text.splitn(4, '/');
    let family = parts.next().unwrap_or_default();
    if ![DEVICES, REGISTRIES, MONITORING].contains(&family) {
        let unknown = || AddressError::UnknownFamily { level: family.to_owned() };
        return (family == LIFECYCLE).then_some(TopicClass::Lifecycle).ok_or_else(unknown);
    }
    let (Some(id), Some(third)) = (parts.next(), parts.next()) else {
        return Err(AddressError::TooShort);
    };
    let subtopic = parts.next();
    if family == REGISTRIES {
        if id != registry.as_str() {
            return Err(AddressError::ForeignRegistry { registry: id.to_owned() });
        }
        return Ok(TopicClass::Registry { kind: kind_of(third, subtopic)? });
    }
    let device = DeviceId::parse(id).map_err(|_| AddressError::BadId { level: id.to_owned() })?;
    if family == MONITORING {
        return match (third, subtopic) {
            (MONITORING_LEVEL, None) => Ok(TopicClass::Monitoring { device }),
            _ => Err(AddressError::BadKind),
        };
    }
    Ok(TopicClass::Device { device, kind: kind_of(third, subtopic)? })
}

fn kind_of(level: &str, subtopic: Option<&str>) -> Result<Kind, AddressError> {
    let kind = Kind::parse(level).ok_or(AddressError::BadKind)?;
    check_subtopic(subtopic.unwrap_or_default())?;
    Ok(kind)
}

/// Checks the length of what follows `<kind>/` in a topic or filter (U-T3).
///
/// # Errors
/// [`AddressError::SubtopicTooLong`] above [`SUBTOPIC_CHARACTERS_MAX`].
pub fn check_subtopic(subtopic: &str) -> Result<(), AddressError> {
    if subtopic.len() <= SUBTOPIC_CHARACTERS_MAX {
        return Ok(());
    }
    match subtopic.chars().count() {
        characters if characters > SUBTOPIC_CHARACTERS_MAX => {
            Err(AddressError::SubtopicTooLong { characters })
        }
        _ => Ok(()),
    }
}

impl PartialEq for CanonicalTopic {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Eq for CanonicalTopic {}

impl Hash for CanonicalTopic {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.text.hash(state);
    }
}

impl Borrow<str> for CanonicalTopic {
    fn borrow(&self) -> &str {
        &self.text
    }
}

impl fmt::Display for CanonicalTopic {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.text)
    }
}

impl fmt::Debug for CanonicalTopic {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.text, formatter)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<CanonicalTopic, AddressError> {
        CanonicalTopic::parse(text, &RegistryId::new("r1"))
    }

    #[test]
    fn classes_and_suffixes() {
        let device = || DeviceId::new("d1");
        let cases = [
            ("$devices/d1/events", TopicClass::Device { device: device(), kind: Kind::Events }, "events"),
            ("$devices/d1/events/", TopicClass::Device { device: device(), kind: Kind::Events }, "events/"),
            (
                "$devices/d1/state/a/b",
                TopicClass::Device { device: device(), kind: Kind::State },
                "state/a/b",
            ),
            ("$registries/r1/config", TopicClass::Registry { kind: Kind::Config }, "config"),
            ("$monitoring/d1/json", TopicClass::Monitoring { device: device() }, "json"),
        ];
        for (text, class, suffix) in cases {
            let topic = parse(text).unwrap();
            assert_eq!(topic.class(), &class, "{text}");
            assert_eq!(topic.suffix(), suffix, "{text}");
            assert_eq!(topic.as_str(), text);
        }
        assert_eq!(CanonicalTopic::custom("/a/b").suffix(), "/a/b");
        assert_eq!(CanonicalTopic::monitoring(&device()), parse("$monitoring/d1/json").unwrap());
    }

    #[test]
    fn invalid_topics_are_rejected() {
        let cases = [
            ("$device/d1/events", AddressError::UnknownFamily { level: "$device".to_owned() }),
            ("", AddressError::UnknownFamily { level: String::new() }),
            ("$devices", AddressError::TooShort),
            ("$devices/d1", AddressError::TooShort),
            ("$devices/d1/", AddressError::BadKind),
            ("$devices//events", AddressError::BadId { level: String::new() }),
            ("$devices/../events", AddressError::BadId { level: "..".to_owned() }),
            ("$registries/r2/events", AddressError::ForeignRegistry { registry: "r2".to_owned() }),
            ("$monitoring/d1/json/x", AddressError::BadKind),
            ("$monitoring/d1/events", AddressError::BadKind),
        ];
        for (text, error) in cases {
            assert_eq!(parse(text), Err(error), "{text}");
        }
    }

    #[test]
    fn subtopics_are_counted_in_characters() {
        let fits = format!("$devices/d1/events/{}", "ж".repeat(SUBTOPIC_CHARACTERS_MAX));
        assert!(parse(&fits).is_ok());
        let error = AddressError::SubtopicTooLong { characters: SUBTOPIC_CHARACTERS_MAX + 1 };
        assert_eq!(parse(&format!("{fits}x")), Err(error));
    }
}

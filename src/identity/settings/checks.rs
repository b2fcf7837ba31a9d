//! Validation that issuers and authenticators share.

use std::collections::BTreeMap;

use rookery_egress::error::{InvalidKey, require};
use rookery_engine::domain::authority::PER_MINUTE_DEFAULT;
use rookery_engine::domain::catalog::{Catalog, SpaceReference};
use rookery_engine::domain::device_type::DeviceType;
use rookery_engine::domain::id::{BrokerId, RegistryId};
use rookery_engine::domain::identity::DeviceAdmission;
use rookery_engine::domain::principal::SpaceId;
use rookery_engine::domain::topic_list::TopicSources;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value as Json, json};
use smol_str::SmolStr;

/// Maximum length of an audience, a claim's name or value, or a similar string.
const TEXT_BYTES_MAX: usize = 1024;
/// Maximum number of entries in a map.
pub(super) const MAP_ENTRIES_MAX: usize = 64;

pub(super) fn deserialize<T: DeserializeOwned>(keys: &Json) -> Result<T, InvalidKey> {
    serde_path_to_error::deserialize(keys)
        .map_err(|error| InvalidKey::new(error.path().to_string(), error.inner()))
}

pub(super) fn text(key: &str, text: &str) -> Result<SmolStr, InvalidKey> {
    require(!text.is_empty(), key, "must not be empty")?;
    let bytes = text.len();
    require(
        bytes <= TEXT_BYTES_MAX,
        key,
        format_args!("must have at most {TEXT_BYTES_MAX} bytes (got {bytes})"),
    )?;
    require(!text.contains(char::is_control), key, "must not contain control characters")?;
    Ok(text.into())
}

pub(super) fn count(key: &str, entries: usize, max: usize) -> Result<(), InvalidKey> {
    require(entries <= max, key, format_args!("must have at most {max} entries (got {entries})"))
}

pub(super) fn text_map(
    key: &str,
    map: &BTreeMap<String, String>,
) -> Result<BTreeMap<SmolStr, SmolStr>, InvalidKey> {
    count(key, map.len(), MAP_ENTRIES_MAX)?;
    let entry = |(name, value): (&String, &String)| {
        let name = text(key, name).map_err(|error| InvalidKey::new(key, format!("a key {}", error.rule)))?;
        text(&format!("{key}.{name}"), value).map(|value| (name, value))
    };
    map.iter().map(entry).collect()
}

pub(super) fn map_to_json(map: &BTreeMap<SmolStr, SmolStr>) -> Json {
    map.iter().map(|(key, value)| (key.as_str(), value.as_str())).collect()
}

/// The value of `topics_from`.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct TopicsFromKeys {
    publish: Vec<String>,
    subscribe: Vec<String>,
}

impl TopicsFromKeys {
    pub fn is_given(&self) -> bool {
        !self.publish.is_empty() || !self.subscribe.is_empty()
    }

    pub fn read(&self) -> Result<TopicSources, InvalidKey> {
        let paths = |key: &str, paths: &[String]| -> Result<Vec<SmolStr>, InvalidKey> {
            count(key, paths.len(), MAP_ENTRIES_MAX)?;
            paths.iter().enumerate().map(|(index, path)| text(&format!("{key}[{index}]"), path)).collect()
        };
        Ok(TopicSources {
            publish: paths("topics_from.publish", &self.publish)?,
            subscribe: paths("topics_from.subscribe", &self.subscribe)?,
        })
    }
}

pub(super) fn topics_from_to_json(sources: &TopicSources, keys: &mut Json) {
    let paths = |paths: &[SmolStr]| paths.iter().map(SmolStr::as_str).collect::<Json>();
    if !sources.is_empty() {
        keys["topics_from"] =
            json!({ "publish": paths(&sources.publish), "subscribe": paths(&sources.subscribe) });
    }
}

/// The value of `admit`.
#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum AdmitPolicy {
    Listed,
    Any,
}

pub(super) fn admission(
    registry: RegistryId,
    device_type: DeviceType,
    admit: Option<AdmitPolicy>,
    adopts: bool,
    per_minute: Option<u32>,
) -> Result<DeviceAdmission, InvalidKey> {
    let per_minute = per_minute.unwrap_or(PER_MINUTE_DEFAULT);
    require(per_minute > 0, "per_minute", "must be at least 1")?;
    Ok(DeviceAdmission {
        registry,
        device_type,
        admits_any: admit == Some(AdmitPolicy::Any),
        adopts,
        per_minute,
    })
}

pub(super) fn admission_to_json(admission: &DeviceAdmission, keys: &mut Json) {
    keys["registry"] = json!(admission.registry.as_str());
    keys["admit"] = json!(if admission.admits_any { "any" } else { "listed" });
    keys["adopt"] = json!(admission.adopts);
    keys["per_minute"] = json!(admission.per_minute);
}

/// Reads the settings `registry` and `broker`.
pub(super) struct SpaceResolver<'a> {
    pub catalog: &'a Catalog,
    /// The spaces of the same fleet file, which take precedence over others with the same name.
    pub preferred: &'a [SpaceId],
}

impl SpaceResolver<'_> {
    pub fn registry(&self, value: &str, current: Option<&SpaceId>) -> Result<RegistryId, InvalidKey> {
        text("registry", value)?;
        let reference = SpaceReference { text: value, current, preferred: self.preferred };
        self.catalog.resolve_registry(reference).map_err(|error| InvalidKey::new("registry", error))
    }

    pub fn broker(&self, value: &str, current: Option<&SpaceId>) -> Result<BrokerId, InvalidKey> {
        text("broker", value)?;
        let reference = SpaceReference { text: value, current, preferred: self.preferred };
        self.catalog.resolve_broker(reference).map_err(|error| InvalidKey::new("broker", error))
    }
}

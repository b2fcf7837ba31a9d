//! The resource types that the catalog stores.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use smol_str::SmolStr;

use super::fleet_files::file_id::FileId;
use super::resources::space_settings::SpaceSettings;
use crate::domain::device_type::DeviceType;
use crate::domain::id::{BrokerId, DeviceId, ExportId, FolderId, RegistryId};
use crate::domain::label_source::SessionClaims;
use crate::domain::labels::Labels;
use crate::domain::log_options::LogOptions;
use crate::domain::packed::Pack;
use crate::domain::pattern::DeviceAttributes;
use crate::domain::refused_publish::RefusedPublish;
use crate::domain::rights::Rules;
use crate::domain::silent_after::SilentAfter;
use crate::domain::timestamp::Timestamp;
use crate::mqtt::qos::QoS;

/// Alias to target, ordered by alias. Targets are canonical topic prefixes with the device's ID in them (U-T15).
pub type TopicAliases = BTreeMap<SmolStr, SmolStr>;

/// A type of resource, for error messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Resource {
    Registry,
    Device,
    /// A broker namespace.
    Broker,
    Certificate,
    Password,
    /// A data stream export.
    Export,
    Output,
    /// An issuer of JWTs.
    Issuer,
    /// An HTTP service that checks passwords.
    Authenticator,
    /// A message that an output could not deliver.
    DeadLetter,
    Operation,
    Token,
    /// A session of a client.
    Session,
    /// A command for a device.
    Command,
    /// A CA that is trusted for provisioning.
    Authority,
    /// The name of a deleted device, which is blocked from provisioning.
    BlockedName,
    Rollout,
    /// An output with the target `alarm`.
    AlarmRule,
}

impl fmt::Display for Resource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Registry => "registry",
            Self::Device => "device",
            Self::Broker => "broker",
            Self::Certificate => "certificate",
            Self::Password => "password",
            Self::Export => "data stream export",
            Self::Output => "output",
            Self::Rollout => "rollout",
            Self::AlarmRule => "alarm rule",
            Self::Issuer => "issuer",
            Self::Authenticator => "authenticator",
            Self::DeadLetter => "dead letter",
            Self::Operation => "operation",
            Self::Token => "token",
            Self::Session => "session",
            Self::Command => "command",
            Self::Authority => "authority",
            Self::BlockedName => "blocked name",
        })
    }
}

/// An entity that has credentials and can authenticate.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Owner {
    Registry(RegistryId),
    Device(DeviceId),
    Broker(BrokerId),
}

impl Pack for Owner {
    fn pack(&self, bytes: &mut Vec<u8>) {
        bytes.push(match self {
            Self::Registry(_) => b'r',
            Self::Device(_) => b'd',
            Self::Broker(_) => b'b',
        });
        SmolStr::new(self.id()).pack(bytes);
    }

    fn unpack(bytes: &mut &[u8]) -> Self {
        match (u8::unpack(bytes), SmolStr::unpack(bytes)) {
            (b'r', id) => Self::Registry(RegistryId::new(id)),
            (b'd', id) => Self::Device(DeviceId::new(id)),
            (_, id) => Self::Broker(BrokerId::new(id)),
        }
    }
}

impl Owner {
    /// The ID of the entity; the IDs of all kinds share one namespace (U-D2).
    pub fn id(&self) -> &str {
        match self {
            Self::Registry(id) => id.as_str(),
            Self::Device(id) => id.as_str(),
            Self::Broker(id) => id.as_str(),
        }
    }

    /// The kind of the entity.
    pub const fn resource(&self) -> Resource {
        match self {
            Self::Registry(_) => Resource::Registry,
            Self::Device(_) => Resource::Device,
            Self::Broker(_) => Resource::Broker,
        }
    }
}

/// Whether a registry accepts connections. Creation and deletion are atomic, so there are no transitional states.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum RegistryStatus {
    #[default]
    Active,
    /// Neither the registry nor its devices may connect (U-D3).
    Disabled,
}

/// The attributes that registries and brokers have in common.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct SpaceAttributes {
    /// The owning folder, which never changes.
    pub folder_id: FolderId,
    pub created_at: Timestamp,
    /// Unless empty, unique among the folder's registries or among its brokers.
    pub name: SmolStr,
    pub description: SmolStr,
    pub labels: Labels,
    pub log_options: LogOptions,
    /// The policy for rejected publishes.
    pub refused_publish: RefusedPublish,
    pub sessions: SpaceSettings,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Registry {
    /// Also the MQTT username.
    pub id: RegistryId,
    pub attributes: SpaceAttributes,
    pub status: RegistryStatus,
}

impl Registry {
    /// How long the registry's devices may publish nothing before they count as silent.
    pub fn silent_after(&self) -> &SilentAfter {
        &self.attributes.sessions.silent_after
    }
}

/// A device of a registry.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Device {
    /// Also the MQTT username.
    pub id: DeviceId,
    /// Never changes.
    pub registry_id: RegistryId,
    pub created_at: Timestamp,
    /// Unique in the registry unless empty.
    pub name: SmolStr,
    pub description: Box<str>,
    pub labels: Labels,
    /// User-chosen names for prefixes of the device's topics.
    pub topic_aliases: TopicAliases,
    /// A disabled device cannot connect.
    pub is_disabled: bool,
    /// Never changes.
    pub device_type: DeviceType,
    /// The fleet file that created the device, and so the default writer of its parts. Never changes. From format 12
    /// on.
    pub file: FileId,
}

impl Device {
    /// The estimated size of this record on the heap, without index entries.
    pub(super) fn memory_bytes(&self) -> u64 {
        const RECORD_BYTES: usize = 160;
        /// One node of the map, which is about half full in a large map.
        const ALIAS_NODE_BYTES: usize = 560;
        const ALIASES_PER_NODE: usize = 6;
        let aliases = self.topic_aliases.iter().flat_map(<[&SmolStr; 2]>::from);
        let long_texts = aliases.chain([&self.name]).filter(|text| text.is_heap_allocated());
        let text_bytes = long_texts.map(SmolStr::len).sum::<usize>() + self.description.len();
        let map_bytes = self.topic_aliases.len().div_ceil(ALIASES_PER_NODE) * ALIAS_NODE_BYTES;
        (RECORD_BYTES + text_bytes + self.labels.packed_bytes() + map_bytes) as u64
    }

    /// The values that rules match on.
    pub fn traits(&self) -> DeviceAttributes<'_> {
        DeviceAttributes {
            device_type: self.device_type,
            ..DeviceAttributes::new(self.id.as_str(), &self.name, &self.labels)
        }
    }
}

/// A registry's topic rules and their revision. The record outlives the last rule, so that revisions are never reused.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RegistryRules {
    pub rules: Rules,
    /// Grows with every change; 0 before the first.
    pub revision: u64,
}

/// A broker namespace: a topic space with only custom topics, whose clients share its credentials.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Broker {
    /// Also the MQTT username.
    pub id: BrokerId,
    pub attributes: SpaceAttributes,
    /// Whether the broker stores retained messages. Brokers created before this option existed ignore RETAIN until it
    /// is enabled, because many clients set the flag on every message and would unexpectedly fill the store.
    pub retained: bool,
}

/// A data stream export of a registry. At most one per registry.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Export {
    pub id: ExportId,
    /// Unique in the folder of the registry unless empty.
    pub name: SmolStr,
    /// The registry whose messages are exported.
    pub registry_id: RegistryId,
    /// An empty filter matches all topics that can be exported.
    pub mqtt_topic_filter: SmolStr,
    /// Database of the stream.
    pub database: SmolStr,
    /// Name of the stream.
    pub stream: SmolStr,
    /// Account to write with.
    pub service_account_id: SmolStr,
    pub created_at: Timestamp,
}

/// The last message of a permanent topic, or the retained message of a custom topic.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct StoredMessage {
    /// The canonical topic.
    pub topic: Arc<str>,
    /// Never empty: an empty payload clears the topic (U-T20).
    pub payload: Bytes,
    /// The properties, in MQTT 5 encoding.
    pub properties: Box<[u8]>,
    /// The publish QoS.
    pub qos: QoS,
    /// The index of the log entry that stored the message.
    pub index: u64,
    /// The offset of the command within that entry. Snapshots omit the offset: it matters only to subscriptions created
    /// in the same entry, and a node that installs a snapshot closes their sessions.
    pub offset: u32,
    /// The publish time.
    pub at: Timestamp,
    /// Set only if a device published the message to a custom topic.
    pub publisher: Option<Arc<StoredPublisher>>,
}

/// The device that published a retained message.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct StoredPublisher {
    pub device: DeviceId,
    /// The claims of the publishing connection, with which its permission is rechecked.
    pub claims: Option<Arc<SessionClaims>>,
}

impl StoredMessage {
    /// The device of [`Self::publisher`].
    pub fn publishing_device(&self) -> Option<&DeviceId> {
        self.publisher.as_ref().map(|publisher| &publisher.device)
    }

    /// The claims of [`Self::publisher`].
    pub fn claims(&self) -> Option<&Arc<SessionClaims>> {
        self.publisher.as_ref()?.claims.as_ref()
    }
}

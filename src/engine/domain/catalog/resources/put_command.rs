//! The desired state of one registry, device or broker, as a fleet file gives it.

use smol_str::SmolStr;

use super::new_credentials::{NewCertificate, NewPassword};
use crate::domain::catalog::entity::TopicAliases;
use crate::domain::catalog::fleet_files::file_id::FileId;
use crate::domain::catalog::provisioning::provisioning_table::PutAuthorities;
use crate::domain::catalog::resources::space_settings::SpaceSettingsPatch;
use crate::domain::device_type::DeviceType;
use crate::domain::id::{FolderId, OperationId, RegistryId};
use crate::domain::labels::Labels;
use crate::domain::log_options::LogOptions;
use crate::domain::refused_publish::RefusedPublish;
use crate::domain::rule::Rule;
use crate::domain::timestamp::Timestamp;

/// The desired state of an entity. Absent fields are unchanged, or empty in a new entity.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Put {
    pub at: Timestamp,
    /// The ID of the operation that is recorded if anything changes.
    pub operation_id: OperationId,
    /// The caller, which becomes `created_by` of the operation.
    pub subject: SmolStr,
    pub attributes: PutAttributes,
    pub credentials: PutCredentials,
    pub entity: PutEntity,
}

/// The fields that all kinds of entity share.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PutAttributes {
    /// Without an ID, the entity is looked up by name.
    pub id: Option<SmolStr>,
    /// The ID of a new entity if `id` is not set.
    pub fresh_id: SmolStr,
    pub name: Option<SmolStr>,
    pub description: Option<SmolStr>,
    /// Replaces all labels.
    pub labels: Option<Labels>,
    /// The keys of the labels that an existing device keeps, whether present or absent.
    pub kept_labels: Vec<SmolStr>,
    /// The original creation time of an imported entity. Defaults to now for a new entity.
    pub created_at: Option<Timestamp>,
    /// Only for registries and brokers.
    pub refused_publish: Option<RefusedPublish>,
    /// Only for registries and brokers.
    pub sessions: SpaceSettingsPatch,
    /// The session expiry of a new registry or broker, unless `sessions` specifies one. The merge sets this.
    pub new_session_expiry_s: u32,
    /// The fleet file that a new device belongs to. From format 12 on.
    pub file: FileId,
}

/// Credentials to add if they are missing. Certificates are matched by digest, and passwords by ID.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PutCredentials {
    /// The PEM text may be empty if only the digest is known.
    pub certificates: Vec<NewCertificate>,
    /// The hash may be empty for an existing password.
    pub passwords: Vec<NewPassword>,
    /// Whether to remove all other credentials of the entity.
    pub is_all: bool,
    /// With `is_all`: the kind that is not removed. From format 11 on.
    pub kept_kind: Option<PrunableKind>,
}

/// A kind of credential that a fleet file may list in full.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PrunableKind {
    Certificates,
    Passwords,
}

impl PutCredentials {
    /// Whether unlisted credentials of this kind are removed.
    pub fn prunes(&self, kind: PrunableKind) -> bool {
        self.is_all && self.kept_kind != Some(kind)
    }
}

/// The fields that are specific to one kind of entity.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PutEntity {
    Registry {
        folder_id: FolderId,
        disabled: Option<bool>,
        log_options: Option<LogOptions>,
        /// Replaces all topic rules.
        rules: Option<Vec<Rule>>,
        /// Replaces all CAs.
        authorities: Option<PutAuthorities>,
    },
    Device {
        registry: RegistryReference,
        /// The type of a new device, which an existing device must already have.
        device_type: Option<DeviceType>,
        /// Replaces all aliases. Targets may contain `{id}`.
        topic_aliases: Option<TopicAliases>,
        disabled: Option<bool>,
    },
    Broker {
        folder_id: FolderId,
        log_options: Option<LogOptions>,
        /// Whether the broker stores retained messages.
        retained: Option<bool>,
    },
}

/// A device's reference to its registry. A name can refer to a registry whose ID is not known yet, because the command
/// that creates the registry is still pending.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum RegistryReference {
    Id(RegistryId),
    /// By name in a folder.
    Name(FolderId, SmolStr),
}

//! The record of a change made through the management API. Every operation is finished when it becomes visible (U-P1),
//! and a rejected change leaves none (U-P2).

use std::sync::Arc;

use smol_str::SmolStr;

pub use super::device_version::DeviceVersion;
use crate::domain::catalog::entity::{Broker, Export, Owner, Registry, Resource};
use crate::domain::credential::{Certificate, CertificateDigest, Fingerprint};
use crate::domain::id::{BrokerId, DeviceId, ExportId, FolderId, OperationId, PasswordId, RegistryId};
use crate::domain::timestamp::Timestamp;

/// A finished change.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Operation {
    pub id: OperationId,
    /// When the change was made; also when the operation was last modified.
    pub created_at: Timestamp,
    /// The caller.
    pub created_by: SmolStr,
    pub metadata: OperationMetadata,
    pub response: OperationResponse,
}

// With the two counters of its `Arc`, an operation must stay within the allocator's size class of 128 bytes.
const _: () = assert!(size_of::<Operation>() <= 112);

impl Operation {
    /// Whether this is an update that removed no credential. No decision of the catalog depends on such an operation.
    pub fn is_plain_update(&self) -> bool {
        use OperationMetadata::{UpdateBroker, UpdateDevice, UpdateRegistry};
        matches!(self.metadata, UpdateRegistry { .. } | UpdateDevice { .. } | UpdateBroker { .. })
            && self.response.removal().is_none()
    }

    /// The device that an update has recorded.
    pub(in crate::domain::catalog) fn updated_device(&mut self) -> Option<&mut DeviceVersion> {
        match (&self.metadata, &mut self.response) {
            (OperationMetadata::UpdateDevice { .. }, OperationResponse::Device(version)) => Some(version),
            _ => None,
        }
    }
}

/// The type of an operation, and the affected resource. Every device has an operation, so the variants with two IDs
/// box one of them.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum OperationMetadata {
    CreateRegistry { id: RegistryId },
    UpdateRegistry { id: RegistryId },
    DeleteRegistry { id: RegistryId },
    DisableRegistry { id: RegistryId },
    EnableRegistry { id: RegistryId },
    CreateDevice { id: DeviceId },
    UpdateDevice { id: DeviceId },
    DeleteDevice { id: DeviceId },
    CreateBroker { id: BrokerId },
    UpdateBroker { id: BrokerId },
    DeleteBroker { id: BrokerId },
    AddCertificate { owner: Box<Owner>, fingerprint: Fingerprint },
    DeleteCertificate { owner: Box<Owner>, fingerprint: Fingerprint },
    AddPassword { owner: Box<Owner>, id: PasswordId },
    DeletePassword { owner: Box<Owner>, id: PasswordId },
    AddExport { registry_id: Box<RegistryId>, id: ExportId },
    DeleteExport { registry_id: Box<RegistryId>, id: ExportId },
    SetRules { id: RegistryId },
}

impl OperationMetadata {
    /// The description of the operation (U-D5).
    pub const fn description(&self) -> &'static str {
        match self {
            Self::CreateRegistry { .. } => "Create device registry",
            Self::UpdateRegistry { .. } => "Update device registry",
            Self::DeleteRegistry { .. } => "Delete device registry",
            Self::DisableRegistry { .. } => "Disable device registry",
            Self::EnableRegistry { .. } => "Enable device registry",
            Self::CreateDevice { .. } => "Create device",
            Self::UpdateDevice { .. } => "Update device",
            Self::DeleteDevice { .. } => "Delete device",
            Self::CreateBroker { .. } => "Create broker",
            Self::UpdateBroker { .. } => "Update broker",
            Self::DeleteBroker { .. } => "Delete broker",
            Self::AddCertificate { .. } => "Add certificate",
            Self::DeleteCertificate { .. } => "Delete certificate",
            Self::AddPassword { .. } => "Add password",
            Self::DeletePassword { .. } => "Delete password",
            Self::AddExport { .. } => "Add data stream export",
            Self::DeleteExport { .. } => "Delete data stream export",
            Self::SetRules { .. } => "Set topic rules",
        }
    }

    /// The ID of [`Self::listed_under`].
    pub fn entity_id(&self) -> &str {
        self.entity().1
    }

    /// The registry, device or broker under which the operation is listed.
    pub fn listed_under(&self) -> Owner {
        match self.entity() {
            (Resource::Registry, id) => Owner::Registry(RegistryId::new(id)),
            (Resource::Broker, id) => Owner::Broker(BrokerId::new(id)),
            (_, id) => Owner::Device(DeviceId::new(id)),
        }
    }

    fn entity(&self) -> (Resource, &str) {
        match self {
            Self::CreateRegistry { id }
            | Self::UpdateRegistry { id }
            | Self::DeleteRegistry { id }
            | Self::DisableRegistry { id }
            | Self::EnableRegistry { id }
            | Self::SetRules { id } => (Resource::Registry, id.as_str()),
            Self::AddExport { registry_id, .. } | Self::DeleteExport { registry_id, .. } => {
                (Resource::Registry, registry_id.as_str())
            }
            Self::CreateDevice { id } | Self::UpdateDevice { id } | Self::DeleteDevice { id } => {
                (Resource::Device, id.as_str())
            }
            Self::CreateBroker { id } | Self::UpdateBroker { id } | Self::DeleteBroker { id } => {
                (Resource::Broker, id.as_str())
            }
            Self::AddCertificate { owner, .. }
            | Self::DeleteCertificate { owner, .. }
            | Self::AddPassword { owner, .. }
            | Self::DeletePassword { owner, .. } => (owner.resource(), owner.id()),
        }
    }
}

/// The result of an operation: the resource as it was right after the change.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum OperationResponse {
    /// The resource was deleted.
    Empty,
    Registry(Arc<Registry>),
    /// A device, without monitoring data.
    Device(DeviceVersion),
    Broker(Arc<Broker>),
    /// An added certificate.
    Certificate(Arc<Certificate>),
    Password(Box<AddedPassword>),
    /// An added export.
    Export(Arc<Export>),
    /// Another response, with a description of what the operation removed. This is not a field of [`Operation`], so
    /// that other operations need no memory for it.
    Removal(Box<Removal>),
}

impl OperationResponse {
    /// The response that the API returns, which is never [`Self::Removal`].
    pub fn public(&self) -> &Self {
        self.removal().map_or(self, |removal| &removal.response)
    }

    pub fn removal(&self) -> Option<&Removal> {
        if let Self::Removal(removal) = self { Some(removal.as_ref()) } else { None }
    }

    /// Attaches what the operation removed, if anything.
    #[must_use]
    pub fn with_removal(self, removal: Option<Removal>) -> Self {
        match removal {
            Some(removal) => Self::Removal(Box::new(Removal { response: self, ..removal })),
            None => self,
        }
    }
}

/// The entity that an operation deleted or removed credentials from, as it was before the operation.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Removal {
    pub folder_id: FolderId,
    pub name: SmolStr,
    /// The ID and name of a device's registry.
    pub registry: Option<(RegistryId, SmolStr)>,
    /// The removed certificates.
    pub certificates: Vec<CertificateDigest>,
    pub passwords: Vec<RemovedPassword>,
    /// Whether a fleet file pruned the whole device. Before format 8, that was recorded as an explicit deletion.
    pub is_pruned_device: bool,
    /// See [`OperationResponse::public`].
    pub response: OperationResponse,
}

impl Removal {
    /// Whether a fleet file pruned the credentials, as a part of an update.
    pub fn is_by_prune(&self) -> bool {
        !matches!(self.response, OperationResponse::Empty)
    }
}

/// A removed password, without anything secret.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct RemovedPassword {
    pub id: PasswordId,
    /// The SHA-256 of the hash in PHC string format. Without the salt, it is of no use for guessing the password.
    pub hash_digest: [u8; 32],
}

/// An added password, without anything secret.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct AddedPassword {
    pub id: PasswordId,
    pub created_at: Timestamp,
}

/// A client's key for a request, so that a retry does not act twice (U-P9).
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Default)]
pub struct IdempotencyKey {
    /// The API method. Keys are scoped to their method.
    pub method: SmolStr,
    /// The text that the client chose.
    pub key: SmolStr,
}

/// A stored [`IdempotencyKey`] of one caller.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct IdempotencyRecord {
    /// The caller.
    pub subject: SmolStr,
    pub key: IdempotencyKey,
    /// The operation that the first request created.
    pub operation_id: OperationId,
    pub at: Timestamp,
}

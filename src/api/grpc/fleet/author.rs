//! Per-object authorization and auditing for fleet files.
//!
//! The access layer checks only that the caller may make changes in some folder, because it cannot see the streamed
//! objects.

use std::net::IpAddr;
use std::sync::Arc;

use rookery_engine::domain::catalog::{
    Catalog, Device, Put, PutChange, PutEntity, RegistryReference, Rejection, Resource,
};
use rookery_engine::domain::id::FolderId;
use rookery_engine::domain::token::{ApiAction, ApiToken};
use smol_str::SmolStr;
use tonic::Status;

use crate::api::access::decision::denied;
use crate::api::audit::{AuditedCall, Auditor};
use crate::api::error::ApiError;
use crate::api::request_id::RequestId;
use rookery_engine::clock;

/// The caller of `Apply`.
#[derive(Clone)]
pub(super) struct Author {
    pub token: Arc<ApiToken>,
    pub address: Option<IpAddr>,
    pub request_id: RequestId,
    pub auditor: Arc<Auditor>,
}

impl Author {
    /// The subject that operations name as their creator.
    pub fn subject(&self) -> SmolStr {
        self.token.id.as_str().into()
    }

    /// Whether the caller may create or change an entity as the file says.
    ///
    /// # Errors
    /// PERMISSION_DENIED; NOT_FOUND if a device's registry is hidden from the caller; UNAUTHENTICATED if the token was
    /// revoked during the call.
    pub fn check(&self, entity: &PutEntity, catalog: &Catalog) -> Result<(), ApiError> {
        let token = catalog
            .token(&self.token.id)
            .filter(|it| !it.has_expired(clock::now()))
            .ok_or(ApiError::Revoked)?;
        if token.allows(ApiAction::Change) {
            return Ok(());
        }
        let (folder, registry) = match entity {
            PutEntity::Registry { folder_id, .. } | PutEntity::Broker { folder_id, .. } => (folder_id, None),
            PutEntity::Device { registry: RegistryReference::Name(folder, name), .. } => {
                (folder, Some(name.as_str()))
            }
            PutEntity::Device { registry: RegistryReference::Id(id), .. } => {
                match catalog.registry(id.as_str()) {
                    Some(registry) => (&registry.attributes.folder_id, Some(id.as_str())),
                    // The catalog will report the missing registry.
                    None => return Ok(()),
                }
            }
        };
        match registry {
            _ if token.allows_in(folder, ApiAction::Change) => Ok(()),
            Some(id) if !token.reaches(folder) => {
                Err(Rejection::NotFound { resource: Resource::Registry, id: id.into() }.into())
            }
            _ => Err(ApiError::Denied(denied(token, ApiAction::Change, Some(folder)))),
        }
    }

    /// Rejects moving a registry or broker to another folder, and names the current folder if the caller may see it.
    /// Other callers get only the catalog's error that the ID is taken.
    ///
    /// # Errors
    /// [`ApiError::OtherFolder`].
    pub fn check_folder(&self, put: &Put, catalog: &Catalog) -> Result<(), ApiError> {
        let Some(id) = put.attributes.id.as_deref() else { return Ok(()) };
        let (resource, wanted, attributes) = match &put.entity {
            PutEntity::Registry { folder_id, .. } => {
                (Resource::Registry, folder_id, catalog.registry(id).map(|it| &it.attributes))
            }
            PutEntity::Broker { folder_id, .. } => {
                (Resource::Broker, folder_id, catalog.broker(id).map(|it| &it.attributes))
            }
            PutEntity::Device { .. } => return Ok(()),
        };
        match attributes.map(|attributes| &attributes.folder_id) {
            Some(folder) if folder != wanted && self.token.reaches(folder) => {
                Err(ApiError::OtherFolder { resource, id: id.to_owned(), folder: folder.to_string() })
            }
            _ => Ok(()),
        }
    }

    /// Records that an entity was created or changed.
    pub fn note_put(&self, entity: &PutEntity, change: PutChange, id: &str, catalog: &Catalog) {
        let event_type = match (entity, change) {
            (_, PutChange::Unchanged) => return,
            (PutEntity::Registry { .. }, PutChange::Created) => {
                "yandex.cloud.audit.iot.devices.CreateRegistry"
            }
            (PutEntity::Registry { .. }, PutChange::Updated) => {
                "yandex.cloud.audit.iot.devices.UpdateRegistry"
            }
            (PutEntity::Device { .. }, PutChange::Created) => "yandex.cloud.audit.iot.devices.CreateDevice",
            (PutEntity::Device { .. }, PutChange::Updated) => "yandex.cloud.audit.iot.devices.UpdateDevice",
            (PutEntity::Broker { .. }, PutChange::Created) => "yandex.cloud.audit.iot.broker.CreateBroker",
            (PutEntity::Broker { .. }, PutChange::Updated) => "yandex.cloud.audit.iot.broker.UpdateBroker",
        };
        let folder = catalog.principal(id).and_then(|principal| catalog.folder_of(&principal).cloned());
        let name = catalog.principal(id).map_or("", |principal| catalog.name_of(&principal));
        self.note(event_type, (id, name), folder.as_ref(), Ok(()));
    }

    /// Records that a device was deleted.
    pub fn note_deletion(&self, device: &Device, folder: Option<&FolderId>) {
        let resource = (device.id.as_str(), device.name.as_str());
        self.note("yandex.cloud.audit.iot.devices.DeleteDevice", resource, folder, Ok(()));
    }

    /// Records that an object was denied for lack of permissions.
    pub fn note_refusal(&self, status: &Status) {
        self.note("rookery.audit.FleetService.Apply", ("", ""), None, Err(status));
    }

    /// Writes an audit record for the resource with this ID and name.
    pub fn note(
        &self,
        event_type: &'static str,
        (id, name): (&str, &str),
        folder: Option<&FolderId>,
        outcome: Result<(), &Status>,
    ) {
        let call = AuditedCall {
            event_type,
            token: Some(Arc::clone(&self.token)),
            address: self.address,
            resource_id: id.to_owned(),
            resource_name: name.to_owned(),
            request_id: self.request_id.clone(),
            folder_id: folder.map(ToString::to_string).unwrap_or_default(),
            ..AuditedCall::default()
        };
        self.auditor.keep(call, outcome);
    }
}

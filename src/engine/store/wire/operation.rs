//! Encodes and decodes operations, the API's records of changes.

use std::sync::Arc;

use rookery_proto::rookery::storage::v1 as pb;

use super::resource::{
    broker_from_wire, broker_to_wire, certificate_from_wire, certificate_to_wire, device_from_wire,
    device_to_wire, export_from_wire, export_to_wire, fingerprint_from_wire, owner_from_wire, owner_to_wire,
    registry_from_wire, registry_to_wire, time,
};
use super::{WireError, required};
use crate::domain::catalog::operation::{AddedPassword, Removal, RemovedPassword};
use crate::domain::catalog::{Operation, OperationMetadata, OperationResponse, Owner};
use crate::domain::id::{BrokerId, DeviceId, ExportId, FolderId, OperationId, PasswordId, RegistryId};
use pb::operation::{Kind, Response};

pub(super) fn operation_to_wire(operation: &Operation) -> pb::Operation {
    let (kind, part) = kind_to_wire(&operation.metadata);
    pb::Operation {
        id: operation.id.to_string(),
        created_at: operation.created_at.nanoseconds,
        created_by: operation.created_by.to_string(),
        kind: kind.into(),
        entity: Some(owner_to_wire(&operation.metadata.listed_under())),
        part,
        response: Some(response_to_wire(&operation.response)),
        removal: operation.response.removal().map(removal_to_wire),
    }
}

pub(super) fn operation_from_wire(operation: pb::Operation) -> Result<Operation, WireError> {
    let kind = operation.kind();
    let entity = owner_from_wire(operation.entity)?;
    let response = required(operation.response, "operation response")?;
    let removal = operation.removal.map(removal_from_wire).transpose()?;
    let response = response_from_wire(response, &operation.part)?.with_removal(removal);
    Ok(Operation {
        id: OperationId::new(operation.id),
        created_at: time(operation.created_at),
        created_by: operation.created_by.into(),
        metadata: metadata_from_wire(kind, operation.kind, entity, &operation.part)?,
        response,
    })
}

fn removal_to_wire(removal: &Removal) -> pb::OperationRemoval {
    let registry = removal.registry.as_ref();
    let password = |it: &RemovedPassword| pb::operation_removal::RemovedPassword {
        id: it.id.to_string(),
        hash_digest: it.hash_digest.to_vec().into(),
    };
    pb::OperationRemoval {
        folder_id: removal.folder_id.to_string(),
        name: removal.name.to_string(),
        registry_id: registry.map(|(id, _)| id.to_string()).unwrap_or_default(),
        registry_name: registry.map(|(_, name)| name.to_string()).unwrap_or_default(),
        certificates: removal.certificates.iter().map(|digest| digest.to_vec().into()).collect(),
        passwords: removal.passwords.iter().map(password).collect(),
        is_pruned_device: removal.is_pruned_device,
    }
}

fn removal_from_wire(removal: pb::OperationRemoval) -> Result<Removal, WireError> {
    let digest = |bytes: &[u8]| {
        <[u8; 32]>::try_from(bytes)
            .map_err(|_| WireError::Malformed { field: "digest of a removed credential" })
    };
    let passwords = removal.passwords.iter().map(|it| {
        digest(&it.hash_digest)
            .map(|hash_digest| RemovedPassword { id: PasswordId::new(&it.id), hash_digest })
    });
    let is_device = !removal.registry_id.is_empty();
    Ok(Removal {
        folder_id: FolderId::new(removal.folder_id),
        name: removal.name.into(),
        registry: is_device
            .then(|| (RegistryId::new(&removal.registry_id), removal.registry_name.as_str().into())),
        certificates: removal.certificates.iter().map(|it| digest(&it[..])).collect::<Result<_, _>>()?,
        passwords: passwords.collect::<Result<_, _>>()?,
        is_pruned_device: removal.is_pruned_device,
        response: OperationResponse::Empty,
    })
}

fn kind_to_wire(metadata: &OperationMetadata) -> (Kind, String) {
    match metadata {
        OperationMetadata::CreateRegistry { .. } => (Kind::CreateRegistry, String::new()),
        OperationMetadata::UpdateRegistry { .. } => (Kind::UpdateRegistry, String::new()),
        OperationMetadata::DeleteRegistry { .. } => (Kind::DeleteRegistry, String::new()),
        OperationMetadata::DisableRegistry { .. } => (Kind::DisableRegistry, String::new()),
        OperationMetadata::EnableRegistry { .. } => (Kind::EnableRegistry, String::new()),
        OperationMetadata::CreateDevice { .. } => (Kind::CreateDevice, String::new()),
        OperationMetadata::UpdateDevice { .. } => (Kind::UpdateDevice, String::new()),
        OperationMetadata::DeleteDevice { .. } => (Kind::DeleteDevice, String::new()),
        OperationMetadata::CreateBroker { .. } => (Kind::CreateBroker, String::new()),
        OperationMetadata::UpdateBroker { .. } => (Kind::UpdateBroker, String::new()),
        OperationMetadata::DeleteBroker { .. } => (Kind::DeleteBroker, String::new()),
        OperationMetadata::AddCertificate { fingerprint, .. } => {
            (Kind::AddCertificate, fingerprint.to_string())
        }
        OperationMetadata::DeleteCertificate { fingerprint, .. } => {
            (Kind::DeleteCertificate, fingerprint.to_string())
        }
        OperationMetadata::AddPassword { id, .. } => (Kind::AddPassword, id.to_string()),
        OperationMetadata::DeletePassword { id, .. } => (Kind::DeletePassword, id.to_string()),
        OperationMetadata::AddExport { id, .. } => (Kind::AddExport, id.to_string()),
        OperationMetadata::DeleteExport { id, .. } => (Kind::DeleteExport, id.to_string()),
        OperationMetadata::SetRules { .. } => (Kind::SetRules, String::new()),
    }
}

pub(super) fn metadata_from_wire(
    kind: Kind,
    number: i32,
    entity: Owner,
    part: &str,
) -> Result<OperationMetadata, WireError> {
    let fingerprint = || fingerprint_from_wire(part);
    let password = || PasswordId::new(part);
    let export = || ExportId::new(part);
    Ok(match kind {
        Kind::Unspecified => {
            return Err(WireError::UnknownValue { field: "operation kind", value: number.into() });
        }
        Kind::CreateRegistry => OperationMetadata::CreateRegistry { id: registry(entity)? },
        Kind::UpdateRegistry => OperationMetadata::UpdateRegistry { id: registry(entity)? },
        Kind::DeleteRegistry => OperationMetadata::DeleteRegistry { id: registry(entity)? },
        Kind::DisableRegistry => OperationMetadata::DisableRegistry { id: registry(entity)? },
        Kind::EnableRegistry => OperationMetadata::EnableRegistry { id: registry(entity)? },
        Kind::CreateDevice => OperationMetadata::CreateDevice { id: device(entity)? },
        Kind::UpdateDevice => OperationMetadata::UpdateDevice { id: device(entity)? },
        Kind::DeleteDevice => OperationMetadata::DeleteDevice { id: device(entity)? },
        Kind::CreateBroker => OperationMetadata::CreateBroker { id: broker(entity)? },
        Kind::UpdateBroker => OperationMetadata::UpdateBroker { id: broker(entity)? },
        Kind::DeleteBroker => OperationMetadata::DeleteBroker { id: broker(entity)? },
        Kind::AddCertificate => {
            OperationMetadata::AddCertificate { owner: entity.into(), fingerprint: fingerprint()? }
        }
        Kind::DeleteCertificate => {
            OperationMetadata::DeleteCertificate { owner: entity.into(), fingerprint: fingerprint()? }
        }
        Kind::AddPassword => OperationMetadata::AddPassword { owner: entity.into(), id: password() },
        Kind::DeletePassword => OperationMetadata::DeletePassword { owner: entity.into(), id: password() },
        Kind::SetRules => OperationMetadata::SetRules { id: registry(entity)? },
        Kind::AddExport => {
            OperationMetadata::AddExport { registry_id: registry(entity)?.into(), id: export() }
        }
        Kind::DeleteExport => {
            OperationMetadata::DeleteExport { registry_id: registry(entity)?.into(), id: export() }
        }
    })
}

const WRONG_ENTITY: WireError = WireError::Malformed { field: "operation entity" };

fn registry(entity: Owner) -> Result<RegistryId, WireError> {
    if let Owner::Registry(id) = entity { Ok(id) } else { Err(WRONG_ENTITY) }
}

fn device(entity: Owner) -> Result<DeviceId, WireError> {
    if let Owner::Device(id) = entity { Ok(id) } else { Err(WRONG_ENTITY) }
}

fn broker(entity: Owner) -> Result<BrokerId, WireError> {
    if let Owner::Broker(id) = entity { Ok(id) } else { Err(WRONG_ENTITY) }
}

fn response_to_wire(response: &OperationResponse) -> Response {
    match response {
        OperationResponse::Empty => Response::Empty(pb::operation::Empty {}),
        OperationResponse::Registry(registry) => Response::Registry(registry_to_wire(registry)),
        OperationResponse::Device(version) => Response::Device(device_to_wire(&version.device())),
        OperationResponse::Broker(broker) => Response::Broker(broker_to_wire(broker)),
        OperationResponse::Certificate(certificate) => {
            Response::Certificate(certificate_to_wire(certificate))
        }
        OperationResponse::Password(password) => {
            Response::Password(pb::operation::AddedPassword { created_at: password.created_at.nanoseconds })
        }
        OperationResponse::Export(export) => Response::Export(export_to_wire(export)),
        OperationResponse::Removal(removal) => response_to_wire(&removal.response),
    }
}

fn response_from_wire(response: Response, part: &str) -> Result<OperationResponse, WireError> {
    Ok(match response {
        Response::Empty(_) => OperationResponse::Empty,
        Response::Registry(registry) => OperationResponse::Registry(Arc::new(registry_from_wire(registry)?)),
        Response::Device(device) => OperationResponse::Device(Arc::new(device_from_wire(device)?).into()),
        Response::Broker(broker) => OperationResponse::Broker(Arc::new(broker_from_wire(broker)?)),
        Response::Certificate(certificate) => {
            OperationResponse::Certificate(Arc::new(certificate_from_wire(&certificate)?))
        }
        Response::Password(password) => OperationResponse::Password(Box::new(AddedPassword {
            id: PasswordId::new(part),
            created_at: time(password.created_at),
        })),
        Response::Export(export) => OperationResponse::Export(Arc::new(export_from_wire(export))),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_removal_survives_encoding() {
        for registry in [None, Some((RegistryId::new("r"), "plant".into()))] {
            let removal = Removal {
                folder_id: FolderId::new("f"),
                name: "pump".into(),
                is_pruned_device: registry.is_some(),
                registry,
                certificates: vec![[1; 32]],
                passwords: vec![RemovedPassword { id: PasswordId::new("p"), hash_digest: [2; 32] }],
                response: OperationResponse::Empty,
            };
            let operation = Operation {
                id: OperationId::new("o"),
                created_at: time(1),
                created_by: "tester".into(),
                metadata: OperationMetadata::DeleteDevice { id: DeviceId::new("d") },
                response: OperationResponse::Empty.with_removal(Some(removal)),
            };
            assert_eq!(operation_from_wire(operation_to_wire(&operation)).expect("it decodes"), operation);
        }
    }
}

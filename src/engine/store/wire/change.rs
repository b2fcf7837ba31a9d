//! Encodes and decodes the resource changes that the management API makes.

use bytes::Bytes;
use rookery_proto::rookery::storage::v1 as pb;
use smol_str::SmolStr;

use super::device_type::{device_type_from_wire, device_type_to_wire};
use super::persistent::{settings_patch_from_wire, settings_patch_to_wire};
use super::resource::{
    aliases_from_wire, aliases_to_wire, digest, fingerprint_from_wire, labels_from_wire, labels_to_wire,
    log_options_from_wire, log_options_to_wire, owner_from_wire, owner_to_wire, refused_publish_from_wire,
    refused_publish_to_wire,
};
use super::rules::{rules_from_wire, rules_to_wire};
use super::{WireError, required};
use crate::domain::catalog::{
    AttributesPatch, Change, CreateBroker, CreateDevice, CreateRegistry, Edits, EntriesPatch, NewCertificate,
    NewCredentials, NewExport, NewPassword, SetRules, UpdateBroker, UpdateDevice, UpdateRegistry,
};
use crate::domain::id::{BrokerId, DeviceId, ExportId, FolderId, PasswordId, RegistryId};
use crate::domain::log_options::{LogOptions, LogOptionsEdit};
use pb::mutation::Change as WireChange;

pub(super) fn change_to_wire(change: &Change) -> WireChange {
    match change {
        Change::CreateRegistry(input) => WireChange::CreateRegistry(create_registry_to_wire(input)),
        Change::UpdateRegistry(input) => WireChange::UpdateRegistry(pb::UpdateRegistry {
            id: input.id.to_string(),
            attributes: Some(patch_to_wire(&input.attributes)),
            log_options: log_patch_to_wire(input.log_options.as_ref()),
        }),
        Change::DeleteRegistry { id } => WireChange::DeleteRegistry(id.to_string()),
        Change::DisableRegistry { id } => WireChange::DisableRegistry(id.to_string()),
        Change::EnableRegistry { id } => WireChange::EnableRegistry(id.to_string()),
        Change::CreateDevice(input) => WireChange::CreateDevice(create_device_to_wire(input)),
        Change::CreateDisabledDevice(input) => WireChange::CreateDisabledDevice(create_device_to_wire(input)),
        Change::UpdateDevice(input) => {
            let pairs = input.topic_aliases.as_ref().map(aliases_to_wire);
            WireChange::UpdateDevice(pb::UpdateDevice {
                id: input.id.to_string(),
                attributes: Some(patch_to_wire(&input.attributes)),
                topic_aliases: pairs.map(|pairs| pb::Pairs { pairs }),
                disabled: input.disabled,
            })
        }
        Change::DeleteDevice { id } => WireChange::DeleteDevice(id.to_string()),
        Change::PruneDevice { id } => WireChange::PruneDevice(id.to_string()),
        Change::CreateBroker(input) => WireChange::CreateBroker(create_broker_to_wire(input)),
        Change::UpdateBroker(input) => WireChange::UpdateBroker(pb::UpdateBroker {
            id: input.id.to_string(),
            attributes: Some(patch_to_wire(&input.attributes)),
            log_options: log_patch_to_wire(input.log_options.as_ref()),
            retained: input.retained,
        }),
        Change::DeleteBroker { id } => WireChange::DeleteBroker(id.to_string()),
        Change::AddCertificate { owner, certificate } => WireChange::AddCertificate(pb::AddCertificate {
            owner: Some(owner_to_wire(owner)),
            certificate: Some(new_certificate_to_wire(certificate)),
        }),
        Change::DeleteCertificate { owner, fingerprint } => {
            let fingerprint = fingerprint.to_string();
            WireChange::DeleteCertificate(pb::DeleteCertificate {
                owner: Some(owner_to_wire(owner)),
                fingerprint,
            })
        }
        Change::AddPassword { owner, password } => WireChange::AddPassword(pb::AddPassword {
            owner: Some(owner_to_wire(owner)),
            password: Some(new_password_to_wire(password)),
        }),
        Change::DeletePassword { owner, id } => {
            let password_id = id.to_string();
            WireChange::DeletePassword(pb::DeletePassword { owner: Some(owner_to_wire(owner)), password_id })
        }
        Change::AddExport(input) => WireChange::AddExport(export_to_wire(input)),
        Change::DeleteExport { registry_id, id } => WireChange::DeleteExport(pb::DeleteExport {
            registry_id: registry_id.to_string(),
            id: id.to_string(),
        }),
        Change::SetRules(input) => {
            WireChange::SetRules(rules_to_wire(&input.registry_id, &input.rules, input.revision))
        }
    }
}

pub(super) fn change_from_wire(change: WireChange) -> Result<Change, WireError> {
    Ok(match change {
        WireChange::CreateRegistry(input) => Change::CreateRegistry(create_registry_from_wire(input)?),
        WireChange::UpdateRegistry(input) => Change::UpdateRegistry(UpdateRegistry {
            id: RegistryId::new(input.id),
            attributes: patch_from_wire(required(input.attributes, "attributes")?)?,
            log_options: log_patch_from_wire(input.log_options)?,
        }),
        WireChange::DeleteRegistry(id) => Change::DeleteRegistry { id: RegistryId::new(id) },
        WireChange::DisableRegistry(id) => Change::DisableRegistry { id: RegistryId::new(id) },
        WireChange::EnableRegistry(id) => Change::EnableRegistry { id: RegistryId::new(id) },
        WireChange::CreateDevice(input) => Change::CreateDevice(create_device_from_wire(input)?),
        WireChange::CreateDisabledDevice(input) => {
            Change::CreateDisabledDevice(create_device_from_wire(input)?)
        }
        WireChange::UpdateDevice(input) => Change::UpdateDevice(UpdateDevice {
            id: DeviceId::new(input.id),
            attributes: patch_from_wire(required(input.attributes, "attributes")?)?,
            topic_aliases: input.topic_aliases.map(|aliases| aliases_from_wire(aliases.pairs)),
            disabled: input.disabled,
        }),
        WireChange::DeleteDevice(id) => Change::DeleteDevice { id: DeviceId::new(id) },
        WireChange::PruneDevice(id) => Change::PruneDevice { id: DeviceId::new(id) },
        WireChange::CreateBroker(input) => Change::CreateBroker(create_broker_from_wire(input)?),
        WireChange::UpdateBroker(input) => Change::UpdateBroker(UpdateBroker {
            id: BrokerId::new(input.id),
            attributes: patch_from_wire(required(input.attributes, "attributes")?)?,
            log_options: log_patch_from_wire(input.log_options)?,
            retained: input.retained,
        }),
        WireChange::DeleteBroker(id) => Change::DeleteBroker { id: BrokerId::new(id) },
        WireChange::AddCertificate(input) => Change::AddCertificate {
            owner: owner_from_wire(input.owner)?,
            certificate: new_certificate_from_wire(required(input.certificate, "certificate")?)?,
        },
        WireChange::DeleteCertificate(input) => Change::DeleteCertificate {
            owner: owner_from_wire(input.owner)?,
            fingerprint: fingerprint_from_wire(&input.fingerprint)?,
        },
        WireChange::AddPassword(input) => Change::AddPassword {
            owner: owner_from_wire(input.owner)?,
            password: new_password_from_wire(required(input.password, "password")?),
        },
        WireChange::DeletePassword(input) => Change::DeletePassword {
            owner: owner_from_wire(input.owner)?,
            id: PasswordId::new(input.password_id),
        },
        WireChange::AddExport(input) => Change::AddExport(export_from_wire(input)),
        WireChange::DeleteExport(input) => Change::DeleteExport {
            registry_id: RegistryId::new(input.registry_id),
            id: ExportId::new(input.id),
        },
        WireChange::SetRules(input) => Change::SetRules(SetRules {
            registry_id: RegistryId::new(input.registry_id),
            rules: rules_from_wire(input.rules),
            revision: input.revision,
        }),
    })
}

fn create_registry_to_wire(input: &CreateRegistry) -> pb::CreateRegistry {
    pb::CreateRegistry {
        id: input.id.to_string(),
        folder_id: input.folder_id.to_string(),
        name: input.name.to_string(),
        description: input.description.to_string(),
        labels: labels_to_wire(&input.labels),
        log_options: input.log_options.as_ref().map(log_options_to_wire),
        credentials: Some(credentials_to_wire(&input.credentials)),
        session_expiry_s: input.session_expiry_s,
        settings: settings_patch_to_wire(&input.settings),
    }
}

fn create_registry_from_wire(input: pb::CreateRegistry) -> Result<CreateRegistry, WireError> {
    Ok(CreateRegistry {
        id: RegistryId::new(input.id),
        folder_id: FolderId::new(input.folder_id),
        name: input.name.into(),
        description: input.description.into(),
        labels: labels_from_wire(input.labels),
        log_options: input.log_options.map(log_options_from_wire).transpose()?,
        credentials: credentials_from_wire(required(input.credentials, "credentials")?)?,
        session_expiry_s: input.session_expiry_s,
        settings: settings_patch_from_wire(input.settings)?,
    })
}

fn create_device_to_wire(input: &CreateDevice) -> pb::CreateDevice {
    pb::CreateDevice {
        device_type: device_type_to_wire(input.device_type),
        id: input.id.to_string(),
        registry_id: input.registry_id.to_string(),
        name: input.name.to_string(),
        description: input.description.to_string(),
        labels: labels_to_wire(&input.labels),
        topic_aliases: aliases_to_wire(&input.topic_aliases),
        credentials: Some(credentials_to_wire(&input.credentials)),
    }
}

fn create_device_from_wire(input: pb::CreateDevice) -> Result<CreateDevice, WireError> {
    Ok(CreateDevice {
        device_type: device_type_from_wire(input.device_type)?,
        id: DeviceId::new(input.id),
        registry_id: RegistryId::new(input.registry_id),
        name: input.name.into(),
        description: input.description.into(),
        labels: labels_from_wire(input.labels),
        topic_aliases: aliases_from_wire(input.topic_aliases),
        credentials: credentials_from_wire(required(input.credentials, "credentials")?)?,
    })
}

fn create_broker_to_wire(input: &CreateBroker) -> pb::CreateBroker {
    pb::CreateBroker {
        id: input.id.to_string(),
        folder_id: input.folder_id.to_string(),
        name: input.name.to_string(),
        description: input.description.to_string(),
        labels: labels_to_wire(&input.labels),
        log_options: input.log_options.as_ref().map(log_options_to_wire),
        credentials: Some(credentials_to_wire(&input.credentials)),
        session_expiry_s: input.session_expiry_s,
        retained: input.retained,
    }
}

fn create_broker_from_wire(input: pb::CreateBroker) -> Result<CreateBroker, WireError> {
    Ok(CreateBroker {
        id: BrokerId::new(input.id),
        folder_id: FolderId::new(input.folder_id),
        name: input.name.into(),
        description: input.description.into(),
        labels: labels_from_wire(input.labels),
        log_options: input.log_options.map(log_options_from_wire).transpose()?,
        credentials: credentials_from_wire(required(input.credentials, "credentials")?)?,
        session_expiry_s: input.session_expiry_s,
        retained: input.retained,
    })
}

fn patch_to_wire(patch: &AttributesPatch) -> pb::AttributesPatch {
    pb::AttributesPatch {
        name: patch.name.as_ref().map(ToString::to_string),
        description: patch.description.as_ref().map(ToString::to_string),
        labels: patch.labels.as_ref().map(|labels| pb::Pairs { pairs: labels_to_wire(labels) }),
        entries: (patch.entries != EntriesPatch::default()).then(|| entries_to_wire(&patch.entries)),
        refused_publish: patch.refused_publish.map(refused_publish_to_wire),
        sessions: settings_patch_to_wire(&patch.sessions),
    }
}

fn patch_from_wire(patch: pb::AttributesPatch) -> Result<AttributesPatch, WireError> {
    Ok(AttributesPatch {
        name: patch.name.map(Into::into),
        description: patch.description.map(Into::into),
        labels: patch.labels.map(|labels| labels_from_wire(labels.pairs)),
        entries: patch.entries.map(entries_from_wire).transpose()?.unwrap_or_default(),
        refused_publish: patch.refused_publish.map(refused_publish_from_wire).transpose()?,
        sessions: settings_patch_from_wire(patch.sessions)?,
    })
}

fn entries_to_wire(patch: &EntriesPatch) -> pb::EntriesPatch {
    let edits = |edits: &Edits| {
        let edit = |(key, value): (&SmolStr, &Option<SmolStr>)| pb::Edit {
            key: key.to_string(),
            value: value.as_ref().map(ToString::to_string),
        };
        edits.iter().map(edit).collect()
    };
    pb::EntriesPatch {
        labels: edits(&patch.labels),
        topic_aliases: edits(&patch.topic_aliases),
        log_options: patch.log_options.as_ref().map(|edit| pb::LogOptionsEdit {
            values: Some(log_options_to_wire(&edit.values)),
            disabled: edit.disabled,
            destination: edit.destination,
            min_level: edit.min_level,
        }),
    }
}

fn entries_from_wire(patch: pb::EntriesPatch) -> Result<EntriesPatch, WireError> {
    let edits = |edits: Vec<pb::Edit>| -> Edits {
        edits.into_iter().map(|edit| (edit.key.into(), edit.value.map(Into::into))).collect()
    };
    let log_options = |edit: pb::LogOptionsEdit| -> Result<_, WireError> {
        Ok(LogOptionsEdit {
            values: log_options_from_wire(required(edit.values, "values")?)?,
            disabled: edit.disabled,
            destination: edit.destination,
            min_level: edit.min_level,
        })
    };
    Ok(EntriesPatch {
        labels: edits(patch.labels),
        topic_aliases: edits(patch.topic_aliases),
        log_options: patch.log_options.map(log_options).transpose()?,
    })
}

fn log_patch_to_wire(patch: Option<&Option<LogOptions>>) -> Option<pb::LogOptionsPatch> {
    patch.map(|options| pb::LogOptionsPatch { log_options: options.as_ref().map(log_options_to_wire) })
}

fn log_patch_from_wire(patch: Option<pb::LogOptionsPatch>) -> Result<Option<Option<LogOptions>>, WireError> {
    patch.map(|patch| patch.log_options.map(log_options_from_wire).transpose()).transpose()
}

pub(super) fn new_certificate_to_wire(certificate: &NewCertificate) -> pb::NewCertificate {
    pb::NewCertificate {
        digest: Bytes::copy_from_slice(&certificate.digest),
        fingerprint: certificate.fingerprint.to_string(),
        certificate_data: certificate.certificate_data.to_string(),
    }
}

pub(super) fn new_certificate_from_wire(
    certificate: pb::NewCertificate,
) -> Result<NewCertificate, WireError> {
    Ok(NewCertificate {
        digest: digest(&certificate.digest, "certificate digest")?,
        fingerprint: fingerprint_from_wire(&certificate.fingerprint)?,
        certificate_data: certificate.certificate_data.into(),
    })
}

pub(super) fn new_password_to_wire(password: &NewPassword) -> pb::NewPassword {
    pb::NewPassword { id: password.id.to_string(), hash: password.hash.to_string() }
}

pub(super) fn new_password_from_wire(password: pb::NewPassword) -> NewPassword {
    NewPassword { id: PasswordId::new(password.id), hash: password.hash.into() }
}

fn credentials_to_wire(credentials: &NewCredentials) -> pb::NewCredentials {
    pb::NewCredentials {
        certificates: credentials.certificates.iter().map(new_certificate_to_wire).collect(),
        password: credentials.password.as_ref().map(new_password_to_wire),
    }
}

fn credentials_from_wire(credentials: pb::NewCredentials) -> Result<NewCredentials, WireError> {
    let certificates = credentials.certificates.into_iter().map(new_certificate_from_wire);
    Ok(NewCredentials {
        certificates: certificates.collect::<Result<_, _>>()?,
        password: credentials.password.map(new_password_from_wire),
    })
}

fn export_to_wire(export: &NewExport) -> pb::AddExport {
    pb::AddExport {
        id: export.id.to_string(),
        name: export.name.to_string(),
        registry_id: export.registry_id.to_string(),
        mqtt_topic_filter: export.mqtt_topic_filter.to_string(),
        database: export.database.to_string(),
        stream: export.stream.to_string(),
        service_account_id: export.service_account_id.to_string(),
    }
}

fn export_from_wire(export: pb::AddExport) -> NewExport {
    NewExport {
        id: ExportId::new(export.id),
        name: export.name.into(),
        registry_id: RegistryId::new(export.registry_id),
        mqtt_topic_filter: export.mqtt_topic_filter.into(),
        database: export.database.into(),
        stream: export.stream.into(),
        service_account_id: export.service_account_id.into(),
    }
}

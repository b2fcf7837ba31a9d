//! Encodes and decodes `Put`, the command that creates or updates an entity from a fleet file.

use rookery_proto::rookery::storage::v1 as pb;
use smol_str::SmolStr;

use super::change::{
    new_certificate_from_wire, new_certificate_to_wire, new_password_from_wire, new_password_to_wire,
};
use super::device_type::{device_type_from_wire, device_type_to_wire};
use super::persistent::{settings_patch_from_wire, settings_patch_to_wire};
use super::provisioning::{authorities_from_wire, authorities_to_wire};
use super::resource::{
    aliases_from_wire, aliases_to_wire, labels_from_wire, labels_to_wire, log_options_from_wire,
    log_options_to_wire, refused_publish_from_wire, refused_publish_to_wire, time,
};
use super::rules::{list_to_wire, rules_from_wire};
use super::{WireError, required};
use crate::domain::catalog::{
    FileId, PrunableKind, Put, PutAttributes, PutAuthorities, PutCredentials, PutEntity, RegistryReference,
};
use crate::domain::id::{FolderId, OperationId, RegistryId};
use pb::put::Entity;
use pb::put_device::{Registry, RegistryName};

pub(super) fn put_to_wire(put: &Put) -> pb::Put {
    pb::Put {
        at: put.at.nanoseconds,
        operation_id: put.operation_id.to_string(),
        subject: put.subject.to_string(),
        attributes: Some(attributes_to_wire(&put.attributes)),
        credentials: Some(pb::PutCredentials {
            certificates: put.credentials.certificates.iter().map(new_certificate_to_wire).collect(),
            passwords: put.credentials.passwords.iter().map(new_password_to_wire).collect(),
            is_all: put.credentials.is_all,
            keeps_certificates: put.credentials.kept_kind == Some(PrunableKind::Certificates),
            keeps_passwords: put.credentials.kept_kind == Some(PrunableKind::Passwords),
        }),
        entity: Some(entity_to_wire(&put.entity)),
    }
}

pub(super) fn put_from_wire(put: pb::Put) -> Result<Put, WireError> {
    let credentials = required(put.credentials, "credentials")?;
    let certificates = credentials.certificates.into_iter().map(new_certificate_from_wire);
    Ok(Put {
        at: time(put.at),
        operation_id: OperationId::new(put.operation_id),
        subject: put.subject.into(),
        attributes: attributes_from_wire(required(put.attributes, "attributes")?)?,
        credentials: PutCredentials {
            certificates: certificates.collect::<Result<_, _>>()?,
            passwords: credentials.passwords.into_iter().map(new_password_from_wire).collect(),
            is_all: credentials.is_all,
            kept_kind: match (credentials.keeps_certificates, credentials.keeps_passwords) {
                (false, false) => None,
                (true, false) => Some(PrunableKind::Certificates),
                (false, true) => Some(PrunableKind::Passwords),
                (true, true) => return Err(WireError::Malformed { field: "kept kind of credentials" }),
            },
        },
        entity: entity_from_wire(required(put.entity, "entity")?)?,
    })
}

fn attributes_to_wire(attributes: &PutAttributes) -> pb::PutAttributes {
    let text = |text: &Option<SmolStr>| text.as_ref().map(ToString::to_string);
    pb::PutAttributes {
        id: text(&attributes.id),
        fresh_id: attributes.fresh_id.to_string(),
        name: text(&attributes.name),
        description: text(&attributes.description),
        labels: attributes.labels.as_ref().map(|labels| pb::Pairs { pairs: labels_to_wire(labels) }),
        kept_labels: attributes.kept_labels.iter().map(ToString::to_string).collect(),
        created_at: attributes.created_at.map(|at| at.nanoseconds),
        refused_publish: attributes.refused_publish.map(refused_publish_to_wire),
        sessions: settings_patch_to_wire(&attributes.sessions),
        new_session_expiry_s: attributes.new_session_expiry_s,
        file: attributes.file.0,
    }
}

fn attributes_from_wire(attributes: pb::PutAttributes) -> Result<PutAttributes, WireError> {
    Ok(PutAttributes {
        id: attributes.id.map(Into::into),
        fresh_id: attributes.fresh_id.into(),
        name: attributes.name.map(Into::into),
        description: attributes.description.map(Into::into),
        labels: attributes.labels.map(|labels| labels_from_wire(labels.pairs)),
        kept_labels: attributes.kept_labels.into_iter().map(Into::into).collect(),
        created_at: attributes.created_at.map(time),
        refused_publish: attributes.refused_publish.map(refused_publish_from_wire).transpose()?,
        sessions: settings_patch_from_wire(attributes.sessions)?,
        new_session_expiry_s: attributes.new_session_expiry_s,
        file: FileId(attributes.file),
    })
}

fn entity_to_wire(entity: &PutEntity) -> Entity {
    match entity {
        PutEntity::Registry { folder_id, disabled, log_options, rules, authorities } => {
            Entity::Registry(pb::PutRegistry {
                folder_id: folder_id.to_string(),
                disabled: *disabled,
                log_options: log_options.as_ref().map(log_options_to_wire),
                rules: rules.as_ref().map(|rules| pb::put_registry::RuleList { rules: list_to_wire(rules) }),
                authorities: authorities.as_ref().map(|it| authorities_to_wire(&it.list, it.may_add)),
            })
        }
        PutEntity::Device { registry, device_type, topic_aliases, disabled } => {
            Entity::Device(pb::PutDevice {
                device_type: device_type.map(device_type_to_wire),
                disabled: *disabled,
                registry: Some(match registry {
                    RegistryReference::Id(id) => Registry::RegistryId(id.to_string()),
                    RegistryReference::Name(folder_id, name) => Registry::RegistryName(RegistryName {
                        folder_id: folder_id.to_string(),
                        name: name.to_string(),
                    }),
                }),
                topic_aliases: topic_aliases
                    .as_ref()
                    .map(|aliases| pb::Pairs { pairs: aliases_to_wire(aliases) }),
            })
        }
        PutEntity::Broker { folder_id, log_options, retained } => Entity::Broker(pb::PutBroker {
            folder_id: folder_id.to_string(),
            log_options: log_options.as_ref().map(log_options_to_wire),
            retained: *retained,
        }),
    }
}

fn entity_from_wire(entity: Entity) -> Result<PutEntity, WireError> {
    Ok(match entity {
        Entity::Registry(registry) => PutEntity::Registry {
            folder_id: FolderId::new(registry.folder_id),
            disabled: registry.disabled,
            log_options: registry.log_options.map(log_options_from_wire).transpose()?,
            rules: registry.rules.map(|list| rules_from_wire(list.rules)),
            authorities: match registry.authorities {
                Some(it) => Some(PutAuthorities { may_add: it.may_add, list: authorities_from_wire(it)? }),
                None => None,
            },
        },
        Entity::Device(device) => PutEntity::Device {
            registry: match required(device.registry, "registry")? {
                Registry::RegistryId(id) => RegistryReference::Id(RegistryId::new(id)),
                Registry::RegistryName(name) => {
                    RegistryReference::Name(FolderId::new(name.folder_id), name.name.into())
                }
            },
            topic_aliases: device.topic_aliases.map(|aliases| aliases_from_wire(aliases.pairs)),
            disabled: device.disabled,
            device_type: device.device_type.map(device_type_from_wire).transpose()?,
        },
        Entity::Broker(broker) => PutEntity::Broker {
            folder_id: FolderId::new(broker.folder_id),
            log_options: broker.log_options.map(log_options_from_wire).transpose()?,
            retained: broker.retained,
        },
    })
}

//! Encodes and decodes catalog resources and their fields.

use std::net::IpAddr;
use std::sync::Arc;

use crate::domain::catalog::FileId;
use bytes::Bytes;
use rookery_proto::rookery::storage::v1 as pb;
use smol_str::SmolStr;

use super::device_type::{device_type_from_wire, device_type_to_wire};
use super::external::{claims_from_wire, claims_to_wire};
use super::persistent::{settings_from_wire, settings_to_wire};
use super::{WireError, required};
use crate::domain::catalog::{
    Broker, Device, Export, IdempotencyKey, IdempotencyRecord, Owner, Registry, RegistryStatus,
    SpaceAttributes, StoredMessage, StoredPublisher, TopicAliases,
};
use crate::domain::credential::{Certificate, Fingerprint, Password};
use crate::domain::id::{
    BrokerId, DeviceId, ExportId, FolderId, OperationId, PasswordId, RegistryId, TokenId,
};
use crate::domain::labels::Labels;
use crate::domain::log_options::{LogDestination, LogLevel, LogOptions};
use crate::domain::monitoring::MonitoringRecord;
use crate::domain::principal::SpaceId;
use crate::domain::quota::CatalogLimits;
use crate::domain::refused_publish::RefusedPublish;
use crate::domain::timestamp::Timestamp;
use crate::domain::token::{ApiToken, FolderGrant, Person, Role, SsoOrigin, TokenProof};
use crate::mqtt::qos::QoS;

pub(super) fn time(nanoseconds: u64) -> Timestamp {
    Timestamp::from_nanoseconds(nanoseconds)
}

pub(super) fn digest(bytes: &Bytes, field: &'static str) -> Result<[u8; 32], WireError> {
    <[u8; 32]>::try_from(bytes.as_ref()).map_err(|_| WireError::Malformed { field })
}

pub(super) fn pair(key: &str, value: &str) -> pb::Pair {
    pb::Pair { key: key.to_owned(), value: value.to_owned() }
}

pub(super) fn labels_to_wire(labels: &Labels) -> Vec<pb::Pair> {
    labels.iter().map(|(key, value)| pair(key, value)).collect()
}

pub(super) fn pair_from_wire(pair: pb::Pair) -> (SmolStr, SmolStr) {
    (pair.key.into(), pair.value.into())
}

pub(super) fn labels_from_wire(pairs: Vec<pb::Pair>) -> Labels {
    Labels::from_checked(pairs.into_iter().map(pair_from_wire))
}

pub(super) fn aliases_to_wire(aliases: &TopicAliases) -> Vec<pb::Pair> {
    aliases.iter().map(|(alias, target)| pair(alias, target)).collect()
}

pub(super) fn aliases_from_wire(pairs: Vec<pb::Pair>) -> TopicAliases {
    pairs.into_iter().map(pair_from_wire).collect()
}

pub(super) fn owner_to_wire(owner: &Owner) -> pb::Owner {
    let id = owner.id().to_owned();
    pb::Owner {
        kind: Some(match owner {
            Owner::Registry(_) => pb::owner::Kind::RegistryId(id),
            Owner::Device(_) => pb::owner::Kind::DeviceId(id),
            Owner::Broker(_) => pb::owner::Kind::BrokerId(id),
        }),
    }
}

pub(super) fn owner_from_wire(owner: Option<pb::Owner>) -> Result<Owner, WireError> {
    Ok(match required(owner.and_then(|owner| owner.kind), "owner")? {
        pb::owner::Kind::RegistryId(id) => Owner::Registry(RegistryId::new(id)),
        pb::owner::Kind::DeviceId(id) => Owner::Device(DeviceId::new(id)),
        pb::owner::Kind::BrokerId(id) => Owner::Broker(BrokerId::new(id)),
    })
}

pub(super) fn space_to_wire(space: &SpaceId) -> pb::Space {
    let id = space.as_str().to_owned();
    pb::Space {
        kind: Some(match space {
            SpaceId::Registry(_) => pb::space::Kind::RegistryId(id),
            SpaceId::Broker(_) => pb::space::Kind::BrokerId(id),
        }),
    }
}

pub(super) fn space_from_wire(space: Option<pb::Space>) -> Result<SpaceId, WireError> {
    Ok(match required(space.and_then(|space| space.kind), "space")? {
        pb::space::Kind::RegistryId(id) => SpaceId::Registry(RegistryId::new(id)),
        pb::space::Kind::BrokerId(id) => SpaceId::Broker(BrokerId::new(id)),
    })
}

pub(super) fn log_options_to_wire(options: &LogOptions) -> pb::LogOptions {
    let destination = options.destination.as_ref().map(|destination| match destination {
        LogDestination::LogGroup(id) => pb::log_options::Destination::LogGroupId(id.to_string()),
        LogDestination::Folder(id) => pb::log_options::Destination::FolderId(id.to_string()),
    });
    pb::LogOptions { disabled: options.disabled, destination, min_level: options.min_level.number() }
}

pub(super) fn log_options_from_wire(options: pb::LogOptions) -> Result<LogOptions, WireError> {
    let destination = options.destination.map(|destination| match destination {
        pb::log_options::Destination::LogGroupId(id) => LogDestination::LogGroup(id.into()),
        pb::log_options::Destination::FolderId(id) => LogDestination::Folder(id.into()),
    });
    let value = options.min_level;
    let min_level = LogLevel::try_from(value)
        .map_err(|_| WireError::UnknownValue { field: "min_level", value: value.into() })?;
    Ok(LogOptions { disabled: options.disabled, destination, min_level })
}

pub(super) fn refused_publish_to_wire(refused_publish: RefusedPublish) -> i32 {
    match refused_publish {
        RefusedPublish::Disconnect => pb::RefusedPublish::Disconnect.into(),
        RefusedPublish::Drop => pb::RefusedPublish::Drop.into(),
    }
}

pub(super) fn refused_publish_from_wire(value: i32) -> Result<RefusedPublish, WireError> {
    match pb::RefusedPublish::try_from(value) {
        Ok(pb::RefusedPublish::Disconnect) => Ok(RefusedPublish::Disconnect),
        Ok(pb::RefusedPublish::Drop) => Ok(RefusedPublish::Drop),
        Err(_) => Err(WireError::UnknownValue { field: "refused_publish", value: value.into() }),
    }
}

pub(super) fn registry_to_wire(registry: &Registry) -> pb::Registry {
    pb::Registry {
        id: registry.id.to_string(),
        folder_id: registry.attributes.folder_id.to_string(),
        created_at: registry.attributes.created_at.nanoseconds,
        name: registry.attributes.name.to_string(),
        description: registry.attributes.description.to_string(),
        labels: labels_to_wire(&registry.attributes.labels),
        disabled: registry.status == RegistryStatus::Disabled,
        log_options: Some(log_options_to_wire(&registry.attributes.log_options)),
        refused_publish: refused_publish_to_wire(registry.attributes.refused_publish),
        sessions: settings_to_wire(&registry.attributes.sessions),
    }
}

pub(super) fn registry_from_wire(registry: pb::Registry) -> Result<Registry, WireError> {
    let status = if registry.disabled { RegistryStatus::Disabled } else { RegistryStatus::Active };
    Ok(Registry {
        id: RegistryId::new(registry.id),
        attributes: SpaceAttributes {
            folder_id: FolderId::new(registry.folder_id),
            created_at: time(registry.created_at),
            name: registry.name.into(),
            description: registry.description.into(),
            labels: labels_from_wire(registry.labels),
            log_options: log_options_from_wire(required(registry.log_options, "log_options")?)?,
            refused_publish: refused_publish_from_wire(registry.refused_publish)?,
            sessions: settings_from_wire(registry.sessions)?,
        },
        status,
    })
}

pub(super) fn device_to_wire(device: &Device) -> pb::Device {
    pb::Device {
        id: device.id.to_string(),
        registry_id: device.registry_id.to_string(),
        created_at: device.created_at.nanoseconds,
        name: device.name.to_string(),
        description: device.description.to_string(),
        labels: labels_to_wire(&device.labels),
        topic_aliases: aliases_to_wire(&device.topic_aliases),
        disabled: device.is_disabled,
        file: device.file.0,
        device_type: device_type_to_wire(device.device_type),
    }
}

pub(super) fn device_from_wire(device: pb::Device) -> Result<Device, WireError> {
    Ok(Device {
        id: DeviceId::new(device.id),
        registry_id: RegistryId::new(device.registry_id),
        created_at: time(device.created_at),
        name: device.name.into(),
        description: device.description.into(),
        labels: labels_from_wire(device.labels),
        topic_aliases: aliases_from_wire(device.topic_aliases),
        is_disabled: device.disabled,
        file: FileId(device.file),
        device_type: device_type_from_wire(device.device_type)?,
    })
}

pub(super) fn broker_to_wire(broker: &Broker) -> pb::Broker {
    pb::Broker {
        id: broker.id.to_string(),
        folder_id: broker.attributes.folder_id.to_string(),
        created_at: broker.attributes.created_at.nanoseconds,
        name: broker.attributes.name.to_string(),
        description: broker.attributes.description.to_string(),
        labels: labels_to_wire(&broker.attributes.labels),
        log_options: Some(log_options_to_wire(&broker.attributes.log_options)),
        refused_publish: refused_publish_to_wire(broker.attributes.refused_publish),
        sessions: settings_to_wire(&broker.attributes.sessions),
        retained: broker.retained,
    }
}

pub(super) fn broker_from_wire(broker: pb::Broker) -> Result<Broker, WireError> {
    Ok(Broker {
        id: BrokerId::new(broker.id),
        attributes: SpaceAttributes {
            folder_id: FolderId::new(broker.folder_id),
            created_at: time(broker.created_at),
            name: broker.name.into(),
            description: broker.description.into(),
            labels: labels_from_wire(broker.labels),
            log_options: log_options_from_wire(required(broker.log_options, "log_options")?)?,
            refused_publish: refused_publish_from_wire(broker.refused_publish)?,
            sessions: settings_from_wire(broker.sessions)?,
        },
        retained: broker.retained,
    })
}

pub(super) fn certificate_to_wire(certificate: &Certificate) -> pb::Certificate {
    pb::Certificate {
        digest: Bytes::copy_from_slice(&certificate.digest),
        fingerprint: certificate.fingerprint.to_string(),
        certificate_data: certificate.certificate_data.text().into_owned(),
        created_at: certificate.created_at.nanoseconds,
        last_used_at: certificate.last_used_at.map(|at| at.nanoseconds),
    }
}

pub(super) fn fingerprint_from_wire(digits: &str) -> Result<Fingerprint, WireError> {
    Fingerprint::from_digits(digits).ok_or(WireError::Malformed { field: "certificate fingerprint" })
}

pub(super) fn certificate_from_wire(certificate: &pb::Certificate) -> Result<Certificate, WireError> {
    let mut decoded = Certificate::new(
        digest(&certificate.digest, "certificate digest")?,
        fingerprint_from_wire(&certificate.fingerprint)?,
        &certificate.certificate_data,
        time(certificate.created_at),
    );
    decoded.last_used_at = certificate.last_used_at.map(time);
    Ok(decoded)
}

pub(super) fn password_to_wire(password: &Password) -> pb::Password {
    pb::Password {
        id: password.id.to_string(),
        hash: password.hash.to_string(),
        created_at: password.created_at.nanoseconds,
    }
}

pub(super) fn password_from_wire(password: pb::Password) -> Password {
    Password {
        id: PasswordId::new(password.id),
        hash: password.hash.into(),
        created_at: time(password.created_at),
    }
}

pub(super) fn export_to_wire(export: &Export) -> pb::Export {
    pb::Export {
        id: export.id.to_string(),
        name: export.name.to_string(),
        registry_id: export.registry_id.to_string(),
        mqtt_topic_filter: export.mqtt_topic_filter.to_string(),
        database: export.database.to_string(),
        stream: export.stream.to_string(),
        service_account_id: export.service_account_id.to_string(),
        created_at: export.created_at.nanoseconds,
    }
}

pub(super) fn export_from_wire(export: pb::Export) -> Export {
    Export {
        id: ExportId::new(export.id),
        name: export.name.into(),
        registry_id: RegistryId::new(export.registry_id),
        mqtt_topic_filter: export.mqtt_topic_filter.into(),
        database: export.database.into(),
        stream: export.stream.into(),
        service_account_id: export.service_account_id.into(),
        created_at: time(export.created_at),
    }
}

pub(super) fn role_to_wire(role: Role) -> pb::api_token::Role {
    match role {
        Role::Viewer => pb::api_token::Role::Viewer,
        Role::Reader => pb::api_token::Role::Reader,
        Role::Operator => pb::api_token::Role::Operator,
        Role::Support => pb::api_token::Role::Support,
        Role::AuditReader => pb::api_token::Role::AuditReader,
        Role::Editor => pb::api_token::Role::Editor,
        Role::Administrator => pb::api_token::Role::Administrator,
        Role::Auditor => pb::api_token::Role::Auditor,
        Role::DeviceWriter => pb::api_token::Role::DeviceWriter,
        Role::RegistryWriter => pb::api_token::Role::RegistryWriter,
    }
}

pub(super) fn role_from_wire(role: i32) -> Result<Role, WireError> {
    match pb::api_token::Role::try_from(role) {
        Ok(pb::api_token::Role::Viewer) => Ok(Role::Viewer),
        Ok(pb::api_token::Role::Reader) => Ok(Role::Reader),
        Ok(pb::api_token::Role::Operator) => Ok(Role::Operator),
        Ok(pb::api_token::Role::Support) => Ok(Role::Support),
        Ok(pb::api_token::Role::AuditReader) => Ok(Role::AuditReader),
        Ok(pb::api_token::Role::Editor) => Ok(Role::Editor),
        Ok(pb::api_token::Role::Administrator) => Ok(Role::Administrator),
        Ok(pb::api_token::Role::Auditor) => Ok(Role::Auditor),
        Ok(pb::api_token::Role::DeviceWriter) => Ok(Role::DeviceWriter),
        Ok(pb::api_token::Role::RegistryWriter) => Ok(Role::RegistryWriter),
        Ok(pb::api_token::Role::Unspecified) | Err(_) => {
            Err(WireError::UnknownValue { field: "role", value: role.into() })
        }
    }
}

pub(super) fn grant_to_wire(grant: &FolderGrant) -> pb::api_token::Grant {
    pb::api_token::Grant { folder_id: grant.folder_id.to_string(), role: role_to_wire(grant.role).into() }
}

pub(super) fn grant_from_wire(grant: pb::api_token::Grant) -> Result<FolderGrant, WireError> {
    Ok(FolderGrant { folder_id: FolderId::new(grant.folder_id), role: role_from_wire(grant.role)? })
}

/// Releases without folder grants fail safe: they reject a token without a global role, and otherwise ignore grants.
pub(super) fn token_to_wire(token: &ApiToken) -> pb::ApiToken {
    let grants = token.grants.iter().map(grant_to_wire);
    pb::ApiToken {
        id: token.id.to_string(),
        name: token.name.to_string(),
        role: token.role.map_or(pb::api_token::Role::Unspecified, role_to_wire).into(),
        hash: token.hash().map(|hash| Bytes::copy_from_slice(hash)).unwrap_or_default(),
        created_at: token.created_at.nanoseconds,
        created_by: token.created_by.to_string(),
        public_key: token.public_key().cloned().unwrap_or_default(),
        service_account_id: token.service_account_id().to_owned(),
        grants: grants.collect(),
        expires_at: token.expires_at.map(|at| at.nanoseconds),
        last_used_at: token.last_used_at.map(|at| at.nanoseconds),
        sso: token.sso.as_ref().map(|sso| pb::api_token::SsoOrigin {
            issuer: sso.person.issuer.to_string(),
            subject: sso.person.subject.to_string(),
            email: sso.person.email.to_string(),
            name: sso.person.name.to_string(),
            is_login: sso.is_login,
            additional_roles: sso.additional_roles.iter().map(|role| role_to_wire(*role).into()).collect(),
        }),
    }
}

pub(super) fn token_from_wire(token: pb::ApiToken) -> Result<ApiToken, WireError> {
    let role = match token.role {
        0 if !token.grants.is_empty() => None,
        role => Some(role_from_wire(role)?),
    };
    let proof = match token.public_key.is_empty() {
        true => TokenProof::Secret(digest(&token.hash, "token hash")?),
        false => TokenProof::Key {
            public_key: token.public_key,
            service_account_id: token.service_account_id.into(),
        },
    };
    Ok(ApiToken {
        id: TokenId::new(token.id),
        name: token.name.into(),
        role,
        grants: token.grants.into_iter().map(grant_from_wire).collect::<Result<_, WireError>>()?,
        proof,
        created_at: time(token.created_at),
        created_by: token.created_by.into(),
        expires_at: token.expires_at.map(time),
        last_used_at: token.last_used_at.map(time),
        sso: token.sso.map(sso_from_wire).transpose()?.map(Arc::new),
    })
}

fn sso_from_wire(sso: pb::api_token::SsoOrigin) -> Result<SsoOrigin, WireError> {
    Ok(SsoOrigin {
        person: Person {
            issuer: sso.issuer.into(),
            subject: sso.subject.into(),
            email: sso.email.into(),
            name: sso.name.into(),
        },
        is_login: sso.is_login,
        additional_roles: sso.additional_roles.into_iter().map(role_from_wire).collect::<Result<_, _>>()?,
    })
}

pub(super) fn qos_from_wire(qos: u32) -> Result<QoS, WireError> {
    match qos {
        0 => Ok(QoS::AtMostOnce),
        1 => Ok(QoS::AtLeastOnce),
        2 => Ok(QoS::ExactlyOnce),
        _ => Err(WireError::UnknownValue { field: "qos", value: qos.into() }),
    }
}

pub(super) fn message_to_wire(message: &StoredMessage) -> pb::StoredMessage {
    pb::StoredMessage {
        topic: message.topic.to_string(),
        payload: message.payload.clone(),
        qos: message.qos.bits().into(),
        index: message.index,
        at: message.at.nanoseconds,
        publisher: publisher_to_wire(message.publishing_device()),
        claims: message.claims().map(|claims| claims_to_wire(claims)),
        properties: Bytes::copy_from_slice(&message.properties),
    }
}

pub(super) fn message_from_wire(message: pb::StoredMessage) -> Result<StoredMessage, WireError> {
    if message.payload.is_empty() {
        return Err(WireError::Malformed { field: "payload" });
    }
    Ok(StoredMessage {
        offset: 0,
        topic: message.topic.into(),
        payload: own(&message.payload),
        properties: message.properties[..].into(),
        qos: qos_from_wire(message.qos)?,
        index: message.index,
        at: time(message.at),
        publisher: publisher_from_wire(message.publisher).map(|device| {
            Arc::new(StoredPublisher { device, claims: message.claims.map(claims_from_wire).map(Arc::new) })
        }),
    })
}

/// Encodes `None` as an empty string, so that data from format 1 keeps its encoding.
pub(super) fn publisher_to_wire(publisher: Option<&DeviceId>) -> String {
    publisher.map(ToString::to_string).unwrap_or_default()
}

pub(super) fn publisher_from_wire(publisher: String) -> Option<DeviceId> {
    (!publisher.is_empty()).then(|| DeviceId::new(publisher))
}

/// Copies decoded bytes, which would otherwise keep their whole log entry in memory.
pub(super) fn own(bytes: &Bytes) -> Bytes {
    Bytes::copy_from_slice(bytes)
}

pub(super) fn monitoring_to_wire(monitoring: &MonitoringRecord) -> pb::Monitoring {
    let nanoseconds = |time: Option<Timestamp>| time.map(|time| time.nanoseconds);
    pb::Monitoring {
        last_auth_ip: monitoring.last_auth_ip.map(|address| address.to_string()),
        last_auth_time: nanoseconds(monitoring.last_auth_time),
        last_pub_activity_time: nanoseconds(monitoring.last_pub_activity_time),
        last_sub_activity_time: nanoseconds(monitoring.last_sub_activity_time),
        last_online_time: nanoseconds(monitoring.last_online_time),
        last_disconnect_time: nanoseconds(monitoring.last_disconnect_time),
    }
}

pub(super) fn monitoring_from_wire(
    monitoring: Option<pb::Monitoring>,
) -> Result<MonitoringRecord, WireError> {
    let monitoring = required(monitoring, "monitoring")?;
    let last_auth_ip = match monitoring.last_auth_ip {
        Some(address) => {
            let address = address.parse::<IpAddr>();
            Some(address.map_err(|_| WireError::Malformed { field: "last_auth_ip" })?)
        }
        None => None,
    };
    Ok(MonitoringRecord {
        last_auth_ip,
        last_auth_time: monitoring.last_auth_time.map(time),
        last_pub_activity_time: monitoring.last_pub_activity_time.map(time),
        last_sub_activity_time: monitoring.last_sub_activity_time.map(time),
        last_online_time: monitoring.last_online_time.map(time),
        last_disconnect_time: monitoring.last_disconnect_time.map(time),
    })
}

pub(super) fn key_to_wire(key: &IdempotencyKey) -> pb::IdempotencyKey {
    pb::IdempotencyKey { method: key.method.to_string(), key: key.key.to_string() }
}

pub(super) fn key_from_wire(key: pb::IdempotencyKey) -> IdempotencyKey {
    IdempotencyKey { method: key.method.into(), key: key.key.into() }
}

pub(super) fn idempotency_to_wire(record: &IdempotencyRecord) -> pb::IdempotencyRecord {
    pb::IdempotencyRecord {
        subject: record.subject.to_string(),
        key: Some(key_to_wire(&record.key)),
        operation_id: record.operation_id.to_string(),
        at: record.at.nanoseconds,
    }
}

pub(super) fn idempotency_from_wire(record: pb::IdempotencyRecord) -> Result<IdempotencyRecord, WireError> {
    Ok(IdempotencyRecord {
        subject: SmolStr::new(record.subject),
        key: key_from_wire(required(record.key, "idempotency key")?),
        operation_id: OperationId::new(record.operation_id),
        at: time(record.at),
    })
}

pub(super) fn limits_to_wire(limits: &CatalogLimits) -> pb::Limits {
    // Older releases know only some of the limits.
    let (usual, unless) = (CatalogLimits::default(), |max: u64, usual: u64| (max != usual).then_some(max));
    pb::Limits {
        registries_max: limits.registries_max,
        devices_max: limits.devices_max,
        brokers_max: limits.brokers_max,
        certificates_per_entity_max: limits.certificates_per_entity_max,
        passwords_per_entity_max: limits.passwords_per_entity_max,
        permanent_topics_per_entity_max: limits.permanent_topics_per_entity_max,
        permanent_bytes_max: limits.permanent_bytes_max,
        tokens_max: limits.tokens_max,
        operations_per_resource_max: limits.operations_per_resource_max,
        operations_max: limits.operations_max,
        operation_retention_s: limits.operation_retention_s,
        idempotency_keys_max: limits.idempotency_keys_max,
        idempotency_retention_s: limits.idempotency_retention_s,
        clients_per_broker_max: limits.clients_per_broker_max,
        retained_topics_per_device_max: limits.retained_topics_per_device_max,
        sessions_per_device_max: unless(limits.sessions_per_device_max, usual.sessions_per_device_max),
        sessions_per_login_max: unless(limits.sessions_per_login_max, usual.sessions_per_login_max),
        outputs_per_space_max: limits.outputs_per_space_max,
        outputs_max: unless(limits.outputs_max, usual.outputs_max),
        output_queue_bytes_max: unless(limits.output_queue_bytes_max, usual.output_queue_bytes_max),
        commands_per_device_max: unless(limits.commands_per_device_max, usual.commands_per_device_max),
        command_bytes_max: unless(limits.command_bytes_max, usual.command_bytes_max),
        rollout_records_max: unless(limits.rollout_records_max, usual.rollout_records_max),
    }
}

pub(super) fn limits_from_wire(limits: pb::Limits) -> CatalogLimits {
    let usual = CatalogLimits::default();
    CatalogLimits {
        retained_topics_per_device_max: limits.retained_topics_per_device_max,
        sessions_per_device_max: limits.sessions_per_device_max.unwrap_or(usual.sessions_per_device_max),
        sessions_per_login_max: limits.sessions_per_login_max.unwrap_or(usual.sessions_per_login_max),
        outputs_per_space_max: limits.outputs_per_space_max,
        outputs_max: limits.outputs_max.unwrap_or(usual.outputs_max),
        output_queue_bytes_max: limits.output_queue_bytes_max.unwrap_or(usual.output_queue_bytes_max),
        commands_per_device_max: limits.commands_per_device_max.unwrap_or(usual.commands_per_device_max),
        command_bytes_max: limits.command_bytes_max.unwrap_or(usual.command_bytes_max),
        rollout_records_max: limits.rollout_records_max.unwrap_or(usual.rollout_records_max),
        registries_max: limits.registries_max,
        devices_max: limits.devices_max,
        brokers_max: limits.brokers_max,
        clients_per_broker_max: limits.clients_per_broker_max,
        certificates_per_entity_max: limits.certificates_per_entity_max,
        passwords_per_entity_max: limits.passwords_per_entity_max,
        permanent_topics_per_entity_max: limits.permanent_topics_per_entity_max,
        permanent_bytes_max: limits.permanent_bytes_max,
        tokens_max: limits.tokens_max,
        operations_per_resource_max: limits.operations_per_resource_max,
        operations_max: limits.operations_max,
        operation_retention_s: limits.operation_retention_s,
        idempotency_keys_max: limits.idempotency_keys_max,
        idempotency_retention_s: limits.idempotency_retention_s,
    }
}

//! Sample data: a history that uses every command and creates every kind of record.

use bytes::Bytes;

use crate::domain::catalog::{
    AttributesPatch, Catalog, CertificateLocation, Change, ChangeSubscriptions, CleanCertificates,
    CloseSession, Command, CreateBroker, CreateDevice, CreateRegistry, EntriesPatch, IdempotencyKey,
    LastSeen, Mutation, NewCertificate, NewCredentials, NewExport, NewPassword, NewToken, OpenSession, Owner,
    Put, PutAttributes, PutCredentials, PutEntity, RegistryReference, SetPermanent, SetRules,
    SpaceSettingsPatch, TokenCondition, UpdateBroker, UpdateDevice, UpdateRegistry,
};
use crate::domain::credential::{CredentialReference, Fingerprint};
use crate::domain::device_type::DeviceType;
use crate::domain::id::{
    BrokerId, DeviceId, ExportId, FolderId, OperationId, PasswordId, RegistryId, TokenId,
};
use crate::domain::labels::Labels;
use crate::domain::log_options::{LogDestination, LogLevel, LogOptions, LogOptionsEdit};
use crate::domain::monitoring::{Access, MonitoringRecord};
use crate::domain::principal::{Principal, SpaceId};
use crate::domain::quota::CatalogLimits;
use crate::domain::refused_publish::RefusedPublish;
use crate::domain::rule::Rule;
use crate::domain::session::SessionId;
use crate::domain::subscription::SubscriptionOptions;
use crate::domain::timestamp::Timestamp;
use crate::domain::token::{ApiToken, Role, TokenProof};
use crate::mqtt::qos::QoS;
use crate::mqtt::version::Version;
use crate::store::wire::{self, WireError};

fn at(seconds: u64) -> Timestamp {
    Timestamp::from_nanoseconds(1_774_346_121_757_092_800 + seconds * 1_000_000_000)
}

fn registry(id: &str) -> Owner {
    Owner::Registry(RegistryId::new(id))
}

fn certificate(number: u8) -> NewCertificate {
    NewCertificate {
        digest: [number; 32],
        fingerprint: Fingerprint::from_sha1(&[number; 20]),
        certificate_data: format!("-----BEGIN CERTIFICATE-----\r\nж{number}\n").into(),
    }
}

fn password(id: &str) -> NewPassword {
    NewPassword { id: PasswordId::new(id), hash: "$argon2id$v=19$m=8$c2FsdA$aGFzaA".into() }
}

pub(super) fn labels() -> Labels {
    Labels::parse([("key", "value"), ("empty", "")]).expect("valid")
}

fn log_options() -> LogOptions {
    let destination = Some(LogDestination::LogGroup("ckg1".into()));
    LogOptions { disabled: true, destination, min_level: LogLevel::Warn }
}

fn credentials(number: u8) -> NewCredentials {
    NewCredentials { certificates: vec![certificate(number)], password: Some(password("first")) }
}

fn rule() -> Rule {
    Rule {
        devices: [("label.key".into(), "value".into()), ("name".into(), "n".into())].into(),
        publish: vec!["dt/{name}/#".into(), "ж".into()],
        subscribe: vec!["cmd/{id}/+".into()],
        note: "why".into(),
    }
}

fn patch() -> AttributesPatch {
    AttributesPatch {
        name: Some("renamed".into()),
        description: Some("described".into()),
        labels: Some(labels()),
        entries: EntriesPatch::default(),
        ..AttributesPatch::default()
    }
}

/// Changes of single entries, which a log has from format 2 on.
pub(super) fn entry_changes() -> [Command; 2] {
    let edits = || [("set".into(), Some("value".into())), ("removed".into(), None)].into();
    let log_options =
        LogOptionsEdit { values: log_options(), destination: true, ..LogOptionsEdit::default() };
    let attributes = |entries| AttributesPatch { entries, ..AttributesPatch::default() };
    let changes = [
        Change::UpdateDevice(UpdateDevice {
            id: DeviceId::new("d1"),
            attributes: attributes(EntriesPatch { topic_aliases: edits(), ..EntriesPatch::default() }),
            topic_aliases: None,
            disabled: None,
        }),
        Change::UpdateBroker(UpdateBroker {
            id: BrokerId::new("b1"),
            attributes: attributes(EntriesPatch {
                labels: edits(),
                log_options: Some(log_options),
                ..EntriesPatch::default()
            }),
            log_options: None,
            retained: None,
        }),
    ];
    changes.map(|change| {
        Command::Mutate(Mutation {
            at: at(1),
            operation_id: OperationId::new("o1"),
            subject: "t1".into(),
            idempotency_key: None,
            change,
        })
    })
}

pub(super) fn create_registry(id: &str) -> Change {
    Change::CreateRegistry(CreateRegistry {
        id: RegistryId::new(id),
        folder_id: FolderId::new("b1gfolder"),
        name: "".into(),
        description: "".into(),
        labels: Labels::default(),
        log_options: None,
        credentials: NewCredentials::default(),
        session_expiry_s: 0,
        settings: SpaceSettingsPatch::default(),
    })
}

fn create_device(id: &str, registry: &str, certificate: u8) -> Change {
    let aliases = [("alias/", "$devices/{id}/"), ("state", "$devices/{id}/state/x")];
    Change::CreateDevice(CreateDevice {
        device_type: DeviceType::Device,
        id: DeviceId::new(id),
        registry_id: RegistryId::new(registry),
        name: "device".into(),
        description: "a device".into(),
        labels: labels(),
        topic_aliases: aliases.into_iter().map(|(alias, target)| (alias.into(), target.into())).collect(),
        credentials: credentials(certificate),
    })
}

fn creations() -> Vec<Change> {
    vec![
        create_registry("r0"),
        Change::CreateRegistry(CreateRegistry {
            id: RegistryId::new("r1"),
            folder_id: FolderId::new("b1gfolder"),
            name: "registry".into(),
            description: "a registry".into(),
            labels: labels(),
            log_options: Some(log_options()),
            credentials: credentials(2),
            session_expiry_s: 0,
            settings: SpaceSettingsPatch::default(),
        }),
        create_device("d1", "r1", 1),
        Change::CreateBroker(CreateBroker {
            id: BrokerId::new("b1"),
            folder_id: FolderId::new("b1gfolder"),
            name: "broker".into(),
            description: "a broker".into(),
            labels: labels(),
            log_options: Some(log_options()),
            credentials: credentials(3),
            session_expiry_s: 0,
            retained: true,
        }),
        Change::SetRules(SetRules { registry_id: RegistryId::new("r1"), rules: vec![rule()], revision: 0 }),
        Change::AddExport(NewExport {
            id: ExportId::new("x1"),
            name: "export".into(),
            registry_id: RegistryId::new("r1"),
            mqtt_topic_filter: "$devices/+/events".into(),
            database: "/db".into(),
            stream: "stream".into(),
            service_account_id: "aje1".into(),
        }),
    ]
}

fn updates() -> Vec<Change> {
    vec![
        Change::UpdateRegistry(UpdateRegistry {
            id: RegistryId::new("r1"),
            attributes: patch(),
            log_options: Some(None),
        }),
        Change::UpdateDevice(UpdateDevice {
            id: DeviceId::new("d1"),
            attributes: AttributesPatch::default(),
            topic_aliases: Some([("new".into(), "$devices/{id}".into())].into_iter().collect()),
            disabled: None,
        }),
        Change::UpdateDevice(UpdateDevice {
            id: DeviceId::new("d1"),
            attributes: patch(),
            topic_aliases: None,
            disabled: None,
        }),
        Change::UpdateBroker(UpdateBroker {
            id: BrokerId::new("b1"),
            attributes: patch(),
            log_options: Some(Some(log_options())),
            retained: Some(true),
        }),
        Change::AddCertificate { owner: registry("r1"), certificate: certificate(4) },
        Change::AddCertificate { owner: Owner::Device(DeviceId::new("d1")), certificate: certificate(5) },
        Change::AddPassword { owner: registry("r1"), password: password("second") },
        Change::AddPassword { owner: Owner::Broker(BrokerId::new("b1")), password: password("third") },
        Change::DeleteCertificate { owner: registry("r1"), fingerprint: Fingerprint::from_sha1(&[2; 20]) },
        Change::DeletePassword { owner: registry("r1"), id: PasswordId::new("first") },
        Change::DisableRegistry { id: RegistryId::new("r1") },
        Change::EnableRegistry { id: RegistryId::new("r1") },
        Change::DisableRegistry { id: RegistryId::new("r0") },
    ]
}

fn deletions() -> Vec<Change> {
    let registry_id = RegistryId::new("r1");
    vec![
        create_registry("r2"),
        create_device("d2", "r2", 6),
        Change::DeleteDevice { id: DeviceId::new("d2") },
        Change::DeleteRegistry { id: RegistryId::new("r2") },
        Change::DeleteExport { registry_id, id: ExportId::new("x1") },
        Change::DeleteBroker { id: BrokerId::new("b1") },
    ]
}

/// The token with this number.
pub(super) fn token(number: u8, role: Role, condition: TokenCondition) -> NewToken {
    let token = ApiToken {
        id: TokenId::new(format!("t{number}")),
        name: "token".into(),
        role: Some(role),
        grants: Vec::new(),
        proof: TokenProof::Secret([number; 32]),
        created_at: at(number.into()),
        created_by: "t1".into(),
        expires_at: None,
        last_used_at: None,
        sso: None,
    };
    NewToken { token, condition }
}

/// A publish to a permanent topic of registry `r1`.
pub(super) fn permanent(topic: &str, payload: &'static [u8]) -> SetPermanent {
    SetPermanent {
        space: SpaceId::Registry(RegistryId::new("r1")),
        topic: topic.into(),
        payload: Bytes::from_static(payload),
        properties: Bytes::new(),
        qos: QoS::AtLeastOnce,
        at: at(77),
        origin: Some(SessionId { node: 3, shard: u16::MAX, index: u32::MAX, generation: 1 }),
        publisher: None,
        tag: None,
    }
}

fn others() -> Vec<Command> {
    let mut monitoring = MonitoringRecord::default();
    let address = "192.0.2.45".parse().expect("an address");
    monitoring.note(Access::Connect(address), at(1));
    monitoring.note(Access::Disconnect, at(2));
    let seen = LastSeen { device_id: DeviceId::new("d1"), monitoring };
    let limits = limits();
    vec![
        Command::CreateToken(token(1, Role::Administrator, TokenCondition::NoAdministrator)),
        Command::CreateToken(token(2, Role::Editor, TokenCondition::Always)),
        Command::CreateToken(token(3, Role::Viewer, TokenCondition::NewSecret)),
        Command::RevokeToken { id: TokenId::new("t2") },
        Command::SetPermanent(permanent("$devices/d1/state", b"on")),
        Command::SetPermanent(permanent("$registries/r1/config/x", b"\0\xff")),
        Command::SetPermanent(permanent("$devices/d1/config", b"")),
        Command::SetPermanent(SetPermanent {
            publisher: Some(DeviceId::new("d1")),
            // Message Expiry Interval and Content Type of MQTT 5.
            properties: Bytes::from_static(b"\x02\0\x01\0\0\x03\0\x01x"),
            qos: QoS::ExactlyOnce,
            ..permanent("plant/pump", b"retained")
        }),
        Command::LastSeen(vec![seen]),
        Command::SetLimits(limits),
        Command::CleanCertificates(CleanCertificates {
            texts: vec![
                (CertificateLocation::Credential { digest: [1; 32], created_at: at(2) }, "clean".into()),
                (CertificateLocation::Operation(OperationId::new("o09")), "clean, too".into()),
            ],
            is_last: true,
        }),
    ]
}

/// Every kind of command. The history deletes its broker and export again, unlike [`state`].
pub(super) fn history() -> Vec<Command> {
    let changes = [creations(), updates(), deletions()].concat();
    let mutations = changes.into_iter().zip(0..).map(|(change, number)| {
        let key = || IdempotencyKey { method: "method".into(), key: format!("key{number}").into() };
        Command::Mutate(Mutation {
            at: at(number),
            operation_id: OperationId::new(format!("o{number:02}")),
            subject: "t1".into(),
            idempotency_key: (number % 3 == 0).then(key),
            change,
        })
    });
    mutations.chain(others()).collect()
}

/// A catalog with every kind of record.
pub(super) fn state() -> Catalog {
    let mut catalog = Catalog::new();
    let kept = history().into_iter().filter(|command| {
        let Command::Mutate(mutation) = command else { return true };
        !matches!(mutation.change, Change::DeleteExport { .. } | Change::DeleteBroker { .. })
    });
    for (command, index) in kept.zip(10..) {
        catalog.apply(index, command, &mut Vec::new()).expect("the history is allowed");
    }
    catalog.node_changed(100, NODE, Some(100), &mut Vec::new());
    for (command, index) in sessions(100).into_iter().zip(101..) {
        catalog.apply(index, command, &mut Vec::new()).expect("the sessions are allowed");
    }
    catalog
}

/// The node of a store that runs alone.
pub(super) const NODE: u32 = 1;

/// A session of registry `r1`, authenticated with its only password.
pub(super) fn open_session(index: u32, epoch: u64) -> OpenSession {
    OpenSession {
        id: SessionId { node: NODE, shard: 3, index, generation: 7 },
        epoch,
        principal: Principal::Registry(RegistryId::new("r1")),
        client_id: format!("client {index}").into(),
        credential: CredentialReference::Password(PasswordId::new("second")),
        peer: Some([192, 0, 2, 45].into()),
        at: at(80),
        version: Version::default(),
        request: None,
        will: None,
        notes_use: false,
    }
}

/// Two subscriptions of a session.
pub(super) fn subscribe(index: u32, epoch: u64) -> ChangeSubscriptions {
    let filters = [("$devices/d1/events/#", QoS::AtLeastOnce), ("$devices/+/state", QoS::AtMostOnce)];
    ChangeSubscriptions {
        id: open_session(index, epoch).id,
        epoch,
        added: filters.map(|(filter, qos)| (filter.into(), qos.into())).to_vec(),
        wants_stored: Vec::new(),
        removed: Vec::new(),
        subscriptions_max: 1_000,
    }
}

/// Every session command, with every kind of field. Applied after [`history`], as in [`state`], two sessions remain.
pub(super) fn sessions(epoch: u64) -> Vec<Command> {
    let device = OpenSession {
        principal: Principal::Device { device: DeviceId::new("d1"), registry: RegistryId::new("r1") },
        credential: CredentialReference::Certificate([1; 32]),
        client_id: "".into(),
        version: Version::V5,
        peer: Some("2001:db8::1".parse().expect("an address")),
        ..open_session(2, epoch)
    };
    let change = ChangeSubscriptions { removed: vec!["$devices/+/state".into()], ..subscribe(1, epoch) };
    let options = SubscriptionOptions {
        qos: QoS::ExactlyOnce,
        no_local: true,
        retain_as_published: true,
        identifier: Some(268_435_455),
    };
    let with_options =
        ChangeSubscriptions { id: device.id, added: vec![("#".into(), options)], ..subscribe(2, epoch) };
    let closed = OpenSession { peer: None, ..open_session(3, epoch) };
    let close = CloseSession {
        id: closed.id,
        epoch,
        at: at(81),
        publishes_will: false,
        expiry_s: None,
        reason: None,
    };
    vec![
        Command::OpenSession(open_session(1, epoch)),
        Command::ChangeSubscriptions(subscribe(1, epoch)),
        Command::ChangeSubscriptions(change),
        Command::OpenSession(device),
        Command::ChangeSubscriptions(with_options),
        Command::OpenSession(closed),
        Command::CloseSession(close),
    ]
}

/// Limits of which some are not the default.
pub fn limits() -> CatalogLimits {
    CatalogLimits {
        devices_max: Some(1_000),
        clients_per_broker_max: Some(9),
        tokens_max: 7,
        ..CatalogLimits::default()
    }
}

/// The bytes of a command in the first format.
pub fn encode_command(command: &Command) -> Bytes {
    wire::encode_command(command, 1)
}

/// Reads a command as a release that knows the first format only.
pub fn decode_command(bytes: Bytes) -> Result<Command, WireError> {
    decode_up_to(bytes, 1)
}

/// Reads a command as a release that knows the formats up to `newest`.
pub fn decode_up_to(bytes: Bytes, newest: u32) -> Result<Command, WireError> {
    wire::decode_command(bytes, newest).map(|(command, _)| command)
}

/// Fleet file commands, which need format 2.
pub(super) fn puts() -> [Command; 4] {
    let attributes = PutAttributes {
        id: Some("AA:BB".into()),
        fresh_id: "are1".into(),
        name: Some("name".into()),
        description: Some("".into()),
        labels: Some(labels()),
        created_at: Some(at(0)),
        refused_publish: Some(RefusedPublish::Drop),
        new_session_expiry_s: 60,
        ..PutAttributes::default()
    };
    let aliases = [("a".into(), "$devices/{id}/".into())].into();
    let by_name = RegistryReference::Name(FolderId::new("f"), "plant".into());
    let by_id = RegistryReference::Id(RegistryId::new("r1"));
    let entities = [
        PutEntity::Registry {
            folder_id: FolderId::new("f"),
            disabled: Some(false),
            log_options: Some(log_options()),
            rules: Some(vec![Rule { publish: vec!["dt/{name}/#".into()], ..Rule::default() }]),
            authorities: None,
        },
        PutEntity::Device {
            device_type: None,
            registry: by_name,
            topic_aliases: Some(aliases),
            disabled: None,
        },
        PutEntity::Device { device_type: None, registry: by_id, topic_aliases: None, disabled: None },
        PutEntity::Broker { folder_id: FolderId::new("f"), log_options: None, retained: Some(false) },
    ];
    entities.map(|entity| {
        let credentials = PutCredentials {
            certificates: vec![certificate(1), certificate(2)],
            passwords: vec![password("p")],
            is_all: matches!(entity, PutEntity::Device { .. }),
            kept_kind: None,
        };
        let attributes = match entity {
            PutEntity::Broker { .. } => PutAttributes::default(),
            _ => attributes.clone(),
        };
        let (operation_id, subject) = (OperationId::new("o1"), "t1".into());
        Command::Put(Put { at: at(1), operation_id, subject, attributes, credentials, entity })
    })
}

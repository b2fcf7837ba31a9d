//! Test fixtures: a small fleet in two folders, and tokens for it.

use std::sync::Arc;

use rookery_engine::domain::catalog::{
    Broker, Catalog, Device, Operation, OperationMetadata, OperationResponse, Owner, Record, Registry,
    RegistryStatus, SpaceAttributes,
};
use rookery_engine::domain::credential::{CredentialReference, Password};
use rookery_engine::domain::device_type::DeviceType;
use rookery_engine::domain::id::{
    BrokerId, DeviceId, FolderId, OperationId, PasswordId, RegistryId, TokenId,
};
use rookery_engine::domain::principal::Principal;
use rookery_engine::domain::session::{Session, SessionId};
use rookery_engine::domain::subscription::Subscriptions;
use rookery_engine::domain::timestamp::Timestamp;
use rookery_engine::domain::token::{ApiToken, FolderGrant, Role, TokenProof};
use rookery_engine::mqtt::version::Version;

/// The session of the registry with this number.
pub fn session_id(number: u8) -> SessionId {
    SessionId { node: 1, shard: 0, index: number.into(), generation: 1 }
}

/// The folder `own` has registry `r1`, its device `d1` and broker `b1`; the folder `other` has `r2`, `d2` and `b2`. The
/// registries have a session each, and were created by the operations `o1` and `o2`.
pub fn fleet() -> Catalog {
    let records = [("own", 1), ("other", 2)].into_iter().flat_map(|(folder, number)| {
        let (folder_id, registry_id) = (FolderId::new(folder), RegistryId::new(format!("r{number}")));
        let attributes = SpaceAttributes::new(folder_id, Timestamp::default());
        let registry = Registry {
            id: registry_id.clone(),
            attributes: attributes.clone(),
            status: RegistryStatus::Active,
        };
        let device = Device {
            id: DeviceId::new(format!("d{number}")),
            registry_id,
            created_at: Timestamp::default(),
            name: "".into(),
            description: "".into(),
            labels: Default::default(),
            topic_aliases: Default::default(),
            is_disabled: false,
            file: rookery_engine::domain::catalog::FileId::NONE,
            device_type: DeviceType::Device,
        };
        let broker = Broker { id: BrokerId::new(format!("b{number}")), attributes, retained: true };
        let operation = Operation {
            id: OperationId::new(format!("o{number}")),
            created_at: Timestamp::default(),
            created_by: "somebody".into(),
            metadata: OperationMetadata::CreateRegistry { id: registry.id.clone() },
            response: OperationResponse::Empty,
        };
        let session = Session {
            device_type: DeviceType::Device,
            id: session_id(number),
            epoch: 1,
            principal: Principal::Registry(registry.id.clone()),
            client_id: "".into(),
            credential: CredentialReference::Password(PasswordId::new("p")),
            peer: None,
            opened_at: Timestamp::default(),
            version: Version::default(),
            subscriptions: Subscriptions::default(),
        };
        let owner = Owner::Registry(registry.id.clone());
        let password =
            Password { id: PasswordId::new("p"), hash: "".into(), created_at: Timestamp::default() };
        [
            Record::Registry(Arc::new(registry)),
            Record::Password { owner, password },
            Record::Device(Arc::new(device)),
            Record::Broker(Arc::new(broker)),
            Record::Operation(Arc::new(operation)),
            Record::Session(Arc::new(session)),
        ]
    });
    let epoch = Record::Epoch { node: 1, epoch: 1 };
    Catalog::from_records(1, std::iter::once(epoch).chain(records)).expect("a good fleet")
}

/// A token with these roles.
pub fn token(role: Option<Role>, grants: &[(&str, Role)]) -> ApiToken {
    let grant = |(folder, role): &(&str, Role)| FolderGrant { folder_id: FolderId::new(folder), role: *role };
    ApiToken {
        id: TokenId::new("t"),
        name: "".into(),
        role,
        grants: grants.iter().map(grant).collect(),
        proof: TokenProof::Secret([0; 32]),
        created_at: Timestamp::default(),
        created_by: "".into(),
        expires_at: None,
        last_used_at: None,
        sso: None,
    }
}

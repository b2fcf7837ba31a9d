//! A fleet of any size, for tests that compare the work at two sizes with [`super::visits`].

use bytes::Bytes;

use super::address::CanonicalTopic;
use super::catalog::{
    AttributesPatch, Catalog, Change, ChangeSubscriptions, CloseSession, Command, CreateDevice,
    CreateRegistry, MailboxChange, Mutation, NewCredentials, NewPassword, OpenSession, SessionRequest,
    SetPermanent, SpaceSettingsPatch, TopicAliases, UpdateRegistry,
};
use super::credential::CredentialReference;
use super::device_command::{CommandId, MailboxCommand};
use super::id::{DeviceId, FolderId, OperationId, PasswordId, RegistryId};
use super::index::{Matches, NameGroup};
use super::labels::Labels;
use super::principal::SpaceId;
use super::queue::QueueId;
use super::session::SessionId;
use super::timestamp::Timestamp;
use crate::domain::device_type::DeviceType;
use crate::mqtt::qos::QoS;
use crate::mqtt::version::Version;

pub(crate) const NODE: u32 = 1;
pub(crate) const PARTITIONS: u16 = 2;
pub(crate) const EXPIRY_S: u32 = 1_000;
/// The topic that every device subscribes to.
pub(crate) const BROADCAST: &str = "$registries/r/config";
const EPOCH: u64 = 1;

/// The registry `r`, whose devices have offline persistent sessions that subscribe to [`BROADCAST`].
#[derive(Clone)]
pub(crate) struct SleepingFleet {
    pub(crate) catalog: Catalog,
    /// The persistent session of each device.
    pub(crate) sessions: Vec<SessionId>,
}

pub(crate) fn space() -> SpaceId {
    SpaceId::Registry(RegistryId::new("r"))
}

pub(crate) fn broadcast_topic() -> CanonicalTopic {
    CanonicalTopic::parse(BROADCAST, &RegistryId::new("r")).unwrap()
}

pub(crate) fn at(seconds: u32) -> Timestamp {
    Timestamp::default().plus_seconds(seconds.into())
}

pub(crate) fn connection(device: u32) -> SessionId {
    SessionId { node: NODE, shard: 0, index: device, generation: 1 }
}

fn device_id(device: u32) -> DeviceId {
    DeviceId::new(format!("d{device}"))
}

impl SleepingFleet {
    /// The devices go offline at time 0.
    pub(crate) fn new(devices: u32, qos: QoS) -> Self {
        let mut fleet = Self { catalog: Catalog::in_newest_format(), sessions: Vec::new() };
        fleet.catalog.node_changed(1, NODE, Some(EPOCH), &mut Vec::new());
        fleet.apply(fleet.mutation(Change::CreateRegistry(CreateRegistry {
            id: RegistryId::new("r"),
            folder_id: FolderId::new("f"),
            name: "".into(),
            description: "".into(),
            labels: Labels::default(),
            log_options: None,
            credentials: NewCredentials::default(),
            session_expiry_s: EXPIRY_S,
            settings: SpaceSettingsPatch::default(),
        })));
        for device in 0..devices {
            let password = Some(NewPassword { id: PasswordId::new("p"), hash: "hash".into() });
            fleet.apply(fleet.mutation(Change::CreateDevice(CreateDevice {
                device_type: DeviceType::Device,
                id: device_id(device),
                registry_id: RegistryId::new("r"),
                name: "".into(),
                description: "".into(),
                labels: Labels::default(),
                topic_aliases: TopicAliases::new(),
                credentials: NewCredentials { certificates: Vec::new(), password },
            })));
            let session = fleet.wake(device, 0);
            fleet.sessions.push(session);
            fleet.apply(Command::ChangeSubscriptions(Self::subscription(device, BROADCAST, qos)));
            fleet.disconnect(device, 0);
        }
        fleet
    }

    pub(crate) fn apply(&mut self, command: Command) {
        self.catalog.apply(self.catalog.applied_index() + 1, command, &mut Vec::new()).unwrap();
    }

    pub(crate) fn mutation(&self, change: Change) -> Command {
        Command::Mutate(Mutation {
            at: at(0),
            operation_id: OperationId::new(format!("op{}", self.catalog.applied_index())),
            subject: "tester".into(),
            idempotency_key: None,
            change,
        })
    }

    /// The command that sets the registry's session expiry.
    pub(crate) fn expiry_change(&self, expiry_s: u32) -> Command {
        let sessions = SpaceSettingsPatch { expiry_s: Some(expiry_s), ..SpaceSettingsPatch::default() };
        let attributes = AttributesPatch { sessions, ..AttributesPatch::default() };
        let id = RegistryId::new("r");
        self.mutation(Change::UpdateRegistry(UpdateRegistry { id, attributes, log_options: None }))
    }

    /// Connects a device, and returns its persistent session.
    pub(crate) fn wake(&mut self, device: u32, seconds: u32) -> SessionId {
        let request = SessionRequest {
            clean_start: false,
            expiry_s: u32::MAX,
            queue: QueueId(self.catalog.applied_index()),
            partitions: PARTITIONS,
            stopped_partitions: 0,
            displace: None,
        };
        self.apply(Command::OpenSession(OpenSession {
            id: connection(device),
            epoch: EPOCH,
            principal: self.catalog.principal(device_id(device).as_str()).unwrap(),
            client_id: "c".into(),
            credential: CredentialReference::Password(PasswordId::new("p")),
            peer: None,
            at: at(seconds),
            version: Version::default(),
            request: Some(request),
            will: None,
            notes_use: false,
        }));
        self.catalog.persistent_session_of(connection(device)).unwrap()
    }

    pub(crate) fn disconnect(&mut self, device: u32, seconds: u32) {
        self.apply(Command::CloseSession(CloseSession {
            id: connection(device),
            epoch: EPOCH,
            at: at(seconds),
            publishes_will: false,
            expiry_s: None,
            reason: None,
        }));
    }

    /// A SUBSCRIBE of a connected device that needs no stored messages.
    pub(crate) fn subscription(device: u32, filter: &str, qos: QoS) -> ChangeSubscriptions {
        ChangeSubscriptions {
            id: connection(device),
            epoch: EPOCH,
            added: vec![(filter.into(), qos.into())],
            wants_stored: vec![false],
            removed: Vec::new(),
            subscriptions_max: 10,
        }
    }

    pub(crate) fn send_command(&mut self, device: u32) {
        let id = CommandId(self.catalog.applied_index());
        let command = MailboxCommand::new(id, Bytes::from_static(b"read"), at(0), 60);
        self.apply(Command::ChangeMailbox(MailboxChange::send(device_id(device), command)));
    }

    /// Stores a message on [`BROADCAST`].
    pub(crate) fn broadcast(&mut self, payload: Bytes) {
        self.apply(Command::SetPermanent(SetPermanent {
            space: space(),
            topic: BROADCAST.into(),
            payload,
            properties: Bytes::new(),
            qos: QoS::AtLeastOnce,
            at: at(0),
            origin: None,
            publisher: None,
            tag: None,
        }));
    }

    /// The subscribers of [`BROADCAST`], as the index lists them.
    pub(crate) fn subscribers(&self) -> Matches<SessionId> {
        let grant = |id| self.catalog.session(id).unwrap().grants().next().unwrap().1;
        let mut targets: Vec<_> = self.sessions.iter().map(|id| (*id, grant(*id))).collect();
        targets.sort_unstable_by_key(|(id, _)| *id);
        let mut found = Matches::new();
        found.groups.push(NameGroup { name: BROADCAST.into(), targets });
        found
    }
}

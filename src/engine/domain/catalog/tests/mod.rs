//! Tests of the catalog as a whole. The fixture has the same devices and aliases as the fixture of the topic tests.

mod alarms;
mod alias_cases;
mod applications;
mod calls;
mod copied_labels;
mod delayed;
mod deletions;
mod determinism;
mod device_search;
mod entries;
mod expiring_certificates;
mod fleet_files;
mod fleet_size;
pub(crate) mod history;
mod logins;
mod mailbox;
mod mass_disconnects;
mod operations;
mod outputs;
mod paging;
mod partitions;
mod pauses;
mod persistent;
mod provisioning;
mod put;
mod retained;
mod revivals;
pub(crate) mod revocations;
mod rollouts;
mod rules;
mod sessions;
mod shared_subscriptions;
mod sharing;
mod silence;
mod stored;
mod topic_rules;
mod upgrade;
mod wills;

use std::sync::Arc;

use bytes::Bytes;

use super::{
    AttributesPatch, Catalog, Change, Command, CreateBroker, CreateDevice, CreateRegistry, Event, Mutation,
    NewCertificate, NewCredentials, NewPassword, Operation, Outcome, Owner, Rejection, SetPermanent,
    SpaceSettingsPatch, TopicAliases, UpdateDevice,
};
use crate::domain::credential::Fingerprint;
use crate::domain::device_type::DeviceType;
use crate::domain::id::{BrokerId, DeviceId, FolderId, OperationId, PasswordId, RegistryId};
use crate::domain::labels::Labels;
use crate::domain::principal::SpaceId;
use crate::domain::timestamp::Timestamp;
use crate::mqtt::qos::QoS;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

/// The largest fleet in which the fixture can check that a rejected command changes nothing.
const CHECKED_DEVICES_MAX: usize = 20_000;

/// A catalog with a counter for time, log index and operation IDs.
struct Fixture {
    catalog: Catalog,
    step: u64,
    events: Vec<Event>,
}

impl Catalog {
    /// An empty catalog with the rules of the newest format that a snapshot can record.
    pub(crate) fn in_newest_format() -> Self {
        let mut future = Self::new();
        future.enter_format(u32::MAX);
        let loaded = Self::from_records(future.stamp(), future.records()).expect("an empty catalog loads");
        Self { format: loaded.format, ..future }
    }
}

impl Fixture {
    fn empty() -> Self {
        Self { catalog: Catalog::in_newest_format(), step: 0, events: Vec::new() }
    }

    /// Applies further commands by the rules of an older format, as the replay of an old log does.
    fn in_format(mut self, format: u32) -> Self {
        self.catalog.format = 0;
        self.catalog.enter_format(format);
        self
    }

    /// Registries `r` (devices `d1`, `d2` with the aliases of the topic cases) and `r2` (device `d3`), broker `b`.
    fn new() -> Self {
        let mut fixture = Self::empty();
        for registry in ["r", "r2"] {
            fixture.done(create_registry(registry, ""));
        }
        let d1_aliases = aliases(&[
            ("my/alias/", "$devices/{id}/"),
            ("temp", "$devices/{id}/events/temp"),
            ("st", "$devices/d1/state"),
            ("cfg", "$devices/d1/config"),
        ]);
        let d2_aliases = aliases(&[("cmd", "$devices/d2/commands")]);
        fixture.done(Change::CreateDevice(CreateDevice { topic_aliases: d1_aliases, ..device("d1", "r") }));
        fixture.done(Change::CreateDevice(CreateDevice { topic_aliases: d2_aliases, ..device("d2", "r") }));
        fixture.done(Change::CreateDevice(device("d3", "r2")));
        fixture.done(create_broker("b", ""));
        fixture.events.clear();
        fixture
    }

    /// The next deadline, unless only the expiry of the operation history is left.
    fn next_due(&self) -> Option<Timestamp> {
        self.catalog.next_due().filter(|due| Some(*due) != self.catalog.next_history_expiry())
    }

    fn now(&self) -> Timestamp {
        Timestamp::from_nanoseconds(self.step * 1_000)
    }

    fn apply(&mut self, command: Command) -> Result<Outcome, Rejection> {
        self.step += 1;
        // With a clone, each command copies the tree nodes that it changes, which takes minutes for a large fleet.
        let before = (self.catalog.devices.len() <= CHECKED_DEVICES_MAX).then(|| self.catalog.clone());
        let events = self.events.len();
        let result = self.catalog.apply(self.step, command, &mut self.events);
        if result.is_err() {
            let before = before.expect("tests of rejections use a small fleet");
            let unchanged = Catalog { stamp: self.step.into(), ..before };
            assert_eq!(self.catalog, unchanged, "a refused command must change nothing");
            assert_eq!(self.events.len(), events);
        }
        result
    }

    fn mutate(&mut self, change: Change) -> Result<Arc<Operation>, Rejection> {
        let mutation = Mutation {
            at: self.now(),
            operation_id: OperationId::new(format!("op{}", self.step)),
            subject: "tester".into(),
            idempotency_key: None,
            change,
        };
        match self.apply(Command::Mutate(mutation))? {
            Outcome::Operation(operation) => Ok(operation),
            other => panic!("a mutation must leave an operation, got {other:?}"),
        }
    }

    fn done(&mut self, change: Change) -> Arc<Operation> {
        self.mutate(change).expect("the change is allowed")
    }

    fn set_permanent(&mut self, topic: &str, payload: &'static str) -> Result<Outcome, Rejection> {
        let message = SetPermanent {
            space: SpaceId::Registry(RegistryId::new("r")),
            topic: topic.into(),
            payload: Bytes::from_static(payload.as_bytes()),
            properties: Bytes::new(),
            qos: QoS::AtLeastOnce,
            at: self.now(),
            origin: None,
            publisher: None,
            tag: None,
        };
        self.apply(Command::SetPermanent(message))
    }

    fn set_aliases(&mut self, device: &str, pairs: &[(&str, &str)]) -> Result<TopicAliases, Rejection> {
        let id = DeviceId::new(device);
        let topic_aliases = Some(aliases(pairs));
        let attributes = AttributesPatch::default();
        self.mutate(Change::UpdateDevice(UpdateDevice { id, attributes, topic_aliases, disabled: None }))?;
        Ok(self.catalog.device(device).expect("just updated").topic_aliases.clone())
    }

    /// Adds an alias with a read-modify-write of the whole map.
    fn add_alias(&mut self, device: &str, alias: &str, target: &str) -> Result<TopicAliases, Rejection> {
        let old = self.catalog.device(device).expect("in the fixture").topic_aliases.clone();
        let mut pairs: Vec<(&str, &str)> =
            old.iter().map(|(alias, target)| (alias.as_str(), target.as_str())).collect();
        pairs.push((alias, target));
        self.set_aliases(device, &pairs)
    }
}

fn aliases(pairs: &[(&str, &str)]) -> TopicAliases {
    pairs.iter().map(|(alias, target)| ((*alias).into(), (*target).into())).collect()
}

fn create_registry(id: &str, name: &str) -> Change {
    Change::CreateRegistry(CreateRegistry {
        id: RegistryId::new(id),
        folder_id: FolderId::new("f"),
        name: name.into(),
        description: "".into(),
        labels: Labels::default(),
        log_options: None,
        credentials: NewCredentials::default(),
        session_expiry_s: 0,
        settings: SpaceSettingsPatch::default(),
    })
}

fn create_broker(id: &str, name: &str) -> Change {
    Change::CreateBroker(CreateBroker {
        id: BrokerId::new(id),
        folder_id: FolderId::new("f"),
        name: name.into(),
        description: "".into(),
        labels: Labels::default(),
        log_options: None,
        credentials: NewCredentials::default(),
        retained: true,
        session_expiry_s: 0,
    })
}

fn device(id: &str, registry: &str) -> CreateDevice {
    CreateDevice {
        device_type: DeviceType::Device,
        id: DeviceId::new(id),
        registry_id: RegistryId::new(registry),
        name: "".into(),
        description: "".into(),
        labels: Labels::default(),
        topic_aliases: TopicAliases::new(),
        credentials: NewCredentials::default(),
    }
}

fn owner(id: &str) -> Owner {
    match id.as_bytes()[0] {
        b'd' => Owner::Device(DeviceId::new(id)),
        b'b' => Owner::Broker(BrokerId::new(id)),
        _ => Owner::Registry(RegistryId::new(id)),
    }
}

fn certificate(number: u8) -> NewCertificate {
    let der = STANDARD.encode([0x30, 3, 0x30, 1, number]);
    NewCertificate {
        digest: [number; 32],
        fingerprint: Fingerprint::from_sha1(&[number; 20]),
        certificate_data: format!("-----BEGIN CERTIFICATE-----\r\n{der}\n").into(),
    }
}

fn password(id: &str) -> NewPassword {
    NewPassword { id: PasswordId::new(id), hash: format!("$argon2id${id}").into() }
}

fn add_certificate(to: &str, number: u8) -> Change {
    Change::AddCertificate { owner: owner(to), certificate: certificate(number) }
}

fn add_password(to: &str, id: &str) -> Change {
    Change::AddPassword { owner: owner(to), password: password(id) }
}

//! The changes of operators in a generated log.

use std::sync::Arc;

use super::{DEVICES, Generator, REGISTRIES, USERS, device_id, device_name};
use crate::domain::catalog::tests::provisioning::{add_authority, admit};
use crate::domain::catalog::tests::{
    add_password, aliases, certificate, create_broker, create_registry, device, outputs, password, put,
};
use crate::domain::catalog::{
    AttributesPatch, Change, Command, CreateDevice, IdempotencyKey, Mutation, NewCredentials, OutputChange,
    Owner, Put, PutCredentials, PutEntity, RegistryReference, SetRules, SpaceSettingsPatch, UpdateDevice,
    UpdateRegistry,
};
use crate::domain::id::{BrokerId, DeviceId, OperationId, PasswordId, RegistryId};
use crate::domain::labels::Labels;
use crate::domain::quota::CatalogLimits;
use crate::domain::rule::Rule;

impl Generator {
    pub(super) fn set_up(&mut self) {
        let limits = CatalogLimits {
            operations_per_resource_max: 3,
            operations_max: 150,
            idempotency_keys_max: 5,
            sessions_per_device_max: 3,
            sessions_per_login_max: 5,
            commands_per_device_max: 4,
            ..CatalogLimits::default()
        };
        self.append(vec![Command::SetLimits(limits)]);
        (1..=3).for_each(|node| self.change_node(node, true));
        for id in ["r1", "r2", "b1"] {
            let commands = [create_space(id), add_password(id, "p")].map(|it| self.mutation(it));
            self.append(commands.into());
        }
        let output = Arc::new(outputs::output("r1", &["$lifecycle/#"]));
        let rules = self.set_rules("r1");
        let rules = self.mutation(rules);
        self.append(vec![rules, Command::ChangeOutput(OutputChange::Put { output, partitions: 2 })]);
        // The order of creation differs from the order of IDs.
        for first in (0..DEVICES).step_by(10) {
            let create = |number| {
                let change = self.create_device(&device_id(number * 7 % DEVICES));
                self.mutation(change)
            };
            let commands = (first..first + 10).map(create).collect();
            self.append(commands);
        }
    }

    pub(super) fn resource_change(&mut self) -> Command {
        let (id, registry) = (self.any_device(), self.pick(&REGISTRIES));
        let owner = self.any_owner(&id);
        let number = self.below(40) as u8;
        let change = match self.below(30) {
            0..4 => self.create_device(&id),
            4 => Change::DeleteDevice { id: DeviceId::new(id) },
            5..9 => self.update_device(&id),
            9..12 => Change::AddCertificate { owner, certificate: certificate(number) },
            12 => Change::DeleteCertificate { owner, fingerprint: certificate(number).fingerprint },
            13..17 => Change::AddPassword { owner, password: password(self.pick(&["p", "q"])) },
            17 => Change::DeletePassword { owner, id: PasswordId::new(self.pick(&["p", "q"])) },
            18 => self.set_rules(registry),
            19 => Change::DisableRegistry { id: RegistryId::new("r2") },
            20..23 => Change::EnableRegistry { id: RegistryId::new("r2") },
            23 => self.update_registry(registry),
            24 => return add_authority(registry),
            25 | 26 => return admit(registry, self.pick(&["n1", "n2", "n3"]), 100 + number % 7),
            _ => return self.put_device(&id),
        };
        self.mutation(change)
    }

    pub(super) fn mutation(&mut self, change: Change) -> Command {
        let key = self.one_in(10).then(|| self.below(30).to_string());
        Command::Mutate(Mutation {
            at: self.now,
            operation_id: OperationId::new(format!("o{}", self.next_serial())),
            subject: "tester".into(),
            idempotency_key: key.map(|key| IdempotencyKey { method: "m".into(), key: key.into() }),
            change,
        })
    }

    fn any_owner(&mut self, device: &str) -> Owner {
        match self.below(10) {
            0 => Owner::Registry(RegistryId::new(self.pick(&REGISTRIES))),
            1 => Owner::Broker(BrokerId::new("b1")),
            _ => Owner::Device(DeviceId::new(device)),
        }
    }

    pub(super) fn any_labels(&mut self) -> Labels {
        let mut labels = vec![("site", self.pick(&["riga", "oslo"]))];
        if self.format >= 7 {
            labels.push(("owner", self.pick(&USERS)));
        }
        Labels::parse(labels).expect("valid")
    }

    fn create_device(&mut self, id: &str) -> Change {
        let registry = if self.one_in(4) { "r2" } else { "r1" };
        Change::CreateDevice(CreateDevice {
            name: device_name(id).into(),
            labels: self.any_labels(),
            credentials: NewCredentials {
                certificates: Vec::new(),
                password: (!self.one_in(12)).then(|| password("p")),
            },
            ..device(id, registry)
        })
    }

    fn update_device(&mut self, id: &str) -> Change {
        let alias = self.pick(&["a", "ab", "b/", "c"]);
        Change::UpdateDevice(UpdateDevice {
            id: DeviceId::new(id),
            attributes: AttributesPatch { labels: Some(self.any_labels()), ..AttributesPatch::default() },
            topic_aliases: self.one_in(3).then(|| aliases(&[(alias, "$devices/{id}/state")])),
            disabled: Some(self.one_in(6)),
        })
    }

    fn update_registry(&mut self, id: &str) -> Change {
        let sessions = SpaceSettingsPatch {
            expiry_s: Some(self.pick(&[20, 60, 600])),
            private_monitoring: (self.format >= 6).then(|| self.one_in(2)),
            ..SpaceSettingsPatch::default()
        };
        Change::UpdateRegistry(UpdateRegistry {
            id: RegistryId::new(id),
            attributes: AttributesPatch { sessions, ..AttributesPatch::default() },
            log_options: None,
        })
    }

    pub(super) fn set_rules(&mut self, registry: &str) -> Change {
        let registry_id = RegistryId::new(registry);
        let revision = self.catalog.rules(&registry_id).map_or(0, |rules| rules.revision);
        let patterns = vec![self.pick(&["site/#", "site/{label.site}/#"]).into()];
        let mut rules = vec![Rule { publish: patterns.clone(), subscribe: patterns, ..Rule::default() }];
        if self.format >= 7 {
            rules.extend(self.rules_with_types());
        }
        Change::SetRules(SetRules { registry_id, rules, revision })
    }

    fn put_device(&mut self, id: &str) -> Command {
        let mut put = Put {
            at: self.now,
            operation_id: OperationId::new(format!("o{}", self.next_serial())),
            entity: PutEntity::Device {
                device_type: None,
                registry: RegistryReference::Id(RegistryId::new("r1")),
                topic_aliases: None,
                disabled: Some(false),
            },
            credentials: PutCredentials {
                certificates: Vec::new(),
                passwords: vec![password("p")],
                is_all: self.one_in(2),
                kept_kind: None,
            },
            ..put::device(&device_name(id))
        };
        put.attributes.id = Some(id.into());
        put.attributes.labels = Some(self.any_labels());
        Command::Put(put)
    }
}

fn create_space(id: &str) -> Change {
    let mut change = if id == "b1" { create_broker(id, id) } else { create_registry(id, id) };
    match &mut change {
        Change::CreateRegistry(registry) => registry.session_expiry_s = 600,
        Change::CreateBroker(broker) => broker.session_expiry_s = 600,
        _ => {}
    }
    change
}

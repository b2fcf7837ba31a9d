//! Users, services and their topic rules in a generated log.

use super::{APPLICATIONS, Generator, USERS, device_name};
use crate::domain::catalog::tests::{aliases, device, password, put};
use crate::domain::catalog::{
    AttributesPatch, Change, Command, CreateDevice, MailboxChange, NewCredentials, PutEntity,
    RegistryReference, UpdateDevice,
};
use crate::domain::device_command::{CommandId, MailboxCommand};
use crate::domain::device_type::DeviceType;
use crate::domain::id::{DeviceId, RegistryId};
use crate::domain::monitoring::Access;
use crate::domain::rule::Rule;

impl Generator {
    pub(super) fn application_command(&mut self) -> Command {
        let id = self.pick(&APPLICATIONS);
        let change = match self.below(8) {
            _ if self.catalog.device(id).is_none() => {
                if self.one_in(2) {
                    return self.put_of_type(id, type_of(id));
                }
                self.create_application(id)
            }
            0 => Change::DeleteDevice { id: DeviceId::new(id) },
            1 | 2 => self.set_rules("r1"),
            3 | 4 => return self.activity_report(id, &[Access::Publish]),
            _ => Change::UpdateDevice(UpdateDevice {
                id: DeviceId::new(id),
                attributes: AttributesPatch { labels: Some(self.any_labels()), ..AttributesPatch::default() },
                topic_aliases: None,
                disabled: Some(self.one_in(6)),
            }),
        };
        self.mutation(change)
    }

    pub(super) fn create_application(&mut self, id: &str) -> Change {
        Change::CreateDevice(CreateDevice {
            device_type: type_of(id),
            name: device_name(id).into(),
            labels: self.any_labels(),
            credentials: NewCredentials { certificates: Vec::new(), password: Some(password("p")) },
            ..device(id, if id == "v1" { "r2" } else { "r1" })
        })
    }

    /// Rules with selectors by type, label conditions, an exception and `{client_id}`.
    pub(super) fn rules_with_types(&mut self) -> [Rule; 3] {
        let condition = self.pick(&["owner={id}", "owner={id}", "site={label.site}", "site=riga"]);
        let (commands, states) =
            (format!("$devices/[{condition}]/commands/#"), format!("$devices/[{condition}]/state/#"));
        [
            rule(DeviceType::User, &commands, &[states.as_str()]),
            rule(DeviceType::Service, "site/#", &["$devices/+/state/#", "{except}$devices/pump/state/#"]),
            rule(DeviceType::Device, "site/{client_id}/#", &["site/{client_id}/#"]),
        ]
    }

    /// A user is refused a fourth connection, a command, an alias and another type.
    pub(super) fn reach_the_limits_of_a_user(&mut self) {
        let id = self.add_scenario_device(DeviceType::User);
        for client_id in ["c", "e", "f", "g"] {
            let open = self.clean_open(&id, client_id);
            self.connect(open);
        }
        let command = MailboxCommand::new(CommandId(self.next_serial().into()), "open".into(), self.now, 30);
        let send = Command::ChangeMailbox(MailboxChange::send(DeviceId::new(&id), command));
        let put = self.put_of_type(&id, DeviceType::Service);
        self.append(vec![send, put]);
        self.perform(Change::UpdateDevice(UpdateDevice {
            id: DeviceId::new(id),
            attributes: AttributesPatch::default(),
            topic_aliases: Some(aliases(&[("z", "$devices/{id}/state")])),
            disabled: None,
        }));
    }

    fn put_of_type(&mut self, id: &str, device_type: DeviceType) -> Command {
        let mut put = put::device(&device_name(id));
        put.attributes.id = Some(id.into());
        put.credentials.passwords = vec![password("p")];
        put.entity = PutEntity::Device {
            device_type: Some(device_type),
            registry: RegistryReference::Id(RegistryId::new("r1")),
            topic_aliases: None,
            disabled: None,
        };
        self.put_now(put)
    }
}

fn type_of(id: &str) -> DeviceType {
    if USERS.contains(&id) { DeviceType::User } else { DeviceType::Service }
}

fn rule(device_type: DeviceType, publish: &str, subscribe: &[&str]) -> Rule {
    Rule {
        devices: [("type".into(), device_type.as_str().into())].into(),
        publish: vec![publish.into()],
        subscribe: subscribe.iter().map(|it| (*it).into()).collect(),
        ..Rule::default()
    }
}

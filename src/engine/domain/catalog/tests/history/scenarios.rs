//! What a generated log has from format 7 on: more kinds of random commands, and scenarios.
//!
//! A scenario is a scripted sequence with an outcome that random commands rarely reach. Each scenario runs once when
//! format 7 begins, and then at random. Scenarios use the registry `r1`, which is never disabled.

use super::certificates::scenario_certificates;
use super::{APPLICATIONS, Generator, device_name, scenario_device_id};
use crate::domain::catalog::tests::{device, password};
use crate::domain::catalog::{Change, Command, CreateDevice, Mutation, NewCredentials, OpenSession, Put};
use crate::domain::device_type::DeviceType;
use crate::domain::id::OperationId;

const SCENARIOS: [fn(&mut Generator); 7] = [
    Generator::fall_silent_and_resume,
    Generator::renew_and_remove_certificates,
    Generator::reach_the_limits_of_a_user,
    Generator::return_with_another_client_id,
    Generator::wake_a_new_device,
    Generator::wake_any_device,
    Generator::change_the_number_of_sessions,
];

impl Generator {
    pub(super) fn begin_format_7(&mut self) {
        let rules = self.set_rules("r1");
        self.perform(rules);
        for id in APPLICATIONS {
            let change = self.create_application(id);
            self.perform(change);
        }
        self.set_up_certificates();
        self.set_up_identities();
        for scenario in SCENARIOS {
            scenario(self);
        }
    }

    pub(super) fn any_scenario(&mut self) {
        let scenario = self.pick(&SCENARIOS);
        scenario(self);
    }

    pub(super) fn format_7_command(&mut self) -> Option<Command> {
        match self.below(20) {
            0..10 => Some(self.silence_command()),
            10..13 => self.certificate_command(),
            13..15 => Some(self.application_command()),
            _ => self.identity_command(),
        }
    }

    /// Appends a change without an idempotency key, because a repeated key would skip the change.
    pub(super) fn perform(&mut self, change: Change) {
        let (at, operation_id) = (self.now, self.next_operation_id());
        let mutation = Mutation { at, operation_id, subject: "tester".into(), idempotency_key: None, change };
        self.append(vec![Command::Mutate(mutation)]);
    }

    /// The command for a put at the current time.
    pub(super) fn put_now(&mut self, put: Put) -> Command {
        Command::Put(Put { at: self.now, operation_id: self.next_operation_id(), ..put })
    }

    fn next_operation_id(&mut self) -> OperationId {
        OperationId::new(format!("o{}", self.next_serial()))
    }

    /// Creates a device with the password `p` and the first of its [`scenario_certificates`]. Returns the ID.
    pub(super) fn add_scenario_device(&mut self, device_type: DeviceType) -> String {
        let id = scenario_device_id(self.scenario_devices);
        let [certificate, _] = scenario_certificates(self.scenario_devices);
        self.scenario_devices += 1;
        let create = CreateDevice {
            device_type,
            name: device_name(&id).into(),
            labels: self.any_labels(),
            credentials: NewCredentials { certificates: vec![certificate], password: Some(password("p")) },
            ..device(&id, "r1")
        };
        self.perform(Change::CreateDevice(create));
        id
    }

    /// A connect of an existing entity, without a persistent session or a will. Restarts the node if it was evicted.
    pub(super) fn clean_open(&mut self, username: &str, client_id: &str) -> OpenSession {
        let node = 1 + self.below(3) as u32;
        if self.catalog.epoch_of_node(node).is_none() {
            self.change_node(node, true);
        }
        let open = self.any_open(node, username, client_id).expect("the entity exists, and the node serves");
        OpenSession { request: None, will: None, ..open }
    }

    pub(super) fn connect(&mut self, open: OpenSession) {
        self.append(vec![Command::OpenSession(open)]);
    }
}

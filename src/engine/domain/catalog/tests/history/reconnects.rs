//! The scenarios of devices that reconnect.

use super::Generator;
use crate::domain::catalog::tests::wills::will;
use crate::domain::catalog::{Change, CloseSession, Command, OpenSession, Owner, SessionRequest};
use crate::domain::connection_event::End;
use crate::domain::credential::CredentialReference;
use crate::domain::device_type::DeviceType;
use crate::domain::id::DeviceId;
use crate::domain::monitoring::Access;
use crate::domain::queue::QueueId;
use crate::mqtt::version::Version;

impl Generator {
    pub(super) fn wake_a_new_device(&mut self) {
        let id = self.add_scenario_device(DeviceType::Device);
        self.wake_repeatedly(&id);
    }

    pub(super) fn wake_any_device(&mut self) {
        let id = self.any_device();
        if self.catalog.device(&id).is_some() {
            self.wake_repeatedly(&id);
        }
    }

    /// Resumes one session many times. Every second connect changes one parameter, and the others change none.
    fn wake_repeatedly(&mut self, id: &str) {
        let mut open = self.persistent_open(id, "c");
        for wake in 0..14 {
            let next = self.clean_open(id, "c");
            (open.id, open.epoch, open.at) = (next.id, next.epoch, next.at);
            match wake {
                2 => open.will = will(&format!("$devices/{id}/state"), self.pick(&[0, 10])),
                4 => open.request = open.request.map(|it| SessionRequest { expiry_s: 15, ..it }),
                6 => open.credential = self.other_credential(&open).unwrap_or(next.credential),
                8 => open.version = if open.version == Version::V5 { Version::V3_1_1 } else { Version::V5 },
                10 => open.peer = next.peer,
                12 => open.will = None,
                _ => {}
            }
            self.connect(open.clone());
            let mut commands = Vec::new();
            if let Some(session) = self.catalog.connection(open.id).cloned().filter(|_| wake % 5 == 0) {
                commands.push(self.subscribe(&session));
            }
            // Without a close, the next connect is a takeover.
            if !self.one_in(5) {
                commands.push(self.disconnect(&open, None));
            }
            let accesses = [Access::Connect([192, 0, 2, 7].into()), Access::Publish, Access::Disconnect];
            let count = 1 + self.below(3);
            commands.push(self.activity_report(id, &accesses[..count]));
            self.append(commands);
            let seconds = self.below(6) as u64;
            self.now = self.now.plus_seconds(seconds);
        }
    }

    /// A device goes between zero, one and two persistent sessions, which end in different ways.
    pub(super) fn change_the_number_of_sessions(&mut self) {
        let id = self.add_scenario_device(DeviceType::Device);
        // An operator deletes the older session, the newer session, and the only session.
        for (resumed, deleted) in
            [(&["c", "c", "e", "c"][..], "c"), (&["e", "c"][..], "c"), (&["e"][..], "e")]
        {
            for client_id in resumed {
                self.resume(&id, client_id);
            }
            let principal = self.catalog.principal(&id).expect("just created");
            let session = self.catalog.persistent_session_of_client(&principal, deleted);
            self.append(session.map(|id| Command::DeleteSession { id }).into_iter().collect());
        }
        // A clean connect ends one session, and a DISCONNECT with an expiry of 0 ends the other.
        self.resume(&id, "c");
        self.resume(&id, "e");
        let clean = self.clean_open(&id, "e");
        self.connect(clean);
        let only = self.resume(&id, "c");
        self.append(vec![self.disconnect(&only, Some(0))]);
        // One of two sessions expires.
        let expiring = self.resume(&id, "c");
        self.resume(&id, "e");
        self.append(vec![self.disconnect(&expiring, Some(5))]);
        self.now = self.now.plus_seconds(6);
        self.append(vec![Command::Tick { now: self.now }]);
        self.resume(&id, "e");
        self.resume(&id, "f");
        self.perform(Change::DeleteDevice { id: DeviceId::new(id) });
    }

    /// A client loses its node, and returns with another client ID before a tick has published its will.
    pub(super) fn return_with_another_client_id(&mut self) {
        let id = self.add_scenario_device(DeviceType::Device);
        let topic = format!("$devices/{id}/state");
        let first = OpenSession { will: will(&topic, 0), ..self.clean_open(&id, "c") };
        let (node, key) = (first.id.node, (first.id, first.epoch));
        self.connect(first);
        self.change_node(node, true);
        let second = OpenSession { will: will(&topic, 0), ..self.clean_open(&id, "e") };
        self.connect(second);
        assert!(
            self.catalog.pending_will(key).is_none(),
            "the connect must publish the earlier will of {id}"
        );
    }

    /// One of a device's credentials, other than the one in `open`.
    pub(super) fn other_credential(&mut self, open: &OpenSession) -> Option<CredentialReference> {
        let owner = Owner::Device(open.principal.device()?.clone());
        let passwords = self.catalog.passwords_of(&owner).ok()?.iter();
        let certificates = self.catalog.certificates_of(&owner).ok()?.iter();
        let others: Vec<_> = passwords
            .map(|it| CredentialReference::Password(it.id.clone()))
            .chain(certificates.map(|it| CredentialReference::Certificate(it.digest)))
            .filter(|it| *it != open.credential)
            .collect();
        self.pick_if_any(&others)
    }

    pub(super) fn persistent_open(&mut self, id: &str, client_id: &str) -> OpenSession {
        let open = self.clean_open(id, client_id);
        let request = SessionRequest {
            clean_start: false,
            expiry_s: 100,
            queue: QueueId(u64::from(open.id.index) << 8),
            partitions: 2,
            stopped_partitions: 0,
            displace: None,
        };
        OpenSession { request: Some(request), ..open }
    }

    /// Creates or resumes a persistent session.
    fn resume(&mut self, id: &str, client_id: &str) -> OpenSession {
        let open = self.persistent_open(id, client_id);
        self.connect(open.clone());
        open
    }

    pub(super) fn disconnect(&self, open: &OpenSession, expiry_s: Option<u32>) -> Command {
        Command::CloseSession(CloseSession {
            id: open.id,
            epoch: open.epoch,
            at: self.now,
            publishes_will: false,
            expiry_s,
            reason: Some(End::Disconnected),
        })
    }
}

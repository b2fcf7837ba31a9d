//! The commands of clients and of leaders in a generated log.

use std::sync::Arc;

use bytes::Bytes;

use super::{APPLICATIONS, Generator};
use crate::domain::catalog::tests::wills::will;
use crate::domain::catalog::{
    ChangeSubscriptions, CloseSession, Command, LastSeen, MailboxChange, MailboxStep, OpenSession,
    SessionRequest, SetPermanent,
};
use crate::domain::connection_event::End;
use crate::domain::credential::CredentialReference;
use crate::domain::device_command::{CommandId, CommandReply, MailboxCommand};
use crate::domain::id::{DeviceId, PasswordId};
use crate::domain::monitoring::{Access, MonitoringRecord};
use crate::domain::placement::plan::{HostPresence, PlanSize, ReplicaHost, plan};
use crate::domain::queue::QueueId;
use crate::domain::running_time::{ExpiryPause, PauseChange};
use crate::domain::session::{Session, SessionId, Will};
use crate::mqtt::qos::QoS;
use crate::mqtt::version::Version;

/// More connections than one entry ends.
const CROWD: usize = 700;

/// The MQTT 5 property Message Expiry Interval, of 20 seconds.
const EXPIRES_SOON: &[u8] = b"\x02\0\0\0\x14";

impl Generator {
    pub(super) fn client_command(&mut self) -> Option<Command> {
        match self.below(72) {
            0..16 => {
                let (node, username) = (1 + self.below(3) as u32, self.any_username());
                let client_id = self.pick(&["", "c", "c", "e", "f", "g"]);
                self.open(node, &username, client_id)
            }
            16..24 => self.any_connection().map(|session| self.close(&session)),
            24..36 => self.any_connection().filter(|it| !it.is_view()).map(|it| self.subscribe(&it)),
            36..46 => self.store_message(),
            46..52 => Some(self.last_seen()),
            52..62 => self.mailbox_change(),
            62..68 => Some(Command::Tick { now: self.now }),
            _ => self.leader_command(),
        }
    }

    /// Many clients of one node lose their connections: some in one long entry, and the rest with the node.
    pub(super) fn crowd(&mut self) {
        self.change_node(1, true);
        let password = super::super::add_password("b1", "p");
        let password = self.mutation(password);
        self.append(vec![password]);
        for first in (0..CROWD).step_by(50) {
            let open = |number| self.open(1, "b1", &format!("crowd{number}"));
            let commands = (first..first + 50).filter_map(open).collect();
            self.append(commands);
        }
        let closed: Vec<_> = self.catalog.all_sessions().take(150).cloned().collect();
        let commands = closed.iter().map(|session| self.close(session)).collect();
        self.append(commands);
        self.change_node(1, true);
        // The clients return before a tick, half of them with another client ID.
        for number in (0..CROWD).step_by(20) {
            let prefix = if self.one_in(2) { "crowd" } else { "other" };
            let open = self.open(2, "b1", &format!("{prefix}{number}"));
            self.append(open.into_iter().collect());
        }
    }

    fn any_username(&mut self) -> String {
        if self.format >= 7 && self.one_in(8) {
            return self.pick(&APPLICATIONS).to_owned();
        }
        if self.one_in(4) { self.pick(&["r1", "r2", "b1"]).to_owned() } else { self.any_device() }
    }

    fn any_connection(&mut self) -> Option<Arc<Session>> {
        let connections: Vec<_> = self.catalog.all_sessions().cloned().collect();
        self.pick_if_any(&connections)
    }

    fn open(&mut self, node: u32, username: &str, client_id: &str) -> Option<Command> {
        let mut open = self.any_open(node, username, client_id)?;
        if self.format >= 7
            && self.one_in(3)
            && let Some(credential) = self.other_credential(&open)
        {
            (open.credential, open.notes_use) = (credential, self.one_in(2));
        }
        Some(Command::OpenSession(open))
    }

    /// A connect with the password `p` and random parameters.
    pub(super) fn any_open(&mut self, node: u32, username: &str, client_id: &str) -> Option<OpenSession> {
        let (principal, serial) = (self.catalog.principal(username)?, self.next_serial());
        let is_crowd = client_id.len() > 1;
        let request = (!is_crowd && !self.one_in(3)).then(|| SessionRequest {
            clean_start: self.one_in(6),
            expiry_s: self.pick(&[0, 15, 100, 1000]),
            queue: QueueId(u64::from(serial) << 8),
            partitions: 2,
            stopped_partitions: 0,
            displace: None,
        });
        let topic = match principal.device() {
            Some(device) if self.one_in(2) => format!("$devices/{device}/state"),
            _ => format!("site/riga/{}", self.below(if is_crowd { 100 } else { 5 })),
        };
        let will = will(&topic, self.pick(&[0, 0, 10])).filter(|_| !self.one_in(3));
        Some(OpenSession {
            id: SessionId { node, shard: self.below(2) as u16, index: serial, generation: 0 },
            epoch: self.catalog.epoch_of_node(node)?,
            principal,
            client_id: client_id.into(),
            credential: CredentialReference::Password(PasswordId::new("p")),
            peer: Some([192, 0, 2, serial as u8].into()),
            at: self.now,
            version: self.pick(&[Version::V3_1_1, Version::V5]),
            request,
            will: will.map(|will| Will { retain: self.one_in(2), ..will }),
            notes_use: false,
        })
    }

    fn close(&mut self, session: &Session) -> Command {
        Command::CloseSession(CloseSession {
            id: session.id,
            epoch: session.epoch,
            at: self.now,
            publishes_will: !self.one_in(3),
            expiry_s: self.one_in(8).then_some(5),
            reason: self.pick(&[None, Some(End::Kicked), Some(End::Unnamed)]),
        })
    }

    pub(super) fn subscribe(&mut self, session: &Session) -> Command {
        let filters = match session.principal.device().filter(|_| !session.device_type.is_application()) {
            Some(id) => {
                [format!("$devices/{id}/commands/#"), format!("$devices/{id}/config"), "site/#".into()]
            }
            None => ["$devices/+/state".into(), "$share/g/site/#".into(), "site/riga/+".into()],
        };
        let qos = self.pick(&[QoS::AtMostOnce, QoS::AtLeastOnce, QoS::AtLeastOnce]);
        let added: Vec<_> = filters[..=self.below(3)].iter().map(|it| (it.into(), qos.into())).collect();
        Command::ChangeSubscriptions(ChangeSubscriptions {
            id: session.id,
            epoch: session.epoch,
            wants_stored: vec![self.one_in(2); added.len()],
            added,
            removed: self.one_in(4).then(|| self.pick(&filters).into()).into_iter().collect(),
            subscriptions_max: 3,
        })
    }

    fn store_message(&mut self) -> Option<Command> {
        let id = self.any_device();
        let (kind, is_custom) = (self.pick(&["state", "config", "state/x"]), self.one_in(4));
        let topic = if is_custom { format!("site/riga/{id}") } else { format!("$devices/{id}/{kind}") };
        let payload = if self.one_in(8) { String::new() } else { format!(r#"{{"v":{}}}"#, self.below(9)) };
        Some(Command::SetPermanent(SetPermanent {
            space: self.catalog.principal(&id)?.space(),
            topic: topic.into(),
            payload: payload.into(),
            properties: Bytes::from_static(if self.one_in(4) { EXPIRES_SOON } else { b"" }),
            qos: QoS::AtLeastOnce,
            at: self.now,
            origin: None,
            publisher: is_custom.then(|| DeviceId::new(id)),
            tag: None,
        }))
    }

    /// Some reports are empty, which differs from having no report.
    fn last_seen(&mut self) -> Command {
        let report = |_| {
            let mut monitoring = MonitoringRecord::default();
            let connect = Access::Connect([192, 0, 2, 1].into());
            for access in [connect, Access::Publish, Access::Subscribe, Access::Ping, Access::Disconnect] {
                if self.one_in(3) {
                    monitoring.note(access, self.now);
                }
            }
            LastSeen { device_id: DeviceId::new(self.any_device()), monitoring }
        };
        Command::LastSeen((0..3).map(report).collect())
    }

    fn mailbox_change(&mut self) -> Option<Command> {
        let device = DeviceId::new(self.any_device());
        if self.one_in(2) {
            let id = CommandId(self.next_serial().into());
            let command = MailboxCommand::new(id, "open".into(), self.now, self.pick(&[30, 3000]));
            let (expects_reply, key) = (self.one_in(3), self.pick(&["", "", "valve"]).into());
            let command = MailboxCommand { expects_reply, key, ..command };
            return Some(Command::ChangeMailbox(MailboxChange::send(device, command)));
        }
        let commands = self.catalog.commands_of(&device).to_vec();
        let id = self.pick_if_any(&commands)?.id;
        let reply =
            MailboxStep::Replied(CommandReply { kept: "done".into(), original_bytes: 0 }, self.one_in(3));
        let step = self.pick(&[MailboxStep::Acknowledged, MailboxStep::Cancel, reply]);
        Some(Command::ChangeMailbox(MailboxChange { device, id, at: self.now, step }))
    }

    fn leader_command(&mut self) -> Option<Command> {
        Some(match self.below(8) {
            0 => {
                let sessions: Vec<_> = self.catalog.all_persistent_sessions().map(|it| it.id()).collect();
                Command::DeleteSession { id: self.pick_if_any(&sessions)? }
            }
            1 => {
                let host = |node| ReplicaHost {
                    node,
                    is_candidate: true,
                    presence: HostPresence::Serves,
                    zone: "".into(),
                };
                let size = PlanSize { partitions: self.catalog.partition_count(), replicas: 3 };
                Command::Place(plan(self.catalog.placements(), size, &[1, 2, 3].map(host), || 1))
            }
            2 => Command::SettlePartitions(vec![(0, self.catalog.placements().first()?.version)]),
            3 if self.format >= 5 => {
                let from = self.now;
                self.now = from.plus_seconds(70);
                Command::ChangePauses(PauseChange::Add(ExpiryPause { from, to: self.now }))
            }
            _ => Command::SpoolTaken(vec![(self.below(2) as u16, self.catalog.stamp())]),
        })
    }
}

//! Devices with different habits. They adopt each config, and acknowledge one command per second.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use rookery_engine::domain::catalog::{
    ChangeSubscriptions, CloseSession, Command, LastSeen, MailboxChange, MailboxStep, OpenSession,
    SetPermanent,
};
use rookery_engine::domain::connection_event::End;
use rookery_engine::domain::credential::CredentialReference;
use rookery_engine::domain::device_command::CommandId;
use rookery_engine::domain::id::{DeviceId, PasswordId};
use rookery_engine::domain::kind::Kind;
use rookery_engine::domain::monitoring::MonitoringRecord;
use rookery_engine::domain::principal::SpaceId;
use rookery_engine::domain::session::SessionId;
use rookery_engine::domain::timestamp::Timestamp;
use rookery_engine::domain::twin;
use rookery_engine::mqtt::qos::QoS;
use rookery_engine::mqtt::version::Version;

use super::World;
use super::checker::ExpectedCommand;
use super::cluster::{EPOCH, NODE, PASSWORD, SimulatedCluster, registry};

/// How long the catalog lists a connection that its device has dropped.
const DEAD_CONNECTION_S: u64 = 14;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Habit {
    AlwaysConnected,
    SleepsWithDisconnect,
    SleepsWithoutDisconnect,
    /// Offline most of the time, so that its mailbox fills up.
    Travels,
}

pub struct SimulatedDevice {
    pub id: DeviceId,
    pub is_pump: bool,
    pub is_disabled: bool,
    pub is_deleted: bool,
    pub habit: Habit,
    has_random_client_id: bool,
    /// Whether another program keeps a connection without subscriptions.
    has_agent: bool,
    agent: Option<SessionId>,
    /// The application's connection, and when it was opened.
    pub connection: Option<(SessionId, Timestamp)>,
    connects_at: Timestamp,
    dead: VecDeque<(SessionId, Timestamp)>,
    pub unacknowledged: VecDeque<CommandId>,
    /// The stored config: for each key, the change that has set it.
    pub config: BTreeMap<String, usize>,
    reported: BTreeMap<String, usize>,
    /// The patches that were ever stored.
    pub taken: BTreeSet<usize>,
    pub commands: Vec<ExpectedCommand>,
    /// Whether a rollout could rightly find the device silent or restarting.
    pub was_unhealthy: bool,
    /// The rollout whose boot loop on this device is detectable.
    pub must_fail_in: Option<usize>,
}

impl SimulatedDevice {
    fn connect(&mut self, cluster: &mut SimulatedCluster) {
        let client_id =
            if self.has_random_client_id { cluster.now.nanoseconds.to_string() } else { "app".to_owned() };
        let id = open(cluster, &self.id, &client_id);
        self.connection = Some((id, cluster.now));
        subscribe(cluster, id);
    }

    /// Without an `end`, the server does not notice.
    fn leave(&mut self, cluster: &mut SimulatedCluster, end: Option<End>, offline_s: u64) {
        let Some((id, _)) = self.connection.take() else { return };
        self.unacknowledged.clear();
        self.connects_at = cluster.now.plus_seconds(offline_s);
        match end {
            Some(end) => close(cluster, id, end),
            None => self.dead.push_back((id, cluster.now.plus_seconds(DEAD_CONNECTION_S))),
        }
    }

    /// The catalog has ended all connections.
    pub fn lose_connections(&mut self) {
        (self.connection, self.agent, self.must_fail_in, self.was_unhealthy) = (None, None, None, true);
        self.unacknowledged.clear();
    }

    /// From now on the device stays connected, if its firmware allows that.
    pub fn settle_down(&mut self) {
        (self.habit, self.connects_at) = (Habit::AlwaysConnected, Timestamp::default());
    }

    fn work(&mut self, cluster: &mut SimulatedCluster) {
        if let Some(id) = self.unacknowledged.pop_front() {
            let change = MailboxChange {
                device: self.id.clone(),
                id,
                at: cluster.now,
                step: MailboxStep::Acknowledged,
            };
            cluster.apply(Command::ChangeMailbox(change)).unwrap();
        }
        if self.reported != self.config {
            self.reported = self.config.clone();
            let state = stored_message(&self.id, Kind::State, &self.reported, cluster.now);
            cluster.apply(Command::SetPermanent(state)).unwrap();
        }
    }
}

pub fn open(cluster: &mut SimulatedCluster, device: &DeviceId, client_id: &str) -> SessionId {
    let id = SessionId { node: NODE, shard: 0, index: cluster.catalog.applied_index() as u32, generation: 1 };
    let open = OpenSession {
        id,
        epoch: EPOCH,
        principal: cluster.catalog.principal(device.as_str()).unwrap(),
        client_id: client_id.into(),
        credential: CredentialReference::Password(PasswordId::new(PASSWORD)),
        peer: None,
        at: cluster.now,
        version: Version::default(),
        request: None,
        will: None,
        notes_use: false,
    };
    cluster.apply(Command::OpenSession(open)).unwrap();
    id
}

pub fn subscribe(cluster: &mut SimulatedCluster, id: SessionId) {
    let filters = ["$me/device/config", "$me/device/commands/#"];
    let subscribe = ChangeSubscriptions {
        id,
        epoch: EPOCH,
        added: Vec::from(filters.map(|filter| (filter.into(), QoS::AtLeastOnce.into()))),
        wants_stored: Vec::new(),
        removed: Vec::new(),
        subscriptions_max: 10,
    };
    cluster.apply(Command::ChangeSubscriptions(subscribe)).unwrap();
}

pub fn close(cluster: &mut SimulatedCluster, id: SessionId, end: End) {
    let close = CloseSession {
        id,
        epoch: EPOCH,
        at: cluster.now,
        publishes_will: false,
        expiry_s: None,
        reason: Some(end),
    };
    cluster.apply(Command::CloseSession(close)).unwrap();
}

pub fn stored_message(
    device: &DeviceId,
    kind: Kind,
    values: &BTreeMap<String, usize>,
    at: Timestamp,
) -> SetPermanent {
    SetPermanent {
        space: SpaceId::Registry(registry()),
        topic: twin::topic(device, kind, "").into(),
        payload: serde_json::to_vec(values).unwrap().into(),
        properties: Bytes::new(),
        qos: QoS::AtLeastOnce,
        at,
        origin: None,
        publisher: None,
        tag: None,
    }
}

impl World {
    pub fn create_device(&mut self, id: &str) {
        use Habit::{AlwaysConnected, SleepsWithDisconnect, SleepsWithoutDisconnect, Travels};
        let habit = self.pick(&[
            AlwaysConnected,
            AlwaysConnected,
            SleepsWithDisconnect,
            SleepsWithoutDisconnect,
            Travels,
            Travels,
        ]);
        // A sleeper must not be connected while the first minute is skipped.
        let offline_s = match habit {
            AlwaysConnected => 0,
            SleepsWithDisconnect | SleepsWithoutDisconnect => 1,
            Travels => 90,
        };
        let device = SimulatedDevice {
            id: DeviceId::new(id),
            is_pump: !self.chance(3),
            is_disabled: false,
            is_deleted: false,
            habit,
            has_random_client_id: self.chance(2),
            has_agent: self.chance(3),
            agent: None,
            connection: None,
            connects_at: self.cluster.now.plus_seconds(offline_s),
            dead: VecDeque::new(),
            unacknowledged: VecDeque::new(),
            config: BTreeMap::new(),
            reported: BTreeMap::new(),
            taken: BTreeSet::new(),
            commands: Vec::new(),
            was_unhealthy: habit == Travels,
            must_fail_in: None,
        };
        self.cluster.create_device(&device.id, device.is_pump);
        self.devices.push(device);
    }

    /// One second in the life of each device.
    pub fn run_devices(&mut self) {
        let mut seen = Vec::new();
        for number in 0..self.devices.len() {
            let device = &self.devices[number];
            if device.is_deleted || device.is_disabled {
                continue;
            }
            self.run_device(number);
            let device = &self.devices[number];
            if device.connection.is_some() || device.agent.is_some() {
                let monitoring = MonitoringRecord {
                    last_online_time: Some(self.cluster.now),
                    last_auth_time: device.connection.map(|(_, opened_at)| opened_at),
                    ..MonitoringRecord::default()
                };
                seen.push(LastSeen { device_id: device.id.clone(), monitoring });
            }
        }
        self.cluster.apply(Command::LastSeen(seen)).unwrap();
    }

    fn run_device(&mut self, number: usize) {
        let (is_reset, departs) = (self.chance(2), self.chance(4));
        let (device, cluster) = (&mut self.devices[number], &mut self.cluster);
        while let Some((id, _)) = device.dead.pop_front_if(|(_, until)| *until <= cluster.now) {
            close(cluster, id, End::KeepAliveTimeout);
        }
        if device.has_agent && device.agent.is_none() {
            device.agent = Some(open(cluster, &device.id, "agent"));
        }
        if device.connection.is_none() {
            if cluster.now >= device.connects_at {
                device.connect(cluster);
            }
        } else {
            device.work(cluster);
            let crashes = device.reported.get("version").is_some_and(|it| self.changes[*it].has_boot_loop);
            device.was_unhealthy |= crashes;
            match device.habit {
                _ if crashes => device.leave(cluster, is_reset.then_some(End::ConnectionLost), 0),
                Habit::SleepsWithDisconnect => device.leave(cluster, Some(End::Disconnected), 1),
                Habit::SleepsWithoutDisconnect => device.leave(cluster, None, 1),
                Habit::Travels if departs => device.leave(cluster, Some(End::Disconnected), 25),
                Habit::Travels | Habit::AlwaysConnected => {}
            }
        }
        self.observe();
    }
}

//! Crosses kinds of firmware with connection habits, on a driven clock and with the default `watch` and `timeout`.
//!
//! An open connection alone must not count as success, or boot loops and hangs would reach every device. Random client
//! IDs must not fail a healthy sleeping device, and a second connection must not hide a boot loop.

use super::decision::{ConditionValue, DeviceObservation, decide};
use super::health::BlamelessEnd;
use super::judged::{DeviceConnection, JudgedConnections, baseline_s};
use super::record::{RolloutRecord, RolloutStatus};
use super::spec::RolloutSpec;
use super::tests::patch_spec;
use crate::domain::monitoring::MonitoringRecord;
use crate::domain::session::SessionId;
use crate::domain::timestamp::Timestamp;

/// How long the rollout waits for approval after it has started the device.
const APPROVAL_S: u64 = 3 * 3600;
const AWAKE_S: u64 = 5;
const SLEEP_S: u64 = 900;
const NAP_S: u64 = 150;
const BOOT_S: u64 = 4;
/// How often activity reaches the catalog.
const MONITORING_S: u64 = 6;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Firmware {
    Healthy,
    SlowToInstall,
    /// Crashes a few seconds after each start.
    BootLoop,
    Hang,
    Reverting,
    /// Reports a failure long after `watch`.
    FailingLate,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Habit {
    AlwaysConnected,
    /// Loses its connection at random, on average every two minutes.
    UnreliableLink,
    /// Twice as long as `watch`.
    LongKeepAlive,
    SleepsWithDisconnect,
    SleepsWithoutDisconnect,
    /// Wakes several times per keep-alive, so that its dead connections overlap.
    NapsWithoutDisconnect,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Clients {
    FixedId,
    RandomIds,
    /// Another program keeps a connection that does not subscribe to the rollout's topic.
    SecondConnection,
}

impl Habit {
    fn sleeps(self) -> bool {
        matches!(
            self,
            Self::SleepsWithDisconnect | Self::SleepsWithoutDisconnect | Self::NapsWithoutDisconnect
        )
    }
}

fn at(second: u64) -> Timestamp {
    Timestamp::default().plus_seconds(second)
}

fn connection(opened: u64, client_id: &str) -> DeviceConnection {
    let id = SessionId { index: opened as u32, ..SessionId::first_of(1) };
    DeviceConnection { id, client_id: client_id.into(), opened_at: at(opened), is_subscribed: true }
}

/// A device, and what the catalog and the leader know about it. Times are in seconds.
struct Simulation {
    firmware: Firmware,
    habit: Habit,
    clients: Clients,
    dice: u64,
    /// When the device opened the connection that it uses.
    opened: Option<u64>,
    connects_at: u64,
    sent_at: u64,
    installed_at: Option<u64>,
    /// The connections in the catalog, each with the time at which its keep-alive ends it.
    listed: Vec<(DeviceConnection, u64)>,
    monitoring: MonitoringRecord,
    judged: JudgedConnections,
    steady_s: u32,
    seen: DeviceObservation,
}

impl Simulation {
    fn roll(&mut self, sides: u64) -> u64 {
        self.dice = self.dice.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.dice >> 33) % sides
    }

    /// How long the new firmware has been running.
    fn age(&self, now: u64) -> Option<u64> {
        now.checked_sub(self.installed_at?)
    }

    /// Drops the connection without telling the server.
    fn drop_connection(&mut self, until: u64) {
        (self.opened, self.connects_at) = (None, until);
    }

    fn report(&mut self, now: u64) {
        self.sent_at = now;
        let Some(age) = self.age(now) else { return };
        let value = |holds| if holds { ConditionValue::Holds } else { ConditionValue::DoesNotHold };
        self.seen.done = value(self.firmware != Firmware::Reverting || age < 200);
        self.seen.failed = value(self.firmware == Firmware::FailingLate && age >= 6000);
    }

    fn tick(&mut self, now: u64) {
        let has_long_keep_alive = matches!(self.habit, Habit::LongKeepAlive | Habit::NapsWithoutDisconnect);
        let keep_alive_s = if has_long_keep_alive { 1200 } else { 30 };
        let is_hung = self.firmware == Firmware::Hang && self.seen.done == ConditionValue::Holds;
        // Every installation restarts the device twice.
        if matches!(self.age(now), Some(0 | 20)) && !is_hung {
            self.drop_connection(now + BOOT_S);
        }
        match self.opened {
            _ if is_hung => {}
            None if now >= self.connects_at => {
                (self.opened, self.sent_at, self.monitoring.last_auth_time) = (Some(now), now, Some(at(now)));
                let connection = connection(now, if self.clients == Clients::RandomIds { "" } else { "app" });
                self.listed.retain(|_| self.clients == Clients::RandomIds);
                self.judged.note(&connection, None, self.steady_s);
                self.listed.push((connection, now));
            }
            None => {}
            Some(opened) => self.use_connection(opened, keep_alive_s, now),
        }
        if let Some((_, until)) =
            self.listed.last_mut().filter(|_| self.sent_at == now && self.opened.is_some())
        {
            *until = now + keep_alive_s * 3 / 2;
        }
        self.listed.retain(|(_, until)| now <= *until);
        if now.is_multiple_of(MONITORING_S) {
            let is_shared = self.clients == Clients::SecondConnection;
            self.monitoring.last_online_time = Some(at(if is_shared { now } else { self.sent_at }));
        }
    }

    fn open_connections(&self) -> Vec<DeviceConnection> {
        let second = (self.clients == Clients::SecondConnection)
            .then(|| DeviceConnection { is_subscribed: false, ..connection(0, "agent") });
        self.listed.iter().map(|(connection, _)| connection.clone()).chain(second).collect()
    }

    fn use_connection(&mut self, opened: u64, keep_alive_s: u64, now: u64) {
        let has_news = matches!(
            (self.firmware, self.age(now)),
            (Firmware::Reverting, Some(200)) | (Firmware::FailingLate, Some(6000))
        );
        if now == opened + 2 || has_news {
            self.report(now);
        } else if self.firmware == Firmware::BootLoop && self.age(now).is_some() && now > opened + 2 {
            self.drop_connection(now + BOOT_S);
        } else if self.habit.sleeps() && now >= opened + AWAKE_S {
            self.drop_connection(
                now + if self.habit == Habit::NapsWithoutDisconnect { NAP_S } else { SLEEP_S },
            );
            if let Some((connection, _)) = self.listed.pop_if(|_| self.habit == Habit::SleepsWithDisconnect) {
                self.judged.note(&connection, Some((BlamelessEnd::Orderly, at(now))), self.steady_s);
            }
        } else if self.habit == Habit::UnreliableLink && self.roll(120) == 0 {
            let outage_s = 1 + self.roll(30);
            self.drop_connection(now + outage_s);
        } else if now >= self.sent_at + keep_alive_s {
            self.sent_at = now;
        }
    }
}

/// The device's status when the next wave is approved, and the age of its connection when it started.
fn first_wave(firmware: Firmware, habit: Habit, clients: Clients, seed: u64) -> (RolloutStatus, u64) {
    let spec = RolloutSpec::new(patch_spec("100%").payload, false);
    let mut device = Simulation {
        firmware,
        habit,
        clients,
        dice: seed,
        opened: None,
        connects_at: 0,
        sent_at: 0,
        installed_at: None,
        listed: Vec::new(),
        monitoring: MonitoringRecord::default(),
        judged: JudgedConnections::default(),
        steady_s: 0,
        seen: DeviceObservation::default(),
    };
    let (mut start, earliest) = (0, 2000 + device.roll(2000));
    while start < earliest || device.listed.is_empty() {
        start += 1;
        device.tick(start);
    }
    let (open, opened) = (device.open_connections(), device.listed.last().unwrap().0.opened_at.seconds());
    device.steady_s = baseline_s(spec.watch_s, &open, device.monitoring.last_online_time, at(start));
    device.judged = JudgedConnections::default();
    device.judged.seed(&open);
    device.installed_at = Some(start + if firmware == Firmware::SlowToInstall { 2400 } else { 30 });
    let mut record = RolloutRecord {
        steady_s: device.steady_s,
        ..RolloutRecord::new(RolloutStatus::Started, 0, at(start), 1)
    };
    for now in start + 1..start + APPROVAL_S {
        device.tick(now);
        let mut seen = device.seen;
        if record.status == RolloutStatus::Watching {
            let connections =
                device.judged.observe(&device.open_connections(), &device.monitoring, device.steady_s);
            seen = DeviceObservation { done: seen.done, failed: seen.failed, ..connections };
        }
        if let Some(status) = decide(&spec, &record, &seen, at(now), at(0)) {
            record = RolloutRecord { status, at: at(now), ..record };
        }
    }
    (record.status, start - opened)
}

/// The faults that the manual lists as undetectable.
fn is_undetectable(firmware: Firmware, habit: Habit, clients: Clients, connected_s: u64) -> bool {
    match firmware {
        // The connection at the start had been active for less than a minute. The margin is the time that a connection
        // can be silent.
        Firmware::BootLoop => habit.sleeps() || habit == Habit::UnreliableLink && connected_s < 90,
        Firmware::Hang => {
            clients == Clients::SecondConnection
                && matches!(habit, Habit::LongKeepAlive | Habit::NapsWithoutDisconnect)
        }
        _ => false,
    }
}

#[test]
fn healthy_firmware_always_passes_and_bad_firmware_only_where_it_is_undetectable() {
    let habits = [
        Habit::AlwaysConnected,
        Habit::UnreliableLink,
        Habit::LongKeepAlive,
        Habit::SleepsWithDisconnect,
        Habit::SleepsWithoutDisconnect,
        Habit::NapsWithoutDisconnect,
    ];
    for (firmware, expected) in [
        (Firmware::Healthy, RolloutStatus::Succeeded),
        (Firmware::SlowToInstall, RolloutStatus::Succeeded),
        (Firmware::BootLoop, RolloutStatus::Restarting),
        (Firmware::Hang, RolloutStatus::Silent),
        (Firmware::Reverting, RolloutStatus::Reverted),
        (Firmware::FailingLate, RolloutStatus::Reported),
    ] {
        for habit in habits {
            for seed in 0..if habit == Habit::UnreliableLink { 102 } else { 6 } {
                let clients =
                    [Clients::FixedId, Clients::RandomIds, Clients::SecondConnection][seed as usize % 3];
                let (status, connected_s) = first_wave(firmware, habit, clients, seed);
                let may_pass = is_undetectable(firmware, habit, clients, connected_s);
                assert!(
                    status == expected || may_pass && status == RolloutStatus::Succeeded,
                    "{firmware:?}, {habit:?}, {clients:?}, seed {seed}: {status:?}"
                );
            }
        }
    }
}

/// A device failed as `silent` after its updater had disconnected, although its application stayed online.
#[test]
fn other_connections_prove_health_only_after_the_updater_has_sent_disconnect() {
    let spec = RolloutSpec::new(patch_spec("100%").payload, false);
    let record = RolloutRecord::new(RolloutStatus::Watching, 0, at(102), 1);
    let verdict = |end: Option<BlamelessEnd>, open: &[DeviceConnection], active: u64| {
        let mut judged = JudgedConnections::default();
        judged.note(&connection(100, "updater"), end.map(|end| (end, at(105))), 0);
        let monitoring =
            MonitoringRecord { last_online_time: Some(at(active)), ..MonitoringRecord::default() };
        let seen = DeviceObservation { done: ConditionValue::Holds, ..judged.observe(open, &monitoring, 0) };
        decide(&spec, &record, &seen, at(APPROVAL_S), at(0)).unwrap()
    };
    let application = [DeviceConnection { is_subscribed: false, ..connection(0, "application") }];
    let orderly = Some(BlamelessEnd::Orderly);
    assert_eq!(verdict(orderly, &application, 105), RolloutStatus::Succeeded);
    assert_eq!(verdict(orderly, &[], 2000), RolloutStatus::Succeeded);
    assert_eq!(verdict(orderly, &[], 105), RolloutStatus::Silent);
    assert_eq!(verdict(None, &application, 2000), RolloutStatus::Silent, "the updater crashed");
}

/// A controller that restarted with DISCONNECT and never returned passed, because the device had a second connection.
#[test]
fn other_connections_do_not_excuse_a_program_that_was_always_connected() {
    let spec = RolloutSpec::new(patch_spec("100%").payload, false);
    let steady_s = 30;
    let record = RolloutRecord { steady_s, ..RolloutRecord::new(RolloutStatus::Watching, 0, at(102), 1) };
    let mut judged = JudgedConnections::default();
    judged.note(&connection(1, "controller"), Some((BlamelessEnd::Orderly, at(105))), steady_s);
    let agent = [DeviceConnection { is_subscribed: false, ..connection(0, "agent") }];
    let monitoring = MonitoringRecord { last_online_time: Some(at(2000)), ..MonitoringRecord::default() };
    let seen =
        DeviceObservation { done: ConditionValue::Holds, ..judged.observe(&agent, &monitoring, steady_s) };
    assert_eq!(decide(&spec, &record, &seen, at(APPROVAL_S), at(0)), Some(RolloutStatus::Silent));
}

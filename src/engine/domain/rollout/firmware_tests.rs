//! Crosses kinds of firmware with connection habits, on a driven clock and with the default `watch` and `timeout`.
//!
//! Any open connection used to count as success, so boot loops and hangs reached every device.

use super::decision::{ConditionValue, DeviceObservation, decide};
use super::health::{BlamelessEnd, ConnectionHistory, ConnectionNews, steady_s};
use super::record::{RolloutRecord, RolloutStatus};
use super::spec::RolloutSpec;
use super::tests::patch_spec;
use crate::domain::device_command::CommandId;
use crate::domain::timestamp::Timestamp;

/// How long the rollout waits for approval after it has started the device.
const APPROVAL_S: u64 = 3 * 3600;
const AWAKE_S: u64 = 5;
const SLEEP_S: u64 = 900;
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
}

impl Habit {
    fn sleeps(self) -> bool {
        matches!(self, Self::SleepsWithDisconnect | Self::SleepsWithoutDisconnect)
    }
}

fn at(second: u64) -> Timestamp {
    Timestamp::default().plus_seconds(second)
}

/// A device, and what the catalog and the leader know about it. Times are in seconds.
struct Simulation {
    firmware: Firmware,
    habit: Habit,
    dice: u64,
    /// When the device opened the connection that it uses.
    opened: Option<u64>,
    connects_at: u64,
    sent_at: u64,
    installed_at: Option<u64>,
    /// The connection in the catalog, which outlives the device's own until the keep-alive ends it.
    listed: Option<u64>,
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
        let keep_alive_s = if self.habit == Habit::LongKeepAlive { 1200 } else { 30 };
        let is_hung = self.firmware == Firmware::Hang && self.seen.done == ConditionValue::Holds;
        // Every installation restarts the device twice.
        if matches!(self.age(now), Some(0 | 20)) && !is_hung {
            self.drop_connection(now + BOOT_S);
        }
        match self.opened {
            _ if is_hung => {}
            None if now >= self.connects_at => {
                (self.opened, self.listed, self.sent_at) = (Some(now), Some(now), now);
                self.seen.history.note(&ConnectionNews::opened(at(now)), self.steady_s);
            }
            None => {}
            Some(opened) => self.use_connection(opened, keep_alive_s, now),
        }
        self.listed.take_if(|_| now > self.sent_at + keep_alive_s * 3 / 2);
        self.seen.connected_since = self.listed.map(at);
        if now.is_multiple_of(MONITORING_S) {
            self.seen.active_at = Some(at(self.sent_at));
        }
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
            self.drop_connection(now + SLEEP_S);
            if self.habit == Habit::SleepsWithDisconnect {
                self.listed = None;
                self.seen
                    .history
                    .note(&ConnectionNews::ended(at(opened), BlamelessEnd::Orderly, at(now)), self.steady_s);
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
fn first_wave(firmware: Firmware, habit: Habit, seed: u64) -> (RolloutStatus, u64) {
    let spec = RolloutSpec::new(patch_spec("100%").payload, false);
    let mut device = Simulation {
        firmware,
        habit,
        dice: seed,
        opened: None,
        connects_at: 0,
        sent_at: 0,
        installed_at: None,
        listed: None,
        steady_s: 0,
        seen: DeviceObservation::default(),
    };
    let (mut start, earliest) = (0, 2000 + device.roll(2000));
    while start < earliest || device.listed.is_none() {
        start += 1;
        device.tick(start);
    }
    let opened = device.listed.unwrap();
    device.steady_s = steady_s(spec.watch_s, at(opened), device.seen.active_at, at(start));
    device.seen.history = ConnectionHistory::default();
    device.installed_at = Some(start + if firmware == Firmware::SlowToInstall { 2400 } else { 30 });
    let mut record = RolloutRecord {
        status: RolloutStatus::Started,
        wave: 0,
        at: at(start),
        start_index: 1,
        command: CommandId(0),
        steady_s: device.steady_s,
    };
    for now in start + 1..start + APPROVAL_S {
        device.tick(now);
        if let Some(status) = decide(&spec, &record, &device.seen, at(now), at(0)) {
            record = RolloutRecord { status, at: at(now), ..record };
        }
    }
    (record.status, start - opened)
}

#[test]
fn healthy_firmware_always_passes_and_bad_firmware_only_where_it_is_undetectable() {
    let habits = [
        Habit::AlwaysConnected,
        Habit::UnreliableLink,
        Habit::LongKeepAlive,
        Habit::SleepsWithDisconnect,
        Habit::SleepsWithoutDisconnect,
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
            for seed in 0..if habit == Habit::UnreliableLink { 100 } else { 5 } {
                let (status, connected_s) = first_wave(firmware, habit, seed);
                // The manual lists this: the connection at the start had been active for less than a minute. The
                // margin is the time that a connection can be silent.
                let is_young = habit.sleeps() || habit == Habit::UnreliableLink && connected_s < 90;
                let is_undetectable = firmware == Firmware::BootLoop && is_young;
                assert!(
                    status == expected || is_undetectable && status == RolloutStatus::Succeeded,
                    "{firmware:?}, {habit:?}, seed {seed}: {status:?}"
                );
            }
        }
    }
}

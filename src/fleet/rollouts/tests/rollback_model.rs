//! A seeded model test: whatever happens before and during a rollback, no device keeps the bad values unless the
//! rollback lists it, and each restored device has its own previous values and all its other keys.
//!
//! The model watches only the stored configs. `ROOKERY_ROLLOUT_RUNS` and `ROOKERY_TEST_SEED` select the seeds.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use rookery_engine::domain::catalog::{Catalog, Change, Command};
use rookery_engine::domain::connection_event::End;
use rookery_engine::domain::id::DeviceId;
use rookery_engine::domain::kind::Kind;
use rookery_engine::domain::quota::CatalogLimits;
use rookery_engine::domain::rollout::change::RolloutAction;
use rookery_engine::domain::rollout::family::RolloutLinks;
use rookery_engine::domain::rollout::progress::Rollout;
use rookery_engine::domain::rollout::record::RolloutStatus;
use rookery_engine::domain::rollout::spec::{Portion, RolloutPayload, RolloutSpec, parse_waves};
use rookery_engine::domain::session::SessionId;
use rookery_engine::store::FORMATS;

use super::cluster::{SimulatedCluster, registry};
use super::devices::{close, open, subscribe};

const DEVICES: usize = 8;
const KEYS: [&str; 2] = ["url", "version"];
const BAD_PATCH: &str = r#"{"url":"bad","version":"bad"}"#;
const OTHER_PATCH: &str = r#"{"version":"other"}"#;

type Config = BTreeMap<String, String>;

fn bad_keys(config: &Config) -> usize {
    config.values().filter(|it| *it == "bad").count()
}

struct WatchedDevice {
    id: DeviceId,
    connection: Option<SessionId>,
    is_disabled: bool,
    config: Config,
    /// The config before the bad patch first reached the device.
    original: Option<Config>,
}

struct RollbackModel {
    random: StdRng,
    cluster: SimulatedCluster,
    devices: Vec<WatchedDevice>,
    family: Vec<String>,
    /// The linked rollouts with another patch.
    others: Vec<String>,
    rollback: Option<Arc<Rollout>>,
    /// The situations that the run has reached.
    reached: BTreeSet<&'static str>,
}

impl RollbackModel {
    fn new(seed: u64) -> Self {
        let mut model = Self {
            random: StdRng::seed_from_u64(seed),
            cluster: SimulatedCluster::new(CatalogLimits::default(), FORMATS.newest()),
            devices: Vec::new(),
            family: Vec::new(),
            others: Vec::new(),
            rollback: None,
            reached: BTreeSet::new(),
        };
        for number in 0..DEVICES {
            let device = model.create_device(DeviceId::new(format!("d{number}")));
            model.devices.push(device);
            for key in ["url", "version", "site"] {
                if model.below(3) > 0 {
                    model.set(number, key);
                }
            }
            if model.below(3) > 0 {
                model.toggle_connection(number);
            }
        }
        model.start(BAD_PATCH, String::new());
        model
    }

    fn below(&mut self, limit: usize) -> usize {
        self.random.random_range(0..limit)
    }

    fn create_device(&mut self, id: DeviceId) -> WatchedDevice {
        self.cluster.create_device(&id, true);
        WatchedDevice { id, connection: None, is_disabled: false, config: Config::new(), original: None }
    }

    fn any_member(&mut self) -> String {
        let position = self.below(self.family.len());
        self.family[position].clone()
    }

    fn start(&mut self, patch: &str, selector: String) {
        let payload = RolloutPayload::Patch { part: "".into(), patch: patch.to_owned() };
        let spec = match self.below(5) {
            0 => RolloutSpec::bulk_change(payload, None),
            1 => RolloutSpec::new(payload, true),
            _ => RolloutSpec {
                waves: parse_waves(&["3", "100%"].map(str::to_owned)).unwrap(),
                timeout_s: 3,
                watch_s: 0,
                failures_max: Portion::ALL,
                ..RolloutSpec::new(payload, false)
            },
        };
        let name = format!("change-{}", self.family.len() + self.others.len());
        self.cluster.start(&name, RolloutSpec { selector, ..spec }).unwrap();
        let names = if patch == BAD_PATCH { &mut self.family } else { &mut self.others };
        names.push(name);
    }

    fn start_linked(&mut self, patch: &str) {
        let test = [r#"== "failed""#, r#"== """#, r#"!= """#][self.below(3)];
        let selector = format!("rollout({:?}) {test}", self.any_member());
        self.start(patch, selector);
    }

    /// A change of one device's config.
    fn set(&mut self, number: usize, key: &str) {
        let value = self.below(3).to_string();
        let device = &mut self.devices[number];
        device.config.insert(key.to_owned(), value);
        self.cluster.store(&device.id, Kind::Config, &serde_json::to_string(&device.config).unwrap());
    }

    fn toggle_connection(&mut self, number: usize) {
        let (device, cluster) = (&mut self.devices[number], &mut self.cluster);
        if let Some(connection) = device.connection.take() {
            close(cluster, connection, End::Disconnected);
        } else if !device.is_disabled {
            let connection = open(cluster, &device.id, "app");
            subscribe(cluster, connection);
            device.connection = Some(connection);
        }
    }

    fn toggle_disabled(&mut self, number: usize) {
        let device = &mut self.devices[number];
        (device.is_disabled, device.connection) = (!device.is_disabled, None);
        self.cluster.set_disabled(&device.id, device.is_disabled);
    }

    fn disturb(&mut self) {
        let (number, is_rolling_back) = (self.below(DEVICES), self.rollback.is_some());
        let may_start = !is_rolling_back && self.family.len() + self.others.len() < 8;
        match self.below(20) {
            0..4 => self.toggle_connection(number),
            4..7 => {
                let device = &self.devices[number];
                self.cluster.store(&device.id, Kind::State, &serde_json::to_string(&device.config).unwrap());
            }
            7..9 => self.toggle_disabled(number),
            9..12 => {
                let key = ["url", "version", "site", "site"][self.below(4)];
                self.set(number, key);
            }
            12 => {
                let id = self.devices[number].id.clone();
                self.cluster.mutate(Change::DeleteDevice { id: id.clone() });
                self.devices[number] = self.create_device(id);
            }
            13..15 if may_start => self.start_linked(BAD_PATCH),
            15 if may_start => self.start_linked(OTHER_PATCH),
            16 => {
                let resume = RolloutAction::Resume { accept_failures: true };
                let action = [RolloutAction::Pause, RolloutAction::Cancel, resume][self.below(3)].clone();
                let name = self.any_member();
                let _finished = self.cluster.control(&name, action);
            }
            17 => {
                let catalog = &self.cluster.catalog;
                assert_eq!(Catalog::from_records(catalog.stamp(), catalog.records()).as_ref(), Ok(catalog));
            }
            _ => {
                self.cluster.elect();
                self.observe();
            }
        }
    }

    /// Accounts for every config that the leader has stored.
    fn observe(&mut self) {
        for device in &mut self.devices {
            let config: Config = serde_json::from_str(&self.cluster.config(&device.id)).unwrap_or_default();
            let before = std::mem::replace(&mut device.config, config.clone());
            let mut with_other_patch = before.clone();
            with_other_patch.insert("version".to_owned(), "other".to_owned());
            if config == before {
                continue;
            }
            if bad_keys(&config) == KEYS.len() {
                assert!(self.rollback.is_none(), "{} got the bad values after the rollback", device.id);
                device.original.get_or_insert(before);
            } else if config != with_other_patch {
                assert_eq!(bad_keys(&before), KEYS.len(), "the rollback has undone a newer change");
                let (mut expected, original) = (before, device.original.clone().unwrap());
                expected.retain(|key, _| !KEYS.contains(&key.as_str()));
                expected.extend(original.into_iter().filter(|(key, _)| KEYS.contains(&key.as_str())));
                assert_eq!(config, expected, "{}", device.id);
                self.reached.insert(match device.connection {
                    _ if device.is_disabled => "disabled",
                    Some(_) => "online",
                    None => "asleep",
                });
            }
        }
    }

    /// Anything can happen between a decision and its log entry, and the entry can be lost.
    fn pass_second(&mut self, meanwhile: impl FnOnce(&mut Self)) {
        self.cluster.pass_time(1);
        self.cluster.decide();
        meanwhile(self);
        if self.below(8) > 0 {
            self.cluster.repeat_proposal();
        }
        self.observe();
    }

    fn pass_disturbed_second(&mut self) {
        self.pass_second(|model| {
            while model.below(3) > 0 {
                model.disturb();
            }
        });
    }

    fn roll_back(&mut self) {
        if self.below(3) == 0 {
            let limits = CatalogLimits { rollout_records_max: 1, ..CatalogLimits::default() };
            self.cluster.apply(Command::SetLimits(limits)).unwrap();
        }
        let running: Vec<_> = self.cluster.catalog.unfinished_rollouts().map(|it| it.name.clone()).collect();
        let name = self.any_member();
        let rollback = self.cluster.roll_back(&name, None).unwrap();
        assert_eq!(
            (rollback.name.as_str(), rollback.references.len()),
            ("change-0-rollback", self.family.len())
        );
        let uncovered =
            RolloutLinks::new(self.cluster.catalog.rollouts_of(&registry())).uncovered_by(&rollback);
        assert_eq!(uncovered, self.others);
        for name in running {
            let is_member = rollback.references.contains(&name);
            assert_eq!(self.cluster.rollout(&name).unwrap().state.is_finished(), is_member, "{name}");
            self.reached.insert(if is_member { "running" } else { "uncovered" });
        }
        self.rollback = Some(rollback);
    }

    /// The quota can archive the rollback as soon as it has finished.
    fn finished_rollback(&self) -> Option<Arc<Rollout>> {
        self.cluster.finished.iter().find(|it| it.is_rollback).cloned()
    }

    fn run(mut self) -> BTreeSet<&'static str> {
        for _ in 0..2 + self.below(15) {
            self.pass_disturbed_second();
        }
        self.pass_second(Self::roll_back);
        for _ in 0..200 {
            if self.finished_rollback().is_none() {
                self.pass_disturbed_second();
            }
        }
        let rollback = self.finished_rollback().expect("the rollback finishes");
        for number in 0..DEVICES {
            if self.devices[number].is_disabled {
                self.toggle_disabled(number);
            }
            if self.devices[number].connection.is_none() {
                self.toggle_connection(number);
            }
        }
        for _ in 0..5 {
            self.pass_second(|_| ());
        }
        for device in self.devices.iter().filter(|it| bad_keys(&it.config) > 0) {
            let status = rollback.records.get(&device.id).map(|it| it.status);
            assert_eq!(
                (status, bad_keys(&device.config)),
                (Some(RolloutStatus::PartlyOverridden), 1),
                "{}",
                device.id
            );
            self.reached.insert("overridden");
        }
        self.reached
    }
}

#[test]
fn a_rollback_leaves_no_device_with_the_bad_values() {
    let variable =
        |name, default: u64| std::env::var(name).map_or(default, |value| value.parse().expect(name));
    let (first, mut reached) = (variable("ROOKERY_TEST_SEED", 1), BTreeSet::new());
    for seed in (first..).take(variable("ROOKERY_ROLLOUT_RUNS", 0).max(200) as usize) {
        println!("seed {seed}");
        let _thresholds = rookery_thresholds::select_on_this_thread(seed.is_multiple_of(2));
        reached.extend(RollbackModel::new(seed).run());
    }
    assert_eq!(
        Vec::from_iter(reached),
        ["asleep", "disabled", "online", "overridden", "running", "uncovered"]
    );
}

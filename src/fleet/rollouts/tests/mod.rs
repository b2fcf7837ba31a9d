//! A seeded model test of rollouts and bulk changes, on the real catalog and the leader's real decisions.
//!
//! The test looks for bugs in the interaction of rules that are correct alone. An [`operator`] and the [`devices`]
//! act at random on a [`cluster`] with a driven clock, small quotas and changing leaders. The [`checker`] compares what
//! the devices are sent with a loop over unlimited mailboxes. [`cost`] tests that bulk commands do not delay rollouts.
//! [`exposure`] checks that waves and rollbacks limit the damage of a bad change.
//! [`overrides`] tests a newer patch for a device that has already started, and [`upgrade`] the data of format 6.
//! [`rollback_model`] rolls back under random faults, and [`rollback_cases`] tests each rule of a rollback.
//!
//! `ROOKERY_ROLLOUT_RUNS` sets the number of seeds, and `ROOKERY_TEST_SEED` the first one. Even seeds use the tiny
//! thresholds.

mod checker;
pub mod cluster;
mod cost;
mod devices;
mod exposure;
mod operator;
mod overrides;
mod rollback_cases;
mod rollback_model;
mod upgrade;

use std::collections::BTreeSet;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use rookery_engine::domain::catalog::Catalog;
use rookery_engine::domain::quota::CatalogLimits;
use rookery_engine::store::FORMATS;

use checker::Property;
use cluster::SimulatedCluster;
use devices::SimulatedDevice;
use operator::OperatorChange;

const DEVICES: usize = 4;
/// How long the operator acts.
const ACTIVE_S: u64 = 40;
/// How long everything may then take to finish.
const SETTLING_MAX_S: u64 = 400;
/// When boot loops are repaired. A restarting device acknowledges too few commands to empty its mailbox in time.
const BOOT_LOOP_MAX_S: u64 = 60;

struct World {
    random: StdRng,
    cluster: SimulatedCluster,
    /// Includes deleted devices, whose IDs can be used again.
    devices: Vec<SimulatedDevice>,
    /// Oldest first. A change's position is its payload, and the value of each key that it patches.
    changes: Vec<OperatorChange>,
    violations: Vec<(Property, String)>,
}

impl World {
    fn new(seed: u64, format: u32) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let usual = CatalogLimits::default();
        let limits = CatalogLimits {
            commands_per_device_max: [2, 4][random.random_range(0..2_usize)],
            command_bytes_max: [2500, usual.command_bytes_max][random.random_range(0..2_usize)],
            rollout_records_max: [20, usual.rollout_records_max][random.random_range(0..2_usize)],
            ..usual
        };
        let cluster = SimulatedCluster::new(limits, format);
        let mut world =
            Self { random, cluster, devices: Vec::new(), changes: Vec::new(), violations: Vec::new() };
        for number in 0..DEVICES {
            world.create_device(&format!("d{number}"));
        }
        // The health checks need connections that have lasted.
        world.run_devices();
        world.cluster.pass_time(60);
        world
    }

    fn chance(&mut self, one_in: u32) -> bool {
        self.random.random_range(0..one_in) == 0
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.random.random_range(0..choices.len())]
    }

    /// One round of the leader. Returns whether the next one would follow at once.
    fn lead(&mut self) -> bool {
        let before = self.cluster.catalog.rollouts_of(&cluster::registry()).to_vec();
        let wait = self.cluster.round();
        self.observe();
        self.check_history(&before);
        wait.is_zero()
    }

    fn elect(&mut self) {
        self.cluster.elect();
        self.observe();
        // An election may hide a boot loop.
        self.devices.iter_mut().for_each(|device| device.must_fail_in = None);
    }

    fn pass_second(&mut self) {
        self.cluster.pass_time(1);
        self.run_devices();
        for _ in 0..5 {
            if !self.lead() {
                break;
            }
        }
        self.check_open_rollouts();
    }

    fn run(mut self) -> Vec<(Property, String)> {
        for _ in 0..ACTIVE_S {
            while self.chance(2) {
                self.operate();
            }
            self.pass_second();
        }
        let catalog = &self.cluster.catalog;
        assert_eq!(Catalog::from_records(catalog.stamp(), catalog.records()).as_ref(), Ok(catalog));
        self.remove_obstacles();
        for second in 0..SETTLING_MAX_S {
            if second == BOOT_LOOP_MAX_S {
                self.changes.iter_mut().for_each(|change| change.has_boot_loop = false);
                self.devices.iter_mut().for_each(|device| device.must_fail_in = None);
            }
            if self.cluster.catalog.unfinished_rollouts().next().is_none() {
                return self.violations;
            }
            self.resume_all();
            self.pass_second();
        }
        let open: Vec<_> = self.cluster.catalog.unfinished_rollouts().cloned().collect();
        self.violate(Property::Finishes, format!("{open:?}"));
        self.violations
    }
}

fn violations(seed: u64, format: u32) -> Vec<(Property, String)> {
    let _thresholds = rookery_thresholds::select_on_this_thread(seed.is_multiple_of(2));
    World::new(seed, format).run()
}

#[test]
fn rollouts_and_bulk_changes_account_for_every_device() {
    let variable =
        |name, default: u64| std::env::var(name).map_or(default, |value| value.parse().expect(name));
    let first = variable("ROOKERY_TEST_SEED", 1);
    let fails = |seed: &u64| {
        let found = std::panic::catch_unwind(|| violations(*seed, FORMATS.newest()).into_iter().next());
        let first = found.unwrap_or_else(|_| Some((Property::Finishes, "the run has panicked".to_owned())));
        first.inspect(|violation| eprintln!("seed {seed}: {violation:?}")).is_some()
    };
    let failed: Vec<_> =
        (first..first + variable("ROOKERY_ROLLOUT_RUNS", 20)).filter(fails).take(10).collect();
    assert!(failed.is_empty(), "failed seeds: {failed:?}");
}

#[test]
fn the_model_finds_the_faults_of_format_7() {
    expect_violations(7, &[Property::WaveBound, Property::Rollback]);
}

fn expect_violations(format: u32, properties: &[Property]) {
    let mut missing: BTreeSet<Property> = properties.iter().copied().collect();
    for seed in 1..=300 {
        for (property, text) in violations(seed, format) {
            if missing.remove(&property) {
                println!("seed {seed}: {property:?}: {text}");
            }
        }
        if missing.is_empty() {
            return;
        }
    }
    panic!("no seed violates {missing:?}");
}

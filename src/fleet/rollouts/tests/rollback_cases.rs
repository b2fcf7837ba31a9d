//! One test for each rule of a rollback.

use std::sync::Arc;

use rookery_engine::domain::catalog::{Change, Command, Rejection};
use rookery_engine::domain::id::DeviceId;
use rookery_engine::domain::kind::Kind;
use rookery_engine::domain::quota::CatalogLimits;
use rookery_engine::domain::rollout::change::RolloutAction;
use rookery_engine::domain::rollout::family::{RollbackError, RolloutLinks};
use rookery_engine::domain::rollout::progress::{Rollout, RolloutState};
use rookery_engine::domain::rollout::spec::{CommandTemplate, RolloutPayload, RolloutSpec};
use rookery_engine::store::FORMATS;

use super::cluster::{SimulatedCluster, registry};
use super::devices::{open, subscribe};
use crate::fleet::rollouts::rollback::RollbackSummary;

const BAD: &str = r#"{"url":"b","v":2}"#;
const OLD: &str = r#"{"url":"a","v":1}"#;

fn device(number: usize) -> DeviceId {
    DeviceId::new(format!("d{number}"))
}

fn patch(json: &str) -> RolloutPayload {
    RolloutPayload::Patch { part: "".into(), patch: json.to_owned() }
}

fn immediate(json: &str, selector: &str) -> RolloutSpec {
    RolloutSpec { selector: selector.to_owned(), ..RolloutSpec::new(patch(json), true) }
}

impl SimulatedCluster {
    /// One device for each config. An empty text means no config.
    fn with_configs(configs: &[&str], format: u32) -> Self {
        let mut cluster = Self::new(CatalogLimits::default(), format);
        for (number, config) in configs.iter().enumerate() {
            cluster.create_device(&device(number), true);
            if !config.is_empty() {
                cluster.store(&device(number), Kind::Config, config);
            }
        }
        cluster
    }

    fn settle(&mut self) {
        for _ in 0..10 {
            self.pass_time(1);
            self.round();
        }
    }

    fn run(&mut self, name: &str, spec: RolloutSpec) {
        self.start(name, spec).unwrap();
        self.settle();
    }

    fn undo(&mut self, name: &str, config: Option<&str>) -> Arc<Rollout> {
        let name = self.roll_back(name, config).unwrap().name.clone();
        self.settle();
        self.rollout(&name).filter(|it| it.state == RolloutState::Done).unwrap()
    }

    fn configs<const COUNT: usize>(&self) -> [String; COUNT] {
        std::array::from_fn(|number| self.config(&device(number)))
    }

    fn rejection_of(&mut self, name: &str, config: Option<&str>) -> RollbackError {
        let before = self.catalog.rollouts_of(&registry()).to_vec();
        let Err(Rejection::Rollback(error)) = self.roll_back(name, config) else {
            panic!("{name} was rolled back")
        };
        assert_eq!(self.catalog.rollouts_of(&registry()), before, "nothing changes");
        error
    }

    fn limit_records(&mut self, rollout_records_max: u64) {
        self.apply(Command::SetLimits(CatalogLimits { rollout_records_max, ..CatalogLimits::default() }))
            .unwrap();
    }
}

#[test]
fn each_device_gets_its_own_values_from_before_the_first_change() {
    let mut cluster =
        SimulatedCluster::with_configs(&[OLD, OLD, r#"{"site":1,"v":0.10}"#, ""], FORMATS.newest());
    cluster.run("fw", immediate(BAD, r#"device.id != "d3""#));
    cluster.run("retry", immediate(BAD, r#"rollout("fw") != "skipped""#));
    let planned = cluster.roll_back("retry", None).unwrap();
    let before = RollbackSummary::of(&cluster.catalog, &planned, cluster.now);
    let rollback = cluster.undo("fw", None);

    assert_eq!(cluster.configs(), [OLD, OLD, r#"{"site":1,"v":0.10}"#, "{}"]);
    assert_eq!((rollback.id, rollback.name.as_str()), (planned.id, "fw-rollback"));
    assert_eq!(rollback.references, ["fw", "retry"]);
    assert_eq!(cluster.rollout("retry").unwrap().rolled_back_by.as_deref(), Some("fw-rollback"));
    let restores = [(OLD, 2), (r#"{"url":null,"v":0.10}"#, 1), (r#"{"url":null,"v":null}"#, 1)];
    let restores = restores.map(|(config, devices)| (config.to_owned(), devices));
    let after = RollbackSummary::of(&cluster.catalog, &rollback, cluster.now);
    assert_eq!((before.pending, after.pending), (4, 0));
    assert_eq!([before.restores, after.restores], [restores.clone(), restores]);
}

#[test]
fn a_device_with_newer_values_is_skipped() {
    let mut cluster = SimulatedCluster::with_configs(&[OLD; 4], FORMATS.newest());
    cluster.run("fw", immediate(BAD, ""));
    cluster.run("fix", immediate(r#"{"url":"c","v":3}"#, r#"device.id == "d0""#));
    for (number, config) in [(1, r#"{"url":"b","v":3}"#), (2, OLD), (3, "text")] {
        cluster.store(&device(number), Kind::Config, config);
    }
    let (configs, rollback) = (cluster.configs::<4>(), cluster.undo("fw", None));
    let outcome = |number| {
        let record = rollback.records.get(&device(number)).unwrap();
        (record.status.reason(), rollback.overrides.name_for(record))
    };
    let expected = [("overridden", "fix"), ("partly_overridden", ""), ("unchanged", ""), ("overridden", "")];
    assert_eq!(([0, 1, 2, 3].map(outcome), cluster.configs()), (expected, configs));
}

#[test]
fn a_device_that_ran_the_values_before_is_never_sent_older_ones() {
    for (config, expected) in [(None, [BAD, "{}"]), (Some(OLD), [BAD, BAD])] {
        let mut cluster = SimulatedCluster::with_configs(&[BAD, ""], FORMATS.newest());
        for number in 0..2 {
            cluster.store(&device(number), Kind::State, BAD);
        }
        cluster.run("fw", RolloutSpec::new(patch(BAD), false));
        assert_eq!(cluster.rollout("fw").unwrap().records.total().skipped, 2);
        cluster.undo("fw", config);
        assert_eq!(cluster.configs(), expected);
    }
}

#[test]
fn a_device_that_reuses_an_id_is_untouched() {
    // A finished rollout, an unfinished one, and a bulk change that is paused.
    let bulk = RolloutSpec::bulk_change(patch(BAD), None);
    for spec in [immediate(BAD, ""), RolloutSpec { keep_open: true, ..immediate(BAD, "") }, bulk] {
        let mut cluster = SimulatedCluster::with_configs(&[OLD], FORMATS.newest());
        let is_bulk = spec.bulk;
        cluster.start("fw", spec).unwrap();
        while cluster.config(&device(0)) != BAD {
            cluster.round();
        }
        if !is_bulk {
            cluster.settle();
        }
        let _finished = cluster.control("fw", RolloutAction::Pause);
        cluster.mutate(Change::DeleteDevice { id: device(0) });
        cluster.create_device(&device(0), true);
        cluster.store(&device(0), Kind::Config, BAD);
        assert_eq!((cluster.undo("fw", None).records.count(), cluster.configs()), (0, [BAD.to_owned()]));
    }
}

#[test]
fn a_rollout_from_format_11_needs_the_old_values() {
    let mut cluster = SimulatedCluster::with_configs(&[OLD, ""], 11);
    cluster.run("fw", RolloutSpec { keep_open: true, ..immediate(BAD, "") });
    cluster.run("idle", RolloutSpec::new(patch(r#"{"x":1}"#), false));
    assert_eq!(cluster.catalog.rollout_record_count(), 2);
    cluster.catalog.enter_format(FORMATS.newest());
    cluster.create_device(&device(2), true);
    cluster.settle();

    assert_eq!(cluster.rejection_of("fw", None), RollbackError::NoPreviousValues("fw".into()));
    cluster.undo("fw", Some(OLD));
    assert_eq!(cluster.configs(), [OLD; 3]);
    assert_eq!(
        cluster.rejection_of("fw", Some("{\"v\":0}")),
        RollbackError::OtherValues("fw-rollback".into())
    );
    assert_eq!(cluster.undo("idle", None).records.count(), 0, "it had changed no device");
}

#[test]
fn commands_rollbacks_and_archived_rollouts_cannot_be_rolled_back() {
    let mut cluster = SimulatedCluster::with_configs(&[OLD], FORMATS.newest());
    cluster.run("old", immediate(r#"{"x":1}"#, ""));
    cluster.limit_records(5);
    cluster.run("fw", immediate(BAD, ""));
    assert_eq!(cluster.rejection_of("old", Some(OLD)), RollbackError::Discarded("old".into()));
    cluster.limit_records(1);
    assert_eq!(cluster.undo("fw", None).records.total().succeeded, 1, "the quota does not stop it");
    assert_eq!(cluster.rejection_of("fw-rollback", None), RollbackError::Rollback("fw-rollback".into()));
    cluster
        .start("reboot", RolloutSpec::bulk_change(RolloutPayload::Command(CommandTemplate::default()), None))
        .unwrap();
    assert_eq!(cluster.rejection_of("reboot", None), RollbackError::Command("reboot".into()));
}

#[test]
fn a_retry_keeps_its_records_as_long_as_its_original() {
    let mut cluster = SimulatedCluster::with_configs(&[OLD; 3], FORMATS.newest());
    cluster.run("fw", RolloutSpec { keep_open: true, ..immediate(BAD, r#"device.id == "d0""#) });
    let selector = r#"rollout("fw") == """#.to_owned();
    cluster.run("rest", RolloutSpec { selector, ..RolloutSpec::bulk_change(patch(BAD), None) });
    cluster.limit_records(cluster.catalog.rollout_record_count());
    cluster.run("unrelated", immediate(r#"{"x":1}"#, ""));
    cluster.undo("fw", None);
    assert_eq!(cluster.configs(), [OLD; 3]);
}

#[test]
fn a_linked_rollout_with_another_patch_continues_and_is_not_overridden() {
    let mut cluster = SimulatedCluster::with_configs(&[OLD], FORMATS.newest());
    cluster.run("earlier", immediate(OLD, ""));
    cluster.run("fw", immediate(BAD, r#"rollout("earlier") != """#));
    let selector = r#"rollout("fw") != """#.to_owned();
    cluster.run("next", RolloutSpec { selector, ..RolloutSpec::new(patch(r#"{"v":3}"#), false) });
    let rollback = cluster.undo("fw", Some(OLD));
    assert_eq!(RolloutLinks::new(cluster.catalog.rollouts_of(&registry())).uncovered_by(&rollback), ["next"]);
    let connection = open(&mut cluster, &device(0), "app");
    subscribe(&mut cluster, connection);
    cluster.settle();
    assert_eq!(cluster.configs(), [r#"{"url":"a","v":3}"#]);
}

#[test]
fn a_canceled_rollback_and_a_later_attempt_each_get_a_new_rollback() {
    let (mut cluster, long) = (SimulatedCluster::with_configs(&[OLD], FORMATS.newest()), "n".repeat(63));
    cluster.run(&long, immediate(BAD, ""));
    let first = cluster.roll_back(&long, None).unwrap();
    cluster.control(&first.name, RolloutAction::Cancel).unwrap();
    assert_eq!(first.name, format!("{}-rollback", &long[..54]));
    assert_eq!(cluster.undo(&long, None).name, format!("{}-rollback-2", &long[..52]));

    cluster.store(&device(0), Kind::Config, r#"{"v":5}"#);
    cluster.run("again", immediate(BAD, &format!("rollout({long:?}) != \"\"")));
    assert_eq!(cluster.undo("again", None).references, ["again"]);
    assert_eq!(cluster.configs(), [r#"{"v":5}"#]);
}

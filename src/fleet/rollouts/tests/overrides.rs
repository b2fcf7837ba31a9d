//! A bulk patch reaches a device that a rollout has already started, or is watching.

use std::collections::BTreeMap;

use rookery_engine::domain::catalog::Command;
use rookery_engine::domain::id::DeviceId;
use rookery_engine::domain::kind::Kind;
use rookery_engine::domain::quota::CatalogLimits;
use rookery_engine::domain::rollout::change::{DeviceStart, RolloutAction, RolloutStep};
use rookery_engine::domain::rollout::spec::{RolloutPayload, RolloutSpec};
use rookery_engine::store::FORMATS;

use super::cluster::SimulatedCluster;
use super::devices::stored_message;

const FIRMWARE: &str = r#"{"interval":1,"version":1}"#;

/// Reports a version, if there is one, and then lets the leader work.
fn run(cluster: &mut SimulatedCluster, device: &DeviceId, version: Option<usize>, seconds: u64) {
    if let Some(version) = version {
        let values = BTreeMap::from([("interval".to_owned(), 1), ("version".to_owned(), version)]);
        let state = stored_message(device, Kind::State, &values, cluster.now);
        cluster.apply(Command::SetPermanent(state)).unwrap();
    }
    for _ in 0..seconds {
        cluster.pass_time(1);
        cluster.round();
    }
}

/// The device's reason and overriding change. The device reports the versions `before` and `after` the bulk patch.
fn outcome(before: Option<usize>, bulk_patch: &str, after: Option<usize>) -> [String; 2] {
    let patch = |json: &str| RolloutPayload::Patch { part: "".into(), patch: json.to_owned() };
    let (mut cluster, device) =
        (SimulatedCluster::new(CatalogLimits::default(), FORMATS.newest()), DeviceId::new("d0"));
    cluster.create_device(&device, true);
    let failed_when = "state.version > 8".to_owned();
    let spec =
        RolloutSpec { failed_when, timeout_s: 10, watch_s: 9, ..RolloutSpec::new(patch(FIRMWARE), false) };
    cluster.start("firmware", spec).unwrap();
    let id = cluster.rollout("firmware").unwrap().id;
    let start = RolloutStep::Start(
        device.clone(),
        DeviceStart::Patch { config: FIRMWARE.into(), version: 0, previous: None },
    );
    cluster.control("firmware", RolloutAction::Steps { id, steps: vec![start] }).unwrap();
    run(&mut cluster, &device, before, 1);
    cluster.start("fix", RolloutSpec::bulk_change(patch(bulk_patch), None)).unwrap();
    run(&mut cluster, &device, None, 3);
    let rollout = cluster.rollout("firmware").unwrap();
    assert!(rollout.records.has_active(), "{rollout:?}");
    run(&mut cluster, &device, after, 20);

    let rollout = cluster.rollout("firmware").unwrap();
    let record = rollout.records.get(&device).unwrap();
    [record.status.reason(), rollout.overrides.name_for(record)].map(str::to_owned)
}

/// Such a device was skipped, so its wave took another device and the rollback missed it.
#[test]
fn a_newer_patch_does_not_override_a_started_or_watched_device() {
    let (whole, part) = (r#"{"interval":1,"version":2}"#, r#"{"version":2}"#);
    assert_eq!(outcome(None, whole, None), ["timeout", ""]);
    assert_eq!(outcome(Some(1), part, Some(2)), ["reverted", ""]);
    assert_eq!(outcome(Some(1), whole, Some(9)), ["reported", ""]);
    assert_eq!(outcome(None, r#"{"other":2}"#, None), ["timeout", ""]);
}

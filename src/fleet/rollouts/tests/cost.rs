//! Compares the time of a small rollout with and without open bulk commands, counted in slices of scans.

use rookery_engine::domain::id::DeviceId;
use rookery_engine::domain::quota::CatalogLimits;
use rookery_engine::domain::rollout::spec::{CommandTemplate, RolloutPayload, RolloutSpec};
use rookery_engine::store::FORMATS;

use super::cluster::SimulatedCluster;

/// All devices are offline, so each bulk command stays open. Most are deferred.
fn rollout_time_ms(bulk_commands: usize) -> u64 {
    let mut cluster = SimulatedCluster::new(
        CatalogLimits { commands_per_device_max: 8, ..CatalogLimits::default() },
        FORMATS.newest(),
    );
    for number in 0..40 {
        cluster.create_device(&DeviceId::new(format!("d{number}")), number < 3);
    }
    for number in 0..bulk_commands {
        let spec = RolloutSpec::bulk_change(RolloutPayload::Command(CommandTemplate::default()), None);
        cluster.start(&format!("command-{number}"), spec).unwrap();
    }
    while cluster.catalog.unfinished_rollouts().any(|it| it.is_applying()) {
        cluster.round();
    }
    assert_eq!(cluster.catalog.rollout_record_count(), 40 * bulk_commands as u64);

    // With tiny slices, the fleet takes as many as 5,000 devices do. A new leader has the most to scan.
    let _thresholds = rookery_thresholds::select_on_this_thread(true);
    cluster.elect();
    let patch = RolloutPayload::Patch { part: "".into(), patch: r#"{"version":2}"#.to_owned() };
    let selector = r#"device.labels.role == "pump""#.to_owned();
    let started_at = cluster.now;
    cluster.start("firmware", RolloutSpec { selector, ..RolloutSpec::new(patch, true) }).unwrap();
    while cluster.finished.is_empty() {
        cluster.round();
    }
    assert_eq!(cluster.finished[0].records.total().succeeded, 3);
    (cluster.finished[0].finished_at.unwrap().nanoseconds - started_at.nanoseconds) / 1_000_000
}

#[test]
fn open_bulk_commands_do_not_delay_a_rollout() {
    // With a shared CPU budget, the scans of a hundred bulk commands would make a rollout a hundred times slower.
    let (alone, crowded) = (rollout_time_ms(0), rollout_time_ms(100));
    assert!(crowded <= 2 * alone, "{crowded} ms instead of {alone} ms");
}

//! Rollouts and bulk changes before and during the switch from format 6 to format 7.

use rookery_engine::domain::id::DeviceId;
use rookery_engine::domain::quota::CatalogLimits;
use rookery_engine::domain::rollout::spec::{CommandTemplate, RolloutPayload, RolloutSpec};
use rookery_outputs::expression::STACK_BYTES;

use super::cluster::SimulatedCluster;

/// A cluster of format 6 with two offline devices, each with room for two commands.
fn cluster_of_format_6() -> SimulatedCluster {
    let limits = CatalogLimits { commands_per_device_max: 2, ..CatalogLimits::default() };
    let mut cluster = SimulatedCluster::new(limits, 6);
    for id in ["d0", "d1"] {
        cluster.create_device(&DeviceId::new(id), true);
    }
    cluster
}

fn bulk_command() -> RolloutSpec {
    RolloutSpec::bulk_change(RolloutPayload::Command(CommandTemplate::default()), None)
}

#[test]
fn a_pass_that_spans_the_switch_records_its_deferred_devices_and_ends() {
    let mut cluster = cluster_of_format_6();
    for name in ["first", "second", "third"] {
        cluster.start(name, bulk_command()).unwrap();
        while cluster.rollout(name).unwrap().is_applying() {
            cluster.round();
        }
    }
    let deferred = |cluster: &SimulatedCluster| {
        let rollout = cluster.rollout("third").unwrap();
        (rollout.bulk.has_deferred, rollout.pending.devices, rollout.deferred_devices())
    };
    assert_eq!(deferred(&cluster), (true, 2, 0));

    // The leader still has the pass of the last round.
    cluster.catalog.enter_format(7);
    for _ in 0..5 {
        cluster.round();
    }
    assert_eq!(deferred(&cluster), (false, 0, 2));
    assert!(!cluster.round().is_zero(), "the leader must become idle");
}

/// The devices that a new bulk command counts.
fn initial_matches(has_format_7: bool, selector: &'static str) -> u64 {
    let count = move || {
        let mut cluster = cluster_of_format_6();
        if has_format_7 {
            cluster.catalog.enter_format(7);
        }
        cluster.start("typed", RolloutSpec { selector: selector.to_owned(), ..bulk_command() }).unwrap();
        cluster.rollout("typed").unwrap().initial_matches
    };
    std::thread::Builder::new().stack_size(STACK_BYTES).spawn(count).unwrap().join().unwrap()
}

#[test]
fn a_selector_that_every_release_accepts_sees_the_type_only_from_format_7_on() {
    let by_index = r#"device["type"] == "device""#;
    assert_eq!([initial_matches(false, by_index), initial_matches(true, by_index)], [0, 2]);
    assert_eq!(initial_matches(false, r#"device["id"] == "d0""#), 1);
    // The API counts the devices first, and then waits for format 7.
    assert_eq!(initial_matches(false, r#"device.type == "device""#), 2);
}

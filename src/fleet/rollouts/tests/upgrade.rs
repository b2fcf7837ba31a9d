//! Rollouts and bulk changes before and during the switch from format 6 to format 7.

use rookery_engine::domain::id::DeviceId;
use rookery_engine::domain::quota::CatalogLimits;
use rookery_engine::domain::rollout::spec::{CommandTemplate, RolloutPayload, RolloutSpec};

use super::cluster::SimulatedCluster;

/// A cluster of format 6 with two offline devices, each with room for two commands.
fn cluster_of_format_6() -> SimulatedCluster {
    let limits = CatalogLimits { commands_per_device_max: 2, ..CatalogLimits::default() };
    let mut cluster = SimulatedCluster::new(limits, false);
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
    cluster.catalog.enter_format_7();
    for _ in 0..5 {
        cluster.round();
    }
    assert_eq!(deferred(&cluster), (false, 0, 2));
    assert!(!cluster.round().is_zero(), "the leader must become idle");
}

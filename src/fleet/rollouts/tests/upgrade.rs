//! Bulk commands that a leader of format 6 has left unfinished.

use rookery_engine::domain::id::DeviceId;
use rookery_engine::domain::quota::CatalogLimits;
use rookery_engine::domain::rollout::change::{RolloutAction, RolloutStep};
use rookery_engine::domain::rollout::progress::PendingCount;
use rookery_engine::domain::rollout::spec::{CommandTemplate, RolloutPayload, RolloutSpec};
use rookery_engine::store::FORMATS;

use super::cluster::SimulatedCluster;

#[test]
fn devices_that_format_6_has_only_counted_get_their_records() {
    let limits = CatalogLimits { commands_per_device_max: 2, ..CatalogLimits::default() };
    let mut cluster = SimulatedCluster::new(limits, 6);
    for id in ["d0", "d1"] {
        cluster.create_device(&DeviceId::new(id), true);
    }
    let command = || RolloutSpec::bulk_change(RolloutPayload::Command(CommandTemplate::default()), None);
    for name in ["first", "second"] {
        cluster.start(name, command()).unwrap();
        while cluster.rollout(name).unwrap().is_applying() {
            cluster.round();
        }
    }
    // Both mailboxes are full, so that leader only counted the devices.
    cluster.start("third", command()).unwrap();
    let pending = PendingCount { devices: 2, at: cluster.now, ..PendingCount::default() };
    let steps = vec![RolloutStep::Count { pending, records: 0 }, RolloutStep::Applied];
    let id = cluster.rollout("third").unwrap().id;
    cluster.control("third", RolloutAction::Steps { id, steps }).unwrap();
    let deferred = |cluster: &SimulatedCluster| {
        let rollout = cluster.rollout("third").unwrap();
        (rollout.bulk.has_deferred, rollout.pending.devices, rollout.deferred_devices())
    };
    assert_eq!(deferred(&cluster), (true, 2, 0));

    cluster.catalog.enter_format(FORMATS.newest());
    for _ in 0..5 {
        cluster.round();
    }
    assert_eq!(deferred(&cluster), (false, 0, 2));
    assert!(!cluster.round().is_zero(), "the leader must become idle");
}

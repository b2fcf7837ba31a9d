//! The work and the size of routes at two fleet sizes.

use super::*;
use crate::actors::address::own_node::OwnNode;
use crate::domain::resolve::TopicOptions;
use crate::domain::sleeping_fleet::{self, BROADCAST, NODE, SleepingFleet, broadcast_topic, connection};
use crate::domain::visits;

fn indexed(fleet: &SleepingFleet) -> Space {
    let own_node = OwnNode::default();
    own_node.set(NODE);
    let space = Space::new(sleeping_fleet::space(), own_node, Arc::default(), Arc::default());
    for session in fleet.catalog.all_persistent_sessions().map(|row| row.session()) {
        let (filter, granted) = session.grants().next().unwrap();
        let interest = resolve::granted(&session.principal, filter, TopicOptions::default()).unwrap();
        space.change(session.id, &[], &[(interest, granted)]);
    }
    space
}

fn slots(route: &Route) -> Vec<LocalSlot> {
    let shards = route.names.iter().flat_map(|name| &name.shards);
    shards.flat_map(|shard| &shard.by_qos).flat_map(|(_, slots)| slots.iter().copied()).collect()
}

/// Each new QoS 0 topic listed the queues of all offline sessions.
#[test]
fn only_a_route_for_qos_1_grows_with_offline_sessions() {
    let [small, large] = [10, 110].map(|devices| {
        let fleet = SleepingFleet::new(devices, QoS::AtLeastOnce);
        let space = indexed(&fleet);
        [ListedQueues::OfOutputs, ListedQueues::All].map(|listed| {
            let begun = begin(&space, broadcast_topic(), BROADCAST, listed, &fleet.catalog);
            let route = finish(&space, BROADCAST, begun);
            assert!(route.is_current(BROADCAST, QoS::AtMostOnce, &space));
            assert_eq!(route.is_current(BROADCAST, QoS::AtLeastOnce, &space), listed == ListedQueues::All);
            route.bytes()
        })
    });
    assert!(large[0] == small[0] && large[1] >= small[1] + 90 * size_of::<QueueId>());
}

/// A broadcast looked up every offline session under the catalog's lock, on every node.
#[test]
fn a_broadcast_looks_up_no_offline_session() {
    let awake = [LocalSlot::from(OutboxSlot::from(connection(3)))];
    for qos in [QoS::AtMostOnce, QoS::AtLeastOnce] {
        let work = [10, LOCKED_SUBSCRIBERS_MAX.get() + 1].map(|devices| {
            let mut fleet = SleepingFleet::new(devices as u32, qos);
            let space = indexed(&fleet);
            let route = |it: &Catalog| {
                finish(&space, BROADCAST, begin(&space, broadcast_topic(), BROADCAST, ListedQueues::All, it))
            };
            assert_eq!(route(&fleet.catalog).last_attached, 1);
            fleet.wake(3, 0);
            let catalog = &fleet.catalog;
            let begun = begin(&space, broadcast_topic(), BROADCAST, ListedQueues::All, catalog);
            assert_eq!(
                begun.is_continue(),
                devices > LOCKED_SUBSCRIBERS_MAX.get(),
                "finished without the lock"
            );

            let (of_publisher, route) = visits::during(|| route(catalog));
            assert_eq!((slots(&route), route.last_attached), (awake.to_vec(), catalog.applied_index()));
            let (of_observer, stored) =
                visits::during(|| matching_here(&space, &route.topic, true, catalog).0);
            if qos == QoS::AtMostOnce {
                assert!(route.queued.is_none() && slots(&stored.unwrap()) == awake);
            } else {
                assert!(stored.is_none() && slots(route.without_queues()).is_empty());
                assert_eq!(copies::partitions_of(&route.queued.unwrap().copies, 0), 0b11);
            }
            (of_publisher, of_observer)
        });
        assert_eq!(work[0], work[1]);
    }
}

//! Tests of the observer on a catalog without a log.

use super::skipped_entries::{reads_through_log, watches_presence};
use super::*;
use crate::actors::routing::lookup;
use crate::actors::space::changes::ChangeTable;
use crate::domain::catalog::{ChangeSubscriptions, Command};
use crate::domain::device_type::DeviceType;
use crate::domain::sleeping_fleet::SleepingFleet;
use crate::domain::sleeping_fleet::{self, BROADCAST, NODE, broadcast_topic};
use crate::domain::subscription::Subscriptions;
use crate::domain::visits;

pub(super) fn observer(system: &actix_rt::SystemRunner) -> Observer {
    let own_node = OwnNode::default();
    own_node.set(NODE);
    Observer {
        spaces: Arc::new(Spaces::new(own_node.clone(), ChangeTable::default())),
        own_node,
        shards: crate::actors::shard::shards(1),
        space_actors: Arc::new(SpaceActors::new(vec![
            system.block_on(async { actix_rt::Arbiter::current() }),
        ])),
        effects: Effects::new(),
        queues: QueueSignals::default(),
        topics: TopicOptions::default(),
        is_replaying: false.into(),
        stored_routes: parking_lot::Mutex::default(),
    }
}

#[test]
fn a_replay_looks_up_no_subscribers() {
    let (mut fleet, system) = (SleepingFleet::new(1, QoS::AtMostOnce), actix_rt::System::new());
    fleet.wake(0, 0);
    let observer = observer(&system);
    observer.rebuild(&fleet.catalog);
    let message = OutgoingMessage::new(b"config", Properties::default(), QoS::AtMostOnce);
    let deliver =
        || observer.deliver(&fleet.catalog, &sleeping_fleet::space(), (&broadcast_topic(), true), &message);
    for is_replaying in [true, false] {
        observer.set_replaying(is_replaying);
        assert_eq!(visits::during(deliver).0 == 0, is_replaying);
    }
}

#[test]
fn a_snapshot_closes_an_application_that_reads_states_or_lifecycle_events() {
    let fleet = SleepingFleet::new(1, QoS::AtMostOnce);
    let device = fleet.catalog.session(fleet.sessions[0]).unwrap();
    for (filter, is_closed) in [
        ("$devices/+/state", true),
        ("$share/workers/$devices/pump/state", true),
        ("$lifecycle/+/+", true),
        ("$devices/+/config", true),
        ("$monitoring/#", true),
        ("$devices/+/events", false),
    ] {
        let subscriptions =
            Subscriptions::new([(filter, SubscriptionOptions::from(QoS::AtMostOnce))]).unwrap();
        let session = Session { device_type: DeviceType::Service, subscriptions, ..Session::clone(&device) };
        assert_eq!(
            reads_through_log(&fleet.catalog, &session, TopicOptions::default())
                || watches_presence(&session, TopicOptions::default()),
            is_closed,
            "{filter}"
        );
    }
}

/// Each of these steps visited all subscriptions of the session.
#[test]
fn no_cost_grows_with_the_other_subscriptions_of_a_session() {
    let system = actix_rt::System::new();
    let work = [1100, 5000].map(|others| {
        let (mut fleet, observer) = (SleepingFleet::new(1, QoS::AtMostOnce), observer(&system));
        let change = |catalog: &mut Catalog, added: Vec<SmolStr>, removed| {
            let options = SubscriptionOptions { retain_as_published: true, ..QoS::AtLeastOnce.into() };
            let change = ChangeSubscriptions {
                wants_stored: vec![false; added.len()],
                added: added.into_iter().map(|filter| (filter, options)).collect(),
                removed,
                subscriptions_max: u32::MAX,
                ..SleepingFleet::subscription(0, "", QoS::AtLeastOnce)
            };
            assert!(!catalog.is_mere_resubscription(&change));
            let (index, mut events) = (catalog.applied_index() + 1, Vec::new());
            catalog.apply(index, Command::ChangeSubscriptions(change), &mut events).unwrap();
            events.iter().for_each(|event| observer.applied(catalog, index, event));
        };
        let session = fleet.wake(0, 0);
        let filters = (0..others).map(|it| format!("$me/device/commands/{it}{}", ["", "/#"][it % 2]).into());
        change(&mut fleet.catalog, filters.collect(), Vec::new());
        let space = observer.spaces.space(&sleeping_fleet::space());
        visits::during(|| {
            change(&mut fleet.catalog, vec![BROADCAST.into(), "$me/device/commands".into()], Vec::new());
            let route = lookup::matching_here(&space, &broadcast_topic(), false, &fleet.catalog).0.unwrap();
            assert!(route.names[0].options.retain_as_published);
            assert_eq!(fleet.catalog.subscribed_by(session, BROADCAST, fleet.catalog.stamp()).len(), 1);
            fleet.send_command(0);
            assert!(fleet.catalog.commands_of(&DeviceId::new("d0"))[0].carrier.is_some());
            change(&mut fleet.catalog, Vec::new(), vec![BROADCAST.into()]);
            assert!(space.matches(&broadcast_topic(), &fleet.catalog).is_empty());
            fleet.disconnect(0, 1);
            fleet.wake(0, 2);
        })
        .0
    });
    assert_eq!(work[0], work[1]);
}

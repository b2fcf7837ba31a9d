//! Tests of shared subscriptions (members, queues and removal), and of QoS 2 deduplication for stored messages.

use bytes::Bytes;

use super::Fixture;
use super::persistent::{EXPIRY_S, PARTITIONS, keeping};
use super::sessions::id;
use crate::domain::catalog::{
    Command, Event, SHARED_SUBSCRIPTION_MEMBERS_MAX, SetPermanent, SharedSubscription,
};
use crate::domain::id::RegistryId;
use crate::domain::principal::SpaceId;
use crate::domain::queue::once::PublishTag;
use crate::domain::queue::{QueueAddress, QueueLimits};
use crate::domain::session::SessionId;
use crate::mqtt::packet::subscribe::SubackCode;
use crate::mqtt::qos::QoS;

const FILTER: &str = "$share/workers/$devices/+/events/#";

impl Fixture {
    fn join(&mut self, connection: SessionId) -> SubackCode {
        self.change(connection, &[(FILTER, QoS::ExactlyOnce)], &[], 9).unwrap()[0]
    }

    fn only_shared_subscription(&self) -> SharedSubscription {
        assert_eq!(self.catalog.shared_subscription_count(), 1);
        SharedSubscription::clone(self.catalog.shared_subscriptions().next().unwrap())
    }
}

#[test]
fn a_group_has_queues_from_its_first_persistent_member_until_its_last_member_leaves() {
    let (mut fixture, space) = (keeping(), SpaceId::Registry(RegistryId::new("r")));
    fixture.open(id(1, 1), "r", "clean");
    assert_eq!([fixture.join(id(1, 1)), fixture.join(id(1, 1))], [SubackCode::Granted(QoS::AtLeastOnce); 2]);
    let group = fixture.only_shared_subscription();
    assert_eq!(
        (group.name(), group.topic_filter(), &group.members[..]),
        ("workers", "$devices/+/events/#", &[id(1, 1)][..])
    );
    assert!(
        fixture.catalog.shared_subscription_queues(group.session.id).is_empty()
            && !fixture.catalog.has_queues(&space)
    );

    let session = fixture.resume(id(2, 1), "r", "kept", 0);
    fixture.join(id(2, 1));
    fixture.leave(id(2, 1), 0, false);
    fixture.tick(1);
    assert_eq!(fixture.only_shared_subscription().members, [id(1, 1), session]);
    fixture.tick(EXPIRY_S);
    let queues = fixture.catalog.shared_subscription_queues(group.session.id);
    assert_eq!(
        (fixture.only_shared_subscription().members, queues.len()),
        (vec![id(1, 1)], PARTITIONS.into())
    );
    assert!(fixture.catalog.has_queues(&space));
    assert_eq!(fixture.catalog.queue_owner(queues[1]).map(|owner| owner.id()), Some(group.session.id));
    assert_eq!(fixture.catalog.queue_limits(group.session.id), Some(QueueLimits::BACKEND));

    fixture.change(id(1, 1), &[], &[FILTER], 9).unwrap();
    assert!(fixture.catalog.queue_owner(queues[1]).is_none() && !fixture.catalog.has_queues(&space));
    fixture.join(id(1, 1));
    assert_ne!(
        fixture.only_shared_subscription().session.id,
        group.session.id,
        "it would inherit the messages"
    );
}

#[test]
fn shared_subscriptions_are_per_identity_and_lose_the_members_of_a_failed_node() {
    let mut fixture = keeping();
    for (index, login) in [(1, "r"), (2, "r"), (3, "d1")] {
        fixture.open(id(2, index), login, "");
        fixture.join(id(2, index));
    }
    assert_eq!(fixture.catalog.shared_subscription_count(), 2);
    fixture.events.clear();
    fixture.register(2, None);
    let changes =
        fixture.events.iter().filter(|event| matches!(event, Event::SharedSubscriptionChanged { .. }));
    assert_eq!((changes.count(), fixture.catalog.shared_subscription_count()), (2, 0));
}

#[test]
fn a_full_group_refuses_a_new_member_and_keeps_its_own() {
    let mut fixture = keeping();
    for index in 0..=SHARED_SUBSCRIPTION_MEMBERS_MAX as u32 {
        fixture.open(id(1, index), "r", "");
        assert_eq!(
            fixture.join(id(1, index)) == SubackCode::Failure,
            index == SHARED_SUBSCRIPTION_MEMBERS_MAX as u32
        );
    }
    assert_eq!(fixture.join(id(1, 0)), SubackCode::Granted(QoS::AtLeastOnce));
    assert_eq!(fixture.only_shared_subscription().members.len(), SHARED_SUBSCRIPTION_MEMBERS_MAX);
}

#[test]
fn a_stored_message_that_is_repeated_with_qos_2_replaces_no_newer_one() {
    let mut fixture = keeping();
    let publisher = QueueAddress::of(fixture.resume(id(1, 1), "d1", "c", 0)).unwrap();
    let (space, topic) = (SpaceId::Registry(RegistryId::new("r")), "$devices/d1/state");
    for (serial, payload) in [(5, "old"), (6, "new"), (5, "old")] {
        let message = SetPermanent {
            space: space.clone(),
            topic: topic.into(),
            payload: payload.into(),
            properties: Bytes::new(),
            qos: QoS::ExactlyOnce,
            at: fixture.now(),
            origin: None,
            publisher: None,
            tag: Some(PublishTag { publisher, serial, lowest: 5 }),
        };
        fixture.apply(Command::SetPermanent(message)).unwrap();
        fixture.tick(0);
    }
    assert_eq!(fixture.catalog.stored_message(&space, topic).unwrap().payload, "new");
    assert_eq!(fixture.events.iter().filter(|event| matches!(event, Event::PermanentSet { .. })).count(), 2);
    fixture.apply(Command::DeleteSession { id: publisher.session() }).unwrap();
    assert!(fixture.catalog.seen.is_empty());
}

/// Workers that use a new client ID at each start must not fill a shared subscription with offline members.
#[test]
fn a_full_group_displaces_an_offline_member_from_format_4_on() {
    let mut fixture = keeping().in_format(3);
    let former = [0, 1, 2].map(|index| {
        let session = fixture.resume(id(2, index), "r", &index.to_string(), 0);
        fixture.join(id(2, index));
        session
    });
    fixture.change(id(2, 0), &[("$devices/+/state", QoS::AtLeastOnce)], &[], 9).unwrap();
    (0..3).for_each(|index| fixture.leave(id(2, index), index, false));
    let mut index = 0;
    let mut joins = |fixture: &mut Fixture| {
        index += 1;
        fixture.open(id(1, index), "r", "");
        fixture.join(id(1, index)) != SubackCode::Failure
    };
    assert!((3..SHARED_SUBSCRIPTION_MEMBERS_MAX).all(|_| joins(&mut fixture)));
    assert!(!joins(&mut fixture));

    fixture.catalog.enter_format(4);
    for left in [[true, false, true], [true, false, false], [false; 3]] {
        assert!(joins(&mut fixture));
        assert_eq!(former.map(|session| fixture.lasts(session)), left);
    }
    assert!(!joins(&mut fixture), "all members are connected");
    assert_eq!(fixture.only_shared_subscription().members.len(), SHARED_SUBSCRIPTION_MEMBERS_MAX);
}

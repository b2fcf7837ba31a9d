//! Stored messages that have waited in a node, and the later writes of their topics.

use bytes::Bytes;

use super::Fixture;
use crate::domain::catalog::{Catalog, Command, Delay, Moment, Record, Rejection, SetPermanent, YieldsTo};
use crate::domain::id::RegistryId;
use crate::domain::principal::SpaceId;
use crate::domain::timestamp::Timestamp;
use crate::mqtt::qos::QoS;

const TOPIC: &str = "$devices/d1/state";

fn space() -> SpaceId {
    SpaceId::Registry(RegistryId::new("r"))
}

impl Fixture {
    /// A node reads a packet now, and time passes.
    fn arrival(&mut self) -> Moment {
        self.step += 2;
        Moment {
            index: self.catalog.applied_index(),
            at: Timestamp::from_nanoseconds((self.step - 1) * 1000),
        }
    }

    fn unacknowledged(&self, payload: &'static str) -> SetPermanent {
        SetPermanent {
            space: space(),
            topic: TOPIC.into(),
            payload: Bytes::from_static(payload.as_bytes()),
            properties: Bytes::new(),
            qos: QoS::AtMostOnce,
            at: self.now(),
            origin: None,
            publisher: None,
            tag: None,
        }
    }

    fn store_now(&mut self, message: SetPermanent) {
        self.apply(Command::SetPermanent(message)).unwrap();
    }

    /// Returns whether the message is stored.
    fn store_late(&mut self, payload: &'static str, arrival: Moment, yields_to: YieldsTo) -> bool {
        match self.apply(Command::StoreDelayed(self.unacknowledged(payload), Delay { arrival, yields_to })) {
            Err(Rejection::OtherVersion { .. }) => false,
            result => result.map(|_| true).unwrap(),
        }
    }

    fn state_payload(&self) -> Option<Bytes> {
        self.catalog.stored_message(&space(), TOPIC).map(|it| it.payload.clone())
    }

    fn cleared_topic_count(&self) -> usize {
        self.catalog.records().filter(|it| matches!(it, Record::ClearedTopic(..))).count()
    }
}

/// A job's paced burst replaced a correction that the API had acknowledged meanwhile.
#[test]
fn a_delayed_message_yields_to_the_later_writes_that_it_names() {
    for (yields_to, is_stored) in [
        (YieldsTo::Nothing, [true, true, true]),
        (YieldsTo::Acknowledged, [true, false, false]),
        (YieldsTo::Any, [false, false, false]),
    ] {
        let later = [("new", QoS::AtMostOnce), ("new", QoS::AtLeastOnce), ("", QoS::AtMostOnce)];
        for ((payload, qos), is_stored) in later.into_iter().zip(is_stored) {
            let mut fixture = Fixture::new();
            let arrival = fixture.arrival();
            fixture.store_now(SetPermanent { qos, ..fixture.unacknowledged(payload) });
            assert_eq!(fixture.store_late("old", arrival, yields_to), is_stored, "{yields_to:?}, {qos:?}");
            assert_eq!(fixture.state_payload().unwrap_or_default(), if is_stored { "old" } else { payload });
        }
    }
}

#[test]
fn a_burst_replaces_its_own_messages_even_if_they_were_applied_after_it_was_read() {
    let mut fixture = Fixture::new();
    let in_flight = SetPermanent { qos: QoS::AtLeastOnce, ..fixture.unacknowledged("first") };
    let arrival = fixture.arrival();
    fixture.store_now(in_flight);
    assert!(["second", "", "last"].into_iter().all(|it| fixture.store_late(it, arrival, YieldsTo::Any)));
    assert_eq!(fixture.state_payload().unwrap(), "last");
}

#[test]
fn the_later_of_two_bursts_wins_in_either_order() {
    let mut fixture = Fixture::new();
    let (earlier, later) = (fixture.arrival(), fixture.arrival());
    assert!(fixture.store_late("earlier", earlier, YieldsTo::Any));
    assert!(fixture.store_late("later", later, YieldsTo::Any));
    assert!(!fixture.store_late("earlier", earlier, YieldsTo::Any));
    assert!(!fixture.store_late("", earlier, YieldsTo::Any));
    assert_eq!(fixture.state_payload().unwrap(), "later");
}

#[test]
fn a_write_from_before_a_step_back_of_the_clock_is_replaced() {
    let mut fixture = Fixture::new();
    fixture.store_now(SetPermanent { at: fixture.now().plus_seconds(600), ..fixture.unacknowledged("old") });
    let arrival = fixture.arrival();
    assert!(fixture.store_late("new", arrival, YieldsTo::Any));
}

#[test]
fn a_later_write_still_counts_after_its_expiry_and_after_a_snapshot() {
    let mut fixture = Fixture::new();
    let arrival = fixture.arrival();
    let properties = Bytes::from_static(b"\x02\0\0\0\x01");
    fixture.store_now(SetPermanent { properties, ..fixture.unacknowledged("brief") });
    let (topic, at) = ("$devices/d2/state".into(), fixture.now().plus_seconds(2));
    fixture.store_now(SetPermanent { topic, at, ..fixture.unacknowledged("other") });
    assert_eq!(fixture.state_payload(), None);
    fixture.catalog = Catalog::from_records(fixture.catalog.stamp(), fixture.catalog.records()).unwrap();
    assert!(!fixture.store_late("old", arrival, YieldsTo::Any));
}

#[test]
fn cleared_topics_are_limited_in_number_and_age_and_unknown_to_format_10() {
    let _tiny = rookery_thresholds::select_on_this_thread(true);
    for (mut fixture, count) in [(Fixture::new().in_format(10), 0), (Fixture::new(), 200)] {
        for number in 0..300 {
            fixture.set_permanent(&format!("{TOPIC}/{number}"), "").unwrap();
        }
        assert_eq!(fixture.cleared_topic_count(), count);
        let at = fixture.now().plus_seconds(3600);
        (0..7).for_each(|_| fixture.store_now(SetPermanent { at, ..fixture.unacknowledged("on") }));
        assert_eq!(fixture.cleared_topic_count(), 0);
    }
}

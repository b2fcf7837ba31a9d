//! Retained messages of custom topics.

use bytes::Bytes;
use smol_str::SmolStr;

use super::{Fixture, device};
use crate::domain::catalog::{
    AttributesPatch, Catalog, Change, Command, DueMessage, Event, Limit, LogPosition, Outcome, Record,
    Rejection, Resource, RetainedReader, SetPermanent, SetRules, UpdateBroker,
};
use crate::domain::id::{BrokerId, DeviceId, RegistryId};
use crate::domain::principal::{Principal, SpaceId};
use crate::domain::quota::CatalogLimits;
use crate::domain::rule::Rule;
use crate::domain::timestamp::Timestamp;
use crate::mqtt::properties::{Properties, Property};
use crate::mqtt::qos::QoS;

fn registry() -> Principal {
    Principal::Registry(RegistryId::new("r"))
}

fn own(id: &str) -> Principal {
    Principal::Device { device: DeviceId::new(id), registry: RegistryId::new("r") }
}

fn broker() -> Principal {
    Principal::Broker(BrokerId::new("b"))
}

fn rule(publish: &str, subscribe: &str) -> Rule {
    Rule { publish: vec![publish.into()], subscribe: vec![subscribe.into()], ..Rule::default() }
}

impl Fixture {
    fn retain(
        &mut self,
        publisher: &Principal,
        topic: &str,
        payload: &'static str,
    ) -> Result<Outcome, Rejection> {
        let command = self.retaining(publisher, topic, payload);
        self.apply(command)
    }

    fn retaining(&self, publisher: &Principal, topic: &str, payload: &'static str) -> Command {
        let message = SetPermanent {
            space: publisher.space(),
            topic: topic.into(),
            payload: Bytes::from_static(payload.as_bytes()),
            properties: Bytes::new(),
            qos: QoS::AtLeastOnce,
            at: self.now(),
            origin: None,
            publisher: publisher.device().cloned(),
            tag: None,
        };
        Command::SetPermanent(message)
    }

    fn set_rules(&mut self, rules: Vec<Rule>) {
        let registry_id = RegistryId::new("r");
        let revision = self.catalog.rules(&registry_id).map_or(0, |known| known.revision);
        self.done(Change::SetRules(SetRules { registry_id, rules, revision }));
    }

    fn switch(&mut self, retained: bool) {
        let attributes = AttributesPatch::default();
        let input =
            UpdateBroker { id: BrokerId::new("b"), attributes, log_options: None, retained: Some(retained) };
        self.done(Change::UpdateBroker(input));
    }

    /// The retained messages that a new subscriber to these filters receives.
    fn read(&self, reader: &Principal, filters: &[&str]) -> Vec<String> {
        rest(&mut self.reader(reader, filters), &self.catalog, reader)
    }

    fn reader(&self, reader: &Principal, filters: &[&str]) -> RetainedReader {
        let mut retained = RetainedReader::default();
        for filter in filters {
            let filter = SmolStr::new(filter);
            retained.add(
                &self.catalog,
                reader,
                &filter,
                QoS::AtLeastOnce.into(),
                self.catalog.applied_index().into(),
            );
        }
        retained
    }
}

fn rest(retained: &mut RetainedReader, catalog: &Catalog, reader: &Principal) -> Vec<String> {
    let mut found = Vec::new();
    while !retained.is_empty() {
        if let Some(DueMessage { message, .. }) = retained.look(catalog, reader, Timestamp::default()) {
            found.push(format!("{}={}", message.topic, String::from_utf8_lossy(&message.payload)));
        }
        retained.advance(catalog, reader);
    }
    found
}

#[test]
fn a_broker_keeps_the_last_message_of_each_topic_until_an_empty_one() {
    let mut fixture = Fixture::new();
    for (topic, payload) in [("b/1", "old"), ("a", "x"), ("b/1", "new"), ("c", "y"), ("c", "")] {
        assert_eq!(fixture.retain(&broker(), topic, payload), Ok(Outcome::Done));
    }
    assert_eq!(fixture.read(&broker(), &["#"]), ["a=x", "b/1=new"]);
    assert_eq!(fixture.read(&broker(), &["b/+", "b/1", "#", "+/1"]), ["a=x", "b/1=new"], "each once");
    assert_eq!(fixture.read(&broker(), &["c", "d/#"]), [""; 0]);
    fixture.done(Change::DeleteBroker { id: BrokerId::new("b") });
    assert_eq!(fixture.catalog.stored_message_totals(), (0, 0));
}

#[test]
fn disabling_retained_messages_deletes_them() {
    let mut fixture = Fixture::new();
    fixture.retain(&broker(), "a", "x").expect("allowed");
    fixture.events.clear();
    fixture.switch(false);
    assert_eq!(fixture.events, [Event::RetainedChanged { broker: BrokerId::new("b") }]);
    assert_eq!(fixture.catalog.stored_message_totals(), (0, 0));
    let refused = Rejection::NotPermanent { topic: "a".into() };
    assert_eq!(fixture.retain(&broker(), "a", "x"), Err(refused));
    fixture.switch(true);
    assert_eq!(fixture.retain(&broker(), "a", "x"), Ok(Outcome::Done));
    fixture.switch(true);
    assert_eq!(fixture.read(&broker(), &["a"]), ["a=x"], "nothing has changed");
}

#[test]
fn retained_messages_can_be_cleared_after_the_rules_are_removed() {
    let mut fixture = Fixture::new();
    fixture.set_rules(vec![rule("{id}/#", "d1/#")]);
    fixture.retain(&own("d1"), "d1/x", "1").expect("allowed");
    fixture.set_rules(Vec::new());
    assert_eq!(fixture.catalog.stored_message_totals().0, 1);
    assert!(fixture.retain(&own("d1"), "d1/x", "2").is_err());
    assert_eq!(fixture.retain(&registry(), "d1/x", ""), Ok(Outcome::Done));
    assert_eq!(fixture.catalog.stored_message_totals(), (0, 0));
}

#[test]
fn subscriber_and_publisher_permissions_are_checked_at_read_time() {
    let mut fixture = Fixture::new();
    let refused = Rejection::NotPermanent { topic: "d1/x".into() };
    assert_eq!(fixture.retain(&own("d1"), "d1/x", "1"), Err(refused), "there are no custom topics");
    fixture.set_rules(vec![rule("{id}/#", "d1/#")]);
    for (publisher, topic) in [(own("d1"), "d1/x"), (own("d2"), "d2/x"), (registry(), "other")] {
        fixture.retain(&publisher, topic, "1").expect("allowed");
    }
    fixture.set_permanent("$devices/d1/state", "s").expect("allowed");
    assert_eq!(fixture.read(&registry(), &["#"]), ["d1/x=1", "d2/x=1", "other=1"]);
    assert_eq!(fixture.read(&own("d2"), &["#"]), ["d1/x=1"]);
    assert_eq!(fixture.read(&own("d2"), &["other", "+/x"]), ["d1/x=1"]);
    let mut begun = fixture.reader(&own("d2"), &["#"]);
    fixture.set_rules(vec![rule("d2/#", "d2/#")]);
    assert_eq!(rest(&mut begun, &fixture.catalog, &own("d2")), [""; 0], "the right has gone meanwhile");
    assert_eq!(fixture.read(&registry(), &["#"]), ["d2/x=1", "other=1"], "d1 could not send it any more");
    fixture.set_rules(Vec::new());
    assert_eq!(fixture.read(&registry(), &["#"]), [""; 0]);
    let (index, records) = (fixture.catalog.applied_index(), fixture.catalog.records());
    assert_eq!(Catalog::from_records(index, records).as_ref(), Ok(&fixture.catalog));
    fixture.set_rules(vec![rule("{id}/#", "d1/#")]);
    assert_eq!(fixture.read(&own("d2"), &["#"]), ["d1/x=1"]);
}

#[test]
fn deleting_a_device_removes_its_retained_messages_unless_replaced() {
    let mut fixture = Fixture::new();
    fixture.set_rules(vec![rule("#", "#")]);
    for (publisher, topic) in [("d1", "a"), ("d1", "b"), ("d2", "b"), ("d2", "c"), ("d1", "c"), ("d2", "d")] {
        fixture.retain(&own(publisher), topic, "1").expect("allowed");
    }
    fixture.done(Change::DeleteDevice { id: DeviceId::new("d1") });
    assert_eq!(fixture.read(&registry(), &["#"]), ["b=1", "d=1"]);
    let missing = Rejection::NotFound { resource: Resource::Device, id: "d1".into() };
    assert_eq!(fixture.retain(&own("d1"), "late", "1"), Err(missing));
    fixture.done(Change::CreateDevice(device("d1", "r")));
    assert_eq!(fixture.read(&own("d1"), &["#"]), ["b=1", "d=1"]);
}

#[test]
fn the_topics_of_a_device_are_limited_and_those_of_a_broker_are_not() {
    let mut fixture = Fixture::new();
    let limits = CatalogLimits { retained_topics_per_device_max: Some(2), ..CatalogLimits::default() };
    fixture.apply(Command::SetLimits(limits)).expect("allowed");
    fixture.set_rules(vec![rule("#", "#")]);
    for (publisher, topic) in [("d1", "a"), ("d1", "b"), ("d2", "c")] {
        fixture.retain(&own(publisher), topic, "1").expect("allowed");
    }
    let full = Rejection::TooMany { limit: Limit::RetainedTopicsPerDevice, max: 2 };
    assert_eq!(fixture.retain(&own("d1"), "c", "1"), Err(full.clone()), "it would be its third");
    fixture.retain(&own("d1"), "a", "2").expect("no new topic");
    fixture.retain(&own("d2"), "b", "2").expect("it is the other's now");
    fixture.retain(&own("d1"), "d", "1").expect("so there is room");
    assert_eq!(fixture.retain(&own("d2"), "e", "1"), Err(full));
    for topic in ["1", "2", "3"] {
        fixture.retain(&broker(), topic, "1").expect("allowed");
        fixture.retain(&registry(), topic, "1").expect("allowed");
    }
}

#[test]
fn a_slow_reader_gets_each_topic_once_and_what_is_newer_comes_live() {
    let mut fixture = Fixture::new();
    for topic in ["a", "b", "c", "d"] {
        fixture.retain(&broker(), topic, "old").expect("allowed");
    }
    let mut reader = fixture.reader(&broker(), &["#", "d"]);
    // Advance past the start position, and then past `a`.
    reader.advance(&fixture.catalog, &broker());
    assert!(
        reader
            .look(&fixture.catalog, &broker(), Timestamp::default())
            .is_some_and(|due| &*due.message.topic == "a")
    );
    reader.advance(&fixture.catalog, &broker());
    for (topic, payload) in [("a", "new"), ("b", "new"), ("c", ""), ("cc", "new")] {
        fixture.retain(&broker(), topic, payload).expect("allowed");
    }
    reader.remove("d");
    assert_eq!(rest(&mut reader, &fixture.catalog, &broker()), ["d=old"]);
    let mut reader = fixture.reader(&broker(), &["#", "d"]);
    reader.remove("#");
    assert_eq!(rest(&mut reader, &fixture.catalog, &broker()), ["d=old"]);
}

#[test]
fn an_overtaken_message_is_skipped_but_not_for_later_subscriptions() {
    let mut fixture = Fixture::new();
    for topic in ["a", "b", "c"] {
        fixture.retain(&broker(), topic, "old").expect("allowed");
    }
    let (catalog, mut reader) = (&fixture.catalog, fixture.reader(&broker(), &["#"]));
    for topic in ["a", "c"] {
        reader.skip(&catalog.stored_message(&broker().space(), topic).expect("it is stored"));
    }
    reader.add(
        catalog,
        &broker(),
        &"c".into(),
        QoS::AtLeastOnce.into(),
        (catalog.applied_index() + 1).into(),
    );
    assert_eq!(rest(&mut reader, catalog, &broker()), ["b=old", "c=old"]);
}

#[test]
fn a_snapshot_keeps_retained_messages_and_their_publishers() {
    let mut fixture = Fixture::new();
    fixture.set_rules(vec![rule("#", "#")]);
    fixture.retain(&own("d1"), "a", "1").expect("allowed");
    fixture.retain(&broker(), "a", "1").expect("allowed");
    let records: Vec<Record> = fixture.catalog.records().collect();
    let copy = Catalog::from_records(fixture.catalog.applied_index(), records);
    assert_eq!(copy.as_ref(), Ok(&fixture.catalog));
    let space = SpaceId::Broker(BrokerId::new("b"));
    assert!(copy.is_ok_and(|copy| copy.stored_message(&space, "a").is_some()));
}

#[test]
fn a_message_that_expires_counts_down_and_then_makes_room() {
    const SECOND: u64 = 1_000_000_000;
    let mut fixture = Fixture::new();
    let at = |seconds: u64| Timestamp::from_nanoseconds(seconds * SECOND);
    let message = |topic: &str, seconds: u64, properties: Vec<u8>| {
        Command::SetPermanent(SetPermanent {
            space: broker().space(),
            topic: topic.into(),
            payload: Bytes::from_static(b"x"),
            properties: properties.into(),
            qos: QoS::AtMostOnce,
            at: at(seconds),
            origin: None,
            publisher: None,
            tag: None,
        })
    };
    let mut ten_seconds = Vec::new();
    Property::MessageExpiry(10).write(&mut ten_seconds).expect("it has a fixed size");
    fixture.apply(message("a", 100, ten_seconds.clone())).expect("allowed");
    fixture.apply(message("b", 100, Vec::new())).expect("allowed");

    let left = |fixture: &Fixture, seconds| {
        let mut reader = fixture.reader(&broker(), &["a"]);
        // The cursor starts before the first topic.
        reader.advance(&fixture.catalog, &broker());
        let due = reader.look(&fixture.catalog, &broker(), at(seconds))?;
        Properties::from_checked(&due.properties).expiry_s()
    };
    assert_eq!([100, 107, 109].map(|now| left(&fixture, now)), [Some(10), Some(3), Some(1)]);
    assert_eq!(left(&fixture, 110), None, "the message has expired");
    assert_eq!(fixture.catalog.stored_message_totals().0, 2, "time alone changes nothing that is stored");
    fixture.apply(message("b", 110, Vec::new())).expect("allowed");
    assert_eq!(fixture.catalog.stored_message_totals().0, 1);

    // A replacement without an expiry interval does not expire.
    fixture.apply(message("a", 120, ten_seconds)).expect("allowed");
    fixture.apply(message("a", 121, Vec::new())).expect("allowed");
    fixture.apply(message("b", 200, Vec::new())).expect("allowed");
    assert_eq!(fixture.read(&broker(), &["#"]), ["a=x", "b=x"]);
}

/// A message that follows the subscription in the same log entry must not arrive both live and as a retained message.
#[test]
fn within_one_log_entry_only_what_precedes_the_subscription_is_retained_for_it() {
    let mut fixture = Fixture::new();
    let index = fixture.catalog.applied_index() + 1;
    for (offset, topic) in [(0, "before"), (2, "behind")] {
        let command = fixture.retaining(&broker(), topic, "x");
        fixture.catalog.apply(LogPosition { index, offset }, command, &mut Vec::new()).expect("allowed");
    }
    let (mut reader, position) = (RetainedReader::default(), LogPosition { index, offset: 1 });
    reader.add(&fixture.catalog, &broker(), &"#".into(), QoS::AtLeastOnce.into(), position);
    assert_eq!(rest(&mut reader, &fixture.catalog, &broker()), ["before=x"]);
}

//! Stored messages of permanent topics.

use std::assert_matches;
use std::sync::Arc;

use super::{Fixture, device};
use crate::domain::catalog::{
    Change, Command, ConfigResend, CreateDevice, Event, Limit, Outcome, Rejection, Resource, StoredQuery,
};
use crate::domain::id::{BrokerId, DeviceId, RegistryId};
use crate::domain::principal::SpaceId;
use crate::domain::quota::CatalogLimits;

fn space() -> SpaceId {
    SpaceId::Registry(RegistryId::new("r"))
}

fn payload(fixture: &Fixture, topic: &str) -> Option<String> {
    let message = fixture.catalog.stored_message(&space(), topic)?;
    Some(String::from_utf8_lossy(&message.payload).into_owned())
}

#[test]
fn the_last_message_is_kept_and_delivered_with_its_index() {
    let mut fixture = Fixture::new();
    for payload in ["1", "2"] {
        assert_eq!(fixture.set_permanent("$devices/d1/state", payload), Ok(Outcome::Done));
    }
    assert_eq!(payload(&fixture, "$devices/d1/state").as_deref(), Some("2"));
    let stored = fixture.catalog.stored_message(&space(), "$devices/d1/state").expect("stored");
    let Some(Event::PermanentSet { topic, index, payload, .. }) = fixture.events.last() else {
        panic!("{:?}", fixture.events)
    };
    assert_eq!((topic.as_str(), *index, payload), ("$devices/d1/state", stored.index, &stored.payload));
    assert_eq!(fixture.events.len(), 2);
}

#[test]
fn an_empty_payload_clears_and_is_still_delivered() {
    let mut fixture = Fixture::new();
    fixture.set_permanent("$devices/d1/state", "s").expect("allowed");
    fixture.set_permanent("$devices/d1/state", "").expect("allowed");
    assert_eq!(payload(&fixture, "$devices/d1/state"), None);
    assert_eq!(fixture.catalog.stored_message_totals(), (0, 0));
    let last = fixture.events.last();
    assert_matches!(last, Some(Event::PermanentSet { payload, .. }) if payload.is_empty());
}

#[test]
fn a_deleted_device_leaves_nothing_stored() {
    let mut fixture = Fixture::new();
    for topic in ["$devices/d1/state", "$devices/d1/config/a", "$devices/d2/state", "$registries/r/state"] {
        fixture.set_permanent(topic, "s").expect("allowed");
    }
    fixture.done(Change::CreateDevice(device("d10", "r")));
    fixture.set_permanent("$devices/d10/state", "s").expect("allowed");
    fixture.done(Change::DeleteDevice { id: DeviceId::new("d1") });
    let topics: Vec<_> =
        fixture.catalog.messages.iter().map(|(_, message)| message.topic.to_string()).collect();
    assert_eq!(topics, ["$devices/d10/state", "$devices/d2/state", "$registries/r/state"]);
    fixture.done(Change::CreateDevice(CreateDevice { ..device("d1", "r") }));
    assert_eq!(payload(&fixture, "$devices/d1/state"), None);
}

#[test]
fn only_permanent_topics_of_the_own_space_are_stored() {
    let mut fixture = Fixture::new();
    for topic in [
        "$devices/d1/events",
        "$devices/d1/commands/x",
        "$registries/r2/state",
        "$monitoring/d1/json",
        "my/alias/state",
        "$devices/d1",
    ] {
        let refused = Rejection::NotPermanent { topic: Arc::from(topic) };
        assert_eq!(fixture.set_permanent(topic, "s"), Err(refused));
    }
    for id in ["nobody", "d3"] {
        let missing = Rejection::NotFound { resource: Resource::Device, id: id.into() };
        assert_eq!(fixture.set_permanent(&format!("$devices/{id}/state"), "s"), Err(missing));
    }
    assert!(
        fixture.catalog.stored_messages(&SpaceId::Broker(BrokerId::new("b")), "#", 9).messages.is_empty()
    );
}

#[test]
fn the_number_of_topics_of_an_entity_is_limited() {
    let mut fixture = Fixture::new();
    let limits = CatalogLimits { permanent_topics_per_entity_max: 2, ..CatalogLimits::default() };
    fixture.apply(Command::SetLimits(limits)).expect("allowed");
    for topic in ["$devices/d1/state", "$devices/d1/config", "$devices/d2/state", "$registries/r/config"] {
        fixture.set_permanent(topic, "s").expect("allowed");
    }
    let full = Rejection::TooMany { limit: Limit::PermanentTopicsPerEntity, max: 2 };
    assert_eq!(fixture.set_permanent("$devices/d1/state/x", "s"), Err(full));
    fixture.set_permanent("$devices/d1/state", "replaced").expect("no new topic");
    fixture.set_permanent("$devices/d1/state", "").expect("clearing is always allowed");
    fixture.set_permanent("$devices/d1/state/x", "s").expect("there is room again");
}

/// Only entities with many topics have a stored count.
#[test]
fn the_topic_limit_holds_while_an_entity_grows_and_shrinks() {
    for max in [1, 8, 9, 12] {
        let mut fixture = Fixture::new();
        let limits = CatalogLimits { permanent_topics_per_entity_max: max, ..CatalogLimits::default() };
        fixture.apply(Command::SetLimits(limits)).expect("allowed");
        fixture.set_permanent("$devices/d2/state", "s").expect("another entity");
        for _ in 0..2 {
            let mut set =
                |number, payload| fixture.set_permanent(&format!("$devices/d1/state/{number}"), payload);
            assert_eq!((0..20).filter(|number| set(*number, "s").is_ok()).count() as u64, max);
            assert!((0..20).all(|number| set(number, "").is_ok()));
        }
    }
}

#[test]
fn the_bytes_of_all_stored_messages_are_limited() {
    // The only registry may use the whole limit.
    let mut fixture = Fixture::empty();
    fixture.done(super::create_registry("r", ""));
    fixture.done(Change::CreateDevice(device("d1", "r")));
    let limits = CatalogLimits { permanent_bytes_max: 300, ..CatalogLimits::default() };
    fixture.apply(Command::SetLimits(limits)).expect("allowed");
    fixture.set_permanent("$devices/d1/state", "s").expect("146 bytes");
    fixture.set_permanent("$devices/d1/config", "s").expect("293 bytes");
    let full = Rejection::TooMany { limit: Limit::PermanentBytes, max: 300 };
    assert_eq!(fixture.set_permanent("$devices/d1/config", "123456789"), Err(full));
    assert_eq!(fixture.catalog.stored_message_totals(), (2, 146 + 147));
}

#[test]
fn a_lowered_limit_blocks_only_growth_from_format_4_on() {
    // Devices must be able to update their state while the total exceeds the limit.
    let mut fixture = Fixture::new().in_format(3);
    fixture.set_permanent("$devices/d1/state", "old").expect("allowed");
    let limits = CatalogLimits { permanent_bytes_max: 100, ..CatalogLimits::default() };
    fixture.apply(Command::SetLimits(limits)).expect("allowed");
    let full = Err(Rejection::TooMany { limit: Limit::PermanentBytes, max: 100 });
    assert_eq!(fixture.set_permanent("$devices/d1/state", "new"), full, "as nodes of 0.3.0 decide");
    fixture.catalog.enter_format(4);
    fixture.set_permanent("$devices/d1/state", "new").expect("the same size");
    assert_eq!(fixture.set_permanent("$devices/d1/state", "larger"), full);
}

#[test]
fn a_selection_says_when_it_is_cut_off() {
    let mut fixture = Fixture::new();
    for topic in ["$devices/d1/state/a", "$devices/d1/state/b", "$devices/d1/state/c"] {
        fixture.set_permanent(topic, "s").expect("allowed");
    }
    let select = |max| fixture.catalog.stored_messages(&space(), "$devices/+/state/#", max);
    assert_eq!((select(2).messages.len(), select(2).truncated), (2, true));
    assert_eq!((select(3).messages.len(), select(3).truncated), (3, false));
}

#[test]
fn stored_messages_are_listed_in_pages_by_topic_and_holder() {
    let mut fixture = Fixture::new();
    let topics = ["$devices/d1/config", "$devices/d1/state", "$devices/d2/state", "$registries/r/state"];
    for topic in topics {
        fixture.set_permanent(topic, "0123456789").expect("allowed");
    }
    let page = |topics: &str, holder: &str, after: &str, size, bytes_max| {
        let filter = StoredQuery { space: space(), topics: topics.into(), holder: holder.into() };
        let page = fixture.catalog.stored_page(&filter, after, size, bytes_max);
        (page.messages.iter().map(|message| message.topic.to_string()).collect::<Vec<_>>(), page.more)
    };
    let found = |topics: &[&str], more| (topics.iter().map(|topic| (*topic).to_owned()).collect(), more);
    assert_eq!(page("", "", "", 10, u64::MAX), found(&topics, false));
    assert_eq!(page("", "", "", 4, u64::MAX), found(&topics, false), "exactly one page");
    assert_eq!(page("", "", "", 3, u64::MAX), found(&topics[..3], true));
    assert_eq!(page("", "", topics[2], 3, u64::MAX), found(&topics[3..], false));
    assert_eq!(page("", "", "", 10, 1), found(&topics[..1], true), "one goes out however large it is");
    assert_eq!(page("$devices/+/state", "", topics[1], 10, u64::MAX), found(&topics[2..3], false));
    assert_eq!(page("", "d1", "", 10, u64::MAX), found(&topics[..2], false));
    assert_eq!(page("$devices/+/state", "d1", "", 10, u64::MAX), found(&topics[1..2], false));
    assert_eq!(page("", "r", "", 10, u64::MAX), found(&topics[3..], false));
    assert_eq!(page("#", "", "", 10, u64::MAX), found(&[], false), "no custom topics");
}

#[test]
fn unsendable_characters_stored_by_older_releases_are_not_sent() {
    use crate::domain::catalog::StoredMessage;
    use crate::domain::timestamp::Timestamp;

    let stored = |topic: &str, properties: &'static [u8]| StoredMessage {
        topic: topic.into(),
        payload: "17".into(),
        properties: properties.into(),
        qos: crate::mqtt::qos::QoS::AtMostOnce,
        index: 1,
        offset: 0,
        at: Timestamp::default(),
        publisher: None,
    };
    let sent = |message: StoredMessage| message.sendable_at(Timestamp::default());
    assert_eq!(sent(stored("rooms/attic\r", b"")), None);
    let with_line_break = stored("rooms/attic", b"\x26\0\x01k\0\x01\n\x03\0\x01t");
    assert_eq!(sent(with_line_break).as_deref(), Some(&b"\x03\0\x01t"[..]));
}

#[test]
fn resending_publishes_only_stored_configs_and_changes_none() {
    let mut fixture = Fixture::new();
    let topics =
        ["$devices/d1/config", "$devices/d1/state", "$devices/d1/config/none", "$devices/gone/config"];
    for (topic, payload) in [(topics[0], "old"), (topics[0], "new"), (topics[1], "state")] {
        fixture.set_permanent(topic, payload).expect("allowed");
    }
    let before = fixture.catalog.stored_message(&space(), topics[0]).expect("stored");
    let resend =
        ConfigResend { registry: RegistryId::new("r"), topics: topics.map(Arc::from).into(), at: before.at };
    fixture.events.clear();
    assert_eq!(fixture.apply(Command::ResendConfigs(resend)), Ok(Outcome::Resent(1)));
    let [Event::PermanentSet { topic, payload, .. }] = &fixture.events[..] else {
        panic!("{:?}", fixture.events)
    };
    assert_eq!((topic.as_str(), &payload[..]), (topics[0], &b"new"[..]));
    assert_eq!(fixture.catalog.stored_message(&space(), topics[0]), Some(before));
}

//! Tests that last wills are published once, after their delay, even if their node fails.

use std::assert_matches;

use bytes::Bytes;

use super::persistent::{EXPIRY_S, at, keeping};
use super::sessions::{id, open};
use super::{Fixture, owner};
use crate::domain::catalog::{Change, Command, Event, OpenSession, SpoolItem, WillFate};
use crate::domain::id::{PasswordId, RegistryId};
use crate::domain::principal::SpaceId;
use crate::domain::quota::CatalogLimits;
use crate::domain::session::{ClientName, SessionId, Will};
use crate::domain::stamp::Stamp;
use crate::mqtt::qos::QoS;

const EVENTS: &str = "$devices/d1/events";

pub(super) fn will(topic: &str, delay_s: u32) -> Option<Will> {
    let (payload, properties) = (Bytes::from_static(b"gone"), Bytes::new());
    Some(Will { topic: topic.into(), payload, properties, qos: QoS::AtLeastOnce, retain: false, delay_s })
}

impl Fixture {
    fn clean_with_will(&mut self, id: SessionId, entity: &str, will: Option<Will>) {
        self.admit(OpenSession { will, ..open(self, id, entity, "c") });
    }

    fn persistent_with_will(&mut self, id: SessionId, delay_s: u32) {
        self.admit(OpenSession { will: will(EVENTS, delay_s), ..self.asking(id, "d1", "c", 0) }).unwrap();
    }

    /// The outcomes of wills since the last call.
    pub(super) fn fates(&mut self) -> Vec<&'static str> {
        let fates = self.events.drain(..).filter_map(|event| match event {
            Event::WillEnded { fate: WillFate::Withdrawn, .. } => Some("withdrawn"),
            Event::WillEnded { fate: WillFate::Refused, .. } => Some("refused"),
            Event::WillEnded { fate: WillFate::Published { is_stored: true, .. }, .. } => Some("stored"),
            Event::WillEnded { .. } => Some("published"),
            _ => None,
        });
        fates.collect()
    }
}

fn client() -> ClientName {
    ClientName { login: "d1".into(), client_id: "c".into() }
}

#[test]
fn a_will_is_published_once_unless_the_client_disconnects_normally() {
    for (publishes, fate) in [(true, "published"), (false, "withdrawn")] {
        let mut fixture = keeping();
        // The delay counts for persistent sessions only.
        fixture.clean_with_will(id(1, 1), "d1", will(EVENTS, 50));
        fixture.leave(id(1, 1), 0, publishes);
        fixture.leave(id(1, 1), 0, true);
        fixture.register(1, None);
        fixture.tick(1_000);
        assert_eq!(fixture.fates(), [fate]);
        assert_eq!(fixture.catalog.last_will_index() > 0, publishes);
    }
}

#[test]
fn the_will_of_a_lost_node_follows_a_fence_in_the_spool() {
    for next_epoch in [None, Some(2_000)] {
        let mut fixture = keeping();
        fixture.resume(id(2, 1), "r", "backend", 0);
        fixture.clean_with_will(id(1, 1), "d1", will(EVENTS, 0));
        fixture.register(1, next_epoch);
        assert_eq!((fixture.fates(), fixture.catalog.next_due()), (Vec::new(), Some(at(0))));
        fixture.tick(5);
        fixture.leave(id(1, 1), 6, true);
        assert_eq!(fixture.fates(), ["published"]);
        let items: Vec<_> = fixture.catalog.spool_after(Stamp::default()).collect();
        let [(_, fence), (stamp, will)] = items[..] else { panic!("{items:?}") };
        assert_eq!(**fence, SpoolItem::Fence { node: 1 });
        assert_matches!(**will, SpoolItem::Message { is_will: true, is_stored: false, .. });
        assert_eq!(fixture.catalog.spooled_will(&client()), Some(stamp));
        fixture.apply(Command::SpoolTaken(vec![(0, stamp), (1, stamp)])).unwrap();
        assert_eq!(fixture.catalog.spooled_will(&client()), None);
    }
}

#[test]
fn after_a_takeover_the_will_waits_for_the_old_node() {
    for (publishes, fate) in [(true, "published"), (false, "withdrawn")] {
        let mut fixture = keeping();
        fixture.persistent_with_will(id(1, 1), 0);
        fixture.persistent_with_will(id(2, 1), 0);
        fixture.tick(1_000);
        assert!(fixture.fates().is_empty());
        assert_eq!(fixture.catalog.earlier_will(&client()).map(|(id, _)| id), Some(id(1, 1)));
        fixture.leave(id(1, 1), 1_000, publishes);
        assert_eq!((fixture.fates(), fixture.catalog.earlier_will(&client())), (vec![fate], None));
    }
}

#[test]
fn a_delay_ends_with_its_time_or_with_the_session() {
    for (delay_s, due_s) in [(30, 40), (u32::MAX, 10 + EXPIRY_S)] {
        let mut fixture = keeping();
        fixture.persistent_with_will(id(1, 1), delay_s);
        fixture.leave(id(1, 1), 10, true);
        // A report may be repeated, and the node may be lost meanwhile.
        fixture.leave(id(1, 1), 20, true);
        fixture.register(1, None);
        fixture.tick(due_s - 1);
        assert_eq!((fixture.fates(), fixture.catalog.next_due()), (Vec::new(), Some(at(due_s))));
        fixture.tick(due_s);
        assert_eq!(fixture.fates(), ["published"]);
    }
}

#[test]
fn a_client_that_resumes_in_time_cancels_its_will_and_any_other_return_publishes_it() {
    for (is_clean, seconds, fate) in
        [(false, 29, "withdrawn"), (false, 30, "published"), (true, 1, "published")]
    {
        let mut fixture = keeping();
        fixture.persistent_with_will(id(1, 1), 30);
        fixture.leave(id(1, 1), 0, true);
        let back = fixture.asking(id(2, 1), "d1", "c", seconds);
        fixture.admit(OpenSession { request: back.request.filter(|_| !is_clean), ..back });
        assert_eq!(fixture.fates(), [fate], "{is_clean} {seconds}");
    }
    let mut fixture = keeping();
    fixture.persistent_with_will(id(1, 1), 30);
    fixture.resume(id(2, 1), "d1", "c", 0);
    fixture.leave(id(1, 1), 0, true);
    assert_eq!(fixture.fates(), ["withdrawn"], "it was back before it was missed");
}

#[test]
fn a_client_that_returns_before_the_tick_publishes_the_will_of_its_lost_node() {
    let mut fixture = keeping();
    fixture.clean_with_will(id(1, 1), "b", will("status", 0));
    fixture.register(1, None);
    fixture.clean_with_will(id(2, 1), "b", None);
    assert_eq!((fixture.fates(), fixture.next_due()), (vec!["published"], None));
}

#[test]
fn a_new_connection_withdraws_the_will_of_an_open_one_with_its_client_id() {
    let mut fixture = keeping();
    fixture.clean_with_will(id(1, 1), "b", will("status", 0));
    fixture.clean_with_will(id(2, 1), "b", will("status", 0));
    fixture.leave(id(1, 1), 0, true);
    assert_eq!(fixture.fates(), ["withdrawn"]);
    fixture.leave(id(2, 1), 0, true);
    assert_eq!(fixture.fates(), ["published"]);
}

#[test]
fn permissions_are_checked_when_a_will_is_due() {
    let mut fixture = keeping();
    fixture.clean_with_will(id(1, 1), "d2", will(EVENTS, 0));
    fixture.leave(id(1, 1), 0, true);
    assert_eq!(fixture.fates(), ["refused"]);
    for is_connected in [true, false] {
        let mut fixture = keeping();
        fixture.persistent_with_will(id(1, 1), 30);
        if !is_connected {
            fixture.leave(id(1, 1), 0, true);
        }
        fixture.done(Change::DeletePassword { owner: owner("d1"), id: PasswordId::new("p") });
        fixture.tick(30);
        assert_eq!(fixture.fates(), ["withdrawn"]);
    }
}

#[test]
fn a_will_is_stored_like_any_message_and_delivered_if_there_is_no_room() {
    let mut fixture = keeping();
    let retained = will("status", 0).map(|will| Will { retain: true, ..will });
    for (entity, will) in [("d1", will("st", 0)), ("b", retained)] {
        fixture.clean_with_will(id(1, 1), entity, will);
        fixture.leave(id(1, 1), 0, true);
    }
    assert_eq!(fixture.fates(), ["stored", "stored"]);
    let stored =
        fixture.catalog.stored_message(&SpaceId::Registry(RegistryId::new("r")), "$devices/d1/state");
    assert_eq!(stored.as_ref().map(|it| &it.payload[..]), Some(&b"gone"[..]));
    fixture
        .apply(Command::SetLimits(CatalogLimits { permanent_bytes_max: 0, ..CatalogLimits::default() }))
        .unwrap();
    fixture.clean_with_will(id(1, 1), "d1", will("$devices/d1/state/more", 0));
    fixture.leave(id(1, 1), 0, true);
    assert_eq!((fixture.fates(), fixture.catalog.spool_bytes()), (vec!["published"], 0));
}

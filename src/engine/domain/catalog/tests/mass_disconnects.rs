//! Tests that many sessions end in bounded pieces, with the same results as if they had ended at once.

use std::collections::BTreeMap;

use super::persistent::{at, keeping};
use super::sessions::{EPOCH, id, open};
use super::wills::will;
use super::{Fixture, add_certificate, add_password, certificate, create_broker, device, owner};
use crate::domain::catalog::clients::session_lookup::SessionLookup;
use crate::domain::catalog::endings::ENDED_AT_ONCE;
use crate::domain::catalog::{
    Catalog, Change, CloseSession, Command, Event, LogPosition, OpenSession, PageRequest, Record,
    SessionFilter, WillFate,
};
use crate::domain::connection_event::End;
use crate::domain::credential::CredentialReference;
use crate::domain::id::{BrokerId, PasswordId, RegistryId};
use crate::domain::lifecycle::LifecycleKind;
use crate::domain::placement::PlacementKind;
use crate::domain::running_time::ExpiryPause;
use crate::domain::session::{CloseCause, SessionId};
use crate::domain::visits;
use crate::mqtt::qos::QoS;

/// More than two pieces.
const CROWD: u32 = 2 * ENDED_AT_ONCE.normal() as u32 + 200;
/// The records that one entry may visit, however large the fleet is.
const VISITS_MAX: u64 = 50 * ENDED_AT_ONCE.normal() as u64;

fn meter(number: u32) -> String {
    format!("d-{number}")
}

/// Devices with persistent sessions and wills on node 1, and a backend on node 2 that reads lifecycle events.
fn fleet(devices: u32) -> Fixture {
    let mut fixture = keeping();
    for number in 0..devices {
        fixture.done(Change::CreateDevice(device(&meter(number), "r")));
        fixture.done(add_password(&meter(number), "p"));
        fixture.connect_meter(id(1, number), number);
        fixture.events.clear();
    }
    fixture.resume(id(2, u32::MAX), "r", "backend", 0);
    fixture.change(id(2, u32::MAX), &[("$lifecycle/#", QoS::AtLeastOnce)], &[], 9).unwrap();
    fixture
}

/// Clients of the broker `b` with persistent sessions and wills.
fn crowded_broker(credential: &CredentialReference) -> Fixture {
    let mut fixture = keeping();
    fixture.done(add_certificate("b", 7));
    for number in 0..CROWD {
        let input = fixture.asking(id(1, number), "b", &number.to_string(), 0);
        fixture.admit(OpenSession { will: will("gone", 0), credential: credential.clone(), ..input });
    }
    fixture.events.clear();
    fixture
}

fn by_password() -> CredentialReference {
    CredentialReference::Password(PasswordId::new("p"))
}

/// What subscribers have seen of each username, in order.
type Histories = BTreeMap<String, Vec<&'static str>>;

impl Fixture {
    fn connect_meter(&mut self, id: SessionId, number: u32) {
        let epoch = self.catalog.epoch_of_node(id.node).unwrap();
        self.admit(OpenSession {
            will: will("$me/device/events", 0),
            epoch,
            ..self.asking(id, &meter(number), "c", 0)
        });
    }

    /// Moves the events into `histories`, and has the partitions consume the spool.
    fn observe(&mut self, histories: &mut Histories) {
        for event in self.events.drain(..) {
            let (name, seen) = match &event {
                Event::WillEnded { will, fate: WillFate::Published { misses_queues: false, .. } } => {
                    (will.principal.id(), "will")
                }
                Event::Lifecycle { event, misses_queues: false } => match event.kind {
                    LifecycleKind::Disconnected(end) => (event.device.as_str(), end.code()),
                    _ => (event.device.as_str(), "connected"),
                },
                _ => continue,
            };
            histories.entry(name.to_owned()).or_default().push(seen);
        }
        let stamp = self.catalog.stamp();
        self.apply(Command::SpoolTaken(vec![(0, stamp), (1, stamp)])).unwrap();
    }

    fn bounded_tick(&mut self, histories: &mut Histories) {
        let before = self.catalog.sessions.count();
        let (work, _) = visits::during(|| self.apply(Command::Tick { now: at(1) }).unwrap());
        assert!(work <= VISITS_MAX, "a tick has visited {work} records");
        assert!(before - self.catalog.sessions.count() <= ENDED_AT_ONCE.get());
        self.observe(histories);
    }

    /// Continues from a snapshot, as a new leader may, and ticks until nothing is due.
    fn finish(&mut self, mut histories: Histories) -> Histories {
        let restored = Catalog::from_records(self.catalog.stamp(), self.catalog.records()).unwrap();
        assert!(restored == self.catalog, "a snapshot has lost something");
        self.catalog = restored;
        self.observe(&mut histories);
        while self.catalog.next_due().is_some_and(|due| due <= at(1)) {
            self.bounded_tick(&mut histories);
        }
        assert!(self.catalog.endings == Default::default());
        histories
    }

    fn listed_connections(&self) -> Vec<SessionId> {
        let page = self.catalog.sessions(&SessionFilter::default(), &PageRequest::first(usize::MAX));
        page.items.iter().map(|session| session.id).collect()
    }
}

fn evict(devices: u32) {
    let (mut fixture, mut histories) = (fleet(devices), Histories::new());
    let early = devices - 1;
    fixture.connect_meter(id(2, early), early);
    let (work, ()) = visits::during(|| fixture.register(1, None));
    assert!(work < 10, "the eviction has visited {work} records");
    fixture.bounded_tick(&mut histories);
    assert_eq!(histories[&meter(early)], [End::TakenOver.code(), "connected", "will"], "its CONNACK waits");

    // The node restarts, and gives the slots of old sessions to other devices.
    fixture.register(1, Some(EPOCH + 1));
    for number in (0..early).step_by(10) {
        let (work, ()) =
            visits::during(|| fixture.connect_meter(id(1 + number / 10 % 2, number + 1), number));
        assert!(work < 200, "a connect has visited {work} records");
    }
    assert!(fixture.catalog.has_sweeps());
    let histories = fixture.finish(histories);
    let expected = [CloseCause::NodeGone.end().code(), "will", "connected"];
    for number in 0..early {
        assert_eq!(histories[&meter(number)], expected[..if number % 10 == 0 { 3 } else { 2 }], "{number}");
    }
    assert_eq!(fixture.catalog.online().1, devices as usize / 10 + 1);
}

#[test]
fn an_eviction_ends_sessions_in_pieces_while_devices_return() {
    evict(CROWD);
}

#[test]
fn an_eviction_of_300_000_sessions_does_no_more_work_per_entry() {
    evict(300_000);
}

#[test]
fn format_5_ends_all_sessions_in_the_entry_of_the_eviction() {
    let mut fixture = crowded_broker(&by_password()).in_format(5);
    fixture.register(1, None);
    assert_eq!(fixture.ended().len(), CROWD as usize);
    fixture.tick(1);
    assert!(!fixture.catalog.has_wills());
}

#[test]
fn reset_connections_keep_their_reasons_and_do_not_delay_another_space() {
    let (mut fixture, mut histories) = (fleet(CROWD), Histories::new());
    fixture.admit(OpenSession { will: will("gone", 0), ..open(&fixture, id(2, 0), "b", "c") });
    let is_lost = |number: u32| !number.is_multiple_of(7);
    fixture.step += 1;
    // Each report is repeated, as after a change of leader.
    for (offset, number) in (0..).zip((0..CROWD).chain(0..CROWD)) {
        let close = CloseSession {
            id: id(1, number),
            epoch: EPOCH,
            at: at(0),
            publishes_will: is_lost(number),
            expiry_s: None,
            reason: Some(if is_lost(number) { End::ConnectionLost } else { End::Disconnected }),
        };
        let position = LogPosition { index: fixture.step, offset };
        fixture.catalog.apply(position, Command::CloseSession(close), &mut fixture.events).unwrap();
    }
    fixture.leave(id(2, 0), 0, true);
    fixture.observe(&mut histories);
    assert!(histories.len() <= ENDED_AT_ONCE.get() && histories["b"] == ["will"]);
    fixture.connect_meter(id(2, 1), CROWD - 1);
    fixture.register(1, None);
    let histories = fixture.finish(histories);
    assert_eq!(histories[&meter(CROWD - 1)], ["connection-lost", "will", "connected"]);
    for number in 0..CROWD - 1 {
        let expected: &[&str] =
            if is_lost(number) { &["connection-lost", "will"] } else { &["disconnected"] };
        assert_eq!(histories[&meter(number)], expected);
    }
}

#[test]
fn a_registry_that_is_enabled_midway_keeps_only_its_new_connections() {
    let mut fixture = fleet(CROWD);
    fixture.done(Change::DisableRegistry { id: RegistryId::new("r") });
    assert_eq!(fixture.catalog.swept_connections(1, 0).count(), CROWD as usize);
    assert_eq!(fixture.listed_connections(), []);
    assert!(fixture.change(id(1, 5), &[("a", QoS::AtMostOnce)], &[], 9).is_err());
    let unmarked = fixture.catalog.records().filter(|it| !matches!(it, Record::Sweep(_)));
    assert!(Catalog::from_records(fixture.catalog.stamp(), unmarked).is_err(), "only a sweep excuses them");

    fixture.done(Change::EnableRegistry { id: RegistryId::new("r") });
    fixture.connect_meter(id(2, 0), 0);
    fixture.done(Change::DisableRegistry { id: RegistryId::new("r") });
    fixture.done(Change::EnableRegistry { id: RegistryId::new("r") });
    fixture.connect_meter(id(2, 1), 1);
    let histories = fixture.finish(Histories::new());
    assert_eq!(fixture.listed_connections(), [id(2, 1)]);
    assert!((2..CROWD).all(|number| histories[&meter(number)] == [CloseCause::Revoked.end().code()]));
    assert_eq!(fixture.catalog.offline_session_count(), CROWD as usize);
}

#[test]
fn revoking_a_shared_credential_ends_only_its_connections_and_publishes_no_will() {
    let by_certificate = CredentialReference::Certificate(certificate(7).digest);
    let delete_password = Change::DeletePassword { owner: owner("b"), id: PasswordId::new("p") };
    let delete_certificate =
        Change::DeleteCertificate { owner: owner("b"), fingerprint: certificate(7).fingerprint };
    for (shared, change, credential) in [
        (by_password(), delete_password, by_certificate.clone()),
        (by_certificate, delete_certificate, by_password()),
    ] {
        let mut fixture = crowded_broker(&shared);
        fixture.admit(OpenSession { credential, ..open(&fixture, id(2, 0), "b", "other") });
        fixture.done(change);
        assert_eq!((fixture.ended(), fixture.listed_connections()), (vec![], vec![id(2, 0)]));
        assert_eq!(fixture.finish(Histories::new()), Histories::new());
        assert!(fixture.catalog.sessions.count() == 1 && !fixture.catalog.has_wills());
    }
}

#[test]
fn a_deleted_broker_leaves_nothing_to_a_new_one_with_its_id() {
    for is_reused in [false, true] {
        let mut fixture = crowded_broker(&by_password());
        fixture.done(Change::DeleteBroker { id: BrokerId::new("b") });
        assert_eq!((fixture.ended(), fixture.listed_connections()), (vec![], vec![]));
        assert_eq!(
            fixture
                .catalog
                .restored_with_sessions(ExpiryPause { from: at(0), to: at(0) }, at(0))
                .all_persistent_sessions()
                .count(),
            0
        );
        if is_reused {
            fixture.done(create_broker("b", ""));
        } else {
            assert_eq!(fixture.finish(Histories::new()), Histories::new());
        }
        let catalog = &fixture.catalog;
        assert_eq!(catalog.all_sessions().count() + catalog.all_persistent_sessions().count(), 0);
        assert!(!catalog.has_wills() && !catalog.has_sweeps());
    }
}

#[test]
fn a_client_that_returns_midway_resumes_its_session_only_if_the_partition_has_survived() {
    for (kind, survives) in [(PlacementKind::Restart, false), (PlacementKind::Continue(1), true)] {
        let mut fixture = crowded_broker(&by_password());
        fixture.place(&[0, 1], &[1], PlacementKind::Found);
        let affected: Vec<_> = fixture.catalog.sessions_of_partition(0).collect();
        let client_id = fixture.catalog.session(affected[0]).unwrap().client_id.clone();
        fixture.place(&[0], &[2], kind);
        assert_eq!(
            (fixture.ended(), fixture.catalog.swept_connections(1, 0).count()),
            (vec![], affected.len())
        );
        let resumed = fixture.resume(id(2, 0), "b", &client_id, 0);
        assert_eq!(resumed == affected[0], survives);
        assert_eq!(fixture.finish(Histories::new()), Histories::new(), "wills wait for the node's reports");
        assert!(fixture.lasts(resumed) && affected.iter().all(|it| fixture.lasts(*it) == survives));
        assert_eq!(fixture.catalog.sessions.count(), CROWD as usize - affected.len() + 1);
        fixture.register(1, None);
        assert_eq!(fixture.finish(Histories::new())["b"].len(), CROWD as usize);
    }
}

/// Clients of `b` with empty client IDs, of which every `sharing` have the same will topic, lose their node. The last
/// client returns before the first tick. Returns the topics of the wills that its CONNECT publishes.
fn wills_before_a_return(clients: u32, sharing: u32, has_format_7: bool) -> Vec<String> {
    let mut fixture = if has_format_7 { keeping() } else { keeping().in_format(6) };
    let connect = |fixture: &mut Fixture, node, number| {
        let will = will(&format!("status/{}", number / sharing), 0);
        fixture.admit(OpenSession { will, request: None, ..fixture.asking(id(node, number), "b", "", 0) });
    };
    (0..clients).for_each(|number| connect(&mut fixture, 1, number));
    fixture.register(1, None);
    fixture.events.clear();
    connect(&mut fixture, 2, clients - 1);
    let published = |event: &Event| match event {
        Event::WillEnded { will, fate: WillFate::Published { .. } } => Some(will.will.topic.to_string()),
        _ => None,
    };
    fixture.events.iter().filter_map(published).collect()
}

/// The will waited for its tick, and overwrote the status that the client had published meanwhile.
#[test]
fn a_client_without_a_client_id_is_recognized_by_the_topic_of_its_will() {
    for clients in [3, CROWD] {
        assert_eq!(wills_before_a_return(clients, 1, true), [format!("status/{}", clients - 1)]);
    }
    assert_eq!(wills_before_a_return(CROWD, 1, false), [""; 0], "0.6.0 would not publish the will");
    assert_eq!(wills_before_a_return(CROWD, CROWD, true), [""; 0], "one CONNECT must not end a crowd");
}

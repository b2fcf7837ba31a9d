//! Tests of resuming, detaching and ending persistent sessions.

use std::assert_matches;

use super::sessions::{EPOCH, fixture, id, open};
use super::{Fixture, owner};
use crate::domain::catalog::{
    AttributesPatch, Catalog, Change, CloseSession, Command, Event, Limit, OpenSession, Outcome, PageRequest,
    QueueLimitsPatch, Rejection, SessionFilter, SessionRequest, SpaceSettingsPatch, UpdateBroker,
    UpdateRegistry,
};
use crate::domain::id::{BrokerId, DeviceId, PasswordId, RegistryId};
use crate::domain::queue::policy::LimitSetting::Exact;
use crate::domain::queue::{QueueId, QueueLimits};
use crate::domain::quota::CatalogLimits;
use crate::domain::session::{CloseCause, SessionId};
use crate::domain::timestamp::Timestamp;
use crate::mqtt::packet::subscribe::SubackCode;
use crate::mqtt::qos::QoS;
use crate::mqtt::version::Version;

/// The maximum session expiry of `r` and `b`.
pub(super) const EXPIRY_S: u32 = 100;

pub(super) const PARTITIONS: u16 = 2;

pub(super) fn at(seconds: u32) -> Timestamp {
    Timestamp::default().plus_seconds(seconds.into())
}

/// The session fixture, with persistent sessions enabled for `r` and `b`.
pub(super) fn keeping() -> Fixture {
    let mut fixture = fixture();
    let sessions = SpaceSettingsPatch { expiry_s: Some(EXPIRY_S), ..SpaceSettingsPatch::default() };
    fixture.configure(sessions.clone());
    let attributes = AttributesPatch { sessions, ..AttributesPatch::default() };
    let id = BrokerId::new("b");
    fixture.done(Change::UpdateBroker(UpdateBroker { id, attributes, log_options: None, retained: None }));
    fixture.events.clear();
    fixture
}

impl Fixture {
    pub(super) fn configure(&mut self, sessions: SpaceSettingsPatch) {
        let attributes = AttributesPatch { sessions, ..AttributesPatch::default() };
        self.done(Change::UpdateRegistry(UpdateRegistry {
            id: RegistryId::new("r"),
            attributes,
            log_options: None,
        }));
    }

    /// A CONNECT that resumes the session and requests unlimited expiry.
    pub(super) fn asking(&self, id: SessionId, entity: &str, client_id: &str, seconds: u32) -> OpenSession {
        let queue = QueueId(self.step);
        let request = SessionRequest {
            clean_start: false,
            expiry_s: u32::MAX,
            queue,
            partitions: PARTITIONS,
            stopped_partitions: 0,
            displace: None,
        };
        OpenSession { request: Some(request), at: at(seconds), ..open(self, id, entity, client_id) }
    }

    /// Returns the persistent session that the connection gets.
    pub(super) fn admit(&mut self, input: OpenSession) -> Option<SessionId> {
        let id = input.id;
        self.apply(Command::OpenSession(input)).expect("admitted");
        self.catalog.persistent_session_of(id)
    }

    pub(super) fn resume(&mut self, id: SessionId, entity: &str, client_id: &str, seconds: u32) -> SessionId {
        self.admit(self.asking(id, entity, client_id, seconds)).expect("its space keeps sessions")
    }

    pub(super) fn leave(&mut self, id: SessionId, seconds: u32, publishes_will: bool) {
        let close =
            CloseSession { id, epoch: EPOCH, at: at(seconds), publishes_will, expiry_s: None, reason: None };
        assert_eq!(self.apply(Command::CloseSession(close)), Ok(Outcome::Done));
    }

    pub(super) fn tick(&mut self, seconds: u32) {
        assert_eq!(self.apply(Command::Tick { now: at(seconds) }), Ok(Outcome::Done));
        let rebuilt = Catalog::from_records(self.catalog.stamp(), self.catalog.records());
        assert_eq!(rebuilt.as_ref(), Ok(&self.catalog));
    }

    pub(super) fn lasts(&self, session: SessionId) -> bool {
        self.catalog.session(session).is_some()
    }
}

fn with_request(input: OpenSession, clean_start: bool, expiry_s: u32) -> OpenSession {
    OpenSession { request: input.request.map(|it| SessionRequest { clean_start, expiry_s, ..it }), ..input }
}

#[test]
fn a_client_gets_its_subscriptions_back_on_any_node() {
    let mut fixture = keeping();
    let session = fixture.resume(id(1, 1), "d1", "c", 0);
    let codes = fixture.change(id(1, 1), &[("a", QoS::ExactlyOnce), ("b", QoS::AtMostOnce)], &[], 9);
    assert_eq!(codes, Ok([QoS::ExactlyOnce, QoS::AtMostOnce].map(SubackCode::Granted).to_vec()));
    assert!(fixture.subscriptions(id(1, 1)).is_empty(), "the connection holds none");
    let first = fixture.catalog.persistence(session).unwrap().attached;
    fixture.leave(id(1, 1), 5, false);
    assert_eq!((fixture.catalog.all_sessions().count(), fixture.catalog.offline_session_count()), (0, 1));
    assert_eq!(fixture.catalog.next_due(), Some(at(5 + EXPIRY_S)));
    let listed = fixture.catalog.persistent_sessions(&SessionFilter::default(), &PageRequest::first(9));
    assert_eq!(listed.items.iter().map(|it| it.id).collect::<Vec<_>>(), [session]);

    assert_eq!(fixture.resume(id(2, 1), "d1", "c", 6), session);
    let state = fixture.catalog.persistence(session).unwrap();
    assert!(state.attached > first && state.connection == Some(id(2, 1)) && state.left_at.is_none());
    assert_eq!((fixture.subscriptions(session).len(), fixture.next_due()), (2, None));
    assert_ne!(fixture.resume(id(2, 2), "d1", "other", 6), session);
    assert_ne!(fixture.resume(id(2, 3), "d2", "c", 6), session);
}

#[test]
fn a_subscription_keeps_its_stamp_until_it_is_removed() {
    let mut fixture = keeping();
    let session = fixture.resume(id(1, 1), "b", "c", 0);
    let mut change = |added: &[&str], removed: &[&str]| {
        let added: Vec<_> = added.iter().map(|filter| (*filter, QoS::AtLeastOnce)).collect();
        fixture.change(id(1, 1), &added, removed, 9).unwrap();
        let list = &fixture.catalog.subscriber_of(id(1, 1)).unwrap().subscriptions;
        let since = fixture
            .catalog
            .connected_persistence(session)
            .unwrap()
            .subscribed
            .iter(list)
            .map(|(it, since)| (it.to_owned(), since));
        (since.collect::<Vec<_>>(), fixture.catalog.stamp())
    };
    let (_, first) = change(&["a", "b"], &[]);
    let (since, second) = change(&["b", "c"], &["a"]);
    assert_eq!(since, [("b".to_owned(), first), ("c".to_owned(), second)]);
    let (since, third) = change(&["b"], &["b"]);
    assert_eq!(since, [("c".to_owned(), second), ("b".to_owned(), third)]);
}

#[test]
fn subscriptions_are_reindexed_when_the_mqtt_version_changes() {
    let mut fixture = keeping();
    fixture.resume(id(1, 1), "b", "c", 0);
    fixture.change(id(1, 1), &[("a", QoS::AtLeastOnce)], &[], 9).unwrap();
    fixture.events.clear();
    fixture.admit(OpenSession { version: Version::V5, ..fixture.asking(id(1, 2), "b", "c", 0) });
    assert!(fixture.events.iter().any(|event| matches!(
        event,
        Event::SubscriptionsChanged { session, added, removed } if session.version == Version::V5 && added == removed && added.len() == 1
    )));
}

#[test]
fn a_space_without_expiry_keeps_no_session_and_needs_no_partitions() {
    let mut fixture = keeping();
    assert_eq!(fixture.admit(fixture.asking(id(1, 1), "r2", "c", 0)), None);
    assert_eq!(fixture.admit(fixture.asking(id(1, 2), "r2", "c", 0)), None);
    assert_eq!((fixture.ended(), fixture.catalog.partition_count()), (Vec::new(), 0), "namesakes live on");
    assert_eq!(fixture.admit(with_request(fixture.asking(id(1, 3), "r", "c", 0), false, 0)), None);
}

#[test]
fn a_persistent_session_takes_over_its_client_id_and_a_clean_start_ends_it() {
    for entity in ["r", "b"] {
        let mut fixture = keeping();
        fixture.open(id(1, 1), entity, "c");
        fixture.open(id(2, 1), entity, "c");
        let session = fixture.resume(id(1, 2), entity, "c", 0);
        let by = CloseCause::TakenOver { by: id(1, 2) };
        assert_eq!(fixture.ended(), [(id(1, 1), by), (id(2, 1), by)]);
        let fresh = fixture.admit(with_request(fixture.asking(id(1, 3), entity, "c", 0), true, 9)).unwrap();
        assert!(fresh != session && !fixture.lasts(session));
        assert_eq!(fixture.open(id(2, 2), entity, "c"), Some(id(1, 3)));
        assert_eq!(
            (fixture.catalog.all_persistent_sessions().count(), fixture.catalog.all_sessions().count()),
            (0, 1)
        );
    }
}

#[test]
fn a_client_without_an_identifier_resumes_with_the_assigned_one() {
    let mut fixture = keeping();
    let session = fixture.resume(id(1, 1), "b", "", 0);
    assert_ne!(fixture.resume(id(1, 2), "b", "", 0), session);
    let assigned = fixture.catalog.session(id(1, 1)).unwrap().client_id.clone();
    assert!((1..=23).contains(&assigned.len()), "{assigned}");
    assert_eq!(fixture.resume(id(2, 1), "b", &assigned, 0), session);
    assert!(!fixture.lasts(id(1, 1)));
}

#[test]
fn a_session_expires_by_a_tick_or_when_its_client_is_late() {
    let mut fixture = keeping();
    let sessions = [1, 2].map(|number| fixture.resume(id(1, number), "d1", &number.to_string(), 0));
    fixture.leave(id(1, 1), 10, false);
    fixture.leave(id(1, 2), 20, false);
    fixture.tick(9 + EXPIRY_S);
    assert_eq!(sessions.map(|it| fixture.lasts(it)), [true, true]);
    fixture.tick(10 + EXPIRY_S);
    assert_eq!(sessions.map(|it| fixture.lasts(it)), [false, true]);
    assert_ne!(fixture.resume(id(1, 3), "d1", "2", 20 + EXPIRY_S), sessions[1]);
    assert_eq!(fixture.catalog.all_persistent_sessions().count(), 1);
}

#[test]
fn the_expiry_is_the_last_that_was_asked_for_within_the_setting() {
    let mut fixture = keeping();
    for (asked_s, due) in [(7, Some(at(7))), (u32::MAX, Some(at(EXPIRY_S))), (0, None)] {
        let session = fixture.resume(id(1, 1), "d1", "c", 0);
        let close = CloseSession {
            id: id(1, 1),
            epoch: EPOCH,
            at: at(0),
            publishes_will: false,
            expiry_s: Some(asked_s),
            reason: None,
        };
        fixture.apply(Command::CloseSession(close)).unwrap();
        assert_eq!((fixture.next_due(), fixture.lasts(session)), (due, due.is_some()));
    }
    let session = fixture.resume(id(1, 1), "d1", "c", 0);
    assert_eq!(fixture.admit(with_request(fixture.asking(id(1, 2), "d1", "c", 0), false, 0)), Some(session));
    fixture.leave(id(1, 2), 0, false);
    assert!(!fixture.lasts(session), "it was resumed for one last connection");
}

#[test]
fn lower_settings_apply_to_the_sessions_that_exist() {
    let mut fixture = keeping();
    let [device, backend, other] =
        [(1, "d1"), (2, "r"), (3, "b")].map(|(number, entity)| fixture.resume(id(1, number), entity, "c", 0));
    fixture.leave(id(1, 1), 0, false);
    let device_queue = QueueLimitsPatch { messages_max: Some(Exact(Some(3))), ..QueueLimitsPatch::default() };
    fixture.configure(SpaceSettingsPatch {
        expiry_s: Some(0),
        device_queue,
        ..SpaceSettingsPatch::default()
    });
    assert_matches!(fixture.events.last(), Some(Event::SessionSettingsChanged { .. }));
    let limits = [
        QueueLimits { messages_max: Some(3), ..QueueLimits::DEVICE },
        QueueLimits::BACKEND,
        QueueLimits::DEVICE,
    ];
    assert_eq!([device, backend, other].map(|it| fixture.catalog.queue_limits(it)), limits.map(Some));
    fixture.tick(1);
    assert_eq!([device, backend].map(|it| fixture.lasts(it)), [false, true]);
    fixture.leave(id(1, 2), 1, false);
    fixture.leave(id(1, 3), 1, false);
    assert_eq!([backend, other].map(|it| fixture.lasts(it)), [false, true]);
}

#[test]
fn the_next_tick_sets_the_disconnect_time_after_node_failure_or_revocation() {
    let ends: [fn(&mut Fixture); 3] = [
        |it| it.register(1, None),
        |it| drop(it.done(Change::DeletePassword { owner: owner("d1"), id: PasswordId::new("p") })),
        |it| drop(it.done(Change::DisableRegistry { id: RegistryId::new("r") })),
    ];
    for end in ends {
        let mut fixture = keeping();
        let session = fixture.resume(id(1, 1), "d1", "c", 0);
        end(&mut fixture);
        assert!(!fixture.lasts(id(1, 1)) && fixture.lasts(session));
        assert_eq!(fixture.catalog.next_due(), Some(at(0)));
        fixture.tick(1_000);
        assert_eq!(fixture.catalog.next_due(), Some(at(1_000 + EXPIRY_S)));
    }
}

#[test]
fn deleting_a_session_or_its_entity_ends_it_with_its_connection() {
    let mut fixture = keeping();
    let sessions =
        [(1, "d1"), (2, "d2")].map(|(number, entity)| fixture.resume(id(1, number), entity, "c", 0));
    let delete = Command::DeleteSession { id: sessions[0] };
    assert_eq!(fixture.apply(delete.clone()), Ok(Outcome::Done));
    assert_matches!(fixture.apply(delete), Err(Rejection::NotFound { .. }));
    assert_matches!(fixture.apply(Command::DeleteSession { id: id(1, 2) }), Err(Rejection::NotFound { .. }));
    fixture.done(Change::DeleteDevice { id: DeviceId::new("d2") });
    assert_eq!(fixture.ended(), [(id(1, 1), CloseCause::Deleted), (id(1, 2), CloseCause::Revoked)]);
    assert_eq!((fixture.catalog.all_persistent_sessions().count(), fixture.next_due()), (0, None));
}

#[test]
fn the_quota_evicts_the_longest_offline_session_but_no_connected_one() {
    for (entity, limit) in [("d1", Limit::SessionsPerDevice), ("b", Limit::SessionsPerLogin)] {
        let mut fixture = keeping();
        let limits = CatalogLimits {
            sessions_per_device_max: 2,
            sessions_per_login_max: 2,
            ..CatalogLimits::default()
        };
        fixture.apply(Command::SetLimits(limits)).unwrap();
        let sessions = [1, 2].map(|number| fixture.resume(id(1, number), entity, &number.to_string(), 0));
        let third = Command::OpenSession(fixture.asking(id(1, 3), entity, "3", 0));
        assert_eq!(fixture.apply(third), Err(Rejection::TooMany { limit, max: 2 }));
        assert_eq!(fixture.resume(id(1, 4), entity, "1", 0), sessions[0], "one of them needs no room");
        fixture.leave(id(1, 2), 1, false);
        fixture.leave(id(1, 4), 2, false);
        fixture.resume(id(1, 3), entity, "3", 3);
        assert_eq!(sessions.map(|it| fixture.lasts(it)), [true, false]);
    }
}

#[test]
fn concurrent_clients_that_choose_the_same_session_to_displace_spare_older_ones() {
    let mut fixture = keeping();
    let limits = CatalogLimits { sessions_per_device_max: 3, ..CatalogLimits::default() };
    fixture.apply(Command::SetLimits(limits)).unwrap();
    let sessions = [1, 2, 3].map(|number| fixture.resume(id(1, number), "d1", &number.to_string(), 0));
    (1..=3).for_each(|number| fixture.leave(id(1, number), number, false));
    let principal = fixture.catalog.principal("d1").unwrap();
    let displace = Some(fixture.catalog.displacement_candidates(&principal, true)[1]);
    for number in [4, 5] {
        let input = fixture.asking(id(1, number), "d1", &number.to_string(), 4);
        fixture.admit(OpenSession {
            request: input.request.map(|it| SessionRequest { displace, ..it }),
            ..input
        });
    }
    assert_eq!(sessions.map(|it| fixture.lasts(it)), [true, false, false]);
}

#[test]
fn a_client_of_a_full_broker_may_take_its_own_session_over() {
    let mut fixture = keeping();
    let limits = CatalogLimits { clients_per_broker_max: Some(1), ..CatalogLimits::default() };
    fixture.apply(Command::SetLimits(limits)).unwrap();
    let session = fixture.resume(id(1, 1), "b", "c", 0);
    assert_eq!(fixture.resume(id(2, 1), "b", "c", 0), session);
    assert!(fixture.apply(Command::OpenSession(fixture.asking(id(1, 2), "b", "other", 0))).is_err());
}

#[test]
fn one_tick_handles_a_bounded_number_of_sessions_in_format_5() {
    let mut fixture = keeping().in_format(5);
    for number in 0..10_001 {
        let command = Command::OpenSession(fixture.asking(id(1, number), "b", &number.to_string(), 0));
        fixture.step += 1;
        fixture.catalog.apply(fixture.step, command, &mut Vec::new()).unwrap();
    }
    fixture.register(1, None);
    for due in [at(0), at(1 + EXPIRY_S)] {
        fixture.apply(Command::Tick { now: at(1) }).unwrap();
        assert_eq!(fixture.catalog.next_due(), Some(due));
    }
}

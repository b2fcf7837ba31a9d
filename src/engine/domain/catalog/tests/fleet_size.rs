//! Tests that the work of a command or query does not grow with the fleet.

use std::assert_matches;
use std::borrow::Cow;
use std::collections::HashSet;

use crate::domain::catalog::session_state::expiry_caps::CAPPED_AT_ONCE;
use crate::domain::catalog::{
    Catalog, ChangeSubscriptions, Command, Device, DeviceDirectory, DeviceSearch, ImportError, LastSeen,
    Operation, PageRequest, Record, SessionFilter, SessionRow, StoredMessage,
};
use crate::domain::id::{DeviceId, RegistryId};
use crate::domain::monitoring::MonitoringRecord;
use crate::domain::principal::Principal;
use crate::domain::queue::state::Queue;
use crate::domain::session::{Persistence, Session, SessionId};
use crate::domain::sleeping_fleet::{BROADCAST, EXPIRY_S, PARTITIONS, SleepingFleet, at, connection};
use crate::domain::visits;
use crate::mqtt::qos::QoS;

/// The smallest fleet whose sessions are capped by ticks.
const LARGE: u32 = CAPPED_AT_ONCE.normal() as u32 + 1;

fn expiry_s(fleet: &SleepingFleet, device: usize) -> u32 {
    fleet.catalog.capped_persistence(fleet.sessions[device]).unwrap().expiry_s
}

/// Ticks until nothing is due, and returns the most visits of one tick.
fn tick_until_idle(fleet: &mut SleepingFleet, seconds: u32) -> u64 {
    let mut most = 0;
    while fleet.catalog.next_due().is_some_and(|due| due <= at(seconds)) {
        most = most.max(visits::during(|| fleet.apply(Command::Tick { now: at(seconds) })).0);
    }
    most
}

/// Lowering the session expiry rewrote every session in one log entry, which got all nodes fenced.
#[test]
fn lowering_the_expiry_takes_bounded_entries_and_survives_a_snapshot() {
    let work = [LARGE, 2 * LARGE].map(|devices| {
        let mut fleet = SleepingFleet::new(devices, QoS::AtLeastOnce);
        let (of_change, ()) = visits::during(|| fleet.apply(fleet.expiry_change(10)));
        let mut at_once = fleet.catalog.clone();
        at_once.finish_expiry_caps();
        assert!((0..devices as usize).all(|device| expiry_s(&fleet, device) == 10));

        let (of_first_tick, ()) = visits::during(|| fleet.apply(Command::Tick { now: at(1) }));
        let restored = Catalog::from_records(fleet.catalog.stamp(), fleet.catalog.records()).unwrap();
        assert!(restored == fleet.catalog && restored.has_expiry_caps());
        fleet.catalog = restored;
        assert!(tick_until_idle(&mut fleet, 1) <= of_first_tick);
        assert!(fleet.catalog.records().eq(at_once.records()));
        assert_eq!(fleet.catalog.next_due(), Some(at(10)));
        (of_change, of_first_tick)
    });
    assert_eq!(work[0], work[1]);
}

#[test]
fn a_lowered_expiry_holds_before_the_ticks_reach_a_session_and_after_it_is_raised_again() {
    let mut lowered = SleepingFleet::new(LARGE, QoS::AtLeastOnce);
    lowered.wake(2, 0);
    let mut disabled = lowered.clone();

    lowered.apply(lowered.expiry_change(10));
    lowered.apply(lowered.expiry_change(EXPIRY_S));
    assert_eq!(lowered.wake(0, 9), lowered.sessions[0]);
    assert_ne!(lowered.wake(1, 10), lowered.sessions[1], "the session has expired");
    lowered.apply(lowered.expiry_change(500));
    assert_eq!([0, 2, 3].map(|device| expiry_s(&lowered, device)), [500, 10, 10]);
    tick_until_idle(&mut lowered, 10);
    assert_eq!([0, 2].map(|device| expiry_s(&lowered, device)), [500, 10]);
    assert_eq!(lowered.catalog.all_persistent_sessions().count(), 3);

    disabled.apply(disabled.expiry_change(0));
    disabled.disconnect(2, 0);
    assert!(disabled.catalog.session(disabled.sessions[2]).is_none());
    disabled.apply(disabled.expiry_change(EXPIRY_S));
    let fresh = disabled.wake(0, 0);
    disabled.disconnect(0, 0);
    tick_until_idle(&mut disabled, 0);
    assert!(disabled.catalog.all_persistent_sessions().map(|it| it.id()).eq([fresh]));
    assert_ne!(fresh, disabled.sessions[0]);
}

/// Every `status` visited all mailboxes, and the console's overview all connections.
#[test]
fn the_status_visits_neither_every_mailbox_nor_every_connection() {
    let work = [10, 100].map(|devices| {
        let mut fleet = SleepingFleet::new(devices, QoS::AtLeastOnce);
        for device in 0..devices {
            fleet.wake(device, 0);
            fleet.send_command(device);
        }
        let max = fleet.catalog.limits().commands_per_device_max;
        (1..max).for_each(|_| fleet.send_command(3));
        let catalog = &fleet.catalog;
        let (work, ()) = visits::during(|| {
            let full: Vec<_> =
                catalog.full_mailboxes().map(|(id, count)| (id.as_str(), count as u64)).collect();
            assert_eq!(full, [("d3", max)]);
            assert_eq!(catalog.online(), (0, devices as usize, 0));
        });
        work
    });
    assert_eq!(work[0], work[1]);
}

/// A device that repeated its subscriptions after every CONNECT paid a log entry for each.
#[test]
fn only_a_subscribe_without_any_effect_needs_no_log_entry() {
    let mut fleet = SleepingFleet::new(1, QoS::AtLeastOnce);
    let same = SleepingFleet::subscription(0, BROADCAST, QoS::AtLeastOnce);
    assert!(!fleet.catalog.is_mere_resubscription(&same), "the connection has ended");
    fleet.wake(0, 0);
    let shared = SleepingFleet::subscription(0, "$share/g/$registries/r/commands", QoS::AtLeastOnce);
    fleet.apply(Command::ChangeSubscriptions(shared.clone()));
    assert!(fleet.catalog.is_mere_resubscription(&same));
    let mut applied = fleet.clone();
    applied.apply(Command::ChangeSubscriptions(same.clone()));
    assert!(applied.catalog.records().eq(fleet.catalog.records()));

    for other in [
        shared,
        SleepingFleet::subscription(0, BROADCAST, QoS::ExactlyOnce),
        SleepingFleet::subscription(0, "$registries/r/commands", QoS::AtLeastOnce),
        ChangeSubscriptions { wants_stored: vec![true], ..same.clone() },
        ChangeSubscriptions { removed: vec![BROADCAST.into()], ..same.clone() },
        ChangeSubscriptions { epoch: same.epoch + 1, ..same.clone() },
    ] {
        assert!(!fleet.catalog.is_mere_resubscription(&other), "{other:?}");
    }
    fleet.send_command(0);
    assert!(!fleet.catalog.is_mere_resubscription(&same), "a command waits");
}

/// One tick expired 10,000 sessions while it held the catalog's lock.
#[test]
fn a_fleet_expires_in_bounded_ticks() {
    let work = [LARGE, 2 * LARGE].map(|devices| {
        let mut fleet = SleepingFleet::new(devices, QoS::AtLeastOnce);
        let mut format_4 = fleet.clone();
        format_4.catalog.format = 4;
        format_4.apply(Command::Tick { now: at(EXPIRY_S) });
        assert_eq!(format_4.catalog.all_persistent_sessions().count(), 0, "as in release 0.4.0");
        let most = tick_until_idle(&mut fleet, EXPIRY_S);
        assert_eq!(fleet.catalog.all_persistent_sessions().count(), 0);
        most
    });
    assert_eq!(work[0], work[1]);
}

/// Every refresh of the console's overview indexed and sorted the whole fleet.
#[test]
fn recently_offline_devices_are_found_without_the_directory() {
    let mut fleet = SleepingFleet::new(8, QoS::AtLeastOnce);
    let seen = [(0, 5), (1, 9), (2, 7), (3, 7), (4, 8)].map(|(device, seconds)| LastSeen {
        device_id: DeviceId::new(format!("d{device}")),
        monitoring: MonitoringRecord { last_disconnect_time: Some(at(seconds)), ..Default::default() },
    });
    fleet.apply(Command::LastSeen(seen.into()));
    fleet.wake(1, 10);
    let offline = |size| DeviceSearch { is_online: Some(false), size, ..DeviceSearch::default() };
    let find = |search: DeviceSearch| {
        let found = fleet.catalog.recently_offline(&search)?;
        assert_eq!(found.total, 7);
        Some(found.devices.iter().map(|it| it.id.as_str()).collect::<Vec<_>>().join(" "))
    };
    assert_eq!(find(offline(2)).unwrap(), "d4 d2");
    assert_eq!(find(offline(4)).unwrap(), "d4 d2 d3 d0");
    assert_eq!(find(offline(5)), None, "the fifth was never seen");
    assert_eq!(find(DeviceSearch { text: "d2".into(), ..offline(2) }), None);
    assert_eq!(find(DeviceSearch { registry: Some(RegistryId::new("other")), ..offline(2) }), None);
}

/// Each of these fills a size class of the allocator, with the header of its `Arc`. One more field costs a million
/// devices 16 to 64 MB on every node.
#[test]
fn the_records_of_a_device_stay_within_their_size_classes() {
    assert!(size_of::<Device>() <= 144);
    assert!(size_of::<Operation>() <= 112);
    assert!(size_of::<StoredMessage>() <= 96);
    assert!(size_of::<Session>() <= 176);
    assert!(size_of::<Persistence>() <= 96);
    assert!(size_of::<Queue>() <= 256);
}

#[test]
fn only_offline_sessions_are_packed_even_after_a_snapshot() {
    let mut fleet = SleepingFleet::new(40, QoS::AtLeastOnce);
    let asleep = fleet.catalog.session(fleet.sessions[7]).unwrap().into_owned();
    fleet.wake(7, 1);
    let restored = Catalog::from_records(fleet.catalog.stamp(), fleet.catalog.records()).unwrap();
    assert!(restored == fleet.catalog, "an outdated row makes no difference");
    for catalog in [&fleet.catalog, &restored] {
        let whole = catalog.all_persistent_sessions().filter(|row| matches!(row, SessionRow::Whole(_)));
        assert!(whole.map(SessionRow::id).eq([asleep.id]));
        assert_eq!(catalog.all_persistent_sessions().count(), 40);
    }
    fleet.disconnect(7, 2);
    assert_matches!(fleet.catalog.session(asleep.id), Some(Cow::Owned(it)) if it == asleep);
    assert_eq!(fleet.catalog.persistence(asleep.id).unwrap().left_at, Some(at(2)));
}

#[test]
fn a_persistent_session_that_contradicts_other_records_is_rejected() {
    let mut fleet = SleepingFleet::new(3, QoS::AtLeastOnce);
    fleet.wake(1, 0);
    let records: Vec<_> = fleet.catalog.records().collect();
    let last = records.iter().rposition(|it| matches!(it, Record::PersistentSession { .. })).unwrap();
    let load = |session: Session, connection| {
        let state =
            Persistence { connection, ..fleet.catalog.persistence(fleet.sessions[0]).unwrap().into_owned() };
        let mut records = records.clone();
        records.insert(
            last + 1,
            Record::PersistentSession { session: session.into(), state: state.into(), seen: None },
        );
        Catalog::from_records(fleet.catalog.stamp(), records).map(|_| ())
    };
    let known = Session::clone(&fleet.catalog.session(fleet.sessions[0]).unwrap());
    let id = SessionId { shard: PARTITIONS - 1, ..SessionId::last_of(0) };
    let other = Session { id, client_id: "other".into(), ..known.clone() };
    assert_eq!(load(other.clone(), None), Ok(()));
    assert!(load(Session { id, ..known.clone() }, None).is_err(), "the same client");
    for (session, connection) in [
        (Session { id: known.id, ..other.clone() }, None),
        (Session { id: SessionId { shard: PARTITIONS, ..id }, ..other.clone() }, None),
        (Session { principal: Principal::Registry(RegistryId::new("gone")), ..other.clone() }, None),
        (other.clone(), Some(connection(1))),
        (other, Some(connection(2))),
    ] {
        let result = load(session, connection);
        assert_matches!(result, Err(ImportError::Invalid { position, .. }) if position == last as u64 + 1);
    }
}

#[test]
fn connected_sessions_share_equal_subscriptions_even_after_a_snapshot() {
    let mut fleet = SleepingFleet::new(40, QoS::AtLeastOnce);
    (0..40).for_each(|device| _ = fleet.wake(device, 1));
    fleet.apply(Command::ChangeSubscriptions(SleepingFleet::subscription(
        7,
        "$me/device/#",
        QoS::AtLeastOnce,
    )));
    let restored = Catalog::from_records(fleet.catalog.stamp(), fleet.catalog.records()).unwrap();
    for catalog in [fleet.catalog, restored] {
        let lists =
            || (0..40).map(|device| &catalog.subscriber_of(connection(device)).unwrap().subscriptions);
        let copies: HashSet<_> = lists().map(|list| list.iter().next().unwrap().0.as_ptr()).collect();
        assert!(copies.len() <= 3, "{} copies", copies.len());
        assert_eq!(lists().map(|list| list.len()).sum::<usize>(), 41);
    }
}

/// Every page of a search, and of a registry's sessions, visited the whole fleet.
#[test]
fn a_later_page_visits_only_its_entries() {
    for devices in [50, 500] {
        let fleet = SleepingFleet::new(devices, QoS::AtLeastOnce);
        let (catalog, mut search) = (&fleet.catalog, DeviceSearch { size: 20, ..DeviceSearch::default() });
        search.after = DeviceDirectory::new(catalog).search(&search, catalog).next;
        let of_devices = visits::during(|| catalog.matching_devices(&search).take(5).count());
        assert_matches!(of_devices, (5..10, 5));

        let space = catalog.session(fleet.sessions[0]).map(|it| it.principal.space());
        let filter = SessionFilter { space, ..SessionFilter::default() };
        let page = PageRequest {
            size: 5,
            after: catalog.persistent_sessions(&filter, &PageRequest::first(20)).next,
        };
        let of_sessions = visits::during(|| catalog.persistent_sessions(&filter, &page).items.len());
        assert_matches!(of_sessions, (5..20, 5));
    }
}

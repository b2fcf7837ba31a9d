//! Tests of the size, expiry and discarding of the operation history.

use std::sync::Arc;

use super::revivals::{make, pruning, with_id};
use super::{Fixture, add_certificate, add_password, put};
use crate::domain::catalog::{
    AttributesPatch, Catalog, Change, Command, IdempotencyKey, Mutation, OperationResponse, Record,
    UpdateDevice,
};
use crate::domain::id::{DeviceId, OperationId};
use crate::domain::labels::Labels;
use crate::domain::memory_parts::MemoryPart;
use crate::domain::running_time::{ExpiryPause, PauseChange};
use crate::domain::visits;

const DAY_S: u64 = 86_400;

fn update(attributes: AttributesPatch, disabled: Option<bool>) -> Change {
    Change::UpdateDevice(UpdateDevice { id: DeviceId::new("d1"), attributes, topic_aliases: None, disabled })
}

fn relabel(key: &str, value: usize) -> Change {
    let labels = Labels::parse([("a", "first"), (key, &value.to_string()), ("z", "last")]).unwrap();
    update(AttributesPatch { labels: Some(labels), ..AttributesPatch::default() }, None)
}

/// Loads the catalog from records with whole devices, as a snapshot has them.
fn reloaded(catalog: &Catalog) -> Catalog {
    let records = catalog.records().map(|mut record| {
        if let Record::Operation(operation) = &mut record
            && let OperationResponse::Device(version) = &mut Arc::make_mut(operation).response
        {
            *version = version.device().into();
        }
        record
    });
    Catalog::from_records(catalog.stamp(), records).unwrap()
}

#[test]
fn every_update_records_the_device_as_it_was() {
    let mut fixture = Fixture::new();
    let describe =
        |text: &str| AttributesPatch { description: Some(text.into()), ..AttributesPatch::default() };
    for change in [
        relabel("night", 1),
        relabel("night", 22),
        update(describe("new"), Some(true)),
        relabel("night", 1),
        relabel("other", 1),
        update(describe(""), Some(false)),
        update(AttributesPatch { name: Some("renamed".into()), ..AttributesPatch::default() }, None),
    ] {
        let operation = fixture.done(change);
        let OperationResponse::Device(version) = &operation.response else { panic!("{operation:?}") };
        assert_eq!(Some(&version.device()), fixture.catalog.device("d1"));
        assert_eq!(reloaded(&fixture.catalog), fixture.catalog);
    }
}

/// Every update kept a copy of its device, so a nightly change of one label filled the memory.
#[test]
fn an_update_of_one_label_stays_small_after_a_restart() {
    let mut fixture = Fixture::new();
    for night in 0..100 {
        fixture.done(relabel("night", night));
    }
    for next in [relabel("night", 0), relabel("other", 0), Change::DeleteDevice { id: DeviceId::new("d1") }] {
        fixture.done(next);
        for catalog in [&fixture.catalog, &reloaded(&fixture.catalog)] {
            assert!((20_000..32_000).contains(&catalog.update_history_bytes()));
        }
    }
}

#[test]
fn only_old_plain_updates_without_a_live_key_are_discarded() {
    let mut fixture = Fixture::new();
    fixture.done(add_password("d2", "p"));
    make(&mut fixture, pruning(with_id("d2", put::device("pruned"))));
    fixture.done(Change::DeleteDevice { id: DeviceId::new("d3") });
    let kept = fixture.catalog.operation_count();
    let keyed = Mutation {
        at: fixture.now(),
        operation_id: OperationId::new("keyed"),
        subject: "tester".into(),
        idempotency_key: Some(IdempotencyKey { method: "Update".into(), key: "k".into() }),
        change: relabel("night", 0),
    };
    fixture.apply(Command::Mutate(keyed)).unwrap();
    let plain = [1, 2].map(|night| fixture.done(relabel("night", night)).id.clone());
    let selected =
        |bytes, age_s| fixture.catalog.discardable_operations(bytes, fixture.now().plus_seconds(age_s));
    assert!(selected(u64::MAX, 1).is_empty());
    assert_eq!(selected(u64::MAX, 3600), plain);
    assert_eq!(selected(1, 3600), plain[..1]);
    assert_eq!(selected(1, DAY_S + 1), [OperationId::new("keyed")]);

    let all: Vec<_> = fixture.catalog.operations.by_id.iter().map(|it| it.id.clone()).collect();
    for _ in 0..2 {
        fixture.apply(Command::DiscardOperations(all.clone())).unwrap();
        assert_eq!((fixture.catalog.operation_count(), fixture.catalog.update_history_bytes()), (kept, 0));
    }
}

/// Expired operations stayed in memory until later changes removed them.
#[test]
fn ticks_remove_expired_operations_in_pieces_from_format_9_on() {
    let _tiny = rookery_thresholds::select_on_this_thread(true);
    let mut fixture = Fixture::new().in_format(8);
    let (start, count) = (fixture.now(), fixture.catalog.operation_count());
    let day = |number: u64| start.plus_seconds(number * DAY_S);
    let tick = |fixture: &mut Fixture, number| {
        fixture.apply(Command::Tick { now: day(number) }).unwrap();
        fixture.catalog.operation_count()
    };
    assert_eq!((tick(&mut fixture, 31), fixture.catalog.next_due()), (count, None));

    fixture.catalog.enter_format(9);
    let pause = ExpiryPause { from: day(1), to: day(11) };
    fixture.apply(Command::ChangePauses(PauseChange::Add(pause))).unwrap();
    assert_eq!(tick(&mut fixture, 39), count, "a clock step does not count");
    assert!((day(40)..day(41)).contains(&fixture.catalog.next_due().unwrap()));
    assert_eq!([41; 3].map(|number| tick(&mut fixture, number)), [4, 2, 0]);
    assert_eq!((fixture.catalog.next_due(), fixture.catalog.operations.memory_bytes()), (None, 0));
}

#[test]
fn the_memory_breakdown_follows_the_tables_without_visiting_them() {
    let mut fixture = Fixture::new();
    // The first outside change in a registry creates a record that stays.
    fixture.done(add_password("d1", "p"));
    let before = fixture.catalog.memory_breakdown();
    make(&mut fixture, with_id("dx", put::device("x")));
    fixture.done(add_certificate("dx", 1));
    fixture.done(add_password("dx", "p"));
    fixture.set_permanent("$devices/dx/state", "on").unwrap();
    let (visited, grown) = visits::during(|| fixture.catalog.memory_breakdown());
    assert_eq!((visited, reloaded(&fixture.catalog).memory_breakdown()), (0, grown));
    fixture.done(Change::DeleteDevice { id: DeviceId::new("dx") });
    for part in [MemoryPart::Devices, MemoryPart::Credentials, MemoryPart::StoredMessages] {
        assert!(grown.get(part) > before.get(part), "{part:?}");
        assert_eq!(fixture.catalog.memory_breakdown().get(part), before.get(part), "{part:?}");
    }
}

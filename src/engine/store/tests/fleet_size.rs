//! Tests of how the replica treats a large catalog: the state hash, and work that is left to ticks.

use std::sync::Arc;

use bytes::Bytes;
use rookery_cluster::Replica as _;

use super::restart::Recorder;
use crate::domain::catalog::{Catalog, Command, DeferredClose, Record, SetPermanent, Sweep, SweepScope};
use crate::domain::connection_event::End;
use crate::domain::id::PasswordId;
use crate::domain::quota::CatalogLimits;
use crate::domain::sleeping_fleet::{BROADCAST, SleepingFleet, at, connection, space};
use crate::mqtt::qos::QoS;
use crate::store::FORMATS;
use crate::store::features::{FORMAT_4, FORMAT_5, FORMAT_6};
use crate::store::hashing::{IndexedHash, StateHasher, is_agreed_index, state_hash};
use crate::store::replica::CatalogReplica;
use crate::store::wire;

fn replica_of(catalog: &Catalog, format: u32) -> CatalogReplica {
    let mut bytes = Vec::new();
    wire::write_snapshot(catalog, format, &mut bytes).unwrap();
    let replica = CatalogReplica::new(Arc::new(Recorder::default()), FORMATS);
    replica.restore(&mut bytes.as_slice()).unwrap();
    replica
}

/// A catalog with this many MiB of stored messages, which all share one allocation.
fn catalog_with(mebibytes: u32) -> Catalog {
    let mut fleet = SleepingFleet::new(0, QoS::AtLeastOnce);
    let limits = CatalogLimits { permanent_bytes_max: u64::MAX, ..CatalogLimits::default() };
    fleet.apply(Command::SetLimits(limits));
    let payload = Bytes::from(vec![1; 4 << 20]);
    for number in 0..mebibytes / 4 {
        fleet.apply(Command::SetPermanent(SetPermanent {
            space: space(),
            topic: format!("{BROADCAST}/{number}").into(),
            payload: payload.clone(),
            properties: Bytes::new(),
            qos: QoS::AtLeastOnce,
            at: at(0),
            origin: None,
            publisher: None,
            tag: None,
        }));
    }
    fleet.catalog
}

/// A node that caught up held two catalogs, and so needed twice the memory.
#[test]
fn a_large_catalog_is_dropped_before_a_snapshot_replaces_it() {
    let _tiny = rookery_thresholds::select_on_this_thread(true);
    for (devices, is_dropped) in [(10, false), (1000, true)] {
        let catalog = SleepingFleet::new(devices, QoS::AtLeastOnce).catalog;
        let replica = replica_of(&catalog, FORMAT_5);
        let before = replica.read(Catalog::clone);
        replica.make_room_for_snapshot();
        let during = replica.read(Catalog::clone);
        assert_eq!((during.is_blank(), during.counts().1 == 0), (is_dropped, is_dropped));
        assert_eq!(during.partition_count(), catalog.partition_count());
        let mut bytes = Vec::new();
        wire::write_snapshot(&catalog, FORMAT_5, &mut bytes).unwrap();
        replica.restore(&mut bytes.as_slice()).unwrap();
        assert!(replica.read(|restored| *restored == before));
    }
}

/// Every `status` made every node hash its whole catalog, so one open console occupied a core on each.
#[tokio::test]
async fn a_request_hashes_a_large_catalog_only_if_there_is_no_hash_yet() {
    let (mut small, large) = (catalog_with(0), catalog_with(128));
    let hasher = Arc::new(StateHasher::default());
    let is_due = |catalog: &Catalog, max_age_s| {
        hasher.is_due_on_request(catalog, std::time::Duration::from_secs(max_age_s))
    };
    assert!(is_due(&small, 3600) && is_due(&large, 0));
    let _ended = hasher.start(small.clone()).await;
    assert_eq!(hasher.latest(), Some(IndexedHash { index: small.applied_index(), hash: state_hash(&small) }));
    assert!(!is_due(&small, 0), "nothing has changed");
    small.enter(0, large.applied_index());
    assert!(is_due(&small, 0) && !is_due(&large, 0));
    assert!(!is_due(&small, 3600), "the caller accepts the older hash");
}

#[test]
fn nodes_hash_a_large_catalog_at_the_same_indexes_and_more_rarely_as_it_grows() {
    let agreed = |mebibytes| {
        let mut catalog = catalog_with(mebibytes);
        // Two of three entries do not reach the catalog.
        let is_agreed = |index: &u64| {
            catalog.enter(0, *index);
            is_agreed_index(index - 3, &catalog)
        };
        (999..70_000).step_by(3).filter(is_agreed).collect::<Vec<u64>>()
    };
    assert!(agreed(4).is_empty(), "a small catalog is hashed on request");
    assert_eq!(agreed(200), [16_386, 32_769, 49_152, 65_538]);
    assert_eq!(agreed(400), [32_769, 65_538]);
}

/// A node of the previous release rewrites all sessions in the entry that lowers the expiry.
#[test]
fn a_lowered_expiry_is_left_to_ticks_only_from_format_5_on() {
    let fleet = SleepingFleet::new(2_001, QoS::AtLeastOnce);
    for (format, is_deferred) in [(FORMAT_4, false), (FORMAT_5, true)] {
        let replica = replica_of(&fleet.catalog, format);
        let command = wire::encode_command(&fleet.expiry_change(10), format);
        assert!(replica.apply(fleet.catalog.applied_index() + 1, &[command])[0].is_ok());
        let catalog = replica.read(Catalog::clone);
        assert_eq!(catalog.records().any(|it| matches!(it, Record::ExpiryCap { .. })), is_deferred);
        let is_rewritten = fleet.sessions.iter().all(|id| catalog.persistence(*id).unwrap().expiry_s == 10);
        assert_eq!(is_rewritten, !is_deferred);
        assert!(replica_of(&catalog, format).read(|restored| *restored == catalog));
    }
}

#[test]
fn a_snapshot_keeps_every_kind_of_ending_session() {
    let mut fleet = SleepingFleet::new(1, QoS::AtLeastOnce);
    fleet.wake(0, 0);
    let (id, since) = (connection(0), fleet.catalog.stamp());
    let sweeps = [
        SweepScope::Epoch { node: 3, epoch: 4 },
        SweepScope::Disabled(space()),
        SweepScope::Certificate(space(), [7; 32]),
        SweepScope::Password(space(), PasswordId::new("p")),
        SweepScope::Deleted(space()),
        SweepScope::RecoveredPartition(0),
        SweepScope::LostPartition(1),
    ];
    let sweeps = sweeps.map(|scope| Record::Sweep(Box::new(Sweep { scope, since, next: id })));
    let close = DeferredClose { at: at(5), reason: End::ConnectionLost };
    let marks = [Record::Spared { id, opened: since }, Record::DeferredClose { id, close }];
    let catalog = Catalog::from_records(since, fleet.catalog.records().chain(sweeps).chain(marks)).unwrap();
    assert_eq!(catalog.records().count(), fleet.catalog.records().count() + 9);
    assert_eq!(replica_of(&catalog, FORMAT_6).read(Catalog::clone), catalog);
}

//! Tests of finding the deleted devices and credentials that a fleet file brings back.

use super::provisioning::add_authority;
use super::{Fixture, add_certificate, add_password, certificate, create_registry, owner, password, put};
use crate::domain::catalog::{
    Catalog, Change, Command, CreateRegistry, Put, PutEntity, RegistryReference, Revivals, Revived,
};
use crate::domain::id::{BrokerId, DeviceId, FolderId, OperationId, PasswordId, RegistryId};
use crate::domain::timestamp::Timestamp;

/// A device of registry `r`, identified by name, with a certificate and the password `p`.
pub(super) fn pump(name: &str, number: u8) -> Put {
    let mut put = put::device(name);
    put.credentials.certificates = vec![certificate(number)];
    put.credentials.passwords = vec![password("p")];
    put
}

pub(super) fn with_id(id: &str, mut put: Put) -> Put {
    put.attributes.id = Some(id.into());
    put
}

pub(super) fn in_registry(id: &str, mut put: Put) -> Put {
    if let PutEntity::Device { registry, .. } = &mut put.entity {
        *registry = RegistryReference::Id(RegistryId::new(id));
    }
    put
}

pub(super) fn pruning(mut put: Put) -> Put {
    put.credentials.is_all = true;
    put
}

pub(super) fn delete(id: &str) -> Change {
    Change::DeleteDevice { id: DeviceId::new(id) }
}

pub(super) fn delete_certificate(from: &str, number: u8) -> Change {
    Change::DeleteCertificate { owner: owner(from), fingerprint: certificate(number).fingerprint }
}

pub(super) fn delete_password(from: &str) -> Change {
    Change::DeletePassword { owner: owner(from), id: PasswordId::new("p") }
}

fn both_credentials() -> [Revived; 2] {
    [Revived::Certificate(certificate(1).fingerprint), Revived::Password(PasswordId::new("p"))]
}

pub(super) fn make(fixture: &mut Fixture, put: Put) {
    let operation_id = OperationId::new(format!("put{}", fixture.step));
    let put = Put { at: fixture.now(), operation_id, ..put };
    fixture.apply(Command::Put(put)).expect("the put is allowed");
}

fn revived(fixture: &Fixture, put: &Put) -> Vec<Revived> {
    fixture.catalog.revivals(put, fixture.now(), &[]).revived.into_iter().map(|(what, _)| what).collect()
}

/// `apply` brought a stolen device back and reported only that it was created.
#[test]
fn a_deleted_device_is_found_by_id_or_name_until_its_deletion_expires() {
    let mut fixture = Fixture::new();
    make(&mut fixture, with_id("dx", pump("x", 1)));
    assert!(fixture.catalog.operations.removals.is_empty(), "a fleet without deletions needs no memory");
    // The operation that created the device expires first.
    let retention_steps = fixture.catalog.limits.operation_retention_s * 1_000_000;
    fixture.step += retention_steps + 1;
    let at = fixture.done(delete("dx")).created_at;
    let loaded = Catalog::from_records(fixture.catalog.stamp(), fixture.catalog.records()).expect("it loads");
    assert_eq!(loaded.operations.removals, fixture.catalog.operations.removals);
    for put in [pump("x", 1), with_id("dx", pump("other", 2))] {
        assert_eq!(loaded.revivals(&put, fixture.now(), &[]).revived, [(Revived::Device, at)]);
    }
    assert_eq!(
        revived(&fixture, &pump("y", 1)),
        both_credentials()[..1],
        "its certificate, under a new name"
    );
    assert_eq!(revived(&fixture, &with_id("dy", pump("x", 2))), [], "a replacement has another ID");
    assert_eq!(revived(&fixture, &in_registry("r2", pump("x", 2))), []);

    fixture.step += retention_steps + 1;
    make(&mut fixture, pump("z", 3));
    assert_eq!(revived(&fixture, &pump("x", 1)), []);
    assert!(fixture.catalog.operations.removals.is_empty());
}

#[test]
fn a_device_that_is_back_or_was_renamed_is_not_reported() {
    let mut fixture = Fixture::new();
    make(&mut fixture, with_id("dx", pump("x", 1)));
    fixture.done(delete("dx"));
    make(&mut fixture, with_id("dx", pump("x", 1)));
    assert_eq!(revived(&fixture, &pump("x", 1)), []);
    make(&mut fixture, with_id("dx", pump("y", 1)));
    assert_eq!(revived(&fixture, &pump("x", 2)), []);
}

#[test]
fn a_recreated_registry_has_the_deletions_of_its_name_but_not_of_another_folder() {
    let mut fixture = Fixture::new();
    fixture.done(create_registry("r3", "plant"));
    make(&mut fixture, in_registry("r3", with_id("dx", pump("x", 1))));
    fixture.done(delete("dx"));
    fixture.done(Change::DeleteRegistry { id: RegistryId::new("r3") });
    fixture.done(create_registry("r4", "plant"));
    assert_eq!(revived(&fixture, &in_registry("r4", pump("x", 2))), [Revived::Device]);

    let Change::CreateRegistry(same) = create_registry("r3", "plant") else { panic!("another change") };
    fixture.done(Change::CreateRegistry(CreateRegistry { folder_id: FolderId::new("other"), ..same }));
    for put in [pump("x", 1), with_id("dx", pump("x", 1))] {
        assert_eq!(revived(&fixture, &in_registry("r3", put)), []);
    }
}

#[test]
fn deleted_credentials_are_found_for_every_kind_of_owner_and_format() {
    let folder_id = FolderId::new("f");
    let broker = PutEntity::Broker { folder_id: folder_id.clone(), log_options: None, retained: None };
    let registry =
        PutEntity::Registry { folder_id, disabled: None, log_options: None, rules: None, authorities: None };
    for (id, entity) in [("d1", put::device("x").entity), ("r", registry), ("b", broker.clone())] {
        let put = with_id(id, Put { entity, ..pump("x", 1) });
        for mut fixture in [Fixture::new(), Fixture::new().in_format(6)] {
            fixture.done(add_certificate(id, 1));
            fixture.done(add_password(id, "p"));
            fixture.done(delete_certificate(id, 1));
            fixture.done(delete_password(id));
            assert_eq!(revived(&fixture, &put), both_credentials(), "{id}");
            let generated = fixture.catalog.revivals(&put, fixture.now(), &["p".to_owned()]);
            assert_eq!(generated.revived.len(), 1, "a generated password is new");
        }
    }
    let (mut fixture, put) = (Fixture::new(), with_id("b", Put { entity: broker, ..pump("x", 1) }));
    make(&mut fixture, put.clone());
    fixture.done(Change::DeleteBroker { id: BrokerId::new("b") });
    assert_eq!(revived(&fixture, &put), both_credentials());
}

#[test]
fn an_earlier_format_stores_no_removal_and_finds_a_device_by_id() {
    let mut fixture = Fixture::new().in_format(6);
    assert_eq!(fixture.done(delete("d1")).response.removal(), None);
    assert_eq!(revived(&fixture, &with_id("d1", pump("x", 1))), [Revived::Device]);
    assert_eq!(revived(&fixture, &in_registry("r2", with_id("d1", pump("x", 1)))), []);
}

#[test]
fn a_pruned_password_is_reported_only_with_the_same_hash() {
    let mut fixture = Fixture::new();
    make(&mut fixture, pump("x", 1));
    make(&mut fixture, pruning(put::device("x")));
    assert_eq!(revived(&fixture, &pump("x", 1)), both_credentials());
    let mut rotated = pump("x", 2);
    rotated.credentials.passwords[0].hash = "$argon2id$new".into();
    assert_eq!(revived(&fixture, &rotated), []);
}

#[test]
fn a_revoked_certificate_is_listed_unless_it_is_registered_or_moving() {
    let mut fixture = Fixture::new();
    fixture.apply(add_authority("r")).expect("a first CA");
    let put = with_id("d1", pump("x", 1));
    make(&mut fixture, put.clone());
    fixture.done(delete_certificate("d1", 1));
    let revoked = Revivals { revoked: vec![certificate(1)], ..Revivals::default() };
    assert_eq!(fixture.catalog.revivals(&put, Timestamp::default(), &[]), revoked);
    fixture.done(add_certificate("d1", 1));
    assert_eq!(fixture.catalog.revivals(&put, fixture.now(), &[]), Revivals::default());

    let started_at = fixture.now();
    make(&mut fixture, pruning(put::device("x")));
    assert_eq!(fixture.catalog.revivals(&pump("y", 1), started_at, &[]), Revivals::default());
    let pruned = Revivals { pruned: vec![certificate(1).fingerprint], ..revoked };
    assert_eq!(fixture.catalog.revivals(&pump("y", 1), fixture.now(), &[]), pruned);
}

pub(super) fn expire_history(fixture: &mut Fixture) {
    fixture.step += fixture.catalog.limits.operation_retention_s * 1_000_000 + 1;
    fixture.done(Change::EnableRegistry { id: RegistryId::new("r2") });
    assert_eq!(fixture.catalog.operation_count(), 1);
}

/// Deletes a registry with a CA, and creates it again in `folder` once the history has expired. Certificate 1 belonged
/// to a device that was deleted long before, 2 was deleted explicitly, and 3 and 4 were in use until the end.
fn rebuilt_registry(format: u32, folder: &str) -> Fixture {
    let mut fixture = Fixture::new().in_format(7);
    fixture.apply(add_authority("r")).expect("a first CA");
    fixture.done(add_certificate("d1", 1));
    fixture.done(delete("d1"));
    expire_history(&mut fixture);
    make(&mut fixture, with_id("dx", pump("x", 2)));
    fixture.done(delete("dx"));
    for number in 2..=4 {
        fixture.done(add_certificate("d2", number));
    }
    fixture.done(delete_certificate("d2", 2));
    fixture.done(delete("d2"));
    fixture.catalog.enter_format(format);
    fixture.done(Change::DeleteRegistry { id: RegistryId::new("r") });
    let loaded = Catalog::from_records(fixture.catalog.stamp(), fixture.catalog.records()).expect("it loads");
    assert_eq!(loaded, fixture.catalog);
    expire_history(&mut fixture);
    let Change::CreateRegistry(same) = create_registry("r", "") else { panic!("another change") };
    fixture.done(Change::CreateRegistry(CreateRegistry { folder_id: FolderId::new(folder), ..same }));
    fixture.apply(add_authority("r")).expect("the same CA");
    fixture
}

fn revoked(fixture: &Fixture) -> Vec<u8> {
    (1..=4)
        .filter(|it| !fixture.catalog.revivals(&pump("x", *it), fixture.now(), &[]).revoked.is_empty())
        .collect()
}

/// A registry that was rebuilt from its file after 30 days lost all its certificates.
#[test]
fn a_teardown_outlasts_the_history_and_revocations_stay() {
    assert_eq!(revoked(&rebuilt_registry(8, "f")), [1, 2, 3, 4]);
    assert_eq!(revoked(&rebuilt_registry(9, "other")), [1, 2, 3, 4]);
    let mut fixture = rebuilt_registry(9, "f");
    assert_eq!(revoked(&fixture), [1, 2]);

    make(&mut fixture, with_id("dx", pump("x", 3)));
    fixture.done(delete("dx"));
    expire_history(&mut fixture);
    assert_eq!(revoked(&fixture), [1, 2, 3], "a restored certificate can be revoked");
}

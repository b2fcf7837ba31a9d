//! Tests of the deletions that a fleet file must not undo, in the operation history and after it.

use super::provisioning::add_authority;
use super::revivals::{
    delete, delete_certificate, delete_password, expire_history, in_registry, make, pruning, pump, with_id,
};
use super::{Fixture, certificate, create_registry, put};
use crate::domain::catalog::{
    Catalog, Change, Command, CreateRegistry, ProvisioningBlocks, ProvisioningChange, PrunableKind, Put,
    Revived,
};
use crate::domain::id::{DeviceId, FolderId, PasswordId, RegistryId};

fn deleted(fixture: &Fixture, put: &Put) -> Vec<Revived> {
    let found = fixture.catalog.revivals(put, fixture.now(), &[]);
    fixture.catalog.deletions(put, &found, &[]).into_iter().map(|(item, _)| item).collect()
}

/// Checks each put while the history has the operations, after they have expired, and after a snapshot.
fn assert_deleted(fixture: &mut Fixture, cases: &[(Put, &[Revived])]) {
    for stage in ["history", "expired", "snapshot"] {
        if stage == "expired" {
            expire_history(fixture);
        } else if stage == "snapshot" {
            let loaded = Catalog::from_records(fixture.catalog.stamp(), fixture.catalog.records());
            assert_eq!(loaded.expect("it loads"), fixture.catalog);
        }
        for (number, (put, expected)) in cases.iter().enumerate() {
            assert_eq!(deleted(fixture, put), *expected, "case {number}, {stage}");
        }
    }
}

fn certificate_of(number: u8) -> Revived {
    Revived::Certificate(certificate(number).fingerprint)
}

fn the_password() -> Revived {
    Revived::Password(PasswordId::new("p"))
}

/// `apply` let a stolen device and a leaked password back in, and after 30 days it did not even warn.
#[test]
fn explicit_deletions_outlast_the_history() {
    let mut fixture = Fixture::new();
    make(&mut fixture, with_id("dx", pump("x", 1)));
    make(&mut fixture, with_id("dy", pump("y", 2)));
    fixture.done(delete("dx"));
    fixture.done(delete_certificate("dy", 2));
    fixture.done(delete_password("dy"));
    let Change::CreateRegistry(same) = create_registry("r3", "") else { panic!("another change") };
    fixture.done(Change::CreateRegistry(CreateRegistry { folder_id: FolderId::new("other"), ..same }));
    assert_deleted(
        &mut fixture,
        &[
            (pump("x", 3), &[Revived::Device]),
            (with_id("dx", pump("renamed", 3)), &[Revived::Device]),
            (pump("renamed", 1), &[certificate_of(1)]),
            (pump("y", 2), &[certificate_of(2), the_password()]),
            (with_id("replacement", pump("x", 3)), &[]),
            (in_registry("r2", pump("x", 3)), &[]),
            (in_registry("r3", with_id("dx", pump("x", 1))), &[]),
        ],
    );
}

#[test]
fn a_deletion_before_the_switch_is_kept_too() {
    let mut fixture = Fixture::new().in_format(10);
    fixture.done(delete("d1"));
    expire_history(&mut fixture);
    assert_eq!(fixture.catalog.tombstones.len(), 0, "the previous release cannot read them");
    fixture.done(delete("d2"));
    fixture.catalog.enter_format(11);
    assert_deleted(&mut fixture, &[(with_id("d2", put::device("x")), &[Revived::Device])]);
}

#[test]
fn what_was_pruned_comes_back_without_what_was_deleted() {
    for has_ca in [false, true] {
        let mut fixture = Fixture::new();
        if has_ca {
            fixture.apply(add_authority("r")).expect("a first CA");
        }
        for (id, number) in [("rotated", 1), ("dropped", 2), ("d-leaked", 3), ("repaired", 4)] {
            make(&mut fixture, with_id(id, pump(id, number)));
        }
        fixture.done(delete("repaired"));
        expire_history(&mut fixture);
        make(&mut fixture, with_id("repaired", pump("repaired", 4)));
        make(&mut fixture, pruning(put::device("rotated")));
        fixture.done(delete_password("d-leaked"));
        for id in ["dropped", "d-leaked", "repaired"] {
            fixture.done(Change::PruneDevice { id: DeviceId::new(id) });
        }
        assert_deleted(
            &mut fixture,
            &[
                (pump("rotated", 1), &[]),
                (pump("dropped", 2), &[]),
                (pump("d-leaked", 3), &[the_password()]),
                (pump("repaired", 4), &[]),
            ],
        );
    }
}

#[test]
fn a_rebuilt_registry_gets_back_only_the_devices_of_its_last_day() {
    let mut fixture = Fixture::new();
    fixture.done(create_registry("r3", "plant"));
    make(&mut fixture, in_registry("r3", with_id("stolen", pump("stolen", 1))));
    make(&mut fixture, in_registry("r3", with_id("honest", pump("honest", 2))));
    fixture.done(delete("stolen"));
    fixture.step += 2 * 86_400 * 1_000_000;
    fixture.done(delete("honest"));
    fixture.done(Change::DeleteRegistry { id: RegistryId::new("r3") });
    fixture.done(create_registry("r4", "plant"));
    assert_deleted(
        &mut fixture,
        &[
            (in_registry("r4", pump("stolen", 1)), &[Revived::Device]),
            (in_registry("r4", pump("honest", 2)), &[]),
        ],
    );
}

#[test]
fn pruning_spares_the_kept_kind() {
    for (kept_kind, counts) in [(PrunableKind::Certificates, (1, 0)), (PrunableKind::Passwords, (0, 1))] {
        let mut fixture = Fixture::new();
        make(&mut fixture, with_id("dx", pump("x", 1)));
        let mut bare = pruning(put::device("x"));
        bare.credentials.kept_kind = Some(kept_kind);
        make(&mut fixture, bare);
        let held = &fixture.catalog.devices.record("dx").expect("it exists").credentials;
        assert_eq!((held.certificates.len(), held.passwords.len()), counts);
    }
}

#[test]
fn blocks_load_before_their_registry_and_omit_registered_certificates() {
    let (mut fixture, registry) = (Fixture::new(), RegistryId::new("r3"));
    let certificates = vec![certificate(1).digest, certificate(2).digest];
    let blocks =
        ProvisioningBlocks { certificates, names: vec!["stolen".into()], dates: vec![("stolen".into(), 7)] };
    let command = Command::ChangeOnboarding(registry.clone(), ProvisioningChange::Block(blocks.clone()));
    fixture.apply(command).expect("the registry need not exist");
    let loaded = Catalog::from_records(fixture.catalog.stamp(), fixture.catalog.records());
    assert_eq!(loaded.expect("it loads"), fixture.catalog);
    fixture.done(create_registry("r3", "plant"));
    make(&mut fixture, in_registry("r3", pump("restored", 1)));
    let certificates = vec![certificate(2).digest];
    assert_eq!(fixture.catalog.provisioning_blocks(&registry), ProvisioningBlocks { certificates, ..blocks });
}

//! CRLs in the catalog: batches, limits, races with provisioning, and the work that a large list takes.

use super::provisioning::{add_authority, admit};
use super::{Fixture, create_registry};
use crate::domain::authority::ProvisioningError;
use crate::domain::catalog::{
    Change, Command, CrlUpload, Limit, ProvisioningChange, Record, Rejection, RevocationChange,
};
use crate::domain::fairness::SharedResource;
use crate::domain::id::{FolderId, RegistryId};
use crate::domain::principal::SpaceId;
use crate::domain::revocation::{IssuedSerial, RevocationList, SERIAL_NUMBERS_MAX, SerialNumber};
use crate::domain::timestamp::Timestamp;
use crate::domain::visits;

const NEXT_UPDATE_S: u64 = 1000;

fn serial(number: u32) -> SerialNumber {
    SerialNumber::new(&number.to_be_bytes())
}

/// A list of the CA of [`add_authority`].
pub(crate) fn upload(registry: &str, revoked: impl IntoIterator<Item = u32>) -> CrlUpload {
    let Command::ChangeOnboarding(registry, ProvisioningChange::Add(authority)) = add_authority(registry)
    else {
        unreachable!("the command adds a CA")
    };
    let list = RevocationList {
        distribution_point: [0; 16],
        this_update_s: 0,
        next_update_s: Some(NEXT_UPDATE_S.cast_signed()),
        revoked: revoked.into_iter().map(serial).collect(),
        held: Vec::new(),
    };
    let (authority, lists) = (*authority, vec![list]);
    CrlUpload { registry, authority, adds_authority: false, subject: [1; 8], lists, has_deadline: true }
}

impl Fixture {
    fn planned(&self, upload: &CrlUpload) -> Vec<Command> {
        let plan = self.catalog.plan_revocations(upload, 0).unwrap();
        plan.changes.into_iter().map(Command::ChangeRevocations).collect()
    }

    fn store_lists(&mut self, upload: &CrlUpload) {
        for command in self.planned(upload) {
            self.apply(command).unwrap();
        }
    }

    fn is_listed(&self, number: u32) -> bool {
        self.catalog.revocations().may_reject(IssuedSerial { issuer: [1; 8], serial_number: serial(number) })
    }

    /// Provisions a certificate whose serial number is `number`.
    fn provision_at(&mut self, number: u8, now_s: u64) -> Result<(), Rejection> {
        let mut command = admit("r", &format!("pump-{number}"), number);
        if let Command::ChangeOnboarding(_, ProvisioningChange::Admit(applicant)) = &mut command {
            applicant.serial_number = Some(serial(number.into()));
            applicant.certificate.created_at = Timestamp::default().plus_seconds(now_s);
        }
        self.apply(command).map(drop)
    }
}

#[test]
fn the_state_machine_provisions_neither_listed_certificates_nor_after_the_deadline() {
    let mut fixture = Fixture::new();
    fixture.store_lists(&CrlUpload { adds_authority: true, ..upload("r", [1]) });
    assert_eq!(fixture.provision_at(1, 0), Err(ProvisioningError::Revoked.into()));
    assert_eq!(fixture.provision_at(2, NEXT_UPDATE_S), Ok(()));
    assert_eq!(fixture.provision_at(2, NEXT_UPDATE_S + 1), Ok(()));
    assert_eq!(fixture.provision_at(3, NEXT_UPDATE_S + 1), Err(ProvisioningError::CrlOutdated.into()));
    fixture.store_lists(&CrlUpload { has_deadline: false, ..upload("r", []) });
    assert_eq!(fixture.provision_at(3, NEXT_UPDATE_S + 1), Ok(()));
    assert_eq!(fixture.provision_at(1, 0), Err(ProvisioningError::Revoked.into()));
}

#[test]
fn a_ca_is_added_only_with_the_last_batch_of_its_list() {
    let mut fixture = Fixture::new();
    let first = CrlUpload { adds_authority: true, ..upload("r", 0..5000) };
    let commands = fixture.planned(&first);
    assert_eq!(commands.len(), 3);
    for command in commands {
        assert!(fixture.catalog.authorities_of(&first.registry).is_empty());
        fixture.apply(command).unwrap();
    }
    assert_eq!(fixture.catalog.authorities_of(&first.registry).len(), 1);
    let again = fixture.catalog.plan_revocations(&first, 0);
    assert!(matches!(again, Err(Rejection::AuthorityNameTaken { .. })));

    let mut raced = Fixture::new();
    let [command] =
        raced.planned(&CrlUpload { adds_authority: true, ..upload("r", [1]) }).try_into().unwrap();
    raced.apply(add_authority("r2")).unwrap();
    assert!(matches!(raced.apply(command), Err(Rejection::AuthorityTaken { .. })));
    assert!(raced.catalog.revocations().is_empty());
}

#[test]
fn an_interrupted_addition_provisions_nothing_and_can_be_repeated() {
    let addition = CrlUpload { adds_authority: true, ..upload("r", 0..5000) };
    for applied in 1..3 {
        let mut fixture = Fixture::new();
        for command in fixture.planned(&addition).into_iter().take(applied) {
            fixture.apply(command).unwrap();
        }
        assert!(fixture.is_listed(0) && !fixture.is_listed(4999));
        assert!(fixture.catalog.authorities_of(&addition.registry).is_empty());
        assert_eq!(fixture.planned(&addition).len(), 3 - applied);
        fixture.store_lists(&addition);
        assert!(fixture.is_listed(4999));
        assert_eq!(fixture.provision_at(1, 0), Err(ProvisioningError::Revoked.into()));
    }
}

#[test]
fn an_interrupted_upload_resumes_and_a_repeated_one_needs_no_entry() {
    let (mut fixture, large) = (Fixture::new(), upload("r", 0..5000));
    let mut commands = fixture.planned(&large).into_iter();
    fixture.apply(commands.next().unwrap()).unwrap();
    assert_eq!(fixture.catalog.revocations().of_key(&[2; 32]).unwrap().revocations.deadline_s(), None);
    fixture.store_lists(&upload("r", [9999]));
    assert!(matches!(fixture.apply(commands.next().unwrap()), Err(Rejection::ChangedConcurrently { .. })));
    assert_eq!(fixture.planned(&large).len(), 2);
    fixture.store_lists(&large);
    assert!([0, 4999, 9999].iter().all(|number| fixture.is_listed(*number)) && !fixture.is_listed(5000));
    assert_eq!(fixture.planned(&large), []);
}

#[test]
fn the_limit_counts_the_stored_serial_numbers_too() {
    let mut fixture = Fixture::new();
    fixture.store_lists(&upload("r", [u32::MAX]));
    let max = SERIAL_NUMBERS_MAX as u32;
    let refused = fixture.catalog.plan_revocations(&upload("r", 0..max), 0).map(drop);
    assert_eq!(refused, Err(Rejection::TooMany { limit: Limit::RevokedSerialNumbers, max: max.into() }));
}

#[test]
fn revocations_outlive_their_registry_and_count_toward_its_folder() {
    let mut fixture = Fixture::new();
    fixture.done(create_registry("old", ""));
    fixture.store_lists(&CrlUpload { adds_authority: true, ..upload("old", 0..100) });
    let holding = |it: &Fixture| {
        let space = SpaceId::Registry(RegistryId::new("r"));
        it.catalog.holding(&FolderId::new("f"), &space, SharedResource::StoredBytes)
    };
    fixture.done(Change::DeleteRegistry { id: RegistryId::new("old") });
    assert!(holding(&fixture).space == 0 && holding(&fixture).folder > 100 * 20);
    fixture.apply(add_authority("r")).unwrap();
    assert_eq!(fixture.provision_at(1, 0), Err(ProvisioningError::Revoked.into()));

    fixture.apply(Command::ChangeRevocations(RevocationChange::Clear([2; 32]))).unwrap();
    assert_eq!(*fixture.catalog.revocations(), Default::default());
    assert_eq!(fixture.provision_at(1, 0), Ok(()));
}

#[test]
fn neither_an_entry_nor_a_connect_does_work_that_grows_with_the_list() {
    for count in [5000, 50_000] {
        let mut fixture = Fixture::new();
        for command in fixture.planned(&upload("r", 0..count)) {
            assert!(visits::during(|| fixture.apply(command).unwrap()).0 <= 2000);
        }
        assert_eq!(visits::during(|| fixture.is_listed(count)), (1, false));
        let of_other_ca = IssuedSerial { issuer: [9; 8], serial_number: serial(1) };
        assert_eq!(visits::during(|| fixture.catalog.revocations().may_reject(of_other_ca)), (0, false));
        let sizes = fixture.catalog.records().filter_map(|record| match record {
            Record::Revocations(batch) => Some(batch.edits.len()),
            _ => None,
        });
        assert_eq!(sizes.max(), Some(2000));
    }
}

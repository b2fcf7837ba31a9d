//! CRLs in the catalog: batches, limits, links, lock-outs, races with provisioning, and the work of a large list.

use std::assert_matches;

use super::provisioning::{add_authority, admit};
use super::{Fixture, create_registry};
use crate::domain::authority::ProvisioningError;
use crate::domain::catalog::{
    Change, Command, CrlUpload, KeySetDigest, Limit, ProvisioningChange, Record, Rejection, RevocationChange,
};
use crate::domain::fairness::SharedResource;
use crate::domain::id::{FolderId, RegistryId};
use crate::domain::principal::SpaceId;
use crate::domain::revocation::{CrlKind, IssuedSerial, RevocationList, SERIAL_NUMBERS_MAX, SerialNumber};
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
        kind: CrlKind::PLAIN,
        distribution_point: [0; 16],
        this_update_s: 0,
        next_update_s: Some(NEXT_UPDATE_S.cast_signed()),
        revoked: revoked.into_iter().map(serial).collect(),
        held: Vec::new(),
    };
    CrlUpload { lists: vec![list], ..CrlUpload::new(registry, *authority, [1; 8]) }
}

/// A list of a CA with the same name, whose key digest consists of `key`. That of [`add_authority`] has 2.
pub(crate) fn of_namesake(key: u8, revoked: impl IntoIterator<Item = u32>) -> CrlUpload {
    let mut upload = upload("r", revoked);
    (upload.authority.name, upload.authority.key_digest) = (format!("key-{key}").into(), [key; 32]);
    upload
}

/// A decision without a list.
pub(crate) fn link(key: u8, predecessor: Option<u8>) -> CrlUpload {
    let mut upload = CrlUpload { lists: Vec::new(), ..of_namesake(key, []) };
    upload.link(predecessor.map(|it| of_namesake(it, []).authority).as_ref());
    upload
}

fn dated(mut upload: CrlUpload, this_update_s: i64, held: &[u32]) -> CrlUpload {
    let list = &mut upload.lists[0];
    (list.this_update_s, list.next_update_s) = (this_update_s, Some(this_update_s + 100));
    list.held = held.iter().copied().map(serial).collect();
    upload
}

impl Fixture {
    fn planned(&self, upload: &CrlUpload) -> Vec<Command> {
        let plan = self.catalog.plan_revocations(upload, 0).unwrap();
        plan.changes.into_iter().map(Command::ChangeRevocations).collect()
    }

    fn store_lists(&mut self, upload: &CrlUpload) {
        let plan = self.catalog.plan_revocations(upload, 0).unwrap();
        for change in plan.changes {
            self.apply(Command::ChangeRevocations(change)).unwrap();
        }
        assert_eq!(*self.catalog.revocations(), plan.after);
    }

    /// The keys whose certificate with this serial number is rejected.
    fn rejected_keys(&self, number: u32) -> Vec<u8> {
        let claimed = IssuedSerial { issuer: [1; 8], serial_number: serial(number) };
        let signers = self.catalog.revocations().rejected_signers(claimed);
        (0..10).filter(|key| signers.contains(&[*key; 32])).collect()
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
    assert_matches!(again, Err(Rejection::AuthorityNameTaken { .. }));

    let mut raced = Fixture::new();
    let [command] =
        raced.planned(&CrlUpload { adds_authority: true, ..upload("r", [1]) }).try_into().unwrap();
    raced.apply(add_authority("r2")).unwrap();
    assert_matches!(raced.apply(command), Err(Rejection::AuthorityTaken { .. }));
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
    assert_eq!(fixture.catalog.revocations().lineage(&[2; 32]).deadline_s(), None);
    fixture.store_lists(&upload("r", [9999]));
    assert_matches!(fixture.apply(commands.next().unwrap()), Err(Rejection::ChangedConcurrently { .. }));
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

#[test]
fn any_distribution_point_can_be_outdated() {
    let (mut fixture, mut current) = (Fixture::new(), dated(upload("r", []), 1000, &[]));
    current.lists[0].distribution_point = [7; 16];
    fixture.store_lists(&dated(upload("r", []), 0, &[]));
    fixture.store_lists(&current);
    let lineage = fixture.catalog.revocations().lineage(&[2; 32]);
    let status = |now_s| (lineage.is_expiring(now_s), lineage.is_outdated(now_s));
    // A short list that has just been stored gives no warning before its deadline.
    assert_eq!([91, 100, 101].map(status), [(false, false), (false, false), (true, true)]);

    let lifting = CrlUpload { has_deadline: false, ..current.clone() };
    let lifted = fixture.catalog.plan_revocations(&lifting, 1000).unwrap().after;
    assert_eq!(
        (lifted.lineage(&[2; 32]).deadline_s(), lifted.lineage(&[2; 32]).is_expiring(5000)),
        (None, false)
    );
    let restored = lifted.plan(&current, FolderId::new("f"), 1000).unwrap().after;
    assert_eq!(restored.lineage(&[2; 32]).deadline_s(), Some(1100));
}

/// After a change of keys, no list could revoke a certificate of the old key.
#[test]
fn lists_cover_the_linked_keys_and_no_other_namesake() {
    let mut fixture = Fixture::new();
    fixture.apply(add_authority("r")).unwrap();
    fixture.store_lists(&of_namesake(4, [1]));
    fixture.store_lists(&of_namesake(5, [5]));
    assert_eq!(fixture.rejected_keys(1), [4]);
    fixture.store_lists(&link(3, Some(2)));
    fixture.store_lists(&link(4, Some(3)));
    fixture.store_lists(&upload("r", [2]));
    assert_eq!([1, 2, 5].map(|it| fixture.rejected_keys(it)), [vec![2, 3, 4], vec![2, 3, 4], vec![5]]);
    assert_eq!(fixture.provision_at(1, 0), Err(ProvisioningError::Revoked.into()));

    for key in [2, 3] {
        fixture.apply(Command::ChangeRevocations(RevocationChange::Clear([key; 32]))).unwrap();
    }
    assert_eq!([1, 2].map(|it| fixture.rejected_keys(it)), [vec![2, 3, 4], vec![]]);
    fixture.store_lists(&link(2, Some(4)));
    assert_eq!(fixture.rejected_keys(1), [2, 3, 4]);
    fixture.store_lists(&link(2, None));
    fixture.store_lists(&link(4, None));
    assert_eq!((fixture.rejected_keys(1), fixture.provision_at(1, 0)), (vec![4], Ok(())));
}

#[test]
fn a_pair_is_undecided_until_a_decision_covers_it() {
    let mut fixture = Fixture::new();
    let undecided = |it: &Fixture| {
        [(2, 3), (2, 4), (3, 4)]
            .map(|(one, other)| it.catalog.revocations().is_undecided(&[one; 32], &[other; 32]))
    };
    assert_eq!(undecided(&fixture), [true; 3]);
    fixture.store_lists(&link(3, Some(2)));
    assert_eq!(undecided(&fixture), [false, true, true]);
    fixture.store_lists(&link(4, None));
    assert_eq!(undecided(&fixture), [false; 3]);
}

#[test]
fn the_next_key_takes_over_the_deadline_and_later_the_holds() {
    let mut fixture = Fixture::new();
    fixture.store_lists(&CrlUpload { adds_authority: true, ..dated(upload("r", []), 0, &[1]) });
    fixture.store_lists(&link(3, Some(2)));
    let deadlines =
        |it: &Fixture| [2, 3].map(|key| it.catalog.revocations().lineage(&[key; 32]).deadline_s());
    assert_eq!(deadlines(&fixture), [Some(100); 2]);
    // The old key may still be publishing its own list.
    fixture.store_lists(&dated(of_namesake(3, []), 90, &[]));
    assert_eq!((deadlines(&fixture), fixture.rejected_keys(1)), ([Some(190); 2], vec![2, 3]));
    assert_eq!(fixture.provision_at(2, 150), Ok(()));
    fixture.store_lists(&dated(of_namesake(3, []), 180, &[]));
    assert_eq!((fixture.rejected_keys(1), fixture.provision_at(1, 150)), (vec![], Ok(())));
}

#[test]
fn a_lock_out_covers_one_key_and_outlasts_later_lists() {
    let mut fixture = Fixture::new();
    let locking = |is_on| CrlUpload { is_locked_out: Some(is_on), lists: Vec::new(), ..upload("r", []) };
    fixture.apply(add_authority("r")).unwrap();
    fixture.store_lists(&link(3, Some(2)));
    fixture.store_lists(&locking(true));
    let claimed = IssuedSerial { issuer: [1; 8], serial_number: serial(1) };
    let cleared = fixture.catalog.revocations().rejected_signers(claimed).digest();
    let needs_check =
        |it: &Fixture, keys| it.catalog.revocations().rejected_signers(claimed).needs_check(keys);

    fixture.store_lists(&upload("r", [2]));
    assert_eq!((fixture.rejected_keys(1), fixture.rejected_keys(2)), (vec![2], vec![2, 3]));
    assert_eq!(fixture.provision_at(1, 0), Err(ProvisioningError::Revoked.into()));
    assert!(needs_check(&fixture, KeySetDigest::default()) && !needs_check(&fixture, cleared));

    fixture.store_lists(&locking(false));
    assert_eq!((fixture.provision_at(1, 0), fixture.rejected_keys(2)), (Ok(()), vec![2, 3]));
    fixture.store_lists(&of_namesake(3, [1]));
    assert!(needs_check(&fixture, cleared));
}

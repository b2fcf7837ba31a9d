//! Tests that provisioning cannot readmit devices and certificates that an operator has removed.

use super::persistent::at;
use super::revivals::{make, pruning, with_id};
use super::{Fixture, add_certificate, certificate, put};
use crate::domain::authority::{Applicant, Authority, ProvisioningError, RegisteredCertificate};
use crate::domain::catalog::{
    AttributesPatch, Catalog, Change, Command, Owner, ProvisioningChange, Rejection, UpdateDevice,
};
use crate::domain::credential::Certificate;
use crate::domain::device_naming::{FieldValues, NameField, NamingRule};
use crate::domain::id::{DeviceId, FolderId, RegistryId};
use crate::domain::labels::Labels;
use crate::domain::timestamp::Timestamp;

fn stored(number: u8) -> Certificate {
    let it = certificate(number);
    Certificate::new(it.digest, it.fingerprint, &it.certificate_data, at(1))
}

pub(super) fn add_authority(registry: &str) -> Command {
    let authority = Authority {
        name: "factory".into(),
        certificate: stored(200),
        subject_digest: [1; 32],
        key_digest: [2; 32],
        admits_any: true,
        renew_registered: None,
        strict: None,
        naming: NamingRule::default(),
        labels: Labels::default(),
        per_minute: 3,
        rested_at: Timestamp::default(),
    };
    Command::ChangeOnboarding(RegistryId::new(registry), ProvisioningChange::Add(Box::new(authority)))
}

/// A certificate with a higher number has a later start of validity. A new device's ID equals its name.
pub(super) fn admit(registry: &str, name: &str, number: u8) -> Command {
    let applicant = Applicant {
        key_digest: [2; 32],
        certificate: stored(number),
        not_before_s: number.into(),
        name: name.into(),
        identifiers: FieldValues::default(),
        prefers_serial_numbers: false,
        same_key_as: None,
        registered: None,
        serial_number: None,
        fresh_id: DeviceId::new(name),
    };
    Command::ChangeOnboarding(RegistryId::new(registry), ProvisioningChange::Admit(Box::new(applicant)))
}

fn refusal(fixture: &mut Fixture, command: Command) -> Option<ProvisioningError> {
    match fixture.apply(command) {
        Ok(_) => None,
        Err(Rejection::ProvisioningError(why)) => Some(why),
        Err(other) => panic!("unexpected {other:?}"),
    }
}

/// A renewal with a new host name was refused. An entry of format 4 must still be refused when the log is replayed.
#[test]
fn the_entry_decides_whether_a_serial_number_outweighs_a_new_host_name() {
    let admit_host = |number, host: &str, prefers_serial_numbers| {
        let mut command = admit("r", "pump", number);
        if let Command::ChangeOnboarding(_, ProvisioningChange::Admit(applicant)) = &mut command {
            applicant.identifiers.0 =
                vec![(NameField::SerialNumber, "1".into()), (NameField::SanDns, host.into())];
            applicant.prefers_serial_numbers = prefers_serial_numbers;
        }
        command
    };
    let mut fixture = Fixture::new();
    fixture.apply(add_authority("r")).expect("a first authority");
    let commands =
        [admit_host(1, "hall-1", false), admit_host(2, "hall-2", false), admit_host(2, "hall-2", true)];
    assert_eq!(
        commands.map(|it| refusal(&mut fixture, it)),
        [None, Some(ProvisioningError::OtherMachine), None]
    );
}

/// A renewal with the same private key and a new URI was refused as another machine.
#[test]
fn the_same_key_outweighs_all_identifiers_but_a_serial_number() {
    for (field, same_key_as, expected) in [
        (NameField::SanUri, Some(1), None),
        (NameField::SanUri, None, Some(ProvisioningError::OtherMachine)),
        (NameField::SanUri, Some(9), Some(ProvisioningError::OtherMachine)),
        (NameField::SerialNumber, Some(1), Some(ProvisioningError::OtherMachine)),
    ] {
        let admit_with = |number: u8, same_key_as: Option<u8>| {
            let mut command = admit("r", "pump", number);
            if let Command::ChangeOnboarding(_, ProvisioningChange::Admit(applicant)) = &mut command {
                applicant.identifiers.0 = vec![(field, number.to_string().into())];
                applicant.prefers_serial_numbers = true;
                applicant.same_key_as = same_key_as.map(|number| stored(number).digest);
            }
            command
        };
        let mut fixture = Fixture::new();
        fixture.apply(add_authority("r")).expect("a first authority");
        assert_eq!(refusal(&mut fixture, admit_with(1, None)), None);
        assert_eq!(refusal(&mut fixture, admit_with(2, same_key_as)), expected, "{field:?} {same_key_as:?}");
    }
}

#[test]
fn a_renewal_replaces_the_certificate_and_counts_towards_the_rate() {
    let mut fixture = Fixture::new();
    fixture.apply(add_authority("r")).expect("a first authority");
    let answers = [("pump", 5), ("pump", 5), ("pump", 7), ("pump", 5), ("fan", 8), ("valve", 9)];
    let answers = answers.map(|(name, number)| refusal(&mut fixture, admit("r", name, number)));
    assert_eq!(
        answers,
        [None, None, None, Some(ProvisioningError::NameTaken), None, Some(ProvisioningError::TooFast)]
    );
    assert!(fixture.catalog.by_certificate(&stored(5).digest).is_none());
}

#[test]
fn a_deleted_device_stays_out_when_its_registry_is_deleted_and_another_gets_the_authority() {
    let mut fixture = Fixture::new();
    fixture.done(super::create_registry("old", ""));
    fixture.apply(add_authority("old")).expect("a first authority");
    assert_eq!(refusal(&mut fixture, admit("old", "pump", 5)), None);
    fixture.done(Change::DeleteDevice { id: DeviceId::new("pump") });
    assert_eq!(refusal(&mut fixture, admit("old", "pump", 6)), Some(ProvisioningError::Blocked));

    fixture.done(Change::DeleteRegistry { id: RegistryId::new("old") });
    fixture.apply(add_authority("r")).expect("its key is free");
    fixture.catalog =
        Catalog::from_records(fixture.catalog.stamp(), fixture.catalog.records()).expect("a snapshot");
    assert_eq!(refusal(&mut fixture, admit("r", "pump", 5)), Some(ProvisioningError::Removed));
    assert_eq!(refusal(&mut fixture, admit("r", "pump", 6)), None);
}

#[test]
fn a_disabled_device_does_not_become_a_new_one_by_another_signature_on_its_certificate() {
    let mut fixture = Fixture::new();
    fixture.apply(add_authority("r")).expect("a first authority");
    fixture.done(add_certificate("d1", 5));
    let (id, attributes) = (DeviceId::new("d1"), AttributesPatch::default());
    fixture.done(Change::UpdateDevice(UpdateDevice {
        id,
        attributes,
        topic_aliases: None,
        disabled: Some(true),
    }));

    let Command::ChangeOnboarding(registry, ProvisioningChange::Admit(mut applicant)) = admit("r", "pump", 5)
    else {
        unreachable!()
    };
    applicant.certificate.digest = [99; 32];
    let again = Command::ChangeOnboarding(registry, ProvisioningChange::Admit(applicant));
    assert_eq!(refusal(&mut fixture, again), Some(ProvisioningError::Removed));
}

#[test]
fn a_replaced_certificate_stays_out_when_its_authority_moves() {
    let mut fixture = Fixture::new();
    fixture.done(super::create_registry("old", ""));
    fixture.apply(add_authority("old")).expect("a first authority");
    assert_eq!([5, 7].map(|number| refusal(&mut fixture, admit("old", "pump", number))), [None, None]);
    let remove = ProvisioningChange::Remove("factory".into());
    fixture.apply(Command::ChangeOnboarding(RegistryId::new("old"), remove)).expect("it is there");
    fixture.apply(add_authority("r")).expect("its key is free");
    assert_eq!(refusal(&mut fixture, admit("r", "pump", 5)), Some(ProvisioningError::Removed));
}

#[test]
fn a_folder_cannot_keep_out_the_certificates_of_an_authority_that_it_never_had() {
    let mut fixture = Fixture::new();
    let Command::ChangeOnboarding(registry, ProvisioningChange::Add(mut own)) = add_authority("r") else {
        unreachable!()
    };
    own.key_digest = [3; 32];
    fixture
        .apply(Command::ChangeOnboarding(registry, ProvisioningChange::Add(own)))
        .expect("a first authority");
    fixture.done(add_certificate("d1", 5));
    fixture.done(Change::DeleteDevice { id: DeviceId::new("d1") });

    // A deleted certificate stays out of its own folder only.
    for (folder, expected) in [("f", Some(ProvisioningError::Removed)), ("g", None)] {
        let Change::CreateRegistry(mut other) = super::create_registry(folder, "") else { unreachable!() };
        other.folder_id = FolderId::new(folder);
        fixture.done(Change::CreateRegistry(other));
        fixture.apply(add_authority(folder)).expect("another key");
        assert_eq!(refusal(&mut fixture, admit(folder, "pump", 5)), expected);
        fixture
            .apply(Command::ChangeOnboarding(
                RegistryId::new(folder),
                ProvisioningChange::Remove("factory".into()),
            ))
            .expect("it exists");
    }
}

fn add_renewing_authority() -> Command {
    let mut command = add_authority("r");
    if let Command::ChangeOnboarding(_, ProvisioningChange::Add(authority)) = &mut command {
        authority.renew_registered = Some(true);
    }
    command
}

/// A fleet in which `d1` is named `pump`, and has the registered certificate 5.
fn migrated_fleet() -> Fixture {
    let mut fixture = Fixture::new();
    fixture.done(Change::UpdateDevice(UpdateDevice {
        id: DeviceId::new("d1"),
        attributes: AttributesPatch { name: Some("pump".into()), ..AttributesPatch::default() },
        topic_aliases: None,
        disabled: None,
    }));
    fixture.done(add_certificate("d1", 5));
    fixture
}

/// Certificate `number` asks to renew the registered certificate `registered`.
fn renew(registered: u8, number: u8) -> Command {
    let mut command = admit("r", "pump", number);
    if let Command::ChangeOnboarding(_, ProvisioningChange::Admit(applicant)) = &mut command {
        applicant.registered = Some(RegisteredCertificate {
            digest: stored(registered).digest,
            not_before_s: registered.into(),
            identifiers: FieldValues::default(),
        });
    }
    command
}

#[test]
fn a_registered_certificate_is_renewed_only_by_a_newer_one() {
    let mut fixture = migrated_fleet();
    fixture.apply(add_renewing_authority()).expect("a first authority");
    let taken = Some(ProvisioningError::NameTaken);
    let commands = [admit("r", "pump", 7), renew(5, 4), renew(5, 7), admit("r", "pump", 5)];
    assert_eq!(
        commands.map(|it| refusal(&mut fixture, it)),
        [taken, taken, None, Some(ProvisioningError::Removed)]
    );
    assert!(fixture.catalog.by_certificate(&stored(5).digest).is_none());
    let provisioned = fixture.catalog.provisioned(&DeviceId::new("d1")).expect("renewed");
    assert_eq!((provisioned.certificate, provisioned.is_created), (stored(7).digest, false));
}

#[test]
fn a_registered_renewal_needs_the_option_and_the_certificate_when_it_is_applied() {
    let mut fixture = migrated_fleet();
    fixture.apply(add_authority("r")).expect("a first authority");
    assert_eq!(refusal(&mut fixture, renew(5, 7)), Some(ProvisioningError::NameTaken));

    let mut fixture = migrated_fleet();
    fixture.apply(add_renewing_authority()).expect("a first authority");
    fixture.done(add_certificate("d2", 6));
    assert_eq!(refusal(&mut fixture, renew(6, 7)), Some(ProvisioningError::NameTaken), "another device's");
    fixture.done(delete_certificate(5));
    assert_eq!(refusal(&mut fixture, renew(5, 7)), Some(ProvisioningError::NameTaken));
}

fn delete_certificate(number: u8) -> Change {
    Change::DeleteCertificate {
        owner: Owner::Device(DeviceId::new("d1")),
        fingerprint: stored(number).fingerprint,
    }
}

#[test]
fn a_certificate_that_was_deleted_before_the_ca_was_added_is_not_a_renewal() {
    let mut fixture = migrated_fleet();
    fixture.done(add_certificate("d1", 7));
    fixture.done(delete_certificate(7));
    fixture.apply(add_renewing_authority()).expect("a first authority");
    assert_eq!(refusal(&mut fixture, renew(5, 7)), Some(ProvisioningError::Removed));
    assert_eq!(refusal(&mut fixture, renew(5, 8)), None);
}

#[test]
fn a_certificate_that_was_pruned_before_the_ca_was_added_is_not_a_renewal() {
    let mut fixture = migrated_fleet();
    fixture.done(add_certificate("d1", 7));
    let mut listed = with_id("d1", put::device("pump"));
    listed.credentials.certificates = vec![certificate(5)];
    make(&mut fixture, pruning(listed));
    fixture.apply(add_renewing_authority()).expect("a first authority");
    assert_eq!(refusal(&mut fixture, renew(5, 7)), Some(ProvisioningError::Removed));
}

/// Deleting the device revoked only its newest certificate, while the fleet file still listed the first one.
#[test]
fn a_fleet_file_cannot_bring_back_a_registered_certificate_that_was_renewed() {
    let mut fixture = migrated_fleet();
    fixture.apply(add_renewing_authority()).expect("a first authority");
    assert_eq!(refusal(&mut fixture, renew(5, 7)), None);
    fixture.done(Change::DeleteDevice { id: DeviceId::new("d1") });
    let mut listed = put::device("pump");
    listed.credentials.certificates = vec![certificate(5)];
    assert_eq!(fixture.catalog.revivals(&listed, fixture.now(), &[]).revoked, [certificate(5)]);
}

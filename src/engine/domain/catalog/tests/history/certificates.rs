//! Certificates with expiry dates in a generated log, and their renewal, removal and revival.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::{Generator, REGISTRIES, START, device_id, device_ids, device_name, scenario_device_id};
use crate::domain::authority::RegisteredCertificate;
use crate::domain::catalog::tests::provisioning::{add_authority, admit};
use crate::domain::catalog::tests::{certificate, password, put};
use crate::domain::catalog::{
    Change, Command, NewCertificate, OpenSession, Owner, ProvisioningChange, Put, PutCredentials, PutEntity,
    RegistryReference,
};
use crate::domain::credential::{CredentialReference, Fingerprint};
use crate::domain::device_naming::FieldValues;
use crate::domain::device_type::DeviceType;
use crate::domain::id::{DeviceId, RegistryId};
use crate::domain::timestamp::Timestamp;

const DAY_S: u64 = 86_400;

/// The number of certificates that random commands use. Scenarios use higher numbers.
const RANDOM_CERTIFICATES: usize = 80;

/// The key of the CA that renews registered certificates.
const RENEWING_KEY: [u8; 32] = [7; 32];

impl Generator {
    pub(super) fn set_up_certificates(&mut self) {
        let mut command = add_authority("r1");
        if let Command::ChangeOnboarding(_, ProvisioningChange::Add(authority)) = &mut command {
            authority.name = "renewing".into();
            authority.key_digest = RENEWING_KEY;
            authority.renew_registered = Some(true);
            authority.per_minute = 600;
        }
        self.append(vec![command]);
        for number in 0..30 {
            let owner = Owner::Device(DeviceId::new(device_id(number)));
            self.perform(Change::AddCertificate { owner, certificate: dated_certificate(number) });
        }
    }

    pub(super) fn certificate_command(&mut self) -> Option<Command> {
        let (id, certificate) = (self.any_device(), dated_certificate(self.below(RANDOM_CERTIFICATES)));
        let change = match self.below(8) {
            0..3 => Change::AddCertificate { owner: Owner::Device(DeviceId::new(id)), certificate },
            3..6 => {
                let all = self.catalog.all_certificates();
                let all: Vec<_> = all.map(|(owner, it)| (owner, it.fingerprint.clone())).collect();
                let (owner, fingerprint) = self.pick_if_any(&all)?;
                Change::DeleteCertificate { owner, fingerprint }
            }
            _ => {
                let registry = self.catalog.device(&id).map_or("r1", |it| it.registry_id.as_str());
                let mut put = put_with(&id, registry, vec![certificate]);
                put.credentials.is_all = self.one_in(2);
                return Some(self.put_now(put));
            }
        };
        Some(self.mutation(change))
    }

    /// A CA renews a registered certificate, and an operator deletes the new one. Both are then refused, until a fleet
    /// file brings the new one back.
    pub(super) fn renew_and_remove_certificates(&mut self) {
        let [old, new] = scenario_certificates(self.scenario_devices);
        let id = self.add_scenario_device(DeviceType::Device);
        self.connect_with(&id, &old);
        self.append(vec![self.renewal(&id, &new, &old)]);
        self.connect_with(&id, &new);
        let owner = Owner::Device(DeviceId::new(&id));
        self.perform(Change::DeleteCertificate { owner, fingerprint: new.fingerprint.clone() });
        for removed in [&old, &new] {
            self.connect_with(&id, removed);
            self.append(vec![self.renewal(&id, removed, &old)]);
        }
        let revival = self.put_now(put_with(&id, "r1", vec![new.clone()]));
        self.append(vec![revival]);
        self.connect_with(&id, &new);
        let mut pruning = put_with(&id, "r1", Vec::new());
        pruning.credentials.is_all = true;
        let pruning = self.put_now(pruning);
        self.append(vec![pruning]);
    }

    fn connect_with(&mut self, id: &str, certificate: &NewCertificate) {
        let credential = CredentialReference::Certificate(certificate.digest);
        let open = OpenSession { credential, notes_use: true, ..self.clean_open(id, "c") };
        self.connect(open);
    }

    fn renewal(&self, id: &str, new: &NewCertificate, registered: &NewCertificate) -> Command {
        let mut command = admit("r1", &device_name(id), 2);
        if let Command::ChangeOnboarding(_, ProvisioningChange::Admit(applicant)) = &mut command {
            applicant.key_digest = RENEWING_KEY;
            applicant.certificate.digest = new.digest;
            applicant.certificate.fingerprint = new.fingerprint.clone();
            applicant.certificate = applicant.certificate.with_text(&new.certificate_data);
            applicant.certificate.created_at = self.now;
            applicant.registered = Some(RegisteredCertificate {
                digest: registered.digest,
                not_before_s: 1,
                identifiers: FieldValues::default(),
            });
        }
        command
    }
}

/// Puts that look up removals: of each device by ID and by name, and of all certificates in each registry.
/// Stored digests depend on this list, so it must not change.
pub(crate) fn revival_probes() -> Vec<Put> {
    let mut probes = Vec::new();
    for id in device_ids().chain((0..40).map(scenario_device_id)) {
        let by_id = put_with(&id, "r1", Vec::new());
        let mut by_name = by_id.clone();
        by_name.attributes.id = None;
        probes.extend([by_id, by_name]);
    }
    let certificates: Vec<_> = (0..40).map(certificate).chain((0..160).map(dated_certificate)).collect();
    probes.extend(REGISTRIES.map(|registry| put_with("probe", registry, certificates.clone())));
    probes
}

/// The first certificate of a scenario's device, and its renewal.
pub(super) fn scenario_certificates(device: usize) -> [NewCertificate; 2] {
    [0, 1].map(|offset| dated_certificate(RANDOM_CERTIFICATES + 2 * device + offset))
}

/// A put of a device with these certificates and the password `p`.
pub(super) fn put_with(id: &str, registry: &str, certificates: Vec<NewCertificate>) -> Put {
    let mut put = put::device(&device_name(id));
    put.attributes.id = Some(id.into());
    put.credentials =
        PutCredentials { certificates, passwords: vec![password("p")], is_all: false, kept_kind: None };
    if let PutEntity::Device { registry: reference, .. } = &mut put.entity {
        *reference = RegistryReference::Id(RegistryId::new(registry));
    }
    put
}

/// A certificate with only the fields up to the validity. Most expire during the log, and some at the same time.
fn dated_certificate(number: usize) -> NewCertificate {
    let lifetime_s = [600, 3600, DAY_S, 30 * DAY_S, 365 * DAY_S][number % 5];
    let not_after_s = START.seconds() + (number as u64 % 23) * 130 + [0, 0, 0, 20 * DAY_S][number % 4];
    let [high, low] = (number as u16).to_be_bytes();
    // The certificate, its signed part, the serial number, an empty algorithm and issuer, and the validity.
    let mut der = vec![0x30, 47, 0x30, 40, 0x02, 2, high, low, 0x30, 0, 0x30, 0];
    der.extend(validity(not_after_s, lifetime_s));
    // The signature.
    der.extend([0x03, 3, 0, 0, 0]);
    let (mut digest, mut sha1) = ([0xd7; 32], [0xd7; 20]);
    (digest[0], digest[1], sha1[0], sha1[1]) = (high, low, high, low);
    let text = format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", STANDARD.encode(der));
    NewCertificate { digest, fingerprint: Fingerprint::from_sha1(&sha1), certificate_data: text.into() }
}

/// The validity field of a certificate, in DER.
pub(super) fn validity(not_after_s: u64, lifetime_s: u64) -> Vec<u8> {
    let mut der = vec![0x30, 30];
    for seconds in [not_after_s - lifetime_s, not_after_s] {
        let text = Timestamp::default().plus_seconds(seconds).rfc3339();
        der.extend([0x17, 13]);
        der.extend(text.bytes().filter(u8::is_ascii_digit).skip(2).take(12));
        der.push(b'Z');
    }
    der
}

//! Just-in-time provisioning: registers an unknown certificate for its device if a trusted CA has signed it.

use std::net::IpAddr;
use std::sync::Arc;

use tokio::sync::Semaphore;

use crate::actors::revoking_issuer::is_authority_revoked;
use crate::actors::session::revoked::REVOKED;
use crate::actors::session::signer::{candidates, signer};
use crate::clock;
use crate::domain::authority::{Applicant, Authority, ProvisioningError, RegisteredCertificate};
use crate::domain::catalog::admission::NotAdmitted;
use crate::domain::catalog::{Catalog, Command, Owner, ProvisioningChange, Rejection};
use crate::domain::connection_event::Refusal;
use crate::domain::credential::{Certificate, CertificateDigest, Fingerprint};
use crate::domain::device_naming::{FieldValues, NamingRule, NoDeviceName};
use crate::domain::id::{DeviceId, RegistryId};
use crate::domain::revocation::SerialNumber;
use crate::input::pem;
use crate::observe::audit_log::{AuditLog, AuditRecord};
use crate::store::{CatalogHandle, StoreError, fresh_id};
use crate::verify::authority::{CertificateFacts, check_signature};
use crate::verify::certificate;
use crate::verify::signature::SignatureFault;
use crate::verify::usage::{UsageFault, check_client_usage};

/// The maximum number of concurrent signature checks. Other clients wait, at most until their CONNECT times out.
const VERIFYING_MAX: usize = 2;

/// Why a client cannot be provisioned.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProvisioningRefusal {
    /// The machine-readable reason.
    pub why: Refusal,
    /// The text for the connection log.
    pub reason: &'static str,
    /// The existing device that the certificate names, if any.
    pub device: Option<DeviceId>,
}

impl ProvisioningRefusal {
    fn new(why: Refusal, reason: &'static str) -> Self {
        Self { why, reason, device: None }
    }

    fn unknown() -> Self {
        Self::new(Refusal::UnknownCertificate, "certificate is not registered")
    }

    fn of_signature(fault: SignatureFault) -> Self {
        match fault {
            SignatureFault::Invalid => Self::unknown(),
            SignatureFault::Unsupported => Self::new(
                Refusal::CertificateSignature,
                "its certificate has an unsupported signature algorithm",
            ),
        }
    }

    fn of_usage(fault: UsageFault) -> Self {
        let reason = match fault {
            UsageFault::NotForClients => "its certificate is not for client authentication (clientAuth)",
            UsageFault::NotForSignatures => "the key usage of its certificate lacks digitalSignature",
            UsageFault::UnknownCriticalExtension => "its certificate has an unknown critical extension",
            UsageFault::Malformed => "its certificate has a malformed usage extension",
        };
        Self::new(Refusal::CertificateUsage, reason)
    }

    fn unnamed(why: NoDeviceName) -> Self {
        let reason = match why {
            NoDeviceName::FieldMissing => "its certificate lacks the field that the CA's name_from selects",
            NoDeviceName::NoMatch => "its certificate does not match the CA's name_pattern",
            NoDeviceName::Ambiguous => "its certificate has several possible device names",
            NoDeviceName::Invalid => "the name in its certificate is not a valid device name",
        };
        Self::new(Refusal::CertificateName, reason)
    }

    fn unavailable(reason: &'static str) -> Self {
        Self::new(Refusal::ServerUnavailable, reason)
    }

    fn of_rejection(rejection: &Rejection) -> Self {
        let (why, reason) = match rejection {
            Rejection::ProvisioningError(ProvisioningError::NotListed) => {
                (Refusal::NotListed, "no device has the name in its certificate")
            }
            Rejection::ProvisioningError(ProvisioningError::NameTaken) => (
                Refusal::NameTaken,
                "the device with the name in its certificate has or had another credential",
            ),
            Rejection::ProvisioningError(ProvisioningError::OtherMachine) => {
                (Refusal::OtherMachine, "a different machine already has the name in its certificate")
            }
            Rejection::ProvisioningError(ProvisioningError::Blocked) => {
                (Refusal::Blocked, "a device with the name in its certificate was deleted")
            }
            Rejection::ProvisioningError(ProvisioningError::Removed) => {
                (Refusal::CredentialRemoved, "credential was removed")
            }
            Rejection::ProvisioningError(ProvisioningError::Revoked) => {
                (Refusal::CertificateRevoked, REVOKED)
            }
            Rejection::ProvisioningError(ProvisioningError::CrlOutdated) => {
                (Refusal::CrlOutdated, "the CRL of its CA is outdated")
            }
            Rejection::ProvisioningError(ProvisioningError::TooFast) => {
                (Refusal::OnboardingLimit, "its CA has reached the per_minute limit")
            }
            Rejection::NotAdmitted(NotAdmitted::DeviceDisabled) => {
                (Refusal::DeviceDisabled, "device is disabled")
            }
            Rejection::NotAdmitted(_) => (Refusal::RegistryDisabled, "registry is disabled"),
            Rejection::TooMany { .. } => (
                Refusal::OnboardingLimit,
                "quotas.devices_max or quotas.certificates_per_entity_max is reached",
            ),
            _ => return Self::unknown(),
        };
        Self::new(why, reason)
    }
}

/// Provisions the clients of one node.
#[derive(Clone)]
pub struct Provisioner {
    catalog: CatalogHandle,
    verifying: Arc<Semaphore>,
    /// Gets a record for each device that is created.
    pub audit_log: AuditLog,
}

impl Provisioner {
    /// Auditing is off until `audit_log` is set.
    pub fn new(catalog: CatalogHandle) -> Self {
        Self { catalog, verifying: Arc::new(Semaphore::new(VERIFYING_MAX)), audit_log: AuditLog::default() }
    }

    /// Registers a certificate, based on this node's current catalog. The client has proven that it holds the key.
    ///
    /// # Errors
    /// [`ProvisioningRefusal`].
    pub async fn provision(&self, der: &Arc<[u8]>, peer: IpAddr) -> Result<(), ProvisioningRefusal> {
        let (registry, applicant) = self.applicant(der).await?;
        let refused = |rejection: &Rejection| {
            let named = |it: &Catalog| Some(it.device_by_name(&registry, &applicant.name)?.id.clone());
            ProvisioningRefusal {
                device: self.catalog.read(named),
                ..ProvisioningRefusal::of_rejection(rejection)
            }
        };
        self.catalog
            .read(|catalog| catalog.check_applicant(&registry, &applicant))
            .map_err(|it| refused(&it))?;
        let change = ProvisioningChange::Admit(Box::new(applicant.clone()));
        let (command, this) = (Command::ChangeOnboarding(registry.clone(), change), self.clone());
        let (key_digest, fresh_id) = (applicant.key_digest, applicant.fresh_id.clone());
        // A task of its own, so that a device is audited even if its client does not wait.
        let proposed = actix_rt::spawn(async move {
            let result = this.catalog.make(&command).await;
            this.audit(&fresh_id, key_digest, peer);
            result
        });
        match proposed.await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(StoreError::Rejected(rejection))) => Err(refused(&rejection)),
            _ => Err(ProvisioningRefusal::unavailable("the device could not be stored in the log")),
        }
    }

    async fn applicant(&self, der: &Arc<[u8]>) -> Result<(RegistryId, Applicant), ProvisioningRefusal> {
        let is_named = |facts: &CertificateFacts| {
            self.catalog.read(|catalog| candidates(catalog, facts).next().is_some())
        };
        let facts =
            CertificateFacts::of_der(der).filter(is_named).ok_or_else(ProvisioningRefusal::unknown)?;
        let permit = Arc::clone(&self.verifying).acquire_owned().await;
        let (catalog, der) = (self.catalog.view(), Arc::clone(der));
        // Verify on the blocking pool, so that a large batch of new devices does not stall connected clients.
        let checking = tokio::task::spawn_blocking(move || {
            let _verifying = permit;
            checked(&catalog, &facts, &der)
        });
        checking
            .await
            .map_err(|_| ProvisioningRefusal::unavailable("the certificate could not be checked"))?
    }

    /// Writes an audit record if a device was created with this ID.
    fn audit(&self, id: &DeviceId, key_digest: [u8; 32], peer: IpAddr) {
        let record = self.catalog.read(|catalog| {
            let device = catalog.device(id.as_str())?;
            let authority =
                catalog.authorities_of(&device.registry_id).iter().find(|it| it.key_digest == key_digest);
            creation_record(catalog, id, format!("authority:{}", authority.map_or("", |it| &it.name)), peer)
        });
        record.into_iter().for_each(|record| self.audit_log.write(record));
    }
}

/// The audit record of a device that its first connection has created; `None` if there is no such device.
pub(super) fn creation_record(
    catalog: &Catalog,
    id: &DeviceId,
    creator: String,
    peer: IpAddr,
) -> Option<AuditRecord> {
    let device = catalog.device(id.as_str())?;
    Some(AuditRecord {
        at_ns: clock::now().nanoseconds,
        event_type: "yandex.cloud.audit.iot.devices.CreateDevice".to_owned(),
        subject_name: creator,
        address: peer.to_canonical().to_string(),
        resource_id: id.to_string(),
        resource_name: device.name.to_string(),
        folder_id: catalog.registry(device.registry_id.as_str())?.attributes.folder_id.to_string(),
        ..AuditRecord::default()
    })
}

/// Whether [`Provisioner::provision`] would register a certificate, at the latest once the CA's rate limit allows it.
pub(super) fn check_provisioning(catalog: &Catalog, der: &[u8]) -> Result<(), Refusal> {
    let facts = CertificateFacts::of_der(der).ok_or(Refusal::UnknownCertificate)?;
    let (registry, applicant) = checked(catalog, &facts, der).map_err(|refusal| refusal.why)?;
    match catalog.check_applicant(&registry, &applicant) {
        Ok(()) | Err(Rejection::ProvisioningError(ProvisioningError::TooFast)) => Ok(()),
        Err(rejection) => Err(ProvisioningRefusal::of_rejection(&rejection).why),
    }
}

/// Validates a certificate and builds the provisioning request. No field is trusted before the signature is verified.
fn checked(
    catalog: &Catalog,
    facts: &CertificateFacts,
    der: &[u8],
) -> Result<(RegistryId, Applicant), ProvisioningRefusal> {
    let (registry, authority) = signer(catalog, facts, der).map_err(ProvisioningRefusal::of_signature)?;
    let parsed = certificate::parse_der(der).map_err(|_| ProvisioningRefusal::unknown())?;
    let now = clock::now();
    let name = authority.naming.device_name(&facts.fields);
    let device = name.as_ref().ok().and_then(|name| Some(catalog.device_by_name(registry, name)?.id.clone()));
    if is_authority_revoked(catalog, catalog.revocations(), authority) {
        let refusal = ProvisioningRefusal::new(Refusal::AuthorityRevoked, "its CA is revoked");
        return Err(ProvisioningRefusal { device, ..refusal });
    }
    if let Err(refusal) = check_validity(authority, facts, der, now.seconds().cast_signed()) {
        return Err(ProvisioningRefusal { device, ..refusal });
    }
    let name = name.map_err(ProvisioningRefusal::unnamed)?;
    let identifiers = authority.naming.machine_identifiers(&facts.fields, &name);
    let current = CurrentCertificate::of(catalog, registry, &name);
    if current.as_ref().is_some_and(|it| it.contradicts_unrecorded(&name, facts, &identifiers)) {
        let refusal = ProvisioningRefusal::of_rejection(&ProvisioningError::OtherMachine.into());
        return Err(ProvisioningRefusal { device, ..refusal });
    }
    let registered = latest_registered(catalog, registry, authority, &name);
    let current = current.or_else(|| registered.clone());
    let registered = registered.map(|it| RegisteredCertificate {
        digest: it.digest,
        not_before_s: it.facts.not_before_s,
        identifiers: authority.naming.machine_identifiers(&it.facts.fields, &name),
    });
    let applicant = Applicant {
        key_digest: authority.key_digest,
        certificate: Certificate::new(
            parsed.sha256,
            Fingerprint::from_sha1(&parsed.sha1),
            &pem::encode(pem::CERTIFICATE, der),
            now,
        ),
        not_before_s: facts.not_before_s,
        name,
        identifiers,
        prefers_serial_numbers: true,
        same_key_as: current.filter(|it| it.has_key_of(facts)).map(|it| it.digest),
        registered,
        serial_number: Some(SerialNumber::new(&facts.serial_number)),
        fresh_id: DeviceId::new(fresh_id()),
    };
    Ok((registry.clone(), applicant))
}

/// Checks the certificate's dates. For a strict CA, also checks the certificate's usage and the CA's dates.
fn check_validity(
    authority: &Authority,
    facts: &CertificateFacts,
    der: &[u8],
    now_s: i64,
) -> Result<(), ProvisioningRefusal> {
    if !facts.is_valid_at(now_s) {
        let reason = "its certificate has expired or is not yet valid";
        return Err(ProvisioningRefusal::new(Refusal::CertificateDates, reason));
    }
    if !authority.is_strict() {
        return Ok(());
    }
    check_client_usage(der).map_err(ProvisioningRefusal::of_usage)?;
    match CertificateFacts::of_pem(&authority.certificate.certificate_data.text()) {
        Some(own) if own.is_valid_at(now_s) => Ok(()),
        _ => Err(ProvisioningRefusal::new(Refusal::AuthorityDates, "its CA has expired or is not yet valid")),
    }
}

/// The latest certificate that a CA has signed for `name`, among those of the device with that name. `None` unless the
/// CA renews registered certificates and the name has not been provisioned.
fn latest_registered(
    catalog: &Catalog,
    registry: &RegistryId,
    authority: &Authority,
    name: &str,
) -> Option<CurrentCertificate> {
    let is_provisioned = catalog.name_record(registry, name).is_some_and(|it| it.provisioned.is_some());
    if is_provisioned || !authority.renews_registered() {
        return None;
    }
    let device = catalog.device_by_name(registry, name)?;
    let held = catalog.certificates_of(&Owner::Device(device.id.clone())).ok()?;
    let signed = held.iter().filter_map(|certificate| {
        let der = pem::certificates(&certificate.certificate_data.text()).ok()?.ders.into_iter().next()?;
        let facts = CertificateFacts::of_der(&der)?;
        authority.naming.device_name(&facts.fields).ok().filter(|own| own.as_str() == name)?;
        // Any certificate can claim any issuer, so only the signature shows that the CA is the same.
        check_signature(&authority.certificate.certificate_data.text(), &der).ok()?;
        Some(CurrentCertificate { digest: certificate.digest, facts, has_recorded_identifiers: true })
    });
    signed.max_by_key(|it| it.facts.not_before_s)
}

/// The certificate that a renewal would replace.
#[derive(Clone)]
struct CurrentCertificate {
    digest: CertificateDigest,
    facts: CertificateFacts,
    /// Whether the state machine gets the machine's identifiers. False for a machine provisioned before format 4.
    has_recorded_identifiers: bool,
}

impl CurrentCertificate {
    /// The certificate with which a device name was last provisioned.
    fn of(catalog: &Catalog, registry: &RegistryId, name: &str) -> Option<Self> {
        let provisioned = catalog.name_record(registry, name)?.provisioned.as_ref()?;
        let held = catalog.certificates_of(&Owner::Device(provisioned.device.clone())).ok()?;
        let certificate = held.iter().find(|it| it.digest == provisioned.certificate)?;
        Some(Self {
            digest: certificate.digest,
            facts: CertificateFacts::of_pem(&certificate.certificate_data.text())?,
            has_recorded_identifiers: !provisioned.identifiers.0.is_empty(),
        })
    }

    fn has_key_of(&self, other: &CertificateFacts) -> bool {
        self.facts.public_key_digest == other.public_key_digest
    }

    /// Whether `other` belongs to a different machine, by identifiers that the state machine cannot compare.
    fn contradicts_unrecorded(
        &self,
        name: &str,
        other: &CertificateFacts,
        identifiers: &FieldValues,
    ) -> bool {
        if self.has_recorded_identifiers {
            return false;
        }
        let own = NamingRule::default().machine_identifiers(&self.facts.fields, name);
        match self.has_key_of(other) {
            true => own.differ_in_serial_number(identifiers) == Some(true),
            false => own.conflict_with(identifiers),
        }
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DnType, KeyPair};

    use super::*;

    /// The certificate of a machine named `TX-100`, with a new key.
    fn machine(serial_number: &str) -> CertificateFacts {
        let mut parameters = CertificateParams::default();
        parameters.distinguished_name.push(DnType::CommonName, "TX-100");
        parameters.distinguished_name.push(DnType::CustomDnType(vec![2, 5, 4, 5]), serial_number);
        let certificate =
            parameters.self_signed(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap()).unwrap();
        CertificateFacts::of_pem(&certificate.pem()).unwrap()
    }

    /// The catalog has no identifiers of a machine that was provisioned before format 4.
    #[test]
    fn a_machine_without_recorded_identifiers_is_recognized_by_its_certificate() {
        let current =
            CurrentCertificate { digest: [1; 32], facts: machine("1"), has_recorded_identifiers: false };
        let is_other_machine = |facts: CertificateFacts| {
            let identifiers = NamingRule::default().machine_identifiers(&facts.fields, "TX-100");
            current.contradicts_unrecorded("TX-100", &facts, &identifiers)
        };
        assert_eq!([machine("1"), machine("2")].map(is_other_machine), [false, true]);
    }
}

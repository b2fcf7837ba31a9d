//! Onboarding: gives an unknown certificate to its device, if an authority has signed it.

use std::net::IpAddr;
use std::sync::Arc;

use tokio::sync::Semaphore;

use crate::clock;
use crate::domain::authority::{Applicant, NotOnboarded};
use crate::domain::catalog::admission::NotAdmitted;
use crate::domain::catalog::{Catalog, Command, OnboardingChange, Rejection};
use crate::domain::connection_event::Refusal;
use crate::domain::credential::{Certificate, Fingerprint};
use crate::domain::id::{DeviceId, RegistryId};
use crate::domain::name::check_name;
use crate::input::pem;
use crate::observe::audit_log::{AuditLog, AuditRecord};
use crate::store::{CatalogHandle, StoreError, fresh_id};
use crate::verify::authority::{CertificateFacts, has_signed};
use crate::verify::certificate;

/// Signatures that are verified at once. Other clients wait, until the deadline of their CONNECT at most.
const VERIFYING_MAX: usize = 2;

/// Why a client is not onboarded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OnboardingRefusal {
    /// For programs.
    pub why: Refusal,
    /// For the log.
    pub reason: &'static str,
    /// The device with the name in its certificate, if the registry has one.
    pub device: Option<DeviceId>,
}

impl OnboardingRefusal {
    fn new(why: Refusal, reason: &'static str) -> Self {
        Self { why, reason, device: None }
    }

    fn unknown() -> Self {
        Self::new(Refusal::UnknownCertificate, "certificate is not registered")
    }

    fn unavailable(reason: &'static str) -> Self {
        Self::new(Refusal::ServerUnavailable, reason)
    }

    fn of_rejection(rejection: &Rejection) -> Self {
        let (why, reason) = match rejection {
            Rejection::NotOnboarded(NotOnboarded::NotListed) => {
                (Refusal::NotListed, "no device has the name in its certificate")
            }
            Rejection::NotOnboarded(NotOnboarded::NameTaken) => (
                Refusal::NameTaken,
                "the device with the name in its certificate has or had another credential",
            ),
            Rejection::NotOnboarded(NotOnboarded::Blocked) => {
                (Refusal::Blocked, "a device with the name in its certificate was deleted")
            }
            Rejection::NotOnboarded(NotOnboarded::Removed) => {
                (Refusal::CredentialRemoved, "credential was removed")
            }
            Rejection::NotOnboarded(NotOnboarded::TooFast) => {
                (Refusal::OnboardingLimit, "its authority has reached its limit per_minute")
            }
            Rejection::NotAdmitted(NotAdmitted::DeviceDisabled) => {
                (Refusal::DeviceDisabled, "device is disabled")
            }
            Rejection::NotAdmitted(_) => (Refusal::RegistryDisabled, "registry is disabled"),
            Rejection::TooMany { .. } => {
                (Refusal::OnboardingLimit, "a quota of devices or certificates is reached")
            }
            _ => return Self::unknown(),
        };
        Self::new(why, reason)
    }
}

/// Onboards the clients of one node.
#[derive(Clone)]
pub struct Onboarder {
    catalog: CatalogHandle,
    verifying: Arc<Semaphore>,
    /// Gets a record for each device that is created.
    pub audit_log: AuditLog,
}

/// The registry and the key of the authority that has signed a certificate. Verifies a signature.
pub fn signer(catalog: &Catalog, facts: &CertificateFacts, der: &[u8]) -> Option<(RegistryId, [u8; 32])> {
    let mut named = catalog.authorities_named(facts.issuer_digest);
    let (registry, authority) = named.find(|(_, it)| has_signed(&it.certificate.certificate_data, der))?;
    Some((registry.clone(), authority.key_digest))
}

impl Onboarder {
    /// One that keeps no audit log.
    pub fn new(catalog: CatalogHandle) -> Self {
        Self { catalog, verifying: Arc::new(Semaphore::new(VERIFYING_MAX)), audit_log: AuditLog::default() }
    }

    /// Makes a certificate known, by what this node knows now. The client has proven that it holds the key.
    ///
    /// # Errors
    /// [`OnboardingRefusal`].
    pub async fn onboard(&self, der: &Arc<[u8]>, peer: IpAddr) -> Result<(), OnboardingRefusal> {
        let (registry, applicant) = self.applicant(der).await?;
        let refused = |rejection: &Rejection| {
            let named = |it: &Catalog| Some(it.device_by_name(&registry, &applicant.name)?.id.clone());
            OnboardingRefusal {
                device: self.catalog.read(named),
                ..OnboardingRefusal::of_rejection(rejection)
            }
        };
        self.catalog
            .read(|catalog| catalog.check_applicant(&registry, &applicant))
            .map_err(|it| refused(&it))?;
        let change = OnboardingChange::Admit(Box::new(applicant.clone()));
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
            _ => Err(OnboardingRefusal::unavailable("the device could not be stored in the log")),
        }
    }

    async fn applicant(&self, der: &Arc<[u8]>) -> Result<(RegistryId, Applicant), OnboardingRefusal> {
        let is_named = |facts: &CertificateFacts| {
            self.catalog.read(|catalog| catalog.authorities_named(facts.issuer_digest).next().is_some())
        };
        let facts = CertificateFacts::of_der(der).filter(is_named).ok_or_else(OnboardingRefusal::unknown)?;
        let permit = Arc::clone(&self.verifying).acquire_owned().await;
        let (catalog, der) = (self.catalog.view(), Arc::clone(der));
        // Off the thread of the connection: a factory's batch must not hold up the clients that are connected.
        let checking = tokio::task::spawn_blocking(move || {
            let _verifying = permit;
            checked(&catalog, facts, &der)
        });
        checking.await.map_err(|_| OnboardingRefusal::unavailable("the certificate could not be checked"))?
    }

    /// Writes the record of a device, if it was created with this id.
    fn audit(&self, id: &DeviceId, key_digest: [u8; 32], peer: IpAddr) {
        let record = self.catalog.read(|catalog| {
            let device = catalog.device(id.as_str())?;
            let authority =
                catalog.authorities_of(&device.registry_id).iter().find(|it| it.key_digest == key_digest);
            Some(AuditRecord {
                at_ns: clock::now().nanoseconds,
                event_type: "yandex.cloud.audit.iot.devices.CreateDevice".to_owned(),
                subject_name: format!("authority:{}", authority.map_or("", |it| &it.name)),
                address: peer.to_canonical().to_string(),
                resource_id: id.to_string(),
                resource_name: device.name.to_string(),
                folder_id: catalog.registry(device.registry_id.as_str())?.attributes.folder_id.to_string(),
                ..AuditRecord::default()
            })
        });
        record.into_iter().for_each(|record| self.audit_log.write(record));
    }
}

/// Nothing that a certificate says counts before its signature is verified.
fn checked(
    catalog: &Catalog,
    facts: CertificateFacts,
    der: &[u8],
) -> Result<(RegistryId, Applicant), OnboardingRefusal> {
    let (registry, key_digest) = signer(catalog, &facts, der).ok_or_else(OnboardingRefusal::unknown)?;
    let parsed = certificate::parse_der(der).map_err(|_| OnboardingRefusal::unknown())?;
    let (now, name) = (clock::now(), facts.common_name.filter(|it| !it.is_empty() && check_name(it).is_ok()));
    if !(facts.not_before_s..=facts.not_after_s).contains(&now.seconds().cast_signed()) {
        let device = name.and_then(|name| Some(catalog.device_by_name(&registry, &name)?.id.clone()));
        let refusal =
            OnboardingRefusal::new(Refusal::CertificateDates, "its certificate is outside its dates");
        return Err(OnboardingRefusal { device, ..refusal });
    }
    let unnamed =
        || OnboardingRefusal::new(Refusal::CertificateName, "its certificate has no usable common name");
    let applicant = Applicant {
        key_digest,
        certificate: Certificate {
            digest: parsed.sha256,
            fingerprint: Fingerprint::from_sha1(&parsed.sha1),
            certificate_data: pem::encode(pem::CERTIFICATE, der).into(),
            created_at: now,
            last_used_at: None,
        },
        not_before_s: facts.not_before_s,
        name: name.ok_or_else(unnamed)?.into(),
        fresh_id: DeviceId::new(fresh_id()),
    };
    Ok((registry, applicant))
}

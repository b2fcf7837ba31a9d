//! Checks a client certificate against the stored CRLs.
//!
//! Looking up the issuer and serial number is cheap, and nearly always finds nothing. Only a match costs a signature
//! check, which tells the listing CA from another one with the same name.

use std::sync::Arc;

use tokio::sync::Semaphore;

use crate::actors::revoking_issuer::revoking_issuer;
use crate::domain::catalog::{Catalog, CrlIssuer, KeySetDigest};
use crate::store::CatalogHandle;
use crate::verify::authority::CertificateFacts;
use crate::verify::crl::PresentedCertificate;

/// The text for the connection log and the CONNACK.
pub const REVOKED: &str = "certificate is revoked";

/// The maximum number of concurrent signature checks. Other clients wait, at most until their CONNECT times out.
const VERIFYING_MAX: usize = 2;

/// The result of [`RevocationChecker::check`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RevocationStatus {
    /// Has the keys that were found not to have signed the certificate.
    Accepted(KeySetDigest),
    /// Has the ID of the device that the certificate names, if the device exists.
    Revoked(Option<String>),
    /// The check has failed.
    Unknown,
}

/// Verifies signatures on the blocking pool, so that a revoked fleet that keeps reconnecting stalls no other client.
#[derive(Clone)]
pub struct RevocationChecker {
    catalog: CatalogHandle,
    verifying: Arc<Semaphore>,
}

impl RevocationChecker {
    pub fn new(catalog: CatalogHandle) -> Self {
        Self { catalog, verifying: Arc::new(Semaphore::new(VERIFYING_MAX)) }
    }

    /// Whether a CRL or a lock-out may apply to the certificate, so that [`Self::check`] is needed.
    pub fn is_listed(&self, certificate: &PresentedCertificate) -> bool {
        self.catalog.read(|catalog| catalog.revocations().may_reject(certificate.claimed))
    }

    pub async fn check(&self, certificate: PresentedCertificate) -> RevocationStatus {
        let permit = Arc::clone(&self.verifying).acquire_owned().await;
        let catalog = self.catalog.view();
        let checking = tokio::task::spawn_blocking(move || {
            let _verifying = permit;
            match revoking_issuer(catalog.revocations(), &certificate) {
                Some(issuer) => RevocationStatus::Revoked(named_device(&catalog, issuer, &certificate)),
                None => RevocationStatus::Accepted(
                    catalog.revocations().rejected_signers(certificate.claimed).digest(),
                ),
            }
        });
        checking.await.unwrap_or(RevocationStatus::Unknown)
    }
}

/// The ID of the device for which the CA would have provisioned the certificate.
fn named_device(catalog: &Catalog, issuer: &CrlIssuer, certificate: &PresentedCertificate) -> Option<String> {
    let authorities = catalog.authorities_of(&issuer.registry);
    let authority = authorities.iter().find(|it| it.key_digest == issuer.key_digest)?;
    let name = authority.naming.device_name(&CertificateFacts::of_der(&certificate.der)?.fields).ok()?;
    Some(catalog.device_by_name(&issuer.registry, &name)?.id.to_string())
}

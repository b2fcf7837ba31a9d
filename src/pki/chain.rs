//! Finds the first certificate to expire in the chains that a node presents.

use std::sync::Arc;
use std::time::SystemTime;

use rookery_engine::domain::plain_text;
use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;
use x509_parser::prelude::{FromDer, X509Certificate};

use super::identity::{ServerIdentity, not_after};

/// Returns the system's CAs. Not called for a certificate without a chain, so most nodes never read them.
pub type SystemRoots = fn() -> Arc<RootCertStore>;

/// The earliest expiry in a chain, which may have passed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChainExpiry {
    pub at: SystemTime,
    /// The subject of the CA certificate that expires then; `None` if the leaf expires first.
    pub ca_subject: Option<String>,
}

impl ChainExpiry {
    /// Covers the additional RSA chain too.
    pub fn of(identity: &ServerIdentity, system_roots: SystemRoots) -> Self {
        let mut earliest = Self { at: identity.not_after(), ca_subject: None };
        for key in std::iter::once(identity).chain(identity.rsa()).map(ServerIdentity::key) {
            for ca in required_cas(&key.cert, system_roots) {
                if let Some(at) = not_after(ca).filter(|at| *at < earliest.at) {
                    earliest = Self { at, ca_subject: subject(ca) };
                }
            }
        }
        earliest
    }
}

/// The CA certificates of a chain that clients verify. A client stops at the first CA whose subject and key it already
/// trusts, so an expired cross-signature of that CA does no harm.
pub fn required_cas<'a>(
    chain: &'a [CertificateDer<'static>],
    system_roots: SystemRoots,
) -> impl Iterator<Item = &'a CertificateDer<'static>> {
    chain.iter().skip(1).take_while(move |ca| !is_among(ca, &system_roots()))
}

fn is_among(ca: &CertificateDer<'_>, store: &RootCertStore) -> bool {
    let mut parsed = RootCertStore::empty();
    parsed.add_parsable_certificates([ca.clone()]);
    let Some(ca) = parsed.roots.first() else { return false };
    store
        .roots
        .iter()
        .any(|root| root.subject == ca.subject && root.subject_public_key_info == ca.subject_public_key_info)
}

/// The subject of a certificate, for messages.
pub fn subject(certificate: &CertificateDer<'_>) -> Option<String> {
    let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
    Some(plain_text::one_line(&parsed.subject().to_string()).into_owned())
}

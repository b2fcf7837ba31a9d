//! Finds the CA that has signed a client certificate.

use std::collections::HashMap;
use std::sync::LazyLock;

use parking_lot::Mutex;

use crate::domain::authority::Authority;
use crate::domain::catalog::Catalog;
use crate::domain::id::RegistryId;
use crate::verify::authority::{CertificateFacts, check_signature};
use crate::verify::signature::SignatureFault;

/// The cache of subjects is emptied when it reaches this size.
const SUBJECTS_MAX: usize = 100_000;

/// The digest of each CA's normalized subject, by the digest of its DER form. Without this cache, every unknown client
/// would make the node parse all CA certificates.
static SUBJECTS: LazyLock<Mutex<HashMap<[u8; 32], [u8; 32]>>> = LazyLock::new(Mutex::default);

/// The CAs whose subject is the certificate's issuer. Exact matches come first, because they have an index.
pub fn candidates<'a>(
    catalog: &'a Catalog,
    facts: &CertificateFacts,
) -> impl Iterator<Item = (&'a RegistryId, &'a Authority)> + use<'a> {
    let (exact, normalized) = (facts.issuer_digest, facts.normalized_issuer);
    let equivalent = catalog.all_authorities().filter(move |(_, authority)| {
        authority.subject_digest != exact && normalized_subject(authority) == Some(normalized)
    });
    catalog.authorities_named(exact).chain(equivalent)
}

/// The CA that has signed a certificate, with its registry. Verifies signatures, which is expensive.
///
/// # Errors
/// [`SignatureFault::Unsupported`] if a CA with the right name may have signed the certificate.
pub fn signer<'a>(
    catalog: &'a Catalog,
    facts: &CertificateFacts,
    der: &[u8],
) -> Result<(&'a RegistryId, &'a Authority), SignatureFault> {
    let mut fault = SignatureFault::Invalid;
    for (registry, authority) in candidates(catalog, facts) {
        match check_signature(&authority.certificate.certificate_data.text(), der) {
            Ok(()) => return Ok((registry, authority)),
            Err(SignatureFault::Unsupported) => fault = SignatureFault::Unsupported,
            Err(SignatureFault::Invalid) => {}
        }
    }
    Err(fault)
}

fn normalized_subject(authority: &Authority) -> Option<[u8; 32]> {
    if let Some(cached) = SUBJECTS.lock().get(&authority.subject_digest) {
        return Some(*cached);
    }
    let subject =
        CertificateFacts::of_pem(&authority.certificate.certificate_data.text())?.normalized_subject;
    let mut subjects = SUBJECTS.lock();
    if subjects.len() >= SUBJECTS_MAX {
        subjects.clear();
    }
    subjects.insert(authority.subject_digest, subject);
    Some(subject)
}

//! Finds the first certificate to expire in the chains that a node presents.

use std::sync::Arc;
use std::time::SystemTime;

use rookery_engine::domain::plain_text;
use rookery_engine::verify::signature::{SignatureFault, verify_signature};
use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;
use x509_parser::prelude::{FromDer, X509Certificate};

use super::identity::{ServerIdentity, not_after};
use super::validity::Validity;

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
    pub fn of(identity: &ServerIdentity, system_roots: SystemRoots, now: SystemTime) -> Self {
        let mut earliest = Self { at: identity.not_after(), ca_subject: None };
        for key in std::iter::once(identity).chain(identity.rsa()).map(ServerIdentity::key) {
            for ca in required_cas(&key.cert, system_roots, now) {
                if let Some(at) = not_after(ca).filter(|at| *at < earliest.at) {
                    earliest = Self { at, ca_subject: subject(ca) };
                }
            }
        }
        earliest
    }
}

/// The CA certificates of a chain that clients verify, from the leaf's issuer upwards. The file may hold others, such
/// as a bundle with retired CAs. A client stops at the first CA whose subject and key it already trusts, so an expired
/// cross-signature of that CA does no harm.
pub fn required_cas<'a>(
    chain: &'a [CertificateDer<'static>],
    system_roots: SystemRoots,
    now: SystemTime,
) -> Vec<&'a CertificateDer<'static>> {
    let parse = |der: &'a CertificateDer<'static>| Some((der, X509Certificate::from_der(der).ok()?.1));
    let Some((_, mut current)) = chain.first().and_then(parse) else { return Vec::new() };
    let mut unused: Vec<_> = chain[1..].iter().filter_map(parse).collect();
    let mut required = Vec::new();
    while !is_self_signed(&current) {
        let issuers = unused.iter().enumerate().filter(|(_, (_, ca))| is_named_by(ca, &current));
        // A CA can be reissued with the same name, with or without a new key.
        let best = issuers.max_by_key(|(_, (der, ca))| {
            let is_valid = Validity::of(der).is_some_and(|validity| validity.problem(now).is_none());
            (verify_signature(ca, &current).is_ok(), is_valid, not_after(der))
        });
        let Some((index, _)) = best else { break };
        let (der, ca) = unused.swap_remove(index);
        if is_among(der, &system_roots()) {
            break;
        }
        required.push(der);
        current = ca;
    }
    required
}

/// Clients compare names regardless of their string type and case.
fn is_named_by(ca: &X509Certificate<'_>, issued: &X509Certificate<'_>) -> bool {
    ca.subject().to_string().eq_ignore_ascii_case(&issued.issuer().to_string())
}

fn is_self_signed(certificate: &X509Certificate<'_>) -> bool {
    is_named_by(certificate, certificate)
        && verify_signature(certificate, certificate) != Err(SignatureFault::Invalid)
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

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DnType, Issuer, KeyPair, date_time_ymd};

    use super::*;

    fn params(name: &str, last_year: i32) -> CertificateParams {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.not_after = date_time_ymd(last_year, 1, 1);
        params
    }

    /// An expired CA in the file failed `status --strict`, although no client used that CA.
    #[test]
    fn only_the_issuers_of_the_leaf_are_required() {
        let [root_key, ca_key, other_key] =
            [(); 3].map(|()| KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap());
        let (root, ca) =
            (Issuer::new(params("root", 2090), &root_key), Issuer::new(params("ca", 2050), &ca_key));
        let by_root =
            |name, year, key: &KeyPair| params(name, year).signed_by(key, &root).unwrap().der().clone();
        let leaf = params("leaf", 2060).signed_by(&other_key, &ca).unwrap().der().clone();
        let (valid, expired) = (by_root("ca", 2050, &ca_key), by_root("ca", 2020, &ca_key));
        let (retired, namesake) = (by_root("retired", 2020, &other_key), by_root("ca", 2080, &other_key));
        let (root, old_root) = (by_root("root", 2090, &root_key), by_root("root", 2020, &root_key));
        let required = |cas: &[&CertificateDer<'static>]| {
            let chain: Vec<_> = [&leaf].iter().chain(cas).copied().cloned().collect();
            let (no_roots, now) = (|| Arc::new(RootCertStore::empty()), date_time_ymd(2030, 1, 1).into());
            required_cas(&chain, no_roots, now).into_iter().cloned().collect::<Vec<_>>()
        };
        let bundle = [&old_root, &root, &retired, &expired, &namesake, &valid];
        assert_eq!(required(&bundle), [valid.clone(), root.clone()]);
        assert_eq!(required(&[&retired, &namesake, &expired]), std::slice::from_ref(&expired));
    }
}

//! Verifies a CA's signature on a parsed certificate.

use x509_parser::oid_registry::OID_KEY_TYPE_EC_PUBLIC_KEY;
use x509_parser::prelude::{X509Certificate, X509Error};
use x509_parser::signature_algorithm::SignatureAlgorithm;

/// Why a CA's signature on a certificate is not accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SignatureFault {
    /// The CA did not make the signature.
    Invalid,
    /// The signature may be valid, but its algorithm cannot be verified.
    Unsupported,
}

/// Checks that the key of `authority` has signed `certificate`.
pub(super) fn verify_signature(
    authority: &X509Certificate<'_>,
    certificate: &X509Certificate<'_>,
) -> Result<(), SignatureFault> {
    certificate.verify_signature(Some(authority.public_key())).map_err(|error| {
        // The library reports an ECDSA signature under another type of key as unsupported too.
        let is_ecdsa = matches!(algorithm(certificate), Some(SignatureAlgorithm::ECDSA));
        let fits_key = !is_ecdsa || authority.public_key().algorithm.algorithm == OID_KEY_TYPE_EC_PUBLIC_KEY;
        let is_unsupported =
            matches!(error, X509Error::SignatureUnsupportedAlgorithm) || has_unusual_salt(certificate);
        if fits_key && is_unsupported { SignatureFault::Unsupported } else { SignatureFault::Invalid }
    })
}

fn algorithm<'a>(certificate: &'a X509Certificate<'_>) -> Option<SignatureAlgorithm<'a>> {
    SignatureAlgorithm::try_from(&certificate.signature_algorithm).ok()
}

/// RSA-PSS can be verified only if the salt is as long as the hash. Older OpenSSL versions use a longer salt.
fn has_unusual_salt(certificate: &X509Certificate<'_>) -> bool {
    let Some(SignatureAlgorithm::RSASSA_PSS(parameters)) = algorithm(certificate) else { return false };
    ![32, 48, 64].contains(&parameters.salt_length())
}

//! Verifies a CA's signature on a parsed certificate or CRL.

use x509_parser::oid_registry::{
    OID_KEY_TYPE_EC_PUBLIC_KEY, OID_NIST_HASH_SHA256, OID_NIST_HASH_SHA384, OID_NIST_HASH_SHA512,
};
use x509_parser::prelude::{AlgorithmIdentifier, X509Certificate, X509Error};
use x509_parser::signature_algorithm::SignatureAlgorithm;

/// Why a CA's signature is not accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SignatureFault {
    /// The CA did not make the signature.
    Invalid,
    /// The signature may be valid, but its algorithm cannot be verified.
    Unsupported,
}

impl SignatureFault {
    /// Classifies the library's error for a signature that was checked with the key of `authority`.
    pub(super) fn of(
        error: &X509Error,
        authority: &X509Certificate<'_>,
        algorithm: &AlgorithmIdentifier<'_>,
    ) -> Self {
        let algorithm = SignatureAlgorithm::try_from(algorithm).ok();
        // The library reports an ECDSA signature under another type of key as unsupported too.
        let is_ecdsa = matches!(algorithm, Some(SignatureAlgorithm::ECDSA));
        let fits_key = !is_ecdsa || authority.public_key().algorithm.algorithm == OID_KEY_TYPE_EC_PUBLIC_KEY;
        let is_unsupported = matches!(error, X509Error::SignatureUnsupportedAlgorithm)
            || algorithm.as_ref().is_some_and(has_unusual_parameters);
        if fits_key && is_unsupported { Self::Unsupported } else { Self::Invalid }
    }
}

/// Checks that the key of `authority` has signed `certificate`.
pub(super) fn verify_signature(
    authority: &X509Certificate<'_>,
    certificate: &X509Certificate<'_>,
) -> Result<(), SignatureFault> {
    let verified = certificate.verify_signature(Some(authority.public_key()));
    verified.map_err(|error| SignatureFault::of(&error, authority, &certificate.signature_algorithm))
}

/// RSA-PSS can be verified only if the salt is as long as the hash, and the mask uses that hash too. Older OpenSSL
/// versions use a longer salt. The library reports other parameters as an invalid signature.
fn has_unusual_parameters(algorithm: &SignatureAlgorithm<'_>) -> bool {
    let SignatureAlgorithm::RSASSA_PSS(parameters) = algorithm else { return false };
    let (hash, salt_bytes) = (parameters.hash_algorithm_oid(), parameters.salt_length());
    let usual = [(&OID_NIST_HASH_SHA256, 32), (&OID_NIST_HASH_SHA384, 48), (&OID_NIST_HASH_SHA512, 64)];
    !(usual.contains(&(hash, salt_bytes))
        && parameters.mask_gen_algorithm().is_ok_and(|mask| mask.hash == *hash))
}

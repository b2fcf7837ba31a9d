//! Verifies a CA's signature on a parsed certificate or CRL.

use rookery_tls::rsa;
use x509_parser::oid_registry::{OID_NIST_HASH_SHA256, OID_NIST_HASH_SHA384, OID_NIST_HASH_SHA512};
use x509_parser::prelude::{AlgorithmIdentifier, CertificateRevocationList, X509Certificate};
use x509_parser::signature_algorithm::SignatureAlgorithm;

use super::public_key::{self, EcdsaHash, KeyKind, SignatureKind};

/// The common prefix of the OIDs of ECDSA signatures.
const ECDSA: &str = "1.2.840.10045.4.";

/// Why a CA's signature is not accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SignatureFault {
    /// The CA did not make the signature.
    Invalid,
    /// The signature may be valid, but its algorithm cannot be verified.
    Unsupported,
}

/// Checks that the key of `authority` has signed `certificate`.
///
/// # Errors
/// [`SignatureFault`].
pub fn verify_signature(
    authority: &X509Certificate<'_>,
    certificate: &X509Certificate<'_>,
) -> Result<(), SignatureFault> {
    let (message, signature) = (certificate.tbs_certificate.as_ref(), &certificate.signature_value.data);
    verify(authority, &certificate.signature_algorithm, message, signature)
}

/// Checks that the key of `authority` has signed `list`.
pub(super) fn verify_list_signature(
    authority: &X509Certificate<'_>,
    list: &CertificateRevocationList<'_>,
) -> Result<(), SignatureFault> {
    verify(authority, &list.signature_algorithm, list.tbs_cert_list.as_ref(), &list.signature_value.data)
}

fn verify(
    authority: &X509Certificate<'_>,
    algorithm: &AlgorithmIdentifier<'_>,
    message: &[u8],
    signature: &[u8],
) -> Result<(), SignatureFault> {
    let key = public_key::read(authority.public_key()).map_err(|_unusable| SignatureFault::Unsupported)?;
    let kind = match algorithm.algorithm.to_id_string().as_str() {
        "1.2.840.113549.1.1.5" | "1.3.14.3.2.29" => SignatureKind::Rsa(&rsa::LEGACY_PKCS1_SHA1),
        "1.2.840.113549.1.1.11" => SignatureKind::Rsa(&rsa::PKCS1_SHA256),
        "1.2.840.113549.1.1.12" => SignatureKind::Rsa(&rsa::PKCS1_SHA384),
        "1.2.840.113549.1.1.13" => SignatureKind::Rsa(&rsa::PKCS1_SHA512),
        "1.2.840.113549.1.1.10" => SignatureKind::Rsa(pss(algorithm).ok_or(SignatureFault::Unsupported)?),
        "1.2.840.10045.4.3.2" => SignatureKind::Ecdsa(EcdsaHash::Sha256),
        "1.2.840.10045.4.3.3" => SignatureKind::Ecdsa(EcdsaHash::Sha384),
        "1.2.840.10045.4.3.4" => SignatureKind::Ecdsa(EcdsaHash::Sha512),
        "1.3.101.112" => SignatureKind::Ed25519,
        // Whatever its hash is, another type of key cannot have made it.
        other
            if other.starts_with(ECDSA)
                && matches!(key.kind, KeyKind::Rsa | KeyKind::ShortRsa | KeyKind::Ed25519) =>
        {
            return Err(SignatureFault::Invalid);
        }
        _ => return Err(SignatureFault::Unsupported),
    };
    key.verifies(kind, message, signature).ok_or(SignatureFault::Invalid)
}

/// RSA-PSS can be verified only if the salt is as long as the hash, and the mask uses that hash too. Older OpenSSL
/// versions use a longer salt.
fn pss(algorithm: &AlgorithmIdentifier<'_>) -> Option<&'static rsa::RsaAlgorithm> {
    let Ok(SignatureAlgorithm::RSASSA_PSS(parameters)) = SignatureAlgorithm::try_from(algorithm) else {
        return None;
    };
    let (hash, salt_bytes) = (parameters.hash_algorithm_oid(), parameters.salt_length());
    parameters.mask_gen_algorithm().ok().filter(|mask| mask.hash == *hash)?;
    match salt_bytes {
        32 if *hash == OID_NIST_HASH_SHA256 => Some(&rsa::PSS_SHA256),
        48 if *hash == OID_NIST_HASH_SHA384 => Some(&rsa::PSS_SHA384),
        64 if *hash == OID_NIST_HASH_SHA512 => Some(&rsa::PSS_SHA512),
        _ => None,
    }
}

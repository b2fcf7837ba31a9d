//! Extracts a certificate's public key, and verifies signatures with it.
//!
//! A client could never authenticate with an unsupported key, so such a certificate is rejected when added (U-A2).

use std::borrow::Cow;

use aws_lc_rs::encoding::AsDer as _;
use aws_lc_rs::signature::{self as algorithms, ParsedPublicKey, UnparsedPublicKey, VerificationAlgorithm};
use rookery_tls::rsa::RsaAlgorithm;
use thiserror::Error;
use x509_parser::asn1_rs::Tag;
use x509_parser::public_key::PublicKey as Parsed;
use x509_parser::x509::SubjectPublicKeyInfo;

/// The kinds of public key whose signatures can be verified.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyKind {
    /// RSA with 2048..=8192 bits, counted in whole bytes.
    Rsa,
    /// RSA with 1024..2048 bits: with TLS 1.2 only.
    ShortRsa,
    /// ECDSA on P-256.
    EcdsaP256,
    /// ECDSA on P-384.
    EcdsaP384,
    /// ECDSA on P-521.
    EcdsaP521,
    /// Ed25519.
    Ed25519,
}

/// A key whose signatures can be verified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PublicKey<'a> {
    pub kind: KeyKind,
    /// The content of the certificate's bit string, with curve points uncompressed.
    pub bytes: Cow<'a, [u8]>,
}

/// How a signature was made.
#[derive(Clone, Copy, Debug)]
pub enum SignatureKind {
    Rsa(&'static RsaAlgorithm),
    /// In DER form, on the key's curve.
    Ecdsa(EcdsaHash),
    Ed25519,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EcdsaHash {
    Sha256,
    Sha384,
    Sha512,
}

impl PublicKey<'_> {
    /// Whether this key has signed the message.
    pub fn verifies(&self, kind: SignatureKind, message: &[u8], signature: &[u8]) -> bool {
        let algorithm: Option<&'static dyn VerificationAlgorithm> = match (kind, self.kind) {
            (SignatureKind::Rsa(algorithm), KeyKind::Rsa | KeyKind::ShortRsa) => {
                return algorithm.verifies(&self.bytes, message, signature);
            }
            (SignatureKind::Ecdsa(hash), curve) => ecdsa(curve, hash),
            (SignatureKind::Ed25519, KeyKind::Ed25519) => Some(&algorithms::ED25519),
            _ => None,
        };
        algorithm.is_some_and(|it| UnparsedPublicKey::new(it, &self.bytes).verify(message, signature).is_ok())
    }
}

fn ecdsa(curve: KeyKind, hash: EcdsaHash) -> Option<&'static dyn VerificationAlgorithm> {
    Some(match (curve, hash) {
        (KeyKind::EcdsaP256, EcdsaHash::Sha256) => &algorithms::ECDSA_P256_SHA256_ASN1,
        (KeyKind::EcdsaP256, EcdsaHash::Sha384) => &algorithms::ECDSA_P256_SHA384_ASN1,
        (KeyKind::EcdsaP256, EcdsaHash::Sha512) => &algorithms::ECDSA_P256_SHA512_ASN1,
        (KeyKind::EcdsaP384, EcdsaHash::Sha256) => &algorithms::ECDSA_P384_SHA256_ASN1,
        (KeyKind::EcdsaP384, EcdsaHash::Sha384) => &algorithms::ECDSA_P384_SHA384_ASN1,
        (KeyKind::EcdsaP384, EcdsaHash::Sha512) => &algorithms::ECDSA_P384_SHA512_ASN1,
        (KeyKind::EcdsaP521, EcdsaHash::Sha256) => &algorithms::ECDSA_P521_SHA256_ASN1,
        (KeyKind::EcdsaP521, EcdsaHash::Sha384) => &algorithms::ECDSA_P521_SHA384_ASN1,
        (KeyKind::EcdsaP521, EcdsaHash::Sha512) => &algorithms::ECDSA_P521_SHA512_ASN1,
        (KeyKind::Rsa | KeyKind::ShortRsa | KeyKind::Ed25519, _) => return None,
    })
}

/// A key that the TLS handshake does not support. Holds a description of the key.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error(
    "must have a supported key: RSA with 1024 to 8192 bits, ECDSA on P-256, P-384 or P-521, or Ed25519 (got {0})"
)]
pub struct UnusableKey(String);

/// The OIDs and names of common unsupported algorithms and curves, for error messages.
const UNUSABLE: [(&str, &str); 8] = [
    ("1.2.840.10040.4.1", "DSA"),
    ("1.2.840.113549.1.1.10", "RSA that is bound to PSS signatures"),
    ("1.3.101.113", "Ed448"),
    ("1.3.132.0.10", "ECDSA on secp256k1"),
    ("1.2.840.10045.3.1.1", "ECDSA on P-192"),
    ("1.3.132.0.33", "ECDSA on P-224"),
    ("1.3.36.3.3.2.8.1.1.7", "ECDSA on brainpoolP256r1"),
    ("1.3.36.3.3.2.8.1.1.11", "ECDSA on brainpoolP384r1"),
];

/// Reads the key of a certificate.
///
/// # Errors
/// [`UnusableKey`], which describes the unsupported key.
pub fn read<'a>(spki: &'a SubjectPublicKeyInfo<'_>) -> Result<PublicKey<'a>, UnusableKey> {
    const ED25519: &str = "1.3.101.112";
    const EC_PUBLIC_KEY: &str = "1.2.840.10045.2.1";
    const RSA_ENCRYPTION: &str = "1.2.840.113549.1.1.1";

    let bytes = spki.subject_public_key.data.as_ref();
    match spki.algorithm.algorithm.to_id_string().as_str() {
        ED25519 if bytes.len() == 32 => Ok(PublicKey { kind: KeyKind::Ed25519, bytes: bytes.into() }),
        EC_PUBLIC_KEY => point(spki, bytes),
        RSA_ENCRYPTION => rsa(spki, bytes),
        other => Err(unusable(other)),
    }
}

fn unusable(identifier: &str) -> UnusableKey {
    let known = UNUSABLE.iter().find(|(known, _)| *known == identifier);
    UnusableKey(known.map_or_else(|| format!("algorithm {identifier}"), |(_, name)| (*name).to_owned()))
}

/// Reads an elliptic curve key. Some embedded chips write the point in compressed form.
fn point<'a>(spki: &SubjectPublicKeyInfo<'_>, bytes: &'a [u8]) -> Result<PublicKey<'a>, UnusableKey> {
    const P256: &str = "1.2.840.10045.3.1.7";
    const P384: &str = "1.3.132.0.34";
    const P521: &str = "1.3.132.0.35";
    const UNCOMPRESSED: u8 = 4;

    let unnamed = || UnusableKey("a curve that is described instead of named".to_owned());
    let parameters = spki.algorithm.parameters.as_ref().filter(|value| value.tag() == Tag::Oid);
    let parameters = parameters.ok_or_else(unnamed)?;
    let identifier = parameters.as_oid().map_err(|_| unnamed())?.to_id_string();
    let (kind, coordinate_bytes) = match identifier.as_str() {
        P256 => (KeyKind::EcdsaP256, 32),
        P384 => (KeyKind::EcdsaP384, 48),
        P521 => (KeyKind::EcdsaP521, 66),
        other => return Err(unusable(other)),
    };
    if bytes.len() == 1 + 2 * coordinate_bytes {
        match bytes[0] {
            UNCOMPRESSED => return Ok(PublicKey { kind, bytes: bytes.into() }),
            // The hybrid form has both coordinates, so only its prefix needs replacing.
            6 | 7 => return Ok(PublicKey { kind, bytes: [&[UNCOMPRESSED], &bytes[1..]].concat().into() }),
            _ => {}
        }
    }
    let point = decompress(kind, bytes, coordinate_bytes);
    let point = point.ok_or_else(|| UnusableKey("a point that is not on its curve".to_owned()))?;
    Ok(PublicKey { kind, bytes: point.into() })
}

/// Converts a compressed SEC 1 point (prefix 2 or 3, then x) to the uncompressed form (prefix 4, then x and y).
fn decompress(curve: KeyKind, point: &[u8], coordinate_bytes: usize) -> Option<Vec<u8>> {
    let [2 | 3, x @ ..] = point else { return None };
    let parsed = ParsedPublicKey::new(ecdsa(curve, EcdsaHash::Sha256)?, point).ok()?;
    // The library writes a SubjectPublicKeyInfo, which ends with the uncompressed point.
    let encoded = parsed.as_der().ok()?;
    let encoded: &[u8] = encoded.as_ref();
    let whole = &encoded[encoded.len().checked_sub(1 + 2 * coordinate_bytes)?..];
    (whole[1..=coordinate_bytes] == *x).then(|| whole.to_vec())
}

fn rsa<'a>(spki: &SubjectPublicKeyInfo<'_>, bytes: &'a [u8]) -> Result<PublicKey<'a>, UnusableKey> {
    /// The libraries accept exponents of up to 33 bits.
    const EXPONENT_MAX: u64 = (1 << 33) - 1;

    let malformed = || UnusableKey("malformed RSA".to_owned());
    let Ok(Parsed::RSA(key)) = spki.parsed() else { return Err(malformed()) };
    if !is_positive(key.modulus) || !is_positive(key.exponent) {
        return Err(malformed());
    }
    let exponent = key
        .exponent
        .iter()
        .try_fold(0_u64, |value, byte| (value <= EXPONENT_MAX).then_some(value << 8 | u64::from(*byte)));
    if exponent.is_none_or(|value| !(3..=EXPONENT_MAX).contains(&value) || value % 2 == 0) {
        return Err(UnusableKey("RSA with an unusual exponent".to_owned()));
    }
    // Counted in whole bytes: the product of two primes of 1024 bits may have 2047.
    let bits = key.modulus.iter().skip_while(|byte| **byte == 0).count() * 8;
    let kind = match bits {
        1024..2048 => KeyKind::ShortRsa,
        2048..=8192 => KeyKind::Rsa,
        _ => return Err(UnusableKey(format!("RSA with {bits} bits"))),
    };
    Ok(PublicKey { kind, bytes: bytes.into() })
}

/// Whether the content of an integer is a positive number in its shortest form, as DER demands.
fn is_positive(content: &[u8]) -> bool {
    match content {
        [0, next, ..] => *next >= 0x80,
        [first, ..] => (1..0x80).contains(first),
        [] => false,
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{KeyPair, PublicKeyData as _};

    use super::*;

    #[test]
    fn compressed_points_are_expanded_or_rejected() {
        for (kind, algorithm, size) in [
            (KeyKind::EcdsaP256, &rcgen::PKCS_ECDSA_P256_SHA256, 32),
            (KeyKind::EcdsaP384, &rcgen::PKCS_ECDSA_P384_SHA384, 48),
            (KeyKind::EcdsaP521, &rcgen::PKCS_ECDSA_P521_SHA512, 66),
        ] {
            for _ in 0..8 {
                let whole = KeyPair::generate_for(algorithm).unwrap().der_bytes().to_vec();
                let with = |prefix| [&[prefix], &whole[1..=size]].concat();
                let prefix = 2 + whole[2 * size] % 2;
                assert_eq!(decompress(kind, &with(prefix), size).as_ref(), Some(&whole));
                assert_ne!(decompress(kind, &with(5 - prefix), size).unwrap(), whole, "the opposite point");
                assert_eq!(decompress(kind, &with(4), size), None);
                assert_eq!(decompress(kind, &with(prefix)[..size], size), None);
            }
            // About half of all x values have no point on the curve.
            let point = |last| [&[2][..], &vec![0; size - 1], &[last]].concat();
            let found = (0..40).filter(|last| decompress(kind, &point(*last), size).is_some()).count();
            assert!((8..32).contains(&found), "{found}");
            assert_eq!(
                decompress(kind, &[vec![2], vec![0xff; size]].concat(), size),
                None,
                "x exceeds the prime"
            );
        }
    }
}

//! Extracts a certificate's public key in the form that ring needs to verify signatures.
//!
//! A client could never authenticate with an unsupported key, so such a certificate is rejected when added (U-A2).

use std::borrow::Cow;

use thiserror::Error;
use x509_parser::asn1_rs::Tag;
use x509_parser::public_key::PublicKey as Parsed;
use x509_parser::x509::SubjectPublicKeyInfo;

use super::curve;

/// The kinds of public key whose signatures can be verified.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyKind {
    /// RSA with 2048..=8192 bits.
    Rsa,
    /// RSA with 1024..2048 bits: with TLS 1.2 only.
    ShortRsa,
    /// ECDSA on P-256.
    EcdsaP256,
    /// ECDSA on P-384.
    EcdsaP384,
    /// Ed25519.
    Ed25519,
}

/// A key whose signatures can be verified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PublicKey<'a> {
    pub kind: KeyKind,
    /// The key as *ring* expects it, with curve points uncompressed.
    pub bytes: Cow<'a, [u8]>,
}

/// A key that the TLS handshake does not support. Holds a description of the key.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error(
    "must have a supported key: RSA with 1024 to 8192 bits, ECDSA on P-256 or P-384, or Ed25519 (got {0})"
)]
pub struct UnusableKey(String);

/// The OIDs and names of common unsupported algorithms and curves, for error messages.
const UNUSABLE: [(&str, &str); 9] = [
    ("1.2.840.10040.4.1", "DSA"),
    ("1.2.840.113549.1.1.10", "RSA that is bound to PSS signatures"),
    ("1.3.101.113", "Ed448"),
    ("1.3.132.0.10", "ECDSA on secp256k1"),
    ("1.2.840.10045.3.1.1", "ECDSA on P-192"),
    ("1.3.132.0.33", "ECDSA on P-224"),
    ("1.3.132.0.35", "ECDSA on P-521"),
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
    const UNCOMPRESSED: u8 = 4;

    let unnamed = || UnusableKey("a curve that is described instead of named".to_owned());
    let parameters = spki.algorithm.parameters.as_ref().filter(|value| value.tag() == Tag::Oid);
    let parameters = parameters.ok_or_else(unnamed)?;
    let identifier = parameters.as_oid().map_err(|_| unnamed())?.to_id_string();
    let (kind, coordinate_bytes) = match identifier.as_str() {
        P256 => (KeyKind::EcdsaP256, 32),
        P384 => (KeyKind::EcdsaP384, 48),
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
    let curve = if kind == KeyKind::EcdsaP256 { curve::P256 } else { curve::P384 };
    let point =
        curve.decompress(bytes).ok_or_else(|| UnusableKey("a point that is not on its curve".to_owned()))?;
    Ok(PublicKey { kind, bytes: point.into() })
}

fn rsa<'a>(spki: &SubjectPublicKeyInfo<'_>, bytes: &'a [u8]) -> Result<PublicKey<'a>, UnusableKey> {
    /// *ring* accepts exponents of up to 33 bits.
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
    // Counted in whole bytes, as *ring* does: the product of two primes of 1024 bits may have 2047.
    let bits = key.modulus.iter().skip_while(|byte| **byte == 0).count() * 8;
    let kind = match bits {
        1024..2048 => KeyKind::ShortRsa,
        2048..=8192 => KeyKind::Rsa,
        _ => return Err(UnusableKey(format!("RSA with {bits} bits"))),
    };
    Ok(PublicKey { kind, bytes: bytes.into() })
}

/// Whether the content of a DER integer is a positive number in its shortest form, as *ring* demands.
fn is_positive(content: &[u8]) -> bool {
    match content {
        [0, next, ..] => *next >= 0x80,
        [first, ..] => (1..0x80).contains(first),
        [] => false,
    }
}

//! The RSA keys of service accounts. Yandex Cloud clients use them to sign a JWT, which they exchange for an API token.

use x509_parser::prelude::FromDer;
use x509_parser::public_key::PublicKey;
use x509_parser::x509::SubjectPublicKeyInfo;

use super::jwks::{JwtAlgorithm, VerifyingKey};
use super::jwt::SignedJwt;
use super::public_key::{self, KeyKind};
use crate::input::pem;

/// The text holds no key that can be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("must be PEM with a section PUBLIC KEY that holds an RSA key of 2048 to 8192 bits")]
pub struct ServiceKeyError;

/// Reads the public half of a key from PEM text: SubjectPublicKeyInfo in DER form.
///
/// # Errors
/// [`ServiceKeyError`].
pub fn parse_pem(text: &str) -> Result<Vec<u8>, ServiceKeyError> {
    let der = pem::public_key(text).ok_or(ServiceKeyError)?;
    verifying_key(&der).ok_or(ServiceKeyError)?;
    Ok(der)
}

/// Whether the holder of the key has signed the token with PS256.
pub fn has_signed(public_key: &[u8], token: &SignedJwt) -> bool {
    verifying_key(public_key).is_some_and(|key| token.is_signed_by(&key))
}

fn verifying_key(der: &[u8]) -> Option<VerifyingKey> {
    let (rest, info) = SubjectPublicKeyInfo::from_der(der).ok()?;
    public_key::read(&info).ok().filter(|key| rest.is_empty() && key.kind == KeyKind::Rsa)?;
    let Ok(PublicKey::RSA(key)) = info.parsed() else { return None };
    VerifyingKey::rsa(JwtAlgorithm::Ps256, key.modulus, key.exponent)
}

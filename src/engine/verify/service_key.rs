//! Keys of service accounts: RSA, with which official clients sign what they exchange for a token.

use ring::signature::{RSA_PSS_2048_8192_SHA256, UnparsedPublicKey};
use x509_parser::prelude::FromDer;
use x509_parser::x509::SubjectPublicKeyInfo;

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
    with_key(&der, |_| ()).ok_or(ServiceKeyError)?;
    Ok(der)
}

/// Whether the holder of the key has signed the message with PS256.
pub fn has_signed(public_key: &[u8], message: &[u8], signature: &[u8]) -> bool {
    let verify =
        |key: &[u8]| UnparsedPublicKey::new(&RSA_PSS_2048_8192_SHA256, key).verify(message, signature);
    with_key(public_key, verify).is_some_and(|verified| verified.is_ok())
}

fn with_key<T>(der: &[u8], then: impl FnOnce(&[u8]) -> T) -> Option<T> {
    let (rest, info) = SubjectPublicKeyInfo::from_der(der).ok()?;
    let key = public_key::read(&info).ok().filter(|key| rest.is_empty() && key.kind == KeyKind::Rsa)?;
    Some(then(&key.bytes))
}

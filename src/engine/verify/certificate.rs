//! Parses client certificates, computes their fingerprints, and checks that their keys are supported.

use std::borrow::Cow;

use sha1::Sha1;
use sha2::{Digest, Sha256};
use thiserror::Error;
use x509_parser::nom::Parser as _;
use x509_parser::prelude::{X509Certificate, X509CertificateParser};

use super::chain::{ChainError, leaf_position};
use super::public_key::{self, KeyKind, UnusableKey};
use crate::domain::credential::Fingerprint;
use crate::input::pem::{self, PemError};

/// Longest PEM text read, in bytes; a chain of several certificates fits.
pub const PEM_BYTES_MAX: usize = 64 * 1024;

/// Largest certificate read, in bytes of DER. The TLS handshake has the same limit, so a certificate that can be added
/// can also be presented.
pub const DER_BYTES_MAX: usize = 8 * 1024;

/// Why a text holds no usable certificate.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum CertificateError {
    /// The text is longer than [`PEM_BYTES_MAX`].
    #[error("certificate text must have at most {PEM_BYTES_MAX} bytes (got {0})")]
    TextTooLong(usize),
    /// The text contains no readable certificate (U-A4).
    #[error("certificate text {0}")]
    Pem(#[from] PemError),
    /// The text starts with a CA, and does not lead to one leaf certificate.
    #[error("certificate text {0}")]
    Chain(#[from] ChainError),
    /// The certificate is larger than [`DER_BYTES_MAX`].
    #[error("certificate must have at most {DER_BYTES_MAX} bytes of DER (got {0})")]
    TooLarge(usize),
    /// The section is not an X.509 certificate.
    #[error("certificate must be valid X.509")]
    NotX509,
    /// The key is not supported, so no client could authenticate with the certificate.
    #[error("certificate {0}")]
    Key(#[from] UnusableKey),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ParsedCertificate {
    pub der: Vec<u8>,
    /// SHA-1 of the DER form: the public fingerprint (U-A5).
    pub sha1: [u8; 20],
    /// SHA-256 of the DER form: the lookup key (U-A5).
    pub sha256: [u8; 32],
    /// Start of validity, seconds since 1970; it does not matter unless validity is enforced (U-A2).
    pub not_before_s: i64,
    /// End of validity, in seconds since 1970.
    pub not_after_s: i64,
    /// The key type, or why the key cannot be used in a TLS handshake.
    pub key: Result<KeyKind, UnusableKey>,
}

/// Parses the client's certificate in a PEM text: the first certificate, or the leaf of a chain that starts with a CA.
/// It must have a supported key. Also returns the text with everything but certificates removed, and with the client's
/// certificate first, where readers of stored texts expect it (U-A4).
pub fn parse_pem(text: &str) -> Result<(ParsedCertificate, Cow<'_, str>), CertificateError> {
    parse_pinned(text, None)
}

/// As [`parse_pem`], but a first certificate with this fingerprint is the client's even if it has issued another one.
/// The returned text then has only that certificate, so that it has the same meaning without the fingerprint.
pub fn parse_pinned<'a>(
    text: &'a str,
    fingerprint: Option<&Fingerprint>,
) -> Result<(ParsedCertificate, Cow<'a, str>), CertificateError> {
    if text.len() > PEM_BYTES_MAX {
        return Err(CertificateError::TextTooLong(text.len()));
    }
    let pem::Certificates { mut ders, text, .. } = pem::certificates(text)?;
    let is_pinned = fingerprint.is_some_and(|wanted| {
        let sha1: [u8; 20] = Sha1::digest(&ders[0]).into();
        *wanted == Fingerprint::from_sha1(&sha1)
    });
    let text = match leaf_position(&ders) {
        Ok(0) => text,
        _ if is_pinned => Cow::Owned(pem::encode(pem::CERTIFICATE, &ders[0])),
        leaf => {
            ders[..=leaf?].rotate_right(1);
            Cow::Owned(ders.iter().map(|der| pem::encode(pem::CERTIFICATE, der)).collect::<String>())
        }
    };
    let certificate = parse_der(&ders[0])?;
    certificate.key.clone()?;
    Ok((certificate, text))
}

/// Reads a certificate in DER form.
pub fn parse_der(der: &[u8]) -> Result<ParsedCertificate, CertificateError> {
    if der.len() > DER_BYTES_MAX {
        return Err(CertificateError::TooLarge(der.len()));
    }
    let (rest, parsed) = outline(der).ok_or(CertificateError::NotX509)?;
    if !rest.is_empty() {
        // Otherwise one certificate could be added many times with different digests.
        return Err(CertificateError::NotX509);
    }
    Ok(ParsedCertificate {
        der: der.to_vec(),
        sha1: Sha1::digest(der).into(),
        sha256: sha256(der),
        not_before_s: parsed.validity().not_before.timestamp(),
        not_after_s: parsed.validity().not_after.timestamp(),
        key: public_key::read(parsed.public_key()).map(|key| key.kind),
    })
}

/// Returns the trailing bytes and the parsed certificate. Skips extensions, which authentication does not use.
pub(crate) fn outline(der: &[u8]) -> Option<(&[u8], X509Certificate<'_>)> {
    X509CertificateParser::new().with_deep_parse_extensions(false).parse(der).ok()
}

/// Whether this is a CA certificate.
pub fn is_authority(der: &[u8]) -> bool {
    X509CertificateParser::new().parse(der).is_ok_and(|(_, certificate)| certificate.is_ca())
}

/// SHA-256 of a certificate's DER form, the key to look its owner up.
pub fn sha256(der: &[u8]) -> [u8; 32] {
    Sha256::digest(der).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn certificate() -> (String, Vec<u8>) {
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let made =
            rcgen::CertificateParams::new(["localhost".to_owned()]).unwrap().self_signed(&key).unwrap();
        (made.pem(), made.der().to_vec())
    }

    #[test]
    fn the_first_certificate_of_a_text_counts() {
        let ((first, der), (second, _)) = (certificate(), certificate());
        let text = format!("subject=CN = localhost\n{first}{second}");
        let parsed = parse_pem(&text).unwrap().0;
        assert_eq!(parsed.der, der);
        assert_eq!(parsed.sha256, sha256(&der));
        assert_eq!(parsed.key, Ok(KeyKind::EcdsaP256));
    }

    #[test]
    fn a_key_before_the_certificate_is_skipped() {
        let (pem, der) = certificate();
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap().serialize_pem();
        assert_eq!(parse_pem(&format!("{key}{pem}")).unwrap().0.der, der);
    }

    #[test]
    fn texts_without_a_certificate_are_refused() {
        for text in ["", "********"] {
            assert_eq!(parse_pem(text), Err(PemError::NoCertificate(None).into()));
        }
        let not_x509 = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
        let cut = certificate().0.replace("-----END CERTIFICATE-----", "");
        for text in [not_x509, &cut] {
            assert_eq!(parse_pem(text), Err(PemError::Damaged.into()));
        }
        assert_eq!(parse_pem(&" ".repeat(70_000)), Err(CertificateError::TextTooLong(70_000)));
        let mut padded = certificate().1;
        padded.push(0);
        assert_eq!(parse_der(&padded), Err(CertificateError::NotX509), "one certificate, one digest");
    }
}

//! Extracts the fields of a certificate, and verifies a CA's signature on it.

use sha2::{Digest as _, Sha256};
use x509_parser::nom::Parser as _;
use x509_parser::prelude::{X509CertificateParser, X509Version};

use super::certificate::outline;
use super::public_key::{self, KeyKind};
use super::signature::{SignatureFault, verify_signature};
use super::x509_names;
use crate::domain::device_naming::{FieldValues, NameField};
use crate::domain::hex;
use crate::input::pem;

/// The fields of a certificate. They are unverified, and the strings may contain any character.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateFacts {
    /// The subject's distinguished name, such as `O=Example, CN=pump-1`.
    pub subject: String,
    /// The issuer's distinguished name.
    pub issuer: String,
    /// The subject's common name, if there is exactly one.
    pub common_name: Option<String>,
    /// The values of all fields that can name a device.
    pub fields: FieldValues,
    /// A digest of the decoded and normalized subject.
    pub normalized_subject: [u8; 32],
    /// The same digest of the issuer.
    pub normalized_issuer: [u8; 32],
    /// The SHA-256 of the DER-encoded issuer name, used to look up the CA.
    pub issuer_digest: [u8; 32],
    /// The SHA-256 of the DER-encoded public key.
    pub public_key_digest: [u8; 32],
    /// The content of the DER integer that is the certificate's serial number.
    pub serial_number: Vec<u8>,
    /// Start of validity, in seconds since 1970.
    pub not_before_s: i64,
    /// End of validity.
    pub not_after_s: i64,
}

impl CertificateFacts {
    /// Parses a DER certificate.
    pub fn of_der(der: &[u8]) -> Option<Self> {
        let (_, certificate) = outline(der)?;
        let fields = x509_names::field_values(&certificate);
        let common_name = match fields.of(NameField::CommonName).collect::<Vec<_>>()[..] {
            [name] => Some(name.to_owned()),
            _ => None,
        };
        Some(Self {
            subject: x509_names::display(certificate.subject()),
            issuer: x509_names::display(certificate.issuer()),
            common_name,
            fields,
            normalized_subject: x509_names::normalized_digest(certificate.subject()),
            normalized_issuer: x509_names::normalized_digest(certificate.issuer()),
            issuer_digest: Sha256::digest(certificate.issuer().as_raw()).into(),
            public_key_digest: Sha256::digest(certificate.public_key().raw).into(),
            serial_number: certificate.raw_serial().to_vec(),
            not_before_s: certificate.validity().not_before.timestamp(),
            not_after_s: certificate.validity().not_after.timestamp(),
        })
    }

    /// The serial number in hexadecimal, as OpenSSL prints a positive one.
    pub fn serial_number_text(&self) -> String {
        let zeros = self.serial_number.iter().take_while(|byte| **byte == 0).count();
        let start = zeros.min(self.serial_number.len().saturating_sub(1));
        hex::encode(&self.serial_number[start..]).to_ascii_uppercase()
    }

    /// Whether the validity period includes this time.
    pub fn is_valid_at(&self, now_s: i64) -> bool {
        (self.not_before_s..=self.not_after_s).contains(&now_s)
    }

    /// Parses the first certificate in a PEM text.
    pub fn of_pem(text: &str) -> Option<Self> {
        Self::of_der(pem::certificates(text).ok()?.ders.first()?)
    }
}

/// Why a certificate cannot be used as a CA.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NoAuthority {
    /// The text must contain exactly one certificate: the first of a chain is often not the issuing CA.
    #[error("must hold one certificate: the CA that directly issues the device certificates (got {0})")]
    Chain(usize),
    /// The certificate belongs to a device or server.
    #[error("must be a CA certificate: its basic constraints lack CA:TRUE")]
    NoCa,
    /// The key's type or size is not supported.
    #[error("must have an RSA key of 2048 to 8192 bits, ECDSA on P-256, P-384 or P-521, or Ed25519")]
    WeakKey,
}

/// Validates a CA certificate, and returns the digests of its subject and its key. `text` must already have passed the
/// checks for client certificates.
///
/// # Errors
/// [`NoAuthority`].
pub fn digests(text: &str) -> Result<([u8; 32], [u8; 32]), NoAuthority> {
    let ders = pem::certificates(text).map(|found| found.ders).unwrap_or_default();
    let [der] = ders.as_slice() else { return Err(NoAuthority::Chain(ders.len())) };
    let (_, certificate) = X509CertificateParser::new().parse(der).map_err(|_| NoAuthority::NoCa)?;
    // X.509 v1 has no extensions, so a v1 root is recognized by being self-issued.
    let is_old_root =
        certificate.version() == X509Version::V1 && certificate.subject() == certificate.issuer();
    if !certificate.is_ca() && !is_old_root {
        return Err(NoAuthority::NoCa);
    }
    let key = public_key::read(certificate.public_key()).ok().filter(|key| key.kind != KeyKind::ShortRsa);
    let key = key.ok_or(NoAuthority::WeakKey)?;
    Ok((Sha256::digest(certificate.subject().as_raw()).into(), Sha256::digest(&key.bytes).into()))
}

/// Checks that the key of the CA in a PEM text has signed a certificate.
///
/// # Errors
/// [`SignatureFault`].
pub fn check_signature(authority: &str, der: &[u8]) -> Result<(), SignatureFault> {
    let ders = pem::certificates(authority).map(|found| found.ders).unwrap_or_default();
    let (_, authority) = ders.first().and_then(|der| outline(der)).ok_or(SignatureFault::Invalid)?;
    let (_, certificate) = outline(der).ok_or(SignatureFault::Invalid)?;
    verify_signature(&authority, &certificate)
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};

    use super::*;

    fn named(name: &str, is_ca: IsCa) -> CertificateParams {
        let mut parameters = CertificateParams::default();
        parameters.distinguished_name.push(DnType::CommonName, name);
        parameters.is_ca = is_ca;
        parameters
    }

    fn factory() -> CertifiedIssuer<'static, KeyPair> {
        let parameters = named("factory", IsCa::Ca(BasicConstraints::Unconstrained));
        CertifiedIssuer::self_signed(
            parameters,
            KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
        )
        .unwrap()
    }

    #[test]
    fn the_name_of_an_issuer_finds_it_and_only_its_key_proves_it() {
        let (real, forged) = (factory(), factory());
        let device = named("pump-1", IsCa::NoCa)
            .signed_by(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(), &real)
            .unwrap();
        let facts = CertificateFacts::of_der(device.der()).unwrap();
        assert_eq!((facts.common_name.as_deref(), &*facts.issuer), (Some("pump-1"), "CN=factory"));
        assert_eq!(digests(&forged.pem()).unwrap().0, facts.issuer_digest);
        assert_eq!(check_signature(&real.pem(), device.der()), Ok(()));
        assert_eq!(check_signature(&forged.pem(), device.der()), Err(SignatureFault::Invalid));
        assert_eq!(digests(&device.pem()), Err(NoAuthority::NoCa));
        assert_eq!(digests(&(real.pem() + &forged.pem())), Err(NoAuthority::Chain(2)));
    }
}

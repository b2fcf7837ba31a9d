//! The CAs (authorities) that a registry trusts for just-in-time provisioning, which registers a device at its first
//! CONNECT.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use sha2::{Digest as _, Sha256};
use smol_str::SmolStr;

use super::credential::{Certificate, CertificateDigest};
use super::der::element;
use super::device_naming::{FieldValues, NamingRule};
use super::id::DeviceId;
use super::labels::Labels;
use super::revocation::SerialNumber;
use super::timestamp::Timestamp;

/// Maximum number of CAs per registry.
pub const AUTHORITIES_MAX: usize = 10;
/// Default limit on the devices that one CA provisions per minute.
pub const PER_MINUTE_DEFAULT: u32 = 6000;

const MINUTE_NS: u64 = 60_000_000_000;
/// How long before its expiry a strict CA causes a warning.
pub(crate) const EXPIRY_WARNING_S: i64 = 30 * 86_400;

/// A trusted CA and its provisioning settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Authority {
    /// Unique in its registry.
    pub name: SmolStr,
    /// The certificate of the CA.
    pub certificate: Certificate,
    /// SHA-256 of the CA's subject, which is the issuer name in the certificates that the CA signs.
    pub subject_digest: [u8; 32],
    /// SHA-256 of the CA's public key. A key belongs to one registry, even if the CA certificate is reissued.
    pub key_digest: [u8; 32],
    /// Whether unknown devices are created. Otherwise certificates are only added to existing (listed) devices.
    pub admits_any: bool,
    /// See [`Self::renews_registered`]. In a put, `None` keeps the stored setting and `Some(false)` turns it off. The
    /// catalog stores only `None` and `Some(true)`.
    pub renew_registered: Option<bool>,
    /// See [`Self::is_strict`]. In a put, `None` keeps the stored setting. A stored `None` comes from an older release,
    /// and lasts until the leader has checked the CA's certificates.
    pub strict: Option<bool>,
    /// Where the device name is in a client certificate.
    pub naming: NamingRule,
    /// The labels of newly created devices.
    pub labels: Labels,
    /// Maximum number of devices provisioned per minute; at least 1.
    pub per_minute: u32,
    /// Rate limiter state: the time at which the full allowance of `per_minute` devices is available again.
    pub rested_at: Timestamp,
}

impl Authority {
    /// The API value of the `admit` setting.
    pub const fn admit(&self) -> &'static str {
        if self.admits_any { "any" } else { "listed" }
    }

    /// Whether the CA also renews its certificates that were registered manually or imported.
    pub fn renews_registered(&self) -> bool {
        self.renew_registered == Some(true)
    }

    /// Whether the CA provisions only certificates for TLS clients, and only while its own certificate is valid. From
    /// format 10 on.
    pub fn is_strict(&self) -> bool {
        self.strict == Some(true)
    }

    /// When a strict CA stops provisioning, in seconds since 1970, if that is near or past.
    pub fn near_expiry_s(&self, now_s: i64) -> Option<i64> {
        let expiry_s = self.certificate.expiry().filter(|_| self.is_strict())?.not_after_s;
        (expiry_s.saturating_sub(EXPIRY_WARNING_S) <= now_s).then_some(expiry_s)
    }

    /// A human-readable summary of the CA's settings. Equal summaries mean equal settings.
    pub fn summary(&self) -> String {
        let labels: String = self.labels.iter().map(|(key, value)| format!(" {key}={value}")).collect();
        let naming = match &self.naming {
            rule if *rule == NamingRule::default() => String::new(),
            NamingRule { field, pattern } if pattern.is_empty() => format!(", name from {}", field.as_str()),
            NamingRule { field, pattern } => format!(", name from {} matching {pattern}", field.as_str()),
        };
        let renewal = if self.renews_registered() { ", renews registered certificates" } else { "" };
        let strict = if self.is_strict() { ", strict" } else { "" };
        format!(
            "{} admit {} at {} a minute{labels}{naming}{renewal}{strict}",
            self.certificate.fingerprint,
            self.admit(),
            self.per_minute
        )
    }

    /// The value of [`Self::rested_at`] after provisioning another device; `None` if the rate limit is reached.
    pub fn charge_rate_limit(&self, now: Timestamp) -> Option<Timestamp> {
        charge_provisioning_rate(self.rested_at, self.per_minute, now)
    }
}

/// Charges one device to a provisioning rate limit. Returns when the full allowance is available again, or `None` if
/// the limit is reached.
pub fn charge_provisioning_rate(rested_at: Timestamp, per_minute: u32, now: Timestamp) -> Option<Timestamp> {
    let share_ns = MINUTE_NS / u64::from(per_minute.max(1));
    let rested_ns = rested_at.max(now).nanoseconds.saturating_add(share_ns);
    (rested_ns - now.nanoseconds <= MINUTE_NS).then_some(Timestamp::from_nanoseconds(rested_ns))
}

/// A client to provision. The proposing node has verified its certificate's signature, validity period and device name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Applicant {
    /// The [`Authority::key_digest`] of the signing CA.
    pub key_digest: [u8; 32],
    /// The client certificate, with the current time as `created_at`.
    pub certificate: Certificate,
    /// The start of the certificate's validity, in seconds since 1970.
    pub not_before_s: i64,
    /// The device name in the certificate.
    pub name: SmolStr,
    /// Other certificate fields that identify the machine. Always empty before format 4.
    pub identifiers: FieldValues,
    /// Whether a matching serial number outweighs the other identifiers. Always false before format 5.
    pub prefers_serial_numbers: bool,
    /// The device's current certificate, if that has the same public key. Always `None` before format 6.
    pub same_key_as: Option<CertificateDigest>,
    /// The certificate to renew, if it was not provisioned. Always `None` before format 7.
    pub registered: Option<RegisteredCertificate>,
    /// The certificate's serial number. Always `None` before format 10.
    pub serial_number: Option<SerialNumber>,
    /// The device ID to use if a new device is created.
    pub fresh_id: DeviceId,
}

impl Applicant {
    /// Whether the applicant is a different machine than the holder of a certificate with these identifiers.
    ///
    /// The replicated state machine calls this, so the result must never change.
    pub fn is_other_machine(&self, certificate: CertificateDigest, known: &FieldValues) -> bool {
        if self.same_key_as == Some(certificate) {
            // A factory may give many machines one key, so serial numbers still count.
            known.differ_in_serial_number(&self.identifiers) == Some(true)
        } else if self.prefers_serial_numbers {
            known.conflict_with(&self.identifiers)
        } else {
            known.differ_in_any_field(&self.identifiers)
        }
    }
}

/// A certificate that was registered manually or imported. The proposing node has verified that the [`Applicant`]'s CA
/// signed this certificate too, and that both yield the same device name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RegisteredCertificate {
    pub digest: CertificateDigest,
    /// The start of the certificate's validity, in seconds since 1970.
    pub not_before_s: i64,
    /// The certificate fields that identify the machine.
    pub identifiers: FieldValues,
}

/// Why a client is not provisioned.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ProvisioningError {
    /// The CA was removed meanwhile.
    #[error("no trusted CA has signed the certificate")]
    NoAuthority,
    /// The device does not exist, and the CA admits only listed devices.
    #[error("no device has the name in the certificate")]
    NotListed,
    /// The device has or had another credential, and this certificate is not a renewal of it.
    #[error("the device with the name in the certificate has or had another credential")]
    NameTaken,
    /// Another machine has the same name.
    #[error("a different machine already has the name in the certificate")]
    OtherMachine,
    /// A device of this name was deleted.
    #[error("a device with the name in the certificate was deleted")]
    Blocked,
    /// The certificate was removed or replaced.
    #[error("the certificate was removed")]
    Removed,
    /// A CRL lists the certificate.
    #[error("the CA has revoked the certificate")]
    Revoked,
    /// A CRL of the CA is past its `nextUpdate`.
    #[error("the CRL of the CA is outdated")]
    CrlOutdated,
    /// The rate limit [`Authority::per_minute`] is reached.
    #[error("the provisioning rate limit of the CA is reached")]
    TooFast,
}

/// The digest that identifies a removed certificate. It covers only the signed part, because anyone can derive a second
/// valid ECDSA signature from an existing one. Falls back to the digest of the whole certificate if the PEM text is
/// unavailable.
///
/// The replicated state machine calls this, so the result must never change.
pub fn identity(certificate: &Certificate) -> CertificateDigest {
    let signed = || {
        let text = certificate.certificate_data.text();
        let (_, rest) = text.split_once("CERTIFICATE-----")?;
        let digits: String = rest.split('-').next()?.split_whitespace().collect();
        let der = STANDARD.decode(digits).ok()?;
        let content = der.get(element(&der)?.0..)?;
        let (header, length) = element(content)?;
        Some(Sha256::digest(content.get(..header.checked_add(length)?)?).into())
    };
    signed().unwrap_or(certificate.digest)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::domain::credential::Fingerprint;

    fn certificate(digest: u8, der: &[u8]) -> Certificate {
        let text =
            format!("-----BEGIN CERTIFICATE-----\r\n{}\n-----END CERTIFICATE-----", STANDARD.encode(der));
        Certificate::new([digest; 32], Fingerprint::from_sha1(&[digest; 20]), &text, Timestamp::default())
    }

    #[test]
    fn another_signature_does_not_make_another_certificate() {
        let one = certificate(1, &[0x30, 7, 0x30, 2, 5, 0, 3, 1, 0]);
        let signed_otherwise = certificate(2, &[0x30, 0x81, 8, 0x30, 2, 5, 0, 3, 2, 0, 9]);
        assert_eq!(identity(&one), identity(&signed_otherwise));
        assert_ne!(identity(&one), identity(&certificate(1, &[0x30, 7, 0x30, 2, 4, 0, 3, 1, 0])));
        assert_eq!(identity(&certificate(3, &[0x30, 2, 0x30, 0xff])), [3; 32]);
    }
}

//! Parses certificate revocation lists (RFC 5280, section 5), and verifies their signatures.

use std::sync::Arc;

use sha2::{Digest as _, Sha256};
use x509_parser::asn1_rs::FromDer as _;
use x509_parser::oid_registry::{
    OID_X509_EXT_AUTHORITY_KEY_IDENTIFIER, OID_X509_EXT_CRL_NUMBER, OID_X509_EXT_DELTA_CRL_INDICATOR,
    OID_X509_EXT_HOLD_INSTRUCTION_CODE, OID_X509_EXT_INVALIDITY_DATE, OID_X509_EXT_ISSUER,
    OID_X509_EXT_ISSUER_ALT_NAME, OID_X509_EXT_ISSUER_DISTRIBUTION_POINT, OID_X509_EXT_REASON_CODE,
};
use x509_parser::prelude::{
    CertificateRevocationList, ParsedExtension, ReasonCode, RevokedCertificate, X509Certificate,
    X509Extension,
};

use super::authority::check_signature;
use super::certificate::outline;
use super::signature::SignatureFault;
use super::x509_names;
use crate::domain::revocation::{DistributionPoint, IssuedSerial, IssuerHint, RevocationList, SerialNumber};
use crate::input::crl::{self, CrlFileError};
use crate::input::pem;

/// Why CRLs cannot be stored for a CA.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CrlError {
    #[error(transparent)]
    File(#[from] CrlFileError),
    #[error("must be a valid X.509 CRL")]
    Malformed,
    #[error("must be a CRL (got a certificate)")]
    Certificate,
    #[error("cannot be checked, because the CA certificate is unreadable")]
    UnreadableAuthority,
    #[error("must be issued by the CA {authority:?} (got a list of {issuer:?})")]
    OtherIssuer { authority: String, issuer: String },
    #[error(
        "must be signed with the key of the CA {authority:?} (got a list of {issuer:?} with another signature)"
    )]
    OtherSignature { authority: String, issuer: String },
    #[error(
        "must be signed by the CA {authority:?} with RSA, ECDSA with SHA-256 or SHA-384, or Ed25519 (got a list of \
         {issuer:?} with the unsupported algorithm {algorithm})"
    )]
    UnsupportedSignature { authority: String, issuer: String, algorithm: String },
    #[error("must be a complete CRL (got a delta CRL)")]
    Delta,
    #[error(
        "must list only the CA's own certificates (got an indirect CRL, or one for attribute certificates)"
    )]
    Indirect,
    #[error("must have no unknown critical extension (got {0})")]
    CriticalExtension(String),
}

/// Reads the CRLs of a PEM or DER file, all of which the CA in the PEM text `authority` must have signed. Also returns
/// the hint of the CA's name.
///
/// # Errors
/// [`CrlError`] for the first list that is not accepted.
pub fn read(authority: &str, content: &[u8]) -> Result<(IssuerHint, Vec<RevocationList>), CrlError> {
    let ders = pem::certificates(authority).map(|found| found.ders).unwrap_or_default();
    let (_, authority) = ders.first().and_then(|der| outline(der)).ok_or(CrlError::UnreadableAuthority)?;
    let read_one = |der: &Vec<u8>| {
        let list = parse(der)?;
        check_issuer(&list, &authority)?;
        contents(&list)
    };
    let lists = crl::lists(content)?.iter().map(read_one).collect::<Result<_, _>>()?;
    Ok((x509_names::hint(authority.subject()), lists))
}

/// Reads a DER list without checking its signature, so that a fuzzer reaches the contents.
///
/// # Errors
/// [`CrlError`].
pub fn read_unverified(der: &[u8]) -> Result<RevocationList, CrlError> {
    contents(&parse(der)?)
}

fn parse(der: &[u8]) -> Result<CertificateRevocationList<'_>, CrlError> {
    match CertificateRevocationList::from_der(der) {
        Ok(([], list)) => Ok(list),
        _ if outline(der).is_some() => Err(CrlError::Certificate),
        _ => Err(CrlError::Malformed),
    }
}

fn check_issuer(list: &CertificateRevocationList<'_>, ca: &X509Certificate<'_>) -> Result<(), CrlError> {
    let (authority, issuer) = (x509_names::display(ca.subject()), x509_names::display(list.issuer()));
    if x509_names::normalized_digest(list.issuer()) != x509_names::normalized_digest(ca.subject()) {
        return Err(CrlError::OtherIssuer { authority, issuer });
    }
    list.verify_signature(ca.public_key()).map_err(|error| {
        match SignatureFault::of(&error, ca, &list.signature_algorithm) {
            SignatureFault::Invalid => CrlError::OtherSignature { authority, issuer },
            SignatureFault::Unsupported => {
                let algorithm = list.signature_algorithm.algorithm.to_id_string();
                CrlError::UnsupportedSignature { authority, issuer, algorithm }
            }
        }
    })
}

fn contents(list: &CertificateRevocationList<'_>) -> Result<RevocationList, CrlError> {
    let mut found = RevocationList {
        distribution_point: distribution_point(list.extensions())?,
        this_update_s: list.last_update().timestamp(),
        next_update_s: list.next_update().map(|time| time.timestamp()),
        revoked: Vec::new(),
        held: Vec::new(),
    };
    for entry in list.iter_revoked_certificates() {
        let serial_number = SerialNumber::new(entry.raw_serial());
        match reason(entry)? {
            ReasonCode::RemoveFromCRL => {}
            ReasonCode::CertificateHold => found.held.push(serial_number),
            _ => found.revoked.push(serial_number),
        }
    }
    Ok(found)
}

/// Checks the extensions of a list, and returns its scope.
fn distribution_point(extensions: &[X509Extension<'_>]) -> Result<DistributionPoint, CrlError> {
    let harmless =
        [OID_X509_EXT_AUTHORITY_KEY_IDENTIFIER, OID_X509_EXT_CRL_NUMBER, OID_X509_EXT_ISSUER_ALT_NAME];
    let mut point = DistributionPoint::default();
    for extension in extensions {
        if extension.oid == OID_X509_EXT_DELTA_CRL_INDICATOR {
            return Err(CrlError::Delta);
        } else if extension.oid == OID_X509_EXT_ISSUER_DISTRIBUTION_POINT {
            let ParsedExtension::IssuingDistributionPoint(scope) = extension.parsed_extension() else {
                return Err(CrlError::Malformed);
            };
            if scope.indirect_crl || scope.only_contains_attribute_certs {
                return Err(CrlError::Indirect);
            }
            point.copy_from_slice(&Sha256::digest(extension.value)[..size_of::<DistributionPoint>()]);
        } else if extension.critical && !harmless.contains(&extension.oid) {
            return Err(CrlError::CriticalExtension(extension.oid.to_id_string()));
        }
    }
    Ok(point)
}

/// Checks the extensions of an entry, and returns why its certificate is listed.
fn reason(entry: &RevokedCertificate<'_>) -> Result<ReasonCode, CrlError> {
    let harmless = [OID_X509_EXT_HOLD_INSTRUCTION_CODE, OID_X509_EXT_INVALIDITY_DATE];
    let mut reason = ReasonCode::Unspecified;
    for extension in entry.extensions() {
        if extension.oid == OID_X509_EXT_ISSUER {
            return Err(CrlError::Indirect);
        } else if extension.oid == OID_X509_EXT_REASON_CODE {
            // A revocation is permanent, so an unreadable reason must not count as one.
            let ParsedExtension::ReasonCode(code) = extension.parsed_extension() else {
                return Err(CrlError::Malformed);
            };
            reason = *code;
        } else if extension.critical && !harmless.contains(&extension.oid) {
            return Err(CrlError::CriticalExtension(extension.oid.to_id_string()));
        }
    }
    Ok(reason)
}

/// A client certificate, with the fields that are checked at every CONNECT.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PresentedCertificate {
    pub der: Arc<[u8]>,
    /// The key under which a CRL would list the certificate.
    pub claimed: IssuedSerial,
    /// End of validity, in seconds since 1970.
    pub not_after_s: i64,
}

impl PresentedCertificate {
    /// Parses a DER certificate.
    pub fn of_der(der: &[u8]) -> Option<Self> {
        let (_, certificate) = outline(der)?;
        let issuer = x509_names::hint(certificate.issuer());
        Some(Self {
            der: der.into(),
            claimed: IssuedSerial { issuer, serial_number: SerialNumber::new(certificate.raw_serial()) },
            not_after_s: certificate.validity().not_after.timestamp(),
        })
    }

    /// Parses the first certificate in a PEM text.
    pub fn of_pem(text: &str) -> Option<Self> {
        Self::of_der(pem::certificates(text).ok()?.ders.first()?)
    }

    /// Whether the CA in a PEM text has issued the certificate. Verifies a signature, which is expensive.
    ///
    /// A manually registered certificate can have a signature algorithm that cannot be verified. The key identifiers
    /// then decide, so that the certificate does not escape its revocation. Without them, the result is `None`.
    pub fn is_issued_by(&self, authority: &str) -> Option<bool> {
        match check_signature(authority, &self.der) {
            Ok(()) => Some(true),
            Err(SignatureFault::Invalid) => Some(false),
            Err(SignatureFault::Unsupported) => names_key_of(&self.der, authority),
        }
    }
}

/// Whether a certificate's authority key identifier is the CA's subject key identifier; `None` if either is missing.
fn names_key_of(der: &[u8], authority: &str) -> Option<bool> {
    let ders = pem::certificates(authority).ok()?.ders;
    let (_, authority) = X509Certificate::from_der(ders.first()?).ok()?;
    let (_, certificate) = X509Certificate::from_der(der).ok()?;
    let own = authority.extensions().iter().find_map(|it| match it.parsed_extension() {
        ParsedExtension::SubjectKeyIdentifier(identifier) => Some(identifier.0),
        _ => None,
    })?;
    let named = certificate.extensions().iter().find_map(|it| match it.parsed_extension() {
        ParsedExtension::AuthorityKeyIdentifier(named) => Some(named.key_identifier.as_ref()?.0),
        _ => None,
    })?;
    Some(own == named)
}

#[cfg(test)]
#[path = "crl_tests.rs"]
mod tests;

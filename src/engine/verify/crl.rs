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
    ASN1Time, CertificateRevocationList, ParsedExtension, ReasonCode, RevokedCertificate, X509Certificate,
    X509Extension,
};

use super::authority::check_signature;
use super::certificate::outline;
use super::signature::{SignatureFault, verify_list_signature};
use super::x509_names;
use crate::domain::revocation::{
    CrlKind, DistributionPoint, IssuedSerial, IssuerHint, RevocationList, SerialNumber,
};
use crate::input::crl::{self, CrlFileError};
use crate::input::pem;

/// The extension Freshest CRL, which points to a delta list.
const FRESHEST_CRL: &str = "2.5.29.46";
/// The extension Next CRL Publish of Active Directory Certificate Services.
const NEXT_CRL_PUBLISH: &str = "1.3.6.1.4.1.311.21.4";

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
    #[error(
        "must list only the CA's own certificates (got an indirect CRL, or one for attribute certificates)"
    )]
    Indirect,
    #[error("must have no unknown critical extension (got {0})")]
    CriticalExtension(String),
}

/// Reads the CRLs of a PEM or DER file, all of which the CA in the PEM text `authority` must have signed.
///
/// # Errors
/// [`CrlError`] for the first list that is not accepted.
pub fn read(authority: &str, content: &[u8]) -> Result<Vec<RevocationList>, CrlError> {
    let ders = pem::certificates(authority).map(|found| found.ders).unwrap_or_default();
    let (_, authority) = ders.first().and_then(|der| outline(der)).ok_or(CrlError::UnreadableAuthority)?;
    let read_one = |der: &Vec<u8>| {
        let list = parse(der)?;
        check_issuer(&list, &authority)?;
        contents(&list)
    };
    crl::lists(content)?.iter().map(read_one).collect()
}

/// The hint of the name of the CA in a PEM text. CAs with the same hint are namesakes.
pub fn subject_hint(authority: &str) -> Option<IssuerHint> {
    let ders = pem::certificates(authority).ok()?.ders;
    Some(x509_names::hint(outline(ders.first()?)?.1.subject()))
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
    verify_list_signature(ca, list).map_err(|fault| match fault {
        SignatureFault::Invalid => CrlError::OtherSignature { authority, issuer },
        SignatureFault::Unsupported => {
            let algorithm = list.signature_algorithm.algorithm.to_id_string();
            CrlError::UnsupportedSignature { authority, issuer, algorithm }
        }
    })
}

fn contents(list: &CertificateRevocationList<'_>) -> Result<RevocationList, CrlError> {
    let (kind, distribution_point) = kind_and_scope(list.extensions())?;
    let mut found = RevocationList {
        kind,
        distribution_point,
        this_update_s: list.last_update().timestamp(),
        next_update_s: list.next_update().map(|time| time.timestamp()),
        revoked: Vec::new(),
        held: Vec::new(),
    };
    for entry in list.iter_revoked_certificates() {
        let serial_number = SerialNumber::new(entry.raw_serial());
        match reason(entry)? {
            ReasonCode::RemoveFromCRL => {
                if let CrlKind::Delta { released } = &mut found.kind {
                    released.push(serial_number);
                }
            }
            ReasonCode::CertificateHold => found.held.push(serial_number),
            _ => found.revoked.push(serial_number),
        }
    }
    Ok(found)
}

/// Checks the extensions of a list, and returns its kind and its scope.
fn kind_and_scope(extensions: &[X509Extension<'_>]) -> Result<(CrlKind, DistributionPoint), CrlError> {
    let harmless =
        [OID_X509_EXT_AUTHORITY_KEY_IDENTIFIER, OID_X509_EXT_CRL_NUMBER, OID_X509_EXT_ISSUER_ALT_NAME];
    let mut point = DistributionPoint::default();
    let (mut is_delta, mut has_delta, mut next_publish_s) = (false, false, None);
    for extension in extensions {
        let oid = extension.oid.to_id_string();
        if extension.oid == OID_X509_EXT_DELTA_CRL_INDICATOR {
            is_delta = true;
        } else if oid == FRESHEST_CRL {
            has_delta = true;
        } else if oid == NEXT_CRL_PUBLISH {
            // The time only postpones a warning, so an unreadable one does not fail the list.
            next_publish_s = ASN1Time::from_der(extension.value).ok().map(|(_, time)| time.timestamp());
        } else if extension.oid == OID_X509_EXT_ISSUER_DISTRIBUTION_POINT {
            let ParsedExtension::IssuingDistributionPoint(scope) = extension.parsed_extension() else {
                return Err(CrlError::Malformed);
            };
            if scope.indirect_crl || scope.only_contains_attribute_certs {
                return Err(CrlError::Indirect);
            }
            point.copy_from_slice(&Sha256::digest(extension.value)[..size_of::<DistributionPoint>()]);
        } else if extension.critical && !harmless.contains(&extension.oid) {
            return Err(CrlError::CriticalExtension(oid));
        }
    }
    let kind = match is_delta {
        true => CrlKind::Delta { released: Vec::new() },
        false => CrlKind::Complete { next_publish_s, has_delta },
    };
    Ok((kind, point))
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
            Err(SignatureFault::Unsupported) => {
                Some(key_identifier(authority)? == self.authority_key_identifier()?)
            }
        }
    }

    /// The [`key_identifier`] of the CA that the certificate names. Any certificate can name any key.
    pub fn authority_key_identifier(&self) -> Option<Vec<u8>> {
        let (_, certificate) = X509Certificate::from_der(&self.der).ok()?;
        certificate.extensions().iter().find_map(|it| match it.parsed_extension() {
            ParsedExtension::AuthorityKeyIdentifier(named) => Some(named.key_identifier.as_ref()?.0.to_vec()),
            _ => None,
        })
    }
}

/// The subject key identifier of the CA in a PEM text.
pub fn key_identifier(authority: &str) -> Option<Vec<u8>> {
    let ders = pem::certificates(authority).ok()?.ders;
    let (_, authority) = X509Certificate::from_der(ders.first()?).ok()?;
    authority.extensions().iter().find_map(|it| match it.parsed_extension() {
        ParsedExtension::SubjectKeyIdentifier(identifier) => Some(identifier.0.to_vec()),
        _ => None,
    })
}

#[cfg(test)]
#[path = "crl_tests.rs"]
mod tests;

//! Checks what a certificate's extensions allow it to be used for.

use x509_parser::asn1_rs::{FromDer as _, Oid};
use x509_parser::oid_registry::{
    OID_X509_EXT_BASIC_CONSTRAINTS, OID_X509_EXT_CERT_TYPE, OID_X509_EXT_CERTIFICATE_POLICIES,
    OID_X509_EXT_CRL_DISTRIBUTION_POINTS, OID_X509_EXT_EXTENDED_KEY_USAGE, OID_X509_EXT_INHIBIT_ANY_POLICY,
    OID_X509_EXT_KEY_USAGE, OID_X509_EXT_NAME_CONSTRAINTS, OID_X509_EXT_POLICY_CONSTRAINTS,
    OID_X509_EXT_POLICY_MAPPINGS, OID_X509_EXT_SUBJECT_ALT_NAME,
};
use x509_parser::prelude::{ExtendedKeyUsage, KeyUsage, NSCertType, X509Extension};

use super::certificate::outline;
use crate::input::pem;

/// Besides the usages, the extensions that OpenSSL accepts as critical, and that do not restrict a TLS client.
const KNOWN_EXTENSIONS: [Oid<'static>; 8] = [
    OID_X509_EXT_BASIC_CONSTRAINTS,
    OID_X509_EXT_CERTIFICATE_POLICIES,
    OID_X509_EXT_CRL_DISTRIBUTION_POINTS,
    OID_X509_EXT_INHIBIT_ANY_POLICY,
    OID_X509_EXT_NAME_CONSTRAINTS,
    OID_X509_EXT_POLICY_CONSTRAINTS,
    OID_X509_EXT_POLICY_MAPPINGS,
    OID_X509_EXT_SUBJECT_ALT_NAME,
];

/// Why a certificate is not meant for a TLS client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UsageFault {
    /// The extended key usage lacks `clientAuth`, or the Netscape certificate type lacks `client`.
    NotForClients,
    /// The key usage lacks `digitalSignature`.
    NotForSignatures,
    UnknownCriticalExtension,
    /// A usage extension cannot be parsed.
    Malformed,
}

/// Checks that a DER certificate may authenticate a TLS client. A certificate without extensions may.
///
/// # Errors
/// The first [`UsageFault`].
pub fn check_client_usage(der: &[u8]) -> Result<(), UsageFault> {
    let (_, certificate) = outline(der).ok_or(UsageFault::Malformed)?;
    certificate.extensions().iter().try_for_each(check_extension)
}

fn check_extension(extension: &X509Extension<'_>) -> Result<(), UsageFault> {
    let X509Extension { oid, critical, value, .. } = extension;
    let (is_allowed, fault) = if *oid == OID_X509_EXT_EXTENDED_KEY_USAGE {
        (ExtendedKeyUsage::from_der(value).map(|(_, usage)| usage.client_auth), UsageFault::NotForClients)
    } else if *oid == OID_X509_EXT_CERT_TYPE {
        (NSCertType::from_der(value).map(|(_, usage)| usage.ssl_client()), UsageFault::NotForClients)
    } else if *oid == OID_X509_EXT_KEY_USAGE {
        (KeyUsage::from_der(value).map(|(_, usage)| usage.digital_signature()), UsageFault::NotForSignatures)
    } else {
        (Ok(!critical || KNOWN_EXTENSIONS.contains(oid)), UsageFault::UnknownCriticalExtension)
    };
    is_allowed.map_err(|_| UsageFault::Malformed)?.then_some(()).ok_or(fault)
}

/// The restrictions in a CA certificate that other TLS servers enforce, and provisioning does not.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct IgnoredRestrictions {
    pub has_name_constraints: bool,
    /// Whether the CA has an extended key usage without `clientAuth`.
    pub excludes_clients: bool,
}

impl IgnoredRestrictions {
    /// Reads the first certificate in a PEM text.
    pub fn of_pem(text: &str) -> Self {
        let ders = pem::certificates(text).map(|found| found.ders).unwrap_or_default();
        let Some((_, authority)) = ders.first().and_then(|der| outline(der)) else { return Self::default() };
        let find = |oid: Oid<'static>| authority.extensions().iter().find(|it| it.oid == oid);
        Self {
            has_name_constraints: find(OID_X509_EXT_NAME_CONSTRAINTS).is_some(),
            excludes_clients: find(OID_X509_EXT_EXTENDED_KEY_USAGE)
                .is_some_and(|it| check_extension(it).is_err()),
        }
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, CustomExtension, KeyPair};

    use super::*;

    /// OpenSSL refuses to load such a certificate, so no black-box test can present one.
    #[test]
    fn an_unreadable_usage_allows_nothing() {
        for oid in [&[2, 5, 29, 15][..], &[2, 5, 29, 37], &[2, 16, 840, 1, 113_730, 1, 1]] {
            let mut parameters = CertificateParams::default();
            parameters.custom_extensions.push(CustomExtension::from_oid_content(oid, vec![5, 0]));
            let certificate = parameters.self_signed(&KeyPair::generate().unwrap()).unwrap();
            assert_eq!(check_client_usage(certificate.der()), Err(UsageFault::Malformed), "{oid:?}");
        }
    }
}

//! Checks what a certificate's extensions allow it to be used for.

use x509_parser::asn1_rs::{Any, FromBer as _, FromDer as _, Oid, Tag};
use x509_parser::oid_registry::{
    OID_X509_EXT_BASIC_CONSTRAINTS, OID_X509_EXT_CERT_TYPE, OID_X509_EXT_CERTIFICATE_POLICIES,
    OID_X509_EXT_CRL_DISTRIBUTION_POINTS, OID_X509_EXT_EXTENDED_KEY_USAGE, OID_X509_EXT_INHIBIT_ANY_POLICY,
    OID_X509_EXT_KEY_USAGE, OID_X509_EXT_NAME_CONSTRAINTS, OID_X509_EXT_POLICY_CONSTRAINTS,
    OID_X509_EXT_POLICY_MAPPINGS, OID_X509_EXT_SUBJECT_ALT_NAME,
};
use x509_parser::prelude::{ExtendedKeyUsage, X509Extension};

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

/// The same for the extensions that the parser has no names for, as DER contents: the IP address blocks and AS numbers
/// of RFC 3779, and the `noCheck` of OCSP.
const KNOWN_PKIX_EXTENSIONS: [&[u8]; 3] =
    [&[43, 6, 1, 5, 5, 7, 1, 7], &[43, 6, 1, 5, 5, 7, 1, 8], &[43, 6, 1, 5, 5, 7, 48, 1, 5]];

/// The bits `digitalSignature` and `keyAgreement` of a key usage. OpenSSL accepts a client with either.
const CLIENT_KEY_USAGES: u8 = 0x80 | 0x08;
/// The bit `client` of a Netscape certificate type.
const CLIENT_TYPE: u8 = 0x80;

/// Why a certificate is not meant for a TLS client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UsageFault {
    /// The extended key usage lacks `clientAuth`, or the Netscape certificate type lacks `client`.
    NotForClients,
    /// The key usage has neither `digitalSignature` nor `keyAgreement`.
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
        (
            ExtendedKeyUsage::from_der(value).ok().map(|(_, usage)| usage.client_auth),
            UsageFault::NotForClients,
        )
    } else if *oid == OID_X509_EXT_CERT_TYPE {
        (first_bits(value).map(|bits| bits & CLIENT_TYPE != 0), UsageFault::NotForClients)
    } else if *oid == OID_X509_EXT_KEY_USAGE {
        (first_bits(value).map(|bits| bits & CLIENT_KEY_USAGES != 0), UsageFault::NotForSignatures)
    } else {
        let is_known = KNOWN_EXTENSIONS.contains(oid) || KNOWN_PKIX_EXTENSIONS.contains(&oid.as_bytes());
        (Some(!critical || is_known), UsageFault::UnknownCriticalExtension)
    };
    is_allowed.ok_or(UsageFault::Malformed)?.ok_or(fault)
}

/// The first eight bits of a BIT STRING. Like OpenSSL, ignores padding bits that are set, which DER forbids.
fn first_bits(value: &[u8]) -> Option<u8> {
    let (_, string) = Any::from_ber(value).ok().filter(|(_, it)| it.header.tag() == Tag::BitString)?;
    match *string.data {
        [] | [8..=u8::MAX, ..] => None,
        [_] => Some(0),
        [padding, only] => Some(only & (u8::MAX << padding)),
        [_, first, ..] => Some(first),
    }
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

    fn with_critical(oid: &[u64], content: &[u8]) -> Result<(), UsageFault> {
        let mut extension = CustomExtension::from_oid_content(oid, content.to_vec());
        extension.set_criticality(true);
        let mut parameters = CertificateParams::default();
        parameters.custom_extensions.push(extension);
        check_client_usage(
            parameters
                .self_signed(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap())
                .unwrap()
                .der(),
        )
    }

    /// A strict CA rejected these certificates, although Mosquitto had accepted them.
    #[test]
    fn unusual_certificates_that_openssl_accepts_are_for_clients() {
        const KEY_USAGE: &[u64] = &[2, 5, 29, 15];
        assert_eq!(with_critical(KEY_USAGE, &[3, 2, 3, 0x08]), Ok(()), "only keyAgreement");
        assert_eq!(with_critical(KEY_USAGE, &[3, 2, 7, 0x81]), Ok(()), "a stray padding bit");
        assert_eq!(with_critical(&[1, 3, 6, 1, 5, 5, 7, 48, 1, 5], &[5, 0]), Ok(()), "noCheck");
        assert_eq!(with_critical(&[1, 3, 6, 1, 5, 5, 7, 1, 7], &[0x30, 0]), Ok(()), "IP address blocks");
        // Only keyEncipherment, then also keyAgreement as a padding bit, and no bit at all.
        for content in [&[3, 2, 5, 0x20][..], &[3, 2, 5, 0x28], &[3, 1, 0]] {
            assert_eq!(with_critical(KEY_USAGE, content), Err(UsageFault::NotForSignatures), "{content:?}");
        }
        assert_eq!(with_critical(&[1, 3, 6, 1, 4, 1, 9], &[5, 0]), Err(UsageFault::UnknownCriticalExtension));
    }

    /// OpenSSL refuses to load such a certificate, so no black-box test can present one.
    #[test]
    fn an_unreadable_usage_allows_nothing() {
        for oid in [&[2, 5, 29, 15][..], &[2, 5, 29, 37], &[2, 16, 840, 1, 113_730, 1, 1]] {
            let mut parameters = CertificateParams::default();
            parameters.custom_extensions.push(CustomExtension::from_oid_content(oid, vec![5, 0]));
            let certificate = parameters
                .self_signed(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap())
                .unwrap();
            assert_eq!(check_client_usage(certificate.der()), Err(UsageFault::Malformed), "{oid:?}");
        }
    }
}

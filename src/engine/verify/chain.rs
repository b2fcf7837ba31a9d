//! Finds the leaf certificate of a chain that is in any order.

use x509_parser::nom::Parser as _;
use x509_parser::prelude::{X509Certificate, X509CertificateParser, X509Version};

use super::signature::{SignatureFault, verify_signature};
use super::x509_names::normalized_digest;

/// The most certificates in a chain that starts with a CA. Bounds the number of signature checks.
const CERTIFICATES_MAX: usize = 16;

/// Why a text that starts with a CA does not identify one client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChainError {
    /// The CA has issued several leaf certificates of the text, or only CAs that have signed each other.
    #[error(
        "starts with a CA, and must have one leaf certificate (got {0}): put the client's certificate first"
    )]
    Leaves(usize),
    /// The text has too many certificates to sort.
    #[error(
        "starts with a CA, and must have at most {CERTIFICATES_MAX} certificates (got {0}): put the client's \
         certificate first"
    )]
    TooLong(usize),
}

/// The position of the client's certificate. That is the first certificate, unless the first has issued another one:
/// then it is the leaf to which the first leads. Unrelated certificates are ignored.
pub(super) fn leaf_position(ders: &[Vec<u8>]) -> Result<usize, ChainError> {
    if ders.len() < 2 {
        return Ok(0);
    }
    let parsed: Vec<Option<X509Certificate<'_>>> = ders
        .iter()
        .map(|der| X509CertificateParser::new().parse(der.as_slice()).ok().map(|(_, it)| it))
        .collect();
    let is_issuer = |issuer: usize, subject: usize| match (&parsed[issuer], &parsed[subject]) {
        (Some(issuer), Some(subject)) => has_issued(issuer, subject),
        _ => false,
    };
    if !(1..ders.len()).any(|subject| is_issuer(0, subject)) {
        return Ok(0);
    }
    if ders.len() > CERTIFICATES_MAX {
        return Err(ChainError::TooLong(ders.len()));
    }
    let (mut pending, mut reached, mut leaves) = (vec![0], vec![&ders[0]], Vec::new());
    while let Some(issuer) = pending.pop() {
        let issued: Vec<usize> = (0..ders.len()).filter(|subject| is_issuer(issuer, *subject)).collect();
        if issued.is_empty() {
            leaves.push(issuer);
        }
        for subject in issued {
            // Comparing the content counts a repeated certificate once.
            if !reached.contains(&&ders[subject]) {
                reached.push(&ders[subject]);
                pending.push(subject);
            }
        }
    }
    match leaves[..] {
        [leaf] => Ok(leaf),
        _ => Err(ChainError::Leaves(leaves.len())),
    }
}

/// Whether `issuer` is a CA that has signed `subject` for another key.
fn has_issued(issuer: &X509Certificate<'_>, subject: &X509Certificate<'_>) -> bool {
    // X.509 v1 has no extensions that could mark a CA.
    let may_issue = issuer.is_ca() || issuer.version() == X509Version::V1;
    if !may_issue
        || issuer.public_key().raw == subject.public_key().raw
        || normalized_digest(issuer.subject()) != normalized_digest(subject.issuer())
    {
        return false;
    }
    match verify_signature(issuer, subject) {
        Ok(()) => true,
        // The names have to decide. Unrelated self-signed certificates often share a name, such as `localhost`.
        Err(SignatureFault::Unsupported) => subject.subject() != subject.issuer(),
        Err(SignatureFault::Invalid) => false,
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};

    use super::*;
    use crate::domain::credential::Fingerprint;
    use crate::verify::authority::CertificateFacts;
    use crate::verify::certificate::{CertificateError, parse_pem, parse_pinned};

    type Signer = CertifiedIssuer<'static, KeyPair>;

    fn named(name: &str, is_ca: IsCa) -> CertificateParams {
        let mut parameters = CertificateParams::default();
        parameters.distinguished_name.push(DnType::CommonName, name);
        parameters.is_ca = is_ca;
        parameters
    }

    fn ca(name: &str) -> CertificateParams {
        named(name, IsCa::Ca(BasicConstraints::Unconstrained))
    }

    fn root(name: &str) -> Signer {
        CertifiedIssuer::self_signed(ca(name), KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap())
            .unwrap()
    }

    fn leaf(name: &str, issuer: &Signer) -> String {
        named(name, IsCa::NoCa)
            .signed_by(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(), issuer)
            .unwrap()
            .pem()
    }

    fn chosen(text: &str) -> Vec<u8> {
        parse_pem(text).unwrap().0.der
    }

    /// A chain with the CA first registered the CA, and the device could not connect.
    #[test]
    fn every_order_yields_the_leaf_and_a_text_that_starts_with_it() {
        let top = root("root");
        let line = CertifiedIssuer::signed_by(
            ca("line"),
            KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
            &top,
        )
        .unwrap();
        let parts = [leaf("pump", &line), line.pem(), top.pem()];
        for order in [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]] {
            let text: String = order.into_iter().map(|position: usize| parts[position].as_str()).collect();
            let (parsed, kept) = parse_pem(&text).unwrap();
            assert_eq!(parsed.der, chosen(&parts[0]), "{order:?}");
            assert_eq!(CertificateFacts::of_pem(&kept), CertificateFacts::of_der(&parsed.der));
            assert_eq!(kept.matches("BEGIN CERTIFICATE").count(), 3);
            assert_eq!(kept == text, order[0] == 0);
        }
    }

    #[test]
    fn a_first_certificate_that_issued_no_other_is_the_client() {
        let (own, namesake) = (root("localhost"), root("localhost"));
        let (pump, fan) = (leaf("pump", &namesake), leaf("fan", &namesake));
        for (first, rest) in [
            (own.pem(), String::new()),
            (own.pem(), own.pem()),
            (own.pem(), format!("{}{pump}", namesake.pem())),
            (pump, format!("{}{}", namesake.pem(), fan.repeat(CERTIFICATES_MAX))),
        ] {
            assert_eq!(chosen(&format!("{first}{rest}")), chosen(&first));
        }
    }

    #[test]
    fn a_ca_must_lead_to_one_leaf() {
        let top = root("root");
        let (top, pump, fan) = (top.pem(), leaf("pump", &top), leaf("fan", &top));
        assert_eq!(chosen(&format!("{top}{pump}{pump}")), chosen(&pump));
        let error = |text: &str| parse_pem(text).unwrap_err();
        assert_eq!(error(&format!("{top}{pump}{fan}")), CertificateError::Chain(ChainError::Leaves(2)));
        let long = format!("{top}{}", pump.repeat(CERTIFICATES_MAX));
        assert_eq!(error(&long), CertificateError::Chain(ChainError::TooLong(CERTIFICATES_MAX + 1)));
    }

    #[test]
    fn a_fingerprint_keeps_the_first_certificate_as_the_identity() {
        let top = root("root");
        let text = format!("{}{}", top.pem(), leaf("pump", &top));
        let first = parse_pem(&top.pem()).unwrap().0;
        let (parsed, kept) = parse_pinned(&text, Some(&Fingerprint::from_sha1(&first.sha1))).unwrap();
        assert_eq!(chosen(&kept), first.der);
        assert_eq!(parsed, first);
    }
}

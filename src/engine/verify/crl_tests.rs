//! Lists with each kind of extension. `tests/devices/cases/revocation_tools.py` has the lists of real CAs.

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{ECDSA_P256_SHA256_ASN1_SIGNING, EcdsaKeyPair};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};

use super::*;
use crate::input::crl::CRL_FILE_BYTES_MAX;

const ECDSA_WITH_SHA_256: [u8; 8] = [0x2a, 0x86, 0x48, 0xce, 0x3d, 4, 3, 2];
const ECDSA_WITH_SHA_224: [u8; 8] = [0x2a, 0x86, 0x48, 0xce, 0x3d, 4, 3, 1];
/// The last arcs of extensions below 2.5.29.
const CRL_NUMBER: u8 = 20;
const REASON: u8 = 21;
const DELTA: u8 = 27;
const SCOPE: u8 = 28;
const CERTIFICATE_ISSUER: u8 = 29;
const FRESHEST: u8 = 46;
const UNKNOWN: u8 = 99;

type Ca = CertifiedIssuer<'static, KeyPair>;

fn named(name: &str) -> CertificateParams {
    let mut parameters = CertificateParams::default();
    parameters.distinguished_name.push(DnType::CommonName, name);
    parameters
}

fn ca(name: &str) -> Ca {
    let mut parameters = named(name);
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    CertifiedIssuer::self_signed(parameters, KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap())
        .unwrap()
}

fn der(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let header = match u16::try_from(content.len()).unwrap().to_be_bytes() {
        [0, low @ ..0x80] => vec![tag, low],
        [0, low] => vec![tag, 0x81, low],
        [high, low] => vec![tag, 0x82, high, low],
    };
    [header, content].concat()
}

fn extension(arc: u8, is_critical: bool, value: &[u8]) -> Vec<u8> {
    let critical: &[u8] = if is_critical { &[1, 1, 0xff] } else { &[] };
    der(0x30, &[&[6, 3, 0x55, 0x1d, arc], critical, &der(4, &[value])])
}

fn entry(serial_number: &[u8], extension: &[u8]) -> Vec<u8> {
    let extensions = if extension.is_empty() { Vec::new() } else { der(0x30, &[extension]) };
    der(0x30, &[&der(2, &[serial_number]), &der(0x17, &[b"260101000000Z"]), &extensions])
}

/// A version 1 list if there is no extension.
fn signed_as(algorithm: &[u8], ca: &Ca, entries: &[Vec<u8>], extension: &[u8]) -> Vec<u8> {
    let algorithm = der(0x30, &[&der(6, &[algorithm])]);
    let (version, extensions): (&[u8], _) = match extension {
        [] => (&[], Vec::new()),
        _ => (&[2, 1, 1], der(0xa0, &[&der(0x30, &[extension])])),
    };
    let (_, certificate) = outline(ca.der()).unwrap();
    let dates = [der(0x17, &[b"700101000010Z"]), der(0x17, &[b"700101000020Z"])].concat();
    let entries = if entries.is_empty() { Vec::new() } else { der(0x30, &[&entries.concat()]) };
    let content =
        der(0x30, &[version, &algorithm, certificate.subject().as_raw(), &dates, &entries, &extensions]);
    let random = SystemRandom::new();
    let key = EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_ASN1_SIGNING, ca.key().serialized_der());
    let signature = key.unwrap().sign(&random, &content).unwrap();
    der(0x30, &[&content, &algorithm, &der(3, &[&[0], signature.as_ref()])])
}

fn signed(ca: &Ca, entries: &[Vec<u8>], extension: &[u8]) -> Vec<u8> {
    signed_as(&ECDSA_WITH_SHA_256, ca, entries, extension)
}

fn lists(ca: &Ca, content: &[u8]) -> Result<Vec<RevocationList>, CrlError> {
    read(&ca.pem(), content)
}

#[test]
fn the_reason_decides_what_an_entry_means() {
    let (ca, reason) = (ca("factory"), |code| extension(REASON, false, &[0x0a, 1, code]));
    let entries = [
        entry(&[0, 0x80], &[]),
        entry(&[0xfe], &reason(1)),
        entry(&[3], &reason(6)),
        entry(&[4], &reason(8)),
    ];
    let expected = RevocationList {
        kind: CrlKind::PLAIN,
        distribution_point: [0; 16],
        this_update_s: 10,
        next_update_s: Some(20),
        revoked: vec![SerialNumber::new(&[0x80]), SerialNumber::new(&[0xfe])],
        held: vec![SerialNumber::new(&[3])],
    };
    assert_eq!(lists(&ca, &signed(&ca, &entries, &[])), Ok(vec![expected.clone()]));
    let delta =
        RevocationList { kind: CrlKind::Delta { released: vec![SerialNumber::new(&[4])] }, ..expected };
    assert_eq!(lists(&ca, &signed(&ca, &entries, &extension(DELTA, true, &[2, 1, 7]))), Ok(vec![delta]));
}

#[test]
fn a_complete_list_can_announce_its_delta_list_and_its_successor() {
    let ca = ca("factory");
    let kind = |extension: Vec<u8>| lists(&ca, &signed(&ca, &[], &extension)).unwrap().remove(0).kind;
    assert_eq!(
        kind(extension(FRESHEST, false, &[0x30, 0])),
        CrlKind::Complete { next_publish_s: None, has_delta: true }
    );
    let next_publish =
        |time: &[u8]| kind(der(0x30, &[&[6, 9, 0x2b, 6, 1, 4, 1, 0x82, 0x37, 21, 4], &der(4, &[time])]));
    for time in [der(0x17, &[b"700101000015Z"]), der(0x18, &[b"19700101000015Z"])] {
        assert_eq!(next_publish(&time), CrlKind::Complete { next_publish_s: Some(15), has_delta: false });
    }
    assert_eq!(next_publish(&[5, 0]), CrlKind::PLAIN);
}

#[test]
fn only_direct_lists_are_accepted() {
    let ca = ca("factory");
    let critical = || Err(CrlError::CriticalExtension("2.5.29.99".to_owned()));
    let of_list =
        |extension: Vec<u8>| lists(&ca, &signed(&ca, &[], &extension)).map(|it| it[0].distribution_point);
    assert_eq!(of_list(extension(CRL_NUMBER, true, &[2, 1, 7])), Ok([0; 16]));
    assert_eq!(of_list(extension(UNKNOWN, false, &[5, 0])), Ok([0; 16]));
    assert_eq!(of_list(extension(UNKNOWN, true, &[5, 0])), critical());
    let scope = |field: &[u8]| of_list(extension(SCOPE, true, &der(0x30, &[field])));
    let at = |url: &[u8]| scope(&der(0xa0, &[&der(0xa0, &[&der(0x86, &[url])])])).unwrap();
    assert!(at(b"urn:a") != at(b"urn:b") && at(b"urn:a") == at(b"urn:a"));
    assert_eq!(scope(&[0x84, 1, 0xff]), Err(CrlError::Indirect));

    let of_entry =
        |extension: Vec<u8>| lists(&ca, &signed(&ca, &[entry(&[1], &extension)], &[])).map(|_| [0; 16]);
    assert_eq!(of_entry(extension(UNKNOWN, true, &[5, 0])), critical());
    assert_eq!(of_entry(extension(CERTIFICATE_ISSUER, true, &[0x30, 0])), Err(CrlError::Indirect));
    assert_eq!(of_entry(extension(REASON, false, &[5, 0])), Err(CrlError::Malformed));
}

#[test]
fn errors_name_both_issuers() {
    let (own, namesake, other) = (ca("factory"), ca("factory"), ca("office"));
    let error = |content: Vec<u8>| lists(&own, &content).unwrap_err().to_string();
    let expected = r#"must be issued by the CA "CN=factory" (got a list of "CN=office")"#;
    assert_eq!(error(signed(&other, &[], &[])), expected);
    assert_eq!(error([signed(&own, &[], &[]), signed(&other, &[], &[])].concat()), expected);
    assert!(error(signed(&namesake, &[], &[])).ends_with(r#""CN=factory" with another signature)"#));
    assert!(
        error(signed_as(&ECDSA_WITH_SHA_224, &own, &[], &[])).ends_with("algorithm 1.2.840.10045.4.3.1)")
    );
    assert_eq!(lists(&own, own.der()), Err(CrlError::Certificate));
}

#[test]
fn files_are_read_as_people_save_them() {
    let ca = ca("factory");
    let list = signed(&ca, &[entry(&[1], &[])], &[]);
    let text = pem::encode("X509 CRL", &list);
    let utf_16 = format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    for (content, count) in [
        ([&list[..], b"\r\n"].concat(), 1),
        (list.repeat(2), 2),
        (format!("{}{}{text}\n{}", ca.pem(), ca.key().serialize_pem(), text.replace('\n', "\r\n")).into(), 2),
        ([b"Ausgestellt f\xfcr\n", text.as_bytes()].concat(), 1),
        (utf_16, 1),
    ] {
        assert_eq!(lists(&ca, &content).map(|it| it.len()), Ok(count));
    }
    for (content, error) in [
        (Vec::new(), CrlFileError::NoList),
        (ca.pem().into(), CrlFileError::NoList),
        (ca.key().serialize_der(), CrlFileError::NoList),
        (list[..list.len() - 1].to_vec(), CrlFileError::NoList),
        (format!("{text}{}", &text[..100]).into(), CrlFileError::Damaged(2)),
        (vec![0; CRL_FILE_BYTES_MAX + 1], CrlFileError::TooLarge),
    ] {
        assert_eq!(lists(&ca, &content), Err(error.into()));
    }
}

#[test]
fn key_identifiers_decide_only_if_the_signature_cannot_be_verified() {
    let (own, namesake) = (ca("factory"), ca("factory"));
    for (has_identifier, expected) in [(true, [Some(true), Some(false)]), (false, [None, None])] {
        let mut parameters = named("pump");
        parameters.use_authority_key_identifier_extension = has_identifier;
        let mut bytes = parameters
            .signed_by(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(), &own)
            .unwrap()
            .der()
            .to_vec();
        let issuers = |bytes: &[u8]| {
            [&own, &namesake].map(|ca| PresentedCertificate::of_der(bytes).unwrap().is_issued_by(&ca.pem()))
        };
        assert_eq!(issuers(&bytes), [Some(true), Some(false)]);
        while let Some(start) = bytes.windows(8).position(|it| it == ECDSA_WITH_SHA_256) {
            bytes[start..start + 8].copy_from_slice(&ECDSA_WITH_SHA_224);
        }
        assert_eq!(issuers(&bytes), expected);
    }
}

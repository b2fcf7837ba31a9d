//! First start, restart, renewal and damage of the PKI directory.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use super::*;

fn names(extra: &[&str]) -> ServerNames {
    ServerNames::new(&extra.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>())
}

fn at(days: u32) -> SystemTime {
    UNIX_EPOCH + Duration::from_secs(1_790_000_000) + DAY * days
}

#[test]
fn first_start_makes_a_ca_and_a_server_certificate_and_restarts_keep_them() {
    let directory = tempfile::tempdir().unwrap();
    let pki = directory.path().join("pki");
    let first = open_or_create(&pki, &names(&["mqtt.example.org", "10.1.2.3"]), at(0)).unwrap();
    for (file, mode) in [("ca.key", 0o600), ("server.key", 0o600), ("ca.pem", 0o644), ("server.pem", 0o644)] {
        let actual = fs::metadata(pki.join(file)).unwrap().permissions().mode() & 0o777;
        assert_eq!(actual, mode, "{file}");
    }
    let covered = subject_names(&first.key().cert[0]).unwrap();
    for name in ["localhost", "127.0.0.1", "::1", "mqtt.example.org", "10.1.2.3"] {
        assert!(covered.contains(&name.to_owned()), "{name} is not in {covered:?}");
    }
    let again = open_or_create(&pki, &names(&["mqtt.example.org"]), at(600)).unwrap();
    assert_eq!(first.key().cert, again.key().cert);
}

/// A release of the library changed its default to P-384, which some devices lack, and which slows every handshake.
#[test]
fn generated_keys_use_p256() {
    let directory = tempfile::tempdir().unwrap();
    open_or_create(directory.path(), &names(&[]), at(0)).unwrap();
    for file in ["ca.key", "server.key"] {
        let key = KeyPair::from_pem(&fs::read_to_string(directory.path().join(file)).unwrap()).unwrap();
        assert_eq!(key.algorithm(), &rcgen::PKCS_ECDSA_P256_SHA256, "{file}");
    }
}

#[test]
fn the_server_certificate_is_renewed_near_its_end_and_the_ca_stays() {
    let directory = tempfile::tempdir().unwrap();
    let first = open_or_create(directory.path(), &names(&[]), at(0)).unwrap();
    let ca = fs::read(directory.path().join("ca.pem")).unwrap();
    let renewed = open_or_create(directory.path(), &names(&[]), at(700)).unwrap();
    assert!(renewed.not_after() > first.not_after());
    assert_eq!(ca, fs::read(directory.path().join("ca.pem")).unwrap());
    assert_eq!(first.key().cert[1], renewed.key().cert[1]);
}

#[test]
fn a_first_start_with_a_wrong_clock_leaves_nothing_useless() {
    let years_ahead = at(4 * 365);
    for first in [UNIX_EPOCH, UNIX_EPOCH + DAY, years_ahead] {
        let directory = tempfile::tempdir().unwrap();
        open_or_create(directory.path(), &names(&[]), first).unwrap();
        let ca = fs::read(directory.path().join("ca.pem")).unwrap();
        let later = open_or_create(directory.path(), &names(&[]), at(0)).unwrap();
        for certificate in &later.key().cert {
            assert_eq!(Validity::of(certificate).unwrap().problem(at(0)), None);
        }
        assert_eq!(ca, fs::read(directory.path().join("ca.pem")).unwrap(), "clients that have it keep it");
        // The next start begins in 1970 again, until the clock is set.
        let again = open_or_create(directory.path(), &names(&[]), UNIX_EPOCH).unwrap();
        assert_eq!(later.key().cert, again.key().cert);
    }
}

/// Writes a CA as earlier releases made it, with 20 years from the time that their clock showed.
fn make_old_authority(directory: &Path, name: &str, from_year: i32) -> Vec<u8> {
    let mut params = authority_params(name);
    params.not_before = rcgen::date_time_ymd(from_year, 1, 1);
    params.not_after = rcgen::date_time_ymd(from_year + 20, 1, 1);
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let pem = params.self_signed(&key).unwrap().pem().into_bytes();
    fs::write(directory.join("ca.pem"), &pem).unwrap();
    fs::write(directory.join("ca.key"), key.serialize_pem()).unwrap();
    pem
}

#[test]
#[cfg_attr(not(feature = "openssl-tests"), ignore = "needs the openssl command; ./tests/run runs it")]
fn an_old_ca_with_invalid_dates_is_reissued_with_the_same_key() {
    for (from_year, is_mended) in [(1970, true), (2008, true), (2030, true), (2025, false)] {
        let directory = tempfile::tempdir().unwrap();
        let old = make_old_authority(directory.path(), "Rookery private CA 12345678", from_year);
        fs::write(directory.path().join("old.pem"), &old).unwrap();
        let identity = open_or_create(directory.path(), &names(&[]), at(0)).unwrap();
        let ca = fs::read(directory.path().join("ca.pem")).unwrap();
        assert_eq!(ca != old, is_mended, "{from_year}");
        assert_eq!(Validity::of(&identity.key().cert[1]).unwrap().problem(at(0)), None);
        // A client that does not check dates keeps working with the old CA certificate.
        for trusted in ["old.pem", "ca.pem"] {
            let verify = ["verify", "-no_check_time", "-CAfile", trusted, "server.pem"];
            let verified =
                Command::new("openssl").args(verify).current_dir(directory.path()).output().unwrap();
            assert!(verified.status.success(), "{trusted}: {}", String::from_utf8_lossy(&verified.stderr));
        }
    }
}

#[test]
fn a_foreign_ca_is_not_reissued() {
    let directory = tempfile::tempdir().unwrap();
    let old = make_old_authority(directory.path(), "Plant CA", 1990);
    open_or_create(directory.path(), &names(&[]), at(0)).unwrap();
    assert_eq!(old, fs::read(directory.path().join("ca.pem")).unwrap());
}

#[test]
fn a_new_name_leads_to_a_new_certificate() {
    let directory = tempfile::tempdir().unwrap();
    let first = open_or_create(directory.path(), &names(&[]), at(0)).unwrap();
    let second = open_or_create(directory.path(), &names(&["iot.example.org"]), at(1)).unwrap();
    assert_ne!(first.key().cert, second.key().cert);
}

#[test]
fn a_lost_ca_key_is_an_error_that_names_both_files() {
    let directory = tempfile::tempdir().unwrap();
    open_or_create(directory.path(), &names(&[]), at(0)).unwrap();
    fs::remove_file(directory.path().join("ca.key")).unwrap();
    let message = open_or_create(directory.path(), &names(&[]), at(0)).unwrap_err().to_string();
    assert!(message.contains("ca.pem") && message.contains("ca.key"), "{message}");
}

#[test]
fn a_lost_ca_certificate_is_an_error_and_the_ca_stays() {
    // A lost ca.pem must not be mistaken for an interrupted first start. A new CA would overwrite the old key, and
    // deployed devices would no longer trust the server.
    let directory = tempfile::tempdir().unwrap();
    open_or_create(directory.path(), &names(&[]), at(0)).unwrap();
    let key = fs::read(directory.path().join("ca.key")).unwrap();
    fs::remove_file(directory.path().join("ca.pem")).unwrap();
    let message = open_or_create(directory.path(), &names(&[]), at(0)).unwrap_err().to_string();
    assert!(message.contains("ca.pem") && message.contains("ca.key"), "{message}");
    assert_eq!(key, fs::read(directory.path().join("ca.key")).unwrap());
    // Without a server certificate, the first start never completed.
    fs::remove_file(directory.path().join("server.pem")).unwrap();
    open_or_create(directory.path(), &names(&[]), at(0)).unwrap();
}

/// A key that could not be read was overwritten, although devices may pin it.
#[test]
fn an_unusable_server_key_is_kept_beside_its_replacement() {
    let directory = tempfile::tempdir().unwrap();
    open_or_create(directory.path(), &names(&[]), at(0)).unwrap();
    fs::write(directory.path().join("server.key"), "unusable").unwrap();
    open_or_create(directory.path(), &names(&[]), at(0)).unwrap();
    assert_eq!(fs::read(directory.path().join("server.key.unusable")).unwrap(), b"unusable");
}

/// Deleting the certificates made the next start overwrite the key of the CA that devices trust.
#[test]
fn every_ca_key_that_lost_its_certificates_is_kept() {
    let directory = tempfile::tempdir().unwrap();
    open_or_create(directory.path(), &names(&[]), at(0)).unwrap();
    for kept in ["ca.key.unusable", "ca.key.unusable-2"] {
        let key = fs::read(directory.path().join("ca.key")).unwrap();
        for certificate in ["ca.pem", "server.pem"] {
            fs::remove_file(directory.path().join(certificate)).unwrap();
        }
        open_or_create(directory.path(), &names(&[]), at(0)).unwrap();
        assert_eq!(fs::read(directory.path().join(kept)).unwrap(), key);
    }
}

#[test]
fn a_damaged_server_pair_is_replaced() {
    let directory = tempfile::tempdir().unwrap();
    open_or_create(directory.path(), &names(&[]), at(0)).unwrap();
    let other = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap().serialize_pem();
    fs::write(directory.path().join("server.key"), other).unwrap();
    open_or_create(directory.path(), &names(&[]), at(0)).unwrap();
    super::super::load(&directory.path().join("server.pem"), &directory.path().join("server.key")).unwrap();
}

#[test]
fn errors_of_given_files_name_file_and_rule() {
    let directory = tempfile::tempdir().unwrap();
    open_or_create(directory.path(), &names(&[]), at(0)).unwrap();
    let certificate = directory.path().join("server.pem");
    let other_key = directory.path().join("ca.key");
    let load = super::super::load;

    let mismatch = load(&certificate, &other_key).unwrap_err().to_string();
    assert!(mismatch.contains("server.pem") && mismatch.contains("belong to"), "{mismatch}");
    let no_key = load(&certificate, &certificate).unwrap_err().to_string();
    assert!(no_key.contains("PRIVATE KEY"), "{no_key}");
    let no_certificate = load(&other_key, &other_key).unwrap_err().to_string();
    assert!(no_certificate.contains("CERTIFICATE"), "{no_certificate}");
    let missing = load(&directory.path().join("none.pem"), &other_key).unwrap_err().to_string();
    assert!(missing.contains("cannot read") && missing.contains("none.pem"), "{missing}");
}

#[test]
fn a_ca_with_a_damaged_name_issues_no_certificate() {
    let directory = tempfile::tempdir().unwrap();
    let open = || {
        open_or_create(directory.path(), &ServerNames(vec!["localhost".to_owned()]), SystemTime::UNIX_EPOCH)
    };
    let mut der = open().unwrap().key().cert.last().unwrap().to_vec();
    let subject = der.windows(AUTHORITY_NAME.len()).rposition(|it| it == AUTHORITY_NAME.as_bytes()).unwrap();
    der[subject] ^= 1;
    fs::write(directory.path().join("ca.pem"), pem::encode(pem::CERTIFICATE, &der)).unwrap();
    assert!(matches!(open(), Err(ServerPkiError::DamagedAuthority(_))));
}

/// The public key and the serial number of the leaf certificate.
fn key_and_serial(identity: &ServerIdentity) -> (Vec<u8>, Vec<u8>) {
    let key = identity.key();
    let (_, parsed) = X509Certificate::from_der(&key.cert[0]).unwrap();
    (parsed.public_key().raw.to_vec(), parsed.raw_serial().to_vec())
}

#[test]
fn reissuing_keeps_the_key_and_only_renewal_changes_the_dates() {
    // Each certificate had a new key, which locked out the devices that pinned the old key.
    let directory = tempfile::tempdir().unwrap();
    let first = open_or_create(directory.path(), &names(&[]), at(0)).unwrap();
    for (day, keeps_dates) in [(100, true), (700, false)] {
        let next = open_or_create(directory.path(), &names(&["iot.example.org"]), at(day)).unwrap();
        assert_eq!(key_and_serial(&next).0, key_and_serial(&first).0);
        assert_ne!(key_and_serial(&next).1, key_and_serial(&first).1);
        assert_eq!(Validity::of(&next.key().cert[0]) == Validity::of(&first.key().cert[0]), keeps_dates);
    }
}

#[test]
fn a_certificate_of_an_earlier_release_stays_until_it_is_renewed() {
    // An upgrade reissued the certificate to add DNS names, which locked out the devices that pinned its fingerprint.
    let directory = tempfile::tempdir().unwrap();
    let paths = Paths::new(directory.path());
    create_authority(&paths).unwrap();
    let authority = own_certificate(&paths).unwrap();
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let mut params = CertificateParams::new(names(&["192.0.2.77"]).0).unwrap();
    set_server_validity(&mut params, at(0));
    let old = params.signed_by(&key, &load_issuer(&paths, &authority).unwrap()).unwrap();
    fs::write(&paths.server_certificate, [old.pem().into_bytes(), authority].concat()).unwrap();
    fs::write(&paths.server_key, key.serialize_pem()).unwrap();

    let kept = open_or_create(directory.path(), &names(&[]), at(1)).unwrap().key();
    assert_eq!(&kept.cert[0], old.der());

    let renewed = open_or_create(directory.path(), &names(&["192.0.2.77"]), at(700)).unwrap().key();
    let (_, parsed) = X509Certificate::from_der(&renewed.cert[0]).unwrap();
    let covered = &parsed.subject_alternative_name().unwrap().unwrap().value.general_names;
    assert!(covered.contains(&GeneralName::DNSName("192.0.2.77")));
    assert!(covered.contains(&GeneralName::IPAddress(&[192, 0, 2, 77])));
    assert_eq!(fs::read_to_string(&paths.server_key).unwrap(), key.serialize_pem());
}

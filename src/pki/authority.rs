//! The private CA of a data directory, and the server certificate it issues.
//!
//! The CA is valid from 1970 to the end of 9999, which RFC 5280 defines as "no expiry". It is installed on devices in
//! the field, so a wrong clock on a device or on the node must not invalidate it.
//!
//! The server certificate uses ECDSA P-256 (small handshakes, supported by BearSSL and mbedTLS), and is valid for 825
//! days. It is replaced in its last 180 days, if it is not valid yet (the clock was ahead when it was issued), or if
//! the names that it must cover have changed. Clients that trust the CA or pin the key are not affected.

use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose, SanType, SerialNumber,
};
use rookery_engine::domain::hex;
use rookery_engine::input::pem;
use rookery_engine::verify::signature::verify_signature;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};
use zeroize::Zeroizing;

use super::server_key::{self, ServerKey};
use super::{ServerIdentity, ServerNames, ServerPkiError, Validity, files, validity};

/// Log filters name this target, so it does not follow the module path.
const LOG_TARGET: &str = "rookery::net::pki::authority";

const DAY: Duration = Duration::from_hours(24);

/// The common name prefix of generated CAs.
const AUTHORITY_NAME: &str = "Rookery private CA";

/// Life of a server certificate: 825 days, the most that Apple's platforms accept.
const SERVER_LIFE: Duration = Duration::from_hours(825 * 24);

/// A server certificate is renewed when it expires within this time.
const SERVER_RENEWAL: Duration = Duration::from_hours(180 * 24);

/// The certificate and key files of the CA and the server.
pub(super) struct Paths {
    /// This node's CA certificate, possibly followed by other nodes' CAs; see [`super::joint`].
    pub(super) authority_certificate: PathBuf,
    pub(super) authority_key: PathBuf,
    server_certificate: PathBuf,
    pub(super) server_key: PathBuf,
}

impl Paths {
    pub(super) fn new(directory: &Path) -> Self {
        Self {
            authority_certificate: directory.join("ca.pem"),
            authority_key: directory.join("ca.key"),
            server_certificate: directory.join("server.pem"),
            server_key: server_key::path(directory),
        }
    }
}

/// Opens the PKI directory, and generates the CA and the server certificate if they are missing. Reissues the server
/// certificate if it expires soon, is not valid yet, or does not cover `names`. An existing CA's key and name never
/// change.
pub fn open_or_create(
    directory: &Path,
    names: &ServerNames,
    now: SystemTime,
) -> Result<ServerIdentity, ServerPkiError> {
    let paths = Paths::new(directory);
    files::create_directory(directory)?;
    match (paths.authority_certificate.exists(), paths.authority_key.exists()) {
        (true, true) => repair_authority(&paths, now),
        // A server certificate is issued only once the CA is complete. So the CA certificate was lost later, and
        // clients still trust that CA.
        (false, true) if paths.server_certificate.exists() => {
            return Err(ServerPkiError::HalfAuthority {
                present: paths.authority_key,
                missing: paths.authority_certificate,
            });
        }
        // The certificate is written last, so the first start was interrupted, or all certificates were deleted.
        (false, true) => {
            let kept = files::keep_unusable_key(&paths.authority_key)?;
            tracing::warn!(old_key = %kept.display(), "the CA's key has no certificate; generating a new CA");
            create_authority(&paths)?;
        }
        (false, false) => create_authority(&paths)?,
        (true, false) => {
            return Err(ServerPkiError::HalfAuthority {
                present: paths.authority_certificate,
                missing: paths.authority_key,
            });
        }
    }
    match usable_server(&paths, names, now) {
        Some(identity) => Ok(identity),
        None => issue_server(&paths, names, now),
    }
}

fn is_ipv4(name: &str) -> bool {
    name.parse::<Ipv4Addr>().is_ok()
}

/// Whether [`open_or_create`] would leave everything as it is. An incomplete CA is reported by the next start.
pub fn is_current(directory: &Path, names: &ServerNames, now: SystemTime) -> bool {
    let paths = Paths::new(directory);
    let is_complete = paths.authority_certificate.exists() && paths.authority_key.exists();
    !is_complete || usable_server(&paths, names, now).is_some()
}

/// Whether a generated server certificate must be replaced, because it is not valid yet or expires soon.
pub fn is_due_for_renewal(certificate: &CertificateDer<'_>, now: SystemTime) -> bool {
    let Some(now) = validity::trusted(now) else { return false };
    !Validity::of(certificate).is_some_and(|validity| validity.covers(now, SERVER_RENEWAL))
}

/// Reissues the CA certificate without an expiry if it does not cover the lifetime of a new server certificate. Earlier
/// releases issued CAs for 20 years from the current time, which may have been wrong.
///
/// The key and name stay the same, so devices that do not check dates keep trusting the server, and the others can be
/// given the new certificate. On failure the old certificate is kept.
fn repair_authority(paths: &Paths, now: SystemTime) {
    let Some(now) = validity::trusted(now) else { return };
    let read = || CertificateDer::from_pem_slice(&files::read(&paths.authority_certificate).ok()?).ok();
    let Some(old) = read() else { return };
    let Some(validity) = Validity::of(&old).filter(|validity| !validity.covers(now, SERVER_LIFE)) else {
        return;
    };
    let file = paths.authority_certificate.display();
    let problem = validity.problem(now).unwrap_or_else(|| "expires soon".to_owned());
    match renew_authority(paths, &old) {
        Ok(()) => tracing::warn!(
            target: LOG_TARGET,
            "the certificate of the private CA {problem}: {file} was reissued with the same key and no expiry; give \
             it to the clients that look at dates"
        ),
        Err(error) => tracing::error!(
            target: LOG_TARGET,
            error,
            "the certificate of the private CA {problem}, so clients that check dates reject the server; {file} could not \
             be reissued"
        ),
    }
}

fn renew_authority(paths: &Paths, old: &CertificateDer<'_>) -> Result<(), String> {
    let (_, parsed) = X509Certificate::from_der(old).map_err(|error| error.to_string())?;
    let name = parsed.subject().to_string();
    let common_name = name.strip_prefix("CN=").filter(|name| name.starts_with(AUTHORITY_NAME));
    let common_name = common_name.ok_or_else(|| format!("{name} was not made by this program"))?;
    let key_pem = Zeroizing::new(files::read(&paths.authority_key).map_err(|error| error.to_string())?);
    let key = std::str::from_utf8(&key_pem).map_err(|error| error.to_string())?;
    let key = KeyPair::from_pem(key).map_err(|error| error.to_string())?;
    if parsed.public_key().subject_public_key.data.as_ref() != key.public_key_raw() {
        return Err(format!("{} belongs to another certificate", paths.authority_key.display()));
    }
    let mut params = authority_params(common_name);
    params.serial_number = Some(random_serial_number());
    let certificate = params.self_signed(&key).map_err(|error| error.to_string())?;
    files::write(&paths.authority_certificate, certificate.pem().as_bytes(), files::PUBLIC)
        .map_err(|error| error.to_string())
}

/// rcgen derives the serial number from the key by default, but an issuer's serial numbers must be unique.
fn random_serial_number() -> SerialNumber {
    SerialNumber::from(rand::random::<u64>() >> 1)
}

fn create_authority(paths: &Paths) -> Result<(), ServerPkiError> {
    let issue_error = |error| ServerPkiError::Issue { path: paths.authority_certificate.clone(), error };
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(issue_error)?;
    // A short key digest distinguishes the CAs of several installations in a trust store.
    let digest = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, key.public_key_raw());
    let mark = hex::encode(&digest.as_ref()[..4]);
    let params = authority_params(&format!("{AUTHORITY_NAME} {mark}"));
    let certificate = params.self_signed(&key).map_err(issue_error)?;

    let key_pem = Zeroizing::new(key.serialize_pem());
    files::write(&paths.authority_key, key_pem.as_bytes(), files::SECRET)?;
    files::write(&paths.authority_certificate, certificate.pem().as_bytes(), files::PUBLIC)
}

fn authority_params(common_name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = distinguished_name(common_name);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params.not_before = rcgen::date_time_ymd(1970, 1, 1);
    params.not_after = rcgen::date_time_ymd(9999, 12, 31) + (DAY - Duration::from_secs(1));
    params
}

/// The server certificate on disk, unless it is missing, damaged, due for renewal, from another CA, or lacks a name;
/// then a new one is issued.
fn usable_server(paths: &Paths, names: &ServerNames, now: SystemTime) -> Option<ServerIdentity> {
    let identity = super::load(&paths.server_certificate, &paths.server_key).ok()?;
    let authority_pem = files::read(&paths.authority_certificate).ok()?;
    let authority = CertificateDer::from_pem_slice(&authority_pem).ok()?;
    let chain = &identity.key().cert;
    let from_this_authority = chain.last() == Some(&authority);
    let covered = subject_names(chain.first()?)?;
    let complete = names.0.iter().all(|name| covered.contains(name));
    let fresh = !is_due_for_renewal(chain.first()?, now);
    (fresh && from_this_authority && complete).then_some(identity)
}

fn issue_server(
    paths: &Paths,
    names: &ServerNames,
    now: SystemTime,
) -> Result<ServerIdentity, ServerPkiError> {
    let issue_error = |error| ServerPkiError::Issue { path: paths.server_certificate.clone(), error };
    let authority_pem = own_certificate(paths)?;
    let issuer = load_issuer(paths, &authority_pem)?;

    for name in &names.0 {
        CertificateParams::new([name.clone()]).map_err(|_| ServerPkiError::ServerName(name.clone()))?;
    }
    let mut params = CertificateParams::new(names.0.clone()).map_err(issue_error)?;
    // Mbed TLS 2 and BearSSL compare the host only with DNS names.
    for address in names.0.iter().filter(|name| is_ipv4(name)) {
        params.subject_alt_names.push(SanType::DnsName(address.as_str().try_into().map_err(issue_error)?));
    }
    params.serial_number = Some(random_serial_number());
    params.distinguished_name = distinguished_name("Rookery server");
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    params.use_authority_key_identifier_extension = true;
    match remaining_validity(paths, now) {
        Some(validity) => (params.not_before, params.not_after) = (validity.from, validity.to),
        None => set_server_validity(&mut params, now),
    }
    let key = ServerKey::read_or_create(&paths.server_key)?;
    let certificate = params.signed_by(&key, &issuer).map_err(issue_error)?;

    let mut chain_pem = certificate.pem().into_bytes();
    chain_pem.extend_from_slice(&authority_pem);
    files::write(&paths.server_certificate, &chain_pem, files::PUBLIC)?;
    ServerIdentity::from_pem(&chain_pem, key.pem().as_bytes(), &paths.server_certificate, &paths.server_key)
}

/// The validity of the current server certificate, unless it is due for renewal. A reissued certificate keeps these
/// dates, because some devices use their firmware's build date as the time.
fn remaining_validity(paths: &Paths, now: SystemTime) -> Option<Validity> {
    let current = CertificateDer::from_pem_slice(&files::read(&paths.server_certificate).ok()?).ok()?;
    Validity::of(&current).filter(|_| !is_due_for_renewal(&current, now))
}

/// This node's own CA certificate (the first in `ca.pem`), as PEM.
pub(super) fn own_certificate(paths: &Paths) -> Result<Vec<u8>, ServerPkiError> {
    let text = files::read(&paths.authority_certificate)?;
    let first = CertificateDer::from_pem_slice(&text)
        .map_err(|_| ServerPkiError::NoCertificate(paths.authority_certificate.clone()))?;
    Ok(pem::encode(pem::CERTIFICATE, &first).into_bytes())
}

/// The CA as an issuer: name from its certificate, key from its file.
fn load_issuer(paths: &Paths, authority_pem: &[u8]) -> Result<Issuer<'static, ServerKey>, ServerPkiError> {
    let certificate_path = &paths.authority_certificate;
    let certificate = CertificateDer::from_pem_slice(authority_pem)
        .map_err(|_| ServerPkiError::NoCertificate(certificate_path.clone()))?;
    let not_x509 = || ServerPkiError::NotX509(certificate_path.clone());
    let (_, parsed) = X509Certificate::from_der(&certificate).map_err(|_| not_x509())?;
    let common_name = parsed.subject().iter_common_name().next().and_then(|name| name.as_str().ok());
    let common_name = common_name.ok_or_else(not_x509)?;
    // A generated CA is self-signed. If its name were corrupt, it would issue certificates that no client accepts.
    let is_own =
        [parsed.subject(), parsed.issuer()].iter().any(|name| name.to_string().contains(AUTHORITY_NAME));
    if is_own && verify_signature(&parsed, &parsed).is_err() {
        return Err(ServerPkiError::DamagedAuthority(certificate_path.clone()));
    }

    let key_pem = Zeroizing::new(files::read(&paths.authority_key)?);
    let key_text =
        std::str::from_utf8(&key_pem).map_err(|_| ServerPkiError::NoKey(paths.authority_key.clone()))?;
    let key = ServerKey::from_pem(key_text)
        .ok_or_else(|| ServerPkiError::UnsupportedKey(paths.authority_key.clone()))?;
    // Check that the key belongs to the certificate.
    ServerIdentity::from_pem(authority_pem, &key_pem, certificate_path, &paths.authority_key)?;
    Ok(Issuer::new(authority_params(common_name), key))
}

/// The DNS names and IP addresses of a certificate, normalized like [`ServerNames`].
fn subject_names(certificate: &CertificateDer<'_>) -> Option<Vec<String>> {
    let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
    let extension = parsed.subject_alternative_name().ok()??;
    let names = extension.value.general_names.iter().filter_map(|name| match name {
        GeneralName::DNSName(name) => Some((*name).to_owned()),
        GeneralName::IPAddress(octets) => {
            let address = match <[u8; 4]>::try_from(*octets) {
                Ok(v4) => IpAddr::from(v4),
                Err(_) => IpAddr::from(<[u8; 16]>::try_from(*octets).ok()?),
            };
            Some(address.to_string())
        }
        _ => None,
    });
    Some(names.collect())
}

fn distinguished_name(common_name: &str) -> DistinguishedName {
    let mut name = DistinguishedName::new();
    name.push(DnType::CommonName, common_name);
    name
}

/// Valid from a day ago, so that clients whose clock is behind accept it at once.
fn set_server_validity(params: &mut CertificateParams, now: SystemTime) {
    let now = validity::trusted(now).unwrap_or_else(validity::earliest);
    let since_epoch = now.duration_since(UNIX_EPOCH).unwrap_or_default();
    let epoch = rcgen::date_time_ymd(1970, 1, 1);
    params.not_before = epoch + since_epoch.saturating_sub(DAY);
    params.not_after = epoch + since_epoch + SERVER_LIFE;
}

#[cfg(test)]
mod tests;

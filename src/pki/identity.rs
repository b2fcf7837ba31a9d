//! A certificate chain with its private key, as the TLS listeners use it.

use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rookery_engine::input::file;
use rustls::SignatureAlgorithm;
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use x509_parser::prelude::{FromDer, X509Certificate, X509Version};

use super::ServerPkiError;

/// The server's certificate chain and key. `Debug` shows no key.
#[derive(Clone)]
pub struct ServerIdentity {
    key: Arc<CertifiedKey>,
    not_after: SystemTime,
    /// The additional certificate for clients that need RSA.
    rsa: Option<Box<Self>>,
}

impl ServerIdentity {
    /// The chain and key, for rustls.
    pub fn key(&self) -> Arc<CertifiedKey> {
        Arc::clone(&self.key)
    }

    /// The additional RSA certificate.
    pub fn rsa(&self) -> Option<&Self> {
        self.rsa.as_deref()
    }

    /// Sets the additional RSA certificate.
    #[must_use]
    pub fn with_rsa(self, rsa: Option<Self>) -> Self {
        Self { rsa: rsa.map(Box::new), ..self }
    }

    /// Removes a root CA from the end of the chain. Clients already have it, and without it the server's first flight
    /// fits into a record of 1 KiB.
    #[must_use]
    pub fn without_root(mut self) -> Self {
        let has_root = matches!(&self.key.cert[..], [_, .., last] if is_self_issued(last));
        if has_root {
            Arc::make_mut(&mut self.key).cert.pop();
        }
        self
    }

    /// When the leaf certificate expires, or the additional RSA certificate if that is earlier.
    pub fn not_after(&self) -> SystemTime {
        self.rsa().map_or(self.not_after, |rsa| rsa.not_after.min(self.not_after))
    }

    /// Parses a PEM chain and key. The paths are used only in error messages.
    pub(super) fn from_pem(
        certificate_pem: &[u8],
        key_pem: &[u8],
        certificate_path: &Path,
        key_path: &Path,
    ) -> Result<Self, ServerPkiError> {
        let chain = CertificateDer::pem_slice_iter(certificate_pem)
            .collect::<Result<Vec<_>, _>>()
            .map_err(|error| pem_error(certificate_path, &error))?;
        let leaf = chain.first().ok_or_else(|| ServerPkiError::NoCertificate(certificate_path.to_owned()))?;
        let not_after =
            not_after(leaf).ok_or_else(|| ServerPkiError::NotX509(certificate_path.to_owned()))?;
        let private_key = match PrivateKeyDer::from_pem_slice(key_pem) {
            Ok(key) => key,
            Err(pem::Error::NoItemsFound) => return Err(ServerPkiError::NoKey(key_path.to_owned())),
            Err(error) => return Err(pem_error(key_path, &error)),
        };
        let key = certified_key(chain, private_key).map_err(|error| ServerPkiError::Mismatch {
            certificate: certificate_path.to_owned(),
            key: key_path.to_owned(),
            error,
        })?;
        Ok(Self { key: Arc::new(key), not_after, rsa: None })
    }
}

impl fmt::Debug for ServerIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ServerIdentity")
            .field("certificates", &self.key.cert.len())
            .field("not_after", &self.not_after)
            .finish_non_exhaustive()
    }
}

/// Loads the certificate chain (leaf first) and the key (PKCS#8, PKCS#1 or SEC1) that the operator gave (`--tls-cert`,
/// `--tls-key`).
pub fn load(certificate: &Path, key: &Path) -> Result<ServerIdentity, ServerPkiError> {
    let reading = |path: &Path| {
        let path = path.to_owned();
        |error| ServerPkiError::File { action: "read", path, error }
    };
    let certificate_pem = file::chain(certificate).map_err(reading(certificate))?.into_bytes();
    let key_pem = file::private_key(key).map_err(reading(key))?;
    ServerIdentity::from_pem(&certificate_pem, key_pem.as_bytes(), certificate, key)
}

/// As [`load`], but requires an RSA key.
pub fn load_rsa(certificate: &Path, key: &Path) -> Result<ServerIdentity, ServerPkiError> {
    let identity = load(certificate, key)?;
    if identity.key.key.algorithm() != SignatureAlgorithm::RSA {
        return Err(ServerPkiError::NotRsa(key.to_owned()));
    }
    Ok(identity)
}

/// Checks that the key belongs to the leaf. rustls cannot do that for X.509 version 1, which older releases of
/// `openssl x509 -req` write by default, and which a fleet from another broker may depend on.
fn certified_key(
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
) -> Result<CertifiedKey, rustls::Error> {
    let provider = rookery_tls::provider();
    let leaf = chain.first().and_then(|leaf| X509Certificate::from_der(leaf).ok());
    let public_key = leaf
        .filter(|(_, leaf)| leaf.version() == X509Version::V1)
        .map(|(_, leaf)| leaf.public_key().raw.to_vec());
    let Some(public_key) = public_key else { return CertifiedKey::from_der(chain, key, provider) };
    let key = provider.key_provider.load_private_key(key)?;
    if key.public_key().is_none_or(|own| own[..] != public_key[..]) {
        return Err(rustls::InconsistentKeys::KeyMismatch.into());
    }
    Ok(CertifiedKey::new(chain, key))
}

fn is_self_issued(certificate: &CertificateDer<'_>) -> bool {
    X509Certificate::from_der(certificate)
        .is_ok_and(|(_, parsed)| parsed.subject().as_raw() == parsed.issuer().as_raw())
}

/// The end of validity of a certificate, or `None` if it is not X.509.
pub(super) fn not_after(certificate: &CertificateDer<'_>) -> Option<SystemTime> {
    let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
    let seconds = parsed.validity().not_after.timestamp();
    let after_epoch = Duration::from_secs(u64::try_from(seconds).unwrap_or(0));
    UNIX_EPOCH.checked_add(after_epoch)
}

fn pem_error(path: &Path, error: &pem::Error) -> ServerPkiError {
    ServerPkiError::Pem { path: path.to_owned(), reason: error.to_string() }
}

//! The key of the generated server certificate.
//!
//! Devices may pin this key, so it outlives its certificates, and joining nodes receive it with the CA. An operator
//! rotates the key by replacing its file.

use std::path::{Path, PathBuf};

use rcgen::{KeyPair, PublicKeyData};
use rookery_engine::input::file;
use rustls::SignatureScheme;
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject;
use rustls::sign::Signer;
use x509_parser::prelude::{FromDer, SubjectPublicKeyInfo};
use zeroize::Zeroizing;

use super::{ServerPkiError, files};

/// A private key of the server or its CA, in any format and size that the listeners accept. rcgen's own key type
/// accepts fewer.
pub struct ServerKey {
    pem: Zeroizing<String>,
    public_key: Vec<u8>,
    algorithm: &'static rcgen::SignatureAlgorithm,
    signer: Box<dyn Signer>,
}

/// The key file in a PKI directory.
pub fn path(directory: &Path) -> PathBuf {
    directory.join("server.key")
}

impl ServerKey {
    /// Reads a key file.
    pub fn read(path: &Path) -> Result<Self, ServerPkiError> {
        let pem = file::private_key(path).map_err(|error| ServerPkiError::File {
            action: "read",
            path: path.to_owned(),
            error,
        })?;
        Self::from_pem(&pem).ok_or_else(|| ServerPkiError::UnsupportedKey(path.to_owned()))
    }

    /// Reads a key file, or writes a new key if the file is missing or unusable.
    pub(super) fn read_or_create(path: &Path) -> Result<Self, ServerPkiError> {
        match Self::read(path) {
            Ok(key) => return Ok(key),
            Err(error) if path.exists() => {
                // The key may be intact, for example if it was restored with the wrong owner.
                let kept = files::keep_unusable_key(path)?;
                tracing::warn!(
                    %error,
                    old_key = %kept.display(),
                    "generating a new server key; if devices pin the old key, restore it from another node or a backup"
                );
            }
            Err(_missing) => {}
        }
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
            .map_err(|error| ServerPkiError::Issue { path: path.to_owned(), error })?;
        files::write(path, Zeroizing::new(key.serialize_pem()).as_bytes(), files::SECRET)?;
        Self::read(path)
    }

    /// `None` if the text has no supported private key.
    pub fn from_pem(pem: &str) -> Option<Self> {
        let der = PrivateKeyDer::from_pem_slice(pem.as_bytes()).ok()?;
        let key = rookery_tls::provider().key_provider.load_private_key(der).ok()?;
        let algorithms = [
            (SignatureScheme::ECDSA_NISTP256_SHA256, &rcgen::PKCS_ECDSA_P256_SHA256),
            (SignatureScheme::ECDSA_NISTP384_SHA384, &rcgen::PKCS_ECDSA_P384_SHA384),
            (SignatureScheme::ED25519, &rcgen::PKCS_ED25519),
            (SignatureScheme::RSA_PKCS1_SHA256, &rcgen::PKCS_RSA_SHA256),
        ];
        let (signer, algorithm) = algorithms
            .into_iter()
            .find_map(|(scheme, algorithm)| Some((key.choose_scheme(&[scheme])?, algorithm)))?;
        let encoded = key.public_key()?;
        let (_, parsed) = SubjectPublicKeyInfo::from_der(&encoded).ok()?;
        let public_key = parsed.subject_public_key.data.to_vec();
        Some(Self { pem: Zeroizing::new(pem.to_owned()), public_key, algorithm, signer })
    }

    /// The private key, as PEM.
    pub fn pem(&self) -> &str {
        &self.pem
    }
}

impl PublicKeyData for ServerKey {
    fn der_bytes(&self) -> &[u8] {
        &self.public_key
    }

    fn algorithm(&self) -> &'static rcgen::SignatureAlgorithm {
        self.algorithm
    }
}

impl rcgen::SigningKey for ServerKey {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rcgen::Error> {
        self.signer.sign(message).map_err(|_failed| rcgen::Error::RemoteKeyError)
    }
}

//! How a command verifies the server: by a CA, or by the exact certificate that the server presents.
//!
//! Pinning the certificate needs neither a host name nor a CA. The CLI uses this to reach its own node, whatever the
//! certificate's issuer and name. It also works for self-signed servers.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use rookery_engine::input::file;
use rookery_engine::verify::certificate::is_authority;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::{ClientConfig, ConfigBuilder, RootCertStore};

use super::{SERVICE_DATA_DIR, data_dir};
use crate::arguments::ClientArguments;
use crate::error::CliError;

/// The first half of a client's TLS configuration: which servers are trusted.
pub type TrustingBuilder = ConfigBuilder<ClientConfig, rustls::client::WantsClientCert>;

/// The generated CA in a data directory.
const CA_FILE: &str = "pki/ca.pem";

/// The node's copy of the operator's server certificate in a data directory.
const PRESENTED_FILE: &str = "pki/presented.pem";

/// The files that a command trusts. Without any, it trusts the system's CAs.
pub struct TrustedFiles {
    pub ca_file: Option<PathBuf>,
    /// The local node's [`PRESENTED_FILE`], which may be missing.
    presented: Option<PathBuf>,
}

impl TrustedFiles {
    /// Selects `--ca-file` alone, or else the files of the data directory, or else those of the local service. The last
    /// apply even with `--token-file`, but not with `--endpoint`.
    pub fn find(arguments: &ClientArguments) -> Self {
        if arguments.ca_file.is_some() {
            return Self { ca_file: arguments.ca_file.clone(), presented: None };
        }
        if let Some(directory) = data_dir(arguments) {
            let (ca_file, presented) = (directory.join(CA_FILE), directory.join(PRESENTED_FILE));
            // A node that has always used the operator's certificate has no CA.
            let ca_file = if !ca_file.exists() && presented.exists() { presented.clone() } else { ca_file };
            return Self { ca_file: Some(ca_file), presented: Some(presented) };
        }
        let of_service = |file| arguments.endpoint.is_none().then(|| Path::new(SERVICE_DATA_DIR).join(file));
        Self {
            ca_file: of_service(CA_FILE).filter(|file| file.is_file()),
            presented: of_service(PRESENTED_FILE),
        }
    }
}

/// Trusts a server that presents a certificate from the [`TrustedFiles`], or one that a trusted CA has signed for the
/// server's name.
pub struct ServerTrust {
    files: TrustedFiles,
    system_roots: Arc<RootCertStore>,
    from_ca_file: Vec<CertificateDer<'static>>,
}

impl ServerTrust {
    /// Reads the CA file, or the system's CAs if there is none.
    ///
    /// # Errors
    /// When the file cannot be used.
    pub fn load(arguments: &ClientArguments) -> Result<Self, CliError> {
        let files = TrustedFiles::find(arguments);
        let from_ca_file = files.ca_file.as_deref().map(certificates).transpose()?.unwrap_or_default();
        let mut roots = RootCertStore::empty();
        if files.ca_file.is_none() {
            roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        }
        Ok(Self { files, system_roots: Arc::new(roots), from_ca_file })
    }

    /// Starts the configuration of one connection. The local node's certificate is read each time, because it may be
    /// renewed while a command runs. A damaged copy is ignored.
    ///
    /// # Errors
    /// When the CA file has an invalid certificate, or there is no certificate to trust.
    pub fn builder(&self) -> Result<TrustingBuilder, CliError> {
        let presented = self.files.presented.as_deref().and_then(|path| certificates(path).ok());
        let mut trusted = presented.unwrap_or_default();
        trusted.retain(|certificate| RootCertStore::empty().add(certificate.clone()).is_ok());
        trusted.extend_from_slice(&self.from_ca_file);
        if self.system_roots.is_empty() && trusted.is_empty() {
            return Err(CliError::NoAuthority);
        }
        rookery_tls::client_trusting(rookery_tls::api_client(), Arc::clone(&self.system_roots), trusted)
            .map_err(|error| match &self.files.ca_file {
                Some(path) => CliError::NotDone(format!("{}: {error}", path.display())),
                None => CliError::NotDone(error.to_string()),
            })
    }

    /// When a pinned certificate was last written.
    pub fn pinned_since(&self) -> Option<SystemTime> {
        let files = self.files.ca_file.iter().chain(&self.files.presented);
        files.filter_map(|path| pinned_since(path)).max()
    }
}

/// Reads the certificates in a file.
///
/// # Errors
/// If the file is unreadable or has no certificate.
pub fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, CliError> {
    let text = file::chain(path).map_err(CliError::reading(path))?;
    let chain = CertificateDer::pem_slice_iter(text.as_bytes()).collect::<Result<Vec<_>, _>>();
    chain.map_err(|error| CliError::NotDone(format!("{}: {error}", path.display())))
}

/// The file's modification time, if its first certificate is a server certificate rather than a CA.
fn pinned_since(path: &Path) -> Option<SystemTime> {
    let is_pinned = !is_authority(certificates(path).ok()?.first()?);
    is_pinned.then(|| file::expand(path).metadata().ok()?.modified().ok())?
}

//! How a command verifies the server: by a CA, or by the exact certificate that the server presents.
//!
//! Pinning the certificate needs neither a host name nor a CA. A pod uses this to reach its own node, whatever the
//! certificate's issuer and name. It also works for self-signed servers.

use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use rookery_engine::input::file;
use rookery_engine::verify::certificate::is_authority;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::{ClientConfig, ConfigBuilder, RootCertStore};

use crate::error::CliError;

/// The first half of a client's TLS configuration: which servers are trusted.
pub type TrustingBuilder = ConfigBuilder<ClientConfig, rustls::client::WantsClientCert>;

/// Trusts the server if it presents a certificate that is itself in `ca_file`, or one that a CA in that file has signed
/// for the name. Without a file, the system's CAs are used.
///
/// # Errors
/// When the file cannot be used, or there is no certificate to trust.
pub fn recognizing(ca_file: Option<&Path>) -> Result<TrustingBuilder, CliError> {
    let mut roots = RootCertStore::empty();
    let trusted = ca_file.map(certificates).transpose()?.unwrap_or_default();
    if ca_file.is_none() {
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    }
    if roots.is_empty() && trusted.is_empty() {
        return Err(CliError::NoAuthority);
    }
    rookery_tls::client_trusting(Arc::new(roots), trusted).map_err(|error| match ca_file {
        Some(path) => CliError::NotDone(format!("{}: {error}", path.display())),
        None => CliError::NotDone(error.to_string()),
    })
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
pub fn pinned_since(path: &Path) -> Option<SystemTime> {
    let is_pinned = !is_authority(certificates(path).ok()?.first()?);
    is_pinned.then(|| file::expand(path).metadata().ok()?.modified().ok())?
}

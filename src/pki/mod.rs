//! The server certificate, either generated on the first start or supplied by the operator.
//!
//! [`identity`] loads a certificate and its key. [`authority`] generates the private CA, and a server certificate for
//! the machine's [`names`]. [`joint`] gives all nodes of a cluster the same CA. [`files`] writes files atomically, and
//! [`validity`] checks validity periods. [`server_key`] keeps the server's key stable. [`presented`] copies the
//! operator's certificate for the local CLI. [`chain`] finds the first certificate to expire.
//!
//! | File in `<data-dir>/pki/` | Content | Mode |
//! | --- | --- | --- |
//! | `ca.pem` | the CAs that clients must trust: this node's, then any different ones of other nodes | 0644 |
//! | `ca.key` | its key | 0600 |
//! | `server.pem` | server certificate, then the CA's, which is not sent to clients | 0644 |
//! | `server.key` | its key | 0600 |
//! | `presented.pem` | the operator's certificate that is in use, without its chain | 0644 |

pub mod authority;
pub mod chain;
pub mod files;
pub mod identity;
pub mod joint;
pub mod names;
pub mod presented;
pub mod server_key;
pub mod validity;

pub use authority::{is_current, is_due_for_renewal, open_or_create};
pub use identity::{ServerIdentity, load, load_rsa};
pub use names::ServerNames;
pub use validity::Validity;

use std::io;
use std::path::PathBuf;

use thiserror::Error;

/// Why the server has no usable certificate. Every message names the file and what is expected of it.
#[derive(Debug, Error)]
pub enum ServerPkiError {
    /// A file could not be read or written.
    #[error("cannot {action} {}: {error}", path.display())]
    File {
        /// `read`, `write` or `create`.
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        error: io::Error,
    },
    /// A certificate file without a certificate.
    #[error("{}: expected at least one PEM section CERTIFICATE, found none", .0.display())]
    NoCertificate(PathBuf),
    /// The private CA's certificate does not match its own signature.
    #[error("{}: the certificate is damaged; restore it from another node, a client or a backup", .0.display())]
    DamagedAuthority(PathBuf),
    /// A key file without a key.
    #[error(
        "{}: expected one PEM section PRIVATE KEY (PKCS#8), RSA PRIVATE KEY (PKCS#1) or EC PRIVATE KEY \
         (SEC1), not encrypted, found none",
        .0.display()
    )]
    NoKey(PathBuf),
    /// A key of an unsupported type or size.
    #[error("{}: the key must be RSA (2048 bits or more), ECDSA P-256 or P-384, or Ed25519", .0.display())]
    UnsupportedKey(PathBuf),
    /// A PEM section that cannot be decoded.
    #[error("{}: PEM cannot be decoded: {reason}", path.display())]
    Pem { path: PathBuf, reason: String },
    /// A certificate that is not X.509.
    #[error("{}: certificate is not valid X.509 DER", .0.display())]
    NotX509(PathBuf),
    /// Certificate and key do not belong together, or the key's algorithm is not supported.
    #[error(
        "{} and {}: the key must be RSA (2048 bits or more), ECDSA P-256, P-384 or P-521, or Ed25519, and \
         belong to the first certificate: {error}",
        certificate.display(),
        key.display()
    )]
    Mismatch {
        /// The certificate file.
        certificate: PathBuf,
        /// The key file.
        key: PathBuf,
        error: rustls::Error,
    },
    /// The additional RSA certificate has another type of key.
    #[error("{}: security.tls_rsa_key must be an RSA key", .0.display())]
    NotRsa(PathBuf),
    /// The CA's certificate or key is missing. The CA is not regenerated, because clients trust it.
    #[error(
        "{} exists but {} does not: restore it, or remove the directory to make a new CA that clients must \
         be given again",
        present.display(),
        missing.display()
    )]
    HalfAuthority { present: PathBuf, missing: PathBuf },
    /// A configured server name that is not allowed in a certificate.
    #[error("server name {0:?} must be a DNS name or an IP address")]
    ServerName(String),
    /// The certificate library failed.
    #[error("cannot make a certificate for {}: {error}", path.display())]
    Issue {
        /// The file that was being generated.
        path: PathBuf,
        error: rcgen::Error,
    },
}

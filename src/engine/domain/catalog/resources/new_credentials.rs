//! Certificates and passwords as commands carry them.

use std::sync::Arc;

use crate::domain::credential::{CertificateDigest, Fingerprint};
use crate::domain::id::PasswordId;

/// A certificate to add; `digest` and `fingerprint` were computed from the text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewCertificate {
    /// SHA-256 of the DER form of the first certificate in the text (U-A4).
    pub digest: CertificateDigest,
    /// The identifier in the API.
    pub fingerprint: Fingerprint,
    /// The certificates in the uploaded PEM text. Any other content is discarded (U-A4).
    pub certificate_data: Arc<str>,
}

/// A password to add, hashed by the proposer.
#[derive(Clone, PartialEq, Eq)]
pub struct NewPassword {
    pub id: PasswordId,
    /// The hash in PHC string format.
    pub hash: Arc<str>,
}

impl std::fmt::Debug for NewPassword {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("NewPassword").field("id", &self.id).finish_non_exhaustive()
    }
}

/// Credentials given while creating an entity.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NewCredentials {
    pub certificates: Vec<NewCertificate>,
    pub password: Option<NewPassword>,
}

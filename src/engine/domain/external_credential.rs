//! A session's record of the issuer or authenticator that authenticated its client.

use smol_str::SmolStr;

use super::label_source::LabelSource;

/// The service that authenticated an external identity.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum IdentitySource {
    /// An issuer, by its URL: a subject is unique only within one `iss`, whatever the issuer is named here.
    Issuer(SmolStr),
    /// An authenticator, by its name.
    Authenticator(SmolStr),
}

/// The credential of an externally authenticated session. The session ends when no binding matches the credential.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct ExternalCredential {
    /// The issuer or authenticator.
    pub source: IdentitySource,
    /// A digest of the settings that decided who may connect, and as whom.
    pub binding_digest: [u8; 32],
    /// Whether the client may use its device only because of `adopt: true`.
    pub is_adopted: bool,
    /// The labels that the client proved. [`LabelSource::Device`] for a backend, and before format 5.
    pub labels: LabelSource,
}

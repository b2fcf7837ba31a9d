//! Certificates and passwords of registries, devices and brokers.
//!
//! This file has only the records and their validation. Verifying certificates and hashing passwords are expensive and
//! need libraries, so they happen before a command is proposed.

use std::fmt;
use std::sync::Arc;

use super::certificate_expiry::CertificateExpiry;
use super::certificate_text::CertificateText;
use super::external_credential::ExternalCredential;
use super::hex;
use super::id::{PasswordId, TokenId};
use super::label_source::LabelSource;
use super::timestamp::Timestamp;

/// Minimum password length in characters, as in Yandex IoT Core.
pub const PASSWORD_CHARACTERS_MIN: usize = 14;

/// Longest password, in bytes (U-A6).
pub const PASSWORD_BYTES_MAX: usize = 128;

/// How many of the four character groups a password must use.
pub const PASSWORD_GROUPS_MIN: usize = 3;

/// SHA-256 of a certificate's DER form, which identifies the certificate internally (U-A5).
pub type CertificateDigest = [u8; 32];

/// The public identifier of a certificate: 40 lower-case hex digits, SHA-1 of the DER form (U-A5).
#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Fingerprint([u8; 20]);

/// Why a string is not a valid fingerprint.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FingerprintError {
    /// Not 40 hex digits after removing `:`.
    #[error("must be 40 hex digits, optionally separated by ':' (got {text:?})")]
    BadForm {
        /// The text, shortened to 64 characters.
        text: String,
    },
}

impl Fingerprint {
    pub fn from_sha1(digest: &[u8; 20]) -> Self {
        Self(*digest)
    }

    /// Parses a fingerprint from user input. Upper case and `:` separators are accepted (U-A5).
    ///
    /// # Errors
    /// [`FingerprintError`] if the rest is not 40 hex digits.
    pub fn parse(text: &str) -> Result<Self, FingerprintError> {
        let digits: String = text.chars().filter(|c| *c != ':').map(|c| c.to_ascii_lowercase()).collect();
        Self::from_digits(&digits)
            .ok_or_else(|| FingerprintError::BadForm { text: text.chars().take(64).collect() })
    }

    /// Reads the output of [`fmt::Display`], which is also the stored form.
    pub fn from_digits(digits: &str) -> Option<Self> {
        hex::decode(digits).map(Self)
    }
}

impl fmt::Display for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(&self.0))
    }
}

impl fmt::Debug for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Fingerprint(\"{self}\")")
    }
}

/// A client certificate. A client that proves possession of the key authenticates as the certificate's owner.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Certificate {
    /// The internal lookup key.
    pub digest: CertificateDigest,
    /// The identifier in the API.
    pub fingerprint: Fingerprint,
    /// The certificates in the uploaded PEM text. They are returned byte for byte, because Terraform compares them.
    pub certificate_data: CertificateText,
    pub created_at: Timestamp,
    /// The time of the last accepted CONNECT with this certificate.
    pub last_used_at: Option<Timestamp>,
    /// The fields of a [`CertificateExpiry`], whose padding would not fit. They are derived from `certificate_data`, so
    /// snapshots and the state hash omit them.
    not_after_s: i64,
    lifetime_s: i32,
}

// With the two counters of its `Arc`, a certificate must stay within the allocator's size class of 128 bytes.
const _: () = assert!(size_of::<Certificate>() <= 112);

impl Certificate {
    /// An unused certificate. Parses the expiry.
    pub fn new(
        digest: CertificateDigest,
        fingerprint: Fingerprint,
        text: &str,
        created_at: Timestamp,
    ) -> Self {
        let CertificateExpiry { not_after_s, lifetime_s } =
            CertificateExpiry::of_pem(text).unwrap_or(CertificateExpiry::UNKNOWN);
        let certificate_data = CertificateText::new(text);
        Self {
            digest,
            fingerprint,
            certificate_data,
            created_at,
            last_used_at: None,
            not_after_s,
            lifetime_s,
        }
    }

    /// A copy with another PEM text, and the expiry of that text.
    #[must_use]
    pub fn with_text(&self, text: &str) -> Self {
        let unused = Self::new(self.digest, self.fingerprint.clone(), text, self.created_at);
        Self { last_used_at: self.last_used_at, ..unused }
    }

    /// `None` if the text has no readable certificate, as after an import by digest.
    pub fn expiry(&self) -> Option<CertificateExpiry> {
        let expiry = CertificateExpiry { not_after_s: self.not_after_s, lifetime_s: self.lifetime_s };
        (expiry != CertificateExpiry::UNKNOWN).then_some(expiry)
    }
}

/// A password of an entity, as its salted hash only.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Password {
    /// Names the password in the API.
    pub id: PasswordId,
    /// The hash in PHC string format, opaque here.
    pub hash: Arc<str>,
    pub created_at: Timestamp,
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Password")
            .field("id", &self.id)
            .field("created_at", &self.created_at)
            .finish_non_exhaustive()
    }
}

/// Which credential a session authenticated with; removing it ends the session (U-A11).
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum CredentialReference {
    Certificate(CertificateDigest),
    Password(PasswordId),
    /// An API token that acts on behalf of the registry or broker.
    Token(TokenId),
    /// A JWT, or a password that an authentication service accepted.
    External(Arc<ExternalCredential>),
}

impl CredentialReference {
    /// The labels that topic rules see for a session with this credential.
    #[inline]
    pub fn labels(&self) -> &LabelSource {
        match self {
            Self::Certificate(_) | Self::Password(_) => &LabelSource::Operator,
            Self::Token(_) => &LabelSource::Device,
            Self::External(credential) => &credential.labels,
        }
    }
}

/// Why a password is rejected. The password itself is never part of the error.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PasswordError {
    /// Shorter than [`PASSWORD_CHARACTERS_MIN`] characters.
    #[error("must have at least {PASSWORD_CHARACTERS_MIN} characters (got {characters})")]
    TooShort { characters: usize },
    /// Longer than [`PASSWORD_BYTES_MAX`] bytes.
    #[error("must have at most {PASSWORD_BYTES_MAX} bytes (got {bytes})")]
    TooLong { bytes: usize },
    /// Too few of the groups: lower-case Latin, upper-case Latin, digits, special characters.
    #[error(
        "must have characters of at least {PASSWORD_GROUPS_MIN} of the groups \
         lower-case letters, upper-case letters, digits, special characters (got {groups})"
    )]
    TooPlain {
        /// The number of character groups in the password.
        groups: usize,
    },
}

/// Validates a new password (U-A6). Characters outside printable ASCII belong to no character group.
///
/// # Errors
/// [`PasswordError`] naming the broken rule.
pub fn check_password(password: &str) -> Result<(), PasswordError> {
    if password.len() > PASSWORD_BYTES_MAX {
        return Err(PasswordError::TooLong { bytes: password.len() });
    }
    let characters = password.chars().count();
    if characters < PASSWORD_CHARACTERS_MIN {
        return Err(PasswordError::TooShort { characters });
    }
    let is_special = |c: char| c.is_ascii_punctuation() || c == ' ';
    let groups = [
        password.contains(|c: char| c.is_ascii_lowercase()),
        password.contains(|c: char| c.is_ascii_uppercase()),
        password.contains(|c: char| c.is_ascii_digit()),
        password.contains(is_special),
    ];
    let groups = groups.into_iter().filter(|used| *used).count();
    if groups < PASSWORD_GROUPS_MIN {
        return Err(PasswordError::TooPlain { groups });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn official_sample_passwords_pass() {
        for password in ["Passw0rdForDevice", "0123456789_abcd", "1Test2Sample3Password!"] {
            assert_eq!(check_password(password), Ok(()), "{password}");
        }
    }

    #[test]
    fn short_long_and_plain_passwords_are_refused() {
        assert_eq!(check_password("my-password1"), Err(PasswordError::TooShort { characters: 12 }));
        assert_eq!(check_password("onlylowercase1234"), Err(PasswordError::TooPlain { groups: 2 }));
        assert_eq!(check_password(&"Aa1".repeat(43)), Err(PasswordError::TooLong { bytes: 129 }));
        // Letters outside ASCII are allowed and count in no group.
        assert_eq!(check_password("парольпароль12"), Err(PasswordError::TooPlain { groups: 1 }));
    }

    #[test]
    fn fingerprints_are_read_in_any_usual_notation() {
        let plain = Fingerprint::from_sha1(&[0xab; 20]);
        assert_eq!(plain.to_string(), "ab".repeat(20));
        assert_eq!(Fingerprint::parse(&["AB"; 20].join(":")), Ok(plain));
        let digits = "0123456789abcdef00ff10fe0123456789abcdef";
        assert_eq!(Fingerprint::parse(digits).map(|it| it.to_string()).as_deref(), Ok(digits));
        assert!(Fingerprint::parse(&"+a".repeat(20)).is_err());
        assert!(Fingerprint::parse("ab").is_err());
        assert!(Fingerprint::parse(&"zz".repeat(20)).is_err());
    }

    #[test]
    fn debug_output_of_a_password_hides_its_hash() {
        let password = Password {
            id: PasswordId::new("p"),
            hash: "$argon2id$secret".into(),
            created_at: Timestamp::default(),
        };
        assert!(!format!("{password:?}").contains("argon2id"));
    }
}

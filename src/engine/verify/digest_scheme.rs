//! The salted SHA-2 digests of other brokers, and their description in a [wrapped](super::wrapped) hash.

use aws_lc_rs::digest;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;

pub(super) const WRAPPED_PREFIX: &str = "$rookery-wrapped$";

/// The function of a one-round hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DigestAlgorithm {
    Sha256,
    Sha512,
}

impl DigestAlgorithm {
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Sha256 => "sha256",
            Self::Sha512 => "sha512",
        }
    }

    pub fn output_bytes(self) -> usize {
        self.function().output_len()
    }

    fn function(self) -> &'static digest::Algorithm {
        match self {
            Self::Sha256 => &digest::SHA256,
            Self::Sha512 => &digest::SHA512,
        }
    }
}

/// Whether the salt precedes or follows the password. An unsalted hash has an empty salt in either position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SaltPosition {
    Prefix,
    Suffix,
}

impl SaltPosition {
    const fn as_str(self) -> &'static str {
        match self {
            Self::Prefix => "prefix",
            Self::Suffix => "suffix",
        }
    }
}

/// How another broker computed the digest of one password.
#[derive(Clone)]
pub struct DigestScheme {
    pub algorithm: DigestAlgorithm,
    pub position: SaltPosition,
    pub salt: Vec<u8>,
}

impl DigestScheme {
    /// Splits the text after [`WRAPPED_PREFIX`] into the scheme and the outer hash; `None` if it is damaged.
    pub(super) fn split(text: &str) -> Option<(Self, &str)> {
        let (end, _) = text.match_indices('$').nth(2)?;
        let (fields, outer) = text.split_at(end);
        let mut fields = fields.split('$');
        let (algorithm, position) = (fields.next(), fields.next());
        let algorithm = [DigestAlgorithm::Sha256, DigestAlgorithm::Sha512]
            .into_iter()
            .find(|it| Some(it.as_str()) == algorithm);
        let position =
            [SaltPosition::Prefix, SaltPosition::Suffix].into_iter().find(|it| Some(it.as_str()) == position);
        let salt = fields.next().and_then(|digits| STANDARD_NO_PAD.decode(digits).ok());
        Some((Self { algorithm: algorithm?, position: position?, salt: salt? }, outer))
    }

    pub(super) fn digest(&self, password: &[u8]) -> digest::Digest {
        let parts = match self.position {
            SaltPosition::Prefix => [&self.salt[..], password],
            SaltPosition::Suffix => [password, &self.salt[..]],
        };
        let mut context = digest::Context::new(self.algorithm.function());
        parts.into_iter().for_each(|part| context.update(part));
        context.finish()
    }

    /// The stored text before the outer hash.
    pub(super) fn header(&self) -> String {
        let (algorithm, position) = (self.algorithm.as_str(), self.position.as_str());
        format!("{WRAPPED_PREFIX}{algorithm}${position}${}", STANDARD_NO_PAD.encode(&self.salt))
    }
}

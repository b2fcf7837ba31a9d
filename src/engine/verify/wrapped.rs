//! Makes the one-round SHA-2 hashes of other brokers safe to store, without knowing their passwords.
//!
//! The imported digest takes the place of the password in Argon2id, and is then discarded. To verify a password, a node
//! computes that digest first. The stored text is `$rookery-wrapped$ALGORITHM$POSITION$SALT`, with the salt in Base64,
//! followed by the Argon2id hash.

use thiserror::Error;
use zeroize::Zeroizing;

pub use super::digest_scheme::{DigestAlgorithm, DigestScheme, SaltPosition};
use super::hash::{Hasher, matches};

/// With a longer salt, the text would exceed the limit for stored hashes.
const SALT_BYTES_MAX: usize = 256;

/// Why a one-round hash cannot be wrapped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum OneRoundError {
    #[error("must have a digest of {expected} bytes (got {bytes})")]
    DigestLength { expected: usize, bytes: usize },
    #[error("must have a salt of at most {SALT_BYTES_MAX} bytes (got {bytes})")]
    SaltTooLong { bytes: usize },
}

/// A hash of one round of SHA-2. It is too easy to brute-force, and must not be stored or shown.
#[derive(Clone)]
pub struct OneRoundHash {
    scheme: DigestScheme,
    digest: Zeroizing<Vec<u8>>,
}

impl OneRoundHash {
    /// # Errors
    /// [`OneRoundError`].
    pub fn new(scheme: DigestScheme, digest: Vec<u8>) -> Result<Self, OneRoundError> {
        let (digest, expected) = (Zeroizing::new(digest), scheme.algorithm.output_bytes());
        if digest.len() != expected {
            return Err(OneRoundError::DigestLength { expected, bytes: digest.len() });
        }
        if scheme.salt.len() > SALT_BYTES_MAX {
            return Err(OneRoundError::SaltTooLong { bytes: scheme.salt.len() });
        }
        Ok(Self { scheme, digest })
    }

    /// The text to store, which costs one Argon2id hash. Only a cluster that writes format 10 accepts it.
    pub fn wrap(&self, hasher: &Hasher) -> Option<String> {
        Some(self.scheme.header() + &hasher.hash(&self.digest)?)
    }

    /// Whether `stored` is a result of [`Self::wrap`] for this hash.
    pub fn is_wrapped_in(&self, stored: &str) -> bool {
        let outer = stored.strip_prefix(&self.scheme.header());
        outer.is_some_and(|outer| outer.starts_with("$argon2id$") && matches(&self.digest, outer))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verify::digest_scheme::WRAPPED_PREFIX;
    use crate::verify::hash::{HashCost, fast_hash};
    use crate::verify::stored::{StoredHash, StoredHashError};

    fn one_round(salt: &[u8], password: &[u8]) -> Result<OneRoundHash, OneRoundError> {
        let (algorithm, position) = (DigestAlgorithm::Sha256, SaltPosition::Suffix);
        let scheme = DigestScheme { algorithm, position, salt: salt.to_vec() };
        let digest = scheme.digest(password).as_ref().to_vec();
        OneRoundHash::new(scheme, digest)
    }

    fn wrapped(hash: &OneRoundHash) -> String {
        hash.wrap(&Hasher::new(HashCost { memory_kib: 8, passes: 1 }).unwrap()).unwrap()
    }

    #[test]
    fn only_the_password_matches_and_not_its_digest() {
        for salt in [&b""[..], b"a$b", &[0xff; SALT_BYTES_MAX]] {
            let hash = one_round(salt, b"secret").unwrap();
            let stored = wrapped(&hash);
            assert!(matches(b"secret", &stored), "{stored}");
            assert!(!matches(b"secres", &stored) && !matches(&hash.digest, &stored), "{stored}");
        }
        let error = one_round(&[0; SALT_BYTES_MAX + 1], b"secret").err();
        assert_eq!(error, Some(OneRoundError::SaltTooLong { bytes: 257 }));
    }

    #[test]
    fn a_stored_text_is_recognized_only_by_the_hash_that_it_wraps() {
        let stored = wrapped(&one_round(b"salt", b"secret").unwrap());
        for (salt, password, expected) in [
            ("salt", "secret", true),
            ("salt", "other", false),
            ("tsalt", "secre", false),
            ("", "secretsalt", false),
        ] {
            let hash = one_round(salt.as_bytes(), password.as_bytes()).unwrap();
            assert_eq!(hash.is_wrapped_in(&stored), expected, "{salt} {password}");
        }
    }

    #[test]
    fn the_outer_hash_must_be_argon2id_within_the_cost_limit() {
        let hash = one_round(b"salt", b"secret").unwrap();
        let (stored, header) = (wrapped(&hash), hash.scheme.header());
        let damaged = [
            WRAPPED_PREFIX.to_owned(),
            header.clone(),
            format!("{header}{stored}"),
            format!("{header}{}", fast_hash(&crate::verify::generate::password()).unwrap()),
            stored.replace("sha256", "md5"),
            stored.replace("suffix", "disable"),
            stored.replace("c2FsdA", "c2F*dA"),
        ];
        for text in damaged {
            assert_eq!(StoredHash::parse(&text).err(), Some(StoredHashError::Damaged), "{text}");
        }
        assert_eq!(
            StoredHash::parse(&stored.replace("t=1", "t=17")).err(),
            Some(StoredHashError::TooExpensive)
        );
    }
}

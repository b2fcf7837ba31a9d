//! The secret that an issuer shares with Rookery to sign tokens with HMAC (RFC 7518, section 3.2).
//!
//! These algorithms are a separate type from [`super::jwks::JwtAlgorithm`], so a public key is never used as a secret.

use aws_lc_rs::hmac;

/// A supported HMAC algorithm.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HmacAlgorithm {
    Hs256,
    Hs384,
    Hs512,
}

impl HmacAlgorithm {
    /// All algorithms, the one with the shortest hash first.
    pub const ALL: [Self; 3] = [Self::Hs256, Self::Hs384, Self::Hs512];

    /// Parses the value of `alg`.
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|algorithm| algorithm.name() == name)
    }

    /// The value of `alg`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Hs256 => "HS256",
            Self::Hs384 => "HS384",
            Self::Hs512 => "HS512",
        }
    }

    /// The size of the hash, which RFC 7518 requires of the secret too.
    pub fn hash_bytes(self) -> usize {
        self.function().digest_algorithm().output_len()
    }

    fn function(self) -> hmac::Algorithm {
        match self {
            Self::Hs256 => hmac::HMAC_SHA256,
            Self::Hs384 => hmac::HMAC_SHA384,
            Self::Hs512 => hmac::HMAC_SHA512,
        }
    }
}

/// A secret, prepared for each algorithm that it may be used with.
pub struct SharedSecret(Vec<(HmacAlgorithm, hmac::Key)>);

impl SharedSecret {
    /// Unless `allows_short` is set, the secret is used only for algorithms whose hash is not longer than the secret.
    pub fn new(secret: &[u8], allows_short: bool) -> Self {
        let usable =
            HmacAlgorithm::ALL.into_iter().filter(|it| allows_short || secret.len() >= it.hash_bytes());
        Self(usable.map(|algorithm| (algorithm, hmac::Key::new(algorithm.function(), secret))).collect())
    }

    /// The key for an algorithm; `None` if the secret is too short for that algorithm.
    pub fn key(&self, algorithm: HmacAlgorithm) -> Option<&hmac::Key> {
        self.0.iter().find(|(usable, _)| *usable == algorithm).map(|(_, key)| key)
    }
}

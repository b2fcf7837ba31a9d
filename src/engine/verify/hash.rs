//! Hashes new passwords. [`super::stored`] parses these and imported hashes.
//!
//! A password that a person chose gets Argon2id, which is slow on purpose (tens of milliseconds with the default cost).
//! Compute it on the threads of [`super::pool`], never on one that serves connections. A password that Rookery
//! generated cannot be guessed at any speed, and gets a [`fast_hash`].

use argon2::password_hash::PasswordHasher;
use argon2::{Algorithm, Argon2, Params, Version};
use aws_lc_rs::hmac;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use rand::Rng as _;
use thiserror::Error;

use super::generate::has_generated_form;
use super::stored::{FAST_PREFIX, MEMORY_KIB_MAX, PASSES_MAX, StoredHash};

/// Bytes of salt (RFC 9106 recommends 16).
const SALT_BYTES: usize = 16;

/// The Argon2id cost parameters for new hashes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HashCost {
    /// Memory in KiB, 8..=65536. Default 19456 (19 MiB, OWASP's minimum for two passes).
    pub memory_kib: u32,
    /// Passes over the memory, 1..=16. Default 2.
    pub passes: u32,
}

impl HashCost {
    /// The memory that computing one hash takes.
    pub fn memory_bytes(self) -> u64 {
        u64::from(self.memory_kib) * 1024
    }
}

impl Default for HashCost {
    fn default() -> Self {
        Self { memory_kib: 19 * 1024, passes: 2 }
    }
}

/// A cost parameter is out of range.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error(
    "password hash cost must have memory_kib in 8..={MEMORY_KIB_MAX} and passes in 1..={PASSES_MAX} \
     (got {} and {})",
    .0.memory_kib, .0.passes
)]
pub struct HashCostError(pub HashCost);

/// Hashes passwords at a fixed cost.
#[derive(Clone, Debug)]
pub struct Hasher {
    argon2: Argon2<'static>,
}

impl Hasher {
    /// A hasher for new passwords.
    pub fn new(cost: HashCost) -> Result<Self, HashCostError> {
        let error = HashCostError(cost);
        if cost.memory_kib > MEMORY_KIB_MAX || cost.passes > PASSES_MAX {
            return Err(error);
        }
        let params = Params::new(cost.memory_kib, cost.passes, 1, None).map_err(|_| error)?;
        Ok(Self { argon2: Argon2::new(Algorithm::Argon2id, Version::V0x13, params) })
    }

    /// Hashes a password with a random salt, and returns a PHC string. `None` only for a password of 4 GiB or more,
    /// which the password policy rules out.
    pub fn hash(&self, password: &[u8]) -> Option<String> {
        let mut salt = [0; SALT_BYTES];
        rand::rng().fill_bytes(&mut salt);
        let hash = self.argon2.hash_password_with_salt(password, &salt).ok()?;
        Some(hash.to_string())
    }

    /// A dummy hash that matches no known password, but takes as long to verify as a real one. It consists of random
    /// bytes, so creating it is cheap.
    pub fn decoy(&self) -> String {
        let random = |bytes: usize| {
            let mut random = vec![0; bytes];
            rand::rng().fill_bytes(&mut random);
            STANDARD_NO_PAD.encode(random)
        };
        let (params, version) = (self.argon2.params(), u32::from(Version::V0x13));
        let (memory, passes, lanes) = (params.m_cost(), params.t_cost(), params.p_cost());
        let (salt, output) = (random(SALT_BYTES), random(Params::DEFAULT_OUTPUT_LEN));
        format!("$argon2id$v={version}$m={memory},t={passes},p={lanes}${salt}${output}")
    }
}

/// The salted HMAC-SHA-256 of a password that the caller knows to come from Rookery's generator. Returns `None` if the
/// generator cannot have produced the password. Only a cluster that writes format 5 can store the result.
pub fn fast_hash(generated: &str) -> Option<String> {
    has_generated_form(generated).then(|| {
        let mut salt = [0; SALT_BYTES];
        rand::rng().fill_bytes(&mut salt);
        let output = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &salt), generated.as_bytes());
        format!("{FAST_PREFIX}{}${}", STANDARD_NO_PAD.encode(salt), STANDARD_NO_PAD.encode(output))
    })
}

/// Whether a stored hash is a [`fast_hash`].
pub fn is_fast(stored: &str) -> bool {
    stored.starts_with(FAST_PREFIX)
}

/// Verifies a password with the stored hash's own algorithm and cost. An invalid or too expensive hash never matches.
pub fn matches(password: &[u8], stored: &str) -> bool {
    StoredHash::parse(stored).is_ok_and(|hash| hash.matches(password))
}

/// Whether a stored hash has a supported format and an acceptable cost.
pub fn is_usable(stored: &str) -> bool {
    StoredHash::parse(stored).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cheap() -> Hasher {
        Hasher::new(HashCost { memory_kib: 8, passes: 1 }).unwrap()
    }

    #[test]
    fn a_hash_matches_its_password_only_and_is_salted() {
        let (first, second) =
            (cheap().hash(b"Passw0rdForDevice").unwrap(), cheap().hash(b"Passw0rdForDevice").unwrap());
        assert_ne!(first, second);
        assert!(first.starts_with("$argon2id$v=19$m=8,t=1,p=1$"), "{first}");
        assert!(matches(b"Passw0rdForDevice", &first));
        assert!(!matches(b"Passw0rdForDevicf", &first));
    }

    #[test]
    fn a_fast_hash_is_salted_and_only_for_generated_passwords() {
        let password = crate::verify::generate::password();
        let (first, second) = (fast_hash(&password).unwrap(), fast_hash(&password).unwrap());
        assert_ne!(first, second);
        assert!(is_fast(&first) && matches(password.as_bytes(), &first));
        assert!(!matches(&password.as_bytes()[1..], &first));
        assert_eq!(fast_hash("Passw0rdForDevice"), None);
    }

    #[test]
    fn a_decoy_has_the_form_and_cost_of_a_real_hash_and_matches_nothing() {
        let (decoy, real) = (cheap().decoy(), cheap().hash(b"Passw0rdForDevice").unwrap());
        assert_eq!(decoy.len(), real.len());
        assert!(is_usable(&decoy), "{decoy}");
        assert!(!matches(b"Passw0rdForDevice", &decoy));
        assert_ne!(decoy, cheap().decoy());
    }

    #[test]
    fn invalid_or_too_expensive_hashes_match_nothing() {
        let bomb = "$argon2id$v=19$m=4194304,t=1,p=1$c29tZXNhbHQxMjM$RdescudvJCsgt3ub+b4dWRWJTmaaJObG";
        for stored in ["", "Passw0rdForDevice", "$argon2id$", "$2b$12$abcdefghijklmnopqrstuv", bomb] {
            assert!(!matches(b"Passw0rdForDevice", stored), "{stored}");
        }
    }

    #[test]
    fn costs_outside_their_ranges_are_refused() {
        for (memory_kib, passes) in [(7, 1), (8, 0), (70_000, 1), (8, 17)] {
            assert!(Hasher::new(HashCost { memory_kib, passes }).is_err(), "{memory_kib} {passes}");
        }
    }
}

//! Parses and verifies stored password hashes, both Rookery's own and those imported from other brokers.
//!
//! The `argon2` crate's parser is not used because it rejects salts above 48 bytes, and Mosquitto's have 64.

use std::num::NonZeroU32;
use std::ops::RangeInclusive;

use argon2::{Algorithm, Argon2, Params, Version};
use aws_lc_rs::{hmac, pbkdf2};
use base64::Engine as _;
use base64::alphabet;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use subtle::ConstantTimeEq as _;
use thiserror::Error;

use super::digest_scheme::{DigestScheme, WRAPPED_PREFIX};

/// The cost limit for a stored hash. Hashes also come from imports and snapshots, and must not be able to stall a node.
pub const MEMORY_KIB_MAX: u32 = 64 * 1024;
/// See [`MEMORY_KIB_MAX`].
pub const PASSES_MAX: u32 = 16;
const LANES_MAX: u32 = 4;
const ITERATIONS_MAX: u32 = 600_000;
/// Each step doubles the time. EMQX's default is 10.
const BCRYPT_COST_MAX: u32 = 13;
/// The algorithm's own minimum.
const BCRYPT_COST_MIN: u32 = 4;

/// The versions of bcrypt that compute the same function. `$2x$` marks the hashes of a faulty implementation.
const BCRYPT_PREFIXES: [&str; 3] = ["$2a$", "$2b$", "$2y$"];

/// The start of a [fast hash](super::hash::fast_hash).
pub(super) const FAST_PREFIX: &str = "$rookery-sha256$";

/// The valid output lengths. A short output could match by chance, and an empty one would match every password.
const OUTPUT_BYTES: RangeInclusive<usize> = 16..=64;

/// Maximum length of a hash string: twice what Mosquitto writes.
const TEXT_BYTES_MAX: usize = 512;

/// Argon2 writes Base64 without padding, Mosquitto with it.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &alphabet::STANDARD,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// Why a stored hash is unusable. The error never includes the hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum StoredHashError {
    /// An unsupported algorithm, or not a hash.
    #[error(
        "must be an Argon2id hash in PHC string format ($argon2id$…), a bcrypt hash, or come from an import"
    )]
    UnknownForm,
    /// The format of Mosquitto before 2.0: one round of SHA-512, which is too easy to brute-force.
    #[error("is a hash of one round of SHA-512 ($6$), which is too weak; set a new password")]
    OneRound,
    /// The fields of the hash cannot be parsed.
    #[error("is cut off or damaged")]
    Damaged,
    /// The cost parameters exceed the limits.
    #[error(
        "is too expensive to verify: Argon2id must have at most {MEMORY_KIB_MAX} KiB, {PASSES_MAX} passes and \
         {LANES_MAX} lanes, PBKDF2 at most {ITERATIONS_MAX} iterations"
    )]
    TooExpensive,
    /// As `TooExpensive`, for bcrypt.
    #[error("is too expensive to verify: bcrypt must have a cost of at most {BCRYPT_COST_MAX} (got {cost})")]
    BcryptCost { cost: u32 },
}

/// A hash that passwords can be verified against.
#[derive(Clone)]
pub struct StoredHash {
    function: Function,
    salt: Vec<u8>,
    output: Vec<u8>,
    /// For a [wrapped](super::wrapped) hash, what turns the password into the input of the function.
    inner: Option<DigestScheme>,
}

#[derive(Clone)]
enum Function {
    Argon2id(Params),
    /// PBKDF2-HMAC-SHA-512, with this many iterations.
    Pbkdf2(NonZeroU32),
    /// HMAC-SHA-256, with the salt as its key.
    Fast,
    /// bcrypt, with the whole hash as text. Only the first 72 bytes of a password count.
    Bcrypt(Box<str>),
}

impl StoredHash {
    /// Reads `$argon2id$v=19$m=…,t=…,p=…$SALT$OUTPUT`, `$7$ITERATIONS$SALT$OUTPUT`,
    /// `$rookery-sha256$SALT$OUTPUT`, bcrypt's `$2b$COST$…`, and [wrapped](super::wrapped) hashes.
    ///
    /// # Errors
    /// [`StoredHashError`].
    pub fn parse(text: &str) -> Result<Self, StoredHashError> {
        if text.len() > TEXT_BYTES_MAX {
            return Err(StoredHashError::UnknownForm);
        }
        if is_bcrypt(text) {
            return Ok(Self { function: bcrypt(text)?, salt: Vec::new(), output: Vec::new(), inner: None });
        }
        if let Some(rest) = text.strip_prefix(WRAPPED_PREFIX) {
            return match DigestScheme::split(rest).ok_or(StoredHashError::Damaged)? {
                (scheme, outer) if outer.starts_with("$argon2id$") => {
                    Ok(Self { inner: Some(scheme), ..Self::parse(outer)? })
                }
                _ => Err(StoredHashError::Damaged),
            };
        }
        let parts: Vec<&str> = text.split('$').collect();
        let (function, salt, output) = match parts[..] {
            ["", "argon2id", "v=19", cost, salt, output] => (argon2id(cost)?, salt, output),
            ["", "7", iterations, salt, output] => (pbkdf2(iterations)?, salt, output),
            ["", "rookery-sha256", salt, output] => (Function::Fast, salt, output),
            ["", "argon2id" | "7" | "rookery-sha256", ..] => return Err(StoredHashError::Damaged),
            ["", "6", ..] => return Err(StoredHashError::OneRound),
            _ => return Err(StoredHashError::UnknownForm),
        };
        let bytes = |digits| BASE64.decode(digits).map_err(|_| StoredHashError::Damaged);
        let (salt, output) = (bytes(salt)?, bytes(output)?);
        let is_cut =
            matches!(function, Function::Fast) && output.len() != aws_lc_rs::digest::SHA256_OUTPUT_LEN;
        if is_cut || salt.len() < argon2::MIN_SALT_LEN || !OUTPUT_BYTES.contains(&output.len()) {
            return Err(StoredHashError::Damaged);
        }
        Ok(Self { function, salt, output, inner: None })
    }

    /// Whether the password has this hash. The comparison takes the same time for every wrong password.
    pub fn matches(&self, password: &[u8]) -> bool {
        let digest = self.inner.as_ref().map(|scheme| scheme.digest(password));
        let password = digest.as_ref().map_or(password, AsRef::as_ref);
        match &self.function {
            Function::Argon2id(params) => {
                let argon2 = Argon2::new(Algorithm::Argon2id, Version::V0x13, params.clone());
                let mut output = vec![0; self.output.len()];
                argon2.hash_password_into(password, &self.salt, &mut output).is_ok()
                    && bool::from(output.ct_eq(&self.output))
            }
            Function::Pbkdf2(iterations) => {
                let function = pbkdf2::PBKDF2_HMAC_SHA512;
                pbkdf2::verify(function, *iterations, &self.salt, password, &self.output).is_ok()
            }
            Function::Fast => {
                hmac::verify(&hmac::Key::new(hmac::HMAC_SHA256, &self.salt), password, &self.output).is_ok()
            }
            Function::Bcrypt(text) => bcrypt::verify(password, text).unwrap_or(false),
        }
    }

    /// The memory that one verification takes.
    pub(super) fn memory_bytes(&self) -> u64 {
        match &self.function {
            Function::Argon2id(params) => u64::from(params.m_cost()) * 1024,
            Function::Pbkdf2(_) | Function::Fast | Function::Bcrypt(_) => 0,
        }
    }

    /// The number of 1 KiB blocks that Argon2id computes for one verification; 0 for other functions.
    pub(super) fn argon2_blocks(&self) -> u32 {
        match &self.function {
            Function::Argon2id(params) => params.m_cost() * params.t_cost(),
            Function::Pbkdf2(_) | Function::Fast | Function::Bcrypt(_) => 0,
        }
    }
}

/// Whether a text starts like a bcrypt hash.
pub fn is_bcrypt(text: &str) -> bool {
    BCRYPT_PREFIXES.iter().any(|prefix| text.starts_with(prefix))
}

fn bcrypt(text: &str) -> Result<Function, StoredHashError> {
    match text.parse::<bcrypt::HashParts>().map(|parts| parts.get_cost()) {
        Ok(BCRYPT_COST_MIN..=BCRYPT_COST_MAX) => Ok(Function::Bcrypt(text.into())),
        Ok(cost) if cost > BCRYPT_COST_MAX => Err(StoredHashError::BcryptCost { cost }),
        _ => Err(StoredHashError::Damaged),
    }
}

fn argon2id(cost: &str) -> Result<Function, StoredHashError> {
    let mut numbers = cost.split(',');
    let mut number = |name: &str| {
        let digits = numbers.next().and_then(|part| part.strip_prefix(name));
        digits.and_then(|digits| digits.parse::<u32>().ok()).ok_or(StoredHashError::Damaged)
    };
    let (memory_kib, passes, lanes) = (number("m=")?, number("t=")?, number("p=")?);
    if numbers.next().is_some() {
        return Err(StoredHashError::Damaged);
    }
    if memory_kib > MEMORY_KIB_MAX || passes > PASSES_MAX || lanes > LANES_MAX {
        return Err(StoredHashError::TooExpensive);
    }
    let params = Params::new(memory_kib, passes, lanes, None).map_err(|_| StoredHashError::Damaged)?;
    Ok(Function::Argon2id(params))
}

fn pbkdf2(iterations: &str) -> Result<Function, StoredHashError> {
    match iterations.parse::<NonZeroU32>() {
        Ok(iterations) if iterations.get() <= ITERATIONS_MAX => Ok(Function::Pbkdf2(iterations)),
        Ok(_) => Err(StoredHashError::TooExpensive),
        Err(_) => Err(StoredHashError::Damaged),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PASSWORD: &[u8] = b"Passw0rdForDevice";

    /// Made by `mosquitto_passwd` 2.0.
    const MOSQUITTO_2_0: &str = "$7$101$IgM73Ov+X2GyYJJm$D8/95J4Dq+4+IAT/EUCzufZAAJp3kcxqqUtHf+iiq+vlGEHHMqMp4ZLeiz4xQ8nzOn5k5hIFjUMa7dOszp/W0A==";
    const MOSQUITTO_1_6: &str = "$6$1RRsrNIGzCCkxSVw$utnanqxzVRDkt1z3WTwI2d7qxDweSk4G62HOzq4z3ZTSlhsJeLQ92qmBgbEg+5kE2Wcm3bIoXMDK8ZHVfRLQGg==";
    /// Generated by the Argon2 reference implementation, with the parameters of Mosquitto 2.1.
    const MOSQUITTO_2_1: &str = "$argon2id$v=19$m=47104,t=1,p=1$AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8gISIjJCUmJygpKissLS4vMDEyMzQ1Njc4OTo7PD0+Pw$D6gSlPWFa/fC/6wub4BtfMiCqnztp8Kjap0446zSM6nmhm+mU4j0H9xL6zVSD3F8mGqg+u6B6dq9F+U3wk0kdA";

    #[test]
    fn devices_of_mosquitto_keep_their_passwords() {
        for text in [MOSQUITTO_2_0, MOSQUITTO_2_1] {
            let stored = StoredHash::parse(text).map_err(|error| error.to_string()).unwrap();
            assert!(stored.matches(PASSWORD), "{text}");
            assert!(!stored.matches(b"Passw0rdForDevicf") && !stored.matches(b""), "{text}");
        }
    }

    #[test]
    fn bcrypt_hashes_are_verified_up_to_the_cost_limit() {
        // Computed with libxcrypt.
        let plain = "$2a$04$wtY3h20mUjjmeaClpqZVvemqQ4yfgzG910JRDgZLWQ/Nn8Yo3f3Ga";
        let cases = [
            (plain, "password".to_owned()),
            ("$2b$04$wtY3h20mUjjmeaClpqZVveg6rKfV/Mb6H36p7pFMarQVycWMICyne", "пароль".to_owned()),
            ("$2y$04$wtY3h20mUjjmeaClpqZVvelJzJgInJgxdMh4G1/7T4L03ZPjZEkoa", "x".repeat(100)),
        ];
        for (text, password) in cases {
            let stored = StoredHash::parse(text).map_err(|error| error.to_string()).unwrap();
            assert!(stored.matches(password.as_bytes()), "{text}");
            assert!(!stored.matches(&[b'x'; 71]) && !stored.matches(b""), "{text}");
        }
        let refusal = |from, to| StoredHash::parse(&plain.replace(from, to)).err();
        assert_eq!(refusal("$04$", "$13$"), None);
        assert_eq!(refusal("$04$", "$14$"), Some(StoredHashError::BcryptCost { cost: 14 }));
        for (from, to) in [("$04$", "$03$"), ("3Ga", "3G"), ("3Ga", "жa"), ("wtY", "w*Y")] {
            assert_eq!(refusal(from, to), Some(StoredHashError::Damaged), "{to}");
        }
    }

    #[test]
    fn the_fast_hash_is_hmac_sha_256_with_the_salt_as_key() {
        // Computed with Python's `hmac` module.
        let text = "$rookery-sha256$AAECAwQFBgcICQoLDA0ODw$DNNbWsJdnoFJ+bfICPQA8djuNM17CO3vduDTHY6VuTg";
        let stored = StoredHash::parse(text).map_err(|error| error.to_string()).unwrap();
        assert!(stored.matches(PASSWORD) && !stored.matches(b"Passw0rdForDevicf") && !stored.matches(b""));
        for cut in [&text[..text.len() - 3], FAST_PREFIX] {
            assert_eq!(StoredHash::parse(cut).err(), Some(StoredHashError::Damaged), "{cut}");
        }
    }

    #[test]
    fn other_texts_are_refused_by_their_cause() {
        let refusal = |text: &str| StoredHash::parse(text).err();
        assert_eq!(refusal(MOSQUITTO_1_6), Some(StoredHashError::OneRound));
        for text in ["", "Passw0rdForDevice", "$2x$12$abcdefghijklmnopqrstuv", &"$".repeat(600)] {
            assert_eq!(refusal(text), Some(StoredHashError::UnknownForm), "{text}");
        }
        let damaged = [
            "$argon2id$".to_owned(),
            "$7$101$IgM73Ov+X2GyYJJm".to_owned(),
            // An empty output would match every password.
            "$7$101$IgM73Ov+X2GyYJJm$".to_owned(),
            "$argon2id$v=19$m=8,t=1,p=1$AAECAwQFBgcICQoL$".to_owned(),
            MOSQUITTO_2_0.replace("$101$", "$0$"),
            MOSQUITTO_2_0.replace("D8/9", "D8*9"),
            MOSQUITTO_2_1.replace("m=47104,t=1", "t=1,m=47104"),
            MOSQUITTO_2_1.replace("p=1", "p=1,x=1"),
        ];
        for text in damaged {
            assert_eq!(refusal(&text), Some(StoredHashError::Damaged), "{text}");
        }
        let dear = [("$101$", "$600001$"), ("m=47104", "m=4194304"), ("t=1", "t=17"), ("p=1", "p=5")];
        for (number, larger) in dear {
            let text = if number.starts_with('$') { MOSQUITTO_2_0 } else { MOSQUITTO_2_1 };
            assert_eq!(
                refusal(&text.replace(number, larger)),
                Some(StoredHashError::TooExpensive),
                "{larger}"
            );
        }
    }
}

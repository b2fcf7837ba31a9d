//! Converts the password hashes of other products to a form that Rookery stores.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rookery_engine::verify::stored::{StoredHash, StoredHashError, is_bcrypt};
use rookery_engine::verify::wrapped::{DigestAlgorithm, DigestScheme, OneRoundHash, SaltPosition};

use super::report::ImportReport;

/// The start of every PBKDF2 hash of the go-auth plugin, which Home Assistant's Mosquitto add-on uses.
const GO_AUTH: &str = "PBKDF2$";
/// After this prefix, go-auth writes the same fields as Mosquitto does after `$7$`.
const GO_AUTH_SHA512: &str = "PBKDF2$sha512$";

/// Why a hash cannot be imported. The error never includes the hash.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnusableHash {
    #[error(transparent)]
    Stored(#[from] StoredHashError),
    #[error("must be an Argon2id hash ($argon2id$) or a PBKDF2 hash of Mosquitto ($7$)")]
    UnknownForm,
    #[error(
        "is a PBKDF2 hash of go-auth, which needs SHA-512, a Base64 salt of at least 8 bytes, and a key of \
         16 to 64 bytes"
    )]
    GoAuth,
}

/// Whether a value from a password file is a hash, as opposed to a password in clear text.
pub fn is_hash(text: &str) -> bool {
    text.starts_with('$') || is_of_go_auth(text)
}

pub fn is_of_go_auth(text: &str) -> bool {
    text.starts_with(GO_AUTH)
}

/// The hash as a fleet file needs it. bcrypt is left out, because only a flag enables it.
///
/// # Errors
/// [`UnusableHash`].
pub fn convert(text: &str) -> Result<String, UnusableHash> {
    if is_bcrypt(text) {
        return Err(UnusableHash::UnknownForm);
    }
    let hash = text.strip_prefix(GO_AUTH_SHA512).map_or_else(|| text.to_owned(), |rest| format!("$7${rest}"));
    match StoredHash::parse(&hash) {
        Ok(_) => Ok(hash),
        Err(error) if is_of_go_auth(text) && error != StoredHashError::TooExpensive => {
            Err(UnusableHash::GoAuth)
        }
        Err(StoredHashError::UnknownForm) => Err(UnusableHash::UnknownForm),
        Err(error) => Err(error.into()),
    }
}

/// Parses Mosquitto's `$6$SALT$DIGEST`, which is SHA-512 of the password followed by the decoded salt. The unrelated
/// `$6$` of `crypt` gives `None`, because it lacks Base64 padding.
pub fn one_round_of_mosquitto(text: &str) -> Option<OneRoundHash> {
    let (salt, digest) = text.strip_prefix("$6$")?.split_once('$')?;
    let (algorithm, position) = (DigestAlgorithm::Sha512, SaltPosition::Suffix);
    let scheme = DigestScheme { algorithm, position, salt: STANDARD.decode(salt).ok()? };
    OneRoundHash::new(scheme, STANDARD.decode(digest).ok()?).ok()
}

/// Says what was assumed about converted go-auth hashes, because a hash does not show the encoding of its salt.
pub fn report_go_auth(report: &mut ImportReport) {
    report.took(
        "PBKDF2 hashes of go-auth, assuming Base64 salts, which is the plugin's default. If it had \
         `hasher_salt_encoding utf-8`, these passwords do not work, so try one before you move the clients"
            .to_owned(),
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The fields of a hash of `Passw0rdForDevice`.
    const FIELDS: &str = "101$IgM73Ov+X2GyYJJm$D8/95J4Dq+4+IAT/EUCzufZAAJp3kcxqqUtHf+iiq+vlGEHHMqMp4ZLeiz4xQ8nzOn5k5hIFjUMa7dOszp/W0A==";

    /// These hashes were taken for clear text, and the advice was to hash them again in place.
    #[test]
    fn hashes_of_go_auth_are_converted_or_reported() {
        let hash = convert(&format!("PBKDF2$sha512${FIELDS}")).unwrap();
        assert!(StoredHash::parse(&hash).unwrap().matches(b"Passw0rdForDevice"));
        for unusable in
            [format!("PBKDF2$sha256${FIELDS}"), format!("PBKDF2$sha512${}", FIELDS.replace("IgM7", "I!M7"))]
        {
            assert!(is_hash(&unusable));
            assert_eq!(convert(&unusable), Err(UnusableHash::GoAuth));
        }
    }
}

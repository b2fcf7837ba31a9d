//! The public keys that tokens are verified with, and the JSON Web Key Set (RFC 7517) that lists them.

use aws_lc_rs::signature::{self as algorithms, UnparsedPublicKey};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use rookery_tls::rsa::{self, RsaAlgorithm};
use serde_json::{Value, json};
use x509_parser::prelude::{FromDer as _, X509Certificate};
use x509_parser::public_key::PublicKey;
use x509_parser::x509::SubjectPublicKeyInfo;

use super::public_key::{self, KeyKind};
use crate::domain::json_value;
use crate::input::pem;

/// Maximum number of usable keys in a set.
pub const SIGNING_KEYS_MAX: usize = 64;
/// Maximum number of signature checks for one token. Only a token or key without `kid` needs more than one.
pub(super) const KEYS_TRIED_MAX: usize = 8;
const SUPPORTED_KEYS: &str = "RSA with 2048 to 8192 bits, P-256, P-384 or Ed25519";
const KEY_ID_BYTES_MAX: usize = 256;
/// The SEC 1 prefix of a point with both coordinates.
const UNCOMPRESSED_POINT: u8 = 4;

/// A supported signature algorithm. All are asymmetric, so a public key can never serve as a shared secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum JwtAlgorithm {
    /// RSASSA-PKCS1-v1_5 with SHA-256.
    Rs256,
    /// RSASSA-PSS with SHA-256.
    Ps256,
    /// ECDSA on P-256 with SHA-256.
    Es256,
    /// Ed25519.
    EdDsa,
    /// RSASSA-PKCS1-v1_5 with SHA-384.
    Rs384,
    /// RSASSA-PKCS1-v1_5 with SHA-512.
    Rs512,
    /// RSASSA-PSS with SHA-384.
    Ps384,
    /// RSASSA-PSS with SHA-512.
    Ps512,
    /// ECDSA on P-384 with SHA-384.
    Es384,
}

impl JwtAlgorithm {
    /// Parses the value of `alg`.
    pub fn parse(name: &str) -> Option<Self> {
        match name {
            "RS256" => Some(Self::Rs256),
            "PS256" => Some(Self::Ps256),
            "ES256" => Some(Self::Es256),
            "RS384" => Some(Self::Rs384),
            "RS512" => Some(Self::Rs512),
            "PS384" => Some(Self::Ps384),
            "PS512" => Some(Self::Ps512),
            "ES384" => Some(Self::Es384),
            "EdDSA" | "Ed25519" => Some(Self::EdDsa),
            _ => None,
        }
    }

    /// The value of `alg`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Rs256 => "RS256",
            Self::Ps256 => "PS256",
            Self::Es256 => "ES256",
            Self::Rs384 => "RS384",
            Self::Rs512 => "RS512",
            Self::Ps384 => "PS384",
            Self::Ps512 => "PS512",
            Self::Es384 => "ES384",
            Self::EdDsa => "EdDSA",
        }
    }

    fn rsa(self) -> Option<&'static RsaAlgorithm> {
        match self {
            Self::Rs256 => Some(&rsa::PKCS1_SHA256),
            Self::Rs384 => Some(&rsa::PKCS1_SHA384),
            Self::Rs512 => Some(&rsa::PKCS1_SHA512),
            Self::Ps256 => Some(&rsa::PSS_SHA256),
            Self::Ps384 => Some(&rsa::PSS_SHA384),
            Self::Ps512 => Some(&rsa::PSS_SHA512),
            Self::Es256 | Self::Es384 | Self::EdDsa => None,
        }
    }
}

/// Why a key set cannot be used.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum KeySetError {
    /// A syntax error. The text is not quoted, because it may be a private key.
    #[error("is not valid JSON (line {line}, column {column})")]
    Syntax { line: usize, column: usize },
    /// The PEM section with this number, from 1, has no usable key.
    #[error(
        "PEM section {0} must be a complete PUBLIC KEY or CERTIFICATE with a supported key: {SUPPORTED_KEYS}"
    )]
    Pem(usize),
    /// PEM has no key IDs, so each token is checked against every key.
    #[error("must have at most {KEYS_TRIED_MAX} keys in PEM; use a JSON Web Key Set for more")]
    TooManyInPem,
    /// No list of keys.
    #[error("must be a JSON Web Key Set: a JSON object with a list named \"keys\"")]
    Malformed,
    /// Key sets are stored and exported in plain text.
    #[error("must contain only public keys (got a private or symmetric key)")]
    Secret,
    /// No key is supported.
    #[error("must contain a signing key of a supported type: {SUPPORTED_KEYS}")]
    NoUsableKey,
    /// More than [`SIGNING_KEYS_MAX`].
    #[error("must have at most {SIGNING_KEYS_MAX} signing keys (got {0})")]
    TooMany(usize),
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum KeyMaterial {
    Rsa { modulus: Vec<u8>, exponent: Vec<u8> },
    P256 { x: [u8; 32], y: [u8; 32] },
    Ed25519([u8; 32]),
    P384 { x: [u8; 48], y: [u8; 48] },
}

impl KeyMaterial {
    fn from_pem(section: &pem::Section<'_>) -> Option<Self> {
        let der = section.decode()?;
        match section.label {
            pem::PUBLIC_KEY => Self::from_key_info(&SubjectPublicKeyInfo::from_der(&der).ok()?.1),
            pem::CERTIFICATE => Self::from_key_info(X509Certificate::from_der(&der).ok()?.1.public_key()),
            _ => None,
        }
    }

    fn from_key_info(info: &SubjectPublicKeyInfo<'_>) -> Option<Self> {
        let key = public_key::read(info).ok()?;
        let (x, y) = key.bytes.get(1..)?.split_at_checked(key.bytes.len() / 2)?;
        match key.kind {
            KeyKind::EcdsaP256 => Some(Self::P256 { x: x.try_into().ok()?, y: y.try_into().ok()? }),
            KeyKind::EcdsaP384 => Some(Self::P384 { x: x.try_into().ok()?, y: y.try_into().ok()? }),
            KeyKind::EcdsaP521 => None,
            KeyKind::Ed25519 => Some(Self::Ed25519(key.bytes[..].try_into().ok()?)),
            KeyKind::Rsa | KeyKind::ShortRsa => match info.parsed() {
                Ok(PublicKey::RSA(numbers)) => Self::rsa(numbers.modulus, numbers.exponent),
                _ => None,
            },
        }
    }

    fn rsa(modulus: &[u8], exponent: &[u8]) -> Option<Self> {
        // DER and some Java libraries write a leading zero, which is not part of the number.
        let trimmed =
            |number: &[u8]| number.iter().copied().skip_while(|byte| *byte == 0).collect::<Vec<_>>();
        let (modulus, exponent) = (trimmed(modulus), trimmed(exponent));
        let is_usable = (2048..=8192).contains(&(modulus.len() * 8)) && (1..=5).contains(&exponent.len());
        is_usable.then_some(Self::Rsa { modulus, exponent })
    }
}

/// One public key.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct VerifyingKey {
    /// The value of `kid`.
    pub id: Option<String>,
    /// If set, the only algorithm that the key is used with.
    algorithm: Option<JwtAlgorithm>,
    material: KeyMaterial,
}

impl VerifyingKey {
    /// An RSA key for one algorithm, from big-endian numbers; `None` if its size is not supported.
    pub fn rsa(algorithm: JwtAlgorithm, modulus: &[u8], exponent: &[u8]) -> Option<Self> {
        Some(Self { id: None, algorithm: Some(algorithm), material: KeyMaterial::rsa(modulus, exponent)? })
    }

    /// `None` for an encryption key, and for a key that is malformed or not supported.
    fn from_jwk(jwk: &Value) -> Option<Self> {
        let bytes = |name: &str| URL_SAFE_NO_PAD.decode(jwk[name].as_str()?.trim_end_matches('=')).ok();
        let coordinate = |name: &str| <[u8; 32]>::try_from(bytes(name)?).ok();
        let material = match (jwk["kty"].as_str()?, jwk["crv"].as_str()) {
            ("RSA", _) => KeyMaterial::rsa(&bytes("n")?, &bytes("e")?)?,
            ("EC", Some("P-256")) => KeyMaterial::P256 { x: coordinate("x")?, y: coordinate("y")? },
            ("EC", Some("P-384")) => {
                KeyMaterial::P384 { x: bytes("x")?.try_into().ok()?, y: bytes("y")?.try_into().ok()? }
            }
            ("OKP", Some("Ed25519")) => KeyMaterial::Ed25519(coordinate("x")?),
            _ => return None,
        };
        let algorithm = match jwk["alg"].as_str() {
            Some(name) => Some(JwtAlgorithm::parse(name)?),
            None => None,
        };
        let key = Self { id: jwk["kid"].as_str().map(Into::into), algorithm, material };
        let is_usable = jwk["use"].as_str().is_none_or(|purpose| purpose == "sig")
            && jwk["key_ops"].as_array().is_none_or(|all| all.is_empty() || all.contains(&json!("verify")))
            && key.id.as_ref().is_none_or(|id| id.len() <= KEY_ID_BYTES_MAX)
            && algorithm.is_none_or(|algorithm| key.allows(algorithm));
        is_usable.then_some(key)
    }

    fn to_jwk(&self) -> Value {
        let text = |bytes: &[u8]| URL_SAFE_NO_PAD.encode(bytes);
        let mut jwk = match &self.material {
            KeyMaterial::Rsa { modulus, exponent } => {
                json!({"kty": "RSA", "n": text(modulus), "e": text(exponent)})
            }
            KeyMaterial::P256 { x, y } => json!({"kty": "EC", "crv": "P-256", "x": text(x), "y": text(y)}),
            KeyMaterial::P384 { x, y } => json!({"kty": "EC", "crv": "P-384", "x": text(x), "y": text(y)}),
            KeyMaterial::Ed25519(x) => json!({"kty": "OKP", "crv": "Ed25519", "x": text(x)}),
        };
        if let Some(id) = &self.id {
            jwk["kid"] = id.as_str().into();
        }
        if let Some(algorithm) = self.algorithm {
            jwk["alg"] = algorithm.name().into();
        }
        jwk
    }

    /// Whether the key may be used with an algorithm. An RSA key without `alg` allows all RSA algorithms.
    pub fn allows(&self, algorithm: JwtAlgorithm) -> bool {
        let fits_type = match self.material {
            KeyMaterial::Rsa { .. } => algorithm.rsa().is_some(),
            KeyMaterial::P256 { .. } => algorithm == JwtAlgorithm::Es256,
            KeyMaterial::P384 { .. } => algorithm == JwtAlgorithm::Es384,
            KeyMaterial::Ed25519(_) => algorithm == JwtAlgorithm::EdDsa,
        };
        fits_type && self.algorithm.is_none_or(|declared| declared == algorithm)
    }

    pub(super) fn verifies(&self, algorithm: JwtAlgorithm, message: &[u8], signature: &[u8]) -> bool {
        let ecdsa = |curve: &'static algorithms::EcdsaVerificationAlgorithm, x: &[u8], y: &[u8]| {
            UnparsedPublicKey::new(curve, [&[UNCOMPRESSED_POINT][..], x, y].concat())
                .verify(message, signature)
                .is_ok()
        };
        let verify = || match &self.material {
            KeyMaterial::Rsa { modulus, exponent } => algorithm
                .rsa()
                .is_some_and(|it| it.verifies_with_numbers(modulus, exponent, message, signature)),
            KeyMaterial::P256 { x, y } => ecdsa(&algorithms::ECDSA_P256_SHA256_FIXED, x, y),
            KeyMaterial::P384 { x, y } => ecdsa(&algorithms::ECDSA_P384_SHA384_FIXED, x, y),
            KeyMaterial::Ed25519(x) => {
                UnparsedPublicKey::new(&algorithms::ED25519, x).verify(message, signature).is_ok()
            }
        };
        self.allows(algorithm) && verify()
    }
}

/// The usable keys of an issuer. They are sorted, so a reordered set is not a change.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct KeySet(Vec<VerifyingKey>);

impl KeySet {
    /// Parses a key set or a single JWK, and skips the keys that cannot be used (RFC 7517, section 5).
    ///
    /// # Errors
    /// [`KeySetError`].
    pub fn parse(json: &[u8]) -> Result<Self, KeySetError> {
        let listed = listed_keys(json)?;
        if listed.iter().any(is_secret) {
            return Err(KeySetError::Secret);
        }
        Self::new(listed.iter().filter_map(VerifyingKey::from_jwk).collect())
    }

    /// Parses the keys that an operator supplies: JSON as for [`Self::parse`], or public keys and certificates in PEM.
    ///
    /// # Errors
    /// [`KeySetError`].
    pub fn parse_static(text: &str) -> Result<Self, KeySetError> {
        let sections: Vec<_> = pem::sections(text).collect();
        if sections.is_empty() || text.trim_start().starts_with('{') {
            return Self::parse(text.as_bytes());
        }
        if sections.iter().any(|section| section.label.contains("PRIVATE")) {
            return Err(KeySetError::Secret);
        }
        if sections.len() > KEYS_TRIED_MAX {
            return Err(KeySetError::TooManyInPem);
        }
        let keys = sections.iter().zip(1..).map(|(section, number)| {
            let material = KeyMaterial::from_pem(section).ok_or(KeySetError::Pem(number))?;
            Ok(VerifyingKey { id: None, algorithm: None, material })
        });
        Self::new(keys.collect::<Result<_, KeySetError>>()?)
    }

    /// The keys of this set that `json` still lists as public keys; `None` if `json` is not a key set at all.
    pub fn still_listed_in(&self, json: &[u8]) -> Option<Self> {
        let listed = listed_keys(json).ok()?;
        let public: Vec<_> =
            listed.iter().filter(|jwk| !is_secret(jwk)).filter_map(VerifyingKey::from_jwk).collect();
        Some(Self(self.0.iter().filter(|key| public.contains(key)).cloned().collect()))
    }

    fn new(mut keys: Vec<VerifyingKey>) -> Result<Self, KeySetError> {
        keys.sort();
        keys.dedup();
        match keys.len() {
            0 => Err(KeySetError::NoUsableKey),
            1..=SIGNING_KEYS_MAX => Ok(Self(keys)),
            count => Err(KeySetError::TooMany(count)),
        }
    }

    /// The canonical JSON of the set, without certificates and other unused members.
    pub fn to_json(&self) -> String {
        json!({"keys": self.0.iter().map(VerifyingKey::to_jwk).collect::<Vec<_>>()}).to_string()
    }

    /// The keys.
    pub fn keys(&self) -> &[VerifyingKey] {
        &self.0
    }
}

fn listed_keys(json: &[u8]) -> Result<Vec<Value>, KeySetError> {
    let mut document = json_value::parse(json)
        .map_err(|error| KeySetError::Syntax { line: error.line(), column: error.column() })?;
    match document.get_mut("keys").map(Value::take) {
        Some(Value::Array(keys)) => Ok(keys),
        None if document["kty"].is_string() => Ok(vec![document]),
        _ => Err(KeySetError::Malformed),
    }
}

fn is_secret(jwk: &Value) -> bool {
    jwk["d"].is_string() || jwk["k"].is_string()
}

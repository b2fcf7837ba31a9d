//! RSA, including the keys that aws-lc-rs rejects as too short.
//!
//! The product of two 1024-bit primes may have 2047 bits, and some devices and CAs have such keys. aws-lc-rs counts a
//! key's bits exactly, while ring rounds up to whole bytes. So ring handles the keys below 2048 bits, and nothing else.

use std::sync::Arc;

use aws_lc_rs::signature as aws_lc;
use ring::rand::SystemRandom;
use ring::signature::{self as short, RsaEncoding, RsaKeyPair};
use rustls::crypto::{KeyProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::{
    AlgorithmIdentifier, InvalidSignature, PrivateKeyDer, SignatureVerificationAlgorithm,
    SubjectPublicKeyInfoDer, alg_id,
};
use rustls::sign::{Signer, SigningKey, public_key_to_spki};
use rustls::{Error, SignatureAlgorithm, SignatureScheme};

/// The size of a 2048-bit modulus.
const MODULUS_BYTES: usize = 256;

/// A padding, a hash function and a range of key sizes. Sizes are counted in whole bytes.
#[derive(Debug)]
pub struct RsaAlgorithm {
    usual: &'static aws_lc::RsaParameters,
    short: &'static short::RsaParameters,
}

macro_rules! algorithms {
    ($($(#[$doc:meta])* $name:ident = $parameters:ident;)*) => { $(
        $(#[$doc])*
        pub static $name: RsaAlgorithm = RsaAlgorithm { usual: &aws_lc::$parameters, short: &short::$parameters };
    )* };
}

algorithms! {
    PKCS1_SHA256 = RSA_PKCS1_2048_8192_SHA256;
    PKCS1_SHA384 = RSA_PKCS1_2048_8192_SHA384;
    PKCS1_SHA512 = RSA_PKCS1_2048_8192_SHA512;
    PSS_SHA256 = RSA_PSS_2048_8192_SHA256;
    PSS_SHA384 = RSA_PSS_2048_8192_SHA384;
    PSS_SHA512 = RSA_PSS_2048_8192_SHA512;
    /// Accepts keys from 1024 bits on, as the next two do.
    LEGACY_PKCS1_SHA1 = RSA_PKCS1_1024_8192_SHA1_FOR_LEGACY_USE_ONLY;
    LEGACY_PKCS1_SHA256 = RSA_PKCS1_1024_8192_SHA256_FOR_LEGACY_USE_ONLY;
    LEGACY_PKCS1_SHA512 = RSA_PKCS1_1024_8192_SHA512_FOR_LEGACY_USE_ONLY;
}

impl RsaAlgorithm {
    /// Whether the signature is valid for a key in the form of a DER `RSAPublicKey`.
    pub fn verifies(&self, key: &[u8], message: &[u8], signature: &[u8]) -> bool {
        if is_short(key) {
            short::UnparsedPublicKey::new(self.short, key).verify(message, signature).is_ok()
        } else {
            aws_lc::UnparsedPublicKey::new(self.usual, key).verify(message, signature).is_ok()
        }
    }

    /// Whether the signature is valid for a modulus `n` and an exponent `e`, both big-endian without leading zeros.
    pub fn verifies_with_numbers(&self, n: &[u8], e: &[u8], message: &[u8], signature: &[u8]) -> bool {
        if n.len() < MODULUS_BYTES || n.len() == MODULUS_BYTES && n[0] < 0x80 {
            short::RsaPublicKeyComponents { n, e }.verify(self.short, message, signature).is_ok()
        } else {
            aws_lc::RsaPublicKeyComponents { n, e }.verify(self.usual, message, signature).is_ok()
        }
    }
}

/// Whether a DER `RSAPublicKey` has less than 2048 bits. From that size on, the modulus takes more than 256 bytes,
/// because it needs a sign bit.
fn is_short(key: &[u8]) -> bool {
    match key {
        [0x30, 0x82, _, _, 0x02, 0x82, high, low, ..] => {
            usize::from(u16::from_be_bytes([*high, *low])) <= MODULUS_BYTES
        }
        _ => true,
    }
}

/// One of the provider's RSA algorithms, verified by an [`RsaAlgorithm`].
#[derive(Debug)]
struct RsaVerification {
    identifiers: &'static dyn SignatureVerificationAlgorithm,
    algorithm: &'static RsaAlgorithm,
}

impl SignatureVerificationAlgorithm for RsaVerification {
    fn verify_signature(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        self.algorithm.verifies(key, message, signature).ok_or(InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.identifiers.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.identifiers.signature_alg_id()
    }
}

/// Makes a provider's RSA algorithms accept keys of 2047 bits. Leaks the tables, which rustls requires to be `'static`.
pub(crate) fn with_short_keys(algorithms: WebPkiSupportedAlgorithms) -> WebPkiSupportedAlgorithms {
    let replacements = [
        (alg_id::RSA_PKCS1_SHA256, &PKCS1_SHA256),
        (alg_id::RSA_PKCS1_SHA384, &PKCS1_SHA384),
        (alg_id::RSA_PKCS1_SHA512, &PKCS1_SHA512),
        (alg_id::RSA_PSS_SHA256, &PSS_SHA256),
        (alg_id::RSA_PSS_SHA384, &PSS_SHA384),
        (alg_id::RSA_PSS_SHA512, &PSS_SHA512),
    ];
    type Verification = &'static dyn SignatureVerificationAlgorithm;
    let replace = |identifiers: Verification| -> Verification {
        // Some CAs omit the final NULL parameter of a PKCS #1 identifier.
        match replacements.iter().find(|(id, _)| id.starts_with(&identifiers.signature_alg_id())) {
            Some((_, algorithm)) => Box::leak(Box::new(RsaVerification { identifiers, algorithm })),
            None => identifiers,
        }
    };
    let replace_all = |list: &[Verification]| -> &'static [Verification] {
        list.iter().copied().map(replace).collect::<Vec<_>>().leak()
    };
    let mapping = algorithms.mapping.iter().map(|(scheme, list)| (*scheme, replace_all(list)));
    WebPkiSupportedAlgorithms {
        all: replace_all(algorithms.all),
        mapping: mapping.collect::<Vec<_>>().leak(),
    }
}

/// Loads private keys with another provider, and RSA keys of 2047 bits with ring.
#[derive(Debug)]
pub(crate) struct ShortKeyProvider(pub(crate) &'static dyn KeyProvider);

impl KeyProvider for ShortKeyProvider {
    fn load_private_key(&self, key: PrivateKeyDer<'static>) -> Result<Arc<dyn SigningKey>, Error> {
        let pair = match &key {
            PrivateKeyDer::Pkcs1(der) => RsaKeyPair::from_der(der.secret_pkcs1_der()).ok(),
            PrivateKeyDer::Pkcs8(der) => RsaKeyPair::from_pkcs8(der.secret_pkcs8_der()).ok(),
            _ => None,
        };
        // Comes first in any case, because it erases the encoded key.
        let usual = self.0.load_private_key(key);
        usual.or_else(|error| Ok(Arc::new(ShortKey(Arc::new(pair.ok_or(error)?))) as Arc<dyn SigningKey>))
    }
}

#[derive(Debug)]
struct ShortKey(Arc<RsaKeyPair>);

impl SigningKey for ShortKey {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        let preferred: [(SignatureScheme, &'static dyn RsaEncoding); 6] = [
            (SignatureScheme::RSA_PSS_SHA512, &short::RSA_PSS_SHA512),
            (SignatureScheme::RSA_PSS_SHA384, &short::RSA_PSS_SHA384),
            (SignatureScheme::RSA_PSS_SHA256, &short::RSA_PSS_SHA256),
            (SignatureScheme::RSA_PKCS1_SHA512, &short::RSA_PKCS1_SHA512),
            (SignatureScheme::RSA_PKCS1_SHA384, &short::RSA_PKCS1_SHA384),
            (SignatureScheme::RSA_PKCS1_SHA256, &short::RSA_PKCS1_SHA256),
        ];
        let (scheme, encoding) = preferred.into_iter().find(|(scheme, _)| offered.contains(scheme))?;
        Some(Box::new(ShortKeySigner { key: Arc::clone(&self.0), scheme, encoding }))
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        Some(public_key_to_spki(&alg_id::RSA_ENCRYPTION, self.0.public()))
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::RSA
    }
}

#[derive(Debug)]
struct ShortKeySigner {
    key: Arc<RsaKeyPair>,
    scheme: SignatureScheme,
    encoding: &'static dyn RsaEncoding,
}

impl Signer for ShortKeySigner {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        let mut signature = vec![0; self.key.public().modulus_len()];
        let signed = self.key.sign(self.encoding, &SystemRandom::new(), message, &mut signature);
        signed.map(|()| signature).map_err(|_unspecified| Error::General("RSA signing failed".into()))
    }

    fn scheme(&self) -> SignatureScheme {
        self.scheme
    }
}

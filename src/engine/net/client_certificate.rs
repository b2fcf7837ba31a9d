//! Verifies that a TLS client holds the private key of its certificate.
//!
//! A client may present any certificate or none. Like Yandex IoT Core, the handshake accepts all of them: expired, not
//! yet valid, X.509 v1, without a SAN, `CA:TRUE`, signed by any CA. The client is identified later, at CONNECT, by
//! looking up the whole certificate. So this module only extracts the public key and uses it to verify the
//! CertificateVerify signature. It builds no chain and reads no name.
//!
//! Supported keys and signatures (U-A2):
//!
//! | Key | TLS 1.2 | TLS 1.3 |
//! | --- | --- | --- |
//! | RSA 2041..8192 bits | PKCS#1 and PSS with SHA-256, SHA-384, SHA-512 | PSS with SHA-256, SHA-384, SHA-512 |
//! | RSA 1017..2040 bits | PKCS#1 with SHA-256 and SHA-512 | cannot work: TLS 1.3 demands PSS, which needs a longer key |
//! | ECDSA P-256, P-384, P-521, compressed or not | SHA-256, SHA-384, SHA-512 | The hash of the curve's size |
//! | Ed25519 | yes | yes |
//!
//! Cannot work at all: RSA below 1024 bits (RSA-512 is broken in practice), RSA above 8192 bits,
//! other curves, DSA, keys marked id-RSASSA-PSS, and SHA-1 signatures. Certificates with such
//! keys are refused when they are added; their owners log in with a password. An RSA-1024 device that
//! speaks TLS 1.3 must be limited to TLS 1.2 (the server can do that too, see
//! [`TlsSettings::tls13`](crate::net::tls::TlsSettings)).

use rookery_tls::rsa;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, PeerMisbehaved, SignatureScheme,
};

use super::client_hello::as_sent;
use crate::verify::certificate;
use crate::verify::public_key::{self, EcdsaHash, KeyKind, SignatureKind};

/// Largest leaf certificate accepted in a handshake, in bytes of DER. A vendor certificate with an
/// RSA-8192 key has about 2.5 kB. A larger one fails the handshake.
pub const LEAF_BYTES_MAX: usize = certificate::DER_BYTES_MAX;

/// Largest certificate chain accepted in a handshake, in bytes of DER, leaf included. rustls keeps
/// the whole chain for the life of the connection, so this bounds memory per connection as well.
/// rustls itself refuses handshake messages above 64 KiB before this check.
pub const CHAIN_BYTES_MAX: usize = 16 * 1024;

/// Maximum number of certificates accepted in one handshake, leaf included.
pub const CHAIN_CERTIFICATES_MAX: usize = 8;

/// Which protocol version a signature was made for: TLS 1.3 binds the curve and forbids PKCS#1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Protocol {
    Tls12,
    Tls13,
}

/// Requests a client certificate without requiring one, and accepts any certificate whose key the client holds.
#[derive(Debug)]
pub struct AnyClientCertificate {
    schemes: Vec<SignatureScheme>,
}

impl AnyClientCertificate {
    /// The verifier for connections that may negotiate TLS 1.3.
    pub fn new() -> Self {
        let mut schemes = Self::signature_schemes_without_pss();
        schemes.splice(
            3..3,
            [
                SignatureScheme::RSA_PSS_SHA256,
                SignatureScheme::RSA_PSS_SHA384,
                SignatureScheme::RSA_PSS_SHA512,
            ],
        );
        Self { schemes }
    }

    /// The verifier for clients that offer TLS 1.2 at most. It does not announce RSA-PSS: OpenSSL
    /// prefers PSS over PKCS#1 when it is announced, and PSS signatures of RSA keys below 2048 bits
    /// cannot be verified here, while their PKCS#1 signatures can.
    pub fn without_pss() -> Self {
        Self { schemes: Self::signature_schemes_without_pss() }
    }

    fn signature_schemes_without_pss() -> Vec<SignatureScheme> {
        vec![
            SignatureScheme::ECDSA_NISTP256_SHA256,
            SignatureScheme::ECDSA_NISTP384_SHA384,
            SignatureScheme::ED25519,
            SignatureScheme::RSA_PKCS1_SHA256,
            SignatureScheme::RSA_PKCS1_SHA512,
            SignatureScheme::RSA_PKCS1_SHA384,
            // Last, because in TLS 1.2 a key on any curve may sign with it, and a secure element may not be able to.
            SignatureScheme::ECDSA_NISTP521_SHA512,
        ]
    }
}

impl Default for AnyClientCertificate {
    fn default() -> Self {
        Self::new()
    }
}

impl ClientCertVerifier for AnyClientCertificate {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    /// Empty, so that every client offers whatever certificate it has.
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    /// Checks only the size limits, and that the leaf has a supported key type.
    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let chain_bytes = end_entity.len() + intermediates.iter().map(|der| der.len()).sum::<usize>();
        let too_large = end_entity.len() > LEAF_BYTES_MAX
            || chain_bytes > CHAIN_BYTES_MAX
            || intermediates.len() >= CHAIN_CERTIFICATES_MAX;
        if too_large {
            return Err(Error::InvalidCertificate(CertificateError::ApplicationVerificationFailure));
        }
        with_public_key(end_entity, |_| Ok(()))?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        // In TLS 1.2, the signature covers all handshake messages so far, including the unmodified ClientHello.
        self.verify(Protocol::Tls12, &as_sent(message), cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verify(Protocol::Tls13, message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.schemes.clone()
    }
}

impl AnyClientCertificate {
    fn verify(
        &self,
        protocol: Protocol,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if !self.schemes.contains(&dss.scheme) {
            return Err(PeerMisbehaved::SignedHandshakeWithUnadvertisedSigScheme.into());
        }
        with_public_key(cert, |key| {
            signature_kind(protocol, key.kind, dss.scheme)
                .is_some_and(|kind| key.verifies(kind, message, dss.signature()))
                .ok_or(Error::InvalidCertificate(CertificateError::BadSignature))
        })?;
        Ok(HandshakeSignatureValid::assertion())
    }
}

/// How a type of key signs under a scheme; `None` if the protocol forbids the pair.
fn signature_kind(protocol: Protocol, key: KeyKind, scheme: SignatureScheme) -> Option<SignatureKind> {
    // In TLS 1.2 a scheme does not name the curve, and PKCS#1 is still permitted (RFC 8446 section 4.2.3).
    let is_tls12 = protocol == Protocol::Tls12;
    let ecdsa = |curve, hash| (is_tls12 || key == curve).then_some(SignatureKind::Ecdsa(hash));
    let pkcs1 = |algorithm| is_tls12.then_some(SignatureKind::Rsa(algorithm));
    match scheme {
        SignatureScheme::ECDSA_NISTP256_SHA256 => ecdsa(KeyKind::EcdsaP256, EcdsaHash::Sha256),
        SignatureScheme::ECDSA_NISTP384_SHA384 => ecdsa(KeyKind::EcdsaP384, EcdsaHash::Sha384),
        SignatureScheme::ECDSA_NISTP521_SHA512 => ecdsa(KeyKind::EcdsaP521, EcdsaHash::Sha512),
        SignatureScheme::ED25519 => Some(SignatureKind::Ed25519),
        SignatureScheme::RSA_PSS_SHA256 => Some(SignatureKind::Rsa(&rsa::PSS_SHA256)),
        SignatureScheme::RSA_PSS_SHA384 => Some(SignatureKind::Rsa(&rsa::PSS_SHA384)),
        SignatureScheme::RSA_PSS_SHA512 => Some(SignatureKind::Rsa(&rsa::PSS_SHA512)),
        SignatureScheme::RSA_PKCS1_SHA256 => pkcs1(&rsa::LEGACY_PKCS1_SHA256),
        SignatureScheme::RSA_PKCS1_SHA384 => pkcs1(&rsa::PKCS1_SHA384),
        SignatureScheme::RSA_PKCS1_SHA512 => pkcs1(&rsa::LEGACY_PKCS1_SHA512),
        _ => None,
    }
}

/// Calls `use_key` with the public key of the certificate.
fn with_public_key(
    der: &CertificateDer<'_>,
    use_key: impl FnOnce(&public_key::PublicKey<'_>) -> Result<(), Error>,
) -> Result<(), Error> {
    let bad_encoding = || Error::InvalidCertificate(CertificateError::BadEncoding);
    let (_, parsed) = certificate::outline(der).ok_or_else(bad_encoding)?;
    let key = public_key::read(parsed.public_key()).map_err(|_| {
        Error::InvalidCertificate(CertificateError::UnsupportedSignatureAlgorithmContext {
            signature_algorithm_id: Vec::new(),
            supported_algorithms: Vec::new(),
        })
    })?;
    use_key(&key)
}

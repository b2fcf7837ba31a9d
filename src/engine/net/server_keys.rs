//! Chooses between the server's certificates by what a client offers.

use std::sync::Arc;

use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{SignatureAlgorithm, SignatureScheme};

/// The schemes that an RSA server key can sign with.
const RSA_SCHEMES: [SignatureScheme; 6] = [
    SignatureScheme::RSA_PKCS1_SHA256,
    SignatureScheme::RSA_PKCS1_SHA384,
    SignatureScheme::RSA_PKCS1_SHA512,
    SignatureScheme::RSA_PSS_SHA256,
    SignatureScheme::RSA_PSS_SHA384,
    SignatureScheme::RSA_PSS_SHA512,
];

/// The server's certificate chains with their keys.
#[derive(Clone, Debug)]
pub struct ServerKeys {
    /// Presented to every client that supports it, so adding an RSA certificate does not affect clients that pin it.
    pub primary: Arc<CertifiedKey>,
    /// Presented to the other clients.
    pub rsa: Option<Arc<CertifiedKey>>,
}

impl ServerKeys {
    /// Whether the client supports RSA certificates, and the server has none.
    pub(super) fn lacks_rsa_for(&self, hello: &ClientHello<'_>) -> bool {
        let has_rsa = self.rsa.is_some() || self.primary.key.algorithm() == SignatureAlgorithm::RSA;
        let has_suite = rookery_tls::provider().cipher_suites.iter().any(|suite| {
            suite.usable_for_signature_algorithm(SignatureAlgorithm::RSA)
                && hello.cipher_suites().contains(&suite.suite())
        });
        !has_rsa && has_suite && hello.signature_schemes().iter().any(|scheme| RSA_SCHEMES.contains(scheme))
    }
}

impl ResolvesServerCert for ServerKeys {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        // rustls has already removed the schemes for which the client offers no supported cipher suite.
        let rsa =
            self.rsa.as_ref().filter(|_| self.primary.key.choose_scheme(hello.signature_schemes()).is_none());
        Some(Arc::clone(rsa.unwrap_or(&self.primary)))
    }
}

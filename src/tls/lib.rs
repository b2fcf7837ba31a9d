//! The cryptography provider, and the starting point of every TLS configuration in the product.
//!
//! Callers add what differs between them: whom to trust, which certificate to present, and ALPN.

pub mod rsa;
mod verifier;

use std::sync::{Arc, LazyLock};

use rustls::crypto::aws_lc_rs::kx_group::{SECP256R1, SECP384R1, X25519, X25519MLKEM768};
use rustls::crypto::{CryptoProvider, SupportedKxGroup};
use rustls::{
    ClientConfig, ConfigBuilder, NamedGroup, ServerConfig, SupportedCipherSuite, SupportedProtocolVersion,
    WantsVerifier,
};

pub use self::verifier::client_trusting;

/// The provider of all TLS algorithms: aws-lc-rs, extended by [`rsa`].
///
/// The hybrid key exchange group comes last, so a client sends its key share only if the server asks for it. Some
/// proxies reject a ClientHello of that size.
pub fn provider() -> &'static Arc<CryptoProvider> {
    static PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| {
        let kx_groups = vec![SECP384R1, X25519, SECP256R1, X25519MLKEM768];
        let usual = rustls::crypto::aws_lc_rs::default_provider();
        Arc::new(CryptoProvider {
            kx_groups,
            signature_verification_algorithms: rsa::with_short_keys(usual.signature_verification_algorithms),
            key_provider: Box::leak(Box::new(rsa::ShortKeyProvider(usual.key_provider))),
            ..usual
        })
    });
    &PROVIDER
}

/// Starts a client configuration. `versions` must not be empty.
pub fn client(versions: &[&'static SupportedProtocolVersion]) -> ConfigBuilder<ClientConfig, WantsVerifier> {
    ClientConfig::builder_with_provider(Arc::clone(provider()))
        .with_protocol_versions(versions)
        .expect("the provider has cipher suites for every TLS version")
}

/// Starts a configuration for the API's clients, which offers X25519 first. The provider's first group is P-384, which
/// is much slower. Other servers may insist on that one, at the cost of a round trip.
pub fn api_client() -> ConfigBuilder<ClientConfig, WantsVerifier> {
    let mut provider = CryptoProvider::clone(provider());
    provider.kx_groups.sort_by_key(|group| group.name() != NamedGroup::X25519);
    ClientConfig::builder_with_provider(Arc::new(provider))
        .with_protocol_versions(rustls::DEFAULT_VERSIONS)
        .expect("the provider has cipher suites for every TLS version")
}

/// Starts a server configuration that accepts one key exchange group.
///
/// Given several groups, rustls picks the strongest that the client lists, even if the client sent its key share for
/// another. That costs most clients a second round trip and a slow P-384 exchange. A server with unknown clients
/// therefore keeps one configuration per group, and selects one for each ClientHello.
///
/// # Errors
/// When `cipher_suites` has no suite for any of `versions`.
pub fn server(
    versions: &[&'static SupportedProtocolVersion],
    cipher_suites: Vec<SupportedCipherSuite>,
    group: &'static dyn SupportedKxGroup,
) -> Result<ConfigBuilder<ServerConfig, WantsVerifier>, rustls::Error> {
    let provider =
        CryptoProvider { cipher_suites, kx_groups: vec![group], ..CryptoProvider::clone(provider()) };
    ServerConfig::builder_with_provider(Arc::new(provider)).with_protocol_versions(versions)
}

/// Starts the configuration of a TLS 1.3 server whose clients are all built by [`client`]. It asks them for a hybrid
/// key share, and accepts P-384 from nodes of 0.11.0, which have no hybrid group.
pub fn peer_server() -> ConfigBuilder<ServerConfig, WantsVerifier> {
    let kx_groups = vec![X25519MLKEM768, SECP384R1];
    ServerConfig::builder_with_provider(Arc::new(CryptoProvider {
        kx_groups,
        ..CryptoProvider::clone(provider())
    }))
    .with_protocol_versions(&[&rustls::version::TLS13])
    .expect("the provider has cipher suites for TLS 1.3")
}

#[cfg(test)]
mod tests;

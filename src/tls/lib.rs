//! The cryptography provider, and the starting point of every TLS configuration in the product.
//!
//! Callers add what differs between them: whom to trust, which certificate to present, and ALPN.

pub mod rsa;
mod verifier;

use std::sync::{Arc, LazyLock};

use rustls::client::{KeyShareSelection, KeyShareSelector};
use rustls::crypto::aws_lc_rs::kx_group::{SECP256R1, SECP384R1, X25519, X25519MLKEM768};
use rustls::crypto::{CryptoProvider, SupportedKxGroup};
use rustls::{
    ClientConfig, ConfigBuilder, NamedGroup, ServerConfig, SupportedCipherSuite, SupportedProtocolVersion,
    WantsVerifier,
};

pub use self::verifier::client_trusting;

/// The provider of all TLS algorithms: aws-lc-rs, extended by [`rsa`].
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

/// The provider without the hybrid key exchange group, whose key share makes a ClientHello too large for some proxies.
pub fn classical_provider() -> CryptoProvider {
    let mut provider = CryptoProvider::clone(provider());
    provider.kx_groups.retain(|group| !group.name().post_quantum_secure());
    provider
}

/// Starts a client configuration without the hybrid group. `versions` must not be empty.
pub fn client(versions: &[&'static SupportedProtocolVersion]) -> ConfigBuilder<ClientConfig, WantsVerifier> {
    client_of(Arc::new(classical_provider()), versions)
}

/// Starts a configuration for the API's clients, which offers X25519 first. The provider's first group is P-384, which
/// is much slower. Other servers may insist on that one, at the cost of a round trip.
pub fn api_client() -> ConfigBuilder<ClientConfig, WantsVerifier> {
    let mut provider = classical_provider();
    provider.kx_groups.sort_by_key(|group| group.name() != NamedGroup::X25519);
    client_of(Arc::new(provider), rustls::DEFAULT_VERSIONS)
}

/// Starts a client configuration that sends key shares for P-384 and the hybrid group. Unless the server is a
/// [`peer_server`], finish it with [`with_hybrid_on_request`].
pub fn hybrid_client(
    versions: &[&'static SupportedProtocolVersion],
) -> ConfigBuilder<ClientConfig, WantsVerifier> {
    client_of(Arc::clone(provider()), versions)
}

fn client_of(
    provider: Arc<CryptoProvider>,
    versions: &[&'static SupportedProtocolVersion],
) -> ConfigBuilder<ClientConfig, WantsVerifier> {
    ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(versions)
        .expect("the provider has cipher suites for every TLS version")
}

/// Makes a [`hybrid_client`] send its hybrid key share only to a server that asks for it, or has asked before.
pub fn with_hybrid_on_request(mut config: ClientConfig) -> Arc<ClientConfig> {
    #[derive(Debug)]
    struct FirstGroup;

    impl KeyShareSelector for FirstGroup {
        fn select_key_shares(
            &self,
            hint: Option<usize>,
            _: &[&'static dyn SupportedKxGroup],
        ) -> KeyShareSelection {
            KeyShareSelection::new().with(hint.unwrap_or(0))
        }
    }

    config.kx_selector = &FirstGroup;
    Arc::new(config)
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

/// Starts the configuration of a TLS 1.3 server whose clients are other nodes. It prefers the hybrid group, and accepts
/// P-384 from nodes of 0.11.0, which lack it.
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

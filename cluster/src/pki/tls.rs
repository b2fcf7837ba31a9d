//! TLS configurations of the peer listener and of its clients. TLS 1.3 only.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::server::WebPkiClientVerifier;
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, ServerConfig, SignatureScheme, version};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};

use super::{NodeKey, PeerCredentials, PeerPkiError};

const ALPN: &[u8] = b"h2";

/// The certificate that the listener presents, and the certificates that it trusts.
pub(crate) type ServerTls = Arc<ServerConfig>;

/// The server configuration of a member. A client certificate is optional, because a joining node has none yet. A
/// certificate that the cluster's CA did not issue fails the handshake.
pub(crate) fn member_server(credentials: &PeerCredentials) -> Result<ServerTls, PeerPkiError> {
    let verifier = WebPkiClientVerifier::builder_with_provider(
        Arc::new(roots(credentials)?),
        Arc::clone(rookery_tls::provider()),
    )
    .allow_unauthenticated()
    .build()?;
    let mut config = rookery_tls::peer_server()
        .with_client_cert_verifier(verifier)
        .with_single_cert(vec![credentials.certificate().clone()], credentials.key()?)?;
    config.alpn_protocols = vec![ALPN.to_vec()];
    Ok(Arc::new(config))
}

/// The server configuration of a node that has not joined a cluster yet: a self-signed certificate, and no client
/// authentication.
pub(crate) fn unknown_server() -> Result<ServerTls, PeerPkiError> {
    let key = NodeKey::generate()?;
    let certificate = key.self_signed()?;
    let key = PrivateKeyDer::from_pem_slice(key.pem().as_bytes())
        .map_err(|_invalid| PeerPkiError::Pem { what: "the temporary key" })?;
    let mut config =
        rookery_tls::peer_server().with_no_client_auth().with_single_cert(vec![certificate], key)?;
    config.alpn_protocols = vec![ALPN.to_vec()];
    Ok(Arc::new(config))
}

/// The client configuration for mutual TLS between members.
pub(crate) fn member_client(credentials: &PeerCredentials) -> Result<Arc<ClientConfig>, PeerPkiError> {
    let mut config = rookery_tls::client(&[&version::TLS13])
        .with_root_certificates(roots(credentials)?)
        .with_client_auth_cert(vec![credentials.certificate().clone()], credentials.key()?)?;
    config.alpn_protocols = vec![ALPN.to_vec()];
    Ok(Arc::new(config))
}

/// The client configuration for an introduction (the join handshake). It presents no certificate and accepts any,
/// because the nodes authenticate with proofs that are bound to the TLS session.
pub(crate) fn introduction_client() -> Result<Arc<ClientConfig>, PeerPkiError> {
    let mut config = rookery_tls::client(&[&version::TLS13])
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(AnyCertificate(Arc::clone(rookery_tls::provider()))))
        .with_no_client_auth();
    config.alpn_protocols = vec![ALPN.to_vec()];
    Ok(Arc::new(config))
}

fn roots(credentials: &PeerCredentials) -> Result<RootCertStore, PeerPkiError> {
    let mut roots = RootCertStore::empty();
    roots.add(credentials.authority().certificate().clone())?;
    Ok(roots)
}

/// Accepts every certificate, but still demands that the server holds its key.
#[derive(Debug)]
struct AnyCertificate(Arc<CryptoProvider>);

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, &self.0.signature_verification_algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.0.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.signature_verification_algorithms.supported_schemes()
    }
}

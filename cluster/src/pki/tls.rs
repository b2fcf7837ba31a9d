//! TLS configurations of the peer listener and of its clients. TLS 1.3 only.

use std::io;
use std::sync::{Arc, Once};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::server::WebPkiClientVerifier;
use rustls::{
    AlertDescription, ClientConfig, DigitallySignedStruct, RootCertStore, ServerConfig, ServerConnection,
    SignatureScheme, version,
};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};

use super::{NodeKey, PeerCredentials, PeerPkiError};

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
    config.alpn_protocols = stream_protocols();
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
    config.alpn_protocols = protocols();
    Ok(Arc::new(config))
}

/// The client configuration for mutual TLS between members.
pub(crate) fn member_client(credentials: &PeerCredentials) -> Result<Arc<ClientConfig>, PeerPkiError> {
    let mut config = rookery_tls::hybrid_client(&[&version::TLS13])
        .with_root_certificates(roots(credentials)?)
        .with_client_auth_cert(vec![credentials.certificate().clone()], credentials.key()?)?;
    config.alpn_protocols = protocols();
    Ok(Arc::new(config))
}

/// The same configuration for a connection that carries a link or frames.
pub(crate) fn stream_client(member: &ClientConfig) -> Arc<ClientConfig> {
    let mut config = member.clone();
    config.alpn_protocols = stream_protocols();
    Arc::new(config)
}

/// Whether the caller has used [`stream_client`].
pub(crate) fn carries_stream(connection: &ServerConnection) -> bool {
    connection.alpn_protocol() == Some(stream_protocol())
}

/// The client configuration for an introduction (the join handshake). It presents no certificate and accepts any,
/// because the nodes authenticate with proofs that are bound to the TLS session.
pub(crate) fn introduction_client() -> Result<Arc<ClientConfig>, PeerPkiError> {
    let mut config = rookery_tls::hybrid_client(&[&version::TLS13])
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(AnyCertificate(Arc::clone(rookery_tls::provider()))))
        .with_no_client_auth();
    config.alpn_protocols = protocols();
    Ok(Arc::new(config))
}

/// The ALPN protocols. Thresholds decide how entries are applied, so nodes with tiny thresholds use a protocol name of
/// their own, which fails every handshake with other nodes.
fn protocols() -> Vec<Vec<u8>> {
    let name: &[u8] = if rookery_thresholds::are_tiny() { b"h2-tiny-thresholds" } else { b"h2" };
    vec![name.to_vec()]
}

/// Also HTTP/2. The name lets the listener choose a thread before the first request.
fn stream_protocol() -> &'static [u8] {
    if rookery_thresholds::are_tiny() { b"h2-stream-tiny-thresholds" } else { b"h2-stream" }
}

fn stream_protocols() -> Vec<Vec<u8>> {
    [vec![stream_protocol().to_vec()], protocols()].concat()
}

/// On a node with tiny thresholds, logs the first handshake that failed because the peer has normal ones.
pub(crate) fn log_threshold_mismatch(error: &io::Error) {
    static LOGGED: Once = Once::new();
    if rookery_thresholds::are_tiny() && is_protocol_mismatch(error) {
        LOGGED.call_once(|| {
            tracing::error!(
                "refusing a peer with normal thresholds: set ROOKERY_TEST_THRESHOLDS=tiny on all nodes or on none"
            );
        });
    }
}

fn is_protocol_mismatch(error: &io::Error) -> bool {
    use rustls::Error::{AlertReceived, NoApplicationProtocol};
    matches!(
        error.get_ref().and_then(|cause| cause.downcast_ref()),
        Some(NoApplicationProtocol | AlertReceived(AlertDescription::NoApplicationProtocol))
    )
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

#[cfg(test)]
mod tests {
    use rookery_thresholds::select_on_this_thread;
    use tokio_rustls::{TlsAcceptor, TlsConnector};

    use super::*;

    #[tokio::test]
    async fn nodes_with_different_thresholds_refuse_each_other() {
        for (is_server_tiny, is_client_tiny) in [(false, false), (true, true), (false, true), (true, false)] {
            let _server_selection = select_on_this_thread(is_server_tiny);
            let acceptor = TlsAcceptor::from(unknown_server().unwrap());
            let _client_selection = select_on_this_thread(is_client_tiny);
            let connector = TlsConnector::from(introduction_client().unwrap());
            let (near, far) = tokio::io::duplex(64 * 1024);
            let (accepted, connected) =
                tokio::join!(acceptor.accept(near), connector.connect(crate::pki::name::server_name(0), far));
            for error in [accepted.err(), connected.err()] {
                let expected = (is_server_tiny != is_client_tiny).then_some(true);
                assert_eq!(error.as_ref().map(is_protocol_mismatch), expected, "{error:?}");
            }
        }
    }
}

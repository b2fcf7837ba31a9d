//! The TLS side of the MQTT listener: configuration and handshake.
//!
//! Supports TLS 1.2 and 1.3 (U-A1) with the forward-secret AEAD suites of rustls: ECDHE with AES-GCM or
//! ChaCha20-Poly1305, for ECDSA and RSA server keys. There is no renegotiation or compression, and SNI is ignored. The
//! client's suite order applies, except that a client that lists AES-256 first gets AES-128 if it offers both. A client
//! that requires AES-256 must therefore offer nothing shorter.
//!
//! The key exchange uses the first group for which the client has sent a key share, which may be the post-quantum
//! hybrid X25519MLKEM768. The server asks for another share only if it supports none of those.
//!
//! A client certificate is requested but never required, see [`super::client_certificate`]. Chromium-based browsers get
//! no request unless [`TlsSettings::asks_browsers`] is set, because they would cancel every WebSocket until the user
//! has chosen a certificate on a page of the same server.
//!
//! **Resumption is on.** Session tickets (one per handshake, encrypted with keys that live in this process and rotate
//! every 6 hours) save a device the costly asymmetric half of the handshake. A ticket carries the client's certificate,
//! so a resumed connection has the identity of the first one; and identity is looked up again at every CONNECT, so a
//! revoked certificate stays revoked. Nothing about a session is stored on the server, so tickets cannot fill its
//! memory. A ticket from another node or from before a restart leads to a full handshake, never to a failure. Early
//! data is off: it could be replayed.
//!
//! **Memory of an idle connection.** rustls keeps a read buffer of 4 KiB, the state of the connection
//! (about 2 kB including the keys) and the client's certificate chain (RSA-2048: 0.8 kB, RSA-4096:
//! 1.3 kB; bounded by [`CHAIN_BYTES_MAX`](super::client_certificate::CHAIN_BYTES_MAX)). Write buffers
//! are freed when they run empty and are bounded by [`TlsSettings::write_buffer_bytes_max`].

use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use rustls::crypto::SupportedKxGroup;
use rustls::crypto::aws_lc_rs::ALL_CIPHER_SUITES;
use rustls::pki_types::CertificateDer;
use rustls::server::{Acceptor, NoServerSessionStorage};
use rustls::{CipherSuite, NamedGroup, ProtocolVersion, ServerConfig, SupportedCipherSuite};
use thiserror::Error;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio_rustls::server::TlsStream;
use tokio_rustls::{LazyConfigAcceptor, StartHandshake};

use super::client_certificate::AnyClientCertificate;
use super::client_hello::{self, HelloFindings, Opening};
use super::server_keys::ServerKeys;
use super::{proxy_header, transcript};

/// Bytes of a TLS record around its payload; rustls counts them in its fragment size.
const RECORD_HEADER_BYTES: usize = 5;

/// The first byte of a client that speaks plain MQTT; no TLS client begins with it.
const CONNECT: u8 = 0x10;

/// The protocol versions for clients that do not offer TLS 1.3.
static TLS12_ONLY: &[&rustls::SupportedProtocolVersion] = &[&rustls::version::TLS12];

#[derive(Clone, Debug)]
pub struct TlsSettings {
    /// Whether TLS 1.3 is offered in addition to TLS 1.2. Default true. Disabling it lets devices with RSA-1024 keys
    /// authenticate even if they prefer TLS 1.3.
    pub tls13: bool,
    /// Whether TLS 1.3 clients get session tickets. Default true. Some wolfSSL builds cannot parse them.
    pub tls13_session_tickets: bool,
    /// Whether browsers of the Chromium family are asked for a client certificate, too. Default false.
    pub asks_browsers: bool,
    /// ALPN protocols, in order of preference. Default none, because MQTT clients do not use ALPN.
    pub application_protocols: Vec<Vec<u8>>,
    /// Longest time from accept to the end of the handshake. Default 60 s, because a single round trip over NB-IoT can
    /// take over 10 s. At the limit the connection is closed.
    pub handshake_timeout: Duration,
    /// Maximum number of encrypted bytes that wait in the TLS layer of one connection for a slow peer. Default 16 KiB.
    /// At the limit writes report "would block".
    pub write_buffer_bytes_max: usize,
}

impl Default for TlsSettings {
    fn default() -> Self {
        Self {
            tls13: true,
            tls13_session_tickets: true,
            asks_browsers: false,
            application_protocols: Vec::new(),
            handshake_timeout: Duration::from_secs(60),
            write_buffer_bytes_max: 16 * 1024,
        }
    }
}

/// Why the TLS side could not be set up.
#[derive(Debug, Error)]
pub enum TlsSetupError {
    /// rustls refused the configuration.
    #[error("TLS configuration is refused by the TLS library: {0}")]
    Library(#[from] rustls::Error),
}

/// Why a handshake did not finish.
#[derive(Debug, Error)]
pub enum HandshakeError {
    /// The handshake was slow, and a newer connection needed its place.
    #[error("slow TLS handshake closed for newer connections")]
    Evicted,
    /// The handshake was not finished in [`TlsSettings::handshake_timeout`].
    #[error("TLS handshake not finished within {} ms", .0.as_millis())]
    Timeout(Duration),
    /// The client speaks MQTT or HTTP without TLS.
    #[error("the client does not speak TLS")]
    NotTls,
    /// The client begins with a PROXY header and is not a configured load balancer.
    #[error("the client begins with a PROXY header")]
    ProxyHeader,
    /// The bytes were not TLS, nothing in common was offered, or the proof of possession of the
    /// client's key failed.
    #[error("TLS handshake failed: {0}")]
    Protocol(rustls::Error),
    /// The connection ended or broke.
    #[error("connection lost during the TLS handshake: {0}")]
    Connection(io::Error),
}

impl From<io::Error> for HandshakeError {
    fn from(error: io::Error) -> Self {
        match error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) {
            Some(protocol) => Self::Protocol(protocol.clone()),
            None => Self::Connection(error),
        }
    }
}

/// What a handshake has learned about its client. It explains a failure, even if the handshake is canceled.
#[derive(Clone, Copy, Debug, Default)]
pub struct HandshakeFacts {
    /// Whether the client began to send a ClientHello, unlike a port scan or a TCP health check.
    pub has_hello: bool,
    /// Whether the client supports RSA certificates, and the server has none.
    pub lacks_rsa: bool,
}

/// The TLS side of a listener. The server's certificate can be replaced while it runs; connections
/// and handshakes that exist keep the old one.
#[derive(Debug)]
pub struct ServerTls {
    settings: TlsSettings,
    configurations: RwLock<Arc<Configurations>>,
}

#[derive(Debug)]
struct Configurations {
    /// For clients that offer TLS 1.3: one entry per key exchange group of the provider.
    modern: Vec<Ciphers>,
    /// For clients that offer TLS 1.2 at most: the same without the hybrid group, and without RSA-PSS for client
    /// certificates.
    tls12: Vec<Ciphers>,
    keys: Arc<ServerKeys>,
    asks_browsers: bool,
}

/// Configurations that differ in who chooses the cipher suite.
#[derive(Debug, Clone)]
struct Ciphers {
    group: NamedGroup,
    /// Uses the client's suite order, because the client knows whether it has AES hardware.
    of_client: Arc<ServerConfig>,
    /// Prefers AES-128. Used for clients that list AES-256 first, which is usually just a library default. The 128-bit
    /// suites use SHA-256, which CPUs accelerate, while SHA-384 costs 5 to 6% of a TLS connect.
    of_server: Arc<ServerConfig>,
    /// Uses the client's suite order, and restores a hidden invalid server name in the transcript.
    without_name: Arc<ServerConfig>,
    /// Uses the client's suite order, and requests no client certificate.
    of_browser: Arc<ServerConfig>,
}

/// Selects one of the configurations in [`Ciphers`].
#[derive(Clone, Copy, PartialEq, Eq)]
enum Choice {
    OfClient,
    OfServer,
    WithoutName,
    OfBrowser,
}

impl ServerTls {
    /// Builds the TLS side around the server's certificates.
    pub fn new(settings: TlsSettings, keys: &ServerKeys) -> Result<Self, TlsSetupError> {
        let configurations = RwLock::new(Arc::new(Configurations::new(&settings, keys)?));
        Ok(Self { settings, configurations })
    }

    /// Uses other certificates for handshakes from now on; on error the old ones stay.
    pub fn replace_keys(&self, keys: &ServerKeys) -> Result<(), TlsSetupError> {
        let configurations = Arc::new(Configurations::new(&self.settings, keys)?);
        *self.configurations.write() = configurations;
        Ok(())
    }
}

impl Configurations {
    fn new(settings: &TlsSettings, keys: &ServerKeys) -> Result<Self, TlsSetupError> {
        let ticketer = rustls::crypto::aws_lc_rs::Ticketer::new()?;
        let keys = Arc::new(keys.clone());
        let build = |versions: &[_], verifier: &Arc<AnyClientCertificate>, choice: Choice, group| {
            let mut cipher_suites = rookery_tls::provider().cipher_suites.clone();
            match choice {
                Choice::OfClient | Choice::OfBrowser => {}
                Choice::OfServer => cipher_suites.sort_by_key(|suite| !is_aes(suite.suite(), AES_128)),
                Choice::WithoutName => cipher_suites = transcript::cipher_suites(),
            }
            let builder = rookery_tls::server(versions, cipher_suites, group)?;
            let builder = match choice {
                Choice::OfBrowser => builder.with_no_client_auth(),
                _ => builder.with_client_cert_verifier(Arc::<AnyClientCertificate>::clone(verifier)),
            };
            let mut config = builder.with_cert_resolver(Arc::<ServerKeys>::clone(&keys));
            config.alpn_protocols.clone_from(&settings.application_protocols);
            config.session_storage = Arc::new(NoServerSessionStorage {});
            config.send_tls13_tickets = usize::from(settings.tls13_session_tickets);
            config.ticketer = Arc::clone(&ticketer);
            config.ignore_client_order = choice == Choice::OfServer;
            Ok::<_, TlsSetupError>(Arc::new(config))
        };
        let all = |versions: &[_], newest, verifier: AnyClientCertificate| {
            let verifier = Arc::new(verifier);
            let with_group = |group: &'static dyn SupportedKxGroup| {
                let build = |choice| build(versions, &verifier, choice, group);
                Ok::<_, TlsSetupError>(Ciphers {
                    group: group.name(),
                    of_client: build(Choice::OfClient)?,
                    of_server: build(Choice::OfServer)?,
                    without_name: build(Choice::WithoutName)?,
                    of_browser: build(Choice::OfBrowser)?,
                })
            };
            let groups = rookery_tls::provider().kx_groups.iter().copied();
            groups
                .filter(|group| group.usable_for_version(newest))
                .map(with_group)
                .collect::<Result<Vec<_>, _>>()
        };
        let tls12 = all(TLS12_ONLY, ProtocolVersion::TLSv1_2, AnyClientCertificate::without_pss())?;
        let modern = match settings.tls13 {
            true => all(rustls::ALL_VERSIONS, ProtocolVersion::TLSv1_3, AnyClientCertificate::new())?,
            false => tls12.clone(),
        };
        Ok(Self { modern, tls12, keys, asks_browsers: settings.asks_browsers })
    }

    /// Selects the configuration for a ClientHello. A client that offers no TLS 1.3 suite gets one for TLS 1.2.
    fn for_client(
        &self,
        hello: &rustls::server::ClientHello<'_>,
        findings: &HelloFindings,
    ) -> Arc<ServerConfig> {
        let known = |offered: &&CipherSuite| ALL_CIPHER_SUITES.iter().any(|suite| suite.suite() == **offered);
        let mut offered = hello.cipher_suites().iter().filter(known);
        let is_tls13 = |offered: &CipherSuite| {
            let mut suites = ALL_CIPHER_SUITES.iter();
            suites.any(|suite| matches!(suite, SupportedCipherSuite::Tls13(_)) && suite.suite() == *offered)
        };
        let wants_aes_256 = offered.clone().next().is_some_and(|first| is_aes(*first, AES_256));
        let per_group = if offered.any(is_tls13) { &self.modern } else { &self.tls12 };
        let ciphers = for_groups(per_group, hello.named_groups().unwrap_or_default(), &findings.key_shares);
        let mut config = Arc::clone(match (findings.hides_name, wants_aes_256) {
            _ if !self.asks_browsers && is_browser(hello) => &ciphers.of_browser,
            (true, _) => &ciphers.without_name,
            (false, true) => &ciphers.of_server,
            (false, false) => &ciphers.of_client,
        });
        if let Some(bytes) = findings.record_bytes_max {
            Arc::make_mut(&mut config).max_fragment_size = Some(bytes + RECORD_HEADER_BYTES);
        }
        config
    }
}

/// Selects the first listed group that has a key share, which avoids a second ClientHello. Without one, the hybrid
/// group comes last, because the client may turn out to speak only TLS 1.2.
fn for_groups<'a>(per_group: &'a [Ciphers], listed: &[NamedGroup], key_shares: &[NamedGroup]) -> &'a Ciphers {
    let common = listed.iter().filter_map(|group| per_group.iter().find(|it| it.group == *group));
    let rank = |it: &&Ciphers| match key_shares.contains(&it.group) {
        true => 0,
        false => 1 + u8::from(it.group.post_quantum_secure()),
    };
    // Without a common group, any configuration refuses the client with the right alert.
    common.min_by_key(rank).unwrap_or(&per_group[0])
}

/// Detects Chromium-based browsers: they offer HTTP in ALPN and list a GREASE suite first (RFC 8701). Paho and MQTT.js,
/// which use client certificates over WebSocket, do neither.
fn is_browser(hello: &rustls::server::ClientHello<'_>) -> bool {
    let is_reserved = |suite: &CipherSuite| {
        let [high, low] = u16::from(*suite).to_be_bytes();
        high == low && low & 0x0f == 0x0a
    };
    hello.cipher_suites().first().is_some_and(is_reserved)
        && hello.alpn().is_some_and(|mut protocols| protocols.any(|protocol| protocol == b"http/1.1"))
}

/// Key lengths in the names of cipher suites.
const AES_128: &str = "AES_128";
const AES_256: &str = "AES_256";

/// Whether a cipher suite is AES with keys of that length.
fn is_aes(suite: CipherSuite, keys: &str) -> bool {
    suite.as_str().is_some_and(|name| name.contains(keys))
}

/// Runs the server's handshake on `stream` and returns the encrypted stream and the certificate the client proved to
/// own, if it presented one.
///
/// Runs on any runtime or `LocalSet`. A full handshake costs 0.2 to 0.4 ms of computing time, which
/// is why listeners do it away from the threads that serve connections. Cancel-safe in the sense that
/// dropping the future closes the connection. On failure the client gets the TLS alert, then the
/// connection is closed.
pub async fn handshake<IO>(
    mut stream: IO,
    tls: &ServerTls,
    facts: &mut HandshakeFacts,
) -> Result<(TlsStream<IO>, Option<CertificateDer<'static>>), HandshakeError>
where
    IO: AsyncRead + AsyncWrite + Unpin,
{
    let timeout = tls.settings.handshake_timeout;
    let deadline = crate::clock::monotonic() + timeout;

    let has_hello = &mut facts.has_hello;
    let opening = async move {
        let mut start = [0; RECORD_HEADER_BYTES];
        let count = stream.read(&mut start).await?;
        let start = &start[..count];
        *has_hello = client_hello::begins(start);
        let opening = Opening::read(&mut start.chain(&mut stream)).await?;
        Ok::<_, HandshakeError>((hello(stream, &opening.bytes).await?, opening.findings))
    };
    let (hello, findings) = tokio::time::timeout_at(deadline.into(), opening)
        .await
        .map_err(|_| HandshakeError::Timeout(timeout))??;

    let config = {
        let (configurations, offer) = (tls.configurations.read(), hello.client_hello());
        facts.lacks_rsa = configurations.keys.lacks_rsa_for(&offer);
        configurations.for_client(&offer, &findings)
    };
    let write_buffer_bytes_max = tls.settings.write_buffer_bytes_max;
    let rest = hello.into_stream_with(config, |connection| {
        connection.set_buffer_limit(Some(write_buffer_bytes_max));
    });
    let stream = tokio::time::timeout_at(deadline.into(), rest)
        .await
        .map_err(|_| HandshakeError::Timeout(timeout))??;

    let leaf = stream.get_ref().1.peer_certificates().and_then(|chain| chain.first());
    let leaf = leaf.map(|leaf| leaf.clone().into_owned());
    Ok((stream, leaf))
}

/// Lets rustls read the ClientHello that begins with `opening`, which was already read from `stream`.
async fn hello<IO>(mut stream: IO, opening: &[u8]) -> Result<StartHandshake<IO>, HandshakeError>
where
    IO: AsyncRead + AsyncWrite + Unpin,
{
    let mut acceptor = Acceptor::default();
    let mut unread = opening;
    while !unread.is_empty() {
        acceptor.read_tls(&mut unread)?;
    }
    match acceptor.accept() {
        Ok(Some(accepted)) => Ok(StartHandshake::from_parts(accepted, stream)),
        // The ClientHello is incomplete: it continues in further records, or the stream has ended.
        Ok(None) => Ok(LazyConfigAcceptor::new(acceptor, stream).await?),
        Err((error, mut alert)) => {
            let mut bytes = Vec::new();
            alert.write_all(&mut bytes)?;
            // Sending the alert is best effort, because the client may have disconnected.
            let _ = stream.write_all(&bytes).await;
            Err(match opening {
                [CONNECT, ..] => HandshakeError::NotTls,
                _ if proxy_header::begins(opening) => HandshakeError::ProxyHeader,
                _ => HandshakeError::Protocol(error),
            })
        }
    }
}

#[cfg(test)]
mod tests;

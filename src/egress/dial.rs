//! Connects to targets. The host name is resolved for every connection, and only addresses that pass the access check
//! are dialled.

use std::error::Error;
use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use hyper::Uri;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use rookery_engine::store::ClusterMember;
use rookery_tls::with_hybrid_on_request;
use rustls::client::WantsClientCert;
use rustls::{CertificateError, ClientConfig, ConfigBuilder, RootCertStore};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, lookup_host};
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tower::ServiceExt as _;

use crate::error::InvalidKey;
use crate::failure::{SendFailure, root_cause, tls_cause};
use crate::race::first_success;
use crate::reach::{OutOfReach, Reach, meant};
use crate::secrets::Secrets;
use crate::settings::connection::TlsKeys;
use crate::system_roots;
use crate::url::HostPort;

/// The timeout for name resolution, and for connecting to each address.
const CONNECT_WAIT: Duration = Duration::from_secs(3);
/// Maximum addresses to try per host name.
const ADDRESSES_MAX: usize = 8;
/// Keeps a quiet connection in the tables of firewalls, and detects a peer that has vanished.
const KEEP_ALIVE: Duration = Duration::from_secs(15);

/// A connection, with or without TLS.
pub trait TargetStream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> TargetStream for T {}

/// The TLS settings of a target.
#[derive(Clone)]
pub struct TargetTls {
    config: Arc<Mutex<ReloadingConfig>>,
    server_name: Option<String>,
}

impl TargetTls {
    /// Errors name the setting relative to the target.
    pub fn new(keys: &TlsKeys, secrets: &Secrets) -> Result<Self, InvalidKey> {
        Ok(Self {
            config: ReloadingConfig::shared(keys, secrets, keys.ca.is_none())?,
            server_name: keys.server_name.clone(),
        })
    }

    /// For a token endpoint on another host, which may have a public certificate even if the target does not.
    pub fn for_other_host(keys: &TlsKeys, secrets: &Secrets) -> Result<Self, InvalidKey> {
        Ok(Self { config: ReloadingConfig::shared(keys, secrets, true)?, server_name: None })
    }

    /// The configuration for a new connection.
    pub fn config(&self) -> Arc<ClientConfig> {
        self.config.lock().current()
    }

    /// The name that is sent as SNI, and that the certificate must have.
    pub fn name<'a>(&'a self, to: &'a HostPort) -> &'a str {
        self.server_name.as_deref().unwrap_or(&to.host)
    }
}

/// Explains a failed handshake, and which setting fixes it. A rejected certificate also reloads the system's CAs.
pub fn tls_failure(to: &HostPort, error: &(dyn Error + 'static)) -> SendFailure {
    if matches!(tls_cause(error), Some(rustls::Error::InvalidCertificate(_))) {
        system_roots::reload_after_failed_verification();
    }
    let hint = match tls_cause(error) {
        Some(rustls::Error::InvalidCertificate(cause)) => match cause {
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
                ": its certificate does not list this name; set `tls.server_name`, or put that certificate in `tls.ca`"
            }
            CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
                ": its certificate has expired"
            }
            CertificateError::UnknownIssuer | CertificateError::BadSignature => {
                ": its certificate is not signed by a trusted CA; put the CA or the certificate itself in `tls.ca`"
            }
            CertificateError::UnsupportedSignatureAlgorithmContext { .. }
            | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
                // The library's own text lists the bytes of every algorithm.
                let hint = "its certificate chain has an unsupported signature algorithm; reissue it, or put the \
                            server's own certificate in `tls.ca`";
                return SendFailure::not_ready("tls", format_args!("TLS with {to} fails: {hint}"));
            }
            _ => {
                ": its certificate cannot be verified through a CA; to trust it, put the certificate in `tls.ca`"
            }
        },
        _ => "",
    };
    SendFailure::not_ready("tls", format_args!("TLS with {to} fails{hint}")).saying(root_cause(error))
}

/// A TLS configuration that follows the system's CAs.
struct ReloadingConfig {
    config: Arc<ClientConfig>,
    /// The system's CAs that `config` was built with; `None` if it does not trust them.
    system_roots: Option<Arc<RootCertStore>>,
    /// The certificates of `tls.ca`.
    trusted: Vec<CertificateDer<'static>>,
}

impl ReloadingConfig {
    fn shared(
        keys: &TlsKeys,
        secrets: &Secrets,
        trusts_system: bool,
    ) -> Result<Arc<Mutex<Self>>, InvalidKey> {
        let system_roots = trusts_system.then(system_roots::current);
        let trusted = keys.ca.as_deref().map(certificates).unwrap_or_default();
        let roots = system_roots.clone().unwrap_or_else(|| Arc::new(RootCertStore::empty()));
        let builder = rookery_tls::client_trusting(
            rookery_tls::hybrid_client(rustls::DEFAULT_VERSIONS),
            roots,
            trusted.clone(),
        )
        .map_err(|error| InvalidKey::new("tls.ca", error))?;
        let config = with_client_certificate(builder, keys, secrets)?;
        Ok(Arc::new(Mutex::new(Self { config, system_roots, trusted })))
    }

    /// New CAs get a new configuration, because resuming a TLS session would skip the check for a withdrawn CA.
    fn current(&mut self) -> Arc<ClientConfig> {
        if let Some(roots) = &mut self.system_roots
            && !Arc::ptr_eq(roots, &system_roots::current())
        {
            *roots = system_roots::current();
            let builder = rookery_tls::client_trusting(
                rookery_tls::hybrid_client(rustls::DEFAULT_VERSIONS),
                Arc::clone(roots),
                self.trusted.clone(),
            )
            .expect("the same certificates were accepted before");
            self.config = with_hybrid_on_request(
                builder.with_client_cert_resolver(Arc::clone(&self.config.client_auth_cert_resolver)),
            );
        }
        Arc::clone(&self.config)
    }
}

fn certificates(pem: &str) -> Vec<CertificateDer<'static>> {
    CertificateDer::pem_slice_iter(pem.as_bytes()).flatten().collect()
}

fn with_client_certificate(
    builder: ConfigBuilder<ClientConfig, WantsClientCert>,
    keys: &TlsKeys,
    secrets: &Secrets,
) -> Result<Arc<ClientConfig>, InvalidKey> {
    let Some((chain, key)) = keys.certificate.as_ref().zip(secrets.get("tls.key")) else {
        return Ok(with_hybrid_on_request(builder.with_no_client_auth()));
    };
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes());
    let key =
        key.map_err(|_invalid| InvalidKey::new("tls.key", "must be a private key in PEM, not encrypted"))?;
    let config = builder.with_client_auth_cert(certificates(chain), key);
    config
        .map(with_hybrid_on_request)
        .map_err(|error| InvalidKey::new("tls.key", format!("does not fit the certificate: {error}")))
}

/// Alternates IPv6 and IPv4 in the resolver's order, so that a broken family cannot use up all attempts.
fn alternate_families(addresses: impl Iterator<Item = SocketAddr>) -> Vec<SocketAddr> {
    let mut counts = [0_usize; 2];
    let mut ranked = Vec::new();
    for address in addresses {
        let count = &mut counts[usize::from(address.is_ipv6())];
        ranked.push((*count, address));
        *count += 1;
    }
    ranked.sort_by_key(|(rank, _)| *rank);
    ranked.into_iter().map(|(_, address)| address).collect()
}

/// The connector gets one address at a time, because it would try the addresses of one family in sequence.
async fn connect_to(address: SocketAddr) -> io::Result<TcpStream> {
    let mut connector = HttpConnector::new();
    connector.set_connect_timeout(Some(CONNECT_WAIT));
    connector.set_nodelay(true);
    connector.set_keepalive(Some(KEEP_ALIVE));
    connector.set_keepalive_interval(Some(KEEP_ALIVE));
    let uri = Uri::try_from(format!("http://{address}")).map_err(io::Error::other)?;
    connector.oneshot(uri).await.map(TokioIo::into_inner).map_err(|error| {
        let cause = error.source().and_then(|cause| cause.downcast_ref::<io::Error>());
        io::Error::new(cause.map_or(io::ErrorKind::Other, io::Error::kind), root_cause(&error))
    })
}

/// Races addresses that have passed the access check.
async fn connect_to_any(addresses: Vec<SocketAddr>) -> io::Result<TcpStream> {
    let attempts: Vec<_> = addresses.into_iter().map(connect_to).collect();
    first_success(attempts).await.map_err(|errors| {
        // A refusal says the most about the target. "Unreachable" often means only that this node has no IPv6.
        let most_relevant = errors.into_iter().min_by_key(|error| match error.kind() {
            io::ErrorKind::ConnectionRefused => 0,
            io::ErrorKind::TimedOut => 1,
            _ => 2,
        });
        most_relevant.unwrap_or_else(|| io::ErrorKind::AddrNotAvailable.into())
    })
}

/// Connects to one target.
#[derive(Clone)]
pub struct TargetDialer {
    pub reach: Reach,
    pub members: watch::Receiver<Arc<Vec<ClusterMember>>>,
    /// `None` for a target without TLS.
    pub tls: Option<TargetTls>,
}

impl TargetDialer {
    /// The addresses of a host that may be dialled; at least one.
    pub async fn resolve(&self, to: &HostPort) -> Result<Vec<SocketAddr>, SendFailure> {
        let host = &to.host;
        let found = timeout(CONNECT_WAIT, lookup_host((host.as_str(), to.port))).await;
        let found = found.unwrap_or_else(|elapsed| Err(elapsed.into()));
        let unknown = SendFailure::not_ready("resolve", format_args!("the name {host} cannot be resolved"));
        let (mut allowed, mut failure) = (Vec::new(), unknown.clone());
        let found = alternate_families(found.map_err(|error| unknown.saying(error))?);
        for address in found.into_iter().take(ADDRESSES_MAX) {
            match self.check(address.ip()).await {
                Ok(()) => allowed.push(address),
                // Omit the address, so that editors cannot use the error to query internal DNS.
                Err(why) => failure = SendFailure::not_ready("address", format_args!("{host} {why}")),
            }
        }
        if allowed.is_empty() { Err(failure) } else { Ok(allowed) }
    }

    pub async fn check(&self, address: IpAddr) -> Result<(), OutOfReach> {
        let may_be_own = self.reach.check(address)?;
        if !may_be_own && self.is_of_cluster(meant(address)).await { Err(OutOfReach::Inner) } else { Ok(()) }
    }

    async fn is_of_cluster(&self, address: IpAddr) -> bool {
        // Binding succeeds only for this machine's own addresses.
        let mut is_own = UdpSocket::bind((address, 0)).is_ok();
        let members = Arc::clone(&self.members.borrow());
        for member in members.iter() {
            let found =
                timeout(CONNECT_WAIT, lookup_host(member.address.as_str())).await.ok().and_then(Result::ok);
            is_own |= found.into_iter().flatten().any(|it| meant(it.ip()) == address);
        }
        is_own
    }

    /// Opens a TCP connection without TLS, for protocols that negotiate TLS themselves.
    pub async fn connect_plain(&self, to: &HostPort) -> Result<TcpStream, SendFailure> {
        let failure = match connect_to_any(self.resolve(to).await?).await {
            Ok(stream) => return Ok(stream),
            Err(failure) => failure,
        };
        Err(SendFailure::not_ready(
            "connect",
            match failure.kind() {
                io::ErrorKind::ConnectionRefused => format!("{to} refuses connections"),
                io::ErrorKind::TimedOut => {
                    format!("{to} does not accept a connection within {} s", CONNECT_WAIT.as_secs())
                }
                _ => format!("{to} cannot be reached: {failure}"),
            },
        ))
    }

    pub async fn connect(&self, to: &HostPort) -> Result<Box<dyn TargetStream>, SendFailure> {
        self.secure(self.connect_plain(to).await?, to).await
    }

    /// Starts TLS on a connection, if the target uses TLS.
    pub async fn secure(
        &self,
        stream: impl TargetStream + 'static,
        to: &HostPort,
    ) -> Result<Box<dyn TargetStream>, SendFailure> {
        let Some(tls) = &self.tls else { return Ok(Box::new(stream)) };
        let name = ServerName::try_from(tls.name(to).to_owned()).map_err(|error| tls_failure(to, &error))?;
        let stream = TlsConnector::from(tls.config()).connect(name, stream).await;
        Ok(Box::new(stream.map_err(|error| tls_failure(to, &error))?))
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::{TcpListener, TcpSocket};

    use super::*;

    #[test]
    fn address_families_alternate() {
        let found = ["[::1]:1", "[::1]:2", "[::1]:3", "127.0.0.1:4", "127.0.0.1:5"];
        let ordered = alternate_families(found.into_iter().map(|text| text.parse().unwrap()));
        assert_eq!(ordered.iter().map(SocketAddr::port).collect::<Vec<_>>(), [1, 4, 2, 5, 3]);
    }

    #[tokio::test]
    async fn an_address_that_refuses_connections_is_skipped() {
        let closed = TcpSocket::new_v4().unwrap();
        closed.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let open = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addresses = [closed.local_addr().unwrap(), open.local_addr().unwrap()];
        let stream = connect_to_any(addresses.to_vec()).await.unwrap();
        assert_eq!(stream.peer_addr().unwrap(), addresses[1]);
        let error = connect_to_any(vec![addresses[0]]).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused);
    }
}

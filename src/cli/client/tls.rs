//! The TLS connector for API connections.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use hyper_util::rt::TokioIo;
use rookery_engine::clock;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tonic::codegen::http::Uri;
use tower::Service;

use super::trust::ServerTrust;
use crate::error::CliError;

/// Ports to try if the address has none: the default of `serve`, and then that of a proxy.
pub const PORTS: &[u16] = &[8443, 443];

/// The port to use for `https://HOST`.
pub const PORTS_OF_URL: &[u16] = &[443];

/// If a port does not answer within this time, the next one is tried.
const WAIT_MAX: Duration = Duration::from_secs(2);

/// How long a server may keep presenting its old certificate after the file was replaced.
const RENEWAL_MAX: Duration = Duration::from_secs(10);

/// How to reach a server over TLS; clones share the configuration.
#[derive(Clone)]
pub struct TlsConnection {
    trust: Arc<ServerTrust>,
    /// The name that the certificate must have, if it is not the host.
    name: Option<ServerName<'static>>,
    /// Ports to try, in order, if the address has none.
    ports: &'static [u16],
}

impl TlsConnection {
    /// Validates the trusted certificates and the name; nothing is sent.
    pub fn new(trust: ServerTrust, name: Option<&str>, ports: &'static [u16]) -> Result<Self, CliError> {
        trust.builder()?;
        let name = name.map(|name| {
            ServerName::try_from(name.to_owned()).map_err(|_| CliError::Argument {
                flag: "--tls-name",
                rule: "must be a DNS name or an address".to_owned(),
                value: name.to_owned(),
            })
        });
        Ok(Self { trust: Arc::new(trust), name: name.transpose()?, ports })
    }

    /// Whether the pinned certificate is so new that the server may not have loaded it yet.
    pub fn awaits_renewal(&self) -> bool {
        let age = self.trust.pinned_since().and_then(|since| clock::system_time().duration_since(since).ok());
        age.is_some_and(|age| age < RENEWAL_MAX)
    }

    /// Opens connections for the HTTP library.
    pub fn connector(
        self,
    ) -> impl Service<Uri, Response = TokioIo<TlsStream<TcpStream>>, Error = io::Error, Future: Send>
    + Clone
    + Send
    + 'static {
        tower::service_fn(move |uri: Uri| {
            let TlsConnection { trust, name, ports } = self.clone();
            async move {
                let host = uri.host().unwrap_or_default().trim_start_matches('[').trim_end_matches(']');
                let name = match name {
                    Some(name) => name,
                    None => ServerName::try_from(host.to_owned()).map_err(io::Error::other)?,
                };
                let stream = match uri.port_u16() {
                    Some(port) => TcpStream::connect((host, port)).await?,
                    None => first_open(host, ports).await?,
                };
                stream.set_nodelay(true)?;
                let builder = trust.builder().map_err(|error| io::Error::other(error.to_string()))?;
                let mut config = builder.with_no_client_auth();
                config.alpn_protocols = vec![b"h2".to_vec()];
                TlsConnector::from(Arc::new(config)).connect(name, stream).await.map(TokioIo::new)
            }
        })
    }
}

/// Connects to the first of these ports that is open. If none is, returns the error of the first.
async fn first_open(host: &str, ports: &[u16]) -> io::Result<TcpStream> {
    let mut first_error = None;
    for (place, port) in ports.iter().enumerate() {
        let connecting = TcpStream::connect((host, *port));
        let connected = match place + 1 == ports.len() {
            true => connecting.await,
            false => tokio::time::timeout(WAIT_MAX, connecting).await.unwrap_or_else(|late| Err(late.into())),
        };
        match connected {
            Ok(stream) => return Ok(stream),
            Err(error) => drop(first_error.get_or_insert(error)),
        }
    }
    Err(first_error.unwrap_or_else(|| io::ErrorKind::AddrNotAvailable.into()))
}

//! A client session: TCP, TLS, CONNECT, and packets in both directions.

use std::sync::Arc;
use std::time::Duration;

use rand::RngExt as _;
use rookery_engine::domain::amount::{FOREVER_S, time_text};
use rookery_engine::input::file;
use rookery_engine::mqtt::client_side::{ServerPacket, encode_connect, encode_disconnect, encode_publish};
use rookery_engine::mqtt::frame::FrameLimits;
use rookery_engine::mqtt::packet::acknowledge;
use rookery_engine::mqtt::packet::connect::{ConnackProperties, ConnectProperties, ConnectRef};
use rookery_engine::mqtt::packet::control::DisconnectRef;
use rookery_engine::mqtt::packet::publish::PublishRef;
use rookery_engine::mqtt::qos::QoS;
use rookery_engine::mqtt::reason::Reason;
use rookery_engine::mqtt::receive_buffer::ReceiveBuffer;
use rookery_engine::mqtt::version::Version;
use rustls::ClientConfig;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{PrivateKeyDer, ServerName};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use zeroize::Zeroizing;

use crate::arguments::ClientArguments;
use crate::arguments::mqtt::{MqttConnection, MqttVersion};
use crate::client::trust::{ServerTrust, certificates};
use crate::error::{CliError, Obstacle, innermost};
use crate::mqtt::refusal;
use crate::output::{note, terminal};
use crate::{entity, secret};

/// The keep-alive requested in CONNECT.
const KEEP_ALIVE_S: u16 = 60;

/// Total timeout for the TCP connection, the TLS handshake and the CONNACK.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);

/// Largest packet accepted: the largest message and its topic.
const LIMITS: FrameLimits = FrameLimits { packet_bytes_max: 5 * 1024 * 1024 };

/// The first byte of a TLS server's answer to a client that does not speak TLS.
const TLS_ALERT: u8 = 0x15;

trait MqttStream: AsyncRead + AsyncWrite + Unpin {}
impl<S: AsyncRead + AsyncWrite + Unpin> MqttStream for S {}

/// An open session.
pub struct MqttSession {
    stream: Box<dyn MqttStream>,
    received: ReceiveBuffer,
    version: Version,
    announced: Announced,
    /// The Reason String of the last PUBACK or PUBREC.
    pub(super) reason_string: Option<String>,
}

/// The limits that the server announced in its CONNACK.
#[derive(Clone, Copy)]
struct Announced {
    keep_alive_s: u16,
    packet_bytes_max: u32,
    qos_max: u8,
    retain_available: bool,
    /// Set only if the server overrides the requested value.
    session_expiry_s: Option<u32>,
}

impl From<ConnackProperties<'_>> for Announced {
    fn from(properties: ConnackProperties<'_>) -> Self {
        Self {
            keep_alive_s: properties.server_keep_alive_s.unwrap_or(KEEP_ALIVE_S),
            packet_bytes_max: properties.packet_bytes_max.unwrap_or(u32::MAX),
            qos_max: properties.qos_maximum.unwrap_or(QoS::ExactlyOnce.bits()),
            retain_available: properties.retain_available,
            session_expiry_s: properties.session_expiry_s,
        }
    }
}

impl MqttSession {
    /// Wraps a stream as an established MQTT 3.1.1 session.
    #[cfg(test)]
    pub(super) fn over(stream: impl AsyncRead + AsyncWrite + Unpin + 'static) -> Self {
        Self::new(Box::new(stream), Version::V3_1_1)
    }

    fn new(stream: Box<dyn MqttStream>, version: Version) -> Self {
        let announced = ConnackProperties::default().into();
        Self { stream, received: ReceiveBuffer::new(LIMITS), version, announced, reason_string: None }
    }

    /// Connects and authenticates. `only_in_5` names a flag in use that requires MQTT 5. Without such a flag or an
    /// explicit version, tries MQTT 5 and falls back to 3.1.1.
    ///
    /// # Errors
    /// If the connection or authentication fails.
    pub async fn open(
        client: &ClientArguments,
        arguments: &MqttConnection,
        only_in_5: Option<&'static str>,
    ) -> Result<Self, CliError> {
        let only_in_5 = only_in_5.or(arguments.session_expiry_s.map(|_| "--session-expiry"));
        let versions: &[Version] = match (arguments.mqtt_version, only_in_5) {
            (Some(MqttVersion::V3_1_1), Some(flag)) => {
                let rule = format!("must be 5 with {flag}");
                return Err(CliError::Argument { flag: "--mqtt-version", rule, value: "3.1.1".to_owned() });
            }
            (Some(MqttVersion::V3_1_1), None) => &[Version::V3_1_1],
            (Some(MqttVersion::V5), _) | (None, Some(_)) => &[Version::V5],
            (None, None) => &[Version::V5, Version::V3_1_1],
        };
        let username = match &arguments.username {
            Some(text) => Some(entity::login(client, text).await?),
            None => None,
        };
        let arguments = &MqttConnection { username, ..arguments.clone() };
        let password = password(arguments)?;
        let open = Self::open_unbounded(client, arguments, password.as_ref(), versions);
        let timeout = || {
            let seconds = CONNECT_TIMEOUT.as_secs();
            failed(format!("no MQTT session at {} within {seconds} s", arguments.server))
        };
        let session = tokio::time::timeout(CONNECT_TIMEOUT, open).await.map_err(|_| timeout())??;
        if let Some(text) = shortened_session(arguments, session.announced.session_expiry_s) {
            note(&text);
        }
        Ok(session)
    }

    /// Tries each protocol version in turn, without a timeout.
    async fn open_unbounded(
        client: &ClientArguments,
        arguments: &MqttConnection,
        password: Option<&Zeroizing<String>>,
        versions: &[Version],
    ) -> Result<Self, CliError> {
        let mut refused = String::new();
        for version in versions {
            let mut session = Self::new(Self::connect(client, arguments).await?, *version);
            match session.log_in(arguments, password).await? {
                None => return Ok(session),
                Some(refusal) => refused = refusal,
            }
        }
        Err(failed(refused))
    }

    async fn connect(
        client: &ClientArguments,
        arguments: &MqttConnection,
    ) -> Result<Box<dyn MqttStream>, CliError> {
        let unreachable = |error: &dyn std::error::Error| {
            failed(format!("cannot connect to {}: {}", arguments.server, innermost(error)))
        };
        let socket = TcpStream::connect(&arguments.server).await.map_err(|error| unreachable(&error))?;
        socket.set_nodelay(true).map_err(|error| unreachable(&error))?;
        if arguments.plain {
            return Ok(Box::new(socket));
        }
        let config = Arc::new(tls_config(client, arguments)?);
        let connector = tokio_rustls::TlsConnector::from(config);
        let name = server_name(client, &arguments.server)?;
        let stream = connector.connect(name, socket).await.map_err(|error| tls_failed(arguments, &error))?;
        Ok(Box::new(stream))
    }

    /// Sends CONNECT and waits for CONNACK. Returns the rejection text if the protocol version is unsupported.
    async fn log_in(
        &mut self,
        arguments: &MqttConnection,
        password: Option<&Zeroizing<String>>,
    ) -> Result<Option<String>, CliError> {
        // A random client ID prevents takeovers between two commands with the same username.
        let random = format!("rookery-cli-{:08x}", rand::rng().random::<u32>());
        let session_expiry_s = match arguments.persistent {
            true => arguments.session_expiry_s.unwrap_or(FOREVER_S),
            false => 0,
        };
        let connect = ConnectRef {
            version: self.version,
            clean_session: !arguments.persistent,
            properties: ConnectProperties { session_expiry_s, ..ConnectProperties::default() },
            keep_alive_s: KEEP_ALIVE_S,
            client_id: arguments.client_id.as_deref().unwrap_or(&random),
            username: arguments.username.as_deref(),
            password: password.map(|password| password.as_bytes()),
            ..ConnectRef::default()
        };
        let mut packet = Zeroizing::new(Vec::new());
        encode_connect(&mut packet, &connect).map_err(|error| failed(error.to_string()))?;
        self.send(&packet).await?;
        let version = self.version;
        let answer = self.receive(|packet| match packet {
            ServerPacket::Connack { reason: Reason::Success, properties, .. } => Ok(Ok(properties.into())),
            ServerPacket::Connack { reason, properties, .. } => {
                let refusal = refusal::session(version, reason, properties.reason_string);
                match reason {
                    Reason::UnsupportedProtocolVersion => Ok(Err(refusal)),
                    _ => Err(failed(refusal)),
                }
            }
            other => Err(failed(format!("the server answered CONNECT with {other:?}"))),
        });
        let answer = answer.await;
        if arguments.plain && self.received.pending().first() == Some(&TLS_ALERT) {
            return Err(failed(format!("{} uses TLS: omit --plain", arguments.server)));
        }
        match answer?? {
            Ok(announced) => self.announced = announced,
            Err(refusal) => return Ok(Some(refusal)),
        }
        Ok(None)
    }

    /// The protocol version in use.
    pub fn version(&self) -> Version {
        self.version
    }

    /// Half of the keep-alive, so that one ping may be late.
    pub fn ping_interval(&self) -> Duration {
        match self.announced.keep_alive_s {
            0 => Duration::from_secs(KEEP_ALIVE_S.into()),
            seconds => Duration::from_secs(seconds.into()) / 2,
        }
    }

    /// Sends a message, if it is within the server's limits.
    pub async fn publish(&mut self, publish: &PublishRef<'_>) -> Result<(), CliError> {
        let Announced { packet_bytes_max, qos_max, retain_available, .. } = self.announced;
        let mut packet = Vec::new();
        encode_publish(&mut packet, self.version, publish).map_err(|error| failed(error.to_string()))?;
        if packet.len() > packet_bytes_max as usize {
            let bytes = packet.len();
            return Err(failed(format!(
                "the message is too large: {bytes} bytes, but the server's limit is {packet_bytes_max}"
            )));
        }
        if publish.qos.bits() > qos_max {
            return Err(failed(format!("the server supports only up to QoS {qos_max}")));
        }
        if publish.retain && !retain_available {
            return Err(failed("the server does not support retained messages: omit --retain".to_owned()));
        }
        self.send(&packet).await
    }

    /// Writes bytes: one packet or several.
    pub async fn send(&mut self, packets: &[u8]) -> Result<(), CliError> {
        let lost = |error: std::io::Error| failed(format!("connection lost: {error}"));
        self.stream.write_all(packets).await.map_err(lost)?;
        self.stream.flush().await.map_err(lost)
    }

    /// Waits for the next packet and hands it to `use_packet`. A DISCONNECT is an error. Cancel-safe.
    pub async fn receive<T>(
        &mut self,
        use_packet: impl FnOnce(ServerPacket<'_>) -> T,
    ) -> Result<T, CliError> {
        let protocol = |error: rookery_engine::mqtt::violation::Violation| {
            failed(format!("the server violated the MQTT protocol: {error}"))
        };
        let frame = loop {
            if let Some(frame) = self.received.take().map_err(protocol)? {
                break frame;
            }
            match self.stream.read_buf(self.received.for_reading()).await {
                Ok(0) => return Err(failed(refusal::CLOSED.to_owned())),
                Ok(_) => {}
                Err(error) => return Err(failed(format!("connection lost: {error}"))),
            }
        };
        match frame.decode(self.version).map_err(protocol)? {
            ServerPacket::Disconnect { reason, reason_string } => {
                Err(failed(refusal::closed(reason, reason_string)))
            }
            packet @ (ServerPacket::Puback(_) | ServerPacket::Pubrec(_)) => {
                self.reason_string =
                    acknowledge::reason_string(frame.packet_type(), frame.body()).map(Into::into);
                Ok(use_packet(packet))
            }
            packet => Ok(use_packet(packet)),
        }
    }

    /// Ends the session gracefully and waits until the server has seen it.
    pub async fn close(mut self) -> Result<(), CliError> {
        let mut packet = Vec::new();
        encode_disconnect(&mut packet, self.version, DisconnectRef::default());
        self.send(&packet).await?;
        // DISCONNECT has no response, so wait for the server to close, and ignore errors.
        let _ = self.stream.shutdown().await;
        let _ = tokio::io::copy(&mut self.stream, &mut tokio::io::sink()).await;
        Ok(())
    }
}

/// A warning if the server granted a shorter session expiry than requested. Only MQTT 5 reports this.
fn shortened_session(arguments: &MqttConnection, granted_s: Option<u32>) -> Option<String> {
    let granted_s = granted_s.filter(|_| arguments.persistent)?;
    let kept = match arguments.session_expiry_s {
        Some(asked_s) if asked_s <= granted_s => return None,
        _ if granted_s == 0 => "keeps no session".to_owned(),
        Some(_) => format!("keeps the session for {} only", time_text(granted_s)),
        None => return None,
    };
    Some(format!("note: the server {kept}; see `session_expiry` of the registry or broker"))
}

/// Builds a [`CliError::Mqtt`].
pub fn failed(text: String) -> CliError {
    CliError::Mqtt(text)
}

fn tls_failed(arguments: &MqttConnection, error: &std::io::Error) -> CliError {
    let reason = match error.get_ref() {
        Some(inner) => innermost(inner),
        None => error.to_string(),
    };
    let hint = match Obstacle::of(error) {
        Obstacle::UnknownIssuer => "; use --ca-file <data-dir>/pki/ca.pem",
        Obstacle::Other if is_without_tls(error) => "; if the port is for MQTT without TLS, use --plain",
        _ => "",
    };
    failed(format!("TLS with {} failed: {reason}{hint}", arguments.server))
}

/// Whether a handshake error suggests a plain MQTT listener: the server closed the connection or did not send TLS.
fn is_without_tls(error: &std::io::Error) -> bool {
    use std::io::ErrorKind::{ConnectionReset, UnexpectedEof};
    let tls = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
    matches!(error.kind(), UnexpectedEof | ConnectionReset)
        || matches!(tls, Some(rustls::Error::InvalidMessage(_)))
}

fn password(arguments: &MqttConnection) -> Result<Option<Zeroizing<String>>, CliError> {
    match (&arguments.password, &arguments.username, &arguments.cert) {
        (Some(password), ..) => Ok(Some(Zeroizing::new(password.clone()))),
        (None, Some(_), None) => {
            if terminal::can_answer() {
                note(&format!("On the MQTT server at {}:", arguments.server));
            }
            secret::read("Password: ", false).map(Some)
        }
        _ => Ok(None),
    }
}

/// The name that the certificate must have: the API and this listener use the same certificate.
fn server_name(client: &ClientArguments, server: &str) -> Result<ServerName<'static>, CliError> {
    if let Some(name) = client.tls_name() {
        return ServerName::try_from(name.to_owned()).map_err(|_| CliError::Argument {
            flag: "--tls-name",
            rule: "must be a DNS name or an address".to_owned(),
            value: name.to_owned(),
        });
    }
    let host = server.rsplit_once(':').map_or(server, |(host, _)| host);
    let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
    ServerName::try_from(host.clone()).map_err(|_| CliError::Argument {
        flag: "--server",
        rule: "must be HOST:PORT".to_owned(),
        value: host,
    })
}

/// A TLS configuration that verifies the server and presents the client certificate without validating it.
fn tls_config(client: &ClientArguments, arguments: &MqttConnection) -> Result<ClientConfig, CliError> {
    let provider = rookery_tls::provider();
    let builder = ServerTrust::load(client)?.builder()?;
    let (Some(certificate), Some(key)) = (&arguments.cert, &arguments.key) else {
        return Ok(builder.with_no_client_auth());
    };
    let chain = certificates(certificate)?;
    let unusable = |error: &dyn std::fmt::Display| failed(format!("{}: {error}", key.display()));
    let key_text = file::private_key(key).map_err(CliError::reading(key))?;
    let private_key = PrivateKeyDer::from_pem_slice(key_text.as_bytes()).map_err(|error| unusable(&error))?;
    let signing_key =
        provider.key_provider.load_private_key(private_key).map_err(|error| unusable(&error))?;
    // Not `with_client_auth_cert`: it refuses certificates of X.509 v1, which the server accepts.
    let resolver = SingleCertAndKey::from(CertifiedKey::new(chain, signing_key));
    Ok(builder.with_client_cert_resolver(Arc::new(resolver)))
}

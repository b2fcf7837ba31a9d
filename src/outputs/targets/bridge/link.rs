//! A bridge's MQTT connection to the remote broker.

use std::time::Duration;

use rookery_egress::dial::{TargetDialer, TargetStream};
use rookery_egress::failure::SendFailure;
use rookery_engine::mqtt::client_side::{ServerPacket, encode_connect, encode_subscribe, encode_unsubscribe};
use rookery_engine::mqtt::frame::FrameLimits;
use rookery_engine::mqtt::packet::connect::{ConnectProperties, ConnectRef};
use rookery_engine::mqtt::packet::subscribe::{RetainHandling, SubscribeOptions, SubscribeRequest};
use rookery_engine::mqtt::qos::{PacketIdentifier, QoS};
use rookery_engine::mqtt::reason::Reason;
use rookery_engine::mqtt::receive_buffer::{ReceiveBuffer, ServerFrame};
use rookery_engine::mqtt::version::Version;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, ReadHalf, WriteHalf};
use tokio::time::timeout;
use zeroize::Zeroizing;

use crate::definition::target::{MqttKeys, is_shared};

/// The incoming packet limit: the largest payload that Rookery supports, plus the topic and properties.
const LIMITS: FrameLimits = FrameLimits { packet_bytes_max: (4 << 20) + (64 << 10) };
const KEEP_ALIVE_S: u16 = 30;
/// The Session Expiry Interval and Receive Maximum that the bridge requests.
const SESSION_EXPIRY_S: u32 = 7 * 24 * 3600;
pub(super) const RECEIVE_MAXIMUM: u16 = 256;
const CONNACK_WAIT: Duration = Duration::from_secs(10);
/// Reserved for SUBSCRIBE and UNSUBSCRIBE. Publishes count up from 1.
const SUBSCRIBE_IDENTIFIER: PacketIdentifier = PacketIdentifier::new(u16::MAX).expect("it is not 0");

/// The settings and credentials for connecting to the remote broker.
pub(super) struct BridgeLogin {
    pub dialer: TargetDialer,
    pub keys: MqttKeys,
    pub password: Option<Zeroizing<String>>,
}

/// The remote broker's limits, from its CONNACK.
#[derive(Debug, Clone, Copy)]
pub(super) struct RemoteLimits {
    pub version: Version,
    pub receive_maximum: usize,
    pub packet_bytes_max: usize,
    pub has_retain: bool,
    pub keep_alive: Duration,
}

/// An established connection.
pub(super) struct BridgeLink {
    reader: ReadHalf<Box<dyn TargetStream>>,
    writer: WriteHalf<Box<dyn TargetStream>>,
    received: ReceiveBuffer,
    /// Packets that are yet to be written.
    pub out: Vec<u8>,
    is_flushed: bool,
    pub remote: RemoteLimits,
    name: String,
}

impl BridgeLink {
    /// Connects with MQTT 5, falling back to 3.1.1 unless the bridge is two-way, and subscribes. `is_kept` requests a
    /// persistent session.
    pub async fn open(login: &BridgeLogin, client_id: &str, is_kept: bool) -> Result<Self, SendFailure> {
        let mut link = match Self::connect(login, Version::V5, client_id, is_kept).await? {
            Ok(link) => link,
            Err(failure) if login.keys.is_two_way => {
                let problem = format!(
                    "{}; the bridge needs MQTT 5 and does not try 3.1.1, because `receive` overlaps `topics`",
                    failure.problem
                );
                return Err(SendFailure { problem, ..failure });
            }
            Err(_older) => Self::connect(login, Version::V3_1_1, client_id, is_kept).await??,
        };
        let filters = login.keys.remote_filters();
        // Without `SendIfNew`, retained messages would be republished locally after each reconnect.
        let options = |filter: &str| SubscribeOptions {
            // MQTT-3.8.3-4 forbids No Local for a shared subscription.
            no_local: !is_shared(filter),
            retain_as_published: true,
            retain_handling: RetainHandling::SendIfNew,
        };
        let requests = filters.iter().map(|filter| SubscribeRequest {
            filter,
            qos: QoS::AtLeastOnce,
            options: options(filter),
        });
        if !filters.is_empty() {
            encode_subscribe(&mut link.out, link.remote.version, SUBSCRIBE_IDENTIFIER, None, requests)
                .expect("the keys are short");
        }
        Ok(link)
    }

    /// Connects with one protocol version. An inner error means that an older version may still work.
    async fn connect(
        login: &BridgeLogin,
        version: Version,
        client_id: &str,
        is_kept: bool,
    ) -> Result<Result<Self, SendFailure>, SendFailure> {
        let BridgeLogin { dialer, keys, password } = login;
        let (reader, writer) = tokio::io::split(dialer.connect(&keys.url.address).await?);
        let remote = RemoteLimits {
            version,
            receive_maximum: usize::from(u16::MAX),
            packet_bytes_max: usize::MAX,
            has_retain: true,
            keep_alive: Duration::from_secs(KEEP_ALIVE_S.into()),
        };
        let name = keys.url.address.to_string();
        let mut link = Self {
            reader,
            writer,
            received: ReceiveBuffer::new(LIMITS),
            out: Vec::new(),
            is_flushed: true,
            remote,
            name,
        };
        let properties = ConnectProperties {
            session_expiry_s: if is_kept { SESSION_EXPIRY_S } else { 0 },
            receive_maximum: RECEIVE_MAXIMUM,
            packet_bytes_max: LIMITS.packet_bytes_max as u32,
            ..ConnectProperties::default()
        };
        let (username, password) = (keys.username.as_deref(), password.as_ref().map(|it| it.as_bytes()));
        let connect = ConnectRef {
            version,
            clean_session: !is_kept,
            keep_alive_s: KEEP_ALIVE_S,
            client_id,
            will: None,
            username,
            password,
            properties,
        };
        encode_connect(&mut link.out, &connect).expect("the keys are short");
        let packet = match timeout(CONNACK_WAIT, link.next_packet(true)).await {
            Ok(Ok(packet)) => packet,
            Ok(Err(closed)) => return Ok(Err(closed)),
            Err(_elapsed) => return Err(link.failure("connect", "does not answer CONNECT")),
        };
        let (reason, properties) = match link.decode(&packet) {
            Ok(ServerPacket::Connack { reason, properties, .. }) if !packet.is_older_than(version) => {
                (reason, properties)
            }
            // An older server refuses the version in its own format, and not always with the right code.
            _ => return Ok(Err(link.failure("connect", "does not speak MQTT"))),
        };
        if reason.is_error() {
            let refused = link.failure("login", &format!("refuses the login: {}", reason.text()));
            let refused = refused.saying(properties.reason_string.unwrap_or_default());
            return if reason == Reason::UnsupportedProtocolVersion {
                Ok(Err(refused))
            } else {
                Err(refused)
            };
        } else if properties.qos_maximum == Some(0) {
            return Err(link.failure("login", "does not support QoS 1"));
        }
        // MQTT 3.1.1 has no Receive Maximum, and its servers drop messages beyond their own limit.
        let usual_maximum = if version.has_properties() { 1000 } else { 20 };
        let keep_alive_s = properties.server_keep_alive_s.filter(|it| *it > 0).unwrap_or(KEEP_ALIVE_S);
        link.remote = RemoteLimits {
            version,
            receive_maximum: properties.receive_maximum.map_or(usual_maximum, usize::from),
            packet_bytes_max: properties.packet_bytes_max.map_or(usize::MAX, |it| it as usize),
            has_retain: properties.retain_available,
            keep_alive: Duration::from_secs(keep_alive_s.into()),
        };
        Ok(Ok(link))
    }

    /// No SUBSCRIBE or UNSUBSCRIBE may be in flight, because they share one packet identifier.
    pub fn unsubscribe(&mut self, filter: &str) {
        encode_unsubscribe(&mut self.out, self.remote.version, SUBSCRIBE_IDENTIFIER, [filter])
            .expect("the filter was a valid setting");
    }

    pub fn failure(&self, step: &'static str, what: &str) -> SendFailure {
        SendFailure::not_ready(step, format_args!("{} {what}", self.name))
    }

    /// Decodes a packet from [`Self::next_packet`]. A rejected subscription and DISCONNECT are errors.
    pub fn decode<'a>(&self, packet: &'a ServerFrame) -> Result<ServerPacket<'a>, SendFailure> {
        match packet.decode(self.remote.version) {
            Ok(ServerPacket::Suback(answers))
                if let Some(reason) = answers.reasons().find(|it| it.is_error()) =>
            {
                Err(self.failure("topic", &format!("refuses a filter of `receive`: {}", reason.text())))
            }
            Ok(ServerPacket::Disconnect { reason, reason_string }) => Err(self
                .failure("send", &format!("ends the connection: {}", reason.text()))
                .saying(reason_string.unwrap_or_default())),
            decoded => {
                decoded.map_err(|violation| self.failure("send", "breaks the protocol").saying(violation))
            }
        }
    }

    /// Writes pending output until a packet arrives or, if `reads` is false, until the connection fails. Cancel-safe.
    pub async fn next_packet(&mut self, reads: bool) -> Result<ServerFrame, SendFailure> {
        loop {
            if reads {
                let frame = self
                    .received
                    .take()
                    .map_err(|it| self.failure("send", "breaks the protocol").saying(it))?;
                if let Some(frame) = frame {
                    return Ok(frame);
                }
            }
            let Self { reader, writer, received, out, is_flushed, .. } = self;
            let has_output = !out.is_empty() || !*is_flushed;
            let write = async {
                if out.is_empty() {
                    return writer.flush().await.map(|()| *is_flushed = true);
                }
                let written = writer.write(out).await?;
                out.drain(..written);
                *is_flushed = false;
                Ok(())
            };
            let went_on = tokio::select! {
                written = write, if has_output => written.map(|()| true),
                read = reader.read_buf(received.for_reading()), if reads => read.map(|bytes| bytes > 0),
                () = std::future::pending() => Ok(true),
            };
            if !matches!(went_on, Ok(true)) {
                return Err(self
                    .failure("send", "closes the connection")
                    .saying(went_on.err().map(|it| it.to_string()).unwrap_or_default()));
            }
        }
    }

    /// Writes the rest, and closes.
    pub async fn close(mut self) {
        let _gone = async { self.writer.write_all(&self.out).await.and(self.writer.shutdown().await) }.await;
    }
}

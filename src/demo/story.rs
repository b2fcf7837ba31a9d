//! The demo's first steps, telemetry and a command, and the MQTT client helpers that all steps use.

use std::fmt;
use std::path::Path;
use std::time::Duration;

use rookery_cli::arguments::mqtt::MqttConnection;
use rookery_cli::error::CliError;
use rookery_cli::mqtt::connection::{MqttSession, failed};
use rookery_engine::clock;
use rookery_engine::mqtt::client_side::{ServerPacket, encode_puback, encode_publish, encode_subscribe};
use rookery_engine::mqtt::packet::publish::PublishRef;
use rookery_engine::mqtt::packet::subscribe::{SubscribeOptions, SubscribeRequest};
use rookery_engine::mqtt::qos::{PacketIdentifier, QoS};
use rookery_engine::mqtt::reason::Reason;
use tokio::time::Instant;

use super::fleet::DemoFleet;
use super::site::DemoSite;
use super::{DemoError, say};

/// How long a message may take before the demo gives up.
pub const WAIT_MAX: Duration = Duration::from_secs(20);

/// Sends telemetry to the backend and a command to a device, both with QoS 1, and prints each step.
pub async fn demonstrate(site: &DemoSite, fleet: &DemoFleet) -> Result<(), DemoError> {
    let mut backend = site.open(&login(&fleet.registry, &fleet.registry_password)).await?;
    let certificate = certificate(&fleet.thermometer_certificate, &fleet.thermometer_key);
    let mut thermometer = site.open(&certificate).await?;
    let mut valve = site.open(&login(&fleet.valve, &fleet.valve_password)).await?;

    say("\nTelemetry: thermometer -> backend")?;
    subscribe(&mut backend, "$devices/+/events/#").await?;
    say("  backend      subscribed to  $devices/+/events/#")?;
    let topic = format!("$devices/{}/events/temperature", fleet.thermometer);
    publish(&mut thermometer, &topic, b"21.5").await?;
    say(&format!("  thermometer  published      {topic}  21.5"))?;
    let received = receive(&mut backend, "telemetry").await?;
    say(&format!("  backend      received       {received}"))?;

    say("\nCommand: backend -> valve")?;
    subscribe(&mut valve, "$me/device/commands/#").await?;
    say("  valve        subscribed to  $me/device/commands/#")?;
    let topic = format!("$devices/{}/commands/open", fleet.valve);
    publish(&mut backend, &topic, b"40").await?;
    say(&format!("  backend      published      {topic}  40"))?;
    let received = receive(&mut valve, "the command").await?;
    say(&format!("  valve        received       {received}"))?;

    for session in [backend, thermometer, valve] {
        session.close().await?;
    }
    Ok(())
}

/// The current monotonic time, for deadlines.
pub fn now() -> Instant {
    clock::monotonic().into()
}

/// Connection settings for a client with a password.
pub fn login(id: &str, password: &str) -> MqttConnection {
    MqttConnection { username: Some(id.into()), password: Some(password.into()), ..clean_session() }
}

/// Connection settings for a client with a certificate.
pub fn certificate(certificate: &Path, key: &Path) -> MqttConnection {
    MqttConnection { cert: Some(certificate.into()), key: Some(key.into()), ..clean_session() }
}

/// Has no server, because [`DemoSite`] chooses one for each connection.
fn clean_session() -> MqttConnection {
    MqttConnection {
        server: String::new(),
        plain: false,
        cert: None,
        key: None,
        username: None,
        password: None,
        client_id: None,
        persistent: false,
        session_expiry_s: None,
        mqtt_version: None,
    }
}

/// A message that a client has received.
pub struct Incoming {
    pub topic: String,
    /// Decoded lossily as UTF-8.
    pub payload: String,
    packet_identifier: Option<PacketIdentifier>,
}

impl Incoming {
    /// `None` if the packet is not a PUBLISH.
    pub fn of(packet: &ServerPacket<'_>) -> Option<Self> {
        let ServerPacket::Publish(publish, _) = packet else { return None };
        Some(Self {
            topic: publish.topic.to_owned(),
            payload: String::from_utf8_lossy(publish.payload).into_owned(),
            packet_identifier: publish.packet_identifier,
        })
    }
}

impl fmt::Display for Incoming {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}  {}", self.topic, self.payload)
    }
}

/// A SUBSCRIBE with QoS 1.
pub fn subscribe_packet(session: &MqttSession, filter: &str) -> Result<Vec<u8>, DemoError> {
    let mut packet = Vec::new();
    let request = SubscribeRequest { filter, qos: QoS::AtLeastOnce, options: SubscribeOptions::default() };
    encode_subscribe(&mut packet, session.version(), PacketIdentifier::FIRST, None, [request])
        .map_err(encoding)?;
    Ok(packet)
}

/// A PUBLISH with QoS 1.
pub fn publish_packet(session: &MqttSession, topic: &str, payload: &[u8]) -> Result<Vec<u8>, DemoError> {
    let mut packet = Vec::new();
    let publish = PublishRef {
        topic,
        payload,
        qos: QoS::AtLeastOnce,
        packet_identifier: Some(PacketIdentifier::FIRST),
        ..PublishRef::default()
    };
    encode_publish(&mut packet, session.version(), &publish).map_err(encoding)?;
    Ok(packet)
}

/// Subscribes with QoS 1 and waits for the SUBACK.
pub async fn subscribe(session: &mut MqttSession, filter: &str) -> Result<(), DemoError> {
    session.send(&subscribe_packet(session, filter)?).await?;
    wait(session, "SUBACK", |packet| matches!(packet, ServerPacket::Suback(_)).then_some(())).await
}

/// Publishes with QoS 1 and waits for a PUBACK that accepts the message.
pub async fn publish(session: &mut MqttSession, topic: &str, payload: &[u8]) -> Result<(), DemoError> {
    session.send(&publish_packet(session, topic, payload)?).await?;
    let reason = wait(session, "PUBACK", |packet| match packet {
        ServerPacket::Puback(puback) => Some(puback.reason),
        _ => None,
    });
    match reason.await? {
        Reason::Success | Reason::NoMatchingSubscribers => Ok(()),
        reason => Err(failed(format!("the server rejected a message on {topic}: {reason:?}")).into()),
    }
}

/// Waits for a message and acknowledges it.
pub async fn receive(session: &mut MqttSession, what: &'static str) -> Result<Incoming, DemoError> {
    let message = wait(session, what, |packet| Incoming::of(&packet)).await?;
    acknowledge(session, &message).await?;
    Ok(message)
}

/// Sends the PUBACK, if the message needs one.
pub async fn acknowledge(session: &mut MqttSession, message: &Incoming) -> Result<(), DemoError> {
    let Some(packet_identifier) = message.packet_identifier else { return Ok(()) };
    let mut packet = Vec::new();
    encode_puback(&mut packet, packet_identifier);
    Ok(session.send(&packet).await?)
}

/// Waits for the first packet that `wanted` accepts.
async fn wait<T>(
    session: &mut MqttSession,
    what: &'static str,
    wanted: impl Fn(ServerPacket<'_>) -> Option<T>,
) -> Result<T, DemoError> {
    let waiting = async {
        loop {
            if let Some(found) = session.receive(&wanted).await? {
                return Ok::<T, CliError>(found);
            }
        }
    };
    match tokio::time::timeout(WAIT_MAX, waiting).await {
        Ok(result) => Ok(result?),
        Err(_) => Err(DemoError::NotDelivered(what, WAIT_MAX.as_secs())),
    }
}

fn encoding(error: rookery_engine::mqtt::encode_error::EncodeError) -> DemoError {
    failed(error.to_string()).into()
}

//! `rookery mqtt publish`.

use std::fs;
use std::io::{self, BufRead as _};
use std::time::Duration;

use rookery_engine::domain::kind::Kind;
use rookery_engine::mqtt::client_side::{ServerPacket, encode_acknowledgement, encode_pingreq};
use rookery_engine::mqtt::packet::publish::PublishRef;
use rookery_engine::mqtt::packet_type::PacketType;
use rookery_engine::mqtt::properties::Properties;
use rookery_engine::mqtt::qos::{PacketIdentifier, QoS};
use rookery_engine::mqtt::reason::Reason;
use rookery_engine::mqtt::topic::name::validate_topic_name;
use tokio::sync::mpsc;
use tokio::time::{MissedTickBehavior, interval, timeout};

use super::connection::{MqttSession, failed};
use super::refusal;
use crate::arguments::ClientArguments;
use crate::arguments::mqtt::PublishArguments;
use crate::error::CliError;
use crate::output::note;

/// Lines of standard input read ahead of what was published.
const LINES_AHEAD_MAX: usize = 16;

/// Time in which the server must answer the ping after the last message.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(30);

/// Printed if a message had no subscribers.
pub const NOT_RECEIVED: &str = "note: nobody received the message: no client is subscribed to its topic";
/// Printed after [`NOT_RECEIVED`] for a device command.
pub const QUEUE_COMMAND_HINT: &str =
    "hint: to queue a command for an offline device: rookery command send DEVICE -m PAYLOAD";
/// Printed if the retain flag had no effect.
pub const NOT_RETAINED: &str = "note: the message was not retained: this topic does not store messages";

/// Publishes the messages. Above QoS 0, each is acknowledged before the next is sent. Fails if the connection is closed
/// after the last one, because that is how the server rejects a forbidden topic.
pub async fn run(client: &ClientArguments, arguments: &PublishArguments) -> Result<(), CliError> {
    validate_topic_name(&arguments.topic).map_err(|error| CliError::Argument {
        flag: "--topic",
        rule: error.to_string(),
        value: arguments.topic.clone(),
    })?;
    let properties = arguments.properties.encode()?;
    let session = MqttSession::open(client, &arguments.connection, arguments.properties.first()).await?;
    let message = PublishRef {
        topic: &arguments.topic,
        qos: arguments.qos,
        retain: arguments.retain,
        properties: Properties::from_checked(&properties),
        ..PublishRef::default()
    };
    let mut publisher = MqttPublisher::new(session, message);
    if arguments.source.stdin {
        let ping_interval = publisher.session.ping_interval();
        publisher.publish_lines(lines_of_stdin(), ping_interval).await?;
    } else if let Some(path) = &arguments.source.file {
        publisher.publish(&fs::read(path).map_err(CliError::reading(path))?).await?;
    } else {
        publisher.publish(arguments.source.message.as_deref().unwrap_or_default().as_bytes()).await?;
    }
    publisher.confirm().await?;
    let kind = built_in_kind(&arguments.topic);
    if arguments.retain && kind.is_some_and(|kind| !kind.is_permanent()) {
        note(NOT_RETAINED);
    }
    // Warn only for commands: other messages may legitimately have no subscriber.
    if publisher.has_missed && kind == Some(Kind::Commands) {
        note(NOT_RECEIVED);
        if is_device_command(&arguments.topic) {
            note(QUEUE_COMMAND_HINT);
        }
    }
    publisher.session.close().await
}

/// Whether the topic is one for the commands of one device.
pub fn is_device_command(topic: &str) -> bool {
    topic.starts_with("$devices/") && built_in_kind(topic) == Some(Kind::Commands)
}

/// The kind of a topic such as `$devices/ID/commands` or `$me/device/events`.
fn built_in_kind(topic: &str) -> Option<Kind> {
    Kind::parse(topic.strip_prefix('$')?.split('/').nth(2)?)
}

/// A stream of input lines.
pub type Lines = mpsc::Receiver<io::Result<Vec<u8>>>;

/// Reads standard input on a separate thread, so that blocking does not delay keep-alive pings.
pub fn lines_of_stdin() -> Lines {
    let (sender, lines) = mpsc::channel(LINES_AHEAD_MAX);
    std::thread::spawn(move || {
        for line in io::stdin().lock().split(b'\n') {
            if sender.blocking_send(line).is_err() {
                return;
            }
        }
    });
    lines
}

struct MqttPublisher<'a> {
    session: MqttSession,
    /// The template for every PUBLISH: topic, QoS, retain flag and properties.
    message: PublishRef<'a>,
    packet_identifier: PacketIdentifier,
    /// Pings that the server has not answered yet.
    pings: u32,
    /// Whether any acknowledgement had the MQTT 5 reason "No matching subscribers".
    has_missed: bool,
}

impl<'a> MqttPublisher<'a> {
    fn new(session: MqttSession, message: PublishRef<'a>) -> Self {
        Self { session, message, packet_identifier: PacketIdentifier::FIRST, pings: 0, has_missed: false }
    }

    /// Publishes each line as a message. Sends pings and detects disconnects while waiting for input.
    async fn publish_lines(&mut self, mut lines: Lines, ping_interval: Duration) -> Result<(), CliError> {
        let mut tick = interval(ping_interval);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        tick.tick().await;
        loop {
            tokio::select! {
                line = lines.recv() => {
                    let Some(line) = line else { return Ok(()) };
                    let line =
                        line.map_err(|error| CliError::Stream { stream: "standard input", error })?;
                    self.publish(line.trim_suffix(b"\r")).await?;
                }
                received = self.session.receive(|packet| Received::from(packet)) => { self.note(received?); }
                _ = tick.tick() => self.ping().await?,
            }
        }
    }

    async fn publish(&mut self, payload: &[u8]) -> Result<(), CliError> {
        let qos = self.message.qos;
        let packet_identifier = qos.has_packet_identifier().then_some(self.packet_identifier);
        self.session.publish(&PublishRef { payload, packet_identifier, ..self.message }).await?;
        match qos {
            QoS::AtMostOnce => return Ok(()),
            QoS::AtLeastOnce => self.until(PacketType::Puback).await?,
            QoS::ExactlyOnce => {
                self.until(PacketType::Pubrec).await?;
                let (mut packet, version) = (Vec::new(), self.session.version());
                let (packet_type, identifier) = (PacketType::Pubrel, self.packet_identifier);
                encode_acknowledgement(&mut packet, version, packet_type, identifier, Reason::Success);
                self.session.send(&packet).await?;
                self.until(PacketType::Pubcomp).await?;
            }
        }
        self.packet_identifier = self.packet_identifier.next();
        Ok(())
    }

    /// Waits for the `expected` acknowledgement of the last message.
    async fn until(&mut self, expected: PacketType) -> Result<(), CliError> {
        loop {
            match self.receive().await? {
                Received::Answer(_, identifier, reason)
                    if identifier == self.packet_identifier && reason.is_error() =>
                {
                    return Err(failed(refusal::message(reason, self.session.reason_string.as_deref())));
                }
                Received::Answer(packet_type, identifier, _)
                    if identifier == self.packet_identifier && packet_type == expected =>
                {
                    return Ok(());
                }
                _ => {}
            }
        }
    }

    /// Pings and waits for the response. The server processes packets in order, so this confirms all earlier ones.
    async fn confirm(&mut self) -> Result<(), CliError> {
        self.ping().await?;
        let answered = async {
            while self.pings > 0 {
                self.receive().await?;
            }
            Ok(())
        };
        let late = |_| {
            let seconds = CONFIRM_TIMEOUT.as_secs();
            failed(format!("the server did not answer within {seconds} s; messages may be lost"))
        };
        timeout(CONFIRM_TIMEOUT, answered).await.map_err(late)?
    }

    async fn ping(&mut self) -> Result<(), CliError> {
        let mut packet = Vec::new();
        encode_pingreq(&mut packet);
        self.pings += 1;
        self.session.send(&packet).await
    }

    async fn receive(&mut self) -> Result<Received, CliError> {
        let received = self.session.receive(|packet| Received::from(packet)).await?;
        self.note(received);
        Ok(received)
    }

    fn note(&mut self, received: Received) {
        self.has_missed |= matches!(received, Received::Answer(_, _, Reason::NoMatchingSubscribers));
        if received == Received::Pingresp {
            self.pings = self.pings.saturating_sub(1);
        }
    }
}

/// The parts of a server packet that a publisher needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Received {
    /// PUBACK, PUBREC or PUBCOMP.
    Answer(PacketType, PacketIdentifier, Reason),
    Pingresp,
    Other,
}

impl From<ServerPacket<'_>> for Received {
    fn from(packet: ServerPacket<'_>) -> Self {
        let (packet_type, answer) = match packet {
            ServerPacket::Puback(answer) => (PacketType::Puback, answer),
            ServerPacket::Pubrec(answer) => (PacketType::Pubrec, answer),
            ServerPacket::Pubcomp(answer) => (PacketType::Pubcomp, answer),
            ServerPacket::Pingresp => return Self::Pingresp,
            _ => return Self::Other,
        };
        Self::Answer(packet_type, answer.packet_identifier, answer.reason)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};

    use super::*;

    const PINGREQ: [u8; 2] = [0xc0, 0];
    const PINGRESP: [u8; 2] = [0xd0, 0];
    const MESSAGE: PublishRef<'_> = PublishRef {
        topic: "t",
        payload: &[],
        qos: QoS::AtMostOnce,
        retain: false,
        dup: false,
        packet_identifier: None,
        properties: Properties::EMPTY,
        topic_alias: None,
    };

    #[tokio::test]
    async fn with_qos_2_a_message_is_released_once_the_server_has_it() {
        let (near, mut far) = duplex(1024);
        let server = async move {
            let mut publish = [0; 8];
            far.read_exact(&mut publish).await.unwrap();
            assert_eq!(publish, [0x34, 6, 0, 1, b't', 0, 1, b'm']);
            far.write_all(&[0x50, 2, 0, 1]).await.unwrap();
            let mut release = [0; 4];
            far.read_exact(&mut release).await.unwrap();
            assert_eq!(release, [0x62, 2, 0, 1]);
            far.write_all(&[0x70, 2, 0, 1]).await.unwrap();
            far.read_exact(&mut publish).await.unwrap();
            assert_eq!(publish[5..], [0, 2, b'm']);
        };
        let client = async {
            let message = PublishRef { qos: QoS::ExactlyOnce, ..MESSAGE };
            let mut publisher = MqttPublisher::new(MqttSession::over(near), message);
            publisher.publish(b"m").await.unwrap();
            publisher.publish(b"m").await.unwrap_err()
        };
        let ((), error) = tokio::join!(server, client);
        assert!(error.to_string().contains("closed the connection"), "{error}");
    }

    #[tokio::test]
    async fn a_server_that_closes_instead_of_taking_a_message_is_a_failure() {
        // Regression: at QoS 0, the command exited with 0 although the server had rejected the topic and disconnected.
        let (near, mut far) = duplex(1024);
        let mut publisher = MqttPublisher::new(MqttSession::over(near), MESSAGE);
        publisher.publish(b"m").await.unwrap();
        let mut packet = [0; 6];
        far.read_exact(&mut packet).await.unwrap();
        assert_eq!(packet, [0x30, 4, 0, 1, b't', b'm']);
        drop(far);
        assert!(publisher.confirm().await.is_err());
    }

    #[tokio::test]
    async fn the_session_is_kept_alive_while_no_line_comes() {
        // Regression: blocking on standard input suppressed pings, so slow input caused a keep-alive timeout.
        let (near, mut far) = duplex(1024);
        let (sender, lines) = mpsc::channel(1);
        let server = async move {
            let (mut sender, mut pings, mut message) = (Some(sender), 0, Vec::new());
            let mut head = [0; 2];
            while far.read_exact(&mut head).await.is_ok() {
                if head == PINGREQ {
                    pings += 1;
                    far.write_all(&PINGRESP).await.unwrap();
                } else {
                    message.resize(usize::from(head[1]), 0);
                    far.read_exact(&mut message).await.unwrap();
                }
                if pings == 3
                    && let Some(sender) = sender.take()
                {
                    sender.send(Ok(b"late\r".to_vec())).await.unwrap();
                }
            }
            message
        };
        let client = async {
            let mut publisher = MqttPublisher::new(MqttSession::over(near), MESSAGE);
            publisher.publish_lines(lines, Duration::from_millis(1)).await.unwrap();
            publisher.confirm().await.unwrap();
            assert_eq!(publisher.pings, 0);
        };
        let (message, ()) = tokio::join!(server, client);
        assert_eq!(message, b"\x00\x01tlate");
    }
}

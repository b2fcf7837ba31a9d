//! A client over a stream in memory that does as little as a client can: it counts bytes instead of decoding packets.

use anyhow::ensure;
use rookery_engine::mqtt::client_side::{
    encode_acknowledgement, encode_connect, encode_publish, encode_subscribe,
};
use rookery_engine::mqtt::packet::connect::ConnectRef;
use rookery_engine::mqtt::packet::publish::PublishRef;
use rookery_engine::mqtt::packet::subscribe::{SubscribeOptions, SubscribeRequest};
use rookery_engine::mqtt::packet_type::PacketType;
use rookery_engine::mqtt::qos::{PacketIdentifier, QoS};
use rookery_engine::mqtt::reason::Reason;
use rookery_engine::mqtt::version::Version;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};

/// Payload of every message.
pub const PAYLOAD: [u8; 256] = [7; 256];

/// Bytes of a PUBACK, PUBREC, PUBREL or PUBCOMP without a reason.
const ACKNOWLEDGEMENT_BYTES: usize = 4;

/// A connected client.
pub struct Client {
    stream: DuplexStream,
    version: Version,
    buffer: Vec<u8>,
    /// The packet identifier of the next message that it acknowledges.
    next_identifier: u16,
}

impl Client {
    /// Logs in over `stream`.
    pub async fn connect(stream: DuplexStream, version: Version) -> anyhow::Result<Self> {
        let mut client = Self { stream, version, buffer: vec![0; 256 * 1024], next_identifier: 1 };
        let connect = ConnectRef { version, clean_session: true, ..ConnectRef::default() };
        let mut packet = Vec::new();
        encode_connect(&mut packet, &connect)?;
        client.send(&packet).await?;
        let answer = client.receive(4).await?;
        ensure!(answer[0] == 0x20 && answer[2..] == [0, 0], "CONNACK 0 was expected, not {answer:?}");
        let properties_bytes = usize::from(answer[1]) - 2;
        client.receive(properties_bytes).await?;
        Ok(client)
    }

    /// Subscribes and waits for the SUBACK.
    pub async fn subscribe(&mut self, filter: &str, qos: QoS) -> anyhow::Result<()> {
        let mut packet = Vec::new();
        let request = SubscribeRequest { filter, qos, options: SubscribeOptions::default() };
        encode_subscribe(&mut packet, self.version, PacketIdentifier::FIRST, None, [request])?;
        self.send(&packet).await?;
        let expected = match self.version.has_properties() {
            true => &[0x90, 4, 0, 1, 0, qos.bits()][..],
            false => &[0x90, 3, 0, 1, qos.bits()],
        };
        let answer = self.receive(expected.len()).await?;
        ensure!(answer == expected, "SUBACK was expected, not {answer:?}");
        Ok(())
    }

    /// Sends bytes.
    pub async fn send(&mut self, bytes: &[u8]) -> anyhow::Result<()> {
        Ok(self.stream.write_all(bytes).await?)
    }

    /// Receives this many bytes.
    pub async fn receive(&mut self, bytes: usize) -> anyhow::Result<&[u8]> {
        let part = &mut self.buffer[..bytes];
        self.stream.read_exact(part).await?;
        Ok(part)
    }

    /// Receives the answers to `count` messages with packet identifiers from 1, and ends their delivery if they have
    /// QoS 2.
    pub async fn finish_publish(&mut self, qos: QoS, count: u16) -> anyhow::Result<()> {
        if qos == QoS::ExactlyOnce {
            self.receive_acknowledgements(PacketType::Pubrec, count).await?;
            self.send_acknowledgements(PacketType::Pubrel, 1, count).await?;
            return self.receive_acknowledgements(PacketType::Pubcomp, count).await;
        }
        self.receive_acknowledgements(PacketType::Puback, count).await
    }

    /// Receives `count` messages of QoS 1 or 2 and acknowledges them; those before must have been acknowledged.
    pub async fn receive_and_acknowledge(&mut self, topic: &str, qos: QoS, count: u16) -> anyhow::Result<()> {
        let bytes = publish(self.version, topic, qos, 1)?.len();
        let first = self.receive(usize::from(count) * bytes).await?[0];
        ensure!(first == 0x30 | qos.bits() << 1, "PUBLISH was expected, not {first:#x}");
        let identifier = self.next_identifier;
        if qos == QoS::ExactlyOnce {
            self.send_acknowledgements(PacketType::Pubrec, identifier, count).await?;
            self.receive_acknowledgements(PacketType::Pubrel, count).await?;
            self.next_identifier = self.send_acknowledgements(PacketType::Pubcomp, identifier, count).await?;
        } else {
            self.next_identifier = self.send_acknowledgements(PacketType::Puback, identifier, count).await?;
        }
        Ok(())
    }

    async fn receive_acknowledgements(&mut self, packet_type: PacketType, count: u16) -> anyhow::Result<()> {
        let first = self.receive(usize::from(count) * ACKNOWLEDGEMENT_BYTES).await?[0];
        ensure!(first == packet_type.first_byte(), "{packet_type:?} was expected, not {first:#x}");
        Ok(())
    }

    /// For `count` messages from `identifier` on. Returns the packet identifier after them.
    async fn send_acknowledgements(
        &mut self,
        packet_type: PacketType,
        mut identifier: u16,
        count: u16,
    ) -> anyhow::Result<u16> {
        let mut packets = Vec::with_capacity(usize::from(count) * ACKNOWLEDGEMENT_BYTES);
        for _ in 0..count {
            let number = PacketIdentifier::new(identifier).expect("it counts from 1");
            encode_acknowledgement(&mut packets, self.version, packet_type, number, Reason::Success);
            identifier = identifier.checked_add(1).unwrap_or(1);
        }
        self.send(&packets).await?;
        Ok(identifier)
    }
}

/// This many PUBLISH packets, one after the other, with packet identifiers from 1.
pub fn publish(version: Version, topic: &str, qos: QoS, count: u16) -> anyhow::Result<Vec<u8>> {
    let mut packets = Vec::new();
    for number in 1..=count {
        let packet_identifier =
            if qos.has_packet_identifier() { PacketIdentifier::new(number) } else { None };
        let publish =
            PublishRef { topic, payload: &PAYLOAD, qos, packet_identifier, ..PublishRef::default() };
        encode_publish(&mut packets, version, &publish)?;
    }
    Ok(packets)
}

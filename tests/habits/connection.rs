//! An MQTT connection over any transport, which reads and acknowledges only when asked to.

use std::assert_matches;
use std::net::SocketAddr;

use rookery_harness::{
    node::Node,
    packet::{self, Connect, Message, Packet},
    packet_5,
    runtime::within,
    tls::TlsOptions,
    websocket::{self, WebSocket},
    wire::Wire,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transport {
    Tcp,
    Tls,
    WebSocket,
}

impl Transport {
    pub const ALL: [Self; 3] = [Self::Tcp, Self::Tls, Self::WebSocket];
}

enum Stream {
    Plain(Wire),
    Framed(WebSocket),
}

/// Dropping a connection closes its socket, which resets the connection if responses are unread or arrive later.
pub struct Connection {
    stream: Stream,
    received: Vec<u8>,
    speaks_5: bool,
}

impl Connection {
    /// Opens a connection to a node, and sends CONNECT without waiting for CONNACK.
    pub async fn open(node: &Node, transport: Transport, connect: &Connect) -> Self {
        let wire = match transport {
            Transport::Tls => Wire::tls(node.address("mqtts"), &node.ca_pem(), &TlsOptions::default()).await,
            Transport::Tcp | Transport::WebSocket => Wire::tcp(node.address("mqtt")).await,
        };
        let wire = wire.expect("the node accepts connections");
        let stream = match transport {
            Transport::WebSocket => Stream::Framed(WebSocket::open(wire, &[]).await),
            Transport::Tcp | Transport::Tls => Stream::Plain(wire),
        };
        Self::begin(stream, connect).await
    }

    /// As [`Self::open`], over TCP to any broker.
    pub async fn open_tcp(address: SocketAddr, connect: &Connect) -> Self {
        Self::begin(Stream::Plain(Wire::tcp(address).await.expect("the broker accepts connections")), connect)
            .await
    }

    /// As [`Self::open`], and waits for CONNACK.
    pub async fn connected(node: &Node, transport: Transport, connect: &Connect) -> Self {
        let mut connection = Self::open(node, transport, connect).await;
        let answer = connection.next().await;
        assert_matches!(answer, Packet::ConnAck { code: 0, .. });
        connection
    }

    async fn begin(stream: Stream, connect: &Connect) -> Self {
        let mut connection = Self { stream, received: Vec::new(), speaks_5: connect.has_properties };
        connection.send(&[connect.encode()]).await;
        connection
    }

    /// Sends packets of MQTT 3.1.1 in one write, converted to the connection's version.
    pub async fn send(&mut self, packets: &[Vec<u8>]) {
        let convert =
            |it: &Vec<u8>| if self.speaks_5 { packet_5::with_properties(it, &[]) } else { it.clone() };
        let bytes = packets.iter().map(convert).collect::<Vec<_>>().concat();
        match &mut self.stream {
            Stream::Plain(wire) => wire.send(&bytes).await.expect("the broker reads"),
            Stream::Framed(socket) => socket.send(&websocket::frame(websocket::BINARY, &bytes)).await,
        }
    }

    /// The next packet. The test fails if the broker closes the connection.
    pub async fn next(&mut self) -> Packet {
        let decode = if self.speaks_5 { packet_5::decode } else { packet::decode };
        loop {
            if let Some((packet, length)) = decode(&self.received) {
                self.received.drain(..length);
                return packet;
            }
            let bytes = match &mut self.stream {
                Stream::Plain(wire) => within("a packet", wire.bytes()).await,
                Stream::Framed(socket) => socket.next_frame().await.unwrap_or_default().1,
            };
            assert!(!bytes.is_empty(), "the broker has closed the connection");
            self.received.extend(bytes);
        }
    }

    /// Sends a packet and reads up to its response. Returns the messages before the response, which are acknowledged.
    pub async fn request(&mut self, packet: Vec<u8>) -> Vec<Message> {
        self.send(&[packet]).await;
        let mut messages = Vec::new();
        while let Packet::Publish(message) = self.next().await {
            self.send(&[packet::puback(message.packet_identifier)]).await;
            messages.push(message);
        }
        messages
    }

    /// Closes the sending half, and waits until the broker has read everything and closed too.
    pub async fn close_patiently(self) {
        let Stream::Plain(mut wire) = self.stream else { panic!("a WebSocket cannot be half closed") };
        wire.end_of_input().await;
        while !within("the end of the connection", wire.bytes()).await.is_empty() {}
    }
}

/// A PUBLISH packet. `identifier` is ignored with QoS 0.
pub fn publish(topic: &str, payload: &str, quality: u8, identifier: u16) -> Vec<u8> {
    Message { packet_identifier: identifier, ..Message::new(topic, payload.as_bytes(), quality) }.encode()
}

//! A raw MQTT client that sends arbitrary bytes and exposes every received packet. It uses the protocol version of its
//! CONNECT: MQTT 3.1.1 or 5.

use std::{
    collections::{HashSet, VecDeque},
    io,
    net::{Ipv4Addr, SocketAddr},
};

use crate::{
    node::Node,
    packet::{self, Connect, Message, Packet},
    packet_5,
    runtime::within,
    tls::TlsOptions,
    wire::Wire,
};

pub use crate::wire::new_source;

/// The outcome of a QoS 1 or 2 publish.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The server sent PUBACK or PUBCOMP.
    Acknowledged,
    /// An MQTT 5 PUBACK or PUBREC had this error code.
    Refused(u8),
    /// The server closed the connection without an acknowledgement.
    Closed,
}

/// A connection and its received messages. Dropping it closes the socket without DISCONNECT.
pub struct Client {
    wire: Wire,
    inbox: VecDeque<Message>,
    next_identifier: u16,
    ended: bool,
    speaks_5: bool,
    /// Whether the CONNECT had clean session 0.
    asks_to_resume: bool,
    session_present: bool,
    /// The reason code of the server's DISCONNECT (MQTT 5).
    end_reason: Option<u8>,
    /// Received QoS 2 messages, which the server may retransmit until it sends PUBREL.
    unreleased: HashSet<u16>,
    /// Whether received messages are acknowledged automatically.
    pub acknowledges: bool,
}

impl Client {
    /// Opens a plain TCP connection from a unique source address, and sends nothing.
    pub async fn tcp(address: SocketAddr) -> Self {
        Self::tcp_from(new_source(), address).await
    }

    /// Opens a plain TCP connection from the given loopback address and sends nothing.
    pub async fn tcp_from(source: Ipv4Addr, address: SocketAddr) -> Self {
        let opened = within("a TCP connection", Wire::tcp_from(source, address)).await;
        Self::over(opened.expect("the listener accepts connections"))
    }

    /// Opens a TLS connection from a unique source address. An error means that the handshake failed.
    pub async fn tls(address: SocketAddr, ca_pem: &str, options: &TlsOptions) -> io::Result<Self> {
        within("a TLS handshake", Wire::tls(address, ca_pem, options)).await.map(Self::over)
    }

    /// Opens a TLS connection with no client certificate to a node.
    pub async fn tls_anonymous(node: &Node) -> Self {
        let opened = Self::tls(node.address("mqtts"), &node.ca_pem(), &TlsOptions::default()).await;
        opened.expect("a client without a certificate completes the handshake")
    }

    /// Opens a TLS connection, sends CONNECT and expects return code 0.
    pub async fn connected(node: &Node, options: &TlsOptions, connect: &Connect) -> Self {
        let opened = Self::tls(node.address("mqtts"), &node.ca_pem(), options).await;
        let mut client = opened.expect("the TLS handshake succeeds");
        assert_eq!(client.connect(connect).await, 0, "CONNACK return code");
        client
    }

    /// Opens a plain connection, sends CONNECT and expects return code 0.
    pub async fn connected_tcp(node: &Node, connect: &Connect) -> Self {
        let mut client = Self::tcp(node.address("mqtt")).await;
        assert_eq!(client.connect(connect).await, 0, "CONNACK return code");
        client
    }

    fn over(wire: Wire) -> Self {
        Self {
            wire,
            inbox: VecDeque::new(),
            next_identifier: 1,
            ended: false,
            speaks_5: false,
            asks_to_resume: false,
            session_present: false,
            end_reason: None,
            unreleased: HashSet::new(),
            acknowledges: true,
        }
    }

    /// Sends raw bytes. Errors are ignored, because the next read reports a closed connection.
    pub async fn send(&mut self, bytes: &[u8]) {
        let _ = within("the server to take our bytes", self.wire.send(bytes)).await;
    }

    /// Sends CONNECT and returns the CONNACK's return code. A refusal must be followed by a close.
    pub async fn connect(&mut self, connect: &Connect) -> u8 {
        self.speaks_5 = connect.has_properties;
        self.asks_to_resume = !connect.clean_session;
        if self.speaks_5 {
            self.wire.expect_version_5();
        }
        self.send(&connect.encode()).await;
        let code = self.connack().await;
        if code != 0 {
            self.expect_closed().await;
        }
        code
    }

    /// Waits for a CONNACK and returns its code. Session Present is allowed only if the client asked to resume.
    pub async fn connack(&mut self) -> u8 {
        match self.next().await {
            Some(Packet::ConnAck { session_present, code }) => {
                assert!(!session_present || (self.asks_to_resume && code == 0), "session present is set");
                self.session_present = session_present;
                code
            }
            other => panic!("expected CONNACK, got {other:?}"),
        }
    }

    /// The session present flag of the CONNACK.
    pub fn session_present(&self) -> bool {
        self.session_present
    }

    /// The next packet of any kind, `None` when the server has closed the connection. PUBLISH packets above QoS 0 are
    /// acknowledged if [`Client::acknowledges`]; then PUBREL and repetitions of messages with QoS 2 are not returned.
    pub async fn next(&mut self) -> Option<Packet> {
        within("a packet or the end of the connection", self.read_packet()).await
    }

    async fn read_packet(&mut self) -> Option<Packet> {
        loop {
            let packet = self.wire.next().await;
            match &packet {
                Some(Packet::Publish(message)) if message.quality == 1 && self.acknowledges => {
                    self.send(&packet::puback(message.packet_identifier)).await;
                }
                Some(Packet::Publish(message)) if message.quality == 2 && self.acknowledges => {
                    let identifier = message.packet_identifier;
                    self.send(&packet::acknowledgement(packet::PUBREC, identifier)).await;
                    if !self.unreleased.insert(identifier) {
                        continue;
                    }
                }
                Some(Packet::PubRel(identifier)) if self.acknowledges => {
                    self.unreleased.remove(identifier);
                    self.send(&packet::acknowledgement(packet::PUBCOMP, *identifier)).await;
                    continue;
                }
                Some(Packet::Disconnect(reason)) => {
                    self.end_reason = Some(*reason);
                    continue;
                }
                Some(_) => {}
                None => self.ended = true,
            }
            return packet;
        }
    }

    /// Converts a packet to this client's MQTT version.
    fn versioned(&self, packet: Vec<u8>, properties: &[u8]) -> Vec<u8> {
        if self.speaks_5 { packet_5::with_properties(&packet, properties) } else { packet }
    }

    /// Reads until a packet other than PUBLISH comes; messages go to the inbox. `None` at the end.
    async fn next_control(&mut self) -> Option<Packet> {
        loop {
            match self.next().await {
                Some(Packet::Publish(message)) => self.inbox.push_back(message),
                other => return other,
            }
        }
    }

    /// Subscribes and returns the SUBACK's codes.
    pub async fn subscribe(&mut self, filters: &[(&str, u8)]) -> Vec<u8> {
        self.subscribe_with(filters, &[]).await
    }

    /// Like [`Client::subscribe`], with these encoded MQTT 5 properties.
    pub async fn subscribe_with(&mut self, filters: &[(&str, u8)], properties: &[u8]) -> Vec<u8> {
        let identifier = self.identifier();
        self.send(&self.versioned(packet::subscribe(identifier, filters), properties)).await;
        match self.next_control().await {
            Some(Packet::SubAck { packet_identifier, codes }) if packet_identifier == identifier => codes,
            other => panic!("expected the SUBACK for {filters:?}, got {other:?}"),
        }
    }

    /// Subscribes to one filter with QoS 1 and returns its code.
    pub async fn subscribe_one(&mut self, filter: &str) -> u8 {
        self.subscribe(&[(filter, 1)]).await[0]
    }

    /// Unsubscribes and waits for the UNSUBACK.
    pub async fn unsubscribe(&mut self, filter: &str) {
        let identifier = self.identifier();
        self.send(&self.versioned(packet::unsubscribe(identifier, &[filter]), &[])).await;
        assert_eq!(self.next_control().await, Some(Packet::UnsubAck(identifier)), "UNSUBACK for {filter}");
    }

    /// Publishes with QoS 1 and waits for the PUBACK or the end of the connection.
    pub async fn try_publish(&mut self, topic: &str, payload: &[u8]) -> Outcome {
        self.try_publish_message(Message::new(topic, payload, 1)).await
    }

    /// Publishes with QoS 1 or 2 and a new packet ID, and waits for the acknowledgement or the end of the connection.
    pub async fn try_publish_message(&mut self, mut message: Message) -> Outcome {
        let identifier = self.identifier();
        message.packet_identifier = identifier;
        self.send(&self.encode(&message)).await;
        let mut answer = self.next_control().await;
        if message.quality == 2 && answer == Some(Packet::PubRec(identifier)) {
            self.send(&packet::acknowledgement(packet::PUBREL, identifier)).await;
            answer = self.next_control().await;
        }
        match answer {
            Some(Packet::PubAck(acknowledged)) if message.quality == 1 && acknowledged == identifier => {
                Outcome::Acknowledged
            }
            Some(Packet::PubComp(completed)) if message.quality == 2 && completed == identifier => {
                Outcome::Acknowledged
            }
            Some(Packet::Refused { packet_identifier, reason }) if packet_identifier == identifier => {
                Outcome::Refused(reason)
            }
            None => Outcome::Closed,
            other => panic!("expected an acknowledgement or the end of the connection, got {other:?}"),
        }
    }

    /// The PUBLISH packet in this client's version.
    pub fn encode(&self, message: &Message) -> Vec<u8> {
        self.versioned(message.encode(), &message.properties)
    }

    /// Sends a QoS 2 message with its given packet ID, and expects PUBREC.
    pub async fn begin_exchange(&mut self, message: &Message) {
        self.send(&self.encode(message)).await;
        assert_eq!(self.next_control().await, Some(Packet::PubRec(message.packet_identifier)), "{message:?}");
    }

    /// Sends PUBREL for an open exchange, and expects PUBCOMP.
    pub async fn release(&mut self, identifier: u16) {
        self.send(&packet::acknowledgement(packet::PUBREL, identifier)).await;
        assert_eq!(self.next_control().await, Some(Packet::PubComp(identifier)), "answer to PUBREL");
    }

    /// Publishes with QoS 1, and expects PUBACK.
    pub async fn publish(&mut self, topic: &str, payload: &[u8]) {
        assert_eq!(self.try_publish(topic, payload).await, Outcome::Acknowledged, "publish to {topic}");
    }

    /// Publishes with QoS 0 and returns at once.
    pub async fn publish_unacknowledged(&mut self, topic: &str, payload: &[u8]) {
        self.send(&self.versioned(Message::new(topic, payload, 0).encode(), &[])).await;
    }

    /// The next message: from the inbox or from the server. Any other packet fails the test.
    pub async fn receive(&mut self) -> Message {
        if let Some(message) = self.inbox.pop_front() {
            return message;
        }
        match self.next().await {
            Some(Packet::Publish(message)) => message,
            other => panic!("expected a message, got {other:?}"),
        }
    }

    /// Takes the messages that arrived while waiting for other packets.
    pub fn take_inbox(&mut self) -> Vec<Message> {
        self.inbox.drain(..).collect()
    }

    /// Receives `count` messages, then makes sure with [`Client::fence`] that no further one comes.
    pub async fn receive_exactly(&mut self, count: usize) -> Vec<Message> {
        let mut messages = Vec::new();
        while messages.len() < count {
            messages.push(self.receive().await);
        }
        self.fence().await;
        assert!(
            self.inbox.is_empty(),
            "more messages than the expected {count}: {messages:?} {:?}",
            self.inbox
        );
        messages
    }

    /// Makes sure that everything sent to this session before now has been received, instead of sleeping: two
    /// PINGREQ round trips. Messages that come before the last PINGRESP are in the inbox afterwards.
    pub async fn fence(&mut self) {
        for _ in 0..2 {
            self.send(&packet::PINGREQ).await;
            assert_eq!(self.next_control().await, Some(Packet::PingResp), "answer to PINGREQ");
        }
    }

    /// Asserts that no message has arrived by the end of a [`Client::fence`].
    pub async fn expect_nothing(&mut self) {
        self.fence().await;
        assert!(self.inbox.is_empty(), "expected no message, got {:?}", self.inbox);
    }

    /// Waits until the server closes the connection. Messages may come before; other packets fail the test.
    pub async fn expect_closed(&mut self) {
        let end = self.next_control().await;
        assert_eq!(end, None, "expected the server to close the connection");
    }

    /// Sends DISCONNECT and waits until the server closes.
    pub async fn disconnect(mut self) {
        self.send(&packet::DISCONNECT).await;
        self.expect_closed().await;
    }

    /// Whether the end of the connection has been read.
    pub fn has_ended(&self) -> bool {
        self.ended
    }

    /// The reason code with which the server disconnected this MQTT 5 client.
    pub fn end_reason(&self) -> Option<u8> {
        self.end_reason
    }

    /// Half-closes the connection: the server reads EOF, and its responses can still be read.
    pub async fn end_of_input(&mut self) {
        self.wire.end_of_input().await;
    }

    /// Closes the connection without DISCONNECT.
    pub async fn abort(mut self) {
        self.end_of_input().await;
    }

    /// Like [`Client::abort`], but waits until the server has closed its side. Remaining packets are ignored.
    pub async fn hang_up(mut self) {
        self.acknowledges = false;
        self.end_of_input().await;
        while self.next().await.is_some() {}
    }

    /// A packet ID that this connection has not used recently.
    pub fn identifier(&mut self) -> u16 {
        let identifier = self.next_identifier;
        self.next_identifier = identifier.checked_add(1).unwrap_or(1);
        identifier
    }
}

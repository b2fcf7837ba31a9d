//! QoS 2 exchanges of persistent sessions, interrupted at each step and then resumed.
//!
//! There is a publisher and a subscriber for each step and MQTT version, so one kill interrupts them all. The caller
//! supplies the connect function, whose identity must be allowed to use custom topics.

use crate::{
    client::{Client, Outcome},
    fixture::unique_client_id,
    packet::{self, Connect, Message, PUBCOMP, PUBREC, PUBREL, Packet},
};

/// The filter that matches the publishers' messages.
pub const SENT: &str = "sent/#";

/// The packet ID of all their messages.
const IDENTIFIER: u16 = 7;
/// What the subscribers subscribe to.
const RECEIVED: &str = "received";

/// The step at which a publisher is interrupted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Sending {
    PublishSent,
    /// The server has responded, but the client has not read the response.
    PubrecLost,
    PubrecRead,
    PubrelSent,
    PubcompLost,
    PubcompRead,
}

/// The step at which a subscriber is interrupted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Receiving {
    Away,
    PublishRead,
    PubrecSent,
    PubrelRead,
    PubcompSent,
}

struct Publisher {
    step: Sending,
    connect: Connect,
    message: Message,
}

struct Subscriber {
    step: Receiving,
    connect: Connect,
    /// What it has read.
    message: Option<Message>,
}

/// The clients and their session state.
pub struct Exchanges {
    publishers: Vec<Publisher>,
    subscribers: Vec<Subscriber>,
    /// An offline session that is subscribed to [`SENT`].
    witness: Connect,
    connections: Vec<Client>,
    /// The server has read all that was sent.
    are_closed: bool,
}

impl Exchanges {
    /// Brings each client to its step, and keeps the connections open.
    pub async fn begin(open: impl AsyncFn(Connect) -> Client) -> Self {
        let mut exchanges = Self {
            publishers: Vec::new(),
            subscribers: Vec::new(),
            witness: persistent(false),
            connections: Vec::new(),
            are_closed: false,
        };
        subscribed(open(exchanges.witness.clone()).await, SENT).await.disconnect().await;
        let mut last_words = exchanges.begin_subscribers(&open).await;
        last_words.extend(exchanges.begin_publishers(&open).await);
        // Sent last, so that a kill interrupts the server while it handles these packets.
        for (mut client, bytes) in last_words {
            client.send(&bytes).await;
            exchanges.connections.push(client);
        }
        exchanges
    }

    /// Returns the connections, each with the packet that it is to send last.
    async fn begin_subscribers(&mut self, open: impl AsyncFn(Connect) -> Client) -> Vec<(Client, Vec<u8>)> {
        use Receiving::{Away, PubcompSent, PublishRead, PubrecSent, PubrelRead};
        let mut clients = Vec::new();
        for step in [Away, PublishRead, PubrecSent, PubrelRead, PubcompSent] {
            for connect in [false, true].map(persistent) {
                let client = subscribed(open(connect.clone()).await, RECEIVED).await;
                let subscriber = Subscriber { step, connect, message: None };
                if step == Away {
                    client.disconnect().await;
                    self.subscribers.push(subscriber);
                } else {
                    clients.push((subscriber, client));
                }
            }
        }
        write(&mut open(Connect::new(&unique_client_id())).await, "first").await;
        let mut last_words = Vec::new();
        for (subscriber, mut client) in clients {
            client.acknowledges = false;
            let message = client.receive().await;
            assert_eq!((message.text().as_str(), message.quality, message.duplicate), ("first", 2, false));
            let identifier = message.packet_identifier;
            if subscriber.step >= PubrelRead {
                client.send(&packet::acknowledgement(PUBREC, identifier)).await;
                assert_eq!(client.next().await, Some(Packet::PubRel(identifier)));
            }
            let last = match subscriber.step {
                PubrecSent => packet::acknowledgement(PUBREC, identifier),
                PubcompSent => packet::acknowledgement(PUBCOMP, identifier),
                _ => Vec::new(),
            };
            last_words.push((client, last));
            self.subscribers.push(Subscriber { message: Some(message), ..subscriber });
        }
        last_words
    }

    /// Like [`Self::begin_subscribers`]. Retained messages take another code path, so each step has both kinds.
    async fn begin_publishers(&mut self, open: impl AsyncFn(Connect) -> Client) -> Vec<(Client, Vec<u8>)> {
        use Sending::{PubcompLost, PubcompRead, PublishSent, PubrecLost, PubrecRead, PubrelSent};
        let mut last_words = Vec::new();
        for step in [PublishSent, PubrecLost, PubrecRead, PubrelSent, PubcompLost, PubcompRead] {
            for (speaks_5, retain) in [(false, false), (true, false), (false, true), (true, true)] {
                let topic = format!("sent/{step:?}/speaks 5: {speaks_5}/retain: {retain}");
                let message =
                    Message { retain, packet_identifier: IDENTIFIER, ..Message::new(&topic, b"first", 2) };
                let connect = persistent(speaks_5);
                let mut client = open(connect.clone()).await;
                if step >= PubrecLost {
                    client.begin_exchange(&message).await;
                }
                if step >= PubcompLost {
                    client.release(IDENTIFIER).await;
                }
                let last = match step {
                    PublishSent => client.encode(&message),
                    PubrelSent => packet::acknowledgement(PUBREL, IDENTIFIER),
                    _ => Vec::new(),
                };
                last_words.push((client, last));
                self.publishers.push(Publisher { step, connect, message });
            }
        }
        last_words
    }

    /// Closes the connections without DISCONNECT, and waits until the server has read everything.
    pub async fn close(&mut self) {
        for client in self.connections.drain(..) {
            client.hang_up().await;
        }
        self.are_closed = true;
    }

    /// Reconnects all clients and resumes their exchanges. Each message must arrive exactly once.
    pub async fn finish(&self, open: impl AsyncFn(Connect) -> Client) {
        let resume = async |connect: &Connect| {
            let client = open(connect.clone()).await;
            assert!(client.session_present(), "the session is present");
            client
        };
        for publisher in &self.publishers {
            publisher.finish(resume(&publisher.connect).await).await;
        }
        self.expect_sent_once(&mut resume(&self.witness).await).await;
        let mut writer = open(Connect::new(&unique_client_id())).await;
        write(&mut writer, "second").await;
        for subscriber in &self.subscribers {
            subscriber.finish(resume(&subscriber.connect).await, self.are_closed).await;
        }
        write(&mut writer, "third").await;
        for Subscriber { step, connect, .. } in &self.subscribers {
            let mut client = resume(connect).await;
            client.acknowledges = false;
            let next = client.next().await;
            let is_third = matches!(&next, Some(Packet::Publish(message)) if message.text() == "third");
            assert!(is_third, "interrupted at {step:?}, and after the end of the exchange came {next:?}");
        }
    }

    /// Asserts that a subscriber to [`SENT`] receives both messages of each publisher, once and in order.
    pub async fn expect_sent_once(&self, subscriber: &mut Client) {
        let received = subscriber.receive_exactly(2 * self.publishers.len()).await;
        for Publisher { message: Message { topic, .. }, .. } in &self.publishers {
            let own = received.iter().filter(|message| message.topic == *topic);
            assert_eq!(own.map(Message::text).collect::<Vec<_>>(), ["first", "second"], "{topic}");
        }
    }
}

impl Publisher {
    /// Completes the exchange, and uses its packet identifier for a second message.
    async fn finish(&self, mut client: Client) {
        if self.step <= Sending::PubrecLost {
            client.begin_exchange(&Message { duplicate: true, ..self.message.clone() }).await;
        }
        if self.step <= Sending::PubrecRead {
            client.release(IDENTIFIER).await;
        } else if self.step < Sending::PubcompRead {
            client.send(&packet::acknowledgement(PUBREL, IDENTIFIER)).await;
            let answer = client.next().await;
            let is_complete =
                matches!(answer, Some(Packet::PubComp(IDENTIFIER) | Packet::PubCompNotFound(IDENTIFIER)));
            assert!(is_complete, "{}: the repeated PUBREL got {answer:?}", self.message.topic);
        }
        client.begin_exchange(&Message { payload: b"second".to_vec(), ..self.message.clone() }).await;
        client.release(IDENTIFIER).await;
        client.disconnect().await;
    }
}

impl Subscriber {
    /// Checks the packets before the second message, and completes all exchanges. `was_heard` says whether the server
    /// read the last packet of the previous connection.
    async fn finish(&self, mut client: Client, was_heard: bool) {
        client.acknowledges = false;
        let mut before = Vec::new();
        let second = loop {
            match client.next().await.expect("the connection lasts") {
                Packet::Publish(message) if message.text() == "second" => break Packet::Publish(message),
                other => before.push(other),
            }
        };
        assert!(self.may_resume_with(&before, was_heard), "interrupted at {:?}, got {before:?}", self.step);
        for packet in before.iter().chain([&second]) {
            let identifier = match *packet {
                Packet::Publish(Message { packet_identifier, .. }) => {
                    client.send(&packet::acknowledgement(PUBREC, packet_identifier)).await;
                    assert_eq!(client.next().await, Some(Packet::PubRel(packet_identifier)));
                    packet_identifier
                }
                Packet::PubRel(identifier) => identifier,
                _ => unreachable!("it was judged above"),
            };
            client.send(&packet::acknowledgement(PUBCOMP, identifier)).await;
        }
        client.disconnect().await;
    }

    fn may_resume_with(&self, packets: &[Packet], was_heard: bool) -> bool {
        let Some(message) = self.message.clone() else {
            return matches!(packets, [Packet::Publish(first)] if first.text() == "first" && first.quality == 2);
        };
        let is_released = packets == [Packet::PubRel(message.packet_identifier)];
        let is_repeated = packets == [Packet::Publish(Message { duplicate: true, ..message })];
        match self.step {
            Receiving::Away | Receiving::PublishRead => is_repeated,
            Receiving::PubrecSent => is_released || (is_repeated && !was_heard),
            Receiving::PubrelRead => is_released,
            Receiving::PubcompSent => packets.is_empty() || (is_released && !was_heard),
        }
    }
}

fn persistent(speaks_5: bool) -> Connect {
    Connect::new(&unique_client_id()).version_5(speaks_5).persistent(3600)
}

async fn subscribed(mut client: Client, filter: &str) -> Client {
    assert_eq!(client.subscribe(&[(filter, 2)]).await, [2], "a persistent session is granted QoS 2");
    client
}

async fn write(writer: &mut Client, text: &str) {
    let outcome = writer.try_publish_message(Message::new(RECEIVED, text.as_bytes(), 2)).await;
    assert_eq!(outcome, Outcome::Acknowledged);
}

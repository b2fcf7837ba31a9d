//! Connections over streams in memory, against a real catalog in a temporary directory.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream, ReadBuf};

use super::*;
use crate::store::{self, Lease, StoreOptions};

mod backpressure;
mod forwarding;
mod memory_simulation;
mod sessions;
mod wills;

use crate::actors::environment::{ConnectionSettings, Foundation, StorageHandles};
use crate::actors::forward::BACKLOG_BYTES_MAX;
use crate::actors::forward::fixture::FakeLinks;
use crate::actors::forward::wire::ChunkWriter;
use crate::actors::peer::Peers;
use crate::actors::session::authenticator::Authenticator;
use crate::actors::shard::OutboxLimits;
use crate::actors::shard::buffer::Transport;
use crate::actors::space_actor::SubscriptionSettings;
use crate::actors::space_actor::activity;
use crate::actors::space_actor::messages::StoredDelivery;
use crate::clock;
use crate::domain::catalog::{Change, Command, CreateBroker, Mutation, NewCertificate, NewCredentials};
use crate::domain::credential::Fingerprint;
use crate::domain::id::{BrokerId, FolderId, OperationId};
use crate::domain::labels::Labels;
use crate::domain::resolve::TopicOptions;
use crate::domain::window::WindowLimits;
use crate::mqtt::client_side::{encode_connect, encode_publish, encode_subscribe};
use crate::mqtt::packet::connect::{ConnectRef, WillRef};
use crate::mqtt::packet::publish::PublishRef;
use crate::mqtt::packet::subscribe::{SubscribeOptions, SubscribeRequest};
use crate::mqtt::qos::{PacketIdentifier, QoS};
use crate::mqtt::version::Version;
use crate::observe::connection_log::ConnectionLog;
use crate::verify::password::{PasswordVerifier, VerifierSettings};
use crate::verify::pool::PoolSettings;
use crate::verify::throttle::{Throttle, ThrottleSettings};

const LIMITS: OutboxLimits = OutboxLimits {
    plain_bytes_max: 64 * 1024,
    window: WindowLimits { in_flight_messages_max: 2, messages_max: 4, bytes_max: 64 * 1024 },
    redelivery_ticks: 1,
    qos2_in_flight_messages_max: 20,
};

/// A node without listeners: one shard, one broker whose clients log in with one certificate.
struct World {
    environment: Arc<Environment>,
    certificate: PeerCertificate,
    /// The links to other nodes.
    links: FakeLinks,
    /// This node as others see it.
    peers: Peers,
    _store: store::Store,
    _directory: tempfile::TempDir,
}

impl World {
    async fn new() -> Self {
        Self::with_passwords(VerifierSettings::default()).await
    }

    /// A node that has lost its cluster.
    async fn fenced() -> Self {
        Self::with(VerifierSettings::default(), Some(Lease::default())).await
    }

    async fn with_passwords(passwords: VerifierSettings) -> Self {
        Self::with(passwords, None).await
    }

    async fn with(passwords: VerifierSettings, lease: Option<Lease>) -> Self {
        Self::with_limits(passwords, lease, LIMITS, 4096).await
    }

    async fn with_limits(
        passwords: VerifierSettings,
        lease: Option<Lease>,
        limits: OutboxLimits,
        payload_bytes_max: usize,
    ) -> Self {
        let temporary = tempfile::tempdir().expect("a temporary directory");
        let shards = shard::shards(1);
        let links = FakeLinks::default();
        let forwarding = links.forwarding(BACKLOG_BYTES_MAX);
        shard::install(0, &shards, limits, Arc::clone(&forwarding), activity::report);
        let foundation = Foundation::new(shards, forwarding, vec![actix_rt::Arbiter::current()], u64::MAX);
        let effects = store::Effects::new();
        let observer = foundation.observer(&effects, TopicOptions::default());
        let options = StoreOptions::new(temporary.path().join("raft"), "test".to_owned());
        let store = store::open(options, Arc::new(observer), effects, Arc::new(store::NoPeers))
            .await
            .expect("an empty store opens");
        foundation.own_node.set(u32::try_from(store.status().borrow().node_id).expect("a small number"));
        let catalog = store.catalog();
        let certificate = PeerCertificate { digest: [7; 32], fingerprint: Fingerprint::from_sha1(&[7; 20]) };
        let broker = create_broker(&certificate, 60);
        catalog.propose(Command::Mutate(broker)).await.expect("the broker is created");
        let verifier = Arc::new(PasswordVerifier::start(passwords, Arc::default()).expect("threads"));
        let throttle = Arc::new(Throttle::new(ThrottleSettings::default()));
        let authenticator = Authenticator::new(catalog.clone(), verifier, throttle);
        let settings = ConnectionSettings {
            // A client of a fenced node waits this long.
            connect_timeout: Duration::from_secs(if lease.is_some() { 1 } else { 30 }),
            connect_bytes_max: 4096,
            payload_bytes_max,
            properties_bytes_max: 1024,
            storing_messages_max: 10,
            topic_aliases_max: None,
            device_rate: None,
            broker_rate: None,
            partitions: 1,
        };
        let subscriptions = SubscriptionSettings {
            subscriptions_max: 10,
            backend_subscriptions_max: 10,
            stored_messages_per_subscribe_max: None,
            retain_flag_on_stored: true,
            topics: TopicOptions::default(),
        };
        let lease = lease.unwrap_or_else(|| store.lease());
        let environment = Arc::new(Environment::new(
            foundation,
            StorageHandles { catalog, lease, barrier: store.barrier(), queues: store.queues() },
            authenticator,
            settings,
            subscriptions,
            ConnectionLog::default(),
        ));
        let peers = Peers::new(Arc::clone(&environment.shards), Arc::clone(&environment.forwarding));
        peers.serve(&environment.dispatcher);
        Self { environment, certificate, links, peers, _store: store, _directory: temporary }
    }

    fn accept(&self, transport: Box<dyn Transport>) {
        let peer = SocketAddr::from(([127, 0, 0, 1], 1));
        start(&self.environment, transport, peer, Some(self.certificate.clone()));
    }

    /// A connected client; `will` is its will topic.
    async fn client(&self, will: Option<&str>) -> DuplexStream {
        let (mut near, far) = tokio::io::duplex(64 * 1024);
        self.accept(Box::new(far));
        near.write_all(&connect(will)).await.expect("the server reads");
        assert_eq!(read(&mut near, 4).await, [0x20, 2, 0, 0], "CONNACK 0");
        near
    }

    async fn subscriber(&self, filter: &str, qos: QoS) -> DuplexStream {
        let mut client = self.client(None).await;
        subscribe(&mut client, filter, qos).await;
        client
    }

    fn counter(&self, read: fn(&shard::counters::ShardCounters) -> u64) -> u64 {
        read(&self.environment.shards[0].counters)
    }
}

fn create_broker(certificate: &PeerCertificate, session_expiry_s: u32) -> Mutation {
    Mutation {
        at: clock::now(),
        operation_id: OperationId::new("operation"),
        subject: "test".into(),
        idempotency_key: None,
        change: Change::CreateBroker(CreateBroker {
            id: BrokerId::new("broker"),
            folder_id: FolderId::new("folder"),
            name: "".into(),
            description: "".into(),
            labels: Labels::default(),
            log_options: None,
            credentials: NewCredentials {
                certificates: vec![NewCertificate {
                    digest: certificate.digest,
                    fingerprint: certificate.fingerprint.clone(),
                    certificate_data: Arc::from("text"),
                }],
                password: None,
            },
            retained: false,
            session_expiry_s,
        }),
    }
}

fn connect(will: Option<&str>) -> Vec<u8> {
    let will = will.map(|topic| WillRef { topic, payload: b"gone", ..WillRef::default() });
    connect_with(will, None)
}

fn connect_with(will: Option<WillRef<'_>>, login: Option<(&str, &[u8])>) -> Vec<u8> {
    let mut packet = Vec::new();
    let connect = ConnectRef {
        clean_session: true,
        will,
        username: login.map(|(name, _)| name),
        password: login.map(|(_, password)| password),
        ..ConnectRef::default()
    };
    encode_connect(&mut packet, &connect).expect("encodes");
    packet
}

fn publish(topic: &str, payload: &[u8], qos: QoS) -> Vec<u8> {
    let mut packet = Vec::new();
    let packet_identifier = qos.has_packet_identifier().then_some(PacketIdentifier::FIRST);
    let publish = PublishRef { topic, payload, qos, packet_identifier, ..PublishRef::default() };
    encode_publish(&mut packet, Version::V3_1_1, &publish).expect("encodes");
    packet
}

async fn subscribe(client: &mut DuplexStream, filter: &str, qos: QoS) {
    let mut packet = Vec::new();
    let request = SubscribeRequest { filter, qos, options: SubscribeOptions::default() };
    encode_subscribe(&mut packet, Version::V3_1_1, PacketIdentifier::FIRST, None, [request])
        .expect("encodes");
    client.write_all(&packet).await.expect("the server reads");
    assert_eq!(read(client, 5).await, [0x90, 3, 0, 1, qos.bits()], "SUBACK");
}

async fn read(stream: &mut DuplexStream, bytes: usize) -> Vec<u8> {
    let mut buffer = vec![0; bytes];
    stream.read_exact(&mut buffer).await.expect("the connection stays open");
    buffer
}

/// Panics when it is read for the second time, like a defect somewhere below a connection.
struct Faulty(DuplexStream, usize);

/// Panics when a PUBLISH is written.
struct FaultyWriter(DuplexStream);

impl Transport for Faulty {}

impl Transport for FaultyWriter {}

impl AsyncRead for FaultyWriter {
    fn poll_read(
        mut self: Pin<&mut Self>,
        task: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(task, buffer)
    }
}

impl AsyncWrite for FaultyWriter {
    fn poll_write(mut self: Pin<&mut Self>, task: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        assert!(bytes[0] >> 4 != 3, "a defect for the test");
        Pin::new(&mut self.0).poll_write(task, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(task)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(task)
    }
}

impl AsyncRead for Faulty {
    fn poll_read(
        mut self: Pin<&mut Self>,
        task: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let result = Pin::new(&mut self.0).poll_read(task, buffer);
        if buffer.filled().len() > before {
            self.1 += 1;
            assert!(self.1 < 2, "a defect for the test");
        }
        result
    }
}

impl AsyncWrite for Faulty {
    fn poll_write(mut self: Pin<&mut Self>, task: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(task, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(task)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(task)
    }
}

/// U-A9: a client whose login cannot be checked now is asked to retry, and a certificate needs no check.
#[actix_rt::test]
async fn a_full_queue_of_the_password_threads_answers_return_code_3() {
    let pool = PoolSettings { threads: 1, queue_max: 0 };
    let world = World::with_passwords(VerifierSettings { pool, ..VerifierSettings::default() }).await;
    let (mut near, far) = tokio::io::duplex(4096);
    world.accept(Box::new(far));
    let login = connect_with(None, Some(("broker", b"Passw0rdForDevice")));
    near.write_all(&login).await.expect("the server reads");
    let mut answer = Vec::new();
    near.read_to_end(&mut answer).await.expect("the stream ends");
    assert_eq!(answer, [0x20, 2, 0, 3], "server unavailable");
    world.client(None).await;
}

#[actix_rt::test]
async fn a_client_has_left_if_its_stream_ends_without_pipelined_packets() {
    // The socket was not read during a password check, so hashes were spent on clients that had given up.
    let _world = World::new().await;
    tokio::time::pause();
    let pipelined = publish("a", b"x", QoS::AtMostOnce);
    let cases: [(&[u8], bool, bool); 4] =
        [(&[], true, true), (&[0xe0, 0], false, true), (&[], false, false), (&pipelined, true, false)];
    for (sent, closes, has_left) in cases {
        let (mut near, far) = tokio::io::duplex(4096);
        let link = Rc::new(ConnectionState::new(Box::new(far)));
        near.write_all(sent).await.expect("there is room");
        if closes {
            near.shutdown().await.expect("the stream is open");
        }
        let watched = tokio::time::timeout(Duration::from_secs(2), departure::watch(Rc::clone(&link))).await;
        assert_eq!(watched.is_ok(), has_left, "{sent:?}, closes: {closes}");
        assert_eq!(*link.tail.borrow(), sent, "no byte is lost");
    }
}

#[actix_rt::test]
async fn a_panic_in_one_connection_ends_that_one_only_and_fires_its_will() {
    let world = World::new().await;
    let mut witness = world.subscriber("wills/#", QoS::AtMostOnce).await;
    let (mut near, far) = tokio::io::duplex(4096);
    world.accept(Box::new(Faulty(far, 0)));
    near.write_all(&connect(Some("wills/faulty"))).await.expect("the server reads");
    assert_eq!(read(&mut near, 4).await, [0x20, 2, 0, 0]);
    near.write_all(&[0xc0, 0]).await.expect("the server reads");

    let expected = publish("wills/faulty", b"gone", QoS::AtMostOnce);
    assert_eq!(read(&mut witness, expected.len()).await, expected, "the will of the one that panicked");
    assert_eq!(near.read(&mut [0; 8]).await.expect("a closed stream"), 0, "its stream is closed");
    assert_eq!(world.counter(|counters| counters.connection_panics.get()), 1);
    assert_eq!(world.counter(|counters| counters.connections_open.get()), 1, "its place is free");

    let mut other = world.client(None).await;
    let message = publish("wills/other", b"alive", QoS::AtMostOnce);
    other.write_all(&message).await.expect("the server reads");
    assert_eq!(read(&mut witness, message.len()).await, message, "the others go on");
}

#[actix_rt::test]
async fn an_unacknowledged_message_is_sent_again_with_dup_and_an_acknowledged_one_is_not() {
    let world = World::new().await;
    let mut subscriber = world.subscriber("a", QoS::AtLeastOnce).await;
    let mut publisher = world.client(None).await;
    let message = publish("a", b"x", QoS::AtLeastOnce);
    publisher.write_all(&message).await.expect("the server reads");
    assert_eq!(read(&mut publisher, 4).await, [0x40, 2, 0, 1], "PUBACK");
    assert_eq!(read(&mut subscriber, message.len()).await, message);
    let mut again = message.clone();
    again[0] |= 0x08;
    assert_eq!(read(&mut subscriber, again.len()).await, again, "sent again with DUP (MQTT-3.3.1-1)");
    subscriber.write_all(&[0x40, 2, 0, 1]).await.expect("the server reads");
    // The next message follows any redeliveries that were sent before the PUBACK arrived.
    publisher.write_all(&publish("a", b"y", QoS::AtLeastOnce)).await.expect("the server reads");
    loop {
        let next = read(&mut subscriber, message.len()).await;
        if next[next.len() - 1] == b'y' {
            assert_eq!(next[0] & 0x08, 0, "a new message has no DUP");
            break;
        }
        assert_eq!(next, again);
    }
}

#[actix_rt::test]
async fn a_session_that_never_acknowledges_is_closed_when_its_queue_is_full() {
    let world = World::new().await;
    let mut subscriber = world.subscriber("a", QoS::AtLeastOnce).await;
    let mut publisher = world.client(None).await;
    // Overflow the queue by many messages at once. The session must be counted as slow only once.
    publisher.write_all(&publish("a", b"x", QoS::AtLeastOnce).repeat(20)).await.expect("the server reads");
    assert_eq!(read(&mut publisher, 80).await, [0x40, 2, 0, 1].repeat(20), "PUBACKs");
    let mut received = Vec::new();
    subscriber.read_to_end(&mut received).await.expect("the stream ends");
    assert_eq!(world.counter(|counters| counters.sessions_closed_slow.get()), 1);
    publisher.write_all(&[0xc0, 0]).await.expect("the server reads");
    assert_eq!(read(&mut publisher, 2).await, [0xd0, 0], "the publisher is not concerned");
}

#[actix_rt::test]
async fn packets_in_one_segment_and_packets_in_single_bytes_are_the_same() {
    let world = World::new().await;
    let mut witness = world.subscriber("t/#", QoS::AtMostOnce).await;
    let mut bytes = connect(None);
    for topic in ["t/1", "t/2"] {
        bytes.extend(publish(topic, b"m", QoS::AtMostOnce));
    }
    let (mut at_once, far) = tokio::io::duplex(4096);
    world.accept(Box::new(far));
    at_once.write_all(&bytes).await.expect("the server reads");
    let (mut dribbling, far) = tokio::io::duplex(1);
    world.accept(Box::new(far));
    for byte in &bytes {
        dribbling.write_all(&[*byte]).await.expect("the server reads");
    }
    let one = publish("t/1", b"m", QoS::AtMostOnce).len();
    let mut topics = Vec::new();
    for _ in 0..4 {
        topics.push(read(&mut witness, one).await[6]);
    }
    topics.sort_unstable();
    assert_eq!(topics, b"1122");
}

/// A panic must not prevent writes to the connections that follow in the flusher's list.
#[actix_rt::test]
async fn a_panic_while_one_connection_is_written_costs_the_others_nothing() {
    let world = World::new().await;
    let (mut near, far) = tokio::io::duplex(4096);
    world.accept(Box::new(FaultyWriter(far)));
    near.write_all(&connect(None)).await.expect("the server reads");
    assert_eq!(read(&mut near, 4).await, [0x20, 2, 0, 0]);
    subscribe(&mut near, "a", QoS::AtMostOnce).await;
    let mut witness = world.subscriber("a", QoS::AtMostOnce).await;
    let mut publisher = world.client(None).await;
    let message = publish("a", b"x", QoS::AtMostOnce);
    for _ in 0..2 {
        publisher.write_all(&message).await.expect("the server reads");
        assert_eq!(read(&mut witness, message.len()).await, message);
    }
    assert_eq!(near.read(&mut [0; 8]).await.expect("a closed stream"), 0, "its stream is closed");
    assert_eq!(world.counter(|counters| counters.connection_panics.get()), 1);
    assert_eq!(world.counter(|counters| counters.connections_open.get()), 2, "its place is free");
}

/// Sends as long as the server reads, and reads nothing itself.
async fn flood(mut client: DuplexStream, bytes: &[u8]) {
    for _ in 0..100_000 {
        if client.write_all(bytes).await.is_err() {
            return;
        }
    }
    panic!("the server takes everything and has nowhere to put the answers");
}

/// Without a limit on responses, a client that pings and never reads would exhaust the node's memory.
#[actix_rt::test]
async fn a_client_that_asks_and_never_reads_the_answers_is_closed() {
    let world = World::new().await;
    flood(world.client(None).await, &[0xc0, 0].repeat(1024)).await;
    assert_eq!(world.counter(|counters| counters.sessions_closed_slow.get()), 1);
    assert_eq!(world.counter(|counters| counters.connections_open.get()), 0);
}

/// A PUBACK makes room in the window whether or not its message has left the server.
#[actix_rt::test]
async fn a_client_that_acknowledges_blindly_and_never_reads_is_closed() {
    let world = World::new().await;
    let mut subscriber = world.subscriber("a", QoS::AtLeastOnce).await;
    let mut publisher = world.client(None).await;
    let message = publish("a", &[7; 4000], QoS::AtLeastOnce);
    // The hard limit includes the largest socket buffer, 4 MiB.
    for [high, low] in (1..=1200_u16).map(u16::to_be_bytes) {
        publisher.write_all(&message).await.expect("the server reads");
        assert_eq!(read(&mut publisher, 4).await, [0x40, 2, 0, 1], "PUBACK");
        if subscriber.write_all(&[0x40, 2, high, low]).await.is_err() {
            break;
        }
    }
    assert_eq!(world.counter(|counters| counters.sessions_closed_slow.get()), 1);
}

/// Data pipelined after CONNECT is buffered during the password check. A full read would cost 128 KiB for each
/// unauthenticated client.
#[actix_rt::test]
async fn reads_are_limited_before_authentication() {
    let world = World::new().await;
    let (mut near, far) = tokio::io::duplex(1024 * 1024);
    world.accept(Box::new(far));
    let mut packet = Vec::new();
    let connect = ConnectRef {
        clean_session: true,
        username: Some("nobody"),
        password: Some(b"wrong"),
        ..ConnectRef::default()
    };
    encode_connect(&mut packet, &connect).expect("encodes");
    packet.extend([0xc0, 0].repeat(50 * 1024));
    near.write_all(&packet).await.expect("the stream takes it");
    assert_eq!(read(&mut near, 4).await, [0x20, 2, 0, 4], "CONNACK 4");
    let received = world.counter(|counters| counters.bytes_received.get());
    assert!(received <= 4096, "{received} bytes were read before the answer");
}

/// The start of an incomplete packet must not be counted again with each further read.
#[actix_rt::test]
async fn every_byte_received_is_counted_once() {
    let world = World::new().await;
    let (mut near, far) = tokio::io::duplex(1);
    world.accept(Box::new(far));
    for byte in connect(None) {
        near.write_all(&[byte]).await.expect("the server reads");
    }
    assert_eq!(read(&mut near, 4).await, [0x20, 2, 0, 0]);
    let sent = connect(None).len() as u64;
    assert_eq!(world.counter(|counters| counters.bytes_received.get()), sent);
}

/// Closing a session that subscribes to more than its queue holds would make it reconnect and resubscribe forever.
#[tokio::test]
async fn stored_messages_that_do_not_fit_are_left_out_and_leave_room_for_live_ones() {
    let mut shard =
        ShardState::new(0, shard::shards(1), LIMITS, FakeLinks::default().forwarding(BACKLOG_BYTES_MAX));
    let (_near, far) = tokio::io::duplex(64);
    let link = Rc::new(ConnectionState::new(Box::new(far)));
    let slot = shard.insert(Rc::clone(&link));
    let message = StoredDelivery {
        name: Arc::from("a"),
        payload: bytes::Bytes::from_static(b"stored"),
        properties: bytes::Bytes::new(),
        qos: QoS::AtLeastOnce,
        retain: true,
    };
    assert_eq!(shard.send_stored(slot, &vec![message; 10], None), 8, "half of the queue is filled");
    assert_eq!(link.take_close(), None);
    assert_eq!(shard.get(slot.into()).expect("it is there").queued().0, 2);
}
